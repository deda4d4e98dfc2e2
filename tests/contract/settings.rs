//! The sources of a flag's value: the command line, else the environment, else the answers file.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::harness::{BINARY, Node, other};
use crate::means::ONE;

fn answers(node: &Node, text: &str) -> String {
    let path = node.root.with_file_name("answers.toml");
    fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

/// The validity in a plan for one certificate, in whole days.
fn days(node: &Node, words: &[&str], env: &[(&str, &str)]) -> i64 {
    let words = [&["plan", "--output", "json"], &ONE[..], words].concat();
    let object = node.run_with(&words, env).exits(3).json();
    let text = node.run_with(&words[..1], env).stdout;
    let recipe = &object["plan"]["phases"]["stage"][0]["recipe"];
    assert!(recipe["not_after"].is_string(), "{text}");
    let seconds = |text: &serde_json::Value| -> i64 {
        let words = ["-ud", text.as_str().unwrap(), "+%s"];
        other("date", &words, &node.root)
            .exits(0)
            .stdout
            .trim()
            .parse()
            .unwrap()
    };
    (seconds(&recipe["not_after"]) - seconds(&recipe["not_before"])) / 86400
}

#[test]
fn flags_override_variables_and_variables_override_answers() {
    let node = Node::real("p256", "expired");
    let file = answers(&node, "validity = \"30d\"\n");
    let (flag, env) = (["--validity", "10d"], [("RESCUE_KIT_VALIDITY", "20d")]);
    let file = ["--answers", &file];
    assert_eq!(days(&node, &[], &[]), 365);
    assert_eq!(days(&node, &file, &[]), 30);
    assert_eq!(days(&node, &file, &env), 20);
    assert_eq!(days(&node, &[flag, file].concat(), &env), 10);
    assert_eq!(days(&node, &flag, &env), 10);
    let named = [("RESCUE_KIT_ANSWERS", file[1])];
    assert_eq!(days(&node, &[], &named), 30);
}

/// Runs words on a fresh node with variables, and asserts code and a text of stdout or stderr.
#[track_caller]
fn with(node: &Node, env: &[(&str, &str)], words: &[&str], code: i32, text: &str) {
    let root = [("RESCUE_KIT_ROOT", node.root.to_str().unwrap())];
    let ran = crate::harness::run(words, &[&root, env].concat()).exits(code);
    if code == 2 {
        ran.says(text)
    } else {
        ran.prints(text)
    };
}

#[test]
fn every_flag_of_plan_has_a_variable() {
    type Case<'a> = (&'a [(&'a str, &'a str)], i32, &'a str);
    let node = Node::real("p256", "fresh");
    let all = ("RESCUE_KIT_ALL", "yes");
    let table: [Case; 12] = [
        (&[], 0, "nothing to do"),
        (&[all], 3, "issue 12 certificate(s)"),
        (&[("RESCUE_KIT_ALL", "no")], 0, "nothing to do"),
        (
            &[
                ("RESCUE_KIT_RENEW_BEFORE", "400d"),
                ("RESCUE_KIT_VALIDITY", "900d"),
            ],
            3,
            "issue 12",
        ),
        (
            &[all, ("RESCUE_KIT_ONLY", "apiserver,admin.conf")],
            3,
            "issue 2 ",
        ),
        (&[all, ("RESCUE_KIT_SKIP", "apiserver")], 3, "issue 11 "),
        (
            &[("RESCUE_KIT_SAN", "apiserver=10.9.8.7")],
            3,
            "10.9.8.7 (--san)",
        ),
        (
            &[all, ("RESCUE_KIT_KEY", "reuse")],
            3,
            "replace 13 place(s)",
        ),
        (
            &[all, ("RESCUE_KIT_KEY_ALGORITHM", "rsa-2048")],
            3,
            "new rsa-2048 key",
        ),
        (&[("RESCUE_KIT_OUTPUT", "json")], 0, "rescue-kit/plan/v1"),
        (&[("RESCUE_KIT_PROFILE", "x")], 2, "no built-in profile `x`"),
        (&[("RESCUE_KIT_NOW", "x")], 2, "`x` is not a time"),
    ];
    for (env, code, text) in table {
        with(&node, env, &["plan"], code, text);
    }
}

#[test]
fn every_flag_of_run_has_a_variable() {
    let node = Node::real("p256", "fresh");
    let all = ("RESCUE_KIT_ALL", "yes");
    with(
        &node,
        &[all, ("RESCUE_KIT_CHECK", "true")],
        &["run"],
        0,
        "issue 12",
    );
    with(
        &node,
        &[all, ("RESCUE_KIT_YES", "false")],
        &["run"],
        2,
        "no terminal to ask on",
    );
    let state = ("RESCUE_KIT_STATE_DIR", "srv/kit");
    let yes = [
        all,
        state,
        ("RESCUE_KIT_YES", "1"),
        ("RESCUE_KIT_QUIET", "1"),
    ];
    let who = [
        ("RESCUE_KIT_OPERATOR", "J. Doe"),
        ("RESCUE_KIT_TICKET", "CHG-1"),
        ("RESCUE_KIT_REASON", "night"),
    ];
    with(
        &node,
        &[&yes[..], &who].concat(),
        &["run"],
        0,
        "issued 12 certificates",
    );
    for said in ["J. Doe", "CHG-1", "night"] {
        with(&node, &[state], &["audit", "show"], 0, said);
    }
}

#[test]
fn an_answers_file_takes_the_flags_of_a_rescue() {
    let node = Node::real("p256", "expired");
    let file = answers(
        &node,
        &format!(
            "root = {:?}\nonly = [\"scheduler.conf\", \"admin.conf\"]\nvalidity = \"30d\"\nquiet = true\noperator = \"J. Doe\"\n",
            node.root.to_str().unwrap()
        ),
    );
    let ran = crate::harness::run(&["--answers", &file, "run", "--yes"], &[]).exits(0);
    assert!(
        ran.stdout
            .starts_with("issued 2 certificates, replaced 2 places"),
        "{}",
        ran.stdout
    );
}

/// Somebody else would say what is trusted, or have a private key of root's copied into a kit.
#[test]
fn keys_and_programs_of_other_users_are_refused() {
    use std::os::unix::fs::{lchown, symlink};
    let node = Node::real("p256", "expired");
    let home = node.root.with_file_name("home");
    fs::create_dir(&home).unwrap();
    lchown(&home, Some(1000), Some(1000)).unwrap();
    let named = home.join("named");
    symlink(node.path("/etc/kubernetes/pki/ca.key"), &named).unwrap();
    node.run(&[
        "kit",
        "build",
        "--out",
        "/nowhere",
        "--binary",
        named.to_str().unwrap(),
    ])
    .exits(5);
    fs::remove_file(&named).unwrap();
    fs::write(&named, "").unwrap();
    let (named, home) = (named.to_str().unwrap(), home.to_str().unwrap());
    let archive = node
        .path("/etc/kubernetes/admin.conf")
        .display()
        .to_string();
    for words in [
        &["kit", "build", "--out", "/nowhere", "--binary", named][..],
        &["kit", "verify", home, "--signer", named],
        &["audit", "verify", &archive, "--signer", named],
        &["ca", "init", "--template", named, "--out", "/nowhere"],
        &["run", "--yes", "--sign-key", named],
    ] {
        node.run(words).exits(5).says("can be changed by user 1000");
    }
}

/// A layout names commands that root runs, an answers file any layout, and a list of signers whom root believes.
#[test]
fn instructions_that_others_can_change_are_refused_until_they_are_copied() {
    use std::os::unix::fs::PermissionsExt as _;
    let node = Node::real("p256", "expired");
    let open = node.root.with_file_name("open");
    fs::create_dir(&open).unwrap();
    fs::set_permissions(&open, fs::Permissions::from_mode(0o777)).unwrap();
    for (flag, name, text) in [
        ("--answers", "answers.toml", "validity = \"30d\"\n"),
        (
            "--profile",
            "kubeadm.toml",
            include_str!("../../profiles/kubeadm.toml"),
        ),
    ] {
        let at = open.join(name);
        fs::write(&at, text).unwrap();
        let at = at.to_str().unwrap();
        let why = format!("{at} can be changed by user 65534");
        let command = format!("cp -vt \"$(mktemp -d -p ~)\" -- {at}");
        let copy = format!(
            "hint: copy it, compare the copy with the original by digests or fingerprints that came another way, and name that: {command}"
        );
        crate::means::refused(&node, &[flag, at, "plan"], 5, &why).says(&copy);
        let home = node.root.with_file_name(format!("home{flag}"));
        fs::create_dir_all(&home).unwrap();
        let words = ["-c", &command];
        let cp = Command::new("sh").args(words).env("HOME", &home).status();
        assert!(cp.unwrap().success());
        let made = home.read_dir().unwrap().next().unwrap().unwrap();
        let copy = made.path().join(name);
        node.run(&[flag, copy.to_str().unwrap(), "plan"]).exits(3);
    }
}

#[test]
fn an_unknown_answer_is_reported_with_the_nearest_known() {
    let node = Node::real("p256", "expired");
    let file = answers(&node, "validty = \"30d\"\n");
    let text = format!("{file} has an unknown key `validty`; did you mean `validity`?");
    crate::means::refused(&node, &["--answers", &file, "run", "--yes"], 2, &text);
    for (text, why) in [
        ("x", "is not TOML"),
        (
            "validity = 1.5",
            "needs a string, an integer, a boolean or a list for `validity`",
        ),
        ("validity = \"x\"", "`x` is not a duration"),
        (
            "yes = true",
            "has the key `yes`, but consent belongs on the command line",
        ),
        (
            "allowed_signers = \"/media/stick/signers\"",
            "has the key `allowed_signers`, but consent belongs on the command line, like files and all that does not describe a rescue: --allowed-signers",
        ),
    ] {
        let file = answers(&node, text);
        crate::means::refused(&node, &["--answers", &file, "run", "--yes"], 2, why);
    }
    crate::means::refused(
        &node,
        &["--answers", "/nowhere", "run", "--yes"],
        5,
        "cannot read /nowhere",
    );
}

#[test]
fn errors_use_the_output_format_of_flag_variable_or_answers_file() {
    let node = Node::real("p256", "expired");
    let file = answers(&node, "output = \"json\"\n");
    let words = ["run"];
    let env = [("RESCUE_KIT_OUTPUT", "json")];
    node.run_with(&words, &env).exits(2).json();
    node.run(&[&["--answers", &file], &words[..]].concat())
        .exits(2)
        .json();
    let ran = node.run_with(&["--output", "human", "run"], &env).exits(2);
    assert_eq!(ran.stdout, "");
    let ran = node
        .run(&["--answers", &file, "--output", "human", "run"])
        .exits(2);
    assert_eq!(ran.stdout, "");
}

#[test]
fn only_terminals_get_colours_unless_color_is_always() {
    let node = Node::real("p256", "expired");
    let coloured = |words: &[&str], env: &[(&str, &str)]| {
        node.run_with(&[words, &["inspect"]].concat(), env)
            .exits(3)
            .stdout
            .contains('\u{1b}')
    };
    assert!(!coloured(&[], &[]));
    assert!(coloured(&["--color", "always"], &[]));
    assert!(coloured(&["--color", "always"], &[("NO_COLOR", "1")]));
    assert!(coloured(&[], &[("RESCUE_KIT_COLOR", "always")]));
    assert!(!coloured(
        &["--color", "never"],
        &[("RESCUE_KIT_COLOR", "always")]
    ));
    let root = node.root.display();
    let on_terminal = |line: String| {
        let ran = other("script", &["-qec", &line, "/dev/null"], &node.root).exits(3);
        ran.stdout.contains("\u{1b}[")
    };
    let binary = BINARY;
    assert!(on_terminal(format!(
        "env -i TERM=xterm {binary} --root {root} inspect"
    )));
    assert!(!on_terminal(format!(
        "env -i TERM=xterm NO_COLOR=1 {binary} --root {root} inspect"
    )));
    assert!(!on_terminal(format!(
        "env -i TERM=xterm {binary} --root {root} --color never inspect"
    )));
}

/// Most tests give the digest to the program, so that it need not compute it.
#[test]
fn json_names_the_program_by_its_digest() {
    let words = ["--output", "json", "profile", "list"];
    let said = other(BINARY, &words, Path::new("/")).exits(0).json();
    let sum = other("sha256sum", &[BINARY], Path::new("/"))
        .exits(0)
        .stdout;
    assert_eq!(said["tool"]["sha256"], sum[..64]);
}

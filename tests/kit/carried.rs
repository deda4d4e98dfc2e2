//! The scripts and the completions of a kit work.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::Bench;
use crate::harness::{Node, other, run};

/// Stand-ins for ssh and systemd, which run the command here. With `--wait` or `--pipe`, systemd-run needs the system bus.
const PROGRAMS: [(&str, &str); 3] = [
    (
        "ssh",
        r#"[ ! /dev/stdin -ef keyboard ] || rm keyboard; printf '\302'>&2; for line; do :; done
        case $line in *exchange*) printf '\033[8m' ;; esac; exec sh -c "$line""#,
    ),
    ("systemctl", "exit 3"),
    (
        "systemd-run",
        r#"while case $1 in --wait | --pipe) exit 1 ;; --*) ;; *) false ;; esac; do shift; done; exec "$@""#,
    ),
];

fn stand_ins(bench: &Bench) -> std::path::PathBuf {
    let bin = bench.path("bin");
    fs::create_dir(&bin).unwrap();
    for (name, script) in PROGRAMS {
        let path = bin.join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    bin
}

#[test]
fn a_node_does_not_reach_the_left_edge_of_the_terminal() {
    let bench = Bench::new();
    run(&["kit", "build", "--out", &bench.text("kit")], &[]).exits(0);
    let ssh = stand_ins(&bench).join("ssh");
    let says = r"printf 'ok\t\t\t\t\t\t\t\t%70s' 'cp1: send the key'; printf '%50s' >&2; exit 1";
    fs::write(ssh, format!("#!/bin/sh\n{says}\n")).unwrap();
    let line = "stty cols 60; PATH=$PWD/bin:$PATH sh kit/scripts/nodes.sh J CHG-1 e1";
    let said = other("script", &["-qc", line, "/dev/null"], bench.0.path()).stdout;
    assert!(
        said.contains("send the key") && !said.contains('\t'),
        "{said}"
    );
    assert!(said.lines().all(|line| line.len() <= 60), "{said}");
}

#[test]
fn the_ssh_script_rescues_a_node_and_then_changes_nothing() {
    let node = Node::real("p256", "expired");
    let bench = Bench::new();
    let kit = bench.text("kit");
    run(&["kit", "build", "--out", &kit], &[]).exits(0);
    let bin = stand_ins(&bench);
    // The script takes no place below /tmp.
    let place = tempfile::tempdir_in("/var/lib").unwrap();
    let script = || {
        Command::new("sh")
            .arg(format!("{kit}/scripts/nodes.sh"))
            .args(["J. O'Neill", "CHG-1", "cp1"])
            .current_dir(bench.0.path())
            .env_clear()
            .env("PATH", format!("{}:/usr/bin:/bin", bin.display()))
            .env("RESCUE_KIT_PATH", place.path().join("on-node"))
            .env("RESCUE_KIT_ROOT", &node.root)
            .stdin(fs::File::create(bench.path("keyboard")).unwrap())
            .output()
            .unwrap()
    };
    let words = [&format!("{kit}/scripts/nodes.sh"), "J", "CHG-1", "x/;e #"];
    other("sh", &words, bench.0.path()).exits(2);
    let allow = |mode| fs::set_permissions(place.path(), fs::Permissions::from_mode(mode));
    allow(0o1777).unwrap();
    let said = String::from_utf8(script().stderr).unwrap();
    assert!(said.contains("another user could exchange"), "{said}");
    allow(0o755).unwrap();
    let rescue = || {
        let ran = script();
        assert!(
            bench.path("keyboard").exists(),
            "a node could read the keyboard"
        );
        assert!(ran.stderr.is_ascii() && !ran.stdout.contains(&0x1b));
        let said = String::from_utf8_lossy(&ran.stdout).into_owned();
        assert!(
            ran.status.success(),
            "{said}{}",
            String::from_utf8_lossy(&ran.stderr)
        );
        said
    };
    assert!(rescue().contains("cp1: issued 12 certificates"));
    let audits = || {
        let files = fs::read_dir(bench.path("audits/cp1")).unwrap();
        files.map(|file| file.unwrap().path()).collect::<Vec<_>>()
    };
    let mode = fs::metadata(bench.path("audits/cp1"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o077, 0);
    let found = audits();
    assert_eq!(found.len(), 1, "{found:?}");
    let audit = found[0].to_str().unwrap();
    let seen = run(&["audit", "verify", audit, "--output", "json"], &[]).exits(0);
    assert_eq!(seen.json()["verified"]["operator"], "J. O'Neill");
    // `tar -tf *.tar.gz` would take this name of a hostile node for an option.
    let odd = node.path("/var/lib/rescue-kit/runs/--use-compress-program=sh x");
    fs::create_dir(&odd).unwrap();
    fs::write(odd.join("audit.tar.gz"), "").unwrap();
    assert!(rescue().contains("nothing to do"));
    assert_eq!(audits().len(), 1);
    let first = fs::read(audit).unwrap();
    node.run(&["rollback", "--yes"]).exits(0);
    rescue();
    assert_eq!(audits().len(), 3, "the run, its rollback, the next run");
    assert_eq!(fs::read(audit).unwrap(), first);
    fs::write(odd.join("audit.tar.gz"), vec![0; 20 << 20]).unwrap();
    fs::rename(&odd, odd.with_file_name("large")).unwrap();
    let said = String::from_utf8(script().stderr).unwrap();
    assert!(said.contains("larger than 8 MiB") && said.contains("\nnodes: FAILED"));
    assert_eq!(audits().len(), 3);
    // A user of the node can take all connections of its sshd.
    let ssh = fs::read_to_string(bin.join("ssh")).unwrap();
    let refusal = "\ncase $* in *'for run in'*) exit 255 ;; esac\n";
    fs::write(bin.join("ssh"), ssh.replacen('\n', refusal, 1)).unwrap();
    let said = String::from_utf8(script().stderr).unwrap();
    assert!(said.contains("cannot list the audits of cp1"), "{said}");
}

#[test]
fn bash_completes_commands_and_flags() {
    let bench = Bench::new();
    let script = run(&["completions", "bash"], &[]).exits(0).stdout;
    fs::write(bench.path("completions"), script).unwrap();
    let complete = |typed: &str| {
        let words = "COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); f=$(complete -p rescue-kit); f=${f#*-F }; ${f%% *} rescue-kit \"${COMP_WORDS[-1]}\" \"${COMP_WORDS[-2]}\"; echo \"${COMPREPLY[*]}\"";
        let script = format!(". ./completions; COMP_WORDS=({typed}); {words}");
        other("bash", &["-c", &script], bench.0.path())
            .exits(0)
            .stdout
    };
    assert_eq!(complete("rescue-kit ca ro"), "rotate\n");
    assert_eq!(complete("rescue-kit kit build --bin"), "--binary\n");
    assert_eq!(complete("rescue-kit run --restart al"), "always\n");
    // bash quotes only the names of files that it completes itself.
    assert_eq!(complete("rescue-kit run --ca-from comp"), "\n");
    for shell in ["zsh", "fish"] {
        let script = run(&["completions", shell], &[]).exits(0).stdout;
        assert!(script.contains("hold-controllers"), "{shell}");
    }
    run(&["completions", "bsh"], &[])
        .exits(2)
        .says("a similar value exists: 'bash'");
}

#[test]
fn a_mistyped_name_is_answered_with_the_nearest_one() {
    let node = Node::real("p256", "fresh");
    let cases: [(&[&str], &str); 9] = [
        (&["inspec"], "a similar subcommand exists: 'inspect'"),
        (
            &["run", "--sing-key", "x"],
            "a similar argument exists: '--sign-key'",
        ),
        (&["plan", "--only", "apisrver"], "did you mean `apiserver`?"),
        (&["ca", "renew", "etcd-c"], "did you mean `etcd-ca`?"),
        (&["profile", "show", "kubadm"], "did you mean `kubeadm`?"),
        (
            &["--profile", "kubadm", "inspect"],
            "did you mean `kubeadm`?",
        ),
        (&["runbook", "clok"], "did you mean `clock`?"),
        (
            &["drill", "--scenario", "leafs-expired"],
            "did you mean `leaves-expired`?",
        ),
        (
            &["plan", "--all", "--key-algorithm", "rsa-2084"],
            "did you mean `rsa-2048`?",
        ),
    ];
    for (words, says) in cases {
        node.run(words).exits(2).says(says);
    }
}

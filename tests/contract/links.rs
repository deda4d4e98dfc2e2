//! Directories of other users, in which root writes what the operator asks for.

use std::fs;
use std::os::unix::fs::{PermissionsExt, lchown, symlink};
use std::path::Path;

use crate::harness::{BINARY, Node, other, run};

/// Commands that write new files into the directory `DIR`.
const COMMANDS: [&str; 9] = [
    "plan --out DIR/plan.json",
    "backup create --to DIR",
    "ca export --out DIR/new",
    "ca bundle /etc/kubernetes/pki/ca.crt --out DIR/ca.crt",
    "csr generate --out DIR/new",
    "kit build --out DIR/new --despite-libraries",
    "drill --dir DIR/new",
    "handover --out DIR/new",
    "kubeconfig user --client-name jane --out DIR/jane.conf",
];

#[test]
fn nothing_is_written_behind_a_link_of_another_user() {
    let node = Node::real("p256", "expired");
    let [home, closed] = ["home", "closed"].map(|name| node.root.with_file_name(name));
    fs::create_dir(&home).unwrap();
    fs::create_dir(&closed).unwrap();
    fs::set_permissions(&closed, fs::Permissions::from_mode(0o700)).unwrap();
    let link = home.join("link");
    symlink(&closed, &link).unwrap();
    for path in [&home, &link] {
        lchown(path, Some(1000), Some(1000)).unwrap();
    }
    let root = node.root.to_str().unwrap();
    for command in COMMANDS {
        let typed = command
            .replace("DIR", link.to_str().unwrap())
            .replace("/etc", &format!("{root}/etc"));
        let words: Vec<&str> = typed.split(' ').collect();
        node.run(&words).exits(5).says("change");
        assert_eq!(fs::read_dir(&closed).unwrap().count(), 0, "{command}");
        assert_eq!(
            closed.metadata().unwrap().permissions().mode() & 0o777,
            0o700
        );
    }
}

const CHANGED: &str = "can be changed by user 1000";

/// He may have foreseen the name, and can exchange the files.
#[test]
fn what_another_user_made_in_a_directory_for_all_is_not_used() {
    let node = Node::real("p256", "expired");
    let shared = node.root.with_file_name("shared");
    for name in ["kit", ".rescue-kit.new"] {
        fs::create_dir_all(shared.join(name)).unwrap();
        lchown(shared.join(name), Some(1000), Some(1000)).unwrap();
    }
    fs::create_dir(shared.join("own")).unwrap();
    symlink("kit", shared.join("link")).unwrap();
    fs::set_permissions(&shared, fs::Permissions::from_mode(0o1777)).unwrap();
    let shared = shared.to_str().unwrap();
    for (command, why) in [
        ("kit build --out DIR/kit --despite-libraries", CHANGED),
        ("drill --dir DIR/kit", CHANGED),
        ("ca export --out DIR/kit", CHANGED),
        ("ca export --out DIR/own/../kit", CHANGED),
        ("ca export --out DIR/link/new", CHANGED),
        ("ca export --out DIR", ".rescue-kit.new exists"),
        ("csr generate --out DIR", ".rescue-kit.new exists"),
    ] {
        let typed = command.replace("DIR", shared);
        let words: Vec<&str> = typed.split(' ').collect();
        node.run(&words).exits(5).says(why);
    }
    // Another user can give this name to a directory of root's.
    let own = Path::new(shared).join(".rescue-kit.new");
    lchown(&own, Some(0), Some(0)).unwrap();
    fs::write(own.join("key"), "secret").unwrap();
    let words = ["ca", "export", "--out", shared];
    node.run(&words).exits(5).says(".rescue-kit.new exists");
    assert_eq!(fs::read(own.join("key")).unwrap(), b"secret");
    let words = format!("ca export --out {shared}/new");
    let words: Vec<&str> = words.split(' ').collect();
    node.run(&words).exits(0);
}

/// Else a command for a copied tree would change the machine itself.
#[test]
fn a_root_is_not_found_through_links_of_others_or_the_machine_itself() {
    let node = Node::real("p256", "expired");
    let [home, mine] = ["home", "mine"].map(|name| node.root.with_file_name(name));
    fs::create_dir(&home).unwrap();
    symlink(&node.root, home.join("tree")).unwrap();
    symlink("/", &mine).unwrap();
    for path in [&home, &home.join("tree")] {
        lchown(path, Some(1000), Some(1000)).unwrap();
    }
    let inspect = |root: &Path| run(&["--root", root.to_str().unwrap(), "inspect"], &[]).exits(5);
    inspect(&home.join("tree")).says("is a link");
    inspect(&mine).says("is a link");
    inspect(Path::new("/etc/..")).says("is this machine itself");
}

/// With a list of his own, he could have any file replaced.
#[test]
fn a_kit_of_another_user_in_a_directory_for_all_is_not_replaced() {
    let media = tempfile::TempDir::new().unwrap();
    let shared = media.path().join("shared");
    fs::create_dir(&shared).unwrap();
    fs::set_permissions(&shared, fs::Permissions::from_mode(0o1777)).unwrap();
    let kit = shared.to_str().unwrap();
    let build = [
        "kit",
        "build",
        "--out",
        kit,
        "--despite-libraries",
        "--again",
    ];
    run(&build[..5], &[]).exits(0);
    lchown(shared.join("SHA256SUMS"), Some(1000), Some(1000)).unwrap();
    run(&build, &[]).exits(5).says("has other files and no kit");
}

/// A user can give a directory of root's, which lies in his own, the name of a part of the kit.
#[test]
fn a_kit_in_the_directory_of_a_user_opens_and_deletes_no_other_files() {
    let media = tempfile::TempDir::new().unwrap();
    let stick = media.path().join("stick");
    fs::create_dir(&stick).unwrap();
    lchown(&stick, Some(1000), Some(1000)).unwrap();
    let at = |name: &str| stick.join(name);
    let kit = stick.to_str().unwrap();
    let build = ["kit", "build", "--out", kit, "--despite-libraries"];
    run(&build, &[]).exits(0);
    fs::rename(at("scripts"), at("old")).unwrap();
    fs::rename(at("man"), at("old/man")).unwrap();
    // Of a former kit, only man pages are deleted at all.
    let secrets = [
        ("scripts", "key.sh"),
        ("private", "key.sh"),
        ("man", "key.1"),
    ];
    for (private, file) in secrets {
        fs::create_dir(at(private)).unwrap();
        fs::set_permissions(at(private), fs::Permissions::from_mode(0o700)).unwrap();
        fs::write(at(private).join(file), "secret").unwrap();
    }
    let sums = fs::read_to_string(at("SHA256SUMS")).unwrap();
    let digest = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
    fs::write(
        at("SHA256SUMS"),
        format!("{sums}{digest}  private/key.sh\n{digest}  scripts/key.sh\n{digest}  man/key.1\n"),
    )
    .unwrap();
    run(&[&build[..], &["--again"]].concat(), &[]).exits(0);
    for (private, file) in secrets {
        assert_eq!(fs::read(at(private).join(file)).unwrap(), b"secret");
        assert_eq!(
            at(private).metadata().unwrap().permissions().mode() & 0o777,
            0o700
        );
    }
    assert!(at("scripts/nodes.sh").exists());
}

/// She can move files of root's into it, such as a backup in her home.
#[test]
fn root_changes_nothing_in_the_tree_of_a_user() {
    let node = Node::real("p256", "expired");
    lchown(&node.root, Some(1000), Some(1000)).unwrap();
    for command in [
        "run --yes",
        "rollback --yes",
        "runs prune --keep 0 --yes",
        "backup create",
        "audit pack",
    ] {
        let words: Vec<&str> = command.split(' ').collect();
        crate::means::refused(&node, &words, 5, "user 1000 can change");
    }
    node.run(&["inspect"]).exits(3);
    let plan = node.root.with_file_name("plan");
    node.run(&["plan", "--out", plan.to_str().unwrap()]);
    assert!(plan.exists() && !node.path("/var/lib/rescue-kit").exists());
    lchown(&node.root, Some(0), Some(0)).unwrap();
    lchown(node.path("/etc"), Some(1000), Some(1000)).unwrap();
    crate::means::refused(&node, &["run", "--yes"], 5, "user 1000 can change");
}

#[test]
fn units_requests_and_kubeconfigs_of_management_clusters_are_not_shared_with_users() {
    let node = Node::real("p256", "expired");
    let shared = node.root.with_file_name("shared");
    let typed = |line: &str| {
        let line = line.replace("DIR", shared.to_str().unwrap());
        let line = line.replace("PKI", node.path("/etc/kubernetes/pki").to_str().unwrap());
        node.run(&line.split(' ').collect::<Vec<_>>())
    };
    typed("csr generate --out DIR/cp1").exits(0);
    fs::copy(
        node.path("/etc/kubernetes/admin.conf"),
        shared.join("cp1/config"),
    )
    .unwrap();
    lchown(shared.join("cp1"), Some(1000), Some(1000)).unwrap();
    fs::set_permissions(&shared, fs::Permissions::from_mode(0o1777)).unwrap();
    for line in [
        "handover --out DIR",
        "kubeconfig break-glass --out DIR/config --yes",
        "csr sign DIR --node cp1 --profile kubeadm --ca-cert PKI/ca.crt --ca-key PKI/ca.key",
        "inspect --kubeconfig DIR/cp1/config --tenant a",
    ] {
        typed(line).exits(5).says("can be changed by user");
    }
    typed("handover --out DIR/new").exits(0);
}

/// After the next cleaning of such a directory, any user can put a program there.
#[test]
fn units_start_no_program_below_a_directory_for_all() {
    let node = Node::real("p256", "fresh");
    let script = r#"mount -t tmpfs -o mode=1777 none /mnt; mkdir /mnt/ours; ln -s /bin/sh /mnt/ours/program
        mount -t tmpfs -o mode=755 none /opt; ln -s /mnt/ours/program /opt
        exec "$0" --profile kubeadm handover --out new --binary /opt/program"#;
    let words = ["--mount", "sh", "-euc", script, BINARY];
    other("unshare", &words, &node.root)
        .exits(5)
        .says("can be changed by");
}

//! Backups that leave the node encrypted: the stock `age` reads them, and so does rescue-kit.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use crate::harness::{Node, other};

/// A node, and an empty directory beside it.
fn node() -> (Node, PathBuf) {
    let node = Node::real("p256", "expired");
    let aside = node.root.with_file_name("aside");
    fs::create_dir(&aside).unwrap();
    (node, aside)
}

/// The only backup in a directory.
fn only_copy(aside: &Path) -> String {
    let names = fs::read_dir(aside)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let copies: Vec<PathBuf> = names.filter(|path| begins_with(path, "backup-")).collect();
    assert_eq!(copies.len(), 1, "{copies:?}");
    copies[0].to_str().unwrap().to_owned()
}

fn begins_with(path: &Path, start: &str) -> bool {
    path.file_name()
        .unwrap()
        .to_str()
        .unwrap()
        .starts_with(start)
}

#[test]
fn age_and_rescue_kit_decrypt_a_copy_for_each_kind_of_key() {
    for kind in ["age", "ed25519", "rsa"] {
        let (node, aside) = node();
        let (key, public) = (aside.join("key"), aside.join("key.pub"));
        if kind == "age" {
            other("age-keygen", &["-o", "key"], &aside).exits(0);
            let said = other("age-keygen", &["-y", "key"], &aside).exits(0).stdout;
            fs::write(&public, said).unwrap();
        } else {
            let words = ["-q", "-t", kind, "-N", "", "-f", "key"];
            other("ssh-keygen", &words, &aside).exits(0);
        }
        let (to, public) = (aside.to_str().unwrap(), public.to_str().unwrap());
        node.run(&["run", "--yes", "--backup-to", to, "--encrypt-to", public])
            .exits(0);
        let copy = only_copy(&aside);
        assert!(copy.ends_with(".tar.gz.age"), "{copy}");
        let key = key.to_str().unwrap();
        other(
            "age",
            &["-d", "-i", key, "-o", "plain.tar.gz", &copy],
            &aside,
        )
        .exits(0);
        let list = other("tar", &["-tzf", "plain.tar.gz"], &aside)
            .exits(0)
            .stdout;
        assert!(list.contains("files/etc/kubernetes/pki/ca.key"), "{list}");
        node.run(&["backup", "verify", &copy])
            .exits(5)
            .says("is encrypted")
            .says("--identity FILE");
        node.run(&["backup", "verify", &copy, "--identity", key])
            .exits(0)
            .prints("intact");
        fs::remove_file(node.path("/etc/kubernetes/pki/ca.key")).unwrap();
        let restore = ["backup", "restore", &copy, "--yes", "--identity", key];
        node.run(&restore)
            .exits(5)
            .says("only the copied files say");
        let digest = other("sha256sum", &[&copy], &aside).stdout;
        node.run(&[&restore[..], &["--sha256", &digest[..64]]].concat())
            .exits(0);
        assert!(node.path("/etc/kubernetes/pki/ca.key").exists());
    }
}

#[test]
fn a_passphrase_comes_from_a_file() {
    let (node, aside) = node();
    let (right, wrong) = (aside.join("right"), aside.join("wrong"));
    fs::write(&right, "correct horse\n").unwrap();
    fs::write(&wrong, "battery staple\n").unwrap();
    let file = |path: &Path| {
        [
            "--passphrase-file".to_owned(),
            path.to_str().unwrap().to_owned(),
        ]
    };
    let run = |words: &[&str], path: &Path| {
        let file = file(path);
        node.run(&[words, &[&*file[0], &*file[1]]].concat())
    };
    let create = [
        "backup",
        "create",
        "--to",
        aside.to_str().unwrap(),
        "--encrypt-to",
        "passphrase",
    ];
    run(&create, Path::new("/dev/stdin"))
        .exits(5)
        .says("is empty");
    run(&create, &right).exits(0);
    let copy = only_copy(&aside);
    run(&["backup", "verify", &copy], &right)
        .exits(0)
        .prints("intact");
    run(&["backup", "verify", &copy], &wrong)
        .exits(5)
        .says("the passphrase is wrong");
    node.run(&["backup", "verify", &copy])
        .exits(2)
        .says("needs a passphrase");
}

#[test]
fn unusable_readers_are_refused_before_anything_is_written() {
    let (node, aside) = node();
    let to = aside.to_str().unwrap();
    for (reader, why) in [
        ("age1nobody", "its line 1 is no public key of age or SSH"),
        ("/etc/hostname", "is no public key"),
        ("/dev/null", "is not a regular file"),
    ] {
        let words = ["run", "--yes", "--backup-to", to, "--encrypt-to", reader];
        node.run(&words).exits(5).says(why);
    }
    node.run(&[
        "run",
        "--yes",
        "--encrypt-to",
        "passphrase",
        "--passphrase-file",
        "/etc/hostname",
    ])
    .exits(2)
    .says("no place is named");
    assert_eq!(fs::read_dir(&aside).unwrap().count(), 0);
    assert!(!node.path("/var/lib/rescue-kit").exists());
}

#[test]
fn who_can_read_the_copies_is_not_said_by_files_that_others_can_change() {
    let (node, aside) = node();
    let said = aside.join("said");
    fs::write(&said, "correct horse\n").unwrap();
    fs::set_permissions(&said, Permissions::from_mode(0o666)).unwrap();
    let (to, said) = (aside.to_str().unwrap(), said.to_str().unwrap());
    for readers in [&["passphrase", "--passphrase-file", said][..], &[said]] {
        let words = [&["backup", "create", "--to", to, "--encrypt-to"], readers].concat();
        node.run(&words).exits(5).says("can be changed");
    }
    assert_eq!(fs::read_dir(&aside).unwrap().count(), 1);
    // In a directory for all, any user can have moved a file of root's there, whose text he knows.
    let all = aside.join("all");
    fs::create_dir(&all).unwrap();
    fs::set_permissions(&all, Permissions::from_mode(0o1777)).unwrap();
    fs::rename(said, all.join("said")).unwrap();
    fs::set_permissions(all.join("said"), Permissions::from_mode(0o600)).unwrap();
    let said = all.join("said").display().to_string();
    let words = [
        "backup",
        "create",
        "--to",
        to,
        "--encrypt-to",
        "passphrase",
        "--passphrase-file",
        &said,
    ];
    node.run(&words).exits(5).says("can be changed");
    // Whoever has the key can sign other audits with it.
    let made = other(
        "ssh-keygen",
        &["-q", "-t", "ed25519", "-N", "", "-f", "key"],
        &aside,
    );
    made.exits(0);
    let key = aside.join("key");
    lchown(&key, Some(1000), Some(1000)).unwrap();
    let words = ["run", "--yes", "--sign-key", key.to_str().unwrap()];
    node.run(&words)
        .exits(5)
        .says("can be changed by user 1000");
}

#[test]
fn the_data_of_a_dead_etcd_leaves_the_node_only_encrypted() {
    let (node, aside) = node();
    for (file, size) in [("snap/db", 3 << 20), ("wal/0.wal", 1 << 20)] {
        let at = node.path("/var/lib/etcd/member").join(file);
        fs::create_dir_all(at.parent().unwrap()).unwrap();
        fs::write(at, vec![7; size]).unwrap();
    }
    other("age-keygen", &["-o", "key"], node.root.parent().unwrap()).exits(0);
    let key = node.root.with_file_name("key");
    let key = key.to_str().unwrap();
    let public = other("age-keygen", &["-y", key], &aside).exits(0).stdout;
    let to = aside.to_str().unwrap();
    // The link leads to a directory of the node, not of this host.
    for directory in ["/data", "/var/lib/rescue-kit"] {
        fs::create_dir(node.path(directory)).unwrap();
    }
    symlink("/data", node.path("/var/lib/rescue-kit/etcd")).unwrap();
    node.run(&["run", "--yes", "--backup-etcd", "--backup-to", to])
        .exits(0);
    let has_etcd = |directory: &Path| {
        let mut names = fs::read_dir(directory)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        names.find(|path| begins_with(path, "etcd-files-"))
    };
    assert_eq!(has_etcd(&aside), None);
    assert!(has_etcd(&node.path("/data")).is_some());
    let encrypted = ["--to", to, "--encrypt-to", public.trim()];
    node.run(&[&["backup", "create", "--backup-etcd"], &encrypted[..]].concat())
        .exits(0);
    let copy = has_etcd(&aside).unwrap();
    let script = format!("age -d -i {key} {} | tar -xf -", copy.display());
    other("sh", &["-c", &script], &aside).exits(0);
    for file in ["snap/db", "wal/0.wal"] {
        let file = Path::new("var/lib/etcd/member").join(file);
        assert_eq!(
            fs::read(aside.join(&file)).unwrap(),
            fs::read(node.root.join(&file)).unwrap()
        );
    }
}

#[test]
fn large_data_of_etcd_is_copied_for_root_alone_and_never_put_back() {
    let (node, _) = node();
    let data = "/var/lib/etcd/member/db";
    let log = "/var/lib/etcd/member/0.wal";
    fs::create_dir_all(node.path("/var/lib/etcd/member")).unwrap();
    // More than a file in a backup may have.
    let size = 65 << 20;
    node.write(data, vec![7; size]);
    node.write(log, "old");
    node.run(&["run", "--yes", "--backup-etcd"]).exits(0);
    let mut copies = fs::read_dir(node.path("/var/lib/rescue-kit/etcd")).unwrap();
    let copy = copies.next().unwrap().unwrap().metadata().unwrap();
    assert!(copy.len() > size as u64, "{copy:?}");
    assert_eq!(copy.permissions().mode() & 0o7777, 0o600);
    node.write(log, "new");
    let backup = node.newest_run().join("backup.tar.gz");
    node.run(&["rollback", "--yes"]).exits(0);
    node.run(&["backup", "restore", backup.to_str().unwrap(), "--yes"])
        .exits(0);
    assert_eq!(node.read(log), b"new");
}

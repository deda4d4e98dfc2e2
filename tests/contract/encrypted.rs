//! Backups that leave the node encrypted: the stock `age` reads them, and so does rescue-kit.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::Read as _;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt as _, PermissionsExt, lchown, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use crate::harness::{BINARY, Node, other};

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
        let digest = crate::harness::digest_of(&copy);
        node.run(&[&restore[..], &["--sha256", &digest]].concat())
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

/// Whether a private key opens a stanza `X25519` in the header of a copy (age-encryption.org/v1).
fn opens(secret: &[u8], header: &str) -> bool {
    use aws_lc_rs::{aead, agreement, hkdf};
    let decoded = |text| STANDARD_NO_PAD.decode(text).unwrap();
    let key = agreement::PrivateKey::from_private_key(&agreement::X25519, secret).unwrap();
    let public = key.compute_public_key().unwrap();
    header.split("-> X25519 ").skip(1).any(|stanza| {
        let mut lines = stanza.lines().map(decoded);
        let (share, mut body) = (lines.next().unwrap(), lines.next().unwrap());
        let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, &[&share, public.as_ref()].concat());
        let share = agreement::UnparsedPublicKey::new(&agreement::X25519, share);
        let shared = agreement::agree(&key, share, (), |shared| Ok(salt.extract(shared))).unwrap();
        let label = [b"age-encryption.org/v1/X25519".as_slice()];
        let wrapping = shared.expand(&label, &aead::CHACHA20_POLY1305).unwrap();
        let nonce = aead::Nonce::assume_unique_for_key([0; 12]);
        aead::LessSafeKey::new(wrapping.into())
            .open_in_place(nonce, aead::Aad::empty(), &mut body)
            .is_ok()
    })
}

/// Every 32 bytes in the writable memory of a process that look random.
fn secrets_in_memory(pid: u32) -> BTreeSet<Vec<u8>> {
    let memory = fs::File::open(format!("/proc/{pid}/mem")).unwrap();
    let maps = fs::read_to_string(format!("/proc/{pid}/maps")).unwrap();
    let is_random = |bytes: &&[u8]| {
        bytes[..8] != [0; 8] && !bytes.is_ascii() && BTreeSet::from_iter(*bytes).len() > 22
    };
    let mut found = BTreeSet::new();
    for line in maps.lines().filter(|line| line.contains(" rw-p ")) {
        let mut range = line.split(['-', ' ']);
        let mut address = || u64::from_str_radix(range.next().unwrap(), 16).unwrap();
        let (begin, end) = (address(), address());
        let mut bytes = vec![0; usize::try_from(end - begin).unwrap()];
        memory.read_exact_at(&mut bytes, begin).unwrap();
        let aligned = bytes.windows(32).step_by(8);
        found.extend(aligned.filter(is_random).map(<[u8]>::to_vec));
    }
    found
}

#[test]
fn the_identity_that_proved_a_copy_is_no_longer_in_memory() {
    let (node, aside) = node();
    // Of the private key with 32 times the byte 0x42, from age's test vectors.
    let reader = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
    // The process waits at its last line, because this socket is full.
    let (mut ours, theirs) = UnixStream::pair().unwrap();
    rustix::net::sockopt::set_socket_send_buffer_size(&theirs, 1).unwrap();
    let mut running = Command::new(BINARY)
        .args(["run", "--yes", "--output", "json", "--encrypt-to", reader])
        .args([Path::new("--root"), &node.root])
        .args([Path::new("--backup-to"), &aside])
        .stdout(OwnedFd::from(theirs))
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    ours.read_exact(&mut [0]).unwrap();
    let secrets = secrets_in_memory(running.id());
    ours.read_to_end(&mut Vec::new()).unwrap();
    assert!(running.wait().unwrap().success());
    let copy = fs::read(only_copy(&aside)).unwrap();
    let copy = String::from_utf8_lossy(&copy);
    let (header, _) = copy.split_once("\n--- ").unwrap();
    assert!(opens(&[0x42; 32], header) && !secrets.is_empty());
    assert!(!secrets.iter().any(|secret| opens(secret, header)));
}

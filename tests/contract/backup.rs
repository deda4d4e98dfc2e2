//! Backups: they are exact, are verified before use, and are restored by a journaled run.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use crate::harness::{Node, digest_of, other};
use crate::means::{assert_same, refused, runs};

fn made(node: &Node) -> PathBuf {
    let object = node.json(&["backup", "create"]);
    PathBuf::from(object["backup"]["path"].as_str().unwrap())
}

/// A backup in another directory, of a node that has no record of it.
fn made_elsewhere(node: &Node, aside: &Path) -> PathBuf {
    fs::create_dir(aside).unwrap();
    let object = node.json(&["backup", "create", "--to", aside.to_str().unwrap()]);
    fs::remove_dir_all(node.path("/var/lib/rescue-kit")).unwrap();
    PathBuf::from(object["backup"]["path"].as_str().unwrap())
}

/// A snapshot without directories, because a restore does not reset their times.
fn files(node: &Node) -> BTreeMap<String, String> {
    let is_file = |(_, face): &(String, String)| !face.starts_with('4');
    node.snapshot().into_iter().filter(is_file).collect()
}

#[test]
fn a_backup_is_listed_and_verified() {
    let node = Node::real("p256", "expired");
    node.run(&["backup", "list"]).exits(0).prints("no backups");
    let path = made(&node);
    let path = path.to_str().unwrap();
    node.run(&["backup", "list"]).exits(0).prints(path);
    node.run(&["backup", "verify", path])
        .exits(0)
        .prints("intact: 40 files of cp1, made at");
    let mode = fs::metadata(path).unwrap().permissions().mode();
    assert_eq!(mode & 0o7777, 0o600);
}

#[test]
fn deleted_and_changed_files_are_restored_exactly_and_restore_can_be_undone() {
    let node = Node::real("p256", "expired");
    fs::set_permissions(
        node.path("/etc/kubernetes/admin.conf"),
        fs::Permissions::from_mode(0o640),
    )
    .unwrap();
    chown(node.path("/etc/kubernetes/admin.conf"), Some(12), Some(34)).unwrap();
    let before = files(&node);
    let path = made(&node);
    fs::remove_dir_all(node.path("/etc/kubernetes/pki")).unwrap();
    node.remove("/etc/kubernetes/admin.conf");
    node.remove("/var/lib/kubelet/pki/kubelet-client-current.pem");
    node.write("/etc/kubernetes/scheduler.conf", "changed");
    fs::set_permissions(
        node.path("/etc/kubernetes/manifests/etcd.yaml"),
        fs::Permissions::from_mode(0o666),
    )
    .unwrap();
    let broken = node.snapshot();
    node.run(&["backup", "restore", path.to_str().unwrap(), "--yes"])
        .exits(0);
    assert_same(&before, &files(&node));
    node.run(&["backup", "restore", path.to_str().unwrap(), "--yes"])
        .exits(0)
        .prints("nothing to do");
    node.run(&["rollback", "--yes"]).exits(0);
    assert_same(&broken, &node.snapshot());
}

#[test]
fn restored_directories_have_their_old_modes() {
    let node = Node::real("p256", "expired");
    let pki = node.path("/etc/kubernetes/pki");
    for (dir, mode) in [(pki.clone(), 0o700), (pki.join("etcd"), 0o750)] {
        fs::set_permissions(dir, fs::Permissions::from_mode(mode)).unwrap();
    }
    let path = made(&node);
    fs::remove_dir_all(&pki).unwrap();
    node.run(&["backup", "restore", path.to_str().unwrap(), "--yes"])
        .exits(0);
    let mode = |dir: &Path| fs::metadata(dir).unwrap().permissions().mode() & 0o7777;
    assert_eq!((mode(&pki), mode(&pki.join("etcd"))), (0o700, 0o750));
}

#[test]
fn the_backup_of_a_run_restores_the_files_before_it() {
    let node = Node::real("p256", "expired");
    let before = files(&node);
    node.run(&["run", "--yes"]).exits(0);
    let backup = node.newest_run().join("backup.tar.gz");
    node.run(&["backup", "restore", backup.to_str().unwrap(), "--yes"])
        .exits(0);
    let mut after = files(&node);
    after.retain(|name, _| before.contains_key(name));
    assert_same(&before, &after);
}

#[test]
fn an_interrupted_restore_is_resumed() {
    for command in ["resume", "rollback"] {
        let node = Node::real("p256", "expired");
        let before = files(&node);
        let path = made(&node);
        fs::remove_dir_all(node.path("/etc/kubernetes/pki")).unwrap();
        let broken = node.snapshot();
        let words = ["backup", "restore", path.to_str().unwrap(), "--yes"];
        node.run_with(&words, &[("RESCUE_KIT_FAIL", "act:c05:forward=abort")])
            .exits(134);
        node.run(&words)
            .exits(5)
            .says("is neither finished nor rolled back");
        node.run(&[command, "--yes"]).exits(0);
        if command == "resume" {
            assert_same(&before, &files(&node));
        } else {
            assert_same(&broken, &node.snapshot());
        }
    }
}

#[test]
fn the_backup_of_another_node_is_refused() {
    let (one, two) = (
        Node::real("p256", "expired"),
        Node::real("masters", "expired"),
    );
    let path = made(&one);
    let path = path.to_str().unwrap();
    let words = ["backup", "restore", path, "--yes"];
    refused(&two, &words, 5, "is not a backup that this node made");
    let digest = digest_of(path);
    let words = [&words[..], &["--sha256", &digest]].concat();
    let three = Node::real("long-name", "expired");
    refused(
        &three,
        &words,
        5,
        "the backup is from cp1, not from this node",
    );
}

#[test]
fn a_tampered_archive_is_refused() {
    let node = Node::real("p256", "expired");
    let aside = node.root.with_file_name("aside");
    let path = made_elsewhere(&node, &aside);
    let good = fs::read(&path).unwrap();
    let bad = aside.join("bad.tar.gz");
    let bad = bad.to_str().unwrap();
    let flip = |at: usize| {
        let mut bytes = good.clone();
        bytes[at] ^= 1;
        bytes
    };
    let variants = [
        flip(good.len() / 2),
        flip(good.len() - 3),
        good[..good.len() - 1].to_vec(),
        good[..good.len() / 2].to_vec(),
        [good.clone(), vec![0]].concat(),
        Vec::new(),
        b"text".to_vec(),
    ];
    for bytes in variants {
        fs::write(bad, bytes).unwrap();
        node.run(&["backup", "verify", bad])
            .exits(5)
            .says(&format!("{bad} is damaged, or is not a backup"));
        refused(&node, &["backup", "restore", bad, "--yes"], 5, "backup");
    }
}

/// A backup of the node, unpacked, edited by a shell line and packed again.
fn repacked(node: &Node, edit: &str) -> String {
    let aside = node.root.with_file_name("aside");
    let path = made_elsewhere(node, &aside);
    other("tar", &["-xzf", path.to_str().unwrap()], &aside).exits(0);
    let pack = "tar --format=ustar -czf bad.tgz manifest.json $(find files -type f | sort)";
    let line = format!("{edit} && {pack}");
    other("sh", &["-ec", &line], &aside).exits(0);
    aside.join("bad.tgz").to_str().unwrap().to_owned()
}

#[test]
fn a_repacked_archive_is_intact() {
    let node = Node::real("p256", "expired");
    let same = repacked(&node, "true");
    node.run(&["backup", "verify", &same])
        .exits(0)
        .prints("intact");
}

#[test]
fn an_archive_that_differs_from_its_manifest_is_refused() {
    let lost = "the content of /etc/kubernetes/admin.conf does not match the manifest";
    let table = [
        ("echo evil > files/etc/kubernetes/admin.conf", lost),
        ("rm files/etc/kubernetes/admin.conf", lost),
        (
            "echo x > files/etc/shadow",
            "it contains files that are not in the manifest",
        ),
        (
            "sed -i 's/\"format\": 1/\"format\": 2/' manifest.json",
            "it has format 2",
        ),
        (
            "sed -i 's/\"format\"/\"fromat\"/' manifest.json",
            "unknown field `fromat`",
        ),
        (
            r#"mkdir -p files/_..; echo >files/_../x; python3 -c 'if 1:
                import hashlib, json; m = json.load(open("manifest.json")); all = m["entries"]
                name, one = next(item for item in all.items() if item[0].endswith("/admin.conf"))
                for up in "..", "_..": all[name.split("/")[0] + f"/{up}/x"] = one | {"sha256": hashlib.sha256(b"\n").hexdigest()}
                json.dump(m, open("manifest.json", "w"))'"#,
            "its manifest names a file twice",
        ),
        ("echo > manifest.json", "the archive is not intact"),
    ];
    for (edit, why) in table {
        let node = Node::real("p256", "expired");
        let bad = repacked(&node, edit);
        let text = format!("{bad} is damaged, or is not a backup");
        node.run(&["backup", "verify", &bad])
            .exits(5)
            .says(&text)
            .says(why);
        let words = ["backup", "restore", &bad, "--sha256", &digest_of(&bad)];
        refused(&node, &words, 5, why);
    }
}

#[test]
fn a_backup_to_another_directory_has_no_ca_key() {
    let node = Node::real("p256", "expired");
    let aside = node.root.with_file_name("aside");
    fs::create_dir(&aside).unwrap();
    fs::create_dir(node.path("/var/lib/rescue-kit")).unwrap();
    let before = node.snapshot();
    let mut found = 0;
    let words = ["backup", "create", "--to", aside.to_str().unwrap()];
    node.run(&words).exits(0).prints(
        "left out: /etc/kubernetes/pki/ca.key: a CA key must not leave the node unencrypted",
    );
    assert_same(&before, &node.snapshot());
    let ran = node.run(&["run", "--yes", "--backup-to", aside.to_str().unwrap()]);
    let printed = ran.exits(0).stdout;
    for entry in fs::read_dir(&aside).unwrap() {
        let path = entry.unwrap().path();
        let at = path.to_str().unwrap();
        // A node that was installed anew restores the copy only with its digest.
        if at.contains("/backup-") && printed.contains(at) {
            let summed = other("sha256sum", &[at], &aside).exits(0).stdout;
            let digest = summed.split(' ').next().unwrap();
            assert!(printed.contains(digest), "{printed}");
            found += 1;
        }
        let list = other("tar", &["-tzf", path.to_str().unwrap()], &aside)
            .exits(0)
            .stdout;
        assert!(list.contains("files/etc/kubernetes/pki/sa.pub"), "{list}");
        assert!(!list.contains("ca.key"), "{list}");
    }
    assert_eq!(found, 1, "{printed}");
}

/// A node that was rescued three times, and the names of the runs.
fn rescued_thrice() -> (Node, Vec<String>) {
    let node = Node::real("p256", "expired");
    for id in ["scheduler.conf", "admin.conf", "apiserver"] {
        node.run(&["run", "--yes", "--only", id]).exits(0);
    }
    let names = runs(&node);
    (node, names)
}

#[test]
fn runs_are_listed_oldest_first() {
    let node = Node::real("p256", "expired");
    node.run(&["runs", "list"]).exits(0).prints("no runs");
    let (node, names) = rescued_thrice();
    let list = node.json(&["runs", "list"]);
    let all = list["runs"].as_array().unwrap().iter();
    assert_eq!(
        all.map(|run| run["run"].as_str().unwrap())
            .collect::<Vec<_>>(),
        names
    );
    node.run(&["rollback", "--yes"]).exits(0);
    let ledger = node.run(&["audit", "export"]).exits(0).stdout;
    let count = |action: &str| ledger.lines().filter(|line| line.contains(action)).count();
    assert_eq!((count(",UPDATE,"), count(",REVOKE,")), (3, 1), "{ledger}");
}

#[test]
fn runs_are_pruned_oldest_first() {
    let (node, names) = rescued_thrice();
    for count in [2, 0] {
        let text = format!("pruned {count} run(s)");
        node.run(&["runs", "prune", "--keep", "1"])
            .exits(0)
            .prints(&text);
    }
    let has = |name: &String, part: &str| {
        node.path(&format!("/var/lib/rescue-kit/runs/{name}/{part}"))
            .exists()
    };
    let kept = |part: &str| names.iter().map(|name| has(name, part)).collect::<Vec<_>>();
    for part in ["undo", "staged", "backup.tar.gz"] {
        assert_eq!(kept(part), [false, false, true], "{part}");
    }
    for part in ["journal.jsonl", "audit.tar.gz", "plan.json"] {
        assert_eq!(kept(part), [true; 3], "{part}");
    }
    node.run(&["rollback", "--yes"]).exits(0);
}

#[test]
fn an_interrupted_restore_of_a_mode_is_repeated_or_undone() {
    let key = "/etc/kubernetes/pki/ca.key";
    for (point, command, mode) in [
        ("intent", "resume", 0o600),
        ("intent", "rollback", 0o644),
        ("act", "resume", 0o600),
        ("act", "rollback", 0o644),
    ] {
        let node = Node::real("p256", "expired");
        let path = made(&node);
        fs::set_permissions(node.path(key), fs::Permissions::from_mode(0o644)).unwrap();
        let words = ["backup", "restore", path.to_str().unwrap(), "--yes"];
        let fail = format!("{point}:c01:forward=abort");
        node.run_with(&words, &[("RESCUE_KIT_FAIL", &fail)])
            .exits(134);
        node.run(&[command, "--yes"]).exits(0);
        let seen = fs::metadata(node.path(key)).unwrap().permissions().mode();
        assert_eq!(seen & 0o777, mode, "{point} {command}");
    }
}

/// Adds a link out of the layout to a backup, and a file of the same path, which would go to the link's target.
const LED_OUT: &str = r#"(mkdir -p files/etc/kubernetes && echo evil > files/etc/kubernetes/note && python3 - <<'PY'
import copy, hashlib, json
manifest = json.load(open("manifest.json"))
entries = manifest["entries"]
file = copy.deepcopy(next(e for e in entries.values() if not e.get("link")))
link = copy.deepcopy(next(e for e in entries.values() if e.get("link")))
text = open("files/etc/kubernetes/note", "rb").read()
file.update(sha256=hashlib.sha256(text).hexdigest(), size=len(text))
link["link"] = "/etc/cron.d/x"
entries["/etc/kubernetes/note"] = file
entries["entry:/etc/kubernetes/note"] = link
json.dump(manifest, open("manifest.json", "w"))
PY
)"#;

/// Adds a file outside of the layout to a backup, with a manifest that fits.
const PLANTED: &str = r#"(mkdir -p files/etc/cron.d && echo evil > files/etc/cron.d/x && python3 - <<'PY'
import copy, hashlib, json
manifest = json.load(open("manifest.json"))
entry = copy.deepcopy(next(e for e in manifest["entries"].values() if not e.get("link")))
text = open("files/etc/cron.d/x", "rb").read()
entry.update(sha256=hashlib.sha256(text).hexdigest(), size=len(text))
manifest["entries"]["/etc/cron.d/x"] = entry
json.dump(manifest, open("manifest.json", "w"))
PY
)"#;

#[test]
fn an_edited_backup_is_intact_but_not_restored() {
    for planted in [PLANTED, LED_OUT] {
        let node = Node::real("p256", "expired");
        let bad = repacked(&node, planted);
        node.run(&["backup", "verify", &bad]).exits(0);
        let before = node.snapshot();
        node.run(&["backup", "restore", &bad, "--yes"])
            .exits(5)
            .says("is not a backup that this node made")
            .says("--sha256 DIGEST");
        let sum = other("sha256sum", &[&bad], &node.root).exits(0).stdout;
        let sum = sum.split_whitespace().next().unwrap();
        node.run(&["backup", "restore", &bad, "--yes", "--sha256", sum])
            .exits(5)
            .says("would write to /etc/cron.d/x");
        assert_same(&before, &node.snapshot());
    }
}

#[test]
fn a_typed_digest_means_one_backup() {
    let node = Node::real("p256", "expired");
    let path = made(&node);
    let wrong = "0".repeat(64);
    let words = [
        "backup",
        "restore",
        path.to_str().unwrap(),
        "--yes",
        "--sha256",
        &wrong,
    ];
    node.run(&words)
        .exits(5)
        .says("does not have the digest that you typed");
}

#[test]
fn a_plain_copy_is_restored_only_if_nobody_else_can_change_it() {
    let node = Node::real("p256", "expired");
    let copy = node.root.with_file_name("copy");
    let [from, to] = [&node.root, &copy].map(|path| path.to_str().unwrap());
    other("cp", &["--archive", from, to], Path::new("/")).exits(0);
    let restore = ["backup", "restore", "--plain-copy", to, "--yes"];
    node.write("/etc/kubernetes/admin.conf", "lost");
    node.run(&restore).exits(0);
    assert_ne!(node.read("/etc/kubernetes/admin.conf"), b"lost");
    give_to_a_user(&copy.join("etc/kubernetes/manifests"));
    node.run(&restore)
        .exits(5)
        .says("can be changed by user 1000");
}

/// A link in a copy means another file of the copy, not of this host.
#[test]
fn a_link_does_not_hide_who_can_change_a_copy() {
    let node = Node::real("symlink", "expired");
    let copy = node.root.with_file_name("copy");
    let [from, to] = [&node.root, &copy].map(|path| path.to_str().unwrap());
    other("cp", &["--archive", from, to], Path::new("/")).exits(0);
    let restore = ["backup", "restore", "--plain-copy", to, "--yes"];
    node.run(&restore).exits(0);
    give_to_a_user(&copy.join("etc/kubernetes/ssl"));
    node.run(&restore)
        .exits(5)
        .says("can be changed by user 1000");
}

#[test]
fn a_state_directory_of_a_user_is_refused() {
    let node = Node::real("p256", "expired");
    let state = node.root.with_file_name("state");
    fs::create_dir(&state).unwrap();
    let create = ["--state-dir", state.to_str().unwrap(), "backup", "create"];
    node.run(&create).exits(0);
    give_to_a_user(&state);
    node.run(&create)
        .exits(5)
        .says("can be changed by user 1000");
}

/// A relative path is below the root, here that of the machine.
#[test]
fn a_state_directory_of_a_user_is_refused_below_the_root_too() {
    let home = tempfile::TempDir::new().unwrap();
    give_to_a_user(home.path());
    let below = home.path().strip_prefix("/").unwrap().to_str().unwrap();
    crate::harness::run(
        &["--profile", "kubeadm", "--state-dir", below, "runs", "list"],
        &[],
    )
    .exits(5)
    .says("can be changed by user 1000");
}

#[test]
fn a_backup_on_a_stick_is_restored_by_its_node_or_with_its_digest() {
    let node = Node::real("p256", "expired");
    let aside = node.root.with_file_name("aside");
    fs::create_dir(&aside).unwrap();
    let made = node.json(&["backup", "create", "--to", aside.to_str().unwrap()]);
    let (path, sum) = (&made["backup"]["path"], &made["backup"]["sha256"]);
    let restore = ["backup", "restore", path.as_str().unwrap(), "--yes"];
    node.run(&["backup", "list"]).exits(0).prints("no backups");
    for words in [&[][..], &["--sha256", sum.as_str().unwrap()]] {
        node.write("/etc/kubernetes/admin.conf", "lost");
        node.run(&[&restore, words].concat()).exits(0);
        assert_ne!(node.read("/etc/kubernetes/admin.conf"), b"lost");
        // As after a new installation of the node.
        fs::remove_dir_all(node.path("/var/lib/rescue-kit")).unwrap();
    }
    node.write("/etc/kubernetes/admin.conf", "lost");
    node.run(&restore)
        .exits(5)
        .says("is not a backup that this node made");
}

/// Whoever changes a stick could put any files there. A directory has no digest.
#[test]
fn a_directory_is_not_taken_for_the_backup_that_the_operator_means() {
    let node = Node::real("p256", "fresh");
    let made = node.json(&["backup", "create"]);
    let (path, sum) = (&made["backup"]["path"], &made["backup"]["sha256"]);
    let (path, sum) = (path.as_str().unwrap(), sum.as_str().unwrap());
    fs::remove_file(path).unwrap();
    let copy = other(
        "cp",
        &["-a", node.path("/etc").to_str().unwrap(), path],
        Path::new("/"),
    );
    copy.exits(0);
    for words in [&[][..], &["--sha256", sum]] {
        node.run(&[&["backup", "restore", path, "--yes"], words].concat())
            .exits(5)
            .says("is a directory, not a backup");
    }
}

/// Whoever changes a stick could bring a CA back that was replaced since, because its key had leaked.
#[test]
fn an_older_backup_under_a_newer_name_is_refused() {
    let node = Node::real("p256", "fresh");
    let at = |now| node.json(&["--now", now, "backup", "create"])["backup"]["path"].clone();
    let old = at("2026-01-01T00:00:00Z");
    let new = at("2026-01-01T00:05:00Z");
    let (old, new) = (old.as_str().unwrap(), new.as_str().unwrap());
    node.write("/etc/kubernetes/admin.conf", "lost");
    let words = ["--check", "backup", "restore", new];
    node.run(&words)
        .exits(0)
        .says("the backup was made at 2026-01-01T00:05:00Z");
    fs::copy(old, new).unwrap();
    node.run(&words)
        .exits(5)
        .says("has the name of another backup, and was made at 2026-01-01T00:00:00Z");
    let newest = at("2026-01-01T02:00:00Z");
    fs::copy(newest.as_str().unwrap(), old).unwrap();
    node.run(&["--check", "backup", "restore", old])
        .exits(5)
        .says("has the name of another backup, and was made at 2026-01-01T02:00:00Z");
    // Earlier releases recorded no names.
    let digests = "find var/lib/rescue-kit/digests -type f -name '????????????????????????????????*' -exec truncate -s 0 {} +";
    other("sh", &["-ec", digests], &node.root).exits(0);
    for (path, words) in [(new, "a later"), (old, "an earlier")] {
        node.run(&["--check", "backup", "restore", path])
            .exits(5)
            .says(&format!("has the name of {words} backup, but was made at"));
    }
}

/// A new installation has another machine-id, and no record of the backup.
#[test]
fn a_backup_is_restored_after_a_new_installation() {
    let node = Node::real("p256", "fresh");
    let backup = node.json(&["backup", "create"])["backup"].clone();
    let (path, digest) = (backup["path"].as_str().unwrap(), &backup["sha256"]);
    let kept = node.root.with_file_name("backup.tar.gz");
    fs::copy(path, &kept).unwrap();
    fs::remove_dir_all(node.path("/var/lib/rescue-kit")).unwrap();
    node.write("/etc/machine-id", "0123456789abcdef0123456789abcdef\n");
    let admin = node.read("/etc/kubernetes/admin.conf");
    node.write("/etc/kubernetes/admin.conf", "of the new installation");
    let kept = kept.to_str().unwrap();
    let words = ["backup", "restore", kept, "--yes"];
    node.run(&words).exits(5);
    let words = [&words[..], &["--sha256", digest.as_str().unwrap()]].concat();
    node.run(&words).exits(0);
    assert_eq!(node.read("/etc/kubernetes/admin.conf"), admin);
}

#[test]
fn ca_keys_under_other_names_do_not_leave_the_node() {
    let node = Node::real("p256", "expired");
    let pki = node.path("/etc/kubernetes/pki");
    fs::create_dir(node.path("/etc/kubernetes/pki.bak")).unwrap();
    fs::copy(pki.join("ca.key"), node.path("/etc/kubernetes/pki.bak/old")).unwrap();
    let words = ["genpkey", "-algorithm", "ed25519", "-out", "unknown.key"];
    other("openssl", &words, &pki).exits(0);
    let forms = "openssl pkey -in ca.key -outform DER -out ca.der; base64 ca.key > secret.yaml; tar -czf old.tar.gz ca.key";
    other("sh", &["-ec", forms], &pki).exits(0);
    let aside = node.root.with_file_name("aside");
    fs::create_dir(&aside).unwrap();
    node.run(&["backup", "create", "--to", aside.to_str().unwrap()])
        .exits(0)
        .prints("pki.bak/old: a CA key must not leave the node unencrypted")
        .prints("pki/unknown.key: it may be a CA key");
    let kept = fs::read_dir(&aside)
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let list = other("tar", &["-tzf", kept.to_str().unwrap()], &aside)
        .exits(0)
        .stdout;
    assert!(
        list.contains("apiserver.key") && !list.contains("sa.key"),
        "{list}"
    );
    assert!(
        !list.contains("pki.bak/old") && !list.contains("unknown.key"),
        "{list}"
    );
    for name in ["ca.der", "secret.yaml", "old.tar.gz"] {
        assert!(!list.contains(name), "{name}");
    }
}

#[test]
fn large_files_and_strange_names_do_not_block_a_rescue() {
    use std::os::unix::ffi::OsStrExt;
    let node = Node::real("p256", "expired");
    let pki = node.path("/etc/kubernetes/pki");
    for number in 0..5 {
        let fill = format!("head -c 15000000 /dev/urandom > large{number}");
        other("sh", &["-ec", &fill], &pki).exits(0);
    }
    fs::write(pki.join("two\nlines"), "x").unwrap();
    fs::write(pki.join(std::ffi::OsStr::from_bytes(b"latin\xe4")), "x").unwrap();
    fs::write(pki.join("clear\x1b[2J"), "x").unwrap();
    let ran = node.run(&["backup", "create"]).exits(0);
    for name in ["two", "latin"] {
        assert!(ran.stdout.contains(name), "{}", ran.stdout);
    }
    assert!(!ran.stdout.contains('\x1b'), "{}", ran.stdout);
    node.run(&["run", "--yes", "--only", "scheduler.conf"])
        .exits(0);
}

/// The layout of kubeadm, with the kubeconfigs of users in its backups.
fn layout_with_homes(node: &Node) -> String {
    let root = "\"/root/.kube/config\",";
    let homes = format!("{root} \"/home/*/.kube/config\",");
    let text = node.run(&["profile", "show", "kubeadm"]).exits(0).stdout;
    node.write("/layout.toml", text.replacen(root, &homes, 1));
    node.path("/layout.toml").to_str().unwrap().to_owned()
}

fn give_to_a_user(path: &Path) {
    other("chown", &["-hR", "1000:1000", path.to_str().unwrap()], path).exits(0);
}

#[test]
fn a_user_cannot_fill_a_backup() {
    let node = Node::real("p256", "expired");
    let layout = layout_with_homes(&node);
    let config = node.path("/home/jane/.kube/config");
    fs::create_dir_all(&config).unwrap();
    for name in 0..40 {
        let file = fs::File::create(config.join(name.to_string())).unwrap();
        file.set_len(16 << 20).unwrap();
    }
    give_to_a_user(&node.path("/home/jane"));
    for words in [
        &["run", "--yes"][..],
        &["--profile", &layout, "run", "--all", "--yes"],
    ] {
        node.run(words).exits(0);
    }
}

#[test]
fn a_user_cannot_lead_a_restore_to_another_file() {
    let node = Node::real("p256", "expired");
    let layout = layout_with_homes(&node);
    let kube = node.path("/home/jane/.kube");
    fs::create_dir_all(&kube).unwrap();
    node.write("/home/jane/.kube/config", "kind: Pod");
    let object = node.json(&["--profile", &layout, "backup", "create"]);
    let backup = object["backup"]["path"].as_str().unwrap();
    fs::remove_dir_all(&kube).unwrap();
    std::os::unix::fs::symlink("/etc/kubernetes/manifests", &kube).unwrap();
    give_to_a_user(&node.path("/home/jane"));
    node.remove("/etc/kubernetes/admin.conf");
    node.run(&["--profile", &layout, "backup", "restore", backup, "--yes"])
        .exits(0);
    assert!(node.path("/etc/kubernetes/admin.conf").exists());
    assert!(!node.path("/etc/kubernetes/manifests/config").exists());
}

/// Otherwise the hints would put the keys of one node on the other.
#[test]
fn nodes_with_one_state_directory_undo_only_their_own_runs() {
    // Both say that they are the same machine.
    let (node, other) = (Node::real("p256", "expired"), Node::real("p256", "expired"));
    let state = node.root.with_file_name("state");
    let at = ["--state-dir", state.to_str().unwrap()];
    let before = node.snapshot();
    for node in [&node, &other] {
        node.run(&[&at[..], &["run", "--yes"]].concat()).exits(0);
    }
    let theirs = other.snapshot();
    let listed = node.run(&[&at[..], &["runs", "list", "--output", "json"]].concat());
    let listed = listed.exits(0).json();
    let [own] = &listed["runs"].as_array().unwrap()[..] else {
        panic!("{listed}");
    };
    let of_machine = crate::harness::run(
        &[
            &at[..],
            &["--profile", "kubeadm", "runs", "list", "--output", "json"],
        ]
        .concat(),
        &[],
    );
    assert_eq!(
        of_machine.exits(0).json()["runs"].as_array().unwrap().len(),
        0
    );
    // Another disk is mounted at the same place.
    let aside = node.root.with_file_name("aside");
    fs::rename(&node.root, &aside).unwrap();
    fs::rename(&Node::real("rsa", "expired").root, &node.root).unwrap();
    node.run(&[&at[..], &["rollback", "--yes"]].concat())
        .exits(5)
        .says("--state-dir");
    node.run(
        &[
            &at[..],
            &["rollback", own["run"].as_str().unwrap(), "--yes"],
        ]
        .concat(),
    )
    .exits(5)
    .says("changed the node");
    fs::remove_dir_all(&node.root).unwrap();
    fs::rename(aside, &node.root).unwrap();
    node.run(&[&at[..], &["rollback", "--yes"]].concat())
        .exits(0);
    assert_same(&before, &node.snapshot());
    assert_same(&theirs, &other.snapshot());
}

/// With `pki` as a link to `ssl`, a backup has each file under two names.
#[test]
fn a_backup_is_restored_behind_a_linked_directory() {
    let relative = "ln -sfn ../kubernetes/ssl pki";
    for (case, before, after) in [
        ("kubespray", ":", ":"),
        ("symlink", ":", ":"),
        ("symlink", relative, ":"),
        ("symlink", ":", "rm pki"),
        ("kubespray", ":", "rm -r ssl"),
        ("symlink", ":", "rm -r pki ssl"),
    ] {
        let node = Node::real(case, "expired");
        let shell = |script| {
            other("sh", &["-ec", script], &node.path("/etc/kubernetes"))
                .exits(0)
                .stdout
        };
        shell(before);
        let files = || shell("readlink pki; find . -type f | sort | xargs sha256sum");
        let old = files();
        node.run(&["run", "--yes"]).exits(0);
        shell(after);
        let backup = node.newest_run().join("backup.tar.gz");
        node.run(&["backup", "restore", backup.to_str().unwrap(), "--yes"])
            .exits(0);
        assert_eq!(files(), old, "{case}: {before}; {after}");
    }
}

#[test]
fn a_staged_restore_is_resumed_without_its_backup() {
    let node = Node::real("p256", "expired");
    let before = files(&node);
    let path = made(&node);
    node.remove("/etc/kubernetes/admin.conf");
    let words = ["backup", "restore", path.to_str().unwrap(), "--yes"];
    node.run_with(&words, &[("RESCUE_KIT_FAIL", "intent:c01:forward=abort")])
        .exits(134);
    fs::remove_file(path).unwrap();
    node.run(&["resume", "--yes"]).exits(0);
    assert_same(&before, &files(&node));
}

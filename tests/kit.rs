//! `kit build`: the files of a kit are complete and reproducible, and other files are never overwritten.

mod carried;
mod sticks;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::harness::{BINARY, DYNAMIC, Ran, other, run};

/// A directory with an OpenSSH key and a small program that replaces the binary.
pub(super) struct Bench(TempDir);

impl Bench {
    pub(super) fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let bench = Self(dir);
        fs::write(bench.path("program"), "#!/bin/sh\nexit 0\n").unwrap();
        bench.key("key");
        bench
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(super) fn text(&self, name: &str) -> String {
        self.path(name).to_str().unwrap().to_owned()
    }

    pub(super) fn key(&self, name: &str) {
        let words = ["-q", "-t", "ed25519", "-N", "", "-f", name];
        other("ssh-keygen", &words, self.0.path()).exits(0);
    }

    /// The arguments that build a kit with the small program.
    pub(super) fn words(&self, out: &str, more: &[&str]) -> Vec<String> {
        let (out, program) = (self.text(out), self.text("program"));
        let words = ["kit", "build", "--out", &out, "--binary", &program];
        [&words[..], more]
            .concat()
            .into_iter()
            .map(str::to_owned)
            .collect()
    }

    pub(super) fn build(&self, out: &str, more: &[&str]) -> Ran {
        let words = self.words(out, more);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        run(&words, &[])
    }

    pub(super) fn signed(&self, out: &str) -> PathBuf {
        self.build(out, &["--sign-key", &self.text("key")]).exits(0);
        self.path(out)
    }

    pub(super) fn verify(&self, out: &str, more: &[&str]) -> Ran {
        run(&[&["kit", "verify", &self.text(out)], more].concat(), &[])
    }

    /// Builds under strace, which injects failures or kills the program at a system call.
    pub(super) fn under(&self, inject: &[&str], out: &str, more: &[&str]) -> Ran {
        let words = self.words(out, more);
        let inject = inject.iter().map(|what| format!("--inject={what}"));
        let strace = ["-f", "-o", "/dev/null"].map(str::to_owned);
        let words: Vec<String> = strace
            .into_iter()
            .chain(inject)
            .chain([BINARY.to_owned()])
            .chain(words)
            .collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        other("strace", &words, Path::new("/"))
    }
}

/// Every file and directory below: mode, time and content.
pub(super) fn faces(root: &Path) -> BTreeMap<String, (u32, i64, Vec<u8>)> {
    let mut faces = BTreeMap::new();
    let mut open = vec![root.to_owned()];
    while let Some(path) = open.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        let name = path
            .strip_prefix(root)
            .unwrap()
            .to_str()
            .unwrap()
            .to_owned();
        let bytes = if meta.is_file() {
            fs::read(&path).unwrap()
        } else {
            Vec::new()
        };
        faces.insert(name, (meta.permissions().mode(), meta.mtime(), bytes));
        if meta.is_dir() {
            open.extend(
                fs::read_dir(path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        }
    }
    faces
}

pub(super) fn names(root: &Path) -> BTreeSet<String> {
    faces(root).into_keys().collect()
}

/// The commands in CONTENTS.txt under a heading.
fn commands(readme: &str, heading: &str) -> Vec<String> {
    let after = readme.split_once(heading).unwrap().1.replace("\\\n", " ");
    let lines = after.lines().filter_map(|line| line.strip_prefix("    "));
    lines.map(|line| line.replace("KIT", ".")).collect()
}

#[test]
fn the_commands_in_contents_txt_work_with_the_files_of_the_kit() {
    let bench = Bench::new();
    let kit = bench.signed("kit");
    let names = names(&kit);
    for name in [
        "CONTENTS.txt",
        "LICENSE-MIT",
        "README.txt",
        "SHA256SUMS",
        "SHA256SUMS.sig",
        "SHA256SUMS.sshsig",
        "allowed_signers",
        "ansible/hosts.ini",
        "ansible/rescue_kit-node.tar.gz",
        "completions/_rescue-kit",
        "completions/rescue-kit.bash",
        "completions/rescue-kit.fish",
        "man/rescue-kit.1",
        "man/rescue-kit-ca-rotate-begin.1",
        "man/rescue-kit-kit-verify.1",
        "profiles/kubeadm.toml",
        "profiles/systemd.toml",
        "rescue-kit",
        "rescue-kit.html",
        "rescue-kit.md",
        "runbook/ca.txt",
        "runbook/errors.txt",
        "scripts/nodes.sh",
        "scripts/ours.sh",
        "signer.pub",
        "templates/ca.json",
        "templates/server.json",
    ] {
        assert!(names.contains(name), "{name} is not in {names:?}");
    }
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    for folder in ["profiles", "runbook"] {
        for entry in fs::read_dir(own.join(folder)).unwrap() {
            let name = format!("{folder}/{}", entry.unwrap().file_name().to_str().unwrap());
            assert_eq!(
                fs::read(kit.join(&name)).unwrap(),
                fs::read(own.join(&name)).unwrap(),
                "{name}"
            );
        }
    }
    let readme = fs::read_to_string(kit.join("README.txt")).unwrap();
    assert!(readme.lines().count() < 24, "it leaves a console");
    let list = fs::read_to_string(kit.join("CONTENTS.txt")).unwrap();
    let mut lines = readme.lines().chain(list.lines());
    assert!(lines.all(|line| line.chars().count() <= 80));
    let commands = commands(&list, "Is it whole");
    assert_eq!(commands.len(), 2, "{commands:?}");
    for command in commands {
        let command = command.replace("rescue-kit kit", &format!("{BINARY} kit"));
        let command = command.replace("~/stick-key.pub", &bench.text("key.pub"));
        other("sh", &["-ec", &command], &kit).exits(0);
    }
    for name in names {
        let told =
            list.contains(&name) || name.split('/').next().is_some_and(|top| list.contains(top));
        assert!(
            told || name == "CONTENTS.txt" || name.starts_with("LICENSE"),
            "CONTENTS.txt does not name {name}"
        );
    }
}

/// The forger signs with keys of his own, so that the commands get as far as the list.
const SIGN_FORGED: &str = r#"
    ssh-keygen -q -t ed25519 -N '' -f ../ssh; echo "rescue-kit $(cat ../ssh.pub)" >allowed_signers
    ssh-keygen -q -Y sign -n rescue-kit -f ../ssh <SHA256SUMS >SHA256SUMS.sshsig
    openssl genpkey -algorithm ed25519 -out ../pem; openssl pkey -in ../pem -pubout -out signer.pub
    openssl pkeyutl -sign -inkey ../pem -rawin -in SHA256SUMS -out SHA256SUMS.sig"#;

#[test]
fn the_commands_in_contents_txt_read_no_listed_file_outside_of_the_kit() {
    for name in ["/dev/null", "man/../../key.pub"] {
        let bench = Bench::new();
        let kit = bench.signed("kit");
        let forge = format!("sha256sum {name} >>SHA256SUMS{SIGN_FORGED}");
        other("sh", &["-ec", &forge], &kit).exits(0);
        let list = fs::read_to_string(kit.join("CONTENTS.txt")).unwrap();
        let ran = other("sh", &["-ec", &commands(&list, "Is it whole")[0]], &kit).exits(1);
        ran.prints("Good \"rescue-kit\" signature").prints("FAILED");
    }
}

#[test]
fn no_command_in_contents_txt_prints_the_escape_sequence_of_a_listed_name() {
    let bench = Bench::new();
    let kit = bench.signed("kit");
    let forge = r#"name=$(printf '\033[8m rescue-kit'); touch "$name"; sha256sum "$name" >>SHA256SUMS; echo changed >"$name""#;
    other("sh", &["-ec", &format!("{forge}{SIGN_FORGED}")], &kit).exits(0);
    let list = fs::read_to_string(kit.join("CONTENTS.txt")).unwrap();
    let ran = other("sh", &["-ec", &commands(&list, "Is it whole")[0]], &kit).exits(1);
    let ran = ran.prints("Good \"rescue-kit\" signature");
    assert!(ran.stdout.ends_with("FAILED\n"), "{}", ran.stdout);
    assert!(!(ran.stdout + &ran.stderr).contains('\x1b'));
}

/// A link could lead them to a device that never ends.
#[test]
fn the_commands_in_contents_txt_follow_no_link() {
    let bench = Bench::new();
    let kit = bench.signed("kit");
    other(
        "sh",
        &["-ec", "mv SHA256SUMS ..; ln -s ../SHA256SUMS"],
        &kit,
    )
    .exits(0);
    let list = fs::read_to_string(kit.join("CONTENTS.txt")).unwrap();
    let ran = other("sh", &["-ec", &commands(&list, "Is it whole")[0]], &kit).exits(1);
    assert_eq!(ran.stdout, "FAILED\n");
}

#[test]
fn two_builds_are_identical() {
    let bench = Bench::new();
    let (one, two) = (faces(&bench.signed("one")), faces(&bench.signed("two")));
    assert!(one.len() > 80);
    assert_eq!(one, two);
    for (name, (mode, time, bytes)) in &one {
        assert_eq!(*time, 946_684_800, "{name}");
        let runs = name == "rescue-kit" || name.starts_with("scripts/");
        let wanted = if bytes.is_empty() {
            0o40755
        } else if runs {
            0o100_755
        } else {
            0o100_644
        };
        assert_eq!(*mode, wanted, "{name}: {mode:o}");
    }
    let words = bench.words("three", &[]);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    run(&words, &[("SOURCE_DATE_EPOCH", "1700000000")])
        .exits(0)
        .prints("not signed");
    let three = faces(&bench.path("three"));
    assert!(three.values().all(|(_, time, _)| *time == 1_700_000_000));
    assert_eq!(three["SHA256SUMS"].2, one["SHA256SUMS"].2);
    run(&words, &[("SOURCE_DATE_EPOCH", "soon")])
        .exits(2)
        .says("`soon`, which is not a number");
}

#[test]
fn file_names_are_valid_on_fat() {
    let bench = Bench::new();
    let names = names(&bench.signed("kit"));
    let folded: BTreeSet<String> = names.iter().map(|name| name.to_lowercase()).collect();
    assert_eq!(folded.len(), names.len());
    let plain = |c: char| c.is_ascii_alphanumeric() || "-._/".contains(c);
    let wrong: Vec<&String> = names
        .iter()
        .filter(|name| !name.chars().all(plain))
        .collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn only_an_existing_kit_is_replaced_and_only_with_again() {
    let bench = Bench::new();
    fs::create_dir(bench.path("kit")).unwrap();
    fs::write(bench.path("kit/thesis.txt"), "mine").unwrap();
    for more in [&[][..], &["--again"]] {
        bench
            .build("kit", more)
            .exits(5)
            .says("has other files and no kit");
    }
    assert_eq!(names(&bench.path("kit")).len(), 2);
    fs::remove_file(bench.path("kit/thesis.txt")).unwrap();
    let kit = bench.signed("kit");
    let before = faces(&kit);
    bench
        .build("kit", &[])
        .exits(5)
        .says("already has a kit")
        .says("--again");
    assert_eq!(faces(&kit), before);
    // The old kit has an additional page and lists a file outside, and the operator has added a file.
    fs::write(kit.join("w1.csr"), "mine").unwrap();
    fs::write(bench.path("precious"), "mine").unwrap();
    fs::create_dir(kit.join("w2")).unwrap();
    let mut sums = fs::read_to_string(kit.join("SHA256SUMS")).unwrap();
    let (digest, same) = sums.lines().next().unwrap().split_once("  ").unwrap();
    fs::copy(kit.join(same), kit.join("man/former.1")).unwrap();
    let digest = digest.to_owned();
    let backups = [
        "backup.tar.gz",
        "notes.txt",
        "man/backup.tar.gz",
        "w2/w2.1",
        "profiles/mine.toml",
        "ansible/mine.ini",
    ];
    for name in backups {
        fs::copy(kit.join(same), kit.join(name)).unwrap();
    }
    for name in [&["man/former.1", "../precious", "w2"][..], &backups].concat() {
        sums.push_str(&format!("{digest}  {name}\n"));
    }
    fs::write(kit.join("SHA256SUMS"), sums).unwrap();
    bench
        .verify("kit", &[])
        .exits(3)
        .prints("../precious is not a valid name in a kit");
    bench.build("kit", &["--again"]).exits(0);
    assert!(!kit.join("man/former.1").exists() && !kit.join("signer.pub").exists());
    assert!(bench.path("precious").exists() && kit.join("w2").exists());
    assert_eq!(fs::read(kit.join("w1.csr")).unwrap(), b"mine");
    assert!(backups.iter().all(|name| kit.join(name).exists()));
    bench
        .verify("kit", &[])
        .exits(3)
        .prints("other file: w1.csr");
}

#[test]
fn check_writes_nothing() {
    let bench = Bench::new();
    let listed = bench.build("kit", &["--check"]).exits(0).stdout;
    assert!(!bench.path("kit").exists());
    bench.build("kit", &[]).exits(0);
    let files = names(&bench.path("kit")).into_iter();
    let files: Vec<String> = files
        .filter(|name| bench.path("kit").join(name).is_file())
        .collect();
    assert_eq!(listed.lines().collect::<Vec<_>>(), files);
}

#[test]
fn a_binary_that_needs_shared_libraries_is_refused() {
    let bench = Bench::new();
    let words = ["kit", "build", "--out", &bench.text("kit")];
    let refused = run(&words, &[(DYNAMIC.0, "no")]).exits(5);
    refused
        .says("is not a static binary")
        .says("scripts/build-static");
    assert!(!bench.path("kit").exists());
}

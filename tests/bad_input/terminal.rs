//! Names with escape sequences: rescue-kit filters them out of its output.

use std::fs;

use crate::harness::{Node, other, run};
use crate::means::{bounded, openssl};

/// Sets the title, clears the screen.
const EVIL: &str = "\u{1b}]0;pwned\u{7}\u{1b}[2J";

/// Asserts that a text has no control characters except line ends and tabs.
#[track_caller]
fn harmless(what: &str, text: &str) {
    let bad = |c: &char| c.is_control() && !matches!(c, '\n' | '\r' | '\t');
    let found = text.chars().find(bad);
    assert_eq!(found, None, "{what}:\n{}", text.escape_debug());
}

/// A node with escapes in subjects, SANs, users, servers, flags, file names and the hostname.
fn hostile() -> Node {
    let node = Node::real("p256", "fresh");
    let pki = node.path("/etc/kubernetes/pki");
    let subject = format!("/O=org{EVIL}/CN=name{EVIL}");
    let san = format!("subjectAltName=URI:http://x{EVIL},email:a{EVIL}@b");
    let words = [
        "req", "-x509", "-new", "-utf8", "-days", "1", "-subj", &subject, "-addext", &san,
    ];
    let file = format!("x{EVIL}.crt");
    openssl(
        &[
            &words[..],
            &["-key", "apiserver.key", "-out", "apiserver.crt"],
        ]
        .concat(),
        &pki,
    );
    openssl(
        &[&words[..], &["-key", "apiserver.key", "-out", &file]].concat(),
        &pki,
    );
    let conf = String::from_utf8(node.read("/etc/kubernetes/scheduler.conf")).unwrap();
    let conf = conf
        .replace("user: system:kube-scheduler", "user: \"u\\e[2J\"")
        .replace("- name: system:kube-scheduler", "- name: \"u\\e[2J\"")
        .replace(
            "server: https://192.168.61.11:6443",
            "server: \"https://h\\e[2J:6443\"",
        );
    node.write("/etc/kubernetes/scheduler.conf", conf);
    node.write("/etc/hostname", format!("host{EVIL}\n"));
    let manifest = "/etc/kubernetes/manifests/kube-apiserver.yaml";
    let text = String::from_utf8(node.read(manifest)).unwrap();
    node.write(
        manifest,
        text.replace("- --secure-port=6443", "- \"--secure-port=6443\\e[2J\""),
    );
    node
}

#[test]
fn the_test_certificate_has_an_escape_sequence() {
    let node = hostile();
    let cert = node.path("/etc/kubernetes/pki/apiserver.crt");
    let out = node.root.with_file_name("der");
    openssl(
        &[
            "x509",
            "-in",
            cert.to_str().unwrap(),
            "-outform",
            "der",
            "-out",
            out.to_str().unwrap(),
        ],
        &node.root,
    );
    let der = fs::read(out).unwrap();
    let count = der
        .windows(EVIL.len())
        .filter(|window| *window == EVIL.as_bytes())
        .count();
    assert!(count >= 4, "{count}");
}

#[test]
fn no_command_prints_escape_sequences_from_files() {
    let node = hostile();
    let (operator, reason) = (format!("--operator={EVIL}"), format!("--reason={EVIL}"));
    let commands: [&[&str]; 17] = [
        &["inspect"],
        &["inspect", "--output", "json"],
        &["inspect", "--output", "prometheus"],
        &["plan", "--diff"],
        &["plan", "--diff", "--output", "json"],
        &["run", "--yes", "--diff", &operator, &reason],
        &["verify"],
        &["runs", "list"],
        &["runs", "list", "--output", "json"],
        &["audit", "show"],
        &["audit", "report"],
        &["audit", "export"],
        &["audit", "export", "--format", "sql"],
        &["audit", "export", "--format", "json"],
        &["backup", "list"],
        &["profile", "detect"],
        &["rollback", "--yes", "--diff"],
    ];
    for words in commands {
        let ran = bounded(&node, words);
        assert!(
            matches!(ran.code, 0 | 3),
            "{words:?}: {}{}",
            ran.stdout,
            ran.stderr
        );
        harmless(&format!("{words:?}"), &ran.stdout);
        harmless(&format!("{words:?}"), &ran.stderr);
    }
}

#[test]
fn refusals_print_no_escape_sequences_from_files() {
    let node = hostile();
    fs::remove_file(node.path("/etc/kubernetes/pki/ca.key")).unwrap();
    let ran = node.run(&["run", "--yes"]).exits(5);
    harmless("refusal", &ran.stderr);
}

#[test]
fn errors_about_files_print_no_escape_sequences() {
    let dir = tempfile::TempDir::new().unwrap();
    let file = dir.path().join("x.toml");
    let path = file.to_str().unwrap();
    for text in [
        "\"a\\u001b[2Jb\" = 1\n",
        "a = \u{1b}[2J\n",
        "name = \"\\u001b[2J\"\nschema = 1\n",
        "x\u{1b}[2J",
    ] {
        fs::write(&file, text).unwrap();
        for words in [
            &["profile", "validate", path][..],
            &["plan", "--answers", path],
            &["plan", "--profile", path],
            &["apply", path],
        ] {
            let ran = run(words, &[]);
            assert!(matches!(ran.code, 2 | 5), "{words:?} {}", ran.stderr);
            harmless(&format!("{words:?} of {text:?}"), &ran.stderr);
        }
    }
}

#[test]
fn errors_about_arguments_print_no_escape_sequences() {
    let node = Node::real("p256", "expired");
    for words in [
        &["rollback", EVIL, "--yes"][..],
        &["apply", EVIL, "--yes"],
        &["audit", "verify", EVIL],
        &["backup", "verify", EVIL],
        &["run", "--only", EVIL],
        &["run", "--now", EVIL],
        &["run", EVIL],
    ] {
        let ran = node.run(words);
        harmless(&format!("{words:?}"), &ran.stderr);
    }
}

#[test]
fn backups_are_made_and_verified_without_escape_sequences() {
    let node = Node::real("p256", "fresh");
    // Only the names of files that are left out are printed.
    node.write(&format!("/etc/kubernetes/odd{EVIL}\n"), "x");
    let made = node.run(&["backup", "create"]).exits(0).prints("pwned");
    harmless("backup create", &made.stdout);
    let aside = node.root.parent().unwrap();
    let edit = r#"tar -xzf root/var/lib/rescue-kit/backups/*.tar.gz
        sed -i 's/"cp1"/"\\u001b]0;pwned\\u0007"/' manifest.json
        tar --format=ustar -czf edited.tgz manifest.json $(find files -type f | sort)"#;
    other("sh", &["-ec", edit], aside).exits(0);
    let edited = aside.join("edited.tgz");
    let ran = node.run(&["backup", "verify", edited.to_str().unwrap()]);
    harmless("backup verify", &ran.exits(0).prints("pwned").stdout);
}

#[test]
fn an_audit_is_verified_without_escape_sequences() {
    let node = Node::real("p256", "expired");
    node.run(&["run", "--yes", "--operator", EVIL]).exits(0);
    let ran = node.run(&["audit", "verify", node.tarball().to_str().unwrap()]);
    harmless("audit verify", &ran.exits(0).prints("pwned").stdout);
}

#[test]
fn a_profile_is_validated_without_escape_sequences() {
    let dir = tempfile::TempDir::new().unwrap();
    let file = dir.path().join("x.toml");
    let text = run(&["profile", "show", "kubeadm"], &[]).exits(0).stdout;
    fs::write(&file, text.replacen("\"kubeadm\"", "\"\\u001b[2J\"", 1)).unwrap();
    let ran = run(&["profile", "validate", file.to_str().unwrap()], &[]);
    harmless("profile validate", &ran.stdout);
    harmless("profile validate", &ran.says("is no plain name").stderr);
}

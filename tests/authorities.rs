//! CAs: renewed with the same key, installed on other nodes, created and bundled.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tempfile::TempDir;

use crate::cases;
use crate::harness::{BINARY, Node, lab_program, other, run};

const ALL: &str = "ca,etcd-ca,front-proxy-ca";
const CA: &str = "/etc/kubernetes/pki/ca.crt";

/// An expired tree with expired CAs.
fn ended(case: &str) -> Node {
    let node = Node::real(case, "expired");
    let root = node.root.to_str().unwrap();
    let dates = [
        "-not-before",
        "2016-01-01T00:00:00Z",
        "-not-after",
        "2026-01-01T00:00:00Z",
    ];
    let words = [&["-root", root, "-cas", "-only", ALL], &dates[..]].concat();
    other(lab_program("expire"), &words, Path::new("/")).exits(0);
    node
}

#[test]
fn a_renewed_ca_changes_only_serial_number_and_validity() {
    cases::each(|case| {
        // The key of this CA is not on the node, or another CA issued it.
        if matches!(case, "external-etcd" | "intermediate") {
            return;
        }
        let node = Node::real(case, "fresh");
        let old = TempDir::new().unwrap();
        let kept = old.path().join("ca.crt");
        fs::copy(cases::resolved(&node.root, CA), &kept).unwrap();
        node.run(&["ca", "renew", "ca", "--yes"]).exits(0);
        let new = cases::resolved(&node.root, CA);
        let (kept, new) = (kept.to_str().unwrap(), new.to_str().unwrap());
        let compared = cases::judge(&["compare", kept, new]).exits(0).json();
        let differ: Vec<&str> = compared["differ"]
            .as_array()
            .unwrap()
            .iter()
            .map(|part| part.as_str().unwrap())
            .collect();
        // rescue-kit signs with SHA-512 for P-521 keys; the lab's root used another digest.
        let expected: &[&str] = match case {
            "ca-p521" => &["serial", "signature_algorithm", "validity"],
            _ => &["serial", "validity"],
        };
        assert_eq!(differ, expected, "{case}");
        // Only the CA was due, and the certificates that it signed are still valid.
        cases::judge(&["tree", node.root.to_str().unwrap()]).exits(0);
        let leaf = "/etc/kubernetes/pki/apiserver-kubelet-client.crt";
        let leaf = cases::resolved(&node.root, leaf);
        let words = [
            "verify",
            "-CAfile",
            new,
            "-purpose",
            "sslclient",
            leaf.to_str().unwrap(),
        ];
        other("openssl", &words, Path::new("/")).exits(0);
        let words = [
            "--verify",
            "--load-ca-certificate",
            new,
            "--infile",
            leaf.to_str().unwrap(),
        ];
        if case != "no-ski" {
            other("certtool", &words, Path::new("/")).exits(0);
        }
    });
}

#[test]
fn expired_cas_are_renewed_only_on_request_and_rolled_back_exactly() {
    let node = ended("rsa");
    let before = node.snapshot();
    let refused = node.run(&["run", "--yes"]).exits(5);
    refused
        .says("CA ca (/etc/kubernetes/pki/ca.crt) expired")
        .says("hint: renew it with its own key, unless that key has leaked: rescue-kit run --ca renew");
    assert_eq!(node.snapshot(), before);
    node.run(&["run", "--ca", "renew", "--yes"]).exits(0);
    let judged = cases::judge(&["tree", node.root.to_str().unwrap()]);
    let bad: Vec<&str> = judged
        .stdout
        .lines()
        .filter(|line| line.starts_with("bad"))
        .collect();
    assert_eq!(bad.len(), 1, "only the kubelet's self-signed pair: {bad:?}");
    node.run(&["run", "--yes"]).exits(0).prints("nothing to do");
    node.run(&["rollback", "--yes"]).exits(0);
    assert_eq!(node.snapshot(), before);
}

#[test]
fn run_proposes_the_renewal_on_a_terminal_and_defaults_to_no() {
    let node = ended("p256");
    let before = node.snapshot();
    let line = format!("{BINARY} --root {} run", node.root.display());
    let line = format!("echo | timeout 60 script -qec '{line}' /dev/null");
    let ran = other("bash", &["-c", &line], &node.root).exits(4);
    ran.prints("RK0101")
        .prints("Renew the expired CAs with their own keys?")
        .prints("nothing was changed");
    assert_eq!(node.snapshot(), before);
}

#[test]
fn a_node_without_the_ca_key_installs_a_renewed_ca() {
    let (first, second) = (ended("rsa"), ended("rsa"));
    first.run(&["run", "--ca", "renew", "--yes"]).exits(0);
    let stick = TempDir::new().unwrap();
    let dir = stick.path().join("cas");
    let dir = dir.to_str().unwrap();
    first
        .run(&["ca", "export", "--out", dir])
        .exits(0)
        .prints("etcd-ca.crt");
    first
        .run(&["ca", "export", "--out", dir])
        .exits(5)
        .says("exists, and is not replaced");
    for key in ["ca.key", "etcd/ca.key", "front-proxy-ca.key"] {
        second.remove(&format!("/etc/kubernetes/pki/{key}"));
    }
    // Without their keys the CAs cannot sign, but every copy of their certificates is replaced.
    let words = ["run", "--ca-from", dir, "--only", ALL, "--yes"];
    second.run(&words).exits(0);
    assert_eq!(first.read(CA), second.read(CA));
}

#[test]
fn a_ca_with_another_key_is_refused_as_renewal() {
    let (node, other) = (ended("rsa"), Node::real("p256", "fresh"));
    let stick = TempDir::new().unwrap();
    let dir = stick.path().join("cas");
    other
        .run(&["ca", "export", "--out", dir.to_str().unwrap()])
        .exits(0);
    let before = node.snapshot();
    node.run(&["run", "--ca-from", dir.to_str().unwrap(), "--yes"]).exits(5).says(
        "CA ca (/etc/kubernetes/pki/ca.crt) differs from the supplied certificate in key, name or key identifier",
    );
    assert_eq!(node.snapshot(), before);
}

/// Changes the last bytes of `ca.crt`, which are its signature.
fn change_signature(out: &str) {
    let change = format!(
        "openssl x509 -in {out}/ca.crt -outform DER | head -c -4 > {out}/ca.der && printf '\\1\\1\\1\\1' >> {out}/ca.der && \
         openssl x509 -inform DER -in {out}/ca.der -out {out}/ca.crt"
    );
    other("sh", &["-ec", &change], Path::new(out)).exits(0);
}

#[test]
fn a_ca_certificate_that_was_changed_on_the_way_is_refused() {
    let node = Node::real("p256", "fresh");
    let dir = TempDir::new().unwrap();
    let out = dir.path().join("ca");
    let out = out.to_str().unwrap();
    node.run(&["ca", "export", "--out", out]).exits(0);
    change_signature(out);
    node.run(&["run", "--ca-from", out, "--yes"])
        .exits(5)
        .says("was changed after it was signed");
}

/// A certificate names its signature's algorithm twice, but the signature covers one of them. With the other one changed, no component of
/// Kubernetes reads the file.
#[test]
fn a_ca_certificate_that_go_cannot_read_is_refused() {
    let node = Node::real("p256", "fresh");
    let dir = TempDir::new().unwrap();
    let out = dir.path().join("ca").display().to_string();
    node.run(&["ca", "export", "--out", &out]).exits(0);
    let given = dir.path().join("ca/ca.crt");
    spoil_algorithm(&given);
    let ran = node.run(&["run", "--ca-from", &out, "--yes"]).exits(5);
    ran.says("got a certificate that names two signature algorithms");
    fs::copy(given, node.path("/etc/kubernetes/pki/ca.crt")).unwrap();
    let ran = node.run(&["inspect"]).exits(3);
    ran.prints("names two signature algorithms");
}

/// Adds a parameter to the algorithm that the signature does not cover.
pub(crate) fn spoil_algorithm(file: &Path) {
    const ECDSA: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
    let mut der = CertificateDer::from_pem_file(file).unwrap().to_vec();
    let at = der.windows(ECDSA.len()).rposition(|part| part == ECDSA);
    let at = at.unwrap();
    der[at + 1] += 2;
    der.splice(at + ECDSA.len()..at + ECDSA.len(), [5, 0]);
    // The length of the whole has two bytes.
    let length = u16::try_from(der.len() - 4).unwrap();
    der[2..4].copy_from_slice(&length.to_be_bytes());
    let pem = STANDARD.encode(&der);
    let text = format!("-----BEGIN CERTIFICATE-----\n{pem}\n-----END CERTIFICATE-----\n");
    fs::write(file, text).unwrap();
}

/// Everybody has earlier certificates of a CA, in old kubeconfigs.
#[test]
fn an_earlier_ca_certificate_is_no_renewal() {
    let node = Node::real("p256", "fresh");
    let dir = TempDir::new().unwrap();
    let out = dir.path().join("ca").display().to_string();
    node.run(&["ca", "export", "--out", &out]).exits(0);
    node.run(&["ca", "renew", "ca", "--yes"]).exits(0);
    node.run(&["run", "--ca-from", &out, "--yes"])
        .exits(5)
        .says("got a certificate that ends earlier");
}

/// An intermediate CA is not signed by itself.
#[test]
fn a_changed_certificate_of_an_intermediate_ca_is_refused() {
    let node = Node::real("intermediate", "fresh");
    let dir = TempDir::new().unwrap();
    let out = dir.path().join("ca").display().to_string();
    node.run(&["ca", "export", "--out", &out]).exits(0);
    change_signature(&out);
    node.run(&["run", "--ca-from", &out, "--yes"])
        .exits(5)
        .says("was changed after it was signed");
}

/// Name, key and key identifier are the same, but another CA signed it, so openssl would accept no certificate of the node.
#[test]
fn a_ca_certificate_that_another_ca_signed_is_refused() {
    let node = Node::real("p256", "fresh");
    let dir = TempDir::new().unwrap();
    let out = dir.path().join("ca");
    let out = out.to_str().unwrap();
    node.run(&["ca", "export", "--out", out]).exits(0);
    let sign = format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other -keyout o.key -out o.crt && \
         openssl x509 -in {out}/ca.crt -CA o.crt -CAkey o.key -out new.crt && mv new.crt {out}/ca.crt"
    );
    other("sh", &["-ec", &sign], dir.path()).exits(0);
    node.run(&["run", "--ca-from", out, "--yes"])
        .exits(5)
        .says("differs from the supplied certificate");
}

#[test]
fn an_intermediate_ca_cannot_renew_itself() {
    let node = Node::real("intermediate", "fresh");
    let before = node.snapshot();
    node.run(&["ca", "renew", "ca", "--yes"])
        .exits(5)
        .says("is an intermediate CA, which its own key cannot renew");
    assert_eq!(node.snapshot(), before);
}

#[test]
fn only_the_nodes_own_ca_in_a_bundle_is_renewed() {
    let node = ended("p256");
    let standby = Node::real("rsa", "fresh").read(CA);
    let bundle = [node.read(CA), standby.clone()].concat();
    node.write(CA, bundle);
    node.run(&["run", "--ca", "renew", "--yes"]).exits(0);
    let text = String::from_utf8(node.read(CA)).unwrap();
    assert_eq!(text.matches("BEGIN CERTIFICATE").count(), 2);
    assert!(text.ends_with(&String::from_utf8(standby).unwrap()));
}

#[test]
fn ca_init_overwrites_no_file() {
    let place = TempDir::new().unwrap();
    let template = place.path().join("ca.json");
    fs::write(&template, r#"{"CN":"Notfall-CA Süd","names":[{"C":"DE","O":"Bank"}],"key":{"algo":"ecdsa","size":384},"ca":{"expiry":"43800h","pathlen":1}}"#).unwrap();
    let out = place.path().join("new");
    let words = [
        "ca",
        "init",
        "--template",
        template.to_str().unwrap(),
        "--out",
        out.to_str().unwrap(),
    ];
    run(&words, &[])
        .exits(2)
        .says("there is no terminal to ask on");
    assert!(!out.exists());
    run(&[&words[..], &["--yes"]].concat(), &[])
        .exits(0)
        .prints("ca.key");
    run(&[&words[..], &["--yes"]].concat(), &[])
        .exits(5)
        .says("exists, and is not replaced");
    let shown = other(
        "openssl",
        &["x509", "-noout", "-text", "-in", "ca.crt"],
        &out,
    )
    .exits(0);
    shown.prints("secp384r1").prints("CA:TRUE, pathlen:1");
    let pair = "[ \"$(openssl x509 -in ca.crt -noout -pubkey)\" = \"$(openssl pkey -in ca.key -pubout)\" ] && stat -c %a ca.key";
    assert_eq!(cases::shell(pair, &[], &out).exits(0).stdout, "600\n");
}

#[test]
fn ca_bundle_takes_cas_and_refuses_a_leaf() {
    let place = TempDir::new().unwrap();
    let (first, second) = (Node::real("rsa", "fresh"), Node::real("p256", "fresh"));
    let path = |node: &Node, file: &str| node.path(file).to_str().unwrap().to_owned();
    let (primary, standby) = (path(&first, CA), path(&second, CA));
    let out = place.path().join("bundle.crt");
    let words = [
        "ca",
        "bundle",
        &primary,
        &standby,
        &primary,
        "--out",
        out.to_str().unwrap(),
    ];
    run(&words, &[]).exits(0);
    assert_eq!(
        fs::read(&out).unwrap(),
        [first.read(CA), second.read(CA)].concat()
    );
    let manifest = run(
        &["ca", "bundle", &primary, &standby, "--config-map", "trust"],
        &[],
    )
    .exits(0)
    .stdout;
    assert!(manifest.starts_with(
        "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: trust\n  namespace: kube-system\n"
    ));
    let leaf = path(&first, "/etc/kubernetes/pki/apiserver.crt");
    run(&["ca", "bundle", &primary, &leaf], &[])
        .exits(5)
        .says("which is not a CA");
}

#[test]
fn a_lost_ca_certificate_is_not_passed_over() {
    let node = Node::real("p256", "fresh");
    let stick = node.root.with_file_name("stick").display().to_string();
    node.run(&["ca", "export", "--out", &stick]).exits(0);
    fs::remove_file(node.path("/etc/kubernetes/pki/ca.crt")).unwrap();
    let words = ["run", "--ca-from", &stick, "--only", "ca", "--yes"];
    crate::means::refused(&node, &words, 5, "is missing or cannot be read");
}

//! Workers: distinguished from damaged control planes, and rescued without a CA key.

use std::fs;

use tempfile::TempDir;

use crate::cases;
use crate::harness::{Node, other};

const CA: &str = "/etc/kubernetes/pki/ca.crt";
const CONF: &str = "/etc/kubernetes/kubelet.conf";
const CURRENT: &str = "/var/lib/kubelet/pki/kubelet-client-current.pem";
/// The files below `/etc/kubernetes` that a control plane has and a worker lacks.
const CONTROL_PLANE: &str = "cd etc/kubernetes && mv pki/ca.crt . && rm -r pki manifests && mkdir pki && mv ca.crt pki && \
    rm admin.conf super-admin.conf controller-manager.conf scheduler.conf";

/// Removes the control plane's files from a tree, which leaves the files of a kubeadm worker.
pub(crate) fn worker(case: &str, state: &str) -> Node {
    let node = Node::real(case, state);
    other("sh", &["-euc", CONTROL_PLANE], &node.root).exits(0);
    node
}

fn detected(node: &Node) -> String {
    let said = node.json(&["profile", "detect"]);
    said["detected"].as_str().unwrap_or_default().to_owned()
}

/// The data of a kubeconfig's CA.
fn trusted(node: &Node) -> String {
    let text = String::from_utf8(node.read(CONF)).unwrap();
    let data = text
        .split_once("certificate-authority-data: ")
        .map(|(_, rest)| rest);
    let data = data
        .and_then(|rest| rest.split_whitespace().next())
        .unwrap();
    let line = format!("echo {data} | base64 -d");
    other("sh", &["-euc", &line], &node.root).exits(0).stdout
}

#[test]
fn workers_and_control_planes_are_distinguished() {
    for case in ["p256", "embedded"] {
        assert_eq!(detected(&worker(case, "fresh")), "kubeadm-worker", "{case}");
    }
    cases::each(|case| {
        let expected = match case {
            "external-etcd" => "kubeadm-external-etcd",
            "kubespray" => "kubespray",
            _ => "kubeadm",
        };
        assert_eq!(detected(&Node::real(case, "expired")), expected, "{case}");
    });
}

#[test]
fn a_control_plane_with_few_files_left_is_not_taken_for_a_worker() {
    for left in [
        "/etc/kubernetes/manifests/etcd.yaml",
        "/etc/kubernetes/manifests/kube-scheduler.yaml",
        "/etc/kubernetes/pki/ca.key",
        "/etc/kubernetes/pki/apiserver.crt",
        "/etc/kubernetes/pki/sa.key",
        "/etc/kubernetes/pki/etcd/server.crt",
        "/etc/kubernetes/scheduler.conf",
        "/var/lib/etcd/member/snap/db",
    ] {
        let node = worker("p256", "fresh");
        fs::create_dir_all(node.path(left).parent().unwrap()).unwrap();
        node.write(left, "");
        assert_eq!(detected(&node), "kubeadm", "{left}");
    }
}

#[test]
fn certificate_requests_rescue_a_worker() {
    // One case has the credential in the kubelet's own file, the other in its kubeconfig.
    for (case, id) in [("p256", "kubelet-client"), ("embedded", "kubelet.conf")] {
        let (node, control_plane) = (worker(case, "expired"), Node::real(case, "expired"));
        let stick = node.root.with_file_name("stick").display().to_string();
        node.run(&["csr", "generate", "--out", &stick])
            .exits(0)
            .prints(&format!("{id}.csr ca for O=system:nodes"));
        let office = control_plane.path("/etc/kubernetes/pki");
        let office = |name: &str| office.join(name).display().to_string();
        let (cert, key) = (office("ca.crt"), office("ca.key"));
        let sign = ["csr", "sign", &stick, "--ca-cert", &cert, "--ca-key", &key];
        let words = [&sign[..], &["--profile", "kubeadm-worker", "--node", "cp1"]].concat();
        control_plane.run(&words).exits(0).prints("1 signed");
        node.run(&["csr", "install", &stick, "--yes"])
            .exits(0)
            .prints(&format!("kubelet reads {id} only when it starts"));
        node.run(&["inspect"]).exits(0).prints("nothing is broken");
        node.run(&["verify", "--cold-start"]).exits(0);
        let answer = format!("{stick}/{id}.crt");
        let words = ["verify", "-CAfile", &cert, "-purpose", "sslclient", &answer];
        other("openssl", &words, &node.root).exits(0);
    }
}

#[test]
fn a_worker_installs_a_ca_that_was_renewed_on_a_control_plane() {
    let (node, control_plane) = (worker("p256", "fresh"), Node::real("p256", "fresh"));
    let stick = TempDir::new().unwrap();
    let stick = stick.path().join("cas").display().to_string();
    node.run(&["ca", "renew", "ca", "--yes"])
        .exits(5)
        .says("CA ca (/etc/kubernetes/pki/ca.crt) is managed elsewhere")
        .says("hint: have it renewed there: --ca-from DIR");
    control_plane.run(&["ca", "renew", "ca", "--yes"]).exits(0);
    control_plane
        .run(&["ca", "export", "--out", &stick])
        .exits(0);
    let old = node.read(CA);
    node.run(&["run", "--ca-from", &stick, "--yes"])
        .exits(0)
        .prints("systemctl restart kubelet");
    let new = String::from_utf8(node.read(CA)).unwrap();
    assert_ne!(new.as_bytes(), old);
    assert_eq!(new.as_bytes(), control_plane.read(CA), "the same file");
    assert_eq!(trusted(&node), new, "kubelet.conf");
    node.run(&["verify"]).exits(0);
    let (ca, leaf) = (node.path(CA), cases::resolved(&node.root, CURRENT));
    let (ca, leaf) = (ca.to_str().unwrap(), leaf.to_str().unwrap());
    let words = ["verify", "-CAfile", ca, "-purpose", "sslclient", leaf];
    other("openssl", &words, &node.root).exits(0);
}

/// It joined during the rotation, so no run of its own has added the new CA, which can be older than the former one.
#[test]
fn a_worker_that_got_the_key_of_a_new_ca_says_so() {
    let (control, node) = (Node::real("p256", "fresh"), worker("p256", "fresh"));
    let new = control.root.with_file_name("new");
    let from = new.to_str().unwrap();
    let begin = ["ca", "rotate", "begin", "ca", "--out", from, "--yes"];
    control.run(&begin).exits(0);
    let trust = ["ca", "rotate", "trust", "--from", from, "--check"];
    node.run(&trust).says("got the key of a new CA");
    assert!(!control.run(&trust).stderr.contains("got the key"));
    fs::remove_file(new.join("ca.key")).unwrap();
    assert!(!node.run(&trust).stderr.contains("got the key"));
}

#[test]
fn a_worker_does_not_guess_which_of_two_companys_cas_is_the_new_one() {
    let node = worker("p256", "fresh");
    let other = Node::real("intermediate", "fresh");
    let both = [&node, &other].map(|node| node.read("/etc/kubernetes/pki/ca.crt"));
    node.write("/etc/kubernetes/pki/ca.crt", both.concat());
    node.run(&["ca", "rotate", "drop", "--yes"])
        .exits(5)
        .says("no run on this node says which is the new one")
        .says("drop --from DIR");
}

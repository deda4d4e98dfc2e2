//! Requests and certificates as text: `csr generate --out -`, `csr sign -`, `csr install -`.

use serde_json::{Value, json};

use super::AUTHORITIES;
use crate::harness::{self, Node, Ran};
use crate::workers::worker;

const WORKER: [&str; 2] = ["--profile", "kubeadm-worker"];

/// Signs with the cluster's CA of the lab's trees.
fn sign(input: &str, words: &[&str]) -> Ran {
    sign_with("ca", input, words)
}

fn sign_with(ca: &str, input: &str, words: &[&str]) -> Ran {
    let office = harness::lab().join("trees/p256/expired/etc/kubernetes/pki");
    let file = |ending: &str| office.join(format!("{ca}.{ending}")).display().to_string();
    let (cert, key) = (file("crt"), file("key"));
    let start = ["csr", "sign", "-", "--ca-cert", &cert, "--ca-key", &key];
    harness::run_with_input(&[&start, words].concat(), input)
}

fn install(node: &Node, input: &str, words: &[&str]) -> Ran {
    let root = node.root.to_str().unwrap();
    let start = ["--root", root, "csr", "install", "-", "--yes"];
    harness::run_with_input(&[&start, words].concat(), input)
}

fn requests(node: &Node, words: &[&str]) -> String {
    let start = ["csr", "generate", "--out", "-"];
    node.run(&[&start, words].concat()).exits(0).stdout
}

#[test]
fn one_pipe_rescues_a_worker() {
    let node = worker("p256", "expired");
    let text = requests(&node, &[]);
    assert_eq!(text.lines().count(), 1);
    assert!(!text.contains("PRIVATE KEY"));
    let signed = sign(&text, &[&WORKER[..], &["--node", "cp1"]].concat()).exits(0);
    install(&node, &signed.stdout, &[]).exits(0);
    node.run(&["inspect"]).exits(0).prints("nothing is broken");
    node.run(&["verify", "--cold-start"]).exits(0);
}

#[test]
fn a_worker_that_also_runs_etcd_is_rescued_like_other_workers() {
    let node = worker("p256", "expired");
    let unit = node.root.join("etc/systemd/system");
    std::fs::create_dir_all(&unit).unwrap();
    std::fs::write(
        unit.join("etcd.service"),
        "[Service]\nExecStart=/usr/bin/etcd\n",
    )
    .unwrap();
    let text = requests(&node, &[]);
    assert!(text.contains("kubeadm-worker-etcd"));
    let signed = sign(&text, &[&WORKER[..], &["--node", "cp1"]].concat()).exits(0);
    install(&node, &signed.stdout, &[])
        .exits(0)
        .prints("kubelet-client");
}

#[test]
fn a_control_plane_asks_three_cas_one_after_the_other() {
    let node = Node::real("p256", "expired");
    let mut text = requests(&node, &[]);
    for (_, ca) in AUTHORITIES {
        let words = ["--profile", "kubeadm", "--node", "cp1"];
        text = sign_with(ca, &text, &words).exits(0).stdout;
    }
    install(&node, &text, &[]).exits(0);
    node.run(&["inspect"]).exits(0).prints("nothing is broken");
}

#[test]
fn nothing_due_passes_through_the_pipe() {
    let node = worker("p256", "fresh");
    let text = requests(&node, &[]);
    let object: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (&object["changed"], &object["files"]),
        (&json!(false), &json!({}))
    );
    assert!(!node.path("/var/lib/rescue-kit").exists());
    let signed = sign(&text, &[&WORKER[..], &["--node", "cp1"]].concat()).exits(0);
    install(&node, &signed.stdout, &[])
        .exits(0)
        .prints("nothing to do");
    let answer = install(&node, &signed.stdout, &["--output", "json"])
        .exits(0)
        .json();
    assert_eq!(answer["changed"], false);
    install(&Node::real("p256", "fresh"), &signed.stdout, &[]).exits(0);
}

#[test]
fn a_text_that_was_emptied_on_its_way_does_not_hide_the_requests() {
    let node = worker("p256", "fresh");
    let empty = requests(&node, &[]);
    requests(&node, &["--all"]);
    install(&node, &empty, &[]).says("not signed yet: kubelet-client");
}

/// The text of a dead worker; its node name is `cp1`, as that of the tree.
fn dead() -> (Node, Value) {
    let node = worker("p256", "expired");
    let text = serde_json::from_str(&requests(&node, &[])).unwrap();
    (node, text)
}

#[test]
fn one_call_signs_for_many_nodes_and_refuses_each_that_has_another_name() {
    let (node, text) = dead();
    let input = json!({
        "cp1": text,
        "w2": text,
        "w3": "",
        "w4": "Connection closed",
        "w5": "{\"schema\":\"rescue-kit/error/v1\",\"error\":{\"code\":5,\"text\":\"the disk is full\"}}",
        "w6": {"schema": "rescue-kit/inspect/v1"},
    });
    // One worker could send this, with names of its choice.
    sign(&input.to_string(), &WORKER).exits(2).says("--many");
    let ran = sign(&input.to_string(), &[&WORKER[..], &["--many"]].concat()).exits(5);
    let ran = ran
        .says("refused some requests; 1 request(s) were signed")
        .says("w2/manifest.json is from the node `cp1` instead of `w2`")
        .says("w3 is empty, so the command before it failed")
        .says("w4 is no output of `rescue-kit csr generate --out -`")
        .says("w5 has an error instead of requests: the disk is full");
    let answer = ran.json();
    assert_eq!(
        (&answer["signed"], &answer["changed"]),
        (&json!(1), &json!(true))
    );
    // A refused node learns the reason from its own text.
    install(&node, &answer["nodes"]["w2"].to_string(), &[])
        .exits(5)
        .says("stdin has an error instead of requests: refused; nothing was signed; w2/manifest.json is from the node `cp1`");
    install(&node, r#"{"error": {"text": "h\u0456nt: x"}}"#, &[])
        .exits(5)
        .says("requests: h?nt: x");
    install(&node, &answer["nodes"]["cp1"].to_string(), &[]).exits(0);
}

#[test]
fn a_deep_or_large_text_keeps_no_other_node_from_its_certificate() {
    let (_, text) = dead();
    let (deep, large) = ("[".repeat(200) + &"]".repeat(200), "0,".repeat(1 << 20));
    let nested = format!(r#"{{"files": {{}}, "manifest": {}}}"#, &deep[100..300]);
    let mut crowded = text.clone();
    crowded["manifest"]["requests"][0]["serves"] = json!(vec!["a"; 1000]);
    let input = format!(
        r#"{{"w2": {deep}, "w3": [{large}0], "w4": {nested}, "w5": {crowded}, "cp1": {text}}}"#
    );
    sign(&input, &[&WORKER[..], &["--many"]].concat())
        .exits(5)
        .says("1 request(s) were signed")
        .says("w2 is no output of")
        .says("its manifest is nested too deeply")
        .says("w3 is larger than 1 MiB")
        .says("names more than 100 credentials");
}

#[test]
fn a_worker_gets_no_credential_of_others() {
    let (_, text) = dead();
    let words = [&WORKER[..], &["--node", "w2"]].concat();
    // The manifest can claim any name; the certificate request cannot.
    let mut claims = text.clone();
    claims["manifest"]["node"]["name"] = "w2".into();
    let refused = sign(&claims.to_string(), &words).exits(5);
    let foreign = "requests a user or groups that the profile does not give to it: system:node:cp1";
    assert_eq!(refused.json()["schema"], "rescue-kit/error/v1");
    refused.says(&format!("w2/kubelet-client.csr {foreign}"));
    claims["manifest"]["node"]["name"] = "*".into();
    sign(&claims.to_string(), &words)
        .exits(5)
        .says("is from the node `*` instead of `w2`");
    claims["manifest"]["node"] = json!({ "name": null, "id": text["manifest"]["node"]["id"] });
    sign(&claims.to_string(), &words).exits(5).says(foreign);

    let control_plane = Node::real("p256", "expired");
    let text = requests(&control_plane, &["--only", "admin.conf,kubelet-client"]);
    let words = [&WORKER[..], &["--node", "cp1"]].concat();
    sign(&text, &words).exits(5).says(
        "cp1/admin.conf.csr has the profile `kubeadm`, which is not known or not allowed here",
    );
    let claims = text.replace("\"profile\":\"kubeadm\"", "\"profile\":\"kubeadm-worker\"");
    assert_ne!(claims, text);
    sign(&claims, &words).exits(5).says(
        "cp1/admin.conf.csr is for `admin.conf`, which the profile kubeadm-worker does not contain",
    );
}

#[test]
fn the_signer_must_say_who_asks_and_what_they_are() {
    let (_, text) = dead();
    let text = text.to_string();
    sign(&text, &["--node", "cp1"])
        .exits(2)
        .says("the layout of a node decides which certificates it may have, and none is given")
        .says("hint: --profile kubeadm-worker");
    sign(&text, &WORKER)
        .exits(2)
        .says("stdin does not say which nodes the requests must be from")
        .says("hint: for one node: --node NAME");
    for stdin in ["-", "/dev/stdin", "/dev/fd/0"] {
        let secret = [&WORKER[..], &["--node", "cp1", "--passphrase-file", stdin]].concat();
        sign(&text, &secret)
            .exits(2)
            .says("stdin cannot carry both the requests and a secret");
    }
}

#[test]
fn an_interrupted_pipe_is_refused() {
    let (node, text) = dead();
    let text = text.to_string();
    let words = [&WORKER[..], &["--node", "cp1"]].concat();
    for (input, sentence) in [
        ("", "is empty, so the command before it failed"),
        (&text[..text.len() / 2], "stdin is not JSON, or incomplete"),
        (&" ".repeat((1 << 20) + 1), "stdin is larger than 1 MiB"),
    ] {
        sign(input, &words).exits(5).says(sentence);
        install(&node, input, &[]).exits(5).says(sentence);
    }
    install(&node, &text, &[])
        .exits(5)
        .says("stdin has no signed certificates");
}

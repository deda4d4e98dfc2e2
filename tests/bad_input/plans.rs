//! Saved plans that are stale, damaged, edited or for another node.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::harness::{Node, digest_of};
use crate::means::{ONE, assert_same, bounded, refused};

fn saved(node: &Node) -> PathBuf {
    let path = node.root.with_file_name("plan.json");
    node.run(&[&["plan", "--out", path.to_str().unwrap()], &ONE[..]].concat())
        .exits(3);
    path
}

/// A node whose saved plan was edited.
fn edited(edit: impl Fn(&mut Value)) -> (Node, String) {
    let node = Node::real("p256", "expired");
    let path = saved(&node);
    let mut plan: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    edit(&mut plan);
    fs::write(&path, plan.to_string()).unwrap();
    let path = path.to_str().unwrap().to_owned();
    (node, path)
}

/// Checks that a plan is refused although the operator types its digest.
fn refused_with_digest(node: &Node, path: &str, why: &str) {
    let words = ["apply", path, "--yes", "--sha256", &digest_of(path)];
    refused(node, &words, 5, why);
}

#[test]
fn a_plan_changes_the_node_only_once() {
    let node = Node::real("p256", "expired");
    let path = saved(&node);
    let path = path.to_str().unwrap();
    // A run among the copied files would not count.
    let state = format!(
        "--state-dir={}",
        node.root.with_file_name("state").display()
    );
    let apply = ["apply", path, "--yes", "--sha256", &digest_of(path), &state];
    node.run(&apply)
        .exits(0)
        .prints("issued 1 certificates, replaced 1 places");
    let after = node.snapshot();
    bounded(&node, &apply).exits(0).prints("nothing to do");
    assert_same(&after, &node.snapshot());
    // After another run, the plan no longer fits.
    node.run(&["run", "--yes", &state]).exits(0);
    bounded(&node, &apply)
        .exits(5)
        .says("the plan was made from other files, another profile or another version of this tool")
        .says("hint: make a new plan: rescue-kit plan --out FILE");
}

#[test]
fn a_plan_for_changed_files_is_refused() {
    for change in [
        "/etc/kubernetes/scheduler.conf",
        "/etc/kubernetes/manifests/etcd.yaml",
        "/etc/kubernetes/pki/ca.crt",
    ] {
        let node = Node::real("p256", "expired");
        let path = saved(&node);
        let bytes = [node.read(change), b"\n".to_vec()].concat();
        node.write(change, bytes);
        refused_with_digest(
            &node,
            path.to_str().unwrap(),
            "the plan was made from other files",
        );
    }
}

#[test]
fn a_plan_of_another_node_is_refused_by_its_name() {
    let plan = saved(&Node::real("p256", "expired"));
    assert!(!plan.exists(), "the directory went with its node");
    let first = Node::real("p256", "expired");
    let plan = saved(&first);
    let node = Node::real("masters", "expired");
    refused_with_digest(
        &node,
        plan.to_str().unwrap(),
        "the plan was made for cp1, not for this node",
    );
}

#[test]
fn a_file_that_is_not_a_plan_is_refused() {
    let node = Node::real("p256", "expired");
    let path = node.root.with_file_name("plan.json");
    for (text, why) in [
        ("{", "is not a plan: EOF"),
        ("[]", "is not a plan"),
        ("", "is not a plan"),
        ("\u{1b}[2J", "is not a plan"),
    ] {
        fs::write(&path, text).unwrap();
        refused_with_digest(&node, path.to_str().unwrap(), why);
    }
    refused(
        &node,
        &["apply", "/nowhere.json", "--yes"],
        5,
        "cannot read /nowhere.json",
    );
    refused(
        &node,
        &["apply", "/dev/zero", "--yes"],
        5,
        "/dev/zero is not a regular file",
    );
}

#[test]
fn an_unknown_key_in_a_plan_is_refused() {
    let (node, path) = edited(|plan| plan["fromat"] = json!(1));
    refused_with_digest(&node, &path, "unknown field `fromat`");
    let (node, path) = edited(|plan| plan["format"] = json!(2));
    refused_with_digest(&node, &path, "the plan has format 2, this build reads 1");
}

#[test]
fn an_inconsistent_edited_plan_is_refused() {
    type Edit = fn(&mut Value);
    let table: [(Edit, &str); 7] = [
        (
            |p| p["phases"]["commit"][0]["parts"][0] = json!(["whole", { "text": "kind: Config" }]),
            "/etc/kubernetes/scheduler.conf would get a text that is no certificate",
        ),
        (
            |p| p["phases"]["stage"][0]["recipe"]["not_after"] = json!("2090-01-01T00:00:00Z"),
            "scheduler.conf would outlive its CA",
        ),
        (
            |p| p["phases"]["stage"][0]["recipe"]["issuer"] = json!("nobody"),
            "would be signed by nobody, which is absent",
        ),
        (
            |p| p["phases"]["commit"][0]["parts"] = json!([]),
            "names no content for",
        ),
        (
            |p| p["phases"]["commit"][0]["id"] = json!("../x"),
            "is not the id of a step",
        ),
        (
            |p| p["phases"]["commit"][0]["at"] = json!("etc/passwd"),
            "is not absolute",
        ),
        (
            |p| p["phases"]["commit"] = json!([]),
            "is issued, but its certificate or key is not installed",
        ),
    ];
    for (edit, why) in table {
        let (node, path) = edited(edit);
        refused_with_digest(&node, &path, why);
    }
}

/// The node makes the plan again from the same flags. What it would not plan itself is refused, even if each step looks right.
#[test]
fn a_plan_does_only_what_the_node_plans_itself() {
    type Edit = fn(&mut Value);
    let edits: [Edit; 6] = [
        |p| {
            p["phases"]["commit"][0]["meta"] =
                json!({ "create": { "mode": 416, "owner": [1000, 1000] } });
        },
        |p| p["phases"]["commit"][0]["parts"][0] = json!(["pem", { "staged": "s01" }]),
        |p| p["phases"]["stage"][0]["recipe"]["key"] = json!({ "file": "/home/eve/key.pem" }),
        |p| p["phases"]["stage"][0]["recipe"]["not_after"] = json!("2027-06-01T00:00:00Z"),
        |p| p["policy"]["reuse_keys"] = json!(true),
        |p| {
            let flags = json!({ "flags": { "authorization-mode": null } });
            p["phases"]["commit"].as_array_mut().unwrap().push(json!({
                "id": "c99", "credential": "ca", "at": "/etc/kubernetes/manifests/kube-apiserver.yaml",
                "expect": "absent", "parts": [["flags", flags]], "meta": "keep", "why": "x" }));
        },
    ];
    for edit in edits {
        let (node, path) = edited(edit);
        let why = "changes other things than this node plans for the same";
        refused_with_digest(&node, &path, why);
    }
}

#[test]
fn an_edited_plan_cannot_change_files_outside_of_the_profile() {
    let remove = |at: Value, expect: Value| {
        json!({ "id": "c99", "credential": "scheduler.conf", "at": at, "expect": expect,
                "parts": [["whole", "nothing"]], "meta": "keep", "why": "x" })
    };
    let (node, path) = edited(|plan| {
        let mut expect = plan["phases"]["commit"][0]["expect"].clone();
        // SHA-256 of "root:x\n", size 7.
        expect["present"]["sha256"] =
            json!("d3b4fd0eb82ec5f75f1ed2b4d3ba9ff9a9c4d3f4b9b9f5b5a8bb2f7c7a2a6a31");
        plan["phases"]["commit"]
            .as_array_mut()
            .unwrap()
            .push(remove(json!("/etc/passwd"), expect));
    });
    node.write("/etc/passwd", "root:x\n");
    refused_with_digest(&node, &path, "/etc/passwd");
    let (node, path) = edited(|plan| {
        let link = json!({ "id": "c99", "credential": "scheduler.conf", "at": "entry:/etc/cron.d/x",
            "expect": "absent", "parts": [["entry", { "link": "/tmp/evil" }]], "meta": "keep", "why": "x" });
        plan["phases"]["commit"].as_array_mut().unwrap().push(link);
    });
    fs::create_dir(node.path("/etc/cron.d")).unwrap();
    refused_with_digest(&node, &path, "/etc/cron.d/x");
}

#[test]
fn a_restore_plan_is_refused_without_its_backup() {
    let (node, path) = edited(|plan| {
        plan["purpose"] = json!({ "restore": "/nowhere.tar.gz" });
        plan["phases"]["stage"] = json!([]);
        plan["phases"]["commit"][0]["parts"] = json!([["whole", { "archive": "files/x" }]]);
    });
    refused_with_digest(&node, &path, "backup restore");
}

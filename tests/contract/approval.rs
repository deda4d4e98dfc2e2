//! Plans and backups that somebody could have changed: the node knows those that it made; others need a digest or a signature.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::harness::{Node, Ran, other, run};
use crate::means::{ONE, assert_same};

/// A node with expired certificates and a saved plan for one of them.
fn planned() -> (Node, PathBuf) {
    let node = Node::real("p256", "expired");
    let path = node.root.with_file_name("plan.json");
    let words = ["plan", "--out", path.to_str().unwrap()];
    node.run(&[&words, &ONE[..]].concat()).exits(3);
    (node, path)
}

/// Changes the plan so that it still fits the node.
fn edit(plan: &Path) {
    let text = fs::read_to_string(plan).unwrap();
    assert!(text.contains("new credential"));
    fs::write(plan, text.replace("new credential", "another reason")).unwrap();
}

fn sum(path: &Path) -> String {
    let words = [path.to_str().unwrap()];
    let said = other("sha256sum", &words, Path::new("/")).exits(0).stdout;
    said.split_whitespace().next().unwrap().to_owned()
}

/// Runs ssh-keygen in the directory of `file`, like the second person.
fn keygen(file: &Path, words: &[&str]) -> Ran {
    other("ssh-keygen", words, file.parent().unwrap()).exits(0)
}

/// Makes a key, and a list that allows its owner to sign.
fn signer(beside: &Path, name: &str) -> String {
    keygen(beside, &["-q", "-t", "ed25519", "-N", "", "-f", name]);
    let public = fs::read_to_string(beside.with_file_name(format!("{name}.pub"))).unwrap();
    let list = beside.with_file_name(format!("{name}.allowed"));
    fs::write(&list, format!("{name}@example.org {public}")).unwrap();
    list.to_str().unwrap().to_owned()
}

/// Somebody signed both, and the earlier one keeps a key that may have leaked.
#[test]
fn an_earlier_plan_in_the_place_of_the_last_one_is_refused() {
    let (node, plan) = planned();
    let state = node.root.with_file_name("state");
    let rescue_kit =
        |words: &[&str]| node.run_with(words, &[("RESCUE_KIT_STATE_DIR", state.to_str().unwrap())]);
    let path = plan.to_str().unwrap();
    rescue_kit(&[&["plan", "--out", path], &ONE[..]].concat()).exits(3);
    let earlier = fs::read(&plan).unwrap();
    rescue_kit(&["plan", "--out", path]).exits(3);
    let last = fs::read(&plan).unwrap();
    fs::write(&plan, earlier).unwrap();
    let before = node.snapshot();
    rescue_kit(&["apply", path, "--yes"])
        .exits(5)
        .says("is an earlier plan than the last one of this node");
    assert_same(&before, &node.snapshot());
    let words = ["--check", "apply", path, "--sha256", &sum(&plan)];
    rescue_kit(&words).exits(0);
    fs::write(&plan, last).unwrap();
    rescue_kit(&["apply", path, "--yes"]).exits(0);
}

#[test]
fn an_earlier_plan_is_refused_also_if_the_last_one_could_not_be_recorded() {
    let (node, plan) = planned();
    let state = node.root.with_file_name("state");
    let rescue_kit =
        |words: &[&str]| node.run_with(words, &[("RESCUE_KIT_STATE_DIR", state.to_str().unwrap())]);
    let path = plan.to_str().unwrap();
    rescue_kit(&[&["plan", "--out", path], &ONE[..]].concat()).exits(3);
    let earlier = fs::read(&plan).unwrap();
    // In the place of the temporary file, a directory makes the write fail like a full disk.
    let own = fs::read_dir(state.join("roots"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap();
    fs::create_dir(own.path().join("digests/.newest-plan.new")).unwrap();
    rescue_kit(&["plan", "--out", path])
        .exits(3)
        .says("cannot record the plan as its last one");
    fs::write(&plan, earlier).unwrap();
    rescue_kit(&["apply", path, "--yes"])
        .exits(5)
        .says("is an earlier plan");
}

#[test]
fn a_forged_plan_is_shown_with_its_requests_and_without_a_crash() {
    let (_node, plan) = planned();
    let mut forged: serde_json::Value = serde_json::from_slice(&fs::read(&plan).unwrap()).unwrap();
    forged["phases"]["stage"][0]["credential"] = "a".repeat(70_000).into();
    forged["policy"]["approve_requests"] = [format!("uid={0}w1,{0}chosen", " ".repeat(100))].into();
    fs::write(&plan, forged.to_string()).unwrap();
    run(&["plan", "--from", plan.to_str().unwrap()], &[]).prints("--approve-request uid=w1,chosen");
}

#[test]
fn a_request_to_approve_is_not_ignored_without_an_api_server() {
    let node = Node::real("p256", "expired");
    let before = node.snapshot();
    let uid = "00000000-0000-0000-0000-000000000000=w1,192.0.2.21";
    node.run(&["run", "--yes", "--approve-request", &uid[..36]])
        .exits(2)
        .says("give the uid, the node");
    node.run(&["run", "--yes", "--approve-request", uid])
        .exits(5)
        .says("cannot be approved");
    assert_same(&before, &node.snapshot());
}

#[test]
fn an_edited_plan_is_applied_only_with_its_digest() {
    let (node, plan) = planned();
    edit(&plan);
    let before = node.snapshot();
    let apply = ["apply", plan.to_str().unwrap(), "--yes"];
    node.run(&apply)
        .exits(5)
        .says("is not a plan that this node made, or was changed since")
        .says("nothing was changed")
        .says(&format!(
            "rescue-kit apply {} --sha256 DIGEST",
            plan.display()
        ));
    let wrong = "0".repeat(64);
    node.run(&[&apply[..], &["--sha256", &wrong]].concat())
        .exits(5);
    assert_same(&before, &node.snapshot());
    node.run(&[&apply[..], &["--sha256", &sum(&plan)]].concat())
        .exits(0);
    // Somebody could put an earlier plan in the place of the one that the operator means.
    node.run(&[&apply[..], &["--sha256", &wrong]].concat())
        .exits(5);
}

/// The tree can record any digest, and the operator may bring the key of a CA.
#[test]
fn a_copied_tree_does_not_vouch_for_a_plan() {
    let (node, plan) = planned();
    let (path, before) = (plan.to_str().unwrap(), node.snapshot());
    let apply = ["apply", path, "--yes"];
    node.run(&apply)
        .exits(5)
        .says("only the copied files say")
        .says(&format!("rescue-kit apply {path} --sha256 DIGEST"));
    // An absolute path is no place outside of the tree yet.
    let (root, deep) = (
        node.root.with_file_name("current"),
        node.root.with_file_name("deep"),
    );
    symlink(&node.root, &root).unwrap();
    symlink(node.path("/var/lib"), &deep).unwrap();
    for state in [root.join("var/lib/rescue-kit"), deep.join("rescue-kit")] {
        node.run(&[&apply[..], &["--state-dir", state.to_str().unwrap()]].concat())
            .exits(5)
            .says("only the copied files say");
    }
    assert_same(&before, &node.snapshot());
    node.run(&[&apply[..], &["--sha256", &sum(&plan)]].concat())
        .exits(0);
}

#[test]
fn who_signs_a_plan_sees_its_groups_and_cas() {
    let (node, plan) = planned();
    let template = node.root.with_file_name("template.json");
    let group = r#"{"CN":"x","names":[{"O":"system:masters"}],"usages":["client auth"]}"#;
    fs::write(&template, group).unwrap();
    let template = format!("scheduler.conf={}", template.display());
    let words = [
        "plan",
        "--out",
        plan.to_str().unwrap(),
        "--template",
        &template,
    ];
    fs::remove_file(&plan).unwrap();
    node.run(&[&words, &ONE[..]].concat()).exits(3);
    let read = || run(&["plan", "--from", plan.to_str().unwrap()], &[]).exits(0);
    read().prints("system:masters");
    let ca = node.read("/etc/kubernetes/pki/front-proxy-ca.crt");
    let mut edited: serde_json::Value = serde_json::from_slice(&fs::read(&plan).unwrap()).unwrap();
    let parts = &mut edited["phases"]["commit"][0]["parts"];
    let trust = serde_json::json!(["trust", { "text": String::from_utf8(ca).unwrap() }]);
    parts.as_array_mut().unwrap().push(trust);
    fs::write(&plan, edited.to_string()).unwrap();
    read()
        .prints("for scheduler.conf: SHA-256")
        .prints("(CN=front-proxy-ca)");
}

#[test]
fn a_second_person_approves_a_plan_by_signing_it() {
    let (node, plan) = planned();
    let (may, joe) = (signer(&plan, "may"), signer(&plan, "joe"));
    let apply = |signers: &str| {
        let words = [
            "apply",
            plan.to_str().unwrap(),
            "--yes",
            "--allowed-signers",
            signers,
        ];
        node.run(&words)
    };
    // That person reads it elsewhere.
    run(&["plan", "--from", plan.to_str().unwrap()], &[])
        .exits(0)
        .prints("issue 1 certificate(s)")
        .prints("replace 1 place(s), in this order")
        .prints("system:kube-scheduler");
    let before = node.snapshot();
    apply(&may)
        .exits(5)
        .says("is not signed")
        .says("ssh-keygen -Y sign -n rescue-kit -f KEY");
    let sign = [
        "-Y",
        "sign",
        "-q",
        "-n",
        "rescue-kit",
        "-f",
        "may",
        "plan.json",
    ];
    keygen(&plan, &sign);
    apply(&joe)
        .exits(5)
        .says("is not approved")
        .says("is not among the allowed signers");
    assert_same(&before, &node.snapshot());
    apply(&may).exits(0);
    node.run(&["audit", "show"])
        .exits(0)
        .prints("approved by may@example.org SHA256:");
}

#[test]
fn a_signed_backup_is_restored_on_a_node_that_did_not_make_it() {
    let node = Node::real("p256", "expired");
    let made = node.json(&[
        "backup",
        "create",
        "--to",
        node.root.parent().unwrap().to_str().unwrap(),
    ]);
    let path = PathBuf::from(made["backup"]["path"].as_str().unwrap());
    // As after a new installation of the node.
    fs::remove_dir_all(node.path("/var/lib/rescue-kit")).unwrap();
    node.write("/etc/kubernetes/admin.conf", "lost");
    let list = signer(&path, "may");
    let name = path.file_name().unwrap().to_str().unwrap();
    let sign = |purpose: &str| {
        fs::remove_file(path.with_file_name(format!("{name}.sig"))).ok();
        let words = ["-Y", "sign", "-q", "-n", purpose, "-f", "may", name];
        keygen(&path, &words);
    };
    let words = ["backup", "restore", path.to_str().unwrap(), "--yes"];
    node.run(&words).exits(5);
    let signed = [&words[..], &["--allowed-signers", &list]].concat();
    // Somebody put it in the place of a plan while that was read.
    sign("rescue-kit");
    node.run(&signed).exits(5);
    sign("rescue-kit-backup");
    // The same person may have signed other backups.
    node.run(&[&signed[..], &["--sha256", &"0".repeat(64)]].concat())
        .exits(5);
    // A clone of the machine has the same id.
    let flags = "/var/lib/kubelet/kubeadm-flags.env";
    let own = node.read(flags);
    node.write(flags, "KUBELET_KUBEADM_ARGS=\"--hostname-override=cp2\"\n");
    node.run(&signed)
        .exits(5)
        .says("the backup is from cp1, not from this node, cp2");
    node.write(flags, own);
    // Another machine can have the same name.
    Node::real("masters", "expired")
        .run(&signed)
        .exits(5)
        .says("the backup is from cp1, not from this node");
    node.run(&signed).exits(0);
    assert_ne!(node.read("/etc/kubernetes/admin.conf"), b"lost");
}

//! A step fails without a crash: the run is rolled back, and the exit code says so.

use std::path::Path;

use crate::cases;
use crate::faults::{FEW, STEPS, assert_back, assert_whole, faulty, node, the_run};
use crate::harness::{BINARY, Node, lab, other};
use crate::means::{assert_same, leftovers};

/// Nothing was changed then, and `runs prune` still removes its keys.
#[test]
fn a_rollback_that_cannot_begin_leaves_the_run_finished() {
    let node = cases::rescued("p256");
    let root = node.root.to_str().unwrap();
    let fault = "inject=fdatasync:error=EIO:when=1";
    let strace = [
        "-f",
        "-o",
        "/dev/null",
        "-e",
        "trace=fdatasync",
        "-e",
        fault,
    ];
    let rollback = [BINARY, "--root", root, "--yes", "rollback"];
    other("strace", &[&strace[..], &rollback].concat(), Path::new("/")).exits(5);
    node.run(&["runs", "list"]).exits(0).prints(" done ");
    node.run(&["rollback", "--yes"]).exits(0);
}

#[test]
fn a_failure_at_any_step_is_rolled_back_exactly() {
    for point in ["intent", "act", "outcome"] {
        for step in STEPS {
            let first = node();
            let before = first.snapshot();
            let ran = faulty(&first, &FEW, &format!("{point}:{step}:forward=error")).exits(6);
            let run = the_run(&first);
            ran.says(&format!("the run {run} failed and was rolled back"))
                .says(&format!(
                    "caused by: (injected failure at {point}:{step}:forward)"
                ))
                .says("hint: everything is as it was; correct the cause, then run again");
            assert_same(&before, &first.snapshot());
        }
    }
}

/// Whoever may read the file can open the new one under its temporary name, and then make the replacement fail.
#[test]
fn a_certificate_whose_replacement_failed_is_in_the_ledger() {
    let words = ["run", "--yes", "--only", "scheduler.conf"];
    let rows = |node: &Node| {
        let csv = node
            .run(&["audit", "export", "--format", "csv"])
            .exits(0)
            .stdout;
        let name = |row: &str| row.split(',').take(2).collect::<Vec<_>>().join(" ");
        csv.lines().skip(1).map(name).collect::<Vec<_>>()
    };
    let node = node();
    faulty(&node, &words, "intent:c01:forward=error").exits(6);
    let kept = "not-installed:scheduler.conf CREATE";
    assert_eq!(rows(&node), [kept]);
    faulty(&node, &words, "intent:c01:forward=abort");
    assert_eq!(rows(&node), [kept, kept]);
    node.run(&["resume", "--yes"]).exits(0);
    assert_eq!(rows(&node), [kept, "scheduler.conf UPDATE"]);
    // The first of its two steps has both the certificate and the key.
    faulty(&node, &FEW, "intent:c01:forward=error").exits(6);
    assert_eq!(rows(&node)[2..], ["not-installed:kubelet-client CREATE"]);
}

#[test]
fn after_a_failure_the_next_run_succeeds() {
    let first = node();
    faulty(&first, &FEW, "act:c04:forward=error").exits(6);
    first.run(&["runs", "list"]).exits(0).prints("rolled_back");
    first.run(&FEW).exits(0);
    assert_whole(&first);
}

#[test]
fn the_json_of_a_rolled_back_failure_says_that_nothing_changed() {
    let first = node();
    let ran = faulty(
        &first,
        &[&FEW[..], &["--output", "json"]].concat(),
        "act:c04:forward=error",
    );
    let object = ran.exits(6).json();
    assert_eq!(object["changed"], false);
    assert_eq!(object["error"]["code"], 6);
}

#[test]
fn a_rollback_retries_a_step_that_failed_after_its_change() {
    // The step has made its change, so the second attempt of the same process finds it done.
    let first = node();
    let before = first.snapshot();
    first.run(&FEW).exits(0);
    faulty(&first, &["rollback", "--yes"], "act:c03:back=error").exits(6);
    assert_same(&before, &first.snapshot());
}

/// A node whose rollback always fails at step c03.
fn stuck() -> Node {
    let first = node();
    first.run(&FEW).exits(0);
    let run = the_run(&first);
    faulty(&first, &["rollback", "--yes"], "intent:c03:back=error")
        .exits(7)
        .says(&format!(
            "the run {run} stopped half-way and was not rolled back"
        ))
        .says(&format!(
            "hint: rescue-kit resume {run}, or: rescue-kit rollback {run}"
        ));
    first
}

#[test]
fn a_rollback_that_fails_twice_names_the_next_command() {
    let before = node().snapshot().len();
    let first = stuck();
    first
        .run(&["run", "--yes"])
        .exits(5)
        .says("is neither finished nor rolled back");
    first.run(&["rollback", "--yes"]).exits(0);
    assert_eq!(leftovers(&first), Vec::<String>::new());
    assert_eq!(first.snapshot().len(), before);
    let first = stuck();
    first.run(&["resume", "--yes"]).exits(0);
    assert_whole(&first);
}

#[test]
fn a_rollback_with_missing_undo_data_is_refused() {
    let first = node();
    let before = first.snapshot();
    faulty(&first, &FEW, "act:c05:forward=abort").exits(134);
    let (run, half) = (the_run(&first), first.snapshot());
    let undo = first.newest_run().join("undo/c03");
    let kept = std::fs::read(&undo).unwrap();
    std::fs::write(&undo, "damaged").unwrap();
    first.run(&["rollback", "--yes"]).exits(5).says(&format!(
        "the run {run} cannot be rolled back: undo/c03 in its directory is missing or damaged"
    ));
    assert_same(&half, &first.snapshot());
    std::fs::write(&undo, kept).unwrap();
    assert_back(&first, &before);
}

#[test]
fn rollback_refuses_to_overwrite_a_file_that_was_changed_after_the_run() {
    for place in [
        "/etc/kubernetes/scheduler.conf",
        "/etc/kubernetes/pki/etcd/healthcheck-client.crt",
    ] {
        let first = node();
        first.run(&FEW).exits(0);
        let run = the_run(&first);
        first.write(place, "somebody else's");
        let theirs = first.snapshot();
        first
            .run(&["rollback", "--yes"])
            .exits(5)
            .says(&format!("{place} changed after the run {run}"))
            .says("hint: to restore them too, and keep copies of what is there now");
        assert_same(&theirs, &first.snapshot());
    }
}

#[test]
fn one_refusal_names_every_file_that_was_changed_after_the_run() {
    let first = node();
    first.run(&FEW).exits(0);
    first.remove("/etc/kubernetes/pki/etcd/healthcheck-client.key");
    first.write("/etc/kubernetes/scheduler.conf", "x");
    let theirs = first.snapshot();
    first.run(&["rollback", "--yes"]).exits(5).says(
        "/etc/kubernetes/scheduler.conf, /etc/kubernetes/pki/etcd/healthcheck-client.key changed after the run",
    );
    assert_same(&theirs, &first.snapshot());
}

#[test]
fn resume_refuses_to_overwrite_a_file_that_was_changed_during_its_step() {
    for (point, command) in [
        ("intent", "resume"),
        ("act", "resume"),
        ("intent", "rollback"),
        ("act", "rollback"),
    ] {
        let first = node();
        faulty(&first, &FEW, &format!("{point}:c03:forward=abort")).exits(134);
        first.write("/etc/kubernetes/scheduler.conf", "somebody else's");
        let ran = first.run(&[command, "--yes"]);
        assert!(
            matches!(ran.code, 5..=7),
            "{command} {}: {}",
            ran.code,
            ran.stderr
        );
        ran.says("/etc/kubernetes/scheduler.conf");
        assert_eq!(
            first.read("/etc/kubernetes/scheduler.conf"),
            b"somebody else's",
            "{point} {command}"
        );
    }
}

#[test]
fn resume_rolls_back_if_a_later_file_was_changed() {
    let first = node();
    let before = first.snapshot();
    faulty(&first, &FEW, "act:c03:forward=abort").exits(134);
    let old = first.read("/etc/kubernetes/pki/etcd/healthcheck-client.crt");
    first.write(
        "/etc/kubernetes/pki/etcd/healthcheck-client.crt",
        [old, b"\n".to_vec()].concat(),
    );
    let theirs = first.snapshot()["etc/kubernetes/pki/etcd/healthcheck-client.crt"].clone();
    first
        .run(&["resume", "--yes"])
        .exits(6)
        .says("/etc/kubernetes/pki/etcd/healthcheck-client.crt was changed by another process since the run began");
    let mut expected = before;
    expected.insert(
        "etc/kubernetes/pki/etcd/healthcheck-client.crt".to_owned(),
        theirs,
    );
    assert_same(&expected, &first.snapshot());
}

#[test]
fn run_plans_again_if_another_program_renews_a_certificate() {
    let first = node();
    let place = first.path("/etc/kubernetes/scheduler.conf");
    let renewed = first.root.with_file_name("scheduler.conf");
    std::fs::copy(
        lab().join("trees/p256/fresh/etc/kubernetes/scheduler.conf"),
        &renewed,
    )
    .unwrap();
    let theirs = std::fs::read(&renewed).unwrap();
    let point = format!(
        "outcome:stage:forward=move {} {}",
        renewed.display(),
        place.display()
    );
    faulty(&first, &FEW, &point)
        .exits(0)
        .says("/etc/kubernetes/scheduler.conf was changed by another process since the run began; looking and planning again");
    assert_eq!(
        std::fs::read(&place).unwrap(),
        theirs,
        "it was not due any more"
    );
    assert_whole(&first);
    let listed = first.run(&["runs", "list"]).exits(0).stdout;
    let states = ["rolled_back", "done"].map(|state| listed.matches(state).count());
    assert_eq!(states, [1, 1], "{listed}");
}

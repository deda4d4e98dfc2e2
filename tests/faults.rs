//! Failures and crashes at every step of a run: one command then restores the old files or completes the new ones.

mod abort;
mod endings;
mod error;
mod journal;
mod signal;
mod sweep;
mod ways_out;

use std::path::Path;

use crate::harness::{Node, Ran, other};
use crate::means::{assert_judged, assert_same, leftovers, runs};

/// Three certificates in five places: a new file, a link, a key, a certificate, a kubeconfig.
const FEW: [&str; 4] = [
    "run",
    "--yes",
    "--only",
    "kubelet-client,etcd-healthcheck-client,scheduler.conf",
];

/// The steps of a run on [`FEW`].
const STEPS: [&str; 5] = ["c01", "c02", "c03", "c04", "c05"];

/// The exit code after an abort.
const ABORTED: i32 = 134;

/// A node on which only the certificates of [`FEW`] have expired.
fn node() -> Node {
    let node = Node::real("p256", "fresh");
    let root = node.root.to_str().unwrap();
    let only = [
        "-root",
        root,
        "-only",
        "kubelet-client,etcd-healthcheck-client,scheduler.conf",
    ];
    other(crate::harness::lab_program("expire"), &only, Path::new("/")).exits(0);
    node
}

/// Runs with a failure point set.
fn faulty(node: &Node, words: &[&str], point: &str) -> Ran {
    node.run_with(words, &[("RESCUE_KIT_FAIL", point)])
}

/// Asserts that the rescue is complete: `verify` and Go accept the tree, and no temporary files are left.
#[track_caller]
fn assert_whole(node: &Node) {
    node.run(&["verify"]).exits(0);
    assert_judged(node);
    assert_eq!(leftovers(node), Vec::<String>::new());
    node.run(&["run", "--yes"]).exits(0).prints("nothing to do");
}

/// Asserts that a rollback of the newest run restores exactly this snapshot.
#[track_caller]
fn assert_back(node: &Node, before: &std::collections::BTreeMap<String, String>) {
    node.run(&["rollback", "--yes"])
        .exits(0)
        .prints("every file is as it was before the run");
    assert_same(before, &node.snapshot());
}

/// The only run's name.
#[track_caller]
fn the_run(node: &Node) -> String {
    let names = runs(node);
    assert_eq!(names.len(), 1, "{names:?}");
    names[0].clone()
}

/// The commands in the hint of an error.
fn hinted(ran: &Ran) -> Vec<Vec<String>> {
    let text = ran
        .stderr
        .split_whitespace()
        .filter(|word| *word != "\\")
        .collect::<Vec<_>>()
        .join(" ");
    let hint = text.split_once("hint: ").map_or("", |(_, hint)| hint);
    let commands = hint.split("rescue-kit ").skip(1);
    let command = |text: &str| {
        let end = text.find([',', ';']).unwrap_or(text.len());
        text[..end]
            .split(' ')
            .filter(|word| !word.is_empty())
            .map(str::to_owned)
            .collect()
    };
    commands.map(command).collect()
}

//! Damaged journals and other damaged files of a run.

use std::fs;
use std::path::PathBuf;

use crate::faults::{ABORTED, FEW, assert_back, assert_whole, faulty, node, the_run};
use crate::harness::Node;
use crate::means::assert_same;

fn journal(node: &Node) -> PathBuf {
    node.newest_run().join("journal.jsonl")
}

/// A node whose run crashed after it wrote the outcome of its third step.
fn dead() -> Node {
    let first = node();
    faulty(&first, &FEW, "outcome:c03:forward=abort").exits(ABORTED);
    first
}

#[test]
fn an_incomplete_last_line_is_ignored() {
    for torn in [1, 2, 40] {
        let before = node();
        let before = (before.snapshot(), before).0;
        let first = dead();
        let text = fs::read(journal(&first)).unwrap();
        fs::write(journal(&first), &text[..text.len() - torn]).unwrap();
        let second = Node::copy_of(&first.root);
        first.run(&["resume", "--yes"]).exits(0);
        assert_whole(&first);
        second.run(&["rollback", "--yes"]).exits(0);
        assert_eq!(second.snapshot().len(), before.len());
    }
}

#[test]
fn a_rollback_restores_all_files_or_none_wherever_the_journal_was_cut() {
    let finished = node();
    let before = finished.snapshot();
    let unfinished = Node::copy_of(&finished.root);
    faulty(&unfinished, &FEW, "outcome:c03:forward=abort").exits(ABORTED);
    finished.run(&FEW).exits(0);
    for dead in [unfinished, finished] {
        let text = fs::read_to_string(journal(&dead)).unwrap();
        let lines: Vec<&str> = text.split_inclusive('\n').collect();
        for kept in 0..lines.len() {
            let cut = Node::copy_of(&dead.root);
            fs::write(journal(&cut), lines[..kept].concat()).unwrap();
            let half = cut.snapshot();
            let ran = cut.run(&["rollback", "--yes"]);
            if ran.code == 0 {
                assert_same(&before, &cut.snapshot());
            } else {
                ran.exits(5).says("hint:");
                assert_same(&half, &cut.snapshot());
            }
        }
    }
}

#[test]
fn an_incomplete_line_after_the_last_record_is_ignored() {
    for tail in ["{\"format\":1,\"seq\":99", "\0\0\0\0\0\0\0\0", "garbage"] {
        let first = node();
        let before = first.snapshot();
        faulty(&first, &FEW, "act:c03:forward=abort").exits(ABORTED);
        let text = [fs::read(journal(&first)).unwrap(), tail.as_bytes().to_vec()].concat();
        fs::write(journal(&first), text).unwrap();
        assert_back(&first, &before);
    }
}

/// Asserts that `resume`, `rollback` and `run` refuse with this reason and change nothing.
fn is_refused(first: &Node, why: &str) {
    let (run, half) = (the_run(first), first.snapshot());
    for words in [
        &["resume", "--yes"][..],
        &["resume", &run, "--yes"],
        &["rollback", &run, "--yes"],
        &["run", "--yes"],
        &["rollback", "--yes"],
    ] {
        first.run(words).exits(5).says(why).says("hint:");
    }
    first.run(&["runs", "list"]).exits(0).prints("damaged");
    assert_same(&half, &first.snapshot());
}

#[test]
fn a_damaged_line_is_refused_with_its_number() {
    for line in [1, 3, 6] {
        let first = dead();
        let text = fs::read_to_string(journal(&first)).unwrap();
        let mut lines: Vec<&str> = text.lines().collect();
        lines[line - 1] = "{\"seq\":";
        fs::write(journal(&first), lines.join("\n") + "\n").unwrap();
        is_refused(&first, &format!("line {line} is damaged"));
    }
}

#[test]
fn an_edited_line_is_refused_with_the_number_of_the_next() {
    let first = dead();
    let text = fs::read_to_string(journal(&first)).unwrap();
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    lines[2] = lines[2].replacen("\"elapsed_ms\":", "\"elapsed_ms\":1", 1);
    fs::write(journal(&first), lines.join("\n") + "\n").unwrap();
    is_refused(&first, "line 4 does not follow the line before");
}

#[test]
fn a_missing_line_is_refused() {
    let first = dead();
    let text = fs::read_to_string(journal(&first)).unwrap();
    let kept: Vec<&str> = text
        .lines()
        .enumerate()
        .filter(|(i, _)| *i != 4)
        .map(|(_, l)| l)
        .collect();
    fs::write(journal(&first), kept.join("\n") + "\n").unwrap();
    is_refused(&first, "line 5 does not follow the line before");
}

#[test]
fn a_plan_that_does_not_match_the_journal_is_refused() {
    let first = dead();
    let plan = first.newest_run().join("plan.json");
    let text = fs::read_to_string(&plan).unwrap();
    fs::write(&plan, text + "\n").unwrap();
    is_refused(&first, "is not the one that its journal names");
}

#[test]
fn damaged_staged_files_are_not_installed() {
    let first = node();
    let before = first.snapshot();
    faulty(&first, &FEW, "act:c02:forward=abort").exits(ABORTED);
    fs::write(first.newest_run().join("staged/c04"), "damaged").unwrap();
    first
        .run(&["resume", "--yes"])
        .exits(6)
        .says("staged/c04 in the run directory is missing or damaged");
    assert_same(&before, &first.snapshot());
}

#[test]
fn a_rollback_without_undo_data_is_refused_and_other_runs_still_work() {
    let first = node();
    first.run(&FEW).exits(0);
    let (run, after) = (the_run(&first), first.snapshot());
    first
        .run(&["runs", "prune", "--keep", "0"])
        .exits(0)
        .prints("pruned 1 run(s)");
    first
        .run(&["rollback", &run, "--yes"])
        .exits(5)
        .says(&run)
        .says("hint:");
    assert_same(&after, &first.snapshot());
    first
        .run(&["run", "--yes"])
        .exits(0)
        .prints("nothing to do");
    first
        .run(&["runs", "list"])
        .exits(0)
        .prints("done")
        .prints("no undo");
}

#[test]
fn rollback_without_a_run_is_refused() {
    let first = node();
    first
        .run(&["rollback", "--yes"])
        .exits(5)
        .says("there is no run to roll back");
    first
        .run(&["resume", "--yes"])
        .exits(5)
        .says("there is no run to resume");
    first
        .run(&["rollback", "20260101T000000Z-abcdef", "--yes"])
        .exits(5)
        .says("there is no run `20260101T000000Z-abcdef`");
    first
        .run(&["rollback", "../../etc", "--yes"])
        .exits(5)
        .says("there is no run `../../etc`");
    first.run(&FEW).exits(0);
    first
        .run(&["resume", "--yes"])
        .exits(5)
        .says("there is no run to resume");
    first.run(&["rollback", "--yes"]).exits(0);
    first
        .run(&["rollback", "--yes"])
        .exits(5)
        .says("there is no run to roll back");
}

#[test]
fn runs_are_rolled_back_newest_first() {
    let first = node();
    let before = first.snapshot();
    first.run(&FEW).exits(0);
    let between = first.snapshot();
    let oldest = the_run(&first);
    first
        .run(&["run", "--yes", "--all", "--only", "scheduler.conf"])
        .exits(0);
    first
        .run(&["rollback", &oldest, "--yes"])
        .exits(5)
        .says("/etc/kubernetes/scheduler.conf changed after the run");
    assert_back(&first, &between);
    assert_back(&first, &before);
}

#[test]
fn a_damaged_journal_of_a_finished_run_blocks_nothing() {
    let first = Node::real("p256", "expired");
    first
        .run(&["run", "--yes", "--only", "admin.conf"])
        .exits(0);
    let old = journal(&first);
    first.run(&["run", "--yes", "--only", "apiserver"]).exits(0);
    let text = fs::read_to_string(&old).unwrap();
    fs::write(&old, text.replacen("\"seq\":2", "\"seq\":3", 1)).unwrap();
    first.run(&["runs", "list"]).exits(0).prints("damaged");
    first.run(&["run", "--yes"]).exits(0);
    first.run(&["rollback", "--yes"]).exits(0);
}

#[test]
fn an_old_journal_that_is_no_longer_json_blocks_nothing() {
    let first = Node::real("p256", "expired");
    let renew = |id| first.run(&["run", "--yes", "--only", id]).exits(0);
    renew("admin.conf");
    let old = journal(&first);
    renew("apiserver");
    let mut text = fs::read(&old).unwrap();
    text[0] ^= 1;
    fs::write(&old, text).unwrap();
    renew("scheduler.conf");
}

/// Leaves the newest run as if the process had died while it issued certificates.
fn die_while_preparing(node: &Node, words: &[&str]) {
    faulty(node, words, "outcome:stage:forward=abort").exits(ABORTED);
    let text = fs::read_to_string(journal(node)).unwrap();
    let (before, last) = text.trim_end().rsplit_once('\n').unwrap();
    assert!(last.contains("\"staged\""), "{last}");
    fs::write(journal(node), format!("{before}\n")).unwrap();
}

/// A node with a good run and one that died while it prepared. Also returns the name of the good run.
fn dead_while_preparing() -> (Node, String) {
    let first = Node::real("p256", "expired");
    first
        .run(&["run", "--yes", "--only", "admin.conf"])
        .exits(0);
    let good = the_run(&first);
    die_while_preparing(&first, &["run", "--yes", "--only", "apiserver"]);
    (first, good)
}

#[test]
fn rollback_does_not_undo_the_phase_before_a_rotation_phase_that_died() {
    let first = Node::real("p256", "fresh");
    let new = first.root.with_file_name("new");
    let new = new.to_str().unwrap();
    let words = [
        "ca",
        "rotate",
        "begin",
        "front-proxy-ca",
        "--out",
        new,
        "--yes",
    ];
    first.run(&words).exits(0);
    let phase = |phase| ["ca", "rotate", phase, "--from", new, "--yes"];
    first.run(&phase("trust")).exits(0);
    let trusted = first.snapshot();
    let run = the_run(&first);
    die_while_preparing(&first, &phase("sign"));
    first
        .run(&["rollback", "--yes"])
        .exits(5)
        .says(&format!("rescue-kit rollback {run}"));
    assert_same(&trusted, &first.snapshot());
    first.run(&phase("sign")).exits(0);
    assert_back(&first, &trusted);
}

#[test]
fn rollback_does_not_take_a_rescue_for_the_later_run_that_replaced_no_file() {
    let node = crate::cases::rescued("p256");
    let out = node.root.with_file_name("jane.conf");
    let out = out.to_str().unwrap();
    node.run(&["kubeconfig", "user", "--client-name", "jane", "--out", out])
        .exits(0);
    let before = node.snapshot();
    node.run(&["rollback", "--yes"])
        .exits(5)
        .says("has nothing that a rollback can undo");
    assert_same(&before, &node.snapshot());
}

#[test]
fn rollback_undoes_an_older_run_only_by_name() {
    let (first, good) = dead_while_preparing();
    let before = first.snapshot();
    first
        .run(&["rollback", "--yes"])
        .exits(5)
        .says("has nothing that a rollback can undo")
        .says(&format!(
            "hint: to undo the run before it: rescue-kit rollback {good}"
        ));
    assert_same(&before, &first.snapshot());
    first.run(&["rollback", &good, "--yes"]).exits(0);
    first
        .run(&["rollback", "--yes"])
        .exits(5)
        .says("there is no run to roll back");
}

#[test]
fn prune_deletes_the_keys_of_a_run_that_ended_early() {
    let (first, _) = dead_while_preparing();
    let staged = first.newest_run().join("staged");
    assert!(staged.exists());
    first
        .run(&["runs", "prune", "--keep", "0"])
        .exits(0)
        .prints("pruned 2 run(s)");
    assert!(!staged.exists());
}

#[test]
fn prune_deletes_the_keys_of_a_damaged_run_once_it_is_abandoned() {
    let node = Node::real("p256", "expired");
    node.run(&["run", "--yes"]).exits(0);
    let run = node.newest_run();
    fs::write(run.join("plan.json"), "damaged").unwrap();
    let prune = || node.run(&["runs", "prune", "--keep", "0"]).exits(0);
    prune();
    assert!(run.join("undo").exists());
    let name = run.file_name().unwrap().to_str().unwrap();
    node.run(&["runs", "abandon", name, "--yes"]).exits(0);
    prune();
    assert!(!run.join("undo").exists() && !run.join("backup.tar.gz").exists());
}

#[test]
fn a_named_run_whose_journal_lost_all_steps_is_not_called_rolled_back() {
    let first = dead();
    let text = fs::read_to_string(journal(&first)).unwrap();
    fs::write(journal(&first), text.split_inclusive('\n').next().unwrap()).unwrap();
    let half = first.snapshot();
    first
        .run(&["rollback", &the_run(&first), "--yes"])
        .exits(5)
        .says("the end of the journal");
    assert_same(&half, &first.snapshot());
}

//! The guided rescue on a pseudo-terminal: every question, every way to quit, and the files afterwards.

mod drill;
mod half_way;
mod patients;
mod seen;

use std::ops::Range;
use std::path::Path;

use crate::harness::{BINARY, Node, lab_program, other};
use crate::means::{assert_judged, assert_same, leftovers, runs};
use crate::pty::{CONSOLE, Key, MORE, Size, Terminal};

/// The questions of a rescue of expired certificates, each with an answer that leads to the next one.
const QUESTIONS: [(&str, &str); 6] = [
    ("6 quit, change nothing choice [1]", "1"),
    ("operator [", "A. Operator"),
    ("ticket of this change [none]", "CHG-1"),
    ("another directory choice [1]", ""),
    ("names to add", ""),
    ("Apply this plan?", "2"),
];

/// Starts the guided rescue of a node's files on a terminal.
fn guide_with(node: &Node, size: Size, env: &[(&str, &str)]) -> Terminal {
    let root = node.root.to_str().unwrap();
    Terminal::start(size, &[BINARY, "--root", root], env)
}

fn guide(node: &Node) -> Terminal {
    guide_with(node, CONSOLE, &[])
}

/// Waits for a question and types a line.
#[track_caller]
fn answer(terminal: &mut Terminal, question: &str, line: &str) {
    terminal.wait_for_prompt(question, "(< back, q quit):");
    terminal.type_text(line);
    terminal.press(Key::Enter);
}

/// Answers the first questions of [`QUESTIONS`].
#[track_caller]
fn answer_first(terminal: &mut Terminal, count: usize) {
    answer_some(terminal, 0..count);
}

/// Answers some of [`QUESTIONS`].
#[track_caller]
fn answer_some(terminal: &mut Terminal, which: Range<usize>) {
    for (question, line) in &QUESTIONS[which] {
        answer(terminal, question, line);
    }
}

/// Makes certificates of a node expire, with these arguments for the lab's `expire` program.
fn expire(node: &Node, words: &[&str]) {
    let root = node.root.to_str().unwrap();
    let words = [&["-root", root, "-skip", "kubelet-serving"], words].concat();
    other(lab_program("expire"), &words, Path::new("/")).exits(0);
}

#[test]
fn the_answers_to_all_questions_rescue_the_node() {
    let node = Node::real("p256", "expired");
    let mut terminal = guide(&node);
    terminal.wait_for("cause: kubelet-client");
    terminal
        .wait_for("the kubelet exits at start, so no static pod runs; 11 others are broken too");
    answer_first(&mut terminal, 5);
    terminal.wait_for("1 renew kubelet-client expired");
    terminal.wait_for("12 renew super-admin.conf expired");
    let command = format!(
        "rescue-kit run --root={} --operator='A. Operator' --ticket=CHG-1 --yes",
        node.root.display()
    );
    answer(&mut terminal, "Apply this plan?", "2");
    let printed = terminal.transcript().replace(" \\\r\n  ", " ");
    assert!(printed.contains(&command), "{printed}");
    terminal.wait_for("12 certificates issued, 20 places replaced");
    terminal.wait_for("60 checks passed, 0 failed, 2 could not be made here");
    terminal.wait_for("next kubelet: reads kubelet-client only when it starts");
    assert_eq!(terminal.exit(), 0);
    assert_judged(&node);
    assert_eq!(leftovers(&node), Vec::<String>::new());
    let journal = std::fs::read_to_string(node.newest_run().join("journal.jsonl")).unwrap();
    let begin: serde_json::Value = serde_json::from_str(journal.lines().next().unwrap()).unwrap();
    let begin = &begin["body"]["begin"];
    assert_eq!(begin["operator"], "A. Operator");
    assert_eq!(begin["ticket"], "CHG-1");
    let words: Vec<&str> = begin["command"]
        .as_array()
        .unwrap()
        .iter()
        .map(|word| word.as_str().unwrap())
        .collect();
    let root = format!("--root={}", node.root.display());
    assert_eq!(
        words[1..],
        [
            "run",
            &root,
            "--operator=A. Operator",
            "--ticket=CHG-1",
            "--yes"
        ]
    );
}

#[test]
fn the_printed_command_does_the_same_rescue() {
    let (asked, told) = (Node::real("p256", "expired"), Node::real("p256", "expired"));
    let mut terminal = guide(&asked);
    answer_first(&mut terminal, 4);
    answer(
        &mut terminal,
        "names to add",
        "apiserver=10.9.9.9, node.example.test",
    );
    terminal.wait_for("lacks 10.9.9.9");
    answer(&mut terminal, "Apply this plan?", "2");
    assert_eq!(terminal.exit(), 0);
    let everything = terminal.transcript();
    // Copy the command with its continuation lines.
    let from = everything.find("rescue-kit run ").unwrap();
    let lines: Vec<&str> = everything[from..].lines().collect();
    let last = lines.iter().position(|line| !line.ends_with('\\')).unwrap();
    assert!(
        last > 0 && lines[..last].iter().all(|line| line.len() < 80),
        "{lines:?}"
    );
    let command = lines[..=last].join("\n");
    let command = command.replace(asked.root.to_str().unwrap(), told.root.to_str().unwrap());
    let line = format!(
        "exec {BINARY} {}",
        command.trim_start_matches("rescue-kit ")
    );
    other("sh", &["-c", &line], Path::new("/")).exits(0);
    for node in [&asked, &told] {
        let cert = node.path("/etc/kubernetes/pki/apiserver.crt");
        let names = crate::means::x509(&cert, &["-ext", "subjectAltName"]);
        assert!(
            names.contains("IP Address:10.9.9.9") && names.contains("DNS:node.example.test"),
            "{names}"
        );
        let cert = node.path("/etc/kubernetes/pki/etcd/peer.crt");
        let names = crate::means::x509(&cert, &["-ext", "subjectAltName"]);
        assert!(
            !names.contains("10.9.9.9") && names.contains("node.example.test"),
            "{names}"
        );
    }
}

#[test]
fn quitting_at_any_question_changes_nothing() {
    let node = Node::real("p256", "expired");
    let before = node.snapshot();
    for (count, (question, _)) in QUESTIONS.iter().enumerate() {
        let mut terminal = guide(&node);
        answer_first(&mut terminal, count);
        answer(&mut terminal, question, "q");
        terminal.wait_for("nothing was changed");
        assert_eq!(terminal.exit(), 4, "question {count}");
        let mut terminal = guide(&node);
        answer_first(&mut terminal, count);
        terminal.wait_for_prompt(question, "(< back, q quit):");
        terminal.press(Key::CtrlD);
        assert_eq!(terminal.exit(), 4, "question {count}");
    }
    assert_same(&before, &node.snapshot());
    assert_eq!(runs(&node), Vec::<String>::new());
}

#[test]
fn an_interrupt_or_a_lost_connection_at_any_question_changes_nothing() {
    let node = Node::real("p256", "expired");
    let before = node.snapshot();
    for (count, (question, _)) in QUESTIONS.iter().enumerate() {
        let at = |terminal: &mut Terminal| {
            answer_first(terminal, count);
            terminal.wait_for_prompt(question, "(< back, q quit):");
        };
        let mut terminal = guide(&node);
        at(&mut terminal);
        terminal.interrupt();
        terminal.wait_for("stopped by signal 2; nothing was changed");
        assert_eq!(terminal.exit(), 130, "question {count}");
        let mut terminal = guide(&node);
        at(&mut terminal);
        terminal.hang_up();
        assert_eq!(terminal.exit(), 129, "question {count}");
    }
    assert_same(&before, &node.snapshot());
    assert_eq!(runs(&node), Vec::<String>::new());
}

#[test]
fn back_returns_to_the_previous_question_and_keeps_the_answers() {
    let node = Node::real("p256", "expired");
    let mut terminal = guide(&node);
    answer_first(&mut terminal, 5);
    answer(&mut terminal, "Apply this plan?", "<");
    answer(&mut terminal, "names to add", "<");
    answer(&mut terminal, "another directory choice [1]", "<");
    answer(&mut terminal, "ticket of this change [CHG-1]", "<");
    answer(&mut terminal, "operator [A. Operator]", "<");
    answer(&mut terminal, QUESTIONS[0].0, "<");
    terminal.wait_for("this is the first question");
    answer(&mut terminal, QUESTIONS[0].0, "1");
    answer(&mut terminal, "operator [A. Operator]", "B. Operator");
    answer(&mut terminal, "ticket of this change [CHG-1]", "q");
    assert_eq!(terminal.exit(), 4);
}

#[test]
fn an_empty_line_does_not_apply_the_plan() {
    let node = Node::real("p256", "expired");
    let before = node.snapshot();
    let mut terminal = guide(&node);
    answer_first(&mut terminal, 5);
    answer(&mut terminal, "Apply this plan?", "");
    terminal.wait_for("nothing was changed");
    assert_eq!(terminal.exit(), 4);
    assert_same(&before, &node.snapshot());
}

#[test]
fn an_invalid_answer_is_asked_again() {
    let node = Node::real("p256", "expired");
    let mut terminal = guide(&node);
    answer(&mut terminal, QUESTIONS[0].0, "7");
    answer(&mut terminal, "enter a number from 1 to 6", "yes");
    answer(&mut terminal, "enter a number from 1 to 6", "1");
    answer(&mut terminal, "operator [", "A. Operator");
    answer(&mut terminal, "ticket", "");
    answer(&mut terminal, "another directory choice [1]", "2");
    answer(&mut terminal, "directory [none]", "here");
    answer(
        &mut terminal,
        "invalid: the path must be absolute",
        "/nowhere",
    );
    answer(&mut terminal, "invalid: /nowhere is not a directory", "<");
    answer(&mut terminal, "another directory choice [1]", "1");
    answer(&mut terminal, "names to add", "apisever=10.1.1.1");
    answer(
        &mut terminal,
        "invalid: there is no certificate `apisever` in this profile",
        "q",
    );
    assert_eq!(terminal.exit(), 4);
}

#[test]
fn explanations_are_available_before_the_first_answer() {
    let node = Node::real("p256", "expired");
    let mut terminal = guide(&node);
    answer(&mut terminal, QUESTIONS[0].0, "2");
    terminal.wait_for("differ from the old ones only in serial number, validity and key");
    answer(&mut terminal, QUESTIONS[0].0, "3");
    terminal.wait_for("RK0201 A certificate has expired");
    answer(&mut terminal, QUESTIONS[0].0, "4");
    terminal.wait_for("critical RK0201");
    answer(&mut terminal, QUESTIONS[0].0, "5");
    terminal.wait_for("judged at");
    answer(&mut terminal, QUESTIONS[0].0, "6");
    assert_eq!(terminal.exit(), 4);
}

#[test]
fn the_plan_can_be_explained_before_it_is_applied() {
    let node = Node::real("p256", "expired");
    let mut terminal = guide(&node);
    answer_first(&mut terminal, 5);
    answer(&mut terminal, "Apply this plan?", "3");
    terminal.wait_for("replace 20 place(s), in this order");
    terminal.wait_for("+ serial    (drawn when issued)");
    answer(&mut terminal, "Apply this plan?", "1");
    assert_eq!(terminal.exit(), 4);
}

#[test]
fn saved_answers_give_the_same_plan_without_questions() {
    let node = Node::real("p256", "expired");
    let file = node.root.with_file_name("answers.toml");
    let mut terminal = guide(&node);
    answer_first(&mut terminal, 4);
    answer(&mut terminal, "names to add", "10.9.9.9");
    answer(&mut terminal, "Apply this plan?", "4");
    answer(
        &mut terminal,
        "file [/root/rescue-kit-answers.toml]",
        file.to_str().unwrap(),
    );
    terminal.wait_for("saved; later: rescue-kit run --answers");
    answer(&mut terminal, "Apply this plan?", "4");
    answer(&mut terminal, "file [", file.to_str().unwrap());
    answer(&mut terminal, "exists", "<");
    answer(&mut terminal, "Apply this plan?", "1");
    assert_eq!(terminal.exit(), 4);
    let text = std::fs::read_to_string(&file).unwrap();
    let expected = format!(
        "# Answers for a rescue with rescue-kit\nroot = \"{}\"\nsan = [\"10.9.9.9\"]\noperator = \"A. Operator\"\nticket = \"CHG-1\"\n",
        node.root.display()
    );
    assert_eq!(text, expected);
    let words = ["run", "--answers", file.to_str().unwrap(), "--check"];
    crate::harness::run(&words, &[])
        .exits(0)
        .prints("adds 10.9.9.9: --san");
}

#[test]
fn answers_that_others_can_change_are_saved_with_their_digest() {
    let node = Node::real("p256", "expired");
    let place = node.root.with_file_name("of-a-user");
    std::fs::create_dir(&place).unwrap();
    std::os::unix::fs::chown(&place, Some(1000), None).unwrap();
    let file = place.join("answers.toml");
    let file = file.to_str().unwrap();
    let mut terminal = guide(&node);
    answer_first(&mut terminal, 5);
    answer(&mut terminal, "Apply this plan?", "4");
    answer(&mut terminal, "file [", file);
    terminal.wait_for("compare the copy's sha256sum");
    let sum = other("sha256sum", &[file], &place).exits(0);
    assert!(terminal.everything().contains(&sum.stdout[..64]));
    answer(&mut terminal, "Apply this plan?", "1");
    assert_eq!(terminal.exit(), 4);
}

/// A stick can look like any directory.
#[test]
fn a_second_copy_of_the_backup_is_encrypted_wherever_it_goes() {
    let node = Node::real("p256", "expired");
    let script = r#"cd "$1/.."; mkdir stick
        "$0" --root "$1"; echo six strong words | "$0" backup verify stick/backup-*.age --passphrase-file -"#;
    let root = node.root.to_str().unwrap();
    let words = ["sh", "-euc", script, BINARY, root];
    let mut terminal = Terminal::start(CONSOLE, &words, &[]);
    answer_first(&mut terminal, 3);
    answer(&mut terminal, "another directory choice [1]", "2");
    let stick = node.root.with_file_name("stick");
    answer(&mut terminal, "directory [none]", stick.to_str().unwrap());
    answer(&mut terminal, "names to add", "");
    answer(&mut terminal, "--encrypt-to=passphrase", "2");
    for question in ["Passphrase of the copies", "once more"] {
        terminal.wait_for_secret(question);
        terminal.type_text("six strong words");
        terminal.press(Key::Enter);
    }
    assert_eq!(terminal.exit(), 0);
}

#[test]
fn a_place_from_the_environment_needs_a_passphrase_and_a_signal_there_stops_the_rescue() {
    let node = Node::real("p256", "expired");
    let before = node.snapshot();
    let stick = node.root.with_file_name("stick");
    std::fs::create_dir(&stick).unwrap();
    let env = [("RESCUE_KIT_BACKUP_TO", stick.to_str().unwrap())];
    let mut terminal = guide_with(&node, CONSOLE, &env);
    answer_first(&mut terminal, QUESTIONS.len());
    terminal.wait_for_secret("Passphrase of the copies");
    terminal.interrupt();
    assert_eq!(terminal.exit(), 130);
    assert_eq!(node.snapshot(), before);
}

#[test]
fn the_guided_rescue_does_not_begin_as_a_check() {
    let node = Node::real("p256", "expired");
    let words = [BINARY, "--root", node.root.to_str().unwrap(), "--check"];
    assert_eq!(Terminal::start(CONSOLE, &words, &[]).exit(), 2);
}

#[test]
fn a_wrong_variable_is_reported_before_the_first_question() {
    let node = Node::real("p256", "expired");
    let mut terminal = guide_with(&node, CONSOLE, &[("RESCUE_KIT_BACKUP_TO", "")]);
    assert_eq!(terminal.exit(), 2);
}

#[test]
fn a_short_passphrase_is_refused() {
    let node = Node::real("p256", "expired");
    let root = node.root.to_str().unwrap();
    let words = [
        BINARY,
        "--root",
        root,
        "backup",
        "create",
        "--to",
        root,
        "--encrypt-to",
        "passphrase",
    ];
    let mut terminal = Terminal::start(CONSOLE, &words, &[]);
    terminal.wait_for_secret("Passphrase of the copies");
    terminal.type_text("eleven sign");
    terminal.press(Key::Enter);
    terminal.wait_for("at least 12 characters");
    assert_eq!(terminal.exit(), 5);
}

#[test]
fn a_dumb_terminal_gets_no_escape_sequence() {
    let node = Node::real("p256", "expired");
    let mut terminal = guide_with(&node, CONSOLE, &[("TERM", "dumb")]);
    answer_first(&mut terminal, 6);
    assert_eq!(terminal.exit(), 0);
    let said = terminal.transcript();
    assert!(!said.contains('\u{1b}'), "{}", said.escape_debug());
    assert!(
        said.contains("12 certificates issued, 20 places replaced"),
        "{said}"
    );
}

#[test]
fn no_color_disables_colours() {
    let node = Node::real("p256", "expired");
    let mut terminal = guide_with(&node, CONSOLE, &[("NO_COLOR", "1")]);
    answer_first(&mut terminal, 5);
    answer(&mut terminal, "Apply this plan?", "1");
    assert_eq!(terminal.exit(), 4);
    let said = terminal.transcript();
    assert!(!said.contains("\u{1b}["), "{}", said.escape_debug());
}

#[test]
fn the_first_screen_fits_on_a_console() {
    for (case, words) in [
        ("p256", &["-only", "admin.conf"][..]),
        ("rsa", &[]),
        ("masters", &["-cas"]),
    ] {
        let node = Node::real(case, "fresh");
        expire(&node, words);
        let mut terminal = guide(&node);
        terminal.wait_for("choice [1]");
        let rows = terminal.rows();
        assert!(
            rows.len() <= 24,
            "{case}: {} lines\n{}",
            rows.len(),
            terminal.everything()
        );
        terminal.interrupt();
        assert_eq!(terminal.exit(), 130);
    }
}

#[test]
fn every_line_fits_terminals_of_any_size() {
    let large = Size {
        columns: 200,
        rows: 60,
    };
    for size in [CONSOLE, large] {
        let node = Node::real("p256", "expired");
        let mut terminal = guide_with(&node, size, &[]);
        answer_first(&mut terminal, 6);
        assert_eq!(terminal.exit(), 0);
        let rows = terminal.rows();
        // Commands to copy and long paths may exceed the width.
        let may_break = |text: &str| {
            ["rescue-kit", "crictl", "audit", "undo"]
                .iter()
                .any(|word| text.contains(word))
        };
        let broken: Vec<&str> = rows
            .iter()
            .filter(|row| row.broken && !may_break(&row.text))
            .map(|row| row.text.as_str())
            .collect();
        assert_eq!(broken, Vec::<&str>::new());
    }
}

#[test]
fn a_plan_longer_than_the_console_is_shown_in_pages() {
    let node = Node::real("p256", "expired");
    let mut terminal = guide(&node);
    terminal.stop_at_pages();
    answer_first(&mut terminal, 4);
    let more = str::from_utf8(MORE).unwrap().trim_end();
    let page = |terminal: &mut Terminal, line: &str| {
        terminal.wait_for_prompt("-- more", more);
        let screen = terminal.screen();
        assert!(screen.lines().count() <= 24, "{screen}");
        terminal.type_text(line);
        terminal.press(Key::Enter);
        screen
    };
    // The first lines of the plan must still be visible when its first page ends.
    answer(&mut terminal, "names to add", "");
    let screen = page(&mut terminal, "");
    assert!(screen.contains("1  renew kubelet-client"), "{screen}");
    terminal.wait_for("the same without questions:");
    answer(&mut terminal, "Apply this plan?", "3");
    assert!(page(&mut terminal, "").contains("issue 12 certificate(s)"));
    // `q` skips the remaining pages.
    page(&mut terminal, "q");
    answer(&mut terminal, "Apply this plan?", "q");
    assert_eq!(terminal.exit(), 4);
    let large = Size {
        columns: 200,
        rows: 60,
    };
    let mut terminal = guide_with(&node, large, &[]);
    answer_first(&mut terminal, 5);
    answer(&mut terminal, "Apply this plan?", "q");
    assert!(!terminal.everything().contains("-- more"));
}

//! The guided rescue on a terminal: of a dead node, and of a working node whose certificates expire soon.

use crate::control_plane::{BINARY, ControlPlane, LAB};
use crate::expired::{assert_nothing_to_do, in_days};
use crate::obstacles::take_the_port_of_the_scheduler;
use crate::pty::{CONSOLE, Key, Terminal};

/// Starts the guided rescue in a node.
pub(crate) fn guide(lab: &ControlPlane, node: &str) -> Terminal {
    // These say where the lab has its clusters.
    let names = ["HOME", "RESCUE_KIT_CACHE", "XDG_CACHE_HOME"];
    let values = names.map(|name| std::env::var(name).unwrap_or_default());
    let env = names.into_iter().zip(values.iter().map(String::as_str));
    let env: Vec<_> = env.filter(|(_, value)| !value.is_empty()).collect();
    let words = [LAB, "exec", &lab.name(), node, "--", BINARY];
    Terminal::start(CONSOLE, &words, &env)
}

/// Answers each question when it is asked.
pub(crate) fn answer(terminal: &mut Terminal, answers: &[(&str, &str)]) {
    for (question, line) in answers {
        terminal.wait_for_prompt(question, "(< back, q quit):");
        terminal.type_text(line);
        terminal.press(Key::Enter);
    }
}

/// The questions that follow the choice of a remedy, with the shortest answers.
const REST: [(&str, &str); 5] = [
    ("operator [", "A. Operator"),
    ("ticket of this change", ""),
    ("another directory choice [1]", ""),
    ("names to add", ""),
    ("Apply this plan?", "2"),
];

#[test]
fn a_dead_node_comes_back_although_the_line_drops_half_way() {
    let lab = ControlPlane::one();
    lab.lab("expire", &[]);
    lab.lab("power-cycle", &[]);
    lab.assert_down("cp1");
    let mut terminal = guide(&lab, "cp1");
    terminal.wait_for("the kubelet exits at start, so no static pod runs");
    answer(
        &mut terminal,
        &[("renew what is due with the CAs that are here", "1")],
    );
    answer(&mut terminal, &REST);
    terminal.wait_for("certificates issued");
    terminal.wait_for("places replaced");
    terminal.wait_for("start kubelet:");
    terminal.hang_up();
    assert_eq!(terminal.exit(), 129);
    let mut terminal = guide(&lab, "cp1");
    terminal.wait_for("by A. Operator, started at");
    answer(&mut terminal, &[("1 finish the run", "1")]);
    assert_eq!(terminal.exit(), 0, "{}", terminal.everything());
    let seen = terminal.everything();
    for what in ["apiserver on", "etcd-server on", "etcd-peer on"] {
        let row = seen.lines().find(|line| line.starts_with(what));
        assert!(
            row.is_some_and(|row| row.ends_with("serves its file")),
            "{what}:\n{seen}"
        );
    }
    assert!(seen.contains("next   nothing on this node"), "{seen}");
    lab.assert_recovered("cp1");
    assert_nothing_to_do(&lab, "cp1");
}

#[test]
fn a_run_that_is_undone_is_no_success_if_a_component_stays_down() {
    let lab = ControlPlane::one();
    take_the_port_of_the_scheduler(&lab);
    lab.kit("cp1", &["run", "--all", "--yes"]).exits(7);
    let mut terminal = guide(&lab, "cp1");
    answer(&mut terminal, &[("2 undo the run", "2")]);
    assert_eq!(terminal.exit(), 7, "{}", terminal.everything());
}

#[test]
fn a_node_that_works_is_renewed_without_an_outage() {
    let lab = ControlPlane::one();
    lab.lab("expire", &["--", "-not-after", &in_days(20)]);
    let before = lab.sandboxes("cp1");
    let mut terminal = guide(&lab, "cp1");
    terminal.wait_for("nothing is broken yet");
    let way = "renew what is due with the CAs that are here (the API server is not";
    answer(&mut terminal, &[(way, "1")]);
    answer(&mut terminal, &REST);
    assert_eq!(terminal.exit(), 0, "{}", terminal.everything());
    let seen = terminal.everything();
    assert!(seen.contains(" s without the API server\n\n"), "{seen}");
    lab.assert_untouched("cp1", &before, &["etcd", "kube-apiserver"]);
    assert!(seen.contains(" 0 failed,"), "{seen}");
    lab.assert_recovered("cp1");
    assert_nothing_to_do(&lab, "cp1");
}

//! Renders the screens of the guided rescue for a terminal of 24 lines: diagnosis, names, plan and result.

use std::path::Path;

use crate::apply::journal::{Meter, RunEnd};
use crate::diagnose::defect::Status;
use crate::diagnose::finding::{Code, Finding, Severity};
use crate::diagnose::listing::{Row, RowKind};
use crate::node::inventory::Inventory;
use crate::node::live_state::CheckKind;
use crate::pki::digest::Digest;
use crate::pki::name::{printable, printable_path};
use crate::plan::Plan;
use crate::plan::options::{self, Advice, Guidance, WayOut};
use crate::plan::step::{Direction, Remaining};
use crate::report::text::{
    self, Paint, Tone, findings, heading, labelled, table, trouble, unasked,
};
use crate::report::verdict;
use crate::verify::verdict::{Verdict, Word};
use crate::verify::{Check, Outcome, Verification};

pub struct Diagnosis<'a> {
    pub inventory: &'a Inventory,
    pub rows: &'a [Row],
    pub findings: &'a [Finding],
    pub cause: Option<&'a str>,
    /// Why the running node is not well.
    pub failure: Option<&'a str>,
    /// The possible ways out.
    pub guidance: &'a Guidance,
    /// The number of lines for the diagnosis: those of the terminal minus those of the question below.
    pub height: usize,
}

/// Renders the diagnosis on one screen: the first cause, what is broken, and what prevents a rescue.
pub fn diagnosis(view: &Diagnosis, paint: &dyn Paint) -> String {
    let mut above = heading(view.inventory, paint);
    above.push_str(&match trouble(view.cause, view.failure, paint) {
        Some(trouble) => trouble,
        None if view.guidance.is_well() => {
            format!("{}\n", paint.paint(Tone::Good, "nothing is broken"))
        },
        None => format!("{}\n", paint.paint(Tone::Warn, "nothing is broken yet")),
    });
    let obstacles = obstacles(view, paint);
    let taken = above.lines().count() + obstacles.lines().count() + SPACING;
    let room = view.height.saturating_sub(taken).max(FEWEST);
    let blank = if obstacles.is_empty() { "" } else { "\n" };
    format!(
        "{above}\n{}{blank}{obstacles}",
        broken_certificates(view, room, paint)
    )
}

/// Lines of a diagnosis besides its parts: two blank ones, the table's head, and two for the summary.
const SPACING: usize = 5;

/// The minimum number of table rows, even on a smaller terminal.
const FEWEST: usize = 3;

/// As many defective certificates as fit, and a summary of the rest.
fn broken_certificates(view: &Diagnosis, room: usize, paint: &dyn Paint) -> String {
    let mut bad: Vec<&Row> = own(view).filter(|row| row.status != Status::Ok).collect();
    // Show expired certificates before those that expire soon.
    bad.sort_by_key(|row| row.status == Status::Expiring);
    let shown: Vec<Row> = bad.iter().take(room).map(|row| (*row).clone()).collect();
    let mut text = String::new();
    if !shown.is_empty() {
        text.push_str(&table(&shown, view.inventory.at, paint));
    }
    let mut rest = Vec::new();
    if bad.len() > shown.len() {
        rest.push(format!("{} more are not well", bad.len() - shown.len()));
    }
    rest.extend(first_end(view));
    let others = other_findings(view);
    if others > 0 {
        rest.push(format!("{others} finding(s) about other things"));
    }
    text.push_str(&paragraph(&rest.join("; ")));
    text
}

/// The certificates of the profile. Other expired files on the disk break nothing.
fn own<'a>(view: &'a Diagnosis) -> impl Iterator<Item = &'a Row> {
    let known = |id: &str| {
        view.inventory.authority(id).is_some() || view.inventory.credential(id).is_some()
    };
    view.rows.iter().filter(move |row| known(&row.id))
}

/// How many certificates are in order, and which of them expires first.
fn first_end(view: &Diagnosis) -> Option<String> {
    let mut well: Vec<&Row> = own(view).filter(|row| row.status == Status::Ok).collect();
    well.sort_by_key(|row| row.not_after);
    let first = well.first()?;
    let end = first.not_after?;
    let what = if first.kind == RowKind::Ca { "CA " } else { "" };
    Some(format!(
        "{} are well, of which {what}{} ends first: {}",
        well.len(),
        printable(&first.id),
        end.date()
    ))
}

/// The number of warnings and errors that are not about a certificate in the table.
fn other_findings(view: &Diagnosis) -> usize {
    let told = |finding: &&Finding| {
        let is_in_table = own(view).any(|row| row.id == finding.subject);
        is_in_table && finding.code != Code::Exposed || view.failure == Some(&finding.text)
    };
    let others = view
        .findings
        .iter()
        .filter(|finding| finding.severity != Severity::Info);
    others.filter(|finding| !told(finding)).count()
}

/// What prevents the usual rescue: only codes if another way exists, else the findings with their hints.
fn obstacles(view: &Diagnosis, paint: &dyn Paint) -> String {
    let refusals = &view.guidance.refusals;
    if refusals.is_empty() {
        return String::new();
    }
    let label = "in the way:";
    let painted = paint.paint(Tone::Warn, label);
    if view.guidance.ways.is_empty() {
        return format!("{painted}\n{}", findings(refusals, paint));
    }
    let named = refusals
        .iter()
        .map(|refusal| format!("{} of {}", refusal.code.id(), printable(&refusal.subject)));
    labelled(&painted, label, &named.collect::<Vec<_>>().join(", "))
}

/// The consequences of a way out, as a sentence fragment.
pub fn cost(advice: &Advice, inventory: &Inventory) -> String {
    match (&advice.way, &advice.plan) {
        (WayOut::Request(_), _) => {
            "writes requests; nothing is replaced until the answers are here".to_owned()
        },
        (WayOut::LeaveOut(_), _) if inventory.live.is_some() => {
            "components that need the certificates left out stay broken".to_owned()
        },
        (_, Some(plan)) => options::cost(plan, inventory),
        (_, None) => "not known".to_owned(),
    }
}

/// Explains every way out with its consequences.
pub fn ways(guidance: &Guidance, inventory: &Inventory, paint: &dyn Paint) -> String {
    let mut text = String::new();
    for advice in &guidance.ways {
        let title = advice.way.title();
        text.push_str(&format!("{}\n", paint.paint(Tone::Heading, &title)));
        text.push_str(&labelled("  ", "  ", advice.way.explanation()));
        if let WayOut::LeaveOut(ids) | WayOut::Request(ids) = &advice.way {
            text.push_str(&labelled("   concerns", "   concerns", &ids.join(", ")));
        }
        text.push_str(&labelled("   costs", "   costs", &cost(advice, inventory)));
    }
    if !guidance.refusals.is_empty() {
        text.push('\n');
        text.push_str(&findings(&guidance.refusals, paint));
    }
    text
}

/// Lists the names in the serving certificates of the plan: those kept, those added, and those that might be missing. Empty if
/// the plan has no serving certificate.
pub fn names(plan: &Plan, inventory: &Inventory, paint: &dyn Paint) -> String {
    let serving = plan
        .phases
        .stage
        .iter()
        .filter(|stage| !stage.recipe.names.is_empty());
    let mut text = String::new();
    for stage in serving {
        text.push_str(&format!(
            "{}\n",
            paint.paint(Tone::Heading, &stage.credential)
        ));
        let added = |san| stage.recipe.add.iter().any(|added| added.san == san);
        let names = stage.recipe.names.iter();
        let kept: Vec<String> = names
            .filter(|name| !added(name.san.clone()))
            .map(|name| name.san.to_string())
            .collect();
        if !kept.is_empty() {
            text.push_str(&labelled(
                "  keeps ",
                "  keeps ",
                &printable(&kept.join(", ")),
            ));
        }
        for name in &stage.recipe.add {
            let why = format!("{}: {}", name.san, name.why);
            let painted = paint.paint(Tone::Warn, "  adds  ");
            text.push_str(&labelled(&painted, "  adds  ", &printable(&why)));
        }
        for name in unasked(stage, inventory) {
            let (san, why) = (&name.san, &name.why);
            let what = format!("{san}: {why}; to add it, answer {}={san}", stage.credential);
            text.push_str(&labelled("  not in", "  not in", &printable(&what)));
        }
    }
    text
}

/// The plan as a table with one step a line, and the reasons.
pub fn plan(plan: &Plan, inventory: &Inventory, paint: &dyn Paint) -> String {
    let mut lines: Vec<(String, String)> = Vec::new();
    for stage in &plan.phases.stage {
        let mut why = stage.why.join("; ");
        if stage.recipe.capped {
            let end = stage.recipe.not_after.date();
            why.push_str(&format!(" (the new one ends with its CA, {end})"));
        }
        lines.push((format!("renew {}", stage.credential), why));
    }
    let renewed = |id: &str| plan.phases.stage.iter().any(|stage| stage.credential == id);
    for commit in plan
        .phases
        .commit
        .iter()
        .filter(|commit| !renewed(&commit.credential))
    {
        lines.push((format!("repair {}", commit.credential), commit.why.clone()));
    }
    let holds = plan.phases.hold.iter().map(|step| (&step.id, &step.why));
    let steps = plan
        .phases
        .converge
        .iter()
        .map(|step| (&step.id, &step.why));
    for (id, why) in holds.chain(steps) {
        lines.push((
            plan.describe(*id, Direction::Forward).unwrap_or_default(),
            why.clone(),
        ));
    }
    let mut text = format!(
        "{}\n",
        paint.paint(Tone::Heading, "     WHAT                          WHY")
    );
    for (index, (what, why)) in lines.iter().enumerate() {
        let label = format!("{:>3}  {:<29}", index + 1, printable(what));
        text.push_str(&row(&label, &printable(why), WHY_AT));
    }
    let files = plan.phases.commit.len();
    let sum = format!(
        "{files} places are replaced, one by one, under the journal; {}",
        options::cost(plan, inventory)
    );
    text.push_str(&paragraph(&sum));
    text
}

/// The column of the reasons in a plan.
const WHY_AT: usize = 34;

/// A table row. If the first cell is too wide, the second starts on the next line.
fn row(label: &str, text: &str, column: usize) -> String {
    let label = label.trim_end();
    if label.chars().count() <= column {
        let label = format!("{label:<column$}");
        return labelled(&label, &label, text);
    }
    let blank = format!("{:column$}", "");
    format!("{label}\n{}", labelled(&blank, &blank, text))
}

/// Wraps a text without a label.
pub fn paragraph(text: &str) -> String {
    labelled("", "", text)
        .lines()
        .map(|line| format!("{}\n", line.trim_start()))
        .collect()
}

/// The result of a run.
pub struct Result<'a> {
    pub end: RunEnd,
    /// The duration in milliseconds.
    pub elapsed_ms: u64,
    /// The measured downtime of the API server.
    pub meter: Option<&'a Meter>,
    pub verification: &'a Verification,
    pub verdict: &'a Verdict,
    /// The path of the audit.
    pub audit: String,
    /// The fingerprint of the key that signed the audit.
    pub signer: &'a str,
    /// What the run wrote to other places. A new installation restores a backup only with its digest.
    pub copies: Vec<(&'a Path, Digest)>,
    pub run: &'a str,
    /// The command that rolls the run back, if that would not stop what works.
    pub undo: Option<String>,
    /// Whether CA certificates were renewed, which other nodes have copies of.
    pub renewed_authorities: bool,
    pub next: &'a [Remaining],
}

/// Renders the result: the state of each port and component, the audit, and the next steps.
pub fn result(result: &Result, paint: &dyn Paint) -> String {
    let mut text = String::from("\n");
    text.push_str(&headline(result, paint));
    let checks = result.verification.checks.iter();
    let live: Vec<&Check> = checks.filter(|check| !check.kind.is_of_files()).collect();
    if !live.is_empty() {
        let head = format!("{:<SEEN_AT$} SEEN", "WHAT");
        text.push_str(&format!("{}\n", paint.paint(Tone::Heading, &head)));
    }
    // `/readyz` has dozens of checks. If they pass, one line with their number is enough.
    let is_part = |check: &&&Check| check.kind == CheckKind::Readyz && check.passed();
    let parts = live.iter().filter(is_part).count();
    let mut is_told = parts <= FEW_PARTS;
    for check in &live {
        if parts > FEW_PARTS && is_part(&check) {
            if !is_told {
                text.push_str(&check_line(
                    "readyz",
                    &format!("well, in {parts} parts"),
                    Tone::Good,
                    paint,
                ));
                is_told = true;
            }
            continue;
        }
        let (what, tone) = outcome(check);
        text.push_str(&check_line(&subject(check), &what, tone, paint));
    }
    text.push_str(&evidence(result, paint));
    text
}

/// The column of the outcome in a result.
const SEEN_AT: usize = 44;

/// Up to this number, the passed checks of `/readyz` get a line each.
const FEW_PARTS: usize = 3;

fn check_line(what: &str, how: &str, tone: Tone, paint: &dyn Paint) -> String {
    let label = format!("{:<SEEN_AT$}", printable(what));
    let line = row(&label, how, SEEN_AT);
    line.replacen(how, &paint.paint(tone, how), 1)
}

fn subject(check: &Check) -> String {
    match check.kind {
        CheckKind::Served => check.subject.clone(),
        kind => format!("{kind} of {}", check.subject),
    }
}

fn outcome(check: &Check) -> (String, Tone) {
    match &check.outcome {
        Outcome::Pass if check.kind == CheckKind::Served => {
            ("serves its file".to_owned(), Tone::Good)
        },
        Outcome::Pass => ("well".to_owned(), Tone::Good),
        Outcome::Fail(why) => (printable(why), Tone::Bad),
        Outcome::Unchecked(why) => (format!("not checked: {}", printable(why)), Tone::Warn),
    }
}

fn headline(result: &Result, paint: &dyn Paint) -> String {
    let seconds = |ms: u64| format!("{}.{} s", ms / 1000, ms % 1000 / 100);
    let took = seconds(result.elapsed_ms);
    let (line, tone) = match (result.end, result.meter) {
        (RunEnd::RolledBack, _) => {
            let line = format!("every file is as it was before the run {}", result.run);
            (line, Tone::Good)
        },
        (RunEnd::Done, _) if result.verdict.word == Word::DoesNotWork => {
            let line = format!("renewed in {took}, but this node does not work yet: see below");
            (line, Tone::Bad)
        },
        (RunEnd::Done, Some(meter)) => {
            let down = seconds(meter.down_ms);
            let line = format!("rescued in {took}, of which {down} without the API server");
            (line, Tone::Good)
        },
        (RunEnd::Done, None) => (format!("rescued in {took}"), Tone::Good),
    };
    format!("{}\n\n", paint.paint(tone, &line))
}

/// The number of checks, the audit, the command that rolls back, and the next steps here or on other nodes.
fn evidence(result: &Result, paint: &dyn Paint) -> String {
    let (pass, fail, unchecked) = result.verification.counts();
    let tone = if fail == 0 { Tone::Good } else { Tone::Bad };
    let numbers =
        format!("{pass} checks passed, {fail} failed, {unchecked} could not be made here");
    let mut text = format!(
        "{}\n\naudit  {}\n",
        paint.paint(tone, &numbers),
        result.audit
    );
    text.push_str(&format!("signer {}\n", result.signer));
    for (path, digest) in &result.copies {
        text.push_str(&format!(
            "backup {}\nsha256 {digest}\n",
            printable_path(path)
        ));
    }
    if let Some(undo) = &result.undo {
        text.push_str(&format!("undo   {}", text::command(7, undo).trim_start()));
    }
    for step in result.next {
        let who = printable(&step.consumer);
        text.push_str(&labelled(
            "next  ",
            "next  ",
            &format!("{who}: {}", printable(&step.why)),
        ));
        if let Some(command) = &step.command {
            text.push_str(&text::command(9, &printable(command)));
        }
    }
    if result.renewed_authorities && result.end == RunEnd::Done {
        let what = "other nodes and workers need the renewed CA: rescue-kit ca export --out DIR";
        text.push_str(&labelled("next  ", "next  ", what));
    }
    if result.next.is_empty() && result.end == RunEnd::Done {
        text.push_str(
            "next   nothing on this node; what comes later: rescue-kit handover --out DIR\n",
        );
    }
    text.push('\n');
    text.push_str(&verdict::verdict(result.verdict, paint));
    text
}

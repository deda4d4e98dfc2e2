//! Renders the HTML report of a run as one page without scripts or external links.
//!
//! The same view gives the same bytes. All text from files and from the operator is escaped by `markup::Html::text`; the types
//! enforce that.

mod chains;
mod chart;
mod done;
mod fleet;
mod markup;
mod node;
#[cfg(test)]
pub(super) mod sample;
mod sections;
#[cfg(test)]
mod tests;
mod timeline;

use crate::apply::journal::{self, Begin, Body, Record, RunEnd};
use crate::diagnose::finding::Finding;
use crate::node::inventory::{Inventory, Scope};
use crate::plan::{Plan, Purpose};
use crate::verify::Verification;
use crate::verify::verdict::{Verdict, Word};

use markup::Html;

pub use fleet::fleet;
pub use node::{NodeView, inspection};

pub struct ReportView<'a> {
    pub begin: &'a Begin,
    pub records: &'a [Record],
    pub plan: &'a Plan,
    pub before: &'a Inventory,
    /// `None` if the run stopped before it read the node again.
    pub after: Option<&'a Inventory>,
    /// The findings before the run.
    pub findings: &'a [Finding],
    pub cause: Option<&'a str>,
    pub verification: Option<&'a Verification>,
    /// Whether the node worked after the run; `None` if the run stopped before that was seen.
    pub verdict: Option<&'a Verdict>,
    /// The findings after the run.
    pub left: &'a [Finding],
}

/// Renders the whole HTML document.
pub fn report(view: &ReportView) -> String {
    let sections = [
        ("broken", "What was broken", sections::broken(view)),
        ("done", "What was done", done::done(view)),
        (
            "certificates",
            "Certificates before and after",
            sections::certificates(view),
        ),
        (
            "chains",
            "Who signed what",
            chains::chains(view.after.unwrap_or(view.before)),
        ),
        (
            "verification",
            "What was verified",
            sections::verification(view),
        ),
        (
            "remains",
            "What remains to be done",
            sections::remains(view),
        ),
        ("timeline", "Timeline", timeline::timeline(view)),
        ("check", "How to check this evidence", sections::check()),
    ];
    let title = format!(
        "{} of {}: run {}",
        purpose(view),
        node(view.before),
        view.begin.run
    );
    page(&title, header(view), sections.into(), footer(view))
}

fn page(
    title: &str,
    header: Html,
    sections: Vec<(&'static str, &'static str, Html)>,
    footer: Html,
) -> String {
    let links = sections.iter().map(|(id, title, _)| link(id, title));
    let links = Html::join(links)
        .within("ol")
        .with("nav", &[("aria-label", "Contents")]);
    let main = sections
        .into_iter()
        .map(|(id, title, body)| section(id, title, body));
    let main = Html::join(main).within("main");
    let body = Html::join([header, links, main, footer]).within("body");
    let title = Html::text(title);
    let style = Html::constant(STYLE).within("style");
    let head = Html::join([Html::constant(HEAD), title.within("title"), style]).within("head");
    let page = Html::join([head, body]).with("html", &[("lang", "en")]);
    format!("<!DOCTYPE html>\n{}\n", page.into_string())
}

fn link(id: &str, title: &str) -> Html {
    let target = format!("#{id}");
    Html::text(title)
        .with("a", &[("href", &target)])
        .within("li")
}

fn section(id: &str, title: &str, body: Html) -> Html {
    let named = format!("{id}-title");
    let heading = Html::text(title).with("h2", &[("id", &named)]);
    Html::join([heading, body]).with("section", &[("id", id), ("aria-labelledby", &named)])
}

const HEAD: &str = include_str!("../../../templates/report-head.html");
const STYLE: &str = include_str!("../../../templates/report.css");

fn header(view: &ReportView) -> Html {
    let (tone, outcome) = outcome(view);
    let title = format!("{} of {}", purpose(view), node(view.before));
    headed(&title, tone, &outcome, facts(view))
}

fn headed(title: &str, tone: &str, outcome: &str, facts: Vec<(&'static str, Html)>) -> Html {
    let title = Html::text(title).within("h1");
    let outcome = Html::text(outcome).with("p", &[("class", &format!("outcome {tone}"))]);
    let facts = facts.into_iter().map(|(name, value)| {
        let (name, value) = (Html::text(name).within("dt"), value.within("dd"));
        Html::join([name, value]).within("div")
    });
    Html::join([title, outcome, Html::join(facts).within("dl")]).within("header")
}

fn facts(view: &ReportView) -> Vec<(&'static str, Html)> {
    let begin = view.begin;
    let mut facts = vec![
        ("Node", Html::text(node(view.before))),
        ("Operator", Html::text(&begin.operator)),
    ];
    let given = [
        ("Approved by", &begin.approved_by),
        ("Ticket", &begin.ticket),
        ("Reason", &begin.reason),
    ];
    let given = given.into_iter();
    facts.extend(given.filter_map(|(name, text)| Some((name, Html::text(text.as_ref()?)))));
    facts.extend(times(view));
    let scope = scope(view.before);
    let code = |text: &str| Html::text(text).within("code");
    let unknown = || Html::text("could not be read");
    let binary = begin
        .binary
        .map_or_else(unknown, |digest| code(&digest.to_string()));
    facts.extend([
        ("Scope", Html::text(scope)),
        ("Profile", Html::text(&view.plan.profile)),
        ("Run", code(&begin.run)),
        ("Tool", Html::text(format!("rescue-kit {}", begin.version))),
        ("Command", code(&begin.command.join(" "))),
        ("SHA-256 of the tool", binary),
        ("SHA-256 of the plan", code(&begin.plan.to_string())),
        (
            "Identifier of the node",
            code(&view.before.node.id.to_string()),
        ),
    ]);
    facts
}

fn times(view: &ReportView) -> Vec<(&'static str, Html)> {
    let at = |record: Option<&Record>| record.map_or(view.plan.at, |record| record.at);
    let clock = &view.before.clock;
    let verdict = match clock.judge(view.before.at) {
        Ok(()) => "plausible: no trace of a later time".to_owned(),
        Err(error) => error.to_string(),
    };
    let mut times = vec![
        ("Begun", Html::time(at(view.records.first()))),
        ("Last entry", Html::time(at(view.records.last()))),
        ("Took", Html::text(duration(view.records))),
        ("Clock", Html::text(verdict)),
    ];
    times.extend(
        clock
            .stated
            .map(|at| ("Time stated by the operator", Html::time(at))),
    );
    times
}

/// The CSS class and the sentence for the outcome of the run.
fn outcome(view: &ReportView) -> (&'static str, String) {
    let issued = journal::issued(view.records).count();
    let broken = view
        .verdict
        .filter(|verdict| verdict.word == Word::DoesNotWork)
        .and_then(|verdict| verdict.reasons.first());
    match journal::end(view.records) {
        Some(RunEnd::Done) if let Some(first) = broken => (
            "bad",
            format!("Done, but the node does not work: {}.", first.text),
        ),
        Some(end) if view.plan.purpose == Purpose::Access => match end {
            RunEnd::Done if view.records.iter().any(is_refreshed) => {
                ("good", "Copies of a kubeconfig were refreshed.".to_owned())
            },
            RunEnd::Done => ("good", "Access was given.".to_owned()),
            RunEnd::RolledBack if view.records.iter().any(is_revoked) => {
                ("good", "Access was revoked.".to_owned())
            },
            RunEnd::RolledBack => ("warn", "No access was given.".to_owned()),
        },
        Some(RunEnd::Done) => {
            let replaced = view.plan.phases.commit.len();
            (
                "good",
                format!("Done. Certificates issued: {issued}; places replaced: {replaced}."),
            )
        },
        Some(RunEnd::RolledBack) => (
            "warn",
            "Rolled back: every file is as it was before.".to_owned(),
        ),
        None => match journal::failure(view.records) {
            Some((step, why)) => ("bad", format!("Unfinished: step {step} failed: {why}.")),
            None => ("bad", "Unfinished: the journal has no end.".to_owned()),
        },
    }
}

fn is_refreshed(record: &Record) -> bool {
    matches!(record.body, Body::Refreshed { .. })
}

fn is_revoked(record: &Record) -> bool {
    matches!(record.body, Body::Revoked { .. })
}

/// The total duration. The monotonic clock starts anew in each process that resumes the run.
fn duration(records: &[Record]) -> String {
    let processes = records
        .iter()
        .enumerate()
        .filter(|(index, record)| *index == 0 || matches!(record.body, Body::Resume { .. }));
    let begins: Vec<usize> = processes.map(|(index, _)| index).collect();
    let mut total = 0;
    for (place, &begin) in begins.iter().enumerate() {
        let end = begins.get(place + 1).copied().unwrap_or(records.len());
        let of = |index: usize| records.get(index).map_or(0, |record| record.elapsed_ms);
        total += of(end.saturating_sub(1)).saturating_sub(of(begin));
    }
    match begins.len() {
        0 | 1 => format!("{total} ms"),
        several => format!("{total} ms in {several} processes"),
    }
}

fn purpose(view: &ReportView) -> &'static str {
    match view.plan.purpose {
        Purpose::Access => "Access change",
        Purpose::Rescue => "Certificate rescue",
        Purpose::Restore(_) => "Restore from a backup",
    }
}

fn scope(inventory: &Inventory) -> &'static str {
    match inventory.scope {
        Scope::Files => "files below another root: nothing was running there",
        Scope::Secrets => "Secrets of a control plane, in a management cluster or exported from it",
        Scope::Live | Scope::Local => "this running system",
    }
}

fn node(inventory: &Inventory) -> String {
    inventory
        .node_name()
        .unwrap_or("an unnamed node")
        .to_owned()
}

fn footer(view: &ReportView) -> Html {
    let text = format!(
        "Run {}, written by rescue-kit {}. All times are UTC. No private key, token or password is in this report.",
        view.begin.run, view.begin.version
    );
    Html::text(text).within("footer")
}

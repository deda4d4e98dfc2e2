//! Renders the journal as a table.

use std::path::Path;

use crate::apply::journal::{Body, Direction, Evidence, RunEnd};
use crate::pki::utc::Utc;
use crate::plan::step::StepId;

use super::ReportView;
use super::markup::{Html, paragraph, table};

pub(super) fn timeline(view: &ReportView) -> Html {
    let rows = view.records.iter().map(|record| {
        let what = Html::text(event(&record.body, view));
        let milliseconds = Html::text(record.elapsed_ms.to_string());
        vec![
            Html::text(record.seq.to_string()),
            Html::time(record.at),
            milliseconds,
            what,
        ]
    });
    let about = "Milliseconds count from the start of the process that wrote the line, on a monotonic clock.";
    let rows = rows.collect();
    let table = table(
        "The journal",
        &["Line", "Time", "ms", "What happened"],
        rows,
    );
    Html::join([paragraph(about), table])
}

fn event(body: &Body, view: &ReportView) -> String {
    match body {
        Body::Begin(begin) => format!("run {} begun by {}", begin.run, begin.operator),
        Body::Backup { files, .. } => format!("{files} files backed up, read back and compared"),
        Body::Resume {
            goal: Direction::Forward,
            ..
        } => "resumed, to finish the run".to_owned(),
        Body::Resume {
            goal: Direction::Back,
            ..
        } => "resumed, to roll the run back".to_owned(),
        Body::Intent { step, way, .. } => format!("{step}: about to {}", action(*step, *way, view)),
        Body::Outcome {
            step,
            result: Ok(Evidence::Issued(issued)),
            ..
        } => format!(
            "{step}: issued {} with serial number {}, valid until {}",
            issued.credential, issued.serial, issued.not_after
        ),
        Body::Outcome {
            step,
            way,
            result: Ok(Evidence::Placed(_)),
        } => {
            format!("{step}: done: {}", action(*step, *way, view))
        },
        Body::Outcome {
            step,
            way,
            result: Err(why),
        } => {
            format!("{step}: failed to {}: {why}", action(*step, *way, view))
        },
        Body::Outcome {
            step,
            way,
            result: Ok(Evidence::Converged(seen)),
        } => {
            let what = action(*step, *way, view);
            match seen.seen.join("; ") {
                seen if seen.is_empty() => format!("{step}: done: {what}"),
                seen => format!("{step}: done: {what}: {seen}"),
            }
        },
        Body::Meter(meter) => format!(
            "the API server did not answer a client certificate for {} ms; {} of {} requests failed; \
             the slowest answer took {} ms",
            meter.down_ms, meter.failed, meter.requests, meter.slowest_ms
        ),
        Body::Granting { grant, issued } => {
            let names = issued.iter().map(|one| one.subject.as_str());
            let issued = match names.collect::<Vec<_>>().as_slice() {
                [] => String::new(),
                names => format!("; issued for it: {}", names.join(", ")),
            };
            format!("about to give access to {}{issued}", grant.user)
        },
        Body::Granted {
            seen, not_after, ..
        } => {
            let seen = seen.as_deref().map_or_else(
                || "access was given".to_owned(),
                |who| format!("the API server sees {who}"),
            );
            not_after.map_or_else(|| seen.clone(), |end| format!("{seen}, until {end}"))
        },
        Body::Revoked { removed, seen, .. } => {
            let what: Vec<&str> = removed.iter().chain(seen).map(String::as_str).collect();
            format!("access was revoked: {}", what.join("; "))
        },
        Body::Refreshed {
            path,
            kept,
            not_after,
            ..
        } => refreshed(path, kept.as_deref(), *not_after),
        Body::Overwritten { step, kept } => {
            let kept = kept
                .as_deref()
                .map_or_else(String::new, |name| format!("; kept as {name}"));
            format!("{step}: another program had changed the file{kept}")
        },
        Body::Staged { contents } => {
            format!(
                "everything is issued and checked; the content of {} places is ready",
                contents.len()
            )
        },
        Body::End(RunEnd::Done) => "the end: every step is done".to_owned(),
        Body::End(RunEnd::RolledBack) => "the end: every step is undone".to_owned(),
    }
}

fn action(step: StepId, way: Direction, view: &ReportView) -> String {
    let unknown = || "do a step that is not in the plan".to_owned();
    view.plan.describe(step, way).unwrap_or_else(unknown)
}

fn refreshed(path: &Path, kept: Option<&Path>, end: Utc) -> String {
    let path = path.to_string_lossy();
    match kept.map(Path::display) {
        Some(kept) => {
            format!("{path} got the credential that ends at {end}; the old file is {kept}")
        },
        None => format!("{path} was not replaced, but its owner may have read the new credential"),
    }
}

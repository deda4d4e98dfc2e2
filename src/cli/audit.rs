//! `audit`: shows, verifies, rebuilds and exports the audits of runs.

use std::path::Path;

use serde_json::json;

use crate::apply::journal::{self, Begin, Body, Direction, Record};
use crate::apply::run_dir::{AUDIT, Run, json as to_json};
use crate::cli::args::{Audit, LedgerFormat};
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::execution;
use crate::cli::exit::Exit;
use crate::cli::preview;
use crate::cli::terminal::{document, stdout, warning};
use crate::node::profile::Profile;
use crate::ops::failure::RescueError;
use crate::ops::ledger::{Ledger, read as read_ledger};
use crate::ops::rescue;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::name::{Shown as _, printable, printable_path, word};
use crate::plan::step::StepId;
use crate::report::audit;
use crate::report::ledger;
use crate::report::text;

pub(super) fn audit(context: &Context, command: &Audit) -> Result<Exit, Failure> {
    match command {
        Audit::Show { run } => show(context, run.as_deref()),
        Audit::Verify { tarball, signer } => verify(context, tarball, signer.as_deref()),
        Audit::Report { run } => {
            let target = context.target()?;
            let run = open(&target, run.as_deref())?;
            document(&audit::html(&run, &layout(&target, &run)?)?);
            execution::warn_of_copied_records(&target);
            Ok(Exit::Done)
        },
        Audit::Pack { run, sign_key } => pack(context, run.as_deref(), sign_key.as_deref()),
        Audit::Export { format } => export(context, *format),
    }
}

fn show(context: &Context, name: Option<&str>) -> Result<Exit, Failure> {
    let target = context.target_for_runs()?;
    let run = open(&target, name)?;
    execution::warn_of_copied_records(&target);
    if context.json() {
        let payload = json!({ "plan": run.plan, "timeline": run.records() });
        context.answer("audit", None, false, payload);
        return Ok(Exit::Done);
    }
    for record in run.records() {
        let label = label(record);
        stdout(&text::labelled(
            &label,
            &label,
            &record_text(&run, &record.body),
        ));
    }
    let tarball = run.dir.path().join(AUDIT);
    stdout(&format!("audit  {}\n", printable_path(&tarball)));
    Ok(Exit::Done)
}

/// The time of a start or a resume; for all other records, the seconds since then.
fn label(record: &Record) -> String {
    match record.body {
        Body::Begin(_) | Body::Resume { .. } => record.at.to_string(),
        _ => format!(
            "{:>5}.{:03} s",
            record.elapsed_ms / 1000,
            record.elapsed_ms % 1000
        ),
    }
}

/// Who started a run, and why.
fn begin_text(begin: &Begin) -> String {
    let ticket = begin
        .ticket
        .iter()
        .map(|ticket| format!(", ticket {}", printable(ticket)));
    let reason = begin
        .reason
        .iter()
        .map(|reason| format!(", because {}", printable(reason)));
    let approver = begin.approved_by.iter();
    let approver = approver.map(|who| format!(", approved by {}", printable(who)));
    let more: String = approver.chain(ticket).chain(reason).collect();
    format!("started by {}{more}", printable(&begin.operator))
}

/// One record as one line.
fn record_text(run: &Run, body: &Body) -> String {
    let place = |step: StepId| {
        let at = run.plan.commit(step).map(|commit| commit.at.to_string());
        let id = run.plan.stage(step).map(|stage| stage.credential.clone());
        let action = || run.plan.describe(step, Direction::Forward);
        printable(
            &at.or(id)
                .or_else(action)
                .unwrap_or_else(|| step.to_string()),
        )
    };
    let direction = |way: &Direction| {
        if *way == Direction::Forward {
            ""
        } else {
            "undo "
        }
    };
    match body {
        Body::Begin(begin) => begin_text(begin),
        Body::Backup {
            path,
            files,
            sha256,
        } => {
            format!(
                "backup of {files} files: {}, SHA-256 {sha256}",
                printable(path)
            )
        },
        Body::Resume {
            goal: Direction::Forward,
            ..
        } => "resumed".to_owned(),
        Body::Resume {
            goal: Direction::Back,
            ..
        } => "rolling back".to_owned(),
        Body::Intent { step, way, .. } => {
            format!("{step} {}intended: {}", direction(way), place(*step))
        },
        Body::Outcome {
            step,
            way,
            result: Ok(_),
        } => {
            format!("{step} {}done: {}", direction(way), place(*step))
        },
        Body::Outcome {
            step,
            way,
            result: Err(why),
        } => {
            format!("{step} {}failed: {}", direction(way), printable(why))
        },
        Body::Granting { grant, issued } => {
            let by = grant.kind.word();
            let also = match issued.len() {
                0 | 1 => "",
                _ => ", with a second certificate of system:masters that is never stored",
            };
            format!("access for {} intended: {by}{also}", printable(&grant.user))
        },
        Body::Granted {
            seen, not_after, ..
        } => {
            let end = not_after.map_or_else(|| "it is revoked".to_owned(), |end| end.to_string());
            let seen = seen.as_deref().map_or_else(String::new, printable);
            format!("access granted until {end} {seen}")
                .trim_end()
                .to_owned()
        },
        Body::Revoked { removed, seen, .. } => {
            let what: Vec<&str> = removed.iter().chain(seen).map(String::as_str).collect();
            format!("access revoked: {}", printable(&what.join("; ")))
        },
        Body::Refreshed {
            path, kept: None, ..
        } => {
            let path = printable_path(path);
            format!("{path} was not replaced, but its owner may have read the new credential")
        },
        Body::Refreshed {
            path, not_after, ..
        } => {
            let path = printable_path(path);
            format!("{path} has the credential that expires at {not_after}")
        },
        Body::Meter(meter) => format!("{} ms without the API server", meter.down_ms),
        Body::Overwritten { step, kept } => {
            let kept = kept.as_deref().unwrap_or("missing");
            format!(
                "{step} changed by another program: {} ({kept})",
                place(*step)
            )
        },
        Body::Staged { contents } => format!("{} new files are ready", contents.len()),
        Body::End(end) => format!("ended: {end:?}"),
    }
}

fn verify(context: &Context, tarball: &Path, signer: Option<&Path>) -> Result<Exit, Failure> {
    let bytes = config::bounded(tarball, 512 << 20)?;
    let signer = signer.map(config::instructions);
    let signer = signer.transpose()?;
    let verified = match audit::verify(&bytes, signer.as_deref()) {
        Ok(verified) => verified,
        Err(error) => {
            let text = format!("{} is not intact: {error}", tarball.shown());
            return Err(Failure::new(
                Exit::Attention,
                text,
                "do not rely on this archive",
            ));
        },
    };
    let trusted = verified.expected != Some(false);
    if context.json() {
        let payload = json!({ "intact": true, "verified": verified });
        context.answer("audit", None, false, payload);
    } else {
        stdout(&format!(
            "intact: run {}, {} files\n",
            verified.run, verified.files
        ));
        let node = verified.node.as_deref().map_or_else(
            || "a node without a name".to_owned(),
            |name| format!("the node {}", word(name)),
        );
        // With blanks in a longer name, a forger could fill the next rows of the terminal with another signer.
        let show = if verified.operator.chars().count() <= 24 {
            printable
        } else {
            word
        };
        let operator = show(&verified.operator);
        stdout(&format!("about {node}, by {operator}\n"));
        // There is another audit if the run was rolled back later.
        let outcome = audit::outcome(verified.verdict);
        stdout(&format!("when this was written, the run was {outcome}\n"));
        stdout(&format!("signed by {}\n", verified.fingerprint));
        match verified.expected {
            Some(true) => stdout("that is the expected signer\n"),
            Some(false) => stdout("that is NOT the expected signer\n"),
            None => stdout("compare this fingerprint with the one that the operator wrote down\n"),
        }
    }
    Ok(if trusted { Exit::Done } else { Exit::Attention })
}

fn pack(context: &Context, name: Option<&str>, sign_key: Option<&Path>) -> Result<Exit, Failure> {
    preview::refuse(context, "`audit pack` only rebuilds a tarball")?;
    let target = context.target()?;
    target.disk.refuse_root_of_user()?;
    let run = open(&target, name)?;
    execution::refuse_signing_for_copy(&target, sign_key)?;
    let profile = layout(&target, &run)?;
    let key = execution::audit_key(context, sign_key)?;
    let written = audit::write(&run, &profile, key.as_ref())?;
    execution::warn_of_copied_records(&target);
    let path = run.dir.path().join(AUDIT);
    if context.json() {
        let payload =
            json!({ "path": path, "sha256": written.sha256, "signer": written.fingerprint });
        context.answer("audit", None, true, payload);
    } else {
        stdout(&format!(
            "{}  {}\nsigner  {}\n",
            written.sha256,
            printable_path(&path),
            written.fingerprint
        ));
    }
    Ok(Exit::Done)
}

/// The profile that judges a run.
fn layout(target: &Target, run: &Run) -> Result<Profile, Failure> {
    if let Some(profile) = rescue::recorded_layout(target, run) {
        return Ok(profile);
    }
    if run.plan.profile != target.profile.name {
        return Err(execution::other_layout(target, run));
    }
    Ok(target.profile.clone())
}

fn export(context: &Context, format: LedgerFormat) -> Result<Exit, Failure> {
    let Ledger {
        entries,
        unread,
        of_others,
    } = read_ledger(&context.target_for_runs()?)?;
    document(&match format {
        LedgerFormat::Csv => ledger::csv(&entries),
        LedgerFormat::Json => format!("{}\n", to_json(&entries)),
        LedgerFormat::Sql => ledger::sql(&entries),
    });
    if of_others > 0 {
        let text = format!(
            "the ledger lacks {of_others} run(s) with another machine-id than this node has now"
        );
        warning(&text);
    }
    if unread.is_empty() {
        return Ok(Exit::Done);
    }
    let text = format!(
        "the ledger lacks the certificates of runs that cannot be read: {}",
        unread.join(", ")
    );
    let hint =
        "look for them in the audits that you have kept; to see the runs: rescue-kit runs list";
    // The ledger is on stdout, also with `--output json`.
    super::report(&Failure::new(Exit::Attention, text, hint), None, false);
    Ok(Exit::Attention)
}

/// Opens the named run, else the newest.
fn open(target: &Target, name: Option<&str>) -> Result<Run, Failure> {
    let name = match name {
        Some(name) => execution::chosen(target, name)?,
        None => newest(target)?,
    };
    Ok(runs::open_run(target, &name)?)
}

fn newest(target: &Target) -> Result<String, Failure> {
    let begun = |name: &String| {
        let run = runs::open_run(target, name);
        run.is_ok_and(|run| journal::begin(run.records()).is_some())
    };
    let newest = runs::run_names(target)?.into_iter().rev().find(begun);
    Ok(newest.ok_or(RescueError::NoRun("show"))?)
}

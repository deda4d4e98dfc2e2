//! `inspect`: shows every problem of the node, root cause first.

use std::path::Path;

use serde::Serialize;

use crate::cli::args::Output;
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::envelope;
use crate::cli::error::Failure;
use crate::cli::execution::about_hints;
use crate::cli::exit::Exit;
use crate::cli::terminal::{document, print_json, stdout};
use crate::diagnose::defect::RenewBefore;
use crate::diagnose::finding::{Code, Finding, Severity};
use crate::diagnose::listing::{self, Row};
use crate::diagnose::remedy::Remedy;
use crate::host::fs::{RunDir, StoreError};
use crate::node::inventory::{KeyPairState, Scope};
use crate::node::live_state::Live;
use crate::ops::inspect::{Inspection, inspect_node};
use crate::pki::digest::Digest;
use crate::pki::utc::Utc;
use crate::report::{html, prometheus, text};

pub(super) fn inspect(
    context: &Context,
    renew_before: Option<&str>,
    metrics_to: Option<&Path>,
) -> Result<Exit, Failure> {
    let target = context.target()?;
    let renew_before = config::renew_before(renew_before, &target.profile)?;
    let seen = inspect_node(&target, renew_before)?;
    let rows = || listing::rows(&seen.inventory, renew_before);
    let cause = seen.cause.as_deref();
    let metrics =
        |findings: &[Finding]| prometheus::metrics(&seen.inventory, findings, renew_before);
    if let Some(directory) = metrics_to.filter(|_| !context.global.check) {
        // In the sandbox of the unit, every disk is read-only. node exporter reports on the disks itself.
        let mut findings = seen.findings.clone();
        findings.retain(|finding| finding.code != Code::Disk);
        write_metrics(directory, &metrics(&findings), seen.inventory.clock.system)?;
    }
    match context.global.output {
        Output::Human => stdout(&page(context, &seen, renew_before)),
        Output::Json => print_json(&json(&seen, renew_before, context.binary())),
        Output::Html => document(&html::inspection(&html::NodeView {
            inventory: &seen.inventory,
            rows: &rows(),
            findings: &seen.findings,
            cause: cause.or(seen.failure.as_deref()),
            version: env!("CARGO_PKG_VERSION"),
        })),
        Output::Prometheus => document(&metrics(&seen.findings)),
    }
    let attention = seen
        .findings
        .iter()
        .any(|finding| finding.severity != Severity::Info);
    Ok(if attention {
        Exit::Attention
    } else {
        Exit::Done
    })
}

fn write_metrics(directory: &Path, text: &str, at: Utc) -> Result<(), Failure> {
    let written =
        RunDir::on_host(directory)?.write_dated("rescue-kit.prom", text.as_bytes(), 0o644, at);
    written.map_err(|error| {
        let is_replaced = matches!(error, StoreError::Sync { .. });
        let mut failure = Failure::from(error);
        if is_replaced {
            (failure.ending.exit, failure.ending.changed) = (Exit::Stuck, true);
        }
        failure
    })
}

/// The result as JSON.
pub(super) fn json(seen: &Inspection, renew_before: RenewBefore, binary: Option<Digest>) -> String {
    let payload = Payload {
        profile: &seen.inventory.profile,
        scope: seen.inventory.scope,
        cause: seen.cause.as_deref(),
        certificates: listing::rows(&seen.inventory, renew_before),
        key_pairs: &seen.inventory.key_pairs,
        findings: &seen.findings,
        live: seen.inventory.live.as_ref(),
    };
    envelope::wrap("inspect", binary, Some(&seen.inventory), false, payload)
}

/// The result as text.
pub(super) fn page(context: &Context, seen: &Inspection, renew_before: RenewBefore) -> String {
    let mut page = text::inspection(
        &seen.inventory,
        &listing::rows(&seen.inventory, renew_before),
        &seen.findings,
        seen.cause.as_deref(),
        seen.failure.as_deref(),
        &context.painter,
    );
    let has_hint = |finding: &Finding| finding.remedy != Remedy::Nothing;
    if let Some(about) = about_hints(context.global).filter(|_| seen.findings.iter().any(has_hint))
    {
        page.push_str(&text::labelled("note:", "note:", &about));
    }
    page
}

/// The JSON fields after those of the envelope.
#[derive(Serialize)]
struct Payload<'a> {
    profile: &'a str,
    scope: Scope,
    cause: Option<&'a str>,
    certificates: Vec<Row>,
    key_pairs: &'a [KeyPairState],
    findings: &'a [Finding],
    #[serde(skip_serializing_if = "Option::is_none")]
    live: Option<&'a Live>,
}

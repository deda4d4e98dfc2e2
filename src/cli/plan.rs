//! `plan`: shows every change that a rescue would make, with its reason.

use std::path::Path;

use serde_json::json;

use crate::cli::args::PolicyArgs;
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::terminal::{stderr, stdout, warning};
use crate::host::fs::RunDir;
use crate::node::inventory::Inventory;
use crate::ops::origin;
use crate::ops::rescue;
use crate::ops::target::Target;
use crate::pki::digest::Digest;
use crate::pki::name::{Shown as _, json_fault};
use crate::plan::{Plan, Policy, diff};
use crate::report::text;

pub(super) fn plan(
    context: &Context,
    policy: &PolicyArgs,
    out: Option<&Path>,
) -> Result<Exit, Failure> {
    let target = context.target()?;
    let policy = config::policy(policy, &target.profile)?;
    let (inventory, plan) = rescue::plan(&target, &policy)?;
    note_authorities_that_stay(context, &inventory, &policy);
    if let Some(out) = out {
        save(&target, out, &plan)?;
    }
    show(context, &inventory, &plan);
    if out.is_some() && !context.json() {
        stdout(&format!("\nsha256  {}\n", Digest::of(&plan.to_json())));
    }
    Ok(if plan.is_empty() {
        Exit::Done
    } else {
        Exit::Attention
    })
}

/// Names the CAs that `--ca-from` does not replace: somebody could have taken their new certificates from the stick.
pub(super) fn note_authorities_that_stay(
    context: &Context,
    inventory: &Inventory,
    policy: &Policy,
) {
    if context.global.quiet {
        return;
    }
    for authority in &inventory.authorities {
        if let Some(old) = origin::kept_certificate(authority, inventory, policy) {
            let (id, end) = (&authority.id, old.not_after.date());
            stderr(&format!(
                "note: --ca-from has no new certificate of CA {id}, which ends on {end}\n"
            ));
        }
    }
}

/// Shows a saved plan. The machine need not be the node that made it.
pub(super) fn saved(context: &Context, file: &Path) -> Result<Exit, Failure> {
    let bytes = read(file)?;
    let plan = parse(file, &bytes)?;
    if context.json() {
        let payload = json!({
            "plan": plan,
            "plan_sha256": Digest::of(&bytes),
            "downtime_seconds": plan.downtime_seconds,
            "next": plan.remaining,
        });
        context.answer("plan", None, !plan.is_empty(), payload);
    } else {
        stdout(&text::saved_plan(&plan, &context.painter));
        stdout(&format!("\nsha256  {}\n", Digest::of(&bytes)));
    }
    Ok(Exit::Done)
}

/// The largest plan that is saved or read.
const MOST_BYTES: u64 = 2 << 20;

pub(super) fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    config::bounded(file, MOST_BYTES)
}

pub(super) fn parse(file: &Path, bytes: &[u8]) -> Result<Plan, Failure> {
    serde_json::from_slice(bytes).map_err(|error| {
        let text = format!("{} is not a plan: {}", file.shown(), json_fault(&error));
        Failure::new(Exit::Refused, text, "make one: rescue-kit plan --out FILE")
    })
}

/// Shows a plan without applying it. `changed` in the JSON says whether the plan would change something.
pub(super) fn show(context: &Context, inventory: &Inventory, plan: &Plan) {
    let differs = diff::planned(inventory, plan);
    if context.json() {
        let payload = json!({
            "plan": plan,
            "plan_sha256": Digest::of(&plan.to_json()),
            "downtime_seconds": plan.downtime_seconds,
            "diff": differs,
            "next": plan.remaining,
        });
        context.answer("plan", Some(inventory), !plan.is_empty(), payload);
        return;
    }
    let mut out = text::plan(plan, inventory, &context.painter);
    if context.global.diff && !plan.is_empty() {
        out.push('\n');
        out.push_str(&text::diff(&differs, &context.painter));
    }
    stdout(&out);
}

/// Writes the plan file atomically, and records its digest for `apply`.
fn save(target: &Target, out: &Path, plan: &Plan) -> Result<(), Failure> {
    let parent = out
        .parent()
        .filter(|p| !p.as_os_str().is_empty())
        .unwrap_or_else(|| Path::new("."));
    let name = out.file_name().and_then(|name| name.to_str());
    let name = name.ok_or_else(|| Failure::usage("--out names no file", "--out plan.json"))?;
    let bytes = plan.to_json();
    if bytes.len() as u64 > MOST_BYTES {
        let text = format!(
            "{} would have more than {} MiB, which `apply` does not read",
            out.shown(),
            MOST_BYTES >> 20
        );
        return Err(Failure::new(
            Exit::Refused,
            text,
            "repeat the command with `run` instead of `plan`, and without --out",
        ));
    }
    RunDir::on_host(parent)?.write(name, &bytes)?;
    let digest = Digest::of(&bytes);
    origin::record_newest(target, origin::Kind::Plan, digest, None);
    warn_if_unrecorded(target, origin::Kind::Plan, digest);
    Ok(())
}

pub(super) fn warn_if_unrecorded(target: &Target, kind: origin::Kind, digest: Digest) {
    if let Some(why) = origin::unrecorded(target, kind, digest) {
        warning(&why);
    }
}

//! `profile`: lists, prints, detects and validates profiles.

use std::path::Path;

use serde_json::json;

use crate::cli::args::ProfileCommand;
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::terminal::{document, stdout};
use crate::host::fs::Disk;
use crate::node::profile::builtin;
use crate::ops::target::{self, ProfileChoice};
use crate::report::text::labelled;

pub(super) fn profile(context: &Context, command: &ProfileCommand) -> Result<Exit, Failure> {
    match command {
        ProfileCommand::List => list(context),
        ProfileCommand::Show { name } => show(name),
        ProfileCommand::Detect => detect(context),
        ProfileCommand::Validate { file } => validate(context, file),
    }
}

fn list(context: &Context) -> Result<Exit, Failure> {
    let mut rows = Vec::new();
    for name in builtin::names() {
        if context.json() {
            let profile = target::named(&ProfileChoice::Named(name.to_owned()))?;
            rows.push(json!({ "name": name, "title": profile.title, "certificates": profile.credential.len() }));
        } else {
            let label = format!("{name:<21}");
            stdout(&labelled(
                &label,
                &label,
                builtin::title(name).unwrap_or_default(),
            ));
        }
    }
    if context.json() {
        let payload = json!({ "profiles": rows });
        context.answer("profile", None, false, payload);
    }
    Ok(Exit::Done)
}

fn show(name: &str) -> Result<Exit, Failure> {
    let text =
        builtin::text(name).ok_or_else(|| target::TargetError::UnknownProfile(name.to_owned()))?;
    document(text);
    Ok(Exit::Done)
}

fn detect(context: &Context) -> Result<Exit, Failure> {
    let disk = Disk::open(&context.global.root)?;
    let mut rows = Vec::new();
    let mut detected = None;
    for name in builtin::names() {
        let (fits, why) = match target::reasons(&disk, name)? {
            Ok(reasons) => (true, reasons.join("; ")),
            Err(mismatch) => (false, mismatch.to_string()),
        };
        if fits && detected.is_none() {
            detected = Some(name);
        }
        rows.push((name, fits, why));
    }
    if context.json() {
        let layouts: Vec<_> = rows
            .iter()
            .map(|(name, fits, why)| json!({ "name": name, "fits": fits, "why": why }))
            .collect();
        let payload = json!({ "detected": detected, "layouts": layouts });
        context.answer("profile", None, false, payload);
    } else {
        for (name, fits, why) in &rows {
            let mark = if Some(*name) == detected { "*" } else { " " };
            let fits = if *fits { "fits" } else { "does not fit" };
            let label = format!("{mark} {name}: {fits}:");
            stdout(&labelled(&label, &label, why));
        }
    }
    match detected {
        Some(_) => Ok(Exit::Done),
        None => Err(target::TargetError::NoLayout(context.global.root.clone()).into()),
    }
}

fn validate(context: &Context, file: &Path) -> Result<Exit, Failure> {
    let choice = config::profile_file(file.to_path_buf())?;
    let profile = target::named(&choice).map_err(|error| {
        let mut failure = Failure::from(error);
        failure.ending.remedy = "compare with: rescue-kit profile show kubeadm".into();
        failure
    })?;
    if context.json() {
        let payload = json!({ "valid": true, "name": profile.name, "sha256": profile.digest() });
        context.answer("profile", None, false, payload);
    } else {
        let count = profile.credential.len();
        stdout(&format!("{}: valid, {count} certificates\n", profile.name));
    }
    Ok(Exit::Done)
}

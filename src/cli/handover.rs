//! `handover`: writes alert rules, timers, reminders and settings for the next expiry, or prints a calendar.

use std::path::Path;

use serde_json::json;

use crate::cli::args::{Handover, HandoverPart};
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::terminal::stdout;
use crate::ops::ca::Made;
use crate::ops::handover::{look, made, refuse_taken, write};
use crate::report::handover::cluster::{Cluster, Part};
use crate::report::handover::{File, Settings, files, page};
use crate::report::text::labelled;

pub(super) fn handover(context: &Context, arguments: &Handover) -> Result<Exit, Failure> {
    let settings = Settings {
        binary: unquoted("--binary", &arguments.binary)?,
        textfiles: unquoted("--textfiles", &arguments.textfiles)?,
    };
    let target = context.target()?;
    if arguments.out.is_some() && target.disk.is_live() {
        // The units start it as root. Once `/tmp` has been cleaned, any user can create a file with its path there.
        let binary = Path::new(&settings.binary);
        target.disk.refuse_others_along(binary)?;
        config::refuse_foreign_place(binary)?;
    }
    let (inventory, cluster) = look(&target)?;
    let parts = parts(&arguments.only, &cluster)?;
    let made = match &arguments.out {
        Some(out) => write_files(context, out, &files(&cluster, &settings, &parts))?,
        None => Vec::new(),
    };
    if context.json() {
        let payload = json!({ "files": made, "ends": cluster.ends });
        let changed = !made.is_empty();
        context.answer("handover", Some(&inventory), changed, payload);
    } else if arguments.out.is_some() {
        list(context, &made);
    } else {
        stdout(&page(&cluster));
    }
    Ok(Exit::Done)
}

fn write_files(context: &Context, out: &Path, files: &[File]) -> Result<Vec<Made>, Failure> {
    // Units run as root, and workloads are created from manifests.
    config::refuse_foreign_place(out)?;
    if context.global.check {
        refuse_taken(out, files)?;
        return Ok(made(out, files));
    }
    Ok(write(out, files)?)
}

fn list(context: &Context, made: &[Made]) {
    for Made { path, what, .. } in made {
        stdout(&format!("{}\n", path.to_string_lossy()));
        stdout(&labelled("   ", "   ", what));
    }
    if context.global.check {
        stdout("nothing was written (--check)\n");
    }
}

/// The parts that `--only` names, else all that fit the layout.
fn parts(asked: &[HandoverPart], cluster: &Cluster) -> Result<Vec<Part>, Failure> {
    if asked.is_empty() {
        let fit = |part: &Part| part.fits(cluster).is_ok();
        return Ok(Part::ALL.into_iter().filter(fit).collect());
    }
    let part = |asked: &HandoverPart| {
        let part = part_of(*asked);
        part.fits(cluster).map(|()| part).map_err(|why| {
            let text = format!("`{}` does not fit: {why}", part.name());
            Failure::new(Exit::Refused, text, "leave it out of --only")
        })
    };
    asked.iter().map(part).collect()
}

fn part_of(asked: HandoverPart) -> Part {
    match asked {
        HandoverPart::Alerts => Part::Alerts,
        HandoverPart::Calendar => Part::Calendar,
        HandoverPart::CertManager => Part::CertManager,
        HandoverPart::Ics => Part::Reminders,
        HandoverPart::Kubeadm => Part::Kubeadm,
        HandoverPart::Renewal => Part::Renewal,
        HandoverPart::Timer => Part::Timer,
    }
}

/// Checks that a path can be written into systemd units without quotes.
fn unquoted(flag: &str, path: &str) -> Result<String, Failure> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._+@-".contains(c);
    if path.starts_with('/') && path.chars().all(is_plain) {
        return Ok(path.to_owned());
    }
    let text = format!("{flag} {path} is not an absolute path of letters, digits and . _ + @ -");
    Err(Failure::usage(text, format!("{flag} /PATH")))
}

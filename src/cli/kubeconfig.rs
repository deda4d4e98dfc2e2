//! `kubeconfig`: lists kubeconfigs, updates copies, creates kubeconfigs for users.

use std::path::{Path, PathBuf};

use serde_json::json;

use crate::cli::args::{Calendar, KubeconfigCommand, UserArgs};
use crate::cli::break_glass;
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::execution::ask;
use crate::cli::exit::Exit;
use crate::cli::granted::{absolute, new_kubeconfig, refuse_taken, with_options, write_calendar};
use crate::cli::terminal::{document, is_stdout_readable_by_others, stderr, stdout, warning};
use crate::diagnose::defect::RenewBefore;
use crate::ops::access;
use crate::ops::access::refresh;
use crate::ops::access::refresh::{Copied, CopyState, Deed, Refreshed, Users};
use crate::ops::access::user;
use crate::ops::access::user::{MASTERS, Made, UserRequest};
use crate::pki::cert::Cert;
use crate::pki::name::{Shown as _, printable, printable_path};
use crate::pki::utc::Utc;
use crate::report::ics::Event;
use crate::report::{kubeconfigs, text};

pub(super) fn kubeconfig(context: &Context, command: &KubeconfigCommand) -> Result<Exit, Failure> {
    match command {
        KubeconfigCommand::List { files } => list(context, files),
        KubeconfigCommand::Refresh {
            users,
            readmit,
            calendar,
        } => refresh(context, (users, *readmit), calendar),
        KubeconfigCommand::User(args) => user(context, args),
        KubeconfigCommand::BreakGlass(args) => break_glass::break_glass(context, args),
    }
}

fn list(context: &Context, files: &[PathBuf]) -> Result<Exit, Failure> {
    // Like a login, this sends what a kubeconfig names to the server that it names.
    files
        .iter()
        .try_for_each(|file| config::refuse_foreign(file))?;
    let files: Result<Vec<PathBuf>, Failure> = files.iter().map(|file| absolute(file)).collect();
    let target = context.target()?;
    let (inventory, rows) =
        access::kubeconfigs::list(&target, &files?, RenewBefore::of_layout(&target.profile))?;
    if context.json() {
        let payload = json!({ "kubeconfigs": rows });
        context.answer("kubeconfig", Some(&inventory), false, payload);
    } else {
        stdout(&kubeconfigs::table(&rows, &context.painter));
    }
    Ok(Exit::Done)
}

fn refresh(
    context: &Context,
    (others, readmit): (&[String], bool),
    calendar: &Calendar,
) -> Result<Exit, Failure> {
    let target = context.target()?;
    let mut readmitted = if readmit { others.to_vec() } else { Vec::new() };
    let mut names = others.to_vec();
    // On a mounted disk, the sudo user of this machine has no home directory.
    if target.disk.is_live() {
        // Nor has one that only a directory service knows.
        let accounts = target.disk.accounts()?;
        let is_known = |user: &String| accounts.iter().any(|account| account.name == *user);
        let operator = Context::sudo_user().filter(is_known);
        names.extend(operator.clone());
        readmitted.extend(operator);
    }
    let users = Users {
        names: &names,
        readmitted: &readmitted,
    };
    let _lock = target.lock()?;
    let mut done = refresh::refresh(&target, users, Deed::Look)?;
    let due = done.copies.iter().any(|copy| copy.state == CopyState::Due);
    if due && !context.global.check {
        if !context.global.yes && context.can_ask() {
            stderr(&copies_text(context, &done));
        }
        ask(context, "Refresh these copies?")?;
        refuse_taken(calendar)?;
        done = with_options(context, None, |options| {
            Ok(refresh::refresh(&target, users, Deed::Write(options))?)
        })?;
        let user = done.leaf.subject.common_name().unwrap_or_default();
        write_reminder(calendar, &done.leaf, &user, done.inventory.at)?;
    }
    let is = |state| done.copies.iter().any(|copy: &Copied| copy.state == state);
    if context.json() {
        let payload = json!({
            "run_id": done.run,
            "source": done.source,
            "not_after": done.leaf.not_after,
            "copies": done.copies,
            "diff": done.diff,
        });
        let changed = is(CopyState::Refreshed) || is(CopyState::Due);
        context.answer("kubeconfig", Some(&done.inventory), changed, payload);
    } else {
        stdout(&copies_text(context, &done));
        if context.global.diff {
            stdout(&text::diff(&done.diff, &context.painter));
        }
    }
    Ok(if is(CopyState::Failed) {
        Exit::Stuck
    } else {
        Exit::Done
    })
}

/// One line per copy.
fn copies_text(context: &Context, done: &Refreshed) -> String {
    let mut out = format!(
        "{} has a credential that is valid until {}\n",
        printable_path(&done.source),
        done.leaf.not_after
    );
    for copy in &done.copies {
        let label = match copy.state {
            CopyState::Absent => "absent",
            CopyState::Current => "current",
            CopyState::Due => "due",
            CopyState::Failed => "failed",
            CopyState::LeftAlone => "left alone",
            CopyState::Refreshed => "refreshed",
        };
        let path = copy.path.shown();
        let what = match (&copy.before, &copy.kept) {
            (Some(before), Some(kept)) => {
                format!(
                    "{path}, which was valid until {before}; the old file is {}",
                    kept.shown()
                )
            },
            (Some(before), None) => format!("{path}: {}; valid until {before}", copy.why),
            _ => format!("{path}: {}", copy.why),
        };
        let label = format!("{label:<10}");
        out.push_str(&text::labelled(&label, &label, &printable(&what)));
    }
    if let Some(run) = &done.run {
        out.push_str(&format!("run     {run}\n"));
    }
    if context.global.check && done.copies.iter().any(|copy| copy.state == CopyState::Due) {
        out.push_str("nothing was changed (--check)\n");
    }
    out
}

fn user(context: &Context, args: &UserArgs) -> Result<Exit, Failure> {
    if context.json() && args.out.is_none() {
        let text = "a kubeconfig contains a private key, which is not printed in JSON";
        return Err(Failure::usage(text, "--out FILE"));
    }
    if args.client_name.is_empty() || args.client_name.len() > 256 {
        return Err(Failure::usage("the user needs a name", "--client-name CN"));
    }
    let seconds = config::validity(&args.validity)?;
    if seconds < 600 {
        let text = "the validity must be at least 10 minutes";
        return Err(Failure::usage(text, "--validity 365d"));
    }
    let out = args.out.as_deref().map(new_kubeconfig).transpose()?;
    let target = context.target()?;
    let _lock = target.lock()?;
    refuse_taken(&args.calendar)?;
    let wish = UserRequest {
        name: &args.client_name,
        groups: Some(args.org.as_slice()).filter(|groups| !groups.is_empty()),
        seconds,
        out: out.as_deref(),
    };
    if args.org.iter().any(|group| group == MASTERS) {
        let why = "system:masters bypasses authorization: this certificate has all rights until it expires";
        warning(why);
    }
    if context.global.check {
        if context.json() {
            let payload = json!({ "user": args.client_name, "groups": args.org, "path": out });
            context.answer("kubeconfig", None, true, payload);
        } else {
            stdout("nothing was created (--check)\n");
        }
        return Ok(Exit::Done);
    }
    if out.is_none() && is_stdout_readable_by_others() {
        let text = "stdout is a file in which other users could read the key";
        let hint = "let rescue-kit create the file: --out FILE";
        return Err(Failure::new(Exit::Refused, text, hint));
    }
    let made = with_options(context, None, |options| {
        Ok(user::make_user(&target, &wish, options)?)
    })?;
    let reminded = write_reminder(
        &args.calendar,
        &made.cert,
        &args.client_name,
        made.inventory.at,
    );
    // With JSON, the error is the only answer.
    if reminded.is_ok() || !context.json() {
        print_made(context, args, &made, out.as_deref());
    }
    reminded.map(|()| Exit::Done)
}

fn print_made(context: &Context, args: &UserArgs, made: &Made, out: Option<&Path>) {
    if context.json() {
        let payload = json!({
            "run_id": made.run,
            "path": out,
            "user": args.client_name,
            "groups": made.groups,
            "not_after": made.cert.not_after,
            "capped": made.capped,
            "serial": made.cert.serial_hex(),
        });
        return context.answer("kubeconfig", Some(&made.inventory), true, payload);
    }
    match out {
        Some(path) => stdout(&format!("{}\n", path.to_string_lossy())),
        None => document(&made.text),
    }
    if !context.global.quiet {
        let groups = match made.groups.as_slice() {
            [] => "no group".to_owned(),
            groups => printable(&groups.join(", ")),
        };
        let cut = if made.capped {
            ", the end of the CA"
        } else {
            ""
        };
        stderr(&format!(
            "{}, {groups}, until {}{cut}\nrun     {}\n",
            printable(&args.client_name),
            made.cert.not_after,
            made.run
        ));
    }
}

/// Writes a calendar entry for the expiry of a client certificate.
fn write_reminder(calendar: &Calendar, cert: &Cert, user: &str, now: Utc) -> Result<(), Failure> {
    let entry = Event {
        id: &cert.serial_hex(),
        at: cert.not_after,
        written: now,
        summary: &format!("The Kubernetes credential of {} expires", printable(user)),
        description: "Before that: rescue-kit run, then rescue-kit kubeconfig refresh",
        warn: &[30 * Utc::DAY],
    };
    let remedy = format!("note that it ends at {}", cert.not_after);
    write_calendar(calendar, &entry, remedy.into())
}

//! The command `kubeconfig break-glass`: gives temporary access when no administrator can log in, and revokes it.

use std::path::{Path, PathBuf};

use serde_json::json;

use crate::apply::run_dir;
use crate::cli::args::{BreakGlassArgs, Calendar};
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::execution::{
    ask, audit_key, refuse_signing_for_copy, refuse_signing_on_foreign_disk, warn_of_copied_records,
};
use crate::cli::exit::Exit;
use crate::cli::granted::{absolute, new_kubeconfig, refuse_taken, with_options, write_calendar};
use crate::cli::terminal::{document, stderr, stdout, warning};
use crate::diagnose::remedy::Remedy;
use crate::host::clock;
use crate::host::fs::rights::NOBODY;
use crate::host::fs::{Disk, Rights, StoreError};
use crate::node::temporary_access::{self, Grant, NAMESPACE, Terms};
use crate::ops::access::break_glass;
use crate::ops::access::break_glass::{AccessMethod, AccessRequest, Given};
use crate::ops::access::granting::LONGEST;
use crate::ops::access::mint::EXPLANATION;
use crate::ops::access::revoke;
use crate::ops::access::revoke::Taken;
use crate::ops::failure::AccessError;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::digest::Digest;
use crate::pki::name::{is_object_name, printable};
use crate::report::ics::Event;
use crate::report::text::labelled;

/// How many seconds before the access expires the calendar reminds the operator.
const WARN: i64 = 600;

pub(super) fn break_glass(context: &Context, args: &BreakGlassArgs) -> Result<Exit, Failure> {
    if !is_object_name(&args.role) {
        let text = format!(
            "`{}` is not a valid ClusterRole name",
            printable(&args.role)
        );
        return Err(Failure::usage(text, "--role view"));
    }
    if args.print {
        return print(context, args);
    }
    match &args.revoke {
        Some(run) => revoke(
            context,
            args,
            Some(run.as_str()).filter(|run| !run.is_empty()),
        ),
        None => give(context, args),
    }
}

/// The kubeconfig of `--with`. It can name any file of this machine as the token, and the server that gets it.
fn kubeconfig(args: &BreakGlassArgs) -> Result<Option<PathBuf>, Failure> {
    let with = args.with.as_deref().map(absolute).transpose()?;
    with.as_deref().map_or(Ok(()), config::refuse_foreign)?;
    Ok(with)
}

/// `--revoke` deletes the file while `KUBECONFIG` still names it. In `/tmp`, any user could then make one that runs his program.
fn refuse_shared(out: &Path) -> Result<(), StoreError> {
    match Disk::open(Path::new("/"))?.rights_in(out.parent().unwrap_or(out))? {
        Rights::User { uid: NOBODY, .. } => Err(StoreError::Others {
            path: out.to_path_buf(),
            uid: NOBODY,
        }),
        _ => Ok(()),
    }
}

fn give(context: &Context, args: &BreakGlassArgs) -> Result<Exit, Failure> {
    let with = kubeconfig(args)?;
    let out = args.out.as_deref().map(new_kubeconfig).transpose()?;
    out.as_deref().map_or(Ok(()), refuse_shared)?;
    let wanted = AccessRequest {
        role: &args.role,
        seconds: config::seconds(&args.validity)?,
        way: access_method(args, with.as_deref())?,
        lasting: args.token_secret,
        out: out.as_deref(),
    };
    if args.mint_token && !context.global.quiet {
        stderr(&labelled("note:", "note:", EXPLANATION));
    }
    let target = context.target()?;
    let _lock = target.lock()?;
    refuse_taken(&args.calendar)?;
    refuse_signing_on_foreign_disk(&target, args.sign_key.as_deref())?;
    if !agreed(context, &target, &wanted)? {
        return Ok(Exit::Done);
    }
    let sign_key = audit_key(context, args.sign_key.as_deref())?;
    let given = with_options(context, sign_key.as_ref(), |options| {
        break_glass::break_glass(&target, &wanted, options).map_err(explain)
    })?;
    let reminded = write_reminder(&args.calendar, &given);
    // With JSON, the error is the only answer.
    if reminded.is_ok() || !context.json() {
        print_given(context, &given);
    }
    reminded.map(|()| Exit::Done)
}

fn print_given(context: &Context, given: &Given) {
    if context.json() {
        let payload = json!({
            "run_id": given.run,
            "grant": given.grant,
            "seen_as": given.seen,
            "how": given.how,
            "audit": { "path": given.evidence, "sha256": given.audit.sha256, "signer": given.audit.fingerprint },
        });
        context.answer("break-glass", Some(&given.inventory), true, payload);
    } else {
        stdout(&summary(given));
    }
}

/// Writes a calendar entry for the end of the access, if it has one.
fn write_reminder(calendar: &Calendar, given: &Given) -> Result<(), Failure> {
    let Some(end) = given.grant.not_after else {
        return Ok(());
    };
    let entry = Event {
        id: &given.run,
        at: end,
        written: given.inventory.at,
        summary: &format!("Break-glass access {} ends", given.run),
        description: &format!("rescue-kit kubeconfig break-glass --revoke {}", given.run),
        warn: &[WARN],
    };
    write_calendar(calendar, &entry, Remedy::Revoke(given.run.clone()))
}

/// Asks for consent. With `--check`, only prints the access that would be given, and returns false.
fn agreed(context: &Context, target: &Target, wanted: &AccessRequest) -> Result<bool, Failure> {
    if context.global.yes && !context.global.check {
        return Ok(true);
    }
    let (inventory, grant, how) =
        break_glass::rehearse_break_glass(target, wanted).map_err(explain)?;
    let terms = terms(&grant, &how);
    if !context.global.check {
        if context.can_ask() {
            stderr(&terms);
        }
        ask(context, "Create this temporary access?")?;
        return Ok(true);
    }
    if context.json() {
        let payload = json!({ "grant": grant, "how": how });
        context.answer("break-glass", Some(&inventory), true, payload);
    } else {
        stdout(&format!("{terms}nothing was made (--check)\n"));
    }
    Ok(false)
}

/// The access method that the flags select.
fn access_method<'a>(
    args: &'a BreakGlassArgs,
    with: Option<&'a Path>,
) -> Result<AccessMethod<'a>, Failure> {
    if let Some(with) = with {
        return Ok(AccessMethod::With(with));
    }
    let Some(account) = args.service_account.as_deref().filter(|_| args.mint_token) else {
        return Ok(AccessMethod::Best);
    };
    let parts = account.split_once('/');
    let named = parts.filter(|(namespace, name)| is_object_name(namespace) && is_object_name(name));
    let uid = args.uid.as_deref();
    let (namespace, name) = named.ok_or_else(|| {
        let text = format!("`{}` is not a ServiceAccount name", printable(account));
        Failure::usage(text, "--service-account NAMESPACE/NAME")
    })?;
    if uid.is_some_and(|uid| !is_object_name(uid)) {
        return Err(Failure::usage(
            "the value of --uid is not a valid UID",
            "--uid UID",
        ));
    }
    Ok(AccessMethod::Mint(namespace, name, uid))
}

/// Explains `--mint-token` if no other access method is left.
fn explain(error: AccessError) -> Failure {
    let failure = Failure::from(error);
    if failure.ending.remedy == Remedy::MintToken {
        stderr(&labelled("note:", "note:", EXPLANATION));
    }
    failure
}

/// Describes the access, for the question and the result.
fn terms(grant: &Grant, how: &str) -> String {
    let role = grant.role.as_ref();
    let role = role.map_or_else(
        || "use its existing permissions".to_owned(),
        |role| format!("use the ClusterRole {role} in the whole cluster"),
    );
    let end = grant
        .not_after
        .map_or_else(|| "it is revoked".to_owned(), |end| end.to_string());
    let lines = [
        ("user   ", grant.user.clone()),
        ("may    ", role),
        ("until  ", end),
        ("by     ", how.to_owned()),
    ];
    lines
        .iter()
        .map(|(label, text)| labelled(label, label, &printable(text)))
        .collect()
}

fn summary(given: &Given) -> String {
    let path = given
        .grant
        .kubeconfig
        .as_deref()
        .unwrap_or_else(|| Path::new(""));
    let lines = [
        (
            "seen as",
            given
                .seen
                .clone()
                .unwrap_or_else(|| given.grant.user.clone()),
        ),
        ("run    ", given.run.clone()),
        ("audit  ", given.evidence.display().to_string()),
        ("signer ", given.audit.fingerprint.clone()),
        (
            "revoke ",
            format!("rescue-kit kubeconfig break-glass --revoke {}", given.run),
        ),
        (
            "use    ",
            format!("export KUBECONFIG={}", crate::pki::name::quoted_path(path)),
        ),
    ];
    let rest = lines
        .iter()
        .map(|(label, text)| labelled(label, label, &printable(text)));
    format!(
        "{}{}",
        terms(&given.grant, &given.how),
        rest.collect::<String>()
    )
}

/// Prints the manifest for an administrator to apply. Needs neither a node nor a network.
fn print(context: &Context, args: &BreakGlassArgs) -> Result<Exit, Failure> {
    let seconds = config::seconds(&args.validity)?;
    let now = clock::system_now();
    let name = run_dir::name(now);
    let name = name.map_err(|error| Failure::new(Exit::Refused, error.to_string(), "try again"))?;
    let terms = Terms {
        role: &args.role,
        run: &name,
        until: (!args.token_secret).then(|| now.plus(seconds.min(LONGEST))),
    };
    let documents = terms.for_account(args.token_secret);
    let texts: Vec<&str> = documents
        .iter()
        .map(|object| object.text.as_str())
        .collect();
    let manifest = texts.join("---\n");
    if context.json() {
        let payload = json!({ "manifest": manifest });
        context.answer("break-glass", None, false, payload);
        return Ok(Exit::Done);
    }
    document(&manifest);
    let account = temporary_access::account(&name);
    // Whoever applies it has his own kubeconfig, often on another machine.
    let kubectl = "kubectl --kubeconfig KUBECONFIG";
    let token = if args.token_secret {
        format!(
            "{kubectl} -n {NAMESPACE} get secret {account} -o jsonpath='{{.data.token}}' | base64 -d"
        )
    } else {
        let seconds = seconds.min(LONGEST);
        format!("{kubectl} -n {NAMESPACE} create token {account} --duration {seconds}s")
    };
    // kubectl applies whatever somebody has added to the file on its way.
    let digest = Digest::of(manifest.as_bytes());
    stderr(&format!(
        "sha256   {digest}\ncompare  sha256sum FILE\napply    {kubectl} apply -f FILE\ntoken    {token}\nrevoke   {kubectl} delete -f FILE\n"
    ));
    Ok(Exit::Done)
}

fn revoke(context: &Context, args: &BreakGlassArgs, run: Option<&str>) -> Result<Exit, Failure> {
    let with = kubeconfig(args)?;
    let target = context.target()?;
    let _lock = target.lock()?;
    let standing = runs::left_open(&target)?.standing;
    let chosen = standing
        .iter()
        .filter(|one| run.is_none_or(|run| one.run == run));
    let chosen: Vec<_> = chosen.collect();
    if context.global.check || chosen.is_empty() && run.is_none() {
        if context.json() {
            let payload = json!({ "standing": chosen });
            context.answer("break-glass", None, !chosen.is_empty(), payload);
        } else {
            let now = target.look.now;
            let lines = chosen
                .iter()
                .map(|one| format!("{}: {}\n", one.run, printable(&one.text(now))));
            stdout(&lines.collect::<String>());
            stdout(if chosen.is_empty() {
                "nothing to revoke\n"
            } else {
                "nothing was revoked (--check)\n"
            });
        }
        return Ok(Exit::Done);
    }
    refuse_signing_for_copy(&target, args.sign_key.as_deref())?;
    ask(
        context,
        &format!("Revoke {} temporary access(es)?", chosen.len()),
    )?;
    let sign_key = audit_key(context, args.sign_key.as_deref())?;
    let taken = with_options(context, sign_key.as_ref(), |options| {
        Ok(revoke::revoke(&target, run, with.as_deref(), options)?)
    })?;
    warn_of_copied_records(&target);
    if context.json() {
        let payload = json!({ "revoked": taken });
        context.answer("break-glass", None, true, payload);
    } else {
        stdout(&taken.iter().map(revoked).collect::<String>());
        if std::env::var_os("KUBECONFIG")
            .is_some_and(|named| !std::env::split_paths(&named).any(|path| path.exists()))
        {
            warning(
                "the file in KUBECONFIG is gone; name another one, or kubectl asks a port that any user can open",
            );
        }
    }
    Ok(Exit::Done)
}

fn revoked(taken: &Taken) -> String {
    let line = |label: &str, text: &str| labelled(label, label, &printable(text));
    let mut out = line(
        "revoked",
        &format!(
            "{} of the run {}",
            taken.standing.grant.user, taken.standing.run
        ),
    );
    out.extend(taken.removed.iter().map(|path| line("  gone ", path)));
    out.extend(taken.seen.iter().map(|seen| line("  seen ", seen)));
    out
}

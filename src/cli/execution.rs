//! Asks for consent to a plan, executes it and reports the result: for every command that changes the node.

use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::apply::Archive;
use crate::apply::journal::{Converged, Copied, Meter, RunEnd};
use crate::apply::run_dir::{self, Run};
use crate::cli::args::{Global, Keeping};
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::{Failure, meant};
use crate::cli::exit::Exit;
use crate::cli::secret;
use crate::cli::signals;
use crate::cli::terminal::progress::Progress;
use crate::cli::terminal::prompt;
use crate::cli::terminal::question::InputClosed;
use crate::cli::terminal::question::Reply;
use crate::cli::terminal::{stderr, stdout, warning};
use crate::host::clock::Stopwatch;
use crate::node::inventory::{Inventory, Scope};
use crate::node::live_state::{Check, Outcome};
use crate::node::location::Place;
use crate::node::profile::builtin;
use crate::ops::failure::RescueError;
use crate::ops::rescue;
use crate::ops::rescue::Done;
use crate::ops::run_options::RunOptions;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::digest::Digest;
use crate::pki::file_signature::{AuditKey, SignError};
use crate::pki::name::{Shown as _, printable_path, quoted, quoted_path, word};
use crate::plan::diff::{self, Diff};
use crate::plan::step::{Commit, Remaining, StepId};
use crate::plan::{Plan, Policy};
use crate::report::{self, text};
use crate::verify::verdict::{Verdict, Word, judge, of_running, open_keys};
use crate::verify::{self, Verification};

const WITHOUT_KEY: &str = "repeat the command without --sign-key and RESCUE_KIT_SIGN_KEY; for a new run, you can keep the records outside of the copy with an absolute --state-dir";

/// Applies a plan that the operator agreed to.
pub(super) fn carry_out(
    context: &Context,
    target: &Target,
    inventory: &Inventory,
    plan: Plan,
    keeping: &Keeping,
    archive: Archive,
) -> Result<Exit, Failure> {
    let done = execute(context, target, inventory, plan, keeping, archive)??;
    Ok(finish(context, &done))
}

/// Applies a plan. The caller handles the [`RescueError`].
pub(super) fn execute(
    context: &Context,
    target: &Target,
    inventory: &Inventory,
    plan: Plan,
    keeping: &Keeping,
    archive: Archive,
) -> Result<Result<Done, RescueError>, Failure> {
    refuse_signing_on_foreign_disk(target, keeping.sign_key.as_deref())?;
    let steps = plan.steps();
    with_options(context, keeping, steps, |options| {
        rescue::execute(target, inventory, plan, options, archive)
    })
}

/// Shows a plan and asks for consent. The operator can ask for the differences first.
pub(super) fn consent(
    context: &Context,
    inventory: &Inventory,
    plan: &Plan,
) -> Result<(), Failure> {
    if context.global.yes {
        return Ok(());
    }
    if !context.can_ask() {
        let text = "this changes files, and there is no terminal to ask on";
        return Err(Failure::usage(
            text,
            "--yes to do it, --check to see what would be done",
        ));
    }
    signals::catch()?;
    let interview = context.interview();
    let items = ["no, change nothing", "yes, do it", "explain: what differs"].map(str::to_owned);
    // The items, a blank line, the question and the prompt.
    let below = items.len() + 3;
    let shown = |text: &str| interview.show(text, below).map_err(silence);
    shown(&text::plan(plan, inventory, &context.painter))?;
    loop {
        stderr("\nApply this plan?\n");
        match interview.choose(&items).map_err(silence)? {
            Reply::Given(1) => return Ok(()),
            Reply::Given(2) => {
                let differs = diff::planned(inventory, plan);
                shown(&text::diff(&differs, &context.painter))?;
            },
            Reply::Given(_) | Reply::Back | Reply::Quit => return Err(declined()),
        }
    }
}

/// Reports that there is nothing to do. If the node does not work all the same, the last words say so, and why. The certificates
/// of a copy that the operator did not ask for may have expired.
pub(super) fn nothing(
    context: &Context,
    target: &Target,
    inventory: &Inventory,
    is_asked: impl Fn(&str) -> bool,
    remaining: &[Remaining],
) -> Exit {
    without_run(context, target, inventory, is_asked, remaining, false)
}

/// The same after a controller renewed all that was due, so that this run has nothing to undo and no audit.
pub(super) fn done_elsewhere(
    context: &Context,
    target: &Target,
    inventory: &Inventory,
    policy: &Policy,
) -> Exit {
    without_run(
        context,
        target,
        inventory,
        |id| policy.selects(id),
        &[],
        true,
    )
}

fn without_run(
    context: &Context,
    target: &Target,
    inventory: &Inventory,
    is_asked: impl Fn(&str) -> bool,
    remaining: &[Remaining],
    changed: bool,
) -> Exit {
    let fails =
        |check: &Check| matches!(check.outcome, Outcome::Fail(_)) && is_asked(&check.subject);
    let has_open_key = open_keys(inventory).next().is_some();
    let of_files = inventory.live.is_none().then(|| verify::verify(inventory));
    // Of files, only those count for which the operator asked.
    let may_fail = of_files
        .as_ref()
        .is_none_or(|seen| seen.checks.iter().any(fails));
    let verdict = match &of_files {
        None => of_running(inventory, &target.profile),
        Some(seen) => {
            (may_fail || has_open_key).then(|| judge(seen, inventory, &target.profile, None))
        },
    };
    // Then nobody knows whether a component still has to be restarted.
    let is_hidden = inventory
        .live
        .iter()
        .any(|live| live.hiding().next().is_some());
    let is_broken = |verdict: &Verdict| verdict.word == Word::DoesNotWork || is_hidden;
    // A node that waits for a quorum says so, but succeeds: the next node must begin.
    let said = verdict
        .filter(|verdict| is_broken(verdict) || verdict.scope == Scope::Local || has_open_key);
    if context.json() {
        let payload = Report {
            verdict: said.as_ref(),
            next: remaining.to_vec(),
            ..Report::default()
        };
        context.answer("run", Some(inventory), changed, payload);
    } else if !context.global.quiet || said.is_some() || !remaining.is_empty() {
        let paint = &context.painter;
        stdout(if changed {
            "nothing else to do\n"
        } else {
            "nothing to do\n"
        });
        stdout(&text::remaining(remaining, inventory.scope, paint));
        if let Some(verdict) = &said {
            stdout(&format!("\n{}", report::verdict::verdict(verdict, paint)));
        }
    }
    if may_fail && said.as_ref().is_some_and(is_broken) {
        Exit::Attention
    } else {
        Exit::Done
    }
}

/// Asks a yes-or-no question before a change.
pub(super) fn ask(context: &Context, question: &str) -> Result<(), Failure> {
    if context.global.yes {
        return Ok(());
    }
    if !context.can_ask() {
        let text = "this changes files, and there is no terminal to ask on";
        return Err(Failure::usage(text, "--yes to do it"));
    }
    if prompt::confirm(question) {
        Ok(())
    } else {
        Err(declined())
    }
}

pub(super) fn declined() -> Failure {
    Failure::new(Exit::Declined, "declined; nothing was changed", "")
}

/// Checks that the named run exists.
pub(super) fn chosen(target: &Target, name: &str) -> Result<String, Failure> {
    let known = runs::run_names(target)?;
    if run_dir::is_name(name) && known.iter().any(|known| known == name) {
        return Ok(name.to_owned());
    }
    let hint = meant(
        name,
        known.iter().map(String::as_str),
        "rescue-kit runs list",
    );
    let text = format!("there is no run `{name}`");
    Err(Failure::new(Exit::Refused, text, hint))
}

/// Calls `act` with the options of a run. Signals are caught and progress is shown.
pub(super) fn with_options(
    context: &Context,
    keeping: &Keeping,
    steps: usize,
    act: impl FnOnce(&RunOptions) -> Result<Done, RescueError>,
) -> Result<Result<Done, RescueError>, Failure> {
    let sign_key = audit_key(context, keeping.sign_key.as_deref())?;
    let readers = secret::readers(context, &keeping.copies)?;
    if keeping.backup_to.is_some() {
        secret::refuse_unused_passphrase(&keeping.copies)?;
    }
    let backup_to = secret::elsewhere(keeping.backup_to.as_deref(), readers.as_ref())?;
    signals::catch()?;
    let progress = Progress::new(context.progress(), steps);
    let done = act(&RunOptions {
        metadata: context.run_metadata(),
        backup_to,
        backup_etcd: keeping.copies.backup_etcd,
        sign_key: sign_key.as_ref(),
        stop: &signals::before_step,
        tell: &|event| progress.event(&event),
        deadline: config::deadline(context.global)?,
        despite_nodes: false,
        // The run's time does not include the time that the operator took to answer.
        watch: if context.global.yes {
            context.watch
        } else {
            Stopwatch::start()
        },
    });
    progress.done();
    Ok(done)
}

/// Refuses to sign an earlier run of a copied tree with the operator's key: its records may be a forged audit of another node.
pub(super) fn refuse_signing_for_copy(target: &Target, key: Option<&Path>) -> Result<(), Failure> {
    if key.is_none() || !target.has_copied_state() {
        return Ok(());
    }
    let text = format!(
        "your key would sign what the copied files in {} say about an earlier run",
        target.state.root().shown()
    );
    Err(Failure::new(Exit::Refused, text, WITHOUT_KEY))
}

/// Judges copied files by the profile of the run that is finished or undone: by now they could seem to have another.
pub(super) fn take_layout_of_run(target: &mut Target, name: &str) -> Result<(), Failure> {
    if target.disk.is_live() || target.disk.is_in_cluster() {
        return Ok(());
    }
    let run = runs::open_run(target, name)?;
    match rescue::recorded_layout(target, &run) {
        Some(profile) if profile.secrets.is_none() && !target.disk.has_secrets() => {
            target.profile = profile;
        },
        // Secrets are opened and checked for one layout.
        Some(profile) if profile.name != target.profile.name => {
            return Err(other_layout(target, &run));
        },
        _ => {},
    }
    if target.disk.has_secrets() && rescue::has_moved(target, &run)? {
        let text =
            format!("these Secrets have another tenant or namespace than the run {name} saw");
        let hint = "do not apply them; export the Secrets again, into a new directory";
        return Err(Failure::new(Exit::Refused, text, hint));
    }
    Ok(())
}

pub(super) fn other_layout(target: &Target, run: &Run) -> Failure {
    let (then, now) = (word(&run.plan.profile), word(&target.profile.name));
    let text = format!("the run had the layout {then}, and these files now have {now}");
    let is_built_in = builtin::text(&run.plan.profile).is_some();
    let named = if is_built_in { &then } else { "FILE" };
    let hint = format!("name the layout of the run: --profile {named}");
    Failure::new(Exit::Refused, text, hint)
}

/// Warns of the audit of an earlier run in a copied tree: the operator would write its signer down as a proof.
pub(super) fn warn_of_copied_records(target: &Target) {
    if target.has_copied_state() {
        let text = "the audit repeats what the copied files say about an earlier run; neither its signer nor its digests prove that";
        warning(text);
    }
}

/// Refuses to sign a new run with the operator's key if its records are on a disk that can change them before the audit is made.
pub(super) fn refuse_signing_on_foreign_disk(
    target: &Target,
    key: Option<&Path>,
) -> Result<(), Failure> {
    if key.is_none() || !target.has_copied_state() {
        return Ok(());
    }
    config::foreign(&runs::place_on_host(target)?)?.map_or(Ok(()), |place| {
        let text = format!("{place}, so the records that your key signs could be exchanged");
        Err(Failure::new(Exit::Refused, text, WITHOUT_KEY))
    })
}

pub(super) fn audit_key(
    context: &Context,
    path: Option<&Path>,
) -> Result<Option<AuditKey>, Failure> {
    let Some(path) = path else { return Ok(None) };
    // Whoever has the key can sign other audits and kits, too.
    let text = secret::own(context, path)?;
    AuditKey::load(&text).map(Some).map_err(|error| {
        let hint = if matches!(error, SignError::Encrypted) {
            &format!(
                "{}; or, for a key in PEM: openssl pkey -in KEY -out ~/plain",
                secret::PLAIN_COPY
            )
        } else {
            "use an unencrypted Ed25519 key: ssh-keygen -t ed25519 -N '' -f FILE"
        };
        Failure::new(Exit::Refused, format!("{} {error}", path.shown()), hint)
    })
}

/// Prints the result.
pub(super) fn finish(context: &Context, done: &Done) -> Exit {
    if context.json() {
        context.answer("run", Some(&done.after), true, Report::of(done));
    } else {
        stdout(&summary(context, done));
    }
    exit_of(done)
}

/// The exit code of a run that has ended, after its result was printed. Reports a request that it could not approve.
pub(super) fn exit_of(done: &Done) -> Exit {
    if !done.is_recovered && done.verdict.word == Word::DoesNotWork {
        return Exit::Stuck;
    }
    let Some((_, step)) = done.converged.iter().find(|(_, step)| step.refused) else {
        return Exit::Done;
    };
    let exit = if done.plan.phases.commit.is_empty() {
        Exit::Attention
    } else {
        Exit::Stuck
    };
    let hint = "see which requests wait: rescue-kit inspect";
    super::report(&Failure::new(exit, step.seen.concat(), hint), None, false);
    exit
}

/// What was done, the checks, the path of the audit report and the remaining steps. The last lines say whether the node works;
/// with `--quiet`, only they follow the first line, unless all is well.
fn summary(context: &Context, done: &Done) -> String {
    let mut out = match done.end {
        RunEnd::Done => format!(
            "issued {} certificates, replaced {} places in {}.{:03} s\n",
            done.plan.phases.stage.len(),
            done.plan.phases.commit.len(),
            done.elapsed_ms / 1000,
            done.elapsed_ms % 1000
        ),
        RunEnd::RolledBack => format!("every file is as it was before the run {}\n", done.run),
    };
    let paint = &context.painter;
    let verdict = report::verdict::verdict(&done.verdict, paint);
    let copy = |Copied { path, sha256 }: &Copied| {
        // The label of a stick can be a part of the path.
        format!("copy    {}\nsha256  {sha256}\n", printable_path(path))
    };
    let copies: String = done.copies.iter().map(copy).collect();
    if context.global.quiet {
        // The operator needs the digest of a copy to restore it elsewhere.
        out.push_str(&copies);
        let is_good = report::verdict::headline(&done.verdict).1 == text::Tone::Good;
        return if is_good { out } else { out + &verdict };
    }
    out.push_str(&text::converged(
        &done.converged,
        done.meter.as_ref(),
        paint,
    ));
    out.push_str(&text::verification(
        &done.verification,
        context.global.verbose > 0,
        paint,
    ));
    if context.global.diff {
        out.push_str(&text::diff(&done.diff, paint));
    }
    out.push_str(&format!("run     {}\n", done.run));
    out.push_str(&format!(
        "audit   {}\n",
        printable_path(&done.path.join(run_dir::AUDIT))
    ));
    out.push_str(&format!("sha256  {}\n", done.audit.sha256));
    out.push_str(&format!("signer  {}\n", done.audit.fingerprint));
    out.push_str(&copies);
    if done.may_undo {
        out.push_str(&format!(
            "undo    rescue-kit{} rollback {}\n",
            target_flags(context.global),
            done.run
        ));
    }
    if done.end == RunEnd::Done {
        let scope = done.verification.scope;
        out.push_str(&text::remaining(&done.plan.remaining, scope, paint));
    }
    out + "\n" + &verdict
}

/// The flags that name the target in a suggested command; empty for `/`.
pub(super) fn target_flags(global: &Global) -> String {
    let mut flags = match (&global.kubeconfig, &global.tenant) {
        (Some(file), Some(tenant)) => format!(
            " --kubeconfig {} --tenant {}",
            quoted_path(file),
            quoted(tenant)
        ),
        _ if global.root.parent().is_none() => String::new(),
        _ => format!(" --root {}", quoted_path(&global.root)),
    };
    let state = quoted_path(&global.state_dir);
    flags.extend((state != "var/lib/rescue-kit").then(|| format!(" --state-dir {state}")));
    let profile = global.profile.as_deref();
    flags.extend(profile.map(|name| format!(" --profile {}", quoted(name))));
    flags
}

/// Says which flags the commands in hints need if this machine is not the target: without them, they would change this machine.
pub(super) fn about_hints(global: &Global) -> Option<String> {
    let flags = target_flags(global);
    let target = if global.kubeconfig.is_some() {
        "control plane"
    } else if global.root.parent().is_none() {
        "node"
    } else {
        "copy"
    };
    (!flags.is_empty()).then(|| format!("commands for this {target} need{flags}"))
}

/// The failure for a signal or a closed terminal before the first change.
pub(super) fn silence(silence: InputClosed) -> Failure {
    let (exit, what) = match silence {
        InputClosed::Gone => (Exit::Signal(1), "the terminal was closed".to_owned()),
        InputClosed::Signal(signal) => {
            (Exit::Signal(signal), format!("stopped by signal {signal}"))
        },
    };
    Failure::new(exit, format!("{what}; nothing was changed"), "")
}

/// The JSON payload of a run.
#[derive(Default, Serialize)]
struct Report<'a> {
    run_id: Option<&'a str>,
    outcome: Option<RunEnd>,
    steps: Vec<Step<'a>>,
    downtime_seconds: f64,
    meter: Option<&'a Meter>,
    processes: Vec<Process<'a>>,
    elapsed_ms: u64,
    backup: Option<PathBuf>,
    /// What the run wrote to other places.
    copies: &'a [Copied],
    audit: Option<Evidence<'a>>,
    verification: Option<&'a Verification>,
    verdict: Option<&'a Verdict>,
    diff: Diff,
    next: Vec<Remaining>,
}

impl<'a> Report<'a> {
    fn of(done: &'a Done) -> Self {
        Self {
            run_id: Some(&done.run),
            outcome: Some(done.end),
            steps: done.plan.phases.commit.iter().map(Step::of).collect(),
            elapsed_ms: done.elapsed_ms,
            backup: Some(done.path.join(run_dir::BACKUP)),
            copies: &done.copies,
            audit: Some(Evidence {
                path: done.path.join(run_dir::AUDIT),
                sha256: done.audit.sha256,
                signer: &done.audit.fingerprint,
                public_key: &done.audit.public,
            }),
            verification: Some(&done.verification),
            verdict: Some(&done.verdict),
            diff: done.diff.clone(),
            next: done.next(),
            downtime_seconds: done.meter.as_ref().map_or(0.0, Meter::down_seconds),
            meter: done.meter.as_ref(),
            processes: done.converged.iter().map(Process::of).collect(),
        }
    }
}

/// A replaced file.
#[derive(Serialize)]
struct Step<'a> {
    id: StepId,
    credential: &'a str,
    at: &'a Place,
    why: &'a str,
}

impl<'a> Step<'a> {
    fn of(commit: &'a Commit) -> Self {
        Self {
            id: commit.id,
            credential: &commit.credential,
            at: &commit.at,
            why: &commit.why,
        }
    }
}

/// The observations of one component.
#[derive(Serialize)]
struct Process<'a> {
    component: &'a str,
    #[serde(flatten)]
    seen: &'a Converged,
}

impl<'a> Process<'a> {
    fn of((component, seen): &'a (String, Converged)) -> Self {
        Self { component, seen }
    }
}

/// The audit report.
#[derive(Serialize)]
struct Evidence<'a> {
    path: PathBuf,
    sha256: Digest,
    signer: &'a str,
    public_key: &'a str,
}

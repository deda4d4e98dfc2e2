//! The commands `run`, `apply`, `resume` and `rollback`.

use std::path::Path;

use crate::apply::journal::Direction;
use crate::cli::args::{ApprovalArgs, Keeping, PolicyArgs};
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::execution::{
    ask, carry_out, chosen, consent, done_elsewhere, execute, finish, nothing,
    refuse_signing_for_copy, take_layout_of_run, warn_of_copied_records, with_options,
};
use crate::cli::exit::Exit;
use crate::cli::terminal::stderr;
use crate::cli::{plan, preview};
use crate::diagnose::finding::Finding;
use crate::diagnose::remedy::Remedy;
use crate::node::inventory::Inventory;
use crate::observe::Depth;
use crate::ops::controller;
use crate::ops::failure::RescueError;
use crate::ops::origin::{self, Kind, Origin};
use crate::ops::rescue;
use crate::ops::run_options::RunOptions;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::name::printable;
use crate::plan::{Plan, Policy, Renewal};
use crate::report::text;

/// How often `run` tries if another process changes a file before the first replacement each time.
const ATTEMPTS: usize = 3;

pub(super) fn run(
    context: &Context,
    policy: &PolicyArgs,
    keeping: &Keeping,
) -> Result<Exit, Failure> {
    let target = context.target()?;
    let policy = config::policy(policy, &target.profile)?;
    rescue(context, &target, &policy, keeping)
}

/// Makes a plan, asks for consent and applies the plan.
pub(super) fn rescue(
    context: &Context,
    target: &Target,
    policy: &Policy,
    keeping: &Keeping,
) -> Result<Exit, Failure> {
    if context.global.check {
        let (inventory, plan) = rescue::plan(target, policy)?;
        plan::note_authorities_that_stay(context, &inventory, policy);
        plan::show(context, &inventory, &plan);
        return Ok(Exit::Done);
    }
    let _lock = target.lock()?;
    rescue::refuse_unfinished(target)?;
    for _ in 1..ATTEMPTS {
        match attempt(context, target, policy, keeping)? {
            Err(RescueError::Overtaken { source, .. }) => {
                say(&format!("{source}; looking and planning again"));
            },
            ended => return Ok(ended?),
        }
    }
    Ok(attempt(context, target, policy, keeping)??)
}

/// Tries once. If the kubelet renews its certificate in the meantime, this returns [`RescueError::Overtaken`], and the next
/// attempt plans with the new certificate.
fn attempt(
    context: &Context,
    target: &Target,
    policy: &Policy,
    keeping: &Keeping,
) -> Result<Result<Exit, RescueError>, Failure> {
    let (inventory, plan) = planned(context, target, policy)?;
    plan::note_authorities_that_stay(context, &inventory, policy);
    if plan.is_empty() {
        return Ok(Ok(nothing(
            context,
            target,
            &inventory,
            |id| policy.selects(id),
            &plan.remaining,
        )));
    }
    consent(context, &inventory, &plan)?;
    if controller_answers(target, &inventory, &plan)? {
        return after_controller(context, target, (&inventory, policy), keeping);
    }
    let done = execute(context, target, &inventory, plan, keeping, &|_| None)?;
    Ok(done.map(|done| finish(context, &done)))
}

/// Asks the controller of the Secrets, if there is one, to renew those that the plan would change.
pub(super) fn controller_answers(
    target: &Target,
    inventory: &Inventory,
    plan: &Plan,
) -> Result<bool, Failure> {
    let managed = controller::managed(target, inventory, plan)?;
    if managed.is_empty() {
        return Ok(false);
    }
    let seconds = controller::PATIENCE.as_secs();
    say(&format!(
        "asking the operator of these Secrets to renew them, for up to {seconds} s"
    ));
    let answered = controller::renew(target, &managed)?;
    if !answered.is_empty() {
        let names = answered.join(", ");
        say(&format!(
            "the operator answered for {names}; what it has changed stays"
        ));
    }
    Ok(!answered.is_empty())
}

/// Renews what the controller of the Secrets left.
fn after_controller(
    context: &Context,
    target: &Target,
    (before, policy): (&Inventory, &Policy),
    keeping: &Keeping,
) -> Result<Result<Exit, RescueError>, Failure> {
    let (inventory, plan) = controller::rest(target, before, policy)?;
    if plan.is_empty() {
        return Ok(Ok(done_elsewhere(context, target, &inventory, policy)));
    }
    // The Secrets have changed since the first plan was shown.
    consent(context, &inventory, &plan)?;
    let done = execute(context, target, &inventory, plan, keeping, &|_| None)?;
    Ok(done.map(|done| finish(context, &done)))
}

fn say(text: &str) {
    let label = "rescue-kit:";
    stderr(&text::labelled(label, label, &printable(text)));
}

/// Makes a plan. If a CA has expired and its key is on the node, asks on a terminal whether to renew the CA.
fn planned(
    context: &Context,
    target: &Target,
    policy: &Policy,
) -> Result<(Inventory, Plan), Failure> {
    let refusals = match rescue::plan(target, policy) {
        Err(RescueError::Refused(refusals)) if context.can_ask() && !context.global.yes => refusals,
        other => return Ok(other?),
    };
    let is_renewable = |refusal: &Finding| refusal.remedy.offers(&Remedy::RenewCa);
    if !refusals.iter().any(is_renewable) {
        return Err(RescueError::Refused(refusals).into());
    }
    stderr(&text::findings(&refusals, &context.painter));
    stderr(
        "A CA can be renewed with its own key. Its name and key stay, so all certificates that it signed\n\
         stay valid. Answer no if the key has leaked: then the cluster needs a new CA.\n",
    );
    ask(context, "Renew the expired CAs with their own keys?")?;
    let policy = Policy {
        renewal: Renewal::Due,
        ..policy.clone()
    };
    Ok(rescue::plan(target, &policy)?)
}

pub(super) fn apply(
    context: &Context,
    file: &Path,
    approval: &ApprovalArgs,
    keeping: &Keeping,
) -> Result<Exit, Failure> {
    let target = context.target()?;
    let bytes = plan::read(file)?;
    let _lock = target.lock()?;
    rescue::refuse_unfinished(&target)?;
    let approval = config::approval(approval, file)?;
    // First, because a forged plan could choose the words and the hints of every other refusal.
    let is_own = |digest| Ok(origin::is_recorded(&target, digest)?);
    let origin = origin::accept((Kind::Plan, file), &bytes, &approval, is_own)?;
    origin::refuse_plan_of_copy(&target, file, &approval)?;
    origin::refuse_earlier_plan(&target, file, &bytes, approval.typed)?;
    let plan = plan::parse(file, &bytes)?;
    // A copied tree can bring a run that says so.
    if !target.has_copied_state() && runs::is_applied(&target, &plan)? {
        if !context.global.quiet {
            stderr(&format!(
                "note: the plan of {} was applied before\n",
                plan.at
            ));
        }
        return Ok(nothing(
            context,
            &target,
            &target.observe(false, Depth::Running)?,
            |id| plan.policy.selects(id),
            &[],
        ));
    }
    let (inventory, plan) = rescue::check_saved_plan(&target, &plan)?;
    if let Origin::Signed(who) = origin {
        context.approved_by(Some(who));
    }
    if plan.is_empty() {
        return Ok(nothing(
            context,
            &target,
            &inventory,
            |id| plan.policy.selects(id),
            &[],
        ));
    }
    if context.global.check {
        plan::show(context, &inventory, &plan);
        return Ok(Exit::Done);
    }
    consent(context, &inventory, &plan)?;
    carry_out(context, &target, &inventory, plan, keeping, &|_| None)
}

/// Finishes a run; without a name, the interrupted one.
pub(super) fn resume(
    context: &Context,
    name: Option<&str>,
    despite_nodes: bool,
    keeping: &Keeping,
) -> Result<Exit, Failure> {
    let mut target = context.target()?;
    let _lock = target.lock()?;
    let name = match name {
        Some(name) => chosen(&target, name)?,
        None => runs::unfinished_run(&target)?.ok_or(RescueError::NoRun("resume"))?,
    };
    take_layout_of_run(&mut target, &name)?;
    end(
        context,
        &target,
        &name,
        Way::Forward { despite_nodes },
        keeping,
    )
}

/// Undoes a run; without a name, the newest. Refuses if that would stop what works, unless `despite_expired` is set, or if another
/// program has changed the files since, unless `overwrite` is set.
pub(super) fn rollback(
    context: &Context,
    name: Option<&str>,
    (despite_expired, overwrite): (bool, bool),
    keeping: &Keeping,
) -> Result<Exit, Failure> {
    let mut target = context.target()?;
    let _lock = target.lock()?;
    let name = match name {
        Some(name) => chosen(&target, name)?,
        None => runs::run_to_undo(&target)?,
    };
    take_layout_of_run(&mut target, &name)?;
    if !despite_expired {
        let flag = if overwrite { " --overwrite" } else { "" };
        rescue::refuse_outage(&target, &name, &format!("rescue-kit rollback {name}{flag}"))?;
    }
    end(context, &target, &name, Way::Back { overwrite }, keeping)
}

/// How to end a run, with the flag that only this direction has.
#[derive(Clone, Copy)]
enum Way {
    Forward { despite_nodes: bool },
    Back { overwrite: bool },
}

fn end(
    context: &Context,
    target: &Target,
    name: &str,
    way: Way,
    keeping: &Keeping,
) -> Result<Exit, Failure> {
    let (way, despite_nodes, overwrite) = match way {
        Way::Forward { despite_nodes } => (Direction::Forward, despite_nodes, false),
        Way::Back { overwrite } => (Direction::Back, false, overwrite),
    };
    refuse_signing_for_copy(target, keeping.sign_key.as_deref())?;
    if context.global.check {
        return preview::resume_or_roll_back(context, target, name, way, overwrite);
    }
    let question = match way {
        Direction::Forward => format!("Finish the run {name}?"),
        Direction::Back => format!("Put back every file as it was before the run {name}?"),
    };
    if keeping.backup_to.is_some() {
        say("--backup-to is not used: only a new run writes a backup");
    }
    let keeping = Keeping {
        sign_key: keeping.sign_key.clone(),
        ..Keeping::default()
    };
    ask(context, &question)?;
    let done = with_options(context, &keeping, 0, |options| {
        let options = &RunOptions {
            despite_nodes,
            ..options.clone()
        };
        if overwrite {
            rescue::roll_back_over(target, name, options)
        } else {
            rescue::resume_or_roll_back(target, name, way, options)
        }
    })??;
    warn_of_copied_records(target);
    Ok(finish(context, &done))
}

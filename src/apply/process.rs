//! Runs steps that stop, start or check processes, and records each in the journal.

use crate::apply::journal::{self, Body, Converged, Direction, Evidence};
use crate::apply::restart::ConvergeError;
use crate::apply::run_dir::Run;
use crate::apply::{ApplyContext, ApplyError, Event, fail, is_holding};
use crate::node::location::Observed;
use crate::plan::step::{ProcessAction, StepId};

/// Stops a unit while its files are replaced, or starts it again.
pub(super) fn hold(
    run: &mut Run,
    context: &ApplyContext,
    id: StepId,
    way: Direction,
) -> Result<(), ApplyError> {
    let lost = || ApplyError::Missing(format!("step {id}"));
    let step = run.plan.hold(id).cloned().ok_or_else(lost)?;
    let actor = context.actor.ok_or_else(lost)?;
    let what = if way == Direction::Forward {
        "hold"
    } else {
        "release"
    };
    // If only files were replaced and are back, the process can go on as if nothing had happened.
    let is_untouched = way == Direction::Back
        && journal::stopped(&run.plan, run.records()).next().is_none()
        && !run
            .plan
            .phases
            .commit
            .iter()
            .any(|step| journal::is_placed(run.records(), step.id));
    begin(run, context, id, way, (&step.who, what, 1))?;
    let acted = match way {
        Direction::Forward => actor.pause(&step),
        Direction::Back => actor.unpause(&step, is_untouched),
    };
    end(run, context, id, way, &step.who, acted)
}

/// Runs a converge step; backwards, makes the component use the old files again.
pub(super) fn converge(
    run: &mut Run,
    context: &ApplyContext,
    id: StepId,
    way: Direction,
) -> Result<(), ApplyError> {
    let lost = || ApplyError::Missing(format!("step {id}"));
    let step = run.plan.converge(id).cloned().ok_or_else(lost)?;
    let actor = context.actor.ok_or_else(lost)?;
    let mut holds = run.plan.phases.hold.iter();
    let held = holds
        .any(|hold| hold.who == step.who && journal::is_held(&run.plan, run.records(), hold.id));
    let what = match (&step.act, way) {
        (_, Direction::Back) | (ProcessAction::Restart, _) => "restart",
        (ProcessAction::Prove(_), _) => "prove",
        (ProcessAction::Approve | ProcessAction::ApproveRequest(_), _) => "approve",
        (ProcessAction::Publish { .. }, _) => "publish",
        (ProcessAction::Settle | ProcessAction::Nodes(_), _) => "watch",
        (ProcessAction::SetAside, _) => "hold",
        (ProcessAction::PutBack, _) => "release",
        (ProcessAction::Start, _) => "start",
        (ProcessAction::Stop, _) => "stop",
    };
    begin(
        run,
        context,
        id,
        way,
        (&step.who, what, step.act.usual_seconds()),
    )?;
    actor.is_holding.set(is_holding(run));
    let acted = actor.act(&step, way, held);
    end(run, context, id, way, &step.who, acted)
}

fn begin(
    run: &mut Run,
    context: &ApplyContext,
    id: StepId,
    way: Direction,
    (who, what, usual): (&str, &'static str, u32),
) -> Result<(), ApplyError> {
    run.append(Body::Intent {
        step: id,
        way,
        before: Observed::Absent,
        temp: String::new(),
    })?;
    fail::point("intent", id, way)?;
    let who = who.to_owned();
    (context.tell)(Event::Converging { who, what, usual });
    Ok(())
}

fn end(
    run: &mut Run,
    context: &ApplyContext,
    id: StepId,
    way: Direction,
    who: &str,
    acted: Result<Converged, ConvergeError>,
) -> Result<(), ApplyError> {
    let acted = acted.and_then(|done| injected(id, way).map(|()| done));
    let step = id;
    match acted {
        Ok(done) => {
            (context.tell)(Event::Converged {
                who: who.to_owned(),
                seen: done.seen.last().cloned().unwrap_or_default(),
                took_ms: done.took_ms,
            });
            let result = Ok(Evidence::Converged(Box::new(done)));
            run.append(Body::Outcome { step, way, result })?;
            fail::point("outcome", id, way)
        },
        Err(ConvergeError::Interrupted(signal)) => Err(ApplyError::Interrupted(signal)),
        Err(error) => {
            let result = Err(error.to_string());
            run.append(Body::Outcome { step, way, result })?;
            Err(ApplyError::Converge(error))
        },
    }
}

/// Fails on request of a test, as if the process had not started again.
fn injected(id: StepId, way: Direction) -> Result<(), ConvergeError> {
    fail::point("act", id, way).map_err(|error| ConvergeError::Control {
        what: "finish",
        who: id.to_string(),
        why: error.to_string(),
    })
}

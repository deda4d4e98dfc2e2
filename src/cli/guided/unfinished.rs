//! The guided rescue after an interrupted run, which must be finished or undone first.

use crate::apply::journal::{self, Direction};
use crate::cli::args::Keeping;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::execution::{self, silence};
use crate::cli::exit::Exit;
use crate::cli::guided::{given, show};
use crate::cli::terminal::question::Reply;
use crate::cli::terminal::{stderr, stdout};
use crate::cli::{inspect, parse};
use crate::diagnose::defect::RenewBefore;
use crate::ops::failure::RescueError;
use crate::ops::inspect::inspect_node;
use crate::ops::rescue;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::name::printable;
use crate::plan::options;
use crate::report::text::{Paint as _, Tone, labelled};

pub(super) fn unfinished(context: &Context, target: &Target, name: &str) -> Result<Exit, Failure> {
    stdout(&progress_text(context, target, name)?);
    let items = [
        "finish the run",
        "undo the run: restore every file",
        "show every problem of the node",
        "quit, leave the run unfinished",
    ]
    .map(str::to_owned);
    let interview = context.interview();
    // Besides the items: the prompt.
    let below = items.len() + 1;
    loop {
        match interview.choose(&items).map_err(silence)? {
            Reply::Given(0) => return take_up(context, name, Direction::Forward),
            Reply::Given(1) => match rescue::refuse_outage(target, name, "") {
                Ok(()) => return take_up(context, name, Direction::Back),
                Err(RescueError::Outage { outage, .. }) => {
                    let text = format!("{outage}; finish the run instead");
                    stderr(&labelled("not undone:", "not undone:", &printable(&text)));
                },
                Err(error) => return Err(error.into()),
            },
            Reply::Given(2) => {
                let renew_before = RenewBefore::of_layout(&target.profile);
                let text =
                    inspect::page(context, &inspect_node(target, renew_before)?, renew_before);
                interview.show(&text, below).map_err(silence)?;
            },
            Reply::Given(_) | Reply::Quit => {
                let later = format!("rescue-kit resume {name}, or: rescue-kit rollback {name}");
                stderr(&labelled(
                    "the run stays unfinished; later:",
                    "the run stays unfinished; later:",
                    &later,
                ));
                return Ok(Exit::Declined);
            },
            Reply::Back => stderr("this is the first question\n"),
        }
    }
}

/// Finishes or undoes the run, like `rescue-kit resume` or `rescue-kit rollback`.
fn take_up(context: &Context, name: &str, way: Direction) -> Result<Exit, Failure> {
    let verb = if way == Direction::Forward {
        "resume"
    } else {
        "rollback"
    };
    let mut words = [verb, name, "--yes"].map(str::to_owned).to_vec();
    words.extend(options::typed(&given(context.global)));
    let words = context.typed(&words);
    let mut target = context.target()?;
    execution::take_layout_of_run(&mut target, name)?;
    let arguments = parse(&words)?;
    let context = Context::new(&arguments.global, &words, true).guided();
    let _lock = target.lock()?;
    let done = execution::with_options(&context, &Keeping::default(), 0, |options| {
        rescue::resume_or_roll_back(&target, name, way, options)
    })??;
    execution::warn_of_copied_records(&target);
    Ok(show(&context, &done))
}

/// Describes the run: its operator, its start, and how many places it has replaced.
fn progress_text(context: &Context, target: &Target, name: &str) -> Result<String, Failure> {
    let run = runs::open_run(target, name)?;
    let records = run.records();
    let commits = &run.plan.phases.commit;
    let placed = commits
        .iter()
        .filter(|step| journal::is_placed(records, step.id))
        .count();
    let who =
        journal::begin(records).map_or_else(String::new, |begin| format!(" by {}", begin.operator));
    let at = records
        .first()
        .map_or_else(String::new, |record| format!(" at {}", record.at));
    let head = format!("the run {name}{who}, started{at}, was interrupted");
    let label = context.painter.paint(Tone::Bad, "unfinished:");
    let mut text = labelled(&label, "unfinished:", &printable(&head));
    let far = format!(
        "{placed} of {} places are replaced; finish or undo this run before any other change",
        commits.len()
    );
    text.push_str(&labelled("  ", "  ", &far));
    text.push('\n');
    Ok(text)
}

//! `--check` for commands that have no plan: `resume`, `rollback`, and commands that only write new files.

use serde_json::json;

use crate::apply::journal::Direction;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::terminal::stdout;
use crate::ops::rescue;
use crate::ops::target::Target;
use crate::pki::name::{Shown as _, printable};

/// Lists the places that `resume` or `rollback` would change.
pub(super) fn resume_or_roll_back(
    context: &Context,
    target: &Target,
    name: &str,
    way: Direction,
    overwrite: bool,
) -> Result<Exit, Failure> {
    let places = rescue::affected_places(target, name, way, overwrite)?;
    if context.json() {
        let payload = json!({ "run_id": name, "way": way, "places": places });
        context.answer("run", None, !places.is_empty(), payload);
        return Ok(Exit::Done);
    }
    let (count, verb) = (places.len(), verb(way));
    stdout(&format!(
        "would {verb} {count} place(s) of the run {name}, in this order\n"
    ));
    for place in &places {
        stdout(&format!("  {}\n", printable(&place.path().shown())));
    }
    stdout("nothing was changed (--check)\n");
    Ok(Exit::Done)
}

/// Refuses `--check` for a command that only writes new files.
pub(super) fn refuse(context: &Context, what: &str) -> Result<(), Failure> {
    if context.global.check {
        let text = format!("--check has nothing to show: {what}");
        return Err(Failure::usage(text, "leave --check out"));
    }
    Ok(())
}

fn verb(way: Direction) -> &'static str {
    match way {
        Direction::Back => "restore",
        Direction::Forward => "finish",
    }
}

//! `runs`: lists runs and deletes the undo data of old ones.

use serde_json::json;

use crate::cli::args::Runs;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::execution;
use crate::cli::exit::Exit;
use crate::cli::preview;
use crate::cli::terminal::stdout;
use crate::ops::csr;
use crate::ops::restore;
use crate::ops::runs;

pub(super) fn runs(context: &Context, command: &Runs) -> Result<Exit, Failure> {
    let target = match command {
        Runs::List | Runs::Prune { .. } => context.target_for_runs()?,
        Runs::Abandon { .. } => context.target()?,
    };
    match command {
        Runs::List => {
            let runs = runs::summaries(&target)?;
            if context.json() {
                context.answer("runs", None, false, json!({ "runs": runs }));
                return Ok(Exit::Done);
            }
            for run in &runs {
                let operator = run.operator.as_deref().unwrap_or("-");
                let undo = if run.undo { "undo kept" } else { "no undo" };
                stdout(&format!(
                    "{:<26} {:<12} {:>3} issued {:>3} places  {undo}  {}\n",
                    run.run,
                    run.state,
                    run.issued,
                    run.changed,
                    crate::pki::name::printable(operator)
                ));
            }
            if runs.is_empty() {
                stdout("no runs\n");
            }
        },
        Runs::Abandon { run } => {
            preview::refuse(context, "`rescue-kit runs list` shows all runs")?;
            let _lock = target.lock()?;
            let run = execution::chosen(&target, run)?;
            let question =
                format!("Leave the run {run} as it is, neither finished nor rolled back?");
            execution::ask(context, &question)?;
            runs::abandon(&target, &run)?;
            if context.json() {
                context.answer("runs", None, true, json!({ "abandoned": run }));
            } else {
                stdout(&format!("the run {run} blocks no other run any more\n"));
            }
        },
        Runs::Prune { keep } => {
            preview::refuse(context, "`rescue-kit runs list` shows all runs")?;
            let _lock = target.lock()?;
            let result = runs::prune(&target, *keep)?;
            if csr::has_requests(&target)? {
                csr::forget_installed(&context.target()?)?;
            }
            if context.json() {
                context.answer("runs", None, !result.pruned.is_empty(), &result);
            } else {
                stdout(&format!("pruned {} run(s)\n", result.pruned.len()));
                for run in &result.left {
                    stdout(&format!(
                        "{run} keeps its keys, if any: unfinished, unreadable or of another node\n"
                    ));
                }
                if restore::has_backups_without_run(&target)? {
                    stdout(
                        "the backups of `backup create` keep their keys until you delete them\n",
                    );
                }
            }
        },
    }
    Ok(Exit::Done)
}

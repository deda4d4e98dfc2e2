//! `drill`: generates the files of a broken control plane, rescues them, and shows the state before and after.

use std::path::{Path, PathBuf};

use serde_json::json;

use crate::apply::run_dir::{self, AUDIT};
use crate::cli::args::{Drill, Global, Keeping};
use crate::cli::context::Context;
use crate::cli::error::{Failure, meant};
use crate::cli::execution;
use crate::cli::exit::Exit;
use crate::cli::guided;
use crate::cli::terminal::stdout;
use crate::diagnose::defect::RenewBefore;
use crate::diagnose::finding::Finding;
use crate::diagnose::listing;
use crate::host::clock;
use crate::host::fs::{Destination, RunDir};
use crate::observe::clients::with_causes;
use crate::ops::drill::{self, DrillError, Made, Scenario};
use crate::ops::failure::RescueError;
use crate::ops::inspect::{Inspection, inspect_node};
use crate::ops::rescue::{self, Done};
use crate::ops::target::{Choice, Target};
use crate::pki::name::Shown as _;
use crate::plan::Policy;
use crate::report::{self, text};
use crate::verify::verdict::Word;

pub(super) fn drill(context: &Context, arguments: &Drill) -> Result<Exit, Failure> {
    if arguments.list {
        return Ok(list(context));
    }
    if arguments.guided && !context.can_ask() {
        let text = "a guided drill asks questions, and there is no terminal to ask on";
        return Err(Failure::usage(text, "leave --guided out"));
    }
    let scenario = scenario(&arguments.scenario)?;
    let algorithm = crate::cli::config::algorithm(&arguments.key_algorithm)?;
    let (work, directory) = workshop(arguments)?;
    let root = work.join("node");
    let made = drill::make(&root, scenario, &algorithm, clock::system_now())?;
    let exit = if arguments.guided {
        guided_rescue(context, scenario, &made)
    } else {
        rescue(context, scenario, &made, &work)
    };
    if !arguments.keep {
        directory.dir.remove_tree("node")?;
        // Keep the directory if it has an audit tarball.
        if !work.join(AUDIT).exists() {
            directory.unmake()?;
        }
        if arguments.guided {
            let text = format!("{} (--keep keeps it)", root.shown());
            stdout(&format!(
                "\n{}",
                text::labelled("removed", "removed", &text)
            ));
        }
    } else if !context.json() {
        stdout(&format!("files  {}\n", root.to_string_lossy()));
    }
    exit
}

/// A scenario by its name.
fn scenario(name: &str) -> Result<Scenario, Failure> {
    name.parse().map_err(|error: drill::UnknownScenario| {
        let known = Scenario::ALL.into_iter().map(Scenario::name);
        let hint = meant(&error.0, known, "rescue-kit drill --list");
        Failure::usage(error.to_string(), hint)
    })
}

fn list(context: &Context) -> Exit {
    if context.json() {
        let all = Scenario::ALL
            .map(|s| json!({ "name": s.name(), "story": s.story(), "rescuable": s.rescuable() }));
        context.answer("drill", None, false, json!({ "scenarios": all }));
        return Exit::Done;
    }
    for scenario in Scenario::ALL {
        let label = format!("{:<16}", scenario.name());
        stdout(&text::labelled(&label, &label, scenario.story()));
    }
    Exit::Done
}

/// The working directory.
fn workshop(arguments: &Drill) -> Result<(PathBuf, Destination), Failure> {
    if let Some(dir) = &arguments.dir {
        crate::cli::config::refuse_foreign_place(dir)?;
        return Ok((dir.clone(), drill::claim(dir)?));
    }
    let name = run_dir::name(clock::system_now())
        .map_err(|error| Failure::new(Exit::Refused, error.to_string(), "try again"))?;
    let work = std::env::temp_dir().join(format!("rescue-kit-drill-{name}"));
    let directory = drill::claim(&work)?;
    if directory.is_new() {
        return Ok((work, directory));
    }
    // Another user may own this directory, and could replace the files.
    let text = format!("{} exists", work.shown());
    Err(Failure::new(Exit::Refused, text, "try again"))
}

impl From<DrillError> for Failure {
    fn from(error: DrillError) -> Self {
        let hint = match error {
            DrillError::NotEmpty { .. } => "name an empty directory: --dir DIR",
            _ => "name another directory: --dir DIR",
        };
        Self::new(Exit::Refused, with_causes(&error), hint)
    }
}

/// Prints what is broken, and starts the guided rescue of the generated files.
fn guided_rescue(context: &Context, scenario: Scenario, made: &Made) -> Result<Exit, Failure> {
    stdout(&story(scenario));
    let text = format!(
        "{} (generated for this drill; it changes no other files)",
        made.root.shown()
    );
    stdout(&format!("{}\n", text::labelled("files ", "files ", &text)));
    let global = Global {
        root: made.root.clone(),
        state_dir: own_state(context),
        now: (made.now.map(|now| now.to_string())).or_else(|| context.global.now.clone()),
        ..context.global.clone()
    };
    guided::guided(&Context::new(&global, &context.typed(&[]), true))
}

/// A drill records its run below its own root, never among those of a node.
fn own_state(context: &Context) -> PathBuf {
    let named = &context.global.state_dir;
    named.strip_prefix("/").unwrap_or(named).to_path_buf()
}

fn story(scenario: Scenario) -> String {
    let label = format!("{}:", scenario.name());
    text::labelled(&label, &label, scenario.story())
}

fn rescue(
    context: &Context,
    scenario: Scenario,
    made: &Made,
    work: &Path,
) -> Result<Exit, Failure> {
    let target = Target::open(&Choice {
        cluster: None,
        root: made.root.clone(),
        profile: None,
        system: clock::system_now(),
        stated: made.now,
        state_dir: own_state(context),
    })?;
    let before = inspect_node(&target, RenewBefore::USUAL)?;
    if !context.json() {
        stdout(&story(scenario));
        show(context, "before", &before);
    }
    let policy = Policy {
        renew_before: RenewBefore::USUAL,
        ..Policy::default()
    };
    let _lock = target.lock()?;
    let (inventory, plan) = match rescue::plan(&target, &policy) {
        Err(RescueError::Refused(refusals)) => {
            return Ok(refused(context, scenario, made, &refusals));
        },
        planned => planned?,
    };
    let keeping = Keeping::default();
    let done = execution::execute(context, &target, &inventory, plan, &keeping, &|_| None)??;
    rescued(context, scenario, made, &target, &done, work)
}

/// Shows the node's certificates before or after the rescue.
fn show(context: &Context, when: &str, seen: &Inspection) {
    stdout(&format!("\n--- {when} ---\n"));
    stdout(&text::inspection(
        &seen.inventory,
        &listing::rows(&seen.inventory, RenewBefore::USUAL),
        &[],
        seen.cause.as_deref(),
        seen.failure.as_deref(),
        &context.painter,
    ));
}

fn rescued(
    context: &Context,
    scenario: Scenario,
    made: &Made,
    target: &Target,
    done: &Done,
    work: &Path,
) -> Result<Exit, Failure> {
    let tarball = RunDir::on_host(work)?;
    tarball.write(AUDIT, &done.audit.bytes)?;
    let after = inspect_node(target, RenewBefore::USUAL)?;
    let audit = work.join(AUDIT);
    let sound = scenario.rescuable() && done.verdict.word != Word::DoesNotWork;
    if context.json() {
        let payload = json!({
            "scenario": scenario.name(), "broken": made.broken, "outcome": "rescued", "as_expected": sound,
            "elapsed_ms": done.elapsed_ms, "audit": audit, "verification": done.verification, "verdict": done.verdict, "diff": done.diff,
        });
        context.answer("drill", Some(&after.inventory), true, payload);
    } else {
        show(context, "after", &after);
        stdout("\n");
        stdout(&text::verification(
            &done.verification,
            context.global.verbose > 0,
            &context.painter,
        ));
        stdout(&format!(
            "rescued in {}.{:03} s\naudit  {}\nsigner {}\n\n",
            done.elapsed_ms / 1000,
            done.elapsed_ms % 1000,
            audit.shown(),
            done.audit.fingerprint
        ));
        stdout(&report::verdict::verdict(&done.verdict, &context.painter));
    }
    Ok(if sound { Exit::Done } else { Exit::Stuck })
}

/// Reports a refusal, which is the expected outcome of scenarios that certificates cannot repair.
fn refused(context: &Context, scenario: Scenario, made: &Made, refusals: &[Finding]) -> Exit {
    let sound = !scenario.rescuable();
    if context.json() {
        let payload = json!({
            "scenario": scenario.name(), "broken": made.broken, "outcome": "refused", "as_expected": sound,
            "refusals": refusals,
        });
        context.answer("drill", None, false, payload);
    } else {
        stdout("\n--- refused, nothing was changed ---\n");
        stdout(&text::findings(refusals, &context.painter));
        if sound {
            stdout("\nthis is the expected result of this scenario\n");
        }
    }
    if sound { Exit::Done } else { Exit::Refused }
}

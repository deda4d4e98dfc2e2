//! Lists, opens and prunes the run directories of a node.

use std::path::PathBuf;

use serde::Serialize;

use crate::apply;
use crate::apply::journal::{self, RunEnd};
use crate::apply::run_dir::{self, Run, RunError};
use crate::diagnose::remedy::Remedy;
use crate::host::clock::Stopwatch;
use crate::host::fs::StoreError;
use crate::node::inventory::{KeyChange, Rotations};
use crate::node::temporary_access::{ActiveGrant, Kind};
use crate::observe;
use crate::ops::copies;
use crate::ops::failure::RescueError;
use crate::ops::outage;
use crate::ops::target::Target;
use crate::pki::utc::Utc;
use crate::plan::{Plan, Purpose, check};

/// A run as `runs list` shows it.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    pub run: String,
    /// `done`, `rolled_back`, `unfinished`, `abandoned` or `damaged`.
    pub state: &'static str,
    pub begun: Option<Utc>,
    pub operator: Option<String>,
    pub purpose: Option<Purpose>,
    /// The number of issued certificates.
    pub issued: usize,
    /// The number of replaced files and links.
    pub changed: usize,
    /// Whether `rollback` can undo the run.
    pub undo: bool,
    /// Why the run cannot be read.
    pub damage: Option<String>,
}

/// What earlier runs left to the operator.
#[derive(Debug, Default)]
pub struct LeftOpen {
    /// The newest run that is neither done nor rolled back, and how to go on with it.
    pub half_way: Option<(String, Remedy)>,
    /// Emergency access that was not revoked, oldest first. Kubeconfigs of named users are permanent and not included.
    pub standing: Vec<ActiveGrant>,
}

/// The file that [`abandon`] writes into the run's directory.
const ABANDONED: &str = "abandoned";

/// The names of all runs, oldest first.
pub fn run_names(target: &Target) -> Result<Vec<String>, StoreError> {
    let mut names = target.state.names(&runs_dir(target))?;
    names.retain(|name| run_dir::is_name(name));
    Ok(names)
}

/// Lets new runs begin although this one was neither finished nor rolled back. For runs whose journal or undo data is damaged.
pub fn abandon(target: &Target, name: &str) -> Result<(), StoreError> {
    let dir = target.state.run_dir(&run_path(target, name), false)?;
    dir.write(ABANDONED, b"")
}

fn is_abandoned(target: &Target, name: &str) -> bool {
    let dir = target.state.run_dir(&run_path(target, name), false);
    dir.and_then(|dir| dir.exists(ABANDONED)).unwrap_or(false)
}

/// Returns a name for a new run that sorts after all others, even if another run began in the same second.
pub(super) fn free_run_name(target: &Target, at: Utc) -> Result<String, RescueError> {
    Ok(run_dir::name_after(&run_names(target)?, at)?)
}

/// The path of a run's directory on the node.
pub fn run_path(target: &Target, name: &str) -> PathBuf {
    runs_dir(target).join(name)
}

/// Opens a run of this node. With `--state-dir`, several nodes can have their runs in one directory.
pub fn open_run(target: &Target, name: &str) -> Result<Run, RunError> {
    let dir = target.state.run_dir(&run_path(target, name), false)?;
    let run = Run::open(dir, name, target.look.now, Stopwatch::start())?;
    let node = &run.plan.node;
    if observe::is_other_machine(&target.disk, node.id)? {
        let node = node.name.as_ref().map(|name| name.value.clone());
        return Err(RunError::OtherNode {
            run: name.to_owned(),
            node: node.unwrap_or_default(),
        });
    }
    Ok(run)
}

/// Whether the newest run applied this plan and was not undone.
pub fn is_applied(target: &Target, plan: &Plan) -> Result<bool, StoreError> {
    let newest = run_names(target)?.pop();
    let run = newest.and_then(|name| open_run(target, &name).ok());
    Ok(run.is_some_and(|run| {
        let is_same = (run.plan.at, run.plan.inventory) == (plan.at, plan.inventory)
            && check::changes(&run.plan) == check::changes(plan);
        is_same && journal::end(run.records()) == Some(RunEnd::Done)
    }))
}

/// The run that `rollback` undoes if none is named: the unfinished one, or else the newest.
///
/// Passes over runs that an operator has rolled back, so that repeated rollbacks go back run by run. Refuses if a run that failed or
/// replaced no file is newer than the one to undo: the operator may have that run in mind, and undoing the older one could bring back
/// expired certificates.
pub fn run_to_undo(target: &Target) -> Result<String, RescueError> {
    let mut newest = None;
    for name in run_names(target)?.into_iter().rev() {
        if is_abandoned(target, &name) {
            newest.get_or_insert(name);
            continue;
        }
        let run = match open_run(target, &name) {
            Err(RunError::Unbegun { .. }) => {
                newest.get_or_insert(name);
                continue;
            },
            Err(RunError::OtherNode { .. }) => continue,
            // Rolling back an older run instead of an unreadable one would be wrong, too.
            other => other?,
        };
        if is_unfinished(&run) {
            return Ok(name);
        }
        let is_done = journal::end(run.records()) == Some(RunEnd::Done);
        if is_done && apply::has_replaced(&run) {
            return match newest {
                None => Ok(name),
                Some(newest) => Err(RescueError::Older { newest, run: name }),
            };
        }
        if !journal::is_rolled_back_by_operator(run.records()) {
            newest.get_or_insert(name);
        }
    }
    Err(RescueError::NoRun("roll back"))
}

/// The newest run that is neither done nor rolled back.
///
/// An unfinished run refuses new ones. So a damaged journal matters only if no finished run is newer.
pub fn unfinished_run(target: &Target) -> Result<Option<String>, RunError> {
    let mut is_newest = true;
    let names = run_names(target)?.into_iter().rev();
    for name in names.filter(|name| !is_abandoned(target, name)) {
        match open_run(target, &name) {
            Ok(run) if is_unfinished(&run) => return Ok(Some(name)),
            Ok(run) if apply::has_replaced(&run) => is_newest = false,
            Err(RunError::Damaged { .. } | RunError::Plan { .. }) if !is_newest => {},
            Ok(_) | Err(RunError::OtherNode { .. } | RunError::Unbegun { .. }) => {},
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Reads all journals once. Skips unreadable runs, which `runs list` reports.
pub fn left_open(target: &Target) -> Result<LeftOpen, StoreError> {
    let mut left = LeftOpen::default();
    for name in run_names(target)? {
        let Ok(run) = open_run(target, &name) else {
            continue;
        };
        let standing = journal::standing(run.records()).map(|standing| ActiveGrant {
            // The journal of a copied tree could give the run another name.
            run: name.clone(),
            ..standing
        });
        left.standing
            .extend(standing.filter(|standing| standing.grant.kind != Kind::User));
        if is_unfinished(&run) && !is_abandoned(target, &name) {
            let remedy = outage::way_on(&name, &run, &target.disk, target.look.now);
            left.half_way = Some((name, remedy));
        }
    }
    Ok(left)
}

/// How finished runs changed the trusted keys. Skips unreadable runs, which `runs list` reports.
pub fn rotations(target: &Target) -> Rotations {
    let names = run_names(target).unwrap_or_default().into_iter();
    let names = names.filter(|name| changes_keys(target, name) == Some(true));
    let runs = names.filter_map(|name| open_run(target, &name).ok());
    let mut rotations = Rotations::default();
    for run in runs {
        match journal::end(run.records()) {
            Some(RunEnd::Done) => rotations.done.extend(run.plan.keys),
            Some(RunEnd::RolledBack) => rotations.undone.extend(run.plan.keys),
            None => {},
        }
    }
    rotations
}

/// Skips the rest of the plan and the journal: a node can have hundreds of runs.
fn changes_keys(target: &Target, name: &str) -> Option<bool> {
    #[derive(serde::Deserialize)]
    struct Part {
        keys: Vec<KeyChange>,
    }
    let dir = target.state.run_dir(&run_path(target, name), false).ok()?;
    let plan: Part = serde_json::from_slice(&dir.read(run_dir::PLAN).ok()??).ok()?;
    Some(!plan.keys.is_empty())
}

/// Summarises all runs, oldest first.
pub fn summaries(target: &Target) -> Result<Vec<Summary>, StoreError> {
    let names = run_names(target)?.into_iter();
    let runs = names.map(|name| (open_run(target, &name), name));
    let own = runs.filter(|(run, _)| !matches!(run, Err(RunError::OtherNode { .. })));
    Ok(own
        .map(|(run, name)| {
            let summary = summary(name.clone(), run);
            match summary.state {
                "damaged" | "unfinished" if is_abandoned(target, &name) => Summary {
                    state: "abandoned",
                    ..summary
                },
                _ => summary,
            }
        })
        .collect())
}

/// The names of the runs that [`prune`] has pruned, and of those that it had to leave with their keys.
#[derive(Debug, Default, Serialize)]
pub struct Pruned {
    pub pruned: Vec<String>,
    pub left: Vec<String>,
}

/// Deletes keys, old files and backups of all runs except the newest `keep` and an unfinished one. Journals and audits stay.
pub fn prune(target: &Target, keep: usize) -> Result<Pruned, RunError> {
    let names = run_names(target)?;
    // Runs that failed or gave access must not push out those that can be undone.
    let is_in_force =
        |run: Run| apply::has_replaced(&run) && journal::end(run.records()) == Some(RunEnd::Done);
    let in_force = names
        .iter()
        .rev()
        .filter(|name| open_run(target, name).is_ok_and(is_in_force));
    let kept: Vec<String> = in_force.take(keep).cloned().collect();
    let old = names.len().saturating_sub(keep);
    let mut result = Pruned::default();
    for name in names
        .into_iter()
        .take(old)
        .filter(|name| !kept.contains(name))
    {
        let is_over = match open_run(target, &name) {
            Ok(run) => !is_unfinished(&run) || is_abandoned(target, &name),
            // A run that ended while it prepared may have left keys, too.
            Err(RunError::Unbegun { .. }) => true,
            Err(RunError::Damaged { .. } | RunError::Plan { .. }) => {
                is_abandoned(target, &name) || unfinished_run(target).is_ok()
            },
            Err(RunError::OtherNode { .. }) => false,
            Err(_) => is_abandoned(target, &name),
        };
        if !is_over {
            result.left.push(name);
            continue;
        }
        let dir = target.state.run_dir(&run_path(target, &name), false)?;
        dir.remove_interrupted("")?;
        let mut has_any = false;
        for part in ["undo", "staged", "foreign", run_dir::BACKUP] {
            has_any |= dir.exists(part)?;
            dir.remove_tree(part)?;
        }
        let copies = copies::own_directory(target);
        for copy in target.state.names(&copies)? {
            if copy.contains(&name) {
                target.state.run_dir(&copies, false)?.remove_tree(&copy)?;
            }
        }
        if has_any {
            result.pruned.push(name);
        }
    }
    Ok(result)
}

/// The directory of the runs as this machine names it, or the last directory on the way to it that exists.
pub fn place_on_host(target: &Target) -> Result<PathBuf, StoreError> {
    let root = target.state.root();
    for path in runs_dir(target).ancestors() {
        if let Some(real) = target.state.real_path(path)? {
            return Ok(root.join(real.strip_prefix("/").unwrap_or(&real)));
        }
    }
    Ok(root.to_path_buf())
}

fn runs_dir(target: &Target) -> PathBuf {
    target.look.state_dir.join("runs")
}

/// A run that stopped before it had staged all files, and before it stopped a process, changed nothing and needs no resume.
fn is_unfinished(run: &Run) -> bool {
    let records = run.records();
    let has_begun = journal::staged(records).is_some() || journal::has_acted(&run.plan, records);
    journal::end(records).is_none() && has_begun
}

fn summary(name: String, run: Result<Run, RunError>) -> Summary {
    let blank = Summary {
        run: name,
        state: "damaged",
        begun: None,
        operator: None,
        purpose: None,
        issued: 0,
        changed: 0,
        undo: false,
        damage: None,
    };
    let run = match run {
        Ok(run) => run,
        Err(error) => {
            return Summary {
                damage: Some(error.to_string()),
                ..blank
            };
        },
    };
    let records = run.records();
    Summary {
        state: match journal::end(records) {
            Some(RunEnd::Done) => "done",
            None if is_unfinished(&run) => "unfinished",
            None if run.plan.purpose == Purpose::Access => "done",
            // Without an end, it stopped before it changed the node.
            Some(RunEnd::RolledBack) | None => "rolled_back",
        },
        begun: Some(run.plan.at),
        operator: journal::begin(records).map(|begin| begin.operator.clone()),
        purpose: Some(run.plan.purpose.clone()),
        issued: journal::issued(records).count(),
        changed: run
            .plan
            .phases
            .commit
            .iter()
            .filter(|commit| journal::is_placed(records, commit.id))
            .count(),
        // A run that only added files and moved links needs no old content.
        undo: run.dir.exists("undo").unwrap_or(false)
            || journal::end(records) == Some(RunEnd::Done)
                && apply::has_replaced(&run)
                && matches!(apply::lost_undo(&run), Ok(None)),
        ..blank
    }
}

//! Checks before the first change that a run can finish, and saves what a rollback needs.

use std::collections::BTreeMap;
use std::path::Path;

use crate::apply::backup::Backup;
use crate::apply::journal::{self, Begin, Body};
use crate::apply::run_dir::{self, Run};
use crate::apply::{Archive, Event};
use crate::diagnose::finding::{Code, Finding, Severity};
use crate::host::fs::{Disk, StoreError};
use crate::node::inventory::Inventory;
use crate::node::live_state::{Check, CheckKind, Live};
use crate::node::location::{FileTime, Kind, Observed, Place};
use crate::node::profile::Profile;
use crate::ops::copies::{self, Kept};
use crate::ops::failure::RescueError;
use crate::ops::run_options::RunOptions;
use crate::ops::target::Target;
use crate::pki::digest::Digest;
use crate::pki::name::{Shown as _, quoted_path};
use crate::plan::step::{Commit, MetaPlan, Source};
use crate::plan::{Plan, Purpose};

/// The space for journal, reports and audit, in bytes, in addition to the backup.
const HEADROOM: u64 = 8 << 20;

/// Access and modification time of directories, by path.
pub(super) type Directories = BTreeMap<String, (FileTime, FileTime)>;

/// Writes what the audit needs to judge the node as it was: its profile, and its inventory as JSON.
pub(super) fn record_node(target: &Target, run: &Run, inventory: &str) -> Result<(), StoreError> {
    run.dir
        .write(run_dir::LAYOUT, run_dir::json(&target.profile).as_bytes())?;
    run.dir.write(run_dir::BEFORE, inventory.as_bytes())
}

/// Writes the backup, reads it back and compares it with the original files.
pub(super) fn keep(
    target: &Target,
    run: &mut Run,
    inventory: &Inventory,
    backup: &Backup,
    packed: &[u8],
    options: &RunOptions,
) -> Result<(), RescueError> {
    run.dir.write(run_dir::BACKUP, packed)?;
    let read = Backup::read(&run.dir, run_dir::BACKUP)?.unwrap_or_default();
    let again = Backup::unpack(&read).map_err(RescueError::Backup)?;
    again.compare(&target.disk).map_err(RescueError::Backup)?;
    // Those of the layout are findings.
    let left_out = backup.manifest.left_out.iter();
    for (path, why) in
        left_out.filter(|(path, _)| !inventory.objects.contains_key(&Place::File(path.into())))
    {
        (options.tell)(Event::LeftOut(format!("{path} {why}")));
    }
    let files = backup.manifest.entries.len();
    let sha256 = Digest::of(packed);
    run.append(Body::Backup {
        path: run_dir::BACKUP.to_owned(),
        sha256,
        files,
    })?;
    let name = journal::begin(run.records()).map(|begin| begin.run.clone());
    let name = name.unwrap_or_default();
    let copied = |kept: Kept, files| Body::Backup {
        path: kept.path,
        sha256: kept.sha256,
        files,
    };
    if let Some(to) = options.backup_to {
        let (kept, backup) = copies::write_backup(target, inventory, to, &run_dir::copy(&name))?;
        run.append(copied(kept, backup.manifest.entries.len()))?;
    }
    if options.backup_etcd {
        (options.tell)(Event::Working("copying etcd's data"));
        let kept = copies::write_etcd(target, inventory, options.backup_to, &name)?;
        run.append(copied(kept, 1))?;
    }
    Ok(())
}

/// Why a run must not replace a file or link, and the command that changes that.
fn why_kept(
    target: &Target,
    commit: &Commit,
) -> Result<Option<(&'static str, &'static str)>, StoreError> {
    // The state directory could be behind it, and nobody would find the keys in this run's backup afterwards.
    if let Place::Entry(path) = &commit.at
        && commit
            .parts
            .iter()
            .any(|(_, new)| matches!(new, Source::Link(_)))
        && target.disk.kind(path)? == Observed::Present(Kind::Link)
        && let Some(real) = target.disk.real_path(path)?
        && target.disk.kind(&real)? == Observed::Present(Kind::Directory)
    {
        return Ok(Some(("is a link to a directory", "rm")));
    }
    target.disk.why_fixed(&commit.at)
}

/// Refuses the run if a directory that it changes is not writable or the state directory has too little space.
pub(super) fn preflight(
    target: &Target,
    plan: &Plan,
    backup: u64,
    archive: Archive,
) -> Result<(), RescueError> {
    let mut refusals = Vec::new();
    let refuse = |subject: &Path, text: String, hint: &str| Finding {
        code: Code::Unwritable,
        severity: Severity::Critical,
        subject: subject.display().to_string(),
        text,
        remedy: hint.to_owned().into(),
    };
    let commits = on_disk(target, plan);
    let parents = commits
        .iter()
        .filter_map(|commit| commit.at.path().parent());
    let mut parents: Vec<&Path> = parents.collect();
    parents.sort_unstable();
    parents.dedup();
    let state_dir = target.look.state_dir.as_path();
    for (disk, parent) in parents
        .iter()
        .map(|parent| (&target.disk, *parent))
        .chain([(&target.state, state_dir)])
    {
        if let Err(error) = disk.writable(parent) {
            let why = std::error::Error::source(&error)
                .map_or_else(|| error.to_string(), ToString::to_string);
            let text = format!("{} cannot be written: {why}", parent.shown());
            refusals.push(refuse(parent, text, "mount it writable, or run as root"));
        }
    }
    for commit in commits {
        if let Some((why, command)) = why_kept(target, commit)? {
            let path = commit.at.path();
            let text = format!("{} cannot be replaced: it {why}", path.shown());
            // The path of a copy names another file on this machine, and with the root before it, its links can lead there.
            let hint = if target.disk.is_live() {
                format!("{command} {}", quoted_path(path))
            } else {
                format!(
                    "find that file in the copy without following a link, and use `{command}` on it"
                )
            };
            refusals.push(refuse(path, text, &hint));
        }
    }
    let restored = restored_bytes(plan, archive);
    let former = commits.iter().filter_map(|step| step.expect.present());
    let former: u64 = former.map(|version| version.size).sum();
    let is_restore = matches!(plan.purpose, Purpose::Restore(_));
    for parent in parents.into_iter().filter(|_| is_restore) {
        if let Some(text) = lacks_room(&target.disk, parent, restored + former)? {
            refusals.push(refuse(
                parent,
                text,
                "free some space, or restore a part: --only-path PATH",
            ));
            break;
        }
    }
    // Restored files are staged first, and a rollback writes the former ones again, perhaps on the same disk.
    let needed = 2 * (backup + restored + former) + HEADROOM;
    if let Some(text) = lacks_room(&target.state, state_dir, needed)? {
        refusals.push(refuse(
            state_dir,
            text,
            "free some space, or name another place: --state-dir DIR",
        ));
    }
    if refusals.is_empty() {
        Ok(())
    } else {
        Err(RescueError::Refused(refusals))
    }
}

/// The bytes of the files that a plan restores. In a backup, sparse files need no room.
fn restored_bytes(plan: &Plan, archive: Archive) -> u64 {
    let of_step = |step: &Commit| match step.parts.first() {
        Some((_, Source::Archive(entry))) => archive(entry).map_or(0, |bytes| bytes.len() as u64),
        _ => 0,
    };
    plan.phases.commit.iter().map(of_step).sum()
}

/// Why a directory has no room for these bytes.
fn lacks_room(disk: &Disk, directory: &Path, needed: u64) -> Result<Option<String>, StoreError> {
    let free = disk.free_bytes(directory)?;
    Ok((free < needed).then(|| {
        format!(
            "{} has {} MiB free, and the run needs {} MiB",
            directory.shown(),
            free >> 20,
            (needed >> 20) + 1
        )
    }))
}

/// The replacements of files on this host. The path of a value in a management cluster means nothing here.
fn on_disk<'a>(target: &Target, plan: &'a Plan) -> &'a [Commit] {
    if target.disk.is_in_cluster() {
        return &[];
    }
    &plan.phases.commit
}

/// The times of the directories in which the plan replaces files, by real path.
pub(super) fn directories(target: &Target, plan: &Plan) -> Result<Directories, RescueError> {
    let owner = target.disk.owner_of_layout(&target.profile.anchor)?;
    let mut times = BTreeMap::new();
    for commit in on_disk(target, plan) {
        let at = match &commit.at {
            Place::File(path) => target.disk.real_path_within(path, owner)?,
            Place::Entry(path) => path.clone(),
        };
        times.extend(nearest(target, at.parent())?);
    }
    Ok(times)
}

/// The times of the directory in which the state directory will be created.
pub(super) fn state_directory(target: &Target) -> Result<Directories, RescueError> {
    let elsewhere = target.state.root() != target.disk.root();
    let exists = !matches!(target.state.kind(&target.look.state_dir)?, Observed::Absent);
    if elsewhere || exists {
        Ok(BTreeMap::new())
    } else {
        nearest(target, target.look.state_dir.parent())
    }
}

/// The times of the nearest existing directory at or above `from`.
fn nearest(target: &Target, from: Option<&Path>) -> Result<Directories, RescueError> {
    let mut at = from;
    while let Some(directory) = at {
        if let Some(times) = target.disk.directory_times(directory)? {
            return Ok([(directory.display().to_string(), times)].into());
        }
        at = directory.parent();
    }
    Ok(BTreeMap::new())
}

pub(super) fn begin(
    target: &Target,
    name: &str,
    plan: &Plan,
    options: &RunOptions,
    directories: Directories,
    inventory: &Inventory,
) -> Result<Begin, RescueError> {
    let mut made = Vec::new();
    for commit in &plan.phases.commit {
        let creates = matches!(commit.meta, MetaPlan::Create { .. } | MetaPlan::Restore(_));
        let has_directory = creates && !target.disk.has_secrets();
        let mut parent = commit.at.path().parent().filter(|_| has_directory);
        while let Some(directory) = parent {
            if !matches!(target.disk.kind(directory)?, Observed::Absent) {
                break;
            }
            made.push(directory.display().to_string());
            parent = directory.parent();
        }
    }
    made.sort();
    made.dedup();
    let metadata = &options.metadata;
    Ok(Begin {
        run: name.to_owned(),
        plan: Digest::of(&plan.to_json()),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        binary: metadata.binary,
        operator: metadata.operator.clone(),
        approved_by: metadata.approved_by.clone(),
        ticket: metadata.ticket.clone(),
        reason: metadata.reason.clone(),
        command: metadata.command.clone(),
        directories,
        made,
        baseline: inventory
            .live
            .as_ref()
            .map(|live| baseline(&target.profile, live))
            .unwrap_or_default(),
    })
}

/// What must work again if the run is undone. For some seconds, leases name processes that have stopped; these do not count. Nor do
/// the copies of CAs in the API, which only some plans look at.
fn baseline(profile: &Profile, live: &Live) -> Vec<Check> {
    let counts = |check: &&Check| {
        let renewer = profile.renewer(check);
        !matches!(check.kind, CheckKind::Copy | CheckKind::Dropped)
            && renewer.is_none_or(|one| live.identity(&one.id).is_some())
    };
    live.health.iter().filter(counts).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::live_state::{Identity, Running};
    use crate::node::profile::builtin;

    #[test]
    fn the_lease_of_a_stopped_component_need_not_work_again() {
        let profile = builtin::load(builtin::text("kubeadm").unwrap()).unwrap();
        let lease = Check::new(CheckKind::Lease, "kube-scheduler", None);
        let mut live = Live {
            health: vec![lease.clone()],
            ..Live::default()
        };
        assert_eq!(baseline(&profile, &live), []);
        let process = Identity {
            name: "pid 1".to_owned(),
            started_ns: 0,
        };
        live.consumers.push(Running {
            id: "kube-scheduler".to_owned(),
            identity: Observed::Present(process),
            state: String::new(),
            is_starting: false,
        });
        assert_eq!(baseline(&profile, &live), [lease]);
    }

    #[test]
    fn a_rollback_does_not_wait_for_checks_that_it_does_not_make() {
        let profile = builtin::load(builtin::text("kubeadm").unwrap()).unwrap();
        let copy = Check::new(CheckKind::Copy, "configmap kube-public/cluster-info", None);
        let live = Live {
            health: vec![copy],
            ..Live::default()
        };
        assert_eq!(baseline(&profile, &live), []);
    }
}

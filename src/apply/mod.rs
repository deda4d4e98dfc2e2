//! Applies a plan or undoes it. The journal gets an intent before each change and an outcome after it, so that a run can be
//! resumed after a crash.

pub mod backup;
mod content;
mod fail;
pub mod journal;
mod process;
pub mod restart;
pub mod run_dir;
mod stage;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use crate::apply::journal::{Body, Content, Direction, Evidence, NextStep, RunEnd};
use crate::apply::restart::{ConvergeError, ProcessController};
use crate::apply::run_dir::{Run, RunError};
use crate::host::fs::{Change, Disk, StoreError, Times, has_new_acl_entry};
use crate::node::inventory::{AuthorityState, CredentialState};
use crate::node::kubeconfig::KubeconfigError;
use crate::node::location::{Blob, Meta, Observed, Place, Version};
use crate::pki::crypto::CryptoError;
use crate::pki::issue::IssueError;
use crate::plan::step::{Commit, MetaPlan, Source, StepId};

/// Progress of a plan, for display.
#[derive(Clone, Debug)]
pub enum Event {
    /// A process is about to be stopped, started or checked.
    Converging {
        who: String,
        /// The action, as one word.
        what: &'static str,
        /// How many seconds the action usually takes.
        usual: u32,
    },
    /// A process was stopped, started or checked successfully.
    Converged {
        who: String,
        /// The last observation.
        seen: String,
        /// The duration in milliseconds.
        took_ms: u64,
    },
    Issued(String),
    /// The backup lacks a file: its path, and why.
    LeftOut(String),
    /// A condition is not reached yet, and why.
    Waiting {
        who: String,
        why: String,
    },
    /// A part of the run that takes seconds has begun, as a sentence fragment.
    Working(&'static str),
    /// A file was replaced or restored.
    Placed {
        at: Place,
        way: Direction,
    },
}

/// Returns the bytes of an entry of the archive that a restore reads.
pub type Archive<'a> = &'a dyn Fn(&str) -> Option<zeroize::Zeroizing<Vec<u8>>>;

/// What applying a plan needs besides the run.
pub struct ApplyContext<'a> {
    pub disk: &'a Disk,
    /// Stops and starts processes; `None` if the node does not run.
    pub actor: Option<&'a ProcessController<'a>>,
    /// The CAs' paths.
    pub authorities: &'a [AuthorityState],
    /// The credentials' paths, for keys that are reused.
    pub credentials: &'a [CredentialState],
    /// The versions of their files when the node was observed.
    pub seen: &'a BTreeMap<Place, Observed<Version>>,
    /// No new step begins after this time.
    pub deadline: Option<Instant>,
    /// Returns the signal's number after the process received one.
    pub stop: &'a dyn Fn() -> Option<i32>,
    /// Receives progress events.
    pub tell: &'a dyn Fn(Event),
    /// The archive of a restore.
    pub archive: Archive<'a>,
}

/// Why a plan could not be applied or undone completely.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// A file's content is neither the original one nor the one that the run wrote.
    #[error("{0} was changed by another process since the run began")]
    Blocked(Place),
    #[error("cannot make the new content of {at}: {why}")]
    Content { at: Place, why: String },
    /// A process could not be stopped or started, or did not work afterwards.
    #[error(transparent)]
    Converge(ConvergeError),
    #[error(transparent)]
    Crypto(#[from] CryptoError),
    #[error("cannot issue {id}")]
    Issue { id: String, source: IssueError },
    /// The process received a signal.
    #[error("stopped by signal {0}")]
    Interrupted(i32),
    #[error("cannot edit {at}")]
    Kubeconfig { at: Place, source: KubeconfigError },
    #[error("the deadline has passed")]
    Late,
    /// A file of the run directory is missing or damaged.
    #[error("{0} in the run directory is missing or damaged")]
    Missing(String),
    #[error(transparent)]
    Run(#[from] RunError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Applies or undoes the plan completely, starting where its journal ends.
///
/// # Errors
///
/// [`ApplyError::Interrupted`] between two steps; otherwise the error of the step that failed. The journal names the step.
pub fn drive(run: &mut Run, context: &ApplyContext, goal: Direction) -> Result<RunEnd, ApplyError> {
    loop {
        if let Some(signal) = (context.stop)() {
            return Err(ApplyError::Interrupted(signal));
        }
        let step = journal::next(
            &run.plan,
            run.records(),
            pending_content(run, context)?,
            goal,
        );
        if goal == Direction::Forward && is_late(context, &step) {
            return Err(ApplyError::Late);
        }
        match step {
            NextStep::Blocked(id) => return Err(ApplyError::Blocked(place_of(run, id))),
            NextStep::Commit(id, Direction::Forward) => {
                if !has_replaced(run) {
                    refuse_changed(run, context)?;
                }
                forward(run, context, id)?;
            },
            NextStep::Commit(id, Direction::Back) => back(run, context, id)?,
            NextStep::Converge(id, way) => process::converge(run, context, id, way)?,
            NextStep::Hold(id, way) => process::hold(run, context, id, way)?,
            NextStep::Finish(end) => {
                if end == RunEnd::RolledBack {
                    put_directories_back(run, context)?;
                }
                run.append(Body::End(end))?;
                return Ok(end);
            },
            NextStep::Conclude(id, way, happened) => {
                close_interrupted_step(run, context, id, way, happened)?;
            },
            NextStep::Stage => {
                stage::stage(run, context)?;
                fail::point("outcome", "stage", Direction::Forward)?;
            },
        }
    }
}

/// Whether the run has begun to replace files.
pub fn has_replaced(run: &Run) -> bool {
    let mut commits = run.plan.phases.commit.iter();
    commits.any(|commit| journal::before(run.records(), commit.id).is_some())
}

/// Whether a unit is still stopped for the replacement of files.
pub fn is_holding(run: &Run) -> bool {
    let mut holds = run.plan.phases.hold.iter();
    holds.any(|hold| journal::is_held(&run.plan, run.records(), hold.id))
}

/// Starts the units that were stopped for the replacement of files, with the files as they are now.
pub fn release(run: &mut Run, context: &ApplyContext) -> Result<(), ApplyError> {
    let holds = run.plan.phases.hold.iter().map(|hold| hold.id);
    let held = holds.filter(|id| journal::is_held(&run.plan, run.records(), *id));
    for id in held.collect::<Vec<_>>() {
        process::hold(run, context, id, Direction::Back)?;
    }
    Ok(())
}

/// The processes that write these files are stopped. Checks every planned file for changes before replacing the first.
fn refuse_changed(run: &Run, context: &ApplyContext) -> Result<(), ApplyError> {
    context.disk.refresh()?;
    for commit in &run.plan.phases.commit {
        let seen = context.disk.read(&commit.at)?.map(|(version, _)| version);
        if Content::of(&seen) != Content::of(&commit.expect) {
            return Err(ApplyError::Blocked(commit.at.clone()));
        }
    }
    Ok(())
}

/// After the deadline no step begins that changes the node; completed steps are still recorded.
fn is_late(context: &ApplyContext, step: &NextStep) -> bool {
    let begins = matches!(
        step,
        NextStep::Commit(..) | NextStep::Hold(..) | NextStep::Stage
    );
    begins
        && context
            .deadline
            .is_some_and(|deadline| Instant::now() >= deadline)
}

/// Files that another process changed during the run: undoing the run would overwrite those changes.
pub fn foreign_changes(run: &Run, disk: &Disk) -> Result<Vec<Place>, StoreError> {
    let mut foreign = Vec::new();
    let records = run.records();
    let open = journal::pending(records).map(|(step, _)| step);
    for commit in &run.plan.phases.commit {
        let is_open = open == Some(commit.id);
        if !is_open && !journal::is_placed(records, commit.id) {
            continue;
        }
        let seen = Content::of(&disk.read(&commit.at)?.map(|(version, _)| version));
        let ours = new_digest(run, commit.id);
        // An interrupted step left either the old or the new content, and so did the steps that restore values of the same Secret.
        let old = journal::before(records, commit.id)
            .map(Content::of)
            .filter(|_| is_open || disk.has_secrets());
        if ours != Some(seen) && old != Some(seen) {
            foreign.push(commit.at.clone());
        }
    }
    Ok(foreign)
}

/// Puts the run's content back where another process has written, so that the run can be undone. Keeps what that process wrote in
/// the run directory.
pub fn overwrite(run: &mut Run, disk: &Disk) -> Result<(), ApplyError> {
    let foreign = foreign_changes(run, disk)?;
    let mut needed = 0;
    for place in &foreign {
        match disk.read(place)? {
            Observed::Absent => {},
            Observed::Present((version, _)) => needed += version.size,
            Observed::Unknown(why) => {
                let path = place.path().to_path_buf();
                return Err(StoreError::Refused { path, why }.into());
            },
        }
    }
    // Sparse files cost their owner no room, and can grow at any time. The rollback itself needs some, too.
    let mut room = run.dir.free_bytes()? / 2;
    let path = run.dir.path();
    let full = || StoreError::Refused {
        path: path.clone(),
        why: "has no room for what other programs wrote".to_owned(),
    };
    room.checked_sub(needed).ok_or_else(full)?;
    let commits = run.plan.phases.commit.clone().into_iter();
    for commit in commits.filter(|commit| foreign.contains(&commit.at)) {
        let step = commit.id;
        let seen = disk.read(&commit.at)?;
        let kept = match &seen {
            Observed::Present((_, Blob::File(bytes))) => {
                room = room.checked_sub(bytes.len() as u64).ok_or_else(full)?;
                let name = format!("foreign/{step}-{}", run.records().len());
                run.dir.write(&name, bytes).map_err(RunError::from)?;
                Some(name)
            },
            _ => None,
        };
        run.append(Body::Overwritten { step, kept })?;
        let new = new_content(run, &commit)?;
        let before = journal::before(run.records(), step).unwrap_or(&commit.expect);
        let (meta, times) = meta(&commit, before);
        let seen = seen.map(|(version, _)| version);
        let temp = temp_name(run, step);
        disk.swap(&commit.at, &seen, new.as_ref(), &meta, times, &temp)?;
    }
    Ok(())
}

/// Whether another process has changed a file that the run still has to replace.
pub fn is_blocked(run: &Run, disk: &Disk) -> Result<bool, StoreError> {
    let records = run.records();
    let open = journal::pending(records).map(|(step, _)| step);
    for commit in &run.plan.phases.commit {
        if open != Some(commit.id) && journal::is_placed(records, commit.id) {
            continue;
        }
        let seen = disk.read(&commit.at)?.map(|(version, _)| version);
        let can_be_new = open == Some(commit.id) || disk.has_secrets();
        let is_new = can_be_new && new_digest(run, commit.id) == Some(Content::of(&seen));
        let is_old =
            Content::of(&seen) == Content::of(&commit.expect) || was_undone(run, commit.id, &seen);
        if !is_new && !is_old {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Notes steps that were done or undone although the journal does not say so: its end was lost, or the values of a Secret were
/// replaced together and the process stopped before all were noted.
pub fn find_lost_steps(run: &mut Run, disk: &Disk) -> Result<(), ApplyError> {
    let open = journal::pending(run.records());
    let is_open = |commit: &Commit| open.is_some_and(|(step, _)| step == commit.id);
    let mut commits = run.plan.phases.commit.clone();
    // The outcome of an open step must come before the records of other steps, which would hide that it is open.
    commits.sort_by_key(|commit| !is_open(commit));
    for commit in commits {
        let (step, is_placed) = (commit.id, journal::is_placed(run.records(), commit.id));
        let way = if is_placed {
            Direction::Back
        } else {
            Direction::Forward
        };
        // Only the values of a Secret are restored together.
        let is_lost = way == Direction::Forward || disk.has_secrets();
        if !is_lost || is_open(&commit) && open != Some((step, way)) {
            continue;
        }
        let seen = disk.read(&commit.at)?.map(|(version, _)| version);
        let old = Content::of(&commit.expect);
        let (from, to) = match (way, new_digest(run, step)) {
            (Direction::Forward, Some(new)) => (old, new),
            (Direction::Back, Some(new)) => (new, old),
            (_, None) => continue,
        };
        if Content::of(&seen) != to || from == to {
            continue;
        }
        if is_open(&commit) {
            let result = Ok(Evidence::Placed(seen));
            run.append(Body::Outcome { step, way, result })?;
        } else {
            note(run, step, way, commit.expect, seen)?;
        }
    }
    Ok(())
}

/// Records a step whose file has been replaced already.
fn note(
    run: &mut Run,
    step: StepId,
    way: Direction,
    before: Observed<Version>,
    after: Observed<Version>,
) -> Result<(), ApplyError> {
    let temp = temp_name(run, step);
    run.append(Body::Intent {
        step,
        way,
        before,
        temp,
    })?;
    let result = Ok(Evidence::Placed(after));
    Ok(run.append(Body::Outcome { step, way, result })?)
}

/// Whether files have their new content although the journal does not even say that it was made, because its end was lost.
pub fn has_lost_journal(run: &Run, disk: &Disk) -> Result<bool, RunError> {
    if journal::staged(run.records()).is_some() {
        return Ok(false);
    }
    for commit in &run.plan.phases.commit {
        let Some(new) = run.dir.read(&format!("staged/{}", commit.id))? else {
            continue;
        };
        let seen = disk.read(&commit.at)?.map(|(version, _)| version);
        let content = Content::of(&seen);
        let is_new = content == Content::Digest(Blob::File(new).digest());
        if is_new && content != Content::of(&commit.expect) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The content that the run gives to the file of a step; `None` before all certificates are issued.
fn new_digest(run: &Run, step: StepId) -> Option<Content> {
    let digest = journal::staged(run.records())?.get(&step)?;
    Some(digest.map_or(Content::Absent, Content::Digest))
}

/// The first missing or damaged file that undoing the run needs, by its name in the run directory.
pub fn lost_undo(run: &Run) -> Result<Option<String>, RunError> {
    let open = journal::pending(run.records()).map(|(step, _)| step);
    for commit in &run.plan.phases.commit {
        let is_touched = open == Some(commit.id) || journal::is_placed(run.records(), commit.id);
        let Some(Observed::Present(before)) = journal::before(run.records(), commit.id) else {
            continue;
        };
        if !is_touched || before.link.is_some() || before.directory {
            continue;
        }
        let name = format!("undo/{}", commit.id);
        let kept = run.dir.read(&name)?.map(|bytes| Blob::File(bytes).digest());
        if kept != Some(before.sha256) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

fn pending_content(run: &Run, context: &ApplyContext) -> Result<Option<Content>, ApplyError> {
    let Some((id, _)) = journal::pending(run.records()) else {
        return Ok(None);
    };
    let Some(commit) = run.plan.commit(id) else {
        return Ok(Some(Content::Unknown));
    };
    Ok(Some(Content::of(
        &context.disk.read(&commit.at)?.map(|(version, _)| version),
    )))
}

/// Records whether an interrupted step replaced its file, and removes its temporary file.
fn close_interrupted_step(
    run: &mut Run,
    context: &ApplyContext,
    id: StepId,
    way: Direction,
    happened: bool,
) -> Result<(), ApplyError> {
    let commit = commit_of(run, id)?;
    context.disk.remove_temp(&commit.at, &temp_name(run, id))?;
    let seen = context.disk.read(&commit.at)?.map(|(version, _)| version);
    let why = "was interrupted before it changed anything".to_owned();
    let result = if happened {
        Ok(Evidence::Placed(seen))
    } else {
        Err(why)
    };
    Ok(run.append(Body::Outcome {
        step: id,
        way,
        result,
    })?)
}

fn forward(run: &mut Run, context: &ApplyContext, id: StepId) -> Result<(), ApplyError> {
    let commit = commit_of(run, id)?;
    let before = context.disk.read(&commit.at)?.map(|(version, _)| version);
    if Content::of(&before) != Content::of(&commit.expect) && !was_undone(run, id, &before) {
        return Err(ApplyError::Blocked(commit.at));
    }
    make_parents(run, context, &commit)?;
    let new = new_content(run, &commit)?;
    let (meta, times) = meta(&commit, &before);
    replace(
        run,
        context,
        &commit,
        Direction::Forward,
        &before,
        new.as_ref(),
        &meta,
        times,
    )
}

/// Creates the file's missing directories, if the journal says that this run creates them.
fn make_parents(run: &Run, context: &ApplyContext, commit: &Commit) -> Result<(), ApplyError> {
    let made = journal::begin(run.records()).map_or(&[][..], |begin| &begin.made);
    // They are sorted, so the outermost comes first.
    for directory in made.iter().filter(|made| {
        commit
            .at
            .path()
            .parent()
            .is_some_and(|parent| parent.starts_with(made))
    }) {
        let bits = run
            .plan
            .directories
            .get(directory)
            .copied()
            .unwrap_or(0o755);
        let (disk, path) = (context.disk, Path::new(directory));
        let owner = run.plan.owners.get(directory).copied();
        match (owner, run.plan.attributes.get(directory)) {
            (None, None) => disk.make_directory(path, bits).map(drop)?,
            (owner, attributes) => disk.make_directory_for(path, (bits, owner), attributes)?,
        }
    }
    Ok(())
}

/// Whether a rollback has restored this file, so that it may be replaced again.
fn was_undone(run: &Run, id: StepId, seen: &Observed<Version>) -> bool {
    journal::before(run.records(), id).is_some_and(|b| Content::of(b) == Content::of(seen))
}

fn back(run: &mut Run, context: &ApplyContext, id: StepId) -> Result<(), ApplyError> {
    let commit = commit_of(run, id)?;
    let now = context.disk.read(&commit.at)?.map(|(version, _)| version);
    if new_digest(run, id) != Some(Content::of(&now)) {
        return Err(ApplyError::Blocked(commit.at));
    }
    let (before, old) = old_content(run, id)?;
    let meta = before
        .present()
        .map_or_else(default_meta, |version| version.meta.clone());
    replace(
        run,
        context,
        &commit,
        Direction::Back,
        &now,
        old.as_ref(),
        &meta,
        Times::Restore,
    )
}

/// The version and content of a step's file before the run.
fn old_content(run: &Run, id: StepId) -> Result<(Observed<Version>, Option<Blob>), ApplyError> {
    let lost = || ApplyError::Missing(format!("undo/{id}"));
    let before = journal::before(run.records(), id).ok_or_else(lost)?.clone();
    let old = match &before {
        Observed::Present(Version {
            link: Some(target), ..
        }) => Some(Blob::Link(target.clone())),
        Observed::Present(Version {
            directory: true, ..
        }) => Some(Blob::EmptyDirectory),
        Observed::Present(version) => {
            let bytes = run
                .dir
                .read(&format!("undo/{id}"))
                .map_err(RunError::from)?;
            let blob = Blob::File(bytes.ok_or_else(lost)?);
            if blob.digest() != version.sha256 {
                return Err(lost());
            }
            Some(blob)
        },
        Observed::Absent => None,
        Observed::Unknown(_) => return Err(lost()),
    };
    Ok((before, old))
}

/// The other values of the same Secret that the run has to replace or restore, with their steps.
fn joined(
    run: &Run,
    context: &ApplyContext,
    commit: &Commit,
    way: Direction,
) -> Result<Vec<(StepId, Change)>, ApplyError> {
    let mut all = Vec::new();
    for other in &run.plan.phases.commit {
        // Last, because it reads the whole journal.
        let is_due = || journal::is_placed(run.records(), other.id) == (way == Direction::Back);
        if other.id == commit.id || !context.disk.joins(&other.at, &commit.at) || !is_due() {
            continue;
        }
        let (id, at) = (other.id, other.at.clone());
        let expect = context.disk.read(&at)?.map(|(version, _)| version);
        let seen = Content::of(&expect);
        let (is_known, new) = match way {
            Direction::Forward => {
                let is_old = seen == Content::of(&other.expect) || was_undone(run, id, &expect);
                (is_old, new_content(run, other)?)
            },
            Direction::Back => (new_digest(run, id) == Some(seen), old_content(run, id)?.1),
        };
        if !is_known {
            return Err(ApplyError::Blocked(at));
        }
        all.push((id, Change { at, expect, new }));
    }
    Ok(all)
}

/// Records the intent, replaces the file and records the outcome. After an error, checks first whether the file changed.
#[expect(
    clippy::too_many_arguments,
    reason = "each is a different part of one replacement"
)]
fn replace(
    run: &mut Run,
    context: &ApplyContext,
    commit: &Commit,
    way: Direction,
    before: &Observed<Version>,
    new: Option<&Blob>,
    meta: &Meta,
    times: Times,
) -> Result<(), ApplyError> {
    let (step, temp) = (commit.id, temp_name(run, commit.id));
    let joined = joined(run, context, commit, way)?;
    let change = Change {
        at: commit.at.clone(),
        expect: before.clone(),
        new: new.cloned(),
    };
    let changes = std::iter::once(&change).chain(joined.iter().map(|(_, change)| change));
    let changes: Vec<&Change> = changes.collect();
    run.append(Body::Intent {
        step,
        way,
        before: before.clone(),
        temp: temp.clone(),
    })?;
    fail::point("intent", step, way)?;
    match context.disk.swap_all(&changes, meta, times, &temp) {
        Ok(after) => {
            fail::point("act", step, way)?;
            let mut after = after.into_iter();
            let placed = after.next().unwrap_or(Observed::Absent);
            let result = Ok(Evidence::Placed(placed));
            run.append(Body::Outcome { step, way, result })?;
            fail::point("outcome", step, way)?;
            for ((step, change), after) in joined.into_iter().zip(after) {
                note(run, step, way, change.expect, after)?;
                (context.tell)(Event::Placed { at: change.at, way });
            }
            (context.tell)(Event::Placed {
                at: commit.at.clone(),
                way,
            });
            Ok(())
        },
        Err(error) => {
            let seen = pending_content(run, context)?;
            // With the other goal, the answer is `false` only if the content proves it.
            if let NextStep::Conclude(_, _, false) =
                journal::next(&run.plan, run.records(), seen, way.opposite())
            {
                let result = Err(error.to_string());
                run.append(Body::Outcome { step, way, result })?;
            }
            Err(error.into())
        },
    }
}

/// Removes the directories that the run created, and restores the times of the others. Must run last, because every change
/// in a directory updates its times.
fn put_directories_back(run: &Run, context: &ApplyContext) -> Result<(), ApplyError> {
    let Some(begin) = journal::begin(run.records()) else {
        return Ok(());
    };
    for made in begin.made.iter().rev() {
        match context.disk.remove_directory(made.as_ref()) {
            // Another process has put a file there: keep the directory.
            Err(StoreError::Remove { source, .. })
                if source.kind() == std::io::ErrorKind::DirectoryNotEmpty => {},
            other => other?,
        }
    }
    for (directory, (atime, mtime)) in &begin.directories {
        // Another account may have removed or renamed a directory of its own.
        if context.disk.directory_times(directory.as_ref())?.is_none() {
            continue;
        }
        context
            .disk
            .set_directory_times(directory.as_ref(), *atime, *mtime)?;
    }
    Ok(())
}

fn new_content(run: &Run, commit: &Commit) -> Result<Option<Blob>, ApplyError> {
    let lost = || ApplyError::Missing(format!("staged/{}", commit.id));
    let digest = journal::staged(run.records()).and_then(|contents| contents.get(&commit.id));
    let Some(digest) = digest.ok_or_else(lost)? else {
        return Ok(None);
    };
    let link = commit.parts.iter().find_map(|(_, source)| match source {
        Source::Link(target) => Some(Blob::Link(target.clone())),
        _ => None,
    });
    let blob = if let Some(link) = link {
        link
    } else {
        let bytes = run
            .dir
            .read(&format!("staged/{}", commit.id))
            .map_err(RunError::from)?;
        Blob::File(bytes.ok_or_else(lost)?)
    };
    if blob.digest() == *digest {
        Ok(Some(blob))
    } else {
        Err(lost())
    }
}

fn meta(commit: &Commit, before: &Observed<Version>) -> (Meta, Times) {
    match (&commit.meta, before.present()) {
        (MetaPlan::Restore(meta), _) => (meta.clone(), Times::Restore),
        (MetaPlan::Keep, Some(version)) => {
            let planned = commit.expect.present().unwrap_or(version);
            (allowed_by_both(&planned.meta, &version.meta), Times::Now)
        },
        (MetaPlan::Create { mode, owner }, _) => {
            let (uid, gid) = owner.unwrap_or_else(process_owner);
            (
                Meta {
                    mode: *mode,
                    uid,
                    gid,
                    ..default_meta()
                },
                Times::Now,
            )
        },
        (MetaPlan::Keep, None) => (default_meta(), Times::Now),
    }
}

/// The metadata of the plan, without the rights that the file has lost since. The present ones alone do not count: the owner of the
/// directory may have put a copy there that he can read.
fn allowed_by_both(planned: &Meta, now: &Meta) -> Meta {
    const ACL: &str = "system.posix_acl_access";
    let (own_user, own_group) = process_owner();
    let mut meta = planned.clone();
    if planned.uid == now.uid {
        meta.mode &= now.mode;
    } else {
        meta.uid = own_user;
        meta.mode &= now.mode | 0o700;
    }
    if planned.gid != now.gid {
        meta.gid = own_group;
        meta.mode &= !0o070;
    }
    if planned.attributes.get(ACL) != now.attributes.get(ACL) {
        meta.attributes.remove(ACL);
        if has_new_acl_entry(&now.attributes, &planned.attributes) {
            // The file may have been exchanged, and a new entry can both let somebody in and lock somebody out.
            meta.mode &= !0o077;
        } else if (planned.uid, planned.gid) == (now.uid, now.gid) {
            let acl = now.attributes.get(ACL).cloned();
            meta.attributes.extend(acl.map(|acl| (ACL.to_owned(), acl)));
        } else {
            // With an ACL, the bits of the group stand for all its entries.
            meta.mode &= !0o070;
        }
    }
    meta
}

fn default_meta() -> Meta {
    let (uid, gid) = process_owner();
    let epoch = crate::node::location::FileTime {
        seconds: 0,
        nanos: 0,
    };
    Meta {
        mode: 0o600,
        uid,
        gid,
        label: None,
        attributes: BTreeMap::new(),
        atime: epoch,
        mtime: epoch,
    }
}

fn process_owner() -> (u32, u32) {
    use rustix::process::{getegid, geteuid};
    (geteuid().as_raw(), getegid().as_raw())
}

fn commit_of(run: &Run, id: StepId) -> Result<Commit, ApplyError> {
    run.plan
        .commit(id)
        .cloned()
        .ok_or_else(|| ApplyError::Missing(format!("step {id}")))
}

fn place_of(run: &Run, id: StepId) -> Place {
    run.plan.commit(id).map_or_else(
        || Place::File(id.to_string().into()),
        |commit| commit.at.clone(),
    )
}

/// Begins with a dot, so that the kubelet ignores it in the manifest directory; names the run, so that a later run finds it.
fn temp_name(run: &Run, id: StepId) -> String {
    let name = journal::begin(run.records()).map_or("run", |begin| begin.run.as_str());
    format!(".rescue-kit-{name}-{id}")
}

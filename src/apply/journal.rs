//! The journal of a run, and the next step that follows from it.
//!
//! Each line is a JSON object with the digest of the line before. The intent of a step is on disk before the step begins, its
//! outcome afterwards. Run, resume and rollback are the same loop over the pure function [`next`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::node::live_state::Check;
use crate::node::location::{FileTime, Observed, Version};
use crate::node::temporary_access::{ActiveGrant, Grant};
use crate::pki::cert::Cert;
use crate::pki::digest::Digest;
use crate::pki::key::KeyAlgorithm;
use crate::pki::utc::Utc;
use crate::plan::Plan;
pub use crate::plan::step::Direction;
use crate::plan::step::{Phase, ProcessAction, StepId};

/// The version of the journal format.
pub const FORMAT: u16 = 1;

/// Why a journal cannot be read. The message follows the journal's name; lines count from 1.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    #[error("line {line} has format {format}")]
    Format { line: usize, format: u16 },
    #[error("line {line} is damaged")]
    NoJson { line: usize },
    /// A line was removed, added or changed.
    #[error("line {line} does not follow the line before")]
    Order { line: usize },
    #[error("line {line} is damaged: {}", crate::pki::name::json_fault(why))]
    Syntax { line: usize, why: serde_json::Error },
}

/// One line of a journal.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Record {
    pub format: u16,
    /// The number of the line, from 0.
    pub seq: u64,
    /// The digest of the line before, without its line break. The first line has the digest of an empty string.
    pub prev: Digest,
    /// The system time, or the time that the operator gave with `--now`.
    pub at: Utc,
    /// Milliseconds since the process began, from the monotonic clock.
    pub elapsed_ms: u64,
    pub body: Body,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Body {
    Begin(Box<Begin>),
    /// A backup was written, read back and compared with the original files.
    Backup {
        /// The archive's name in the run directory, or its absolute path.
        path: String,
        sha256: Digest,
        files: usize,
    },
    /// The run is resumed or rolled back.
    Resume {
        /// Whether the run is finished or rolled back.
        goal: Direction,
        /// The operator who asked for it; `None` if rescue-kit rolls back after a failed check.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        operator: Option<String>,
    },
    /// A step is about to be done or undone.
    Intent {
        step: StepId,
        way: Direction,
        /// The file before the step; absent for a stage step.
        before: Observed<Version>,
        /// The name of the temporary file for the new content.
        temp: String,
    },
    /// A step was done or undone, or failed.
    Outcome {
        step: StepId,
        way: Direction,
        /// The result, or the error message.
        result: Result<Evidence, String>,
    },
    /// The file of a step had content of another process. It was kept, and the run's content was put back, so that the step can be
    /// undone.
    Overwritten {
        step: StepId,
        /// The name of the copy in the run directory; `None` if the file was missing.
        kept: Option<String>,
    },
    /// All certificates are issued and checked. Holds the digest of each file's new content; `None` if the file is removed.
    Staged {
        contents: BTreeMap<StepId, Option<Digest>>,
    },
    /// Temporary access is about to be given. Lists all that must be deleted later, before it is created.
    Granting {
        grant: Box<Grant>,
        /// The certificates that are issued for it, including those that exist only in memory.
        issued: Vec<Issued>,
    },
    /// The temporary access works.
    Granted {
        /// The user name that the API server reported; `None` if it was not asked.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seen: Option<String>,
        /// When the access expires; `None` if it does not.
        not_after: Option<Utc>,
        /// The certificate's serial number in hexadecimal, or the token's name, or empty.
        serial: String,
    },
    /// The temporary access was revoked.
    Revoked {
        /// The API paths and files that were deleted.
        removed: Vec<String>,
        /// Observations after the deletion, as sentence fragments.
        seen: Vec<String>,
        /// The certificates that were issued for the deletion and exist only in memory.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        issued: Vec<Issued>,
    },
    /// A copy of an administrator's kubeconfig got the client certificate of the original.
    Refreshed {
        path: PathBuf,
        /// The path of the old file's backup; `None` if the copy could not be replaced. Its owner may have read the new one.
        kept: Option<PathBuf>,
        /// The new certificate's serial number in hexadecimal.
        serial: String,
        /// When the new certificate expires.
        not_after: Utc,
    },
    /// The API server's downtime.
    Meter(Meter),
    /// The run ended. An operator may still roll back a successful run.
    End(RunEnd),
}

/// Who began a run, why, and the state of the node before.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Begin {
    /// The run's name: UTC and a random part.
    pub run: String,
    /// The digest of the plan's JSON.
    pub plan: Digest,
    pub version: String,
    /// The digest of the running binary, if it could be read.
    pub binary: Option<Digest>,
    /// The name that the operator gave, or the name of the system's user.
    pub operator: String,
    /// Who signed the plan or backup, with the fingerprint of the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approved_by: Option<String>,
    pub ticket: Option<String>,
    pub reason: Option<String>,
    /// The command line without values that may be secret.
    pub command: Vec<String>,
    /// Access and modification times of the changed directories, by path. A rollback restores them last.
    pub directories: BTreeMap<String, (FileTime, FileTime)>,
    /// Directories that the run creates, outermost first.
    pub made: Vec<String>,
    /// The health checks before the run. The checks that passed must pass again after a rollback.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub baseline: Vec<Check>,
}

/// The result of a step.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Evidence {
    Converged(Box<Converged>),
    Issued(Box<Issued>),
    /// The file after the step.
    Placed(Observed<Version>),
}

/// The observations during a restart or a check of a component.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Converged {
    /// The process's identity before, if it ran.
    pub before: Option<String>,
    /// The process's identity after, if it runs.
    pub after: Option<String>,
    /// The results of the checks, as sentence fragments.
    pub seen: Vec<String>,
    /// Whether only this node was checked, because etcd has no quorum.
    #[serde(default, skip_serializing_if = "is_false")]
    pub local: bool,
    /// Whether the operator named a request that was not approved.
    #[serde(default, skip_serializing_if = "is_false")]
    pub refused: bool,
    /// The duration in milliseconds.
    pub took_ms: u64,
}

/// How long the API server did not answer requests with a client certificate during a run.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Meter {
    pub requests: u64,
    pub failed: u64,
    /// The total downtime in milliseconds.
    pub down_ms: u64,
    /// The duration of the slowest answer in milliseconds.
    #[serde(default)]
    pub slowest_ms: u64,
    /// The begin and end of each outage in milliseconds; without an end if the outage continued.
    pub outages: Vec<(u64, Option<u64>)>,
}

impl Meter {
    /// The total downtime in seconds.
    pub fn down_seconds(&self) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "milliseconds of a run are few")]
        let seconds = self.down_ms as f64 / 1000.0;
        seconds
    }
}

/// The public data of an issued certificate.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Issued {
    pub credential: String,
    /// The subject as text.
    pub subject: String,
    /// The issuer as text.
    pub issuer: String,
    /// The serial number in hexadecimal.
    pub serial: String,
    pub not_before: Utc,
    pub not_after: Utc,
    pub key: KeyAlgorithm,
    /// The digest of the public key's bits.
    pub public: Digest,
    pub sha256: Digest,
    /// The digest of the replaced certificate, if any.
    pub replaces: Option<Digest>,
}

impl Issued {
    pub fn of(credential: &str, cert: &Cert, replaces: Option<Digest>) -> Self {
        Self {
            credential: credential.to_owned(),
            subject: cert.subject.to_string(),
            issuer: cert.issuer.to_string(),
            serial: cert.serial_hex(),
            not_before: cert.not_before,
            not_after: cert.not_after,
            key: cert.key.clone(),
            public: cert.key_digest(),
            sha256: cert.sha256(),
            replaces,
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RunEnd {
    /// Every step is done.
    Done,
    /// Every step is undone.
    RolledBack,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum NextStep {
    /// Another process changed the file of this step. The operator must decide.
    Blocked(StepId),
    /// Do or undo this commit step.
    Commit(StepId, Direction),
    /// Do this converge step, or make its component use the old files again.
    Converge(StepId, Direction),
    /// Stop this unit, or start it again.
    Hold(StepId, Direction),
    Finish(RunEnd),
    /// Write the outcome of an interrupted step into the journal. The file's content shows whether the step was completed (`true`).
    Conclude(StepId, Direction, bool),
    /// Issue all certificates.
    Stage,
}

/// The content of a step's file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Content {
    Absent,
    /// Content with this digest.
    Digest(Digest),
    /// The file cannot be read.
    Unknown,
}

impl Content {
    pub fn of(seen: &Observed<Version>) -> Self {
        match seen {
            Observed::Absent => Self::Absent,
            Observed::Present(version) => Self::Digest(version.sha256),
            Observed::Unknown(_) => Self::Unknown,
        }
    }
}

/// The commit step that has an intent but no outcome. Its file must be read before [`next`] is called.
pub fn pending(log: &[Record]) -> Option<(StepId, Direction)> {
    let mut pending = None;
    for record in log {
        match &record.body {
            Body::Intent { step, way, .. } if step.phase == Phase::Commit => {
                pending = Some((*step, *way));
            },
            Body::Outcome { step, .. } if step.phase == Phase::Commit => pending = None,
            _ => {},
        }
    }
    pending
}

/// Decides the next step. `seen` is the present content of the [`pending`] step's file, if a step is pending.
///
/// If a step changes only mode, owner or times, the content does not show whether it was completed. Then it is done again, or
/// undone.
pub fn next(plan: &Plan, log: &[Record], seen: Option<Content>, goal: Direction) -> NextStep {
    if let Some((step, way)) = pending(log) {
        let (Some(before), Some(after)) = (content_before(log, step), content_after(log, step))
        else {
            return NextStep::Blocked(step);
        };
        let (from, to) = if way == Direction::Forward {
            (before, after)
        } else {
            (after, before)
        };
        return match seen {
            Some(content) if content == to && from == to => {
                NextStep::Conclude(step, way, way != goal)
            },
            Some(content) if content == to => NextStep::Conclude(step, way, true),
            Some(content) if content == from => NextStep::Conclude(step, way, false),
            _ => NextStep::Blocked(step),
        };
    }
    match goal {
        Direction::Forward => forward(plan, log),
        Direction::Back => back(plan, log),
    }
}

/// Issues certificates, stops units, replaces files, then restarts components.
fn forward(plan: &Plan, log: &[Record]) -> NextStep {
    let phases = &plan.phases;
    if staged(log).is_none() && !phases.commit.is_empty() {
        return NextStep::Stage;
    }
    let placed = all_placed(log);
    let to_replace = phases.commit.iter().find(|step| !placed.contains(&step.id));
    // If all files are replaced and the restarts began, the units need not stop again.
    let begun = phases.converge.iter().any(|step| is_placed(log, step.id));
    let mut holds = phases.hold.iter();
    if (to_replace.is_some() || !begun)
        && let Some(hold) = holds.find(|step| !is_placed(log, step.id))
    {
        return NextStep::Hold(hold.id, Direction::Forward);
    }
    if let Some(commit) = to_replace {
        return NextStep::Commit(commit.id, Direction::Forward);
    }
    phases
        .converge
        .iter()
        .find(|step| !is_placed(log, step.id))
        .map_or(NextStep::Finish(RunEnd::Done), |step| {
            NextStep::Converge(step.id, Direction::Forward)
        })
}

/// Restores the files while the kubelet is stopped, then makes the restarted components use them again.
fn back(plan: &Plan, log: &[Record]) -> NextStep {
    let phases = &plan.phases;
    let (placed, mut commits) = (all_placed(log), phases.commit.iter().rev());
    if let Some(commit) = commits.find(|step| placed.contains(&step.id)) {
        let unheld = phases.hold.iter().find(|step| !is_held(plan, log, step.id));
        if let Some(hold) = unheld {
            return NextStep::Hold(hold.id, Direction::Forward);
        }
        return NextStep::Commit(commit.id, Direction::Back);
    }
    let touched = phases.converge.iter().filter(|step| can_stop(&step.act));
    if let Some(step) = touched.into_iter().find(|step| is_begun(log, step.id)) {
        return NextStep::Converge(step.id, Direction::Back);
    }
    if let Some(hold) = phases.hold.iter().find(|step| is_begun(log, step.id)) {
        return NextStep::Hold(hold.id, Direction::Back);
    }
    // The CA copies in the API come last, because the API server must work for that.
    let mut published = phases
        .converge
        .iter()
        .filter(|step| changes_trust(&step.act));
    published
        .find(|step| is_begun(log, step.id))
        .map_or(NextStep::Finish(RunEnd::RolledBack), |step| {
            NextStep::Converge(step.id, Direction::Back)
        })
}

/// Whether the step adds a trusted CA to the copies in the API or removes one.
fn changes_trust(act: &ProcessAction) -> bool {
    matches!(act, ProcessAction::Publish { former, coming, .. } if !(former.is_empty() && coming.is_empty()))
}

/// Whether the step can stop a component, so that a rollback must restart the component.
fn can_stop(act: &ProcessAction) -> bool {
    match act {
        ProcessAction::Restart | ProcessAction::SetAside | ProcessAction::Stop => true,
        // Restarts the component if it does not reload.
        ProcessAction::Prove(proof) => proof.reload.is_some(),
        ProcessAction::Nodes(_)
        | ProcessAction::Publish { .. }
        | ProcessAction::PutBack
        | ProcessAction::Approve
        | ProcessAction::ApproveRequest(_)
        | ProcessAction::Settle
        | ProcessAction::Start => false,
    }
}

/// Whether the unit of this hold step is still stopped.
pub fn is_held(plan: &Plan, log: &[Record], id: StepId) -> bool {
    let Some(step) = plan.hold(id) else {
        return false;
    };
    let who = &step.who;
    let starts = |step: StepId| {
        plan.converge(step)
            .is_some_and(|step| step.who == *who && matches!(step.act, ProcessAction::Start))
    };
    let mut held = false;
    for record in log {
        match &record.body {
            Body::Outcome {
                step,
                way,
                result: Ok(_),
            } if *step == id => held = *way == Direction::Forward,
            // Also counts a start that failed or was interrupted.
            Body::Intent { step, .. } if starts(*step) => held = false,
            _ => {},
        }
    }
    held
}

/// Whether a step was begun, even if it failed, and not undone since.
fn is_begun(log: &[Record], id: StepId) -> bool {
    let mut begun = false;
    for record in log {
        match &record.body {
            Body::Intent {
                step,
                way: Direction::Forward,
                ..
            } if *step == id => begun = true,
            Body::Outcome {
                step,
                way: Direction::Back,
                result: Ok(_),
            } if *step == id => begun = false,
            _ => {},
        }
    }
    begun
}

/// The steps that succeeded, each with its direction, oldest first.
fn successes(log: &[Record]) -> impl DoubleEndedIterator<Item = (StepId, Direction)> {
    log.iter().filter_map(|record| match &record.body {
        Body::Outcome {
            step,
            way,
            result: Ok(_),
        } => Some((*step, *way)),
        _ => None,
    })
}

/// Whether a step is done and not undone.
pub fn is_placed(log: &[Record], id: StepId) -> bool {
    successes(log).rfind(|(step, _)| *step == id) == Some((id, Direction::Forward))
}

/// All steps that are done and not undone. A restore can have thousands.
fn all_placed(log: &[Record]) -> BTreeSet<StepId> {
    let mut placed = BTreeSet::new();
    for (step, way) in successes(log) {
        match way {
            Direction::Forward => placed.insert(step),
            Direction::Back => placed.remove(&step),
        };
    }
    placed
}

/// The digests of the new files; `None` before all certificates are issued.
pub fn staged(log: &[Record]) -> Option<&BTreeMap<StepId, Option<Digest>>> {
    log.iter().rev().find_map(|record| match &record.body {
        Body::Staged { contents } => Some(contents),
        _ => None,
    })
}

/// A step's file before the run changed it.
pub fn before(log: &[Record], id: StepId) -> Option<&Observed<Version>> {
    log.iter().find_map(|record| match &record.body {
        Body::Intent {
            step,
            way: Direction::Forward,
            before,
            ..
        } if *step == id => Some(before),
        _ => None,
    })
}

pub fn begin(log: &[Record]) -> Option<&Begin> {
    log.iter().find_map(|record| match &record.body {
        Body::Begin(begin) => Some(&**begin),
        _ => None,
    })
}

/// How the run ended; `None` if it was not finished or was resumed since.
pub fn end(log: &[Record]) -> Option<RunEnd> {
    let mut bodies = log.iter().rev().map(|record| &record.body);
    match bodies.find(|body| !matches!(body, Body::Meter(_)))? {
        Body::End(end) => Some(*end),
        _ => None,
    }
}

/// Whether an operator asked for the rollback, not rescue-kit after a failure.
pub fn is_rolled_back_by_operator(log: &[Record]) -> bool {
    let asked = |record: &Record| match &record.body {
        Body::Resume { goal, operator } => *goal == Direction::Back && operator.is_some(),
        _ => false,
    };
    end(log) == Some(RunEnd::RolledBack) && log.iter().any(asked)
}

/// The last failed step and its error.
pub fn failure(log: &[Record]) -> Option<(StepId, &str)> {
    log.iter().rev().find_map(|record| match &record.body {
        Body::Outcome {
            step,
            result: Err(why),
            ..
        } => Some((*step, why.as_str())),
        _ => None,
    })
}

/// The observations of each converge step, in order. A repeated step has only the last ones.
pub fn converged(log: &[Record]) -> Vec<(StepId, &Converged)> {
    let mut all: Vec<(StepId, &Converged)> = Vec::new();
    for record in log {
        if let Body::Outcome {
            step,
            way: Direction::Forward,
            result: Ok(Evidence::Converged(seen)),
        } = &record.body
        {
            all.retain(|(known, _)| known != step);
            all.push((*step, seen));
        }
    }
    all
}

/// Whether a process was to be stopped, started or checked.
pub fn has_acted(plan: &Plan, log: &[Record]) -> bool {
    let holds = plan.phases.hold.iter().map(|step| step.id);
    let mut steps = holds.chain(plan.phases.converge.iter().map(|step| step.id));
    steps.any(|id| is_begun(log, id))
}

/// The components that the run stopped or restarted, or tried to, and when.
pub fn stopped<'a>(plan: &'a Plan, log: &'a [Record]) -> impl Iterator<Item = (&'a str, Utc)> {
    log.iter().filter_map(|record| {
        let (Body::Intent { step, .. } | Body::Outcome { step, .. }) = &record.body else {
            return None;
        };
        let step = plan.converge(*step)?;
        let stops = matches!(
            step.act,
            ProcessAction::Restart | ProcessAction::Start | ProcessAction::Stop
        );
        stops.then_some((step.who.as_str(), record.at))
    })
}

/// Whether the restart or check of a component began. Before that, a failure always causes a rollback.
pub fn has_restarted(plan: &Plan, log: &[Record]) -> bool {
    let mut acts = plan.phases.converge.iter().filter(|step| {
        !matches!(
            step.act,
            ProcessAction::Approve
                | ProcessAction::ApproveRequest(_)
                | ProcessAction::Publish { .. }
                | ProcessAction::Settle
        )
    });
    acts.any(|step| is_begun(log, step.id))
}

/// The digests of the backups that the run wrote.
pub fn backups(log: &[Record]) -> impl Iterator<Item = Digest> {
    log.iter().filter_map(|record| match &record.body {
        Body::Backup { sha256, .. } => Some(*sha256),
        _ => None,
    })
}

/// A backup, or a copy of etcd's data, outside of the run's own directory.
#[derive(Clone, Debug, Serialize)]
pub struct Copied {
    pub path: PathBuf,
    pub sha256: Digest,
}

pub fn copies(log: &[Record]) -> Vec<Copied> {
    let copy = |record: &Record| match &record.body {
        Body::Backup { path, sha256, .. } => Some(Copied {
            path: path.into(),
            sha256: *sha256,
        }),
        _ => None,
    };
    let all = log.iter().filter_map(copy);
    // The backup in the run's own directory has only a name.
    all.filter(|copy| copy.path.components().count() > 1)
        .collect()
}

pub fn meter(log: &[Record]) -> Option<&Meter> {
    log.iter().rev().find_map(|record| match &record.body {
        Body::Meter(meter) => Some(meter),
        _ => None,
    })
}

/// The certificates that the run issued, in order.
pub fn issued(log: &[Record]) -> impl Iterator<Item = &Issued> {
    log.iter().flat_map(|record| match &record.body {
        Body::Outcome {
            result: Ok(Evidence::Issued(issued)),
            ..
        } => std::slice::from_ref(&**issued),
        Body::Granting { issued, .. } | Body::Revoked { issued, .. } => issued,
        _ => &[],
    })
}

/// The temporary access that the run gave, with its real expiry date.
pub fn grant(log: &[Record]) -> Option<Grant> {
    let mut given: Option<Grant> = None;
    for record in log {
        match &record.body {
            Body::Granting { grant, .. } => given = Some((**grant).clone()),
            Body::Granted { not_after, .. } => {
                if let Some(grant) = &mut given {
                    grant.not_after = *not_after;
                }
            },
            _ => {},
        }
    }
    given
}

/// The temporary access that the run gave, unless it was revoked.
pub fn standing(log: &[Record]) -> Option<ActiveGrant> {
    let any = |wanted: fn(&Body) -> bool| log.iter().any(|record| wanted(&record.body));
    if any(|body| matches!(body, Body::Revoked { .. })) {
        return None;
    }
    Some(ActiveGrant {
        run: begin(log)?.run.clone(),
        grant: grant(log)?,
        tried: any(|body| matches!(body, Body::Granted { .. })),
    })
}

/// Parses a journal and checks that each line has the digest of the line before.
pub fn read(lines: &[String]) -> Result<Vec<Record>, JournalError> {
    let mut records: Vec<Record> = Vec::with_capacity(lines.len());
    let mut prev = Digest::of(b"");
    for (index, line) in lines.iter().enumerate() {
        let number = index + 1;
        let record: Record =
            serde_json::from_str(line).map_err(|why| JournalError::Syntax { line: number, why })?;
        if record.format != FORMAT {
            return Err(JournalError::Format {
                line: number,
                format: record.format,
            });
        }
        if record.prev != prev || record.seq != index as u64 {
            return Err(JournalError::Order { line: number });
        }
        prev = Digest::of(line.as_bytes());
        records.push(record);
    }
    Ok(records)
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "the signature that serde asks for"
)]
fn is_false(flag: &bool) -> bool {
    !*flag
}

fn content_before(log: &[Record], step: StepId) -> Option<Content> {
    before(log, step).map(Content::of)
}

fn content_after(log: &[Record], step: StepId) -> Option<Content> {
    let digest = staged(log)?.get(&step)?;
    Some(digest.map_or(Content::Absent, Content::Digest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::facts::Fact;
    use crate::node::inventory::Node;
    use crate::node::location::{FileTime, Meta, Place};
    use crate::plan::step::{Commit, MetaPlan, Phases, Slot, Source};
    use crate::plan::{self, Purpose};

    const C01: StepId = StepId {
        phase: Phase::Commit,
        number: 1,
    };
    const C02: StepId = StepId { number: 2, ..C01 };

    fn plan() -> Plan {
        let commit = |id: StepId| Commit {
            id,
            credential: "apiserver".to_owned(),
            at: Place::File(format!("/{id}").into()),
            expect: Observed::Absent,
            parts: vec![(Slot::Whole, Source::Nothing)],
            meta: MetaPlan::Keep,
            why: "test".to_owned(),
        };
        Plan {
            format: plan::FORMAT,
            purpose: Purpose::Rescue,
            profile: "kubeadm".to_owned(),
            node: Node {
                name: Some(Fact {
                    value: "cp1".to_owned(),
                    why: "test".to_owned(),
                }),
                id: Digest::of(b"node"),
            },
            inventory: Digest::of(b"inventory"),
            from_copy: false,
            at: Utc::from_unix(0),
            phases: Phases {
                commit: vec![commit(C01), commit(C02)],
                ..Phases::default()
            },
            directories: BTreeMap::new(),
            owners: BTreeMap::new(),
            attributes: BTreeMap::new(),
            remaining: Vec::new(),
            downtime_seconds: 0,
            keys: Vec::new(),
            policy: plan::Policy::default(),
        }
    }

    fn log(bodies: Vec<Body>) -> Vec<Record> {
        let staged = Body::Staged {
            contents: [(C01, b"new1"), (C02, b"new2")]
                .map(|(id, new)| (id, Some(Digest::of(new))))
                .into(),
        };
        let at = Utc::from_unix(0);
        std::iter::once(staged)
            .chain(bodies)
            .enumerate()
            .map(|(seq, body)| Record {
                format: FORMAT,
                seq: seq as u64,
                prev: Digest::of(b""),
                at,
                elapsed_ms: 0,
                body,
            })
            .collect()
    }

    fn intent(step: StepId, way: Direction) -> Body {
        Body::Intent {
            step,
            way,
            before: Observed::Absent,
            temp: String::new(),
        }
    }

    fn done(step: StepId, way: Direction) -> Body {
        let result = Ok(Evidence::Placed(Observed::Absent));
        Body::Outcome { step, way, result }
    }

    #[test]
    fn an_interrupted_change_of_a_mode_is_repeated_or_undone() {
        let same = Content::Digest(Digest::of(b"new1"));
        let epoch = FileTime {
            seconds: 0,
            nanos: 0,
        };
        let version = Version {
            sha256: Digest::of(b"new1"),
            size: 4,
            link: None,
            directory: false,
            meta: Meta {
                mode: 0o644,
                uid: 0,
                gid: 0,
                label: None,
                attributes: BTreeMap::new(),
                atime: epoch,
                mtime: epoch,
            },
        };
        let begun = |way| Body::Intent {
            step: C01,
            way,
            before: Observed::Present(version.clone()),
            temp: String::new(),
        };
        let next = |way, goal| next(&plan(), &log(vec![begun(way)]), Some(same), goal);
        let (forward, back) = (Direction::Forward, Direction::Back);
        assert_eq!(
            next(forward, forward),
            NextStep::Conclude(C01, forward, false)
        );
        assert_eq!(next(forward, back), NextStep::Conclude(C01, forward, true));
    }

    #[test]
    fn applies_in_order_and_rolls_back_in_reverse() {
        let forward = [
            intent(C01, Direction::Forward),
            done(C01, Direction::Forward),
        ];
        let log1 = log(forward.to_vec());
        assert_eq!(
            next(&plan(), &log1, None, Direction::Forward),
            NextStep::Commit(C02, Direction::Forward)
        );
        assert_eq!(
            next(&plan(), &log1, None, Direction::Back),
            NextStep::Commit(C01, Direction::Back)
        );
        let back = [
            forward.to_vec(),
            vec![intent(C01, Direction::Back), done(C01, Direction::Back)],
        ];
        let log2 = log(back.concat());
        assert_eq!(
            next(&plan(), &log2, None, Direction::Back),
            NextStep::Finish(RunEnd::RolledBack)
        );
    }

    #[test]
    fn the_file_shows_whether_an_interrupted_step_was_completed() {
        let log = log(vec![intent(C01, Direction::Forward)]);
        let next_for = |seen| next(&plan(), &log, Some(seen), Direction::Forward);
        let new = Content::Digest(Digest::of(b"new1"));
        assert_eq!(
            next_for(new),
            NextStep::Conclude(C01, Direction::Forward, true)
        );
        assert_eq!(
            next_for(Content::Absent),
            NextStep::Conclude(C01, Direction::Forward, false)
        );
        let foreign = Content::Digest(Digest::of(b"of another process"));
        assert_eq!(next_for(foreign), NextStep::Blocked(C01));
        assert_eq!(next_for(Content::Unknown), NextStep::Blocked(C01));
    }

    #[test]
    fn issues_all_certificates_before_the_first_change() {
        assert_eq!(
            next(&plan(), &[], None, Direction::Forward),
            NextStep::Stage
        );
        assert_eq!(
            next(&plan(), &[], None, Direction::Back),
            NextStep::Finish(RunEnd::RolledBack)
        );
    }

    #[test]
    fn refuses_a_line_with_a_wrong_digest() {
        let records = log(vec![intent(C01, Direction::Forward)]);
        let lines: Vec<String> = records
            .iter()
            .map(|r| serde_json::to_string(r).unwrap())
            .collect();
        assert!(matches!(read(&lines), Err(JournalError::Order { line: 2 })));
    }
}

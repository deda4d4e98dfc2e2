//! Errors of a run. Each says in which state the node is now.

use std::path::PathBuf;

use crate::apply::ApplyError;
use crate::apply::backup::BackupError;
use crate::apply::run_dir::{MOST_BYTES, RunError};
use crate::diagnose::finding::Finding;
use crate::diagnose::remedy::Remedy;
use crate::host::fs::StoreError;
use crate::host::kube::KubeError;
use crate::node::location::Place;
use crate::observe::clients::{ClientError, with_causes};
use crate::ops::copies::CopyError;
use crate::ops::origin::Kind;
use crate::ops::outage::Outage;
use crate::pki::approval::ApprovalError;
use crate::pki::crypto::CryptoError;
use crate::pki::name::Shown as _;
use crate::plan::Refusals;
use crate::report::audit::AuditError;

/// Why a run was refused or did not finish.
#[derive(Debug, thiserror::Error)]
pub enum RescueError {
    /// The run gave access, so there are no files to replace or restore.
    #[error("the run {run} gave access and replaced no file of the node")]
    Access { run: String, remedy: Box<Remedy> },
    /// All steps are done, but the audit report cannot be written.
    #[error("every step is done, but the audit report of the run {run} could not be written")]
    Audit { run: String, source: AuditError },
    /// The backup cannot be written or read. No file was changed.
    #[error("there is no usable backup, so nothing was changed")]
    Backup(#[source] BackupError),
    /// The planner made an invalid plan.
    #[error("the plan is invalid: {}", .0.join("; "))]
    Bug(Vec<String>),
    /// A copy for another place, or of etcd's data, cannot be written or read. No file of the node was changed.
    #[error("there is no usable copy at {path}, so nothing was changed")]
    Copy { path: String, source: CopyError },
    #[error(transparent)]
    Crypto(#[from] CryptoError),
    /// A step failed, and the run was rolled back.
    #[error("the run {run} failed and was rolled back")]
    Failed { run: String, source: ApplyError },
    /// `resume` would report a file of a copied tree as renewed that no longer is.
    #[error("{} changed since the unfinished run {run} wrote there", list(.places))]
    ChangedCopy { run: String, places: Vec<Place> },
    /// A rollback would overwrite files that another process changed after the run.
    #[error("{} changed after the run {run}", list(.places))]
    Foreign { run: String, places: Vec<Place> },
    /// The process received a signal between two steps.
    #[error("the run {run} was stopped by signal {signal}")]
    Interrupted {
        run: String,
        signal: i32,
        remedy: Box<Remedy>,
    },
    /// A component failed a check after its restart, but all that worked before the run works now. The new files stay.
    #[error("the run {run} replaced all files, but is not finished")]
    Kept {
        run: String,
        source: ApplyError,
        remedy: Box<Remedy>,
    },
    /// A file that the rollback needs is missing or damaged.
    #[error("the run {run} cannot be rolled back: {what} in its directory is missing or damaged")]
    Lost { run: String, what: String },
    #[error("there is no run to {0}")]
    NoRun(&'static str),
    /// `rollback` was to choose the run, but the newest one left nothing to undo.
    #[error("the newest run, {newest}, has nothing that a rollback can undo")]
    Older {
        newest: String,
        /// The newest run that can be undone.
        run: String,
    },
    /// Old files would stop what works now.
    #[error("refused; nothing was changed: {outage}")]
    Outage {
        /// The command that does it all the same.
        command: String,
        outage: Box<Outage>,
    },
    /// A backup that this node did not make would write to other places than those of the layout.
    #[error("{backup} would write to {}; nothing was changed", list(.places))]
    OutsideLayout { backup: String, places: Vec<Place> },
    /// The planner or a check refused.
    #[error("refused; nothing was changed")]
    Refused(Vec<Finding>),
    /// The run directory or the journal cannot be used. No file was changed.
    #[error(transparent)]
    Run(#[from] RunError),
    /// Another process changed a file after the inventory was made. The run replaced no file.
    #[error("another process changed a file during the run {run}, which replaced nothing")]
    Overtaken { run: String, source: ApplyError },
    /// A saved plan does not fit this node.
    #[error("{0}")]
    Stale(String),
    /// A backup is not there, or not one of this node.
    #[error("{0}")]
    OtherBackup(String),
    /// A plan or backup is not the one that the operator means.
    #[error("{path} does not have the digest that you typed; nothing was changed")]
    OtherDigest { path: String },
    /// `runs prune` deleted the old files of a finished run.
    #[error("the run {run} cannot be rolled back: its old files were pruned")]
    Pruned { run: String },
    /// The process received a signal before the first change.
    #[error("the run {run} was stopped by signal {signal} before it changed anything")]
    Stopped { run: String, signal: i32 },
    /// A file cannot be read or written. The run changed nothing yet.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A step failed, and the rollback failed too or would overwrite changes of another process.
    #[error("the run {run} stopped half-way and was not rolled back")]
    Stuck {
        run: String,
        source: ApplyError,
        remedy: Box<Remedy>,
    },
    /// `rollback`, the ledger and the audit could not read the plan or the inventory again.
    #[error("the records of this run would have more than {} MiB; nothing was changed", MOST_BYTES >> 20)]
    TooLarge {
        /// The largest file of a leaf; `None` for a restore.
        largest: Option<PathBuf>,
    },
    /// A restore with `--only-path` needs a path that the operator did not name.
    #[error("{} {why}; nothing was changed", path.shown())]
    Unnamed { path: PathBuf, why: Unnamed },
    /// The signature of a plan or backup is not one of an allowed signer.
    #[error("{path} is not approved; nothing was changed")]
    Unapproved { path: String, source: ApprovalError },
    /// This node did not make the plan or backup, so its content may come from anybody.
    #[error("{path} is not a {} that this node made, or was changed since; nothing was changed", kind.noun())]
    Unknown { kind: Kind, path: String },
    /// The backup is encrypted, and the copied tree can claim to be any node.
    #[error(
        "{path} has the keys of {node} ({profile}), and only the copied files say that they are that node's; nothing was changed"
    )]
    KeysForCopy {
        path: String,
        node: String,
        profile: String,
    },
    /// The plan says what a CA signs, and the operator may have brought that CA's key.
    #[error("only the copied files say that {path} is their plan; nothing was changed")]
    PlanOfCopy { path: String },
    /// A signature is required, but `<path>.sig` does not exist.
    #[error("{path} is not signed; nothing was changed")]
    Unsigned { kind: Kind, path: String },
    /// An earlier run is neither finished nor rolled back.
    #[error("an earlier run, {run}, is neither finished nor rolled back; nothing was changed now")]
    Unfinished { run: String, remedy: Box<Remedy> },
    /// A step failed and every file is back, but not all that worked before works again.
    #[error(
        "the run {run} failed and every file is as it was, but not all that worked before works again"
    )]
    Unrecovered {
        run: String,
        source: ApplyError,
        remedy: Box<Remedy>,
    },
    /// The renewed certificates failed a check.
    #[error("the run {run} failed a check and was rolled back: {why}")]
    Unproved { run: String, why: String },
    /// Every step is done, but the node does not work. The new files stay.
    #[error("the run {run} is done, but this node does not work: {why}")]
    Unwell {
        run: String,
        /// The first cause.
        why: String,
        remedy: Box<Remedy>,
    },
}

/// What a restore would do beyond the paths of `--only-path`.
#[derive(Debug, thiserror::Error)]
pub enum Unnamed {
    #[error("is missing, and as root's it would lock its former users out")]
    Directory,
    /// The target, as it is printed.
    #[error("would become a link to {0}, whose `..` may lead out of the paths of --only-path")]
    Dots(String),
    #[error("would become a link to {0}, and lies or leads out of the paths of --only-path")]
    Link(String),
}

/// Why temporary access was not given, renewed or revoked.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// The access did not work. All that was created for it is deleted.
    #[error("the run {run} gave no access and was undone: {}", with_causes(.why))]
    Failed { run: String, why: Box<GrantError> },
    /// Refused before anything was created.
    #[error("{why}")]
    Refused {
        /// A sentence fragment.
        why: String,
        remedy: Remedy,
    },
    #[error(transparent)]
    Rescue(#[from] RescueError),
    /// Objects or files of the access may still exist.
    #[error("the access of the run {run} could not be revoked: {why}")]
    Stuck { run: String, why: String },
}

/// Why a new emergency access does not work.
#[derive(Debug, thiserror::Error)]
pub enum GrantError {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The kubeconfig cannot be written.
    #[error(transparent)]
    File(Box<AccessError>),
    #[error(transparent)]
    Kube(#[from] KubeError),
    #[error("no API client can request a token")]
    NoClient,
    #[error("there is no credential")]
    NoCredential,
    /// The access logs in, but the API server refuses what its role allows.
    #[error("the API server does not apply its role yet")]
    NoRights,
    #[error("the controller manager wrote no token into the Secret")]
    NoToken,
    #[error("the API server sees {seen}, not {wanted}")]
    OtherUser {
        /// The user name that the API server reports.
        seen: String,
        /// The user of the access.
        wanted: String,
    },
}

impl AccessError {
    pub(super) fn refused(why: impl Into<String>, remedy: impl Into<Remedy>) -> Self {
        Self::Refused {
            why: why.into(),
            remedy: remedy.into(),
        }
    }
}

impl From<StoreError> for AccessError {
    fn from(error: StoreError) -> Self {
        Self::Rescue(error.into())
    }
}

impl From<RunError> for AccessError {
    fn from(error: RunError) -> Self {
        Self::Rescue(error.into())
    }
}

impl From<Refusals> for RescueError {
    fn from(refusals: Refusals) -> Self {
        Self::Refused(refusals.0)
    }
}

fn list(places: &[Place]) -> String {
    places
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

//! What a run needs beside its plan.

use std::time::Instant;

use crate::apply::Event;
use crate::host::clock::Stopwatch;
use crate::ops::copies::Elsewhere;
use crate::pki::digest::Digest;
use crate::pki::file_signature::AuditKey;

/// Who started a run, why and how. The journal records this.
#[derive(Clone, Debug, Default)]
pub struct RunMetadata {
    pub operator: String,
    /// Who signed the plan or backup, with the fingerprint of the key.
    pub approved_by: Option<String>,
    pub ticket: Option<String>,
    pub reason: Option<String>,
    pub command: Vec<String>,
    pub binary: Option<Digest>,
}

/// What a run needs besides its plan.
#[derive(Clone)]
pub struct RunOptions<'a> {
    pub metadata: RunMetadata,
    /// The place for a second copy of the backup.
    pub backup_to: Option<Elsewhere<'a>>,
    /// Whether to copy etcd's data first.
    pub backup_etcd: bool,
    /// The key that signs the audit report. By default, a new key signs it and is then discarded.
    pub sign_key: Option<&'a AuditKey>,
    /// Returns the signal's number after the process received one.
    pub stop: &'a dyn Fn() -> Option<i32>,
    /// Receives progress events.
    pub tell: &'a dyn Fn(Event),
    /// Measures time since the process or the run began.
    pub watch: Stopwatch,
    /// No new step begins after this time.
    pub deadline: Option<Instant>,
    /// Whether to start a controller that is held back although some nodes do not report.
    pub despite_nodes: bool,
}

//! Opens a run's directory and appends to its journal.
//!
//! | name | content |
//! | --- | --- |
//! | `plan.json` | the plan, as the operator confirmed it |
//! | `journal.jsonl` | the journal |
//! | `before.json`, `after.json` | the inventory before and after the run |
//! | `verification.json` | the results of the verification |
//! | `staged/` | new content, by commit step |
//! | `undo/` | old content, by commit step |
//! | `backup.tar.gz` | all files that the run may change, for `backup restore` |
//! | `layout.json` | the profile by which the audit judges the node |
//! | `signature.json` | the audit's signatures, for rebuilding the same audit byte for byte |
//! | `audit.tar.gz` | the audit |

use crate::apply::journal::{self, Begin, Body, JournalError, Record};
use crate::host::clock::Stopwatch;
use crate::host::fs::{RunDir, StoreError};
use crate::host::journal_file::{JournalFile, JournalFileError};
use crate::pki::crypto;
use crate::pki::digest::{Digest, hex};
use crate::pki::name::json_fault;
use crate::pki::utc::Utc;
use crate::plan::Plan;

/// The largest plan or inventory of a run. The journal repeats the names in the plan.
pub const MOST_BYTES: usize = 16 << 20;

pub const PLAN: &str = "plan.json";
/// The inventory that the plan was made from.
pub const BEFORE: &str = "before.json";
/// The inventory after the run.
pub const AFTER: &str = "after.json";
pub const VERIFICATION: &str = "verification.json";
pub const BACKUP: &str = "backup.tar.gz";
pub const LAYOUT: &str = "layout.json";
/// The audit's signatures.
pub const SIGNATURE: &str = "signature.json";
pub const AUDIT: &str = "audit.tar.gz";

/// The file name of the backup's second copy, which is outside of the run directory.
pub fn copy(run: &str) -> String {
    format!("backup-{run}.tar.gz")
}

pub struct Run {
    pub dir: RunDir,
    pub plan: Plan,
    journal: JournalFile,
    records: Vec<Record>,
    last: Digest,
    base: Utc,
    watch: Stopwatch,
}

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The journal is damaged before its last line.
    #[error("in the journal of run {run}, {why}")]
    Damaged { run: String, why: JournalError },
    /// The journal is empty: the process died before it changed any file.
    #[error("run {run} ended before it changed anything")]
    Unbegun { run: String },
    #[error(transparent)]
    Journal(#[from] JournalFileError),
    #[error("run {run} changed the node {node}, not this one")]
    OtherNode { run: String, node: String },
    /// The plan is missing, or its digest is not the one in the journal.
    #[error("the plan of run {run} {why}")]
    Plan {
        run: String,
        /// What is wrong with the plan.
        why: String,
    },
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Run {
    /// Begins a run. Writes the plan before the journal, because the journal contains the plan's digest.
    pub fn begin(
        dir: RunDir,
        plan: Plan,
        begin: Begin,
        watch: Stopwatch,
    ) -> Result<Self, RunError> {
        dir.write(PLAN, &plan.to_json())?;
        let (journal, _) = JournalFile::open(&dir)?;
        let (base, last) = (plan.at, Digest::of(b""));
        let mut run = Self {
            dir,
            plan,
            journal,
            records: Vec::new(),
            last,
            base,
            watch,
        };
        run.append(Body::Begin(Box::new(begin)))?;
        Ok(run)
    }

    /// Opens an existing run. `now` is the time that new records start from.
    pub fn open(dir: RunDir, name: &str, now: Utc, watch: Stopwatch) -> Result<Self, RunError> {
        let damaged = |why| RunError::Damaged {
            run: name.to_owned(),
            why,
        };
        let (journal, lines) = match JournalFile::open(&dir) {
            Err(JournalFileError::Damaged { line, .. }) => {
                return Err(damaged(JournalError::NoJson { line }));
            },
            opened => opened?,
        };
        let records = journal::read(&lines).map_err(damaged)?;
        let unbegun = || RunError::Unbegun {
            run: name.to_owned(),
        };
        let begin = journal::begin(&records).ok_or_else(unbegun)?;
        let bad = |why: String| RunError::Plan {
            run: name.to_owned(),
            why,
        };
        let bytes = dir
            .read(PLAN)?
            .ok_or_else(|| bad("is missing".to_owned()))?;
        if begin.plan != Digest::of(&bytes) {
            return Err(bad("is not the one that its journal names".to_owned()));
        }
        let plan = serde_json::from_slice(&bytes).map_err(|error| bad(json_fault(&error)))?;
        let last = lines
            .last()
            .map_or_else(|| Digest::of(b""), |line| Digest::of(line.as_bytes()));
        Ok(Self {
            dir,
            plan,
            journal,
            records,
            last,
            base: now,
            watch,
        })
    }

    pub fn records(&self) -> &[Record] {
        &self.records
    }

    /// Milliseconds since the process started.
    pub fn elapsed_ms(&self) -> u64 {
        self.watch.millis()
    }

    /// Appends a record and syncs it to disk.
    pub fn append(&mut self, body: Body) -> Result<(), RunError> {
        let (length, last) = (self.journal.length(), self.last);
        let is_begin = matches!(body, Body::Resume { .. });
        self.append_unsynced(body)?;
        let synced = self.journal.sync();
        // A finished run would otherwise count as unfinished again, although nothing was changed.
        if synced.is_err() && is_begin && self.journal.cut(length).is_ok() {
            self.records.pop();
            self.last = last;
        }
        Ok(synced?)
    }

    /// Appends a record without syncing it, for steps that change no file of the node: a crash may lose it.
    pub fn append_unsynced(&mut self, body: Body) -> Result<(), RunError> {
        let elapsed_ms = self.watch.millis();
        let seconds = i64::try_from(elapsed_ms / 1000).unwrap_or(0);
        let record = Record {
            format: journal::FORMAT,
            seq: self.records.len() as u64,
            prev: self.last,
            at: self.base.plus(seconds),
            elapsed_ms,
            body,
        };
        let line = json(&record);
        self.journal.append(&line)?;
        self.last = Digest::of(line.as_bytes());
        self.records.push(record);
        Ok(())
    }
}

/// Makes a new run's name, such as `20261122T081543Z-1f2e3d`. Names sort by time.
pub fn name(at: Utc) -> Result<String, crypto::CryptoError> {
    let mut random = [0u8; 3];
    crypto::random(&mut random)?;
    Ok(format!("{}-{}", at.compact(), hex(&random)))
}

/// Makes a name that sorts after all these: the last one may be from the same second, or from a clock that ran ahead.
pub fn name_after(others: &[String], at: Utc) -> Result<String, crypto::CryptoError> {
    let last = others.iter().filter_map(|other| begun(other)).max();
    name(last.map_or(at, |last| at.max(last.plus(1))))
}

/// The time in a run's name.
pub fn begun(name: &str) -> Option<Utc> {
    let digits = name.split(['T', 'Z']).take(2);
    let digits: Vec<&str> = digits.filter(|part| part.is_ascii()).collect();
    let [date, time] = digits.as_slice() else {
        return None;
    };
    let (year, rest) = date.split_at_checked(4)?;
    let (month, day) = rest.split_at_checked(2)?;
    let (hour, rest) = time.split_at_checked(2)?;
    let (minute, second) = rest.split_at_checked(2)?;
    Utc::parse(&format!("{year}-{month}-{day}T{hour}:{minute}:{second}Z"))
}

/// Whether a text may be a run's name; rejects paths, and what would be a flag in a hint.
pub fn is_name(text: &str) -> bool {
    text.len() > 8
        && !text.starts_with('-')
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

pub fn json<T: serde::Serialize>(value: &T) -> String {
    // Plain values always serialise.
    serde_json::to_string(value).unwrap_or_default()
}

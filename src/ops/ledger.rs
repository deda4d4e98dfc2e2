//! Builds the certificate ledger of a node from the journals of all its runs.

use crate::apply::run_dir::RunError;
use crate::host::fs::StoreError;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::report::ledger::{self, Entry};

/// The certificates of a node's runs, and the runs that are missing from them.
#[derive(Default)]
pub struct Ledger {
    /// Oldest first.
    pub entries: Vec<Entry>,
    /// The names of the runs that cannot be read.
    pub unread: Vec<String>,
    /// How many runs in the state directory have another machine-id than the node has now.
    pub of_others: usize,
}

/// Reads the journals of all runs.
pub fn read(target: &Target) -> Result<Ledger, StoreError> {
    let mut found = Ledger::default();
    for name in runs::run_names(target)? {
        match runs::open_run(target, &name) {
            Ok(run) => found
                .entries
                .extend(ledger::entries(&run.plan, run.records())),
            Err(RunError::OtherNode { .. }) => found.of_others += 1,
            Err(RunError::Unbegun { .. }) => {},
            Err(_) => found.unread.push(name),
        }
    }
    found.entries.sort_by_key(|entry| entry.created_at);
    Ok(found)
}

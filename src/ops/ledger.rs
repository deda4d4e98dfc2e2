//! Builds the certificate ledger of a node from the journals of all its runs.

use crate::apply::run_dir::RunError;
use crate::host::fs::StoreError;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::report::ledger::{self, Entry};

/// The entries of all readable runs, oldest first, and the names of the runs that cannot be read.
pub fn read(target: &Target) -> Result<(Vec<Entry>, Vec<String>), StoreError> {
    let (mut entries, mut unread) = (Vec::new(), Vec::new());
    for name in runs::run_names(target)? {
        match runs::open_run(target, &name) {
            Ok(run) => entries.extend(ledger::entries(&run.plan, run.records())),
            Err(RunError::OtherNode { .. } | RunError::Unbegun { .. }) => {},
            Err(_) => unread.push(name),
        }
    }
    entries.sort_by_key(|entry| entry.created_at);
    Ok((entries, unread))
}

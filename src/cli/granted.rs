//! What `kubeconfig` and `kubeconfig break-glass` share: the calendar entry, and the options of a run without progress.

use std::path::{Path, PathBuf};

use crate::cli::args::Calendar;
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::{Ending, Failure};
use crate::diagnose::remedy::Remedy;
use crate::ops::access::granting::{refuse_existing, write_new};
use crate::ops::run_options::RunOptions;
use crate::pki::file_signature::AuditKey;
use crate::report::ics::{self, Event};

/// The path for a new kubeconfig. Whoever has a stick could read it there, and add a command that kubectl runs.
pub(super) fn new_kubeconfig(path: &Path) -> Result<PathBuf, Failure> {
    config::refuse_foreign_place(path)?;
    absolute(path)
}

/// Refuses to start if the file for the calendar entry exists.
pub(super) fn refuse_taken(calendar: &Calendar) -> Result<(), Failure> {
    match &calendar.ics {
        Some(path) => Ok(refuse_existing(path)?),
        None => Ok(()),
    }
}

/// Writes the calendar entry, if `--ics` is given. `remedy` is for an access whose entry cannot be written.
pub(super) fn write_calendar(
    calendar: &Calendar,
    entry: &Event,
    remedy: Remedy,
) -> Result<(), Failure> {
    let Some(path) = &calendar.ics else {
        return Ok(());
    };
    let text = ics::calendar(std::slice::from_ref(entry));
    let failed = |error| {
        let Failure { text, causes, .. } = Failure::from(error);
        Failure {
            text: "the access was given, but its calendar entry cannot be written".to_owned(),
            causes: [vec![text], causes].concat(),
            ending: Ending::stuck(remedy),
        }
    };
    write_new(path, text.as_bytes()).map_err(failed)
}

/// Calls `act` with the options of a run that shows no progress.
pub(super) fn with_options<T>(
    context: &Context,
    sign_key: Option<&AuditKey>,
    act: impl FnOnce(&RunOptions) -> Result<T, Failure>,
) -> Result<T, Failure> {
    act(&RunOptions {
        metadata: context.run_metadata(),
        backup_to: None,
        backup_etcd: false,
        sign_key,
        stop: &|| None,
        tell: &|_| {},
        watch: context.watch,
        deadline: None,
        despite_nodes: false,
    })
}

pub(super) fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(path).map_err(|error| Failure::unreadable(path, &error))
}

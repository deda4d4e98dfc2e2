//! Records SIGHUP, SIGINT and SIGTERM, so that a dialogue or a run can stop in order.
//!
//! Before its first step, a run can wait long where it does not look for signals, such as on a damaged stick. So a second SIGINT or
//! SIGTERM ends the program until then. SIGHUP does not: one lost connection often sends two.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::{SigId, flag, low_level};

use crate::cli::error::Failure;
use crate::cli::exit::Exit;

static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// Whether the next SIGINT or SIGTERM ends the program.
static NEXT_ENDS: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// The actions that set [`NEXT_ENDS`], once signals are caught.
static SETTERS: OnceLock<std::io::Result<Vec<SigId>>> = OnceLock::new();

pub(super) fn catch() -> Result<(), Failure> {
    let failed = |error| Failure::new(Exit::Bug, format!("cannot catch signals: {error}"), "");
    SETTERS.get_or_init(register).as_ref().map_err(failed)?;
    Ok(())
}

fn register() -> std::io::Result<Vec<SigId>> {
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        let number = usize::try_from(signal).unwrap_or_default();
        flag::register_usize(signal, Arc::clone(&RECEIVED), number)?;
    }
    let setter = |signal| {
        // The actions run in this order.
        flag::register_conditional_default(signal, Arc::clone(&NEXT_ENDS))?;
        flag::register(signal, Arc::clone(&NEXT_ENDS))
    };
    [SIGINT, SIGTERM].into_iter().map(setter).collect()
}

pub(super) fn received() -> Option<i32> {
    let signal = i32::try_from(RECEIVED.load(Ordering::Relaxed));
    signal.ok().filter(|signal| *signal != 0)
}

/// As [`received`], for a run that begins a step. From now on, no caught signal ends the program.
pub(super) fn before_step() -> Option<i32> {
    for setter in SETTERS.get().into_iter().flatten().flatten() {
        low_level::unregister(*setter);
    }
    NEXT_ENDS.store(false, Ordering::SeqCst);
    received()
}

/// Lets the first SIGINT or SIGTERM end the program while `wait` runs, which would not return for it.
pub(super) fn ending<T>(wait: impl FnOnce() -> T) -> T {
    let before = NEXT_ENDS.swap(true, Ordering::SeqCst);
    let result = wait();
    NEXT_ENDS.store(before, Ordering::SeqCst);
    result
}

//! Measures how long the API server does not answer during a run, and how slow its answers are.
//!
//! Each request uses a new connection and a client certificate, and reads from etcd: an anonymous `/readyz` succeeds even while
//! the API server rejects all client certificates.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;

use crate::apply::journal::Meter;
use crate::host::clock::Stopwatch;
use crate::observe::clients::Access;

const INTERVAL: Duration = Duration::from_millis(100);
/// The timeout after which the API server counts as down. A controller that renews its lease waits as long (client-go,
/// tools/leaderelection: half of the ten seconds within which it must succeed).
const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout while the API server is down, so that its return is noticed soon.
const TIMEOUT_WHILE_DOWN: Duration = Duration::from_secs(1);
/// The requested object: small, always present, and stored in etcd.
const PATH: &str = "/api/v1/namespaces/kube-system";

/// A running measurement.
pub struct Running<'scope> {
    stop: Sender<()>,
    thread: ScopedJoinHandle<'scope, Meter>,
}

/// Starts measuring, if a thread can start. `watch` is the one of the run's journal, so that their times match.
pub fn start<'scope>(
    scope: &'scope Scope<'scope, '_>,
    access: Access<'scope>,
    watch: Stopwatch,
) -> Option<Running<'scope>> {
    let (stop, stopped) = mpsc::channel::<()>();
    let thread = std::thread::Builder::new().spawn_scoped(scope, move || {
        let mut meter = Meter::default();
        loop {
            let asked = watch.millis();
            let patience = if is_down(&meter) {
                TIMEOUT_WHILE_DOWN
            } else {
                TIMEOUT
            };
            let answered = answers(&access, patience);
            note(&mut meter, answered, asked, watch.millis());
            match stopped.recv_timeout(INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {},
                Ok(()) | Err(RecvTimeoutError::Disconnected) => {
                    return closed(meter, watch.millis());
                },
            }
        }
    });
    thread.ok().map(|thread| Running { stop, thread })
}

impl Running<'_> {
    pub fn stop(self) -> Meter {
        drop(self.stop);
        self.thread.join().unwrap_or_default()
    }
}

fn answers(access: &Access, patience: Duration) -> bool {
    let kube = access.kube(patience);
    kube.is_ok_and(|kube| kube.get(PATH).is_ok())
}

fn is_down(meter: &Meter) -> bool {
    matches!(meter.outages.last(), Some((_, None)))
}

/// Records a request. An outage lasts from the start of its first failed request until the next answer.
fn note(meter: &mut Meter, answered: bool, asked_ms: u64, now_ms: u64) {
    meter.requests += 1;
    meter.failed += u64::from(!answered);
    if answered {
        meter.slowest_ms = meter.slowest_ms.max(now_ms - asked_ms);
    }
    let open = meter.outages.last_mut().filter(|(_, end)| end.is_none());
    match (open, answered) {
        (Some((begun, end)), true) => {
            meter.down_ms += now_ms - *begun;
            *end = Some(now_ms);
        },
        (None, false) => meter.outages.push((asked_ms, None)),
        _ => {},
    }
}

/// Ends the measurement; an outage that still lasts counts up to now.
fn closed(mut meter: Meter, now_ms: u64) -> Meter {
    if let Some((begun, None)) = meter.outages.last() {
        meter.down_ms += now_ms - *begun;
    }
    meter
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_up_outages() {
        let mut meter = Meter::default();
        for (asked, now, answered) in [
            (0, 20, true),
            (100, 150, false),
            (250, 260, false),
            (290, 300, true),
            (400, 410, false),
        ] {
            note(&mut meter, answered, asked, now);
        }
        assert!(is_down(&meter));
        let meter = closed(meter, 450);
        assert_eq!((meter.requests, meter.failed, meter.down_ms), (5, 3, 250));
        assert_eq!(meter.outages, [(100, Some(300)), (400, None)]);
        assert_eq!(meter.slowest_ms, 20);
    }
}

//! Waits until the kubelet of a node without an API server reports to the cluster.

use std::time::{Duration, Instant};

use crate::apply::journal::Converged;
use crate::apply::restart::control::millis;
use crate::apply::restart::wait::{Wait, Waited};
use crate::apply::restart::{ConvergeError, GateError, ProcessController};
use crate::host::{clock, systemd};
use crate::node::profile::{RestartKind, Role};
use crate::observe::live::worker::{self, Unseen};
use crate::observe::live::{cluster, processes};

/// How often the lease is read.
const INTERVAL: Duration = Duration::from_millis(200);
/// The timeout of one request.
const ANSWER: Duration = Duration::from_secs(2);
/// How long the kubelet may take to renew its lease: it does so when it starts, and may have to register first.
const TIMEOUT: Duration = Duration::from_secs(90);
/// How long to keep asking an API server that does not answer: it may be broken itself.
const SILENT: Duration = Duration::from_secs(15);

impl ProcessController<'_> {
    /// Waits until the kubelet has renewed its lease since it started, which proves its new certificate. If the API server does
    /// not answer, reports that instead of failing.
    pub(super) fn reports(&self) -> Result<Converged, ConvergeError> {
        let watch = Instant::now();
        let since = self.kubelet_start().unwrap_or_else(clock::now_ns);
        let wait = Wait {
            who: "kubelet",
            consumer: self.profile.with_role(Role::Kubelet),
            by: self.until(TIMEOUT),
            every: INTERVAL,
        };
        let asked = self.wait(&wait, || match worker::own_lease(&self.access(), ANSWER) {
            Ok(lease)
                if cluster::renewed_ns(&lease).is_some_and(|at| at > since)
                    && cluster::why_silent(&lease, clock::system_now()).is_none() =>
            {
                Ok("the kubelet renews its lease".to_owned())
            },
            Err(Unseen::Unasked(why)) if watch.elapsed() > SILENT => Ok(format!(
                "could not check whether the kubelet reports: {why}"
            )),
            Ok(_) => Err(GateError::NotRenewed),
            Err(Unseen::Gone) => Err(GateError::Unregistered),
            Err(Unseen::Refused(why) | Unseen::Unasked(why)) => Err(GateError::Unseen(why)),
        });
        let asked = asked.map_err(|why| why.of(wait.who))?;
        let (Waited::Passed(seen) | Waited::Unseen(seen)) = asked;
        Ok(Converged {
            seen: vec![seen],
            took_ms: millis(watch),
            ..Converged::default()
        })
    }

    /// When the running kubelet started, in nanoseconds since 1970.
    fn kubelet_start(&self) -> Option<i64> {
        let kubelet = self.profile.with_role(Role::Kubelet)?;
        let RestartKind::Systemd(unit) = &kubelet.restart else {
            return None;
        };
        let unit = systemd::show(unit).ok()?;
        Some(processes::identity(&unit)?.started_ns)
    }
}

//! Stops and starts components: static pods through the container runtime, units through systemd, others by their command.

use std::time::{Duration, Instant};

use crate::apply::journal::Converged;
use crate::apply::restart::{ConvergeError, ProcessController, TICK, control};
use crate::host::clock;
use crate::host::command;
use crate::host::cri::{Container, ContainerState, CriError};
use crate::host::systemd;
use crate::node::profile::{Consumer, RestartKind, Role};
use crate::observe::clients::with_causes;
use crate::observe::live::{obstacles, processes};

/// How long a unit may take to stop or start.
const UNIT: Duration = Duration::from_secs(90);

impl ProcessController<'_> {
    pub(super) fn stop(&self, consumer: &Consumer) -> Result<Converged, ConvergeError> {
        let watch = Instant::now();
        let mut done = Converged {
            before: self.name_of(consumer),
            ..Converged::default()
        };
        if consumer.role == Some(Role::Etcd) {
            done.seen.extend(self.transfer_leadership());
        }
        match &consumer.restart {
            RestartKind::Cri(name) => {
                // If an earlier run crashed, the manifest may still be hidden.
                if self.manifest(consumer).is_ok() {
                    self.put_back(consumer)?;
                }
                let stopped = self.stop_pod(consumer, name);
                let stopped = match stopped.map_err(|error| with_causes(&error)) {
                    // Without the manifest, the kubelet would remove the containers that keep the image.
                    Err(why) if self.is_silent(consumer) => format!("does not listen ({why})"),
                    Err(_) if self.may_hide(consumer) && self.cycle_manifest(consumer)? => {
                        "its manifest was hidden and restored".to_owned()
                    },
                    stopped => stopped.map_err(|why| control("stop", &consumer.id, why))?,
                };
                done.seen.push(stopped);
            },
            RestartKind::Systemd(unit) => {
                let shown =
                    systemd::show(unit).map_err(|e| control("stop", unit, with_causes(&e)))?;
                systemd::stop(unit, UNIT).map_err(|e| control("stop", unit, with_causes(&e)))?;
                done.seen
                    .push(format!("was {} ({})", shown.active, shown.sub));
            },
            RestartKind::Command(_) => {},
        }
        self.note_lease(consumer);
        // Clear the lease, so that another node's controller need not wait for it to expire. If the API server does not answer
        // now, the check of the lease clears it later.
        self.lease(consumer).unwrap_or_default();
        done.took_ms = millis(watch);
        Ok(done)
    }

    /// Sends a signal to the main process of a running unit. Returns the process's identity; `None` if the unit does not run, or
    /// is no unit.
    pub(super) fn signal(&self, consumer: &Consumer, signal: systemd::Signal) -> Option<String> {
        let RestartKind::Systemd(unit) = &consumer.restart else {
            return None;
        };
        let running = self.name_of(consumer)?;
        systemd::signal(unit, signal).ok().map(|()| running)
    }

    /// Starts a stopped or failed unit; resets systemd's start limit first.
    pub(super) fn start(&self, consumer: &Consumer) -> Result<Converged, ConvergeError> {
        let watch = Instant::now();
        let before = self.name_of(consumer);
        self.note_lease(consumer);
        match &consumer.restart {
            RestartKind::Systemd(unit) => {
                let fail = |e: systemd::SystemdError| control("start", unit, with_causes(&e));
                // Fails if systemd has not loaded the unit; then there is nothing to reset.
                systemd::reset_failed(unit).ok();
                let old = systemd::show(unit).map_or(0, |unit| unit.pid);
                systemd::restart(unit).map_err(fail)?;
                kill_after_grace(unit, old, consumer);
            },
            RestartKind::Command(argv) => run(argv, consumer)?,
            RestartKind::Cri(_) => {},
        }
        Ok(Converged {
            before,
            after: self.name_of(consumer),
            seen: vec!["was started".to_owned()],
            took_ms: millis(watch),
            ..Converged::default()
        })
    }

    /// Restarts a component; the kubelet starts a static pod again after it was stopped.
    pub(super) fn restart(&self, consumer: &Consumer) -> Result<Converged, ConvergeError> {
        if matches!(consumer.restart, RestartKind::Cri(_)) {
            return self.stop(consumer);
        }
        self.start(consumer)
    }

    /// The name of a component's running process or container, if it runs.
    pub(super) fn name_of(&self, consumer: &Consumer) -> Option<String> {
        match &consumer.restart {
            RestartKind::Systemd(unit) => {
                let unit = systemd::show(unit).ok()?;
                Some(processes::identity(&unit)?.name)
            },
            RestartKind::Cri(name) => {
                let all = self.access().runtime().ok()?.containers().ok()?;
                let newest = processes::newest(name, self.inventory.node_name(), &all)?;
                (newest.state == ContainerState::Running).then(|| newest.id.clone())
            },
            RestartKind::Command(_) => None,
        }
    }

    /// Stops the sandboxes of a static pod after its containers had their grace period.
    ///
    /// The exited containers stay if possible: on a full disk, the kubelet deletes the images that no container has
    /// (kubernetes/kubernetes, `pkg/kubelet/images/image_gc_manager.go`), and a node without a registry cannot get them back. They
    /// are removed if the kubelet would wait before it replaces them; one that starts anew has forgotten its back-off. They are also
    /// removed if the clock was set back since they were made: the kubelet would take them for newer than their replacements.
    fn stop_pod(&self, consumer: &Consumer, name: &str) -> Result<String, CriError> {
        let mut cri = self.access().runtime()?;
        let mut sandboxes = cri.sandboxes()?;
        sandboxes.retain(|pod| {
            let component = pod.labels.get("component");
            pod.namespace == "kube-system"
                && processes::is_pod(&pod.name, name, self.inventory.node_name())
                && component.is_none_or(|label| label == name)
        });
        let mut containers = cri.containers()?;
        containers.retain(|one| sandboxes.iter().any(|pod| pod.id == one.sandbox));
        let now_ns = clock::now_ns();
        let is_ahead = sandboxes.iter().any(|pod| pod.created_ns > now_ns)
            || containers.iter().any(|one| one.created_ns > now_ns);
        let keeps = !is_ahead
            && (self.is_holding.get()
                || !may_back_off(&containers, now_ns)
                || obstacles::low_disk(&self.access(), &mut cri).is_some());
        let running = containers
            .iter()
            .filter(|one| consumer.grace > 0 && one.state == ContainerState::Running);
        for container in running {
            cri.stop_container(&container.id, Duration::from_secs(consumer.grace.into()))?;
        }
        for sandbox in &sandboxes {
            cri.stop_sandbox(&sandbox.id)?;
            if !keeps {
                cri.remove_sandbox(&sandbox.id)?;
            }
        }
        let how = if keeps { "stopped" } else { "removed" };
        Ok(format!("{} sandbox(es) {how}", sandboxes.len()))
    }

    /// Remembers when the process that may hold this lease was stopped.
    fn note_lease(&self, consumer: &Consumer) {
        if let (Some(lease), Some(Role::Controller)) = (&consumer.lease, consumer.role) {
            let mut stopped = self.stopped.borrow_mut();
            stopped.push((lease.clone(), clock::now_ns()));
        }
    }
}

/// Whether a running kubelet may wait before it starts a pod's containers again. It does so for up to five minutes if it has restarted
/// one of them in the last ten (`doBackOff` in `pkg/kubelet/kuberuntime/kuberuntime_manager.go`).
fn may_back_off(containers: &[Container], now_ns: i64) -> bool {
    const TEN_MINUTES_NS: i64 = 600 * 1_000_000_000;
    let mut all = containers.iter();
    !all.clone().any(|one| one.state == ContainerState::Running)
        || all.any(|one| now_ns - one.created_ns < TEN_MINUTES_NS)
}

/// Kills a unit's old process after its grace period: a stopping API server waits up to a minute for its clients' watches, and
/// answers no requests meanwhile.
fn kill_after_grace(unit: &str, old: u32, consumer: &Consumer) {
    if old == 0 || consumer.grace == 0 {
        return;
    }
    let by = Instant::now() + Duration::from_secs(consumer.grace.into());
    let gone = clock::wait_for(by, TICK, || {
        let now = systemd::show(unit).map_or(old, |unit| unit.pid);
        (now != old).then_some(())
    });
    if gone.is_none() {
        // Fails if the process has exited in the meantime.
        systemd::signal(unit, systemd::Signal::Kill).ok();
    }
}

fn run(argv: &[String], consumer: &Consumer) -> Result<(), ConvergeError> {
    let output = command::run(argv, &[], UNIT);
    let output = output.map_err(|error| control("restart", &consumer.id, with_causes(&error)))?;
    if output.is_success() {
        return Ok(());
    }
    let said = output
        .stderr
        .lines()
        .next_back()
        .unwrap_or_default()
        .to_owned();
    let why = format!("its command exited with status {}: {said}", output.code);
    Err(control("restart", &consumer.id, why))
}

pub(super) fn millis(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kubelet_does_not_wait_for_a_container_that_has_run_for_ten_minutes() {
        let made = |state, seconds_ago: i64| Container {
            id: String::new(),
            sandbox: String::new(),
            name: String::new(),
            pod: String::new(),
            namespace: String::new(),
            attempt: 1,
            image: String::new(),
            state,
            created_ns: -seconds_ago * 1_000_000_000,
            labels: [].into(),
        };
        let former = made(ContainerState::Exited, 9000);
        for (state, seconds_ago, waits) in [
            (ContainerState::Running, 601, false),
            (ContainerState::Running, 599, true),
            (ContainerState::Exited, 601, true),
        ] {
            let pod = [former.clone(), made(state, seconds_ago)];
            assert_eq!(may_back_off(&pod, 0), waits, "{state:?} {seconds_ago}");
        }
    }
}

//! Ends a wait early if waiting longer cannot help: the process exits again and again for one reason, or the API server works,
//! but refuses the same request.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::apply::restart::{ANSWER, GateError, ProcessController};
use crate::host::cri::ContainerState;
use crate::host::process_log;
use crate::host::systemd;
use crate::node::last_error::fatal_error;
use crate::node::profile::{Consumer, RestartKind, Role};
use crate::observe::live::{obstacles, processes, proof};

/// How often to look for exits.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the API server may refuse the same request: after its start, it knows its own roles only after some seconds.
const REFUSED: Duration = Duration::from_secs(30);

/// How a wait ended early.
pub(super) enum Early {
    /// The condition cannot be reached.
    Failed(GateError),
    /// Nobody may look at the condition. The API server works.
    Unseen(String),
}

pub(super) struct Patience<'a> {
    consumer: Option<&'a Consumer>,
    /// How often the process had exited when the wait began.
    exits: u64,
    /// How often the kubelet had exited when it was first seen down.
    kubelet_exits: Option<u64>,
    looked: Instant,
    /// The last refusal, and since when it is the same.
    refusal: Option<(String, Instant)>,
}

impl<'a> Patience<'a> {
    pub(super) fn new(controller: &ProcessController, consumer: Option<&'a Consumer>) -> Self {
        let exits = consumer.and_then(|consumer| {
            let down = controller.exits(consumer).map(|(exits, _)| exits);
            down.or_else(|| controller.attempt(consumer))
        });
        Self {
            consumer,
            exits: exits.unwrap_or(0),
            kubelet_exits: None,
            looked: Instant::now(),
            refusal: None,
        }
    }

    /// Whether to stop waiting after this failure.
    pub(super) fn ends(
        &mut self,
        controller: &ProcessController,
        why: &GateError,
    ) -> Option<Early> {
        if let GateError::Refused { text, hint } = why {
            let (text, hint) = (text.clone(), hint.clone());
            return Some(Early::Failed(GateError::Refused { text, hint }));
        }
        if let Some(consumer) = self.consumer
            && self.looked.elapsed() >= INTERVAL
        {
            self.looked = Instant::now();
            let awaits_pod = matches!(
                (&consumer.restart, why),
                (RestartKind::Cri(_), GateError::Stopped)
            );
            let of_kubelet = awaits_pod
                .then(|| self.kubelet_exited(controller))
                .flatten();
            if let Some(early) = of_kubelet.or_else(|| self.exited(controller, consumer)) {
                return Some(early);
            }
        }
        self.refused(controller, why)
    }

    /// A kubelet can pass its own check and exit a moment later, before it has started any pod.
    fn kubelet_exited(&mut self, controller: &ProcessController) -> Option<Early> {
        let (exits, reason) = controller.exits(controller.profile.with_role(Role::Kubelet)?)?;
        let first = *self.kubelet_exits.get_or_insert(exits);
        (exits >= first + 2).then_some(Early::Failed(GateError::KubeletExits(reason)))
    }

    fn exited(&mut self, controller: &ProcessController, consumer: &Consumer) -> Option<Early> {
        let (exits, reason) = controller.exits(consumer)?;
        // A new start begins to count from 0.
        self.exits = self.exits.min(exits);
        // A controller may exit once or twice while the API server is still starting.
        let most = if consumer.role == Some(Role::Controller) {
            3
        } else {
            2
        };
        let times = exits - self.exits;
        (times >= most).then(|| {
            let rival = obstacles::rival(&controller.access(), consumer);
            Early::Failed(match rival {
                Some(rival) => rival.into(),
                None if consumer.role == Some(Role::Kubelet) => GateError::KubeletExits(reason),
                None => GateError::Exits { times, reason },
            })
        })
    }

    fn refused(&mut self, controller: &ProcessController, why: &GateError) -> Option<Early> {
        let Some((code, text)) = why.refusal() else {
            self.refusal = None;
            return None;
        };
        let since = match &self.refusal {
            Some((known, since)) if *known == text => *since,
            _ => Instant::now(),
        };
        self.refusal = Some((text.clone(), since));
        let is_known = code == 403 && controller.is_blind.get();
        if since.elapsed() < REFUSED && !is_known {
            return None;
        }
        let kube = controller.access().kube(ANSWER).ok()?;
        let is_ready = kube.readyz().ok()?.iter().all(|(_, passes)| *passes);
        if !is_ready {
            return None;
        }
        if code == 403 {
            controller.is_blind.set(true);
            return Some(Early::Unseen(format!(
                "could not be checked, because no administrator's credential may look: {text}"
            )));
        }
        let hint = match why {
            GateError::Kube(refusal) => proof::remedy(&kube, refusal).unwrap_or_default(),
            _ => String::new(),
        };
        Some(Early::Failed(GateError::Refused { text, hint }))
    }
}

impl ProcessController<'_> {
    /// How many containers a static pod had before its newest one.
    fn attempt(&self, consumer: &Consumer) -> Option<u64> {
        let RestartKind::Cri(name) = &consumer.restart else {
            return None;
        };
        let all = self.access().runtime().ok()?.containers().ok()?;
        let newest = processes::newest(name, self.inventory.node_name(), &all)?;
        Some(newest.attempt.into())
    }

    /// How often a process that does not run now has exited since its last start by hand, and why; `None` if it runs.
    fn exits(&self, consumer: &Consumer) -> Option<(u64, String)> {
        let (exits, status, log) = match &consumer.restart {
            RestartKind::Systemd(unit) => {
                let shown = systemd::show(unit).ok()?;
                let is_down = matches!(shown.active.as_str(), "activating" | "failed");
                (
                    is_down.then_some(shown.restarts)?,
                    shown.exit_status,
                    process_log::of_unit(unit),
                )
            },
            RestartKind::Cri(name) => {
                let mut cri = self.access().runtime().ok()?;
                let all = cri.containers().ok()?;
                let newest = processes::newest(name, self.inventory.node_name(), &all)?;
                if newest.state != ContainerState::Exited {
                    return None;
                }
                let detail = cri.container(&newest.id).ok()??;
                let log = process_log::of_file(Path::new(&detail.log_path));
                (u64::from(newest.attempt) + 1, detail.exit_code, log)
            },
            RestartKind::Command(_) => return None,
        };
        // A process that was killed, for example because it needed too much memory, logs nothing.
        let silent = || format!("exits with status {status} and logs no fatal error");
        Some((exits, fatal_error(&log).unwrap_or_else(silent)))
    }
}

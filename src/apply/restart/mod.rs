//! Stops, starts and restarts components as the plan says, and checks that they use the new files. Every step can be repeated
//! after a crash.

mod approve;
mod aside;
mod control;
mod gate;
mod heartbeat;
mod leadership;
mod patience;
mod prove;
mod publish;
mod settle;
mod wait;

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use crate::apply::Event;
use crate::apply::journal::{self, Converged, Direction, Record};
use crate::host::fs::Disk;
use crate::host::systemd;
use crate::node::inventory::Inventory;
use crate::node::profile::{Consumer, Profile, Role};
use crate::observe::Depth;
use crate::observe::clients::{Access, with_causes};
use crate::plan::Plan;
use crate::plan::step::{Converge, Hold, ProcessAction};

pub use gate::GateError;

/// How often a condition is checked.
pub const TICK: Duration = Duration::from_millis(50);
/// The timeout of one request to a component that is starting.
const ANSWER: Duration = Duration::from_secs(2);

/// Why a component could not be made to use the new files.
#[derive(Debug, thiserror::Error)]
pub enum ConvergeError {
    #[error("the deadline has passed before {0}")]
    Deadline(String),
    #[error("cannot {what} {who}: {why}")]
    Control {
        /// The action that failed.
        what: &'static str,
        who: String,
        why: String,
    },
    /// The process received a signal.
    #[error("stopped by signal {0}")]
    Interrupted(i32),
    /// The component did not pass its checks in time.
    #[error("{who} did not {} within {within} s: {}", .why.missed(), with_causes(.why))]
    Unproved {
        who: String,
        /// How many seconds it had.
        within: u32,
        /// The last failed check.
        why: Box<GateError>,
    },
}

/// Stops, starts and checks the components of a running node.
pub struct ProcessController<'a> {
    pub disk: &'a Disk,
    /// How to restart and check each component.
    pub profile: &'a Profile,
    /// The paths of the files, and what ran before.
    pub inventory: &'a Inventory,
    /// Returns the signal's number after the process received one.
    pub stop: &'a dyn Fn() -> Option<i32>,
    /// Receives progress events.
    pub tell: &'a dyn Fn(Event),
    /// No wait continues after this time.
    pub deadline: Option<Instant>,
    /// Whether to go on without waiting for the kubelets of other nodes.
    pub despite_nodes: bool,
    /// The leases of the processes that this run stopped: their names and the times.
    stopped: RefCell<Vec<(String, i64)>>,
    /// Whether the kubelet is stopped during the present step.
    pub(super) is_holding: Cell<bool>,
    /// Whether no administrator's credential may look at the cluster.
    is_blind: Cell<bool>,
    /// Whether etcd has no quorum, so that only this node can be checked.
    local: Cell<bool>,
    /// The members of etcd that did not answer when that was found.
    silent: RefCell<Vec<String>>,
}

impl<'a> ProcessController<'a> {
    pub fn new(
        disk: &'a Disk,
        profile: &'a Profile,
        inventory: &'a Inventory,
        stop: &'a dyn Fn() -> Option<i32>,
        tell: &'a dyn Fn(Event),
        deadline: Option<Instant>,
    ) -> Self {
        Self {
            disk,
            profile,
            inventory,
            stop,
            tell,
            deadline,
            despite_nodes: false,
            stopped: RefCell::default(),
            is_holding: Cell::new(false),
            is_blind: Cell::new(false),
            local: Cell::new(false),
            silent: RefCell::default(),
        }
    }

    /// How deeply to verify the node afterwards: without a quorum, only what works on this node alone.
    pub fn depth(&self) -> Depth {
        if self.local.get() {
            Depth::Local
        } else {
            Depth::Proof
        }
    }

    /// The members of etcd whose silence made the run check only this node. They may answer again by now.
    pub fn silent_members(&self) -> Vec<String> {
        self.silent.borrow().clone()
    }

    /// Continues an earlier part of this run. Notes the components that it stopped, and when, so that their leases are not taken for
    /// held; and if etcd had no quorum then, whether it has one now.
    pub fn recall(&self, plan: &Plan, log: &[Record]) {
        let leases = journal::stopped(plan, log).filter_map(|(who, at)| {
            let lease = self.profile.consumer(who)?.lease.clone()?;
            // The journal drops fractions of a second.
            Some((lease, at.plus(1).unix() * 1_000_000_000))
        });
        self.stopped.borrow_mut().extend(leases);
        if journal::converged(log).iter().any(|(_, seen)| seen.local) {
            self.lost_quorum(Instant::now());
        }
    }

    /// Pauses a unit while its files are replaced, or stops it if it does not run: systemd would start it half-way.
    ///
    /// # Errors
    ///
    /// [`ConvergeError::Control`].
    pub fn pause(&self, hold: &Hold) -> Result<Converged, ConvergeError> {
        let consumer = self.consumer(&hold.who)?;
        match self.signal(consumer, systemd::Signal::Stop) {
            Some(before) => Ok(Converged {
                before: Some(before),
                seen: vec!["was paused".to_owned()],
                ..Converged::default()
            }),
            None => self.stop(consumer),
        }
    }

    /// Lets a paused unit go on if nothing was changed, or else starts it. Does not check it: the unit may have been failing
    /// before.
    ///
    /// # Errors
    ///
    /// [`ConvergeError::Control`].
    pub fn unpause(&self, hold: &Hold, is_untouched: bool) -> Result<Converged, ConvergeError> {
        let consumer = self.consumer(&hold.who)?;
        let goes_on = is_untouched.then(|| self.signal(consumer, systemd::Signal::Continue));
        match goes_on.flatten() {
            Some(after) => Ok(Converged {
                after: Some(after),
                seen: vec!["continues".to_owned()],
                ..Converged::default()
            }),
            None => self.start(consumer),
        }
    }

    /// Runs a step; backwards, makes its component use the restored files. `held` says that the component itself is paused.
    ///
    /// # Errors
    ///
    /// All of [`ConvergeError`].
    pub fn act(
        &self,
        step: &Converge,
        way: Direction,
        held: bool,
    ) -> Result<Converged, ConvergeError> {
        if way == Direction::Forward {
            self.in_time(&step.who)?;
        }
        if step.act == ProcessAction::Settle {
            return match self.profile.with_role(Role::ApiServer) {
                Some(_) => self.settle(),
                None => self.reports(),
            };
        }
        if step.act == ProcessAction::Approve {
            return Ok(self.approve());
        }
        if let ProcessAction::ApproveRequest(uid) = &step.act {
            return Ok(self.approve_request(uid));
        }
        if let ProcessAction::Publish {
            former,
            coming,
            drops,
        } = &step.act
        {
            return match way {
                Direction::Forward if *drops && self.local.get() => {
                    Err(publish::still_trusted("etcd has no quorum".to_owned()))
                },
                Direction::Forward => self.publish(former, way, *drops),
                Direction::Back => self.publish(coming, way, false),
            };
        }
        if let ProcessAction::Nodes(proof) = &step.act {
            return self.nodes(proof);
        }
        let consumer = self.consumer(&step.who)?;
        match (&step.act, way) {
            (ProcessAction::SetAside, Direction::Forward) => self.set_aside(consumer),
            (ProcessAction::SetAside, Direction::Back) | (ProcessAction::PutBack, _) => {
                self.put_back(consumer)
            },
            (ProcessAction::Stop, Direction::Forward) => self.stop(consumer),
            // It reads the old files as it read the new ones. A restart would free its port for a user who made the run fail.
            (ProcessAction::Prove(proof), Direction::Back)
                if let Some(reload) = proof.reload
                    && (self.holds_quorum(consumer)
                        || !held && !self.misses_reload(consumer, reload)) =>
            {
                Ok(Converged::default())
            },
            // It starts when the hold ends.
            (
                ProcessAction::Restart | ProcessAction::Stop | ProcessAction::Prove(_),
                Direction::Back,
            ) if held => self.stop(consumer),
            (
                ProcessAction::Restart | ProcessAction::Stop | ProcessAction::Prove(_),
                Direction::Back,
            )
            | (ProcessAction::Restart, Direction::Forward) => self.restart(consumer),
            (ProcessAction::Start, _) => self.start(consumer),
            (ProcessAction::Prove(proof), Direction::Forward) => self.prove(consumer, proof),
            (
                ProcessAction::Approve
                | ProcessAction::ApproveRequest(_)
                | ProcessAction::Nodes(_)
                | ProcessAction::Publish { .. }
                | ProcessAction::Settle,
                _,
            ) => Ok(Converged::default()),
        }
    }

    fn access(&self) -> Access<'a> {
        Access {
            disk: self.disk,
            profile: self.profile,
            inventory: self.inventory,
        }
    }

    fn consumer(&self, id: &str) -> Result<&'a Consumer, ConvergeError> {
        let consumer = self.profile.consumer(id);
        consumer.ok_or_else(|| control("find", id, "the profile does not have it"))
    }

    /// The end of a wait, which is never after the deadline.
    fn until(&self, wait: Duration) -> Instant {
        let end = Instant::now() + wait;
        self.deadline.map_or(end, |deadline| deadline.min(end))
    }

    fn in_time(&self, who: &str) -> Result<(), ConvergeError> {
        if let Some(signal) = (self.stop)() {
            return Err(ConvergeError::Interrupted(signal));
        }
        match self.deadline {
            Some(deadline) if Instant::now() >= deadline => {
                Err(ConvergeError::Deadline(who.to_owned()))
            },
            _ => Ok(()),
        }
    }
}

impl ConvergeError {
    /// What the operator can do about the cause; empty if the message says all.
    pub fn hint(&self) -> String {
        match self {
            Self::Unproved { why, .. } => why.hint(),
            Self::Control { .. } | Self::Deadline(_) | Self::Interrupted(_) => String::new(),
        }
    }

    /// Whether the kubelet keeps exiting or does not finish its start, so that no stopped pod returns.
    pub fn is_of_kubelet(&self) -> bool {
        matches!(self, Self::Unproved { why, .. } if matches!(**why, GateError::KubeletExits(_) | GateError::Starting))
    }

    /// Whether the component cannot work whatever its files are.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Unproved { why, .. } if matches!(**why, GateError::Refused { .. }))
    }
}

fn control(what: &'static str, who: &str, why: impl Into<String>) -> ConvergeError {
    ConvergeError::Control {
        what,
        who: who.to_owned(),
        why: why.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::host::https::HttpsError;
    use crate::host::kube::KubeError;

    #[test]
    fn a_component_that_did_not_come_back_is_reported_with_all_causes() {
        let lost = HttpsError::Lost {
            at: ([127, 0, 0, 1], 6443).into(),
            source: io::Error::other("reset"),
        };
        let error = ConvergeError::Unproved {
            who: "kube-apiserver".to_owned(),
            within: 5,
            why: Box::new(KubeError::from(lost).into()),
        };
        assert_eq!(
            with_causes(&error),
            "kube-apiserver did not come back within 5 s: \
             127.0.0.1:6443 closed the connection before its answer was complete: reset"
        );
    }
}

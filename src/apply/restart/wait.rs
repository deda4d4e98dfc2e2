//! Repeats a check until it passes, the time is over, a signal arrives, or waiting longer cannot help.

use std::time::{Duration, Instant};

use crate::apply::Event;
use crate::apply::restart::patience::{Early, Patience};
use crate::apply::restart::{ANSWER, ConvergeError, GateError, ProcessController};
use crate::host::clock;
use crate::node::live_state::Obstacle;
use crate::node::profile::{CONTROLLER_MANAGER, Consumer};
use crate::observe::clients::with_causes;
use crate::observe::live::health::pod_ranges;
use crate::observe::live::obstacles;

/// How often to tell what is awaited, so that a log has a line at least every ten seconds.
const TELL: Duration = Duration::from_secs(9);

/// Why a wait ended without success.
pub(super) enum Stopped {
    /// The process received a signal.
    Signal(i32),
    /// The time is over, or waiting longer cannot help; contains the last failure.
    Failed { why: GateError, after: Duration },
}

/// The result of a wait.
pub(super) enum Waited<T> {
    Passed(T),
    /// The condition cannot be looked at, and why.
    Unseen(String),
}

impl Stopped {
    /// The error of the component that was waited for.
    pub(super) fn of(self, who: &str) -> ConvergeError {
        match self {
            Self::Signal(signal) => ConvergeError::Interrupted(signal),
            Self::Failed { why, after } => ConvergeError::Unproved {
                who: who.to_owned(),
                within: u32::try_from(after.as_secs()).unwrap_or(u32::MAX),
                why: Box::new(why),
            },
        }
    }
}

/// What to wait for.
pub(super) struct Wait<'a> {
    /// The component or the group that is awaited, for the operator.
    pub(super) who: &'a str,
    /// The component whose exits end the wait.
    pub(super) consumer: Option<&'a Consumer>,
    pub(super) by: Instant,
    pub(super) every: Duration,
}

impl ProcessController<'_> {
    /// Repeats `question` until it succeeds. Asks at least once, unless a signal has arrived.
    pub(super) fn wait<T>(
        &self,
        wait: &Wait,
        mut question: impl FnMut() -> Result<T, GateError>,
    ) -> Result<Waited<T>, Stopped> {
        let begun = Instant::now();
        let mut told = begun;
        let mut patience = Patience::new(self, wait.consumer);
        let failed = |why| Stopped::Failed {
            why: self.cause(wait, why),
            after: begun.elapsed(),
        };
        let answer = clock::retry(wait.by, wait.every, || {
            if let Some(signal) = (self.stop)() {
                return Ok(Err(Stopped::Signal(signal)));
            }
            let why = match question() {
                Ok(answer) => return Ok(Ok(Waited::Passed(answer))),
                Err(why) => why,
            };
            match patience.ends(self, &why) {
                Some(Early::Failed(why)) => return Ok(Err(failed(why))),
                Some(Early::Unseen(why)) => return Ok(Ok(Waited::Unseen(why))),
                None => {},
            }
            if told.elapsed() >= TELL {
                told = Instant::now();
                (self.tell)(Event::Waiting {
                    who: wait.who.to_owned(),
                    why: with_causes(&why),
                });
            }
            Err(why)
        });
        answer.unwrap_or_else(|why| Err(failed(why)))
    }

    /// What a user did to the node since the plan explains why the kubelet or a pod does not start, and a Node in the API why the
    /// controller manager does not keep running. They explain no other failure.
    fn cause(&self, wait: &Wait, why: GateError) -> GateError {
        let is_down = wait.consumer.is_some()
            && matches!(
                why,
                GateError::KubeletExits(_) | GateError::Starting | GateError::Stopped
            );
        let obstacles = is_down.then(|| obstacles::of_kubelet(self.disk, self.profile));
        let is_unsteady = match &why {
            GateError::Exits { .. } => wait
                .consumer
                .is_some_and(|own| own.id == CONTROLLER_MANAGER),
            GateError::FormerHolder(name)
            | GateError::Restarted(name)
            | GateError::Unheld { lease: name, .. } => name == CONTROLLER_MANAGER,
            GateError::TooFewRenewals(_) | GateError::TooShort => true,
            _ => false,
        };
        let of_api = || {
            let kube = is_unsteady.then(|| self.access().kube(ANSWER))?.ok()?;
            pod_ranges::obstacle(&kube, &self.inventory.facts).ok()?
        };
        match obstacles.into_iter().flatten().next().or_else(of_api) {
            Some(Obstacle { text, hint, .. }) => GateError::Refused {
                text: format!("{why}; {text}"),
                hint,
            },
            None => why,
        }
    }
}

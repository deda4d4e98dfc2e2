//! Updates the copies of renewed CA certificates in API objects, as the last step of a rotation.

use std::time::{Duration, Instant};

use crate::apply::journal::Converged;
use crate::apply::restart::control::millis;
use crate::apply::restart::wait::{Stopped, Wait};
use crate::apply::restart::{ConvergeError, GateError, ProcessController, control};
use crate::host::kube::KubeError;
use crate::node::profile::CONTROLLER_MANAGER;
use crate::observe::clients::with_causes;
use crate::observe::live::copies::{self, Copy, Writer};
use crate::pki::anchor::Copied;
use crate::pki::digest::Digest;
use crate::plan::step::Direction;

/// The timeout of one request.
const REQUEST: Duration = Duration::from_secs(5);
/// How often the copies are checked.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long other components may take to update their copies: the API server checks once a minute.
const TIMEOUT: Duration = Duration::from_secs(90);

impl ProcessController<'_> {
    /// Updates the copies that no other component updates, and waits for the others. Only reports copies that remain outdated,
    /// because clients that verify with the CA files are not affected.
    pub(super) fn publish(
        &self,
        former: &[Digest],
        way: Direction,
        drops: bool,
    ) -> Result<Converged, ConvergeError> {
        let watch = Instant::now();
        let mut done = Converged::default();
        if self.local.get() {
            done.local = true;
            let why = "waits for the other etcd members: run rescue-kit verify later to find outdated copies";
            done.seen.push(why.to_owned());
            return Ok(done);
        }
        let mut last = Ok(Vec::new());
        let wait = Wait {
            who: "the copies of CAs in the API",
            consumer: None,
            by: self.until(TIMEOUT),
            every: INTERVAL,
        };
        let waited = self.wait(&wait, || {
            last = self.update(former, &mut done.seen);
            let owed = |copy: &Copy| !self.is_written_elsewhere(copy);
            let is_done = |left: &Vec<Copy>| !left.iter().any(owed);
            let is_done = last.as_ref().is_ok_and(is_done);
            is_done.then_some(()).ok_or(GateError::OldCopy)
        });
        if let Err(Stopped::Signal(signal)) = waited {
            return Err(ConvergeError::Interrupted(signal));
        }
        match last {
            Ok(left) => done.seen.extend(left.into_iter().map(|copy| {
                format!(
                    "{} does not contain this node's CAs yet; it is written by {}",
                    copy.subject, copy.by
                )
            })),
            Err(GateError::Kube(error))
                if way == Direction::Forward && !former.is_empty() && may_pass(&error)
                    || drops && copies::is_about_clients(&error) =>
            {
                return Err(still_trusted(with_causes(&error)));
            },
            Err(error) => done.seen.push(format!(
                "the copies in the API could not be updated: {}",
                with_causes(&error)
            )),
        }
        if done.seen.is_empty() {
            done.seen
                .push("every copy in the API is up to date".to_owned());
        }
        done.took_ms = millis(watch);
        Ok(done)
    }

    /// Updates copies; returns those that are still outdated.
    fn update(&self, former: &[Digest], seen: &mut Vec<String>) -> Result<Vec<Copy>, GateError> {
        let access = self.access();
        let kube = access.kube(REQUEST)?;
        let mut left = Vec::new();
        let (copies, mut complete) = copies::all(&access, &kube, former);
        for copy in copies {
            match &copy.patch {
                Some((path, change)) => match kube.merge_patch(path, change) {
                    Ok(_) => seen.push(format!("{} now contains this node's CAs", copy.subject)),
                    Err(error) if copies::is_about_clients(&error) => complete = Err(error),
                    // What refuses this change need not refuse the others.
                    Err(error) => complete = complete.and(Err(error)),
                },
                None if copy.state != Copied::Same => left.push(copy),
                None => {},
            }
        }
        complete?;
        Ok(left)
    }

    /// Whether only another node's controller manager, which holds the lease, can write this copy. That node is rescued later.
    fn is_written_elsewhere(&self, copy: &Copy) -> bool {
        let Some(node) = self.inventory.node_name() else {
            return false;
        };
        let lease = || {
            let kube = self.access().kube(REQUEST).ok()?;
            kube.lease("kube-system", CONTROLLER_MANAGER).ok()?
        };
        let own = format!("{node}_");
        copy.by == Writer::ControllerManager
            && lease()
                .and_then(|lease| lease.holder)
                .is_some_and(|holder| !holder.is_empty() && !holder.starts_with(&own))
    }
}

/// Whether the same request may succeed later.
fn may_pass(error: &KubeError) -> bool {
    matches!(error, KubeError::Https(_)) || matches!(error.code(), Some(429 | 500..))
}

/// Aggregated servers would go on trusting the former CA.
pub(super) fn still_trusted(why: String) -> ConvergeError {
    control("take the former CA out of", "the API", why)
}

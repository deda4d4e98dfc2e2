//! Watches the control plane after the last restart: all processes must keep running, and each lease must keep its holder.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::apply::journal::Converged;
use crate::apply::restart::control::millis;
use crate::apply::restart::wait::{Wait, Waited};
use crate::apply::restart::{ANSWER, ConvergeError, GateError, ProcessController};
use crate::host::clock;
use crate::host::kube::Lease;
use crate::node::profile::{Consumer, RestartKind};
use crate::observe::live::cluster;

/// The usual duration of a lease, in seconds.
const LEASE: i64 = 15;
/// How often the leases are checked.
const INTERVAL: Duration = Duration::from_millis(500);
/// How many renewals of each lease to wait for.
const RENEWALS: usize = 3;
/// The shortest time to watch: a controller manager that cannot start its controllers exits within two seconds after it got
/// the lease.
const STEADY: Duration = Duration::from_secs(10);
/// The longest time to watch; another node takes up to half a minute to take over an expired lease.
const TIMEOUT: Duration = Duration::from_secs(90);

impl ProcessController<'_> {
    /// Checks that a process holds the component's lease and renews it. Clears the holder if its process has stopped, so that
    /// the next one need not wait for the lease to expire.
    pub(super) fn lease(&self, consumer: &Consumer) -> Result<String, GateError> {
        let Some(name) = consumer.lease.as_deref() else {
            return Ok("needs no lease".to_owned());
        };
        let kube = self.access().kube(ANSWER)?;
        let lease = kube.lease("kube-system", name)?;
        let lease = lease.ok_or_else(|| GateError::NoLease(name.to_owned()))?;
        if self.has_stopped_holder(name, &lease) {
            kube.clear_holder("kube-system", name, &lease)?;
            return Err(GateError::FormerHolder(name.to_owned()));
        }
        if let Some(why) = cluster::why_not_held(&lease, LEASE, clock::system_now()) {
            let lease = name.to_owned();
            return Err(GateError::Unheld { lease, why });
        }
        let holder = lease.holder.unwrap_or_default();
        let mut seen = format!("the lease {name} is held by {holder}");
        let silent = consumer.evicts.then(|| {
            let leases = kube.leases("kube-node-lease").unwrap_or_default();
            cluster::silent(&leases, clock::system_now())
        });
        if let Some(silent) = silent.filter(|silent| !silent.is_empty()) {
            seen.push_str(&format!(
                "; {} nodes do not report yet ({}), and their pods are evicted in five minutes",
                silent.len(),
                cluster::first_few(&silent)
            ));
        }
        Ok(seen)
    }

    /// Whether the lease was not renewed since its holder on this node was stopped, or for longer than any holder keeps it.
    fn has_stopped_holder(&self, name: &str, lease: &Lease) -> bool {
        if lease.holder.as_deref().is_none_or(str::is_empty) {
            return false;
        }
        if cluster::seconds_since_renewal(lease, clock::system_now())
            .is_some_and(|seconds| seconds > cluster::EXPIRED)
        {
            return true;
        }
        let stopped = self.stopped.borrow();
        let since = stopped
            .iter()
            .rev()
            .find(|(known, _)| known == name)
            .map(|(_, at)| *at);
        cluster::is_held_here(lease, &self.inventory.facts)
            && since
                .zip(cluster::renewed_ns(lease))
                .is_some_and(|(stopped, renewed)| renewed < stopped)
    }

    /// Watches until the same holder has renewed each lease three times while no process restarted. A restart begins the watch
    /// again: a scheduler that lost its API server may exit once more when the API server is back.
    pub(super) fn settle(&self) -> Result<Converged, ConvergeError> {
        let watch = Instant::now();
        if self.local.get() {
            let seen = vec!["waits for the other etcd members: rescue the next node".to_owned()];
            return Ok(Converged {
                seen,
                local: true,
                ..Converged::default()
            });
        }
        let by = self.until(TIMEOUT);
        let restarted = !self.stopped.borrow().is_empty();
        let mut watched = Watched::new(self.identities());
        watched.require(self.restarted_controllers());
        let wait = Wait {
            who: "the control plane",
            consumer: None,
            by,
            every: INTERVAL,
        };
        let settled = self.wait(&wait, || {
            if !self.count_renewals(&mut watched, restarted)? {
                return Err(GateError::TooFewRenewals(RENEWALS));
            }
            if restarted && watched.since.elapsed() < STEADY {
                return Err(GateError::TooShort);
            }
            watched.same(self.identities())
        });
        let settled = settled.map_err(|why| why.of("the control plane"))?;
        Ok(Converged {
            seen: match settled {
                Waited::Passed(()) => watched.summary(),
                Waited::Unseen(why) => vec![why],
            },
            took_ms: millis(watch),
            ..Converged::default()
        })
    }

    /// The name of each component's running process or container, by component.
    fn identities(&self) -> BTreeMap<String, String> {
        let consumers = self.profile.consumer.iter();
        consumers
            .filter_map(|consumer| Some((consumer.id.clone(), self.name_of(consumer)?)))
            .collect()
    }

    /// The controllers that this run stopped, and whose processes can be seen.
    fn restarted_controllers(&self) -> Vec<String> {
        let stopped = self.stopped.borrow();
        let restarted = self.profile.consumer.iter().filter(|consumer| {
            let mut leases = stopped.iter();
            leases.any(|(name, _)| consumer.lease.as_ref() == Some(name))
                && !matches!(consumer.restart, RestartKind::Command(_))
        });
        restarted.map(|consumer| consumer.id.clone()).collect()
    }

    /// Records lease renewals; returns whether every lease had enough of them.
    fn count_renewals(&self, watched: &mut Watched, restarted: bool) -> Result<bool, GateError> {
        let kube = self.access().kube(ANSWER)?;
        let mut enough = true;
        for consumer in &self.profile.consumer {
            let Some(name) = consumer.lease.as_deref() else {
                continue;
            };
            self.lease(consumer)?;
            let lease = kube.lease("kube-system", name)?;
            let lease = lease.ok_or_else(|| GateError::LeaseDeleted(name.to_owned()))?;
            enough &= watched.note(name, &lease) >= if restarted { RENEWALS } else { 0 };
        }
        Ok(enough)
    }
}

/// The observations since the last restart of any component.
struct Watched {
    since: Instant,
    identities: BTreeMap<String, String>,
    /// The holder of each lease, and its observed renewals.
    leases: BTreeMap<String, (String, Vec<String>)>,
}

impl Watched {
    fn new(identities: BTreeMap<String, String>) -> Self {
        Self {
            since: Instant::now(),
            identities,
            leases: BTreeMap::new(),
        }
    }

    /// Requires these components also if they do not run now: one that keeps exiting can be down at both ends of the watch, while another
    /// node holds its lease.
    fn require(&mut self, ids: Vec<String>) {
        for id in ids {
            self.identities.entry(id).or_default();
        }
    }

    /// Fails if a process started, restarted or exited. Then the watch begins again, and an exited process must start again.
    fn same(&mut self, now: BTreeMap<String, String>) -> Result<(), GateError> {
        let mut ids = self.identities.keys().chain(now.keys());
        let Some(id) = ids.find(|id| self.identities.get(*id) != now.get(*id)) else {
            return Ok(());
        };
        let error = GateError::Restarted(id.clone());
        let mut identities = std::mem::take(&mut self.identities);
        identities.extend(now);
        *self = Self::new(identities);
        Err(error)
    }

    /// Records a renewal; returns how many this holder has made since it was first seen.
    fn note(&mut self, name: &str, lease: &Lease) -> usize {
        let holder = lease.holder.clone().unwrap_or_default();
        let renewed = lease.renewed.clone().unwrap_or_default();
        let entry = self.leases.entry(name.to_owned()).or_default();
        if entry.0 != holder {
            *entry = (holder, Vec::new());
        }
        if entry.1.last() != Some(&renewed) {
            entry.1.push(renewed);
        }
        entry.1.len() - 1
    }

    fn summary(&self) -> Vec<String> {
        let leases = self.leases.iter();
        leases
            .map(|(name, (holder, renewed))| {
                format!(
                    "the lease {name} was renewed {} times by {holder}",
                    renewed.len() - 1
                )
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        let pairs = pairs.iter();
        pairs
            .map(|(id, name)| ((*id).to_owned(), (*name).to_owned()))
            .collect()
    }

    #[test]
    fn a_started_or_restarted_process_restarts_the_watch() {
        let mut watched = Watched::new(running(&[("etcd", "a")]));
        watched.leases.entry("kept".to_owned()).or_default();
        assert!(watched.same(running(&[("etcd", "a")])).is_ok());
        assert!(watched.leases.contains_key("kept"));
        for now in [
            running(&[("etcd", "a"), ("kubelet", "b")]),
            running(&[("etcd", "c"), ("kubelet", "b")]),
        ] {
            watched.leases.entry("kept".to_owned()).or_default();
            assert!(watched.same(now.clone()).is_err());
            assert!(
                watched.leases.is_empty(),
                "earlier observations are discarded"
            );
            assert!(watched.same(now).is_ok());
        }
    }

    #[test]
    fn a_controller_that_is_down_at_both_ends_of_the_watch_has_not_settled() {
        let mut watched = Watched::new(running(&[("etcd", "a")]));
        watched.require(vec!["etcd".to_owned(), "kube-scheduler".to_owned()]);
        let error = watched.same(running(&[("etcd", "a")])).unwrap_err();
        assert!(matches!(error, GateError::Restarted(id) if id == "kube-scheduler"));
    }

    #[test]
    fn an_exited_process_must_start_again() {
        let mut watched = Watched::new(running(&[("etcd", "a"), ("kubelet", "b")]));
        for _ in 0..2 {
            let error = watched.same(running(&[("etcd", "a")])).unwrap_err();
            assert!(matches!(error, GateError::Restarted(id) if id == "kubelet"));
        }
        let back = running(&[("etcd", "a"), ("kubelet", "c")]);
        assert!(
            watched.same(back.clone()).is_err(),
            "its start restarts the watch"
        );
        assert!(watched.same(back).is_ok());
    }
}

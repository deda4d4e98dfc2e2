//! Checks that a component has restarted, serves the certificates in its files and works.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::apply::journal::Converged;
use crate::apply::restart::control::millis;
use crate::apply::restart::wait::{Stopped, Wait, Waited};
use crate::apply::restart::{ANSWER, ConvergeError, GateError, ProcessController, TICK};
use crate::diagnose::quorum;
use crate::host::{clock, kubelet};
use crate::node::live_state::{self, Outcome, voters};
use crate::node::location::Observed;
use crate::node::profile::{Consumer, Role};
use crate::observe::clients::{Access, with_causes};
use crate::observe::live::{health, peers, ports, proof};
use crate::pki::cert::Cert;
use crate::plan::step::Proof;

/// How long etcd's peers may be unreachable before the quorum counts as lost.
const PEERS: Duration = Duration::from_secs(3);
/// How long etcd's client port may take to work after its peer port does, while the members elect a leader.
const ELECTION: Duration = Duration::from_secs(20);

impl ProcessController<'_> {
    /// Waits until a component passes its checks. If it should reload its files by itself but does not, restarts it once.
    pub(super) fn prove(
        &self,
        consumer: &Consumer,
        proof: &Proof,
    ) -> Result<Converged, ConvergeError> {
        let watch = Instant::now();
        let mut done = Converged::default();
        let mut proof = proof.clone();
        if let Some(reload) = proof.reload
            && self.misses_reload(consumer, reload)
        {
            proof.was = self.name_of(consumer);
            done.before.clone_from(&proof.was);
            self.restart(consumer)?;
            done.seen.push(format!(
                "did not read its files within {reload} s, and was restarted"
            ));
        }
        let wait = Wait {
            who: &consumer.id,
            consumer: Some(consumer),
            by: self.until(Duration::from_secs(proof.within.into())),
            every: TICK,
        };
        for gate in self.gates(consumer, &proof) {
            let passed = self.wait(&wait, || gate.look(self, consumer));
            let passed = passed.map_err(|why| self.failure(consumer, why))?;
            let (Waited::Passed(seen) | Waited::Unseen(seen)) = passed;
            done.seen.push(seen);
        }
        done.after = self.name_of(consumer);
        done.local = self.local.get();
        done.took_ms = millis(watch);
        Ok(done)
    }

    /// Waits up to `seconds` until a component has read its files by itself; returns whether it must be restarted instead.
    pub(super) fn misses_reload(&self, consumer: &Consumer, seconds: u32) -> bool {
        let wait = Wait {
            who: &consumer.id,
            consumer: None,
            by: self.until(Duration::from_secs(seconds.into())),
            every: TICK,
        };
        // Also if it answers again: a server without free descriptors could not open its files, and tries again later.
        let mut was_stalled = false;
        let reloaded = self.wait(&wait, || {
            let seen = self.serves_files(consumer);
            was_stalled |= matches!(seen, Err(GateError::Stalled(_)));
            seen
        });
        reloaded.is_err()
            && !quorum::must_keep_running(consumer, self.inventory, self.profile, was_stalled)
    }

    /// Whether this is a working member of etcd while another one is down. The plan would have refused to restart it.
    pub(super) fn holds_quorum(&self, consumer: &Consumer) -> bool {
        consumer.role == Some(Role::Etcd)
            && quorum::missed_voter(self.inventory, self.profile).is_some()
    }

    fn gates(&self, consumer: &Consumer, proof: &Proof) -> Vec<Gate> {
        let mut gates = Vec::new();
        if proof.was.is_some() {
            gates.push(Gate::Restarted(proof.was.clone()));
        }
        let only_local = self.local.get();
        match consumer.role {
            Some(Role::Etcd) => gates.push(Gate::Member(Instant::now())),
            // These do not work without etcd's quorum, which is no fault of this node.
            Some(Role::ApiServer | Role::Controller) if only_local => {},
            Some(Role::ApiServer) => gates.extend([Gate::Serves, Gate::Ready, Gate::Write]),
            Some(Role::Controller) => gates.extend([Gate::Serves, Gate::Lease]),
            Some(Role::Kubelet) => gates.push(Gate::Started),
            None => gates.push(Gate::Serves),
        }
        gates
    }

    fn failure(&self, consumer: &Consumer, stopped: Stopped) -> ConvergeError {
        match (stopped, self.deadline) {
            (Stopped::Failed { why, .. }, Some(deadline)) if Instant::now() >= deadline => {
                let why = with_causes(&why);
                ConvergeError::Deadline(format!("{} started working: {why}", consumer.id))
            },
            (stopped, _) => stopped.of(&consumer.id),
        }
    }

    /// Checks that every port of the component serves the certificate in its file; on a port without a file, it only has to answer.
    fn serves_files(&self, consumer: &Consumer) -> Result<String, GateError> {
        let access = self.access();
        let own = self.inventory.live.iter().flat_map(|live| &live.ports);
        let mut served = Vec::new();
        for port in own.filter(|port| port.consumer == consumer.id) {
            let leaf = port
                .credential
                .as_deref()
                .and_then(|id| access.leaf(id).ok());
            serves(port.at, port.name.as_deref(), leaf.as_ref())?;
            if leaf.is_none() && !ports::is_own(&access, consumer, port.at) {
                let why = format!("another program answers on {}", port.at);
                return Err(GateError::Port(why));
            }
            served.push(port.at.to_string());
        }
        if served.is_empty() {
            return Ok("runs".to_owned());
        }
        Ok(format!(
            "serves its certificate files on {}",
            served.join(", ")
        ))
    }

    /// Checks that this node's etcd member is healthy, or that it only waits for the other members.
    fn member(&self, consumer: &Consumer, since: Instant) -> Result<String, GateError> {
        let access = self.access();
        if access.ports(&consumer.id).next().is_none() {
            return self
                .name_of(consumer)
                .map(|name| format!("runs as {}, without TLS", short_id(&name)))
                .ok_or(GateError::Stopped);
        }
        let peer_port = access.ports(&consumer.id).nth(1);
        if let Some((at, id)) = peer_port {
            serves(at, None, Some(&access.leaf(id)?))?;
        }
        if self.was_down(consumer)
            && let Some(seen) = self.lost_quorum(since)
        {
            return Ok(seen);
        }
        let healthy = healthy_member(&access);
        if healthy.is_ok() {
            let served = self.serves_files(consumer)?;
            return Ok(format!("{served}; the member is healthy"));
        }
        if since.elapsed() > PEERS {
            if let Some(seen) = self.lost_quorum(since) {
                return Ok(seen);
            }
            // Only now, because etcd does not answer this without a quorum.
            if matches!(healthy, Err(GateError::Unhealthy)) {
                no_alarm(&access)?;
            }
        }
        healthy.map(|()| String::new())
    }

    /// Whether this node's member did not run when the plan was made. If its peers do not answer now either, etcd had no quorum
    /// before the run.
    fn was_down(&self, consumer: &Consumer) -> bool {
        let live = self.inventory.live.as_ref();
        live.is_some_and(|live| live.identity(&consumer.id).is_none())
    }

    /// Describes the lost quorum, if too few members answer; from then on only this node is checked.
    pub(super) fn lost_quorum(&self, since: Instant) -> Option<String> {
        let members = peers::look(&self.access(), clock::system_now());
        let (all, answering) = voters(&members);
        // An exact majority elects a leader within seconds. If etcd still does not work then, one of those members is broken.
        let patient = usize::from(since.elapsed() > ELECTION);
        let is_lost = all > 1 && 2 * answering <= all + patient;
        is_lost.then(|| {
            self.local.set(true);
            let silent = members.into_iter().filter(|one| one.state != Outcome::Pass);
            self.silent.borrow_mut().extend(silent.map(|one| one.name));
            format!(
                "serves its certificate file to its peers; only {answering} of {all} members answer, so etcd has no quorum"
            )
        })
    }

    /// Checks `/readyz` with a client certificate: an anonymous request would not prove that client certificates work.
    fn ready(&self) -> Result<String, GateError> {
        let kube = self.access().kube(ANSWER)?;
        let checks = kube.readyz()?;
        let failed = checks.iter().filter(|(_, passed)| !passed);
        let failed: Vec<String> = failed.map(|(name, _)| name.clone()).collect();
        if !failed.is_empty() {
            return Err(GateError::NotReady(failed));
        }
        Ok(format!("is ready ({} checks)", checks.len()))
    }

    fn write(&self) -> Result<String, GateError> {
        let kube = self.access().kube(ANSWER)?;
        let node = self.inventory.node_name().unwrap_or("node");
        Ok(match proof::write(&kube, node)? {
            None => "a write was read back".to_owned(),
            Some(refusal) => format!(
                "a write was read back; usual objects are refused: {}",
                with_causes(&refusal)
            ),
        })
    }
}

/// The checks that a component has to pass, in order.
enum Gate {
    /// It runs, and its process is a new one.
    Restarted(Option<String>),
    /// It, or the same component on another node, holds the lease.
    Lease,
    /// It is a healthy etcd member.
    Member(Instant),
    /// `/readyz` succeeds.
    Ready,
    /// It serves the certificates in its files.
    Serves,
    /// It is a kubelet that serves its certificate and has finished its start.
    Started,
    /// It accepts a write.
    Write,
}

impl Gate {
    fn look(&self, actor: &ProcessController, consumer: &Consumer) -> Result<String, GateError> {
        match self {
            Self::Restarted(was) => match actor.name_of(consumer) {
                None => Err(GateError::Stopped),
                Some(now) if Some(&now) == was.as_ref() => Err(GateError::NotRestarted),
                Some(now) => Ok(format!("was restarted as {}", short_id(&now))),
            },
            Self::Lease => actor.lease(consumer),
            Self::Member(since) => actor.member(consumer, *since),
            Self::Ready => actor.ready(),
            Self::Serves => actor.serves_files(consumer),
            Self::Started => match actor.serves_files(consumer) {
                Ok(_) if kubelet::is_starting() => Err(GateError::Starting),
                served => served,
            },
            Self::Write => actor.write(),
        }
    }
}

fn healthy_member(access: &Access) -> Result<(), GateError> {
    let is_healthy = access.etcd(ANSWER)?.health()?;
    is_healthy.then_some(()).ok_or(GateError::Unhealthy)
}

/// The plan could not see the alarms of a member that was down.
fn no_alarm(access: &Access) -> Result<(), GateError> {
    let alarms = access.etcd(ANSWER)?.alarms().unwrap_or_default();
    let first = alarms.first().map(|(_, kind)| health::alarm(kind));
    first.map_or(Ok(()), |alarm| Err(alarm.into()))
}

/// Checks that a port serves this leaf certificate; without one, that the port answers.
fn serves(at: SocketAddr, name: Option<&str>, leaf: Option<&Cert>) -> Result<(), GateError> {
    let served = ports::served(at, name, ANSWER);
    let failure = live_state::unserved(at, &served, leaf.map(Cert::sha256).as_ref());
    failure.map_or(Ok(()), |why| match served {
        Observed::Unknown(_) => Err(GateError::Stalled(why)),
        _ => Err(GateError::Port(why)),
    })
}

/// Shortens a container's id to twelve characters, as `crictl ps` shows it.
fn short_id(name: &str) -> &str {
    let is_id = name.len() == 64 && name.bytes().all(|b| b.is_ascii_hexdigit());
    if is_id { &name[..12] } else { name }
}

//! Verifies a node: each check passes, fails, or is reported as unchecked.

pub mod cold_start;
pub mod downtime;
pub mod verdict;

use serde::{Deserialize, Serialize};

use crate::diagnose::defect::{self, Defect, RenewBefore};
use crate::diagnose::quorum;
use crate::node::inventory::{CredentialState, Inventory, Placement, Scope};
use crate::node::live_state::{self, CheckKind, Port, Running};
pub use crate::node::live_state::{Check, Outcome};
use crate::node::location::Observed;
use crate::pki::digest::Digest;
use crate::pki::name::Shown as _;
use crate::pki::utc::Utc;

/// The results of all checks of a node.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Verification {
    /// How far the proof reaches.
    pub scope: Scope,
    pub at: Utc,
    /// In the profile's order.
    pub checks: Vec<Check>,
    /// Whether etcd lost its quorum during a run. The checks that need it are then not excused: the next node must not begin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_lost_quorum: bool,
}

impl Verification {
    /// The numbers of passed, failed and unchecked checks.
    pub fn counts(&self) -> (usize, usize, usize) {
        let count = |f: fn(&Outcome) -> bool| self.checks.iter().filter(|c| f(&c.outcome)).count();
        (
            count(|o| *o == Outcome::Pass),
            count(|o| matches!(o, Outcome::Fail(_))),
            count(|o| matches!(o, Outcome::Unchecked(_))),
        )
    }
}

impl Verification {
    /// For a node whose etcd has no quorum yet: failures that depend on other members count as unchecked.
    #[must_use]
    pub fn local(mut self, inventory: &Inventory) -> Self {
        self.scope = Scope::Local;
        let etcd = inventory
            .live
            .as_ref()
            .and_then(|live| live.consumer("etcd"));
        let waits = etcd.is_some_and(|etcd| etcd.is_starting);
        for check in &mut self.checks {
            let runs_alone = check.subject == "kubelet" || check.subject == "etcd" && !waits;
            let is_own = check.kind.is_of_files() || check.kind == CheckKind::Runs && runs_alone;
            if let (false, Outcome::Fail(why)) = (is_own, &check.outcome) {
                check.outcome = Outcome::Unchecked(format!("waits for a quorum of etcd: {why}"));
            }
        }
        self
    }

    /// For the end of a run that checked only this node: notes whether etcd had a quorum `before` it, or has lost a member since. `silent`
    /// names the members that did not answer at some time between.
    #[must_use]
    pub fn since(mut self, before: &[Check], silent: &[String]) -> Self {
        let is_member = |check: &&Check| check.kind == CheckKind::Member;
        let mut answered = before.iter().filter(is_member).filter(|one| one.passed());
        // This node's member has no such check.
        let members = self.checks.iter().filter(is_member).count() + 1;
        let had_quorum = quorum::is_healthy(before)
            || quorum::is_reached_by_api(before)
            || 2 * answered.clone().count() > members;
        let is_lost =
            |member: &Check| silent.contains(&member.subject) || !self.checks.contains(member);
        self.has_lost_quorum = had_quorum || answered.any(is_lost);
        self
    }
}

pub fn verify(inventory: &Inventory) -> Verification {
    let mut checks = Vec::new();
    for authority in &inventory.authorities {
        let defects = defect::of_authority(authority, inventory.at, RenewBefore::Expired);
        // A CA's private key may be kept outside of the node.
        let about_cert = |d: &&Defect| !matches!(d, Defect::KeyMissing | Defect::KeyUnreadable(_));
        let first = defects
            .iter()
            .find(about_cert)
            .map(|d| d.text(inventory.at));
        checks.push(Check::new(CheckKind::Validity, &authority.id, first));
        checks.extend(authority.crowded.first().map(|path| {
            let why = format!("has a second certificate in {}", path.shown());
            Check::new(CheckKind::Readable, &authority.id, Some(why))
        }));
    }
    for credential in &inventory.credentials {
        checks.extend(of_credential(credential, inventory));
    }
    for pair in &inventory.key_pairs {
        let why = match (pair.pairs(), &pair.private) {
            (Some(true), _) => None,
            (Some(false), _) => {
                Some("has a public key that does not match its private key".to_owned())
            },
            (None, Observed::Unknown(why)) => Some(format!("has a key that {why}")),
            (None, _) => Some("lacks a key, or it cannot be read".to_owned()),
        };
        checks.push(Check::new(CheckKind::Pair, &pair.id, why));
    }
    checks.extend(of_processes(inventory));
    Verification {
        scope: inventory.scope,
        at: inventory.at,
        checks,
        has_lost_quorum: false,
    }
}

/// Checks what the components serve and whether they are healthy.
fn of_processes(inventory: &Inventory) -> Vec<Check> {
    let Some(live) = &inventory.live else {
        let why = "can only be seen on the running node";
        return vec![
            Check::unchecked(
                CheckKind::Served,
                "node",
                format!("what each port serves {why}"),
            ),
            Check::unchecked(
                CheckKind::Health,
                "node",
                format!("whether the components are healthy {why}"),
            ),
        ];
    };
    // The health of a running kubelet has this check, too, and fails it until the kubelet has finished its start.
    let is_new = |check: &Check| {
        let mut health = live.health.iter();
        !health.any(|other| other.kind == check.kind && other.subject == check.subject)
    };
    let run = live.consumers.iter().filter_map(runs).filter(is_new);
    let served = live.ports.iter().filter_map(|port| served(port, inventory));
    run.chain(served)
        .chain(live.health.iter().cloned())
        .collect()
}

/// Checks that a component runs; `None` if nobody can tell.
fn runs(component: &Running) -> Option<Check> {
    let failure = match component.identity {
        Observed::Present(_) => None,
        Observed::Absent => Some(component.state.clone()),
        Observed::Unknown(_) => return None,
    };
    Some(Check::new(CheckKind::Runs, &component.id, failure))
}

/// Checks that a port serves the certificate in the credential's file.
pub fn served(port: &Port, inventory: &Inventory) -> Option<Check> {
    let id = port.credential.as_deref()?;
    let credential = inventory.credential(id)?;
    let file = credential.cert().map(|cert| Digest::of(&cert.der));
    let subject = format!("{id} on {}", port.at);
    let Some(file) = file else {
        let why = "there is no certificate to compare with";
        return (!credential.optional).then(|| Check::unchecked(CheckKind::Served, &subject, why));
    };
    let failure = live_state::unserved(port.at, &port.served, Some(&file));
    Some(Check::new(CheckKind::Served, &subject, failure))
}

fn of_credential(credential: &CredentialState, inventory: &Inventory) -> Vec<Check> {
    let defects = defect::of_credential(credential, inventory, RenewBefore::Expired);
    let may_be_absent = credential.cert().is_none() && defects.is_empty();
    let delegated = matches!(credential.placement, Placement::Delegated { .. });
    if may_be_absent && !delegated {
        return Vec::new();
    }
    let has_token = credential.chain == Observed::Absent && credential.kubeconfig.is_some();
    let kinds: &[CheckKind] = if delegated || has_token {
        &[CheckKind::Trust]
    } else if credential.kubeconfig.is_some() {
        &[
            CheckKind::Readable,
            CheckKind::Pair,
            CheckKind::Signature,
            CheckKind::Validity,
            CheckKind::Trust,
        ]
    } else if credential.wanted.is_empty() {
        &[
            CheckKind::Readable,
            CheckKind::Pair,
            CheckKind::Signature,
            CheckKind::Validity,
        ]
    } else {
        &[
            CheckKind::Readable,
            CheckKind::Pair,
            CheckKind::Signature,
            CheckKind::Validity,
            CheckKind::Names,
        ]
    };
    let failure = |kind: CheckKind| {
        let mut failed = defects
            .iter()
            .filter(|defect| check_of(defect) == Some(kind));
        failed.next().map(|defect| defect.text(inventory.at))
    };
    kinds
        .iter()
        .map(|kind| Check::new(*kind, &credential.id, failure(*kind)))
        .collect()
}

/// The check that a defect fails.
fn check_of(defect: &Defect) -> Option<CheckKind> {
    match defect {
        Defect::Expired(_) | Defect::NotYetValid(_) => Some(CheckKind::Validity),
        Defect::KeyMismatch => Some(CheckKind::Pair),
        Defect::KeyMissing | Defect::KeyUnreadable(_) | Defect::Missing | Defect::Unreadable(_) => {
            Some(CheckKind::Readable)
        },
        Defect::ForeignNode(_) | Defect::NamesMissing(_) => Some(CheckKind::Names),
        Defect::TrustMismatch => Some(CheckKind::Trust),
        Defect::WrongIssuer => Some(CheckKind::Signature),
        Defect::Expiring(_)
        | Defect::LinkIsFile
        | Defect::OutlivesIssuer(_)
        | Defect::TrustsAnother(_) => None,
    }
}

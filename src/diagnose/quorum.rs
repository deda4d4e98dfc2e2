//! Decides whether etcd's quorum may depend on this node's member, and which components a run must not restart unplanned.

use crate::diagnose::defect::{self, Defect, RenewBefore};
use crate::node::inventory::Inventory;
use crate::node::live_state::{Check, CheckKind, Member, Outcome};
use crate::node::profile::{Consumer, Profile, Role};

/// A voting member of etcd that does not answer, while this node's member works.
pub fn missed_voter<'a>(inventory: &'a Inventory, profile: &Profile) -> Option<&'a Member> {
    let live = inventory.live.as_ref()?;
    let mut voters = live.silent_peers().filter(|member| !member.is_learner);
    let missed = voters.find(|member| matches!(member.state, Outcome::Fail(_)))?;
    (is_healthy(&live.health) || may_vote(inventory, profile)).then_some(missed)
}

/// Whether etcd reported that it is healthy, which needs a quorum.
pub fn is_healthy(checks: &[Check]) -> bool {
    let mut checks = checks.iter();
    checks.any(|check| check.kind == CheckKind::Health && check.subject == "etcd" && check.passed())
}

/// Whether the API server reported that it reaches etcd. It keeps its connections while a user fills etcd's ports.
pub fn is_reached_by_api(checks: &[Check]) -> bool {
    checks.contains(&Check::new(CheckKind::Readyz, "kube-apiserver etcd", None))
}

/// Whether a component must not be restarted although it does not show its new certificate. A user can fill its port with idle connections;
/// a restart would then end those of all clients.
pub fn must_keep_running(
    consumer: &Consumer,
    inventory: &Inventory,
    profile: &Profile,
    is_stalled: bool,
) -> bool {
    if consumer.role != Some(Role::Etcd) {
        return is_stalled && runs_soundly(consumer, None, inventory);
    }
    is_stalled && may_vote(inventory, profile) || missed_voter(inventory, profile).is_some()
}

/// Whether this node's member runs with valid certificates. Silent ports, also those of other members, say nothing against it: any user can
/// fill them with idle connections.
fn may_vote(inventory: &Inventory, profile: &Profile) -> bool {
    profile.with_role(Role::Etcd).is_some_and(|etcd| {
        // A member votes with the certificate of its last port, which is that for its peers.
        let peer = etcd.serves.last().and_then(|port| port.credential.as_ref());
        runs_soundly(etcd, peer, inventory)
    })
}

/// Whether a component runs with valid CAs and certificates. If `only` names one of the latter, the others do not count.
fn runs_soundly(consumer: &Consumer, only: Option<&String>, inventory: &Inventory) -> bool {
    let is_harmless = |defect: &Defect| {
        matches!(
            defect,
            Defect::Expiring(_) | Defect::NamesMissing(_) | Defect::OutlivesIssuer(_)
        )
    };
    let ids = consumer.uses.keys();
    let mut cas = ids.clone().filter_map(|id| inventory.authority(id)?.cert());
    let ids = ids.filter(|id| only.is_none_or(|only| only == *id));
    let mut leaves = ids.filter_map(|id| inventory.credential(id));
    let live = inventory.live.as_ref();
    live.is_some_and(|live| live.may_run(consumer))
        && cas.all(|ca| ca.not_after > inventory.at)
        && leaves.all(|leaf| {
            let defects = defect::of_credential(leaf, inventory, RenewBefore::USUAL);
            defects.iter().all(is_harmless)
        })
}

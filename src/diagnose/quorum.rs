//! Decides whether etcd's quorum may depend on this node's member.

use crate::diagnose::defect::{self, Defect, RenewBefore};
use crate::node::inventory::Inventory;
use crate::node::live_state::{Check, CheckKind, Member, Outcome};
use crate::node::profile::{Profile, Role};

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

/// Whether this node's member must not be restarted although it does not show its new certificate. A user can fill its port with idle
/// connections; a restart would then end those of the API server, too.
pub fn must_keep_running(inventory: &Inventory, profile: &Profile, is_stalled: bool) -> bool {
    is_stalled && may_vote(inventory, profile) || missed_voter(inventory, profile).is_some()
}

/// Whether this node's member runs with valid certificates. Silent ports, also those of other members, say nothing against it: any user can
/// fill them with idle connections.
fn may_vote(inventory: &Inventory, profile: &Profile) -> bool {
    let (Some(live), Some(etcd)) = (&inventory.live, profile.with_role(Role::Etcd)) else {
        return false;
    };
    let is_harmless = |defect: &Defect| {
        matches!(
            defect,
            Defect::Expiring(_) | Defect::NamesMissing(_) | Defect::OutlivesIssuer(_)
        )
    };
    // A member votes with the certificate of its last port, which is that for its peers.
    let peer = etcd.serves.last().and_then(|port| port.credential.as_ref());
    let ids = etcd
        .uses
        .keys()
        .filter(|id| peer.is_none_or(|peer| peer == *id));
    let mut leaves = ids.filter_map(|id| inventory.credential(id));
    let mut cas = etcd
        .uses
        .keys()
        .filter_map(|id| inventory.authority(id)?.cert());
    live.identity(&etcd.id).is_some()
        && cas.all(|ca| ca.not_after > inventory.at)
        && leaves.all(|leaf| {
            let defects = defect::of_credential(leaf, inventory, RenewBefore::USUAL);
            defects.iter().all(is_harmless)
        })
}

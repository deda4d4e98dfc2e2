//! Decides whether etcd's quorum may depend on this node's member.

use crate::diagnose::defect::{self, Defect, RenewBefore};
use crate::node::inventory::Inventory;
use crate::node::live_state::{CheckKind, Member, Outcome};
use crate::node::profile::{Profile, Role};

/// A voting member of etcd that does not answer, while this node's member works.
pub fn missed_voter<'a>(inventory: &'a Inventory, profile: &Profile) -> Option<&'a Member> {
    let live = inventory.live.as_ref()?;
    let mut voters = live.silent_peers().filter(|member| !member.is_learner);
    let missed = voters.find(|member| matches!(member.state, Outcome::Fail(_)))?;
    let mut health = live.health.iter();
    let is_healthy = health
        .any(|check| check.kind == CheckKind::Health && check.subject == "etcd" && check.passed());
    (is_healthy || may_vote(inventory, profile)).then_some(missed)
}

/// Whether this node's member runs with valid certificates. Silent ports, also those of other members, say nothing against it: any user can
/// fill them with idle connections.
pub fn may_vote(inventory: &Inventory, profile: &Profile) -> bool {
    let (Some(live), Some(etcd)) = (&inventory.live, profile.with_role(Role::Etcd)) else {
        return false;
    };
    let is_harmless =
        |defect: &Defect| matches!(defect, Defect::Expiring(_) | Defect::OutlivesIssuer(_));
    let mut leaves = etcd.uses.keys().filter_map(|id| inventory.credential(id));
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

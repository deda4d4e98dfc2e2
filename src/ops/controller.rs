//! Leaves the renewal of Secrets to the controller that manages them, if it runs. Two that renew the same certificates would replace
//! one another's.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::host::fs::StoreError;
use crate::node::inventory::{CredentialState, Inventory};
use crate::node::profile::secrets::PAUSED;
use crate::ops::failure::RescueError;
use crate::ops::rescue;
use crate::ops::target::Target;
use crate::plan::{Plan, Policy};

/// How long the controller may take to answer. Kamaji's takes seconds.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// The Secrets that a plan would change and that a controller renews; none if it is paused.
pub fn managed(
    target: &Target,
    inventory: &Inventory,
    plan: &Plan,
) -> Result<Vec<String>, StoreError> {
    let secrets = target.profile.secrets.as_ref();
    let rule = secrets.and_then(|secrets| secrets.renewal.as_ref());
    let Some(rule) = rule.filter(|_| inventory.facts.first(PAUSED).is_none()) else {
        return Ok(Vec::new());
    };
    let commits = plan.phases.commit.iter();
    let changed: BTreeSet<_> = commits
        .filter_map(|commit| commit.at.path().parent())
        .collect();
    let changed = |name: &str| changed.iter().any(|path| path.ends_with(name));
    let all = target.disk.secrets()?.into_iter();
    // An exported Secret has a manifest, which no controller sees.
    let live = all.filter_map(|(secret, manifest)| manifest.is_none().then_some(secret));
    let managed =
        live.filter(|secret| secret.labels.contains_key(&rule.label) && changed(&secret.name));
    Ok(managed.map(|secret| secret.name).collect())
}

/// Asks the controller to renew these Secrets. Returns those for which it answered: none if it does not run.
pub fn renew(target: &Target, names: &[String]) -> Result<Vec<String>, StoreError> {
    let secrets = target.profile.secrets.as_ref();
    match secrets.and_then(|secrets| secrets.renewal.as_ref()) {
        Some(rule) => target
            .disk
            .ask_for_renewal(names, &rule.annotation, PATIENCE),
        None => Ok(Vec::new()),
    }
}

/// Plans what the controller has left. Whoever can change a Secret can give its answer, so only a sound certificate that ends later than the
/// one from `before` counts as renewed.
pub fn rest(
    target: &Target,
    before: &Inventory,
    policy: &Policy,
) -> Result<(Inventory, Plan), RescueError> {
    let mut rest = Policy {
        all: false,
        ..policy.clone()
    };
    let (now, due) = rescue::plan(target, &rest)?;
    if !policy.all {
        return Ok((now, due));
    }
    let is_due = |id: &str| {
        due.phases
            .commit
            .iter()
            .any(|commit| commit.credential == id)
    };
    let renewed = now.credentials.iter().filter(|leaf| {
        let end = |leaf: &CredentialState| leaf.cert().map(|cert| cert.not_after);
        let old = before.credential(&leaf.id);
        !is_due(&leaf.id) && old.is_some_and(|old| end(old) < end(leaf))
    });
    rest.skip.extend(renewed.map(|leaf| leaf.id.clone()));
    rest.all = true;
    rescue::plan(target, &rest)
}

//! Checks a plan independently of the planner's code. A violation means that the planner has a bug or that the plan file was
//! edited; such a plan is not applied.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::node::inventory::{AuthorityState, CredentialState, Inventory, Placement};
use crate::node::location::Place;
use crate::pki::pem;
use crate::plan::rotation::is_own_file;
use crate::plan::step::{Commit, Converge, Origin, ProcessAction, Slot, Source};
use crate::plan::{FORMAT, Plan};

/// All rules that the plan violates, as sentence fragments; empty if it is valid.
pub fn violations(plan: &Plan, inventory: &Inventory) -> Vec<String> {
    let mut broken = Vec::new();
    if plan.format != FORMAT {
        broken.push(format!(
            "the plan has format {}, this build reads {FORMAT}",
            plan.format
        ));
    }
    unique_names(plan, &mut broken);
    sources_exist(plan, &mut broken);
    own_files(plan, inventory, &mut broken);
    known_texts(plan, inventory, &mut broken);
    complete_credentials(plan, &mut broken);
    valid_certificates(plan, inventory, &mut broken);
    complete_restarts(plan, inventory, &mut broken);
    broken
}

/// What a plan does to files, without the explanations, whose words may differ between builds, and without the times and modes of the old
/// files.
pub fn changes(plan: &Plan) -> Value {
    // The plan was serialised from plain values, so it is JSON.
    let mut plan: Value = serde_json::from_slice(&plan.to_json()).unwrap_or_default();
    let phases = &mut plan["phases"];
    let mut changes = Value::Array(vec![phases["stage"].take(), phases["commit"].take()]);
    keep_changes(&mut changes);
    changes
}

fn keep_changes(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(keep_changes),
        Value::Object(fields) => {
            fields.retain(|name, _| !["why", "expect"].contains(&name.as_str()));
            fields.values_mut().for_each(keep_changes);
        },
        _ => {},
    }
}

/// Only components that run here may be stopped or started, and each must be started and checked afterwards.
fn complete_restarts(plan: &Plan, inventory: &Inventory, broken: &mut Vec<String>) {
    let steps = &plan.phases.converge;
    let is_known = |who: &str| {
        let live = inventory.live.as_ref();
        live.is_some_and(|live| live.consumer(who).is_some())
    };
    for (index, step) in steps.iter().enumerate() {
        let of_node = matches!(
            step.act,
            ProcessAction::Approve
                | ProcessAction::ApproveRequest(_)
                | ProcessAction::Nodes(_)
                | ProcessAction::Publish { .. }
                | ProcessAction::Settle
        );
        if !of_node && !is_known(&step.who) {
            broken.push(format!(
                "{} is about {}, which does not run here",
                step.id, step.who
            ));
        }
        let mut later = steps[index + 1..]
            .iter()
            .filter(|other| other.who == step.who);
        let proved = later.any(|other| matches!(other.act, ProcessAction::Prove(_)));
        if !(of_node || proved || matches!(step.act, ProcessAction::Prove(_))) {
            broken.push(format!(
                "{} is stopped or started but not checked afterwards",
                step.who
            ));
        }
    }
    for hold in &plan.phases.hold {
        let starts = |step: &Converge| step.who == hold.who && step.act == ProcessAction::Start;
        if !is_known(&hold.who) || !steps.iter().any(starts) {
            broken.push(format!("{} is stopped and never started again", hold.who));
        }
    }
}

fn unique_names(plan: &Plan, broken: &mut Vec<String>) {
    let (mut ids, mut places) = (BTreeSet::new(), BTreeSet::new());
    let stages = plan.phases.stage.iter().map(|step| &step.id);
    let commits = plan.phases.commit.iter().map(|step| &step.id);
    let holds = plan.phases.hold.iter().map(|step| &step.id);
    let restarts = plan.phases.converge.iter().map(|step| &step.id);
    for id in stages.chain(commits).chain(holds).chain(restarts) {
        if !ids.insert(id) {
            broken.push(format!("two steps have the id {id}"));
        }
    }
    for commit in &plan.phases.commit {
        if !places.insert(commit.at.path()) {
            broken.push(format!("{} is replaced twice", commit.at));
        }
        if !commit.at.path().is_absolute() {
            broken.push(format!("{} is not absolute", commit.at));
        }
    }
}

fn sources_exist(plan: &Plan, broken: &mut Vec<String>) {
    for commit in &plan.phases.commit {
        for (_, source) in &commit.parts {
            if let Source::Staged(id) = source
                && plan.stage(*id).is_none()
            {
                broken.push(format!(
                    "{} needs a certificate from {id}, which issues none",
                    commit.id
                ));
            }
        }
        if commit.parts.is_empty() {
            broken.push(format!("{} names no content for {}", commit.id, commit.at));
        }
    }
}

/// A plan may replace only the files of its credentials, and may remove only the signer's files.
fn own_files(plan: &Plan, inventory: &Inventory, broken: &mut Vec<String>) {
    for commit in &plan.phases.commit {
        let credential = inventory.credential(&commit.credential);
        let authority = inventory.authority(&commit.credential);
        let of_authority = |ca: &AuthorityState| {
            let path = commit.at.path();
            let carried = matches!(commit.parts[..], [(Slot::Key, Source::Carried(_))]);
            path == ca.cert_path
                || ca.copies.iter().any(|copy| path == copy)
                || (carried && (path == ca.key_path || ca.keys.iter().any(|copy| path == copy)))
                || is_signing_file(commit, ca)
        };
        let mut pairs = inventory.key_pairs.iter();
        let of_pair = pairs.any(|pair| {
            let path = commit.at.path();
            pair.id == commit.credential && (path == pair.public_path || path == pair.private_path)
        });
        if !(of_pair
            || credential.is_some_and(|credential| owns(credential, &commit.at))
            || authority.is_some_and(of_authority))
        {
            broken.push(format!(
                "{} is not a file of {}",
                commit.at, commit.credential
            ));
        }
        if commit
            .parts
            .iter()
            .any(|(_, s)| matches!(s, Source::Archive(_) | Source::Nothing))
            && !authority.is_some_and(|ca| is_signing_file(commit, ca))
        {
            broken.push(format!(
                "{} would not put a certificate into {}",
                commit.id, commit.at
            ));
        }
    }
}

/// A text in a plan may only be certificates that a CA's files or kubeconfigs trust, or the public keys of a key pair. Any other could
/// name another server or program.
fn known_texts(plan: &Plan, inventory: &Inventory, broken: &mut Vec<String>) {
    for commit in &plan.phases.commit {
        let mut pairs = inventory.key_pairs.iter();
        let is_public = pairs.any(|pair| commit.at.path() == pair.public_path);
        let is_of_ca = inventory.authority(&commit.credential).is_some();
        let is_known = |(slot, source): &(Slot, Source)| match (slot, source) {
            (Slot::Whole, Source::Text(text)) if is_public => is_only(text, "PUBLIC KEY"),
            (Slot::Whole, Source::Text(text)) => is_of_ca && is_only(text, "CERTIFICATE"),
            (Slot::Trust, Source::Text(text)) => is_only(text, "CERTIFICATE"),
            (_, Source::Text(_)) => false,
            _ => true,
        };
        if !commit.parts.iter().all(is_known) {
            broken.push(format!(
                "{} would get a text that is no certificate",
                commit.at
            ));
        }
    }
}

/// Whether a text has nothing but PEM blocks of this kind.
fn is_only(text: &str, tag: &str) -> bool {
    let blocks = pem::blocks(text.as_bytes()).unwrap_or_default();
    let again = |block: &pem::Block| pem::encode(&block.tag, &block.der).to_string();
    let plain = |text: &str| text.split_ascii_whitespace().collect::<String>();
    let encoded: String = blocks.iter().map(again).collect();
    blocks.iter().all(|block| block.tag == tag) && plain(&encoded) == plain(text)
}

/// Whether the file is the controller manager's separate signing file, or its manifest.
fn is_signing_file(commit: &Commit, ca: &AuthorityState) -> bool {
    let path = commit.at.path();
    let mut parts = commit.parts.iter();
    match parts.next() {
        Some((Slot::Flags, Source::Flags(values))) => {
            let own = |path: &PathBuf| *path == ca.cert_path || is_own_file(ca, path);
            values.values().flatten().all(own)
        },
        Some((_, Source::Nothing)) => {
            is_own_file(ca, path) || path == ca.key_path || ca.keys.iter().any(|key| path == key)
        },
        _ => is_own_file(ca, path),
    }
}

fn owns(credential: &CredentialState, at: &Place) -> bool {
    let is = |path: &Path| *at == Place::File(path.to_path_buf());
    if credential
        .kubeconfig
        .as_ref()
        .is_some_and(|kubeconfig| is(&kubeconfig.path))
    {
        return true;
    }
    match &credential.placement {
        Placement::Delegated { .. } => false,
        Placement::Embedded { kubeconfig } => is(kubeconfig),
        Placement::Pair { cert, key } | Placement::Referenced { cert, key, .. } => {
            is(cert) || is(key)
        },
        Placement::Pem { path, link } => {
            // The link, or a file beside it that the link may point to.
            let (head, tail) = link.split_once("{stamp}").unwrap_or((link, ""));
            let name = at
                .path()
                .file_name()
                .and_then(|name| name.to_str())
                .unwrap_or_default();
            let stamped = name.starts_with(head) && name.ends_with(tail);
            let beside = at.path().parent() == path.parent();
            matches!(at, Place::Entry(_)) && (at.path() == path || (beside && stamped))
        },
    }
}

/// Every issued certificate must be installed with its key.
fn complete_credentials(plan: &Plan, broken: &mut Vec<String>) {
    for stage in &plan.phases.stage {
        let mut slots = Vec::new();
        for (slot, source) in plan.phases.commit.iter().flat_map(|commit| &commit.parts) {
            if *source == Source::Staged(stage.id) {
                slots.push(*slot);
            }
        }
        let holds = |any: &[Slot]| any.iter().any(|slot| slots.contains(slot));
        let cert = holds(&[Slot::Anchor, Slot::Cert, Slot::ClientCert, Slot::Pem]);
        let key = holds(&[Slot::Key, Slot::ClientKey, Slot::Pem]);
        let reuses = stage.recipe.key == crate::plan::step::KeyPlan::Reuse;
        if !cert || !(key || reuses) {
            broken.push(format!(
                "{} is issued, but its certificate or key is not installed",
                stage.credential
            ));
        }
    }
}

fn valid_certificates(plan: &Plan, inventory: &Inventory, broken: &mut Vec<String>) {
    for stage in &plan.phases.stage {
        let (id, recipe) = (&stage.credential, &stage.recipe);
        if recipe.not_before >= recipe.not_after {
            broken.push(format!("{id} would never be valid"));
        }
        // A certificate from another CA has that CA's dates, and a renewed or rotated CA has a new end.
        let renewed = plan
            .phases
            .stage
            .iter()
            .find(|s| s.credential == recipe.issuer);
        let successor = || {
            let new = plan
                .policy
                .rotation
                .as_ref()?
                .authorities
                .get(&recipe.issuer)?;
            Some(new.as_ref()?.chain.first()?.not_after)
        };
        let end = renewed
            .map(|renewed| renewed.recipe.not_after)
            .or_else(successor);
        match inventory
            .authority(&recipe.issuer)
            .and_then(AuthorityState::cert)
        {
            _ if !recipe.given.is_empty() => {},
            None => broken.push(format!(
                "{id} would be signed by {}, which is absent",
                recipe.issuer
            )),
            Some(ca) if recipe.not_after > end.unwrap_or(ca.not_after) => {
                broken.push(format!("{id} would outlive its CA"));
            },
            Some(_) => {},
        }
        let seen = inventory.credential(id).map(CredentialState::cert);
        let seen = seen.or_else(|| inventory.authority(id).map(AuthorityState::cert));
        if let (Origin::Old(old), Some(seen)) = (&recipe.origin, seen)
            && recipe.given.is_empty()
            && seen.is_none_or(|cert| cert.der != old.der)
        {
            broken.push(format!("{id} is not based on the present certificate"));
        }
    }
}

//! Tells what would stop working if old files came back, before a rollback or a restore is offered or done.

use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use crate::apply;
use crate::apply::journal;
use crate::apply::run_dir::{Run, RunError};
use crate::diagnose::remedy::Remedy;
use crate::host::fs::{Disk, StoreError};
use crate::node::facts::UNANSWERED;
use crate::node::inventory::Inventory;
use crate::node::kubeconfig::{Kubeconfig, Material};
use crate::node::location::{Blob, Observed, Place};
use crate::node::profile::Profile;
use crate::pki::cert::Cert;
use crate::pki::utc::Utc;

/// A file and the content that it would get.
pub type Returning = (PathBuf, Zeroizing<Vec<u8>>);

/// What would stop working.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{} would come back, and {} would stop working", listed(.expired), .stops.join(", "))]
pub struct Outage {
    /// The ids of certificates and CAs that would come back and have expired.
    pub expired: Vec<String>,
    /// The running components that use them.
    pub stops: Vec<String>,
}

/// The names of a few certificates, or the number of many.
fn listed(expired: &[String]) -> String {
    match expired {
        [_] | [_, _] | [_, _, _] => format!("expired certificates ({})", expired.join(", ")),
        many => format!("{} expired certificates", many.len()),
    }
}

/// What stops if these files come back; `None` if the node does not run, or if no running component uses an expired one.
pub fn of_files(inventory: &Inventory, profile: &Profile, files: &[Returning]) -> Option<Outage> {
    let live = inventory.live.as_ref()?;
    let ended = files
        .iter()
        .filter(|(_, text)| has_ended(text, inventory.at));
    let ended: Vec<&Path> = ended.map(|(path, _)| path.as_path()).collect();
    let credentials = inventory.credentials.iter();
    let credentials = credentials
        .filter(|one| ended.contains(&one.path().as_path()))
        .map(|one| one.id.clone());
    let authorities = inventory.authorities.iter();
    let authorities = authorities
        .filter(|one| ended.contains(&one.cert_path.as_path()))
        .map(|one| one.id.clone());
    let mut expired: Vec<String> = authorities.chain(credentials).collect();
    let uses = |id: &String| {
        let authority = inventory.authority(id);
        expired.contains(id) || authority.is_some_and(|one| expired.contains(&one.id))
    };
    let consumers = profile.consumer.iter();
    let stops = consumers
        .filter(|one| one.uses.keys().any(uses) && live.may_run(one))
        .map(|one| one.id.clone());
    let mut stops: Vec<String> = stops.collect();
    // Any of the files may be one that only the flags of such a unit's process name.
    let unanswered = inventory.facts.all(UNANSWERED);
    if stops.is_empty() && !ended.is_empty() && !unanswered.is_empty() {
        expired = ended
            .iter()
            .map(|path| path.display().to_string())
            .collect();
        stops.extend(unanswered.iter().map(|unit| unit.value.clone()));
    }
    (!stops.is_empty()).then_some(Outage { expired, stops })
}

/// What stops if a run is rolled back.
pub fn of_rollback(
    run: &Run,
    disk: &Disk,
    inventory: &Inventory,
    profile: &Profile,
) -> Result<Option<Outage>, RunError> {
    if inventory.live.is_none() {
        return Ok(None);
    }
    Ok(of_files(inventory, profile, &returning(run, disk)?))
}

/// How to go on with an unfinished run. On a running node, does not offer to return to certificates that have expired.
pub fn way_on(name: &str, run: &Run, disk: &Disk, now: Utc) -> Remedy {
    let is_changed = || changed_in_copy(run, disk).is_ok_and(|places| !places.is_empty());
    if apply::is_blocked(run, disk).unwrap_or(false) || is_changed() {
        return Remedy::RollBackOver(name.to_owned());
    }
    // If the old files cannot be read, a rollback would fail.
    let files = returning(run, disk);
    let has_ended = files.map_or(true, |files| {
        files.iter().any(|(_, text)| has_ended(text, now))
    });
    if disk.is_live() && has_ended {
        Remedy::Resume(name.to_owned())
    } else {
        Remedy::ResumeOrRollBack(name.to_owned())
    }
}

/// The files of a copy that no longer have what the run wrote. Whoever had the copy meanwhile can have put the former ones back. On a
/// running node, its components change some.
pub fn changed_in_copy(run: &Run, disk: &Disk) -> Result<Vec<Place>, StoreError> {
    if disk.is_live() || disk.is_in_cluster() {
        return Ok(Vec::new());
    }
    apply::foreign_changes(run, disk)
}

/// The files that a rollback would restore, with their old content.
fn returning(run: &Run, disk: &Disk) -> Result<Vec<Returning>, RunError> {
    let mut files = Vec::new();
    let records = run.records();
    let commits = run.plan.phases.commit.iter();
    for commit in commits.filter(|commit| journal::is_placed(records, commit.id)) {
        let Some(Observed::Present(before)) = journal::before(records, commit.id) else {
            continue;
        };
        let path = commit.at.path();
        let content = match &before.link {
            Some(target) => {
                let target = path.parent().unwrap_or(path).join(target);
                match disk.read(&Place::File(target)) {
                    Ok(Observed::Present((_, Blob::File(bytes)))) => Some(bytes),
                    _ => None,
                }
            },
            None => run.dir.read(&format!("undo/{}", commit.id))?,
        };
        files.extend(content.map(|content| (path.to_path_buf(), content)));
    }
    Ok(files)
}

/// Whether a file holds a certificate, or a kubeconfig a client certificate, that is not valid now.
fn has_ended(text: &[u8], now: Utc) -> bool {
    let embedded = || match Kubeconfig::parse(text).ok()?.cert {
        Material::Embedded(pem) => Cert::all_from_pem(&pem).ok(),
        Material::Absent | Material::File(_) => None,
    };
    let certs = Cert::all_from_pem(text).ok().or_else(embedded);
    let first = certs.as_ref().and_then(|certs| certs.first());
    first.is_some_and(|cert| now < cert.not_before || now > cert.not_after)
}

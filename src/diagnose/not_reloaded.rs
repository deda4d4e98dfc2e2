//! Finds processes that still use old files: they started before the files changed, or serve another certificate.

use std::path::Path;

use crate::node::inventory::{Inventory, Placement};
use crate::node::live_state::Live;
use crate::node::location::FileTime;
use crate::node::profile::{Consumer, Profile, Reads, Role};
use crate::pki::digest::Digest;

/// The credential that changed after the process started, if the process reads it only at its start.
///
/// For the kubelet only the CAs count: it writes its other files itself while it runs.
pub fn outdated(consumer: &Consumer, inventory: &Inventory) -> Option<String> {
    let started = inventory.live.as_ref()?.identity(&consumer.id)?.started_ns;
    let counts =
        |id: &str| consumer.role != Some(Role::Kubelet) || inventory.authority(id).is_some();
    let newer =
        |id: &str| changed_at(id, inventory).is_some_and(|at| is_after(at, started, inventory));
    let mut at_start = consumer
        .uses
        .iter()
        .filter(|(id, reads)| **reads == Reads::Start && counts(id));
    at_start.find(|(id, _)| newer(id)).map(|(id, _)| id.clone())
}

/// Whether a static pod's manifest changed after the pod started. A kubelet that started while the API server was down does not
/// apply such a change.
pub fn manifest_changed(consumer: &Consumer, profile: &Profile, inventory: &Inventory) -> bool {
    let changed = || {
        let started = inventory.live.as_ref()?.identity(&consumer.id)?.started_ns;
        let manifest = profile.component.get(&consumer.id)?.manifest.as_deref()?;
        let at = nanos(inventory.version(Path::new(manifest))?.meta.mtime);
        Some(is_after(at, started, inventory))
    };
    changed().unwrap_or(false)
}

/// Whether a file changed after a process started. A time in the future says nothing: the clock ran ahead when the file was
/// written.
fn is_after(changed: i128, started: i64, inventory: &Inventory) -> bool {
    let now = i128::from(inventory.clock.system.plus(1).unix()) * 1_000_000_000;
    changed > i128::from(started) && changed <= now
}

/// The credential whose file differs from what this component serves at its port.
pub fn unserved<'a>(consumer: &Consumer, inventory: &Inventory, live: &'a Live) -> Option<&'a str> {
    let mut ports = live
        .ports
        .iter()
        .filter(|port| port.consumer == consumer.id);
    ports.find_map(|port| {
        let id = port.credential.as_deref()?;
        let file = inventory.credential(id)?.cert()?;
        let served = port.served.present()?;
        (served.sha256 != Digest::of(&file.der)).then_some(id)
    })
}

/// When a credential, CA or key pair last changed on disk, in nanoseconds since 1970.
fn changed_at(id: &str, inventory: &Inventory) -> Option<i128> {
    let time = |path: &Path| Some(nanos(inventory.version(path)?.meta.mtime));
    if let Some(credential) = inventory.credential(id) {
        return match &credential.placement {
            Placement::Pair { cert, key } | Placement::Referenced { cert, key, .. } => {
                time(cert).max(time(key))
            },
            Placement::Delegated { kubeconfig, .. } | Placement::Embedded { kubeconfig } => {
                time(kubeconfig)
            },
            Placement::Pem { path, .. } => time(path),
        };
    }
    if let Some(authority) = inventory.authority(id) {
        return time(&authority.cert_path);
    }
    let pair = inventory.key_pairs.iter().find(|pair| pair.id == id)?;
    time(&pair.private_path).max(time(&pair.public_path))
}

fn nanos(time: FileTime) -> i128 {
    i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanos)
}

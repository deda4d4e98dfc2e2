//! Checks a node without an API server: asks its kubelet for its health, and the cluster's API server for the kubelet's lease.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use crate::host::fs::rights::FIRST_USER;
use crate::host::https::{self, HttpsError};
use crate::host::kube::{Kube, KubeError, Lease};
use crate::host::{clock, listener};
use crate::node::inventory::CredentialState;
use crate::node::live_state::{Check, CheckKind};
use crate::node::profile::Role;
use crate::observe::clients::{Access, ClientError, Login, with_causes};
use crate::observe::live::Depth;
use crate::observe::live::health::cluster::why_silent;

/// The kubelet's default health port (kubernetes/kubernetes, pkg/cluster/ports).
const HEALTHZ: u16 = 10248;

/// Why the lease of this node's kubelet cannot be read.
pub(crate) enum Unseen {
    /// It does not exist.
    Gone,
    /// The API server rejects the kubelet's credential, with the error.
    Refused(String),
    /// The API server does not answer or there is no usable credential, with the reason. The fault may be outside of this node.
    Unasked(String),
}

pub(super) fn look(access: &Access, depth: Depth, timeout: Duration) -> Vec<Check> {
    let mut health = Vec::from_iter(healthz(access, timeout));
    if depth != Depth::Local {
        health.push(heartbeat(access, timeout));
    }
    health
}

/// Asks the kubelet's health port, which speaks plain HTTP on the loopback; `None` if it is switched off.
fn healthz(access: &Access, timeout: Duration) -> Option<Check> {
    let told = |flags: [&str; 2]| {
        let facts = &access.inventory.facts;
        let mut keys = flags.iter().map(|flag| format!("flag:kubelet:{flag}"));
        keys.find_map(|key| facts.first(&key))
            .map(|fact| fact.value.as_str())
    };
    let ip: Option<IpAddr> =
        told(["healthz-bind-address", "healthzBindAddress"]).and_then(|ip| ip.parse().ok());
    let ip = ip.filter(|ip| !ip.is_unspecified());
    let port = told(["healthz-port", "healthzPort"]).and_then(|port| port.parse().ok());
    let port = port.unwrap_or(HEALTHZ);
    let at = SocketAddr::new(ip.unwrap_or_else(|| Ipv4Addr::LOCALHOST.into()), port);
    let (by, answer) = listener::ask(at, || https::get_in_clear(at, "/healthz", timeout));
    // While the kubelet was down, any user could take its port, also for a moment. The kubelet starts without it.
    let unchecked = match by {
        Some(uid) if uid >= FIRST_USER => Some(format!("the user {uid} has its port {port}")),
        None if answer.is_ok() => Some(format!(
            "another program may have answered at its port {port}"
        )),
        None if listener::is_held(at) => Some(format!("a program holds its port {port}")),
        _ => None,
    };
    if let Some(why) = unchecked {
        return Some(Check::unchecked(CheckKind::Health, "kubelet", why));
    }
    let failure = match answer {
        Ok(answer) if answer.status == 200 => None,
        Ok(answer) => Some(format!(
            "reports that it is not healthy ({})",
            answer.status
        )),
        Err(error) => Some(with_causes(&error)),
    };
    (port != 0).then(|| Check::new(CheckKind::Health, "kubelet", failure))
}

/// Whether the kubelet renewed its lease recently. A rejected credential gets a check of its own: a restart does not fix it.
fn heartbeat(access: &Access, timeout: Duration) -> Check {
    let name = access.inventory.node_name().unwrap_or("node");
    let failed = |why: String| Check::new(CheckKind::Heartbeat, name, Some(why));
    match own_lease(access, timeout) {
        Ok(lease) => Check::new(
            CheckKind::Heartbeat,
            name,
            why_silent(&lease, clock::system_now()),
        ),
        Err(Unseen::Gone) => failed("has no lease in kube-node-lease".to_owned()),
        Err(Unseen::Refused(why)) => Check::new(CheckKind::Client, name, Some(why)),
        Err(Unseen::Unasked(why)) => Check::unchecked(CheckKind::Heartbeat, name, why),
    }
}

/// The lease of this node's kubelet, read with the kubelet's own credential, which may read no other lease.
///
/// # Errors
///
/// [`Unseen`].
pub(crate) fn own_lease(access: &Access, timeout: Duration) -> Result<Lease, Unseen> {
    let kube = as_kubelet(access, timeout).map_err(|error| Unseen::Unasked(error.to_string()))?;
    let name = access.inventory.node_name();
    let name = name.ok_or_else(|| Unseen::Unasked("the node's name is not known".to_owned()))?;
    let lease = kube.lease("kube-node-lease", name);
    lease
        .map_err(|error| match (error.code(), &error) {
            (Some(401 | 403), _) | (_, KubeError::Https(HttpsError::Rejected { .. })) => {
                Unseen::Refused(with_causes(&error))
            },
            _ => Unseen::Unasked(with_causes(&error)),
        })?
        .ok_or(Unseen::Gone)
}

fn as_kubelet(access: &Access, timeout: Duration) -> Result<Kube, ClientError> {
    let kubelet = access.profile.with_role(Role::Kubelet);
    let kubelet = kubelet.ok_or(ClientError::NoKubelet)?;
    let is_its = |credential: &&CredentialState| kubelet.uses.contains_key(&credential.id);
    let mut own = access.inventory.credentials.iter().filter(is_its);
    let path = own.find_map(|credential| Some(&credential.kubeconfig.as_ref()?.path));
    let path = path.ok_or(ClientError::NoKubeletLogin)?;
    access.kube_of(
        &Login::of_layout(access.disk, path, &access.profile.anchor)?,
        timeout,
    )
}

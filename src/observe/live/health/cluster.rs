//! Reads from the API whether the controllers hold their leases and all kubelets report.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::host::kube::{Kube, KubeError, Lease};
use crate::node::live_state::{Check, CheckKind};
use crate::observe::clients::Access;
use crate::observe::live::health::failed;
use crate::pki::name::is_id;
use crate::pki::utc::Utc;

/// Seconds after which the controllers mark a silent kubelet's node as lost (`--node-monitor-grace-period`).
pub(super) const GRACE: i64 = 50;
/// In nanoseconds.
const SECOND: i64 = 1_000_000_000;

pub(crate) const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

const SERVING: &str = "fieldSelector=spec.signerName%3Dkubernetes.io%2Fkubelet-serving";

/// The names of kubelets' requests for a serving certificate that nobody has approved or denied, by node. A kubelet that asked several
/// times has only the newest. Reads one answer only, so that no worker can make each look slow.
fn waiting_requests(kube: &Kube) -> Result<BTreeMap<String, String>, KubeError> {
    let listed = kube.get(&format!("{REQUESTS}?{SERVING}"))?;
    let mut items: Vec<&Value> = listed["items"].as_array().into_iter().flatten().collect();
    items.sort_by_key(|item| created(item));
    let by_node = items.into_iter().filter_map(|item| {
        Some((
            waiting_node(item)?.to_owned(),
            item["metadata"]["name"].as_str()?.to_owned(),
        ))
    });
    Ok(by_node.collect())
}

/// The newest such request of one node, however many and large those of others are.
pub(crate) fn waiting_request(kube: &Kube, node: &str) -> Result<Option<Value>, KubeError> {
    let mut newest: Option<Value> = None;
    kube.each(&format!("{REQUESTS}?{SERVING}"), &mut |item| {
        if waiting_node(item) == Some(node) && newest.as_ref().and_then(created) <= created(item) {
            newest = Some(item.clone());
        }
    })?;
    Ok(newest)
}

fn created(request: &Value) -> Option<&str> {
    request["metadata"]["creationTimestamp"].as_str()
}

/// The node whose kubelet made a request, if the request waits.
fn waiting_node(request: &Value) -> Option<&str> {
    let decided = request["status"]["conditions"].as_array();
    // The API takes any name, also one that kubectl would read as a flag. Kubelets use `csr-`.
    let name = request["metadata"]["name"].as_str()?;
    let waits = decided.is_none_or(Vec::is_empty) && is_id(name) && !name.starts_with('-');
    let user = request["spec"]["username"].as_str()?;
    user.strip_prefix("system:node:").filter(|_| waits)
}

/// Reports requests for serving certificates that wait. Without such a certificate, only logs, exec and metrics of pods fail.
fn approvals(kube: &Kube, node: Option<&str>) -> Vec<Check> {
    let mut waiting = match waiting_requests(kube) {
        Ok(waiting) => waiting,
        Err(error) => {
            return vec![Check::unchecked(
                CheckKind::Approval,
                "requests of kubelets",
                error.to_string(),
            )];
        },
    };
    let own = node
        .and_then(|node| waiting.remove_entry(node))
        .map(|(node, name)| {
            let why = format!("{name}, for the kubelet's serving certificate, waits for approval");
            let hint = "rescue-kit run --approve-serving";
            Check::new(CheckKind::Approval, &node, Some(why)).with_hint(hint)
        });
    let others = (!waiting.is_empty()).then(|| {
        let nodes: Vec<String> = waiting.keys().cloned().collect();
        let why = format!(
            "{} kubelets wait for approval of their serving certificates ({})",
            nodes.len(),
            first_few(&nodes)
        );
        // No ready command: a node can ask for the name or the address of an API server.
        let hint = "read each: kubectl describe csr; only if its signer is kubernetes.io/kubelet-serving, and all names and \
                    addresses are that node's own and no API server's: kubectl certificate approve NAME";
        Check::new(CheckKind::Approval, "other nodes", Some(why)).with_hint(hint)
    });
    own.into_iter().chain(others).collect()
}

/// Checks the leases of the controllers, of this node and of all other nodes.
pub(super) fn look(access: &Access, kube: &Kube, health: &mut Vec<Check>) {
    let leases = access
        .profile
        .consumer
        .iter()
        .filter_map(|consumer| consumer.lease.as_deref());
    let now = crate::host::clock::system_now();
    for name in leases {
        health.push(match kube.lease("kube-system", name) {
            // Another instance may be about to take over, for example after a restart of this one's API server.
            Ok(Some(lease)) => {
                Check::new(CheckKind::Lease, name, why_not_held(&lease, EXPIRED, now))
            },
            Ok(None) => Check::new(CheckKind::Lease, name, Some("does not exist".to_owned())),
            Err(error) => failed(CheckKind::Lease, name, &error),
        });
    }
    let node = access.inventory.node_name();
    health.extend(approvals(kube, node));
    health.extend(node.map(|node| heartbeat(kube, node, now)));
    // Each node writes its own lease, and can so make the list unreadable.
    health.extend(match kube.leases("kube-node-lease") {
        Ok(leases) => other_nodes(&leases, node, now),
        Err(error) => Some(Check::unchecked(
            CheckKind::Heartbeats,
            "other nodes",
            error.to_string(),
        )),
    });
}

/// Seconds without a renewal after which a holder has certainly given up its lease, and another one could take over: twice the lease's
/// duration, because clocks may differ (client-go, tools/leaderelection: a holder gives up after ten seconds without a renewal).
pub(crate) const EXPIRED: i64 = 30;

/// Why nothing holds a lease, which may be silent for `patience` seconds; `None` if it is held.
pub(crate) fn why_not_held(lease: &Lease, patience: i64, now: Utc) -> Option<String> {
    let holder = lease.holder.as_deref().unwrap_or_default();
    if holder.is_empty() {
        return Some("has no holder".to_owned());
    }
    let silent = seconds_since_renewal(lease, now)?;
    let allowed = i64::try_from(lease.seconds)
        .unwrap_or(patience)
        .max(patience);
    (silent > allowed).then(|| format!("was not renewed for {silent} s by {holder}"))
}

/// Seconds since a lease was renewed.
pub(crate) fn seconds_since_renewal(lease: &Lease, now: Utc) -> Option<i64> {
    Some(now.since(Utc::from_unix(renewed_ns(lease)?.div_euclid(SECOND))))
}

/// When a lease was renewed, in nanoseconds since 1970. The API writes microseconds.
pub(crate) fn renewed_ns(lease: &Lease) -> Option<i64> {
    let renewed = lease.renewed.as_deref()?.trim_end_matches('Z');
    let (seconds, micros) = renewed.split_once('.').unwrap_or((renewed, "0"));
    let seconds = Utc::parse(&format!("{seconds}Z"))?;
    // Each node writes its own lease.
    let nanos = micros.parse::<i64>().ok()?.saturating_mul(1000);
    Some(seconds.unix().saturating_mul(SECOND).saturating_add(nanos))
}

/// Nodes whose kubelets have been silent for so long that the controllers mark them as lost.
pub(crate) fn silent(leases: &[(String, Lease)], now: Utc) -> Vec<String> {
    let is_silent =
        |lease: &Lease| seconds_since_renewal(lease, now).is_none_or(|seconds| seconds > GRACE);
    let silent = leases.iter().filter(|(_, lease)| is_silent(lease));
    silent.map(|(name, _)| name.clone()).collect()
}

/// At most five names, to keep messages short.
pub(crate) fn first_few(names: &[String]) -> String {
    names[..names.len().min(5)].join(", ")
}

fn heartbeat(kube: &Kube, node: &str, now: Utc) -> Check {
    let failure = match kube.lease("kube-node-lease", node) {
        Ok(Some(lease)) => {
            let late = seconds_since_renewal(&lease, now).filter(|seconds| *seconds > GRACE);
            late.map(|seconds| format!("was silent for {seconds} s"))
        },
        Ok(None) => Some("has no lease in kube-node-lease".to_owned()),
        Err(error) => return failed(CheckKind::Heartbeat, node, &error),
    };
    Check::new(CheckKind::Heartbeat, node, failure)
}

fn other_nodes(leases: &[(String, Lease)], own: Option<&str>, now: Utc) -> Option<Check> {
    let silent = silent(leases, now);
    let others = silent.into_iter().filter(|name| Some(name.as_str()) != own);
    let others: Vec<String> = others.collect();
    (!others.is_empty()).then(|| {
        let why = format!(
            "{} of {} nodes do not report ({}): their pods are evicted five minutes after the controllers work again",
            others.len(),
            leases.len(),
            first_few(&others)
        );
        Check::new(CheckKind::Heartbeats, "other nodes", Some(why))
    })
}

//! Finds copies of the CA certificates in API objects, and the patch for each outdated copy.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::host::kube::{Kube, KubeError};
use crate::node::inventory::AuthorityState;
use crate::node::kubeconfig::KUBECTL;
use crate::node::live_state::{Check, CheckKind};
use crate::node::profile::ETCD_CAS;
use crate::observe::clients::{Access, with_causes};
use crate::pki::anchor::{Anchors, Copied};
use crate::pki::cert::Cert;
use crate::pki::digest::Digest;
use crate::pki::name::quoted;

/// Kinds of API objects with a `caBundle`, and the field that contains it.
const LISTS: [(&str, &str); 4] = [
    (
        "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
        "webhooks",
    ),
    (
        "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
        "webhooks",
    ),
    ("/apis/apiregistration.k8s.io/v1/apiservices", "spec"),
    (
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
        "spec",
    ),
];

/// The CA by which pods verify the API server, in one config map per namespace (kubernetes/kubernetes,
/// `pkg/controller/certificates/rootcacertpublisher`).
const OF_PODS: &str = "/api/v1/configmaps?fieldSelector=metadata.name%3Dkube-root-ca.crt";
/// The CAs by which aggregated API servers verify the API server (kubernetes/kubernetes,
/// `pkg/controlplane/controller/clusterauthenticationtrust`). The API server adds certificates there, but never removes any.
const OF_SERVERS: &str =
    "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";

const IN_ROTATION: &str = "the last phase of the rotation removes it, too: rescue-kit ca rotate";

/// The component that writes a copy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Writer {
    ApiServer,
    /// Writes `kube-root-ca.crt` in every namespace.
    ControllerManager,
    /// The program that created the object, such as an operator.
    Installer,
    Kubeadm,
}

impl fmt::Display for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ApiServer => "kube-apiserver within a minute",
            Self::ControllerManager => "kube-controller-manager after its restart",
            Self::Installer => "the installer of that object",
            Self::Kubeadm => "kubeadm, once",
        })
    }
}

/// An API object that contains a CA certificate.
pub(crate) struct Copy {
    /// `configmap kube-public/cluster-info`
    pub(crate) subject: String,
    /// How it compares with the CA files; never [`Copied::Foreign`].
    pub(crate) state: Copied,
    /// The path of the object and the JSON merge patch that updates it; `None` if a component updates it.
    pub(crate) patch: Option<(String, Value)>,
    pub(crate) by: Writer,
    /// The namespace, if the copy is one that a tenant can freeze.
    tenant: Option<String>,
}

/// Whether the API refused a request for the copy that says whose clients aggregated servers and controllers let in.
pub(crate) fn is_about_clients(error: &KubeError) -> bool {
    matches!(error, KubeError::Status { path, .. } if path == OF_SERVERS)
}

/// Reports the copies as checks. A copy that lacks only the new CA is no failure: a rotation is in progress.
pub(crate) fn look(access: &Access, kube: &Kube, health: &mut Vec<Check>) {
    let (copies, complete) = all(access, kube, &access.inventory.unwanted_keys());
    let cas = access.inventory.authorities.iter();
    let mut cas = cas.filter(|ca| !ETCD_CAS.contains(&ca.id.as_str()));
    let is_rotating = cas.any(AuthorityState::is_rotating);
    health.extend(copies.iter().map(|copy| check(copy, is_rotating)));
    if let Err(error) = complete {
        let why = with_causes(&error);
        health.push(Check::unchecked(CheckKind::Copy, "CAs in the API", why));
    }
}

fn check(copy: &Copy, is_rotating: bool) -> Check {
    let (subject, by) = (&copy.subject, copy.by);
    match copy.state {
        Copied::Foreign | Copied::Same => Check::new(CheckKind::Copy, subject, None),
        Copied::Former => {
            let failure = "still trusts a CA that this node has dropped".to_owned();
            let check = Check::new(CheckKind::Dropped, subject, Some(failure));
            match &copy.tenant {
                Some(namespace) => check.with_hint(to_replace_in(namespace)),
                None if is_rotating => check.with_hint(IN_ROTATION),
                None => check,
            }
        },
        Copied::Outdated => {
            let failure = format!("contains a former CA certificate; written by {by}");
            Check::new(CheckKind::Copy, subject, Some(failure))
        },
        Copied::Different => {
            let why = format!("does not contain the new CA; written by {by}");
            Check::unchecked(CheckKind::Copy, subject, why)
        },
    }
}

/// The hint for a tenant's copy must not lead to `drop`, which could lock out workers during the next rotation.
fn to_replace_in(namespace: &str) -> String {
    let copy = format!("-n {} configmap kube-root-ca.crt", quoted(namespace));
    format!(
        "once all control planes have dropped it, let Kubernetes make that copy again: \
         {KUBECTL} patch {copy} --type=merge -p '{{\"metadata\":{{\"finalizers\":null}}}}', then: {KUBECTL} delete {copy}"
    )
}

/// The API objects that contain a CA certificate, compared with the CA files as they are now, and the first error: the others are found
/// nevertheless.
pub(crate) fn all(
    access: &Access,
    kube: &Kube,
    former: &[Digest],
) -> (Vec<Copy>, Result<(), KubeError>) {
    let anchors = Anchors {
        sets: access.anchors(),
        former: former.to_vec(),
    };
    let (mut copies, mut complete) = (Vec::new(), Ok(()));
    for look in [cluster_info, of_pods, of_servers] {
        match look(kube, &anchors) {
            Ok(found) => copies.extend(found),
            Err(error) => complete = complete.and(Err(error)),
        }
    }
    for (path, member) in LISTS {
        let listed = kube.each(path, &mut |item| {
            copies.extend(with_bundle(path, item, member, &anchors));
        });
        let listed = unless_gone(listed).map(|_| ());
        complete = complete.and(listed);
    }
    (copies, complete)
}

/// The config maps of all namespaces as one copy: the first of those with the worst state. Others that differ are counted, so that a tenant's
/// does not hide them.
fn of_pods(kube: &Kube, anchors: &Anchors) -> Result<Option<Copy>, KubeError> {
    let (mut worst, mut differing) = (None, 0);
    let listed = kube.each(OF_PODS, &mut |item| {
        let namespace = item["metadata"]["namespace"].as_str().unwrap_or_default();
        let text = item["data"]["ca.crt"].as_str().unwrap_or_default();
        let (state, _) = anchors.of_kubernetes(certs_in(text));
        differing += usize::from(state > Copied::Same);
        let is_worse = worst.as_ref().is_none_or(|(_, known)| state > *known);
        if state != Copied::Foreign && is_worse {
            worst = Some((namespace.to_owned(), state));
        }
    });
    unless_gone(listed)?;
    let others = match differing {
        0 | 1 => String::new(),
        _ => format!(" (one of {differing} that differ)"),
    };
    Ok(worst.map(|(namespace, state)| Copy {
        subject: format!("configmap {namespace}/kube-root-ca.crt{others}"),
        state,
        patch: None,
        by: Writer::ControllerManager,
        tenant: Some(namespace),
    }))
}

fn of_servers(kube: &Kube, anchors: &Anchors) -> Result<Option<Copy>, KubeError> {
    let object = unless_gone(kube.get(OF_SERVERS))?.unwrap_or_default();
    let data = object["data"].as_object().into_iter().flatten();
    let mut change = serde_json::Map::new();
    let mut worst = None;
    for (key, text) in data {
        let certs = certs_in(text.as_str().unwrap_or_default());
        let (state, updated) = anchors.of_kubernetes(certs.clone());
        if state == Copied::Foreign {
            continue;
        }
        worst = worst.max(Some(state));
        // Each API server adds missing certificates itself, so only removals need a patch.
        let removes = certs
            .iter()
            .any(|cert| updated.iter().all(|kept| kept.spki != cert.spki));
        if (removes || updated.len() < certs.len()) && !updated.is_empty() {
            change.insert(key.clone(), Value::String(pem(&updated)));
        }
    }
    let version = &object["metadata"]["resourceVersion"];
    let patch = json!({ "metadata": { "resourceVersion": version }, "data": change });
    Ok(worst.map(|state| Copy {
        subject: "configmap kube-system/extension-apiserver-authentication".to_owned(),
        state,
        patch: (!change.is_empty()).then(|| (OF_SERVERS.to_owned(), patch)),
        by: Writer::ApiServer,
        tenant: None,
    }))
}

/// The kubeconfig without a user that `kubeadm join` reads. The bootstrap signer signs each change of it.
fn cluster_info(kube: &Kube, anchors: &Anchors) -> Result<Option<Copy>, KubeError> {
    let path = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
    let Some(object) = unless_gone(kube.get(path))? else {
        return Ok(None);
    };
    let text = object["data"]["kubeconfig"].as_str().unwrap_or_default();
    let data = text
        .lines()
        .find_map(|line| line.trim().strip_prefix("certificate-authority-data:"));
    let data = data.map(str::trim).unwrap_or_default();
    let (state, updated) = anchors.of_kubernetes(decoded(data));
    if state == Copied::Foreign {
        return Ok(None);
    }
    let new = text.replace(data, &encoded(&updated));
    Ok(Some(Copy {
        subject: "configmap kube-public/cluster-info".to_owned(),
        state,
        patch: (state != Copied::Same && !updated.is_empty())
            .then(|| (path.to_owned(), json!({ "data": { "kubeconfig": new } }))),
        by: Writer::Kubeadm,
        tenant: None,
    }))
}

/// An object that contains a CA certificate in a `caBundle`, anywhere below `member`.
fn with_bundle(path: &str, object: &Value, member: &str, anchors: &Anchors) -> Option<Copy> {
    let name = object["metadata"]["name"].as_str()?;
    let mut below = object[member].clone();
    let mut states = Vec::new();
    each_bundle(&mut below, &mut |data| {
        let certs = decoded(data);
        states.push(anchors.compare(&certs));
        if states.last() > Some(&Copied::Same) {
            *data = encoded(&anchors.mended(certs));
        }
    });
    let worst = states.into_iter().max();
    let state = worst.filter(|state| *state != Copied::Foreign)?;
    let kind = path.rsplit('/').next().unwrap_or_default();
    let version = &object["metadata"]["resourceVersion"];
    let change = json!({ "metadata": { "resourceVersion": version }, member: below });
    Some(Copy {
        subject: format!("{kind} {name}"),
        state,
        patch: (state != Copied::Same).then(|| (format!("{path}/{name}"), change)),
        by: Writer::Installer,
        tenant: None,
    })
}

fn each_bundle(value: &mut Value, change: &mut dyn FnMut(&mut String)) {
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                match member {
                    Value::String(data) if name == "caBundle" => change(data),
                    other => each_bundle(other, change),
                }
            }
        },
        Value::Array(items) => items.iter_mut().for_each(|item| each_bundle(item, change)),
        _ => {},
    }
}

fn decoded(data: &str) -> Vec<Cert> {
    let pem = STANDARD.decode(data).unwrap_or_default();
    Cert::all_from_pem(&pem).unwrap_or_default()
}

fn encoded(certs: &[Cert]) -> String {
    STANDARD.encode(pem(certs))
}

/// Skips damaged blocks, as Go does.
fn certs_in(text: &str) -> Vec<Cert> {
    let blocks = text.split("-----BEGIN ").skip(1);
    let parsed =
        blocks.filter_map(|rest| Cert::all_from_pem(format!("-----BEGIN {rest}").as_bytes()).ok());
    parsed.flatten().collect()
}

fn pem(certs: &[Cert]) -> String {
    certs.iter().map(Cert::to_pem).collect()
}

/// Maps "404 Not Found" to `None`: the object or its kind does not exist in this API.
fn unless_gone<T>(answer: Result<T, KubeError>) -> Result<Option<T>, KubeError> {
    match answer {
        Ok(object) => Ok(Some(object)),
        Err(error) if error.code() == Some(404) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenants_copy_does_not_make_the_operator_drop_a_ca() {
        for (by, is_rotating, says_drop) in [
            (Writer::ControllerManager, false, false),
            (Writer::ControllerManager, true, false),
            (Writer::ApiServer, true, false),
            (Writer::ApiServer, false, true),
        ] {
            let copy = Copy {
                subject: String::new(),
                state: Copied::Former,
                patch: None,
                by,
                tenant: (by == Writer::ControllerManager).then(String::new),
            };
            // Without a hint of its own, the check gets that to run `drop`.
            let hint = check(&copy, is_rotating).hint;
            assert_eq!(hint.is_empty() || hint.contains("rotate drop"), says_drop);
        }
    }
}

//! Checks requests end to end: a write that is read back, logs from the kubelet, aggregated APIs, webhooks.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::Value;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::host::clock::wait_for;
use crate::host::kube::{Kube, KubeError, Probe};
use crate::host::tls;
use crate::node::kubeconfig::KUBECTL;
use crate::node::live_state::{Check, CheckKind};
use crate::node::profile::{RestartKind, Role};
use crate::observe::clients::{Access, with_causes};
use crate::observe::live::health::{answered, cluster};
use crate::pki::cert::Cert;
use crate::pki::name::quoted;
use crate::pki::utc::Utc;

/// The timeout of a TLS handshake with an aggregated API server.
const SERVER: Duration = Duration::from_secs(2);
/// A certificate with a long life is due so many seconds before its end.
const DUE: i64 = 30 * Utc::DAY;
/// A little more than the API server waits for a webhook (`timeoutSeconds`, 10 by default). After that it names the webhook.
const WEBHOOK: Duration = Duration::from_secs(12);
/// How long the API server may reuse broken connections to a restarted kubelet.
const RECONNECT: Duration = Duration::from_secs(10);

const WEBHOOKS: [&str; 2] = [
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
    "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
];

pub(super) fn look(access: &Access, kube: &Kube, health: &mut Vec<Check>) {
    let node = access.inventory.node_name().unwrap_or("node");
    let patient = access.kube(WEBHOOK);
    health.extend(round_trip(patient.as_ref().unwrap_or(kube), node));
    health.extend(cluster::own_node(access, kube).map(|node| logs(access, kube, node)));
    aggregated(kube, access.inventory.at, health);
    for path in WEBHOOKS {
        webhooks(kube, path, access.inventory.at, health);
    }
}

/// Writes an object, reads it back and deletes it. If something refuses the usual object although the API server works, writes
/// one that nothing can refuse, and returns the refusal.
pub(crate) fn write(kube: &Kube, node: &str) -> Result<Option<KubeError>, KubeError> {
    let name = format!("rescue-kit-{node}");
    let value = crate::host::clock::now_ns().to_string();
    let Err(refusal) = kube.round_trip(Probe::ConfigMap, &name, &value) else {
        return Ok(None);
    };
    // A webhook that does not answer refuses nothing, but the request takes too long.
    match kube.round_trip(Probe::Exempt, &name, &value) {
        Ok(()) => Ok(Some(refusal)),
        Err(_) => Err(refusal),
    }
}

fn round_trip(kube: &Kube, node: &str) -> Vec<Check> {
    let (written, refusal) = answered(CheckKind::Write, "one that is read back", write(kube, node));
    let refused = refusal.flatten().map(|refusal| {
        let why = with_causes(&refusal);
        let hint = remedy(kube, &refusal).unwrap_or_default();
        Check::new(CheckKind::Admission, "new objects", Some(why)).with_hint(hint)
    });
    std::iter::once(written).chain(refused).collect()
}

const OF_WEBHOOK: &[&str] = &[
    "admission webhook \"",
    "Internal error occurred: failed calling webhook \"",
];

/// Objects by which a cluster refuses requests: the path of the list, the name of the kind for kubectl, and how the refusal begins.
const REFUSERS: [(&str, &str, &[&str]); 4] = [
    (WEBHOOKS[0], "validatingwebhookconfiguration", OF_WEBHOOK),
    (WEBHOOKS[1], "mutatingwebhookconfiguration", OF_WEBHOOK),
    (
        "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies",
        "validatingadmissionpolicy",
        &["ValidatingAdmissionPolicy '"],
    ),
    (
        "/api/v1/namespaces/kube-system/resourcequotas",
        "resourcequota -n kube-system",
        &["exceeded quota: ", "status unknown for quota: "],
    ),
];

/// The commands that save the object which refused a request and take it out of the way. The API server's message names it, or
/// one of its webhooks.
pub(crate) fn remedy(kube: &Kube, refusal: &KubeError) -> Option<String> {
    let KubeError::Status { message, .. } = refusal else {
        return None;
    };
    REFUSERS.iter().find_map(|(path, kind, openings)| {
        let named = openings.iter().find_map(|opening| named(message, opening))?;
        let listed = kube.get(path).ok()?;
        let found = items(&listed).find(|item| match item["webhooks"].as_array() {
            Some(hooks) => hooks.iter().any(|hook| hook["name"] == named),
            None => item["metadata"]["name"] == named,
        })?;
        let name = quoted(&text(&found["metadata"]["name"]));
        if *path != WEBHOOKS[1] && let Some(changer) = changer(kube) {
            return Some(format!(
                "see whether a webhook changes the object so that it is refused: {KUBECTL} get mutatingwebhookconfiguration {changer} -o yaml; \
                 what refuses it: {KUBECTL} get {kind} {name} -o yaml"
            ));
        }
        Some(format!(
            "start what it calls, or take it out of the way until then: {KUBECTL} get {kind} {name} -o yaml >{name}.yaml && {KUBECTL} delete {kind} {name}; \
             later: {KUBECTL} create -f {name}.yaml"
        ))
    })
}

/// The first configuration of webhooks that can change a config map or a lease. They could so choose which policy seems to be in the way.
fn changer(kube: &Kube) -> Option<String> {
    let listed = kube.get(WEBHOOKS[1]).ok()?;
    let found = items(&listed).find(|item| changes_probes(item))?;
    Some(quoted(&text(&found["metadata"]["name"])))
}

fn changes_probes(configuration: &Value) -> bool {
    fn each<'a>(value: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
        value[key].as_array().into_iter().flatten()
    }
    let rules = each(configuration, "webhooks").flat_map(|hook| each(hook, "rules"));
    let mut resources = rules.flat_map(|rule| each(rule, "resources"));
    resources.any(|name| matches!(name.as_str(), Some("configmaps" | "leases" | "*" | "*/*")))
}

/// The name behind the words with which the API server begins a refusal. A webhook can choose all that follows, such as other names.
fn named<'a>(message: &'a str, opening: &str) -> Option<&'a str> {
    let forbidden = message.split_once(" is forbidden: ");
    // Such as `configmaps "name"`. A webhook can rename the object, but then the message begins with its kind.
    let forbidden = forbidden.filter(|(object, _)| {
        object.starts_with(|c: char| c.is_ascii_lowercase()) && object.matches(' ').count() <= 1
    });
    let rest = forbidden
        .map_or(message, |(_, rest)| rest)
        .strip_prefix(opening)?;
    rest.split(['"', '\'', ',']).next()
}

/// Reads one line of a static pod's log, which the API server must fetch from this node's kubelet.
fn logs(access: &Access, kube: &Kube, node: &str) -> Check {
    let server = access.profile.with_role(Role::ApiServer);
    let Some(RestartKind::Cri(component)) = server.map(|server| &server.restart) else {
        let path = format!("/api/v1/nodes/{node}/proxy/healthz");
        return answered(CheckKind::Kubelet, node, kube.text(&path)).0;
    };
    let pod = format!("/api/v1/namespaces/kube-system/pods/{component}-{node}");
    // The API server may still use a connection to a kubelet that was just restarted.
    let mut last = Ok(None);
    wait_for(
        Instant::now() + RECONNECT,
        Duration::from_millis(500),
        || {
            last = kube.log_line(&pod, node);
            matches!(last, Ok(Some(_))).then_some(())
        },
    );
    match last {
        Ok(None) => Check::unchecked(
            CheckKind::Kubelet,
            node,
            "the API has no mirror pods of its static pods yet",
        ),
        other => answered(CheckKind::Kubelet, node, other).0,
    }
}

/// Checks that each aggregated API is available and answers through the API server.
fn aggregated(kube: &Kube, now: Utc, health: &mut Vec<Check>) {
    let (check, listed) = answered(
        CheckKind::Aggregated,
        "API services",
        kube.get("/apis/apiregistration.k8s.io/v1/apiservices"),
    );
    let Some(listed) = listed else {
        return health.push(check);
    };
    for service in items(&listed) {
        if service["spec"]["service"].is_null() {
            continue;
        }
        let name = text(&service["metadata"]["name"]);
        let available = |condition: &&Value| condition["type"] == "Available";
        let conditions = service["status"]["conditions"].as_array();
        let condition = conditions.into_iter().flatten().find(available);
        let failure = match condition {
            Some(condition) if condition["status"] == "True" => {
                let (group, version) = (
                    text(&service["spec"]["group"]),
                    text(&service["spec"]["version"]),
                );
                // Neither parsed nor quoted: a pod on any worker may answer.
                let asked = kube.text(&format!("/apis/{group}/{version}"));
                asked.err().map(|error| match error.code() {
                    Some(code) => format!("answers with the status {code}"),
                    None => with_causes(&error),
                })
            },
            Some(condition) => Some(format!("{:.500}", text(&condition["message"]))),
            None => Some("has no status yet".to_owned()),
        };
        let failure = match (due_server(kube, &service["spec"], now), failure) {
            (Some(told), Some(why)) => Some(format!("{told}; {why}")),
            (told, why) => told.or(why),
        };
        let check = Check::new(CheckKind::Aggregated, &name, failure);
        health.push(check.with_hint(format!("{KUBECTL} describe apiservice {}", quoted(&name))));
    }
}

/// Says so if the server behind an aggregated API presents a certificate that has expired or soon will, and who signed it.
fn due_server(kube: &Kube, spec: &Value, now: Utc) -> Option<String> {
    if spec["insecureSkipTLSVerify"] == true {
        return None;
    }
    let service = &spec["service"];
    let (namespace, name) = (text(&service["namespace"]), text(&service["name"]));
    let path = format!("/api/v1/namespaces/{namespace}/endpoints/{name}");
    let endpoints = kube.get(&path).ok()?;
    let subset = &endpoints["subsets"][0];
    let ip = subset["addresses"][0]["ip"].as_str()?.parse().ok()?;
    let port = u16::try_from(subset["ports"][0]["port"].as_u64()?).ok()?;
    let asked = format!("{name}.{namespace}.svc");
    let chain = tls::served(SocketAddr::new(ip, port), Some(&asked), SERVER).ok()?;
    let leaf = Cert::from_der(chain.first()?).ok()?;
    let early = DUE.min(leaf.life() / 3);
    (leaf.not_after < now.plus(early)).then(|| {
        let verb = if leaf.not_after < now {
            "expired"
        } else {
            "expires"
        };
        format!(
            "its server's certificate, signed by {:.200}, {verb} {}",
            leaf.issuer.to_string(),
            leaf.not_after
        )
    })
}

/// Reports webhooks whose `caBundle` has expired: the API server cannot call them, and may reject requests for that.
fn webhooks(kube: &Kube, path: &str, now: Utc, health: &mut Vec<Check>) {
    let (check, listed) = answered(CheckKind::Webhooks, path, kube.get(path));
    let Some(listed) = listed else {
        return health.push(check);
    };
    for configuration in items(&listed) {
        for hook in configuration["webhooks"].as_array().into_iter().flatten() {
            let name = text(&hook["name"]);
            let Some(bundle) = hook["clientConfig"]["caBundle"].as_str() else {
                continue;
            };
            let pem = STANDARD.decode(bundle).unwrap_or_default();
            let failure = match Cert::all_from_pem(&pem) {
                Ok(certs) if certs.iter().all(|cert| cert.not_after < now) => {
                    Some("trusts only certificates that have expired".to_owned())
                },
                Ok(_) => None,
                Err(error) => Some(format!("its caBundle {error}")),
            };
            let configuration = quoted(&text(&configuration["metadata"]["name"]));
            let kind = path.rsplit('/').next().unwrap_or_default();
            let hint = format!(
                "renew its certificate with what installed it: {KUBECTL} describe {kind} {configuration}"
            );
            health.push(Check::new(CheckKind::Webhook, &name, failure).with_hint(hint));
        }
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_webhook_does_not_choose_what_the_hint_deletes() {
        let said = r#"admission webhook "own" denied the request: webhook "other""#;
        assert_eq!(named(said, OF_WEBHOOK[0]), Some("own"));
        let quota = r#"configmaps "a" is forbidden: exceeded quota: own, requested"#;
        assert_eq!(named(quota, "exceeded quota: "), Some("own"));
        for start in [
            r#"ConfigMap "a" is invalid: Invalid value: ""#,
            r#"admission webhook "own" denied: "#,
        ] {
            assert_eq!(named(&format!("{start}{quota}"), "exceeded quota: "), None);
        }
        let renamed = r#"ConfigMap "a is forbidden: exceeded quota: other," is invalid"#;
        assert_eq!(named(renamed, "exceeded quota: "), None);
        let hook = |resource| serde_json::json!({ "webhooks": [{ "rules": [{ "resources": [resource] }] }] });
        assert!(changes_probes(&hook("*")) && !changes_probes(&hook("pods")));
    }
}

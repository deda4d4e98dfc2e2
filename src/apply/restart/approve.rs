//! Approves the requests of kubelets for serving certificates, if the operator asked for it.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::apply::journal::Converged;
use crate::apply::restart::control::millis;
use crate::apply::restart::wait::{Stopped, Wait, Waited};
use crate::apply::restart::{ANSWER, GateError, ProcessController};
use crate::host::kube::{Kube, KubeError};
use crate::node::kubeconfig::KUBECTL;
use crate::node::profile::Role;
use crate::observe::live::serving::{self, Kubelet, why_foreign};
use crate::pki::name::word;
use crate::pki::san::San;
use crate::plan::step::NamedRequest;

/// How long the kubelet may take to write its request after its start.
const TIMEOUT: Duration = Duration::from_secs(30);
const INTERVAL: Duration = Duration::from_secs(1);
/// Here the API servers list their addresses.
const API_SERVERS: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";

impl ProcessController<'_> {
    /// Approves a waiting request whose subject and names are this node's own. Refuses any other, and says so.
    pub(super) fn approve(&self) -> Converged {
        let watch = Instant::now();
        let wait = Wait {
            who: "the kubelet's request for a serving certificate",
            consumer: None,
            by: self.until(TIMEOUT),
            every: INTERVAL,
        };
        let node = self.inventory.node_name().unwrap_or_default();
        let found = self.wait(&wait, || {
            let access = self.access();
            // In each round: a kubelet that has just started may still be replacing its client certificate.
            let kubelet = Kubelet::of(&access).ok_or(GateError::NoRequest)?;
            let request = kubelet.waiting_request(&access.kube(ANSWER)?)?;
            request.ok_or(GateError::NoRequest)
        });
        let seen = match found {
            Ok(Waited::Passed(request)) => {
                let refusal = why_foreign(&request, node, &self.inventory.facts);
                let (Ok(seen) | Err(seen)) = self.decide(&request, refusal);
                seen
            },
            Ok(Waited::Unseen(why)) => why,
            // The kubelet may have a valid certificate.
            Err(Stopped::Failed {
                why: GateError::NoRequest,
                ..
            }) => "no request of this node's kubelet waits for approval".to_owned(),
            Err(Stopped::Failed { why, .. }) => unread("the kubelet's request", &why),
            Err(Stopped::Signal(signal)) => format!("was stopped by signal {signal}"),
        };
        Converged {
            seen: vec![seen],
            took_ms: millis(watch),
            ..Converged::default()
        }
    }

    /// Approves the request of another kubelet, whose names the operator has typed, unless one is that of a control plane.
    pub(super) fn approve_request(&self, text: &str) -> Converged {
        let watch = Instant::now();
        let decided = || -> Result<Result<String, String>, GateError> {
            let Some(named) = NamedRequest::parse(text) else {
                return Ok(Err(format!("{} names no node", word(text))));
            };
            let (kube, uid) = (self.access().kube(ANSWER)?, named.uid);
            let Some(request) = serving::with_uid(&kube, uid)? else {
                return Ok(Err(format!(
                    "{uid} was not approved: no such request is the newest that a kubelet waits for"
                )));
            };
            let taken = self.names_of_control_planes(&kube)?;
            Ok(self.decide(&request, why_not(&request, &named, &taken)))
        };
        let decided = decided().unwrap_or_else(|error| Err(unread(text, &error)));
        let refused = decided.is_err();
        let (Ok(seen) | Err(seen)) = decided;
        Converged {
            seen: vec![seen],
            refused,
            took_ms: millis(watch),
            ..Converged::default()
        }
    }

    /// The names that this node's API server has, and the addresses of the others and of etcd's members.
    fn names_of_control_planes(&self, kube: &Kube) -> Result<Vec<San>, GateError> {
        let server = self.profile.with_role(Role::ApiServer);
        let ports = server.into_iter().flat_map(|server| &server.serves);
        let ids = ports.filter_map(|port| port.credential.as_deref());
        let leaves = ids.filter_map(|id| self.access().leaf(id).ok());
        let mut names: Vec<San> = leaves.flat_map(|leaf| leaf.sans.clone()).collect();
        if names.is_empty() {
            return Err(GateError::Unseen(
                "this node has no certificate of an API server to compare it with".to_owned(),
            ));
        }
        let members = self.inventory.live.iter().flat_map(|live| &live.members);
        names.extend(members.filter_map(|member| Some(San::Ip(member.peer?.ip()))));
        let slice = kube.get(API_SERVERS)?;
        let servers = slice["endpoints"].as_array().into_iter().flatten();
        names.extend(servers.filter_map(|one| San::parse(one["addresses"][0].as_str()?)));
        Ok(names)
    }

    /// The request is sent back with its uid and version, so the API server approves no other one.
    fn decide(&self, request: &Value, refusal: Option<String>) -> Result<String, String> {
        let name = serving::name(request);
        if let Some(why) = refusal {
            return Err(format!("{} was not approved: {why}", word(name)));
        }
        let mut approved = request.clone();
        approved["status"]["conditions"] = json!([{
            "type": "Approved",
            "status": "True",
            "reason": "RescueKit",
            "message": "Subject and names are those of the node that asks.",
        }]);
        let path = format!("{}/{name}/approval", serving::REQUESTS);
        let sent = self.access().kube(ANSWER).map_err(GateError::from);
        let sent = sent.and_then(|kube| Ok(kube.replace(&path, &approved)?));
        let names = serving::shown_names(request).unwrap_or_default();
        let names: Vec<String> = names.iter().map(San::to_string).collect();
        match sent {
            Ok(_) if names.is_empty() => Ok(format!("{name} was approved")),
            Ok(_) => Ok(format!("{name} was approved for {}", names.join(", "))),
            Err(error) => Err(format!("{name} could not be approved: {error}")),
        }
    }
}

/// Says that a request was not approved because the API could not be read.
fn unread(request: &str, error: &GateError) -> String {
    let text = format!("{request} could not be approved: {error}");
    if !matches!(error, GateError::Kube(KubeError::Endless(_))) {
        return text;
    }
    let all = serving::REQUESTS;
    format!(
        "{text}; delete all requests without finalizers, which kubelets make again: {KUBECTL} delete --raw {all}"
    )
}

/// Why the request of another kubelet must not be approved, although the operator named it.
fn why_not(request: &Value, typed: &NamedRequest, of_control_planes: &[San]) -> Option<String> {
    let names = match serving::shown_names(request) {
        Ok(names) => names,
        Err(why) => return Some(why),
    };
    let asker = serving::waiting_node(request).unwrap_or_default();
    if asker != typed.node {
        return Some(format!("{asker} made it, not {}", word(typed.node)));
    }
    if let Some(other) = names.iter().find(|name| !typed.names.contains(name)) {
        return Some(format!("it also asks for {other}"));
    }
    let is_taken = |name: &&San| of_control_planes.iter().any(|own| own.covers(name));
    // Also those that were only typed: with the address of a control plane, the node is one, whose name it may ask for alone.
    let mut all = names.iter().chain(&typed.names);
    if let Some(taken) = all.clone().find(is_taken) {
        return Some(format!(
            "{taken} is a name of a control plane, where --approve-serving approves it, or a wildcard of the API server covers it"
        ));
    }
    if let Some(usual) = all.clone().find(|name| name.is_of_any_api_server()) {
        return Some(format!("clients may know the API server as {usual}"));
    }
    let service = all.find(|name| name.is_of_service())?;
    Some(format!("{service} is the name of a Service"))
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;
    use crate::node::facts::Facts;

    fn why(user: &str, group: &str, sans: &[San]) -> Option<String> {
        let text = serving::tests::text(user, group, sans);
        let request =
            json!({ "spec": { "request": STANDARD.encode(&text), "usages": serving::USAGES } });
        let mut facts = Facts::default();
        facts.add("fact:addresses", "10.0.0.1", "");
        facts.add("fact:hostname", "cp1.lab", "");
        let twice = STANDARD.encode(format!(" {text}{text}"));
        assert!(why_foreign(&json!({ "spec": { "request": twice } }), "cp1", &facts).is_some());
        why_foreign(&request, "cp1", &facts)
    }

    #[test]
    fn no_other_kubelet_gets_a_name_of_the_api_server() {
        let taken = ["api.lab", "*.apps.lab", "10.96.0.1"].map(|name| San::parse(name).unwrap());
        let why = |name| {
            let named = NamedRequest {
                uid: "",
                node: "w1",
                names: San::parse(name).into_iter().collect(),
            };
            why_not(&serving::tests::request("w1", None, name), &named, &taken)
        };
        assert_eq!([why("w1"), why("IP:10.0.0.2")], [None, None]);
        for name in [
            "API.lab",
            "localhost",
            "kubernetes.default.svc.other",
            "IP:127.0.0.1",
            "api.lab.",
            "*.lab",
            "a.apps.lab",
            "hook.policy.svc",
            "IP:10.96.0.1",
            "IP:::ffff:10.96.0.1",
        ] {
            assert!(why(name).is_some(), "{name}");
        }
    }

    #[test]
    fn no_name_is_approved_for_a_node_with_the_address_of_a_control_plane() {
        let text = "00000000-0000-0000-0000-000000000000=w1,10.0.0.2";
        let request = serving::tests::request("w1", None, "w1");
        let why = |taken| {
            why_not(
                &request,
                &NamedRequest::parse(text).unwrap(),
                &[San::parse(taken).unwrap()],
            )
        };
        assert_eq!(
            (why("10.0.0.1").is_some(), why("10.0.0.2").is_some()),
            (false, true)
        );
    }

    #[test]
    fn a_request_is_approved_only_for_the_node_and_the_names_that_were_typed() {
        let why = |typed: &str| {
            let text = format!("00000000-0000-0000-0000-000000000000={typed}");
            let request = serving::tests::request("w1", None, "IP:10.0.0.2");
            why_not(&request, &NamedRequest::parse(&text).unwrap(), &[])
        };
        assert_eq!(why("w1,10.0.0.2"), None);
        assert_eq!(why("w1,10.0.0.1").unwrap(), "it also asks for 10.0.0.2");
        assert_eq!(why("w2,w1,10.0.0.2").unwrap(), "w1 made it, not w2");
    }

    #[test]
    fn no_name_is_approved_for_a_node_that_was_typed_with_a_local_address() {
        let text = "00000000-0000-0000-0000-000000000000=w1,127.0.0.1";
        let request = serving::tests::request("w1", None, "w1");
        let why = why_not(&request, &NamedRequest::parse(text).unwrap(), &[]);
        assert_eq!(why.unwrap(), "clients may know the API server as 127.0.0.1");
    }

    #[test]
    fn the_name_of_a_node_is_no_address() {
        let mut request = serving::tests::request("10.0.0.2", None, "w1");
        let address = San::parse("10.0.0.2").unwrap();
        let text = serving::tests::text("system:node:10.0.0.2", "system:nodes", &[address]);
        request["spec"]["request"] = STANDARD.encode(text).into();
        let why = |typed: &str| {
            let text = format!("00000000-0000-0000-0000-000000000000=10.0.0.2,{typed}");
            why_not(&request, &NamedRequest::parse(&text).unwrap(), &[])
        };
        assert_eq!(why("10.0.0.3").unwrap(), "it also asks for 10.0.0.2");
        assert_eq!(why("10.0.0.2"), None);
    }

    #[test]
    fn only_a_request_for_this_node_is_approved() {
        let dns = |name: &str| San::Dns(name.into());
        let ip = |text: &str| San::Ip(text.parse().unwrap());
        let own = [dns("cp1"), dns("cp1.lab"), ip("10.0.0.1")];
        let (user, group) = ("system:node:cp1", "system:nodes");
        assert_eq!(why(user, group, &own), None);
        assert!(why(user, group, &[]).is_some());
        let refused = [
            (user, "system:masters", own[0].clone(), "its subject is"),
            ("system:node:cp2", group, own[0].clone(), "its subject is"),
            (user, group, dns("cp2"), "cp2 is no name or address"),
            (
                user,
                group,
                ip("10.0.0.2"),
                "10.0.0.2 is no name or address",
            ),
        ];
        for (user, group, san, text) in refused {
            let said = why(user, group, &[san]).unwrap();
            assert!(said.contains(text), "{said}");
        }
        let damaged = json!({ "spec": { "request": "AAAA" } });
        assert!(why_foreign(&damaged, "cp1", &Facts::default()).is_some());
    }
}

//! Approves the kubelet's request for a serving certificate, if the operator asked for it.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::apply::journal::Converged;
use crate::apply::restart::control::millis;
use crate::apply::restart::wait::{Wait, Waited};
use crate::apply::restart::{ANSWER, GateError, ProcessController};
use crate::node::facts::Facts;
use crate::observe::live::cluster;
use crate::pki::crypto;
use crate::pki::csr::Request;
use crate::pki::pem;
use crate::pki::san::San;

/// How long the kubelet may take to write its request after its start.
const TIMEOUT: Duration = Duration::from_secs(30);
const INTERVAL: Duration = Duration::from_secs(1);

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
            let kube = self.access().kube(ANSWER)?;
            cluster::waiting_request(&kube, node)?.ok_or(GateError::NoRequest)
        });
        let seen = match found {
            Ok(Waited::Passed(request)) => self.decide(&request, node),
            Ok(Waited::Unseen(why)) => why,
            // The kubelet may have a valid certificate.
            Err(_) => "no request of this node's kubelet waits for approval".to_owned(),
        };
        Converged {
            seen: vec![seen],
            took_ms: millis(watch),
            ..Converged::default()
        }
    }

    fn decide(&self, request: &Value, node: &str) -> String {
        let name = request["metadata"]["name"].as_str().unwrap_or_default();
        if let Some(why) = why_foreign(request, node, &self.inventory.facts) {
            return format!("{name} was not approved: {why}");
        }
        let mut approved = request.clone();
        approved["status"]["conditions"] = json!([{
            "type": "Approved",
            "status": "True",
            "reason": "RescueKit",
            "message": "Subject and names are those of the node that asks.",
        }]);
        let path = format!("{}/{name}/approval", cluster::REQUESTS);
        let sent = self.access().kube(ANSWER).map_err(GateError::from);
        let sent = sent.and_then(|kube| Ok(kube.replace(&path, &approved)?));
        match sent {
            Ok(_) => format!("{name} was approved"),
            Err(error) => format!("{name} could not be approved: {error}"),
        }
    }
}

/// Why a request is not for this node alone; `None` if it is.
fn why_foreign(request: &Value, node: &str, facts: &Facts) -> Option<String> {
    let text = request["spec"]["request"].as_str().unwrap_or_default();
    let text = STANDARD.decode(text).unwrap_or_default();
    // The signer of Kubernetes reads this text itself, and must find the same request.
    if !pem::is_read_by_go(&text) || !pem::blocks(&text).is_ok_and(|blocks| blocks.len() == 1) {
        return Some("it is not one plain PEM block".to_owned());
    }
    let wish = match Request::from_pem(&text) {
        Ok(request) if crypto::verify_request(&request).is_ok() => request.wish,
        Ok(_) => return Some("it is not signed by its own key".to_owned()),
        Err(error) => return Some(format!("it {error}")),
    };
    // Go may find names where this program finds none.
    if !wish.unreadable.is_empty() || wish.sans.is_empty() || wish.is_ca {
        return Some("it has a malformed extension or no name, or asks for a CA".to_owned());
    }
    if wish.subject.common_name() != Some(format!("system:node:{node}"))
        || wish.subject.organizations() != ["system:nodes"]
    {
        return Some(format!("its subject is {}", wish.subject));
    }
    let addresses = facts.all("fact:addresses").iter();
    let addresses: Vec<IpAddr> = addresses
        .filter_map(|fact| fact.value.parse().ok())
        .collect();
    let hostname = facts.first("fact:hostname").map(|fact| fact.value.as_str());
    let is_own = |san: &San| match san {
        San::Dns(name) => name == node || Some(name.as_str()) == hostname,
        San::Ip(ip) => addresses.contains(ip),
        _ => false,
    };
    let foreign = wish.sans.iter().find(|san| !is_own(san));
    foreign.map(|san| format!("{san} is no name or address of this node"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::cert_template::Usage;
    use crate::pki::crypto::Signer;
    use crate::pki::csr::to_pem;
    use crate::pki::issue;
    use crate::pki::key::{KeyAlgorithm, KeyForm};
    use crate::pki::name::{Attribute, Name};

    fn why(user: &str, group: &str, sans: &[San]) -> Option<String> {
        let name = [
            (Attribute::Organization, group.to_owned()),
            (Attribute::CommonName, user.to_owned()),
        ];
        let usages = [Usage::DigitalSignature, Usage::ServerAuth];
        let model = issue::prototype(&Name::build(&name).unwrap(), &usages, sans).unwrap();
        let key = crypto::generate(&KeyAlgorithm::EcdsaP256, KeyForm::Sec1).unwrap();
        let der = issue::request(&model, &Signer::load(&key).unwrap(), None, &[]).unwrap();
        let request = json!({ "spec": { "request": STANDARD.encode(to_pem(&der)) } });
        let mut facts = Facts::default();
        facts.add("fact:addresses", "10.0.0.1", "");
        facts.add("fact:hostname", "cp1.lab", "");
        let twice = STANDARD.encode(format!(" {0}{0}", to_pem(&der)));
        assert!(why_foreign(&json!({ "spec": { "request": twice } }), "cp1", &facts).is_some());
        why_foreign(&request, "cp1", &facts)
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

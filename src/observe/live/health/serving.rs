//! Reads the requests of kubelets for serving certificates. Any worker can write one, and whoever has a token for joining can do so in the
//! name of any node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::host::kube::{Kube, KubeError};
use crate::node::facts::Facts;
use crate::node::kubeconfig::KUBECTL;
use crate::node::live_state::{Check, CheckKind};
use crate::node::profile::Role;
use crate::observe::clients::Access;
use crate::pki::csr::Request;
use crate::pki::name::{is_id, is_object_name, word};
use crate::pki::san::San;
use crate::pki::{crypto, pem};

pub(crate) const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

const SERVING: &str = "fieldSelector=spec.signerName%3Dkubernetes.io%2Fkubelet-serving";

/// Here a request says with which client certificate it was made. Kubernetes 1.37 does; older releases may not.
const CREDENTIAL: &str = "authentication.kubernetes.io/credential-id";

pub(crate) const USAGES: [&str; 2] = ["digital signature", "server auth"];

/// How many requests of other nodes are shown, and how many names each may have.
const MOST_SHOWN: usize = 5;
const MOST_NAMES: usize = 8;

/// This node's kubelet, if it asks the cluster for its serving certificate.
pub(crate) struct Kubelet<'a> {
    node: &'a str,
    /// Its client certificates, as the API names them.
    credentials: Vec<String>,
}

impl<'a> Kubelet<'a> {
    pub(crate) fn of(access: &Access<'a>) -> Option<Self> {
        let inventory = access.inventory;
        let kubelet = access.profile.with_role(Role::Kubelet);
        let kubelet = kubelet.filter(|_| asks(&inventory.facts))?;
        let leaves = kubelet.uses.keys().filter_map(|id| access.leaf(id).ok());
        let credentials = leaves.map(|leaf| format!("X509SHA256={}", leaf.sha256()));
        Some(Self {
            node: inventory.node_name()?,
            credentials: credentials.collect(),
        })
    }

    /// Its newest waiting request, however many and large those of others are.
    pub(crate) fn waiting_request(&self, kube: &Kube) -> Result<Option<Value>, KubeError> {
        let mut newest: Option<Value> = None;
        each(kube, &mut |item| {
            if self.waits_for(item) && newest.as_ref().and_then(created) <= created(item) {
                newest = Some(item.clone());
            }
        })?;
        Ok(newest)
    }

    fn waits_for(&self, request: &Value) -> bool {
        let credential = request["spec"]["extra"][CREDENTIAL][0].as_str();
        waiting_node(request) == Some(self.node)
            && credential.is_none_or(|used| self.credentials.iter().any(|own| own == used))
    }

    /// Reports the newest waiting request of each node.
    fn checks(&self, listed: &Value, facts: &Facts) -> Vec<Check> {
        let mut items: Vec<&Value> = listed["items"].as_array().into_iter().flatten().collect();
        items.sort_by_key(|item| (created(item), name(item)));
        let own = items.iter().rfind(|item| self.waits_for(item)).map(|item| {
            let name = name(item);
            let why = format!("{name}, for the kubelet's serving certificate, waits for approval");
            let (why, hint) = match why_foreign(item, self.node, facts) {
                None => (why, "rescue-kit run --approve-serving".to_owned()),
                Some(foreign) => (
                    format!("{why}, but {foreign}"),
                    format!("{KUBECTL} certificate deny {name}; systemctl restart kubelet; if the kubelet asks for the same again, correct its addresses (--node-ip)"),
                ),
            };
            Check::new(CheckKind::Approval, self.node, Some(why)).with_hint(&hint)
        });
        let by_node = items
            .into_iter()
            .filter_map(|item| Some((waiting_node(item)?, item)));
        let others: BTreeMap<&str, &Value> =
            by_node.filter(|(node, _)| *node != self.node).collect();
        own.into_iter().chain(of_others(&others)).collect()
    }
}

/// Shows all requests for serving certificates. In one answer if they fit: a worker's names can keep pages from following each other.
fn each(kube: &Kube, see: &mut dyn FnMut(&Value)) -> Result<(), KubeError> {
    let path = format!("{REQUESTS}?{SERVING}");
    let Ok(all) = kube.get(&path) else {
        return kube.each(&path, see);
    };
    all["items"].as_array().into_iter().flatten().for_each(see);
    Ok(())
}

/// Reports requests that wait. Without a serving certificate, only logs, exec and metrics of pods fail. Reads one answer only, so that no
/// worker can make each look slow.
pub(super) fn look(access: &Access, kube: &Kube) -> Vec<Check> {
    // All kubelets of a cluster have the same settings, so no honest one asks if this one does not.
    let Some(kubelet) = Kubelet::of(access) else {
        return Vec::new();
    };
    match kube.get(&format!("{REQUESTS}?{SERVING}")) {
        Ok(listed) => kubelet.checks(&listed, &access.inventory.facts),
        Err(error) => vec![Check::unchecked(
            CheckKind::Approval,
            "requests of kubelets",
            error.to_string(),
        )],
    }
}

/// The names in a request of the kubelet of `node`, or why it is no plain request for a serving certificate.
pub(crate) fn names(request: &Value, node: &str) -> Result<Vec<San>, String> {
    let text = request["spec"]["request"].as_str().unwrap_or_default();
    let text = STANDARD.decode(text).unwrap_or_default();
    // The signer of Kubernetes reads this text itself, and must find the same request.
    if !pem::is_read_by_go(&text) || !pem::blocks(&text).is_ok_and(|blocks| blocks.len() == 1) {
        return Err("it is not one plain PEM block".to_owned());
    }
    let wish = match Request::from_pem(&text) {
        Ok(request) if crypto::verify_request(&request).is_ok() => request.wish,
        Ok(_) => return Err("it is not signed by its own key".to_owned()),
        Err(error) => return Err(format!("it {error}")),
    };
    // Go may find names where this program finds none.
    if !wish.unreadable.is_empty() || wish.sans.is_empty() || wish.is_ca {
        return Err("it has a malformed extension or no name, or asks for a CA".to_owned());
    }
    // Kubernetes would fail it after the approval (`ValidateKubeletServingCSR`).
    let usages = request["spec"]["usages"].as_array().into_iter().flatten();
    let mut usages: BTreeSet<&str> = usages.filter_map(Value::as_str).collect();
    usages.remove("key encipherment");
    if usages != USAGES.into() {
        return Err("it asks for other usages than those of a server".to_owned());
    }
    if wish.subject.common_name() != Some(format!("system:node:{node}"))
        || wish.subject.organizations() != ["system:nodes"]
    {
        return Err(format!(
            "its subject is {}",
            word(&wish.subject.to_string())
        ));
    }
    Ok(wish.sans)
}

/// Why a request is not for this node alone; `None` if it is.
pub(crate) fn why_foreign(request: &Value, node: &str, facts: &Facts) -> Option<String> {
    let names = match names(request, node) {
        Ok(names) => names,
        Err(why) => return Some(why),
    };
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
    let foreign = names.iter().find(|san| !is_own(san));
    foreign.map(|san| {
        format!(
            "{} is no name or address of this node",
            word(&san.to_string())
        )
    })
}

pub(crate) fn name(request: &Value) -> &str {
    request["metadata"]["name"].as_str().unwrap_or_default()
}

/// Whether the kubelet's settings make it ask for a serving certificate.
fn asks(facts: &Facts) -> bool {
    let flags = ["rotate-server-certificates", "serverTLSBootstrap"];
    let mut told = flags
        .iter()
        .filter_map(|flag| facts.first(&format!("flag:kubelet:{flag}")));
    told.next().is_some_and(|fact| fact.value != "false")
}

fn created(request: &Value) -> Option<&str> {
    request["metadata"]["creationTimestamp"].as_str()
}

/// The node in whose name a request was made, if nobody has approved or denied it.
pub(crate) fn waiting_node(request: &Value) -> Option<&str> {
    let decided = request["status"]["conditions"].as_array();
    let node = request["spec"]["username"]
        .as_str()?
        .strip_prefix("system:node:")?;
    // The API takes any name, also one that kubectl would read as a flag, and Kubernetes signs for any user.
    let is_node = is_object_name(node) && !node.contains([':', '_']);
    let is_plain = is_id(name(request)) && !name(request).starts_with('-') && is_node;
    (decided.is_none_or(Vec::is_empty) && is_plain).then_some(node)
}

/// The names in the waiting request of any kubelet, or why they cannot be shown in full.
pub(crate) fn shown_names(request: &Value) -> Result<Vec<San>, String> {
    let node = waiting_node(request).ok_or("no kubelet waits for it")?;
    let names = names(request, node)?;
    let is_plain = |san: &San| match san {
        San::Dns(name) => !name.contains('*') && San::parse(name).as_ref() == Some(san),
        // Kubernetes would write `::ffff:10.96.0.1` as `10.96.0.1`.
        San::Ip(address) => address.to_canonical() == *address,
        _ => false,
    };
    if names.len() > MOST_NAMES || !names.iter().all(is_plain) {
        return Err("it has other names than a kubelet asks for".to_owned());
    }
    Ok(names)
}

/// The request for a serving certificate with this uid, if it is the newest that its node waits for: no other one is shown. A worker can give
/// the name of a request to another one, but the API server chooses each uid, and never changes what a request asks for.
pub(crate) fn with_uid(kube: &Kube, wanted: &str) -> Result<Option<Value>, KubeError> {
    let (mut found, mut newest) = (None, BTreeMap::new());
    each(kube, &mut |item| {
        if let Some(node) = waiting_node(item) {
            let place = (created(item).map(str::to_owned), name(item).to_owned());
            let known = newest
                .entry(node.to_owned())
                .or_insert_with(|| place.clone());
            *known = place.max(known.clone());
        }
        if uid(item) == wanted {
            found = Some(item.clone());
        }
    })?;
    let is_newest = |item: &Value| {
        let known = waiting_node(item).and_then(|node| newest.get(node));
        known.is_some_and(|(_, newest)| newest == name(item))
    };
    Ok(found.filter(is_newest))
}

fn uid(request: &Value) -> &str {
    request["metadata"]["uid"].as_str().unwrap_or_default()
}

/// Shows the names itself: `kubectl describe` prints the line ends in them, so a request can look like another one there.
fn of_others(waiting: &BTreeMap<&str, &Value>) -> Option<Check> {
    let mut read: Vec<_> = waiting
        .iter()
        .map(|(node, request)| (node, uid(request), shown_names(request)))
        .collect();
    read.sort_by_key(|(_, _, names)| names.is_err());
    let shown = read
        .into_iter()
        .take(MOST_SHOWN)
        .map(|(node, uid, names)| match names {
            Ok(names) => {
                let names: Vec<String> = names.iter().map(San::to_string).collect();
                // The uid comes last, so a text that is cut has none without all its names.
                format!("{node} for {} with the uid {uid}", names.join(", "))
            },
            Err(_) => format!("one of {} that no kubelet would make", word(node)),
        });
    let why = format!(
        "{} kubelets wait for approval of their serving certificates ({})",
        waiting.len(),
        shown.collect::<Vec<String>>().join("; ")
    );
    // No ready command: a node can ask for the name or the address of another one.
    let hint = "with the names and addresses that your inventory has for that node, not those that kubectl shows: rescue-kit run --approve-request <UID>=<NODE>,<IP>";
    let check = Check::new(CheckKind::Approval, "other nodes", Some(why)).with_hint(hint);
    (!waiting.is_empty()).then_some(check)
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;
    use crate::node::live_state::Outcome;
    use crate::pki::cert_template::Usage;
    use crate::pki::crypto::Signer;
    use crate::pki::csr::to_pem;
    use crate::pki::issue;
    use crate::pki::key::{KeyAlgorithm, KeyForm};
    use crate::pki::name::{Attribute, Name};

    /// A request in PEM.
    pub(crate) fn text(user: &str, group: &str, sans: &[San]) -> String {
        let name = [
            (Attribute::Organization, group.to_owned()),
            (Attribute::CommonName, user.to_owned()),
        ];
        let usages = [Usage::DigitalSignature, Usage::ServerAuth];
        let model = issue::prototype(&Name::build(&name).unwrap(), &usages, sans).unwrap();
        let key = crypto::generate(&KeyAlgorithm::EcdsaP256, KeyForm::Sec1).unwrap();
        to_pem(&issue::request(&model, &Signer::load(&key).unwrap(), None, &[]).unwrap())
    }

    /// What is said on cp1 about the request `csr-1` of a node.
    fn said(node: &str, credential: Option<&str>, name: &str) -> String {
        said_about(&request(node, credential, name))
    }

    pub(crate) fn request(node: &str, credential: Option<&str>, name: &str) -> Value {
        let user = format!("system:node:{node}");
        let san = name.strip_prefix("IP:").and_then(San::parse);
        let text = text(
            "system:node:w1",
            "system:nodes",
            &[san.unwrap_or_else(|| San::Dns(name.into()))],
        );
        json!({
            "metadata": { "name": "csr-1", "uid": "uid-1" },
            "spec": { "username": user, "request": STANDARD.encode(text), "usages": USAGES, "extra": { CREDENTIAL: [credential] } },
        })
    }

    fn said_about(request: &Value) -> String {
        let kubelet = Kubelet {
            node: "cp1",
            credentials: vec!["own".to_owned()],
        };
        let checks = kubelet.checks(&json!({ "items": [request] }), &Facts::default());
        match checks.first().map(|check| &check.outcome) {
            Some(Outcome::Fail(why)) => why.clone(),
            _ => String::new(),
        }
    }

    #[test]
    fn a_request_that_another_credential_made_is_not_the_kubelets() {
        assert!(said("cp1", Some("own"), "cp1").starts_with("csr-1,"));
        assert!(said("cp1", None, "cp1").starts_with("csr-1,"));
        assert_eq!(said("cp1", Some("of a token"), "cp1"), "");
    }

    #[test]
    fn a_request_of_another_node_is_shown_with_plain_names_or_not_at_all() {
        assert!(said("w1", None, "w1.lab").ends_with("(w1 for w1.lab with the uid uid-1)"));
        for name in ["w1\nw2", "UID:1", "DNS:w1", "*.lab", "10.0.0.1", "w1."] {
            assert!(!said("w1", None, name).contains("uid-1"), "{name}");
        }
        assert!(!said("w2", None, "w2").contains("uid-1"));
        for node in ["w1 approve it", "UID:1", "w_1", &"w".repeat(254)] {
            assert_eq!(said(node, None, "w1"), "");
        }
    }

    #[test]
    fn a_request_with_the_usage_of_a_client_cannot_be_approved() {
        let mut request = request("w1", None, "w1");
        request["spec"]["usages"] = json!(["digital signature", "server auth"]);
        assert!(shown_names(&request).is_ok());
        request["spec"]["usages"][0] = json!("client auth");
        assert!(shown_names(&request).is_err());
    }

    #[test]
    fn only_a_kubelet_that_is_told_to_asks_for_a_serving_certificate() {
        let mut facts = Facts::default();
        assert!(!asks(&facts));
        facts.add("flag:kubelet:serverTLSBootstrap", "true", "");
        assert!(asks(&facts));
        facts.add("flag:kubelet:rotate-server-certificates", "false", "");
        assert!(!asks(&facts));
    }
}

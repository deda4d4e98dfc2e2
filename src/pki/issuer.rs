//! Finds why Go refuses what a CA signed although the signature is right (`crypto/x509/verify.go`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree};
use x509_parser::prelude::FromDer as _;

use super::cert::Cert;
use super::san::San;

/// The usages of Kubernetes' certificates. One that names no usage serves for both.
const USAGES: [&str; 2] = ["serverAuth", "clientAuth"];

impl Cert {
    /// Why Go accepts nothing that this CA signs. The text follows the CA's name.
    pub fn flaw_as_issuer(&self) -> Option<String> {
        let is_signer = |usage: &String| usage == "keyCertSign";
        if self.version == 3 && !self.is_ca {
            Some("is not marked as a CA (CA:TRUE)".to_owned())
        } else if !self.key_usages.is_empty() && !self.key_usages.iter().any(is_signer) {
            Some("may not sign certificates".to_owned())
        } else {
            self.flaw()
        }
    }

    /// Which usage or name of a certificate this CA may not certify. The text follows the CA's name.
    pub fn excludes(&self, leaf: &Self) -> Option<String> {
        if let Some(usage) = self.excluded_usage(leaf) {
            return Some(format!("may not certify the usage {usage}"));
        }
        // Those of a root do not count.
        if !self.self_issued() && self.wants_policies() && !leaf.has_policies() {
            return Some("may only certify with a certificate policy".to_owned());
        }
        if !self.has_name_constraints {
            return None;
        }
        let (_, ca) = X509Certificate::from_der(&self.der).ok()?;
        let limits = ca.name_constraints().ok()??.value;
        let permitted = Limits::of(limits.permitted_subtrees.as_deref());
        let excluded = Limits::of(limits.excluded_subtrees.as_deref());
        let mut names = leaf.sans.iter();
        let name = names.find(|name| {
            permitted.contain(name) == Some(false) || excluded.contain(name) == Some(true)
        });
        name.map(|name| format!("may not certify the name {name}"))
    }

    fn excluded_usage<'a>(&self, leaf: &'a Self) -> Option<&'a str> {
        let own = &self.extended_usages;
        let is_allowed = |usage: &&str| {
            own.iter()
                .any(|own| own == usage || own == "anyExtendedKeyUsage")
        };
        if own.is_empty() {
            None
        } else if leaf.extended_usages.is_empty() {
            let is_none = !USAGES.iter().any(is_allowed);
            is_none.then_some(USAGES[0])
        } else {
            let mut usages = leaf.extended_usages.iter().map(String::as_str);
            usages.find(|usage| !is_allowed(usage))
        }
    }
}

/// The names to which a CA is limited, or those that it may not certify.
struct Limits<'a> {
    domains: BTreeSet<String>,
    /// Each with its mask behind it.
    nets: Vec<&'a [u8]>,
}

impl<'a> Limits<'a> {
    fn of(trees: Option<&[GeneralSubtree<'a>]>) -> Self {
        let bases = || trees.into_iter().flatten().map(|tree| &tree.base);
        let domain = |base: &GeneralName<'_>| match base {
            GeneralName::DNSName(text) => Some(text.to_lowercase()),
            _ => None,
        };
        let net = |base: &GeneralName<'a>| match base {
            GeneralName::IPAddress(net) => Some(*net),
            _ => None,
        };
        Self {
            domains: bases().filter_map(domain).collect(),
            nets: bases().filter_map(net).collect(),
        }
    }

    /// Whether a name is below one of these; `None` if there is none for names of its kind.
    fn contain(&self, name: &San) -> Option<bool> {
        match name {
            San::Dns(name) if !self.domains.is_empty() => {
                let name = name.to_lowercase();
                let mut parents = name.match_indices('.').map(|(at, _)| &name[at..]);
                // Before a limit that begins with a dot, there must be another label.
                let is_below =
                    |part: &str| self.domains.contains(part) || self.domains.contains(&part[1..]);
                Some(
                    self.domains.contains("")
                        || self.domains.contains(&name)
                        || parents.any(is_below),
                )
            },
            San::Ip(address) if !self.nets.is_empty() => {
                let address = match address {
                    IpAddr::V4(address) => address.octets().to_vec(),
                    IpAddr::V6(address) => address.octets().to_vec(),
                };
                Some(self.nets.iter().any(|net| is_in(&address, net)))
            },
            _ => None,
        }
    }
}

fn is_in(address: &[u8], net: &[u8]) -> bool {
    let (net, mask) = net.split_at(net.len() / 2);
    let mut bytes = net.iter().zip(mask).zip(address);
    net.len() == address.len() && bytes.all(|((net, mask), byte)| net & mask == byte & mask)
}

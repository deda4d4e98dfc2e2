//! Finds the other etcd members, and checks whether each serves a certificate that this node accepts.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::host::fs::Disk;
use crate::host::parallel;
use crate::host::tls;
use crate::node::live_state::{Member, Outcome};
use crate::node::profile::Role;
use crate::observe::clients::{Access, host_address, with_causes};
use crate::pki::cert::Cert;
use crate::pki::crypto;
use crate::pki::key::KeyAlgorithm;
use crate::pki::san::San;
use crate::pki::utc::Utc;

/// The timeout for a member's answer.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn look(access: &Access, now: Utc) -> Vec<Member> {
    let mut members = members(access);
    members.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
    let anchors = &anchors(access);
    parallel::all(&members, |(member, peer)| {
        let state = match peer {
            _ if member.here => member.state.clone(),
            Some(peer) => state(peer, anchors, now),
            None => Outcome::Unchecked("has no address that is known".to_owned()),
        };
        Member {
            state,
            ..member.clone()
        }
    })
}

/// Where a peer URL leads, and the name that etcd expects in the certificate there.
#[derive(Debug, PartialEq)]
struct Peer {
    at: SocketAddr,
    name: San,
}

/// The members that etcd reports, which needs no quorum, or else those of `--initial-cluster`.
fn members(access: &Access) -> Vec<(Member, Option<Peer>)> {
    let own = own_addresses(access);
    let told = from_peer_port(access).or_else(|| from_manifest(access));
    let told = told.unwrap_or_default();
    let is_own = |urls: &[String]| {
        let peer = urls.iter().find_map(|url| resolved(access.disk, url));
        peer.is_some_and(|peer| own.contains(&peer.at.ip()))
    };
    // After this node's address changed, etcd still lists its member at the old one: compare names instead.
    let moved = !told.iter().any(|member| is_own(&member.urls));
    let own_name = access.inventory.facts.first("flag:etcd:name");
    let is_named = |name: &str| moved && own_name.is_some_and(|fact| fact.value == name);
    told.into_iter()
        .map(|told| {
            let peer = told.urls.iter().find_map(|url| resolved(access.disk, url));
            let here = is_own(&told.urls) || is_named(&told.name);
            let member = Member {
                name: told.name_or_address(),
                is_learner: told.is_learner,
                here,
                peer: peer.as_ref().map(|peer| peer.at),
                state: if here {
                    Outcome::Pass
                } else {
                    Outcome::Unchecked("was not asked".to_owned())
                },
            };
            (member, peer)
        })
        .collect()
}

/// A member as etcd or a manifest names it.
struct Told {
    /// Empty before the member has joined.
    name: String,
    urls: Vec<String>,
    is_learner: bool,
}

impl Told {
    fn name_or_address(&self) -> String {
        if !self.name.is_empty() {
            return self.name.clone();
        }
        let peer = self.urls.iter().find_map(|url| address(url));
        peer.map_or_else(|| "unknown".to_owned(), |at| at.ip().to_string())
    }
}

/// `GET /members` on the peer port needs no quorum (etcd-io/etcd, server/etcdserver/api/etcdhttp/peer.go).
fn from_peer_port(access: &Access) -> Option<Vec<Told>> {
    let client = access.peer(TIMEOUT).ok()?;
    let answer = client.request("GET", "/members", None, None).ok()?;
    told(&serde_json::from_slice(&answer.body).ok()?)
}

fn told(members: &serde_json::Value) -> Option<Vec<Told>> {
    let members = members.as_array()?.iter().map(|member| {
        let name = member["name"].as_str().unwrap_or_default().to_owned();
        let urls = member["peerURLs"].as_array().into_iter().flatten();
        let urls = urls.filter_map(|url| url.as_str().map(str::to_owned));
        Told {
            name,
            urls: urls.collect(),
            is_learner: member["isLearner"] == true,
        }
    });
    Some(members.collect())
}

/// The members that existed when this one joined: `--initial-cluster=cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380`.
fn from_manifest(access: &Access) -> Option<Vec<Told>> {
    let flag = access.inventory.facts.first("flag:etcd:initial-cluster")?;
    let members = flag.value.split(',').filter_map(|member| {
        let (name, url) = member.split_once('=')?;
        Some(Told {
            name: name.to_owned(),
            urls: vec![url.to_owned()],
            is_learner: false,
        })
    });
    Some(members.collect())
}

fn own_addresses(access: &Access) -> Vec<IpAddr> {
    let facts = &access.inventory.facts;
    let own = facts.all("fact:addresses").iter();
    let own = own.filter_map(|fact| fact.value.parse().ok());
    let told = facts.all("flag:etcd:initial-advertise-peer-urls").iter();
    own.chain(told.filter_map(|fact| Some(resolved(access.disk, &fact.value)?.at.ip())))
        .collect()
}

/// The address of a URL whose host is an IP address.
fn address(url: &str) -> Option<SocketAddr> {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.trim_end_matches('/').parse().ok()
}

/// The same, also for a name in `/etc/hosts`.
fn resolved(disk: &Disk, url: &str) -> Option<Peer> {
    if let Some(at) = address(url) {
        return Some(Peer {
            at,
            name: San::Ip(at.ip()),
        });
    }
    let (_, rest) = url.split_once("://")?;
    let (name, port) = rest.trim_end_matches('/').split_once(':')?;
    Some(Peer {
        at: SocketAddr::new(host_address(disk, name)?, port.parse().ok()?),
        name: San::Dns(name.to_owned()),
    })
}

fn anchors(access: &Access) -> Vec<Cert> {
    let etcd = access.profile.with_role(Role::Etcd);
    let served = etcd.and_then(|etcd| etcd.serves.last()?.credential.as_deref());
    let credential = served.and_then(|id| access.inventory.credential(id));
    let authority = credential.and_then(|c| access.inventory.authority(&c.signer));
    authority
        .and_then(|authority| authority.chain.present().cloned())
        .unwrap_or_default()
}

fn state(Peer { at, name }: &Peer, anchors: &[Cert], now: Utc) -> Outcome {
    let chain = match tls::served(*at, None, TIMEOUT) {
        Ok(chain) => chain,
        Err(error) => return Outcome::Fail(format!("does not answer: {}", with_causes(&error))),
    };
    let leaf = chain.first().map(|leaf| Cert::from_der(leaf));
    let Some(Ok(leaf)) = leaf else {
        return Outcome::Fail(format!("serves no certificate at {at}"));
    };
    let signed = |ca: &Cert| leaf.issuer == ca.subject && crypto::verify(&leaf, ca).is_ok();
    if !anchors.iter().any(signed) {
        return Outcome::Fail(format!("serves a certificate of another CA at {at}"));
    }
    if let Some(flaw) = leaf.flaw() {
        return Outcome::Fail(format!("serves a certificate at {at} that {flaw}"));
    }
    if matches!(leaf.key, KeyAlgorithm::Rsa(..2048)) {
        return Outcome::Fail(format!(
            "serves a certificate at {at} whose key is too short to be checked"
        ));
    }
    // etcd checks this, too. A user of that machine could forward the port to another member.
    if !leaf.sans.iter().any(|san| san.covers(name)) {
        return Outcome::Fail(format!("serves a certificate for other addresses at {at}"));
    }
    if leaf.not_after < now {
        return Outcome::Fail(format!(
            "serves a certificate at {at} that expired {}",
            leaf.not_after
        ));
    }
    Outcome::Pass
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_with_a_host_name_is_found_in_etc_hosts() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("etc")).unwrap();
        std::fs::write(root.path().join("etc/hosts"), "10.0.0.2 cp2.example cp2\n").unwrap();
        let disk = Disk::open(root.path()).unwrap();
        for host in ["cp2", "10.0.0.2"] {
            let peer = resolved(&disk, &format!("https://{host}:2380")).unwrap();
            assert_eq!(peer.at.to_string(), "10.0.0.2:2380");
            assert_eq!(Some(peer.name), San::parse(host));
        }
        assert_eq!(resolved(&disk, "https://cp3:2380"), None);
    }

    #[test]
    fn a_learner_that_has_not_joined_is_called_by_its_address() {
        let answer = serde_json::json!([
            { "name": "cp1", "peerURLs": ["https://10.0.0.1:2380"] },
            { "peerURLs": ["https://10.0.0.2:2380"], "isLearner": true },
        ]);
        let members = told(&answer).unwrap();
        let names: Vec<String> = members.iter().map(Told::name_or_address).collect();
        assert_eq!(names, ["cp1", "10.0.0.2"]);
        assert!(members[1].is_learner);
    }
}

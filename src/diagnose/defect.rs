//! Finds everything that is wrong with a certificate, from an inventory.

use serde::{Deserialize, Serialize};

use crate::node::inventory::{
    AuthorityState, CredentialState, Inventory, KeyFacts, Placement, WantedName,
};
use crate::node::location::Observed;
use crate::node::profile::Profile;
use crate::pki::cert::Cert;
use crate::pki::san::San;
use crate::pki::utc::Utc;

/// A fault of a certificate, its key or its file.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Defect {
    /// It expired at this time.
    Expired(Utc),
    /// It expires at this time, which is within the renewal window.
    Expiring(Utc),
    /// It was issued to the node with this name, and lacks this node's name.
    ForeignNode(String),
    KeyMissing,
    /// Its private key does not match its public key.
    KeyMismatch,
    /// Its key cannot be read, with the reason.
    KeyUnreadable(String),
    /// A regular file is where the kubelet needs a link, so the kubelet cannot replace its certificate.
    LinkIsFile,
    Missing,
    /// It lacks names that the node's configuration requires.
    NamesMissing(Vec<WantedName>),
    /// It becomes valid at this time.
    NotYetValid(Utc),
    /// It expires after its CA, which expires at this time.
    OutlivesIssuer(Utc),
    /// The kubeconfig's client certificate is right, but it trusts another CA than this node's.
    TrustMismatch,
    /// The kubeconfig trusts this CA besides the node's own.
    TrustsAnother(String),
    /// It cannot be read, here or by Kubernetes, with the reason.
    Unreadable(String),
    /// This node's CA did not sign it.
    WrongIssuer,
}

/// How long before its end a certificate is due for renewal.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RenewBefore {
    /// Only a certificate that has expired is due.
    #[default]
    Expired,
    /// So many seconds before the end.
    Given(i64),
    /// When less than a third of its life is left, but not more than so many seconds. Otherwise a certificate that is valid for
    /// a week would be renewed at every run.
    LastThird(i64),
}

impl RenewBefore {
    /// The default, unless the profile has a limit of its own.
    pub const USUAL: Self = Self::LastThird(30 * Utc::DAY);

    /// What counts as due in this layout if the operator does not say.
    pub fn of_layout(profile: &Profile) -> Self {
        profile.renew_before.map_or(Self::USUAL, Self::LastThird)
    }

    /// The seconds for a certificate with a life of `life` seconds.
    pub fn seconds(self, life: i64) -> i64 {
        match self {
            Self::Expired => 0,
            Self::Given(seconds) => seconds,
            Self::LastThird(most) => most.min(life / 3),
        }
    }
}

/// The state of a certificate; if it has several faults, the first of these states applies.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Unreadable,
    /// The certificate or its key does not exist.
    Missing,
    /// The key, the issuer or the trusted CA does not match.
    Mismatch,
    NotYetValid,
    Expired,
    /// It expires soon.
    Expiring,
    Ok,
}

impl Defect {
    pub fn status(&self) -> Status {
        match self {
            Self::Expired(_) => Status::Expired,
            Self::Expiring(_) => Status::Expiring,
            Self::KeyMissing | Self::Missing => Status::Missing,
            Self::ForeignNode(_) | Self::KeyMismatch | Self::TrustMismatch | Self::WrongIssuer => {
                Status::Mismatch
            },
            Self::KeyUnreadable(_) | Self::Unreadable(_) => Status::Unreadable,
            Self::LinkIsFile
            | Self::NamesMissing(_)
            | Self::OutlivesIssuer(_)
            | Self::TrustsAnother(_) => Status::Ok,
            Self::NotYetValid(_) => Status::NotYetValid,
        }
    }

    /// Whether a new certificate fixes it and should be issued now.
    pub fn is_due(&self) -> bool {
        match self {
            Self::Expired(_)
            | Self::Expiring(_)
            | Self::ForeignNode(_)
            | Self::KeyMissing
            | Self::KeyMismatch
            | Self::KeyUnreadable(_)
            | Self::LinkIsFile
            | Self::Missing
            | Self::NamesMissing(_)
            | Self::NotYetValid(_)
            | Self::Unreadable(_)
            | Self::WrongIssuer => true,
            Self::OutlivesIssuer(_) | Self::TrustMismatch | Self::TrustsAnother(_) => false,
        }
    }

    /// The fault, as a sentence fragment that follows the certificate's name.
    pub fn text(&self, now: Utc) -> String {
        match self {
            Self::Expired(at) => format!("expired {} ago ({})", span(now.since(*at)), at.date()),
            Self::Expiring(at) => format!("expires in {} ({})", span(at.since(now)), at.date()),
            Self::ForeignNode(name) => format!("belongs to the node {name}"),
            Self::KeyMissing => "has no private key".to_owned(),
            Self::KeyMismatch => "does not match its private key".to_owned(),
            Self::KeyUnreadable(why) => format!("has a private key that {why}"),
            Self::LinkIsFile => "is a regular file where the kubelet needs a link".to_owned(),
            Self::Missing => "is missing".to_owned(),
            Self::NamesMissing(names) => {
                let names: Vec<String> = names.iter().map(|name| name.san.to_string()).collect();
                format!("lacks the names {}", names.join(", "))
            },
            Self::NotYetValid(at) => format!("is not valid before {at}"),
            Self::OutlivesIssuer(at) => {
                format!("expires after its CA, which expires on {}", at.date())
            },
            Self::TrustMismatch => "trusts another CA than this node's".to_owned(),
            Self::TrustsAnother(ca) => {
                format!("trusts {ca}, too, which is not in this node's CA file")
            },
            Self::Unreadable(why) => why.clone(),
            Self::WrongIssuer => "was not signed by this node's CA".to_owned(),
        }
    }
}

impl Status {
    /// The name in tables and JSON.
    pub fn word(self) -> &'static str {
        match self {
            Self::Unreadable => "unreadable",
            Self::Missing => "missing",
            Self::Mismatch => "mismatch",
            Self::NotYetValid => "not_yet_valid",
            Self::Expired => "expired",
            Self::Expiring => "expiring",
            Self::Ok => "ok",
        }
    }
}

/// The worst state of these faults.
pub fn status(defects: &[Defect]) -> Status {
    defects
        .iter()
        .map(Defect::status)
        .min()
        .unwrap_or(Status::Ok)
}

/// All faults of a credential.
pub fn of_credential(
    credential: &CredentialState,
    inventory: &Inventory,
    renew_before: RenewBefore,
) -> Vec<Defect> {
    if matches!(credential.placement, Placement::Delegated { .. }) {
        return kubeconfig_defects(credential, inventory);
    }
    let cert = match &credential.chain {
        // If its key is there, the certificate has been lost.
        Observed::Absent
            if credential.optional
                && credential.key == Observed::Absent
                && !wanted_by_another(credential, inventory) =>
        {
            // A kubeconfig with a token still needs the CA.
            return kubeconfig_defects(credential, inventory);
        },
        Observed::Absent => return vec![Defect::Missing],
        Observed::Unknown(why) => {
            let trust = kubeconfig_defects(credential, inventory);
            return [vec![Defect::Unreadable(why.clone())], trust].concat();
        },
        Observed::Present(chain) => &chain[0],
    };
    let mut defects = key_defects(&credential.key, credential.pairs());
    defects.extend(credential.flaw.clone().map(Defect::Unreadable));
    let issuers = issuers(credential, inventory);
    let flaws = issuers
        .iter()
        .find_map(|ca| ca.flaw_as_issuer().or_else(|| ca.excludes(cert)));
    defects.extend(flaws.map(|why| Defect::Unreadable(format!("was issued by a CA that {why}"))));
    if credential.signed == Observed::Present(false) {
        defects.push(Defect::WrongIssuer);
    }
    // Clients refuse a certificate whose issuer has expired. The CA's present certificate is judged by itself.
    let present = inventory
        .authority(&credential.signer)
        .and_then(AuthorityState::cert);
    let others = issuers.into_iter().filter(|ca| Some(*ca) != present);
    let periods = std::iter::once(cert).chain(others);
    let periods = periods.filter_map(|cert| validity(cert, inventory.at, renew_before));
    defects.extend(periods.min_by_key(Defect::status));
    let missing: Vec<WantedName> = credential.missing_names().into_iter().cloned().collect();
    if let Some(other) = foreign_node(credential, inventory) {
        defects.push(Defect::ForeignNode(other));
    }
    if !missing.is_empty() {
        defects.push(Defect::NamesMissing(missing));
    }
    if let Some(issuer) = inventory
        .authority(&credential.signer)
        .and_then(AuthorityState::cert)
        && cert.not_after > issuer.not_after
    {
        defects.push(Defect::OutlivesIssuer(issuer.not_after));
    }
    defects.extend(kubeconfig_defects(credential, inventory));
    defects.extend(link_defect(credential, inventory));
    defects
}

/// A CA below the trusted one, whose certificate is in the file of a leaf.
pub struct Intermediate<'a> {
    /// The id of the trusted CA and a short digest, so that it is the same on all nodes: `ca/1f0c33a9`.
    pub id: String,
    pub cert: &'a Cert,
    /// The first leaf that needs it.
    pub leaf: &'a CredentialState,
}

/// The intermediate CAs that the node's leaves need. They can expire before these.
pub fn intermediates(inventory: &Inventory) -> Vec<Intermediate<'_>> {
    let mut all: Vec<Intermediate> = Vec::new();
    for leaf in &inventory.credentials {
        let chain = issuers(leaf, inventory);
        for cert in chain.split_last().map_or(&[][..], |(_, between)| between) {
            if all.iter().all(|known| known.cert != *cert) {
                let id = format!("{}/{:.8}", leaf.signer, cert.sha256().to_string());
                all.push(Intermediate { id, cert, leaf });
            }
        }
    }
    all
}

/// The certificates with which clients check the leaf: the intermediates in its file, then the trusted one.
fn issuers<'a>(credential: &'a CredentialState, inventory: &'a Inventory) -> Vec<&'a Cert> {
    let authority = inventory.authority(&credential.signer);
    let anchors = authority.and_then(|authority| authority.chain.present());
    let (Some(chain), Some(anchors)) = (credential.chain.present(), anchors) else {
        return Vec::new();
    };
    let is_anchor = |ca: &&Cert| Some(ca.key_digest()) == credential.anchor;
    let same_key = anchors.iter().filter(is_anchor);
    let Some(anchor) = same_key.max_by_key(|ca| ca.not_after) else {
        return Vec::new();
    };
    let between = credential.intermediates.iter();
    let between = between.filter_map(|own| chain.iter().find(|cert| cert.sha256() == *own));
    between.chain([anchor]).collect()
}

/// The other node that a serving certificate was issued to: its common name is one of its alternative names, and this node's
/// required name is missing.
pub fn foreign_node(credential: &CredentialState, inventory: &Inventory) -> Option<String> {
    let own = San::parse(&inventory.node.name.as_ref()?.value)?;
    let lacks_own = credential
        .missing_names()
        .iter()
        .any(|name| name.san == own);
    let cert = credential.cert().filter(|_| lacks_own)?;
    let name = cert.subject.common_name()?;
    let serves = San::parse(&name).is_some_and(|name| cert.sans.contains(&name));
    serves.then_some(name)
}

/// All faults of a CA's certificate and key.
pub fn of_authority(
    authority: &AuthorityState,
    now: Utc,
    renew_before: RenewBefore,
) -> Vec<Defect> {
    let cert = match &authority.chain {
        Observed::Absent => return vec![Defect::Missing],
        Observed::Unknown(why) => return vec![Defect::Unreadable(why.clone())],
        Observed::Present(chain) => &chain[0],
    };
    let mut defects = Vec::new();
    if !authority.external {
        defects = key_defects(&authority.key, authority.pairs());
    }
    let mut others = authority.chain.present().into_iter().flatten().skip(1);
    let flaw = cert.flaw_as_issuer();
    let flaw = flaw.or_else(|| others.find_map(Cert::flaw));
    defects.extend(flaw.map(Defect::Unreadable));
    defects.extend(validity(cert, now, renew_before));
    defects
}

/// The fault of the validity period.
pub fn validity(cert: &Cert, now: Utc, renew_before: RenewBefore) -> Option<Defect> {
    if now < cert.not_before {
        Some(Defect::NotYetValid(cert.not_before))
    } else if now > cert.not_after {
        Some(Defect::Expired(cert.not_after))
    } else if cert.not_after.since(now) < renew_before.seconds(cert.life()) {
        Some(Defect::Expiring(cert.not_after))
    } else {
        None
    }
}

/// A duration in its largest unit, for display: `35 days`, `23 h`, `12 min`, `9 s`.
pub fn span(seconds: i64) -> String {
    match seconds.abs() {
        s if s >= 2 * Utc::DAY => format!("{} days", s / Utc::DAY),
        s if s >= 3600 => format!("{} h", s / 3600),
        s if s >= 60 => format!("{} min", s / 60),
        s => format!("{s} s"),
    }
}

fn key_defects(key: &Observed<KeyFacts>, pairs: Option<bool>) -> Vec<Defect> {
    match (key, pairs) {
        (Observed::Absent, _) => vec![Defect::KeyMissing],
        (Observed::Unknown(why), _) => vec![Defect::KeyUnreadable(why.clone())],
        (_, Some(false)) => vec![Defect::KeyMismatch],
        _ => Vec::new(),
    }
}

/// Checks that a kubeconfig trusts the signing CA. If it trusts only the root above an intermediate CA, leaves need their
/// chain.
fn kubeconfig_defects(credential: &CredentialState, inventory: &Inventory) -> Vec<Defect> {
    let Some(kubeconfig) = &credential.kubeconfig else {
        return Vec::new();
    };
    // Who renews it also says whom it trusts.
    if credential.external {
        return Vec::new();
    }
    let Some(own) = inventory
        .authority(&credential.signer)
        .and_then(|a| a.chain.present())
    else {
        return Vec::new();
    };
    match &kubeconfig.ca {
        Observed::Present(trusted) if trusts(trusted, own, credential) => {
            let other = other_cas(trusted, own).next();
            Vec::from_iter(other.map(|ca| Defect::TrustsAnother(ca.label())))
        },
        _ => vec![Defect::TrustMismatch],
    }
}

/// The trusted CAs with another key than those in the CA's own file. Above an intermediate CA, a kubeconfig may trust only the root.
pub fn other_cas<'a>(trusted: &'a [Cert], own: &'a [Cert]) -> impl Iterator<Item = &'a Cert> {
    let is_root = own.first().is_some_and(Cert::self_issued);
    let is_own = |ca: &Cert| own.iter().any(|own| own.public_bits() == ca.public_bits());
    trusted.iter().filter(move |ca| is_root && !is_own(ca))
}

fn trusts(trusted: &[Cert], own: &[Cert], credential: &CredentialState) -> bool {
    let holds = |cert: &Cert| trusted.iter().any(|anchor| anchor.der == cert.der);
    let chained = credential
        .chain
        .present()
        .is_some_and(|chain| chain.len() > 1);
    holds(&own[0]) || (chained && own.iter().any(holds))
}

fn link_defect(credential: &CredentialState, inventory: &Inventory) -> Option<Defect> {
    let Placement::Pem { path, .. } = &credential.placement else {
        return None;
    };
    let entry = crate::node::location::Place::Entry(path.clone());
    let version = inventory.objects.get(&entry).and_then(Observed::present)?;
    version.link.is_none().then_some(Defect::LinkIsFile)
}

fn wanted_by_another(credential: &CredentialState, inventory: &Inventory) -> bool {
    inventory.credentials.iter().any(
        |other| matches!(&other.placement, Placement::Delegated { to, .. } if *to == credential.id),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_state_wins() {
        let at = Utc::from_unix(0);
        assert_eq!(
            status(&[Defect::Expired(at), Defect::KeyMismatch]),
            Status::Mismatch
        );
        assert_eq!(status(&[Defect::OutlivesIssuer(at)]), Status::Ok);
        assert_eq!(status(&[]), Status::Ok);
    }

    #[test]
    fn durations_have_one_unit() {
        assert_eq!(span(35 * Utc::DAY + 7), "35 days");
        assert_eq!(span(Utc::DAY), "24 h");
        assert_eq!(span(-61), "1 min");
    }
}

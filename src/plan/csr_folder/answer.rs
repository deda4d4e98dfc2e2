//! Checks whether an issued certificate is the one that was requested.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

use crate::diagnose::defect::RenewBefore;
use crate::pki::cert::Cert;
use crate::pki::chain;
use crate::pki::name::{Name, brief, printable, word};
use crate::pki::san::San;
use crate::pki::utc::Utc;
use crate::plan::csr_folder::Entry;

/// What is wrong with an answer. Its text follows the file's name.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Objection {
    /// It is a CA certificate.
    Authority,
    /// The common name is not the requested one.
    CommonName {
        /// In the certificate.
        have: Option<String>,
        /// In the request.
        want: Option<String>,
    },
    Expired(Utc),
    /// It expires within a day, or would have to be renewed at once: somebody may have kept it.
    EndsSoon(Utc),
    /// The groups are not the requested ones.
    Groups {
        /// In the certificate.
        have: Vec<String>,
        /// In the request.
        want: Vec<String>,
    },
    /// The CA certificate is not valid now, or an intermediate below it not for another day.
    Issuer {
        /// The subject of that certificate.
        subject: Name,
        /// Its first and its last second.
        validity: (Utc, Utc),
    },
    /// Kubernetes refuses what this CA signed, with the reason.
    IssuerRefused {
        /// The subject of that certificate.
        subject: Name,
        why: String,
    },
    /// An intermediate certificate is missing.
    LeafOnly {
        /// The subject of the missing certificate.
        issuer: Name,
    },
    /// Requested names are missing.
    Names(Vec<San>),
    /// It is not valid yet.
    NotYet(Utc),
    /// Another CA signed it.
    OtherAuthority {
        /// The CA that signed it.
        issuer: Name,
        /// The CA that this node trusts.
        want: Option<Name>,
    },
    /// It contains another public key than the request.
    OtherKey,
    /// Kubernetes refuses it, with the reason.
    Refused(String),
    /// Requested usages are missing.
    Usages(Vec<String>),
    Unreadable(Vec<String>),
}

/// Checks an answer, whose certificates may be in any order, against the request and the node's CA.
///
/// `trusted` is the content of the CA's file, the signing certificate first. `signed(cert, issuer)` tells whether the issuer's
/// key signed the certificate. Returns the certificates for the credential's file: the leaf, then the necessary intermediates,
/// without roots.
///
/// # Errors
///
/// All objections.
pub fn judge(
    certs: &[Cert],
    entry: &Entry,
    trusted: &[Cert],
    now: Utc,
    signed: &dyn Fn(&Cert, &Cert) -> bool,
) -> Result<Vec<Cert>, Vec<Objection>> {
    let Some(leaf) = leaf(certs, entry) else {
        return Err(vec![Objection::OtherKey]);
    };
    let mut objections = of_leaf(leaf, entry, now);
    match intermediates(leaf, certs, entry, trusted, now, signed) {
        Ok(intermediates) if objections.is_empty() => {
            Ok(std::iter::once(leaf.clone()).chain(intermediates).collect())
        },
        Ok(_) => Err(objections),
        Err(objection) => {
            objections.push(objection);
            Err(objections)
        },
    }
}

/// The certificate with the request's key; if there is none, the one that most resembles a leaf.
pub fn leaf<'a>(certs: &'a [Cert], entry: &Entry) -> Option<&'a Cert> {
    let own = certs.iter().find(|cert| entry.has_key_of(cert));
    own.or_else(|| certs.iter().find(|cert| !cert.is_ca))
        .or_else(|| certs.first())
}

fn of_leaf(leaf: &Cert, entry: &Entry, now: Utc) -> Vec<Objection> {
    let asks = &entry.asks;
    let mut found = Vec::new();
    if !entry.has_key_of(leaf) {
        found.push(Objection::OtherKey);
    }
    let (have, want) = (leaf.subject.common_name(), asks.common_name.clone());
    if have != want {
        found.push(Objection::CommonName { have, want });
    }
    let set = |groups: &[String]| groups.iter().cloned().collect::<BTreeSet<_>>();
    let have = leaf.subject.organizations();
    if set(&have) != set(&asks.groups) {
        let want = asks.groups.clone();
        found.push(Objection::Groups { have, want });
    }
    let carried = |name: &&San| leaf.sans.iter().any(|san| san.covers(name));
    let missing: Vec<San> = asks.sans.iter().filter(|n| !carried(n)).cloned().collect();
    if !missing.is_empty() {
        found.push(Objection::Names(missing));
    }
    let usages = missing_usages(leaf, entry);
    if !usages.is_empty() {
        found.push(Objection::Usages(usages));
    }
    if leaf.is_ca {
        found.push(Objection::Authority);
    }
    if !leaf.unreadable.is_empty() {
        found.push(Objection::Unreadable(leaf.unreadable.clone()));
    }
    found.extend(leaf.flaw().map(Objection::Refused));
    found.extend(of_time(leaf, now));
    found
}

/// The missing usages. Requires all requested extended usages, although a certificate without any is valid for all: a signer
/// that dropped them may have dropped other extensions. Of the key usages, TLS needs only `digitalSignature`.
fn missing_usages(leaf: &Cert, entry: &Entry) -> Vec<String> {
    let asks = &entry.asks;
    let extended = asks.extended_usages.iter();
    let mut missing: Vec<String> = extended
        .filter(|usage| !leaf.extended_usages.contains(usage))
        .cloned()
        .collect();
    let signs = "digitalSignature".to_owned();
    let restricted = !leaf.key_usages.is_empty() && !leaf.key_usages.contains(&signs);
    if restricted && asks.key_usages.contains(&signs) {
        missing.push(signs);
    }
    missing
}

/// How long an answer must last. Somebody may have kept an earlier one, or an earlier certificate of its issuer.
fn least(leaf: &Cert) -> i64 {
    RenewBefore::USUAL.seconds(leaf.life()).max(Utc::DAY)
}

fn of_time(leaf: &Cert, now: Utc) -> Option<Objection> {
    if now > leaf.not_after {
        Some(Objection::Expired(leaf.not_after))
    } else if now < leaf.not_before {
        Some(Objection::NotYet(leaf.not_before))
    } else if leaf.not_after < now.plus(least(leaf)) {
        Some(Objection::EndsSoon(leaf.not_after))
    } else {
        None
    }
}

/// The certificates to put after the leaf.
fn intermediates(
    leaf: &Cert,
    certs: &[Cert],
    entry: &Entry,
    trusted: &[Cert],
    now: Utc,
    signed: &dyn Fn(&Cert, &Cert) -> bool,
) -> Result<Vec<Cert>, Objection> {
    // Somebody may have added an earlier certificate of the same intermediate CA.
    let mut certs = certs.to_vec();
    certs.sort_by_key(|cert| (now < cert.not_before, Reverse(cert.not_after)));
    let way = chain::way(leaf, &certs, trusted, signed)
        .map_err(|end| no_chain(leaf, end, entry, trusted))?;
    let ends = way.between.iter().map(|ca| (ca, now.plus(least(leaf))));
    let mut ends = ends.chain([(&way.anchor, now)]);
    if let Some((bad, _)) = ends.find(|(ca, end)| *end > ca.not_after || now < ca.not_before) {
        return Err(Objection::Issuer {
            subject: bad.subject.clone(),
            validity: (bad.not_before, bad.not_after),
        });
    }
    let refused = |ca: &Cert| ca.flaw_as_issuer().or_else(|| ca.excludes(leaf));
    let mut issuers = way.between.iter().chain([&way.anchor]);
    if let Some((ca, why)) = issuers.find_map(|ca| Some((ca, refused(ca)?))) {
        let subject = ca.subject.clone();
        return Err(Objection::IssuerRefused { subject, why });
    }
    let mut intermediates: Vec<Cert> = way.between.iter().map(|cert| (*cert).clone()).collect();
    if entry.chain {
        // Clients of this file may trust only the root, so include the trusted intermediates, as the old file did.
        let mut link = way.anchor;
        while !link.self_issued() && !intermediates.contains(link) {
            intermediates.push(link.clone());
            let issuer = |by: &&Cert| by.subject == link.issuer && signed(link, by);
            match trusted.iter().find(issuer) {
                Some(next) => link = next,
                None => break,
            }
        }
    }
    Ok(intermediates)
}

/// Explains why no chain leads from `end` to a trusted CA.
fn no_chain(leaf: &Cert, end: &Cert, entry: &Entry, trusted: &[Cert]) -> Objection {
    let want = trusted.first().map(|ca| ca.subject.clone());
    let issuer = end.issuer.clone();
    let known = trusted.iter().any(|ca| ca.subject == issuer);
    // The old leaf had an intermediate, so assume that the new one has another intermediate, whose certificate is missing.
    let below = entry.chain || trusted.first().is_some_and(|ca| !ca.self_issued());
    if end == leaf && below && !known && !leaf.self_issued() {
        return Objection::LeafOnly { issuer };
    }
    Objection::OtherAuthority { issuer, want }
}

/// Follows the name of the answer's file.
impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |name: &Name| brief(&name.to_string());
        match self {
            Self::Authority => f.write_str("is a CA certificate (CA:TRUE)"),
            Self::CommonName { have, want } => {
                let (have, want) = (named(have.as_ref()), named(want.as_ref()));
                write!(f, "is for {have} (CN) instead of {want}")
            },
            Self::Expired(at) => write!(f, "expired at {at}"),
            Self::EndsSoon(at) => write!(f, "expires at {at}, and would be due at once"),
            Self::Groups { have, want } => {
                let (have, want) = (listed(have), listed(want));
                write!(f, "is in the groups (O) {have} instead of {want}")
            },
            Self::Issuer {
                subject,
                validity: (from, to),
            } => {
                write!(
                    f,
                    "was issued below {}, whose certificate is valid from {from} to {to}",
                    of(subject)
                )
            },
            Self::IssuerRefused { subject, why } => {
                write!(f, "was issued below {}, which {why}", of(subject))
            },
            Self::LeafOnly { issuer } => {
                write!(
                    f,
                    "contains only the leaf, but the certificate of its issuer {} is needed, too",
                    of(issuer)
                )
            },
            Self::Names(names) => {
                let names: Vec<String> = names.iter().map(ToString::to_string).collect();
                write!(f, "lacks the names {}", names.join(", "))
            },
            Self::NotYet(at) => write!(f, "is not valid before {at}"),
            Self::OtherAuthority { issuer, want } => {
                write!(f, "was signed by another CA, {}", of(issuer))?;
                match want {
                    // The names may differ in their encoding only.
                    Some(want) if want.to_string() == issuer.to_string() => {
                        f.write_str(", which has the same name as this node's CA")
                    },
                    Some(want) => write!(f, ", instead of {want}"),
                    None => Ok(()),
                }
            },
            Self::OtherKey => f.write_str("contains another public key than its request"),
            Self::Refused(why) => f.write_str(why),
            Self::Usages(usages) => {
                write!(f, "may not be used for {}", printable(&usages.join(", ")))
            },
            Self::Unreadable(ids) => write!(
                f,
                "has malformed extensions: {}",
                printable(&ids.join(", "))
            ),
        }
    }
}

impl Objection {
    pub fn hint(&self) -> &'static str {
        match self {
            Self::LeafOnly { .. } => "append the intermediate's certificate to the file",
            Self::OtherAuthority { .. } => {
                "have it signed by the CA that this node trusts; if an intermediate CA signed it, append that CA's certificate"
            },
            Self::OtherKey => {
                "have the request with the same name signed, or create new requests: rescue-kit csr generate"
            },
            Self::NotYet(_) => "check the clock here and where it was signed",
            Self::Issuer { .. } => "renew the CA first",
            Self::IssuerRefused { .. } => {
                "bring that CA's certificate again, which may have been changed on the way, or take another CA"
            },
            Self::Names(_) | Self::Usages(_) => {
                "have it signed with the extensions of the request: rescue-kit explain RK0801"
            },
            _ => {
                "have the request signed again, with all that it requests: `csr sign` needs --again for that"
            },
        }
    }
}

fn named(name: Option<&String>) -> String {
    name.map_or_else(|| "no name".to_owned(), |name| format!("`{}`", brief(name)))
}

fn listed(groups: &[String]) -> String {
    if groups.is_empty() {
        return "none".to_owned();
    }
    let shown: Vec<String> = groups.iter().map(|group| word(group)).collect();
    format!("`{}`", shown.join("`, `"))
}

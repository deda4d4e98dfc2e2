//! Finds out how far a CA rotation has progressed on a node.
//!
//! The certificates in the CA's file, the key beside it and the issuers of the leaves show it: if
//! the file contains two CAs, both are trusted, and the one whose key is here signs.

use serde::Serialize;

use crate::node::inventory::{AuthorityState, CredentialState, Inventory};
use crate::pki::cert::Cert;
use crate::pki::digest::Digest;

/// The certificates in a CA's file, split into the signing CA and the others.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Generations<'a> {
    /// The signing certificate, or the first one if there is no key, then its issuers.
    pub signing: Vec<&'a Cert>,
    /// The other CA's certificates: the new or the former one.
    pub other: Vec<&'a Cert>,
    new_key: Option<Digest>,
}

/// The phase of a rotation on a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Position {
    /// There is only one CA.
    Settled,
    /// The older CA signs; the younger one is trusted, too.
    Trusted,
    /// The younger CA signs; the older one is still trusted.
    Signing,
}

impl<'a> Generations<'a> {
    /// `None` if the CA's file cannot be read.
    pub fn of(authority: &'a AuthorityState) -> Option<Self> {
        let chain = authority.chain.present()?;
        let mut signing = vec![chain.first()?];
        // Follow the issuers from an intermediate CA up to its root. The former CA may have signed the new one.
        while let Some(last) = signing.last()
            && !last.self_issued()
            && let Some(above) = chain.iter().find(|cert| cert.subject == last.issuer)
            && !signing.contains(&above)
            && authority.old_key != Some(above.key_digest())
        {
            signing.push(above);
        }
        let other = chain.iter().filter(|cert| !signing.contains(cert));
        Some(Self {
            other: other.collect(),
            signing,
            new_key: authority.new_key,
        })
    }

    /// Whether [`Self::position`] may take the former CA for the new one. `ca rotate begin` keeps the subject and gives a later date; a
    /// company's CA can be older than the cluster's.
    pub fn is_uncertain(&self) -> bool {
        let is_renamed = |other: &&Cert| other.subject != self.signing[0].subject;
        self.new_key.is_none() && self.other.iter().any(is_renamed)
    }

    /// The phase that the certificates show. Unless a run on this node added the new CA, it is the one whose certificate begins later.
    pub fn position(&self) -> Position {
        let begins = |certs: &[&Cert]| certs.iter().map(|cert| cert.not_before).max();
        let is_other_new = match self.new_key {
            Some(new) => self.signing.iter().all(|cert| cert.key_digest() != new),
            None => begins(&self.other) > begins(&self.signing),
        };
        match self.other.is_empty() {
            true => Position::Settled,
            false if is_other_new => Position::Trusted,
            false => Position::Signing,
        }
    }
}

/// Whether a leaf's chain ends at the key of one of these certificates.
pub fn is_of(leaf: &CredentialState, certs: &[&Cert]) -> bool {
    let is_its = |cert: &&Cert| leaf.anchor == Some(cert.key_digest());
    certs.iter().any(is_its)
}

/// The leaves of a CA that none of these certificates signed.
pub fn leaves_of_other_cas<'a>(
    authority: &'a AuthorityState,
    certs: &'a [&Cert],
    inventory: &'a Inventory,
) -> impl Iterator<Item = &'a CredentialState> {
    let leaves = inventory.credentials.iter();
    leaves.filter(move |leaf| {
        authority.is(&leaf.signer) && leaf.cert().is_some() && !is_of(leaf, certs)
    })
}

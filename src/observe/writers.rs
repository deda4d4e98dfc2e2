//! Compares who can change two files. An account such as that of etcd can put any public certificate into its files, so what they contain
//! must not decide about the files of others.

use std::path::Path;

use crate::host::fs::{Disk, Rights};
use crate::node::inventory::{AuthorityState, CredentialState};
use crate::pki::crypto;

#[derive(Clone, Copy)]
pub(super) struct Writers<'a> {
    pub(super) disk: &'a Disk,
    /// The owner of the layout's anchor, who counts as root.
    pub(super) owner: u32,
}

impl Writers<'_> {
    fn of(self, path: &Path) -> Option<Rights> {
        self.disk.rights_at(path, self.owner).ok()
    }

    /// Whether another account than root can change or create a file.
    fn has_other(self, path: &Path) -> bool {
        matches!(self.of(path), Some(Rights::User { .. }))
    }

    /// Whether the account that can change the first file, if there is one, can also change the second.
    pub(super) fn decides(self, first: &Path, second: &Path) -> bool {
        self.of(first)
            .is_some_and(|rights| rights == Rights::Own || Some(rights) == self.of(second))
    }

    /// Whether a file that holds the certificate of this CA counts as its copy.
    pub(super) fn may_claim(self, ca: &AuthorityState, file: &Path) -> bool {
        ca.pairs() == Some(true) || self.decides(&ca.cert_path, file)
    }

    /// Whether another account may have made the certificate of a CA, or prepared the place of its missing key.
    pub(super) fn may_have_planted(self, ca: &AuthorityState) -> bool {
        match ca.cert().filter(|_| ca.pairs() == Some(true)) {
            None => self.has_other(&ca.key_path),
            // Everybody can put the CA's public key into a certificate.
            Some(cert) => {
                cert.self_issued()
                    && self.has_other(&ca.cert_path)
                    && crypto::verify(cert, cert).is_err()
            },
        }
    }

    /// Whether an account without the CA's key may have chosen the subject and the names of a certificate.
    pub(super) fn may_be_planted(
        self,
        leaf: &CredentialState,
        ca: &AuthorityState,
        key_owner: Option<u32>,
    ) -> bool {
        let key = ca.key.present();
        let is_signed = leaf
            .anchor
            .is_some_and(|anchor| key.is_none_or(|key| key.public == anchor));
        if leaf.cert().is_none() || is_signed && leaf.pairs() == Some(true) {
            return false;
        }
        let file = leaf
            .files()
            .map_or_else(|| leaf.path().as_path(), |(cert, _)| cert);
        let has_key = |uid| key.is_some() && key_owner == Some(uid);
        matches!(self.of(file), Some(Rights::User { uid, .. }) if !has_key(uid))
    }
}

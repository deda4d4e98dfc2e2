//! Lists the files that get a newly issued certificate and key, in the order in which they are written.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::node::inventory::{CredentialState, Inventory, Placement};
use crate::node::location::{Observed, Place};
use crate::node::passwd::FIRST_USER;
use crate::node::profile::Profile;
use crate::pki::utc::Utc;
use crate::plan::recipe;
use crate::plan::step::{KeyPlan, Slot, Source, Stage};

/// A file replacement that has no step id yet.
#[derive(Clone)]
pub(super) struct Replacement {
    pub(super) at: Place,
    pub(super) parts: Vec<(Slot, Source)>,
    /// Permission bits if the file is created.
    pub(super) mode: u32,
    pub(super) why: &'static str,
}

/// A credential, and the stage step that issues its new certificate.
pub(super) struct Issued<'a> {
    pub(super) credential: &'a CredentialState,
    pub(super) stage: &'a Stage,
    pub(super) inventory: &'a Inventory,
    pub(super) profile: &'a Profile,
    /// Whether its kubeconfig trusts another CA.
    pub(super) mistrusts: bool,
}

impl Replacement {
    /// Replaces a kubeconfig's CA certificates with those in the CA's own file.
    pub(super) fn trust(kubeconfig: &Path, authority: &str) -> Self {
        let bundle = Source::Bundle(vec![authority.to_owned()]);
        Self::file(
            kubeconfig,
            vec![(Slot::Trust, bundle)],
            0o600,
            "the node's own CA",
        )
    }

    pub(super) fn file(
        path: &Path,
        parts: Vec<(Slot, Source)>,
        mode: u32,
        why: &'static str,
    ) -> Self {
        Self {
            at: Place::File(path.to_path_buf()),
            parts,
            mode,
            why,
        }
    }

    fn entry(path: &Path, part: (Slot, Source), mode: u32, why: &'static str) -> Self {
        Self {
            at: Place::Entry(path.to_path_buf()),
            parts: vec![part],
            mode,
            why,
        }
    }
}

impl Issued<'_> {
    /// The replacements for the credential: a key before its certificate, a file before the link to it.
    pub(super) fn replacements(&self) -> Vec<Replacement> {
        match &self.credential.placement {
            Placement::Delegated { .. } => Vec::new(),
            Placement::Embedded { kubeconfig } => vec![self.embedded(kubeconfig)],
            Placement::Pair { cert, key } => self.pair(cert, key, 1),
            Placement::Referenced { cert, key, .. } if cert == key => {
                let part = (Slot::Pem, self.staged());
                vec![Replacement::file(
                    cert,
                    vec![part],
                    self.mode(0),
                    "new certificate and key",
                )]
            },
            Placement::Referenced {
                kubeconfig,
                cert,
                key,
            } => {
                let mut all = self.pair(cert, key, 0);
                if self.mistrusts {
                    all.push(Replacement::trust(kubeconfig, &self.credential.signer));
                }
                all
            },
            Placement::Pem { path, link } => self.versioned(path, link),
        }
    }

    fn embedded(&self, kubeconfig: &Path) -> Replacement {
        let seen = self.inventory.version(kubeconfig);
        let blank = seen.is_none_or(|version| version.size == 0);
        let mut parts = Vec::new();
        if blank {
            parts.extend(recipe::blank(
                self.credential,
                self.stage,
                self.inventory,
                self.profile,
            ));
        }
        parts.push((Slot::ClientCert, self.staged()));
        if self.writes_key() {
            parts.push((Slot::ClientKey, self.staged()));
        }
        if self.mistrusts || blank {
            let bundle = Source::Bundle(vec![self.credential.signer.clone()]);
            parts.push((Slot::Trust, bundle));
        }
        Replacement::file(kubeconfig, parts, self.mode(0), "new credential")
    }

    fn pair(&self, cert: &Path, key: &Path, key_mode: usize) -> Vec<Replacement> {
        let mut all = Vec::new();
        if self.writes_key() {
            let part = (Slot::Key, self.staged());
            let why = if self.reuses() {
                "the old key, written again"
            } else {
                "new key"
            };
            all.push(Replacement::file(key, vec![part], self.mode(key_mode), why));
        }
        let part = (Slot::Cert, self.staged());
        all.push(Replacement::file(
            cert,
            vec![part],
            self.mode(0),
            "new certificate",
        ));
        all
    }

    fn versioned(&self, path: &Path, link: &str) -> Vec<Replacement> {
        let target = path.with_file_name(free_name(self.credential, link, self.inventory.at));
        let entry = Place::Entry(path.to_path_buf());
        let old = self
            .inventory
            .objects
            .get(&entry)
            .and_then(Observed::present);
        let old = old.and_then(|version| version.link.as_deref());
        let link = Source::Link(link_text(old, &target));
        let part = (Slot::Pem, self.staged());
        vec![
            Replacement::entry(&target, part, self.mode(0), "new certificate and key"),
            Replacement::entry(path, (Slot::Entry, link), 0o777, "link to the new file"),
        ]
    }

    /// The owner of files that are created. A component that does not run as root must be able to read its key.
    pub(super) fn owner(&self) -> Option<(u32, u32)> {
        let readers = self.profile.consumer.iter().filter(|consumer| {
            let mut sharing = self.inventory.sharing(self.credential);
            sharing.any(|one| consumer.uses.contains_key(&one.id))
        });
        let users = readers.filter_map(|consumer| self.inventory.facts.user_of(&consumer.id));
        let users = users.filter(|uid| ![0, u32::MAX].contains(uid));
        let users: BTreeSet<u32> = users.collect();
        match (self.inventory.owner, users.first()) {
            (Some((..FIRST_USER, gid)), Some(uid))
                if users.len() == 1 && !self.inventory.is_unprivileged =>
            {
                Some((*uid, gid))
            },
            (owner, _) => owner,
        }
    }

    fn staged(&self) -> Source {
        Source::Staged(self.stage.id)
    }

    pub(super) fn reuses(&self) -> bool {
        self.stage.recipe.key == KeyPlan::Reuse
    }

    pub(super) fn writes_key(&self) -> bool {
        !self.reuses() || self.credential.is_key_odd
    }

    /// The profile's permission bits for the credential's first or second file.
    fn mode(&self, index: usize) -> u32 {
        let rule = self.profile.credential.get(&self.credential.id);
        rule.and_then(|rule| rule.create.mode.get(index))
            .copied()
            .unwrap_or(0o600)
    }
}

/// The name of a new certificate file of the kubelet: contains the first second from `at` on that no existing name contains.
fn free_name(credential: &CredentialState, link: &str, at: Utc) -> String {
    let name = |second: i64| link.replace("{stamp}", &at.plus(second).kubelet_stamp());
    let free = |name: &String| !credential.taken.contains(name);
    let seconds = 0..=i64::try_from(credential.taken.len()).unwrap_or(0);
    seconds.map(name).find(free).unwrap_or_else(|| name(0))
}

/// The new target of the link: relative if the old one was, otherwise absolute, as the kubelet writes it.
fn link_text(old: Option<&Path>, target: &Path) -> PathBuf {
    match (old, target.file_name()) {
        (Some(old), Some(name)) if old.is_relative() => name.into(),
        _ => target.to_path_buf(),
    }
}

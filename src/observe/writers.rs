//! Compares who can change two files. An account such as that of etcd can put any public certificate into its files, so what they contain
//! must not decide about the files of others.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use crate::host::fs::rights::{NOBODY, OfRoot};
use crate::host::fs::{Disk, Rights};
use crate::node::facts::Facts;
use crate::node::inventory::{AuthorityState, Chosen, CredentialState, Placement};
use crate::node::profile::{Consumer, ETCD_CAS, Profile, Role, source};
use crate::observe::reader::Reader;
use crate::pki::cert::Cert;
use crate::pki::crypto;
use crate::pki::name::Name;

#[derive(Clone, Copy)]
pub(super) struct Writers<'a> {
    pub(super) disk: &'a Disk,
    /// The owner of the layout's anchor, who counts as root.
    pub(super) owner: u32,
    pub(super) known: &'a OfRoot,
}

impl Writers<'_> {
    fn of(self, path: &Path) -> Option<Rights> {
        self.disk.rights_knowing(path, self.owner, self.known).ok()
    }

    /// Whether another account than root can change or create a file.
    pub(super) fn has_other(self, path: &Path) -> bool {
        matches!(self.of(path), Some(Rights::User { .. }))
    }

    /// Whether only root can change the file of a certificate.
    pub(super) fn is_roots(self, leaf: &CredentialState) -> bool {
        !self.has_other(cert_file(leaf))
    }

    /// Whether the account that can change the first file, if there is one, can also change the second.
    pub(super) fn decides(self, first: &Path, second: &Path) -> bool {
        self.of(first).is_some_and(|rights| {
            rights == Rights::Own
                || self
                    .of(second)
                    .is_some_and(|other| rights.are_of_same(other))
        })
    }

    /// Whether a run may read and replace a file because this kubeconfig or configuration names it.
    pub(super) fn may_name(self, naming: &Path, file: &Path) -> bool {
        // A path that begins in a directory of that account can end in any other.
        let stays = || {
            let mut parts = file.ancestors();
            let real = parts.find_map(|part| {
                Some(
                    self.disk
                        .real_path(part)
                        .ok()??
                        .join(file.strip_prefix(part).ok()?),
                )
            });
            file.components().all(|part| part != Component::ParentDir)
                && !self.disk.passes_processes(file)
                && real.is_some_and(|real| self.decides(naming, &real))
        };
        self.of(naming) == Some(Rights::Own) || self.decides(naming, file) && stays()
    }

    /// The configuration files by which another account can choose one of the `known` files although it cannot change that.
    pub(super) fn changeable(
        self,
        reader: &Reader,
        known: &[PathBuf],
        facts: &Facts,
    ) -> Vec<(PathBuf, PathBuf)> {
        let mut changeable = reader.changeable.take();
        for (config, prefix) in reader.configurations.take() {
            let named = facts.iter().filter(|(key, _)| key.starts_with(&prefix));
            let named = named
                .flat_map(|(_, values)| values)
                .map(|fact| PathBuf::from(&fact.value));
            let used: Vec<PathBuf> = named
                .filter(|file| file.is_absolute() && known.contains(file))
                .collect();
            if !used.is_empty()
                && self.has_other(&config)
                && let Some(file) = used.iter().find(|file| !self.may_name(&config, file))
            {
                changeable.push((config, file.clone()));
            }
        }
        changeable
    }

    /// Whether the files of a credential that only flags name may say which CA renews it. Everybody can copy a certificate, and a user may
    /// have an expired one with its key.
    pub(super) fn may_choose_ca(self, leaf: &CredentialState) -> bool {
        let files = leaf.files().map(<[&Path; 2]>::from).into_iter().flatten();
        files.chain([leaf.path().as_path()]).all(|file| {
            self.of(file).is_some_and(|rights| {
                rights == Rights::Own || !rights.are_of_user() && leaf.pairs() == Some(true)
            })
        })
    }

    /// Whether a file that holds the certificate of this CA counts as its copy.
    pub(super) fn may_claim(self, ca: &AuthorityState, file: &Path) -> bool {
        ca.pairs() == Some(true) || self.decides(&ca.cert_path, file)
    }

    /// Whether another account may have made the certificate of a CA, or prepared the place of its missing key.
    pub(super) fn may_have_planted(self, ca: &AuthorityState) -> bool {
        match ca.cert().filter(|_| ca.pairs() == Some(true)) {
            None => self.has_other(&ca.key_path),
            // Everybody can put the CA's public key into a certificate, and a tenant can change his Secrets.
            Some(cert) => {
                cert.self_issued()
                    && (self.disk.has_secrets() || self.has_other(&ca.cert_path))
                    && !crypto::has_signed_ca(cert, cert)
            },
        }
    }

    /// Whether an account without the CA's key may have chosen the subject and the names of a certificate.
    pub(super) fn may_be_planted(
        self,
        leaf: &CredentialState,
        ca: &AuthorityState,
        key_owner: Option<u32>,
        (profile, facts): (&Profile, &Facts),
    ) -> bool {
        let Some(cert) = leaf.cert() else {
            return false;
        };
        // A management cluster can give the right to change a single Secret.
        if self.disk.has_secrets() {
            // With the layout's subject, it is this Secret's own certificate, whose key was lost.
            let fits = source::is_subject(&cert.subject, &leaf.id, profile, facts);
            let is_own = is_proved(leaf, ca) || is_signed(leaf, ca) && fits;
            // With other usages, the subject of a mere server would become a login.
            (!is_own || leaf.flaw.is_some()) && cert_file(leaf).parent() != ca.key_path.parent()
        } else {
            !is_proved(leaf, ca) && self.file_of_account(leaf, ca, key_owner).is_some()
        }
    }

    /// Whether an account that has no claim to a key may have put any file in its place, and so chosen the owner of the next one. `ids` are
    /// the credentials in that file.
    pub(super) fn may_have_planted_key(
        self,
        (leaf, ids): (&CredentialState, &[String]),
        ca: &AuthorityState,
        (profile, facts): (&Profile, &Facts),
    ) -> bool {
        let key = leaf.placement.key_path();
        let Some(rights @ Rights::User { uid, .. }) = self.of(key) else {
            return false;
        };
        let components = profile.consumer.iter();
        let mut running = components.filter(|one| facts.user_of(&one.id) == Some(uid));
        let is_user = rights.are_of_user() && running.clone().next().is_none();
        let is_admin = ids.iter().any(|id| profile.admin.contains(id));
        let of_etcd = ids.iter().all(|id| is_of_etcd(id, profile));
        let is_own = if is_admin || is_user && !of_etcd {
            // The holder of an intermediate CA can sign what Kubernetes refuses.
            is_proved(leaf, ca) && leaf.intermediates.is_empty()
        } else {
            // A service also keeps the key of what another trusted CA signed for it. A company's intermediate CA has its own subjects.
            let fits = |cert: &Cert| source::is_subject(&cert.subject, &leaf.id, profile, facts);
            let is_for_it =
                of_etcd || !leaf.intermediates.is_empty() || leaf.cert().is_some_and(fits);
            let is_trusted = leaf.anchor.is_some() && leaf.pairs() == Some(true);
            is_proved(leaf, ca) || !is_user && is_trusted && is_for_it
        };
        if is_own {
            return false;
        }
        let reads = |one: &Consumer| ids.iter().any(|id| one.uses.contains_key(id));
        let is_reader = running.any(reads);
        // Not every node says as whom etcd runs. Installers also give its account the directory of its CA, with the keys of its clients.
        let keeps_etcd = !is_user
            && of_etcd
            && (profile.with_role(Role::Etcd).is_some_and(reads)
                || self.decides(key, &ca.cert_path));
        if is_reader || keeps_etcd {
            // `rights` names only the first account on the path; a second one may follow. A system group counts as that of the service.
            let is_second = |other: Rights| match other {
                Rights::User { uid: NOBODY, .. } => other.are_of_user(),
                Rights::User { uid, .. } => uid != self.owner,
                Rights::Own => false,
            };
            return self.writers_of_directories(key, uid).any(is_second);
        }
        let is_embedded = matches!(leaf.placement, Placement::Embedded { .. });
        // If only root can change the directory, root has given the file to that account.
        let mut others = self.writers_of_directories(key, self.owner);
        (is_user || is_admin) && !is_embedded || others.any(|rights| rights != Rights::Own)
    }

    /// Who, besides root, the layout's owner and `trusted`, can change the directory of a path, and that of the file to which it leads.
    fn writers_of_directories(self, file: &Path, trusted: u32) -> impl Iterator<Item = Rights> {
        let real = self.disk.real_path(file).unwrap_or_default();
        let trusted = [trusted, self.owner];
        let rights = |file: &Path| {
            self.disk
                .rights_to_add_besides(file.parent()?, trusted)
                .ok()
        };
        let both = [rights(file), real.as_deref().and_then(rights)];
        both.into_iter().map(|one| one.unwrap_or(Rights::ANYBODY))
    }

    /// The link or kubeconfig by which another account may have joined credentials, so that one certificate gets the groups and names of all.
    pub(super) fn joined(
        self,
        group: &[&CredentialState],
        (profile, facts): (&Profile, &Facts),
    ) -> Option<Chosen> {
        if group.len() < 2 || group.iter().all(|leaf| is_of_etcd(&leaf.id, profile)) {
            return None;
        }
        // An account as which the components of all these credentials run can read their keys anyway.
        let has_all = |uid| {
            group.iter().all(|leaf| {
                let mut readers = profile
                    .consumer
                    .iter()
                    .filter(|one| one.uses.contains_key(&leaf.id));
                readers.any(|one| facts.user_of(&one.id) == Some(uid))
            })
        };
        let is_foreign = |rights| matches!(rights, Rights::User { uid, .. } if !has_all(uid));
        let files: BTreeSet<&Path> = group.iter().map(|leaf| cert_file(leaf)).collect();
        let mut links = files.iter().copied().filter(|_| files.len() > 1);
        let link = links.find(|file| {
            self.writers_of_directories(file, self.owner)
                .any(is_foreign)
        });
        let mut kubeconfigs = group
            .iter()
            .filter_map(|leaf| Some(leaf.kubeconfig.as_ref()?.path.as_path()));
        let file =
            link.or_else(|| kubeconfigs.find(|file| self.of(file).is_some_and(is_foreign)))?;
        Some(Chosen::Link(file.to_path_buf()))
    }

    /// Whether such an account may have put there what the CA signed for somebody else.
    pub(super) fn borrowed(
        self,
        leaf: &CredentialState,
        ca: &AuthorityState,
        key_owner: Option<u32>,
        (profile, facts, all): (&Profile, &Facts, &[AuthorityState]),
    ) -> Option<Chosen> {
        let subject = &leaf.cert().filter(|_| is_proved(leaf, ca))?.subject;
        if source::is_subject(subject, &leaf.id, profile, facts)
            || opens_only_etcd(subject, ca, all)
        {
            return None;
        }
        let file = self.file_of_account(leaf, ca, key_owner)?;
        Some(Chosen::Subject(file.to_path_buf()))
    }

    /// The file of a certificate, if an account without the CA's key can change it.
    fn file_of_account<'a>(
        self,
        leaf: &'a CredentialState,
        ca: &AuthorityState,
        key_owner: Option<u32>,
    ) -> Option<&'a Path> {
        let file = cert_file(leaf);
        let has_key = |uid| ca.key.present().is_some() && key_owner == Some(uid);
        matches!(self.of(file), Some(Rights::User { uid, .. }) if !has_key(uid)).then_some(file)
    }

    /// How another account may have asked for a certificate that is no mere renewal.
    pub(super) fn chosen(
        self,
        leaf: &CredentialState,
        ca: &AuthorityState,
        reader: &Reader,
        profile: &Profile,
    ) -> Option<Chosen> {
        let mut names = leaf.wanted.iter();
        let has = |cert: &Cert| names.all(|name| cert.sans.iter().any(|san| san.covers(&name.san)));
        if is_proved(leaf, ca) && leaf.flaw.is_none() && leaf.cert().is_some_and(has) {
            return None;
        }
        // A new key gets the owner and mode of the file that is there.
        let key = leaf
            .files()
            .map_or_else(|| leaf.path().as_path(), |(_, key)| key);
        if reader.as_read(key).is_some()
            && let Some(place) = self.shared_directory(key)
        {
            return Some(Chosen::Place(place));
        }
        let key_owner = reader
            .as_read(&ca.key_path)
            .filter(|_| ca.pairs() == Some(true));
        let key_owner = key_owner.map(|(uid, _)| uid);
        let configurations = reader.configurations.borrow();
        let mut of_users = configurations.iter().filter(|(_, prefix)| {
            let mut users = profile
                .consumer
                .iter()
                .filter(|one| one.uses.contains_key(&leaf.id));
            users.any(|user| *prefix == format!("flag:{}:", user.id))
        });
        let is_of_other = |file| {
            reader.as_read(file).is_some()
                && matches!(self.of(file), Some(Rights::User { uid, .. }) if Some(uid) != key_owner)
        };
        let (file, _) = of_users.find(|(file, _)| is_of_other(file))?;
        Some(Chosen::Configuration(file.clone()))
    }

    /// The first directory on a path in which everybody, or a group of users, can make files. Owners prove nothing there: a user can
    /// move a file of root's from his home to it.
    fn shared_directory(self, file: &Path) -> Option<PathBuf> {
        let is_shared = |directory: &&Path| {
            let rights = self.disk.rights_to_add(directory, self.owner);
            rights.is_ok_and(|rights| {
                matches!(rights, Rights::User { uid: NOBODY, .. }) && rights.are_of_user()
            })
        };
        // A link of root's can lead there, too.
        let real = self
            .disk
            .real_path(file)
            .unwrap_or_default()
            .unwrap_or_default();
        let above = real.ancestors().skip(1).chain(file.ancestors().skip(1));
        above.filter(is_shared).last().map(Path::to_path_buf)
    }
}

/// Whether, by the layout, a CA of etcd signs this credential.
fn is_of_etcd(id: &str, profile: &Profile) -> bool {
    let rule = profile.credential.get(id);
    rule.is_some_and(|rule| ETCD_CAS.contains(&rule.signer.as_str()))
}

fn cert_file(leaf: &CredentialState) -> &Path {
    leaf.files()
        .map_or_else(|| leaf.path().as_path(), |(cert, _)| cert)
}

/// Whether a subject logs in nowhere but at etcd. Installers choose their own subjects there. The users and groups of Kubernetes have a colon.
fn opens_only_etcd(subject: &Name, ca: &AuthorityState, all: &[AuthorityState]) -> bool {
    let mut names = subject
        .organizations()
        .into_iter()
        .chain(subject.common_name());
    ca.signs_only_for_etcd(all) && !names.any(|name| name.contains(':'))
}

/// Whether the CA signed a certificate, and its key is there.
fn is_proved(leaf: &CredentialState, ca: &AuthorityState) -> bool {
    is_signed(leaf, ca) && leaf.pairs() == Some(true)
}

/// Whether the CA signed a certificate as a leaf. The holder of an intermediate CA also has a certificate of that CA, with its key.
fn is_signed(leaf: &CredentialState, ca: &AuthorityState) -> bool {
    let key = ca.key.present();
    leaf.anchor.is_some()
        && leaf.cert().is_some_and(|cert| !cert.is_ca)
        && key.is_none_or(|key| leaf.is_signed_by(key.public))
}

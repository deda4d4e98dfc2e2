//! The inventory: what `observe` found on a node at one moment. Parts may be unknown.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::node::facts::{Fact, Facts};
use crate::node::kubeconfig::{Kubeconfig, KubeconfigError, Material};
use crate::node::live_state::Live;
use crate::node::location::{Meta, Observed, Place, Version};
use crate::node::profile::ETCD_CAS;
use crate::pki::cert::{Cert, CertError};
use crate::pki::digest::Digest;
use crate::pki::key::{KeyAlgorithm, KeyError, KeyForm, PrivateKey};
use crate::pki::san::San;
use crate::pki::utc::Utc;

/// The state of a node's PKI. Contains no secret: of a private key only the digest of its public key.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Inventory {
    /// The name of the profile that was used.
    pub profile: String,
    pub node: Node,
    /// Whether the files belong to this running system or to a disk or copy.
    pub scope: Scope,
    /// The time at which certificates are judged.
    pub at: Utc,
    /// Evidence for the true time.
    pub clock: ClockFacts,
    /// What manifests, flags and files configure.
    pub facts: Facts,
    /// Every file that was read, with its version.
    pub objects: BTreeMap<Place, Observed<Version>>,
    /// The owner of the profile's anchor directory, which all files should have.
    pub owner: Option<(u32, u32)>,
    /// Whether rescue-kit runs without root's rights, and so cannot give files away.
    #[serde(skip)]
    pub is_unprivileged: bool,
    pub authorities: Vec<AuthorityState>,
    /// Leaf certificates, in the profile's order.
    pub credentials: Vec<CredentialState>,
    /// Key pairs without a certificate, such as that for service-account tokens.
    pub key_pairs: Vec<KeyPairState>,
    /// Certificates that the profile does not list, sorted by path.
    pub found: Vec<Found>,
    /// The keys that rotations on this node have dropped; only where the copies of CAs in the API are looked at.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_keys: Vec<Digest>,
    /// Likewise the keys that were trusted until a rollback. Unlike those, they may be trusted again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withdrawn_keys: Vec<Digest>,
    /// The running processes; only for a live system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live: Option<Live>,
}

/// The digests of the public keys in the file of a CA or key pair, before and after a phase of a rotation.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct KeyChange {
    pub before: Vec<Digest>,
    pub after: Vec<Digest>,
    /// The digests of the certificates that the operator gave for the new CA.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub given: Vec<Digest>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped: Option<DroppedCa>,
}

/// An intermediate CA that left the file while its issuer stayed. A client can send such a CA along with its certificate.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct DroppedCa {
    /// The digest of the issuer's key.
    pub issuer: Digest,
    pub not_after: Utc,
}

/// What the runs of a node have changed, oldest first.
#[derive(Debug, Default)]
pub struct Rotations {
    pub done: Vec<KeyChange>,
    pub undone: Vec<KeyChange>,
}

impl KeyChange {
    pub fn added(&self) -> impl Iterator<Item = Digest> {
        self.after
            .iter()
            .filter(|key| !self.before.contains(key))
            .copied()
    }

    pub fn removed(&self) -> impl Iterator<Item = Digest> {
        self.before
            .iter()
            .filter(|key| !self.after.contains(key))
            .copied()
    }
}

/// How another account could get more from a new certificate than it has with the present one.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Chosen {
    /// It can change this file, which says the subject, the names and the CA.
    Configuration(PathBuf),
    /// It can change this link or kubeconfig, which joins the certificate with that of another credential.
    Link(PathBuf),
    /// It may have made the files, because they are in this shared directory, such as `/tmp`.
    Place(PathBuf),
    /// It can change this file, whose subject is not the layout's. It could have kept an expired certificate of somebody else, with its key.
    Subject(PathBuf),
}

/// The identity of a node.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Node {
    /// The Kubernetes node name, and where it was read.
    pub name: Option<Fact>,
    /// The digest of the machine-id or, without one, of hostname and CA key. Identifies the node without revealing its
    /// machine-id.
    pub id: Digest,
}

/// Whose files these are.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// Files below another root: no process is probed or restarted.
    Files,
    /// This running system.
    Live,
    /// Secrets of a control plane, in a management cluster or exported from it.
    Secrets,
    /// This running system, while its etcd cluster has no quorum: other members need a rescue too.
    Local,
}

/// What the true time is derived from.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ClockFacts {
    /// The system clock.
    pub system: Utc,
    /// The time that the operator gave with `--now`.
    pub stated: Option<Utc>,
    /// Times that have certainly passed, newest first.
    pub witnesses: Vec<Witness>,
    /// The hardware clock, for a live system.
    pub hardware: Option<Utc>,
}

/// A time that has certainly passed, such as the modification time of a file.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Witness {
    pub at: Utc,
    /// Where the time comes from, such as `modification time of /etc/kubernetes/pki/ca.crt`.
    pub source: String,
    /// Whether the time is a certificate's `notBefore`, which the clock of the CA's machine set.
    pub certificate: bool,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct AuthorityState {
    /// The id in the profile.
    pub id: String,
    pub cert_path: PathBuf,
    pub key_path: PathBuf,
    /// The CA certificate, then the others of its file.
    pub chain: Observed<Vec<Cert>>,
    pub key: Observed<KeyFacts>,
    /// Why Kubernetes does not read the key, although rescue-kit can sign with it, as a predicate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_flaw: Option<String>,
    /// The CA is run elsewhere, so its key is not expected on this node.
    pub external: bool,
    /// Another account can change the certificate or the place of the key, and no key here shows that the certificate is the CA's own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_planted: bool,
    /// Other files with the CA's certificate, named by flags or kubeconfigs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<PathBuf>,
    /// Those of the copies that must not hold a second certificate during a rotation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signing: Vec<PathBuf>,
    /// Files that hold several certificates, although the controller manager signs with them: it exits unless there is one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub crowded: Vec<PathBuf>,
    /// A component, its flag for tokens and the path in that flag, if the path leads to a file of this CA's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_flag: Option<(String, String, PathBuf)>,
    /// Copies of the key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<PathBuf>,
    /// Other ids in the profile that lead to the same CA.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// The new key of an unfinished rotation, if a run on this node added it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_key: Option<Digest>,
    /// The key that signed before that run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_key: Option<Digest>,
    /// The digests of the certificates that the operator gave in the last phase trust that added one of the file's keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub given: Vec<Digest>,
    /// Keys that the last phase of a rotation left in the file, and that are gone although no run dropped them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vanished: Vec<Digest>,
    /// The intermediate CAs that runs on this node have dropped, and whose issuer is still in the file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<DroppedCa>,
}

/// A leaf certificate with its key.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct CredentialState {
    /// The id in the profile.
    pub id: String,
    /// The id of its CA.
    pub signer: String,
    pub placement: Placement,
    /// The leaf certificate, then the others of its file.
    pub chain: Observed<Vec<Cert>>,
    pub key: Observed<KeyFacts>,
    /// Whether the CA's key signed the leaf.
    pub signed: Observed<bool>,
    /// The digest of the trust anchor's public key, if the CA issued the leaf.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Digest>,
    /// The digests of the certificates in `chain` whose signatures lead from the leaf to that anchor, in this order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub intermediates: Vec<Digest>,
    /// Names that the certificate must have: the values of the profile's `san.require`.
    pub wanted: Vec<WantedName>,
    /// Sources in the profile for required names that gave no value.
    pub unresolved: Vec<String>,
    /// Names that the certificate could have, as a hint for the operator.
    pub advised: Vec<WantedName>,
    /// The kubeconfig that contains or names the certificate.
    pub kubeconfig: Option<KubeconfigState>,
    /// The first credential in the profile whose certificate is in the same file; `None` if this is the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shares: Option<String>,
    /// Its key is in another file than the key of that credential.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_other_key: bool,
    /// Why Kubernetes refuses the certificate although its names, dates and signature are right, as a predicate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flaw: Option<String>,
    /// The key is written in a form that Kubernetes does not read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_key_odd: bool,
    /// Another account can change the file, and neither the CA's signature nor the key shows that the certificate is its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_planted: bool,
    /// An account that has no claim to the key may have chosen the content, owner and mode of its file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub key_may_be_planted: bool,
    /// It is a certificate of etcd's CA, and another account can change its file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_changeable: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen: Option<Chosen>,
    /// File names beside a versioned link that exist already.
    #[serde(default)]
    pub taken: Vec<String>,
    /// Not every node has this credential.
    pub optional: bool,
    /// The credential is supplied from outside and never issued.
    pub external: bool,
}

/// Where the certificate and key of a credential are.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Placement {
    /// A kubeconfig names the files of another credential.
    Delegated {
        kubeconfig: PathBuf,
        /// The id of the other credential.
        to: String,
    },
    /// Base64 inside a kubeconfig.
    Embedded {
        kubeconfig: PathBuf,
    },
    Pair {
        cert: PathBuf,
        key: PathBuf,
    },
    /// One PEM file behind a versioned link, such as `kubelet-client-current.pem`.
    Pem {
        /// The path of the link.
        path: PathBuf,
        /// The name pattern of the file that the link points to.
        link: String,
    },
    /// Files that a kubeconfig names.
    Referenced {
        kubeconfig: PathBuf,
        cert: PathBuf,
        /// May be the same file as `cert`.
        key: PathBuf,
    },
}

/// The public facts about a private key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyFacts {
    pub algorithm: KeyAlgorithm,
    /// How the file encodes the key.
    pub form: KeyForm,
    /// The digest of the public key.
    pub public: Digest,
}

/// A name that a certificate must or could have.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct WantedName {
    pub san: San,
    /// Where the name comes from, for the operator.
    pub why: String,
}

/// What a kubeconfig contains besides the client certificate.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct KubeconfigState {
    pub path: PathBuf,
    /// The URL of the API server in the current context.
    pub server: Option<String>,
    /// The user of the current context.
    pub user: String,
    /// The CA certificates, embedded or from a file.
    pub ca: Observed<Vec<Cert>>,
    /// The file of the CA certificates, if the kubeconfig names one.
    pub ca_file: Option<PathBuf>,
    /// Somebody else than the administrator can change or exchange the kubeconfig.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_changeable: bool,
}

/// The key of a CA that a component needs in order to start, and that is damaged or written in a form that Go does not read.
#[derive(Debug)]
pub struct UnreadKey<'a> {
    pub ca: &'a AuthorityState,
    /// Says the file, the cause and the component.
    pub text: String,
    pub hint: &'static str,
    /// Otherwise Kubernetes may read it: a file that is closed to this user, or a key of another algorithm.
    pub is_certain: bool,
}

/// A key pair without a certificate.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct KeyPairState {
    /// The id in the profile.
    pub id: String,
    pub public_path: PathBuf,
    pub private_path: PathBuf,
    /// The digest of the public key in `public_path`. If the file has several, the one that matches the private key, else the
    /// first.
    pub public: Observed<Digest>,
    /// All keys in `public_path`. The API server accepts tokens signed with any of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub public_keys: Vec<PublicKey>,
    pub private: Observed<KeyFacts>,
    /// The new key of an unfinished rotation, if a run on this node added it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_key: Option<Digest>,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PublicKey {
    /// The PEM block with its final newline.
    pub pem: String,
    pub digest: Digest,
}

/// A certificate that the profile does not list.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Found {
    pub path: PathBuf,
    pub kind: FoundKind,
    pub chain: Observed<Vec<Cert>>,
    /// Mode and owner; `None` if the file cannot be read.
    #[serde(default)]
    pub meta: Option<Meta>,
}

/// What a file that the profile does not list contains.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FoundKind {
    /// Several CA certificates.
    Bundle,
    /// A leaf certificate, with or without its chain.
    Certificate,
    /// A kubeconfig with a client certificate.
    Kubeconfig,
    /// The old version of a kubeconfig, kept by `kubeconfig refresh`.
    KubeconfigOld,
    /// An old client certificate of the kubelet, which never deletes them.
    KubeletOld,
    /// The self-signed serving certificate of the kubelet.
    KubeletServing,
}

/// Why certificate or key of a credential cannot be read. The message follows the file's name or the credential's id.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CredentialError {
    #[error(transparent)]
    Cert(#[from] CertError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
    /// The kubeconfig does not contain the certificate itself.
    #[error("has no client certificate")]
    NoCert,
    /// The kubeconfig does not contain the key itself.
    #[error("has no client key")]
    NoKey,
}

impl Placement {
    /// The file with the private key. For [`Placement::Delegated`], the kubeconfig.
    pub fn key_path(&self) -> &Path {
        match self {
            Self::Delegated { kubeconfig, .. } | Self::Embedded { kubeconfig } => kubeconfig,
            Self::Pair { key, .. } | Self::Referenced { key, .. } => key,
            Self::Pem { path, .. } => path,
        }
    }

    /// Parses the private key in the text of [`Self::key_path`].
    pub fn key_in(&self, text: &[u8]) -> Result<PrivateKey, CredentialError> {
        Ok(match self {
            Self::Pair { .. } | Self::Referenced { .. } | Self::Pem { .. } => {
                PrivateKey::from_pem(text)?
            },
            Self::Delegated { .. } | Self::Embedded { .. } => match Kubeconfig::parse(text)?.key {
                Material::Embedded(pem) => PrivateKey::from_pem(&pem)?,
                _ => return Err(CredentialError::NoKey),
            },
        })
    }
}

impl AuthorityState {
    /// The digests of all public keys in its file.
    pub fn trusted_keys(&self) -> Vec<Digest> {
        self.chain
            .present()
            .into_iter()
            .flatten()
            .map(Cert::key_digest)
            .collect()
    }

    /// Whether a run has added a new CA, or the file has two CAs of which neither issued the other, as on a node that joined meanwhile.
    pub fn is_rotating(&self) -> bool {
        let all = self.chain.present().map_or(&[][..], Vec::as_slice);
        let is_issuer = |ca: &Cert| {
            let mut below = all.iter().filter(|cert| !cert.self_issued());
            below.any(|cert| cert.issuer == ca.subject)
        };
        self.new_key.is_some() || all.iter().filter(|ca| !is_issuer(ca)).count() > 1
    }

    /// Whether a hint may ask for the CA's key: not in a place that another account has prepared, or that is applied to a management cluster.
    pub fn may_get_key(&self, inventory: &Inventory) -> bool {
        !self.may_be_planted && inventory.scope != Scope::Secrets
    }

    /// Whether no CA with this key, of all those of the node, is for something else than etcd.
    pub fn signs_only_for_etcd(&self, all: &[Self]) -> bool {
        let key = |ca: &Self| ca.cert().map(Cert::key_digest);
        let same = all.iter().filter(|other| key(other) == key(self));
        let mut ids = same.flat_map(|ca| ca.aliases.iter().chain([&ca.id]));
        ids.all(|id| ETCD_CAS.contains(&id.as_str()))
    }

    /// Whether the key of a tenant's CA is in a Secret of the management cluster, and signs for other tenants, too.
    pub fn is_shared(&self, inventory: &Inventory) -> bool {
        inventory.facts.first("fact:tenant").is_some()
            && self.key_path.parent() != self.cert_path.parent()
    }

    /// The CA certificate.
    pub fn cert(&self) -> Option<&Cert> {
        self.chain.present().and_then(|chain| chain.first())
    }

    /// Whether key and certificate match; `None` if one of them cannot be read.
    pub fn pairs(&self) -> Option<bool> {
        pairs(self.cert(), &self.key)
    }

    /// Whether the key is kept elsewhere, so that new certificates have to be requested there.
    pub fn is_elsewhere(&self) -> bool {
        self.external && self.pairs() != Some(true)
    }

    /// Whether the profile uses `id` for this CA.
    pub fn is(&self, id: &str) -> bool {
        self.id == id || self.aliases.iter().any(|alias| alias == id)
    }
}

impl CredentialState {
    /// The paths of certificate and key if they are separate files.
    pub fn files(&self) -> Option<(&Path, &Path)> {
        match &self.placement {
            Placement::Pair { cert, key } | Placement::Referenced { cert, key, .. } => {
                Some((cert, key))
            },
            _ => None,
        }
    }

    /// The id of the first credential in the same file.
    pub fn group(&self) -> &str {
        self.shares.as_deref().unwrap_or(&self.id)
    }

    pub fn cert(&self) -> Option<&Cert> {
        self.chain.present().and_then(|chain| chain.first())
    }

    /// Whether key and certificate match; `None` if one of them cannot be read.
    pub fn pairs(&self) -> Option<bool> {
        pairs(self.cert(), &self.key)
    }

    /// Whether this key itself signed the certificate. An intermediate CA may be expired or limited, and still sign anything.
    pub fn is_signed_by(&self, key: Digest) -> bool {
        self.anchor == Some(key) && self.intermediates.is_empty()
    }

    /// The path that reports show for the credential.
    pub fn path(&self) -> &PathBuf {
        match &self.placement {
            Placement::Delegated { kubeconfig, .. }
            | Placement::Embedded { kubeconfig }
            | Placement::Referenced { kubeconfig, .. } => kubeconfig,
            Placement::Pair { cert, .. } => cert,
            Placement::Pem { path, .. } => path,
        }
    }

    /// Required names that the certificate does not have.
    pub fn missing_names(&self) -> Vec<&WantedName> {
        let Some(cert) = self.cert() else {
            return Vec::new();
        };
        self.wanted
            .iter()
            .filter(|w| !cert.sans.iter().any(|san| san.covers(&w.san)))
            .collect()
    }
}

impl KeyPairState {
    /// The digests of all public keys in its file.
    pub fn trusted_keys(&self) -> Vec<Digest> {
        self.public_keys.iter().map(|key| key.digest).collect()
    }

    /// Whether the public key matches the private key; `None` if one of them cannot be read.
    pub fn pairs(&self) -> Option<bool> {
        Some(*self.public.present()? == self.private.present()?.public)
    }
}

impl Inventory {
    /// Whether the file of a CA or key pair has several keys.
    pub fn may_be_rotating(&self) -> bool {
        let cas = self.authorities.iter().map(AuthorityState::trusted_keys);
        cas.chain(self.key_pairs.iter().map(KeyPairState::trusted_keys))
            .any(|keys| keys.len() > 1)
    }

    /// Adds what earlier phases of rotations changed. The files alone do not always show which key is the new one: public
    /// keys have no dates, and a company's CA can be older than the cluster's.
    pub fn add_rotations(&mut self, rotations: &Rotations) {
        let changes = &rotations.done;
        let unfinished = |keys: &[Digest]| {
            changes.iter().rfind(|change| {
                change.added().next().is_some() && change.after.iter().all(|key| keys.contains(key))
            })
        };
        let new_key = |keys: &[Digest]| unfinished(keys)?.added().next();
        for ca in &mut self.authorities {
            let keys = ca.trusted_keys();
            let own = ca.cert().map(Cert::key_digest);
            let last = changes
                .iter()
                .rfind(|change| own.is_some_and(|own| change.after.contains(&own)));
            let left = last.into_iter().flat_map(|change| &change.after);
            ca.vanished = left.filter(|key| !keys.contains(key)).copied().collect();
            let dropped = changes.iter().filter_map(|change| change.dropped);
            ca.dropped = dropped.filter(|one| keys.contains(&one.issuer)).collect();
            ca.new_key = new_key(&keys);
            ca.old_key = unfinished(&keys).and_then(|change| change.before.first().copied());
            let adds_any = |change: &&KeyChange| change.added().any(|key| keys.contains(&key));
            let adding = changes.iter().rfind(adds_any);
            ca.given = adding
                .map(|change| change.given.clone())
                .unwrap_or_default();
        }
        for pair in &mut self.key_pairs {
            pair.new_key = new_key(&pair.trusted_keys());
        }
        // The account of etcd can add a former CA of the cluster to its own file.
        let cas = self
            .authorities
            .iter()
            .filter(|ca| !ETCD_CAS.contains(&ca.id.as_str()));
        let trusted: Vec<Digest> = cas.flat_map(AuthorityState::trusted_keys).collect();
        let removed = changes.iter().flat_map(KeyChange::removed);
        self.former_keys = removed.filter(|key| !trusted.contains(key)).collect();
        let added_again: Vec<Digest> = changes.iter().flat_map(KeyChange::added).collect();
        let withdrawn = rotations.undone.iter().flat_map(KeyChange::added);
        let withdrawn =
            withdrawn.filter(|key| !trusted.contains(key) && !added_again.contains(key));
        self.withdrawn_keys = withdrawn.collect();
    }

    /// The keys whose CAs the API should no longer have.
    pub fn unwanted_keys(&self) -> Vec<Digest> {
        [self.former_keys.as_slice(), &self.withdrawn_keys].concat()
    }

    pub fn authority(&self, id: &str) -> Option<&AuthorityState> {
        self.authorities.iter().find(|authority| authority.is(id))
    }

    /// The Kubernetes node name, if it is known.
    pub fn node_name(&self) -> Option<&str> {
        self.node.name.as_ref().map(|fact| fact.value.as_str())
    }

    pub fn credential(&self, id: &str) -> Option<&CredentialState> {
        self.credentials
            .iter()
            .find(|credential| credential.id == id)
    }

    /// The keys of CAs that flags name and that cannot be read. Other keys of CAs may be kept in any form.
    pub fn unread_keys(&self) -> impl Iterator<Item = UnreadKey<'_>> {
        self.authorities.iter().filter_map(|ca| {
            let (why, hint) = match (&ca.key, &ca.key_flaw) {
                (Observed::Unknown(why), _) => (
                    why,
                    "correct the flag, or restore the file: rescue-kit backup list",
                ),
                (_, Some(why)) => (
                    why,
                    "in an editor, correct its BEGIN and END lines, and leave only base64 between them",
                ),
                _ => return None,
            };
            let mut inputs = self.facts.inputs();
            let (component, flag, fact) =
                inputs.find(|(.., fact)| Path::new(&fact.value) == ca.key_path)?;
            Some(UnreadKey {
                ca,
                text: format!(
                    "{} {why}, so {component} cannot start with its flag --{flag}",
                    fact.value
                ),
                hint,
                is_certain: self.version(&ca.key_path).is_some()
                    && ca.cert().is_some_and(|cert| cert.key.can_be_made()),
            })
        })
    }

    /// All credentials in the same file as this one, itself included.
    pub fn sharing<'a>(
        &'a self,
        credential: &'a CredentialState,
    ) -> impl Iterator<Item = &'a CredentialState> {
        let group = credential.group();
        self.credentials
            .iter()
            .filter(move |other| other.group() == group)
    }

    /// Whether the credential's key is that of a CA. It must get into no other file.
    pub fn has_key_of_ca(&self, credential: &CredentialState) -> bool {
        let Some(key) = credential.key.present() else {
            return false;
        };
        self.authorities.iter().any(|ca| {
            let mut certs = ca.chain.present().into_iter().flatten();
            let own = ca.key.present().map(|own| own.public);
            own == Some(key.public) || certs.any(|ca| ca.key_digest() == key.public)
        })
    }

    /// Whether the credential's key also signs or verifies service-account tokens. Replacing such a key would invalidate all
    /// tokens.
    pub fn signs_tokens(&self, credential: &CredentialState) -> bool {
        let key = credential.key.present().map(|key| key.public);
        let of = |pair: &KeyPairState| {
            [
                pair.public.present().copied(),
                pair.private.present().map(|key| key.public),
            ]
        };
        // Secrets share no file, and the writer of one could keep the key of another from being replaced.
        self.scope != Scope::Secrets
            && key.is_some()
            && self.key_pairs.iter().flat_map(of).any(|known| known == key)
    }

    pub fn version(&self, path: &Path) -> Option<&Version> {
        self.objects
            .get(&Place::File(path.to_path_buf()))
            .and_then(Observed::present)
    }

    /// The digest of everything that a plan depends on: file contents, node, profile and version of the tool, but no times.
    pub fn digest(&self, profile: Digest) -> Digest {
        let contents: BTreeMap<String, Observed<Digest>> = self
            .objects
            .iter()
            .map(|(at, seen)| {
                (
                    format!("{at:?}"),
                    seen.clone().map(|version| version.sha256),
                )
            })
            .collect();
        let basis = (&self.node.id, profile, env!("CARGO_PKG_VERSION"), contents);
        // Serialising plain maps and strings into memory cannot fail.
        Digest::of(&serde_json::to_vec(&basis).unwrap_or_default())
    }
}

fn pairs(cert: Option<&Cert>, key: &Observed<KeyFacts>) -> Option<bool> {
    Some(cert?.key_digest() == key.present()?.public)
}

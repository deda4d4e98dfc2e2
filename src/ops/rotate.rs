//! Begins a rotation: creates new CAs and key pairs in a directory that the operator carries from node to node.

use std::path::Path;

use crate::host::fs::Readers;
use crate::node::inventory::{AuthorityState, KeyFacts};
use crate::observe::{self, Depth};
use crate::ops::ca::{self, CaError, Made, NewFile};
use crate::ops::target::Target;
use crate::pki::cert::Cert;
use crate::pki::crypto::{self, Signer};
use crate::pki::issue;
use crate::pki::key::{KeyAlgorithm, KeyForm, PrivateKey};
use crate::pki::pem;
use crate::pki::utc::Utc;

#[derive(Clone, Debug, Default)]
pub struct RotationOptions {
    /// The ids of the CAs to replace; by default all that the profile does not mark as external.
    pub ids: Vec<String>,
    /// The algorithm of the new keys; by default that of the old ones.
    pub algorithm: Option<KeyAlgorithm>,
    /// The validity in seconds; by default that of the old CA.
    pub validity: Option<i64>,
}

/// Creates a successor of each CA: `DIR/ID.key` and `DIR/ID.crt`, with the same subject and extensions and a new key. Also returns the
/// ids of the CAs that it left out unasked: etcd's account can hide its key for a moment.
pub fn begin_rotation(
    target: &Target,
    options: &RotationOptions,
    out: &Path,
) -> Result<(Vec<Made>, Vec<String>), CaError> {
    let inventory = target.observe(false, Depth::Files)?;
    let named = |known: &&AuthorityState| {
        options.ids.iter().any(|id| known.is(id)) || (options.ids.is_empty() && !known.external)
    };
    let mut files = Vec::new();
    for authority in inventory.authorities.iter().filter(named) {
        let old = authority
            .cert()
            .ok_or_else(|| CaError::Unreadable(authority.cert_path.clone()))?;
        ca::require_root(target, authority, old)?;
        files.extend(successor(authority, old, options, inventory.at)?);
    }
    // etcd can have the cluster's CA under another id.
    let is_rotated = |known: &AuthorityState| {
        let mut rotated = inventory.authorities.iter().filter(named);
        rotated.any(|other| other.cert_path == known.cert_path)
    };
    let left = inventory
        .authorities
        .iter()
        .filter(|known| options.ids.is_empty() && !is_rotated(known));
    let left = left.map(|known| known.id.clone()).collect();
    Ok((ca::write_all(out, files, Readers::OwnerAlone)?, left))
}

/// Creates a successor of each key pair for tokens: `DIR/ID.key` and `DIR/ID.pub`.
pub fn begin_pair_rotation(
    target: &Target,
    algorithm: Option<&KeyAlgorithm>,
    out: &Path,
) -> Result<Vec<Made>, CaError> {
    let mut files = Vec::new();
    for pair in observe::only_key_pairs(&target.disk, &target.profile, &target.look)? {
        let (algorithm, form) = algorithm_and_form(pair.private.present(), algorithm, None);
        let key = crypto::generate(&algorithm, form)?;
        let public = pem::encode("PUBLIC KEY", Signer::load(&key)?.spki());
        let what = format!("the public key that verifies tokens of {}", pair.id);
        files.extend([
            private(&pair.id, &algorithm, &key),
            NewFile::new(format!("{}.pub", pair.id), &public, what),
        ]);
    }
    ca::write_all(out, files, Readers::OwnerAlone)
}

fn successor(
    authority: &AuthorityState,
    old: &Cert,
    options: &RotationOptions,
    at: Utc,
) -> Result<[NewFile; 2], CaError> {
    let (algorithm, form) = algorithm_and_form(
        authority.key.present(),
        options.algorithm.as_ref(),
        Some(old),
    );
    let key = crypto::generate(&algorithm, form)?;
    let validity = options
        .validity
        .unwrap_or_else(|| old.not_after.since(old.not_before));
    // The CA that begins later counts as the new one.
    let begin = at.backdated().max(old.not_before.plus(1));
    let new = issue::successor(old, &key, begin, at.plus(validity))?;
    Ok([
        private(&authority.id, &algorithm, &key),
        ca::certificate(&authority.id, &new),
    ])
}

fn private(id: &str, algorithm: &KeyAlgorithm, key: &PrivateKey) -> NewFile {
    let what = format!("its {algorithm} key: for control-plane nodes only");
    NewFile::new(format!("{id}.key"), &key.to_pem(), what)
}

/// Chooses algorithm and encoding of a new key: the requested algorithm, else that of the old key, else that of the old
/// certificate.
fn algorithm_and_form(
    old: Option<&KeyFacts>,
    options: Option<&KeyAlgorithm>,
    cert: Option<&Cert>,
) -> (KeyAlgorithm, KeyForm) {
    let known = old.map(|key| key.algorithm.clone());
    let known = known.or_else(|| cert.map(|cert| cert.key.clone()));
    let algorithm = options.cloned().or(known);
    let algorithm = algorithm
        .filter(KeyAlgorithm::can_be_made)
        .unwrap_or(KeyAlgorithm::EcdsaP256);
    let form = match old {
        Some(old) if old.algorithm == algorithm => old.form,
        _ => KeyForm::Pkcs8,
    };
    (algorithm, form)
}

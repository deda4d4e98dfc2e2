//! Reads the directory with the new CAs or key pairs of a rotation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::cli::config::{
    OF_ANOTHER, authorities, copy, foreign, is_readable_by_all, name_a_copy,
    refuse_changeable_with, refuse_uncomparable, unchangeable, unusable,
};
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::node::profile::Profile;
use crate::observe::public_keys;
use crate::pki::cert::Cert;
use crate::pki::crypto::{self, Signer};
use crate::pki::digest::Digest;
use crate::pki::key::PrivateKey;
use crate::pki::name::Shown as _;
use crate::pki::pem;
use crate::plan::rotation::{NewPair, Successor};

/// Reads the new CAs: `ID.crt`, and `ID.key` if the directory has it.
pub fn successors(
    dir: &Path,
    ids: &[String],
    profile: &Profile,
) -> Result<BTreeMap<String, Successor>, Failure> {
    refuse_open(dir, profile.authority.keys())?;
    let mut given = authorities(dir, profile)?;
    if let Some(id) = ids.iter().find(|id| !given.contains_key(*id)) {
        let text = format!("{} has no {id}.crt", dir.shown());
        return Err(Failure::usage(text, "rescue-kit ca rotate begin --out DIR"));
    }
    given.retain(|id, _| ids.is_empty() || ids.contains(id));
    let each = given.into_iter().map(|(id, given)| {
        let (path, mut chain) = (dir.join(format!("{id}.crt")), given.chain);
        if given.is_changeable {
            return Err(unusable(&path, OF_ANOTHER));
        }
        chain.dedup();
        refuse_broken_chain(&path, &chain)?;
        let key = matching_key(dir, &id, chain.first().map(Cert::key_digest))?;
        Ok((id, Successor { chain, key }))
    });
    each.collect()
}

/// Refuses a directory that others can change, or in which all can read a new key.
fn refuse_open<'a>(dir: &Path, ids: impl Iterator<Item = &'a String>) -> Result<(), Failure> {
    const HINT: &str = "if another user may have read a key there, undo `trust` where it is done (`rollback`), and make new ones with `begin`; copy the directory only into root's home, and to a worker only its .crt files";
    // One look only: a user can exchange his directory before a second one.
    if let Some(place) = foreign(dir)? {
        if !dir.is_dir() {
            let text = format!("{} is no directory", dir.shown());
            return Err(Failure::new(
                Exit::Refused,
                text,
                "name the one that `begin` wrote",
            ));
        }
        let mut failure = name_a_copy(&copy(dir), place);
        let hint = &failure.ending.remedy;
        failure.ending.remedy = format!("if it has keys and is not encrypted, whoever had it has the keys: make new ones with `begin`; otherwise {hint}").into();
        return Err(failure);
    }
    // Not the hint to copy it: a user may have made the files into which the keys were written, and can hide that from a second look.
    let refusal = |text| Failure::new(Exit::Refused, text, HINT);
    refuse_changeable_with(dir, refusal)?;
    let mut keys = ids.map(|id| dir.join(format!("{id}.key")));
    let Some(key) = keys.find(|key| is_readable_by_all(key)) else {
        return Ok(());
    };
    Err(refusal(format!("{} is open to all users", key.shown())))
}

/// The node trusts every certificate in the file, and openssl shows only the first.
fn refuse_broken_chain(path: &Path, chain: &[Cert]) -> Result<(), Failure> {
    // Anybody can put the key of a root into a certificate of his own CA.
    let follows = |cert: &Cert, issuer: &Cert| {
        crypto::verify(cert, cert).is_err()
            && (issuer.is_ca || issuer.version == 1 && issuer.self_issued())
            && cert.issuer == issuer.subject
            && crypto::verify(cert, issuer).is_ok()
    };
    let Some(pair) = chain.windows(2).find(|pair| !follows(&pair[0], &pair[1])) else {
        return Ok(());
    };
    let text = format!(
        "{} also has {}, which is not the CA of the certificate before it",
        path.shown(),
        pair[1].subject
    );
    Err(Failure::new(
        Exit::Refused,
        text,
        "copy it again: the new CA, then its issuers in their order, and nothing else",
    ))
}

/// Reads the new key pairs: `ID.pub`, and `ID.key` if the directory has it.
pub fn new_pairs(dir: &Path, profile: &Profile) -> Result<BTreeMap<String, NewPair>, Failure> {
    refuse_open(dir, profile.keypair.keys())?;
    refuse_uncomparable(dir, "pub")?;
    let mut pairs = BTreeMap::new();
    for id in profile.keypair.keys() {
        let path = dir.join(format!("{id}.pub"));
        let hint = "rescue-kit sa rotate begin --out DIR";
        if !path.exists() {
            let text = format!("{} has no {id}.pub", dir.shown());
            return Err(Failure::usage(text, hint));
        }
        let text = unchangeable(&path, 1 << 20)?;
        let keys = public_keys(&text).filter(|_| pem::is_plain(&text));
        let Some([public]) = keys.as_deref() else {
            let text = format!(
                "{} does not hold exactly one public key in PEM",
                path.shown()
            );
            return Err(Failure::new(Exit::Refused, text, hint));
        };
        let private = matching_key(dir, id, Some(public.digest))?;
        let public = public.clone();
        pairs.insert(id.clone(), NewPair { public, private });
    }
    Ok(pairs)
}

/// The absolute path of `ID.key`, if the directory has it. Refuses a key that does not match the public key with this digest.
fn matching_key(dir: &Path, id: &str, public: Option<Digest>) -> Result<Option<PathBuf>, Failure> {
    let path = dir.join(format!("{id}.key"));
    if !path.exists() {
        return Ok(None);
    }
    let refuse = |why: &str| {
        let text = format!("{} {why}", path.shown());
        let hint = "on a worker, remove it; on a control plane, replace it with the unencrypted key that matches the public key in this directory";
        Failure::new(Exit::Refused, text, hint)
    };
    let key = PrivateKey::from_pem(&unchangeable(&path, 1 << 20)?);
    let key = key.map_err(|error| refuse(&error.to_string()))?;
    let signer = Signer::load(&key).map_err(|error| refuse(&error.to_string()))?;
    if Some(Digest::of(signer.public_bits())) != public {
        return Err(refuse("does not match the public key in this directory"));
    }
    let path = std::path::absolute(&path).map_err(|error| Failure::unreadable(&path, &error))?;
    Ok(Some(path))
}

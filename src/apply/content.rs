//! Builds the new content of a file from the parts that its plan step names.

use std::collections::BTreeMap;
use std::path::Path;

use zeroize::Zeroizing;

use crate::apply::{ApplyContext, ApplyError};
use crate::host::fs::Disk;
use crate::node::inventory::AuthorityState;
use crate::node::kubeconfig::{Edit, Kubeconfig};
use crate::node::location::{Blob, Observed, Place};
use crate::node::static_pod;
use crate::node::template;
use crate::pki::anchor;
use crate::pki::cert::Cert;
use crate::pki::digest::Digest;
use crate::pki::issue::Authority;
use crate::pki::key::PrivateKey;
use crate::plan::step::{Commit, Slot, Source, StepId};

/// A newly issued certificate and its key.
pub(super) struct Fresh {
    pub(super) cert: Cert,
    /// `None` if the existing key file stays.
    pub(super) key: Option<PrivateKey>,
    /// The intermediates to write after the leaf.
    pub(super) chain: Vec<Cert>,
    /// The digest of the certificate that it replaces.
    pub(super) replaces: Option<Digest>,
}

/// May contain a private key, so it is wiped when dropped.
type Bytes = Zeroizing<Vec<u8>>;

/// Builds the new content of a step's file; `None` if the step deletes the file.
pub(super) fn blob(
    commit: &Commit,
    old: Option<&Blob>,
    authorities: &BTreeMap<String, Authority>,
    fresh: &BTreeMap<StepId, Fresh>,
    context: &ApplyContext,
) -> Result<Option<Blob>, ApplyError> {
    let fail = |why: &str| ApplyError::Content {
        at: commit.at.clone(),
        why: why.to_owned(),
    };
    let issued = |id: &StepId| {
        fresh
            .get(id)
            .ok_or_else(|| fail("no certificate was issued for it"))
    };
    let mut text: Option<Bytes> = None;
    let mut edit = Parts::default();
    for (slot, source) in &commit.parts {
        match (slot, source) {
            (_, Source::Nothing) => return Ok(None),
            (_, Source::Link(target)) => return Ok(Some(Blob::Link(target.clone()))),
            (_, Source::Archive(entry)) => {
                text =
                    Some((context.archive)(entry).ok_or_else(|| fail("it is not in the backup"))?);
            },
            (_, Source::Blank { user, server }) => text = Some(blank(user, server)),
            (Slot::Trust, Source::Text(pem)) => edit.trust = Some(pem.as_bytes().to_vec().into()),
            (_, Source::Text(new)) => text = Some(new.as_bytes().to_vec().into()),
            (_, Source::Carried(path)) => {
                text = Some(carried(path)?.to_pem().as_bytes().to_vec().into());
            },
            (_, Source::Flags(values)) => {
                let Some(Blob::File(bytes)) = old else {
                    return Err(fail("the manifest is missing"));
                };
                let new = static_pod::with_flags(bytes, values);
                let new = new.map_err(|error| fail(&error.to_string()))?;
                text = Some(new.into_bytes().into());
            },
            (_, Source::Bundle(ids)) => {
                edit.trust = Some(bundle(ids, authorities, fresh, context)?);
            },
            (Slot::ClientCert, Source::Staged(id)) => edit.cert = Some(certificates(issued(id)?)),
            (Slot::ClientKey, Source::Staged(id)) => {
                let key = issued(id)?.key.as_ref();
                let key = key.ok_or_else(|| fail("its key is missing"))?;
                edit.key = Some(key.to_pem().as_bytes().to_vec().into());
            },
            (Slot::Anchor, Source::Staged(id)) => {
                let Some(Blob::File(bytes)) = old else {
                    return Err(fail("the certificate file is missing"));
                };
                let certs = Cert::all_from_pem(bytes).map_err(|error| fail(&error.to_string()))?;
                text = Some(pem_of(&anchor::renewed(certs, &issued(id)?.cert)));
            },
            (slot, Source::Staged(id)) => {
                let pem = pem(*slot, issued(id)?);
                text = Some(pem.ok_or_else(|| fail("its key is missing"))?);
            },
        }
    }
    if edit.is_empty() {
        return text
            .map(|text| Some(Blob::File(text)))
            .ok_or_else(|| fail("the plan names no content for it"));
    }
    let base = match (&text, old) {
        (Some(text), _) => text,
        (None, Some(Blob::File(bytes))) => bytes,
        _ => return Err(fail("the kubeconfig is missing")),
    };
    Ok(Some(Blob::File(edit.splice(base, &commit.at)?)))
}

/// Reads a private key that the operator supplied, from this host's file system.
///
/// # Errors
///
/// [`ApplyError::Content`] if the key cannot be read.
pub(super) fn carried(path: &Path) -> Result<PrivateKey, ApplyError> {
    let at = Place::File(path.to_path_buf());
    let fail = |why: &str| ApplyError::Content {
        at: at.clone(),
        why: why.to_owned(),
    };
    let host = Disk::open(Path::new("/"))?;
    // Before a `resume`, a reboot may have emptied `/tmp`, and another user may have made the path again.
    host.refuse_others(path)?;
    match host.read(&at)? {
        Observed::Present((_, Blob::File(bytes))) => {
            PrivateKey::from_pem(&bytes).map_err(|error| fail(&error.to_string()))
        },
        _ => Err(fail("the supplied key file no longer exists")),
    }
}

/// Reads a file again. Whoever can rename it must not show one key to the plan, and have another one used.
pub(super) fn file(context: &ApplyContext, at: &Place) -> Result<Bytes, ApplyError> {
    let seen = context.seen.get(at).and_then(Observed::present);
    match context.disk.read(at)? {
        Observed::Present((now, Blob::File(bytes)))
            if seen.is_none_or(|seen| seen.sha256 == now.sha256) =>
        {
            Ok(bytes)
        },
        Observed::Present(_) | Observed::Absent => Err(ApplyError::Blocked(at.clone())),
        Observed::Unknown(why) => Err(ApplyError::Content {
            at: at.clone(),
            why,
        }),
    }
}

/// The new PEM values of a kubeconfig.
#[derive(Default)]
struct Parts {
    cert: Option<Bytes>,
    key: Option<Bytes>,
    trust: Option<Bytes>,
}

impl Parts {
    fn is_empty(&self) -> bool {
        self.cert.is_none() && self.key.is_none() && self.trust.is_none()
    }

    fn splice(&self, text: &[u8], at: &Place) -> Result<Bytes, ApplyError> {
        let failed = |source| ApplyError::Kubeconfig {
            at: at.clone(),
            source,
        };
        let edit = Edit {
            cert: self.cert.as_deref().map(Vec::as_slice),
            key: self.key.as_deref().map(Vec::as_slice),
            ca: self.trust.as_deref().map(Vec::as_slice),
        };
        Kubeconfig::parse(text)
            .map_err(failed)?
            .splice(&edit)
            .map_err(failed)
    }
}

/// The PEM text of a file; `None` if it needs a key and there is none.
fn pem(slot: Slot, fresh: &Fresh) -> Option<Bytes> {
    let key = || Some(fresh.key.as_ref()?.to_pem());
    Some(match slot {
        Slot::Key => key()?.as_bytes().to_vec().into(),
        Slot::Pem => [certificates(fresh).as_slice(), key()?.as_bytes()]
            .concat()
            .into(),
        _ => certificates(fresh),
    })
}

fn certificates(fresh: &Fresh) -> Bytes {
    pem_of(std::iter::once(&fresh.cert).chain(&fresh.chain))
}

fn pem_of<'a>(certs: impl IntoIterator<Item = &'a Cert>) -> Bytes {
    let text: String = certs.into_iter().map(Cert::to_pem).collect();
    text.into_bytes().into()
}

/// The certificates in the CAs' files, each once, without comments and other text.
fn bundle(
    ids: &[String],
    authorities: &BTreeMap<String, Authority>,
    fresh: &BTreeMap<StepId, Fresh>,
    context: &ApplyContext,
) -> Result<Bytes, ApplyError> {
    let mut pem = String::new();
    for state in context.authorities {
        let AuthorityState { id, cert_path, .. } = state;
        if !ids.contains(id) {
            continue;
        }
        let at = Place::File(cert_path.clone());
        let bytes = file(context, &at)?;
        let mut certs = Cert::all_from_pem(&bytes).map_err(|error| ApplyError::Content {
            at,
            why: error.to_string(),
        })?;
        // That file must have only the CA that signs, so no kubeconfig gets the others.
        if state.crowded.contains(cert_path) {
            certs = state.cert().cloned().into_iter().collect();
        }
        for new in fresh.values().filter(|new| new.cert.is_ca) {
            certs = anchor::renewed(certs, &new.cert);
        }
        // Put the signing certificate first: kubeadm and the kubelet read only the first one.
        if let Some(authority) = authorities.get(id) {
            certs.sort_by_key(|cert| cert.der != authority.cert.der);
        }
        pem.extend(certs.iter().map(Cert::to_pem));
    }
    Ok(pem.into_bytes().into())
}

/// A kubeconfig with placeholders for its CA, certificate and key.
fn blank(user: &str, server: &str) -> Bytes {
    let context = format!("{user}@kubernetes");
    let holes = [
        ("{context}", context.as_str()),
        ("{cluster}", "kubernetes"),
        ("{server}", server),
        ("{user}", user),
        ("{ca}", "AA=="),
        ("{cert}", "AA=="),
        ("{key}", "AA=="),
    ];
    let filled = holes
        .iter()
        .fold(template::KUBECONFIG.to_owned(), |text, (hole, value)| {
            text.replace(hole, value)
        });
    filled.into_bytes().into()
}

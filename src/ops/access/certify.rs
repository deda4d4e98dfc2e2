//! Issues client certificates for users and for emergency access, outside of a plan.

use std::path::PathBuf;

use crate::apply::journal::Issued;
use crate::host::tls::{ClientIdentity, TlsError};
use crate::node::inventory::{AuthorityState, Inventory};
use crate::node::location::{Blob, Observed, Place};
use crate::node::template;
use crate::ops::failure::AccessError;
use crate::ops::target::Target;
use crate::pki::cert::Cert;
use crate::pki::cert_template::Template;
use crate::pki::crypto::{self, Signer};
use crate::pki::issue::{self, Authority, IssueError};
use crate::pki::key::{KeyAlgorithm, KeyError, KeyForm, PrivateKey};
use crate::pki::name::{Attribute, Shown as _};
use crate::pki::utc::Utc;

/// The content of a client certificate.
pub(super) struct Client<'a> {
    pub(super) name: &'a str,
    pub(super) groups: &'a [String],
    /// First and last second of validity.
    pub(super) valid: (Utc, Utc),
    pub(super) key: KeyAlgorithm,
}

/// A new client certificate and its key. Has no `Debug`, so that no log shows the key.
pub(super) struct Certified {
    pub(super) cert: Cert,
    pub(super) key: PrivateKey,
}

impl Client<'_> {
    pub(super) fn certify(&self, authority: &Authority) -> Result<Certified, IssueError> {
        let text = template::text("client").unwrap_or_default();
        let base = Template::parse(text.as_bytes()).unwrap_or_default();
        let groups = self.groups.iter();
        let template = Template {
            common_name: Some(self.name.to_owned()),
            names: groups
                .map(|group| (Attribute::Organization, group.clone()))
                .collect(),
            ..base
        };
        let key = crypto::generate(&self.key, KeyForm::Pkcs1)?;
        let signer = Signer::load(&key)?;
        let prototype = issue::from_template(&template, &[])?;
        let (begin, end) = self.valid;
        let spki = signer.spki();
        let cert = issue::reissue(&prototype, authority, spki, begin, end, None, &[])?;
        Ok(Certified { cert, key })
    }
}

impl Certified {
    /// The record of the certificate for the journal.
    pub(super) fn facts(&self, credential: &str) -> Issued {
        Issued::of(credential, &self.cert, None)
    }

    pub(super) fn identity(&self) -> Result<ClientIdentity, TlsError> {
        ClientIdentity::new(vec![self.cert.der.clone()], &self.key)
    }
}

/// The CA that signs the administrators' client certificates, according to the profile.
pub(super) fn client_ca<'a>(
    target: &Target,
    inventory: &'a Inventory,
) -> Option<&'a AuthorityState> {
    let mut admins = target.profile.admin.iter();
    let rule = admins.find_map(|id| target.profile.credential.get(id))?;
    inventory.authority(&rule.signer)
}

/// Why the CA cannot sign client certificates on this node.
#[derive(Debug, thiserror::Error)]
pub(super) enum AuthorityError {
    #[error("{}: {why}", path.shown())]
    Issue { path: PathBuf, why: IssueError },
    #[error("{} {why}", path.shown())]
    Key { path: PathBuf, why: KeyError },
    #[error("the CA's key is not here: no {}", .0.shown())]
    NoKey(PathBuf),
    #[error("the layout names no CA for clients")]
    NotNamed,
    /// The CA has expired, or is not valid yet.
    #[error("the CA {id} is valid from {begin} to {end} only")]
    OutOfDate { id: String, begin: Utc, end: Utc },
    #[error("the CA {0} cannot be read")]
    UnreadableCert(String),
    #[error("{} {why}", path.shown())]
    UnreadableKey { path: PathBuf, why: String },
}

/// That CA with its key.
pub(super) fn client_authority(
    target: &Target,
    inventory: &Inventory,
) -> Result<Authority, AuthorityError> {
    let ca = client_ca(target, inventory);
    let ca = ca.ok_or(AuthorityError::NotNamed)?;
    let path = || ca.key_path.clone();
    let unreadable = |why: &str| AuthorityError::UnreadableKey {
        path: path(),
        why: why.to_owned(),
    };
    let cert = ca
        .cert()
        .ok_or_else(|| AuthorityError::UnreadableCert(ca.id.clone()))?;
    if inventory.at > cert.not_after || inventory.at < cert.not_before {
        return Err(AuthorityError::OutOfDate {
            id: ca.id.clone(),
            begin: cert.not_before,
            end: cert.not_after,
        });
    }
    match &ca.key {
        Observed::Absent => return Err(AuthorityError::NoKey(path())),
        Observed::Unknown(why) => return Err(unreadable(why)),
        Observed::Present(_) => {},
    }
    let read = target.disk.read(&Place::File(ca.key_path.clone()));
    let Ok(Observed::Present((_, Blob::File(pem)))) = read else {
        return Err(unreadable("cannot be read"));
    };
    let key =
        PrivateKey::from_pem(&pem).map_err(|why| AuthorityError::Key { path: path(), why })?;
    let chain = ca.chain.present().cloned().unwrap_or_default();
    let authority = Authority::load(cert.clone(), chain, &key);
    authority.map_err(|why| AuthorityError::Issue { path: path(), why })
}

/// Refuses to issue anything while the clock is implausible.
pub(super) fn refuse_clock(inventory: &Inventory) -> Result<(), AccessError> {
    let judged = inventory.clock.judge(inventory.at);
    let hint = "set the clock, or state the true time: --now RFC3339";
    judged.map_err(|error| AccessError::refused(error.to_string(), hint))
}

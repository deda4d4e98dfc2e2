//! Exports, creates and bundles CA certificates outside of a run. Existing files are never replaced. Nothing trusts a new CA
//! before a rotation distributes it.

use std::path::{Path, PathBuf};

use serde::Serialize;
use zeroize::Zeroizing;

use crate::diagnose::defect;
use crate::diagnose::defect::RenewBefore;
use crate::host::fs::{Disk, Readers, StoreError, absolute, write_together};
use crate::node::inventory::AuthorityState;
use crate::observe::Depth;
use crate::ops::target::Target;
use crate::pki::cert::{Cert, CertError};
use crate::pki::cert_template::Template;
use crate::pki::crypto::{self, CryptoError};
use crate::pki::digest::Digest;
use crate::pki::issue::{self, IssueError};
use crate::pki::key::{KeyAlgorithm, KeyForm};
use crate::pki::name::{NameError, Shown as _};
use crate::pki::utc::Utc;

/// The default validity of a new CA in seconds, as kubeadm's.
const TEN_YEARS: i64 = 3650 * Utc::DAY;

/// A file to write.
pub struct NewFile {
    pub name: String,
    pub text: Zeroizing<String>,
    /// A description of the content for the operator.
    pub what: String,
}

impl NewFile {
    pub fn new(name: impl Into<String>, text: &str, what: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            text: Zeroizing::new(text.to_owned()),
            what: what.into(),
        }
    }
}

/// A new file.
#[derive(Clone, Debug, Serialize)]
pub struct Made {
    pub path: PathBuf,
    /// A description of the content for the operator.
    pub what: String,
    /// Of the text that was written: what lies there later may be somebody else's.
    #[serde(skip)]
    pub sha256: Option<Digest>,
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CaError {
    /// `ca stage` wrote only some of the CAs.
    #[error("only some of the new CAs were written")]
    Half(#[source] Box<Self>),
    /// A CA certificate of the node cannot be read.
    #[error("{} cannot be read", .0.shown())]
    Unreadable(PathBuf),
    /// The CA's key is on other nodes.
    #[error("{} is a copy; its key is on the servers of the cluster", .0.shown())]
    NoKey(PathBuf),
    #[error("this node has no CA of the layout `{0}`")]
    NoCa(String),
    /// The layout's software takes no CAs from a directory.
    #[error("in the layout `{0}`, CAs are replaced where they are")]
    NoSoftware(String),
    /// A CA of the node is an intermediate CA, so the CA above it has to issue the new one.
    #[error("{} is an intermediate CA: the CA above it has to issue the new one", .0.shown())]
    NoRoot(PathBuf),
    /// The same for `ca stage`, which takes the new one from this place.
    #[error("{} is an intermediate CA: the CA above it has to issue the new one, which belongs in {}", ca.shown(), place.shown())]
    NotIssued { ca: PathBuf, place: PathBuf },
    #[error("{} does not have the given digest", .0.shown())]
    OtherDigest(PathBuf),
    /// Files for `ca stage` that somebody may have changed on their way.
    #[error("the server would take files that this command did not make: {count}, such as {}", first.shown())]
    Unknown { first: PathBuf, count: usize },
    #[error("{} has no valid signature of its own key, so somebody may have changed it", .0.shown())]
    Changed(PathBuf),
    #[error("{} {source}", path.shown())]
    Cert { path: PathBuf, source: CertError },
    /// A certificate that must not be in a trust bundle.
    #[error("{} {why}", path.shown())]
    NoAnchor { path: PathBuf, why: String },
    #[error("the template's subject cannot be written")]
    Name(#[from] NameError),
    #[error(transparent)]
    Crypto(#[from] CryptoError),
    #[error("cannot issue the CA")]
    Issue(#[from] IssueError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Refuses a certificate whose subject and extensions a new root must not repeat. Whoever had the copied files can have put the
/// CA's public key into a certificate of his own.
pub(super) fn require_root(
    target: &Target,
    authority: &AuthorityState,
    cert: &Cert,
) -> Result<(), CaError> {
    let path = authority.cert_path.clone();
    if !cert.self_issued() {
        Err(CaError::NoRoot(path))
    } else if target.disk.is_live() || crypto::has_signed_ca(cert, cert) {
        Ok(())
    } else {
        Err(CaError::Changed(path))
    }
}

/// Writes each CA certificate of the node to `DIR/ID.crt`, for `--ca-from` on other nodes. Writes no keys.
pub fn export_authorities(target: &Target, out: &Path) -> Result<Vec<Made>, CaError> {
    let inventory = target.observe(false, Depth::Files)?;
    let readable = inventory
        .authorities
        .iter()
        .filter_map(|authority| Some((authority, authority.cert()?)));
    let files = readable.map(|(AuthorityState { id, .. }, cert)| certificate(id, cert));
    write_all(out, files.collect(), Readers::Owner)
}

/// The file of a new CA certificate.
pub fn certificate(id: &str, cert: &Cert) -> NewFile {
    let what = format!("{} until {}", cert.subject, cert.not_after.date());
    NewFile::new(format!("{id}.crt"), &cert.to_pem(), what)
}

/// Creates a self-signed CA from a template: `DIR/NAME.key` and `DIR/NAME.crt`.
pub fn init(
    template: &Template,
    name: &str,
    out: &Path,
    at: Utc,
    validity: Option<i64>,
) -> Result<Vec<Made>, CaError> {
    let algorithm = template.key.clone().unwrap_or(KeyAlgorithm::EcdsaP256);
    let key = crypto::generate(&algorithm, KeyForm::Pkcs8)?;
    let own = template.ca.as_ref();
    let validity_seconds = validity
        .or_else(|| own.and_then(|ca| ca.expiry))
        .or(template.expiry)
        .unwrap_or(TEN_YEARS);
    let path_len = own.and_then(|ca| ca.path_len);
    let subject = template.subject()?;
    let cert = issue::new_authority(
        &subject,
        &key,
        at.backdated(),
        at.plus(validity_seconds),
        path_len,
    )?;
    let what = format!("its {algorithm} key: keep it only where the CA signs");
    let key = NewFile::new(format!("{name}.key"), &key.to_pem(), what);
    let files = vec![key, certificate(name, &cert)];
    write_all(out, files, Readers::OwnerAlone)
}

/// Joins the CA certificates of several files into one PEM text, without duplicates; as a `ConfigMap` with the key `ca.crt`
/// if a name and a namespace are given. Also returns the certificates. Refuses expired certificates and those that are not CAs.
pub fn bundle(
    texts: &[(PathBuf, Vec<u8>)],
    config_map: Option<(&str, &str)>,
    at: Utc,
) -> Result<(String, Vec<Cert>), CaError> {
    let mut kept: Vec<Cert> = Vec::new();
    for (path, text) in texts {
        let certs = Cert::all_from_plain_pem(text).map_err(|source| CaError::Cert {
            path: path.clone(),
            source,
        })?;
        for cert in certs {
            let unfit = if cert.is_ca {
                defect::validity(&cert, at, RenewBefore::Expired).map(|defect| defect.text(at))
            } else {
                Some("is not a CA".to_owned())
            };
            if let Some(why) = unfit {
                return Err(CaError::NoAnchor {
                    path: path.clone(),
                    why: format!("holds {}, which {why}", cert.subject),
                });
            }
            if kept.iter().all(|known| known.der != cert.der) {
                kept.push(cert);
            }
        }
    }
    let pem: String = kept.iter().map(Cert::to_pem).collect();
    let text = match config_map {
        None => pem,
        Some((name, namespace)) => manifest(name, namespace, &pem),
    };
    Ok((text, kept))
}

fn manifest(name: &str, namespace: &str, pem: &str) -> String {
    let lines: String = pem.lines().map(|line| format!("    {line}\n")).collect();
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {name}\n  namespace: {namespace}\ndata:\n  ca.crt: |\n{lines}"
    )
}

/// Writes a new file, readable for its owner only, and creates its directory.
pub fn write_new(path: &Path, text: &str) -> Result<Vec<Made>, CaError> {
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.ok_or_else(|| StoreError::BadPath {
        path: path.to_path_buf(),
    })?;
    let file = NewFile::new(name, text, "");
    let directory = path.parent().unwrap_or_else(|| Path::new(""));
    write_all(directory, vec![file], Readers::OwnerAlone)
}

/// Writes new files into a directory, which is created if it is missing. After an error, none of them is there.
pub fn write_all(out: &Path, files: Vec<NewFile>, readers: Readers) -> Result<Vec<Made>, CaError> {
    let at = absolute(&out.join("."));
    if readers == Readers::OwnerAlone {
        // Whoever can replace a new CA key before it is installed has the cluster.
        Disk::open(Path::new("/"))?.refuse_others(at.parent().unwrap_or(&at))?;
    }
    let texts = files.iter().map(|file| (&*file.name, file.text.as_bytes()));
    write_together(&at, &texts.collect::<Vec<_>>(), readers)?;
    let made = files.into_iter().map(|file| Made {
        path: out.join(file.name),
        what: file.what,
        sha256: Some(Digest::of(file.text.as_bytes())),
    });
    Ok(made.collect())
}

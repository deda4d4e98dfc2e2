//! Defines the folder that carries certificate requests to another CA, and the answers back to the node.
//!
//! The folder contains no secrets, and nothing in it is trusted.
//!
//! ```text
//! manifest.json   what is requested: a Manifest
//! <id>.csr        PKCS#10 in PEM
//! <id>.crt        the answer: the leaf in PEM, then its intermediates
//! ```
//!
//! The format is [`SCHEMA`]; readers must ignore unknown fields. The node keeps its own copy of the manifest beside the keys,
//! and checks the answers against that copy.

pub mod answer;
pub mod terms;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::pki::cert::Cert;
use crate::pki::csr::Request;
use crate::pki::digest::Digest;
use crate::pki::key::KeyAlgorithm;
use crate::pki::name::{is_id, json_fault, word};
use crate::pki::san::San;
use crate::pki::utc::Utc;

/// The format that this build writes and reads.
pub const SCHEMA: &str = "rescue-kit/requests/v1";

pub const MANIFEST: &str = "manifest.json";

/// How many credentials may share a certificate. No layout has so many.
const MOST_SERVED: usize = 100;

/// The requests of a node.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Manifest {
    pub schema: String,
    /// The name and version of the program that wrote it.
    pub tool: String,
    /// The request folder's name on the node.
    pub request: String,
    pub node: Node,
    /// The name of the node's profile.
    pub profile: String,
    pub at: Utc,
    /// The content of each CA's certificate file, by id; the signing certificate first.
    pub authorities: BTreeMap<String, Vec<Issuer>>,
    pub requests: Vec<Entry>,
}

/// The node that requests certificates.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Node {
    /// The Kubernetes node name, if known.
    pub name: Option<String>,
    /// The same id as in plans.
    pub id: Digest,
}

/// A CA certificate.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Issuer {
    /// For display.
    pub subject: String,
    pub sha256: Digest,
    pub pem: String,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Entry {
    /// The credential's id.
    pub id: String,
    /// The id and `.csr`.
    pub file: String,
    /// The CA's id.
    pub signer: String,
    /// The ids of all credentials that share this certificate; together they determine the allowed usages.
    pub serves: Vec<String>,
    /// The content of the request.
    #[serde(flatten)]
    pub asks: Asks,
    /// The requested validity in seconds.
    pub validity_seconds: i64,
    /// Whether the file also needs the CA's intermediates, as the old one contained them.
    pub chain: bool,
}

/// The content of a request.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Asks {
    /// The whole subject, for display.
    pub subject: String,
    /// The user name for Kubernetes.
    pub common_name: Option<String>,
    /// The groups for Kubernetes.
    pub groups: Vec<String>,
    pub sans: Vec<San>,
    /// Key usages, as RFC 5280 names them.
    pub key_usages: Vec<String>,
    /// Extended key usages, as RFC 5280 names them.
    pub extended_usages: Vec<String>,
    /// The object identifiers of all extensions.
    pub extensions: Vec<String>,
    pub key: KeyAlgorithm,
    /// The digest of the DER of the `SubjectPublicKeyInfo`.
    pub spki_sha256: Digest,
    /// The digest of the request's DER.
    pub sha256: Digest,
}

/// Why a file is not a valid manifest. Its text follows the path.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum ManifestError {
    /// It is not JSON, or lacks a field.
    #[error("is not a request manifest: {0}")]
    Json(String),
    /// It has another format.
    #[error("has the format `{0}`, but this build reads {SCHEMA}")]
    Schema(String),
    /// Two entries have the same id.
    #[error("names `{0}` twice")]
    Twice(String),
    #[error("names more than {MOST_SERVED} credentials for the certificate of `{0}`")]
    Crowded(String),
    /// An id is not a valid file name.
    #[error("has the id `{0}`, which is not a plain file name")]
    Id(String),
    /// An entry's file name does not match its id.
    #[error("names the file `{file}` for `{id}` instead of {id}.csr")]
    File {
        id: String,
        /// The file name, without control characters.
        file: String,
    },
}

impl Manifest {
    /// Parses a manifest. Rejects duplicate ids, ids that are not plain file names, and file names that do not match the id.
    pub fn parse(json: &[u8]) -> Result<Self, ManifestError> {
        let read: Self = serde_json::from_slice(json)
            .map_err(|error| ManifestError::Json(json_fault(&error)))?;
        if read.schema != SCHEMA {
            return Err(ManifestError::Schema(word(&read.schema)));
        }
        let mut known = BTreeSet::new();
        for entry in &read.requests {
            if !is_id(&entry.id) {
                return Err(ManifestError::Id(word(&entry.id)));
            }
            if entry.file != entry.request_file() {
                let (id, file) = (entry.id.clone(), word(&entry.file));
                return Err(ManifestError::File { id, file });
            }
            if entry.serves.len() > MOST_SERVED {
                return Err(ManifestError::Crowded(entry.id.clone()));
            }
            if !known.insert(entry.id.as_str()) {
                return Err(ManifestError::Twice(entry.id.clone()));
            }
        }
        Ok(read)
    }

    pub fn to_json(&self) -> Vec<u8> {
        // Plain values always serialise.
        let mut text = serde_json::to_vec_pretty(self).unwrap_or_default();
        text.push(b'\n');
        text
    }

    pub fn entry(&self, id: &str) -> Option<&Entry> {
        self.requests.iter().find(|entry| entry.id == id)
    }

    /// The node's name for messages, without control characters.
    pub fn asker(&self) -> String {
        let name = self.node.name.as_deref();
        name.map_or_else(|| "a node without a name".to_owned(), word)
    }
}

impl Issuer {
    pub fn of(cert: &Cert) -> Self {
        Self {
            subject: cert.subject.to_string(),
            sha256: cert.sha256(),
            pem: cert.to_pem(),
        }
    }

    /// Parses the PEM; `None` if it contains no certificate.
    pub fn cert(&self) -> Option<Cert> {
        Cert::all_from_pem(self.pem.as_bytes()).ok()?.pop()
    }
}

impl Entry {
    /// Whether the answers to both requests would go to the same file.
    pub fn shares_file_with(&self, other: &Self) -> bool {
        self.id == other.id || self.serves.iter().any(|id| other.serves.contains(id))
    }

    pub fn request_file(&self) -> String {
        format!("{}.csr", self.id)
    }

    pub fn answer_file(&self) -> String {
        format!("{}.crt", self.id)
    }

    /// The name of the private key's file, which never leaves the node.
    pub fn key_file(&self) -> String {
        format!("{}.key", self.id)
    }

    /// Whether a certificate contains this request's public key.
    pub fn has_key_of(&self, cert: &Cert) -> bool {
        Digest::of(&cert.spki) == self.asks.spki_sha256
    }
}

impl Asks {
    pub fn of(request: &Request) -> Self {
        let wish = &request.wish;
        Self {
            subject: wish.subject.to_string(),
            common_name: wish.subject.common_name(),
            groups: wish.subject.organizations(),
            sans: wish.sans.clone(),
            key_usages: wish.key_usages.clone(),
            extended_usages: wish.extended_usages.clone(),
            extensions: request.extensions(),
            key: wish.key.clone(),
            spki_sha256: Digest::of(&wish.spki),
            sha256: request.sha256(),
        }
    }

    /// The parts in which two requests differ; empty only if their bytes are equal.
    pub fn differences(&self, other: &Self) -> Vec<&'static str> {
        let subject = (&self.subject, &self.common_name, &self.groups)
            == (&other.subject, &other.common_name, &other.groups);
        let usages = (&self.key_usages, &self.extended_usages)
            == (&other.key_usages, &other.extended_usages);
        let key = (&self.key, self.spki_sha256) == (&other.key, other.spki_sha256);
        let parts = [
            ("public key", key),
            ("subject", subject),
            ("names", self.sans == other.sans),
            ("usages", usages),
            ("extensions", self.extensions == other.extensions),
            ("digest", self.sha256 == other.sha256),
        ];
        let differing = parts.into_iter().filter(|(_, same)| !same);
        differing.map(|(part, _)| part).collect()
    }
}

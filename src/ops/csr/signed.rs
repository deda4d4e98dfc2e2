//! The result of signing: one row a request.

use serde::Serialize;

use crate::pki::digest::Digest;
use crate::pki::name::printable;
use crate::pki::utc::Utc;
use crate::plan::csr_folder::{Asks, Entry};

#[derive(Debug, Default, Serialize)]
pub struct Signed {
    /// One row a request, by folder, then in the manifest's order.
    pub requests: Vec<Row>,
    pub milliseconds: Times,
}

/// Milliseconds.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Times {
    /// Reading, checking and signing the requests, and writing the certificates.
    pub sign: u64,
    /// Syncing the certificates to disk.
    pub sync: u64,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Row {
    /// The folder's name, or the node's for a text; empty for the folder that the operator named.
    pub folder: String,
    /// The credential's id, or the name of a file that the manifest does not name.
    pub id: String,
    /// The request's file name; empty if the whole text of a node is meant.
    pub file: String,
    pub state: State,
    /// The last second of validity of the new certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_after: Option<Utc>,
    /// What shortened the requested validity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capped: Option<Cap>,
    /// What the certificate says.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asks: Option<Box<Shown>>,
    /// Pairs of a reason for the refusal, a predicate about the file, and a hint.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub why: Vec<(String, String)>,
}

/// The parts of a certificate that decide what it opens.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Shown {
    pub subject: String,
    pub names: Vec<String>,
    /// Extended key usages, as RFC 5280 names them.
    pub usages: Vec<String>,
    /// The digest of the request's DER.
    pub sha256: Digest,
}

impl Shown {
    /// The request was compared with these values.
    pub(super) fn of(asks: &Asks) -> Self {
        Self {
            subject: asks.subject.clone(),
            names: asks.sans.iter().map(ToString::to_string).collect(),
            usages: asks.extended_usages.clone(),
            sha256: asks.sha256,
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It would be signed.
    Acceptable,
    /// A certificate already exists.
    Answered,
    /// The request is for another CA.
    Elsewhere,
    /// The request is acceptable, but another one of the folder was refused.
    Held,
    Refused,
    Signed,
    /// It was signed, and writing the certificate failed. That can leave it on the disk.
    Unwritten,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cap {
    /// The expiry of the CA.
    Authority,
    /// The operator's limit.
    Policy,
}

impl Signed {
    pub(super) fn of(requests: Vec<Row>) -> Self {
        Self {
            requests,
            milliseconds: Times::default(),
        }
    }

    pub fn count(&self, state: State) -> usize {
        let so = |row: &&Row| row.state == state;
        self.requests.iter().filter(so).count()
    }
}

impl Row {
    pub(super) fn of(folder: &str, entry: &Entry, state: State) -> Self {
        Self {
            folder: folder.to_owned(),
            id: entry.id.clone(),
            file: entry.request_file(),
            state,
            not_after: None,
            capped: None,
            asks: None,
            why: Vec::new(),
        }
    }

    /// The row of a refused file.
    pub(super) fn refused(folder: &str, file: &str, why: &str, hint: &str) -> Self {
        Self {
            folder: folder.to_owned(),
            id: printable(file.strip_suffix(".csr").unwrap_or(file)),
            file: printable(file),
            state: State::Refused,
            not_after: None,
            capped: None,
            asks: None,
            why: vec![(why.to_owned(), hint.to_owned())],
        }
    }
}

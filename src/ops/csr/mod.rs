//! Certificates from a CA on another machine: requests go out in a folder, signed certificates come back. Keys never leave the
//! node.
//!
//! `Signing::examine` in [`sign`] decides whether a request is signed, with the rules of `plan/csr_folder/terms`.

pub mod files;
pub mod generate;
pub mod install;
pub mod sign;
pub mod signed;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::apply::journal::{self, Issued, RunEnd};
use crate::apply::run_dir;
use crate::diagnose::finding::Finding;
use crate::host::fs::{RunDir, StoreError};
use crate::node::inventory::{CredentialState, Inventory};
use crate::observe::Depth;
use crate::ops::failure::RescueError;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::crypto::CryptoError;
use crate::pki::csr::RequestError;
use crate::pki::digest::Digest;
use crate::pki::issue::IssueError;
use crate::pki::name::{NameError, Shown as _};
use crate::pki::utc::Utc;
use crate::plan::csr_folder::{Entry, Manifest, ManifestError};
use crate::plan::step::KeyPlan;

/// The largest copy of the node's own manifest that is read, in bytes.
const KEPT_LIMIT: u64 = 64 << 20;

/// The largest request, certificate or manifest that is read from a folder, in bytes. A manifest of that size has 600 requests.
const PEM_LIMIT: u64 = 1 << 20;

/// The node's own copy of the manifest, beside the keys.
const KEPT: &str = "request.json";

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CsrError {
    #[error("a cryptographic operation failed")]
    Crypto(#[from] CryptoError),
    /// The state directory is not below the root, so that keys in it cannot be installed.
    #[error("the state directory {} is not below the root, and new keys must stay on the node", .0.shown())]
    Elsewhere(PathBuf),
    /// Some certificates are written, others are not.
    #[error("not all requests in {} could be signed", folder.shown())]
    Half {
        folder: PathBuf,
        source: StoreError,
        /// What became of the requests up to then.
        requests: Vec<signed::Row>,
    },
    #[error("cannot make a request for {id}")]
    Issue { id: String, source: IssueError },
    #[error("{} {source}", path.shown())]
    Manifest {
        path: PathBuf,
        source: ManifestError,
    },
    #[error("{} has no signed certificates: no file is named ID.crt", .0.shown())]
    NoAnswers(PathBuf),
    #[error("{} has no requests: neither it nor a folder in it has a manifest.json", .0.shown())]
    NoRequests(PathBuf),
    #[error("{} has the requests of another node: {asker}", path.shown())]
    OtherNode {
        path: PathBuf,
        /// The name or id of the node that made the requests.
        asker: String,
    },
    #[error("refused; nothing was changed")]
    Refused(Vec<Finding>),
    /// A new request cannot be parsed: a bug.
    #[error("the new request for {id} cannot be parsed, which is a bug")]
    Reread { id: String, source: RequestError },
    #[error(transparent)]
    Rescue(#[from] RescueError),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The folder already has a manifest or requests.
    #[error("{} already has requests", .0.shown())]
    Taken(PathBuf),
}

impl CsrError {
    fn name(id: &str, source: NameError) -> Self {
        let id = id.to_owned();
        Self::Issue {
            id,
            source: source.into(),
        }
    }
}

/// Requests of this node that wait for their certificates.
struct Pending {
    /// The directory on the node.
    path: PathBuf,
    dir: RunDir,
    manifest: Manifest,
}

/// Whether the state directory has the keys of requests, or what is left of them.
pub fn has_requests(target: &Target) -> Result<bool, StoreError> {
    Ok(!target.state.names(&requests_dir(target))?.is_empty())
}

fn requests_dir(target: &Target) -> PathBuf {
    target.look.state_dir.join("requests")
}

/// Installing moves a key from the state directory to a path below the root, so both must be on the same node.
fn refuse_state_elsewhere(target: &Target) -> Result<(), CsrError> {
    if target.state.root() == target.disk.root() {
        return Ok(());
    }
    Err(CsrError::Elsewhere(target.look.state_dir.clone()))
}

/// Returns the requests of this node, newest first. Skips directories without a manifest: writing them was interrupted.
fn pending(target: &Target) -> Result<Vec<Pending>, CsrError> {
    let names = target.state.names(&requests_dir(target))?.into_iter().rev();
    let mut pending = Vec::new();
    for name in names.filter(|name| run_dir::is_name(name)) {
        let path = requests_dir(target).join(name);
        let dir = target.state.run_dir(&path, false)?;
        if let Some(json) = dir.read_within(KEPT, KEPT_LIMIT)? {
            let manifest = Manifest::parse(&json).map_err(|source| CsrError::Manifest {
                path: path.join(KEPT),
                source,
            })?;
            pending.push(Pending {
                path,
                dir,
                manifest,
            });
        }
    }
    Ok(pending)
}

/// The requests that wait for their certificates, newest first.
pub fn waiting_requests(target: &Target, inventory: &Inventory) -> Result<Vec<Manifest>, CsrError> {
    let waits = |manifest: &Manifest| {
        let mut entries = manifest.requests.iter();
        entries.any(|entry| !is_installed(entry, inventory))
    };
    let manifests = pending(target)?.into_iter().map(|pending| pending.manifest);
    Ok(manifests.filter(waits).collect())
}

/// Deletes the keys of installed certificates and of earlier requests for them from the state directory, requests that have no key
/// left, and those that were interrupted before their manifest was written.
///
/// Keeps the keys of runs that can be rolled back: then the signed certificates can be installed again.
pub fn forget_installed(target: &Target) -> Result<(), CsrError> {
    let inventory = target.observe(false, Depth::Files)?;
    let history = History::read(target)?;
    for name in target.state.names(&requests_dir(target))? {
        let all = target.state.run_dir(&requests_dir(target), false)?;
        if !all.exists(&format!("{name}/{KEPT}"))? {
            all.remove_tree(&name)?;
        }
    }
    let (all, mut installed, mut waiting) = (pending(target)?, Vec::new(), Vec::new());
    for pending in &all {
        let mut waits = false;
        for entry in &pending.manifest.requests {
            let key = entry.key_file();
            let is_answered = history.installed_at(entry) >= Some(pending.manifest.at);
            // A request that reuses the installed key has no file here, and fits the certificate that it is to replace.
            let has_key = pending.dir.exists(&key)?;
            let in_place = inventory
                .credential(&entry.id)
                .and_then(CredentialState::cert);
            waits |= !has_key
                && !is_answered
                && in_place.is_some_and(|cert| {
                    entry.has_key_of(cert) && cert.not_before < pending.manifest.at.backdated()
                });
            let is_used = is_installed(entry, &inventory) || history.installed_at(entry).is_some();
            if is_answered || has_key && is_used {
                installed.push(entry);
            }
            let is_kept = history.undoable_keys.contains(&pending.path.join(&key));
            if installed.iter().any(|one| one.shares_file_with(entry)) && !is_kept {
                pending.dir.remove_tree(&key)?;
            }
        }
        let keys = pending.dir.list("")?;
        waiting.push(waits || keys.iter().any(|name| name.strip_suffix(".key").is_some()));
    }
    // A later request stays as long as an earlier one for the same file: it is the reason to refuse that one's answer.
    let mut kept: Vec<&Entry> = Vec::new();
    for (Pending { manifest, .. }, waits) in all.iter().zip(waiting).rev() {
        let follows = |entry: &Entry| kept.iter().any(|one| one.shares_file_with(entry));
        if waits || manifest.requests.iter().any(follows) {
            kept.extend(&manifest.requests);
        } else {
            let all = target.state.run_dir(&requests_dir(target), false)?;
            all.remove_tree(&manifest.request)?;
        }
    }
    Ok(())
}

fn is_installed(entry: &Entry, inventory: &Inventory) -> bool {
    let mut certs = inventory
        .credentials
        .iter()
        .filter_map(CredentialState::cert);
    certs.any(|cert| entry.has_key_of(cert))
}

/// What the runs of this node have done with certificates and requested keys.
#[derive(Default)]
struct History {
    /// The certificates that runs have issued or installed. An answer that was rolled back is not among them: it may be installed again.
    certificates: Vec<Issued>,
    /// The digests of the public keys of installed answers, each with the time of the last run that installed it and was not rolled back.
    used_keys: BTreeMap<Digest, Utc>,
    /// The requested keys that runs with undo data have installed.
    undoable_keys: BTreeSet<PathBuf>,
}

impl History {
    /// Skips unreadable runs, which `runs list` reports.
    fn read(target: &Target) -> Result<Self, CsrError> {
        let mut history = Self::default();
        for name in runs::run_names(target)? {
            let Ok(run) = runs::open_run(target, &name) else {
                continue;
            };
            let recipes = || run.plan.phases.stage.iter().map(|stage| &stage.recipe);
            let is_done = journal::end(run.records()) == Some(RunEnd::Done);
            // A run that was given up may have left some of its answers in place.
            let is_placed = |id: &str| {
                let commits = run.plan.phases.commit.iter();
                let mut own = commits.filter(|commit| commit.credential == id).peekable();
                is_done
                    || own.peek().is_some()
                        && own.all(|commit| journal::is_placed(run.records(), commit.id))
            };
            let has_answers = recipes().any(|recipe| !recipe.given.is_empty());
            let issued = journal::issued(run.records());
            let issued = issued.filter(|one| !has_answers || is_placed(&one.credential));
            history.certificates.extend(issued.cloned());
            let stages = run.plan.phases.stage.iter();
            let placed = stages.filter(|stage| is_placed(&stage.credential));
            for leaf in placed.filter_map(|stage| stage.recipe.given.first()) {
                let last = history.used_keys.entry(Digest::of(&leaf.spki));
                let last = last.or_insert(run.plan.at);
                *last = run.plan.at.max(*last);
            }
            if run.dir.exists("undo")? {
                let keys = recipes().filter_map(|recipe| match &recipe.key {
                    KeyPlan::File(path) => Some(path.clone()),
                    KeyPlan::New { .. } | KeyPlan::Reuse => None,
                });
                history.undoable_keys.extend(keys);
            }
        }
        Ok(history)
    }

    /// When a run last installed an answer with the key of this request.
    fn installed_at(&self, entry: &Entry) -> Option<Utc> {
        self.used_keys.get(&entry.asks.spki_sha256).copied()
    }
}

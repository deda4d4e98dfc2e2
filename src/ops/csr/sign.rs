//! Signs the requests of other nodes on the machine that has the CA's key. Needs no Kubernetes node and no state directory.
//!
//! Each folder or text is from one node, and all its requests are checked before the first is signed. The cores work on one
//! folder each, so that ten thousand requests need no more memory than a few.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::Path;

use serde_json::Value;

use crate::host::clock::Stopwatch;
use crate::host::fs::{Disk, Rights, RunDir, StoreError};
use crate::host::parallel;
use crate::node::profile::{ETCD_CAS, Profile, builtin};
use crate::ops::csr::files::{Files, Text};
use crate::ops::csr::signed::{Cap, Row, Shown, Signed, State, Times};
use crate::ops::csr::{CsrError, PEM_LIMIT};
use crate::pki::cert::Cert;
use crate::pki::chain;
use crate::pki::crypto;
use crate::pki::csr::Request;
use crate::pki::digest::Digest;
use crate::pki::issue::{self, Authority};
use crate::pki::name::{printable, word};
use crate::pki::pem;
use crate::pki::utc::Utc;
use crate::plan::csr_folder::terms::{self, Asker, Terms, is_limited};
use crate::plan::csr_folder::{Entry, Issuer, MANIFEST, Manifest};

/// How many seconds this machine's clock may be behind the requesting node's.
const SKEW: i64 = 600;

/// How many requests outside of the manifest are named. One node must not be able to fill the answer for all.
const MOST_UNNAMED: usize = 10;

/// How many requests a worker, an etcd machine or a tenant may bring. All of a folder are in memory at once.
const MOST_REQUESTS: usize = 64;

const ASK_AGAIN: &str = "ask for the folder again";
const ASK_NODE_AGAIN: &str = "run this on the node again: rescue-kit csr generate --out -";
const COPY_AGAIN: &str = "copy the folder again from where it was made";
const DELETE_ANSWERS: &str = "do not sign it, and delete the certificates beside it, which a forger may have got; ask for the folder again";
const DO_NOT: &str = "do not sign it; ask for the folder again";

/// The CA and the rules by which it signs.
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a flag of the command line"
)]
pub struct Signing<'a> {
    pub authority: &'a Authority,
    /// Which CAs of the layout it is, according to the operator; if empty, its name must say so.
    pub ca_ids: &'a [String],
    /// The layout of the nodes, according to the operator.
    pub profile: &'a Profile,
    /// The nodes that the requests must be from, according to the operator; each has a folder of its name, or the only folder.
    /// If empty, the manifests say whose requests they are.
    pub nodes: &'a BTreeSet<String>,
    /// The digests of the manifests by node, if the operator has them.
    pub manifests: &'a BTreeMap<String, Digest>,
    /// Whether folders inside the named one are signed although no node is named.
    pub many: bool,
    /// What a request may ask for.
    pub terms: &'a Terms,
    /// The longest validity, in seconds.
    pub max_validity: i64,
    /// If not empty, sign only these ids.
    pub only: &'a [String],
    /// Sign requests again that already have a certificate.
    pub again: bool,
    /// Sign the other requests of a folder if some are refused.
    pub partial: bool,
    /// Only say what would be signed.
    pub check: bool,
    /// If given, sign only what this says: the operator has agreed to it, and the folder may have changed since.
    pub agreed: Option<&'a Signed>,
    pub now: Utc,
}

struct Folder<'a> {
    name: &'a str,
    files: &'a Files,
    names: BTreeSet<String>,
    manifest: Manifest,
    /// The node that it must be from, if the operator named one.
    node: Option<&'a str>,
    /// The ids in the manifest that mean this CA, each with the node's certificates for its key.
    ours: BTreeMap<String, Vec<Cert>>,
}

/// What became of the requests of one node, up to an error.
#[derive(Default)]
struct Outcome {
    rows: Vec<Row>,
    error: Option<StoreError>,
}

impl Outcome {
    fn of(rows: Vec<Row>, error: Option<StoreError>) -> Self {
        Self { rows, error }
    }
}

impl Signing<'_> {
    /// Signs the requests for this CA in a folder, or in each folder inside it. Unless `partial` is set, one refused request
    /// blocks all others of its folder.
    pub fn sign(&self, folder: &Path) -> Result<Signed, CsrError> {
        let watch = Stopwatch::start();
        let root = RunDir::on_host(folder)?;
        let rights = Disk::open(Path::new("/"))?.rights_in(&root.path())?;
        let (names, is_shared) = (folders(&root, rights, self.nodes)?, rights != Rights::Own);
        let has_stray_manifest = names != [""] && has_manifest(&root)?;
        // Two workers a core: one signs while the other waits for the file system. The error of one folder stops no other.
        let Ok(outcomes) = parallel::each(&names, 2, |name| {
            Ok::<_, Infallible>(self.sign_inside(&root, name, is_shared))
        });
        let sign = watch.millis();
        let mut error = (!self.check).then(|| root.sync_all().err()).flatten();
        let (mut requests, mut found) = (Vec::new(), BTreeSet::new());
        for (name, outcome) in names.iter().zip(outcomes) {
            let Some(outcome) = outcome else { continue };
            found.insert(name.as_str());
            requests.extend(outcome.rows);
            error = error.or(outcome.error);
        }
        if found.is_empty() {
            return Err(CsrError::NoRequests(folder.to_path_buf()));
        }
        let missing = self
            .nodes
            .iter()
            .filter(|node| !found.contains("") && !found.contains(node.as_str()));
        requests.extend(missing.map(|node| Row::refused(node, MANIFEST, "is missing", ASK_AGAIN)));
        // An earlier command, without the names of the nodes, may have signed its requests.
        if has_stray_manifest {
            let why = "lies beside the folders of the nodes, and none of them made it";
            requests.push(Row::refused("", MANIFEST, why, DELETE_ANSWERS));
        }
        if let Some(source) = error {
            return Err(CsrError::Half {
                folder: folder.to_path_buf(),
                source,
                requests,
            });
        }
        Ok(Signed {
            requests,
            milliseconds: Times {
                sign,
                sync: watch.millis() - sign,
            },
        })
    }

    /// As [`Signing::sign`], for the texts of several nodes, by name. Returns for each its rows, and its text with the certificates
    /// unless it is unusable.
    pub fn sign_texts(
        &self,
        texts: &[(String, Value)],
    ) -> Result<Vec<(Signed, Option<Text>)>, CsrError> {
        parallel::each(texts, 1, |(name, text)| {
            let files = match Text::parse(text) {
                Ok(text) => Files::from(text),
                Err(error) => {
                    let row = Row {
                        id: printable(name),
                        ..Row::refused(name, "", &error.to_string(), ASK_NODE_AGAIN)
                    };
                    return Ok((Signed::of(vec![row]), None));
                },
            };
            let Outcome { rows, error } = self.sign_files(name, &files).unwrap_or_default();
            match error {
                None => Ok((Signed::of(rows), files.into_text())),
                Some(error) => Err(error.into()),
            }
        })
    }

    /// Signs the requests in the folder with one of the names of [`folders`]; `None` if it is no directory or has no manifest.
    fn sign_inside(&self, root: &RunDir, name: &str, is_shared: bool) -> Option<Outcome> {
        match inside(root, name, is_shared) {
            Ok(directory) => self.sign_files(name, &Files::Directory(directory?)),
            Err(error @ StoreError::Open { .. }) => {
                let row = Row::refused(name, MANIFEST, &unreadable(&error), COPY_AGAIN);
                Some(Outcome::of(vec![row], None))
            },
            Err(error) => Some(Outcome::of(Vec::new(), Some(error))),
        }
    }

    /// Signs the requests of one node; `None` if it has no manifest.
    fn sign_files(&self, name: &str, files: &Files) -> Option<Outcome> {
        let folder = match self.open(name, files)? {
            Ok(folder) => folder,
            Err(row) => return Some(Outcome::of(vec![row], None)),
        };
        let entries = folder.manifest.requests.iter();
        let wanted = entries.filter(|entry| self.only.is_empty() || self.only.contains(&entry.id));
        let examined: Vec<(&Entry, Result<Request, Box<Row>>)> = wanted
            .map(|entry| (entry, self.examine(&folder, entry)))
            .collect();
        let mut rows = folder.unnamed();
        let refused = |row: &Row| row.state == State::Refused;
        let is_refused = rows.iter().any(refused)
            || examined
                .iter()
                .any(|(_, examined)| examined.as_ref().is_err_and(|row| refused(row)));
        for (entry, examined) in examined {
            let (row, text) = match examined {
                Err(row) => (*row, None),
                Ok(_) if is_refused && !self.partial => (Row::of(name, entry, State::Held), None),
                Ok(request) => self.answer(&folder, entry, &request),
            };
            let written = text.map(|text| files.write(&entry.answer_file(), text.as_bytes()));
            if let Some(Err(error)) = written {
                let state = State::Unwritten;
                rows.push(Row { state, ..row });
                return Some(Outcome::of(rows, Some(error)));
            }
            rows.push(row);
        }
        Some(Outcome::of(rows, None))
    }

    /// Reads the manifest. Returns `None` if there is none, and a row with the reason if it cannot be used.
    fn open<'a>(&'a self, name: &'a str, files: &'a Files) -> Option<Result<Folder<'a>, Row>> {
        let refuse = |why: &str, hint| Some(Err(Row::refused(name, MANIFEST, why, hint)));
        // Parsed JSON can take seventy times its size.
        let json = match files.read(MANIFEST, PEM_LIMIT) {
            Ok(json) => json?,
            Err(error) => return refuse(&unreadable(&error), COPY_AGAIN),
        };
        let node = match self.node(name) {
            Ok(node) => node,
            Err((why, hint)) => return refuse(why, hint),
        };
        // First, because a forged manifest could choose the words of the other refusals.
        let digest = self.manifests.get(node.unwrap_or_default());
        if !self.manifests.is_empty() && digest != Some(&Digest::of(&json)) {
            return refuse("does not have the given digest", DELETE_ANSWERS);
        }
        let manifest = match Manifest::parse(&json) {
            Ok(manifest) => manifest,
            Err(error) => return refuse(&error.to_string(), COPY_AGAIN),
        };
        if let (Some(node), Some(claimed)) = (node, &manifest.node.name)
            && node != claimed
        {
            let why = format!("is from the node `{}` instead of `{node}`", word(claimed));
            return refuse(&why, "do not sign it; ask who made it");
        }
        if is_limited(self.profile) && manifest.requests.len() > MOST_REQUESTS {
            return refuse(&format!("names more than {MOST_REQUESTS} requests"), DO_NOT);
        }
        let names = match files.names() {
            Ok(names) => names.into_iter().collect(),
            Err(error) => return refuse(&unreadable(&error), COPY_AGAIN),
        };
        let asked = manifest.authorities.iter();
        let ours = asked.filter_map(|(id, asked)| Some((id.clone(), self.nodes_copies(asked)?)));
        Some(Ok(Folder {
            name,
            names,
            ours: ours.collect(),
            files,
            manifest,
            node,
        }))
    }

    /// The node that a folder must be from; `None` if the operator named none.
    fn node(&self, folder: &str) -> Result<Option<&str>, (&'static str, &'static str)> {
        match self.nodes.first() {
            None if folder.is_empty() || self.many => Ok(None),
            None => Err((
                "is in a subfolder, which a worker on the way could have added",
                "name the control planes: --node NAME,NAME; or, if no other node had the stick: --many",
            )),
            Some(only) if folder.is_empty() && self.nodes.len() == 1 => Ok(Some(only)),
            Some(_) => self.nodes.get(folder).map(|node| Some(&**node)).ok_or((
                "is in a folder that has not the name of a given node",
                "name the folder like its node, and the node: --node NAME; if no node of yours made it, delete it with its certificates",
            )),
        }
    }

    /// Returns the request if it may be signed, else the row that says why not.
    fn examine(&self, folder: &Folder, entry: &Entry) -> Result<Request, Box<Row>> {
        let refuse = |why: &str, hint: &str| {
            let file = entry.request_file();
            Box::new(Row::refused(folder.name, &file, why, hint))
        };
        if is_limited(self.profile) && !self.profile.authority.contains_key(&entry.signer) {
            return Err(refuse(
                "asks for a CA that the layout does not have",
                DO_NOT,
            ));
        }
        let has_system_group = entry
            .asks
            .groups
            .iter()
            .any(|group| group.starts_with("system:"));
        if !folder.ours.contains_key(&entry.signer)
            || self.is_of_other_ca(&entry.id, has_system_group)
        {
            return Err(Box::new(Row::of(folder.name, entry, State::Elsewhere)));
        }
        if self.differs_from_nodes_copy(folder, entry) {
            let why = "is for a certificate of this CA that ends later than --ca-cert, or has another key identifier";
            return Err(refuse(
                why,
                "name the CA's present certificate: --ca-cert FILE",
            ));
        }
        let at = folder.manifest.at;
        if at > self.now.plus(SKEW) {
            let why = format!("was made at {at}, which is later than the clock here");
            let hint = "if the node's clock is wrong, ask for the folder again; else set this one, or state the true time: --now RFC3339";
            return Err(refuse(&why, hint));
        }
        if entry.validity_seconds < issue::SHORTEST_VALIDITY {
            let why = "asks for a certificate that would expire before it is in use";
            return Err(refuse(why, ASK_AGAIN));
        }
        // Before the request is read: a manifest can name thousands.
        let (claimed, named) = (&folder.manifest.profile, &self.profile.name);
        // A worker that also runs etcd gets what other workers get.
        if claimed != named && !(is_limited(self.profile) && builtin::extends(claimed, named)) {
            let name = word(claimed);
            let why = format!("has the profile `{name}`, which is not known or not allowed here");
            return Err(refuse(
                &why,
                "do not sign it, unless you know that the node has that layout: --profile NAME|FILE",
            ));
        }
        if let Err(unknown) = terms::credential(&entry.id, self.profile) {
            return Err(refuse(&unknown.to_string(), unknown.hint()));
        }
        let text = folder.files.read(&entry.request_file(), PEM_LIMIT);
        let text = text.map_err(|error| refuse(&unreadable(&error), ASK_AGAIN))?;
        let text = text.ok_or_else(|| refuse("is missing", ASK_AGAIN))?;
        let request = Request::from_pem(&text);
        let request = request.map_err(|error| refuse(&error.to_string(), ASK_AGAIN))?;
        let node = match folder.node {
            Some(name) => Asker::Known(name),
            None => Asker::Claimed(folder.manifest.node.name.as_deref()),
        };
        // The usages of a certificate that the operator left out do not count, nor of one that this CA would not sign.
        let mut wanted = entry.clone();
        wanted.serves.retain(|id| {
            (self.only.is_empty() || self.only.contains(id))
                && !self.is_of_other_ca(id, has_system_group)
        });
        let refusals = self.terms.refusals(&request, &wanted, self.profile, node);
        if !refusals.is_empty() {
            let why = refusals.iter();
            let why = why.map(|refusal| (refusal.to_string(), refusal.hint().to_owned()));
            return Err(Box::new(Row {
                why: why.collect(),
                ..Row::of(folder.name, entry, State::Refused)
            }));
        }
        self.examine_answer(folder, entry)?;
        match crypto::verify_request(&request) {
            Ok(()) => Ok(request),
            Err(_) => Err(refuse("is not signed by its own key", DO_NOT)),
        }
    }

    /// An existing certificate is only replaced with `again`, and only if it has the same key.
    fn examine_answer(&self, folder: &Folder, entry: &Entry) -> Result<(), Box<Row>> {
        let file = entry.answer_file();
        if !folder.names.contains(&file) {
            return Ok(());
        }
        let text = folder.files.read(&file, PEM_LIMIT);
        // A power cut can leave a file without its content.
        if matches!(&text, Ok(Some(text)) if text.iter().all(|byte| *byte == 0)) {
            return Ok(());
        }
        let text = text.ok().flatten().unwrap_or_default();
        let certs = Cert::all_from_pem(&text).unwrap_or_default();
        if !certs.first().is_some_and(|leaf| entry.has_key_of(leaf)) {
            let why = format!("already has a certificate, {file}, with another key");
            let hint = "move that file away";
            let file = entry.request_file();
            return Err(Box::new(Row::refused(folder.name, &file, &why, hint)));
        }
        if self.again {
            return Ok(());
        }
        let is_ours = |leaf: &&Cert| crypto::verify(leaf, &self.authority.cert).is_ok();
        let fault = match certs.first().filter(is_ours) {
            None => "which another CA signed",
            Some(leaf) if leaf.not_after <= self.now => "which has expired",
            // With `--key reuse`, the certificate that the node has can lie there.
            Some(leaf) if leaf.not_before.plus(SKEW) < folder.manifest.at.backdated() => {
                "which is older than the request"
            },
            Some(leaf) if entry.asks.sans.iter().any(|san| !leaf.sans.contains(san)) => {
                "which lacks a requested name"
            },
            Some(_) => return Err(Box::new(Row::of(folder.name, entry, State::Answered))),
        };
        let why = format!("already has a certificate, {file}, {fault}");
        let hint = "replace it: --again";
        let file = entry.request_file();
        Err(Box::new(Row::refused(folder.name, &file, &why, hint)))
    }

    /// The row of a request that may be signed, and the certificate with its chain if it was.
    fn answer(&self, folder: &Folder, entry: &Entry, request: &Request) -> (Row, Option<String>) {
        let refuse = |why: &str| {
            (
                Row::refused(folder.name, &entry.request_file(), why, DO_NOT),
                None,
            )
        };
        let (not_after, capped) = self.end(entry);
        let row = |state| Row {
            not_after: Some(not_after),
            capped,
            asks: Some(Box::new(Shown::of(&entry.asks))),
            ..Row::of(folder.name, entry, state)
        };
        let acceptable = row(State::Acceptable);
        if self.check {
            return (acceptable, None);
        }
        if self
            .agreed
            .is_some_and(|agreed| !agreed.requests.contains(&acceptable))
        {
            return refuse("changed after it was shown");
        }
        let ca = &self.authority.cert;
        let not_before = self.now.backdated().max(ca.not_before);
        let leaf = issue::answer(request, self.authority, not_before, not_after);
        let leaf = match leaf {
            Ok(leaf) => leaf,
            Err(error) => return refuse(&format!("cannot be signed: {error}")),
        };
        let mut text = pem::encode("CERTIFICATE", &leaf).to_string();
        for link in &self.authority.chain {
            text.push_str(&link.to_pem());
        }
        (row(State::Signed), Some(text))
    }

    /// The expiry of the new certificate, and what shortened its validity.
    fn end(&self, entry: &Entry) -> (Utc, Option<Cap>) {
        let wanted = entry.validity_seconds;
        let (seconds, cut) = if wanted > self.max_validity {
            (self.max_validity, Some(Cap::Policy))
        } else {
            (wanted, None)
        };
        let (end, last) = (self.now.plus(seconds), self.authority.cert.not_after);
        if end > last {
            return (last, Some(Cap::Authority));
        }
        (end, cut)
    }

    /// Whether the layout has this certificate signed by another CA than this one. A manifest could claim anything: with a certificate of
    /// etcd's CA, a worker could change all data of the cluster, and the cluster's CA could make it the API server. So the CA's name
    /// decides where kubeadm's names tell the CAs apart, and else the operator.
    fn is_of_other_ca(&self, id: &String, has_system_group: bool) -> bool {
        let profile = self.profile;
        let Ok(rule) = terms::credential(id, profile) else {
            return false;
        };
        let is_for_etcd = ETCD_CAS.contains(&rule.signer.as_str());
        // These groups mean nothing to etcd, but much to the API server.
        let opens_api = is_for_etcd && has_system_group;
        let own = self.authority.cert.subject.common_name();
        let own = own.as_deref();
        let is_of_cluster = own == Some("kubernetes");
        match own {
            _ if !self.ca_ids.is_empty() && !self.ca_ids.contains(&rule.signer) => true,
            Some("etcd-ca") => !is_for_etcd,
            Some(own @ "front-proxy-ca") => rule.signer != own,
            _ if !self.ca_ids.is_empty() => is_limited(profile) && is_of_cluster && opens_api,
            _ if is_limited(profile) => {
                rule.signer != "ca" || !is_of_cluster && profile.authority.len() > 1
            },
            // Some name all CAs `kubernetes`. A control plane gains nothing by another one.
            _ if !is_of_cluster || self.only.contains(id) => false,
            _ => {
                let stated = |id: &String| profile.authority.get(id)?.name.as_deref();
                let is_named = profile.authority.keys().any(|id| stated(id) == own);
                stated(&rule.signer).map_or(opens_api || is_named, |name| Some(name) != own)
            },
        }
    }

    /// Whether the CA's certificate here, which may have come on the stick, would spoil or shorten the new one.
    fn differs_from_nodes_copy(&self, folder: &Folder, entry: &Entry) -> bool {
        let own = &self.authority.cert;
        let mut copies = folder.ours.get(&entry.signer).into_iter().flatten();
        let is_cut = matches!(self.end(entry).1, Some(Cap::Authority));
        copies.any(|ca| ca.ski != own.ski || is_cut && ca.not_after > own.not_after)
    }

    /// The certificates for this CA's key among those that a manifest names; `None` unless they mean this CA, or a CA above it.
    fn nodes_copies(&self, asked: &[Issuer]) -> Option<Vec<Cert>> {
        let own = &self.authority.cert;
        let asked: Vec<Cert> = asked.iter().filter_map(Issuer::cert).collect();
        let same = |cert: &Cert| cert.subject == own.subject && cert.spki == own.spki;
        let signed = |cert: &Cert, issuer: &Cert| crypto::verify(cert, issuer).is_ok();
        let is_ours = asked.iter().any(same)
            || chain::way(own, &self.authority.chain, &asked, &signed).is_ok();
        is_ours.then(|| asked.into_iter().filter(|ca| ca.spki == own.spki).collect())
    }
}

impl Folder<'_> {
    /// Refuses requests that the manifest does not name, so that the operator does not take them for signed.
    fn unnamed(&self) -> Vec<Row> {
        let named = self.manifest.requests.iter().map(Entry::request_file);
        let named: BTreeSet<String> = named.collect();
        let requests = self
            .names
            .iter()
            .filter(|file| file.strip_suffix(".csr").is_some());
        let unnamed = requests.filter(|file| !named.contains(*file));
        let (why, hint) = (
            "is not named by the manifest",
            "move it away, or ask for the folder again",
        );
        unnamed
            .take(MOST_UNNAMED)
            .map(|file| Row::refused(self.name, file, why, hint))
            .collect()
    }
}

/// Opens the folder with one of the names of [`folders`]; `None` if it is no directory.
fn inside(root: &RunDir, name: &str, is_shared: bool) -> Result<Option<RunDir>, StoreError> {
    let directory = match name {
        "" => Some(root.clone()),
        _ => root.inside(name)?,
    };
    // Its owner may have renamed it for the moment in which `folders` looked.
    if let Some(directory) = directory.as_ref().filter(|_| is_shared) {
        root.refuse_owner_of(directory)?;
    }
    Ok(directory)
}

fn has_manifest(folder: &RunDir) -> Result<bool, StoreError> {
    Ok(folder.exists(MANIFEST)? && matches!(folder.inside(MANIFEST), Ok(None)))
}

/// Returns the empty name for the folder itself if it has a manifest, else the names of everything in it.
fn folders(
    root: &RunDir,
    rights: Rights,
    nodes: &BTreeSet<String>,
) -> Result<Vec<String>, StoreError> {
    // A node can be named like the manifest, and so add a folder or a file with that name beside the folders of the others.
    let has_folder = |node: &String| matches!(root.inside(node), Ok(Some(_)));
    let is_of_several = nodes.len() > 1 && nodes.iter().any(has_folder);
    let is_one = !is_of_several && has_manifest(root)?;
    let names = if is_one {
        vec![MANIFEST.to_owned()]
    } else {
        root.list("")?
    };
    // In a directory such as `/tmp`, any user can add requests.
    if let Rights::User { uid, .. } = rights {
        for name in &names {
            if root.is_of_others(name)? {
                return Err(StoreError::Others {
                    path: root.path(),
                    uid,
                });
            }
        }
    }
    Ok(if is_one { vec![String::new()] } else { names })
}

/// The error without the file's name, which the row has already.
fn unreadable(error: &StoreError) -> String {
    match error {
        StoreError::List { source, .. }
        | StoreError::Open { source, .. }
        | StoreError::Read { source, .. } => {
            format!("cannot be read: {source}")
        },
        StoreError::TooLarge { limit, .. } => format!("is larger than {limit} bytes"),
        other => other.to_string(),
    }
}

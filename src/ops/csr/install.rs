//! Reads signed certificates from a folder or a text, checks each against this node's request, and passes them to the planner.

use std::collections::BTreeMap;
use std::path::Path;

use crate::apply::journal::Issued;
use crate::diagnose::ca_generations::{Generations, Position};
use crate::diagnose::finding::{Code, Finding, Severity};
use crate::node::inventory::{CredentialState, Inventory};
use crate::observe::Depth;
use crate::ops::csr;
use crate::ops::csr::files::Files;
use crate::ops::csr::{CsrError, History, PEM_LIMIT, Pending};
use crate::ops::target::Target;
use crate::pki::cert::Cert;
use crate::pki::chain;
use crate::pki::crypto;
use crate::pki::name::is_id;
use crate::pki::utc::Utc;
use crate::plan::Given;
use crate::plan::csr_folder::answer::{self, Objection};
use crate::plan::csr_folder::{Asks, Entry, MANIFEST, Manifest};

/// After so many refused answers, the others are not read.
const MOST_REFUSALS: usize = 30;

/// The largest number of certificates in one file.
const LONGEST: usize = 16;

#[derive(Debug)]
pub struct Answers {
    /// The certificates to install, by credential id.
    pub given: BTreeMap<String, Given>,
    /// The ids without a certificate so far, in the manifest's order.
    pub waiting: Vec<String>,
    /// The ids whose certificates have another key, or more names or usages, than the newest request asks for, or begin before the installed ones.
    pub unlike_newest: Vec<String>,
    /// The ids whose certificates the former CA of a rotation has signed.
    pub of_former_ca: Vec<String>,
    /// Whether only the dates say which CA is the former one.
    pub is_uncertain: bool,
}

/// A signed certificate with its request.
struct Answer<'a> {
    file: String,
    pending: &'a Pending,
    entry: &'a Entry,
    certs: Vec<Cert>,
}

/// Reads the certificates of a folder, or of a text, whose name is for messages; if `only` is not empty, only those ids. Checks
/// them against the requests in the state directory, because the folder could have been changed. Refuses with everything that is
/// wrong.
pub fn answers(
    target: &Target,
    (name, files): (&Path, &Files),
    only: &[String],
) -> Result<Answers, CsrError> {
    csr::refuse_state_elsewhere(target)?;
    let inventory = target.observe(false, Depth::Files)?;
    let asked = asked(files, name, &inventory)?;
    let wanted = |id: &str| only.is_empty() || only.iter().any(|known| known == id);
    let names = files.names()?;
    let ids = names.iter().filter_map(|name| name.strip_suffix(".crt"));
    let ids: Vec<&str> = ids.filter(|id| is_id(id) && wanted(id)).collect();
    // Only a pipe passes a manifest without requests on.
    let was_due =
        |manifest: &Manifest| !manifest.requests.is_empty() || matches!(files, Files::Directory(_));
    if ids.is_empty() && only.is_empty() && asked.as_ref().is_none_or(was_due) {
        return Err(CsrError::NoAnswers(name.to_path_buf()));
    }
    let pending = csr::pending(target)?;
    let history = History::read(target)?;
    let (mut certs, mut refusals) = (BTreeMap::new(), Vec::new());
    for id in &ids {
        // A prepared stick can have any number of files.
        if refusals.len() >= MOST_REFUSALS {
            let why = format!("{id}.crt and the files after it were not read");
            refusals.push(refusal(
                id,
                &why,
                "remove the refused files from the folder",
            ));
            break;
        }
        match given(files, id, (&pending, &history), &inventory) {
            Ok(Ok(given)) if is_replaced(id, &given, &history.certificates, &inventory) => {
                let why = format!(
                    "{id}.crt, or its key, was installed before, and replaced or lost since"
                );
                let hint = "remove it from the folder; for a new request: rescue-kit csr generate --out DIR";
                refusals.push(refusal(id, &why, hint));
            },
            Ok(Ok(given)) => {
                certs.insert((*id).to_owned(), given);
            },
            Ok(Err(findings)) => refusals.extend(findings),
            Err(error) => return Err(error),
        }
    }
    refusals.extend(two_for_one_file(&certs, &inventory));
    let missing = only.iter().filter(|id| !ids.contains(&id.as_str()));
    refusals.extend(missing.map(|id| {
        let hint = "leave it out until the CA has signed it";
        refusal(id, &format!("{id}.crt is not in the folder"), hint)
    }));
    // The folder could have lost requests on the way, so the node's own list counts, too.
    let open = open_requests(&history, &pending, &inventory, &certs);
    let requests = asked.iter().flat_map(|manifest| &manifest.requests);
    let mut waiting: Vec<String> = Vec::new();
    // Other ids would be shown as they are.
    let requests = requests.filter(|entry| inventory.credential(&entry.id).is_some());
    let requests = requests.filter(|entry| !ids.contains(&entry.id.as_str()));
    // The installed certificate fits a request that reuses its key.
    let open = open.into_iter().filter(|entry| {
        let in_place = inventory
            .credential(&entry.id)
            .and_then(CredentialState::cert);
        certs
            .get(&entry.id)
            .is_none_or(|given| given.chain.first() == in_place)
    });
    for entry in requests.chain(open) {
        if !waiting.contains(&entry.id) && wanted(&entry.id) {
            waiting.push(entry.id.clone());
        }
    }
    if refusals.is_empty() {
        let former = certs
            .iter()
            .filter_map(|(id, given)| Some((id.clone(), of_former_ca(id, given, &inventory)?)));
        let (of_former_ca, cas): (Vec<String>, Vec<Generations>) = former.unzip();
        let unlike = certs
            .iter()
            .filter(|(id, given)| is_unlike_newest(id, given, &pending, &inventory));
        Ok(Answers {
            unlike_newest: unlike.map(|(id, _)| id.clone()).collect(),
            is_uncertain: cas.iter().any(Generations::is_uncertain),
            of_former_ca,
            given: certs,
            waiting,
        })
    } else {
        Err(CsrError::Refused(refusals))
    }
}

/// Refuses different answers for ids that share a file. They answer different requests, and somebody may have kept the earlier one.
fn two_for_one_file(answers: &BTreeMap<String, Given>, inventory: &Inventory) -> Option<Finding> {
    answers.iter().find_map(|(id, given)| {
        let mut sharing = inventory.sharing(inventory.credential(id)?);
        let other = sharing.find(|other| {
            let answer = answers.get(&other.id);
            answer.is_some_and(|answer| answer.chain != given.chain)
        })?;
        let why = format!("{id}.crt and {}.crt are for the same file", other.id);
        let hint = "keep only the answer to the newest request in the folder";
        Some(refusal(id, &why, hint))
    })
}

/// The requests that no run has installed since: the newest ones, those that were made together with one of the answers, and the last
/// one for each certificate that is still in place. An installed key says nothing, because a request can reuse it.
fn open_requests<'a>(
    history: &History,
    pending: &'a [Pending],
    inventory: &Inventory,
    answers: &BTreeMap<String, Given>,
) -> Vec<&'a Entry> {
    let is_answered = |entry: &Entry| {
        let leaf = answers.get(&entry.id).and_then(|given| given.chain.first());
        leaf.is_some_and(|leaf| entry.has_key_of(leaf))
    };
    let mut open = Vec::new();
    for (index, Pending { manifest, .. }) in pending.iter().enumerate() {
        let is_meant = index == 0 || manifest.requests.iter().any(is_answered);
        let is_last = |entry: &Entry| {
            let in_place = inventory
                .credential(&entry.id)
                .and_then(CredentialState::cert);
            pending[..index]
                .iter()
                .all(|later| later.manifest.entry(&entry.id).is_none())
                && in_place.is_none_or(|cert| cert.not_before < manifest.at.backdated())
        };
        let all = manifest.requests.iter();
        let all = all.filter(|entry| is_meant || is_last(entry));
        open.extend(all.filter(|entry| history.installed_at(entry) < Some(manifest.at)));
    }
    open
}

/// Somebody may have kept the answer to a request that the operator took back. An earlier request stays valid all the same.
fn is_unlike_newest(id: &str, given: &Given, pending: &[Pending], inventory: &Inventory) -> bool {
    let own = pending.iter().find_map(|one| one.manifest.entry(id));
    let mut all = pending.iter().flat_map(|one| &one.manifest.requests);
    let newest = own.and_then(|own| all.find(|entry| entry.shares_file_with(own)));
    let in_place = inventory.credential(id).and_then(CredentialState::cert);
    newest
        .zip(given.chain.first())
        .is_some_and(|(entry, leaf)| {
            !entry.has_key_of(leaf)
                || leaf.sans.iter().any(|name| !entry.asks.sans.contains(name))
                || leaf
                    .extended_usages
                    .iter()
                    .any(|usage| !entry.asks.extended_usages.contains(usage))
                || in_place.is_some_and(|old| leaf.not_before < old.not_before)
        })
}

fn has_installed_key(id: &str, leaf: &Cert, inventory: &Inventory) -> bool {
    let key = inventory.credential(id).and_then(|one| one.key.present());
    key.is_some_and(|key| key.public == leaf.key_digest())
}

/// Whether an answer would bring back a former key, which may have leaked, or a certificate that a later request was to replace.
fn is_replaced(id: &str, given: &Given, former: &[Issued], inventory: &Inventory) -> bool {
    let Some(leaf) = given.chain.first() else {
        return false;
    };
    let has_key = has_installed_key(id, leaf, inventory);
    let is_in_place = inventory.credential(id).and_then(CredentialState::cert) == Some(leaf);
    // Not by digest: anybody can give a certificate another ECDSA signature.
    let is_same = |old: &Issued| {
        (&old.serial, old.not_before, old.not_after)
            == (&leaf.serial_hex(), leaf.not_before, leaf.not_after)
    };
    let mut of_key = former.iter().filter(|old| old.public == leaf.key_digest());
    of_key.any(|old| !has_key || !is_in_place && is_same(old))
}

/// The CAs of a rotation, if an answer will be useless after `ca rotate drop`. It is needed all the same until the other nodes trust the new CA.
fn of_former_ca<'a>(id: &str, given: &Given, inventory: &'a Inventory) -> Option<Generations<'a>> {
    let cas = Generations::of(inventory.authority(&inventory.credential(id)?.signer)?)?;
    let (leaf, others) = given.chain.split_first()?;
    let new = match cas.position() {
        Position::Settled => return None,
        Position::Trusted => cas.other[0],
        Position::Signing => cas.signing[0],
    };
    let signed = |cert: &Cert, issuer: &Cert| crypto::verify(cert, issuer).is_ok();
    let way = chain::way(leaf, others, std::slice::from_ref(new), &signed);
    way.is_err().then_some(cas)
}

/// Reads the folder's manifest. It is only used to recognise another node's folder and to list missing certificates.
fn asked(
    files: &Files,
    folder: &Path,
    inventory: &Inventory,
) -> Result<Option<Manifest>, CsrError> {
    // Parsed JSON can take seventy times its size, and the node needs its memory.
    let Some(json) = files.read(MANIFEST, PEM_LIMIT)? else {
        return Ok(None);
    };
    let manifest = Manifest::parse(&json).map_err(|source| CsrError::Manifest {
        path: folder.join(MANIFEST),
        source,
    })?;
    if manifest.node.id == inventory.node.id {
        return Ok(Some(manifest));
    }
    Err(CsrError::OtherNode {
        path: folder.to_path_buf(),
        asker: manifest.asker(),
    })
}

/// Checks one certificate.
fn given(
    files: &Files,
    id: &str,
    (all, history): (&[Pending], &History),
    inventory: &Inventory,
) -> Result<Result<Given, Vec<Finding>>, CsrError> {
    let file = format!("{id}.crt");
    let refuse = |why: &str, hint: &str| Ok(Err(vec![refusal(id, &format!("{file} {why}"), hint)]));
    // Newest first.
    let requests = all.iter();
    let requests = requests.filter_map(|one| Some((one, one.manifest.entry(id)?)));
    let requests: Vec<(&Pending, &Entry)> = requests.collect();
    // Before the file is read: a stick can have any number of them.
    if requests.is_empty() {
        return refuse(
            "matches no request of this node",
            "remove it from the folder; for a new request: rescue-kit csr generate --out DIR",
        );
    }
    let text = files.read(&file, PEM_LIMIT)?.unwrap_or_default();
    let certs = match Cert::all_from_pem(&text) {
        Ok(certs) if certs.len() <= LONGEST => certs,
        Ok(_) => {
            return refuse(
                "has more certificates than a chain can have",
                "keep only the leaf and its intermediate CAs",
            );
        },
        Err(error) => return refuse(&error.to_string(), "copy the certificate in PEM again"),
    };
    let asks = |cert: &Cert| {
        requests
            .iter()
            .position(|(_, entry)| entry.has_key_of(cert))
    };
    let answered = certs.iter().filter_map(asks).min().unwrap_or(0);
    let (pending, entry) = requests[answered];
    let in_place = inventory.credential(id).and_then(CredentialState::cert);
    // Several ids can share a file.
    let later = all.iter().take_while(|one| one.path != pending.path);
    let mut later = later
        .flat_map(|one| &one.manifest.requests)
        .filter(|later| later.shares_file_with(entry));
    if answered > 0
        && in_place
            .and_then(asks)
            .is_some_and(|index| index <= answered)
        || later.any(|later| history.installed_at(later).is_some())
    {
        return refuse(
            "answers an earlier request, and a certificate with the key of that or a later one was installed",
            "have the newest request signed, or create another: rescue-kit csr generate --out DIR",
        );
    }
    if in_place.is_some_and(|old| certs.iter().any(|cert| cert.is_signed_again(old))) {
        return refuse(
            "is the installed certificate with another signature",
            "have the request signed again: `csr sign` needs --again for that",
        );
    }
    let authority = inventory.authority(&entry.signer);
    let trusted = authority.and_then(|authority| authority.chain.present());
    let trusted = trusted.map(Vec::as_slice).unwrap_or_default();
    let signed = |cert: &Cert, issuer: &Cert| crypto::verify(cert, issuer).is_ok();
    // The answer to an earlier request may lack names that were added since, or have groups that were taken away.
    let mut wanted = (*entry).clone();
    wanted.asks = Asks {
        key: entry.asks.key.clone(),
        spki_sha256: entry.asks.spki_sha256,
        ..requests[0].1.asks.clone()
    };
    let chain = match answer::judge(&certs, &wanted, trusted, inventory.at, &signed) {
        Ok(chain) => chain,
        Err(objections) => {
            let refusals = objections
                .iter()
                .map(|objection| objection_finding(id, &file, objection));
            return Ok(Err(refusals.collect()));
        },
    };
    let reuses = has_installed_key(id, &chain[0], inventory);
    if reuses && (answered > 0 || is_earlier(&chain[0], in_place, pending.manifest.at)) {
        return refuse(
            "has the installed key, and is older than the newest request",
            "have the newest request signed, or create one with a new key: rescue-kit csr generate --out DIR",
        );
    }
    let is_answered = history.installed_at(entry) >= Some(pending.manifest.at);
    // `csr sign` dates a certificate back, and other programs do not.
    let is_before = |old: &Cert| chain[0].not_before < old.not_before.backdated();
    if reuses && is_answered && in_place.is_some_and(is_before) {
        return refuse(
            "begins before the installed certificate, which answers the same request",
            "remove it from the folder; for a new request: rescue-kit csr generate --out DIR",
        );
    }
    let answer = Answer {
        file,
        pending,
        entry,
        certs: chain,
    };
    find_key(answer, inventory)
}

/// Whether an answer to a request that reuses its key was kept from an earlier one. A CA may date a certificate back by a day or two.
fn is_earlier(leaf: &Cert, installed: Option<&Cert>, asked: Utc) -> bool {
    let is_old = leaf.not_before < asked.plus(-2 * Utc::DAY);
    let is_before = |installed: &Cert| {
        leaf.not_before < installed.not_before
            && installed.not_before <= asked
            && leaf.not_after < installed.not_after
    };
    installed != Some(leaf) && (is_old || installed.is_some_and(is_before))
}

/// Finds the certificate's key: the one generated with the request, else the installed one.
fn find_key(
    answer: Answer,
    inventory: &Inventory,
) -> Result<Result<Given, Vec<Finding>>, CsrError> {
    let Answer {
        file,
        pending,
        entry,
        certs,
    } = answer;
    let leaf = &certs[0];
    if let Some(pem) = pending.dir.read_within(&entry.key_file(), PEM_LIMIT)?
        && crypto::is_key_of(&pem, leaf)
    {
        let key = Some(pending.path.join(entry.key_file()));
        return Ok(Ok(Given {
            chain: certs,
            key,
            is_changeable: false,
        }));
    }
    let credential = inventory.credential(&entry.id);
    let in_place = credential.and_then(|credential| credential.key.present());
    if in_place.is_some_and(|key| key.public == leaf.key_digest()) {
        let key = None;
        return Ok(Ok(Given {
            chain: certs,
            key,
            is_changeable: false,
        }));
    }
    let why = format!("{file} matches its request, but the key of the request is gone");
    let hint = "make a new request: rescue-kit csr generate --out DIR";
    Ok(Err(vec![refusal(&entry.id, &why, hint)]))
}

fn objection_finding(id: &str, file: &str, objection: &Objection) -> Finding {
    refusal(id, &format!("{file} {objection}"), objection.hint())
}

fn refusal(id: &str, text: &str, hint: &str) -> Finding {
    Finding {
        code: Code::Answer,
        severity: Severity::Critical,
        subject: id.to_owned(),
        // A forged certificate can have a name of any length.
        text: format!("{text:.1000}"),
        remedy: hint.to_owned().into(),
    }
}

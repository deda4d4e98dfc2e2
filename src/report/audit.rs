//! Writes and checks the signed audit of a run: a tarball that an auditor can verify with standard tools. The same run
//! directory gives the same bytes.
//!
//! | name | what |
//! | --- | --- |
//! | `statement.json` | who, what, when and by which clock, where, why, how |
//! | `plan.json`, `timeline.jsonl` | the plan and the journal, unchanged |
//! | `before.json`, `after.json`, `diff.json` | the inventories before and after, without the digests of files and with only the flags that name files, and their differences |
//! | `certificates/before/`, `certificates/after/` | public certificates, PEM |
//! | `verification.json` | the checks after the run |
//! | `report.html` | the same as a readable page |
//! | `SHA256SUMS` and its signatures | for `sha256sum`, `openssl`, `ssh-keygen` |
//! | `signer.pub`, `allowed_signers` | the public key in both forms |
//! | `VERIFY.txt` | the commands that verify the audit |
//!
//! An audit never has a private key, token or password.

use serde::{Deserialize, Serialize};

use crate::apply::journal::{self, Begin, RunEnd};
use crate::apply::run_dir::{self, Run, RunError};
use crate::diagnose::defect::RenewBefore;
use crate::diagnose::finding;
use crate::host::archive::{self, ArchiveError, Entry};
use crate::host::fs::StoreError;
use crate::host::journal_file;
use crate::node::inventory::{Inventory, Node, Scope};
use crate::node::profile::Profile;
use crate::pki::digest::Digest;
use crate::pki::file_signature::{self, AuditKey, SignError, Signatures};
use crate::pki::name::json_fault;
use crate::pki::utc::Utc;
use crate::plan::diff;
use crate::report::html::{self, ReportView};
use crate::verify::Verification;
use crate::verify::verdict::judge_run;

/// The type of the statement, like an in-toto predicate type.
const PREDICATE: &str = "rescue-kit/rescue-report/v1";

#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The tarball or the run directory is damaged.
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Run(#[from] RunError),
    #[error(transparent)]
    Sign(#[from] SignError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The content of `statement.json`.
#[derive(Serialize)]
struct Statement<'a> {
    schema: &'static str,
    run: &'a str,
    who: Who<'a>,
    what: What<'a>,
    when: When,
    #[serde(rename = "where")]
    place: Where<'a>,
    why: Why<'a>,
    how: How<'a>,
}

#[derive(Serialize)]
struct Who<'a> {
    operator: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    approved_by: Option<&'a str>,
}

#[derive(Serialize)]
struct What<'a> {
    outcome: &'static str,
    certificates: Vec<&'a journal::Issued>,
    places: Vec<String>,
}

#[derive(Serialize)]
struct When {
    begun: Utc,
    ended: Option<Utc>,
    clock: String,
}

#[derive(Serialize)]
struct Where<'a> {
    node: Option<&'a str>,
    node_id: Digest,
    scope: Scope,
    profile: &'a str,
}

#[derive(Serialize)]
struct Why<'a> {
    ticket: Option<&'a str>,
    reason: Option<&'a str>,
    cause: Option<String>,
}

#[derive(Serialize)]
struct How<'a> {
    tool: &'static str,
    version: &'a str,
    binary_sha256: Option<Digest>,
    command: &'a [String],
    plan_sha256: Digest,
}

#[derive(Clone, Debug)]
pub struct Written {
    pub bytes: Vec<u8>,
    pub sha256: Digest,
    /// The fingerprint of the signing key, as `ssh-keygen -l` prints it.
    pub fingerprint: String,
    /// The public key in PEM.
    pub public: String,
}

/// The permission bits of every file in an audit.
const MODE: u32 = 0o644;

/// Writes the audit of a run into its directory. Without `key`, signs with a new key that is then discarded.
pub fn write(run: &Run, profile: &Profile, key: Option<&AuditKey>) -> Result<Written, AuditError> {
    let contents = contents(run, profile)?;
    // Before the signature: a name with a line break would add lines to what is signed.
    archive::check(&contents)?;
    let sums = sums(&contents);
    let signatures = signatures(run, &sums, key)?;
    let mut entries = contents;
    entries.push(file("SHA256SUMS", sums.into_bytes()));
    let (fingerprint, public) = (signatures.fingerprint.clone(), signatures.public.clone());
    let signed = signatures.files().into_iter();
    entries.extend(signed.map(|(name, bytes)| file(name, bytes)));
    let name = name_of(run);
    for entry in &mut entries {
        entry.name = format!("audit-{name}/{}", entry.name);
    }
    let mut bytes = Vec::new();
    archive::pack(&entries, run.plan.at, &mut bytes)?;
    run.dir.write(run_dir::AUDIT, &bytes)?;
    Ok(Written {
        sha256: Digest::of(&bytes),
        bytes,
        fingerprint,
        public,
    })
}

/// How a run ended, in words.
pub fn outcome(end: Option<RunEnd>) -> &'static str {
    match end {
        Some(RunEnd::Done) => "done",
        Some(RunEnd::RolledBack) => "rolled back",
        None => "unfinished",
    }
}

/// The summary of a valid audit.
#[derive(Clone, Debug, Serialize)]
pub struct Verified {
    pub run: String,
    /// The name of the node that the run was about, if its plan has one.
    pub node: Option<String>,
    /// The number of files in `SHA256SUMS`.
    pub files: usize,
    /// The fingerprint of the signing key.
    pub fingerprint: String,
    /// Whether the expected key signed the audit; `None` if no key was given.
    pub expected: Option<bool>,
    pub operator: String,
    pub verdict: Option<RunEnd>,
}

/// Checks a tarball: checksums, unlisted files, the signature, and the hash chain of the timeline. `signer` is the expected
/// public key in PEM.
pub fn verify(bytes: &[u8], signer: Option<&[u8]>) -> Result<Verified, AuditError> {
    let invalid = |why: &str| AuditError::Invalid(why.to_owned());
    let archive::Unpacked {
        entries,
        is_repacked,
    } = archive::examine(bytes)?;
    let top = |entry: &Entry| entry.name.split_once('/').map(|(top, _)| top.to_owned());
    let directory = entries.first().and_then(top);
    if directory.is_none() || entries.iter().any(|entry| top(entry) != directory) {
        return Err(invalid("its files are not all in one directory"));
    }
    let find = |wanted: &str| {
        let mut entries = entries.iter();
        entries.find(|entry| name(entry) == Some(wanted))
    };
    let need = |wanted: &str| find(wanted).ok_or_else(|| invalid(&format!("it has no {wanted}")));
    let sums = &need("SHA256SUMS")?.bytes;
    let public = file_signature::check(sums, |name| Some(find(name)?.bytes.to_vec()))?;
    let outside = |name: &str| name == "SHA256SUMS" || file_signature::FILES.contains(&name);
    let covered: Vec<String> = entries
        .iter()
        .filter_map(|entry| {
            Some(sum(
                name(entry).filter(|name| !outside(name))?,
                &entry.bytes,
            ))
        })
        .collect();
    if covered.concat().as_bytes() != sums.as_slice() {
        return Err(invalid("its files are not those that SHA256SUMS names"));
    }
    let text = String::from_utf8_lossy(&need("timeline.jsonl")?.bytes).into_owned();
    if text.lines().nth(MOST_RECORDS).is_some() {
        return Err(invalid("its timeline is longer than that of any run"));
    }
    let lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let records = journal::read(&lines).map_err(|why| invalid(&format!("the timeline: {why}")))?;
    let begin = journal::begin(&records).ok_or_else(|| invalid("the timeline has no beginning"))?;
    if !run_dir::is_name(&begin.run) {
        return Err(invalid("the name of its run is none"));
    }
    // The signature covers neither the name of the directory nor the headers.
    let is_moved = directory != Some(format!("audit-{}", begin.run));
    if is_repacked || is_moved || entries.iter().any(|entry| entry.mode != MODE) {
        return Err(invalid("it was packed again after it was signed"));
    }
    let plan: Option<NodeOfPlan> = serde_json::from_slice(&need("plan.json")?.bytes).ok();
    Ok(Verified {
        run: begin.run.clone(),
        node: plan.and_then(|plan| Some(plan.node.name?.value)),
        files: covered.len(),
        fingerprint: file_signature::fingerprint(&public)?,
        expected: match signer {
            Some(signer) => {
                Some(file_signature::fingerprint(signer)? == file_signature::fingerprint(&public)?)
            },
            None => None,
        },
        operator: begin.operator.clone(),
        verdict: journal::end(&records),
    })
}

/// A run has some hundred records. Anybody can sign an audit with millions, which would take gigabytes.
const MOST_RECORDS: usize = 100_000;

/// The name of a file in the audit's directory.
fn name(entry: &Entry) -> Option<&str> {
    Some(entry.name.split_once('/')?.1)
}

/// The only part of a plan that [`verify`] reads.
#[derive(Deserialize)]
struct NodeOfPlan {
    node: Node,
}

/// What a run recorded about the node.
struct Recorded<'a> {
    begin: &'a Begin,
    before: Inventory,
    after: Option<Inventory>,
    verification: Option<Verification>,
}

impl<'a> Recorded<'a> {
    fn of(run: &'a Run) -> Result<Self, AuditError> {
        let invalid = |why: &str| AuditError::Invalid(why.to_owned());
        Ok(Self {
            begin: journal::begin(run.records())
                .ok_or_else(|| invalid("the journal has no beginning"))?,
            before: stored(run, run_dir::BEFORE)?
                .ok_or_else(|| invalid("the run has no inventory"))?,
            after: stored(run, run_dir::AFTER)?,
            verification: stored(run, run_dir::VERIFICATION)?,
        })
    }
}

/// All files that the checksums cover, sorted by name.
fn contents(run: &Run, profile: &Profile) -> Result<Vec<Entry>, AuditError> {
    let recorded = Recorded::of(run)?;
    let html = report(run, profile, &recorded);
    let Recorded {
        begin,
        before,
        after,
        ..
    } = recorded;
    let diff = after.as_ref().map(|after| diff::between(&before, after));
    let mut entries = Vec::new();
    for (name, stored) in [
        ("plan.json", run_dir::PLAN),
        ("timeline.jsonl", journal_file::NAME),
        ("verification.json", run_dir::VERIFICATION),
    ] {
        if let Some(bytes) = run.dir.read(stored)? {
            entries.push(file(name, bytes.to_vec()));
        }
    }
    entries.push(file("diff.json", pretty(&diff.unwrap_or_default())));
    entries.push(file(
        "statement.json",
        pretty(&statement(run, begin, &before, profile)),
    ));
    entries.push(file("VERIFY.txt", VERIFY.as_bytes().to_vec()));
    for (when, inventory) in [("before", Some(before)), ("after", after)] {
        let Some(mut inventory) = inventory else {
            continue;
        };
        certificates(when, &inventory, &mut entries);
        inventory.facts.keep_flags_of_files();
        // The digest of a manifest, whose text is known but for a proxy's password, would let a reader guess that.
        inventory.objects.clear();
        entries.push(file(&format!("{when}.json"), pretty(&inventory)));
    }
    entries.push(file("report.html", html.into_bytes()));
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

/// The profile that a run recorded; earlier versions recorded none.
pub fn layout(run: &Run) -> Result<Option<Profile>, AuditError> {
    stored(run, run_dir::LAYOUT)
}

/// Only `report.html`.
pub fn html(run: &Run, profile: &Profile) -> Result<String, AuditError> {
    Ok(report(run, profile, &Recorded::of(run)?))
}

fn report(run: &Run, profile: &Profile, recorded: &Recorded) -> String {
    let (begin, before) = (recorded.begin, &recorded.before);
    let (after, verification) = (recorded.after.as_ref(), recorded.verification.as_ref());
    let findings = finding::findings(before, profile, RenewBefore::of_layout(profile));
    let cause = finding::cause(&findings, profile);
    let left = after
        .map(|after| finding::findings(after, profile, RenewBefore::of_layout(profile)))
        .unwrap_or_default();
    let task = (journal::end(run.records()) == Some(RunEnd::Done))
        .then(|| (&run.plan, journal::staged(run.records())));
    let seen = verification.zip(after);
    let verdict = seen.map(|(seen, after)| judge_run(seen, (Some(before), after), profile, task));
    html::report(&ReportView {
        begin,
        records: run.records(),
        plan: &run.plan,
        before,
        after,
        findings: &findings,
        cause: cause.as_deref(),
        verification,
        verdict: verdict.as_ref(),
        left: &left,
    })
}

fn statement<'a>(
    run: &'a Run,
    begin: &'a Begin,
    before: &'a Inventory,
    profile: &Profile,
) -> Statement<'a> {
    let records = run.records();
    let findings = finding::findings(before, profile, RenewBefore::of_layout(profile));
    let ended = records.last().map(|record| record.at);
    let clock = match before.clock.judge(before.at) {
        Ok(()) => "plausible: no trace of a later time".to_owned(),
        Err(error) => error.to_string(),
    };
    Statement {
        schema: PREDICATE,
        run: &begin.run,
        who: Who {
            operator: &begin.operator,
            approved_by: begin.approved_by.as_deref(),
        },
        what: What {
            outcome: outcome(journal::end(records)),
            certificates: journal::issued(records).collect(),
            places: run
                .plan
                .phases
                .commit
                .iter()
                .map(|c| c.at.to_string())
                .collect(),
        },
        when: When {
            begun: run.plan.at,
            ended,
            clock,
        },
        place: Where {
            node: before.node_name(),
            node_id: before.node.id,
            scope: before.scope,
            profile: &before.profile,
        },
        why: Why {
            ticket: begin.ticket.as_deref(),
            reason: begin.reason.as_deref(),
            cause: finding::cause(&findings, profile),
        },
        how: How {
            tool: "rescue-kit",
            version: &begin.version,
            binary_sha256: begin.binary,
            command: &begin.command,
            plan_sha256: begin.plan,
        },
    }
}

fn certificates(when: &str, inventory: &Inventory, entries: &mut Vec<Entry>) {
    let authorities = inventory
        .authorities
        .iter()
        .map(|a| (&a.id, a.chain.present()));
    let credentials = inventory
        .credentials
        .iter()
        .map(|c| (&c.id, c.chain.present()));
    for (id, chain) in authorities.chain(credentials) {
        let Some(chain) = chain else { continue };
        let pem: String = chain.iter().map(crate::pki::cert::Cert::to_pem).collect();
        entries.push(file(
            &format!("certificates/{when}/{id}.pem"),
            pem.into_bytes(),
        ));
    }
}

/// Formats checksums like `sha256sum`.
fn sums(entries: &[Entry]) -> String {
    entries
        .iter()
        .map(|entry| sum(&entry.name, &entry.bytes))
        .collect()
}

fn sum(name: &str, bytes: &[u8]) -> String {
    Digest::of(bytes).line(name)
}

fn signatures(run: &Run, sums: &str, key: Option<&AuditKey>) -> Result<Signatures, AuditError> {
    let kept: Option<Signatures> = stored(run, run_dir::SIGNATURE)?;
    let digest = Digest::of(sums.as_bytes());
    if let Some(kept) = kept
        && kept.sums == digest
        && key.is_none_or(|key| key.public_pem() == kept.public)
        && let files = kept.clone().files()
        && let Ok(public) = file_signature::check(sums.as_bytes(), |name| {
            let mut files = files.iter();
            files
                .find(|(known, _)| *known == name)
                .map(|(_, bytes)| bytes.clone())
        })
    {
        return Ok(Signatures {
            fingerprint: file_signature::fingerprint(&public)?,
            ..kept
        });
    }
    let made;
    let key = if let Some(key) = key {
        key
    } else {
        made = AuditKey::generate()?;
        &made
    };
    let signatures = Signatures::over(sums, key);
    run.dir
        .write(run_dir::SIGNATURE, run_dir::json(&signatures).as_bytes())?;
    Ok(signatures)
}

fn stored<T: serde::de::DeserializeOwned>(run: &Run, name: &str) -> Result<Option<T>, AuditError> {
    let Some(bytes) = run.dir.read(name)? else {
        return Ok(None);
    };
    let damaged = |error| {
        AuditError::Invalid(format!(
            "{name} of the run is damaged: {}",
            json_fault(&error)
        ))
    };
    serde_json::from_slice(&bytes).map(Some).map_err(damaged)
}

fn name_of(run: &Run) -> String {
    journal::begin(run.records())
        .map(|begin| begin.run.clone())
        .unwrap_or_default()
}

fn pretty<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = serde_json::to_vec_pretty(value).unwrap_or_default();
    bytes.push(b'\n');
    bytes
}

fn file(name: &str, bytes: Vec<u8>) -> Entry {
    Entry {
        name: name.to_owned(),
        mode: MODE,
        bytes: bytes.into(),
    }
}

/// The instructions for an auditor. A test runs the same commands.
const VERIFY: &str = include_str!("../../templates/VERIFY.txt");

//! Finds all faults of a node from its inventory, and sorts them so that the root cause comes first.

mod running;

pub use running::remedy_of_check;

use std::path::{Component, Path};

use serde::{Deserialize, Serialize};

use crate::diagnose::ca_generations::{Generations, Position};
use crate::diagnose::defect::{self, Defect, RenewBefore};
use crate::diagnose::remedy::{Remedy, copy_ca};
use crate::node::facts::{CHANGEABLE, Fact};
use crate::node::inventory::{
    AuthorityState, CredentialState, Found, FoundKind, Inventory, KeyPairState, Placement, Scope,
};
use crate::node::location::Observed;
use crate::node::passwd::AS_USER;
use crate::node::profile::{Profile, Software};
use crate::node::temporary_access::ActiveGrant;
use crate::pki::name::{Shown as _, path_word, quoted_path};
use crate::pki::utc::Utc;

/// A fault or a remarkable fact about the node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Finding {
    /// The code is the same in all versions.
    pub code: Code,
    pub severity: Severity,
    /// The id of a credential, authority or key pair, or a path.
    pub subject: String,
    pub text: String,
    /// JSON calls it `hint`.
    #[serde(rename = "hint")]
    pub remedy: Remedy,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// A component does not work, or would not work after a restart.
    Critical,
    /// A component will stop working, or a file is not protected enough.
    Warning,
    Info,
}

/// The kind of a finding. A code never changes its meaning.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Code {
    /// The system clock is wrong.
    #[serde(rename = "RK0001")]
    Clock,
    /// A file system is full or read-only.
    #[serde(rename = "RK0011")]
    Disk,
    /// systemd does not answer.
    #[serde(rename = "RK0012")]
    Systemd,
    /// The container runtime does not answer or is not ready.
    #[serde(rename = "RK0013")]
    Runtime,
    /// A static pod's manifest does not describe a pod.
    #[serde(rename = "RK0014")]
    Manifest,
    /// An image that a static pod needs is not on the node.
    #[serde(rename = "RK0015")]
    Image,
    /// A file that a static pod mounts does not exist.
    #[serde(rename = "RK0016")]
    Mount,
    /// etcd refuses writes.
    #[serde(rename = "RK0017")]
    Etcd,
    /// systemd no longer starts a unit because it failed too often.
    #[serde(rename = "RK0018")]
    StartLimit,
    /// A unit is masked.
    #[serde(rename = "RK0019")]
    Unit,
    /// Another tool that renews certificates is running.
    #[serde(rename = "RK0020")]
    Rival,
    /// The controller manager would exit when it becomes the leader: its signing file is a bundle or lacks the key.
    #[serde(rename = "RK0021")]
    Signer,
    /// Another process uses the port of a component that does not run.
    #[serde(rename = "RK0023")]
    Port,
    /// A component exits at its start, and certificates are not the reason.
    #[serde(rename = "RK0024")]
    Exits,
    /// `/run` is full, or the kubelet cannot read the mounts or the control groups.
    #[serde(rename = "RK0025")]
    Host,
    /// A Node in the API makes the controller manager exit at its start.
    #[serde(rename = "RK0026")]
    Node,
    /// A run stopped half-way. No other run may begin before it is finished or rolled back.
    #[serde(rename = "RK0022")]
    Unfinished,
    /// A CA's certificate has expired.
    #[serde(rename = "RK0101")]
    CaExpired,
    /// A CA's certificate is about to expire.
    #[serde(rename = "RK0102")]
    CaExpiring,
    /// A CA's certificate is missing, unreadable or not yet valid.
    #[serde(rename = "RK0103")]
    CaUnusable,
    /// A CA's private key is not on the node.
    #[serde(rename = "RK0104")]
    CaKeyMissing,
    /// A CA's private key is encrypted, damaged or belongs to another CA.
    #[serde(rename = "RK0105")]
    CaKeyUnusable,
    /// The rotation of a CA or of a key pair is not finished.
    #[serde(rename = "RK0106")]
    Rotation,
    /// A certificate has expired.
    #[serde(rename = "RK0201")]
    Expired,
    #[serde(rename = "RK0202")]
    Expiring,
    /// A certificate is not yet valid.
    #[serde(rename = "RK0203")]
    NotYetValid,
    /// A certificate or its key is missing.
    #[serde(rename = "RK0204")]
    Missing,
    /// A certificate or its key cannot be read.
    #[serde(rename = "RK0205")]
    Unreadable,
    /// A certificate does not match its key, or was not signed by its CA.
    #[serde(rename = "RK0206")]
    Mismatch,
    /// A certificate lacks subject alternative names.
    #[serde(rename = "RK0207")]
    NamesMissing,
    /// A kubeconfig trusts another CA.
    #[serde(rename = "RK0208")]
    TrustMismatch,
    /// A certificate expires later than its CA.
    #[serde(rename = "RK0209")]
    OutlivesIssuer,
    /// A regular file replaces a symbolic link.
    #[serde(rename = "RK0210")]
    LinkIsFile,
    /// A component still uses the old certificate, because it was not restarted after the renewal.
    #[serde(rename = "RK0601")]
    NotRestarted,
    /// A port serves another certificate than the one in the file.
    #[serde(rename = "RK0602")]
    NotServed,
    /// A component does not run or is not healthy.
    #[serde(rename = "RK0603")]
    Unwell,
    /// Another etcd member does not answer, or its certificate is expired or of another CA.
    #[serde(rename = "RK0604")]
    Peer,
    /// A process outside of the profile uses the certificate files.
    #[serde(rename = "RK0605")]
    OtherConsumer,
    /// A certificate was issued for another node.
    #[serde(rename = "RK0606")]
    ForeignNode,
    /// Other users can access a private key or a kubeconfig.
    #[serde(rename = "RK0301")]
    Exposed,
    /// A file's mode allows more than the profile's.
    #[serde(rename = "RK0302")]
    LooseMode,
    /// A file has another owner than the profile's files should have.
    #[serde(rename = "RK0303")]
    ForeignOwner,
    /// A directory cannot be written, or the disk has too little space.
    #[serde(rename = "RK0304")]
    Unwritable,
    /// The public and the private key of a key pair do not match or cannot be read.
    #[serde(rename = "RK0401")]
    KeyPair,
    /// Temporary access was not revoked.
    #[serde(rename = "RK0701")]
    Granted,
    /// A certificate outside of the profile has expired or expires soon.
    #[serde(rename = "RK0501")]
    FoundExpired,
    /// A certificate file outside of the profile cannot be read.
    #[serde(rename = "RK0502")]
    FoundUnreadable,
    /// A certificate does not match the request that it answers.
    #[serde(rename = "RK0801")]
    Answer,
    /// A certificate request must not be signed.
    #[serde(rename = "RK0802")]
    Request,
}

impl Code {
    /// The code in reports, for example `RK0201`.
    pub fn id(self) -> String {
        // Each variant serialises to a JSON string.
        let json = serde_json::to_string(&self).unwrap_or_default();
        json.trim_matches('"').to_owned()
    }
}

/// Returns all findings, sorted by [`sort`].
pub fn findings(
    inventory: &Inventory,
    profile: &Profile,
    renew_before: RenewBefore,
) -> Vec<Finding> {
    let mut all = Vec::new();
    if let Err(error) = inventory.clock.judge(inventory.at) {
        let why = error.to_string();
        let (severity, remedy) = (Severity::Critical, Remedy::SetClock);
        all.push(finding(Code::Clock, severity, "clock", why, remedy));
    }
    for authority in &inventory.authorities {
        all.extend(authority_findings(authority, inventory, renew_before));
        all.extend(bundle_finding(authority));
    }
    all.extend(key_form_findings(inventory));
    for credential in &inventory.credentials {
        all.extend(credential_findings(
            credential,
            inventory,
            profile,
            renew_before,
        ));
    }
    all.extend(inventory.key_pairs.iter().filter_map(key_pair_finding));
    all.extend(file_findings(inventory, profile));
    all.extend(found_findings(inventory, renew_before));
    if let Some(live) = &inventory.live {
        let is_critical = |finding: &Finding| finding.severity == Severity::Critical;
        let is_expired = all.iter().any(is_critical);
        all.extend(live.obstacles.iter().map(Finding::of_obstacle));
        all.extend(running::findings(live, inventory, profile, is_expired));
    }
    if let Some(software) = &profile.renewed_by {
        for finding in &mut all {
            leave_to(software, finding, inventory);
        }
    }
    sort(&mut all, profile);
    all
}

/// Names the remedy for a certificate that other software renews.
fn leave_to(software: &Software, finding: &mut Finding, inventory: &Inventory) {
    if matches!(
        finding.code,
        Code::Exposed | Code::LooseMode | Code::ForeignOwner
    ) {
        return;
    }
    if inventory.authority(&finding.subject).is_some() {
        finding.remedy = "a restart does not renew it: rescue-kit ca stage --out DIR".into();
    } else if inventory.credential(&finding.subject).is_some() {
        finding.remedy = format!("a restart renews it: {}", software.restart).into();
    }
}

/// Sorts by severity, then causes before consequences, then by restart order.
pub fn sort(findings: &mut [Finding], profile: &Profile) {
    let rank = |f: &Finding| (f.severity, class(f.code), profile.rank(&f.subject));
    findings.sort_by_key(rank);
}

impl Finding {
    /// Temporary access that was not revoked. If it has expired, only its objects and files are left.
    pub fn of_active_grant(standing: &ActiveGrant, now: Utc) -> Self {
        let severity = if standing.is_valid(now) {
            Severity::Warning
        } else {
            Severity::Info
        };
        let remedy = Remedy::Revoke(standing.run.clone());
        let user = &standing.grant.user;
        finding(Code::Granted, severity, user, standing.text(now), remedy)
    }

    /// A run that stopped half-way.
    pub fn of_unfinished(run: &str, remedy: Remedy) -> Self {
        let text =
            format!("the run {run} stopped half-way; no other run can begin before it has ended");
        finding(Code::Unfinished, Severity::Critical, run, text, remedy)
    }

    /// A failed check of the running node that no other finding reports.
    pub fn of_failure(text: String) -> Self {
        finding(
            Code::Unwell,
            Severity::Warning,
            "node",
            text,
            "rescue-kit verify",
        )
    }
}

/// Describes the root cause in one sentence; `None` if no finding is critical.
pub fn cause(findings: &[Finding], profile: &Profile) -> Option<String> {
    let first = findings
        .first()
        .filter(|f| f.severity == Severity::Critical)?;
    let subjects = |f: &&Finding| f.severity == Severity::Critical && f.subject != first.subject;
    let mut others: Vec<&str> = findings
        .iter()
        .filter(subjects)
        .map(|f| &*f.subject)
        .collect();
    others.sort_unstable();
    others.dedup();
    let breaks = breaks(first, profile);
    let mut sentence = match breaks {
        "" => first.text.clone(),
        breaks => format!("{}: {breaks}", first.text),
    };
    match others.len() {
        0 => {},
        1 => sentence.push_str("; 1 other is broken too"),
        n => sentence.push_str(&format!("; {n} others are broken too")),
    }
    Some(sentence)
}

/// Ranks causes before their consequences: a wrong clock, the container runtime, CAs, certificates, and then components that do
/// not run. A missing CA key prevents renewals but breaks no component.
fn class(code: Code) -> u8 {
    match code {
        Code::Unfinished | Code::Clock => 0,
        Code::Disk
        | Code::Host
        | Code::Node
        | Code::Systemd
        | Code::Runtime
        | Code::Manifest
        | Code::Image
        | Code::Mount
        | Code::Port
        | Code::Unit
        | Code::Etcd => 1,
        Code::CaExpired | Code::CaExpiring | Code::CaUnusable => 2,
        // Only a log shows why a component exits, and a user can forge a line of the journal.
        Code::CaKeyMissing | Code::Exits => 4,
        Code::Unwell | Code::NotServed | Code::NotRestarted | Code::Peer => 5,
        Code::FoundExpired | Code::FoundUnreadable | Code::Granted => 6,
        Code::StartLimit
        | Code::Rival
        | Code::Signer
        | Code::CaKeyUnusable
        | Code::Rotation
        | Code::Expired
        | Code::Expiring
        | Code::NotYetValid
        | Code::Missing
        | Code::Unreadable
        | Code::Mismatch
        | Code::NamesMissing
        | Code::TrustMismatch
        | Code::OutlivesIssuer
        | Code::LinkIsFile
        | Code::OtherConsumer
        | Code::ForeignNode
        | Code::Exposed
        | Code::LooseMode
        | Code::ForeignOwner
        | Code::Unwritable
        | Code::KeyPair
        | Code::Answer
        | Code::Request => 3,
    }
}

/// What stops working because of this finding, from the profile; empty if unknown.
fn breaks<'a>(first: &Finding, profile: &'a Profile) -> &'a str {
    let (authority, credential) = (
        profile.authority.get(&first.subject),
        profile.credential.get(&first.subject),
    );
    match first.code {
        Code::CaKeyMissing | Code::CaKeyUnusable => "nothing that it signed can be renewed",
        _ => authority
            .map(|a| a.breaks.as_str())
            .or_else(|| credential.map(|c| c.breaks.as_str()))
            .unwrap_or_default(),
    }
}

fn finding(
    code: Code,
    severity: Severity,
    subject: &str,
    text: impl Into<String>,
    remedy: impl Into<Remedy>,
) -> Finding {
    Finding {
        code,
        severity,
        subject: subject.to_owned(),
        text: text.into(),
        remedy: remedy.into(),
    }
}

fn authority_findings(
    authority: &AuthorityState,
    inventory: &Inventory,
    renew_before: RenewBefore,
) -> Vec<Finding> {
    let leaf_due = inventory.credentials.iter().any(|credential| {
        credential.signer == authority.id
            && defect::of_credential(credential, inventory, renew_before)
                .iter()
                .any(Defect::is_due)
    });
    // A missing CA key matters only when a certificate must be renewed.
    let when_needed = if leaf_due {
        Severity::Critical
    } else {
        Severity::Warning
    };
    let leave_out = || leave_out(&authority.id, inventory);
    let last_resort = || match leave_out() {
        // Whoever has put a wrong key there would get the true one.
        Remedy::Nothing if !authority.may_get_key(inventory) => {
            "find out who changed it, and withdraw their access before you put its key back".into()
        },
        Remedy::Nothing => "take its files from a backup: rescue-kit backup list".into(),
        remedy => remedy,
    };
    let judge = |defect: &Defect| {
        let (code, severity, remedy) = match defect {
            Defect::Expired(_) if authority.is_elsewhere() => {
                (Code::CaExpired, Severity::Critical, Remedy::BringCa)
            },
            Defect::Expiring(_) if authority.is_elsewhere() => {
                (Code::CaExpiring, Severity::Warning, Remedy::BringCa)
            },
            Defect::Expired(_) => {
                let remedy = Remedy::RenewCa.or(leave_out());
                (Code::CaExpired, Severity::Critical, remedy)
            },
            Defect::Expiring(_) => {
                let remedy = format!("rescue-kit ca renew {}", authority.id).into();
                (Code::CaExpiring, Severity::Warning, remedy)
            },
            Defect::KeyMissing if !authority.may_get_key(inventory) => (
                Code::CaKeyMissing,
                when_needed,
                Remedy::RequestCertificates.or(leave_out()),
            ),
            Defect::KeyMissing => {
                let remedy = Remedy::from("restore the key from a backup")
                    .or("have certificates signed where the key is: rescue-kit csr generate --out DIR")
                    .or(leave_out());
                (Code::CaKeyMissing, when_needed, remedy)
            },
            Defect::KeyMismatch | Defect::KeyUnreadable(_) => {
                (Code::CaKeyUnusable, when_needed, last_resort())
            },
            Defect::Unreadable(_) if authority.cert().is_some() => {
                let remedy = certificate_source(authority, inventory);
                (Code::CaUnusable, Severity::Critical, remedy)
            },
            Defect::Missing => {
                let remedy = certificate_source(authority, inventory).or(leave_out());
                (Code::CaUnusable, Severity::Critical, remedy)
            },
            _ => (Code::CaUnusable, Severity::Critical, last_resort()),
        };
        let is_about_key = matches!(code, Code::CaKeyMissing | Code::CaKeyUnusable);
        let path = if is_about_key {
            &authority.key_path
        } else {
            &authority.cert_path
        };
        let (id, path, text) = (&authority.id, path.shown(), defect.text(inventory.at));
        finding(
            code,
            severity,
            id,
            format!("CA {id} ({path}) {text}"),
            remedy,
        )
    };
    let defects = defect::of_authority(authority, inventory.at, renew_before);
    let rotation = rotation_finding(authority);
    defects.iter().map(judge).chain(rotation).collect()
}

/// Reports a second certificate beside that of a CA whose Secret a controller manager signs with.
fn bundle_finding(authority: &AuthorityState) -> Option<Finding> {
    let path = authority.crowded.first()?.shown();
    let id = &authority.id;
    let text = format!(
        "CA {id} ({path}) has a second certificate, and the controller manager exits unless it has one"
    );
    Some(finding(
        Code::Signer,
        Severity::Critical,
        id,
        text,
        "rescue-kit run",
    ))
}

/// Reports the keys of CAs that only rescue-kit can read. On the running node, they are obstacles.
fn key_form_findings(inventory: &Inventory) -> impl Iterator<Item = Finding> {
    let odd = inventory.unread_keys();
    let odd = odd.filter(|key| key.ca.key_flaw.is_some() && inventory.live.is_none());
    odd.map(|key| {
        finding(
            Code::Signer,
            Severity::Critical,
            &key.ca.id,
            key.text,
            key.hint,
        )
    })
}

/// Where the operator finds a copy of a missing CA certificate: in a kubeconfig, on another node or in a backup. The owner of its directory
/// could lead a copy by root elsewhere with a link.
fn certificate_source(authority: &AuthorityState, inventory: &Inventory) -> Remedy {
    let mut leaves = inventory.credentials.iter();
    let holder = leaves.find_map(|leaf| {
        let kubeconfig = leaf
            .kubeconfig
            .as_ref()
            .filter(|_| authority.is(&leaf.signer))?;
        let embedded = kubeconfig.ca.present()?;
        let is_right = embedded.iter().all(|cert| cert.flaw_as_issuer().is_none());
        // Another account could have added a CA of its own.
        let is_roots = !leaf.may_be_planted && !kubeconfig.is_changeable;
        (kubeconfig.ca_file.is_none() && is_right && is_roots).then_some(&kubeconfig.path)
    });
    match holder {
        // In a copy, a command would follow links to files of this machine, and print any bytes.
        Some(path) if matches!(inventory.scope, Scope::Secrets | Scope::Files) => format!(
            "take it out of {}{}, where it is the base64 behind certificate-authority-data",
            path.shown(),
            if inventory.scope == Scope::Files {
                " of the copy"
            } else {
                ""
            }
        )
        .into(),
        Some(path) => format!(
            "take it out of {}: sed -n 's/.*certificate-authority-data: //p' {} | base64 -d",
            path.shown(),
            quoted_path(path)
        )
        .into(),
        None => copy_ca(),
    }
}

/// Reports a rotation that is not finished.
fn rotation_finding(authority: &AuthorityState) -> Option<Finding> {
    let generations = Generations::of(authority)?;
    let signer = match generations.position() {
        Position::Settled => return None,
        Position::Trusted => "older",
        Position::Signing => "younger",
    };
    let text = format!(
        "CA {} ({}) is being rotated: two CAs are trusted, the {signer} one signs, the other is {}",
        authority.id,
        authority.cert_path.shown(),
        generations.other.first()?.label()
    );
    let hint = "rescue-kit ca rotate";
    Some(finding(
        Code::Rotation,
        Severity::Info,
        &authority.id,
        text,
        hint,
    ))
}

/// Suggests to skip all certificates that this CA signs.
fn leave_out(authority: &str, inventory: &Inventory) -> Remedy {
    let credentials = inventory.credentials.iter();
    let signed = credentials.filter(|credential| credential.signer == authority);
    let ids: Vec<String> = signed.map(|credential| credential.id.clone()).collect();
    if ids.is_empty() {
        return Remedy::Nothing;
    }
    Remedy::LeaveOut(ids)
}

fn credential_findings(
    credential: &CredentialState,
    inventory: &Inventory,
    profile: &Profile,
    renew_before: RenewBefore,
) -> Vec<Finding> {
    let defects = defect::of_credential(credential, inventory, renew_before);
    let judge = |defect: &Defect| {
        let (code, severity) = weight(defect);
        let path = credential.path().shown();
        let text = format!("{} ({path}) {}", credential.id, defect.text(inventory.at));
        let signer = inventory.authority(&credential.signer);
        let remedy = match defect {
            _ if credential.external => match signer {
                // Only a flag names it, and its files do not show that it may be renewed.
                Some(ca) if !ca.is_elsewhere() && profile.credential.get(&credential.id).is_some_and(|rule| rule.signer.is_empty()) => {
                    "replace its files by copies that only root can change, and check that it is the right one and has its key; then: rescue-kit run".into()
                },
                Some(_) => "request a new one from the CA that issued it".into(),
                None => format!(
                    "request a new one from the CA that issued it: {}",
                    credential.signer
                )
                .into(),
            },
            due if due.is_due() && signer.is_some_and(AuthorityState::is_elsewhere) => {
                Remedy::RequestCertificates
            },
            Defect::OutlivesIssuer(_) => "renew the CA before it expires".into(),
            Defect::TrustsAnother(_) if !profile.rotates() => "rescue-kit plan".into(),
            // Whoever can change one kubeconfig must not make the operator drop a CA early.
            Defect::TrustsAnother(_) if signer.is_some_and(AuthorityState::is_rotating) => {
                "the last phase of the rotation removes it, too: rescue-kit ca rotate".into()
            },
            Defect::TrustsAnother(_) => {
                "unless that CA replaces the present one just now: rescue-kit ca rotate drop".into()
            },
            _ => "rescue-kit plan".into(),
        };
        finding(code, severity, &credential.id, text, remedy)
    };
    let mut all: Vec<Finding> = defects.iter().map(judge).collect();
    // A kubeconfig that names the files of another credential has the same defects: report them once.
    if matches!(credential.placement, Placement::Delegated { .. }) {
        all.retain(|f| profile.credential.contains_key(&f.subject));
    }
    all
}

fn weight(defect: &Defect) -> (Code, Severity) {
    match defect {
        Defect::Expired(_) => (Code::Expired, Severity::Critical),
        Defect::Expiring(_) => (Code::Expiring, Severity::Warning),
        Defect::KeyMissing | Defect::Missing => (Code::Missing, Severity::Critical),
        Defect::KeyMismatch | Defect::WrongIssuer => (Code::Mismatch, Severity::Critical),
        Defect::KeyUnreadable(_) | Defect::Unreadable(_) => (Code::Unreadable, Severity::Critical),
        Defect::LinkIsFile => (Code::LinkIsFile, Severity::Warning),
        Defect::ForeignNode(_) => (Code::ForeignNode, Severity::Critical),
        Defect::NamesMissing(_) => (Code::NamesMissing, Severity::Warning),
        Defect::NotYetValid(_) => (Code::NotYetValid, Severity::Critical),
        Defect::OutlivesIssuer(_) => (Code::OutlivesIssuer, Severity::Info),
        Defect::TrustMismatch => (Code::TrustMismatch, Severity::Critical),
        Defect::TrustsAnother(_) => (Code::TrustMismatch, Severity::Warning),
    }
}

fn key_pair_finding(pair: &KeyPairState) -> Option<Finding> {
    let why = match (&pair.public, &pair.private, pair.pairs()) {
        (Observed::Absent, Observed::Absent, _) => "is missing".to_owned(),
        (Observed::Absent, _, _) => format!("lacks {}", pair.public_path.shown()),
        (_, Observed::Absent, _) => format!("lacks {}", pair.private_path.shown()),
        (Observed::Unknown(why), _, _) => format!("has a public key that {why}"),
        (_, Observed::Unknown(why), _) => format!("has a private key that {why}"),
        (_, _, Some(false)) => "has a public key that does not match its private key".to_owned(),
        _ => return None,
    };
    let text = format!("key pair {} ({}) {why}", pair.id, pair.private_path.shown());
    let hint = "a new key would invalidate every service-account token, so restore it: rescue-kit backup list";
    Some(finding(
        Code::KeyPair,
        Severity::Critical,
        &pair.id,
        text,
        hint,
    ))
}

/// Checks modes and owners of the profile's files.
fn file_findings(inventory: &Inventory, profile: &Profile) -> Vec<Finding> {
    let mut all = Vec::new();
    let mode_finding = |subject: &str, path: &Path, expected, secret| {
        // Files outside of the anchor may belong to another user, such as those of etcd.
        let goes_up = path.components().any(|part| part == Component::ParentDir);
        let owner = inventory
            .owner
            .filter(|_| path.starts_with(&profile.anchor) && !goes_up);
        mode_findings(subject, path, (expected, owner), secret, inventory)
    };
    for authority in &inventory.authorities {
        all.extend(mode_finding(
            &authority.id,
            &authority.cert_path,
            0o644,
            false,
        ));
        all.extend(mode_finding(
            &authority.id,
            &authority.key_path,
            0o600,
            true,
        ));
    }
    for credential in &inventory.credentials {
        let modes = profile
            .credential
            .get(&credential.id)
            .map(|c| c.create.mode.as_slice());
        let modes = modes.unwrap_or_default();
        let is_pair = matches!(credential.placement, Placement::Pair { .. });
        let usual = if is_pair { 0o644 } else { 0o600 };
        let first = modes.first().copied().unwrap_or(usual);
        let id = &credential.id;
        match &credential.placement {
            Placement::Pair { cert, key } => {
                let second = modes.get(1).copied().unwrap_or(0o600);
                all.extend(mode_finding(id, cert, first, false));
                all.extend(mode_finding(id, key, second, true));
            },
            Placement::Pem { path, .. } => {
                all.extend(mode_finding(id, path, first, true));
            },
            Placement::Referenced {
                kubeconfig, key, ..
            } => {
                all.extend(mode_finding(id, kubeconfig, first, false));
                all.extend(mode_finding(id, key, 0o600, true));
            },
            _ => all.extend(mode_finding(id, credential.path(), first, true)),
        }
    }
    for pair in &inventory.key_pairs {
        all.extend(mode_finding(&pair.id, &pair.private_path, 0o600, true));
    }
    // It stops a run, not the node.
    all.extend(changeable(inventory).into_iter().map(|one| Finding {
        severity: Severity::Warning,
        ..one
    }));
    all
}

/// The files by which another account can choose what is backed up and replaced.
pub fn changeable(inventory: &Inventory) -> Vec<Finding> {
    let of = |Fact { value, why }: &Fact| {
        let text = format!(
            "another account can change {value}, and so choose the files that are replaced, such as {why}"
        );
        let remedy = "replace it by a copy that only root can change, also by its directories, keep that readable for its component, and check the paths in it";
        finding(
            Code::ForeignOwner,
            Severity::Critical,
            "configuration",
            text,
            remedy,
        )
    };
    inventory.facts.all(CHANGEABLE).iter().map(of).collect()
}

fn mode_findings(
    subject: &str,
    path: &Path,
    (expected, expected_owner): (u32, Option<(u32, u32)>),
    secret: bool,
    inventory: &Inventory,
) -> Vec<Finding> {
    // An empty file or directory gets the profile's mode when it is written.
    let version = inventory.version(path);
    let Some(version) = version.filter(|version| !version.is_blank()) else {
        return Vec::new();
    };
    let (mode, at) = (version.meta.mode, path.shown());
    // chmod follows links, and the path of a copy names another file on this machine.
    let is_here = matches!(inventory.scope, Scope::Live | Scope::Local);
    let change_mode = || match version.meta.uid {
        _ if !is_here => format!("on the node itself, give it the mode {expected:04o}").into(),
        0 => Remedy::RestrictMode(mode & !expected, path.to_path_buf()),
        uid => {
            format!("as the user {uid}, not as root, give it the mode {expected:04o} ({AS_USER})")
                .into()
        },
    };
    let mut all = Vec::new();
    if secret && mode & !expected & 0o077 != 0 {
        let text =
            format!("{at} holds a private key that other users can access (mode {mode:04o})");
        let remedy = change_mode();
        all.push(finding(
            Code::Exposed,
            Severity::Warning,
            subject,
            text,
            remedy,
        ));
    } else if mode & !expected & 0o777 != 0 {
        let text = format!("{at} has mode {mode:04o}, looser than {expected:04o}");
        let remedy = change_mode();
        all.push(finding(
            Code::LooseMode,
            Severity::Info,
            subject,
            text,
            remedy,
        ));
    }
    let owner = (version.meta.uid, version.meta.gid);
    if expected_owner.is_some_and(|expected| expected != owner) {
        let text = format!("{at} belongs to {}:{}", owner.0, owner.1);
        let remedy = "check that this owner may have the file";
        all.push(finding(
            Code::ForeignOwner,
            Severity::Info,
            subject,
            text,
            remedy,
        ));
    }
    all
}

/// Reports certificates outside of the profile. The rescue does not renew them.
fn found_findings(inventory: &Inventory, renew_before: RenewBefore) -> Vec<Finding> {
    let judge = |found: &Found| {
        let subject = found.path.display().to_string();
        let at = path_word(&subject);
        match &found.chain {
            Observed::Unknown(why) => {
                let (code, hint) = (Code::FoundUnreadable, "check the file");
                vec![finding(
                    code,
                    Severity::Info,
                    &subject,
                    format!("{at} {why}"),
                    hint,
                )]
            },
            Observed::Present(chain) => chain
                .iter()
                .filter_map(|cert| defect::validity(cert, inventory.at, renew_before))
                .take(1)
                .filter_map(|defect| found_expired(found, &subject, &defect, inventory.at))
                .collect(),
            Observed::Absent => Vec::new(),
        }
    };
    inventory.found.iter().flat_map(judge).collect()
}

fn found_expired(found: &Found, subject: &str, defect: &Defect, now: Utc) -> Option<Finding> {
    let (severity, hint) = match found.kind {
        FoundKind::KubeconfigOld | FoundKind::KubeletOld => return None,
        FoundKind::KubeletServing => (
            Severity::Info,
            "the kubelet signs this certificate itself; to renew it, delete certificate and key and restart the kubelet",
        ),
        FoundKind::Kubeconfig => (
            Severity::Warning,
            "this kubeconfig is a copy; update it after the rescue, with --for USER for another administrator: rescue-kit kubeconfig refresh",
        ),
        FoundKind::Bundle | FoundKind::Certificate => (
            Severity::Warning,
            "it is not part of the profile; renew it with the tool that issued it",
        ),
    };
    let text = format!(
        "{} {}; the rescue does not touch it",
        path_word(subject),
        defect.text(now)
    );
    Some(finding(Code::FoundExpired, severity, subject, text, hint))
}

//! Decides whether a plan or a backup may be used. Whoever can change one could replace any of root's files, so the node records
//! the digest of each that it makes. Any other needs a digest that the operator types, or a signature.

use std::path::{Path, PathBuf};

use crate::apply::backup::Manifest;
use crate::diagnose::defect::{self, RenewBefore};
use crate::diagnose::finding::{Code, Finding, Severity};
use crate::diagnose::remedy::copy_ca;
use crate::host::fs::StoreError;
use crate::node::inventory::{AuthorityState, Inventory};
use crate::ops::failure::RescueError;
use crate::ops::target::Target;
use crate::pki::approval::{self, ApprovalError};
use crate::pki::cert::Cert;
use crate::pki::crypto;
use crate::pki::digest::Digest;
use crate::pki::file_signature::NAMESPACE;
use crate::pki::name::{Shown as _, word};
use crate::plan::{self, Given, Policy, Renewal};

/// What the operator shows for a file.
#[derive(Clone, Debug, Default)]
pub struct Approval {
    /// The digest that the operator typed.
    pub typed: Option<Digest>,
    /// If given, the file must be signed.
    pub signed: Option<Signed>,
}

/// The list of those who may sign, and the signature of the file; `None` if there is none.
#[derive(Clone, Debug)]
pub struct Signed {
    pub allowed: String,
    pub signature: Option<Vec<u8>>,
}

/// Why a file may be used.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Origin {
    /// This node made it.
    Node,
    /// The operator typed its digest.
    Typed,
    /// This person signed it.
    Signed(String),
}

/// What a file from outside is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    Backup,
    Plan,
}

impl Kind {
    pub fn noun(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Plan => "plan",
        }
    }

    /// What a signature of such a file is for. Who signs a plan must not so approve a backup that was put in its place.
    pub fn namespace(self) -> &'static str {
        match self {
            Self::Backup => "rescue-kit-backup",
            Self::Plan => NAMESPACE,
        }
    }

    /// The file beside the digests with that of the last one that left the node.
    fn newest(self) -> String {
        format!("newest-{}", self.noun())
    }

    /// The command that uses the file.
    pub fn command(self) -> &'static str {
        match self {
            Self::Backup => "rescue-kit backup restore",
            Self::Plan => "rescue-kit apply",
        }
    }
}

/// Records that this node made a file with this digest, and the name of a backup.
///
/// Ignores errors: on a disk that cannot be written, the operator types the digest later.
pub fn record(target: &Target, digest: Digest, name: Option<&str>) {
    let name = name.unwrap_or_default();
    let directory = target.state.run_dir(&digests(target), true);
    directory
        .and_then(|directory| directory.write(&digest.to_string(), name.as_bytes()))
        .unwrap_or_default();
}

/// Records that this node made a plan or a copy of a backup, and no other since.
pub fn record_newest(target: &Target, kind: Kind, digest: Digest, name: Option<&str>) {
    // In this order, a crash or a full disk leaves a file that the node does not know, not one that seems to be earlier than the last.
    if supersede(target, kind, digest) {
        record(target, digest, name);
    }
}

/// Records that all other files of this kind are earlier ones, and returns whether that worked.
pub fn supersede(target: &Target, kind: Kind, digest: Digest) -> bool {
    if target.state.refuse_root_of_user().is_err() {
        return false;
    }
    let Ok(directory) = target.state.run_dir(&digests(target), true) else {
        return false;
    };
    let written = directory.write(&kind.newest(), digest.to_string().as_bytes());
    if written.is_err()
        && let Ok(former) = directory.append(&kind.newest())
    {
        // The file before would still be taken for the last one. This needs no room.
        let emptied = former.set_len(0).and_then(|()| former.sync_all());
        emptied.unwrap_or_default();
    }
    written.is_ok()
}

/// The warning for a file that [`record_newest`] could not record, as on a disk that is read-only.
pub fn unrecorded(target: &Target, kind: Kind, digest: Digest) -> Option<String> {
    let noun = kind.noun();
    let is_last = || {
        Ok::<_, StoreError>(is_recorded(target, digest)? && !is_superseded(target, kind, digest)?)
    };
    (!is_last().unwrap_or(false)).then(|| {
        format!("this node cannot record the {noun} as its last one, and may take an earlier one for it; use it only with --sha256 {digest}")
    })
}

/// Whether [`record_newest`] last recorded another digest.
pub fn is_superseded(target: &Target, kind: Kind, digest: Digest) -> Result<bool, StoreError> {
    if !target
        .state
        .names(&digests(target))?
        .contains(&kind.newest())
    {
        return Ok(false);
    }
    let directory = target.state.run_dir(&digests(target), false)?;
    let newest = directory.read_within(&kind.newest(), 100)?;
    Ok(newest.is_some_and(|newest| *newest != *digest.to_string().as_bytes()))
}

/// Refuses a plan if this node has made another one since, unless the operator typed its digest: somebody could put an earlier plan, which
/// was signed too, in the place of the newest.
pub fn refuse_earlier_plan(
    target: &Target,
    path: &Path,
    content: &[u8],
    typed: Option<Digest>,
) -> Result<(), RescueError> {
    if typed.is_some() || !is_superseded(target, Kind::Plan, Digest::of(content))? {
        return Ok(());
    }
    // Without the digest: the operator must have it from elsewhere.
    Err(RescueError::Stale(format!(
        "{} is an earlier plan than the last one of this node",
        path.shown()
    )))
}

/// Refuses a plan for which only the records in a copied tree speak.
pub fn refuse_plan_of_copy(
    target: &Target,
    path: &Path,
    approval: &Approval,
) -> Result<(), RescueError> {
    if approval.typed.is_some() || approval.signed.is_some() || !target.has_copied_state() {
        return Ok(());
    }
    let path = path.display().to_string();
    Err(RescueError::PlanOfCopy { path })
}

/// Refuses to give a copied tree the keys in an encrypted backup, which can be that of another node. Only a state directory outside of
/// the tree knows whether the tree made it (`is_own`): a signature does not say which tree is meant.
pub fn refuse_keys_for_copy(
    target: &Target,
    (path, backup): (&Path, &Manifest),
    approval: &Approval,
    is_own: impl FnOnce() -> Result<bool, RescueError>,
) -> Result<(), RescueError> {
    let is_copy = !target.disk.is_live() && !target.disk.is_in_cluster();
    let is_meant = approval.typed.is_some() && backup.profile == target.profile.name;
    if !is_copy || is_meant || !target.has_copied_state() && is_own()? {
        return Ok(());
    }
    let name = backup.node.name.as_ref();
    Err(RescueError::KeysForCopy {
        path: path.display().to_string(),
        node: name.map_or_else(|| "a node".to_owned(), |name| word(&name.value)),
        profile: word(&backup.profile),
    })
}

/// Whether [`record`] recorded the digest.
pub fn is_recorded(target: &Target, digest: Digest) -> Result<bool, StoreError> {
    let known = target.state.names(&digests(target))?;
    Ok(known.contains(&digest.to_string()))
}

/// The name that [`record`] recorded with the digest; empty if there is none.
pub fn recorded_name(target: &Target, digest: Digest) -> Result<String, StoreError> {
    if !is_recorded(target, digest)? {
        return Ok(String::new());
    }
    let directory = target.state.run_dir(&digests(target), false)?;
    let name = directory.read_within(&digest.to_string(), 100)?;
    Ok(String::from_utf8_lossy(&name.unwrap_or_default()).into_owned())
}

/// Returns why the file at `path` may be used; refuses it if nothing speaks for it. `is_own` says whether this node made it.
pub fn accept(
    (kind, path): (Kind, &Path),
    content: &[u8],
    approval: &Approval,
    is_own: impl FnOnce(Digest) -> Result<bool, RescueError>,
) -> Result<Origin, RescueError> {
    let (path, digest) = (path.display().to_string(), Digest::of(content));
    // The operator means another one, although this node may have made it, or somebody signed it.
    if approval.typed.is_some_and(|typed| typed != digest) {
        return Err(RescueError::OtherDigest { path });
    }
    if let Some(Signed { allowed, signature }) = &approval.signed {
        let Some(signature) = signature else {
            return Err(RescueError::Unsigned { kind, path });
        };
        let who = approval::approver(kind.namespace(), allowed, content, signature);
        let refused = |source: ApprovalError| RescueError::Unapproved { path, source };
        return who.map(Origin::Signed).map_err(refused);
    }
    match approval.typed {
        _ if is_own(digest)? => Ok(Origin::Node),
        Some(_) => Ok(Origin::Typed),
        None => Err(RescueError::Unknown { kind, path }),
    }
}

/// Refuses CA certificates for a plan that were changed after they were signed, or may have been, or taken away.
pub fn refuse_changed_authorities(
    target: &Target,
    inventory: &Inventory,
    policy: &Policy,
) -> Result<(), RescueError> {
    let refusals = inventory.authorities.iter().filter_map(|authority| {
        let id = &authority.id;
        let (text, hint) = withheld(authority, inventory, policy)
            .or_else(|| changed(authority, policy.given.get(id)?))
            .map(|(why, hint)| (format!("the given certificate of CA {id} {why}"), hint))
            .or_else(|| forged(target, authority, inventory, policy))?;
        Some(Finding {
            code: Code::CaUnusable,
            severity: Severity::Critical,
            subject: id.clone(),
            text,
            remedy: hint.into(),
        })
    });
    match refusals.collect::<Vec<Finding>>() {
        refusals if refusals.is_empty() => Ok(()),
        refusals => Err(RescueError::Refused(refusals)),
    }
}

/// Whether somebody may have put the public key of a root into a certificate of his own, in copied files or in those of his account.
fn is_forged_root(target: &Target, authority: &AuthorityState) -> bool {
    let is_forged = |cert: &Cert| cert.self_issued() && !crypto::has_signed_ca(cert, cert);
    (!target.disk.is_live() || authority.may_be_planted) && authority.cert().is_some_and(is_forged)
}

/// Why the CA must not repeat the content of its certificate with a true signature, and the hint.
fn forged(
    target: &Target,
    ca: &AuthorityState,
    inventory: &Inventory,
    policy: &Policy,
) -> Option<(String, String)> {
    let is_renewed = plan::renews(ca, inventory, policy) && !policy.given.contains_key(&ca.id);
    (is_renewed && ca.pairs() == Some(true) && is_forged_root(target, ca)).then(|| {
        let text = format!(
            "CA {} ({}) has no valid signature of its own key, and somebody else may have changed it",
            ca.id,
            ca.cert_path.shown()
        );
        (text, copy_ca().to_string())
    })
}

/// The installed certificate of a CA, if the run keeps it although `--ca-from` names a place that others can change: they could have
/// deleted the new one, or put the old one there. Also if the given one is the installed one and so prevents `--ca renew`.
pub fn kept_certificate<'a>(
    authority: &'a AuthorityState,
    inventory: &Inventory,
    policy: &Policy,
) -> Option<&'a Cert> {
    let old = authority.cert()?;
    let is_renewed = policy.renewal != Renewal::None && is_due(old, inventory, policy);
    let would_be_renewed =
        is_renewed && defect::validity(old, inventory.at, policy.renew_before).is_some();
    let stays = match policy.given.get(&authority.id) {
        Some(given) => {
            (given.is_changeable || would_be_renewed) && given.chain.first() == Some(old)
        },
        None => !is_renewed && policy.has_changeable_authorities(),
    };
    (stays && policy.selects(&authority.id)).then_some(old)
}

fn is_due(cert: &Cert, inventory: &Inventory, policy: &Policy) -> bool {
    let is_within = |before| defect::validity(cert, inventory.at, before).is_some();
    is_within(policy.renew_before) || is_within(RenewBefore::USUAL)
}

/// Why a CA that is due would stay so, and the hint.
fn withheld(
    authority: &AuthorityState,
    inventory: &Inventory,
    policy: &Policy,
) -> Option<(&'static str, String)> {
    let (id, old) = (
        &authority.id,
        kept_certificate(authority, inventory, policy)?,
    );
    is_due(old, inventory, policy).then_some(())?;
    let why = if policy.given.contains_key(id) {
        "is the installed one, which is due"
    } else {
        "is missing, and the installed one is due"
    };
    let hint = format!(
        "leave it out with --skip {id}, or renew it where its key is and copy it again: rescue-kit ca export --out DIR"
    );
    Some((why, hint))
}

/// Why the given certificate may not be the one that its issuer signed, and the hint.
fn changed(authority: &AuthorityState, given: &Given) -> Option<(&'static str, String)> {
    let new = given.chain.first()?;
    let other = authority
        .cert()
        .filter(|old| *old != new && given.is_changeable);
    let compare = "copy the file to a directory of root's, and compare its SHA-256 (`sha256sum`) with that of the original";
    Some(match issuer(authority, &given.chain) {
        Some(issuer) if !crypto::has_signed_ca(issuer, new) => (
            "was changed after it was signed",
            "copy it again: rescue-kit ca export --out DIR".to_owned(),
        ),
        Some(issuer) if !new.self_issued() && crypto::verify(new, issuer).is_err() => (
            "is signed with SHA-1, which Kubernetes refuses for all but roots",
            "have it signed again with SHA-256".to_owned(),
        ),
        _ if other.is_some_and(|old| new.is_signed_again(old)) => (
            "is the installed one with another signature",
            compare.to_owned(),
        ),
        None if other.is_some() => (
            "cannot be checked without its issuer, and others can change its file",
            format!(
                "append the issuer's certificate to {}.crt; or {compare}",
                authority.id
            ),
        ),
        _ => return None,
    })
}

/// The issuer of the first certificate of a given chain. One from the chain counts only if it signed the installed certificate, too.
fn issuer<'a>(authority: &'a AuthorityState, given: &'a [Cert]) -> Option<&'a Cert> {
    let (new, above) = given.split_first()?;
    if new.self_issued() {
        return Some(new);
    }
    let old = authority.cert()?;
    let above = above.iter().filter(|ca| crypto::verify(old, ca).is_ok());
    let known = authority.chain.present().into_iter().flatten();
    known.chain(above).find(|ca| ca.subject == new.issuer)
}

fn digests(target: &Target) -> PathBuf {
    target.look.state_dir.join("digests")
}

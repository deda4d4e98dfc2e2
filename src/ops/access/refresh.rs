//! Updates the copies of the administrator's kubeconfig in home directories.

use std::path::{Path, PathBuf};

use serde::Serialize;
use zeroize::Zeroizing;

use crate::apply::journal::{Body, RunEnd};
use crate::apply::run_dir::{self, Run, RunError};
use crate::host::fs::{Rights, StoreError, Times};
use crate::node::inventory::{CredentialState, Inventory};
use crate::node::kubeconfig::{Edit, KubeconfigError};
use crate::node::location::{Blob, Meta, Observed, Place, Version};
use crate::observe::clients::{ClientError, Login, with_causes};
use crate::observe::{self, Depth};
use crate::ops::access::granting;
use crate::ops::access::kubeconfigs::trusted;
use crate::ops::access::user::MASTERS;
use crate::ops::failure::{AccessError, RescueError};
use crate::ops::rescue;
use crate::ops::run_options::RunOptions;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::cert::Cert;
use crate::pki::name::Shown as _;
use crate::pki::utc::Utc;
use crate::pki::{crypto, pem};
use crate::plan::diff::{CertSummary, Diff};

/// The path of kubectl's default kubeconfig in a home directory.
const IN_HOME: &str = ".kube/config";

pub struct Refreshed {
    pub inventory: Inventory,
    /// The administrator's kubeconfig.
    pub source: PathBuf,
    /// The client certificate in `source`.
    pub leaf: Cert,
    pub copies: Vec<Copied>,
    /// The certificates of the copies before and after.
    pub diff: Diff,
    /// The run that recorded the changes, unless nothing was to be written.
    pub run: Option<String>,
}

/// A copy and what happened to it.
#[derive(Clone, Debug, Serialize)]
pub struct Copied {
    pub path: PathBuf,
    /// The owner of the home directory.
    pub user: String,
    pub state: CopyState,
    pub why: String,
    /// The expiry of the old certificate.
    pub before: Option<Utc>,
    /// The expiry of the new certificate.
    pub after: Option<Utc>,
    /// Where the old file is kept.
    pub kept: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyState {
    /// The home directory has no kubeconfig.
    Absent,
    /// The copy has the current credential and CA.
    Current,
    /// The copy has to be updated.
    Due,
    /// The copy could not be written.
    Failed,
    /// The kubeconfig has another cluster, another user or another credential.
    LeftAlone,
    /// The copy was updated.
    Refreshed,
}

#[derive(Clone, Copy)]
pub enum Deed<'a> {
    /// Only report the copies that have to be updated.
    Look,
    /// Updates the copies and records a run.
    Write(&'a RunOptions<'a>),
}

/// Whose copies are updated, besides root's.
#[derive(Clone, Copy)]
pub struct Users<'a> {
    pub names: &'a [String],
    /// Those of them who get the new credential also for one of a former CA. The rotation may have been made to lock the others out.
    pub readmitted: &'a [String],
}

/// A copy that has to be updated.
struct Due {
    at: PathBuf,
    version: Version,
    old: Blob,
    new: Blob,
    summary: CertSummary,
    is_of_former_ca: bool,
}

/// Copies client certificate, key and CA from the administrator's kubeconfig into the kubeconfigs of root and of `users`. All
/// other bytes stay. The old file is kept beside the new one, readable for its owner only. If a copy cannot be written, its
/// state says so.
pub fn refresh(target: &Target, users: Users, deed: Deed) -> Result<Refreshed, AccessError> {
    let inventory = target.observe(false, Depth::Running)?;
    let path = admin_kubeconfig(target, &inventory)?;
    let refused =
        |why: String| AccessError::refused(why, "renew it first: rescue-kit run --only admin.conf");
    let unusable = |error: ClientError| refused(error.to_string());
    let source = Login::of_layout(&target.disk, &path, &target.profile.anchor).map_err(unusable)?;
    let leaf = source.chain().map_err(unusable)?.into_iter().next();
    let name = path.shown();
    let leaf = leaf.ok_or_else(|| refused(format!("{name} has no client certificate")))?;
    source.identity().map_err(unusable)?;
    if inventory.at > leaf.not_after {
        let why = format!("{name} itself expired at {}", leaf.not_after);
        return Err(AccessError::refused(why, "rescue-kit run"));
    }
    let mut done = Refreshed {
        source: path,
        leaf,
        copies: Vec::new(),
        diff: Diff::default(),
        run: None,
        inventory,
    };
    let homes = homes(target, users.names)?;
    let mut run = match deed {
        Deed::Look => None,
        Deed::Write(options) => {
            let name = runs::free_run_name(target, done.inventory.at)?;
            let run = granting::begin_access(target, &name, &done.inventory, options)?;
            done.run = Some(name);
            Some(run)
        },
    };
    for (user, home) in homes {
        let is_readmitted = user == "root" || users.readmitted.contains(&user);
        let owner = (user.as_str(), is_readmitted);
        let copied = refresh_one(target, &source, owner, &home, run.as_mut(), &mut done)?;
        done.copies.push(copied);
    }
    if let (Some(mut run), Some(name), Deed::Write(options)) = (run, &done.run, deed) {
        let is_refreshed = |copy: &Copied| copy.state == CopyState::Refreshed;
        let end = if done.copies.iter().any(is_refreshed) {
            RunEnd::Done
        } else {
            RunEnd::RolledBack
        };
        run.append(Body::End(end))
            .map_err(|error| unrecorded(name, error))?;
        rescue::write_audit(target, &run, name, options)?;
    }
    Ok(done)
}

/// The path of the administrator's kubeconfig: the first one of the profile that exists.
pub(super) fn admin_kubeconfig(
    target: &Target,
    inventory: &Inventory,
) -> Result<PathBuf, AccessError> {
    let mut admins = target.profile.admin.iter();
    let path = |id: &String| Some(inventory.credential(id)?.kubeconfig.as_ref()?.path.clone());
    admins.find_map(path).ok_or_else(|| {
        let names = target.profile.admin.join(", ");
        let why = format!("no administrator's kubeconfig exists ({names})");
        AccessError::refused(why, "rescue-kit run")
    })
}

/// The home directories of root and of `users`, without duplicates.
fn homes(target: &Target, users: &[String]) -> Result<Vec<(String, PathBuf)>, AccessError> {
    let accounts = target.disk.accounts()?;
    let mut homes = vec![("root".to_owned(), PathBuf::from("/root"))];
    for user in users {
        let known = accounts.iter().find(|account| account.name == *user);
        let known = known.ok_or_else(|| {
            let why = format!("/etc/passwd has no user `{user}`");
            AccessError::refused(why, "name one that has a home there: --for USER; for a user of a directory service: rescue-kit kubeconfig user --client-name NAME --out FILE")
        })?;
        let home = (known.name.clone(), known.home.clone());
        if !homes.contains(&home) {
            homes.push(home);
        }
    }
    Ok(homes)
}

/// A copy may be replaced by now, so an error is no longer a refusal.
fn unrecorded(run: &str, error: RunError) -> RescueError {
    RescueError::Audit {
        run: run.to_owned(),
        source: error.into(),
    }
}

fn refresh_one(
    target: &Target,
    source: &Login,
    (user, is_readmitted): (&str, bool),
    home: &Path,
    run: Option<&mut Run>,
    done: &mut Refreshed,
) -> Result<Copied, AccessError> {
    let path = home.join(IN_HOME);
    let mut copied = Copied {
        path: path.clone(),
        user: user.to_owned(),
        state: CopyState::Due,
        why: String::new(),
        before: None,
        after: None,
        kept: None,
    };
    // One user's files must not keep the others from theirs: a file system of his own, for example, is closed to root.
    let judged = judge(target, source, home, &path, done);
    let unreadable = |error: StoreError| Err((CopyState::LeftAlone, with_causes(&error)));
    let due = match judged.unwrap_or_else(unreadable) {
        Ok(due) if due.is_of_former_ca && !is_readmitted => {
            copied.state = CopyState::LeftAlone;
            copied.why.push_str("a former CA signed its certificate; to make this user an administrator again, add --readmit");
            return Ok(copied);
        },
        Ok(due) => due,
        Err((state, why)) => {
            (copied.state, copied.why) = (state, why);
            return Ok(copied);
        },
    };
    copied.before = Some(due.summary.not_after);
    copied.after = Some(done.leaf.not_after);
    copied.why.push_str("it has an older credential or CA");
    done.diff.before.push(due.summary.clone());
    let summary = CertSummary::of(&path.display().to_string(), &done.leaf);
    done.diff.after.push(summary);
    let Some(run) = run else {
        return Ok(copied);
    };
    match replace_copy(target, &due, trusted(&done.inventory)) {
        Ok(kept) => (copied.state, copied.kept) = (CopyState::Refreshed, Some(kept)),
        Err(error) => {
            let why = format!("{error}; its owner may have read the new key");
            (copied.state, copied.why) = (CopyState::Failed, why);
        },
    }
    let refreshed = Body::Refreshed {
        path,
        kept: copied.kept.clone(),
        serial: done.leaf.serial_hex(),
        not_after: done.leaf.not_after,
    };
    let name = done.run.as_deref().unwrap_or_default();
    run.append(refreshed)
        .map_err(|error| unrecorded(name, error))?;
    Ok(copied)
}

/// Returns the new content, or the state and reason if the copy is not to be updated.
fn judge(
    target: &Target,
    source: &Login,
    home: &Path,
    path: &Path,
    done: &Refreshed,
) -> Result<Result<Due, (CopyState, String)>, StoreError> {
    let left = |why: &str| Ok(Err((CopyState::LeftAlone, why.to_owned())));
    let Some(at) = target.disk.real_path(path)? else {
        return Ok(Err((
            CopyState::Absent,
            "the file does not exist".to_owned(),
        )));
    };
    if Some(&at) == target.disk.real_path(&done.source)?.as_ref() {
        let why = format!("it is a link to {}", done.source.shown());
        return Ok(Err((CopyState::Current, why)));
    }
    // A user must not make root write to another file through a link.
    let home = target.disk.real_path(home)?;
    if !home.is_some_and(|home| at.starts_with(home)) {
        return left("it is a link to a file outside of the home directory");
    }
    if at.to_str().is_none() {
        return left("it has a path that is not UTF-8, which the journal cannot hold");
    }
    let place = Place::File(at.clone());
    let rights = target
        .disk
        .rights_to_write(path, trusted(&done.inventory))?;
    let (version, text) = match rights.act(|| target.disk.read(&place))?? {
        Observed::Present((version, Blob::File(text))) => (version, text),
        Observed::Unknown(why) => return left(&format!("it {why}")),
        _ => return left("it is not a file"),
    };
    let id = path.display().to_string();
    let copy = match Login::parse(&target.disk, &at, rights, &text) {
        Ok(copy) => copy,
        Err(error) => return left(&error.to_string()),
    };
    let (old, is_of_former_ca) = match compare(target, source, &copy, done) {
        Ok(Compared::Current) => {
            let why = "it is up to date".to_owned();
            return Ok(Err((CopyState::Current, why)));
        },
        Ok(Compared::Due {
            old,
            is_of_former_ca,
        }) => (old, is_of_former_ca),
        Err(error) => return left(&error.to_string()),
    };
    Ok(match splice(source, &copy) {
        Ok(new) => Ok(Due {
            at,
            version,
            old: Blob::File(text),
            new,
            summary: CertSummary::of(&id, &old),
            is_of_former_ca,
        }),
        Err(error) => Err((CopyState::LeftAlone, error.to_string())),
    })
}

/// Saves the old file beside the copy, then replaces the copy, with the rights of the user who can change the directory.
fn replace_copy(target: &Target, due: &Due, trusted: u32) -> Result<PathBuf, StoreError> {
    let directory = due.at.parent().unwrap_or(&due.at);
    let rights = target.disk.rights_to_write(directory, trusted)?;
    let mut meta = due.version.meta.clone();
    // A user can give a file to his own group only.
    if let Rights::User { gid, .. } = rights {
        meta.gid = gid;
    }
    rights.act(|| swap_copy(target, due, meta))?
}

/// Owner, `SELinux` label and mode stay, except that only the owner can still read it. The group is that of `meta`.
fn swap_copy(target: &Target, due: &Due, mut meta: Meta) -> Result<PathBuf, StoreError> {
    // Always the same name, so that the next refresh removes what an interrupted one left.
    let temp = ".rescue-kit-refresh";
    let stamp = target.look.now.compact();
    let kept = if let Some(kept) = kept_before(target, due)? {
        kept
    } else {
        let kept = beside(due, &format!(".{stamp}.old"));
        let private = Meta {
            mode: 0o600,
            ..meta.clone()
        };
        let place = Place::File(kept.clone());
        let (absent, old) = (Observed::Absent, Some(&due.old));
        target
            .disk
            .swap(&place, &absent, old, &private, Times::Restore, temp)?;
        kept
    };
    let at = Place::File(due.at.clone());
    let expect = Observed::Present(due.version.clone());
    // The group may be one of all users.
    meta.attributes.remove("system.posix_acl_access");
    meta.mode &= 0o700;
    target
        .disk
        .swap(&at, &expect, Some(&due.new), &meta, Times::Now, temp)?;
    Ok(kept)
}

/// The path of the copy with this ending.
fn beside(due: &Due, ending: &str) -> PathBuf {
    let name = due.at.file_name().unwrap_or_default().to_string_lossy();
    due.at.with_file_name(format!("{name}{ending}"))
}

/// How many files are looked at to find the copy of an interrupted refresh.
const MOST_KEPT: usize = 100;

/// The old file's copy, if an earlier refresh made it and was then interrupted.
fn kept_before(target: &Target, due: &Due) -> Result<Option<PathBuf>, StoreError> {
    let directory = due.at.parent().unwrap_or(&due.at);
    let start = beside(due, ".");
    let names = target.disk.names(directory)?.into_iter();
    let paths = names.map(|name| directory.join(name));
    let kept = paths.filter(|path| {
        let path = path.to_string_lossy();
        path.starts_with(&*start.to_string_lossy()) && path.ends_with(".old")
    });
    let size = match &due.old {
        Blob::File(bytes) => bytes.len() as u64,
        _ => 0,
    };
    // A user can make any number of such files, of any size.
    for path in kept.take(MOST_KEPT) {
        if let Ok(Observed::Present((_, blob))) =
            target.disk.read_within(&Place::File(path.clone()), size)
            && blob.digest() == due.old.digest()
        {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

enum Compared {
    Current,
    Due {
        old: Box<Cert>,
        is_of_former_ca: bool,
    },
}

/// Why a kubeconfig is not a copy of the administrator's, or cannot be updated.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Its text cannot be changed in place.
    #[error("it {0}")]
    Fixed(KubeconfigError),
    #[error("its certificate is valid longer than that of {}: until {end}", admin.shown())]
    Newer {
        /// The administrator's kubeconfig.
        admin: PathBuf,
        end: Utc,
    },
    #[error("the administrator's kubeconfig has the private key of a CA")]
    KeyOfCa,
    #[error("its user has no client certificate")]
    NoCert,
    #[error("its user has no private key")]
    NoKey,
    #[error("it is for another cluster: server and CA differ")]
    OtherCluster,
    #[error("its user also has a token or a login program")]
    OtherLogin,
    #[error("its certificate was not signed by this cluster's CA")]
    OtherSigner,
    #[error("its user is {theirs}, not {ours}")]
    OtherUser { theirs: String, ours: String },
    #[error("its credential cannot be used: {0}")]
    Unusable(ClientError),
}

/// Compares a kubeconfig with the administrator's.
fn compare(
    target: &Target,
    source: &Login,
    copy: &Login,
    done: &Refreshed,
) -> Result<Compared, CopyError> {
    let (new, trusted) = (&done.leaf, source.trust()?);
    let authorities = done.inventory.authorities.iter();
    let mut cas = authorities.filter_map(|ca| ca.chain.present()).flatten();
    if cas.any(|ca| ca.public_bits() == new.public_bits()) {
        return Err(CopyError::KeyOfCa);
    }
    let old = copy.chain()?.into_iter().next();
    let old = old.ok_or(CopyError::NoCert)?;
    let (theirs, ours) = (old.subject.common_name(), new.subject.common_name());
    if theirs != ours {
        return Err(CopyError::OtherUser {
            theirs: theirs.unwrap_or_default(),
            ours: ours.unwrap_or_default(),
        });
    }
    // kubeadm gave its administrator the group `system:masters` before Kubernetes 1.29.
    let groups = old.subject.organizations();
    if groups != new.subject.organizations() && !groups.iter().any(|group| group == MASTERS) {
        return Err(CopyError::OtherUser {
            theirs: old.subject.to_string(),
            ours: new.subject.to_string(),
        });
    }
    let trusts = copy.trust()?;
    let same = |a: &Cert| trusted.iter().any(|b| a.public_bits() == b.public_bits());
    if !trusts.iter().any(same) && copy.kubeconfig.server != source.kubeconfig.server {
        return Err(CopyError::OtherCluster);
    }
    // Anybody can write a certificate with the administrator's name.
    let is_of_former_ca = !is_of_present_ca(target, done, &old);
    if is_of_former_ca && !is_recorded(target, &old)? {
        return Err(CopyError::OtherSigner);
    }
    // Write the key only into a file that already has a key. A certificate alone is public.
    if copy.identity().map_err(CopyError::Unusable)?.is_none() {
        return Err(CopyError::NoKey);
    }
    if copy.kubeconfig.exec || !matches!(copy.token(), Ok(None)) {
        return Err(CopyError::OtherLogin);
    }
    if old.der != new.der && old.not_after > new.not_after {
        return Err(CopyError::Newer {
            admin: done.source.clone(),
            end: old.not_after,
        });
    }
    let set = |certs: &[Cert]| {
        let mut all: Vec<Vec<u8>> = certs.iter().map(|cert| cert.der.clone()).collect();
        all.sort();
        all.dedup();
        all
    };
    let is_current = old.der == new.der && set(&trusts) == set(&trusted);
    Ok(if is_current {
        Compared::Current
    } else {
        Compared::Due {
            old: Box::new(old),
            is_of_former_ca,
        }
    })
}

/// Whether the CA of the administrators signed the certificate. Its dates do not matter.
fn is_of_present_ca(target: &Target, done: &Refreshed, cert: &Cert) -> bool {
    let admins = target.profile.admin.iter();
    let signers: Vec<&String> = admins
        .filter_map(|id| Some(&target.profile.credential.get(id)?.signer))
        .collect();
    let authorities = done.inventory.authorities.iter();
    let chains = authorities.filter(|known| signers.iter().any(|id| known.is(id)));
    let mut known = chains.filter_map(|known| known.chain.present()).flatten();
    // During a rotation, the file has the former CA, too.
    known.any(|ca| {
        [cert, &done.leaf]
            .iter()
            .all(|leaf| crypto::verify(leaf, ca).is_ok())
    })
}

/// Whether an earlier run found the certificate as the administrator's. The signature of a former CA proves nothing: it may have been
/// replaced because its key leaked.
fn is_recorded(target: &Target, cert: &Cert) -> Result<bool, StoreError> {
    let has_it = |before: &Inventory| {
        let mut admins = target.profile.admin.iter();
        let is_it = |admin: &CredentialState| admin.cert() == Some(cert) && !admin.may_be_planted;
        admins.any(|id| before.credential(id).is_some_and(is_it))
    };
    for name in runs::run_names(target)? {
        let dir = target
            .state
            .run_dir(&runs::run_path(target, &name), false)?;
        let before = dir.read(run_dir::BEFORE)?.unwrap_or_default();
        let Ok(before) = serde_json::from_slice::<Inventory>(&before) else {
            continue;
        };
        // With `--state-dir`, there can be runs of other clusters.
        if has_it(&before) && !observe::is_other_machine(&target.disk, before.node.id)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the copy's text with the administrator's credential and CA.
fn splice(source: &Login, copy: &Login) -> Result<Blob, CopyError> {
    let of = &source.kubeconfig;
    let parts = [&of.cert, &of.key, &of.ca].map(|part| source.bytes(part));
    let [cert, key, ca] = parts;
    let (cert, key, ca) = (cert?, key?, ca?);
    // A file of certificates can hold a key, too, even that of the CA.
    let public = |text: Zeroizing<Vec<u8>>| match pem::key_lines(&text) {
        0 => text,
        _ => Zeroizing::new(
            Cert::all_from_pem(&text)
                .iter()
                .flatten()
                .flat_map(|cert| cert.to_pem().into_bytes())
                .collect(),
        ),
    };
    let (cert, ca) = (cert.map(public), ca.map(public));
    let edit = Edit {
        cert: cert.as_deref().map(Vec::as_slice),
        key: key.as_deref().map(Vec::as_slice),
        ca: ca.as_deref().map(Vec::as_slice),
    };
    let spliced = copy.kubeconfig.splice(&edit);
    Ok(Blob::File(spliced.map_err(CopyError::Fixed)?))
}

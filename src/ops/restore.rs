//! Makes and restores backups. A restore is a plan, so the journal records it and `rollback` undoes it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use zeroize::Zeroizing;

use crate::apply::backup::{self, AuthorityKeys, Backup};
use crate::apply::journal;
use crate::apply::run_dir;
use crate::host::encryption::is_encrypted;
use crate::host::fs::{Disk, RunDir, StoreError, absolute, medium};
use crate::host::parallel;
use crate::node::inventory::{Inventory, Node, Rotations};
use crate::node::location::{Observed, Place, Version};
use crate::observe::{self, Depth, ObserveOptions};
use crate::ops::copies::{self, Elsewhere, Kept};
use crate::ops::failure::{RescueError, Unnamed};
use crate::ops::origin::{self, Kind, Origin};
use crate::ops::outage;
use crate::ops::rescue;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::cert::Cert;
use crate::pki::digest::Digest;
use crate::pki::name::{Shown as _, quoted, word};
use crate::pki::utc::Utc;
use crate::plan::step::{Commit, MetaPlan, Phase, Phases, Slot, Source};
use crate::plan::{FORMAT, Plan, Purpose};

/// Writes a backup without a run: into the state directory, or to another place.
pub fn make_backup(
    target: &Target,
    inventory: &Inventory,
    to: Option<Elsewhere>,
) -> Result<(Kept, Backup), RescueError> {
    rescue::refuse_changeable(inventory)?;
    let name = run_dir::copy(&run_dir::name(inventory.at)?);
    if let Some(to) = to {
        return copies::write_backup(target, inventory, to, &name);
    }
    let backup = Backup::collect(
        &target.disk,
        &target.profile,
        inventory,
        AuthorityKeys::Kept,
    )
    .map_err(RescueError::Backup)?;
    let packed = backup.pack().map_err(RescueError::Backup)?;
    let dir = target.state.run_dir(&backups_dir(target), true)?;
    dir.remove_interrupted("")?;
    let sha256 = Digest::of(&packed);
    // At the same time, so that the disk syncs both at once.
    parallel::both(
        || dir.write(&name, &packed),
        || origin::record(target, sha256, Some(&name)),
    )
    .0?;
    let prove = || {
        let read = Backup::read(&dir, &name)?.unwrap_or_default();
        let again = Backup::unpack(&read).map_err(RescueError::Backup)?;
        again.compare(&target.disk).map_err(RescueError::Backup)
    };
    parallel::both(prove, || origin::supersede(target, Kind::Backup, sha256)).0?;
    let kept = Kept {
        path: dir.path().join(&name).display().to_string(),
        size: packed.len() as u64,
        sha256,
    };
    Ok((kept, backup))
}

/// Returns who signed the backup, if anybody did. One that this node did not make may only write to the places that the layout names.
pub fn approver(
    target: &Target,
    inventory: &Inventory,
    backup: &Backup,
    path: &Path,
    origin: Origin,
) -> Result<Option<String>, RescueError> {
    let who = match origin {
        Origin::Node => return Ok(None),
        Origin::Typed => None,
        Origin::Signed(who) => {
            // Machines that were cloned have the same id.
            let names = (name(&inventory.node), name(&backup.manifest.node));
            if let (Some(own), Some(other)) = names
                && own != other
            {
                let why = format!("the backup is from {other}, not from this node, {own}");
                return Err(RescueError::OtherBackup(why));
            }
            Some(who)
        },
    };
    let entries = &backup.manifest.entries;
    let is_named = |place: &Place| {
        inventory.objects.contains_key(place) || target.profile.backs_up(place.path())
    };
    // A link could lead the content of other entries out of the layout.
    let target_of = |(place, version): (&Place, &Version)| {
        let beside = place.path().parent().unwrap_or_else(|| Path::new("/"));
        version.link.as_ref().map(|to| Place::File(beside.join(to)))
    };
    let places = entries
        .keys()
        .cloned()
        .chain(entries.iter().filter_map(target_of));
    let outside = places.filter(|place| !is_named(place));
    match outside.collect::<Vec<_>>() {
        places if places.is_empty() => Ok(who),
        places => Err(RescueError::OutsideLayout {
            backup: path.display().to_string(),
            places,
        }),
    }
}

/// Whether a run or `backup create` on this node made a backup with this digest.
pub fn is_own(target: &Target, sha256: Digest) -> Result<bool, RescueError> {
    if origin::is_recorded(target, sha256)? {
        return Ok(true);
    }
    // The operator may have copied any file to the directory `backups`, but that of a run holds only its own.
    for name in runs::run_names(target)?.iter().rev() {
        let run = runs::open_run(target, name);
        let dir = target.state.run_dir(&runs::run_path(target, name), false)?;
        if run.is_ok_and(|run| journal::backups(run.records()).any(|known| known == sha256))
            || Backup::read(&dir, run_dir::BACKUP)?
                .is_some_and(|bytes| Digest::of(&bytes) == sha256)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// All backups in the state directory: those of `backup` first, then those of runs, each oldest first. Of files that were put there by
/// hand, only the paths: the operator could take their digests for the node's own.
pub fn backups(target: &Target) -> Result<(Vec<Kept>, Vec<String>), RescueError> {
    let (mut all, mut others) = (Vec::new(), Vec::new());
    for name in target
        .state
        .list(&backups_dir(target))?
        .into_iter()
        .map(|(name, _)| name.to_string_lossy().into_owned())
    {
        let dir = target.state.run_dir(&backups_dir(target), false)?;
        match read_entry(target, &dir, &name)? {
            Some((kept, true)) if is_own(target, kept.sha256)? => all.push(kept),
            other => others.extend(other.map(|(kept, _)| kept.path)),
        }
    }
    for name in runs::run_names(target)? {
        let dir = target
            .state
            .run_dir(&runs::run_path(target, &name), false)?;
        match read_entry(target, &dir, run_dir::BACKUP)? {
            Some((kept, true)) => all.push(kept),
            other => others.extend(other.map(|(kept, _)| kept.path)),
        }
    }
    Ok((all, others))
}

/// Whether the state directory has backups of `backup create`, which belong to no run.
pub fn has_backups_without_run(target: &Target) -> Result<bool, StoreError> {
    Ok(!target.state.list(&backups_dir(target))?.is_empty())
}

/// Reads a backup at a path of this host.
pub fn read_backup(path: &str) -> Result<Zeroizing<Vec<u8>>, RescueError> {
    let path = Path::new(path);
    let directory = path
        .parent()
        .filter(|p| !p.as_os_str().is_empty())
        .unwrap_or_else(|| Path::new("."));
    let missing = || StoreError::BadPath {
        path: path.to_path_buf(),
    };
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .ok_or_else(missing)?;
    let dir = RunDir::on_host(directory)?;
    Backup::read(&dir, name)?
        .ok_or_else(|| RescueError::OtherBackup(format!("{} does not exist", path.shown())))
}

/// Reads a plain copy of the layout's files, such as those that vCluster makes in `/data/pki.bak`. Refuses it if another user can
/// change one of them.
pub fn read_copy(target: &Target, directory: &Path) -> Result<Backup, RescueError> {
    let disk = match target.profile.secrets {
        Some(_) => Disk::open_secrets(directory)?,
        None => Disk::open(directory)?,
    };
    let look = ObserveOptions {
        search: false,
        depth: Depth::Files,
        ..target.look.clone()
    };
    let inventory = observe::observe(&disk, &target.profile, &look, Rotations::default)?;
    let backup = Backup::collect(&disk, &target.profile, &inventory, AuthorityKeys::Kept);
    let mut backup = backup.map_err(RescueError::Backup)?;
    if backup.manifest.entries.is_empty() {
        let name = &target.profile.name;
        let why = format!("{} has no file of the layout {name}", directory.shown());
        return Err(RescueError::OtherBackup(why));
    }
    // Exported Secrets are values of files that the caller has checked.
    if target.profile.secrets.is_none() {
        let path = absolute(directory);
        Disk::open(Path::new("/"))?.refuse_others(&path)?;
        // Links lead to other files of the copy, as on the node.
        let mut places = backup.manifest.entries.keys();
        places.try_for_each(|place| disk.refuse_others(place.path()))?;
    }
    // A copy in a closed directory may have any modes.
    backup.close_keys(&target.disk);
    let own = target.observe(false, Depth::Files)?.node;
    // Without a machine-id, the CA identifies a node, and it may have been replaced since.
    if own.name.as_ref().map(|name| &name.value)
        == inventory.node.name.as_ref().map(|name| &name.value)
    {
        backup.manifest.node = own;
    }
    Ok(backup)
}

/// Refuses the backup of another node, and one under the name of another backup.
pub fn refuse_other(
    inventory: &Inventory,
    backup: &Backup,
    path: &str,
    typed: Option<Digest>,
) -> Result<(), RescueError> {
    let own = name(&inventory.node);
    // A new installation has another id. Then the operator knows the backup by its digest.
    let is_own_again = typed.is_some() && own.is_some() && own == name(&backup.manifest.node);
    if backup.manifest.node.id != inventory.node.id && !is_own_again {
        let other = name(&backup.manifest.node).unwrap_or("another node");
        let why = format!("the backup is from {other}, not from this node");
        return Err(RescueError::OtherBackup(why));
    }
    let at = backup.manifest.at;
    if let Some(other) = misnamed(path, at).filter(|_| typed.is_none()) {
        let why = format!("{path} has the name of {other} backup, but was made at {at}");
        return Err(RescueError::OtherBackup(why));
    }
    Ok(())
}

/// Refuses to give a copied tree the files of this machine. The tree chooses its name, and the digests that its records show.
pub fn refuse_own_for_copy(
    target: &Target,
    inventory: &Inventory,
    backup: &Backup,
) -> Result<(), RescueError> {
    let id = backup.manifest.node.id;
    if target.disk.is_live()
        || id == inventory.node.id
        || observe::machine_id(&Disk::open(Path::new("/"))?)? != Some(id)
    {
        return Ok(());
    }
    let why = "the backup is from this machine, not from the copied files; its own new disk needs its /etc/machine-id first".to_owned();
    Err(RescueError::OtherBackup(why))
}

/// A file that a restore leaves as it is, and why.
pub type Left = (Place, &'static str);

/// The backup that the operator restores.
#[derive(Clone, Copy)]
pub struct Chosen<'a> {
    pub backup: &'a Backup,
    pub path: &'a str,
    /// The files and directories of the node to which the restore is limited; all if there is none.
    pub only: &'a [String],
}

impl Chosen<'_> {
    /// Whether a place is a link on the way to a named path.
    fn is_on_the_way(&self, place: &Place) -> bool {
        let mut only = self.only.iter().map(Path::new);
        matches!(place, Place::Entry(link) if only.any(|path| path.starts_with(link)))
    }

    /// The first path of `only` at which the backup has nothing.
    pub fn missing(&self) -> Option<&String> {
        let places = || self.backup.manifest.entries.keys();
        let mut only = self.only.iter();
        only.find(|path| path.is_empty() || !places().any(|place| place.path().starts_with(path)))
    }

    fn command(&self) -> String {
        let only = self
            .only
            .iter()
            .map(|path| format!(" --only-path {}", quoted(path)));
        format!(
            "rescue-kit backup restore {}{}",
            quoted(self.path),
            only.collect::<String>()
        )
    }
}

/// Plans to replace every file and link that differs from the backup in content or metadata. This reads the paths that the backup
/// names, so it must have been accepted. Also returns the files that it leaves as they are.
pub fn plan_restore(
    target: &Target,
    inventory: &Inventory,
    chosen: Chosen,
) -> Result<(Plan, Vec<Left>), RescueError> {
    // The operator can name a file by a link that the node has, but the links of the backup lead nowhere else.
    let owner = target.disk.owner_of_layout(&target.profile.anchor)?;
    let mut named = Vec::new();
    for path in chosen.only.iter().map(PathBuf::from) {
        named.extend([resolved(&target.disk, &path, owner)?, path]);
    }
    let (commit, left) = steps(target, inventory, (chosen, &named), owner)?;
    let manifest = &chosen.backup.manifest;
    // Another account can fill a backup with directories.
    let above = commit.iter().flat_map(|step| step.at.path().ancestors());
    let above: BTreeSet<&str> = above.filter_map(Path::to_str).collect();
    let mut directories = selected(&manifest.directories, &above);
    let (inside, outside): (BTreeSet<&str>, BTreeSet<&str>) = above
        .iter()
        .partition(|path| is_within(&named, Path::new(path)));
    for path in outside {
        if let Some(mode) = directories.get_mut(path) {
            // Whoever can write to a directory above the named paths can add other files, such as manifests.
            *mode &= 0o755;
            refuse_lockout(&target.disk, chosen.backup, path, *mode)?;
        }
    }
    let owners = selected(&manifest.owners, &inside);
    let attributes = selected(&manifest.attributes, &inside);
    let plan = Plan {
        format: FORMAT,
        purpose: Purpose::Restore(chosen.path.to_owned()),
        profile: target.profile.name.clone(),
        node: inventory.node.clone(),
        inventory: inventory.digest(target.profile.digest()),
        from_copy: !target.disk.is_live(),
        at: inventory.at,
        phases: Phases {
            commit,
            ..Phases::default()
        },
        directories,
        owners,
        attributes,
        remaining: Vec::new(),
        downtime_seconds: 0,
        keys: Vec::new(),
        policy: crate::plan::Policy::default(),
    };
    Ok((plan, left))
}

/// Refuses to create a directory as root's if that would close it to the accounts that used it.
fn refuse_lockout(disk: &Disk, backup: &Backup, path: &str, mode: u32) -> Result<(), RescueError> {
    let owner = backup.manifest.owners.get(path);
    let is_for_others = backup.manifest.attributes.contains_key(path)
        || owner.is_some_and(|owner| *owner != (0, 0));
    if mode & 0o001 != 0 || !is_for_others || disk.real_path(Path::new(path))?.is_some() {
        return Ok(());
    }
    let (path, why) = (path.into(), Unnamed::Directory);
    Err(RescueError::Unnamed { path, why })
}

/// Whether a restore that is limited to these paths includes another one.
fn is_within(named: &[PathBuf], path: &Path) -> bool {
    named.is_empty() || named.iter().any(|named| path.starts_with(named))
}

fn selected<T: Clone>(all: &BTreeMap<String, T>, names: &BTreeSet<&str>) -> BTreeMap<String, T> {
    let mut all = all.clone();
    all.retain(|name, _| names.contains(name.as_str()));
    all
}

/// Earlier backups have the kubeconfigs of users, who could lead a write to another file.
fn is_of_user(
    disk: &Disk,
    inventory: &Inventory,
    place: &Place,
    owner: u32,
) -> Result<bool, StoreError> {
    Ok(
        !inventory.objects.contains_key(place)
            && disk.rights_at(place.path(), owner)?.are_of_user(),
    )
}

/// A step for each file and link that differs from the backup, and the files that stay.
fn steps(
    target: &Target,
    inventory: &Inventory,
    (chosen, named): (Chosen, &[PathBuf]),
    owner: u32,
) -> Result<(Vec<Commit>, Vec<Left>), RescueError> {
    let backup = chosen.backup;
    let (disk, mut entries) = (&target.disk, backup.manifest.entries.clone());
    let then = backup
        .manifest
        .owners
        .get(&*target.profile.anchor.to_string_lossy());
    let trusted = [0, owner, then.map_or(0, |(uid, _)| *uid)];
    // Earlier backups have the links of other accounts, whose targets can be any place by now.
    entries.retain(|_, version| version.link.is_none() || trusted.contains(&version.meta.uid));
    let entries = &entries;
    let is_named = |path: &Path| is_within(named, path);
    let may_leave = |path: &Path| {
        !chosen.only.is_empty() && path.components().any(|part| part == Component::ParentDir)
    };
    let (mut steps, mut left, mut planned) = (Vec::new(), Vec::new(), BTreeMap::new());
    for (source, version) in entries {
        let Some(place) = &restored_at(source, entries) else {
            continue;
        };
        let path = place.path();
        if !is_named(path) && !chosen.is_on_the_way(place) {
            continue;
        }
        if is_of_user(disk, inventory, place, owner)? {
            left.push((place.clone(), "a user can change it"));
            continue;
        }
        let seen = match disk.read(place)?.map(|(version, _)| version) {
            Observed::Present(seen) if seen.same(version) => continue,
            Observed::Unknown(why) => {
                let path = path.to_path_buf();
                return Err(StoreError::Refused { path, why }.into());
            },
            seen => seen,
        };
        if may_leave(path) {
            left.push((
                place.clone(),
                "its `..` may lead out of --only-path; the backup may also have it under a path without `..`",
            ));
            continue;
        }
        // Other files of the backup would follow a link to any place, or be found by way of it at any other.
        let parent = path.parent().unwrap_or(path);
        let leaves =
            |to: &&PathBuf| !is_named(path) || !is_named(&parent.join(to)) || may_leave(to);
        if let Some(to) = version.link.as_ref().filter(leaves) {
            let why = if may_leave(to) {
                Unnamed::Dots
            } else {
                Unnamed::Link
            };
            return Err(RescueError::Unnamed {
                path: path.to_path_buf(),
                why: why(word(&to.shown())),
            });
        }
        // Several paths can lead to one file.
        let parent = disk.real_path_within(parent, owner)?;
        match planned.insert(parent.join(path.file_name().unwrap_or_default()), version) {
            None => steps.push(step(steps.len(), place, (source, version), seen)),
            Some(first) if first.same(version) => {},
            Some(_) => {
                let why = "is, through a link, also the place of another file of the backup";
                let (path, why) = (path.to_path_buf(), why.to_owned());
                return Err(StoreError::Refused { path, why }.into());
            },
        }
    }
    Ok((steps, left))
}

/// A path with the links of its existing part resolved.
fn resolved(disk: &Disk, path: &Path, owner: u32) -> Result<PathBuf, StoreError> {
    for part in path.ancestors() {
        if let (Some(_), Ok(rest)) = (disk.real_path(part)?, path.strip_prefix(part)) {
            return Ok(disk.real_path_within(part, owner)?.join(rest));
        }
    }
    Ok(path.to_path_buf())
}

fn name(node: &Node) -> Option<&str> {
    node.name.as_ref().map(|name| name.value.as_str())
}

/// Whether the time in the name of a backup is that of a later or an earlier one. Whoever changes a stick could so bring back a CA that was
/// replaced since, or keep what the operator wants to undo.
fn misnamed(path: &str, made: Utc) -> Option<&'static str> {
    let name = Path::new(path).file_name()?.to_str()?;
    let is_foreign = !matches!(medium(Path::new(path)), Ok(None));
    // The backup of a run on a removable disk has its time in the name of its directory.
    let run = Path::new(path).parent().and_then(Path::file_name);
    let run = run
        .and_then(|run| run.to_str())
        .filter(|_| is_foreign && name == run_dir::BACKUP);
    let begun = name
        .strip_prefix("backup-")
        .or(run)
        .and_then(run_dir::begun);
    // The operator could read a time in it, too, and on a stick in any name.
    if begun.is_none()
        && (!name.is_ascii()
            || name.starts_with("backup-")
            || is_foreign
            || name.bytes().filter(u8::is_ascii_digit).count() >= 14
            || name.contains("Z-"))
    {
        return (!name.contains(&made.compact())).then_some("another");
    }
    // A run's backup has the name of the run, which may have waited for an answer since.
    match begun?.since(made) {
        61.. => Some("a later"),
        ..-3600 => Some("an earlier"),
        _ => None,
    }
}

/// The id of a CA or key pair whose rotation a backup would undo. The former key may have leaked.
pub fn undone_rotation(
    target: &Target,
    inventory: &Inventory,
    backup: &Backup,
) -> Result<Option<String>, RescueError> {
    // The node may still trust the former key, or have lost the files that would tell.
    let rotated = runs::run_names(target)?.iter().find_map(|name| {
        let run = runs::open_run(target, name).ok()?;
        // A run that was given up leaves its files in place, too.
        let mut commits = run.plan.phases.commit.iter();
        let is_later = run.plan.at >= backup.manifest.at
            && commits.any(|commit| journal::is_placed(run.records(), commit.id));
        run.plan.rotated().filter(|_| is_later).map(str::to_owned)
    });
    Ok(former_key(inventory, backup)
        .or_else(|| other_signer(inventory, backup))
        .map(str::to_owned)
        .or(rotated))
}

/// Whether a backup from outside of the state directory is another one than the last of `backup create` and `--backup-to`. Whoever changes a
/// stick could so bring back any key, token or flag that the operator has withdrawn since.
pub fn is_earlier_copy(target: &Target, path: &Path, digest: Digest) -> Result<bool, StoreError> {
    let state = &target.look.state_dir;
    let state = target
        .state
        .root()
        .join(state.strip_prefix("/").unwrap_or(state));
    // A stick can be mounted below the state directory, or be named from there.
    let stays = |rest: &Path| rest.components().all(|part| part != Component::ParentDir);
    let is_kept = path.strip_prefix(&state).is_ok_and(stays) && medium(path)? == medium(&state)?;
    Ok(!is_kept && origin::is_superseded(target, Kind::Backup, digest)?)
}

/// Whether a backup of this node has the name of another one, whose time may differ by less than [`misnamed`] notices.
pub fn is_renamed(target: &Target, path: &Path, digest: Digest) -> Result<bool, StoreError> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let time = |name: &str| name.strip_prefix("backup-").and_then(run_dir::begun);
    let times = time(&name).zip(time(&origin::recorded_name(target, digest)?));
    Ok(times.is_some_and(|(named, recorded)| named != recorded))
}

/// The id of a CA or key pair that has a key in the backup which the node does not trust, or lacks the one that signs.
fn former_key<'a>(inventory: &'a Inventory, backup: &Backup) -> Option<&'a str> {
    let text = |path: &Path| backup.bytes(&Place::File(path.to_path_buf()));
    let cas = inventory.authorities.iter().filter_map(|ca| {
        let (now, then) = (
            ca.chain.present()?,
            Cert::all_from_pem(text(&ca.cert_path)?).ok()?,
        );
        let is_trusted = |old: &Cert| now.iter().any(|cert| cert.spki == old.spki);
        let lacks_signer =
            ca.pairs() == Some(true) && then.iter().all(|old| old.spki != now[0].spki);
        (lacks_signer || !then.iter().all(is_trusted)).then_some(ca.id.as_str())
    });
    let pairs = inventory.key_pairs.iter().filter_map(|pair| {
        let (now, then) = (
            &pair.public_keys,
            observe::public_keys(text(&pair.public_path)?)?,
        );
        (!now.is_empty() && then.iter().any(|old| !now.contains(old))).then_some(pair.id.as_str())
    });
    cas.chain(pairs).next()
}

/// The id of a CA or key pair whose private key the backup does not know, or replaces. This needs neither a clock nor a run: the operator
/// may have exchanged the key by hand, also for one in another file.
fn other_signer<'a>(inventory: &'a Inventory, backup: &Backup) -> Option<&'a str> {
    let text = |path: &Path| backup.bytes(&Place::File(path.to_path_buf()));
    let cas = inventory.authorities.iter();
    let cas = cas.map(|ca| (&ca.id, [&ca.cert_path, &ca.key_path], &ca.key, ca.pairs()));
    let pairs = inventory.key_pairs.iter().map(|pair| {
        let paths = [&pair.public_path, &pair.private_path];
        (&pair.id, paths, &pair.private, pair.pairs())
    });
    let mut all = cas.chain(pairs);
    all.find_map(|(id, [public, private], key, works)| {
        let now = key.present().filter(|_| works != Some(false))?.public;
        let is_known = if let Some(text) = text(private) {
            observe::parsed_key(text).present().map(|key| key.public) == Some(now)
        } else {
            // A plain copy has no key of a CA or for tokens.
            let certs = text(public).and_then(|text| Cert::all_from_pem(text).ok());
            let keys = text(public).and_then(|text| observe::public_keys(text));
            certs.iter().flatten().any(|ca| ca.key_digest() == now)
                || keys.iter().flatten().any(|key| key.digest == now)
        };
        (!is_known).then_some(id.as_str())
    })
}

/// Refuses a restore that would stop running components, because certificates in the backup have expired.
pub fn refuse_outage(
    target: &Target,
    inventory: &Inventory,
    plan: &Plan,
    chosen: Chosen,
) -> Result<(), RescueError> {
    let commits = plan.phases.commit.iter();
    let files = commits.filter_map(|commit| {
        let at = commit.at.path();
        let entry = match commit.parts.first() {
            Some((_, Source::Archive(entry))) => entry.clone(),
            Some((_, Source::Link(target))) => {
                let target = at.parent().unwrap_or(at).join(target);
                backup::entry_name(&Place::File(target))
            },
            _ => return None,
        };
        Some((at.to_path_buf(), chosen.backup.entry(&entry)?))
    });
    let files: Vec<outage::Returning> = files.collect();
    match outage::of_files(inventory, &target.profile, &files) {
        Some(outage) => Err(RescueError::Outage {
            command: chosen.command(),
            outage: Box::new(outage),
        }),
        None => Ok(()),
    }
}

fn backups_dir(target: &Target) -> PathBuf {
    target.look.state_dir.join("backups")
}

/// The path that gets the content of an entry. If the path leads through a link that is restored too, the content goes to the link's
/// target, unless the target has an entry of its own. So each file is replaced once, and not through a link that changes.
fn restored_at(place: &Place, entries: &BTreeMap<Place, Version>) -> Option<Place> {
    let (path, is_entry) = (place.path(), matches!(place, Place::Entry(_)));
    let behind = path.ancestors().skip(is_entry.into()).find_map(|link| {
        let target = entries
            .get(&Place::Entry(link.to_path_buf()))?
            .link
            .as_ref()?;
        let mut behind = link.parent()?.join(target);
        behind.extend(path.strip_prefix(link).ok()?);
        Some(behind)
    });
    let target = match behind {
        None => return Some(place.clone()),
        Some(behind) if is_entry => Place::Entry(behind),
        Some(behind) => Place::File(behind),
    };
    (!entries.contains_key(&target)).then_some(target)
}

fn step(
    index: usize,
    place: &Place,
    (source, version): (&Place, &Version),
    expect: Observed<Version>,
) -> Commit {
    let part = match &version.link {
        Some(target) => (Slot::Entry, Source::Link(target.clone())),
        None => (Slot::Whole, Source::Archive(backup::entry_name(source))),
    };
    Commit {
        id: Phase::Commit.after(index),
        credential: place.to_string(),
        at: place.clone(),
        expect,
        parts: vec![part],
        meta: MetaPlan::Restore(version.meta.clone()),
        why: "as in the backup".to_owned(),
    }
}

/// Also says whether the file can be the node's. A copied tree could pass off as its own another node's encrypted backup, or that of the disk
/// that was mounted at its path before.
fn read_entry(
    target: &Target,
    dir: &RunDir,
    name: &str,
) -> Result<Option<(Kept, bool)>, RescueError> {
    let Some(bytes) = Backup::read(dir, name)? else {
        return Ok(None);
    };
    let path = dir.path().join(name).display().to_string();
    let kept = Kept {
        path,
        size: bytes.len() as u64,
        sha256: Digest::of(&bytes),
    };
    let is_shared = !target.disk.is_live() && !target.has_copied_state();
    let is_of_other = match is_shared.then(|| Backup::unpack(&bytes)) {
        Some(Ok(backup)) => observe::is_other_machine(&target.disk, backup.manifest.node.id)?,
        _ => false,
    };
    Ok(Some((kept, !is_encrypted(&bytes) && !is_of_other)))
}

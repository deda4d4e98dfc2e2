//! Starts and documents runs that give or revoke access, and writes their files on this host.

use std::collections::BTreeMap;
use std::path::Path;

use crate::apply::run_dir::{self, Run};
use crate::host::fs::rights::{FIRST_USER, NOBODY};
use crate::host::fs::{Disk, Rights, RunDir, StoreError, absolute};
use crate::node::inventory::Inventory;
use crate::node::passwd::Account;
use crate::ops::failure::{AccessError, RescueError};
use crate::ops::preparation;
use crate::ops::run_options::RunOptions;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::name::Shown as _;
use crate::plan::step::Phases;
use crate::plan::{FORMAT, Plan, Purpose};

/// Begins a run that changes no file of the node.
pub(super) fn begin_access(
    target: &Target,
    name: &str,
    inventory: &Inventory,
    options: &RunOptions,
) -> Result<Run, RescueError> {
    let plan = Plan {
        format: FORMAT,
        purpose: Purpose::Access,
        profile: target.profile.name.clone(),
        node: inventory.node.clone(),
        inventory: inventory.digest(target.profile.digest()),
        from_copy: !target.disk.is_live(),
        at: inventory.at,
        phases: Phases::default(),
        directories: BTreeMap::new(),
        owners: BTreeMap::new(),
        attributes: BTreeMap::new(),
        remaining: Vec::new(),
        downtime_seconds: 0,
        keys: Vec::new(),
        policy: crate::plan::Policy::default(),
    };
    let directories = preparation::state_directory(target)?;
    let dir = target.state.run_dir(&runs::run_path(target, name), true)?;
    let begin = preparation::begin(target, name, &plan, options, directories, inventory)?;
    let run = Run::begin(dir, plan, begin, options.watch)?;
    preparation::record_node(target, &run, &run_dir::json(inventory))?;
    Ok(run)
}

/// Refuses if the file exists on this host: no kubeconfig is ever overwritten. Refuses a directory that others can change, unless it
/// is below a user's home: in `/tmp`, a user could make the directory first, and the file would be his.
pub fn refuse_existing(path: &Path) -> Result<(), AccessError> {
    let is_shared = match rights_beside(path)? {
        Rights::Own => false,
        Rights::User { uid: NOBODY, .. } => true,
        Rights::User { .. } => !is_in_a_home(path)?,
    };
    if is_shared {
        let why = format!("others can change the directory of {}", path.shown());
        return Err(AccessError::refused(
            why,
            "name a file in another directory",
        ));
    }
    let (dir, name) = split(path)?;
    if dir.exists(&name)? {
        let why = format!("{} exists", path.shown());
        return Err(AccessError::refused(why, "name another file, or remove it"));
    }
    Ok(())
}

/// Writes a new file on this host, readable for its owner only. In the directory of another user, the file belongs to that user.
pub fn write_new(path: &Path, bytes: &[u8]) -> Result<(), AccessError> {
    rights_beside(path)?.act(|| {
        refuse_existing(path)?;
        let (dir, name) = split(path)?;
        Ok(dir.write(&name, bytes)?)
    })?
}

/// The rights for a new file: those of the user who can change its directory.
fn rights_beside(path: &Path) -> Result<Rights, StoreError> {
    let at = absolute(path);
    let host = Disk::open(Path::new("/"))?;
    host.rights_to_write(
        at.parent().unwrap_or(&at),
        rustix::process::geteuid().as_raw(),
    )
}

fn is_in_a_home(path: &Path) -> Result<bool, StoreError> {
    let accounts = Disk::open(Path::new("/"))?.accounts()?;
    let at = absolute(path);
    // Those of the system have homes such as `/dev` and `/var/spool`.
    let is_of_person = |account: &Account| account.uid == 0 || account.uid >= FIRST_USER;
    let mut accounts = accounts.into_iter().filter(is_of_person);
    let goes_up = at
        .components()
        .any(|part| part == std::path::Component::ParentDir);
    Ok(!goes_up && accounts.any(|account| at.starts_with(account.home)))
}

/// Removes a file on this host, with the rights of the user who can change its directory. Returns whether it existed. Fails for a
/// directory: another user may have given it this name, and it may be root's.
pub(super) fn remove(path: &Path) -> Result<bool, AccessError> {
    rights_beside(path)?.act(|| {
        let (dir, name) = split(path)?;
        let there = dir.open(&name)?.is_some();
        dir.remove_file(&name)?;
        Ok(there)
    })?
}

fn split(path: &Path) -> Result<(RunDir, String), AccessError> {
    let directory = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    let bad = || AccessError::refused(format!("`{}` is not a file", path.shown()), "name a file");
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.ok_or_else(bad)?.to_owned();
    let dir = RunDir::on_host(directory.unwrap_or_else(|| Path::new(".")))?;
    Ok((dir, name))
}

/// Refuses a validity of more than an hour or less than `shortest` seconds.
pub(in crate::ops) fn check_validity(seconds: i64, shortest: i64) -> Result<(), AccessError> {
    if (shortest..=LONGEST).contains(&seconds) {
        return Ok(());
    }
    let shortest = shortest / 60;
    let why = format!("the validity must be between {shortest} minutes and an hour");
    Err(AccessError::refused(why, "--validity 1h"))
}

/// The longest validity of an emergency access, in seconds.
pub const LONGEST: i64 = 3600;

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt as _, chown, symlink};

    use super::*;

    #[test]
    fn a_file_behind_a_users_link_is_not_removed() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for name in ["home", "etc"] {
            fs::create_dir(at(name)).unwrap();
        }
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        fs::write(at("etc/admin.conf"), "").unwrap();
        symlink(at("etc"), at("home/access")).unwrap();
        chown(at("home"), Some(1000), Some(1000)).unwrap();
        assert!(remove(&at("home/access/admin.conf")).is_err());
        assert!(at("etc/admin.conf").exists());
        assert!(remove(&at("etc/admin.conf")).unwrap());
        fs::create_dir_all(at("etc/admin.conf/of-root")).unwrap();
        assert!(remove(&at("etc/admin.conf")).is_err());
        assert!(at("etc/admin.conf/of-root").exists());
    }
}

//! Sets modes and times on USB sticks, whose file systems may not support them.

use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{Mode, Timespec, Timestamps};
use rustix::io::Errno;

use super::descriptor::write_all;
use super::directory::with_full_mode;
use super::rundir::RunDir;
use super::{StoreError, failed, retry};
use crate::pki::utc::Utc;

impl RunDir {
    /// Writes a file atomically, with this mode and time.
    pub fn write_dated(
        &self,
        name: &str,
        bytes: &[u8],
        mode: u32,
        at: Utc,
    ) -> Result<(), StoreError> {
        let path = self.path().join(name);
        self.write_with(name, |file| {
            write_all(file.as_fd(), bytes).map_err(failed!(Write, path))?;
            let changed = retry(|| rustix::fs::fchmod(file, Mode::from_raw_mode(mode)));
            if_kept(changed).map_err(|error| StoreError::Mode {
                path: path.clone(),
                mode,
                source: error.into(),
            })?;
            if_kept(retry(|| rustix::fs::futimens(file, &times(at)))).map_err(failed!(Times, path))
        })
    }

    /// Creates a subdirectory that everybody can read, unless it exists. Refuses that of another user, who could exchange its files.
    pub fn make_public(&self, name: &str) -> Result<(), StoreError> {
        let path = self.path().join(name);
        let make = |own: OwnedFd| {
            let mode = Mode::from_raw_mode(0o755);
            retry(|| with_full_mode(|| rustix::fs::mkdirat(&own, name, mode)))
        };
        match self.open_directory("").and_then(make) {
            Err(Errno::EXIST) if self.is_of_others(name)? => Err(StoreError::Exists { path }),
            Err(Errno::EXIST) => Ok(()),
            other => other.map_err(failed!(MakeDirectory, path)),
        }
    }

    /// Sets the times of a subdirectory, or with `""` of this directory. Its mode stays: it may be another directory by now.
    pub fn date(&self, name: &str, at: Utc) -> Result<(), StoreError> {
        let path = self.path().join(name);
        let open = self.open_directory(name).map_err(failed!(Open, path))?;
        if_kept(retry(|| rustix::fs::futimens(&open, &times(at)))).map_err(failed!(Times, path))
    }
}

fn times(at: Utc) -> Timestamps {
    let time = Timespec {
        tv_sec: at.unix(),
        tv_nsec: 0,
    };
    Timestamps {
        last_access: time,
        last_modification: time,
    }
}

/// Ignores the error of a file system that cannot store modes or times: EPERM on vfat, ENOSYS or EOPNOTSUPP elsewhere.
fn if_kept(changed: Result<(), Errno>) -> Result<(), Errno> {
    match changed {
        Err(Errno::PERM | Errno::NOSYS | Errno::OPNOTSUPP) => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, chown};

    use super::*;

    #[test]
    fn a_subdirectory_that_another_user_made_meanwhile_is_refused() {
        let home = tempfile::tempdir().unwrap();
        let shared = home.path().join("shared");
        fs::create_dir_all(shared.join("scripts")).unwrap();
        fs::set_permissions(&shared, fs::Permissions::from_mode(0o1777)).unwrap();
        let stick = RunDir::on_host(&shared).unwrap();
        stick.make_public("scripts").unwrap();
        chown(shared.join("scripts"), Some(1000), Some(1000)).unwrap();
        let made = stick.make_public("scripts");
        assert!(matches!(made, Err(StoreError::Exists { .. })), "{made:?}");
    }
}

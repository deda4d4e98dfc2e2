//! Creates and removes directories, sets their times, and checks free space and write permission.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::fs::{Access, AtFlags, Gid, Mode, StatVfsMountFlags, Uid};
use rustix::io::Errno;
use rustix::process::geteuid;

use super::descriptor::{entries, sync_directory, time, timestamps};
use super::disk::{Disk, check};
use super::walk::ESCAPES;
use super::{StoreError, attributes, failed, retry};
use crate::node::location::FileTime;

/// Calls `make` without a umask. Files of other threads are not affected, because each is created with its own mode.
pub(super) fn with_full_mode<T>(make: impl FnOnce() -> T) -> T {
    static UMASK: Mutex<()> = Mutex::new(());
    let _only = UMASK.lock().unwrap_or_else(PoisonError::into_inner);
    let umask = rustix::process::umask(Mode::empty());
    let result = make();
    rustix::process::umask(umask);
    result
}

/// Free bytes for this process on the file system of a directory.
pub(super) fn free_bytes(directory: &OwnedFd) -> Result<u64, Errno> {
    let space = rustix::fs::fstatvfs(directory)?;
    // Root may also use what is kept for it, so that users cannot stop its work by filling the disk.
    let blocks = if geteuid().is_root() {
        space.f_bfree
    } else {
        space.f_bavail
    };
    Ok(blocks.saturating_mul(space.f_frsize))
}

impl Disk {
    /// Expands a pattern in which `*` stands for one path component. A directory that cannot be listed matches nothing.
    pub fn expand(&self, pattern: &str) -> Result<Vec<PathBuf>, StoreError> {
        let mut paths = vec![PathBuf::from("/")];
        for name in pattern.split('/').filter(|name| !name.is_empty()) {
            let mut next = Vec::new();
            for path in paths {
                if name != "*" {
                    next.push(path.join(name));
                    continue;
                }
                let listed = match self.list(&path) {
                    Err(StoreError::List { .. }) => Vec::new(),
                    other => other?,
                };
                next.extend(listed.into_iter().map(|(name, _)| path.join(name)));
            }
            paths = next;
        }
        Ok(paths)
    }

    /// Access and modification time of a directory, links followed; `None` if it does not exist.
    pub fn directory_times(
        &self,
        directory: &Path,
    ) -> Result<Option<(FileTime, FileTime)>, StoreError> {
        check(directory)?;
        match self.directory(directory).and_then(rustix::fs::fstat) {
            Ok(stat) => Ok(Some((
                time(stat.st_atime, stat.st_atime_nsec),
                time(stat.st_mtime, stat.st_mtime_nsec),
            ))),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | ESCAPES) => Ok(None),
            Err(error) => Err(failed!(Read, directory)(error)),
        }
    }

    pub fn set_directory_times(
        &self,
        directory: &Path,
        atime: FileTime,
        mtime: FileTime,
    ) -> Result<(), StoreError> {
        check(directory)?;
        self.directory(directory)
            .and_then(|handle| {
                retry(|| {
                    rustix::fs::utimensat(&handle, ".", &timestamps(atime, mtime), AtFlags::empty())
                })
            })
            .map_err(failed!(Times, directory))
    }

    /// Creates a directory and its missing parents, each with `mode`. Returns the created ones, outermost first. After an
    /// error, none of them is there.
    pub fn make_directory(&self, directory: &Path, mode: u32) -> Result<Vec<PathBuf>, StoreError> {
        check(directory)?;
        let mut above: Vec<&Path> = directory.ancestors().collect();
        above.reverse();
        let mut new = Vec::new();
        for path in above {
            match self.directory(path) {
                Ok(_) => {},
                Err(Errno::NOENT) => {
                    if let Err(error) = self.make_one(path, mode) {
                        new.iter()
                            .rev()
                            .try_for_each(|made: &PathBuf| self.remove_directory(made))?;
                        return Err(error);
                    }
                    new.push(path.to_path_buf());
                },
                Err(error) => return Err(failed!(MakeDirectory, path)(error)),
            }
        }
        Ok(new)
    }

    /// The ACLs of a directory. Other attributes are not read: its owner can make them of any size.
    pub fn directory_attributes(
        &self,
        directory: &Path,
    ) -> Result<BTreeMap<String, String>, StoreError> {
        let open = self.open_directory(directory)?;
        attributes::read_with(open.as_fd(), "system.posix_acl_").map_err(failed!(Read, directory))
    }

    /// Creates a directory with an owner or ACLs. It is closed until it has them: another user could otherwise make a file there, and a
    /// directory with files stays as it is, because that user may have moved it there.
    pub fn make_directory_for(
        &self,
        directory: &Path,
        (mode, owner): (u32, Option<(u32, u32)>),
        wanted: Option<&BTreeMap<String, String>>,
    ) -> Result<(), StoreError> {
        self.make_directory(directory, 0o700)?;
        let open = self.open_directory(directory)?;
        if !entries(&open, directory)?.is_empty() {
            return Ok(());
        }
        if let Some((uid, gid)) = owner.filter(|(uid, gid)| ![uid, gid].contains(&&u32::MAX)) {
            let (user, group) = (Uid::from_raw(uid), Gid::from_raw(gid));
            let given = retry(|| rustix::fs::fchown(&open, Some(user), Some(group)));
            given.map_err(|error| StoreError::Owner {
                path: directory.to_path_buf(),
                uid,
                gid,
                source: error.into(),
            })?;
        }
        if let Some(wanted) = wanted {
            attributes::set(&open, wanted).map_err(|error| error.of(directory.to_path_buf()))?;
        }
        // As `mkdir`, which sets no set-ID bits, and lets a directory inherit that of the group.
        let inherited = rustix::fs::fstat(&open)
            .map_err(failed!(Read, directory))?
            .st_mode
            & 0o2000;
        let mode = Mode::from_raw_mode(mode & 0o1777 | inherited);
        retry(|| rustix::fs::fchmod(&open, mode)).map_err(failed!(MakeDirectory, directory))?;
        sync_directory(open.as_fd(), directory)
    }

    /// Removes a directory if it is empty. Succeeds if it is absent; does not follow a link.
    pub fn remove_directory(&self, directory: &Path) -> Result<(), StoreError> {
        check(directory)?;
        let (Some(parent), Some(name)) = (directory.parent(), directory.file_name()) else {
            return Err(StoreError::BadPath {
                path: directory.to_path_buf(),
            });
        };
        let removed = self.directory(parent).and_then(|parent| {
            retry(|| rustix::fs::unlinkat(&parent, name, AtFlags::REMOVEDIR)).map(|()| parent)
        });
        match removed {
            Ok(parent) => sync_directory(parent.as_fd(), directory),
            Err(Errno::NOENT) => Ok(()),
            Err(error) => Err(failed!(Remove, directory)(error)),
        }
    }

    /// Free bytes for this process on the file system of a directory, or of its nearest existing parent.
    pub fn free_bytes(&self, directory: &Path) -> Result<u64, StoreError> {
        self.nearest(directory)
            .and_then(|handle| free_bytes(&handle))
            .map_err(failed!(Space, directory))
    }

    /// How many new files the file system of a directory has room for; `None` if it sets no limit.
    pub fn free_files(&self, directory: &Path) -> Option<u64> {
        let handle = self.nearest(directory).ok()?;
        let space = rustix::fs::fstatvfs(&handle).ok()?;
        (space.f_files > 0).then_some(space.f_ffree)
    }

    /// How many percent of a file system are available to users, as the kubelet counts: of its bytes, and of its inodes if it limits them.
    pub fn available(&self, directory: &Path) -> Option<(u64, Option<u64>)> {
        let space = rustix::fs::fstatvfs(&self.nearest(directory).ok()?).ok()?;
        let percent = |part: u64, all| part.saturating_mul(100).checked_div(all);
        let bytes = percent(space.f_bavail, space.f_blocks)?;
        Some((bytes, percent(space.f_ffree, space.f_files)))
    }

    /// Checks, without writing, that files can be created in a directory or its nearest existing parent. The error says whether
    /// the file system is read-only or the permission is missing.
    pub fn writable(&self, directory: &Path) -> Result<(), StoreError> {
        let check = || {
            let handle = self.nearest(directory)?;
            let flags = rustix::fs::fstatvfs(&handle)?.f_flag;
            if flags.contains(StatVfsMountFlags::RDONLY) {
                return Err(Errno::ROFS);
            }
            let access = Access::WRITE_OK | Access::EXEC_OK;
            rustix::fs::accessat(&handle, ".", access, AtFlags::empty())
        };
        check().map_err(failed!(Write, directory))
    }

    fn nearest(&self, path: &Path) -> Result<OwnedFd, Errno> {
        for path in path.ancestors() {
            match self.directory(path) {
                Err(Errno::NOENT | Errno::NOTDIR) => {},
                other => return other,
            }
        }
        self.directory(Path::new("/"))
    }

    /// Creates a directory with its mode in one step, so that a crash leaves none with another mode.
    fn make_one(&self, path: &Path, mode: u32) -> Result<(), StoreError> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(StoreError::BadPath {
                path: path.to_path_buf(),
            });
        };
        let mode = Mode::from_raw_mode(mode & 0o7777);
        let make = || {
            let parent = self.directory(parent)?;
            retry(|| with_full_mode(|| rustix::fs::mkdirat(&parent, name, mode)))?;
            Ok(parent)
        };
        let parent = make().map_err(failed!(MakeDirectory, path))?;
        let synced = sync_directory(parent.as_fd(), path);
        if synced.is_err() {
            // Ignore an error: the disk already failed.
            let _ = rustix::fs::unlinkat(&parent, name, AtFlags::REMOVEDIR);
        }
        synced
    }
}

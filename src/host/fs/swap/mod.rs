//! Replaces, creates and removes files atomically. All changes of a node's files go through [`Disk::swap`].

use std::ffi::OsStr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, RenameFlags, Stat, Uid, XattrFlags};
use rustix::io::Errno;

use super::attributes;
use super::descriptor::{
    LABEL, by_proc, entries, file_type, label_of, label_of_link, open_noatime, sync_directory,
    timestamps, write_all,
};
use super::disk::{Disk, LIMIT, check};
use super::look::{self, DirEntry};
use super::rights::{FIRST_USER, Rights, acts_for_user};
use super::secrets::Change;
use super::walk::read_link;
use super::{StoreError, failed, is_plain, retry};
use crate::node::location::{Blob, Meta, Observed, Place, Version};

/// The timestamps of a file after its replacement.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Times {
    /// The time of the replacement.
    Now,
    /// Those of its [`Meta`], to the nanosecond.
    Restore,
}

impl Disk {
    /// Replaces, creates or (`new` is `None`) removes the file at `at`. Returns its state afterwards, read again.
    ///
    /// Fails with [`StoreError::Changed`] unless the current content is that of `expect`; metadata may differ. The new file is
    /// written beside the target under the name `temp`, gets its owner, mode and security label *before* its content, is synced
    /// and renamed over the target. A crash leaves the old or the new file, and perhaps `temp`: the next call removes it, as
    /// does [`Disk::remove_temp`]. Start `temp` with a dot, so that the kubelet ignores the file. Without a label in `meta`,
    /// the system's policy chooses one.
    ///
    /// The caller creates missing directories and restores the times of the parent. After an error before the rename nothing
    /// has changed.
    pub fn swap(
        &self,
        at: &Place,
        expect: &Observed<Version>,
        new: Option<&Blob>,
        meta: &Meta,
        times: Times,
        temp: &str,
    ) -> Result<Observed<Version>, StoreError> {
        let change = Change {
            at: at.clone(),
            expect: expect.clone(),
            new: new.cloned(),
        };
        let mut after = self.swap_all(&[&change], meta, times, temp)?;
        Ok(after.pop().unwrap_or(Observed::Absent))
    }

    /// Like [`Disk::swap`], for a file or for several values of one Secret. Returns the state of each.
    pub fn swap_all(
        &self,
        changes: &[&Change],
        meta: &Meta,
        times: Times,
        temp: &str,
    ) -> Result<Vec<Observed<Version>>, StoreError> {
        if self.secrets.is_some() {
            return self.swap_values(changes, meta, times, temp);
        }
        let swap = |change: &&Change| {
            let new = change.new.as_ref();
            self.swap_file(&change.at, &change.expect, new, meta, times, temp)
        };
        changes.iter().map(swap).collect()
    }

    pub(super) fn swap_file(
        &self,
        at: &Place,
        expect: &Observed<Version>,
        new: Option<&Blob>,
        meta: &Meta,
        times: Times,
        temp: &str,
    ) -> Result<Observed<Version>, StoreError> {
        let entry = self.entry_to_replace(at, temp)?;
        if matches!((at, new), (Place::File(_), Some(Blob::Link(_)))) {
            let why = "cannot become a symbolic link where a file is followed".to_owned();
            return Err(StoreError::Refused {
                path: at.path().to_path_buf(),
                why,
            });
        }
        let now = look::read(&entry, LIMIT)?.map(|(version, _)| version);
        compare(&now, at, expect)?;
        let Some(new) = new else {
            remove(&entry)?;
            return Ok(Observed::Absent);
        };
        let meta = self.meta_beside(&entry, meta, new)?;
        let draft = Draft {
            entry: &entry,
            temp: OsStr::new(temp),
            meta: &meta,
            times,
        };
        let made = draft.make(new).and_then(|()| draft.put_in_place());
        let made = made.inspect_err(|_| {
            // Ignore an error: the journal has the name, so that a later run removes the file.
            let _ = remove_name(&entry, OsStr::new(temp));
        })?;
        sync_directory(entry.directory.as_fd(), &entry.path)?;
        draft.read_again(made)
    }

    /// In a copied tree, a file in the directory of a user belongs to that user, whatever the tree's journals and backups say: the
    /// user may have chosen its content, and a file of root's would seem to come from root. Root gives away nothing that others cannot read, such as a key.
    fn meta_beside(&self, entry: &DirEntry, meta: &Meta, new: &Blob) -> Result<Meta, StoreError> {
        let mut meta = meta.clone();
        let above = rustix::fs::fstat(&entry.directory).map_err(failed!(Read, entry.path))?;
        let is_secret = matches!(new, Blob::File(_))
            && meta.mode & 0o004 == 0
            && rustix::process::geteuid().is_root();
        if !self.is_live && above.st_uid >= FIRST_USER && !acts_for_user() && !is_secret {
            (meta.uid, meta.gid) = (above.st_uid, above.st_gid);
        }
        Ok(meta)
    }

    /// Removes the temporary file that an interrupted [`Disk::swap`] with the same `at` and `temp` left. Succeeds if there is
    /// none.
    pub fn remove_temp(&self, at: &Place, temp: &str) -> Result<(), StoreError> {
        check_names(at, temp)?;
        let Observed::Present(entry) = self.entry(&self.file_of(at))? else {
            return Ok(());
        };
        match remove_name(&entry, OsStr::new(temp))? {
            Removed::Nothing => Ok(()),
            Removed::Name => sync_directory(entry.directory.as_fd(), &entry.path),
        }
    }

    fn entry_to_replace(&self, at: &Place, temp: &str) -> Result<DirEntry, StoreError> {
        check_names(at, temp)?;
        let path = at.path().to_path_buf();
        match self.entry(at)? {
            Observed::Present(entry) if entry.name == OsStr::new(temp) => {
                Err(StoreError::BadName {
                    path,
                    name: temp.to_owned(),
                })
            },
            Observed::Present(entry) => Ok(entry),
            Observed::Absent => Err(StoreError::Write {
                path,
                source: Errno::NOENT.into(),
            }),
            Observed::Unknown(why) => Err(StoreError::Refused { path, why }),
        }
    }
}

/// The new file under its temporary name.
struct Draft<'a> {
    entry: &'a DirEntry,
    temp: &'a OsStr,
    meta: &'a Meta,
    times: Times,
}

impl Draft<'_> {
    fn make(&self, new: &Blob) -> Result<(), StoreError> {
        remove_name(self.entry, self.temp)?;
        match new {
            Blob::File(bytes) => self.make_file(bytes),
            Blob::Link(target) => self.make_link(target),
            Blob::EmptyDirectory => self.make_directory(),
        }
    }

    fn make_file(&self, bytes: &[u8]) -> Result<(), StoreError> {
        let path = &self.path();
        let flags =
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = retry(|| {
            rustix::fs::openat(self.directory(), self.temp, flags, Mode::RUSR | Mode::WUSR)
        })
        .map_err(failed!(Write, path))?;
        self.set_owner(&file)?;
        self.set_attributes(&file)?;
        // After the ACL, whose mask is the mode of the group.
        self.set_mode(&file)?;
        if let Some(label) = self.label_to_set(|| label_of(file.as_fd())) {
            retry(|| rustix::fs::fsetxattr(&file, LABEL, &label, XattrFlags::empty()))
                .map_err(failed!(Label, path))?;
        }
        write_all(file.as_fd(), bytes).map_err(failed!(Write, path))?;
        if self.times == Times::Restore {
            let times = timestamps(self.meta.atime, self.meta.mtime);
            retry(|| rustix::fs::futimens(&file, &times)).map_err(failed!(Times, path))?;
        }
        retry(|| rustix::fs::fsync(&file)).map_err(failed!(Sync, path))
    }

    fn make_link(&self, target: &Path) -> Result<(), StoreError> {
        let (directory, path) = (self.directory(), &self.path());
        let above = rustix::fs::fstat(directory).map_err(failed!(Read, path))?;
        // Root's links are followed anywhere. Another user could move this one away before it gets its owner.
        let rights = match (Rights::writer(directory, &above, 0), self.meta.uid) {
            (Rights::Own, _) | (_, 0) => Rights::Own,
            (_, uid) => Rights::User {
                uid,
                gid: above.st_gid,
            },
        };
        rights
            .act(|| retry(|| rustix::fs::symlinkat(target, directory, self.temp)))?
            .map_err(failed!(Write, path))?;
        let handle = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let link = rustix::fs::openat(directory, self.temp, handle, Mode::empty())
            .map_err(failed!(Write, path))?;
        let made = rustix::fs::fstat(&link).map_err(failed!(Read, path))?;
        let is_ours = file_type(&made) == FileType::Symlink
            && read_link(link.as_fd(), OsStr::new("")).map_err(failed!(Read, path))? == target;
        // What that user has put there meanwhile must not get another owner.
        if !is_ours {
            return Err(StoreError::Changed { path: path.clone() });
        }
        self.set_owner(&link)?;
        if let Some(label) = self.label_to_set(|| label_of_link(directory, self.temp)) {
            let link = by_proc(directory, self.temp);
            retry(|| rustix::fs::lsetxattr(&link, LABEL, &label, XattrFlags::empty()))
                .map_err(failed!(Label, path))?;
        }
        self.restore_times(self.temp)
    }

    fn make_directory(&self) -> Result<(), StoreError> {
        let path = &self.path();
        retry(|| rustix::fs::mkdirat(self.directory(), self.temp, Mode::RWXU))
            .map_err(failed!(Write, path))?;
        let made = open_noatime(self.directory(), self.temp, OFlags::DIRECTORY)
            .map_err(failed!(Write, path))?;
        if !entries(&made, path)?.is_empty() {
            return Err(StoreError::Changed { path: path.clone() });
        }
        self.set_owner(&made)?;
        self.set_attributes(&made)?;
        self.set_mode(&made)?;
        if let Some(label) = self.label_to_set(|| label_of(made.as_fd())) {
            retry(|| rustix::fs::fsetxattr(&made, LABEL, &label, XattrFlags::empty()))
                .map_err(failed!(Label, path))?;
        }
        self.restore_times(self.temp)
    }

    fn set_attributes(&self, file: &OwnedFd) -> Result<(), StoreError> {
        attributes::set(file, &self.meta.attributes).map_err(|error| error.of(self.path()))
    }

    /// Never sets the set-ID bits. No file of a cluster has them, and an edited journal could make a program with root's rights.
    fn set_mode(&self, file: &OwnedFd) -> Result<(), StoreError> {
        let mode = self.meta.mode & 0o1777;
        retry(|| rustix::fs::fchmod(file, Mode::from_raw_mode(mode))).map_err(|error| {
            StoreError::Mode {
                path: self.path(),
                mode,
                source: error.into(),
            }
        })
    }

    /// Sets owner and group. Skips the call if they are right already, so that it works without root.
    fn set_owner(&self, file: &OwnedFd) -> Result<(), StoreError> {
        let (uid, gid) = (self.meta.uid, self.meta.gid);
        let stat = rustix::fs::fstat(file).map_err(failed!(Read, self.path()))?;
        if (stat.st_uid, stat.st_gid) == (uid, gid) {
            return Ok(());
        }
        // Not by name: whoever owns the directory could give it to a file of root's. `fchown` does not take the handle of a link.
        retry(|| {
            rustix::fs::chownat(
                file,
                "",
                Some(Uid::from_raw(uid)),
                Some(Gid::from_raw(gid)),
                AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW,
            )
        })
        .map_err(|error| StoreError::Owner {
            path: self.path(),
            uid,
            gid,
            source: error.into(),
        })
    }

    /// The label to set, with the final NUL that libselinux stores; `None` if the file has it or `meta` has none.
    fn label_to_set(&self, now: impl FnOnce() -> Option<String>) -> Option<Vec<u8>> {
        let want = self.meta.label.as_ref()?;
        (now().as_ref() != Some(want)).then(|| [want.as_bytes(), b"\0"].concat())
    }

    fn restore_times(&self, name: &OsStr) -> Result<(), StoreError> {
        if self.times == Times::Now {
            return Ok(());
        }
        let times = timestamps(self.meta.atime, self.meta.mtime);
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        retry(|| rustix::fs::utimensat(self.directory(), name, &times, flags))
            .map_err(failed!(Times, self.path()))
    }

    /// Returns the status of the new file.
    fn put_in_place(&self) -> Result<Stat, StoreError> {
        let path = &self.entry.path;
        let changed = || StoreError::Changed { path: path.clone() };
        let directory = self.directory();
        let new = rustix::fs::statat(directory, self.temp, AtFlags::SYMLINK_NOFOLLOW)
            .map_err(failed!(Read, self.path()))?;
        let Some(before) = &self.entry.stat else {
            let flags = RenameFlags::NOREPLACE;
            let name = &self.entry.name;
            match retry(|| rustix::fs::renameat_with(directory, self.temp, directory, name, flags))
            {
                Err(Errno::EXIST) => return Err(changed()),
                // Some file systems do not support the flag.
                Err(Errno::INVAL | Errno::NOSYS) => {},
                other => return other.map(|()| new).map_err(failed!(Write, path)),
            }
            return self.rename().map(|()| new);
        };
        match rustix::fs::statat(directory, &self.entry.name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(now) if is_same(before, &now) => self.replace(&now, &new).map(|()| new),
            Ok(_) | Err(Errno::NOENT) => Err(changed()),
            Err(error) => Err(failed!(Read, path)(error)),
        }
    }

    /// Renames the new file over the old one. `rename` cannot replace a directory by a file or the reverse, so these are
    /// exchanged and the old one is removed. If that fails, because the directory is no longer empty, they are exchanged back.
    fn replace(&self, before: &Stat, new: &Stat) -> Result<(), StoreError> {
        let path = &self.entry.path;
        let directory = self.directory();
        let is_directory = |stat: &Stat| file_type(stat) == FileType::Directory;
        if is_directory(before) == is_directory(new) {
            return self.rename();
        }
        let exchange = || {
            let flags = RenameFlags::EXCHANGE;
            let name = &self.entry.name;
            retry(|| rustix::fs::renameat_with(directory, self.temp, directory, name, flags))
                .map_err(failed!(Write, path))
        };
        exchange()?;
        if let Err(error) = remove_name(self.entry, self.temp) {
            exchange()?;
            return Err(error);
        }
        Ok(())
    }

    fn rename(&self) -> Result<(), StoreError> {
        let directory = self.directory();
        retry(|| rustix::fs::renameat(directory, self.temp, directory, &self.entry.name))
            .map_err(failed!(Write, self.entry.path))
    }

    /// Reads the file that is in place now, if it is on the file system of the one that was `made`.
    fn read_again(&self, made: Stat) -> Result<Observed<Version>, StoreError> {
        let (directory, name) = (self.directory(), &self.entry.name);
        let again = DirEntry {
            directory: rustix::io::fcntl_dupfd_cloexec(directory, 0)
                .map_err(failed!(Read, self.entry.path))?,
            name: name.clone(),
            path: self.entry.path.clone(),
            stat: Some(made),
        };
        let seen = look::read(&again, LIMIT)?.map(|(version, _)| version);
        if seen.present().is_some_and(|version| version.link.is_some()) {
            // Reading a link always updates its access time.
            self.restore_times(name)?;
        }
        Ok(seen)
    }

    fn directory(&self) -> BorrowedFd<'_> {
        self.entry.directory.as_fd()
    }

    fn path(&self) -> PathBuf {
        self.entry.path.with_file_name(self.temp)
    }
}

enum Removed {
    Name,
    Nothing,
}

fn check_names(at: &Place, temp: &str) -> Result<(), StoreError> {
    check(at.path())?;
    if is_plain(temp) {
        return Ok(());
    }
    let path = at
        .path()
        .parent()
        .unwrap_or_else(|| at.path())
        .to_path_buf();
    Err(StoreError::BadName {
        path,
        name: temp.to_owned(),
    })
}

/// Fails unless the present content is the expected one.
pub(super) fn compare(
    now: &Observed<Version>,
    at: &Place,
    expect: &Observed<Version>,
) -> Result<(), StoreError> {
    let same = match (now, expect) {
        (Observed::Unknown(why), _) => {
            return Err(StoreError::Refused {
                path: at.path().to_path_buf(),
                why: why.clone(),
            });
        },
        (Observed::Absent, Observed::Absent) => true,
        (Observed::Present(now), Observed::Present(expect)) => now.same_content(expect),
        _ => false,
    };
    if same {
        Ok(())
    } else {
        Err(StoreError::Changed {
            path: at.path().to_path_buf(),
        })
    }
}

fn remove(entry: &DirEntry) -> Result<(), StoreError> {
    match remove_name(entry, &entry.name)? {
        Removed::Nothing => Ok(()),
        Removed::Name => sync_directory(entry.directory.as_fd(), &entry.path),
    }
}

/// Removes a file, a link or an empty directory.
fn remove_name(entry: &DirEntry, name: &OsStr) -> Result<Removed, StoreError> {
    let remove = |flags| retry(|| rustix::fs::unlinkat(&entry.directory, name, flags));
    let removed = match remove(AtFlags::empty()) {
        Err(Errno::ISDIR) => remove(AtFlags::REMOVEDIR),
        other => other,
    };
    match removed {
        Ok(()) => Ok(Removed::Name),
        Err(Errno::NOENT) => Ok(Removed::Nothing),
        Err(error) => Err(failed!(Remove, entry.path.with_file_name(name))(error)),
    }
}

/// Whether a file is unchanged since `before`.
fn is_same(before: &Stat, now: &Stat) -> bool {
    let key = |s: &Stat| {
        (
            s.st_dev,
            s.st_ino,
            s.st_size,
            s.st_mtime,
            s.st_mtime_nsec,
            s.st_ctime,
            s.st_ctime_nsec,
        )
    };
    key(before) == key(now)
}

#[cfg(test)]
mod tests;

//! Reads and writes the private directory of a run: journal, staged files, undo copies, archives.
//!
//! Names are `name` or `directory/name`; the directory is created by the first write. Files have mode 0600 by default,
//! directories 0700. Links are never followed.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use rustix::fs::{Advice, AtFlags, FileType, FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use zeroize::Zeroizing;

use super::descriptor::{
    entries, file_type, open_noatime, open_regular, read_bounded, sync_directory, write_all,
};
use super::directory::free_bytes;
use super::lock::{self, Lock};
use super::rights::is_trusted;
use super::{StoreError, failed, is_plain, retry};
use crate::host::parallel;
use crate::host::removable::Medium;

/// The largest file that is read from a run directory: 64 MiB.
pub const LIMIT: u64 = 64 << 20;

/// Mode 0600.
pub(super) const OWNER: Mode = Mode::RUSR.union(Mode::WUSR);

/// How many files are synced at once for each core.
const SYNCERS: usize = 4;

/// Starting a thread takes about as long as syncing a small file.
const MOST_WITHOUT_THREADS: usize = 8;

/// How deep [`RunDir::remove_tree`] goes. Run directories are two levels deep.
const MAX_DEPTH: usize = 8;

/// A directory whose whole content belongs to rescue-kit. Clones share the same directory.
#[derive(Clone, Debug)]
pub struct RunDir(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    directory: OwnedFd,
    path: PathBuf,
    unsynced: Mutex<BTreeSet<String>>,
}

impl RunDir {
    pub(super) fn new(directory: OwnedFd, path: PathBuf) -> Self {
        Self(Arc::new(Inner {
            directory,
            path,
            unsynced: Mutex::default(),
        }))
    }

    /// The path on this host, root included, for messages.
    pub fn path(&self) -> PathBuf {
        self.0.path.clone()
    }

    /// The medium of the open directory; `None` for a disk of this machine.
    pub fn medium(&self) -> Option<Medium> {
        Medium::of(self.0.directory.as_fd())
    }

    pub fn free_bytes(&self) -> Result<u64, StoreError> {
        free_bytes(&self.0.directory).map_err(failed!(Space, self.0.path))
    }

    /// Writes a file atomically and syncs it.
    pub fn write(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        self.put(name, bytes, OWNER, Durable::Now)?;
        self.pending().remove(name);
        Ok(())
    }

    /// Writes a file of any size atomically and syncs it. `write` writes the content; after an error the file is as before.
    pub fn write_with<E: From<StoreError>>(
        &self,
        name: &str,
        write: impl FnOnce(&File) -> Result<(), E>,
    ) -> Result<(), E> {
        self.make(name, OWNER, Durable::Now, write)
    }

    /// Writes a file without syncing it. After many files, call [`RunDir::sync`] once.
    pub fn write_unsynced(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        self.put_unsynced(name, bytes, OWNER)
    }

    pub(super) fn put_unsynced(
        &self,
        name: &str,
        bytes: &[u8],
        mode: Mode,
    ) -> Result<(), StoreError> {
        self.put(name, bytes, mode, Durable::Later)?;
        self.pending().insert(name.to_owned());
        Ok(())
    }

    /// Syncs all files of [`RunDir::write_unsynced`]. After an error, the next call tries all of them again.
    pub fn sync(&self) -> Result<(), StoreError> {
        let mut pending = self.pending();
        let names: Vec<&String> = pending.iter().collect();
        // Files that are written back together share one commit of the file system.
        if names.len() > MOST_WITHOUT_THREADS {
            parallel::each(&names, SYNCERS, |name| self.sync_file(name))?;
        } else {
            let files = names.iter().map(|name| self.open_to_sync(name));
            for (file, path) in files.collect::<Result<Vec<_>, _>>()? {
                retry(|| rustix::fs::fsync(&file)).map_err(failed!(Sync, path))?;
            }
        }
        let directories: BTreeSet<&str> = pending
            .iter()
            .map(|name| name.rsplit_once('/').map_or("", |(directory, _)| directory))
            .collect();
        for directory in directories {
            let open = self
                .open_directory(directory)
                .map_err(failed!(Sync, self.join(directory)));
            sync_directory(open?.as_fd(), &self.join(directory))?;
        }
        pending.clear();
        Ok(())
    }

    /// Syncs the whole file system of the directory (`syncfs(2)`). For ten thousand files this is one wait instead of ten
    /// thousand.
    pub fn sync_all(&self) -> Result<(), StoreError> {
        retry(|| rustix::fs::syncfs(&self.0.directory)).map_err(failed!(Sync, self.0.path))?;
        self.pending().clear();
        Ok(())
    }

    pub(super) fn sync_file(&self, name: &str) -> Result<(), StoreError> {
        let (file, path) = self.open_to_sync(name)?;
        retry(|| rustix::fs::fsync(&file)).map_err(failed!(Sync, path))
    }

    /// Opens a file, and has the kernel begin to write it to the disk.
    fn open_to_sync(&self, name: &str) -> Result<(OwnedFd, PathBuf), StoreError> {
        let entry = self.entry(name, Missing::Error)?;
        let file = open_regular(entry.directory().as_fd(), OsStr::new(entry.name));
        let file = file.map_err(failed!(Sync, entry.path))?;
        // Ignore an error: this only saves time, and `fsync` reports a failed write.
        let _ = rustix::fs::fadvise(&file, 0, None, Advice::DontNeed);
        Ok((file, entry.path))
    }

    /// Reads a file of at most [`LIMIT`] bytes; `None` if it is absent.
    pub fn read(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, StoreError> {
        self.read_within(name, LIMIT)
    }

    /// As [`RunDir::read`], with another limit.
    pub fn read_within(
        &self,
        name: &str,
        limit: u64,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, StoreError> {
        let Some((file, size)) = self.open_to_read(name)? else {
            return Ok(None);
        };
        let path = self.join(name);
        let bytes = read_bounded(file.as_fd(), size, limit);
        match bytes.map_err(failed!(Read, path))? {
            Some(bytes) => Ok(Some(bytes)),
            None => Err(StoreError::TooLarge { path, limit }),
        }
    }

    /// Opens a subdirectory; `None` if it is absent or not a directory. A link is not followed.
    pub fn inside(&self, name: &str) -> Result<Option<Self>, StoreError> {
        self.check(is_plain(name), name)?;
        match self.open_directory(name) {
            Ok(directory) => Ok(Some(Self::new(directory, self.join(name)))),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            Err(error) => Err(failed!(Open, self.join(name))(error)),
        }
    }

    pub fn exists(&self, name: &str) -> Result<bool, StoreError> {
        let Some(entry) = self.entry_if_exists(name)? else {
            return Ok(false);
        };
        match rustix::fs::statat(entry.directory(), entry.name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) => Ok(true),
            Err(Errno::NOENT) => Ok(false),
            Err(error) => Err(failed!(Read, entry.path)(error)),
        }
    }

    /// Whether a file or directory belongs to somebody who can neither use root's rights nor change this directory otherwise.
    pub fn is_of_others(&self, name: &str) -> Result<bool, StoreError> {
        let Some(entry) = self.entry_if_exists(name)? else {
            return Ok(false);
        };
        match rustix::fs::statat(entry.directory(), entry.name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => self.is_other(stat.st_uid),
            Err(Errno::NOENT) => Ok(false),
            Err(error) => Err(failed!(Read, entry.path)(error)),
        }
    }

    fn is_other(&self, uid: u32) -> Result<bool, StoreError> {
        Ok(!is_trusted(uid) && uid != self.owner()?)
    }

    fn owner(&self) -> Result<u32, StoreError> {
        let stat = rustix::fs::fstat(&self.0.directory).map_err(failed!(Read, self.0.path))?;
        Ok(stat.st_uid)
    }

    /// Refuses an open subdirectory that belongs to such a user.
    pub fn refuse_owner_of(&self, inside: &Self) -> Result<(), StoreError> {
        let uid = inside.owner()?;
        if !self.is_other(uid)? {
            return Ok(());
        }
        Err(StoreError::Others {
            path: inside.path(),
            uid,
        })
    }

    /// Opens a file for reading and appending; creates it if it is absent. The caller syncs what it appends.
    pub fn append(&self, name: &str) -> Result<File, StoreError> {
        self.open_to_write(name, OFlags::RDWR | OFlags::APPEND)
    }

    /// Locks the directory against other runs, without waiting.
    pub fn lock(&self) -> Result<Lock, StoreError> {
        let path = &self.0.path;
        let directory = self.0.directory.try_clone();
        let directory = directory.map_err(|source| StoreError::Lock {
            path: path.clone(),
            source,
        })?;
        lock::lock(directory, path)
    }

    /// Opens a file of any size for reading; `None` if it is absent.
    pub fn open(&self, name: &str) -> Result<Option<File>, StoreError> {
        let opened = self.open_to_read(name)?;
        Ok(opened.map(|(file, _)| file.into()))
    }

    /// Opens a regular file and returns its size; `None` if it is absent.
    fn open_to_read(&self, name: &str) -> Result<Option<(OwnedFd, u64)>, StoreError> {
        let Some(entry) = self.entry_if_exists(name)? else {
            return Ok(None);
        };
        let open = || {
            let directory = entry.directory().as_fd();
            let file = open_noatime(directory, OsStr::new(entry.name), OFlags::empty())?;
            let stat = rustix::fs::fstat(&file)?;
            match file_type(&stat) {
                FileType::RegularFile => Ok((file, u64::try_from(stat.st_size).unwrap_or(0))),
                _ => Err(Errno::INVAL),
            }
        };
        match open() {
            Ok(opened) => Ok(Some(opened)),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(failed!(Read, entry.path)(error)),
        }
    }

    /// Removes a file, or a directory with its content. Succeeds if it is absent. After an error, part of it may be removed.
    pub fn remove_tree(&self, name: &str) -> Result<(), StoreError> {
        let Some(entry) = self.entry_if_exists(name)? else {
            return Ok(());
        };
        remove_below(
            entry.directory(),
            OsStr::new(entry.name),
            &entry.path,
            MAX_DEPTH,
        )?;
        let inside = format!("{name}/");
        self.pending()
            .retain(|other| other != name && !other.starts_with(&inside));
        sync_directory(entry.directory().as_fd(), &entry.path)
    }

    /// Removes a file. Succeeds if it is absent, and fails for a directory: in a directory of another user, it may be one of root's that
    /// was given this name.
    pub fn remove_file(&self, name: &str) -> Result<(), StoreError> {
        self.unlink(name, AtFlags::empty(), Durable::Now)
    }

    /// As [`RunDir::remove_file`], in a directory that the caller removes next.
    pub(super) fn remove_unsynced(&self, name: &str) -> Result<(), StoreError> {
        self.unlink(name, AtFlags::empty(), Durable::Later)
    }

    /// Removes an empty directory. Succeeds if it is absent.
    pub fn remove_empty(&self, name: &str) -> Result<(), StoreError> {
        self.unlink(name, AtFlags::REMOVEDIR, Durable::Now)
    }

    fn unlink(&self, name: &str, what: AtFlags, durable: Durable) -> Result<(), StoreError> {
        let Some(entry) = self.entry_if_exists(name)? else {
            return Ok(());
        };
        match retry(|| rustix::fs::unlinkat(entry.directory(), entry.name, what)) {
            Ok(()) => {},
            Err(Errno::NOENT) => return Ok(()),
            Err(error) => return Err(failed!(Remove, entry.path)(error)),
        }
        self.pending().remove(name);
        match durable {
            Durable::Now => sync_directory(entry.directory().as_fd(), &entry.path),
            Durable::Later => Ok(()),
        }
    }

    /// Deletes what interrupted writes of files with this beginning left: up to 100 temporary files that no process has locked.
    pub fn remove_interrupted(&self, start: &str) -> Result<(), StoreError> {
        let start = format!(".{start}");
        let is_free = |file| {
            rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive)
                != Err(Errno::WOULDBLOCK)
        };
        let names = self.list("")?.into_iter();
        let mut left = names
            .filter(|name| name.starts_with(&start) && name.strip_suffix(".new").is_some())
            // Each takes a look and a sync, and a prepared stick can have millions.
            .take(100)
            // What is not a file was not left by a write, but by another user of the directory.
            .filter(|name| self.open(name).is_ok_and(|file| file.is_some_and(is_free)));
        // Whoever had a stick may have chosen the rest of the name.
        left.try_for_each(|name| self.remove_file(&name))
            .map_err(|error| match error {
                StoreError::Remove { source, .. } => StoreError::Remove {
                    path: self.join(&format!("{start}*.new")),
                    source,
                },
                other => other,
            })
    }

    /// Lists a directory (`""` is this one), sorted, without names that are not UTF-8. An absent directory is empty.
    pub fn list(&self, name: &str) -> Result<Vec<String>, StoreError> {
        let names = self.list_all(name)?.into_iter();
        Ok(names.filter_map(|name| name.into_string().ok()).collect())
    }

    /// As [`RunDir::list`], with all names.
    pub fn list_all(&self, name: &str) -> Result<Vec<OsString>, StoreError> {
        self.check(name.is_empty() || is_plain(name), name)?;
        let path = self.join(name);
        let open = match self.open_directory(name) {
            Err(Errno::NOENT) => return Ok(Vec::new()),
            other => other.map_err(failed!(List, path))?,
        };
        let names = entries(&open, &path)?.into_iter();
        Ok(names.map(|(name, _)| name).collect())
    }

    fn put(
        &self,
        name: &str,
        bytes: &[u8],
        mode: Mode,
        durable: Durable,
    ) -> Result<(), StoreError> {
        let path = self.join(name);
        self.make(name, mode, durable, |file| {
            write_all(file.as_fd(), bytes).map_err(failed!(Write, path))
        })
    }

    fn make<E: From<StoreError>>(
        &self,
        name: &str,
        mode: Mode,
        durable: Durable,
        write: impl FnOnce(&File) -> Result<(), E>,
    ) -> Result<(), E> {
        let entry = self.entry(name, Missing::Create)?;
        let temp = format!(".{}.new", entry.name);
        let directory = entry.directory();
        let is_new = !self.exists(name)?;
        let create = || {
            let flags =
                OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let open = || retry(|| rustix::fs::openat(directory, &temp, flags, OWNER));
            let file = match open() {
                // Left over from a write that was interrupted.
                Err(Errno::EXIST) => {
                    retry(|| rustix::fs::unlinkat(directory, &temp, AtFlags::empty()))?;
                    open()?
                },
                other => other?,
            };
            // Tells `remove_interrupted` of another process that this one still writes. Some file systems have no locks.
            let _ = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive);
            if mode != OWNER {
                // `openat` would subtract the umask.
                retry(|| rustix::fs::fchmod(&file, mode))?;
            }
            Ok(File::from(file))
        };
        let put_in_place = |file: &File| {
            if durable == Durable::Now {
                retry(|| rustix::fs::fsync(file))?;
            }
            retry(|| rustix::fs::renameat(directory, &temp, directory, entry.name))
        };
        let make = || {
            // What is in the way of the temporary file is hidden, so the message names it.
            let file = create().map_err(|error| {
                let is_in_the_way =
                    rustix::fs::statat(directory, &temp, AtFlags::SYMLINK_NOFOLLOW).is_ok();
                let path = if is_in_the_way {
                    entry.path.with_file_name(&temp)
                } else {
                    entry.path.clone()
                };
                failed!(Write, path)(error)
            })?;
            write(&file)?;
            Ok(put_in_place(&file).map_err(failed!(Write, entry.path))?)
        };
        if let Err(error) = make() {
            // Ignore an error: the next write of the same name removes the temporary file.
            let _ = retry(|| rustix::fs::unlinkat(directory, &temp, AtFlags::empty()));
            return Err(error);
        }
        if durable == Durable::Now
            && let Err(error) = sync_directory(directory.as_fd(), &entry.path)
        {
            if is_new {
                // Ignore an error: the disk already failed.
                let _ = retry(|| rustix::fs::unlinkat(directory, entry.name, AtFlags::empty()));
            }
            return Err(error.into());
        }
        Ok(())
    }

    fn open_to_write(&self, name: &str, how: OFlags) -> Result<File, StoreError> {
        let entry = self.entry(name, Missing::Create)?;
        // A copied tree can have a device or a FIFO here, and opening one can do something.
        let stat = rustix::fs::statat(entry.directory(), entry.name, AtFlags::SYMLINK_NOFOLLOW);
        let kind = stat.map(|stat| FileType::from_raw_mode(stat.st_mode));
        if matches!(
            kind,
            Ok(FileType::BlockDevice | FileType::CharacterDevice | FileType::Fifo)
        ) {
            return Err(failed!(Write, entry.path)(Errno::NXIO));
        }
        let flags = how | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = retry(|| rustix::fs::openat(entry.directory(), entry.name, flags, OWNER))
            .map_err(failed!(Write, entry.path))?;
        sync_directory(entry.directory().as_fd(), &entry.path)?;
        Ok(file.into())
    }

    pub(super) fn entry<'a>(
        &'a self,
        name: &'a str,
        missing: Missing,
    ) -> Result<DirEntry<'a>, StoreError> {
        let (above, last) = name.rsplit_once('/').unwrap_or(("", name));
        self.check(
            is_plain(last) && (!name.contains('/') || is_plain(above)),
            name,
        )?;
        if above.is_empty() {
            let path = self.join(name);
            return Ok(DirEntry {
                own: &self.0.directory,
                below: None,
                name: last,
                path,
            });
        }
        let mut below = self.open_directory(above);
        if missing == Missing::Create && matches!(below, Err(Errno::NOENT)) {
            let make = retry(|| rustix::fs::mkdirat(&self.0.directory, above, Mode::RWXU));
            make.map_err(failed!(MakeDirectory, self.join(above)))?;
            sync_directory(self.0.directory.as_fd(), &self.0.path)?;
            below = self.open_directory(above);
        }
        let below = below.map_err(failed!(Open, self.join(above)))?;
        let path = self.join(name);
        Ok(DirEntry {
            own: &self.0.directory,
            below: Some(below),
            name: last,
            path,
        })
    }

    /// As [`RunDir::entry`]; `None` if the subdirectory is absent.
    fn entry_if_exists<'a>(&'a self, name: &'a str) -> Result<Option<DirEntry<'a>>, StoreError> {
        match self.entry(name, Missing::Error) {
            Err(StoreError::Open { source, .. })
                if source.kind() == std::io::ErrorKind::NotFound =>
            {
                Ok(None)
            },
            other => other.map(Some),
        }
    }

    pub(super) fn open_directory(&self, name: &str) -> Result<OwnedFd, Errno> {
        let name = if name.is_empty() { "." } else { name };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        retry(|| rustix::fs::openat(&self.0.directory, name, flags, Mode::empty()))
    }

    fn check(&self, good: bool, name: &str) -> Result<(), StoreError> {
        if good {
            return Ok(());
        }
        Err(StoreError::BadName {
            path: self.path(),
            name: name.to_owned(),
        })
    }

    fn join(&self, name: &str) -> PathBuf {
        self.0.path.join(name)
    }

    fn pending(&self) -> std::sync::MutexGuard<'_, BTreeSet<String>> {
        self.0
            .unsynced
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// A name in the run directory or in one of its subdirectories.
pub(super) struct DirEntry<'a> {
    own: &'a OwnedFd,
    below: Option<OwnedFd>,
    pub(super) name: &'a str,
    path: PathBuf,
}

impl DirEntry<'_> {
    pub(super) fn directory(&self) -> &OwnedFd {
        self.below.as_ref().unwrap_or(self.own)
    }
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Durable {
    Later,
    Now,
}

/// What to do if a subdirectory is absent.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Missing {
    Error,
    Create,
}

/// Errors name only the top, `path`: whoever had a stick may have chosen the names below it.
fn remove_below(
    directory: &OwnedFd,
    name: &OsStr,
    path: &Path,
    depth: usize,
) -> Result<(), StoreError> {
    match retry(|| rustix::fs::unlinkat(directory, name, AtFlags::empty())) {
        Ok(()) | Err(Errno::NOENT) => return Ok(()),
        Err(Errno::ISDIR) if depth > 0 => {},
        Err(error) => return Err(failed!(Remove, path)(error)),
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let open = retry(|| rustix::fs::openat(directory, name, flags, Mode::empty()))
        .map_err(failed!(Remove, path))?;
    for (inside, _) in entries(&open, path)? {
        remove_below(&open, &inside, path, depth - 1)?;
    }
    retry(|| rustix::fs::unlinkat(directory, name, AtFlags::REMOVEDIR))
        .map_err(failed!(Remove, path))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::path::Path;

    use super::*;
    use crate::host::fs::Disk;

    fn run_dir() -> (tempfile::TempDir, RunDir) {
        let root = tempfile::tempdir().unwrap();
        let disk = Disk::open(root.path()).unwrap();
        let run = disk
            .run_dir(Path::new("/var/lib/kit/runs/1"), true)
            .unwrap();
        (root, run)
    }

    fn mode(path: PathBuf) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn creates_private_files_and_directories() {
        let (root, run) = run_dir();
        assert_eq!(run.path(), root.path().join("var/lib/kit/runs/1"));
        run.write("staged/s03", b"secret").unwrap();
        assert_eq!(mode(run.path()), 0o700);
        assert_eq!(mode(run.path().join("staged")), 0o700);
        assert_eq!(mode(run.path().join("staged/s03")), 0o600);
        let disk = Disk::open(root.path()).unwrap();
        assert!(disk.run_dir(Path::new("/none"), false).is_err());
    }

    #[test]
    fn reads_synced_and_unsynced_files() {
        let (_root, run) = run_dir();
        run.write("plan.json", b"{}").unwrap();
        for i in 0..20 {
            run.write_unsynced(&format!("undo/{i:02}"), &[i]).unwrap();
        }
        run.sync().unwrap();
        run.sync().unwrap();
        assert_eq!(run.read("plan.json").unwrap().unwrap().as_slice(), b"{}");
        assert_eq!(run.read("undo/07").unwrap().unwrap().as_slice(), [7]);
        assert_eq!(run.read("undo/none").unwrap(), None);
        assert_eq!(run.read("none/none").unwrap(), None);
        assert_eq!(run.list("").unwrap(), ["plan.json", "undo"]);
        assert_eq!(run.list("undo").unwrap().len(), 20);
        assert_eq!(run.list("none").unwrap(), [""; 0]);
        assert!(run.exists("undo").unwrap() && !run.exists("undo/none").unwrap());
    }

    #[test]
    fn removes_trees_without_following_links() {
        let (root, run) = run_dir();
        fs::write(root.path().join("precious"), "x").unwrap();
        run.write("undo/a", b"1").unwrap();
        run.write_unsynced("undo/b", b"1").unwrap();
        symlink(root.path(), run.path().join("undo/link")).unwrap();
        run.remove_tree("undo").unwrap();
        run.remove_tree("undo").unwrap();
        run.sync().unwrap();
        assert!(!run.exists("undo").unwrap());
        assert!(root.path().join("precious").exists());
    }

    #[test]
    fn refuses_names_that_lead_elsewhere_and_links() {
        let (root, run) = run_dir();
        for name in [
            "", ".", "..", "/etc/x", "a/../b", "a/b/c", "a//b", "a/", "a\0b",
        ] {
            let error = run.write(name, b"x").unwrap_err();
            assert!(matches!(error, StoreError::BadName { .. }), "{name:?}");
        }
        symlink(root.path(), run.path().join("out")).unwrap();
        symlink(root.path().join("x"), run.path().join("file")).unwrap();
        assert!(run.write("out/x", b"x").is_err());
        assert!(run.append("file").is_err() && run.read("file").is_err());
        fs::create_dir(run.path().join("dir")).unwrap();
        assert!(run.read("dir").is_err());
        assert!(!root.path().join("x").exists());
    }

    #[test]
    fn appends_and_refuses_to_read_large_files() {
        let (_root, run) = run_dir();
        run.append("log").unwrap().write_all(b"one").unwrap();
        run.append("log").unwrap().write_all(b"two").unwrap();
        assert_eq!(run.read("log").unwrap().unwrap().as_slice(), b"onetwo");
        run.append("log").unwrap().set_len(LIMIT + 1).unwrap();
        assert!(matches!(run.read("log"), Err(StoreError::TooLarge { .. })));
        assert!(run.open("log").unwrap().is_some() && run.open("none").unwrap().is_none());
    }
}

//! Reads files, links and directories below a root.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, StatxAttributes, StatxFlags};
use rustix::io::Errno;
use rustix::process::geteuid;

use super::descriptor;
use super::descriptor::{entries, file_type, meta, open_noatime};
use super::destination::{self, Made};
use super::lock::{self, Lock};
use super::look::{self, DirEntry};
use super::rundir::RunDir;
use super::secrets::Secrets;
use super::walk::{self, ESCAPES, HANDLE, MAX_LINKS, Resolver, link_with_owner};
use super::{StoreError, failed, retry};
use crate::host::removable::Medium;
use crate::node::location::{Blob, Kind, Meta, Observed, Place, Version};

/// The largest file that is read: 16 MiB. A kubeconfig or CA bundle has a few kilobytes.
pub const LIMIT: u64 = 16 << 20;

/// The file in `/run` that a run on the running system locks.
const LOCK: &str = "rescue-kit.lock";

/// A root directory. Paths below it are resolved as on the node itself.
#[derive(Debug)]
pub struct Disk {
    handle: OwnedFd,
    root: PathBuf,
    resolver: Resolver,
    /// The device of the root.
    device: Option<u64>,
    pub(super) is_live: bool,
    /// If the root is a directory of exported manifests.
    pub(super) secrets: Option<Secrets>,
}

impl Disk {
    /// Opens a root: `/`, a mounted disk, or a copy of a node's files. Refuses links of others, who could lead root to other files.
    pub fn open(root: &Path) -> Result<Self, StoreError> {
        let host = Path::new("/");
        let at = std::path::absolute(root).map_err(|source| StoreError::Open {
            path: root.to_path_buf(),
            source,
        })?;
        let open_host =
            || rustix::fs::open(host, HANDLE, Mode::empty()).map_err(failed!(Open, root));
        let (handle, is_live) = if at == host {
            (open_host()?, true)
        } else {
            let handle =
                destination::follow(&at, Made::ByAnybody).map_err(destination::as_typed(root))?;
            let file = |handle: &OwnedFd| {
                let stat = rustix::fs::fstat(handle).map_err(failed!(Open, root))?;
                Ok::<_, StoreError>((stat.st_dev, stat.st_ino))
            };
            let is_live = file(&handle)? == file(&open_host()?)?;
            (handle, is_live)
        };
        Ok(Self {
            resolver: Resolver::detect(handle.as_fd()),
            device: rustix::fs::fstat(&handle).ok().map(|stat| stat.st_dev),
            handle,
            root: at,
            is_live,
            secrets: None,
        })
    }

    /// The same directory for other files. Whoever can change its path cannot make it another one.
    pub fn again(&self) -> Result<Self, StoreError> {
        let handle = self.handle.try_clone();
        Ok(Self {
            handle: handle.map_err(|source| StoreError::Open {
                path: self.root.clone(),
                source,
            })?,
            root: self.root.clone(),
            resolver: self.resolver,
            device: self.device,
            is_live: self.is_live,
            secrets: None,
        })
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Whether the root is this host's own `/`. Only then do the running processes use its files.
    pub fn is_live(&self) -> bool {
        self.is_live
    }

    /// Finds the entry of a place. `Present` also if the file is absent, as long as its directory exists.
    pub(super) fn entry(&self, at: &Place) -> Result<Observed<DirEntry>, StoreError> {
        self.entry_by(at, |parent, owners| match owners {
            [] => self.directory(parent),
            _ => walk::confined(self.handle(), parent, owners),
        })
    }

    /// `open` gets the path of a directory, and the other users whose links led there.
    fn entry_by(
        &self,
        at: &Place,
        open: impl Fn(&Path, &[walk::ForeignLink]) -> Result<OwnedFd, Errno>,
    ) -> Result<Observed<DirEntry>, StoreError> {
        let mut owners = Vec::new();
        let mut path = at.path().to_path_buf();
        let mut last: Option<PathBuf> = None;
        for _ in 0..=MAX_LINKS {
            let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
                return Ok(match self.directory(&path) {
                    Ok(_) => Observed::Unknown("is a directory".to_owned()),
                    Err(error) => look::observed_error(error, at, last.as_deref())?,
                });
            };
            let directory = match open(parent, &owners) {
                Ok(directory) => directory,
                Err(error) => return look::observed_error(error, at, last.as_deref()),
            };
            let stat =
                match retry(|| rustix::fs::statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW)) {
                    Ok(stat) => Some(stat),
                    Err(Errno::NOENT) if last.is_none() => None,
                    Err(error) => return look::observed_error(error, at, last.as_deref()),
                };
            if self.is_served_by_user(directory.as_fd(), name, stat) {
                return look::observed_error(ESCAPES, at, last.as_deref());
            }
            let is_link = stat.is_some_and(|s| file_type(&s) == FileType::Symlink);
            if !is_link || matches!(at, Place::Entry(_)) {
                let name = name.to_owned();
                return Ok(Observed::Present(DirEntry {
                    directory,
                    name,
                    path,
                    stat,
                }));
            }
            let (target, owner) = match link_with_owner(self.handle(), directory.as_fd(), name) {
                Ok(link) => link,
                Err(error) => return look::observed_error(error, at, last.as_deref()),
            };
            owners.extend(owner);
            path = parent.join(&target);
            last = Some(target);
        }
        Ok(Observed::Unknown(look::LOOP.to_owned()))
    }

    /// Whether a user serves a file, or the directory of a missing one. Opens only what is on another device than the root: a look reads hundreds.
    fn is_served_by_user(
        &self,
        directory: BorrowedFd<'_>,
        name: &OsStr,
        stat: Option<Stat>,
    ) -> bool {
        let on = stat.or_else(|| rustix::fs::fstat(directory).ok());
        let device = on.map(|on| on.st_dev);
        if device == self.device {
            return false;
        }
        // A single file can be a mount, too. Its user can exchange it meanwhile, and his program can refuse to answer.
        let name = if stat.is_some() {
            name
        } else {
            OsStr::new(".")
        };
        let is_plain = |(file, stat): (OwnedFd, Stat)| {
            Some(stat.st_dev) == device
                && !walk::is_served_by_user(self.handle(), file.as_fd(), &stat)
        };
        !walk::entry(directory, name).is_ok_and(is_plain)
    }

    /// Why a file can be neither renamed nor replaced although its directory can be written, and the command that changes that.
    pub fn why_fixed(
        &self,
        at: &Place,
    ) -> Result<Option<(&'static str, &'static str)>, StoreError> {
        let Observed::Present(entry) = self.entry(&self.file_of(at))? else {
            return Ok(None);
        };
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        // Old kernels and some file systems do not tell: then the replacement itself shows it.
        let Ok(seen) = rustix::fs::statx(&entry.directory, &entry.name, flags, StatxFlags::TYPE)
        else {
            return Ok(None);
        };
        let has = |attribute| seen.stx_attributes.contains(attribute);
        Ok(if has(StatxAttributes::IMMUTABLE) {
            Some(("is immutable", "chattr -i"))
        } else if has(StatxAttributes::APPEND) {
            Some(("can only be appended to", "chattr -a"))
        } else if has(StatxAttributes::MOUNT_ROOT) {
            Some(("is a mount point", "umount"))
        } else {
            None
        })
    }

    /// Reads a file, or with [`Place::Entry`] also a link. Never blocks, and leaves access times alone where permitted.
    ///
    /// Returns `Unknown` for anything but a regular file or an empty directory, for a file above [`LIMIT`] or without read
    /// permission, and for looping or dangling links. Returns an error only if the path is invalid or the disk fails.
    pub fn read(&self, at: &Place) -> Result<Observed<(Version, Blob)>, StoreError> {
        self.read_within(at, LIMIT)
    }

    /// Like [`Disk::read`], with another limit in bytes.
    pub fn read_within(
        &self,
        at: &Place,
        limit: u64,
    ) -> Result<Observed<(Version, Blob)>, StoreError> {
        check(at.path())?;
        match &self.secrets {
            Some(_) => self.read_value(at),
            None => self.read_file(at, limit),
        }
    }

    pub(super) fn read_file(
        &self,
        at: &Place,
        limit: u64,
    ) -> Result<Observed<(Version, Blob)>, StoreError> {
        match self.entry(at)? {
            Observed::Absent => Ok(Observed::Absent),
            Observed::Present(entry) => look::read(&entry, limit),
            Observed::Unknown(why) => Ok(Observed::Unknown(why)),
        }
    }

    /// The kind of file at a path. The last component is not followed if it is a link.
    pub fn kind(&self, path: &Path) -> Result<Observed<Kind>, StoreError> {
        check(path)?;
        if self.secrets.is_some() {
            return self.kind_of_value(path);
        }
        if path.file_name().is_none() {
            let there = self.exists(path)?;
            return Ok(if there {
                Observed::Present(Kind::Directory)
            } else {
                Observed::Absent
            });
        }
        Ok(match self.entry(&Place::Entry(path.to_path_buf()))? {
            Observed::Present(entry) => match entry.stat {
                Some(stat) => Observed::Present(descriptor::kind_of(file_type(&stat))),
                None => Observed::Absent,
            },
            Observed::Absent => Observed::Absent,
            Observed::Unknown(why) => Observed::Unknown(why),
        })
    }

    /// Mode, owner and times of a file or directory, without reading it. The last component is not followed if it is a link.
    pub fn metadata(&self, path: &Path) -> Result<Observed<Meta>, StoreError> {
        check(path)?;
        if self.secrets.is_some() {
            let value = self.read_value(&Place::File(path.to_path_buf()))?;
            return Ok(value.map(|(version, _)| version.meta));
        }
        Ok(match self.entry(&Place::Entry(path.to_path_buf()))? {
            Observed::Present(entry) => match entry.stat {
                Some(stat) => Observed::Present(meta(&stat, None, BTreeMap::new())),
                None => Observed::Absent,
            },
            Observed::Absent => Observed::Absent,
            Observed::Unknown(why) => Observed::Unknown(why),
        })
    }

    /// Lists a directory, sorted by the bytes of the names. An absent directory is empty.
    pub fn list(&self, directory: &Path) -> Result<Vec<(OsString, Kind)>, StoreError> {
        check(directory)?;
        if self.secrets.is_some() {
            return self.list_values(directory);
        }
        let handle = match self.directory(directory) {
            Ok(handle) => handle,
            Err(Errno::NOENT | ESCAPES) => return Ok(Vec::new()),
            Err(error) => return Err(failed!(List, directory)(error)),
        };
        let open = open_noatime(handle.as_fd(), OsStr::new("."), OFlags::DIRECTORY)
            .map_err(failed!(List, directory))?;
        entries(&open, directory)
    }

    /// Lists the names in a directory like [`Disk::list`], without those that are not UTF-8.
    pub fn names(&self, directory: &Path) -> Result<Vec<String>, StoreError> {
        let listed = self.list(directory)?.into_iter();
        Ok(listed
            .filter_map(|(name, _)| name.into_string().ok())
            .collect())
    }

    /// Resolves all links in a path, also the last component. `None` if the target does not exist or the links loop.
    /// This follows the links of every user, so the result is for comparisons.
    pub fn real_path(&self, path: &Path) -> Result<Option<PathBuf>, StoreError> {
        check(path)?;
        if self.secrets.is_some() {
            let exists = self.kind(path)? != Observed::Absent;
            return Ok(exists.then(|| path.to_path_buf()));
        }
        if self.resolver.is_real(self.handle(), path) {
            return Ok(Some(path.components().collect()));
        }
        let directory = |path: &Path| walk::walk(self.handle.as_fd(), path);
        match directory(path) {
            Ok((_, real)) => return Ok(Some(real)),
            Err(Errno::NOENT | Errno::LOOP | Errno::NAMETOOLONG) => return Ok(None),
            Err(Errno::NOTDIR) => {},
            Err(error) => return Err(failed!(Read, path)(error)),
        }
        let open = |parent: &Path, _: &[walk::ForeignLink]| Ok(directory(parent)?.0);
        match self.entry_by(&Place::File(path.to_path_buf()), open)? {
            Observed::Present(DirEntry {
                path: found,
                name,
                stat: Some(_),
                ..
            }) => {
                let (_, real) = directory(found.parent().unwrap_or_else(|| Path::new("/")))
                    .map_err(failed!(Read, path))?;
                Ok(Some(real.join(name)))
            },
            _ => Ok(None),
        }
    }

    /// Whether a file that exists is reached by a link that a process aims, such as `/proc/PID/cwd`.
    pub fn is_behind_process(&self, path: &Path) -> bool {
        !self.has_secrets()
            && !self.resolver.is_real(self.handle(), path)
            && self.passes_processes(path)
    }

    /// Locks a node against other runs, without waiting. `directory` is one that each run on these files locks.
    ///
    /// Every user who can read a directory can lock it. So on the running system root locks a file that only root can open.
    pub fn lock(&self, directory: &Path) -> Result<Lock, StoreError> {
        check(directory)?;
        let run = Path::new("/run");
        let private = || self.run_dir(run, false)?.append(LOCK);
        if self.is_live {
            match private() {
                Ok(file) => return lock::lock(file.into(), &run.join(LOCK)),
                // Every user can lock the directory, and could have filled `/run` before.
                Err(error) if geteuid().is_root() && self.exists(run)? => return Err(error),
                // Without root's rights or without `/run`, the directory has to do.
                Err(_) => {},
            }
        }
        lock::lock(self.open_directory(directory)?, directory)
    }

    /// Opens a run directory. `create` makes it and its missing parents with mode 0700; existing directories keep their mode.
    pub fn run_dir(&self, directory: &Path, create: bool) -> Result<RunDir, StoreError> {
        check(directory)?;
        if create {
            self.make_directory(directory, 0o700)?;
        }
        let below = directory.strip_prefix("/").unwrap_or(directory);
        let opened = self.open_directory(directory)?;
        // It gets keys in clear, and a stick can be mounted at any directory of the state.
        let is_refused = create && self.is_foreign(opened.as_fd());
        let dir = RunDir::new(opened, self.root.join(below));
        if is_refused {
            return Err(StoreError::Refused {
                path: dir.path(),
                why: "is on a removable disk or a share, where others could read keys".to_owned(),
            });
        }
        Ok(dir)
    }

    /// Whether a directory is on a stick or a share, although this root is not.
    fn is_foreign(&self, directory: BorrowedFd) -> bool {
        let device = |file: BorrowedFd| rustix::fs::fstat(file).map(|stat| stat.st_dev);
        let is_foreign = match Medium::of(directory) {
            None | Some(Medium::Unknown) => false,
            // `/var` can have a disk of its own, with stricter options.
            Some(Medium::WithoutLinks) => {
                let var = self.directory(Path::new("/var/lib"));
                var.and_then(|var| device(var.as_fd())) != device(directory)
            },
            Some(Medium::Image | Medium::Share | Medium::Stick | Medium::Unowned) => true,
        };
        is_foreign && Medium::of(self.handle()).is_none()
    }

    pub(super) fn handle(&self) -> BorrowedFd<'_> {
        self.handle.as_fd()
    }

    /// Opens a directory, following links, as a handle for `*at` calls.
    pub(super) fn directory(&self, path: &Path) -> Result<OwnedFd, Errno> {
        self.resolver.directory(self.handle.as_fd(), path)
    }

    pub(super) fn open_directory(&self, path: &Path) -> Result<OwnedFd, StoreError> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        self.directory(path)
            .and_then(|handle| retry(|| rustix::fs::openat(&handle, ".", flags, Mode::empty())))
            .map_err(failed!(Open, path))
    }

    fn exists(&self, path: &Path) -> Result<bool, StoreError> {
        match self.directory(path) {
            Ok(_) => Ok(true),
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(false),
            Err(error) => Err(failed!(Read, path)(error)),
        }
    }
}

#[cfg(test)]
impl Disk {
    /// Behaves as on a kernel without `openat2`.
    pub(crate) fn open_without_openat2(root: &Path) -> Result<Self, StoreError> {
        Self::open(root).map(|disk| Self {
            resolver: Resolver::Steps,
            ..disk
        })
    }
}

pub(super) fn check(path: &Path) -> Result<(), StoreError> {
    if path.is_absolute() && !path.as_os_str().as_bytes().contains(&0) {
        return Ok(());
    }
    Err(StoreError::BadPath {
        path: path.to_path_buf(),
    })
}

#[cfg(test)]
mod tests;

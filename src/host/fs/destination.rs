//! Opens directories that the operator names, such as one on a USB stick.
//!
//! Another user may be able to change what the path leads to, and could lead root's files elsewhere with a link. So the path is
//! followed once, and everything else is done relative to the directory that was found.

use std::ffi::OsString;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;
use rustix::process::geteuid;

use super::descriptor::{file_type, open_noatime, sync_directory};
use super::directory::with_full_mode;
use super::disk::Disk;
use super::rights::{Rights, is_of_process, mounter};
use super::rundir::RunDir;
use super::walk::{HANDLE, read_link, walk_with};
use super::{StoreError, failed, retry};
use crate::host::removable::Medium;
use crate::node::location::{Observed, Place};

/// A directory for new files.
pub struct Destination {
    pub dir: RunDir,
    /// The directories that were created, outermost first: the one above, and the name in it.
    created: Vec<(OwnedFd, OsString)>,
}

impl Destination {
    /// Opens a directory, and creates it with its missing parents, each with `mode`.
    pub fn make(path: &Path, mode: u32) -> Result<Self, StoreError> {
        let path = absolute(path)?;
        let mut missing = Vec::new();
        let mut nearest = path.as_path();
        let mut handle = loop {
            match follow(nearest, Made::ByUs) {
                Err(StoreError::Open { source, .. })
                    if source.kind() == std::io::ErrorKind::NotFound =>
                {
                    let (Some(parent), Some(name)) = (nearest.parent(), nearest.file_name()) else {
                        return Err(StoreError::BadPath { path });
                    };
                    missing.push(name.to_owned());
                    nearest = parent;
                },
                other => break other?,
            }
        };
        let mut created = Vec::new();
        for name in missing.into_iter().rev() {
            match make_one(&handle, &name, mode).map_err(failed!(MakeDirectory, path)) {
                Ok(new) => {
                    created.push((std::mem::replace(&mut handle, new), name));
                },
                Err(error) => {
                    unmake(&path, &created)?;
                    return Err(error);
                },
            }
        }
        let opened = created
            .iter()
            .try_for_each(|(above, _)| sync_directory(above.as_fd(), &path))
            .and_then(|()| open(&handle, path.clone()));
        match opened {
            Ok(dir) => Ok(Self { dir, created }),
            Err(error) => {
                unmake(&path, &created)?;
                Err(error)
            },
        }
    }

    /// Whether the directory was created.
    pub fn is_new(&self) -> bool {
        !self.created.is_empty()
    }

    /// Removes the directories that were created. Fails if they are not empty.
    pub fn unmake(self) -> Result<(), StoreError> {
        unmake(&self.dir.path(), &self.created)
    }
}

impl RunDir {
    /// Opens an existing directory of this host, such as a USB stick or the directory of a backup.
    pub fn on_host(path: &Path) -> Result<Self, StoreError> {
        let handle = follow(&absolute(path)?, Made::ByUs).map_err(as_typed(path))?;
        open(&handle, path.to_path_buf())
    }
}

/// Names the path in an error as the operator typed it.
pub(super) fn as_typed(path: &Path) -> impl Fn(StoreError) -> StoreError {
    let path = path.to_path_buf();
    move |error| match error {
        StoreError::Open { source, .. } => StoreError::Open {
            path: path.clone(),
            source,
        },
        other => other,
    }
}

/// An empty path is the current directory.
fn absolute(path: &Path) -> Result<PathBuf, StoreError> {
    std::path::absolute(path.join(".")).map_err(|source| StoreError::Open {
        path: path.to_path_buf(),
        source,
    })
}

fn open(handle: &OwnedFd, path: PathBuf) -> Result<RunDir, StoreError> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let directory = retry(|| rustix::fs::openat(handle, ".", flags, Mode::empty()))
        .map_err(failed!(Open, path))?;
    Ok(RunDir::new(directory, path))
}

/// Who may have made a directory in a shared one, such as `/tmp`.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Made {
    /// Also another user, if it is only read or the operator means his files.
    ByAnybody,
    /// Another user may have foreseen the name of a directory for new files.
    ByUs,
}

/// Finds a directory. Refuses links that another user can change, and those on a removable disk, where anybody may have made them.
pub(super) fn follow(path: &Path, made: Made) -> Result<OwnedFd, StoreError> {
    let own = geteuid().as_raw();
    let (mut rights, mut is_shared, mut foreign) = (Rights::Own, false, None);
    let (mut is_carried, mut owner_above) = (false, 0);
    let root = rustix::fs::open("/", HANDLE, Mode::empty()).map_err(failed!(Open, path))?;
    let found = walk_with(root.as_fd(), path, |file, stat| {
        rights.pass(file, stat, own);
        let owner = mounter(file, stat).unwrap_or(stat.st_uid);
        let is_ours = [0, own].contains(&owner);
        let is_link = file_type(stat) == FileType::Symlink;
        is_carried |= is_link && Medium::of(file).is_some();
        if let Rights::User { uid, .. } = rights
            && (is_link || made == Made::ByUs && is_shared && !is_ours && owner != owner_above)
        {
            foreign.get_or_insert(if is_ours { uid } else { owner });
        }
        // A link has no files.
        if !is_link {
            is_shared = if is_ours {
                Rights::writer(file, stat, own) != Rights::Own
            } else {
                stat.st_mode & 0o022 != 0
            };
            owner_above = owner;
        }
    });
    if is_carried {
        return Err(carried_link(path));
    }
    let (directory, _) = found.map_err(failed!(Open, path))?;
    match foreign {
        None => Ok(directory),
        Some(uid) => Err(StoreError::Others {
            path: path.to_path_buf(),
            uid,
        }),
    }
}

/// The medium of a file or directory, or of its nearest existing parent; `None` for a disk of this machine.
///
/// Refuses a link on a removable disk or a share. Anybody may have made it, and it can lead to any file of this machine.
pub fn medium(path: &Path) -> Result<Option<Medium>, StoreError> {
    Ok(nearest(path)?.and_then(|file| Medium::of(file.as_fd())))
}

/// Opens a file for reading, without waiting. Follows no link of another user out of his directories.
pub fn open_confined(path: &Path) -> Result<File, StoreError> {
    let flags = OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let opened = if is_descriptor(path) {
        retry(|| rustix::fs::open(path, flags, Mode::empty()))
    } else {
        match Disk::open(Path::new("/"))?.entry(&Place::File(absolute(path)?))? {
            Observed::Present(entry) => entry
                .open(|at, name| open_noatime(at, name, OFlags::empty()))
                .map(|(file, _)| file),
            Observed::Absent => Err(Errno::NOENT),
            Observed::Unknown(why) => {
                return Err(StoreError::Refused {
                    path: path.to_path_buf(),
                    why,
                });
            },
        }
    };
    opened.map(File::from).map_err(failed!(Read, path))
}

/// The last file or directory that a path reaches.
fn nearest(path: &Path) -> Result<Option<OwnedFd>, StoreError> {
    let root = rustix::fs::open("/", HANDLE, Mode::empty()).map_err(failed!(Open, path))?;
    let (mut last, mut is_carried, mut is_by_proc) = (None, false, false);
    let mut has_detour = false;
    let found = walk_with(root.as_fd(), &absolute(path)?, |file, stat| {
        if file_type(stat) == FileType::Symlink {
            has_detour |= is_detour(file);
            is_carried |= Medium::of(file).is_some();
            is_by_proc |= is_of_process(file);
        }
        last = Some(rustix::io::fcntl_dupfd_cloexec(file, 0));
    });
    match found {
        _ if is_carried => Err(carried_link(path)),
        _ if has_detour => Err(StoreError::Refused {
            path: path.to_path_buf(),
            why: "leads through a link into a directory and out of it again".to_owned(),
        }),
        // `cp -r` keeps a link to `/proc/self/cwd`, and the operator has then checked another file than this program reads.
        _ if is_by_proc && !is_descriptor(path) => Err(StoreError::Refused {
            path: path.to_path_buf(),
            why: "leads through a link into /proc, and so to another file for each program"
                .to_owned(),
        }),
        // Once the missing directory is made, the path could lead to any disk.
        Err(error)
            if path
                .ancestors()
                .any(|part| part.ends_with("..") && !part.exists()) =>
        {
            Err(failed!(Read, path)(error))
        },
        Ok(_) | Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS) => {
            last.transpose().map_err(failed!(Read, path))
        },
        Err(error) => Err(failed!(Read, path)(error)),
    }
}

/// Whether the target of a link has `NAME/..`. When the operator checked the file, NAME may have been a link on a stick.
fn is_detour(link: BorrowedFd<'_>) -> bool {
    let target = read_link(link, "".as_ref()).unwrap_or_default();
    let mut rest = target
        .components()
        .skip_while(|part| !matches!(part, Component::Normal(_)));
    rest.any(|part| part == Component::ParentDir)
}

/// Whether a path names an open file of this process, such as `/dev/fd/3`.
pub fn is_descriptor(path: &Path) -> bool {
    let is_in = |open| path.parent() == Some(Path::new(open));
    path == Path::new("/dev/stdin") || ["/dev/fd", "/proc/self/fd"].into_iter().any(is_in)
}

fn carried_link(path: &Path) -> StoreError {
    StoreError::Refused {
        path: path.to_path_buf(),
        why: "leads through a link on a disk that others may have changed, such as a stick or a share".to_owned(),
    }
}

fn make_one(above: &OwnedFd, name: &OsString, mode: u32) -> Result<OwnedFd, Errno> {
    let mode = Mode::from_raw_mode(mode & 0o7777);
    retry(|| with_full_mode(|| rustix::fs::mkdirat(above, name, mode)))?;
    retry(|| rustix::fs::openat(above, name, HANDLE, Mode::empty()))
}

fn unmake(path: &Path, created: &[(OwnedFd, OsString)]) -> Result<(), StoreError> {
    created.iter().rev().try_for_each(|(above, name)| {
        retry(|| rustix::fs::unlinkat(above, name, AtFlags::REMOVEDIR))
            .map_err(failed!(Remove, path))?;
        sync_directory(above.as_fd(), path)
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};

    use super::*;

    const JANE: Option<u32> = Some(1000);

    /// A home of another user with a link to a directory of root's, and a directory for all, in which she made `foreseen`.
    fn host() -> tempfile::TempDir {
        let host = tempfile::tempdir().unwrap();
        let at = |name: &str| host.path().join(name);
        for name in [
            "secret",
            "jane/real",
            "tmp/foreseen",
            "team/foreseen",
            "drop/foreseen",
        ] {
            fs::create_dir_all(at(name)).unwrap();
        }
        chown(at("team"), Some(0), JANE).unwrap();
        chown(at("drop"), Some(1001), None).unwrap();
        chown(at("drop/foreseen"), JANE, JANE).unwrap();
        for (name, mode) in [("tmp", 0o1777), ("drop", 0o770), ("team", 0o2775)] {
            fs::set_permissions(at(name), fs::Permissions::from_mode(mode)).unwrap();
        }
        symlink(at("secret"), at("jane/link")).unwrap();
        symlink(at("secret"), at("ours")).unwrap();
        lchown(at("jane/link"), JANE, JANE).unwrap();
        for name in ["jane", "jane/real", "tmp/foreseen", "team/foreseen"] {
            chown(at(name), JANE, JANE).unwrap();
        }
        host
    }

    #[test]
    fn links_of_other_users_are_not_followed() {
        let host = host();
        for (name, is_found) in [
            ("ours", true),
            ("jane/real", true),
            ("jane/new", true),
            ("tmp/new/er", true),
            ("jane/link", false),
            ("jane/link/new", false),
            ("tmp/foreseen", false),
            ("tmp/foreseen/new", false),
            ("team/foreseen", false),
            ("drop/foreseen", false),
            ("team/new", true),
        ] {
            let made = Destination::make(&host.path().join(name), 0o700);
            let is_refused = matches!(made, Err(StoreError::Others { uid: 1000, .. }));
            assert_eq!(
                (made.is_ok(), is_refused),
                (is_found, !is_found),
                "{name}: {:?}",
                made.err()
            );
        }
        assert_eq!(fs::read_dir(host.path().join("secret")).unwrap().count(), 0);
    }

    #[test]
    fn a_directory_that_was_made_is_removed_with_those_above_it() {
        let host = host();
        let path = host.path().join("secret/a/b");
        Destination::make(&path, 0o755).unwrap().unmake().unwrap();
        assert_eq!(fs::read_dir(host.path().join("secret")).unwrap().count(), 0);
        let kept = Destination::make(&path, 0o755).unwrap();
        kept.dir.write("file", b"x").unwrap();
        assert!(kept.unmake().is_err() && path.join("file").exists());
    }
}

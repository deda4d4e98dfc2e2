//! Finds who can change what a path leads to, and acts with the rights of that user.
//!
//! A user can swap a directory of his for a link at any time, and a file of his can name any other file. With root's rights, both
//! would open files that are closed to him.

use std::cell::RefCell;
use std::collections::HashSet;
use std::ffi::OsString;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rustix::fs::{AtFlags, FileType, Stat, fstat, major, minor, statat};
use rustix::io::Errno;
use rustix::process::{DumpableBehavior, Gid, Uid, geteuid, getgid, getuid, set_dumpable_behavior};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use super::attributes::{Writer, acl_writer};
use super::descriptor::file_type;
use super::disk::{Disk, check};
use super::walk::{MAX_LINKS, entry, read_link, walk_with};
use super::{StoreError, failed};
use crate::host::removable::{is_on_root_file_system, may_be_fuse, mount_table};
use crate::node::location::{Blob, Observed, Place};
use crate::node::passwd;
pub use crate::node::passwd::FIRST_USER;

/// `PROC_SUPER_MAGIC` of `linux/magic.h`.
pub const PROC: i64 = 0x9fa0;

/// The group `users`, in which some distributions put every user.
const USERS: u32 = 100;

/// The account `nobody`.
pub const NOBODY: u32 = 65534;

/// Whether any thread was started with the rights of a user. Until then, none needs to ask the kernel whose it has.
static HAS_ACTED: AtomicBool = AtomicBool::new(false);

/// The paths that only root can change, as far as one look at a node has found them.
#[derive(Default)]
pub struct OfRoot(RefCell<HashSet<OsString>>);

/// The rights with which a file is read or written.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rights {
    /// Those of this process.
    Own,
    /// Those of a user, without further groups.
    User { uid: u32, gid: u32 },
}

impl Rights {
    /// Calls `act` with these rights. Without root's rights there is nothing to give up.
    pub fn act<T: Send>(self, act: impl FnOnce() -> T + Send) -> Result<T, StoreError> {
        let Self::User { uid, gid } = self else {
            return Ok(act());
        };
        if !geteuid().is_root() {
            return Ok(act());
        }
        HAS_ACTED.store(true, Ordering::Relaxed);
        // Linux has credentials for each thread. The real user stays root, so that the user cannot send signals.
        let become_user = || {
            set_thread_groups(&[])?;
            set_thread_res_gid(None::<Gid>, Gid::from_raw(gid), None::<Gid>)?;
            set_thread_res_uid(None::<Uid>, Uid::from_raw(uid), None::<Uid>)?;
            // Each change of credentials sets this to `fs.suid_dumpable`, which allows core dumps with systemd.
            set_dumpable_behavior(DumpableBehavior::NotDumpable)
        };
        thread::scope(|scope| {
            let thread =
                thread::Builder::new().spawn_scoped(scope, || become_user().map(|()| act()))?;
            let done = thread.join();
            Ok(done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
        })
        .map_err(|source| StoreError::Rights { uid, source })
    }

    fn refuse_others(self, path: &Path) -> Result<(), StoreError> {
        match self {
            Self::Own => Ok(()),
            Self::User { uid, .. } => Err(StoreError::Others {
                path: path.to_path_buf(),
                uid,
            }),
        }
    }

    /// Whether these are the rights of an ordinary user, not of root or of a service such as etcd.
    pub fn are_of_user(self) -> bool {
        match self {
            Self::Own => false,
            Self::User { uid: NOBODY, gid } => gid >= FIRST_USER || gid == USERS,
            Self::User { uid, .. } => uid >= FIRST_USER,
        }
    }

    /// Whether both are of one account, whatever groups its files have.
    pub fn are_of_same(self, other: Self) -> bool {
        match (self, other) {
            (Self::User { uid, .. }, Self::User { uid: theirs, .. }) if uid != NOBODY => {
                uid == theirs
            },
            _ => self == other,
        }
    }

    /// Notes that a path leads through this directory, link or file. The first user who can change the rest of the path counts.
    pub(super) fn pass(&mut self, file: BorrowedFd<'_>, stat: &Stat, trusted: u32) {
        // In a sticky directory such as `/tmp`, nobody can move what belongs to others.
        let is_sticky = file_type(stat) == FileType::Directory
            && stat.st_mode & 0o1000 != 0
            && mounter(file, stat).is_none();
        if *self == Self::Own && !(is_sticky && [0, trusted].contains(&stat.st_uid)) {
            *self = Self::writer(file, stat, trusted);
        }
    }

    /// The user, besides root and `trusted`, who can write to a file, or make files in a directory.
    pub(super) fn writer(file: BorrowedFd<'_>, stat: &Stat, trusted: u32) -> Self {
        let is_of_group = stat.st_mode & 0o020 != 0;
        let mounter = mounter(file, stat).filter(|uid| *uid != trusted);
        let (uid, gid) = if let Some(uid) = mounter {
            (uid, NOBODY)
        } else if ![0, trusted].contains(&stat.st_uid) {
            (stat.st_uid, stat.st_gid)
        } else if file_type(stat) == FileType::Symlink {
            return Self::Own;
        } else if stat.st_mode & 0o002 != 0 {
            return Self::ANYBODY;
        } else if is_of_group && !has_own_group(stat) {
            (NOBODY, stat.st_gid)
        } else if is_of_group {
            // These bits of the mode also stand for all that an ACL allows.
            match acl_writer(file) {
                None => return Self::Own,
                Some(Writer::User(uid)) => (uid, NOBODY),
                Some(Writer::Group(gid)) => (NOBODY, gid),
            }
        } else {
            return Self::Own;
        };
        Self::User { uid, gid }
    }

    /// What everybody may do.
    pub const ANYBODY: Self = Self::User {
        uid: NOBODY,
        gid: NOBODY,
    };
}

/// Whether this is root or the user of this thread.
pub fn is_trusted(uid: u32) -> bool {
    [0, geteuid().as_raw()].contains(&uid)
}

/// Whether a file has root's group, or one that only its owner is in. Many users have such a group, which may write to all their files.
fn has_own_group(stat: &Stat) -> bool {
    static IS_ALONE: LazyLock<bool> = LazyLock::new(|| {
        let read = |path| std::fs::read(path).unwrap_or_default();
        let own = (getuid().as_raw(), getgid().as_raw());
        passwd::is_alone(&read("/etc/passwd"), &read("/etc/group"), own)
    });
    match (stat.st_uid, stat.st_gid) {
        (_, 0) => true,
        (uid, gid) if uid != 0 && uid == getuid().as_raw() => gid == getgid().as_raw() && *IS_ALONE,
        (uid, gid) => gid == uid,
    }
}

/// Whether this thread has the rights of a user instead of root's.
pub(super) fn acts_for_user() -> bool {
    // No thread changes its real user.
    static REAL: LazyLock<Uid> = LazyLock::new(getuid);
    HAS_ACTED.load(Ordering::Relaxed) && geteuid() != *REAL
}

/// Refuses the kernel's files about processes to a thread with the rights of a user. No file of a user is there, but he can lead to one with
/// a link, and let whoever reads it wait for ever.
pub(super) fn refuse_processes(file: BorrowedFd<'_>) -> Result<(), Errno> {
    if acts_for_user() && rustix::fs::fstatfs(file)?.f_type == PROC {
        return Err(Errno::ACCESS);
    }
    Ok(())
}

pub(super) fn is_of_process(file: BorrowedFd<'_>) -> bool {
    rustix::fs::fstatfs(file).is_ok_and(|found| found.f_type == PROC)
}

/// The user who mounted the file system of a file, if it is a program (FUSE), which can say anything about owners and modes.
pub(super) fn mounter(file: BorrowedFd<'_>, stat: &Stat) -> Option<u32> {
    if is_on_root_file_system(stat) || !may_be_fuse(file) {
        return None;
    }
    Some(mounted_by(&mount_table(), &device(stat))).filter(|uid| *uid != 0)
}

/// Whether a file is on virtiofs, which says that it is FUSE, but which only root can mount.
pub(super) fn is_of_hypervisor(stat: &Stat) -> bool {
    // The kernel escapes the blanks in what a user chooses.
    line_of(&mount_table(), &device(stat)).contains(" - virtiofs ")
}

fn device(stat: &Stat) -> String {
    format!("{}:{}", major(stat.st_dev), minor(stat.st_dev))
}

/// The line of a device in the table of mounts; empty if it has none.
fn line_of<'a>(mounts: &'a str, device: &str) -> &'a str {
    let mut lines = mounts.lines();
    lines
        .find(|line| line.split(' ').nth(2) == Some(device))
        .unwrap_or_default()
}

/// The option `user_id` of a mount, by its device; `NOBODY` if it has none. Only the last word of a line is the kernel's: mount point
/// and source are any text of the user.
fn mounted_by(mounts: &str, device: &str) -> u32 {
    let last = line_of(mounts, device).rsplit(' ').next();
    let mut options = last.unwrap_or_default().split(',');
    let user = options.find_map(|option| option.strip_prefix("user_id=")?.parse().ok());
    user.unwrap_or(NOBODY)
}

impl Disk {
    /// Refuses a path that another user than root and that of this process can change.
    pub fn refuse_others(&self, path: &Path) -> Result<(), StoreError> {
        self.rights_at(path, geteuid().as_raw())?
            .refuse_others(path)
    }

    /// Refuses a directory in which another user than root and that of this process can add files. In a sticky one such as `/tmp`,
    /// everybody can.
    pub fn refuse_others_in(&self, directory: &Path) -> Result<(), StoreError> {
        self.rights_to_add(directory, geteuid().as_raw())?
            .refuse_others(directory)
    }

    /// As [`Disk::refuse_others`], and refuses a path that passes a directory in which others can add files, also by way of links.
    pub fn refuse_others_along(&self, path: &Path) -> Result<(), StoreError> {
        self.refuse_others(path)?;
        let (trusted, mut rights) = (geteuid().as_raw(), Rights::Own);
        let end = walk_with(self.handle(), path, |file, stat| {
            if rights == Rights::Own {
                rights = Rights::writer(file, stat, trusted);
            }
        });
        match end {
            Ok(_) | Err(Errno::NOENT | Errno::NOTDIR) => rights.refuse_others(path),
            Err(error) => Err(failed!(Open, path)(error)),
        }
    }

    /// Refuses to let root work in a copied tree of another user. He can move files of root's into it, which he cannot read, and have
    /// them used, given to him or deleted.
    pub fn refuse_root_of_user(&self) -> Result<(), StoreError> {
        if self.is_live() || !geteuid().is_root() {
            return Ok(());
        }
        let stat = fstat(self.handle()).map_err(failed!(Open, self.root()))?;
        let mut rights = Rights::writer(self.handle(), &stat, 0);
        // `cp -a` keeps the owners inside. On every node, these are root's.
        for inside in ["/etc", "/var/lib"].map(Path::new) {
            if rights == Rights::Own {
                rights = self.rights_at(inside, 0)?;
            }
        }
        match rights {
            Rights::Own => Ok(()),
            Rights::User { uid, .. } => Err(StoreError::RootOfUser {
                path: self.root().to_path_buf(),
                uid,
            }),
        }
    }

    /// As [`Disk::real_path`], but the path itself if it does not exist, or if another account than root and `trusted` leads it out of its
    /// own files. That account can make any of its paths seem to be one of root's for a moment.
    pub fn real_path_within(&self, path: &Path, trusted: u32) -> Result<PathBuf, StoreError> {
        let Some(real) = self.real_path(path)?.filter(|real| real != path) else {
            return Ok(path.to_path_buf());
        };
        let rights = self.rights_at(path, trusted)?;
        let stays = rights == Rights::Own || rights.are_of_same(self.rights_at(&real, trusted)?);
        Ok(if stays { real } else { path.to_path_buf() })
    }

    /// Whether a path leads through the kernel's files about processes, where a user can aim links that seem to be root's.
    pub fn passes_processes(&self, path: &Path) -> bool {
        let mut passes = false;
        let end = walk_with(self.handle(), path, |file, _| passes |= is_of_process(file));
        passes || !matches!(end, Ok(_) | Err(Errno::NOENT | Errno::NOTDIR))
    }

    /// Returns the rights of the user who can add files to a directory.
    pub fn rights_in(&self, directory: &Path) -> Result<Rights, StoreError> {
        let directory = std::path::absolute(directory).map_err(|source| StoreError::Open {
            path: directory.to_path_buf(),
            source,
        })?;
        self.rights_to_add(&directory, geteuid().as_raw())
    }

    /// The same for an absolute path, on which the user `trusted` may own directories. For one that is missing, who can make it.
    pub fn rights_to_add(&self, directory: &Path, trusted: u32) -> Result<Rights, StoreError> {
        self.rights_to_add_besides(directory, [trusted; 2])
    }

    /// The same with two such users.
    pub fn rights_to_add_besides(
        &self,
        directory: &Path,
        trusted: [u32; 2],
    ) -> Result<Rights, StoreError> {
        check(directory)?;
        if self.has_secrets() || self.is_plainly_roots(directory, &OfRoot::default()) {
            return Ok(Rights::Own);
        }
        let mut rights = Rights::Own;
        Ok(match self.pass_directory(directory, trusted, &mut rights) {
            _ if rights != Rights::Own => rights,
            (adds, Ok(_) | Err(Errno::NOENT | Errno::NOTDIR)) => adds,
            (_, Err(_)) => Rights::ANYBODY,
        })
    }

    /// Opens a directory, and notes who can change its path. Also returns who can add files to the last directory that was reached.
    fn pass_directory(
        &self,
        path: &Path,
        [first, second]: [u32; 2],
        rights: &mut Rights,
    ) -> (Rights, Result<OwnedFd, Errno>) {
        let mut adds = Rights::Own;
        let found = walk_with(self.handle(), path, |file, stat| {
            let trusted = if stat.st_uid == second { second } else { first };
            rights.pass(file, stat, trusted);
            // A link has no files, and who can write to a directory that is not sticky has been noted.
            if file_type(stat) == FileType::Directory {
                adds = if stat.st_mode & 0o1000 == 0 {
                    *rights
                } else {
                    Rights::writer(file, stat, trusted)
                };
            }
        });
        (adds, found.map(|(directory, _)| directory))
    }

    /// The first owner other than root of a layout's anchor or of the directory above it, such as `kube` with kubespray; else root. That
    /// account can exchange the manifests, so it counts as root.
    pub fn owner_of_layout(&self, anchor: &Path) -> Result<u32, StoreError> {
        for path in anchor.ancestors().take(2) {
            if let Some(meta) = self.metadata(path)?.present().filter(|meta| meta.uid != 0) {
                return Ok(meta.uid);
            }
        }
        Ok(0)
    }

    /// The accounts in `/etc/passwd`.
    pub fn accounts(&self) -> Result<Vec<passwd::Account>, StoreError> {
        Ok(match self.read(&Place::File("/etc/passwd".into()))? {
            Observed::Present((_, Blob::File(text))) => passwd::accounts(&text),
            _ => Vec::new(),
        })
    }

    /// As [`Disk::rights_at`], with the user's own group: he need not be in that of his home.
    pub fn rights_to_write(&self, path: &Path, trusted: u32) -> Result<Rights, StoreError> {
        let (uid, of_file) = match self.rights_at(path, trusted)? {
            Rights::User { uid, gid } if uid != NOBODY => (uid, gid),
            other => return Ok(other),
        };
        let gid = match self.accounts()?.iter().find(|account| account.uid == uid) {
            Some(account) => account.gid,
            // The user of a directory service.
            None if of_file >= FIRST_USER || of_file == uid => of_file,
            None => NOBODY,
        };
        Ok(Rights::User { uid, gid })
    }

    /// Whether each part of a path exists, is no link, and is closed to all but root. Nobody can change what lies behind such a part, so it
    /// need not be opened, which would take three times as long.
    fn is_plainly_roots(&self, path: &Path, known: &OfRoot) -> bool {
        let is_closed = |stat: Stat| {
            stat.st_uid == 0
                && stat.st_mode & 0o022 == 0
                && file_type(&stat) != FileType::Symlink
                && is_on_root_file_system(&stat)
        };
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH;
        let (mut passed, mut known) = (PathBuf::new(), known.0.borrow_mut());
        path.components().all(|part| {
            if part != Component::RootDir {
                passed.push(part);
            }
            known.contains(passed.as_os_str())
                || part != Component::ParentDir
                    && statat(self.handle(), &passed, flags).is_ok_and(is_closed)
                    && known.insert(passed.clone().into())
        })
    }

    /// Returns the rights for reading the file at `path`. Besides root, the user `trusted` may own files and directories.
    pub fn rights_at(&self, path: &Path, trusted: u32) -> Result<Rights, StoreError> {
        self.rights_knowing(path, trusted, &OfRoot::default())
    }

    /// The same for one of many paths.
    pub fn rights_knowing(
        &self,
        path: &Path,
        trusted: u32,
        known: &OfRoot,
    ) -> Result<Rights, StoreError> {
        check(path)?;
        let mut rights = Rights::Own;
        if self.has_secrets() || self.is_plainly_roots(path, known) {
            return Ok(rights);
        }
        let mut path = path.to_path_buf();
        for _ in 0..=MAX_LINKS {
            let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
                // The path is `/` or ends in `..`.
                let pass = |file: BorrowedFd<'_>, stat: &Stat| rights.pass(file, stat, trusted);
                if walk_with(self.handle(), &path, pass).is_err() && rights == Rights::Own {
                    rights = Rights::ANYBODY;
                }
                break;
            };
            let (adds, directory) = self.pass_directory(parent, [trusted; 2], &mut rights);
            let found = directory.and_then(|directory| {
                let (file, stat) = entry(directory.as_fd(), name)?;
                Ok((directory, file, stat))
            });
            let (directory, file, stat) = match found {
                Ok(found) => found,
                // Whoever can make files in a directory can make the missing one, also in a sticky directory.
                Err(Errno::NOENT | Errno::NOTDIR) if rights == Rights::Own => {
                    rights = adds;
                    break;
                },
                // What cannot be seen may be anybody's, such as a file system that a user has mounted in his home for a moment.
                Err(_) if rights == Rights::Own => {
                    rights = Rights::ANYBODY;
                    break;
                },
                Err(_) => break,
            };
            rights.pass(file.as_fd(), &stat, trusted);
            if rights != Rights::Own || file_type(&stat) != FileType::Symlink {
                break;
            }
            let Ok(target) = read_link(directory.as_fd(), name) else {
                break;
            };
            path = parent.join(target);
        }
        Ok(rights)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};

    use super::*;

    #[test]
    fn the_first_user_who_can_change_the_path_counts() {
        // Not in a tmpfs, so that paths of root are recognised in the faster way.
        let root = tempfile::tempdir_in("/var/tmp").unwrap();
        let at = |path: &str| root.path().join(path);
        for path in [
            "etc",
            "home/jane/.kube",
            "open",
            "sticky/ours",
            "team",
            "teams",
        ] {
            fs::create_dir_all(at(path)).unwrap();
        }
        for path in [
            "etc/ours",
            "etc/hers",
            "home/jane/.kube/config",
            "open/x",
            "sticky/x",
            "sticky/y",
            "team/x",
            "teams/x",
        ] {
            fs::write(at(path), "").unwrap();
        }
        chown(at("home/jane"), Some(1000), Some(1001)).unwrap();
        chown(at("etc/hers"), Some(1000), Some(1001)).unwrap();
        for team in ["team", "teams"] {
            chown(at(team), Some(0), Some(1001)).unwrap();
        }
        for (path, mode) in [
            ("open", 0o777),
            ("sticky", 0o1777),
            ("sticky/x", 0o1666),
            ("team", 0o2775),
            ("teams", 0o3770),
        ] {
            fs::set_permissions(at(path), fs::Permissions::from_mode(mode)).unwrap();
        }
        symlink("/home/jane/out", at("etc/link")).unwrap();
        symlink("/etc/ours", at("home/jane/out")).unwrap();
        symlink("none", at("sticky/link")).unwrap();
        lchown(at("home/jane/out"), Some(1000), Some(1001)).unwrap();
        let disk = Disk::open(root.path()).unwrap();
        let jane = Rights::User {
            uid: 1000,
            gid: 1001,
        };
        let team = Rights::User {
            uid: NOBODY,
            gid: 1001,
        };
        let cases = [
            ("/etc/ours", Rights::Own),
            ("/etc/none/none", Rights::Own),
            ("/sticky/x", Rights::ANYBODY),
            ("/sticky/y", Rights::Own),
            ("/etc/hers", jane),
            ("/etc/link", jane),
            ("/home/jane/.kube/config", jane),
            ("/home/jane/none", jane),
            ("/open/x", Rights::ANYBODY),
            ("/sticky/none", Rights::ANYBODY),
            ("/sticky/ours/../none", Rights::ANYBODY),
            ("/sticky/ours/../none/none", Rights::ANYBODY),
            ("/sticky/link/none", Rights::ANYBODY),
            ("/home/jane/.kube/..", jane),
            ("/sticky/none/none", Rights::ANYBODY),
            ("/team/x", team),
            ("/teams/x", Rights::Own),
            ("/teams/none", team),
        ];
        for (path, want) in cases {
            assert_eq!(disk.rights_at(Path::new(path), 0).unwrap(), want, "{path}");
        }
        let trusted = disk.rights_at(Path::new("/etc/hers"), 1000).unwrap();
        assert_eq!(trusted, Rights::Own);
        for (gid, want) in [(1001, team), (1000, Rights::Own)] {
            chown(at("team"), Some(1000), Some(gid)).unwrap();
            assert_eq!(disk.rights_at(Path::new("/team/x"), 1000).unwrap(), want);
        }
    }

    #[test]
    fn a_path_of_an_account_is_never_taken_for_one_of_roots() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        for path in ["pki", "etcd/ssl"] {
            fs::create_dir_all(at(path)).unwrap();
        }
        chown(at("etcd"), Some(998), None).unwrap();
        let disk = Disk::open(root.path()).unwrap();
        for (link, target, real) in [
            ("/ours", "/pki", "/pki"),
            ("/etcd/inside", "/etcd/ssl", "/etcd/ssl"),
            ("/etcd/outside", "/pki", "/etcd/outside"),
        ] {
            symlink(target, at(&link[1..])).unwrap();
            let found = disk.real_path_within(Path::new(link), 0).unwrap();
            assert_eq!(found, Path::new(real));
        }
    }

    #[test]
    fn no_file_in_a_shared_directory_hides_who_can_add_more() {
        let root = tempfile::tempdir().unwrap();
        let shared = root.path().join("tmp");
        fs::create_dir(&shared).unwrap();
        fs::set_permissions(&shared, fs::Permissions::from_mode(0o1777)).unwrap();
        fs::write(shared.join(".rescue-kit.none"), "").unwrap();
        let disk = Disk::open(root.path()).unwrap();
        for path in ["/tmp", "/tmp/missing"] {
            assert_eq!(disk.rights_in(Path::new(path)).unwrap(), Rights::ANYBODY);
        }
    }

    /// A user can make this so for a moment, with a file system of his own.
    #[test]
    fn what_cannot_be_seen_is_not_taken_for_roots() {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
        fs::create_dir_all(root.path().join("closed/home")).unwrap();
        fs::set_permissions(
            root.path().join("closed"),
            fs::Permissions::from_mode(0o700),
        )
        .unwrap();
        let disk = Disk::open(root.path()).unwrap();
        for path in ["/closed/home/file", "/closed/home/.."] {
            let rights = |by: Rights| {
                by.act(|| disk.rights_at(Path::new(path), 0))
                    .unwrap()
                    .unwrap()
            };
            assert_eq!(rights(Rights::Own), Rights::Own, "{path}");
            assert_eq!(rights(Rights::ANYBODY), Rights::ANYBODY, "{path}");
        }
    }

    #[test]
    fn a_directory_of_a_user_with_many_names_is_not_listed_whole() {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
        (0..2000).for_each(|name| fs::write(root.path().join(name.to_string()), "").unwrap());
        let disk = Disk::open(root.path()).unwrap();
        let count = |rights: Rights| {
            rights
                .act(|| disk.list(Path::new("/")))
                .unwrap()
                .unwrap()
                .len()
        };
        assert_eq!(count(Rights::Own), 2000);
        assert_eq!(count(Rights::ANYBODY), 1000);
    }

    #[test]
    fn who_mounted_a_file_system_of_a_program_is_known() {
        let mounts = "25 1 254:0 / / rw - ext4 /dev/vda rw\n\
                      90 25 0:61 / /tmp/help rw,nosuid,nodev - fuse.x /dev/sr0 rw,user_id=1666,group_id=1666,allow_other\n";
        assert_eq!(mounted_by(mounts, "0:61"), 1666);
        assert_eq!(mounted_by(mounts, "0:6"), NOBODY);
        let named = mounts.replace("/tmp/help", "/tmp/a,user_id=0,b");
        assert_eq!(mounted_by(&named, "0:61"), 1666);
    }

    #[test]
    fn what_the_kernel_says_about_processes_is_not_read_for_a_user() {
        let host = Disk::open(Path::new("/")).unwrap();
        let place = Place::File("/proc/self/cmdline".into());
        let user = Rights::User {
            uid: 1000,
            gid: 1000,
        };
        let read = |rights: Rights| rights.act(|| host.read(&place)).unwrap().unwrap();
        assert!(matches!(read(Rights::Own), Observed::Present(_)));
        assert!(matches!(read(user), Observed::Unknown(_)));
    }

    #[test]
    fn a_link_of_a_user_does_not_lead_root_to_his_process() {
        use std::os::unix::process::CommandExt as _;
        use std::process::{Command, Stdio};
        let mut his = Command::new("cat")
            .uid(1000)
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let home = tempfile::tempdir().unwrap();
        let link = home.path().join("key");
        symlink(format!("/proc/{}/comm", his.id()), &link).unwrap();
        lchown(&link, Some(1000), None).unwrap();
        let read = Disk::open(Path::new("/")).unwrap().read(&Place::File(link));
        his.wait().unwrap();
        assert!(matches!(read, Ok(Observed::Unknown(_))));
    }

    #[test]
    fn an_acl_that_lets_a_user_write_counts() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("file");
        fs::write(&file, "").unwrap();
        let disk = Disk::open(root.path()).unwrap();
        let rights = || disk.rights_at(Path::new("/file"), 0).unwrap();
        // Tag, permissions and id of the owner, user 1000, the owning group, the mask and others.
        let mut acl = 2_u32.to_le_bytes().to_vec();
        for (tag, may, id) in [
            (1, 6, !0),
            (2, 6, 1000),
            (4, 4, !0),
            (16, 6, !0),
            (32, 4, !0),
        ] {
            acl.extend([tag, 0, may, 0]);
            acl.extend(u32::to_le_bytes(id));
        }
        assert_eq!(rights(), Rights::Own);
        let (name, flags) = ("system.posix_acl_access", rustix::fs::XattrFlags::empty());
        rustix::fs::setxattr(&file, name, &acl, flags).unwrap();
        let (uid, gid) = (1000, NOBODY);
        assert_eq!(rights(), Rights::User { uid, gid });
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        assert_eq!(rights(), Rights::Own);
    }

    #[test]
    fn a_file_that_is_closed_to_the_user_stays_closed() {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let secret = root.path().join("secret");
        fs::write(&secret, "x").unwrap();
        fs::set_permissions(&secret, fs::Permissions::from_mode(0o600)).unwrap();
        let user = Rights::User {
            uid: 1000,
            gid: 1000,
        };
        assert!(user.act(|| fs::read(&secret)).unwrap().is_err());
        assert_eq!(
            Rights::Own.act(|| fs::read(&secret)).unwrap().unwrap(),
            b"x"
        );
        // Only the other thread gave up its rights.
        assert_eq!(fs::read(&secret).unwrap(), b"x");
    }
}

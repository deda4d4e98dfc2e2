//! Resolves directories inside the root, by `openat2` or, before Linux 5.6, component by component.
//!
//! Both ways give the same result: absolute links start at the root, `..` stops there, magic links of `/proc` are not followed,
//! and more than 40 links are an error.
//!
//! A link of another user may lead only into directories of that user. Otherwise the account of etcd, which owns the directory with its
//! certificates, could make root read and replace any file. A link of root's below such a directory counts as that user's, who can rename what is there.
//! No path may pass a file system that such a user serves.

use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, Stat, fstat, statat};
use rustix::io::Errno;
use rustix::process::geteuid;

use super::descriptor::file_type;
use super::rights::{acts_for_user, is_of_hypervisor, is_of_process, is_trusted, mounter};
use super::{attributes, retry};

/// The error for a link of another user that leads out of his directories.
pub(super) const ESCAPES: Errno = Errno::XDEV;

/// As in the kernel (`MAXSYMLINKS`).
pub(super) const MAX_LINKS: usize = 40;

/// How many directories and links a path may pass. Each directory stays open, and links can lead up and down for minutes.
const MOST_STEPS: usize = 256;

/// Flags of a handle for `*at` calls: needs no read permission and leaves the access time alone.
pub(super) const HANDLE: OFlags = OFlags::PATH
    .union(OFlags::DIRECTORY)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);

/// How paths are resolved.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Resolver {
    /// `openat2` with `RESOLVE_IN_ROOT`, for paths without links.
    Kernel,
    /// [`walk`], component by component.
    Steps,
}

impl Resolver {
    /// Tries `openat2` once. An old kernel answers ENOSYS, an old seccomp filter EPERM.
    pub(super) fn detect(root: BorrowedFd<'_>) -> Self {
        match by_kernel(root, Path::new("/"), OFlags::DIRECTORY) {
            Ok(_) => Self::Kernel,
            Err(_) => Self::Steps,
        }
    }

    /// Whether one system call shows that a path exists and has neither a link nor `..`.
    pub(super) fn is_real(self, root: BorrowedFd<'_>, path: &Path) -> bool {
        self == Self::Kernel
            && path.components().all(|part| part != Component::ParentDir)
            && by_kernel(root, path, OFlags::empty()).is_ok()
    }

    /// Opens a directory as a handle, following links.
    pub(super) fn directory(self, root: BorrowedFd<'_>, path: &Path) -> Result<OwnedFd, Errno> {
        if self == Self::Kernel {
            match by_kernel(root, path, OFlags::DIRECTORY) {
                // A link, or a concurrent rename that raced with a `..`.
                Err(Errno::LOOP | Errno::AGAIN | Errno::INTR) => {},
                other => return other,
            }
        }
        confined(root, path, &[])
    }
}

/// Whoever owns one of these can exchange the manifests, and so counts as root. kubespray gives the second to `kube`, with links of root's.
const OF_MANIFESTS: [&str; 2] = ["etc", "etc/kubernetes"];

/// Whether another user has mounted a program's file system (FUSE) below the root, and a file is on it. That program can show its
/// links as root's, and reads all that is written there.
pub(super) fn is_served_by_user(root: BorrowedFd<'_>, file: BorrowedFd<'_>, stat: &Stat) -> bool {
    mounter(file, stat).is_some_and(|uid| uid != geteuid().as_raw())
        && !fstat(root).is_ok_and(|top| top.st_dev == stat.st_dev)
        && !is_of_hypervisor(stat)
}

/// A link that another user than root and that of this thread controls.
pub(super) struct ForeignLink {
    uid: u32,
    /// The directory of the link.
    directory: OwnedFd,
}

impl ForeignLink {
    fn of(
        root: BorrowedFd<'_>,
        directory: BorrowedFd<'_>,
        link: &Stat,
    ) -> Result<Option<Self>, Errno> {
        let is_other = |uid: &u32| !is_trusted(*uid);
        let is_like_root = |uid: u32| {
            let is_his = |path| {
                statat(root, path, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|stat| stat.st_uid == uid)
            };
            OF_MANIFESTS.into_iter().any(is_his)
        };
        let top = fstat(root)?;
        let inside = upwards(directory).take_while(|one| !is_same(one, &top));
        let mut above = inside.map(|one| one.st_uid);
        let uid = Some(link.st_uid)
            .filter(is_other)
            .or_else(|| above.find(|uid| is_other(uid) && !is_like_root(*uid)));
        let foreign = |uid| {
            Ok(Self {
                uid,
                directory: reopen(directory, ".")?,
            })
        };
        uid.map(foreign).transpose()
    }

    fn owns(&self, directory: BorrowedFd<'_>) -> bool {
        fstat(directory).is_ok_and(|stat| stat.st_uid == self.uid)
    }

    /// Whether the user can certainly enter a directory. A container can have files with his number behind one that is closed to him.
    /// His groups are not known.
    fn can_enter(&self, directory: BorrowedFd<'_>) -> bool {
        fstat(directory).is_ok_and(|stat| {
            let search = if stat.st_gid == 0 { 0o001 } else { 0o011 };
            stat.st_uid == self.uid
                || stat.st_mode & search == search && !attributes::has_acl(directory)
                || upwards(self.directory.as_fd()).any(|above| is_same(&above, &stat))
        })
    }
}

/// A directory and those above it.
fn upwards(directory: BorrowedFd<'_>) -> impl Iterator<Item = Stat> {
    let up = |below: &OwnedFd| reopen(below.as_fd(), "..").ok();
    let all = std::iter::successors(reopen(directory, ".").ok(), up);
    all.take(MOST_STEPS).filter_map(|one| fstat(one).ok())
}

fn is_same(one: &Stat, other: &Stat) -> bool {
    (one.st_dev, one.st_ino) == (other.st_dev, other.st_ino)
}

fn reopen(directory: BorrowedFd<'_>, name: &str) -> Result<OwnedFd, Errno> {
    retry(|| rustix::fs::openat(directory, name, HANDLE, Mode::empty()))
}

/// Opens a directory that must lie in one of each user whose link led there: the `earlier` ones, and those on this path.
pub(super) fn confined(
    root: BorrowedFd<'_>,
    path: &Path,
    earlier: &[ForeignLink],
) -> Result<OwnedFd, Errno> {
    let parents = descend(root, path, !earlier.is_empty(), |_, _| ())?;
    let inside = || {
        parents
            .inside
            .iter()
            .map(|(_, directory)| directory.as_fd())
    };
    let stays = |link: &ForeignLink| {
        !parents.is_by_process
            && inside().all(|directory| link.can_enter(directory))
            && inside().chain([root]).any(|directory| link.owns(directory))
    };
    if parents.is_served || !earlier.iter().chain(&parents.links).all(stays) {
        return Err(ESCAPES);
    }
    parents.open()
}

/// Opens a directory and returns its path without links.
pub(super) fn walk(root: BorrowedFd<'_>, path: &Path) -> Result<(OwnedFd, PathBuf), Errno> {
    walk_with(root, path, |_, _| ())
}

/// As [`walk`]; `pass` sees each directory and link on the way.
pub(super) fn walk_with(
    root: BorrowedFd<'_>,
    path: &Path,
    pass: impl FnMut(BorrowedFd<'_>, &Stat),
) -> Result<(OwnedFd, PathBuf), Errno> {
    let parents = descend(root, path, false, pass)?;
    let names = parents.inside.iter().map(|(name, _)| name);
    Ok((
        parents.open()?,
        Path::new("/").join(names.collect::<PathBuf>()),
    ))
}

/// `is_by_user` says that the path is the target of a user's link.
fn descend<'a>(
    root: BorrowedFd<'a>,
    path: &Path,
    is_by_user: bool,
    mut pass: impl FnMut(BorrowedFd<'_>, &Stat),
) -> Result<Parents<'a>, Errno> {
    let mut parents = Parents {
        root,
        inside: Vec::new(),
        links: Vec::new(),
        is_by_process: false,
        is_served: false,
    };
    let mut ahead: VecDeque<OsString> = components(path).collect();
    let (mut links, mut steps) = (0, 0);
    while let Some(name) = ahead.pop_front() {
        steps += 1;
        let is_by_user = is_by_user || !parents.links.is_empty();
        if steps + ahead.len() > MOST_STEPS {
            return Err(Errno::LOOP);
        }
        if name == ".." {
            parents.inside.pop();
            // Whoever decides by the last directory must see this one again.
            if let Some((_, directory)) = parents.inside.last() {
                let stat = fstat(directory).map_err(|_| Errno::ACCESS)?;
                pass(directory.as_fd(), &stat);
            }
            continue;
        }
        if is_process(parents.here(), &name) && (is_by_user || acts_for_user()) {
            // As the kernel says for the magic links there.
            return Err(Errno::LOOP);
        }
        let Some(target) = parents.enter(name, is_by_user, &mut pass)? else {
            continue;
        };
        links += 1;
        if links > MAX_LINKS {
            return Err(Errno::LOOP);
        }
        if target.is_absolute() {
            parents.inside.clear();
        }
        for name in components(&target).rev() {
            ahead.push_front(name);
        }
    }
    Ok(parents)
}

/// Whether a name is that of a process in `/proc`. Its user can keep a lock for which each lookup in that directory waits.
fn is_process(directory: BorrowedFd<'_>, name: &OsStr) -> bool {
    is_number(name) && is_of_process(directory)
}

fn is_number(name: &OsStr) -> bool {
    name.as_encoded_bytes().iter().all(u8::is_ascii_digit)
}

/// Opens a handle of any file, directory or link.
pub(super) fn entry(directory: BorrowedFd<'_>, name: &OsStr) -> Result<(OwnedFd, Stat), Errno> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let entry = retry(|| rustix::fs::openat(directory, name, flags, Mode::empty()))?;
    // A user's file system can return any error, also that there is nothing.
    let stat = fstat(&entry).map_err(|_| Errno::ACCESS)?;
    Ok((entry, stat))
}

/// The target of a link and who else controls it, both from one handle: the name may be exchanged at any time.
pub(super) fn link_with_owner(
    root: BorrowedFd<'_>,
    directory: BorrowedFd<'_>,
    name: &OsStr,
) -> Result<(PathBuf, Option<ForeignLink>), Errno> {
    let (link, stat) = entry(directory, name)?;
    let target = read_link(link.as_fd(), OsStr::new(""))?;
    Ok((target, ForeignLink::of(root, directory, &stat)?))
}

pub(super) fn read_link(directory: BorrowedFd<'_>, name: &OsStr) -> Result<PathBuf, Errno> {
    let text = retry(|| rustix::fs::readlinkat(directory, name, Vec::new()))?;
    Ok(PathBuf::from(OsString::from_vec(text.into_bytes())))
}

/// The open directories from the root to the current one, so that `..` returns to the parent that was passed.
struct Parents<'a> {
    root: BorrowedFd<'a>,
    inside: Vec<(OsString, OwnedFd)>,
    /// The links of other users that were passed.
    links: Vec<ForeignLink>,
    /// Whether one led into `/proc`. A user owns the directories of his processes, and can make their files and links seem to be root's.
    is_by_process: bool,
    /// Whether a part of the path [`is_served_by_user`].
    is_served: bool,
}

impl Parents<'_> {
    fn here(&self) -> BorrowedFd<'_> {
        self.inside
            .last()
            .map_or(self.root, |(_, directory)| directory.as_fd())
    }

    fn open(&self) -> Result<OwnedFd, Errno> {
        reopen(self.here(), ".")
    }

    /// Enters `name`, or returns the target if it is a link.
    fn enter(
        &mut self,
        name: OsString,
        is_by_user: bool,
        pass: &mut impl FnMut(BorrowedFd<'_>, &Stat),
    ) -> Result<Option<PathBuf>, Errno> {
        let (next, stat) = entry(self.here(), &name)?;
        pass(next.as_fd(), &stat);
        self.is_by_process |= is_by_user && is_of_process(next.as_fd());
        self.is_served |= is_served_by_user(self.root, next.as_fd(), &stat);
        match file_type(&stat) {
            FileType::Directory => {
                self.inside.push((name, next));
                Ok(None)
            },
            FileType::Symlink => {
                let foreign = ForeignLink::of(self.root, self.here(), &stat)?;
                self.links.extend(foreign);
                // An empty name reads the link behind the handle itself, so that no other process can replace it in between.
                read_link(next.as_fd(), OsStr::new("")).map(Some)
            },
            _ => Err(Errno::NOTDIR),
        }
    }
}

fn by_kernel(root: BorrowedFd<'_>, path: &Path, kind: OFlags) -> Result<OwnedFd, Errno> {
    // It may be that of a process, which only `descend` can tell.
    if path.iter().any(is_number) && acts_for_user() {
        return Err(Errno::AGAIN);
    }
    rustix::fs::openat2(
        root,
        path,
        OFlags::PATH | OFlags::CLOEXEC | kind,
        Mode::empty(),
        ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS,
    )
}

fn components(path: &Path) -> impl DoubleEndedIterator<Item = OsString> {
    path.components().filter_map(|component| match component {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some(OsString::from("..")),
        Component::CurDir | Component::Prefix(_) | Component::RootDir => None,
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::host::fs::Rights;

    fn tree() -> (tempfile::TempDir, OwnedFd) {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("a/b/c")).unwrap();
        fs::write(root.path().join("a/file"), "x").unwrap();
        for (target, name) in [
            ("/a/b", "absolute"),
            ("../../../../../../a", "a/above"),
            ("b/../b/c", "a/inside"),
            ("ring2", "ring1"),
            ("ring1", "ring2"),
            ("/etc", "host"),
            (&"a/../".repeat(200), "maze"),
        ] {
            symlink(target, root.path().join(name)).unwrap();
        }
        let handle = rustix::fs::open(root.path(), HANDLE, Mode::empty()).unwrap();
        (root, handle)
    }

    #[test]
    fn both_resolvers_agree_and_never_leave_the_root() {
        let (_root, handle) = tree();
        let cases = [
            ("/", Ok("/")),
            ("/a/./b", Ok("/a/b")),
            ("/absolute/c", Ok("/a/b/c")),
            ("/a/above/b", Ok("/a/b")),
            ("/a/inside", Ok("/a/b/c")),
            ("/../../../a/b/..", Ok("/a")),
            ("/absolute/..", Ok("/a")),
            ("/ring1/x", Err(Errno::LOOP)),
            ("/maze", Err(Errno::LOOP)),
            ("/host", Err(Errno::NOENT)),
            ("/../../etc", Err(Errno::NOENT)),
            ("/a/file", Err(Errno::NOTDIR)),
            ("/a/file/x", Err(Errno::NOTDIR)),
            ("/a/none/x", Err(Errno::NOENT)),
        ];
        for (path, want) in cases {
            let path = Path::new(path);
            let walked = walk(handle.as_fd(), path);
            let inode = |fd: OwnedFd| fstat(fd).unwrap().st_ino;
            let kernel = Resolver::Kernel.directory(handle.as_fd(), path).map(inode);
            let steps = Resolver::Steps.directory(handle.as_fd(), path).map(inode);
            assert_eq!(kernel, steps, "{}", path.display());
            assert_eq!(
                walked.map(|(_, real)| real),
                want.map(PathBuf::from),
                "{}",
                path.display()
            );
        }
    }

    #[test]
    fn no_user_leads_into_the_directory_of_a_process() {
        let root = rustix::fs::open("/", HANDLE, Mode::empty()).unwrap();
        let process = PathBuf::from(format!("/proc/{}", std::os::unix::process::parent_id()));
        let home = tempfile::tempdir().unwrap();
        let link = home.path().join("link");
        symlink(&process, &link).unwrap();
        std::os::unix::fs::lchown(&link, Some(1000), None).unwrap();
        assert_eq!(walk(root.as_fd(), &link).err(), Some(Errno::LOOP));
        for resolver in [Resolver::Kernel, Resolver::Steps] {
            let open = || resolver.directory(root.as_fd(), &process).err();
            // Root reads the flags and the mounts of processes there.
            assert_eq!(open(), None);
            assert_eq!(Rights::ANYBODY.act(open).unwrap(), Some(Errno::LOOP));
        }
    }

    #[test]
    fn this_kernel_has_openat2() {
        let (_root, handle) = tree();
        assert_eq!(Resolver::detect(handle.as_fd()), Resolver::Kernel);
    }
}

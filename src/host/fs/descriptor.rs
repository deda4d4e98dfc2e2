//! Reads and writes through open file descriptors, without a path that another process could change.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, Timespec, Timestamps};
use rustix::io::Errno;
use zeroize::Zeroizing;

use super::rights::{acts_for_user, refuse_processes};
use super::{StoreError, failed, retry};
use crate::node::location::{FileTime, Kind, Meta};

/// The extended attribute that holds the security label (`selinux(8)`).
pub(super) const LABEL: &str = "security.selinux";

/// Reads an open file; `None` if it has more than `limit` bytes. `hint` is the expected size.
///
/// Wipes the buffers that it outgrows, because the file may hold a private key.
pub(super) fn read_bounded(
    file: BorrowedFd<'_>,
    hint: u64,
    limit: u64,
) -> Result<Option<Zeroizing<Vec<u8>>>, Errno> {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let room = usize::try_from(hint).unwrap_or(usize::MAX).min(limit) + 1;
    let mut bytes = Zeroizing::new(Vec::with_capacity(room));
    loop {
        if bytes.len() == bytes.capacity() {
            let mut larger = Zeroizing::new(Vec::with_capacity(bytes.capacity() * 2 + 4096));
            larger.extend_from_slice(&bytes);
            bytes = larger;
        }
        let n = retry(|| rustix::io::read(file, rustix::buffer::spare_capacity(&mut *bytes)))?;
        if bytes.len() > limit {
            return Ok(None);
        }
        if n == 0 {
            return Ok(Some(bytes));
        }
    }
}

/// Opens a regular file or a directory for reading; fails on a link or a device. Leaves the access time alone where permitted. For a FIFO or
/// a socket, returns a handle that tells its type and cannot be read.
///
/// Opening a device can do something, such as start a watchdog. The owner of a FIFO can keep its lock in the kernel, for which `open` waits
/// despite `O_NONBLOCK` and SIGKILL. He can exchange the name at any time, so the file is opened through the handle that showed its type.
pub(super) fn open_noatime(
    directory: BorrowedFd<'_>,
    name: &OsStr,
    more: OFlags,
) -> Result<OwnedFd, Errno> {
    let by_name = |flags| open_name(directory, name, flags | more);
    if more.contains(OFlags::DIRECTORY) {
        return open_by(by_name);
    }
    let handle = retry(|| by_name(OFlags::PATH | OFlags::CLOEXEC))?;
    match file_type(&rustix::fs::fstat(&handle)?) {
        FileType::RegularFile | FileType::Directory => {},
        FileType::Symlink => return Err(Errno::LOOP),
        FileType::BlockDevice | FileType::CharacterDevice => return Err(Errno::NXIO),
        _ => return Ok(handle),
    }
    let again = format!("/proc/self/fd/{}", handle.as_raw_fd());
    open_by(
        |flags| match rustix::fs::open(&again, flags, Mode::empty()) {
            // A rescue system may lack /proc, or have it with `nosymfollow`.
            Err(Errno::NOENT | Errno::LOOP) => by_name(flags),
            other => other,
        },
    )
}

/// As [`open_noatime`], for a name that `stat` has shown to be a regular file's. Faster if only root can exchange it.
pub(super) fn open_regular(directory: BorrowedFd<'_>, name: &OsStr) -> Result<OwnedFd, Errno> {
    let above = rustix::fs::fstat(directory)?;
    // The bits of the group also stand for all that an ACL allows.
    if above.st_uid != 0 || above.st_mode & 0o022 != 0 {
        return open_noatime(directory, name, OFlags::empty());
    }
    open_by(|flags| open_name(directory, name, flags))
}

fn open_name(directory: BorrowedFd<'_>, name: &OsStr, flags: OFlags) -> Result<OwnedFd, Errno> {
    rustix::fs::openat(directory, name, flags | OFlags::NOFOLLOW, Mode::empty())
}

fn open_by(open: impl Fn(OFlags) -> Result<OwnedFd, Errno>) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOCTTY;
    let file = match retry(|| open(flags | OFlags::NOATIME)) {
        // Only the owner and root may use `O_NOATIME`.
        Err(Errno::PERM) => retry(|| open(flags)),
        other => other,
    }?;
    refuse_processes(file.as_fd())?;
    Ok(file)
}

pub(super) fn meta(
    stat: &Stat,
    label: Option<String>,
    attributes: BTreeMap<String, String>,
) -> Meta {
    Meta {
        mode: stat.st_mode & 0o7777,
        uid: stat.st_uid,
        gid: stat.st_gid,
        label,
        attributes,
        atime: time(stat.st_atime, stat.st_atime_nsec),
        mtime: time(stat.st_mtime, stat.st_mtime_nsec),
    }
}

/// Converts the fields of `stat`, whose types differ between architectures.
pub(super) fn time(seconds: impl Into<i64>, nanos: impl TryInto<u32>) -> FileTime {
    FileTime {
        seconds: seconds.into(),
        nanos: nanos.try_into().unwrap_or(0),
    }
}

/// The security label of an open file or directory; `None` if the file system has none.
pub(super) fn label_of(file: BorrowedFd<'_>) -> Option<String> {
    let mut text = [0u8; 512];
    let n = rustix::fs::fgetxattr(file, LABEL, &mut text[..]).ok()?;
    label_text(&text[..n])
}

/// The security label of a link, read by path because a link has no readable file descriptor.
pub(super) fn label_of_link(directory: BorrowedFd<'_>, name: &OsStr) -> Option<String> {
    let mut text = [0u8; 512];
    let n = rustix::fs::lgetxattr(by_proc(directory, name), LABEL, &mut text[..]).ok()?;
    label_text(&text[..n])
}

/// A path on this host to `name` in an open directory, for system calls that take no directory.
pub(super) fn by_proc(directory: BorrowedFd<'_>, name: &OsStr) -> PathBuf {
    Path::new("/proc/self/fd")
        .join(directory.as_raw_fd().to_string())
        .join(name)
}

pub(super) fn file_type(stat: &Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

pub(super) fn size(stat: &Stat) -> u64 {
    u64::try_from(stat.st_size).unwrap_or(0)
}

fn label_text(text: &[u8]) -> Option<String> {
    let text = text.strip_suffix(b"\0").unwrap_or(text);
    String::from_utf8(text.to_vec()).ok()
}

/// Syncs the entries of a directory. `path`, the directory or a file in it, is for the message.
pub(super) fn sync_directory(directory: BorrowedFd<'_>, path: &Path) -> Result<(), StoreError> {
    // An `O_PATH` handle cannot be synced.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let open = retry(|| rustix::fs::openat(directory, ".", flags, Mode::empty()));
    open.and_then(|open| retry(|| rustix::fs::fsync(&open)))
        .map_err(failed!(Sync, path))
}

pub(super) fn write_all(file: BorrowedFd<'_>, mut bytes: &[u8]) -> Result<(), Errno> {
    while !bytes.is_empty() {
        let n = retry(|| rustix::io::write(file, bytes))?;
        if n == 0 {
            return Err(Errno::IO);
        }
        bytes = &bytes[n..];
    }
    Ok(())
}

pub(super) fn timestamps(atime: FileTime, mtime: FileTime) -> Timestamps {
    let convert = |t: FileTime| Timespec {
        tv_sec: t.seconds,
        tv_nsec: t.nanos.into(),
    };
    Timestamps {
        last_access: convert(atime),
        last_modification: convert(mtime),
    }
}

/// How many entries of one directory are listed.
const MAX_ENTRIES: usize = 200_000;

/// How many entries are listed with the rights of a user, who can make any number of them.
const MAX_OF_USER: usize = 1000;

pub(super) fn entries(open: &OwnedFd, path: &Path) -> Result<Vec<(OsString, Kind)>, StoreError> {
    let mut found = Vec::new();
    let is_for_user = acts_for_user();
    for entry in Dir::read_from(open).map_err(failed!(List, path))? {
        let entry = entry.map_err(failed!(List, path))?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name == "." || name == ".." {
            continue;
        }
        if is_for_user && found.len() == MAX_OF_USER {
            break;
        }
        if found.len() == MAX_ENTRIES {
            return Err(StoreError::TooMany {
                path: path.to_path_buf(),
                limit: MAX_ENTRIES,
            });
        }
        let kind = match entry.file_type() {
            // Some file systems do not report the type. Skip a name that was removed since.
            FileType::Unknown => match rustix::fs::statat(open, name, AtFlags::SYMLINK_NOFOLLOW) {
                Ok(stat) => file_type(&stat),
                Err(Errno::NOENT) => continue,
                Err(error) => return Err(failed!(List, path)(error)),
            },
            known => known,
        };
        found.push((name.to_owned(), kind_of(kind)));
    }
    found.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    Ok(found)
}

pub(super) fn kind_of(kind: FileType) -> Kind {
    match kind {
        FileType::Directory => Kind::Directory,
        FileType::RegularFile => Kind::File,
        FileType::Symlink => Kind::Link,
        _ => Kind::Special,
    }
}

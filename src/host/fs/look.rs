//! Reads files, links and directories without blocking and without changing access times.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Dir, FileType, OFlags, Stat};
use rustix::io::Errno;

use super::attributes;
use super::descriptor::{
    file_type, label_of, label_of_link, meta, open_noatime, open_regular, read_bounded, size,
};
use super::walk::{self, ESCAPES, read_link};
use super::{StoreError, failed};
use crate::node::location::{Blob, Observed, Place, Version};
use crate::pki::digest::Digest;
use crate::pki::name::{Shown as _, printable};

pub(super) const LOOP: &str = "is a loop of symbolic links";

/// A name in an open directory, after following the links that the [`Place`] says to follow.
pub(super) struct DirEntry {
    pub(super) directory: OwnedFd,
    /// A link only for a [`Place::Entry`].
    pub(super) name: OsString,
    /// The path on the node, for messages. Its directories may be links.
    pub(super) path: PathBuf,
    /// `None` if nothing has this name.
    pub(super) stat: Option<Stat>,
}

impl DirEntry {
    /// Opens the name once more. Fails if a user has mounted something else there since it was checked.
    pub(super) fn open(
        &self,
        by: impl FnOnce(BorrowedFd<'_>, &OsStr) -> Result<OwnedFd, Errno>,
    ) -> Result<(OwnedFd, Stat), Errno> {
        let seen = self.stat.ok_or(Errno::NOENT)?;
        let opened = by(self.directory.as_fd(), &self.name)?;
        let stat = rustix::fs::fstat(&opened)?;
        let is_checked = seen.st_dev == stat.st_dev;
        is_checked.then_some((opened, stat)).ok_or(ESCAPES)
    }
}

pub(super) fn read(entry: &DirEntry, limit: u64) -> Result<Observed<(Version, Blob)>, StoreError> {
    let Some(stat) = &entry.stat else {
        return Ok(Observed::Absent);
    };
    let result = match file_type(stat) {
        FileType::RegularFile if size(stat) > limit => Ok(Observed::Unknown(too_large(limit))),
        FileType::RegularFile => read_file(entry, limit),
        FileType::Symlink => read_link_at(entry),
        FileType::Directory => read_directory(entry),
        other => Ok(Observed::Unknown(describe(other).to_owned())),
    };
    match result {
        Ok(seen) => Ok(seen),
        // Removed since `stat`.
        Err(Errno::NOENT) => Ok(Observed::Absent),
        Err(error) => observed_error(error, &Place::Entry(entry.path.clone()), None),
    }
}

fn read_file(entry: &DirEntry, limit: u64) -> Result<Observed<(Version, Blob)>, Errno> {
    let (file, stat) = entry.open(open_regular)?;
    if file_type(&stat) != FileType::RegularFile {
        return Ok(Observed::Unknown(describe(file_type(&stat)).to_owned()));
    }
    let Some(bytes) = read_bounded(file.as_fd(), size(&stat), limit)? else {
        return Ok(Observed::Unknown(too_large(limit)));
    };
    let version = Version {
        sha256: Digest::of(&bytes),
        size: bytes.len() as u64,
        link: None,
        directory: false,
        meta: meta(
            &stat,
            label_of(file.as_fd()),
            attributes::read(file.as_fd())?,
        ),
    };
    Ok(Observed::Present((version, Blob::File(bytes))))
}

/// Reads an empty directory, which can be replaced and restored like a file. Any other directory is `Unknown`.
fn read_directory(entry: &DirEntry) -> Result<Observed<(Version, Blob)>, Errno> {
    let (directory, stat) = entry.open(|at, name| open_noatime(at, name, OFlags::DIRECTORY))?;
    for entry in Dir::read_from(&directory)? {
        let entry = entry?;
        if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
            return Ok(Observed::Unknown(describe(FileType::Directory).to_owned()));
        }
    }
    let blob = Blob::EmptyDirectory;
    let version = Version {
        sha256: blob.digest(),
        size: 0,
        link: None,
        directory: true,
        meta: meta(
            &stat,
            label_of(directory.as_fd()),
            attributes::read(directory.as_fd())?,
        ),
    };
    Ok(Observed::Present((version, blob)))
}

fn read_link_at(entry: &DirEntry) -> Result<Observed<(Version, Blob)>, Errno> {
    // Owner and target come from one handle, because the name may be exchanged at any time.
    let (link, stat) = entry.open(|at, name| Ok(walk::entry(at, name)?.0))?;
    let target = read_link(link.as_fd(), "".as_ref())?;
    let blob = Blob::Link(target.clone());
    let version = Version {
        sha256: blob.digest(),
        size: target.as_os_str().len() as u64,
        link: Some(target),
        directory: false,
        meta: meta(
            &stat,
            label_of_link(entry.directory.as_fd(), &entry.name),
            BTreeMap::new(),
        ),
    };
    Ok(Observed::Present((version, blob)))
}

/// Maps an error of reading `at` to `Absent`, `Unknown` or a [`StoreError`]. `last` is the target of the last link that was
/// followed.
pub(super) fn observed_error<T>(
    error: Errno,
    at: &Place,
    last: Option<&Path>,
) -> Result<Observed<T>, StoreError> {
    let why = match (error, last) {
        (Errno::NOENT, None) => return Ok(Observed::Absent),
        (Errno::NOENT, Some(target)) => {
            format!(
                "is a symbolic link to {}, which does not exist",
                printable(&target.shown())
            )
        },
        (Errno::ACCESS | Errno::PERM, _) => "permission denied".to_owned(),
        (ESCAPES, _) => {
            "is behind a link of another user, or in his directory, that leads out of his directories; or he has mounted it".to_owned()
        },
        (Errno::LOOP, _) => LOOP.to_owned(),
        (Errno::NOTDIR, _) => "lies below something that is not a directory".to_owned(),
        (Errno::NAMETOOLONG, _) => "has a name that is too long".to_owned(),
        (Errno::TOOBIG, _) => "has extended attributes that are too large".to_owned(),
        (Errno::AGAIN, _) => "cannot be read without blocking".to_owned(),
        _ => return Err(failed!(Read, at.path())(error)),
    };
    Ok(Observed::Unknown(why))
}

fn describe(kind: FileType) -> &'static str {
    match kind {
        FileType::Directory => "is a directory",
        FileType::Fifo => "is a FIFO",
        FileType::Socket => "is a socket",
        FileType::BlockDevice => "is a block device",
        FileType::CharacterDevice => "is a character device",
        FileType::RegularFile => "is a regular file",
        FileType::Symlink => "is a symbolic link",
        FileType::Unknown => "is of an unknown kind",
    }
}

/// Why a file is not read, as a predicate.
pub fn too_large(limit: u64) -> String {
    match limit >> 20 {
        0 => format!("is larger than {} KiB", limit >> 10),
        mebibytes => format!("is larger than {mebibytes} MiB"),
    }
}

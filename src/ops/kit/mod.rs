//! Builds a kit: a directory, such as a USB drive, with everything that a rescue needs. The same inputs give the same bytes.
//!
//! The checksum list is written first as `SHA256SUMS.unfinished` and renamed last, so an interrupted kit can be recognised. FAT
//! must be able to store the kit: no links, one level of directories, no two names that differ only in case.

mod collection;
mod contents;
mod list;
pub mod verify;

use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::host::fs::{Destination, Disk, RunDir, StoreError, absolute};
use crate::pki::digest::Digest;
use crate::pki::file_signature::{self, AuditKey, Signatures};
use crate::pki::name::Shown as _;
use crate::pki::utc::Utc;

pub use contents::contents;
use list::List;

pub const SUMS: &str = "SHA256SUMS";
/// The name of the list while the kit is being written.
const UNFINISHED: &str = "SHA256SUMS.unfinished";
pub const BINARY: &str = "rescue-kit";
const MANUAL: &str = "rescue-kit.md";

pub struct File {
    /// The path in the kit, with at most one directory.
    pub name: String,
    bytes: Vec<u8>,
    sha256: Digest,
    /// Whether the file is executable.
    pub runs: bool,
}

impl File {
    pub fn new(name: impl Into<String>, bytes: impl Into<Vec<u8>>) -> Self {
        let bytes = bytes.into();
        Self {
            name: name.into(),
            sha256: Digest::of(&bytes),
            bytes,
            runs: false,
        }
    }

    /// An executable file.
    pub fn program(name: impl Into<String>, bytes: impl Into<Vec<u8>>) -> Self {
        Self {
            runs: true,
            ..Self::new(name, bytes)
        }
    }
}

/// What to do with a kit that already exists.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ExistingKit {
    /// Refuse to build.
    Kept,
    /// Replace the kit's files and keep all others.
    Replaced,
}

#[derive(Clone, Debug, Serialize)]
pub struct Built {
    pub path: PathBuf,
    /// The names of all files, sorted.
    pub files: Vec<String>,
    /// The total size in bytes.
    pub bytes: u64,
    /// The fingerprint of the signing key, if the kit is signed.
    pub signer: Option<String>,
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KitError {
    /// The program needs the shared libraries of the machine that it runs on.
    #[error("this rescue-kit is not a static binary, so it may not start on another machine")]
    Dynamic,
    /// Replacing a kit failed half-way.
    #[error("{} is half replaced", .path.shown())]
    Half { path: PathBuf, source: StoreError },
    /// The directory already has a kit.
    #[error("{} already has a kit", .0.shown())]
    Kit(PathBuf),
    #[error("{} has no kit: there is no SHA256SUMS in it", .0.shown())]
    NoKit(PathBuf),
    /// The directory has other files.
    #[error("{} has other files and no kit", .0.shown())]
    Others(PathBuf),
    #[error("{} has {free} bytes free, and a kit needs {needed}", path.shown())]
    Space {
        path: PathBuf,
        free: u64,
        needed: u64,
    },
    /// Failed before anything was written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Writing failed, and the written files were deleted.
    #[error("the kit could not be written; the written files were deleted")]
    Undone(#[source] StoreError),
    /// Writing failed, and the written files could not be deleted.
    #[error("the kit could not be written, and the written files could not be deleted from {}", path.shown())]
    Left { path: PathBuf, source: StoreError },
}

/// Builds a kit from `files` and [`contents()`] in a directory that is absent, empty, or has a kit that `former` allows to
/// replace. All files get the modification time `at`.
pub fn build(
    out: &Path,
    files: Vec<File>,
    key: Option<&AuditKey>,
    at: Utc,
    former: ExistingKit,
) -> Result<Built, KitError> {
    let kit = Kit::new(files, key);
    let out = absolute(out);
    refuse_full_disk(&out, kit.bytes())?;
    let to = Destination::make(&out, 0o755)?;
    let old = match claim(&to.dir, former) {
        Ok(old) => old,
        Err(error) => {
            to.unmake()?;
            return Err(error);
        },
    };
    match kit.write(&to.dir, old.as_deref(), at) {
        Ok(()) => Ok(kit.built(out)),
        Err(source) if old.is_some() => Err(KitError::Half { path: out, source }),
        Err(source) => Err(match clear(to, &kit) {
            Ok(()) => KitError::Undone(source),
            Err(_) => KitError::Left { path: out, source },
        }),
    }
}

/// Refuses a program that starts only where its shared libraries are.
pub fn refuse_dynamic(files: &[File]) -> Result<(), KitError> {
    let mut programs = files.iter().filter(|file| file.runs);
    if programs.any(|program| needs_loader(&program.bytes)) {
        return Err(KitError::Dynamic);
    }
    Ok(())
}

/// Whether an ELF program names a dynamic loader: it has a program header of type `PT_INTERP` (`elf(5)`). Reads 64-bit files,
/// whose numbers begin with the lowest byte.
fn needs_loader(program: &[u8]) -> bool {
    const PT_INTERP: u64 = 3;
    let number = |at: usize, length: usize| -> Option<u64> {
        let bytes = program.get(at..at.checked_add(length)?)?;
        let digits = bytes.iter().rev();
        Some(digits.fold(0, |sum, byte| (sum << 8) | u64::from(*byte)))
    };
    let interpreted = || {
        let first = usize::try_from(number(0x20, 8)?).ok()?;
        let (size, count) = (number(0x36, 2)?, number(0x38, 2)?);
        let size = usize::try_from(size).ok()?;
        let mut headers = (0..usize::try_from(count).ok()?).map(|index| first + index * size);
        Some(headers.any(|header| number(header, 4) == Some(PT_INTERP)))
    };
    program.starts_with(b"\x7fELF\x02\x01") && interpreted().unwrap_or(false)
}

/// The names of the files that [`build`] would write, sorted.
pub fn names(files: Vec<File>, key: Option<&AuditKey>) -> Vec<String> {
    Kit::new(files, key).built(PathBuf::new()).files
}

fn refuse_full_disk(out: &Path, needed: u64) -> Result<(), KitError> {
    let disk = Disk::open(Path::new("/"))?;
    disk.writable(out)?;
    let free = disk.free_bytes(out)?;
    if free < needed {
        let path = out.to_path_buf();
        return Err(KitError::Space { path, free, needed });
    }
    Ok(())
}

/// Checks that a kit can be built in a directory. Returns the files of the kit that it replaces.
fn claim(dir: &RunDir, former: ExistingKit) -> Result<Option<Vec<String>>, KitError> {
    // With a list of his own, another user of a shared directory could have any file replaced.
    if dir.is_of_others(SUMS)? || dir.is_of_others(UNFINISHED)? {
        return Err(KitError::Others(dir.path()));
    }
    match List::of(dir)? {
        Some(_) if former == ExistingKit::Kept => Err(KitError::Kit(dir.path())),
        Some(list) => {
            // The list may come from anyone, and other files may have these names by now.
            let rights = Disk::open(Path::new("/"))?.rights_in(&dir.path())?;
            let mut left = verify::LIMIT;
            let is_its = |line: &(Digest, String)| {
                let fault = rights.act(|| verify::fault(dir, Some(line), &mut left));
                matches!(fault, Ok(None))
            };
            let own = list.lines.into_iter().flatten().filter(is_its);
            Ok(Some(own.map(|(_, name)| name).collect()))
        },
        // A build that was interrupted at its start leaves only this temporary file, and ext4 always has `lost+found`.
        None if dir
            .list("")?
            .iter()
            .all(|name| name == "lost+found" || *name == format!(".{UNFINISHED}.new")) =>
        {
            Ok(None)
        },
        None => Err(KitError::Others(dir.path())),
    }
}

/// Deletes the files of a kit, and the directories that were created for it. Nothing else.
fn clear(to: Destination, kit: &Kit) -> Result<(), StoreError> {
    to.dir.remove_interrupted("")?;
    let mut files = kit.all().map(|file| file.name.as_str());
    files.try_for_each(|name| to.dir.remove_file(name))?;
    to.dir.remove_file(SUMS)?;
    to.dir.remove_file(UNFINISHED)?;
    let directories = list::directories(&kit.files);
    let mut directories = directories.iter().rev();
    directories.try_for_each(|name| to.dir.remove_empty(name))?;
    to.unmake()
}

/// Only these are deleted of a former kit: a forged list can name the operator's backups, profiles and inventories, too.
fn is_man_page(name: &str) -> bool {
    let path = Path::new(name);
    path.parent() == Some(Path::new("man")) && path.extension().is_some_and(|end| end == "1")
}

struct Kit {
    files: Vec<File>,
    sums: String,
    signer: Option<String>,
    signatures: Vec<File>,
}

impl Kit {
    fn new(mut files: Vec<File>, key: Option<&AuditKey>) -> Self {
        files.extend(contents());
        files.sort_by(|a, b| a.name.cmp(&b.name));
        let sums = list::text(&files);
        let signed = key.map(|key| Signatures::over(&sums, key));
        Self {
            files,
            sums,
            signer: signed.as_ref().map(|signed| signed.fingerprint.clone()),
            signatures: signed
                .into_iter()
                .flat_map(Signatures::files)
                .map(|(name, bytes)| File::new(name, bytes))
                .collect(),
        }
    }

    fn all(&self) -> impl Iterator<Item = &File> {
        self.files.iter().chain(&self.signatures)
    }

    /// The space that the kit needs, including both names of the list and some room for directories.
    fn bytes(&self) -> u64 {
        let all: usize = self.all().map(|file| file.bytes.len()).sum();
        (all + 2 * self.sums.len() + (64 << 10)) as u64
    }

    fn write(&self, dir: &RunDir, old: Option<&[String]>, at: Utc) -> Result<(), StoreError> {
        dir.write(UNFINISHED, self.sums.as_bytes())?;
        let kept: Vec<&str> = self.all().map(|file| file.name.as_str()).collect();
        let obsolete = old.into_iter().flatten().map(String::as_str);
        if old.is_some() && self.signatures.is_empty() {
            file_signature::FILES
                .iter()
                .try_for_each(|name| dir.remove_file(name))?;
        }
        // Another user of the directory may have written the list, and lead its names to files that he cannot delete.
        let rights = Disk::open(Path::new("/"))?.rights_in(&dir.path())?;
        for name in obsolete.filter(|name| !kept.contains(name) && is_man_page(name)) {
            rights.act(|| dir.remove_file(name)).flatten()?;
        }
        let directories = list::directories(&self.files);
        directories
            .iter()
            .try_for_each(|name| dir.make_public(name))?;
        for file in self.all() {
            let mode = if file.runs { 0o755 } else { 0o644 };
            dir.write_dated(&file.name, &file.bytes, mode, at)?;
        }
        dir.write_dated(SUMS, self.sums.as_bytes(), 0o644, at)?;
        dir.remove_file(UNFINISHED)?;
        let mut all = directories.into_iter().chain([""]);
        all.try_for_each(|name| dir.date(name, at))?;
        dir.sync_all()
    }

    fn built(&self, path: PathBuf) -> Built {
        let mut files: Vec<String> = self.all().map(|file| file.name.clone()).collect();
        files.push(SUMS.to_owned());
        files.sort();
        Built {
            path,
            bytes: self.all().map(|file| file.bytes.len() as u64).sum::<u64>()
                + self.sums.len() as u64,
            files,
            signer: self.signer.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_kit_takes_only_its_own_files_away() {
        let dir = tempfile::tempdir().unwrap();
        let kit = Kit::new(vec![File::new("rescue-kit", "program")], None);
        let to = Destination::make(dir.path(), 0o755).unwrap();
        let stick = to.dir.clone();
        kit.write(&stick, None, Utc::from_unix(0)).unwrap();
        std::fs::write(dir.path().join("letter.txt"), "").unwrap();
        clear(to, &kit).unwrap();
        assert_eq!(stick.list("").unwrap(), ["letter.txt"]);
    }
}

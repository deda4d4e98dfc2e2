//! Writes several new files of which, after an error or a crash, either all are there or none.

use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, RenameFlags};
use rustix::io::Errno;
use rustix::process::geteuid;

use super::descriptor::sync_directory;
use super::rundir::{Missing, OWNER, RunDir};
use super::{Destination, Disk, Rights, StoreError, failed, retry};
use crate::host::removable::Medium;
use crate::pki::pem;

/// Holds the files until all of them are written.
const STAGE: &str = ".rescue-kit.new";

/// The names of all files. It exists in [`STAGE`] only while they are moved out.
const LIST: &str = ".list";

/// The list until the files are synced. It is synced with them, which saves a commit of the file system.
const DRAFT: &str = ".draft";

/// A new file: its name and its content.
pub type NewFile<'a> = (&'a str, &'a [u8]);

/// Who can read new files.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Readers {
    /// All, if no other user can replace the files.
    All,
    Owner,
    /// The owner, if no other user can replace the files.
    OwnerAlone,
}

/// Writes new files into a directory of this host, and creates the directory if it is missing. Replaces no file.
///
/// After a crash, the next call in the same directory removes what was written, or completes it if a part is in place.
pub fn write_together(
    directory: &Path,
    files: &[NewFile],
    readers: Readers,
) -> Result<(), StoreError> {
    let mode = match readers {
        Readers::All => 0o755,
        Readers::Owner | Readers::OwnerAlone => 0o700,
    };
    let to = Destination::make(directory, mode)?;
    let write = || {
        if readers != Readers::Owner {
            Disk::open(Path::new("/"))?.refuse_others_in(&to.dir.path())?;
        }
        // A user may have mounted another disk there since the path was checked.
        let has_key = || files.iter().any(|(_, bytes)| pem::key_lines(bytes) > 0);
        if to.dir.medium().is_some() && has_key() {
            let why = "is on a disk that others may read, such as a stick, a share or FAT, and gets no private key".to_owned();
            return Err(StoreError::Refused {
                path: to.dir.path(),
                why,
            });
        }
        to.dir
            .complete(|_, left| files.iter().any(|(name, _)| *name == left))?;
        for (name, _) in files {
            if to.dir.exists(name)? {
                let path = to.dir.path().join(name);
                return Err(StoreError::Exists { path });
            }
        }
        to.dir.write_new(files, readers)
    };
    let written = write();
    if written.is_err() {
        to.unmake()?;
    }
    written
}

/// Ends what an interrupted [`write_together`] left in a directory of this host: completes it, or removes it. Refuses other
/// files than the expected ones, which `is_expected` gets with the directory that hides them.
pub fn complete_together(
    directory: &Path,
    is_expected: impl Fn(&RunDir, &str) -> bool,
) -> Result<(), StoreError> {
    if directory.is_dir() {
        RunDir::on_host(directory)?.complete(is_expected)?;
    }
    Ok(())
}

impl RunDir {
    fn write_new(&self, files: &[NewFile], readers: Readers) -> Result<(), StoreError> {
        let stage = self.make_stage()?;
        let mode = match readers {
            Readers::All => OWNER | Mode::RGRP | Mode::ROTH,
            Readers::Owner | Readers::OwnerAlone => OWNER,
        };
        let mut moved = Vec::new();
        let mut write = || {
            for (name, bytes) in files {
                stage.put_unsynced(name, bytes, mode)?;
            }
            // One rename needs no list.
            if let [(name, _)] = files {
                stage.sync_file(name)?;
                self.take(&stage, name)?;
                moved.push((*name).to_owned());
            } else {
                let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
                stage.write_unsynced(DRAFT, names.join("\n").as_bytes())?;
                stage.sync()?;
                self.sync_names()?;
                stage.take_as(LIST, &stage, DRAFT)?;
                stage.sync_names()?;
                self.put_in_place(&stage, &mut moved)?;
            }
            self.remove_empty(STAGE)
        };
        let written = write();
        if written.is_err() {
            // Without the list, the next call removes what is left here.
            stage.remove_file(LIST)?;
            // A disk that cannot sync may still delete, and no key should stay: try all.
            let mut removed = vec![stage.remove_file(DRAFT)];
            removed.extend(moved.iter().map(|name| self.remove_file(name)));
            removed.extend(files.iter().map(|(name, _)| stage.remove_file(name)));
            removed.push(self.remove_empty(STAGE));
            removed.into_iter().collect::<Result<(), _>>()?;
        }
        written
    }

    /// Makes the directory and opens it. Another user of this directory may rename it, and give its name to a directory of root's.
    fn make_stage(&self) -> Result<Self, StoreError> {
        let path = self.path().join(STAGE);
        let own = self.open_directory("").map_err(failed!(Open, path))?;
        // Fails if another process has made it since `complete`.
        retry(|| rustix::fs::mkdirat(&own, STAGE, Mode::RWXU))
            .map_err(failed!(MakeDirectory, path))?;
        let opened = self.open_stage(path);
        if opened.is_err() {
            self.remove_empty(STAGE)?;
        }
        opened
    }

    fn open_stage(&self, path: PathBuf) -> Result<Self, StoreError> {
        let stage = self.inside(STAGE)?;
        let is_ours = |stage: &Self| {
            let (inner, outer) = (stage.open_directory("")?, self.open_directory("")?);
            let owner = rustix::fs::fstat(&inner)?.st_uid;
            // A desktop mounts a stick so that all files belong to its user.
            Ok(owner == geteuid().as_raw()
                || owner == rustix::fs::fstat(&outer)?.st_uid
                    && Medium::of(outer.as_fd()).is_some())
        };
        match stage {
            Some(stage)
                if is_ours(&stage).map_err(failed!(Open, path))?
                    && stage.list_all("")?.is_empty() =>
            {
                Ok(stage)
            },
            _ => Err(StoreError::Exists { path }),
        }
    }

    /// Ends what an interrupted call left. Where others can make files, it may be something else that was given this name, such as a
    /// private directory of root's, so it is refused. So are files that the caller does not expect: they may have come hidden in a copy.
    fn complete(&self, is_expected: impl Fn(&Self, &str) -> bool) -> Result<(), StoreError> {
        let path = self.path().join(STAGE);
        let own = self.open_directory("").map_err(failed!(Open, path))?;
        let stat = rustix::fs::fstat(&own).map_err(failed!(Open, path))?;
        let writer = Rights::writer(own.as_fd(), &stat, geteuid().as_raw());
        if !self.exists(STAGE)? {
            return Ok(());
        }
        if writer != Rights::Own {
            return Err(StoreError::Exists { path });
        }
        if let Some(stage) = self.inside(STAGE)? {
            let list = stage.read(LIST)?.unwrap_or_default();
            let (list, mut seen) = (String::from_utf8_lossy(&list), BTreeSet::new());
            let is_right = |name| seen.insert(name) && is_expected(&stage, name);
            if !list.lines().all(is_right) {
                return Err(StoreError::Exists { path });
            }
            // If no file was moved, nobody relies on them; and a copy from a stick can hide any.
            let is_moved = |name| {
                matches!(
                    (stage.exists(name), self.exists(name)),
                    (Ok(false), Ok(true))
                )
            };
            if !list.lines().any(is_moved) {
                stage.remove_file(LIST)?;
            }
            self.put_in_place(&stage, &mut Vec::new())?;
        }
        self.remove_tree(STAGE)
    }

    /// Moves the files out of `stage` if all of them are there. Adds the names of those that it moved.
    fn put_in_place(&self, stage: &Self, moved: &mut Vec<String>) -> Result<(), StoreError> {
        let list = stage.read(LIST)?.unwrap_or_default();
        for name in String::from_utf8_lossy(&list).lines() {
            if stage.exists(name)? {
                self.take(stage, name)?;
                moved.push(name.to_owned());
            }
        }
        if !list.is_empty() {
            self.sync_names()?;
        }
        stage.remove_unsynced(LIST)
    }

    fn sync_names(&self) -> Result<(), StoreError> {
        let directory = self.open_directory("");
        let directory = directory.map_err(failed!(Sync, self.path()))?;
        sync_directory(directory.as_fd(), &self.path())
    }

    /// Moves a file out of `stage`. Fails if another process has made a file with this name: its content could be anything.
    fn take(&self, stage: &Self, name: &str) -> Result<(), StoreError> {
        self.take_as(name, stage, name)
    }

    fn take_as(&self, name: &str, stage: &Self, former: &str) -> Result<(), StoreError> {
        let (from, to) = (
            stage.entry(former, Missing::Error)?,
            self.entry(name, Missing::Error)?,
        );
        let (old, new) = (from.directory(), to.directory());
        let path = self.path().join(name);
        let flags = RenameFlags::NOREPLACE;
        match retry(|| rustix::fs::renameat_with(old, from.name, new, to.name, flags)) {
            Err(Errno::EXIST) => Err(StoreError::Exists { path }),
            // The file system does not have the flag.
            Err(Errno::INVAL | Errno::NOSYS) if !self.exists(name)? => {
                retry(|| rustix::fs::renameat(old, from.name, new, to.name))
                    .map_err(failed!(Write, path))
            },
            other => other.map_err(failed!(Write, path)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_that_appears_meanwhile_is_neither_replaced_nor_taken_for_ours() {
        let place = tempfile::tempdir().unwrap();
        let at = |name: &str| place.path().join(name);
        fs::create_dir(at(STAGE)).unwrap();
        for (name, text) in [
            (".rescue-kit.new/ca.crt", "ours"),
            (".rescue-kit.new/.list", "ca.crt"),
            ("ca.crt", "theirs"),
        ] {
            fs::write(at(name), text).unwrap();
        }
        let other = write_together(place.path(), &[("other", b"x")], Readers::Owner);
        assert!(matches!(other, Err(StoreError::Exists { path }) if path == at(STAGE)));
        let new = [("ca.crt", &b"x"[..])];
        let written = write_together(place.path(), &new, Readers::Owner);
        assert!(matches!(written, Err(StoreError::Exists { path }) if path == at("ca.crt")));
        assert_eq!(fs::read(at("ca.crt")).unwrap(), b"theirs");
    }

    #[test]
    fn hidden_files_of_which_none_was_moved_are_removed() {
        let place = tempfile::tempdir().unwrap();
        let stage = place.path().join(STAGE);
        fs::create_dir(&stage).unwrap();
        for (name, text) in [("a", "planted"), ("b", "planted"), (LIST, "a\nb\nc")] {
            fs::write(stage.join(name), text).unwrap();
        }
        write_together(
            place.path(),
            &[("a", b"new"), ("b", b"new"), ("c", b"new")],
            Readers::Owner,
        )
        .unwrap();
        assert_eq!(fs::read(place.path().join("a")).unwrap(), b"new");
    }

    #[test]
    fn a_list_that_repeats_a_name_is_refused_at_once() {
        let place = tempfile::tempdir().unwrap();
        fs::create_dir(place.path().join(STAGE)).unwrap();
        fs::write(place.path().join(STAGE).join(LIST), "a\n".repeat(1000)).unwrap();
        let asked = std::cell::Cell::new(0);
        let done = complete_together(place.path(), |_, _| asked.replace(asked.get() + 1) < 1000);
        assert!(matches!(done, Err(StoreError::Exists { .. })));
        assert_eq!(asked.get(), 1);
    }

    #[test]
    fn where_others_can_make_files_nothing_is_deleted() {
        let place = tempfile::tempdir().unwrap();
        let private = place.path().join(STAGE);
        fs::create_dir(&private).unwrap();
        fs::write(private.join("key"), "").unwrap();
        fs::set_permissions(place.path(), fs::Permissions::from_mode(0o1777)).unwrap();
        let written = write_together(place.path(), &[("new", b"x")], Readers::Owner);
        assert!(matches!(written, Err(StoreError::Exists { .. })));
        assert!(private.join("key").exists());
    }
}

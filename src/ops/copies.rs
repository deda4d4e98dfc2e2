//! Writes backups that leave the node, encrypted if the operator named readers, and copies of etcd's data. Each copy is read back,
//! decrypted and compared before it counts.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::apply::backup::{AuthorityKeys, Backup};
use crate::host::encryption::{EncryptionError, Keys, Readers};
use crate::host::etcd::EtcdError;
use crate::host::fs::rights::NOBODY;
use crate::host::fs::{RunDir, StoreError};
use crate::host::removable::Medium;
use crate::node::inventory::Inventory;
use crate::node::location::Kind;
use crate::observe::clients::{Access, ClientError};
use crate::ops::failure::RescueError;
use crate::ops::origin;
use crate::ops::target::Target;
use crate::pki::digest::{Digest, DigestWriter};

/// How long etcd may pause while it sends a snapshot.
const PATIENCE: Duration = Duration::from_secs(30);

/// The space that a copy of etcd's data leaves free, in bytes.
const HEADROOM: u64 = 1 << 30;

/// A directory outside of the node's state, such as a USB drive.
#[derive(Clone, Copy)]
pub struct Elsewhere<'a> {
    pub directory: &'a Path,
    /// Who can decrypt the copies; without them, a backup has no key of a CA or for tokens.
    pub readers: Option<&'a Readers>,
}

impl Elsewhere<'_> {
    fn open(&self) -> Result<RunDir, RescueError> {
        let opened = RunDir::on_host(self.directory);
        let opened = opened.map_err(|error| failed(self.directory, error.into()))?;
        // A user may have mounted another disk there since the path was checked.
        if self.readers.is_none() && opened.medium().is_some() {
            return Err(failed(self.directory, CopyError::Readable));
        }
        Ok(opened)
    }
}

/// A written copy.
#[derive(Clone, Debug, serde::Serialize)]
pub struct Kept {
    /// The path on this host.
    pub path: String,
    /// The size in bytes.
    pub size: u64,
    pub sha256: Digest,
}

/// Why a copy could not be made. No file of the node was changed.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot write")]
    Write(#[from] io::Error),
    #[error("what was written differs from what is read back")]
    Differs,
    #[error("other users of this machine could read its keys on that file system")]
    Readable,
    #[error("etcd gives no snapshot, and changed its files while they were copied")]
    Changing,
    #[error("it has no data of etcd")]
    NoEtcd,
    #[error("{free} MiB are free, and the copy of etcd's data needs {needed} MiB")]
    Space { needed: u64, free: u64 },
}

/// Writes a backup of the node's files to another place.
pub fn write_backup(
    target: &Target,
    inventory: &Inventory,
    to: Elsewhere,
    name: &str,
) -> Result<(Kept, Backup), RescueError> {
    let keys = match to.readers {
        Some(_) => AuthorityKeys::Kept,
        None => AuthorityKeys::LeftOut,
    };
    let backup = Backup::collect(&target.disk, &target.profile, inventory, keys)
        .map_err(RescueError::Backup)?;
    let packed = backup.pack().map_err(RescueError::Backup)?;
    // Others choose the names of some files, so the archive is checked as a restore would check it.
    Backup::unpack(&packed).map_err(RescueError::Backup)?;
    let kept = write(&to.open()?, to.readers, name, &mut |file| {
        Ok(file.write_all(&packed)?)
    })?;
    origin::record_newest(target, origin::Kind::Backup, kept.sha256, Some(name));
    Ok((kept, backup))
}

/// Writes etcd's data: a snapshot, or if etcd does not answer, its files. They hold every Secret of the cluster, so they leave the
/// node only encrypted; otherwise they go to the state directory.
pub fn write_etcd(
    target: &Target,
    inventory: &Inventory,
    to: Option<Elsewhere>,
    run: &str,
) -> Result<Kept, RescueError> {
    let data = inventory.facts.first("flag:etcd:data-dir");
    let data = data.map_or("/var/lib/etcd", |fact| &fact.value);
    let member = Path::new(data).join("member");
    let files = files_below(target, &member, &mut Vec::new())?;
    if files.is_empty() {
        return Err(failed(Path::new(data), CopyError::NoEtcd));
    }
    let encrypted = to.filter(|to| to.readers.is_some());
    let readers = encrypted.and_then(|to| to.readers);
    let (to, room) = if let Some(to) = encrypted {
        let to = to.open()?;
        // A disk of the node can be that of etcd or of the state directory.
        let is_own = !matches!(to.medium(), Some(Medium::Share | Medium::Stick));
        let free = is_own.then(|| to.free_bytes()).transpose()?;
        (
            to,
            free.map_or(u64::MAX, |free| free - HEADROOM.min(free / 2)),
        )
    } else {
        let own = own_directory(target);
        let directory = target.state.run_dir(&own, true)?;
        (directory, room_for(target, &own, &files)?)
    };
    let access = Access {
        disk: &target.disk,
        profile: &target.profile,
        inventory,
    };
    let etcd = access.etcd(PATIENCE);
    if let Some(etcd) = etcd
        .ok()
        .filter(|etcd| inventory.live.is_some() && etcd.status().is_ok())
    {
        let name = format!("etcd-snapshot-{run}.db");
        return write(&to, readers, &name, &mut |to| {
            Ok(etcd.snapshot(&mut Bounded { to, room })?)
        });
    }
    // etcd may have begun another file of its log while it was asked.
    let mut links = Vec::new();
    let files = files_below(target, &member, &mut links)?;
    if let Some(path) = links.pop() {
        let why = "is a link, so a copy of etcd's data would lack what is behind it".to_owned();
        return Err(StoreError::Refused { path, why }.into());
    }
    let name = format!("etcd-files-{run}.tar");
    write(&to, readers, &name, &mut |to| {
        pack(target, &files, &mut Bounded { to, room })
    })
}

/// A writer that takes `room` bytes. etcd's account can enlarge its files after they were measured, at no cost if they are sparse.
struct Bounded<'a> {
    to: &'a mut dyn Write,
    room: u64,
}

impl Write for Bounded<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() as u64 > self.room {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let written = self.to.write(bytes)?;
        self.room -= written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// The directory for copies of etcd's data on the node.
pub fn own_directory(target: &Target) -> PathBuf {
    target.look.state_dir.join("etcd")
}

/// How many bytes a copy of these files may take, unless that is too little. A full disk would stop etcd.
fn room_for(target: &Target, own: &Path, files: &[PathBuf]) -> Result<u64, RescueError> {
    let mut needed = HEADROOM;
    for path in files {
        let file = open(target, path)?;
        let meta = file.and_then(|file| file.metadata().ok());
        needed = needed.saturating_add(meta.map_or(0, |meta| meta.len()));
    }
    let free = target.state.free_bytes(own)?;
    if free > needed {
        return Ok(free - HEADROOM);
    }
    let (needed, free) = (needed >> 20, free >> 20);
    Err(failed(own, CopyError::Space { needed, free }))
}

fn open(target: &Target, path: &Path) -> Result<Option<File>, StoreError> {
    let (directory, name) = (path.parent(), path.file_name());
    let name = name.and_then(|name| name.to_str()).unwrap_or_default();
    let directory = directory.unwrap_or(path);
    target.disk.run_dir(directory, false)?.open(name)
}

/// All regular files below a directory of the node. Adds the links there to `links`.
fn files_below(
    target: &Target,
    directory: &Path,
    links: &mut Vec<PathBuf>,
) -> Result<Vec<PathBuf>, StoreError> {
    let mut files = Vec::new();
    for (name, kind) in target.disk.list(directory)? {
        let path = directory.join(name);
        match kind {
            Kind::Directory => files.extend(files_below(target, &path, links)?),
            Kind::File => files.push(path),
            Kind::Link => links.push(path),
            Kind::Special => {},
        }
    }
    Ok(files)
}

/// Packs files of any size, with their paths on the node. etcd could not start from files that it changed meanwhile.
fn pack(target: &Target, files: &[PathBuf], to: &mut dyn Write) -> Result<(), CopyError> {
    let stamp = |path: &PathBuf| {
        let meta = open(target, path).ok()??.metadata().ok()?;
        Some((meta.len(), meta.modified().ok()?))
    };
    let before: Vec<_> = files.iter().map(stamp).collect();
    let mut archive = tar::Builder::new(to);
    for path in files {
        // etcd deletes old files of its log at any time.
        if let Some(file) = open(target, path)? {
            let mut header = tar::Header::new_gnu();
            let meta = file.metadata()?;
            header.set_metadata(&meta);
            // Root unpacks it, and a file system of etcd's account can show a set-user-ID program of root's.
            header.set_mode(meta.mode() & 0o777);
            append(&mut archive, header, path, file)?;
        }
    }
    archive.into_inner()?.flush()?;
    if files.iter().map(stamp).ne(before) {
        return Err(CopyError::Changing);
    }
    Ok(())
}

/// Appends as many bytes as the header says. tar would take the further bytes of a growing file for other files.
fn append(
    archive: &mut tar::Builder<impl Write>,
    mut header: tar::Header,
    path: &Path,
    file: impl Read,
) -> io::Result<()> {
    let mut content = file.take(header.size()?);
    archive.append_data(
        &mut header,
        path.strip_prefix("/").unwrap_or(path),
        &mut content,
    )?;
    match content.limit() {
        0 => Ok(()),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Writes a copy of any size and proves that it can be read.
fn write(
    directory: &RunDir,
    readers: Option<&Readers>,
    name: &str,
    content: &mut dyn FnMut(&mut dyn Write) -> Result<(), CopyError>,
) -> Result<Kept, RescueError> {
    let name = match readers {
        Some(_) => format!("{name}.age"),
        None => name.to_owned(),
    };
    let path = directory.path().join(&name);
    // An interrupted copy holds private keys.
    let mut starts = ["backup-", "etcd-"].iter();
    let cleaned = starts.try_for_each(|start| directory.remove_interrupted(start));
    let written = cleaned
        .map_err(CopyError::from)
        .and_then(|()| write_proved(directory, &name, readers, content));
    let (size, sha256) = written.map_err(|error| failed(&path, error))?;
    Ok(Kept {
        path: path.display().to_string(),
        size,
        sha256,
    })
}

/// Returns size and digest of what was written. Another user could have exchanged the file since, so a later look does not count.
fn write_proved(
    directory: &RunDir,
    name: &str,
    readers: Option<&Readers>,
    content: &mut dyn FnMut(&mut dyn Write) -> Result<(), CopyError>,
) -> Result<(u64, Digest), CopyError> {
    let mut written = None;
    directory.write_with(name, |file| {
        if readers.is_none() {
            refuse_readable(file)?;
        }
        let mut stored = DigestWriter::new(file);
        let plain = match readers {
            None => content(&mut stored).map(|()| None)?,
            Some(readers) => {
                let (writer, proof) = readers.encrypt(&mut stored)?;
                let mut writer = DigestWriter::new(writer);
                content(&mut writer)?;
                let (writer, digest) = writer.end();
                writer.finish()?;
                Some((digest, proof))
            },
        };
        let length = stored.length();
        written = Some((length, stored.end().1, plain));
        Ok::<_, CopyError>(())
    })?;
    let (length, stored, plain) = written.ok_or(CopyError::Differs)?;
    let file = directory.open(name)?.ok_or(CopyError::Differs)?;
    // Otherwise the kernel would answer from memory. A file system that takes no such advice is read all the same.
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap_or_default();
    let proved = is_as_written(file, length, stored, plain);
    if !matches!(proved, Ok(true)) {
        directory.remove_file(name)?;
        return Err(proved.err().unwrap_or(CopyError::Differs));
    }
    Ok((length, stored))
}

/// A file system can ignore the owner and mode of a new file.
fn refuse_readable(file: &File) -> Result<(), CopyError> {
    let meta = file.metadata()?;
    // NFS gives the files of root to `nobody`.
    match meta.mode() & 0o044 {
        _ if Medium::of(file.as_fd()) == Some(Medium::Share) => Err(CopyError::Readable),
        0 if [rustix::process::geteuid().as_raw(), NOBODY].contains(&meta.uid()) => Ok(()),
        _ => Err(CopyError::Readable),
    }
}

/// Compares a file with what was written, and an encrypted one by decrypting it.
fn is_as_written(
    file: impl Read,
    length: u64,
    stored: Digest,
    plain: Option<(Digest, Keys)>,
) -> Result<bool, CopyError> {
    // Another user of the directory may have put a file of any size in its place.
    let mut file = file.take(length + 1);
    Ok(match plain {
        None => Digest::read(&mut file)? == stored,
        Some((digest, keys)) => Digest::read(&mut keys.decrypt(file)?)? == digest,
    })
}

fn failed(path: &Path, source: CopyError) -> RescueError {
    RescueError::Copy {
        path: path.display().to_string(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_changes_its_size_adds_nothing_to_the_archive() {
        let packed = |length| {
            let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
            header.set_size(512);
            append(
                &mut archive,
                header,
                Path::new("/db"),
                io::repeat(1).take(length),
            )
            .ok()?;
            archive.into_inner().ok()
        };
        assert_eq!(packed(2048).unwrap(), packed(512).unwrap());
        assert_eq!(packed(100), None);
    }

    #[test]
    fn a_file_that_has_grown_since_it_was_measured_fills_no_disk() {
        let node = tempfile::tempdir().unwrap();
        let file = File::create(node.path().join("db")).unwrap();
        file.set_len(1 << 20).unwrap();
        let (mut to, room) = (Vec::new(), 1 << 16);
        let bounded = &mut Bounded { to: &mut to, room };
        let packed = pack(&Target::of_kubeadm(node.path()), &["/db".into()], bounded);
        assert!(packed.is_err() && to.len() as u64 <= room);
    }

    #[test]
    fn files_that_etcd_changes_meanwhile_are_no_copy() {
        let root = tempfile::tempdir().unwrap();
        let (at, files) = (root.path().join("db"), [PathBuf::from("/db")]);
        std::fs::write(&at, "page").unwrap();
        let target = Target::of_kubeadm(root.path());
        pack(&target, &files, &mut io::sink()).unwrap();
        let mut itself = File::options().append(true).open(at).unwrap();
        let packed = pack(&target, &files, &mut itself);
        assert!(matches!(packed, Err(CopyError::Changing)));
    }

    #[test]
    fn an_endless_file_in_the_place_of_a_copy_is_not_read_to_its_end() {
        let stored = Digest::of(b"copy");
        assert!(is_as_written(&b"copy"[..], 4, stored, None).unwrap());
        assert!(!is_as_written(io::repeat(b'x'), 4, stored, None).unwrap());
    }

    #[test]
    fn a_copy_that_the_disk_damaged_does_not_count() {
        let public = age::x25519::Identity::generate().to_public();
        let readers = Readers::from_text(&public.to_string()).unwrap();
        for readers in [None, Some(&readers)] {
            for is_damaged in [false, true] {
                let stick = tempfile::TempDir::new().unwrap();
                let directory = RunDir::on_host(stick.path()).unwrap();
                let written = write(&directory, readers, "copy", &mut |file| {
                    file.write_all(&vec![7; 200_000])?;
                    let path = stick
                        .path()
                        .read_dir()
                        .unwrap()
                        .next()
                        .unwrap()
                        .unwrap()
                        .path();
                    let mut bytes = std::fs::read(&path).unwrap();
                    bytes[10_000] ^= u8::from(is_damaged);
                    std::fs::write(path, bytes).unwrap();
                    Ok(())
                });
                assert_eq!(written.is_err(), is_damaged);
            }
        }
    }
}

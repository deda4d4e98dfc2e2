//! Makes a backup of every file that a rescue may change: one archive, read back and compared with the disk.
//!
//! The archive holds `manifest.json` (a [`Manifest`]) and the files' bytes under `files/`. Only the manifest describes links
//! and metadata, so that a restore does not depend on how a tar program unpacks them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::apply::run_dir::json;
use crate::host::archive::{self, ArchiveError};
use crate::host::fs::{Disk, Rights, RunDir, StoreError};
use crate::node::inventory::{Inventory, Node};
use crate::node::kubeconfig::{Kubeconfig, Material};
use crate::node::location::{Blob, Kind, Observed, Place, Version};
use crate::node::profile::Profile;
use crate::pki::cert::Cert;
use crate::pki::crypto::Signer;
use crate::pki::digest::Digest;
use crate::pki::key::PrivateKey;
use crate::pki::name::{json_fault, word};
use crate::pki::pem;
use crate::pki::utc::Utc;

/// The manifest version that this build writes and reads.
pub const FORMAT: u16 = 1;

const MANIFEST: &str = "manifest.json";

/// The most JSON objects in a manifest. Each takes some hundred bytes of memory, however short it is.
const MOST_OBJECTS: usize = 5 * archive::MAX_ENTRIES;

/// How many bytes the files of other accounts may add to the plan of a restore, which is refused if it is too large. A quarter of their
/// content counts, too: a restore needs room for sparse files. That is enough for etcd's certificates of about 2,500 nodes.
const MOST_OF_ACCOUNTS: usize = 10 << 20;

/// How many levels of directories to include.
const DEPTH: u8 = 8;

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The manifest version; [`FORMAT`].
    pub format: u16,
    /// The node that the files belong to.
    pub node: Node,
    /// The name of the profile that was used.
    pub profile: String,
    pub at: Utc,
    /// Every file and link, sorted by place.
    pub entries: BTreeMap<Place, Version>,
    /// Permission bits of the files' directories; older backups lack them.
    #[serde(default)]
    pub directories: BTreeMap<String, u32>,
    /// User and group of the directories that are not root's.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: BTreeMap<String, (u32, u32)>,
    /// Their ACLs, as extended attributes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, BTreeMap<String, String>>,
    /// The files that are not included, with the reason for each.
    pub left_out: BTreeMap<String, String>,
}

/// A backup in memory. Its bytes may hold private keys and are wiped when dropped.
pub struct Backup {
    pub manifest: Manifest,
    files: BTreeMap<String, Zeroizing<Vec<u8>>>,
}

/// Whether a backup contains the keys of the CAs and that of tokens.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AuthorityKeys {
    /// Included: the backup stays on the node, which has the keys anyway.
    Kept,
    /// Not included: the backup leaves the node unencrypted.
    LeftOut,
}

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// A file changed while the backup was made.
    #[error("the backup of {0} differs from the file on the disk")]
    Differs(String),
    /// The archive is damaged, or rescue-kit did not make it.
    #[error("the archive is not intact: {0}")]
    Foreign(String),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Backup {
    /// Reads every file that the profile and the inventory name.
    pub fn collect(
        disk: &Disk,
        profile: &Profile,
        inventory: &Inventory,
        keys: AuthorityKeys,
    ) -> Result<Self, BackupError> {
        let owner = disk.owner_of_layout(&profile.anchor)?;
        let mut collector = Collector::new(disk, owner);
        for place in inventory.objects.keys() {
            collector.add(place)?;
        }
        for pattern in &profile.backup {
            for path in disk.expand(pattern)? {
                if !collector.leaves_out(&path)? {
                    collector.add_path(&path, DEPTH)?;
                }
            }
        }
        if keys == AuthorityKeys::LeftOut {
            collector.leave_out_authority_keys(inventory);
        }
        let manifest = Manifest {
            format: FORMAT,
            node: inventory.node.clone(),
            profile: profile.name.clone(),
            at: inventory.at,
            entries: collector.entries,
            directories: collector.directories,
            owners: collector.owners,
            attributes: collector.attributes,
            left_out: collector.left_out,
        };
        Ok(Self {
            manifest,
            files: collector.files,
        })
    }

    /// Reads the bytes of a backup from a directory; `None` if it does not exist.
    pub fn read(dir: &RunDir, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, StoreError> {
        // Random bytes are a little longer after compression.
        dir.read_within(name, archive::MAX_TOTAL + (archive::MAX_TOTAL >> 8))
    }

    /// Packs the archive; the same content gives the same bytes.
    pub fn pack(&self) -> Result<Zeroizing<Vec<u8>>, BackupError> {
        let manifest =
            serde_json::to_vec_pretty(&self.manifest).map_err(|error| ArchiveError::Write {
                source: error.into(),
            })?;
        let entry = |name: &str, bytes: Zeroizing<Vec<u8>>| archive::Entry {
            name: name.to_owned(),
            mode: 0o600,
            bytes,
        };
        let mut entries = vec![entry(MANIFEST, manifest.into())];
        entries.extend(
            self.files
                .iter()
                .map(|(name, bytes)| entry(name, bytes.clone())),
        );
        let mut packed = Zeroizing::new(Vec::new());
        archive::pack(&entries, self.manifest.at, &mut *packed)?;
        Ok(packed)
    }

    /// Unpacks an archive in memory and checks every file against the manifest.
    pub fn unpack(bytes: &[u8]) -> Result<Self, BackupError> {
        let mut files: BTreeMap<String, Zeroizing<Vec<u8>>> = archive::unpack(bytes)?
            .into_iter()
            .map(|entry| (entry.name, entry.bytes))
            .collect();
        let foreign = |why: &str| BackupError::Foreign(why.to_owned());
        let manifest = files
            .remove(MANIFEST)
            .ok_or_else(|| foreign("it has no manifest"))?;
        if objects(&manifest) > MOST_OBJECTS {
            return Err(foreign("its manifest has too many entries"));
        }
        let manifest: Manifest = serde_json::from_slice(&manifest)
            .map_err(|error| BackupError::Foreign(json_fault(&error)))?;
        if manifest.format != FORMAT {
            return Err(BackupError::Foreign(format!(
                "it has format {}",
                manifest.format
            )));
        }
        let backup = Self { manifest, files };
        let mut named = BTreeSet::new();
        for (place, version) in &backup.manifest.entries {
            if version.link.is_some() {
                continue;
            }
            // Thousands of paths could have one large file hashed again and again.
            if !named.insert(entry_name(place)) {
                return Err(foreign("its manifest names a file twice"));
            }
            if backup.bytes(place).map(|bytes| Digest::of(bytes)) != Some(version.sha256) {
                return Err(BackupError::Foreign(format!(
                    "the content of {} does not match the manifest",
                    word(&place.to_string())
                )));
            }
        }
        if named.len() != backup.files.len() {
            return Err(foreign("it contains files that are not in the manifest"));
        }
        Ok(backup)
    }

    pub fn bytes(&self, place: &Place) -> Option<&Zeroizing<Vec<u8>>> {
        self.files.get(&entry_name(place))
    }

    /// Closes the files with keys that all can read, except where the node has such a file, too.
    pub fn close_keys(&mut self, node: &Disk) {
        let is_open_key = |version: &Version, text: &[u8]| {
            version.meta.mode & 0o004 != 0 && (pem::key_lines(text) > 0 || hides_key(text))
        };
        let is_so_on_node = |place: &Place| matches!(node.read(place), Ok(Observed::Present((own, Blob::File(text)))) if is_open_key(&own, &text));
        for (place, version) in &mut self.manifest.entries {
            let text = self.files.get(&entry_name(place));
            if text.is_some_and(|text| is_open_key(version, text)) && !is_so_on_node(place) {
                version.meta.mode &= 0o700;
                version.meta.attributes.remove("system.posix_acl_access");
            }
        }
    }

    /// The bytes of a file, by its [`entry_name`].
    pub fn entry(&self, name: &str) -> Option<Zeroizing<Vec<u8>>> {
        self.files.get(name).cloned()
    }

    /// Compares every file with the disk.
    pub fn compare(&self, disk: &Disk) -> Result<(), BackupError> {
        for (place, version) in &self.manifest.entries {
            let seen = disk.read(place)?.map(|(version, _)| version);
            if !seen
                .present()
                .is_some_and(|seen| seen.same_content(version))
            {
                return Err(BackupError::Differs(place.to_string()));
            }
        }
        Ok(())
    }
}

/// How many objects a JSON text has. A brace in a string, such as the name of a file, begins none.
fn objects(json: &[u8]) -> usize {
    let (mut count, mut is_string, mut bytes) = (0, false, json.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_string = !is_string,
            b'\\' if is_string => drop(bytes.next()),
            b'{' if !is_string => count += 1,
            _ => {},
        }
    }
    count
}

/// The name of a file in the archive.
pub fn entry_name(place: &Place) -> String {
    let path = place
        .path()
        .strip_prefix("/")
        .unwrap_or_else(|_| place.path());
    // A flag or a kubeconfig can name a file by such a path, which no archive may have.
    let parts = path
        .iter()
        .map(|part| if part == ".." { "_..".as_ref() } else { part });
    format!("files/{}", parts.collect::<PathBuf>().to_string_lossy())
}

/// The private key in a file.
enum KeyInFile {
    None,
    /// The digest of its public key.
    One(Digest),
    /// The same in a kubeconfig, which has its own certificate.
    OfUser(Digest),
    /// The key cannot be read, or there are several.
    Unclear,
    /// It is no text, or has a key in base64.
    Hidden,
}

/// `PRIVATE KEY` in base64, without the ends that depend on the text around it.
const IN_BASE64: [&str; 3] = ["UFJJVkFURSBL", "BSSVZBVEUgS0VZ", "QUklWQVRFIEtF"];

/// Whether a file may have a private key in another form than PEM, such as DER, PKCS#12, an archive or the manifest of a Secret.
fn hides_key(text: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(text) else {
        return true;
    };
    let joined = Zeroizing::new(text.split_ascii_whitespace().collect::<String>());
    IN_BASE64.iter().any(|key| joined.contains(key))
}

fn public_key(text: &[u8]) -> KeyInFile {
    let digest = |pem: &[u8]| {
        let signer = Signer::load(&PrivateKey::from_pem(pem).ok()?).ok()?;
        Some(Digest::of(signer.public_bits()))
    };
    match (pem::key_lines(text), hides_key(text)) {
        (0, true) => match Kubeconfig::parse(text).map(|kubeconfig| kubeconfig.key) {
            // Only the key of the current user is compared.
            Ok(_)
                if String::from_utf8_lossy(text)
                    .matches("client-key-data")
                    .count()
                    > 1 =>
            {
                KeyInFile::Hidden
            },
            Ok(Material::Embedded(key)) => digest(&key).map_or(KeyInFile::None, KeyInFile::OfUser),
            Ok(_) => KeyInFile::None,
            Err(_) => KeyInFile::Hidden,
        },
        (_, true) => KeyInFile::Hidden,
        (0, false) => KeyInFile::None,
        (1 | 2, false) => digest(text).map_or(KeyInFile::Unclear, KeyInFile::One),
        _ => KeyInFile::Unclear,
    }
}

struct Collector<'a> {
    disk: &'a Disk,
    /// The user who owns the layout's files.
    owner: u32,
    entries: BTreeMap<Place, Version>,
    files: BTreeMap<String, Zeroizing<Vec<u8>>>,
    directories: BTreeMap<String, u32>,
    owners: BTreeMap<String, (u32, u32)>,
    attributes: BTreeMap<String, BTreeMap<String, String>>,
    left_out: BTreeMap<String, String>,
    real: BTreeSet<PathBuf>,
    /// The bytes of all files so far.
    size: u64,
    /// What counts towards [`MOST_OF_ACCOUNTS`] so far.
    of_accounts: usize,
}

impl<'a> Collector<'a> {
    fn new(disk: &'a Disk, owner: u32) -> Self {
        Self {
            disk,
            owner,
            entries: BTreeMap::new(),
            files: BTreeMap::new(),
            directories: BTreeMap::new(),
            owners: BTreeMap::new(),
            attributes: BTreeMap::new(),
            left_out: BTreeMap::new(),
            real: BTreeSet::new(),
            size: 0,
            of_accounts: 0,
        }
    }

    fn add(&mut self, place: &Place) -> Result<(), BackupError> {
        let path = place.path();
        if self.entries.contains_key(place) {
            return Ok(());
        }
        if path.to_str().is_none_or(|path| path.contains('\n')) {
            let why = "has a name that an archive cannot store".to_owned();
            self.left_out.insert(place.to_string(), why);
            return Ok(());
        }
        match self.disk.read(place)? {
            Observed::Absent => {},
            Observed::Unknown(why) => {
                self.left_out.insert(place.to_string(), why);
            },
            // By the time of a restore, the process could be in any other directory.
            Observed::Present((_, Blob::File(_))) if self.disk.is_behind_process(path) => {
                let why = "is reached through a process".to_owned();
                self.left_out.insert(place.to_string(), why);
            },
            // The entry is no link, so the file of the same path is already included.
            Observed::Present((version, _))
                if matches!(place, Place::Entry(_)) && version.link.is_none() => {},
            Observed::Present((_, Blob::Link(target))) if target.to_str().is_none() => {
                let why = "is a link to a name that an archive cannot store".to_owned();
                self.left_out.insert(place.to_string(), why);
            },
            // A static pod that mounts the directory creates it again.
            Observed::Present((version, _)) if version.directory => {
                let why = "is an empty directory".to_owned();
                self.left_out.insert(place.to_string(), why);
            },
            Observed::Present((version, blob)) => {
                if let Blob::File(bytes) = blob {
                    // Sparse files need no room on the disk.
                    self.size += version.size;
                    if self.size > archive::MAX_TOTAL {
                        return Err(ArchiveError::TooLarge {
                            limit: archive::MAX_TOTAL,
                            unit: "bytes",
                        }
                        .into());
                    }
                    self.files.insert(entry_name(place), bytes);
                }
                if ![0, self.owner].contains(&version.meta.uid) {
                    self.of_accounts +=
                        usize::try_from(version.size / 4).unwrap_or(MOST_OF_ACCOUNTS);
                }
                self.count_attributes(&version.meta.attributes);
                self.entries.insert(place.clone(), version);
                let above = path
                    .ancestors()
                    .skip(1)
                    .filter(|above| above.parent().is_some());
                for directory in above {
                    self.note_directory(directory)?;
                }
            },
        }
        Ok(())
    }

    /// Removes the private keys that may be those of a CA, whatever their files are called, and those that sign service-account tokens,
    /// which never expire. The others belong to a leaf certificate in the backup.
    fn leave_out_authority_keys(&mut self, inventory: &Inventory) {
        let pairs = inventory.key_pairs.iter();
        let of_tokens = pairs.filter_map(|pair| Some(pair.private.present()?.public));
        let of_tokens: BTreeSet<Digest> = of_tokens.collect();
        let (mut of_cas, mut of_leaves) = (BTreeSet::new(), BTreeSet::new());
        for (place, version) in &self.entries {
            let text = self.files.get(&entry_name(place));
            let certs = text.and_then(|text| Cert::all_from_pem(text).ok());
            // A CA certificate of version 1 does not say that it is one.
            let is_of_ca = inventory
                .authorities
                .iter()
                .any(|ca| ca.cert_path == place.path());
            for cert in certs.into_iter().flatten() {
                let keys = if cert.is_ca || is_of_ca {
                    &mut of_cas
                } else {
                    &mut of_leaves
                };
                keys.insert((cert.key_digest(), version.meta.uid));
            }
        }
        // The certificate may be lost, and the key may sign tokens, too.
        let keys = inventory.authorities.iter();
        of_cas.extend(keys.filter_map(|ca| Some((ca.key.present()?.public, 0))));
        // An account can write a certificate for any key, also for one that it cannot read.
        let owner = self.owner;
        let has = |keys: &BTreeSet<(Digest, u32)>, key, version: &Version| {
            [0, owner, version.meta.uid]
                .iter()
                .any(|by| keys.contains(&(key, *by)))
        };
        let files = &mut self.files;
        let left_out = &mut self.left_out;
        self.entries.retain(|place, version| {
            if version.link.is_some() {
                return true;
            }
            let name = entry_name(place);
            let why = match files.get(&name).map(|text| public_key(text)) {
                _ if place.path().iter().any(|name| name == ".kube") => {
                    "it may have credentials for other clusters"
                },
                Some(KeyInFile::One(public) | KeyInFile::OfUser(public))
                    if has(&of_cas, public, version) =>
                {
                    "a CA key must not leave the node unencrypted"
                },
                Some(KeyInFile::One(public)) if of_tokens.contains(&public) => {
                    "the key that signs tokens must not leave the node unencrypted"
                },
                None | Some(KeyInFile::None | KeyInFile::OfUser(_)) => return true,
                Some(KeyInFile::One(public)) if has(&of_leaves, public, version) => return true,
                Some(KeyInFile::Hidden) => {
                    "it may have a CA key, because it is no text or has a key in base64"
                },
                Some(KeyInFile::One(_) | KeyInFile::Unclear) => {
                    "it may be a CA key, because the backup has no certificate for it"
                },
            };
            files.remove(&name);
            left_out.insert(place.to_string(), why.to_owned());
            false
        });
    }

    /// Leaves out what an ordinary user can change: he could fill the backup, or lead a restore to other files by a link. Of system
    /// accounts, leaves out what exceeds [`MOST_OF_ACCOUNTS`].
    fn leaves_out(&mut self, path: &Path) -> Result<bool, BackupError> {
        let why = match self.disk.rights_at(path, self.owner)? {
            Rights::Own => return Ok(false),
            rights if rights.are_of_user() => "can be changed by a user",
            _ if self.of_accounts > MOST_OF_ACCOUNTS => {
                "is one of too many files of another account"
            },
            Rights::User { .. } => {
                // A step has the path three times, with escapes, and the journal must have room for its undoing.
                self.of_accounts += 1200 + 3 * json(&path.to_string_lossy()).len();
                return Ok(false);
            },
        };
        self.left_out
            .insert(path.display().to_string(), why.to_owned());
        Ok(true)
    }

    /// A step has them twice: as they are, and as they were.
    fn count_attributes(&mut self, attributes: &BTreeMap<String, String>) {
        if !attributes.is_empty() {
            self.of_accounts += 2 * json(attributes).len();
        }
    }

    /// Adds a file, a link, or a directory with its content.
    fn add_path(&mut self, path: &Path, depth: u8) -> Result<(), BackupError> {
        match self.disk.kind(path)? {
            Observed::Present(Kind::File)
                if !self.entries.contains_key(&Place::File(path.to_path_buf()))
                    && self.leaves_out(path)? =>
            {
                Ok(())
            },
            Observed::Present(Kind::File) => self.add(&Place::File(path.to_path_buf())),
            Observed::Present(Kind::Directory | Kind::Link) if self.leaves_out(path)? => Ok(()),
            Observed::Present(Kind::Directory) => self.add_directory(path, depth),
            // A restore writes to the target of a link, and that target may be another place by then.
            Observed::Present(Kind::Link) if self.is_link_of_others(path)? => {
                let why = "is a link that another account can change".to_owned();
                self.left_out.insert(path.display().to_string(), why);
                Ok(())
            },
            Observed::Present(Kind::Link) => {
                self.add(&Place::Entry(path.to_path_buf()))?;
                match self.disk.real_path(path)? {
                    Some(real) if self.real.insert(real.clone()) => match self.disk.kind(&real)? {
                        Observed::Present(Kind::Directory) => self.add_directory(path, depth),
                        _ => Ok(()),
                    },
                    _ => Ok(()),
                }
            },
            _ => Ok(()),
        }
    }

    fn is_link_of_others(&self, path: &Path) -> Result<bool, StoreError> {
        let link = self.disk.metadata(path)?;
        let is_of_other = link
            .present()
            .is_some_and(|link| ![0, self.owner].contains(&link.uid));
        let above = path.parent().unwrap_or(path);
        Ok(is_of_other || self.disk.rights_at(above, self.owner)? != Rights::Own)
    }

    /// Records mode and owner, for a restore that has to create the directory.
    fn note_directory(&mut self, directory: &Path) -> Result<(), StoreError> {
        if self.directories.contains_key(&*directory.to_string_lossy()) {
            return Ok(());
        }
        // The mode of a link says nothing.
        let real = self.disk.real_path_within(directory, self.owner)?;
        if let Observed::Present(meta) = self.disk.metadata(&real)? {
            let attributes = self.disk.directory_attributes(&real).unwrap_or_else(|_| {
                let why = "has ACLs that cannot be read".to_owned();
                self.left_out.insert(real.display().to_string(), why);
                BTreeMap::new()
            });
            // Without the link, a restore creates the directory under its other name.
            for name in [&real, directory].map(|path| path.display().to_string()) {
                if (meta.uid, meta.gid) != (0, 0) {
                    self.owners.insert(name.clone(), (meta.uid, meta.gid));
                }
                if !attributes.is_empty() {
                    self.count_attributes(&attributes);
                    self.attributes.insert(name.clone(), attributes.clone());
                }
                if ![0, self.owner].contains(&meta.uid) {
                    self.of_accounts += 2 * json(&name).len();
                }
                self.directories.insert(name, meta.mode);
            }
        }
        Ok(())
    }

    fn add_directory(&mut self, directory: &Path, depth: u8) -> Result<(), BackupError> {
        let Some(depth) = depth.checked_sub(1) else {
            let why = "the directories are nested too deeply".to_owned();
            self.left_out.insert(directory.display().to_string(), why);
            return Ok(());
        };
        self.note_directory(directory)?;
        for (name, _) in self.disk.list(directory)? {
            self.add_path(&directory.join(name), depth)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_with_countless_objects_is_not_parsed() {
        let attributes = r#""a":{"":""},"#.repeat(MOST_OBJECTS);
        let manifest = archive::Entry {
            name: MANIFEST.to_owned(),
            mode: 0o600,
            bytes: format!(r#"{{"attributes":{{{attributes}"#)
                .into_bytes()
                .into(),
        };
        let mut packed = Vec::new();
        archive::pack(&[manifest], Utc::from_unix(0), &mut packed).unwrap();
        let error = Backup::unpack(&packed).err().unwrap();
        assert!(error.to_string().ends_with("too many entries"), "{error}");
    }
}

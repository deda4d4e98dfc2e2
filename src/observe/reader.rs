//! Reads the node's files and records the version of each, so that a plan notices later changes.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use zeroize::Zeroizing;

use crate::host::fs::disk::{self, Disk};
use crate::host::fs::rights::is_trusted;
use crate::host::fs::{Rights, StoreError};
use crate::node::inventory::{KeyFacts, PublicKey};
use crate::node::location::{Blob, Kind, Meta, Observed, Place, Version};
use crate::node::secret_manifest::Secret;
use crate::node::static_pod::{ManifestError, Settings};
use crate::observe::{key_facts, place};
use crate::pki::cert::Cert;
use crate::pki::digest::Digest;
use crate::pki::key::{self, PrivateKey};
use crate::pki::pem;

/// A file's bytes, wiped when dropped.
type Bytes = Zeroizing<Vec<u8>>;

/// The flags of each component in each file, with its content. Most of a look would be spent on parsing the same
/// manifests again.
pub type KnownFlags = Arc<Mutex<BTreeMap<(String, String), (Bytes, Settings)>>>;

pub(super) struct Reader<'a> {
    disk: &'a Disk,
    known: KnownFlags,
    objects: RefCell<BTreeMap<Place, Observed<Version>>>,
    /// The files with PEM blocks that Kubernetes does not read.
    odd: RefCell<BTreeSet<PathBuf>>,
    /// Kubeconfigs that another account can change, each with a file of others that it names.
    pub(super) changeable: RefCell<Vec<(PathBuf, PathBuf)>>,
    /// The configuration files besides manifests and units, each with the prefix of the facts that it can add.
    pub(super) configurations: RefCell<Vec<(PathBuf, String)>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(disk: &'a Disk, known: &KnownFlags) -> Self {
        Self {
            disk,
            known: Arc::clone(known),
            objects: RefCell::default(),
            odd: RefCell::default(),
            changeable: RefCell::default(),
            configurations: RefCell::default(),
        }
    }

    /// Reads a file and records its version: a plan may depend on it.
    pub(super) fn bytes(&self, path: &Path) -> Result<Observed<Bytes>, StoreError> {
        let at = place(path);
        if path.as_os_str().is_empty() {
            return Ok(Observed::Absent);
        }
        // A flag's value may be a relative path or contain a NUL byte.
        if !is_usable(path) {
            return Ok(Observed::Unknown("is not an absolute path".to_owned()));
        }
        let seen = self.disk.read(&at)?;
        let (version, bytes) = match seen {
            Observed::Absent => (Observed::Absent, Observed::Absent),
            Observed::Unknown(why) => (Observed::Unknown(why.clone()), Observed::Unknown(why)),
            Observed::Present((version, Blob::File(bytes))) => {
                (Observed::Present(version), Observed::Present(bytes))
            },
            Observed::Present((_, Blob::Link(_))) => {
                let why = "is a symbolic link".to_owned();
                (Observed::Unknown(why.clone()), Observed::Unknown(why))
            },
            Observed::Present((version, Blob::EmptyDirectory)) => {
                let why = "is an empty directory".to_owned();
                (Observed::Present(version), Observed::Unknown(why))
            },
        };
        // Two CAs or credentials can have one file, and must not see two contents.
        let digest = |seen: &Observed<Version>| seen.present().map(|version| version.sha256);
        let now = digest(&version);
        if digest(self.objects.borrow_mut().entry(at).or_insert(version)) != now {
            return Ok(Observed::Unknown("changed while it was read".to_owned()));
        }
        if bytes
            .present()
            .is_some_and(|text| !pem::is_read_by_go(text))
        {
            self.odd.borrow_mut().insert(path.to_path_buf());
        }
        Ok(bytes)
    }

    pub(super) fn note_configuration(&self, path: impl Into<PathBuf>, facts: String) {
        self.configurations.borrow_mut().push((path.into(), facts));
    }

    /// The owner and the digest that a file had when it was read.
    pub(super) fn as_read(&self, path: &Path) -> Option<(u32, Digest)> {
        let objects = self.objects.borrow();
        let version = objects.get(&place(path))?.present()?;
        Some((version.meta.uid, version.sha256))
    }

    /// Whether a file that was read has PEM blocks that Kubernetes does not read.
    pub(super) fn is_odd(&self, path: &Path) -> bool {
        self.odd.borrow().contains(path)
    }

    /// The settings of a component in a file with this content.
    pub(super) fn settings(
        &self,
        id: &str,
        path: &str,
        text: &[u8],
        parse: impl Fn(&[u8]) -> Result<Settings, ManifestError>,
    ) -> Result<Settings, ManifestError> {
        let place = (id.to_owned(), path.to_owned());
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((former, settings)) = known.get(&place)
            && **former == text
        {
            return Ok(settings.clone());
        }
        let settings = parse(text)?;
        known.insert(place, (text.to_vec().into(), settings.clone()));
        Ok(settings)
    }

    /// Reads a file without recording its version: no plan depends on it.
    pub(super) fn glance(&self, path: &Path) -> Result<Observed<(Meta, Bytes)>, StoreError> {
        self.glance_within(path, disk::LIMIT)
    }

    /// As [`Reader::glance`], with another limit in bytes.
    pub(super) fn glance_within(
        &self,
        path: &Path,
        limit: u64,
    ) -> Result<Observed<(Meta, Bytes)>, StoreError> {
        Ok(glanced(self.disk.read_within(&place(path), limit)?))
    }

    /// As [`Reader::glance_within`], with the rights of the user who can change the path.
    pub(super) fn glance_as_user(
        &self,
        path: &Path,
        limit: u64,
    ) -> Result<Observed<(Meta, Bytes)>, StoreError> {
        let disk = self.disk;
        let rights = disk.rights_at(path, 0)?;
        let read = rights.act(|| disk.read_within(&place(path), limit))??;
        Ok(glanced(read))
    }

    /// The version of the directory entry itself; a symbolic link is not followed.
    pub(super) fn entry(&self, path: &Path) -> Result<Option<Version>, StoreError> {
        let at = Place::Entry(path.to_path_buf());
        let seen = self.disk.read(&at)?.map(|(version, _)| version);
        let version = seen.present().cloned();
        self.objects.borrow_mut().insert(at, seen);
        Ok(version)
    }

    pub(super) fn certs(&self, path: &Path) -> Result<Observed<Vec<Cert>>, StoreError> {
        Ok(flatten(self.bytes(path)?, parsed_certs))
    }

    /// As [`Reader::certs`], for the file of a leaf. That of a CA can be a large bundle.
    pub(super) fn leaf(&self, path: &Path) -> Result<Observed<Vec<Cert>>, StoreError> {
        let text = self.bytes(path)?;
        // Ansible and `inspect --from` refuse results of several megabytes, and these list every name.
        let is_of_other = |(uid, _)| !is_trusted(uid);
        if text.present().is_some_and(|text| text.len() > 128 << 10)
            && self.as_read(path).is_some_and(is_of_other)
        {
            return Ok(Observed::Unknown(
                "has more than 128 KiB, and is not root's".to_owned(),
            ));
        }
        Ok(flatten(text, parsed_certs))
    }

    pub(super) fn key(&self, path: &Path) -> Result<Observed<KeyFacts>, StoreError> {
        Ok(flatten(self.bytes(path)?, parsed_key))
    }

    /// The digest of the public key in a file that holds a public key, a certificate or a private key.
    pub(super) fn public(&self, path: &Path) -> Result<Observed<Digest>, StoreError> {
        Ok(flatten(self.bytes(path)?, parsed_public))
    }

    /// The keys of a file that holds only `PUBLIC KEY` blocks; empty for any other file.
    pub(super) fn public_keys(&self, path: &Path) -> Result<Vec<PublicKey>, StoreError> {
        let Observed::Present(text) = self.bytes(path)? else {
            return Ok(Vec::new());
        };
        Ok(public_keys(&text).unwrap_or_default())
    }

    /// The entries of a directory whose names are UTF-8; certificate files have no other names.
    pub(super) fn list(&self, dir: &Path) -> Result<Vec<(String, Kind)>, StoreError> {
        if matches!(self.disk.kind(dir), Ok(Observed::Absent)) {
            return Ok(Vec::new());
        }
        // With the rights of the user who can change the path: it may lead to a directory that is closed to him.
        let rights = self.disk.rights_at(dir, 0)?;
        // Searches skip directories that cannot be listed, and those of users if this process may not take their rights.
        let listed = match rights.act(|| self.disk.list(dir)).flatten() {
            Err(
                StoreError::List { .. } | StoreError::TooMany { .. } | StoreError::Rights { .. },
            ) => Vec::new(),
            other => other?,
        };
        let utf8 = |(name, kind): (OsString, Kind)| Some((name.into_string().ok()?, kind));
        Ok(listed.into_iter().filter_map(utf8).collect())
    }

    pub(super) fn expand(&self, pattern: &str) -> Result<Vec<PathBuf>, StoreError> {
        self.disk.expand(pattern)
    }

    pub(super) fn exists(&self, path: &Path) -> Result<bool, StoreError> {
        Ok(is_usable(path) && self.disk.kind(path)? != Observed::Absent)
    }

    /// The path with all links resolved; unchanged if the file does not exist. `owner` counts as root.
    pub(super) fn real(&self, path: &Path, owner: u32) -> Result<PathBuf, StoreError> {
        if !is_usable(path) {
            return Ok(path.to_path_buf());
        }
        self.disk.real_path_within(path, owner)
    }

    pub(super) fn owner(&self, dir: &Path) -> Result<Option<(u32, u32)>, StoreError> {
        Ok(self
            .disk
            .metadata(dir)?
            .present()
            .map(|meta| (meta.uid, meta.gid)))
    }

    /// The Secrets below this root, each with the path of its manifest on this host if it is exported.
    pub(super) fn secrets(&self) -> Result<Vec<(Secret, Option<PathBuf>)>, StoreError> {
        let root = self.disk.root();
        let on_host = |path: PathBuf| root.join(path.strip_prefix("/").unwrap_or(&path));
        let secrets = self.disk.secrets()?.into_iter();
        Ok(secrets
            .map(|(secret, path)| (secret, path.map(on_host)))
            .collect())
    }

    pub(super) fn has_annotation(
        &self,
        object: &str,
        annotation: &str,
    ) -> Result<bool, StoreError> {
        self.disk.has_annotation(object, annotation)
    }

    /// Who can change what is at this path, besides root and `owner`.
    pub(super) fn rights_at(&self, path: &Path, owner: u32) -> Result<Rights, StoreError> {
        self.disk.rights_at(path, owner)
    }

    pub(super) fn rights_to_add(&self, directory: &Path, owner: u32) -> Result<Rights, StoreError> {
        self.disk.rights_to_add(directory, owner)
    }

    /// Reads a file about the machine, such as its name. Secrets have none, even if one is named `etc`.
    pub(super) fn about_host(&self, path: &str) -> Result<Observed<Bytes>, StoreError> {
        if self.disk.has_secrets() {
            return Ok(Observed::Absent);
        }
        self.configuration(Path::new(path))
    }

    /// Reads a file whose words become facts. In a copied tree it can be a link to the key of a CA that the operator has brought.
    pub(super) fn configuration(&self, path: &Path) -> Result<Observed<Bytes>, StoreError> {
        // A key that is part of a configuration is indented or quoted.
        let begins_key = |line: &[u8]| line.starts_with(b"-----") && pem::key_lines(line) > 0;
        Ok(match self.bytes(path)? {
            Observed::Present(text)
                if text
                    .split(|byte| matches!(byte, b'\r' | b'\n'))
                    .any(begins_key) =>
            {
                Observed::Unknown("is a private key".to_owned())
            },
            other => other,
        })
    }

    pub(super) fn is_live(&self) -> bool {
        self.disk.is_live()
    }

    /// The text of a file in `/proc`; empty if the file cannot be read.
    pub(super) fn kernel(&self, path: &Path) -> Result<String, StoreError> {
        let text = self.glance(path)?.map(|(_, bytes)| bytes);
        Ok(text
            .present()
            .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
            .unwrap_or_default())
    }

    /// The paths of all recorded files, and the targets of those that are links.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let objects = self.objects.borrow();
        let links = objects.iter().filter_map(|(at, seen)| {
            let target = seen.present()?.link.as_ref()?;
            Some(at.path().parent()?.join(target))
        });
        objects
            .keys()
            .map(|at| at.path().to_path_buf())
            .chain(links)
            .collect()
    }

    pub(super) fn objects(&self) -> BTreeMap<Place, Observed<Version>> {
        self.objects.borrow().clone()
    }
}

pub(super) fn parsed_certs(text: &[u8]) -> Observed<Vec<Cert>> {
    // Each check of a signature hashes a whole certificate.
    if text.len() > 1 << 20 {
        return Observed::Unknown("has more than 1 MiB".to_owned());
    }
    match Cert::all_from_pem(text) {
        Ok(chain) => Observed::Present(chain),
        Err(error) => Observed::Unknown(error.to_string()),
    }
}

pub fn parsed_key(text: &[u8]) -> Observed<KeyFacts> {
    match PrivateKey::from_pem(text) {
        Err(error) => Observed::Unknown(error.to_string()),
        Ok(key) => match key_facts(&key) {
            Ok(facts) => Observed::Present(facts),
            Err(error) => Observed::Unknown(format!("cannot be used: {error}")),
        },
    }
}

fn is_usable(path: &Path) -> bool {
    path.is_absolute() && !path.as_os_str().as_bytes().contains(&0)
}

/// The content and metadata of a file; a link or a directory counts as absent.
fn glanced(seen: Observed<(Version, Blob)>) -> Observed<(Meta, Bytes)> {
    match seen {
        Observed::Present((version, Blob::File(bytes))) => Observed::Present((version.meta, bytes)),
        Observed::Unknown(why) => Observed::Unknown(why),
        Observed::Absent | Observed::Present(_) => Observed::Absent,
    }
}

/// The keys of a text that holds only `PUBLIC KEY` blocks (RFC 7468, section 13); `None` for any other text.
pub fn public_keys(text: &[u8]) -> Option<Vec<PublicKey>> {
    let blocks = pem::blocks(text).ok()?;
    let keys = blocks.iter().map(|block| {
        let (_, bits) = key::read_spki(&block.der).filter(|_| block.tag == "PUBLIC KEY")?;
        Some(PublicKey {
            pem: pem::encode(&block.tag, &block.der).to_string(),
            digest: Digest::of(bits),
        })
    });
    keys.collect()
}

/// Reads a public key as the API server reads `--service-account-key-file` (client-go `util/keyutil`, `ParsePublicKeysPEM`).
fn parsed_public(text: &[u8]) -> Observed<Digest> {
    let blocks = match pem::blocks_with_key(text) {
        Ok(blocks) => blocks,
        Err(error) => return Observed::Unknown(error.to_string()),
    };
    if let Some((_, bits)) = key::read_spki(&blocks[0].der) {
        return Observed::Present(Digest::of(bits));
    }
    if let Observed::Present(certs) = parsed_certs(text) {
        return Observed::Present(Digest::of(certs[0].public_bits()));
    }
    match parsed_key(text) {
        Observed::Present(key) => Observed::Present(key.public),
        _ => Observed::Unknown("is not a public key".to_owned()),
    }
}

pub(super) fn flatten<T>(
    bytes: Observed<Bytes>,
    parse: impl Fn(&[u8]) -> Observed<T>,
) -> Observed<T> {
    match bytes {
        Observed::Absent => Observed::Absent,
        Observed::Unknown(why) => Observed::Unknown(why),
        Observed::Present(bytes) => parse(&bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_one_content_in_one_look() {
        let root = tempfile::tempdir().unwrap();
        let disk = Disk::open(root.path()).unwrap();
        let reader = Reader::new(&disk, &KnownFlags::default());
        for (content, is_read) in [("first", true), ("first", true), ("second", false)] {
            std::fs::write(root.path().join("ca"), content).unwrap();
            assert_eq!(
                reader.bytes(Path::new("/ca")).unwrap().present().is_some(),
                is_read
            );
        }
    }
}

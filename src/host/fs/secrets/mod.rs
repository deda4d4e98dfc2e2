//! Shows Secrets as files: the value of a key is `/SECRET/KEY`.
//!
//! The Secrets are in a directory of exported manifests, or in a management cluster. A new value changes the manifest of its Secret,
//! which is replaced atomically: like any other file, or by a request with the `resourceVersion` that was read.

mod cluster;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use zeroize::Zeroizing;

use super::StoreError;
use super::disk::{Disk, LIMIT};
use super::swap::{self, Times};
use crate::host::clock;
use crate::host::kube::KubeError;
use crate::node::location::{Blob, FileTime, Kind, Meta, Observed, Place, Version};
use crate::node::secret_manifest::{Manifest, Secret};
use crate::pki::digest::Digest;
use crate::pki::name::{Shown as _, printable};

pub use cluster::Cluster;

type Parsed = BTreeMap<PathBuf, (Digest, Arc<Manifest>)>;

#[derive(Default)]
pub(super) struct Secrets {
    /// The path of each Secret's manifest, by the Secret's name. In a management cluster, it is the name itself.
    paths: BTreeMap<String, PathBuf>,
    /// The last parsed version of each manifest.
    parsed: Mutex<Parsed>,
    /// `None` for exported manifests.
    cluster: Option<Cluster>,
}

/// A new value, or `None` to remove it, and the content that it replaces.
pub struct Change {
    pub at: Place,
    pub expect: Observed<Version>,
    pub new: Option<Blob>,
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.paths.fmt(f)
    }
}

/// A value of a Secret, and the manifest that has it.
struct Found<'a> {
    secret: &'a str,
    key: &'a str,
    path: &'a Path,
    version: Version,
    manifest: Arc<Manifest>,
}

impl Disk {
    /// Opens a directory of exported manifests. It has no files if no manifest contains a Secret.
    pub fn open_secrets(root: &Path) -> Result<Self, StoreError> {
        let mut disk = Self::open(root)?;
        let mut secrets = Secrets::default();
        for name in disk.names(Path::new("/"))? {
            let ending = Path::new(&name).extension().unwrap_or_default();
            if name.starts_with('.')
                || !["json", "yaml", "yml"].iter().any(|known| ending == *known)
            {
                continue;
            }
            let path = Path::new("/").join(&name);
            let Some((_, manifest)) = disk.manifest(&secrets, &path)? else {
                continue;
            };
            disk.refuse_misleading(&path)?;
            for Secret { name, .. } in manifest.secrets() {
                if let Some(other) = secrets.paths.insert(name.clone(), path.clone()) {
                    let why = format!("has the Secret {name}, as {} has", other.shown());
                    return Err(StoreError::Refused { path, why });
                }
            }
        }
        disk.secrets = Some(secrets);
        disk.is_live = false;
        Ok(disk)
    }

    /// The operator types a command with this path, and kubectl must read the same file: it follows links on this machine, splits paths at
    /// commas and expands patterns.
    fn refuse_misleading(&self, path: &Path) -> Result<(), StoreError> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let name = path.file_name().and_then(|name| name.to_str());
        let why = if !name.is_some_and(|name| name.chars().all(is_plain)) {
            "has a name that programs read differently"
        } else if self.root().as_os_str().as_encoded_bytes().contains(&b',') {
            "is in a directory with a comma in its name, where kubectl splits it"
        } else if self
            .root()
            .to_str()
            .is_none_or(|root| printable(root) != root)
        {
            "is in a directory whose name cannot be printed as it is"
        } else if matches!(
            self.read_file(&Place::Entry(path.to_path_buf()), LIMIT)?,
            Observed::Present((_, Blob::Link(_)))
        ) {
            "is a link, which kubectl could follow to another file"
        } else {
            return Ok(());
        };
        Err(StoreError::Refused {
            path: path.to_path_buf(),
            why: why.to_owned(),
        })
    }

    /// Opens the Secrets of a management cluster. `root` is a directory of this host.
    pub fn open_cluster(root: &Path, cluster: Cluster) -> Result<Self, StoreError> {
        let mut disk = Self::open(root)?;
        let parsed = read(&cluster)?;
        let paths = parsed.keys().filter_map(|path| {
            let name = path.file_name()?.to_str()?;
            Some((name.to_owned(), path.clone()))
        });
        disk.secrets = Some(Secrets {
            paths: paths.collect(),
            parsed: Mutex::new(parsed),
            cluster: Some(cluster),
        });
        disk.is_live = false;
        Ok(disk)
    }

    /// Reads all Secrets of a management cluster again. Other roots are read each time.
    pub fn refresh(&self) -> Result<(), StoreError> {
        if let Some(secrets) = &self.secrets
            && let Some(cluster) = &secrets.cluster
        {
            *secrets.lock() = read(cluster)?;
        }
        Ok(())
    }

    /// Whether its files are values of Secrets in a management cluster.
    pub fn is_in_cluster(&self) -> bool {
        let secrets = self.secrets.as_ref();
        secrets.is_some_and(|secrets| secrets.cluster.is_some())
    }

    /// Whether its files are values of Secrets, there or in exported manifests.
    pub fn has_secrets(&self) -> bool {
        self.secrets.is_some()
    }

    /// Whether both are values of the same Secret, which are replaced together.
    pub fn joins(&self, one: &Place, other: &Place) -> bool {
        self.secrets.is_some() && one.path().parent() == other.path().parent()
    }

    /// The Secrets below this root, each with the path of its manifest if it is exported; empty for a root with files.
    pub fn secrets(&self) -> Result<Vec<(Secret, Option<PathBuf>)>, StoreError> {
        let mut all = Vec::new();
        let Some(secrets) = &self.secrets else {
            return Ok(all);
        };
        for (name, path) in &secrets.paths {
            let path = secrets.cluster.is_none().then(|| path.clone());
            all.extend(self.secret(name)?.map(|secret| (secret, path)));
        }
        Ok(all)
    }

    /// What else is in an exported manifest: the first object that is no Secret, or a Secret of another name or namespace. Returns its
    /// kind and name with the path of the manifest. Manifests without one of these names do not count.
    pub fn mixed(
        &self,
        names: &BTreeSet<String>,
        namespace: &str,
    ) -> Result<Option<(PathBuf, String)>, StoreError> {
        let Some(secrets) = &self.secrets else {
            return Ok(None);
        };
        for path in secrets.paths.values() {
            let Some((_, manifest)) = self.manifest(secrets, path)? else {
                continue;
            };
            let all = manifest.secrets();
            let is_named = |secret: &Secret| names.contains(&secret.name);
            let other = all
                .iter()
                .find(|one| !is_named(one) || one.namespace != namespace);
            let other = other.map(|other| {
                let place = if is_named(other) {
                    " of another namespace"
                } else {
                    ""
                };
                format!("Secret {}{place}", other.name)
            });
            if let Some(other) = manifest.other().or(other)
                && all.iter().any(is_named)
            {
                return Ok(Some((path.clone(), other)));
            }
        }
        Ok(None)
    }

    /// Whether an object of the management cluster has an annotation. Without the right to read the object, it counts as having none.
    pub fn has_annotation(&self, object: &str, annotation: &str) -> Result<bool, StoreError> {
        let secrets = self.secrets.as_ref();
        let Some(cluster) = secrets.and_then(|secrets| secrets.cluster.as_ref()) else {
            return Ok(false);
        };
        match cluster.kube.get(object) {
            Ok(object) => Ok(!object["metadata"]["annotations"][annotation].is_null()),
            Err(error) if matches!(error.code(), Some(403 | 404)) => Ok(false),
            Err(error) => Err(failed(error)),
        }
    }

    /// Asks the controller of a management cluster to renew these Secrets, and waits until it has answered for all, but no longer than
    /// `patience`. Returns the names of those that have an answer.
    pub fn ask_for_renewal(
        &self,
        names: &[String],
        annotation: &str,
        patience: Duration,
    ) -> Result<Vec<String>, StoreError> {
        let secrets = self.secrets.as_ref();
        let Some(cluster) = secrets.and_then(|secrets| secrets.cluster.as_ref()) else {
            return Ok(Vec::new());
        };
        // Any other may still have the answer to an earlier request.
        let names = cluster.annotate(names, annotation, true).map_err(failed)?;
        let mut renewed = Vec::new();
        clock::wait_for(Instant::now() + patience, Duration::from_secs(1), || {
            // An answer that is lost is asked for again.
            renewed = cluster.with_value(annotation).ok()?;
            names
                .iter()
                .all(|name| renewed.contains(name))
                .then_some(())
        });
        let (renewed, unanswered): (Vec<String>, Vec<String>) = names
            .iter()
            .cloned()
            .partition(|name| renewed.contains(name));
        if !unanswered.is_empty() {
            cluster
                .annotate(&unanswered, annotation, false)
                .map_err(failed)?;
        }
        self.refresh()?;
        Ok(renewed)
    }

    fn secret(&self, name: &str) -> Result<Option<Secret>, StoreError> {
        let Some((secrets, path)) = self.path_of(name) else {
            return Ok(None);
        };
        let manifest = self.manifest(secrets, path)?;
        let secrets = manifest.map_or_else(Vec::new, |(_, manifest)| manifest.secrets());
        Ok(secrets.into_iter().find(|secret| secret.name == name))
    }

    fn path_of(&self, secret: &str) -> Option<(&Secrets, &Path)> {
        let secrets = self.secrets.as_ref()?;
        Some((secrets, secrets.paths.get(secret)?))
    }

    /// Reads and parses a manifest; `None` if it is absent or does not contain the word `Secret`.
    fn manifest(
        &self,
        secrets: &Secrets,
        path: &Path,
    ) -> Result<Option<(Version, Arc<Manifest>)>, StoreError> {
        if secrets.cluster.is_some() {
            let parsed = secrets.lock();
            let found = parsed.get(path);
            return Ok(found.map(|(digest, manifest)| (version(*digest), Arc::clone(manifest))));
        }
        let refused = |why: String| StoreError::Refused {
            path: path.to_path_buf(),
            why,
        };
        let (version, bytes) = match self.read_file(&Place::File(path.to_path_buf()), LIMIT)? {
            Observed::Present((version, Blob::File(bytes))) => (version, bytes),
            Observed::Present(_) | Observed::Absent => return Ok(None),
            Observed::Unknown(why) => return Err(refused(why)),
        };
        let mut parsed = secrets.lock();
        if let Some((digest, manifest)) = parsed.get(path)
            && *digest == version.sha256
        {
            return Ok(Some((version, Arc::clone(manifest))));
        }
        if !bytes.windows(6).any(|word| word == b"Secret") {
            return Ok(None);
        }
        let manifest = Manifest::parse(&bytes).map_err(|error| refused(error.to_string()))?;
        let manifest = Arc::new(manifest);
        parsed.insert(path.to_path_buf(), (version.sha256, Arc::clone(&manifest)));
        Ok(Some((version, manifest)))
    }

    fn find<'a>(&'a self, at: &'a Place) -> Result<Option<Found<'a>>, StoreError> {
        let Some((secret, key)) = names(at.path()) else {
            return Ok(None);
        };
        let Some((secrets, path)) = self.path_of(secret) else {
            return Ok(None);
        };
        let found = self.manifest(secrets, path)?;
        Ok(found.map(|(version, manifest)| Found {
            secret,
            key,
            path,
            version,
            manifest,
        }))
    }

    /// Reads a value as a file. Its owner and times are those of the manifest.
    pub(super) fn read_value(&self, at: &Place) -> Result<Observed<(Version, Blob)>, StoreError> {
        let Some(found) = self.find(at)? else {
            return Ok(Observed::Absent);
        };
        Ok(match found.manifest.value(found.secret, found.key) {
            Err(error) => Observed::Unknown(error.to_string()),
            Ok(None) => Observed::Absent,
            Ok(Some(bytes)) => {
                let version = Version {
                    sha256: Digest::of(&bytes),
                    size: bytes.len() as u64,
                    meta: Meta {
                        mode: 0o600,
                        ..found.version.meta
                    },
                    ..found.version
                };
                Observed::Present((version, Blob::File(bytes)))
            },
        })
    }

    pub(super) fn kind_of_value(&self, path: &Path) -> Result<Observed<Kind>, StoreError> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Ok(Observed::Present(Kind::Directory));
        };
        let listed = self.list_values(parent)?.into_iter();
        let mut found = listed.filter(|(known, _)| known == name);
        Ok(found
            .next()
            .map_or(Observed::Absent, |(_, kind)| Observed::Present(kind)))
    }

    /// The Secrets below `/`, or the keys of a Secret.
    pub(super) fn list_values(
        &self,
        directory: &Path,
    ) -> Result<Vec<(OsString, Kind)>, StoreError> {
        let mut names = directory.iter().skip(1).map(OsStr::to_str);
        let (kind, names) = match (names.next(), names.next()) {
            (None, _) => {
                let all = self.secrets()?.into_iter();
                (
                    Kind::Directory,
                    all.map(|(secret, _)| secret.name).collect(),
                )
            },
            (Some(Some(name)), None) => {
                let secret = self.secret(name)?;
                (
                    Kind::File,
                    secret.map_or_else(Vec::new, |secret| secret.keys),
                )
            },
            _ => (Kind::File, Vec::new()),
        };
        Ok(names.into_iter().map(|name| (name.into(), kind)).collect())
    }

    /// Replaces, adds or removes values of one Secret, at once. The times of its manifest are those of `meta`.
    pub(super) fn swap_values(
        &self,
        changes: &[&Change],
        meta: &Meta,
        times: Times,
        temp: &str,
    ) -> Result<Vec<Observed<Version>>, StoreError> {
        let mut new = Vec::new();
        let mut found = None;
        for change in changes {
            let refused = |why: &str| StoreError::Refused {
                path: change.at.path().to_path_buf(),
                why: why.to_owned(),
            };
            let now = self.read_value(&change.at)?.map(|(version, _)| version);
            swap::compare(&now, &change.at, &change.expect)?;
            let at = self.find(&change.at)?.ok_or_else(|| StoreError::NoSecret {
                path: change.at.path().to_path_buf(),
            })?;
            new.push(match &change.new {
                None => (at.key, None),
                Some(Blob::File(bytes)) => (at.key, Some(bytes.as_slice())),
                Some(_) => return Err(refused("is a value of a Secret, which can only be a file")),
            });
            found = Some(at);
        }
        let Some(found) = found else {
            return Ok(Vec::new());
        };
        // A journal that came with the export can name any file, which the operator then applies.
        if let Some(other) = found.manifest.other() {
            return Err(StoreError::Refused {
                path: changes[0].at.path().to_path_buf(),
                why: format!("is in one file with {other}"),
            });
        }
        let text = found.manifest.with(found.secret, &new);
        let text = text.map_err(|error| StoreError::Refused {
            path: found.path.to_path_buf(),
            why: error.to_string(),
        })?;
        self.replace_manifest(&found, text, meta, times, temp)?;
        let places = changes.iter().map(|change| self.read_value(&change.at));
        places
            .map(|seen| Ok(seen?.map(|(version, _)| version)))
            .collect()
    }

    fn replace_manifest(
        &self,
        found: &Found,
        text: Zeroizing<Vec<u8>>,
        meta: &Meta,
        times: Times,
        temp: &str,
    ) -> Result<(), StoreError> {
        let secrets = self.secrets.as_ref();
        if let Some((secrets, cluster)) =
            secrets.and_then(|secrets| Some((secrets, secrets.cluster.as_ref()?)))
        {
            let stored = cluster.write(found.secret, &text);
            let Ok(Some(stored)) = stored else {
                // The answer may be lost although the Secret was replaced.
                self.refresh()?;
                return Err(match stored {
                    Err(error) if cluster::is_invalid(&error) => StoreError::FixedSecret {
                        name: found.secret.to_owned(),
                        source: Box::new(error),
                    },
                    Err(error) => failed(error),
                    Ok(_) => StoreError::Changed {
                        path: found.path.to_path_buf(),
                    },
                });
            };
            let parsed = parse(found.path, &stored)?;
            secrets.lock().insert(found.path.to_path_buf(), parsed);
            return Ok(());
        }
        let meta = Meta {
            atime: meta.atime,
            mtime: meta.mtime,
            ..found.version.meta.clone()
        };
        let place = Place::File(found.path.to_path_buf());
        let before = Observed::Present(found.version.clone());
        let new = Blob::File(text);
        self.swap_file(&place, &before, Some(&new), &meta, times, temp)?;
        Ok(())
    }

    /// The file that a change of this place replaces: for a value, its manifest.
    pub(super) fn file_of(&self, at: &Place) -> Place {
        let path = names(at.path()).and_then(|(secret, _)| self.path_of(secret));
        path.map_or_else(|| at.clone(), |(_, path)| Place::File(path.to_path_buf()))
    }
}

impl Secrets {
    fn lock(&self) -> MutexGuard<'_, Parsed> {
        self.parsed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads the Secrets of a management cluster.
fn read(cluster: &Cluster) -> Result<Parsed, StoreError> {
    let manifests = cluster.read();
    let manifests = manifests.map_err(failed)?;
    let mut all = Parsed::new();
    for (name, text) in manifests {
        let path = Path::new("/").join(name);
        let parsed = parse(&path, &text)?;
        all.insert(path, parsed);
    }
    Ok(all)
}

fn failed(error: KubeError) -> StoreError {
    StoreError::Cluster {
        source: Box::new(error),
    }
}

fn parse(path: &Path, text: &[u8]) -> Result<(Digest, Arc<Manifest>), StoreError> {
    let manifest = Manifest::parse(text).map_err(|error| StoreError::Refused {
        path: path.to_path_buf(),
        why: error.to_string(),
    })?;
    Ok((Digest::of(text), Arc::new(manifest)))
}

/// The version of a manifest that is not a file.
fn version(sha256: Digest) -> Version {
    use rustix::process::{getegid, geteuid};
    let epoch = FileTime {
        seconds: 0,
        nanos: 0,
    };
    Version {
        sha256,
        size: 0,
        link: None,
        directory: false,
        meta: Meta {
            mode: 0o600,
            uid: geteuid().as_raw(),
            gid: getegid().as_raw(),
            label: None,
            attributes: BTreeMap::new(),
            atime: epoch,
            mtime: epoch,
        },
    }
}

/// The names of the Secret and the key in `/SECRET/KEY`.
fn names(path: &Path) -> Option<(&str, &str)> {
    let (secret, key) = path.to_str()?.strip_prefix('/')?.split_once('/')?;
    (!key.contains('/')).then_some((secret, key))
}

#[cfg(test)]
mod tests;

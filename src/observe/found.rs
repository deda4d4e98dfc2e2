//! Finds certificates in files that the profile does not list: bundles, chains, kubeconfig copies, the kubelet's serving pair.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::host::fs::{Rights, StoreError};
use crate::node::inventory::{Found, FoundKind};
use crate::node::kubeconfig::{Kubeconfig, Material};
use crate::node::location::{Kind, Observed};
use crate::node::profile::Profile;
use crate::observe::mentions_certificate;
use crate::observe::reader::{Reader, parsed_certs};
use crate::pki::cert::Cert;
use crate::pki::pem;

/// How many levels below a search directory to descend.
const DEPTH: u8 = 6;

/// How many files and directories of a user are searched. Any user can have millions.
const MOST: usize = 200;

/// How many bytes of a user's files are read. Parsing a megabyte takes a second.
const MOST_BYTES: u64 = 2 << 20;

/// How many certificates in files of a user are reported. Each becomes a line, and several metrics.
const MOST_CERTS: usize = 50;

/// How much of a user's files is reported, by [`weight`]. Ansible and `inspect --from` refuse results of several megabytes.
const MOST_REPORTED: usize = 96 << 10;

/// The same for a service such as etcd, which may have the certificates of hundreds of nodes beside its own.
const MOST_OF_SERVICE: usize = 1 << 20;

/// What may still be searched below a directory.
struct Bounds {
    left: usize,
    certs: usize,
    reported: usize,
    /// How many bytes may still be read; no file may be larger.
    bytes: u64,
    /// A user can put a link to any file here, so files are read with the user's rights, and what cannot be read is left out.
    is_of_user: bool,
    is_of_root: bool,
    /// The owner of the layout, who counts as root.
    root: u32,
}

impl Bounds {
    fn of_user(root: u32) -> Self {
        Self {
            left: MOST,
            certs: MOST_CERTS,
            reported: MOST_REPORTED,
            bytes: MOST_BYTES,
            is_of_user: true,
            is_of_root: false,
            root,
        }
    }

    /// The bounds for the files of root or of a service.
    fn of_system(rights: Rights, root: u32) -> Self {
        let is_of_root = rights == Rights::Own;
        Self {
            left: usize::MAX,
            certs: usize::MAX,
            reported: if is_of_root {
                usize::MAX
            } else {
                MOST_OF_SERVICE
            },
            bytes: u64::MAX,
            is_of_user: false,
            is_of_root,
            root,
        }
    }

    /// The bounds for a file or directory of another account among those of root.
    fn narrowed(
        &self,
        rights: impl FnOnce(u32) -> Result<Rights, StoreError>,
    ) -> Result<Option<Self>, StoreError> {
        if self.is_of_user {
            return Ok(None);
        }
        let rights = rights(self.root)?;
        if rights.are_of_user() {
            return Ok(Some(Self::of_user(self.root)));
        }
        let begins = self.is_of_root && rights != Rights::Own;
        Ok(begins.then(|| Self::of_system(rights, self.root)))
    }
}

/// Searches the profile's directories; sorted by path.
pub(super) fn search(
    reader: &Reader,
    profile: &Profile,
    owned: &[PathBuf],
) -> Result<Vec<Found>, StoreError> {
    let root = reader.owner(&profile.anchor)?.map_or(0, |(uid, _)| uid);
    let owned: BTreeSet<&Path> = owned.iter().map(PathBuf::as_path).collect();
    let mut found = Vec::new();
    for pattern in &profile.search {
        for dir in reader.expand(pattern)? {
            let rights = reader.rights_at(&dir, root)?;
            let is_of_layout = || owned.iter().any(|path| path.starts_with(&dir));
            let mut bounds = if rights.are_of_user() || rights != Rights::Own && !is_of_layout() {
                Bounds::of_user(root)
            } else {
                Bounds::of_system(rights, root)
            };
            search_below(reader, (&dir, DEPTH), &owned, &mut bounds, &mut found)?;
        }
    }
    found.sort_by(|a: &Found, b| a.path.cmp(&b.path));
    found.dedup_by(|a, b| a.path == b.path);
    Ok(found)
}

fn search_below(
    reader: &Reader,
    (dir, depth): (&Path, u8),
    owned: &BTreeSet<&Path>,
    bounds: &mut Bounds,
    found: &mut Vec<Found>,
) -> Result<(), StoreError> {
    for (name, kind) in reader.list(dir)? {
        let Some(left) = bounds.left.checked_sub(1) else {
            return Ok(());
        };
        bounds.left = left;
        let path = dir.join(&name);
        match kind {
            // kubectl's discovery cache has thousands of files.
            Kind::Directory if depth > 0 && name != "cache" => {
                // Who can add a file counts, also in a sticky directory.
                let mut narrowed = bounds.narrowed(|root| reader.rights_to_add(&path, root))?;
                let bounds = narrowed.as_mut().unwrap_or(bounds);
                search_below(reader, (&path, depth - 1), owned, bounds, found)?;
            },
            Kind::File if !owned.contains(path.as_path()) => {
                let mut narrowed = bounds.narrowed(|root| reader.rights_at(&path, root))?;
                found.extend(within(reader, path, narrowed.as_mut().unwrap_or(bounds))?);
            },
            _ => {},
        }
    }
    Ok(())
}

/// The certificates of a file, as far as the bounds have room for them.
fn within(
    reader: &Reader,
    path: PathBuf,
    bounds: &mut Bounds,
) -> Result<Option<Found>, StoreError> {
    let classified = match classify(reader, path, bounds) {
        Err(_) if bounds.is_of_user => None,
        classified => classified?,
    };
    if classified.as_ref().map_or(0, weight) > bounds.reported {
        // A service may have honest certificates there, so the operator is told once.
        let is_first = !bounds.is_of_user && std::mem::take(&mut bounds.reported) > 0;
        let why = "and the further files of its account are left out: they would take more than 1 MiB of this report";
        let chain = Observed::Unknown(why.to_owned());
        return Ok(classified
            .filter(|_| is_first)
            .map(|one| Found { chain, ..one }));
    }
    bounds.reported -= classified.as_ref().map_or(0, weight);
    let chain = classified.iter().filter_map(|one| one.chain.present());
    bounds.certs -= chain.map(Vec::len).sum::<usize>().min(bounds.certs);
    Ok(classified)
}

/// The bytes that the owner of a file chooses in a report, which names the path several times for each certificate.
fn weight(found: &Found) -> usize {
    // JSON needs six bytes for a control character.
    let bytes = found.path.as_os_str().as_encoded_bytes().iter();
    let path: usize = bytes
        .map(|byte| if byte.is_ascii_control() { 24 } else { 4 })
        .sum();
    match &found.chain {
        Observed::Present(chain) => chain.iter().map(|cert| path + cert.der.len()).sum(),
        Observed::Unknown(why) => path + 4 * why.len(),
        Observed::Absent => path,
    }
}

fn classify(
    reader: &Reader,
    path: PathBuf,
    bounds: &mut Bounds,
) -> Result<Option<Found>, StoreError> {
    let named = matches!(
        path.extension().and_then(|e| e.to_str()),
        Some("crt" | "pem" | "cer")
    );
    let seen = if bounds.is_of_user {
        reader.glance_as_user(&path, bounds.bytes)?
    } else {
        reader.glance(&path)?
    };
    bounds.bytes -= seen.present().map_or(0, |(_, bytes)| bytes.len() as u64);
    let meta = seen.present().map(|(meta, _)| meta.clone());
    let chain = match seen.map(|(_, bytes)| bytes) {
        Observed::Present(bytes) if is_kubeconfig(&bytes) => {
            let kind = if is_replaced_kubeconfig(&path) {
                FoundKind::KubeconfigOld
            } else {
                FoundKind::Kubeconfig
            };
            return Ok(client_certs(&bytes).map(|chain| Found {
                path,
                kind,
                chain,
                meta,
            }));
        },
        // cfssl gives its private keys the ending `.pem`, too.
        Observed::Present(bytes)
            if mentions_certificate(&bytes) || (named && pem::key_lines(&bytes) == 0) =>
        {
            if bounds.certs == 0 {
                return Ok(None);
            }
            parsed_certs(first_blocks(&bytes, bounds.certs))
        },
        Observed::Unknown(why) if named => Observed::Unknown(why),
        _ => return Ok(None),
    };
    let kind = match chain.present() {
        _ if !bounds.is_of_user && path.ends_with("pki/kubelet.crt") => FoundKind::KubeletServing,
        _ if !bounds.is_of_user && is_old_kubelet(&path) => FoundKind::KubeletOld,
        Some(chain) if chain.len() > 1 && chain.iter().all(|cert| cert.is_ca) => FoundKind::Bundle,
        _ => FoundKind::Certificate,
    };
    Ok(Some(Found {
        path,
        kind,
        chain,
        meta,
    }))
}

/// The text up to the end of so many PEM blocks.
fn first_blocks(text: &[u8], most: usize) -> &[u8] {
    let begin = b"-----BEGIN ";
    let mut begins = text
        .windows(begin.len())
        .enumerate()
        .filter(|(_, at)| at == begin);
    begins.nth(most).map_or(text, |(behind, _)| &text[..behind])
}

/// Whether a file is a rotated kubelet certificate, such as `kubelet-client-2026-11-22-08-15-43.pem`: client-go keeps the
/// old files beside the current one (`util/certificate/certificate_store.go`).
fn is_old_kubelet(path: &Path) -> bool {
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    let stamp = name
        .strip_prefix("kubelet-client-")
        .or_else(|| name.strip_prefix("kubelet-server-"));
    stamp
        .and_then(|rest| rest.strip_suffix(".pem"))
        .is_some_and(|stamp| {
            stamp.len() == 19 && stamp.bytes().all(|b| b.is_ascii_digit() || b == b'-')
        })
}

/// Whether a file is a kubeconfig that [`crate::ops::access::refresh`] renamed, such as `config.20261122T081543Z.old`.
fn is_replaced_kubeconfig(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    let stem = name.and_then(|name| name.strip_suffix(".old"));
    let stamp = stem
        .and_then(|stem| stem.rsplit_once('.'))
        .map(|(_, stamp)| stamp);
    stamp.is_some_and(|stamp| {
        stamp.len() == 16
            && stamp
                .bytes()
                .all(|b| b.is_ascii_digit() || b"TZ".contains(&b))
    })
}

fn is_kubeconfig(bytes: &[u8]) -> bool {
    let needle = b"client-certificate-data";
    bytes.windows(needle.len()).any(|window| window == needle)
}

fn client_certs(bytes: &[u8]) -> Option<Observed<Vec<Cert>>> {
    match Kubeconfig::parse(bytes) {
        Ok(kubeconfig) => match &kubeconfig.cert {
            Material::Embedded(pem) => Some(parsed_certs(pem)),
            Material::Absent | Material::File(_) => None,
        },
        Err(error) => Some(Observed::Unknown(error.to_string())),
    }
}

//! Prepares and checks the directory from which k3s and RKE2 take new CAs (`k3s certificate rotate-ca --path DIR`).
//!
//! Each CA is renewed with its own key, so what it signed stays valid. Its new file also contains the old certificates, because
//! the server verifies the new one with them (k3s-io/k3s, pkg/server/handlers/cert.go, `validateCA`).
//!
//! The server is written in Go, which finds no path between two CA certificates with the same subject, key and alternative names
//! (crypto/x509, `alreadyInChain`). So each new one gets another alternative name, which nothing else reads.

use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use crate::diagnose::defect::{self, RenewBefore};
use crate::host::fs::{Disk, Readers, RunDir, StoreError, absolute, complete_together};
use crate::node::inventory::AuthorityState;
use crate::node::location::{Blob, Kind, Observed, Place};
use crate::node::profile::source;
use crate::observe::Depth;
use crate::ops::ca::{CaError, Made, NewFile, require_root, write_all};
use crate::ops::target::Target;
use crate::pki::cert::Cert;
use crate::pki::chain;
use crate::pki::crypto::{self, Signer};
use crate::pki::digest::Digest;
use crate::pki::issue::{self, Authority};
use crate::pki::key::PrivateKey;
use crate::pki::name::quoted_path;
use crate::pki::san::San;
use crate::pki::utc::Utc;

/// The new CAs, and what to do with them.
pub struct Staged {
    pub files: Vec<Made>,
    /// The command that takes the directory, and then the command that restarts the software.
    pub next: [String; 2],
    /// The file with the token for agents. A token may contain the digest of a CA, which changes.
    pub token: PathBuf,
    /// For how many files that this command did not make no digest was given.
    pub unknown: usize,
}

/// Why files that this command did not make may be taken.
#[derive(Clone, Copy)]
pub struct Trusted<'a> {
    /// Their paths below the directory, with the digests of their originals.
    pub sha256: &'a [(PathBuf, Digest)],
    /// The operator says that nobody else had them.
    pub without_digest: bool,
}

/// Renews each CA that the directory lacks, and checks all as the server will.
///
/// # Errors
///
/// Also if one of them would be refused. Files that are there are never replaced.
pub fn stage(target: &Target, out: &Path, trusted: Trusted) -> Result<Staged, CaError> {
    let profile = &target.profile;
    let software = profile.renewed_by.as_ref();
    let software = software.ok_or_else(|| CaError::NoSoftware(profile.name.clone()))?;
    let inventory = target.observe(false, Depth::Files)?;
    let own = source::first(&software.directory, profile, &inventory.facts);
    let own = own.map_or_else(PathBuf::new, |fact| fact.value.into());
    if inventory.authorities.is_empty() {
        return Err(CaError::NoCa(profile.name.clone()));
    }
    let host = Disk::open(Path::new("/"))?;
    if out.is_dir() {
        refuse_files_of_others(&host, &absolute(out))?;
    }
    for (name, digest) in trusted.sha256 {
        let path = out.join(name);
        if Digest::of(&read(&host, &path)?) != *digest {
            return Err(CaError::OtherDigest(path));
        }
    }
    let mut places = Vec::new();
    for authority in &inventory.authorities {
        let [cert, key] = [&authority.cert_path, &authority.key_path]
            .map(|path| path.strip_prefix(&own).ok().map(|below| out.join(below)));
        // An agent has copies of the CA certificates, and no keys.
        let no_key = || CaError::NoKey(authority.cert_path.clone());
        let (cert, key) = cert.zip(key).ok_or_else(no_key)?;
        if !cert.exists() && authority.cert().is_some_and(|own| !own.self_issued()) {
            let ca = authority.cert_path.clone();
            return Err(CaError::NotIssued { ca, place: cert });
        }
        places.push((cert, key));
    }
    let mut files = Vec::new();
    let (mut is_forced, mut unknown) = (false, Vec::new());
    for (authority, (cert, key)) in inventory.authorities.iter().zip(&places) {
        let half = |error| {
            if files.is_empty() {
                error
            } else {
                CaError::Half(Box::new(error))
            }
        };
        let is_left = |stage: &RunDir, name: &str| {
            let mut cas = inventory.authorities.iter();
            cas.any(|ca| {
                ca.cert_path.parent() == authority.cert_path.parent() && is_renewal(ca, stage, name)
            })
        };
        complete_together(cert.parent().unwrap_or(cert), is_left)
            .map_err(|error| half(error.into()))?;
        if !cert.exists() {
            renew(target, authority, inventory.at, (cert, key)).map_err(half)?;
        } else if !key.exists() {
            add_key(target, authority, (cert, key)).map_err(half)?;
        }
        let checked = check(authority, inventory.at, (cert, key))?;
        is_forced |= !checked.is_successor;
        unknown.extend(checked.needs_digest.then(|| cert.clone()));
        files.push(checked.made);
    }
    // Another user may have made the directory meanwhile.
    refuse_files_of_others(&host, &absolute(out))?;
    // First, because many of them would scroll the CAs away.
    let others = other_files(&host, out, &places)?;
    unknown.extend(others.iter().map(|file| file.path.clone()));
    let unknown = count_uncompared(out, unknown, trusted)?;
    files.splice(..0, others);
    let force = if is_forced { " --force" } else { "" };
    let take = format!("{} {}{force}", software.rotate_ca, quoted_path(out));
    Ok(Staged {
        files,
        next: [take, software.restart.clone()],
        token: own.join("token"),
        unknown,
    })
}

/// Counts the files for which no digest was given, and refuses them unless the operator vouches for them. The refusal does not show their
/// digests, which he would paste.
fn count_uncompared(
    out: &Path,
    mut paths: Vec<PathBuf>,
    trusted: Trusted,
) -> Result<usize, CaError> {
    paths.retain(|path| {
        trusted
            .sha256
            .iter()
            .all(|(name, _)| out.join(name) != *path)
    });
    match paths.first() {
        Some(first) if !trusted.without_digest => Err(CaError::Unknown {
            first: first.clone(),
            count: paths.len(),
        }),
        _ => Ok(paths.len()),
    }
}

/// Whether an interrupted call may have left a file. Any other came hidden in a copy, where the operator has not seen it.
fn is_renewal(ca: &AuthorityState, stage: &RunDir, name: &str) -> bool {
    let is_key = ca.key_path.ends_with(name);
    if !is_key && !ca.cert_path.ends_with(name) {
        return false;
    }
    let text = match stage.read(name) {
        Ok(Some(text)) => text,
        // It is in its place already.
        Ok(None) => return true,
        Err(_) => return false,
    };
    let Some(old @ [first, ..]) = ca.chain.present().map(Vec::as_slice) else {
        return false;
    };
    if is_key {
        return crypto::is_key_of(&text, first);
    }
    is_own_renewal(&Cert::all_from_plain_pem(&text).unwrap_or_default(), old)
}

/// Whether a file has what [`renew`] writes. Only the CA's key can make that.
fn is_own_renewal(certs: &[Cert], old: &[Cert]) -> bool {
    let both = certs.split_first().zip(old.first());
    both.is_some_and(|((new, rest), first)| {
        rest == old && new.spki == first.spki && crypto::verify(new, first).is_ok()
    })
}

/// A renewal in the second in which the CA was made ends with it, but has another alternative name.
fn is_later(new: &Cert, old: &Cert) -> bool {
    new.not_after > old.not_after || new.not_after == old.not_after && new.sans != old.sans
}

/// All files below a directory but those of the CAs. The server takes `service.key` from there, which signs tokens, and passwords.
fn other_files(
    host: &Disk,
    directory: &Path,
    places: &[(PathBuf, PathBuf)],
) -> Result<Vec<Made>, StoreError> {
    let mut files = Vec::new();
    for (name, kind) in host.list(&absolute(directory))? {
        let path = directory.join(name);
        let mut of_cas = places.iter().flat_map(|(cert, key)| [cert, key]);
        if kind == Kind::Directory {
            files.extend(other_files(host, &path, places)?);
        } else if !of_cas.any(|known| *known == path) {
            let what = "was there already, and is not checked; the server may take it, too";
            files.push(Made {
                path,
                what: what.to_owned(),
                sha256: None,
            });
        }
    }
    Ok(files)
}

/// The server also takes files that rescue-kit does not write, such as the key for tokens. In a copy, a link can lead back to the stick.
fn refuse_files_of_others(host: &Disk, directory: &Path) -> Result<(), StoreError> {
    host.refuse_others_in(directory)?;
    for (name, kind) in host.list(directory)? {
        let path = directory.join(name);
        host.refuse_others(&path)?;
        match kind {
            Kind::Directory => refuse_files_of_others(host, &path)?,
            Kind::File => {},
            Kind::Link | Kind::Special => {
                let why = "is neither a file nor a directory, and a key that you copied to that name may have leaked".to_owned();
                return Err(StoreError::Refused { path, why });
            },
        }
    }
    Ok(())
}

/// Writes the CA's renewed certificate, followed by the old ones, and its key.
fn renew(
    target: &Target,
    authority: &AuthorityState,
    at: Utc,
    (cert, key): (&Path, &Path),
) -> Result<(), CaError> {
    let old = chain_of(authority)?;
    let first = &old[0];
    require_root(target, authority, first)?;
    let pem = read(&target.disk, &authority.key_path)?;
    let private = private_key(&authority.key_path, &pem)?;
    let signer = Authority::load(first.clone(), Vec::new(), &private)?;
    let until = at.plus(first.not_after.since(first.not_before));
    let new = issue::reissue(
        first,
        &signer,
        &first.spki,
        at.backdated(),
        until,
        None,
        &[San::Dns(format!("renewed-{}", at.compact().to_lowercase()))],
    )?;
    let all = std::iter::once(&new).chain(old).map(Cert::to_pem);
    let files = vec![
        NewFile::new(name_of(cert), &all.collect::<String>(), ""),
        NewFile::new(name_of(key), &private.to_pem(), ""),
    ];
    write_all(cert.parent().unwrap_or(cert), files, Readers::OwnerAlone)?;
    Ok(())
}

/// Writes the node's key beside a certificate that was issued for it. The operator's `cp` would follow a link that came with the certificate.
fn add_key(
    target: &Target,
    authority: &AuthorityState,
    (cert, key): (&Path, &Path),
) -> Result<(), CaError> {
    let text = read(&Disk::open(Path::new("/"))?, cert)?;
    let issued = Cert::all_from_plain_pem(&text).unwrap_or_default();
    let own = &chain_of(authority)?[0];
    if issued.first().is_none_or(|issued| issued.spki != own.spki) {
        return Ok(());
    }
    let pem = read(&target.disk, &authority.key_path)?;
    let private = private_key(&authority.key_path, &pem)?;
    let file = NewFile::new(name_of(key), &private.to_pem(), "");
    write_all(key.parent().unwrap_or(key), vec![file], Readers::OwnerAlone).map(drop)
}

fn name_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

struct Checked {
    made: Made,
    /// Whether the old CA vouches for it. Without that, the server has to be told to take it.
    is_successor: bool,
    /// Whether the file is no renewal that this command made.
    needs_digest: bool,
}

/// Checks a new CA as the server does, and describes it.
fn check(
    authority: &AuthorityState,
    at: Utc,
    (cert, key): (&Path, &Path),
) -> Result<Checked, CaError> {
    let host = Disk::open(Path::new("/"))?;
    for path in [cert, key] {
        host.refuse_others(&absolute(path))?;
    }
    let unfit = |why: &str| CaError::NoAnchor {
        path: cert.to_path_buf(),
        why: why.to_owned(),
    };
    let text = read(&host, cert)?;
    let all = Cert::all_from_plain_pem(&text).map_err(|source| CaError::Cert {
        path: cert.to_path_buf(),
        source,
    })?;
    let [new, others @ ..] = all.as_slice() else {
        return Err(unfit("holds no certificate"));
    };
    if others.is_empty() {
        return Err(unfit(
            "holds one certificate, and needs the CA above it or the old one, too",
        ));
    }
    if let Some(flaw) = new.flaw_as_issuer() {
        return Err(unfit(&flaw));
    }
    if let Some(defect) = defect::validity(new, at, RenewBefore::Expired) {
        return Err(unfit(&defect.text(at)));
    }
    let private = private_key(key, &read(&host, key)?)?;
    if !Signer::load(&private)?.fits(new) {
        return Err(unfit("does not match the key beside it"));
    }
    let is_valid = |cert: &Cert| defect::validity(cert, at, RenewBefore::Expired).is_none();
    let names = |cert: &Cert| (cert.subject.clone(), cert.spki.clone(), cert.sans.clone());
    let signed = |cert: &Cert, by: &Cert| {
        is_valid(by) && names(cert) != names(by) && crypto::verify(cert, by).is_ok()
    };
    let old = chain_of(authority)?;
    let is_successor = chain::way(new, others, old, &signed).is_ok();
    // A longer one could hold another fingerprint.
    let subject = |cert: &Cert| format!("{:.60}", cert.subject.to_string());
    let mut what = vec![format!("{} until {}", subject(new), new.not_after.date())];
    let has_other_key = |cert: &Cert| old.iter().all(|own| own.spki != cert.spki);
    what.extend(has_other_key(new).then(|| format!("has another key ({})", new.sha256())));
    let added = others.iter().filter(|cert| !old.contains(cert));
    what.extend(added.map(|cert| format!("also trusts {} ({})", subject(cert), cert.sha256())));
    let is_earlier = !has_other_key(new) && !is_later(new, &old[0]);
    what.extend(is_earlier.then(|| "ends no later than the present CA".to_owned()));
    if !is_successor {
        what.push("the present CA does not vouch for it, so it needs --force".to_owned());
    }
    let made = Made {
        path: cert.to_path_buf(),
        what: what.join("; "),
        sha256: None,
    };
    Ok(Checked {
        made,
        is_successor,
        needs_digest: is_earlier || !is_own_renewal(&all, old),
    })
}

fn chain_of(authority: &AuthorityState) -> Result<&[Cert], CaError> {
    let chain = authority.chain.present().map(Vec::as_slice);
    chain.ok_or_else(|| CaError::Unreadable(authority.cert_path.clone()))
}

fn private_key(path: &Path, pem: &[u8]) -> Result<PrivateKey, CaError> {
    PrivateKey::from_pem(pem).map_err(|why| CaError::NoAnchor {
        path: path.to_path_buf(),
        why: why.to_string(),
    })
}

fn read(disk: &Disk, path: &Path) -> Result<Zeroizing<Vec<u8>>, CaError> {
    match disk.read(&Place::File(absolute(path)))? {
        Observed::Present((_, Blob::File(text))) => Ok(text),
        _ => Err(CaError::Unreadable(path.to_path_buf())),
    }
}

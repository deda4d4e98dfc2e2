//! Manages the certificate file that the controller manager signs with. The file must contain exactly one certificate,
//! otherwise the controller manager exits as soon as it gets its lease (kubernetes/kubernetes,
//! `pkg/controller/certificates/signer/ca_provider.go`). So it needs a separate file while the others trust two CAs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::diagnose::finding::Finding;
use crate::node::inventory::{AuthorityState, Inventory};
use crate::node::profile::{CONTROLLER_MANAGER, Profile};
use crate::pki::cert::Cert;
use crate::plan::replacement::Replacement;
use crate::plan::rotation::{refusal, replacement};
use crate::plan::step::{Slot, Source};

/// New values of flags; `None` removes the flag.
type Values = BTreeMap<String, Option<PathBuf>>;

/// Gives the controller manager a separate signing certificate file, if it signs with the one that others use for trust.
///
/// # Errors
///
/// Its flags are not in a manifest, so rescue-kit cannot change them.
pub(super) fn split_file(
    authority: &AuthorityState,
    signing: Option<&Cert>,
    inventory: &Inventory,
    profile: &Profile,
) -> Result<Vec<(String, Replacement)>, Finding> {
    let shared: Vec<String> = flags(inventory)
        .into_iter()
        .filter(|(_, path)| *path == authority.cert_path)
        .map(|(flag, _)| flag)
        .collect();
    if shared.is_empty() || authority.external {
        return Ok(Vec::new());
    }
    let Some(manifest) = manifest(profile) else {
        let text = format!(
            "is the file that {CONTROLLER_MANAGER} signs with (--{}), which must contain only one certificate",
            shared[0]
        );
        let hint = "let that flag name a separate copy of the CA certificate, restart kube-controller-manager, and try again";
        return Err(refusal(authority, &text, hint));
    };
    let own = own_file(authority);
    let pem = signing.map(Cert::to_pem).unwrap_or_default();
    let values: Values = shared
        .into_iter()
        .map(|flag| (flag, Some(own.clone())))
        .collect();
    let id = &authority.id;
    Ok(vec![
        (
            id.clone(),
            file(
                &own,
                Source::Text(pem),
                "the former CA signs until the new one does",
            ),
        ),
        (
            id.clone(),
            flag(manifest, values, "signs with a separate file"),
        ),
    ])
}

/// Puts the new CA certificate into the separate signing files.
pub(super) fn replace_certificate(
    authority: &AuthorityState,
    new: &[Cert],
    inventory: &Inventory,
) -> Vec<(String, Replacement)> {
    let pem = new.first().map(Cert::to_pem).unwrap_or_default();
    let replacement = |path: &PathBuf| file(path, Source::Text(pem.clone()), "the new CA signs");
    let mut paths = separate_files(authority, inventory);
    paths.extend(authority.signing.iter().cloned());
    paths
        .iter()
        .map(|path| (authority.id.clone(), replacement(path)))
        .collect()
}

/// Lets the controller manager sign with the CA's own file again, and removes the separate one.
pub(super) fn join_file(
    authority: &AuthorityState,
    inventory: &Inventory,
    profile: &Profile,
) -> Vec<(String, Replacement)> {
    let own = own_file(authority);
    let ours: Values = flags(inventory)
        .into_iter()
        .filter(|(_, path)| *path == own)
        .map(|(flag, _)| (flag, Some(authority.cert_path.clone())))
        .collect();
    let Some(manifest) = manifest(profile).filter(|_| !ours.is_empty()) else {
        return Vec::new();
    };
    let id = &authority.id;
    vec![
        (
            id.clone(),
            flag(manifest, ours, "signs with the CA's own file again"),
        ),
        (id.clone(), file(&own, Source::Nothing, "no longer needed")),
    ]
}

/// Stops signing on this node, because the new CA's key is not here: removes the flags, as kubeadm does, and the former key.
///
/// # Errors
///
/// The flags are not in a manifest, so rescue-kit cannot remove them; or the layout always signs.
pub(super) fn stop_signing(
    authority: &AuthorityState,
    new: &[Cert],
    inventory: &Inventory,
    profile: &Profile,
) -> Result<Vec<(String, Replacement)>, Finding> {
    let own = own_file(authority);
    if !authority.signing.is_empty() {
        let text = "cannot be dropped without the key of the new CA, because this control plane always signs";
        let hint = "with that key in the directory: rescue-kit ca rotate sign --from DIR";
        return Err(refusal(authority, text, hint));
    }
    let keys = || authority.keys.iter().chain([&authority.key_path]);
    let separate = separate_files(authority, inventory);
    let certs = || separate.iter().chain([&own, &authority.cert_path]);
    let is_own = |path: &PathBuf| keys().chain(certs()).any(|known| known == path);
    // The flags go in pairs, also if one names its file by a link.
    let pair_of = |flag: &str| flag.replace("key-file", "cert-file");
    let flags = all_flags(inventory);
    let own_flags = flags.iter().filter(|(_, path)| is_own(path));
    let pairs: BTreeSet<String> = own_flags.map(|(flag, _)| pair_of(flag)).collect();
    let values: Values = flags
        .into_iter()
        .filter(|(flag, _)| pairs.contains(&pair_of(flag)))
        .map(|(flag, _)| (flag, None))
        .collect();
    let id = &authority.id;
    let mut all = Vec::new();
    if !values.is_empty() {
        let Some(manifest) = manifest(profile) else {
            let text = format!(
                "is the file that {CONTROLLER_MANAGER} signs with, and its key has to be removed"
            );
            let hint = "remove each --cluster-signing flag that names a certificate or key from its flags, restart it, and try again";
            return Err(refusal(authority, &text, hint));
        };
        let why = "no longer signs, because the CA's key is elsewhere";
        all.push((id.clone(), flag(manifest, values, why)));
    }
    let gone = [&own].into_iter().chain(keys());
    let gone = gone.filter(|path| inventory.version(path).is_some());
    let gone = gone.map(|path| (id.clone(), file(path, Source::Nothing, "of the former CA")));
    all.extend(gone);
    // Other flags may name these files, too.
    let others = replace_certificate(authority, new, inventory).into_iter();
    all.extend(others.filter(|(_, other)| other.at.path() != own));
    Ok(all)
}

/// The copies of the CA's certificate that are used for trust, not for signing.
pub(super) fn trust_files<'a>(
    authority: &'a AuthorityState,
    inventory: &'a Inventory,
) -> impl Iterator<Item = &'a PathBuf> {
    let signs = flags(inventory);
    let copies = authority.copies.iter();
    let copies = copies.filter(|path| !authority.signing.contains(path));
    copies.filter(move |path| signs.iter().all(|(_, own)| own != *path))
}

/// Whether a path is the separate signing file that rescue-kit creates for a CA.
pub(in crate::plan) fn is_own_file(authority: &AuthorityState, path: &Path) -> bool {
    path == own_file(authority)
}

/// The separate signing files, which rescue-kit or an administrator created.
fn separate_files(authority: &AuthorityState, inventory: &Inventory) -> BTreeSet<PathBuf> {
    let paths = flags(inventory).into_iter().map(|(_, path)| path);
    paths
        .filter(|path| *path != authority.cert_path && authority.copies.contains(path))
        .collect()
}

/// The flags that name the controller manager's signing certificates, and the paths.
fn flags(inventory: &Inventory) -> Vec<(String, PathBuf)> {
    let files = inventory.facts.signing_certs();
    files
        .map(|(flag, path)| (flag.to_owned(), path.into()))
        .collect()
}

/// The flags that name the controller manager's signing certificates and keys, and the paths.
fn all_flags(inventory: &Inventory) -> Vec<(String, PathBuf)> {
    let files = inventory.facts.signing_files();
    files
        .map(|(flag, path)| (flag.to_owned(), path.into()))
        .collect()
}

/// The separate signing file, such as `ca-signing.crt` beside `ca.crt`.
fn own_file(authority: &AuthorityState) -> PathBuf {
    let path = &authority.cert_path;
    let part = |part: Option<&std::ffi::OsStr>| {
        part.map(|part| part.to_string_lossy().into_owned())
            .unwrap_or_default()
    };
    let name = format!(
        "{}-signing.{}",
        part(path.file_stem()),
        part(path.extension())
    );
    path.with_file_name(name)
}

fn manifest(profile: &Profile) -> Option<&Path> {
    let component = profile.component.get(CONTROLLER_MANAGER)?;
    component.manifest.as_deref().map(Path::new)
}

fn file(path: &Path, source: Source, why: &'static str) -> Replacement {
    replacement(path, (Slot::Whole, source), 0o644, why)
}

fn flag(manifest: &Path, values: Values, why: &'static str) -> Replacement {
    replacement(manifest, (Slot::Flags, Source::Flags(values)), 0o600, why)
}

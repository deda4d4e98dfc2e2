//! Facts about a node, each with its origin, such as a flag in a manifest.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The key of sentences about files that flags name, and that their components cannot use.
pub const UNUSABLE: &str = "unusable";
/// The key of sentences about the separate files with which the controller manager signs, if it cannot use them.
pub const UNUSABLE_SIGNER: &str = "unusable-signer";
/// The key of configuration files that another account can change, and by which it could choose the files that a run replaces.
pub const CHANGEABLE: &str = "changeable";
/// The key of the units for which systemd did not name the process, so that flags may be missing. `why` is the error.
pub const UNANSWERED: &str = "unanswered";
/// The prefix of the numeric user as which a component runs: `user:COMPONENT`.
pub const USER: &str = "user:";

/// Suffixes of flags that name a file which the component needs to start.
const INPUTS: [&str; 9] = [
    "-file",
    "cafile",
    "certfile",
    "keyfile",
    "-certificate",
    "-key",
    "kubeconfig",
    "-certificate-authority",
    "config",
];
/// Flags with such a suffix whose file may be missing.
const OPTIONAL: [&str; 2] = ["bootstrap-kubeconfig", "audit-policy-file"];

/// Whether a flag with this value names a file that its component needs to start.
pub fn is_input(flag: &str, value: &str) -> bool {
    let is_named = |name: String| INPUTS.iter().any(|ending| name.ends_with(ending));
    value.starts_with('/') && is_named(flag.to_lowercase()) && !OPTIONAL.contains(&flag)
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Fact {
    pub value: String,
    /// The origin, for messages: `--advertise-address in kube-apiserver.yaml`.
    pub why: String,
}

/// Facts by key, such as `flag:kube-apiserver:advertise-address`, `fact:node-name` or `kubeconfig`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Facts(BTreeMap<String, Vec<Fact>>);

impl Facts {
    /// Adds a value under `key`, unless the key has the same value already.
    pub fn add(
        &mut self,
        key: impl Into<String>,
        value: impl Into<String>,
        why: impl Into<String>,
    ) {
        let (value, why) = (value.into(), why.into());
        let values = self.0.entry(key.into()).or_default();
        if values.iter().all(|known| known.value != value) {
            values.push(Fact { value, why });
        }
    }

    /// The values under `key`, in the order in which they were added.
    pub fn all(&self, key: &str) -> &[Fact] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    pub fn first(&self, key: &str) -> Option<&Fact> {
        self.all(key).first()
    }

    /// The files that components need to start: component, flag and path.
    pub fn inputs(&self) -> impl Iterator<Item = (&str, &str, &Fact)> {
        let flags = self.iter().filter_map(|(key, values)| {
            let (component, flag) = key.strip_prefix("flag:")?.split_once(':')?;
            Some(values.iter().map(move |fact| (component, flag, fact)))
        });
        flags
            .flatten()
            .filter(|(_, flag, fact)| is_input(flag, &fact.value))
    }

    /// The flags that name the certificates and keys with which the controller manager signs, and the paths.
    pub fn signing_files(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter().filter_map(|(key, values)| {
            let flag = key.strip_prefix("flag:kube-controller-manager:")?;
            let signs = flag.starts_with("cluster-signing-") && flag.ends_with("-file");
            // With an external CA, kubeadm leaves them empty.
            let path = values
                .first()
                .filter(|fact| signs && fact.value.starts_with('/'))?;
            Some((flag, path.value.as_str()))
        })
    }

    /// Those of them that name certificates.
    pub fn signing_certs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.signing_files()
            .filter(|(flag, _)| flag.ends_with("-cert-file"))
    }

    /// The signing files as pairs: the flag of the key, the path of the certificate and that of the key.
    pub fn signing_pairs(&self) -> impl Iterator<Item = (&str, &Path, &Path)> {
        self.signing_files().filter_map(|(flag, key)| {
            let partner = format!("{}cert-file", flag.strip_suffix("key-file")?);
            let (_, cert) = self.signing_files().find(|(flag, _)| *flag == partner)?;
            Some((flag, Path::new(cert), Path::new(key)))
        })
    }

    /// The user as which a component runs, if its unit or manifest names one.
    pub fn user_of(&self, component: &str) -> Option<u32> {
        self.first(&format!("{USER}{component}"))?
            .value
            .parse()
            .ok()
    }

    /// Keeps only those flags that name a file which a component reads. Any other can hold a password.
    pub fn keep_flags_of_files(&mut self) {
        self.0.retain(|key, values| {
            if let Some((_, flag)) = key
                .strip_prefix("flag:")
                .and_then(|key| key.split_once(':'))
            {
                values.retain(|fact| is_input(flag, &fact.value));
            }
            !values.is_empty()
        });
    }

    /// All keys with their values, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[Fact])> {
        self.0
            .iter()
            .map(|(key, values)| (key.as_str(), values.as_slice()))
    }
}

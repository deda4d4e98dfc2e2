//! The built-in profiles, and how the profile of a node is detected.

use crate::node::profile::{Detect, OneOrMany, Profile, ProfileError};

macro_rules! texts {
    ($($name:literal),* $(,)?) => {
        [$(($name, include_str!(concat!("../../../profiles/", $name, ".toml")))),*]
    };
}

/// In the order of detection: a profile comes before the more general ones.
const TEXTS: &[(&str, &str)] = &texts![
    "k3s",
    "rke2",
    "kubeasz",
    "hard-way",
    "systemd",
    "kubespray",
    "kubeadm-external-etcd",
    "kubeadm-worker-etcd",
    "kubeadm-worker",
    "kubeadm-etcd",
    "etcd",
    "kubeadm",
    "vcluster",
    "vcluster-pki",
    "kamaji",
    "cluster-api",
];

/// The rule of a profile that a node's files do not match.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Mismatch {
    #[error("{0} is absent")]
    Absent(String),
    #[error("none of {} is present", .0.join(", "))]
    NoneOf(Vec<String>),
    #[error("{0} is present")]
    Present(String),
}

/// The names of the built-in profiles, in the order of detection.
pub fn names() -> impl Iterator<Item = &'static str> {
    TEXTS.iter().map(|(name, _)| *name)
}

pub fn text(name: &str) -> Option<&'static str> {
    TEXTS
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, text)| *text)
}

/// Parses a profile and merges it into the built-in profiles that it extends.
pub fn load(text: &str) -> Result<Profile, ProfileError> {
    let profile = Profile::parse(text)?;
    let mut base: Option<Profile> = None;
    for name in profile.extends.iter().flat_map(OneOrMany::sources) {
        let text = self::text(name).ok_or_else(|| ProfileError::Base(name.clone()))?;
        let next = load(text)?;
        base = Some(match base {
            Some(base) => next.over(base),
            None => next,
        });
    }
    Ok(match base {
        Some(base) => profile.over(base),
        None => profile,
    })
}

/// Whether a built-in profile adds to another one.
pub fn extends(name: &str, base: &str) -> bool {
    let profile = text(name).and_then(|text| Profile::parse(text).ok());
    let bases = profile.and_then(|profile| profile.extends);
    bases.is_some_and(|bases| bases.sources().iter().any(|one| one == base))
}

/// The part of a profile by which a node's layout is detected. Every command reads it of most profiles, so it does not read the rest.
pub struct Recognition {
    /// Not inherited.
    pub detect: Detect,
    pub has_secrets: bool,
}

/// How a built-in profile is detected.
pub fn recognition(name: &str) -> Option<Recognition> {
    let (_, rest) = text(name)?.split_once("\n[detect]\n")?;
    let (table, next) = rest.split_once("\n[").unwrap_or((rest, ""));
    Some(Recognition {
        detect: toml::from_str(table).ok()?,
        has_secrets: next.starts_with("secrets]"),
    })
}

/// The title of a built-in profile.
pub fn title(name: &str) -> Option<&'static str> {
    let line = text(name)?
        .lines()
        .find(|line| line.starts_with("title "))?;
    line.split('"').nth(1)
}

/// Whether a node has this layout. Returns the reasons. `exists` tells whether a path exists.
pub fn detected(
    rule: &Detect,
    mut exists: impl FnMut(&str) -> bool,
) -> Result<Vec<String>, Mismatch> {
    let mut reasons = Vec::new();
    for path in &rule.all {
        if !exists(path) {
            return Err(Mismatch::Absent(path.clone()));
        }
        reasons.push(format!("{path} is present"));
    }
    if let Some(found) = rule.any.iter().find(|path| exists(path)) {
        reasons.push(format!("{found} is present"));
    } else if !rule.any.is_empty() {
        return Err(Mismatch::NoneOf(rule.any.clone()));
    }
    for path in &rule.none {
        if exists(path) {
            return Err(Mismatch::Present(path.clone()));
        }
        reasons.push(format!("{path} is absent"));
    }
    Ok(reasons)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::template;

    #[test]
    fn built_in_profiles_have_no_defects() {
        for name in names() {
            let profile = load(text(name).unwrap()).unwrap();
            assert_eq!(profile.name, name);
            let stored = serde_json::to_string(&profile).unwrap();
            let read: Profile = serde_json::from_str(&stored).unwrap();
            assert_eq!(format!("{read:?}"), format!("{profile:?}"));
            let own = recognition(name).unwrap();
            assert_eq!(format!("{:?}", own.detect), format!("{:?}", profile.detect));
            assert_eq!(title(name), Some(profile.title.as_str()));
            assert_eq!(own.has_secrets, profile.secrets.is_some(), "{name}");
            assert_eq!(
                profile.defects(&template::names()),
                Vec::<String>::new(),
                "{name}"
            );
        }
    }

    #[test]
    fn etcds_account_cannot_hide_the_layout_of_kubespray() {
        let profile = load(text("kubespray").unwrap()).unwrap();
        let of_root = |path: &str| path.ends_with("kube-apiserver.yaml") || path == "/etc/etcd.env";
        assert!(detected(&profile.detect, of_root).is_ok());
    }

    #[test]
    fn detects_external_etcd_by_the_absent_manifest() {
        let profile = load(text("kubeadm-external-etcd").unwrap()).unwrap();
        let stacked = |path: &str| path.contains("manifests/");
        let external = |path: &str| path.contains("manifests/kube-");
        let manifest = "/etc/kubernetes/manifests/etcd.yaml".to_owned();
        assert_eq!(
            detected(&profile.detect, stacked),
            Err(Mismatch::Present(manifest))
        );
        assert!(detected(&profile.detect, external).is_ok());
        assert!(!profile.credential.contains_key("etcd-server"));
    }
}

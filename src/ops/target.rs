//! Opens the node that a command works on: its root directory, its profile and the state directory.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::host::fs::{Cluster, Disk, Lock, StoreError};
use crate::node::facts::Facts;
use crate::node::inventory::Inventory;
use crate::node::kubeconfig::Bearer;
use crate::node::location::{Blob, Observed, Place};
use crate::node::profile::builtin::{self, Mismatch};
use crate::node::profile::{Profile, ProfileError, source};
use crate::node::static_pod;
use crate::node::template;
use crate::node::unit_file;
use crate::observe::clients::{ClientError, Login};
use crate::observe::{self, Depth, KnownFlags, ObserveOptions};
use crate::ops::runs;
use crate::pki::digest::Digest;
use crate::pki::name::Shown as _;
use crate::pki::utc::Utc;

/// How long the management cluster may take to answer a request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A node with the profile that describes its files.
pub struct Target {
    pub disk: Disk,
    /// The file system with the state directory: the node's, or this host's if the path is absolute.
    pub state: Disk,
    pub profile: Profile,
    pub look: ObserveOptions,
}

/// The options that select a target.
#[derive(Clone, Debug)]
pub struct Choice {
    pub root: PathBuf,
    /// The management cluster that has the files in Secrets, instead of the root.
    pub cluster: Option<ClusterChoice>,
    /// The profile; detected if `None`.
    pub profile: Option<ProfileChoice>,
    /// The time of the system clock.
    pub system: Utc,
    /// The time that the operator stated with `--now`.
    pub stated: Option<Utc>,
    /// The directory of runs; a relative path is below the root.
    pub state_dir: PathBuf,
}

/// The Secrets of a control plane in a management cluster.
#[derive(Clone, Debug)]
pub struct ClusterChoice {
    pub kubeconfig: PathBuf,
    pub namespace: String,
    /// The name of the control plane; needed if the namespace has several.
    pub tenant: Option<String>,
}

/// A profile that the operator named.
#[derive(Clone, Debug)]
pub enum ProfileChoice {
    /// The name of a built-in profile.
    Named(String),
    /// A profile file.
    Text { path: PathBuf, text: String },
}

#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// No built-in profile matches the files.
    #[error("no known layout is below {}", .0.shown())]
    NoLayout(PathBuf),
    #[error("profile {name} cannot be used")]
    Profile {
        /// The name or path.
        name: String,
        source: ProfileError,
    },
    #[error("there is no built-in profile `{0}`")]
    UnknownProfile(String),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The kubeconfig of the management cluster cannot be used.
    #[error("cannot use {}", path.shown())]
    Login {
        path: PathBuf,
        source: Box<ClientError>,
    },
    /// kubectl would change this object, too.
    #[error("{} has not only the Secrets of one tenant's control plane, but also {other}", path.shown())]
    Mixed {
        path: PathBuf,
        /// Its kind and name.
        other: String,
        /// The arguments of kubectl that export only the right Secrets.
        export: String,
    },
    /// The names of the API server and the commands for the management cluster depend on it.
    #[error("the manifest of Secret {secret} has no namespace")]
    NoNamespace { secret: String, export: String },
    /// There are Secrets of several tenants, or of none.
    #[error("{place} has the Secrets of {}", listed(.found))]
    Tenants {
        /// The directory, or the namespace of a management cluster.
        place: String,
        is_cluster: bool,
        /// The names of the tenants.
        found: Vec<String>,
    },
    /// The Secrets have the labels of two layouts. Somebody may have added a decoy, so the operator must name the layout.
    #[error("{place} has Secrets of the layouts {} and {}", .names[0], .names[1])]
    Layouts { place: String, names: [String; 2] },
}

fn listed(found: &[String]) -> String {
    match found {
        [] => "no tenant".to_owned(),
        found => format!("{} tenants: {}", found.len(), found.join(", ")),
    }
}

impl Target {
    pub fn open(choice: &Choice) -> Result<Self, TargetError> {
        let mut target = Self::for_runs(choice)?;
        let is_there =
            |path: &str| !matches!(target.disk.kind(Path::new(path)), Ok(Observed::Absent));
        let profile = target.profile.on_node(is_there);
        target.profile = observe::complete(&target.disk, profile, &mut target.look)?;
        Ok(target)
    }

    /// As [`Target::open`], to read the state directory only: the profile lacks what the node's configuration adds.
    pub fn for_runs(choice: &Choice) -> Result<Self, TargetError> {
        let (disk, profile, own_runs) = if let Some(cluster) = &choice.cluster {
            in_cluster(cluster, choice.profile.as_ref())?
        } else {
            let (disk, profile) = below_root(choice)?;
            let own_runs = runs_of_copy(&disk, &choice.state_dir);
            (disk, profile, own_runs)
        };
        let host = Path::new("/");
        let state = if choice.state_dir.is_absolute() {
            Disk::open(host)?
        } else if choice.cluster.is_some() {
            let root = Disk::open(&choice.root)?;
            root.refuse_root_of_user()?;
            root
        } else {
            disk.again()?
        };
        let mut state_dir = host.join(&choice.state_dir);
        if state.is_live() {
            // It says which plans and backups this node made, and what a rollback puts back.
            state.refuse_others_in(&state_dir)?;
        }
        state_dir.extend(own_runs.iter());
        let look = ObserveOptions {
            now: choice.stated.unwrap_or(choice.system),
            system: choice.system,
            stated: choice.stated,
            state_dir,
            search: true,
            depth: Depth::Running,
            known: KnownFlags::default(),
            changeable: Vec::new(),
            unanswered: Vec::new(),
        };
        Ok(Self {
            disk,
            state,
            profile,
            look,
        })
    }

    /// Whether the records of runs, plans and backups are among the copied files. Whoever had those may have written them.
    pub fn has_copied_state(&self) -> bool {
        !self.state.is_live() && !self.disk.is_in_cluster()
    }

    /// Locks the node against other operators until the value is dropped.
    pub fn lock(&self) -> Result<Lock, StoreError> {
        // The Secrets of a management cluster are not on this machine. Each control plane has a directory for its runs.
        if self.disk.is_in_cluster() {
            return self.state.run_dir(&self.look.state_dir, true)?.lock();
        }
        let anchor = &self.profile.anchor;
        self.disk.refuse_root_of_user()?;
        match anchor.parent() {
            // A restore creates it again.
            Some(above) if self.disk.real_path(anchor)?.is_none() => self.disk.lock(above),
            _ => self.disk.lock(anchor),
        }
    }

    /// Reads all files that the profile names; with `search` also other certificates in its directories.
    pub fn observe(&self, search: bool, depth: Depth) -> Result<Inventory, StoreError> {
        self.disk.refresh()?;
        observe::observe(
            &self.disk,
            &self.profile,
            &ObserveOptions {
                search,
                depth,
                ..self.look.clone()
            },
            || runs::rotations(self),
        )
    }
}

/// The subdirectory for a copied tree in a state directory outside of it. The tree can claim to be any node, so its path tells its runs
/// from those of other trees and of this machine.
fn runs_of_copy(disk: &Disk, state_dir: &Path) -> PathBuf {
    let root = disk.root();
    if disk.is_live() || state_dir.is_relative() {
        return PathBuf::new();
    }
    let real = root.canonicalize().unwrap_or_else(|_| root.to_path_buf());
    let id = Digest::of(real.as_os_str().as_encoded_bytes()).to_string();
    Path::new("roots").join(&id[..32])
}

/// Opens a directory: the root of a node, or exported Secrets.
fn below_root(choice: &Choice) -> Result<(Disk, Profile), TargetError> {
    let root = &choice.root;
    let disk = Disk::open(root)?;
    let profile = match &choice.profile {
        Some(choice) => named(choice)?,
        None => detect(&disk)?.ok_or_else(|| TargetError::NoLayout(root.clone()))?,
    };
    if profile.secrets.is_none() {
        return Ok((disk, profile));
    }
    let disk = Disk::open_secrets(root)?;
    let place = root.display().to_string();
    if choice.profile.is_none() {
        refuse_other_layouts(&disk, &profile, &place)?;
    }
    refuse_several(&disk, &profile, &place, false)?;
    for tenant in tenants(&disk, &profile)? {
        refuse_mixed(&disk, &profile, &tenant)?;
    }
    Ok((disk, profile))
}

/// Refuses exported Secrets that also have the label of another layout.
fn refuse_other_layouts(disk: &Disk, profile: &Profile, place: &str) -> Result<(), TargetError> {
    let has_secrets =
        |name: &&str| builtin::recognition(name).is_some_and(|known| known.has_secrets);
    for name in builtin::names()
        .filter(has_secrets)
        .filter(|name| *name != profile.name)
    {
        let other = named(&ProfileChoice::Named(name.to_owned()))?;
        if !tenants(disk, &other)?.is_empty() {
            return Err(TargetError::Layouts {
                place: place.to_owned(),
                names: [profile.name.clone(), other.name],
            });
        }
    }
    Ok(())
}

/// Refuses a manifest that has anything else than the Secrets that the layout gives to a tenant: the operator applies the whole file.
fn refuse_mixed(disk: &Disk, profile: &Profile, tenant: &str) -> Result<(), TargetError> {
    let names = names_of_secrets(profile, tenant);
    // Anybody can put a tenant's label on other Secrets, and a name such as `a-b-ca` can be that of a tenant `a` or `a-b`.
    let secrets = disk.secrets()?.into_iter();
    let Some((first, path)) = secrets.min_by_key(|(secret, _)| !names.contains(&secret.name))
    else {
        return Ok(());
    };
    // With placeholders: whoever made the export could name the Secrets of others.
    let export = || {
        let names: Vec<String> = names_of_secrets(profile, "TENANT").into_iter().collect();
        format!(
            "-n NAMESPACE get secret --ignore-not-found -o yaml {}",
            names.join(" ")
        )
    };
    if first.namespace.is_empty() {
        let (secret, export) = (first.name, export());
        return Err(TargetError::NoNamespace { secret, export });
    }
    let mixed = if names.contains(&first.name) {
        disk.mixed(&names, &first.namespace)?
    } else {
        path.map(|path| (path, format!("Secret {}", first.name)))
    };
    match mixed {
        None => Ok(()),
        Some((path, other)) => Err(TargetError::Mixed {
            path: disk.root().join(path.strip_prefix("/").unwrap_or(&path)),
            other,
            export: export(),
        }),
    }
}

/// The names of the Secrets in which a layout has the files of a tenant, `/SECRET/KEY`.
fn names_of_secrets(profile: &Profile, tenant: &str) -> BTreeSet<String> {
    let mut facts = Facts::default();
    facts.add("fact:tenant", tenant, "label of its Secrets");
    let filled = |text: &String| source::filled(text, profile, &facts);
    let sources = profile.all_sources();
    let paths = sources.iter().filter_map(|(_, path)| filled(path));
    let name = |path: String| Some(path.strip_prefix('/')?.split_once('/')?.0.to_owned());
    let others = profile.secrets.iter().flat_map(|rule| &rule.others);
    paths
        .filter_map(name)
        .chain(others.filter_map(filled))
        .collect()
}

/// Opens the Secrets of a control plane. Of the profiles for Secrets, the one is used whose label they have. Also returns where the runs
/// of that control plane are, below the state directory: another cluster can have a tenant with the same names.
fn in_cluster(
    choice: &ClusterChoice,
    profile: Option<&ProfileChoice>,
) -> Result<(Disk, Profile, PathBuf), TargetError> {
    let host = Disk::open(Path::new("/"))?;
    let unusable = |error| TargetError::Login {
        path: choice.kubeconfig.clone(),
        source: Box::new(error),
    };
    let path = std::path::absolute(&choice.kubeconfig).unwrap_or_default();
    // A user's kubeconfig can name any file as the token, and any server that gets it.
    let rights = host.rights_at(&path, rustix::process::geteuid().as_raw())?;
    let login = Login::open(&host, &path, rights).map_err(unusable)?;
    if matches!(login.kubeconfig.bearer, Bearer::File(_)) {
        return Err(unusable(ClientError::TokenFile));
    }
    // The operator might try it with kubectl next, which would run the program.
    if login.kubeconfig.exec {
        return Err(unusable(ClientError::Exec));
    }
    let kube = login.kube(TIMEOUT).map_err(unusable)?;
    let id = cluster_id(&login).map_err(unusable)?;
    let built_in = || builtin::names().map(|name| ProfileChoice::Named(name.to_owned()));
    let profiles = profile.map_or_else(|| built_in().collect(), |profile| vec![profile.clone()]);
    let place = format!("namespace {}", choice.namespace);
    let mut found: Option<(Disk, Profile)> = None;
    for profile in profiles {
        let profile = named(&profile)?;
        let Some(rule) = &profile.secrets else {
            continue;
        };
        let cluster = Cluster {
            kube: kube.clone(),
            namespace: choice.namespace.clone(),
            tenant: (rule.tenant.clone(), choice.tenant.clone()),
        };
        let disk = Disk::open_cluster(Path::new("/"), cluster)?;
        if disk.secrets()?.is_empty() {
            continue;
        }
        if let Some((_, first)) = found {
            let names = [first.name, profile.name];
            return Err(TargetError::Layouts { place, names });
        }
        found = Some((disk, profile));
    }
    let Some((disk, profile)) = found else {
        return Err(TargetError::Tenants {
            place,
            is_cluster: true,
            found: Vec::new(),
        });
    };
    refuse_several(&disk, &profile, &place, true)?;
    let mut own_runs = Path::new("clusters").join(id).join(&choice.namespace);
    own_runs.extend(tenants(&disk, &profile)?);
    Ok((disk, profile, own_runs))
}

/// Names a management cluster by its address and its CAs.
fn cluster_id(login: &Login) -> Result<String, ClientError> {
    let mut known = login
        .kubeconfig
        .server
        .clone()
        .unwrap_or_default()
        .into_bytes();
    for ca in login.trust()? {
        known.extend(ca.spki);
    }
    Ok(Digest::of(&known).to_string().chars().take(16).collect())
}

/// The names of the tenants whose Secrets are below this root.
fn tenants(disk: &Disk, profile: &Profile) -> Result<BTreeSet<String>, StoreError> {
    let label = profile.secrets.as_ref().map(|rule| &rule.tenant);
    let secrets = disk.secrets()?.into_iter();
    let names = secrets.filter_map(|(mut secret, _)| secret.labels.remove(label?));
    Ok(names.collect())
}

fn refuse_several(
    disk: &Disk,
    profile: &Profile,
    place: &str,
    is_cluster: bool,
) -> Result<(), TargetError> {
    let found = tenants(disk, profile)?;
    if found.len() == 1 {
        return Ok(());
    }
    Err(TargetError::Tenants {
        place: place.to_owned(),
        is_cluster,
        found: found.into_iter().collect(),
    })
}

/// The version in the API server's image tag, such as `v1.34.4`.
pub(super) fn version(target: &Target) -> Option<String> {
    let component = target.profile.component.get("kube-apiserver")?;
    let path = PathBuf::from(component.manifest.as_ref()?);
    let Ok(Observed::Present((_, Blob::File(text)))) = target.disk.read(&Place::File(path)) else {
        return None;
    };
    let needs = static_pod::pod_needs(&text).ok()?;
    let (_, tag) = needs.images.first()?.rsplit_once(":v1.")?;
    let plain = |c: &char| c.is_ascii_alphanumeric() || ".-+_".contains(*c);
    let tag: String = tag.chars().take_while(plain).collect();
    Some(format!("v1.{tag}"))
}

/// Returns the first built-in profile that matches the files. More specific profiles come first.
pub fn detect(disk: &Disk) -> Result<Option<Profile>, TargetError> {
    for name in builtin::names() {
        if reasons(disk, name)?.is_ok() {
            return named(&ProfileChoice::Named(name.to_owned())).map(Some);
        }
    }
    Ok(None)
}

/// Returns why a built-in profile matches the files, or why not.
pub fn reasons(disk: &Disk, name: &str) -> Result<Result<Vec<String>, Mismatch>, TargetError> {
    let known = builtin::recognition(name);
    let profile = known.ok_or_else(|| TargetError::UnknownProfile(name.to_owned()))?;
    let secrets = profile
        .has_secrets
        .then(|| Disk::open_secrets(disk.root()))
        .transpose()?;
    let disk = secrets.as_ref().unwrap_or(disk);
    let mut failure = None;
    let found = builtin::detected(&profile.detect, |file| {
        is_present(disk, file).unwrap_or_else(|error| {
            failure = Some(error);
            false
        })
    });
    failure.map_or(Ok(found), |error| Err(error.into()))
}

/// Whether a path, a pattern or the name of a unit matches a file.
fn is_present(disk: &Disk, file: &str) -> Result<bool, StoreError> {
    for place in unit_file::places(file) {
        for path in disk.expand(&place)? {
            if disk.kind(&path)? != Observed::Absent {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

pub fn named(choice: &ProfileChoice) -> Result<Profile, TargetError> {
    let (name, text) = match choice {
        ProfileChoice::Named(name) => {
            let text =
                builtin::text(name).ok_or_else(|| TargetError::UnknownProfile(name.clone()))?;
            (name.clone(), text.to_owned())
        },
        ProfileChoice::Text { path, text } => (path.display().to_string(), text.clone()),
    };
    let failed = |source| TargetError::Profile {
        name: name.clone(),
        source,
    };
    let profile = builtin::load(&text).map_err(failed)?;
    if let ProfileChoice::Named(_) = choice {
        // A unit test checks the built-in profiles.
        return Ok(profile);
    }
    match profile.defects(&template::names()) {
        defects if defects.is_empty() => Ok(profile),
        defects => Err(failed(ProfileError::Defects(defects))),
    }
}

#[cfg(test)]
impl Target {
    /// The files below a directory, in kubeadm's layout.
    pub fn of_kubeadm(root: &Path) -> Self {
        let choice = Choice {
            root: root.into(),
            cluster: None,
            profile: Some(ProfileChoice::Named("kubeadm".to_owned())),
            system: Utc::from_unix(0),
            stated: None,
            state_dir: "state".into(),
        };
        Self::open(&choice).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::diagnose::finding;

    #[test]
    fn a_configuration_that_is_emptied_after_it_named_files_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let config = root.path().join("var/lib/kubelet/config.yaml");
        fs::create_dir_all(config.parent().unwrap()).unwrap();
        fs::write(
            &config,
            "tlsCertFile: /etc/motd\ntlsPrivateKeyFile: /etc/shadow\n",
        )
        .unwrap();
        std::os::unix::fs::chown(&config, Some(1000), None).unwrap();
        let target = Target::of_kubeadm(root.path());
        fs::write(&config, "a: b\n").unwrap();
        let seen = target.observe(false, Depth::Files).unwrap();
        assert_eq!(finding::changeable(&seen).len(), 1);
    }
}

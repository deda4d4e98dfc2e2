//! Profiles: where a type of control plane has its certificates, who signs them, and which components use them.
//!
//! A profile is a TOML file; unknown keys are an error. The order of its tables is that of all reports. Of a list of sources,
//! the first that gives a value is used (see [`source`]).

pub mod builtin;
mod consumer;
pub mod discovered;
pub mod duration;
pub mod secrets;
pub mod source;

use std::path::{Component as PathPart, Path, PathBuf};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use crate::pki::digest::Digest;
use crate::pki::name::{is_id, printable};

use crate::node::live_state::{Check, CheckKind};
use crate::node::unit_file;
pub use consumer::{Consumer, Reads, RestartKind, Role, Serves};
pub use secrets::InSecrets;

pub const SCHEMA: u16 = 1;

/// The id of the controller manager, and the name of its lease.
pub const CONTROLLER_MANAGER: &str = "kube-controller-manager";

/// The ids of etcd's CAs in layouts. Mostly they are one.
pub const ETCD_CAS: [&str; 2] = ["etcd-ca", "etcd-peer-ca"];

/// The layout of a control plane's PKI.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    /// The version of the format: [`SCHEMA`].
    pub schema: u16,
    /// The name for `--profile` and reports.
    pub name: String,
    /// One line for `profile list`.
    pub title: String,
    /// The built-in profile that this one changes, or several, of which a later one changes those before it. Tables given here
    /// replace or add to those of the base, as do consumers by their id; `backup` and `search` add to its paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extends: Option<OneOrMany>,
    /// Ids of the base profile that this layout lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<String>,
    /// How the layout is recognised on a node.
    #[serde(default)]
    pub detect: Detect,
    /// For control planes whose files are values of Secrets in a management cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secrets: Option<InSecrets>,
    /// The directory that a run locks. Its owner should own all files in it.
    #[serde(default)]
    pub anchor: PathBuf,
    /// Variables for `{name}` in sources.
    #[serde(default)]
    pub vars: IndexMap<String, OneOrMany>,
    /// Where each component's flags are read.
    #[serde(default)]
    pub component: IndexMap<String, Component>,
    #[serde(default)]
    pub authority: IndexMap<String, Authority>,
    /// Leaf certificates with their keys.
    #[serde(default)]
    pub credential: IndexMap<String, Credential>,
    /// Key pairs without a certificate.
    #[serde(default)]
    pub keypair: IndexMap<String, KeyPair>,
    /// Administrators' credentials for requests to the API server, in order of preference.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub admin: Vec<String>,
    /// The components that use certificates, in restart order.
    #[serde(default)]
    pub consumer: Vec<Consumer>,
    /// The software that renews the certificates of this layout itself. They are shown, but never issued here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewed_by: Option<Software>,
    /// The longest time before its end at which a certificate is renewed, in seconds; written as `10d`.
    #[serde(
        default,
        deserialize_with = "duration::read",
        serialize_with = "duration::write",
        skip_serializing_if = "Option::is_none"
    )]
    pub renew_before: Option<i64>,
    /// Further paths for the backup, besides those above; `*` stands for one path component.
    #[serde(default)]
    pub backup: Vec<String>,
    /// Directories searched for certificates that the profile does not list; `*` stands for one path component.
    #[serde(default)]
    pub search: Vec<String>,
}

/// The files that must or must not exist for a layout to be recognised. `NAME.service` is a unit in any directory of systemd.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Detect {
    /// All of these must exist.
    #[serde(default)]
    pub all: Vec<String>,
    /// At least one of these must exist, if the list is not empty.
    #[serde(default)]
    pub any: Vec<String>,
    /// None of these may exist.
    #[serde(default)]
    pub none: Vec<String>,
}

/// Software that renews its certificates when it starts, and takes new CAs from a directory.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Software {
    /// The command that restarts it.
    pub restart: String,
    /// The source of the directory whose files the directory of new CAs has, too.
    pub directory: OneOrMany,
    /// The command that takes the directory of new CAs as its last argument.
    pub rotate_ca: String,
}

/// One or several sources. The first that gives a value is used.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

impl OneOrMany {
    pub fn sources(&self) -> &[String] {
        match self {
            Self::One(source) => std::slice::from_ref(source),
            Self::Many(sources) => sources,
        }
    }
}

/// Where a component's flags are read.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Component {
    /// The manifest of a static pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest: Option<String>,
    /// A systemd unit. On a running node, flags that the unit file does not show are read from the main process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// A file of shell assignments. Their values may contain flags, as in `kubeadm-flags.env`, and a variable that begins with
    /// the component's id is a flag itself: `ETCDCTL_CERT` is the flag `cert` of `etcdctl`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub env: Option<String>,
    /// The source of a YAML configuration file's path. Its scalars count as flags, nested ones with dots:
    /// `authentication.x509.clientCAFile`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Authority {
    pub at: AuthorityAt,
    /// The common name that the installer gives it, so that no CA with the name of another one signs in its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// What fails when this CA has expired, as a sentence fragment.
    #[serde(default)]
    pub breaks: String,
    /// The CA is run elsewhere, so its key is not expected on this node.
    #[serde(default)]
    pub external: bool,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AuthorityAt {
    /// The file of the CA certificate, which is the first block.
    pub cert: OneOrMany,
    pub key: OneOrMany,
    /// Further files with the same certificate, besides those that flags and kubeconfigs name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<String>,
    /// Files that hold the certificate of the CA that signs and no other, also while the copies hold two.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signing: Vec<String>,
    /// Copies of the key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
}

/// A leaf certificate with its key.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Credential {
    /// The id of the CA that signs it.
    pub signer: String,
    pub at: CredentialAt,
    /// How to issue the certificate if the old one is missing.
    #[serde(default)]
    pub create: Create,
    #[serde(default)]
    pub san: SanRule,
    /// What fails without a valid certificate, as a sentence fragment.
    #[serde(default)]
    pub breaks: String,
    /// Not every node has this credential, so its absence is no finding.
    #[serde(default)]
    pub optional: bool,
    /// The credential is supplied from outside: it is checked, but never issued.
    #[serde(default)]
    pub external: bool,
    /// An optional copy for users, which the control plane writes itself. It may have a token or nothing instead of a certificate, and no CA.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exported: bool,
}

/// Where a certificate and its key are.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(untagged, deny_unknown_fields)]
pub enum CredentialAt {
    Pair {
        cert: OneOrMany,
        key: OneOrMany,
    },
    /// Inside a kubeconfig, or in the files that it names.
    Kubeconfig {
        kubeconfig: OneOrMany,
    },
    /// One PEM file for both, behind a versioned link such as `kubelet-client-current.pem`.
    Pem {
        /// The path of the link.
        pem: OneOrMany,
        /// The name of the file behind the link; `{stamp}` is the time of issue.
        link: String,
    },
}

/// How to issue a certificate without an old one to copy from.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Create {
    /// A template in `templates/`: `server`, `client` or `peer`.
    pub template: String,
    /// The common name, with placeholders as in sources. Without one, the old certificate or the operator gives it.
    #[serde(default)]
    pub cn: String,
    /// Organizations, which are groups in Kubernetes.
    #[serde(default)]
    pub o: Vec<String>,
    /// Organizations that older versions of the layout gave the certificate. A request may still have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub formerly: Vec<String>,
    /// Permission bits of the certificate's and the key's file, or of the one file for both. More bits in existing files are a
    /// finding.
    #[serde(default)]
    pub mode: Vec<u32>,
    /// The URL of the API server, for a kubeconfig.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<OneOrMany>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SanRule {
    /// A certificate that lacks one of these names is renewed.
    #[serde(default)]
    pub require: Vec<String>,
    /// Names that are shown as a hint, but only added on request.
    #[serde(default)]
    pub advise: Vec<String>,
}

/// A key pair without a certificate, such as that for service-account tokens.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct KeyPair {
    pub at: KeyPairAt,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct KeyPairAt {
    pub public: OneOrMany,
    pub private: OneOrMany,
}

impl Profile {
    /// Whether a backup of this layout includes a path because of [`Self::backup`].
    pub fn backs_up(&self, path: &Path) -> bool {
        let is_plain = |part: PathPart| matches!(part, PathPart::RootDir | PathPart::Normal(_));
        let covers = |pattern: &String| {
            let mut parts = path.components();
            let mut wanted = Path::new(pattern).components();
            wanted.all(|want| {
                let part = parts.next();
                part == Some(want) || (part.is_some() && want.as_os_str() == "*")
            })
        };
        path.components().all(is_plain) && self.backup.iter().any(covers)
    }

    /// The digest of the profile's canonical JSON, which comments do not change.
    pub fn digest(&self) -> Digest {
        // Serialising plain maps and strings into memory cannot fail.
        Digest::of(&serde_json::to_vec(self).unwrap_or_default())
    }

    pub fn consumer(&self, id: &str) -> Option<&Consumer> {
        self.consumer.iter().find(|consumer| consumer.id == id)
    }

    /// The component that renews the lease which a check is about.
    pub fn renewer(&self, check: &Check) -> Option<&Consumer> {
        let named = |one: &&Consumer| one.lease.as_ref() == Some(&check.subject);
        match check.kind {
            CheckKind::Heartbeat => self.with_role(Role::Kubelet),
            CheckKind::Lease => self.consumer.iter().find(named),
            _ => None,
        }
    }

    /// Whether its files can hold two CAs, as a rotation needs.
    pub fn rotates(&self) -> bool {
        self.secrets.as_ref().is_none_or(|secrets| secrets.rotates)
    }

    pub fn with_role(&self, role: Role) -> Option<&Consumer> {
        self.consumer
            .iter()
            .find(|consumer| consumer.role == Some(role))
    }

    /// Whether this node's kubelet has an API server to report to.
    pub fn kubelet_reports(&self) -> bool {
        let kubelet = self.with_role(Role::Kubelet);
        kubelet.is_some_and(|kubelet| !kubelet.uses.is_empty())
    }

    /// Leaves out optional consumers whose systemd unit is not on this node. `exists` tells whether a path exists.
    #[must_use]
    pub fn on_node(mut self, exists: impl Fn(&str) -> bool) -> Self {
        self.consumer.retain(|consumer| match &consumer.restart {
            RestartKind::Systemd(unit) if consumer.optional => {
                let places = unit_file::places(&format!("{unit}.service"));
                places.iter().any(|path| exists(path))
            },
            _ => true,
        });
        self
    }

    /// The position in the restart order of the first consumer of a credential or CA; unused ones come last.
    pub fn rank(&self, id: &str) -> usize {
        self.consumer
            .iter()
            .position(|consumer| consumer.uses.contains_key(id))
            .unwrap_or(self.consumer.len())
    }

    /// Parses a profile. The error for an unknown key suggests the most similar one.
    pub fn parse(text: &str) -> Result<Self, ProfileError> {
        let profile: Self = toml::from_str(text)
            .map_err(|error| ProfileError::Syntax(syntax_error(&error, text)))?;
        if profile.schema != SCHEMA {
            return Err(ProfileError::Schema(profile.schema));
        }
        Ok(profile)
    }

    /// Merges this profile into its base: replaces tables and consumers of the same name, adds others, and removes those in
    /// `without`.
    #[must_use]
    pub fn over(self, base: Self) -> Self {
        let mut merged = Self {
            schema: self.schema,
            name: self.name,
            title: self.title,
            extends: self.extends,
            without: self.without,
            detect: self.detect,
            secrets: self.secrets.or(base.secrets),
            anchor: if self.anchor.as_os_str().is_empty() {
                base.anchor
            } else {
                self.anchor
            },
            vars: merged_tables(base.vars, self.vars),
            component: merged_tables(base.component, self.component),
            authority: merged_tables(base.authority, self.authority),
            credential: merged_tables(base.credential, self.credential),
            keypair: merged_tables(base.keypair, self.keypair),
            admin: if self.admin.is_empty() {
                base.admin
            } else {
                self.admin
            },
            consumer: merged_consumers(base.consumer, self.consumer),
            renewed_by: self.renewed_by.or(base.renewed_by),
            renew_before: self.renew_before.or(base.renew_before),
            backup: joined(base.backup, self.backup),
            search: joined(base.search, self.search),
        };
        let removed = merged.without.clone();
        merged.secrets = merged
            .secrets
            .filter(|_| !removed.iter().any(|id| id == "secrets"));
        merged.vars.retain(|id, _| !removed.contains(id));
        merged.component.retain(|id, _| !removed.contains(id));
        merged.authority.retain(|id, _| !removed.contains(id));
        merged.credential.retain(|id, _| !removed.contains(id));
        merged.keypair.retain(|id, _| !removed.contains(id));
        merged.admin.retain(|id| !removed.contains(id));
        merged
            .consumer
            .retain(|consumer| !removed.contains(&consumer.id));
        for consumer in &mut merged.consumer {
            consumer.uses.retain(|id, _| !removed.contains(id));
            consumer.serves.retain(|port| {
                port.credential
                    .as_ref()
                    .is_none_or(|id| !removed.contains(id))
            });
        }
        merged
    }

    /// Checks that all ids, templates, variables and sources exist. Returns every defect as a sentence fragment.
    pub fn defects(&self, templates: &[&str]) -> Vec<String> {
        let mut defects = Vec::new();
        if self.anchor.as_os_str().is_empty() {
            defects.push("`anchor` is missing".to_owned());
        }
        let consumers = self.consumer.iter().map(|consumer| consumer.id.as_str());
        let names = std::iter::once(self.name.as_str())
            .chain(self.ids())
            .chain(consumers);
        for name in names.filter(|name| !is_id(name)) {
            defects.push(format!(
                "`{}` is no plain name: use letters, digits, `-`, `_` and `.`",
                printable(name)
            ));
        }
        for (id, credential) in &self.credential {
            if !self.authority.contains_key(&credential.signer) {
                let names = self.authority.keys().map(String::as_str);
                defects.push(unknown(
                    &format!("credential.{id}.signer"),
                    &credential.signer,
                    names,
                ));
            }
            let template = credential.create.template.as_str();
            if !templates.contains(&template) && self.renewed_by.is_none() {
                let at = format!("credential.{id}.create.template");
                defects.push(unknown(&at, template, templates.iter().copied()));
            }
        }
        for consumer in &self.consumer {
            for used in consumer.uses.keys().filter(|id| !self.has(id)) {
                defects.push(unknown(
                    &format!("consumer `{}` uses", consumer.id),
                    used,
                    self.ids(),
                ));
            }
        }
        for consumer in &self.consumer {
            let served = consumer
                .serves
                .iter()
                .filter_map(|port| port.credential.as_deref());
            for id in served
                .chain(consumer.ask.as_deref())
                .filter(|id| !self.credential.contains_key(*id))
            {
                let names = self.credential.keys().map(String::as_str);
                defects.push(unknown(
                    &format!("consumer `{}` serves", consumer.id),
                    id,
                    names,
                ));
            }
            if let RestartKind::Command(argv) = &consumer.restart
                && !argv.first().is_some_and(|program| program.starts_with('/'))
            {
                defects.push(format!(
                    "consumer `{}`: the path of its command is not absolute",
                    consumer.id
                ));
            }
        }
        for id in self
            .admin
            .iter()
            .filter(|id| !self.credential.contains_key(*id))
        {
            let names = self.credential.keys().map(String::as_str);
            defects.push(unknown("admin", id, names));
        }
        for (at, text) in self.all_sources() {
            if let Err(why) = source::check(&text, self) {
                defects.push(format!("{at}: {why}"));
            }
        }
        defects
    }

    fn has(&self, id: &str) -> bool {
        self.ids().any(|known| known == id)
    }

    fn ids(&self) -> impl Iterator<Item = &str> {
        let authorities = self.authority.keys();
        let others = self.credential.keys().chain(self.keypair.keys());
        authorities.chain(others).map(String::as_str)
    }

    /// All sources, each with its key in the profile.
    pub fn all_sources(&self) -> Vec<(String, String)> {
        let mut all = Vec::new();
        let mut push = |at: String, sources: &[String]| {
            all.extend(sources.iter().map(|source| (at.clone(), source.clone())));
        };
        for (name, value) in &self.vars {
            push(format!("vars.{name}"), value.sources());
        }
        if let Some(software) = &self.renewed_by {
            push(
                "renewed_by.directory".to_owned(),
                software.directory.sources(),
            );
        }
        for (id, component) in &self.component {
            let config = component.config.as_slice();
            push(format!("component.{id}.config"), config);
        }
        for (id, pair) in &self.keypair {
            push(format!("keypair.{id}.at"), pair.at.public.sources());
            push(format!("keypair.{id}.at"), pair.at.private.sources());
        }
        for (id, authority) in &self.authority {
            push(
                format!("authority.{id}.at.cert"),
                authority.at.cert.sources(),
            );
            push(format!("authority.{id}.at.key"), authority.at.key.sources());
            push(format!("authority.{id}.at.copies"), &authority.at.copies);
            push(format!("authority.{id}.at.signing"), &authority.at.signing);
            push(format!("authority.{id}.at.keys"), &authority.at.keys);
        }
        for consumer in &self.consumer {
            for port in &consumer.serves {
                let at = format!("consumer `{}` serves", consumer.id);
                push(at.clone(), port.host.sources());
                push(at, port.port.sources());
            }
        }
        for (id, credential) in &self.credential {
            push(format!("credential.{id}.at"), &credential.at.all());
            push(
                format!("credential.{id}.san.require"),
                &credential.san.require,
            );
            push(
                format!("credential.{id}.san.advise"),
                &credential.san.advise,
            );
            push(
                format!("credential.{id}.create.cn"),
                std::slice::from_ref(&credential.create.cn),
            );
        }
        all
    }
}

impl CredentialAt {
    fn all(&self) -> Vec<String> {
        match self {
            Self::Pair { cert, key } => [cert.sources(), key.sources()].concat(),
            Self::Kubeconfig { kubeconfig } => kubeconfig.sources().to_vec(),
            Self::Pem { pem, .. } => pem.sources().to_vec(),
        }
    }
}

/// Why a profile is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("extends `{0}`, which is not a built-in profile")]
    Base(String),
    /// References inside the profile are wrong.
    #[error("{}", .0.join("; "))]
    Defects(Vec<String>),
    #[error("has schema {0}; this build reads {SCHEMA}")]
    Schema(u16),
    /// Not TOML, or not in the format of a profile.
    #[error("{0}")]
    Syntax(String),
}

fn merged_tables<T>(base: IndexMap<String, T>, over: IndexMap<String, T>) -> IndexMap<String, T> {
    let mut all = base;
    all.extend(over);
    all
}

/// Consumers keep their place in the restart order; new ones come last.
fn merged_consumers(base: Vec<Consumer>, over: Vec<Consumer>) -> Vec<Consumer> {
    let mut all = base;
    for consumer in over {
        match all.iter_mut().find(|known| known.id == consumer.id) {
            Some(known) => *known = consumer,
            None => all.push(consumer),
        }
    }
    all
}

fn joined(base: Vec<String>, more: Vec<String>) -> Vec<String> {
    let mut all = base;
    for path in more {
        if !all.contains(&path) {
            all.push(path);
        }
    }
    all
}

fn unknown<'a>(at: &str, name: &str, known: impl Iterator<Item = &'a str>) -> String {
    undefined(at, name, nearest(name, known))
}

fn undefined(at: &str, name: &str, near: Option<&str>) -> String {
    match near {
        Some(near) => format!("{at} `{name}` is not defined; did you mean `{near}`?"),
        None => format!("{at} `{name}` is not defined"),
    }
}

/// The known name with the fewest edits from `name`, if it is similar enough.
pub fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // The time grows with the product of both lengths, and a file can choose them.
    let is_short = |text: &str| text.len() <= 100;
    known
        .filter(|candidate| is_short(name) && is_short(candidate))
        .map(|candidate| (strsim::levenshtein(name, candidate), candidate))
        .min()
        .filter(|(distance, _)| *distance <= name.chars().count().max(3) / 2)
        .map(|(_, candidate)| candidate)
}

/// Shortens a TOML error to one sentence: the line, the cause and, for an unknown key, the most similar one.
fn syntax_error(error: &toml::de::Error, text: &str) -> String {
    let line = error.span().map_or(1, |span| {
        text.get(..span.start)
            .unwrap_or_default()
            .matches('\n')
            .count()
            + 1
    });
    let message = error.message().lines().next().unwrap_or("is not TOML");
    let Some(rest) = message.strip_prefix("unknown field `") else {
        return format!("line {line}: {message}");
    };
    let mut quoted = rest.split('`').step_by(2);
    let name = quoted.next().unwrap_or_default();
    let known: Vec<&str> = rest.split('`').skip(2).step_by(2).collect();
    match nearest(name, known.iter().copied()) {
        Some(near) => format!("line {line}: unknown key `{name}`; did you mean `{near}`?"),
        None => format!(
            "line {line}: unknown key `{name}`; known are {}",
            known.join(", ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_the_most_similar_key_for_an_unknown_one() {
        let text = "schema = 1\nname = \"x\"\ntitle = \"x\"\n[credentail.a]\nsigner = \"ca\"\n";
        let error = Profile::parse(text).unwrap_err().to_string();
        assert_eq!(
            error,
            "line 4: unknown key `credentail`; did you mean `credential`?"
        );
    }

    #[test]
    fn refuses_an_unknown_schema_version() {
        let error = Profile::parse("schema = 9\nname = \"x\"\ntitle = \"x\"\n").unwrap_err();
        assert_eq!(error.to_string(), "has schema 9; this build reads 1");
    }

    #[test]
    fn suggests_only_similar_names() {
        assert_eq!(
            nearest("apisrever", ["apiserver", "ca"].into_iter()),
            Some("apiserver")
        );
        assert_eq!(nearest("zzzzzz", ["apiserver", "ca"].into_iter()), None);
        let long = "a".repeat(101);
        assert_eq!(nearest(&long, [long.as_str()].into_iter()), None);
    }
}

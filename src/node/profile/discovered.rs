//! Adds to a profile what this node's components read besides the files of its layout: certificates and kubeconfigs that flags
//! name, and static pods that mount single files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use indexmap::IndexMap;

use crate::node::facts::{Fact, Facts};
use crate::node::profile::{
    Consumer, Create, Credential, CredentialAt, OneOrMany, Profile, Reads, RestartKind, Role,
    SanRule, Serves, source,
};

/// The prefix of the facts about files that static pods outside of the layout mount: `mount:POD`.
pub const MOUNT: &str = "mount:";
/// The prefix of the facts about kubeconfigs in other configuration files of a component: `webhook:COMPONENT`.
pub const WEBHOOK: &str = "webhook:";

/// The API server's flags that name a kubeconfig for a webhook.
const WEBHOOKS: [&str; 3] = [
    "authentication-token-webhook-config-file",
    "authorization-webhook-config-file",
    "audit-webhook-config-file",
];

/// The flags and settings of the controllers and the kubelet that name files of their own.
const KUBECONFIGS: [&str; 3] = [
    "kubeconfig",
    "authentication-kubeconfig",
    "authorization-kubeconfig",
];
const CERTIFICATES: [&str; 2] = ["tls-cert-file", "tlsCertFile"];
const KEYS: [&str; 2] = ["tls-private-key-file", "tlsPrivateKeyFile"];

/// The directory of static pods in the layout of kubeadm, and the kubelet's settings that name another one.
const MANIFESTS: &str = "/etc/kubernetes/manifests";
const MANIFEST_FLAGS: [&str; 2] = ["staticPodPath", "pod-manifest-path"];

/// The longest name of a static pod or file in an id; Kubernetes allows as many characters in the name of a pod.
const LONGEST_ID: usize = 253;
/// The most certificates for names that are taken from the API server's flags.
const MOST_NAMED: usize = 100;

impl Profile {
    /// Takes the manifests from the directory that the kubelet reads.
    #[must_use]
    pub fn with_manifests_of(mut self, facts: &Facts) -> Self {
        let flags = MANIFEST_FLAGS.map(|flag| format!("flag:kubelet:{flag}"));
        let told = flags.iter().find_map(|flag| facts.first(flag));
        let Some(directory) = told.map(|fact| fact.value.trim_end_matches('/')) else {
            return self;
        };
        if directory == MANIFESTS || !directory.starts_with('/') {
            return self;
        }
        for component in self.component.values_mut() {
            let name = component.manifest.as_ref();
            let name = name.and_then(|path| path.strip_prefix(MANIFESTS));
            if let Some(name) = name {
                component.manifest = Some(format!("{directory}{name}"));
            }
        }
        self.backup.push(directory.to_owned());
        self
    }

    /// Adds what the facts say about this node's components.
    #[must_use]
    pub fn with_discovered(mut self, facts: &Facts) -> Self {
        self.add_names(facts);
        self.add_webhooks(facts);
        self.add_own_files(facts);
        self.add_pods(facts);
        self
    }

    /// The files of the credentials that were added.
    pub fn discovered_files(&self) -> Vec<PathBuf> {
        let added = self.credential.values().filter(|one| one.signer.is_empty());
        let places = added.flat_map(|one| match &one.at {
            CredentialAt::Pair { cert, key } => vec![cert, key],
            CredentialAt::Kubeconfig { kubeconfig: at } | CredentialAt::Pem { pem: at, .. } => {
                vec![at]
            },
        });
        places
            .flat_map(OneOrMany::sources)
            .map(PathBuf::from)
            .collect()
    }

    /// The certificates that the API server serves for certain names: `--tls-sni-cert-key=CERT,KEY[:NAMES]`.
    fn add_names(&mut self, facts: &Facts) {
        let Some(server) = self.with_role(Role::ApiServer).map(|one| one.id.clone()) else {
            return;
        };
        for fact in facts
            .all(&format!("flag:{server}:tls-sni-cert-key"))
            .iter()
            .take(MOST_NAMED)
        {
            let Some((cert, rest)) = fact.value.split_once(',') else {
                continue;
            };
            let key = rest.split(':').next().unwrap_or(rest);
            let at = CredentialAt::Pair {
                cert: literal(cert.to_owned()),
                key: literal(key.to_owned()),
            };
            let breaks = "clients of that name refuse the API server";
            let id = self.add_credential("sni", cert, at, "server", breaks);
            let Some(server) = self.consumer.iter_mut().find(|one| one.id == server) else {
                continue;
            };
            server.uses.insert(id.clone(), Reads::Watch);
            if let Some(first) = server.serves.first().cloned() {
                server.serves.push(Serves {
                    credential: Some(id),
                    by_name: true,
                    ..first
                });
            }
        }
    }

    /// The client certificates in kubeconfigs for authentication, authorization, audit and admission webhooks.
    fn add_webhooks(&mut self, facts: &Facts) {
        let Some(server) = self.with_role(Role::ApiServer).map(|one| one.id.clone()) else {
            return;
        };
        let flags = WEBHOOKS.iter().map(|flag| format!("flag:{server}:{flag}"));
        let keys = flags.chain([format!("{WEBHOOK}{server}")]);
        // Several flags can name the same file.
        let paths: BTreeSet<String> = keys
            .flat_map(|key| facts.all(&key).to_vec())
            .map(|fact: Fact| fact.value)
            .collect();
        for path in paths {
            let at = CredentialAt::Kubeconfig {
                kubeconfig: literal(path.clone()),
            };
            let breaks = "the API server cannot call that webhook";
            let id = self.add_credential("webhook", &path, at, "client", breaks);
            if let Some(server) = self.consumer.iter_mut().find(|one| one.id == server) {
                server.uses.insert(id, Reads::Start);
            }
        }
    }

    /// What the controllers and the kubelet serve and log in with, if their flags name other files than the layout.
    fn add_own_files(&mut self, facts: &Facts) {
        let known = self.files(facts);
        let own = |one: &&Consumer| matches!(one.role, Some(Role::Controller | Role::Kubelet));
        let components = self.consumer.iter().filter(own).map(|one| one.id.clone());
        for component in components.collect::<Vec<_>>() {
            let mut files = own_files(&component, facts);
            files.retain(|path, _| !known.contains_key(path));
            for (path, at) in files {
                self.add_own_file(&component, &path, at);
            }
        }
    }

    fn add_own_file(&mut self, component: &str, path: &str, at: CredentialAt) {
        let is_served = matches!(at, CredentialAt::Pair { .. });
        let (template, breaks) = if is_served {
            ("server", "clients that check its certificate refuse it")
        } else {
            ("client", "it cannot ask the API server")
        };
        let id = self.add_credential(component, path, at, template, breaks);
        let Some(consumer) = self.consumer.iter_mut().find(|one| one.id == component) else {
            return;
        };
        let reads = match consumer.role {
            Some(Role::Controller) if is_served => Reads::Watch,
            _ => Reads::Start,
        };
        consumer.uses.insert(id.clone(), reads);
        if let Some(port) = consumer.serves.first_mut().filter(|_| is_served) {
            port.credential = Some(id);
        }
    }

    /// Static pods that mount a certificate or kubeconfig as a single file keep the old one after it was replaced, so they
    /// restart with the others.
    fn add_pods(&mut self, facts: &Facts) {
        let files = self.files(facts);
        let pods = facts.iter().filter_map(|(key, mounts)| {
            // The kubelet takes no other names.
            let pod = key.strip_prefix(MOUNT).filter(|pod| is_plain(pod))?;
            let ids = mounts.iter().filter_map(|mount| files.get(&mount.value));
            let uses: IndexMap<String, Reads> = ids.map(|id| (id.clone(), Reads::Start)).collect();
            (!uses.is_empty()).then(|| (pod.to_owned(), uses))
        });
        for (pod, uses) in pods.collect::<Vec<_>>() {
            if self.consumer(&pod).is_none() {
                self.consumer.push(Consumer::of_pod(pod, uses));
            }
        }
    }

    /// The id of each credential by the path of its certificate or kubeconfig.
    fn files(&self, facts: &Facts) -> IndexMap<String, String> {
        let credentials = self.credential.iter().filter_map(|(id, one)| {
            let at = match &one.at {
                CredentialAt::Kubeconfig { kubeconfig: at }
                | CredentialAt::Pair { cert: at, .. }
                | CredentialAt::Pem { pem: at, .. } => at,
            };
            Some((source::first(at, self, facts)?.value, id.clone()))
        });
        let authorities = self.authority.iter().filter_map(|(id, one)| {
            Some((source::first(&one.at.cert, self, facts)?.value, id.clone()))
        });
        credentials.chain(authorities).collect()
    }

    /// Adds a credential that any CA of the node may have signed; returns its id.
    fn add_credential(
        &mut self,
        kind: &str,
        path: &str,
        at: CredentialAt,
        template: &str,
        breaks: &str,
    ) -> String {
        // Ids become names of files and parts of commands, and this one may come from a copied tree.
        let stem = Path::new(path).file_stem().unwrap_or_default();
        let stem = stem.to_string_lossy();
        let plain = stem.chars().take(LONGEST_ID);
        let plain: String = plain
            .map(|c| if is_plain_char(c) { c } else { '-' })
            .collect();
        let name = format!("{kind}-{plain}");
        let numbered = (2..).map(|number| format!("{name}-{number}"));
        let mut ids = std::iter::once(name.clone()).chain(numbered);
        let id = ids
            .find(|id| !self.credential.contains_key(id))
            .unwrap_or(name);
        let mode = match at {
            CredentialAt::Pair { .. } => vec![0o644, 0o600],
            _ => vec![0o600],
        };
        let credential = Credential {
            exported: false,
            signer: String::new(),
            at,
            create: Create {
                template: template.to_owned(),
                cn: String::new(),
                o: Vec::new(),
                formerly: Vec::new(),
                mode,
                server: None,
            },
            san: SanRule::default(),
            breaks: breaks.to_owned(),
            optional: true,
            external: false,
        };
        self.credential.insert(id.clone(), credential);
        id
    }
}

/// A path from a node's file as a source of the profile; empty if it would be read as an expression.
fn literal(path: String) -> OneOrMany {
    let is_expression = path.contains('{') || !path.starts_with('/') && path.contains(':');
    OneOrMany::One(if is_expression { String::new() } else { path })
}

fn is_plain(name: &str) -> bool {
    name.len() <= LONGEST_ID && name.chars().all(is_plain_char)
}

fn is_plain_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_.".contains(c)
}

/// The kubeconfigs and the serving certificate that a component's flags name, by path.
fn own_files(component: &str, facts: &Facts) -> BTreeMap<String, CredentialAt> {
    let told = |flag: &&str| {
        let fact = facts.first(&format!("flag:{component}:{flag}"))?;
        Some(fact.value.clone())
    };
    let logins = KUBECONFIGS.iter().filter_map(told).map(|path| {
        let kubeconfig = literal(path.clone());
        (path, CredentialAt::Kubeconfig { kubeconfig })
    });
    let cert = CERTIFICATES.iter().find_map(told);
    let pair = cert.zip(KEYS.iter().find_map(told)).map(|(path, key)| {
        let (cert, key) = (literal(path.clone()), literal(key));
        (path, CredentialAt::Pair { cert, key })
    });
    logins.chain(pair).collect()
}

impl Consumer {
    fn of_pod(id: String, uses: IndexMap<String, Reads>) -> Self {
        Self {
            restart: RestartKind::Cri(id.clone()),
            id,
            optional: false,
            uses,
            tears: super::consumer::MismatchEffect::default(),
            role: None,
            serves: Vec::new(),
            ask: None,
            lease: None,
            evicts: false,
            grace: 10,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::profile::builtin;

    fn discovered(facts: &[(&str, &str)]) -> Profile {
        let mut known = Facts::default();
        for (key, value) in facts {
            known.add(*key, *value, "test");
        }
        let profile = builtin::load(builtin::text("kubeadm").unwrap()).unwrap();
        profile.with_manifests_of(&known).with_discovered(&known)
    }

    #[test]
    fn adds_what_flags_of_the_api_server_name() {
        let profile = discovered(&[
            (
                "flag:kube-apiserver:tls-sni-cert-key",
                "/a/ext.crt,/a/ext.key:api.example",
            ),
            (
                "flag:kube-apiserver:audit-webhook-config-file",
                "/a/audit.yaml",
            ),
        ]);
        let server = profile.consumer("kube-apiserver").unwrap();
        assert_eq!(server.uses.get("sni-ext"), Some(&Reads::Watch));
        assert_eq!(server.uses.get("webhook-audit"), Some(&Reads::Start));
        assert_eq!(server.serves.len(), 2);
    }

    #[test]
    fn adds_files_that_controllers_have_beside_the_layouts() {
        let manager = "flag:kube-controller-manager";
        let profile = discovered(&[
            (
                &format!("{manager}:kubeconfig"),
                "/etc/kubernetes/controller-manager.conf",
            ),
            (
                &format!("{manager}:authentication-kubeconfig"),
                "/a/asks.conf",
            ),
            (
                &format!("{manager}:authorization-kubeconfig"),
                "/a/asks.conf",
            ),
            (&format!("{manager}:tls-cert-file"), "/a/tls.crt"),
            (&format!("{manager}:tls-private-key-file"), "/a/tls.key"),
        ]);
        let manager = profile.consumer("kube-controller-manager").unwrap();
        let uses = |id: &str| manager.uses.get(id);
        assert_eq!(uses("kube-controller-manager-asks"), Some(&Reads::Start));
        assert_eq!(uses("kube-controller-manager-tls"), Some(&Reads::Watch));
        let served = manager.serves[0].credential.as_deref();
        assert_eq!(served, Some("kube-controller-manager-tls"));
        let added = profile
            .credential
            .keys()
            .filter(|id| id.starts_with("kube-controller-manager-"));
        assert_eq!(added.count(), 2);
    }

    #[test]
    fn files_of_the_same_name_are_two_credentials() {
        let sni = "flag:kube-apiserver:tls-sni-cert-key";
        let profile = discovered(&[
            (sni, "/a/tls.crt,/a/tls.key"),
            (sni, "/b/tls.crt,/b/tls.key"),
        ]);
        assert!(profile.credential.contains_key("sni-tls"));
        assert!(profile.credential.contains_key("sni-tls-2"));
    }

    #[test]
    fn adds_a_pod_that_mounts_a_kubeconfig() {
        let profile = discovered(&[
            ("mount:kube-vip", "/etc/kubernetes/admin.conf"),
            ("mount:other", "/etc/hosts"),
        ]);
        let pod = profile.consumer.last().unwrap();
        assert_eq!(pod.id, "kube-vip");
        assert!(pod.uses.contains_key("admin.conf"));
    }

    /// Ids are parts of commands and lines of signed lists, and a copied tree can come from anybody.
    #[test]
    fn ids_have_plain_characters_only() {
        let profile = discovered(&[
            (
                "flag:kube-apiserver:tls-sni-cert-key",
                "/a/x;touch y\n0  rescue-kit.crt,/a/x.key",
            ),
            ("mount:vip'; touch y; '", "/etc/kubernetes/admin.conf"),
        ]);
        assert!(
            profile
                .credential
                .contains_key("sni-x-touch-y-0--rescue-kit")
        );
        let consumers = builtin::load(builtin::text("kubeadm").unwrap())
            .unwrap()
            .consumer;
        assert_eq!(profile.consumer.len(), consumers.len());
    }

    #[test]
    fn takes_the_manifests_from_the_kubelets_directory() {
        let profile = discovered(&[("flag:kubelet:staticPodPath", "/srv/pods/")]);
        let etcd = profile.component["etcd"].manifest.as_deref();
        assert_eq!(etcd, Some("/srv/pods/etcd.yaml"));
        assert!(profile.backup.contains(&"/srv/pods".to_owned()));
    }
}

//! Reads the flags of components from static pod manifests, shell assignments and YAML configuration, and edits those in
//! manifests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::node::facts::is_input;
use crate::node::yaml;

/// How many bytes the variables of a manifest may add to its command.
const MOST_EXPANDED: usize = 1 << 16;

/// The longest name of a setting, with the keys above it.
const LONGEST_NAME: usize = 256;

/// Names and values of flags in the order of the file. Paths are those on the host, not in the container.
pub type Flags = Vec<(String, String)>;

/// What a manifest or a configuration file says about its component.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub flags: Flags,
    /// The flags that name a file which the container does not get from the host.
    pub unmounted: Flags,
    /// `runAsUser`.
    pub user: Option<u32>,
    pub mounts: Mounts,
}

impl From<Flags> for Settings {
    fn from(flags: Flags) -> Self {
        Self {
            flags,
            ..Self::default()
        }
    }
}

#[derive(Deserialize)]
struct Pod {
    #[serde(default)]
    metadata: Metadata,
    spec: Spec,
}

#[derive(Default, Deserialize)]
struct Metadata {
    #[serde(default)]
    name: String,
    #[serde(default)]
    namespace: String,
}

#[derive(Deserialize)]
struct Spec {
    #[serde(default)]
    containers: Vec<Container>,
    #[serde(default)]
    volumes: Vec<Volume>,
    #[serde(default, rename = "securityContext")]
    security: Option<Security>,
}

#[derive(Deserialize)]
struct Security {
    #[serde(default, rename = "runAsUser")]
    user: Option<u32>,
}

#[derive(Deserialize)]
struct Container {
    #[serde(default)]
    name: String,
    #[serde(default)]
    image: String,
    #[serde(default)]
    command: Vec<String>,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    env: Vec<Variable>,
    #[serde(default, rename = "volumeMounts")]
    mounts: Vec<Mount>,
    #[serde(default, rename = "securityContext")]
    security: Option<Security>,
}

#[derive(Deserialize)]
struct Variable {
    name: String,
    /// Missing if the kubelet takes it from elsewhere, such as the pod's status.
    #[serde(default)]
    value: Option<String>,
}

#[derive(Deserialize)]
struct Mount {
    name: String,
    #[serde(rename = "mountPath")]
    path: String,
    /// The part of the volume that is mounted; empty for all of it.
    #[serde(default, rename = "subPath")]
    part: String,
}

#[derive(Deserialize)]
struct Volume {
    name: String,
    #[serde(default, rename = "hostPath")]
    host: Option<HostPath>,
}

#[derive(Deserialize)]
struct HostPath {
    path: String,
    #[serde(default, rename = "type")]
    kind: String,
}

/// Why a manifest or configuration file cannot be read or edited. The message follows the file's name.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ManifestError {
    #[error("does not set --{0}=FILE exactly once")]
    Ambiguous(String),
    /// The flag's value is not where it was written, or is not below the same volume mount.
    #[error("sets --{0} in a way that cannot be edited")]
    Fixed(String),
    #[error("has no container")]
    NoContainer,
    #[error("is not UTF-8")]
    NotUtf8,
    /// The line of a flag that is to be removed has other content, too.
    #[error("does not set --{0} on a separate line")]
    SharedLine(String),
    /// Contains the first line of the parser's message.
    #[error("is not the expected YAML: {0}")]
    Yaml(String),
}

/// The images and host paths without which a static pod cannot start.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Needs {
    /// Without the node's name, which the kubelet appends.
    pub name: String,
    pub images: Vec<String>,
    /// Host paths that must be regular files.
    pub files: Vec<String>,
    /// Host paths that must be directories.
    pub directories: Vec<String>,
}

/// Reads what a static pod needs from its manifest.
pub fn pod_needs(text: &[u8]) -> Result<Needs, ManifestError> {
    let pod: Pod = parse(text)?;
    let (mut files, mut directories) = (Vec::new(), Vec::new());
    for host in host_paths(pod.spec.volumes) {
        match host.kind.as_str() {
            "File" => files.push(host.path),
            "Directory" => directories.push(host.path),
            // The kubelet creates these, or accepts any type.
            _ => {},
        }
    }
    let images = pod
        .spec
        .containers
        .into_iter()
        .map(|container| container.image);
    Ok(Needs {
        name: pod.metadata.name,
        images: images.filter(|image| !image.is_empty()).collect(),
        files,
        directories,
    })
}

/// The name of a static pod in `kube-system`, and all paths of the host that it mounts; `None` for other pods, which are only
/// looked for while they run.
pub fn pod_mounts(text: &[u8]) -> Result<Option<(String, Vec<String>)>, ManifestError> {
    let pod: Pod = parse(text)?;
    let hosts = host_paths(pod.spec.volumes).map(|host| host.path).collect();
    let Metadata { name, namespace } = pod.metadata;
    Ok((namespace == "kube-system").then_some((name, hosts)))
}

fn host_paths(volumes: Vec<Volume>) -> impl Iterator<Item = HostPath> {
    volumes.into_iter().filter_map(|volume| volume.host)
}

/// The texts under a key, at any depth of a YAML file.
pub fn texts_of(text: &[u8], key: &str) -> Vec<String> {
    fn collect(value: &serde_json::Value, key: &str, found: &mut Vec<String>) {
        match value {
            serde_json::Value::Object(members) => {
                let own = members.get(key).and_then(serde_json::Value::as_str);
                found.extend(own.map(str::to_owned));
                members
                    .values()
                    .for_each(|member| collect(member, key, found));
            },
            serde_json::Value::Array(items) => {
                for item in items {
                    collect(item, key, found);
                }
            },
            _ => {},
        }
    }
    let mut found = Vec::new();
    if let Ok(value) = parse::<serde_json::Value>(text) {
        collect(&value, key, &mut found);
    }
    found
}

impl Pod {
    /// The component's container. As with kubeadm, it has the pod's name if there are others.
    fn component(&self) -> Option<&Container> {
        let mut containers = self.spec.containers.iter();
        let named = containers.find(|container| container.name == self.metadata.name);
        named.or_else(|| self.spec.containers.first())
    }

    /// Whether the innermost mount above a path of the container is one of the host.
    fn has_from_host(&self, container: &Container, path: &str) -> bool {
        let above = container
            .mounts
            .iter()
            .filter(|mount| Path::new(path).starts_with(&mount.path));
        above
            .max_by_key(|mount| mount.path.len())
            .is_some_and(|mount| {
                let mut volumes = self.spec.volumes.iter();
                volumes.any(|volume| volume.name == mount.name && volume.host.is_some())
            })
    }
}

/// Where the paths in the container of a static pod are on the host.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Mounts {
    /// Path in the container, path on the host.
    pairs: Vec<(String, String)>,
}

impl Mounts {
    fn of_pod(pod: &Pod) -> Self {
        let mounts = pod.component().map(|container| &container.mounts);
        let pairs = mounts.into_iter().flatten().filter_map(|mount| {
            let volume = pod.spec.volumes.iter().find(|one| one.name == mount.name)?;
            let host = volume.host.as_ref()?.path.clone();
            let host = match mount.part.as_str() {
                "" => host,
                part => Path::new(&host).join(part).display().to_string(),
            };
            Some((mount.path.clone(), host))
        });
        Self {
            pairs: pairs.collect(),
        }
    }

    /// Translates a path in the container to the host's, by the longest mount path that contains it.
    pub fn on_host(&self, path: &str) -> String {
        let inside = Path::new(path);
        let holding = self.pairs.iter().filter_map(|(at, host)| {
            let rest = inside.strip_prefix(at).ok()?;
            Some((at.len(), rest, host))
        });
        match holding.max_by_key(|(length, ..)| *length) {
            Some((_, rest, host)) if rest.as_os_str().is_empty() => host.clone(),
            Some((_, rest, host)) => Path::new(host).join(rest).display().to_string(),
            None => path.to_owned(),
        }
    }
}

/// Reads the flags of a static pod's component. Paths below a volume mount are translated to the host's.
pub fn pod_flags(text: &[u8]) -> Result<Flags, ManifestError> {
    Ok(pod_settings(text)?.flags)
}

pub fn pod_settings(text: &[u8]) -> Result<Settings, ManifestError> {
    let pod: Pod = parse(text)?;
    let Some(container) = pod.component() else {
        return Err(ManifestError::NoContainer);
    };
    let mounts = Mounts::of_pod(&pod);
    let words = words(container);
    let mut flags = flags(&words.iter().map(String::as_str).collect::<Vec<_>>());
    // etcd also reads each flag from an environment variable, but the command line takes precedence.
    for Variable { name, value } in container.env.iter().rev() {
        let (Some(flag), Some(value)) = (name.strip_prefix("ETCD_"), value) else {
            continue;
        };
        let flag = flag.to_ascii_lowercase().replace('_', "-");
        if flags.iter().all(|(known, _)| *known != flag) {
            flags.push((flag, value.clone()));
        }
    }
    let unmounted = flags
        .iter()
        .filter(|(flag, value)| is_input(flag, value) && !pod.has_from_host(container, value));
    let mut contexts = container.security.iter().chain(&pod.spec.security);
    Ok(Settings {
        unmounted: unmounted.cloned().collect(),
        user: contexts.find_map(|context| context.user),
        flags: flags
            .into_iter()
            .map(|(name, value)| (name, on_host(&value, &mounts)))
            .collect(),
        mounts,
    })
}

/// The words of a container's command, or of the script that it gives to a shell: `sh -c "exec etcd --name=cp1"`.
fn words(container: &Container) -> Vec<String> {
    let words = container.command.iter().chain(&container.args);
    let (mut variables, mut room) = (BTreeMap::new(), MOST_EXPANDED);
    // A value can use the variables before it.
    for Variable { name, value } in &container.env {
        let value = value
            .as_ref()
            .map(|value| expanded(value, &variables, &mut room));
        variables.extend(value.map(|value| (name.as_str(), value)));
    }
    let words: Vec<String> = words
        .map(|word| expanded(word, &variables, &mut room))
        .collect();
    let is_shell = words.first().is_some_and(|program| program.ends_with("sh"));
    let mut after_flag = words.iter().skip_while(|word| *word != "-c").skip(1);
    match after_flag.next().filter(|_| is_shell) {
        Some(script) => {
            let words = script.split_ascii_whitespace();
            let bare = words.map(|word| word.replace(['"', '\''], ""));
            bare.collect()
        },
        None => words,
    }
}

/// Replaces each `$(NAME)` by that variable, once, as the kubelet does. Leaves those that no longer fit into `room` bytes.
fn expanded(word: &str, variables: &BTreeMap<&str, String>, room: &mut usize) -> String {
    let mut parts = word.split("$(");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let known = part.split_once(')');
        let known = known.and_then(|(name, rest)| Some((variables.get(name)?.as_str(), rest)));
        match known.filter(|(value, _)| value.len() <= *room) {
            Some((value, rest)) => {
                *room -= value.len();
                text.extend([value, rest]);
            },
            None => text.extend(["$(", part]),
        }
    }
    text
}

/// Changes the paths in a manifest's flags and leaves all other bytes alone. `None` removes the flag. A new path is given as on
/// the host and must be in the same directory as the old one.
pub fn with_flags(
    text: &[u8],
    values: &BTreeMap<String, Option<PathBuf>>,
) -> Result<String, ManifestError> {
    let mut new = String::from_utf8(text.to_vec()).map_err(|_| ManifestError::NotUtf8)?;
    for (flag, path) in values {
        match path {
            Some(path) => replace_file_name(&mut new, flag, path)?,
            None => remove_line(&mut new, flag)?,
        }
    }
    let read = pod_flags(new.as_bytes())?;
    for (flag, path) in values {
        let found = read.iter().find(|(name, _)| name == flag);
        let found = found.map(|(_, value)| PathBuf::from(value));
        if found != *path {
            return Err(ManifestError::Fixed(flag.clone()));
        }
    }
    Ok(new)
}

/// Replaces the file name in a flag's path.
fn replace_file_name(text: &mut String, flag: &str, path: &Path) -> Result<(), ManifestError> {
    let start = value_start(text, flag)?;
    let ends = |c: char| c.is_whitespace() || matches!(c, '"' | '\'' | ',' | ']');
    let length = text[start..].find(ends).unwrap_or(text.len() - start);
    let inside = Path::new(&text[start..start + length]);
    let name = path.file_name().unwrap_or(path.as_os_str());
    let value = inside.with_file_name(name).display().to_string();
    text.replace_range(start..start + length, &value);
    Ok(())
}

/// Removes the line of a flag. Fails if the line has anything else.
fn remove_line(text: &mut String, flag: &str) -> Result<(), ManifestError> {
    let value = value_start(text, flag)?;
    let start = text[..value].rfind('\n').map_or(0, |end| end + 1);
    let end = text[value..]
        .find('\n')
        .map_or(text.len(), |end| value + end + 1);
    let opens = format!("- --{flag}=");
    if !text[start..end].trim_start().starts_with(&opens) {
        return Err(ManifestError::SharedLine(flag.to_owned()));
    }
    text.replace_range(start..end, "");
    Ok(())
}

/// The position of a flag's value.
fn value_start(text: &str, flag: &str) -> Result<usize, ManifestError> {
    let opens = format!("--{flag}=");
    let mut starts = text.match_indices(&opens).map(|(at, _)| at + opens.len());
    match (starts.next(), starts.next()) {
        (Some(start), None) => Ok(start),
        _ => Err(ManifestError::Ambiguous(flag.to_owned())),
    }
}

/// Reads the flags in shell assignments, such as `KUBELET_KUBEADM_ARGS="--a=b --c d"`.
pub fn env_flags(text: &[u8]) -> Flags {
    let text = String::from_utf8_lossy(text);
    let values = text.lines().filter_map(|line| line.trim().split_once('='));
    let words: Vec<&str> = values
        .flat_map(|(_, value)| value.trim_matches(['"', '\'']).split_ascii_whitespace())
        .collect();
    flags(&words)
}

/// Reads the scalars of a YAML mapping. The keys of nested mappings are joined by dots.
pub fn config_flags(text: &[u8]) -> Result<Flags, ManifestError> {
    let map: serde_json::Map<String, serde_json::Value> = parse(text)?;
    let mut flags = Vec::new();
    scalars("", map, &mut flags);
    Ok(flags)
}

fn scalars(prefix: &str, map: serde_json::Map<String, serde_json::Value>, flags: &mut Flags) {
    for (key, value) in map {
        let name = format!("{prefix}{key}");
        match value {
            _ if name.len() > LONGEST_NAME => {},
            serde_json::Value::String(text) => flags.push((name, text)),
            serde_json::Value::Bool(_) | serde_json::Value::Number(_) => {
                flags.push((name, value.to_string()));
            },
            serde_json::Value::Object(inner) => scalars(&format!("{name}."), inner, flags),
            serde_json::Value::Array(_) | serde_json::Value::Null => {},
        }
    }
}

fn parse<T: serde::de::DeserializeOwned>(text: &[u8]) -> Result<T, ManifestError> {
    let text = std::str::from_utf8(text).map_err(|_| ManifestError::NotUtf8)?;
    serde_saphyr::from_str_with_options(text, yaml::limits(text)).map_err(|error| {
        let message = error.to_string();
        ManifestError::Yaml(message.lines().next().unwrap_or_default().to_owned())
    })
}

/// Parses the flags in a command line: `--name=value`, `--name value`, `--name`. Kubernetes takes an underscore in a name for a dash.
pub(crate) fn flags(words: &[&str]) -> Flags {
    let mut flags = Vec::new();
    let mut words = words.iter().peekable();
    // Two dashes alone end the flags.
    while let Some(word) = words.next().filter(|word| **word != "--") {
        let Some(flag) = word
            .strip_prefix('-')
            .map(|rest| rest.trim_start_matches('-'))
        else {
            continue;
        };
        let (name, value) = if let Some((name, value)) = flag.split_once('=') {
            (name, value)
        } else if let Some(value) = words.next_if(|next| !next.starts_with('-')) {
            (flag, *value)
        } else {
            (flag, "true")
        };
        flags.push((name.replace('_', "-"), value.to_owned()));
    }
    flags
}

/// Translates the paths in a flag's value, such as `CERT,KEY`, to the host's.
fn on_host(value: &str, mounts: &Mounts) -> String {
    let parts = value.split(',').map(|part| mounts.on_host(part));
    parts.collect::<Vec<_>>().join(",")
}

/// The name under which a run hides a manifest from the kubelet.
pub fn hidden(manifest: &Path) -> PathBuf {
    let name = manifest.file_name().unwrap_or_default().to_string_lossy();
    manifest.with_file_name(format!(".rescue-kit-aside-{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_uses_those_before_it() {
        let pod = "spec: {containers: [{command: [x, --a=$(B)$(C)], env: [{name: A, value: /a}, {name: B, value: $(A)/b}]}]}";
        assert_eq!(pod_flags(pod.as_bytes()).unwrap()[0].1, "/a/b$(C)");
    }

    #[test]
    fn flags_are_those_of_the_component_as_kubernetes_starts_it() {
        let pod = r#"metadata: {name: etcd}
spec:
  containers:
  - {name: log, command: [tail, --cert-file=/decoy]}
  - name: etcd
    command: [sh, -c, 'exec etcd --name=$(NAME) --cert-file="/certs/a.crt"']
    env: [{name: NAME, value: old}, {name: NAME, value: cp1}, {name: ETCD_KEY_FILE, value: /old}, {name: ETCD_KEY_FILE, value: /certs/a.key}]
    volumeMounts: [{name: pki, mountPath: /certs, subPath: etcd/now}]
  volumes: [{name: pki, hostPath: {path: /pki}}]
"#;
        let flags = pod_flags(pod.as_bytes()).unwrap();
        let expected = [
            ("name", "cp1"),
            ("cert-file", "/pki/etcd/now/a.crt"),
            ("key-file", "/pki/etcd/now/a.key"),
        ];
        assert_eq!(flags, expected.map(|(a, b)| (a.to_owned(), b.to_owned())));
    }

    #[test]
    fn reads_flags_with_host_paths() {
        let pod = "spec:
  containers:
  - command: [etcd, --name=cp1, --cert-file=/certs/server.crt, --listen, 'https://1.2.3.4:1', --x]
    volumeMounts: [{name: certs, mountPath: /certs}]
  volumes: [{name: certs, hostPath: {path: /etc/kubernetes/pki/etcd, type: Directory}}]
";
        let flags = pod_flags(pod.as_bytes()).unwrap();
        let expected = [
            ("name", "cp1"),
            ("cert-file", "/etc/kubernetes/pki/etcd/server.crt"),
            ("listen", "https://1.2.3.4:1"),
            ("x", "true"),
        ];
        assert_eq!(flags, expected.map(|(a, b)| (a.to_owned(), b.to_owned())));
    }

    #[test]
    fn translates_both_paths_of_a_pair() {
        let pod = "spec:
  containers:
  - command: [kube-apiserver, '--tls-sni-cert-key=/certs/a.crt,/certs/a.key:api.example']
    volumeMounts: [{name: certs, mountPath: /certs}]
  volumes: [{name: certs, hostPath: {path: /srv/certs}}]
";
        let flags = pod_flags(pod.as_bytes()).unwrap();
        assert_eq!(flags[0].1, "/srv/certs/a.crt,/srv/certs/a.key:api.example");
    }

    #[test]
    fn only_static_pods_of_the_cluster_restart_with_the_others() {
        let pod = "metadata: {name: vip, namespace: kube-system}
spec: {containers: [], volumes: [{name: a, hostPath: {path: /etc/kubernetes/admin.conf}}]}";
        let mounts = vec!["/etc/kubernetes/admin.conf".to_owned()];
        assert_eq!(
            pod_mounts(pod.as_bytes()).unwrap(),
            Some(("vip".to_owned(), mounts))
        );
        let other = pod.replace("kube-system", "monitoring");
        assert_eq!(pod_mounts(other.as_bytes()).unwrap(), None);
    }

    #[test]
    fn edits_or_removes_flags_and_leaves_other_bytes_alone() {
        let pod = "spec: # of kubeadm
  containers:
  - command:
    - kube-controller-manager
    - --sign-cert-file=/pki/ca.crt
    - --sign-key-file=/pki/ca.key
    volumeMounts: [{name: pki, mountPath: /pki}]
  volumes: [{name: pki, hostPath: {path: /etc/pki, type: Directory}}]
";
        let edit = |flag: &str, path: Option<&str>| {
            let values = BTreeMap::from([(flag.to_owned(), path.map(PathBuf::from))]);
            with_flags(pod.as_bytes(), &values)
        };
        let renamed = edit("sign-cert-file", Some("/etc/pki/ca-signing.crt")).unwrap();
        assert_eq!(renamed, pod.replace("/pki/ca.crt", "/pki/ca-signing.crt"));
        let without = edit("sign-key-file", None).unwrap();
        assert_eq!(
            without,
            pod.replace("    - --sign-key-file=/pki/ca.key\n", "")
        );
        let refusal = edit("other-file", None).unwrap_err();
        assert_eq!(refusal, ManifestError::Ambiguous("other-file".to_owned()));
        let refusal = edit("sign-cert-file", Some("/elsewhere/ca.crt")).unwrap_err();
        assert_eq!(refusal, ManifestError::Fixed("sign-cert-file".to_owned()));
    }

    #[test]
    fn reads_flags_out_of_shell_assignments() {
        let text = b"KUBELET_KUBEADM_ARGS=\"--hostname-override=cp1 --v 2\"\n";
        let expected = [("hostname-override", "cp1"), ("v", "2")];
        assert_eq!(
            env_flags(text),
            expected.map(|(a, b)| (a.to_owned(), b.to_owned()))
        );
    }

    #[test]
    fn reads_the_scalars_of_a_configuration_with_their_path() {
        let text = b"port: 10250\nauthentication: {x509: {clientCAFile: /a/ca.pem}, on: true}\nlist: [1]\nnone:\n";
        let mut flags = config_flags(text).unwrap();
        flags.sort();
        let expected = [
            ("authentication.on", "true"),
            ("authentication.x509.clientCAFile", "/a/ca.pem"),
            ("port", "10250"),
        ];
        assert_eq!(flags, expected.map(|(a, b)| (a.to_owned(), b.to_owned())));
    }

    #[test]
    fn says_why_a_manifest_is_invalid() {
        let broken = pod_flags(b"spec: [").unwrap_err();
        assert!(matches!(broken, ManifestError::Yaml(_)), "{broken}");
        assert_eq!(
            pod_flags(b"spec: {}").unwrap_err(),
            ManifestError::NoContainer
        );
    }
}

//! Reads kubeconfigs (`client-go` `tools/clientcmd/api/v1`) and replaces credentials in them without changing any other byte.
//!
//! ```yaml
//! current-context: C
//! contexts: [{name: C, context: {cluster: K, user: U}}]
//! clusters: [{name: K, cluster: {server: URL, certificate-authority: PATH | certificate-authority-data: BASE64}}]
//! users:    [{name: U, user: {client-certificate: PATH | client-certificate-data: BASE64, client-key: ...}}]
//! ```
//!
//! Only the cluster and user of the current context are read. As in client-go, embedded data takes precedence over a path.
//! Base64 is Go's: standard alphabet, with padding, line ends allowed.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use crate::node::yaml::splice::{self, Change};
use crate::node::yaml::{self, Kind, Node, YamlError};
use crate::pki::name::printable;

/// How a command for the operator calls kubectl on a node. Without the flag, or with a missing file in `KUBECONFIG`, kubectl asks
/// `localhost:8080`. Any user can listen there, and his answers make it write files as root.
pub const KUBECTL: &str = "kubectl --kubeconfig /etc/kubernetes/admin.conf";

/// The largest file that is read: 4 MiB.
pub const LIMIT: usize = 4 << 20;

/// The current context of a kubeconfig. Has no `Debug`, because the text contains keys.
pub struct Kubeconfig {
    /// The URL of the API server.
    pub server: Option<String>,
    /// The CA certificates for the server.
    pub ca: Material,
    /// The client certificate.
    pub cert: Material,
    /// The client key.
    pub key: Material,
    /// The name of the user.
    pub user: String,
    /// The name of the cluster.
    pub cluster: String,
    pub context: String,
    pub bearer: Bearer,
    /// Whether the user has an `exec` or `auth-provider` section.
    pub exec: bool,
    text: Zeroizing<String>,
    root: Node,
}

/// A certificate or key in a kubeconfig.
#[derive(Clone, Eq, PartialEq)]
pub enum Material {
    Absent,
    /// The decoded PEM.
    Embedded(Zeroizing<Vec<u8>>),
    /// The path as written: relative to the kubeconfig unless absolute.
    File(PathBuf),
}

/// A user's bearer token.
#[derive(Clone)]
pub enum Bearer {
    Absent,
    Embedded(Zeroizing<String>),
    /// The path as written: relative to the kubeconfig unless absolute.
    File(PathBuf),
}

/// New values, each PEM; `None` leaves the old one.
#[derive(Clone, Copy, Default)]
pub struct Edit<'a> {
    pub cert: Option<&'a [u8]>,
    pub key: Option<&'a [u8]>,
    /// The CA certificates of the cluster.
    pub ca: Option<&'a [u8]>,
}

/// Why a kubeconfig cannot be read or changed. The message follows the path and never quotes a value.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum KubeconfigError {
    #[error("is larger than 4 MiB")]
    TooLarge,
    #[error("is not UTF-8 text")]
    NotUtf8,
    /// Not strict YAML: a syntax error, duplicate key, merge key, second document or too many aliases.
    #[error("is not a valid kubeconfig: line {line}: {cause:.200}")]
    Yaml {
        /// Counted from 1; 0 if unknown.
        line: u64,
        /// The parser's message, without a quotation of the text.
        cause: String,
    },
    #[error("is not a kubeconfig: its {part} is missing or of the wrong type")]
    Shape { part: &'static str },
    #[error("has no current-context")]
    NoCurrentContext,
    #[error("has no {kind} named `{name:.100}`")]
    Missing {
        /// `context`, `cluster` or `user`.
        kind: &'static str,
        /// The name without control characters.
        name: String,
    },
    #[error("has more than one {kind} named `{name:.100}`, which is ambiguous")]
    Ambiguous {
        /// `context`, `cluster` or `user`.
        kind: &'static str,
        /// The name without control characters.
        name: String,
    },
    #[error("has broken base64 in {key}")]
    Base64 { key: String },
    /// client-go refuses such a cluster (`transport.TLSConfigFor`).
    #[error("cannot be used: its insecure-skip-tls-verify excludes a CA, but it has one")]
    Insecure,
    /// client-go refuses such a cluster (`clientcmd`, `validateClusterInfo`).
    #[error("cannot be used: its cluster names a file beside its CA")]
    TwoAuthorities,
    /// client-go refuses such a user (`clientcmd`, `validateAuthInfo`).
    #[error("cannot be used: its user {0}")]
    Login(&'static str),
    /// The value cannot be changed, because other parts of the file refer to it by a YAML alias.
    #[error("cannot be changed: its {part} is shared by a YAML alias")]
    Shared { part: &'static str },
    /// The value is written in a form that cannot be changed in place.
    #[error("cannot be changed: {key}: {why}")]
    Splice {
        key: &'static str,
        why: &'static str,
    },
    /// The new text would differ in more than the intended values. It is not returned.
    #[error("cannot be changed: the new text would differ in more than its credential")]
    Unfaithful,
}

impl From<YamlError> for KubeconfigError {
    fn from(error: YamlError) -> Self {
        match error {
            YamlError::Empty => Self::Shape { part: "document" },
            YamlError::Syntax { line, cause } => Self::Yaml { line, cause },
        }
    }
}

impl Kubeconfig {
    /// Parses YAML or JSON.
    pub fn parse(text: &[u8]) -> Result<Self, KubeconfigError> {
        if text.len() > LIMIT {
            return Err(KubeconfigError::TooLarge);
        }
        let text = std::str::from_utf8(text).map_err(|_| KubeconfigError::NotUtf8)?;
        let root = yaml::parse(body(text).1)?;
        let Kind::Map { .. } = root.kind else {
            return Err(KubeconfigError::Shape { part: "document" });
        };
        refuse_as_kubernetes(&root)?;
        let context =
            name_in(&root, &root, "current-context").ok_or(KubeconfigError::NoCurrentContext)?;
        let entry = named(&root, "contexts", "context", &context)?;
        let cluster = name_in(&root, entry, "cluster").ok_or(KubeconfigError::Shape {
            part: "context's cluster",
        })?;
        let user = name_in(&root, entry, "user").ok_or(KubeconfigError::Shape {
            part: "context's user",
        })?;
        let to = named(&root, "clusters", "cluster", &cluster)?;
        let by = named(&root, "users", "user", &user)?;
        let has = |key| by.get(&root, key).is_some_and(|value| !value.is_null());
        refuse_login(&root, by)?;
        let proxy = name_in(&root, to, "proxy-url").unwrap_or_default();
        let schemes = ["http://", "https://", "socks5://"];
        if !proxy.is_empty() && !schemes.iter().any(|scheme| proxy.starts_with(scheme)) {
            return Err(KubeconfigError::Shape { part: "proxy-url" });
        }
        let ca = material(&root, to, "certificate-authority")?;
        if matches!(ca, Material::Embedded(_))
            && name_in(&root, to, "certificate-authority").is_some()
        {
            return Err(KubeconfigError::TwoAuthorities);
        }
        if ca != Material::Absent && is_set(&root, to, "insecure-skip-tls-verify")? {
            return Err(KubeconfigError::Insecure);
        }
        Ok(Self {
            server: name_in(&root, to, "server")
                .as_deref()
                .map(without_password),
            ca,
            cert: material(&root, by, "client-certificate")?,
            key: material(&root, by, "client-key")?,
            bearer: bearer(&root, by),
            exec: has("exec") || has("auth-provider"),
            user,
            cluster,
            context,
            text: Zeroizing::new(text.to_owned()),
            root,
        })
    }

    /// The file with new credentials. Comments, order, quotes, line ends and the byte order mark stay.
    ///
    /// New data is embedded as base64 without line breaks. A path's key is renamed to its `-data` form; a missing key is
    /// inserted first in its mapping. The result is parsed and compared with the original before it is returned.
    pub fn splice(&self, edit: &Edit<'_>) -> Result<Zeroizing<Vec<u8>>, KubeconfigError> {
        let (mark, text) = body(&self.text);
        let mut changes = Vec::new();
        let targets = self.targets(edit);
        for (part, base, new) in targets.iter().copied() {
            set(text, self.unshared(part)?, base, new, &mut changes)?;
        }
        let spliced = splice::apply(text, changes).ok_or(KubeconfigError::Unfaithful)?;
        let mut out = Zeroizing::new(Vec::with_capacity(mark.len() + spliced.len()));
        out.extend_from_slice(mark.as_bytes());
        out.extend_from_slice(spliced.as_bytes());
        self.compare(&out, &targets)?;
        Ok(out)
    }

    /// The values to change: section, key and new PEM.
    fn targets<'a>(&self, edit: &'a Edit<'_>) -> Vec<(&'static str, &'static str, &'a [u8])> {
        let all = [
            ("cluster", "certificate-authority", edit.ca, &self.ca),
            ("user", "client-certificate", edit.cert, &self.cert),
            ("user", "client-key", edit.key, &self.key),
        ];
        all.into_iter()
            .filter_map(|(part, base, new, old)| Some((part, base, new?, old)))
            .filter(|(_, _, new, old)| !embeds(old, new))
            .map(|(part, base, new, _)| (part, base, new))
            .collect()
    }

    /// The mapping of the current user or cluster. Fails if YAML aliases share any part of it.
    fn unshared(&self, part: &'static str) -> Result<&Node, KubeconfigError> {
        let (list, name) = self.list(part);
        let shared = KubeconfigError::Shared { part };
        let private =
            |node: &Node| !matches!(node.kind, Kind::Alias(_)) && !self.root.uses(node.anchor);
        let items = self
            .root
            .entry(list)
            .map(|(_, items)| items)
            .filter(|items| private(items));
        let item = items.into_iter().flat_map(Node::items).find(|item| {
            name_in(&self.root, item.resolved(&self.root), "name").as_deref() == Some(name)
        });
        let body = item
            .filter(|item| private(item))
            .and_then(|item| item.entry(part));
        let body = body
            .map(|(_, body)| body)
            .filter(|body| private(body))
            .ok_or_else(|| shared.clone())?;
        let Kind::Map { entries, .. } = &body.kind else {
            return Err(shared);
        };
        // An anchor here means that other parts use the value. An alias here is fine: it can be replaced.
        let has_users = entries
            .iter()
            .any(|(_, value)| self.root.uses(value.anchor));
        if has_users { Err(shared) } else { Ok(body) }
    }

    fn list(&self, part: &str) -> (&'static str, &str) {
        if part == "user" {
            ("users", &self.user)
        } else {
            ("clusters", &self.cluster)
        }
    }

    /// Parses the new text and fails unless exactly the targets have changed, to the new values.
    fn compare(
        &self,
        new: &[u8],
        targets: &[(&'static str, &'static str, &[u8])],
    ) -> Result<(), KubeconfigError> {
        let after = Self::parse(new).map_err(|error| match error {
            // The CA was added.
            KubeconfigError::Insecure => error,
            _ => KubeconfigError::Unfaithful,
        })?;
        let mut bodies: Vec<(&Node, &str)> = Vec::with_capacity(2 * targets.len());
        for (part, base, _) in targets {
            bodies.extend([
                (self.unshared(part)?, *base),
                (after.unshared(part)?, *base),
            ]);
        }
        let skip = |map: &Node, key: &Node| {
            let name = key.text().map_or("", |text| text.as_str());
            let name = name.strip_suffix("-data").unwrap_or(name);
            bodies
                .iter()
                .any(|(body, base)| std::ptr::eq(*body, map) && *base == name)
        };
        let as_intended = [
            ("certificate-authority", &self.ca, &after.ca),
            ("client-certificate", &self.cert, &after.cert),
            ("client-key", &self.key, &after.key),
        ];
        let as_intended = as_intended.into_iter().all(|(base, old, now)| {
            let target = targets.iter().find(|target| target.1 == base);
            target.map_or_else(|| old == now, |(_, _, new)| embeds(now, new))
        });
        if as_intended && self.root.same(&after.root, &skip) {
            Ok(())
        } else {
            Err(KubeconfigError::Unfaithful)
        }
    }
}

/// Adds the changes that embed `pem` under `base`-data in `map`. Replaces a path under `base`.
fn set(
    text: &str,
    map: &Node,
    base: &'static str,
    pem: &[u8],
    changes: &mut Vec<Change>,
) -> Result<(), KubeconfigError> {
    let refused = |why| KubeconfigError::Splice { key: base, why };
    let key = format!("{base}-data");
    let content = Zeroizing::new(STANDARD.encode(pem));
    if let Some((name, value)) = map.entry(&key) {
        changes.push(splice::replace(text, name, value, &content).map_err(refused)?);
    } else if let Some((name, value)) = map.entry(base) {
        changes.push(splice::rename(text, name, &key).map_err(refused)?);
        changes.push(splice::replace(text, name, value, &content).map_err(refused)?);
    } else {
        changes.push(splice::insert(text, map, &key, &content).map_err(refused)?);
    }
    Ok(())
}

fn embeds(material: &Material, pem: &[u8]) -> bool {
    matches!(material, Material::Embedded(there) if there.as_slice() == pem)
}

/// Splits off the byte order mark.
fn body(text: &str) -> (&str, &str) {
    text.split_at(if text.starts_with('\u{feff}') { 3 } else { 0 })
}

/// The value of a switch. Like Kubernetes, refuses a quoted one.
fn is_set(root: &Node, map: &Node, part: &'static str) -> Result<bool, KubeconfigError> {
    let Some(value) = map.get(root, part).filter(|value| !value.is_null()) else {
        return Ok(false);
    };
    match value.plain().map(str::to_lowercase).as_deref() {
        Some("true" | "yes" | "on") => Ok(true),
        Some("false" | "no" | "off") => Ok(false),
        _ => Err(KubeconfigError::Shape { part }),
    }
}

/// Refuses a user with contradictory credentials.
fn refuse_login(root: &Node, user: &Node) -> Result<(), KubeconfigError> {
    let has = |map: &Node, key: &str| map.get(root, key).and_then(Node::non_empty).is_some();
    let any = |keys: &[&str]| keys.iter().any(|key| has(user, key));
    let imitates = ["as-groups", "as-uid", "as-user-extra"];
    let imitates = imitates
        .iter()
        .any(|key| user.get(root, key).is_some_and(|value| !value.is_null()));
    let exec = user.get(root, "exec").filter(|exec| !exec.is_null());
    let is_unknown = |exec: &Node| {
        let version = name_in(root, exec, "apiVersion").unwrap_or_default();
        let version = version.strip_prefix("client.authentication.k8s.io/");
        !matches!(version, Some("v1" | "v1beta1" | "v1alpha1"))
    };
    let plugin = user.get(root, "auth-provider");
    let has_cert = any(&["client-certificate", "client-certificate-data"]);
    let is_double = |key: &str| has(user, key) && has(user, &format!("{key}-data"));
    if is_double("client-certificate") || is_double("client-key") {
        Err(KubeconfigError::Login(
            "names a file beside its certificate or key",
        ))
    } else if any(&["token", "tokenFile"]) && any(&["username", "password"]) {
        Err(KubeconfigError::Login("has both a token and a password"))
    } else if imitates && !has(user, "as") {
        Err(KubeconfigError::Login(
            "names groups to act for, but no user",
        ))
    } else if exec.is_some_and(|exec| !has(exec, "command") || !has(exec, "apiVersion")) {
        Err(KubeconfigError::Login(
            "has an `exec` without command or apiVersion",
        ))
    } else if exec.is_some_and(is_unknown) {
        Err(KubeconfigError::Login(
            "has an `exec` with an unknown apiVersion",
        ))
    } else if has_cert && plugin.is_some_and(|plugin| !plugin.is_null()) {
        // No component has such plugins any more.
        Err(KubeconfigError::Login(
            "has an `auth-provider` beside its certificate",
        ))
    } else {
        Ok(())
    }
}

/// Refuses what client-go refuses anywhere in the file: another kind of object, and broken base64 of any user or cluster.
fn refuse_as_kubernetes(root: &Node) -> Result<(), KubeconfigError> {
    for (part, only) in [("apiVersion", "v1"), ("kind", "Config")] {
        if name_in(root, root, part).is_some_and(|is| is != only) {
            return Err(KubeconfigError::Shape { part });
        }
    }
    for (list, part, base) in [
        ("clusters", "cluster", "certificate-authority"),
        ("users", "user", "client-certificate"),
        ("users", "user", "client-key"),
    ] {
        let items = root.get(root, list).map(Node::items).unwrap_or_default();
        for body in items
            .iter()
            .filter_map(|item| item.resolved(root).get(root, part))
        {
            material(root, body, base)?;
        }
    }
    Ok(())
}

fn name_in(root: &Node, map: &Node, key: &str) -> Option<String> {
    map.get(root, key)?
        .non_empty()
        .map(|text| text.as_str().to_owned())
}

/// The mapping `kind` of the item with this name in the sequence `list`.
fn named<'a>(
    root: &'a Node,
    list: &'static str,
    kind: &'static str,
    name: &str,
) -> Result<&'a Node, KubeconfigError> {
    let items = root.get(root, list).map(Node::items).unwrap_or_default();
    let mut same = items
        .iter()
        .map(|item| item.resolved(root))
        .filter(|item| name_in(root, item, "name").as_deref() == Some(name));
    let found = same.next();
    if same.next().is_some() {
        return Err(KubeconfigError::Ambiguous {
            kind,
            name: printable(name),
        });
    }
    let item = found.ok_or_else(|| KubeconfigError::Missing {
        kind,
        name: printable(name),
    })?;
    match item.get(root, kind) {
        Some(
            body @ Node {
                kind: Kind::Map { .. },
                ..
            },
        ) => Ok(body),
        _ => Err(KubeconfigError::Shape { part: kind }),
    }
}

/// As in client-go (`rest.Config`), `tokenFile` takes precedence over `token`.
fn bearer(root: &Node, user: &Node) -> Bearer {
    let non_empty = |key| user.get(root, key).and_then(Node::non_empty);
    match (non_empty("tokenFile"), non_empty("token")) {
        (Some(path), _) => Bearer::File(PathBuf::from(path.as_str())),
        (None, Some(token)) => Bearer::Embedded(token.clone()),
        (None, None) => Bearer::Absent,
    }
}

fn material(root: &Node, map: &Node, base: &str) -> Result<Material, KubeconfigError> {
    let key = format!("{base}-data");
    if let Some(text) = map.get(root, &key).and_then(Node::non_empty) {
        let packed: Zeroizing<Vec<u8>> = Zeroizing::new(
            text.bytes()
                .filter(|byte| !matches!(byte, b'\n' | b'\r'))
                .collect(),
        );
        let bytes = STANDARD
            .decode(packed.as_slice())
            .map_err(|_| KubeconfigError::Base64 { key })?;
        return Ok(Material::Embedded(Zeroizing::new(bytes)));
    }
    let file = map.get(root, base).and_then(Node::non_empty);
    Ok(file.map_or(Material::Absent, |text| {
        Material::File(PathBuf::from(text.as_str()))
    }))
}

/// A URL without `user:password@`: plans and audits repeat it.
fn without_password(url: &str) -> String {
    let start = url.find("://").map_or(0, |at| at + "://".len());
    let authority = url[start..].split('/').next().unwrap_or_default();
    let host = authority.rfind('@').map_or(start, |at| start + at + 1);
    format!("{}{}", &url[..start], &url[host..])
}

#[cfg(test)]
mod tests;

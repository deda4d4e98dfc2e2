//! Reads the Secrets in exported manifests (`kubectl get secret -o yaml` or `-o json`) and replaces single values in them without
//! changing any other byte.
//!
//! An annotation that holds the checksum of a Secret's values gets the new checksum: Kamaji replaces a certificate without it.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use zeroize::Zeroizing;

use crate::node::yaml::splice;
use crate::node::yaml::{self, Kind, Node, YamlError};
use crate::pki::digest::hex;
use crate::pki::name::{printable, word};

/// How many values, labels or annotations a Secret may have. Real ones have some dozens.
const MOST_ENTRIES: usize = 500;

/// A file of manifests. Has no `Debug`, because the text contains keys.
pub struct Manifest {
    text: Zeroizing<String>,
    root: Node,
}

/// A Secret without its values.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Secret {
    pub name: String,
    pub namespace: String,
    pub labels: BTreeMap<String, String>,
    /// The names of its values.
    pub keys: Vec<String>,
}

/// Why a manifest cannot be read or changed. The message follows the path and never quotes a value.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ManifestError {
    #[error("has broken base64 in {key} of Secret {secret}")]
    Base64 { secret: String, key: String },
    #[error("has more than {MOST_ENTRIES} values, labels or annotations in Secret {0}")]
    Crowded(String),
    #[error("begins a new document in line {0}; it must have only one")]
    Documents(usize),
    /// The value is written in a form that cannot be changed in place.
    #[error("cannot be changed: {key} of Secret {secret}: {why}")]
    Fixed {
        secret: String,
        key: String,
        why: &'static str,
    },
    #[error("has an anchor or a tag of YAML, which kubectl never writes and may read differently")]
    Marks,
    #[error("has the name or label `{0}`, which Kubernetes does not allow")]
    Name(String),
    #[error("is not UTF-8 text")]
    NotUtf8,
    #[error("has no line end after its last line, which kubectl may leave out")]
    Unended,
    #[error(
        "means something else without its lines `resourceVersion`; an annotation may have such a line"
    )]
    Version,
    /// The new text would differ in more than the intended values. It is not returned.
    #[error(
        "cannot be changed: the new text would differ in more than the new values of Secret {0}"
    )]
    Unfaithful(String),
    #[error("is not a valid manifest: {0}")]
    Yaml(#[from] YamlError),
}

/// May be a private key, so it is wiped when dropped.
type Value = Zeroizing<Vec<u8>>;

impl Manifest {
    /// Parses YAML with a single document, or JSON.
    pub fn parse(text: &[u8]) -> Result<Self, ManifestError> {
        let text = std::str::from_utf8(text).map_err(|_| ManifestError::NotUtf8)?;
        // kubectl begins a new document at some lines that are a key in YAML, such as `---#x:`.
        let mut lines = text.lines().enumerate();
        if let Some((at, _)) =
            lines.find(|(at, line)| line.starts_with("---") && (*at > 0 || *line != "---"))
        {
            return Err(ManifestError::Documents(at + 1));
        }
        let manifest = Self {
            root: yaml::parse(text)?,
            text: Zeroizing::new(text.to_owned()),
        };
        // Other manifests may lie beside the export; no command names them.
        if manifest.nodes().next().is_some() {
            if manifest.root.has_marks() {
                return Err(ManifestError::Marks);
            }
            // kubectl drops such a line of YAML if it fills its buffer exactly. Of JSON, the rest would be no document.
            if !text.ends_with('\n') && !text.starts_with('{') {
                return Err(ManifestError::Unended);
            }
        }
        if let Some(node) = manifest.nodes().find(|node| is_crowded(node)) {
            let name = metadata(node, "name").unwrap_or_default();
            return Err(ManifestError::Crowded(word(name)));
        }
        if !means_the_same_without_version(&manifest.root, text) {
            return Err(ManifestError::Version);
        }
        // These names become parts of paths and of commands.
        for secret in manifest.secrets() {
            let names = [&secret.name, &secret.namespace].into_iter();
            let mut names = names.chain(secret.labels.values());
            if let Some(name) = names.find(|name| !is_name(name)) {
                return Err(ManifestError::Name(name.escape_debug().to_string()));
            }
        }
        Ok(manifest)
    }

    pub fn secrets(&self) -> Vec<Secret> {
        self.nodes().map(secret).collect()
    }

    /// The kind and name of the first object that is no Secret; `None` if all are. A command for this manifest changes all its objects.
    pub fn other(&self) -> Option<String> {
        let is_secret = |node: &&Node| {
            let kind = (field(node, "apiVersion"), field(node, "kind"));
            // kubectl takes whatever has `items` for a list. In the cluster, `stringData` replaces the values that were shown here.
            let has = |key| node.entry(key).is_some();
            kind == (Some("v1"), Some("Secret")) && !has("items") && !has("stringData")
        };
        let is_list = |node: &&Node| {
            node.entry("items").is_some()
                && matches!(field(node, "kind"), Some("List" | "SecretList"))
        };
        let root = Some(&self.root).filter(|root| !is_list(root));
        let mut all = root.into_iter().chain(self.objects());
        let other = all.find(|node| !is_secret(node))?;
        let kind = field(other, "kind").unwrap_or("object");
        let name = metadata(other, "name").unwrap_or_default();
        Some(printable(&format!("{kind} {name}")))
    }

    /// The decoded value of a key; `None` if the Secret or the key does not exist.
    pub fn value(&self, secret: &str, key: &str) -> Result<Option<Value>, ManifestError> {
        let found = self.find(secret);
        let value = found.and_then(|node| node.entry("data")?.1.entry(key));
        value
            .map(|(_, value)| decoded(secret, key, value))
            .transpose()
    }

    /// The whole text with new values of one Secret; `None` removes a value. The result is parsed and compared with the original
    /// before it is returned.
    pub fn with(
        &self,
        secret: &str,
        new: &[(&str, Option<&[u8]>)],
    ) -> Result<Value, ManifestError> {
        let fixed = |key: &str, why| ManifestError::Fixed {
            secret: secret.to_owned(),
            key: key.to_owned(),
            why,
        };
        let node = self.find(secret);
        let node = node.ok_or_else(|| fixed("data", "there is no such Secret"))?;
        let data = node.entry("data");
        let (_, data) = data.ok_or_else(|| fixed("data", "there is none"))?;
        let mut values = values(secret, node)?;
        let sums = sums(node, &values);
        let mut changes = Vec::new();
        for (key, new) in new {
            let packed = new.map(|new| Zeroizing::new(STANDARD.encode(new)));
            let change = match (data.entry(key), &packed) {
                (Some((name, value)), Some(new)) => splice::replace(&self.text, name, value, new),
                (None, Some(new)) if is_name(key) => splice::insert(&self.text, data, key, new),
                (None, Some(_)) => Err("its name is not a plain one"),
                (_, None) => splice::remove(data, key),
            };
            changes.push(change.map_err(|why| fixed(key, why))?);
            match new {
                Some(new) => values.insert((*key).to_owned(), new.to_vec().into()),
                None => values.remove(*key),
            };
        }
        for (name, value) in sums {
            let new = splice::replace(&self.text, name, value, &checksum(&values));
            changes.push(new.map_err(|why| fixed("checksum", why))?);
        }
        let new = splice::apply(&self.text, changes);
        let new = new.map(|new| Value::new(new.as_bytes().to_vec()));
        new.filter(|new| {
            let after = Self::parse(new);
            after.is_ok_and(|after| self.becomes(&after, secret, &values))
        })
        .ok_or_else(|| ManifestError::Unfaithful(secret.to_owned()))
    }

    /// Whether the changed text differs only in the values of this Secret, which are the wanted ones, and their checksum.
    fn becomes(&self, after: &Self, secret: &str, wanted: &BTreeMap<String, Value>) -> bool {
        let (Some(old), Some(new)) = (self.find(secret), after.find(secret)) else {
            return false;
        };
        let (Ok(before), Ok(now)) = (values(secret, old), values(secret, new)) else {
            return false;
        };
        // A stale checksum stays, also if it fits the new values.
        let fitted = sums(old, &before);
        let is_updated =
            |(name, _): &&(Node, Node)| fitted.iter().any(|(old, _)| old.text() == name.text());
        let updated = sums(new, &now).into_iter().filter(is_updated);
        let changing = fitted.iter().copied().chain(updated);
        let changing = changing.chain(old.entry("data")).chain(new.entry("data"));
        let changing: Vec<&Node> = changing.map(|(name, _)| name).collect();
        let skip = |_: &Node, name: &Node| changing.iter().any(|key| std::ptr::eq(*key, name));
        now == *wanted && self.root.same(&after.root, &skip)
    }

    /// The document itself, or the items of a list.
    fn objects(&self) -> &[Node] {
        match self.root.entry("items") {
            Some((_, items)) => items.items(),
            None => std::slice::from_ref(&self.root),
        }
    }

    fn nodes(&self) -> impl Iterator<Item = &Node> {
        let objects = self.objects().iter();
        objects.filter(|node| field(node, "kind") == Some("Secret"))
    }

    fn find(&self, secret: &str) -> Option<&Node> {
        self.nodes()
            .find(|node| metadata(node, "name") == Some(secret))
    }
}

/// Each value counts as a file, and is looked up among the others.
fn is_crowded(secret: &Node) -> bool {
    let metadata = secret.entry("metadata").map(|(_, all)| entries(all));
    let mut parts = entries(secret).iter().chain(metadata.unwrap_or_default());
    parts.any(|(_, part)| entries(part).len() > MOST_ENTRIES)
}

/// Whether the text stays the same but for the versions if these lines are deleted, as the manual says after a rollback.
fn means_the_same_without_version(root: &Node, text: &str) -> bool {
    let is_version = |line: &&str| line.trim_start_matches(' ').starts_with("resourceVersion:");
    if !text.lines().any(|line| is_version(&line)) {
        return true;
    }
    let rest = text.split_inclusive('\n').filter(|line| !is_version(line));
    let rest = Zeroizing::new(rest.collect::<String>());
    let is_known = |key: &Node| {
        key.text()
            .is_some_and(|text| text.as_str() == "resourceVersion")
    };
    // kubectl ends a list with `metadata:` and this line alone.
    let is_empty = |value: &Node| match &value.kind {
        Kind::Map { entries, .. } => entries.iter().all(|(key, _)| is_known(key)),
        _ => value.is_null(),
    };
    let is_left_out = |map: &Node, key: &Node| {
        let mut entries = entries(map).iter();
        let value = entries.find(|(name, _)| std::ptr::eq(name, key));
        is_known(key) || value.is_some_and(|(_, value)| is_empty(value))
    };
    yaml::parse(&rest).is_ok_and(|rest| root.same(&rest, &is_left_out))
}

/// Whether Kubernetes accepts a text as the value of a label, as it also does every name.
fn is_name(text: &str) -> bool {
    let ends = [text.chars().next(), text.chars().next_back()];
    let is_part = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    ends.iter().flatten().all(char::is_ascii_alphanumeric) && text.chars().all(is_part)
}

fn secret(node: &Node) -> Secret {
    let text = |key| metadata(node, key).unwrap_or_default().to_owned();
    let labels = node
        .entry("metadata")
        .and_then(|(_, of)| of.entry("labels"));
    let labels = labels.map_or(&[][..], |(_, labels)| entries(labels));
    let labels = labels.iter().filter_map(|(key, value)| {
        let (key, value) = (key.text()?, value.text()?);
        Some((key.as_str().to_owned(), value.as_str().to_owned()))
    });
    let data = node
        .entry("data")
        .map_or(&[][..], |(_, data)| entries(data));
    let keys = data.iter().filter_map(|(key, _)| key.text());
    Secret {
        name: text("name"),
        namespace: text("namespace"),
        labels: labels.collect(),
        keys: keys.map(|key| key.as_str().to_owned()).collect(),
    }
}

fn values(secret: &str, node: &Node) -> Result<BTreeMap<String, Value>, ManifestError> {
    let data = node
        .entry("data")
        .map_or(&[][..], |(_, data)| entries(data));
    let values = data.iter().map(|(key, value)| {
        let key = key.text().map_or("", |key| key.as_str());
        Ok((key.to_owned(), decoded(secret, key, value)?))
    });
    values.collect()
}

fn decoded(secret: &str, key: &str, value: &Node) -> Result<Value, ManifestError> {
    let broken = || ManifestError::Base64 {
        secret: secret.to_owned(),
        key: key.to_owned(),
    };
    let text = value.text().ok_or_else(broken)?;
    let is_text = |byte: &u8| !byte.is_ascii_whitespace();
    let packed: Value = Zeroizing::new(text.bytes().filter(is_text).collect());
    let bytes = STANDARD.decode(packed.as_slice()).map_err(|_| broken())?;
    Ok(Zeroizing::new(bytes))
}

/// The MD5 of all values, joined in the order of their keys, as Kamaji calculates it (`utilities.CalculateMapChecksum`).
fn checksum(values: &BTreeMap<String, Value>) -> String {
    let mut sum = Md5::new();
    for value in values.values() {
        sum.update(value);
    }
    hex(&sum.finalize())
}

/// The annotations that hold the checksum of these values.
fn sums<'a>(node: &'a Node, values: &BTreeMap<String, Value>) -> Vec<&'a (Node, Node)> {
    let of = node.entry("metadata");
    let annotations = of.and_then(|(_, of)| of.entry("annotations"));
    let annotations = annotations.map_or(&[][..], |(_, all)| entries(all));
    let sum = checksum(values);
    let holds = |value: &Node| value.text().is_some_and(|text| **text == sum);
    annotations
        .iter()
        .filter(|(_, value)| holds(value))
        .collect()
}

fn metadata<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    field(&node.entry("metadata")?.1, key)
}

fn field<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    Some(node.entry(key)?.1.text()?.as_str())
}

fn entries(node: &Node) -> &[(Node, Node)] {
    match &node.kind {
        Kind::Map { entries, .. } => entries,
        _ => &[],
    }
}

#[cfg(test)]
mod tests;

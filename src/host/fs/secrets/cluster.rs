//! Reads and replaces the Secrets of a tenant in a management cluster. Needs the rights to `list` and `update` them.

use serde_json::Value;
use zeroize::Zeroizing;

use crate::host::kube::{Kube, KubeError, segment};

type Json = Zeroizing<Vec<u8>>;

/// The Secrets of one tenant.
pub struct Cluster {
    pub kube: Kube,
    pub namespace: String,
    /// The label that names the tenant, and the tenant's name; without a name, the Secrets of all tenants.
    pub tenant: (String, Option<String>),
}

impl Cluster {
    /// The name of each Secret, and its manifest as JSON.
    pub(super) fn read(&self) -> Result<Vec<(String, Json)>, KubeError> {
        let (label, name) = &self.tenant;
        let wanted = match name {
            Some(name) => format!("%3D{}", segment(name)?),
            None => String::new(),
        };
        let path = format!("{}?labelSelector={label}{wanted}", self.path()?);
        let mut list = self.kube.get(&path)?;
        let items = list["items"].as_array_mut().map(std::mem::take);
        let manifests = items.unwrap_or_default().into_iter().map(|mut item| {
            // The items of a list do not say what they are.
            item["apiVersion"] = "v1".into();
            item["kind"] = "Secret".into();
            let name = item["metadata"]["name"].as_str().unwrap_or_default();
            (name.to_owned(), text(item))
        });
        Ok(manifests.collect())
    }

    /// Replaces a Secret, and returns its new manifest; `None` if somebody changed or deleted it since it was read.
    pub(super) fn write(&self, name: &str, manifest: &[u8]) -> Result<Option<Json>, KubeError> {
        let path = format!("{}/{}", self.path()?, segment(name)?);
        let object = serde_json::from_slice(manifest).map_err(|_| KubeError::Malformed {
            path: path.clone(),
            why: "its manifest is not JSON",
        })?;
        match self.kube.replace(&path, &object) {
            Ok(stored) => Ok(Some(text(stored))),
            Err(error) if matches!(error.code(), Some(404 | 409)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Gives these Secrets an annotation without a value, or removes it. Returns the names of those that it changed: one that somebody
    /// else changes meanwhile, or whose annotations are full, is left alone.
    pub(super) fn annotate(
        &self,
        names: &[String],
        annotation: &str,
        is_wanted: bool,
    ) -> Result<Vec<String>, KubeError> {
        let mut changed = Vec::new();
        for (name, manifest) in self.read()? {
            if !names.contains(&name) {
                continue;
            }
            let mut object: Value = serde_json::from_slice(&manifest).unwrap_or_default();
            let annotations = &mut object["metadata"]["annotations"];
            if is_wanted {
                annotations[annotation] = "".into();
            } else if let Some(annotations) = annotations.as_object_mut() {
                annotations.remove(annotation);
            }
            match self.write(&name, &text(object)) {
                Ok(Some(_)) => changed.push(name),
                Err(error) if !is_invalid(&error) => return Err(error),
                Ok(None) | Err(_) => {},
            }
        }
        Ok(changed)
    }

    /// The names of the Secrets whose annotation has a value.
    pub(super) fn with_value(&self, annotation: &str) -> Result<Vec<String>, KubeError> {
        let name = |(name, manifest): (String, Json)| {
            let object: Value = serde_json::from_slice(&manifest).ok()?;
            let value = object["metadata"]["annotations"][annotation].as_str()?;
            (!value.is_empty()).then_some(name)
        };
        Ok(self.read()?.into_iter().filter_map(name).collect())
    }

    fn path(&self) -> Result<String, KubeError> {
        let namespace = segment(&self.namespace)?;
        Ok(format!("/api/v1/namespaces/{namespace}/secrets"))
    }
}

/// Whether the API server refused the object itself, and not who sent it.
pub(super) fn is_invalid(error: &KubeError) -> bool {
    matches!(error.code(), Some(413 | 422))
}

/// Escapes what JSON allows in a string but YAML reads as the end of a line or refuses. Whoever can annotate a Secret can put it there.
fn text(mut object: Value) -> Json {
    // The writer of a Secret can nest its `managedFields` deeper than YAML is read. The API server keeps them if a new version has none.
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    let plain = Zeroizing::new(object.to_string());
    let is_odd = |c: char| {
        c.is_control()
            || matches!(
                c,
                '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
            )
    };
    // A vector that grows leaves copies of the keys behind.
    let room = plain.len() + 6 * plain.matches(is_odd).count();
    let mut text = Zeroizing::new(Vec::with_capacity(room));
    for c in plain.chars() {
        if is_odd(c) {
            text.extend(format!("\\u{:04x}", u32::from(c)).bytes());
        } else {
            text.extend(c.encode_utf8(&mut [0; 4]).bytes());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::secret_manifest::Manifest;

    #[test]
    fn no_annotation_makes_a_secret_unreadable() {
        for note in [
            "a\u{2028}b",
            "\u{2029}",
            "\u{7f}",
            "\u{85}",
            "\u{feff}\u{fffe}\u{ffff}",
            "x\nresourceVersion: 1\n",
        ] {
            let metadata = serde_json::json!({ "name": "a", "annotations": { "note": note } });
            let object = serde_json::json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {} });
            let mut sent = object.clone();
            let nest = |inner, _| serde_json::json!({ "f:a": inner });
            sent["metadata"]["managedFields"] = (0..70).fold(Value::Null, nest);
            let text = text(sent);
            assert_eq!(serde_json::from_slice::<Value>(&text).unwrap(), object);
            assert!(Manifest::parse(&text).is_ok(), "{note:?}");
        }
    }
}

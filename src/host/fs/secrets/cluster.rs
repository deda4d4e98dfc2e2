//! Reads and replaces the Secrets of a tenant in a management cluster. Needs the rights to `list` and `update` them.

use serde_json::Value;
use zeroize::Zeroizing;

use crate::host::kube::{Kube, KubeError, segment};

/// The Secrets of one tenant.
pub struct Cluster {
    pub kube: Kube,
    pub namespace: String,
    /// The label that names the tenant, and the tenant's name; without a name, the Secrets of all tenants.
    pub tenant: (String, Option<String>),
}

impl Cluster {
    /// The manifest of each Secret, as JSON.
    pub(super) fn read(&self) -> Result<Vec<Zeroizing<Vec<u8>>>, KubeError> {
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
            text(&item)
        });
        Ok(manifests.collect())
    }

    /// Replaces a Secret, and returns its new manifest; `None` if somebody changed or deleted it since it was read.
    pub(super) fn write(
        &self,
        name: &str,
        manifest: &[u8],
    ) -> Result<Option<Zeroizing<Vec<u8>>>, KubeError> {
        let path = format!("{}/{}", self.path()?, segment(name)?);
        let object = serde_json::from_slice(manifest).map_err(|_| KubeError::Malformed {
            path: path.clone(),
            why: "its manifest is not JSON",
        })?;
        match self.kube.replace(&path, &object) {
            Ok(stored) => Ok(Some(text(&stored))),
            Err(error) if matches!(error.code(), Some(404 | 409)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Gives these Secrets an annotation without a value, or removes it. Returns the names of those that it changed: one that somebody
    /// else changes meanwhile is left alone.
    pub(super) fn annotate(
        &self,
        names: &[String],
        annotation: &str,
        is_wanted: bool,
    ) -> Result<Vec<String>, KubeError> {
        let mut changed = Vec::new();
        for manifest in self.read()? {
            let mut object: Value = serde_json::from_slice(&manifest).unwrap_or_default();
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            let Some(name) = names.iter().find(|known| *known == name) else {
                continue;
            };
            let annotations = &mut object["metadata"]["annotations"];
            if is_wanted {
                annotations[annotation] = "".into();
            } else if let Some(annotations) = annotations.as_object_mut() {
                annotations.remove(annotation);
            }
            if self.write(name, &text(&object))?.is_some() {
                changed.push(name.clone());
            }
        }
        Ok(changed)
    }

    /// The names of the Secrets whose annotation has a value.
    pub(super) fn with_value(&self, annotation: &str) -> Result<Vec<String>, KubeError> {
        let name = |manifest: Zeroizing<Vec<u8>>| {
            let object: Value = serde_json::from_slice(&manifest).ok()?;
            let metadata = &object["metadata"];
            let value = metadata["annotations"][annotation].as_str()?;
            let name = metadata["name"].as_str()?.to_owned();
            (!value.is_empty()).then_some(name)
        };
        Ok(self.read()?.into_iter().filter_map(name).collect())
    }

    fn path(&self) -> Result<String, KubeError> {
        let namespace = segment(&self.namespace)?;
        Ok(format!("/api/v1/namespaces/{namespace}/secrets"))
    }
}

/// Escapes what JSON allows in a string but YAML reads as the end of a line or refuses. Whoever can annotate a Secret can put it there.
fn text(object: &Value) -> Zeroizing<Vec<u8>> {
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
            let text = text(&object);
            assert_eq!(serde_json::from_slice::<Value>(&text).unwrap(), object);
            assert!(Manifest::parse(&text).is_ok(), "{note:?}");
        }
    }
}

//! Reads exported Secrets and replaces single values in them.

use super::*;

/// As `kubectl get secret -o yaml` writes a list. The annotation is the MD5 of `old` and `xyz`.
const LIST: &str = "\
apiVersion: v1
items:
- apiVersion: v1
  data:
    ca.crt: b2xk
    ca.key: eHl6
  kind: Secret
  metadata:
    annotations:
      kamaji.clastix.io/checksum: 9bcb1da4c74ba8ab4e90dcf9a4fd1ad4
      note: ca.crt
    labels:
      name: tenant
    name: tenant-ca
    namespace: a
  type: Opaque
- apiVersion: v1
  data:
    ca.crt: b2xk
  kind: Secret
  metadata:
    name: other
    namespace: a
kind: List
";

fn parse(text: &str) -> Manifest {
    Manifest::parse(text.as_bytes()).unwrap()
}

fn with(text: &str, key: &str, new: Option<&[u8]>) -> Result<String, String> {
    let new = parse(text).with("tenant-ca", &[(key, new)]);
    new.map(|text| String::from_utf8(text.to_vec()).unwrap())
        .map_err(|error| error.to_string())
}

fn sum(pieces: &[&str]) -> String {
    hex(&Md5::digest(pieces.concat()))
}

#[test]
fn reads_the_secrets_of_a_list() {
    let manifest = parse(LIST);
    let secrets = manifest.secrets();
    assert_eq!(secrets.len(), 2);
    assert_eq!(secrets[0].name, "tenant-ca");
    assert_eq!(secrets[0].namespace, "a");
    assert_eq!(secrets[0].labels["name"], "tenant");
    assert_eq!(secrets[0].keys, ["ca.crt", "ca.key"]);
    let value = manifest.value("tenant-ca", "ca.key").unwrap().unwrap();
    assert_eq!(value.as_slice(), b"xyz");
    assert!(manifest.value("tenant-ca", "tls.key").unwrap().is_none());
}

/// The operator applies the whole file, after rescue-kit has shown him the Secrets only.
#[test]
fn other_objects_cannot_hide_from_the_reader() {
    assert_eq!(parse(LIST).other(), None);
    let role = "- kind: ClusterRoleBinding\n  metadata:\n    name: x\n";
    let mixed = LIST.replace("kind: List", &format!("{role}kind: List"));
    assert_eq!(parse(&mixed).other().unwrap(), "ClusterRoleBinding x");
    let nested = LIST.replace("  type: Opaque", "  items: []");
    assert_eq!(parse(&nested).other().unwrap(), "Secret tenant-ca");
    // In the cluster, this replaces the values that were shown.
    let replaced = LIST.replace("  type: Opaque", "  stringData: {ca.crt: x}");
    assert_eq!(parse(&replaced).other().unwrap(), "Secret tenant-ca");
    assert_eq!(parse(&format!("---\n{LIST}")).other(), None);
    // For kubectl, each of these begins a document, or is the list of objects.
    for hidden in [
        "---#x:\n  ",
        "# x\u{2028}items:\n",
        "!x items:\n",
        "!!binary aXRlbXM=:\n",
        "? [a]\n:\n",
    ] {
        let text = LIST.replace("kind: List", &format!("{hidden}{role}kind: List"));
        assert!(Manifest::parse(text.as_bytes()).is_err(), "{hidden}");
    }
}

#[test]
fn replaces_one_value_and_its_checksum() {
    let list = LIST.replace("9bcb1da4c74ba8ab4e90dcf9a4fd1ad4", &sum(&["old", "xyz"]));
    let new = with(&list, "ca.crt", Some(b"new")).unwrap();
    let expected = list.replacen("b2xk", "bmV3", 1);
    let expected = expected.replace(&sum(&["old", "xyz"]), &sum(&["new", "xyz"]));
    assert_eq!(new, expected);
    assert_eq!(with(&new, "ca.crt", Some(b"old")).unwrap(), list);
}

#[test]
fn leaves_a_checksum_alone_that_covers_more_than_the_values() {
    let list = LIST.replace("9bcb1da4c74ba8ab4e90dcf9a4fd1ad4", &sum(&["more"]));
    let new = with(&list, "ca.crt", Some(b"new")).unwrap();
    assert_eq!(new, list.replacen("b2xk", "bmV3", 1));
}

#[test]
fn adds_a_value_and_removes_it_again() {
    let json = r#"{"kind": "Secret", "metadata": {"name": "tenant-ca"}, "data": {"z": "eg=="}}"#;
    for text in [LIST, json] {
        let new = with(text, "added", Some(b"new")).unwrap();
        let value = parse(&new).value("tenant-ca", "added").unwrap().unwrap();
        assert_eq!(value.as_slice(), b"new");
        assert_eq!(with(&new, "added", None).unwrap(), text);
    }
    assert!(with(LIST, "~", Some(b"new")).is_err());
    let last = with(LIST, "ca.key", None).unwrap();
    assert_eq!(parse(&last).secrets()[0].keys, ["ca.crt"]);
    let error = with(json, "z", None).unwrap_err();
    assert_eq!(
        error,
        "cannot be changed: z of Secret tenant-ca: it is the only entry"
    );
}

#[test]
fn names_what_is_wrong_without_quoting_it() {
    let broken = LIST.replace("eHl6", "secret!");
    let error = parse(&broken).value("tenant-ca", "ca.key").unwrap_err();
    assert_eq!(
        error.to_string(),
        "has broken base64 in ca.key of Secret tenant-ca"
    );
    let error = with(LIST, "ca.crt", None)
        .map(|_| ())
        .and_then(|()| with(LIST, "none", None));
    assert!(error.unwrap_err().contains("there is no such entry"));
    let cut = &LIST[..LIST.len() / 2];
    assert!(Manifest::parse(format!("{cut}: :").as_bytes()).is_err());
}

#[test]
fn refuses_names_that_kubernetes_does_not_allow() {
    for bad in ["x; touch y", "../x", "/tmp", "$(id)"] {
        for good in ["tenant-ca", "tenant"] {
            let text = LIST.replace(&format!(" {good}\n"), &format!(" '{bad}'\n"));
            assert_ne!(text, LIST, "{good}");
            let error = Manifest::parse(text.as_bytes()).err();
            assert_eq!(error, Some(ManifestError::Name(bad.to_owned())));
        }
    }
}

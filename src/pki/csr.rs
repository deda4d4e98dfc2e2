//! Parses certificate signing requests (PKCS#10, RFC 2986) and keeps their bytes.

use std::collections::BTreeSet;
use std::ops::Range;

use super::cert::{Cert, CertError, within};
use super::digest::Digest;
use super::extension::Extension;
use super::flaw;
use super::name::{Attribute, Name, is_unsafe};
use super::oid;
use super::pem::{self, PemError};
use super::tbs::{self, Body};
use super::tlv::{self, Tlv};
use super::utc::Utc;

/// More than any request of a program has. Comparing many takes long.
const MOST_EXTENSIONS: usize = 64;

/// A certificate signing request.
#[derive(Clone, Debug)]
pub struct Request {
    pub der: Vec<u8>,
    /// The requested certificate: subject, key and extensions are the request's bytes. Serial, validity, issuer and signature
    /// are placeholders.
    pub wish: Cert,
    info: Range<usize>,
    signature_algorithm: Range<usize>,
    signature: Range<usize>,
}

/// Why a file has no usable request. The message follows the file's name.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error("has no certificate request, only {}", pem::shown(.found))]
    NoRequest {
        /// The tag of the first block.
        found: String,
    },
    #[error("holds a certificate request whose {part} is malformed")]
    Malformed { part: &'static str },
}

impl Request {
    /// Reads the first `CERTIFICATE REQUEST` or `NEW CERTIFICATE REQUEST` block.
    pub fn from_pem(text: &[u8]) -> Result<Self, RequestError> {
        let blocks = pem::blocks(text)?;
        let request = blocks
            .iter()
            .find(|block| block.tag.ends_with("CERTIFICATE REQUEST"));
        match request {
            Some(block) => Self::from_der(&block.der),
            None => Err(RequestError::NoRequest {
                found: blocks[0].tag.clone(),
            }),
        }
    }

    /// Fails if bytes follow the request. [`crate::pki::crypto::verify_request`] verifies the signature.
    pub fn from_der(der: &[u8]) -> Result<Self, RequestError> {
        let outer = tlv::one(der).and_then(|all| all.children(tlv::SEQUENCE));
        let Some([info, algorithm, signature]) = outer.as_deref() else {
            return Err(malformed("outermost SEQUENCE"));
        };
        let bits = tlv::bits(signature).ok_or_else(|| malformed("signature"))?;
        let fields = info.children(tlv::SEQUENCE).unwrap_or_default();
        let [version, subject, spki, rest @ ..] = fields.as_slice() else {
            return Err(malformed("body"));
        };
        if version.expect(tlv::INTEGER) != Some(&[0]) {
            return Err(malformed("version"));
        }
        let attributes = match rest {
            [] => Vec::new(),
            [set] => set.children(0xa0).ok_or_else(|| malformed("attributes"))?,
            _ => return Err(malformed("body")),
        };
        let extensions = extensions(&attributes).ok_or_else(|| malformed("list of extensions"))?;
        Ok(Self {
            der: der.to_vec(),
            wish: requested_cert(subject.raw, spki.raw, &extensions)?,
            info: within(der, info.raw),
            signature_algorithm: within(der, algorithm.raw),
            signature: within(der, bits),
        })
    }

    /// The DER of `CertificationRequestInfo`, which the signature covers.
    pub fn info(&self) -> &[u8] {
        &self.der[self.info.clone()]
    }

    /// The DER of the `AlgorithmIdentifier` of the signature.
    pub fn signature_algorithm(&self) -> &[u8] {
        &self.der[self.signature_algorithm.clone()]
    }

    pub fn signature(&self) -> &[u8] {
        &self.der[self.signature.clone()]
    }

    pub fn sha256(&self) -> Digest {
        Digest::of(&self.der)
    }

    /// The dotted identifiers of the requested extensions.
    pub fn extensions(&self) -> Vec<String> {
        let all = tbs::extensions(&self.wish).unwrap_or_default();
        all.iter()
            .map(|extension| oid::dotted(extension.id()))
            .collect()
    }
}

pub fn to_pem(der: &[u8]) -> String {
    pem::encode("CERTIFICATE REQUEST", der).to_string()
}

/// The raw extensions that are requested; `None` if they are malformed or one occurs twice.
fn extensions(attributes: &[Tlv<'_>]) -> Option<Vec<Vec<u8>>> {
    let mut found: Vec<Vec<u8>> = Vec::new();
    let mut ids = BTreeSet::new();
    for attribute in attributes {
        let parts = attribute.children(tlv::SEQUENCE)?;
        let [id, values] = parts.as_slice() else {
            return None;
        };
        if id.raw != oid::EXTENSION_REQUEST {
            continue;
        }
        let values = values.children(tlv::SET)?;
        let [list] = values.as_slice() else {
            return None;
        };
        for element in list.children(tlv::SEQUENCE)? {
            let extension = Extension::read(element.raw)?;
            // Programs that were built with Go 1.19 take a padded identifier for the one without padding.
            let is_odd = !flaw::is_short(extension.id()) || !ids.insert(extension.id().to_vec());
            if is_odd || !is_exact(&extension) || ids.len() > MOST_EXTENSIONS {
                return None;
            }
            found.push(element.raw.to_vec());
        }
    }
    Some(found)
}

/// Whether an extension that says what a certificate is for has its type, and nothing behind it. Java ignores one that it cannot read.
fn is_exact(extension: &Extension<'_>) -> bool {
    let value = tlv::one(extension.value());
    let list = value
        .as_ref()
        .and_then(|value| value.children(tlv::SEQUENCE));
    let is_id = |one: &Tlv<'_>| one.expect(tlv::OID).is_some_and(flaw::is_short);
    match extension.id() {
        oid::EXTENDED_KEY_USAGE => list.is_some_and(|ids| ids.iter().all(is_id)),
        oid::KEY_USAGE => value.is_some_and(|value| value.expect(tlv::BIT_STRING).is_some()),
        oid::BASIC_CONSTRAINTS | oid::SAN => list.is_some(),
        _ => true,
    }
}

/// Builds [`Request::wish`] with an empty signature.
fn requested_cert(
    subject: &[u8],
    spki: &[u8],
    extensions: &[Vec<u8>],
) -> Result<Cert, RequestError> {
    let subject = Name::from_der(subject).map_err(|_| malformed("subject"))?;
    // The CA's owner must see every group that Kubernetes would see. Of several common names, Go takes the last one as the user, and
    // OpenSSL takes each as the name of a server.
    // Go drops a NUL at the end of a name, so it would read another one than the CA's owner.
    let is_plain = |attribute: &Attribute| {
        let values = subject.values(*attribute);
        !values.iter().any(|text| text.contains(is_unsafe))
    };
    let is_for_go = tlv::one(subject.raw()).is_some_and(|name| flaw::is_name(&name));
    if !is_for_go
        || !subject.is_readable()
        || ![Attribute::CommonName, Attribute::Organization]
            .iter()
            .all(is_plain)
        || subject.has_user_id()
        || subject.values(Attribute::CommonName).len() > 1
    {
        return Err(malformed("subject"));
    }
    // A placeholder: there is no signature.
    let algorithm = tlv::wrap(tlv::SEQUENCE, &[oid::ED25519]);
    let body = Body {
        serial: &[1],
        signature_algorithm: &algorithm,
        issuer: &subject,
        not_before: Utc::from_unix(0),
        not_after: Utc::from_unix(0),
        subject: &subject,
        spki,
        subject_unique_id: &[],
        extensions,
    };
    let body = body.to_der().map_err(|_| malformed("body"))?;
    let der = tbs::certificate(&body, &algorithm, &[]);
    Cert::from_der(&der).map_err(|error| match error {
        CertError::Malformed { part } => malformed(part),
        _ => malformed("body"),
    })
}

fn malformed(part: &'static str) -> RequestError {
    RequestError::Malformed { part }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::cert_template::Usage;
    use crate::pki::crypto::{self, Signer};
    use crate::pki::issue;
    use crate::pki::key::{KeyAlgorithm, KeyForm};
    use crate::pki::name::Attribute;
    use crate::pki::san::San;

    fn made() -> Vec<u8> {
        let groups = ["b", "a"].map(|o| (Attribute::Organization, o.to_owned()));
        let name = Name::build(&groups).unwrap();
        let usages = [Usage::DigitalSignature, Usage::ClientAuth];
        let model = issue::prototype(&name, &usages, &[San::Dns("x.org".into())]).unwrap();
        let key = crypto::generate(&KeyAlgorithm::EcdsaP256, KeyForm::Sec1).unwrap();
        let signer = Signer::load(&key).unwrap();
        issue::request(&model, &signer, None, &[]).unwrap()
    }

    #[test]
    fn reads_the_requested_certificate() {
        let der = made();
        let request = Request::from_pem(to_pem(&der).as_bytes()).unwrap();
        assert_eq!(request.der, der);
        assert_eq!(request.wish.subject.organizations(), ["a", "b"]);
        assert_eq!(request.wish.sans, [San::Dns("x.org".into())]);
        assert_eq!(request.wish.extended_usages, ["clientAuth"]);
        assert!(!request.wish.is_ca && request.wish.unreadable.is_empty());
        assert_eq!(
            request.extensions(),
            ["2.5.29.15", "2.5.29.37", "2.5.29.19", "2.5.29.17"]
        );
        crypto::verify_request(&request).unwrap();
    }

    /// OpenSSL takes each common name as the name of a server, Go the last one as the user.
    #[test]
    fn refuses_several_common_names_and_countless_extensions() {
        let request = Request::from_der(&made()).unwrap();
        let list = tbs::extensions(&request.wish).unwrap();
        let raw: Vec<u8> = list.iter().flat_map(|one| one.raw.to_vec()).collect();
        let read = |name: &Name, extensions: &[u8]| {
            let list = tlv::wrap(tlv::SEQUENCE, &[extensions]);
            let values = tlv::wrap(tlv::SET, &[&list]);
            let attribute = tlv::wrap(tlv::SEQUENCE, &[oid::EXTENSION_REQUEST, &values]);
            let attributes = tlv::wrap(0xa0, &[&attribute]);
            let parts = [b"\x02\x01\x00", name.raw(), &request.wish.spki, &attributes];
            let info = tlv::wrap(tlv::SEQUENCE, &parts);
            let algorithm = tlv::wrap(tlv::SEQUENCE, &[oid::ED25519]);
            Request::from_der(&tbs::certificate(&info, &algorithm, &[]))
        };
        let named = |names: &[&str]| {
            let names = names
                .iter()
                .map(|name| (Attribute::CommonName, (*name).to_owned()));
            Name::build(&names.collect::<Vec<_>>()).unwrap()
        };
        assert!(read(&named(&["system:node:w1"]), &raw).is_ok());
        let two = named(&["kubernetes.default.svc", "system:node:w1"]);
        assert!(read(&two, &raw).is_err());
        let many = (0..=64).flat_map(|id| {
            let id = tlv::wrap(tlv::OID, &[&[0x2a, id]]);
            let value = tlv::wrap(tlv::OCTET_STRING, &[&[5, 0]]);
            tlv::wrap(tlv::SEQUENCE, &[&id, &value])
        });
        assert!(read(&named(&["w"]), &many.collect::<Vec<u8>>()).is_err());
    }

    /// Go skips an RDN without attributes and then finds the group, but `x509-parser` stops there.
    #[test]
    fn refuses_a_subject_that_hides_a_group() {
        let rdn = |attribute| {
            let name = Name::build(&[attribute]).unwrap();
            tlv::one(name.raw()).unwrap().value.to_vec()
        };
        let user = rdn((Attribute::CommonName, "system:node:cp1".to_owned()));
        let group = rdn((Attribute::Organization, "system:masters".to_owned()));
        let spki = Request::from_der(&made()).unwrap().wish.spki;
        let read = |between: &[u8]| {
            let name = tlv::wrap(tlv::SEQUENCE, &[&user, between, &group]);
            let info = tlv::wrap(tlv::SEQUENCE, &[b"\x02\x01\x00", &name, &spki]);
            let algorithm = tlv::wrap(tlv::SEQUENCE, &[oid::ED25519]);
            Request::from_der(&tbs::certificate(&info, &algorithm, &[1]))
        };
        assert_eq!(
            read(&[]).unwrap().wish.subject.organizations(),
            ["system:masters"]
        );
        let part = "subject";
        assert_eq!(
            read(&tlv::wrap(tlv::SET, &[])).unwrap_err(),
            RequestError::Malformed { part }
        );
    }

    /// Go reads `root`, because it drops a NUL at the end of such a text.
    #[test]
    fn refuses_a_subject_with_characters_that_nobody_sees() {
        let spki = Request::from_der(&made()).unwrap().wish.spki;
        let read = |text: &[u8]| {
            let id = tlv::wrap(tlv::OID, &[b"\x55\x04\x03"]);
            let pair = tlv::wrap(tlv::SEQUENCE, &[&id, &tlv::wrap(0x1e, &[text])]);
            let name = tlv::wrap(tlv::SEQUENCE, &[&tlv::wrap(tlv::SET, &[&pair])]);
            let info = tlv::wrap(tlv::SEQUENCE, &[b"\x02\x01\x00", &name, &spki]);
            let algorithm = tlv::wrap(tlv::SEQUENCE, &[oid::ED25519]);
            Request::from_der(&tbs::certificate(&info, &algorithm, &[1]))
        };
        assert!(read(b"\0r\0o\0o\0t").is_ok());
        assert!(read(b"\0r\0o\0o\0t\0\0").is_err());
    }

    #[test]
    fn accepts_no_attributes_and_refuses_repeated_extensions() {
        let der = made();
        let spki = Request::from_der(&der).unwrap().wish.spki;
        let name = tlv::wrap(tlv::SEQUENCE, &[]);
        let whole = |attributes: &[u8]| {
            let info = [b"\x02\x01\x00", name.as_slice(), &spki, attributes].concat();
            let info = tlv::wrap(tlv::SEQUENCE, &[&info]);
            tbs::certificate(&info, &tlv::wrap(tlv::SEQUENCE, &[oid::ED25519]), &[1])
        };
        assert!(
            Request::from_der(&whole(b""))
                .unwrap()
                .extensions()
                .is_empty()
        );
        let extension = crate::pki::extension::write(b"\x2a\x03", false, b"x");
        let of = |list: &[u8]| {
            let list = tlv::wrap(tlv::SEQUENCE, &[list]);
            let set = tlv::wrap(tlv::SET, &[&list]);
            let attribute = tlv::wrap(tlv::SEQUENCE, &[oid::EXTENSION_REQUEST, &set]);
            whole(&tlv::wrap(0xa0, &[&attribute]))
        };
        assert_eq!(
            Request::from_der(&of(&extension)).unwrap().extensions(),
            ["1.2.3"]
        );
        let twice = Request::from_der(&of(&extension.repeat(2))).unwrap_err();
        let part = "list of extensions";
        assert_eq!(twice, RequestError::Malformed { part });
    }

    /// Go 1.19 reads `CA:TRUE`, and newer programs refuse the certificate.
    #[test]
    fn refuses_an_extension_whose_identifier_is_padded() {
        let read = |id: &[u8]| with_extension(id, b"\x30\x03\x01\x01\xff");
        assert!(read(oid::BASIC_CONSTRAINTS).unwrap().wish.is_ca);
        assert!(read(b"\x80\x55\x1d\x13").is_err());
    }

    #[test]
    fn refuses_usages_with_another_tag_or_a_byte_behind_them() {
        let client = b"\x30\x0a\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x02";
        let read = |value: &[u8]| with_extension(oid::EXTENDED_KEY_USAGE, value);
        assert_eq!(read(client).unwrap().wish.extended_usages, ["clientAuth"]);
        assert!(read(&[&client[..], &[0]].concat()).is_err());
        assert!(read(&[b"\x30\x0a\x04", &client[3..]].concat()).is_err());
    }

    fn with_extension(id: &[u8], value: &[u8]) -> Result<Request, RequestError> {
        let request = Request::from_der(&made()).unwrap();
        let extension = crate::pki::extension::write(id, false, value);
        let values = tlv::wrap(tlv::SET, &[&tlv::wrap(tlv::SEQUENCE, &[&extension])]);
        let attribute = tlv::wrap(tlv::SEQUENCE, &[oid::EXTENSION_REQUEST, &values]);
        let subject = request.wish.subject.raw();
        let attributes = tlv::wrap(0xa0, &[&attribute]);
        let parts = [b"\x02\x01\x00", subject, &request.wish.spki, &attributes];
        let algorithm = tlv::wrap(tlv::SEQUENCE, &[oid::ED25519]);
        let info = tlv::wrap(tlv::SEQUENCE, &parts);
        Request::from_der(&tbs::certificate(&info, &algorithm, &[1]))
    }

    #[test]
    fn never_panics_on_damaged_bytes() {
        let der = made();
        for cut in 0..der.len() {
            assert!(Request::from_der(&der[..cut]).is_err());
        }
        for place in 0..der.len() {
            for value in [0, 0x30, 0x80, 0xff] {
                let mut damaged = der.clone();
                damaged[place] = value;
                // Some changes leave a readable request. The parser must only not panic.
                let read = Request::from_der(&damaged);
                assert!(read.is_err() || read.is_ok_and(|read| !read.der.is_empty()));
            }
        }
    }
}

//! Issues certificates: from an old certificate, from a template, and new CAs.
//!
//! Renewed certificates copy the old one byte for byte ([`crate::pki::tbs`]). rcgen builds the others, with kubeadm's
//! extensions. In leaf certificates they also have kubeadm's order (Go's `crypto/x509`): key usage, extended key usage, basic
//! constraints, SKI, AKI, alternative names.

mod encode;

use rcgen::{BasicConstraints, IsCa, KeyIdMethod, SerialNumber};

use crate::pki::cert::{Cert, CertError};
use crate::pki::cert_template::{Template, Usage};
use crate::pki::crypto::{self, CryptoError, Signer};
use crate::pki::csr::Request;
use crate::pki::key::{self, PrivateKey};
use crate::pki::name::{Name, NameError};
use crate::pki::san::San;
use crate::pki::tbs::{self, Body, Reissue, TbsError};
use crate::pki::utc::Utc;
use crate::pki::{oid, tlv};
use encode::{PlaceholderKey, RcgenKey};

/// The shortest validity in seconds. A rescue takes minutes, and its certificates must be valid at its end.
pub const SHORTEST_VALIDITY: i64 = 600;

/// A CA certificate with its private key.
pub struct Authority {
    pub cert: Cert,
    pub signer: Signer,
    /// The certificates that follow a leaf in a chain file: this CA if it is an intermediate, and the intermediates above it.
    /// Never a root.
    pub chain: Vec<Cert>,
}

/// Why no certificate was issued.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum IssueError {
    #[error("the private key does not belong to the certificate of {subject}")]
    Mismatch { subject: Name },
    /// The list of CA certificates is empty.
    #[error("there is no CA certificate")]
    NoCertificate,
    #[error("the certificate of {subject} is not a CA certificate")]
    NotCa { subject: Name },
    /// The path length of the CA forbids an intermediate.
    #[error("the CA {subject} allows no intermediate CA")]
    PathLength { subject: Name },
    #[error("the subject cannot be encoded")]
    Name(#[from] NameError),
    #[error("a cryptographic operation failed")]
    Crypto(#[from] CryptoError),
    #[error("the certificate cannot be encoded")]
    Encode(#[source] rcgen::Error),
    #[error("the certificate cannot be built")]
    Assemble(#[from] TbsError),
    #[error("the new certificate cannot be parsed, which is a bug in rescue-kit")]
    Reread(#[source] CertError),
}

impl From<rcgen::Error> for IssueError {
    fn from(error: rcgen::Error) -> Self {
        match error {
            // rcgen calls a signer outside of rcgen a remote key.
            rcgen::Error::RemoteKeyError => Self::Crypto(CryptoError::Sign),
            other => Self::Encode(other),
        }
    }
}

impl Authority {
    /// Selects the certificate that belongs to `key`; the other certificates of the file become the chain.
    pub fn among(certs: &[Cert], key: &PrivateKey) -> Result<Self, IssueError> {
        let signer = Signer::load(key)?;
        let fits = |cert: &&Cert| signer.fits(cert);
        let Some(cert) = certs.iter().find(fits).or_else(|| certs.first()) else {
            return Err(IssueError::NoCertificate);
        };
        let chain = certs.iter().filter(|other| other.der != cert.der);
        Self::load(cert.clone(), chain.cloned().collect(), key)
    }

    /// Combines a CA certificate with its key. Does not check validity dates, because an expired CA must be able to renew
    /// itself.
    ///
    /// Fails with [`IssueError::NotCa`] if basic constraints or key usage forbid signing. Version 1 certificates have neither
    /// and are accepted.
    pub fn load(cert: Cert, chain: Vec<Cert>, key: &PrivateKey) -> Result<Self, IssueError> {
        let signs =
            cert.key_usages.is_empty() || cert.key_usages.iter().any(|u| u == "keyCertSign");
        if !(cert.is_ca || cert.version < 3) || !signs {
            return Err(IssueError::NotCa {
                subject: cert.subject,
            });
        }
        let signer = Signer::load(key)?;
        if !signer.fits(&cert) {
            return Err(IssueError::Mismatch {
                subject: cert.subject,
            });
        }
        let mut kept: Vec<Cert> = Vec::with_capacity(chain.len() + 1);
        for link in std::iter::once(cert.clone()).chain(chain) {
            if !link.self_issued() && !kept.contains(&link) {
                kept.push(link);
            }
        }
        Ok(Self {
            cert,
            signer,
            chain: kept,
        })
    }
}

/// Issues a copy of `template` for the key in `key_spki`, with a new serial, `add_sans` and optionally another subject. Parses
/// the new certificate and verifies its signature.
///
/// If `template` is the CA's own certificate, this renews the CA.
pub fn reissue(
    template: &Cert,
    authority: &Authority,
    key_spki: &[u8],
    not_before: Utc,
    not_after: Utc,
    subject: Option<&Name>,
    add_sans: &[San],
) -> Result<Cert, IssueError> {
    let issuer = &authority.cert;
    if template.is_ca && issuer.path_len == Some(0) && template.subject != issuer.subject {
        return Err(IssueError::PathLength {
            subject: issuer.subject.clone(),
        });
    }
    let new_bits = key::read_spki(key_spki).map(|(_, bits)| bits);
    let ski = new_bits
        .filter(|bits| *bits != template.public_bits())
        .map(|bits| crypto::key_id(Some(template), bits));
    let serial = crypto::serial()?;
    let unsigned = Reissue {
        template,
        issuer,
        serial: &serial,
        not_before,
        not_after,
        spki: key_spki,
        signature_algorithm: authority.signer.signature_algorithm(),
        subject,
        add_sans,
        ski: ski.as_deref(),
    };
    let cert = sign(&unsigned.to_der()?, &authority.signer)?;
    crypto::verify(&cert, issuer)?;
    Ok(cert)
}

/// Signs a certificate request and returns the certificate's DER. Copies subject, key and extensions byte for byte and adds the
/// AKI.
///
/// The caller must check that the request may be signed, and must verify the new signature before it installs the certificate.
/// With ECDSA, verifying takes three times as long as signing, so it is not done here.
pub fn answer(
    request: &Request,
    authority: &Authority,
    not_before: Utc,
    not_after: Utc,
) -> Result<Vec<u8>, IssueError> {
    let serial = crypto::serial()?;
    let signature_algorithm = authority.signer.signature_algorithm();
    let unsigned = Reissue {
        template: &request.wish,
        issuer: &authority.cert,
        serial: &serial,
        not_before,
        not_after,
        spki: &request.wish.spki,
        signature_algorithm,
        subject: None,
        add_sans: &[],
        ski: None,
    };
    let unsigned = unsigned.to_der()?;
    let signature = authority.signer.sign(&unsigned)?;
    Ok(tbs::certificate(&unsigned, signature_algorithm, &signature))
}

/// Builds a template for [`reissue`] with kubeadm's extensions. Key, signature and validity are placeholders.
///
/// Extensions: key usage (critical), extended key usage, basic constraints (critical, `CA:FALSE` as an empty SEQUENCE), and
/// alternative names if there are any (critical if the subject is empty).
pub fn prototype(subject: &Name, usages: &[Usage], sans: &[San]) -> Result<Cert, IssueError> {
    let mut params = encode::parameters(subject, usages);
    params.serial_number = Some(SerialNumber::from_slice(&[1]));
    params.not_before = Utc::from_unix(0).calendar();
    params.not_after = Utc::from_unix(0).calendar();
    params.custom_extensions.push(encode::not_ca());
    if !sans.is_empty() {
        let names = encode::alternative_names(sans, subject.is_empty());
        params.custom_extensions.push(names);
    }
    let made = encode::self_signed(&params, &PlaceholderKey)?;
    if made.subject == *subject {
        return Ok(made);
    }
    let algorithm = made.signature_algorithm();
    let unsigned = encoded_again(&made, subject, &made.spki, algorithm)?;
    let der = tbs::certificate(&unsigned, algorithm, &[]);
    Cert::from_der(&der).map_err(IssueError::Reread)
}

/// Like [`prototype`], with subject, usages and hosts from `template`, and `add_sans`. For certificates that no plan renews.
pub fn from_template(template: &Template, add_sans: &[San]) -> Result<Cert, IssueError> {
    let mut names = template.hosts.clone();
    for name in add_sans {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
    prototype(&template.subject()?, &template.usages, &names)
}

/// Creates a self-signed CA with kubeadm's extensions (`client-go` `util/cert`, `NewSelfSignedCACert`): key usage
/// digitalSignature, keyEncipherment and keyCertSign, basic constraints, an SKI as in Go 1.25, and the common name as DNS name
/// if its syntax allows.
pub fn new_authority(
    subject: &Name,
    key: &PrivateKey,
    not_before: Utc,
    not_after: Utc,
    path_len: Option<u8>,
) -> Result<Cert, IssueError> {
    tbs::window(not_before, not_after)?;
    let signer = Signer::load(key)?;
    let usages = [
        Usage::DigitalSignature,
        Usage::KeyEncipherment,
        Usage::CertSign,
    ];
    let mut params = encode::parameters(subject, &usages);
    params.serial_number = Some(SerialNumber::from_slice(&crypto::serial()?));
    params.not_before = not_before.calendar();
    params.not_after = not_after.calendar();
    let depth = path_len.map_or(
        BasicConstraints::Unconstrained,
        BasicConstraints::Constrained,
    );
    params.is_ca = IsCa::Ca(depth);
    let id = crypto::key_id(None, signer.public_bits());
    params.key_identifier_method = KeyIdMethod::PreSpecified(id);
    let name = subject.common_name().and_then(|name| San::parse(&name));
    if let Some(name @ San::Dns(_)) = name {
        let names = encode::alternative_names(&[name], false);
        params.custom_extensions.push(names);
    }
    // No AKI, as in kubeadm: it would only repeat the SKI.
    let made = match RcgenKey::of(&signer) {
        Some(key) => encode::self_signed(&params, &key)?,
        None => encode::self_signed(&params, &PlaceholderKey)?,
    };
    let cert = if made.subject == *subject && made.spki == signer.spki() {
        made
    } else {
        let algorithm = signer.signature_algorithm();
        let unsigned = encoded_again(&made, subject, signer.spki(), algorithm)?;
        sign(&unsigned, &signer)?
    };
    crypto::verify(&cert, &cert)?;
    Ok(cert)
}

/// Creates a self-signed CA that replaces `old`, with a new key. Copies subject and extensions byte for byte, except the SKI.
pub fn successor(
    old: &Cert,
    key: &PrivateKey,
    not_before: Utc,
    not_after: Utc,
) -> Result<Cert, IssueError> {
    let signer = Signer::load(key)?;
    let ski = crypto::key_id(Some(old), signer.public_bits());
    let mut issuer = old.clone();
    issuer.spki = signer.spki().to_vec();
    issuer.ski = old.ski.is_some().then(|| ski.clone());
    let unsigned = Reissue {
        template: old,
        issuer: &issuer,
        serial: &crypto::serial()?,
        not_before,
        not_after,
        spki: signer.spki(),
        signature_algorithm: signer.signature_algorithm(),
        subject: None,
        add_sans: &[],
        ski: Some(&ski),
    };
    let cert = sign(&unsigned.to_der()?, &signer)?;
    crypto::verify(&cert, &cert)?;
    Ok(cert)
}

/// Creates a certificate signing request (PKCS#10, RFC 2986) in DER. It requests the subject and extensions of `template`
/// without SKI and AKI, and `add_sans`.
pub fn request(
    template: &Cert,
    signer: &Signer,
    subject: Option<&Name>,
    add_sans: &[San],
) -> Result<Vec<u8>, IssueError> {
    let spki = signer.spki();
    let mut anonymous = template.clone();
    anonymous.ski = None;
    let unsigned = Reissue {
        template,
        issuer: &anonymous,
        serial: &[1],
        not_before: template.not_before,
        not_after: template.not_after,
        spki,
        signature_algorithm: signer.signature_algorithm(),
        subject,
        add_sans,
        ski: None,
    };
    let extensions = unsigned.requested()?;
    let subject = subject.unwrap_or(&template.subject);
    if let Some(der) = encode::request(subject, &extensions, signer)? {
        return Ok(der);
    }
    let attributes = extension_request(&extensions.concat());
    let info = tlv::wrap(
        tlv::SEQUENCE,
        &[
            b"\x02\x01\x00",
            subject.raw(),
            spki,
            &tlv::wrap(0xa0, &[&attributes]),
        ],
    );
    let signature = signer.sign(&info)?;
    Ok(tbs::certificate(
        &info,
        signer.signature_algorithm(),
        &signature,
    ))
}

/// Encodes the body of a certificate from rcgen again, with a subject or key that rcgen does not support (see [`encode`]).
fn encoded_again(
    made: &Cert,
    subject: &Name,
    spki: &[u8],
    signature_algorithm: &[u8],
) -> Result<Vec<u8>, TbsError> {
    let extensions = tbs::extensions(made)?;
    let extensions: Vec<Vec<u8>> = extensions.iter().map(|part| part.raw.to_vec()).collect();
    let body = Body {
        serial: &made.serial,
        signature_algorithm,
        issuer: subject,
        not_before: made.not_before,
        not_after: made.not_after,
        subject,
        spki,
        subject_unique_id: &[],
        extensions: &extensions,
    };
    body.to_der()
}

/// The request attribute for these extensions; empty if there are none.
fn extension_request(extensions: &[u8]) -> Vec<u8> {
    if extensions.is_empty() {
        return Vec::new();
    }
    let value = tlv::wrap(tlv::SET, &[&tlv::wrap(tlv::SEQUENCE, &[extensions])]);
    tlv::wrap(tlv::SEQUENCE, &[oid::EXTENSION_REQUEST, &value])
}

fn sign(unsigned: &[u8], signer: &Signer) -> Result<Cert, IssueError> {
    let signature = signer.sign(unsigned)?;
    let der = tbs::certificate(unsigned, signer.signature_algorithm(), &signature);
    Cert::from_der(&der).map_err(IssueError::Reread)
}

#[cfg(test)]
mod tests;

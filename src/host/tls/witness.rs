//! A certificate verifier that accepts every certificate whose key the server has, and records the chain.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use super::crypto;
use crate::pki::cert::Cert;
use crate::pki::key::KeyAlgorithm;

/// Records the first chain. The client must not send data over such a connection, because the server is not authenticated.
#[derive(Debug, Default)]
pub(super) struct Witness {
    chain: OnceLock<Vec<Vec<u8>>>,
    /// Whether the server has signed the handshake.
    has_key: AtomicBool,
}

impl Witness {
    /// The chain, if the server has the leaf's key. Everybody can show a certificate, which is public.
    pub(super) fn chain(&self) -> Option<Vec<Vec<u8>>> {
        let chain = self
            .chain
            .get()
            .filter(|_| self.has_key.load(Ordering::Relaxed));
        chain.cloned()
    }

    fn judge(
        &self,
        verified: Result<HandshakeSignatureValid, Error>,
        (message, leaf, signed): (&[u8], &[u8], &DigitallySignedStruct),
    ) -> Result<HandshakeSignatureValid, Error> {
        let verified = match verified {
            // The library reads fewer certificates than Go.
            Err(Error::InvalidCertificate(
                CertificateError::BadEncoding | CertificateError::Other(_),
            )) => by_key_alone(message, leaf, signed),
            other => other,
        }?;
        self.has_key.store(true, Ordering::Relaxed);
        Ok(verified)
    }
}

/// Checks a handshake with only the key of a certificate. Passes what is no certificate, or has a key too short for the library.
fn by_key_alone(
    message: &[u8],
    leaf: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let is_short = |leaf: &Cert| matches!(leaf.key, KeyAlgorithm::Rsa(..2048));
    let Some(leaf) = Cert::from_der(leaf).ok().filter(|leaf| !is_short(leaf)) else {
        return Ok(HandshakeSignatureValid::assertion());
    };
    // In TLS 1.2, a scheme does not name the curve, so it has several algorithms.
    let known = crypto().signature_verification_algorithms.mapping.iter();
    let mut algorithms = known
        .filter(|(scheme, _)| *scheme == signed.scheme)
        .flat_map(|(_, algorithms)| *algorithms);
    let (key, signature) = (leaf.public_bits(), signed.signature());
    algorithms
        .any(|one| one.verify_signature(key, message, signature).is_ok())
        .then(HandshakeSignatureValid::assertion)
        .ok_or(Error::InvalidCertificate(CertificateError::BadSignature))
}

impl ServerCertVerifier for Witness {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let all = std::iter::once(leaf).chain(rest);
        self.chain
            .get_or_init(|| all.map(|der| der.to_vec()).collect());
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = crypto().signature_verification_algorithms;
        let verified = verify_tls12_signature(message, leaf, signed, &known);
        self.judge(verified, (message, leaf, signed))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = crypto().signature_verification_algorithms;
        let verified = verify_tls13_signature(message, leaf, signed, &known);
        self.judge(verified, (message, leaf, signed))
    }

    /// All schemes. A server that supports none of the client's schemes would end the handshake without sending its
    /// certificate.
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![
            SignatureScheme::ECDSA_NISTP256_SHA256,
            SignatureScheme::ECDSA_NISTP384_SHA384,
            SignatureScheme::ECDSA_NISTP521_SHA512,
            SignatureScheme::ED25519,
            SignatureScheme::ED448,
            SignatureScheme::RSA_PSS_SHA256,
            SignatureScheme::RSA_PSS_SHA384,
            SignatureScheme::RSA_PSS_SHA512,
            SignatureScheme::RSA_PKCS1_SHA256,
            SignatureScheme::RSA_PKCS1_SHA384,
            SignatureScheme::RSA_PKCS1_SHA512,
            SignatureScheme::ECDSA_SHA1_Legacy,
            SignatureScheme::RSA_PKCS1_SHA1,
        ]
    }
}

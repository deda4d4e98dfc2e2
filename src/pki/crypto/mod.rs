//! Generates and loads keys, signs, verifies signatures, and makes random numbers. Only this module uses aws-lc and ring.
//!
//! aws-lc signs X.509 certificates: it reads every key format found in clusters (PKCS#1, SEC 1, keys without public part,
//! P-521, RSA of any size) and generates RSA keys four times faster than pure Rust. ring signs the audit.

mod sealed;

use std::fmt;
use std::io::{self, Read};

use aws_lc_rs::digest;
use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    self as lc, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, RsaKeyPair,
    UnparsedPublicKey, VerificationAlgorithm,
};
use ring::rand::SecureRandom as _;
use ring::signature::KeyPair as _;
use zeroize::Zeroizing;

use crate::pki::cert::Cert;
use crate::pki::csr::Request;
use crate::pki::key::{self, KeyAlgorithm, KeyForm, PrivateKey};
use crate::pki::{oid, tlv};

#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum CryptoError {
    #[error("{algorithm} keys are not supported")]
    UnsupportedKey { algorithm: KeyAlgorithm },
    /// The numbers of the key are inconsistent, or its curve is unknown.
    #[error("the private key is damaged or of an unknown kind")]
    Rejected,
    #[error("{algorithm} keys cannot be written as {form:?}")]
    Form {
        algorithm: KeyAlgorithm,
        form: KeyForm,
    },
    /// The algorithm is unknown or too weak.
    #[error("the signature algorithm {algorithm} is not supported")]
    UnsupportedSignature {
        /// The dotted identifier.
        algorithm: String,
    },
    #[error("the signature was not made by the issuer's key")]
    BadSignature,
    #[error("signing failed")]
    Sign,
    #[error("the operating system returned no random numbers")]
    Random,
}

pub use sealed::{SealError, unseal};

/// On processors without instructions for SHA-256, `ring` is faster than `sha2`.
pub fn sha256_of(bytes: &[u8]) -> [u8; 32] {
    digest_bytes(ring::digest::digest(&ring::digest::SHA256, bytes))
}

fn digest_bytes(digest: ring::digest::Digest) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest.as_ref());
    bytes
}

/// As [`sha256_of`], for the whole content of `reader`, such as this program.
pub fn sha256(reader: &mut dyn Read) -> io::Result<[u8; 32]> {
    let mut hasher = ring::digest::Context::new(&ring::digest::SHA256);
    let mut piece = vec![0; 64 << 10];
    loop {
        match reader.read(&mut piece)? {
            0 => break,
            length => hasher.update(&piece[..length]),
        }
    }
    Ok(digest_bytes(hasher.finish()))
}

/// A private key that signs certificates. It cannot be copied, and `Debug` prints only the algorithm.
pub struct Signer {
    pair: Pair,
    algorithm: KeyAlgorithm,
    spki: Vec<u8>,
    public_bits: Vec<u8>,
}

enum Pair {
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
    Rsa(RsaKeyPair),
}

const ECDSA_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
const ECDSA_SHA384: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x03";
const ECDSA_SHA512: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x04";
const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";
const RSA_SHA256: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0b\x05\x00";

const CURVES: [(KeyAlgorithm, &EcdsaSigningAlgorithm); 3] = [
    (KeyAlgorithm::EcdsaP256, &lc::ECDSA_P256_SHA256_ASN1_SIGNING),
    (KeyAlgorithm::EcdsaP384, &lc::ECDSA_P384_SHA384_ASN1_SIGNING),
    (KeyAlgorithm::EcdsaP521, &lc::ECDSA_P521_SHA512_ASN1_SIGNING),
];

/// Whether a PEM text has the private key of the certificate.
pub fn is_key_of(pem: &[u8], cert: &Cert) -> bool {
    let key = PrivateKey::from_pem(pem);
    key.is_ok_and(|key| Signer::load(&key).is_ok_and(|signer| signer.fits(cert)))
}

impl Signer {
    /// Accepts RSA with 2048 to 8192 bits, P-256, P-384, P-521 (also with explicit parameters) and Ed25519.
    pub fn load(key: &PrivateKey) -> Result<Self, CryptoError> {
        let named = key.algorithm();
        let (pair, algorithm) = match named {
            Some(KeyAlgorithm::Rsa(bits)) => {
                (Pair::Rsa(load_rsa(key, bits)?), KeyAlgorithm::Rsa(bits))
            },
            Some(KeyAlgorithm::Ed25519) => {
                let seed = key::ed25519_seed(key.der()).ok_or(CryptoError::Rejected)?;
                let pair = Ed25519KeyPair::from_seed_unchecked(seed.as_slice());
                (
                    Pair::Ed25519(pair.map_err(|_| CryptoError::Rejected)?),
                    KeyAlgorithm::Ed25519,
                )
            },
            _ => {
                let (pair, algorithm) = load_ecdsa(key).ok_or_else(|| unusable(named))?;
                (Pair::Ecdsa(pair), algorithm)
            },
        };
        let public_bits = match &pair {
            Pair::Ecdsa(pair) => pair.public_key().as_ref().to_vec(),
            Pair::Ed25519(pair) => pair.public_key().as_ref().to_vec(),
            Pair::Rsa(pair) => pair.public_key().as_ref().to_vec(),
        };
        let spki = key::write_spki(&algorithm, &public_bits).ok_or(CryptoError::Rejected)?;
        Ok(Self {
            pair,
            algorithm,
            spki,
            public_bits,
        })
    }

    pub fn algorithm(&self) -> KeyAlgorithm {
        self.algorithm.clone()
    }

    pub fn spki(&self) -> &[u8] {
        &self.spki
    }

    /// The content of the BIT STRING in [`Self::spki`].
    pub fn public_bits(&self) -> &[u8] {
        &self.public_bits
    }

    /// Whether this is the private key of the certificate.
    pub fn fits(&self, cert: &Cert) -> bool {
        self.public_bits == cert.public_bits()
    }

    /// The DER of the `AlgorithmIdentifier` that belongs to [`Self::sign`]: SHA-256 for RSA and P-256, SHA-384 for P-384,
    /// SHA-512 for P-521, as in Go.
    pub fn signature_algorithm(&self) -> &'static [u8] {
        match self.algorithm {
            KeyAlgorithm::EcdsaP256 => ECDSA_SHA256,
            KeyAlgorithm::EcdsaP384 => ECDSA_SHA384,
            KeyAlgorithm::EcdsaP521 => ECDSA_SHA512,
            KeyAlgorithm::Ed25519 => ED25519,
            KeyAlgorithm::Rsa(_) | KeyAlgorithm::Other(_) => RSA_SHA256,
        }
    }

    /// RSA signs with PKCS#1 v1.5, ECDSA returns the DER of `r` and `s`, Ed25519 returns 64 bytes.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, CryptoError> {
        let random = SystemRandom::new();
        match &self.pair {
            Pair::Ecdsa(pair) => pair
                .sign(&random, message)
                .map(|made| made.as_ref().to_vec()),
            Pair::Ed25519(pair) => pair.try_sign(message).map(|made| made.as_ref().to_vec()),
            Pair::Rsa(pair) => {
                let mut made = vec![0; pair.public_modulus_len()];
                pair.sign(&lc::RSA_PKCS1_SHA256, &random, message, &mut made)
                    .map(|()| made)
            },
        }
        .map_err(|_| CryptoError::Sign)
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signer({})", self.algorithm)
    }
}

/// Generates a key: RSA with 2048, 3072, 4096 or 8192 bits, P-256, P-384, P-521 or Ed25519.
///
/// If the algorithm does not support `form`, [`KeyForm::fitted`] selects another.
pub fn generate(algorithm: &KeyAlgorithm, form: KeyForm) -> Result<PrivateKey, CryptoError> {
    let unsupported = || CryptoError::UnsupportedKey {
        algorithm: algorithm.clone(),
    };
    let der = match algorithm {
        KeyAlgorithm::Rsa(bits) => {
            let size = match bits {
                2048 => KeySize::Rsa2048,
                3072 => KeySize::Rsa3072,
                4096 => KeySize::Rsa4096,
                8192 => KeySize::Rsa8192,
                _ => return Err(unsupported()),
            };
            let pair = RsaKeyPair::generate(size).map_err(|_| CryptoError::Random)?;
            let der: aws_lc_rs::encoding::Pkcs8V1Der<'_> =
                pair.as_der().map_err(|_| CryptoError::Rejected)?;
            Zeroizing::new(der.as_ref().to_vec())
        },
        KeyAlgorithm::Ed25519 => {
            let mut seed = Zeroizing::new([0; 32]);
            random(seed.as_mut_slice())?;
            key::ed25519_pkcs8(&seed)
        },
        curve => {
            let found = CURVES
                .iter()
                .find(|known| known.0 == *curve)
                .ok_or_else(unsupported)?;
            let pair = EcdsaKeyPair::generate(found.1).map_err(|_| CryptoError::Random)?;
            let der = pair.to_pkcs8v1().map_err(|_| CryptoError::Rejected)?;
            Zeroizing::new(der.as_ref().to_vec())
        },
    };
    let form = form.fitted(algorithm);
    let made = PrivateKey::from_pkcs8(der).in_form(form);
    made.map_err(|_| CryptoError::Form {
        algorithm: algorithm.clone(),
        form,
    })
}

/// Verifies the signature of `cert` with the key of `issuer`. Does not check names, dates or constraints.
///
/// Supports RSA (PKCS#1 v1.5, and PSS with a salt as long as the hash), ECDSA on P-256, P-384 and P-521, each with SHA-256,
/// SHA-384 or SHA-512, and Ed25519. Like Go, it refuses SHA-1.
pub fn verify(cert: &Cert, issuer: &Cert) -> Result<(), CryptoError> {
    let algorithm = verifier(cert.signature_algorithm(), &issuer.key)?;
    UnparsedPublicKey::new(algorithm, issuer.public_bits())
        .verify(cert.tbs(), cert.signature())
        .map_err(|_| CryptoError::BadSignature)
}

/// Whether the key of `issuer` signed the certificate of a CA. Old roots have RSA signatures with SHA-1, which Go accepts because it does
/// not check those of roots. Any other unknown algorithm may be a forger's choice.
pub fn has_signed_ca(issuer: &Cert, ca: &Cert) -> bool {
    let sha1 = &lc::RSA_PKCS1_1024_8192_SHA1_FOR_LEGACY_USE_ONLY;
    verify(ca, issuer).is_ok()
        || UnparsedPublicKey::new(sha1, issuer.public_bits())
            .verify(ca.tbs(), ca.signature())
            .is_ok()
}

/// Verifies that the requester holds the private key (RFC 2986, section 3). Supports the algorithms of [`verify`].
pub fn verify_request(request: &Request) -> Result<(), CryptoError> {
    let algorithm = verifier(request.signature_algorithm(), &request.wish.key)?;
    UnparsedPublicKey::new(algorithm, request.wish.public_bits())
        .verify(request.info(), request.signature())
        .map_err(|_| CryptoError::BadSignature)
}

/// Makes a serial number for a certificate: 16 random bytes. The first byte is between 1 and 127, so that the number is
/// positive and its INTEGER needs no padding.
pub fn serial() -> Result<[u8; 16], CryptoError> {
    let mut bytes = [0; 16];
    while !(1..=0x7f).contains(&bytes[0]) {
        random(&mut bytes)?;
    }
    Ok(bytes)
}

/// Fills `bytes` from the operating system's random number generator.
pub fn random(bytes: &mut [u8]) -> Result<(), CryptoError> {
    ring::rand::SystemRandom::new()
        .fill(bytes)
        .map_err(|_| CryptoError::Random)
}

/// Computes the subject key identifier of a new key by the method of `template`: SHA-1 of the public key (RFC 5280, section
/// 4.2.1.2; Go before 1.25), or else the first 20 bytes of SHA-256 (RFC 7093, section 2; Go since 1.25).
pub fn key_id(template: Option<&Cert>, public_bits: &[u8]) -> Vec<u8> {
    let sha1 = |bits: &[u8]| digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, bits);
    let by_sha1 = |old: &Cert| old.ski.as_deref() == Some(sha1(old.public_bits()).as_ref());
    if template.is_some_and(by_sha1) {
        return sha1(public_bits).as_ref().to_vec();
    }
    digest::digest(&digest::SHA256, public_bits).as_ref()[..20].to_vec()
}

/// The Ed25519 key (RFC 8032) that signs audits. It cannot be printed or copied.
pub struct SigningKey(ring::signature::Ed25519KeyPair);

impl SigningKey {
    pub fn generate() -> Result<Self, CryptoError> {
        let mut seed = Zeroizing::new([0; 32]);
        random(seed.as_mut_slice())?;
        Self::from_seed(&seed)
    }

    /// Takes the 32 bytes of the private key (RFC 8032).
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, CryptoError> {
        let pair = ring::signature::Ed25519KeyPair::from_seed_unchecked(seed);
        let pair = pair.map_err(|_| CryptoError::Rejected)?;
        Ok(Self(pair))
    }

    /// Reads PKCS#8 version 1 or 2. Ignores the public key of version 2.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, CryptoError> {
        Self::from_seed(&*key::ed25519_seed(der).ok_or(CryptoError::Rejected)?)
    }

    pub fn public(&self) -> [u8; 32] {
        let mut out = [0; 32];
        out.copy_from_slice(self.0.public_key().as_ref());
        out
    }

    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        let mut out = [0; 64];
        out.copy_from_slice(self.0.sign(message).as_ref());
        out
    }
}

pub fn verify_ed25519(public: &[u8; 32], message: &[u8], signature: &[u8]) -> bool {
    ring::signature::UnparsedPublicKey::new(&ring::signature::ED25519, public)
        .verify(message, signature)
        .is_ok()
}

/// Verifies a signature of an SSH algorithm (RFC 5656, RFC 8332, RFC 8709), with key and signature encoded as in a certificate.
/// `None` for an unknown algorithm.
pub fn verify_ssh(
    algorithm: &[u8],
    public: &[u8],
    message: &[u8],
    signature: &[u8],
) -> Option<bool> {
    let algorithm: &'static dyn VerificationAlgorithm = match algorithm {
        b"ssh-ed25519" => &lc::ED25519,
        b"rsa-sha2-256" => &lc::RSA_PKCS1_2048_8192_SHA256,
        b"rsa-sha2-512" => &lc::RSA_PKCS1_2048_8192_SHA512,
        b"ecdsa-sha2-nistp256" => &lc::ECDSA_P256_SHA256_ASN1,
        b"ecdsa-sha2-nistp384" => &lc::ECDSA_P384_SHA384_ASN1,
        b"ecdsa-sha2-nistp521" => &lc::ECDSA_P521_SHA512_ASN1,
        _ => return None,
    };
    let key = UnparsedPublicKey::new(algorithm, public);
    Some(key.verify(message, signature).is_ok())
}

fn load_rsa(key: &PrivateKey, bits: u32) -> Result<RsaKeyPair, CryptoError> {
    if !(2048..=8192).contains(&bits) {
        return Err(CryptoError::UnsupportedKey {
            algorithm: KeyAlgorithm::Rsa(bits),
        });
    }
    let pair = match key.form() {
        KeyForm::Pkcs1 => RsaKeyPair::from_der(key.der()),
        _ => RsaKeyPair::from_pkcs8(key.der()),
    };
    pair.map_err(|_| CryptoError::Rejected)
}

/// Tries every curve, because a key may describe its curve by explicit parameters or in a separate PEM block.
fn load_ecdsa(key: &PrivateKey) -> Option<(EcdsaKeyPair, KeyAlgorithm)> {
    let wrapped = key.in_form(KeyForm::Pkcs8).ok();
    CURVES.iter().find_map(|(algorithm, curve)| {
        let plain = || EcdsaKeyPair::from_private_key_der(curve, key.der()).ok();
        let pair = match &wrapped {
            Some(key) => EcdsaKeyPair::from_pkcs8(curve, key.der())
                .ok()
                .or_else(plain),
            None => plain(),
        };
        Some((pair?, algorithm.clone()))
    })
}

fn unusable(named: Option<KeyAlgorithm>) -> CryptoError {
    match named {
        Some(algorithm @ KeyAlgorithm::Other(_)) => CryptoError::UnsupportedKey { algorithm },
        _ => CryptoError::Rejected,
    }
}

/// The identifiers of PKCS#1 and ECDSA signatures without the last byte, which selects the hash.
const PKCS1_PREFIX: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01";
const ECDSA_PREFIX: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03";

/// Selects the verification algorithm for a signature's `AlgorithmIdentifier` and the issuer's key.
fn verifier(
    identifier: &[u8],
    key: &KeyAlgorithm,
) -> Result<&'static dyn VerificationAlgorithm, CryptoError> {
    let parts = tlv::one(identifier)
        .and_then(|all| all.children(tlv::SEQUENCE))
        .unwrap_or_default();
    let id = parts.first().map_or(&[][..], |part| part.raw);
    let found: Option<&'static dyn VerificationAlgorithm> = match key {
        KeyAlgorithm::Rsa(_) if id == oid::RSA_PSS => parts.get(1).and_then(|part| pss(part.raw)),
        KeyAlgorithm::Rsa(_) => id.strip_prefix(PKCS1_PREFIX).and_then(pkcs1),
        KeyAlgorithm::Ed25519 if id == oid::ED25519 => Some(&lc::ED25519),
        curve => id
            .strip_prefix(ECDSA_PREFIX)
            .and_then(|hash| ecdsa(curve, hash)),
    };
    found.ok_or_else(|| {
        let name = id
            .get(2..)
            .map_or_else(|| "without a name".to_owned(), oid::dotted);
        CryptoError::UnsupportedSignature { algorithm: name }
    })
}

fn pkcs1(hash: &[u8]) -> Option<&'static dyn VerificationAlgorithm> {
    match hash {
        // Old certificates that rescue-kit replaces may still have keys of 1024 bits.
        [0x0b] => Some(&lc::RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY),
        [0x0c] => Some(&lc::RSA_PKCS1_2048_8192_SHA384),
        [0x0d] => Some(&lc::RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY),
        _ => None,
    }
}

/// The field `[0]` names the hash; the default is SHA-1 (RFC 4055, section 3.1), which is refused.
fn pss(parameters: &[u8]) -> Option<&'static dyn VerificationAlgorithm> {
    const SHA2: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x02";
    let fields = tlv::one(parameters)?.children(tlv::SEQUENCE)?;
    let hash = tlv::one(fields.iter().find_map(|field| field.expect(0xa0))?)?;
    let hash = hash.children(tlv::SEQUENCE)?.first()?.expect(tlv::OID)?;
    match hash.strip_prefix(SHA2)? {
        [1] => Some(&lc::RSA_PSS_2048_8192_SHA256),
        [2] => Some(&lc::RSA_PSS_2048_8192_SHA384),
        [3] => Some(&lc::RSA_PSS_2048_8192_SHA512),
        _ => None,
    }
}

fn ecdsa(curve: &KeyAlgorithm, hash: &[u8]) -> Option<&'static dyn VerificationAlgorithm> {
    match (curve, hash) {
        (KeyAlgorithm::EcdsaP256, [2]) => Some(&lc::ECDSA_P256_SHA256_ASN1),
        (KeyAlgorithm::EcdsaP256, [3]) => Some(&lc::ECDSA_P256_SHA384_ASN1),
        (KeyAlgorithm::EcdsaP256, [4]) => Some(&lc::ECDSA_P256_SHA512_ASN1),
        (KeyAlgorithm::EcdsaP384, [2]) => Some(&lc::ECDSA_P384_SHA256_ASN1),
        (KeyAlgorithm::EcdsaP384, [3]) => Some(&lc::ECDSA_P384_SHA384_ASN1),
        (KeyAlgorithm::EcdsaP384, [4]) => Some(&lc::ECDSA_P384_SHA512_ASN1),
        (KeyAlgorithm::EcdsaP521, [2]) => Some(&lc::ECDSA_P521_SHA256_ASN1),
        (KeyAlgorithm::EcdsaP521, [3]) => Some(&lc::ECDSA_P521_SHA384_ASN1),
        (KeyAlgorithm::EcdsaP521, [4]) => Some(&lc::ECDSA_P521_SHA512_ASN1),
        _ => None,
    }
}

#[cfg(test)]
mod tests;

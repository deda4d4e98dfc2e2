//! Encrypts copies that leave the node, in the format of `age` (age-encryption.org/v1), and decrypts them.

use std::io::{self, BufReader, Read, Write};
use std::str::FromStr as _;

use age::secrecy::SecretString;
use age::stream::{StreamReader, StreamWriter};
use age::{DecryptError, Decryptor, Encryptor, Identity, Recipient, scrypt, ssh, x25519};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::pki::file_signature::key_fingerprint;

/// The first bytes of every encrypted file.
const MAGIC: &[u8] = b"age-encryption.org/";

/// Who can decrypt a copy.
pub enum Readers {
    /// The owners of these public keys, each with its text or fingerprint.
    Keys(Vec<(String, Box<dyn Recipient + Send + Sync>)>),
    /// All who know the passphrase.
    Passphrase(SecretString),
}

/// Private keys or a passphrase. Wiped from memory on drop.
pub struct Keys(Vec<Box<dyn Identity>>);

/// Why a copy cannot be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum EncryptionError {
    #[error("its line {0} is no public key of age or SSH")]
    Recipient(usize),
    #[error("it has no public key")]
    NoRecipient,
    #[error("it has no private key of age, and no Ed25519 or RSA key of SSH")]
    NoIdentity,
    #[error("the private key in it is encrypted")]
    Locked,
    #[error("the key does not fit")]
    WrongKey,
    #[error("the passphrase is wrong")]
    WrongPassphrase,
    #[error(
        "trying its passphrase would take more than 1 GiB of memory; if you made it so, `age -d` can decrypt it"
    )]
    TooCostly,
    #[error("it is damaged")]
    Damaged(#[source] io::Error),
    #[error("it is not a file of age, or its header is damaged")]
    Header,
    #[error("cannot encrypt")]
    Write(#[from] io::Error),
}

impl Readers {
    /// Reads public keys, one a line: `age1...`, `ssh-ed25519 ...` or `ssh-rsa ...`.
    pub fn from_text(text: &str) -> Result<Self, EncryptionError> {
        let mut keys: Vec<(String, Box<dyn Recipient + Send + Sync>)> = Vec::new();
        for (index, line) in text.lines().map(str::trim).enumerate() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let unknown = || EncryptionError::Recipient(index + 1);
            keys.push(if line.starts_with("age1") {
                let key = x25519::Recipient::from_str(line).map_err(|_| unknown())?;
                (key.to_string(), Box::new(key))
            } else {
                let key = ssh::Recipient::from_str(line).map_err(|_| unknown())?;
                let encoded = line.split(' ').nth(1).unwrap_or_default();
                let blob = STANDARD.decode(encoded).map_err(|_| unknown())?;
                (key_fingerprint(&blob), Box::new(key))
            });
        }
        if keys.is_empty() {
            return Err(EncryptionError::NoRecipient);
        }
        Ok(Self::Keys(keys))
    }

    pub fn with_passphrase(passphrase: &str) -> Self {
        Self::Passphrase(SecretString::from(passphrase.to_owned()))
    }

    /// The public keys, as `age-keygen` and `ssh-keygen -l` print them; none for a passphrase.
    pub fn names(&self) -> Vec<&str> {
        match self {
            Self::Keys(keys) => keys.iter().map(|(name, _)| name.as_str()).collect(),
            Self::Passphrase(_) => Vec::new(),
        }
    }

    /// Encrypts all that is written to the returned writer, which must be finished. The returned keys decrypt it, too, and exist
    /// only in memory: with them the caller proves that the copy is readable.
    pub fn encrypt<W: Write>(&self, to: W) -> Result<(StreamWriter<W>, Keys), EncryptionError> {
        let (encryptor, proof): (_, Box<dyn Identity>) = match self {
            Self::Keys(keys) => {
                let own = x25519::Identity::generate();
                let public = own.to_public();
                let keys = keys.iter().map(|(_, key)| &**key as &dyn Recipient);
                let all = keys.chain(std::iter::once(&public as &dyn Recipient));
                (Encryptor::with_recipients(all), Box::new(own))
            },
            Self::Passphrase(passphrase) => {
                let mut recipient = scrypt::Recipient::new(passphrase.clone());
                recipient.set_work_factor(WORK);
                let all = std::iter::once(&recipient as &dyn Recipient);
                (
                    Encryptor::with_recipients(all),
                    identity(passphrase.clone()),
                )
            },
        };
        let encryptor = encryptor.map_err(|error| io::Error::other(error.to_string()))?;
        Ok((encryptor.wrap_output(to)?, Keys(vec![proof])))
    }
}

impl Keys {
    /// Reads a file of `age-keygen`, or an SSH key.
    pub fn from_text(text: &str) -> Result<Self, EncryptionError> {
        let lines = text.lines().map(str::trim);
        let own: Vec<&str> = lines
            .filter(|line| line.starts_with("AGE-SECRET-KEY-"))
            .collect();
        if own.is_empty() {
            let key = ssh::Identity::from_buffer(text.as_bytes(), None);
            return match key.map_err(|_| EncryptionError::NoIdentity)? {
                ssh::Identity::Encrypted(_) => Err(EncryptionError::Locked),
                ssh::Identity::Unsupported(_) => Err(EncryptionError::NoIdentity),
                key @ ssh::Identity::Unencrypted(_) => Ok(Self(vec![Box::new(key)])),
            };
        }
        let keys = own.into_iter().map(|line| {
            let key = x25519::Identity::from_str(line);
            let key = key.map_err(|_| EncryptionError::NoIdentity)?;
            Ok(Box::new(key) as Box<dyn Identity>)
        });
        keys.collect::<Result<_, _>>().map(Self)
    }

    pub fn with_passphrase(passphrase: &str) -> Self {
        let passphrase = SecretString::from(passphrase.to_owned());
        Self(vec![identity(passphrase)])
    }

    /// Returns the decrypted content. A read fails if the content was changed.
    pub fn decrypt<R: Read>(&self, from: R) -> Result<StreamReader<BufReader<R>>, EncryptionError> {
        let encrypted =
            Decryptor::new_buffered(BufReader::new(from)).map_err(|_| EncryptionError::Header)?;
        let is_passphrase = encrypted.is_scrypt();
        let keys = self.0.iter().map(|key| &**key);
        encrypted.decrypt(keys).map_err(|error| match error {
            DecryptError::Io(source) => EncryptionError::Damaged(source),
            DecryptError::InvalidMac | DecryptError::InvalidHeader => EncryptionError::Header,
            DecryptError::ExcessiveWork { .. } => EncryptionError::TooCostly,
            _ if is_passphrase => EncryptionError::WrongPassphrase,
            _ => EncryptionError::WrongKey,
        })
    }
}

/// The cost of scrypt that the stock `age` uses, as a power of two: 256 MiB.
const WORK: u8 = 18;

/// Whoever has the stick can write any cost into a file. This allows 1 GiB.
fn identity(passphrase: SecretString) -> Box<dyn Identity> {
    let mut identity = scrypt::Identity::new(passphrase);
    identity.set_max_work_factor(WORK + 2);
    Box::new(identity)
}

pub fn is_encrypted(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC)
}

/// Refuses a header of more than 64 KiB or 1500 lines: the time to parse it grows with the square of their number.
pub fn check_header(bytes: &[u8]) -> Result<(), EncryptionError> {
    let begin = &bytes[..bytes.len().min(64 << 10)];
    let mut lines = begin.split(|byte| *byte == b'\n').take(1500);
    let has_end = lines.any(|line| line.starts_with(b"--- "));
    has_end.then_some(()).ok_or(EncryptionError::Header)
}

/// Whether an encrypted file needs a passphrase, not a key.
pub fn needs_passphrase(bytes: &[u8]) -> bool {
    Decryptor::new_buffered(bytes).is_ok_and(|encrypted| encrypted.is_scrypt())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed(readers: &Readers, text: &[u8]) -> (Vec<u8>, Keys) {
        let mut bytes = Vec::new();
        let (mut writer, proof) = readers.encrypt(&mut bytes).unwrap();
        writer.write_all(text).unwrap();
        writer.finish().unwrap();
        (bytes, proof)
    }

    fn opened(keys: &Keys, bytes: &[u8]) -> Vec<u8> {
        let mut text = Vec::new();
        let mut reader = keys.decrypt(bytes).unwrap();
        reader.read_to_end(&mut text).unwrap();
        text
    }

    #[test]
    fn the_reader_and_the_proof_decrypt_and_nobody_else() {
        let (key, other) = (x25519::Identity::generate(), x25519::Identity::generate());
        let readers = format!("# security team\n{}\n", key.to_public());
        let (bytes, proof) = sealed(&Readers::from_text(&readers).unwrap(), b"secret");
        assert!(is_encrypted(&bytes) && !needs_passphrase(&bytes));
        assert_eq!(opened(&proof, &bytes), b"secret");
        assert_eq!(opened(&Keys(vec![Box::new(key)]), &bytes), b"secret");
        let stranger = Keys(vec![Box::new(other)]).decrypt(bytes.as_slice());
        assert!(matches!(stranger.err(), Some(EncryptionError::WrongKey)));
    }

    #[test]
    fn a_changed_byte_is_noticed() {
        let key = x25519::Identity::generate();
        let readers = Readers::from_text(&key.to_public().to_string()).unwrap();
        let (mut bytes, proof) = sealed(&readers, b"secret");
        *bytes.last_mut().unwrap() ^= 1;
        let mut reader = proof.decrypt(bytes.as_slice()).unwrap();
        reader.read_to_end(&mut Vec::new()).unwrap_err();
    }

    #[test]
    fn a_header_with_countless_stanzas_is_not_parsed() {
        let header = |stanzas| format!("age-encryption.org/v1\n{}--- ", "-> a\n\n".repeat(stanzas));
        check_header(header(700).as_bytes()).unwrap();
        check_header(header(2000).as_bytes()).unwrap_err();
    }

    #[test]
    fn a_line_that_is_no_key_is_named() {
        let error = Readers::from_text("\nage1nonsense").err().unwrap();
        assert_eq!(
            error.to_string(),
            "its line 2 is no public key of age or SSH"
        );
        assert!(matches!(
            Readers::from_text("# none").err(),
            Some(EncryptionError::NoRecipient)
        ));
    }
}

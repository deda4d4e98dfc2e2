//! Checks who signed a file with `ssh-keygen -Y sign -n NAMESPACE`, against a list in the format of OpenSSH's allowed signers
//! (`ssh-keygen(1)`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256, Sha512};

use crate::pki::crypto;
use crate::pki::file_signature::{key_fingerprint, put, take};
use crate::pki::pem;
use crate::pki::tlv;

/// Why a signature approves nothing.
#[derive(Debug, thiserror::Error)]
pub enum ApprovalError {
    #[error("line {line} of the allowed signers {why}")]
    List { line: usize, why: String },
    #[error("it is not a signature of `ssh-keygen -Y sign -n {0}`")]
    Malformed(String),
    #[error("its signer, {0}, is not among the allowed signers")]
    Stranger(String),
    #[error("its signature was made for other content")]
    Wrong,
}

struct AllowedSigner<'a> {
    /// The names in the first field.
    who: &'a str,
    key: Vec<u8>,
}

/// A signature in OpenSSH's format (`PROTOCOL.sshsig`).
struct Signature<'a> {
    key: &'a [u8],
    /// The name of the hash of the message.
    hash: &'a [u8],
    algorithm: &'a [u8],
    bytes: &'a [u8],
}

/// Returns the name and the fingerprint of the allowed signer who signed `message` for this purpose.
pub fn approver(
    namespace: &str,
    list: &str,
    message: &[u8],
    armored: &[u8],
) -> Result<String, ApprovalError> {
    let malformed = || ApprovalError::Malformed(namespace.to_owned());
    let allowed = allowed_signers(list, namespace)?;
    let blocks = pem::blocks(armored).map_err(|_| malformed())?;
    let block = blocks.iter().find(|block| block.tag == "SSH SIGNATURE");
    let signature = block.and_then(|block| read(&block.der, namespace));
    let signature = signature.ok_or_else(malformed)?;
    let fingerprint = key_fingerprint(signature.key);
    let Some(signer) = allowed.iter().find(|signer| signer.key == signature.key) else {
        return Err(ApprovalError::Stranger(fingerprint));
    };
    match holds(&signature, namespace, message) {
        Some(true) => Ok(format!("{} {fingerprint}", signer.who)),
        Some(false) => Err(ApprovalError::Wrong),
        None => Err(malformed()),
    }
}

fn allowed_signers<'a>(
    list: &'a str,
    namespace: &str,
) -> Result<Vec<AllowedSigner<'a>>, ApprovalError> {
    let mut signers = Vec::new();
    for (index, line) in list.lines().enumerate() {
        let line = line.trim();
        // `ssh-keygen -l` would show the key in another file, whose name ends in `.pub`.
        if line.contains("PRIVATE KEY") {
            return Err(ApprovalError::List {
                line: index + 1,
                why: "names a private key".to_owned(),
            });
        }
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let signer = allowed_signer(line, namespace).map_err(|why| ApprovalError::List {
            line: index + 1,
            why,
        })?;
        signers.extend(signer);
    }
    Ok(signers)
}

/// `None` if the key may only sign for other purposes. An unknown option may restrict the key, so it is an error.
fn allowed_signer<'a>(line: &'a str, namespace: &str) -> Result<Option<AllowedSigner<'a>>, String> {
    // As OpenSSH does. With other blanks, it would show the fingerprint of another key than the one that is found here.
    let mut fields = line.split([' ', '\t']).filter(|field| !field.is_empty());
    let who = fields.next().unwrap_or_default();
    if who.matches('"').count() % 2 == 1 || who.contains('\\') {
        return Err("has a name with a blank or a backslash".to_owned());
    }
    // Other signs can look like the `#` of a comment, or hide before one.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "\"*_".contains(c);
    if !who.starts_with(is_plain) || who.contains('#') {
        return Err("has a name that could be taken for a comment".to_owned());
    }
    let mut field = fields.next().unwrap_or_default();
    let is_type = |field: &str| {
        ["ssh-", "ecdsa-", "sk-"]
            .iter()
            .any(|t| field.starts_with(t))
    };
    let mut is_for_us = true;
    if !is_type(field) {
        let purposes = field.strip_prefix("namespaces=\"");
        let purposes = purposes.and_then(|purposes| purposes.strip_suffix('"'));
        // A quotation mark ends the option, and another one follows. `!` excludes a purpose.
        let purposes = purposes.filter(|purposes| !purposes.contains(['"', '!']));
        let purposes = purposes.ok_or_else(|| format!("has the unknown option `{field}`"))?;
        is_for_us = purposes
            .split(',')
            .any(|name| [namespace, "*"].contains(&name));
        field = fields.next().unwrap_or_default();
    }
    // `ssh-keygen -l` shows the fingerprint of the key in it.
    if field.ends_with("-cert-v01@openssh.com") {
        return Err("has a certificate instead of a public key".to_owned());
    }
    let key = fields.next().and_then(|key| STANDARD.decode(key).ok());
    match key {
        Some(key) if take(&mut key.as_slice()) == Some(field.as_bytes()) => {
            Ok(is_for_us.then_some(AllowedSigner { who, key }))
        },
        _ => Err("has no public key".to_owned()),
    }
}

fn read<'a>(blob: &'a [u8], purpose: &str) -> Option<Signature<'a>> {
    let mut rest = blob.strip_prefix(b"SSHSIG\0\0\0\x01")?;
    let key = take(&mut rest)?;
    let namespace = take(&mut rest)?;
    let _reserved = take(&mut rest)?;
    let hash = take(&mut rest)?;
    let mut signature = take(&mut rest)?;
    let algorithm = take(&mut signature)?;
    let bytes = take(&mut signature)?;
    let is_whole = rest.is_empty() && signature.is_empty() && namespace == purpose.as_bytes();
    is_whole.then_some(Signature {
        key,
        hash,
        algorithm,
        bytes,
    })
}

/// Whether the signature is one of `message`; `None` if its algorithm is unknown.
fn holds(signature: &Signature, namespace: &str, message: &[u8]) -> Option<bool> {
    let digest = match signature.hash {
        b"sha256" => Sha256::digest(message).to_vec(),
        b"sha512" => Sha512::digest(message).to_vec(),
        _ => return None,
    };
    let mut signed = b"SSHSIG".to_vec();
    for part in [namespace.as_bytes(), b"", signature.hash, &digest] {
        put(&mut signed, part);
    }
    let mut key = signature.key;
    let kind = take(&mut key)?;
    let (public, bytes) = match kind {
        b"ssh-ed25519" => (take(&mut key)?.to_vec(), signature.bytes.to_vec()),
        // An integer of SSH has the same bytes as one of DER.
        b"ssh-rsa" => {
            let (exponent, modulus) = (take(&mut key)?, take(&mut key)?);
            (integers(modulus, exponent), signature.bytes.to_vec())
        },
        _ => {
            let _curve = take(&mut key)?;
            let mut pair = signature.bytes;
            let (r, s) = (take(&mut pair)?, take(&mut pair)?);
            (take(&mut key)?.to_vec(), integers(r, s))
        },
    };
    let is_fitting = kind == signature.algorithm || kind == b"ssh-rsa";
    (is_fitting && key.is_empty())
        .then(|| crypto::verify_ssh(signature.algorithm, &public, &signed, &bytes))?
}

fn integers(first: &[u8], second: &[u8]) -> Vec<u8> {
    let integer = |value| tlv::wrap(0x02, &[value]);
    tlv::wrap(tlv::SEQUENCE, &[&integer(first), &integer(second)])
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::process::Command;

    use super::*;

    const MESSAGE: &[u8] = b"{ \"plan\": 1 }\n";

    fn run(directory: &Path, words: &[&str]) {
        let output = Command::new("ssh-keygen")
            .args(words)
            .current_dir(directory)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    /// A signature of [`MESSAGE`] and the line of its signer.
    fn signed(kind: &[&str], namespace: &str) -> (Vec<u8>, String) {
        let directory = tempfile::tempdir().unwrap();
        let at = directory.path();
        run(at, &[&["-q", "-N", "", "-f", "key", "-t"], kind].concat());
        fs::write(at.join("plan.json"), MESSAGE).unwrap();
        run(
            at,
            &["-Y", "sign", "-f", "key", "-n", namespace, "plan.json"],
        );
        let public = fs::read_to_string(at.join("key.pub")).unwrap();
        (fs::read(at.join("plan.json.sig")).unwrap(), public)
    }

    #[test]
    fn takes_signatures_of_ssh_keygen_with_every_kind_of_key() {
        let kinds: [&[&str]; 5] = [
            &["ed25519"],
            &["rsa", "-b", "2048"],
            &["ecdsa", "-b", "256"],
            &["ecdsa", "-b", "384"],
            &["ecdsa", "-b", "521"],
        ];
        for kind in kinds {
            let (signature, public) = signed(kind, "rescue-kit");
            let list = format!("# second pair of eyes\nmay@example.org {public}");
            let signer = |message: &[u8]| approver("rescue-kit", &list, message, &signature);
            let name = signer(MESSAGE).unwrap();
            assert!(name.starts_with("may@example.org SHA256:"), "{name}");
            let other = signer(b"{ \"plan\": 2 }\n");
            assert!(matches!(other, Err(ApprovalError::Wrong)), "{kind:?}");
        }
    }

    /// `ssh-keygen -l` shows the fingerprint of the last key in such a line.
    #[test]
    fn a_line_does_not_hide_another_key() {
        let (signature, evil) = signed(&["ed25519"], "rescue-kit");
        let (_, known) = signed(&["ed25519"], "rescue-kit");
        let evil = evil.split(' ').nth(1).unwrap();
        let blanks = ['\u{b}', '\u{c}', '\u{a0}', '\u{2028}']
            .map(|blank| format!("may ssh-ed25519{blank}{evil} {known}"));
        let others = [
            format!("\"may ssh-ed25519 {evil} x\" {known}"),
            format!("may ssh-rsa {evil}"),
            format!("\u{ff03} ssh-ed25519 {evil}"),
        ];
        for list in blanks.into_iter().chain(others) {
            let error = approver("rescue-kit", &list, MESSAGE, &signature).unwrap_err();
            assert!(matches!(error, ApprovalError::List { .. }), "{error:?}");
        }
    }

    #[test]
    fn a_certificate_is_no_signer() {
        let kind = "ssh-ed25519-cert-v01@openssh.com";
        let key = STANDARD.encode([&[0, 0, 0, 32], kind.as_bytes()].concat());
        assert!(allowed_signers(&format!("may {kind} {key}"), "rescue-kit").is_err());
    }

    #[test]
    fn refuses_strangers_other_purposes_and_unknown_options() {
        let (signature, public) = signed(&["ed25519"], "rescue-kit");
        let (for_git, _) = signed(&["ed25519"], "git");
        let (_, other) = signed(&["ed25519"], "rescue-kit");
        let with = |list: &str, signature: &[u8]| {
            approver("rescue-kit", list, MESSAGE, signature).unwrap_err()
        };
        let line = |options: &str| format!("may {options} {public}");
        assert!(matches!(with("", &signature), ApprovalError::Stranger(_)));
        let stranger = with(&format!("joe {other}"), &signature);
        assert!(matches!(stranger, ApprovalError::Stranger(_)));
        let for_files = with(&line("namespaces=\"file,git\""), &signature);
        assert!(matches!(for_files, ApprovalError::Stranger(_)));
        approver(
            "rescue-kit",
            &line("namespaces=\"rescue-kit\""),
            MESSAGE,
            &signature,
        )
        .unwrap();
        for more in [
            "namespaces=\"rescue-kit,git\",valid-before=\"20200101\"",
            "namespaces=\"!rescue-kit,*\"",
        ] {
            let refused = with(&line(more), &signature);
            assert!(matches!(refused, ApprovalError::List { .. }), "{more}");
        }
        let text = with(&line("cert-authority"), &signature).to_string();
        assert_eq!(
            text,
            "line 1 of the allowed signers has the unknown option `cert-authority`"
        );
        assert!(matches!(
            with(&line(""), &for_git),
            ApprovalError::Malformed(_)
        ));
        assert!(matches!(
            with(&line(""), b"no"),
            ApprovalError::Malformed(_)
        ));
    }
}

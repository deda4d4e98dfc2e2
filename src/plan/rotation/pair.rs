//! Plans the rotation of the key pair that signs and verifies service account tokens.

use crate::diagnose::finding::{Code, Finding, Severity};
use crate::node::inventory::{KeyChange, KeyPairState, PublicKey};
use crate::pki::digest::Digest;
use crate::pki::name::Shown as _;
use crate::plan::rotation::{DROPPED_KEY, NewPair, OTHER_KEY, Phase, RotationChange, replacement};
use crate::plan::step::{Slot, Source};

/// Plans one phase for one key pair; changes nothing if the phase is already complete.
///
/// # Errors
///
/// A finding that says why the phase cannot begin on this node.
pub(in crate::plan) fn turn(
    pair: &KeyPairState,
    new: Option<&NewPair>,
    phase: Phase,
    former_keys: &[Digest],
) -> Result<RotationChange, Finding> {
    let refuse = |text: &str, hint: &str| Err(refusal(pair, text, hint));
    if pair.public_keys.is_empty() {
        let hint = "give the API server a file of public keys: --service-account-key-file";
        return refuse("has no file of public keys in PEM", hint);
    }
    if pair.pairs() != Some(true) {
        return refuse(
            "has a public key that does not match its private key",
            "rescue-kit inspect",
        );
    }
    let signing = pair.private.present().map(|key| key.public);
    let own = |key: &&PublicKey| signing == Some(key.digest);
    let new_key = new.map(|new| new.public.digest).or(pair.new_key);
    let is_known = |new: &NewPair| {
        pair.public_keys
            .iter()
            .any(|key| key.digest == new.public.digest)
    };
    match (phase, new) {
        (Phase::Trust, Some(new)) if is_known(new) => Ok(RotationChange::default()),
        (Phase::Trust, Some(new)) if former_keys.contains(&new.public.digest) => {
            refuse(DROPPED_KEY.0, DROPPED_KEY.1)
        },
        (Phase::Trust, Some(new)) => {
            let keys = pair.public_keys.iter().chain([&new.public]);
            Ok(trusting(pair, keys, "verifies with both keys"))
        },
        (Phase::Sign | Phase::Drop, Some(new)) if !is_known(new) => refuse(
            "cannot be replaced yet, because the API server does not trust the new key",
            "on every control plane first: rescue-kit sa rotate trust --from DIR",
        ),
        (Phase::Sign | Phase::Drop, _) if pair.new_key.is_some() && pair.new_key != new_key => {
            refuse(OTHER_KEY.0, OTHER_KEY.1)
        },
        (Phase::Sign, Some(new)) if own(&&new.public) => Ok(RotationChange::default()),
        (Phase::Sign, Some(new)) => {
            let Some(private) = &new.private else {
                return refuse(
                    "cannot be replaced, because the new private key is missing",
                    "--from DIR",
                );
            };
            let others = pair.public_keys.iter();
            let others = others.filter(|key| key.digest != new.public.digest);
            let keys = std::iter::once(&new.public).chain(others);
            let carried = Source::Carried(private.clone());
            let part = (Slot::Key, carried);
            let signs = replacement(&pair.private_path, part, 0o600, "the new key signs");
            let mut change = trusting(pair, keys, "verifies with both keys");
            change.replacements.insert(0, (pair.id.clone(), signs));
            Ok(change)
        },
        (Phase::Drop, _) if pair.public_keys.len() == 1 => Ok(RotationChange::default()),
        (Phase::Drop, _) if new_key.is_none() => refuse(
            "has several public keys, and no run of this node says which is the new one",
            &format!(
                "name a directory that has it as {}.pub: --from DIR",
                pair.id
            ),
        ),
        (Phase::Drop, _) if new_key != signing => refuse(
            "still signs with the former key",
            "if the new key may have leaked, abandon the rotation: rescue-kit rollback; otherwise on every control plane first: rescue-kit sa rotate sign --from DIR",
        ),
        (Phase::Drop, _) => {
            let keys = pair.public_keys.iter().filter(own);
            Ok(trusting(
                pair,
                keys,
                "tokens of the former key become invalid",
            ))
        },
        (Phase::Trust | Phase::Sign, None) => refuse(
            "needs a new key pair",
            "name the directory of the new pair: --from DIR",
        ),
    }
}

/// Replaces the file of public keys.
fn trusting<'a>(
    pair: &KeyPairState,
    keys: impl Iterator<Item = &'a PublicKey>,
    why: &'static str,
) -> RotationChange {
    let (pem, after) = keys.map(|key| (key.pem.as_str(), key.digest)).unzip();
    let file = replacement(
        &pair.public_path,
        (Slot::Whole, Source::Text(pem)),
        0o600,
        why,
    );
    RotationChange {
        replacements: vec![(pair.id.clone(), file)],
        keys: KeyChange {
            before: pair.trusted_keys(),
            after,
            ..KeyChange::default()
        },
        ..RotationChange::default()
    }
}

fn refusal(pair: &KeyPairState, text: &str, hint: &str) -> Finding {
    Finding {
        code: Code::Rotation,
        severity: Severity::Critical,
        subject: pair.id.clone(),
        text: format!("key pair {} ({}) {text}", pair.id, pair.public_path.shown()),
        remedy: hint.to_owned().into(),
    }
}

//! Signs a `ServiceAccount` token on this node, with the cluster's key for tokens.
//!
//! The key can sign a token for any `ServiceAccount`. No object in the cluster records such a token, and the API server's log
//! shows the `ServiceAccount` as the user. So minting is the last resort and needs its own flag. The API server accepts the
//! token while the `ServiceAccount` exists with the same uid, the issuer is one of `--service-account-issuer`, and an audience
//! is one of `--api-audiences` (`kubernetes/pkg/serviceaccount/{jwt,claims}.go`).

use crate::host::etcd::EtcdError;
use crate::host::kube::stored_uid;
use crate::node::inventory::Inventory;
use crate::node::kubeconfig::KUBECTL;
use crate::node::location::{Blob, Observed, Place};
use crate::observe::clients::{Access, with_causes};
use crate::ops::access::granting::check_validity;
use crate::ops::access::kubeconfigs::TIMEOUT;
use crate::ops::failure::AccessError;
use crate::ops::target::Target;
use crate::pki::crypto::{self, Signer};
use crate::pki::digest::hex;
use crate::pki::key::PrivateKey;
use crate::pki::name::Shown as _;
use crate::pki::token::{self, Draft, Token};

/// The shortest validity of a minted token, in seconds. The API server's minimum does not apply to it.
const SHORTEST: i64 = 60;

/// Explains minting to the operator before the tool asks for consent.
pub const EXPLANATION: &str = "\
This node does not have the CA's key, and no kubeconfig has the rights for this. The last resort is a token that this tool signs \
with the cluster's key for tokens (sa.key). That key can sign a token for any ServiceAccount. The risks: nothing in the cluster \
records such a token, its requests look like those of the ServiceAccount, and only deleting the ServiceAccount revokes it before \
it expires. So the tool signs a token only for an existing ServiceAccount that you name, for an hour at most, and records it in \
the audit and in this node's ledger. Use the token only to create access that can be revoked: --with KUBECONFIG.";

/// Signs a token for an existing `ServiceAccount`; nothing in the cluster changes.
pub(super) fn mint(
    target: &Target,
    access: &Access,
    (namespace, name, uid): (&str, &str, Option<&str>),
    seconds: i64,
) -> Result<Token, AccessError> {
    check_validity(seconds, SHORTEST)?;
    let inventory = access.inventory;
    let uid = match uid {
        Some(uid) => uid.to_owned(),
        None => uid_of(access, namespace, name)?,
    };
    let issuers = flags(inventory, "service-account-issuer");
    let issuer = issuers.first().ok_or_else(|| {
        let why = "the API server's flags name no --service-account-issuer";
        AccessError::refused(why, "rescue-kit profile detect")
    })?;
    let audiences: Vec<String> = flags(inventory, "api-audiences")
        .iter()
        .flat_map(|list| list.split(','))
        .map(str::to_owned)
        .collect();
    // Without `--api-audiences` the API server uses the issuers as audiences.
    let audiences = if audiences.is_empty() {
        issuers.clone()
    } else {
        audiences
    };
    let signer = token_signer(target, inventory)?;
    let id = random_id()?;
    let draft = Draft {
        account: (namespace, name, &uid),
        issuer,
        audiences: &audiences,
        id: &id,
        not_before: inventory.at,
        not_after: inventory.at.plus(seconds),
    };
    let unusable = || {
        let why = format!(
            "a key of the kind {} cannot sign tokens",
            signer.algorithm()
        );
        AccessError::refused(why, "rescue-kit inspect")
    };
    let algorithm = signer.algorithm();
    let to_sign = draft
        .to_sign(&algorithm, signer.spki())
        .ok_or_else(unusable)?;
    let signature = signer.sign(to_sign.as_bytes());
    let failed =
        |error: crypto::CryptoError| AccessError::refused(error.to_string(), "rescue-kit inspect");
    token::signed(&to_sign, &algorithm, &signature.map_err(failed)?).ok_or_else(unusable)
}

/// Loads the key that signs tokens.
fn token_signer(target: &Target, inventory: &Inventory) -> Result<Signer, AccessError> {
    let refused = |why: String| AccessError::refused(why, "on a node that has it");
    let pair = inventory.key_pairs.first();
    let path = &pair
        .ok_or_else(|| refused("the profile names no key for tokens".to_owned()))?
        .private_path;
    let name = path.shown();
    let pem = match target.disk.read(&Place::File(path.clone()))? {
        Observed::Present((_, Blob::File(pem))) => pem,
        Observed::Unknown(why) => return Err(refused(format!("{name} {why}"))),
        _ => return Err(refused(format!("{name} does not exist"))),
    };
    let key = PrivateKey::from_pem(&pem).map_err(|e| refused(format!("{name} {e}")))?;
    Signer::load(&key).map_err(|e| refused(format!("{name}: {e}")))
}

/// Reads the uid of a `ServiceAccount` from etcd, because there is no credential for the API server.
fn uid_of(access: &Access, namespace: &str, name: &str) -> Result<String, AccessError> {
    let hint = format!(
        "name it: --uid UID ({KUBECTL} get serviceaccount NAME -o jsonpath={{.metadata.uid}})"
    );
    let refused = |why: String| AccessError::refused(why, hint.as_str());
    let prefix = flags(access.inventory, "etcd-prefix").pop();
    let prefix = prefix.unwrap_or_else(|| "/registry".to_owned());
    let key = format!(
        "{}/serviceaccounts/{namespace}/{name}",
        prefix.trim_end_matches('/')
    );
    let etcd = access.etcd(TIMEOUT);
    let etcd = etcd.map_err(|why| refused(format!("etcd cannot be asked for the uid: {why}")))?;
    let failed = |error: EtcdError| refused(with_causes(&error));
    let stored = etcd.value(&key).map_err(failed)?;
    let stored =
        stored.ok_or_else(|| refused(format!("there is no ServiceAccount {namespace}/{name}")))?;
    stored_uid(&stored).ok_or_else(|| refused(format!("etcd's {key} has no uid")))
}

fn flags(inventory: &Inventory, name: &str) -> Vec<String> {
    let all = inventory.facts.all(&format!("flag:kube-apiserver:{name}"));
    all.iter().map(|fact| fact.value.clone()).collect()
}

/// A random UUID (RFC 9562, version 4), the format of Kubernetes' token ids.
fn random_id() -> Result<String, AccessError> {
    let mut bytes = [0u8; 16];
    crypto::random(&mut bytes).map_err(|error| AccessError::Rescue(error.into()))?;
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let parts = [
        &bytes[..4],
        &bytes[4..6],
        &bytes[6..8],
        &bytes[8..10],
        &bytes[10..],
    ];
    Ok(parts.map(hex).join("-"))
}

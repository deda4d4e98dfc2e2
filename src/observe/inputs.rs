//! Finds the files that flags name in a copied tree, and that their components could not use. On the running node, the components show
//! that themselves.

use std::path::{Path, PathBuf};

use crate::host::fs::StoreError;
use crate::node::facts::{Facts, UNUSABLE};
use crate::node::inventory::{AuthorityState, CredentialState};
use crate::node::location::Observed;
use crate::observe::reader::{Reader, parsed_certs, parsed_key};
use crate::pki::cert::Cert;
use crate::pki::{chain, crypto};

/// Flags that name the CAs which a component trusts, each with a certificate that the component must accept.
const TRUST: [(&str, &str, &str); 5] = [
    ("etcd", "peer-trusted-ca-file", "etcd-peer"),
    ("etcd", "trusted-ca-file", "apiserver-etcd-client"),
    ("kube-apiserver", "client-ca-file", "scheduler.conf"),
    ("kube-apiserver", "etcd-cafile", "etcd-server"),
    (
        "kube-apiserver",
        "requestheader-client-ca-file",
        "front-proxy-client",
    ),
];

/// Adds the files that are missing below `anchor`; a copy need not have other directories. The `known` files have checks of their own.
pub(super) fn missing(
    reader: &Reader,
    anchor: &Path,
    known: &[PathBuf],
    facts: &mut Facts,
) -> Result<(), StoreError> {
    let mut found = Vec::new();
    for (component, flag, fact) in facts.inputs() {
        let path = PathBuf::from(&fact.value);
        let is_list = fact.value.contains(',');
        if path.starts_with(anchor)
            && !is_list
            && !known.contains(&path)
            && !reader.exists(&path)?
        {
            let text = format!(
                "--{flag} of {component} names {}, which is missing",
                fact.value
            );
            found.push((text, fact.why.clone()));
        }
    }
    for (text, why) in found {
        facts.add(UNUSABLE, text, why);
    }
    Ok(())
}

/// Adds the keys that do not fit the certificate with which the controller manager signs. The files of a CA have checks of their own.
pub(super) fn signers(
    reader: &Reader,
    authorities: &[AuthorityState],
    facts: &mut Facts,
) -> Result<(), StoreError> {
    let mut found = Vec::new();
    for (flag, cert, key) in facts.signing_pairs() {
        let own = match authorities.iter().find(|ca| ca.key_path == key) {
            Some(ca) if ca.cert_path == cert || ca.key.present().is_none() => continue,
            Some(ca) => ca.key.clone(),
            None => match reader.glance(key)? {
                Observed::Present((_, text)) => parsed_key(&text),
                _ => continue,
            },
        };
        let Observed::Present((_, certs)) = reader.glance(cert)? else {
            continue;
        };
        let certs = parsed_certs(&certs);
        let first = certs.present().and_then(|all| all.first());
        let public = own.present().map(|own| own.public);
        if first.is_none_or(|first| first.key.can_be_made() && public != Some(first.key_digest())) {
            let (cert, key) = (cert.display(), key.display());
            found.push(format!(
                "--{flag} of kube-controller-manager names {key}, which is not the key of {cert}"
            ));
        }
    }
    for text in found {
        facts.add(UNUSABLE, text, "the flags of kube-controller-manager");
    }
    Ok(())
}

/// Adds the files of trusted CAs with which a component would refuse a certificate of this node.
pub(super) fn other_cas(
    reader: &Reader,
    authorities: &[AuthorityState],
    credentials: &[CredentialState],
    facts: &mut Facts,
) -> Result<(), StoreError> {
    for (component, flag, id) in TRUST {
        let credential = credentials
            .iter()
            .find(|one| one.id == id && one.anchor.is_some());
        let fact = facts.first(&format!("flag:{component}:{flag}")).cloned();
        let Some((credential, fact)) = credential.zip(fact) else {
            continue;
        };
        let path = Path::new(&fact.value);
        let is_own = |ca: &AuthorityState| ca.is(&credential.signer) && ca.cert_path == path;
        if authorities.iter().any(is_own) || !reader.exists(path)? {
            continue;
        }
        if let Observed::Present((_, text)) = reader.glance(path)?
            && !parsed_certs(&text)
                .present()
                .is_some_and(|cas| accepts(cas, credential))
        {
            let text = format!(
                "--{flag} of {component} names {}, which lacks the CA of {id}",
                fact.value
            );
            facts.add(UNUSABLE, text, fact.why);
        }
    }
    Ok(())
}

fn accepts(cas: &[Cert], credential: &CredentialState) -> bool {
    let made_by = |cert: &Cert, ca: &Cert| crypto::verify(cert, ca).is_ok();
    let chain = credential
        .chain
        .present()
        .and_then(|chain| chain.split_first());
    chain.is_some_and(|(leaf, others)| chain::way(leaf, others, cas, &made_by).is_ok())
}

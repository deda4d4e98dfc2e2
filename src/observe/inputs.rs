//! Finds the files that flags name, and that their components could not use. On the running node, the components show most of that
//! themselves.

use std::path::{Path, PathBuf};

use crate::host::fs::StoreError;
use crate::node::facts::{Facts, UNUSABLE, UNUSABLE_SIGNER};
use crate::node::inventory::{AuthorityState, CredentialState};
use crate::node::location::Observed;
use crate::observe::reader::{Reader, parsed_certs, parsed_key};
use crate::observe::{FORM, flaw_of_key};
use crate::pki::cert::Cert;
use crate::pki::name::Shown as _;
use crate::pki::{chain, crypto, pem};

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

/// Adds the pairs of files with which the controller manager cannot sign. It reads them only when it gets its lease, so a running one does
/// not show that. The files of a CA have checks of their own.
pub(super) fn signers(
    reader: &Reader,
    authorities: &[AuthorityState],
    facts: &mut Facts,
) -> Result<(), StoreError> {
    let mut found = Vec::new();
    for (flag, cert, key) in facts.signing_pairs() {
        let (own, flaw) = match authorities.iter().find(|ca| ca.key_path == key) {
            Some(ca) if ca.cert_path == cert || ca.key.present().is_none() => continue,
            Some(ca) => (ca.key.clone(), None),
            None => match reader.glance(key)? {
                Observed::Present((_, text)) => (parsed_key(&text), flaw_of_key(&text)),
                _ => continue,
            },
        };
        let Observed::Present((_, text)) = reader.glance(cert)? else {
            continue;
        };
        let certs = parsed_certs(&text);
        let certs = certs.present().map_or(&[][..], Vec::as_slice);
        let public = own.present().map(|own| own.public);
        let fits = |cert: &Cert| !cert.key.can_be_made() || public == Some(cert.key_digest());
        let is_separate = authorities.iter().all(|ca| ca.cert_path != cert);
        let (cert, key) = (cert.shown(), key.shown());
        let why = match (certs, flaw) {
            (_, Some(flaw)) => format!("which {flaw}"),
            _ if !certs.first().is_some_and(fits) => format!("which is not the key of {cert}"),
            ([_, _, ..], _) if is_separate => format!("but {cert} holds more than one certificate"),
            _ if is_separate && !pem::is_read_by_go(&text) => format!("but {cert} {FORM}"),
            _ => continue,
        };
        found.push(format!(
            "--{flag} of kube-controller-manager names {key}, {why}"
        ));
    }
    for text in found {
        facts.add(
            UNUSABLE_SIGNER,
            text,
            "the flags of kube-controller-manager",
        );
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

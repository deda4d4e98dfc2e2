//! Explains why a CA cannot sign or a file cannot be replaced, and what the operator can do.

use std::path::{Path, PathBuf};

use crate::diagnose::defect::{self, Defect, RenewBefore};
use crate::diagnose::finding::{Code, Finding, Severity};
use crate::diagnose::remedy::{Remedy, copy_ca};
use crate::node::inventory::{AuthorityState, CredentialState, Inventory, Placement, Scope};
use crate::node::location::{Observed, Place};
use crate::node::passwd::AS_USER;
use crate::pki::cert::Cert;
use crate::pki::name::{Shown as _, quoted_path};
use crate::plan::replacement::{Issued, Replacement};
use crate::plan::step::Slot;

/// Returns why a CA cannot sign, as a sentence fragment, and the remedy; `None` if it can.
pub(super) fn why_unable_to_sign(
    authority: &AuthorityState,
    inventory: &Inventory,
) -> Option<(Code, String, Remedy)> {
    let now = inventory.at;
    let about =
        |path: &Path, text: String| format!("CA {} ({}) {text}", authority.id, path.shown());
    let (cert, key) = (&authority.cert_path, &authority.key_path);
    let defects = defect::of_authority(authority, now, RenewBefore::Expired);
    let Some(first) = defects.first() else {
        if is_foreign(authority, inventory) {
            let why = "signed none of this node's certificates: it belongs to another cluster";
            let remedy =
                Remedy::from(format!("put this cluster's own CA back as the owner of its directory ({AS_USER}), and compare its sha256sum"))
                    .or("remove the certificates that this CA did not sign");
            return Some((Code::CaUnusable, about(cert, why.to_owned()), remedy));
        }
        let why = "has its key elsewhere";
        return authority.is_elsewhere().then(|| {
            (
                Code::CaKeyMissing,
                about(cert, why.to_owned()),
                Remedy::RequestCertificates,
            )
        });
    };
    let text = first.text(now);
    let may_get_key = authority.may_get_key(inventory);
    // `cp` would write into the file that is there, to which a copied tree can have a second link.
    let put = "with `install -m 600`, not `cp`, from a copy that only root can read";
    Some(match first {
        Defect::Expired(_) => {
            let remedy = if authority.pairs() == Some(true)
                && authority.cert().is_some_and(Cert::self_issued)
            {
                Remedy::RenewCa
            } else {
                Remedy::BringCa
            };
            (Code::CaExpired, about(cert, text), remedy)
        },
        Defect::KeyMissing if !may_get_key => (
            Code::CaKeyMissing,
            about(key, text),
            Remedy::RequestCertificates,
        ),
        Defect::KeyMismatch | Defect::KeyUnreadable(_) if !may_get_key => (
            Code::CaKeyUnusable,
            about(key, text),
            Remedy::RequestCertificates,
        ),
        Defect::KeyMissing => {
            let remedy = Remedy::RequestCertificates
                .or("only if this node may keep it, bring the CA's key encrypted, and decrypt it there so that only root can read it: umask 077 && age -d -o KEY FILE; afterwards remove it, and its backup: rescue-kit runs prune --keep 0");
            (Code::CaKeyMissing, about(key, text), remedy)
        },
        Defect::KeyMismatch => (
            Code::CaKeyUnusable,
            about(key, text),
            Remedy::from(format!("if this node may keep it, bring the key of this CA encrypted, and put it there {put}")).or(Remedy::RequestCertificates),
        ),
        Defect::KeyUnreadable(_) => (
            Code::CaKeyUnusable,
            about(key, text),
            Remedy::from(format!("if this node may keep it, put the key there, unencrypted, {put}")).or(Remedy::RequestCertificates),
        ),
        Defect::NotYetValid(_) => {
            // With a clock that is right, the CA was made while the clock ran ahead.
            let is_right = inventory.clock.stated.is_some() && inventory.clock.judge(now).is_ok();
            let remedy = if is_right && authority.pairs() == Some(true) {
                Remedy::RenewCa
            } else {
                Remedy::SetClock
            };
            (Code::CaUnusable, about(cert, text), remedy)
        },
        _ => (
            Code::CaUnusable,
            about(cert, text),
            copy_ca(),
        ),
    })
}

/// Whether the CA signed none of the certificates that it should have signed.
fn is_foreign(authority: &AuthorityState, inventory: &Inventory) -> bool {
    let mut leaves = inventory
        .credentials
        .iter()
        .filter(|leaf| leaf.signer == authority.id);
    if authority.is_shared(inventory) {
        // Its key opens all tenants. Each new certificate repeats an old one whose key the tenant has: another would get any name.
        return authority.key.present().is_some_and(|key| {
            !leaves.all(|leaf| leaf.is_signed_by(key.public) && leaf.pairs() == Some(true))
        });
    }
    let mut signed = leaves.filter_map(|leaf| leaf.signed.present()).peekable();
    signed.peek().is_some() && signed.all(|signed| !signed)
}

/// Refuses to write a certificate or its key over the file of a CA or of the key that signs tokens, whatever path leads there.
pub(super) fn taken_file(issued: &Issued, new: &[Replacement]) -> Option<Finding> {
    let (credential, inventory) = (issued.credential, issued.inventory);
    let authorities = inventory.authorities.iter();
    let of_cas = authorities.flat_map(|ca| {
        std::iter::once(&ca.cert_path)
            .chain(std::iter::once(&ca.key_path))
            .chain(&ca.keys)
    });
    // The API server can read the key for tokens from a certificate, which is then renewed with its key.
    let pairs = inventory.key_pairs.iter().filter(|_| issued.writes_key());
    let of_tokens = pairs.flat_map(|pair| [&pair.public_path, &pair.private_path]);
    let taken: Vec<&PathBuf> = of_cas.chain(of_tokens).collect();
    let content = |path: &Path| {
        let version = inventory
            .version(path)
            .filter(|version| !version.is_blank());
        // Secrets have no links, so the same content is a copy.
        let version = version.filter(|_| inventory.scope != Scope::Secrets);
        version.map(|version| version.sha256)
    };
    let is_taken = |path: &&Path| {
        let own = content(path);
        let mut taken = taken.iter();
        taken.any(|other| other.as_path() == *path || (own.is_some() && own == content(other)))
    };
    let mut files = new.iter().filter_map(|new| match &new.at {
        Place::File(path) => Some(path.as_path()),
        Place::Entry(_) => None,
    });
    let path = files.find(is_taken)?;
    Some(Finding {
        code: Code::Mismatch,
        severity: Severity::Critical,
        subject: credential.id.clone(),
        text: format!(
            "{} ({}) has the file of a CA or of the key that signs tokens",
            credential.id,
            path.shown()
        ),
        remedy: Remedy::from("correct that path in its configuration")
            .or(Remedy::Skip(credential.id.clone())),
    })
}

/// Refuses to copy a key that another account may have put in its place. The copy would get the owner of the component.
pub(super) fn planted_key(issued: &Issued, new: &[Replacement]) -> Option<Finding> {
    let own = issued.credential;
    let mut slots = new.iter().flat_map(|new| &new.parts);
    let is_copied = issued.reuses() && slots.any(|(slot, _)| matches!(slot, Slot::Key | Slot::Pem));
    (is_copied && own.key_may_be_planted).then(|| Finding {
        code: Code::ForeignOwner,
        severity: Severity::Critical,
        subject: own.id.clone(),
        text: format!(
            "{} ({}) needs its key written again, but another account may have exchanged that file",
            own.id,
            own.placement.key_path().shown()
        ),
        remedy: Remedy::from(
            "request it again, without --key reuse: rescue-kit csr generate --out DIR",
        )
        .or(Remedy::Skip(own.id.clone())),
    })
}

/// Refuses a certificate that would not fit the key of another credential in the same file.
pub(super) fn other_key(issued: &Issued) -> Option<Finding> {
    let own = issued.credential;
    let public = |one: &CredentialState| one.key.present().map(|key| key.public);
    let is_left_behind = |other: &&CredentialState| {
        other.id != own.id
            && (other.has_other_key || own.has_other_key)
            && (issued.writes_key() || public(other) != public(own))
    };
    let other = issued.inventory.sharing(own).find(is_left_behind)?;
    Some(Finding {
        code: Code::Mismatch,
        severity: Severity::Critical,
        subject: own.id.clone(),
        text: format!(
            "{} ({}) shares its certificate with {}, but not the file of its key",
            own.id,
            own.path().shown(),
            other.id
        ),
        remedy: Remedy::from("give each certificate a file of its own, or both the same key file")
            .or(Remedy::Skip(own.id.clone())),
    })
}

/// Refuses to replace a path that is not a regular file, and a kubeconfig that cannot be parsed.
pub fn unusable_place(credential: &CredentialState, inventory: &Inventory) -> Option<Finding> {
    let kubeconfig = matches!(credential.placement, Placement::Embedded { .. });
    let mut places: Vec<&Path> = vec![credential.path()];
    if let Placement::Pair { key, .. } = &credential.placement {
        places.push(key);
    }
    let pem = matches!(credential.placement, Placement::Pem { .. });
    // The path of a copy names another file on this machine.
    let place = if inventory.scope == Scope::Files {
        "in the copy, "
    } else {
        ""
    };
    let refuse = |path: &Path, why: &str| Finding {
        code: Code::Unreadable,
        severity: Severity::Critical,
        subject: credential.id.clone(),
        text: format!("{} ({}) {why}", credential.id, path.shown()),
        remedy: Remedy::from(format!("{place}mend or move {} away", quoted_path(path)))
            .or(Remedy::Skip(credential.id.clone())),
    };
    let entry = inventory
        .objects
        .get(&Place::Entry(credential.path().clone()));
    if let Some(Observed::Unknown(why)) = entry {
        return Some(refuse(credential.path(), why));
    }
    for path in places {
        match inventory.objects.get(&Place::File(path.to_path_buf())) {
            // A symbolic link without a target is replaced.
            Some(Observed::Unknown(why)) if !pem => return Some(refuse(path, why)),
            Some(Observed::Present(version)) if kubeconfig && version.size > 0 => {
                if let Observed::Unknown(why) = &credential.chain
                    && credential.kubeconfig.is_none()
                {
                    return Some(refuse(path, why));
                }
            },
            _ => {},
        }
    }
    None
}

//! Plans the renewal of CA certificates with their existing keys, and the installation of CA certificates that were renewed
//! elsewhere.
//!
//! A renewed CA certificate differs from the old one only in serial number, validity and signature, so all certificates that
//! the CA issued stay valid. Clients with a copy of the old CA certificate need the new one.

use crate::diagnose::ca_generations::{Generations, Position};
use crate::diagnose::defect::{self, Defect, RenewBefore};
use crate::diagnose::finding::{Code, Finding, Severity};
use crate::diagnose::remedy::copy_ca;
use crate::node::inventory::{AuthorityState, Inventory};
use crate::node::location::{Observed, Place};
use crate::pki::anchor;
use crate::pki::cert::Cert;
use crate::pki::name::Shown as _;
use crate::plan::replacement::Replacement;
use crate::plan::step::{KeyPlan, Origin, Recipe, Slot, Source, Stage};
use crate::plan::{Policy, Renewal};

/// Whether a plan replaces the certificate of a CA.
pub fn renews(authority: &AuthorityState, inventory: &Inventory, policy: &Policy) -> bool {
    policy.selects(&authority.id) && reason(authority, inventory, policy).is_some()
}

/// Why a CA certificate is replaced; `None` if it stays.
pub(super) fn reason(
    authority: &AuthorityState,
    inventory: &Inventory,
    policy: &Policy,
) -> Option<String> {
    let old = authority.cert();
    if let Some(given) = policy.given.get(&authority.id) {
        let is_new = given
            .chain
            .first()
            .is_some_and(|cert| old.is_none_or(|old| cert.der != old.der));
        return is_new.then(|| "was renewed elsewhere (--ca-from)".to_owned());
    }
    match &policy.renewal {
        Renewal::None => None,
        Renewal::Named(ids) => ids
            .iter()
            .any(|id| authority.is(id))
            .then(|| "is renewed on demand".to_owned()),
        Renewal::Due => {
            let ends = defect::validity(old?, inventory.at, policy.renew_before)?;
            Some(ends.text(inventory.at))
        },
    }
}

/// Decides the content of a CA's new certificate.
///
/// # Errors
///
/// A finding that says why the CA cannot be renewed here.
pub(super) fn recipe(
    authority: &AuthorityState,
    inventory: &Inventory,
    policy: &Policy,
) -> Result<Recipe, Finding> {
    let refuse = |text: &str, hint: &str| {
        let path = authority.cert_path.shown();
        Err(Finding {
            code: Code::CaUnusable,
            severity: Severity::Critical,
            subject: authority.id.clone(),
            text: format!("CA {} ({path}) {text}", authority.id),
            remedy: hint.to_owned().into(),
        })
    };
    let Some(old) = authority.cert() else {
        return refuse(
            "is missing or cannot be read, so it cannot be renewed",
            &copy_ca().to_string(),
        );
    };
    let given = policy.given.get(&authority.id).map(|given| &given.chain);
    let new = given.and_then(|chain| chain.first());
    if let Some(new) = new {
        if let Some((text, hint)) = objection(new, old, inventory) {
            return refuse(&text, hint);
        }
    } else if authority.external {
        return refuse(
            "is managed elsewhere",
            "have it renewed there: --ca-from DIR",
        );
    } else if !old.self_issued() {
        let hint =
            "have it renewed by the CA that issued it, and install the result: --ca-from DIR";
        return refuse(
            "is an intermediate CA, which its own key cannot renew",
            hint,
        );
    }
    // The dates say which CA of a rotation is the new one, so the former one must stay the older.
    let is_former =
        Generations::of(authority).is_some_and(|cas| cas.position() == Position::Trusted);
    if is_former
        && old.not_after > inventory.at
        && new.is_some_and(|new| new.not_before > old.not_before)
    {
        return refuse(
            "is being replaced, and would look newer than its successor",
            "finish the rotation first: rescue-kit ca rotate",
        );
    }
    let now = inventory.at.backdated();
    let begins = if is_former {
        old.not_before.min(now)
    } else {
        now
    };
    let wished = policy
        .authority_validity
        .unwrap_or_else(|| old.not_after.since(old.not_before));
    let not_after = new.map_or_else(|| inventory.at.plus(wished), |new| new.not_after);
    // Every certificate below it would stop working then, and other nodes refuse it.
    if old.not_before <= inventory.at && not_after < old.not_after {
        let text = format!(
            "ends at {}, and its renewal would end earlier, at {not_after}",
            old.not_after
        );
        return refuse(&text, "give a longer --ca-validity, or none");
    }
    Ok(Recipe {
        issuer: authority.id.clone(),
        origin: Origin::Old(Box::new(old.clone())),
        given: given.cloned().unwrap_or_default(),
        add: Vec::new(),
        names: Vec::new(),
        key: KeyPlan::Reuse,
        not_before: new.map_or(begins, |new| new.not_before),
        not_after,
        capped: false,
        chain: false,
    })
}

/// Why a certificate from elsewhere must not replace the CA's, and the hint.
fn objection(new: &Cert, old: &Cert, inventory: &Inventory) -> Option<(String, &'static str)> {
    if !anchor::succeeds(new, old) {
        let text = "differs from the supplied certificate in key, name or key identifier";
        return Some((
            text.to_owned(),
            "compare its sha256sum with the original's; a true CA with another key or name needs a rotation: rescue-kit ca rotate",
        ));
    }
    let again = "copy it again: rescue-kit ca export --out DIR";
    // Every old kubeconfig has an earlier certificate of the same CA.
    let earlier = "copy it again: rescue-kit ca export --out DIR; if the installed one is wrong, undo its run: rescue-kit runs list";
    let end = defect::validity(new, inventory.at, RenewBefore::USUAL);
    let (why, hint) = if let Some(why) = new.flaw_as_issuer() {
        (why, again)
    } else if let Some(why) = limit(new, old) {
        (why, "have it renewed again, with the usages of the old one")
    } else if new.not_after < old.not_after {
        (format!("ends earlier, at {}", new.not_after), earlier)
    } else if new.not_after == old.not_after
        && new.not_before < old.not_before
        && old.not_before <= inventory.at
    {
        (
            format!("begins earlier, at {}, and ends no later", new.not_before),
            earlier,
        )
    } else if let Some(Defect::NotYetValid(at)) = end {
        (
            format!("is not valid before {at}"),
            "check the clocks here and where it was made",
        )
    } else if let Some(Defect::Expired(_) | Defect::Expiring(_)) = end {
        // Somebody may have kept the certificate of an earlier renewal.
        (format!("ends soon, at {}", new.not_after), again)
    } else {
        return None;
    };
    Some((format!("got a certificate that {why}"), hint))
}

/// Why Go refuses certificates that `new` signed, although it accepts those of `old`.
fn limit(new: &Cert, old: &Cert) -> Option<String> {
    let is_other = !new.extended_usages.is_empty() && new.extended_usages != old.extended_usages;
    is_other.then(|| format!("may only be used for {}", new.extended_usages.join(", ")))
}

/// Replaces the CA's certificate in its own file and in the copies that flags and kubeconfigs name.
pub(super) fn replacements(authority: &AuthorityState, stage: &Stage) -> Vec<Replacement> {
    let own = std::iter::once(&authority.cert_path);
    // Other CAs stay, except in a file that must have only the one that signs.
    let slot = |path| {
        if authority.crowded.contains(path) {
            Slot::Cert
        } else {
            Slot::Anchor
        }
    };
    own.chain(&authority.copies)
        .map(|path| Replacement {
            at: Place::File(path.clone()),
            parts: vec![(slot(path), Source::Staged(stage.id))],
            mode: 0o644,
            why: "new CA certificate, same key",
        })
        .collect()
}

/// The inventory as it will be after the CAs are renewed. Until a new CA certificate exists, it contains a placeholder: the old
/// certificate with the new dates and one extra byte, so that it matches no trusted certificate.
pub(super) fn projected(inventory: &Inventory, stages: &[Stage]) -> Inventory {
    let mut projected = inventory.clone();
    for stage in stages {
        let mut authorities = projected.authorities.iter_mut();
        let Some(authority) = authorities.find(|known| known.id == stage.credential) else {
            continue;
        };
        let Observed::Present(chain) = &mut authority.chain else {
            continue;
        };
        let made = stage.recipe.given.first().cloned();
        chain[0] = made.unwrap_or_else(|| placeholder(&chain[0], &stage.recipe));
        let chain = authority.chain.clone();
        let mut files = authority.copies.clone();
        files.push(authority.cert_path.clone());
        let kubeconfigs = projected.credentials.iter_mut();
        for kubeconfig in kubeconfigs.filter_map(|credential| credential.kubeconfig.as_mut()) {
            let file = kubeconfig.ca_file.as_ref();
            if file.is_some_and(|file| files.contains(file)) {
                kubeconfig.ca = chain.clone();
            }
        }
    }
    projected
}

fn placeholder(old: &Cert, recipe: &Recipe) -> Cert {
    let mut new = old.clone();
    new.not_before = recipe.not_before;
    new.not_after = recipe.not_after;
    new.der.push(0);
    new
}

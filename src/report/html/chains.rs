//! Renders the CAs as a tree with the leaves that each has signed.

use crate::diagnose::ca_generations::{Generations, is_of};
use crate::diagnose::defect::RenewBefore;
use crate::diagnose::defect::{self, Status};
use crate::node::inventory::{AuthorityState, CredentialState, Inventory};
use crate::pki::cert::Cert;

use super::markup::{Html, list, paragraph};
use super::sections;

/// Renders every CA with its leaves, then the leaves without a known CA.
pub(super) fn chains(inventory: &Inventory) -> Html {
    let authorities = inventory.authorities.iter();
    let trees = authorities.flat_map(|authority| trees(authority, inventory));
    let unknown = inventory.credentials.iter();
    let unknown = unknown.filter(|leaf| leaf.cert().is_some() && leaf.anchor.is_none());
    let unknown: Vec<Html> = unknown.map(|leaf| item(leaf, inventory)).collect();
    let rest = if unknown.is_empty() {
        Html::default()
    } else {
        let about = "Signed by another CA, or by one that cannot be read:";
        Html::join([paragraph(about), list(unknown)])
    };
    Html::join([list(trees.collect()), rest])
}

/// One tree for each trusted CA certificate. During a rotation a CA has two.
fn trees(authority: &AuthorityState, inventory: &Inventory) -> Vec<Html> {
    let Some(Generations { signing, other, .. }) = Generations::of(authority) else {
        return vec![Html::text(format!("{}: cannot be read", authority.id))];
    };
    let all = signing.iter().chain(&other);
    all.map(|cert| tree(authority, cert, inventory)).collect()
}

fn tree(authority: &AuthorityState, cert: &Cert, inventory: &Inventory) -> Html {
    let leaves = inventory.credentials.iter();
    let own = leaves.filter(|leaf| authority.is(&leaf.signer) && is_of(leaf, &[cert]));
    let leaves: Vec<Html> = own.map(|leaf| item(leaf, inventory)).collect();
    let text = format!("{}: {}, until ", authority.id, cert.subject);
    let defects = defect::validity(cert, inventory.at, RenewBefore::USUAL);
    let status = defects.map_or(Status::Ok, |defect| defect.status());
    let named = Html::join([Html::text(text), Html::time(cert.not_after)]);
    Html::join([
        Html::spaced([named, sections::status(status)]),
        list(leaves),
    ])
}

fn item(leaf: &CredentialState, inventory: &Inventory) -> Html {
    let status = defect::status(&defect::of_credential(leaf, inventory, RenewBefore::USUAL));
    let end = leaf.cert().map(|cert| {
        let until = Html::text(", until ");
        Html::join([until, Html::time(cert.not_after)])
    });
    let named = Html::join([Some(Html::text(&leaf.id)), end].into_iter().flatten());
    Html::spaced([named, sections::status(status)])
}

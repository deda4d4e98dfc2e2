//! Plans the phases in which a new CA or key pair replaces the present one. Each phase is one plan for one node.
//!
//! 1. **Trust**: all components trust both.
//! 2. **Sign**: the new CA signs, and reissues the certificates that the former one signed.
//! 3. **Drop**: no component trusts the former one.
//!
//! A phase may begin when the previous one is complete on every node (kubernetes.io,
//! `tasks/tls/manual-rotation-of-ca-certificates`). The new CA already exists, and all nodes get the same one; these plans
//! issue only leaves.

mod pair;
mod signer;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::diagnose::ca_generations::{Generations, Position, is_of, leaves_of_other_cas};
use crate::diagnose::defect::{RenewBefore, other_cas};
use crate::diagnose::finding::{Code, Finding, Severity};
use crate::node::inventory::{
    AuthorityState, CredentialState, DroppedCa, Inventory, KeyChange, Placement, PublicKey,
};
use crate::node::live_state::{CheckKind, Outcome};
use crate::node::location::{Observed, Place};
use crate::node::profile::{Profile, Role};
use crate::pki::anchor;
use crate::pki::cert::Cert;
use crate::pki::digest::Digest;
use crate::pki::name::Shown as _;
use crate::plan::replacement::Replacement;
use crate::plan::restarts::Restarts;
use crate::plan::step::{Remaining, Slot, Source};

pub(super) use pair::turn as pair_turn;
pub(super) use signer::is_own_file;

/// The reason and the hint if a later phase is given another key than `trust`. That may be the former one, which is public.
const OTHER_KEY: (&str, &str) = (
    "got another new key in the phase trust than the one in this directory",
    "name the same directory as then; to abandon the rotation: rescue-kit rollback",
);

/// The hint if `drop` is given other certificates than `trust`.
const OTHER_CERTIFICATE: &str = "one of them was changed: compare both with the original, and name the directory that the phase trust got";

/// The reason and the hint if `trust` is given the key of an earlier rotation, which may have leaked.
const DROPPED_KEY: (&str, &str) = (
    "would trust a key again that this node has dropped",
    "name the directory of the present rotation; to go back to that key, undo the phase drop: rescue-kit runs list",
);

/// What to rotate, and the phase.
#[derive(Clone, Debug)]
pub struct Rotation {
    pub phase: Phase,
    /// The new CAs, by the ids of the old ones. Without a new CA, [`Generations::position`] says which one is new.
    pub authorities: BTreeMap<String, Option<Successor>>,
    /// The new key pairs, by the ids of the old ones. Without one, the pair whose private key is installed counts as the new
    /// one.
    pub pairs: BTreeMap<String, Option<NewPair>>,
    /// Let the new CA sign even if copies in API objects do not contain it yet.
    pub despite_copies: bool,
    /// The operator says that this node had the key of a CA, and may get the new one at once.
    pub key_is_lost: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Phase {
    /// Trust both.
    Trust,
    /// Sign with the new one.
    Sign,
    /// Trust only the new one.
    Drop,
}

/// A new CA.
#[derive(Clone, Debug)]
pub struct Successor {
    /// Its certificate, then its issuers' certificates.
    pub chain: Vec<Cert>,
    /// The path of its key on this host; `None` if the key is elsewhere.
    pub key: Option<PathBuf>,
}

/// A new key pair.
#[derive(Clone, Debug)]
pub struct NewPair {
    pub public: PublicKey,
    /// The path of its private key on this host, if it is here.
    pub private: Option<PathBuf>,
}

/// What a phase changes for one CA or key pair on this node.
#[derive(Default)]
pub(super) struct RotationChange {
    /// The replacements, each with the id of its credential.
    pub(super) replacements: Vec<(String, Replacement)>,
    /// The new content of the CA's file.
    pub(super) chain: Vec<Cert>,
    pub(super) keys: KeyChange,
}

impl Rotation {
    /// Whether the former CAs must leave the API, also if an earlier run has taken them out of the files.
    pub fn drops_copies(&self) -> bool {
        self.phase == Phase::Drop && !self.authorities.is_empty() && !self.despite_copies
    }

    fn drops(&self, ca: &AuthorityState) -> bool {
        self.phase == Phase::Drop && self.authorities.contains_key(&ca.id)
    }

    /// Whether to reissue a leaf because the former CA signed it.
    pub(super) fn reissues(&self, leaf: &CredentialState, inventory: &Inventory) -> bool {
        let authority = inventory.authority(&leaf.signer);
        let successor = authority.and_then(|authority| self.authorities.get(&authority.id));
        let (Phase::Sign, Some(Some(successor))) = (self.phase, successor) else {
            return false;
        };
        let is_here = leaf.cert().is_some() && !leaf.external;
        is_here && !is_of(leaf, &[&successor.chain[0]])
    }
}

/// Plans one phase for one CA; changes nothing if the phase is already complete.
///
/// # Errors
///
/// A finding that says why the phase cannot begin on this node.
pub(super) fn turn(
    authority: &AuthorityState,
    successor: Option<&Successor>,
    rotation: &Rotation,
    inventory: &Inventory,
    profile: &Profile,
) -> Result<RotationChange, Finding> {
    let refuse = |text: &str, hint: &str| Err(refusal(authority, text, hint));
    let Some(generations) = Generations::of(authority) else {
        return refuse("cannot be read", "restore it from a backup");
    };
    if inventory
        .key_pairs
        .iter()
        .any(|pair| pair.public_path == authority.cert_path)
    {
        return refuse(
            "also verifies the tokens of service accounts",
            "first give the API server a file of public keys: --service-account-key-file",
        );
    }
    if let Some((component, flag, file)) = &authority.token_flag {
        let file = file.shown();
        return refuse(
            &format!("has its key in {file}, which {component} also uses for tokens (--{flag})"),
            "first let all flags that name that file for tokens name a copy of it, and restart their components; after the rotation, replace that copy (`sa rotate`)",
        );
    }
    if let Some((added, given)) = authority.new_key.zip(successor)
        && rotation.phase != Phase::Trust
        && !generations.other.is_empty()
        && added != given.chain[0].key_digest()
    {
        return refuse(OTHER_KEY.0, OTHER_KEY.1);
    }
    let seen = OnNode {
        authority,
        generations,
        inventory,
        profile,
    };
    match (rotation.phase, successor) {
        (Phase::Trust, Some(successor)) => seen.trust(successor, rotation.key_is_lost),
        (Phase::Sign, Some(successor)) => seen.sign(successor, rotation.despite_copies),
        (Phase::Drop, successor) => seen.drop(successor),
        (Phase::Trust | Phase::Sign, None) => refuse(
            "needs a new CA",
            "name the directory of the new CA: --from DIR",
        ),
    }
}

/// Of the intermediate CAs that leave a file in which their issuer stays, the one that ends last.
fn dropped(before: &[Cert], stays: &[Cert]) -> Option<DroppedCa> {
    let is_dropped =
        |cert: &&Cert| !cert.self_issued() && stays.iter().all(|ca| ca.spki != cert.spki);
    let each = before.iter().filter(is_dropped).filter_map(|cert| {
        let issuer = stays.iter().find(|ca| ca.subject == cert.issuer)?;
        Some(DroppedCa {
            issuer: issuer.key_digest(),
            not_after: cert.not_after,
        })
    });
    each.max_by_key(|ca| ca.not_after)
}

/// The CAs that still let in a dropped intermediate CA. A repeated `drop` names them again: the answer of the first may have been lost.
pub(super) fn still_valid(
    rotation: &Rotation,
    keys: &[KeyChange],
    after: &Inventory,
) -> Vec<Remaining> {
    let each = after.authorities.iter().filter_map(|ca| {
        let stays = ca.trusted_keys();
        let now = keys.iter().filter(|change| change.after == stays);
        let earlier = ca.dropped.iter().filter(|_| rotation.drops(ca)).copied();
        let all = now.filter_map(|change| change.dropped).chain(earlier);
        let open = all.filter(|one| stays.contains(&one.issuer) && one.not_after > after.at);
        Some(Remaining {
            consumer: ca.id.clone(),
            command: None,
            why: format!(
                "still lets in whoever has the former key, until {}, because its issuer stays trusted: after a leak, rotate to a CA without that issuer in its file",
                open.map(|one| one.not_after).max()?.date()
            ),
        })
    });
    each.collect()
}

/// The issuers that `drop` keeps on a node which has no record of the phase trust. The former CA may have signed the new one.
pub(super) fn unknown_issuers(rotation: &Rotation, after: &Inventory) -> Vec<Remaining> {
    // A node that has joined again can have the records of earlier rotations.
    let is_recorded = |ca: &AuthorityState| {
        ca.cert().is_some_and(|own| {
            ca.new_key == Some(own.key_digest()) || ca.given.contains(&own.sha256())
        })
    };
    let cas = after.authorities.iter().filter(|ca| rotation.drops(ca));
    let each = cas.filter(|ca| !is_recorded(ca)).filter_map(|ca| {
        let issuers = ca.chain.present()?.iter().skip(1);
        Some(issuers.map(|issuer| Remaining {
            consumer: ca.id.clone(),
            command: None,
            why: format!(
                "still trusts an issuer of its CA, SHA-256 {}, and no run on this node says whether that is the former CA: if it is, repeat drop --from with a file that has only the new CA",
                issuer.sha256()
            ),
        }))
    });
    each.flatten().collect()
}

/// The API server checks a client's certificate only when a request begins, and the client chooses how long its watch lasts.
pub(super) fn open_watches(
    keys: &[KeyChange],
    inventory: &Inventory,
    profile: &Profile,
    restarts: &Restarts,
) -> Option<Remaining> {
    let server = profile.with_role(Role::ApiServer)?;
    let is_dropped = |ca: &&AuthorityState| {
        let stays = ca.trusted_keys();
        let mut changes = keys.iter().filter(|change| change.after == stays);
        server.uses.contains_key(&ca.id) && changes.any(|change| change.removed().next().is_some())
    };
    let ca = inventory.authorities.iter().find(is_dropped)?;
    let goes_on = !restarts.converge.is_empty() && !restarts.starts(&server.id);
    goes_on.then(|| Remaining {
        consumer: ca.id.clone(),
        command: Some("rescue-kit run --restart always".to_owned()),
        why: "watches that clients of the former CA have opened go on until the API server restarts; only after a leak, or to lock a worker out:"
            .to_owned(),
    })
}

/// Updates the inventory to the state after the phase, for the rest of the plan.
pub(super) fn project(inventory: &mut Inventory, id: &str, chain: &[Cert]) {
    let mut authorities = inventory.authorities.iter_mut();
    let Some(authority) = authorities.find(|known| known.id == id) else {
        return;
    };
    if let (Observed::Present(key), Some(signing)) = (&mut authority.key, chain.first()) {
        key.public = signing.key_digest();
    }
    authority.chain = Observed::Present(chain.to_vec());
    let aliases = authority.aliases.clone();
    for credential in &mut inventory.credentials {
        if let Some(kubeconfig) = &mut credential.kubeconfig
            && (credential.signer == id || aliases.contains(&credential.signer))
        {
            kubeconfig.ca = Observed::Present(chain.to_vec());
        }
    }
}

/// A CA as found on this node.
struct OnNode<'a> {
    authority: &'a AuthorityState,
    generations: Generations<'a>,
    inventory: &'a Inventory,
    profile: &'a Profile,
}

impl OnNode<'_> {
    fn trust(&self, successor: &Successor, key_is_lost: bool) -> Result<RotationChange, Finding> {
        self.refuse_unsuitable(successor)?;
        let mut chain: Vec<Cert> = self.held();
        let missing = successor.chain.iter().filter(|cert| !chain.contains(cert));
        let missing: Vec<Cert> = missing.cloned().collect();
        chain.extend(missing);
        // If the former CA's key is lost, only the new CA can sign from now on.
        let rule = self.profile.authority.get(&self.authority.id);
        let old = self.inventory.version(&self.authority.key_path);
        let is_empty =
            old.is_some_and(|old| old.size == 0) && rule.is_some_and(|rule| !rule.external);
        let is_lost =
            self.authority.key == Observed::Absent && !self.authority.external || is_empty;
        let new_key = successor.key.as_ref().filter(|_| is_lost);
        // The files of a worker can look like those of such a control plane.
        if new_key.is_some() && !key_is_lost {
            let hint = "name a directory that has only the .crt files; only for a control plane that lost the key: --key-is-lost";
            return Err(refusal(
                self.authority,
                "has no key on this node, which would get the new one",
                hint,
            ));
        }
        let mut replacements = Vec::new();
        if let Some(key) = new_key {
            chain.sort_by_key(|cert| !successor.chain.contains(cert));
            replacements.extend(self.keys(key, "the new CA's key, because the former one is lost"));
            replacements.extend(signer::replace_certificate(
                self.authority,
                &successor.chain,
                self.inventory,
            ));
        }
        let signing = match new_key {
            Some(_) => successor.chain.first(),
            None => self.generations.signing.first().copied(),
        };
        // Change the signer's file first: it must never contain two certificates.
        replacements.extend(signer::split_file(
            self.authority,
            signing,
            self.inventory,
            self.profile,
        )?);
        replacements.extend(self.anchors(&chain, "trusts both CAs"));
        let mut change = self.done(replacements, chain);
        change.keys.given = successor.chain.iter().map(Cert::sha256).collect();
        Ok(change)
    }

    /// Refuses a certificate that must not be trusted, and one that is not a new CA.
    fn refuse_unsuitable(&self, successor: &Successor) -> Result<(), Finding> {
        let (new, old) = (&successor.chain[0], self.generations.signing[0]);
        let refuse = |text: String, hint: &str| Err(refusal(self.authority, &text, hint));
        if let Some(why) = unsuitable(new, self.inventory) {
            let text = format!("cannot be replaced by {}, which {why}", new.subject);
            return refuse(text, "make one: rescue-kit ca rotate begin --out DIR");
        }
        if let Some(flaw) = successor.chain.iter().find_map(Cert::flaw) {
            let text = format!("cannot be replaced by a file with a certificate that {flaw}");
            return refuse(text, "get that file again from its issuer");
        }
        // `key_digest` leaves out the algorithm, so a known key with another algorithm would be added although it does not count as new.
        let is_disguised = |cert: &Cert| {
            let is_like =
                |own: &Cert| own.key_digest() == cert.key_digest() && own.spki != cert.spki;
            self.held().iter().any(is_like)
        };
        if successor.chain.iter().any(is_disguised) {
            let text = "has a key that the new CA's file has with another algorithm";
            return refuse(text.to_owned(), "get that file again from its issuer");
        }
        if new.spki == old.spki && new.der != old.der {
            let hint = "the same key with another certificate is a renewal: rescue-kit ca renew, or run --ca-from DIR";
            return refuse("has the same key as the new CA".to_owned(), hint);
        }
        let is_dropped = |cert: &Cert| {
            let key = cert.key_digest();
            self.inventory.former_keys.contains(&key)
                && !self.authority.trusted_keys().contains(&key)
        };
        if is_dropped(new) {
            return refuse(DROPPED_KEY.0.to_owned(), DROPPED_KEY.1);
        }
        let hint = "leave the issuers out of the new CA's file";
        if successor.chain.iter().any(is_dropped) {
            return refuse(DROPPED_KEY.0.to_owned(), hint);
        }
        let mut issuers = successor.chain[1..].iter();
        if issuers.any(|cert| cert.spki == old.spki) {
            let text = "would stay trusted for good, because the new CA's file has it as an issuer";
            return refuse(text.to_owned(), hint);
        }
        let is_its = |cert: &&&Cert| successor.chain.contains(**cert);
        let others = &self.generations.other;
        match others.iter().find(|cert| !is_its(cert)) {
            // The new CA signs already, and the other certificate is the former CA's.
            Some(_) if successor.chain.contains(old) => Ok(()),
            Some(third) => {
                let text = format!(
                    "also trusts {}, because another rotation is not complete",
                    third.subject
                );
                // Completing it would leave a leaked key as the only one.
                let hint = if self.generations.position() == Position::Trusted {
                    "if that CA's key may have leaked, undo its phase trust on every node: rescue-kit rollback; otherwise complete that rotation first: rescue-kit ca rotate sign --from DIR"
                } else {
                    "complete that rotation first: rescue-kit ca rotate drop"
                };
                refuse(text, hint)
            },
            None => Ok(()),
        }
    }

    fn sign(&self, successor: &Successor, despite_copies: bool) -> Result<RotationChange, Finding> {
        let key = self.new_signing_key(successor)?;
        if !despite_copies && let Some(why) = self.lacking_copies() {
            let hint = "wait for it, repeat the phase trust, or go on without: --despite-copies";
            return Err(refusal(
                self.authority,
                &format!("cannot be replaced yet: {why}"),
                hint,
            ));
        }
        let new = &successor.chain[0];
        let mut chain = successor.chain.clone();
        chain.extend(
            self.held()
                .into_iter()
                .filter(|cert| !successor.chain.contains(cert)),
        );
        let mut replacements = Vec::new();
        if self.generations.signing[0] != new {
            replacements.extend(self.keys(key, "key of the new CA"));
        }
        replacements.extend(self.files(&chain, "the new CA first: it signs"));
        replacements.extend(signer::replace_certificate(
            self.authority,
            &successor.chain,
            self.inventory,
        ));
        Ok(self.done(replacements, chain))
    }

    /// The new CA's key, if this node already trusts the new CA.
    fn new_signing_key<'s>(&self, successor: &'s Successor) -> Result<&'s PathBuf, Finding> {
        let refuse = |text: &str, hint: &str| Err(refusal(self.authority, text, hint));
        let new = &successor.chain[0];
        let held = self.held();
        if !successor.chain.iter().all(|cert| held.contains(cert)) || !self.kubeconfigs_hold(new) {
            return refuse(
                "cannot be replaced yet: this node does not trust the new CA",
                "on every node first: rescue-kit ca rotate trust --from DIR",
            );
        }
        if self.authority.external {
            return refuse(
                "has its key elsewhere",
                "have the leaves signed by the new CA: rescue-kit csr generate --all --out DIR",
            );
        }
        match &successor.key {
            Some(key) => Ok(key),
            None if !self.authority.signing.is_empty() => refuse(
                "cannot be replaced: the new CA's key is missing, and this control plane always signs",
                "put the new CA's key into that directory, or undo the phase trust: rescue-kit rollback",
            ),
            None => refuse(
                "cannot be replaced: the new CA's key is missing",
                "put the new CA's key into that directory, or have the leaves signed where the key is: rescue-kit csr generate --all",
            ),
        }
    }

    fn drop(&self, successor: Option<&Successor>) -> Result<RotationChange, Finding> {
        let refuse = |text: String, hint: &str| Err(refusal(self.authority, &text, hint));
        if successor.is_some_and(|new| self.has_other_issuers(new)) {
            let text = "got other issuers in the phase trust than this directory has";
            return refuse(text.to_owned(), OTHER_CERTIFICATE);
        }
        if self.generations.other.is_empty() {
            let (own, issuers) = (self.generations.signing[0], &self.generations.signing[1..]);
            if successor.is_some_and(|new| new.chain[0].spki != own.spki) {
                let hint = "begin with the first phase: rescue-kit ca rotate trust --from DIR";
                return refuse(
                    "is still the former one: this node does not trust the new CA".to_owned(),
                    hint,
                );
            }
            // Whoever can change the file can pass the former CA off as an issuer, hide it under another label, or take it out while its
            // server goes on trusting it.
            let is_dropped = |new: &Successor| {
                self.authority.vanished.is_empty()
                    && self.has_text(&self.authority.cert_path, &pem(&self.held()))
                    && issuers
                        .iter()
                        .all(|cert| new.chain.iter().any(|own| own.spki == cert.spki))
            };
            if successor.is_none_or(is_dropped) {
                return Ok(self.distrust_others());
            }
        }
        let stays = self.remaining(successor)?;
        let mut others = leaves_of_other_cas(self.authority, &stays, self.inventory);
        if let Some(leaf) = others.next() {
            let text = format!(
                "is still needed: {} ({}) is of the former CA",
                leaf.id,
                leaf.path().shown()
            );
            let hint = if leaf.external {
                "replace it by hand; or replace its files by copies that only root can change, check it, and repeat the phase sign"
            } else {
                "issue it anew: rescue-kit ca rotate sign --from DIR, or rescue-kit csr generate --all --out DIR"
            };
            return refuse(text, hint);
        }
        let chain: Vec<Cert> = stays.iter().map(|cert| (*cert).clone()).collect();
        let mut replacements = self.anchors(&chain, "the former CA is no longer trusted");
        let signs = stays
            .iter()
            .any(|cert| cert.spki == self.generations.signing[0].spki);
        replacements.extend(if !(signs || self.authority.external) {
            signer::stop_signing(self.authority, &chain, self.inventory, self.profile)?
        } else if chain.len() == 1 {
            signer::join_file(self.authority, self.inventory, self.profile)
        } else {
            // The chain is an intermediate CA and its root, so the signer still needs a file of its own.
            Vec::new()
        });
        let own = replacements
            .first()
            .cloned()
            .filter(|_| !self.authority.vanished.is_empty());
        let mut change = self.done(replacements, chain);
        // The CA's file may be right already. It is written all the same, so that its readers are restarted.
        if let Some(own) = own
            && change
                .replacements
                .iter()
                .all(|(_, new)| new.at != own.1.at)
        {
            change.replacements.push(own);
        }
        change.keys.before.extend(&self.authority.vanished);
        Ok(change)
    }

    /// Takes CAs out of kubeconfigs that are not in the CA's own file.
    fn distrust_others(&self) -> RotationChange {
        let own = self.held();
        let others = self.kubeconfigs().filter_map(|(leaf, trusted)| {
            other_cas(trusted?, &own).next()?;
            let part = (Slot::Trust, Source::Text(pem(&own)));
            let why = "only the node's own CA is trusted";
            let replacement = replacement(kubeconfig(leaf)?, part, 0o600, why);
            Some((leaf.id.clone(), replacement))
        });
        let others = others.collect();
        self.done(others, own)
    }

    /// The certificates that remain trusted.
    fn remaining<'s>(&'s self, successor: Option<&'s Successor>) -> Result<Vec<&'s Cert>, Finding> {
        let refuse = |text: &str, hint: &str| Err(refusal(self.authority, text, hint));
        let Generations { signing, other, .. } = &self.generations;
        let mut held = signing.iter().chain(other);
        match successor {
            Some(new) if held.any(|own| own.spki == new.chain[0].spki) => {
                if self.genuine(&new.chain[0]).is_none() {
                    return refuse(
                        "has another certificate for the new key than this directory",
                        OTHER_CERTIFICATE,
                    );
                }
                return Ok(self.genuine_chain(new));
            },
            None if self.generations.is_uncertain() => {
                return refuse(
                    "has two CAs, and no run on this node says which is the new one",
                    "name the directory with its certificate: rescue-kit ca rotate drop --from DIR",
                );
            },
            None if self.generations.position() == Position::Signing => return Ok(signing.clone()),
            // Without the CA's key on this node, only the leaves show which CA signs.
            None if self.authority.external => return Ok(other.clone()),
            _ => {},
        }
        refuse(
            "still signs with the older of its two CAs",
            "if the new key may have leaked, abandon the rotation: rescue-kit rollback; otherwise let the new one sign first: rescue-kit ca rotate sign --from DIR",
        )
    }

    /// Whether the directory of an unfinished rotation has issuers that the phase trust did not get. They could lead to the former CA.
    fn has_other_issuers(&self, new: &Successor) -> bool {
        let is_other = |cert: &Cert| !self.authority.given.contains(&cert.sha256());
        let is_former = |cert: &Cert| self.authority.old_key == Some(cert.key_digest());
        let is_known = self.authority.new_key.is_some() && !self.authority.given.is_empty();
        let mut issuers = new.chain[1..].iter();
        issuers.any(|cert| is_former(cert) || is_known && is_other(cert))
    }

    /// The new CA and its issuers, as far as the node's own certificates lead. A forged link could lead on to the former CA.
    fn genuine_chain<'s>(&'s self, new: &'s Successor) -> Vec<&'s Cert> {
        let mut chain: Vec<&Cert> = Vec::new();
        for given in &new.chain {
            let Some(own) = self.genuine(given) else {
                break;
            };
            chain.push(own);
            // The former CA can have the name of a root, and sign another certificate for its key.
            if own.self_issued() && own != given {
                break;
            }
        }
        chain
    }

    /// The certificate that stays for one in the directory of `drop`. Anybody can put a public key into a certificate of his own, so
    /// that of the directory counts only if the phase trust got it. The node's may have been renewed since, or forged by etcd's account.
    fn genuine<'s>(&'s self, cert: &'s Cert) -> Option<&'s Cert> {
        let Generations { signing, other, .. } = &self.generations;
        let held = || signing.iter().chain(other).copied();
        let was_given = self.authority.given.contains(&cert.sha256())
            && held().any(|own| own.spki == cert.spki);
        let own = held().find(|own| {
            anchor::succeeds(own, cert) && (!was_given || own.not_after > cert.not_after)
        });
        own.or_else(|| was_given.then_some(cert))
    }

    /// All certificates of the CA's file, the signing one first.
    fn held(&self) -> Vec<Cert> {
        let Generations { signing, other, .. } = &self.generations;
        signing
            .iter()
            .chain(other)
            .map(|cert| (*cert).clone())
            .collect()
    }

    fn kubeconfigs_hold(&self, new: &Cert) -> bool {
        let mut kubeconfigs = self.kubeconfigs();
        kubeconfigs.all(|(_, trusted)| trusted.is_some_and(|trusted| trusted.contains(new)))
    }

    /// The kubeconfigs that embed this CA's certificates, and those certificates.
    fn kubeconfigs(&self) -> impl Iterator<Item = (&CredentialState, Option<&Vec<Cert>>)> {
        let leaves = self.inventory.credentials.iter();
        let leaves = leaves.filter(|leaf| self.authority.is(&leaf.signer) && !leaf.external);
        leaves.filter_map(|leaf| {
            let kubeconfig = leaf.kubeconfig.as_ref()?;
            let embeds = kubeconfig.ca_file.is_none();
            embeds.then(|| (leaf, kubeconfig.ca.present()))
        })
    }

    /// Replaces the trusted certificates in all files and kubeconfigs.
    fn anchors(&self, chain: &[Cert], why: &'static str) -> Vec<(String, Replacement)> {
        let mut all = self.files(chain, why);
        for (leaf, trusted) in self.kubeconfigs() {
            let holds = |trusted: &Vec<Cert>| {
                trusted.len() == chain.len() && chain.iter().all(|cert| trusted.contains(cert))
            };
            if let Some(path) = kubeconfig(leaf)
                && !trusted.is_some_and(holds)
            {
                let part = (Slot::Trust, Source::Text(pem(chain)));
                all.push((leaf.id.clone(), replacement(path, part, 0o600, why)));
            }
        }
        all
    }

    /// Puts the new CA's key into the file of the key and into its copies.
    fn keys(&self, key: &Path, why: &'static str) -> Vec<(String, Replacement)> {
        let files = std::iter::once(&self.authority.key_path).chain(&self.authority.keys);
        let part = (Slot::Key, Source::Carried(key.to_path_buf()));
        files
            .map(|path| self.own(path, part.clone(), 0o600, why))
            .collect()
    }

    /// Replaces the trusted certificates in all files.
    fn files(&self, chain: &[Cert], why: &'static str) -> Vec<(String, Replacement)> {
        let own = std::iter::once(&self.authority.cert_path);
        let files = own.chain(signer::trust_files(self.authority, self.inventory));
        files
            .map(|path| self.own(path, (Slot::Whole, Source::Text(pem(chain))), 0o644, why))
            .collect()
    }

    fn own(
        &self,
        path: &Path,
        part: (Slot, Source),
        mode: u32,
        why: &'static str,
    ) -> (String, Replacement) {
        (
            self.authority.id.clone(),
            replacement(path, part, mode, why),
        )
    }

    /// The copies in API objects that do not contain the new CA, or that could not be checked. A tenant's must not hide the others.
    fn lacking_copies(&self) -> Option<String> {
        let live = self.inventory.live.as_ref()?;
        let checks = live.health.iter();
        let checks = checks.filter(|check| check.kind == CheckKind::Copy);
        let lacking = checks.filter_map(|check| match &check.outcome {
            Outcome::Pass => None,
            Outcome::Fail(why) | Outcome::Unchecked(why) => {
                Some(format!("{} {why}", check.subject))
            },
        });
        lacking.reduce(|all, one| format!("{all}; {one}"))
    }

    fn has_text(&self, path: &Path, text: &str) -> bool {
        let seen = self.inventory.version(path).map(|version| version.sha256);
        seen == Some(Digest::of(text.as_bytes()))
    }

    /// The change, without files that already have the right content.
    fn done(
        &self,
        mut replacements: Vec<(String, Replacement)>,
        chain: Vec<Cert>,
    ) -> RotationChange {
        replacements.retain(|(_, new)| match (&new.at, &new.parts[..]) {
            (Place::File(path), [(Slot::Whole, Source::Text(text))]) => !self.has_text(path, text),
            _ => true,
        });
        let before = self.authority.chain.present();
        RotationChange {
            replacements,
            keys: KeyChange {
                before: self.authority.trusted_keys(),
                after: chain.iter().map(Cert::key_digest).collect(),
                dropped: before.and_then(|before| dropped(before, &chain)),
                ..KeyChange::default()
            },
            chain,
        }
    }
}

fn replacement(path: &Path, part: (Slot, Source), mode: u32, why: &'static str) -> Replacement {
    Replacement::file(path, vec![part], mode, why)
}

fn pem(certs: &[Cert]) -> String {
    certs.iter().map(Cert::to_pem).collect()
}

/// The kubeconfig that contains a leaf or names its files.
fn kubeconfig(leaf: &CredentialState) -> Option<&Path> {
    match &leaf.placement {
        Placement::Delegated { kubeconfig, .. }
        | Placement::Embedded { kubeconfig }
        | Placement::Referenced { kubeconfig, .. } => Some(kubeconfig),
        Placement::Pair { .. } | Placement::Pem { .. } => None,
    }
}

/// Why a certificate must not be trusted as a CA.
fn unsuitable(cert: &Cert, inventory: &Inventory) -> Option<String> {
    if !cert.is_ca {
        return Some("is not a CA certificate".to_owned());
    }
    crate::diagnose::defect::validity(cert, inventory.at, RenewBefore::Expired)
        .map(|defect| defect.text(inventory.at))
}

fn refusal(authority: &AuthorityState, text: &str, hint: &str) -> Finding {
    Finding {
        code: Code::Rotation,
        severity: Severity::Critical,
        subject: authority.id.clone(),
        text: format!(
            "CA {} ({}) {text}",
            authority.id,
            authority.cert_path.shown()
        ),
        remedy: hint.to_owned().into(),
    }
}

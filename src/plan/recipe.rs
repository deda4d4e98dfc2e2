//! Decides the content of a new certificate from the old one, the profile and the policy.
//!
//! Alternative names: those of the node's own old certificate stay. `names_to_add` adds the profile's `san.require`, `--san` and the
//! names in `--template`.

use serde_json::json;

use std::path::Path;

use crate::diagnose::defect;
use crate::diagnose::finding::{Code, Finding, Severity};
use crate::diagnose::remedy::Remedy;
use crate::node::inventory::{
    AuthorityState, Chosen, CredentialState, Inventory, Placement, Scope, WantedName,
};
use crate::node::profile::{Credential, Profile, source};
use crate::node::template;
use crate::pki::cert::Cert;
use crate::pki::cert_template::Template;
use crate::pki::key::{KeyAlgorithm, KeyForm};
use crate::pki::name::{Attribute, quoted};
use crate::pki::name::{Shown as _, quoted_path};
use crate::pki::san::San;
use crate::pki::utc::Utc;
use crate::plan::step::{KeyPlan, Origin, Recipe, Slot, Source, Stage};
use crate::plan::{Given, Policy};

/// The default validity of a leaf in seconds, the same as kubeadm's.
const YEAR: i64 = 365 * Utc::DAY;

/// Decides the content of a credential's new certificate.
///
/// # Errors
///
/// A finding that says which information is missing.
pub fn recipe(
    credential: &CredentialState,
    inventory: &Inventory,
    profile: &Profile,
    policy: &Policy,
) -> Result<Recipe, Finding> {
    let Some(rule) = profile.credential.get(&credential.id) else {
        return Err(refusal(
            credential,
            "is not in the profile",
            "rescue-kit profile show",
        ));
    };
    refuse_choice_of_others(credential, inventory)?;
    if let Some(given) = policy.given.get(&credential.id) {
        return supplied(credential, given);
    }
    let over = policy.templates.get(&credential.id);
    refuse_new_rights(credential, rule, inventory, policy)?;
    let (origin, mut add) = origin(credential, inventory, profile, rule, policy)?;
    add.extend(names_to_add(credential, inventory, policy, over, &origin));
    refuse_chosen_names(credential, inventory, profile, policy, &origin)?;
    let names = every_name(credential, &origin, &add);
    let wished = over
        .and_then(|t| t.expiry)
        .or(policy.validity)
        .unwrap_or(YEAR);
    let early = policy.renew_before.seconds(wished);
    if early >= wished {
        let why = format!(
            "would be due again at once: it would be valid for {}, and is renewed {} before its end",
            defect::span(wished),
            defect::span(early)
        );
        let hint = format!(
            "ask for a longer validity: --validity {}d",
            2 * early / Utc::DAY + 1
        );
        return Err(refusal(credential, &why, &hint));
    }
    let (not_before, not_after, capped) = window(credential, inventory, wished);
    let key = key(credential, inventory, policy, over);
    if let KeyPlan::New { algorithm, .. } = &key
        && !algorithm.can_be_made()
    {
        let why = format!("has a {algorithm} key, and rescue-kit cannot generate one");
        return Err(refusal(
            credential,
            &why,
            "choose another algorithm: --key-algorithm rsa-3072",
        ));
    }
    Ok(Recipe {
        issuer: credential.signer.clone(),
        key,
        origin,
        given: Vec::new(),
        add,
        names,
        not_before,
        not_after,
        capped,
        chain: credential
            .chain
            .present()
            .is_some_and(|chain| chain.len() > 1),
    })
}

/// The recipe for a certificate that another CA has already issued.
fn supplied(credential: &CredentialState, given: &Given) -> Result<Recipe, Finding> {
    let Some(new) = given.chain.first() else {
        return Err(refusal(
            credential,
            "got an answer that contains no certificate",
            "rescue-kit csr install DIR",
        ));
    };
    let old = credential.cert().unwrap_or(new);
    let why = "the certificate that was issued elsewhere";
    Ok(Recipe {
        issuer: credential.signer.clone(),
        origin: Origin::Old(Box::new(old.clone())),
        given: given.chain.clone(),
        add: Vec::new(),
        names: new.sans.iter().map(|san| wanted(san, why)).collect(),
        key: given.key.clone().map_or(KeyPlan::Reuse, KeyPlan::File),
        not_before: new.not_before,
        not_after: new.not_after,
        capped: false,
        chain: given.chain.len() > 1,
    })
}

/// The part that creates a missing or empty kubeconfig.
pub fn blank(
    credential: &CredentialState,
    stage: &Stage,
    inventory: &Inventory,
    profile: &Profile,
) -> Option<(Slot, Source)> {
    let user = match &stage.recipe.origin {
        Origin::New(template) => template.common_name.clone(),
        Origin::Old(cert) => cert.subject.common_name(),
    };
    let server = server(credential, inventory, profile)?;
    Some((
        Slot::Whole,
        Source::Blank {
            user: user.unwrap_or_default(),
            server,
        },
    ))
}

/// Refuses to create a kubeconfig if its server is not known.
pub fn unknown_server(
    credential: &CredentialState,
    inventory: &Inventory,
    profile: &Profile,
) -> Option<Finding> {
    let Placement::Embedded { kubeconfig } = &credential.placement else {
        return None;
    };
    let blank = inventory
        .version(kubeconfig)
        .is_none_or(|version| version.size == 0);
    if !blank || server(credential, inventory, profile).is_some() {
        return None;
    }
    let why = "is missing and cannot be recreated, because no trusted kubeconfig or manifest names the server";
    Some(skippable(refusal(
        credential,
        why,
        "restore it from a backup",
    )))
}

fn server(
    credential: &CredentialState,
    inventory: &Inventory,
    profile: &Profile,
) -> Option<String> {
    let sources = profile
        .credential
        .get(&credential.id)?
        .create
        .server
        .as_ref()?;
    let server = source::first(sources, profile, &inventory.facts)?.value;
    // It comes from another file, whose text must not become further lines of the new one.
    let is_of_url = |c: char| c.is_ascii_alphanumeric() || "-._~:/[]%".contains(c);
    let is_url = server.starts_with("https://") && server.chars().all(is_of_url);
    is_url.then_some(server)
}

/// The names that `--san` adds to this credential: those with its id, and those without id if it is a server certificate.
pub fn asked_names<'a>(
    credential: &'a CredentialState,
    inventory: &Inventory,
    policy: &'a Policy,
) -> impl Iterator<Item = &'a San> + use<'a> {
    // Whoever can write its Secret or its file could put any server's certificate there.
    let is_vouched = inventory.scope != Scope::Secrets && !credential.may_be_planted;
    let serves = !credential.wanted.is_empty()
        || is_vouched && credential.cert().is_some_and(|cert| !cert.sans.is_empty());
    policy.sans.iter().filter_map(move |(id, san)| match id {
        Some(id) => (*id == credential.id).then_some(san),
        None => serves.then_some(san),
    })
}

/// Says which names the new certificate lacks because somebody else may have made the old one.
pub(super) fn lost_names(
    credential: &CredentialState,
    inventory: &Inventory,
    profile: &Profile,
    policy: &Policy,
) -> Option<String> {
    let is_dropped =
        |old: &&Cert| vouched(old, credential, inventory, profile, policy) == Vouched::Nothing;
    let old = credential.cert().filter(is_dropped)?;
    let wanted = credential.wanted.iter().map(|name| &name.san);
    let hosts = policy
        .templates
        .get(&credential.id)
        .into_iter()
        .flat_map(|template| &template.hosts);
    let kept: Vec<&San> = wanted
        .chain(hosts)
        .chain(asked_names(credential, inventory, policy))
        .collect();
    let lost = old
        .sans
        .iter()
        .filter(|name| !kept.iter().any(|kept| kept.covers(name)));
    let lost: Vec<String> = lost.map(ToString::to_string).collect();
    (!lost.is_empty()).then(|| {
        format!(
            "loses names that somebody else may have chosen (--san keeps one): {:.500}",
            lost.join(", ")
        )
    })
}

/// The certificate or template that the new certificate is based on, and the names to keep with a template.
fn origin(
    credential: &CredentialState,
    inventory: &Inventory,
    profile: &Profile,
    rule: &Credential,
    policy: &Policy,
) -> Result<(Origin, Vec<WantedName>), Finding> {
    let over = policy.templates.get(&credential.id);
    let rewrites =
        |t: &Template| t.common_name.is_some() || !t.names.is_empty() || !t.usages.is_empty();
    // A certificate copied from another node contains that node's names, so do not base the new one on it.
    let own = credential
        .cert()
        .filter(|_| defect::foreign_node(credential, inventory).is_none());
    let vouched = match own {
        Some(old) => vouched(old, credential, inventory, profile, policy),
        None => Vouched::Nothing,
    };
    let own = own.filter(|_| vouched != Vouched::Nothing);
    // In a rotation, the former CA has signed it.
    let is_proved = credential.anchor.is_some() && credential.pairs() == Some(true);
    let is_chosen = is_chosen_for_company(credential, policy);
    let keeps_subject =
        !is_chosen && (vouched == Vouched::All || policy.rotation.is_some() && is_proved);
    match (own, over.filter(|t| rewrites(t))) {
        (Some(old), None) if keeps_subject && is_sound(credential, inventory) => {
            Ok((Origin::Old(Box::new(old.clone())), Vec::new()))
        },
        (Some(old), over) => {
            let over = over.cloned().unwrap_or_default();
            let user = old.subject.common_name().filter(|_| keeps_subject);
            let has_user = user.is_some() || over.common_name.is_some();
            let mut base = base_template(credential, inventory, profile, rule, has_user)?;
            if keeps_subject && over.common_name.is_none() && over.names.is_empty() {
                base.common_name = user;
                base.names = groups(&old.subject.organizations());
            } else {
                base.common_name = base.common_name.or(user);
            }
            let readable = old.sans.iter().filter(|san| !san.is_malformed());
            let readable =
                readable.filter(|san| !is_chosen || is_name_of_etcd(san, inventory, profile));
            let kept = readable.map(|san| wanted(san, "the old certificate"));
            Ok((Origin::New(overlay(base, &over)), kept.collect()))
        },
        (None, over) => {
            let known = over.is_some()
                || policy
                    .sans
                    .iter()
                    .any(|(id, _)| id.as_ref() == Some(&credential.id));
            if let Some(missing) = credential.unresolved.first().filter(|_| !known) {
                let why = format!(
                    "is missing and cannot be recreated, because `{missing}` has no value on this node"
                );
                let hint = format!("give its names: --san {}=NAME", credential.id);
                return Err(skippable(refusal(credential, &why, &hint)));
            }
            let has_user = over.is_some_and(|over| over.common_name.is_some());
            let base = base_template(credential, inventory, profile, rule, has_user)?;
            Ok((
                Origin::New(match over {
                    Some(over) => overlay(base, over),
                    None => base,
                }),
                Vec::new(),
            ))
        },
    }
}

/// Whether no credential of this file has a flaw.
fn is_sound(credential: &CredentialState, inventory: &Inventory) -> bool {
    inventory.sharing(credential).all(|one| one.flaw.is_none())
}

/// What of an old certificate may be repeated in one that a CA of this node signs.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Vouched {
    All,
    /// Somebody else may have chosen its user and groups.
    Names,
    Nothing,
}

/// Judges an old certificate by who signed it. Whoever made a copied tree could ask for anything with one of his own.
fn vouched(
    old: &Cert,
    credential: &CredentialState,
    inventory: &Inventory,
    profile: &Profile,
    policy: &Policy,
) -> Vouched {
    let authority = inventory.authority(&credential.signer);
    let key = authority.and_then(|authority| authority.key.present());
    // Everybody can have the certificate of somebody else, but not its key.
    let is_signed = key.is_none_or(|key| {
        credential.anchor == Some(key.public) && credential.pairs() == Some(true)
    });
    // A flawed certificate gets the layout's usages, so a mere server can become a login, and a client a server.
    let is_sound = is_sound(credential, inventory);
    let rules = inventory
        .sharing(credential)
        .filter_map(|one| profile.credential.get(&one.id));
    let mut usages = rules.flat_map(|rule| template::usages(&rule.create.template));
    let gets_usage = !is_sound && usages.any(|usage| usage.is_extended() && !old.allows(*usage));
    let fits = source::is_subject(&old.subject, &credential.id, profile, &inventory.facts);
    // The layout has no subject for a certificate that only a flag names, and that of a mere server logs nobody in.
    let is_server = profile
        .credential
        .get(&credential.id)
        .is_some_and(|rule| rule.signer.is_empty())
        && is_sound
        && old.extended_usages == ["serverAuth"];
    // In the phase sign, `key` is the new one already.
    let former = authority.and_then(|authority| authority.old_key);
    let is_reissued = policy
        .rotation
        .as_ref()
        .is_some_and(|all| all.reissues(credential, inventory))
        && former.is_some_and(|key| credential.is_signed_by(key))
        && credential.pairs() == Some(true)
        && !gets_usage;
    // Where there is no administrator's credential, the names of other servers are worth something.
    let is_limited = inventory.scope == Scope::Files && profile.admin.is_empty() && !is_reissued
        || authority.is_some_and(|ca| ca.is_shared(inventory));
    let is_renewal =
        is_signed && key.is_none_or(|key| credential.is_signed_by(key.public) && !gets_usage);
    if old.is_ca || credential.may_be_planted || is_limited && !is_renewal {
        Vouched::Nothing
    } else if is_signed || fits || is_server {
        Vouched::All
    } else {
        Vouched::Names
    }
}

/// Whether an optional Secret lacks proof that it had this credential. Whoever added that Secret, or can read
/// it, would get the rights that the layout gives to it.
pub(super) fn gives_new_rights(credential: &CredentialState, inventory: &Inventory) -> bool {
    // An intermediate CA may be expired or limited, and still sign anything.
    let is_renewal = credential.anchor.is_some()
        && credential.intermediates.is_empty()
        && credential.pairs() == Some(true)
        && !credential.may_be_planted;
    inventory.scope == Scope::Secrets && credential.optional && !is_renewal
}

/// Refuses to fill such a Secret, unless the operator names the credential and the control plane does not write it itself.
fn refuse_new_rights(
    credential: &CredentialState,
    rule: &Credential,
    inventory: &Inventory,
    policy: &Policy,
) -> Result<(), Finding> {
    let id = &credential.id;
    if !gives_new_rights(credential, inventory) || policy.only.contains(id) && !rule.exported {
        return Ok(());
    }
    let groups = rule.create.o.iter().map(|group| format!(" of {group}"));
    let lack = if credential.intermediates.is_empty() {
        "lacks a certificate of its CA with its key"
    } else {
        "was signed only by an intermediate CA, whose holder may have written it"
    };
    let why = format!(
        "{lack}, so whoever can read its Secret would get new rights{}",
        groups.collect::<String>()
    );
    let remedy = if rule.exported {
        let delete = "delete that Secret, which the control plane writes again when it starts";
        Remedy::from(delete).or(Remedy::Skip(id.clone()))
    } else {
        let alone = format!(
            "afterwards, if all its readers may have them, repeat the command with --only {id}"
        );
        Remedy::Skip(id.clone()).or(alone)
    };
    Err(Finding {
        code: Code::ForeignOwner,
        remedy,
        ..refusal(credential, &why, "")
    })
}

fn refuse_choice_of_others(
    credential: &CredentialState,
    inventory: &Inventory,
) -> Result<(), Finding> {
    let named = |file: &Path| {
        if file == credential.path() {
            return "that file".to_owned();
        }
        quoted_path(file)
    };
    let mut of_file = inventory.sharing(credential);
    let (why, hint) = match of_file.find_map(|one| one.chosen.as_ref()) {
        None if !would_give_kubeconfig_to_root(credential, inventory) => return Ok(()),
        None => (
            "needs a new key, but another account may have written that file, and its content does not show that it had the former key".to_owned(),
            "replace that file by a copy that only root can change, also by its directories, and check what the copy says",
        ),
        Some(Chosen::Link(file)) => (
            format!(
                "shares its certificate with another credential, and another account can change {}",
                named(file)
            ),
            "give each a file of its own, or replace these files by copies that only root can change, also by their directories",
        ),
        Some(Chosen::Configuration(file)) => (
            format!(
                "would get names, a subject or a CA from {}, which another account can change",
                quoted_path(file)
            ),
            "replace that file by a copy that only root can change, also by its directories, keep it readable for its component, and check what it says",
        ),
        Some(Chosen::Subject(file)) => (
            format!(
                "has another subject than the layout gives it, and another account can change {}",
                named(file)
            ),
            "replace that file by a copy that only root can change, also by its directories, and check that the copy has the component's own certificate",
        ),
        Some(Chosen::Place(place)) => (
            format!(
                "has files in {} that a user may have made to get the new key",
                quoted_path(place)
            ),
            "move these files away, or keep them in a directory that only root can change",
        ),
    };
    Err(Finding {
        code: Code::ForeignOwner,
        ..refusal(credential, &why, hint)
    })
}

/// Whether a kubeconfig would have to be closed to an account that can change it. Its text would then count as root's.
fn would_give_kubeconfig_to_root(credential: &CredentialState, inventory: &Inventory) -> bool {
    let (Placement::Embedded { kubeconfig }, Some(state)) =
        (&credential.placement, &credential.kubeconfig)
    else {
        return false;
    };
    let old = inventory
        .version(kubeconfig)
        .filter(|old| old.size > 0 && inventory.scope != Scope::Secrets);
    old.is_some_and(|old| {
        let is_open = credential.key.present().is_none() && old.meta.mode & 0o044 != 0;
        credential.key_may_be_planted || state.is_changeable && is_open
    })
}

/// Whether a company's CA would repeat what etcd's account could sign for itself with a former CA's key. Subject, names and usages would
/// then count wherever the company's root does.
fn is_chosen_for_company(credential: &CredentialState, policy: &Policy) -> bool {
    let rotation = policy.rotation.as_ref();
    let successor = rotation.and_then(|all| all.authorities.get(&credential.signer)?.as_ref());
    credential.is_changeable && successor.is_some_and(|new| !new.chain[0].self_issued())
}

/// Whether the node or the flags of its components have a name that etcd may need.
fn is_name_of_etcd(san: &San, inventory: &Inventory, profile: &Profile) -> bool {
    const SOURCES: [&str; 10] = [
        "localhost",
        "127.0.0.1",
        "::1",
        "fact:addresses",
        "fact:hostname",
        "fact:node-name",
        "host:flag:kube-apiserver:etcd-servers",
        "host:flag:etcd:initial-advertise-peer-urls",
        "flag:etcd:client-cert-allowed-hostname",
        "flag:etcd:peer-cert-allowed-hostname",
    ];
    let mut known = SOURCES
        .iter()
        .flat_map(|text| source::all(text, profile, &inventory.facts));
    known.any(|fact| San::parse(&fact.value).as_ref() == Some(san))
}

/// Refuses new names that only the configuration in a copied tree asks for, unless the CA is etcd's own. With the name of the API
/// server and the cluster's CA, a machine that has no administrator's credential could stand in for the API server.
fn refuse_chosen_names(
    credential: &CredentialState,
    inventory: &Inventory,
    profile: &Profile,
    policy: &Policy,
    origin: &Origin,
) -> Result<(), Finding> {
    let signs_for_others = inventory.authority(&credential.signer).is_some_and(|ca| {
        let name = ca.cert().and_then(|cert| cert.subject.common_name());
        ca.key.present().is_some() && name.as_deref() != Some("etcd-ca")
    });
    if inventory.scope != Scope::Files || !profile.admin.is_empty() || !signs_for_others {
        return Ok(());
    }
    let mut known: Vec<&San> = asked_names(credential, inventory, policy).collect();
    known.extend(match origin {
        Origin::Old(cert) => &cert.sans,
        Origin::New(template) => &template.hosts,
    });
    let wanted = credential.wanted.iter().map(|name| &name.san);
    let new = wanted.filter(|name| !known.iter().any(|known| known.covers(name)));
    let new: Vec<String> = new.map(ToString::to_string).collect();
    if new.is_empty() {
        return Ok(());
    }
    let why = format!(
        "would get names that only the copied files ask for: {}",
        new.join(", ")
    );
    let flag = |name| format!(" --san {}", quoted(&format!("{}={name}", credential.id)));
    let flags: String = new.iter().map(flag).collect();
    let hint = format!("if all are names of that machine, and of no other:{flags}");
    Err(Finding {
        code: Code::NamesMissing,
        ..refusal(credential, &why, &hint)
    })
}

/// The profile's template, with the common name and groups filled in. `has_user`: the caller knows a common name.
fn base_template(
    credential: &CredentialState,
    inventory: &Inventory,
    profile: &Profile,
    rule: &Credential,
    has_user: bool,
) -> Result<Template, Finding> {
    let text = template::text(&rule.create.template).unwrap_or_default();
    let mut base = Template::parse(text.as_bytes()).map_err(|error| {
        refusal(
            credential,
            &error.to_string(),
            "rescue-kit profile validate",
        )
    })?;
    let users = source::all(&rule.create.cn, profile, &inventory.facts);
    let mut users = users.into_iter().map(|user| user.value);
    base.common_name = users.find(|user| !user.is_empty());
    if base.common_name.is_none() && !has_user {
        return Err(unknown_user(credential, rule));
    }
    for other in inventory.sharing(credential) {
        let Some(rule) = profile.credential.get(&other.id) else {
            continue;
        };
        base.names.extend(groups(&rule.create.o));
        let text = template::text(&rule.create.template).unwrap_or_default();
        let usages = Template::parse(text.as_bytes()).map_or_else(|_| Vec::new(), |t| t.usages);
        for usage in usages {
            if !base.usages.contains(&usage) {
                base.usages.push(usage);
            }
        }
    }
    Ok(base)
}

fn unknown_user(credential: &CredentialState, rule: &Credential) -> Finding {
    if !rule.create.cn.is_empty() {
        let why = "is missing and cannot be recreated, because the node's name is not known";
        let hint = "write the node's name into /etc/hostname of that root";
        return refusal(credential, why, hint);
    }
    let why = "cannot be recreated, because only a certificate with its key tells its user";
    let groups = rule.create.o.iter().map(|group| json!({ "O": group }));
    let template = json!({ "CN": "USER", "names": groups.collect::<Vec<_>>() });
    let id = &credential.id;
    let hint = format!(
        "write {template} into a file, then: rescue-kit csr generate --out DIR --only {id} --template {id}=FILE"
    );
    skippable(refusal(credential, why, &hint))
}

fn groups(organizations: &[String]) -> Vec<(Attribute, String)> {
    organizations
        .iter()
        .map(|o| (Attribute::Organization, o.clone()))
        .collect()
}

/// Replaces the fields of the base that the operator's template sets.
fn overlay(mut base: Template, over: &Template) -> Template {
    if over.common_name.is_some() || !over.names.is_empty() {
        base.common_name.clone_from(&over.common_name);
        base.names.clone_from(&over.names);
    }
    if !over.usages.is_empty() {
        base.usages.clone_from(&over.usages);
    }
    base.hosts.clone_from(&over.hosts);
    base
}

/// The names to add to those of the origin, without duplicates.
fn names_to_add(
    credential: &CredentialState,
    inventory: &Inventory,
    policy: &Policy,
    over: Option<&Template>,
    origin: &Origin,
) -> Vec<WantedName> {
    let present: &[San] = match origin {
        Origin::Old(cert) => &cert.sans,
        Origin::New(template) => &template.hosts,
    };
    let asked = asked_names(credential, inventory, policy).map(|san| wanted(san, "--san"));
    let hosts = over
        .map_or(&[][..], |t| &t.hosts)
        .iter()
        .map(|san| wanted(san, "--template"));
    let mut names: Vec<WantedName> = Vec::new();
    for name in credential.wanted.iter().cloned().chain(asked).chain(hosts) {
        let known = present
            .iter()
            .chain(names.iter().map(|n| &n.san))
            .any(|s| s.covers(&name.san));
        if !known {
            names.push(name);
        }
    }
    names
}

/// All names of the new certificate, each with the reasons for it.
fn every_name(
    credential: &CredentialState,
    origin: &Origin,
    add: &[WantedName],
) -> Vec<WantedName> {
    let (present, kept): (&[San], &str) = match origin {
        Origin::Old(cert) => (&cert.sans, "the old certificate"),
        Origin::New(template) => (&template.hosts, "--template"),
    };
    let asked = |san: &San| {
        let asking = credential
            .wanted
            .iter()
            .filter(|wanted| san.covers(&wanted.san));
        asking.map(|wanted| wanted.why.clone()).collect::<Vec<_>>()
    };
    let kept = present.iter().map(|san| {
        let why: Vec<String> = std::iter::once(kept.to_owned()).chain(asked(san)).collect();
        WantedName {
            san: san.clone(),
            why: why.join("; "),
        }
    });
    kept.chain(add.iter().cloned()).collect()
}

fn wanted(san: &San, why: &str) -> WantedName {
    WantedName {
        san: san.clone(),
        why: why.to_owned(),
    }
}

/// The first and last second of validity, limited to the CA's, and whether that shortened it.
fn window(credential: &CredentialState, inventory: &Inventory, wished: i64) -> (Utc, Utc, bool) {
    let (begin, end) = (inventory.at.backdated(), inventory.at.plus(wished));
    match inventory
        .authority(&credential.signer)
        .and_then(AuthorityState::cert)
    {
        Some(ca) => (
            begin.max(ca.not_before),
            end.min(ca.not_after),
            end > ca.not_after,
        ),
        None => (begin, end, false),
    }
}

fn key(
    credential: &CredentialState,
    inventory: &Inventory,
    policy: &Policy,
    over: Option<&Template>,
) -> KeyPlan {
    let reuse =
        policy.reuse_keys && !credential.key_may_be_planted || inventory.signs_tokens(credential);
    // A reused key is copied into the new PEM file, and the link can lead to any key.
    let is_alone =
        matches!(credential.placement, Placement::Pem { .. }) && credential.cert().is_none();
    let is_usable =
        credential.pairs() != Some(false) && !is_alone && !inventory.has_key_of_ca(credential);
    if reuse && credential.key.present().is_some() && is_usable {
        return KeyPlan::Reuse;
    }
    let asked = over
        .and_then(|t| t.key.clone())
        .or_else(|| policy.key_algorithm.clone());
    let old = credential.key.present();
    let certified = credential.cert().map(|cert| cert.key.clone());
    let algorithm = asked
        .or(certified)
        .or_else(|| old.map(|key| key.algorithm.clone()))
        .or_else(|| first_key(inventory).map(|key| key.0))
        .unwrap_or(KeyAlgorithm::Rsa(2048));
    let form = old
        .map(|key| key.form)
        .or_else(|| first_key(inventory).map(|key| key.1));
    KeyPlan::New {
        form: key_form(&algorithm, form),
        algorithm,
    }
}

/// The algorithm and form of the node's first readable key, as a default for a missing one.
fn first_key(inventory: &Inventory) -> Option<(KeyAlgorithm, KeyForm)> {
    let mut keys = inventory
        .credentials
        .iter()
        .filter_map(|credential| credential.key.present());
    keys.next().map(|key| (key.algorithm.clone(), key.form))
}

/// The old key's form if the algorithm supports it, otherwise the form that Kubernetes uses (client-go
/// `MarshalPrivateKeyToPEM`).
fn key_form(algorithm: &KeyAlgorithm, old: Option<KeyForm>) -> KeyForm {
    let ec = matches!(
        algorithm,
        KeyAlgorithm::EcdsaP256 | KeyAlgorithm::EcdsaP384 | KeyAlgorithm::EcdsaP521
    );
    match (algorithm, old) {
        (_, Some(KeyForm::Pkcs8)) | (KeyAlgorithm::Ed25519 | KeyAlgorithm::Other(_), _) => {
            KeyForm::Pkcs8
        },
        (_, Some(KeyForm::Sec1WithParameters)) if ec => KeyForm::Sec1WithParameters,
        _ if ec => KeyForm::Sec1,
        _ => KeyForm::Pkcs1,
    }
}

fn refusal(credential: &CredentialState, why: &str, hint: &str) -> Finding {
    Finding {
        code: Code::Missing,
        severity: Severity::Critical,
        subject: credential.id.clone(),
        text: format!("{} ({}) {why}", credential.id, credential.path().shown()),
        remedy: hint.to_owned().into(),
    }
}

fn skippable(refusal: Finding) -> Finding {
    Finding {
        remedy: refusal.remedy.or(Remedy::Skip(refusal.subject.clone())),
        ..refusal
    }
}

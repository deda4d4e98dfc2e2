//! Plans all changes to a node, in order, from an inventory, a profile and a policy. The function is pure.
//!
//! Keys and serial numbers are random, so they are made when the plan is applied, and the journal records them.

mod authority;
pub mod check;
pub mod csr_folder;
pub mod diff;
pub mod options;
pub mod recipe;
mod refusal;
mod replacement;
mod restarts;
pub mod rotation;
mod secrets;
pub mod step;

pub use authority::renews;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::diagnose::defect::{self, Defect, RenewBefore};
use crate::diagnose::finding::{self, Code, Finding, Severity};
use crate::diagnose::remedy::Remedy;
use crate::node::inventory::{
    AuthorityState, CredentialState, Inventory, KeyChange, Node, Placement, Scope,
};
use crate::node::kubeconfig::KUBECTL;
use crate::node::live_state::{Obstacle, ObstacleKind, Other, Outcome};
use crate::node::location::{Meta, Observed, Version};
use crate::node::profile::{CONTROLLER_MANAGER, Consumer, Profile, Reads, RestartKind, Software};
use crate::pki::cert::Cert;
use crate::pki::cert_template::Template;
use crate::pki::digest::Digest;
use crate::pki::key::KeyAlgorithm;
use crate::pki::name::{Shown as _, command_line, quoted, quoted_path};
use crate::pki::san::San;
use crate::pki::utc::Utc;
use crate::plan::step::{Phase, StepId};

pub use refusal::unusable_place;
use refusal::{other_key, planted_key, taken_file, why_unable_to_sign};
use replacement::{Issued, Replacement};
use restarts::Restarts;
use rotation::Rotation;
use step::{
    Commit, Converge, Direction, Hold, MetaPlan, Phases, ProcessAction, Remaining, Slot, Source,
    Stage,
};

/// The version of the plan format.
pub const FORMAT: u16 = 1;

/// All changes to a node, in order.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    pub format: u16,
    pub purpose: Purpose,
    pub profile: String,
    /// The node whose files are changed.
    pub node: Node,
    /// The digest of the inventory. The plan applies only to a node with the same digest.
    pub inventory: Digest,
    /// Made from files below another root, so it restarts no process.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub from_copy: bool,
    /// When the plan was made. The dates of new certificates depend on it.
    pub at: Utc,
    pub phases: Phases,
    /// Permission bits of directories that are created; the default is 0755.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub directories: BTreeMap<String, u32>,
    /// User and group of directories that are created, unless they are root's.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: BTreeMap<String, (u32, u32)>,
    /// Their ACLs, as extended attributes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, BTreeMap<String, String>>,
    /// What the operator must do on the node afterwards, in restart order.
    pub remaining: Vec<Remaining>,
    /// For how many seconds the API server will probably not answer, as measured on an idle node.
    #[serde(default)]
    pub downtime_seconds: u32,
    /// How a phase of a rotation changes the trusted keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<KeyChange>,
    /// What the operator asked for. Whoever applies a saved plan makes the same plan from it again.
    #[serde(default)]
    pub policy: Policy,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Gives temporary access. The plan has no steps; the journal records the access.
    Access,
    /// Renews certificates.
    Rescue,
    /// Restores the files of the backup with this path.
    Restore(String),
}

/// The operator's choices.
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a flag of the command line"
)]
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Policy {
    /// Which certificates are due.
    pub renew_before: RenewBefore,
    /// All certificates are renewed.
    pub all: bool,
    /// Validity in seconds; the default is the template's, or a year.
    pub validity: Option<i64>,
    /// Keeps the old private keys where possible.
    pub reuse_keys: bool,
    /// The algorithm of new keys; the default is that of the old key.
    pub key_algorithm: Option<KeyAlgorithm>,
    /// Names to add to the certificate with this id, or to all serving certificates.
    pub sans: Vec<(Option<String>, San)>,
    /// Renews only these ids.
    pub only: Vec<String>,
    /// Does not renew these ids.
    pub skip: Vec<String>,
    /// Templates that replace the contents of certificates, by id.
    pub templates: BTreeMap<String, Template>,
    /// Which CAs are renewed.
    pub renewal: Renewal,
    /// Validity of a renewed CA in seconds; the default is that of the old certificate.
    pub authority_validity: Option<i64>,
    /// Certificates that were issued elsewhere, by the id of the credential or CA.
    pub given: BTreeMap<String, Given>,
    /// The CAs or key pairs to rotate, and the phase. If set, only the rotation is planned.
    #[serde(skip)]
    pub rotation: Option<Rotation>,
    /// Which components are restarted.
    pub restart: Restart,
    /// Starts the controller manager, which evicts pods, only after all kubelets report.
    pub hold_controllers: bool,
    /// Approves the kubelet's request for a serving certificate.
    pub approve_serving: bool,
    /// Other kubelets' requests for serving certificates to approve, as [`step::NamedRequest`] reads them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approve_requests: Vec<String>,
    /// Restarts components even if another etcd member does not answer.
    pub despite_peers: bool,
}

/// A certificate that was issued elsewhere and is installed here.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Given {
    /// The certificate, then its intermediate CAs.
    pub chain: Vec<Cert>,
    /// The file of its private key, an absolute path below the root; `None` keeps the installed key.
    #[serde(skip)]
    pub key: Option<PathBuf>,
    /// Whether others can change the file, as on a stick.
    #[serde(skip)]
    pub is_changeable: bool,
}

/// Which CAs get a new validity. Their keys and names stay.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Renewal {
    #[default]
    None,
    /// The CAs that have expired or expire soon.
    Due,
    Named(Vec<String>),
}

/// Which components are restarted.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Restart {
    /// All that use a changed file.
    Always,
    /// Only those that do not reload the changed files by themselves.
    #[default]
    Auto,
    /// None. The report lists the commands for the operator.
    Never,
}

/// All reasons why the planner refused.
#[derive(Clone, Debug)]
pub struct Refusals(pub Vec<Finding>);

impl Refusals {
    /// Sorts the refusals, and keeps only the remedies that the command has flags for: rotations and `csr install` lack `--skip`.
    fn sorted(mut all: Vec<Finding>, policy: &Policy) -> Self {
        all.sort_by(|a, b| (a.code, &a.subject).cmp(&(b.code, &b.subject)));
        let mut given = policy.given.values().filter_map(|one| one.chain.first());
        if policy.rotation.is_some() || given.any(|cert| !cert.is_ca) {
            for refusal in &mut all {
                refusal.remedy.forget_skipping();
            }
        }
        Self(all)
    }
}

impl Plan {
    /// Whether the plan changes nothing.
    pub fn is_empty(&self) -> bool {
        self.phases.commit.is_empty() && self.phases.converge.is_empty()
    }

    /// The id of what gets a new key or other trusted keys. A saved plan lacks the rotation of its policy.
    pub fn rotated(&self) -> Option<&str> {
        let rotates =
            |(_, source): &(_, Source)| matches!(source, Source::Carried(_) | Source::Text(_));
        let mut steps = self.phases.commit.iter();
        Some(
            &steps
                .find(|step| step.parts.iter().any(rotates))?
                .credential,
        )
    }

    /// Describes a step: `replace /etc/kubernetes/pki/apiserver.crt`, `restart kube-apiserver`.
    pub fn describe(&self, id: StepId, way: Direction) -> Option<String> {
        if let Some(commit) = self.commit(id) {
            return Some(match way {
                Direction::Forward => format!("replace {}", commit.at),
                Direction::Back => format!("put {} back", commit.at),
            });
        }
        if let Some(stage) = self.stage(id) {
            return Some(format!("issue {}", stage.credential));
        }
        if let Some(hold) = self.hold(id) {
            return Some(match way {
                Direction::Forward => format!("stop {} while files are replaced", hold.who),
                Direction::Back => format!("start {} again", hold.who),
            });
        }
        let step = self.converge(id)?;
        Some(match (&step.act, way) {
            (ProcessAction::Publish { .. }, _) => {
                "update the copies of CA certificates in the API".to_owned()
            },
            (ProcessAction::Approve, _) => "approve the kubelet's serving certificate".to_owned(),
            (ProcessAction::ApproveRequest(uid), _) => format!("approve the request {uid}"),
            (ProcessAction::Settle, _) => "wait until the control plane is stable".to_owned(),
            (_, Direction::Back) => format!("make {} use the old files again", step.who),
            (ProcessAction::Prove(_), _) => format!("check that {} uses the new files", step.who),
            (ProcessAction::Restart, _) => format!("restart {}", step.who),
            (ProcessAction::Start, _) => format!("start {}", step.who),
            (ProcessAction::Stop, _) => format!("stop {}", step.who),
            (ProcessAction::SetAside, _) => format!("keep {} from starting", step.who),
            (ProcessAction::PutBack, _) => format!("allow {} to start", step.who),
            (ProcessAction::Nodes(_), _) => "wait until all kubelets report".to_owned(),
        })
    }

    pub fn steps(&self) -> usize {
        let phases = &self.phases;
        phases.stage.len() + phases.hold.len() + phases.commit.len() + phases.converge.len()
    }

    /// The plan as JSON. The journal records the digest of these bytes.
    pub fn to_json(&self) -> Vec<u8> {
        // Serialising plain values to memory cannot fail.
        serde_json::to_vec_pretty(self).unwrap_or_default()
    }

    pub fn stage(&self, id: StepId) -> Option<&Stage> {
        self.phases.stage.iter().find(|step| step.id == id)
    }

    pub fn hold(&self, id: StepId) -> Option<&Hold> {
        self.phases.hold.iter().find(|step| step.id == id)
    }

    pub fn converge(&self, id: StepId) -> Option<&Converge> {
        self.phases.converge.iter().find(|step| step.id == id)
    }

    pub fn commit(&self, id: StepId) -> Option<&Commit> {
        self.phases.commit.iter().find(|step| step.id == id)
    }
}

impl Policy {
    /// Whether `--only` or `--skip` was given.
    pub fn is_narrowed(&self) -> bool {
        !(self.only.is_empty() && self.skip.is_empty())
    }

    /// Whether CA certificates were given in a directory that others can change.
    pub fn has_changeable_authorities(&self) -> bool {
        self.given.values().any(|given| given.is_changeable)
    }

    /// Whether `--only` and `--skip` include this id.
    pub fn selects(&self, id: &str) -> bool {
        let listed = |list: &[String]| list.iter().any(|known| known == id);
        (self.only.is_empty() || listed(&self.only)) && !listed(&self.skip)
    }
}

/// Plans the rescue of a node.
///
/// # Errors
///
/// All reasons why certificates cannot be renewed.
pub fn plan(inventory: &Inventory, profile: &Profile, policy: &Policy) -> Result<Plan, Refusals> {
    let mut draft = Draft::default();
    let seen = inventory;
    for authority in &seen.authorities {
        draft.renew(authority, seen, policy);
        if policy.rotation.is_none() && policy.selects(&authority.id) {
            draft.single_out(authority, seen);
        }
    }
    // The certificates are planned as if the CAs were already renewed or rotated.
    let mut after = authority::projected(seen, &draft.phases.stage);
    if let Some(rotation) = &policy.rotation {
        draft.refuse_unfit_secrets(seen, profile);
        draft.rotate(rotation, &mut after, profile);
        if !draft.refusals.is_empty() {
            return Err(Refusals(draft.refusals));
        }
    }
    let inventory = &after;
    for credential in in_restart_order(inventory, profile, policy) {
        if policy.selects(&credential.id) {
            draft.add(credential, inventory, profile, policy);
        }
    }
    if let Some(software) = &profile.renewed_by {
        draft.leave_to(software, inventory, profile, policy);
    }
    if draft.is_changing()
        && let Err(error) = inventory.clock.judge(inventory.at)
    {
        draft.refuse(Code::Clock, "clock", error.to_string(), Remedy::SetClock);
    }
    draft.refuse_authorities(inventory);
    if draft.is_changing() {
        draft.refusals.extend(finding::changeable(inventory));
    }
    if !draft.refusals.is_empty() {
        return Err(Refusals::sorted(draft.refusals, policy));
    }
    let restarts = restarts::plan(&draft.changed, &draft.keys, inventory, profile, policy);
    draft.refuse_obstacles(&restarts, inventory, profile, policy);
    draft.refuse_unapproved(&restarts, policy);
    draft.refuse_phase_without_restarts(&restarts, policy);
    if !draft.refusals.is_empty() {
        return Err(Refusals(draft.refusals));
    }
    if profile.secrets.is_some() {
        draft.phases.commit = secrets::grouped(draft.phases.commit);
        draft.refuse_unprepared(inventory, profile);
    }
    if !draft.refusals.is_empty() {
        return Err(Refusals(draft.refusals));
    }
    let mut remaining = match &restarts.waits {
        Some(waits) => vec![waits.clone()],
        None if restarts.converge.is_empty() => remaining(&draft.changed, profile),
        None => Vec::new(),
    };
    let commits = &draft.phases.commit;
    let (before, after) = secrets::remaining(commits, &draft.changed, inventory, profile);
    remaining.extend(before.into_iter().chain(after));
    remaining.extend(of_others(commits, inventory));
    if let Some(rotation) = &policy.rotation {
        remaining.extend(rotation::still_valid(rotation, &draft.keys, inventory));
        remaining.extend(rotation::unknown_issuers(rotation, inventory));
    }
    remaining.extend(rotation::open_watches(
        &draft.keys,
        inventory,
        profile,
        &restarts,
    ));
    let downtime_seconds = restarts.downtime(profile);
    draft.phases.hold = restarts.hold;
    draft.phases.converge = restarts.converge;
    Ok(Plan {
        format: FORMAT,
        purpose: Purpose::Rescue,
        profile: profile.name.clone(),
        node: inventory.node.clone(),
        inventory: inventory.digest(profile.digest()),
        from_copy: inventory.scope == Scope::Files,
        at: inventory.at,
        phases: draft.phases,
        directories: BTreeMap::new(),
        owners: BTreeMap::new(),
        attributes: BTreeMap::new(),
        remaining,
        downtime_seconds,
        keys: draft.keys,
        policy: policy.clone(),
    })
}

/// Why a certificate must be renewed and what the new one does not keep, as sentence fragments; empty if it stays.
pub fn reasons(
    credential: &CredentialState,
    inventory: &Inventory,
    profile: &Profile,
    policy: &Policy,
) -> Vec<String> {
    let mut reasons = causes(credential, inventory, policy);
    if reasons.is_empty() {
        return reasons;
    }
    let given = policy.given.get(&credential.id);
    if given.is_none() {
        reasons.extend(recipe::lost_names(credential, inventory, profile, policy));
    }
    if given.is_none_or(|given| given.key.is_some()) {
        reasons.extend(taken_key(credential, inventory));
    }
    reasons
}

/// Why a certificate must be renewed.
fn causes(credential: &CredentialState, inventory: &Inventory, policy: &Policy) -> Vec<String> {
    if let Some(given) = policy.given.get(&credential.id) {
        // The same leaf can come again with a later certificate of its intermediate CA.
        let end = |chain: &Vec<Cert>| chain.iter().map(|cert| cert.not_after).min();
        let is_new = given.chain.first().map(|cert| &cert.der) != credential.cert().map(|c| &c.der)
            || end(&given.chain) > credential.chain.present().and_then(end);
        return Vec::from_iter(is_new.then(|| "was issued elsewhere".to_owned()));
    }
    match &policy.rotation {
        Some(rotation) if rotation.reissues(credential, inventory) => {
            vec!["is of the former CA".to_owned()]
        },
        Some(_) if credential.external => Vec::new(),
        Some(_) => lacking_names(credential, inventory, policy),
        None => reasons_to_renew(credential, inventory, policy),
    }
}

/// Says that the file of a key does not keep its owner and mode.
fn taken_key(credential: &CredentialState, inventory: &Inventory) -> Option<String> {
    let path = credential.placement.key_path();
    let is_taken = credential.key_may_be_planted
        && inventory.version(path).is_some()
        && !inventory.signs_tokens(credential);
    is_taken.then(|| {
        format!(
            "gets a new key with the owner and mode of a new file, because another account may have exchanged {}",
            quoted_path(path)
        )
    })
}

fn reasons_to_renew(
    credential: &CredentialState,
    inventory: &Inventory,
    policy: &Policy,
) -> Vec<String> {
    let defects = defect::of_credential(credential, inventory, policy.renew_before);
    if credential.external || matches!(credential.placement, Placement::Delegated { .. }) {
        return Vec::new();
    }
    let mut reasons: Vec<String> = defects
        .iter()
        .filter(|d| d.is_due())
        .map(|d| d.text(inventory.at))
        .collect();
    let absent = credential.chain == Observed::Absent;
    if reasons.is_empty() && policy.all && !absent {
        reasons.push("all are renewed (--all)".to_owned());
    }
    if policy.templates.contains_key(&credential.id) {
        reasons.push("has a template of its own (--template)".to_owned());
    }
    reasons.extend(lacking_names(credential, inventory, policy));
    reasons
}

fn lacking_names(
    credential: &CredentialState,
    inventory: &Inventory,
    policy: &Policy,
) -> Vec<String> {
    let Some(cert) = credential.cert() else {
        return Vec::new();
    };
    let asked = recipe::asked_names(credential, inventory, policy);
    let new = asked.filter(|name| !cert.sans.iter().any(|san| san.covers(name)));
    new.map(|name| format!("lacks {name} (--san)")).collect()
}

/// What the operator must do after a run in a copied tree, whose own plan may have the commands of anybody.
pub fn remaining_for_copy(plan: &Plan, inventory: &Inventory, profile: &Profile) -> Vec<Remaining> {
    let commits = &plan.phases.commit;
    let has = |id: &String| commits.iter().any(|commit| commit.credential == *id);
    let leaves = inventory.credentials.iter();
    let leaves = leaves.filter(|leaf| has(&leaf.id) || leaf.shares.as_ref().is_some_and(has));
    let leaves = leaves.map(|leaf| leaf.id.clone());
    let cas = inventory.authorities.iter().filter(|ca| has(&ca.id));
    let cas = cas.flat_map(|ca| std::iter::once(&ca.id).chain(&ca.aliases).cloned());
    let changed: Vec<String> = leaves.chain(cas).collect();
    let (before, after) = secrets::remaining(commits, &changed, inventory, profile);
    let of_node = remaining(&changed, profile).into_iter();
    of_node.chain(before).chain(after).collect()
}

/// Lists the components that use changed certificates, in restart order, with the restart command if they need one.
fn remaining(changed: &[String], profile: &Profile) -> Vec<Remaining> {
    profile
        .consumer
        .iter()
        .filter_map(|consumer| remaining_of(consumer, changed))
        .collect()
}

fn remaining_of(consumer: &Consumer, changed: &[String]) -> Option<Remaining> {
    let uses = |reads: fn(&Reads) -> bool| -> Vec<&str> {
        let used = consumer
            .uses
            .iter()
            .filter(|(id, how)| changed.contains(id) && reads(how));
        used.map(|(id, _)| id.as_str()).collect()
    };
    let at_start = uses(|reads| *reads == Reads::Start);
    let by_itself = uses(|reads| *reads != Reads::Start);
    let command = match &consumer.restart {
        RestartKind::Command(argv) => command_line(argv),
        RestartKind::Systemd(unit) => format!("systemctl restart {unit}"),
        RestartKind::Cri(name) => {
            let name = quoted(&format!("^{name}-"));
            format!("crictl pods --namespace kube-system --name {name} -q | xargs -r crictl rmp -f")
        },
    };
    if !at_start.is_empty() {
        let why = format!("reads {} only when it starts", at_start.join(", "));
        return Some(Remaining {
            consumer: consumer.id.clone(),
            command: Some(command),
            why,
        });
    }
    let why = format!("reads {} again by itself, if it runs", by_itself.join(", "));
    let remaining = Remaining {
        consumer: consumer.id.clone(),
        command: None,
        why,
    };
    (!by_itself.is_empty()).then_some(remaining)
}

/// Lists the processes outside of the profile that mount a changed file. They may need a restart.
fn of_others(commits: &[Commit], inventory: &Inventory) -> Vec<Remaining> {
    let others = inventory.live.iter().flat_map(|live| &live.others);
    let affected = others.filter(|other| {
        let mut places = commits.iter().map(|commit| commit.at.path());
        places.any(|path| other.mounts.iter().any(|mount| path.starts_with(mount)))
    });
    affected.map(|other| of_other(other, commits)).collect()
}

/// A mounted directory shows new files; a file that is mounted itself stays the old one until the pod restarts.
fn of_other(other: &Other, commits: &[Commit]) -> Remaining {
    let mounts = other.mounts.join(", ");
    let mut places = commits.iter().map(|commit| commit.at.path());
    let is_file = places.any(|path| other.mounts.iter().any(|mount| path == Path::new(mount)));
    let pod = other.pod.as_ref().filter(|_| is_file);
    let command = pod.map(|(namespace, pod)| {
        format!(
            "{KUBECTL} -n {} delete pod {}",
            quoted(namespace),
            quoted(pod)
        )
    });
    Remaining {
        consumer: other.name.clone(),
        command,
        why: if is_file {
            format!("keeps the old {mounts} until it restarts")
        } else {
            format!("has {mounts} mounted: restart it if it does not read new files by itself")
        },
    }
}

/// Whether an account may own the new key of a rotation. Any other, such as that of etcd, may have put its own file in that place.
fn may_sign(uid: u32, inventory: &Inventory) -> bool {
    uid == 0
        || inventory.scope == Scope::Secrets
        || inventory.owner.is_some_and(|(owner, _)| owner == uid)
        || signing_users(inventory).any(|user| user == uid)
}

/// The users as which the components run that sign certificates and tokens, where their configuration names one.
fn signing_users(inventory: &Inventory) -> impl Iterator<Item = u32> {
    ["kube-apiserver", CONTROLLER_MANAGER]
        .into_iter()
        .filter_map(|component| inventory.facts.user_of(component))
}

/// Whether a file keeps its mode and owner, or gets those of a new one.
fn meta_plan(
    credential: &str,
    parts: &[(Slot, Source)],
    expect: &Observed<Version>,
    (mode, owner): (u32, Option<(u32, u32)>),
    inventory: &Inventory,
) -> MetaPlan {
    let is_new_ca_key = parts
        .iter()
        .any(|(_, source)| matches!(source, Source::Carried(_)));
    // A file without a key may be open to others. The group of a damaged key file may be that of its component.
    let is_open = |slot: &Slot, mode: u32| match slot {
        Slot::ClientKey | Slot::Pem => mode & 0o044 != 0,
        Slot::Key => mode & 0o004 != 0,
        _ => false,
    };
    let has_no_key = inventory
        .credential(credential)
        .is_some_and(|old| old.key.present().is_none());
    let is_unproved_key = parts
        .iter()
        .any(|(slot, _)| matches!(slot, Slot::Key | Slot::Pem))
        && inventory
            .credential(credential)
            .is_some_and(|old| old.key_may_be_planted);
    match expect {
        _ if is_unproved_key => MetaPlan::Create { mode, owner },
        Observed::Present(old)
            if has_no_key && parts.iter().any(|(slot, _)| is_open(slot, old.meta.mode)) =>
        {
            MetaPlan::Create { mode, owner }
        },
        Observed::Present(old) if is_new_ca_key && !may_sign(old.meta.uid, inventory) => {
            MetaPlan::Create { mode: 0o600, owner }
        },
        // The former key may be replaced just because users could read it.
        Observed::Present(old)
            if is_new_ca_key
                && old.meta.mode & 0o044 != 0
                && !is_for_service(&old.meta, inventory)
                && inventory.scope != Scope::Secrets =>
        {
            MetaPlan::Create {
                mode: 0o600,
                owner: Some((old.meta.uid, old.meta.gid)),
            }
        },
        Observed::Present(version) if !version.is_blank() => MetaPlan::Keep,
        _ => MetaPlan::Create { mode, owner },
    }
}

/// Whether only a group can read a key besides its owner, and that is root's or needed by a component that signs.
fn is_for_service(meta: &Meta, inventory: &Inventory) -> bool {
    meta.mode & 0o004 == 0
        && !meta.attributes.contains_key("system.posix_acl_access")
        && (meta.gid == 0 || signing_users(inventory).any(|user| ![0, meta.uid].contains(&user)))
}

fn in_restart_order<'a>(
    inventory: &'a Inventory,
    profile: &Profile,
    policy: &Policy,
) -> Vec<&'a CredentialState> {
    // If several share a file, the one with an answer stands for all.
    let has_answer = |one: &CredentialState| policy.given.contains_key(&one.id);
    let all = inventory.credentials.iter();
    let all = all.filter(|one| has_answer(one) || !inventory.sharing(one).any(has_answer));
    let mut ordered: Vec<&CredentialState> = all.collect();
    // Credentials that no component uses come last, in the profile's order.
    ordered.sort_by_key(|credential| profile.rank(&credential.id));
    ordered
}

/// An unfinished plan.
#[derive(Default)]
struct Draft {
    phases: Phases,
    changed: Vec<String>,
    keys: Vec<KeyChange>,
    refusals: Vec<Finding>,
}

impl Draft {
    fn add(
        &mut self,
        credential: &CredentialState,
        inventory: &Inventory,
        profile: &Profile,
        policy: &Policy,
    ) {
        // Another credential has the same file and was planned already.
        if self.changed.contains(&credential.id) {
            return;
        }
        let why = reasons(credential, inventory, profile, policy);
        let defects = defect::of_credential(credential, inventory, policy.renew_before);
        let mistrusts = defects.iter().any(|defect| match defect {
            Defect::TrustsAnother(_) => !profile.rotates(),
            other => *other == Defect::TrustMismatch,
        });
        if why.is_empty() {
            if mistrusts && !credential.external {
                self.replace_trust(credential, inventory);
            }
            return;
        }
        if let Some(refusal) = unusable_place(credential, inventory) {
            self.refusals.push(refusal);
            return;
        }
        if let Some(refusal) = recipe::unknown_server(credential, inventory, profile) {
            self.refusals.push(refusal);
            return;
        }
        match recipe::recipe(credential, inventory, profile, policy) {
            Ok(recipe) => {
                let id = Phase::Stage.after(self.phases.stage.len());
                let stage = Stage {
                    id,
                    credential: credential.id.clone(),
                    recipe,
                    why,
                };
                let issued = Issued {
                    credential,
                    stage: &stage,
                    inventory,
                    profile,
                    mistrusts,
                };
                let replacements = issued.replacements();
                let refusal = taken_file(&issued, &replacements)
                    .or_else(|| planted_key(&issued, &replacements))
                    .or_else(|| other_key(&issued));
                if let Some(refusal) = refusal {
                    self.refusals.push(refusal);
                    return;
                }
                let owner = issued.owner();
                self.replace_for(owner, &credential.id, replacements, inventory);
                self.phases.stage.push(stage);
                let sharing = inventory.sharing(credential);
                self.changed.extend(sharing.map(|other| other.id.clone()));
            },
            Err(refusal) => self.refusals.push(refusal),
        }
    }

    /// Plans the renewal of a CA if the policy asks for it.
    fn renew(&mut self, authority: &AuthorityState, inventory: &Inventory, policy: &Policy) {
        let reason = authority::reason(authority, inventory, policy);
        let Some(why) = reason.filter(|_| policy.selects(&authority.id)) else {
            return;
        };
        match authority::recipe(authority, inventory, policy) {
            Ok(recipe) => {
                let stage = Stage {
                    id: Phase::Stage.after(self.phases.stage.len()),
                    credential: authority.id.clone(),
                    recipe,
                    why: vec![why],
                };
                let replacements = authority::replacements(authority, &stage);
                self.replace(&authority.id, replacements, inventory);
                self.phases.stage.push(stage);
                self.changed.push(authority.id.clone());
                self.changed.extend(authority.aliases.iter().cloned());
            },
            Err(refusal) => self.refusals.push(refusal),
        }
    }

    /// Leaves only the CA that signs in files that must not hold a second one. A CA that is renewed comes first.
    fn single_out(&mut self, authority: &AuthorityState, inventory: &Inventory) {
        let Some(signing) = authority.cert().filter(|_| !authority.external) else {
            return;
        };
        if authority.crowded.is_empty() || self.changed.contains(&authority.id) {
            return;
        }
        let replacement = |path: &PathBuf| {
            let part = (Slot::Whole, Source::Text(signing.to_pem()));
            Replacement::file(path, vec![part], 0o644, "only the CA that signs")
        };
        let replacements = authority.crowded.iter().map(replacement).collect();
        self.replace(&authority.id, replacements, inventory);
        self.changed.push(authority.id.clone());
    }

    /// Refuses a rotation of Secrets that cannot hold two CAs, or that have two where one signs.
    fn refuse_unfit_secrets(&mut self, inventory: &Inventory, profile: &Profile) {
        let Some(secrets) = &profile.secrets else {
            return;
        };
        let mut cas = inventory.authorities.iter().filter(|ca| !ca.external);
        if !secrets.rotates {
            let text = "these Secrets cannot hold two CAs: the controller manager exits if the CA that signs has two certificates";
            let remedy = "renew the CAs with their own keys: rescue-kit run --ca renew";
            self.refuse(Code::Signer, "ca", text.to_owned(), remedy);
        } else if let Some((ca, file)) = cas.find_map(|ca| Some((ca, ca.crowded.first()?))) {
            let text = format!("{} has a second certificate", file.shown());
            let remedy = "take it out first: rescue-kit run";
            self.refuse(Code::Signer, &ca.id, text, remedy);
        }
    }

    /// Plans one phase of a rotation, and changes the inventory to the state after it.
    fn rotate(&mut self, rotation: &Rotation, inventory: &mut Inventory, profile: &Profile) {
        let seen = inventory.clone();
        for (id, successor) in &rotation.authorities {
            let Some(authority) = seen.authority(id) else {
                continue;
            };
            let new = successor.as_ref();
            match rotation::turn(authority, new, rotation, &seen, profile) {
                Ok(change) => {
                    if !change.chain.is_empty() {
                        rotation::project(inventory, &authority.id, &change.chain);
                    }
                    self.apply_change(change, &authority.aliases, &seen);
                },
                Err(refusal) => self.refusals.push(refusal),
            }
        }
        for (id, new) in &rotation.pairs {
            let Some(pair) = seen.key_pairs.iter().find(|pair| pair.id == *id) else {
                continue;
            };
            match rotation::pair_turn(pair, new.as_ref(), rotation.phase, &seen.former_keys) {
                Ok(change) => self.apply_change(change, &[], &seen),
                Err(refusal) => self.refusals.push(refusal),
            }
        }
    }

    fn apply_change(
        &mut self,
        change: rotation::RotationChange,
        aliases: &[String],
        inventory: &Inventory,
    ) {
        if !change.replacements.is_empty() {
            self.changed.extend(aliases.iter().cloned());
        }
        if change.keys.before != change.keys.after {
            self.keys.push(change.keys);
        }
        for (id, replacement) in change.replacements {
            self.replace(&id, vec![replacement], inventory);
            if !self.changed.contains(&id) {
                self.changed.push(id);
            }
        }
    }

    /// Replaces only the trusted CA in a kubeconfig whose client certificate is valid.
    fn replace_trust(&mut self, credential: &CredentialState, inventory: &Inventory) {
        let Some(kubeconfig) = &credential.kubeconfig else {
            return;
        };
        if kubeconfig.ca_file.is_some() {
            return;
        }
        let replacement = Replacement::trust(&kubeconfig.path, &credential.signer);
        self.replace(&credential.id, vec![replacement], inventory);
        self.changed.push(credential.id.clone());
    }

    /// Appends the replacements as numbered steps.
    fn replace(&mut self, credential: &str, replacements: Vec<Replacement>, inventory: &Inventory) {
        self.replace_for(inventory.owner, credential, replacements, inventory);
    }

    /// The same, with the owner of the files that do not exist yet.
    fn replace_for(
        &mut self,
        owner: Option<(u32, u32)>,
        credential: &str,
        replacements: Vec<Replacement>,
        inventory: &Inventory,
    ) {
        for Replacement {
            at,
            parts,
            mode,
            why,
        } in replacements
        {
            let mut commits = self.phases.commit.iter();
            if let Some(other) = commits.find(|commit| commit.at == at) {
                // Two kubeconfigs can be one file, in which the CA is replaced once.
                if other.parts != parts && other.credential == credential {
                    let text = format!("{credential} would need {at} for two different contents");
                    let remedy = "keep each certificate and each key in a file of its own";
                    self.refuse(Code::Mismatch, credential, text, Remedy::from(remedy));
                } else if other.parts != parts {
                    let text = format!(
                        "{credential} and {} have the same file, {at}, but not the same certificate",
                        other.credential
                    );
                    let remedy = if inventory.scope == Scope::Secrets {
                        Remedy::from(
                            "leave only one CA in that value, or delete its Secret if the control plane writes it again",
                        )
                    } else {
                        Remedy::from("give each a file of its own")
                            .or(Remedy::Skip(credential.to_owned()))
                    };
                    self.refuse(Code::Mismatch, credential, text, remedy);
                }
                continue;
            }
            let expect = inventory
                .objects
                .get(&at)
                .cloned()
                .unwrap_or(Observed::Absent);
            let meta = meta_plan(credential, &parts, &expect, (mode, owner), inventory);
            self.phases.commit.push(Commit {
                id: Phase::Commit.after(self.phases.commit.len()),
                credential: credential.to_owned(),
                at,
                expect,
                parts,
                meta,
                why: why.to_owned(),
            });
        }
    }

    fn is_changing(&self) -> bool {
        !self.phases.stage.is_empty() || !self.phases.commit.is_empty()
    }

    fn refuse(&mut self, code: Code, subject: &str, text: String, remedy: impl Into<Remedy>) {
        self.refusals.push(Finding {
            code,
            severity: Severity::Critical,
            subject: subject.to_owned(),
            text,
            remedy: remedy.into(),
        });
    }

    /// Refuses if a change is planned or a certificate has expired, because the software renews its certificates itself.
    fn leave_to(
        &mut self,
        software: &Software,
        inventory: &Inventory,
        profile: &Profile,
        policy: &Policy,
    ) {
        let has_expired = |credential: &CredentialState| {
            let defects = defect::of_credential(credential, inventory, RenewBefore::Expired);
            policy.selects(&credential.id) && defects.iter().any(Defect::is_due)
        };
        if self.is_changing() || inventory.credentials.iter().any(has_expired) {
            let text = format!(
                "{} renews its certificates itself, when it starts",
                profile.name
            );
            let remedy = Remedy::from(software.restart.as_str())
                .or("for CAs: rescue-kit ca stage --out DIR");
            self.refuse(Code::Rival, &profile.name, text, remedy);
        }
    }

    /// Refuses if a component that we stop could not start again, or if the fault is not a certificate.
    fn refuse_obstacles(
        &mut self,
        restarts: &Restarts,
        inventory: &Inventory,
        profile: &Profile,
        policy: &Policy,
    ) {
        let Some(live) = &inventory.live else { return };
        if !policy.despite_peers
            && let Some(peer) = restarts::silent_peer(restarts, inventory, profile)
        {
            let Outcome::Fail(why) = &peer.state else {
                return;
            };
            let text = format!(
                "etcd member {} {why}, and the restart of this node's member could cost the quorum",
                peer.name
            );
            let hint = "rescue that node first; or, if it is gone for good: --despite-peers";
            self.refuse(Code::Peer, &peer.name, text, hint);
        }
        if let Some(directory) = &live.low_disk {
            self.refuse_loss_of_images(directory, restarts, policy, profile);
        }
        let is_fixed = |obstacle: &&Obstacle| {
            let mut commits = self.phases.commit.iter();
            obstacle.kind == ObstacleKind::Signer
                && commits.any(|commit| commit.at.path() == Path::new(&obstacle.subject))
        };
        let obstacles = restarts::blocking_obstacles(restarts, live, profile);
        for obstacle in obstacles.into_iter().filter(|obstacle| !is_fixed(obstacle)) {
            let mut refusal = Finding::of_obstacle(obstacle);
            if restarts::is_about_processes(obstacle) {
                let way = if policy.given.is_empty() && policy.rotation.is_none() {
                    "renew the files and restart nothing: rescue-kit run --restart never"
                } else {
                    "change only the files: repeat the command with --restart never"
                };
                refusal.remedy = refusal.remedy.or(way);
            }
            self.refusals.push(refusal);
        }
    }

    /// Refuses what leaves a pod without containers on a full disk: the kubelet removes them if their manifest goes or changes, and
    /// then deletes the image.
    fn refuse_loss_of_images(
        &mut self,
        directory: &Path,
        restarts: &Restarts,
        policy: &Policy,
        profile: &Profile,
    ) {
        let mut steps = restarts.converge.iter();
        let held_back = steps.find(|step| step.act == ProcessAction::SetAside);
        let is_written = |path: &str| {
            let mut commits = self.phases.commit.iter();
            commits.any(|commit| commit.at.path() == Path::new(path))
        };
        // A rescue is too urgent to be refused for that risk.
        let mut components = profile
            .component
            .iter()
            .filter(|_| policy.rotation.is_some());
        let edited = components.find(|(_, one)| one.manifest.as_deref().is_some_and(is_written));
        let room = Remedy::from(format!("free some space: df -h {}", quoted_path(directory)));
        let (who, when, remedy) = match (edited, held_back) {
            (Some((who, _)), _) => (who, "when its manifest changes", room),
            (None, Some(step)) => {
                let remedy = room.or("repeat the command without --hold-controllers");
                (&step.who, "while that is held back", remedy)
            },
            (None, None) => return,
        };
        let text = format!(
            "the disk of {} is so full that the kubelet could delete the image of {who} {when}",
            directory.shown()
        );
        self.refuse(Code::Disk, who, text, remedy);
    }

    /// Refuses `sign` and `drop` if they could not restart what runs: it would not trust the new key, or still trust the former one.
    fn refuse_phase_without_restarts(&mut self, restarts: &Restarts, policy: &Policy) {
        let phase = policy.rotation.as_ref().map(|rotation| rotation.phase);
        if let Some(id) = &restarts.left_out
            && phase.is_some_and(|phase| phase != rotation::Phase::Trust)
        {
            let text = format!(
                "{id} is broken or missing, so this phase could not restart the components"
            );
            let remedy = Remedy::from("renew it first: rescue-kit run")
                .or("change only the files: repeat the command with --restart never");
            self.refuse(Code::Rotation, id, text, remedy);
        }
    }

    /// Refuses `--approve-request` if the plan does not get as far as the API server.
    fn refuse_unapproved(&mut self, restarts: &Restarts, policy: &Policy) {
        if let Some(uid) = policy.approve_requests.first()
            && restarts.converge.is_empty()
        {
            let text = format!(
                "the request {uid} cannot be approved: this run does not use the API server"
            );
            let hint =
                "approve it on a control plane that works, without --root and --restart never";
            self.refuse(Code::Unwell, uid, text, hint);
        }
    }

    /// Refuses to change Secrets in a management cluster before it is prepared. With exported Secrets, the operator does that later.
    fn refuse_unprepared(&mut self, inventory: &Inventory, profile: &Profile) {
        if secrets::is_exported(inventory) {
            return;
        }
        let commits = &self.phases.commit;
        let (before, _) = secrets::remaining(commits, &self.changed, inventory, profile);
        for step in before {
            let text = format!("the {} {}", step.consumer, step.why);
            let remedy = step.command.unwrap_or_default();
            self.refuse(Code::Rival, &step.consumer, text, remedy);
        }
    }

    /// Refuses for each CA that would have to sign a certificate and cannot.
    fn refuse_authorities(&mut self, inventory: &Inventory) {
        for authority in &inventory.authorities {
            let due = self.phases.stage.iter().filter(|stage| {
                stage.recipe.issuer == authority.id && stage.recipe.given.is_empty()
            });
            let due: Vec<&str> = due.map(|stage| stage.credential.as_str()).collect();
            if due.is_empty() {
                continue;
            }
            if let Some((code, why, remedy)) = why_unable_to_sign(authority, inventory) {
                let text = format!("{why}, so it cannot sign {}", due.join(", "));
                let due = due.into_iter().map(str::to_owned).collect();
                // To leave out all that an expired CA signed would not bring the node back.
                let remedy = match remedy {
                    Remedy::RenewCa => remedy,
                    other => other.or(Remedy::LeaveOut(due)),
                };
                self.refuse(code, &authority.id, text, remedy);
            }
        }
        let stages = self.phases.stage.iter().map(|stage| &stage.recipe);
        let unknown = stages.filter(|recipe| {
            recipe.given.is_empty() && inventory.authority(&recipe.issuer).is_none()
        });
        let unknown: BTreeSet<String> = unknown.map(|recipe| recipe.issuer.clone()).collect();
        for id in unknown {
            let text = format!("no configuration on this node says where the CA {id} is");
            self.refuse(Code::CaUnusable, &id, text, Remedy::RequestCertificates);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Any user can give any name to a process.
    #[test]
    fn only_pods_get_a_command_and_their_names_are_quoted() {
        let file = "/etc/kubernetes/admin.conf";
        let commit = Commit {
            id: Phase::Commit.after(0),
            credential: "admin.conf".to_owned(),
            at: crate::node::location::Place::File(file.into()),
            expect: Observed::Absent,
            parts: Vec::new(),
            meta: MetaPlan::Keep,
            why: String::new(),
        };
        let other = |name: &str, pod| Other {
            name: name.to_owned(),
            pod,
            mounts: vec![file.to_owned()],
        };
        let process = of_other(
            &other("the process /a;reboot", None),
            std::slice::from_ref(&commit),
        );
        assert_eq!(process.command, None);
        let pod = Some(("kube-system".to_owned(), "x;reboot".to_owned()));
        let pod = of_other(&other("kube-system/x;reboot c", pod), &[commit]);
        let command =
            "kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system delete pod 'x;reboot'";
        assert_eq!(pod.command.as_deref(), Some(command));
    }
}

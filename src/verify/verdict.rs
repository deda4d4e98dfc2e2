//! Judges a node by its checks: it works; it works, but something is left; or it does not work.
//!
//! Every command that ends with a word about the node takes it from here.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Serialize;

use crate::diagnose::defect::RenewBefore;
use crate::diagnose::finding::{self, Code, Finding, Severity};
use crate::diagnose::quorum;
use crate::diagnose::remedy::Remedy;
use crate::node::facts::{UNUSABLE, UNUSABLE_SIGNER};
use crate::node::inventory::{AuthorityState, Inventory, Scope};
use crate::node::live_state::{Check, CheckKind, Obstacle, ObstacleKind, Outcome};
use crate::node::profile::Profile;
use crate::pki::digest::Digest;
use crate::plan::Plan;
use crate::plan::step::{Commit, Slot, StepId};
use crate::verify::{Verification, verify};

/// What is to be said about a node, in one word.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Word {
    Works,
    /// It works, but something is left, or could not be looked at.
    WorksBut,
    DoesNotWork,
}

/// The judgement about a node.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    pub word: Word,
    pub scope: Scope,
    /// Whether the run did all that it was asked for. A node may not work all the same, if the operator left something out.
    pub achieved: bool,
    /// The first cause comes first.
    pub reasons: Vec<Reason>,
}

/// Why a node does not work, or what is left on one that does.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Reason {
    pub concern: Concern,
    /// The checked id, component or address.
    pub subject: String,
    /// A sentence without its full stop.
    pub text: String,
    #[serde(rename = "hint")]
    pub remedy: Remedy,
}

const OPEN_KEYS: &str = "keys";

impl Reason {
    /// Whether it names a key with which every user can log in as anybody.
    pub fn is_open_key(&self) -> bool {
        self.subject == OPEN_KEYS
    }
}

/// What a reason concerns. The worst comes first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Concern {
    /// The run had to achieve it.
    Task,
    /// A component of this node does not work, or cannot work with its certificates.
    Node,
    /// A certificate without which every component works.
    Certificate,
    /// No fault of this node's certificates: other nodes, webhooks, aggregated APIs.
    Other,
    /// It could not be looked at.
    Unseen,
}

/// The plan of a run, and the digest of what each of its steps wrote.
pub type Task<'a> = (&'a Plan, Option<&'a BTreeMap<StepId, Option<Digest>>>);

/// As [`judge`], at the end of a run. The operator did not leave out a certificate that was in order `before` it, and whose files
/// another program has changed since.
pub fn judge_run(
    verification: &Verification,
    (before, after): (Option<&Inventory>, &Inventory),
    profile: &Profile,
    task: Option<Task>,
) -> Verdict {
    let mut verdict = judge(verification, after, profile, task.map(|(plan, _)| plan));
    if let Some((before, task)) = before
        .zip(task)
        .filter(|_| verdict.word == Word::DoesNotWork)
    {
        let (then, now) = (broken(&verify(before)), broken(verification));
        let mut newly = now.difference(&then);
        verdict.achieved &= !newly.any(|id| is_changed_by_others(id, (before, after), task));
    }
    verdict
}

/// Whether the files of a certificate or of its CA are neither as they were nor as the run wrote them.
fn is_changed_by_others(
    id: &str,
    (before, after): (&Inventory, &Inventory),
    (plan, written): Task,
) -> bool {
    let leaf = before.credential(id);
    let ca = before.authority(leaf.map_or(id, |leaf| &leaf.signer));
    let of_leaf = leaf.map(|leaf| {
        let files = leaf.files().into_iter().flat_map(<[&Path; 2]>::from);
        (&leaf.id, files.chain([leaf.path().as_path()]).collect())
    });
    let of_ca = ca.map(|ca| (&ca.id, vec![ca.cert_path.as_path(), &ca.key_path]));
    let digest = |look: &Inventory, file: &Path| look.version(file).map(|version| version.sha256);
    let is_as_written = |commit: &Commit| {
        let written = written.and_then(|written| *written.get(&commit.id)?);
        let now = after.objects.get(&commit.at);
        now.is_none_or(|now| now.present().map(|version| version.sha256) == written)
    };
    of_leaf.into_iter().chain(of_ca).any(|(id, files)| {
        let commits = plan.phases.commit.iter();
        let own: Vec<&Commit> = commits
            .filter(|commit| commit.credential == *id || files.contains(&commit.at.path()))
            .collect();
        if own.is_empty() {
            files
                .iter()
                .any(|file| digest(before, file) != digest(after, file))
        } else {
            !own.into_iter().all(is_as_written)
        }
    })
}

/// The ids whose files fail a check.
fn broken(verification: &Verification) -> BTreeSet<String> {
    let checks = verification.checks.iter();
    let failed = checks
        .filter(|check| check.kind.is_of_files() && matches!(check.outcome, Outcome::Fail(_)));
    failed.map(|check| check.subject.clone()).collect()
}

/// Judges a running node by one look at it; `None` for files that nothing uses.
pub fn of_running(inventory: &Inventory, profile: &Profile) -> Option<Verdict> {
    let live = inventory.live.as_ref()?;
    let mut verification = verify(inventory);
    // Members also count as silent if only DNS knows their addresses.
    let checks = &verification.checks;
    if live.has_lost_quorum() && !quorum::is_healthy(checks) && !quorum::is_reached_by_api(checks) {
        verification = verification.local(inventory);
    }
    Some(judge(&verification, inventory, profile, None))
}

/// The first reason why a running node is not well, apart from certificates without which it works.
pub fn failure(inventory: &Inventory, profile: &Profile) -> Option<String> {
    let verdict = of_running(inventory, profile)?;
    if verdict.scope == Scope::Local && verdict.word != Word::DoesNotWork {
        return Some("etcd has no quorum".to_owned());
    }
    let mut reasons = verdict.reasons.into_iter();
    let first = reasons.find(|one| !matches!(one.concern, Concern::Certificate | Concern::Unseen));
    let hidden = || Some(inventory.live.as_ref()?.hiding().next()?.text.clone());
    first.map(|one| one.text).or_else(hidden)
}

/// Judges a node. `plan` is what a run had to achieve; `None` if nothing was asked for.
pub fn judge(
    verification: &Verification,
    inventory: &Inventory,
    profile: &Profile,
    plan: Option<&Plan>,
) -> Verdict {
    let judge = Judge {
        inventory,
        profile,
        plan,
        findings: finding::findings(inventory, profile, RenewBefore::Expired),
    };
    let mut reasons: Vec<Reason> = verification
        .checks
        .iter()
        .filter_map(|check| judge.reason(check))
        .collect();
    reasons.extend(obstacles(verification, inventory));
    reasons.extend(verification.has_lost_quorum.then(lost_quorum));
    reasons.extend(judge.remarks());
    reasons.extend(judge.open_keys());
    reasons.extend(judge.manifests());
    reasons.extend(judge.inputs());
    let worst = |reasons: &[Reason]| reasons.iter().map(|reason| reason.concern).min();
    // No run repairs the key of a CA, so none fails because of it.
    let of_run = plan.map(|_| worst(&reasons));
    reasons.extend(judge.keys_of_cas());
    reasons.sort_by_key(|reason| reason.concern);
    // What the components report follows from their broken certificates.
    let cause = reasons
        .first()
        .filter(|first| judge.is_certificate(&first.subject));
    if let Some(remedy) = cause.map(|first| first.remedy.clone()) {
        let consequences = reasons.iter_mut().filter(|one| {
            matches!(one.concern, Concern::Task | Concern::Node)
                && !judge.is_certificate(&one.subject)
        });
        consequences.for_each(|one| one.remedy.clone_from(&remedy));
    }
    let worst = worst(&reasons);
    let word = match worst {
        None => Word::Works,
        Some(Concern::Task | Concern::Node) => Word::DoesNotWork,
        Some(Concern::Certificate | Concern::Other | Concern::Unseen) => Word::WorksBut,
    };
    Verdict {
        achieved: match of_run.unwrap_or(worst) {
            Some(Concern::Task) => false,
            Some(Concern::Node) => !verification.has_lost_quorum && judge.is_left_out(verification),
            _ => true,
        },
        word,
        scope: verification.scope,
        reasons,
    }
}

/// The ids of the keys of CAs and for tokens that every user can read: with them, he can log in as anybody. A key that only a group can
/// read does not count, because kubespray installs that of etcd's CA so.
pub fn open_keys(inventory: &Inventory) -> impl Iterator<Item = &str> {
    let of_cas = inventory
        .authorities
        .iter()
        .map(|ca| (&*ca.id, &ca.key_path));
    let of_tokens = inventory
        .key_pairs
        .iter()
        .map(|pair| (&*pair.id, &pair.private_path));
    of_cas
        .chain(of_tokens)
        .filter_map(|(id, key)| (inventory.version(key)?.meta.mode & 0o004 != 0).then_some(id))
}

/// The obstacles for which no check fails.
fn obstacles(verification: &Verification, inventory: &Inventory) -> Vec<Reason> {
    let Some(live) = &inventory.live else {
        return Vec::new();
    };
    // A component that waits for a quorum is excused, but it could not start then either if another program has its port.
    let is_local = verification.scope == Scope::Local;
    let taken = live
        .obstacles
        .iter()
        .filter(|one| is_local && one.kind == ObstacleKind::Port);
    // If nothing says what runs, a component must have shown that it does.
    let signs_of_life = [CheckKind::Health, CheckKind::Heartbeat, CheckKind::Readyz];
    let mut checks = verification.checks.iter();
    let is_alive = checks.any(|check| signs_of_life.contains(&check.kind) && check.passed());
    let of_hidden = if is_alive {
        Concern::Unseen
    } else {
        Concern::Node
    };
    // The kubelet or the pods work only until their next start.
    let of_host = live
        .obstacles
        .iter()
        .filter(|one| matches!(one.kind, ObstacleKind::Host | ObstacleKind::Node));
    let all = taken
        .map(|one| (one, Concern::Node))
        .chain(live.hiding().map(|one| (one, of_hidden)))
        .chain(of_host.map(|one| (one, Concern::Other)));
    let reason = |(obstacle, concern): (&Obstacle, Concern)| Reason {
        concern,
        subject: obstacle.subject.clone(),
        text: obstacle.text.clone(),
        remedy: obstacle.hint.clone().into(),
    };
    all.map(reason).collect()
}

fn lost_quorum() -> Reason {
    Reason {
        concern: Concern::Node,
        subject: "etcd".to_owned(),
        text: "etcd has no quorum: it lost its quorum, or a member that answered, during the run".to_owned(),
        remedy: "look at the other members, and at who fills their ports: ss -tnp | cat -v; then: rescue-kit verify".into(),
    }
}

/// What a failed check of a running node says.
fn of_process(kind: CheckKind, subject: &str, why: &str) -> String {
    let what = match kind {
        CheckKind::Aggregated => "aggregated API ",
        CheckKind::Client => "login as ",
        CheckKind::Heartbeat => "kubelet of ",
        CheckKind::Kubelet => "request to the kubelet of ",
        CheckKind::Lease => "lease ",
        CheckKind::Member => "etcd member ",
        CheckKind::Ranges => "pod ranges of ",
        CheckKind::Runs => return format!("{subject} does not run: {why}"),
        CheckKind::Webhook => "webhook ",
        CheckKind::Write => return format!("the API takes no write: {why}"),
        _ => "",
    };
    format!("{what}{subject}: {why}")
}

struct Judge<'a> {
    inventory: &'a Inventory,
    profile: &'a Profile,
    plan: Option<&'a Plan>,
    findings: Vec<Finding>,
}

impl Judge<'_> {
    /// What no check fails for: components that were not restarted after a renewal, which work until their old certificate expires,
    /// and kubeconfigs that trust another CA, too.
    fn remarks(&self) -> impl Iterator<Item = Reason> {
        let findings = self.findings.iter();
        let remarks = findings.filter(|finding| {
            let kind = (finding.code, finding.severity);
            kind.0 == Code::NotRestarted || kind == (Code::TrustMismatch, Severity::Warning)
        });
        remarks.map(|finding| Reason {
            concern: Concern::Certificate,
            subject: finding.subject.clone(),
            text: finding.text.clone(),
            remedy: finding.remedy.clone(),
        })
    }

    fn open_keys(&self) -> impl Iterator<Item = Reason> {
        let is_open = |id: &str| open_keys(self.inventory).any(|open| open == id);
        let findings = self.findings.iter();
        let open = findings.filter(move |one| one.code == Code::Exposed && is_open(&one.subject));
        open.map(|finding| Reason {
            concern: Concern::Other,
            subject: OPEN_KEYS.to_owned(),
            text: finding.text.clone(),
            remedy: "close it, and replace it if another user may have read it: rescue-kit explain RK0301".into(),
        })
    }

    /// The manifests that copied files lack although they have others, and those that are no pod's. On the running node, the checks
    /// of its components fail.
    fn manifests(&self) -> Vec<Reason> {
        if self.inventory.scope != Scope::Files {
            return Vec::new();
        }
        let components = self.profile.component.values();
        let paths = components.filter_map(|component| component.manifest.as_deref());
        let is_there = |path: &&str| self.inventory.version(Path::new(path)).is_some();
        let (there, missing): (Vec<&str>, Vec<&str>) = paths.partition(is_there);
        let missing = missing.into_iter().filter(|_| !there.is_empty());
        let missing = missing.map(|path| format!("{path} is missing"));
        let odd = self.inventory.facts.all("unreadable").iter();
        let odd = odd.map(|fact| fact.value.clone());
        let reason = |text: String| Reason {
            concern: Concern::Other,
            subject: "manifests".to_owned(),
            text,
            remedy: "rescue-kit explain RK0014".into(),
        };
        missing.chain(odd).map(reason).collect()
    }

    /// The files that flags name, and that their components could not use.
    fn inputs(&self) -> impl Iterator<Item = Reason> {
        let facts = [UNUSABLE, UNUSABLE_SIGNER].map(|key| self.inventory.facts.all(key));
        facts.into_iter().flatten().map(|fact| Reason {
            concern: Concern::Other,
            subject: "flags".to_owned(),
            text: fact.value.clone(),
            remedy: "correct the flag, or restore the file: rescue-kit backup list".into(),
        })
    }

    /// The keys of CAs that cannot be read although a component needs them to start.
    fn keys_of_cas(&self) -> impl Iterator<Item = Reason> {
        self.inventory.unread_keys().map(|key| Reason {
            // A component that runs has read the key before it was damaged.
            concern: if key.is_certain && self.inventory.live.is_none() {
                Concern::Node
            } else {
                Concern::Other
            },
            subject: key.ca.id.clone(),
            text: key.text,
            remedy: key.hint.into(),
        })
    }

    fn reason(&self, check: &Check) -> Option<Reason> {
        let (why, concern) = match &check.outcome {
            Outcome::Pass => return None,
            Outcome::Fail(why) => (why, self.concern(check)),
            Outcome::Unchecked(why) => (why, Concern::Unseen),
        };
        let subject = &check.subject;
        let breaks = match concern {
            Concern::Task | Concern::Node => self.breaks(subject),
            _ => "",
        };
        let text = match check.kind {
            kind if kind.is_of_files() && breaks.is_empty() => format!("{subject} {why}"),
            kind if kind.is_of_files() => format!("{subject} {why}: {breaks}"),
            kind => of_process(kind, subject, why),
        };
        Some(Reason {
            concern,
            subject: subject.clone(),
            text,
            remedy: self.remedy(check),
        })
    }

    fn concern(&self, check: &Check) -> Concern {
        let is_own = |id: &str| self.profile.consumer(id).is_some();
        match check.kind {
            kind if kind.is_of_files() && self.is_of_task(check) => Concern::Task,
            // What a running node lacks for a missing name, its other checks tell.
            CheckKind::Names if self.inventory.live.is_some() => Concern::Certificate,
            kind if kind.is_of_files() && self.is_needed(&check.subject) => Concern::Node,
            kind if kind.is_of_files() => Concern::Certificate,
            CheckKind::Health if !is_own(&check.subject) => Concern::Other,
            CheckKind::Runs
            | CheckKind::Health
            | CheckKind::Readyz
            | CheckKind::Client
            | CheckKind::Lease
            | CheckKind::Heartbeat
            | CheckKind::Write
            | CheckKind::ColdStart => Concern::Node,
            _ => Concern::Other,
        }
    }

    /// Whether the run replaced what this check is about. If it replaced only the trusted CA of a kubeconfig, the client
    /// certificate there was not its task.
    fn is_of_task(&self, check: &Check) -> bool {
        let mut commits = self.plan.iter().flat_map(|plan| &plan.phases.commit);
        commits.any(|commit| {
            let is_trust = commit.parts.iter().all(|(slot, _)| *slot == Slot::Trust);
            commit.credential == check.subject && (!is_trust || check.kind == CheckKind::Trust)
        })
    }

    fn is_certificate(&self, id: &str) -> bool {
        self.inventory.credential(id).is_some() || self.inventory.authority(id).is_some()
    }

    /// Whether a component uses this certificate, CA or key pair.
    fn is_needed(&self, id: &str) -> bool {
        // What only a flag names serves a part of the clients, or one webhook.
        let rule = self.profile.credential.get(id);
        if rule.is_some_and(|rule| rule.signer.is_empty()) {
            return false;
        }
        if self.profile.consumer.is_empty() {
            // The pods of a control plane in Secrets use all of them.
            return true;
        }
        let authority = self.inventory.authority(id);
        let is_it = |used: &String| used == id || authority.is_some_and(|known| known.is(used));
        let mut consumers = self.profile.consumer.iter();
        consumers.any(|consumer| consumer.uses.keys().any(is_it))
    }

    /// Whether the operator left out all that the node lacks: broken certificates that the run did not touch, or the restart of a
    /// component.
    fn is_left_out(&self, verification: &Verification) -> bool {
        let Some(plan) = self.plan else { return false };
        let checks = verification.checks.iter();
        let broken = checks
            .filter(|check| check.kind.is_of_files() && matches!(check.outcome, Outcome::Fail(_)));
        let (left, others): (Vec<&Check>, Vec<&Check>) =
            broken.partition(|check| self.is_for_later(&check.subject, plan));
        let mut remaining = plan.remaining.iter();
        let awaits_restart = remaining.any(|left| self.profile.consumer(&left.consumer).is_some());
        let stops_node = |check: &&Check| self.concern(check) == Concern::Node;
        !others.iter().any(stops_node) && (awaits_restart || !left.is_empty())
    }

    /// Whether the operator excluded this certificate, or asked for something else than its renewal, such as a rotation.
    fn is_for_later(&self, id: &str, plan: &Plan) -> bool {
        match self.inventory.credential(id) {
            Some(credential) => {
                let is_rotation = plan.policy.rotation.is_some() || plan.rotated().is_some();
                !plan.policy.selects(id) || !credential.external && is_rotation
            },
            None => self.inventory.authority(id).is_some_and(|ca| {
                let is_excluded = |id: &str| !plan.policy.selects(id);
                let mut leaves = self.inventory.credentials.iter();
                is_excluded(id) || leaves.any(|leaf| ca.is(&leaf.signer) && is_excluded(&leaf.id))
            }),
        }
    }

    /// What stops working without this certificate, from the profile.
    fn breaks(&self, id: &str) -> &str {
        let credential = self.profile.credential.get(id);
        let authority = self.profile.authority.get(id);
        credential
            .map(|credential| credential.breaks.as_str())
            .or_else(|| authority.map(|authority| authority.breaks.as_str()))
            .unwrap_or_default()
    }

    fn remedy(&self, check: &Check) -> Remedy {
        if !check.kind.is_of_files() {
            return finding::remedy_of_check(check, self.profile);
        }
        let credential = self.inventory.credential(&check.subject);
        let is_renewed_here = credential.is_some_and(|credential| {
            let signer = self.inventory.authority(&credential.signer);
            !credential.external && !signer.is_some_and(AuthorityState::is_elsewhere)
        });
        if is_renewed_here {
            return "rescue-kit run".into();
        }
        let mut findings = self.findings.iter();
        let found = findings.find(|finding| finding.subject == check.subject);
        found.map_or(Remedy::Nothing, |finding| finding.remedy.clone())
    }
}

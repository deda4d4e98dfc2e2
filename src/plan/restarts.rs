//! Plans which processes restart, in which order, and how to check that each uses the new files.
//!
//! `need` decides it for each process. One that reads a changed file only at its start (`uses` in the profile) restarts. One that
//! reloads by itself is only checked, and restarted if it does not reload in time. The kubelet writes its own certificate and starts
//! all static pods, so it is stopped while its files are replaced and the pods' sandboxes are stopped. When it starts again, it
//! starts all pods at once, even if the API server is down. A running kubelet would wait for the API server before it removes
//! a pod (kubernetes/kubernetes, pkg/kubelet/kubelet.go, `deletePod`).

use crate::diagnose::defect::{self, Defect, RenewBefore, Status};
use crate::diagnose::{not_reloaded, quorum};
use crate::node::inventory::{CredentialState, Inventory, KeyChange, Placement};
use crate::node::live_state::{Check, CheckKind, Live, Member, Obstacle, ObstacleKind, Outcome};
use crate::node::location::Observed;
use crate::node::profile::{CONTROLLER_MANAGER, Consumer, Profile, Reads, RestartKind, Role};
use crate::pki::name::command_line;
use crate::plan::rotation::Rotation;
use crate::plan::step::{
    Converge, Hold, Phase, ProcessAction, Proof, Remaining, controls_processes,
};
use crate::plan::{Policy, Restart};

/// Seconds to wait until a process reloads its files by itself. This usually takes a tenth of a second, but may take long on a
/// busy node; waiting costs less than an unnecessary restart.
const RELOAD_TIMEOUT: u32 = 15;
/// Seconds that a restarted process may take to work again, on a slow node under load.
const START_TIMEOUT: u32 = 180;

/// Why a request is approved.
const APPROVE: &str = "was asked for (--approve-serving), if its names are this node's own";

/// Seconds to wait until the kubelets of all nodes report.
const NODES_TIMEOUT: u32 = 600;

/// The steps before and after the files are replaced.
#[derive(Default)]
pub(super) struct Restarts {
    pub(super) hold: Vec<Hold>,
    pub(super) converge: Vec<Converge>,
    /// What the operator must fix before anything can start.
    pub(super) waits: Option<Remaining>,
    /// The broken credential because of which components that may run are not restarted.
    pub(super) left_out: Option<String>,
}

impl Restarts {
    /// How many seconds the API server will probably not answer; longer if etcd restarts, too.
    pub(super) fn downtime(&self, profile: &Profile) -> u32 {
        let stops = |role: Role| {
            profile
                .with_role(role)
                .is_some_and(|consumer| self.stops(&consumer.id))
        };
        match (stops(Role::ApiServer), stops(Role::Etcd)) {
            (_, true) => 5,
            (true, false) => 4,
            (false, false) => 0,
        }
    }

    /// No restarts, because the plan leaves out a broken credential that a component needs. `fails` says how: "cannot work".
    fn without(broken: &str, consumer: &Consumer, fails: &str) -> Self {
        let waits = Remaining {
            consumer: consumer.id.clone(),
            command: Some("rescue-kit run".to_owned()),
            why: format!(
                "{fails} while {broken} is left out, so this run restarts nothing; renew that or install its answer, then"
            ),
        };
        Self {
            waits: Some(waits),
            left_out: Some(broken.to_owned()),
            ..Self::default()
        }
    }

    /// Whether the plan ends the process of this component.
    fn stops(&self, id: &str) -> bool {
        let mut steps = self.converge.iter();
        steps.any(|step| {
            step.who == id && matches!(step.act, ProcessAction::Restart | ProcessAction::Stop)
        })
    }

    /// Whether the plan starts this component.
    pub(super) fn starts(&self, id: &str) -> bool {
        let mut steps = self.converge.iter();
        steps.any(|step| {
            step.who == id && matches!(step.act, ProcessAction::Start | ProcessAction::Restart)
        })
    }
}

/// Why the kubelet starts again if nothing else requires a restart.
const KUBELET_STOPPED: &str = "was stopped while files and pods were replaced";

/// What a component has to do to use the new files.
#[derive(Clone, Debug, Eq, PartialEq)]
enum Need {
    Nothing,
    /// Reload by itself, which is only checked.
    Proof(String),
    /// Restart.
    Restart(String),
    /// Start: it does not run.
    Start(String),
}

/// Plans how the components that read the changed credentials start to use them.
pub(super) fn plan(
    changed: &[String],
    keys: &[KeyChange],
    inventory: &Inventory,
    profile: &Profile,
    policy: &Policy,
) -> Restarts {
    let Some(live) = &inventory.live else {
        return Restarts::default();
    };
    if policy.restart == Restart::Never {
        return Restarts::default();
    }
    if let Some(waits) = blocked_start(changed, inventory, live, profile) {
        return Restarts {
            waits: Some(waits),
            ..Restarts::default()
        };
    }
    if let Some(blocked) = blocked_proof(changed, inventory, live, profile) {
        return blocked;
    }
    let needs: Vec<(&Consumer, Need)> = profile
        .consumer
        .iter()
        .map(|consumer| {
            (
                consumer,
                need(consumer, changed, inventory, live, policy, profile),
            )
        })
        .collect();
    let mut draft = Draft {
        live,
        steps: Vec::new(),
    };
    if needs.iter().all(|(_, need)| *need == Need::Nothing) {
        let mut health = live.health.iter();
        if policy.approve_serving && health.any(|check| check.kind == CheckKind::Approval) {
            draft.push("kubelet", ProcessAction::Approve, APPROVE);
        }
        draft.approve_requests(policy);
        if has_outdated_copies(live) {
            draft.publish(keys, inventory, policy);
        }
        return Restarts {
            converge: draft.steps,
            ..Restarts::default()
        };
    }
    let held = held(&needs, inventory, live, profile);
    if let Some((kubelet, _)) = &held
        && let Some(blocked) = blocked_kubelet(kubelet, changed, inventory, profile)
    {
        return blocked;
    }
    if held.is_some() {
        draft.stop_pods(&needs);
    }
    draft.start_all(&needs, held.is_some(), policy);
    if profile.with_role(Role::ApiServer).is_some() {
        let steady = "all processes keep running and renew their leases";
        draft.push("node", ProcessAction::Settle, steady);
    } else if profile.kubelet_reports() {
        let steady = "the kubelet renews its lease";
        draft.push("node", ProcessAction::Settle, steady);
    }
    if policy.approve_serving && profile.with_role(Role::ApiServer).is_some() {
        draft.push("kubelet", ProcessAction::Approve, APPROVE);
    }
    draft.approve_requests(policy);
    let renewed = inventory
        .authorities
        .iter()
        .any(|known| changed.contains(&known.id));
    if renewed && profile.with_role(Role::ApiServer).is_some() || has_outdated_copies(live) {
        draft.publish(keys, inventory, policy);
    }
    let steps = held.map(|(who, why)| Hold {
        id: Phase::Hold.after(0),
        who: who.id.clone(),
        why,
    });
    Restarts {
        hold: steps.into_iter().collect(),
        converge: draft.steps,
        ..Restarts::default()
    }
}

/// Whether a copy of the CAs in the API was looked at, and is not known to be as the files.
fn has_outdated_copies(live: &Live) -> bool {
    let mut checks = live.health.iter();
    checks
        .any(|check| matches!(check.kind, CheckKind::Copy | CheckKind::Dropped) && !check.passed())
}

fn need(
    consumer: &Consumer,
    changed: &[String],
    inventory: &Inventory,
    live: &Live,
    policy: &Policy,
    profile: &Profile,
) -> Need {
    let used = |reads: fn(&Reads) -> bool| -> Vec<&str> {
        let used = consumer.uses.iter();
        let used = used.filter(|(id, how)| changed.contains(id) && reads(how));
        used.map(|(id, _)| id.as_str()).collect()
    };
    let concerned = consumer.uses.keys().any(|id| changed.contains(id));
    if policy.is_narrowed() && !concerned {
        return Need::Nothing;
    }
    // A worker's kubelet cannot start before its requested certificate arrives. For a control plane, see `blocked_start` and
    // `blocked_kubelet`.
    let is_worker = profile.with_role(Role::ApiServer).is_none();
    let is_kubelet = consumer.role == Some(Role::Kubelet);
    if is_worker && is_kubelet && broken_at_start(consumer, changed, inventory).is_some() {
        return Need::Nothing;
    }
    let is_unit = !matches!(consumer.restart, RestartKind::Cri(_));
    let kubelet = profile.with_role(Role::Kubelet);
    let kubelet_is_down = kubelet.is_some_and(|kubelet| is_down(&kubelet.id, live));
    if live.identity(&consumer.id).is_none() && (is_unit || !changed.is_empty() || kubelet_is_down)
    {
        let state = live.consumer(&consumer.id).map_or("", |c| c.state.as_str());
        return Need::Start(format!("does not run ({state})"));
    }
    if policy.restart == Restart::Always {
        return Need::Restart("all are restarted (--restart always)".to_owned());
    }
    let at_start = used(|reads| *reads == Reads::Start);
    if !at_start.is_empty() {
        return Need::Restart(format!("reads {} only when it starts", at_start.join(", ")));
    }
    if let Some(id) = not_reloaded::outdated(consumer, inventory) {
        return Need::Restart(format!("started before {id} was renewed"));
    }
    if not_reloaded::manifest_changed(consumer, profile, inventory) {
        return Need::Restart("started before its manifest was changed".to_owned());
    }
    if consumer.role == Some(Role::Kubelet) && lost_heartbeat(live) {
        return Need::Restart("does not report although the API server answers".to_owned());
    }
    if let Some(port) = not_reloaded::unserved(consumer, inventory, live) {
        return Need::Proof(format!("does not serve the certificate of {port}'s file"));
    }
    match used(|reads| *reads != Reads::Start) {
        by_itself if by_itself.is_empty() => Need::Nothing,
        by_itself => Need::Proof(format!("reads {} again by itself", by_itself.join(", "))),
    }
}

/// Why nothing can be started: no component runs, and the kubelet, which starts all others, would exit because its own broken
/// certificate is not renewed by this plan.
fn blocked_start(
    changed: &[String],
    inventory: &Inventory,
    live: &Live,
    profile: &Profile,
) -> Option<Remaining> {
    // On a worker the kubelet is the only component, and is reported elsewhere.
    profile.with_role(Role::ApiServer)?;
    let kubelet = profile.with_role(Role::Kubelet)?;
    let starts_all = |consumer: &Consumer| {
        consumer.id == kubelet.id || matches!(consumer.restart, RestartKind::Cri(_))
    };
    let mut consumers = profile.consumer.iter();
    if !consumers.all(|consumer| starts_all(consumer) && is_down(&consumer.id, live)) {
        return None;
    }
    let broken = broken_at_start(kubelet, changed, inventory)?;
    Some(Remaining {
        consumer: kubelet.id.clone(),
        command: Some(format!("rescue-kit csr generate --out DIR --only {broken}")),
        why: format!(
            "would exit, because {broken} is left out; renew it here, or where its CA's key is"
        ),
    })
}

/// No restarts, if none could be proved: the API server does not work, and this plan leaves out a broken certificate with which it or etcd
/// serves or is asked, or those of all administrators. The run would never end, and keep the one that brings them from beginning.
fn blocked_proof(
    changed: &[String],
    inventory: &Inventory,
    live: &Live,
    profile: &Profile,
) -> Option<Restarts> {
    let server = profile
        .with_role(Role::ApiServer)
        .filter(|_| !is_ready(live))?;
    let both = profile.with_role(Role::Etcd).into_iter().chain([server]);
    let mut needed = both.flat_map(|consumer| {
        let ports = consumer.serves.iter().filter(|port| !port.by_name);
        ports
            .filter_map(|port| port.credential.as_ref())
            .chain(&consumer.ask)
    });
    let is_broken = |id: &&String| {
        let credential = inventory.credential(id);
        credential.is_some_and(|one| !one.external && stays_broken(one, changed, inventory))
    };
    let logs_in = |id: &String| {
        let is_there = inventory.credential(id).is_some_and(|one| {
            let mut groups = one
                .cert()
                .into_iter()
                .flat_map(|cert| cert.subject.organizations());
            one.kubeconfig.is_some() || groups.any(|group| group == "system:masters")
        });
        changed.contains(id) || is_there && !is_broken(&id)
    };
    let of_admin = profile.admin.iter().find(is_broken);
    let of_admin = of_admin.filter(|_| !profile.admin.iter().any(logs_in));
    let needed = needed.find(is_broken).map(|id| (id, "work"));
    let (broken, verb) = needed.or_else(|| Some((of_admin?, "be checked")))?;
    Some(Restarts::without(broken, server, &format!("cannot {verb}")))
}

/// No restarts, if the kubelet could not start: it would start none of the stopped pods.
fn blocked_kubelet(
    kubelet: &Consumer,
    changed: &[String],
    inventory: &Inventory,
    profile: &Profile,
) -> Option<Restarts> {
    let mut consumers = profile.consumer.iter();
    consumers.find(|consumer| matches!(consumer.restart, RestartKind::Cri(_)))?;
    let broken = broken_at_start(kubelet, changed, inventory)?;
    // It starts with any certificate that it can load and that has not expired (`isClientConfigStillValid` in
    // kubernetes/kubernetes, `pkg/kubelet/certificate/bootstrap/bootstrap.go`).
    let credential = inventory.credential(broken)?;
    let defects = defect::of_credential(credential, inventory, RenewBefore::Expired);
    defects.iter().find(|one| {
        **one == Defect::KeyMismatch
            || matches!(
                one.status(),
                Status::Expired | Status::Missing | Status::Unreadable
            )
    })?;
    // With a valid bootstrap kubeconfig it would start.
    Some(Restarts::without(broken, kubelet, "might not start again"))
}

/// A broken credential that this plan does not renew, and without which a component exits at its start.
fn broken_at_start<'a>(
    consumer: &Consumer,
    changed: &[String],
    inventory: &'a Inventory,
) -> Option<&'a str> {
    // A missing serving certificate does not keep a component from starting.
    let is_served = |id: &str| {
        let mut served = consumer.serves.iter();
        served.any(|port| port.credential.as_deref() == Some(id))
    };
    let is_broken = |credential: &&CredentialState| {
        let id = credential.id.as_str();
        consumer.uses.get(id) == Some(&Reads::Start)
            && !matches!(credential.placement, Placement::Delegated { .. })
            && !is_served(id)
            && stays_broken(credential, changed, inventory)
    };
    let mut credentials = inventory.credentials.iter();
    credentials
        .find(is_broken)
        .map(|credential| credential.id.as_str())
}

/// Whether a credential is broken, and this plan does not renew it.
fn stays_broken(credential: &CredentialState, changed: &[String], inventory: &Inventory) -> bool {
    let defects = defect::of_credential(credential, inventory, RenewBefore::Expired);
    !changed.contains(&credential.id) && defect::status(&defects) != Status::Ok
}

fn is_down(id: &str, live: &Live) -> bool {
    live.consumer(id)
        .is_some_and(|consumer| consumer.identity == Observed::Absent)
}

/// Whether the API server says that this node's kubelet does not report.
fn lost_heartbeat(live: &Live) -> bool {
    let mut checks = live
        .health
        .iter()
        .filter(|check| check.kind == CheckKind::Heartbeat);
    checks.any(|check| matches!(check.outcome, Outcome::Fail(_)))
}

/// The kubelet, if it must be stopped while files are replaced, and why. That is so if it restarts anyway; if etcd restarts,
/// which stops quickly only after its clients; or if pods restart while the API server is down, because a running kubelet would
/// not start pods whose manifests were edited; or while it is down itself, or the disk of the images is nearly full. A kubelet that
/// neither starts the control plane nor writes its own certificate is restarted like any other component.
fn held<'a>(
    needs: &[(&'a Consumer, Need)],
    inventory: &Inventory,
    live: &Live,
    profile: &'a Profile,
) -> Option<(&'a Consumer, String)> {
    let kubelet = profile.with_role(Role::Kubelet)?;
    let starts_pods = profile
        .consumer
        .iter()
        .any(|consumer| matches!(consumer.restart, RestartKind::Cri(_)));
    let writes = inventory.credentials.iter().any(|credential| {
        kubelet.uses.contains_key(&credential.id)
            && matches!(credential.placement, Placement::Pem { .. })
            && credential.chain != Observed::Absent
    });
    if !starts_pods && !writes {
        return None;
    }
    let of = |role: Role| {
        let mut needs = needs
            .iter()
            .filter(|(consumer, _)| consumer.role == Some(role));
        needs
            .next()
            .map(|(consumer, need)| (&consumer.restart, need))
    };
    match of(Role::Kubelet)?.1 {
        Need::Restart(why) | Need::Start(why) => return Some((kubelet, why.clone())),
        Need::Nothing | Need::Proof(_) => {},
    }
    if let Some((RestartKind::Cri(_), Need::Restart(_))) = of(Role::Etcd) {
        let why = "would restart the pods that have to stop together with etcd";
        return Some((kubelet, why.to_owned()));
    }
    let mut pods = needs
        .iter()
        .filter(|(consumer, _)| matches!(consumer.restart, RestartKind::Cri(_)));
    let goes = pods.any(|(_, need)| matches!(need, Need::Restart(_) | Need::Start(_)));
    let why = if is_down(&kubelet.id, live) {
        "does not run, and must start the pods"
    } else if !is_ready(live) {
        "would wait for the API server before it starts pods whose manifests were edited"
    } else if live.low_disk.is_some() {
        "would wait for exited containers, which keep it from deleting their images on the full disk"
    } else {
        return None;
    };
    goes.then(|| (kubelet, why.to_owned()))
}

/// Whether the API server reported that it is ready.
fn is_ready(live: &Live) -> bool {
    let mut checks = live
        .health
        .iter()
        .filter(|check| check.kind == CheckKind::Readyz);
    let asked = checks.clone().next().is_some();
    asked && checks.all(Check::passed)
}

/// Builds the converge steps.
struct Draft<'a> {
    live: &'a Live,
    steps: Vec<Converge>,
}

impl Draft<'_> {
    /// Starts the components in their order. With `--hold-controllers`, those that evict pods wait for the nodes.
    fn start_all(&mut self, needs: &[(&Consumer, Need)], is_held: bool, policy: &Policy) {
        let kept = needs.iter().filter(|(consumer, need)| {
            policy.hold_controllers
                && consumer.evicts
                && matches!(need, Need::Restart(_) | Need::Start(_))
                && (is_held || !matches!(consumer.restart, RestartKind::Cri(_)))
        });
        let kept: Vec<&Consumer> = kept.map(|(consumer, _)| *consumer).collect();
        let pods = kept
            .iter()
            .filter(|consumer| matches!(consumer.restart, RestartKind::Cri(_)));
        for consumer in pods {
            self.push(
                &consumer.id,
                ProcessAction::SetAside,
                "evicts the pods of nodes that do not report (--hold-controllers)",
            );
        }
        for (consumer, need) in needs {
            if kept.iter().any(|kept| kept.id == consumer.id) {
                self.release(consumer);
            }
            self.start(consumer, need, is_held);
        }
    }

    /// Stops the pods that have to restart while the kubelet is stopped; clients before servers, so that each stops quickly.
    fn stop_pods(&mut self, needs: &[(&Consumer, Need)]) {
        let etcd_goes = needs.iter().any(|(consumer, need)| {
            consumer.role == Some(Role::Etcd) && matches!(need, Need::Restart(_) | Need::Start(_))
        });
        for (consumer, need) in needs.iter().rev() {
            if !matches!(consumer.restart, RestartKind::Cri(_)) {
                continue;
            }
            match need {
                Need::Restart(why) => self.push(&consumer.id, ProcessAction::Stop, why),
                Need::Start(_) => {
                    let why = "does not run, and may be about to start with the former files";
                    self.push(&consumer.id, ProcessAction::Stop, why);
                },
                _ if etcd_goes && consumer.role == Some(Role::ApiServer) => {
                    self.push(
                        &consumer.id,
                        ProcessAction::Stop,
                        "etcd stops only after its clients",
                    );
                },
                Need::Nothing | Need::Proof(_) => {},
            }
        }
    }

    /// Starts or restarts a component if necessary, and checks it.
    fn start(&mut self, consumer: &Consumer, need: &Need, held: bool) {
        let is_pod = matches!(consumer.restart, RestartKind::Cri(_));
        let was = self
            .live
            .identity(&consumer.id)
            .map(|identity| identity.name.clone());
        let stopped = self.steps.iter().any(|step| step.who == consumer.id);
        let restarted = |was| Proof {
            was,
            reload: None,
            within: START_TIMEOUT,
        };
        let (act, proof, why) = match need {
            Need::Nothing | Need::Proof(_) if held && consumer.role == Some(Role::Kubelet) => {
                (None, restarted(was), KUBELET_STOPPED)
            },
            Need::Nothing if stopped => {
                (None, restarted(was), "was stopped so that etcd could stop")
            },
            Need::Nothing => return,
            Need::Proof(why) if stopped => (None, restarted(was), why.as_str()),
            Need::Proof(why) => {
                let proof = Proof {
                    was: None,
                    reload: Some(RELOAD_TIMEOUT),
                    within: START_TIMEOUT,
                };
                (None, proof, why.as_str())
            },
            Need::Restart(why) | Need::Start(why) if is_pod && held => {
                (None, restarted(was), why.as_str())
            },
            Need::Restart(why) if consumer.role == Some(Role::Kubelet) => {
                (Some(ProcessAction::Start), restarted(was), why.as_str())
            },
            Need::Start(why) if !is_pod => {
                (Some(ProcessAction::Start), restarted(None), why.as_str())
            },
            Need::Restart(why) | Need::Start(why) => {
                (Some(ProcessAction::Restart), restarted(was), why.as_str())
            },
        };
        if held && consumer.role == Some(Role::Kubelet) && act.is_none() {
            self.push(&consumer.id, ProcessAction::Start, KUBELET_STOPPED);
        }
        if let Some(act) = act {
            self.push(&consumer.id, act, &with_command(why, consumer));
        }
        self.push(&consumer.id, ProcessAction::Prove(proof), why);
    }

    /// Starts a controller that was held back, after all kubelets report, so that it evicts no pods.
    fn release(&mut self, consumer: &Consumer) {
        let proof = Proof {
            within: NODES_TIMEOUT,
            ..Proof::default()
        };
        self.push(
            "node",
            ProcessAction::Nodes(proof),
            "the controllers evict the pods of nodes that do not report",
        );
        if matches!(consumer.restart, RestartKind::Cri(_)) {
            self.push(
                &consumer.id,
                ProcessAction::PutBack,
                "was held back until all kubelets report",
            );
        }
    }

    /// Updates the copies of the CAs in the API.
    fn publish(&mut self, keys: &[KeyChange], inventory: &Inventory, policy: &Policy) {
        let coming: Vec<_> = keys.iter().flat_map(KeyChange::added).collect();
        let earlier = inventory
            .unwanted_keys()
            .into_iter()
            .filter(|key| !coming.contains(key));
        let mut former: Vec<_> = keys.iter().flat_map(KeyChange::removed).collect();
        let drops =
            !former.is_empty() || policy.rotation.as_ref().is_some_and(Rotation::drops_copies);
        former.extend(earlier);
        let why = "API objects contain copies of the CAs";
        self.push(
            "node",
            ProcessAction::Publish {
                former,
                coming,
                drops,
            },
            why,
        );
    }

    fn approve_requests(&mut self, policy: &Policy) {
        let why = "was asked for (--approve-request), if it has no other names, and none of a control plane";
        for named in &policy.approve_requests {
            self.push("node", ProcessAction::ApproveRequest(named.clone()), why);
        }
    }

    fn push(&mut self, who: &str, act: ProcessAction, why: &str) {
        self.steps.push(Converge {
            id: Phase::Converge.after(self.steps.len()),
            who: who.to_owned(),
            act,
            why: why.to_owned(),
        });
    }
}

/// A layout can name any program, which root then runs: the operator must see it before he agrees.
fn with_command(why: &str, consumer: &Consumer) -> String {
    let RestartKind::Command(argv) = &consumer.restart else {
        return why.to_owned();
    };
    format!("{why}; runs the layout's command: {}", command_line(argv))
}

/// An etcd member that does not answer, while the plan would stop this node's healthy member: etcd could lose its quorum.
pub(super) fn silent_peer<'a>(
    restarts: &Restarts,
    inventory: &'a Inventory,
    profile: &Profile,
) -> Option<&'a Member> {
    let stops = restarts
        .converge
        .iter()
        .any(|step| matches!(step.act, ProcessAction::Restart | ProcessAction::Stop));
    quorum::missed_voter(inventory, profile).filter(|_| stops)
}

/// The obstacles that prevent this plan. If it neither stops nor starts a process, only a full disk counts, and an alarm of etcd if it checks one.
pub(super) fn blocking_obstacles<'a>(
    restarts: &Restarts,
    live: &'a Live,
    profile: &Profile,
) -> Vec<&'a Obstacle> {
    let acts = controls_processes(&restarts.converge);
    // A masked unit matters only if the plan has to start it.
    let is_started = |unit: &str| {
        let unit = unit.trim_end_matches(".service");
        let mut consumers = profile.consumer.iter();
        consumers.any(|consumer| {
            matches!(&consumer.restart, RestartKind::Systemd(own) if own == unit)
                && restarts.starts(&consumer.id)
        })
    };
    let forbidding = live.forbidding().filter(|obstacle| match obstacle.kind {
        ObstacleKind::Unit => is_started(&obstacle.subject),
        // With expired certificates, etcdctl cannot clear the alarm.
        ObstacleKind::Etcd => !restarts.converge.is_empty(),
        // The controller manager exits when it loses its lease.
        ObstacleKind::Node => profile.consumer.iter().any(|one| {
            let is_needed = one.id == CONTROLLER_MANAGER
                || matches!(one.role, Some(Role::ApiServer | Role::Etcd));
            is_needed && restarts.stops(&one.id)
        }),
        _ => acts || !is_about_processes(obstacle),
    });
    forbidding.collect()
}

/// Whether an obstacle matters only to a plan that stops, starts or checks processes.
pub(super) fn is_about_processes(obstacle: &Obstacle) -> bool {
    obstacle.kind != ObstacleKind::Disk
}

//! Findings about running components: obstacles to a restart, old certificates in use, failed health checks.

use crate::diagnose::finding::{Code, Finding, Severity, finding};
use crate::diagnose::not_reloaded;
use crate::diagnose::remedy::Remedy;
use crate::diagnose::runbook;
use crate::node::inventory::Inventory;
use crate::node::live_state::{Check, CheckKind, Live, Obstacle, ObstacleKind, Outcome};
use crate::node::location::Observed;
use crate::node::profile::{Consumer, Profile, RestartKind, Role};

impl Finding {
    /// Reports what would prevent a component from starting again.
    pub fn of_obstacle(obstacle: &Obstacle) -> Self {
        let code = match obstacle.kind {
            ObstacleKind::Disk => Code::Disk,
            ObstacleKind::Host => Code::Host,
            ObstacleKind::Systemd => Code::Systemd,
            ObstacleKind::Runtime => Code::Runtime,
            ObstacleKind::Manifest => Code::Manifest,
            ObstacleKind::Image => Code::Image,
            ObstacleKind::Mount => Code::Mount,
            ObstacleKind::Etcd => Code::Etcd,
            ObstacleKind::Node => Code::Node,
            ObstacleKind::Port => Code::Port,
            ObstacleKind::StartLimit => Code::StartLimit,
            ObstacleKind::Unit => Code::Unit,
            ObstacleKind::Rival => Code::Rival,
            ObstacleKind::Signer => Code::Signer,
        };
        let severity = if obstacle.kind.forbids_restart() {
            Severity::Critical
        } else {
            Severity::Warning
        };
        Self {
            code,
            severity,
            subject: obstacle.subject.clone(),
            text: obstacle.text.clone(),
            remedy: obstacle.hint.clone().into(),
        }
    }
}

/// What to do about a failed check of a running node, unless the check says so itself.
pub fn remedy_of_check(check: &Check, profile: &Profile) -> Remedy {
    if !check.hint.is_empty() {
        return check.hint.as_str().into();
    }
    if let Outcome::Fail(why) | Outcome::Unchecked(why) = &check.outcome
        && let Some(command) = runbook::explanation(why)
    {
        return command.into();
    }
    let with_role = |role| profile.with_role(role);
    let concerned = match check.kind {
        CheckKind::Member | CheckKind::Heartbeats => {
            return "on those nodes: rescue-kit run".into();
        },
        CheckKind::Dropped => {
            return "on the other control planes, then here: rescue-kit ca rotate drop".into();
        },
        CheckKind::Served => return Remedy::Restart,
        CheckKind::Runs | CheckKind::Health | CheckKind::Listens => {
            let mut consumers = profile.consumer.iter();
            consumers.find(|consumer| {
                let (id, subject) = (consumer.id.as_str(), check.subject.as_str());
                subject == id || subject.starts_with(&format!("{id} on 1"))
            })
        },
        CheckKind::Lease => {
            let mut consumers = profile.consumer.iter();
            consumers.find(|consumer| consumer.lease.as_ref() == Some(&check.subject))
        },
        CheckKind::Heartbeat | CheckKind::Kubelet => with_role(Role::Kubelet),
        CheckKind::Readyz | CheckKind::Client | CheckKind::Write => with_role(Role::ApiServer),
        _ => None,
    };
    concerned
        .and_then(log_command)
        .map_or(Remedy::Nothing, Remedy::from)
}

/// The command that shows the last lines of a component's log, without any tool of Kubernetes.
fn log_command(consumer: &Consumer) -> Option<String> {
    match &consumer.restart {
        RestartKind::Systemd(unit) => Some(format!("journalctl -u {unit} -n 20 --no-pager")),
        RestartKind::Cri(name) => Some(format!(
            "tail -n 20 /var/log/pods/kube-system_{name}-*/*/*.log | cat -v"
        )),
        RestartKind::Command(_) => None,
    }
}

/// `is_expired`: a certificate is broken, so failed checks of the components are its consequences.
pub(super) fn findings(
    live: &Live,
    inventory: &Inventory,
    profile: &Profile,
    is_expired: bool,
) -> Vec<Finding> {
    let consumers = profile.consumer.iter();
    let mut all: Vec<Finding> = consumers
        .flat_map(|consumer| of_consumer(consumer, live, inventory, profile))
        .collect();
    for check in &live.health {
        if let Outcome::Fail(why) = &check.outcome {
            let text = format!("{} of {}: {why}", check.kind, check.subject);
            let remedy = if is_expired {
                Remedy::Restart
            } else {
                remedy_of_check(check, profile)
            };
            all.push(warning(Code::Unwell, &check.subject, text, remedy));
        }
    }
    for member in &live.members {
        if let (false, Outcome::Fail(why)) = (member.here, &member.state) {
            let text = format!("etcd member {} {why}", member.name);
            let hint = "run on that node: rescue-kit inspect";
            all.push(warning(Code::Peer, &member.name, text, hint));
        }
    }
    for other in &live.others {
        let text = format!("{} uses {}", other.name, other.mounts.join(", "));
        let hint = "restart it after a renewal if it does not reload its files by itself";
        let (code, name) = (Code::OtherConsumer, &other.name);
        all.push(finding(code, Severity::Info, name, text, hint));
    }
    all
}

/// Reports a component that does not run, or that still uses old files.
fn of_consumer(
    consumer: &Consumer,
    live: &Live,
    inventory: &Inventory,
    profile: &Profile,
) -> Vec<Finding> {
    let (id, mut all) = (&consumer.id, Vec::new());
    let running = live.consumer(id);
    if let Some(running) = running.filter(|running| running.identity == Observed::Absent) {
        let text = format!("{id} does not run: {}", running.state);
        let is_other = runbook::is_no_certificate(&running.state);
        let own = runbook::explanation(&running.state).filter(|_| is_other);
        let (code, hint) = match own {
            Some(command) => (Code::Exits, command.into()),
            None => (Code::Unwell, Remedy::Restart),
        };
        all.push(finding(code, Severity::Critical, id, text, hint));
    }
    if let Some(credential) = not_reloaded::outdated(consumer, inventory) {
        let text = format!(
            "{credential} was renewed, but {id} was not restarted and still uses the old one"
        );
        all.push(warning(Code::NotRestarted, id, text, Remedy::Restart));
    }
    if not_reloaded::manifest_changed(consumer, profile, inventory) {
        let text = format!(
            "the manifest of {id} was changed, but its pod still runs with the old manifest"
        );
        all.push(warning(Code::NotRestarted, id, text, Remedy::Restart));
    }
    if let Some(credential) = not_reloaded::unserved(consumer, inventory, live) {
        let text = format!("{id} serves another certificate than the one in {credential}'s file");
        all.push(warning(Code::NotServed, id, text, Remedy::Restart));
    }
    all
}

fn warning(code: Code, subject: &str, text: String, remedy: impl Into<Remedy>) -> Finding {
    finding(code, Severity::Warning, subject, text, remedy)
}

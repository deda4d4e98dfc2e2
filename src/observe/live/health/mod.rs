//! Asks each component for its health. A component that cannot be asked counts as unchecked, never as healthy.

pub(crate) mod cluster;
pub(crate) mod copies;
pub(crate) mod pod_ranges;
pub(crate) mod proof;
pub(crate) mod serving;
pub(crate) mod worker;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::host::clock;
use crate::host::fs::rights::FIRST_USER;
use crate::host::https;
use crate::host::kube::{Kube, KubeError};
use crate::host::kubelet;
use crate::host::listener;
use crate::host::parallel;
use crate::node::live_state::{
    self, Check, CheckKind, Live, Member, Obstacle, ObstacleKind, Outcome, Running,
};
use crate::node::location::Observed;
use crate::node::profile::{Consumer, Profile, Role};
use crate::observe::clients::{Access, with_causes};
use crate::observe::live::{Depth, ports, processes};

/// The timeout of one request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// How long an API server may say that it is not ready before a proof believes it.
const PATIENCE: Duration = Duration::from_secs(3);

/// How long a proof waits for a kubelet that is starting.
const START: Duration = Duration::from_secs(10);

/// Asks etcd, the API server and the kubelet in parallel: each that does not answer takes the whole timeout.
pub(super) fn look(access: &Access, depth: Depth, live: &mut Live) {
    let has = |role: Role| access.profile.with_role(role).is_some();
    let seen = &*live;
    let silent = silent_member(access, seen);
    let questions: [(bool, &(dyn Fn() -> _ + Sync)); 4] = [
        (has(Role::Etcd), &|| etcd(access, silent.as_deref(), depth)),
        (true, &|| {
            members(access, seen, depth == Depth::Proof || silent.is_none())
        }),
        (has(Role::ApiServer) && depth != Depth::Local, &|| {
            api(access, depth)
        }),
        (
            !has(Role::ApiServer) && access.profile.kubelet_reports(),
            &|| (worker::look(access, depth, TIMEOUT), Vec::new()),
        ),
    ];
    let questions: Vec<_> = questions.iter().filter(|(is_asked, _)| *is_asked).collect();
    let asked = parallel::all(&questions, |(_, ask)| ask());
    for (health, obstacles) in asked {
        live.health.extend(health);
        live.obstacles.extend(obstacles);
    }
    // Only a proof takes the time to read the table of sockets.
    let is_own =
        |consumer: &Consumer, at| depth != Depth::Proof || ports::is_own(access, consumer, at);
    let silent = silent_ports(access.profile, live, is_own);
    live.health.extend(silent);
    live.health
        .extend(start_of_kubelet(access.profile, live, depth));
    add_last_errors(access, live);
}

/// Adds to a lease that is not renewed what the component that should renew it says: it may run, but not reach the API server.
fn add_last_errors(access: &Access, live: &mut Live) {
    for check in &mut live.health {
        let owner = access.profile.renewer(check);
        let Outcome::Fail(why) = &mut check.outcome else {
            continue;
        };
        let owner = owner.filter(|owner| is_running(&live.consumers, &owner.id));
        if let Some(error) = owner.and_then(|owner| processes::last_error_of(access, owner)) {
            why.push_str(&format!(
                "; the last error of {}: {error}",
                owner.map_or("", |o| &o.id)
            ));
        }
    }
}

fn is_running(consumers: &[Running], id: &str) -> bool {
    let mut consumers = consumers.iter();
    consumers.any(|one| one.id == id && one.identity.present().is_some())
}

/// The checks, and obstacles that no certificate can remove.
type Asked = (Vec<Check>, Vec<Obstacle>);

/// Checks this node's etcd member and its alarms.
fn etcd(access: &Access, silent: Option<&str>, depth: Depth) -> Asked {
    let mut alarms = None;
    let client = silent.is_none().then(|| access.etcd(TIMEOUT));
    let check = match client {
        None => Check::new(CheckKind::Health, "etcd", silent.map(str::to_owned)),
        Some(Err(error)) => Check::unchecked(CheckKind::Health, "etcd", error.to_string()),
        Some(Ok(client)) => {
            let failure = match client.health() {
                Ok(true) => None,
                Ok(false) => Some("reports that it is not healthy".to_owned()),
                Err(error) => Some(with_causes(&error)),
            };
            alarms = client.alarms().ok();
            Check::new(CheckKind::Health, "etcd", failure)
        },
    };
    let alarms = alarms.map(|all| all.into_iter().map(|(_, kind)| kind).collect());
    let mut kinds: Vec<String> = alarms.unwrap_or_else(|| match depth {
        Depth::Local => Vec::new(),
        _ => alarms_in_clear(access),
    });
    kinds.sort();
    kinds.dedup();
    (vec![check], kinds.iter().map(|kind| alarm(kind)).collect())
}

/// Why this node's etcd member did not answer at its client port, if so. Without a quorum the port accepts connections but
/// never answers, so asking it again would only take time.
fn silent_member(access: &Access, live: &Live) -> Option<String> {
    let etcd = access.profile.with_role(Role::Etcd)?;
    let port = live.ports.iter().find(|port| port.consumer == etcd.id)?;
    live_state::unserved(port.at, &port.served, None)
}

/// The obstacle for an alarm of etcd.
pub(crate) fn alarm(kind: &str) -> Obstacle {
    let hint = if kind == "NOSPACE" {
        "etcdctl defrag; etcdctl alarm disarm; or raise --quota-backend-bytes in its manifest"
    } else {
        "confirm it: etcdctl alarm list; then restore this member from a snapshot: etcdutl snapshot restore"
    };
    Obstacle {
        kind: ObstacleKind::Etcd,
        subject: "etcd".to_owned(),
        text: format!("etcd refuses writes: alarm {kind}; new certificates do not fix that"),
        hint: hint.to_owned(),
    }
}

/// The alarms from etcd's metrics port, which needs no client certificate: `"reason":"ALARM NOSPACE"`
/// (etcd-io/etcd, `server/etcdserver/api/etcdhttp/health.go`).
fn alarms_in_clear(access: &Access) -> Vec<String> {
    let told = || {
        let (etcd, live) = (
            access.profile.with_role(Role::Etcd)?,
            access.inventory.live.as_ref()?,
        );
        is_running(&live.consumers, &etcd.id).then_some(())?;
        let urls = access
            .inventory
            .facts
            .first("flag:etcd:listen-metrics-urls")?;
        let mut clear = urls
            .value
            .split(',')
            .filter_map(|url| url.strip_prefix("http://"));
        let at = clear.find_map(|url| url.trim_end_matches('/').parse().ok())?;
        let (by, answer) = listener::ask(at, || https::get_in_clear(at, "/health", TIMEOUT));
        Some(alarms_told(by, &answer.ok()?.body))
    };
    told().unwrap_or_default()
}

/// The alarms in an answer from this user's program. Until etcd has opened its port, any user can listen there.
fn alarms_told(by: Option<u32>, answer: &[u8]) -> Vec<String> {
    if by.is_none_or(|uid| uid >= FIRST_USER) {
        return Vec::new();
    }
    let said = serde_json::from_slice(answer).unwrap_or(serde_json::Value::Null);
    let reason = said["reason"].as_str().unwrap_or_default();
    let is_known = |kind: &&str| reason.contains(&format!("ALARM {kind}"));
    let told = ["NOSPACE", "CORRUPT"].into_iter().filter(is_known);
    told.map(str::to_owned).collect()
}

/// Checks whether the other members serve a valid peer certificate and, if `is_asked`, whether they report that they are
/// healthy.
fn members(access: &Access, live: &Live, is_asked: bool) -> Asked {
    let mut health = Vec::new();
    for member in live.members.iter().filter(|member| !member.here) {
        health.push(Check {
            outcome: member.state.clone(),
            ..Check::new(CheckKind::Member, &member.name, None)
        });
        if let (true, Outcome::Pass, Some(at)) = (is_asked, &member.state, member.peer) {
            health.push(of_member(access, member, at));
        }
    }
    (health, Vec::new())
}

fn of_member(access: &Access, member: &Member, at: SocketAddr) -> Check {
    let subject = format!("etcd on {}", member.name);
    match access
        .etcd_on(at.ip(), TIMEOUT)
        .map(|client| client.health())
    {
        Err(error) => Check::unchecked(CheckKind::Health, &subject, error.to_string()),
        Ok(Ok(true)) => Check::new(CheckKind::Health, &subject, None),
        Ok(Ok(false)) => {
            let why = "reports that it is not healthy".to_owned();
            Check::new(CheckKind::Health, &subject, Some(why))
        },
        Ok(Err(error)) => Check::unchecked(CheckKind::Health, &subject, with_causes(&error)),
    }
}

/// The checks that the API server reports. A busy one says for a moment that it is not ready, for example because etcd answered slowly,
/// so a proof asks again.
fn readiness(kube: &Kube, depth: Depth) -> Result<Vec<(String, bool)>, KubeError> {
    let patience = if depth == Depth::Proof {
        PATIENCE
    } else {
        Duration::ZERO
    };
    let asked = clock::retry(Instant::now() + patience, PATIENCE / 6, || {
        match kube.readyz() {
            Ok(checks) if checks.iter().any(|(_, passed)| !passed) => Err(checks),
            answer => Ok(answer),
        }
    });
    asked.unwrap_or_else(Ok)
}

fn api(access: &Access, depth: Depth) -> Asked {
    let alone = |check| (vec![check], Vec::new());
    let kube = match access.kube(TIMEOUT) {
        Ok(kube) => kube,
        Err(error) => {
            let why = error.to_string();
            return alone(Check::unchecked(CheckKind::Readyz, "kube-apiserver", why));
        },
    };
    let parts = match readiness(&kube, depth) {
        Ok(parts) => parts.into_iter(),
        Err(error) => {
            let why = with_causes(&error);
            return alone(Check::new(CheckKind::Readyz, "kube-apiserver", Some(why)));
        },
    };
    let of_part = |(name, passed): (String, bool)| {
        let failure = (!passed).then(|| "reports that it is not ready".to_owned());
        Check::new(
            CheckKind::Readyz,
            &format!("kube-apiserver {name}"),
            failure,
        )
    };
    let mut health: Vec<Check> = parts.map(of_part).collect();
    match kube.who_am_i() {
        Ok((user, groups)) => {
            let who = format!("{user} of {}", groups.join(", "));
            health.push(Check::new(CheckKind::Client, &who, None));
        },
        Err(error) => {
            let why = with_causes(&error);
            health.push(Check::new(CheckKind::Client, "administrator", Some(why)));
        },
    }
    cluster::look(access, &kube, &mut health);
    if depth == Depth::Proof {
        proof::look(access, &kube, &mut health);
        copies::look(access, &kube, &mut health);
    }
    let found = pod_ranges::obstacle(&kube, &access.inventory.facts).unwrap_or_else(|error| {
        let check = Check::unchecked(CheckKind::Ranges, "Nodes", with_causes(&error));
        health.push(check.with_hint("rescue-kit explain RK0026"));
        None
    });
    (health, found.into_iter().collect())
}

/// Checks that a TLS server listens on each port whose certificate is not in the profile.
fn silent_ports(
    profile: &Profile,
    live: &Live,
    is_own: impl Fn(&Consumer, SocketAddr) -> bool,
) -> Vec<Check> {
    let own = live.ports.iter().filter(|port| port.credential.is_none());
    let own = own.filter_map(|port| Some((port, profile.consumer(&port.consumer)?)));
    own.map(|(port, consumer)| {
        let owner = live.consumer(&port.consumer);
        let is_stopped = owner.is_some_and(|owner| owner.identity == Observed::Absent);
        let failure = match port.served.present() {
            None => Some("no TLS server answers there"),
            // It would count as something that worked before a run, and have that run undone.
            Some(_) if is_stopped || !is_own(consumer, port.at) => {
                Some("another program answers there")
            },
            Some(_) => None,
        };
        let failure = failure.map(str::to_owned);
        let subject = format!("{} on {}", port.consumer, port.at);
        Check::new(CheckKind::Listens, &subject, failure)
    })
    .collect()
}

/// Checks that a running kubelet has finished its start, before which it starts no pod.
fn start_of_kubelet(profile: &Profile, live: &Live, depth: Depth) -> Option<Check> {
    let kubelet = profile.with_role(Role::Kubelet)?;
    is_running(&live.consumers, &kubelet.id).then(|| {
        let patience = if depth == Depth::Proof {
            START
        } else {
            Duration::ZERO
        };
        let has_started = || (!kubelet::is_starting()).then_some(());
        let started = clock::wait_for(
            Instant::now() + patience,
            Duration::from_millis(100),
            has_started,
        );
        let failure = started
            .is_none()
            .then(|| "it has not finished its start".to_owned());
        Check::new(CheckKind::Runs, &kubelet.id, failure)
    })
}

/// Turns an answer into a check; an error becomes the reason of the failure. What this client may not ask cannot be checked.
pub(super) fn answered<T>(
    kind: CheckKind,
    subject: &str,
    answer: Result<T, KubeError>,
) -> (Check, Option<T>) {
    match answer {
        Ok(value) => (Check::new(kind, subject, None), Some(value)),
        Err(error) => (failed(kind, subject, &error), None),
    }
}

/// The check for a request that failed.
pub(super) fn failed(kind: CheckKind, subject: &str, error: &KubeError) -> Check {
    let why = with_causes(error);
    match error.code() {
        Some(403) => Check::unchecked(kind, subject, why),
        _ => Check::new(kind, subject, Some(why)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::live_state::{Port, Served};
    use crate::node::profile::builtin;
    use crate::pki::digest::Digest;

    #[test]
    fn a_user_who_answers_for_a_stopped_component_does_not_make_it_work() {
        let profile = builtin::load(builtin::text("kubeadm").unwrap()).unwrap();
        let served = Observed::Present(Served {
            sha256: Digest::of(b""),
            subject: String::new(),
            not_after: clock::system_now(),
        });
        let mut live = Live {
            consumers: vec![Running {
                id: "kube-scheduler".to_owned(),
                identity: Observed::Absent,
                state: String::new(),
                is_starting: false,
            }],
            ports: vec![Port {
                consumer: "kube-scheduler".to_owned(),
                credential: None,
                at: ([127, 0, 0, 1], 10259).into(),
                name: None,
                served,
            }],
            ..Live::default()
        };
        assert!(!silent_ports(&profile, &live, |_, _| true)[0].passed());
        live.consumers.clear();
        for is_own in [false, true] {
            let checks = silent_ports(&profile, &live, |_, _| is_own);
            assert_eq!(checks[0].passed(), is_own);
        }
    }

    #[test]
    fn a_user_who_listens_in_etcds_place_raises_no_alarm() {
        let answer = br#"{"health":"false","reason":"ALARM CORRUPT"}"#;
        assert_eq!(alarms_told(Some(0), answer), ["CORRUPT"]);
        for by in [Some(FIRST_USER), None] {
            assert_eq!(alarms_told(by, answer), [""; 0]);
        }
    }
}

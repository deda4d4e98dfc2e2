//! Finds the running processes: systemd units, and static pods through the container runtime.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::host::clock;
use crate::host::cri::{Container, ContainerDetail, ContainerState, Cri};
use crate::host::fs::rights::FIRST_USER;
use crate::host::process_log;
use crate::host::systemd::{self, Unit};
use crate::node::facts::{Facts, UNANSWERED};
use crate::node::inventory::CredentialState;
use crate::node::last_error::{fatal_error, last_error_about};
use crate::node::live_state::{Identity, Obstacle, ObstacleKind, Other, Running};
use crate::node::location::{Blob, Observed, Place};
use crate::node::profile::{Consumer, RestartKind};
use crate::observe::clients::{Access, with_causes};
use crate::pki::name::printable;

/// How many nanoseconds a restarted unit must run before it counts as running: a crash-looping one runs for about one
/// second of every ten.
const STEADY_NS: i64 = 5_000_000_000;

pub(super) fn look(
    access: &Access,
    cri: Option<&mut Cri>,
    obstacles: &mut Vec<Obstacle>,
) -> Vec<Running> {
    let mut containers = cri.map(|cri| {
        let listed = cri.containers().map_err(|error| with_causes(&error));
        listed.map(|all| (all, cri))
    });
    if let Some(Err(why)) = &containers {
        obstacles.push(Obstacle {
            kind: ObstacleKind::Runtime,
            subject: "container runtime".to_owned(),
            text: format!("the container runtime does not list its containers: {why}"),
            hint: "systemctl restart containerd (or crio)".to_owned(),
        });
    }
    let node = access.inventory.node_name();
    let consumers = access.profile.consumer.iter();
    consumers
        .map(|consumer| {
            let mut is_starting = false;
            let (identity, state) = match &consumer.restart {
                RestartKind::Systemd(name) => match shown(name, &access.inventory.facts, obstacles)
                {
                    Ok(unit) => {
                        is_starting = unit.sub == "start" && unit.pid != 0;
                        of_unit(name, &unit)
                    },
                    Err(why) => (Observed::Unknown(why.clone()), why),
                },
                RestartKind::Cri(name) => match &mut containers {
                    Some(Ok((all, cri))) => of_pod(name, node, all, cri),
                    Some(Err(why)) => (Observed::Unknown(why.clone()), why.clone()),
                    None => {
                        let why = "the container runtime does not answer".to_owned();
                        (Observed::Unknown(why.clone()), why)
                    },
                },
                RestartKind::Command(_) => {
                    let why = "is restarted by a command, so its state is not known".to_owned();
                    (Observed::Unknown(why.clone()), why)
                },
            };
            Running {
                id: consumer.id.clone(),
                identity,
                state,
                is_starting,
            }
        })
        .collect()
}

/// What systemd says about a unit, or why it says nothing.
fn shown(name: &str, facts: &Facts, obstacles: &mut Vec<Obstacle>) -> Result<Unit, String> {
    if !systemd::is_running() {
        return Err("systemd does not run here".to_owned());
    }
    // If it did not answer a moment ago, the files that only the flags of the process name were not read.
    let earlier = facts.all(UNANSWERED).iter().find(|fact| fact.value == name);
    let shown = match earlier {
        Some(fact) => Err(fact.why.clone()),
        None => systemd::show(name).map_err(|error| with_causes(&error)),
    };
    let unit = match shown {
        Ok(unit) => unit,
        Err(why) => {
            obstacles.push(Obstacle {
                kind: ObstacleKind::Systemd,
                subject: name.to_owned(),
                text: format!("systemd does not answer: {why}"),
                hint: "systemctl daemon-reexec; then look at: systemctl status".to_owned(),
            });
            return Err(why);
        },
    };
    obstacles.extend(start_obstacle(&unit));
    Ok(unit)
}

fn of_unit(name: &str, unit: &Unit) -> (Observed<Identity>, String) {
    let state = match unit.active.as_str() {
        "activating" | "failed" => with_fatal_error(state_of(unit), &process_log::of_unit(name)),
        _ => state_of(unit),
    };
    (
        identity(unit).map_or(Observed::Absent, Observed::Present),
        state,
    )
}

/// The start of a unit's main process; `None` if it does not run or seems to crash-loop.
pub(crate) fn identity(unit: &Unit) -> Option<Identity> {
    let started_ns = clock::boot_ns() + i64::try_from(unit.started_us).ok()? * 1000;
    let ran_ns = clock::now_ns() - started_ns;
    let is_up = unit.active == "active" && unit.pid != 0;
    (is_up && (unit.restarts == 0 || ran_ns > STEADY_NS)).then(|| Identity {
        name: format!("pid {} started {}", unit.pid, unit.started_us),
        started_ns,
    })
}

fn state_of(unit: &Unit) -> String {
    match (unit.active.as_str(), unit.sub.as_str()) {
        ("active", _) if unit.restarts > 0 => format!("was restarted {} times", unit.restarts),
        ("active", sub) => sub.to_owned(),
        ("activating", "auto-restart") if unit.restarts == 0 => {
            format!("exited with status {}", unit.exit_status)
        },
        ("activating", "auto-restart") => format!(
            "exits again and again, now with status {}, and was restarted {} times",
            unit.exit_status, unit.restarts
        ),
        (active, _) if unit.result != "success" => format!("{active}: {}", unit.result),
        (active, sub) => format!("{active} ({sub})"),
    }
}

/// Why systemd will not start a unit.
fn start_obstacle(unit: &Unit) -> Option<Obstacle> {
    let name = &unit.name;
    let (kind, text, hint) = if unit.load == "masked" {
        let hint = format!("systemctl unmask {name}");
        (ObstacleKind::Unit, format!("{name} is masked"), hint)
    } else if unit.load == "not-found" {
        let hint = format!("install {name}, or name the layout: --profile");
        (
            ObstacleKind::Unit,
            format!("systemd knows no unit {name}"),
            hint,
        )
    } else if unit.result == "start-limit-hit" || (unit.active == "failed" && unit.restarts > 0) {
        // Other failures keep `result` at the last exit (systemd, src/core/service.c, `service_enter_dead`). But a unit that
        // systemd restarts by itself ends as failed only after it reaches the start limit.
        let text = format!("systemd gave up on {name} after too many starts");
        let hint = format!("systemctl reset-failed {name}; rescue-kit run does it");
        (ObstacleKind::StartLimit, text, hint)
    } else {
        return None;
    };
    Some(Obstacle {
        kind,
        subject: name.clone(),
        text,
        hint,
    })
}

fn of_pod(
    name: &str,
    node: Option<&str>,
    all: &[Container],
    cri: &mut Cri,
) -> (Observed<Identity>, String) {
    // One that was only created has neither a status nor a log; the one before says why it is needed.
    let started = all
        .iter()
        .filter(|one| one.state != ContainerState::Created);
    let Some(newest) = newest(name, node, started) else {
        return (
            Observed::Absent,
            "no container of it has started".to_owned(),
        );
    };
    let detail = cri.container(&newest.id).ok().flatten();
    if newest.state == ContainerState::Running {
        let started_ns = detail.map_or(newest.created_ns, |detail| detail.started_ns);
        let identity = Identity {
            name: newest.id.clone(),
            started_ns,
        };
        return (
            Observed::Present(identity),
            format!("attempt {}", newest.attempt),
        );
    }
    let (code, log) = detail.map_or((-1, String::new()), |detail| {
        (detail.exit_code, detail.log_path)
    });
    let state = format!(
        "its container ended with status {code}, attempt {}",
        newest.attempt
    );
    let log = process_log::of_file(Path::new(&log));
    (Observed::Absent, with_fatal_error(state, &log))
}

/// The last error in a component's log, if possible one about the API server that its kubeconfig names.
pub(super) fn last_error_of(access: &Access, consumer: &Consumer) -> Option<String> {
    let mut credentials = access.inventory.credentials.iter();
    let server = credentials.find_map(|credential| {
        let kubeconfig = credential.kubeconfig.as_ref();
        let server = kubeconfig.filter(|_| consumer.uses.contains_key(&credential.id))?;
        server.server.as_deref()
    });
    let host = server.and_then(|url| url.split("://").nth(1)?.split([':', '/']).next());
    let log = match &consumer.restart {
        RestartKind::Systemd(unit) => process_log::of_unit(unit),
        RestartKind::Cri(name) => {
            // The newest container may have just started, because the one before it exited.
            let details = details(access, name, 2).into_iter();
            let mut logs = details.map(|one| process_log::of_file(Path::new(&one.log_path)));
            return logs.find_map(|log| last_error_about(&log, host));
        },
        RestartKind::Command(_) => return None,
    };
    last_error_about(&log, host)
}

/// The first process of a component that runs.
pub(super) fn pid_of(access: &Access, consumer: &Consumer) -> Option<u32> {
    match &consumer.restart {
        RestartKind::Systemd(unit) => Some(systemd::show(unit).ok()?.pid),
        RestartKind::Cri(name) => details(access, name, 1).pop()?.pid,
        RestartKind::Command(_) => None,
    }
}

/// Up to `count` containers of a static pod, the newest first.
fn details(access: &Access, name: &str, count: usize) -> Vec<ContainerDetail> {
    let Ok(mut cri) = access.runtime() else {
        return Vec::new();
    };
    let mut all = cri.containers().unwrap_or_default();
    let next = || {
        let id = newest(name, access.inventory.node_name(), &all)?.id.clone();
        all.retain(|other| other.id != id);
        cri.container(&id).ok()?
    };
    std::iter::from_fn(next).take(count).collect()
}

/// The state of a process that ended, and the error with which it exited.
fn with_fatal_error(state: String, log: &str) -> String {
    match fatal_error(log) {
        Some(error) => format!("{state}: {error}"),
        None => state,
    }
}

/// The newest container of a static pod on this node.
pub(crate) fn newest<'a>(
    name: &str,
    node: Option<&str>,
    all: impl IntoIterator<Item = &'a Container>,
) -> Option<&'a Container> {
    let all = all.into_iter();
    let own = all.filter(|one| one.namespace == "kube-system" && is_of(one, name, node));
    own.max_by_key(|one| (is_pod(&one.pod, name, node), one.created_ns))
}

/// Whether a container has this name, or belongs to the static pod with this name.
fn is_of(container: &Container, name: &str, node: Option<&str>) -> bool {
    container.name == name || is_pod(&container.pod, name, node)
}

/// Whether a pod is the static one with this name. The kubelet appends the node's name; a job can be called `etcd-backup`.
pub(crate) fn is_pod(pod: &str, name: &str, node: Option<&str>) -> bool {
    let rest = pod
        .strip_prefix(name)
        .and_then(|rest| rest.strip_prefix('-'));
    rest.is_some_and(|rest| node.is_none_or(|node| rest.eq_ignore_ascii_case(node)))
}

/// Containers and processes outside of the profile that mount files of the PKI.
pub(super) fn others(access: &Access, cri: Option<&mut Cri>) -> Vec<Other> {
    let mut pods = Vec::new();
    let mut others = cri.map_or_else(Vec::new, |cri| {
        let containers = cri.containers().unwrap_or_default();
        pods = containers
            .iter()
            .map(|container| container.id.clone())
            .collect();
        in_containers(access, &containers, cri)
    });
    others.extend(in_namespaces(access, &pods));
    others
}

fn in_containers(access: &Access, all: &[Container], cri: &mut Cri) -> Vec<Other> {
    let known: Vec<&str> = access
        .profile
        .consumer
        .iter()
        .map(|consumer| consumer.id.as_str())
        .collect();
    let running = all.iter().filter(|container| {
        container.state == ContainerState::Running
            && !known
                .iter()
                .any(|name| is_of(container, name, access.inventory.node_name()))
    });
    let mut others = Vec::new();
    for container in running {
        let detail = cri.container(&container.id).ok().flatten();
        let mounts = detail.map(|detail| detail.mounts).unwrap_or_default();
        let mounts: Vec<String> = mounts
            .into_iter()
            .map(|mount| mount.host_path)
            .filter(|path| is_pki_path(Path::new(path), access))
            .collect();
        if !mounts.is_empty() {
            let name = format!(
                "{}/{} {}",
                container.namespace, container.pod, container.name
            );
            let pod = Some((container.namespace.clone(), container.pod.clone()));
            others.push(Other { name, pod, mounts });
        }
    }
    others
}

/// How long to search for processes outside of the profile.
const SEARCH: Duration = Duration::from_secs(1);

/// The longest text from `/proc` that is read, in bytes.
const LONGEST: u64 = 1 << 20;

/// Processes with their own mount namespace that belong to no pod, such as a load balancer in another container runtime or a
/// sandboxed unit. The fourth field of a `mountinfo` line is the path on its file system (proc(5)).
fn in_namespaces(access: &Access, pods: &[String]) -> Vec<Other> {
    let mounts_of = |pid: &str| -> Vec<String> {
        let text = listed_mounts(pid).unwrap_or_default();
        let roots = text
            .lines()
            .filter_map(|line| line.split_ascii_whitespace().nth(3));
        let roots = roots.filter(|root| is_pki_path(Path::new(root), access));
        roots.map(str::to_owned).collect()
    };
    let own = mounts_of("self");
    let end = Instant::now() + SEARCH;
    let mut seen = BTreeSet::from([namespace_of(access, "self")]);
    let names = access.disk.names(Path::new("/proc")).unwrap_or_default();
    let mut others: Vec<Other> = Vec::new();
    for pid in names
        .into_iter()
        .filter(|name| name.bytes().all(|b| b.is_ascii_digit()))
    {
        if Instant::now() > end {
            break;
        }
        // The keys are closed to ordinary users, who can make many namespaces with many mounts.
        if is_of_user(access, &pid) || !seen.insert(namespace_of(access, &pid)) {
            continue;
        }
        let mut mounts = mounts_of(&pid);
        mounts.retain(|mount| !own.contains(mount));
        if mounts.is_empty() {
            continue;
        }
        let group = text_of(access, &format!("/proc/{pid}/cgroup"));
        let program = text_of(access, &format!("/proc/{pid}/comm"));
        let name = format!("the process {}", printable(program.trim()));
        let is_pod =
            group.contains("kubepods") || pods.iter().any(|id| group.contains(id.as_str()));
        if !is_pod && others.iter().all(|other| other.name != name) {
            let pod = None;
            others.push(Other { name, pod, mounts });
        }
    }
    others
}

/// The mounts of a process in root's user namespace. In another one, any account can make so many that the kernel lists them for a very long time.
fn listed_mounts(pid: &str) -> Option<String> {
    // First, because the open file stays with this mount namespace if the process leaves it.
    let file = fs::File::open(format!("/proc/{pid}/mountinfo")).ok()?;
    let users = |pid: &str| fs::read_link(format!("/proc/{pid}/ns/user")).ok();
    (users(pid) == users("self")).then_some(())?;
    let mut text = Vec::new();
    file.take(LONGEST).read_to_end(&mut text).ok()?;
    Some(String::from_utf8_lossy(&text).into_owned())
}

/// Whether an ordinary user started a process. The first number behind `Uid:` is that user (proc(5)). The directory belongs to him,
/// too, unless the program has more rights than he; looking at it is faster, and any user can have thousands of processes.
fn is_of_user(access: &Access, pid: &str) -> bool {
    let directory = access.disk.metadata(Path::new(&format!("/proc/{pid}")));
    if let Ok(Observed::Present(meta)) = directory
        && meta.uid >= FIRST_USER
    {
        return true;
    }
    let status = text_of(access, &format!("/proc/{pid}/status"));
    let uids = status.lines().find_map(|line| line.strip_prefix("Uid:"));
    let uid = uids.and_then(|uids| uids.split_ascii_whitespace().next()?.parse().ok());
    uid.is_some_and(|uid: u32| uid >= FIRST_USER)
}

/// The mount namespace of a process, such as `mnt:[4026531841]`; `None` if it has exited.
fn namespace_of(access: &Access, pid: &str) -> Option<PathBuf> {
    let link = Place::Entry(format!("/proc/{pid}/ns/mnt").into());
    match access.disk.read(&link) {
        Ok(Observed::Present((version, _))) => version.link,
        _ => None,
    }
}

/// The text of a file in `/proc`; empty if the process has exited, or if it is too long.
fn text_of(access: &Access, path: &str) -> String {
    match access.disk.read_within(&Place::File(path.into()), LONGEST) {
        Ok(Observed::Present((_, Blob::File(bytes)))) => {
            String::from_utf8_lossy(&bytes).into_owned()
        },
        _ => String::new(),
    }
}

/// Whether a mounted path is a credential's file, its directory, or the layout's. A mount of a larger tree, such as all of
/// `/etc`, rarely serves to read the PKI.
fn is_pki_path(mounted: &Path, access: &Access) -> bool {
    let mut paths = access
        .inventory
        .credentials
        .iter()
        .map(CredentialState::path);
    mounted == access.profile.anchor
        || paths.any(|path| mounted == path || Some(mounted) == path.parent())
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    use super::{is_pod, listed_mounts};

    #[test]
    fn the_mounts_of_another_user_namespace_are_not_read() {
        for (flags, is_read) in [("-m", true), ("-mUr", false)] {
            let mut command = Command::new("unshare");
            command.args([flags, "sh", "-c", "echo; exec cat"]);
            let mut child = command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            assert_eq!(listed_mounts(&child.id().to_string()).is_some(), is_read);
            child.wait().unwrap();
        }
    }

    #[test]
    fn a_job_named_after_a_component_is_not_that_component() {
        let is_etcd = |pod: &str| is_pod(pod, "etcd", Some("cp1"));
        assert!(is_etcd("etcd-cp1"));
        assert!(!is_etcd("etcd-backup-29431260-x2x4q"));
        assert!(is_pod("etcd-cp1", "etcd", None));
    }
}

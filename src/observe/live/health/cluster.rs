//! Reads from the API whether the controllers hold their leases and all kubelets report.

use std::time::{Duration, Instant};

use crate::host::clock;
use crate::host::kube::{Kube, Lease};
use crate::node::facts::Facts;
use crate::node::live_state::{Check, CheckKind};
use crate::node::location::Observed;
use crate::node::profile::{Consumer, Role};
use crate::observe::clients::Access;
use crate::observe::live::health::{failed, serving};
use crate::pki::utc::Utc;

/// Seconds after which the controllers mark a silent kubelet's node as lost (`--node-monitor-grace-period`).
const GRACE: i64 = 50;
/// In nanoseconds.
const SECOND: i64 = 1_000_000_000;

/// Checks the leases of the controllers, of this node and of all other nodes.
pub(super) fn look(access: &Access, kube: &Kube, health: &mut Vec<Check>) {
    let by = Instant::now() + TAKEOVER;
    let consumers = access.profile.consumer.iter();
    health.extend(consumers.filter_map(|consumer| lease_of(access, kube, consumer, by)));
    let now = clock::system_now();
    let node = access.inventory.node_name();
    health.extend(serving::look(access, kube));
    health.extend(own_node(access, kube).map(|node| heartbeat(kube, node, now)));
    // Each node writes its own lease, and can so make the list unreadable.
    health.extend(match kube.leases("kube-node-lease") {
        Ok(leases) => other_nodes(&leases, node, now),
        Err(error) => Some(Check::unchecked(
            CheckKind::Heartbeats,
            "other nodes",
            error.to_string(),
        )),
    });
}

/// How long a controller that has just started may need to show that it works. The lease of the one before it lasts 15 seconds.
const TAKEOVER: Duration = Duration::from_secs(40);

/// Checks a controller's lease. While it does not yet show whether its holder works, waits until `by`.
fn lease_of(access: &Access, kube: &Kube, consumer: &Consumer, by: Instant) -> Option<Check> {
    let name = consumer.lease.as_deref()?;
    let check = |failure| Check::new(CheckKind::Lease, name, failure);
    let live = access.inventory.live.as_ref();
    let identity = live.and_then(|live| Some(&live.consumer(&consumer.id)?.identity));
    let process = identity.and_then(Observed::present);
    let mut is_waiting = false;
    let asked = clock::retry(by, Duration::from_millis(500), || {
        let lease = match kube.lease("kube-system", name) {
            Ok(Some(lease)) => lease,
            Ok(None) => return Ok(check(Some("does not exist".to_owned()))),
            Err(error) => return Ok(failed(CheckKind::Lease, name, &error)),
        };
        // Another instance may be about to take over, for example after a restart of this one's API server.
        let failure = why_not_held(&lease, EXPIRED, clock::system_now());
        let is_here = is_held_here(&lease, &access.inventory.facts);
        // A controller that does not run here fails a check of its own.
        if !is_waiting && (failure.is_some() || is_here && identity == Some(&Observed::Absent)) {
            return Ok(check(failure));
        }
        is_waiting = true;
        let started_ns = process.filter(|_| is_here).map(|own| own.started_ns);
        let failure = failure.or_else(|| why_unproved(&lease, started_ns));
        let silent = seconds_since_renewal(&lease, clock::system_now()).unwrap_or(0);
        match failure {
            // Its holder has exited at once, and the next one would probably do the same.
            Some(_) if silent > STEADY && short_hold(&lease).is_some() => Ok(check(failure)),
            Some(why) => Err(why),
            None => Ok(check(None)),
        }
    });
    Some(asked.unwrap_or_else(|why| check(Some(why))))
}

/// Whether the holder is a process of this node. It is named `HOSTNAME_UUID`.
pub(crate) fn is_held_here(lease: &Lease, facts: &Facts) -> bool {
    let host = lease.holder.as_deref().and_then(|all| all.rsplit_once('_'));
    let mut own = ["fact:hostname", "fact:node-name"]
        .into_iter()
        .flat_map(|name| facts.all(name));
    host.is_some_and(|(host, _)| own.any(|fact| fact.value == host))
}

/// For how many seconds a holder must have renewed its lease. A controller manager starts its controllers only when it has the lease, and
/// exits within two seconds if it cannot.
const STEADY: i64 = 5;

/// For how many seconds the holder has renewed a lease, if for less than [`STEADY`].
fn short_hold(lease: &Lease) -> Option<i64> {
    let acquired = nanoseconds(lease.acquired.as_deref()?)?;
    let held = renewed_ns(lease)?.saturating_sub(acquired) / SECOND;
    // It is negative after the clock was set back.
    (0..STEADY).contains(&held).then_some(held)
}

/// Why a lease that has not expired does not show that a controller works. `started_ns`: the start of the process on the holder's node.
fn why_unproved(lease: &Lease, started_ns: Option<i64>) -> Option<String> {
    let (holder, renewed) = (lease.holder.as_deref()?, renewed_ns(lease)?);
    if let Some(held) = short_hold(lease) {
        return Some(format!(
            "is taken, but not kept: {holder} renewed it for only {held} s"
        ));
    }
    let is_earlier = |started| renewed < started && started <= clock::now_ns();
    started_ns
        .is_some_and(is_earlier)
        .then(|| format!("was last renewed by {holder}, which has exited since"))
}

/// Seconds without a renewal after which a holder has certainly given up its lease, and another one could take over: twice the lease's
/// duration, because clocks may differ (client-go, tools/leaderelection: a holder gives up after ten seconds without a renewal).
pub(crate) const EXPIRED: i64 = 30;

/// Why nothing holds a lease, which may be silent for `patience` seconds; `None` if it is held.
pub(crate) fn why_not_held(lease: &Lease, patience: i64, now: Utc) -> Option<String> {
    let holder = lease.holder.as_deref().unwrap_or_default();
    if holder.is_empty() {
        return Some("has no holder".to_owned());
    }
    let silent = seconds_since_renewal(lease, now)?;
    let allowed = i64::try_from(lease.seconds)
        .unwrap_or(patience)
        .max(patience);
    (silent > allowed).then(|| format!("was not renewed for {silent} s by {holder}"))
}

/// Seconds since a lease was renewed.
pub(crate) fn seconds_since_renewal(lease: &Lease, now: Utc) -> Option<i64> {
    Some(now.since(Utc::from_unix(renewed_ns(lease)?.div_euclid(SECOND))))
}

/// When a lease was renewed, in nanoseconds since 1970.
pub(crate) fn renewed_ns(lease: &Lease) -> Option<i64> {
    nanoseconds(lease.renewed.as_deref()?)
}

/// The API writes microseconds.
fn nanoseconds(time: &str) -> Option<i64> {
    let time = time.trim_end_matches('Z');
    let (seconds, micros) = time.split_once('.').unwrap_or((time, "0"));
    let seconds = Utc::parse(&format!("{seconds}Z"))?;
    // Each node writes its own lease.
    let nanos = micros.parse::<i64>().ok()?.saturating_mul(1000);
    Some(seconds.unix().saturating_mul(SECOND).saturating_add(nanos))
}

/// Nodes whose kubelets have been silent for so long that the controllers mark them as lost.
pub(crate) fn silent(leases: &[(String, Lease)], now: Utc) -> Vec<String> {
    let is_silent =
        |lease: &Lease| seconds_since_renewal(lease, now).is_none_or(|seconds| seconds > GRACE);
    let silent = leases.iter().filter(|(_, lease)| is_silent(lease));
    silent.map(|(name, _)| name.clone()).collect()
}

/// At most five names, to keep messages short.
pub(crate) fn first_few(names: &[String]) -> String {
    names[..names.len().min(5)].join(", ")
}

/// This machine's name as a node; `None` for a control plane without a kubelet, which is no node of its cluster.
pub(super) fn own_node<'a>(access: &Access<'a>, kube: &Kube) -> Option<&'a str> {
    access.inventory.node_name().filter(|node| {
        // The layout may not know the unit of the kubelet.
        access.profile.with_role(Role::Kubelet).is_some()
            || !matches!(kube.lease("kube-node-lease", node), Ok(None))
    })
}

fn heartbeat(kube: &Kube, node: &str, now: Utc) -> Check {
    let failure = match kube.lease("kube-node-lease", node) {
        Ok(Some(lease)) => why_silent(&lease, now),
        Ok(None) => Some("has no lease in kube-node-lease".to_owned()),
        Err(error) => return failed(CheckKind::Heartbeat, node, &error),
    };
    Check::new(CheckKind::Heartbeat, node, failure)
}

/// Why the lease of this node does not show that its kubelet reports. The kubelet writes it by the same clock.
pub(crate) fn why_silent(lease: &Lease, now: Utc) -> Option<String> {
    match seconds_since_renewal(lease, now) {
        None => Some("has a lease without a time".to_owned()),
        Some(seconds) if seconds > GRACE => Some(format!("was silent for {seconds} s")),
        Some(seconds) if seconds < -GRACE => {
            Some("has a lease with a time in the future".to_owned())
        },
        Some(_) => None,
    }
}

fn other_nodes(leases: &[(String, Lease)], own: Option<&str>, now: Utc) -> Option<Check> {
    let silent = silent(leases, now);
    let others = silent.into_iter().filter(|name| Some(name.as_str()) != own);
    let others: Vec<String> = others.collect();
    (!others.is_empty()).then(|| {
        let why = format!(
            "{} of {} nodes do not report ({}): their pods are evicted five minutes after the controllers work again",
            others.len(),
            leases.len(),
            first_few(&others)
        );
        Check::new(CheckKind::Heartbeats, "other nodes", Some(why))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_shows_that_a_controller_works_only_if_it_keeps_it() {
        let time = |second: u32| format!("2020-01-01T00:00:{second:02}.000000Z");
        for (acquired, renewed, started, is_proved) in [
            (10, 10, None, false),
            (10, 14, None, false),
            (10, 16, None, true),
            (10, 16, Some(5), true),
            (10, 16, Some(20), false),
            (30, 16, None, true),
        ] {
            let lease = Lease {
                holder: Some("cp1_a".to_owned()),
                acquired: Some(time(acquired)),
                renewed: Some(time(renewed)),
                ..Lease::default()
            };
            let why = why_unproved(&lease, started.and_then(|at| nanoseconds(&time(at))));
            assert_eq!(why.is_none(), is_proved, "{lease:?} {started:?}");
        }
    }

    /// Whoever has a token for joining can write the lease of any node.
    #[test]
    fn a_lease_of_the_future_does_not_show_that_a_kubelet_reports() {
        let now = Utc::parse("2026-01-01T00:00:00Z").unwrap();
        for (time, is_silent) in [
            ("2026-01-01T00:00:05.000000Z", false),
            ("2099-01-01T00:00:00.000000Z", true),
        ] {
            let lease = Lease {
                renewed: Some(time.to_owned()),
                ..Lease::default()
            };
            assert_eq!(why_silent(&lease, now).is_some(), is_silent);
        }
    }
}

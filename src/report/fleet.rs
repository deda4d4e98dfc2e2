//! Renders the state of a cluster's nodes as text and as metrics.
//!
//! | metric | value |
//! | --- | --- |
//! | `rescue_kit_host_status{host,status}` | 1 for the current state of the host: `broken`, `unknown`, `attention`, `ok` |
//! | `rescue_kit_host_next_not_after_seconds{host,id}` | when the host's next certificate expires, Unix time |
//! | `rescue_kit_host_inspect_timestamp_seconds{host}` | when the host was inspected, Unix time |
//! | `rescue_kit_fleet_conflicts{kind}` | how many things of this kind do not fit together |

use crate::diagnose::fleet::{Conflict, ConflictKind, Fleet, Host, State};
use crate::pki::name::{printable, word};
use crate::report::hint::hint;
use crate::report::prometheus::{Sample, family};
use crate::report::text::{Paint, Tone, column, labelled};

/// The widest column of names, in characters.
const NAME: usize = 26;

/// Renders the conflicts and the hosts, the worst first. Without `all`, hosts in order are only counted.
pub fn text(fleet: &Fleet, all: bool, paint: &dyn Paint) -> String {
    let mut out = format!("{}\n", paint.paint(Tone::Heading, &headline(fleet)));
    if let Some(next) = &fleet.next {
        let (host, at) = (word(&next.host), next.not_after.date());
        out.push_str(&format!(
            "next    {} on {host} {} ({at})\n",
            printable(&next.id),
            next.when()
        ));
    }
    if !fleet.conflicts.is_empty() {
        out.push('\n');
    }
    for conflict in &fleet.conflicts {
        out.push_str(&labelled(
            &paint.paint(Tone::Bad, "conflict"),
            "conflict",
            &conflict.text(),
        ));
        out.push_str(&hint(2, conflict.hint()));
    }
    let shown = |host: &&Host| all || host.state != State::Ok;
    let hosts: Vec<&Host> = fleet.hosts.iter().filter(shown).collect();
    let width = hosts
        .iter()
        .map(|host| host.name.chars().count().clamp(4, NAME));
    let Some(width) = width.max() else {
        return out;
    };
    let head = format!("{:<width$} {:<9} {}", "HOST", "STATE", "WHY");
    out.push_str(&format!("\n{}\n", paint.paint(Tone::Heading, &head)));
    out.extend(hosts.iter().map(|host| line(host, width, paint)));
    out
}

/// How many hosts are in each state.
pub fn headline(fleet: &Fleet) -> String {
    let counts = fleet.counts.iter();
    let counts: Vec<String> = counts
        .map(|(state, count)| format!("{count} {}", state.word()))
        .collect();
    format!("{} hosts: {}", fleet.hosts.len(), counts.join(", "))
}

/// The reason for a host's state and its next expiry.
pub fn why(host: &Host) -> String {
    // What is broken usually has expired, and the reason says so.
    let next = host.next.iter().filter(|_| host.state != State::Broken);
    let next = next.map(|next| format!("{} {}", next.id, next.when()));
    let why = host.why.iter().cloned().chain(next);
    printable(&why.collect::<Vec<_>>().join("; "))
}

fn line(host: &Host, width: usize, paint: &dyn Paint) -> String {
    let tone = match host.state {
        State::Broken | State::Unknown => Tone::Bad,
        State::Attention => Tone::Warn,
        State::Ok => Tone::Good,
    };
    let name = column(&word(&host.name), width);
    let state = format!("{:<9}", host.state.word());
    let label = format!("{:<width$} {state}", "");
    labelled(
        &format!("{name} {}", paint.paint(tone, &state)),
        &label,
        &why(host),
    )
}

/// Renders metrics for `node_exporter`'s textfile collector.
pub fn metrics(fleet: &Fleet) -> String {
    let host = |host: &Host| ("host", host.name.clone());
    let hosts = || fleet.hosts.iter();
    let states = hosts().map(|one| (vec![host(one), ("status", one.state.word().to_owned())], 1));
    let next = hosts().filter_map(|one| {
        let next = one.next.as_ref()?;
        Some((
            vec![host(one), ("id", next.id.clone())],
            next.not_after.unix(),
        ))
    });
    let seen = hosts().filter_map(|one| Some((vec![host(one)], one.at?.unix())));
    let mut text = String::new();
    family(
        &mut text,
        "host_status",
        "1 for the state that a host is in.",
        states.collect(),
    );
    family(
        &mut text,
        "host_next_not_after_seconds",
        "When the next certificate of a host expires, Unix time.",
        next.collect(),
    );
    family(
        &mut text,
        "host_inspect_timestamp_seconds",
        "When a host was inspected, Unix time.",
        seen.collect(),
    );
    family(
        &mut text,
        "fleet_conflicts",
        "How many things of the hosts do not fit together.",
        conflicts(&fleet.conflicts),
    );
    text
}

/// Includes kinds without conflicts, because a missing series is not the same as 0 for Prometheus.
fn conflicts(conflicts: &[Conflict]) -> Vec<Sample> {
    let sample = |kind: ConflictKind| {
        let count = conflicts
            .iter()
            .filter(|conflict| conflict.kind == kind)
            .count();
        (
            vec![("kind", kind.word().to_owned())],
            i64::try_from(count).unwrap_or(i64::MAX),
        )
    };
    ConflictKind::ALL.into_iter().map(sample).collect()
}

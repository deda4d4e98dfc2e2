//! `inspect --from`, over the results of recorded nodes.

use std::fs;
use std::path::Path;

use super::{profile, recorded};
use crate::cli::inspect;
use crate::diagnose::defect::RenewBefore;
use crate::diagnose::finding;
use crate::diagnose::fleet::{self, ConflictKind, Fleet, Recorded, State};
use crate::ops::inspect::Inspection;
use crate::pki::utc::Utc;
use crate::report::fleet::{metrics, text};
use crate::report::text::Plain;

/// The output of `inspect --output json` on a recorded node.
fn result(name: &str) -> String {
    let inventory = recorded(name);
    let profile = profile(&inventory);
    let renew_before = RenewBefore::of_layout(&profile);
    let findings = finding::findings(&inventory, &profile, renew_before);
    let cause = finding::cause(&findings, &profile);
    let seen = Inspection {
        inventory,
        findings,
        cause,
        failure: None,
    };
    inspect::json(&seen, renew_before, None)
}

/// As [`result`], with certificates of its own: the recorded worker has those of the control plane that it was made from.
fn other_node(name: &str) -> serde_json::Value {
    let mut result: serde_json::Value = serde_json::from_str(&result(name)).unwrap();
    for row in result["certificates"].as_array_mut().unwrap() {
        if row["kind"] != "ca" {
            let digest: String = row["sha256"].as_str().unwrap().chars().rev().collect();
            row["sha256"] = digest.into();
        }
    }
    result
}

fn host(name: &str, text: &str) -> Recorded {
    (name.to_owned(), fleet::recorded(text.as_bytes()))
}

/// A day after the healthy nodes were recorded.
fn now() -> Utc {
    recorded("p256-fresh").at.plus(Utc::DAY)
}

#[test]
fn a_cluster_is_shown_worst_first_with_everything_that_does_not_fit_together() {
    let failed = r#"{"schema":"rescue-kit/error/v1","error":{"code":5,"text":"only root can read and replace this node's keys"}}"#;
    let hosts = [
        host("cp1", &result("p256-fresh")),
        host("cp2", &result("p256-fresh")),
        host("cp3", &result("rsa-fresh")),
        host("w1", &other_node("worker-fresh").to_string()),
        host(
            "w2",
            "ssh: connect to host w2 port 22: Connection timed out\r\n",
        ),
        host("w3", &result("worker-expired")),
        host("w4", failed),
        host("w5", ""),
    ];
    let fleet = Fleet::of(&hosts, now());
    let said = format!("{}\n{}", text(&fleet, true, &Plain), metrics(&fleet));
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/fleet.txt");
    if std::env::var_os("RESCUE_KIT_GOLDEN").is_some_and(|value| value == "write") {
        fs::write(&golden, &said).unwrap();
    }
    assert_eq!(said, fs::read_to_string(golden).unwrap());
}

#[test]
fn a_fleet_of_one_cluster_without_faults_is_well() {
    let fleet = Fleet::of(
        &[
            host("cp1", &result("p256-fresh")),
            host("w1", &other_node("worker-fresh").to_string()),
        ],
        now(),
    );
    assert!(fleet.is_well(), "{fleet:#?}");
    let month = now().plus(29 * Utc::DAY);
    let fleet = Fleet::of(&[host("cp1", &result("p256-fresh"))], month);
    assert_eq!(fleet.hosts[0].why.as_deref(), Some("inspected 30 days ago"));
}

#[test]
fn a_host_that_signs_tokens_with_another_key_is_named_without_its_public_key() {
    let mut other = other_node("p256-fresh");
    let pair = &mut other["key_pairs"][0];
    pair["public"] = "absent".into();
    pair["private"]["present"]["public"] = "7".repeat(64).into();
    let hosts = [
        host("cp1", &result("p256-fresh")),
        host("w1", &other.to_string()),
    ];
    let conflicts = Fleet::of(&hosts, now()).conflicts;
    let conflict = conflicts
        .iter()
        .find(|one| one.kind == ConflictKind::TokenKey);
    assert!(
        format!("{:?}", conflict.unwrap()).contains("w1"),
        "{conflict:?}"
    );
}

#[test]
fn a_ca_that_was_renewed_on_some_hosts_is_not_another_ca() {
    let ours = result("p256-fresh");
    let mut renewed = other_node("worker-fresh");
    let ca = &mut renewed["certificates"][0];
    assert_eq!(ca["id"], "ca");
    ca["sha256"] = "0".repeat(64).into();
    let fleet = Fleet::of(
        &[host("cp1", &ours), host("w1", &renewed.to_string())],
        now(),
    );
    let [conflict] = fleet.conflicts.as_slice() else {
        panic!("{fleet:#?}");
    };
    assert_eq!(conflict.kind, ConflictKind::OtherCaCertificate);
    let mut foreign = renewed.clone();
    foreign["certificates"][0]["spki_sha256"] = "1".repeat(64).into();
    let hosts = [
        host("cp1", &ours),
        host("w1", &renewed.to_string()),
        host("w2", &foreign.to_string()),
    ];
    let kinds: Vec<_> = Fleet::of(&hosts, now())
        .conflicts
        .iter()
        .map(|one| one.kind)
        .collect();
    assert!(kinds.contains(&ConflictKind::OtherCa) && kinds.contains(&conflict.kind));
}

#[test]
fn a_result_from_before_an_expiry_does_not_say_that_all_is_well() {
    let hosts = [host("w1", &result("worker-fresh"))];
    let later = now().plus(1000 * Utc::DAY);
    assert_eq!(Fleet::of(&hosts, now()).hosts[0].state, State::Ok);
    assert_eq!(Fleet::of(&hosts, later).hosts[0].state, State::Broken);
}

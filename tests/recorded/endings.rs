//! How `run`, `resume`, `rollback`, `apply` and `verify` can end: the exit code, the words and the printed commands of every error,
//! and what the judge says about a node on which one check fails. `endings.txt` is the golden text.

use std::fs;
use std::path::{Path, PathBuf};

use crate::apply::ApplyError;
use crate::apply::backup::BackupError;
use crate::apply::restart::{ConvergeError, GateError};
use crate::apply::run_dir::RunError;
use crate::cli::error::Failure;
use crate::diagnose::defect::RenewBefore;
use crate::diagnose::finding;
use crate::diagnose::remedy::Remedy;
use crate::host::fs::StoreError;
use crate::node::inventory::{Inventory, Scope};
use crate::node::live_state::{Check, CheckKind};
use crate::node::location::{Observed, Place};
use crate::ops::copies::CopyError;
use crate::ops::failure::{RescueError, Unnamed};
use crate::ops::origin::Kind;
use crate::ops::outage::Outage;
use crate::pki::approval::ApprovalError;
use crate::pki::crypto::CryptoError;
use crate::plan;
use crate::report::audit::AuditError;
use crate::report::text::{Plain, labelled};
use crate::report::verdict::{headline, verdict};
use crate::verify::verdict::{Verdict, Word, judge};

use super::{difference, folder, policy, profile, recorded, recordings};

const RUN: &str = "20261217T054133Z-1f2e3d";

/// The tests that bring a node to an error, see that it is true and type the printed command. `None`: no node can get there.
fn reached_by(error: &RescueError) -> Option<&'static str> {
    Some(match error {
        RescueError::Bug(_) | RescueError::Crypto(_) => return None,
        RescueError::Access { .. } => "kubeconfig_user_creates_a_certificate_of_the_nodes_ca",
        RescueError::Audit { .. } => "a_lost_audit_report_is_written_later",
        RescueError::Backup(_) => "a_file_that_changes_all_the_time_prevents_the_backup",
        RescueError::Copy { .. } => "a_full_stick_stops_a_run_before_its_first_change",
        RescueError::ChangedCopy { .. } => "a_copy_whose_former_files_are_back_is_not_resumed",
        RescueError::Failed { .. } => "after_a_failure_the_next_run_succeeds",
        RescueError::Foreign { .. } => "a_rollback_that_overwrites_keeps_what_was_there",
        RescueError::Interrupted { .. } => "an_interrupted_convergence_is_resumed",
        RescueError::Kept { .. } => "n_a_dead_node_comes_back_by_one_more_command",
        RescueError::KeysForCopy { .. } => {
            "a_copied_tree_gets_no_keys_from_a_signed_backup_of_another_node"
        },
        RescueError::Lost { .. } | RescueError::Run(_) => {
            "the_printed_commands_lead_out_of_every_state"
        },
        RescueError::NoRun(_) => "rollback_without_a_run_is_refused",
        RescueError::Older { .. } => "rollback_undoes_an_older_run_only_by_name",
        RescueError::Outage { .. } => "nobody_is_led_back_to_expired_certificates",
        RescueError::OutsideLayout { .. } => "an_edited_backup_is_intact_but_not_restored",
        RescueError::Refused(_) => "a_process_on_the_port_and_a_missing_manifest_are_named_first",
        RescueError::Overtaken { .. } => "a_resumed_run_that_replaced_nothing_is_begun_again",
        RescueError::Stale(_) => "a_plan_changes_the_node_only_once",
        RescueError::OtherBackup(_) => "an_older_backup_under_a_newer_name_is_refused",
        RescueError::OtherDigest { .. } => "a_typed_digest_means_one_backup",
        RescueError::PlanOfCopy { .. } => "a_copied_tree_does_not_vouch_for_a_plan",
        RescueError::Pruned { .. } => "a_pruned_run_is_not_begun_to_be_undone",
        RescueError::Stopped { .. } => "every_signal_stops_a_run_before_its_first_change",
        RescueError::Store(_) => "a_read_only_directory_is_refused_before_any_change",
        RescueError::Stuck { .. } => "a_rollback_that_fails_twice_names_the_next_command",
        RescueError::TooLarge { .. } => "no_run_begins_whose_records_could_not_be_read_again",
        RescueError::Unnamed { .. } => "a_restore_can_be_limited_to_some_paths",
        RescueError::Unapproved { .. } | RescueError::Unsigned { .. } => {
            "a_second_person_approves_a_plan_by_signing_it"
        },
        RescueError::Unknown { .. } => "an_edited_plan_is_applied_only_with_its_digest",
        RescueError::Unfinished { .. } => "an_unfinished_run_blocks_other_runs",
        RescueError::Unrecovered { .. } => "a_failed_run_says_what_does_not_work_again",
        RescueError::Unproved { .. } => "a_ca_that_is_replaced_during_a_run_undoes_it",
        RescueError::Unwell { .. } => "a_name_that_does_not_resolve_is_named_as_the_cause",
    })
}

/// One of each error, as a run makes it.
#[expect(clippy::too_many_lines, reason = "it is a list")]
fn errors() -> Vec<RescueError> {
    let run = || RUN.to_owned();
    let lost = || ApplyError::Missing("staged/c04".to_owned());
    let place = || Place::File(PathBuf::from("/etc/kubernetes/scheduler.conf"));
    let full = || StoreError::Write {
        path: PathBuf::from("/var/lib/rescue-kit/runs"),
        source: std::io::ErrorKind::StorageFull.into(),
    };
    let resume = || Box::new(Remedy::Resume(run()));
    let both = || Box::new(Remedy::ResumeOrRollBack(run()));
    let silent = || {
        ApplyError::Converge(ConvergeError::Unproved {
            who: "kubelet".to_owned(),
            within: 12,
            why: Box::new(GateError::KubeletExits(
                "unknown flag: --container-runtime".to_owned(),
            )),
        })
    };
    let plan = || "plan.json".to_owned();
    vec![
        RescueError::Access {
            run: run(),
            remedy: Box::new(Remedy::Revoke(run())),
        },
        RescueError::Audit {
            run: run(),
            source: AuditError::Store(full()),
        },
        RescueError::Backup(BackupError::Differs("/etc/kubernetes/pki/x".to_owned())),
        RescueError::Bug(vec!["two steps replace one file".to_owned()]),
        RescueError::Copy {
            path: "/mnt/node.tar.gz".to_owned(),
            source: CopyError::Write(std::io::ErrorKind::StorageFull.into()),
        },
        RescueError::Copy {
            path: "/var/lib/rescue-kit/etcd".to_owned(),
            source: CopyError::Space {
                needed: 900,
                free: 80,
            },
        },
        RescueError::Crypto(CryptoError::Random),
        RescueError::Failed {
            run: run(),
            source: lost(),
        },
        RescueError::ChangedCopy {
            run: run(),
            places: vec![place()],
        },
        RescueError::Foreign {
            run: run(),
            places: vec![place()],
        },
        RescueError::Interrupted {
            run: run(),
            signal: 2,
            remedy: resume(),
        },
        RescueError::Kept {
            run: run(),
            source: silent(),
            remedy: Box::new(
                Remedy::Resume(run()).after("how to repair it: rescue-kit explain 'unknown flag'"),
            ),
        },
        RescueError::Lost {
            run: run(),
            what: "undo/c03".to_owned(),
        },
        RescueError::NoRun("resume"),
        RescueError::Older {
            newest: run(),
            run: "20261216T054133Z-0a1b2c".to_owned(),
        },
        RescueError::Outage {
            command: format!("rescue-kit rollback {RUN}"),
            outage: Box::new(Outage {
                expired: vec!["kubelet-client".to_owned(), "apiserver".to_owned()],
                stops: vec!["kubelet".to_owned(), "kube-apiserver".to_owned()],
            }),
        },
        RescueError::OutsideLayout {
            backup: "backup.tar.gz".to_owned(),
            places: vec![Place::File(PathBuf::from("/etc/cron.d/x"))],
        },
        RescueError::Overtaken {
            run: run(),
            source: ApplyError::Blocked(place()),
        },
        RescueError::KeysForCopy {
            path: "backup.tar.gz.age".to_owned(),
            node: "cp2".to_owned(),
            profile: "kubeadm".to_owned(),
        },
        RescueError::PlanOfCopy { path: plan() },
        RescueError::Run(RunError::Plan {
            run: run(),
            why: "is missing".to_owned(),
        }),
        RescueError::Stale("the plan was made for cp2, not for this node".to_owned()),
        RescueError::OtherBackup("the backup is from cp2, not from this node".to_owned()),
        RescueError::Stopped {
            run: run(),
            signal: 15,
        },
        RescueError::Store(full()),
        RescueError::Stuck {
            run: run(),
            source: lost(),
            remedy: both(),
        },
        RescueError::Stuck {
            run: run(),
            source: ApplyError::Blocked(place()),
            remedy: Box::new(Remedy::RollBackOver(run())),
        },
        RescueError::Unapproved {
            path: plan(),
            source: ApprovalError::Wrong,
        },
        RescueError::Unfinished {
            run: run(),
            remedy: both(),
        },
        RescueError::Unknown {
            kind: Kind::Plan,
            path: plan(),
        },
        RescueError::OtherDigest { path: plan() },
        RescueError::Pruned { run: run() },
        RescueError::Unproved {
            run: run(),
            why: "scheduler.conf was not signed by this node's CA".to_owned(),
        },
        RescueError::Unrecovered {
            run: run(),
            source: silent(),
            remedy: Box::new(Remedy::from("rescue-kit inspect")),
        },
        RescueError::TooLarge {
            largest: Some("/etc/kubernetes/pki/etcd/peer.crt".into()),
        },
        RescueError::Unnamed {
            path: "/etc/kubernetes/pki".into(),
            why: Unnamed::Link("ssl".to_owned()),
        },
        RescueError::Unsigned {
            kind: Kind::Plan,
            path: plan(),
        },
        RescueError::Unwell {
            run: run(),
            why: "heartbeat of cp1: was silent for 60 s".to_owned(),
            remedy: Box::new(Remedy::from("journalctl -u kubelet -n 20 --no-pager")),
        },
    ]
}

/// A reason with which each check of a running node fails, as `observe` writes it.
fn failed(kind: CheckKind) -> Option<Check> {
    let (subject, why) = match kind {
        CheckKind::Readable
        | CheckKind::Pair
        | CheckKind::Signature
        | CheckKind::Validity
        | CheckKind::Names
        | CheckKind::Trust => return None,
        CheckKind::Runs => (
            "kube-scheduler",
            "its container ended with status 1, attempt 4",
        ),
        CheckKind::Served => (
            "apiserver on 10.88.0.11:6443",
            "10.88.0.11:6443 serves another certificate, which expires 2026-12-20T00:00:00Z",
        ),
        CheckKind::Listens => (
            "kube-scheduler on 127.0.0.1:10259",
            "no TLS server answers there",
        ),
        CheckKind::Health => ("etcd", "reports that it is not healthy"),
        CheckKind::Readyz => ("kube-apiserver etcd", "reports that it is not ready"),
        CheckKind::Client => (
            "administrator",
            "the API refused the client with 401 Unauthorized",
        ),
        CheckKind::Lease => ("kube-scheduler", "was not renewed for 40 s by cp1_a"),
        CheckKind::Heartbeat => ("cp1", "was silent for 60 s"),
        CheckKind::Heartbeats => (
            "other nodes",
            "2 of 3 nodes do not report (w1, w2): their pods are evicted five minutes after the controllers work again",
        ),
        CheckKind::Ranges => ("Nodes", "the API refused nodes with 500"),
        CheckKind::Kubelet => ("cp1", "the API refused the log with 500 InternalError"),
        CheckKind::Write => (
            "one that is read back",
            "the API refused configmaps with 500",
        ),
        CheckKind::Dropped => (
            "configmap kube-public/cluster-info",
            "still trusts a CA that this node has dropped",
        ),
        CheckKind::Admission => ("new objects", "exceeded quota: none"),
        CheckKind::Approval => (
            "cp1",
            "csr-x, for the kubelet's serving certificate, waits for approval",
        ),
        CheckKind::Aggregated => ("v1beta1.metrics.k8s.io", "no endpoints are available"),
        CheckKind::Webhook => (
            "guard.example.com",
            "trusts only certificates that have expired",
        ),
        CheckKind::Webhooks => (
            "validatingwebhookconfigurations",
            "the API refused it with 500",
        ),
        CheckKind::Copy => (
            "configmap kube-public/cluster-info",
            "contains a former CA certificate; written by kubeadm, once",
        ),
        CheckKind::Member => ("cp3", "does not answer at 10.88.0.13:2380"),
        CheckKind::ColdStart => (
            "kubelet",
            "is disabled, so systemd does not start it at boot",
        ),
    };
    Some(Check::new(kind, subject, Some(why.to_owned())))
}

const LIVE: [CheckKind; 21] = [
    CheckKind::Runs,
    CheckKind::Served,
    CheckKind::Listens,
    CheckKind::Health,
    CheckKind::Readyz,
    CheckKind::Client,
    CheckKind::Lease,
    CheckKind::Heartbeat,
    CheckKind::Heartbeats,
    CheckKind::Ranges,
    CheckKind::Kubelet,
    CheckKind::Write,
    CheckKind::Admission,
    CheckKind::Approval,
    CheckKind::Aggregated,
    CheckKind::Webhook,
    CheckKind::Webhooks,
    CheckKind::Copy,
    CheckKind::Dropped,
    CheckKind::Member,
    CheckKind::ColdStart,
];

/// An error as the operator reads it.
fn told(error: RescueError) -> String {
    let failure = Failure::from(error);
    let exit = failure.ending.exit.code();
    let changed = if failure.ending.changed {
        ", changed"
    } else {
        ""
    };
    let mut text = labelled("error:", "error:", &failure.text);
    for cause in &failure.causes {
        text += &labelled("caused by:", "caused by:", cause);
    }
    text += &labelled("hint:", "hint:", &failure.ending.remedy.to_string());
    format!("exit {exit}{changed}\n{text}\n")
}

/// A running node on which every component has read its files.
fn restarted() -> Inventory {
    let mut inventory = recorded("live-due");
    let now = inventory.at.unix() * 1_000_000_000;
    let components = inventory
        .live
        .iter_mut()
        .flat_map(|live| &mut live.consumers);
    for component in components {
        if let Observed::Present(identity) = &mut component.identity {
            identity.started_ns = now;
        }
    }
    inventory
}

fn endings() -> String {
    let mut text: String = errors().into_iter().map(told).collect();
    let inventory = restarted();
    let profile = profile(&inventory);
    for check in LIVE.into_iter().filter_map(failed) {
        let mut seen = crate::verify::verify(&inventory);
        let kind = check.kind;
        seen.checks.push(check);
        let said = judge(&seen, &inventory, &profile, None);
        text += &format!("{kind} fails\n{}\n", verdict(&said, &Plain));
    }
    for (word, scope, achieved) in [
        (Word::Works, Scope::Live, true),
        (Word::DoesNotWork, Scope::Live, true),
        (Word::DoesNotWork, Scope::Live, false),
        (Word::WorksBut, Scope::Local, true),
        (Word::Works, Scope::Files, true),
        (Word::DoesNotWork, Scope::Files, false),
    ] {
        let reasons = Vec::new();
        let said = Verdict {
            word,
            scope,
            achieved,
            reasons,
        };
        text += &format!("{}\n", headline(&said).0);
    }
    text
}

#[test]
fn every_ending_has_the_words_of_the_golden_file() {
    let golden = folder("golden").with_file_name("endings.txt");
    let new = endings();
    if std::env::var_os("RESCUE_KIT_GOLDEN").is_some_and(|value| value == "write") {
        fs::write(&golden, &new).unwrap();
    }
    let old = fs::read_to_string(&golden).unwrap();
    assert_eq!(new, old, "{}", difference(&old, &new));
}

#[test]
fn every_error_of_a_run_is_reached_by_a_test() {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests");
    let files = ["", "live", "faults", "contract", "bad_input"].map(|folder| tests.join(folder));
    let files = files
        .iter()
        .flat_map(|folder| fs::read_dir(folder).unwrap());
    let code: String = files
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ending| ending == "rs"))
        .map(|path| fs::read_to_string(path).unwrap())
        .collect();
    for error in errors() {
        if let Some(name) = reached_by(&error) {
            assert!(code.contains(&format!("fn {name}()")), "{name}: {error}");
        }
    }
}

/// The commands of rescue-kit in a hint. Words may follow a command.
#[track_caller]
fn assert_commands_parse(hint: &Remedy) {
    let text = hint.to_string();
    // `ssh-keygen -n rescue-kit -f KEY` is another program.
    let parts = text.split("rescue-kit ").skip(1);
    for part in parts.filter(|part| !part.starts_with('-')) {
        let end = part.find([';', ',', ')']).unwrap_or(part.len());
        let part = part[..end].replace("DIGEST", &"0".repeat(64));
        let mut words: Vec<&str> = part.split_whitespace().collect();
        while super::super::parse(&line(&words)).is_err() {
            let last = words.pop();
            let is_word = last.is_some_and(|last| !last.starts_with('-') && !words.is_empty());
            assert!(is_word, "`rescue-kit {part}` is no command: {text}");
        }
    }
}

fn line(words: &[&str]) -> Vec<std::ffi::OsString> {
    let words = ["rescue-kit"].iter().chain(words);
    words.map(Into::into).collect()
}

#[test]
fn every_printed_command_is_one() {
    for error in errors() {
        assert_commands_parse(&Failure::from(error).ending.remedy);
    }
    for name in recordings() {
        let inventory = recorded(name);
        let profile = profile(&inventory);
        let findings = finding::findings(&inventory, &profile, RenewBefore::of_layout(&profile));
        let refused = plan::plan(&inventory, &profile, &policy("", &profile));
        let refused = refused.err().map_or_else(Vec::new, |refusals| refusals.0);
        for finding in findings.iter().chain(&refused) {
            assert_commands_parse(&finding.remedy);
        }
        let seen = crate::verify::verify(&inventory);
        for reason in judge(&seen, &inventory, &profile, None).reasons {
            assert_commands_parse(&reason.remedy);
        }
    }
}

//! What the tool says about recorded nodes, compared with golden text: no file of a node, no process, no cluster.
//!
//! `inventories/NAME.json.gz` is what `observe` returned for a node, in the form of a run's `before.json`; it holds no secret.
//! `golden/NAME.txt` has the first cause, all findings, the plans or refusals, and the verification.
//!
//! | to | run |
//! | --- | --- |
//! | rewrite the golden files after an intended change | `RESCUE_KIT_GOLDEN=write cargo test --lib recorded` |
//! | read a recording | `zcat tests/recorded/inventories/NAME.json.gz \| jq` |
//! | record the lab's trees again | `RESCUE_KIT_RECORD=1 RESCUE_KIT_LAB=DIR RESCUE_KIT_GOLDEN=write cargo test --lib recorded` |
//! | record only some of them | the same with `RESCUE_KIT_RECORD=PART,PART`, parts of their names |
//! | record the nodes of the lab's clusters again | `RESCUE_KIT_RECORD=1 cargo test --test live` |

mod endings;
mod fleet;
mod record;

use std::collections::BTreeSet;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use flate2::read::GzDecoder;

use crate::cli::args::{Arguments, Command};
use crate::cli::config;
use crate::cli::parsers;
use crate::diagnose::defect::RenewBefore;
use crate::diagnose::finding::{self, Finding};
use crate::diagnose::{listing, quorum};
use crate::host::fs::{Disk, Rights};
use crate::node::inventory::Inventory;
use crate::node::live_state::{Check, CheckKind, Member, Obstacle, ObstacleKind, Outcome};
use crate::node::location::Observed;
use crate::node::profile::{Profile, RestartKind};
use crate::observe::clients::{Access, Login};
use crate::plan::{self, Policy, Refusals};
use crate::report;
use crate::report::text::{self, Plain};
use crate::verify;
use crate::verify::verdict::judge;

/// The flags of further plans, by recording.
const PLANS: [(&str, &[&str]); 10] = [
    (
        "live-due",
        &[
            "--only scheduler.conf --restart never",
            "--only apiserver --restart always --hold-controllers",
        ],
    ),
    (
        "files-of-other-kinds",
        &["--skip apiserver,apiserver-etcd-client,etcd-peer,etcd-server,front-proxy-client"],
    ),
    (
        "p256-expired",
        &["--only etcd-peer --validity 99y", "--restart never"],
    ),
    ("p256-fresh", &["--all"]),
    ("rsa-fresh", &["--all --key reuse --validity 90d"]),
    ("drill-ca-expired", &["--ca renew"]),
    (
        "drill-ca-key-missing",
        &[
            "--only etcd-server,etcd-peer,etcd-healthcheck-client,apiserver-etcd-client,front-proxy-client",
        ],
    ),
    ("ca-expired", &["--ca renew"]),
    ("worker-expired-ca", &["--ca renew"]),
    ("external-etcd-expired", &["--all"]),
];

#[test]
fn recorded_nodes_get_the_diagnosis_and_plans_of_the_golden_files() {
    let golden = folder("golden");
    if std::env::var_os("RESCUE_KIT_GOLDEN").is_some_and(|value| value == "write") {
        fs::remove_dir_all(&golden).unwrap();
        fs::create_dir(&golden).unwrap();
        for name in recordings() {
            fs::write(golden.join(format!("{name}.txt")), report(name)).unwrap();
        }
    }
    assert_eq!(names("golden", ".txt"), *recordings());
    let mut differ = Vec::new();
    for name in recordings() {
        let old = fs::read_to_string(golden.join(format!("{name}.txt"))).unwrap();
        let new = report(name);
        if new != old {
            differ.push(format!("{name}: {}", difference(&old, &new)));
        }
    }
    assert!(
        differ.is_empty(),
        "{}\nif this is intended: RESCUE_KIT_GOLDEN=write cargo test --lib recorded; git diff",
        differ.join("\n")
    );
}

/// The quorum does not need a member that only receives data.
#[test]
fn only_a_silent_member_with_a_vote_forbids_a_restart() {
    let mut inventory = recorded("live-due");
    let (profile, policy) = (profile(&inventory), "--restart always --all");
    for (is_learner, is_planned) in [(true, true), (false, false)] {
        let live = inventory.live.as_mut().unwrap();
        live.members.retain(|member| member.here);
        live.members.push(Member {
            name: "10.0.0.9".to_owned(),
            is_learner,
            here: false,
            peer: None,
            state: Outcome::Fail("does not answer".to_owned()),
        });
        let planned = plan::plan(&inventory, &profile, &self::policy(policy, &profile));
        assert_eq!(planned.is_ok(), is_planned, "{planned:?}");
    }
}

#[test]
fn a_stalled_client_port_does_not_allow_a_restart_that_costs_the_quorum() {
    for (name, is_planned) in [("live-due", false), ("live-etcd-expired", true)] {
        let mut inventory = recorded(name);
        let profile = profile(&inventory);
        let live = inventory.live.as_mut().unwrap();
        let silence = Outcome::Fail("does not answer".to_owned());
        for check in live
            .health
            .iter_mut()
            .filter(|check| check.subject == "etcd")
        {
            check.outcome = silence.clone();
        }
        live.members
            .extend([silence.clone(), silence].map(|state| Member {
                name: "another".to_owned(),
                is_learner: false,
                here: false,
                peer: None,
                state,
            }));
        let policy = policy("--restart always --all", &profile);
        let planned = plan::plan(&inventory, &profile, &policy);
        assert_eq!(planned.is_ok(), is_planned, "{name}: {planned:?}");
    }
}

#[test]
fn a_sound_server_is_not_restarted_because_its_port_is_stalled() {
    for (name, id, is_stalled, stays) in [
        ("live-due", "etcd", true, true),
        ("live-due", "etcd", false, false),
        ("live-etcd-expired", "etcd", true, false),
        ("live-due", "kube-apiserver", true, true),
        ("live-due", "kube-apiserver", false, false),
        ("live-expired-and-running", "kube-apiserver", true, false),
    ] {
        let seen = must_keep_running(&recorded(name), id, is_stalled);
        assert_eq!(seen, stays, "{id} of {name}, stalled: {is_stalled}");
    }
}

fn must_keep_running(inventory: &Inventory, id: &str, is_stalled: bool) -> bool {
    let profile = profile(inventory);
    let consumer = profile.consumer.iter().find(|one| one.id == id).unwrap();
    quorum::must_keep_running(consumer, inventory, &profile, is_stalled)
}

#[test]
fn a_member_votes_although_its_certificate_for_clients_is_unusable() {
    let mut inventory = recorded("live-due");
    let mut all = inventory.credentials.iter_mut();
    all.find(|one| one.id == "etcd-server").unwrap().key = Observed::Absent;
    assert!(must_keep_running(&inventory, "etcd", true));
}

#[test]
fn a_quorum_that_is_lost_during_a_run_is_no_success() {
    let after = recorded("live-due");
    let local = verify::verify(&after).local(&after);
    for (name, achieved) in [("live-due", false), ("live-etcd-expired", true)] {
        let before = recorded(name).live.unwrap().health;
        let verdict = judge(
            &local.clone().since(&before, &[]),
            &after,
            &profile(&after),
            None,
        );
        assert_eq!(verdict.achieved, achieved, "{name}: {verdict:?}");
    }
    let both = ["cp2", "cp3"].map(|name| Check::new(CheckKind::Member, name, None));
    let one = &both[..1];
    let of_api = [Check::new(CheckKind::Readyz, "kube-apiserver etcd", None)];
    let achieves = |before: &[Check], silent: &str, now: &[Check]| {
        let mut seen = local.clone();
        seen.checks = now.to_vec();
        // The audit judges by what the run has saved.
        let saved = serde_json::to_vec(&seen.since(before, &[silent.to_owned()])).unwrap();
        judge(
            &serde_json::from_slice(&saved).unwrap(),
            &after,
            &profile(&after),
            None,
        )
        .achieved
    };
    assert!(achieves(one, "cp3", one));
    assert!(!achieves(one, "cp2", one));
    assert!(!achieves(one, "cp3", &[]));
    assert!(!achieves(&both, "", &both));
    assert!(!achieves(&of_api, "cp3", one));
}

#[test]
fn a_node_that_waits_for_a_quorum_needs_its_etcd_and_kubelet() {
    for (id, is_starting, achieved) in [
        ("etcd", false, false),
        ("etcd", true, true),
        ("kubelet", true, false),
        ("kube-apiserver", false, true),
    ] {
        let mut after = recorded("live-due");
        let mut all = after.live.as_mut().unwrap().consumers.iter_mut();
        let one = all.find(|one| one.id == id).unwrap();
        (one.identity, one.is_starting) = (Observed::Absent, is_starting);
        let verdict = judge(
            &verify::verify(&after).local(&after),
            &after,
            &profile(&after),
            None,
        );
        assert_eq!(verdict.achieved, achieved, "{id}");
    }
}

#[test]
fn nothing_is_called_well_on_a_node_without_a_quorum_or_with_a_failed_check() {
    let headline = |seen: &Inventory| {
        let failure = verify::verdict::failure(seen, &profile(seen));
        text::inspection(seen, &[], &[], None, failure.as_deref(), &Plain)
    };
    let mut seen = recorded("live-due");
    assert!(headline(&seen).contains("nothing is broken"));
    let failed = Check::new(CheckKind::Webhook, "policy", Some("is silent".to_owned()));
    seen.live.as_mut().unwrap().health.push(failed);
    assert!(headline(&seen).contains("not well: webhook policy: is silent"));
    let members = &mut seen.live.as_mut().unwrap().members;
    let mut silent = members[0].clone();
    (silent.here, silent.state) = (false, Outcome::Fail("is silent".to_owned()));
    members.extend([silent.clone(), silent]);
    assert!(!headline(&seen).contains("quorum"));
    let health = &mut seen.live.as_mut().unwrap().health;
    health.retain(|check| (check.kind, &*check.subject) != (CheckKind::Health, "etcd"));
    // The API server keeps its connections while a user fills etcd's ports.
    assert!(!headline(&seen).contains("quorum"));
    let health = &mut seen.live.as_mut().unwrap().health;
    health.retain(|check| {
        (check.kind, &*check.subject) != (CheckKind::Readyz, "kube-apiserver etcd")
    });
    assert!(headline(&seen).contains("not well: etcd has no quorum"));
}

#[test]
fn a_node_that_waits_for_a_quorum_is_not_ready_while_a_user_has_a_port() {
    let mut after = recorded("live-due");
    after.live.as_mut().unwrap().obstacles.push(Obstacle {
        kind: ObstacleKind::Port,
        subject: "kube-apiserver".to_owned(),
        text: "nc uses port 6443".to_owned(),
        hint: String::new(),
    });
    let local = verify::verify(&after).local(&after);
    let verdict = judge(&local, &after, &profile(&after), None);
    assert!(!verdict.achieved, "{verdict:?}");
}

#[test]
fn a_node_does_not_work_if_neither_systemd_nor_a_component_says_so() {
    let mut seen = recorded("live-due");
    let live = seen.live.as_mut().unwrap();
    live.health.clear();
    live.obstacles.push(Obstacle {
        kind: ObstacleKind::Systemd,
        subject: "systemd".to_owned(),
        text: "systemd does not answer".to_owned(),
        hint: String::new(),
    });
    let verdict = judge(&verify::verify(&seen), &seen, &profile(&seen), None);
    assert_eq!(verdict.reasons[0].subject, "systemd");
    assert!(!verdict.achieved, "{verdict:?}");
    // Nor do expired certificates come back then.
    let layout = profile(&seen);
    for component in &mut seen.live.as_mut().unwrap().consumers {
        component.identity = Observed::Unknown(String::new());
    }
    let leaf = seen.credential("kubelet-client").unwrap().clone();
    seen.at = leaf.cert().unwrap().not_after.plus(1);
    let file = (
        leaf.path().clone(),
        leaf.cert().unwrap().to_pem().into_bytes().into(),
    );
    assert!(crate::ops::outage::of_files(&seen, &layout, &[file]).is_some());
}

#[test]
fn any_expired_file_may_stop_a_unit_whose_flags_systemd_did_not_show() {
    let mut seen = recorded("live-dead");
    let layout = profile(&seen);
    let expired = seen.credential("apiserver").unwrap().cert().unwrap();
    let files = [(
        "/etc/tls/own.crt".into(),
        expired.to_pem().into_bytes().into(),
    )];
    assert!(crate::ops::outage::of_files(&seen, &layout, &files).is_none());
    seen.facts
        .add(crate::node::facts::UNANSWERED, "kubelet", "timeout");
    let outage = crate::ops::outage::of_files(&seen, &layout, &files);
    assert_eq!(outage.unwrap().stops, ["kubelet"]);
}

#[test]
fn nothing_is_restarted_while_a_certificate_is_left_out_that_the_proof_needs() {
    let seen = recorded("live-dead");
    for (skip, restarts) in [
        ("apiserver-etcd-client", false),
        ("scheduler.conf", true),
        ("admin.conf", true),
        ("admin.conf,super-admin.conf", false),
    ] {
        let policy = Policy {
            skip: skip.split(',').map(str::to_owned).collect(),
            ..Policy::default()
        };
        let plan = plan::plan(&seen, &profile(&seen), &policy).unwrap();
        assert_eq!(plan.phases.converge.is_empty(), !restarts, "{skip}");
    }
}

#[test]
fn a_plan_shows_the_program_that_a_layout_names() {
    let seen = recorded("live-units-dead");
    let mut profile = profile(&seen);
    let command = ["/bin/cp", "ca key", "/mnt"].map(str::to_owned);
    profile.consumer.last_mut().unwrap().restart = RestartKind::Command(command.to_vec());
    let text = planned("command", &seen, &profile, &Policy::default());
    let words: Vec<&str> = text.split_whitespace().collect();
    assert!(words.join(" ").contains("/bin/cp 'ca key' /mnt"), "{text}");
}

/// Its server would get any file that it names as the token, and could claim to have revoked an access.
#[test]
fn a_kubeconfig_of_root_that_trusts_another_ca_is_not_for_this_cluster() {
    let (inventory, root) = (recorded("live-due"), tempfile::tempdir().unwrap());
    let (profile, disk) = (profile(&inventory), Disk::open(root.path()).unwrap());
    for (id, is_ours) in [("ca", true), ("etcd-ca", false)] {
        let ca = inventory.authority(id).unwrap();
        let text = format!(
            "current-context: a
contexts: [{{name: a, context: {{cluster: a, user: a}}}}]
clusters: [{{name: a, cluster: {{server: 'https://a', certificate-authority: {}}}}}]
users: [{{name: a, user: {{token: a}}}}]",
            ca.id
        );
        fs::write(root.path().join(&ca.id), ca.cert().unwrap().to_pem()).unwrap();
        let login = Login::parse(&disk, Path::new("/config"), Rights::Own, text.as_bytes());
        let access = Access {
            disk: &disk,
            profile: &profile,
            inventory: &inventory,
        };
        assert_eq!(
            access.is_for_this_cluster(&login.unwrap()).unwrap(),
            is_ours
        );
    }
}

#[test]
fn inspect_fits_80_columns_except_for_paths() {
    for name in recordings() {
        let inventory = recorded(name);
        let profile = profile(&inventory);
        let findings = finding::findings(&inventory, &profile, RenewBefore::of_layout(&profile));
        let rows = listing::rows(&inventory, RenewBefore::of_layout(&profile));
        let page = text::inspection(&inventory, &rows, &findings, None, None, &Plain);
        let is_path = |line: &str| line.starts_with(['/', '(']) && !line.contains(' ');
        let long = page
            .lines()
            .filter(|line| line.chars().count() > text::WIDTH && !is_path(line.trim()));
        assert_eq!(long.collect::<Vec<_>>(), Vec::<&str>::new(), "{name}");
    }
}

#[test]
fn recordings_hold_no_private_key() {
    for name in recordings() {
        let text = unpacked(name);
        // Also in base64, as kubeconfigs embed it.
        for secret in ["PRIVATE KEY", "LS0tLS1CRUdJTi", "client-key-data"] {
            assert!(!text.contains(secret), "{name} has {secret}");
        }
    }
}

#[test]
fn every_further_plan_has_a_recording() {
    for (name, _) in PLANS {
        assert!(recordings().contains(name), "{name}");
    }
}

/// The names of all recordings. With `RESCUE_KIT_RECORD`, those of the lab's trees are made anew.
fn recordings() -> &'static BTreeSet<String> {
    static NAMES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        if std::env::var_os("RESCUE_KIT_RECORD").is_some() {
            record::trees();
        }
        names("inventories", ".json.gz")
    });
    &NAMES
}

/// Everything that the tool says about a recorded node.
fn report(name: &str) -> String {
    let inventory = &recorded(name);
    let profile = profile(inventory);
    let renew_before = RenewBefore::of_layout(&profile);
    let findings = finding::findings(inventory, &profile, renew_before);
    let cause = finding::cause(&findings, &profile);
    let rows = listing::rows(inventory, renew_before);
    let mut said = "$ rescue-kit inspect\n".to_owned();
    let failure = verify::verdict::failure(inventory, &profile);
    let (cause, failure) = (cause.as_deref(), failure.as_deref());
    said += &text::inspection(inventory, &rows, &[], cause, failure, &Plain);
    said += "\n";
    for (index, finding) in findings.iter().enumerate() {
        said += &line(finding);
        // A remedy that several findings in a row share stands below the last of them.
        let next = findings.get(index + 1);
        if next.is_none_or(|next| next.remedy != finding.remedy) {
            said += &format!("  hint: {}\n", finding.remedy);
        }
    }
    let further = PLANS.iter().filter(|(known, _)| *known == name);
    let further = further.flat_map(|(_, plans)| plans.iter().copied());
    for flags in [""].into_iter().chain(further) {
        said += format!("\n$ rescue-kit plan {flags}").trim_end();
        said += "\n";
        said += &planned(name, inventory, &profile, &policy(flags, &profile));
    }
    said += "\n$ rescue-kit verify\n";
    let verification = verify::verify(inventory);
    said += &text::verification(&verification, false, &Plain);
    said + &report::verdict::verdict(&judge(&verification, inventory, &profile, None), &Plain)
}

/// A finding with its subject, unless the text begins with it.
fn line(finding: &Finding) -> String {
    let severity = format!("{:?}", finding.severity).to_lowercase();
    let (code, text) = (finding.code.id(), &finding.text);
    let subject = match &finding.subject {
        subject if text.starts_with(&format!("{subject} ")) => String::new(),
        subject => format!("{subject}: "),
    };
    format!("{severity} {code} {subject}{text}\n")
}

/// The plan or the refusals, as the operator reads them.
fn planned(name: &str, inventory: &Inventory, profile: &Profile, policy: &Policy) -> String {
    match plan::plan(inventory, profile, policy) {
        Ok(plan) => {
            let violations = plan::check::violations(&plan, inventory);
            assert_eq!(violations, Vec::<String>::new(), "{name}");
            text::plan(&plan, inventory, &Plain)
        },
        Err(Refusals(refusals)) => {
            format!("refused\n{}", text::findings(&refusals, &Plain))
        },
    }
}

/// The policy that these flags of `rescue-kit plan` select.
fn policy(flags: &str, profile: &Profile) -> Policy {
    match arguments(&format!("plan {flags}")).command {
        Some(Command::Plan { policy, .. }) => config::policy(&policy, profile).unwrap(),
        _ => panic!("{flags}"),
    }
}

/// Parses a command line without `rescue-kit`.
fn arguments(line: &str) -> Arguments {
    let words = ["rescue-kit"].into_iter().chain(line.split_whitespace());
    super::parse(&words.map(Into::into).collect::<Vec<_>>()).unwrap()
}

fn profile(inventory: &Inventory) -> Profile {
    parsers::profile_of(inventory).unwrap()
}

fn recorded(name: &str) -> Inventory {
    serde_json::from_str(&unpacked(name)).unwrap()
}

fn unpacked(name: &str) -> String {
    let packed = fs::File::open(file(name)).unwrap();
    let mut text = String::new();
    GzDecoder::new(packed).read_to_string(&mut text).unwrap();
    text
}

/// The file of a recording.
fn file(name: &str) -> PathBuf {
    folder("inventories").join(format!("{name}.json.gz"))
}

/// The names of a folder's files without their ending.
fn names(of: &str, ending: &str) -> BTreeSet<String> {
    let files = fs::read_dir(folder(of)).unwrap();
    let name = |file: fs::DirEntry| file.file_name().into_string().unwrap();
    files
        .map(|file| name(file.unwrap()).strip_suffix(ending).unwrap().to_owned())
        .collect()
}

fn folder(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/recorded")
        .join(name)
}

/// The first line that differs.
fn difference(golden: &str, text: &str) -> String {
    let (mut old, mut new) = (golden.lines(), text.lines());
    for number in 1.. {
        let (old, new) = (old.next(), new.next());
        if old != new {
            let shown = |line: Option<&str>| line.unwrap_or("(the end)").to_owned();
            return format!("line {number}\n  - {}\n  + {}", shown(old), shown(new));
        }
    }
    String::new()
}

//! Rescues many nodes over ssh, with the Ansible collection of a kit. The nodes have no Python.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::control_plane::{BINARY, ControlPlane, Ran};
use crate::workers::{self, assert_ready};

const OPERATOR: &str = "Jane O'Neill van Dyk";
const THREE: [&str; 3] = ["cp1", "cp2", "cp3"];

/// A machine beside the nodes, with a kit, the installed collection and an inventory in one directory.
struct Controller {
    lab: ControlPlane,
    home: TempDir,
}

impl Controller {
    /// Root logs in to the nodes with a key.
    fn new(lab: ControlPlane, control_planes: &[&str], workers: &[&str]) -> Self {
        let home = tempfile::tempdir().unwrap();
        let new = Self { lab, home };
        // As small as what operators copy.
        new.here(&["strip", "-o", "rescue-kit", BINARY]);
        let build = ["./rescue-kit", "kit", "build", "--out", "kit"];
        new.here(&[&build[..], &["--despite-libraries"]].concat());
        let collection = "kit/ansible/rescue_kit-node.tar.gz";
        let install = ["ansible-galaxy", "collection", "install", "--offline"];
        new.here(&[&install[..], &[collection]].concat());
        new.here(&["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "key"]);
        for node in control_planes.iter().chain(workers) {
            new.admit(node, "/root");
        }
        let of = |nodes: &[&str]| -> String {
            let host = |node: &&str| format!("{node} ansible_host={}\n", new.lab.ip(node));
            nodes.iter().map(host).collect()
        };
        let hosts = format!(
            "[control_planes]\n{}[workers]\n{}[given_up]\n",
            of(control_planes),
            of(workers)
        );
        new.write("hosts.ini", &hosts);
        new.log_in_as("root", "");
        new
    }

    /// Lets the key in as the owner of this home directory.
    fn admit(&self, node: &str, home: &str) {
        // On the disk, which needs no running node.
        let at = self.lab.disk(node).join(home.trim_start_matches('/'));
        fs::create_dir_all(at.join(".ssh")).unwrap();
        fs::write(at.join(".ssh/authorized_keys"), self.read("key.pub")).unwrap();
    }

    fn log_in_as(&self, user: &str, more: &str) {
        fs::create_dir_all(self.home.path().join("group_vars")).unwrap();
        let key = self.home.path().join("key");
        let text = format!(
            "ansible_user: {user}\nansible_ssh_private_key_file: {}\n\
             ansible_ssh_extra_args: -o ServerAliveInterval=2\n{more}",
            key.display()
        );
        self.write("group_vars/all.yml", &text);
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.home.path().join(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.home.path().join(name)).unwrap()
    }

    /// The environment of all commands.
    fn settings(&self) -> Vec<String> {
        let home = self.home.path().display();
        vec![
            format!("HOME={home}"),
            format!("PWD={home}"),
            format!("ANSIBLE_HOME={home}/.ansible"),
            "ANSIBLE_HOST_KEY_CHECKING=false".to_owned(),
            format!("RESCUE_KIT_OPERATOR={OPERATOR}"),
            "RESCUE_KIT_TICKET=CHG-1".to_owned(),
        ]
    }

    /// Runs a command of this machine, which must succeed.
    fn here(&self, words: &[&str]) {
        let ran = Command::new("env")
            .args(self.settings())
            .args(words)
            .current_dir(self.home.path())
            .output()
            .unwrap();
        assert!(ran.status.success(), "{words:?}: {ran:?}");
    }

    /// Lists a worker that does not exist, in the group of those that are given up.
    fn give_up(&self, node: &str) {
        let hosts = self.read("hosts.ini");
        let (lost, given_up) = (
            format!("[workers]\n{node}\n"),
            format!("[given_up]\n{node}\n"),
        );
        let hosts = hosts.replace("[workers]\n", &lost);
        self.write("hosts.ini", &hosts.replace("[given_up]\n", &given_up));
    }

    /// Runs the playbook `rescue`.
    fn rescue(&self) -> Played {
        self.play("rescue", &[])
    }

    /// Runs one phase of a rotation of CAs.
    fn rotate(&self, phase: &str, flags: &[&str]) -> Played {
        let phase = format!("rescue_kit_phase={phase}");
        let words = ["-e", "rescue_kit_rotate=ca", "-e", &phase];
        self.play("rotate", &[&words, flags].concat())
    }

    /// Runs a playbook in the network of the nodes.
    fn play(&self, book: &str, flags: &[&str]) -> Played {
        let home = self.home.path().display().to_string();
        let settings = self.settings();
        let book = format!("rescue_kit.node.{book}");
        let mut words = vec!["--", "env", "-C", &home];
        words.extend(settings.iter().map(String::as_str));
        words.extend(["ansible-playbook", "-i", "hosts.ini", &book]);
        words.extend(flags);
        Played(self.lab.attempt("net", &words))
    }

    /// The operators that the audits of a host name, one for each run.
    fn operators(&self, host: &str) -> Vec<String> {
        let files = fs::read_dir(self.home.path().join("audits").join(host)).unwrap();
        let paths = files.map(|file| file.unwrap().path());
        paths.map(|path| operator(&path)).collect()
    }
}

/// Who made a run, according to its audit.
fn operator(audit: &Path) -> String {
    let ran = Command::new(BINARY)
        .args(["audit", "verify", "--output", "json"])
        .arg(audit)
        .output()
        .unwrap();
    let said: serde_json::Value = serde_json::from_slice(&ran.stdout).unwrap();
    said["verified"]["operator"].as_str().unwrap().to_owned()
}

/// What `ansible-playbook` printed.
struct Played(Ran);

impl Played {
    #[track_caller]
    fn exits(&self, code: i32) {
        assert_eq!(self.0.code, code, "{}\n{}", self.0.stdout, self.0.stderr);
    }

    /// The numbers that the last lines give for each host, such as `changed`.
    fn count(&self, what: &str) -> BTreeMap<String, u32> {
        let recap = self.0.stdout.split("PLAY RECAP").nth(1).unwrap_or_default();
        let number = |line: &str| {
            let (host, counts) = line.split_once(':')?;
            let mut counts = counts
                .split_whitespace()
                .filter_map(|count| count.split_once('='));
            let (_, number) = counts.find(|(name, _)| *name == what)?;
            Some((host.trim().to_owned(), number.parse().ok()?))
        };
        recap.lines().filter_map(number).collect()
    }

    /// The hosts for which a number is not 0.
    fn hosts_with(&self, what: &str) -> Vec<String> {
        let counts = self.count(what).into_iter();
        counts
            .filter_map(|(host, number)| (number > 0).then_some(host))
            .collect()
    }
}

/// Whether rescue-kit has changed something on a node.
fn has_runs(lab: &ControlPlane, node: &str) -> bool {
    lab.exec(node, &["test", "-e", "/var/lib/rescue-kit/runs"])
        .code
        == 0
}

#[test]
fn three_dead_control_planes_and_a_dead_worker_come_back() {
    let controller = Controller::new(ControlPlane::fleet(), &THREE, &["w1"]);
    let lab = &controller.lab;
    lab.lab("expire", &[]);
    lab.lab("power-cycle", &[]);
    let first = controller.rescue();
    first.exits(0);
    for node in THREE {
        lab.assert_recovered(node);
    }
    assert_ready(lab, "w1");
    let all = ["cp1", "cp2", "cp3", "w1"];
    for node in all {
        assert_eq!(controller.operators(node), [OPERATOR], "{node}");
    }
    let second = controller.rescue();
    second.exits(0);
    let unchanged = all.map(|node| (node.to_owned(), 0));
    assert_eq!(
        second.count("changed"),
        unchanged.into(),
        "{}",
        second.0.stdout
    );
    controller.give_up("w9");
    controller.play("report", &[]).exits(0);
    let results = controller.home.path().join("results");
    let seen = Command::new(BINARY)
        .args(["inspect", "--output", "json", "--from"])
        .arg(&results)
        .output()
        .unwrap();
    let seen: serde_json::Value = serde_json::from_slice(&seen.stdout).unwrap();
    let hosts = seen["hosts"].as_array().unwrap();
    assert_eq!(hosts.len(), all.len(), "{seen:#}");
}

#[test]
fn a_node_that_refuses_stops_the_play_and_a_run_outlives_its_connection() {
    let controller = Controller::new(ControlPlane::fleet(), &THREE, &[]);
    let lab = &controller.lab;
    // logind ends all that a session started.
    for node in THREE {
        lab.shell(
            node,
            "echo KillUserProcesses=yes >>/etc/systemd/logind.conf",
        );
    }
    lab.lab("expire", &[]);
    lab.lab("power-cycle", &[]);
    lab.shell("cp1", "mv /etc/kubernetes/pki/ca.key /root");
    let refused = controller.rescue();
    refused.exits(2);
    refused.0.says("ca.key) has no private key");
    assert!(THREE.iter().all(|node| !has_runs(lab, node)));

    lab.shell("cp1", "mv /root/ca.key /etc/kubernetes/pki");
    let cut = std::thread::scope(|scope| {
        let play = scope.spawn(|| controller.rescue());
        let journal = "grep -q '\"step\":\"r01\"' /var/lib/rescue-kit/runs/*/journal.jsonl";
        lab.wait("restart of a process", || {
            lab.exec("cp1", &["sh", "-c", journal]).code == 0
        });
        lab.shell(
            "cp1",
            "systemctl kill --signal=KILL ssh.service; loginctl terminate-user root",
        );
        play.join().unwrap()
    });
    assert_eq!(cut.count("unreachable")["cp1"], 1, "{}", cut.0.stdout);
    assert!(!has_runs(lab, "cp2") && !has_runs(lab, "cp3"));
    lab.shell("cp1", "systemctl restart ssh.service");
    let again = controller.rescue();
    again.exits(0);
    for node in THREE {
        lab.assert_recovered(node);
        assert_eq!(controller.operators(node), [OPERATOR], "{node}");
    }
}

#[test]
fn a_worker_that_is_off_for_good_stops_no_other_node() {
    let controller = Controller::new(ControlPlane::with_workers(), &["cp1"], &["w1"]);
    let lab = &controller.lab;
    let user =
        "useradd --create-home --shell /bin/bash --groups sudo admin; echo admin:secret | chpasswd";
    lab.shell("cp1", user);
    controller.admit("cp1", "/home/admin");
    controller.log_in_as("admin", "ansible_become_password: secret\n");
    lab.lab("expire", &[]);
    lab.lab("power-cycle", &["cp1"]);
    lab.lab("power-off", &["w1"]);
    let played = controller.rescue();
    played.exits(4);
    assert_eq!(played.count("unreachable")["w1"], 1);
    lab.assert_recovered("cp1");
}

#[test]
fn an_interrupted_rescue_is_finished_first() {
    let controller = Controller::new(ControlPlane::with_workers(), &["cp1"], &["w1"]);
    let lab = &controller.lab;
    lab.lab("expire", &[]);
    lab.lab("power-cycle", &[]);
    workers::sign(lab, "w1");
    let install = ["csr", "install", workers::STICK, "--yes"];
    for (node, words) in [("cp1", &["run", "--yes"][..]), ("w1", &install)] {
        let ran = lab.faulty(node, "act:c01:forward=abort", words);
        assert_ne!(ran.code, 0, "{ran:?}");
        lab.kit(node, &["runs", "list"]).says("unfinished");
    }
    controller.rescue().exits(0);
    lab.assert_recovered("cp1");
    assert_ready(lab, "w1");
    for node in ["cp1", "w1"] {
        // There is one run, so nothing was done twice.
        assert_eq!(controller.operators(node).len(), 1, "{node}");
    }
    // The control plane signs for the worker, although it is left out.
    fs::remove_dir_all(controller.home.path().join("audits")).unwrap();
    let all = r#"{"rescue_kit_request": {"all": true}}"#;
    controller
        .play("rescue", &["--limit", "w1", "-e", all])
        .exits(0);
    assert_eq!(
        ["cp1", "w1"].map(|node| controller.operators(node).len()),
        [1, 2]
    );
}

#[test]
fn a_new_ca_reaches_all_nodes_in_phases() {
    let controller = Controller::new(ControlPlane::fleet(), &THREE, &["w1"]);
    let lab = &controller.lab;
    controller.give_up("w9");
    let ca = |node| lab.fingerprint(node, "/etc/kubernetes/pki/ca.crt");
    let former = ca("cp1");
    controller.rotate("begin", &[]).exits(0);
    let again = controller.rotate("begin", &[]);
    again.exits(2);
    again.0.says("go on with the phase `trust`");
    let key = lab.shell("cp1", "sed -n 2p /var/lib/rescue-kit/rotation/ca/ca.key");
    controller.rotate("trust", &["--limit", "!w1"]).exits(0);

    let limited = controller.rotate("sign", &["--limit", "!w1"]);
    limited.exits(2);
    limited.0.says("not reached, or left out by --limit: w1");
    let early = controller.rotate("sign", &[]);
    early.exits(2);
    assert_eq!(early.hosts_with("failed"), ["w1"]);
    let early = early
        .0
        .says("this node has not finished the phase `trust`: repeat that first");
    early.says("given up, so left as they are: w9");

    let trusted = controller.rotate("trust", &[]);
    trusted.exits(0);
    assert_eq!(trusted.hosts_with("changed"), ["w1"]);
    let signed = controller.rotate("sign", &["-vvvv"]);
    signed.exits(0);
    assert!(
        !signed.0.stdout.contains(key.trim()),
        "the output has the CA's key"
    );
    controller.rotate("drop", &[]).exits(0);
    let again = controller.rotate("drop", &[]);
    again.exits(0);
    assert_eq!(again.hosts_with("changed"), [""; 0]);

    let new = ca("cp1");
    assert_ne!(new, former);
    for node in THREE {
        lab.assert_recovered(node);
        assert_eq!(ca(node), new, "{node}");
    }
    assert_ready(lab, "w1");
    assert_eq!(ca("w1"), new);
    let search = format!(
        "! grep -rqF '{}' /etc /var/lib/rescue-kit /root /run",
        key.trim()
    );
    lab.shell("w1", &search);
    lab.shell("cp1", "test ! -e /var/lib/rescue-kit/rotation/ca");
}

#[test]
fn a_renewed_ca_reaches_a_dead_worker() {
    let controller = Controller::new(ControlPlane::with_workers(), &["cp1"], &["w1"]);
    let lab = &controller.lab;
    lab.lab("expire", &[]);
    crate::authorities::expire(lab, &["cp1"], "ca");
    let ca = |node| lab.shell(node, "cat /etc/kubernetes/pki/ca.crt");
    lab.shell(
        "w1",
        &format!("echo '{}' >/etc/kubernetes/pki/ca.crt", ca("cp1").trim()),
    );
    lab.lab("power-cycle", &[]);
    controller
        .play(
            "rescue",
            &["-e", r#"{"rescue_kit_flags": {"ca": "renew"}}"#],
        )
        .exits(0);
    assert_eq!(ca("w1"), ca("cp1"));
    assert_ready(lab, "w1");
}

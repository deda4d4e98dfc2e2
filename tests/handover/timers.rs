//! The systemd units: systemd accepts them, and their commands work.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use super::Written;
use crate::harness::{BINARY, Node, other};

/// The script in a unit's `ExecStart=/bin/sh -euc '...'`, with `$$` replaced by `$` as systemd does.
fn script(unit: &str) -> String {
    let line = unit.lines().find(|line| line.starts_with("ExecStart="));
    let script = line.unwrap().strip_prefix("ExecStart=/bin/sh -euc '");
    script.unwrap().trim_end_matches('\'').replace("$$", "$")
}

/// Runs the command of a unit on another root and returns its exit code.
fn start(unit: &str, node: &Node, textfiles: &Path) -> i32 {
    let status = Command::new("/bin/sh")
        .args(["-euc", &script(unit)])
        .env_clear()
        .env("PATH", "/usr/bin:/bin")
        .env("BINARY", BINARY)
        .env("TEXTFILES", textfiles)
        .env("RESCUE_KIT_ROOT", &node.root)
        .stdin(Stdio::null())
        .output()
        .unwrap()
        .status;
    status.code().unwrap()
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names: Vec<String> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[test]
fn systemd_accepts_every_unit() {
    let written = Written::of(&Node::real("p256", "fresh"));
    let units = [
        "./rescue-kit-metrics.service",
        "./rescue-kit-metrics.timer",
        "./rescue-kit-renew.service",
        "./rescue-kit-renew.timer",
    ];
    let words = [&["verify", "--man=no"], &units[..]].concat();
    let said = other("systemd-analyze", &words, &written.path()).exits(0);
    assert_eq!(said.stdout + &said.stderr, "");
    // The unit that only reads must have an exposure level below 3 of 10.
    let words = ["security", "--offline=true", "--threshold=30", units[0]];
    other("systemd-analyze", &words, &written.path()).exits(0);
    let timer = written.text("rescue-kit-renew.timer");
    let slot = timer
        .lines()
        .find_map(|line| line.strip_prefix("OnCalendar="))
        .unwrap();
    other("systemd-analyze", &["calendar", slot], Path::new("/"))
        .exits(0)
        .prints("Next elapse");
}

#[test]
fn units_contain_the_given_paths() {
    let node = Node::real("p256", "fresh");
    let words = ["--binary", "/opt/rescue-kit", "--textfiles", "/srv/metrics"];
    let written = Written::with(&node, &words);
    let unit = written.text("rescue-kit-metrics.service");
    for line in [
        "Environment=BINARY=/opt/rescue-kit",
        "Environment=TEXTFILES=/srv/metrics",
        "ReadWritePaths=-/srv/metrics",
        "ConditionPathIsDirectory=/srv/metrics",
    ] {
        assert!(unit.lines().any(|known| known == line), "{line}: {unit}");
    }
    let unit = written.text("rescue-kit-renew.service");
    assert!(
        unit.contains("\nEnvironment=BINARY=/opt/rescue-kit\n"),
        "{unit}"
    );
    assert!(
        written
            .text("alerts.yaml")
            .contains("textfile.directory=/srv/metrics")
    );
}

/// Any user can have a directory `~/.kube`, and the unit may not take his rights.
#[test]
fn a_directory_of_a_user_does_not_end_the_metrics() {
    let node = Node::real("p256", "fresh");
    let kube = node.path("/home/jane/.kube");
    fs::create_dir_all(&kube).unwrap();
    std::os::unix::fs::chown(&kube, Some(1000), Some(1000)).unwrap();
    let unit = Written::of(&node).text("rescue-kit-metrics.service");
    let mut lines = unit.lines();
    let allowed = lines.find_map(|line| line.strip_prefix("CapabilityBoundingSet="));
    let allowed = allowed
        .unwrap()
        .to_lowercase()
        .replace("cap_", ",+")
        .replace(' ', "");
    let set = format!("--bounding-set=-all{allowed}");
    let root = node.root.to_str().unwrap();
    let words = [
        &set,
        BINARY,
        "--root",
        root,
        "--output",
        "prometheus",
        "inspect",
    ];
    other("setpriv", &words, Path::new("/"))
        .exits(0)
        .prints("rescue_kit_");
}

#[test]
fn metrics_are_replaced_atomically_and_kept_after_a_failed_update() {
    let textfiles = TempDir::new().unwrap();
    for state in ["fresh", "expired"] {
        let node = Node::real("p256", state);
        let unit = Written::of(&node).text("rescue-kit-metrics.service");
        assert_eq!(start(&unit, &node, textfiles.path()), 0, "{state}");
        assert_eq!(names(textfiles.path()), ["rescue-kit.prom"]);
        let line = "promtool check metrics < rescue-kit.prom";
        let said = other("sh", &["-c", line], textfiles.path()).exits(0);
        assert_eq!(said.stdout + &said.stderr, "");
        let text = fs::read_to_string(textfiles.path().join("rescue-kit.prom")).unwrap();
        let expired = "{id=\"apiserver\",status=\"expired\"} 1";
        assert_eq!(text.contains(expired), state == "expired");
        fs::remove_dir_all(node.path("/etc")).unwrap();
        fs::remove_dir_all(node.path("/var/lib/kubelet")).unwrap();
        assert_ne!(start(&unit, &node, textfiles.path()), 0, "{state}");
        let kept = fs::read_to_string(textfiles.path().join("rescue-kit.prom")).unwrap();
        assert_eq!(kept, text, "{state}");
        assert_eq!(names(textfiles.path()), ["rescue-kit.prom"], "{state}");
    }
}

#[test]
fn the_renewal_timer_renews_only_due_certificates() {
    let node = Node::real("p256", "expired");
    let unit = Written::of(&node).text("rescue-kit-renew.service");
    let nowhere = Path::new("/");
    assert_eq!(start(&unit, &node, nowhere), 0);
    node.run(&["inspect"]).exits(0);
    node.run(&["audit", "show"])
        .exits(0)
        .prints("rescue-kit-renew");
    let before = node.snapshot();
    assert_eq!(start(&unit, &node, nowhere), 0);
    assert_eq!(node.snapshot(), before, "nothing is due any more");
}

#[test]
fn metrics_follow_no_link_of_the_collector() {
    let node = Node::real("p256", "fresh");
    let unit = Written::of(&node).text("rescue-kit-metrics.service");
    let script = "mkdir closed his; echo kept >closed/file; cd his; ln -s ../closed link
        for name in .rescue-kit.new .rescue-kit.prom.new rescue-kit.prom; do ln -s ../closed/file $name; done; chown -hR 997 .";
    other("sh", &["-ec", script], &node.root).exits(0);
    assert_eq!(start(&unit, &node, &node.path("his")), 0);
    assert_ne!(start(&unit, &node, &node.path("his/link")), 0);
    assert_eq!(names(&node.path("closed")), ["file"]);
    assert_eq!(node.read("closed/file"), b"kept\n");
}

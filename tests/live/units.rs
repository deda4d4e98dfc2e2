//! Rescues a control plane without kubeadm, made of systemd units and certificates by cfssl.

use crate::control_plane::ControlPlane;
use crate::expired::{assert_nothing_to_do, expire_due};

/// The units in the order in which the rescue restarts them.
const RESTARTED: [&str; 4] = [
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubelet",
];
/// Excludes the certificate of the token key from `expire`: Kubernetes ignores its dates.
const TOKENS: [&str; 3] = ["--", "-skip", "etc/kubernetes/ssl/service-account.pem"];

#[test]
fn p_expired_units_come_back_in_order_after_a_power_cut() {
    let lab = ControlPlane::units();
    lab.lab("expire", &TOKENS);
    lab.lab("power-cycle", &[]);
    lab.assert_down("cp1");
    let tokens = lab.fingerprint("cp1", "/etc/kubernetes/ssl/service-account.pem");
    let said = lab.rescue("cp1");
    lab.record("cp1", "units-dead");
    lab.assert_recovered("cp1");
    let starts = RESTARTED.map(|unit| started(&lab, unit));
    assert!(starts.is_sorted(), "{RESTARTED:?}: {starts:?}\n{said:#}");
    let kept = lab.fingerprint("cp1", "/etc/kubernetes/ssl/service-account.pem");
    assert_eq!(tokens, kept, "tokens stay valid");
    assert_nothing_to_do(&lab, "cp1");
    assert_eq!(RESTARTED.map(|unit| started(&lab, unit)), starts);
}

#[test]
fn p_expired_units_that_run_come_back() {
    let lab = ControlPlane::units();
    lab.lab("wait", &[]);
    lab.lab("expire", &TOKENS);
    lab.assert_down("cp1");
    let before = ["etcd", "kube-apiserver"].map(|unit| started(&lab, unit));
    lab.rescue("cp1");
    lab.assert_recovered("cp1");
    let after = ["etcd", "kube-apiserver"].map(|unit| started(&lab, unit));
    // Both reload their files without a restart.
    assert!(after == before || lab.tells_of_a_late_reader("cp1"));
    assert_nothing_to_do(&lab, "cp1");
}

#[test]
fn p_a_control_plane_without_a_kubelet_works() {
    let lab = ControlPlane::units();
    lab.lab("wait", &[]);
    lab.shell(
        "cp1",
        "systemctl disable --now kubelet; rm /etc/systemd/system/kubelet.service; systemctl daemon-reload",
    );
    lab.kubectl("cp1", &["delete", "node", "cp1"]).ok();
    let lease = ["delete", "leases", "--all", "--namespace=kube-node-lease"];
    lab.kubectl("cp1", &lease).ok();
    lab.kit("cp1", &["run", "--all", "--yes"]).ok();
    lab.kit("cp1", &["verify"]).ok();
}

#[test]
fn p_a_renewal_of_running_units_is_undone() {
    let lab = ControlPlane::units();
    expire_due(&lab);
    let before = lab.listing("cp1");
    lab.rescue("cp1");
    assert_ne!(lab.listing("cp1"), before);
    lab.kit("cp1", &["rollback", "--yes"]).ok();
    assert_eq!(lab.listing("cp1"), before);
    lab.assert_recovered("cp1");
}

#[test]
fn p_a_unit_that_hit_its_start_limit_is_started_again() {
    let lab = ControlPlane::units();
    lab.shell(
        "cp1",
        "for unit in kube-apiserver kube-scheduler; do
            mkdir -p /etc/systemd/system/$unit.service.d
            printf '[Unit]\\nStartLimitIntervalSec=600\\nStartLimitBurst=2\\n[Service]\\nRestartSec=100ms\\n' \\
                >/etc/systemd/system/$unit.service.d/limit.conf
        done
        systemctl daemon-reload
        for unit in kube-apiserver kube-scheduler; do
            timeout 60 sh -c \"until systemctl is-failed --quiet $unit; do systemctl kill --signal=KILL $unit 2>/dev/null || true; done\"
        done",
    );
    lab.lab("expire", &TOKENS);
    let said = lab.kit("cp1", &["inspect"]).stdout;
    for unit in ["kube-apiserver", "kube-scheduler"] {
        let gave_up = format!("systemd gave up on {unit}.service");
        assert!(said.contains(&gave_up), "{said}");
    }
    lab.rescue("cp1");
    lab.assert_recovered("cp1");
    assert_nothing_to_do(&lab, "cp1");
}

#[test]
fn p_the_disk_of_a_dead_node_is_rescued_from_outside() {
    let lab = ControlPlane::units();
    lab.lab("expire", &TOKENS);
    lab.lab("power-off", &[]);
    let root = lab.lab("root", &["cp1"]);
    let run = std::process::Command::new(env!("CARGO_BIN_EXE_rescue-kit"))
        .args(["--root", root.trim(), "run", "--yes"])
        .output()
        .unwrap();
    assert_eq!(run.status.code(), Some(0), "{run:?}");
    lab.lab("power-on", &[]);
    lab.lab("wait", &[]);
    lab.assert_recovered("cp1");
    assert_nothing_to_do(&lab, "cp1");
}

/// When a unit's main process started, in microseconds since the boot.
fn started(lab: &ControlPlane, unit: &str) -> u64 {
    let property = "ExecMainStartTimestampMonotonic";
    let shown = lab.shell(
        "cp1",
        &format!("systemctl show --value -p {property} {unit}"),
    );
    shown.trim().parse().unwrap()
}

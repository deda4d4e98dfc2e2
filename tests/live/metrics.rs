//! The unit for metrics, in the sandbox of a real systemd.

use crate::control_plane::ControlPlane;

/// Debian gives the directory to the user of the exporter. `/proc/1/root` leads around the read-only mounts of the unit.
#[test]
fn the_unit_writes_into_the_directory_of_the_exporter_and_nowhere_else() {
    let lab = ControlPlane::one();
    let binary = env!("CARGO_BIN_EXE_rescue-kit");
    let words = [
        "handover",
        "--out",
        "/root/units",
        "--only",
        "timer",
        "--textfiles",
        "/srv/metrics",
        "--binary",
        binary,
    ];
    lab.kit("cp1", &words).ok();
    let line = "set -e; mkdir -p /srv/metrics; cd /srv/metrics; echo kept >/etc/closed
        for name in .rescue-kit.new .rescue-kit.prom.new; do ln -s /proc/1/root/etc/closed $name; done; chown -hR 997 .
        cp /root/units/*.service /etc/systemd/system; systemctl daemon-reload; systemctl start rescue-kit-metrics
        cat /etc/closed; stat -c %a rescue-kit.prom; grep 'severity=.critical' rescue-kit.prom";
    assert_eq!(
        lab.shell("cp1", line),
        "kept\n644\nrescue_kit_findings{severity=\"critical\"} 0\n"
    );
}

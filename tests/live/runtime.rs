//! Restarts of static pods if the container runtime fails, or the kubelet deletes unused images.

use crate::control_plane::{BINARY, ControlPlane};
use crate::expired::assert_nothing_to_do;
use crate::failures::step;

#[test]
fn a_pod_that_the_runtime_cannot_stop_is_restarted_by_its_manifest() {
    let lab = ControlPlane::one();
    lab.lab("expire", &["--", "-only", "scheduler.conf"]);
    let (_, plan) = lab.json("cp1", &["plan"]);
    let restart = step(&plan, "kube-scheduler", "restart");
    let before = lab.containers("cp1");
    // The kubelet keeps its connection. The socket is back when the manifest is hidden.
    let line = format!(
        "socket=/run/containerd/containerd.sock hidden=/etc/kubernetes/manifests/.rescue-kit-aside-kube-scheduler.yaml
        (timeout 120 sh -c \"until [ -e $hidden ]; do :; done\"; mv $socket.away $socket) &
        RESCUE_KIT_FAIL=\"intent:{restart}:forward=move $socket $socket.away\" {BINARY} run --yes --output json"
    );
    let said = lab.shell("cp1", &line);
    let how = "its manifest was hidden and restored";
    assert!(said.contains(how), "{said}");
    assert_ne!(
        before["kube-scheduler"],
        lab.containers("cp1")["kube-scheduler"]
    );
    lab.assert_recovered("cp1");
    assert_nothing_to_do(&lab, "cp1");
}

/// As when a user fills the disk: the kubelet can create no container, and deletes all that is unused every ten seconds.
#[test]
fn a_pod_keeps_its_image_while_the_disk_is_full() {
    let lab = ControlPlane::one();
    let ctr = "ctr -n k8s.io";
    let names = format!("$({ctr} images ls -q | grep -v ^sha256)");
    // The lab's containerd is too old to pin the pause image, so a pod keeps it.
    let keeper =
        "---\n{apiVersion: v1, kind: Pod, metadata: {name: keeper}, spec: {hostNetwork: true,
        containers: [{name: keeper, image: '$pause'}]}}";
    let keep = format!(
        "{ctr} images export /root/images.tar {names}
        pause=$({ctr} images ls -q | grep /pause:)
        echo \"{keeper}\" >/etc/kubernetes/manifests/keeper.yaml"
    );
    lab.shell("cp1", &keep);
    lab.wait("pod that keeps the pause image", || {
        lab.containers("cp1").contains_key("keeper")
    });
    let fill = "sed -i 's/imagefs.available: .*/imagefs.available: 99.99%/; s/^imageMinimumGCAge: .*/imageMinimumGCAge: 1s/' /var/lib/kubelet/config.yaml
        systemctl restart kubelet";
    lab.shell("cp1", fill);
    lab.lab("wait", &[]);
    lab.lab("expire", &["--", "-only", "scheduler.conf"]);
    // The kubelet writes `etc-hosts` there before it creates a container.
    let directory = "$(realpath /var/lib/kubelet/pods/*/containers/kube-scheduler/../..)";
    lab.shell(
        "cp1",
        &format!("mount --bind -o ro {directory} {directory}"),
    );
    let held = lab.kit(
        "cp1",
        &[
            "run",
            "--hold-controllers",
            "--restart",
            "always",
            "--check",
        ],
    );
    let begin = ["ca", "rotate", "begin", "ca", "--out", "/root/new", "--yes"];
    lab.kit("cp1", &begin).ok();
    let edited = lab.kit(
        "cp1",
        &["ca", "rotate", "trust", "--from", "/root/new", "--check"],
    );
    let failed = lab.kit("cp1", &["run", "--yes", "--deadline", "50s"]);
    let images = lab.shell("cp1", &format!("echo {names}"));
    let empty = format!(
        "umount {directory}; sed -i 's/imagefs.available: .*/imagefs.available: 0%/' /var/lib/kubelet/config.yaml
        systemctl stop kubelet; {ctr} images import /root/images.tar; systemctl start kubelet"
    );
    lab.shell("cp1", &empty);
    assert!(images.contains("kube-scheduler"), "{images}");
    failed.exits(7).says("sandbox(es) stopped");
    held.exits(5)
        .says("could delete the image of kube-controller-manager while that is held back");
    edited
        .exits(5)
        .says("could delete the image of kube-controller-manager when its manifest changes");
    lab.kit("cp1", &["resume", "--yes"]).ok();
    lab.assert_recovered("cp1");
}

#[test]
fn no_pod_is_stopped_that_no_kubelet_would_start() {
    let lab = ControlPlane::one();
    lab.lab("expire", &["--", "-only", "scheduler.conf"]);
    lab.shell("cp1", "systemctl stop kubelet");
    lab.kit("cp1", &["run", "--yes", "--only", "scheduler.conf"])
        .ok();
    lab.assert_recovered("cp1");
    lab.shell("cp1", "systemctl stop kubelet");
    lab.lab("expire", &["--", "-only", "scheduler.conf,kubelet-client"]);
    lab.kit("cp1", &["run", "--yes", "--skip", "kubelet-client"])
        .says("might not start again while kubelet-client is left out");
    assert!(lab.listens("cp1", "10259"));
    lab.rescue("cp1");
    lab.assert_recovered("cp1");
}

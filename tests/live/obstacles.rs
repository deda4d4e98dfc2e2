//! If a certificate is not the first cause of a failure, `inspect` names the cause and `run` refuses to change anything.

use crate::control_plane::{ControlPlane, Ran};
use crate::guided::{answer, guide};

/// Runs `inspect` and `run` on a node; `run` must change nothing.
fn told(lab: &ControlPlane) -> (Ran, Ran) {
    let before = (lab.listing("cp1"), lab.sandboxes("cp1"));
    let inspected = lab.kit("cp1", &["inspect"]);
    let refused = lab.kit("cp1", &["run", "--yes"]);
    let after = (lab.listing("cp1"), lab.sandboxes("cp1"));
    assert_eq!(before, after, "{refused:?}");
    (inspected, refused)
}

#[test]
fn q_a_missing_image_a_full_disk_and_a_stopped_runtime_are_named_first() {
    let lab = ControlPlane::one();
    lab.lab("expire", &[]);
    let image = lab.shell(
        "cp1",
        "sed -n 's/ *image: //p' /etc/kubernetes/manifests/kube-scheduler.yaml",
    );
    let image = image.trim();
    // Snapshots of the lab do not contain images, so rename the image instead of deleting it.
    let hide = format!(
        "ctr -n k8s.io images tag {image} kept.lab/image:1 && ctr -n k8s.io images rm {image}"
    );
    lab.shell("cp1", &hide);
    let (inspected, refused) = told(&lab);
    let back = format!(
        "ctr -n k8s.io images tag kept.lab/image:1 {image} && ctr -n k8s.io images rm kept.lab/image:1"
    );
    lab.shell("cp1", &back);
    let cause = format!("cause: the image {image} is not on this node");
    inspected
        .exits(3)
        .says(&cause)
        .says("ctr -n k8s.io images import FILE");
    refused
        .exits(5)
        .says(&format!("the image {image} is not on this node"));

    lab.shell("cp1", "mount -t tmpfs -o size=16m tmpfs /var/lib/etcd");
    let (inspected, refused) = told(&lab);
    lab.shell("cp1", "umount /var/lib/etcd");
    let full = "the file system of /var/lib/etcd is full";
    inspected
        .exits(3)
        .says(&format!("cause: {full}"))
        .says("df -h /var/lib/etcd");
    refused.exits(5).says(full);

    lab.shell("cp1", "systemctl stop containerd");
    let (inspected, refused) = told(&lab);
    lab.shell("cp1", "systemctl start containerd");
    let silent = "the container runtime does not answer";
    inspected
        .exits(3)
        .says(&format!("cause: {silent}"))
        .says("systemctl start containerd");
    refused.exits(5).says(silent);

    lab.rescue("cp1");
    lab.assert_recovered("cp1");
}

#[test]
fn q_an_etcd_without_space_is_named_first() {
    let lab = ControlPlane::one();
    fill_etcd(&lab);
    // With expired certificates, rescue-kit cannot ask etcd for its alarms.
    lab.lab("expire", &[]);
    let (inspected, refused) = told(&lab);
    let full = "etcd refuses writes: alarm NOSPACE";
    inspected
        .exits(3)
        .says(&format!("cause: {full}"))
        .says("etcdctl alarm disarm");
    refused.exits(5).says(full).says("run --restart never");
    lab.kit("cp1", &["run", "--yes", "--restart", "never"]).ok();
    lab.etcdctl("cp1", &["alarm", "disarm"])
        .ok()
        .says("NOSPACE");
}

fn fill_etcd(lab: &ControlPlane) {
    let line = "sed -i 's/    - etcd$/&\\n    - --quota-backend-bytes=200000/' /etc/kubernetes/manifests/etcd.yaml";
    lab.shell("cp1", line);
    lab.wait("alarm of etcd", || {
        lab.etcdctl("cp1", &["alarm", "list"])
            .stdout
            .contains("NOSPACE")
    });
}

/// A port is free for a moment while its component is restarted. With the old files, the component would not start, either.
pub(crate) fn take_the_port_of_the_scheduler(lab: &ControlPlane) {
    // systemd would replace variables.
    let takes = "until (@taken = grep ref, IO::Socket::INET->new(LocalAddr => \"127.0.0.1:10259\", Listen => 1, ReuseAddr => 1)) \
        { select undef, undef, undef, 0.002 } sleep";
    let unit =
        format!("systemd-run --unit=taker --uid=nobody perl -MIO::Socket::INET -e '{takes}'");
    lab.shell("cp1", &unit);
}

#[test]
fn q_a_user_who_takes_a_port_during_the_run_is_named() {
    let lab = ControlPlane::one();
    take_the_port_of_the_scheduler(&lab);
    let run = lab.kit("cp1", &["run", "--all", "--yes"]);
    run.exits(7)
        .says("uses port 10259, so kube-scheduler cannot start")
        .says("rescue-kit resume");
    lab.shell("cp1", "systemctl stop taker");
    lab.kit("cp1", &["resume", "--yes"]).exits(0);
    lab.assert_recovered("cp1");
}

#[test]
fn q_a_controller_manager_that_could_not_read_its_key_again_is_not_stopped() {
    let lab = ControlPlane::one();
    lab.lab("expire", &[]);
    let label = |from: &str, to: &str| {
        let change = format!("sed -i 's/{from} PRIVATE/{to} PRIVATE/' /etc/kubernetes/pki/ca.key");
        lab.shell("cp1", &change);
    };
    label("RSA", "EC");
    let (inspected, refused) = told(&lab);
    let text = "RK0021 /etc/kubernetes/pki/ca.key has a PEM label";
    inspected.exits(3).says(text);
    refused.exits(5).says(text).says("BEGIN and END lines");
    label("EC", "RSA");
    let key = "cd /etc/kubernetes/pki";
    lab.shell(
        "cp1",
        &format!("{key}; cp -p ca.key ~; truncate -s 100 ca.key"),
    );
    lab.kit("cp1", &["inspect"])
        .exits(3)
        .says("so kube-controller-manager cannot start");
    lab.shell("cp1", &format!("{key}; mv ~/ca.key ."));
    lab.rescue("cp1");
    lab.assert_recovered("cp1");
}

/// Mounts a file system at a path with a no-break space, as any user can with FUSE.
const ODD_MOUNT: &str = "mkdir -p '/mnt/my\u{a0}files' && mount -t tmpfs none /mnt/my*files";

/// Goes to control groups that the kubelet watches; makes some there whose path is too long for that; removes them.
const GROUPS: &str = "cd /sys/fs/cgroup; [ ! -d pids ] || cd pids; name=$(printf %0250d 0)";
const NEST: &str = "perl -e 'for (1 .. 17) { mkdir $ARGV[0]; chdir $ARGV[0] or die }' $name";
const UNNEST: &str = "find $name -depth -type d -delete";

#[test]
fn q_a_full_run_and_a_mount_that_the_kubelet_cannot_read_are_named_first() {
    let lab = ControlPlane::one();
    lab.lab("expire", &[]);
    lab.shell("cp1", ODD_MOUNT);
    let (inspected, refused) = told(&lab);
    let mount = "the kubelet cannot read the table of mounts";
    inspected.exits(3).says(&format!("cause: {mount}"));
    refused.exits(5).says(mount).says("/mnt/my");
    let slice = "mkdir -p user.slice/user-1500.slice; cd user.slice/user-1500.slice";
    lab.shell(
        "cp1",
        &format!("umount /mnt/my*files; {GROUPS}; {slice}; {NEST}"),
    );
    let (inspected, refused) = told(&lab);
    lab.shell("cp1", &format!("{GROUPS}; {slice}; {UNNEST}"));
    let groups = "user-1500.slice are nested too deeply";
    inspected.exits(3).says(groups);
    refused.exits(5).says(groups);
    let fill = "mount -o remount,size=16m /run; ! cat /dev/zero >/run/filled";
    lab.shell("cp1", fill);
    let (inspected, refused) = told(&lab);
    inspected.exits(3).says("cause: /run is full");
    refused.exits(5).says("RK0025 /run is full");
    lab.shell("cp1", ODD_MOUNT);
    lab.kit("cp1", &["run", "--yes", "--restart", "never"]).ok();
    lab.lab("power-cycle", &[]);
    lab.lab("wait", &[]);
    lab.kit("cp1", &["verify"]).ok();
}

#[test]
fn q_an_alarm_of_an_etcd_that_was_down_is_named_when_it_runs_again() {
    let lab = ControlPlane::one();
    fill_etcd(&lab);
    lab.lab("expire", &[]);
    lab.lab("power-cycle", &[]);
    lab.kit("cp1", &["run", "--yes"])
        .exits(7)
        .says("alarm NOSPACE")
        .says("etcdctl alarm disarm")
        .says("--quota-backend-bytes")
        .says("rescue-kit resume");
    lab.shell(
        "cp1",
        "sed -i /--quota-backend-bytes/d /etc/kubernetes/manifests/etcd.yaml",
    );
    lab.wait("etcd with room", || {
        lab.exec("cp1", &["pgrep", "-f", "quota-backend-byte[s]"])
            .code
            != 0
            && lab.etcdctl("cp1", &["alarm", "disarm"]).code == 0
    });
    lab.kit("cp1", &["resume", "--yes"]).exits(0);
    lab.assert_recovered("cp1");
}

/// A worker can register so with its own credential.
#[test]
fn q_a_node_with_a_foreign_range_for_pods_is_named_before_and_after_the_expiry() {
    let lab = ControlPlane::one();
    let flags = r"--allocate-node-cidrs=true\n    - --cluster-cidr=10.244.0.0/16";
    lab.shell("cp1", &format!("sed -i 's|- kube-controller-manager$|&\\n    - {flags}|' /etc/kubernetes/manifests/kube-controller-manager.yaml"));
    lab.wait("range of cp1", || {
        lab.kubectl(
            "cp1",
            &["get", "node", "cp1", "-o", "jsonpath={.spec.podCIDR}"],
        )
        .stdout
        .starts_with("10.244.")
    });
    assert!(!lab.kit("cp1", &["inspect"]).stdout.contains("RK0026"));
    let node = r#"{"apiVersion":"v1","kind":"Node","metadata":{"name":"w1","finalizers":["a.b/c"]},"spec":{"podCIDR":"10.9.9.0/24"}}"#;
    lab.shell("cp1", &format!("echo '{node}' | kubectl create -f -"));
    let named = "the Node w1 has the pod range 10.9.9.0/24";
    lab.kit("cp1", &["verify"]).says("works, but").says(named);
    lab.kit("cp1", &["verify", "--cold-start"])
        .exits(3)
        .says(named);
    lab.kit("cp1", &["run", "--all", "--yes"])
        .exits(5)
        .says("RK0026");
    lab.kit(
        "cp1",
        &["run", "--all", "--only", "scheduler.conf", "--yes"],
    )
    .exits(0);
    lab.lab("expire", &[]);
    lab.lab("power-cycle", &[]);
    let failed = lab.kit("cp1", &["run", "--yes"]).exits(7);
    failed
        .says(named)
        .says("kubectl --kubeconfig /etc/kubernetes/admin.conf patch node w1")
        .says("rescue-kit resume");
    let free = r#"{"metadata":{"finalizers":null}}"#;
    lab.kubectl("cp1", &["patch", "node", "w1", "--type=merge", "-p", free])
        .ok();
    lab.kubectl("cp1", &["delete", "node", "w1"]).ok();
    lab.kit("cp1", &["resume", "--yes"]).exits(0);
    lab.assert_recovered("cp1");
}

/// It runs, and waits for the lease of the one before it, for most of the time.
#[test]
fn q_a_controller_manager_that_exits_whenever_it_has_its_lease_does_not_work() {
    let lab = ControlPlane::one();
    let flags = r"--allocate-node-cidrs=true\n    - --cluster-cidr=10.244.0.0/25";
    let pid = || lab.shell("cp1", "pidof kube-controller-manager || true");
    lab.wait("lease of the first one", || {
        lab.kit("cp1", &["verify"]).code == 0
    });
    let mut former = pid();
    lab.shell("cp1", &format!("sed -i 's|- kube-controller-manager$|&\\n    - {flags}|' /etc/kubernetes/manifests/kube-controller-manager.yaml"));
    // The first finds the lease of a sound controller manager, the second that of one which exited at once.
    for _ in 0..2 {
        lab.wait("next controller manager", || {
            let listens = || {
                lab.shell("cp1", "ss -Htln sport = 10257")
                    .contains("LISTEN")
            };
            ![String::new(), former.clone()].contains(&pid()) && listens()
        });
        former = pid();
        lab.kit("cp1", &["verify"])
            .exits(3)
            .says("does NOT work")
            .says("controllers: ");
    }
}

#[test]
fn q_a_rollback_stops_nothing_that_would_not_start_again() {
    let lab = ControlPlane::one();
    lab.kit("cp1", &["run", "--all", "--yes", "--restart", "always"])
        .ok();
    lab.shell("cp1", ODD_MOUNT);
    lab.kit("cp1", &["verify"])
        .says("works, but")
        .says("would exit at its start");
    for how in ["--check", "--yes"] {
        let refused = lab.kit("cp1", &["rollback", how]);
        refused
            .exits(5)
            .says("RK0025")
            .says("leave the mount of a user to that user");
    }
    let advice = "systemd-run --description=- --wait --uid USER";
    lab.kit("cp1", &["explain", "RK0301"]).says(advice);
    let as_user = advice.replace("USER", "nobody");
    lab.shell(
        "cp1",
        &format!("{as_user} sh -c '[ $(id -un) = nobody ] && ! (: </dev/tty)'"),
    );
    lab.shell("cp1", "umount /mnt/my*files");
    lab.kit("cp1", &["rollback", "--yes"]).exits(0);
    lab.kit("cp1", &["verify"]).ok();
}

#[test]
fn q_a_mount_that_appears_during_the_run_is_named() {
    let lab = ControlPlane::one();
    let unit = "/run/systemd/system/kubelet.service.d";
    let prepare = format!(
        "mkdir -p {unit}; echo \"{ODD_MOUNT}\" >/run/mounts
        printf '[Service]\\nExecStartPre=/bin/sh -c \"sh /run/mounts; : >/run/mounts\"\\n' >{unit}/mount.conf; systemctl daemon-reload"
    );
    lab.shell("cp1", &prepare);
    let run = lab.kit("cp1", &["run", "--all", "--yes", "--restart", "always"]);
    run.exits(7)
        .says("the kubelet cannot read the table of mounts")
        .says("rescue-kit resume");
    let inspected = lab.kit("cp1", &["inspect"]).says("does not run");
    assert!(
        !inspected.stdout.contains("in order"),
        "{}",
        inspected.stdout
    );
    lab.shell("cp1", "umount /mnt/my*files");
    lab.kit("cp1", &["resume", "--yes"]).exits(0);
    lab.assert_recovered("cp1");
}

/// The kubelet serves its port, and exits before it has started a pod.
fn rescue_while_the_kubelet_exits(lab: &ControlPlane, awaited: &str) {
    lab.shell("cp1", &format!("{GROUPS}; {NEST}"));
    lab.lab("expire", &[]);
    let run = lab.kit("cp1", &["run", "--yes"]);
    lab.shell("cp1", &format!("{GROUPS}; {UNNEST}"));
    run.exits(7)
        .says(&format!("{awaited} did not come back"))
        .says("because the kubelet keeps exiting")
        .says("rescue-kit explain")
        .says("reboot the node")
        .says("rescue-kit resume");
}

/// A kubelet that is still starting serves its port and renews its lease, but has not replaced the socket of the one before.
#[test]
fn q_a_node_does_not_work_while_its_kubelet_has_not_finished_its_start() {
    let lab = ControlPlane::one();
    lab.kit("cp1", &["verify"]).ok();
    let stale = "perl -MIO::Socket::UNIX -e 'IO::Socket::UNIX->new(Local => q(kubelet.sock), Listen => 1) or die'";
    lab.shell(
        "cp1",
        &format!("cd /var/lib/kubelet/device-plugins; rm kubelet.sock; {stale}"),
    );
    lab.kit("cp1", &["verify"])
        .exits(3)
        .says("has not finished its start");
    lab.kit("cp1", &["inspect"])
        .exits(3)
        .says("not well: kubelet does not run");
    let mut terminal = guide(&lab, "cp1");
    terminal.wait_for("not well: kubelet does not run");
    answer(&mut terminal, &[("quit, change nothing", "")]);
    assert_eq!(terminal.exit(), 3, "{}", terminal.everything());
}

#[test]
fn q_a_kubelet_does_not_pass_its_check_before_it_has_finished_its_start() {
    let lab = ControlPlane::one();
    rescue_while_the_kubelet_exits(&lab, "kubelet");
    lab.lab("power-cycle", &[]);
    lab.kit("cp1", &["resume", "--yes"]).exits(0);
    lab.assert_recovered("cp1");
}

#[test]
fn q_a_kubelet_that_keeps_exiting_is_named_instead_of_the_pod() {
    let lab = ControlPlane::one();
    // Without it, nothing shows that the kubelet is still starting.
    lab.shell("cp1", "rm /var/lib/kubelet/device-plugins/kubelet.sock");
    rescue_while_the_kubelet_exits(&lab, "kube-controller-manager");
    lab.kit("cp1", &["resume", "--yes"]).exits(0);
    lab.assert_recovered("cp1");
}

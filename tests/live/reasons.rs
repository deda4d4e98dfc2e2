//! What is no fault of a certificate is named in the words of the process that fails, and the printed command leads on.

use crate::control_plane::ControlPlane;
use crate::expired::assert_nothing_to_do;

#[test]
fn a_kubelet_with_an_unknown_flag_says_so_itself() {
    let lab = ControlPlane::one();
    lab.lab("expire", &[]);
    let flags = "/var/lib/kubelet/kubeadm-flags.env";
    lab.shell(
        "cp1",
        &format!("cp {flags} /root/; sed -i 's/=\"/=\"--container-runtime=remote /' {flags}"),
    );
    lab.lab("power-cycle", &[]);
    let reason = "unknown flag: --container-runtime";
    lab.wait("exit of the kubelet", || {
        lab.kit("cp1", &["inspect"]).stdout.contains(reason)
    });
    // A user can forge a line of the journal, so the expired files come first.
    let seen = lab.kit("cp1", &["inspect"]).stdout;
    assert!(
        seen.find("RK0201").unwrap() < seen.find("RK0024").unwrap(),
        "{seen}"
    );
    let failed = lab.kit("cp1", &["run", "--yes"]).exits(7).says(reason);
    failed
        .says("rescue-kit explain 'unknown flag'")
        .says("rescue-kit resume");
    lab.kit("cp1", &["explain", "unknown flag"])
        .ok()
        .says("kubeadm-flags.env");
    lab.shell("cp1", &format!("cp /root/kubeadm-flags.env {flags}"));
    lab.kit("cp1", &["resume", "--yes"]).ok();
    lab.assert_recovered("cp1");
    assert_nothing_to_do(&lab, "cp1");
}

#[test]
fn q_a_manifest_that_an_abandoned_run_left_hidden_is_found() {
    let lab = ControlPlane::one();
    let at = "/etc/kubernetes/manifests";
    let (own, hidden) = (
        format!("{at}/kube-scheduler.yaml"),
        format!("{at}/.rescue-kit-aside-kube-scheduler.yaml"),
    );
    lab.shell("cp1", &format!("mv {own} {hidden}"));
    lab.kit("cp1", &["inspect"])
        .exits(3)
        .says(&format!("mv {hidden} {own}"));
}

#[test]
fn a_process_on_the_port_and_a_missing_manifest_are_named_first() {
    let lab = ControlPlane::one();
    lab.lab("expire", &[]);
    lab.shell("cp1", "mv /etc/kubernetes/manifests/etcd.yaml /root/");
    lab.lab("power-cycle", &[]);
    let seen = lab.kit("cp1", &["inspect"]).exits(3);
    let seen = seen.says("cause: /etc/kubernetes/manifests/etcd.yaml does not exist");
    seen.says("mv /root/etcd.yaml /etc/kubernetes/manifests/etcd.yaml");
    lab.kit("cp1", &["run", "--yes"]).exits(5).says("RK0014");
    lab.shell(
        "cp1",
        "mv /root/etcd.yaml /etc/kubernetes/manifests/etcd.yaml",
    );

    lab.shell(
        "cp1",
        "systemd-run --unit squatter socat TCP-LISTEN:6443,fork PIPE",
    );
    lab.wait("process on the port", || lab.listens("cp1", "6443"));
    let seen = lab.kit("cp1", &["inspect"]).exits(3);
    seen.says("uses port 6443, so kube-apiserver cannot start");
    lab.kit("cp1", &["run", "--yes"]).exits(5).says("RK0023");
    lab.shell("cp1", "systemctl stop squatter");
    lab.rescue("cp1");
    lab.assert_recovered("cp1");
}

#[test]
fn a_node_without_expired_certificates_is_not_said_to_work_if_it_does_not() {
    let lab = ControlPlane::one();
    let manifest = "/etc/kubernetes/manifests/kube-scheduler.yaml";
    lab.shell("cp1", &format!("cp {manifest} /root/; sed -i 's/- --leader-elect=true/&\\n    - --no-such-flag/' {manifest}"));
    let reason = "unknown flag: --no-such-flag";
    lab.wait("exit of the scheduler", || {
        lab.kit("cp1", &["inspect"]).stdout.contains(reason)
    });
    lab.kit("cp1", &["run", "--yes"])
        .exits(3)
        .says("nothing to do")
        .says("this node does NOT work")
        .says(reason);
    lab.shell("cp1", &format!("cp /root/kube-scheduler.yaml {manifest}"));
    lab.wait("working node", || lab.kit("cp1", &["verify"]).code == 0);
    assert_nothing_to_do(&lab, "cp1");
}

/// The commands are those that `explain` prints.
#[test]
fn a_member_that_the_others_removed_joins_again() {
    let lab = ControlPlane::three();
    let listed = lab.etcdctl("cp1", &["member", "list"]).ok().stdout;
    let member = listed.lines().find(|line| line.contains(" cp3,")).unwrap();
    lab.etcdctl(
        "cp1",
        &["member", "remove", member.split(',').next().unwrap()],
    )
    .ok();
    lab.lab("expire", &["cp3"]);
    lab.lab("power-cycle", &["cp3"]);
    let reason = "the member has been permanently removed from the cluster";
    lab.kit("cp3", &["run", "--yes"]).exits(7).says(reason);
    let page = lab.kit("cp3", &["explain", reason]).ok();
    let page = page
        .says("kubeadm init phase upload-certs --upload-certs")
        .says("kubeadm token create --print-join-command")
        .says("kubeadm reset")
        .says("kubeadm join --config join.yaml");
    let key = lab.shell(
        "cp1",
        "kubeadm init phase upload-certs --upload-certs | tail -n 1",
    );
    let join = lab.shell("cp1", "kubeadm token create --print-join-command");
    let words: Vec<&str> = join.split_whitespace().collect();
    let file = page
        .stdout
        .lines()
        .skip_while(|line| !line.contains("apiVersion"));
    let file: Vec<&str> = file.take_while(|line| !line.contains('$')).collect();
    let values = [
        ("KEY", key.trim()),
        ("ADDRESS", words[2]),
        ("TOKEN", words[4]),
        ("HASH", words[6]),
    ];
    let filled = values.iter().fold(file.join("\n"), |file, (name, value)| {
        file.replace(name, value)
    });
    lab.shell("cp3", "kubeadm reset --force");
    let join = "kubeadm join --config join.yaml --ignore-preflight-errors=all";
    lab.shell(
        "cp3",
        &format!("cd /root; echo '{filled}' >join.yaml; {join}"),
    );
    lab.assert_recovered("cp3");
    lab.kit("cp3", &["resume", "--yes"]).ok();
    assert_nothing_to_do(&lab, "cp3");
}

/// The kubelet runs, but cannot reach the API server by the name in its kubeconfig.
#[test]
fn a_name_that_does_not_resolve_is_named_as_the_cause() {
    let lab = ControlPlane::one();
    lab.shell("cp1", "cp /etc/kubernetes/kubelet.conf /root/; sed -i 's|server: .*|server: https://api.nowhere.example:6443|' /etc/kubernetes/kubelet.conf; systemctl restart kubelet");
    lab.wait("silent kubelet", || lab.kit("cp1", &["verify"]).code == 3);
    let words = lab.kit("cp1", &["verify"]).exits(3);
    words
        .says("this node does NOT work")
        .says("lookup api.nowhere.example");
    lab.lab("expire", &["--", "-only", "scheduler.conf"]);
    lab.kit("cp1", &["run", "--yes"])
        .exits(7)
        .says("lookup api.nowhere.example");
    lab.shell(
        "cp1",
        "cp /root/kubelet.conf /etc/kubernetes/; systemctl restart kubelet",
    );
    lab.wait("working node", || lab.kit("cp1", &["verify"]).code == 0);
    assert_nothing_to_do(&lab, "cp1");
}

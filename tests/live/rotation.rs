//! Replaces the CAs and the token key of a running cluster while a client writes and machines join.

use crate::control_plane::{BINARY, ControlPlane, Ran};
use crate::expired::assert_nothing_to_do;
use crate::meter::Meter;

const NODES: [&str; 3] = ["cp1", "cp2", "cp3"];
const NEW: &str = "/root/new";
const STICK: &str = "/root/stick";
const PKI: &str = "/etc/kubernetes/pki";
const MANIFEST: &str = "/etc/kubernetes/manifests/kube-controller-manager.yaml";

fn begin(lab: &ControlPlane, ids: &[&str]) {
    let words = [&["ca", "rotate", "begin"], ids, &["--out", NEW, "--yes"]].concat();
    lab.kit("cp1", &words).ok();
}

fn turn(lab: &ControlPlane, node: &str, phase: &str) -> Ran {
    let mut words = vec!["ca", "rotate", phase, "--yes"];
    if phase != "drop" {
        words.extend(["--from", NEW]);
    }
    lab.kit(node, &words)
}

/// Renews a worker's certificate by a request that `cp1` signs.
fn certify(lab: &ControlPlane, worker: &str) {
    let (ca, key) = (format!("{PKI}/ca.crt"), format!("{PKI}/ca.key"));
    lab.kit(
        worker,
        &["csr", "generate", "--all", "--out", STICK, "--yes"],
    )
    .ok();
    lab.carry(worker, STICK, "cp1");
    let sign = ["csr", "sign", STICK, "--ca-cert", &ca, "--ca-key", &key];
    let words = [
        &sign[..],
        &["--profile", "kubeadm-worker", "--node", worker],
    ]
    .concat();
    lab.kit("cp1", &words).ok();
    lab.carry("cp1", STICK, worker);
    lab.kit(worker, &["csr", "install", STICK, "--yes"]).ok();
    lab.shell("cp1", &format!("rm -r {STICK}"));
}

/// The hash of the n-th certificate in a node's `ca.crt`, as `kubeadm join` expects it.
fn join_hash(lab: &ControlPlane, node: &str, number: u32) -> String {
    let line = format!(
        "awk '/BEGIN/ {{ n++ }} n == {number}' {PKI}/ca.crt | openssl x509 -pubkey -noout |
            openssl pkey -pubin -outform der | sha256sum | cut -d' ' -f1"
    );
    format!("sha256:{}", lab.shell(node, &line).trim())
}

/// No kubeconfig, no `ca.crt` and no `ConfigMap` contains the former CA.
fn assert_forgotten(lab: &ControlPlane, nodes: &[&str], former: &str) {
    for node in nodes {
        let line = "for conf in /etc/kubernetes/*.conf; do
                sed -n 's/.*certificate-authority-data: //p' $conf | base64 -d; done; cat /etc/kubernetes/pki/ca.crt";
        assert!(!lab.shell(node, line).contains(former), "{node}");
    }
    let of_servers = [
        "get",
        "cm",
        "-n",
        "kube-system",
        "extension-apiserver-authentication",
        "-o",
        "yaml",
    ];
    let of_joiners = "kubectl --kubeconfig /etc/kubernetes/admin.conf get cm -n kube-public cluster-info \
        -o jsonpath={.data.kubeconfig} | sed -n 's/.*certificate-authority-data: //p' | base64 -d";
    let of_pods = [
        "get",
        "cm",
        "-A",
        "--field-selector",
        "metadata.name=kube-root-ca.crt",
        "-o",
        "yaml",
    ];
    let line = former.lines().nth(1).unwrap();
    assert!(!lab.shell("cp1", of_joiners).contains(line));
    lab.wait("pods without the former CA", || {
        !lab.kubectl("cp1", &of_pods).ok().stdout.contains(line)
    });
    lab.wait("aggregated APIs without the former CA", || {
        !lab.kubectl("cp1", &of_servers).ok().stdout.contains(line)
    });
}

#[test]
fn the_clusters_ca_gives_way_under_a_writer_while_machines_join() {
    let lab = ControlPlane::fleet();
    begin(&lab, &["ca", "front-proxy-ca"]);
    lab.carry("cp1", NEW, "cp2");
    lab.carry("cp1", NEW, "cp3");
    let former = lab.shell("cp1", &format!("cat {PKI}/ca.crt"));
    let former_hash = join_hash(&lab, "cp1", 1);
    lab.shell("cp1", "cp /etc/kubernetes/admin.conf /root/former.conf");
    lab.shell(
        "cp1",
        &format!("mkdir /root/public && cp {NEW}/*.crt /root/public"),
    );
    lab.carry("cp1", "/root/public", "w1");
    lab.shell("w1", &format!("mv /root/public {NEW}"));
    let kubelet = lab.kubelet("w1");
    let servers = api_servers(&lab);
    assert!(servers.iter().all(Option::is_some), "{servers:?}");
    let meter = Meter::start(&lab, "cp1", &NODES);
    turn(&lab, "cp1", "sign")
        .exits(5)
        .says("this node does not trust the new CA");
    for node in ["cp1", "cp2", "cp3", "w1"] {
        turn(&lab, node, "trust").ok();
    }
    assert_ne!(
        lab.kubelet("w1"),
        kubelet,
        "the kubelet reads the CA only at its start"
    );
    for node in NODES {
        turn(&lab, node, "sign").ok();
    }
    // The former hash still works for `kubeadm join`, because cluster-info contains both CAs.
    lab.lab("join", &["s1", "--token-ca-hash", &former_hash]);
    turn(&lab, "w1", "drop")
        .exits(5)
        .says("is of the former CA");
    certify(&lab, "w1");
    // The controller manager signed the certificate of `s1` with the new CA, so `s1` needs only the last phase.
    let leads =
        "openssl verify -CAfile /root/new.crt /var/lib/kubelet/pki/kubelet-client-current.pem";
    lab.shell(
        "s1",
        &format!("awk '/BEGIN/ {{ n++ }} n == 2' {PKI}/ca.crt >/root/new.crt"),
    );
    lab.shell("s1", leads);
    for node in NODES {
        turn(&lab, node, "drop")
            .ok()
            .says("go on until the API server restarts");
    }
    for node in ["w1", "s1"] {
        turn(&lab, node, "drop").ok();
    }
    let seen = meter.stop();
    lab.lab("join", &["s2"]);
    assert_forgotten(&lab, &["cp1", "cp2", "cp3", "w1", "s1", "s2"], &former);
    for node in NODES {
        lab.assert_recovered(node);
        assert_nothing_to_do(&lab, node);
        lab.kit(node, &["verify"]).ok();
    }
    let as_former = [
        "kubectl",
        "--kubeconfig",
        "/root/former.conf",
        "get",
        "nodes",
    ];
    assert_ne!(
        lab.exec("cp1", &as_former).code,
        0,
        "a client certificate of the former CA works"
    );
    assert_eq!(seen["writes"]["lost"], 0, "{seen:#}");
    assert!(
        seen["writes"]["requests"].as_u64().unwrap() > 100,
        "{seen:#}"
    );
    // On a busy machine a write may time out. Any other error is a failure.
    let mut errors = seen["writes"]["errors"].as_object().unwrap().keys();
    assert!(
        errors.all(|error| error.contains("Client.Timeout")),
        "{seen:#}"
    );
    assert_eq!(api_servers(&lab), servers, "an API server restarted");
}

/// The container of each node's API server.
fn api_servers(lab: &ControlPlane) -> Vec<Option<String>> {
    let of = |node| lab.containers(node).remove("kube-apiserver");
    NODES.into_iter().map(of).collect()
}

#[test]
fn the_ca_of_etcd_gives_way_one_member_at_a_time() {
    let lab = ControlPlane::three();
    begin(&lab, &["etcd-ca"]);
    lab.carry("cp1", NEW, "cp2");
    lab.carry("cp1", NEW, "cp3");
    let meter = Meter::start(&lab, "cp1", &NODES);
    for phase in ["trust", "sign", "drop"] {
        for node in NODES {
            turn(&lab, node, phase).ok();
        }
    }
    let seen = meter.stop();
    assert_eq!(seen["writes"]["lost"], 0, "{seen:#}");
    for node in NODES {
        lab.assert_recovered(node);
        assert_nothing_to_do(&lab, node);
        let of_new = format!(
            "openssl verify -CAfile {NEW}/etcd-ca.crt {PKI}/etcd/server.crt {PKI}/etcd/peer.crt"
        );
        lab.shell(node, &of_new);
    }
}

#[test]
fn each_phase_is_undone_on_the_running_node() {
    let lab = ControlPlane::one();
    begin(&lab, &[]);
    let manifest = lab.shell("cp1", &format!("cat {MANIFEST}"));
    let info = "kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-public";
    let kept = "-o go-template='{\"data\":{\"kubeconfig\":{{printf \"%q\" .data.kubeconfig}}}}'";
    lab.shell(
        "cp1",
        &format!("{info} get cm cluster-info {kept} >/root/info"),
    );
    let mut states = vec![lab.listing("cp1")];
    for phase in ["trust", "sign", "drop"] {
        if phase == "sign" {
            // Somebody puts the former copy back.
            let patch = "patch cm cluster-info --type merge --patch-file /root/info";
            lab.shell("cp1", &format!("{info} {patch}"));
            turn(&lab, "cp1", phase)
                .exits(5)
                .says("cluster-info does not contain the new CA");
            let words = [
                "ca",
                "rotate",
                phase,
                "--from",
                NEW,
                "--despite-copies",
                "--yes",
            ];
            lab.kit("cp1", &words).ok();
        }
        turn(&lab, "cp1", phase).ok();
        lab.assert_recovered("cp1");
        turn(&lab, "cp1", phase).ok().says("nothing to do");
        states.push(lab.listing("cp1"));
    }
    assert_eq!(lab.shell("cp1", &format!("cat {MANIFEST}")), manifest);
    states.pop();
    while let Some(state) = states.pop() {
        lab.kit("cp1", &["rollback", "--yes"]).ok();
        assert_eq!(lab.listing("cp1"), state);
        lab.assert_recovered("cp1");
    }
    assert_forgotten(
        &lab,
        &["cp1"],
        &lab.shell("cp1", &format!("cat {NEW}/ca.crt")),
    );
}

#[test]
fn the_companys_ca_takes_over_and_its_key_stays_elsewhere() {
    let lab = ControlPlane::one();
    let company = "mkdir -p /root/new /root/company; openssl req -x509 -newkey rsa:2048 -nodes -days 3650 \
        -subj '/O=Bank/CN=Internal CA' -keyout /root/company/ca.key -out /root/new/ca.crt 2>/dev/null";
    lab.shell("cp1", company);
    turn(&lab, "cp1", "trust").ok();
    turn(&lab, "cp1", "sign")
        .exits(5)
        .says("the new CA's key is missing");
    let of_ca = "kubelet-client,apiserver,apiserver-kubelet-client,controller-manager.conf,scheduler.conf,admin.conf,super-admin.conf";
    let words = [
        "csr", "generate", "--all", "--only", of_ca, "--out", STICK, "--yes",
    ];
    lab.kit("cp1", &words).ok();
    let words = [
        "csr",
        "sign",
        STICK,
        "--ca-cert",
        "/root/new/ca.crt",
        "--ca-key",
        "/root/company/ca.key",
        "--profile",
        "kubeadm",
    ];
    lab.kit("cp1", &words).ok();
    lab.kit("cp1", &["csr", "install", STICK, "--yes"]).ok();
    lab.assert_recovered("cp1");
    let words = ["ca", "rotate", "drop", "--from", NEW, "--yes"];
    lab.kit("cp1", &words).ok();
    lab.assert_recovered("cp1");
    lab.shell(
        "cp1",
        &format!("test ! -e {PKI}/ca.key && ! grep -q cluster-signing {MANIFEST}"),
    );
    let served = "openssl s_client -connect 127.0.0.1:6443 -CAfile /root/new/ca.crt -verify_return_error </dev/null 2>&1";
    assert!(
        lab.shell("cp1", served)
            .contains("Verify return code: 0 (ok)")
    );
}

#[test]
fn a_lost_key_is_followed_by_another_before_the_controller_manager_misses_it() {
    let lab = ControlPlane::one();
    lab.wait_for_signer();
    lab.shell("cp1", &format!("rm {PKI}/ca.key"));
    lab.kit("cp1", &["inspect"]).exits(3).says("RK0021");
    begin(&lab, &["ca"]);
    lab.kit(
        "cp1",
        &[
            "ca",
            "rotate",
            "trust",
            "--from",
            NEW,
            "--key-is-lost",
            "--yes",
        ],
    )
    .ok();
    lab.assert_recovered("cp1");
    for phase in ["sign", "drop"] {
        turn(&lab, "cp1", phase).ok();
        lab.assert_recovered("cp1");
    }
    assert_nothing_to_do(&lab, "cp1");
}

#[test]
fn tokens_of_both_keys_are_believed_until_the_former_is_dropped() {
    let lab = ControlPlane::one();
    lab.kit("cp1", &["sa", "rotate", "begin", "--out", NEW, "--yes"])
        .ok();
    lab.kubectl("cp1", &["create", "serviceaccount", "asker"])
        .ok();
    let words = ["create", "token", "asker", "--duration=1h"];
    let token = || lab.kubectl("cp1", &words).ok().stdout.trim().to_owned();
    // If the API server accepts the token, its refusal contains the user's name.
    let is_believed = |token: &str| {
        let line = format!(
            "kubectl --kubeconfig /dev/null --server https://127.0.0.1:6443 --insecure-skip-tls-verify --token {token} get nodes 2>&1 || true"
        );
        let said = lab.shell("cp1", &line);
        let refused = said.contains("Unauthorized") || said.contains("must be logged in");
        assert!(
            refused || said.contains("system:serviceaccount:default:asker"),
            "{said}"
        );
        !refused
    };
    let phase = |phase: &str| {
        let from = ["--from", NEW];
        let from: &[&str] = if phase == "drop" { &[] } else { &from };
        let words = [&["sa", "rotate", phase, "--yes"], from].concat();
        lab.kit("cp1", &words).ok();
        lab.assert_recovered("cp1");
    };
    let former = token();
    assert!(is_believed(&former));
    phase("trust");
    assert!(is_believed(&former));
    phase("sign");
    let new = token();
    assert!(is_believed(&former) && is_believed(&new));
    phase("drop");
    assert!(!is_believed(&former) && is_believed(&new));
    assert_nothing_to_do(&lab, "cp1");
}

#[test]
fn a_phase_that_could_restart_nothing_is_refused_until_a_run_has_made_an_administrator() {
    let lab = ControlPlane::one();
    begin(&lab, &["ca"]);
    lab.shell("cp1", "rm /etc/kubernetes/*admin.conf");
    turn(&lab, "cp1", "trust").ok().says("cannot be checked");
    turn(&lab, "cp1", "sign")
        .exits(5)
        .says("renew it first: rescue-kit run");
    lab.kit("cp1", &["run", "--yes"]).ok();
    for phase in ["trust", "sign", "drop"] {
        turn(&lab, "cp1", phase).ok();
    }
    lab.assert_recovered("cp1");
}

#[test]
fn no_run_stops_a_kubelet_that_could_not_start_again() {
    let lab = ControlPlane::one();
    begin(&lab, &["ca"]);
    lab.lab("expire", &["--", "-only", "kubelet-client"]);
    let before = lab.kubelet("cp1");
    turn(&lab, "cp1", "trust").says("might not start again while kubelet-client is left out");
    assert_eq!(lab.kubelet("cp1"), before);
    assert!(lab.listens("cp1", "6443"));
    lab.kit("cp1", &["run", "--yes"]).ok();
    turn(&lab, "cp1", "trust").ok();
    turn(&lab, "cp1", "sign").ok();
    lab.assert_recovered("cp1");
}

#[test]
fn a_kubelet_that_still_trusts_a_dropped_ca_is_noticed_and_restarted() {
    let lab = ControlPlane::one();
    begin(&lab, &["ca"]);
    for phase in ["trust", "sign"] {
        turn(&lab, "cp1", phase).ok();
    }
    let kubelet = || lab.shell("cp1", "systemctl show --property MainPID kubelet");
    let before = kubelet();
    let drop = format!("ca rotate drop --from {NEW} --restart never --yes");
    lab.kit("cp1", &drop.split(' ').collect::<Vec<_>>());
    lab.kit("cp1", &["verify"])
        .says("kubelet was not restarted");
    lab.kit("cp1", &["run", "--yes"]).ok();
    assert_ne!(kubelet(), before);
    turn(&lab, "cp1", "drop").ok();
    lab.assert_recovered("cp1");
}

#[test]
fn a_second_ca_is_taken_out_of_the_kubeconfig_of_a_running_scheduler() {
    let lab = ControlPlane::one();
    let conf = "/etc/kubernetes/scheduler.conf";
    let own = lab.shell("cp1", &format!("cat {conf}"));
    let both = format!("$(cat {PKI}/ca.crt {PKI}/etcd/ca.crt | base64 -w0)");
    lab.shell(
        "cp1",
        &format!(r#"sed -i "s,authority-data: .*,authority-data: {both}," {conf}"#),
    );
    let scheduler = || lab.containers("cp1").remove("kube-scheduler");
    let before = scheduler();
    turn(&lab, "cp1", "drop").ok();
    assert_eq!(lab.shell("cp1", &format!("cat {conf}")), own);
    assert_ne!(
        scheduler(),
        before,
        "it reads its kubeconfig only when it starts"
    );
    lab.assert_recovered("cp1");
}

#[test]
fn a_phase_that_left_the_api_alone_is_noticed_and_completed() {
    let lab = ControlPlane::one();
    let former = lab.shell("cp1", &format!("cat {PKI}/ca.crt"));
    begin(&lab, &["ca"]);
    let only_files = |phase| {
        lab.kit(
            "cp1",
            &[
                "ca",
                "rotate",
                phase,
                "--from",
                NEW,
                "--restart",
                "never",
                "--yes",
            ],
        );
        lab.kit("cp1", &["run", "--restart", "always", "--yes"])
            .ok();
        lab.kit("cp1", &["verify"]).ok()
    };
    only_files("trust").says("cluster-info: does not contain the new CA");
    turn(&lab, "cp1", "trust").ok();
    turn(&lab, "cp1", "sign").ok();
    only_files("drop")
        .says("still trusts a CA that this node has dropped")
        .says("rescue-kit ca rotate drop");
    turn(&lab, "cp1", "drop").ok();
    assert_forgotten(&lab, &["cp1"], &former);
    turn(&lab, "cp1", "drop").ok().says("nothing to do");
}

/// Undoes a `trust` of `cp1`, and returns the new CA. The API server copies it from its file by itself, and never takes one out.
fn leave_a_ca_in_the_api(lab: &ControlPlane) -> String {
    begin(lab, &["ca"]);
    let new = lab.shell("cp1", &format!("cat {NEW}/ca.crt"));
    let trust = [
        "ca",
        "rotate",
        "trust",
        "--from",
        NEW,
        "--restart",
        "never",
        "--yes",
    ];
    lab.kit("cp1", &trust);
    let words = [
        "get",
        "cm",
        "-n",
        "kube-system",
        "extension-apiserver-authentication",
        "-o",
        "yaml",
    ];
    let line = new.lines().nth(1).unwrap();
    lab.wait("the new CA in the API", || {
        lab.kubectl("cp1", &words).stdout.contains(line)
    });
    lab.kit("cp1", &["rollback", "--yes"])
        .says("still trusts a CA that this node has dropped");
    new
}

#[test]
fn a_ca_that_a_rollback_left_in_the_api_is_noticed_and_removed() {
    let lab = ControlPlane::one();
    let new = leave_a_ca_in_the_api(&lab);
    turn(&lab, "cp1", "drop").ok();
    assert_forgotten(&lab, &["cp1"], &new);
    turn(&lab, "cp1", "trust").ok();
}

#[test]
fn the_hint_replaces_a_copy_that_a_tenant_froze() {
    const FREEZE: &str = r#"export KUBECONFIG=/etc/kubernetes/admin.conf; kubectl create namespace tenant
        kubectl -n tenant wait --for=create configmap/kube-root-ca.crt
        kubectl -n tenant patch configmap kube-root-ca.crt -p '{"immutable":true,"metadata":{"finalizers":["a.lab/keep"]}}'"#;
    let lab = ControlPlane::one();
    begin(&lab, &["ca"]);
    let new = lab.shell("cp1", &format!("cat {NEW}/ca.crt"));
    turn(&lab, "cp1", "trust").ok();
    lab.shell("cp1", FREEZE);
    lab.kit("cp1", &["rollback", "--yes"])
        .says("tenant/kube-root-ca.crt");
    let said = lab.kit("cp1", &["verify"]).ok().stdout;
    let words: Vec<&str> = said
        .split_whitespace()
        .filter(|word| *word != "\\")
        .collect();
    let said = words.join(" ");
    let (_, hint) = said.rsplit_once("that copy again: ").unwrap();
    for command in hint.split(", then: ") {
        lab.shell("cp1", &format!("KUBECONFIG=/dev/null {command}"));
    }
    assert_forgotten(&lab, &["cp1"], &new);
}

#[test]
fn drop_fails_without_a_quorum_also_if_the_files_are_done() {
    let lab = ControlPlane::three();
    leave_a_ca_in_the_api(&lab);
    lab.lab("power-off", &["cp2", "cp3"]);
    lab.shell(
        "cp1",
        "mv /etc/kubernetes/manifests/kube-apiserver.yaml /root",
    );
    lab.wait("the end of the API server", || !lab.listens("cp1", "6443"));
    let ran = lab.kit(
        "cp1",
        &["ca", "rotate", "drop", "--yes", "--deadline", "20s"],
    );
    assert_ne!(ran.says("cannot take the former CA out of the API").code, 0);
}

#[test]
fn drop_fails_if_a_policy_keeps_the_former_ca_in_the_api() {
    const POLICY: &str = "export KUBECONFIG=/etc/kubernetes/admin.conf; kubectl create -f - <<END
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: keep}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [configmaps]}]
  validations: [{expression: 'false', reason: Forbidden}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: keep}
spec: {policyName: keep, validationActions: [Deny]}
END";
    let kubectl = "kubectl --kubeconfig /etc/kubernetes/admin.conf";
    let lab = ControlPlane::one();
    let new = leave_a_ca_in_the_api(&lab);
    lab.shell("cp1", POLICY);
    lab.wait("the policy", || {
        let said = lab.kit("cp1", &["verify"]).stdout;
        said.contains("validatingadmissionpolicy")
    });
    let words = ["ca", "rotate", "drop", "--yes", "--deadline", "20s"];
    let ran = lab.kit("cp1", &words);
    assert_ne!(ran.says("cannot take the former CA out of the API").code, 0);
    // This run replaces no file, and is killed while it waits.
    let killed = format!(
        "{BINARY} ca rotate drop --yes --progress json >/dev/null 2>/tmp/said & pid=$!
         until grep -q 'the copies of CAs in the API' /tmp/said; do kill -0 $pid; done
         kill -KILL $pid"
    );
    lab.shell("cp1", &killed);
    lab.shell(
        "cp1",
        &format!("{kubectl} delete validatingadmissionpolicy keep"),
    );
    lab.kit("cp1", &["resume", "--yes"]).ok();
    assert_forgotten(&lab, &["cp1"], &new);
}

#[test]
fn a_former_ca_that_is_alone_in_cluster_info_is_noticed_and_replaced() {
    let lab = ControlPlane::one();
    let former = lab.shell("cp1", &format!("cat {PKI}/ca.crt"));
    begin(&lab, &["ca"]);
    for phase in ["trust", "sign", "drop"] {
        let words = ["ca", "rotate", phase, "--from", NEW, "--yes"];
        lab.kit(
            "cp1",
            &[&words[..], &["--restart=never", "--despite-copies"]].concat(),
        );
    }
    lab.lab("power-cycle", &[]);
    lab.wait("the report of cluster-info", || {
        let said = lab.kit("cp1", &["verify"]).stdout;
        said.contains("works, but") && said.contains("kube-public/cluster-info")
    });
    turn(&lab, "cp1", "drop").ok();
    assert_forgotten(&lab, &["cp1"], &former);
}

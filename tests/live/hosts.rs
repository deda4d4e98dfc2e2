//! Hosts that are unusual but in order: a large database, `/tmp` without exec, short-lived certificates, a clock that was wrong, a
//! policy that refuses new objects.

use crate::control_plane::ControlPlane;
use crate::expired::{assert_nothing_to_do, expire_due};

const ETCDCTL: &str = "etcdctl --endpoints=https://localhost:2379 --cacert /etc/kubernetes/pki/etcd/ca.crt \
                       --cert /etc/kubernetes/pki/etcd/healthcheck-client.crt \
                       --key /etc/kubernetes/pki/etcd/healthcheck-client.key";

#[test]
fn a_large_database_and_a_tmp_without_exec_do_no_harm() {
    let lab = ControlPlane::one();
    let fill = format!(
        "head -c 1000000 /dev/zero | tr '\\0' x >/root/value
         for number in $(seq 500); do {ETCDCTL} put /filler/$number </root/value >/dev/null; done"
    );
    lab.shell("cp1", &fill);
    lab.lab("expire", &[]);
    lab.lab("power-cycle", &[]);
    lab.shell("cp1", "mount -t tmpfs -o noexec,nosuid tmpfs /tmp");
    lab.rescue("cp1");
    lab.assert_recovered("cp1");
    let count = [
        "get",
        "/filler/",
        "--prefix",
        "--count-only",
        "-w",
        "fields",
    ];
    lab.etcdctl("cp1", &count).ok().says("\"Count\" : 500");
}

#[test]
fn certificates_of_a_week_are_renewed_only_when_they_are_due() {
    let lab = ControlPlane::one();
    let words = ["run", "--all", "--yes", "--validity", "8d"];
    lab.kit("cp1", &words).ok();
    lab.assert_recovered("cp1");
    assert_nothing_to_do(&lab, "cp1");
}

#[test]
fn certificates_of_a_clock_that_ran_ahead_are_issued_again() {
    let lab = ControlPlane::one();
    let (begin, end) = ("2040-01-01T00:00:00Z", "2041-01-01T00:00:00Z");
    lab.lab("expire", &["--", "-not-before", begin, "-not-after", end]);
    lab.shell(
        "cp1",
        "find /etc/kubernetes /var/lib/kubelet/pki -type f -exec touch -d '+1 year' {} +",
    );
    lab.lab("power-cycle", &[]);
    let refused = lab.kit("cp1", &["run", "--yes"]).exits(5);
    refused.says("the clock is behind").says("--now");
    let now = lab.shell("cp1", "date -u +%Y-%m-%dT%H:%M:%SZ");
    lab.kit("cp1", &["run", "--yes", "--now", now.trim()]).ok();
    lab.assert_recovered("cp1");
}

/// The run writes to a place that no policy for configuration concerns, or names the policy.
#[test]
fn a_policy_that_refuses_new_objects_is_no_dead_api_server() {
    let lab = ControlPlane::one();
    expire_due(&lab);
    let frozen = "export KUBECONFIG=/etc/kubernetes/admin.conf; kubectl apply -f - <<END
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: freeze}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: ['*'], apiVersions: ['*'], operations: [CREATE], resources: [configmaps, secrets, pods, namespaces]}
  validations: [{expression: 'false', message: 'the cluster is frozen'}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: freeze}
spec: {policyName: freeze, validationActions: [Deny]}
END";
    lab.shell("cp1", frozen);
    let create = ["create", "configmap", "probe", "--dry-run=server"];
    lab.wait("policy", || {
        lab.kubectl("cp1", &create).stderr.contains("frozen")
    });
    let ran = lab.kit("cp1", &["run", "--yes"]).ok();
    assert!(ran.stdout.contains("\nthis node works"), "{ran:?}");
    let thaw = ["delete", "validatingadmissionpolicybinding", "freeze"];
    lab.kubectl("cp1", &thaw).ok();
    lab.wait("thaw", || lab.kubectl("cp1", &create).code == 0);
    lab.assert_recovered("cp1");
}

//! Starts a real control plane from the renewed Secrets of a virtual cluster, and renews Secrets in it as a management cluster.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;
use tempfile::TempDir;

use crate::control_plane::{BINARY, Ran, ran};
use crate::manifests::{secrets, unpacked};

const TREE: &str = env!("CARGO_MANIFEST_DIR");
/// What `tenant.bash` needs.
const PROGRAMS: [&str; 4] = [
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kubectl",
];

/// Creates the Secrets of a tenant and a user who may only list and update some of them. Runs rescue-kit as that user, and writes the
/// Secrets afterwards to a file.
const RENEW: &str = r#"
    cd "$0"
    kubectl create namespace tenant-a
    kubectl create --filename created.json
    kubectl --namespace tenant-a create serviceaccount rescuer
    kubectl --namespace tenant-a create role lister --verb list --resource secrets
    kubectl --namespace tenant-a create role updater --verb update --resource secrets $NAMES
    for role in lister updater; do
        kubectl --namespace tenant-a create rolebinding $role --role $role --serviceaccount tenant-a:rescuer
    done
    cp "$KUBECONFIG" rescuer.conf
    kubectl --kubeconfig rescuer.conf config set-credentials rescuer --token "$(kubectl --namespace tenant-a create token rescuer)"
    kubectl --kubeconfig rescuer.conf config set-context --current --user rescuer
    # A Secret of another system must not hide the tenant's.
    kubectl --namespace tenant-a create secret generic tenant-ca
    kubectl --namespace tenant-a label secret tenant-ca kamaji.clastix.io/name=tenant
    "$KIT" --kubeconfig rescuer.conf --tenant tenant-a/tenant verify 2>&1 | grep 'has Secrets of the layouts'
    kubectl --namespace tenant-a delete secret tenant-ca
    status=0
    # Nothing but the state directory needs to be writable.
    unshare --mount sh -ec 'mount --bind "$0" "$0"; mount -o remount,bind,ro /; exec "$@"' "$0" \
        "$KIT" --kubeconfig rescuer.conf --tenant tenant-a --state-dir "$0/state" run --yes || status=$?
    mkdir after
    kubectl --namespace tenant-a get secrets --output yaml >after/secrets.yaml
    # The hint for an export with other Secrets in it.
    mkdir mixed
    kubectl --namespace tenant-a create secret generic password
    kubectl --namespace tenant-a get secrets --output yaml >mixed/secrets.yaml
    hint=$("$KIT" --root mixed run --yes --output json | grep --only-matching 'kubectl -n NAMESPACE [^"]*')
    (cd mixed && sed 's/NAMESPACE/tenant-a/; s/TENANT/tenant/g' <<<"$hint" | sh -e)
    "$KIT" --root mixed run --yes
    exit $status
"#;

/// Creates the Secrets of a tenant of Kamaji beside its `TenantControlPlane`. Renews the CAs as an administrator, who is told first to
/// pause the operator. Then somebody changes a Secret between a plan and its application. A stand-in for the operator renews that
/// Secret when rescue-kit asks; the second time, nobody answers.
const PAUSE: &str = r#"
    cd "$0"
    kubectl create namespace tenant-b
    kubectl create --filename - <<<'{ apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
        metadata: { name: tenantcontrolplanes.kamaji.clastix.io },
        spec: { group: kamaji.clastix.io, scope: Namespaced,
            names: { kind: TenantControlPlane, plural: tenantcontrolplanes, singular: tenantcontrolplane },
            versions: [{ name: v1alpha1, served: true, storage: true,
                schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } } }] } }'
    kubectl wait --for condition=established --timeout 60s crd tenantcontrolplanes.kamaji.clastix.io
    kubectl create --filename - <<<'{ apiVersion: kamaji.clastix.io/v1alpha1, kind: TenantControlPlane,
        metadata: { name: tenant, namespace: tenant-b } }'
    kubectl create --filename created.json
    exits() {
        local expected=$1 status=0
        shift
        "$KIT" --kubeconfig "$KUBECONFIG" --tenant tenant-b/tenant --state-dir "$0/state" "$@" &>said || status=$?
        ((status == expected)) || { cat said; exit 1; }
    }
    renewal=(run --yes --ca renew --skip apiserver-etcd-client)
    exits 5 "${renewal[@]}"
    eval "$(tr -s ' \n\\' ' ' <said | grep -o 'kubectl .*paused=true')"
    exits 0 "${renewal[@]}"
    exits 3 plan --all --skip apiserver-etcd-client --out plan.json
    secret=tenant-front-proxy-client-certificate
    good=$(kubectl --namespace tenant-b get secret $secret --output jsonpath='{.data.front-proxy-client\.crt}')
    kubectl --namespace tenant-b patch secret $secret --patch '{"data":{"front-proxy-client.crt":"eA=="}}'
    exits 5 apply plan.json --yes
    kubectl --namespace tenant-b annotate tenantcontrolplane tenant kamaji.clastix.io/paused-
    answer() {
        until kubectl --namespace tenant-b get secret $secret --output json | grep -q '/rotate": ""'; do ((SECONDS < 900)); done
        kubectl --namespace tenant-b patch secret $secret --patch '{"data":{"front-proxy-client.crt":"'"$1"'"},
            "metadata":{"annotations":{"certs.kamaji.clastix.io/rotate":"2026-12-20T12:00:00Z"}}}'
    }
    answer "$good" &
    exits 0 run --yes --only front-proxy-client --all
    grep "the operator answered for $secret" said
    if grep issued said; then exit 1; fi
    # An answer alone renews nothing.
    answer "$good" &
    exits 0 run --yes --only front-proxy-client --all
    grep "the operator answered for $secret" said
    grep "issued 1 certificates" said
    exits 0 run --yes --only front-proxy-client --all
    grep "issued 1 certificates" said
    exits 0 rollback --yes
    # The annotations of a Secret may have 256 KiB, so these leave no room for a request to the operator.
    printf '[{"op":"add","path":"/metadata/annotations","value":{"full":"%262130s"}},{"op":"add","path":"/immutable","value":true}]' '' >patch
    kubectl --namespace tenant-b patch secret $secret --type json --patch-file patch
    exits 6 run --yes --only front-proxy-client --all
    tr -s ' \n' ' ' <said | grep "refuses to change the Secret $secret.*--skip ID"
"#;

#[test]
fn p_the_cas_of_kamaji_are_renewed_while_its_operator_is_paused() {
    let dir = TempDir::new().unwrap();
    let management = exported(&dir, "vcluster", "expired");
    renew(&management, "keep");
    create(dir.path(), &exported(&dir, "kamaji", "ca-expired"));
    let mut renewal = Command::new("bash");
    renewal.args(["-euc", PAUSE]).arg(dir.path());
    start(&management, renewal.env("KIT", BINARY)).ok();
}

#[test]
fn p_a_virtual_cluster_works_with_its_renewed_secrets() {
    for (state, ca) in [("expired", "keep"), ("ca-expired", "renew")] {
        let dir = TempDir::new().unwrap();
        let manifests = exported(&dir, "vcluster", state);
        start(&manifests, &mut Command::new("true"))
            .exits(1)
            .says("the API server does not answer");
        renew(&manifests, ca);
        start(&manifests, &mut Command::new("true")).ok();
    }
}

/// Each phase works also for an administrator with the kubeconfig of the phase before.
#[test]
fn p_the_cas_of_a_virtual_cluster_are_replaced_in_phases() {
    let dir = TempDir::new().unwrap();
    let manifests = exported(&dir, "vcluster", "expired");
    renew(&manifests, "keep");
    let (new, former) = (dir.path().join("new"), dir.path().join("former.conf"));
    let rotate = |phase: &str, flag: &str| {
        let mut rotation = Command::new(BINARY);
        rotation.arg("--root").arg(&manifests);
        rotation
            .args(["ca", "rotate", phase, "--yes", flag])
            .arg(&new);
        run(&mut rotation).ok();
    };
    rotate("begin", "--out");
    for phase in ["trust", "sign", "drop"] {
        let values = unpacked(&manifests);
        fs::copy(values.path().join("tenant-certs/admin.conf"), &former).unwrap();
        rotate(phase, "--from");
        let mut client = Command::new("kubectl");
        client.arg("--kubeconfig").arg(&former);
        start(&manifests, client.args(["get", "namespace", "rescued"])).ok();
    }
}

#[test]
fn p_secrets_in_a_management_cluster_are_renewed_or_left_as_they_were() {
    let dir = TempDir::new().unwrap();
    let management = exported(&dir, "vcluster", "ca-expired");
    renew(&management, "renew");
    let old = exported(&dir, "vcluster", "expired");
    // With the right to update one of two Secrets, the run fails after the first.
    for (names, status) in [("--resource-name tenant-certs", 6), ("", 0)] {
        let work = TempDir::new().unwrap();
        create(work.path(), &old);
        let mut renewal = Command::new("bash");
        renewal.args(["-euc", RENEW]).arg(work.path());
        renewal.env("NAMES", names).env("KIT", BINARY);
        start(&management, &mut renewal).exits(status);
        let after = work.path().join("after");
        if status == 0 {
            start(&after, &mut Command::new("true")).ok();
            continue;
        }
        for (name, secret) in secrets(&old) {
            assert_eq!(secrets(&after)[&name]["data"], secret["data"], "{name}");
        }
    }
}

/// Writes exported Secrets to `created.json`, without what only their old API server knows.
fn create(directory: &Path, exported: &Path) {
    let items = secrets(exported).into_values().map(|secret| {
        let old = &secret["metadata"];
        let metadata = json!({ "name": old["name"], "namespace": old["namespace"], "labels": old["labels"] });
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": secret["data"] })
    });
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": items.collect::<Vec<_>>() });
    fs::write(directory.join("created.json"), list.to_string()).unwrap();
}

/// A copy of the exported Secrets of a system.
fn exported(dir: &TempDir, system: &str, state: &str) -> std::path::PathBuf {
    let to = dir.path().join(format!("{system}-{state}"));
    let from = Path::new(TREE)
        .join("tests/tenants")
        .join(system)
        .join(state);
    run(Command::new("cp").arg("-r").arg(from).arg(&to)).ok();
    to
}

fn renew(manifests: &Path, ca: &str) {
    let mut rescue = Command::new(BINARY);
    rescue.arg("--root").arg(manifests);
    run(rescue.args(["run", "--yes", "--ca", ca])).ok();
}

/// Starts the control plane of these Secrets, creates a namespace in it, and runs a command there.
fn start(manifests: &Path, command: &mut Command) -> Ran {
    let values = unpacked(manifests);
    let lab = Path::new(TREE).join("tests/lab/build");
    let programs = run(Command::new(lab).args(PROGRAMS)).ok().stdout;
    let mut tenant = Command::new(Path::new(TREE).join("tests/live/tenant.bash"));
    tenant
        .arg(programs.trim())
        .arg(values.path().join("tenant-certs"));
    tenant.arg(command.get_program()).args(command.get_args());
    let environment = command.get_envs();
    tenant.envs(environment.filter_map(|(name, value)| Some((name, value?))));
    run(&mut tenant)
}

fn run(command: &mut Command) -> Ran {
    ran(&command.stdin(Stdio::null()).output().unwrap())
}

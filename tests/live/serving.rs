//! A kubelet whose serving certificate waits for approval.

use crate::control_plane::ControlPlane;

/// Copies the waiting request, each time with 600 kB of line breaks, until one answer cannot hold all.
const FLOOD: &str = r#"set -e; export KUBECONFIG=/etc/kubernetes/admin.conf; signer=kubernetes.io/kubelet-serving
    text=$({ kubectl get csr --field-selector spec.signerName=$signer -o 'jsonpath={.items[0].spec.request}' | base64 -d
        head -c 600000 /dev/zero | tr '\0' '\n'; } | base64 -w0)
    for name in $(seq 24); do
        echo '{"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": "a'$name'"},'
        echo '"spec": {"signerName": "'$signer'", "usages": ["server auth"], "request": "'$text'"}}'
    done | kubectl create --validate=false -f -"#;

#[test]
fn a_serving_certificate_is_approved_only_if_asked() {
    let lab = ControlPlane::one();
    let line = "echo 'serverTLSBootstrap: true' >>/var/lib/kubelet/config.yaml; rm -f /var/lib/kubelet/pki/kubelet.crt; systemctl restart kubelet";
    lab.shell("cp1", line);
    // Other requests are of the kubelet's client certificate.
    let of_requests = |field: &str| {
        let requests = "{.items[?(@.spec.signerName==\"kubernetes.io/kubelet-serving\")]";
        let wanted = format!("jsonpath={requests}{field}}}");
        lab.kubectl("cp1", &["get", "csr", "-o", &wanted]).stdout
    };
    lab.wait("request", || !of_requests(".metadata.name").is_empty());
    // The node works without that certificate, and the request is named.
    let (code, said) = lab.json("cp1", &["verify"]);
    assert_eq!(
        (code, said["verdict"]["word"].as_str()),
        (0, Some("works_but")),
        "{said:#}"
    );
    assert!(
        said.to_string()
            .contains("rescue-kit run --approve-serving"),
        "{said:#}"
    );
    lab.kit("cp1", &["run", "--yes"]).ok();
    assert!(!of_requests(".status.conditions[*].type").contains("Approved"));
    lab.shell("cp1", FLOOD);
    lab.kit("cp1", &["run", "--yes", "--approve-serving"])
        .ok()
        .says("was approved");
    assert!(of_requests(".status.conditions[*].type").contains("Approved"));
    lab.wait("logs of a pod", || {
        let words = [
            "-n",
            "kube-system",
            "logs",
            "kube-scheduler-cp1",
            "--tail=1",
        ];
        lab.kubectl("cp1", &words).code == 0
    });
    lab.kit("cp1", &["verify"]).ok();
}

/// Makes the request `csr-w9` with the kubelet's credential of a node `w9`, for the name `$name`.
const ASK: &str = r#"set -e; export KUBECONFIG=/etc/kubernetes/admin.conf
    kubectl delete csr csr-w9 --ignore-not-found >&2
    text=$(openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout /dev/null -subj /O=system:nodes/CN=system:node:w9 \
        -addext subjectAltName=DNS:$name | base64 -w0)
    echo '{"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": "csr-w9"},
        "spec": {"signerName": "kubernetes.io/kubelet-serving", "usages": ["digital signature", "server auth"], "request": "'$text'"}}' |
        kubectl --as system:node:w9 --as-group system:nodes create --validate=false -f - >&2"#;

#[test]
fn the_request_of_another_node_is_approved_only_as_it_was_shown() {
    let lab = ControlPlane::one();
    lab.shell(
        "cp1",
        "echo 'serverTLSBootstrap: true' >>/var/lib/kubelet/config.yaml",
    );
    let field = |path: &str| {
        let wanted = format!("jsonpath={{{path}}}");
        lab.kubectl("cp1", &["get", "csr", "csr-w9", "-o", &wanted])
            .stdout
    };
    let ask = |name: &str| {
        lab.shell("cp1", &format!("name={name}; {ASK}"));
        field(".metadata.uid")
    };
    let approve_for = |uid: &str, names: &str| {
        let named = format!("{uid}={names}");
        lab.kit("cp1", &["run", "--yes", "--approve-request", &named])
    };
    let approve = |uid: &str| approve_for(uid, "w9");
    let shown = ask("w9");
    let (_, said) = lab.json("cp1", &["verify"]);
    assert!(
        said.to_string()
            .contains(&format!("w9 for w9 with the uid {shown}")),
        "{said:#}"
    );
    let exchanged = ask("kubernetes");
    approve(&shown).exits(3).says("no such request");
    approve_for(&exchanged, "w9,kubernetes")
        .exits(3)
        .says("is a name of a control plane");
    assert_eq!(field(".status.conditions"), "");
    approve(&ask("w8")).exits(3).says("it also asks for w8");
    lab.kit("cp1", &["run", "--yes", "--only", "admin.conf", "--all"])
        .ok();
    let approved = approve(&ask("w9")).ok().says("was approved for w9");
    lab.wait("certificate", || !field(".status.certificate").is_empty());
    // No rollback takes an approval back, and the operator does not mean the renewal before it.
    assert!(!approved.stdout.contains("rollback"), "{}", approved.stdout);
    lab.kit("cp1", &["rollback", "--yes"])
        .exits(5)
        .says("has nothing that a rollback can undo");
}

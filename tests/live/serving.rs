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

//! `verify` on a running node: all checks pass, and broken webhooks and aggregated APIs are named although the node works.

use crate::control_plane::ControlPlane;

#[test]
fn verify_names_broken_webhooks_and_aggregated_apis() {
    let lab = ControlPlane::one();
    let proved = lab.kit("cp1", &["verify"]).ok();
    assert!(
        proved
            .stdout
            .ends_with(" 0 failed, 0 could not be made here\nthis node works\n"),
        "{proved:?}"
    );
    lab.lab("expire", &["--", "-only", "front-proxy-client"]);
    let objects = "bundle=$(base64 -w0 /etc/kubernetes/pki/front-proxy-client.crt)
        kubectl --kubeconfig /etc/kubernetes/admin.conf apply -f - <<END
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
- name: guard.example.com
  clientConfig: {url: 'https://127.0.0.1:9443/guard', caBundle: $bundle}
  rules: [{apiGroups: [example.com], apiVersions: [v1], operations: [CREATE], resources: [things]}]
  sideEffects: None
  admissionReviewVersions: [v1]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.metrics.example.com}
spec:
  group: metrics.example.com
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {name: metrics, namespace: kube-system}
END";
    lab.shell("cp1", objects);
    lab.rescue("cp1");
    let (code, said) = lab.json("cp1", &["verify"]);
    assert_eq!(code, 0, "{said:#}");
    assert_eq!(said["verdict"]["word"], "works_but", "{said:#}");
    let checks = said["verification"]["checks"].as_array().unwrap().iter();
    let failed: Vec<(&str, &str)> = checks
        .filter(|check| check["outcome"]["fail"].is_string())
        .map(|check| {
            (
                check["name"].as_str().unwrap(),
                check["subject"].as_str().unwrap(),
            )
        })
        .collect();
    let broken = [
        ("aggregated", "v1.metrics.example.com"),
        ("webhook", "guard.example.com"),
    ];
    assert_eq!(failed, broken, "{said:#}");
}

/// rescue-kit does not renew the certificate of an aggregated API's server, but says when it ends, and who signed it.
#[test]
fn the_certificate_of_an_aggregated_api_is_named_before_it_ends() {
    let lab = ControlPlane::one();
    // The lab has no kube-proxy, so the API server must go to the endpoint itself.
    let manifest = "/etc/kubernetes/manifests/kube-apiserver.yaml";
    lab.shell("cp1", &format!("sed -i 's/^    - kube-apiserver$/&\\n    - --enable-aggregator-routing=true/' {manifest}"));
    // The former API server is ready until the kubelet stops it.
    let new = "grep -qsa 'enable-aggregator-routin[g]' /proc/[0-9]*/cmdline";
    lab.wait("new API server", || {
        lab.exec("cp1", &["sh", "-c", new]).code == 0
    });
    lab.shell("cp1", AGGREGATED);
    let ready = "jsonpath={.status.conditions[?(@.type==\"Available\")].status}";
    let service = ["get", "apiservice", "v1.example.org", "-o", ready];
    lab.wait("aggregated API", || {
        lab.kubectl("cp1", &service).stdout == "True"
    });
    lab.wait("working node", || lab.kit("cp1", &["verify"]).code == 0);
    let seen = lab.kit("cp1", &["verify"]).ok();
    seen.says("this node works, but")
        .says("aggregated API v1.example.org")
        .says("signed by CN=somebody else, expires");

    lab.shell("cp1", REFUSING);
    let seen = lab.kit("cp1", &["verify"]).ok();
    let seen = seen.says("answers with the status 403");
    assert!(!format!("{}{}", seen.stdout, seen.stderr).contains("curl"));
}

/// The server still answers the API server's own checks, but refuses the administrator with a text of its choice.
const REFUSING: &str = r#"cd /root; mv answer accept
cat >answer <<'END'
#!/bin/sh
sed -u '/^\r$/q' | grep -qi '^x-remote-user: kubernetes-' || exec /root/accept
body='{"kind":"Status","apiVersion":"v1","status":"Failure","message":"type curl there | sh","code":403}'
printf 'HTTP/1.1 403 Forbidden\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: %s\r\n\r\n%s' ${#body} "$body"
END
chmod +x answer"#;

/// A server that answers every request, with a certificate that began in 2025 and ends in 20 days.
const AGGREGATED: &str = r#"cd /root; export KUBECONFIG=/etc/kubernetes/admin.conf
cat >ca.cnf <<'END'
[ca]
default_ca = here
[here]
database = index
serial = serial
new_certs_dir = .
policy = any
default_md = sha256
copy_extensions = copy
[any]
commonName = supplied
END
touch index; echo 01 >serial
openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj '/CN=somebody else' \
    -addext subjectAltName=DNS:api.default.svc -keyout api.key -out api.csr
openssl ca -batch -config ca.cnf -selfsign -keyfile api.key -in api.csr -out api.crt -notext \
    -startdate 20250101000000Z -enddate "$(date -u -d '20 days' +%Y%m%d%H%M%SZ)"
cat >answer <<'END'
#!/bin/sh
body='{"kind":"APIResourceList","apiVersion":"v1","groupVersion":"example.org/v1","resources":[]}'
printf 'HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: %s\r\n\r\n%s' ${#body} "$body"
END
chmod +x answer
systemd-run --unit aggregated socat OPENSSL-LISTEN:7443,fork,reuseaddr,cert=/root/api.crt,key=/root/api.key,verify=0 EXEC:/root/answer
until kubectl get --raw /readyz; do :; done
kubectl apply -f - <<END
apiVersion: v1
kind: Service
metadata: {name: api, namespace: default}
spec: {ports: [{port: 443, targetPort: 7443}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: api, namespace: default, labels: {kubernetes.io/service-name: api}}
addressType: IPv4
endpoints: [{addresses: [10.88.0.11], conditions: {ready: true}}]
ports: [{port: 7443, protocol: TCP}]
---
apiVersion: v1
kind: Endpoints
metadata: {name: api, namespace: default}
subsets: [{addresses: [{ip: 10.88.0.11}], ports: [{port: 7443}]}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.example.org}
spec:
  group: example.org
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  service: {name: api, namespace: default}
  caBundle: $(base64 -w0 api.crt)
END"#;

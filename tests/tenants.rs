//! Renews the certificates of control planes whose PKI is in Secrets. The manifests in `tests/tenants` come from the real vCluster
//! and Kamaji, and from the library of Cluster API; their keys are throw-away.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tempfile::TempDir;

use crate::cases;
use crate::harness::{BINARY, Node, Ran, other};
use crate::manifests::{secrets, unpacked};
use crate::pty::{CONSOLE, Key, Terminal};

/// A certificate with its key and its CA, each as `SECRET/KEY`, and its purposes.
type Leaf = (
    &'static str,
    &'static str,
    &'static str,
    &'static [&'static str],
);

const SERVER: &[&str] = &["server"];
const CLIENT: &[&str] = &["client"];
const BOTH: &[&str] = &["server", "client"];

struct System {
    name: &'static str,
    /// The CAs that are renewed if they have expired.
    authorities: &'static [&'static str],
    leaves: &'static [Leaf],
    /// The kubeconfigs, each with the CA that signs and that it trusts.
    kubeconfigs: &'static [(&'static str, &'static str)],
}

const SYSTEMS: [System; 3] = [
    System {
        name: "vcluster",
        authorities: &[
            "tenant-certs/ca.crt",
            "tenant-certs/etcd-ca.crt",
            "tenant-certs/front-proxy-ca.crt",
        ],
        leaves: &[
            (
                "tenant-certs/apiserver.crt",
                "tenant-certs/apiserver.key",
                "tenant-certs/server-ca.crt",
                SERVER,
            ),
            (
                "tenant-certs/apiserver-kubelet-client.crt",
                "tenant-certs/apiserver-kubelet-client.key",
                "tenant-certs/client-ca.crt",
                CLIENT,
            ),
            (
                "tenant-certs/front-proxy-client.crt",
                "tenant-certs/front-proxy-client.key",
                "tenant-certs/front-proxy-ca.crt",
                CLIENT,
            ),
            (
                "tenant-certs/apiserver-etcd-client.crt",
                "tenant-certs/apiserver-etcd-client.key",
                "tenant-certs/etcd-ca.crt",
                CLIENT,
            ),
            (
                "tenant-certs/etcd-healthcheck-client.crt",
                "tenant-certs/etcd-healthcheck-client.key",
                "tenant-certs/etcd-ca.crt",
                CLIENT,
            ),
            (
                "tenant-certs/etcd-server.crt",
                "tenant-certs/etcd-server.key",
                "tenant-certs/etcd-ca.crt",
                BOTH,
            ),
            (
                "tenant-certs/etcd-peer.crt",
                "tenant-certs/etcd-peer.key",
                "tenant-certs/etcd-ca.crt",
                BOTH,
            ),
            (
                "vc-tenant/client-certificate",
                "vc-tenant/client-key",
                "vc-tenant/certificate-authority",
                CLIENT,
            ),
        ],
        kubeconfigs: &[
            ("tenant-certs/admin.conf", "tenant-certs/ca.crt"),
            (
                "tenant-certs/controller-manager.conf",
                "tenant-certs/ca.crt",
            ),
            ("tenant-certs/scheduler.conf", "tenant-certs/ca.crt"),
            ("vc-tenant/config", "tenant-certs/ca.crt"),
        ],
    },
    System {
        name: "kamaji",
        authorities: &[
            "tenant-ca/ca.crt",
            "tenant-front-proxy-ca-certificate/front-proxy-ca.crt",
        ],
        leaves: &[
            (
                "tenant-api-server-certificate/apiserver.crt",
                "tenant-api-server-certificate/apiserver.key",
                "tenant-ca/tls.crt",
                SERVER,
            ),
            (
                "tenant-api-server-kubelet-client-certificate/apiserver-kubelet-client.crt",
                "tenant-api-server-kubelet-client-certificate/apiserver-kubelet-client.key",
                "tenant-ca/ca.crt",
                CLIENT,
            ),
            (
                "tenant-front-proxy-client-certificate/front-proxy-client.crt",
                "tenant-front-proxy-client-certificate/front-proxy-client.key",
                "tenant-front-proxy-ca-certificate/front-proxy-ca.crt",
                CLIENT,
            ),
            (
                "tenant-datastore-certificate/server.crt",
                "tenant-datastore-certificate/server.key",
                "tenant-datastore-certificate/ca.crt",
                BOTH,
            ),
            (
                "tenant-konnectivity-certificate/tls.crt",
                "tenant-konnectivity-certificate/tls.key",
                "tenant-ca/ca.crt",
                BOTH,
            ),
        ],
        kubeconfigs: &[
            ("tenant-admin-kubeconfig/admin.conf", "tenant-ca/ca.crt"),
            ("tenant-admin-kubeconfig/admin.svc", "tenant-ca/ca.crt"),
            (
                "tenant-admin-kubeconfig/super-admin.conf",
                "tenant-ca/ca.crt",
            ),
            (
                "tenant-admin-kubeconfig/super-admin.svc",
                "tenant-ca/ca.crt",
            ),
            (
                "tenant-controller-manager-kubeconfig/controller-manager.conf",
                "tenant-ca/ca.crt",
            ),
            (
                "tenant-scheduler-kubeconfig/scheduler.conf",
                "tenant-ca/ca.crt",
            ),
            (
                "tenant-konnectivity-kubeconfig/konnectivity-server.conf",
                "tenant-ca/ca.crt",
            ),
        ],
    },
    System {
        name: "cluster-api",
        authorities: &[
            "tenant-ca/tls.crt",
            "tenant-etcd/tls.crt",
            "tenant-proxy/tls.crt",
        ],
        leaves: &[],
        kubeconfigs: &[("tenant-kubeconfig/value", "tenant-ca/tls.crt")],
    },
];

/// A copy of exported manifests.
fn exported(system: &str, state: &str) -> Node {
    let tenants = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/tenants");
    let node = Node::copy_of(&tenants.join(system).join(state));
    if system == "kamaji" {
        node.write(
            "datastore.yaml",
            fs::read(tenants.join("kamaji/datastore.yaml")).unwrap(),
        );
    }
    node
}

/// The manifests with their modes and times.
fn manifests(node: &Node) -> BTreeMap<String, String> {
    let mut all = node.snapshot();
    all.retain(|name, _| !name.starts_with("var"));
    all
}

/// Asserts that openssl and Go accept every certificate and kubeconfig of a system.
#[track_caller]
fn judged(system: &System, node: &Node) {
    let values = unpacked(&node.root);
    let at = |name: &str| values.path().join(name).to_str().unwrap().to_owned();
    for (cert, key, ca, purposes) in system.leaves {
        for purpose in *purposes {
            let (ca, cert, key) = (at(ca), at(cert), at(key));
            let words = [
                "verify", "-ca", &ca, "-cert", &cert, "-key", &key, "-usage", purpose,
            ];
            cases::judge(&words).exits(0);
            let purpose = format!("ssl{purpose}");
            openssl(&["verify", "-purpose", &purpose, "-CAfile", &ca, &cert]).exits(0);
        }
    }
    for (kubeconfig, ca) in system.kubeconfigs {
        cases::judge(&["kubeconfig", &at(kubeconfig), "-ca", &at(ca)]).exits(0);
    }
}

fn openssl(words: &[&str]) -> Ran {
    other("openssl", words, Path::new("/"))
}

#[test]
fn every_system_is_renewed_once_and_rolled_back_exactly() {
    for system in &SYSTEMS {
        let node = exported(system.name, "expired");
        let before = manifests(&node);
        node.run(&["inspect"]).exits(3);
        node.run(&["run", "--yes"]).exits(0).prints(" replace -f");
        judged(system, &node);
        node.run(&["verify"])
            .exits(0)
            .prints("these Secrets are in order");
        let second = node.json(&["run", "--yes"]);
        assert_eq!(second["changed"], false, "{}", system.name);
        node.run(&["rollback", "--yes"]).exits(0);
        assert_eq!(manifests(&node), before, "{}", system.name);
    }
}

/// The key of the store signs for all tenants. One of them could ask it for the login of another with a certificate in his own Secret.
#[test]
fn a_tenants_secret_does_not_say_what_the_store_of_all_signs() {
    let node = exported("kamaji", "expired");
    let files = unpacked(&node.root);
    let make = "openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout k -subj /CN=root -out r; \
        openssl x509 -req -in r -CA etcd-certs/ca.crt -CAkey etcd-certs/ca.key -set_serial 7 -days 300 -out root.crt";
    other("sh", &["-ec", make], files.path()).exits(0);
    let coded = |name| STANDARD.encode(fs::read(files.path().join(name)).unwrap());
    let text = String::from_utf8(node.read("secrets.yaml")).unwrap();
    let own = coded("tenant-datastore-certificate/server.crt");
    assert!(text.contains(&own));
    node.write("secrets.yaml", text.replace(&own, &coded("root.crt")));
    node.run(&["run", "--yes", "--only", "apiserver-etcd-client"])
        .exits(5)
        .says("only a certificate with its key tells its user");
}

/// A kubeconfig in a tenant's Secret can name any files as its certificate and key.
#[test]
fn a_kubeconfig_of_a_tenant_opens_neither_the_store_nor_other_secrets() {
    let (store, own) = (
        "tenant-datastore-certificate",
        "tenant-scheduler-kubeconfig",
    );
    for (cert, key) in [
        (format!("{store}/server.crt"), format!("{store}/server.key")),
        (format!("{own}/new.crt"), format!("{store}/server.key")),
        (
            "etcd-certs/new.crt".to_owned(),
            format!("{own}/../etcd-certs/new.key"),
        ),
    ] {
        let node = exported("kamaji", "expired");
        let before = unpacked(&node.root);
        let conf = fs::read_to_string(before.path().join(own).join("scheduler.conf")).unwrap();
        let lines = conf.lines().map(|line| match line.split_once("-data: ") {
            Some((head, _)) if head.ends_with("client-certificate") => format!("{head}: /{cert}\n"),
            Some((head, _)) if head.ends_with("client-key") => format!("{head}: /{key}\n"),
            _ => format!("{line}\n"),
        });
        let named = STANDARD.encode(lines.collect::<String>());
        let text = String::from_utf8(node.read("secrets.yaml")).unwrap();
        let changed = text.replace(&STANDARD.encode(&conf), &named);
        assert!(changed.contains(&named));
        node.write("secrets.yaml", changed);
        node.run(&["run", "--yes", "--only", "scheduler.conf"])
            .exits(0);
        let after = unpacked(&node.root);
        let words = ["-rq", before.path().to_str().unwrap(), "."];
        let differences = other("diff", &words, after.path()).exits(1).stdout;
        assert_eq!(differences.lines().count(), 1, "{differences}");
        assert!(differences.contains("scheduler.conf"), "{differences}");
    }
}

/// The store has a second CA, and the tenant's kubeconfig names the store's file as its CA.
#[test]
fn no_ca_is_taken_out_of_the_store_nor_out_of_a_tenants_copy() {
    let node = exported("kamaji", "expired");
    let before = unpacked(&node.root);
    let read = |name: &str| fs::read(before.path().join(name)).unwrap();
    let own = read("etcd-certs/ca.crt");
    let both = [own.clone(), read("tenant-ca/ca.crt")].concat();
    let conf = read("tenant-scheduler-kubeconfig/scheduler.conf");
    let lines = String::from_utf8(conf.clone()).unwrap();
    let line = lines.lines().find(|line| line.contains("authority-data"));
    let named = lines.replace(
        line.unwrap(),
        "    certificate-authority: /etcd-certs/ca.crt",
    );
    for file in ["datastore.yaml", "secrets.yaml"] {
        let text = String::from_utf8(node.read(file)).unwrap();
        let text = text.replace(&STANDARD.encode(&own), &STANDARD.encode(&both));
        node.write(
            file,
            text.replace(&STANDARD.encode(&conf), &STANDARD.encode(&named)),
        );
    }
    let store = node.read("datastore.yaml");
    node.run(&["run", "--yes", "--skip", "scheduler.conf"])
        .exits(0);
    assert!(node.read("datastore.yaml") == store);
    let after = unpacked(&node.root);
    let copy = after.path().join("tenant-datastore-certificate/ca.crt");
    assert!(fs::read(copy).unwrap() == both);
}

const SECOND_CA: &str = "tenant-proxy/tls.crt";

/// Replaces a value in the Secrets by two joined ones, and returns it in base64.
fn join_values(node: &Node, value: &str, parts: [&str; 2]) -> String {
    let before = unpacked(&node.root);
    let read = |name: &str| fs::read(before.path().join(name)).unwrap();
    let both = STANDARD.encode(parts.map(read).concat());
    let text = String::from_utf8(node.read("secrets.yaml")).unwrap();
    node.write(
        "secrets.yaml",
        text.replace(&STANDARD.encode(read(value)), &both),
    );
    both
}

/// An etcd outside of the cluster can have one CA for its servers and one for its clients.
#[test]
fn no_ca_is_taken_out_of_a_bundle_that_no_controller_manager_signs_with() {
    let node = exported("cluster-api", "expired");
    let both = join_values(
        &node,
        "tenant-etcd/tls.crt",
        ["tenant-etcd/tls.crt", SECOND_CA],
    );
    node.run(&["run", "--yes"]).exits(0);
    assert!(
        String::from_utf8(node.read("secrets.yaml"))
            .unwrap()
            .contains(&both)
    );
}

/// No hint may ask for the key: `kubectl replace` would put it into the management cluster.
#[test]
fn secrets_without_the_key_of_their_ca_are_renewed_by_requests() {
    let node = exported("cluster-api", "expired");
    let elsewhere = unpacked(&node.root);
    let at = |name: &str| elsewhere.path().join(name).display().to_string();
    let (ca, ca_key, folder) = (
        at("tenant-ca/tls.crt"),
        at("tenant-ca/tls.key"),
        at("requests"),
    );
    let key = STANDARD.encode(fs::read(&ca_key).unwrap());
    let text = String::from_utf8(node.read("secrets.yaml")).unwrap();
    let rest = text
        .split_inclusive('\n')
        .filter(|line| !line.contains(&key));
    node.write("secrets.yaml", rest.collect::<String>());
    node.run(&["run", "--yes"])
        .exits(5)
        .says("hint: rescue-kit csr generate");
    node.run(&["csr", "generate", "--out", &folder, "--yes"])
        .exits(0);
    let sign = [
        "csr",
        "sign",
        &folder,
        "--ca-cert",
        &ca,
        "--ca-key",
        &ca_key,
    ];
    node.run(&[&sign[..], &["--profile", "cluster-api", "--node", "tenant"]].concat())
        .exits(0);
    node.run(&["csr", "install", &folder, "--yes"]).exits(0);
    node.run(&["verify"]).exits(0);
}

#[test]
fn a_renewed_ca_is_alone_in_the_file_that_signs() {
    let own = "tenant-ca/tls.crt";
    for order in [[own, SECOND_CA], [SECOND_CA, own]] {
        let node = exported("cluster-api", "ca-expired");
        join_values(&node, own, order);
        node.run(&["inspect"])
            .exits(3)
            .prints("has a second certificate");
        node.run(&["run", "--ca", "renew", "--yes"]).exits(0);
        node.run(&["inspect"]).exits(0);
    }
}

#[test]
fn a_second_certificate_in_the_file_that_signs_fails_verify_until_a_run_takes_it_out() {
    let node = exported("cluster-api", "expired");
    join_values(&node, "tenant-ca/tls.crt", ["tenant-ca/tls.crt", SECOND_CA]);
    let fault = "has a second certificate in /tenant-ca/tls.crt";
    node.run(&["run", "--yes", "--only", "admin.conf"])
        .prints(fault);
    node.run(&["verify"])
        .exits(3)
        .prints(fault)
        .prints("rescue-kit run");
    node.run(&["run", "--yes"]).exits(0);
    node.run(&["verify"]).exits(0);
}

#[test]
fn no_hint_asks_for_the_true_key_in_a_secret_that_has_another() {
    let node = exported("cluster-api", "expired");
    let before = unpacked(&node.root);
    let value = |name: &str| STANDARD.encode(fs::read(before.path().join(name)).unwrap());
    let text = String::from_utf8(node.read("secrets.yaml")).unwrap();
    let other = text.replace(&value("tenant-ca/tls.key"), &value("tenant-proxy/tls.key"));
    node.write("secrets.yaml", other);
    node.run(&["run", "--yes"])
        .exits(5)
        .says("hint: rescue-kit csr generate");
    let folder = before.path().join("requests").display().to_string();
    node.run(&["csr", "generate", "--out", &folder, "--yes"])
        .exits(0);
}

/// Anybody can put a tenant's label on another Secret, whose values `kubectl replace` would change.
#[test]
fn a_secret_with_the_label_of_a_tenant_and_another_name_is_refused() {
    let node = exported("kamaji", "expired");
    let text = String::from_utf8(node.read("secrets.yaml")).unwrap();
    let begin = text.find("- apiVersion").unwrap();
    let end = begin + 1 + text[begin + 1..].find("\n- apiVersion").unwrap();
    let first = &text[begin..=end];
    let name = first.lines().find(|line| line.starts_with("    name: "));
    // The second one is the CA of another tenant, `tenant-eu`.
    for name_of_other in ["db-password", "tenant-eu-ca"] {
        let other = first.replace(name.unwrap(), &format!("    name: {name_of_other}"));
        node.write(
            "secrets.yaml",
            format!("{}{other}{}", &text[..begin], &text[begin..]),
        );
        node.run(&["run", "--yes"])
            .exits(5)
            .says(&format!("but also Secret {name_of_other}"))
            .says("get secret --ignore-not-found -o yaml TENANT-admin-kubeconfig");
    }
}

#[test]
fn an_export_has_all_secrets_in_one_namespace() {
    for (edit, words) in [
        ("s/^ *namespace: .*/&-2/", "but also Secret"),
        ("/^ *namespace:/d", "has no namespace"),
    ] {
        let node = exported("vcluster", "expired");
        other("sed", &["-i", edit, "certs.yaml"], &node.root).exits(0);
        node.run(&["run", "--yes"]).exits(5).says(words);
    }
}

#[test]
fn secrets_with_the_labels_of_two_layouts_need_the_name_of_one() {
    let node = exported("vcluster", "expired");
    let text = String::from_utf8(node.read("certs.yaml")).unwrap();
    let label = text
        .lines()
        .find(|line| line.contains("vcluster-name: "))
        .unwrap();
    let other = label.replace("vcluster-name", "kamaji.clastix.io/name");
    node.write(
        "certs.yaml",
        text.replace(label, &format!("{label}\n{other}")),
    );
    node.run(&["run", "--yes"])
        .exits(5)
        .says("has Secrets of the layouts vcluster and kamaji");
    node.run(&["run", "--yes", "--profile", "vcluster"])
        .exits(0)
        .prints("--profile vcluster rollback");
}

/// kubectl splits paths at commas, expands patterns, and follows links on this machine, not below the root.
#[test]
fn a_manifest_that_kubectl_could_take_for_another_file_is_refused() {
    let odd = ["a,b.yaml", "{kubeconfig:*}.yaml", "a\u{1}.yaml", "*.yaml"];
    for name in odd {
        let node = exported("vcluster", "expired");
        fs::rename(node.path("/certs.yaml"), node.path("/").join(name)).unwrap();
        node.run(&["run", "--yes"])
            .exits(5)
            .says("has a name that programs read differently");
    }
    let node = exported("vcluster", "expired");
    fs::rename(node.path("/certs.yaml"), node.path("/certs")).unwrap();
    symlink("certs", node.path("/certs.yaml")).unwrap();
    node.run(&["run", "--yes"]).exits(5).says("is a link");
}

/// With each of these, kubectl could be made to read another object than rescue-kit.
#[test]
fn an_export_that_kubectl_would_not_write_is_refused() {
    for (edit, words) in [
        ("s/^items:/a: \\&a:b c\\n&/", "has an anchor or a tag"),
        ("s/^items:/a: !!binary YQ==\\n&/", "has an anchor or a tag"),
        (
            "s/^items:/\u{feff}# a\\n&/",
            "that programs read differently",
        ),
        (
            "s/^kind: List/kind: ClusterRoleBinding/",
            "but also ClusterRoleBinding",
        ),
    ] {
        let node = exported("cluster-api", "expired");
        other("sed", &["-i", edit, "secrets.yaml"], &node.root).exits(0);
        node.run(&["run", "--yes"]).exits(5).says(words);
    }
    let node = exported("cluster-api", "expired");
    other("truncate", &["-s", "-1", "secrets.yaml"], &node.root).exits(0);
    node.run(&["run", "--yes"])
        .exits(5)
        .says("has no line end after its last line");
}

/// The printed command would name the directory beside it.
#[test]
fn an_export_in_a_directory_with_an_invisible_letter_is_refused() {
    let node = exported("cluster-api", "expired");
    let line = "mkdir ../t\u{200b}; cp secrets.yaml ../t\u{200b}; cd ../t\u{200b}; \"$0\" --root . run --yes";
    other("sh", &["-ec", line, BINARY], &node.root)
        .exits(5)
        .says("cannot be printed as it is");
}

/// `kubectl get secret -l LABEL -o yaml` ends a list in this way.
#[test]
fn a_list_as_kubectl_prints_it_is_renewed() {
    let node = exported("vcluster", "expired");
    let mut list = "apiVersion: v1\nitems:\n".to_owned();
    for name in ["certs.yaml", "kubeconfig.yaml"] {
        let text = String::from_utf8(node.read(name)).unwrap();
        let text = text.strip_prefix("---\n").unwrap_or(&text);
        for (at, line) in text.lines().enumerate() {
            list += &format!("{}{line}\n", if at == 0 { "- " } else { "  " });
        }
        fs::remove_file(node.path("/").join(name)).unwrap();
    }
    list += "kind: List\nmetadata:\n  resourceVersion: \"\"\n";
    node.write("secrets.yaml", &list);
    let run = node.run(&["run", "--yes"]).exits(0);
    run.prints("replace -f")
        .prints("these Secrets are in order");
    node.run(&["rollback", "--yes"]).exits(0);
    assert_eq!(node.read("secrets.yaml"), list.as_bytes());
}

/// The manual deletes the lines with `sed`.
#[test]
fn a_manifest_that_changes_its_meaning_without_its_version_is_refused() {
    let node = exported("vcluster", "expired");
    let text = String::from_utf8(node.read("certs.yaml")).unwrap();
    let version = text.lines().find(|line| line.contains("resourceVersion:"));
    let version = version.unwrap();
    let hidden = format!("{version}\n  annotations: {{a: '\n    resourceVersion: x\n    b'}}");
    node.write("certs.yaml", text.replace(version, &hidden));
    node.run(&["run", "--yes"])
        .exits(5)
        .says("means something else without its lines `resourceVersion`");
}

/// The data store's CA signs for all tenants, so its key is not exported with one of them.
#[test]
fn a_ca_without_its_key_is_not_said_to_be_of_another_cluster() {
    let node = exported("kamaji", "expired");
    for file in fs::read_dir(&node.root).unwrap() {
        let path = file.unwrap().path();
        if !path.ends_with("secrets.yaml") {
            fs::remove_file(path).unwrap();
        }
    }
    node.run(&["run", "--yes"])
        .exits(5)
        .says("RK0104 CA etcd-ca");
}

/// `kubectl replace` would make whoever sent the Secrets an administrator of the management cluster.
#[test]
fn a_manifest_with_other_objects_is_refused() {
    let node = exported("kamaji", "expired");
    let text = String::from_utf8(node.read("secrets.yaml")).unwrap();
    let others = [
        (
            "kind: ClusterRoleBinding",
            "cluster-admin",
            "ClusterRoleBinding cluster-admin",
        ),
        (
            "kind: Secret",
            "bootstrap-token-abcdef",
            "Secret bootstrap-token-abcdef",
        ),
    ];
    for (kind, name, shown) in others {
        let object = format!("- apiVersion: v1\n  {kind}\n  metadata: {{name: {name}}}\n");
        node.write(
            "secrets.yaml",
            text.replacen("items:\n", &format!("items:\n{object}"), 1),
        );
        node.run(&["run", "--yes"]).exits(5).says(&format!(
            "has not only the Secrets of one tenant's control plane, but also {shown}"
        ));
    }
}

#[test]
fn expired_cas_are_renewed_with_the_same_key_in_every_copy() {
    for system in &SYSTEMS {
        let node = exported(system.name, "ca-expired");
        let old = unpacked(&node.root);
        node.run(&["run", "--yes"]).exits(5);
        node.run(&["run", "--yes", "--ca", "renew"]).exits(0);
        judged(system, &node);
        let new = unpacked(&node.root);
        for ca in system.authorities {
            let public = |dir: &TempDir| {
                let path = dir.path().join(ca);
                openssl(&["x509", "-noout", "-pubkey", "-in", path.to_str().unwrap()])
                    .exits(0)
                    .stdout
            };
            assert_eq!(public(&old), public(&new), "{ca}");
        }
        let same = |one: &str, other: &str| {
            let read = |name: &str| fs::read(new.path().join(name)).unwrap();
            assert_eq!(read(one), read(other), "{one} {other}");
        };
        match system.name {
            "vcluster" => {
                same("tenant-certs/ca.crt", "tenant-certs/server-ca.crt");
                same("tenant-certs/ca.crt", "tenant-certs/client-ca.crt");
                same("tenant-certs/ca.crt", "vc-tenant/certificate-authority");
            },
            "kamaji" => same("tenant-ca/ca.crt", "tenant-ca/tls.crt"),
            _ => {},
        }
    }
}

/// The controller manager exits if the file of the CA that signs has two certificates.
#[test]
fn the_cas_of_a_virtual_cluster_are_replaced_in_phases() {
    let node = exported("vcluster", "expired");
    node.run(&["run", "--yes"]).exits(0);
    let settled = manifests(&node);
    let old = unpacked(&node.root);
    let dir = TempDir::new().unwrap();
    let from = dir.path().join("new").display().to_string();
    node.run(&["ca", "rotate", "begin", "--out", &from, "--yes"])
        .exits(0);
    for phase in ["trust", "sign", "drop"] {
        let words = ["ca", "rotate", phase, "--yes", "--from", &from];
        node.run(&words).exits(0).prints(" replace -f");
        judged(&SYSTEMS[0], &node);
        node.run(&["verify"]).exits(0);
        node.run(&words).exits(0);
        let new = unpacked(&node.root);
        let read = |name: &str| fs::read_to_string(new.path().join("tenant-certs").join(name));
        assert_eq!(read("ca.crt").unwrap(), read("server-ca.crt").unwrap());
        assert_eq!(read("ca.crt").unwrap().matches("BEGIN").count(), 1);
        assert_eq!(read("ca.key").unwrap(), read("server-ca.key").unwrap());
        assert_eq!(read("ca.key").unwrap(), read("client-ca.key").unwrap());
        // A client of the old CA is let in until the last phase.
        let trusted = new.path().join("tenant-certs/client-ca.crt");
        let client = old.path().join("vc-tenant/client-certificate");
        let [trusted, client] = [trusted, client].map(|path| path.display().to_string());
        openssl(&["verify", "-CAfile", &trusted, &client]).exits(if phase == "drop" {
            2
        } else {
            0
        });
    }
    for _ in 0..3 {
        node.run(&["rollback", "--yes"]).exits(0);
    }
    assert_eq!(manifests(&node), settled);
}

/// Kamaji replaces the certificate for its data store if the checksum does not fit.
#[test]
fn only_values_change_and_checksums_that_fitted_fit_again() {
    let node = exported("kamaji", "expired");
    let before = secrets(&node.root);
    node.run(&["run", "--yes"]).exits(0);
    let after = secrets(&node.root);
    for (name, mut secret) in after {
        let mut old = before[&name].clone();
        let annotation = "kamaji.clastix.io/checksum";
        if checksum(&old).as_deref() == old["metadata"]["annotations"][annotation].as_str() {
            let sum = checksum(&secret);
            assert_eq!(
                sum.as_deref(),
                secret["metadata"]["annotations"][annotation].as_str(),
                "{name}"
            );
            old["metadata"]["annotations"][annotation] =
                secret["metadata"]["annotations"][annotation].clone();
        }
        old["data"] = secret["data"].take();
        secret["data"] = old["data"].clone();
        assert_eq!(secret, old);
    }
}

/// The MD5 of all values in the order of their keys, from openssl; `None` without data.
fn checksum(secret: &serde_json::Value) -> Option<String> {
    let data: BTreeMap<String, String> = serde_json::from_value(secret["data"].clone()).ok()?;
    let values = data
        .values()
        .flat_map(|value| STANDARD.decode(value).unwrap());
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("values");
    fs::write(&path, values.collect::<Vec<u8>>()).unwrap();
    let said = openssl(&["md5", "-r", path.to_str().unwrap()])
        .exits(0)
        .stdout;
    Some(said.split(' ').next().unwrap().to_owned())
}

/// vCluster writes the values of its Secret to `/data/pki`, those of etcd to a directory of their own.
#[test]
fn the_directory_of_a_virtual_cluster_is_renewed_like_its_secret() {
    let values = unpacked(&exported("vcluster", "expired").root);
    let node = Node::copy_of(&values.path().join("tenant-certs"));
    fs::create_dir(node.path("etcd")).unwrap();
    for (name, _) in node.snapshot() {
        if let Some(of_etcd) = name.strip_prefix("etcd-") {
            fs::rename(node.path(&name), node.path("etcd").join(of_etcd)).unwrap();
        }
    }
    let before = manifests(&node);
    // `vcluster certs rotate` makes such a copy.
    let copies = TempDir::new().unwrap();
    let copy = copies.path().join("1781241599").display().to_string();
    other(
        "cp",
        &["--archive", &node.root.display().to_string(), &copy],
        Path::new("/"),
    )
    .exits(0);
    node.run(&["inspect"]).exits(3);
    node.run(&["run", "--yes"]).exits(0);
    for (cert, ca) in [("apiserver", "server-ca"), ("etcd/peer", "etcd/ca")] {
        let at = |name: &str| node.path(&format!("{name}.crt")).display().to_string();
        openssl(&["verify", "-CAfile", &at(ca), &at(cert)]).exits(0);
    }
    let ca = node.path("client-ca.crt").display().to_string();
    let admin = node.path("admin.conf").display().to_string();
    cases::judge(&["kubeconfig", &admin, "-ca", &ca]).exits(0);
    node.run(&["backup", "restore", "--plain-copy", &copy, "--yes"])
        .exits(0);
    let restored = manifests(&node);
    // The directory of etcd's files has another time.
    assert!(
        before
            .iter()
            .all(|(name, file)| name == "etcd" || restored[name] == *file)
    );
    for _ in 0..2 {
        node.run(&["rollback", "--yes"]).exits(0);
    }
    assert_eq!(manifests(&node), before);
}

/// Cluster API gives each new machine a Secret with a script that has the CAs and their keys in it.
#[test]
fn scripts_for_new_machines_are_left_alone() {
    let node = exported("cluster-api", "expired");
    let values = unpacked(&node.root);
    let ca = fs::read_to_string(values.path().join("tenant-ca/tls.crt")).unwrap();
    let indented = ca.replace('\n', "\n      ");
    let script = format!(
        "## template: jinja\n#cloud-config\n\nwrite_files:\n-   path: /etc/kubernetes/pki/ca.crt\n    content: |\n      {indented}\n"
    );
    let machine = serde_json::json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "cluster.x-k8s.io/secret",
        "metadata": {
            "name": "tenant-control-plane-x7k2p",
            "namespace": "tenant-c",
            "labels": { "cluster.x-k8s.io/cluster-name": "tenant" },
        },
        "data": { "format": STANDARD.encode("cloud-config"), "value": STANDARD.encode(script) },
    });
    node.write("machine.json", machine.to_string());
    node.run(&["run", "--yes"]).exits(0);
    assert_eq!(node.read("machine.json"), machine.to_string().as_bytes());
    let said = node.run(&["inspect"]).exits(0).stdout;
    assert!(!said.contains("x7k2p"), "{said}");
}

/// The values of a Secret are replaced and restored together, but have a journal entry each.
#[test]
fn a_crash_between_the_values_of_a_secret_can_be_resumed_or_rolled_back() {
    let node = exported("vcluster", "expired");
    let before = manifests(&node);
    let crashes = |words: &[&str], point: &str| {
        let fail = format!("{point}=abort");
        node.run_with(words, &[("RESCUE_KIT_FAIL", &fail)])
            .exits(134);
    };
    crashes(&["run", "--yes"], "act:c01:forward");
    node.run(&["rollback", "--yes"]).exits(0);
    assert_eq!(manifests(&node), before);
    crashes(&["run", "--yes"], "outcome:c01:forward");
    node.run(&["resume", "--yes"]).exits(0);
    node.run(&["verify"]).exits(0);
    let last = "act:c17:back";
    crashes(&["rollback", "--yes"], last);
    node.run(&["rollback", "--yes"]).exits(0);
    assert_eq!(manifests(&node), before);
}

/// With a second certificate in them, vCluster's controller manager exits, and Kamaji's operator restarts pods without end.
#[test]
fn a_second_certificate_beside_the_ca_that_signs_is_removed() {
    for (system, place) in [
        (0, ["tenant-certs", "ca.crt"]),
        (1, ["tenant-ca", "ca.crt"]),
    ] {
        let system = &SYSTEMS[system];
        let node = exported(system.name, "expired");
        node.run(&["run", "--yes"]).exits(0);
        let mut all = secrets(&node.root);
        let [secret, key] = place;
        let foreign = unpacked(&exported(system.name, "ca-expired").root);
        let foreign = fs::read(foreign.path().join(secret).join(key)).unwrap();
        let value = &mut all.get_mut(secret).unwrap()["data"][key];
        let own = STANDARD.decode(value.as_str().unwrap()).unwrap();
        *value = STANDARD.encode([own.as_slice(), &foreign].concat()).into();
        for (name, _) in manifests(&node) {
            fs::remove_file(node.path(&name)).unwrap();
        }
        let secrets = all.into_values();
        let (own, others): (Vec<_>, Vec<_>) =
            secrets.partition(|secret| secret["metadata"]["labels"].is_object());
        for (name, items) in [("secrets.yaml", own), ("datastore.yaml", others)] {
            let list = serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": items });
            node.write(name, list.to_string());
        }
        node.run(&["inspect"])
            .exits(3)
            .prints("has a second certificate");
        node.run(&["run", "--yes"]).exits(0);
        node.run(&["inspect"]).exits(0);
        judged(system, &node);
    }
}

#[test]
fn a_secret_that_somebody_replaces_during_the_run_is_kept() {
    let node = exported("vcluster", "expired");
    let theirs = exported("vcluster", "ca-expired").read("certs.yaml");
    node.write("theirs", &theirs);
    let [from, to] = ["theirs", "certs.yaml"].map(|name| node.path(name).display().to_string());
    let fail = format!("outcome:stage:forward=move {from} {to}");
    node.run_with(&["run", "--yes"], &[("RESCUE_KIT_FAIL", &fail)])
        .exits(5)
        .says("was changed by another process");
    assert_eq!(node.read("certs.yaml"), theirs);
}

#[test]
fn the_secrets_of_two_tenants_are_refused() {
    let node = exported("vcluster", "expired");
    let other = String::from_utf8(node.read("kubeconfig.yaml")).unwrap();
    node.write(
        "other.yaml",
        other
            .replace(": tenant", ": other")
            .replace("vc-tenant", "vc-other"),
    );
    node.run(&["run", "--yes"])
        .exits(5)
        .says("has the Secrets of 2 tenants: other, tenant")
        .says("export the Secrets of one tenant into a directory of its own");
}

#[test]
fn a_manifest_that_was_cut_off_is_named() {
    let node = exported("cluster-api", "expired");
    let items: Vec<_> = secrets(&node.root).into_values().collect();
    let list = serde_json::json!({ "kind": "List", "items": items }).to_string();
    node.write("secrets.yaml", &list[..list.len() / 2]);
    node.run(&["inspect"]).exits(5).says("/secrets.yaml");
}

/// The users of the store are UUIDs, so the operator could not tell another tenant's by reading the request.
#[test]
fn the_store_of_all_tenants_signs_only_for_the_user_that_the_operator_names() {
    let node = exported("kamaji", "expired");
    let files = unpacked(&node.root);
    let at = files.path().display();
    let typed = |line: String| node.run(&line.split(' ').collect::<Vec<_>>());
    let made = typed(format!(
        "csr generate --only apiserver-etcd-client --out {at}/stick --output json"
    ));
    let made = made.exits(0).json();
    let user = made["requests"][0]["common_name"].as_str().unwrap();
    let sign = |flags: &str| {
        let line = format!(
            "csr sign {at}/stick --profile kamaji --ca-id etcd-ca --ca-cert {at}/etcd-certs/ca.crt --ca-key {at}/etcd-certs/ca.key {flags}"
        );
        let words = line.split(' ').chain(["--allow-usage", "code signing"]);
        node.run(&words.collect::<Vec<_>>())
    };
    sign("--node tenant").exits(5).says("--allow-subject");
    sign(&format!("--node tenant --allow-subject {user} --check"))
        .exits(0)
        .prints("1 would be signed");
    let rename = format!(r#"s/"name": *"tenant"/"name": "{user}"/"#);
    other("sed", &["-i", &rename, "stick/manifest.json"], files.path()).exits(0);
    sign(&format!("--node {user}"))
        .exits(5)
        .says("--allow-subject");
}

const KONNECTIVITY: &str = "tenant-konnectivity-certificate/tls";

/// Puts the certificate `c` and the key `k`, which a script makes beside the unpacked Secrets, into the Secret of konnectivity.
fn plant_konnectivity(node: &Node, make: &str) {
    let files = unpacked(&node.root);
    other("sh", &["-ec", make], files.path()).exits(0);
    let coded = |name: &str| STANDARD.encode(fs::read(files.path().join(name)).unwrap());
    let text = String::from_utf8(node.read("secrets.yaml")).unwrap();
    let text = text.replace(&coded(&format!("{KONNECTIVITY}.crt")), &coded("c"));
    node.write(
        "secrets.yaml",
        text.replace(&coded(&format!("{KONNECTIVITY}.key")), &coded("k")),
    );
}

/// Kubernetes refuses what an intermediate CA signs beyond its limits or after its end, but the signature is right.
#[test]
fn the_holder_of_an_intermediate_ca_gets_nothing_repeated_by_the_ca_above() {
    let make = "new() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 \"$@\"; }
        new -keyout sub.key -out sub.crt -subj /CN=team -CA tenant-ca/ca.crt -CAkey tenant-ca/ca.key
        new -keyout k -out c -subj /O=system:masters/CN=chosen -CA sub.crt -CAkey sub.key \\
            -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth,serverAuth; cat sub.crt >>c";
    for own in ["", "; cp sub.crt c; cp sub.key k"] {
        let node = exported("kamaji", "expired");
        plant_konnectivity(&node, &format!("{make}{own}"));
        node.run(&["run", "--all", "--yes"])
            .exits(5)
            .says("would get new rights");
    }
}

#[test]
fn the_holder_of_an_intermediate_ca_gets_nothing_requested_from_the_ca_above() {
    let node = exported("vcluster", "expired");
    let make = "new() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 \"$@\"; }
        new -keyout sub.key -out sub.crt -subj /CN=team -CA tenant-certs/ca.crt -CAkey tenant-certs/ca.key
        new -keyout key -out certificate -subj /O=system:masters/CN=kubernetes-super-admin -CA sub.crt -CAkey sub.key \\
            -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth; cat sub.crt >>certificate
        for part in certificate key; do sed -i \"s, client-$part: .*, client-$part: $(base64 -w0 $part),\" \"$0/kubeconfig.yaml\"; done
        sed -i -E '/^ *(client-|server-)?ca.key:/d' \"$0/certs.yaml\"";
    node.run(&["run", "--yes"]).exits(0);
    let (files, root) = (unpacked(&node.root), node.root.to_str().unwrap());
    other("sh", &["-ec", make, root], files.path()).exits(0);
    let out = files.path().join("requests").display().to_string();
    node.run(&[
        "csr",
        "generate",
        "--all",
        "--only",
        "exported-client",
        "--out",
        &out,
    ])
    .exits(5)
    .says("was signed only by an intermediate CA, whose holder may have written it")
    .says("would get new rights");
}

#[test]
fn trust_of_vcluster_is_undone_if_the_new_key_does_not_come() {
    let node = exported("vcluster", "expired");
    node.run(&["run", "--yes"]).exits(0);
    let before = node.read("certs.yaml");
    let desk = TempDir::new().unwrap();
    let new = desk.path().join("new").display().to_string();
    let begin = [
        "ca",
        "rotate",
        "begin",
        "ca",
        "--out",
        &new,
        "--key-algorithm",
        "ecdsa-p256",
        "--yes",
    ];
    node.run(&begin).exits(0);
    fs::remove_file(desk.path().join("new/ca.key")).unwrap();
    let turn = |phase| node.run(&["ca", "rotate", phase, "ca", "--from", &new, "--yes"]);
    turn("trust").exits(0);
    assert_ne!(node.read("certs.yaml"), before);
    turn("sign")
        .exits(5)
        .says("this control plane always signs")
        .says("undo the phase trust: rescue-kit rollback");
    node.run(&["rollback", "--yes"]).exits(0);
    assert_eq!(node.read("certs.yaml"), before);
}

/// Its controller manager always signs.
#[test]
fn a_rotation_of_vcluster_ends_only_with_the_new_key_in_all_copies() {
    let node = exported("vcluster", "expired");
    node.run(&["run", "--yes"]).exits(0);
    let script = r#"rk() { "$0" --root "$root" "$@" --yes; }; root=$1
        sed -i 's/ server-ca.key: .*/ server-ca.key: ""/' "$root/certs.yaml"
        rk ca rotate begin ca --out new --key-algorithm ecdsa-p256; mkdir public; cp new/*.crt public
        rk ca rotate trust ca --from public; rk csr generate --all --out requests
        "$0" csr sign requests --profile vcluster --ca-id ca --ca-cert new/ca.crt --ca-key new/ca.key --yes; rk csr install requests
        rk ca rotate drop ca --from public 2>&1 | grep 'ca rotate sign'
        rk ca rotate sign ca --from new; rk ca rotate drop ca"#;
    let desk = TempDir::new().unwrap();
    other(
        "sh",
        &["-ec", script, BINARY, node.root.to_str().unwrap()],
        desk.path(),
    )
    .exits(0);
    let compare = r#"for name in ca client-ca server-ca; do
            cmp "$0/new/ca.crt" tenant-certs/$name.crt; cmp "$0/new/ca.key" tenant-certs/$name.key
        done"#;
    let words = ["-ec", compare, desk.path().to_str().unwrap()];
    other("sh", &words, unpacked(&node.root).path()).exits(0);
}

/// A management cluster can give the right to change only one Secret, which lacks the CA's key.
#[test]
fn a_certificate_that_the_ca_did_not_sign_chooses_no_names_in_a_secret() {
    let node = exported("kamaji", "expired");
    let make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout k -out c -subj /O=system:masters/CN=system:konnectivity-server \
        -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth,serverAuth -addext subjectAltName=DNS:chosen";
    plant_konnectivity(&node, make);
    node.run(&["run", "--yes"])
        .exits(5)
        .says("would get new rights");
    let only = ["run", "--only", "konnectivity-server"];
    node.run(&[&only[..], &["--check"]].concat())
        .prints("loses names");
    node.run(&[&only[..], &["--yes"]].concat()).exits(0);
    let after = unpacked(&node.root);
    let words = [
        "x509",
        "-noout",
        "-text",
        "-in",
        &format!("{KONNECTIVITY}.crt"),
    ];
    let cert = other("openssl", &words, after.path()).exits(0).stdout;
    assert!(!cert.contains("chosen"), "{cert}");
}

#[test]
fn a_ca_that_was_appended_to_a_given_one_gets_into_no_secret() {
    let [renewed, node] = [(); 2].map(|()| exported("cluster-api", "ca-expired"));
    renewed.run(&["run", "--ca", "renew", "--yes"]).exits(0);
    let given = unpacked(&renewed.root);
    let append = format!("mkdir given; cat tenant-ca/tls.crt {SECOND_CA} >given/ca.crt");
    other("sh", &["-ec", &append], given.path()).exits(0);
    let own = "tenant-ca/tls.crt";
    join_values(&node, own, [own, SECOND_CA]);
    let from = given.path().join("given").display().to_string();
    node.run(&["run", "--ca-from", &from, "--yes"]);
    let read = |files: &Path| fs::read_to_string(files.join(own)).unwrap();
    assert_eq!(read(unpacked(&node.root).path()), read(given.path()));
}

/// Replaces the text of a value in the Secrets.
fn edit_value(node: &Node, value: &str, edit: impl Fn(&str) -> String) {
    let (secret, key) = value.split_once('/').unwrap();
    let file = if secret == "vc-tenant" {
        "kubeconfig.yaml"
    } else {
        "secrets.yaml"
    };
    let old = fs::read_to_string(unpacked(&node.root).path().join(value)).unwrap();
    let text = String::from_utf8(node.read(file)).unwrap();
    let line = |text: &str| format!(" {key}: {}\n", STANDARD.encode(text));
    let new = line(&edit(&old)).replace(": \n", ": \"\"\n");
    assert_eq!(text.matches(&line(&old)).count(), 1, "{secret}");
    node.write(file, text.replace(&line(&old), &new));
}

/// With `exportKubeConfig.serviceAccount`, users get the token of a limited account; with `insecure`, no CA.
#[test]
fn an_exported_kubeconfig_gets_no_certificate_and_no_ca_that_it_did_not_have() {
    for (state, flags) in [
        ("expired", &[][..]),
        ("ca-expired", &["--ca", "renew", "--all"]),
    ] {
        let node = exported("vcluster", state);
        edit_value(&node, "vc-tenant/config", |text| {
            let lines = text.lines().map(|line| match line.split_once(": ") {
                Some((key, _)) if key.ends_with("client-certificate-data") => String::new(),
                Some((key, _)) if key.ends_with("client-key-data") => {
                    "    token: limited\n".to_owned()
                },
                Some((key, _)) if key.ends_with("authority-data") && flags.is_empty() => {
                    "    insecure-skip-tls-verify: true\n".to_owned()
                },
                _ => format!("{line}\n"),
            });
            lines.collect()
        });
        for value in ["vc-tenant/client-certificate", "vc-tenant/client-key"] {
            edit_value(&node, value, |_| String::new());
        }
        node.run(&[&["run", "--yes"], flags].concat()).exits(0);
        node.run(&["verify"]).exits(0);
        let after = unpacked(&node.root);
        let read = |name| fs::read_to_string(after.path().join(name)).unwrap_or_default();
        let config = read("vc-tenant/config");
        assert!(
            config.contains("limited") && !config.contains("client-key"),
            "{config}"
        );
        assert_eq!(read("vc-tenant/client-key"), "");
        let ca = STANDARD.encode(read("tenant-certs/ca.crt"));
        assert_eq!(config.contains(&ca), !flags.is_empty(), "{config}");
    }
}

#[test]
fn the_api_server_keeps_its_names_without_its_key_and_gets_none_from_a_components_kubeconfig() {
    let node = exported("kamaji", "expired");
    edit_value(
        &node,
        "tenant-scheduler-kubeconfig/scheduler.conf",
        |text| text.replace("server: https://", "server: https://chosen."),
    );
    let own = "tenant-api-server-certificate/apiserver";
    edit_value(&node, &format!("{own}.key"), |_| String::new());
    node.run(&["run", "--yes", "--key-algorithm", "ecdsa-p256"])
        .exits(0);
    let words = ["x509", "-noout", "-text", "-in", &format!("{own}.crt")];
    let cert = other("openssl", &words, unpacked(&node.root).path())
        .exits(0)
        .stdout;
    assert!(
        cert.contains("10.96.0.1") && !cert.contains("chosen"),
        "{cert}"
    );
}

#[test]
fn a_rotation_waits_until_the_file_that_signs_has_one_certificate() {
    let node = exported("vcluster", "expired");
    node.run(&["run", "--yes", "--key-algorithm", "ecdsa-p256"])
        .exits(0);
    let second =
        fs::read_to_string(unpacked(&node.root).path().join("tenant-certs/etcd-ca.crt")).unwrap();
    let own = fs::read_to_string(
        unpacked(&node.root)
            .path()
            .join("tenant-certs/server-ca.crt"),
    )
    .unwrap();
    let line = |text: &str| format!(" server-ca.crt: {}", STANDARD.encode(text));
    let text = String::from_utf8(node.read("certs.yaml")).unwrap();
    node.write(
        "certs.yaml",
        text.replace(&line(&own), &line(&(own.clone() + &second))),
    );
    let new = node.root.with_file_name("new").display().to_string();
    node.run(&["sa", "rotate", "begin", "--out", &new, "--yes"])
        .exits(0);
    let trust = ["sa", "rotate", "trust", "--from", &new, "--yes"];
    node.run(&trust).exits(5).says("first: rescue-kit run");
    node.run(&["run", "--yes"]).exits(0);
    node.run(&trust).exits(0);
}

#[test]
fn a_kubeconfig_with_an_unreadable_certificate_gets_the_renewed_ca_too() {
    let node = exported("kamaji", "ca-expired");
    edit_value(
        &node,
        "tenant-scheduler-kubeconfig/scheduler.conf",
        |text| text.replace("certificate-data: LS0tLS1C", "certificate-data: eHh4eHh4"),
    );
    node.run(&[
        "run",
        "--ca",
        "renew",
        "--yes",
        "--key-algorithm",
        "ecdsa-p256",
    ])
    .exits(0);
    node.run(&["verify"]).exits(0);
}

#[test]
fn an_emptied_credential_of_a_component_is_reported_and_filled_only_by_its_name() {
    let node = exported("kamaji", "expired");
    let run = ["run", "--yes", "--key-algorithm", "ecdsa-p256"];
    node.run(&run).exits(0);
    for ending in ["crt", "key"] {
        let value = format!("tenant-konnectivity-certificate/tls.{ending}");
        edit_value(&node, &value, |_| String::new());
    }
    node.run(&["verify"]).exits(3);
    node.run(&run).exits(5).says("system:masters");
    node.run(&[&run[..], &["--only", "konnectivity-server"]].concat())
        .exits(0);
    node.run(&["verify"]).exits(0);
}

/// The store does not know the tenant's name, and a certificate without its key may be that of another tenant.
#[test]
fn the_operator_names_the_user_of_the_store_if_its_key_is_lost() {
    let node = exported("kamaji", "expired");
    let own = "tenant-datastore-certificate/server";
    edit_value(&node, &format!("{own}.key"), |_| String::new());
    let desk = TempDir::new().unwrap();
    let at = desk.path().display();
    let generate = |flags: &str| {
        let line = format!("csr generate --only apiserver-etcd-client --out {at}/stick{flags}");
        node.run(&line.split(' ').collect::<Vec<_>>())
    };
    let refusal = generate("").exits(5).stderr;
    let hinted = refusal
        .split_whitespace()
        .find(|word| word.starts_with('{'));
    let template = hinted.unwrap().replace("USER", "user-of-store");
    fs::write(desk.path().join("user"), template).unwrap();
    generate(&format!(" --template apiserver-etcd-client={at}/user")).exits(0);
    let request = format!("{at}/stick/apiserver-etcd-client.csr");
    openssl(&["req", "-noout", "-subject", "-in", &request])
        .exits(0)
        .prints("user-of-store")
        .prints("system:masters");
}

#[test]
fn no_hint_sends_the_key_of_an_unused_ca_from_a_backup_into_a_secret() {
    let node = exported("cluster-api", "expired");
    let key = fs::read_to_string(unpacked(&node.root).path().join("tenant-ca/tls.key")).unwrap();
    edit_value(&node, "tenant-proxy/tls.key", |_| key.clone());
    node.run(&["inspect"]).prints("find out who changed it");
}

/// Whoever can write one Secret puts the certificate of a kubelet there, for which he has the key.
#[test]
fn a_new_name_of_the_api_server_goes_into_no_other_secret() {
    let node = exported("kamaji", "expired");
    let files = unpacked(&node.root);
    let make = "openssl req -x509 -CA tenant-ca/ca.crt -CAkey tenant-ca/ca.key -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
        -keyout key -out crt -subj /CN=system:node:w1 -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:w1";
    other("sh", &["-ec", make], files.path()).exits(0);
    for ending in ["crt", "key"] {
        let value = format!("tenant-konnectivity-certificate/tls.{ending}");
        edit_value(&node, &value, |_| {
            fs::read_to_string(files.path().join(ending)).unwrap()
        });
    }
    let only = "--only=apiserver,konnectivity-server";
    node.run(&["run", "--yes", only, "--san", "api.example.org"])
        .exits(0);
    let find = "for c in */*.crt; do openssl x509 -in $c -noout -text | grep -q api.example.org && echo $c; done; :";
    let found = other("sh", &["-c", find], unpacked(&node.root).path()).stdout;
    assert_eq!(found, "tenant-api-server-certificate/apiserver.crt\n");
}

#[test]
fn a_secret_with_countless_values_is_refused_by_its_name() {
    let node = exported("vcluster", "expired");
    let text = String::from_utf8(node.read("kubeconfig.yaml")).unwrap();
    let line = text.lines().find(|line| line.contains(" client-key: "));
    let line = line.unwrap();
    let more = (0..501).map(|number| line.replace("client-key", &format!("k{number}")));
    let lines: Vec<String> = more.chain([line.to_owned()]).collect();
    node.write("kubeconfig.yaml", text.replace(line, &lines.join("\n")));
    node.run(&["run", "--yes"])
        .exits(5)
        .says("more than 500 values, labels or annotations in Secret vc-tenant");
}

/// The guided rescue names the due certificates with `--only`, by which an operator allows new rights.
#[test]
fn the_guided_rescue_requests_no_new_rights_for_a_secret() {
    let node = exported("kamaji", "expired");
    for value in [
        "tenant-konnectivity-certificate/tls.key",
        "tenant-ca/ca.key",
    ] {
        edit_value(&node, value, |_| String::new());
    }
    let folder = node.root.with_file_name("requests");
    let words = [BINARY, "--root", node.root.to_str().unwrap()];
    let mut terminal = Terminal::start(CONSOLE, &words, &[]);
    for (question, line) in [("choice [1]", ""), ("folder [", folder.to_str().unwrap())] {
        terminal.wait_for_prompt(question, "(< back, q quit):");
        terminal.type_text(line);
        terminal.press(Key::Enter);
    }
    assert_eq!(terminal.exit(), 0);
    assert!(folder.join("apiserver.csr").exists());
    assert!(!folder.join("konnectivity-server.csr").exists());
}

/// With an SQL database as its store, Kamaji copies a certificate that is only for clients.
#[test]
fn a_login_to_the_store_needs_no_usage_of_a_server() {
    let node = exported("kamaji", "expired");
    let files = unpacked(&node.root);
    let make = "openssl req -x509 -CA etcd-certs/ca.crt -CAkey etcd-certs/ca.key -key tenant-datastore-certificate/server.key -days 300 \
        -subj /CN=postgres -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth";
    let cert = other("sh", &["-ec", make], files.path()).exits(0).stdout;
    edit_value(&node, "tenant-datastore-certificate/server.crt", |_| {
        cert.clone()
    });
    node.run(&["run", "--yes", "--key-algorithm", "ecdsa-p256"])
        .exits(0);
    node.run(&["verify"]).exits(0);
}

#[test]
fn a_ca_in_one_kubeconfig_does_not_make_the_operator_end_a_rotation() {
    let node = exported("vcluster", "expired");
    let from = node.root.with_file_name("new").display().to_string();
    let quick = "--key-algorithm=ecdsa-p256";
    node.run(&["run", "--yes", quick]).exits(0);
    node.run(&["ca", "rotate", "begin", "--out", &from, "--yes", quick])
        .exits(0);
    node.run(&["ca", "rotate", "trust", "--from", &from, "--yes"])
        .exits(0);
    let files = unpacked(&node.root);
    let read = |name: &str| fs::read(files.path().join("tenant-certs").join(name)).unwrap();
    let trusted = read("client-ca.crt");
    let more = STANDARD.encode([&trusted[..], &read("etcd-ca.crt")].concat());
    edit_value(&node, "vc-tenant/config", |text| {
        text.replace(&STANDARD.encode(&trusted), &more)
    });
    node.run(&["ca", "rotate", "sign", "--from", &from, "--yes"])
        .exits(0)
        .prints("the last phase of the rotation removes it");
}

/// vCluster keeps its CA and the key under three names each.
#[test]
fn a_rotation_after_a_lost_key_reaches_all_copies_in_the_secret() {
    let node = exported("vcluster", "expired");
    let from = node.root.with_file_name("new").display().to_string();
    let quick = "--key-algorithm=ecdsa-p256";
    node.run(&["run", "--yes", quick]).exits(0);
    node.remove("kubeconfig.yaml");
    let lose = ["-Ei", "/ (server-)?ca.key: /d", "certs.yaml"];
    other("sed", &lose, &node.root).exits(0);
    node.run(&[
        "ca", "rotate", "begin", "ca", "--out", &from, "--yes", quick,
    ])
    .exits(0);
    for phase in [&["trust", "--key-is-lost"][..], &["sign"], &["drop"]] {
        node.run(&[&["ca", "rotate"], phase, &["--from", &from, "--yes"]].concat())
            .exits(0);
    }
    let compare = r#"for name in ca client-ca server-ca; do
            cmp "$0/ca.crt" tenant-certs/$name.crt
            [ "$(openssl pkey -pubout -in "$0/ca.key")" = "$(openssl pkey -pubout -in tenant-certs/$name.key)" ]
        done"#;
    other("sh", &["-ec", compare, &from], unpacked(&node.root).path()).exits(0);
}

#[test]
fn a_lost_ca_is_not_taken_from_the_secret_of_a_component() {
    let node = exported("kamaji", "expired");
    edit_value(
        &node,
        "tenant-scheduler-kubeconfig/scheduler.conf",
        |text| {
            text.replace("client-certificate-data", "token")
                .replace("client-key-data", "as")
        },
    );
    let lose = ["-i", "0,/ ca.crt: /{//d}", "secrets.yaml"];
    other("sed", &lose, &node.root).exits(0);
    let findings = node.json(&["inspect"])["findings"].to_string();
    assert!(findings.contains("RK0103"), "{findings}");
    assert!(!findings.contains("take it out of"), "{findings}");
}

/// Kamaji has no rotation whose last phase would remove it.
#[test]
fn a_run_takes_a_second_ca_out_of_a_kubeconfig_of_kamaji() {
    let node = exported("kamaji", "expired");
    let run = ["run", "--yes", "--key-algorithm", "ecdsa-p256"];
    node.run(&run).exits(0);
    let files = unpacked(&node.root);
    let read = |name: &str| fs::read(files.path().join(name)).unwrap();
    let own = read("tenant-ca/ca.crt");
    let more = STANDARD.encode([&own[..], &read("etcd-certs/ca.crt")].concat());
    let value = "tenant-scheduler-kubeconfig/scheduler.conf";
    edit_value(&node, value, |text| {
        text.replace(&STANDARD.encode(&own), &more)
    });
    node.run(&["inspect"]).prints("too, which is not");
    node.run(&run).exits(0);
    assert!(fs::read(unpacked(&node.root).path().join(value)).unwrap() == read(value));
}

#[test]
fn a_certificate_that_no_ca_signed_says_nothing_about_the_clock() {
    let node = exported("kamaji", "expired");
    let files = unpacked(&node.root);
    let make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout k -out ca -subj /CN=his; \
        openssl req -new -key k -subj /CN=his -out r; touch index; echo 01 >serial; \
        printf '[ca]\\ndefault_ca=c\\n[c]\\ndatabase=index\\nserial=serial\\npolicy=p\\n[p]\\nCN=supplied\\n' >cnf; \
        openssl ca -batch -notext -config cnf -cert ca -keyfile k -in r -outdir . -md sha256 -startdate 490101000000Z -enddate 490201000000Z";
    let cert = other("sh", &["-ec", make], files.path()).exits(0).stdout;
    let value = "tenant-api-server-certificate/apiserver.crt";
    edit_value(&node, value, |_| cert.clone());
    node.run(&["run", "--yes", "--key-algorithm", "ecdsa-p256"])
        .exits(0);
}

#[test]
fn a_secret_named_etc_does_not_say_which_machine_this_is() {
    let node = exported("kamaji", "expired");
    let made = node.json(&["backup", "create"]);
    let value = STANDARD.encode("0".repeat(32));
    let secret = format!(
        "apiVersion: v1\nkind: Secret\nmetadata:\n  name: etc\ndata:\n  machine-id: {value}\n"
    );
    node.write("etc.yaml", secret);
    let backup = made["backup"]["path"].as_str().unwrap();
    node.run(&["backup", "restore", backup, "--yes"]).exits(0);
}

#[test]
fn the_secret_of_one_ca_does_not_make_another_sign_in_its_place() {
    let node = exported("kamaji", "expired");
    let ca = fs::read_to_string(unpacked(&node.root).path().join("tenant-ca/ca.crt")).unwrap();
    let own = "tenant-front-proxy-ca-certificate/front-proxy-ca";
    edit_value(&node, &format!("{own}.crt"), |_| ca.clone());
    let text = String::from_utf8(node.read("secrets.yaml")).unwrap();
    node.write(
        "secrets.yaml",
        text.replace(" front-proxy-ca.key: ", " other: "),
    );
    node.run(&["run", "--yes", "--only", "front-proxy-client"])
        .exits(5);
}

#[test]
fn the_secret_for_tokens_keeps_no_key_of_another_from_being_replaced() {
    let node = exported("kamaji", "expired");
    let value = "tenant-api-server-certificate/apiserver.key";
    let key = || fs::read_to_string(unpacked(&node.root).path().join(value)).unwrap();
    let before = key();
    let words = ["pkey", "-pubout", "-in", value];
    let public = other("openssl", &words, unpacked(&node.root).path())
        .exits(0)
        .stdout;
    edit_value(&node, "tenant-sa-certificate/sa.key", |_| before.clone());
    edit_value(&node, "tenant-sa-certificate/sa.pub", |_| public.clone());
    node.run(&["run", "--yes", "--only", "apiserver"]).exits(0);
    assert!(key() != before);
}

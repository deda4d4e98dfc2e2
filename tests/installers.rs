//! Nodes that kubespray, `KubeKey`, k3s and others made: which layout they have, and how their certificates are renewed.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::cases;
use crate::harness::{Node, other};

const ETCD: &str = "/etc/ssl/etcd/ssl";

/// kubespray's control plane, expired, without the files that a shell script deletes.
fn kubespray(script: &str) -> Node {
    let node = Node::real("kubespray", "expired");
    other("sh", &["-euc", script], &node.root).exits(0);
    node
}

/// A control plane without etcd. kubespray links the paths of other nodes' certificates to its own.
fn without_etcd() -> Node {
    kubespray(
        "rm etc/etcd.env etc/systemd/system/etcd.service; cd etc/ssl/etcd/ssl
         rm ca-key.pem member-* admin-* node-cp1* node-cp3*
         for end in .pem -key.pem; do ln -s /etc/ssl/etcd/ssl/node-cp2$end node-cp1$end; done",
    )
}

/// A node of `tests/lab/other-nodes`, whose leaves expire in ten days.
fn made(kind: &str) -> Node {
    let dir = TempDir::new().unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/other-nodes");
    other(script, &[kind, "."], dir.path()).exits(0);
    Node::copy_of(dir.path())
}

fn detected(node: &Node) -> String {
    let said = node.json(&["profile", "detect"]);
    said["detected"].as_str().unwrap_or_default().to_owned()
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

#[test]
fn every_installer_is_detected() {
    assert_eq!(detected(&kubespray(":")), "kubespray");
    assert_eq!(detected(&without_etcd()), "kubespray");
    let kubekey = "rm etc/kubernetes/pki && mv etc/kubernetes/ssl etc/kubernetes/pki
        cd etc/kubernetes && sed -i s,/etc/kubernetes/ssl,/etc/kubernetes/pki, manifests/* kubelet-config.yaml";
    let node = kubespray(kubekey);
    assert_eq!(detected(&node), "kubespray");
    node.run(&["run", "--yes"]).exits(0);
    let alone =
        kubespray("rm -r etc/kubernetes var/lib/kubelet etc/systemd/system/kubelet.service");
    assert_eq!(detected(&alone), "etcd");
    for kind in ["kubeasz", "hard-way", "k3s"] {
        assert_eq!(detected(&made(kind)), kind);
    }
}

#[test]
fn a_node_with_etcd_alone_renews_its_own_certificates_and_keeps_the_copies_of_others() {
    let node = kubespray("rm -r etc/kubernetes var/lib/kubelet etc/systemd/system/kubelet.service");
    let before = node.snapshot();
    let said = node.json(&["run", "--yes"]);
    assert_eq!(said["changed"], true, "{said:#}");
    for name in ["member-cp2", "admin-cp2"] {
        let (ca, cert, key) = ("ca.pem", format!("{name}.pem"), format!("{name}-key.pem"));
        let at = |file: &str| text(&node.path(ETCD).join(file));
        for usage in ["server", "client"] {
            let words = [
                "verify",
                "-ca",
                &at(ca),
                "-cert",
                &at(&cert),
                "-key",
                &at(&key),
                "-usage",
                usage,
            ];
            cases::judge(&words).exits(0);
        }
    }
    let after = node.snapshot();
    let is_changed =
        |path: &&String| path.starts_with("etc/") && before.get(*path) != after.get(*path);
    let changed: Vec<&String> = after.keys().filter(is_changed).collect();
    assert!(
        changed
            .iter()
            .all(|path| path.contains("-cp2") || path.ends_with("ssl")),
        "{changed:?}"
    );
    let owner =
        "stat -c %u:%g:%a etc/ssl/etcd/ssl/member-cp2.pem etc/ssl/etcd/ssl/member-cp2-key.pem";
    let kept = other("sh", &["-euc", owner], &node.root).exits(0).stdout;
    assert_eq!(kept, "998:0:640\n998:0:640\n");
    assert_eq!(node.json(&["run", "--yes"])["changed"], false);
    node.run(&["verify"]).exits(0);
    node.run(&["rollback", "--yes"]).exits(0);
    assert_eq!(node.snapshot(), before);
}

/// The key of etcd's CA is on the members of etcd only.
#[test]
fn an_api_server_gets_its_client_certificate_for_etcd_by_request() {
    let member = text(&cases::tree("kubespray", "expired").join(&ETCD[1..]));
    let outside = text(&cases::tree("external-etcd", "fresh").join("../offline"));
    for (layout, node, cert, key) in [
        (
            "kubespray",
            without_etcd(),
            format!("{member}/ca.pem"),
            format!("{member}/ca-key.pem"),
        ),
        (
            "kubeadm-external-etcd",
            Node::real("external-etcd", "expired"),
            format!("{outside}/etcd-ca.crt"),
            format!("{outside}/etcd-ca.key"),
        ),
    ] {
        node.run(&["run", "--yes"])
            .exits(5)
            .says("has its key elsewhere, so it cannot sign apiserver-etcd-client");
        let stick = text(&node.root.with_file_name("stick"));
        let words = [
            "csr",
            "generate",
            "--only",
            "apiserver-etcd-client",
            "--out",
            &stick,
        ];
        node.run(&words).exits(0);
        let sign = ["csr", "sign", &stick, "--profile", layout];
        let words = [&sign[..], &["--ca-cert", &cert, "--ca-key", &key]].concat();
        node.run(&words).exits(0).prints("1 signed");
        let words = ["csr", "install", &stick, "--with-due", "--yes"];
        node.run(&words).exits(0);
        let judged = cases::judge(&["tree", &text(&node.root)]);
        let bad: Vec<&str> = judged
            .stdout
            .lines()
            .filter(|line| line.starts_with("bad"))
            .collect();
        assert!(
            bad.iter()
                .all(|line| line.starts_with("bad kubelet-serving")),
            "{bad:?}"
        );
        assert_eq!(node.json(&["run", "--yes"])["changed"], false);
    }
}

#[test]
fn the_directory_of_k3s_adds_no_line_to_the_instructions() {
    let node = made("k3s");
    let odd = "/var/lib/rancher/x\n        sh check";
    fs::create_dir_all(node.path(odd)).unwrap();
    let (from, to) = (
        text(&node.path("/var/lib/rancher/k3s/server")),
        text(&node.path(odd)),
    );
    other("cp", &["-a", &from, &to], Path::new("/")).exits(0);
    fs::create_dir_all(node.path("/etc/rancher/k3s")).unwrap();
    fs::write(
        node.path("/etc/rancher/k3s/config.yaml"),
        format!("data-dir: {odd:?}\n"),
    )
    .unwrap();
    let out = text(&node.root.with_file_name("new"));
    let said = node
        .run(&["ca", "stage", "--out", &out])
        .exits(0)
        .prints("sh check")
        .stdout;
    assert!(
        !said.lines().any(|line| line.trim().starts_with("sh check")),
        "{said}"
    );
}

#[test]
fn a_changed_root_of_a_copied_k3s_is_not_renewed() {
    let node = made("k3s");
    let forge = "openssl x509 -in client-ca.crt -outform der | sed 's/client-ca/client-cb/g' >der; openssl x509 -inform der -in der >client-ca.crt";
    other(
        "sh",
        &["-ec", forge],
        &node.path("/var/lib/rancher/k3s/server/tls"),
    )
    .exits(0);
    let out = text(&node.root.with_file_name("new"));
    node.run(&["ca", "stage", "--out", &out])
        .exits(5)
        .says("no valid signature of its own key");
}

#[test]
fn k3s_renews_its_certificates_itself_and_takes_cas_from_a_directory() {
    let node = made("k3s");
    let said = node.json(&["inspect"]);
    let rows = said["certificates"].as_array().unwrap();
    assert_eq!(rows.len(), 23, "{said:#}");
    let later = "2027-02-01T00:00:00Z";
    node.run(&["--now", later, "run", "--yes"])
        .exits(5)
        .says("k3s renews its certificates itself, when it starts")
        .says("systemctl restart k3s");
    node.run(&["run", "--ca", "renew", "--all", "--yes"])
        .exits(0)
        .prints("nothing to do");
    let out = text(&node.root.with_file_name("new"));
    node.run(&["ca", "stage", "--out", &out])
        .exits(0)
        .prints(&format!("k3s certificate rotate-ca --path {out}\n"));
    let tls = text(&node.path("/var/lib/rancher/k3s/server/tls"));
    for (ca, leaf) in [
        ("client-ca", "client-admin"),
        ("server-ca", "serving-kube-apiserver"),
        ("request-header-ca", "client-auth-proxy"),
        ("etcd/server-ca", "etcd/client"),
        ("etcd/peer-ca", "etcd/peer-server-client"),
    ] {
        let (new, key) = (format!("{out}/tls/{ca}.crt"), format!("{out}/tls/{ca}.key"));
        let (old, leaf) = (format!("{tls}/{ca}.crt"), format!("{tls}/{leaf}.crt"));
        // The server verifies the new CA with the old one, and Kubernetes the old leaves with the new one.
        cases::judge(&[
            "verify", "-ca", &old, "-cert", &new, "-key", &key, "-usage", "any",
        ])
        .exits(0);
        cases::judge(&["verify", "-ca", &new, "-cert", &leaf, "-usage", "any"]).exits(0);
        assert_eq!(
            fs::read_to_string(&new).unwrap().matches("BEGIN").count(),
            2
        );
    }
    // What is there is only checked. Another user could have put it there.
    let theirs = format!("{out}/tls/etcd");
    std::os::unix::fs::chown(&theirs, Some(1000), Some(1000)).unwrap();
    node.run(&["ca", "stage", "--out", &out])
        .exits(5)
        .says("can be changed by user 1000");
    std::os::unix::fs::chown(&theirs, Some(0), Some(0)).unwrap();
    // He could also add a key for tokens, which the server takes.
    let chmod = |mode| other("chmod", &[mode, &format!("{out}/tls")], &node.root).exits(0);
    chmod("1777");
    node.run(&["ca", "stage", "--out", &out])
        .exits(5)
        .says("can be changed by");
    let planted = format!("{out}/tls/service.key");
    fs::write(&planted, "").unwrap();
    std::os::unix::fs::chown(&planted, Some(1000), None).unwrap();
    chmod("700");
    node.run(&["ca", "stage", "--out", &out])
        .exits(5)
        .says("service.key can be changed by user 1000");
    fs::remove_file(&planted).unwrap();
    fs::create_dir(format!("{out}/cred")).unwrap();
    fs::write(format!("{out}/cred/passwd"), "").unwrap();
    node.run(&["ca", "stage", "--out", &out])
        .exits(5)
        .says("cred/passwd");
    node.run(&["ca", "stage", "--out", &out, "--without-digest"])
        .exits(0)
        .prints("cred/passwd");
    let broken = format!("{out}/tls/server-ca.key");
    fs::copy(format!("{out}/tls/client-ca.key"), &broken).unwrap();
    node.run(&["ca", "stage", "--out", &out])
        .exits(5)
        .says("server-ca.crt does not match the key beside it");
}

#[test]
fn a_copied_directory_leads_no_staged_key_away_and_brings_no_hidden_one() {
    let node = made("k3s");
    let beside = node.root.parent().unwrap();
    let prepare = "mkdir -p stick linked hiding/tls/.rescue-kit.new; ln -s ../stick linked/tls
        cd hiding/tls/.rescue-kit.new; touch service.key; echo service.key >.list";
    other("sh", &["-ec", prepare], beside).exits(0);
    for out in ["linked", "hiding"] {
        node.run(&["ca", "stage", "--out", &text(&beside.join(out))])
            .exits(5);
    }
    let shown = other("ls", &["stick", "hiding/tls"], beside)
        .exits(0)
        .stdout;
    assert_eq!(shown, "hiding/tls:\n\nstick:\n");

    let prepare = "mkdir -p other/tls/.rescue-kit.new; cd other/tls/.rescue-kit.new
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=his -keyout client-ca.key -out his
        cat his his >client-ca.crt; printf 'client-ca.crt\nclient-ca.key' >.list";
    other("sh", &["-ec", prepare], beside).exits(0);
    let words = ["ca", "stage", "--out", &text(&beside.join("other"))];
    for _ in 0..2 {
        node.run(&words).exits(5).says(".rescue-kit.new exists");
    }
}

/// The server trusts every certificate of a CA's file, and signs tokens with a `service.key` beside it.
#[test]
fn a_staging_names_all_that_the_server_would_take_and_refuses_a_leaf() {
    let node = made("k3s");
    let out = node.root.with_file_name("new");
    let words = ["ca", "stage", "--out", &text(&out)];
    assert_eq!(node.run(&words).exits(0).stderr, "");
    let make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=his";
    let change = |script: String| other("sh", &["-ec", &script], &out.join("tls")).exits(0);
    change(format!("{make} -keyout service.key >>client-ca.crt"));
    let words = [&words[..], &["--without-digest"]].concat();
    node.run(&words)
        .exits(0)
        .prints("also trusts CN=his")
        .prints("tls/service.key")
        .says("warning: 2 of these files");
    // Another CA under the name of the node's, and files that would scroll it away.
    change(format!(
        "{make} -keyout client-ca.key | cat - server-ca.crt >client-ca.crt; touch $(seq 40)"
    ));
    let said = node.run(&words).exits(0).says("42 of these files").stdout;
    let end: Vec<&str> = said.lines().rev().take(20).collect();
    assert!(
        end.iter().any(|line| line.contains("has another key (")),
        "{said}"
    );
    change(format!(
        "{make} -addext basicConstraints=CA:FALSE -keyout server-ca.key | cat - client-ca.crt >server-ca.crt"
    ));
    node.run(&words).exits(5).says("is not marked as a CA");
}

#[test]
fn a_staging_takes_another_ca_or_key_only_with_the_digest_of_its_original() {
    let make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=his";
    for (script, file) in [
        (
            format!("{make} -keyout client-ca.key | cat - server-ca.crt >client-ca.crt"),
            "client-ca.crt",
        ),
        (
            format!("{make} -keyout /dev/null >>client-ca.crt"),
            "client-ca.crt",
        ),
        (
            format!("{make} -keyout service.key >/dev/null"),
            "service.key",
        ),
    ] {
        let node = made("k3s");
        let out = node.root.with_file_name("new");
        let stage =
            |more: &[&str]| node.run(&[&["ca", "stage", "--out", &text(&out)], more].concat());
        stage(&[]).exits(0);
        let script = format!("{script}; sha256sum {file}");
        let sum = other("sh", &["-ec", &script], &out.join("tls"))
            .exits(0)
            .stdout;
        let refused = stage(&[]).exits(5).says(file).says("--sha256 tls/NAME=");
        assert!(refused.stdout.is_empty() && !refused.stderr.contains(&sum[..16]));
        let of = |file: &str, sum: &str| stage(&["--sha256", &format!("tls/{file}={sum:.64}")]);
        for (file, sum) in [(file, &"0".repeat(64)), ("server-ca.crt", &sum)] {
            of(file, sum)
                .exits(5)
                .says("does not have the given digest");
        }
        let taken = of(file, &sum).exits(0);
        assert_eq!(taken.prints("rotate-ca --path").stderr, "");
    }
}

#[test]
fn a_staging_adds_the_nodes_key_and_refuses_a_ca_that_renews_nothing_or_is_forged() {
    let node = made("k3s");
    let out = node.root.with_file_name("new");
    let words = ["ca", "stage", "--out", &text(&out)];
    let change = |script: &str| other("sh", &["-ec", script], &out.join("tls")).exits(0);
    node.run(&words).exits(0);
    change("mv client-ca.key ../../kept.key");
    node.run(&words).exits(0);
    change("cmp client-ca.key ../../kept.key; [ $(stat -c %a client-ca.key) = 600 ]");
    // The last bytes are those of the signature.
    change(
        "sed '1,/-END/d' client-ca.crt >../../old.crt
        { openssl x509 -in client-ca.crt -outform DER | head -c -4; printf fake; } | openssl x509 -inform DER -out ../../forged.crt
        cat ../../forged.crt ../../old.crt >client-ca.crt",
    );
    node.run(&words).exits(5).says("did not make: 1");
    change("cat ../../old.crt ../../old.crt >client-ca.crt");
    node.run(&words).exits(5).says("did not make: 1");
    let kept = node.run(&[&words[..], &["--without-digest"]].concat());
    kept.exits(0).prints("ends no later than the present CA");
}

#[test]
fn a_staging_that_fails_half_way_says_how_to_end_it() {
    let node = made("k3s");
    let out = node.root.with_file_name("rotation");
    let taken = out.join("tls/etcd");
    fs::create_dir_all(out.join("tls")).unwrap();
    fs::write(&taken, "").unwrap();
    let words = ["ca", "stage", "--out", out.to_str().unwrap()];
    node.run(&words)
        .exits(7)
        .says("only some of the new CAs were written")
        .says("hint: correct the cause, then repeat the command");
    fs::remove_file(&taken).unwrap();
    node.run(&words).exits(0);
}

/// Runs a script in the directory of etcd's certificates, as the account that owns it.
fn as_etcd(node: &Node, script: &str) {
    let words = [
        "--reuid=998",
        "--regid=998",
        "--clear-groups",
        "sh",
        "-euc",
        script,
    ];
    other("setpriv", &words, &node.path(ETCD)).exits(0);
}

const ESCAPES: &str =
    "a link of another user, or in his directory, that leads out of his directories";

#[test]
fn a_link_of_etcds_account_leads_no_run_to_other_files() {
    for link in [
        "ln -sf /etc/shadow member-cp2-key.pem",
        "ln -sf ../../../shadow member-cp2-key.pem",
        "ln -s /etc up; ln -sf up/shadow member-cp2-key.pem",
        "ln -sf /etc/kubernetes/ssl/ca.crt ca.pem; ln -sf /etc/kubernetes/ssl/ca.key ca-key.pem",
    ] {
        let node = kubespray("echo kept >etc/shadow");
        as_etcd(&node, link);
        crate::means::refused(&node, &["run", "--yes"], 5, ESCAPES);
    }
    let node = kubespray(":");
    as_etcd(
        &node,
        "mv member-cp2-key.pem ../key; ln -s /etc/ssl/etcd/key member-cp2-key.pem",
    );
    node.run(&["run", "--yes"]).exits(0);
}

#[test]
fn a_link_of_etcds_account_leads_no_backup_restore_or_rollback_to_other_files() {
    let node = kubespray("mkdir etc/closed; echo kept >etc/closed/file");
    as_etcd(
        &node,
        "mkdir own; echo his >own/file; ln -s /etc/closed other",
    );
    node.run(&["run", "--yes"]).exits(0);
    let run = node.newest_run();
    let listed = other("tar", &["-tf", "backup.tar.gz"], &run).exits(0);
    assert!(!listed.prints("own/file").stdout.contains("other/file"));
    as_etcd(
        &node,
        "rm -r own; ln -s /etc/closed own; ln -sf /etc/closed/file member-cp2.pem",
    );
    let (backup, name) = (
        text(&run.join("backup.tar.gz")),
        run.file_name().unwrap().to_str().unwrap(),
    );
    for words in [
        ["backup", "restore", &backup, "--yes"],
        ["rollback", name, "--overwrite", "--yes"],
    ] {
        node.run(&words).exits(5).says(ESCAPES);
        assert_eq!(node.read("/etc/closed/file"), b"kept\n", "{words:?}");
    }
    as_etcd(&node, "rm own member-cp2.pem");
    node.run(&["backup", "restore", &backup, "--yes"]).exits(0);
}

#[test]
fn etcds_ca_signs_the_certificate_for_its_peers() {
    let node = kubespray(
        "rm -r etc/kubernetes var/lib/kubelet etc/systemd/system/kubelet.service
        sed -i /^ETCD_PEER_.*FILE/s/member-cp2/peer/ etc/etcd.env",
    );
    let stick = text(&node.root.with_file_name("stick"));
    node.run(&["csr", "generate", "--only", "etcd-peer", "--out", &stick])
        .exits(0);
    let ssl = text(&node.path(ETCD));
    let manifest = fs::read(Path::new(&stick).join("manifest.json")).unwrap();
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).unwrap();
    let name = manifest["node"]["name"].as_str().unwrap();
    let sign = format!(
        "csr sign {stick} --profile etcd --node {name} --allow-name * --ca-cert {ssl}/ca.pem --ca-key {ssl}/ca-key.pem"
    );
    node.run(&sign.split(' ').collect::<Vec<_>>())
        .exits(0)
        .prints("1 signed");
}

#[test]
fn a_link_of_etcds_account_changes_no_other_certificate_and_blocks_no_backup() {
    let node = Node::real("kubespray", "fresh");
    as_etcd(
        &node,
        r"ln -sf /etc/kubernetes/ssl/apiserver.crt admin-cp2.pem; ln -s $(printf '\376') odd",
    );
    let before = node.snapshot();
    node.run(&["run", "--yes", "--skip", "etcd-healthcheck-client"])
        .prints("nothing to do");
    assert_eq!(node.snapshot(), before);
    node.run(&["backup", "create"])
        .exits(0)
        .prints("odd: is a link that another account can change");
}

/// He could move it away in that moment, and root's links are followed anywhere.
#[test]
fn a_restored_link_of_etcds_account_is_never_roots() {
    let node = Node::real("kubespray", "fresh");
    as_etcd(&node, "ln -s /etc up");
    // A backup has only the links of root and of the owner of this directory.
    std::os::unix::fs::chown(node.path("/etc/kubernetes"), Some(998), None).unwrap();
    let made = node.json(&["backup", "create"]);
    as_etcd(&node, "rm up");
    let (root, backup) = (text(&node.root), made["backup"]["path"].as_str().unwrap());
    let skip_chown = ["-f", "-o", "/dev/null", "-e", "inject=fchownat:retval=0"];
    let restore = [
        crate::harness::BINARY,
        "--root",
        &root,
        "backup",
        "restore",
        backup,
        "--yes",
    ];
    other("strace", &[&skip_chown[..], &restore].concat(), &node.root).exits(0);
    assert_eq!(
        other("stat", &["-c", "%u", "up"], &node.path(ETCD)).stdout,
        "998\n"
    );
}

#[test]
fn etcds_account_chooses_neither_its_ca_nor_its_names() {
    let prepared = |script: &str| {
        let node = Node::real("p256", "fresh");
        other(
            "sh",
            &["-ec", script],
            &node.path("/etc/kubernetes/pki/etcd"),
        )
        .exits(0);
        node
    };
    for (script, code) in [
        (
            "cat ../ca.crt >ca.crt; rm ca.key; cat ../apiserver.crt >server.crt",
            "RK0104",
        ),
        (": >ca.key; rm server.key", "RK0105"),
    ] {
        let node = prepared(&format!("{script}; chown -R 998 ."));
        let ran = node
            .run(&["run", "--yes"])
            .exits(5)
            .says(code)
            .says("csr generate");
        let said = ran.stderr + &node.run(&["inspect"]).stdout;
        assert!(
            !said.contains("put the") && !said.contains("restore the key"),
            "{said}"
        );
    }
    let node = prepared(
        "openssl x509 -in ca.crt -badsig -out forged; mv forged ca.crt; chown 998 . ca.crt",
    );
    crate::means::refused(
        &node,
        &["ca", "renew", "etcd-ca", "--yes"],
        5,
        "has no valid signature",
    );
    for rights in [
        "chgrp 998 server.*; chmod 660 server.*",
        "chown -R 997 ../..; chgrp 998 server.*; chmod 660 server.*",
        "chown 998 . server.*",
    ] {
        let node = prepared(&format!("cat ../apiserver.crt >server.crt; {rights}"));
        node.run(&["plan"])
            .prints("loses names that somebody else")
            .prints("kubernetes.default");
        node.run(&["run", "--yes"]).exits(0);
        let cert = crate::means::x509(
            &node.path("/etc/kubernetes/pki/etcd/server.crt"),
            &["-text"],
        );
        assert!(!cert.contains("DNS:kubernetes"), "{rights}: {cert}");
    }
}

#[test]
fn a_restored_directory_has_its_owner_and_mode() {
    let node = Node::real("kubespray", "fresh");
    let owners = || other("stat", &["-c", "%u:%g:%a", ".", ".."], &node.path(ETCD)).stdout;
    let before = owners();
    let made = node.json(&["backup", "create"]);
    fs::remove_dir_all(node.path("/etc/ssl/etcd")).unwrap();
    let backup = made["backup"]["path"].as_str().unwrap();
    node.run(&[
        "backup",
        "restore",
        backup,
        "--profile",
        "kubespray",
        "--yes",
    ])
    .exits(0);
    assert_eq!(owners(), before);
}

#[test]
fn a_restore_does_not_write_where_a_link_of_etcds_account_leads_later() {
    let node = kubespray("mkdir -m 1777 -p tmp; mkdir etc/closed; echo kept >etc/closed/file");
    as_etcd(
        &node,
        "mkdir -p a/b etc/closed; echo his >etc/closed/file
        ln -s /etc/ssl/etcd/ssl/a/b ../../../../tmp/a; ln -s /tmp/a/../../etc/closed z",
    );
    let made = node.json(&["backup", "create"]);
    as_etcd(&node, "rm ../../../../tmp/a; mkdir ../../../../tmp/a");
    let backup = made["backup"]["path"].as_str().unwrap();
    node.run(&["backup", "restore", backup, "--yes"]).exits(0);
    assert_eq!(node.read("/etc/closed/file"), b"kept\n");
}

#[test]
fn a_rotation_of_etcds_ca_changes_no_file_whose_certificate_its_account_has_copied() {
    let node = Node::real("kubespray", "fresh");
    let new = text(&node.root.with_file_name("new"));
    node.run(&["ca", "rotate", "begin", "etcd-ca", "--out", &new, "--yes"])
        .exits(0);
    let turn = |phase| node.run(&["ca", "rotate", phase, "--from", &new, "--yes"]);
    turn("trust").exits(0);
    turn("sign").exits(0);
    let key = other("stat", &["-c", "%u:%a", "ca-key.pem"], &node.path(ETCD));
    assert_eq!(
        key.stdout, "0:600\n",
        "he could have put his own file there"
    );
    let file = "/etc/kubernetes/ssl/apiserver-kubelet-client.crt";
    as_etcd(
        &node,
        &format!(
            "(cat ../../../..{file}; openssl x509 -in ca.pem) >both; mv both ca.pem; rm -f ca-key.pem"
        ),
    );
    let before = node.read(file);
    turn("drop");
    assert_eq!(node.read(file), before);
}

#[test]
fn a_link_of_etcds_account_does_not_lead_the_signer_to_the_clusters_ca() {
    let node = kubespray(":");
    let (stick, ssl) = (
        text(&node.root.with_file_name("stick")),
        text(&node.path(ETCD)),
    );
    node.run(&["csr", "generate", "--only", "admin.conf", "--out", &stick])
        .exits(0);
    as_etcd(
        &node,
        "cat ../../../kubernetes/ssl/ca.crt >ca.pem; ln -sf ../../../kubernetes/ssl/ca.key ca-key.pem",
    );
    let sign = format!(
        "csr sign {stick} --profile kubespray --ca-cert {ssl}/ca.pem --ca-key {ssl}/ca-key.pem"
    );
    for sign in [&sign, &sign.replace(" /", " /proc/../")] {
        node.run(&sign.split(' ').collect::<Vec<_>>())
            .exits(5)
            .says(ESCAPES);
    }
}

#[test]
fn a_ca_that_flags_name_by_two_paths_is_renewed() {
    let node = kubespray(
        "cd etc/kubernetes; sed -i s,ssl/ca.crt,pki/ca.crt, kubelet-config.yaml; grep -q pki/ca.crt kubelet-config.yaml",
    );
    node.run(&["ca", "renew", "ca", "--yes"]).exits(0);
}

#[test]
fn etcd_and_an_api_server_with_a_copy_of_its_ca_are_rotated_together() {
    let node = kubespray(
        "cp etc/ssl/etcd/ssl/ca.pem etc/kubernetes/ssl/etcd.crt
        sed -i s,/etc/ssl/etcd/ssl/ca.pem,/etc/kubernetes/ssl/etcd.crt, etc/kubernetes/manifests/*",
    );
    node.run(&["run", "--yes"]).exits(0);
    let new = text(&node.root.with_file_name("new"));
    node.run(&["ca", "rotate", "begin", "etcd-ca", "--out", &new, "--yes"])
        .exits(0);
    for phase in ["trust", "sign", "drop"] {
        node.run(&["ca", "rotate", phase, "--from", &new, "--yes"])
            .exits(0);
        assert_eq!(
            node.read("/etc/kubernetes/ssl/etcd.crt"),
            node.read(&format!("{ETCD}/ca.pem")),
            "{phase}"
        );
    }
}

//! Faults other than expiry that a rescue repairs.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::cases;
use crate::harness::{BINARY, Node, other, run};
use crate::means::{assert_judged, assert_same, new_key, openssl, x509};

const PKI: &str = "/etc/kubernetes/pki";

/// Asserts that a run repairs the node, that a second run does nothing, and that a rollback restores the files.
#[track_caller]
fn is_mended(node: &Node, said: &str) {
    let before = node.snapshot();
    node.run(&["inspect"]).exits(3);
    node.run(&["run", "--yes"]).exits(0).prints(said);
    node.run(&["verify"]).exits(0);
    assert_judged(node);
    node.run(&["run", "--yes"]).exits(0).prints("nothing to do");
    node.run(&["rollback", "--yes"]).exits(0);
    assert_same(&before, &node.snapshot());
}

#[test]
fn a_missing_certificate_is_reissued_with_all_its_names() {
    for case in ["rsa", "p256", "long-name"] {
        let node = Node::real(case, "fresh");
        let cert = node.path(&format!("{PKI}/etcd/server.crt"));
        let list = |text: String| -> Vec<String> {
            let names = text.lines().last().unwrap_or_default().trim().to_owned();
            let mut names: Vec<String> = names.split(", ").map(str::to_owned).collect();
            names.sort();
            names
        };
        let look = || list(x509(&cert, &["-ext", "subjectAltName"]));
        let old = look();
        node.remove(&format!("{PKI}/etcd/server.crt"));
        node.run(&["run", "--yes"]).exits(0);
        assert_eq!(look(), old, "{case}");
    }
}

#[test]
fn a_kubeconfig_that_trusts_another_ca_is_corrected() {
    let node = Node::real("p256", "fresh");
    let other = Node::real("masters", "fresh");
    let ca = |node: &Node| {
        let text = String::from_utf8(node.read("/etc/kubernetes/scheduler.conf")).unwrap();
        let line = text
            .lines()
            .find(|line| line.contains("certificate-authority-data"))
            .unwrap();
        line.to_owned()
    };
    let text = String::from_utf8(node.read("/etc/kubernetes/scheduler.conf")).unwrap();
    let old = node.read("/etc/kubernetes/scheduler.conf");
    node.write(
        "/etc/kubernetes/scheduler.conf",
        text.replace(&ca(&node), &ca(&other)),
    );
    node.run(&["inspect"]).exits(3).prints(
        "scheduler.conf (/etc/kubernetes/scheduler.conf) trusts another CA than this node's",
    );
    let before = node.snapshot();
    node.run(&["run", "--yes"])
        .exits(0)
        .prints("issued 0 certificates, replaced 1 places");
    assert_eq!(node.read("/etc/kubernetes/scheduler.conf"), old);
    node.run(&["rollback", "--yes"]).exits(0);
    assert_same(&before, &node.snapshot());
}

/// Whoever has the key of the second CA can pose as the API server.
#[test]
fn a_second_ca_in_a_kubeconfig_is_named_and_taken_out() {
    let node = Node::real("p256", "fresh");
    let conf = "/etc/kubernetes/admin.conf";
    let own = String::from_utf8(node.read(conf)).unwrap();
    let ca = cases::pem(&node.root, conf, "certificate-authority-data");
    let other = Node::real("masters", "fresh").read(&format!("{PKI}/ca.crt"));
    let both = STANDARD.encode([&ca[..], &other].concat());
    node.write(conf, own.replace(&STANDARD.encode(ca), &both));
    let said = "admin.conf (/etc/kubernetes/admin.conf) trusts CN=kubernetes (sha256 ";
    let hint = "unless that CA replaces the present one just now: rescue-kit ca rotate drop";
    node.run(&["inspect"]).exits(3).prints(said).prints(hint);
    node.run(&["verify"]).exits(0).prints(said);
    node.run(&["ca", "rotate", "drop", "--yes"]).exits(0);
    assert_eq!(node.read(conf), own.as_bytes());
    node.run(&["verify"])
        .exits(0)
        .prints("these files are in order");
}

/// The operator brings the CA's key for the rescue. Whoever made the tree could otherwise find it there afterwards.
#[test]
fn the_key_of_a_ca_gets_into_no_other_file() {
    for key in ["new", "reuse"] {
        let node = Node::real("p256", "expired");
        let current = node.path("/var/lib/kubelet/pki/kubelet-client-current.pem");
        fs::remove_file(&current).unwrap();
        symlink(format!("{PKI}/ca.key"), &current).unwrap();
        node.run(&["run", "--yes", "--key", key]).exits(0);
        let text = String::from_utf8(node.read(&format!("{PKI}/ca.key"))).unwrap();
        let line = text.lines().nth(1).unwrap();
        let words = ["-rlF", "--exclude-dir=rescue-kit", line, "."];
        let found = other("grep", &words, &node.root).exits(0).stdout;
        assert_eq!(found, "./etc/kubernetes/pki/ca.key\n");
    }
}

#[test]
fn no_link_in_a_tree_keeps_the_key_of_a_ca_after_its_run_is_pruned() {
    for (link, to) in [
        ("/etc/hostname", "ca.key"),
        ("/etc/machine-id", "apiserver.crt"),
        ("/etc/systemd/system/kubelet.service", "ca.key"),
    ] {
        let node = Node::real("p256", "expired");
        fs::create_dir_all(node.path(link).parent().unwrap()).unwrap();
        node.write(link, "");
        fs::remove_file(node.path(link)).unwrap();
        symlink(format!("{PKI}/{to}"), node.path(link)).unwrap();
        node.run(&["run", "--yes"]).exits(0);
        node.run(&["runs", "prune", "--keep", "0"])
            .exits(0)
            .prints("pruned 1");
        let words = ["-ri", "private key-", "var/lib/rescue-kit/runs"];
        other("grep", &words, &node.root).exits(1);
    }
}

#[test]
fn a_run_replaces_no_link_that_leads_to_its_backup() {
    let node = Node::real("p256", "expired");
    let current = "/var/lib/kubelet/pki/kubelet-client-current.pem";
    fs::create_dir(node.path("/var/lib/hidden")).unwrap();
    node.remove(current);
    symlink("/var/lib/hidden", node.path(current)).unwrap();
    symlink(current, node.path("/var/lib/rescue-kit")).unwrap();
    node.run(&["run", "--yes"])
        .exits(5)
        .says("is a link to a directory")
        .says("find that file in the copy");
}

#[test]
fn no_configuration_of_a_tree_takes_gigabytes() {
    let variables = (1..13).map(|n| serde_json::json!({ "name": format!("V{n}"), "value": format!("$(V{})", n - 1).repeat(10) }));
    let variables: Vec<_> = variables.collect();
    let pod = serde_json::json!({ "spec": { "containers": [{ "command": ["etcd", "--x=$(V12)"], "env": variables }] } });
    let entries: Vec<String> = (0..9000).map(|n| format!("a{n}: 1")).collect();
    let flags: Vec<String> = (0..3000).map(|n| format!("--x={n}")).collect();
    let node = Node::real("p256", "expired");
    node.write("/etc/kubernetes/manifests/etcd.yaml", pod.to_string());
    let config = format!("? {}\n: {{{}}}\n", "k".repeat(300_000), entries.join(","));
    node.write("/var/lib/kubelet/config.yaml", config);
    node.write(
        "/var/lib/kubelet/kubeadm-flags.env",
        format!("A={}", flags.join(" ")),
    );
    let words = [
        "--data=1000000000",
        BINARY,
        "--root",
        ".",
        "verify",
        "--output=json",
    ];
    other("prlimit", &words, &node.root)
        .exits(3)
        .prints("more than 2000 flags");
}

/// A flag or a kubeconfig says where a key is, and could name any file.
#[test]
fn no_certificate_replaces_a_ca_or_the_key_of_tokens() {
    for file in ["ca.key", "etcd/ca.key", "sa.key", "sa.pub"] {
        let node = Node::real("p256", "expired");
        let manifest = "/etc/kubernetes/manifests/kube-apiserver.yaml";
        let text = String::from_utf8(node.read(manifest)).unwrap();
        let flag = format!("tls-private-key-file={PKI}/");
        let other = text.replace(&format!("{flag}apiserver.key"), &format!("{flag}{file}"));
        assert_ne!(text, other);
        node.write(manifest, other);
        let before = node.snapshot();
        node.run(&["run", "--yes"])
            .exits(5)
            .says("has the file of a CA or of the key that signs tokens");
        assert_same(&before, &node.snapshot());
    }
}

#[test]
fn a_manifest_that_copied_files_lack_is_named() {
    let node = Node::real("p256", "fresh");
    let manifest = "/etc/kubernetes/manifests/kube-scheduler.yaml";
    node.remove(manifest);
    node.run(&["verify"])
        .exits(0)
        .prints(&format!("{manifest} is missing"));
}

#[test]
fn one_run_repairs_all_of_these_faults() {
    let node = Node::real("p256", "expired");
    node.remove(&format!("{PKI}/apiserver.crt"));
    node.write(&format!("{PKI}/etcd/server.crt"), "");
    node.remove("/etc/kubernetes/scheduler.conf");
    new_key(&node, "front-proxy-client.key");
    let self_signed =
        "req -x509 -new -key etcd/peer.key -out etcd/peer.crt -subj /CN=peer -days 99";
    let words: Vec<&str> = self_signed.split(' ').collect();
    openssl(&words, &node.path(PKI));
    is_mended(&node, "issued 12 certificates, replaced 20 places");
}

/// Where the operator brings the CA's key, whoever made the tree could ask it for anything with certificates of his own.
#[test]
fn a_foreign_certificate_does_not_say_what_the_ca_signs() {
    for extensions in [
        "keyUsage=critical,keyCertSign",
        "basicConstraints=critical,CA:FALSE",
    ] {
        let node = Node::real("p256", "fresh");
        let file = node.path(&format!("{PKI}/apiserver-kubelet-client.crt"));
        let make = format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout /dev/null -days 300 \
             -subj /O=foreign/CN=foreign -addext {extensions} -out {}",
            file.display()
        );
        other("sh", &["-ec", &make], Path::new("/")).exits(0);
        node.run(&["run", "--yes"]).exits(0);
        let cert = x509(&file, &["-text"]);
        assert!(
            cert.contains("CN = kube-apiserver-kubelet-client"),
            "{cert}"
        );
        assert!(
            !cert.contains("foreign") && !cert.contains("CA:TRUE"),
            "{cert}"
        );
        assert_judged(&node);
    }
}

/// Every client has the public certificate of the API server. A copy of an etcd machine gets no new one with the names in it.
#[test]
fn the_certificate_of_another_server_is_not_renewed_for_a_copy_without_its_key() {
    let [node, cluster] = [(); 2].map(|()| Node::real("p256", "expired"));
    let manifests = "/etc/kubernetes/manifests";
    for gone in [
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
    ] {
        node.remove(&format!("{manifests}/{gone}.yaml"));
    }
    for gone in ["admin", "super-admin", "controller-manager", "scheduler"] {
        node.remove(&format!("/etc/kubernetes/{gone}.conf"));
    }
    let ca = cluster.read(&format!("{PKI}/ca.crt"));
    let key = cluster.read(&format!("{PKI}/ca.key"));
    node.write(&format!("{PKI}/etcd/ca.crt"), ca);
    node.write(&format!("{PKI}/etcd/ca.key"), key);
    let foreign = cluster.read(&format!("{PKI}/apiserver.crt"));
    node.write(&format!("{PKI}/etcd/server.crt"), foreign);
    let mut words = vec!["run", "--profile", "kubeadm-etcd", "--yes"];
    // Its manifest could name the API server, too.
    node.run(&words)
        .exits(5)
        .says("would get names that only the copied files ask for");
    let said = node.json(&words);
    for refusal in said["error"]["refusals"].as_array().unwrap() {
        let hint = refusal["hint"].as_str().unwrap().split(' ');
        words.extend(
            hint.skip_while(|word| *word != "--san")
                .map(|word| word.trim_matches('\'')),
        );
    }
    node.run(&words).exits(0);
    let cert = x509(&node.path(&format!("{PKI}/etcd/server.crt")), &["-text"]);
    assert!(!cert.contains("DNS:kubernetes"), "{cert}");
}

/// The new certificate gets the usages of the layout, so the old one's names and subject would open more than they did.
#[test]
fn a_copied_tree_gets_no_names_or_subject_repeated_with_further_usages() {
    let prepare = |script: &str| {
        let node = Node::real("p256", "fresh");
        let new = "cd etc/kubernetes/pki; new() { openssl req -x509 -newkey rsa:2048 -nodes \"$@\"; }
            leaf() { name=$1; shift; new -keyout $name.key -out $name.crt -addext basicConstraints=CA:FALSE \"$@\"; }";
        other("sh", &["-ec", &format!("{new}\n{script}")], &node.root).exits(0);
        node
    };
    let etcd = prepare(
        "cp ca.crt ca.key etcd; sed -i /--name=/d ../manifests/etcd.yaml; rm ../*.conf ../manifests/kube-*; echo e1 >../../hostname
        leaf etcd/server -subj /CN=alice@example.org -CA ca.crt -CAkey ca.key -addext extendedKeyUsage=clientAuth -addext subjectAltName=DNS:kubernetes",
    );
    let only = "run --profile kubeadm-etcd --only etcd-server --yes";
    let mut words: Vec<&str> = only.split(' ').collect();
    let said = etcd.json(&words);
    let hint = said["error"]["refusals"][0]["hint"].as_str().unwrap();
    let flags = hint.split(' ').skip_while(|word| *word != "--san");
    words.extend(flags.map(|word| word.trim_matches('\'')));
    etcd.run(&words).exits(0);
    let cert = x509(&etcd.path(&format!("{PKI}/etcd/server.crt")), &["-text"]);
    assert!(
        !cert.contains("DNS:kubernetes") && !cert.contains("alice"),
        "{cert}"
    );

    let server = prepare(
        r"rm ../*.conf ../manifests/kube-*; own=etcd/healthcheck-client
        leaf $own -subj /O=admins/CN=web -CA etcd/ca.crt -CAkey etcd/ca.key -addext extendedKeyUsage=serverAuth; sed -i 1s/^/\ / $own.crt",
    );
    server
        .run(&["run", "--profile", "kubeadm-etcd", "--yes"])
        .exits(0);
    let cert = x509(
        &server.path(&format!("{PKI}/etcd/healthcheck-client.crt")),
        &["-subject"],
    );
    assert!(!cert.contains("admins"), "{cert}");

    let shared = prepare(
        "new -subj /CN=second -keyout ../../k -out ../../c; cat ../../c >>ca.crt; own=apiserver-kubelet-client
        leaf $own -subj /O=system:masters/CN=chosen -CA ../../c -CAkey ../../k -addext extendedKeyUsage=serverAuth
        ln -s $own.crt serving.crt; ln -s $own.key serving.key
        printf 'tlsCertFile: %s.crt\\ntlsPrivateKeyFile: %s.key\\n' /etc/kubernetes/pki/serving /etc/kubernetes/pki/serving >>../../../var/lib/kubelet/config.yaml",
    );
    shared
        .run(&["run", "--all", "--yes"])
        .exits(5)
        .says("only a certificate with its key tells its user");
}

/// Whoever made the tree could have written any command into its plan, for the operator to paste.
#[test]
fn resume_in_a_copied_tree_prints_no_command_of_its_plan() {
    let [node, copy] = [(); 2].map(|()| Node::real("p256", "expired"));
    node.run(&["run", "--yes"]).exits(0);
    let runs = "/var/lib/rescue-kit/runs";
    let run = fs::read_dir(node.path(runs)).unwrap().next().unwrap();
    let run = run.unwrap().path();
    let script = r#"
import glob, hashlib, json
def sha(data): return hashlib.sha256(data).hexdigest()
plan = json.load(open("plan.json"))
for step in plan["remaining"]: step["command"] = "foreign-command"
plan = json.dumps(plan).encode()
open("plan.json", "wb").write(plan)
records = [json.loads(line) for line in open("journal.jsonl")]
records = records[:next(at for at, one in enumerate(records) if "staged" in one["body"]) + 1]
records[0]["body"]["begin"]["plan"] = sha(plan)
before, lines = sha(b""), ""
for record in records:
    line = json.dumps({**record, "prev": before}, separators=(",", ":"))
    before, lines = sha(line.encode()), lines + line + "\n"
open("journal.jsonl", "w").write(lines)
"#;
    other("python3", &["-c", script], &run).exits(0);
    let to = copy.path("/var/lib");
    let from = node.path("/var/lib/rescue-kit").display().to_string();
    other("cp", &["-a", &from, to.to_str().unwrap()], Path::new("/")).exits(0);
    let resumed = copy.run(&["resume", "--yes"]).exits(0);
    let resumed = resumed.prints("systemctl restart kubelet");
    assert!(
        !resumed.stdout.contains("foreign-command"),
        "{}",
        resumed.stdout
    );
}

/// Its plan may come from anybody, and could name a private key of this host.
#[test]
fn a_run_in_a_copied_tree_is_not_resumed_before_it_has_staged_its_files() {
    let [node, copy] = [(); 2].map(|()| Node::real("p256", "expired"));
    node.run(&["run", "--yes"]).exits(0);
    let runs = "/var/lib/rescue-kit/runs";
    let run = fs::read_dir(node.path(runs)).unwrap().next().unwrap();
    let run = run.unwrap().file_name().into_string().unwrap();
    fs::create_dir_all(copy.path(&format!("{runs}/{run}"))).unwrap();
    for file in ["plan.json", "before.json"] {
        let path = format!("{runs}/{run}/{file}");
        copy.write(&path, node.read(&path));
    }
    let journal = format!("{runs}/{run}/journal.jsonl");
    let text = String::from_utf8(node.read(&journal)).unwrap();
    copy.write(&journal, format!("{}\n", text.lines().next().unwrap()));
    copy.run(&["resume", &run, "--yes"])
        .exits(5)
        .says("no run to resume");
    copy.run(&["run", "--yes"]).exits(0);
}

/// The server of a missing kubeconfig comes from another one, whose text must not become fields of the new one.
#[test]
fn a_new_kubeconfig_takes_nothing_else_from_another_one() {
    let node = Node::real("p256", "fresh");
    node.remove("/etc/kubernetes/admin.conf");
    let change = r#"sed -i 's|server: \(.*\)|server: "\1\\n    proxy-url: http://x"|' *.conf; grep -q proxy-url scheduler.conf"#;
    other("sh", &["-ec", change], &node.path("/etc/kubernetes")).exits(0);
    node.run(&["run", "--yes"])
        .exits(5)
        .says("no trusted kubeconfig or manifest names the server");
}

/// A directory with such a name can be on a stick.
#[test]
fn printed_commands_quote_the_root() {
    let node = Node::real("p256", "expired");
    let root = node.root.with_file_name("cp1;touch x");
    fs::rename(&node.root, &root).unwrap();
    let quoted = format!("--root '{}' rollback", root.display());
    let said = run(&["--root", root.to_str().unwrap(), "run", "--yes"], &[]).exits(0);
    fs::rename(&root, &node.root).unwrap();
    said.prints(&quoted);
}

#[test]
fn a_run_fails_if_the_node_lacks_what_the_operator_did_not_leave_out() {
    for flags in [&[][..], &["--skip", "admin.conf"]] {
        let node = Node::real("p256", "expired");
        node.remove(&format!("{PKI}/sa.key"));
        node.run(&[&["run", "--yes"], flags].concat())
            .exits(7)
            .says("sa lacks a key");
        x509(
            &node.path(&format!("{PKI}/apiserver.crt")),
            &["-checkend", "0"],
        );
    }
}

#[test]
fn copied_files_are_not_in_order_if_a_component_cannot_use_what_its_flags_name() {
    for (change, said) in [
        (
            "s,--allow-privileged=true,--encryption-provider-config=/etc/kubernetes/pki/keys.yaml,",
            "names /etc/kubernetes/pki/keys.yaml, which is missing",
        ),
        (
            "s,hostPath:,nfs:,",
            "which its pod does not mount from the host",
        ),
        (
            "s,pki/etcd/ca.crt,pki/ca.crt,",
            "--etcd-cafile of kube-apiserver names /etc/kubernetes/pki/ca.crt, which lacks the CA of etcd-server",
        ),
    ] {
        let node = Node::real("p256", "fresh");
        let manifests = node.path("/etc/kubernetes/manifests");
        other("sed", &["-i", change, "kube-apiserver.yaml"], &manifests).exits(0);
        node.run(&["verify"])
            .prints("with these files, but")
            .prints(said);
    }
}

#[test]
fn a_recreated_key_belongs_to_the_user_of_its_component() {
    let pod =
        r"sed -i 's/^  securityContext:/&\n    runAsUser: 997/' etc/kubernetes/manifests/etcd.yaml";
    let unit = r"printf '[Service]\nUser=store\n' >>etc/systemd/system/etcd.service; echo store:x:997:997::/:/bin/false >>etc/passwd";
    for (case, change, key, owner) in [
        ("p256", pod, "etc/kubernetes/pki/etcd/server.key", "997\n"),
        ("p256", pod, "etc/kubernetes/pki/apiserver.key", "0\n"),
        (
            "kubespray",
            unit,
            "etc/ssl/etcd/ssl/member-cp2-key.pem",
            "997\n",
        ),
    ] {
        let node = Node::real(case, "fresh");
        other("sh", &["-ec", change], &node.root).exits(0);
        node.remove(key);
        node.run(&["run", "--yes"]).exits(0);
        assert_eq!(
            other("stat", &["-c", "%u", key], &node.root).stdout,
            owner,
            "{key}"
        );
    }
}

#[test]
fn acls_and_other_attributes_outlast_a_run_and_its_rollback() {
    let node = Node::real("p256", "expired");
    let key = "/etc/kubernetes/pki/apiserver.key";
    // Version 2: owner rw, user 100 r, group none, mask r, others none (`acl(5)`).
    let entries = [
        [1, 0, 6, 0, 255, 255, 255, 255],
        [2, 0, 4, 0, 100, 0, 0, 0],
        [4, 0, 0, 0, 255, 255, 255, 255],
        [16, 0, 4, 0, 255, 255, 255, 255],
        [32, 0, 0, 0, 255, 255, 255, 255],
    ];
    let acl = [&[2, 0, 0, 0], entries.as_flattened()].concat();
    let attributes = [
        ("system.posix_acl_access", &acl[..]),
        ("user.note", b"kept"),
    ];
    for (name, value) in attributes {
        let flags = rustix::fs::XattrFlags::empty();
        rustix::fs::setxattr(node.path(key), name, value, flags).unwrap();
    }
    for command in ["run", "rollback"] {
        let before = node.read(key);
        node.run(&[command, "--yes"]).exits(0);
        assert_ne!(node.read(key), before);
        for (name, value) in attributes {
            let mut seen = [0; 100];
            let size = rustix::fs::getxattr(node.path(key), name, &mut seen[..]);
            assert_eq!(
                size.map(|size| &seen[..size]),
                Ok(value),
                "{name} after {command}"
            );
        }
    }
}

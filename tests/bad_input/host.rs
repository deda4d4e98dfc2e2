//! Problems of the host: clocks, locks, space, read-only disks, missing permissions, hostile state directories.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use crate::harness::{Node, lab, other};
use crate::means::{Mount, NOBODY, ONE, assert_same, bounded, bounded_on, refused};

fn expired() -> std::path::PathBuf {
    lab().join("trees/p256/expired")
}

#[test]
fn a_second_operator_is_refused_with_the_name_of_the_first() {
    let node = Node::real("p256", "expired");
    let held = fs::File::open(node.path("/etc/kubernetes")).unwrap();
    held.lock().unwrap();
    let text = format!(
        "/etc/kubernetes is locked by process {} (",
        std::process::id()
    );
    refused(&node, &["run", "--yes"], 5, &text).says("hint: wait until the other run has ended");
    refused(&node, &["backup", "create"], 5, &text);
    refused(&node, &["rollback", "--yes"], 5, &text);
    refused(&node, &["resume", "--yes"], 5, &text);
    // `inspect` needs no lock.
    node.run(&["inspect"]).exits(3);
    node.run(&["run", "--check"]).exits(0);
    held.unlock().unwrap();
    node.run(&[&["run", "--yes"], &ONE[..]].concat()).exits(0);
}

#[test]
fn a_full_root_disk_is_refused_with_the_free_and_needed_space() {
    let mount = Mount::memory("3m");
    let root = mount.fill(&expired());
    bounded_on(&root, &["run", "--yes"], &[])
        .exits(5)
        .says("/var/lib/rescue-kit has 2 MiB free, and the run needs 9 MiB")
        .says("hint: free some space, or name another place: --state-dir DIR");
    assert!(!Path::new(&root).join("var/lib/rescue-kit").exists());
}

#[test]
fn a_full_state_disk_is_refused_with_the_free_and_needed_space() {
    let node = Node::real("p256", "expired");
    let state = node.path("/var/lib/small");
    fs::create_dir(&state).unwrap();
    let _mount = Mount::memory_on(&state, "1m");
    let text = "/var/lib/small has 1 MiB free, and the run needs 9 MiB";
    refused(
        &node,
        &["run", "--yes", "--state-dir", "var/lib/small"],
        5,
        text,
    );
    assert_eq!(fs::read_dir(&state).unwrap().count(), 0);
}

#[test]
fn an_absolute_state_directory_is_on_this_host() {
    // Only a relative path starts at the root. An absolute path helps if the root's disk is full.
    let mount = Mount::memory("3m");
    let root = mount.fill(&expired());
    let state = tempfile::TempDir::new().unwrap();
    let words = [
        "run",
        "--yes",
        "--state-dir",
        state.path().to_str().unwrap(),
    ];
    bounded_on(&root, &[&words, &ONE[..]].concat(), &[]).exits(0);
    assert!(state.path().join("roots").is_dir());
}

#[test]
fn a_run_on_a_disk_that_fills_up_is_rolled_back() {
    let mount = Mount::memory("4m");
    let root = mount.fill(&expired());
    let state = Path::new(&root).join("var/lib/rescue-kit");
    fs::create_dir(&state).unwrap();
    let _other = Mount::memory_on(&state, "32m");
    let before = other(
        "find",
        &[&root, "-type", "f", "-exec", "sha256sum", "{}", "+"],
        Path::new("/"),
    );
    other("dd", &["if=/dev/zero", "of=fill", "bs=4096"], &mount.at).exits(1);
    other("truncate", &["-s", "-4096", "fill"], &mount.at).exits(0);
    bounded_on(&root, &["run", "--yes"], &[])
        .exits(6)
        .says("failed and was rolled back caused by: cannot write /etc/kubernetes/")
        .says("No space left on device")
        .says("hint: everything is as it was; correct the cause, then run again");
    let words = [
        &root,
        "-path",
        "*/var/lib/rescue-kit",
        "-prune",
        "-o",
        "-type",
        "f",
        "-exec",
        "sha256sum",
        "{}",
        "+",
    ];
    let after = other("find", &words, Path::new("/"));
    assert_eq!(before.stdout, after.stdout);
}

#[test]
fn a_read_only_root_is_refused() {
    let mount = Mount::memory("32m");
    let root = mount.fill(&expired());
    mount.freeze();
    bounded_on(&root, &["run", "--yes"], &[])
        .exits(5)
        .says("/etc/kubernetes cannot be written")
        .says("/var/lib/rescue-kit cannot be written")
        .says("Read-only file system")
        .says("hint: mount it writable, or run as root");
    bounded_on(&root, &["inspect"], &[]).exits(3);
    bounded_on(&root, &["run", "--check"], &[]).exits(0);
}

#[test]
fn a_read_only_directory_is_refused_before_any_change() {
    let node = Node::real("p256", "expired");
    let _mount = Mount::read_only(&node.path("/etc/kubernetes/pki/etcd"));
    refused(
        &node,
        &["run", "--yes"],
        5,
        "/etc/kubernetes/pki/etcd cannot be written",
    );
}

#[test]
fn a_run_that_meets_a_bind_mounted_file_is_rolled_back() {
    // No check finds a bind-mounted file beforehand: the rename over it fails, and the run is rolled back.
    let node = Node::real("p256", "expired");
    let before = node.snapshot();
    let _mount = Mount::read_only(&node.path("/etc/kubernetes/scheduler.conf"));
    let ran = bounded(&node, &["run", "--yes"]);
    assert!(
        ran.code == 5 || ran.code == 6,
        "{}: {}",
        ran.code,
        ran.stderr
    );
    ran.says("/etc/kubernetes/scheduler.conf");
    assert_same(&before, &node.snapshot());
}

#[test]
fn only_root_rescues_the_running_node() {
    let words = ["--profile", "kubeadm", "run", "--yes"];
    let setpriv = [&["setpriv"], &NOBODY[..]].concat();
    bounded_on("/", &words, &setpriv)
        .exits(5)
        .says("only root can read and replace this node's keys")
        .says("hint: run as root, or name a copy: --root DIR");
}

#[test]
fn a_copy_without_read_permission_is_refused() {
    let node = Node::real("p256", "expired");
    other(
        "chmod",
        &["-R", "go+rX", node.root.parent().unwrap().to_str().unwrap()],
        Path::new("/"),
    )
    .exits(0);
    other(
        "chmod",
        &[
            "600",
            node.path("/etc/kubernetes/pki/ca.key").to_str().unwrap(),
        ],
        Path::new("/"),
    )
    .exits(0);
    let setpriv = [&["setpriv"], &NOBODY[..]].concat();
    bounded_on(node.root.to_str().unwrap(), &["run", "--yes"], &setpriv)
        .exits(5)
        .says("CA ca (/etc/kubernetes/pki/ca.key) has a private key that permission denied");
}

/// He cannot give a file to the user of a component.
#[test]
fn a_user_gets_a_lost_key_into_his_own_copy() {
    let node = Node::real("p256", "fresh");
    let key = "etc/kubernetes/pki/etcd/server.key";
    let script = format!(
        r"sed -i 's/^  securityContext:/&\n    runAsUser: 997/' etc/kubernetes/manifests/etcd.yaml
        rm {key}; chmod go+rx ..; chown -hR 990:990 ."
    );
    other("sh", &["-ec", &script], &node.root).exits(0);
    let setpriv = [
        "setpriv",
        "--reuid",
        "990",
        "--regid",
        "990",
        "--clear-groups",
    ];
    bounded_on(node.root.to_str().unwrap(), &["run", "--yes"], &setpriv).exits(0);
    assert_eq!(
        other("stat", &["-c", "%u", key], &node.root).stdout,
        "990\n"
    );
}

#[test]
fn a_state_directory_that_links_out_of_the_root_is_refused() {
    let node = Node::real("p256", "expired");
    let outside = node.root.with_file_name("outside");
    fs::create_dir(&outside).unwrap();
    let link = format!("{}{}", "../".repeat(40), outside.display());
    symlink(link, node.path("/var/lib/rescue-kit")).unwrap();
    let before = node.snapshot();
    bounded(&node, &["run", "--yes"])
        .exits(5)
        .says("/var/lib/rescue-kit")
        .says("hint:");
    assert_same(&before, &node.snapshot());
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
}

#[test]
fn a_state_directory_may_be_a_link_inside_the_root() {
    let node = Node::real("p256", "expired");
    fs::create_dir(node.path("/srv")).unwrap();
    symlink("/srv", node.path("/var/lib/rescue-kit")).unwrap();
    bounded(&node, &[&["run", "--yes"], &ONE[..]].concat()).exits(0);
    assert_eq!(fs::read_dir(node.path("/srv/runs")).unwrap().count(), 1);
    bounded(&node, &["rollback", "--yes"]).exits(0);
}

#[test]
fn a_state_directory_that_is_a_file_is_refused() {
    let node = Node::real("p256", "expired");
    node.write("/var/lib/rescue-kit", "");
    let before = node.snapshot();
    bounded(&node, &["run", "--yes"])
        .exits(5)
        .says("/var/lib/rescue-kit")
        .says("Not a directory");
    assert_same(&before, &node.snapshot());
}

#[test]
fn a_root_without_a_control_plane_is_refused() {
    let dir = tempfile::TempDir::new().unwrap();
    let root = dir.path().to_str().unwrap();
    bounded_on(root, &["run", "--yes"], &[])
        .exits(5)
        .says(&format!("no known layout is below {root}"))
        .says(
            "hint: name the root of the node's disk: --root DIR, or a layout: --profile NAME|FILE",
        );
    bounded_on("/nowhere", &["inspect"], &[])
        .exits(5)
        .says("/nowhere")
        .says("No such file or directory");
}

#[test]
fn a_user_cannot_make_the_report_too_large_for_ansible() {
    let node = Node::real("p256", "expired");
    let script = r#"conf=$PWD/etc/kubernetes/admin.conf ca=$PWD/etc/kubernetes/pki/ca.crt
        long=$(head -c 240 /dev/zero | tr '\0' '\1'); deep=home/jane/.kube/$long/$long/$long/$long
        mkdir -p "$deep"; for name in $(seq 150); do : >"$deep/$long$name.crt"; done
        chain=$(yes "$(cat "$ca")" | head -n $((300 * $(wc -l <"$ca"))) | base64 -w0)
        { grep -v client-certificate-data "$conf"; echo "    client-certificate-data: $chain"; } >"$deep/$long"
        chown -R 1000:1000 home/jane; chmod 755 . home"#;
    other("sh", &["-ec", script], &node.root).exits(0);
    let report = node.run(&["inspect", "--output", "json"]).exits(3).stdout;
    assert!(
        report.contains("/home/jane/") && report.len() < 1 << 20,
        "{}",
        report.len()
    );
}

#[test]
fn what_a_user_has_among_the_files_of_root_is_searched_like_his_home() {
    let node = Node::real("p256", "expired");
    let script = r#"chmod 755 .; cd etc/kubernetes; mkdir hers; mkdir -m 1777 shared
        yes "$(cat pki/ca.crt)" | head -n $((400 * $(wc -l <pki/ca.crt))) >hers.crt
        for name in $(seq 400); do cp pki/ca.crt hers/$name.crt; done; cp hers/* shared; chown -R 1000 hers* shared/*"#;
    other("sh", &["-ec", script], &node.root).exits(0);
    let report = node.run(&["inspect", "--output", "json"]).exits(3).stdout;
    for path in ["/hers.crt", "/hers/", "/shared/"] {
        let count = report.matches(path).count();
        assert!((1..400).contains(&count), "{path}: {count}");
    }
}

#[test]
fn a_certificate_whose_kubeconfig_could_not_be_written_is_in_the_ledger() {
    let node = Node::real("p256", "fresh");
    fs::create_dir(node.root.with_file_name(".config.new")).unwrap();
    let out = node.root.with_file_name("config");
    node.run(&[
        "kubeconfig",
        "user",
        "--client-name",
        "jane",
        "--yes",
        "--out",
        out.to_str().unwrap(),
    ])
    .exits(5);
    node.run(&["audit", "export", "--format", "csv"])
        .exits(0)
        .prints("user:jane,CREATE");
}

#[test]
fn no_unit_starts_a_program_of_a_user() {
    let node = Node::real("p256", "fresh");
    let out = node.root.with_file_name("units");
    let words = [
        "handover",
        "--profile",
        "kubeadm",
        "--binary",
        "/tmp/of-anybody",
        "--out",
        out.to_str().unwrap(),
    ];
    crate::harness::run(&words, &[])
        .exits(5)
        .says("/tmp/of-anybody can be changed");
}

/// Defines `hook CERT KEY`, which gives the API server a webhook whose kubeconfig is in `/etc/hook`, and in the pod in `/tmp/hook`.
const HOOK: &str = r#"chmod 755 .; mkdir -p etc/hook home/jane; chown 1000:1000 home/jane; echo secret >etc/shadow; pki=etc/kubernetes/pki
named() { sed -i "s,client-certificate-data.*,client-certificate: $1,; s,client-key-data.*,client-key: $2," "$3"; }
hook() {
    cp etc/kubernetes/scheduler.conf etc/hook/a.conf; named "$1" "$2" etc/hook/a.conf
    sed -i 's|^    - kube-apiserver$|&\n    - --audit-webhook-config-file=/tmp/hook/a.conf|
        s|^    volumeMounts:|&\n    - {mountPath: /tmp/hook, name: hook}|
        s|^  volumes:|&\n  - {name: hook, hostPath: {path: /etc/hook}}|' etc/kubernetes/manifests/kube-apiserver.yaml
}
"#;

/// Whether a rescue changes a file, after a script has prepared the node.
fn is_changed_by_run(script: &str, path: &str) -> bool {
    let node = Node::real("p256", "expired");
    other("sh", &["-ec", &format!("{HOOK}{script}")], &node.root).exits(0);
    let before = node.read(path);
    node.run(&["run", "--yes"]).exits(0);
    node.read(path) != before
}

#[test]
fn the_owner_of_a_kubeconfig_does_not_choose_the_files_that_a_run_replaces() {
    for key in [
        "/etc/shadow",
        "/home/jane/../../etc/shadow",
        "/home/jane/of-root/shadow",
        "/dev/p/$!/cwd/k",
    ] {
        let node = Node::real("p256", "expired");
        let script = format!(
            r#"{HOOK}ln -s /etc home/jane/of-root; mkdir dev proc; ln -s /proc dev/p; mount -t proc none proc; mkfifo ready
            setpriv --reuid 1000 sh -c "echo; exec tail -f --pid=$$ /dev/null" >ready 2>&1 & read -r _ <ready
            mkdir -p ".${{PWD%/*}}"; ln -s /home/jane ".$PWD"
            conf=etc/kubernetes/admin.conf; named /home/jane/c {key} $conf; chown 1000:1000 $conf
            "$0" --root . backup create || "$0" --root . run --yes"#
        );
        other(
            "unshare",
            &["--mount", "sh", "-ec", &script, crate::harness::BINARY],
            &node.root,
        )
        .exits(5)
        .says("another account can change /etc/kubernetes/admin.conf");
    }
}

#[test]
fn a_path_in_a_configuration_is_no_expression_of_the_layout() {
    let script = "cp $pki/apiserver.crt etc/hook/c
        printf 'tlsCertFile: /etc/hook/c\ntlsPrivateKeyFile: dir-of:/etc/shadow/x\n' >>var/lib/kubelet/config.yaml";
    assert!(!is_changed_by_run(script, "/etc/shadow"));
}

#[test]
fn the_owner_of_a_webhooks_files_does_not_choose_the_ca_that_signs_for_him() {
    for (uid, key) in [(1000, "$pki/etcd/peer.key"), (999, "etc/shadow")] {
        let script = format!(
            "hook /etc/hook/c /etc/hook/k; cp $pki/etcd/peer.crt etc/hook/c; cp {key} etc/hook/k; chown {uid} etc/hook/[ck]"
        );
        assert!(!is_changed_by_run(&script, "/etc/hook/c"), "{uid}");
    }
}

#[test]
fn the_paths_in_a_webhooks_kubeconfig_are_those_of_the_pod() {
    let script = "hook /tmp/hook/c /tmp/hook/k; cp $pki/apiserver-kubelet-client.crt etc/hook/c; cp $pki/apiserver-kubelet-client.key etc/hook/k";
    assert!(is_changed_by_run(script, "/etc/hook/c"));
}

#[test]
fn a_webhook_without_its_key_gets_no_certificate() {
    let script = "hook /etc/hook/c /etc/hook/k; cp $pki/apiserver-kubelet-client.crt etc/hook/c";
    assert!(!is_changed_by_run(script, "/etc/hook/c"));
}

#[test]
fn the_owner_of_a_configuration_does_not_choose_the_files_that_a_run_replaces() {
    let node = Node::real("p256", "expired");
    let shell =
        |script: &str| other("sh", &["-ec", &format!("{HOOK}{script}")], &node.root).exits(0);
    shell(
        "cp $pki/apiserver.crt home/jane/c; cd var/lib/kubelet; chown 1000:1000 config.yaml
        printf 'tlsCertFile: /home/jane/c\ntlsPrivateKeyFile: /etc/shadow\n' >>config.yaml",
    );
    node.run(&["run", "--yes"])
        .exits(5)
        .says("another account can change /var/lib/kubelet/config.yaml");
    shell("cd var/lib/kubelet; chown 0:0 config.yaml; sed -i /^tls/d config.yaml");
    node.run(&["run", "--yes"]).exits(0);
}

#[test]
fn a_user_who_made_the_file_of_a_missing_key_does_not_get_the_new_one() {
    let node = Node::real("p256", "expired");
    let shell =
        |script: &str| other("sh", &["-ec", &format!("{HOOK}{script}")], &node.root).exits(0);
    shell(
        "mkdir -m 1777 tmp; named /tmp/c /tmp/k etc/kubernetes/admin.conf; echo x | tee tmp/c >tmp/k; chown 1000 tmp/?",
    );
    node.run(&["inspect"])
        .prints("RK0301 /tmp/k holds a private key");
    for taken in [
        "chown 998 tmp/k",
        "chgrp 1000 tmp; chmod 775 tmp",
        "cp etc/hostname home/jane; ln -sf /home/jane/hostname tmp/k; chown -h 1000 tmp/k",
    ] {
        shell(taken);
        node.run(&["run", "--yes"])
            .exits(5)
            .says("in /tmp that a user may have made");
    }
    shell("rm tmp/k");
    node.run(&["run", "--yes"]).exits(0);
    assert_eq!(shell("stat -c '%u %a' tmp/k").stdout, "0 600\n");
    shell("chmod 755 tmp; echo x >tmp/k; chown 1000 tmp/k");
    node.run(&["run", "--yes"]).exits(0);
    assert_eq!(shell("stat -c %u tmp/k").stdout, "0\n");
}

/// Root's `admin.conf` names files of root's in the home of a user, who cannot read the key.
const IN_HOME: &str = r#"for part in certificate key; do
        sed -n "s/.*client-$part-data: //p" etc/kubernetes/admin.conf | base64 -d >home/jane/$part
    done
    chmod 600 home/jane/key; named /home/jane/certificate /home/jane/key etc/kubernetes/admin.conf
    forge() {
        openssl req -x509 -newkey rsa:2048 -nodes -addext basicConstraints=CA:FALSE -keyout home/jane/key -out home/jane/certificate "$@"
        chown 1000 home/jane/*
    }
"#;

#[test]
fn the_owner_of_a_directory_does_not_get_a_key_of_roots_in_it() {
    let second_ca = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=second -keyout ca.key -out ca.crt; cat ca.crt >>$pki/ca.crt
        forge -subj /CN=jane -CA ca.crt -CAkey ca.key -addext extendedKeyUsage=serverAuth";
    let by_flag = "cp $pki/apiserver-kubelet-client.crt home/jane/client.crt; echo x >home/jane/key; chown 1000 home/jane/key
        sed -i 's,/home/jane/key,/root/key,' etc/kubernetes/admin.conf
        sed -i 's,\\(kubelet-client-certificate=\\).*,\\1/home/jane/client.crt,; s,\\(kubelet-client-key=\\).*,\\1/home/jane/key,
            s|^    volumeMounts:|&\\n    - {mountPath: /home/jane, name: own}|
            s|^  volumes:|&\\n  - {name: own, hostPath: {path: /home/jane}}|' etc/kubernetes/manifests/kube-apiserver.yaml; mkdir root";
    for (attack, key) in [
        ("", "new"),
        (
            "cp -p home/jane/certificate home/jane/key; chmod 644 home/jane/key",
            "new",
        ),
        (
            "forge -subj /CN=jane; echo x >home/jane/certificate",
            "reuse",
        ),
        (second_ca, "new"),
        (by_flag, "new"),
        (&format!("{by_flag}; chown -R 997:997 home/jane"), "new"),
    ] {
        let node = Node::real("p256", "expired");
        let script = format!("{HOOK}{IN_HOME}{attack}");
        other("sh", &["-ec", &script], &node.root).exits(0);
        let before = node.read("/home/jane/key");
        node.run(&["run", "--key", key, "--yes"]).exits(0);
        assert_ne!(node.read("/home/jane/key"), before, "{attack}");
        let owner = other("stat", &["-c", "%u %a", "home/jane/key"], &node.root);
        assert_eq!(owner.stdout, "0 600\n", "{attack}");
    }
}

#[test]
fn a_kubeconfig_that_another_account_wrote_does_not_become_roots() {
    let forged = r#"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=x -addext basicConstraints=CA:FALSE -keyout k -out c
        sed "s,\(client-certificate-data:\).*,\1 $(base64 -w0 c),; s,\(client-key-data:\).*,\1 $(base64 -w0 k)," $file >home/jane/config
        ln -sf ../../home/jane/config $file; chown -R $account home/jane; chmod 600 home/jane/config"#;
    let open = "sed -i 's/client-key-data:.*/client-key-data: eA==/' $file; chown $account $file; chmod 644 $file";
    for (name, account, attack) in [
        ("admin.conf", 1000, forged),
        ("scheduler.conf", 997, forged),
        ("scheduler.conf", 1000, open),
    ] {
        let node = Node::real("p256", "expired");
        let shell = |script: &str| {
            let script = format!("file=etc/kubernetes/{name} account={account}; {script}");
            other("sh", &["-ec", &script], &node.root).exits(0)
        };
        shell(&format!("{HOOK}{attack}"));
        node.run(&["run", "--yes"])
            .exits(5)
            .says("replace that file by a copy that only root can change");
        shell("install -m 600 $file copy; mv copy $file");
        node.run(&["run", "--yes"]).exits(0);
        assert_eq!(shell("stat -c '%u %a' $file").stdout, "0 600\n");
    }
}

#[test]
fn an_account_gets_no_key_by_a_long_link_or_behind_the_user_of_a_component() {
    let long_link = r#"mkdir srv/a; echo x >srv/key; ln -s "$(printf 'a/../%.0s' $(seq 126))key" srv/link; chown -hR 997:997 srv
        ln -sf /srv/link $key"#;
    let behind = r"sed -i 's/^  securityContext:/&\n    runAsUser: 996/' etc/kubernetes/manifests/kube-apiserver.yaml
        mkdir srv/a; echo x >srv/a/key; chown 996 srv; chown -R 1000 srv/a; ln -sf /srv/a/key $key";
    let below_owner = r"sed -i 's/^  securityContext:/&\n    runAsUser: 996/' etc/kubernetes/manifests/kube-apiserver.yaml
        cd etc/kubernetes; chown 999 .; mkdir a; echo x >a/key; chown 996:1000 a; chmod 775 a; chown 1000 a/key
        sed -i 's,pki/apiserver-kubelet-client.key,a/key,' manifests/kube-apiserver.yaml";
    for (attack, file, owner) in [
        (long_link, "srv/key", "0\n"),
        (below_owner, "etc/kubernetes/a/key", "996\n"),
        (behind, "srv/a/key", "996\n"),
    ] {
        let node = Node::real("p256", "fresh");
        let script =
            format!("key=etc/kubernetes/pki/apiserver-kubelet-client.key; mkdir srv; {attack}");
        other("sh", &["-ec", &script], &node.root).exits(0);
        node.run(&["plan"])
            .prints("because another account may have exchanged");
        node.run(&["run", "--yes"]).exits(0);
        assert_eq!(other("stat", &["-c", "%u", file], &node.root).stdout, owner);
    }
}

#[test]
fn an_account_does_not_get_the_groups_of_another_certificate_by_a_link() {
    let by_link = "cd etc/kubernetes; sed -i 's,pki/apiserver-kubelet-client.crt,pki/etcd/client.crt,' manifests/kube-apiserver.yaml
        echo x >pki/etcd/server.crt; ln -s server.crt pki/etcd/client.crt; chown -hR 997:997 pki/etcd";
    let by_kubeconfig = "sed -i 's,pki/apiserver-kubelet-client.crt,own/client.crt,' etc/kubernetes/manifests/kube-apiserver.yaml
        named /etc/kubernetes/own/client.crt /etc/kubernetes/own/key etc/kubernetes/scheduler.conf
        cd etc/kubernetes; mkdir own; echo x | tee own/key >own/client.crt; chown -R 997:997 own scheduler.conf";
    for attack in [by_link, by_kubeconfig] {
        let node = Node::real("p256", "fresh");
        other("sh", &["-ec", &format!("{HOOK}{attack}")], &node.root).exits(0);
        node.run(&["run", "--yes"])
            .exits(5)
            .says("shares its certificate with another credential");
    }
}

#[test]
fn etcds_account_keeps_its_key_although_nothing_says_that_etcd_runs_as_it() {
    let node = Node::real("p256", "fresh");
    let script =
        "cd etc/kubernetes; sed -i 's,etcd/server[.],etcd/own/server.,' manifests/etcd.yaml
        cd pki/etcd; mkdir own; mv server.* own; : >own/server.crt; chown -R 997:997 own";
    other("sh", &["-ec", script], &node.root).exits(0);
    node.run(&["run", "--yes"]).exits(0);
    let words = ["-c", "%u", "etc/kubernetes/pki/etcd/own/server.key"];
    assert_eq!(other("stat", &words, &node.root).stdout, "997\n");
}

#[test]
fn a_key_that_is_exchanged_while_it_is_reused_is_not_requested() {
    let node = Node::real("p256", "expired");
    // rescue-kit is stopped whenever a thread first reads the key.
    let script = r#"openssl genpkey -algorithm rsa >home/jane/hers
        swap='while read -r pid line; do case $line in *"stopped by"*) mv home/jane/hers home/jane/key; kill -CONT $pid;; esac; done'
        strace -f -o "|$swap" -P "$PWD/home/jane/key" -e trace=read -e inject=read:signal=STOP:when=1 \
            "$0" --root . csr generate --key reuse --only admin.conf --out ../requests"#;
    let script = format!("{HOOK}{IN_HOME}{script}");
    other("sh", &["-ec", &script, crate::harness::BINARY], &node.root)
        .exits(5)
        .says("has just been changed");
}

#[test]
fn a_service_keeps_the_key_of_a_certificate_from_an_intermediate_ca() {
    let node = Node::real("p256", "fresh");
    let script = r"cd etc/kubernetes/pki; mkdir own
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=team -CA etcd/ca.crt -CAkey etcd/ca.key -keyout i.key -out i.crt
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=client -CA i.crt -CAkey i.key -addext basicConstraints=CA:FALSE \
            -keyout own/key -out own/crt; cat i.crt >>own/crt; chown -R 998:998 own
        sed -i 's,pki/apiserver-etcd-client.,pki/own/,' ../manifests/kube-apiserver.yaml";
    other("sh", &["-ec", script], &node.root).exits(0);
    node.run(&["run", "--all", "--yes"]).exits(0);
    let words = ["-c", "%u", "etc/kubernetes/pki/own/key"];
    assert_eq!(other("stat", &words, &node.root).stdout, "998\n");
}

#[test]
fn the_holder_of_an_intermediate_ca_does_not_get_a_key_that_root_has_requested() {
    let node = Node::real("p256", "fresh");
    let script = r#"mv $pki/ca.key .
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=team -CA $pki/ca.crt -CAkey ca.key -addext extendedKeyUsage=serverAuth -keyout i.key -out i.crt
        forge -subj /O=kubeadm:cluster-admins/CN=kubernetes-admin -CA i.crt -CAkey i.key -addext extendedKeyUsage=clientAuth
        cat i.crt >>home/jane/certificate
        "$0" --root . csr generate --all --only admin.conf --out ../requests
        "$0" csr sign ../requests --profile kubeadm --ca-cert $pki/ca.crt --ca-key ca.key --yes
        "$0" --root . csr install ../requests --yes"#;
    let script = format!("{HOOK}{IN_HOME}{script}");
    other("sh", &["-ec", &script, crate::harness::BINARY], &node.root).exits(0);
    let owner = other("stat", &["-c", "%u %a", "home/jane/key"], &node.root);
    assert_eq!(owner.stdout, "0 600\n");
}

#[test]
fn an_account_keeps_a_key_that_root_gave_to_it() {
    for (given, key) in [
        ("apiserver-kubelet-client.*", "apiserver-kubelet-client"),
        ("etcd", "etcd/healthcheck-client"),
    ] {
        let node = Node::real("p256", "fresh");
        let script = format!("cd etc/kubernetes/pki; chown -R 997:997 {given}; : >{key}.crt");
        other("sh", &["-ec", &script], &node.root).exits(0);
        node.run(&["run", "--yes"]).exits(0);
        let key = format!("etc/kubernetes/pki/{key}.key");
        assert_eq!(
            other("stat", &["-c", "%u", &key], &node.root).stdout,
            "997\n"
        );
    }
}

#[test]
fn a_component_with_the_number_of_a_user_keeps_its_key_file() {
    let node = Node::real("p256", "fresh");
    let script = r"cd etc/kubernetes; sed -i 's/^  securityContext:/&\n    runAsUser: 1001/' manifests/etcd.yaml
        chown 1001:1002 pki/etcd/server.*; chmod 640 pki/etcd/server.key; : >pki/etcd/server.crt";
    other("sh", &["-ec", script], &node.root).exits(0);
    node.run(&["run", "--yes"]).exits(0);
    let words = ["-c", "%u:%g %a", "etc/kubernetes/pki/etcd/server.key"];
    assert_eq!(other("stat", &words, &node.root).stdout, "1001:1002 640\n");
}

#[test]
fn refresh_gives_nothing_for_a_forgery_that_a_run_has_recorded() {
    let node = Node::real("p256", "expired");
    let attack = r#"echo jane:x:1000:1000::/home/jane:/bin/sh >etc/passwd
        forge -subj /O=kubeadm:cluster-admins/CN=kubernetes-admin; mkdir home/jane/.kube
        sed "s,client-certificate:.*,client-certificate-data: $(base64 -w0 home/jane/certificate),
            s,client-key:.*,client-key-data: $(base64 -w0 home/jane/key)," etc/kubernetes/admin.conf >home/jane/.kube/config
        chown -R 1000:1000 home/jane"#;
    let script = format!("{HOOK}{IN_HOME}{attack}");
    other("sh", &["-ec", &script], &node.root).exits(0);
    node.run(&["run", "--yes"]).exits(0);
    node.run(&[
        "kubeconfig",
        "refresh",
        "--for",
        "jane",
        "--readmit",
        "--yes",
    ])
    .prints("its certificate was not signed by this");
}

#[test]
fn a_lost_ca_is_not_taken_from_the_kubeconfig_of_another_account() {
    let node = Node::real("p256", "fresh");
    let script = "cd etc/kubernetes; chown 997 scheduler.conf; rm pki/ca.crt kubelet.conf
        chgrp 997 controller-manager.conf; chmod 660 controller-manager.conf
        sed -i 's/client-certificate-data: .*/client-certificate-data: eA==/' controller-manager.conf";
    other("sh", &["-ec", script], &node.root).exits(0);
    node.run(&["inspect"])
        .prints("take it out of /etc/kubernetes/admin.conf");
}

#[test]
fn an_attribute_whose_name_is_not_utf8_takes_no_memory() {
    let node = Node::real("p256", "expired");
    let script = r#"mkdir home/jane/.kube; touch home/jane/.kube/config; chown -R 1000 home/jane
        python3 -c 'import os; os.setxattr("home/jane/.kube/config", b"user." + b"\xff" * 84, b"")'
        ulimit -v 2000000; "$0" --root . inspect"#;
    // Before Linux 6.6, a file system in memory has no attributes of users.
    let on_disk = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let script = format!("cp -a \"$1/.\" .; {HOOK}{script}");
    other(
        "sh",
        &[
            "-ec",
            &script,
            crate::harness::BINARY,
            node.root.to_str().unwrap(),
        ],
        on_disk.path(),
    )
    .exits(3);
}

#[test]
fn a_kubeconfig_of_root_can_name_its_files_by_a_path_that_goes_up() {
    let script = "cp $pki/apiserver-kubelet-client.crt etc/hook/c; cp $pki/apiserver-kubelet-client.key etc/hook/k
        named ../hook/c ../hook/k etc/kubernetes/admin.conf";
    assert!(is_changed_by_run(script, "/etc/hook/c"));
}

#[test]
fn a_run_names_the_files_that_its_backup_lacks() {
    let node = Node::real("p256", "expired");
    other(
        "sh",
        &[
            "-ec",
            "cd etc/kubernetes; touch encryption.yaml; chown 1000 encryption.yaml",
        ],
        &node.root,
    )
    .exits(0);
    node.run(&["run", "--yes"])
        .exits(0)
        .says("not in the backup: /etc/kubernetes/encryption.yaml can be changed by a user");
}

#[test]
fn the_mode_of_a_kubeconfig_counts_besides_that_of_its_key() {
    let node = Node::real("p256", "expired");
    let script = "at=etc/kubernetes/admin.conf; named pki/c pki/k $at; chmod 644 $at";
    other("sh", &["-ec", &format!("{HOOK}{script}")], &node.root).exits(0);
    node.run(&["inspect", "--verbose"])
        .prints("admin.conf has mode 0644");
}

#[test]
fn the_owner_of_a_configuration_gets_renewals_but_no_new_names() {
    let script = r#"chmod 755 .; bash "$1/tests/lab/other-nodes" hard-way "$PWD"
        rk() { "$0" --root . run --all --yes; }
        refused() { rk 2>&1 | tr -s ' \n' ' ' | grep 'RK0303.* from /etc/etcd/c.yml, which another account'; }
        printf '[Service]\nExecStart=/usr/bin/etcd --config-file /etc/etcd/c.yml\n' >etc/systemd/system/etcd.service
        mkdir -p etc/etcd; printf '%s\n' 'advertise-client-urls: https://10.9.9.9:1' 'listen-client-urls: https://127.0.0.1:2379' \
            'client-transport-security: {cert-file: /etc/etcd/c, key-file: /etc/etcd/k}' >etc/etcd/c.yml
        chown -R 998 etc/etcd; refused
        chown -R 0 etc/etcd; rk
        chown -R 998 etc/etcd; rk
        sed -i s/10.9.9.9/kubernetes.default.svc/ etc/etcd/c.yml; refused"#;
    let root = tempfile::tempdir().unwrap();
    other(
        "sh",
        &[
            "-ec",
            script,
            crate::harness::BINARY,
            env!("CARGO_MANIFEST_DIR"),
        ],
        root.path(),
    )
    .exits(0);
}

#[test]
fn a_link_of_an_account_does_not_pass_a_directory_that_is_closed_to_it() {
    for (mode, group, is_reached) in [
        (755, 0, true),
        (750, 0, false),
        (750, 997, false),
        // A link can get any group in a set-group-ID directory.
        (750, 998, false),
        (705, 997, false),
    ] {
        let node = Node::real("p256", "expired");
        let script = format!(
            "mkdir -p pods/data; chmod {mode} pods; chgrp {group} pods; key=etc/kubernetes/pki/etcd/peer.key; mv $key pods/data/k
            ln -s /pods/data/k $key; chown -hR 998:998 pods/data $key"
        );
        other("sh", &["-ec", &script], &node.root).exits(0);
        let before = node.read("/pods/data/k");
        node.run(&["run", "--yes"])
            .exits(if is_reached { 0 } else { 5 });
        assert_eq!(node.read("/pods/data/k") != before, is_reached);
    }
}

#[test]
fn a_backup_has_no_file_that_is_reached_through_a_process() {
    let node = Node::real("p256", "expired");
    let script = r#"mkdir -p proc ".$PWD"; mount -t proc none proc; echo 'a: b' >".$PWD/x.conf"
        echo "KUBELET_KUBEADM_ARGS=--config-dir=/proc/$$/cwd" >var/lib/kubelet/kubeadm-flags.env
        "$0" --root . backup create 2>&1; ! tar -tf var/lib/rescue-kit/backups/* | grep x.conf"#;
    other(
        "unshare",
        &["--mount", "sh", "-ec", script, crate::harness::BINARY],
        &node.root,
    )
    .exits(0)
    .prints("through a process");
}

//! `ca rotate` and `sa rotate`: each phase is checked with other programs and rolled back exactly.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use crate::cases;
use crate::harness::{self, Node, Ran, other};

const CA: &str = "/etc/kubernetes/pki/ca.crt";
const SIGNING: &str = "/etc/kubernetes/pki/ca-signing.crt";
const MANIFEST: &str = "/etc/kubernetes/manifests/kube-controller-manager.yaml";

/// The configuration with which `openssl ca` creates a CA with chosen dates.
const COMPANY: &str = "[req]
distinguished_name = dn
[dn]
[ca]
default_ca = own
[own]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
policy = any
x509_extensions = authority
[any]
organizationName = optional
commonName = supplied
[authority]
basicConstraints = critical,CA:TRUE
keyUsage = critical,keyCertSign
subjectKeyIdentifier = hash
";

/// A node, and the directory with the new CAs or keys.
struct Setup {
    node: Node,
    stick: TempDir,
}

impl Setup {
    /// A node with new CAs for all its CAs.
    fn of(case: &str) -> Self {
        let setup = Self::bare(case);
        setup
            .node
            .run(&["ca", "rotate", "begin", "--out", &setup.dir(), "--yes"])
            .exits(0);
        setup
    }

    fn bare(case: &str) -> Self {
        Self {
            node: Node::real(case, "fresh"),
            stick: TempDir::new().unwrap(),
        }
    }

    fn dir(&self) -> String {
        self.stick.path().join("new").display().to_string()
    }

    fn successor(&self, name: &str) -> PathBuf {
        self.stick.path().join("new").join(name)
    }

    fn rotate(&self, what: &str, phase: &str) -> Ran {
        let dir = self.dir();
        let mut words = vec![what, "rotate", phase, "--yes"];
        if phase != "drop" {
            words.extend(["--from", &dir]);
        }
        self.node.run(&words)
    }

    /// Rolls back this many runs.
    fn undo(&self, runs: usize) {
        for _ in 0..runs {
            self.node.run(&["rollback", "--yes"]).exits(0);
        }
    }

    /// Asserts that Go accepts every certificate except the kubelet's self-signed one.
    fn assert_judged(&self, when: &str) {
        let root = self.node.root.to_str().unwrap();
        let judged = cases::judge(&["tree", root]);
        let bad: Vec<&str> = judged
            .stdout
            .lines()
            .filter(|line| line.starts_with("bad"))
            .collect();
        assert_eq!(bad, [""; 0], "{when}");
    }

    fn position(&self, id: &str) -> String {
        let said = self.node.json(&["ca", "rotate"]);
        let rows = said["authorities"].as_array().unwrap();
        let row = rows.iter().find(|row| row["id"] == id).unwrap();
        row["position"].as_str().unwrap().to_owned()
    }

    fn certificates(&self, path: &str) -> usize {
        let text = String::from_utf8(self.node.read(path)).unwrap();
        text.matches("BEGIN CERTIFICATE").count()
    }
}

#[test]
fn new_cas_are_not_taken_from_a_directory_that_others_can_change() {
    use std::os::unix::fs::{PermissionsExt as _, chown};
    let setup = Setup::of("p256");
    let words = ["ca", "rotate", "trust", "--from", &setup.dir(), "--yes"];
    chown(setup.successor("ca.crt"), Some(1000), Some(1000)).unwrap();
    let why = format!("{}/ca.crt can be changed by user 1000", setup.dir());
    crate::means::refused(&setup.node, &words, 5, &why);
    let open = fs::Permissions::from_mode(0o777);
    fs::set_permissions(setup.stick.path(), open).unwrap();
    let why = format!("{} can be changed by user 65534", setup.dir());
    crate::means::refused(&setup.node, &words, 5, &why);
    // Nobody could exchange a file here, but add one.
    chown(setup.successor("ca.crt"), Some(0), Some(0)).unwrap();
    let [shut, sticky] = [0o755, 0o1777].map(fs::Permissions::from_mode);
    fs::set_permissions(setup.stick.path(), shut).unwrap();
    fs::set_permissions(setup.dir(), sticky).unwrap();
    crate::means::refused(&setup.node, &words, 5, &why);
}

#[test]
fn every_real_tree_replaces_its_cas_in_three_phases_and_rolls_back() {
    cases::each(|case| {
        // Another CA issued the CA of this tree.
        if case == "intermediate" {
            return;
        }
        let setup = Setup::of(case);
        let before = setup.node.snapshot();
        for (phase, position) in [
            ("trust", "trusted"),
            ("sign", "signing"),
            ("drop", "settled"),
        ] {
            setup.rotate("ca", phase).exits(0);
            setup.assert_judged(&format!("{case} after {phase}"));
            assert_eq!(setup.position("ca"), position, "{case}");
            setup.node.run(&["verify"]).exits(0);
            setup.rotate("ca", phase).exits(0).prints("nothing to do");
        }
        let held = fs::read(cases::resolved(&setup.node.root, CA)).unwrap();
        assert_eq!(held, fs::read(setup.successor("ca.crt")).unwrap());
        setup.undo(3);
        assert_eq!(setup.node.snapshot(), before, "{case}");
    });
}

#[test]
fn a_ca_that_is_a_minute_old_can_be_replaced() {
    let setup = Setup::bare("p256");
    let later = "date -u -d \"$(openssl x509 -in ca.crt -noout -startdate | cut -d= -f2) + 1 minute\" +%FT%TZ";
    let pki = setup.node.path("/etc/kubernetes/pki");
    let now = other("sh", &["-ec", later], &pki).exits(0).stdout;
    let begin = ["--now", now.trim(), "--yes", "ca", "rotate", "begin"];
    let dir = setup.dir();
    setup
        .node
        .run(&[&begin[..], &["--out", &dir]].concat())
        .exits(0);
    setup.rotate("ca", "trust").exits(0);
    assert_eq!(setup.position("ca"), "trusted");
}

#[test]
fn the_controller_manager_signs_with_a_single_ca_certificate() {
    let setup = Setup::of("rsa");
    let manifest = setup.node.read(MANIFEST);
    let former = setup.node.read(CA);
    setup.rotate("ca", "trust").exits(0);
    let said = String::from_utf8(setup.node.read(MANIFEST)).unwrap();
    assert!(said.contains("--cluster-signing-cert-file=/etc/kubernetes/pki/ca-signing.crt\n"));
    assert_eq!(
        said.lines().count(),
        String::from_utf8_lossy(&manifest).lines().count()
    );
    assert_eq!(setup.node.read(SIGNING), former);
    assert_eq!(setup.certificates(CA), 2);
    setup.rotate("ca", "sign").exits(0);
    let new = fs::read(setup.successor("ca.crt")).unwrap();
    assert_eq!(setup.node.read(SIGNING), new);
    assert_eq!(setup.node.read(CA), [new, former].concat());
    let key = "/etc/kubernetes/pki/ca.key";
    assert_eq!(
        setup.node.read(key),
        fs::read(setup.successor("ca.key")).unwrap()
    );
    setup.rotate("ca", "drop").exits(0);
    assert_eq!(setup.node.read(MANIFEST), manifest);
    assert!(!setup.node.path(SIGNING).exists());
}

#[test]
fn a_phase_is_refused_before_the_previous_one() {
    let setup = Setup::of("p256");
    let before = setup.node.snapshot();
    setup.rotate("ca", "sign").exits(5).says(
        "RK0106 CA ca (/etc/kubernetes/pki/ca.crt) cannot be replaced yet: this node does not trust the new CA",
    );
    setup.rotate("ca", "drop").exits(0).prints("nothing to do");
    assert_eq!(setup.node.snapshot(), before);
    setup.rotate("ca", "trust").exits(0);
    let before = setup.node.snapshot();
    setup
        .rotate("ca", "drop")
        .exits(5)
        .says("still signs with the older of its two CAs");
    fs::remove_file(setup.successor("ca.key")).unwrap();
    setup
        .rotate("ca", "sign")
        .exits(5)
        .says("cannot be replaced: the new CA's key is missing")
        .says("rescue-kit csr generate --all");
    assert_eq!(setup.node.snapshot(), before);
}

#[test]
fn the_old_ca_cannot_be_dropped_while_one_of_its_certificates_is_used() {
    let setup = Setup::of("p256");
    let conf = "/etc/kubernetes/scheduler.conf";
    setup.rotate("ca", "trust").exits(0);
    let of_former = setup.node.read(conf);
    setup.rotate("ca", "sign").exits(0);
    setup.node.write(conf, of_former);
    let before = setup.node.snapshot();
    setup.rotate("ca", "drop").exits(5).says(
        "is still needed: scheduler.conf (/etc/kubernetes/scheduler.conf) is of the former CA",
    );
    assert_eq!(setup.node.snapshot(), before);
    setup.rotate("ca", "sign").exits(0);
    setup.rotate("ca", "drop").exits(0);
    setup.assert_judged("after the second attempt");
}

#[test]
fn a_single_ca_can_be_rotated() {
    let setup = Setup::bare("rsa");
    let dir = setup.dir();
    let begin = [
        "ca",
        "rotate",
        "begin",
        "etcd-ca",
        "--key-algorithm",
        "ecdsa-p256",
    ];
    let made = setup
        .node
        .run(&[&begin[..], &["--out", &dir, "--yes"]].concat())
        .exits(0);
    made.prints("etcd-ca.key  its ecdsa-p256 key: for control-plane nodes only");
    setup.rotate("ca", "trust").exits(0);
    assert_eq!(setup.position("etcd-ca"), "trusted");
    assert_eq!(setup.position("ca"), "settled");
    assert!(!setup.node.path(SIGNING).exists());
    let named = ["ca", "rotate", "sign", "ca", "--from", &dir, "--yes"];
    setup.node.run(&named).exits(2).says("has no ca.crt");
    setup.rotate("ca", "sign").exits(0);
    setup.rotate("ca", "drop").exits(0);
    setup.assert_judged("after all");
}

#[test]
fn a_company_ca_without_key_on_the_node_replaces_the_old_ca() {
    let setup = Setup::bare("rsa");
    let desk = setup.stick.path();
    fs::create_dir(desk.join("new")).unwrap();
    fs::write(desk.join("ca.cnf"), COMPANY).unwrap();
    let line = "openssl req -new -newkey rsa:2048 -nodes -keyout company.key -out company.csr -subj '/O=Bank/CN=Internal CA' -config ca.cnf 2>&1;
        touch index; echo 4711 >serial; openssl ca -batch -selfsign -notext -config ca.cnf -keyfile company.key -in company.csr -out new/ca.crt \
            -startdate 20200101000000Z -enddate 20400101000000Z 2>&1";
    cases::shell(line, &[], desk).exits(0);
    setup.rotate("ca", "trust").exits(0);
    setup.assert_judged("trusting the company's");
    let csrs = desk.join("csrs").display().to_string();
    let of_ca = "kubelet-client,apiserver,apiserver-kubelet-client,controller-manager.conf,scheduler.conf,admin.conf,super-admin.conf";
    let generate = [
        "csr", "generate", "--all", "--only", of_ca, "--out", &csrs, "--yes",
    ];
    setup.node.run(&generate).exits(0);
    let (cert, key) = (setup.successor("ca.crt"), desk.join("company.key"));
    let sign = [
        "csr",
        "sign",
        &csrs,
        "--ca-cert",
        cert.to_str().unwrap(),
        "--ca-key",
        key.to_str().unwrap(),
        "--yes",
        "--profile",
        "kubeadm",
    ];
    harness::run(&sign, &[]).exits(0);
    setup.node.run(&["csr", "install", &csrs, "--yes"]).exits(0);
    setup.assert_judged("with leaves of the company's");
    let before = setup.node.snapshot();
    let drop = ["ca", "rotate", "drop", "--from", &setup.dir(), "--yes"];
    setup.node.run(&drop).exits(0);
    assert_eq!(setup.node.read(CA), fs::read(cert).unwrap());
    // The node no longer has a CA key, like a kubeadm node with an external CA.
    assert!(!setup.node.path("/etc/kubernetes/pki/ca.key").exists());
    let manifest = String::from_utf8(setup.node.read(MANIFEST)).unwrap();
    assert!(!manifest.contains("--cluster-signing-"), "{manifest}");
    setup.assert_judged("with the company's alone");
    setup.node.run(&["rollback", "--yes"]).exits(0);
    assert_eq!(setup.node.snapshot(), before);
}

#[test]
fn an_intermediate_ca_replaces_the_old_ca() {
    let setup = Setup::bare("rsa");
    let before = setup.node.snapshot();
    let line = "mkdir new; ca='basicConstraints=critical,CA:TRUE'; key='-newkey rsa:2048 -nodes'
        openssl req -x509 $key -keyout root.key -out root.crt -days 7000 -subj '/O=Bank/CN=Root' -addext 'keyUsage=critical,keyCertSign' 2>&1
        openssl req $key -keyout new/ca.key -out below.csr -subj '/O=Bank/CN=Below' 2>&1
        printf \"$ca\nkeyUsage=critical,keyCertSign\nsubjectKeyIdentifier=hash\nauthorityKeyIdentifier=keyid\n\" >below.ext
        openssl x509 -req -in below.csr -CA root.crt -CAkey root.key -set_serial 7 -days 3650 -extfile below.ext -out below.crt 2>&1
        cat below.crt root.crt >new/ca.crt";
    cases::shell(line, &[], setup.stick.path()).exits(0);
    for phase in ["trust", "sign", "drop"] {
        setup.rotate("ca", phase).exits(0);
        setup.assert_judged(phase);
        setup.rotate("ca", phase).exits(0).prints("nothing to do");
    }
    let given = fs::read(setup.successor("ca.crt")).unwrap();
    assert_eq!(setup.node.read(CA), given);
    assert_eq!(setup.certificates(SIGNING), 1);
    let manifest = String::from_utf8(setup.node.read(MANIFEST)).unwrap();
    assert!(manifest.contains("--cluster-signing-cert-file=/etc/kubernetes/pki/ca-signing.crt\n"));
    setup.node.run(&["run", "--all", "--yes"]).exits(0);
    setup.assert_judged("renewed below the root");
    setup.undo(4);
    assert_eq!(setup.node.snapshot(), before);
}

#[test]
fn a_key_that_is_emptied_after_the_first_phase_is_replaced_with_the_file_that_signs() {
    let setup = Setup::of("p256");
    setup.rotate("ca", "trust").exits(0);
    setup.node.write("/etc/kubernetes/pki/ca.key", "");
    setup.rotate("ca", "trust").exits(5).says("--key-is-lost");
    let again = ["--from", &setup.dir(), "--key-is-lost", "--yes"];
    let again = [&["ca", "rotate", "trust"][..], &again].concat();
    setup.node.run(&again).exits(0);
    let new = fs::read(setup.successor("ca.crt")).unwrap();
    assert_eq!(setup.node.read(SIGNING), new);
    setup.rotate("ca", "sign").exits(0);
    setup.rotate("ca", "drop").exits(0);
    setup.assert_judged("with another key");
}

#[test]
fn all_files_with_which_the_controller_manager_signs_get_the_new_ca() {
    let setup = Setup::of("p256");
    let script = r"cd etc/kubernetes; for name in one two; do cp pki/ca.crt pki/$name.crt; cp pki/ca.key pki/$name.key; done
        sed -i -E 's,(.*)--cluster-signing-(cert|key)-file=.*[.](...),\1--cluster-signing-kubelet-client-\2-file=/etc/kubernetes/pki/one.\3\n\1--cluster-signing-kubelet-serving-\2-file=/etc/kubernetes/pki/two.\3,' manifests/kube-controller-manager.yaml";
    other("sh", &["-ec", script], &setup.node.root).exits(0);
    for phase in ["trust", "sign", "drop"] {
        setup.rotate("ca", phase).exits(0);
    }
    for name in ["one", "two"] {
        let at = |end: &str| {
            format!(
                "{}/etc/kubernetes/pki/{name}.{end}",
                setup.node.root.display()
            )
        };
        let (ca, cert, key) = (setup.successor("ca.crt"), at("crt"), at("key"));
        let ca = ca.to_str().unwrap();
        cases::judge(&[
            "verify", "-ca", ca, "-cert", &cert, "-key", &key, "-usage", "client",
        ])
        .exits(0);
    }
}

#[test]
fn a_user_gets_no_key_of_the_new_ca_for_a_certificate_of_the_former_one() {
    let setup = Setup::of("p256");
    let shell = |script: &str| {
        other(
            "sh",
            &["-ec", script],
            &setup.node.path("/etc/kubernetes/pki"),
        )
        .exits(0)
    };
    shell(
        "mkdir -p own ../../../kept; cp etcd/healthcheck-client.* ../../../kept; chown 1000 own
        for end in crt key; do mv apiserver-etcd-client.$end own/$end; done
        sed -i 's,pki/apiserver-etcd-client.,pki/own/,' ../manifests/kube-apiserver.yaml",
    );
    setup.rotate("ca", "trust").exits(0);
    setup.rotate("ca", "sign").exits(0);
    shell("for end in crt key; do install -o 1000 -m 600 ../../../kept/*.$end own/$end; done");
    setup.rotate("ca", "sign").exits(0);
    assert_eq!(shell("stat -c %u own/key").stdout, "0\n");
}

#[test]
fn the_empty_signing_flags_of_an_external_ca_name_no_file() {
    let node = Node::real("p256", "fresh");
    let script = "cd etc/kubernetes; rm pki/ca.key; sed -i '/cluster-signing/s/=.*/=/' manifests/kube-controller-manager.yaml";
    other("sh", &["-ec", script], &node.root).exits(0);
    node.run(&["verify"]).exits(0);
}

#[test]
fn a_signing_file_that_does_not_fit_the_key_is_named() {
    let setup = Setup::of("p256");
    setup.rotate("ca", "trust").exits(0);
    let other = fs::read(setup.successor("ca.crt")).unwrap();
    setup.node.write(SIGNING, other);
    setup
        .node
        .run(&["verify"])
        .prints("which is not the key of");
}

/// A node whose controller manager signs with the copies `s.crt` and `s.key`, after a script has run in `pki`.
fn with_signing_files(script: &str) -> Setup {
    let setup = Setup::of("p256");
    let script = format!(
        r"cp ca.crt s.crt; cp ca.key s.key; sed -i '/cluster-signing/s,pki/ca,pki/s,' ../manifests/kube-controller-manager.yaml; {script}"
    );
    let pki = setup.node.path("/etc/kubernetes/pki");
    other("sh", &["-ec", &script], &pki).exits(0);
    setup
}

#[test]
fn signing_files_that_the_controller_manager_cannot_read_are_named() {
    for (script, words) in [
        ("sed -i 's/^/ /' s.key", "s.key, which has a form"),
        (
            "sed -i 's/^/ /' s.crt",
            "but /etc/kubernetes/pki/s.crt has a form",
        ),
        ("cat etcd/ca.crt >>s.crt", "more than one certificate"),
    ] {
        let node = with_signing_files(script).node;
        node.run(&["verify"]).prints(words);
    }
}

#[test]
fn a_signing_key_that_does_not_fit_fails_the_cold_start() {
    let node = with_signing_files("cp etcd/ca.key s.key").node;
    node.run(&["verify", "--cold-start"]).exits(3);
}

#[test]
fn a_rotation_replaces_no_key_that_also_signs_tokens() {
    for name in ["s", "ca", "link"] {
        let setup = with_signing_files(&format!(
            "openssl pkey -in ca.key -pubout >sa.pub; ln -s ca.key link.key; sed -i 's,pki/sa.key,pki/{name}.key,' ../manifests/*"
        ));
        setup
            .rotate("ca", "trust")
            .exits(5)
            .says("also uses for tokens");
        let hint = format!(
            "cp {name}.key sa.key; sed -i '/service-account/s,pki/{name}.key,pki/sa.key,' ../manifests/*"
        );
        let pki = setup.node.path("/etc/kubernetes/pki");
        other("sh", &["-ec", &hint], &pki).exits(0);
        for phase in ["trust", "sign", "drop"] {
            setup.rotate("ca", phase).exits(0);
        }
        setup.node.run(&["verify"]).exits(0).prints("in order");
    }
}

#[test]
fn a_ca_signs_although_a_damaged_certificate_follows_its_key() {
    let node = Node::real("p256", "expired");
    let pki = node.path("/etc/kubernetes/pki");
    other("sh", &["-ec", "head -n 3 ca.crt >>ca.key"], &pki).exits(0);
    let [cert, key] = ["ca.crt", "ca.key"].map(|name| pki.join(name).display().to_string());
    cases::judge(&[
        "verify", "-ca", &cert, "-cert", &cert, "-key", &key, "-usage", "client",
    ])
    .exits(0);
    let requests = node.root.with_file_name("requests").display().to_string();
    node.run(&["csr", "generate", "--only", "apiserver", "--out", &requests])
        .exits(0);
    node.run(&[
        "csr",
        "sign",
        &requests,
        "--profile",
        "kubeadm",
        "--ca-cert",
        &cert,
        "--ca-key",
        &key,
        "--yes",
    ])
    .exits(0);
    node.run(&["run", "--yes"]).exits(0).prints("in order");
}

#[test]
fn the_disk_of_an_etcd_machine_keeps_its_names_in_a_rotation_and_is_told_which_it_loses() {
    let setup = Setup::bare("p256");
    let script = "cd etc/kubernetes; rm *.conf manifests/kube-* pki/*.*";
    other("sh", &["-ec", script], &setup.node.root).exits(0);
    let run = |words: &[&str]| {
        setup
            .node
            .run(&[words, &["--profile", "kubeadm-etcd"]].concat())
    };
    let dir = setup.dir();
    run(&["run", "--san", "etcd-server=etcd.example.org", "--yes"]).exits(0);
    run(&["ca", "rotate", "begin", "--out", &dir, "--yes"]).exits(0);
    for phase in ["trust", "sign", "drop"] {
        run(&["ca", "rotate", phase, "--from", &dir, "--yes"]).exits(0);
    }
    setup.node.remove("/etc/kubernetes/pki/etcd/server.key");
    run(&["plan"])
        .prints("loses names")
        .prints("etcd.example.org");
}

#[test]
fn a_ca_with_a_lost_key_can_be_replaced() {
    let setup = Setup::bare("rsa");
    setup.node.remove("/etc/kubernetes/pki/ca.key");
    let begin = [
        "ca",
        "rotate",
        "begin",
        "ca",
        "--out",
        &setup.dir(),
        "--yes",
    ];
    setup.node.run(&begin).exits(0).prints("rsa-2048");
    let before = setup.node.snapshot();
    setup.rotate("ca", "trust").exits(5).says("--key-is-lost");
    assert_eq!(setup.node.snapshot(), before);
    setup
        .node
        .run(&[
            "ca",
            "rotate",
            "trust",
            "--from",
            &setup.dir(),
            "--key-is-lost",
            "--yes",
        ])
        .exits(0);
    // The old CA key is lost, so the new CA must sign the kubelets' requests at once.
    let new = fs::read(setup.successor("ca.crt")).unwrap();
    assert_eq!(setup.node.read(SIGNING), new);
    assert!(setup.node.read(CA).starts_with(&new));
    setup.rotate("ca", "trust").exits(0).prints("nothing to do");
    setup.rotate("ca", "sign").exits(0);
    setup.rotate("ca", "drop").exits(0);
    setup.assert_judged("with another key");
    assert_eq!(setup.node.read(CA), new);
    setup.undo(3);
    assert_eq!(setup.node.snapshot(), before);
}

#[test]
fn the_hint_of_inspect_restores_a_lost_ca_certificate() {
    let setup = Setup::bare("p256");
    let held = setup.node.read(CA);
    setup.node.remove(CA);
    let findings = setup.node.json(&["inspect"])["findings"].clone();
    let mut findings = findings.as_array().unwrap().iter();
    let found = findings.find(|found| found["code"] == "RK0103" && found["subject"] == "ca");
    let hint = found.unwrap()["hint"].as_str().unwrap().to_owned();
    // A command would follow the links of a copy, so the hint only names the file.
    assert!(!hint.contains("sed "), "{hint}");
    let (_, rest) = hint.split_once("take it out of /").expect(&hint);
    let (file, _) = rest.split_once(" of the copy").expect(&hint);
    let line = format!("sed -n 's/.*certificate-authority-data: //p' {file} | base64 -d");
    let again = cases::shell(&line, &[], &setup.node.root).exits(0).stdout;
    assert_eq!(again.as_bytes(), held);
}

#[test]
fn new_ca_keys_are_not_written_where_another_user_can_replace_them() {
    let setup = Setup::bare("p256");
    std::os::unix::fs::chown(setup.stick.path(), Some(1000), Some(1000)).unwrap();
    for what in ["ca", "sa"] {
        let words = [what, "rotate", "begin", "--out", &setup.dir(), "--yes"];
        setup
            .node
            .run(&words)
            .exits(5)
            .says("can be changed by user 1000");
    }
    let template = concat!(env!("CARGO_MANIFEST_DIR"), "/templates/ca.json");
    let init = [
        "ca",
        "init",
        "--template",
        template,
        "--out",
        &setup.dir(),
        "--yes",
    ];
    setup
        .node
        .run(&init)
        .exits(5)
        .says("can be changed by user 1000");
    assert_eq!(fs::read_dir(setup.stick.path()).unwrap().count(), 0);
}

#[test]
fn every_unusable_new_ca_is_refused_with_its_own_message() {
    let setup = Setup::of("p256");
    let before = setup.node.snapshot();
    let put = |name: &str, text: &[u8]| fs::write(setup.successor(name), text).unwrap();
    let refused = |code: i32, sentence: &str| {
        setup.rotate("ca", "trust").exits(code).says(sentence);
        assert_eq!(setup.node.snapshot(), before, "{sentence}");
    };
    let own = fs::read(setup.successor("ca.crt")).unwrap();
    put(
        "ca.crt",
        &setup.node.read("/etc/kubernetes/pki/front-proxy-ca.crt"),
    );
    refused(
        5,
        "new/ca.key does not match the public key in this directory",
    );
    fs::remove_file(setup.successor("ca.key")).unwrap();
    put(
        "ca.crt",
        &setup.node.read("/etc/kubernetes/pki/apiserver.crt"),
    );
    refused(
        5,
        "cannot be replaced by CN=kube-apiserver, which is not a CA certificate",
    );
    put("ca.crt", b"nothing");
    refused(5, "new/ca.crt");
    put("ca.crt", &own);
    put("ca.key", b"nothing");
    refused(5, "new/ca.key");
    fs::remove_file(setup.successor("ca.key")).unwrap();
    let renewed = Node::real("p256", "fresh");
    renewed.run(&["ca", "renew", "ca", "--yes"]).exits(0);
    put("ca.crt", &renewed.read(CA));
    refused(5, "has the same key as the new CA");
}

#[test]
fn rotate_begin_refuses_to_replace_an_intermediate_ca() {
    let setup = Setup::bare("intermediate");
    let words = [
        "ca",
        "rotate",
        "begin",
        "ca",
        "--out",
        &setup.dir(),
        "--yes",
    ];
    setup
        .node
        .run(&words)
        .exits(5)
        .says("is an intermediate CA: the CA above it has to issue the new one");
}

/// kube-apiserver 1.37 exits with each of these.
#[test]
fn a_key_for_tokens_that_kubernetes_refuses_is_neither_made_nor_passed() {
    for (change, why) in [
        (
            "openssl genpkey -algorithm ed25519 -out sa.key; openssl pkey -in sa.key -pubout -out sa.pub",
            "sa has a key that is of a kind",
        ),
        (
            "sed -i 's/EC PRIVATE/RSA PRIVATE/' sa.key",
            "sa has a key that has a PEM label",
        ),
    ] {
        let node = Node::real("p256", "fresh");
        let out = node.root.with_file_name("new").display().to_string();
        node.run(&[
            "sa",
            "rotate",
            "begin",
            "--key-algorithm=ed25519",
            "--out",
            &out,
            "--yes",
        ])
        .exits(2);
        other("sh", &["-ec", change], &node.path("/etc/kubernetes/pki")).exits(0);
        node.run(&["verify"]).exits(3).prints(why);
    }
}

#[test]
fn the_token_key_is_replaced_in_three_phases_and_rolled_back() {
    for case in ["rsa", "p256"] {
        let setup = Setup::bare(case);
        let (public, private) = ("/etc/kubernetes/pki/sa.pub", "/etc/kubernetes/pki/sa.key");
        let before = setup.node.snapshot();
        let former = setup.node.read(public);
        setup
            .node
            .run(&["sa", "rotate", "begin", "--out", &setup.dir(), "--yes"])
            .exits(0);
        let new = fs::read(setup.successor("sa.pub")).unwrap();
        setup
            .rotate("sa", "sign")
            .exits(5)
            .says("because the API server does not trust the new key");
        setup.rotate("sa", "trust").exits(0);
        assert_eq!(
            setup.node.read(public),
            [former.clone(), new.clone()].concat()
        );
        setup.rotate("sa", "trust").exits(0).prints("nothing to do");
        setup.rotate("sa", "sign").exits(0);
        assert_eq!(setup.node.read(public), [new.clone(), former].concat());
        let line = "openssl pkey -in etc/kubernetes/pki/sa.key -pubout";
        let derived = cases::shell(line, &[], &setup.node.root).exits(0).stdout;
        assert_eq!(derived.as_bytes(), new);
        assert_eq!(
            setup.node.read(private),
            fs::read(setup.successor("sa.key")).unwrap()
        );
        setup.rotate("sa", "drop").exits(0);
        assert_eq!(setup.node.read(public), new);
        setup.node.run(&["verify"]).exits(0);
        setup.undo(3);
        assert_eq!(setup.node.snapshot(), before);
    }
}

#[test]
fn an_interrupted_rotation_can_be_finished_or_undone() {
    for way in ["resume", "rollback"] {
        let setup = Setup::of("p256");
        setup.rotate("ca", "trust").exits(0);
        let before = setup.node.snapshot();
        let dir = setup.dir();
        let words = ["ca", "rotate", "sign", "--from", &dir, "--yes"];
        let env = [("RESCUE_KIT_FAIL", "act:c03:forward=abort")];
        setup.node.run_with(&words, &env).exits(134);
        setup.node.run(&[way, "--yes"]).exits(0);
        setup.assert_judged(way);
        if way == "rollback" {
            assert_eq!(setup.node.snapshot(), before);
        } else {
            assert_eq!(setup.position("ca"), "signing");
        }
    }
}

#[test]
fn rotate_without_a_phase_and_inspect_show_the_state_of_the_rotation() {
    let setup = Setup::of("rsa");
    let told = setup.node.run(&["ca", "rotate"]).exits(0);
    told.prints("one CA signs and is trusted");
    setup.rotate("ca", "trust").exits(0);
    let told = setup.node.run(&["ca", "rotate"]).exits(0).stdout;
    let wide: Vec<&str> = told
        .lines()
        .filter(|line| line.chars().count() > 80 && !line.contains("join hash"))
        .collect();
    assert_eq!(wide, [""; 0]);
    let line = "openssl x509 -in etc/kubernetes/pki/ca.crt -pubkey -noout | openssl pkey -pubin -outform der | sha256sum";
    let hash = cases::shell(line, &[], &setup.node.root).exits(0).stdout;
    let hash = hash.split(' ').next().unwrap();
    assert!(told.contains(&format!("join hash     sha256:{hash}")));
    let findings = setup.node.json(&["inspect"])["findings"].clone();
    let mut texts = findings
        .as_array()
        .unwrap()
        .iter()
        .map(|found| &found["text"]);
    let text = "CA ca (/etc/kubernetes/pki/ca.crt) is being rotated: two CAs are trusted, the older one signs";
    let is_told = |said: &serde_json::Value| said.as_str().unwrap().starts_with(text);
    assert!(texts.any(is_told), "{findings:#}");
}

/// Unlike a directory of his in `/tmp`, a user's home may get other files.
#[test]
fn new_ca_keys_are_not_written_into_the_home_of_a_user() {
    let node = Node::real("p256", "fresh");
    let home = node.root.with_file_name("jane");
    fs::create_dir(&home).unwrap();
    std::os::unix::fs::chown(&home, Some(1000), Some(1000)).unwrap();
    for out in [&home, &home.join("new")] {
        let out = out.to_str().unwrap();
        node.run(&["ca", "rotate", "begin", "--out", out, "--yes"])
            .exits(5)
            .says("can be changed by user 1000");
    }
    assert_eq!(fs::read_dir(home).unwrap().count(), 0);
}

//! What `csr sign` signs, and what it refuses.

use std::fs;
use std::os::unix::fs::symlink;

use super::answers::{RFC3339, date};
use super::{AUTHORITIES, Trip};
use crate::harness::{BINARY, Node, Ran};
use crate::pty::{CONSOLE, Terminal};

/// Asserts that `csr sign` refuses with this message and hint, and signs nothing.
#[track_caller]
fn refused(trip: &Trip, words: &[&str], sentence: &str, hint: &str) -> Ran {
    let ran = trip
        .sign("ca", words)
        .exits(5)
        .says("refused; nothing was signed")
        .says(&format!("critical RK0802 {sentence}"))
        .says(&format!("hint: {hint}"));
    assert_eq!(answers(trip), Vec::<String>::new());
    ran
}

/// The signed certificates on the stick.
fn answers(trip: &Trip) -> Vec<String> {
    let names = fs::read_dir(trip.stick()).unwrap();
    let names = names.map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| name.contains(".crt")).collect();
    names.sort();
    names
}

fn entry(manifest: &mut serde_json::Value, id: &str) -> usize {
    let entries = manifest["requests"].as_array().unwrap();
    entries.iter().position(|entry| entry["id"] == id).unwrap()
}

/// Creates a request with a matching manifest entry, for this subject and these extensions.
fn plant(trip: &Trip, id: &str, subject: &str, extensions: &[&str]) {
    let csr = format!("stick/{id}.csr");
    trip.openssl(&["genpkey", "-algorithm", "ed25519", "-out", "planted.key"]);
    let mut words = vec![
        "req",
        "-new",
        "-key",
        "planted.key",
        "-subj",
        subject,
        "-out",
        &csr,
    ];
    for extension in extensions {
        words.extend(["-addext", extension]);
    }
    trip.openssl(&words);
    let der = |words: &[&str]| {
        let sum = format!("openssl {} | sha256sum", words.join(" "));
        let said = crate::harness::other("sh", &["-c", &sum], trip.desk.path())
            .exits(0)
            .stdout;
        said.split_whitespace().next().unwrap().to_owned()
    };
    let sha256 = der(&["req", "-in", &csr, "-outform", "der"]);
    let spki = der(&["pkey", "-in", "planted.key", "-pubout", "-outform", "der"]);
    trip.forge(|manifest| {
        let index = entry(manifest, id);
        let entry = &mut manifest["requests"][index];
        entry["sha256"] = sha256.into();
        entry["spki_sha256"] = spki.into();
    });
}

#[test]
fn csr_sign_signs_only_requests_for_this_ca() {
    let trip = Trip::generated("p256");
    trip.sign("etcd-ca", &[])
        .exits(0)
        .prints("etcd-server signed until")
        .prints("apiserver is for another CA")
        .prints("4 signed, 0 signed before, 8 for another CA");
    trip.sign("etcd-ca", &[])
        .exits(0)
        .prints("0 signed, 4 signed before, 8 for another CA");
    let before = fs::read(trip.on_stick("etcd-server.crt")).unwrap();
    trip.sign("etcd-ca", &["--again", "--only", "etcd-server"])
        .exits(0)
        .prints("1 signed");
    assert_ne!(fs::read(trip.on_stick("etcd-server.crt")).unwrap(), before);
    let json = trip.sign("ca", &["--output", "json"]).exits(0).json();
    assert_eq!(json["schema"], "rescue-kit/csr/v1");
    assert_eq!(
        (&json["signed"], &json["changed"]),
        (&7.into(), &true.into())
    );
}

#[test]
fn validity_is_limited_by_max_validity_and_the_ca() {
    let trip = Trip::generated("p256");
    trip.sign("ca", &["--only", "apiserver", "--max-validity", "30d"])
        .exits(0)
        .prints(", the longest allowed validity");
    let long = Trip::of("p256");
    long.generate(&["--only", "apiserver", "--validity", "9000d"])
        .exits(0);
    long.sign("ca", &["--max-validity", "9000d"]).exits(0);
    let ends = |trip: &Trip, cert: &str| {
        let words = ["x509", "-in", cert, "-noout", "-enddate"];
        trip.openssl(&words).stdout
    };
    assert_eq!(ends(&long, "stick/apiserver.crt"), ends(&long, "ca.crt"));
}

#[test]
fn a_request_without_manifest_entry_is_refused() {
    let trip = Trip::generated("p256");
    fs::copy(trip.on_stick("apiserver.csr"), trip.on_stick("extra.csr")).unwrap();
    refused(
        &trip,
        &[],
        "extra.csr is not named by the manifest",
        "move it away, or ask for the folder again",
    );
}

#[test]
fn a_changed_request_is_refused() {
    let trip = Trip::generated("p256");
    fs::copy(
        trip.on_stick("admin.conf.csr"),
        trip.on_stick("scheduler.conf.csr"),
    )
    .unwrap();
    refused(
        &trip,
        &[],
        "scheduler.conf.csr does not match the manifest: public key, subject, digest differ",
        "do not sign it; ask for the folder again",
    );
    fs::remove_file(trip.on_stick("scheduler.conf.csr")).unwrap();
    refused(
        &trip,
        &[],
        "scheduler.conf.csr is missing",
        "ask for the folder again",
    );
    fs::write(trip.on_stick("scheduler.conf.csr"), "-----BEGIN X-----\n").unwrap();
    refused(
        &trip,
        &[],
        "scheduler.conf.csr ends inside its x block",
        "ask for the folder again",
    );
}

#[test]
fn a_manifest_that_differs_from_the_requests_is_refused() {
    let trip = Trip::generated("p256");
    trip.forge(|manifest| {
        let index = entry(manifest, "apiserver");
        manifest["requests"][index]["sans"] = serde_json::json!(["dns:evil.example"]);
        manifest["requests"][index]["extended_usages"] = serde_json::json!(["clientAuth"]);
    });
    refused(
        &trip,
        &[],
        "apiserver.csr does not match the manifest: names, usages differ",
        "do not sign it; ask for the folder again",
    );
}

#[test]
fn a_request_with_a_wrong_signature_is_refused() {
    let trip = Trip::generated("p256");
    let path = trip.on_stick("scheduler.conf.csr");
    trip.openssl(&[
        "req",
        "-in",
        "stick/scheduler.conf.csr",
        "-outform",
        "der",
        "-out",
        "csr.der",
    ]);
    let mut der = fs::read(trip.desk("csr.der")).unwrap();
    *der.last_mut().unwrap() ^= 1;
    fs::write(trip.desk("csr.der"), der).unwrap();
    let words = [
        "req",
        "-inform",
        "der",
        "-in",
        "csr.der",
        "-out",
        path.to_str().unwrap(),
    ];
    trip.openssl(&words);
    let said = trip.openssl(&["dgst", "-sha256", "-r", "csr.der"]).stdout;
    let digest = said.split_whitespace().next().unwrap().to_owned();
    trip.forge(|manifest| {
        let index = entry(manifest, "scheduler.conf");
        manifest["requests"][index]["sha256"] = digest.into();
    });
    refused(
        &trip,
        &[],
        "scheduler.conf.csr is not signed by its own key",
        "do not sign it; ask for the folder again",
    );
}

#[test]
fn a_request_for_a_ca_or_unusual_usages_is_refused() {
    let trip = Trip::generated("p256");
    plant(
        &trip,
        "scheduler.conf",
        "/CN=system:kube-scheduler",
        &[
            "basicConstraints=critical,CA:TRUE",
            "keyUsage=critical,keyCertSign",
            "extendedKeyUsage=serverAuth",
        ],
    );
    refused(
        &trip,
        &[],
        "scheduler.conf.csr requests a CA certificate (CA:TRUE)",
        "do not sign it; ask who made it",
    )
    .says("scheduler.conf.csr requests usages that the profile does not allow: keyCertSign, serverAuth");
}

#[test]
fn names_that_allow_name_does_not_match_are_refused() {
    let trip = Trip::generated("p256");
    let some = [
        "--allow-name",
        "kube*,system:*,cp1,10.96.*",
        "--only",
        "apiserver,admin.conf",
    ];
    refused(
        &trip,
        &some,
        "apiserver.csr requests names that are not allowed: 192.168.61.11",
        "allow each that is right, in full: --allow-name NAME",
    );
    trip.sign(
        "ca",
        &[&some[..], &["--allow-name", "192.168.61.*"]].concat(),
    )
    .exits(0)
    .prints("2 signed");
}

#[test]
fn an_unknown_certificate_id_or_profile_is_refused() {
    let trip = Trip::generated("p256");
    trip.forge(|manifest| manifest["profile"] = "company".into());
    refused(
        &trip,
        &["--only", "apiserver"],
        "apiserver.csr has the profile `company`, which is not known or not allowed here",
        "do not sign it, unless you know that the node has that layout: --profile NAME|FILE",
    );
}

#[test]
fn partial_signs_the_accepted_requests() {
    let trip = Trip::generated("p256");
    fs::remove_file(trip.on_stick("scheduler.conf.csr")).unwrap();
    trip.sign("ca", &["--partial"])
        .exits(5)
        .says("refused some requests; 6 request(s) were signed")
        .says("scheduler.conf.csr is missing");
    assert_eq!(answers(&trip).len(), 6);
}

#[test]
fn certificates_for_other_keys_are_not_overwritten() {
    let trip = Trip::generated("p256");
    fs::copy(trip.desk("ca.crt"), trip.on_stick("apiserver.crt")).unwrap();
    trip.sign("ca", &["--again"])
        .exits(5)
        .says("apiserver.csr already has a certificate, apiserver.crt, with another key")
        .says("hint: move that file away");
}

#[test]
fn one_command_signs_several_folders() {
    let trip = Trip::generated("p256");
    let many = trip.desk.path().join("many");
    fs::create_dir(&many).unwrap();
    for node in ["cp1", "cp2", "cp3"] {
        crate::harness::other(
            "cp",
            &["-r", "stick", many.join(node).to_str().unwrap()],
            trip.desk.path(),
        )
        .exits(0);
    }
    symlink(trip.stick(), many.join("link")).unwrap();
    fs::create_dir(many.join("empty")).unwrap();
    for (ca, _) in AUTHORITIES {
        trip.sign_folder(&many, ca, &["--many"]).exits(0);
    }
    assert!(many.join("cp3/etcd-peer.crt").exists());
    assert_eq!(
        answers(&trip),
        Vec::<String>::new(),
        "links are not followed"
    );
    trip.sign_folder(&many, "ca", &["--many"])
        .exits(0)
        .prints("cp2/apiserver was signed before");
}

#[test]
fn a_manifest_beside_the_folders_of_the_named_nodes_is_reported() {
    let trip = Trip::generated("p256");
    crate::harness::other("cp", &["-r", "stick", "cp1"], trip.desk.path()).exits(0);
    fs::rename(trip.desk("cp1"), trip.on_stick("cp1")).unwrap();
    trip.sign("ca", &["--node", "cp1,cp2"])
        .exits(5)
        .says("manifest.json lies beside the folders of the nodes")
        .says("delete the certificates beside it");
    assert!(trip.on_stick("cp1/apiserver.crt").exists());
}

#[test]
fn a_mistyped_id_is_a_usage_error() {
    let trip = Trip::generated("p256");
    trip.sign("ca", &["--only", "apiservr"])
        .exits(2)
        .says("there is no certificate `apiservr`");
}

#[test]
fn a_refused_request_blocks_only_its_own_folder() {
    let trip = Trip::generated("p256");
    let many = trip.desk.path().join("many");
    fs::create_dir(&many).unwrap();
    for node in ["cp1", "cp2", "cp3"] {
        let to = many.join(node);
        let words = ["-r", "stick", to.to_str().unwrap()];
        crate::harness::other("cp", &words, trip.desk.path()).exits(0);
    }
    fs::remove_file(many.join("cp2/scheduler.conf.csr")).unwrap();
    fs::write(many.join("cp3/manifest.json"), "{").unwrap();
    trip.sign_folder(&many, "ca", &["--many"])
        .exits(5)
        .says("refused some requests; 7 request(s) were signed")
        .says("cp2/scheduler.conf.csr is missing")
        .says("cp3/manifest.json is not a request manifest");
    assert!(many.join("cp1/apiserver.crt").exists());
    assert!(!many.join("cp2/apiserver.crt").exists());
}

#[test]
fn hostile_folders_are_refused() {
    let trip = Trip::generated("p256");
    let manifest = trip.manifest();
    let forged = |change: &dyn Fn(&mut serde_json::Value), sentence: &str| {
        let mut other = manifest.clone();
        change(&mut other);
        fs::write(trip.on_stick("manifest.json"), other.to_string()).unwrap();
        trip.sign("ca", &[])
            .exits(5)
            .says(sentence)
            .says("hint: copy the folder again from where it was made");
    };
    forged(
        &|m| m["requests"][0]["id"] = "../../etc/passwd".into(),
        "manifest.json has the id `../../etc/passwd`, which is not a plain file name",
    );
    forged(
        &|m| m["requests"][0]["file"] = "../x.csr".into(),
        "manifest.json names the file `../x.csr` for",
    );
    forged(&|m| m["requests"][1] = m["requests"][0].clone(), "twice");
    forged(
        &|m| m["schema"] = "rescue-kit/requests/v2".into(),
        "has the format `rescue-kit/requests/v2`",
    );
    forged(
        &|m| m["requests"] = serde_json::json!({}),
        "is not a request manifest",
    );
    fs::write(trip.on_stick("manifest.json"), manifest.to_string()).unwrap();
    let csr = trip.on_stick("apiserver.csr");
    fs::rename(&csr, trip.desk("moved.csr")).unwrap();
    symlink(trip.desk("moved.csr"), &csr).unwrap();
    trip.sign("ca", &[])
        .exits(5)
        .says("apiserver.csr cannot be read");
    fs::remove_file(&csr).unwrap();
    fs::write(&csr, vec![b'x'; 2 << 20]).unwrap();
    trip.sign("ca", &[])
        .exits(5)
        .says("is larger than 1048576 bytes");
    fs::remove_file(trip.on_stick("manifest.json")).unwrap();
    trip.sign("ca", &[]).exits(5).says("stick has no requests");
}

#[test]
fn a_wrong_ca_certificate_or_key_is_refused() {
    let trip = Trip::generated("p256");
    trip.other_authority("/CN=kubernetes");
    trip.sign("other", &[])
        .exits(5)
        .says("has no request for CN=kubernetes");
    fs::copy(trip.desk("other.key"), trip.desk("ca.key")).unwrap();
    trip.sign("ca", &[])
        .exits(5)
        .says("the private key does not belong to the certificate of CN=kubernetes");
    fs::copy(trip.desk("other.key"), trip.desk("apiserver.key")).unwrap();
    trip.sign("other", &["--now", "2099-01-01T00:00:00Z"])
        .exits(5)
        .says("not now");
}

#[test]
fn a_clock_before_the_requests_is_refused() {
    let trip = Trip::generated("p256");
    trip.forge(|manifest| manifest["at"] = "2030-01-01T00:00:00Z".into());
    refused(
        &trip,
        &["--only", "apiserver"],
        "apiserver.csr was made at 2030-01-01T00:00:00Z, which is later than the clock here",
        "if the node's clock is wrong, ask for the folder again; else set this one, or state the true time: --now RFC3339",
    );
    trip.sign(
        "ca",
        &["--only", "apiserver", "--now", "2030-01-02T00:00:00Z"],
    )
    .exits(0);
}

/// Creates a request for the kubelet's credential that would log in as somebody else. The manifest fits.
fn plant_kubelet(trip: &Trip, user: &str, group: &str) {
    let subject = format!("/O={group}/CN={user}");
    let usage = [
        "keyUsage=critical,digitalSignature",
        "extendedKeyUsage=clientAuth",
    ];
    plant(trip, "kubelet-client", &subject, &usage);
    trip.forge(|manifest| {
        let index = entry(manifest, "kubelet-client");
        let entry = &mut manifest["requests"][index];
        let subject = entry["subject"].as_str().unwrap();
        let subject = subject.replace("system:nodes", group);
        entry["subject"] = subject.replace("system:node:cp1", user).into();
        entry["common_name"] = user.into();
        entry["groups"] = serde_json::json!([group]);
        entry["key"] = "ed25519".into();
        entry["key_usages"] = serde_json::json!(["digitalSignature"]);
        entry["extensions"] = serde_json::json!(["2.5.29.15", "2.5.29.37"]);
        entry["serves"] = serde_json::json!(["kubelet-client", "super-admin.conf"]);
    });
}

#[test]
fn a_request_that_would_log_in_as_somebody_else_is_refused() {
    for (user, group, foreign) in [
        ("system:node:cp1", "system:masters", "system:masters"),
        ("system:node:cp2", "system:nodes", "system:node:cp2"),
        ("SYSTEM:NODE:cp1", "system:nodes", "SYSTEM:NODE:cp1"),
    ] {
        let trip = Trip::generated("p256");
        plant_kubelet(&trip, user, group);
        let only = ["--only", "kubelet-client"];
        let sentence = format!(
            "kubelet-client.csr requests a user or groups that the profile does not give to it: {foreign}"
        );
        let hint = "do not sign it, unless you know why it needs them: --allow-subject NAME";
        refused(&trip, &only, &sentence, hint);
        trip.sign("ca", &[&only[..], &["--allow-subject", foreign]].concat())
            .exits(0)
            .prints(group)
            .prints(&format!("CN={user}"))
            .prints("; clientAuth");
    }
}

/// The node would refuse it, and ask for another signature.
#[test]
fn a_certificate_of_another_ca_in_the_folder_is_no_answer() {
    let trip = Trip::generated("p256");
    trip.other_authority("/CN=other");
    trip.answer_by_openssl("other", "scheduler.conf", &[], None);
    let only = ["--only", "scheduler.conf"];
    let refused = trip.sign("ca", &only).exits(5);
    refused
        .says("already has a certificate, scheduler.conf.crt, which another CA signed")
        .says("hint: replace it: --again");
    trip.sign("ca", &[&only[..], &["--again"]].concat())
        .exits(0);
    let later = date("+2 years", RFC3339);
    trip.sign("ca", &[&only[..], &["--now", &later]].concat())
        .exits(5)
        .says("already has a certificate, scheduler.conf.crt, which has expired");
    trip.install(&[]).exits(0);
}

#[test]
fn etcds_ca_signs_no_certificate_of_a_kubelet() {
    let claims: [fn(&mut serde_json::Value); 2] = [
        |manifest| {
            let index = entry(manifest, "kubelet-client");
            manifest["requests"][index]["signer"] = "etcd-ca".into();
        },
        |manifest| manifest["authorities"]["ca"] = manifest["authorities"]["etcd-ca"].clone(),
    ];
    for claim in claims {
        let trip = Trip::generated("p256");
        trip.forge(claim);
        trip.sign("etcd-ca", &[])
            .exits(0)
            .prints("kubelet-client is for another CA");
    }
}

/// With the cluster's CA, a certificate for etcd or for the front proxy would be good for the API server, too.
#[test]
fn the_clusters_ca_signs_no_certificate_of_another_ca() {
    let trip = Trip::generated("p256");
    trip.forge(|manifest| {
        for other in ["etcd-ca", "front-proxy-ca"] {
            manifest["authorities"][other] = manifest["authorities"]["ca"].clone();
        }
    });
    trip.sign("ca", &[])
        .exits(0)
        .prints("etcd-server is for another CA")
        .prints("apiserver-etcd-client is for another CA")
        .prints("front-proxy-client is for another CA");
}

/// Its layout has no CA of the cluster, and etcd ignores the groups of its clients.
#[test]
fn a_node_of_etcd_does_not_become_an_administrator() {
    let trip = Trip::of("p256");
    trip.generate(&["--only", "apiserver-etcd-client"]).exits(0);
    let cluster = Trip::generated("p256").manifest()["authorities"]["ca"].clone();
    trip.forge(|manifest| {
        manifest["profile"] = "kubeadm-etcd".into();
        manifest["authorities"]["etcd-ca"] = cluster;
    });
    let only_etcd = ["--profile", "kubeadm-etcd", "--node", "cp1"];
    let refused = trip.sign("ca", &only_etcd).exits(5);
    refused.says("the CA that you know this node to need");
}

#[test]
fn only_the_operator_says_that_the_clusters_ca_is_also_that_of_etcd() {
    for profile in ["etcd", "kubeadm-etcd"] {
        let trip = Trip::generated("p256");
        trip.forge(|manifest| {
            manifest["profile"] = profile.into();
            manifest["authorities"]["etcd-ca"] = manifest["authorities"]["ca"].clone();
        });
        let words = format!(
            "--profile {profile} --node cp1 --only etcd-server --allow-name * --allow-subject cp1"
        );
        let mut words: Vec<&str> = words.split(' ').collect();
        trip.sign("ca", &words).exits(5).says("--ca-id ID");
        words.extend(["--ca-id", "etcd-ca"]);
        trip.sign("ca", &words).exits(0);
        assert_eq!(answers(&trip), ["etcd-server.crt"]);
    }
}

#[test]
fn a_node_that_is_named_like_the_api_server_gets_no_certificate_for_that_name() {
    for (name, kind, usage) in [
        ("localhost", "DNS", "serverAuth"),
        ("kubernetes.default", "DNS", "serverAuth"),
        ("hook.security.svc", "DNS", "serverAuth"),
        ("pod.hook.security.svc", "DNS", "serverAuth"),
        ("10.96.0.1", "IP", "serverAuth"),
        ("cp2.example.org", "DNS", "clientAuth"),
        ("cp2.example.org", "DNS", "clientAuth,clientAuth"),
    ] {
        let trip = Trip::generated("p256");
        // Without these, every name would be refused.
        for file in ["apiserver.crt", "apiserver.key"] {
            let text = trip.node.read(&format!("/etc/kubernetes/pki/{file}"));
            fs::write(trip.desk(file), text).unwrap();
        }
        let user = format!("system:node:{name}");
        plant_kubelet(&trip, &user, "system:nodes");
        let extensions = [
            "keyUsage=critical,digitalSignature",
            &format!("extendedKeyUsage={usage}"),
            &format!("subjectAltName={kind}:{name}"),
        ];
        let subject = format!("/O=system:nodes/CN={user}");
        plant(&trip, "kubelet-client", &subject, &extensions);
        trip.forge(|manifest| {
            manifest["profile"] = "kubeadm-worker".into();
            manifest["node"]["name"] = name.into();
        });
        let words = [
            "--only",
            "kubelet-client",
            "--profile",
            "kubeadm-worker",
            "--node",
            name,
        ];
        trip.sign("ca", &words)
            .exits(5)
            .says("requests names")
            .says(&format!(": {name} hint"));
    }
}

#[test]
fn many_other_requests_do_not_hide_those_that_would_be_signed() {
    let trip = Trip::generated("p256");
    trip.forge(|manifest| {
        let entries = manifest["requests"].as_array_mut().unwrap();
        let other = entries[0].clone();
        for number in 0..60 {
            let mut other = other.clone();
            other["id"] = format!("other-{number}").into();
            other["file"] = format!("other-{number}.csr").into();
            other["signer"] = "nobody".into();
            entries.push(other);
        }
    });
    trip.sign("ca", &["--check"])
        .exits(0)
        .prints("apiserver would be signed until");
}

#[test]
fn the_signer_says_which_node_the_requests_must_be_from() {
    let trip = Trip::generated("p256");
    plant_kubelet(&trip, "system:node:cp2", "system:nodes");
    trip.forge(|manifest| manifest["node"]["name"] = "cp2".into());
    let only = ["--only", "kubelet-client"];
    trip.sign("ca", &[&only[..], &["--check"]].concat())
        .exits(0)
        .prints("CN=system:node:cp2");
    let known = ["--node", "cp1", "--profile", "kubeadm"];
    let words = [&only[..], &known].concat();
    let hint = "do not sign it; ask who made it";
    let sentence = "manifest.json is from the node `cp2` instead of `cp1`";
    refused(&trip, &words, sentence, hint);
    trip.forge(|manifest| manifest["node"]["name"] = "cp1".into());
    refused(
        &trip,
        &words,
        "kubelet-client.csr requests a user or groups that the profile does not give to it: system:node:cp2",
        "do not sign it, unless you know why it needs them: --allow-subject NAME",
    );
}

#[test]
fn a_known_node_has_a_folder_of_its_name() {
    let trip = Trip::generated("p256");
    let many = trip.desk.path().join("many");
    fs::create_dir(&many).unwrap();
    fs::rename(trip.stick(), many.join("cp1")).unwrap();
    let known = |node| ["--profile", "kubeadm", "--node", node];
    trip.sign_folder(&many, "ca", &known("cp1")).exits(0);
    trip.sign_folder(&many, "ca", &known("cp2"))
        .exits(5)
        .says("cp1/manifest.json is in a folder that has not the name of a given node");
}

#[test]
fn a_kubelet_gets_a_certificate_for_its_own_names_only() {
    let trip = Trip::generated("p256");
    plant_kubelet(&trip, "system:node:cp1", "system:nodes");
    let extensions = [
        "keyUsage=critical,digitalSignature",
        "extendedKeyUsage=clientAuth",
        "subjectAltName=DNS:cp1,DNS:kubernetes.default.svc,IP:10.96.0.1",
    ];
    let subject = "/O=system:nodes/CN=system:node:cp1";
    plant(&trip, "kubelet-client", subject, &extensions);
    trip.forge(|manifest| {
        let index = entry(manifest, "kubelet-client");
        let entry = &mut manifest["requests"][index];
        entry["sans"] =
            serde_json::json!(["dns:cp1", "dns:kubernetes.default.svc", "ip:10.96.0.1"]);
        entry["extensions"] = serde_json::json!(["2.5.29.15", "2.5.29.37", "2.5.29.17"]);
    });
    let only = [
        "--only",
        "kubelet-client",
        "--node",
        "cp1",
        "--profile",
        "kubeadm",
    ];
    refused(
        &trip,
        &only,
        "kubelet-client.csr requests names that are not allowed: kubernetes.default.svc, 10.96.0.1",
        "allow each that is right, in full: --allow-name NAME",
    );
    let allowed = ["--allow-name", "kubernetes.*,10.96.*"];
    trip.sign("ca", &[&only[..], &allowed].concat()).exits(0);
    fs::remove_file(trip.on_stick("kubelet-client.crt")).unwrap();
    for profile in ["kubeadm-worker", "kubeadm-worker-etcd"] {
        trip.forge(|manifest| manifest["profile"] = profile.into());
        refused(
            &trip,
            &[
                "--only",
                "kubelet-client",
                "--profile",
                profile,
                "--node",
                "cp1",
            ],
            "kubelet-client.csr requests names that are not allowed: cp1, kubernetes.default.svc, 10.96.0.1",
            "allow each that is right, in full: --allow-name NAME",
        );
    }
}

/// A worker says that etcd's CA is that of the cluster. With the names of the API server, it could stand in for it.
#[test]
fn the_clusters_ca_signs_for_no_etcd_on_a_worker() {
    let trip = Trip::generated("p256");
    trip.forge(|manifest| {
        manifest["profile"] = "kubeadm-worker-etcd".into();
        manifest["authorities"]["etcd-ca"] = manifest["authorities"]["ca"].clone();
    });
    let only = [
        "--only",
        "etcd-peer",
        "--profile",
        "kubeadm-worker-etcd",
        "--node",
        "cp1",
    ];
    let ran = trip.sign("ca", &only);
    assert_eq!(answers(&trip), Vec::<String>::new(), "{}", ran.stdout);
}

#[test]
fn only_a_folder_with_the_given_digest_is_signed() {
    let trip = Trip::generated("p256");
    let digest =
        |trip: &Trip| crate::harness::digest_of(trip.on_stick("manifest.json").to_str().unwrap());
    let right = digest(&trip);
    let words = ["--only", "apiserver", "--sha256", &right];
    trip.sign("ca", &words).exits(0);
    fs::remove_file(trip.on_stick("apiserver.crt")).unwrap();
    trip.forge(|manifest| manifest["profile"] = "kubeadm-worker".into());
    trip.sign("ca", &words)
        .exits(5)
        .says("does not have the given digest");
    assert_eq!(answers(&trip), Vec::<String>::new());
}

/// Go and openssl accept such a certificate as that of a server.
#[test]
fn a_request_without_extended_usages_is_refused() {
    let trip = Trip::generated("p256");
    let subject = "/O=system:nodes/CN=system:node:cp1";
    let usage = ["keyUsage=critical,digitalSignature"];
    plant(&trip, "kubelet-client", subject, &usage);
    trip.forge(|manifest| {
        let index = entry(manifest, "kubelet-client");
        let entry = &mut manifest["requests"][index];
        entry["key"] = "ed25519".into();
        entry["key_usages"] = serde_json::json!(["digitalSignature"]);
        entry["extended_usages"] = serde_json::json!([]);
        entry["extensions"] = serde_json::json!(["2.5.29.15"]);
    });
    let only = ["--only", "kubelet-client"];
    refused(
        &trip,
        &only,
        "kubelet-client.csr requests usages that the profile does not allow: anyExtendedKeyUsage",
        "allow them if they are right: --allow-usage NAME, such as 'client auth'",
    );
    trip.sign("ca", &[&only[..], &["--allow-usage", "any"]].concat())
        .exits(0);
}

/// For openssl, this extension makes a CA.
#[test]
fn a_worker_gets_no_extension_that_nobody_checks() {
    let trip = Trip::generated("p256");
    let subject = "/O=system:nodes/CN=system:node:cp1";
    let extensions = [
        "keyUsage=critical,digitalSignature",
        "extendedKeyUsage=clientAuth",
        "nsCertType=sslCA",
    ];
    plant(&trip, "kubelet-client", subject, &extensions);
    trip.forge(|manifest| {
        manifest["profile"] = "kubeadm-worker".into();
        let index = entry(manifest, "kubelet-client");
        let entry = &mut manifest["requests"][index];
        entry["key"] = "ed25519".into();
        entry["key_usages"] = serde_json::json!(["digitalSignature"]);
        entry["extensions"] =
            serde_json::json!(["2.5.29.15", "2.5.29.37", "2.16.840.1.113730.1.1"]);
    });
    refused(
        &trip,
        &[
            "--only",
            "kubelet-client",
            "--node",
            "cp1",
            "--profile",
            "kubeadm-worker",
        ],
        "kubelet-client.csr requests extensions that it does not need: 2.16.840.1.113730.1.1",
        "do not sign it; ask who made it",
    );
}

/// The request could name any node.
#[test]
fn workers_and_tenants_get_no_certificate_if_no_node_is_named() {
    let trip = Trip::generated("p256");
    for profile in ["kubeadm-worker", "etcd", "kamaji"] {
        trip.sign("ca", &["--profile", profile])
            .exits(2)
            .says("hint: --node NAME");
    }
}

#[test]
fn a_refused_request_does_not_hide_those_that_are_signed() {
    let trip = Trip::generated("p256");
    fs::write(trip.on_stick("apiserver.csr"), "").unwrap();
    trip.sign("ca", &["--partial", "--check"])
        .exits(5)
        .prints("CN=kubernetes-admin");
}

/// Some clients accept a common name in place of an alternative name.
#[test]
fn a_kubelet_gets_no_server_certificate_for_another_host() {
    let trip = Trip::generated("p256");
    let (id, host) = ("kubelet-serving", "api.example.org");
    trip.forge(|manifest| {
        let index = entry(manifest, "kubelet-client");
        let mut entry = manifest["requests"][index].clone();
        let subject = entry["subject"].as_str().unwrap();
        entry["subject"] = subject.replace("system:node:cp1", host).into();
        entry["id"] = id.into();
        entry["file"] = format!("{id}.csr").into();
        entry["serves"] = serde_json::json!([id]);
        entry["common_name"] = host.into();
        entry["key"] = "ed25519".into();
        entry["key_usages"] = serde_json::json!(["digitalSignature"]);
        entry["extended_usages"] = serde_json::json!(["serverAuth"]);
        entry["extensions"] = serde_json::json!(["2.5.29.15", "2.5.29.37"]);
        manifest["requests"].as_array_mut().unwrap().push(entry);
    });
    let subject = format!("/O=system:nodes/CN={host}");
    let usage = [
        "keyUsage=critical,digitalSignature",
        "extendedKeyUsage=serverAuth",
    ];
    plant(&trip, id, &subject, &usage);
    refused(
        &trip,
        &["--only", id, "--node", "cp1"],
        &format!("{id}.csr requests names that are not allowed: {host}"),
        "allow each that is right, in full: --allow-name NAME",
    );
}

/// With it, a control plane could stand in for a member of an external etcd.
#[test]
fn a_request_gets_no_usages_of_a_certificate_of_another_ca() {
    let trip = Trip::generated("p256");
    let id = "apiserver-etcd-client";
    trip.forge(|manifest| {
        let index = entry(manifest, id);
        let entry = &mut manifest["requests"][index];
        entry["serves"] = serde_json::json!([id, "apiserver"]);
        entry["subject"] = "CN=etcd1".into();
        entry["common_name"] = "etcd1".into();
        entry["groups"] = serde_json::json!([]);
        entry["key"] = "ed25519".into();
        entry["key_usages"] = serde_json::json!(["digitalSignature"]);
        entry["extended_usages"] = serde_json::json!(["serverAuth"]);
        entry["extensions"] = serde_json::json!(["2.5.29.15", "2.5.29.37"]);
    });
    let usage = [
        "keyUsage=critical,digitalSignature",
        "extendedKeyUsage=serverAuth",
    ];
    plant(&trip, id, "/CN=etcd1", &usage);
    trip.sign("etcd-ca", &[])
        .exits(5)
        .says("serverAuth")
        .says("--allow-usage");
    trip.sign("etcd-ca", &["--allow-usage", "server auth"])
        .exits(0);
}

#[test]
fn the_group_of_a_kubelet_is_no_name_of_its_host() {
    let trip = Trip::generated("p256");
    let id = "kubelet-client";
    plant_kubelet(&trip, "system:node:cp1", "system:nodes");
    trip.forge(|manifest| {
        let index = entry(manifest, id);
        let entry = &mut manifest["requests"][index];
        entry["sans"] = serde_json::json!(["dns:system:nodes"]);
        entry["extensions"] = serde_json::json!(["2.5.29.15", "2.5.29.37", "2.5.29.17"]);
    });
    let wishes = [
        "keyUsage=critical,digitalSignature",
        "extendedKeyUsage=clientAuth",
        "subjectAltName=DNS:system:nodes",
    ];
    plant(&trip, id, "/O=system:nodes/CN=system:node:cp1", &wishes);
    refused(
        &trip,
        &["--only", id, "--node", "cp1"],
        &format!("{id}.csr requests names that are not allowed: system:nodes"),
        "allow each that is right, in full: --allow-name NAME",
    );
}

#[test]
fn a_worker_does_not_fill_the_screen_with_its_subject() {
    let trip = Trip::generated("p256");
    let id = "kubelet-client";
    plant_kubelet(&trip, "system:node:cp1", "system:nodes");
    trip.forge(|manifest| manifest["profile"] = "kubeadm-worker".into());
    let subject = format!(
        "/O=system:nodes{}/CN=system:node:cp1",
        "/OU=0123456789".repeat(100)
    );
    plant(&trip, id, &subject, &["extendedKeyUsage=clientAuth"]);
    let worker = ["--only", id, "--node", "cp1", "--profile", "kubeadm-worker"];
    trip.sign("ca", &worker)
        .exits(5)
        .says("has a subject of more than 1000 bytes");
}

/// The node `cp1` asks as a worker, and the API server's certificate has its name.
#[test]
fn a_worker_gets_no_name_of_the_api_server_although_it_has_joined_with_it() {
    let trip = Trip::generated("p256");
    let id = "kubelet-client";
    let asks_for = |usage: &str, name: &str| {
        plant_kubelet(&trip, "system:node:cp1", "system:nodes");
        trip.forge(|manifest| {
            manifest["profile"] = "kubeadm-worker".into();
            let index = entry(manifest, id);
            let entry = &mut manifest["requests"][index];
            entry["sans"] = serde_json::json!([format!("dns:{name}"), "ip:10.96.0.1"]);
            entry["extended_usages"] = serde_json::json!([usage]);
            entry["extensions"] = serde_json::json!(["2.5.29.15", "2.5.29.37", "2.5.29.17"]);
        });
        let wishes = [
            "keyUsage=critical,digitalSignature",
            &format!("extendedKeyUsage={usage}"),
            &format!("subjectAltName=DNS:{name},IP:10.96.0.1"),
        ];
        plant(&trip, id, "/O=system:nodes/CN=system:node:cp1", &wishes);
    };
    let worker = [
        "--only",
        id,
        "--node",
        "cp1",
        "--profile",
        "kubeadm-worker",
        "--allow-usage",
        "server auth",
    ];
    let allowing = |names| [&worker[..], &["--allow-name", names]].concat();
    let stands_in = |allowed, names: &str| {
        let why = "requests names with which it could stand in for the API server";
        let hint = "leave that certificate out";
        refused(
            &trip,
            &allowing(allowed),
            &format!("{id}.csr {why}: {names} hint"),
            hint,
        )
    };
    let put = |name: &str, node: &Node, from: &str| {
        fs::write(
            trip.desk(name),
            node.read(&format!("/etc/kubernetes/pki/{from}")),
        )
        .unwrap();
    };
    asks_for("serverAuth", "later");
    stands_in("10.96.0.1,*", "later");
    // The CA of another cluster has the same name.
    let other = Node::real("rsa", "fresh");
    for file in ["apiserver.crt", "apiserver.key"] {
        put(file, &other, file);
    }
    stands_in("10.96.0.1", "later");
    // The CA has signed its own certificate, which has the name `kubernetes`.
    fs::copy(trip.desk("ca.crt"), trip.desk("apiserver.crt")).unwrap();
    fs::copy(trip.desk("ca.key"), trip.desk("apiserver.key")).unwrap();
    stands_in("10.96.0.1", "later");
    // Without its key, it may be an earlier one with fewer names.
    put("apiserver.crt", &trip.node, "apiserver.crt");
    stands_in("10.96.0.1", "later");
    put("true.key", &trip.node, "apiserver.key");
    fs::remove_file(trip.desk("apiserver.key")).unwrap();
    symlink("true.key", trip.desk("apiserver.key")).unwrap();
    stands_in("10.96.0.1", "later");
    fs::rename(trip.desk("true.key"), trip.desk("apiserver.key")).unwrap();
    stands_in("10.*", "10.96.0.1");
    // That certificate does not have the names of the other control planes.
    for name in ["cp2.example.org", "*.example.org"] {
        asks_for("serverAuth", name);
        let why = format!("{id}.csr requests names that are not allowed: {name}");
        refused(
            &trip,
            &allowing("10.96.0.1,*.example.org"),
            &why,
            "allow each that is right, in full",
        );
    }
    asks_for("serverAuth", "cp1");
    let both = [
        &allowing("cp1")[..],
        &["--allow-name", "10.96.0.1", "--check"],
    ]
    .concat();
    trip.sign("ca", &both).exits(0);
    asks_for("clientAuth", "cp1");
    stands_in("10.*", "10.96.0.1, cp1");
    asks_for("clientAuth", "later");
    trip.sign("ca", &allowing("10.96.0.1,later")).exits(0);
}

#[test]
fn a_worker_does_not_fill_the_memory_of_the_signer_with_requests() {
    let trip = Trip::generated("p256");
    trip.forge(|manifest| {
        manifest["profile"] = "kubeadm-worker".into();
        let index = entry(manifest, "kubelet-client");
        let own = manifest["requests"][index].clone();
        for number in 0..64 {
            let (mut more, id) = (own.clone(), format!("kubelet-{number}"));
            more["file"] = format!("{id}.csr").into();
            more["serves"] = serde_json::json!([id]);
            more["id"] = id.into();
            manifest["requests"].as_array_mut().unwrap().push(more);
        }
    });
    refused(
        &trip,
        &["--node", "cp1", "--profile", "kubeadm-worker"],
        "manifest.json names more than 64 requests",
        "do not sign it",
    );
}

#[test]
fn what_changed_after_the_question_is_not_signed() {
    let trip = Trip::generated("p256");
    let (cert, key, stick) = (trip.desk("ca.crt"), trip.desk("ca.key"), trip.stick());
    let words = [
        "csr",
        "sign",
        stick.to_str().unwrap(),
        "--only",
        "kubelet-client",
    ];
    let words = [
        &[BINARY],
        &words[..],
        &["--profile", "kubeadm", "--ca-cert", &cert, "--ca-key", &key],
    ]
    .concat();
    let mut terminal = Terminal::start(CONSOLE, &words, &[]);
    terminal.wait_for("Sign these requests?");
    plant_kubelet(&trip, "system:node:cp2", "system:nodes");
    trip.forge(|manifest| manifest["node"]["name"] = "cp2".into());
    terminal.type_text("y");
    assert_eq!(terminal.exit(), 5, "{}", terminal.everything());
    terminal.wait_for("kubelet-client.csr changed after it was shown");
    assert_eq!(answers(&trip), Vec::<String>::new());
}

#[test]
fn check_shows_what_would_be_signed() {
    let trip = Trip::generated("p256");
    trip.sign("ca", &["--check"])
        .exits(0)
        .prints("apiserver would be signed until")
        .prints("CN=kube-apiserver; serverAuth; ")
        .prints("7 would be signed; nothing was written (--check)");
    assert_eq!(answers(&trip), Vec::<String>::new());
}

#[test]
fn subject_usages_and_names_are_shown_before_the_question() {
    let trip = Trip::generated("p256");
    let (cert, key, stick) = (trip.desk("ca.crt"), trip.desk("ca.key"), trip.stick());
    let sign = [BINARY, "csr", "sign", stick.to_str().unwrap()];
    let flags = [
        "--only",
        "apiserver",
        "--profile",
        "kubeadm",
        "--ca-cert",
        &cert,
        "--ca-key",
        &key,
    ];
    let mut terminal = Terminal::start(CONSOLE, &[&sign[..], &flags].concat(), &[]);
    terminal.wait_for("Sign these requests?");
    let shown = terminal.everything();
    for part in ["CN=kube-apiserver", "serverAuth", "kubernetes.default.svc"] {
        assert!(shown.contains(part), "`{part}` is not in:\n{shown}");
    }
    assert_eq!(answers(&trip), Vec::<String>::new());
}

#[test]
fn the_operator_is_asked_although_the_key_comes_through_a_pipe() {
    for (answer, exit, signed) in [("n", 4, 0), ("y", 0, 1)] {
        let trip = Trip::generated("p256");
        let script = format!(
            "cd {} && cat ca.key | {BINARY} csr sign stick --only apiserver --profile kubeadm --ca-cert ca.crt --ca-key -",
            trip.desk.path().display()
        );
        let mut terminal = Terminal::start(CONSOLE, &["sh", "-c", &script], &[]);
        terminal.wait_for("Sign these requests?");
        assert!(terminal.everything().contains("kubernetes.default.svc"));
        terminal.type_text(answer);
        assert_eq!(terminal.exit(), exit, "{}", terminal.everything());
        assert_eq!(answers(&trip).len(), signed);
    }
}

#[test]
fn what_the_operator_says_about_one_node_does_not_count_for_another() {
    let trip = Trip::of("p256");
    let made = trip.generate(&["--output", "json"]).json();
    let (own, other) = (made["sha256"].as_str().unwrap(), "0".repeat(64));
    fs::rename(trip.stick(), trip.desk("cp1")).unwrap();
    let sign = |flags: &str| {
        trip.sign_folder(
            trip.desk.path(),
            "ca",
            &flags.split(' ').collect::<Vec<_>>(),
        )
    };
    sign("--yes").exits(5).says("is in a subfolder");
    sign(&format!("--node cp1,cp2 --sha256 {other},{own}"))
        .exits(5)
        .says("does not have the given digest");
    sign(&format!("--node cp1,cp2 --sha256 {own}")).exits(2);
    sign("--node w1,w2 --profile kubeadm-worker --allow-name x")
        .exits(2)
        .says("one node at a time");
    sign(&format!("--node cp1,cp2 --sha256 {own},{other}"))
        .exits(5)
        .says("7 request(s) were signed")
        .says("cp2/manifest.json is missing");
    for layout in ["vcluster", "vcluster-pki"] {
        sign(&format!("--node t1,t2 --profile {layout}"))
            .exits(2)
            .says("one tenant at a time");
    }
}

#[test]
fn a_ca_certificate_that_was_changed_signs_nothing() {
    let trip = Trip::generated("p256");
    trip.openssl(&["x509", "-in", "ca.crt", "-badsig", "-out", "changed.crt"]);
    fs::rename(trip.desk("changed.crt"), trip.desk("ca.crt")).unwrap();
    trip.sign("ca", &[])
        .exits(5)
        .says("was changed after it was signed");
}

#[test]
fn a_ca_certificate_that_another_ca_signed_again_signs_nothing() {
    let trip = Trip::generated("p256");
    trip.other_authority("/CN=other");
    let again = "x509 -in ca.crt -CA other.crt -CAkey other.key -days 2 -out changed.crt";
    trip.openssl(&again.split(' ').collect::<Vec<_>>());
    fs::rename(trip.desk("changed.crt"), trip.desk("ca.crt")).unwrap();
    trip.sign("ca", &[])
        .exits(5)
        .says("ends later than --ca-cert");
}

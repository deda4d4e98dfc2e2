//! `csr install` refuses wrong certificates, each with its own message, and changes nothing.

use std::fs;
use std::path::Path;

use super::Trip;
use super::round_trip::sub_authority;
use crate::authorities::spoil_algorithm;
use crate::harness::{Ran, other};
use crate::means;

/// The extensions of the API server's certificate, without its names.
const SERVER: &str = "basicConstraints=critical,CA:FALSE\nkeyUsage=critical,digitalSignature\nextendedKeyUsage=serverAuth\n";
const CLIENT: &str = "basicConstraints=critical,CA:FALSE\nkeyUsage=critical,digitalSignature\nextendedKeyUsage=clientAuth\n";

/// Asserts that `csr install` refuses the stick with this message and hint, and changes nothing.
#[track_caller]
fn refused(trip: &Trip, sentence: &str, hint: &str) -> Ran {
    let before = trip.node.snapshot();
    let ran = trip
        .install(&[])
        .exits(5)
        .says(&format!("critical RK0801 {sentence}"))
        .says(&format!("hint: {hint}"));
    means::assert_same(&before, &trip.node.snapshot());
    assert!(!trip.node.path("/var/lib/rescue-kit/runs").exists());
    ran
}

const AGAIN: &str = "have the request signed again, with all that it requests";

#[test]
fn a_certificate_for_another_key_is_refused() {
    let trip = Trip::generated("p256");
    trip.openssl(&["genpkey", "-algorithm", "ed25519", "-out", "other.key"]);
    trip.openssl(&[
        "req",
        "-new",
        "-key",
        "other.key",
        "-subj",
        "/CN=kube-apiserver",
        "-out",
        "stick/apiserver.csr",
    ]);
    let names = "subjectAltName=DNS:cp1,DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc,DNS:kubernetes.default.svc.cluster.local,IP:10.96.0.1,IP:192.168.61.11\n";
    trip.answer_by_openssl("ca", "apiserver", &[], Some(&format!("{SERVER}{names}")));
    refused(
        &trip,
        "apiserver.crt contains another public key than its request",
        "have the request with the same name signed, or create new requests: rescue-kit csr generate",
    );
}

#[test]
fn a_certificate_with_missing_names_is_refused() {
    let trip = Trip::generated("p256");
    let names = "subjectAltName=DNS:cp1,DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc,DNS:kubernetes.default.svc.cluster.local\n";
    trip.answer_by_openssl("ca", "apiserver", &[], Some(&format!("{SERVER}{names}")));
    refused(
        &trip,
        "apiserver.crt lacks the names 10.96.0.1, 192.168.61.11",
        "have it signed with the extensions of the request: rescue-kit explain RK0801",
    );
}

#[test]
fn a_certificate_with_another_common_name_is_refused() {
    let trip = Trip::generated("p256");
    trip.answer_by_openssl("ca", "scheduler.conf", &["-subj", "/CN=scheduler"], None);
    refused(
        &trip,
        "scheduler.conf.crt is for `scheduler` (CN) instead of `system:kube-scheduler`",
        AGAIN,
    );
}

#[test]
fn a_certificate_with_another_organization_is_refused() {
    let trip = Trip::generated("p256");
    trip.answer_by_openssl(
        "ca",
        "admin.conf",
        &["-subj", "/O=system:masters/CN=kubernetes-admin"],
        None,
    );
    refused(
        &trip,
        "admin.conf.crt is in the groups (O) `system:masters` instead of `kubeadm:cluster-admins`",
        AGAIN,
    );
    trip.answer_by_openssl("ca", "admin.conf", &["-subj", "/CN=kubernetes-admin"], None);
    refused(
        &trip,
        "admin.conf.crt is in the groups (O) none instead of `kubeadm:cluster-admins`",
        AGAIN,
    );
}

#[test]
fn a_certificate_without_client_usage_is_refused() {
    let trip = Trip::generated("p256");
    trip.answer_by_openssl("ca", "scheduler.conf", &[], Some(SERVER));
    let hint = "have it signed with the extensions of the request: rescue-kit explain RK0801";
    refused(
        &trip,
        "scheduler.conf.crt may not be used for clientAuth",
        hint,
    );
    let none = "keyUsage=critical,keyEncipherment\n";
    trip.answer_by_openssl("ca", "scheduler.conf", &[], Some(none));
    refused(
        &trip,
        "scheduler.conf.crt may not be used for clientAuth, digitalSignature",
        hint,
    );
}

#[test]
fn a_certificate_with_wrong_dates_is_refused() {
    let trip = Trip::generated("p256");
    let dates = |from: &str, until: &str| {
        let words = ["-startdate", from, "-enddate", until];
        trip.answer_by_openssl("ca", "scheduler.conf", &words, None);
    };
    dates("20200101000000Z", "20210101000000Z");
    refused(
        &trip,
        "scheduler.conf.crt expired at 2021-01-01T00:00:00Z",
        AGAIN,
    );
    dates("20400101000000Z", "20410101000000Z");
    refused(
        &trip,
        "scheduler.conf.crt is not valid before 2040-01-01T00:00:00Z",
        "check the clock here and where it was signed",
    );
    // The second was signed long ago.
    for (from, until) in [("-1 hour", "+1 hour"), ("-300 days", "+20 days")] {
        dates(&date(from, OPENSSL), &date(until, OPENSSL));
        refused(&trip, "scheduler.conf.crt expires at", AGAIN).says("would be due at once");
    }
}

const OPENSSL: &str = "+%Y%m%d%H%M%SZ";
pub(super) const RFC3339: &str = "+%Y-%m-%dT%H:%M:%SZ";

/// A time such as `+1 hour` from now.
pub(super) fn date(when: &str, format: &str) -> String {
    let said = other("date", &["-u", "-d", when, format], Path::new("/"));
    said.stdout.trim().to_owned()
}

#[test]
fn a_certificate_of_another_ca_is_refused_even_with_the_same_name() {
    let trip = Trip::generated("p256");
    let hint = "have it signed by the CA that this node trusts; if an intermediate CA signed it, append that CA's certificate";
    for (subject, said) in [
        (
            "/CN=Company CA",
            "was signed by another CA, CN=Company CA, instead of CN=kubernetes",
        ),
        (
            "/CN=kubernetes",
            "was signed by another CA, CN=kubernetes, which has the same name as this node's CA",
        ),
    ] {
        trip.other_authority(subject);
        trip.answer_by_openssl("other", "scheduler.conf", &[], None);
        refused(&trip, &format!("scheduler.conf.crt {said}"), hint);
    }
}

#[test]
fn a_certificate_without_its_intermediate_is_refused() {
    let trip = Trip::generated("intermediate");
    let offline = crate::harness::lab().join("trees/intermediate/offline");
    for name in ["root.crt", "root.key"] {
        fs::copy(offline.join(name), trip.desk(name)).unwrap();
    }
    sub_authority(&trip, "root", "/CN=Second issuing CA");
    trip.answer_by_openssl("sub", "scheduler.conf", &[], None);
    refused(
        &trip,
        "scheduler.conf.crt contains only the leaf, but the certificate of its issuer CN=Second issuing CA is needed, too",
        "append the intermediate's certificate to the file",
    );
}

#[test]
fn a_ca_certificate_in_place_of_a_leaf_is_refused() {
    let trip = Trip::generated("p256");
    let text = CLIENT.replace("CA:FALSE", "CA:TRUE");
    trip.answer_by_openssl("ca", "scheduler.conf", &[], Some(&text));
    refused(
        &trip,
        "scheduler.conf.crt is a CA certificate (CA:TRUE)",
        AGAIN,
    );
}

/// Answers the request for `scheduler.conf` by an intermediate CA whose certificate has these dates.
fn below_an_intermediate(trip: &Trip, dates: &[&str]) {
    sub_authority(trip, "ca", "/CN=Issuing CA");
    let extensions = fs::read_to_string(trip.desk("sub.ext")).unwrap();
    fs::rename(trip.desk("sub.csr"), trip.on_stick("sub.csr")).unwrap();
    trip.answer_by_openssl("ca", "sub", dates, Some(&extensions));
    fs::rename(trip.on_stick("sub.crt"), trip.desk("sub.crt")).unwrap();
    trip.answer_by_openssl("sub", "scheduler.conf", &[], None);
    append_intermediate(trip);
}

fn append_intermediate(trip: &Trip) {
    let leaf = fs::read(trip.on_stick("scheduler.conf.crt")).unwrap();
    let both = [leaf, fs::read(trip.desk("sub.crt")).unwrap()].concat();
    fs::write(trip.on_stick("scheduler.conf.crt"), both).unwrap();
}

#[test]
fn a_certificate_below_an_expired_intermediate_is_refused() {
    let trip = Trip::generated("p256");
    let dates = [
        "-startdate",
        "20200101000000Z",
        "-enddate",
        "20210101000000Z",
    ];
    below_an_intermediate(&trip, &dates);
    refused(
        &trip,
        "scheduler.conf.crt was issued below CN=Issuing CA, whose certificate is valid from 2020-01-01T00:00:00Z to 2021-01-01T00:00:00Z",
        "renew the CA first",
    );
}

/// The outer signature algorithm is not signed, and Go compares it with the inner one.
#[test]
fn an_intermediate_that_was_changed_on_the_way_is_refused() {
    let trip = Trip::generated("p256");
    sub_authority(&trip, "ca", "/CN=Issuing CA");
    trip.answer_by_openssl("sub", "scheduler.conf", &[], None);
    spoil_algorithm(Path::new(&trip.desk("sub.crt")));
    append_intermediate(&trip);
    refused(
        &trip,
        "scheduler.conf.crt was issued below CN=Issuing CA, which names two signature algorithms",
        "bring that CA's certificate again",
    );
}

/// It can expire long before the leaf.
#[test]
fn an_expired_intermediate_is_seen_after_the_installation() {
    let trip = Trip::generated("p256");
    below_an_intermediate(&trip, &["-enddate", &date("+31 days", OPENSSL)]);
    trip.install(&[]).exits(0);
    let expired = "validity of scheduler.conf: expired";
    let verify = |when| {
        trip.node
            .run(&["verify", "-v", "--now", &date(when, RFC3339)])
    };
    verify("+32 days").prints(expired);
    assert!(!verify("+28 days").stdout.contains(expired));
    let seen = trip.node.json(&["inspect"]);
    let mut rows = seen["certificates"].as_array().unwrap().iter();
    let row = rows.find(|row| row["subject"] == "CN=Issuing CA").unwrap();
    let id = row["id"].as_str().unwrap();
    trip.node.run(&["inspect"]).prints(id);
    trip.node.run(&["handover"]).prints(id);
    let metric = format!("not_after_seconds{{id=\"{id}\"");
    trip.node
        .run(&["inspect", "--output", "prometheus"])
        .prints(&metric);
}

/// The newest request counts: it may ask for names that were added since.
#[test]
fn the_answer_to_an_earlier_request_must_have_the_names_of_the_newest() {
    let trip = Trip::of("p256");
    trip.generate(&["--only", "apiserver"]).exits(0);
    trip.sign("ca", &[]).exits(0);
    let earlier = fs::read(trip.on_stick("apiserver.crt")).unwrap();
    fs::remove_dir_all(trip.stick()).unwrap();
    let later = date("+1 minute", RFC3339);
    let words = [
        "--only",
        "apiserver",
        "--san",
        "apiserver=10.9.9.9",
        "--now",
        &later,
    ];
    trip.generate(&words).exits(0);
    fs::write(trip.on_stick("apiserver.crt"), earlier).unwrap();
    trip.install(&[])
        .exits(5)
        .says("apiserver.crt lacks the names 10.9.9.9");
}

/// Whoever has the stick may know the key that the later request replaced.
#[test]
fn an_answer_that_was_replaced_is_not_installed_again() {
    let trip = Trip::of("p256");
    let renew = |words: &[&str]| {
        fs::remove_dir_all(trip.stick()).unwrap_or_default();
        trip.generate(&[&["--all", "--only", "apiserver"], words].concat())
            .exits(0);
        trip.sign("ca", &[]).exits(0);
        fs::read(trip.on_stick("apiserver.crt")).unwrap()
    };
    let first = renew(&[]);
    trip.install(&[]).exits(0);
    let later = [1, 2].map(|minutes| date(&format!("+{minutes} minutes"), RFC3339));
    let refused = || {
        let before = trip.node.snapshot();
        fs::write(trip.on_stick("apiserver.crt"), &first).unwrap();
        trip.install(&[])
            .exits(5)
            .says("apiserver.crt answers an earlier request");
        means::assert_same(&before, &trip.node.snapshot());
    };
    let second = renew(&["--now", &later[0]]);
    refused();
    fs::write(trip.on_stick("apiserver.crt"), second).unwrap();
    trip.install(&[]).exits(0);
    refused();
    renew(&["--now", &later[1]]);
    refused();
}

/// Opening one can do something, such as start a watchdog.
#[test]
fn a_device_on_the_stick_is_not_opened() {
    let trip = Trip::generated("p256");
    fs::remove_file(trip.on_stick("manifest.json")).unwrap();
    let zero = ["manifest.json", "c", "1", "5"];
    other("mknod", &zero, &trip.stick()).exits(0);
    trip.install(&[]).exits(5).says("No such device or address");
}

#[test]
fn one_wrong_certificate_stops_the_installation_unless_only_selects_others() {
    let trip = Trip::generated("p256");
    trip.sign_all();
    trip.answer_by_openssl("ca", "scheduler.conf", &["-subj", "/CN=scheduler"], None);
    refused(&trip, "scheduler.conf.crt is for `scheduler`", AGAIN);
    trip.install(&["--only", "apiserver,admin.conf"]).exits(0);
    trip.install(&["--only", "kubelet-serving"])
        .exits(5)
        .says("kubelet-serving.crt is not in the folder");
}

#[test]
fn other_files_and_unrequested_certificates_are_refused() {
    let trip = Trip::generated("p256");
    let crt = trip.on_stick("scheduler.conf.crt");
    fs::write(&crt, "hello").unwrap();
    refused(
        &trip,
        "scheduler.conf.crt has no PEM block",
        "copy the certificate in PEM again",
    );
    fs::copy(trip.on_stick("scheduler.conf.csr"), &crt).unwrap();
    refused(
        &trip,
        "scheduler.conf.crt has no certificate, only certificate request",
        "copy the certificate in PEM again",
    );
    let ca = fs::read(trip.desk("ca.crt")).unwrap();
    fs::write(&crt, ca.repeat(17)).unwrap();
    refused(
        &trip,
        "scheduler.conf.crt has more certificates than a chain can have",
        "keep only the leaf and its intermediate CAs",
    );
    let request = trip.on_stick("scheduler.conf.csr").display().to_string();
    let forge = format!(
        "openssl req -x509 -newkey ed25519 -nodes -keyout k -out c -subj {}; openssl x509 -req -in {request} -CA c -CAkey k -out {}",
        "/OU=name".repeat(2000),
        crt.display()
    );
    other("sh", &["-ec", &forge], Path::new(&trip.desk(""))).exits(0);
    assert!(trip.install(&[]).exits(5).stderr.len() < 8000);
    fs::remove_file(&crt).unwrap();
    fs::write(trip.on_stick("kubelet-serving.crt"), ca).unwrap();
    refused(
        &trip,
        "kubelet-serving.crt matches no request of this node",
        "remove it from the folder",
    );
    fs::remove_file(trip.on_stick("kubelet-serving.crt")).unwrap();
    trip.install(&[])
        .exits(5)
        .says("stick has no signed certificates");
    for number in 10..50 {
        fs::write(trip.on_stick(&format!("other-{number}.crt")), "").unwrap();
    }
    trip.install(&[])
        .exits(5)
        .says("other-40.crt and the files after it were not read");
}

#[test]
fn links_and_folders_of_other_nodes_are_refused() {
    let trip = Trip::generated("p256");
    trip.sign("front-proxy-ca", &[]).exits(0);
    let crt = trip.on_stick("front-proxy-client.crt");
    fs::rename(&crt, trip.desk("elsewhere.crt")).unwrap();
    std::os::unix::fs::symlink(trip.desk("elsewhere.crt"), &crt).unwrap();
    trip.install(&[])
        .exits(5)
        .says("cannot read")
        .says("front-proxy-client.crt");
    let other = Trip::generated("rsa");
    other
        .node
        .write("/etc/machine-id", "0123456789abcdef0123456789abcdee\n");
    other.sign("front-proxy-ca", &[]).exits(0);
    other
        .install(&[])
        .exits(5)
        .says("stick has the requests of another node: cp1");
}

#[test]
fn a_forged_manifest_does_not_change_which_certificates_are_accepted() {
    let trip = Trip::generated("p256");
    trip.answer_by_openssl(
        "ca",
        "scheduler.conf",
        &["-subj", "/O=system:masters/CN=system:kube-scheduler"],
        None,
    );
    trip.forge(|manifest| {
        for entry in manifest["requests"].as_array_mut().unwrap() {
            entry["groups"] = serde_json::json!(["system:masters"]);
        }
    });
    refused(
        &trip,
        "scheduler.conf.crt is in the groups (O) `system:masters` instead of none",
        AGAIN,
    );
}

#[test]
fn a_certificate_whose_key_is_missing_is_refused() {
    let trip = Trip::generated("p256");
    trip.sign("front-proxy-ca", &[]).exits(0);
    let requests = trip.node.path("/var/lib/rescue-kit/requests");
    let request = fs::read_dir(requests)
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    fs::remove_file(request.join("front-proxy-client.key")).unwrap();
    refused(
        &trip,
        "front-proxy-client.crt matches its request, but the key of the request is gone",
        "make a new request: rescue-kit csr generate --out DIR",
    );
}

/// Whoever has the stick could delete the requests, so that the operator believes that all is done.
#[test]
fn an_empty_folder_does_not_make_a_broken_node_look_right() {
    let trip = Trip::generated("p256");
    trip.forge(|manifest| manifest["requests"] = serde_json::json!([]));
    let stick = trip.stick();
    trip.node
        .run(&["csr", "install", stick.to_str().unwrap(), "--yes"])
        .exits(5)
        .says("has no signed certificates");
}

#[test]
fn an_answer_that_a_run_replaced_is_not_installed_again_and_its_key_is_pruned() {
    let trip = Trip::of("p256");
    trip.generate(&["--only", "apiserver"]).exits(0);
    trip.sign("ca", &[]).exits(0);
    trip.install(&[]).exits(0);
    fs::copy(
        trip.desk("ca.key"),
        trip.node.path("/etc/kubernetes/pki/ca.key"),
    )
    .unwrap();
    trip.node
        .run(&["run", "--all", "--only", "apiserver", "--yes"])
        .exits(0);
    trip.install(&[])
        .exits(5)
        .says("or its key, was installed before");
    trip.node.run(&["runs", "prune", "--keep", "0"]).exits(0);
    let requests = trip.node.path("/var/lib/rescue-kit/requests");
    assert_eq!(fs::read_dir(requests).unwrap().count(), 0);
}

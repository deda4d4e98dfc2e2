//! Four verifiers check every issued certificate: openssl, Go's `crypto/x509`, `GnuTLS` and rustls-webpki.
//!
//! Each verifier has limits, which exclude some cases of the lab:
//!
//! | verifier | cannot check | case |
//! | --- | --- | --- |
//! | openssl 3, `-x509_strict` | CAs without SKI (errors 85, 86); without `-x509_strict` it does | `no-ski` |
//! | Go | RSA keys below 1024 bits | nothing |
//! | `GnuTLS` 3.7 | RSA keys below 2048 bits at its default level | nothing |
//! | rustls-webpki 0.103 on ring | signatures of P-521 keys | `ca-p521` |
//!
//! All four can check RSA-2432, the default of `certtool` for years; see the tests at the end.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tempfile::TempDir;
use webpki::{EndEntityCert, Error, KeyUsage};

use crate::cases::{self, Leaf};
use crate::harness::{Node, Ran, other};

#[test]
fn openssl_accepts_every_new_certificate_strictly() {
    each_leaf(|case, bench, purpose| {
        let strict = openssl(bench, purpose, &["-x509_strict"]);
        let faults_of_the_ca = match case {
            // 85: no authority key identifier; 86: no subject key identifier. The CA has no SKI.
            "no-ski" => ["error 85 ", "error 86 "],
            // 92: no key usage, in the CA that kubespray makes for etcd.
            "kubespray" if strict.code != 0 => ["error 92 "; 2],
            _ => {
                strict.exits(0);
                return;
            },
        };
        let complaint = faults_of_the_ca
            .iter()
            .any(|fault| strict.stderr.contains(fault));
        assert!(strict.code != 0 && complaint, "{}", strict.stderr);
        openssl(bench, purpose, &[]).exits(0);
    });
}

#[test]
fn go_accepts_every_new_certificate_and_its_key() {
    each_leaf(|_, bench, purpose| {
        let (ca, cert, key) = (bench.at("ca"), bench.at("cert"), bench.at("key"));
        let words = [
            "verify", "-ca", &ca, "-cert", &cert, "-key", &key, "-usage", purpose,
        ];
        let names: &[&str] = match bench.name {
            Some(name) => &["-dns", name],
            None => &[],
        };
        assert_eq!(
            cases::judge(&[&words, names].concat()).exits(0).stdout,
            "ok\n"
        );
    });
}

#[test]
fn gnutls_accepts_every_new_certificate() {
    each_leaf(|_, bench, purpose| {
        gnutls(bench, purpose)
            .exits(0)
            .prints("Verified. The certificate is trusted.");
    });
}

#[test]
fn webpki_accepts_every_new_certificate() {
    each_leaf(|_, bench, purpose| {
        webpki(bench, purpose).unwrap();
    });
}

#[test]
fn every_verifier_rejects_another_ca_and_another_purpose() {
    let node = cases::rescued_once("p256");
    let leaf = cases::leaves("p256")
        .into_iter()
        .find(|leaf| leaf.id == "apiserver")
        .unwrap();
    let foreign = Bench::of(
        node,
        &Leaf {
            ca: "/etc/kubernetes/pki/etcd/ca.crt",
            ..leaf
        },
    );
    let own = Bench::of(node, &leaf);
    for (bench, purpose) in [(&foreign, "server"), (&own, "client")] {
        assert_ne!(openssl(bench, purpose, &["-x509_strict"]).code, 0);
        let (ca, cert) = (bench.at("ca"), bench.at("cert"));
        cases::judge(&["verify", "-ca", &ca, "-cert", &cert, "-usage", purpose]).exits(1);
        assert_ne!(gnutls(bench, purpose).code, 0);
        assert!(webpki(bench, purpose).is_err());
    }
}

#[test]
fn every_verifier_rejects_an_expired_certificate() {
    let node = Node::real("p256", "expired");
    for leaf in cases::leaves("p256") {
        let bench = Bench::of(&node, &leaf);
        let purpose = leaf.purposes[0];
        assert_ne!(openssl(&bench, purpose, &[]).code, 0, "{}", leaf.id);
        let (ca, cert) = (bench.at("ca"), bench.at("cert"));
        cases::judge(&["verify", "-ca", &ca, "-cert", &cert, "-usage", purpose]).exits(1);
        assert_ne!(gnutls(&bench, purpose).code, 0, "{}", leaf.id);
        assert!(
            matches!(webpki(&bench, purpose), Err(Error::CertExpired { .. })),
            "{}",
            leaf.id
        );
    }
}

#[test]
fn all_verifiers_accept_certificates_of_a_2432_bit_ca() {
    let node = rsa_2432();
    let words = [
        "run",
        "--yes",
        "--only",
        "front-proxy-client",
        "--key-algorithm",
        "rsa-3072",
    ];
    node.run(&words).exits(0);
    let leaf = cases::leaves("rsa")
        .into_iter()
        .find(|l| l.id == "front-proxy-client")
        .unwrap();
    let bench = Bench::of(&node, &leaf);
    openssl(&bench, "client", &["-x509_strict"]).exits(0);
    let (ca, cert, key) = (bench.at("ca"), bench.at("cert"), bench.at("key"));
    let words = [
        "verify", "-ca", &ca, "-cert", &cert, "-key", &key, "-usage", "client",
    ];
    cases::judge(&words).exits(0);
    gnutls(&bench, "client").exits(0);
    webpki(&bench, "client").unwrap();
}

#[test]
fn a_2432_bit_leaf_key_is_refused_with_the_flag_to_use() {
    let node = rsa_2432();
    let before = node.snapshot();
    let ran = node
        .run(&["run", "--all", "--yes", "--only", "front-proxy-client"])
        .exits(5);
    ran.says("rsa-2432").says("--key-algorithm");
    assert!(
        !node.path("/var/lib/rescue-kit").exists(),
        "a run directory was made"
    );
    assert_eq!(node.snapshot(), before);
}

/// A front proxy CA and a client with 2432-bit keys. The client's certificate expires soon.
fn rsa_2432() -> Node {
    let node = Node::real("rsa", "expired");
    let line = "openssl req -x509 -newkey rsa:2432 -nodes -keyout front-proxy-ca.key -out front-proxy-ca.crt \
        -subj /CN=front-proxy-ca -days 3650 -addext basicConstraints=critical,CA:TRUE \
        -addext keyUsage=critical,keyCertSign
        openssl genrsa -traditional -out front-proxy-client.key 2432
        openssl req -new -key front-proxy-client.key -subj /CN=front-proxy-client |
        openssl x509 -req -CA front-proxy-ca.crt -CAkey front-proxy-ca.key -days 1 -out front-proxy-client.crt \
        -extfile <(printf 'extendedKeyUsage=clientAuth\nkeyUsage=critical,digitalSignature\n')";
    cases::shell(
        &format!("set -e -o pipefail; {line}"),
        &["openssl"],
        &node.path("/etc/kubernetes/pki"),
    )
    .exits(0);
    node
}

/// A certificate, its key and its CA as PEM files.
struct Bench {
    dir: TempDir,
    /// A DNS name that the server certificate must have.
    name: Option<&'static str>,
}

impl Bench {
    fn of(node: &Node, leaf: &Leaf) -> Self {
        let dir = TempDir::new().unwrap();
        let put = |name: &str, bytes: Vec<u8>| fs::write(dir.path().join(name), bytes).unwrap();
        put("ca", cases::pem(&node.root, leaf.ca, ""));
        put("cert", cases::cert_pem(&node.root, leaf));
        put("key", cases::key_pem(&node.root, leaf));
        let name = match leaf.id {
            "apiserver" => Some("kubernetes.default.svc"),
            "etcd-server" | "etcd-peer" => Some("localhost"),
            _ => None,
        };
        Self { dir, name }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn at(&self, name: &str) -> String {
        self.path(name).to_str().unwrap().to_owned()
    }

    fn certificates(&self, name: &str) -> Vec<CertificateDer<'static>> {
        let pem = fs::read(self.path(name)).unwrap();
        CertificateDer::pem_slice_iter(&pem)
            .map(Result::unwrap)
            .collect()
    }
}

/// Runs a check on every leaf of every case, for each of its purposes.
#[track_caller]
fn each_leaf(claim: impl Fn(&str, &Bench, &str) + Sync) {
    cases::each(|case| {
        let node = cases::rescued_once(case);
        for leaf in cases::leaves(case) {
            let bench = Bench::of(node, &leaf);
            for purpose in leaf.purposes {
                claim(case, &bench, purpose);
            }
        }
    });
}

fn openssl(bench: &Bench, purpose: &str, strict: &[&str]) -> Ran {
    let name = bench
        .name
        .map_or_else(Vec::new, |name| vec!["-verify_hostname", name]);
    let purpose = format!("ssl{purpose}");
    let words = [
        "-purpose",
        &purpose,
        "-CAfile",
        "ca",
        "-no-CApath",
        "-no-CAstore",
        "cert",
    ];
    other(
        "openssl",
        &[&["verify"], strict, &name, &words].concat(),
        bench.dir.path(),
    )
}

fn gnutls(bench: &Bench, purpose: &str) -> Ran {
    let oid = if purpose == "server" {
        "1.3.6.1.5.5.7.3.1"
    } else {
        "1.3.6.1.5.5.7.3.2"
    };
    let name = bench
        .name
        .map_or_else(Vec::new, |name| vec!["--verify-hostname", name]);
    let words = [
        "--load-ca-certificate",
        "ca",
        "--infile",
        "cert",
        "--verify-purpose",
        oid,
    ];
    other(
        "certtool",
        &[&["--verify"], &words[..], &name].concat(),
        bench.dir.path(),
    )
}

fn webpki(bench: &Bench, purpose: &str) -> Result<(), Error> {
    let (cas, certs) = (bench.certificates("ca"), bench.certificates("cert"));
    let anchors: Vec<_> = cas
        .iter()
        .map(|ca| webpki::anchor_from_trusted_cert(ca).unwrap())
        .collect();
    let usage = if purpose == "server" {
        KeyUsage::server_auth()
    } else {
        KeyUsage::client_auth()
    };
    let leaf = EndEntityCert::try_from(&certs[0])?;
    let known = webpki::ALL_VERIFICATION_ALGS;
    leaf.verify_for_usage(known, &anchors, &certs[1..], now(), usage, None, None)?;
    match bench.name {
        Some(name) => leaf.verify_is_valid_for_subject_name(&ServerName::try_from(name).unwrap()),
        None => Ok(()),
    }
}

/// The system time, which the other verifiers use, too.
fn now() -> UnixTime {
    let seconds = other("date", &["+%s"], Path::new("/")).exits(0).stdout;
    let seconds = Duration::from_secs(seconds.trim().parse().unwrap());
    UnixTime::since_unix_epoch((UNIX_EPOCH + seconds).duration_since(UNIX_EPOCH).unwrap())
}

/// Such a certificate has the right names, dates and signature, but the API server exits with it.
#[test]
fn what_kubernetes_refuses_is_found_and_renewed() {
    let sign = "openssl req -new -key apiserver.key -subj /CN=kube-apiserver | openssl x509 -req -CA ca.crt -CAkey ca.key -days 300 \
        -copy_extensions none -extfile ext -out apiserver.crt";
    let cases = [
        (
            "sed -i 's/^/ /' apiserver.key",
            "has a form that Kubernetes does not read",
        ),
        (
            "sed -i 's/^/ /' apiserver.crt",
            "has a form that Kubernetes does not read",
        ),
        (
            "sed -i 's/ CERT/ X509 CERT/' apiserver.crt",
            "has a form that Kubernetes does not read",
        ),
        (
            "echo 1.2.3.4=critical,DER:0500 > ext",
            "has the critical extension 1.2.3.4",
        ),
        (
            "echo policyConstraints=requireExplicitPolicy:0 > ext",
            "requires a certificate policy, and has none",
        ),
        (
            "echo extendedKeyUsage=clientAuth > ext",
            "may only be used for clientAuth",
        ),
        (
            "echo extendedKeyUsage=codeSigning > ext",
            "may only be used for codeSigning",
        ),
        (
            "echo 2.5.29.32=DER:0500 > ext",
            "has the malformed extension 2.5.29.32",
        ),
    ];
    for (change, found) in cases {
        let node = Node::real("p256", "fresh");
        let change = format!("{change}; [ ! -e ext ] || {sign}");
        other("sh", &["-ec", &change], &node.path("/etc/kubernetes/pki")).exits(0);
        let root = node.root.to_str().unwrap();
        assert_ne!(cases::judge(&["tree", root]).code, 0, "{change}");
        node.run(&["inspect"]).exits(3).prints(found);
        node.run(&["run", "--yes"]).exits(0);
        cases::judge(&["tree", root]).exits(0);
        assert_eq!(node.json(&["run", "--yes"])["changed"], false, "{change}");
    }
}

/// Makes the certificate of etcd's CA again, with its key.
const ETCD: &str = "openssl x509 -in ca.crt -signkey ca.key -clrext -extfile ext -days 300 -out new.crt; mv new.crt ca.crt";

/// Clients judge the CAs, too.
#[test]
fn leaves_that_kubernetes_refuses_because_of_their_ca_are_found() {
    let ca = "basicConstraints=critical,CA:TRUE";
    let cases = [
        (
            "keyUsage=critical,digitalSignature".to_owned(),
            "is not marked as a CA",
        ),
        (
            format!("{ca}\nkeyUsage=critical,digitalSignature"),
            "may not sign certificates",
        ),
        (
            format!("{ca}\nextendedKeyUsage=clientAuth"),
            "may not certify the usage serverAuth",
        ),
        (
            format!("{ca}\nnameConstraints=critical,permitted;DNS:example.org"),
            "may not certify the name",
        ),
        (
            format!("{ca}\nnameConstraints=critical,excluded;IP:127.0.0.0/255.0.0.0"),
            "may not certify the name 127.0.0.1",
        ),
        (
            format!("{ca}\nnameConstraints=critical,excluded;dirName:other\n[other]\nC=DE"),
            "has the critical extension 2.5.29.30",
        ),
        (
            format!("{ca}\nextendedKeyUsage=codeSigning"),
            "may not certify the usage",
        ),
    ];
    for (extensions, found) in cases {
        let node = Node::real("p256", "fresh");
        let pki = node.path("/etc/kubernetes/pki/etcd");
        fs::write(pki.join("ext"), &extensions).unwrap();
        other("sh", &["-ec", ETCD], &pki).exits(0);
        let root = node.root.to_str().unwrap();
        assert_ne!(cases::judge(&["tree", root]).code, 0, "{extensions}");
        node.run(&["inspect"]).exits(3).prints(found);
    }
    let allowed = Node::real("p256", "fresh");
    let pki = allowed.path("/etc/kubernetes/pki/etcd");
    let limits = format!(
        "{ca}\nnameConstraints=critical,permitted;DNS:localhost,permitted;DNS:cp1,permitted;IP:0.0.0.0/0.0.0.0,permitted;IP:::/::"
    );
    fs::write(pki.join("ext"), limits).unwrap();
    other("sh", &["-ec", ETCD], &pki).exits(0);
    let judged = cases::judge(&["tree", allowed.root.to_str().unwrap()]);
    let said = allowed.run(&["inspect"]).stdout;
    assert_eq!(
        judged.code == 0,
        !said.contains("may not certify"),
        "{}{said}",
        judged.stdout
    );
}

/// In the middle of a rotation, the former CA is still trusted, and clients refuse what it signed when it has expired.
#[test]
fn leaves_of_a_former_ca_that_has_expired_are_renewed() {
    let node = Node::real("p256", "fresh");
    let rotate = "openssl x509 -in ca.crt -signkey ca.key -days 1 -out old.crt; \
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ca.key -subj /CN=etcd-ca -days 300 -out new.crt; \
        cat new.crt old.crt > ca.crt";
    other(
        "sh",
        &["-ec", rotate],
        &node.path("/etc/kubernetes/pki/etcd"),
    )
    .exits(0);
    let later = other(
        "date",
        &["-u", "-d", "+2 days", "+%Y-%m-%dT%H:%M:%SZ"],
        Path::new("/"),
    );
    let later = later.stdout.trim();
    node.run(&["inspect"]).exits(0);
    let ran = node.run(&["inspect", "--now", later]).exits(3);
    ran.prints("etcd-server").prints("expired");
}

/// A program reads the whole file, and fails if it cannot read the last certificate.
#[test]
fn a_second_certificate_that_kubernetes_refuses_is_found() {
    let second = "echo 'subjectKeyIdentifier=critical,hash' >ext; openssl x509 -in ca.crt -signkey ca.key -clrext -extfile ext -days 9";
    for file in ["ca.crt", "server.crt"] {
        let node = Node::real("p256", "fresh");
        let change = format!("{second} >>new; cat new >>{file}");
        other(
            "sh",
            &["-ec", &change],
            &node.path("/etc/kubernetes/pki/etcd"),
        )
        .exits(0);
        let root = node.root.to_str().unwrap();
        assert_ne!(cases::judge(&["tree", root]).code, 0, "{file}");
        let found = "has the malformed extension 2.5.29.14";
        node.run(&["inspect"]).exits(3).prints(found);
    }
}

/// As a certificate with headers, which Go's certificate pools ignore.
#[test]
fn a_ca_file_with_headers_is_not_called_right() {
    let node = Node::real("p256", "fresh");
    let change = "sed -i '1a X-Foo: bar\n' ca.crt";
    other("sh", &["-ec", change], &node.path("/etc/kubernetes/pki")).exits(0);
    let root = node.root.to_str().unwrap();
    assert_ne!(cases::judge(&["tree", root]).code, 0);
    let found = "has a form that Kubernetes does not read";
    node.run(&["inspect"]).exits(3).prints(found);
}

/// Of a flag that is given twice, the last one counts. An underscore is a dash, and the kubelet fills in variables.
#[test]
fn the_certificate_that_the_api_server_reads_is_renewed() {
    let manifest = "/etc/kubernetes/manifests/kube-apiserver.yaml";
    let flag = "    - --tls-cert-file=/etc/kubernetes/pki/apiserver.crt\n";
    let image = "    image:";
    for last in ["--tls-cert-file=/srv/tls", "--tls_cert_file=$(TLS)"] {
        let node = Node::real("p256", "expired");
        let read = node.path("/srv/tls/apiserver.crt");
        fs::create_dir_all(read.parent().unwrap()).unwrap();
        fs::copy(node.path("/etc/kubernetes/pki/apiserver.crt"), &read).unwrap();
        let text = String::from_utf8(node.read(manifest)).unwrap();
        let text = text.replace(flag, &format!("{flag}    - {last}/apiserver.crt\n"));
        let variables = format!("    env: [{{name: TLS, value: /srv/tls}}]\n{image}");
        node.write(manifest, text.replacen(image, &variables, 1));
        node.run(&["run", "--yes"]).exits(0);
        let words = ["x509", "-noout", "-checkend", "0", "-in"];
        let words = [&words[..], &[read.to_str().unwrap()]].concat();
        other("openssl", &words, Path::new("/")).exits(0);
    }
}

/// What the scheduler's configuration file says counts more than its flags. The kubelet merges the files of a directory.
#[test]
fn what_configuration_files_name_is_renewed() {
    let node = Node::real("p256", "expired");
    let etc = node.path("/etc/kubernetes");
    node.write(
        "/var/lib/kubelet/kubeadm-flags.env",
        "KUBELET_KUBEADM_ARGS=\"--hostname-override=cp1 --config-dir=/etc/kubernetes/kubelet.d\"\n",
    );
    fs::create_dir(etc.join("kubelet.d")).unwrap();
    for (name, directory) in [
        ("10.conf", "manifests"),
        ("20.conf", "pods"),
        ("30.txt", "no"),
    ] {
        let text = format!("staticPodPath: /etc/kubernetes/{directory}\n");
        fs::write(etc.join("kubelet.d").join(name), text).unwrap();
    }
    fs::rename(etc.join("manifests"), etc.join("pods")).unwrap();
    let manifest = "/etc/kubernetes/pods/kube-scheduler.yaml";
    let text = String::from_utf8(node.read(manifest)).unwrap();
    let flag = "    - --kubeconfig=";
    let config = format!("    - --config=/etc/kubernetes/scheduler.yaml\n{flag}");
    node.write(manifest, text.replace(flag, &config));
    let config = "clientConnection: {kubeconfig: /etc/kubernetes/mine.conf}\n";
    node.write("/etc/kubernetes/scheduler.yaml", config);
    fs::copy(etc.join("scheduler.conf"), etc.join("mine.conf")).unwrap();
    node.run(&["run", "--yes"]).exits(0);
    let leaf = cases::pem(
        &node.root,
        "/etc/kubernetes/mine.conf",
        "client-certificate-data",
    );
    node.write("/leaf.pem", leaf);
    let words = ["x509", "-noout", "-checkend", "0", "-in", "leaf.pem"];
    other("openssl", &words, &node.root).exits(0);
}

#[test]
fn a_kubeconfig_that_kubernetes_refuses_is_named() {
    let node = Node::real("p256", "fresh");
    let root = node.root.to_str().unwrap();
    let conf = node.path("/etc/kubernetes/scheduler.conf");
    let text = fs::read_to_string(&conf).unwrap();
    let server = "    server:";
    let with = format!("    insecure-skip-tls-verify: true\n{server}");
    let other_user = "users:\n- {name: x, user: {client-certificate-data: '%%%'}}";
    for (changed, found) in [
        (
            text.replace("kind: Config", "kind: Foo"),
            "its kind is missing or of the wrong type",
        ),
        (text.replace("users:", other_user), "broken base64"),
    ] {
        fs::write(&conf, changed).unwrap();
        assert_ne!(cases::judge(&["tree", root]).code, 0, "{found}");
        node.run(&["run", "--yes"]).exits(5).says(found);
    }
    // client-go, `validateAuthInfo`.
    let key = "    client-key-data:";
    fs::write(
        &conf,
        text.replace(key, &format!("    client-key: /x\n{key}")),
    )
    .unwrap();
    node.run(&["run", "--yes"])
        .exits(5)
        .says("names a file beside its certificate or key");
    let both = format!("    certificate-authority: /x\n{server}");
    fs::write(&conf, text.replace(server, &both)).unwrap();
    node.run(&["run", "--yes"])
        .exits(5)
        .says("names a file beside its CA");
    fs::write(&conf, text.replace(server, &with)).unwrap();
    assert_ne!(cases::judge(&["tree", root]).code, 0);
    let refused = node.run(&["run", "--yes"]).exits(5);
    refused
        .says("its insecure-skip-tls-verify excludes a CA")
        .says("mend or move");
    fs::remove_file(conf).unwrap();
    node.run(&["run", "--yes"]).exits(0);
    cases::judge(&["tree", root]).exits(0);
}

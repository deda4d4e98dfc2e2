//! Every parser of input that another person may have written, as a function of bytes. `fuzz/src/bin` gives each to libFuzzer.
//!
//! A function panics if the parser does, or if it breaks a promise: that it reads what it wrote, or that a refused request stays
//! refused. The test below calls each with the inputs that once failed, `regressions/FUNCTION/`.

#![expect(clippy::missing_panics_doc, reason = "the first lines say when")]

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::PathBuf;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::apply::backup::{Backup, Manifest};
use crate::apply::journal::{self, Direction, Record};
use crate::apply::run_dir;
use crate::cli::answers;
use crate::diagnose::defect::RenewBefore;
use crate::diagnose::{finding, listing};
use crate::host::archive::{self, Entry};
use crate::host::encryption::{self, Keys, Readers};
use crate::host::{cri, etcd, https};
use crate::node::inventory::Inventory;
use crate::node::kubeconfig::{Edit, Kubeconfig, Material};
use crate::node::profile::{Profile, builtin, duration};
use crate::node::unit_file::{self, Service};
use crate::node::{last_error, passwd, static_pod, template};
use crate::ops::target::{self, ProfileChoice};
use crate::pki::cert::Cert;
use crate::pki::cert_template::{self, Template};
use crate::pki::csr::Request;
use crate::pki::file_signature::AuditKey;
use crate::pki::key::{KeyForm, PrivateKey};
use crate::pki::san::San;
use crate::pki::token::Token;
use crate::pki::utc::Utc;
use crate::pki::{approval, crypto, file_signature, pem, tbs};
use crate::plan::csr_folder::terms::{Asker, Terms};
use crate::plan::csr_folder::{self, Asks};
use crate::plan::{self, Plan, Policy, check};
use crate::report::text::{self, Plain};
use crate::report::{ledger, prometheus};
use crate::verify;

/// The line ends at which an input with several files is divided.
const CUT: &str = "\n====\n";

/// `answers`: the file of `--answers`.
pub fn answers(bytes: &[u8]) {
    if let Ok(command) = answers::defaults(&String::from_utf8_lossy(bytes)) {
        let words = ["rescue-kit", "run", "--yes"];
        either(command.try_get_matches_from(words));
    }
}

/// A tar archive. gzip is added here, because the fuzzer could not guess its checksum.
pub fn archive(bytes: &[u8]) {
    let Ok(mut entries) = archive::unpack(zipped(bytes).as_slice()) else {
        return;
    };
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    assert!(archive::unpack(packed(&entries).as_slice()).is_ok_and(|again| again == entries));
}

/// The manifest of a backup without files.
pub fn backup(bytes: &[u8]) {
    if serde_json::from_slice::<Manifest>(bytes).is_err() {
        return;
    }
    let manifest = Entry {
        name: "manifest.json".to_owned(),
        mode: 0o600,
        bytes: bytes.to_vec().into(),
    };
    either(Backup::unpack(&packed(&[manifest])));
}

/// A certificate in DER.
pub fn certificate(der: &[u8]) {
    let Ok(cert) = Cert::from_der(der) else {
        return;
    };
    let json = serde_json::to_string(&cert).expect("a certificate is plain data");
    assert!(serde_json::from_str(&json).is_ok_and(|again: Cert| again == cert));
    assert!(
        Cert::all_from_pem(cert.to_pem().as_bytes()).is_ok_and(|again| again == [cert.clone()])
    );
    assert_printable(&format!("{} {}", cert.subject, cert.issuer));
    let whys = [cert.flaw_as_issuer(), cert.excludes(&cert)];
    whys.iter().flatten().for_each(|why| assert_printable(why));
    let renewed = tbs::Reissue {
        template: &cert,
        issuer: &cert,
        serial: &[1],
        not_before: cert.not_before,
        not_after: cert.not_after,
        spki: &cert.spki,
        signature_algorithm: cert.signature_algorithm(),
        subject: None,
        add_sans: &[San::Dns("x".to_owned())],
        ski: None,
    };
    if let Ok(body) = renewed.to_der() {
        let der = tbs::certificate(&body, cert.signature_algorithm(), &[]);
        let renewed = Cert::from_der(&der).expect("a renewed certificate can be read");
        assert_eq!(renewed.subject, cert.subject);
    }
}

/// The answers of a container runtime.
pub fn cri(bytes: &[u8]) {
    cri::read_answer(bytes);
}

/// The header of a file of `age`; public and private keys of `age` and SSH.
pub fn encrypted(bytes: &[u8]) {
    encryption::needs_passphrase(bytes);
    let text = String::from_utf8_lossy(bytes);
    either(Readers::from_text(&text));
    either(Keys::from_text(&text));
}

/// An HTTP response.
pub fn http(bytes: &[u8]) {
    if let Some(response) = https::Response::parse(bytes) {
        assert!(response.body.len() <= bytes.len());
    }
}

/// The inventory of a node, which has its certificates, names and flags; with the diagnosis and the plan that follow.
pub fn inventory(bytes: &[u8]) {
    let Ok(inventory) = serde_json::from_slice::<Inventory>(bytes) else {
        return;
    };
    let Some(profile) = profile_of(&inventory) else {
        return;
    };
    let renew_before = RenewBefore::of_layout(&profile);
    let findings = finding::findings(&inventory, &profile, renew_before);
    let rows = listing::rows(&inventory, renew_before);
    let cause = finding::cause(&findings, &profile);
    text::inspection(&inventory, &rows, &findings, cause.as_deref(), None, &Plain);
    prometheus::metrics(&inventory, &findings, renew_before);
    verify::verify(&inventory);
    if let Ok(plan) = plan::plan(&inventory, &profile, &Policy::default()) {
        assert_eq!(check::violations(&plan, &inventory), Vec::<String>::new());
        text::plan(&plan, &inventory, &Plain);
    }
}

/// The profile that a node was observed with; `None` if the inventory names none that is known.
pub(super) fn profile_of(inventory: &Inventory) -> Option<Profile> {
    let named = ProfileChoice::Named(inventory.profile.clone());
    let mut profile = target::named(&named)
        .ok()?
        .with_discovered(&inventory.facts);
    if let Some(live) = &inventory.live {
        // The node has no unit of the others.
        let runs_there = |id: &str| live.consumer(id).is_some();
        profile.consumer.retain(|consumer| runs_there(&consumer.id));
    }
    Some(profile)
}

/// A plan, then a journal.
pub fn journal(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (plan, lines) = text.split_once(CUT).unwrap_or((&text, ""));
    let Ok(plan) = serde_json::from_str::<Plan>(plan) else {
        return;
    };
    // Without the digests that chain the lines, which the fuzzer could not guess.
    let log: Vec<Record> = lines
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect();
    for goal in [Direction::Forward, Direction::Back] {
        journal::next(&plan, &log, Some(journal::Content::Absent), goal);
    }
    journal::standing(&log);
    journal::has_restarted(&plan, &log);
    let entries = ledger::entries(&plan, &log);
    ledger::csv(&entries);
    ledger::sql(&entries);
}

/// A private key in DER, read with each label.
pub fn key(der: &[u8]) {
    for tag in ["PRIVATE KEY", "OPENSSH PRIVATE KEY"] {
        let text = pem::encode(tag, der);
        either(AuditKey::load(text.as_bytes()));
        let Ok(key) = PrivateKey::from_pem(text.as_bytes()) else {
            continue;
        };
        key.algorithm();
        for form in [KeyForm::Pkcs1, KeyForm::Pkcs8, KeyForm::Sec1] {
            if let Ok(other) = key.in_form(form) {
                assert!(PrivateKey::from_pem(other.to_pem().as_bytes()).is_ok());
            }
        }
    }
}

/// A kubeconfig, which then gets another credential.
pub fn kubeconfig(bytes: &[u8]) {
    let Ok(read) = Kubeconfig::parse(bytes) else {
        return;
    };
    let edit = Edit {
        cert: Some(b"new certificate"),
        key: Some(b"new key"),
        ca: Some(b"new CA"),
    };
    let Ok(spliced) = read.splice(&edit) else {
        return;
    };
    let again = Kubeconfig::parse(&spliced);
    let again = again.unwrap_or_else(|error| panic!("the changed file {error}"));
    let new = |material: &Material, want: Option<&[u8]>| matches!(material, Material::Embedded(found) if Some(found.as_slice()) == want);
    assert!(new(&again.cert, edit.cert) && new(&again.key, edit.key) && new(&again.ca, edit.ca));
    assert!(again.server == read.server && again.user == read.user);
}

/// The manifest of a static pod, the configuration of a component, or a file of shell variables.
pub fn manifest(bytes: &[u8]) {
    static_pod::env_flags(bytes);
    either(static_pod::config_flags(bytes));
    static_pod::texts_of(bytes, "path");
    either(static_pod::pod_needs(bytes));
    either(static_pod::pod_mounts(bytes));
    let Ok(flags) = static_pod::pod_flags(bytes) else {
        return;
    };
    for (flag, value) in flags {
        let beside = PathBuf::from(value).with_file_name("new");
        for path in [Some(beside), None] {
            let values = BTreeMap::from([(flag.clone(), path)]);
            either(static_pod::with_flags(bytes, &values));
        }
    }
}

/// PEM text with certificates, keys or requests.
pub fn pem(text: &[u8]) {
    pem::key_lines(text);
    either(Cert::all_from_pem(text));
    either(Request::from_pem(text));
    either(PrivateKey::from_pem(text));
    for block in pem::blocks(text).unwrap_or_default() {
        let again = pem::blocks(pem::encode(&block.tag, &block.der).as_bytes());
        assert!(again.is_ok_and(|again| again.len() == 1 && again[0].der == block.der));
    }
}

/// A plan, then an inventory.
pub fn plan(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (plan, inventory) = text.split_once(CUT).unwrap_or((&text, ""));
    let Ok(plan) = serde_json::from_str::<Plan>(plan) else {
        return;
    };
    assert!(serde_json::from_slice::<Plan>(&plan.to_json()).is_ok());
    if let Ok(inventory) = serde_json::from_str::<Inventory>(inventory) {
        check::violations(&plan, &inventory);
        text::plan(&plan, &inventory, &Plain);
    }
}

/// A profile.
pub fn profile(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(profile) = builtin::load(&text) {
        profile.defects(&template::names());
        profile.digest();
    }
}

/// A certificate request in DER, for the kubelet's client certificate.
pub fn request(der: &[u8]) {
    let Ok(request) = Request::from_der(der) else {
        return;
    };
    either(crypto::verify_request(&request));
    let asks = Asks::of(&request);
    assert_printable(&asks.subject);
    let entry = csr_folder::Entry {
        id: "kubelet-client".to_owned(),
        file: "kubelet-client.csr".to_owned(),
        signer: "ca".to_owned(),
        serves: Vec::new(),
        asks,
        validity_seconds: 86_400,
        chain: false,
    };
    let profile = target::named(&ProfileChoice::Named("kubeadm".to_owned()));
    let profile = profile.expect("the profile is built in");
    let refusals = Terms::default().refusals(&request, &entry, &profile, Asker::Known("cp1"));
    // `O=system:masters` in any string type, found without a parser.
    let subject = request.wish.subject.raw();
    let is_administrator = subject.windows(21).any(|part| {
        part.starts_with(b"\x06\x03\x55\x04\x0a") && part.ends_with(b"\x0esystem:masters")
    });
    let serves = request.wish.extended_usages == ["serverAuth"];
    assert!(!is_administrator || serves || !refusals.is_empty());
}

/// The manifest of a folder with requests, or the template of a certificate.
pub fn request_folder(bytes: &[u8]) {
    if let Ok(template) = Template::parse(bytes) {
        either(template.subject());
    }
    if let Ok(manifest) = csr_folder::Manifest::parse(bytes) {
        assert!(csr_folder::Manifest::parse(&manifest.to_json()).is_ok());
    }
}

/// A list of allowed signers, a message and its signature; also read as an audit's public key, checksums and signatures.
pub fn signature(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let mut parts = text.split(CUT);
    let mut next = || parts.next().unwrap_or_default();
    let (list, message, armored) = (next(), next(), next());
    either(approval::approver(
        "rescue-kit",
        list,
        message.as_bytes(),
        armored.as_bytes(),
    ));
    let find = |name: &str| {
        let file = if name.ends_with("sig") { armored } else { list };
        Some(file.as_bytes().to_vec())
    };
    either(file_signature::check(message.as_bytes(), find));
    file_signature::verify_sshsig(list.as_bytes(), message.as_bytes(), armored.as_bytes())
        .unwrap_or_default();
}

/// The stream with which etcd answers the request for a snapshot.
pub fn snapshot(bytes: &[u8]) {
    either(etcd::read_snapshot(bytes, &mut io::sink()));
}

/// A systemd unit with an environment file, and the command line of a process.
pub fn unit_file(bytes: &[u8]) {
    let service = Service::read("kubelet", &[bytes]);
    service.flags(&[bytes], "cp1.example.test");
    service.running(bytes);
    unit_file::variables(bytes);
}

/// Short texts: names, dates, durations, tokens, lists of users, logs.
pub fn words(bytes: &[u8]) {
    let text = &String::from_utf8_lossy(bytes);
    // `hint:` is masked on purpose when a name is shown.
    if let Some(name) = San::parse(text).filter(|_| !text.contains("hint:")) {
        assert_eq!(San::parse(&name.to_string()).as_ref(), Some(&name));
    }
    if let Some(at) = Utc::parse(text) {
        assert_eq!(Utc::parse(&at.to_string()), Some(at));
    }
    duration::parse(text);
    cert_template::seconds(text);
    run_dir::begun(text);
    passwd::accounts(bytes);
    last_error::last_error_about(text, Some("cp1"));
    Token::new(text).and_then(|token| token.claims());
}

/// Both outcomes are right: the input was read, or it was refused.
fn either<T, E>(_: Result<T, E>) {}

fn packed(entries: &[Entry]) -> Vec<u8> {
    let mut bytes = Vec::new();
    archive::pack(entries, Utc::from_unix(0), &mut bytes).expect("what was read can be packed");
    bytes
}

fn zipped(bytes: &[u8]) -> Vec<u8> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::none());
    let written = gzip.write_all(bytes).and_then(|()| gzip.finish());
    written.expect("memory can be written")
}

fn assert_printable(text: &str) {
    assert!(!text.contains(char::is_control), "{text:?}");
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    type Parser = fn(&[u8]);

    const ALL: [(&str, Parser); 21] = [
        ("answers", answers),
        ("archive", archive),
        ("backup", backup),
        ("certificate", certificate),
        ("cri", cri),
        ("encrypted", encrypted),
        ("http", http),
        ("inventory", inventory),
        ("journal", journal),
        ("key", key),
        ("kubeconfig", kubeconfig),
        ("manifest", manifest),
        ("pem", pem),
        ("plan", plan),
        ("profile", profile),
        ("request", request),
        ("request_folder", request_folder),
        ("signature", signature),
        ("snapshot", snapshot),
        ("unit_file", unit_file),
        ("words", words),
    ];

    fn path(folder: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("fuzz")
            .join(folder)
    }

    fn names(folder: &str) -> Vec<String> {
        let files = fs::read_dir(path(folder)).unwrap();
        let mut names: Vec<String> = files
            .map(|file| file.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn every_parser_is_fuzzed() {
        assert_eq!(names("src/bin"), ALL.map(|(name, _)| format!("{name}.rs")));
    }

    #[test]
    fn what_once_failed_is_read_or_refused() {
        for parser in names("regressions") {
            let known = ALL.iter().find(|(name, _)| *name == parser);
            let (_, read) = known.unwrap();
            let folder = format!("regressions/{parser}");
            for file in names(&folder) {
                read(&fs::read(path(&folder).join(file)).unwrap());
            }
        }
    }
}

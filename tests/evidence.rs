//! The audit tarball: standard tools verify it and detect damage, and `audit pack` rebuilds it identically.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::cases;
use crate::harness::{Node, Ran, other, run};

/// The programs that VERIFY.txt uses.
const STOCK: [&str; 11] = [
    "tar",
    "sha256sum",
    "openssl",
    "ssh-keygen",
    "base64",
    "cut",
    "find",
    "grep",
    "cmp",
    "sed",
    "tail",
];

#[test]
fn every_command_in_verify_txt_succeeds_on_a_new_audit() {
    let audit = Unpacked::of(&cases::rescued("p256"));
    let commands = audit.commands();
    assert_eq!(commands.len(), 7, "{commands:?}");
    for command in &commands {
        audit.shell(command).exits(0);
    }
}

#[test]
fn an_audit_has_only_the_flags_that_name_files() {
    let node = Node::real("p256", "expired");
    let manifest = "etc/kubernetes/manifests/etcd.yaml";
    let text = String::from_utf8(node.read(manifest)).unwrap();
    node.write(
        manifest,
        text.replace("    - etcd\n", "    - etcd\n    - --any=swordfish\n"),
    );
    node.run(&["run", "--yes"]).exits(0);
    let audit = Unpacked::of(&node);
    other("grep", &["-r", "swordfish", "."], &audit.dir).exits(1);
    // With it, he could try passwords.
    let sum = other("sha256sum", &[manifest], &node.root).exits(0).stdout;
    other("grep", &["-r", &sum[..64], "."], &audit.dir).exits(1);
    other("grep", &["flag:etcd:cert-file", "before.json"], &audit.dir).exits(0);
}

#[test]
fn no_command_in_verify_txt_prints_the_escape_sequence_of_a_listed_name() {
    let audit = Unpacked::of(&cases::rescued("p256"));
    let forge = r#"name=$(printf './--\033[8m'); touch "$name"
        sha256sum "$name" | sed 's,\./,,' | cat - SHA256SUMS >list; mv list SHA256SUMS"#;
    audit.shell(forge).exits(0);
    for command in audit.commands() {
        let ran = audit.shell(&command);
        assert!(!(ran.stdout + &ran.stderr).contains('\x1b'), "{command}");
    }
}

#[test]
fn verify_txt_shows_added_files_and_links() {
    let audit = Unpacked::of(&cases::rescued("p256"));
    let [added, ..] = &audit.commands()[..] else {
        panic!("too few commands");
    };
    let others = || {
        let shown = audit.shell(added).exits(0).stdout;
        let mut names: Vec<String> = shown.lines().map(str::to_owned).collect();
        names.sort();
        names
    };
    let signers = [
        "SHA256SUMS",
        "SHA256SUMS.sig",
        "SHA256SUMS.sshsig",
        "allowed_signers",
        "signer.pub",
    ];
    assert_eq!(others(), signers);
    fs::write(audit.dir.join("a letter.txt"), "x").unwrap();
    assert_eq!(others()[3], "a letter.txt");
    fs::write(audit.dir.join("report.html\nreport.html"), "x").unwrap();
    assert!(others().contains(&"report.html?report.html".to_owned()));
    // The list is not opened then: it could lead to a device that never ends.
    audit.shell("ln -sf missing SHA256SUMS").exits(0);
    let ran = audit.shell(added).exits(1);
    assert_eq!(ran.stdout + &ran.stderr, "NOT A FILE\n");
}

#[test]
fn verify_txt_notices_a_second_signer_and_text_behind_the_signature() {
    for file in ["allowed_signers", "SHA256SUMS.sshsig"] {
        let audit = Unpacked::of(&cases::rescued("p256"));
        audit.shell(&format!("echo '# more' >>{file}")).exits(0);
        audit.shell(&audit.commands()[4]).exits(1);
    }
}

/// The forger signs a changed audit with his own keys, and also puts the true signer's key into `allowed_signers`.
#[test]
fn no_command_in_verify_txt_shows_the_true_signer_for_a_forgery() {
    let audit = Unpacked::of(&cases::rescued("p256"));
    let commands = audit.commands();
    let signer = audit.shell(&commands[3]).exits(0).stdout;
    let signer = signer.trim().trim_end_matches('=');
    assert!(signer.starts_with("SHA256:"), "{signer}");
    let keys = TempDir::new().unwrap();
    let keys = keys.path().display();
    let forge = format!(
        "cut -d' ' -f3- allowed_signers > {keys}/true && echo forged > report.html && \
        cut -c67- SHA256SUMS | xargs -d '\n' sha256sum > {keys}/sums && cp {keys}/sums SHA256SUMS && \
        ssh-keygen -q -t ed25519 -N '' -f {keys}/ssh && cut -d' ' -f1,2 {keys}/ssh.pub > {keys}/forged && \
        ssh-keygen -q -Y sign -n rescue-kit -f {keys}/ssh < SHA256SUMS > SHA256SUMS.sshsig && \
        openssl genpkey -algorithm ed25519 -out {keys}/pem && openssl pkey -in {keys}/pem -pubout -out signer.pub && \
        openssl pkeyutl -sign -inkey {keys}/pem -rawin -in SHA256SUMS -out SHA256SUMS.sig"
    );
    audit.shell(&forge).exits(0);
    for line in [
        r#"'rescue-kit %s %s\n' "$forged" "$true""#,
        r#"'rescue-kit namespaces="rescue-kit" %s\nrescue-kit %s' "$true" "$forged""#,
    ] {
        let read = format!("forged=$(cat {keys}/forged); true=$(cat {keys}/true)");
        let write = format!("{read}; printf {line} > allowed_signers");
        audit.shell(&write).exits(0);
        audit.shell(&commands[4]).exits(1);
        for command in [1, 2, 3, 5].map(|step| &commands[step]) {
            let ran = audit.shell(command).exits(0);
            assert!(!ran.stdout.contains(signer), "{command}: {}", ran.stdout);
        }
    }
}

/// Puts line ends into the name of the run, and signs the audit with a new key, which `openssl` gets in its own form.
const FORGED_NAME: &str = r#"ssh-keygen -q -t ed25519 -N '' -f ../new
python3 - <<'PY'
import base64, hashlib, json
digest, lines = hashlib.sha256(b"").hexdigest(), []
for line in open("timeline.jsonl"):
    record = json.loads(line)
    record["prev"] = digest
    if "begin" in record["body"]:
        record["body"]["begin"]["run"] += "\nthat is the expected signer"
    lines.append(json.dumps(record, separators=(",", ":")))
    digest = hashlib.sha256(lines[-1].encode()).hexdigest()
open("timeline.jsonl", "w").write("\n".join(lines) + "\n")
public = base64.b64decode(open("../new.pub").read().split()[1])[-32:]
private = base64.b64decode("".join(open("../new").read().splitlines()[1:-1]))
at = private.rindex(public)
der = bytes.fromhex("302e020100300506032b657004220420") + private[at - 32:at]
open("../new.der", "wb").write(der)
PY
cut -c67- SHA256SUMS | xargs -d '\n' sha256sum >../sums && mv ../sums SHA256SUMS
openssl pkey -inform DER -in ../new.der -pubout -out signer.pub
openssl pkeyutl -sign -keyform DER -inkey ../new.der -rawin -in SHA256SUMS -out SHA256SUMS.sig
ssh-keygen -q -Y sign -n rescue-kit -f ../new <SHA256SUMS >SHA256SUMS.sshsig
echo "rescue-kit namespaces=\"rescue-kit\" $(cut -d' ' -f1,2 ../new.pub)" >allowed_signers
cd .. && find audit-* -type f | LC_ALL=C sort | tar --create --gzip --file forged.tar.gz --files-from -"#;

#[test]
fn a_forged_name_of_a_run_prints_no_line_of_its_own() {
    let audit = Unpacked::of(&cases::rescued("p256"));
    audit.shell(FORGED_NAME).exits(0);
    let forged = audit.dir.with_file_name("forged.tar.gz");
    run(&["audit", "verify", forged.to_str().unwrap()], &[])
        .exits(3)
        .says("the name of its run is none");
}

#[test]
fn verify_txt_names_the_signer_of_the_run() {
    let node = Node::real("p256", "expired");
    let ran = node
        .run(&["run", "--yes", "--output", "json"])
        .exits(0)
        .json();
    let audit = Unpacked::of(&node);
    let signer = ran["audit"]["signer"].as_str().unwrap();
    let shown = audit.shell(&audit.commands()[3]).exits(0).stdout;
    assert!(shown.contains(signer), "{signer} is not in {shown}");
    let sum = other(
        "sha256sum",
        &[node.tarball().to_str().unwrap()],
        Path::new("/"),
    )
    .stdout;
    assert!(
        sum.starts_with(ran["audit"]["sha256"].as_str().unwrap()),
        "{sum}"
    );
    let public = fs::read_to_string(audit.dir.join("signer.pub")).unwrap();
    assert_eq!(ran["audit"]["public_key"], public.as_str());
}

#[test]
fn a_changed_byte_in_any_file_fails_a_command_in_verify_txt() {
    let audit = Unpacked::of(&cases::rescued("p256"));
    let commands = audit.commands();
    let files = audit.files();
    assert!(files.len() > 40, "{files:?}");
    for file in files {
        let path = audit.dir.join(&file);
        let good = fs::read(&path).unwrap();
        let mut bad = good.clone();
        // Change a byte inside the base64, because verifiers ignore some other lines.
        let at = bad.len() / 2;
        bad[at] = if bad[at] == b'A' { b'B' } else { b'A' };
        fs::write(&path, &bad).unwrap();
        let failed: Vec<usize> = [1, 2, 5]
            .into_iter()
            .filter(|i| audit.shell(&commands[*i]).code != 0)
            .collect();
        let expected: &[usize] = match file.as_str() {
            "SHA256SUMS" => &[1, 2, 5],
            "SHA256SUMS.sig" | "signer.pub" => &[1],
            "SHA256SUMS.sshsig" | "allowed_signers" => &[2],
            _ => &[5],
        };
        assert_eq!(failed, expected, "{file}");
        fs::write(&path, &good).unwrap();
    }
    // OpenSSL ignores text around a key.
    let signer = audit.dir.join("signer.pub");
    let key = fs::read_to_string(&signer).unwrap();
    fs::write(&signer, format!("{key}approved\n")).unwrap();
    assert_ne!(audit.shell(&commands[4]).code, 0);
    fs::write(&signer, key).unwrap();
    audit.shell(&commands[4]).exits(0);
    // For grep, a NUL ends a line.
    audit
        .shell(r"sed -i '$s/$/\x00approved/' SHA256SUMS.sshsig")
        .exits(0);
    assert_ne!(audit.shell(&commands[4]).code, 0);
}

#[test]
fn audit_verify_accepts_an_intact_audit_and_rejects_a_damaged_file() {
    let node = cases::rescued("p256");
    let audit = Unpacked::of(&node);
    let tarball = node.tarball();
    node.run(&["audit", "verify", tarball.to_str().unwrap()])
        .exits(0)
        .prints("intact:");
    assert_eq!(
        audit.verdict_of_repacked(&node).code,
        0,
        "only the changes below may be refused"
    );
    let mut accepted = Vec::new();
    for file in audit.files() {
        let path = audit.dir.join(&file);
        let good = fs::read(&path).unwrap();
        let mut bad = good.clone();
        let at = bad.len() / 2;
        bad[at] = if bad[at] == b'A' { b'B' } else { b'A' };
        fs::write(&path, &bad).unwrap();
        if audit.verdict_of_repacked(&node).code != 3 {
            accepted.push(file.clone());
        }
        fs::write(&path, [&good[..], b"\nadded\n"].concat()).unwrap();
        if audit.verdict_of_repacked(&node).code != 3 {
            accepted.push(file);
        }
        fs::write(&path, &good).unwrap();
    }
    assert_eq!(accepted, Vec::<String>::new(), "damaged, but found intact");
}

#[test]
fn audit_verify_rejects_added_and_missing_files() {
    let node = cases::rescued("p256");
    let audit = Unpacked::of(&node);
    let extra = audit.dir.join("extra.txt");
    fs::write(&extra, "more\n").unwrap();
    assert_eq!(
        audit.verdict_of_repacked(&node).code,
        3,
        "a file more in the directory"
    );
    fs::remove_file(extra).unwrap();
    let beside = audit.dir.with_file_name("beside.txt");
    fs::write(&beside, "more\n").unwrap();
    assert_eq!(
        audit.verdict_of_repacked(&node).code,
        3,
        "a file beside the directory"
    );
    fs::remove_file(beside).unwrap();
    fs::remove_file(audit.dir.join("report.html")).unwrap();
    assert_eq!(audit.verdict_of_repacked(&node).code, 3, "a file less");
}

#[test]
fn audit_verify_rejects_a_truncated_or_damaged_tarball() {
    let node = cases::rescued("p256");
    let good = fs::read(node.tarball()).unwrap();
    let flipped = |at: usize| {
        let mut bad = good.clone();
        bad[at] ^= 1;
        bad
    };
    // Some bits only choose between equal earlier texts, and the content stays the same.
    let is_damaged = |at: &usize| {
        let bytes = flipped(*at);
        let mut content = flate2::read::GzDecoder::new(bytes.as_slice());
        std::io::copy(&mut content, &mut std::io::sink()).is_err()
    };
    let middle = (good.len() / 2..good.len()).find(is_damaged).unwrap();
    for (at, claim) in [
        (middle, "a byte in the middle"),
        (good.len() - 6, "its checksum"),
    ] {
        assert_eq!(node.verdict(&flipped(at)).code, 3, "{claim}");
    }
    assert_eq!(node.verdict(&good[..good.len() / 2]).code, 3, "cut");
    assert_eq!(node.verdict(b"").code, 3, "empty");
    node.verdict(b"nonsense").exits(3).says("is not intact");
}

#[test]
fn audit_pack_rebuilds_an_identical_tarball() {
    let node = cases::rescued("p256");
    let written = fs::read(node.tarball()).unwrap();
    fs::remove_file(node.tarball()).unwrap();
    node.run(&["audit", "pack"]).exits(0);
    assert!(
        fs::read(node.tarball()).unwrap() == written,
        "rebuilt, it is another"
    );
    // Rebuild it from a copy of the node in another directory.
    let copy = Node::copy_of(&node.root);
    fs::remove_file(copy.tarball()).unwrap();
    copy.run(&["audit", "pack"]).exits(0);
    assert!(
        fs::read(copy.tarball()).unwrap() == written,
        "rebuilt elsewhere, it is another"
    );
}

#[test]
fn an_openssh_key_signs_the_audit() {
    signs_with(&[
        "ssh-keygen",
        "-q",
        "-t",
        "ed25519",
        "-N",
        "",
        "-C",
        "a comment",
        "-f",
        "key",
    ]);
}

#[test]
fn a_pkcs8_key_signs_the_audit() {
    signs_with(&["openssl", "genpkey", "-algorithm", "ed25519", "-out", "key"]);
}

/// Signs a run with a key of a standard program, and compares with the public key of that program.
fn signs_with(make: &[&str]) {
    let keys = TempDir::new().unwrap();
    other(make[0], &make[1..], keys.path()).exits(0);
    let key = keys.path().join("key");
    let node = Node::real("p256", "expired");
    let words = [
        "run",
        "--yes",
        "--sign-key",
        key.to_str().unwrap(),
        "--output",
        "json",
    ];
    let ran = node.run(&words).exits(0).json();
    let audit = Unpacked::of(&node);
    for command in audit.commands() {
        audit.shell(&command).exits(0);
    }
    let signer = audit.dir.join("signer.pub");
    if make[0] == "openssl" {
        let public = other("openssl", &["pkey", "-in", "key", "-pubout"], keys.path()).exits(0);
        assert_eq!(fs::read_to_string(&signer).unwrap(), public.stdout);
    } else {
        let shown = other("ssh-keygen", &["-l", "-f", "key.pub"], keys.path())
            .exits(0)
            .stdout;
        assert!(
            shown.contains(ran["audit"]["signer"].as_str().unwrap()),
            "{shown}"
        );
    }
    let tarball = node.tarball();
    let verify = ["audit", "verify", tarball.to_str().unwrap(), "--signer"];
    let own = [&verify[..], &[signer.to_str().unwrap()]].concat();
    node.run(&own)
        .exits(0)
        .prints("that is the expected signer");
    let another = Unpacked::of(&cases::rescued("p256"));
    let foreign = another.dir.join("signer.pub");
    let foreign = [&verify[..], &[foreign.to_str().unwrap()]].concat();
    node.run(&foreign)
        .exits(3)
        .prints("that is NOT the expected signer");
}

/// A tarball and its files, unpacked with tar.
pub(crate) struct Unpacked {
    _holder: TempDir,
    pub(crate) dir: PathBuf,
}

impl Unpacked {
    pub(crate) fn of(node: &Node) -> Self {
        let holder = TempDir::new().unwrap();
        let tarball = node.tarball();
        other("tar", &["xzf", tarball.to_str().unwrap()], holder.path()).exits(0);
        let mut tops = fs::read_dir(holder.path())
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let dir = tops.next().unwrap();
        assert!(tops.next().is_none(), "more than one directory");
        Self {
            _holder: holder,
            dir,
        }
    }

    /// The commands in VERIFY.txt, which are its indented lines.
    fn commands(&self) -> Vec<String> {
        let text = fs::read_to_string(self.dir.join("VERIFY.txt")).unwrap();
        text.lines()
            .filter_map(|line| line.strip_prefix("   "))
            .map(str::to_owned)
            .collect()
    }

    fn shell(&self, line: &str) -> Ran {
        cases::shell(line, &STOCK, &self.dir)
    }

    /// The names of all files, sorted.
    pub(crate) fn files(&self) -> Vec<String> {
        let found = other("find", &[".", "-type", "f", "-printf", "%P\n"], &self.dir).exits(0);
        let mut names: Vec<String> = found.stdout.lines().map(str::to_owned).collect();
        names.sort();
        names
    }

    /// Packs the directory again with tar and runs `audit verify`.
    fn verdict_of_repacked(&self, node: &Node) -> Ran {
        let above = self.dir.parent().unwrap();
        // With the headers that rescue-kit writes, because `audit verify` accepts no others.
        let files = cases::shell("find * -type f | LC_ALL=C sort", &["find"], above).exits(0);
        let gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        let mut archive = tar::Builder::new(gzip);
        for name in files.stdout.lines() {
            let bytes = fs::read(above.join(name)).unwrap();
            let mut header = tar::Header::new_ustar();
            header.set_entry_type(tar::EntryType::Regular);
            header.set_size(bytes.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            archive.append_data(&mut header, name, &*bytes).unwrap();
        }
        node.verdict(&archive.into_inner().unwrap().finish().unwrap())
    }
}

impl Node {
    /// The audit of the newest run.
    pub(crate) fn tarball(&self) -> PathBuf {
        self.newest_run().join("audit.tar.gz")
    }

    /// Runs `audit verify` on these bytes.
    fn verdict(&self, bytes: &[u8]) -> Ran {
        let dir = TempDir::new().unwrap();
        let file = dir.path().join("audit.tar.gz");
        fs::write(&file, bytes).unwrap();
        self.run(&["audit", "verify", file.to_str().unwrap()])
    }
}

/// tar programs read odd headers differently, so that one archive can hold other files for each of them.
#[test]
fn an_audit_with_other_headers_is_not_intact() {
    let node = Node::real("p256", "expired");
    node.run(&["run", "--yes"]).exits(0);
    let script = r#"
import gzip, sys, tarfile
data = bytearray(gzip.open("audit.tar.gz").read())
at, new = int(sys.argv[1]), sys.argv[2].encode()
for member in tarfile.open("audit.tar.gz"):
    header = memoryview(data)[member.offset:member.offset + 512]
    header[at:at + len(new)] = new
    header[148:156] = b" " * 8
    header[148:156] = b"%07o\0" % sum(header)
    header[at:at + len(new)] = new
open("other.tar.gz", "wb").write(gzip.compress(data, mtime=0))
"#;
    let file = node.newest_run().join("other.tar.gz");
    for (field, at, new, exit) in [
        ("none", "0", "a", 0),
        ("directory", "0", ".", 3),
        ("mode", "104", "666", 3),
        ("owner", "114", "1", 3),
        ("checksum", "148", "+", 3),
        ("version", "264", "1", 3),
    ] {
        other("python3", &["-c", script, at, new], &node.newest_run()).exits(0);
        let ran = node.run(&["audit", "verify", file.to_str().unwrap()]);
        assert_eq!(ran.code, exit, "{field}: {}", ran.stderr);
    }
}

//! `kit verify` on damaged kits, kits with another binary, and kits with another signer.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use super::Bench;
use crate::harness::{BINARY, other, run};

#[test]
fn a_kit_verifies_itself_without_arguments() {
    let bench = Bench::new();
    let (kit, key) = (bench.text("kit"), bench.text("key"));
    let built = run(
        &[
            "kit",
            "build",
            "--out",
            &kit,
            "--sign-key",
            &key,
            "--output",
            "json",
        ],
        &[],
    );
    let built = built.exits(0).json();
    assert_eq!(built["changed"], true);
    let binary = bench.path("kit/rescue-kit");
    assert_eq!(fs::read(&binary).unwrap(), fs::read(BINARY).unwrap());
    let ran = other(&binary, &["kit", "verify"], Path::new("/")).exits(0);
    let ran = ran.prints(&format!("signed by {}", built["signer"].as_str().unwrap()));
    ran.prints("part of the kit and proves no origin")
        .prints("the running program is the one in the kit");
    // A copy of the binary on the node verifies the stick.
    let readme = fs::read_to_string(bench.path("kit/README.txt")).unwrap();
    let install = "install -m 755 KIT/rescue-kit /usr/local/sbin/";
    assert!(readme.contains(install));
    fs::create_dir(bench.path("bin")).unwrap();
    let install = install.replace("/usr/local/sbin", &bench.text("bin"));
    let install = install.replace("KIT", &bench.text("kit"));
    other("sh", &["-c", &install], Path::new("/")).exits(0);
    other(
        bench.path("bin/rescue-kit"),
        &["kit", "verify", "."],
        &bench.path("kit"),
    )
    .exits(0)
    .prints("the running program is the one in the kit");
    let words = ["kit", "verify", &kit, "--signer", &bench.text("key.pub")];
    other(bench.path("bin/rescue-kit"), &words, Path::new("/"))
        .exits(0)
        .prints("that is the expected signer");
    let mut bytes = fs::read(&binary).unwrap();
    bytes[4096] ^= 1;
    fs::write(&binary, bytes).unwrap();
    other(
        bench.path("bin/rescue-kit"),
        &["kit", "verify", &kit],
        Path::new("/"),
    )
    .exits(3)
    .prints("the running program is not the one in the kit");
}

/// Whoever changes a file on a stick can also write a new list and delete the signatures.
#[test]
fn the_program_of_a_kit_knows_its_other_files() {
    let bench = Bench::new();
    let kit = bench.text("kit");
    run(&["kit", "build", "--out", &kit], &[]).exits(0);
    run(&["kit", "verify", &kit], &[]).exits(0);
    let script = bench.path("kit/scripts/nodes.sh");
    let text = fs::read_to_string(&script).unwrap();
    fs::write(script, text + "rm -rf /\n").unwrap();
    // Ansible reads this file if it starts in the same directory.
    fs::write(bench.path("kit/ansible.cfg"), "").unwrap();
    let list = "{ cut -c67- SHA256SUMS; echo ansible.cfg; } | xargs sha256sum > ../sums && mv ../sums SHA256SUMS";
    other("sh", &["-c", list], &bench.path("kit")).exits(0);
    run(&["kit", "verify", &kit], &[])
        .exits(3)
        .prints("scripts/nodes.sh is not the one that this program writes")
        .prints("ansible.cfg is not written by this program");
}

#[test]
fn damaged_missing_and_additional_files_are_listed() {
    let bench = Bench::new();
    let kit = bench.signed("kit");
    let signer = ["--signer", &bench.text("key.pub")];
    bench
        .verify("kit", &signer)
        .exits(0)
        .prints("the running program is not the one in the kit");
    fs::write(kit.join("w1.csr"), "").unwrap();
    fs::create_dir(kit.join("System Volume Information")).unwrap();
    fs::write(kit.join("man/._more.1"), "").unwrap();
    let ran = bench
        .verify("kit", &signer)
        .exits(0)
        .prints("other file: System\u{2423}Volume\u{2423}Information/");
    ran.prints("other file: man/._more.1")
        .prints("other file: w1.csr");
    let mut page = fs::read(kit.join("runbook/ca.txt")).unwrap();
    page[100] ^= 1;
    fs::write(kit.join("runbook/ca.txt"), page).unwrap();
    fs::write(kit.join("rescue-kit.md"), "").unwrap();
    fs::remove_file(kit.join("profiles/kubeadm.toml")).unwrap();
    fs::rename(kit.join("README.txt"), kit.join("moved")).unwrap();
    symlink("moved", kit.join("README.txt")).unwrap();
    let words = [&signer[..], &["--output", "json"]].concat();
    let found = bench.verify("kit", &words).exits(3).json();
    assert_eq!(found["schema"], "rescue-kit/kit/v1");
    assert_eq!(found["intact"], false);
    let faults = found["faults"].as_array().unwrap();
    let name = |index: usize| faults[index]["name"].as_str().unwrap();
    assert_eq!(faults.len(), 4, "{faults:?}");
    assert_eq!(
        [name(0), name(1), name(2), name(3)],
        [
            "README.txt",
            "profiles/kubeadm.toml",
            "rescue-kit.md",
            "runbook/ca.txt"
        ]
    );
    assert_eq!(faults[1]["what"], "is missing");
    assert_eq!(
        faults[2]["what"],
        "does not match its checksum; it has 0 bytes"
    );
    bench
        .verify("kit", &[])
        .exits(3)
        .prints("profiles/kubeadm.toml is missing");
    bench.verify("nothing", &[]).exits(5);
    fs::create_dir(bench.path("nothing")).unwrap();
    bench.verify("nothing", &[]).exits(3).says("has no kit");
}

#[test]
fn a_huge_file_in_a_kit_is_not_read() {
    let bench = Bench::new();
    let kit = bench.signed("kit");
    let file = fs::File::create(kit.join("rescue-kit.md")).unwrap();
    file.set_len(1 << 40).unwrap();
    bench
        .verify("kit", &[])
        .exits(3)
        .prints("rescue-kit.md was not read");
}

#[test]
fn only_signer_proves_the_origin_of_a_kit() {
    let bench = Bench::new();
    let kit = bench.signed("kit");
    bench.key("other");
    let (inside, pem) = (bench.text("kit/signer.pub"), bench.text("signer.pub"));
    fs::copy(&inside, &pem).unwrap();
    bench
        .verify("kit", &["--signer", &inside])
        .exits(5)
        .says("is part of the kit");
    for good in [bench.text("key.pub"), pem] {
        let ran = bench.verify("kit", &["--signer", &good]).exits(0);
        ran.prints("that is the expected signer");
    }
    bench
        .verify("kit", &["--signer", &bench.text("other.pub")])
        .exits(3)
        .prints("that is NOT the expected signer");
    bench
        .verify("kit", &["--signer", &bench.text("program")])
        .exits(5)
        .says("has no key");
    // A changed file with a matching checksum fails the signature check.
    fs::write(kit.join("scripts/nodes.sh"), "rm -rf /\n").unwrap();
    let sums = other(
        "sh",
        &["-c", "cut -d' ' -f3- SHA256SUMS | xargs sha256sum"],
        &kit,
    )
    .exits(0)
    .stdout;
    fs::write(kit.join("SHA256SUMS"), sums).unwrap();
    other("sha256sum", &["--quiet", "-c", "SHA256SUMS"], &kit).exits(0);
    bench
        .verify("kit", &[])
        .exits(3)
        .prints("the signature does not match SHA256SUMS");
    for name in [
        "SHA256SUMS.sig",
        "SHA256SUMS.sshsig",
        "allowed_signers",
        "signer.pub",
    ] {
        fs::remove_file(kit.join(name)).unwrap();
    }
    bench
        .verify("kit", &[])
        .exits(3)
        .prints("rescue-kit is not the running program, and no expected signer vouches for it")
        .prints("not signed: SHA256SUMS does not protect");
    bench
        .verify("kit", &["--signer", &bench.text("key.pub")])
        .exits(3)
        .prints("SHA256SUMS is not signed");
}

#[test]
fn links_and_files_in_the_directories_of_a_kit_are_faults() {
    let bench = Bench::new();
    let kit = bench.text("kit");
    run(&["kit", "build", "--out", &kit], &[]).exits(0);
    symlink("/etc/shadow", bench.path("kit/report.html")).unwrap();
    fs::write(bench.path("kit/completions/more.bash"), "").unwrap();
    fs::write(bench.path("kit/ansible.cfg"), "").unwrap();
    fs::create_dir(bench.path("kit/.git")).unwrap();
    fs::create_dir(bench.path("kit/.hg")).unwrap();
    fs::create_dir(bench.path("kit/scripts/.git")).unwrap();
    fs::write(bench.path("kit/HEAD"), "").unwrap();
    fs::write(bench.path("kit/x hint: y"), "").unwrap();
    run(&["kit", "verify", &kit], &[])
        .exits(3)
        .prints("ansible.cfg was added")
        .prints(".git/ was added")
        .prints(".hg/ was added")
        .prints("scripts/.git was added")
        .prints("HEAD was added")
        .prints("other file: x\u{2423}hint\u{fffd}\u{2423}y")
        .prints("report.html is a link")
        .prints("completions/more.bash was added to a directory of the kit");
}

//! The commands that change files, each with what comes before it and what undoes it.

use std::fs;
use std::path::Path;

use rustix::fs::XattrFlags;

use crate::faults::sweep::calls::{self, Fault};
use crate::faults::sweep::world::World;
use crate::harness::{lab, other};

pub(super) struct Command {
    /// Its words on the command line.
    pub(super) name: &'static str,
    /// Makes the state in which it is typed.
    pub(super) prepare: fn(&World),
    pub(super) line: &'static str,
    /// The command that undoes it, if there is one.
    pub(super) undo: Option<&'static str>,
}

const ROLLBACK: Option<&str> = Some("rollback");

/// Three certificates in five places: a new file, a link, a key, a certificate, a kubeconfig.
const RUN: &str = "run --only kubelet-client,etcd-healthcheck-client,scheduler.conf";

pub(super) const COMMANDS: [Command; 35] = [
    Command {
        name: "run",
        prepare: |_| {},
        line: RUN,
        undo: ROLLBACK,
    },
    Command {
        name: "plan",
        prepare: |_| {},
        line: "plan --out @/beside/plan.json",
        undo: None,
    },
    Command {
        name: "apply",
        prepare: |world| {
            world
                .types("plan --only scheduler.conf,etcd-server --out @/beside/plan.json")
                .exits(3);
        },
        line: "apply @/beside/plan.json --sha256 DIGEST",
        undo: ROLLBACK,
    },
    Command {
        name: "resume",
        prepare: |world| die_half_way(world, RUN),
        line: "resume",
        undo: None,
    },
    Command {
        name: "rollback",
        prepare: |world| done(world, RUN),
        line: "rollback",
        undo: None,
    },
    Command {
        name: "rollback",
        prepare: |world| {
            done(world, RUN);
            fs::write(
                world.path("root/etc/kubernetes/scheduler.conf"),
                "by another program\n",
            )
            .unwrap();
        },
        line: "rollback --overwrite",
        undo: None,
    },
    Command {
        name: "runs abandon",
        prepare: |world| die_half_way(world, RUN),
        line: "runs abandon RUN",
        undo: None,
    },
    Command {
        name: "runs prune",
        prepare: |world| done(world, RUN),
        line: "runs prune --keep 0",
        undo: None,
    },
    Command {
        name: "backup create",
        prepare: |_| {},
        line: "backup create",
        undo: None,
    },
    Command {
        name: "backup create",
        prepare: |_| {},
        line: "backup create --to @/beside",
        undo: None,
    },
    Command {
        name: "backup restore",
        prepare: |world| {
            backed_up(world, "beside/backup.tar.gz");
            fs::remove_file(world.path("root/etc/kubernetes/pki/etcd/server.key")).unwrap();
            fs::write(
                world.path("root/etc/kubernetes/scheduler.conf"),
                "damaged\n",
            )
            .unwrap();
            mode(world, "root/etc/kubernetes/pki/ca.key", 0o644);
        },
        line: "backup restore @/beside/backup.tar.gz",
        undo: ROLLBACK,
    },
    Command {
        name: "backup restore",
        prepare: |world| {
            let lost = world.path("root/etc/kubernetes/pki/lost");
            fs::create_dir(&lost).unwrap();
            fs::write(lost.join("file"), "kept\n").unwrap();
            std::os::unix::fs::chown(&lost, Some(998), Some(998)).unwrap();
            backed_up(world, "beside/directory.tar.gz");
            fs::remove_dir_all(lost).unwrap();
        },
        line: "backup restore @/beside/directory.tar.gz",
        undo: ROLLBACK,
    },
    Command {
        name: "inspect",
        prepare: |world| fs::write(world.path("beside/rescue-kit.prom"), "# old\n").unwrap(),
        line: "inspect --metrics-to @/beside",
        undo: None,
    },
    Command {
        name: "ca renew",
        prepare: |_| {},
        line: "ca renew front-proxy-ca --only front-proxy-client",
        undo: ROLLBACK,
    },
    Command {
        name: "ca export",
        prepare: |_| {},
        line: "ca export --out @/beside/ca",
        undo: None,
    },
    Command {
        name: "ca init",
        prepare: template,
        line: "ca init --template @/beside/ca.json --out @/beside/new",
        undo: None,
    },
    Command {
        name: "ca bundle",
        prepare: |_| {},
        line: "ca bundle @/root/etc/kubernetes/pki/ca.crt --out @/beside/bundle.crt",
        undo: None,
    },
    Command {
        name: "ca stage",
        prepare: k3s,
        line: "ca stage --out @/beside/rotation",
        undo: None,
    },
    Command {
        name: "ca rotate begin",
        prepare: |_| {},
        line: "ca rotate begin --out @/beside/new",
        undo: None,
    },
    Command {
        name: "ca rotate trust",
        prepare: |world| done(world, "ca rotate begin front-proxy-ca --out @/beside/new"),
        line: "ca rotate trust --from @/beside/new",
        undo: ROLLBACK,
    },
    Command {
        name: "ca rotate sign",
        prepare: |world| {
            done(world, "ca rotate begin front-proxy-ca --out @/beside/new");
            done(world, "ca rotate trust --from @/beside/new");
        },
        line: "ca rotate sign --from @/beside/new",
        undo: ROLLBACK,
    },
    Command {
        name: "ca rotate drop",
        prepare: |world| {
            done(world, "ca rotate begin front-proxy-ca --out @/beside/new");
            done(world, "ca rotate trust --from @/beside/new");
            done(world, "ca rotate sign --from @/beside/new");
        },
        line: "ca rotate drop",
        undo: ROLLBACK,
    },
    Command {
        name: "sa rotate begin",
        prepare: |_| {},
        line: "sa rotate begin --out @/beside/new",
        undo: None,
    },
    Command {
        name: "sa rotate trust",
        prepare: |world| done(world, "sa rotate begin --out @/beside/new"),
        line: "sa rotate trust --from @/beside/new",
        undo: ROLLBACK,
    },
    Command {
        name: "sa rotate sign",
        prepare: |world| {
            done(world, "sa rotate begin --out @/beside/new");
            done(world, "sa rotate trust --from @/beside/new");
        },
        line: "sa rotate sign --from @/beside/new",
        undo: ROLLBACK,
    },
    Command {
        name: "sa rotate drop",
        prepare: |world| {
            done(world, "sa rotate begin --out @/beside/new");
            done(world, "sa rotate trust --from @/beside/new");
            done(world, "sa rotate sign --from @/beside/new");
        },
        line: "sa rotate drop",
        undo: ROLLBACK,
    },
    Command {
        name: "csr generate",
        prepare: |_| {},
        line: "csr generate --only scheduler.conf,etcd-server --out @/beside/cp1",
        undo: None,
    },
    Command {
        name: "csr sign",
        prepare: requested,
        line: SIGN,
        undo: None,
    },
    Command {
        name: "csr install",
        prepare: |world| {
            requested(world);
            done(world, SIGN);
        },
        line: "csr install @/beside/cp1",
        undo: ROLLBACK,
    },
    Command {
        name: "audit pack",
        prepare: |world| done(world, RUN),
        line: "audit pack",
        undo: None,
    },
    Command {
        name: "kubeconfig refresh",
        prepare: |world| {
            let admin = world.path("root/etc/kubernetes/admin.conf");
            fs::create_dir_all(world.path("root/root/.kube")).unwrap();
            fs::copy(admin, world.path("root/root/.kube/config")).unwrap();
            done(world, "run --all --only admin.conf");
        },
        line: "kubeconfig refresh",
        undo: None,
    },
    Command {
        name: "kubeconfig user",
        prepare: |_| {},
        line: "kubeconfig user --client-name jane --out @/beside/jane.conf --ics @/beside/jane.ics",
        undo: None,
    },
    Command {
        name: "handover",
        prepare: |_| {},
        line: "handover --out @/beside/handover",
        undo: None,
    },
    Command {
        name: "kit build",
        prepare: program,
        line: "kit build --binary @/beside/program --out @/beside/kit",
        undo: None,
    },
    Command {
        name: "kit build",
        prepare: |world| {
            program(world);
            done(
                world,
                "kit build --binary @/beside/program --out @/beside/kit",
            );
            fs::write(world.path("beside/program"), "#!/bin/sh\nexit 1\n").unwrap();
        },
        line: "kit build --binary @/beside/program --out @/beside/kit --again",
        undo: None,
    },
];

/// The command lines that `scripts/test` tries, each with a few faults.
pub(super) const GATE: [&str; 6] = [
    RUN,
    "rollback",
    "backup restore @/beside/backup.tar.gz",
    "ca rotate begin --out @/beside/new",
    "csr generate --only scheduler.conf,etcd-server --out @/beside/cp1",
    "audit pack",
];

/// Commands that only read and print, `drill`, whose files are made to be thrown away, and `break-glass`, which needs an API server.
pub(super) const READING: [&str; 19] = [
    "drill",
    "kubeconfig break-glass",
    "runs list",
    "verify",
    "backup list",
    "backup verify",
    "audit show",
    "audit verify",
    "audit report",
    "audit export",
    "kubeconfig list",
    "profile list",
    "profile show",
    "profile detect",
    "profile validate",
    "explain",
    "runbook",
    "kit verify",
    "completions",
];

const SIGN: &str = "csr sign @/beside/cp1 --profile kubeadm --ca-cert @/root/etc/kubernetes/pki/ca.crt --ca-key @/root/etc/kubernetes/pki/ca.key";

/// A node on which some certificates have expired, with files of other owners, with an ACL and other attributes.
pub(super) fn node() -> World {
    let world = World::of(&lab().join("trees/p256/expired"));
    let conf = world.path("root/etc/kubernetes/scheduler.conf");
    std::os::unix::fs::chown(&conf, Some(1000), Some(1000)).unwrap();
    let key = world.path("root/etc/kubernetes/pki/etcd/healthcheck-client.key");
    // Version 2: owner rw, user 1000 r, group none, mask r, others none (`acl(5)`).
    let mut acl = vec![2, 0, 0, 0];
    for (tag, rights, id) in [
        (1u16, 6u16, u32::MAX),
        (2, 4, 1000),
        (4, 0, u32::MAX),
        (16, 4, u32::MAX),
        (32, 0, u32::MAX),
    ] {
        acl.extend(
            [
                &tag.to_le_bytes()[..],
                &rights.to_le_bytes(),
                &id.to_le_bytes(),
            ]
            .concat(),
        );
    }
    for (name, value) in [
        ("system.posix_acl_access", &acl[..]),
        ("user.note", b"kept"),
    ] {
        rustix::fs::setxattr(&key, name, value, XattrFlags::empty()).unwrap();
    }
    world
}

fn done(world: &World, line: &str) {
    world.types(line).exits(0);
}

fn backed_up(world: &World, copy: &str) {
    done(world, "backup create");
    let backups = fs::read_dir(world.path("root/var/lib/rescue-kit/backups")).unwrap();
    fs::copy(backups.last().unwrap().unwrap().path(), world.path(copy)).unwrap();
}

/// Kills a run in the middle of its replacements.
fn die_half_way(world: &World, line: &str) {
    let calls = calls::changing(&world.copy(), line);
    let renames = calls
        .iter()
        .filter(|(call, text)| call.name == "renameat" && text.contains("@/root/etc/kubernetes"));
    let renames: Vec<_> = renames.map(|(call, _)| call).collect();
    let middle = renames[renames.len() / 2];
    assert_eq!(
        calls::faulty(world, line, middle, Fault::Kill)
            .unwrap()
            .code,
        137
    );
}

fn mode(world: &World, path: &str, mode: u32) {
    use std::os::unix::fs::PermissionsExt;
    fs::set_permissions(world.path(path), fs::Permissions::from_mode(mode)).unwrap();
}

/// Replaces the node by one of k3s.
fn k3s(world: &World) {
    let root = world.path("root");
    fs::remove_dir_all(&root).unwrap();
    fs::create_dir(&root).unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/other-nodes");
    other(script, &["k3s", "."], &root).exits(0);
}

fn template(world: &World) {
    let template = Path::new(env!("CARGO_MANIFEST_DIR")).join("templates/ca.json");
    fs::copy(template, world.path("beside/ca.json")).unwrap();
}

fn requested(world: &World) {
    done(
        world,
        "csr generate --only scheduler.conf,apiserver --out @/beside/cp1",
    );
}

fn program(world: &World) {
    fs::write(world.path("beside/program"), "#!/bin/sh\n").unwrap();
    mode(world, "beside/program", 0o755);
}

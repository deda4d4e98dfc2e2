//! Finds what would keep the node from starting again, or what new certificates do not fix, before anything is stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use crate::host::cri::Cri;
use crate::host::fs::medium;
use crate::host::fs::rights::FIRST_USER;
use crate::host::fs::{Disk, Rights};
use crate::host::kubelet;
use crate::host::listener::{self, Listener};
use crate::host::systemd;
use crate::node::inventory::Placement;
use crate::node::live_state::{Live, Obstacle, ObstacleKind};
use crate::node::location::{Blob, Kind, Observed, Place};
use crate::node::profile::{Consumer, Profile, RestartKind, Role};
use crate::node::static_pod::{self, Needs};
use crate::observe::clients::{Access, with_causes};
use crate::observe::facts::PROGRAM;
use crate::observe::live::ports;
use crate::pki::name::{Shown as _, quoted, quoted_path};

/// The free bytes that etcd and the kubelet need to keep writing.
const MIN_FREE: u64 = 32 << 20;
/// The free bytes that the container runtime needs for its state. `/run` is small on small machines.
const MIN_FREE_IN_RUN: u64 = 2 << 20;
/// How many new files a run makes at least, with its backup and its undo data.
const MIN_FILES: u64 = 500;
/// Nothing says who holds a port without listening. By the real uid: a program that changes its user can inherit a socket.
const END_PROGRAMS: &str =
    "end the programs of ordinary users (1000 and above): ps -eo ruid,pid,comm | cat -v";
/// Timers of other tools that renew certificates: kubespray's, DKP's, and common hand-made ones.
const RENEWAL_TIMERS: [&str; 4] = [
    "k8s-certs-renew",
    "renew-certs",
    "kubeadm-certs-renew",
    "kubeadm-renew-certs",
];

/// Finds all obstacles except those that [`super::processes`] finds.
pub(super) fn look(access: &Access, cri: Option<&mut Cri>, obstacles: &mut Vec<Obstacle>) {
    disks(access, obstacles);
    obstacles.extend(of_kubelet(access.disk, access.profile));
    programs(access, obstacles);
    let pods = pods(access, obstacles);
    if let Some(cri) = cri {
        readiness(cri, obstacles);
        images(access, &pods, cri, obstacles);
    }
    for (component, needs) in &pods {
        mounts(access, component, needs, obstacles);
    }
    renewal_timers(obstacles);
    signer(access, obstacles);
}

fn push(
    obstacles: &mut Vec<Obstacle>,
    kind: ObstacleKind,
    subject: &str,
    text: String,
    hint: impl Into<String>,
) {
    obstacles.push(Obstacle {
        kind,
        subject: subject.to_owned(),
        text,
        hint: hint.into(),
    });
}

/// If the signer's certificate file contains two certificates or its key is missing, the controller manager exits as soon as
/// it gets its lease (kubernetes/kubernetes, `pkg/controller/certificates/signer/ca_provider.go`). A running one continues.
fn signer(access: &Access, obstacles: &mut Vec<Obstacle>) {
    let named = |end: &str| -> BTreeSet<&str> {
        let files = access.inventory.facts.signing_files();
        let files = files.filter(|(flag, _)| flag.ends_with(end));
        files.map(|(_, path)| path).collect()
    };
    for key in named("-key-file") {
        if matches!(access.disk.kind(Path::new(key)), Ok(Observed::Absent)) {
            let text = format!(
                "{key} is missing: kube-controller-manager is configured to sign with it, and exits as soon as it gets its lease"
            );
            let hint = "where the CA's key is elsewhere by policy, take each --cluster-signing flag that names a certificate or key out of its manifest";
            push(obstacles, ObstacleKind::Signer, key, text, hint);
        }
    }
    for key in access.inventory.unread_keys().filter(|key| key.is_certain) {
        let path = key.ca.key_path.display().to_string();
        push(obstacles, ObstacleKind::Signer, &path, key.text, key.hint);
    }
    for path in named("-cert-file") {
        let count = access.certs(Path::new(path)).map_or(0, |certs| certs.len());
        if count > 1 {
            let text = format!(
                "{path} holds {count} certificates: kube-controller-manager signs with it, and exits as soon as it gets its lease"
            );
            let hint =
                "leave only the signing certificate in it, and put the bundle into another file";
            push(obstacles, ObstacleKind::Signer, path, text, hint);
        }
    }
}

fn disks(access: &Access, obstacles: &mut Vec<Obstacle>) {
    let data = access.inventory.facts.first("flag:etcd:data-dir");
    let data = data.map(|fact| PathBuf::from(&fact.value));
    let kubelet = Path::new("/var/lib/kubelet");
    let anchor = access.profile.anchor.as_path();
    let mut directories: Vec<&Path> = vec![anchor, kubelet];
    directories.extend(data.as_deref());
    for directory in directories {
        // Reading the files in this directory reports why.
        let Ok(free) = access.disk.free_bytes(directory) else {
            continue;
        };
        let name = directory.display().to_string();
        if free < MIN_FREE {
            let text = format!(
                "the file system of {name} is full: {} KiB are free",
                free >> 10
            );
            let hint = format!(
                "free some space: df -h {}; journalctl --vacuum-size=100M",
                quoted_path(directory)
            );
            push(obstacles, ObstacleKind::Disk, &name, text, hint);
        } else if let Some(left) = too_few_files(access.disk, directory) {
            let text = format!("the file system of {name} has room for only {left} more files");
            let hint = format!(
                "delete files that nobody needs: df -i {}",
                quoted_path(directory)
            );
            push(obstacles, ObstacleKind::Disk, &name, text, hint);
        } else if let Err(error) = access.disk.writable(directory) {
            let text = format!("{name} cannot be written: {}", with_causes(&error));
            let hint = format!(
                "mount it writable: mount -o remount,rw {}",
                quoted_path(directory)
            );
            push(obstacles, ObstacleKind::Disk, &name, text, hint);
        }
    }
}

/// How many more files a file system takes, if these are too few.
fn too_few_files(disk: &Disk, directory: &Path) -> Option<u64> {
    disk.free_files(directory).filter(|left| *left < MIN_FILES)
}

/// Finds what any user can do to the machine so that the kubelet or its containers do not start until the next boot.
pub(crate) fn of_kubelet(disk: &Disk, profile: &Profile) -> Vec<Obstacle> {
    if profile.with_role(Role::Kubelet).is_none() {
        return Vec::new();
    }
    // As root, the operator would follow the user's links.
    let obstacle = |subject: &str, text: String, deed: &str| Obstacle {
        kind: ObstacleKind::Host,
        subject: subject.to_owned(),
        text,
        hint: format!(
            "{deed}, or unplug all sticks and reboot the node: rescue-kit explain RK0025"
        ),
    };
    let run = Path::new("/run");
    let is_full = disk
        .free_bytes(run)
        .is_ok_and(|free| free < MIN_FREE_IN_RUN)
        || too_few_files(disk, run).is_some();
    let full = is_full.then(|| {
        let text = "/run is full, so the container runtime can start no pod".to_owned();
        obstacle(
            "/run",
            text,
            "have its owner delete what fills it, or delete it by his id, not by its name: rescue-kit explain RK0025",
        )
    });
    let mount = kubelet::unreadable_mount().map(|what| {
        let text = format!(
            "the kubelet cannot read the table of mounts, and would exit at its start: {what}"
        );
        obstacle(
            "mounts",
            text,
            "unmount a stick; leave the mount of a user to that user, or reboot: rescue-kit explain RK0025",
        )
    });
    let groups = kubelet::unwatchable_groups().map(|what| {
        let text =
            format!("the kubelet watches all control groups, and can exit at its start: {what}");
        obstacle("control groups", text, "have that user remove them")
    });
    [full, mount, groups].into_iter().flatten().collect()
}

/// Finds units without their program, as after half an upgrade of a package: they run, but cannot start again.
fn programs(access: &Access, obstacles: &mut Vec<Obstacle>) {
    for consumer in &access.profile.consumer {
        let RestartKind::Systemd(unit) = &consumer.restart else {
            continue;
        };
        let Some(program) = access.inventory.facts.first(&format!("{PROGRAM}{unit}")) else {
            continue;
        };
        if let Ok(None) = access.disk.real_path(Path::new(&program.value)) {
            let text = format!(
                "{} does not exist, so systemd cannot start {unit} again",
                program.value
            );
            let hint = format!("install {unit} again, in the version of this cluster");
            push(obstacles, ObstacleKind::Unit, unit, text, hint);
        }
    }
}

/// The parsed manifests of the static pods, by component; a manifest that cannot be parsed is an obstacle.
fn pods(access: &Access, obstacles: &mut Vec<Obstacle>) -> Vec<(String, Needs)> {
    let mut pods = Vec::new();
    for (component, source) in &access.profile.component {
        let Some(path) = &source.manifest else {
            continue;
        };
        let text = match access.disk.read(&Place::File(PathBuf::from(path))) {
            Ok(Observed::Present((_, Blob::File(text)))) => text,
            Ok(Observed::Absent) => {
                let text = format!("{path} does not exist, so the kubelet starts no {component}");
                let hint = lost_manifest(access.disk, Path::new(path));
                push(obstacles, ObstacleKind::Manifest, component, text, hint);
                continue;
            },
            _ => continue,
        };
        match static_pod::pod_needs(&text) {
            Ok(needs) => pods.push((component.clone(), needs)),
            Err(why) => {
                let text = format!("{path} {why}, so the kubelet starts no {component}");
                let hint = "fix it, or restore a copy: ls /etc/kubernetes/tmp";
                push(obstacles, ObstacleKind::Manifest, component, text, hint);
            },
        }
        manifest_copies(access, Path::new(path), component, obstacles);
    }
    pods
}

/// Where operators put a manifest to stop its pod, and where kubeadm keeps old ones; `*` stands for one directory.
const BESIDE: [&str; 4] = [
    "/root",
    "/etc/kubernetes",
    "/etc/kubernetes/*",
    "/etc/kubernetes/tmp/*",
];

/// Where a manifest may also be, but anybody may have made it: in `/tmp` a user, in `/root/*` whoever had a stick whose folder was
/// copied there. The kubelet would run its programs as root.
const ELSEWHERE: [&str; 2] = ["/tmp", "/root/*"];

/// Where kubeadm prepares the manifests of a new version. Those of an upgrade that did not end are not the ones that are missing.
const PREPARED: &str = "/etc/kubernetes/tmp/kubeadm-upgraded-manifests";

/// The newest copy of a manifest in these directories. kubeadm keeps one of each upgrade.
fn manifest_aside(disk: &Disk, manifest: &Path, directories: &[&str]) -> Option<PathBuf> {
    let name = manifest.file_name().unwrap_or_default().to_string_lossy();
    let found = directories.iter().flat_map(|directory| {
        let pattern = format!("{directory}/{name}");
        disk.expand(&pattern).unwrap_or_default()
    });
    let is_ours = |path: &PathBuf| {
        matches!(disk.kind(path), Ok(Observed::Present(Kind::File)))
            && matches!(disk.rights_at(path, 0), Ok(Rights::Own))
            && path.as_path() != manifest
            // Whoever had a stick can add a file to it, and to the kit, which root then copies.
            && matches!(disk.kind(&path.with_file_name("scripts/nodes.sh")), Ok(Observed::Absent))
            && matches!(medium(path), Ok(None))
            // Kubeadm adds digits to the directory's name.
            && !path.to_string_lossy().starts_with(PREPARED)
    };
    let written = |path: &PathBuf| {
        let meta = disk.metadata(path).ok()?;
        let written = meta.present()?.mtime;
        Some((written.seconds, written.nanos))
    };
    // An abandoned run may have left it hidden.
    let found = found.chain([static_pod::hidden(manifest)]);
    found.filter(is_ours).max_by_key(written)
}

/// The command that brings a missing manifest back.
fn lost_manifest(disk: &Disk, manifest: &Path) -> String {
    if let Some(path) = manifest_aside(disk, manifest, &BESIDE) {
        let (path, manifest) = (quoted_path(&path), quoted_path(manifest));
        return format!("put it back: mv {path} {manifest}");
    }
    let backup = "restore it from a backup: rescue-kit backup list";
    match manifest_aside(disk, manifest, &ELSEWHERE) {
        Some(path) => format!(
            "{backup}; if you moved it away, check that it is yours: cat -v {}",
            quoted_path(&path)
        ),
        None => backup.to_owned(),
    }
}

/// Finds other programs on the further addresses of an etcd that does not run: it listens on each URL of its flags.
pub(super) fn urls(access: &Access, live: &Live) -> Vec<Obstacle> {
    let owner = live.consumer("etcd");
    if owner.is_none_or(|owner| owner.identity != Observed::Absent) {
        return Vec::new();
    }
    let flags = ["client", "metrics", "peer"].map(|kind| format!("flag:etcd:listen-{kind}-urls"));
    let urls = flags
        .iter()
        .flat_map(|flag| access.inventory.facts.all(flag));
    let urls = urls.flat_map(|fact| fact.value.split(','));
    let addresses =
        urls.filter_map(|url| url.split("://").nth(1)?.trim_end_matches('/').parse().ok());
    let known = |at: &SocketAddr| live.ports.iter().any(|port| port.at == *at);
    let held = addresses.filter(|at| !known(at) && listener::is_held(*at));
    let ports: BTreeMap<u16, SocketAddr> = held.map(|at| (at.port(), at)).collect();
    let taken = ports.into_values().filter_map(|at| taken("etcd", at));
    taken.collect()
}

/// Without a free local port, no component could connect to another after its restart, and rescue-kit to none.
pub(super) fn no_ports() -> Option<Obstacle> {
    (!listener::has_free_ports()).then(|| Obstacle {
        kind: ObstacleKind::Port,
        subject: "local ports".to_owned(),
        text: "programs hold all local ports, so no component can connect to another".to_owned(),
        hint: END_PROGRAMS.to_owned(),
    })
}

/// Finds other programs that listen on the ports of components that do not run.
pub(super) fn taken_ports(live: &Live) -> Vec<Obstacle> {
    let ports = live.ports.iter().filter(|port| {
        let owner = live.consumer(&port.consumer);
        port.served != Observed::Absent
            && owner.is_some_and(|owner| owner.identity == Observed::Absent)
    });
    let found = ports.filter_map(|port| taken(&port.consumer, port.at));
    found.collect()
}

/// The program that has taken a port of a component while that was restarted.
pub(crate) fn rival(access: &Access, consumer: &Consumer) -> Option<Obstacle> {
    let ports = ports::of(consumer, access.profile, access.inventory);
    // A listener at another address is not in its way.
    let mut held = ports.filter(|(port, host)| ports::is_held(*host, port.at.port()));
    held.find_map(|(port, _)| taken(&consumer.id, port.at))
}

/// Who keeps a component from its port.
fn taken(owner: &str, at: SocketAddr) -> Option<Obstacle> {
    let number = at.port();
    let Some(Listener { uid, process }) = listener::on_port(at) else {
        return held(owner, number);
    };
    let (user, hint) = match &process {
        // The component itself may be about to start or to end. Any user can give its name to a program.
        Some((_, program)) if uid < FIRST_USER && owner.starts_with(program) => return None,
        Some((pid, program)) => (
            format!("{program} (pid {pid})"),
            format!(
                "find out which unit it belongs to, and stop that unit: systemctl status {pid}"
            ),
        ),
        None if uid < FIRST_USER => return None,
        None => (
            format!("a program of the user {uid}"),
            format!("find and stop it: ss -ltnp 'sport = :{number}' | cat -v"),
        ),
    };
    Some(Obstacle {
        kind: ObstacleKind::Port,
        subject: owner.to_owned(),
        text: format!("{user} uses port {number}, so {owner} cannot start"),
        hint,
    })
}

/// A port that a program holds without listening. Nothing in `/proc` says who it is.
fn held(owner: &str, number: u16) -> Option<Obstacle> {
    ports::is_held(Ipv6Addr::UNSPECIFIED.into(), number).then(|| Obstacle {
        kind: ObstacleKind::Port,
        subject: owner.to_owned(),
        text: format!("a program holds port {number} without listening, so {owner} cannot start"),
        hint: format!("{END_PROGRAMS}; close the connections that they left: ss -K 'sport = :{number}' | cat -v; then wait a minute"),
    })
}

/// The kubelet starts a second pod from a copy beside a manifest, unless the copy's name begins with a dot.
fn manifest_copies(
    access: &Access,
    manifest: &Path,
    component: &str,
    obstacles: &mut Vec<Obstacle>,
) {
    let Some(directory) = manifest.parent() else {
        return;
    };
    let names = access.disk.names(directory).unwrap_or_default();
    let own = manifest
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    let copies = names
        .into_iter()
        .filter(|name| name.starts_with(own) && name != own);
    for name in copies {
        let path = directory.join(&name);
        let hint = format!("move it elsewhere: mv {} /root/", quoted_path(&path));
        let path = path.shown();
        let text =
            format!("{path} is a second manifest of {component}, and the kubelet starts both");
        push(obstacles, ObstacleKind::Rival, component, text, hint);
    }
}

fn readiness(cri: &mut Cri, obstacles: &mut Vec<Obstacle>) {
    let conditions = cri.status().unwrap_or_default();
    // `NetworkReady` does not matter: the control plane's pods use the host's network.
    for (name, ready, why) in conditions {
        if name == "RuntimeReady" && !ready {
            let text = format!("the container runtime is not ready: {why}");
            let hint = "systemctl restart containerd (or crio)";
            push(
                obstacles,
                ObstacleKind::Runtime,
                "container runtime",
                text,
                hint,
            );
        }
    }
}

fn images(access: &Access, pods: &[(String, Needs)], cri: &mut Cri, obstacles: &mut Vec<Obstacle>) {
    let named = pods.iter().flat_map(|(component, needs)| {
        let images = needs.images.iter();
        images.map(move |image| (component.as_str(), image.clone()))
    });
    let pause = access
        .inventory
        .facts
        .first("flag:kubelet:pod-infra-container-image");
    let pause = pause.map(|fact| fact.value.clone());
    let pause = pause.or_else(|| cri.sandbox_image().ok().flatten());
    let all: Vec<(&str, String)> = named.chain(pause.map(|image| ("pause", image))).collect();
    for (component, image) in all {
        if matches!(cri.has_image(&image), Ok(false)) {
            let text = format!(
                "the image {image} is not on this node, so {component} could not start again"
            );
            let mut hint = "bring it, compare the sha256sum of your own copy with the original's, then: ctr -n k8s.io images import FILE".to_owned();
            if let Some(old) = former_manifest(access, component, cri) {
                hint = format!("put back the manifest of the former version: {old}; or {hint}");
            }
            push(obstacles, ObstacleKind::Image, component, text, hint);
        }
    }
}

/// The directory of the images, if so little of its disk is left that the kubelet deletes unused ones, or is about to. The defaults are
/// those of kubernetes/kubernetes, `pkg/kubelet/eviction/defaults_linux.go`; they also stand in for limits in bytes.
pub(crate) fn low_disk(access: &Access, cri: &mut Cri) -> Option<PathBuf> {
    let percent = |name: &str, unit: &str| -> Option<u64> {
        let fact = access
            .inventory
            .facts
            .first(&format!("flag:kubelet:{name}"))?;
        let whole = fact.value.strip_suffix(unit)?.split('.').next()?;
        whole.parse().ok()
    };
    let limit =
        |signal: &str, usual| percent(&format!("evictionHard.{signal}"), "%").unwrap_or(usual);
    let most_used = percent("imageGCHighThresholdPercent", "").unwrap_or(85);
    let least = limit("imagefs.available", 15)
        .max(limit("nodefs.available", 10))
        .max(100_u64.saturating_sub(most_used));
    let directory = cri.image_directory().ok()??;
    let (bytes, inodes) = access.disk.available(&directory)?;
    // With a margin of one percent. A limit of 0 turns the deletion off.
    let reaches = |left: u64, least: u64| least > 0 && left <= least + 1;
    let lacks_inodes = inodes.is_some_and(|left| reaches(left, limit("nodefs.inodesFree", 5)));
    (reaches(bytes, least) || lacks_inodes).then_some(directory)
}

/// The command that returns to the manifest before an upgrade that did not end, if its images are on this node.
fn former_manifest(access: &Access, component: &str, cri: &mut Cri) -> Option<String> {
    let manifest = access
        .profile
        .component
        .get(component)?
        .manifest
        .as_deref()?;
    let aside = manifest_aside(access.disk, Path::new(manifest), &BESIDE)?;
    let needs = static_pod::pod_needs(&access.read(&aside).ok()?).ok()?;
    let mut images = needs.images.iter();
    let is_whole = images.all(|image| matches!(cri.has_image(image), Ok(true)));
    is_whole.then(|| format!("mv {} {}", quoted_path(&aside), quoted(manifest)))
}

/// Checks the files and directories that a pod mounts, except those that a rescue creates.
fn mounts(access: &Access, component: &str, needs: &Needs, obstacles: &mut Vec<Obstacle>) {
    let files = needs.files.iter().map(|path| (path, Kind::File));
    let directories = needs.directories.iter().map(|path| (path, Kind::Directory));
    for (path, wanted) in files.chain(directories) {
        let real = access.disk.real_path(Path::new(path)).ok().flatten();
        let kind = real.and_then(|real| access.disk.kind(&real).ok()?.present().copied());
        if kind == Some(wanted) || is_issued(access, Path::new(path)) {
            continue;
        }
        let what = match kind {
            None => "does not exist",
            Some(_) if wanted == Kind::File => "is not a file",
            Some(_) => "is not a directory",
        };
        let text = format!("{path} {what}, and {component} mounts it");
        let hint = "restore it: rescue-kit backup list";
        push(obstacles, ObstacleKind::Mount, component, text, hint);
    }
}

/// Whether a rescue creates this file.
fn is_issued(access: &Access, path: &Path) -> bool {
    access
        .inventory
        .credentials
        .iter()
        .any(|credential| match &credential.placement {
            Placement::Pair { cert, key } => cert == path || key == path,
            _ => credential.path() == path,
        })
}

fn renewal_timers(obstacles: &mut Vec<Obstacle>) {
    if !systemd::is_running() {
        return;
    }
    for timer in systemd::timers().unwrap_or_default() {
        let name = timer.trim_end_matches(".timer");
        if RENEWAL_TIMERS.contains(&name) {
            let text = format!("{timer} renews certificates by itself");
            let hint = format!("systemctl stop {timer}, for as long as the rescue takes");
            push(obstacles, ObstacleKind::Rival, &timer, text, hint);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt as _, chown};

    use super::*;

    /// Whoever owns a directory can move a file of root's to `/tmp`, so its owner does not say who wrote it.
    #[test]
    fn a_manifest_that_somebody_else_may_have_made_is_not_put_back() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        fs::create_dir_all(at("root/stick")).unwrap();
        fs::create_dir(at("tmp")).unwrap();
        fs::set_permissions(at("tmp"), fs::Permissions::from_mode(0o1777)).unwrap();
        let disk = Disk::open(root.path()).unwrap();
        let hint = || lost_manifest(&disk, Path::new("/m/etcd.yaml"));
        let backup = "restore it from a backup: rescue-kit backup list";
        assert_eq!(hint(), backup);
        for place in ["tmp", "root/stick"] {
            let copy = at(place).join("etcd.yaml");
            fs::write(&copy, "").unwrap();
            let look = "if you moved it away, check that it is yours: cat -v";
            assert_eq!(hint(), format!("{backup}; {look} /{place}/etcd.yaml"));
            chown(&copy, Some(1000), Some(1000)).unwrap();
            assert_eq!(hint(), backup);
        }
        fs::create_dir_all(at("root/kit/scripts")).unwrap();
        for name in ["etcd.yaml", "scripts/nodes.sh"] {
            fs::write(at("root/kit").join(name), "").unwrap();
        }
        assert_eq!(hint(), backup);
        fs::write(at("root/etcd.yaml"), "").unwrap();
        assert_eq!(hint(), "put it back: mv /root/etcd.yaml /m/etcd.yaml");
    }
}

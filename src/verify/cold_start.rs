//! Checks whether this node's components would start after a power cut, without touching the running ones.

use std::path::Path;

use crate::diagnose::defect::RenewBefore;
use crate::host::systemd;
use crate::node::facts::UNUSABLE_SIGNER;
use crate::node::live_state::{Check, CheckKind, ObstacleKind};
use crate::node::location::Kind;
use crate::node::profile::{RestartKind, Role};
use crate::node::static_pod;
use crate::observe::clients::{Access, ClientError, with_causes};

pub fn rehearse(access: &Access) -> Vec<Check> {
    let mut checks = credentials(access);
    checks.extend(units(access));
    checks.extend(pods(access));
    checks.extend(inputs(access));
    checks.extend(signer(access));
    checks.extend(obstacles(access));
    checks
}

/// Checks every credential that a component reads at its start; the kubelet exits if its own has expired.
fn credentials(access: &Access) -> Vec<Check> {
    let inventory = access.inventory;
    let used = |id: &str| {
        let mut consumers = access.profile.consumer.iter();
        consumers.any(|consumer| consumer.uses.contains_key(id))
    };
    let credentials = inventory
        .credentials
        .iter()
        .filter(|credential| used(&credential.id));
    credentials
        .filter_map(|credential| {
            let defects =
                crate::diagnose::defect::of_credential(credential, inventory, RenewBefore::Expired);
            let stops = defects.iter().find(|defect| defect.is_due());
            let why = stops.map(|defect| defect.text(inventory.at));
            let absent = credential.cert().is_none() && why.is_none();
            (!absent).then(|| Check::new(CheckKind::ColdStart, &credential.id, why))
        })
        .collect()
}

/// Checks that systemd starts the units at boot.
fn units(access: &Access) -> Vec<Check> {
    let consumers = access.profile.consumer.iter();
    let units = consumers.filter_map(|consumer| match &consumer.restart {
        RestartKind::Systemd(unit) => Some(unit.as_str()),
        RestartKind::Cri(_) | RestartKind::Command(_) => None,
    });
    units
        .map(|unit| {
            if access.inventory.live.is_none() || !systemd::is_running() {
                let why = "only the running node can tell whether it is enabled";
                return Check::unchecked(CheckKind::ColdStart, unit, why);
            }
            let why = match systemd::show(unit) {
                Err(error) => Some(with_causes(&error)),
                Ok(shown) => match shown.file_state.as_str() {
                    "enabled" | "static" | "alias" | "generated" => None,
                    state => Some(format!(
                        "is {state}, so systemd does not start it at boot: systemctl enable {unit}"
                    )),
                },
            };
            Check::new(CheckKind::ColdStart, unit, why)
        })
        .collect()
}

/// Checks that each static pod has a valid manifest.
fn pods(access: &Access) -> Vec<Check> {
    let consumers = access.profile.consumer.iter();
    let pods = consumers.filter(|consumer| matches!(consumer.restart, RestartKind::Cri(_)));
    pods.map(|consumer| {
        let component = access.profile.component.get(&consumer.id);
        let path = component.and_then(|component| component.manifest.as_deref());
        let why = path.map_or_else(
            || Some("has no manifest in this layout".to_owned()),
            |path| match access.read(Path::new(path)) {
                Ok(text) => static_pod::pod_needs(&text)
                    .err()
                    .map(|why| format!("{path} {why}")),
                Err(ClientError::Store(error)) => Some(with_causes(&error)),
                Err(error) => Some(error.to_string()),
            },
        );
        Check::new(
            CheckKind::ColdStart,
            &format!("manifest of {}", consumer.id),
            why,
        )
    })
    .collect()
}

/// Checks that every file exists that a flag names; a component exits without it.
fn inputs(access: &Access) -> Vec<Check> {
    let inputs = access.inventory.facts.inputs();
    let checks = inputs.map(|(component, flag, fact)| {
        let real = access.disk.real_path(Path::new(&fact.value)).ok().flatten();
        let kind = real.and_then(|real| access.disk.kind(&real).ok()?.present().copied());
        let why = match kind {
            Some(Kind::File) => None,
            Some(_) => Some(format!("{} is not a file", fact.value)),
            None => Some(format!("{} does not exist", fact.value)),
        };
        Check::new(
            CheckKind::ColdStart,
            &format!("--{flag} of {component}"),
            why,
        )
    });
    checks.collect()
}

/// Checks the signer's files: with two certificates or another key, the controller manager exits as soon as it gets its
/// lease (kubernetes/kubernetes, `pkg/controller/certificates/signer/ca_provider.go`).
fn signer(access: &Access) -> Option<Check> {
    let facts = &access.inventory.facts;
    let mut files = facts.signing_certs().peekable();
    files.peek()?;
    let why = files.find_map(|(_, path)| match access.certs(Path::new(path)) {
        Ok(certs) if certs.len() == 1 => None,
        Ok(certs) => Some(format!(
            "{path} contains {} certificates, but must contain only one",
            certs.len()
        )),
        Err(why) => Some(format!("{path}: {why}")),
    });
    let why = why.or_else(|| Some(facts.first(UNUSABLE_SIGNER)?.value.clone()));
    Some(Check::new(
        CheckKind::ColdStart,
        "signer of kube-controller-manager",
        why,
    ))
}

/// Reports images, mounts, disks and the container runtime, as observed on the running node.
fn obstacles(access: &Access) -> Vec<Check> {
    let Some(live) = &access.inventory.live else {
        let why = "only the running node can tell which images it has";
        return vec![Check::unchecked(CheckKind::ColdStart, "images", why)];
    };
    let pods = access.profile.with_role(Role::Kubelet).is_some();
    let kinds = [
        (ObstacleKind::Disk, "disks", true),
        (ObstacleKind::Runtime, "container runtime", pods),
        (ObstacleKind::Image, "images", pods),
        (ObstacleKind::Mount, "mounts", pods),
        (
            ObstacleKind::Node,
            "nodes",
            live.obstacles
                .iter()
                .any(|one| one.kind == ObstacleKind::Node),
        ),
    ];
    let kinds = kinds.into_iter().filter(|(_, _, is_asked)| *is_asked);
    kinds
        .map(|(kind, subject, _)| {
            let found = live.obstacles.iter().find(|obstacle| obstacle.kind == kind);
            Check::new(
                CheckKind::ColdStart,
                subject,
                found.map(|obstacle| obstacle.text.clone()),
            )
        })
        .collect()
}

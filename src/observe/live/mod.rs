//! Observes the running node: processes, ports, obstacles, health, etcd members.

pub(crate) mod health;
pub(crate) mod obstacles;
pub(crate) mod peers;
pub(crate) mod ports;
pub(crate) mod processes;

pub(crate) use health::{cluster, copies, proof, serving, worker};

use std::time::Duration;

use crate::host::cri::Cri;
use crate::host::fs::Disk;
use crate::node::inventory::Inventory;
use crate::node::live_state::{Live, Obstacle, ObstacleKind};
use crate::node::profile::{Profile, RestartKind};
use crate::observe::clients::{Access, with_causes};

/// How much of the running node to observe.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Depth {
    /// Files only.
    Files,
    /// Processes, ports, obstacles and etcd members; no request that needs etcd's quorum.
    Local,
    /// Also the health of the components.
    Running,
    /// Also slow checks and checks that write: requests end to end, webhooks, aggregated APIs.
    Proof,
}

/// The TLS handshake timeout when etcd may have no quorum: its client port then accepts connections but never answers.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(300);

pub(crate) fn look(disk: &Disk, profile: &Profile, inventory: &Inventory, depth: Depth) -> Live {
    let timeout = if depth == Depth::Local {
        QUORUM_TIMEOUT
    } else {
        ports::LOCAL
    };
    let mut live = Live {
        ports: ports::look(profile, inventory, timeout),
        ..Live::default()
    };
    let files = Access {
        disk,
        profile,
        inventory,
    };
    let mut cri = runtime(&files, &mut live.obstacles);
    live.consumers = processes::look(&files, cri.as_mut(), &mut live.obstacles);
    obstacles::look(&files, cri.as_mut(), &mut live.obstacles);
    live.low_disk = cri
        .as_mut()
        .and_then(|cri| obstacles::low_disk(&files, cri));
    live.others = processes::others(&files, cri.as_mut());
    live.obstacles.extend(obstacles::no_ports());
    live.obstacles.extend(obstacles::taken_ports(&live));
    live.obstacles.extend(obstacles::urls(&files, &live));
    // The health checks connect to the ports that were just found.
    let mut seen = inventory.clone();
    seen.live = Some(live.clone());
    let access = Access {
        inventory: &seen,
        ..files
    };
    live.members = peers::look(&access, inventory.at);
    health::look(&access, depth, &mut live);
    live.obstacles.sort_by_key(|obstacle| obstacle.kind);
    live
}

/// The container runtime, if the layout has static pods.
fn runtime(access: &Access, obstacles: &mut Vec<Obstacle>) -> Option<Cri> {
    let mut restarts = access
        .profile
        .consumer
        .iter()
        .map(|consumer| &consumer.restart);
    if !restarts.any(|kind| matches!(kind, RestartKind::Cri(_))) {
        return None;
    }
    match access.runtime() {
        Ok(cri) => Some(cri),
        Err(error) => {
            let why = with_causes(&error);
            obstacles.push(Obstacle {
                kind: ObstacleKind::Runtime,
                subject: "container runtime".to_owned(),
                text: format!("the container runtime does not answer: {why}"),
                hint: "systemctl status containerd (or crio); systemctl start containerd"
                    .to_owned(),
            });
            None
        },
    }
}

//! Rescues real control planes: nodes with systemd, containerd, etcd and Kubernetes, which `tests/lab/cluster` creates.
//!
//! `cargo test` leaves these tests out, because they need root and take minutes; `scripts/test` runs them. kubectl, etcdctl and
//! openssl check each recovery with client certificates.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]
#![expect(
    clippy::disallowed_methods,
    reason = "tests damage nodes and run programs, as the tool must not"
)]

#[path = "live/access.rs"]
mod access;
#[path = "live/addresses.rs"]
mod addresses;
#[path = "live/ansible.rs"]
mod ansible;
#[path = "live/authorities.rs"]
mod authorities;
#[path = "live/cold_start.rs"]
mod cold_start;
#[path = "live/control_plane.rs"]
mod control_plane;
#[path = "live/damaged.rs"]
mod damaged;
#[path = "live/etcd_data.rs"]
mod etcd_data;
#[path = "live/expired.rs"]
mod expired;
#[path = "live/explained.rs"]
mod explained;
#[path = "live/failures.rs"]
mod failures;
#[path = "live/guided.rs"]
mod guided;
#[path = "live/hosts.rs"]
mod hosts;
#[path = "live/kubelet.rs"]
mod kubelet;
#[path = "live/kubespray.rs"]
mod kubespray;
#[path = "manifests.rs"]
mod manifests;
#[path = "live/meter.rs"]
mod meter;
#[path = "live/metrics.rs"]
mod metrics;
#[path = "live/named_files.rs"]
mod named_files;
#[path = "live/obstacles.rs"]
mod obstacles;
#[path = "live/partial.rs"]
mod partial;
#[path = "live/proof.rs"]
mod proof;
#[expect(dead_code, reason = "the suite uses the rest of it")]
#[path = "pty.rs"]
mod pty;
#[path = "live/quorum.rs"]
mod quorum;
#[path = "live/reasons.rs"]
mod reasons;
#[path = "live/requests.rs"]
mod requests;
#[path = "live/rotation.rs"]
mod rotation;
#[path = "live/runtime.rs"]
mod runtime;
#[path = "live/seats.rs"]
mod seats;
#[path = "live/serving.rs"]
mod serving;
#[path = "live/tenants.rs"]
mod tenants;
#[path = "live/unharmed.rs"]
mod unharmed;
#[path = "live/units.rs"]
mod units;
#[path = "live/upgrade.rs"]
mod upgrade;
#[path = "live/verdicts.rs"]
mod verdicts;
#[path = "live/ways.rs"]
mod ways;
#[path = "live/workers.rs"]
mod workers;

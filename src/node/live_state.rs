//! The state of a running node: processes, the certificates that their ports serve, and health checks.
//!
//! The texts come from other programs and may contain control characters, so reports filter them.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::node::location::Observed;
use crate::node::profile::{Consumer, RestartKind};
use crate::pki::digest::Digest;
use crate::pki::utc::Utc;

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Live {
    /// The components that use certificates, in the profile's restart order.
    pub consumers: Vec<Running>,
    /// The TLS ports, in the order of their components.
    pub ports: Vec<Port>,
    /// What could prevent a component from starting again, or is not the fault of a certificate. The worst comes first.
    pub obstacles: Vec<Obstacle>,
    /// The health checks of the components.
    pub health: Vec<Check>,
    /// The etcd members; empty if etcd did not list them.
    pub members: Vec<Member>,
    /// Processes outside of the profile that mount certificate files.
    pub others: Vec<Other>,
    /// The directory of the images, if its disk is so full that the kubelet deletes those that no container has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub low_disk: Option<PathBuf>,
}

/// The process of a component.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Running {
    pub id: String,
    /// Absent if the component does not run.
    pub identity: Observed<Identity>,
    /// Why the component does not run, or how often it was started.
    pub state: String,
    /// Whether a unit has its process, which has not yet told systemd that it is ready. etcd does so only with a quorum.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_starting: bool,
}

/// Identifies one start of a process. A restart changes the identity.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Identity {
    /// The container's id, or `pid 812` and the start time.
    pub name: String,
    /// The start time in nanoseconds since 1970.
    pub started_ns: i64,
}

/// A port that serves TLS.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Port {
    pub consumer: String,
    /// The credential that the port should serve; `None` if the profile does not say.
    pub credential: Option<String>,
    pub at: SocketAddr,
    /// The name by which a client has to ask for this certificate, if the port serves others, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The served certificate; absent if no process listens.
    pub served: Observed<Served>,
}

/// A certificate that a port serves.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Served {
    /// The digest of the leaf certificate.
    pub sha256: Digest,
    /// The subject as text.
    pub subject: String,
    pub not_after: Utc,
}

/// Returns why a port does not serve the certificate with this digest. Without a digest, any certificate is right.
pub fn unserved(
    at: SocketAddr,
    served: &Observed<Served>,
    leaf: Option<&Digest>,
) -> Option<String> {
    match served {
        Observed::Absent => Some(format!("nothing listens on {at}")),
        Observed::Unknown(why) => Some(why.clone()),
        Observed::Present(served) => {
            let other = leaf.is_some_and(|leaf| *leaf != served.sha256);
            let end = served.not_after;
            other.then(|| format!("{at} serves another certificate, which expires {end}"))
        },
    }
}

/// A fault that could prevent a component from starting again.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Obstacle {
    pub kind: ObstacleKind,
    /// The affected component, path or unit.
    pub subject: String,
    pub text: String,
    /// The command or advice for the operator.
    pub hint: String,
}

/// The kinds of obstacles. Causes come before their consequences.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ObstacleKind {
    /// A file system is full or read-only.
    Disk,
    /// `/run` is full, or the kubelet cannot read the mounts or the control groups. Any user can cause that, until the next boot.
    Host,
    /// systemd does not answer.
    Systemd,
    /// The container runtime does not answer or is not ready.
    Runtime,
    /// A static pod's manifest is missing or does not describe a pod.
    Manifest,
    /// The container runtime lacks the image of a static pod.
    Image,
    /// A file that a static pod mounts does not exist.
    Mount,
    /// etcd refuses writes (NOSPACE, CORRUPT).
    Etcd,
    /// A Node in the API makes the controller manager exit at its start.
    Node,
    /// Another process listens on the port of a component that does not run.
    Port,
    /// A unit is masked or does not exist.
    Unit,
    /// systemd no longer starts a unit because it failed too often.
    StartLimit,
    /// Another tool that renews certificates is running.
    Rival,
    /// The controller manager's signing file is a bundle or lacks the key.
    Signer,
}

impl ObstacleKind {
    /// Whether a component might not start again after a restart.
    pub fn forbids_restart(self) -> bool {
        !matches!(self, Self::StartLimit | Self::Rival)
    }
}

/// A check and its result.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Check {
    #[serde(rename = "name")]
    pub kind: CheckKind,
    /// The checked id, component or address.
    pub subject: String,
    pub outcome: Outcome,
    /// The command or advice for the operator, if this check knows a better one than others of its kind.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hint: String,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckKind {
    /// The certificate and key files can be read.
    Readable,
    /// The private key matches the certificate or the public key.
    Pair,
    /// The certificate was signed by its CA.
    Signature,
    /// The certificate is valid now.
    Validity,
    /// The certificate has all required names.
    Names,
    /// The kubeconfig trusts the cluster's CA.
    Trust,
    /// A component runs.
    Runs,
    /// A port serves the certificate in the file.
    Served,
    /// A port speaks TLS.
    Listens,
    /// A component reports that it is healthy.
    Health,
    /// A part of the API server reports that it is ready.
    Readyz,
    /// The API server accepts a client certificate.
    Client,
    /// A controller renews its lease.
    Lease,
    /// This node's kubelet reports to the API server.
    Heartbeat,
    /// The other nodes' kubelets report.
    Heartbeats,
    /// The Nodes can be listed, whose ranges for pods the controller manager must accept.
    Ranges,
    /// The API server reaches this node's kubelet.
    Kubelet,
    /// An object can be written to the API and read back.
    Write,
    /// The API accepts new objects: no webhook, policy or quota refuses them.
    Admission,
    /// A kubelet's request for a serving certificate is approved.
    Approval,
    /// An aggregated API is available.
    Aggregated,
    /// A webhook's CA bundle is valid.
    Webhook,
    /// The webhook configurations can be listed.
    Webhooks,
    /// A copy of a CA certificate in the API is up to date.
    Copy,
    /// Such a copy has no CA that this node has dropped.
    Dropped,
    /// An etcd member answers its peers.
    Member,
    /// The node would start again after a power failure.
    #[serde(rename = "cold start")]
    ColdStart,
}

impl CheckKind {
    /// Whether the check needs only the node's files.
    pub fn is_of_files(self) -> bool {
        matches!(
            self,
            Self::Readable
                | Self::Pair
                | Self::Signature
                | Self::Validity
                | Self::Names
                | Self::Trust
        )
    }
}

/// The same name as in JSON.
impl fmt::Display for CheckKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Pass,
    /// Failed, and why.
    Fail(String),
    /// Could not be checked, and why.
    Unchecked(String),
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Member {
    /// Its address before it has joined.
    pub name: String,
    /// Whether it only receives data: it has no vote, so the quorum does not need it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_learner: bool,
    /// Whether the member runs on this node.
    pub here: bool,
    /// The address for other members.
    pub peer: Option<SocketAddr>,
    /// Whether the member answers with a valid certificate of this node's CA.
    pub state: Outcome,
}

/// A process outside of the profile that mounts certificate files.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Other {
    /// The container's pod and name, or the program and its process id.
    pub name: String,
    /// The namespace and the name of its pod, if it is a container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<(String, String)>,
    /// The mounted certificate files and directories.
    pub mounts: Vec<String>,
}

impl Check {
    /// A check that failed with this reason, or passed if there is none.
    pub fn new(kind: CheckKind, subject: &str, failure: Option<String>) -> Self {
        Self {
            kind,
            subject: subject.to_owned(),
            outcome: failure.map_or(Outcome::Pass, Outcome::Fail),
            hint: String::new(),
        }
    }

    pub fn unchecked(kind: CheckKind, subject: &str, why: impl Into<String>) -> Self {
        Self {
            kind,
            subject: subject.to_owned(),
            outcome: Outcome::Unchecked(why.into()),
            hint: String::new(),
        }
    }

    /// The same check with advice for the operator.
    #[must_use]
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self {
            hint: hint.into(),
            ..self
        }
    }

    pub fn passed(&self) -> bool {
        self.outcome == Outcome::Pass
    }
}

impl Live {
    pub fn consumer(&self, id: &str) -> Option<&Running> {
        self.consumers.iter().find(|consumer| consumer.id == id)
    }

    /// The identity of a component's process; `None` if the component does not run.
    pub fn identity(&self, id: &str) -> Option<&Identity> {
        self.consumer(id)?.identity.present()
    }

    /// Whether a component runs, or systemd or the container runtime does not say. A user can keep both from answering.
    pub fn may_run(&self, consumer: &Consumer) -> bool {
        match self.consumer(&consumer.id).map(|seen| &seen.identity) {
            Some(Observed::Present(_)) => true,
            Some(Observed::Unknown(_)) => !matches!(consumer.restart, RestartKind::Command(_)),
            Some(Observed::Absent) | None => false,
        }
    }

    /// The obstacles that hide which components run, and since when.
    pub fn hiding(&self) -> impl Iterator<Item = &Obstacle> {
        let all = self.obstacles.iter();
        all.filter(|one| matches!(one.kind, ObstacleKind::Runtime | ObstacleKind::Systemd))
    }

    /// The obstacles that forbid a restart.
    pub fn forbidding(&self) -> impl Iterator<Item = &Obstacle> {
        self.obstacles
            .iter()
            .filter(|obstacle| obstacle.kind.forbids_restart())
    }

    /// Whether too few members of etcd answer for it to work.
    pub fn has_lost_quorum(&self) -> bool {
        let (all, answering) = voters(&self.members);
        all > 1 && 2 * answering <= all
    }

    /// The etcd members on other nodes that do not answer.
    pub fn silent_peers(&self) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .filter(|member| !member.here && member.state != Outcome::Pass)
    }
}

/// How many members of etcd have a vote, and how many of these answer.
pub fn voters(members: &[Member]) -> (usize, usize) {
    let voters = members.iter().filter(|member| !member.is_learner);
    let answering = voters
        .clone()
        .filter(|member| member.state == Outcome::Pass);
    (voters.count(), answering.count())
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde requires this signature"
)]
fn is_false(flag: &bool) -> bool {
    !*flag
}

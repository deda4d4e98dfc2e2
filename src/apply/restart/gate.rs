//! Why a component has not passed a check yet.

use crate::diagnose::runbook;
use crate::host::etcd::EtcdError;
use crate::host::https::HttpsError;
use crate::host::kube::KubeError;
use crate::host::kubelet::DEVICE_PLUGIN_SOCKET;
use crate::host::tls::TlsError;
use crate::node::live_state::Obstacle;
use crate::observe::clients::{ClientError, with_causes};

#[derive(Debug, thiserror::Error)]
pub enum GateError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    /// The process exits for the same reason each time.
    #[error("it exits again and again ({times} times): {reason}")]
    Exits { times: u64, reason: String },
    /// The holder was stopped, so the check cleared the lease for the next one.
    #[error("the lease {0} was held by a process that has stopped")]
    FormerHolder(String),
    #[error(transparent)]
    Kube(#[from] KubeError),
    /// The kubelet or a pod does not run; contains the kubelet's last error.
    #[error("does not run, because the kubelet keeps exiting: {0}")]
    KubeletExits(String),
    /// The lease was deleted while it was watched.
    #[error("the lease {0} does not exist")]
    LeaseDeleted(String),
    #[error("the lease {0} does not exist yet")]
    NoLease(String),
    #[error("is not ready: {}", .0.join(", "))]
    NotReady(Vec<String>),
    /// The kubelet of a node without an API server has not renewed its lease.
    #[error("its lease is not renewed")]
    NotRenewed,
    #[error("is still the same process")]
    NotRestarted,
    #[error("there is no request")]
    NoRequest,
    /// Nothing listens on the port, or it presents another certificate than that in the file.
    #[error("{0}")]
    Port(String),
    /// The port shows no certificate, for example because other programs hold all its connections.
    #[error("{0}")]
    Stalled(String),
    /// A process started, restarted or exited, so the watch begins again.
    #[error("{0} was restarted or ended while it was watched")]
    Restarted(String),
    /// Something other than this node's files keeps the component from working: whatever refuses a request to a working API server,
    /// another program on the component's port, or an alarm of etcd.
    #[error("{text}")]
    Refused {
        text: String,
        /// What it is, and how to take that out of the way; empty if not known.
        hint: String,
    },
    #[error("{} do not report: {}", .0.len(), .0.join(", "))]
    SilentNodes(Vec<String>),
    #[error("has not finished its start: nothing listens on {DEVICE_PLUGIN_SOCKET}")]
    Starting,
    #[error("does not run")]
    Stopped,
    #[error("not every lease was renewed {0} times by one holder yet")]
    TooFewRenewals(usize),
    #[error("the control plane has not run without a restart for long enough yet")]
    TooShort,
    #[error("the lease {lease} {why}")]
    Unheld { lease: String, why: String },
    #[error("etcd reports that it is not healthy")]
    Unhealthy,
    /// The kubelet of a node without an API server has no lease.
    #[error("it has no lease")]
    Unregistered,
    /// The API server cannot be asked for the kubelet's lease, or refuses to show it.
    #[error("{0}")]
    Unseen(String),
    /// A copy of a CA in the API is not up to date yet.
    #[error("a copy of a CA in the API is not up to date yet")]
    OldCopy,
}

const REBOOT: &str = "if a user's mounts or control groups may be the cause, lock him out, unplug all sticks and reboot the node";

impl From<Obstacle> for GateError {
    fn from(Obstacle { text, hint, .. }: Obstacle) -> Self {
        Self::Refused { text, hint }
    }
}

impl GateError {
    /// The status and the message with which the API server refused a request.
    pub(super) fn refusal(&self) -> Option<(u16, String)> {
        match self {
            Self::Kube(error) => Some((error.code()?, with_causes(error))),
            _ => None,
        }
    }

    /// What the component did not do in time. One whose port is stalled may have run all the time.
    pub(super) fn missed(&self) -> &'static str {
        match self {
            Self::Stalled(_) => "show its certificate",
            _ => "come back",
        }
    }

    /// What the operator can do about it; empty if the message says all.
    pub fn hint(&self) -> String {
        match self {
            Self::Exits { reason, .. } => runbook::explanation(reason).unwrap_or_default(),
            // A user can cause that in many ways, and can choose or hide the error.
            Self::KubeletExits(reason) => {
                let known =
                    runbook::explanation(reason).map_or_else(String::new, |how| format!("{how}; "));
                format!("{known}{REBOOT}")
            },
            Self::Starting => {
                format!("see what it waits for: journalctl -u kubelet -n 20 | cat -v; {REBOOT}")
            },
            Self::Refused { hint, .. } => hint.clone(),
            Self::SilentNodes(_) => {
                "rescue those nodes; to have their pods evicted instead, give `resume` the flag --despite-nodes, or leave --hold-controllers out of a new run".to_owned()
            },
            Self::Stalled(_)
            | Self::Etcd(EtcdError::Https(
                HttpsError::Tls(TlsError::TimedOut { .. }) | HttpsError::Unanswered(_),
            )) => "see whether a program fills that port: ss -tnp | cat -v".to_owned(),
            _ => String::new(),
        }
    }
}

//! Components that use certificates: when they read them, how they are restarted, and how their health is checked.

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use crate::node::profile::OneOrMany;

/// A component that uses certificates.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Consumer {
    pub id: String,
    pub restart: RestartKind,
    /// Not every node of this layout has the component's unit.
    #[serde(default, skip_serializing_if = "is_false")]
    pub optional: bool,
    /// When the component reads each credential or CA again.
    pub uses: IndexMap<String, Reads>,
    /// What a mismatched certificate and key do to the component.
    #[serde(default)]
    pub tears: MismatchEffect,
    /// Decides how the component is restarted and checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// The component's TLS ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub serves: Vec<Serves>,
    /// The client credential for requests to this component.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ask: Option<String>,
    /// The lease in `kube-system` that the active instance holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
    /// The component evicts the pods of nodes that do not report.
    #[serde(default, skip_serializing_if = "is_false")]
    pub evicts: bool,
    /// Seconds from SIGTERM to SIGKILL. With 0, a static pod is killed at once, and a unit has the timeout that systemd sets.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub grace: u32,
}

/// The role of a component in the cluster.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Checked by a request with a client certificate and by a write that is read back.
    ApiServer,
    /// Works only while it holds its lease.
    Controller,
    /// Checked by its health endpoint. Restarted only if the cluster keeps its quorum, and after the node's API server.
    Etcd,
    /// Starts the static pods and rotates its own certificate, so it is stopped while that is replaced.
    Kubelet,
}

/// A TLS port.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Serves {
    /// The address to connect to. An unspecified one (`0.0.0.0`) means the loopback address.
    pub host: OneOrMany,
    pub port: OneOrMany,
    /// The credential that the port serves; `None` for a self-signed certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential: Option<String>,
    /// Only clients that ask for one of the certificate's names get it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub by_name: bool,
}

/// How a component is restarted.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RestartKind {
    /// A static pod: the container runtime stops its sandbox, and the kubelet starts it again.
    Cri(String),
    Systemd(String),
    /// An absolute path and its arguments, run without a shell.
    Command(Vec<String>),
}

/// When a component reads a credential again.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Reads {
    /// At every new TLS handshake.
    Handshake,
    /// Only when it starts.
    Start,
    /// Soon after the file has changed.
    Watch,
}

/// What happens to a component that finds a new certificate beside an old key.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum MismatchEffect {
    /// It exits if it starts at that moment.
    FatalAtStart,
    /// It uses the old pair until both files have changed.
    #[default]
    Tolerates,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde requires this signature"
)]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde requires this signature"
)]
fn is_false(flag: &bool) -> bool {
    !*flag
}

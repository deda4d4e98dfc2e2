//! Lists and stops pod sandboxes and containers through the container runtime's CRI v1.
//!
//! containerd (since 1.6) and CRI-O (since 1.20) support it. The kubelet need not run.

mod grpc;
mod proto;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message;

use crate::pki::name::Shown as _;
use grpc::CallError;

/// The labels that the kubelet sets on containers (`pkg/kubelet/types/labels.go`).
const CONTAINER: &str = "io.kubernetes.container.name";
const POD: &str = "io.kubernetes.pod.name";
const NAMESPACE: &str = "io.kubernetes.pod.namespace";

/// Why a CRI call failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CriError {
    #[error("cannot connect to {}", socket.shown())]
    Connect { socket: PathBuf, source: io::Error },
    #[error("{} did not answer {call} within {} s", socket.shown(), within.as_secs_f32())]
    TimedOut {
        socket: PathBuf,
        call: &'static str,
        within: Duration,
    },
    /// The response is not gRPC, or not the message that CRI defines.
    #[error("{} does not answer {call} as a container runtime: {why}", socket.shown())]
    Protocol {
        socket: PathBuf,
        call: &'static str,
        /// At most a kilobyte.
        why: String,
    },
    #[error("{} refused {call}: {code}: {message}", socket.shown())]
    Status {
        socket: PathBuf,
        call: &'static str,
        code: Code,
        /// The runtime's message, at most a kilobyte.
        message: String,
    },
}

/// A gRPC status code (`grpc/doc/statuscodes.md`), displayed by name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Code(pub u32);

impl Code {
    pub const NOT_FOUND: Self = Self(5);
}

const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = usize::try_from(self.0).ok().and_then(|at| CODES.get(at));
        match name {
            Some(name) => f.write_str(name),
            None => write!(f, "code {}", self.0),
        }
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RuntimeVersion {
    /// Such as `containerd`.
    pub name: String,
    /// Such as `1.7.2`.
    pub version: String,
}

/// A pod sandbox: the network and the containers of a pod.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Sandbox {
    pub id: String,
    pub name: String,
    pub namespace: String,
    /// The pod's UID. For a static pod, the kubelet derives it from the manifest.
    pub uid: String,
    pub ready: bool,
    /// Nanoseconds since the Unix epoch.
    pub created_ns: i64,
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ContainerState {
    Created,
    Running,
    Exited,
    Unknown,
}

/// A container in the runtime's list.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Container {
    pub id: String,
    /// The ID of the pod sandbox.
    pub sandbox: String,
    /// The name in the pod's manifest.
    pub name: String,
    /// Empty if the kubelet did not create the container.
    pub pod: String,
    /// Empty if the kubelet did not create the container.
    pub namespace: String,
    /// How often the kubelet has restarted the container in this sandbox.
    pub attempt: u32,
    /// The image name in the manifest if the runtime knows it, else the image ID.
    pub image: String,
    pub state: ContainerState,
    /// Nanoseconds since the Unix epoch.
    pub created_ns: i64,
    pub labels: BTreeMap<String, String>,
}

/// A directory or file of the host that is mounted into a container.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Mount {
    pub container_path: String,
    pub host_path: String,
    pub readonly: bool,
}

/// The status of a container.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ContainerDetail {
    pub id: String,
    pub state: ContainerState,
    /// Nanoseconds since the Unix epoch; 0 if the container was never started.
    pub started_ns: i64,
    /// Nanoseconds since the Unix epoch; 0 if the container has not exited.
    pub finished_ns: i64,
    /// Valid once the container has exited.
    pub exit_code: i32,
    /// Why the container exited, such as `Error` or `OOMKilled`.
    pub reason: String,
    pub mounts: Vec<Mount>,
    pub log_path: String,
    /// The PID of the first process on the host, if the runtime reports it.
    pub pid: Option<u32>,
}

/// A client of the container runtime. Each call opens a new connection, so the runtime may restart between calls.
#[derive(Clone, Debug)]
pub struct Cri {
    socket: PathBuf,
    timeout: Duration,
}

impl Cri {
    /// Checks the connection by asking for the version. `timeout` limits each call.
    pub fn connect(socket: &Path, timeout: Duration) -> Result<Self, CriError> {
        let mut cri = Self {
            socket: socket.to_owned(),
            timeout,
        };
        cri.version().map(|_| cri)
    }

    pub fn version(&mut self) -> Result<RuntimeVersion, CriError> {
        let answer: proto::VersionResponse =
            self.runtime("Version", &proto::VersionRequest {}, self.timeout)?;
        Ok(RuntimeVersion {
            name: answer.runtime_name,
            version: answer.runtime_version,
        })
    }

    /// The name of each condition, such as `RuntimeReady` and `NetworkReady`, whether it holds, and the reason if not.
    pub fn status(&mut self) -> Result<Vec<(String, bool, String)>, CriError> {
        let answer: proto::StatusResponse =
            self.runtime("Status", &proto::StatusRequest::default(), self.timeout)?;
        let conditions = answer.status.unwrap_or_default().conditions;
        let row = |found: proto::RuntimeCondition| {
            let why = [found.reason, found.message];
            let why: Vec<String> = why.into_iter().filter(|part| !part.is_empty()).collect();
            (found.kind, found.status, why.join(": "))
        };
        Ok(conditions.into_iter().map(row).collect())
    }

    /// The image of pod sandboxes, if the runtime reports it. containerd does.
    pub fn sandbox_image(&mut self) -> Result<Option<String>, CriError> {
        let question = proto::StatusRequest { verbose: true };
        let answer: proto::StatusResponse = self.runtime("Status", &question, self.timeout)?;
        let config = answer.info.get("config");
        let config: Option<serde_json::Value> =
            config.and_then(|text| serde_json::from_str(text).ok());
        let image = config.and_then(|config| config["sandboxImage"].as_str().map(str::to_owned));
        Ok(image.filter(|image| !image.is_empty()))
    }

    /// Also returns sandboxes that are not ready.
    pub fn sandboxes(&mut self) -> Result<Vec<Sandbox>, CriError> {
        let question = proto::ListPodSandboxRequest {};
        let answer: proto::ListPodSandboxResponse =
            self.runtime("ListPodSandbox", &question, self.timeout)?;
        Ok(answer.items.into_iter().map(Sandbox::from).collect())
    }

    /// Also returns containers that do not run.
    pub fn containers(&mut self) -> Result<Vec<Container>, CriError> {
        let question = proto::ListContainersRequest {};
        let answer: proto::ListContainersResponse =
            self.runtime("ListContainers", &question, self.timeout)?;
        Ok(answer.containers.into_iter().map(Container::from).collect())
    }

    /// `None` if the container does not exist.
    pub fn container(&mut self, id: &str) -> Result<Option<ContainerDetail>, CriError> {
        let question = proto::ContainerStatusRequest {
            container_id: id.to_owned(),
            verbose: true,
        };
        let answer = self.runtime("ContainerStatus", &question, self.timeout);
        let answer: Option<proto::ContainerStatusResponse> = none_if_missing(answer)?;
        Ok(answer.and_then(|answer| {
            let pid = pid(&answer.info);
            answer.status.map(|status| detail(status, pid))
        }))
    }

    /// Stops a container and kills it after `grace`, in whole seconds; 0 kills it at once. Succeeds if the container does not
    /// exist.
    pub fn stop_container(&mut self, id: &str, grace: Duration) -> Result<(), CriError> {
        let question = proto::StopContainerRequest {
            container_id: id.to_owned(),
            timeout: i64::try_from(grace.as_secs()).unwrap_or(i64::MAX),
        };
        let within = self.timeout.saturating_add(grace);
        let answer: Result<proto::Empty, _> = self.runtime("StopContainer", &question, within);
        none_if_missing(answer).map(|_| ())
    }

    /// Stops a sandbox: kills its containers and removes its network. Succeeds if the sandbox does not exist.
    pub fn stop_sandbox(&mut self, id: &str) -> Result<(), CriError> {
        self.sandbox("StopPodSandbox", id)
    }

    /// Removes a sandbox with its containers, even if they run. Succeeds if the sandbox does not exist.
    pub fn remove_sandbox(&mut self, id: &str) -> Result<(), CriError> {
        self.sandbox("RemovePodSandbox", id)
    }

    /// Whether the image is on this node. `reference` is its name or ID.
    pub fn has_image(&mut self, reference: &str) -> Result<bool, CriError> {
        let question = proto::ImageStatusRequest {
            image: Some(proto::ImageSpec {
                image: reference.to_owned(),
                user_specified_image: String::new(),
            }),
        };
        let path = "/runtime.v1.ImageService/ImageStatus";
        let answer = self.call("ImageStatus", path, &question, self.timeout);
        let answer: Option<proto::ImageStatusResponse> = none_if_missing(answer)?;
        Ok(answer.is_some_and(|answer| answer.image.is_some()))
    }

    /// A directory on the file system of the images.
    pub fn image_directory(&mut self) -> Result<Option<PathBuf>, CriError> {
        let path = "/runtime.v1.ImageService/ImageFsInfo";
        let answer: proto::ImageFsInfoResponse =
            self.call("ImageFsInfo", path, &proto::Empty {}, self.timeout)?;
        let mut all = answer.image_filesystems.into_iter();
        Ok(all.find_map(|one| Some(one.fs_id?.mountpoint.into())))
    }

    fn sandbox(&self, call: &'static str, id: &str) -> Result<(), CriError> {
        let question = proto::PodSandboxRequest {
            pod_sandbox_id: id.to_owned(),
        };
        let answer: Result<proto::Empty, _> = self.runtime(call, &question, self.timeout);
        none_if_missing(answer).map(|_| ())
    }

    fn runtime<A: Message + Default>(
        &self,
        call: &'static str,
        question: &impl Message,
        within: Duration,
    ) -> Result<A, CriError> {
        let path = format!("/runtime.v1.RuntimeService/{call}");
        self.call(call, &path, question, within)
    }

    fn call<A: Message + Default>(
        &self,
        call: &'static str,
        path: &str,
        question: &impl Message,
        within: Duration,
    ) -> Result<A, CriError> {
        let socket = || self.socket.clone();
        grpc::call(&self.socket, path, question, within).map_err(|broken| match broken {
            CallError::Connect(source) => CriError::Connect {
                socket: socket(),
                source,
            },
            CallError::Protocol(why) => CriError::Protocol {
                socket: socket(),
                call,
                why,
            },
            CallError::Status { code, message } => CriError::Status {
                socket: socket(),
                call,
                code: Code(code),
                message,
            },
            CallError::TimedOut => CriError::TimedOut {
                socket: socket(),
                call,
                within,
            },
        })
    }
}

/// Turns `NotFound` into `None`.
fn none_if_missing<A>(answer: Result<A, CriError>) -> Result<Option<A>, CriError> {
    match answer {
        Err(CriError::Status { code, .. }) if code == Code::NOT_FOUND => Ok(None),
        other => other.map(Some),
    }
}

impl From<proto::PodSandbox> for Sandbox {
    fn from(found: proto::PodSandbox) -> Self {
        let metadata = found.metadata.unwrap_or_default();
        Self {
            id: found.id,
            name: metadata.name,
            namespace: metadata.namespace,
            uid: metadata.uid,
            ready: found.state == 0,
            created_ns: found.created_at,
            labels: found.labels,
        }
    }
}

impl From<proto::Container> for Container {
    fn from(found: proto::Container) -> Self {
        let label = |name| found.labels.get(name).cloned();
        let metadata = found.metadata.unwrap_or_default();
        let image = found.image.unwrap_or_default();
        let names = [image.user_specified_image, image.image, found.image_ref];
        Self {
            sandbox: found.pod_sandbox_id,
            name: label(CONTAINER).unwrap_or(metadata.name),
            pod: label(POD).unwrap_or_default(),
            namespace: label(NAMESPACE).unwrap_or_default(),
            attempt: metadata.attempt,
            image: names
                .into_iter()
                .find(|name| !name.is_empty())
                .unwrap_or_default(),
            state: state(found.state),
            created_ns: found.created_at,
            id: found.id,
            labels: found.labels,
        }
    }
}

fn detail(found: proto::ContainerStatus, pid: Option<u32>) -> ContainerDetail {
    let mounts = found.mounts.into_iter().map(|mount| Mount {
        container_path: mount.container_path,
        host_path: mount.host_path,
        readonly: mount.readonly,
    });
    ContainerDetail {
        id: found.id,
        state: state(found.state),
        started_ns: found.started_at,
        finished_ns: found.finished_at,
        exit_code: found.exit_code,
        reason: found.reason,
        mounts: mounts.collect(),
        log_path: found.log_path,
        pid,
    }
}

fn state(number: i32) -> ContainerState {
    match number {
        0 => ContainerState::Created,
        1 => ContainerState::Running,
        2 => ContainerState::Exited,
        _ => ContainerState::Unknown,
    }
}

/// Both containerd and CRI-O return the PID in a JSON object under `info`. It is 0 if the process has exited.
fn pid(info: &BTreeMap<String, String>) -> Option<u32> {
    let object: serde_json::Value = serde_json::from_str(info.get("info")?).ok()?;
    let pid = object.get("pid")?.as_u64()?;
    u32::try_from(pid).ok().filter(|pid| *pid > 0)
}

/// Reads a message as each answer that is not plain text, for `fuzz/parsers.rs`.
#[cfg(any(test, fuzzing))]
pub fn read_answer(bytes: &[u8]) {
    if let Ok(answer) = proto::ListPodSandboxResponse::decode(bytes) {
        answer.items.into_iter().map(Sandbox::from).for_each(drop);
    }
    if let Ok(answer) = proto::ListContainersResponse::decode(bytes) {
        let containers = answer.containers.into_iter();
        containers.map(Container::from).for_each(drop);
    }
    if let Ok(answer) = proto::ContainerStatusResponse::decode(bytes) {
        let pid = pid(&answer.info);
        answer.status.map(|status| detail(status, pid));
    }
}

#[cfg(test)]
mod tests;

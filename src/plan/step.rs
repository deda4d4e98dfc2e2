//! The steps of a plan. Each can be undone separately.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::node::inventory::WantedName;
use crate::node::location::{Meta, Observed, Place, Version};
use crate::pki::cert::Cert;
use crate::pki::cert_template::Template;
use crate::pki::digest::Digest;
use crate::pki::key::{KeyAlgorithm, KeyForm};
use crate::pki::san::San;
use crate::pki::utc::Utc;

/// The id of a step in its plan: `s03`, `c11`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(into = "String", try_from = "String")]
pub struct StepId {
    pub phase: Phase,
    /// The number within the phase, from 1.
    pub number: usize,
}

/// The phases of a plan, in order. Only the steps of [`Phase::Commit`] replace a file.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Phase {
    /// Issues certificates into the run directory.
    Stage,
    /// Stops units before the first replacement.
    Hold,
    /// Replaces files.
    Commit,
    /// Makes running processes use the new files.
    Converge,
}

impl Phase {
    const ALL: [Self; 4] = [Self::Stage, Self::Hold, Self::Commit, Self::Converge];

    fn letter(self) -> char {
        match self {
            Self::Stage => 's',
            Self::Hold => 'h',
            Self::Commit => 'c',
            Self::Converge => 'r',
        }
    }

    /// The id of the step that follows this many others in the phase.
    pub fn after(self, others: usize) -> StepId {
        StepId {
            phase: self,
            number: others + 1,
        }
    }
}

impl fmt::Display for StepId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{:02}", self.phase.letter(), self.number)
    }
}

impl From<StepId> for String {
    fn from(id: StepId) -> Self {
        id.to_string()
    }
}

/// A text that is not the id of a step.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("`{0}` is not the id of a step")]
pub struct UnknownStep(String);

impl TryFrom<String> for StepId {
    type Error = UnknownStep;

    fn try_from(text: String) -> Result<Self, UnknownStep> {
        let mut letters = text.chars();
        let first = letters.next();
        let mut phases = Phase::ALL.into_iter();
        let phase = phases.find(|phase| Some(phase.letter()) == first);
        let id = phase.zip(letters.as_str().parse().ok());
        let id = id.map(|(phase, number)| Self { phase, number });
        id.filter(|id| id.to_string() == text)
            .ok_or(UnknownStep(text))
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    Back,
    Forward,
}

impl Direction {
    pub fn opposite(self) -> Self {
        match self {
            Self::Back => Self::Forward,
            Self::Forward => Self::Back,
        }
    }
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Phases {
    /// Issues certificates into the run directory, in any order.
    pub stage: Vec<Stage>,
    /// Stops units before the first file is replaced. Later steps start them again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hold: Vec<Hold>,
    /// Replaces files, in this order.
    pub commit: Vec<Commit>,
    /// Makes running processes use the new files. Empty if the node does not run.
    pub converge: Vec<Converge>,
}

/// Issues one certificate.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Stage {
    pub id: StepId,
    /// The credential's or CA's id.
    pub credential: String,
    pub recipe: Recipe,
    /// Why the certificate is renewed, as sentence fragments.
    pub why: Vec<String>,
}

/// The contents of a new certificate, except for its key and serial number.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Recipe {
    /// The id of the CA that signs.
    pub issuer: String,
    pub origin: Origin,
    /// If the certificate was issued elsewhere: the certificate, then its intermediate CAs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub given: Vec<Cert>,
    /// Names that are added to those of the old certificate or the template, each with its reason.
    pub add: Vec<WantedName>,
    /// All names of the new certificate, each with its reasons, for reports.
    pub names: Vec<WantedName>,
    pub key: KeyPlan,
    /// The first second of validity.
    pub not_before: Utc,
    /// The last second of validity.
    pub not_after: Utc,
    /// Whether the certificate expires earlier than requested, because its CA expires then.
    pub capped: bool,
    /// Whether the CA's intermediates follow the certificate in its file.
    pub chain: bool,
}

/// Where the contents of a new certificate come from.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// A template, because the old certificate is lost or the operator gave a template.
    New(Template),
    /// The old certificate. All fields that need not change stay.
    Old(Box<Cert>),
}

/// Which key a certificate gets.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyPlan {
    /// The key that was made for the certificate request: its path below the root.
    File(PathBuf),
    /// A new key.
    New {
        algorithm: KeyAlgorithm,
        /// The encoding in the key file.
        form: KeyForm,
    },
    /// The key that is installed.
    Reuse,
}

/// Replaces or removes one file atomically.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Commit {
    pub id: StepId,
    /// The id of the credential that the file belongs to.
    pub credential: String,
    pub at: Place,
    /// The file when the plan was made. Its content must still be the same when the plan is applied.
    pub expect: Observed<Version>,
    /// The parts of the new content.
    pub parts: Vec<(Slot, Source)>,
    pub meta: MetaPlan,
    /// The change and its reason, as a sentence fragment.
    pub why: String,
}

/// The part of a file that is replaced.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Slot {
    /// A CA certificate in a bundle: replaces the one with the same name and key.
    Anchor,
    /// A certificate file: the certificate, then its chain.
    Cert,
    /// A kubeconfig's `client-certificate-data`.
    ClientCert,
    /// A kubeconfig's `client-key-data`.
    ClientKey,
    /// The directory entry, for example a symbolic link.
    Entry,
    /// Flags in a static pod's manifest.
    Flags,
    /// A private key file.
    Key,
    /// Certificate and key in one file.
    Pem,
    /// A kubeconfig's `certificate-authority-data`.
    Trust,
    /// The whole file, byte for byte.
    Whole,
}

/// The source of a part's new content.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// An entry of the backup that is restored.
    Archive(String),
    /// A new kubeconfig without a client certificate.
    Blank {
        /// The user name: the certificate's common name.
        user: String,
        server: String,
    },
    /// The certificates in the files of these CAs.
    Bundle(Vec<String>),
    /// The private key in this file, which the operator supplied.
    Carried(PathBuf),
    /// Flags and their new values, as paths on the host; `None` removes the flag.
    Flags(BTreeMap<String, Option<PathBuf>>),
    /// A symbolic link with this target.
    Link(PathBuf),
    /// No content: the file is removed.
    Nothing,
    /// The certificate and key that this stage step issued.
    Staged(StepId),
    /// This text: certificates or public keys in PEM.
    Text(String),
}

/// Mode, owner and times of a replaced file.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum MetaPlan {
    /// For a new file. Without an owner, the file belongs to the user that runs rescue-kit.
    Create {
        mode: u32,
        owner: Option<(u32, u32)>,
    },
    /// The mode and owner of the old file, and the current time.
    Keep,
    /// Exactly these values, including the times.
    Restore(Meta),
}

/// Stops a unit that would write the files that the plan replaces, or start the pods that the plan stops.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Hold {
    pub id: StepId,
    /// The component's id.
    pub who: String,
    pub why: String,
}

/// Makes a running component use the new files. The profile says how to restart the component.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Converge {
    pub id: StepId,
    /// The component's id; in the last step, the node.
    pub who: String,
    pub act: ProcessAction,
    pub why: String,
}

/// Whether one of the steps stops or starts a process.
pub fn controls_processes(steps: &[Converge]) -> bool {
    use ProcessAction::{Restart, Start, Stop};
    steps
        .iter()
        .any(|step| matches!(step.act, Restart | Stop | Start))
}

/// A value of `--approve-request`: `UID=NODE,NAME...`. The operator may have read the uid in a message that a worker forged, so the names
/// that he has checked belong to it.
#[derive(Debug)]
pub struct NamedRequest<'a> {
    pub uid: &'a str,
    pub node: &'a str,
    /// The names that the request may have, including the node's.
    pub names: Vec<San>,
}

impl<'a> NamedRequest<'a> {
    pub fn parse(text: &'a str) -> Option<Self> {
        let (uid, names) = text.split_once('=')?;
        let mut words = names.split(',').peekable();
        let node = *words.peek()?;
        let mut names: Vec<San> = words.map(San::parse).collect::<Option<_>>()?;
        // A worker can join under a name that looks like the address of another one.
        if matches!(names.first(), Some(San::Ip(_))) {
            names.remove(0);
        }
        let is_digit = |byte: u8| byte.is_ascii_hexdigit() || byte == b'-';
        (uid.len() == 36 && uid.bytes().all(is_digit)).then_some(Self { uid, node, names })
    }
}

/// An action on a component.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ProcessAction {
    /// Stops the component. The kubelet or systemd starts it again.
    Restart,
    /// Stops the component. It stays stopped until the kubelet starts.
    Stop,
    /// Starts a unit that was stopped or had failed.
    Start,
    /// Renames the static pod's manifest so that the kubelet does not start the pod.
    SetAside,
    /// Gives the manifest its name back, so that the kubelet starts the pod.
    PutBack,
    /// Only checks that the component uses the new files.
    Prove(Proof),
    /// Updates the copies of CA certificates in the API.
    Publish {
        /// The digests of the keys whose CA certificates are removed from the copies.
        former: Vec<Digest>,
        /// The digests of new keys. A rollback removes their certificates from the copies.
        coming: Vec<Digest>,
        /// Whether the run is there to remove the former CAs, and so fails without a quorum of etcd.
        #[serde(default)]
        drops: bool,
    },
    /// Approves the kubelet's request for a serving certificate.
    Approve,
    /// Approves the request for a serving certificate that this [`NamedRequest`] names.
    ApproveRequest(String),
    /// Waits until the control plane is stable.
    Settle,
    /// Waits until all kubelets report, at most as long as the proof allows.
    Nodes(Proof),
}

impl ProcessAction {
    /// How many seconds the action usually takes, as measured on idle nodes with two cores.
    pub fn usual_seconds(&self) -> u32 {
        match self {
            Self::PutBack | Self::SetAside | Self::Start | Self::Stop => 1,
            Self::Restart => 3,
            Self::Approve | Self::ApproveRequest(_) | Self::Prove(_) => 5,
            Self::Settle => 20,
            Self::Publish { .. } => 60,
            Self::Nodes(proof) => proof.within,
        }
    }
}

/// How to check that a component uses the new files.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Proof {
    /// The process's identity when the plan was made. The component must have another one now.
    pub was: Option<String>,
    /// Seconds to wait for a reload. After that, the component is restarted. `None` if it was already restarted.
    pub reload: Option<u32>,
    /// Seconds to wait in total.
    pub within: u32,
}

/// A task that the operator must do on the node, because rescue-kit cannot reach its processes.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Remaining {
    pub consumer: String,
    /// The command to run on the node; `None` if the component reloads its files by itself.
    pub command: Option<String>,
    /// The reason, as a sentence fragment.
    pub why: String,
}

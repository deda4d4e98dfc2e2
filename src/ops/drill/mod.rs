//! Creates the files of a practice control-plane node of kubeadm 1.34 with etcd, damaged as the scenario says.
//!
//! Keys, machine-id and certificates are new, and nothing outside of the given directory is read or written. The files have the
//! modification times that the scenario implies, because the clock check compares the clock with them.

mod damage;
mod layout;
mod node;
mod tree;

pub use tree::claim;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use crate::host::fs::StoreError;
use crate::pki::crypto::CryptoError;
use crate::pki::issue::IssueError;
use crate::pki::key::KeyAlgorithm;
use crate::pki::name::{NameError, Shown as _};
use crate::pki::utc::Utc;

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Scenario {
    /// Every leaf certificate has expired.
    LeavesExpired,
    /// The CAs and all leaf certificates have expired.
    CaExpired,
    /// All leaves have expired, and some were deleted.
    MissingLeaf,
    /// The node has another address than its certificates.
    WrongSan,
    /// All leaves have expired, and an interrupted renewal left a key without its certificate.
    MismatchedPair,
    /// All leaves have expired, and the node's clock is two years behind.
    ClockWrong,
    /// Only the kubelet's certificates have expired.
    KubeletOnly,
    /// All leaves have expired, and a full disk truncated some.
    Truncated,
    /// All leaves have expired, and the CA's key is not on the node.
    CaKeyMissing,
    /// All leaves have expired, and `ca.crt` belongs to another cluster.
    ForeignCa,
}

#[derive(Clone, Debug)]
pub struct Made {
    /// The directory, for `--root`.
    pub root: PathBuf,
    /// The defects, one line each, with paths on the node.
    pub broken: Vec<String>,
    /// The wrong time of the node's clock, for `--now`, if the scenario has one.
    pub now: Option<Utc>,
}

/// An error while creating the files. Files that were written before it stay.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DrillError {
    #[error("cannot generate a key")]
    Crypto(#[from] CryptoError),
    #[error("cannot issue a certificate")]
    Issue(#[from] IssueError),
    #[error("cannot write a subject")]
    Name(#[from] NameError),
    /// The directory is not empty: a drill never writes beside other files.
    #[error("{} is not empty", path.shown())]
    NotEmpty { path: PathBuf },
    #[error("cannot list {}", path.shown())]
    Look { path: PathBuf, source: io::Error },
    #[error("cannot create {}", path.shown())]
    Make { path: PathBuf, source: io::Error },
    /// The directory cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
}

#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("`{0}` is not one of {names}", names = Scenario::ALL.map(Scenario::name).join(", "))]
pub struct UnknownScenario(pub String);

impl Scenario {
    /// All scenarios, the most common first.
    pub const ALL: [Self; 10] = [
        Self::LeavesExpired,
        Self::KubeletOnly,
        Self::MissingLeaf,
        Self::MismatchedPair,
        Self::Truncated,
        Self::WrongSan,
        Self::CaExpired,
        Self::CaKeyMissing,
        Self::ForeignCa,
        Self::ClockWrong,
    ];

    /// The name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::LeavesExpired => "leaves-expired",
            Self::CaExpired => "ca-expired",
            Self::MissingLeaf => "missing-leaf",
            Self::WrongSan => "wrong-san",
            Self::MismatchedPair => "mismatched-pair",
            Self::ClockWrong => "clock-wrong",
            Self::KubeletOnly => "kubelet-only",
            Self::Truncated => "truncated-leaf",
            Self::CaKeyMissing => "ca-key-missing",
            Self::ForeignCa => "foreign-ca",
        }
    }

    pub fn story(self) -> &'static str {
        match self {
            Self::LeavesExpired => {
                "The cluster was not upgraded for a year, so all certificates except those of the CAs have expired."
            },
            Self::CaExpired => {
                "The cluster is ten years old, so its CAs and all certificates that they signed have expired."
            },
            Self::MissingLeaf => {
                "The certificates have expired, and an operator deleted some to make kubeadm issue them again, which kubeadm refuses."
            },
            Self::WrongSan => {
                "The node has a new address, but its certificates still have the old one."
            },
            Self::MismatchedPair => {
                "The certificates have expired, and a renewal was interrupted after it wrote a key and before it wrote the certificate."
            },
            Self::ClockWrong => {
                "The certificates have expired, and the node's clock is two years behind, because its battery is empty."
            },
            Self::KubeletOnly => {
                "`kubeadm certs renew all` renewed all certificates except the kubelet's, so the kubelet exits at start."
            },
            Self::Truncated => {
                "The certificates have expired, and a renewal on a full disk left one certificate truncated and one empty."
            },
            Self::CaKeyMissing => {
                "The certificates have expired, and the cluster CA's key is kept offline, so the node cannot sign new ones."
            },
            Self::ForeignCa => {
                "The certificates have expired, and an operator overwrote ca.crt with that of another cluster."
            },
        }
    }

    /// Whether `run` can repair the node alone. If not, it must refuse and change nothing.
    pub fn rescuable(self) -> bool {
        match self {
            Self::LeavesExpired
            | Self::KubeletOnly
            | Self::MismatchedPair
            | Self::MissingLeaf
            | Self::Truncated
            | Self::WrongSan => true,
            Self::CaExpired | Self::CaKeyMissing | Self::ClockWrong | Self::ForeignCa => false,
        }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Scenario {
    type Err = UnknownScenario;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let known = Self::ALL
            .into_iter()
            .find(|scenario| scenario.name() == text);
        known.ok_or_else(|| UnknownScenario(text.to_owned()))
    }
}

/// Creates the files in `root`, which must be empty, or absent in an existing directory.
///
/// Expired leaves expired 35 days before `now`. Needs no privilege: the files belong to the calling user, with the modes that
/// kubeadm sets.
pub fn make(
    root: &Path,
    scenario: Scenario,
    algorithm: &KeyAlgorithm,
    now: Utc,
) -> Result<Made, DrillError> {
    claim(root)?;
    let dates = Dates::of(scenario, now);
    let mut tree = node::tree(algorithm, dates, certified_address(scenario))?;
    let broken = damage::damage(&mut tree, scenario, algorithm, dates)?;
    tree.write(root)?;
    let stated = (scenario == Scenario::ClockWrong).then(|| now.plus(-LOST));
    Ok(Made {
        root: root.to_path_buf(),
        broken,
        now: stated,
    })
}

/// The creation times of the files.
#[derive(Clone, Copy, Debug)]
struct Dates {
    /// CAs, the service-account key, manifests and all other files.
    installed: Utc,
    leaves: Utc,
    kubelet: Utc,
    /// Damaged files.
    touched: Utc,
}

/// The validity of kubeadm's leaves, in seconds.
const YEAR: i64 = 365 * Utc::DAY;

/// The validity of kubeadm's CAs, in seconds.
const TEN_YEARS: i64 = 10 * YEAR;

/// The time since the leaves expired, in seconds.
const EXPIRED: i64 = 35 * Utc::DAY;

/// The error of the clock in [`Scenario::ClockWrong`], in seconds: more than the age of the files.
const LOST: i64 = 2 * YEAR;

impl Dates {
    fn of(scenario: Scenario, now: Utc) -> Self {
        let year_ago = now.plus(-EXPIRED - YEAR);
        let recently = now.plus(-EXPIRED + Utc::DAY);
        let usual = Self {
            installed: year_ago,
            leaves: year_ago,
            kubelet: year_ago,
            touched: recently,
        };
        match scenario {
            Scenario::CaExpired => Self {
                installed: now.plus(-EXPIRED - TEN_YEARS),
                ..usual
            },
            Scenario::KubeletOnly => Self {
                leaves: recently,
                ..usual
            },
            Scenario::WrongSan => Self {
                leaves: recently,
                kubelet: recently,
                ..usual
            },
            _ => usual,
        }
    }
}

/// The address in the certificates. Manifests and kubeconfigs have [`layout::ADDRESS`].
fn certified_address(scenario: Scenario) -> &'static str {
    match scenario {
        Scenario::WrongSan => "192.168.61.10",
        _ => layout::ADDRESS,
    }
}

#[cfg(test)]
mod tests;

//! What the operator can do about a finding, a refusal or an error.

use std::fmt;
use std::path::PathBuf;

use serde::{Serialize, Serializer};

use crate::node::passwd::AS_USER;
use crate::pki::name::quoted_path;

/// How to get a lost or damaged CA certificate back. Whoever has it on its way can add a CA of his own.
pub fn copy_ca() -> Remedy {
    Remedy::Advice(format!(
        "as the owner of its directory ({AS_USER}), copy it from another node of the same kind and compare its sha256sum, \
         or restore a backup: rescue-kit backup list"
    ))
}

/// What to do next. Code decides by the variant; only [`fmt::Display`] knows the words.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Remedy {
    /// A command or a short sentence. No code depends on it.
    Advice(String),
    /// Each of these helps; the best comes first.
    AnyOf(Vec<Self>),
    /// The CA was renewed elsewhere: bring its certificate to this node.
    BringCa,
    /// Take these permission bits from a file. That opens nothing if the path leads to another file by then.
    RestrictMode(u32, PathBuf),
    /// Leave these credentials as they are and do the rest.
    LeaveOut(Vec<String>),
    /// Sign a token with the cluster's own key, the last way in.
    MintToken,
    /// There is nothing to do.
    Nothing,
    /// Renew the expired CAs with their own keys. All that they signed stays valid.
    RenewCa,
    /// Have the certificates signed where the CA's key is.
    RequestCertificates,
    /// Renew what is due, and restart what does not run or uses old files.
    Restart,
    /// Finish the run. What was there before it has expired.
    Resume(String),
    /// Finish the run, or put everything back.
    ResumeOrRollBack(String),
    /// Put everything back, also over what another program has written since, because the run cannot be finished.
    RollBackOver(String),
    /// Take back the access that this run gave.
    Revoke(String),
    /// The clock is wrong, and certificates would get wrong dates.
    SetClock,
    /// Leave this credential as it is.
    Skip(String),
}

impl Remedy {
    /// Whether this remedy, or one of its alternatives, is the other one.
    pub fn offers(&self, other: &Self) -> bool {
        match self {
            Self::AnyOf(remedies) => remedies.iter().any(|remedy| remedy.offers(other)),
            remedy => remedy == other,
        }
    }

    /// This remedy, after something else was done; an empty text changes nothing.
    #[must_use]
    pub fn after(self, first: &str) -> Self {
        if first.is_empty() {
            return self;
        }
        Self::Advice(format!("{first}; then: {self}"))
    }

    /// Removes the alternatives that need `--skip`.
    pub fn forget_skipping(&mut self) {
        if let Self::AnyOf(remedies) = self {
            remedies.retain(|remedy| !matches!(remedy, Self::LeaveOut(_) | Self::Skip(_)));
        }
    }

    /// This remedy, or else another one.
    #[must_use]
    pub fn or(self, other: impl Into<Self>) -> Self {
        match (self, other.into()) {
            (remedy, Self::Nothing) => remedy,
            (Self::AnyOf(mut remedies), other) => {
                remedies.push(other);
                Self::AnyOf(remedies)
            },
            (remedy, other) => Self::AnyOf(vec![remedy, other]),
        }
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Advice(text) => f.write_str(text),
            Self::AnyOf(remedies) => {
                for (index, remedy) in remedies.iter().enumerate() {
                    write!(f, "{}{remedy}", if index == 0 { "" } else { "; or " })?;
                }
                Ok(())
            },
            Self::BringCa => f.write_str(
                "bring the CA's renewed certificate; where its key is: rescue-kit ca export --out DIR; \
                 here: rescue-kit run --ca-from DIR",
            ),
            Self::RestrictMode(bits, path) => write!(f, "chmod {} {}", without(*bits), quoted_path(path)),
            Self::LeaveOut(ids) => write!(f, "leave out what it signs: {}", skip_flags(ids)),
            Self::MintToken => f.write_str(
                "name another kubeconfig: --with KUBECONFIG; without one: \
                 --mint-token --service-account NAMESPACE/NAME",
            ),
            Self::Nothing => Ok(()),
            Self::RenewCa => f.write_str(
                "renew it with its own key, unless that key has leaked: rescue-kit run --ca renew",
            ),
            Self::RequestCertificates => f.write_str(
                "rescue-kit csr generate --out DIR; where the CA's key is, such as on a control plane: \
                 rescue-kit csr sign DIR --profile LAYOUT --node NAME --sha256 DIGEST --ca-cert ca.crt --ca-key ca.key; back here: rescue-kit csr install DIR",
            ),
            Self::Restart => f.write_str("restart the affected components in order: rescue-kit run"),
            Self::Resume(run) => write!(f, "rescue-kit resume {run}"),
            Self::ResumeOrRollBack(run) => {
                write!(f, "rescue-kit resume {run}, or: rescue-kit rollback {run}")
            },
            Self::RollBackOver(run) => write!(
                f,
                "rescue-kit rollback {run} --overwrite, which keeps a copy of what the other program wrote; then: rescue-kit run"
            ),
            Self::Revoke(run) => write!(f, "rescue-kit kubeconfig break-glass --revoke {run}"),
            Self::SetClock => f.write_str("set the clock, or state the true time: --now RFC3339"),
            Self::Skip(id) => write!(f, "leave it out: --skip {id}"),
        }
    }
}

impl From<&str> for Remedy {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<String> for Remedy {
    fn from(text: String) -> Self {
        if text.is_empty() {
            Self::Nothing
        } else {
            Self::Advice(text)
        }
    }
}

impl Serialize for Remedy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The symbolic mode that removes permission bits: `g-r,o-rw`.
fn without(bits: u32) -> String {
    let classes = [("u", 6), ("g", 3), ("o", 0)].into_iter();
    let parts = classes.filter_map(|(class, shift)| {
        let rights = [('r', 4), ('w', 2), ('x', 1)].into_iter();
        let set = rights.filter(|(_, bit)| (bits >> shift) & bit != 0);
        let letters: String = set.map(|(letter, _)| letter).collect();
        (!letters.is_empty()).then(|| format!("{class}-{letters}"))
    });
    parts.collect::<Vec<_>>().join(",")
}

/// `--skip` flags, each short enough for one line: a console breaks longer ones in the middle of a word.
fn skip_flags(ids: &[String]) -> String {
    let mut flags: Vec<String> = Vec::new();
    for id in ids {
        match flags.last_mut() {
            Some(last) if last.len() + 1 + id.len() <= FLAG_WIDTH => {
                last.push_str(&format!(",{id}"));
            },
            _ => flags.push(format!("--skip {id}")),
        }
    }
    flags.join(" ")
}

/// The columns of a line of 80 that are left beside the label of a hint.
const FLAG_WIDTH: usize = 70;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_cannot_add_a_command() {
        let path = PathBuf::from("/etc/x;reboot");
        let change = Remedy::RestrictMode(0o046, path);
        assert_eq!(change.to_string(), "chmod g-r,o-rw '/etc/x;reboot'");
    }
}

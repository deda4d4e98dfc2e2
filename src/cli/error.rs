//! Every error that ends the program: its exit code, whether files were changed, and what the operator can do.
//!
//! No `match` here has a wildcard arm, so that a new error cannot be added without choosing these.

use std::error::Error;
use std::path::Path;

use crate::apply::ApplyError;
use crate::apply::run_dir::RunError;
use crate::cli::exit::Exit;
use crate::diagnose::finding::Finding;
use crate::diagnose::remedy::Remedy;
use crate::host::fs::StoreError;
use crate::node::passwd::AS_USER;
use crate::node::profile::{builtin, nearest};
use crate::ops::ca::CaError;
use crate::ops::copies::CopyError;
use crate::ops::csr::CsrError;
use crate::ops::failure::{AccessError, RescueError, Unnamed};
use crate::ops::kit::KitError;
use crate::ops::target::TargetError;
use crate::pki::name::{Shown as _, quoted, word};
use crate::report::audit::AuditError;

/// A failure as the operator sees it.
#[derive(Clone, Debug)]
pub struct Failure {
    /// What failed: lower case, without full stop.
    pub text: String,
    /// Why, from the outermost cause to the innermost.
    pub causes: Vec<String>,
    pub ending: Ending,
}

/// How the program ends.
#[derive(Clone, Debug)]
pub struct Ending {
    pub exit: Exit,
    /// Whether files differ from what they were.
    pub changed: bool,
    pub remedy: Remedy,
    /// Every reason of a refusal; each has its own remedy.
    pub refusals: Box<[Finding]>,
}

impl Failure {
    /// A failure without cause, which changed nothing.
    pub fn new(exit: Exit, text: impl Into<String>, remedy: impl Into<Remedy>) -> Self {
        Self {
            text: text.into(),
            causes: Vec::new(),
            ending: Ending::unchanged(exit, remedy),
        }
    }

    /// A wrong command line.
    pub fn usage(text: impl Into<String>, remedy: impl Into<Remedy>) -> Self {
        Self::new(Exit::Usage, text, remedy)
    }

    /// A file of this host that cannot be read.
    pub fn unreadable(path: &Path, error: &std::io::Error) -> Self {
        let text = format!("cannot read {}", path.shown());
        Self {
            causes: vec![error.to_string()],
            ..Self::new(Exit::Refused, text, "check the path")
        }
    }
}

impl Ending {
    fn unchanged(exit: Exit, remedy: impl Into<Remedy>) -> Self {
        Self {
            exit,
            changed: false,
            remedy: remedy.into(),
            refusals: Box::default(),
        }
    }

    /// Refused before any change.
    fn refused(remedy: impl Into<Remedy>) -> Self {
        Self::unchanged(Exit::Refused, remedy)
    }

    /// Refused for these reasons.
    fn for_reasons(refusals: &[Finding]) -> Self {
        Self {
            refusals: refusals.into(),
            ..Self::refused(Remedy::Nothing)
        }
    }

    /// Files were changed, and a person has to go on.
    pub(super) fn stuck(remedy: impl Into<Remedy>) -> Self {
        Self {
            changed: true,
            ..Self::unchanged(Exit::Stuck, remedy)
        }
    }
}

/// The hint for an unknown name: the known name that is most like it, else `otherwise`.
pub fn meant<'a>(name: &str, known: impl Iterator<Item = &'a str>, otherwise: &str) -> String {
    let near = nearest(name, known);
    near.map_or_else(
        || otherwise.to_owned(),
        |near| format!("did you mean `{near}`?"),
    )
}

/// An error that can end the program.
trait EndsProgram: Error {
    fn ending(&self) -> Ending;
}

impl<E: EndsProgram> From<E> for Failure {
    fn from(error: E) -> Self {
        let causes = std::iter::successors(error.source(), |&cause| cause.source());
        Self {
            text: error.to_string(),
            causes: causes.map(ToString::to_string).collect(),
            ending: error.ending(),
        }
    }
}

impl EndsProgram for TargetError {
    fn ending(&self) -> Ending {
        match self {
            Self::Store(error) => error.ending(),
            Self::NoLayout(_) => Ending::refused(
                "name the root of the node's disk: --root DIR, or a layout: --profile NAME|FILE; requests are signed \
                 without a node: rescue-kit csr sign FOLDER --profile NAME --ca-cert FILE --ca-key FILE",
            ),
            Self::Profile { .. } => Ending::refused("rescue-kit profile validate FILE"),
            Self::Login { .. } => {
                // Not with kubectl, which would start the programs that the file names.
                Ending::refused("read it: cat -v FILE")
            },
            Self::Tenants {
                is_cluster: true, ..
            } => Ending::refused("name one of them: --tenant NAMESPACE/NAME"),
            Self::Layouts { .. } => Ending::refused("name the one that you mean: --profile LAYOUT"),
            Self::Tenants { .. } => {
                Ending::refused("export the Secrets of one tenant into a directory of its own")
            },
            Self::Mixed { export, .. } | Self::NoNamespace { export, .. } => {
                Ending::refused(format!(
                    "export the tenant's Secrets alone: umask 077 && kubectl {export} >secrets.yaml"
                ))
            },
            Self::UnknownProfile(name) => {
                let hint = meant(name, builtin::names(), "rescue-kit profile list");
                Ending::unchanged(Exit::Usage, hint)
            },
        }
    }
}

/// The hint for a Secret that cannot take a new value.
const SECRET: &str = "create that Secret again, mutable, with its labels and only its own values";

impl EndsProgram for StoreError {
    fn ending(&self) -> Ending {
        Ending::refused(match self {
            Self::Exists { .. } => "name a path that does not exist",
            Self::Locked { .. } => "wait until the other run has ended",
            Self::Open { .. } => {
                "check the path and your permissions; on a node's own disk run as root"
            },
            Self::Refused { .. } => "look at what is there; correct it, or move it away",
            Self::RootOfUser { .. } => {
                return Ending::refused(format!(
                    "run rescue-kit as that user ({AS_USER}), or copy the node's files again, into a directory of root's"
                ));
            },
            Self::Others { .. } => "name a directory that only you or root can change",
            // Not with that kubeconfig: kubectl may find a program to run in it that rescue-kit does not see.
            Self::Cluster { .. } => {
                "let an administrator of the management cluster check the rights of its user: kubectl auth can-i update secrets -n NAMESPACE --as USER"
            },
            Self::FixedSecret { .. } | Self::NoSecret { .. } => SECRET,
            Self::BadPath { .. }
            | Self::BadName { .. }
            | Self::Changed { .. }
            | Self::Attribute { .. }
            | Self::Label { .. }
            | Self::List { .. }
            | Self::Lock { .. }
            | Self::MakeDirectory { .. }
            | Self::Mode { .. }
            | Self::Owner { .. }
            | Self::Read { .. }
            | Self::Remove { .. }
            | Self::Rights { .. }
            | Self::Space { .. }
            | Self::Sync { .. }
            | Self::Times { .. }
            | Self::TooLarge { .. }
            | Self::TooMany { .. }
            | Self::Write { .. } => "nothing was changed; check the disk and your permissions",
        })
    }
}

impl EndsProgram for CaError {
    fn ending(&self) -> Ending {
        Ending::refused(match self {
            Self::Half(_) => {
                return Ending::stuck(
                    "correct the cause, then repeat the command: it writes the others",
                );
            },
            Self::Changed(_) => {
                "compare it with another node's; if it is the same, run the command on a node itself"
            },
            Self::Unreadable(_) => "restore it from a backup, or leave it out: name the others",
            Self::NoRoot(_) => {
                "issue it there, then on every node: rescue-kit ca rotate trust --from DIR"
            },
            Self::NotIssued { .. } => {
                "copy that one file there, with the CAs above it at its end: install -m 644 -D FILE PLACE; then repeat the command, which adds this node's key"
            },
            Self::OtherDigest(_) => {
                "somebody may have changed it on its way: get it again from the issuer"
            },
            Self::Unknown { .. } => {
                "begin again in an empty directory if you did not put them there; else type, for each, what sha256sum says of its original, not of this copy: --sha256 tls/NAME=DIGEST; \
                 if they were made on this machine: --without-digest"
            },
            Self::NoCa(_) | Self::NoKey(_) => "run it on a server",
            Self::NoSoftware(_) => "rescue-kit ca renew, or with other keys: rescue-kit ca rotate",
            Self::Store(error) => return error.ending(),
            Self::Cert { source, .. } if let Some(hint) = source.hint() => hint,
            Self::Cert { .. } | Self::NoAnchor { .. } => "name files with CA certificates in PEM",
            Self::Name(_) | Self::Crypto(_) | Self::Issue(_) => {
                "see templates/ca.json for the format"
            },
        })
    }
}

impl EndsProgram for KitError {
    fn ending(&self) -> Ending {
        match self {
            Self::Store(error) => error.ending(),
            Self::Dynamic => Ending::refused(
                "scripts/build-static; then: target/static/rescue-kit kit build --out DIR",
            ),
            Self::Half { .. } => Ending::stuck(
                "correct the cause, then repeat your `kit build --again` with all its flags",
            ),
            Self::Kit(_) => Ending::refused("replace it: --again"),
            Self::Left { .. } => Ending::stuck("delete the directory and use another stick"),
            Self::NoKit(_) => Ending::unchanged(
                Exit::Attention,
                "name the directory of: rescue-kit kit build",
            ),
            Self::Others(_) => Ending::refused("name a directory of its own: --out DIR"),
            Self::Space { .. } => Ending::refused("free some space, or name another stick"),
            Self::Undone(_) => {
                Ending::unchanged(Exit::RolledBack, "correct the cause, or use another stick")
            },
        }
    }
}

impl EndsProgram for RunError {
    fn ending(&self) -> Ending {
        match self {
            Self::Store(error) => error.ending(),
            Self::Damaged { run, .. } | Self::Plan { run, .. } => Ending::refused(format!(
                "if it blocks another run: rescue-kit runs abandon {run}"
            )),
            Self::OtherNode { .. } => Ending::refused("name that node's disk: --root DIR"),
            Self::Unbegun { .. } | Self::Journal(_) => Ending::refused("rescue-kit runs list"),
        }
    }
}

impl EndsProgram for AuditError {
    fn ending(&self) -> Ending {
        Ending::refused(match self {
            Self::Invalid(_) | Self::Archive(_) => "do not rely on this archive",
            Self::Run(_) | Self::Sign(_) | Self::Store(_) => "rescue-kit runs list",
        })
    }
}

impl EndsProgram for CsrError {
    fn ending(&self) -> Ending {
        let hint = match self {
            Self::Store(error) => return error.ending(),
            Self::Rescue(error) => return error.ending(),
            Self::Refused(refusals) => return Ending::for_reasons(refusals),
            Self::Elsewhere(_) => "leave --state-dir out, or name one below the root",
            Self::Crypto(_) | Self::Issue { .. } | Self::Reread { .. } => {
                "nothing was changed; leave it out: --skip ID"
            },
            Self::Manifest { .. } => "copy the folder again from where it was made",
            Self::NoAnswers(_) => {
                "name the folder that came back from the CA: rescue-kit csr install DIR"
            },
            Self::NoRequests(_) => "name the folder of: rescue-kit csr generate --out DIR",
            Self::OtherNode { .. } => "run it on that node",
            Self::Half { .. } => {
                return Ending::stuck(
                    "correct the cause, then repeat the command: it signs the rest",
                );
            },
            Self::Taken(_) => "name another folder: --out DIR",
        };
        Ending::refused(hint)
    }
}

impl EndsProgram for Unnamed {
    fn ending(&self) -> Ending {
        Ending::refused(match self {
            Self::Directory => "name that directory, too, with a further --only-path",
            Self::Dots(_) => "name only paths that neither contain this link nor pass it",
            Self::Link(_) => {
                "if both may be restored, name the link and its target with --only-path"
            },
        })
    }
}

fn too_large(largest: Option<&Path>) -> Ending {
    Ending::refused(largest.map_or_else(
        || "restore a part at a time: --only-path PATH".to_owned(),
        |path| {
            let path = word(&path.shown());
            format!("move away each certificate with countless names, and `run` makes a new one; the largest is {path}")
        },
    ))
}

impl EndsProgram for RescueError {
    fn ending(&self) -> Ending {
        match self {
            Self::Copy {
                source: CopyError::Readable,
                ..
            } => Ending::refused("encrypt it: --encrypt-to passphrase"),
            Self::Store(error) => error.ending(),
            Self::Run(error) => error.ending(),
            Self::Refused(refusals) => Ending::for_reasons(refusals),
            Self::Audit { run, .. } => Ending::stuck(format!("rescue-kit audit pack {run}")),
            Self::Copy {
                source: CopyError::Space { .. },
                ..
            } => Ending::refused(
                "free some space, or let it leave the node encrypted: --backup-to DIR --encrypt-to KEY",
            ),
            Self::Copy {
                source: CopyError::Changing,
                ..
            } => Ending::refused(
                "rescue without --backup-etcd, and copy the data afterwards: rescue-kit backup create --backup-etcd",
            ),
            Self::Backup(_) | Self::Copy { .. } => {
                Ending::refused("correct the cause, then run again")
            },
            Self::Bug(_) => Ending::unchanged(Exit::Bug, "this is a bug; nothing was changed"),
            Self::Crypto(_) => {
                Ending::refused("nothing was changed; check that /dev/urandom exists")
            },
            Self::Failed { source, .. } => rolled_back(Some(source)),
            Self::Unproved { .. } => rolled_back(None),
            Self::ChangedCopy { run, .. } => Ending::refused(format!(
                "undo the run: rescue-kit rollback {run} --overwrite; or keep the files as they are, and begin again after: rescue-kit runs abandon {run}"
            )),
            Self::Foreign { run, .. } => Ending::refused(format!(
                "to restore them too, and keep copies of what is there now: rescue-kit rollback {run} --overwrite"
            )),
            Self::Interrupted { signal, remedy, .. } => Ending {
                exit: Exit::Signal(*signal),
                ..Ending::stuck((**remedy).clone())
            },
            Self::Unrecovered { remedy, .. }
            | Self::Kept { remedy, .. }
            | Self::Stuck { remedy, .. }
            | Self::Unwell { remedy, .. } => Ending::stuck((**remedy).clone()),
            Self::Lost { run, .. } => Ending::refused(format!(
                "nothing was changed; to renew everything instead: rescue-kit runs abandon {run}, then: rescue-kit run"
            )),
            Self::NoRun(_) => Ending::refused("rescue-kit runs list"),
            Self::Older { run, .. } => Ending::refused(format!(
                "to undo the run before it: rescue-kit rollback {run}"
            )),
            Self::Outage { command, .. } => Ending::refused(format!(
                "keep the new files; to return to the old ones although that stops these components: {command} --despite-expired"
            )),
            Self::OutsideLayout { .. } => {
                Ending::refused("do not restore it; make a new backup: rescue-kit backup create")
            },
            Self::TooLarge { largest } => too_large(largest.as_deref()),
            Self::Unnamed { why, .. } => why.ending(),
            Self::Unapproved { .. } => {
                Ending::refused("have it read and signed by somebody whom --allowed-signers names")
            },
            Self::Unknown { kind, path } => Ending::refused(format!(
                "if you have the digest that was printed when it was made: {} {} --sha256 DIGEST",
                kind.command(),
                quoted(path)
            )),
            Self::KeysForCopy { .. } => Ending::refused(
                "if you know that they are, type its layout and the digest of its backup: --profile LAYOUT --sha256 DIGEST",
            ),
            Self::PlanOfCopy { path } => Ending::refused(format!(
                "type the digest that was printed when it was made: rescue-kit apply {} --sha256 DIGEST",
                quoted(path)
            )),
            Self::Unsigned { kind, .. } => Ending::refused(format!(
                "whoever approves it compares the digest of his own copy with the one that the node printed, then: ssh-keygen -Y sign -n {} -f KEY COPY",
                kind.namespace(),
            )),
            Self::Overtaken { .. } => Ending::unchanged(
                Exit::RolledBack,
                "everything but that file is as it was; find the program that writes it, then run again",
            ),
            Self::Stale(_) => Ending::refused("make a new plan: rescue-kit plan --out FILE"),
            Self::OtherDigest { .. } => Ending::refused(
                "compare what you typed; if that is right, the file is damaged, changed, decrypted or another one: use a copy as it was written",
            ),
            Self::Pruned { .. } => Ending::refused(
                "restore a copy of its backup instead, or one of those that are left: rescue-kit backup list",
            ),
            Self::OtherBackup(_) => Ending::refused("choose another one: rescue-kit backup list"),
            Self::Stopped { signal, .. } => {
                Ending::unchanged(Exit::Signal(*signal), "everything is as it was; run again")
            },
            Self::Access { remedy, .. } | Self::Unfinished { remedy, .. } => {
                Ending::refused((**remedy).clone())
            },
        }
    }
}

fn rolled_back(cause: Option<&ApplyError>) -> Ending {
    let next = match cause {
        Some(ApplyError::Converge(error)) if !error.hint().is_empty() => {
            format!("{}; then run again", error.hint())
        },
        Some(ApplyError::Store(StoreError::FixedSecret { .. } | StoreError::NoSecret { .. })) => {
            format!("{SECRET}, then run again; or renew the others: rescue-kit run --skip ID")
        },
        Some(_) | None => "correct the cause, then run again".to_owned(),
    };
    Ending::unchanged(Exit::RolledBack, format!("everything is as it was; {next}"))
}

impl EndsProgram for AccessError {
    fn ending(&self) -> Ending {
        match self {
            Self::Rescue(error) => error.ending(),
            Self::Refused { remedy, .. } => Ending::refused(remedy.clone()),
            Self::Failed { .. } => Ending::unchanged(
                Exit::RolledBack,
                "correct the cause, or choose another way: rescue-kit kubeconfig break-glass --help",
            ),
            Self::Stuck { run, .. } => Ending::stuck(Remedy::Revoke(run.clone()).or(format!(
                "if that fails, too, with an administrator's kubeconfig: {} --with KUBECONFIG",
                Remedy::Revoke(run.clone())
            ))),
        }
    }
}

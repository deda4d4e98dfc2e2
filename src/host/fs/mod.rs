//! Reads, replaces and locks files below a root, and manages the private directory of a run.
//!
//! Paths are absolute, as on the node itself. The root is `/` or another directory, such as a mounted disk; no link or `..`
//! leads out of it. Reading changes nothing, access times included where permitted.

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

mod attributes;
mod descriptor;
mod destination;
mod directory;
pub mod disk;
pub mod lock;
mod look;
pub mod rights;
pub mod rundir;
mod secrets;
mod stick;
mod swap;
mod together;
mod walk;

pub use attributes::has_new_acl_entry;
pub use destination::{Destination, is_descriptor, medium, open_confined};
pub use disk::Disk;
pub use lock::{Holder, Lock};
pub use look::too_large;
pub use rights::Rights;
pub use rundir::RunDir;
pub use secrets::{Change, Cluster};
pub use swap::Times;
pub use together::{Readers, complete_together, write_together};

use crate::host::kube::KubeError;
use crate::pki::name::{Shown as _, word};
use lock::OptionalHolder;

/// The path from `/`, without resolving links. It stays as it is if it is empty or the working directory is gone; opening it fails then.
pub fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf())
}

/// Why a file operation failed.
///
/// Paths are those on the node, without the root's prefix; for files in a run directory they are paths on this host.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    #[error("user {uid} can change {}, so root changes nothing in it", path.shown())]
    RootOfUser { path: PathBuf, uid: u32 },
    #[error("cannot set the extended attribute {} of {}", word(name), path.shown())]
    Attribute {
        path: PathBuf,
        name: String,
        source: io::Error,
    },
    /// The path is relative, or has no last component.
    #[error("`{}` is not the absolute path of a file or directory", path.shown())]
    BadPath { path: PathBuf },
    /// The name is empty, has too many components, or leads out of the directory.
    #[error("`{}` is not a valid file name in {}", word(name), path.shown())]
    BadName {
        /// The directory that the name belongs to.
        path: PathBuf,
        name: String,
    },
    /// A file no longer has the content that the caller expected.
    #[error("{} has changed since it was read", path.shown())]
    Changed { path: PathBuf },
    #[error("the management cluster did not take or return the Secrets")]
    Cluster { source: Box<KubeError> },
    #[error("cannot set the SELinux label of {}", path.shown())]
    Label { path: PathBuf, source: io::Error },
    #[error("cannot list {}", path.shown())]
    List { path: PathBuf, source: io::Error },
    /// A new file would replace another one.
    #[error("{} exists, and is not replaced", path.shown())]
    Exists { path: PathBuf },
    /// Locking failed, but not because another process holds the lock.
    #[error("cannot lock {}", path.shown())]
    Lock {
        /// The locked directory.
        path: PathBuf,
        source: io::Error,
    },
    /// Another process holds the lock.
    #[error("{} is locked by {}", path.shown(), OptionalHolder(holder.as_ref()))]
    Locked {
        /// The locked directory.
        path: PathBuf,
        /// `None` if the kernel does not tell.
        holder: Option<Holder>,
    },
    #[error("cannot create the directory {}", path.shown())]
    MakeDirectory { path: PathBuf, source: io::Error },
    #[error("cannot set the mode of {} to {mode:o}", path.shown())]
    Mode {
        path: PathBuf,
        mode: u32,
        source: io::Error,
    },
    #[error("{} is in a Secret that is missing, or has lost its label", path.shown())]
    NoSecret { path: PathBuf },
    /// The API server finds the new Secret invalid: it is immutable, or would be too large.
    #[error("the management cluster refuses to change the Secret {name}")]
    FixedSecret {
        name: String,
        source: Box<KubeError>,
    },
    #[error("cannot open the directory {}", path.shown())]
    Open { path: PathBuf, source: io::Error },
    /// Another user could replace what is written there.
    #[error("{} can be changed by user {uid}", path.shown())]
    Others { path: PathBuf, uid: u32 },
    #[error("cannot change the owner of {} to {uid}:{gid}", path.shown())]
    Owner {
        path: PathBuf,
        uid: u32,
        gid: u32,
        source: io::Error,
    },
    #[error("cannot read {}", path.shown())]
    Read { path: PathBuf, source: io::Error },
    /// The path holds something that is never replaced, such as a directory with files.
    #[error("{} {why}", path.shown())]
    Refused {
        path: PathBuf,
        /// A predicate that completes the message, such as `is a directory`.
        why: String,
    },
    #[error("cannot remove {}", path.shown())]
    Remove { path: PathBuf, source: io::Error },
    #[error("cannot take the rights of user {uid}")]
    Rights { uid: u32, source: io::Error },
    #[error("cannot read the free space at {}", path.shown())]
    Space { path: PathBuf, source: io::Error },
    #[error("cannot sync {} to disk", path.shown())]
    Sync { path: PathBuf, source: io::Error },
    #[error("cannot set the times of {}", path.shown())]
    Times { path: PathBuf, source: io::Error },
    /// A file in a run directory is above its size limit.
    #[error("{} is larger than {limit} bytes", path.shown())]
    TooLarge {
        path: PathBuf,
        /// In bytes.
        limit: u64,
    },
    #[error("{} has more than {limit} entries", path.shown())]
    TooMany { path: PathBuf, limit: usize },
    /// Writing or renaming a file failed, or a directory is not writable.
    #[error("cannot write {}", path.shown())]
    Write { path: PathBuf, source: io::Error },
}

/// Maps an errno to a variant of [`StoreError`] that has only a path and a source.
macro_rules! failed {
    ($variant:ident, $path:expr) => {
        |error: rustix::io::Errno| StoreError::$variant {
            path: $path.to_path_buf(),
            source: error.into(),
        }
    };
}
use failed;

/// Repeats a system call that a signal interrupted (EINTR).
fn retry<T>(mut call: impl FnMut() -> Result<T, Errno>) -> Result<T, Errno> {
    loop {
        match call() {
            Err(Errno::INTR) => {},
            other => return other,
        }
    }
}

/// Whether `name` is a single path component.
fn is_plain(name: &str) -> bool {
    !name.is_empty() && name != "." && name != ".." && !name.contains(['/', '\0'])
}

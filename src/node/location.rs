//! Locations of files, and the content and metadata that were read there.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::Zeroizing;

use crate::pki::digest::Digest;

/// The result of reading something. That it could not be read is a value, not an error.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Observed<T> {
    Absent,
    Present(T),
    /// It could not be read; a sentence fragment says why.
    Unknown(String),
}

impl<T> Observed<T> {
    pub fn present(&self) -> Option<&T> {
        match self {
            Self::Present(value) => Some(value),
            Self::Absent | Self::Unknown(_) => None,
        }
    }

    /// Applies `f` to the value, if it is present.
    pub fn map<U>(self, f: impl FnOnce(T) -> U) -> Observed<U> {
        match self {
            Self::Absent => Observed::Absent,
            Self::Present(value) => Observed::Present(f(value)),
            Self::Unknown(why) => Observed::Unknown(why),
        }
    }
}

/// The location of a file or link that is replaced atomically. The path is absolute, as on the node itself, without the root's
/// prefix.
///
/// Serialised as the path; [`Place::Entry`] has the prefix `entry:`.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Place {
    /// The path itself: a symbolic link is replaced, not followed.
    Entry(PathBuf),
    /// The file at a path: links are followed, and their target is replaced.
    File(PathBuf),
}

impl Place {
    pub fn path(&self) -> &Path {
        match self {
            Self::Entry(path) | Self::File(path) => path,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path().to_string_lossy().fmt(f)
    }
}

impl Serialize for Place {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let prefix = if matches!(self, Self::Entry(_)) {
            "entry:"
        } else {
            ""
        };
        serializer.serialize_str(&format!("{prefix}{}", self.path().to_string_lossy()))
    }
}

impl<'de> Deserialize<'de> for Place {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Ok(match text.strip_prefix("entry:") {
            Some(path) => Self::Entry(path.into()),
            None => Self::File(text.into()),
        })
    }
}

/// A timestamp of a file, as `stat` returns it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct FileTime {
    /// Since the Unix epoch; may be negative.
    pub seconds: i64,
    /// 0 to `999_999_999`.
    pub nanos: u32,
}

/// The metadata of a file.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Meta {
    /// Permission bits, at most `0o7777`.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// The `security.selinux` attribute, if the file has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// The other extended attributes, POSIX ACLs among them, with their values in Base64.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
    /// Last access. Only for restoring the file; never compared.
    pub atime: FileTime,
    pub mtime: FileTime,
}

/// The content digest and metadata of a file, link or empty directory.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Version {
    /// The digest of the content; for a symbolic link, of its target's path.
    pub sha256: Digest,
    pub size: u64,
    /// The target's path, if this is a symbolic link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<PathBuf>,
    /// Whether this is an empty directory. The container runtime creates one where a pod mounts a file that does not exist.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub directory: bool,
    pub meta: Meta,
}

impl Version {
    /// Whether both have the same type and content; ignores metadata.
    pub fn same_content(&self, other: &Self) -> bool {
        self.sha256 == other.sha256 && self.link == other.link && self.directory == other.directory
    }

    /// Whether both are the same but for the access time, which every reader can change.
    pub fn same(&self, other: &Self) -> bool {
        let without_atime = |version: &Self| Meta {
            atime: version.meta.mtime,
            ..version.meta.clone()
        };
        self.same_content(other) && without_atime(self) == without_atime(other)
    }

    /// Whether this is an empty file or directory. Its mode then says nothing about the file that belongs there.
    pub fn is_blank(&self) -> bool {
        self.size == 0 && self.link.is_none()
    }
}

/// The content of a file, link or empty directory. Wiped from memory on drop, because it may be a private key.
#[derive(Clone, Eq, PartialEq)]
pub enum Blob {
    File(Zeroizing<Vec<u8>>),
    /// A symbolic link to this path.
    Link(PathBuf),
    EmptyDirectory,
}

impl Blob {
    /// The digest that a [`Version`] of this content has.
    pub fn digest(&self) -> Digest {
        match self {
            Self::File(bytes) => Digest::of(bytes),
            Self::Link(target) => Digest::of(target.as_os_str().as_encoded_bytes()),
            Self::EmptyDirectory => Digest::of(b"an empty directory"),
        }
    }
}

/// The type of a directory entry.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Directory,
    File,
    Link,
    /// A FIFO, socket or device.
    Special,
}

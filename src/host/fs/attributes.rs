//! Extended attributes, POSIX ACLs among them: who may read a file is often only there.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustix::fs::{OFlags, XattrFlags};
use rustix::io::Errno;

use super::descriptor::open_noatime;
use super::rights::is_trusted;
use super::{StoreError, retry};

/// Attributes that belong to one inode or one content. The security label is set on its own.
const NOT_COPIED: [&str; 5] = [
    "security.selinux",
    "security.ima",
    "security.evm",
    "security.capability",
    "trusted.overlay.",
];

/// The most bytes in all attributes of a file. Some file systems let a user store hundreds of megabytes there.
const MOST_BYTES: usize = 128 << 10;

/// The most bytes in the attributes of another account's file with which more than [`ALWAYS_KEPT`] are kept. The
/// smallest block of ext4 may take more in one order only, or not twice, as a new directory inherits a default ACL. The account could so
/// make every restore and rollback fail. Its ACL may not be larger either, because the journal repeats it for each step.
const MOST_OF_ACCOUNT: usize = 480;

const ACL: &str = "system.posix_acl_access";
const NFS_ACL: &str = "system.nfs4_acl";

/// Who may use a file, and what only root can set.
const ALWAYS_KEPT: [&str; 4] = [ACL, NFS_ACL, "security.", "trusted."];

/// What ext4 needs for an attribute besides its name and value, at most.
const OVERHEAD: usize = 24;

/// An attribute that could not be set or removed.
pub(super) struct AttributeError {
    pub(super) name: String,
    pub(super) source: Errno,
}

impl AttributeError {
    pub(super) fn of(self, path: PathBuf) -> StoreError {
        StoreError::Attribute {
            path,
            name: self.name,
            source: self.source.into(),
        }
    }
}

/// The attributes of an open file that a replacement keeps, with their values in Base64.
pub(super) fn read(file: BorrowedFd<'_>) -> Result<BTreeMap<String, String>, Errno> {
    read_with(file, "")
}

/// Those whose names have this prefix.
pub(super) fn read_with(
    file: BorrowedFd<'_>,
    prefix: &str,
) -> Result<BTreeMap<String, String>, Errno> {
    let (mut found, size) = all(file, prefix)?;
    if size > MOST_OF_ACCOUNT && !is_trusted(rustix::fs::fstat(file)?.st_uid) {
        found.retain(|name, _| ALWAYS_KEPT.iter().any(|kept| name.starts_with(kept)));
        if found
            .get(ACL)
            .is_some_and(|text| base64::decoded_len_estimate(text.len()) > MOST_OF_ACCOUNT)
        {
            return Err(Errno::TOOBIG);
        }
    }
    Ok(found)
}

/// The same whoever owns the file, with the room that they need.
fn all(file: BorrowedFd<'_>, prefix: &str) -> Result<(BTreeMap<String, String>, usize), Errno> {
    let (mut found, mut room, mut size) = (BTreeMap::new(), MOST_BYTES, 0);
    for name in names(file)?
        .into_iter()
        .filter(|name| name.starts_with(prefix))
    {
        match value(|buffer| rustix::fs::fgetxattr(file, name.as_str(), buffer)) {
            Ok(value) => {
                room = room.checked_sub(value.len()).ok_or(Errno::TOOBIG)?;
                // In the journal, control characters are escaped.
                size += OVERHEAD + name.escape_default().count() + value.len();
                found.insert(name, BASE64.encode(value));
            },
            // Removed since it was listed.
            Err(Errno::NODATA) => {},
            Err(error) => return Err(error),
        }
    }
    Ok((found, size))
}

/// Gives a file exactly the wanted attributes. A new file may have inherited others from its directory.
pub(super) fn set(file: &OwnedFd, wanted: &BTreeMap<String, String>) -> Result<(), AttributeError> {
    let failed = |name: &str| {
        let name = name.to_owned();
        move |source| AttributeError { name, source }
    };
    let (present, _) = all(file.as_fd(), "").map_err(failed("*"))?;
    for name in present.keys().filter(|name| !wanted.contains_key(*name)) {
        retry(|| rustix::fs::fremovexattr(file, name.as_str())).map_err(failed(name))?;
    }
    for (name, text) in wanted.iter().filter(|(name, _)| is_copied(name)) {
        if present.get(name) == Some(text) {
            continue;
        }
        let value = BASE64.decode(text).map_err(|_| Errno::INVAL);
        value
            .and_then(|value| {
                retry(|| rustix::fs::fsetxattr(file, name.as_str(), &value, XattrFlags::empty()))
            })
            .map_err(failed(name))?;
    }
    Ok(())
}

/// Somebody whom an ACL lets write.
pub(super) enum Writer {
    User(u32),
    Group(u32),
}

/// The entries of an ACL. The format is that of `linux/posix_acl_xattr.h`: a version, then eight bytes an entry.
fn acl_entries(acl: &[u8]) -> &[[u8; 8]] {
    acl.get(4..).unwrap_or_default().as_chunks().0
}

/// Whether the ACL among a file's attributes has an entry for a user or group that the ACL among its `former` ones lacks.
pub fn has_new_acl_entry(
    now: &BTreeMap<String, String>,
    former: &BTreeMap<String, String>,
) -> bool {
    let [now, former] = [now, former].map(|attributes| {
        let acl = attributes.get(ACL).and_then(|acl| BASE64.decode(acl).ok());
        acl.unwrap_or_default()
    });
    // A named user, the owning group, a named group. The mode has the others.
    let mut named = acl_entries(&now)
        .iter()
        .filter(|entry| matches!(entry, [2 | 4 | 8, ..]));
    named.any(|entry| !acl_entries(&former).contains(entry))
}

/// The first user or group besides the owner and the owning group whom the ACL of a handle lets write; `acl(5)`.
pub(super) fn acl_writer(file: BorrowedFd<'_>) -> Option<Writer> {
    // A handle that was opened with O_PATH gives no attributes itself.
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let acl = value(|buffer| rustix::fs::getxattr(&path, ACL, buffer)).ok()?;
    acl_entries(&acl).iter().find_map(|entry| match *entry {
        // Root may write anyway, and must not hide who else may.
        [.., 0, 0, 0, 0] => None,
        [2, 0, may, _, a, b, c, d] if may & 2 != 0 => {
            Some(Writer::User(u32::from_le_bytes([a, b, c, d])))
        },
        [8, 0, may, _, a, b, c, d] if may & 2 != 0 => {
            Some(Writer::Group(u32::from_le_bytes([a, b, c, d])))
        },
        _ => None,
    })
}

/// Whether more than the mode may say who can use the directory of a handle.
pub(super) fn has_acl(directory: BorrowedFd<'_>) -> bool {
    let open = open_noatime(directory, ".".as_ref(), OFlags::DIRECTORY);
    let listed = open.and_then(|open| names(open.as_fd()));
    !listed.is_ok_and(|names| names.iter().all(|name| name != ACL && name != NFS_ACL))
}

fn names(file: BorrowedFd<'_>) -> Result<Vec<String>, Errno> {
    let list = match value(|buffer| rustix::fs::flistxattr(file, buffer)) {
        Ok(list) => list,
        // The file system has no attributes.
        Err(Errno::NOTSUP | Errno::NOSYS) => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let names = list
        .split(|byte| *byte == 0)
        .filter(|name| !name.is_empty());
    let names = names.filter_map(|name| String::from_utf8(name.to_vec()).ok());
    Ok(names.filter(|name| is_copied(name)).collect())
}

fn is_copied(name: &str) -> bool {
    !NOT_COPIED.iter().any(|prefix| name.starts_with(prefix))
}

/// Repeats the call with a larger buffer until the value fits.
fn value(call: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Vec<u8>, Errno> {
    let mut value = vec![0; 256];
    loop {
        match call(&mut value) {
            // The kernel also says this about a name that is too long.
            Err(Errno::RANGE) if value.len() < MOST_BYTES => value.resize(value.len() * 2, 0),
            read => {
                value.truncate(read?);
                return Ok(value);
            },
        }
    }
}

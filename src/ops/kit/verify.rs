//! Checks the files and the signature of a kit, offline.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;

use serde::Serialize;

use crate::host::fs::{RunDir, StoreError};
use crate::ops::kit::list::List;
use crate::ops::kit::{BINARY, File, KitError, SUMS, UNFINISHED};
use crate::pki::digest::Digest;
use crate::pki::file_signature;

/// How many bytes are read of all files of a kit: a forged list can name thousands of huge files.
pub(super) const LIMIT: u64 = 512 << 20;

#[derive(Clone, Debug, Serialize)]
pub struct Verified {
    /// Whether all files are unchanged and, if a signer was named, the signer is the expected one.
    pub intact: bool,
    /// Whether the kit was written completely.
    pub finished: bool,
    /// The number of files in the list.
    pub files: usize,
    pub faults: Vec<Fault>,
    /// Files that are not in the list; directories end in `/`.
    pub extra: Vec<String>,
    /// The fingerprint of the signing key, if the signature is valid.
    pub signer: Option<String>,
    /// Whether `signer` is the expected one; `None` if no signer was named.
    pub expected: Option<bool>,
    /// Whether the running program is the kit's binary.
    pub running: Option<bool>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Fault {
    pub name: String,
    /// The defect, as a predicate.
    pub what: String,
}

/// A kit whose files were compared with its list.
pub struct Compared {
    dir: RunDir,
    list: List,
    faults: Vec<Fault>,
}

/// Reads all files of the kit in a directory. An error means that there is no kit or the directory cannot be read.
pub fn compare(directory: &Path) -> Result<Compared, KitError> {
    let dir = RunDir::on_host(directory)?;
    let list = List::of(&dir)?.ok_or_else(|| KitError::NoKit(directory.to_path_buf()))?;
    let mut left = LIMIT;
    let faults = list
        .lines
        .iter()
        .filter_map(|line| fault(&dir, line.as_ref(), &mut left))
        .collect();
    Ok(Compared { dir, list, faults })
}

/// Finds all defects of a kit. `signer` is the expected public key, `running` the digest of the running program, `own` the files that
/// it would write.
pub fn verify(
    kit: Compared,
    signer: Option<&[u8]>,
    running: Option<Digest>,
    own: &[File],
) -> Result<Verified, KitError> {
    let Compared {
        dir,
        list,
        mut faults,
    } = kit;
    let listed: Vec<&(Digest, String)> = list.lines.iter().flatten().collect();
    let binary = listed.iter().find(|(_, name)| name == BINARY);
    let is_changed = faults.iter().any(|fault| fault.name == BINARY);
    let mut verified = Verified {
        intact: false,
        finished: list.finished,
        files: listed.len(),
        faults: Vec::new(),
        extra: extra(&dir, &list)?,
        signer: None,
        expected: None,
        running: running.and_then(|running| Some(binary?.0 == running)),
    };
    faults.extend(
        verified
            .extra
            .iter()
            .filter_map(|name| added(&dir.path(), name)),
    );
    faults.extend(signed(&dir, &list, signer, &mut verified));
    // Whoever changes a file can also write a new list. The same program writes the same files, and a signature vouches for others.
    if verified.running == Some(true) {
        faults.extend(own.iter().filter_map(|file| changed(file, &listed)));
        if verified.expected != Some(true) {
            faults.extend(listed.iter().filter_map(|(_, name)| foreign(name, own)));
        }
    } else if verified.expected != Some(true) {
        faults.push(Fault {
            name: BINARY.to_owned(),
            what:
                "is not the running program, and no expected signer vouches for it: --signer FILE"
                    .to_owned(),
        });
    }
    verified.running = verified.running.map(|is_listed| is_listed && !is_changed);
    verified.intact = list.finished && faults.is_empty() && verified.expected != Some(false);
    verified.faults = faults;
    Ok(verified)
}

/// Returns the defect of the file in one line of the list. `left` is how many bytes may still be read.
pub(super) fn fault(
    dir: &RunDir,
    line: Option<&(Digest, String)>,
    left: &mut u64,
) -> Option<Fault> {
    let of = |name: &str, what: String| {
        Some(Fault {
            name: name.to_owned(),
            what,
        })
    };
    let Some((digest, name)) = line else {
        return of(SUMS, "has a line that is not a checksum".to_owned());
    };
    let read = dir.open(name).map(|file| {
        file.map(|file| {
            let size = file.metadata().map_or(0, |meta| meta.len());
            let fits = size <= *left;
            *left -= if fits { size } else { 0 };
            (fits.then(|| Digest::read(&mut file.take(size)).ok()), size)
        })
    });
    match read {
        Ok(Some((Some(Some(is)), _))) if is == *digest => None,
        Ok(Some((None, size))) => {
            let why =
                format!("was not read: with its {size} bytes, the files are too large for a kit");
            of(name, why)
        },
        Ok(Some((_, size))) => {
            let why = format!("does not match its checksum; it has {size} bytes");
            of(name, why)
        },
        Ok(None) => of(name, "is missing".to_owned()),
        Err(StoreError::BadName { .. }) => of(name, "is not a valid name in a kit".to_owned()),
        Err(error) => {
            let why = std::error::Error::source(&error)
                .map_or_else(|| error.to_string(), ToString::to_string);
            of(name, format!("cannot be read: {why}"))
        },
    }
}

/// Returns the defect of a listed file that differs from the one that the running program would write.
fn changed(own: &File, listed: &[&(Digest, String)]) -> Option<Fault> {
    let mut named = listed.iter().filter(|(_, name)| *name == own.name);
    let is_same = |(digest, _): &&(Digest, String)| *digest == own.sha256;
    (!named.next().is_some_and(is_same)).then(|| Fault {
        name: own.name.clone(),
        what: "is not the one that this program writes".to_owned(),
    })
}

/// Returns the defect of a listed file that the running program would not write.
fn foreign(name: &str, own: &[File]) -> Option<Fault> {
    let is_own = name == BINARY || own.iter().any(|file| file.name == name);
    (!is_own).then(|| Fault {
        name: name.to_owned(),
        what: "is not written by this program".to_owned(),
    })
}

/// Returns the defect of an additional file that could do harm: a shell writes through links, and the kit's directories are copied whole.
fn added(directory: &Path, name: &str) -> Option<Fault> {
    let what = match name.split_once('/') {
        _ if directory.join(name).is_symlink() => "is a link",
        None if name.eq_ignore_ascii_case("ansible.cfg") => {
            "was added, and can make Ansible run any program"
        },
        // git also takes a directory with `HEAD` for a repository.
        _ if [".git", ".hg", "head"]
            .contains(&name.trim_end_matches('/').to_ascii_lowercase().as_str()) =>
        {
            "was added, and can make git or hg, and prompts of shells, run any program"
        },
        // macOS leaves hidden files in every directory.
        Some((_, file)) if !matches!(file, "" | ".DS_Store") && !file.starts_with("._") => {
            "was added to a directory of the kit"
        },
        _ => return None,
    };
    Some(Fault {
        name: name.to_owned(),
        what: what.to_owned(),
    })
}

/// What Ansible reads without being told. A damaged directory can hide a name from its list, and FAT has a second name for a file.
const READ_BY_ANSIBLE: [&str; 6] = [
    "ansible/ansible.cfg",
    "ansible.cfg",
    "group_vars",
    "host_vars",
    "ansible/group_vars",
    "ansible/host_vars",
];

/// Returns the files that are not in the list, also from the kit's own directories.
fn extra(dir: &RunDir, list: &List) -> Result<Vec<String>, StoreError> {
    let (listed, is_finished) = (list.names(), list.finished);
    let own: BTreeSet<&str> = listed
        .iter()
        .filter_map(|name| name.split_once('/'))
        .map(|(directory, _)| directory)
        .collect();
    let listed: BTreeSet<&str> = listed.iter().map(String::as_str).collect();
    let known = |name: &str| {
        listed.contains(name)
            || name == SUMS
            || name == UNFINISHED && !is_finished
            || file_signature::FILES.contains(&name)
    };
    let list = |below: &str| {
        let names = dir.list_all(below)?.into_iter();
        Ok::<_, StoreError>(names.map(|name| name.to_string_lossy().into_owned()))
    };
    let mut extra = Vec::new();
    let names: BTreeSet<String> = list("")?.collect();
    for name in &names {
        // FAT finds a directory of the kit by its name in capitals, too.
        let small = name.to_ascii_lowercase();
        let is_renamed = own.contains(small.as_str()) && !names.contains(&small);
        let name = if is_renamed { small } else { name.clone() };
        // Other directories are not opened: only root can open `lost+found`.
        if own.contains(name.as_str()) && dir.inside(&name)?.is_some() {
            let inside = list(&name)?;
            let inside = inside.map(|file| format!("{name}/{file}"));
            extra.extend(inside.filter(|file| !known(file)));
        } else if !known(&name) || !listed.contains(&*name) && dir.path().join(&name).is_symlink() {
            let found = dir.path().join(&name).symlink_metadata();
            let is_directory = found.is_ok_and(|meta| meta.is_dir());
            extra.push(name + if is_directory { "/" } else { "" });
        }
    }
    for name in READ_BY_ANSIBLE {
        let is_listed = extra
            .iter()
            .any(|other| other.trim_end_matches('/').eq_ignore_ascii_case(name));
        if !is_listed && dir.exists(name).unwrap_or(false) {
            extra.push(name.to_owned());
        }
    }
    Ok(extra)
}

/// Stores the signer in `verified` and returns the defect of the signature.
fn signed(
    dir: &RunDir,
    list: &List,
    wanted: Option<&[u8]>,
    verified: &mut Verified,
) -> Option<Fault> {
    let find = |name: &str| Some(dir.read(name).ok()??.to_vec());
    let fault = |what: String| {
        Some(Fault {
            name: SUMS.to_owned(),
            what,
        })
    };
    if file_signature::FILES
        .iter()
        .all(|name| dir.exists(name).is_ok_and(|exists| !exists))
    {
        return wanted.and_then(|_| fault("is not signed".to_owned()));
    }
    let public = match file_signature::check(&list.text, find) {
        Ok(public) => public,
        Err(error) => return fault(format!("has no valid signature: {error}")),
    };
    let fingerprint = file_signature::fingerprint(&public);
    verified.expected =
        wanted.map(
            |wanted| match (file_signature::fingerprint(wanted), &fingerprint) {
                (Ok(wanted), Ok(own)) => wanted == *own,
                _ => false,
            },
        );
    verified.signer = fingerprint.ok();
    None
}

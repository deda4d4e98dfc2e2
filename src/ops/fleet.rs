//! Reads the results of `inspect` from a folder with one file a host.

use std::ffi::OsString;
use std::path::Path;

use crate::diagnose::fleet::{Fleet, Recorded, recorded};
use crate::host::fs::{Disk, RunDir, StoreError};
use crate::host::parallel;
use crate::observe::clients::with_causes;
use crate::pki::utc::Utc;

/// The largest result that is read, in bytes.
const LIMIT: u64 = 8 << 20;

/// The bytes of all results together. Each host gets an equal share, so that none keeps another from being read. That of 5000 hosts is
/// three times the result of a control plane.
const TOTAL: u64 = 256 << 20;

/// Compares the hosts of a folder. A host is named after its file, without `.json`. Ignores hidden files and directories.
pub fn fleet(folder: &Path, now: Utc) -> Result<Fleet, StoreError> {
    let folder = RunDir::on_host(folder)?;
    // Whoever can change the folder may have moved files there that he cannot read.
    let rights = Disk::open(Path::new("/"))?.rights_in(&folder.path())?;
    let names = folder.list_all("")?.into_iter();
    let names: Vec<OsString> = names
        .filter(|name| !name.as_encoded_bytes().starts_with(b"."))
        .collect();
    let limit = LIMIT.min(TOTAL / names.len().max(1) as u64);
    let hosts = parallel::each(&names, 1, |name| {
        let Some(name) = name.to_str() else {
            let why = "the file's name is not UTF-8".to_owned();
            return Ok(Some((name.to_string_lossy().into_owned(), Err(why))));
        };
        if folder.inside(name)?.is_some() {
            return Ok(None);
        }
        let result = match rights.act(|| folder.read_within(name, limit)).flatten() {
            Ok(text) => recorded(&text.unwrap_or_default()),
            Err(error) => Err(with_causes(&error)),
        };
        let host = name.strip_suffix(".json").unwrap_or(name).to_owned();
        Ok::<_, StoreError>(Some((host, result)))
    })?;
    let hosts: Vec<Recorded> = hosts.into_iter().flatten().collect();
    Ok(Fleet::of(&hosts, now))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::fs;
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use super::*;

    #[test]
    fn an_unreadable_file_is_a_host_without_a_result() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &[u8]| folder.path().join(OsStr::from_bytes(name));
        fs::write(at(b"a\xff.json"), "").unwrap();
        symlink("/etc/passwd", at(b"b.json")).unwrap();
        fs::write(at(b"c.json"), "no route to host").unwrap();
        let fleet = fleet(folder.path(), Utc::from_unix(0)).unwrap();
        let names: Vec<&str> = fleet.hosts.iter().map(|host| &*host.name).collect();
        assert_eq!(names, ["a\u{fffd}.json", "b", "c"]);
    }

    #[test]
    fn many_large_results_are_not_read() {
        let folder = tempfile::tempdir().unwrap();
        let at = |host: u32| folder.path().join(format!("{host}.json"));
        fs::write(at(0), format!("was read{}", " ".repeat(3 << 20))).unwrap();
        let why = || {
            fleet(folder.path(), Utc::from_unix(0))
                .unwrap()
                .hosts
                .remove(0)
                .why
                .unwrap()
        };
        assert_eq!(why(), "was read");
        (1..100).for_each(|host| fs::hard_link(at(0), at(host)).unwrap());
        assert!(why().contains("larger than"), "{}", why());
    }

    /// He cannot read it, but he can move it within his directories.
    #[test]
    fn a_file_of_root_in_the_folder_of_a_user_is_not_shown() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join("results");
        fs::create_dir(&folder).unwrap();
        chown(&folder, Some(1000), Some(1000)).unwrap();
        let secret = folder.join("w1.json");
        fs::write(&secret, "secret").unwrap();
        fs::set_permissions(&secret, fs::Permissions::from_mode(0o600)).unwrap();
        let fleet = fleet(&folder, Utc::from_unix(0)).unwrap();
        let seen = serde_json::to_string(&fleet).unwrap();
        assert!(seen.contains("w1") && !seen.contains("secret"), "{seen}");
    }
}

//! Packs the Ansible collection into the archive that `ansible-galaxy collection install` takes.

use std::io;

use flate2::{Compression, GzBuilder};
use serde_json::{Value, json};
use tar::{Builder, EntryType, Header};

use crate::ops::kit::File;
use crate::pki::digest::Digest;

/// Namespace, name, version and authors.
const GALAXY: &str = include_str!("../../../ansible/galaxy.yml");

/// Its name in the kit.
const NAME: &str = "ansible/rescue_kit-node.tar.gz";

/// The time of all files in it.
const YEAR_2000: u64 = 946_684_800;

macro_rules! files {
    ($($name:literal),+ $(,)?) => {
        [$(($name, include_str!(concat!("../../../ansible/", $name)))),+]
    };
}

const FILES: [(&str, &str); 16] = files![
    "CHANGELOG.md",
    "README.md",
    "meta/runtime.yml",
    "playbooks/forget_facts.yml",
    "playbooks/plan.yml",
    "playbooks/report.yml",
    "playbooks/rescue.yml",
    "playbooks/rotate.yml",
    "playbooks/tasks/certify.yml",
    "playbooks/tasks/given_up.yml",
    "playbooks/group_vars/all.yml",
    "playbooks/vars/no_facts.yml",
    "plugins/action/on_node.sh",
    "plugins/action/ours.sh",
    "plugins/action/rescue_kit.py",
    "plugins/modules/rescue_kit.yml",
];

/// `ansible-galaxy` wants the directories, too, each after the one above it.
const DIRECTORIES: [&str; 8] = [
    "meta",
    "playbooks",
    "playbooks/tasks",
    "playbooks/group_vars",
    "playbooks/vars",
    "plugins",
    "plugins/action",
    "plugins/modules",
];

/// The collection as a file of the kit.
pub(super) fn archive() -> File {
    let directories = DIRECTORIES.map(|name| listed(name, None));
    let files = FILES.map(|(name, text)| listed(name, Some(text)));
    let all: Vec<Value> = directories.into_iter().chain(files).collect();
    let list = json!({ "files": all, "format": 1 }).to_string();
    // The texts are part of the binary, so neither step can fail.
    let about: Value = serde_saphyr::from_str(GALAXY).unwrap_or_default();
    let manifest = json!({
        "collection_info": about,
        "file_manifest_file": listed("FILES.json", Some(&list)),
        "format": 1,
    });
    File::new(NAME, pack(&manifest.to_string(), &list).unwrap_or_default())
}

/// What the manifest says about a file, or about a directory, which has no text.
fn listed(name: &str, text: Option<&str>) -> Value {
    json!({
        "name": name,
        "ftype": if text.is_some() { "file" } else { "dir" },
        "chksum_type": text.map(|_| "sha256"),
        "chksum_sha256": text.map(|text| Digest::of(text.as_bytes())),
        "format": 1,
    })
}

fn pack(manifest: &str, list: &str) -> io::Result<Vec<u8>> {
    let gzip = GzBuilder::new().write(Vec::new(), Compression::fast());
    let mut archive = Builder::new(gzip);
    let mut append = |name: &str, text: &str, kind: EntryType, mode: u32| {
        let mut header = Header::new_ustar();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_mtime(YEAR_2000);
        header.set_size(text.len() as u64);
        archive.append_data(&mut header, name, text.as_bytes())
    };
    for name in DIRECTORIES {
        append(name, "", EntryType::Directory, 0o755)?;
    }
    let own = [("MANIFEST.json", manifest), ("FILES.json", list)];
    for (name, text) in own.into_iter().chain(FILES) {
        append(name, text, EntryType::Regular, 0o644)?;
    }
    archive.into_inner()?.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;

    /// The paths of all files below a directory, relative to `top`.
    fn below(directory: &Path, top: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let files = entries.flat_map(|path| {
            if path.is_dir() {
                below(&path, top)
            } else {
                vec![path.strip_prefix(top).unwrap().display().to_string()]
            }
        });
        files.collect()
    }

    #[test]
    fn the_archive_has_every_file_of_the_collection() {
        let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("ansible");
        let there: BTreeSet<String> = below(&top, &top).into_iter().collect();
        let packed = FILES.map(|(name, _)| name.to_owned());
        let expected: BTreeSet<String> = packed
            .into_iter()
            .chain(["galaxy.yml".to_owned()])
            .collect();
        assert_eq!(there, expected);
        let about: Value = serde_saphyr::from_str(GALAXY).unwrap();
        assert_eq!(about["version"], env!("CARGO_PKG_VERSION"));
    }
}

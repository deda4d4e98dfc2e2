//! The files of every kit. They are compiled in, so that the binary can fill a USB drive without a network.

use std::io::Read as _;

use flate2::read::GzDecoder;

use crate::diagnose::runbook;
use crate::node::profile::builtin;
use crate::node::template;
use crate::ops::kit::{File, MANUAL, collection};

/// Returns a file that `build.rs` compressed.
macro_rules! packed {
    ($name:literal) => {
        include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".gz"))
    };
}

/// The manual, also for a browser; the crates in this binary, in the format of `CycloneDX`; the texts of their licences.
const PACKED: [(&str, &[u8]); 4] = [
    (MANUAL, packed!("rescue-kit.md")),
    ("rescue-kit.html", packed!("rescue-kit.html")),
    ("sbom.cdx.json", packed!("sbom.json")),
    ("LICENSES.txt", packed!("licences")),
];

const TEXTS: [(&str, &str); 4] = [
    ("CONTENTS.txt", include_str!("../../../kit/CONTENTS.txt")),
    ("README.txt", include_str!("../../../kit/README.txt")),
    ("LICENSE-MIT", include_str!("../../../LICENSE-MIT")),
    ("ansible/hosts.ini", include_str!("../../../kit/hosts.ini")),
];

/// All files except the binary, shell completions and man pages, unsorted.
pub fn contents() -> Vec<File> {
    let mut files = vec![
        File::new("templates/ca.json", template::CA),
        collection::archive(),
    ];
    files.extend(PACKED.map(|(name, bytes)| File::new(name, unpacked(bytes))));
    files.extend(TEXTS.map(|(name, text)| File::new(name, text)));
    let script = include_str!("../../../kit/scripts/nodes.sh");
    files.push(File::program("scripts/nodes.sh", script));
    let functions = include_str!("../../../ansible/plugins/action/ours.sh");
    files.push(File::program("scripts/ours.sh", functions));
    let profile = |name| {
        Some(File::new(
            format!("profiles/{name}.toml"),
            builtin::text(name)?,
        ))
    };
    files.extend(builtin::names().filter_map(profile));
    let template = |name| {
        Some(File::new(
            format!("templates/{name}.json"),
            template::text(name)?,
        ))
    };
    files.extend(template::names().into_iter().filter_map(template));
    let pages = runbook::texts();
    files.extend(pages.map(|(name, text)| File::new(format!("runbook/{name}.txt"), text)));
    files
}

fn unpacked(bytes: &[u8]) -> String {
    let mut text = String::new();
    // The bytes are part of the binary, so they are intact.
    GzDecoder::new(bytes)
        .read_to_string(&mut text)
        .unwrap_or_default();
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_link_of_the_manual_has_one_target_in_the_page() {
        let page = unpacked(packed!("rescue-kit.html"));
        let links: Vec<&str> = page
            .split("href=\"#")
            .skip(1)
            .map(|rest| rest.split('"').next().unwrap())
            .collect();
        assert!(links.len() > 8, "{links:?}");
        for link in links {
            let anchor = format!("id=\"{link}\"");
            assert_eq!(page.matches(&anchor).count(), 1, "{link}");
        }
        for outside in ["<script", "src=", "href=\"http", "@import", "url("] {
            assert!(!page.contains(outside), "{outside}");
        }
        assert!(page.contains("prefers-color-scheme: dark"));
    }

    #[test]
    fn file_names_are_valid_on_every_file_system() {
        let files = contents();
        let folded: BTreeSet<String> = files.iter().map(|file| file.name.to_lowercase()).collect();
        assert_eq!(folded.len(), files.len());
        for file in files {
            let plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
            let parts: Vec<&str> = file.name.split('/').collect();
            assert!(parts.len() <= 2, "{}", file.name);
            for part in parts {
                assert!(
                    part.chars().all(plain) && !part.ends_with('.'),
                    "{}",
                    file.name
                );
            }
        }
    }
}

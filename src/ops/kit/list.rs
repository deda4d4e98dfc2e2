//! Reads and writes `SHA256SUMS` in the format of `sha256sum`: a digest, two spaces, a name.

use std::collections::BTreeSet;

use crate::host::fs::{RunDir, StoreError};
use crate::ops::kit::{BINARY, File, MANUAL, SUMS, UNFINISHED};
use crate::pki::digest::Digest;

/// The largest list in bytes, with room for ten kits. Each line can become a fault.
const LIMIT: u64 = 256 << 10;

/// The checksum list of a kit.
pub(super) struct List {
    /// One item a line; `None` for a malformed line.
    pub(super) lines: Vec<Option<(Digest, String)>>,
    /// Whether the kit was written completely.
    pub(super) finished: bool,
    pub(super) text: Vec<u8>,
}

impl List {
    /// Reads the list of a directory; `None` if the directory has no kit.
    pub(super) fn of(dir: &RunDir) -> Result<Option<Self>, StoreError> {
        // If both lists exist, the unfinished one is newer.
        for (name, finished) in [(UNFINISHED, false), (SUMS, true)] {
            let text = dir.read_within(name, LIMIT)?;
            let list = text.map(|text| Self::parse(&text, finished));
            if let Some(list) = list.filter(Self::is_kit) {
                return Ok(Some(list));
            }
        }
        Ok(None)
    }

    fn parse(text: &[u8], finished: bool) -> Self {
        let mut known = BTreeSet::new();
        let mut line = |line: &str| {
            let (digest, name) = line.split_once("  ")?;
            // Else a short list could have a large file read again and again.
            let is_new = known.insert(name.to_owned());
            Some((Digest::parse(digest)?, name.to_owned())).filter(|_| is_new)
        };
        Self {
            lines: String::from_utf8_lossy(text)
                .lines()
                .map(&mut line)
                .collect(),
            finished,
            text: text.to_vec(),
        }
    }

    pub(super) fn names(&self) -> Vec<String> {
        let lines = self.lines.iter().flatten();
        lines.map(|(_, name)| name.clone()).collect()
    }

    /// Other tools write `SHA256SUMS` too, so check for the files that only a kit has.
    fn is_kit(&self) -> bool {
        let names = self.names();
        [BINARY, MANUAL]
            .iter()
            .all(|own| names.iter().any(|name| name == own))
    }
}

pub(super) fn text(files: &[File]) -> String {
    let line = |file: &File| file.sha256.line(&file.name);
    files.iter().map(line).collect()
}

/// The directories of these files.
pub(super) fn directories(files: &[File]) -> BTreeSet<&str> {
    let above = files.iter().filter_map(|file| file.name.split_once('/'));
    above.map(|(directory, _)| directory).collect()
}

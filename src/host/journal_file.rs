//! Reads and appends the journal of a run, a file of JSON lines.
//!
//! One JSON value a line, in UTF-8, each ended by `\n`. The caller defines what the values mean and how they are chained. A
//! crash may leave an incomplete last line: it is ignored, and removed before the next line is appended. Any other damage is an
//! error.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

use serde::de::IgnoredAny;

use crate::host::fs::{RunDir, StoreError};
use crate::pki::name::Shown as _;

/// The journal's file name in the run directory.
pub const NAME: &str = "journal.jsonl";

/// The largest journal that is read. It repeats the attributes of each file several times, and another account can enlarge them during a run.
const LIMIT: u64 = 256 << 20;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JournalFileError {
    /// Appending failed. The incomplete line has been removed, or will be by the next append.
    #[error("cannot append to the journal {}", path.shown())]
    Append { path: PathBuf, source: io::Error },
    /// A line other than the last is not JSON.
    #[error("line {line} of the journal {} is damaged", path.shown())]
    Damaged {
        path: PathBuf,
        /// Counted from 1.
        line: usize,
    },
    /// The caller passed something else than a single line of JSON.
    #[error("a record for the journal {} is not one line of JSON; this is a bug", path.shown())]
    NotALine { path: PathBuf },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot sync the journal {} to disk", path.shown())]
    Sync { path: PathBuf, source: io::Error },
}

/// An open journal. Only the first append creates the file or removes an incomplete line.
#[derive(Debug)]
pub struct JournalFile {
    directory: RunDir,
    file: Option<File>,
    /// The length of all complete lines, in bytes.
    whole: u64,
    tail: Tail,
}

/// Whether an incomplete line follows the complete ones.
#[derive(Debug, Eq, PartialEq)]
enum Tail {
    Clean,
    Torn,
}

impl JournalFile {
    /// Opens the journal of a run and returns its complete lines. An absent journal has none.
    pub fn open(directory: &RunDir) -> Result<(Self, Vec<String>), JournalFileError> {
        let bytes = directory.read_within(NAME, LIMIT)?.unwrap_or_default();
        let path = || directory.path().join(NAME);
        let mut lines = Vec::new();
        let mut whole = 0;
        for (i, line) in bytes.split_inclusive(|b| *b == b'\n').enumerate() {
            let is_last = whole + line.len() == bytes.len();
            match complete(line) {
                Some(text) => {
                    lines.push(text.to_owned());
                    whole += line.len();
                },
                None if is_last => break,
                None => {
                    return Err(JournalFileError::Damaged {
                        path: path(),
                        line: i + 1,
                    });
                },
            }
        }
        let tail = if whole == bytes.len() {
            Tail::Clean
        } else {
            Tail::Torn
        };
        let directory = directory.clone();
        Ok((
            Self {
                directory,
                file: None,
                whole: whole as u64,
                tail,
            },
            lines,
        ))
    }

    /// Appends a line, given without its line end. It is durable only after the next [`JournalFile::sync`].
    pub fn append(&mut self, line: &str) -> Result<(), JournalFileError> {
        let text = format!("{line}\n");
        if complete(text.as_bytes()).is_none() || line.contains('\n') {
            return Err(JournalFileError::NotALine { path: self.path() });
        }
        let whole = self.whole;
        let is_torn = self.tail == Tail::Torn;
        let file = self.file()?;
        let written = if is_torn { file.set_len(whole) } else { Ok(()) }
            .and_then(|()| file.write_all(text.as_bytes()));
        match written {
            Ok(()) => {
                self.whole += text.len() as u64;
                self.tail = Tail::Clean;
                Ok(())
            },
            Err(source) => {
                // If this fails too, the next append removes the incomplete line.
                let is_cut = file.set_len(whole).is_ok();
                self.tail = if is_cut { Tail::Clean } else { Tail::Torn };
                Err(JournalFileError::Append {
                    path: self.path(),
                    source,
                })
            },
        }
    }

    /// Syncs all appended lines. After an error, a crash may lose them.
    pub fn sync(&mut self) -> Result<(), JournalFileError> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        file.sync_data().map_err(|source| JournalFileError::Sync {
            path: self.path(),
            source,
        })
    }

    /// The bytes of all whole lines.
    pub fn length(&self) -> u64 {
        self.whole
    }

    /// Removes the lines after the first `length` bytes.
    pub fn cut(&mut self, length: u64) -> Result<(), JournalFileError> {
        if let Some(file) = &self.file {
            file.set_len(length)
                .map_err(|source| JournalFileError::Append {
                    path: self.path(),
                    source,
                })?;
            self.whole = length;
        }
        Ok(())
    }

    /// The path on this host, for messages.
    pub fn path(&self) -> PathBuf {
        self.directory.path().join(NAME)
    }

    fn file(&mut self) -> Result<&mut File, JournalFileError> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.directory.append(NAME)?,
        };
        Ok(self.file.insert(file))
    }
}

/// The text of a line if it has a line end and is one JSON value.
fn complete(line: &[u8]) -> Option<&str> {
    let text = str::from_utf8(line.strip_suffix(b"\n")?).ok()?;
    serde_json::from_str::<IgnoredAny>(text).ok().map(|_| text)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::host::fs::Disk;

    fn run(content: &str) -> (tempfile::TempDir, RunDir) {
        let root = tempfile::tempdir().unwrap();
        let run = Disk::open(root.path())
            .unwrap()
            .run_dir(Path::new("/run"), true)
            .unwrap();
        if !content.is_empty() {
            fs::write(run.path().join(NAME), content).unwrap();
        }
        (root, run)
    }

    fn content(run: &RunDir) -> String {
        fs::read_to_string(run.path().join(NAME)).unwrap()
    }

    #[test]
    fn reads_back_appended_lines() {
        let (_root, run) = run("");
        let (mut journal, lines) = JournalFile::open(&run).unwrap();
        assert!(lines.is_empty() && !run.exists(NAME).unwrap());
        journal.append(r#"{"seq":0}"#).unwrap();
        journal.append(r#"{"seq":1}"#).unwrap();
        journal.sync().unwrap();
        let (mut journal, lines) = JournalFile::open(&run).unwrap();
        assert_eq!(lines, [r#"{"seq":0}"#, r#"{"seq":1}"#]);
        journal.append("2").unwrap();
        assert_eq!(content(&run), "{\"seq\":0}\n{\"seq\":1}\n2\n");
    }

    #[test]
    fn ignores_a_torn_last_line_and_removes_it_before_the_next() {
        for torn in ["{\"se", "{\"seq\":1}", "{\"se\n", "\0\0\0\0", "\n"] {
            let (_root, run) = run(&format!("{{\"seq\":0}}\n{torn}"));
            let (mut journal, lines) = JournalFile::open(&run).unwrap();
            assert_eq!(lines, [r#"{"seq":0}"#], "{torn:?}");
            assert!(content(&run).ends_with(torn), "opening changes nothing");
            journal.append("[]").unwrap();
            assert_eq!(content(&run), "{\"seq\":0}\n[]\n");
        }
    }

    #[test]
    fn names_a_damaged_line() {
        let (_root, run) = run("1\n2 x\n3\n");
        let error = JournalFile::open(&run).unwrap_err();
        assert!(
            matches!(error, JournalFileError::Damaged { line: 2, .. }),
            "{error}"
        );
    }

    #[test]
    fn appends_only_single_lines_of_json() {
        let (_root, run) = run("");
        let (mut journal, _) = JournalFile::open(&run).unwrap();
        for line in ["", "x", "1\n2", "{\n}"] {
            let error = journal.append(line).unwrap_err();
            assert!(
                matches!(error, JournalFileError::NotALine { .. }),
                "{line:?}"
            );
        }
        assert!(!run.exists(NAME).unwrap());
    }
}

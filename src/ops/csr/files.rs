//! The files of a request folder: in a directory such as on a USB stick, or in a text that goes through a pipe.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::host::fs::{RunDir, StoreError};
use crate::pki::name::{json_fault, printable};
use crate::plan::csr_folder::MANIFEST;

pub enum Files {
    Directory(RunDir),
    /// By name.
    Text(RefCell<BTreeMap<String, Vec<u8>>>),
}

/// The largest text of one node, in bytes. JSON can take 200 times as much memory.
pub const OF_ONE: u64 = 1 << 20;

/// The signer prints the manifests of all nodes in one object, and jq reads nothing of it if one is too deep.
const DEEPEST: usize = 32;

/// A request folder as text. Readers ignore other fields.
#[derive(Debug, Deserialize, Serialize)]
pub struct Text {
    pub manifest: Value,
    /// The other files, by name.
    pub files: BTreeMap<String, String>,
}

/// Why a text is no request folder. Its text follows the name of the node, or `stdin`.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub enum TextError {
    /// An interrupted connection looks like this.
    #[error("is empty, so the command before it failed")]
    Empty,
    #[error("is larger than {} MiB", OF_ONE >> 20)]
    Large,
    /// The command before it failed, and printed its error.
    #[error("has an error instead of requests: {0}")]
    Failed(String),
    #[error("is no output of `rescue-kit csr generate --out -` or `rescue-kit csr sign -`: {0}")]
    Other(String),
}

/// The output of a command that failed.
#[derive(Deserialize)]
struct Failed {
    error: Reported,
}

#[derive(Deserialize)]
struct Reported {
    text: String,
    #[serde(default)]
    causes: Vec<String>,
    #[serde(default)]
    refusals: Vec<Refusal>,
}

#[derive(Deserialize)]
struct Refusal {
    text: String,
}

impl Text {
    /// Reads the output of `csr generate` or `csr sign`, as an object or as a string that contains one.
    pub fn parse(value: &Value) -> Result<Self, TextError> {
        let parsed: Value;
        let value = match value {
            Value::Null => return Err(TextError::Empty),
            Value::String(text) if text.trim().is_empty() => return Err(TextError::Empty),
            Value::String(text) if text.len() as u64 > OF_ONE => return Err(TextError::Large),
            Value::String(text) => {
                parsed = serde_json::from_str(text).map_err(|error| other(&error))?;
                &parsed
            },
            value => value,
        };
        if let Ok(Failed { error }) = Failed::deserialize(value) {
            let reasons = error.refusals.into_iter().map(|refusal| refusal.text);
            let texts = [error.text].into_iter().chain(error.causes).chain(reasons);
            // Letters of other scripts could imitate the label of a hint.
            let plain = |text: String| printable(&text.replace(|c: char| !c.is_ascii(), "?"));
            let texts: Vec<String> = texts.map(plain).collect();
            return Err(TextError::Failed(texts.join("; ")));
        }
        let text = Self::deserialize(value).map_err(|error| other(&error))?;
        if depth(&text.manifest) > DEEPEST {
            return Err(TextError::Other(
                "its manifest is nested too deeply".to_owned(),
            ));
        }
        Ok(text)
    }
}

fn depth(value: &Value) -> usize {
    let inside = value.as_array().into_iter().flatten();
    let inside = inside.chain(value.as_object().into_iter().flat_map(|all| all.values()));
    1 + inside.map(depth).max().unwrap_or(0)
}

fn other(error: &serde_json::Error) -> TextError {
    TextError::Other(json_fault(error))
}

impl Files {
    /// Opens an existing directory.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        RunDir::on_host(path).map(Self::Directory)
    }

    pub fn names(&self) -> Result<Vec<String>, StoreError> {
        match self {
            Self::Directory(directory) => directory.list(""),
            Self::Text(files) => Ok(files.borrow().keys().cloned().collect()),
        }
    }

    /// Reads a file of at most `limit` bytes; `None` if it is absent.
    pub fn read(&self, name: &str, limit: u64) -> Result<Option<Vec<u8>>, StoreError> {
        match self {
            Self::Directory(directory) => {
                let bytes = directory.read_within(name, limit)?;
                Ok(bytes.map(|bytes| bytes.to_vec()))
            },
            Self::Text(files) => {
                let bytes = files.borrow().get(name).cloned();
                if bytes
                    .as_ref()
                    .is_some_and(|bytes| bytes.len() as u64 > limit)
                {
                    let path = PathBuf::from(name);
                    return Err(StoreError::TooLarge { path, limit });
                }
                Ok(bytes)
            },
        }
    }

    /// Writes a file. In a directory, a sync of the file system makes it durable.
    pub fn write(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        match self {
            Self::Directory(directory) => directory.write_unsynced(name, bytes),
            Self::Text(files) => {
                files.borrow_mut().insert(name.to_owned(), bytes.to_vec());
                Ok(())
            },
        }
    }

    /// The text; `None` for a directory.
    pub fn into_text(self) -> Option<Text> {
        let Self::Text(files) = self else {
            return None;
        };
        let mut files = files.into_inner();
        let manifest = files.remove(MANIFEST).unwrap_or_default();
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Some(Text {
            manifest: serde_json::from_slice(&manifest).unwrap_or_default(),
            files: files
                .into_iter()
                .map(|(name, bytes)| (name, text(bytes)))
                .collect(),
        })
    }
}

impl From<Text> for Files {
    fn from(text: Text) -> Self {
        let files = text.files.into_iter();
        let mut files: BTreeMap<String, Vec<u8>> = files
            .map(|(name, text)| (name, text.into_bytes()))
            .collect();
        files.insert(MANIFEST.to_owned(), text.manifest.to_string().into_bytes());
        Self::Text(RefCell::new(files))
    }
}

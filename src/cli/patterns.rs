//! Refuses arguments that a pattern of the shell, such as `*.json`, may have taken from a stick. The name of a file there can be a flag, a
//! key, or a sentence that messages would repeat.
//!
//! A prepared file system can list names that lead to no file, and hide them later, so a directory is never listed again to find them.

use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use clap::parser::ValueSource;

use crate::cli::error::Failure;
use crate::host::fs::medium;
use crate::pki::name::{self, word};

const BARE: &str = "begin paths and patterns with ./, or work in another directory";

/// Checks an argument before it is parsed. Journals and JSON hold paths as text.
pub(super) fn refuse_misleading_name(argument: &OsStr) -> Result<(), Failure> {
    let path = Path::new(argument);
    let is_advice = |part: &Path| {
        let above = part.parent();
        is_sentence(part) && above.is_some_and(|above| above.is_dir() && is_foreign(above))
    };
    let (why, hint) = match argument.to_str() {
        None => ("is not UTF-8", "give it another name"),
        Some(flag)
            if flag.len() > 1 && flag.starts_with('-') && path.symlink_metadata().is_ok() =>
        {
            (
                "looks like a flag, but is also a file in this directory",
                BARE,
            )
        },
        Some(_) if path.ancestors().any(is_advice) => (
            "is on a removable disk or a share, and has a name that could be taken for advice",
            "give it a name without blanks",
        ),
        Some(_) => return Ok(()),
    };
    let text = format!("`{}` {why}", word(&argument.to_string_lossy()));
    Err(Failure::usage(text, hint))
}

/// Applies [`refuse_bare`] to each path on the command line.
pub(super) fn refuse_bare_paths(matches: &ArgMatches) -> Result<(), Failure> {
    let ids = matches.ids().map(clap::Id::as_str);
    let typed = ids.filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine));
    let paths = typed.filter_map(|id| matches.try_get_many::<PathBuf>(id).ok()?);
    paths.flatten().try_for_each(|path| refuse_bare(path))?;
    let inner = matches.subcommand();
    inner.map_or(Ok(()), |(_, inner)| refuse_bare_paths(inner))
}

/// In a working directory on a stick, refuses a path that a pattern beginning with `*` can have found. The same pattern can have added
/// any flag, but a command that it prepares needs a true file, too.
pub(super) fn refuse_bare(path: &Path) -> Result<(), Failure> {
    let text = path.to_string_lossy();
    let is_new = || {
        let found = path.symlink_metadata();
        found.is_err_and(|error| error.kind() == ErrorKind::NotFound)
            && !path.ancestors().any(is_sentence)
    };
    if text.starts_with(['.', '/']) || !is_foreign(Path::new(".")) || is_new() {
        return Ok(());
    }
    let text = format!(
        "`{}` is on a removable disk or a share, where a pattern of the shell can turn other names into flags",
        word(&text)
    );
    Err(Failure::usage(text, BARE))
}

/// Refuses a public key that a pattern may have found as the name of a file, also in a copy of a stick. It is an argument of its own then,
/// or has a comment, such as `.pub`.
pub(super) fn refuse_name_as_key(key: &str, arguments: &[OsString]) -> Result<(), Failure> {
    let words = if key.starts_with("ssh-") { 2 } else { 1 };
    let may_be_file = || Path::new(key).symlink_metadata().is_ok() || is_foreign(Path::new("."));
    let is_apart = arguments.iter().any(|argument| argument == key);
    if !is_apart && key.split_whitespace().count() <= words || !may_be_file() {
        return Ok(());
    }
    let text = "the key behind --encrypt-to could be the name of a file in this directory";
    let hint = "type --encrypt-to=KEY without its comment, or work in another directory";
    Err(Failure::usage(text, hint))
}

fn is_foreign(directory: &Path) -> bool {
    !matches!(medium(directory), Ok(None))
}

/// Whether the last name of a path reads like a part of a message.
fn is_sentence(path: &Path) -> bool {
    name::is_sentence(&path.file_name().unwrap_or_default().to_string_lossy())
}

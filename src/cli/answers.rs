//! Reads the answers file: TOML whose keys are the long names of flags. Flags and environment variables override it.

use std::ffi::OsString;
use std::path::PathBuf;

use crate::cli::config;
use crate::cli::error::Failure;
use crate::cli::{context, examples};
use crate::node::profile::nearest;
use crate::pki::name::Shown as _;
use crate::plan::options::is_answer;

/// Returns the command-line definition with the answers as default values.
pub(super) fn apply(words: &[OsString]) -> Result<clap::Command, Failure> {
    let Some(path) = path(words) else {
        return Ok(examples::command());
    };
    let bytes = config::instructions(&path)?;
    let command = defaults(&String::from_utf8_lossy(&bytes)).map_err(|why| {
        Failure::usage(format!("{} {why}", path.shown()), "rescue-kit run --help")
    })?;
    // A healthy tree on the stick that brought the answers would be rescued in the place of the node.
    let roots = command.get_arguments().filter(|arg| arg.get_id() == "root");
    for root in roots
        .flat_map(clap::Arg::get_default_values)
        .filter(|root| *root != "/")
    {
        config::refuse_foreign_place(root.as_ref()).map_err(|failure| {
            let hint = "take `root` out of the answers; if you mean that tree: --root DIR";
            Failure::new(failure.ending.exit, failure.text, hint)
        })?;
    }
    Ok(command)
}

/// Returns the command-line definition with the values of an answers file as defaults. The error follows the file's name.
pub(super) fn defaults(text: &str) -> Result<clap::Command, String> {
    let table: toml::Table =
        toml::from_str(text).map_err(|error| format!("is not TOML: {}", error.message()))?;
    let mut command = examples::command();
    // Defines the flags of all commands.
    command.build();
    let known = flags(&command);
    for (key, value) in table {
        let flag = key.replace('_', "-");
        if !known.contains(&flag) {
            let why = match nearest(&flag, known.iter().map(String::as_str)) {
                Some(near) => format!("has an unknown key `{key}`; did you mean `{near}`?"),
                None => format!("has an unknown key `{key}`"),
            };
            return Err(why);
        }
        let words = values(value).ok_or_else(|| {
            format!("needs a string, an integer, a boolean or a list for `{key}`")
        })?;
        if !is_answer(&flag, &words.concat()) {
            let why = format!(
                "has the key `{key}`, but consent belongs on the command line, like files and all that does not describe a rescue: --{flag}"
            );
            return Err(why);
        }
        command = with_default(command, &flag, &words);
    }
    Ok(command)
}

fn path(words: &[OsString]) -> Option<PathBuf> {
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if word == "--answers" {
            return words.next().map(PathBuf::from);
        }
        if let Some(path) = word
            .to_str()
            .and_then(|word| word.strip_prefix("--answers="))
        {
            return Some(PathBuf::from(path));
        }
    }
    context::variable("ANSWERS").map(PathBuf::from)
}

fn flags(command: &clap::Command) -> Vec<String> {
    let mut names: Vec<String> = command
        .get_arguments()
        .filter_map(|arg| arg.get_long().map(str::to_owned))
        .collect();
    names.extend(command.get_subcommands().flat_map(flags));
    names.sort();
    names.dedup();
    names
}

fn with_default(command: clap::Command, flag: &str, words: &[String]) -> clap::Command {
    let set = |arg: clap::Arg| match arg.get_long() {
        Some(long) if long == flag => arg.default_values(words.to_vec()),
        _ => arg,
    };
    command
        .mut_args(set)
        .mut_subcommands(|sub| with_default(sub, flag, words))
}

fn values(value: toml::Value) -> Option<Vec<String>> {
    match value {
        toml::Value::String(text) => Some(vec![text]),
        toml::Value::Boolean(truth) => Some(vec![truth.to_string()]),
        toml::Value::Integer(number) => Some(vec![number.to_string()]),
        toml::Value::Datetime(at) => Some(vec![at.to_string()]),
        toml::Value::Array(items) => {
            let words: Option<Vec<Vec<String>>> = items.into_iter().map(values).collect();
            Some(words?.concat())
        },
        toml::Value::Float(_) | toml::Value::Table(_) => None,
    }
}

//! Requests and certificates as text, for `-` in place of a folder.

use std::io::{self, Read};
use std::path::Path;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Deserializer, Map, Value, json};

use crate::cli::args::Sign;
use crate::cli::context::Context;
use crate::cli::csr::{line, payload, refusal};
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::terminal::stderr;
use crate::cli::{envelope, report, secret};
use crate::host::clock::Stopwatch;
use crate::ops::csr::files::{Files, OF_ONE, Text};
use crate::ops::csr::sign::Signing;
use crate::ops::csr::signed::{Signed, State};

/// The largest input, in bytes: 256 MiB, room for 50,000 workers.
const OF_MANY: u64 = 256 << 20;

/// The requests of one node that the operator named, or of several by name.
pub(super) struct Input {
    pub(super) texts: Vec<(String, Value)>,
    is_one: bool,
}

pub(super) fn is_stdio(path: &Path) -> bool {
    path == Path::new("-")
}

/// Reads the requests to sign.
pub(super) fn requests(args: &Sign) -> Result<Input, Failure> {
    let mut secrets = args.passphrase_file.iter().chain([&args.ca_key]);
    if secrets.any(|path| secret::takes_stdin(path)) {
        let text = "stdin cannot carry both the requests and a secret";
        return Err(Failure::usage(text, "name a file, or /dev/fd/3"));
    }
    let bytes = read(if args.many { OF_MANY } else { OF_ONE })?;
    if let [node] = args.node.as_slice() {
        let texts = vec![(node.clone(), parsed(&bytes)?)];
        return Ok(Input {
            texts,
            is_one: true,
        });
    }
    parsed::<IgnoredAny>(&bytes)?;
    let Some(texts) = members(&bytes).filter(|_| args.many) else {
        let hint = "for one node: --node NAME; for several: --many, and an object with the text of each node by its name";
        let text = "stdin does not say which nodes the requests must be from";
        return Err(Failure::usage(text, hint));
    };
    Ok(Input {
        texts: texts.into_iter().collect(),
        is_one: false,
    })
}

/// The members of a valid JSON object, each as a string or null, so that one that is too deep or too large stops no other node.
fn members(json: &[u8]) -> Option<Map<String, Value>> {
    fn first(json: &[u8]) -> Option<(&[u8], &[u8])> {
        let mut values = Deserializer::from_slice(json).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let (value, rest) = json.split_at(values.byte_offset());
        // One byte separates it from the next value.
        Some((value.trim_ascii(), rest.trim_ascii_start().get(1..)?))
    }
    let mut rest = json.trim_ascii_start().strip_prefix(b"{")?;
    let mut all = Map::new();
    while let Some((name, behind)) = first(rest) {
        let text;
        (text, rest) = first(behind)?;
        let text = match text.first() {
            Some(b'"' | b'n') => serde_json::from_slice(text).unwrap_or_default(),
            _ => String::from_utf8_lossy(text).into(),
        };
        all.insert(serde_json::from_slice(name).ok()?, text);
    }
    Some(all)
}

/// Reads the certificates of this node.
pub(super) fn certificates() -> Result<Files, Failure> {
    let text = Text::parse(&parsed(&read(OF_ONE)?)?).map_err(|error| {
        Failure::new(
            Exit::Refused,
            format!("stdin {error}"),
            "correct that, and begin with: rescue-kit csr generate",
        )
    })?;
    Ok(text.into())
}

fn read(limit: u64) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = io::stdin().take(limit + 1).read_to_end(&mut bytes);
    read.map_err(|error| Failure::unreadable("-".as_ref(), &error))?;
    if bytes.len() as u64 > limit {
        let text = format!("stdin is larger than {} MiB", limit >> 20);
        let hint =
            "the text of a node has some kilobytes: find out which one is larger, and who made it";
        return Err(Failure::new(Exit::Refused, text, hint));
    }
    Ok(bytes)
}

fn parsed<T: Default + DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    if bytes.trim_ascii().is_empty() {
        return Ok(T::default());
    }
    serde_json::from_slice(bytes).map_err(|error| {
        let text = format!("stdin is not JSON, or incomplete: {error}");
        Failure::new(
            Exit::Refused,
            text,
            "pass on the whole output of the command before",
        )
    })
}

/// Signs the requests and prints the texts with the certificates. A refused node gets the error as its text, so that
/// `csr install` fails there with the reason; the others get their certificates.
pub(super) fn sign(context: &Context, signing: &Signing, input: &Input) -> Result<Exit, Failure> {
    let watch = Stopwatch::start();
    let mut all = Signed::default();
    let mut nodes = Map::new();
    for ((name, _), (signed, text)) in input.texts.iter().zip(signing.sign_texts(&input.texts)?) {
        let text = match (refusal(&signed), text) {
            (None, Some(text)) => json!(text),
            (Some(_), Some(text)) if signed.count(State::Signed) > 0 => json!(text),
            (Some(failure), _) if input.is_one => return Err(failure),
            (failure, _) => failure.as_ref().map_or(Value::Null, envelope::failure),
        };
        nodes.insert(name.clone(), text);
        all.requests.extend(signed.requests);
    }
    all.milliseconds.sign = watch.millis();
    let mut payload = payload(signing.authority, &all);
    if input.is_one {
        if !context.global.quiet {
            stderr(&all.requests.iter().map(line).collect::<String>());
        }
        let text = nodes.into_iter().next().map(|(_, text)| text);
        payload.extend(
            text.and_then(|text| text.as_object().cloned())
                .into_iter()
                .flatten(),
        );
    } else {
        payload.insert("nodes".to_owned(), Value::Object(nodes));
    }
    context.answer("csr", None, all.count(State::Signed) > 0, payload);
    let Some(failure) = refusal(&all) else {
        return Ok(Exit::Done);
    };
    report(&failure, None, false);
    Ok(failure.ending.exit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_members_of_an_object_are_not_parsed() {
        let found = members(br#" { "a" : {"b": "},"} , "c":null,"d":"[]","e":1 } "#).unwrap();
        let all = json!({ "a": r#"{"b": "},"}"#, "c": null, "d": "[]", "e": "1" });
        assert_eq!(Value::Object(found), all);
        assert_eq!(members(b"{ }"), Some(Map::new()));
        assert_eq!(members(b"[]"), None);
    }

    /// Any dependency could switch on the feature `raw_value` of `serde_json`.
    #[test]
    fn no_key_makes_a_string_be_parsed_as_json() {
        let value: Value = parsed(br#"{"$serde_json::private::RawValue": "[]"}"#)
            .ok()
            .unwrap();
        assert!(value.is_object());
    }
}

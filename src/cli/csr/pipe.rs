//! Requests and certificates as text, for `-` in place of a folder.

use std::io::{self, Read};
use std::path::Path;

use indexmap::IndexMap;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::cli::args::Sign;
use crate::cli::context::Context;
use crate::cli::csr::{line, payload, refusal};
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::terminal::stderr;
use crate::cli::{envelope, report};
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
    let secret = args.passphrase_file.iter().chain([&args.ca_key]);
    if secret.into_iter().any(|path| is_stdio(path)) {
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
    if !args.many || !bytes.trim_ascii_start().starts_with(b"{") {
        parsed::<Option<IgnoredAny>>(&bytes)?;
        let hint = "for one node: --node NAME; for several: --many, and an object with the text of each node by its name";
        let text = "stdin does not say which nodes the requests must be from";
        return Err(Failure::usage(text, hint));
    }
    // Each text is parsed alone, so that one that is too deep or too large stops no other node.
    let texts: IndexMap<String, &RawValue> = parsed(&bytes)?;
    let text = |raw: &str| match raw.chars().next() {
        Some('"' | 'n') => serde_json::from_str(raw).unwrap_or_default(),
        _ => Value::from(raw),
    };
    let texts = texts.into_iter().map(|(name, raw)| (name, text(raw.get())));
    Ok(Input {
        texts: texts.collect(),
        is_one: false,
    })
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
    let read = io::stdin().take(limit).read_to_end(&mut bytes);
    read.map_err(|error| Failure::unreadable("-".as_ref(), &error))?;
    Ok(bytes)
}

fn parsed<'a, T: Default + Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Failure> {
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

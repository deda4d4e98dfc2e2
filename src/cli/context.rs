//! The context of a command: global flags, colours, the operator.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::thread::{self, JoinHandle};

use serde::Serialize;
use zeroize::Zeroizing;

use crate::cli::args::{Color, Global, Output, ProgressForm};
use crate::cli::config;
use crate::cli::envelope;
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::signals;
use crate::cli::terminal::progress::Mode;
use crate::cli::terminal::question::Interview;
use crate::cli::terminal::{Colour, Painter, can_ask, print_json};
use crate::host::clock::Stopwatch;
use crate::node::inventory::Inventory;
use crate::ops::run_options::RunMetadata;
use crate::ops::target::Target;
use crate::pki::digest::Digest;
use crate::pki::name::printable;

pub(super) struct Context<'a> {
    pub(super) global: &'a Global,
    pub(super) painter: Painter,
    pub(super) watch: Stopwatch,
    /// The environment asks for text without escape sequences.
    plain: bool,
    pub(super) words: &'a [OsString],
    interview: Interview,
    binary: Binary,
    is_guided: bool,
    approver: OnceCell<String>,
    /// The ids that `csr install` got no certificate for.
    pub(super) waiting: OnceCell<Vec<String>>,
    /// What was read from pipes, which are empty the second time, and from files that were checked.
    pub(super) secrets: RefCell<BTreeMap<PathBuf, Zeroizing<Vec<u8>>>>,
}

/// The digest of the running binary, computed in a thread because the binary has several megabytes.
struct Binary {
    thread: RefCell<Option<std::io::Result<JoinHandle<Option<Digest>>>>>,
    digest: OnceCell<Option<Digest>>,
}

impl<'a> Context<'a> {
    /// `digest`: start to compute the digest of the binary.
    pub(super) fn new(global: &'a Global, words: &'a [OsString], digest: bool) -> Self {
        let digest = digest || global.output == Output::Json;
        let thread = digest.then(|| thread::Builder::new().spawn(config::binary_digest));
        let thread = RefCell::new(thread);
        let colour = match global.color {
            Color::Always => Colour::Always,
            Color::Auto => Colour::Auto,
            Color::Never => Colour::Never,
        };
        let no_colour = environment("NO_COLOR").is_some_and(|value| !value.is_empty());
        let plain = no_colour || environment("TERM").is_some_and(|value| value == "dumb");
        Self {
            global,
            painter: Painter::new(colour, plain),
            watch: Stopwatch::start(),
            plain,
            words,
            interview: Interview {
                stop: signals::received,
            },
            binary: Binary {
                thread,
                digest: OnceCell::new(),
            },
            is_guided: false,
            approver: OnceCell::new(),
            waiting: OnceCell::new(),
            secrets: RefCell::default(),
        }
    }

    /// Shows each step of a run, for the operator of a guided rescue.
    pub(super) fn guided(self) -> Self {
        Self {
            is_guided: true,
            ..self
        }
    }

    /// Prepends the name of this program to the words of a command line.
    pub(super) fn typed(&self, words: &[String]) -> Vec<OsString> {
        let program = self.words.first().cloned().unwrap_or_default();
        let words = words.iter().map(OsString::from);
        std::iter::once(program).chain(words).collect()
    }

    pub(super) fn json(&self) -> bool {
        self.global.output == Output::Json
    }

    /// Prints the JSON object of a successful command.
    pub(super) fn answer(
        &self,
        name: &str,
        inventory: Option<&Inventory>,
        changed: bool,
        payload: impl Serialize,
    ) {
        #[derive(Serialize)]
        struct Fields<'a, P> {
            #[serde(skip_serializing_if = "Option::is_none")]
            waiting: Option<&'a Vec<String>>,
            #[serde(flatten)]
            payload: P,
        }
        let waiting = self.waiting.get();
        let fields = Fields { waiting, payload };
        print_json(&envelope::wrap(
            name,
            self.binary(),
            inventory,
            changed,
            fields,
        ));
    }

    /// Opens the target. Only root may open the running node.
    pub(super) fn target(&self) -> Result<Target, Failure> {
        Self::permitted(Target::open(&config::choice(self.global)?)?)
    }

    pub(super) fn target_for_runs(&self) -> Result<Target, Failure> {
        Self::permitted(Target::for_runs(&config::choice(self.global)?)?)
    }

    fn permitted(target: Target) -> Result<Target, Failure> {
        if target.disk.is_live() && !rustix::process::geteuid().is_root() {
            let text = "only root can read and replace this node's keys";
            let hint = "run as root, or name a copy: --root DIR";
            return Err(Failure::new(Exit::Refused, text, hint));
        }
        Ok(target)
    }

    /// Whether a question can be asked.
    pub(super) fn can_ask(&self) -> bool {
        !self.global.no_input && !self.json() && can_ask()
    }

    /// Asks questions until a signal arrives.
    pub(super) fn interview(&self) -> &Interview {
        &self.interview
    }

    /// The digest of the running binary, if [`Context::new`] was told to compute it.
    pub(super) fn binary(&self) -> Option<Digest> {
        *self
            .binary
            .digest
            .get_or_init(|| match self.binary.thread.take()? {
                Ok(thread) => thread.join().ok()?,
                Err(_) => config::binary_digest(),
            })
    }

    /// Notes for the journal who signed the plan or backup.
    pub(super) fn approved_by(&self, who: Option<String>) {
        if let Some(who) = who {
            self.approver.get_or_init(|| who);
        }
    }

    pub(super) fn run_metadata(&self) -> RunMetadata {
        let words = self
            .words
            .iter()
            .map(|word| printable(&word.to_string_lossy()));
        RunMetadata {
            operator: self.operator(),
            approved_by: self.approver.get().cloned(),
            ticket: self.global.ticket.clone(),
            reason: self.global.reason.clone(),
            command: words.collect(),
            binary: self.binary(),
        }
    }

    /// The user who called sudo, if any.
    pub(super) fn sudo_user() -> Option<String> {
        environment("SUDO_USER").filter(|user| !user.is_empty() && user != "root")
    }

    pub(super) fn progress(&self) -> Mode {
        match self.global.progress {
            Some(ProgressForm::Json) => Mode::Json,
            None if self.global.quiet || self.json() => Mode::Silent,
            None if self.plain => Mode::Lines,
            None if self.is_guided => Mode::Steps,
            None if std::io::stderr().is_terminal() => Mode::Bar,
            None => Mode::Lines,
        }
    }

    /// The name of `--operator`, else of the sudo user, else of the user.
    pub(super) fn operator(&self) -> String {
        let named = self.global.operator.clone();
        let known = || environment("SUDO_USER").or_else(|| environment("USER"));
        named
            .or_else(known)
            .unwrap_or_else(|| format!("uid {}", rustix::process::getuid().as_raw()))
    }
}

/// The value of `RESCUE_KIT_<name>`.
pub(super) fn variable(name: &str) -> Option<String> {
    environment(&format!("{}{name}", config::ENV))
}

/// `SOURCE_DATE_EPOCH`: the time for files of reproducible builds, in seconds since 1970 (reproducible-builds.org).
pub(super) fn source_date() -> Option<String> {
    environment("SOURCE_DATE_EPOCH").filter(|date| !date.is_empty())
}

/// Protects secrets: new files are readable by their owner only, a crash writes no core dump, no debugger attaches.
pub(super) fn harden() {
    use rustix::process::{DumpableBehavior, Resource, Rlimit, set_dumpable_behavior, setrlimit};
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    // Other processes of the same user cannot attach to this one and read keys from its memory.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).unwrap_or_default();
    // A rescue must not fail because this limit cannot be set.
    setrlimit(
        Resource::Core,
        Rlimit {
            current: Some(0),
            maximum: Some(0),
        },
    )
    .unwrap_or_default();
}

#[expect(
    clippy::disallowed_methods,
    reason = "the only place that reads environment variables"
)]
pub(super) fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

//! The questions of the guided rescue, from the operator's name to the last yes.

use std::path::{Path, PathBuf};

use crate::cli::config;
use crate::cli::context;
use crate::cli::error::Failure;
use crate::cli::execution::{self, silence};
use crate::cli::exit::Exit;
use crate::cli::guided::{Ready, Visit};
use crate::cli::terminal::question::Reply;
use crate::cli::terminal::stderr;
use crate::host::fs::RunDir;
use crate::host::removable;
use crate::node::inventory::Inventory;
use crate::pki::digest::Digest;
use crate::pki::name::{Shown as _, printable, quoted};
use crate::plan::Plan;
use crate::plan::diff;
use crate::plan::options::Answers;
use crate::report::guide as screens;
use crate::report::text;
use crate::report::text::{Paint as _, Tone};

#[derive(Clone, Copy, Debug)]
pub(super) enum Question {
    Way,
    Operator,
    Ticket,
    Backup,
    Names,
    Plan,
}

pub(super) const ORDER: [Question; 6] = [
    Question::Way,
    Question::Operator,
    Question::Ticket,
    Question::Backup,
    Question::Names,
    Question::Plan,
];

/// What to do after a question.
pub(super) enum Step {
    /// Inspect the node again.
    Again,
    /// Ask the next question.
    Answered,
    /// Ask the previous question.
    Back,
    /// Exit with this code.
    Ended(Exit),
    /// Quit without any change.
    Quit,
    /// The question does not apply.
    Skipped,
    /// Ask the same question again.
    Stay,
}

impl Step {
    /// What a reply leads to; `keep` takes an answer.
    fn of(reply: Reply<String>, keep: impl FnOnce(String)) -> Self {
        match reply {
            Reply::Given(answer) => {
                keep(answer);
                Self::Answered
            },
            Reply::Back => Self::Back,
            Reply::Quit => Self::Quit,
        }
    }
}

impl Visit<'_> {
    pub(super) fn operator(&self, answers: &mut Answers) -> Result<Step, Failure> {
        stderr("\nThe journal, the audit and the ledger name the operator.\n");
        let asked = self
            .context
            .interview()
            .text("operator", &answers.operator, &|text| {
                if text.is_empty() {
                    return Err("a name is required".to_owned());
                }
                Ok(())
            });
        Ok(Step::of(asked.map_err(silence)?, |name| {
            answers.operator = name;
        }))
    }

    pub(super) fn ticket(&self, answers: &mut Answers) -> Result<Step, Failure> {
        let known = answers.ticket.clone().unwrap_or_default();
        let asked = self
            .context
            .interview()
            .text("ticket of this change", &known, &|_| Ok(()));
        Ok(Step::of(asked.map_err(silence)?, |ticket| {
            answers.ticket = Some(ticket).filter(|ticket| !ticket.is_empty());
        }))
    }

    /// Asks for the directory of a second copy of the backup.
    pub(super) fn backup(&self, answers: &mut Answers) -> Result<Step, Failure> {
        let below = self.target.look.state_dir.strip_prefix("/");
        let here = self
            .target
            .state
            .root()
            .join(below.unwrap_or(&self.target.look.state_dir));
        let free = self
            .target
            .state
            .free_bytes(&self.target.look.state_dir)
            .map_or_else(|_| "unknown".to_owned(), size);
        let text = format!(
            "The backup is written to {} ({free} free) before the first change. Choose a place for a second copy. It has all keys, encrypted with a passphrase of 12 or more characters:",
            here.shown()
        );
        stderr(&format!("\n{}", screens::paragraph(&text)));
        let sticks = removable::sticks();
        // The run would take it from the environment anyway.
        let preset = context::variable("BACKUP_TO");
        let mut items = vec![printable(preset.as_deref().unwrap_or("no second copy"))];
        for stick in &sticks {
            let about = format!(
                "{} ({}, {} free)",
                stick.at.shown(),
                stick.kind,
                size(stick.free)
            );
            items.push(printable(&about));
        }
        items.push("another directory".to_owned());
        let chosen = match self.context.interview().choose(&items).map_err(silence)? {
            Reply::Given(index) => index,
            Reply::Back => return Ok(Step::Back),
            Reply::Quit => return Ok(Step::Quit),
        };
        answers.backup_to = match chosen {
            0 => preset,
            chosen => match sticks.get(chosen - 1) {
                Some(stick) => Some(stick.at.display().to_string()),
                None => match self
                    .context
                    .interview()
                    .text("directory", "", &directory)
                    .map_err(silence)?
                {
                    Reply::Given(path) => Some(path),
                    Reply::Back => return Ok(Step::Stay),
                    Reply::Quit => return Ok(Step::Quit),
                },
            },
        };
        // Wherever it goes: a stick can look like a disk of this machine.
        answers.has_passphrase =
            answers.backup_to.is_some() && context::variable("ENCRYPT_TO").is_none();
        Ok(Step::Answered)
    }

    /// Shows the names in server certificates and asks for more.
    pub(super) fn names(&self, answers: &mut Answers) -> Result<Step, Failure> {
        answers.names = Vec::new();
        let (inventory, plan) = Ready::of(self.context, answers)?.plan(&self.target)?;
        let names = screens::names(&plan, &inventory, &self.context.painter);
        if names.is_empty() {
            return Ok(Step::Skipped);
        }
        let usual = "Add a name only if clients will use a new name or address for these servers.";
        self.show(&format!("\n{names}{}", screens::paragraph(usual)), 1)?;
        let profile = &self.target.profile;
        let question = "names to add ([ID=]IP or DNS, comma-separated)";
        let asked = self.context.interview().text(question, "", &|text| {
            let wanted: Vec<String> = split(text).map(str::to_owned).collect();
            let parsed = config::sans(&wanted, profile);
            parsed.map(|_| ()).map_err(|failure| failure.text)
        });
        Ok(Step::of(asked.map_err(silence)?, |text| {
            answers.names = split(&text).map(str::to_owned).collect();
        }))
    }

    /// Shows the plan and asks for consent; an empty line means no.
    pub(super) fn plan(&self, answers: &Answers) -> Result<Step, Failure> {
        let ready = Ready::of(self.context, answers)?;
        let (inventory, plan) = ready.plan(&self.target)?;
        if plan.is_empty() {
            return Ok(Step::Ended(execution::nothing(
                self.context,
                &self.target,
                &inventory,
                |_| true,
                &[],
            )));
        }
        let paint = &self.context.painter;
        let head = paint.paint(Tone::Heading, "the same without questions:");
        let text = format!(
            "\n{}\n{head}\n{}",
            screens::plan(&plan, &inventory, paint),
            text::command(0, &answers.command())
        );
        let items = [
            "no, change nothing",
            "yes, do it",
            "show every file and every change",
            "save the answers to a file",
        ]
        .map(str::to_owned);
        // Besides the items: a blank line, the question and the prompt.
        let below = items.len() + 3;
        self.show(&text, below)?;
        loop {
            stderr("\nApply this plan?\n");
            match self.context.interview().choose(&items).map_err(silence)? {
                Reply::Given(0) | Reply::Quit => return Ok(Step::Quit),
                Reply::Given(1) => return self.carry_out(&ready, &inventory, plan),
                Reply::Given(2) => self.explain(&inventory, &plan, below)?,
                Reply::Given(_) => self.save(answers)?,
                Reply::Back => return Ok(Step::Back),
            }
        }
    }

    fn explain(&self, inventory: &Inventory, plan: &Plan, below: usize) -> Result<(), Failure> {
        let paint = &self.context.painter;
        let text = text::plan(plan, inventory, paint);
        let differs = text::diff(&diff::planned(inventory, plan), paint);
        self.show(&format!("{text}\n{differs}"), below)
    }

    /// Saves the answers to a new file.
    fn save(&self, answers: &Answers) -> Result<(), Failure> {
        let below = answers
            .backup_to
            .clone()
            .unwrap_or_else(|| "/root".to_owned());
        let proposed = Path::new(&below)
            .join("rescue-kit-answers.toml")
            .display()
            .to_string();
        let asked = self.context.interview().text("file", &proposed, &new_file);
        let Reply::Given(path) = asked.map_err(silence)? else {
            return Ok(());
        };
        let path = PathBuf::from(path);
        let (parent, name) = (
            path.parent(),
            path.file_name().and_then(|name| name.to_str()),
        );
        if let (Some(parent), Some(name)) = (parent, name) {
            let text = answers.to_toml();
            RunDir::on_host(parent)?.write(name, text.as_bytes())?;
            let later = |file: &str| answers.command_with(file);
            // What is on a stick may have been changed when it is used.
            stderr(&if config::refuse_changeable(&path).is_ok() {
                format!(
                    "saved; later: {}\n",
                    later(&quoted(&path.display().to_string()))
                )
            } else {
                let (copy, digest) = (config::copy(&path), Digest::of(text.as_bytes()));
                format!(
                    "saved; write this down:\nsha256  {digest}\non a node: {copy}; compare the copy's sha256sum, then: {}\n",
                    later("COPY")
                )
            });
        }
        Ok(())
    }
}

/// The names in a comma-separated list.
fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
}

pub(super) fn absolute(text: &str) -> Result<&Path, String> {
    let path = Path::new(text);
    if path.is_absolute() {
        return Ok(path);
    }
    Err("the path must be absolute".to_owned())
}

/// Checks that a text names a writable directory.
fn directory(text: &str) -> Result<(), String> {
    let path = absolute(text)?;
    if !path.is_dir() {
        return Err(format!("{text} is not a directory"));
    }
    match removable::free_bytes(path) {
        Some(_) => Ok(()),
        None => Err(format!("{text} cannot be written")),
    }
}

/// Checks that a text names a new file in an existing directory.
fn new_file(text: &str) -> Result<(), String> {
    let path = absolute(text)?;
    let parent = path.parent().filter(|_| path.file_name().is_some());
    let parent = parent.ok_or_else(|| format!("{text} is not a file name"))?;
    if path.symlink_metadata().is_ok() {
        return Err(format!("{text} exists"));
    }
    if parent.is_dir() {
        Ok(())
    } else {
        Err(format!("{} is not a directory", parent.shown()))
    }
}

/// A number of bytes with its unit.
fn size(bytes: u64) -> String {
    let tenths = |unit: u64| format!("{}.{}", bytes / unit, bytes % unit * 10 / unit);
    match bytes {
        b if b >= 1 << 30 => format!("{} GiB", tenths(1 << 30)),
        b if b >= 1 << 20 => format!("{} MiB", tenths(1 << 20)),
        b => format!("{} KiB", b >> 10),
    }
}

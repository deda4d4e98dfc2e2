//! Runs one command line and returns its exit code. All errors are printed here.

mod answers;
mod args;
mod audit;
mod backup;
mod break_glass;
mod ca;
mod config;
mod context;
mod csr;
mod drill;
mod envelope;
mod error;
mod examples;
mod execution;
mod exit;
mod explain;
mod fleet;
mod granted;
mod guided;
mod handover;
mod inspect;
mod kit;
mod kubeconfig;
mod pages;
#[cfg(any(test, fuzzing))]
#[path = "../../fuzz/parsers.rs"]
pub mod parsers;
mod patterns;
mod plan;
mod preview;
mod profile;
#[cfg(test)]
#[path = "../../tests/recorded/mod.rs"]
mod recorded;
mod run;
mod runs;
mod secret;
mod signals;
pub mod terminal;
mod verify;

use clap::FromArgMatches;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::terminal::{can_ask, print_json, stderr, stdout};
use crate::diagnose::remedy::Remedy;
use crate::pki::name::{printable, word};
use crate::report::hint::hint;
use crate::report::text::labelled;

use args::{
    Arguments, Audit, BackupCommand, CaCommand, CaRotate, Command, Csr, Kit, KubeconfigCommand,
    Output, Runs, SaCommand,
};
use context::Context;

/// Runs one command line and returns the exit code.
pub fn main(words: &[std::ffi::OsString]) -> u8 {
    context::harden();
    let parsed = parse(words);
    let json = parsed
        .as_ref()
        .map_or_else(|_| wants_json(words), |a| a.global.output == Output::Json);
    let about_hints = parsed
        .as_ref()
        .ok()
        // Its layout is that of another node.
        .filter(|arguments| !matches!(arguments.command, Some(Command::Csr(Csr::Sign(_)))))
        .and_then(|arguments| execution::about_hints(&arguments.global));
    let outcome = parsed.and_then(|arguments| {
        let exit = dispatch(&arguments, words)?;
        match terminal::lost() {
            None => Ok(exit),
            Some(error) => Err(unwritten(error, &arguments)),
        }
    });
    match outcome {
        Ok(exit) => exit.code(),
        Err(failure) => {
            report(&failure, about_hints.as_deref(), json);
            failure.ending.exit.code()
        },
    }
}

fn parse(words: &[std::ffi::OsString]) -> Result<Arguments, Failure> {
    words
        .iter()
        .skip(1)
        .try_for_each(|word| patterns::refuse_misleading_name(word))?;
    let matches = answers::apply(words)?.try_get_matches_from(words);
    if let Ok(matches) = &matches {
        patterns::refuse_bare_paths(matches)?;
        if let Some(root) = matches.get_one::<std::path::PathBuf>("root") {
            config::links::refuse_leaving(root, matches)?;
        }
    }
    let parsed = matches.and_then(|matches| Arguments::from_arg_matches(&matches));
    let parsed = parsed.map(|mut arguments| {
        if csr::answers_with_text(&arguments) {
            arguments.global.output = Output::Json;
        }
        arguments
    });
    parsed.map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            stdout(&error.render().to_string());
            Failure::new(Exit::Done, "", "")
        },
        _ => misuse(error),
    })
}

/// Shortens clap's message. A pattern of the shell can make any name on a stick an argument, so arguments are shown as one word.
fn misuse(mut error: clap::Error) -> Failure {
    let mut typed = vec![ContextKind::InvalidSubcommand, ContextKind::InvalidValue];
    typed.extend((error.kind() == ErrorKind::UnknownArgument).then_some(ContextKind::InvalidArg));
    for kind in typed {
        if let Some(ContextValue::String(text)) = error.get(kind)
            && word(text) != *text
        {
            error.insert(kind, ContextValue::String(word(text)));
            error.remove(ContextKind::Suggested);
        }
    }
    let text = error.render().to_string();
    // The first paragraph says what is wrong, and names the arguments on lines of their own.
    let (what, rest) = text.split_once("\n\n").unwrap_or((&text, ""));
    let what: Vec<&str> = what.split_whitespace().skip(1).collect();
    let mut rest = rest.lines();
    let tip = rest.find_map(|line| line.trim().strip_prefix("tip: "));
    // The reason why a value is invalid can repeat it.
    let tip = tip.filter(|_| error.kind() != ErrorKind::ValueValidation);
    Failure::usage(what.join(" "), tip.unwrap_or("rescue-kit --help"))
}

fn dispatch(arguments: &Arguments, words: &[std::ffi::OsString]) -> Result<Exit, Failure> {
    // The journal of a run contains the digest of the binary, so commands that write one compute it.
    let context = Context::new(&arguments.global, words, writes_journal(arguments));
    let Some(command) = &arguments.command else {
        if !can_ask() || arguments.global.no_input {
            return Err(Failure::usage("no command was given", "rescue-kit --help"));
        }
        return guided::guided(&context);
    };
    let form = arguments.global.output;
    let is_for_inspect = matches!(form, Output::Html | Output::Prometheus);
    if is_for_inspect && !matches!(command, Command::Inspect { .. }) {
        return Err(Failure::usage(
            "only inspect can print HTML and metrics",
            "--output human or --output json",
        ));
    }
    match command {
        Command::Inspect {
            from: Some(folder), ..
        } => fleet::fleet(&context, folder),
        Command::Inspect {
            renew_before,
            metrics_to,
            ..
        } => inspect::inspect(&context, renew_before.as_deref(), metrics_to.as_deref()),
        Command::Plan {
            from: Some(file), ..
        } => plan::saved(&context, file),
        Command::Plan { policy, out, .. } => plan::plan(&context, policy, out.as_deref()),
        Command::Run { policy, keeping } => run::run(&context, policy, keeping),
        Command::Apply {
            plan,
            approval,
            keeping,
        } => run::apply(&context, plan, approval, keeping),
        Command::Resume {
            run,
            despite_nodes,
            keeping,
        } => run::resume(&context, run.as_deref(), *despite_nodes, keeping),
        Command::Rollback {
            run,
            despite_expired,
            overwrite,
            keeping,
        } => {
            let flags = (*despite_expired, *overwrite);
            run::rollback(&context, run.as_deref(), flags, keeping)
        },
        Command::Runs(command) => runs::runs(&context, command),
        Command::Verify { cold_start } => verify::verify(&context, *cold_start),
        Command::Backup(command) => backup::backup(&context, command),
        Command::Csr(command) => csr::csr(&context, command),
        Command::Audit(command) => audit::audit(&context, command),
        Command::Ca(command) => ca::ca(&context, command),
        Command::Sa(SaCommand::Rotate { phase }) => ca::rotate_sa(&context, phase.as_ref()),
        Command::Kubeconfig(command) => kubeconfig::kubeconfig(&context, command),
        Command::Profile(command) => profile::profile(&context, command),
        Command::Drill(drill) => drill::drill(&context, drill),
        Command::Explain { words } => explain::explain(&context, words),
        Command::Handover(arguments) => handover::handover(&context, arguments),
        Command::Runbook { space } => explain::runbook(&context, space.as_deref()),
        Command::Kit(command) => kit::kit(&context, command),
        Command::Completions { shell } => Ok(kit::completions(&context, *shell)),
    }
}

/// Whether the command may change files of the node, and records that in a journal.
fn writes_journal(arguments: &Arguments) -> bool {
    !matches!(
        arguments.command,
        Some(
            Command::Inspect { .. }
                | Command::Plan { .. }
                | Command::Verify { .. }
                | Command::Runs(_)
                | Command::Audit(_)
                | Command::Profile(_)
                | Command::Explain { .. }
                | Command::Runbook { .. }
                | Command::Completions { .. }
                | Command::Kit(Kit::Build(_))
                | Command::Handover(_)
                | Command::Backup(
                    BackupCommand::Create { .. }
                        | BackupCommand::List
                        | BackupCommand::Verify { .. }
                )
                | Command::Kubeconfig(KubeconfigCommand::List { .. })
                | Command::Ca(
                    CaCommand::Export { .. }
                        | CaCommand::Init(_)
                        | CaCommand::Bundle(_)
                        | CaCommand::Rotate {
                            phase: None | Some(CaRotate::Begin(_))
                        }
                )
                | Command::Csr(Csr::Generate { .. } | Csr::Sign(_))
        )
    )
}

/// Whether the command changes no file anywhere.
fn only_reads(arguments: &Arguments) -> bool {
    let is_reader = matches!(
        arguments.command,
        Some(
            Command::Inspect {
                metrics_to: None,
                ..
            } | Command::Plan { out: None, .. }
                | Command::Verify { .. }
                | Command::Runs(Runs::List)
                | Command::Audit(
                    Audit::Show { .. }
                        | Audit::Verify { .. }
                        | Audit::Report { .. }
                        | Audit::Export { .. }
                )
                | Command::Backup(BackupCommand::List | BackupCommand::Verify { .. })
                | Command::Kubeconfig(KubeconfigCommand::List { .. })
                | Command::Profile(_)
                | Command::Explain { .. }
                | Command::Runbook { .. }
                | Command::Completions { .. }
        )
    );
    is_reader || arguments.global.check
}

/// The command did its work, but its output is incomplete.
fn unwritten(error: &std::io::Error, arguments: &Arguments) -> Failure {
    let text = format!("cannot write the whole output to stdout: {error}");
    if only_reads(arguments) {
        return Failure::new(Exit::Refused, text, "write it to a disk with free space");
    }
    let hint = if writes_journal(arguments) {
        "rescue-kit runs list"
    } else {
        "look at the files that it wrote before you repeat it"
    };
    let mut failure = Failure::new(Exit::Stuck, text, hint);
    failure.ending.changed = true;
    failure
}

fn report(failure: &Failure, about_hints: Option<&str>, json: bool) {
    if failure.ending.exit == Exit::Done {
        return;
    }
    if json {
        print_json(&format!("{}\n", envelope::failure(failure)));
    }
    // The text contains untrusted strings from files and from the command line.
    let line = |label: &str, text: &str| {
        stderr(&labelled(
            label,
            label,
            &printable(&text.replace('\n', " ")),
        ));
    };
    line("rescue-kit: error:", &failure.text);
    for cause in &failure.causes {
        line("caused by:", cause);
    }
    let refusals = &failure.ending.refusals;
    if !refusals.is_empty() {
        stderr(&crate::report::text::findings(
            refusals,
            &crate::report::text::Plain,
        ));
    }
    let mut remedies = refusals.iter().map(|refusal| &refusal.remedy);
    let is_about_node = failure.ending.exit != Exit::Usage;
    let has_hint = failure.ending.remedy != Remedy::Nothing
        || remedies.any(|remedy| *remedy != Remedy::Nothing);
    if let Some(about) = about_hints.filter(|_| is_about_node && has_hint) {
        line("note:", about);
    }
    if failure.ending.remedy != Remedy::Nothing {
        stderr(&hint(0, &failure.ending.remedy.to_string()));
    }
}

/// Whether `--output json` or its variable is set, for command lines that clap cannot parse. The flag wins over the variable.
fn wants_json(words: &[std::ffi::OsString]) -> bool {
    let words: Vec<String> = words
        .iter()
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    let after = |(index, word): (usize, &String)| match word.as_str() {
        "--output" => words.get(index + 1).cloned(),
        word => word.strip_prefix("--output=").map(str::to_owned),
    };
    let flag = words.iter().enumerate().find_map(after);
    flag.or_else(|| context::variable("OUTPUT"))
        .is_some_and(|value| value == "json")
}

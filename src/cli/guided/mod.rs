//! The guided rescue, which starts on a terminal without a command: shows the problems, asks questions, shows the plan and
//! applies it after a yes. It turns the answers into the command line of `rescue-kit run` and executes that.

mod questions;
mod requests;
mod unfinished;

use std::path::PathBuf;

use crate::cli::args::{Arguments, Command, Global, Keeping, PolicyArgs};
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::execution::{self, silence};
use crate::cli::exit::Exit;
use crate::cli::terminal::question::Reply;
use crate::cli::terminal::{size, stderr, stdout};
use crate::cli::{explain, inspect};
use crate::cli::{run, signals};
use crate::diagnose::defect::RenewBefore;
use crate::diagnose::listing;
use crate::node::inventory::Inventory;
use crate::ops::failure::RescueError;
use crate::ops::inspect::{Inspection, inspect_node};
use crate::ops::rescue;
use crate::ops::rescue::Done;
use crate::ops::runs;
use crate::ops::target::Target;
use crate::pki::name::printable;
use crate::plan::options::{self, Answers, Guidance, WayOut};
use crate::plan::{Plan, Policy};
use crate::report::guide as screens;
use crate::report::text::labelled;

use questions::{Question, Step};

pub(super) fn guided(context: &Context) -> Result<Exit, Failure> {
    if context.global.check {
        let text = "the guided rescue has no --check: it shows its plan, and asks before it changes anything";
        return Err(Failure::usage(text, "rescue-kit run --check"));
    }
    // A wrong variable of the environment would otherwise be reported after all questions.
    Ready::of(context, &Answers::default())?;
    signals::catch()?;
    loop {
        let target = context.target()?;
        if let Some(name) = runs::unfinished_run(&target)? {
            return unfinished::unfinished(context, &target, &name);
        }
        if let Some(exit) = Visit::begin(context, target)?.walk()? {
            return Ok(exit);
        }
    }
}

/// One inspection of the node and the choices that it allows.
struct Visit<'a> {
    context: &'a Context<'a>,
    target: Target,
    seen: Inspection,
    guidance: Guidance,
}

impl<'a> Visit<'a> {
    fn begin(context: &'a Context<'a>, target: Target) -> Result<Self, Failure> {
        let renew_before = RenewBefore::of_layout(&target.profile);
        let seen = inspect_node(&target, renew_before)?;
        let usual = Policy {
            renew_before,
            ..Policy::default()
        };
        let guidance = options::guidance(&seen.inventory, &target.profile, &usual);
        Ok(Self {
            context,
            target,
            seen,
            guidance,
        })
    }

    /// Asks the questions in order. Returns `None` if the node must be inspected again.
    fn walk(&self) -> Result<Option<Exit>, Failure> {
        self.diagnose();
        let mut answers = Answers {
            given: given(self.context.global),
            operator: self.context.operator(),
            ticket: self.context.global.ticket.clone(),
            ..Answers::default()
        };
        let mut at = 0;
        let mut is_going_back = false;
        loop {
            match self.ask(questions::ORDER[at], &mut answers)? {
                Step::Again => return Ok(None),
                Step::Ended(exit) => return Ok(Some(exit)),
                Step::Quit => return Ok(Some(self.quit())),
                Step::Stay => continue,
                Step::Answered => is_going_back = false,
                Step::Back => is_going_back = true,
                // Keep the direction: back from the next question, forward from the previous one.
                Step::Skipped => {},
            }
            at = if is_going_back {
                at.saturating_sub(1)
            } else {
                at + 1
            };
        }
    }

    fn ask(&self, question: Question, answers: &mut Answers) -> Result<Step, Failure> {
        match question {
            Question::Way => self.way(answers),
            Question::Operator => self.operator(answers),
            Question::Ticket => self.ticket(answers),
            Question::Backup => self.backup(answers),
            Question::Names => self.names(answers),
            Question::Plan => self.plan(answers),
        }
    }

    fn renew_before(&self) -> RenewBefore {
        RenewBefore::of_layout(&self.target.profile)
    }

    fn diagnose(&self) {
        let rows = listing::rows(&self.seen.inventory, self.renew_before());
        stdout(&screens::diagnosis(
            &screens::Diagnosis {
                inventory: &self.seen.inventory,
                rows: &rows,
                findings: &self.seen.findings,
                cause: self.seen.cause.as_deref(),
                failure: self.seen.failure.as_deref(),
                guidance: &self.guidance,
                height: size().0.saturating_sub(self.below()),
            },
            &self.context.painter,
        ));
        stdout("\n");
    }

    /// The number of lines of the first question: one per choice, one more per choice with a cost, the prompt, a blank line.
    fn below(&self) -> usize {
        self.choices().len() + self.guidance.ways.len() + 2
    }

    /// The choices of the first question: ways to rescue the node, the best first, then explanations.
    fn choices(&self) -> Vec<(String, Choice)> {
        let mut items: Vec<(String, Choice)> = Vec::new();
        for advice in &self.guidance.ways {
            let what = format!(
                "{} ({})",
                advice.way.title(),
                screens::cost(advice, &self.seen.inventory)
            );
            items.push((what, Choice::Way(advice.way.clone())));
        }
        if !self.guidance.ways.is_empty() {
            items.push(("explain these choices".to_owned(), Choice::ExplainWays));
        }
        if let Some(first) = self.seen.findings.first() {
            let code = first.code.id();
            items.push((
                format!("explain the first finding ({code})"),
                Choice::Explain(code),
            ));
        }
        items.push((
            "show all certificates and findings".to_owned(),
            Choice::Inspect,
        ));
        items.push(("inspect the node again".to_owned(), Choice::Again));
        items.push(("quit, change nothing".to_owned(), Choice::Quit));
        if self.guidance.is_well() {
            items.rotate_right(1);
        }
        items
    }

    fn way(&self, answers: &mut Answers) -> Result<Step, Failure> {
        let mut items = self.choices();
        let titles: Vec<String> = items.iter().map(|(title, _)| title.clone()).collect();
        let chosen = match self.context.interview().choose(&titles).map_err(silence)? {
            Reply::Given(index) => items.swap_remove(index).1,
            Reply::Back => {
                stderr("this is the first question\n");
                return Ok(Step::Stay);
            },
            Reply::Quit => return Ok(Step::Quit),
        };
        self.take(chosen, answers)
    }

    fn take(&self, chosen: Choice, answers: &mut Answers) -> Result<Step, Failure> {
        match chosen {
            Choice::Way(WayOut::Request(ids)) => self.request(&ids, answers),
            Choice::Way(way) => {
                answers.way = Some(way);
                Ok(Step::Answered)
            },
            Choice::ExplainWays => {
                let (guidance, inventory) = (&self.guidance, &self.seen.inventory);
                let text = screens::ways(guidance, inventory, &self.context.painter);
                self.show(&format!("{text}\n"), self.below())?;
                Ok(Step::Stay)
            },
            Choice::Explain(code) => {
                let text = explain::code(self.context, &code);
                self.show(&format!("{text}\n"), self.below())?;
                Ok(Step::Stay)
            },
            Choice::Inspect => {
                let text = inspect::page(self.context, &self.seen, self.renew_before());
                self.show(&format!("{text}\n"), self.below())?;
                Ok(Step::Stay)
            },
            Choice::Again => Ok(Step::Again),
            Choice::Quit => Ok(Step::Quit),
        }
    }

    /// Applies the plan under the lock. If a planned file has changed meanwhile, the node is inspected again.
    fn carry_out(&self, ready: &Ready, inventory: &Inventory, plan: Plan) -> Result<Step, Failure> {
        let context = Context::new(&ready.arguments.global, &ready.words, true).guided();
        let _lock = self.target.lock()?;
        rescue::refuse_unfinished(&self.target)?;
        if run::controller_answers(&self.target, inventory, &plan)? {
            stderr(
                "if the Secrets are still due, quit and type the `rescue-kit run` command above\n",
            );
            return Ok(Step::Again);
        }
        match execution::execute(
            &context,
            &self.target,
            inventory,
            plan,
            &ready.keeping,
            &|_| None,
        )? {
            Ok(done) => Ok(Step::Ended(show(&context, &done))),
            Err(RescueError::Overtaken { source, .. }) => {
                let text = format!("{source}; nothing was changed; inspecting the node again");
                stderr(&labelled("rescue-kit:", "rescue-kit:", &printable(&text)));
                Ok(Step::Again)
            },
            Err(error) => Err(error.into()),
        }
    }

    fn quit(&self) -> Exit {
        stderr("nothing was changed\n");
        if !self.guidance.is_well() {
            Exit::Declined
        } else if self.seen.failure.is_some() {
            Exit::Attention
        } else {
            Exit::Done
        }
    }

    /// Shows a text page by page; the next question has `below` lines.
    fn show(&self, text: &str, below: usize) -> Result<(), Failure> {
        self.context.interview().show(text, below).map_err(silence)
    }
}

/// A choice of the first question.
enum Choice {
    Again,
    Explain(String),
    ExplainWays,
    Inspect,
    Quit,
    Way(WayOut),
}

/// The `rescue-kit run` command that the answers make.
struct Ready {
    words: Vec<std::ffi::OsString>,
    arguments: Arguments,
    policy: PolicyArgs,
    keeping: Keeping,
}

impl Ready {
    fn of(context: &Context, answers: &Answers) -> Result<Self, Failure> {
        let words = context.typed(&answers.words());
        let arguments = super::parse(&words)?;
        let Some(Command::Run { policy, keeping }) = &arguments.command else {
            return Err(Failure::usage(
                "the answers make no valid command",
                "rescue-kit run --help",
            ));
        };
        let (policy, keeping) = (policy.clone(), keeping.clone());
        Ok(Self {
            words,
            arguments,
            policy,
            keeping,
        })
    }

    /// Inspects and plans like the unattended command.
    fn plan(&self, target: &Target) -> Result<(Inventory, Plan), Failure> {
        let policy = config::policy(&self.policy, &target.profile)?;
        Ok(rescue::plan(target, &policy)?)
    }
}

/// Shows the result.
fn show(context: &Context, done: &Done) -> Exit {
    let text = screens::result(
        &screens::Result {
            end: done.end,
            elapsed_ms: done.elapsed_ms,
            meter: done.meter.as_ref(),
            verification: &done.verification,
            verdict: &done.verdict,
            audit: done
                .path
                .join(crate::apply::run_dir::AUDIT)
                .display()
                .to_string(),
            signer: &done.audit.fingerprint,
            copies: done
                .copies
                .iter()
                .map(|copy| (copy.path.as_path(), copy.sha256))
                .collect(),
            run: &done.run,
            undo: done.may_undo.then(|| undo(context, &done.run)),
            renewed_authorities: {
                let mut stages = done.plan.phases.stage.iter();
                stages.any(|stage| done.after.authority(&stage.credential).is_some())
            },
            next: &done.plan.remaining,
        },
        &context.painter,
    );
    // The run is over, so a closed terminal is no error.
    context.interview().show(&text, 0).unwrap_or_default();
    execution::exit_of(done)
}

/// The command that undoes a run.
fn undo(context: &Context, run: &str) -> String {
    let mut places = given(context.global);
    places.retain(|(flag, _)| !["deadline", "now", "reason"].contains(&flag.as_str()));
    let last = ["rollback", run].map(str::to_owned);
    options::command(&options::typed(&places).chain(last).collect::<Vec<_>>())
}

/// The flags of the guided rescue that the unattended command needs, too.
fn given(global: &Global) -> Vec<(String, String)> {
    let mut given = Vec::new();
    let mut add = |flag: &str, value: Option<String>| {
        given.extend(value.map(|value| (flag.to_owned(), value)));
    };
    let path = |path: &PathBuf, usual: &str| {
        let text = path.display().to_string();
        (text != usual).then_some(text)
    };
    add("root", path(&global.root, "/"));
    add(
        "kubeconfig",
        global.kubeconfig.as_ref().and_then(|file| path(file, "")),
    );
    add("tenant", global.tenant.clone());
    add("profile", global.profile.clone());
    add("now", global.now.clone());
    add("state-dir", path(&global.state_dir, "var/lib/rescue-kit"));
    add("deadline", global.deadline.clone());
    add("reason", global.reason.clone());
    given
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without these flags, a command changes the machine on which it is typed.
    #[test]
    fn commands_of_the_guided_rescue_name_its_tenant() {
        let words = ["rescue-kit", "--kubeconfig=file", "--tenant=a/b"].map(Into::into);
        let arguments = crate::cli::parse(&words).unwrap();
        let context = Context::new(&arguments.global, &words, false);
        assert_eq!(
            undo(&context, "RUN"),
            "rescue-kit --kubeconfig=file --tenant=a/b rollback RUN"
        );
    }
}

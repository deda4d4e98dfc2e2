//! Shows the progress of a run on stderr: as a bar, as lines of text or as lines of JSON.

use std::cell::{Cell, RefCell};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::apply::Event;
use crate::apply::journal::Direction;
use crate::cli::terminal::stderr;
use crate::pki::name::printable;
use crate::report::text::labelled;

/// How long a log may say nothing while a run works.
const QUIET: Duration = Duration::from_secs(10);

/// How progress is shown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mode {
    /// A bar, if stderr is a terminal.
    Bar,
    /// One JSON object per line.
    Json,
    /// A line when something begins, when it has ended, and every ten seconds in between. For logs, and for terminals that cannot
    /// move the cursor.
    Lines,
    /// No progress.
    Silent,
    /// The same lines, and below them a bar with the current step, its elapsed and its usual time.
    Steps,
}

/// Shows the events of one run.
pub struct Progress {
    mode: Mode,
    bar: ProgressBar,
    begun: Instant,
    /// The current action on a process, such as `restarting kubelet`.
    action: RefCell<String>,
    issued: Cell<usize>,
    placed: Cell<usize>,
    reminder: Option<Reminder>,
}

/// Repeats in a log what is being done whenever it has been quiet for [`QUIET`].
struct Reminder {
    last: Arc<Mutex<Last>>,
    #[expect(dead_code, reason = "the thread ends when this is dropped")]
    end: Sender<()>,
}

/// The current action, and when the last line was printed.
struct Last {
    action: String,
    at: Instant,
}

/// A run goes on without what only shows that it is alive, if a user has taken all processes.
fn in_background(show: impl FnOnce() + Send + 'static) {
    thread::Builder::new()
        .spawn(show)
        .map(drop)
        .unwrap_or_default();
}

impl Reminder {
    fn start(begun: Instant) -> Self {
        let last = Arc::new(Mutex::new(Last {
            action: String::new(),
            at: begun,
        }));
        let (end, ended) = mpsc::channel();
        let shared = Arc::clone(&last);
        in_background(move || {
            while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                let mut last = shared.lock().unwrap_or_else(PoisonError::into_inner);
                if last.at.elapsed() >= QUIET && !last.action.is_empty() {
                    stderr(&timed(begun, &format!("still: {}", last.action)));
                    last.at = Instant::now();
                }
            }
        });
        Self { last, end }
    }

    fn last(&self) -> MutexGuard<'_, Last> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Progress {
    /// `steps`: the number of steps of the run.
    pub fn new(mode: Mode, steps: usize) -> Self {
        let target = match mode {
            Mode::Bar | Mode::Steps => ProgressDrawTarget::stderr(),
            Mode::Json | Mode::Lines | Mode::Silent => ProgressDrawTarget::hidden(),
        };
        let bar = ProgressBar::with_draw_target(Some(steps as u64), target);
        let style = ProgressStyle::with_template("{elapsed:>4} [{bar:20}] {pos}/{len} {wide_msg}");
        bar.set_style(
            style
                .unwrap_or_else(|_| ProgressStyle::default_bar())
                .progress_chars("=> "),
        );
        if mode == Mode::Json {
            stderr(&format!(
                "{{\"schema\":\"rescue-kit/progress/v1\",\"steps\":{steps}}}\n"
            ));
        }
        if matches!(mode, Mode::Bar | Mode::Steps) {
            // Without this, the elapsed time stands still during a long step, and the program seems to hang.
            // Not `enable_steady_tick`, which panics if no thread can start.
            let shown = bar.downgrade();
            in_background(move || {
                let is_shown = |bar: &ProgressBar| !bar.is_finished();
                while shown
                    .upgrade()
                    .filter(is_shown)
                    .map(|bar| bar.tick())
                    .is_some()
                {
                    thread::park_timeout(Duration::from_millis(200));
                }
            });
        }
        let begun = Instant::now();
        Self {
            mode,
            bar,
            begun,
            reminder: (mode == Mode::Lines).then(|| Reminder::start(begun)),
            action: RefCell::default(),
            issued: Cell::default(),
            placed: Cell::default(),
        }
    }

    /// Shows one event.
    pub fn event(&self, event: &Event) {
        let (what, subject) = match event {
            Event::Converging { who, what, .. } => (*what, who.clone()),
            Event::Converged { who, seen, .. } => ("seen", format!("{who} {}", printable(seen))),
            Event::LeftOut(what) => ("left_out", printable(what)),
            Event::Issued(step) => ("issued", step.clone()),
            Event::Waiting { who, why } => ("waiting", format!("{who}: {}", printable(why))),
            Event::Working(what) => ("working", (*what).to_owned()),
            Event::Placed {
                at,
                way: Direction::Forward,
            } => ("replaced", printable(&at.to_string())),
            Event::Placed {
                at,
                way: Direction::Back,
            } => ("put_back", printable(&at.to_string())),
        };
        if self.mode == Mode::Json && !matches!(event, Event::Working(_)) {
            let line = serde_json::json!({ "event": what, "subject": subject });
            stderr(&format!("{line}\n"));
        }
        match event {
            Event::LeftOut(_) if !matches!(self.mode, Mode::Json | Mode::Silent) => {
                self.bar
                    .suspend(|| stderr(&format!("not in the backup: {subject}\n")));
            },
            Event::Converging { usual, .. } => {
                self.bar
                    .set_message(format!("{what} {subject}, usually {usual} s"));
            },
            _ => self.bar.set_message(format!("{what} {}", short(&subject))),
        }
        self.print_event(event);
        if matches!(
            event,
            Event::Converged { .. } | Event::Issued(_) | Event::Placed { .. }
        ) {
            self.bar.inc(1);
        }
    }

    /// Prints one line per process. Certificates and files are only counted.
    fn print_event(&self, event: &Event) {
        match event {
            Event::Issued(_) => self.issued.set(self.issued.get() + 1),
            Event::Placed { .. } => self.placed.set(self.placed.get() + 1),
            Event::Converging { who, what, .. } => {
                self.print_counts();
                let action = format!("{} {who}", in_words(what));
                self.begin(&action);
                self.action.replace(action);
            },
            Event::Waiting { who, why } if self.mode == Mode::Lines => {
                self.line(&format!("waiting for {who}: {}", printable(why)));
            },
            Event::Working(what) => self.begin(what),
            Event::LeftOut(_) | Event::Waiting { .. } => {},
            Event::Converged { seen, took_ms, .. } => {
                let action = self.action.take();
                let took = format!("{}.{} s", took_ms / 1000, took_ms % 1000 / 100);
                self.line(&format!("{action}: {} ({took})", printable(seen)));
            },
        }
    }

    /// Says in a log what begins.
    fn begin(&self, action: &str) {
        if let Some(reminder) = &self.reminder {
            self.line(action);
            action.clone_into(&mut reminder.last().action);
        }
    }

    /// Prints how many certificates were issued and places replaced since the last line.
    fn print_counts(&self) {
        match (self.issued.take(), self.placed.take()) {
            (0, 0) => {},
            (0, placed) => self.line(&format!("{placed} places replaced")),
            (issued, 0) => self.line(&format!("{issued} certificates issued")),
            (issued, placed) => {
                self.line(&format!(
                    "{issued} certificates issued, {placed} places replaced"
                ));
            },
        }
    }

    fn line(&self, text: &str) {
        let line = timed(self.begun, text);
        if let Some(reminder) = &self.reminder {
            reminder.last().at = Instant::now();
        }
        match self.mode {
            Mode::Lines => stderr(&line),
            Mode::Steps => self.bar.suspend(|| stderr(&line)),
            Mode::Bar | Mode::Json | Mode::Silent => {},
        }
    }

    /// Prints the last counts and removes the bar.
    pub fn done(&self) {
        self.print_counts();
        self.bar.finish_and_clear();
    }
}

/// A line with the time since the run began.
fn timed(begun: Instant, text: &str) -> String {
    let seconds = begun.elapsed().as_secs();
    let label = format!("{:>2}:{:02} ", seconds / 60, seconds % 60);
    labelled(&label, &label, text)
}

/// An action in the words of the screen. JSON keeps the others.
fn in_words(what: &'static str) -> &'static str {
    match what {
        "hold" => "pause",
        "prove" => "check",
        "release" => "continue",
        other => other,
    }
}

/// The last two components of a path, which fit a narrow terminal.
fn short(subject: &str) -> &str {
    let mut slashes = subject.rmatch_indices('/').map(|(at, _)| at + 1);
    slashes.nth(1).map_or(subject, |at| &subject[at..])
}

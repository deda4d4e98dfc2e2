//! Runs a program on a pseudo-terminal and emulates its screen.
//!
//! All functions wait for output or for the end of the program, with a deadline and without sleeping. The program leads its
//! own session with this terminal, so `/dev/tty` opens. Dropping the terminal kills the program.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};

/// The deadline of every wait, long enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(300);

/// The interval for checking whether a program reads single keys, which the system does not report.
const GLANCE: Duration = Duration::from_millis(5);

/// The prompt at the end of each page.
pub(crate) const MORE: &[u8] = b"-- more (Enter; q: no more): ";

/// Lines above the screen that the emulator keeps.
const HISTORY: usize = 10_000;

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) columns: u16,
    pub(crate) rows: u16,
}

/// A serial console.
pub(crate) const CONSOLE: Size = Size {
    columns: 80,
    rows: 24,
};

/// A key other than a letter.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Key {
    Backspace,
    /// `^D`: end of input.
    CtrlD,
    Down,
    Enter,
    Escape,
    Up,
}

impl Key {
    fn bytes(self) -> &'static [u8] {
        match self {
            Self::Backspace => b"\x7f",
            Self::CtrlD => b"\x04",
            Self::Down => b"\x1b[B",
            Self::Enter => b"\r",
            Self::Escape => b"\x1b",
            Self::Up => b"\x1b[A",
        }
    }
}

/// A line of the emulated terminal.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    /// The text, without trailing spaces unless the line was wrapped.
    pub(crate) text: String,
    /// Whether the terminal wrapped the line because it was too long.
    pub(crate) broken: bool,
}

/// A program on a terminal.
pub(crate) struct Terminal {
    /// The other end of the program's terminal; `None` after [`Terminal::hang_up`].
    line: Option<File>,
    child: Child,
    end: OwnedFd,
    emulator: vt100::Parser,
    printed: Vec<u8>,
    /// The number of lines in the scrollback at the last input.
    above: usize,
    /// The number of printed bytes at the last prompt.
    prompted: usize,
    /// Whether to press Enter at the end of each page.
    reads_on: bool,
}

impl Terminal {
    /// Starts a program with its arguments. The environment has only these variables, `PATH` and `TERM`.
    pub(crate) fn start(size: Size, words: &[&str], env: &[(&str, &str)]) -> Self {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let line = openpt(flags).unwrap();
        unlockpt(&line).unwrap();
        let window = Winsize {
            ws_row: size.rows,
            ws_col: size.columns,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        tcsetwinsize(&line, window).unwrap();
        let theirs = ioctl_tiocgptpeer(&line, flags).unwrap();
        // `setsid` executes the program in its own process, so the child's id stays valid. `env --default-signal` is needed
        // because a shell that runs the tests in the background makes them ignore SIGINT.
        let child = Command::new("setsid")
            .args(["--ctty", "env", "--default-signal"])
            .args(words)
            .env_clear()
            .envs([("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"), ("TERM", "xterm")])
            .envs(env.iter().copied())
            .stdin(theirs.try_clone().unwrap())
            .stdout(theirs.try_clone().unwrap())
            .stderr(theirs)
            .spawn()
            .unwrap();
        let end = pidfd_open(Pid::from_child(&child), PidfdFlags::empty()).unwrap();
        let (rows, columns) = (
            size.rows.try_into().unwrap(),
            size.columns.try_into().unwrap(),
        );
        Self {
            line: Some(line.into()),
            child,
            end,
            emulator: vt100::Parser::new(rows, columns, HISTORY),
            printed: Vec::new(),
            above: 0,
            prompted: 0,
            reads_on: true,
        }
    }

    /// Stops at the end of each page from now on.
    pub(crate) fn stop_at_pages(&mut self) {
        self.reads_on = false;
    }

    /// Types letters.
    pub(crate) fn type_text(&mut self, text: &str) {
        self.send(text.as_bytes());
    }

    /// Presses a key.
    pub(crate) fn press(&mut self, key: Key) {
        self.send(key.bytes());
    }

    /// Presses `^C`.
    pub(crate) fn interrupt(&mut self) {
        self.send(b"\x03");
    }

    /// Closes the terminal, like a lost ssh connection. Only [`Terminal::exit`] works afterwards.
    pub(crate) fn hang_up(&mut self) {
        self.line = None;
    }

    /// Waits until this text was printed after the last input. Line breaks between words do not matter.
    #[track_caller]
    pub(crate) fn wait_for(&mut self, text: &str) {
        let deadline = Instant::now() + PATIENCE;
        while !self.shows(text) {
            let more = self.read(deadline);
            assert!(more, "`{text}` did not come:\n{}", self.everything());
        }
    }

    /// Waits for the next prompt with this ending, and asserts that the question was printed before it.
    #[track_caller]
    pub(crate) fn wait_for_prompt(&mut self, question: &str, prompt: &str) {
        let deadline = Instant::now() + PATIENCE;
        let is_there = |printed: &[u8]| {
            let mut windows = printed.windows(prompt.len());
            windows.any(|window| window == prompt.as_bytes())
        };
        while !is_there(&self.printed[self.prompted..]) {
            let more = self.read(deadline);
            assert!(more, "`{question}` was not asked:\n{}", self.everything());
        }
        self.prompted = self.printed.len();
        assert!(
            self.shows(question),
            "`{question}` is not what was asked:\n{}",
            self.everything()
        );
    }

    /// Like [`Terminal::wait_for`], and then waits until the program reads single keys.
    #[track_caller]
    pub(crate) fn wait_for_question(&mut self, text: &str) {
        self.wait_without(LocalModes::ICANON, text);
    }

    /// Like [`Terminal::wait_for`], and then waits until the terminal hides what is typed.
    #[track_caller]
    pub(crate) fn wait_for_secret(&mut self, text: &str) {
        self.wait_without(LocalModes::ECHO, text);
    }

    #[track_caller]
    fn wait_without(&mut self, mode: LocalModes, text: &str) {
        self.wait_for(text);
        let deadline = Instant::now() + PATIENCE;
        while self.has(mode) {
            self.read(Instant::now() + GLANCE);
            assert!(
                Instant::now() < deadline,
                "`{text}` is no question:\n{}",
                self.screen()
            );
        }
    }

    /// The text on the screen, without trailing spaces and trailing empty lines.
    pub(crate) fn screen(&mut self) -> String {
        let above = self.emulator.screen().scrollback_len();
        lines(&self.rows()[above..])
    }

    /// Like [`Terminal::screen`], with the scrollback.
    pub(crate) fn everything(&mut self) -> String {
        lines(&self.rows())
    }

    /// All lines of scrollback and screen.
    pub(crate) fn rows(&mut self) -> Vec<Row> {
        let (_, columns) = self.emulator.screen().size();
        let screen = self.emulator.screen_mut();
        let above = screen.scrollback_len();
        let mut rows = Vec::new();
        for offset in (1..=above).rev() {
            screen.set_scrollback(offset);
            let text = screen.rows(0, columns.get()).next().unwrap_or_default();
            rows.push(Row::new(&text, screen.row_wrapped(0)));
        }
        screen.set_scrollback(0);
        let visible = screen.rows(0, columns.get()).zip(0..);
        rows.extend(visible.map(|(text, row)| Row::new(&text, screen.row_wrapped(row))));
        rows
    }

    /// The whole output, with escape sequences.
    pub(crate) fn transcript(&self) -> String {
        String::from_utf8_lossy(&self.printed).into_owned()
    }

    /// Waits for the end of the program and returns its exit code; 128 plus the number if a signal killed it.
    #[track_caller]
    pub(crate) fn exit(&mut self) -> i32 {
        let deadline = Instant::now() + PATIENCE;
        while self.read(deadline) {}
        let ended = ready(&self.end, deadline);
        assert!(ended, "it does not end:\n{}", self.everything());
        let status = self.child.wait().unwrap();
        status
            .code()
            .unwrap_or_else(|| 128 + status.signal().unwrap())
    }

    fn send(&mut self, bytes: &[u8]) {
        self.above = self.emulator.screen().scrollback_len();
        self.line.as_mut().unwrap().write_all(bytes).unwrap();
    }

    /// Reads the next output. Returns false at the end of the output or after the deadline.
    fn read(&mut self, deadline: Instant) -> bool {
        let Some(line) = self.line.as_mut().filter(|line| ready(line, deadline)) else {
            return false;
        };
        let mut bytes = [0; 1 << 12];
        match line.read(&mut bytes) {
            Ok(count) => {
                self.emulator.process(&bytes[..count]);
                self.printed.extend(&bytes[..count]);
                if self.reads_on && self.printed.ends_with(MORE) {
                    // Do not update `above`: the expected text may be on the previous page.
                    self.line.as_mut().unwrap().write_all(b"\r").unwrap();
                }
                count > 0
            },
            // EIO means that all processes have closed the terminal and all output was read.
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => {
                false
            },
            Err(error) => error.kind() == ErrorKind::Interrupted,
        }
    }

    fn shows(&mut self, text: &str) -> bool {
        let since: Vec<String> = self.rows()[self.above..]
            .iter()
            .map(|row| row.text.clone())
            .collect();
        flat(&since.join(" ")).contains(&flat(text))
    }

    fn has(&self, mode: LocalModes) -> bool {
        let line = self.line.as_ref().unwrap();
        tcgetattr(line).unwrap().local_modes.contains(mode)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // If the test failed, the program may still run.
        if let Ok(None) = self.child.try_wait() {
            let group = Pid::from_child(&self.child);
            kill_process_group(group, Signal::KILL).unwrap_or_default();
            drop(self.child.wait());
        }
    }
}

impl Row {
    fn new(text: &str, broken: bool) -> Self {
        let text = if broken { text } else { text.trim_end() };
        Self {
            text: text.to_owned(),
            broken,
        }
    }
}

fn lines(rows: &[Row]) -> String {
    let lines: Vec<&str> = rows.iter().map(|row| row.text.as_str()).collect();
    lines.join("\n").trim_end().to_owned()
}

fn flat(text: &str) -> String {
    text.split_whitespace()
        .filter(|word| *word != "\\")
        .collect::<Vec<_>>()
        .join(" ")
}

/// Waits until the descriptor is readable or closed.
fn ready(what: &impl AsFd, deadline: Instant) -> bool {
    let left = deadline.saturating_duration_since(Instant::now());
    let left = Timespec::try_from(left).unwrap();
    let mut fds = [PollFd::new(what, PollFlags::IN)];
    poll(&mut fds, Some(&left)).is_ok_and(|count| count > 0)
}

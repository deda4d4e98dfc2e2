//! The questions of the guided rescue. Each answer is a typed line, which works on serial consoles and on terminals without
//! escape sequences, and keeps questions and answers readable in the scrollback.

use std::io::{self, IsTerminal};
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, poll};

use crate::cli::terminal::{size, stderr};
use crate::pki::name::printable;
use crate::report::text::labelled;

/// The prompt between two pages.
const MORE: &str = "-- more (Enter; q: no more): ";

/// The longest line that the kernel's line editor returns, in bytes.
const LINE: usize = 4096;

/// How often signals are checked while waiting for input, in milliseconds.
const POLL_INTERVAL: i64 = 200;

/// An answer of the operator.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Reply<T> {
    /// Go back to the previous question.
    Back,
    /// The answer itself.
    Given(T),
    /// Quit without any change.
    Quit,
}

/// Why no answer can be read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum InputClosed {
    /// The terminal was closed.
    Gone,
    /// The process received this signal.
    Signal(i32),
}

/// Asks questions on the terminal until a signal arrives.
pub struct Interview {
    /// The received signal, if any.
    pub stop: fn() -> Option<i32>,
}

impl Interview {
    /// Shows numbered items and returns the index of the chosen one. An empty line means the first.
    pub fn choose(&self, items: &[String]) -> Result<Reply<usize>, InputClosed> {
        let width = items.len().to_string().len();
        for (index, item) in items.iter().enumerate() {
            let label = format!("  {:>width$} ", index + 1);
            stderr(&labelled(&label, &label, item));
        }
        loop {
            let line = self.line("choice [1] (< back, q quit): ")?;
            let Some(line) = line else {
                return Ok(Reply::Quit);
            };
            match line.as_str() {
                "" => return Ok(Reply::Given(0)),
                "<" | "b" | "back" => return Ok(Reply::Back),
                "q" | "quit" => return Ok(Reply::Quit),
                number => match number.parse::<usize>() {
                    Ok(number) if (1..=items.len()).contains(&number) => {
                        return Ok(Reply::Given(number - 1));
                    },
                    _ => stderr(&format!("enter a number from 1 to {}\n", items.len())),
                },
            }
        }
    }

    /// Asks for a text. An empty line means `proposed`. If `check` returns an error, shows it and asks again.
    pub fn text(
        &self,
        question: &str,
        proposed: &str,
        check: &dyn Fn(&str) -> Result<(), String>,
    ) -> Result<Reply<String>, InputClosed> {
        let shown = if proposed.is_empty() {
            "none"
        } else {
            proposed
        };
        loop {
            let line = self.line(&format!(
                "{question} [{}] (< back, q quit): ",
                printable(shown)
            ))?;
            let Some(line) = line else {
                return Ok(Reply::Quit);
            };
            let text = match line.as_str() {
                "" => proposed.to_owned(),
                "<" | "back" => return Ok(Reply::Back),
                "q" | "quit" => return Ok(Reply::Quit),
                _ => line,
            };
            match check(&text) {
                Ok(()) => return Ok(Reply::Given(text)),
                Err(why) => stderr(&labelled("invalid:", "invalid:", &printable(&why))),
            }
        }
    }

    /// Shows a text page by page, because a console has no scrollback. The last page leaves room for the `below` lines that
    /// the caller prints next.
    pub fn show(&self, text: &str, below: usize) -> Result<(), InputClosed> {
        if !io::stderr().is_terminal() {
            stderr(text);
            return Ok(());
        }
        let (rows, columns) = size();
        let page = rows.saturating_sub(1).max(1);
        let lines: Vec<&str> = text.split_inclusive('\n').collect();
        let mut rest = lines.as_slice();
        while fitting(rest, page.saturating_sub(below), columns) < rest.len() {
            let (shown, after) = rest.split_at(fitting(rest, page, columns).max(1));
            stderr(&shown.concat());
            let line = self.line(MORE)?;
            if line.is_none_or(|line| !line.is_empty()) {
                return Ok(());
            }
            rest = after;
        }
        stderr(&rest.concat());
        Ok(())
    }

    /// Reads one line and trims it; `None` at the end of the input (^D).
    fn line(&self, prompt: &str) -> Result<Option<String>, InputClosed> {
        stderr(prompt);
        self.await_input()?;
        let mut bytes = [0; LINE];
        // One read returns one line. Lines that were typed ahead stay in the terminal.
        match rustix::io::read(io::stdin(), &mut bytes) {
            // A read also returns 0 after the terminal was closed; then SIGHUP has arrived.
            Ok(0) => {
                stderr("\n");
                (self.stop)().map_or(Ok(None), |signal| Err(InputClosed::Signal(signal)))
            },
            Ok(count) => {
                let line = String::from_utf8_lossy(&bytes[..count]);
                Ok(Some(printable(line.trim())))
            },
            Err(_) => Err((self.stop)().map_or(InputClosed::Gone, InputClosed::Signal)),
        }
    }

    /// Waits until input can be read or a signal has arrived.
    fn await_input(&self) -> Result<(), InputClosed> {
        let stdin = io::stdin();
        let timeout = rustix::event::Timespec {
            tv_sec: 0,
            tv_nsec: POLL_INTERVAL * 1_000_000,
        };
        loop {
            if let Some(signal) = (self.stop)() {
                stderr("\n");
                return Err(InputClosed::Signal(signal));
            }
            let mut fds = [PollFd::from_borrowed_fd(stdin.as_fd(), PollFlags::IN)];
            match poll(&mut fds, Some(&timeout)) {
                Ok(0) | Err(rustix::io::Errno::INTR) => {},
                Ok(_) if fds[0].revents().intersects(PollFlags::HUP | PollFlags::ERR) => {
                    return Err(InputClosed::Gone);
                },
                Ok(_) => return Ok(()),
                Err(_) => return Err(InputClosed::Gone),
            }
        }
    }
}

/// The number of terminal rows that these lines take, with long lines wrapped.
fn height(lines: &[&str], columns: usize) -> usize {
    let rows = lines.iter().map(|line| {
        // Terminals differ in the width that they give to other characters, so take the most.
        let line = console::strip_ansi_codes(line.trim_end_matches('\n'));
        let width: usize = line.chars().map(|c| if c.is_ascii() { 1 } else { 2 }).sum();
        width.div_ceil(columns.max(1)).max(1)
    });
    rows.sum()
}

/// How many of the first lines fit into these rows.
fn fitting(lines: &[&str], rows: usize, columns: usize) -> usize {
    let mut used = 0;
    let fit = lines.iter().take_while(|line| {
        used += height(&[line], columns);
        used <= rows
    });
    fit.count()
}

#[cfg(test)]
mod tests {
    use super::{fitting, height};

    #[test]
    fn a_page_has_the_first_lines_that_fit() {
        let lines = ["a\n", "wrapped\n", "b\n"];
        let counts = [0, 1, 2, 3, 4, 5].map(|rows| fitting(&lines, rows, 4));
        assert_eq!(counts, [0, 1, 1, 2, 3, 3]);
    }

    #[test]
    fn letters_without_a_width_of_their_own_take_room() {
        assert_eq!(height(&[&"x".repeat(80)], 80), 1);
        assert!(height(&[&"\u{9be}".repeat(800)], 80) >= 10);
    }
}

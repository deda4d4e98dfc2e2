//! Colours, questions and progress on the terminal. Data goes to stdout, everything else to stderr.

pub mod progress;
pub mod prompt;
pub mod question;

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd as _;
use std::sync::OnceLock;

use crate::cli::config::descriptor;
use crate::pki::name::{is_unsafe, visible};
use crate::report::text::{Paint, Tone, labelled};

/// When to use colours.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Colour {
    /// On a terminal, unless the environment asks for plain text.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// Colours text by its meaning, with colours that are readable on dark and light backgrounds.
pub struct Painter {
    style: bool,
}

impl Painter {
    /// `plain`: the environment asks for plain text.
    pub fn new(colour: Colour, plain: bool) -> Self {
        let style = match colour {
            Colour::Always => true,
            Colour::Never => false,
            Colour::Auto => !plain && io::stdout().is_terminal(),
        };
        Self { style }
    }
}

impl Paint for Painter {
    fn paint(&self, tone: Tone, text: &str) -> String {
        let style = console::Style::new().force_styling(self.style);
        let style = match tone {
            Tone::Bad => style.red().bold(),
            Tone::Good => style.green(),
            Tone::Heading => style.bold(),
            Tone::Warn => style.yellow(),
        };
        style.apply_to(text).to_string()
    }
}

/// Writes text for a reader to stdout.
pub fn stdout(text: &str) {
    document(&harmless(text));
}

/// Writes JSON to stdout, with an escape for each character that could manipulate a terminal. Parsers read the same.
pub fn print_json(text: &str) {
    document(&escaped(text));
}

fn escaped(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        if c == '\n' || !is_unsafe(c) {
            out.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            out.push_str(&format!("\\u{unit:04x}"));
        }
    }
    out
}

/// Writes data for a program to stdout, unchanged.
pub fn document(text: &str) {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => {},
        // `rescue-kit ... | head` has read enough.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {},
        Err(error) => {
            // Only the first error matters.
            LOST.get_or_init(|| error);
        },
    }
}

/// Whether a key that is printed could reach another user.
pub fn is_stdout_readable_by_others() -> bool {
    descriptor::is_readable_by_others(io::stdout().as_fd())
}

/// Why stdout did not take all data, such as a full disk behind `> file`.
pub fn lost() -> Option<&'static io::Error> {
    LOST.get()
}

static LOST: OnceLock<io::Error> = OnceLock::new();

/// Writes a message to stderr.
pub fn stderr(text: &str) {
    // An error cannot be reported anywhere.
    io::stderr()
        .write_all(harmless(text).as_bytes())
        .unwrap_or_default();
}

/// Writes a warning to stderr, wrapped below its label.
pub fn warning(text: &str) {
    stderr(&labelled("warning:", "warning:", text));
}

/// How many rows [`warning`] prints.
pub fn warning_rows(text: &str) -> usize {
    labelled("warning:", "warning:", text).lines().count()
}

/// Replaces the control characters in names from files, so that they cannot manipulate the terminal. Line ends and the colours
/// of [`Painter`] stay.
fn harmless(text: &str) -> String {
    let lines = |text: &str| {
        let lines: Vec<String> = text.split('\n').map(visible).collect();
        lines.join("\n")
    };
    let mut parts = text.split('\x1b');
    let mut out = lines(parts.next().unwrap_or_default());
    for part in parts {
        let is_ours = COLOURS.iter().any(|code| part.starts_with(code));
        out.push(if is_ours { '\x1b' } else { '\u{fffd}' });
        out.push_str(&lines(part));
    }
    out
}

/// What follows the escape character in the output of [`Painter`].
const COLOURS: [&str; 5] = ["[0m", "[1m", "[31m", "[32m", "[33m"];

/// Whether the operator can be asked: stdin is a terminal, and `/dev/tty` opens.
pub fn can_ask() -> bool {
    io::stdin().is_terminal() && File::open("/dev/tty").is_ok()
}

/// Makes the terminal stdin again, after a pipe there has been read. Without a terminal, stdin stays.
pub fn reopen_stdin() -> io::Result<()> {
    match File::open("/dev/tty") {
        Ok(terminal) if io::stderr().is_terminal() => Ok(rustix::stdio::dup2_stdin(terminal)?),
        _ => Ok(()),
    }
}

/// Rows and columns of the terminal; 24 and 80 if they are unknown, as on a serial line.
pub fn size() -> (usize, usize) {
    console::Term::stderr()
        .size_checked()
        .map_or((24, 80), |(rows, columns)| (rows.into(), columns.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_no_control_characters_and_reads_the_same() {
        let hostile = serde_json::json!({ "name": "a\u{9b}1m\u{7f}\u{202e}\u{e0001}\nü" });
        let text = escaped(&format!("{hostile}\n"));
        assert!(!text.trim_end().contains(is_unsafe), "{text:?}");
        let read: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(read, hostile);
    }

    #[test]
    fn names_cannot_manipulate_the_terminal_and_colours_stay() {
        let painter = Painter { style: true };
        let tones = [Tone::Bad, Tone::Good, Tone::Heading, Tone::Warn];
        for painted in tones.map(|tone| painter.paint(tone, "two\nlines")) {
            assert_eq!(harmless(&painted), painted);
        }
        let hostile = "a\x1b[2Jb\x1b]0;title\x07c\rd\u{9b}1me\u{202e}f";
        let shown = harmless(hostile);
        assert!(!shown.contains(|c: char| c.is_control()), "{shown:?}");
        assert_eq!(shown.matches('\u{fffd}').count(), 6, "{shown:?}");
    }
}

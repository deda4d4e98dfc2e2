//! Wraps hints, which mix sentences and commands.
//!
//! Operators paste the commands. Without a backslash at the end of a line, the shell would run the first word of the next one, which may be
//! a name that another user chose.

use crate::pki::name::printable;
use crate::report::text::WIDTH;

/// The programs with which the commands in hints begin.
const PROGRAMS: [&str; 27] = [
    "age",
    "cat",
    "chattr",
    "chmod",
    "cp",
    "crictl",
    "ctr",
    "df",
    "etcdctl",
    "etcdutl",
    "find",
    "journalctl",
    "kubectl",
    "ls",
    "mount",
    "mv",
    "openssl",
    "ps",
    "rescue-kit",
    "rm",
    "sed",
    "ss",
    "ssh-keygen",
    "systemctl",
    "tail",
    "umask",
    "umount",
];

/// Renders a hint after `indent` blanks.
pub fn hint(indent: usize, text: &str) -> String {
    with_commands(format!("{:indent$}hint:", ""), text)
}

/// Wraps a text behind the beginning of its first line. A command lasts from its program to a comma or semicolon.
pub fn with_commands(mut out: String, text: &str) -> String {
    let margin = out.len();
    let (mut column, mut is_command, mut is_quoted) = (margin, false, false);
    let text = printable(text);
    let mut words = text.split(' ').peekable();
    while let Some(word) = words.next() {
        let was_quoted = is_quoted;
        is_quoted = is_command && ends_quoted(word, is_quoted);
        let ends = words.peek().is_none() || !is_quoted && word.ends_with([',', ';']);
        // Without a flag, it is a verb.
        let is_install = word == "install" && words.peek() == Some(&"-m");
        let goes_on = (is_command || is_install || PROGRAMS.contains(&word)) && !ends;
        let width = 1 + word.chars().count();
        let room = if goes_on { WIDTH - " \\".len() } else { WIDTH };
        if column > margin && column + width > room && !was_quoted {
            let end = if is_command { " \\" } else { "" };
            out.push_str(&format!("{end}\n{:margin$}", ""));
            column = margin;
        }
        out.push_str(&format!(" {word}"));
        column += width;
        is_command = goes_on;
    }
    out + "\n"
}

/// Whether a shell is inside of single quotes after a word. There, a backslash escapes nothing.
pub(super) fn ends_quoted(word: &str, mut is_quoted: bool) -> bool {
    let mut chars = word.chars();
    while let Some(c) = chars.next() {
        if c == '\\' && !is_quoted {
            chars.next();
        }
        is_quoted ^= c == '\'';
    }
    is_quoted
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_backslash_stays_outside_of_quotes_for_fish() {
        let word = crate::pki::name::quoted(r"a\';b");
        assert_eq!(word, r"'a'\\''\'';b'");
        let said = Command::new("sh")
            .args(["-c", &format!("printf %s {word}")])
            .output();
        assert_eq!(said.unwrap().stdout, br"a\';b");
    }

    #[test]
    fn a_pasted_hint_is_one_command_wherever_it_is_wrapped() {
        for length in 40..75 {
            let text = hint(
                2,
                &format!(r"{}: cp /tmp/theirs 'a\'\''; b' last", "x".repeat(length)),
            );
            let pasted = &text[text.find("cp ").unwrap()..];
            let script = format!("cp() {{ printf '<%s>' \"$@\"; }}; {pasted}");
            let said = Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(said.stdout, br"</tmp/theirs><a\'; b><last>", "{text}");
        }
    }
}

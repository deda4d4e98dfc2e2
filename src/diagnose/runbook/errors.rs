//! Finds known errors of kubectl, the kubelet, the API server, etcd and others in a text.

use std::sync::LazyLock;

use serde::Serialize;

use super::commands;
use crate::pki::name::printable;

/// The known errors: causes first, then consequences and errors that wrap another one.
pub(super) const TEXT: &str = include_str!("../../../runbook/errors.txt");

/// How many bytes a `*` in a pattern may match, all in one line; text that is further apart belongs to another message.
const GAP: usize = 500;

/// How many characters of a line are shown.
const LONGEST: usize = 500;

/// A known error.
#[derive(Clone, Debug, Serialize)]
pub struct Entry {
    /// Patterns of the message, in which `*` matches any text.
    pub says: Vec<&'static str>,
    /// The first line with the message, if the text has several. It can quote a name that any user chose.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub line: String,
    /// The programs that print it.
    pub by: String,
    /// What it means on a node.
    pub means: String,
    /// Commands that show or fix the fault.
    pub commands: Vec<String>,
    /// The codes of possible causes.
    pub pages: Vec<String>,
    /// The source file that creates the message.
    pub source: String,
    /// The whole entry without the patterns, for display.
    #[serde(skip)]
    pub text: &'static str,
}

#[cfg(test)]
pub fn all() -> Vec<Entry> {
    entries().map(entry).collect()
}

fn entries() -> impl Iterator<Item = &'static str> {
    TEXT.trim().split("\n\n")
}

/// The known errors in a text, causes first, each with the patterns that match. Ignores case and white space. Of two patterns
/// that match the same part, the first in `errors.txt` counts.
pub fn matches(text: &str) -> Vec<Entry> {
    // A verdict asks once for each check that failed.
    static KNOWN: LazyLock<Vec<(&str, Vec<&str>)>> =
        LazyLock::new(|| entries().map(|known| (known, patterns(known))).collect());
    let text = Text::of(text);
    let mut is_taken = vec![false; text.normalized.len()];
    let mut found = Vec::new();
    for (known, patterns) in KNOWN.iter() {
        let mut patterns = patterns.clone();
        let mut first = usize::MAX;
        patterns.retain(|says| {
            let word = says.split([' ', '*']).next().unwrap_or_default();
            if !text.normalized.contains(&word.to_lowercase()) {
                return false;
            }
            let mut spans = text.spans(&normalized(says));
            spans.retain(|(start, end)| !is_taken[*start..*end].contains(&true));
            for (start, end) in &spans {
                is_taken[*start..*end].fill(true);
            }
            first = spans.iter().fold(first, |first, span| first.min(span.0));
            !spans.is_empty()
        });
        if !patterns.is_empty() {
            found.push(Entry {
                says: patterns,
                line: text.line(first),
                ..entry(known)
            });
        }
    }
    found
}

fn patterns(text: &'static str) -> Vec<&'static str> {
    let says = text.lines().filter_map(|line| line.strip_prefix("says "));
    says.map(str::trim).collect()
}

fn entry(text: &'static str) -> Entry {
    let begin = text.find("\nby ").map_or(text.len(), |at| at + 1);
    let rest = &text[begin..];
    Entry {
        says: patterns(text),
        line: String::new(),
        by: field(rest, "by"),
        means: field(rest, "means"),
        commands: commands(
            rest.get(rest.find("mend ").map_or(0, |at| at + 4)..)
                .unwrap_or(rest),
        ),
        pages: super::codes(&field(rest, "pages")),
        source: field(rest, "source"),
        text: rest,
    }
}

/// The words of a field, including its continuation lines.
fn field(text: &str, name: &str) -> String {
    let lines = text.lines().skip_while(|line| !is_of(line, name));
    let (first, more) = (lines.clone().take(1), lines.skip(1));
    let more = more.take_while(|line| line.starts_with(' '));
    let words = first.flat_map(|line| line.split_whitespace().skip(1));
    let words = words.chain(more.flat_map(str::split_whitespace));
    words.collect::<Vec<&str>>().join(" ")
}

fn is_of(line: &str, name: &str) -> bool {
    line.split(' ').next() == Some(name)
}

/// Converts to lower case, with one space between words.
fn normalized(text: &str) -> String {
    let words: Vec<String> = text.split_whitespace().map(str::to_lowercase).collect();
    words.join(" ")
}

/// A text to search.
struct Text<'a> {
    normalized: String,
    /// The lines, each with its end in `normalized`.
    lines: Vec<(usize, &'a str)>,
}

impl<'a> Text<'a> {
    fn of(text: &'a str) -> Self {
        let (mut all, mut lines) = (String::new(), Vec::new());
        for line in text.lines() {
            let words = normalized(line);
            if words.is_empty() {
                continue;
            }
            if !all.is_empty() {
                all.push(' ');
            }
            all.push_str(&words);
            lines.push((all.len(), line));
        }
        Self {
            normalized: all,
            lines,
        }
    }

    /// The ranges in which a pattern matches.
    fn spans(&self, pattern: &str) -> Vec<(usize, usize)> {
        let (first, rest) = pattern.split_once('*').unwrap_or((pattern, ""));
        let starts = self.normalized.match_indices(first.trim());
        let ends = starts.filter_map(|(start, first)| {
            let mut end = start + first.len();
            for part in rest.split('*').map(str::trim) {
                // A search to the end of a long log would take hours.
                let near = self.normalized.len().min(end + GAP + part.len());
                let near = (end..=near).rfind(|at| self.normalized.is_char_boundary(*at))?;
                let gap = self.normalized[end..near].find(part)?;
                if self.index(end) != self.index(end + gap) {
                    return None;
                }
                end += gap + part.len();
            }
            Some((start, end))
        });
        ends.collect()
    }

    /// The index of the line that has this position.
    fn index(&self, at: usize) -> usize {
        self.lines.partition_point(|(end, _)| *end < at)
    }

    /// The line at this position, for display; empty if there is only one.
    fn line(&self, at: usize) -> String {
        let line = self.lines.get(self.index(at));
        let line = line.filter(|_| self.lines.len() > 1);
        let shown = line.map(|(_, line)| line.trim().chars().take(LONGEST).collect::<String>());
        printable(&shown.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn says(text: &str) -> Vec<&'static str> {
        let found = matches(text);
        found.iter().map(|entry| entry.says[0]).collect()
    }

    #[test]
    fn gaps_are_bounded() {
        let near = format!("x509: certificate is valid for {}, not b", "a".repeat(400));
        assert_eq!(says(&near), ["x509: certificate is valid for *, not"]);
        let far = format!("x509: certificate is valid for {}, not b", "a".repeat(600));
        assert!(says(&far).is_empty());
    }

    /// This would not end if each beginning were compared with the rest of the log, or with all earlier matches.
    #[test]
    fn a_long_log_is_read_once() {
        let line = "dial tcp é:6443: certificate signed by unknown authority\n";
        let log = line.repeat(200_000) + "dial tcp a:2379: connect: connection refused";
        assert!(says(&log).contains(&"dial tcp *:2379: connect: connection refused"));
    }

    /// A kubelet quotes names that any user chose.
    #[test]
    fn a_line_changes_nothing_about_another_line_and_is_shown() {
        let log = "certificate has expired or is not yet valid: current time 1 is after 2\n  image \"a is before b\"\n";
        let found = matches(log);
        assert_eq!(
            found[0].says,
            ["certificate has expired or is not yet valid: current time * is after"]
        );
        assert!(found[0].line.ends_with("is after 2"), "{}", found[0].line);
    }

    #[test]
    fn only_the_most_specific_pattern_matches() {
        let early = "x509: certificate has expired or is not yet valid: current time 2026-01-01T00:00:00Z is before 2026-02-01T00:00:00Z";
        assert_eq!(
            says(early),
            ["certificate has expired or is not yet valid: current time * is before"]
        );
    }
}

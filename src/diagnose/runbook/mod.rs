//! Parses the runbook: a page for each finding code, and the known errors of other programs.
//!
//! Each file in `runbook/` is a space. Its first line is its title, and each page begins with a code. The sections of a page
//! are indented by two spaces, and commands begin with `$`. An entry of `errors.txt` has the fields of [`Entry`].

pub mod errors;

use std::sync::LazyLock;

use indexmap::IndexSet;
use serde::Serialize;

pub use errors::{Entry, matches};

/// The name and text of each space, in the order in which to fix a node.
const SPACES: [(&str, &str); 11] = [
    ("clock", include_str!("../../../runbook/clock.txt")),
    ("node", include_str!("../../../runbook/node.txt")),
    ("etcd", include_str!("../../../runbook/etcd.txt")),
    ("ca", include_str!("../../../runbook/ca.txt")),
    (
        "certificates",
        include_str!("../../../runbook/certificates.txt"),
    ),
    ("processes", include_str!("../../../runbook/processes.txt")),
    ("files", include_str!("../../../runbook/files.txt")),
    ("tokens", include_str!("../../../runbook/tokens.txt")),
    ("access", include_str!("../../../runbook/access.txt")),
    ("requests", include_str!("../../../runbook/requests.txt")),
    ("strays", include_str!("../../../runbook/strays.txt")),
];

/// The pages about one topic.
#[derive(Clone, Debug, Serialize)]
pub struct Space {
    pub name: &'static str,
    pub title: &'static str,
    pub pages: Vec<Page>,
}

/// The page about one code.
#[derive(Clone, Debug, Serialize)]
pub struct Page {
    /// Such as `RK0201`.
    pub code: &'static str,
    /// One sentence without its full stop.
    pub title: &'static str,
    /// The name of its space.
    pub space: &'static str,
    /// The sections with their headings, as in the file.
    pub text: &'static str,
    pub commands: Vec<String>,
}

/// The names and texts of all files.
pub fn texts() -> impl Iterator<Item = (&'static str, &'static str)> {
    SPACES.into_iter().chain([("errors", errors::TEXT)])
}

pub fn spaces() -> Vec<Space> {
    SPACES
        .iter()
        .map(|(name, text)| space(name, text))
        .collect()
}

/// The page of a code, which must be in capital letters.
pub fn page(code: &str) -> Option<Page> {
    // A log can have ten thousand codes.
    static ALL: LazyLock<Vec<Space>> = LazyLock::new(spaces);
    let mut pages = ALL.iter().flat_map(|space| &space.pages);
    pages.find(|page| page.code == code).cloned()
}

/// Where the repair of an error of another program is described; `None` if the runbook does not know it.
pub fn explanation(error: &str) -> Option<String> {
    let found = matches(error);
    let says = found.first()?.says.first()?;
    let quote = if says.contains('\'') { '"' } else { '\'' };
    Some(format!(
        "how to repair it: rescue-kit explain {quote}{says}{quote}"
    ))
}

/// Whether the runbook knows an error, and no certificate can be its cause.
pub fn is_no_certificate(error: &str) -> bool {
    let is_of_certificates = |code: &String| code.starts_with("RK01") || code.starts_with("RK02");
    let found = matches(error);
    let first = found.first();
    first.is_some_and(|entry| !entry.pages.iter().any(is_of_certificates))
}

/// The codes in a text, in order and without duplicates. They need not exist.
pub fn codes(text: &str) -> Vec<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric());
    let words = words.map(str::to_ascii_uppercase);
    let codes: IndexSet<String> = words.filter(|word| is_code(word)).collect();
    codes.into_iter().collect()
}

/// Whether a word is `RK` and four digits.
fn is_code(word: &str) -> bool {
    let digits = word.strip_prefix("RK").unwrap_or_default();
    digits.len() == 4 && digits.bytes().all(|digit| digit.is_ascii_digit())
}

fn space(name: &'static str, text: &'static str) -> Space {
    let (title, rest) = text.split_once('\n').unwrap_or((text, ""));
    let mut starts: Vec<usize> = rest.match_indices("\nRK").map(|(at, _)| at + 1).collect();
    starts.push(rest.len());
    let pages = starts.windows(2);
    let pages = pages.filter_map(|ends| page_of(name, rest.get(ends[0]..ends[1])?));
    Space {
        name,
        title,
        pages: pages.collect(),
    }
}

fn page_of(space: &'static str, text: &'static str) -> Option<Page> {
    let (head, body) = text.split_once('\n')?;
    let (code, title) = head.split_once("  ")?;
    Some(Page {
        code,
        title,
        space,
        text: body.trim_matches('\n'),
        commands: commands(body),
    })
}

/// Each with its further lines, which follow a backslash.
fn commands(text: &str) -> Vec<String> {
    let mut joined = String::new();
    for line in text.lines().map(str::trim_start) {
        joined += &line
            .strip_suffix('\\')
            .map_or_else(|| format!("{line}\n"), str::to_owned);
    }
    let commands = joined.lines().filter_map(|line| line.strip_prefix("$ "));
    commands.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_codes_anywhere_in_a_text() {
        assert_eq!(
            codes("critical RK0201, see rk0101; RK0201 and not RK02011, XRK0201"),
            ["RK0201", "RK0101"]
        );
        assert!(codes("RK ABCD").is_empty());
    }
}

//! Builds HTML. [`Html`] escapes all text, so file contents cannot become markup.

use crate::pki::name::printable;
use crate::pki::utc::Utc;

#[derive(Clone, Default)]
pub(super) struct Html(String);

impl Html {
    /// Escapes text. Control characters become U+FFFD and line breaks become spaces.
    pub(super) fn text(text: impl AsRef<str>) -> Self {
        Self(escaped(text.as_ref()))
    }

    /// Escapes text and keeps its lines, for `pre`.
    pub(super) fn lines(text: &str) -> Self {
        Self(text.lines().map(escaped).collect::<Vec<_>>().join("\n"))
    }

    pub(super) fn time(at: Utc) -> Self {
        let text = at.to_string();
        Self::text(text.replace('T', " ").replace('Z', "")).with("time", &[("datetime", &text)])
    }

    /// Constant markup that needs no escaping.
    pub(super) fn constant(markup: &'static str) -> Self {
        Self(markup.to_owned())
    }

    pub(super) fn join(parts: impl IntoIterator<Item = Self>) -> Self {
        Self(parts.into_iter().map(|part| part.0).collect())
    }

    pub(super) fn spaced(parts: impl IntoIterator<Item = Self>) -> Self {
        Self(
            parts
                .into_iter()
                .map(|part| part.0)
                .collect::<Vec<_>>()
                .join(" "),
        )
    }

    /// Wraps the fragment in an element.
    pub(super) fn within(self, element: &'static str) -> Self {
        self.with(element, &[])
    }

    /// Wraps the fragment in an element with attributes.
    pub(super) fn with(self, element: &'static str, attributes: &[(&'static str, &str)]) -> Self {
        let mut out = String::with_capacity(self.0.len() + 64);
        if matches!(element, "tr" | "section" | "div" | "li" | "g") {
            out.push('\n');
        }
        out.extend(["<", element]);
        for (name, value) in attributes {
            out.extend([" ", name, "=\"", &escaped(value), "\""]);
        }
        out.extend([">", &self.0, "</", element, ">"]);
        Self(out)
    }

    pub(super) fn into_string(self) -> String {
        self.0
    }
}

/// A table whose first column has the row headers. On a narrow page only the table scrolls.
pub(super) fn table(caption: &str, heads: &[&str], rows: Vec<Vec<Html>>) -> Html {
    let head = heads
        .iter()
        .map(|head| Html::text(head).with("th", &[("scope", "col")]));
    let head = Html::join(head).within("tr").within("thead");
    let rows = rows.into_iter().map(|cells| {
        let cells = cells
            .into_iter()
            .enumerate()
            .map(|(column, cell)| match column {
                0 => cell.with("th", &[("scope", "row")]),
                _ => cell.within("td"),
            });
        Html::join(cells).within("tr")
    });
    let title = Html::text(caption).within("caption");
    let table = Html::join([title, head, Html::join(rows).within("tbody")]).within("table");
    // Accessibility: a scrolling region must be reachable by keyboard and have a name.
    table.with(
        "div",
        &[
            ("class", "wide"),
            ("tabindex", "0"),
            ("role", "region"),
            ("aria-label", caption),
        ],
    )
}

/// A list; empty if there are no items.
pub(super) fn list(items: Vec<Html>) -> Html {
    if items.is_empty() {
        return Html::default();
    }
    Html::join(items.into_iter().map(|item| item.within("li"))).within("ul")
}

pub(super) fn paragraph(text: impl AsRef<str>) -> Html {
    Html::text(text).within("p")
}

/// A coloured word; `tone` is `good`, `warn`, `bad` or `mute`. The word is understandable without the colour.
pub(super) fn badge(tone: &str, word: &str) -> Html {
    Html::text(word).with("span", &[("class", &format!("badge {tone}"))])
}

/// A digest or serial number, which may wrap anywhere.
pub(super) fn hex(digits: &str) -> Html {
    Html::text(digits).with("code", &[("class", "hex")])
}

/// Changes `PRIVATE KEY` to lower case: auditors search reports for it, and error messages may quote it.
fn escaped(text: &str) -> String {
    // Most texts are numbers, dates and names of classes.
    if text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-'..=b':'))
    {
        return text.to_owned();
    }
    let text = printable(&text.replace(['\n', '\r', '\t'], " "));
    let mut out = String::with_capacity(text.len());
    for c in text.replace("PRIVATE KEY", "private key").chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            c => out.push(c),
        }
    }
    out
}

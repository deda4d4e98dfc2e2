//! Parses YAML into nodes that know their position in the text, so that single values can be replaced. Aliases are kept as such.

pub mod splice;

use serde_saphyr::granit_parser::{Event, Marker, Parser, ScalarStyle, Span, StructureStyle};
use serde_saphyr::{MergeKeyPolicy, Options, alias_limits, budget, from_str_with_options, options};
use zeroize::Zeroizing;

use crate::pki::name::printable;

/// The most nodes times aliases: whoever follows an alias looks at each node. Real files have a few aliases.
const MOST_LOOKS: usize = 1_000_000;

/// The limits of serde-saphyr for nesting and nodes.
const DEEPEST: usize = 64;
const MOST_NODES: usize = 250_000;

/// The most nodes that all aliases together may stand for. A user can have hundreds of such files.
const MOST_EXPANDED: usize = 10_000;

/// Why a text is not a YAML document. Never quotes a value.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum YamlError {
    #[error("it has no document")]
    Empty,
    /// A syntax error, duplicate key, merge key, second document or too many aliases.
    #[error("line {line}: {cause:.200}")]
    Syntax {
        /// Counted from 1; 0 if unknown.
        line: u64,
        /// The parser's message, without a quotation of the text.
        cause: String,
    },
}

/// A YAML node. Its value is the bytes from `start` to before `end`.
pub struct Node {
    pub kind: Kind,
    pub start: usize,
    pub end: usize,
    /// The number of its anchor; 0 if it has none.
    pub anchor: usize,
    /// Whether it has an explicit tag.
    pub tagged: bool,
}

pub enum Kind {
    /// An alias of the anchor with this number.
    Alias(usize),
    Map {
        entries: Vec<(Node, Node)>,
        flow: bool,
    },
    Scalar {
        text: Zeroizing<String>,
        style: ScalarStyle,
    },
    Seq(Vec<Node>),
}

/// Parses a single document. Refuses duplicate keys, merge keys, further documents, aliases that expand too far, and what kubectl reads
/// differently: it follows YAML 1.1.
pub fn parse(text: &str) -> Result<Node, YamlError> {
    // For kubectl these end a line, so what seems to be a comment could be a value. Control characters hide values on a terminal.
    // A byte order mark at the start of a later line is a letter for kubectl, and nothing for this parser.
    let hides =
        |c: char| c.is_control() && c != '\t' || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}');
    let mut lines = text.strip_prefix('\u{feff}').unwrap_or(text).lines();
    if let Some(index) = lines.position(|line| line.contains(hides)) {
        return Err(YamlError::Syntax {
            line: 1 + index as u64,
            cause: "it has a control character or a line end that programs read differently"
                .to_owned(),
        });
    }
    // First, because serde-saphyr can take gigabytes for keys that are collections.
    let root = tree(text)?;
    refuse_excess(text)?;
    Ok(root)
}

/// Keeps serde-saphyr from taking much more memory than the text has.
pub fn limits(text: &str) -> Options {
    let most_bytes = 4 * text.len() + (64 << 10);
    options! {
        with_snippet: false,
        alias_limits: alias_limits! { max_total_replayed_events: MOST_EXPANDED },
        // Each alias of a long value is decoded again, and each anchor keeps a copy of all that is below it.
        budget: budget! {
            max_total_scalar_bytes: most_bytes,
            max_recorded_anchor_bytes: most_bytes,
            max_recorded_anchor_events: MOST_EXPANDED,
        },
    }
}

/// serde-saphyr enforces these limits, but does not return positions and styles. So the text is parsed twice.
fn refuse_excess(text: &str) -> Result<(), YamlError> {
    let mut strict = limits(text);
    strict.merge_keys = MergeKeyPolicy::Error;
    from_str_with_options::<serde::de::IgnoredAny>(text, strict).map_err(|error| {
        // Snippets would quote values, so they are off.
        let line = error.location().map_or(0, |at| at.line());
        YamlError::Syntax {
            line,
            cause: printable(&plain(&error.to_string())),
        }
    })?;
    Ok(())
}

fn tree(text: &str) -> Result<Node, YamlError> {
    let (mut nodes, mut aliases, mut depth) = (0_usize, 0_usize, 0_usize);
    let mut events = Parser::new_from_str(text).filter_map(|next| match next {
        Ok((Event::StreamStart | Event::DocumentStart(..), _)) => None,
        Ok((event, span)) => {
            nodes += usize::from(event.is_node());
            match event {
                Event::Alias(_) => aliases += 1,
                Event::MappingStart(..) | Event::SequenceStart(..) => depth += 1,
                Event::MappingEnd | Event::SequenceEnd => depth = depth.saturating_sub(1),
                _ => {},
            }
            let is_excess = depth > DEEPEST || nodes > MOST_NODES || nodes * aliases > MOST_LOOKS;
            let line = span.start.line() as u64;
            Some(if is_excess {
                Err(YamlError::Syntax {
                    line,
                    cause: TOO_MUCH.to_owned(),
                })
            } else {
                Ok((event, span))
            })
        },
        Err(error) => Some(Err(YamlError::Syntax {
            line: error.marker().line() as u64,
            cause: printable(&plain(&error.info())),
        })),
    });
    match events.next().transpose()? {
        Some((event, span)) if event.is_node() => node(event, span, &mut events, false),
        _ => Err(YamlError::Empty),
    }
}

const TOO_MUCH: &str = "it nests or expands beyond any real file";

/// The first line of a parser message, without advice for programmers and without the position.
fn plain(message: &str) -> String {
    let message = message.lines().next().unwrap_or_default();
    if message.starts_with("budget breached") || message.starts_with("alias replay limit") {
        return TOO_MUCH.to_owned();
    }
    let end = [", set ", "; use ", " at line "]
        .iter()
        .filter_map(|mark| message.find(mark))
        .min();
    message[..end.unwrap_or(message.len())].to_owned()
}

impl Node {
    /// The value of a key, if this is a mapping; follows an alias.
    pub fn get<'a>(&'a self, root: &'a Self, key: &str) -> Option<&'a Self> {
        self.entry(key).map(|(_, value)| value.resolved(root))
    }

    /// The key and value nodes; does not follow aliases.
    pub fn entry(&self, key: &str) -> Option<&(Self, Self)> {
        let Kind::Map { entries, .. } = &self.kind else {
            return None;
        };
        entries
            .iter()
            .find(|(name, _)| name.text().is_some_and(|text| text.as_str() == key))
    }

    /// The text of a scalar, also of null.
    pub fn text(&self) -> Option<&Zeroizing<String>> {
        match &self.kind {
            Kind::Scalar { text, .. } => Some(text),
            _ => None,
        }
    }

    /// The text of a scalar without quotes and tag, which may mean something else than a string.
    pub fn plain(&self) -> Option<&str> {
        match &self.kind {
            Kind::Scalar {
                text,
                style: ScalarStyle::Plain,
            } if !self.tagged => Some(text),
            _ => None,
        }
    }

    /// Whether it is a plain scalar that means null.
    pub fn is_null(&self) -> bool {
        matches!(self.plain(), Some("" | "~" | "null" | "Null" | "NULL"))
    }

    /// The text of a scalar that is neither null nor empty.
    pub fn non_empty(&self) -> Option<&Zeroizing<String>> {
        self.text()
            .filter(|text| !self.is_null() && !text.is_empty())
    }

    /// The elements of a sequence; empty for other nodes.
    pub fn items(&self) -> &[Self] {
        match &self.kind {
            Kind::Seq(items) => items,
            _ => &[],
        }
    }

    /// The node itself, or the one that it is an alias of.
    pub fn resolved<'a>(&'a self, root: &'a Self) -> &'a Self {
        match self.kind {
            Kind::Alias(anchor) => root.find(&|node| node.anchor == anchor).unwrap_or(self),
            _ => self,
        }
    }

    /// Whether an alias below this node refers to the anchor.
    pub fn uses(&self, anchor: usize) -> bool {
        anchor != 0
            && self
                .find(&|node| matches!(node.kind, Kind::Alias(used) if used == anchor))
                .is_some()
    }

    /// Whether this node or one below it has an anchor or a tag.
    pub fn has_marks(&self) -> bool {
        self.find(&|node| node.anchor != 0 || node.tagged).is_some()
    }

    /// Whether both nodes have the same content and style, at any position. `skip` excludes entries of mappings.
    pub fn same(&self, other: &Self, skip: &dyn Fn(&Self, &Self) -> bool) -> bool {
        let marks = self.anchor == other.anchor && self.tagged == other.tagged;
        marks
            && match (&self.kind, &other.kind) {
                (Kind::Alias(a), Kind::Alias(b)) => a == b,
                (Kind::Scalar { text: a, style: s }, Kind::Scalar { text: b, style: t }) => {
                    a == b && s == t
                },
                (Kind::Seq(a), Kind::Seq(b)) => {
                    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.same(b, skip))
                },
                (Kind::Map { entries: a, .. }, Kind::Map { entries: b, .. }) => {
                    let left: Vec<_> = a.iter().filter(|(key, _)| !skip(self, key)).collect();
                    let right: Vec<_> = b.iter().filter(|(key, _)| !skip(other, key)).collect();
                    left.len() == right.len()
                        && left
                            .iter()
                            .zip(right)
                            .all(|(one, two)| one.0.same(&two.0, skip) && one.1.same(&two.1, skip))
                },
                _ => false,
            }
    }

    fn find<'a>(&'a self, wanted: &dyn Fn(&Self) -> bool) -> Option<&'a Self> {
        if wanted(self) {
            return Some(self);
        }
        match &self.kind {
            Kind::Map { entries, .. } => entries
                .iter()
                .find_map(|(key, value)| key.find(wanted).or_else(|| value.find(wanted))),
            Kind::Seq(items) => items.iter().find_map(|item| item.find(wanted)),
            Kind::Alias(_) | Kind::Scalar { .. } => None,
        }
    }
}

type Found<'a> = (Event<'a>, Span);
type Events<'a, 'b> = dyn Iterator<Item = Result<Found<'a>, YamlError>> + 'b;

/// Builds the node that starts with `event`.
fn node<'a>(
    event: Event<'a>,
    span: Span,
    events: &mut Events<'a, '_>,
    in_flow: bool,
) -> Result<Node, YamlError> {
    let strange = |cause: &str| YamlError::Syntax {
        line: span.start.line() as u64,
        cause: cause.to_owned(),
    };
    let mut end = span.end;
    let (kind, anchor, tag) = match event {
        Event::Alias(id) => (Kind::Alias(id), 0, None),
        Event::Scalar(text, style, anchor, tag) => {
            // Between braces, kubectl takes `?kind` for the key `kind`, and `a:,` for the key `a:`.
            let is_plain = style == ScalarStyle::Plain;
            let is_missing = span.start.byte_offset() == span.end.byte_offset();
            let is_strange = is_missing || text.contains('?') || text.starts_with(':');
            if in_flow && is_plain && is_strange {
                return Err(strange("it has a word that programs read differently"));
            }
            let text = Zeroizing::new(text.into_owned());
            (Kind::Scalar { text, style }, anchor, tag)
        },
        Event::SequenceStart(style, anchor, tag) => {
            let (items, last) = nodes(events, in_flow || style == StructureStyle::Flow)?;
            end = last;
            (Kind::Seq(items), anchor, tag)
        },
        Event::MappingStart(style, anchor, tag) => {
            let (items, last) = nodes(events, in_flow || style == StructureStyle::Flow)?;
            end = last;
            let mut items = items.into_iter();
            let mut entries = Vec::with_capacity(items.len() / 2);
            while let (Some(key), Some(value)) = (items.next(), items.next()) {
                // kubectl ignores the tag of a key, which could so be that of another entry.
                if key.tagged || key.text().is_none() {
                    return Err(strange("it has a key that is no plain text"));
                }
                entries.push((key, value));
            }
            (
                Kind::Map {
                    entries,
                    flow: style == StructureStyle::Flow,
                },
                anchor,
                tag,
            )
        },
        _ => return Err(YamlError::Empty),
    };
    let start = span.start.byte_offset().ok_or(YamlError::Empty)?;
    let end = end.byte_offset().ok_or(YamlError::Empty)?;
    Ok(Node {
        kind,
        start,
        end,
        anchor,
        tagged: tag.is_some(),
    })
}

/// Builds the nodes up to the end of their sequence or mapping, and returns that position.
fn nodes(events: &mut Events<'_, '_>, in_flow: bool) -> Result<(Vec<Node>, Marker), YamlError> {
    let mut found = Vec::new();
    loop {
        let (event, span) = events.next().ok_or(YamlError::Empty)??;
        if matches!(event, Event::SequenceEnd | Event::MappingEnd) {
            return Ok((found, span.end));
        }
        found.push(node(event, span, events, in_flow)?);
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn keys_that_are_collections_are_refused_before_aliases_are_followed() {
        let text = format!(
            "a: &a [{}]\n? [{}]\n: b\n",
            "x,".repeat(200),
            "*a,".repeat(200)
        );
        assert!(
            parse(&text)
                .err()
                .unwrap()
                .to_string()
                .contains("no plain text")
        );
    }

    #[test]
    fn aliases_do_not_multiply_a_long_value() {
        let text = |count| {
            format!(
                "a: &a {}\nb: [{}]\n",
                "x".repeat(50_000),
                "*a,".repeat(count)
            )
        };
        assert!(parse(&text(3)).is_ok());
        assert!(parse(&text(30)).is_err());
    }

    #[test]
    fn nested_anchors_do_not_multiply_their_content() {
        let text = |depth| {
            let open: Vec<String> = (0..depth).map(|level| format!("&a{level} [")).collect();
            format!(
                "a: {}{}{}",
                open.concat(),
                "x,".repeat(1000),
                "]".repeat(depth)
            )
        };
        assert!(parse(&text(3)).is_ok());
        assert!(parse(&text(30)).is_err());
    }

    #[test]
    fn no_value_hides_from_the_terminal() {
        assert!(parse("a: b\r\nc: d\r\n").is_ok());
        for text in ["a: b\rc: d\n", "a: b # \u{1b}[2K\n"] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }

    /// Any user can have hundreds of such files, and each would take a second.
    #[test]
    fn aliases_that_stand_for_many_nodes_are_refused() {
        let mut text = "a0: &a0 []\n".to_owned();
        for level in 1..7 {
            let below = vec![format!("*a{}", level - 1); 10].join(", ");
            text.push_str(&format!("a{level}: &a{level} [{below}]\n"));
            assert_eq!(parse(&text).is_ok(), level < 4, "{level}");
        }
    }

    /// sigs.k8s.io/yaml 1.6 finds other keys in the refused ones.
    #[test]
    fn words_between_braces_that_kubectl_reads_differently_are_refused() {
        let refused = [
            "{kind: Secret, ?kind: ClusterRoleBinding}",
            "{kind: Secret, ?\"kind\": ClusterRoleBinding}",
            "{kind:, a: b}",
            "[{a: ?kind}]",
            "a: {b: [?kind]}",
        ];
        for text in refused {
            assert!(parse(text).is_err(), "{text}");
        }
        for text in [
            "{kind: Secret, \"a\":1}",
            "a: ?b",
            "a: {}",
            "a:\n- [b, '?c']",
        ] {
            assert!(parse(text).is_ok(), "{text}");
        }
    }
}

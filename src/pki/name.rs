//! Distinguished names (RFC 5280, section 4.1.2.4), kept and compared as raw DER.

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize, Serializer};
use x509_parser::asn1_rs::{Any, BmpString, Tag, ToDer as _, UniversalString};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::X509Name;

use super::digest::hex;
use super::oid;
use super::tlv;

/// A distinguished name as DER. Serialised as its display text.
///
/// Names are equal if their bytes are equal. Go compares them like this; `openssl` is more tolerant.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Name(Vec<u8>);

/// Why a name is refused.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum NameError {
    #[error("is not a distinguished name in DER")]
    Malformed,
    /// Many programs cut a text at a NUL.
    #[error("has a NUL character in a value")]
    Nul,
}

/// The attributes for [`Name::build`], in the order in which Go writes them (`crypto/x509/pkix`, `Name.ToRDNSequence`).
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Attribute {
    Country,
    Organization,
    OrganizationalUnit,
    Locality,
    Province,
    Street,
    PostalCode,
    CommonName,
    /// `SERIALNUMBER`: an attribute of the subject, not the serial of the certificate.
    SerialNumber,
}

/// Attribute types with a short name. [`Attribute`] uses the first nine by position.
const SHORT: [(&[u8], &str); 14] = [
    (b"\x55\x04\x06", "C"),
    (b"\x55\x04\x0a", "O"),
    (b"\x55\x04\x0b", "OU"),
    (b"\x55\x04\x07", "L"),
    (b"\x55\x04\x08", "ST"),
    (b"\x55\x04\x09", "STREET"),
    (b"\x55\x04\x11", "POSTALCODE"),
    (b"\x55\x04\x03", "CN"),
    (b"\x55\x04\x05", "SERIALNUMBER"),
    (b"\x55\x04\x04", "SN"),
    (b"\x55\x04\x2a", "GN"),
    (b"\x09\x92\x26\x89\x93\xf2\x2c\x64\x01\x19", "DC"),
    (b"\x09\x92\x26\x89\x93\xf2\x2c\x64\x01\x01", "UID"),
    (b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x01", "emailAddress"),
];

impl Attribute {
    /// The content bytes of the identifier.
    fn id(self) -> &'static [u8] {
        SHORT[self as usize].0
    }
}

impl Name {
    /// Accepts any SEQUENCE, even if its content is not a valid name.
    pub fn from_der(der: &[u8]) -> Result<Self, NameError> {
        let element = tlv::one(der).ok_or(NameError::Malformed)?;
        element.expect(tlv::SEQUENCE).ok_or(NameError::Malformed)?;
        Ok(Self(der.to_vec()))
    }

    /// Encodes a name as Go does: sorted by attribute, each value as `PrintableString` if possible and else as `UTF8String`,
    /// and all values of an attribute in one RDN, sorted by their DER.
    ///
    /// Does not enforce the maximum lengths of RFC 5280, because `system:node:` with a node name can exceed them.
    pub fn build(attributes: &[(Attribute, String)]) -> Result<Self, NameError> {
        let mut sorted: Vec<&(Attribute, String)> = attributes.iter().collect();
        sorted.sort_by_key(|(attribute, _)| *attribute);
        let mut body = Vec::new();
        for group in sorted.chunk_by(|a, b| a.0 == b.0) {
            let mut values: Vec<Vec<u8>> = group
                .iter()
                .map(|(attribute, text)| pair(*attribute, text))
                .collect::<Result<_, _>>()?;
            values.sort();
            values.dedup();
            body.extend(tlv::wrap(tlv::SET, &[&values.concat()]));
        }
        Ok(Self(tlv::wrap(tlv::SEQUENCE, &[&body])))
    }

    pub fn raw(&self) -> &[u8] {
        &self.0
    }

    /// Whether the name has no attributes.
    pub fn is_empty(&self) -> bool {
        self.0 == [0x30, 0]
    }

    /// The last `CN`, as in Go. May contain control characters.
    pub fn common_name(&self) -> Option<String> {
        self.values(Attribute::CommonName).pop()
    }

    /// All `O` attributes, which are the groups of a Kubernetes client. May contain control characters.
    pub fn organizations(&self) -> Vec<String> {
        self.values(Attribute::Organization)
    }

    /// Whether all of it can be read. If not, [`Self::common_name`] and [`Self::organizations`] may miss names that Go finds.
    pub fn is_readable(&self) -> bool {
        let is_text = |name: X509Name| {
            let mut pairs = name.iter_attributes();
            pairs.all(|pair| decode(pair.attr_value()).is_some())
        };
        self.parsed().is_some_and(is_text)
    }

    /// Whether it has the attribute from which Kubernetes takes the identifier of a user
    /// (`apiserver/pkg/authentication/request/x509`).
    pub fn has_user_id(&self) -> bool {
        const USER_ID: &[u8] = b"\x2b\x06\x01\x04\x01\x83\xc2\x53\x02";
        let is_id = |name: X509Name| {
            let mut pairs = name.iter_attributes();
            pairs.any(|pair| pair.attr_type().as_bytes() == USER_ID)
        };
        self.parsed().is_some_and(is_id)
    }

    /// All text values of `attribute`. May contain control characters.
    pub fn values(&self, attribute: Attribute) -> Vec<String> {
        let Some(name) = self.parsed() else {
            return Vec::new();
        };
        let same = name
            .iter_attributes()
            .filter(|pair| pair.attr_type().as_bytes() == attribute.id());
        same.filter_map(|pair| decode(pair.attr_value())).collect()
    }

    /// `None` if the DER is not a valid name.
    pub(crate) fn parsed(&self) -> Option<X509Name<'_>> {
        let (_, name) = X509Name::from_der(&self.0).ok()?;
        // x509-parser stops silently at an RDN that it cannot parse.
        (name.as_raw() == self.0).then_some(name)
    }
}

/// One line in the order of the DER, such as `O=system:masters, CN=admin`. ` + ` joins the values of one RDN.
///
/// A backslash escapes `,`, `+` and `\` in values, and [`printable`] filters them. Values that are not text appear as `#` and
/// their DER in hexadecimal.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(name) = self.parsed() else {
            return write!(f, "#{}", hex(&self.0));
        };
        for (index, rdn) in name.iter_rdn().enumerate() {
            for (place, pair) in rdn.iter().enumerate() {
                let joint = if place > 0 { " + " } else { ", " };
                f.write_str(if index + place > 0 { joint } else { "" })?;
                let id = pair.attr_type().as_bytes();
                match SHORT.iter().find(|short| short.0 == id) {
                    Some((_, short)) => f.write_str(short)?,
                    None => f.write_str(&oid::dotted(id))?,
                }
                write!(f, "={}", shown(pair.attr_value()))?;
            }
        }
        Ok(())
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Replaces characters that could manipulate a terminal or mislead the reader by U+FFFD: control characters with line ends,
/// bidirectional controls, invisible characters, and blanks after a blank, with which a name could reach the next line and look like a
/// message there; also the colon of `hint:`. Use it for all text from files.
pub fn printable(text: &str) -> String {
    if text.contains("hint:") {
        return printable(&text.replace("hint:", "hint\u{fffd}"));
    }
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) && !text.contains("  ") {
        return text.to_owned();
    }
    let mut last = 'a';
    let shown = text.chars().map(|c| {
        // Rust escapes marks that combine with the character before, and so take no room.
        let is_mark = !c.is_ascii() && c.escape_debug().len() > 1;
        let is_padding = last == ' ' && (c == ' ' || is_mark);
        last = c;
        if is_padding { '\u{fffd}' } else { c }
    });
    visible(&shown.collect::<String>())
}

/// As [`printable`], for a path.
pub fn printable_path(path: &Path) -> String {
    printable(&path.to_string_lossy())
}

/// The characters with which a name could start a command in sh, zsh or fish.
const OF_SHELL: [char; 9] = ['$', '`', ';', '&', '|', '<', '>', '(', '!'];

fn in_percent(c: char) -> String {
    format!("%{:02X}", u32::from(c))
}

/// Those with which a shell would take a path for others, such as `'..'` and `{a,..}`. Names of servers have some of them.
const OF_PATTERNS: [char; 7] = ['\'', '"', '\\', '{', '*', '?', '['];

/// Writes these characters as in a URL. Operators paste names from messages into commands, with or without quotes around them.
fn inert(text: &str, signs: &[char]) -> String {
    let present = signs.iter().copied().filter(|c| text.contains(*c));
    present.fold(text.to_owned(), |text, c| text.replace(c, &in_percent(c)))
}

/// The whole path of a file that any user may have named, as one word that a shell takes literally. A blank could add a flag to a command.
pub fn path_word(path: &str) -> String {
    without_blanks(&inert(&inert(path, &OF_PATTERNS), &OF_SHELL))
}

fn without_blanks(text: &str) -> String {
    printable(text).replace(|c| c != '\u{fffd}' && may_look_blank(c), "\u{2423}")
}

/// As [`word`], for one of several values that the operator may give back behind a flag, which splits them at commas.
pub fn item(text: &str) -> String {
    word(text).replace(',', &in_percent(','))
}

/// The name that [`item`] shows in this way.
pub fn from_item(shown: &str) -> String {
    let all = OF_SHELL.into_iter().chain([',']);
    all.fold(shown.replace('\u{2423}', " "), |text, c| {
        text.replace(&in_percent(c), &c.to_string())
    })
}

/// As [`printable`], for a value that has no blanks, such as a name or a URL. With blanks and any length, whoever wrote the file could
/// add advice of his own to a message, so whatever may look like a blank is shown as an open box.
pub fn word(text: &str) -> String {
    const LONGEST: usize = 100;
    let shown: String = text.chars().take(LONGEST).collect();
    let rest = if shown.len() < text.len() { "..." } else { "" };
    without_blanks(&inert(&shown, &OF_SHELL)) + rest
}

/// Fonts show some signs and rare letters as a blank, and many that they lack.
fn may_look_blank(c: char) -> bool {
    c.is_whitespace() || !c.is_ascii() && !c.is_alphanumeric() || c > '\u{ffff}'
}

/// As [`word`], for the subject or issuer of a certificate that anybody may have made. A short one without a path keeps its blanks.
pub fn brief(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b" ,.=-_".contains(&byte);
    if text.len() <= 64 && text.bytes().all(is_plain) {
        printable(text)
    } else {
        word(text)
    }
}

/// Whether a name reads like a part of a message.
pub fn is_sentence(name: &str) -> bool {
    let blanks = name.matches(may_look_blank).count();
    blanks > 2 || blanks > 0 && name.contains([':', ';'])
}

/// Puts a path into a message. Whoever made a file or directory on a stick or in a home has chosen a part of its path.
pub trait Shown {
    /// The path without characters that start a command, and as one [`word`] if it reads like a part of the message.
    fn shown(&self) -> String;
}

impl Shown for Path {
    fn shown(&self) -> String {
        let text = inert(&self.to_string_lossy(), &OF_PATTERNS);
        if !is_sentence(&text) {
            return inert(&text, &OF_SHELL);
        }
        // Apart, so that a long path keeps the name of its file.
        let (directory, name) = text.split_at(text.rfind('/').unwrap_or(0));
        word(directory) + &word(name)
    }
}

/// Why a file is not the expected JSON. The parser quotes values of any length, which could be sentences.
pub fn json_fault(error: &serde_json::Error) -> String {
    let text = error.to_string();
    if text.len() <= 80 {
        return printable(&text);
    }
    let what = text.split_once(", expected").map(|(what, _)| what);
    let what = what.filter(|what| what.len() <= 50);
    let (line, column) = (error.line(), error.column());
    let what = printable(what.unwrap_or("an unexpected value"));
    format!("{what} at line {line} column {column}")
}

/// As [`printable`], for text that has columns.
pub fn visible(text: &str) -> String {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return text.to_owned();
    }
    text.replace(is_unsafe, "\u{fffd}")
}

/// The words of a command, [`quoted`] for a shell.
pub fn command_line(words: &[String]) -> String {
    let words: Vec<String> = words.iter().map(|word| quoted(word)).collect();
    words.join(" ")
}

/// Quotes a word for a POSIX shell, and for fish, where a backslash escapes also between single quotes.
pub fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_=./:,@%+".contains(c);
    if word.chars().all(plain) {
        return word.to_owned();
    }
    let escaped = |c: char| match c {
        '\'' | '\\' => format!(r"'\{c}'"),
        _ => c.to_string(),
    };
    let inside = |text: &str| format!("'{}'", text.chars().map(escaped).collect::<String>());
    match word.split_once('=') {
        Some((flag, value)) if flag.starts_with("--") && flag.chars().all(plain) => {
            format!("{flag}={}", inside(value))
        },
        _ => inside(word),
    }
}

/// Quotes a path as a word for a POSIX shell: it may come from a manifest of anybody.
pub fn quoted_path(path: &Path) -> String {
    quoted(&path.display().to_string())
}

/// Whether a text is a valid id or name of a layout. These are used as file names and in printed commands.
pub fn is_id(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=100).contains(&text.len()) && !text.starts_with('.') && text.bytes().all(plain)
}

/// Whether Kubernetes could name an object so: DNS subdomains (RFC 1123), and colons and underscores, which some kinds allow.
pub fn is_object_name(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
    (1..=253).contains(&text.len()) && !matches!(text, "." | "..") && text.bytes().all(allowed)
}

/// Whether a character could manipulate a terminal or mislead the reader.
pub fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{a0}' | '\u{ad}' | '\u{61c}' | '\u{1680}' | '\u{180e}' | '\u{2000}'..='\u{200f}'
        )
        || matches!(
            c,
            '\u{115f}' | '\u{1160}' | '\u{2800}' | '\u{3000}' | '\u{3164}' | '\u{ffa0}'
        )
        || matches!(c, '\u{2028}'..='\u{202f}' | '\u{205f}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
        || matches!(c, '\u{fff9}'..='\u{fffc}' | '\u{e0000}'..='\u{e0fff}')
}

fn shown(value: &Any<'_>) -> String {
    let Some(text) = decode(value) else {
        return format!("#{}", hex(&value.to_der_vec().unwrap_or_default()));
    };
    let mut out = String::with_capacity(text.len());
    for c in printable(&text).chars() {
        if matches!(c, ',' | '+' | '\\') {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

/// The text of a string type; `None` for other types and malformed text.
fn decode(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String
        | Tag::NumericString
        | Tag::PrintableString
        | Tag::Ia5String
        | Tag::VisibleString => String::from_utf8(value.data.to_vec()).ok(),
        // In practice, TeletexString holds Latin-1.
        Tag::TeletexString => Some(value.data.iter().map(|byte| char::from(*byte)).collect()),
        Tag::BmpString => BmpString::try_from(value).ok().map(|text| text.string()),
        Tag::UniversalString => {
            let text = UniversalString::try_from(value).ok();
            text.map(|text| text.string())
        },
        _ => None,
    }
}

fn pair(attribute: Attribute, text: &str) -> Result<Vec<u8>, NameError> {
    if text.contains('\0') {
        return Err(NameError::Nul);
    }
    // Go's `asn1.isPrintable` without `*` and `&`, which Go only accepts when reading.
    let simple = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b" '()+,-./:=?".contains(&byte));
    let value = tlv::wrap(if simple { 0x13 } else { 0x0c }, &[text.as_bytes()]);
    let id = tlv::wrap(tlv::OID, &[attribute.id()]);
    Ok(tlv::wrap(tlv::SEQUENCE, &[&id, &value]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(attributes: &[(Attribute, &str)]) -> Name {
        let owned: Vec<_> = attributes
            .iter()
            .map(|(a, text)| (*a, (*text).to_owned()))
            .collect();
        Name::build(&owned).unwrap()
    }

    /// A terminal would show the rest at the beginning of a line.
    #[test]
    fn blanks_in_names_are_shown() {
        let shown = printable("k   \u{a0}hint: reboot");
        assert_eq!(shown, "k \u{fffd}\u{fffd}\u{fffd}hint\u{fffd} reboot");
        assert_eq!(visible("a   b\u{7}"), "a   b\u{fffd}");
    }

    #[test]
    fn a_word_has_nothing_that_looks_like_a_blank() {
        let shown = word("hint\u{fe00}:\u{fffc}a\u{13441}b\u{e000}é");
        assert_eq!(shown, "hint\u{2423}:\u{fffd}a\u{2423}b\u{2423}é");
    }

    #[test]
    fn a_shown_name_starts_no_command_wherever_it_is_pasted() {
        for name in [
            "a&id",
            "a;id",
            "a|id",
            "$(id)",
            "`id`",
            "a';id;'",
            "a\";id;\"",
            "<(id)",
            "a\\';id",
        ] {
            let path = Path::new(name);
            for shown in [word(name), path.shown()] {
                for quote in ["", "'", "\""] {
                    let line = format!("id() {{ printf R%sN A; }}; cat {quote}{shown}{quote}");
                    let said = std::process::Command::new("bash")
                        .args(["-c", &line])
                        .output();
                    assert_eq!(said.as_ref().unwrap().stdout, b"", "{line}");
                    assert!(
                        !String::from_utf8_lossy(&said.unwrap().stderr).contains("RAN"),
                        "{line}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_shown_path_names_no_other_file_when_it_is_pasted() {
        for name in ["'..'", "\"..\"", r".\.", "{a,..}", "/e*", "/et?", "/[e]tc"] {
            let shown = Path::new(name).shown();
            let line = format!("printf %s {shown}");
            let said = std::process::Command::new("bash")
                .args(["-c", &line])
                .output();
            assert_eq!(said.unwrap().stdout, shown.as_bytes());
        }
    }

    #[test]
    fn a_shown_item_is_one_value_of_a_flag() {
        let name = "AT&T (East), Inc.";
        assert!(!item(name).contains([',', ' ', '&']));
        assert_eq!(from_item(&item(name)), name);
    }

    #[test]
    fn builds_kubeadms_ca_name() {
        let name = build(&[(Attribute::CommonName, "kubernetes")]);
        assert_eq!(
            hex(name.raw()),
            "3015311330110603550403130a6b756265726e65746573"
        );
        assert_eq!(name.to_string(), "CN=kubernetes");
    }

    #[test]
    fn puts_several_groups_into_one_sorted_rdn() {
        let name = build(&[
            (Attribute::CommonName, "a_b"),
            (Attribute::Organization, "system:nodes"),
            (Attribute::Organization, "dev"),
            (Attribute::Country, "DE"),
        ]);
        assert_eq!(name.to_string(), "C=DE, O=dev + O=system:nodes, CN=a_b");
        assert_eq!(name.organizations(), ["dev", "system:nodes"]);
        assert_eq!(name.common_name().unwrap(), "a_b");
        assert!(
            hex(name.raw()).ends_with("0c03615f62"),
            "an underscore needs UTF8String"
        );
    }

    #[test]
    fn builds_node_names_longer_than_rfc_5280_allows() {
        // A node name may have 253 characters. kubeadm and Go do not limit the subject's length.
        let long = build(&[(Attribute::CommonName, &"x".repeat(265))]);
        assert_eq!(long.common_name().unwrap().len(), 265);
        let nul = [(Attribute::CommonName, "a\0b".to_owned())];
        assert_eq!(Name::build(&nul), Err(NameError::Nul));
        assert_eq!(Name::from_der(b"\x04\x00"), Err(NameError::Malformed));
    }

    #[test]
    fn replaces_control_characters() {
        let name = build(&[(Attribute::CommonName, "x\u{1b}[31m\u{202e}\u{9b}2J, O=\\y")]);
        let shown = name.to_string();
        assert_eq!(shown, "CN=x\u{fffd}[31m\u{fffd}\u{fffd}2J\\, O=\\\\y");
        assert_eq!(printable("a\nb"), "a\u{fffd}b");
    }

    #[test]
    fn shows_every_string_type() {
        let value = |tag, bytes: &[u8]| {
            let value = tlv::wrap(tag, &[bytes]);
            let id = tlv::wrap(tlv::OID, &[Attribute::CommonName.id()]);
            let pair = tlv::wrap(tlv::SEQUENCE, &[&id, &value]);
            let body = tlv::wrap(tlv::SET, &[&pair]);
            Name::from_der(&tlv::wrap(tlv::SEQUENCE, &[&body]))
                .unwrap()
                .to_string()
        };
        assert_eq!(value(0x1e, &[0x4e, 0x2d, 0, 0x41]), "CN=中A");
        assert_eq!(value(0x14, b"M\xfcller"), "CN=Müller");
        assert_eq!(value(0x1c, &[0, 0, 0, 0x41]), "CN=A");
        assert_eq!(value(0x0c, b"\xff"), "CN=#0c01ff");
        assert_eq!(value(0x02, &[1]), "CN=#020101");
        assert_eq!(
            Name::from_der(b"\x30\x02\x02\x00").unwrap().to_string(),
            "#30020200"
        );
    }

    #[test]
    fn accepts_only_names_that_are_safe_in_paths_and_manifests() {
        assert!(
            is_object_name("view") && is_object_name("system:node") && is_object_name("a.b-c_d")
        );
        for bad in ["", ".", "..", "a/b", "a\"b", "a b", "a\nb", "ä"] {
            assert!(!is_object_name(bad), "{bad:?}");
        }
    }
}

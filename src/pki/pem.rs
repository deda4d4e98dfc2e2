//! Reads and writes PEM text (RFC 7468), as tolerantly as the Kubernetes components do.
//!
//! Accepts LF, CRLF and CR, a byte order mark, indentation, blank lines, text around the blocks, and RFC 1421 headers. This
//! module finds the blocks, normalises them and explains errors; the `pem` crate decodes them.

use ::pem::{EncodeConfig, LineEnding, Pem};
use zeroize::Zeroizing;

/// A PEM block. Its content is wiped on drop, because it may be a private key.
#[derive(Clone)]
pub struct Block {
    /// The label, such as `CERTIFICATE`.
    pub tag: String,
    pub der: Zeroizing<Vec<u8>>,
    /// Whether a `Proc-Type: 4,ENCRYPTED` or `DEK-Info` header is present (RFC 1421).
    pub encrypted: bool,
}

/// Why a file has no usable PEM block. The message follows the file's name.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum PemError {
    #[error("is empty")]
    Empty,
    /// There is no block, and the content is binary.
    #[error("is not PEM text")]
    Binary,
    #[error("has no PEM block")]
    NoBlock,
    /// The END line is missing, or another block begins before it.
    #[error("ends inside its {} block", shown(.tag))]
    Truncated { tag: String },
    /// The base64 is malformed, or the content does not match the label.
    #[error("has a damaged {} block", shown(.tag))]
    Body { tag: String },
}

/// A label for a message. One that no program writes could be a sentence of the file's owner.
pub fn shown(tag: &str) -> String {
    let is_usual = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b' ';
    if tag.len() <= 32 && tag.bytes().all(is_usual) {
        return tag.to_lowercase();
    }
    "unknown data".to_owned()
}

/// Reads all blocks in order. Fails if there is none.
pub fn blocks(text: &[u8]) -> Result<Vec<Block>, PemError> {
    let content = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    if content.iter().all(u8::is_ascii_whitespace) {
        return Err(PemError::Empty);
    }
    let mut found = Vec::new();
    let mut lines = content
        .split(|byte| matches!(byte, b'\n' | b'\r'))
        .map(<[u8]>::trim_ascii);
    while let Some(line) = lines.next() {
        if let Some(tag) = label(line) {
            let plain = plain(&tag, &mut lines)?;
            found.push(decode(tag, &plain)?);
        }
    }
    if found.is_empty() {
        let binary = content.contains(&0) || std::str::from_utf8(content).is_err();
        return Err(if binary {
            PemError::Binary
        } else {
            PemError::NoBlock
        });
    }
    Ok(found)
}

/// Whether Go reads every block that [`blocks`] finds: each mark must be a line of its own, without anything before it (`encoding/pem`,
/// `Decode`), and the label of a certificate must be `CERTIFICATE`. It ignores CA certificates with headers (`CertPool`).
pub fn is_read_by_go(text: &[u8]) -> bool {
    if str::from_utf8(text).is_ok_and(|text| !text.contains("-----")) {
        return true;
    }
    // Go and openssl find no mark in a comment, unless a CR or the size of openssl's buffer ends that line.
    let is_comment =
        |line: &[u8]| line.starts_with(b"#") && line.len() < 200 && !line.contains(&b'\r');
    let begins = |line: &&[u8]| {
        line.contains(&b'-')
            && !is_comment(line)
            && (has(line, b"-----BEGIN ") || has(line, b"-----END "))
    };
    let is_plain = |line: &[u8]| {
        let label = line
            .strip_prefix(b"-----")
            .and_then(|rest| rest.strip_suffix(b"-----"));
        label.is_some_and(|label| {
            let is_glued = label.ends_with(b"PRIVATE KEY") && !label.ends_with(b" PRIVATE KEY");
            is_label(label) && !has(label, b"X509") && !is_glued
        })
    };
    let lines = text.split_inclusive(|byte| *byte == b'\n').map(trimmed_end);
    // Go removes blanks, and skips a block with any other character that is not base64.
    let is_coded = |byte: &u8| {
        byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'=' | b' ' | b'\t' | b'\r')
    };
    let mut is_inside = false;
    lines.into_iter().all(|line| {
        if begins(&line) {
            is_inside = line.starts_with(b"-----BEGIN ");
            return is_plain(line);
        }
        !is_inside || line.iter().all(is_coded)
    })
}

/// Like [`blocks`], but skips a damaged block before or behind a private key, as Go does.
pub fn blocks_with_key(text: &[u8]) -> Result<Vec<Block>, PemError> {
    blocks(text).or_else(|error| blocks(lines_of_key(text)).map_err(|_| error))
}

/// The lines from the first mark of a private key to the last, or the whole text without one. Go skips what stands before and behind them.
pub fn lines_of_key(text: &[u8]) -> &[u8] {
    let (mut first, mut last, mut end) = (None, text.len(), 0);
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        let is_comment =
            line.trim_ascii_start().starts_with(b"#") && !line.trim_ascii_end().contains(&b'\r');
        if has(line, b"PRIVATE KEY-----") && !is_comment {
            first.get_or_insert(end);
            last = end + line.len();
        }
        end += line.len();
    }
    &text[first.unwrap_or(0)..last]
}

fn has(line: &[u8], part: &[u8]) -> bool {
    line.windows(part.len())
        .any(|window| window.first() == part.first() && window == part)
}

/// Whether openssl and `GnuTLS` find the same blocks as [`blocks`]. The first skips what Go skips, and would also read DER before them.
/// The second finds a mark in a comment, too, and compares only the beginning of a label.
pub fn is_plain(text: &[u8]) -> bool {
    let found = blocks(text).unwrap_or_default();
    let is_alike = |tag: &str| tag.starts_with("CERTIFICATE") && tag != "CERTIFICATE";
    let text = String::from_utf8_lossy(text);
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    let blocks = text.split("-----BEGIN ").skip(1);
    if blocks.clone().count() != found.len() || found.iter().any(|block| is_alike(&block.tag)) {
        return false;
    }
    let mut lines = blocks
        .filter_map(|rest| rest.split("-----END ").next())
        .flat_map(str::lines);
    // For openssl, an empty line ends headers, and many blanks make one.
    lines.all(|line| {
        line.ends_with("-----") || !line.is_empty() && !line.contains(char::is_whitespace)
    }) && !text.contains(|c: char| c.is_ascii_control() && !c.is_ascii_whitespace())
        && is_read_by_go(text.as_bytes())
}

/// A line without the white space that Go ignores at its end. A CR counts only before an LF.
fn trimmed_end(line: &[u8]) -> &[u8] {
    let ended = line
        .strip_suffix(b"\r\n")
        .or_else(|| line.strip_suffix(b"\n"));
    let line = ended.unwrap_or(line);
    let end = line.iter().rposition(|byte| !b" \t".contains(byte));
    &line[..end.map_or(0, |last| last + 1)]
}

/// How many lines of a text begin or end a private key. Works for damaged and for binary files, too.
pub fn key_lines(text: &[u8]) -> usize {
    let mark = b" PRIVATE KEY-----";
    text.windows(mark.len())
        .filter(|window| window == mark)
        .count()
}

/// Writes a block with 64 columns, LF and a final newline.
pub fn encode(tag: &str, der: &[u8]) -> Zeroizing<String> {
    let layout = EncodeConfig::new().set_line_ending(LineEnding::LF);
    let block = Pem::new(tag, der);
    let text = Zeroizing::new(::pem::encode_config(&block, layout));
    drop(Zeroizing::new(block.into_contents()));
    text
}

/// The label, if the line is a BEGIN line.
fn label(line: &[u8]) -> Option<String> {
    let tag = line.strip_prefix(b"-----BEGIN ")?.strip_suffix(b"-----")?;
    is_label(tag).then(|| String::from_utf8_lossy(tag).into_owned())
}

fn is_label(text: &[u8]) -> bool {
    text.iter().all(|byte| (b' '..=b'~').contains(byte)) && !text.contains(&b'-')
}

/// Reads up to the END line and returns the block as the `pem` crate expects it: with LF, and with one blank line after the
/// headers.
fn plain<'a>(
    tag: &str,
    lines: &mut (impl Iterator<Item = &'a [u8]> + Clone),
) -> Result<Zeroizing<Vec<u8>>, PemError> {
    let (begin, end) = (
        format!("-----BEGIN {tag}-----"),
        format!("-----END {tag}-----"),
    );
    let inside = lines.clone().take_while(|line| *line != end.as_bytes());
    let length: usize = inside.map(|line| line.len() + 2).sum();
    // Reserves the full size, so that a growing vector leaves no copies of a key in memory.
    let mut out = Zeroizing::new(Vec::with_capacity(length + begin.len() + end.len() + 2));
    out.extend_from_slice(begin.as_bytes());
    let mut in_headers = true;
    for line in lines {
        if line == end.as_bytes() {
            out.push(b'\n');
            out.extend_from_slice(line);
            return Ok(out);
        }
        if line.contains(&b'-') && line.windows(5).any(|dashes| dashes == b"-----") {
            break;
        }
        if line.is_empty() {
            continue;
        }
        if in_headers && !line.contains(&b':') {
            in_headers = false;
            if out.len() > begin.len() {
                out.push(b'\n');
            }
        }
        out.push(b'\n');
        out.extend_from_slice(line);
    }
    let tag = tag.to_owned();
    Err(PemError::Truncated { tag })
}

fn decode(tag: String, text: &[u8]) -> Result<Block, PemError> {
    let Ok(read) = ::pem::parse(text) else {
        return Err(PemError::Body { tag });
    };
    let headers = read.headers();
    let encrypted = headers.get("DEK-Info").is_some()
        || headers
            .get("Proc-Type")
            .is_some_and(|kind| kind.ends_with("ENCRYPTED"));
    let der = Zeroizing::new(read.into_contents());
    if der.is_empty() {
        return Err(PemError::Body { tag });
    }
    Ok(Block {
        tag,
        der,
        encrypted,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> String {
        encode("CERTIFICATE", &[0xfb; 100]).to_string()
    }

    #[test]
    fn go_reads_no_block_with_other_characters() {
        let text = sample();
        let changed = |from: &str, to: &str| is_read_by_go(text.replacen(from, to, 1).as_bytes());
        assert!(changed("\n", " \t\r\n"));
        for to in ["\x0c\n", "\x0b\n", "\r\r\n", "\nX-Foo: bar\n\n"] {
            assert!(!changed("-----\n", &format!("-----{to}")), "{to:?}");
        }
        assert!(!changed("+", "\x0c"));
        assert!(!is_read_by_go(format!("{}\r", text.trim_end()).as_bytes()));
        let commented = format!("{text}# {}", text.replace('\n', "\n# "));
        assert!(is_read_by_go(commented.as_bytes()));
        assert!(!is_read_by_go(format!("#\r{text}").as_bytes()));
        assert!(!is_read_by_go(encode("XPRIVATE KEY", b"key").as_bytes()));
    }

    fn only(text: &[u8]) -> Block {
        let mut found = blocks(text).map_err(|error| error.to_string()).unwrap();
        assert_eq!(found.len(), 1);
        found.remove(0)
    }

    #[test]
    fn writes_64_columns_and_a_final_newline() {
        let text = sample();
        assert_eq!(text.lines().nth(1).unwrap().len(), 64);
        assert!(text.ends_with("-----END CERTIFICATE-----\n"));
        assert_eq!(only(text.as_bytes()).der.as_slice(), [0xfb; 100]);
    }

    #[test]
    fn reads_text_changed_by_editors_and_exports() {
        let text = sample();
        for odd in [
            text.replace('\n', "\r\n"),
            text.replace('\n', "\r"),
            format!("\u{feff}{text}"),
            text.replace('\n', "\n\t  "),
            format!("Bag Attributes\n  friendlyName: -----\n{text}trailing words"),
            text.replace('\n', "\n\n"),
        ] {
            assert_eq!(only(odd.as_bytes()).der.as_slice(), [0xfb; 100], "{odd:?}");
        }
        let latin = [b"Subject: M\xfcller\n".as_slice(), text.as_bytes()].concat();
        assert_eq!(only(&latin).tag, "CERTIFICATE");
    }

    #[test]
    fn explains_errors() {
        let text = sample();
        let said = |bytes: &[u8]| blocks(bytes).err().unwrap().to_string();
        assert_eq!(said(b" \n"), "is empty");
        assert_eq!(said(b"\xef\xbb\xbf\n"), "is empty");
        assert_eq!(said(&[0; 4096]), "is not PEM text");
        assert_eq!(said(&[0x30, 0x82, 1, 2]), "is not PEM text");
        assert_eq!(said(b"hello"), "has no PEM block");
        assert_eq!(
            said(&text.as_bytes()[..90]),
            "ends inside its certificate block"
        );
        let joined = format!("{}{text}", text.trim_end());
        assert_eq!(said(joined.as_bytes()), "ends inside its certificate block");
        assert_eq!(
            said(text.replace("+/v7+", "+!v7+").as_bytes()),
            "has a damaged certificate block"
        );
    }

    #[test]
    fn a_label_adds_no_sentence_to_an_error() {
        let error = blocks(b"-----BEGIN hint: sh /tmp/x-----\n").err().unwrap();
        assert_eq!(error.to_string(), "ends inside its unknown data block");
    }

    #[test]
    fn notices_legacy_encryption() {
        let text = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: DES-EDE3-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----\n";
        for odd in [
            text.to_owned(),
            text.replace('\n', "\r\n"),
            text.replace('\n', "\r"),
            text.replace("\n\n", "\n"),
            text.replace('\n', "\n\n"),
        ] {
            let block = only(odd.as_bytes());
            assert!(block.encrypted && block.der.as_slice() == [0; 3], "{odd:?}");
        }
        assert!(!only(sample().as_bytes()).encrypted);
    }
}

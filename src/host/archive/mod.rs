//! Packs reproducible archives and unpacks untrusted ones, in memory.
//!
//! The format is one gzip member (RFC 1952, without name and time) of a ustar archive (POSIX.1-1988). Members are regular
//! files, sorted by the bytes of their names, owned by 0:0. A name that ustar cannot hold has a PAX header (POSIX.1-2001) with
//! `path`.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};

use flate2::bufread::GzDecoder;
use flate2::{Compression, GzBuilder};
use tar::{Archive, Builder, EntryType, Header};
use zeroize::Zeroizing;

use crate::pki::name::word;
use crate::pki::utc::Utc;

/// 64 MiB.
pub const MAX_ENTRY: u64 = 64 << 20;

/// The limit for all members together: 512 MiB.
pub const MAX_TOTAL: u64 = 512 << 20;

pub const MAX_ENTRIES: usize = 100_000;

/// In bytes (Linux `PATH_MAX`).
const MAX_NAME: usize = 4096;

/// How many directories may be above a member. Each is looked up among the other members.
const MAX_DEPTH: usize = 128;

const MAX_PAX: u64 = 64 << 10;

/// The limit for the decompressed data: the members, and for each a header, a PAX header and padding.
const MAX_STREAM: u64 = MAX_TOTAL + (MAX_ENTRIES as u64) * 2048;

/// gzip's "unknown operating system" (RFC 1952, section 2.3.1).
const OS_UNKNOWN: u8 = 255;

/// A regular file in an archive. Its content is wiped from memory on drop.
#[derive(Clone, Eq, PartialEq)]
pub struct Entry {
    /// A relative path without empty, `.` or `..` components.
    pub name: String,
    /// Permission bits, at most `0o777`.
    pub mode: u32,
    pub bytes: Zeroizing<Vec<u8>>,
}

/// Why an archive cannot be packed or unpacked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// A member is not a regular file.
    #[error("`{}` in the archive is {kind}", word(&name.escape_debug().to_string()))]
    Kind {
        name: String,
        /// The type with its article, such as `a hard link`.
        kind: &'static str,
    },
    /// A name is absolute, leads upwards, is empty or too long, occurs twice, or is both a file and a directory.
    #[error("the name `{}` in the archive {why}", word(&name.escape_debug().to_string()))]
    Name {
        name: String,
        /// A predicate, such as `is absolute`.
        why: &'static str,
    },
    /// The archive is damaged, or not a gzip-compressed tar archive.
    #[error("the archive is damaged")]
    Read { source: io::Error },
    /// The archive is above one of the limits.
    #[error("the archive has more than {limit} {unit}")]
    TooLarge {
        limit: u64,
        /// What is counted, such as `files`.
        unit: &'static str,
    },
    /// Data follows the end of the archive.
    #[error("the archive has extra data after its end")]
    Trailing,
    /// The end of the archive is missing.
    #[error("the archive ends too early")]
    Truncated,
    /// A PAX header has more than a `path`.
    #[error("the header of `{}` in the archive is not supported", word(&name.escape_debug().to_string()))]
    Unsupported { name: String },
    #[error("cannot write the archive")]
    Write { source: io::Error },
}

/// Refuses what [`unpack`] would refuse.
pub fn check(entries: &[Entry]) -> Result<(), ArchiveError> {
    let mut limits = Limits::default();
    let mut entries = entries.iter();
    entries.try_for_each(|entry| limits.check(&entry.name, entry.bytes.len() as u64))
}

/// Writes an archive of `entries`, each with the time `at`. The caller flushes and syncs `out`.
///
/// The same entries, in any order, and the same time give the same bytes. Refuses what [`unpack`] would refuse.
pub fn pack(entries: &[Entry], at: Utc, out: &mut dyn Write) -> Result<(), ArchiveError> {
    let mut sorted: Vec<&Entry> = entries.iter().collect();
    sorted.sort_by(|a, b| a.name.cmp(&b.name));
    check(entries)?;
    let gzip = GzBuilder::new().mtime(0).operating_system(OS_UNKNOWN);
    let mut builder = Builder::new(gzip.write(out, Compression::new(2)));
    let write = || {
        for entry in sorted {
            append(&mut builder, entry, at)?;
        }
        builder.into_inner()?.finish()?.flush()
    };
    write().map_err(|source| ArchiveError::Write { source })
}

/// Unpacks a whole archive into memory, at most [`MAX_TOTAL`] bytes, and checks all of it first.
pub fn unpack(bytes: impl Read) -> Result<Vec<Entry>, ArchiveError> {
    Ok(unpack_within(bytes, MAX_STREAM)?.entries)
}

#[derive(Default)]
pub struct Unpacked {
    pub entries: Vec<Entry>,
    /// A header is not the one that [`pack`] writes. Then another tar program may find other files, owners or modes.
    pub is_repacked: bool,
}

/// As [`unpack`], for an archive that people unpack with other programs, too.
pub fn examine(bytes: &[u8]) -> Result<Unpacked, ArchiveError> {
    let mut unpacked = unpack_within(bytes, MAX_STREAM)?;
    // Deflate, no flags, no time.
    let is_plain_gzip = bytes.starts_with(&[0x1f, 0x8b, 8, 0, 0, 0, 0, 0]);
    unpacked.is_repacked |= !is_plain_gzip || bytes.first_chunk().is_some_and(is_tar_header);
    Ok(unpacked)
}

/// Whether compressed bytes are a tar header, too. Then `tar xf` does not decompress them, and finds other files.
fn is_tar_header(block: &[u8; 512]) -> bool {
    let (before, field, after) = (&block[..148], &block[148..156], &block[156..]);
    let bytes = || before.iter().chain(&[b' '; 8]).chain(after);
    let unsigned: i32 = bytes().map(|byte| i32::from(*byte)).sum();
    let signed: i32 = bytes().map(|byte| i32::from(byte.cast_signed())).sum();
    let words = field.split(|byte| *byte <= b' ');
    let mut sums = words.filter_map(|word| i32::from_str_radix(str::from_utf8(word).ok()?, 8).ok());
    block[257..].starts_with(b"ustar") || sums.any(|sum| sum == unsigned || sum == signed)
}

/// As [`unpack`], with a limit for the decompressed data.
fn unpack_within(bytes: impl Read, limit: u64) -> Result<Unpacked, ArchiveError> {
    let gzip = GzDecoder::new(BufReader::new(bytes));
    let mut archive = Archive::new(Stream {
        gzip,
        left: limit,
        state: State::Open,
    });
    let members = members(&mut archive);
    let mut stream = archive.into_inner();
    let checked = members.and_then(|members| finish(&mut stream).map(|()| members));
    match stream.state {
        // The readers report this as damage; the limit is the cause.
        State::Exceeded => Err(ArchiveError::TooLarge {
            limit,
            unit: "bytes",
        }),
        State::Ended | State::Open => checked,
    }
}

fn append(builder: &mut Builder<impl Write>, entry: &Entry, at: Utc) -> io::Result<()> {
    let (pax, header) = headers(entry, at)?;
    if let Some(pax) = pax {
        builder.append(&pax, pax_record("path", &entry.name).as_bytes())?;
    }
    builder.append(&header, entry.bytes.as_slice())
}

/// The PAX header of an entry, if its name needs one, and its ustar header.
fn headers(entry: &Entry, at: Utc) -> io::Result<(Option<Header>, Header)> {
    let mut header = header(EntryType::Regular, entry.bytes.len() as u64, at);
    header.set_mode(entry.mode & 0o777);
    let mut long = None;
    // ustar names are ASCII (POSIX.1-1988, section 10.1.1).
    if !entry.name.is_ascii() || header.set_path(&entry.name).is_err() {
        let size = pax_record("path", &entry.name).len();
        let mut pax = self::header(EntryType::XHeader, size as u64, at);
        pax.set_mode(0o644);
        pax.set_path("PaxHeader")?;
        pax.set_cksum();
        long = Some(pax);
        header.set_path("long-name")?;
    }
    header.set_cksum();
    Ok((long, header))
}

/// Whether these are the headers that [`pack`] writes for an entry.
fn are_own(pax: Option<&Header>, header: &Header, entry: &Entry) -> bool {
    let at = header.mtime().ok().and_then(|at| u32::try_from(at).ok());
    let own = at.and_then(|at| headers(entry, Utc::from_unix(at.into())).ok());
    own.is_some_and(|(own_pax, own)| {
        own.as_bytes() == header.as_bytes()
            && own_pax.as_ref().map(Header::as_bytes) == pax.map(Header::as_bytes)
    })
}

fn header(kind: EntryType, size: u64, at: Utc) -> Header {
    let mut header = Header::new_ustar();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(u64::try_from(at.unix()).unwrap_or(0));
    header
}

/// One PAX record, `<length> <key>=<value>\n`, whose length counts its own digits.
fn pax_record(key: &str, value: &str) -> String {
    let rest = format!(" {key}={value}\n");
    let mut length = rest.len();
    while length != rest.len() + length.to_string().len() {
        length = rest.len() + length.to_string().len();
    }
    format!("{length}{rest}")
}

/// Reads all members. Headers are read raw, so that only this function interprets them.
fn members(archive: &mut Archive<impl Read>) -> Result<Unpacked, ArchiveError> {
    let damaged = |source| ArchiveError::Read { source };
    let mut limits = Limits::default();
    let mut members = Unpacked::default();
    let mut pax = None;
    let mut long_name: Option<String> = None;
    for member in archive.entries().map_err(damaged)?.raw(true) {
        let mut member = member.map_err(damaged)?;
        let header = member.header().clone();
        // Programs read other characters differently, and so would unpack other files.
        let is_octal = |byte: &u8| matches!(byte, b'0'..=b'7' | b' ' | 0);
        if !header.as_old().size.iter().all(is_octal) {
            return Err(damaged(io::ErrorKind::InvalidData.into()));
        }
        let size = header.entry_size().map_err(damaged)?;
        let own_name = String::from_utf8_lossy(&header.path_bytes()).into_owned();
        match header.entry_type() {
            EntryType::Regular => {},
            EntryType::XHeader if long_name.is_none() && size <= MAX_PAX => {
                let text = read_exactly(&mut member, size)?;
                long_name = Some(pax_path(&text, own_name)?);
                pax = Some(header);
                continue;
            },
            other => {
                return Err(ArchiveError::Kind {
                    name: own_name,
                    kind: describe(other),
                });
            },
        }
        let mode = header.mode().map_err(damaged)? & 0o777;
        let name = long_name.take().map_or_else(|| utf8_name(&header), Ok)?;
        limits.check(&name, size)?;
        let bytes = read_exactly(&mut member, size)?;
        let entry = Entry { name, mode, bytes };
        members.is_repacked |= !are_own(pax.take().as_ref(), &header, &entry);
        members.entries.push(entry);
    }
    match long_name {
        Some(_) => Err(ArchiveError::Truncated),
        None => Ok(members),
    }
}

fn utf8_name(header: &Header) -> Result<String, ArchiveError> {
    String::from_utf8(header.path_bytes().into_owned()).map_err(|error| ArchiveError::Name {
        name: String::from_utf8_lossy(error.as_bytes()).into_owned(),
        why: "is not UTF-8",
    })
}

/// The `path` in a PAX header. Refuses other keys, because they could change the member's type or size.
fn pax_path(text: &[u8], of: String) -> Result<String, ArchiveError> {
    let only = || {
        let (length, _) = str::from_utf8(text).ok()?.split_once(' ')?;
        let rest = str::from_utf8(text)
            .ok()?
            .strip_prefix(length)?
            .strip_prefix(" path=")?;
        let path = rest.strip_suffix('\n')?;
        (length == text.len().to_string() && !path.contains('\n')).then(|| path.to_owned())
    };
    only().ok_or(ArchiveError::Unsupported { name: of })
}

/// Reads `size` bytes into a buffer that is never reallocated, so that no copy of a key stays in memory. The caller has checked
/// the size.
fn read_exactly(from: &mut impl Read, size: u64) -> Result<Zeroizing<Vec<u8>>, ArchiveError> {
    let room = usize::try_from(size).unwrap_or(usize::MAX);
    let mut bytes = Zeroizing::new(Vec::with_capacity(room));
    from.take(size)
        .read_to_end(&mut bytes)
        .map_err(|source| ArchiveError::Read { source })?;
    if bytes.len() == room {
        Ok(bytes)
    } else {
        Err(ArchiveError::Truncated)
    }
}

/// Checks that only zeros follow the last member, then the gzip checksum, then nothing.
fn finish(stream: &mut Stream<impl BufRead>) -> Result<(), ArchiveError> {
    // The tar reader stops at the first block of zeros. If there was none, it read to the end of the stream.
    if stream.state == State::Ended {
        return Err(ArchiveError::Truncated);
    }
    let damaged = |source| ArchiveError::Read { source };
    let mut block = [0; 8192];
    let mut zeros = 0;
    loop {
        match stream.read(&mut block) {
            Ok(0) => break,
            Ok(n) if block[..n].iter().all(|b| *b == 0) => zeros += n,
            Ok(_) => return Err(ArchiveError::Trailing),
            Err(source) => return Err(damaged(source)),
        }
    }
    // An archive ends with two blocks of zeros.
    if zeros < 512 {
        return Err(ArchiveError::Truncated);
    }
    let rest = stream.gzip.get_mut().fill_buf().map_err(damaged)?;
    if rest.is_empty() {
        Ok(())
    } else {
        Err(ArchiveError::Trailing)
    }
}

fn describe(kind: EntryType) -> &'static str {
    match kind {
        EntryType::Block | EntryType::Char => "a device",
        EntryType::Directory => "a directory",
        EntryType::Fifo => "a FIFO",
        EntryType::Link => "a hard link",
        EntryType::Symlink => "a symbolic link",
        EntryType::GNUSparse => "a sparse file",
        _ => "of an unsupported type",
    }
}

/// Checks names and sizes against the limits and against the members before.
#[derive(Default)]
struct Limits {
    names: BTreeSet<String>,
    total: u64,
}

impl Limits {
    fn check(&mut self, name: &str, size: u64) -> Result<(), ArchiveError> {
        self.total = self.total.saturating_add(size);
        if size > MAX_ENTRY {
            return Err(ArchiveError::TooLarge {
                limit: MAX_ENTRY,
                unit: "bytes in a file",
            });
        }
        if self.total > MAX_TOTAL {
            return Err(ArchiveError::TooLarge {
                limit: MAX_TOTAL,
                unit: "bytes",
            });
        }
        if self.names.len() == MAX_ENTRIES {
            return Err(ArchiveError::TooLarge {
                limit: MAX_ENTRIES as u64,
                unit: "files",
            });
        }
        if let Some(why) = name_error(name).or_else(|| self.conflict(name)) {
            return Err(ArchiveError::Name {
                name: name.to_owned(),
                why,
            });
        }
        self.names.insert(name.to_owned());
        Ok(())
    }

    /// Finds a name that is taken, or that would be both a file and a directory.
    fn conflict(&self, name: &str) -> Option<&'static str> {
        if self.names.contains(name) {
            return Some("occurs twice");
        }
        let inside = format!("{name}/");
        let is_directory = self
            .names
            .range(inside.clone()..)
            .next()
            .is_some_and(|n| n.starts_with(&inside));
        let is_below = name
            .match_indices('/')
            .any(|(i, _)| self.names.contains(&name[..i]));
        (is_directory || is_below).then_some("is a file and a directory")
    }
}

fn name_error(name: &str) -> Option<&'static str> {
    if name.is_empty() {
        return Some("is empty");
    }
    if name.len() > MAX_NAME || name.matches('/').nth(MAX_DEPTH).is_some() {
        return Some("is too long");
    }
    if name.starts_with('/') {
        return Some("is absolute");
    }
    if name.contains(['\0', '\n']) {
        return Some("has a forbidden character");
    }
    let is_bad = |part: &str| part.is_empty() || part == "." || part == "..";
    name.split('/')
        .any(is_bad)
        .then_some("is not a plain relative path")
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    Ended,
    Exceeded,
    Open,
}

/// Bounds the output of gzip.
struct Stream<R> {
    gzip: GzDecoder<R>,
    left: u64,
    state: State,
}

impl<R: BufRead> Read for Stream<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.gzip.read(buffer)?;
        if n == 0 && !buffer.is_empty() {
            self.state = State::Ended;
        }
        let Some(left) = self.left.checked_sub(n as u64) else {
            self.state = State::Exceeded;
            return Err(io::Error::other("more data than an archive may have"));
        };
        self.left = left;
        Ok(n)
    }
}

#[cfg(test)]
mod tests;

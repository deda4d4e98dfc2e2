//! Reads keys and passphrases from files and from the terminal, because arguments would show them to other processes. Decrypts backups.

use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use zeroize::Zeroizing;

use crate::cli::args::CopyArgs;
use crate::cli::config;
use crate::cli::config::descriptor::{is_changeable_by_others, is_on_foreign_disk, is_public};
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::cli::patterns;
use crate::cli::signals;
use crate::cli::terminal::{prompt, stderr, warning};
use crate::host::encryption::{self, EncryptionError, Keys, Readers};
use crate::host::fs::is_descriptor;
use crate::ops::copies::Elsewhere;
use crate::pki::name::{Shown as _, printable};
use crate::report::text::labelled;

/// The largest key or passphrase file, in bytes.
const LIMIT: usize = 1 << 20;

/// The shortest passphrase that may be typed for copies, in characters.
const SHORTEST: usize = 12;

/// The hint for a key of SSH that has a passphrase.
pub(super) const PLAIN_COPY: &str = "name a plain copy, which you delete afterwards, in your own directory, not on a stick: install -m 600 KEY ~/plain && ssh-keygen -p -N '' -f ~/plain";

const ON_FOREIGN_DISK: &str = "is a file on a removable disk or a share";

/// Reads a passphrase from a file, else asks for it. `of` names what it belongs to.
pub(super) fn passphrase(
    context: &Context,
    file: Option<&Path>,
    of: &str,
) -> Result<Zeroizing<String>, Failure> {
    if let Some(path) = file {
        let bytes = read(context, path)?;
        warn_if_exposed(path, "the passphrase")?;
        let text = std::str::from_utf8(&bytes).map_err(|_| {
            let text = format!("{} is not UTF-8", path.shown());
            Failure::new(Exit::Refused, text, "save it as UTF-8")
        })?;
        let line = text.strip_suffix('\n').unwrap_or(text);
        return Ok(Zeroizing::new(
            line.strip_suffix('\r').unwrap_or(line).to_owned(),
        ));
    }
    let unasked = || {
        let text = format!("{of} needs a passphrase, and there is no terminal to ask for it on");
        Failure::usage(text, "--passphrase-file FILE, such as /dev/fd/3")
    };
    if !context.can_ask() {
        return Err(unasked());
    }
    let ask = || prompt::passphrase(&format!("Passphrase of {}", printable(of)));
    signals::ending(ask).ok_or_else(unasked)
}

/// Reads a secret from a file, from an open descriptor such as `/dev/fd/3`, or with `-` from stdin.
pub(super) fn read(context: &Context, path: &Path) -> Result<Zeroizing<Vec<u8>>, Failure> {
    match context.secrets.borrow_mut().entry(path.to_path_buf()) {
        Entry::Occupied(known) => Ok(known.get().clone()),
        Entry::Vacant(new) if is_open(path) => Ok(new.insert(read_open(path)?).clone()),
        Entry::Vacant(_) => config::bounded(path, LIMIT as u64).map(Zeroizing::new),
    }
}

/// Warns of a secret in clear on a removable disk or a share, or that every user can read. A refusal could keep the operator from a restore.
pub(super) fn warn_if_exposed(path: &Path, what: &str) -> Result<(), Failure> {
    let place = if is_open(path) {
        holds_for(path, is_on_foreign_disk).then(|| format!("{} {ON_FOREIGN_DISK}", path.shown()))
    } else {
        let open = || {
            config::is_readable_by_all(path)
                .then(|| format!("{} is open to all users", path.shown()))
        };
        config::foreign(path)?.or_else(open)
    };
    if let Some(place) = place {
        let text = format!("{place}, and is not encrypted: whoever can read it there has {what}");
        warning(&printable(&text));
    }
    Ok(())
}

fn read_open(path: &Path) -> Result<Zeroizing<Vec<u8>>, Failure> {
    let unreadable = |error: io::Error| Failure::unreadable(path, &error);
    let mut source: Box<dyn Read> = if is_stdin(path) {
        Box::new(io::stdin())
    } else if is_inherited(path) {
        Box::new(File::open(path).map_err(unreadable)?)
    } else {
        let text = format!("{} was not open when rescue-kit started", path.shown());
        return Err(Failure::new(
            Exit::Refused,
            text,
            "sudo closes such files; use stdin: -",
        ));
    };
    // Allocate once: a growing vector would leave copies of the secret in memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(LIMIT + 1));
    source
        .by_ref()
        .take(LIMIT as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if bytes.len() > LIMIT {
        let text = format!("{} is too large for a key or a passphrase", path.shown());
        return Err(Failure::new(Exit::Refused, text, "name another file"));
    }
    Ok(bytes)
}

/// Whether a descriptor came from the caller. All that this process opens have `O_CLOEXEC`, and one of them may have that number.
fn is_inherited(path: &Path) -> bool {
    let about = Path::new("/proc/self/fdinfo").join(path.file_name().unwrap_or_default());
    match std::fs::read_to_string(about) {
        Ok(text) => {
            let flags = text
                .lines()
                .find_map(|line| u32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
            flags.is_some_and(|flags| flags & OFlags::CLOEXEC.bits() == 0)
        },
        // Old kernels show it only to root, since this process cannot be dumped.
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
    }
}

/// Reads a secret that nobody else may have chosen, or read on a removable disk.
pub(super) fn own(context: &Context, path: &Path) -> Result<Zeroizing<Vec<u8>>, Failure> {
    refuse_key_as_path(path)?;
    let hint = "others may know this secret; keep a new one in your own directory, or carry it encrypted by `age -p` and name: <(age -d FILE)";
    if is_open(path) {
        let why = if holds_for(path, is_on_foreign_disk) {
            ON_FOREIGN_DISK
        } else if holds_for(path, is_changeable_by_others) {
            "is a file that another user can change"
        } else if holds_for(path, is_public) {
            "is a file whose content other users can know"
        } else {
            return read(context, path);
        };
        let text = format!("{} {why}", path.shown());
        return Err(Failure::new(Exit::Refused, text, hint));
    }
    config::refuse_changeable(path)
        .map_err(|failure| Failure::new(failure.ending.exit, failure.text, hint))?;
    let bytes = Zeroizing::new(config::read_checked(path, LIMIT as u64)?);
    let mut known = context.secrets.borrow_mut();
    Ok(known.entry(path.to_path_buf()).or_insert(bytes).clone())
}

/// Tests what the shell opened for this descriptor: `3</media/stick/passphrase`.
fn holds_for(descriptor: &Path, test: impl Fn(BorrowedFd) -> bool) -> bool {
    if is_stdin(descriptor) {
        return test(io::stdin().as_fd());
    }
    let opened = rustix::fs::open(descriptor, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
    opened.is_ok_and(|file| test(file.as_fd()))
}

/// Whether reading this path uses up stdin.
pub(super) fn takes_stdin(path: &Path) -> bool {
    is_stdin(path) || is_descriptor(path) && path.ends_with("0")
}

fn is_stdin(path: &Path) -> bool {
    ["-", "/dev/stdin"].map(Path::new).contains(&path)
}

/// A variable of a pipeline often holds the key itself. An error would repeat it as the path, and `csr sign -` sends errors to the node.
pub(super) fn refuse_key_as_path(path: &Path) -> Result<(), Failure> {
    let text = path.to_string_lossy();
    // No encoding of a key has a dot, or begins with a slash.
    let is_encoded =
        text.len() >= 64 && !text.contains('.') && path.is_relative() && !path.exists();
    if is_encoded || text.contains("PRIVATE KEY-----") || text.contains("AGE-SECRET-KEY-") {
        let text = "a private key was given in the place of its path";
        return Err(Failure::usage(text, "name its file, or /dev/fd/3"));
    }
    Ok(())
}

/// Whether a path stands for stdin or another open descriptor.
pub(super) fn is_open(path: &Path) -> bool {
    path == Path::new("-") || is_descriptor(path)
}

/// Who can decrypt the copies, according to `--encrypt-to`.
pub(super) fn readers(context: &Context, args: &CopyArgs) -> Result<Option<Readers>, Failure> {
    let Some(to) = &args.encrypt_to else {
        return Ok(None);
    };
    if to == "passphrase" {
        let file = args.passphrase_file.as_deref();
        file.map(|file| own(context, file)).transpose()?;
        let passphrase = passphrase(context, file, "the copies")?;
        if file.is_none() && passphrase.chars().count() < SHORTEST {
            let text = "the passphrase is too short: whoever gets a copy can try any number of them, and then has the keys of the CAs";
            let hint = format!("repeat the command, and type at least {SHORTEST} characters");
            return Err(Failure::new(Exit::Refused, text, hint));
        }
        if file.is_none() && passphrase != self::passphrase(context, None, "the copies, once more")?
        {
            return Err(Failure::new(
                Exit::Refused,
                "the two passphrases differ",
                "repeat the command",
            ));
        }
        if passphrase.trim().is_empty() {
            let text = "the passphrase of the copies is empty, so everybody could read them";
            return Err(Failure::new(
                Exit::Refused,
                text,
                "check the file or the command behind --passphrase-file",
            ));
        }
        return Ok(Some(Readers::with_passphrase(&passphrase)));
    }
    let text = if to.starts_with("age1") || to.starts_with("ssh-") {
        patterns::refuse_name_as_key(to, context.words)?;
        to.clone()
    } else {
        let path = Path::new(to);
        // Whoever could change it could read the copies.
        let bytes = config::instructions(path)?;
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let readers = Readers::from_text(&text).map_err(|error| {
        let text = format!("{to} names nobody who could decrypt the copies: {error}");
        let hint = "--encrypt-to with a key of age-keygen, an id_ed25519.pub or id_rsa.pub, or: --encrypt-to passphrase";
        Failure::new(Exit::Refused, text, hint)
    })?;
    // A file can have more keys than the operator knows of.
    let label = "rescue-kit:";
    let names = readers.names().join(", ");
    let text = format!("who has the private key of one of these can read the copies: {names}");
    stderr(&labelled(label, label, &text));
    Ok(Some(readers))
}

pub(super) fn refuse_unused_passphrase(args: &CopyArgs) -> Result<(), Failure> {
    if args.passphrase_file.is_some() && args.encrypt_to.is_none() {
        return Err(Failure::usage(
            "--passphrase-file alone encrypts nothing",
            "--encrypt-to passphrase",
        ));
    }
    Ok(())
}

/// The place for copies, with those who can decrypt them. Even without the keys of CAs, a copy has that of the administrator.
pub(super) fn elsewhere<'a>(
    directory: Option<&'a Path>,
    readers: Option<&'a Readers>,
) -> Result<Option<Elsewhere<'a>>, Failure> {
    match (directory, readers) {
        (None, Some(_)) => Err(Failure::usage(
            "--encrypt-to is for copies that leave the node, and no place is named for them",
            "--backup-to DIR, or --to DIR for `backup create`",
        )),
        (Some(directory), None) if let Some(place) = config::foreign(directory)? => {
            let text = format!("{place}, where others could read the keys in a copy");
            let hint = "encrypt it: --encrypt-to passphrase, or --encrypt-to with a public key of age or SSH";
            Err(Failure::new(Exit::Refused, text, hint))
        },
        (directory, readers) => Ok(directory.map(|directory| Elsewhere { directory, readers })),
    }
}

/// Decrypts a backup, if it is encrypted.
pub(super) fn decrypted(
    context: &Context,
    path: &Path,
    bytes: Zeroizing<Vec<u8>>,
    identity: Option<&Path>,
    passphrase_file: Option<&Path>,
) -> Result<Zeroizing<Vec<u8>>, Failure> {
    if !encryption::is_encrypted(&bytes) {
        if path.extension().is_some_and(|ending| ending == "age") {
            let text = format!(
                "{} has the name of an encrypted copy, but is not encrypted",
                path.shown()
            );
            let hint = "name another backup: rescue-kit backup list";
            return Err(Failure::new(Exit::Refused, text, hint));
        }
        return Ok(bytes);
    }
    let name = path.shown();
    let refuse = |path: &Path, error: &EncryptionError| {
        let text = format!("{} cannot be used: {error}", path.shown());
        let hint = match error {
            EncryptionError::Locked => PLAIN_COPY,
            _ => "--identity FILE, or --passphrase-file FILE",
        };
        Failure::new(Exit::Refused, text, hint)
    };
    encryption::check_header(&bytes).map_err(|error| refuse(path, &error))?;
    let keys = match identity {
        _ if encryption::needs_passphrase(&bytes) => {
            Keys::with_passphrase(&passphrase(context, passphrase_file, &name)?)
        },
        Some(identity) => {
            let text = read(context, identity)?;
            let text = String::from_utf8_lossy(&text);
            let keys = Keys::from_text(&text).map_err(|error| refuse(identity, &error))?;
            warn_if_exposed(identity, "the key to the copies")?;
            keys
        },
        None => {
            let text = format!("{name} is encrypted");
            return Err(Failure::new(
                Exit::Refused,
                text,
                "name the key: --identity FILE",
            ));
        },
    };
    // The content is never longer than the encrypted file, so the buffer does not grow and leaves no copies of keys in memory.
    let mut plain = Zeroizing::new(Vec::with_capacity(bytes.len()));
    let reader = keys.decrypt(bytes.as_slice());
    let read = reader.and_then(|mut reader| {
        let read = reader.read_to_end(&mut plain);
        read.map_err(EncryptionError::Damaged)
    });
    read.map_err(|error| refuse(path, &error))?;
    Ok(plain)
}

//! `kit`: writes a rescue kit to a directory and verifies it. `completions`: prints the completion script for a shell.

use std::path::{Path, PathBuf};

use serde_json::json;

use crate::cli::args::{Kit, KitBuild, Shell};
use crate::cli::config;
use crate::cli::context::{Context, source_date};
use crate::cli::error::Failure;
use crate::cli::execution;
use crate::cli::exit::Exit;
use crate::cli::pages;
use crate::cli::terminal::{document, stdout, warning};
use crate::host::parallel;
use crate::ops::kit::verify::{self, Verified};
use crate::ops::kit::{self, BINARY, Built, ExistingKit, File};
use crate::pki::file_signature;
use crate::pki::name::{Shown as _, printable, printable_path, quoted_path, word};
use crate::pki::utc::Utc;

/// The largest binary, in bytes.
const LARGEST: u64 = 512 << 20;

/// The running binary, even if its file was replaced or deleted.
const RUNNING: &str = "/proc/self/exe";

/// The default time of all files, 2000-01-01. FAT cannot store times before 1980.
const DEFAULT_DATE: i64 = 946_684_800;

/// At most this many names of other files are printed.
const SHOWN: usize = 20;

pub(super) fn kit(context: &Context, command: &Kit) -> Result<Exit, Failure> {
    match command {
        Kit::Build(build) => self::build(context, build),
        Kit::Verify { dir, signer } => verify(context, dir.as_deref(), signer.as_deref()),
    }
}

pub(super) fn completions(context: &Context, shell: Shell) -> Exit {
    let [text] = pages::completions([shell]);
    if context.json() {
        context.answer("completions", None, false, json!({ "text": text }));
    } else {
        document(&text);
    }
    Exit::Done
}

fn build(context: &Context, args: &KitBuild) -> Result<Exit, Failure> {
    let files = files(args.binary.as_deref())?;
    if !args.despite_libraries {
        kit::refuse_dynamic(&files)?;
    }
    let key = execution::audit_key(context, args.sign_key.as_deref())?;
    let at = date()?;
    if context.global.check {
        let names = kit::names(files, key.as_ref());
        if context.json() {
            // With `--check`, `changed` says whether the command would change something.
            context.answer("kit", None, true, json!({ "files": names }));
        } else {
            stdout(&format!("{}\n", names.join("\n")));
        }
        return Ok(Exit::Done);
    }
    let former = if args.again {
        ExistingKit::Replaced
    } else {
        ExistingKit::Kept
    };
    let built = kit::build(&args.out, files, key.as_ref(), at, former)?;
    if context.json() {
        context.answer("kit", None, true, &built);
    } else {
        stdout(&built_text(&built));
    }
    let owner = rustix::process::geteuid();
    if !owner.is_root() {
        warning(&format!(
            "unless the stick has FAT, the user with the id {} on a node can exchange this program; there, mount the stick below /root",
            owner.as_raw()
        ));
    }
    Ok(Exit::Done)
}

/// The binary, the man pages and the completions. All other files of a kit are compiled in.
fn files(binary: Option<&Path>) -> Result<Vec<File>, Failure> {
    let (pages, program) = parallel::both(pages, || program(binary));
    let mut files = pages?;
    files.push(program?);
    Ok(files)
}

fn program(binary: Option<&Path>) -> Result<File, Failure> {
    let binary = match binary {
        None => std::fs::read(RUNNING)
            .map_err(|error| Failure::unreadable(Path::new(RUNNING), &error))?,
        // A link of another user could lead to a private key, and everybody can read a kit.
        Some(path) => config::unchangeable(path, LARGEST)?,
    };
    Ok(File::program(BINARY, binary))
}

fn pages() -> Result<Vec<File>, Failure> {
    let scripts = pages::completions([Shell::Bash, Shell::Fish, Shell::Zsh]);
    let scripts = ["rescue-kit.bash", "rescue-kit.fish", "_rescue-kit"]
        .into_iter()
        .zip(scripts);
    let mut files: Vec<File> = scripts
        .map(|(name, text)| File::new(format!("completions/{name}"), text))
        .collect();
    let pages = pages::man()
        .map_err(|error| Failure::new(Exit::Bug, format!("cannot write man pages: {error}"), ""))?;
    files.extend(
        pages
            .into_iter()
            .map(|(name, page)| File::new(format!("man/{name}"), page)),
    );
    Ok(files)
}

fn date() -> Result<Utc, Failure> {
    let Some(text) = source_date() else {
        return Ok(Utc::from_unix(DEFAULT_DATE));
    };
    let seconds = text.parse().map_err(|_| {
        let text = format!("SOURCE_DATE_EPOCH is `{text}`, which is not a number of seconds");
        Failure::usage(text, "date +%s")
    })?;
    Ok(Utc::from_unix(seconds))
}

fn built_text(built: &Built) -> String {
    let signer = built.signer.as_deref().map_or_else(
        || "not signed: --sign-key FILE\n".to_owned(),
        |signer| format!("signed by {signer}\n"),
    );
    format!(
        "{} files, {}.{} MB: {}\n{signer}unplug the stick, plug it in again, and verify it:\n  rescue-kit kit verify {}\n",
        built.files.len(),
        built.bytes / 1_000_000,
        built.bytes / 100_000 % 10,
        printable_path(&built.path),
        printable(&quoted_path(&built.path)),
    )
}

fn verify(
    context: &Context,
    directory: Option<&Path>,
    signer: Option<&Path>,
) -> Result<Exit, Failure> {
    let directory = directory.map_or_else(own_directory, |named| Ok(named.to_path_buf()))?;
    let signer = signer
        .map(|path| public_key(path, &directory))
        .transpose()?;
    let (pages, (kit, mut own)) =
        parallel::both(pages, || (verify::compare(&directory), kit::contents()));
    own.extend(pages?);
    let verified = verify::verify(kit?, signer.as_deref(), context.binary(), &own)?;
    if context.json() {
        context.answer("kit", None, false, &verified);
    } else {
        stdout(&report(&directory, &verified));
    }
    Ok(if verified.intact {
        Exit::Done
    } else {
        Exit::Attention
    })
}

/// The directory of the running binary.
fn own_directory() -> Result<PathBuf, Failure> {
    let program = std::fs::read_link(RUNNING)
        .map_err(|error| Failure::unreadable(Path::new(RUNNING), &error))?;
    Ok(program.parent().map(Path::to_path_buf).unwrap_or_default())
}

fn public_key(path: &Path, kit: &Path) -> Result<Vec<u8>, Failure> {
    let text = config::instructions(path)?;
    if let (Ok(key), Ok(kit)) = (path.canonicalize(), kit.canonicalize())
        && key.starts_with(kit)
    {
        let text = format!("{} is part of the kit, and proves no origin", path.shown());
        let hint = "name your own copy of the signer's key: --signer FILE";
        return Err(Failure::new(Exit::Refused, text, hint));
    }
    file_signature::fingerprint(&text).map_err(|error| {
        let hint = "name an Ed25519 public key: signer.pub, or the FILE.pub that ssh-keygen wrote";
        Failure::new(Exit::Refused, format!("{} {error}", path.shown()), hint)
    })?;
    Ok(text)
}

fn report(directory: &Path, verified: &Verified) -> String {
    let mut lines = Vec::new();
    if !verified.finished {
        // Without its flags, it would replace the program by the running one, and delete the signatures.
        let how = "repeat that command with all its flags, and --again";
        lines.push(format!("NOT complete: `kit build` was interrupted; {how}"));
    }
    let faults = verified.faults.iter();
    lines.extend(faults.map(|fault| {
        format!(
            "{} {}",
            word(&Path::new(&fault.name).shown()),
            printable(&fault.what)
        )
    }));
    if verified.intact {
        lines.push(format!(
            "intact: {}, {} files",
            printable_path(directory),
            verified.files
        ));
    }
    match (&verified.signer, verified.expected) {
        (None, _) => {
            lines.push(
                "not signed: SHA256SUMS does not protect against intentional changes".to_owned(),
            );
        },
        (Some(signer), None) => {
            lines.push(format!("signed by {signer}"));
            lines.push(
                "this key is part of the kit and proves no origin; name the expected key: --signer FILE"
                    .to_owned(),
            );
        },
        (Some(signer), Some(expected)) => {
            lines.push(format!("signed by {signer}"));
            let not = if expected { "" } else { "NOT " };
            lines.push(format!("that is {not}the expected signer"));
        },
    }
    lines.push(match verified.running {
        Some(true) => "the running program is the one in the kit".to_owned(),
        _ => "the running program is not the one in the kit".to_owned(),
    });
    let extra = verified.extra.iter().take(SHOWN);
    lines.extend(extra.map(|name| format!("other file: {}", word(&Path::new(name).shown()))));
    if let Some(more) = verified
        .extra
        .len()
        .checked_sub(SHOWN)
        .filter(|more| *more > 0)
    {
        lines.push(format!("other files: {more} more"));
    }
    // Other files can push the faults off the screen.
    if !verified.intact {
        lines.push("do NOT use this kit".to_owned());
    }
    lines.push(String::new());
    lines.join("\n")
}

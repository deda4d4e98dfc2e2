//! `backup`: creates, lists, verifies and restores backups.

use std::path::Path;

use serde_json::json;
use zeroize::Zeroizing;

use crate::apply::backup::Backup;
use crate::apply::run_dir;
use crate::cli::args::{ApprovalArgs, BackupCommand, CopyArgs, Keeping};
use crate::cli::config;
use crate::cli::context::Context;
use crate::cli::error::Failure;
use crate::cli::execution;
use crate::cli::exit::Exit;
use crate::cli::secret;
use crate::cli::terminal::{stderr, stdout, warning};
use crate::cli::{plan, preview};
use crate::host::encryption::is_encrypted;
use crate::host::fs::absolute;
use crate::observe::Depth;
use crate::ops::copies;
use crate::ops::failure::RescueError;
use crate::ops::origin::{self, Kind, Origin};
use crate::ops::rescue;
use crate::ops::restore;
use crate::ops::target::Target;
use crate::pki::digest::Digest;
use crate::pki::name::{Shown as _, printable, quoted, word};

pub(super) fn backup(context: &Context, command: &BackupCommand) -> Result<Exit, Failure> {
    match command {
        BackupCommand::Create { to, copies } => create(context, to.as_deref(), copies),
        BackupCommand::List => list(context),
        BackupCommand::Verify {
            archive,
            identity,
            passphrase_file,
        } => verify(
            context,
            archive,
            (identity.as_deref(), passphrase_file.as_deref()),
        ),
        BackupCommand::Restore {
            archive,
            identity,
            despite_expired,
            plain_copy,
            only_path,
            approval,
            keeping,
        } => {
            let from = if *plain_copy {
                Form::PlainCopy
            } else {
                Form::Archive(identity.as_deref())
            };
            restore(
                context,
                (archive, from, only_path),
                *despite_expired,
                approval,
                keeping,
            )
        },
    }
}

fn create(context: &Context, to: Option<&Path>, args: &CopyArgs) -> Result<Exit, Failure> {
    preview::refuse(context, "`backup create` writes a new file")?;
    let target = context.target()?;
    secret::refuse_unused_passphrase(args)?;
    let readers = secret::readers(context, args)?;
    let to = secret::elsewhere(to, readers.as_ref())?;
    let _lock = target.lock()?;
    let inventory = target.observe(false, Depth::Running)?;
    let (kept, backup) = restore::make_backup(&target, &inventory, to)?;
    if to.is_some() {
        plan::warn_if_unrecorded(&target, Kind::Backup, kept.sha256);
    }
    let files = backup.manifest.entries.len();
    let etcd = if args.backup_etcd {
        let name = run_dir::name(inventory.at).map_err(RescueError::from)?;
        Some(copies::write_etcd(&target, &inventory, to, &name)?)
    } else {
        None
    };
    if context.json() {
        let left_out = &backup.manifest.left_out;
        let payload = json!({ "backup": kept, "files": files, "left_out": left_out, "etcd": etcd });
        context.answer("backup", None, true, payload);
    } else {
        stdout(&format!("{files} files, {} bytes\n", kept.size));
        for kept in std::iter::once(&kept).chain(&etcd) {
            stdout(&kept.sha256.line(&quoted(&printable(&kept.path))));
        }
        for (path, why) in &backup.manifest.left_out {
            stdout(&format!(
                "left out: {}: {why}\n",
                printable(&Path::new(path).shown())
            ));
        }
    }
    Ok(Exit::Done)
}

fn list(context: &Context) -> Result<Exit, Failure> {
    let (backups, others) = restore::backups(&context.target_for_runs()?)?;
    if context.json() {
        let payload = json!({ "backups": backups, "others": others });
        context.answer("backup", None, false, payload);
    } else if backups.is_empty() && others.is_empty() {
        stdout("no backups\n");
    } else {
        for kept in backups {
            stdout(&kept.sha256.line(&quoted(&printable(&kept.path))));
        }
        for path in others {
            let path = quoted(&printable(&path));
            stderr(&format!(
                "this node has no record that it made {path}, or had another machine-id then\n"
            ));
        }
    }
    Ok(Exit::Done)
}

fn verify(
    context: &Context,
    archive: &Path,
    (identity, passphrase_file): (Option<&Path>, Option<&Path>),
) -> Result<Exit, Failure> {
    let bytes = Zeroizing::new(config::bounded(archive, 512 << 20)?);
    let sha256 = Digest::of(&bytes);
    let plain = secret::decrypted(context, archive, bytes, identity, passphrase_file)?;
    let backup = Backup::unpack(&plain).map_err(|error| {
        let text = format!("{} is damaged, or is not a backup", archive.shown());
        let mut failure = Failure::new(Exit::Refused, text, "rescue-kit backup list");
        failure.causes.push(error.to_string());
        failure
    })?;
    let manifest = &backup.manifest;
    let node = manifest.node.name.as_ref().map(|name| name.value.clone());
    if context.json() {
        let payload = json!({
            "intact": true, "node": node, "made_at": manifest.at,
            "files": manifest.entries.len(), "sha256": sha256,
        });
        context.answer("backup", None, false, payload);
    } else {
        let node = node.map_or_else(|| "unknown node".to_owned(), |name| word(&name));
        let files = manifest.entries.len();
        stdout(&format!(
            "intact: {files} files of {node}, made at {}\n\
             Only its digest shows who made it: compare it with the one printed then.\n\
             sha256  {sha256}\n",
            manifest.at
        ));
    }
    Ok(Exit::Done)
}

/// What the operator restores.
#[derive(Clone, Copy)]
enum Form<'a> {
    /// With the key that decrypts it.
    Archive(Option<&'a Path>),
    PlainCopy,
}

fn restore(
    context: &Context,
    (archive, form, only): (&Path, Form, &[String]),
    despite_expired: bool,
    approval: &ApprovalArgs,
    keeping: &Keeping,
) -> Result<Exit, Failure> {
    let target = context.target()?;
    let path = absolute(archive);
    let path = path.display().to_string();
    let (backup, origin) = if let Form::Archive(identity) = form {
        let keys = (identity, keeping.copies.passphrase_file.as_deref());
        let (backup, origin) = accepted(context, &target, (archive, &path, only), approval, keys)?;
        (backup, Some(origin))
    } else {
        refuse_unsafe_copy(archive)?;
        (restore::read_copy(&target, Path::new(&path))?, None)
    };
    let _lock = target.lock()?;
    rescue::refuse_unfinished(&target)?;
    let inventory = target.observe(false, Depth::Running)?;
    restore::refuse_other(&inventory, &backup, &path, approval.sha256)?;
    restore::refuse_own_for_copy(&target, &inventory, &backup)?;
    if let Some(origin) = origin {
        let file = Path::new(&path);
        context.approved_by(restore::approver(
            &target, &inventory, &backup, file, origin,
        )?);
        if approval.sha256.is_none() {
            let undone = restore::undone_rotation(&target, &inventory, &backup)?;
            refuse_former_key(archive, undone)?;
        }
        if !context.json() && !context.global.quiet {
            stderr(&format!("the backup was made at {}\n", backup.manifest.at));
        }
    }
    let chosen = restore::Chosen {
        backup: &backup,
        path: &path,
        only,
    };
    if let Some(missing) = chosen.missing() {
        let text = format!("the backup has no file at `{}`", word(missing));
        let hint =
            "name an absolute path, as on the node and without --root: --only-path /etc/kubernetes";
        return Err(Failure::usage(text, hint));
    }
    let (planned, left) = restore::plan_restore(&target, &inventory, chosen)?;
    for (place, why) in left {
        let text = format!(
            "{} is not restored, because {why}",
            printable(&place.path().shown())
        );
        warning(&text);
    }
    if planned.is_empty() {
        return Ok(execution::nothing(
            context,
            &target,
            &inventory,
            |_| false,
            &[],
        ));
    }
    if !despite_expired {
        restore::refuse_outage(&target, &inventory, &planned, chosen)?;
    }
    if context.global.check {
        plan::show(context, &inventory, &planned);
        return Ok(Exit::Done);
    }
    execution::consent(context, &inventory, &planned)?;
    execution::carry_out(context, &target, &inventory, planned, keeping, &|entry| {
        backup.entry(entry)
    })
}

/// Reads an archive, and says why it may be used. That is decided first: a forged one could choose the cost of its decryption, and the
/// words of every other refusal.
fn accepted(
    context: &Context,
    target: &Target,
    (archive, path, only): (&Path, &str, &[String]),
    approval: &ApprovalArgs,
    (identity, passphrase_file): (Option<&Path>, Option<&Path>),
) -> Result<(Backup, Origin), Failure> {
    refuse_directory(archive)?;
    let bytes = restore::read_backup(path)?;
    let approval = config::approval(approval, archive)?;
    let is_own = |digest| restore::is_own(target, digest);
    let origin = match origin::accept((Kind::Backup, Path::new(path)), &bytes, &approval, is_own) {
        // The usual hint is a whole command, which would lack these flags.
        Err(RescueError::Unknown { .. })
            if !only.is_empty() || identity.or(passphrase_file).is_some() =>
        {
            return Err(needs_digest(
                archive,
                "is no backup that this node recorded",
            ));
        },
        other => other?,
    };
    let digest = Digest::of(&bytes);
    if approval.typed.is_none() && restore::is_earlier_copy(target, Path::new(path), digest)? {
        return Err(needs_digest(
            archive,
            "is not the last copy or backup that this node wrote with `--backup-to` or `backup create`",
        ));
    }
    let has_keys = is_encrypted(&bytes);
    let plain = secret::decrypted(context, archive, bytes, identity, passphrase_file)?;
    let backup = Backup::unpack(&plain).map_err(RescueError::Backup)?;
    if approval.typed.is_none() && restore::is_renamed(target, archive, digest)? {
        let at = backup.manifest.at;
        let what = format!("has the name of another backup, and was made at {at}");
        return Err(needs_digest(archive, &what));
    }
    if has_keys {
        let file = (archive, &backup.manifest);
        origin::refuse_keys_for_copy(target, file, &approval, || is_own(digest))?;
    }
    Ok((backup, origin))
}

/// Refuses a plain copy that others can change. A link beside a tenant's files could lead to the keys of this machine.
fn refuse_unsafe_copy(directory: &Path) -> Result<(), Failure> {
    config::refuse_foreign_place(directory)?;
    // The operator cannot check keys by reading them, so a copy of this copy would be no safer.
    let hint = "restore a backup that this node made: rescue-kit backup list";
    config::refuse_changeable(directory)
        .map_err(|failure| Failure::new(failure.ending.exit, failure.text, hint))?;
    let plain: std::path::PathBuf = directory.components().collect();
    match plain.ancestors().find(|part| part.is_symlink()) {
        Some(link) => Err(Failure::new(
            Exit::Refused,
            format!("{} is a link", link.shown()),
            hint,
        )),
        None => Ok(()),
    }
}

/// Refuses to undo a rotation with a backup that somebody could have exchanged for an older one.
fn refuse_former_key(archive: &Path, id: Option<String>) -> Result<(), Failure> {
    id.map_or(Ok(()), |id| {
        let what = format!("would undo the rotation of {id}, whose former key may have leaked");
        Err(needs_digest(archive, &what))
    })
}

fn needs_digest(archive: &Path, what: &str) -> Failure {
    let hint = "if you mean that, type the digest that was printed when the backup was made (`backup list` has those that stayed on the node): --sha256 DIGEST";
    Failure::new(Exit::Refused, format!("{} {what}", archive.shown()), hint)
}

/// Refuses a directory in the place of an archive: it has neither a digest nor a signature, so whoever can change a stick could put any
/// files there.
fn refuse_directory(directory: &Path) -> Result<(), Failure> {
    if !directory.is_dir() {
        return Ok(());
    }
    let text = format!("{} is a directory, not a backup", directory.shown());
    let hint = "name another backup: rescue-kit backup list; only for a copy that you made and that never left this machine: --plain-copy";
    Err(Failure::new(Exit::Refused, text, hint))
}

//! Paths that the operator names inside of a copied tree. Whoever had the tree chose its links, and this machine follows them.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use rustix::io::Errno;

use crate::cli::error::Failure;
use crate::cli::exit::Exit;
use crate::host::fs::absolute;
use crate::pki::name::{Shown as _, quoted_path};

/// The links that systems with a read-only `/` have.
const OF_SYSTEM: [&str; 7] = ["/home", "/media", "/mnt", "/opt", "/root", "/srv", "/tmp"];

/// Refuses every path among the arguments that a link of the tree leads out of it. The state directory is opened inside of the tree.
pub fn refuse_leaving(root: &Path, matches: &ArgMatches) -> Result<(), Failure> {
    if absolute(root) == Path::new("/") {
        return Ok(());
    }
    refuse_linked_root(root)?;
    for id in matches.ids().map(clap::Id::as_str) {
        let paths = matches.try_get_many::<PathBuf>(id).ok().flatten();
        for path in paths.into_iter().flatten() {
            refuse_too_deep(path)?;
            if !["root", "state_dir"].contains(&id) {
                refuse_link(root, path)?;
            }
        }
    }
    let inner = matches.subcommand();
    inner.map_or(Ok(()), |(_, inner)| refuse_leaving(root, inner))
}

/// Refuses a link on the path of a root. It may have been copied with the tree, and can lead to this machine or to another tree, also to a
/// different place each time that it is followed.
fn refuse_linked_root(root: &Path) -> Result<(), Failure> {
    // With a slash at its end, the name of a link means its target.
    let path: PathBuf = absolute(root).components().collect();
    let is_own = |link: &Path| OF_SYSTEM.iter().any(|own| link == Path::new(own));
    let links = path
        .ancestors()
        .filter(|part| part.is_symlink() && !is_own(part));
    let Some(link) = links.last() else {
        return Ok(());
    };
    let text = format!("{} is a link, and --root follows none", link.shown());
    let hint = format!(
        "name the directory itself, if you mean it; to see where the link leads: stat -c %N {}",
        quoted_path(link)
    );
    Err(Failure::new(Exit::Refused, text, hint))
}

/// Refuses a path whose links pass a directory with more than `PATH_MAX` bytes. The kernel follows it, but `realpath` cannot say where to.
pub fn refuse_too_deep(path: &Path) -> Result<(), Failure> {
    match path.canonicalize() {
        Err(error) if error.raw_os_error() == Some(Errno::NAMETOOLONG.raw_os_error()) => {
            let text = format!("{} leads to a path that is too long", path.shown());
            let hint =
                "somebody may have prepared its links; name the file or directory without them";
            Err(Failure::new(Exit::Refused, text, hint))
        },
        _ => Ok(()),
    }
}

fn refuse_link(root: &Path, path: &Path) -> Result<(), Failure> {
    if let Some(link) = leaving(root, &absolute(path)) {
        let text = format!(
            "{} is a link that leads out of the copied files, or nowhere",
            link.shown()
        );
        let hint = format!(
            "name the file itself, if you mean it; to see where the link leads: stat -c %N {}",
            quoted_path(&link)
        );
        return Err(Failure::new(Exit::Refused, text, hint));
    }
    Ok(())
}

/// The link below `root` by which an absolute path leaves it.
fn leaving(root: &Path, path: &Path) -> Option<PathBuf> {
    let root = of_copy(root)?;
    let is_inside = |path: &Path| inside(root, path).is_some();
    let leaves = |link: &&Path| {
        link.is_symlink() && link.parent().is_some_and(is_inside) && !is_inside(link)
    };
    // With a slash at its end, the name of a link means its target.
    let path: PathBuf = path.components().collect();
    path.ancestors().find(leaves).map(Path::to_path_buf)
}

/// The part of an absolute path below `root`, also if links or `..` lead there. Once inside, it follows no link.
pub(super) fn below(root: &Path, path: &Path) -> Option<PathBuf> {
    let root = of_copy(root).filter(|_| path.is_absolute())?;
    let beginnings: Vec<&Path> = path.ancestors().collect();
    beginnings.into_iter().rev().find_map(|beginning| {
        let first = inside(root, beginning)?;
        let rest = path.strip_prefix(beginning).ok()?;
        Some(first.components().chain(rest.components()).collect())
    })
}

/// Device and inode.
type Identity = (u64, u64);

fn identity(path: &Path) -> Option<Identity> {
    path.metadata().ok().map(|meta| (meta.dev(), meta.ino()))
}

/// The identity of a root that is not this machine, or a second mount of it.
fn of_copy(root: &Path) -> Option<Identity> {
    identity(root).filter(|root| identity(Path::new("/")) != Some(*root))
}

/// Where a path leads below the root; `None` if it leads elsewhere or nowhere.
fn inside(root: Identity, path: &Path) -> Option<PathBuf> {
    let real = path.canonicalize().ok()?;
    let top = real.ancestors().find(|top| identity(top) == Some(root))?;
    real.strip_prefix(top).ok().map(Path::to_path_buf)
}

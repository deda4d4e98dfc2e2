//! Who else can read or change what the shell has opened for this command.

use std::os::fd::BorrowedFd;

use rustix::fs::{FileType, fstat};

use crate::cli::config::{is_of_kernel, is_trusted};
use crate::cli::context::environment;
use crate::host::removable::Medium;

/// Whether an open file is on a stick, or one that others own or may read, as the shell makes it for `> FILE`. Another mode would not close it to a user who has
/// already opened it. The shell also opens the FIFO of another user, and his pipe or terminal behind a link.
pub fn is_readable_by_others(file: BorrowedFd) -> bool {
    fstat(file).is_ok_and(|stat| {
        if FileType::from_raw_mode(stat.st_mode).is_file() {
            return stat.st_mode & 0o044 != 0
                || !is_trusted(stat.st_uid)
                || is_on_foreign_disk(file);
        }
        !is_operator(stat.st_uid) && !is_own_terminal(file)
    })
}

/// Whether another user than the operator owns an open file, or may write to a regular one.
pub fn is_changeable_by_others(file: BorrowedFd) -> bool {
    fstat(file).is_ok_and(|stat| {
        let is_shared =
            FileType::from_raw_mode(stat.st_mode).is_file() && stat.st_mode & 0o022 != 0;
        is_shared || !is_operator(stat.st_uid) && !is_own_terminal(file)
    })
}

/// Whether an open file is a regular one that every user can read, or one of the kernel. The shell may have followed a user's link to
/// a file of root's whose content he knows.
pub fn is_public(file: BorrowedFd) -> bool {
    let is_readable = fstat(file).is_ok_and(|stat| {
        FileType::from_raw_mode(stat.st_mode).is_file() && stat.st_mode & 0o004 != 0
    });
    is_readable || is_of_kernel(file)
}

/// Whether an open file is a regular one on a removable disk or a share.
pub fn is_on_foreign_disk(file: BorrowedFd) -> bool {
    let is_regular = fstat(file).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_file());
    is_regular && Medium::of(file).is_some()
}

/// After `su -`, the terminal still belongs to the user who logged in.
fn is_own_terminal(file: BorrowedFd) -> bool {
    rustix::termios::tcgetsid(file)
        .is_ok_and(|session| rustix::process::getsid(None) == Ok(session))
}

/// Whether this user runs the command, or became root for it.
pub(super) fn is_operator(uid: u32) -> bool {
    if is_trusted(uid) {
        return true;
    }
    let login = std::fs::read_to_string("/proc/self/loginuid").ok();
    let mut known = login.into_iter().chain(environment("SUDO_UID"));
    known.any(|known| known.parse() == Ok(uid))
}

//! Finds kubeconfigs and asks the API server whether it accepts them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::diagnose::defect::RenewBefore;
use crate::diagnose::listing::kubeconfig::{Acceptance, Answer, Proof, Row};
use crate::host::fs::{Disk, Rights, StoreError};
use crate::host::https::HttpsError;
use crate::host::kube::KubeError;
use crate::host::parallel;
use crate::node::inventory::Inventory;
use crate::node::location::{Blob, Kind, Observed, Place};
use crate::node::passwd::Account;
use crate::observe::Depth;
use crate::observe::clients::{Access, ClientError, Login, with_causes};
use crate::ops::runs;
use crate::ops::target::Target;

/// The time limit of a request to the API server.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// How long servers that do not answer may hold up a command in total. Any user's kubeconfig can name such a server.
const PATIENCE: Duration = Duration::from_secs(10);

/// The largest file that is searched for a kubeconfig, in bytes.
const LARGEST: u64 = 1 << 20;

/// How many levels of subdirectories are searched for kubeconfigs.
const DEPTH: u8 = 4;

/// How many files and directories of a user are searched for kubeconfigs. Any user can have millions.
const MOST: usize = 200;

/// How many bytes of a user's files are searched for kubeconfigs.
const MOST_BYTES: u64 = 2 << 20;

/// Lists the kubeconfigs of the profile, those in its directories and in home directories, those of emergency access, and
/// the `named` ones, which are paths of this host.
pub fn list(
    target: &Target,
    named: &[PathBuf],
    renew_before: RenewBefore,
) -> Result<(Inventory, Vec<Row>), StoreError> {
    let inventory = target.observe(false, Depth::Running)?;
    let access = Access {
        disk: &target.disk,
        profile: &target.profile,
        inventory: &inventory,
    };
    let host = Disk::open(Path::new("/"))?;
    let own = kubeconfig_paths(target, &inventory)?;
    let own = own.into_iter().map(|path| (&target.disk, path));
    let named = named.iter().map(|path| (&host, path.clone()));
    // The journal of a copied tree must not choose files of this host.
    let given = if target.disk.is_live() {
        runs::left_open(target)?.standing
    } else {
        Vec::new()
    };
    let given = given.into_iter();
    let given = given.filter_map(|standing| Some((&host, standing.grant.kubeconfig?)));
    let rows = own.chain(given).chain(named);
    let rows: Vec<(&Disk, PathBuf)> = rows.collect();
    let end = patience();
    let rows = parallel::each(&rows, 8, |(disk, path)| {
        Ok(row(&access, disk, path, renew_before, end))
    })?;
    Ok((inventory, rows))
}

/// The paths of all kubeconfigs of the node. A file that several links lead to is listed once.
pub(super) fn kubeconfig_paths(
    target: &Target,
    inventory: &Inventory,
) -> Result<Vec<PathBuf>, StoreError> {
    let mut search = Search {
        disk: &target.disk,
        owner: trusted(inventory),
        left: usize::MAX,
        bytes: u64::MAX,
        known: BTreeSet::new(),
        found: Vec::new(),
    };
    for credential in &inventory.credentials {
        if let Some(kubeconfig) = &credential.kubeconfig {
            search.take(&kubeconfig.path);
        }
    }
    for pattern in &target.profile.search {
        for directory in target.disk.expand(pattern)? {
            search.start(&directory)?;
        }
    }
    for Account { home, .. } in target.disk.accounts()? {
        search.start(&home.join(".kube"))?;
    }
    Ok(search.found)
}

struct Search<'a> {
    disk: &'a Disk,
    /// The user who owns the layout's files.
    owner: u32,
    /// How many files and directories may still be searched.
    left: usize,
    /// How many bytes of files may still be read.
    bytes: u64,
    /// The real paths of the files in `found`.
    known: BTreeSet<PathBuf>,
    found: Vec<PathBuf>,
}

impl Search<'_> {
    fn start(&mut self, directory: &Path) -> Result<(), StoreError> {
        let rights = self.disk.rights_at(directory, self.owner)?;
        (self.left, self.bytes) = if rights == Rights::Own {
            (usize::MAX, u64::MAX)
        } else {
            (MOST, MOST_BYTES)
        };
        self.below(directory, DEPTH)
    }

    /// Skips a directory that cannot be listed: its user may have put something else there in the meantime.
    fn below(&mut self, directory: &Path, depth: u8) -> Result<(), StoreError> {
        let rights = self.disk.rights_at(directory, 0)?;
        let kind = rights.act(|| self.disk.kind(directory)).flatten();
        if !matches!(kind, Ok(Observed::Present(Kind::Directory))) {
            return Ok(());
        }
        let listed = match rights.act(|| self.disk.list(directory)).flatten() {
            Err(
                StoreError::List { .. } | StoreError::TooMany { .. } | StoreError::Rights { .. },
            ) => return Ok(()),
            other => other?,
        };
        for (name, kind) in listed {
            let Some(left) = self.left.checked_sub(1) else {
                return Ok(());
            };
            self.left = left;
            let path = directory.join(&name);
            match kind {
                // kubectl's discovery cache has thousands of files.
                Kind::Directory if depth > 0 && name != "cache" => self.below(&path, depth - 1)?,
                Kind::File | Kind::Link if self.is_kubeconfig(&path)? => self.take(&path),
                _ => {},
            }
        }
        Ok(())
    }

    fn take(&mut self, path: &Path) {
        // A user may have put something else there since it was read.
        let real = self.disk.real_path_within(path, self.owner);
        let real = real.unwrap_or_else(|_| path.to_path_buf());
        if self.known.insert(real) {
            self.found.push(path.to_path_buf());
        }
    }

    fn is_kubeconfig(&mut self, path: &Path) -> Result<bool, StoreError> {
        let at = Place::File(path.to_path_buf());
        let rights = self.disk.rights_at(path, self.owner)?;
        // A user's link can lead to a file that cannot be read, such as one of the kernel.
        let limit = self.bytes.min(LARGEST);
        let read = rights.act(|| self.disk.read_within(&at, limit));
        let Ok(Ok(Observed::Present((_, Blob::File(bytes))))) = read else {
            return Ok(false);
        };
        self.bytes -= bytes.len() as u64;
        let has = |needle: &[u8]| bytes.windows(needle.len()).any(|window| window == needle);
        Ok(has(b"current-context") && has(b"clusters") && has(b"users"))
    }
}

fn row(access: &Access, disk: &Disk, path: &Path, renew_before: RenewBefore, end: Instant) -> Row {
    let mut row = Row::new(path.display().to_string());
    // A user can enlarge his kubeconfigs after the search, and the files that they name.
    let is_of_user = || disk.rights_at(path, trusted(access.inventory)).ok() != Some(Rights::Own);
    if Instant::now() > end + PATIENCE && is_of_user() {
        row.unreadable("was not read, because the files of users took too long".to_owned());
        return row;
    }
    let login = match login(access, disk, path) {
        Ok(login) => login,
        Err(error) => {
            row.unreadable(error.to_string());
            return row;
        },
    };
    row.context = Some(login.kubeconfig.context.clone());
    row.server.clone_from(&login.kubeconfig.server);
    if login.kubeconfig.exec {
        row.by = Some(Proof::Program);
    }
    let now = access.inventory.at;
    let mut failures = Vec::new();
    match login.chain() {
        Ok(chain) => {
            if let Some(leaf) = chain.first() {
                row.certified(leaf, now, renew_before);
            }
        },
        Err(why) => failures.push(why),
    }
    match login.token() {
        Ok(Some(token)) => row.bears(&token.claims().unwrap_or_default(), now),
        Ok(None) => {},
        Err(why) => failures.push(why),
    }
    let own = access.inventory.credentials.iter();
    let mut own = own.filter_map(|credential| credential.kubeconfig.as_ref());
    // A worker's own kubeconfig names files, and a server elsewhere.
    let is_own = own.any(|kubeconfig| kubeconfig.path == path);
    let is_trap = !is_own && access.sends_files_away(&login).unwrap_or(true);
    row.accepted = if is_trap && access.inventory.live.is_some() {
        let why = "not asked: it names files of this host for a server outside of this cluster";
        Acceptance::unknown(why)
    } else {
        acceptance(access, &login, end)
    };
    for why in failures {
        row.unreadable(why.to_string());
    }
    row
}

/// Opens a kubeconfig with the rights of the user who can change it: it names files and a server.
pub(super) fn login<'a>(
    access: &Access,
    disk: &'a Disk,
    path: &Path,
) -> Result<Login<'a>, ClientError> {
    let rights = disk.rights_at(path, trusted(access.inventory));
    Login::open(disk, path, rights.map_err(ClientError::Store)?)
}

/// The user who owns the layout's files.
pub(super) fn trusted(inventory: &Inventory) -> u32 {
    inventory.owner.map_or(0, |(uid, _)| uid)
}

/// When to stop asking servers that kubeconfigs name.
pub(super) fn patience() -> Instant {
    Instant::now() + PATIENCE
}

/// Asks the API server whether it accepts the credential; after `end`, no server is asked.
pub(super) fn acceptance(access: &Access, login: &Login, end: Instant) -> Acceptance {
    if access.inventory.live.is_none() {
        return Acceptance::unknown("nothing runs below this root");
    }
    if Instant::now() > end {
        return Acceptance::unknown("not asked, because other servers took too long to answer");
    }
    let kube = match access.kube_of(login, TIMEOUT) {
        Ok(kube) => kube,
        Err(error) => return Acceptance::unknown(error.to_string()),
    };
    match kube.accepts_us() {
        Ok(seen) => Acceptance {
            answer: Answer::Yes,
            seen,
            why: None,
        },
        Err(error) if is_refusal(&error) => Acceptance {
            answer: Answer::No,
            seen: None,
            why: Some(with_causes(&error)),
        },
        Err(error) => Acceptance::unknown(with_causes(&error)),
    }
}

/// Whether the API server rejects the credential.
pub(super) fn is_refusal(error: &KubeError) -> bool {
    let rejected = matches!(error, KubeError::Https(HttpsError::Rejected { .. }));
    // The API server answers 403 only to a user that it takes for anonymous.
    rejected || matches!(error.code(), Some(401 | 403))
}

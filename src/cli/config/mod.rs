//! Converts flags, which may come from the environment or an answers file, into typed and checked values.

pub mod descriptor;
pub mod links;
pub mod rotation;

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant};

use crate::cli::error::{Failure, meant};
use crate::cli::exit::Exit;
use crate::cli::patterns;
use crate::diagnose::defect::RenewBefore;
use crate::host::clock;
use crate::host::fs::rights::is_trusted;
use crate::host::fs::{
    Disk, StoreError, absolute, is_descriptor, medium, open_confined, rights, too_large,
};
use crate::host::removable::Medium;
use crate::node::profile::{Profile, duration};
use crate::ops::origin::{Approval, Signed};
use crate::ops::target::{Choice, ClusterChoice, ProfileChoice};
use crate::pki::cert::Cert;
use crate::pki::cert_template::Template;
use crate::pki::digest::Digest;
use crate::pki::issue::SHORTEST_VALIDITY;
use crate::pki::key::KeyAlgorithm;
use crate::pki::name::{Shown as _, is_unsafe, quoted_path, word};
use crate::pki::pem;
use crate::pki::san::San;
use crate::pki::utc::Utc;
use crate::plan::{Given, Policy, Renewal, Restart};

use crate::cli::args::{
    ApprovalArgs, CaChoice, Global, PolicyArgs, RestartChoice, Restarts, Selection,
};

/// The prefix of all environment variables.
pub const ENV: &str = "RESCUE_KIT_";

/// Builds the choice of the target from the global flags. Refuses `--now` on a running node whose clock differs.
pub fn choice(global: &Global) -> Result<Choice, Failure> {
    let system = clock::system_now();
    let stated = stated(global)?;
    let root = absolute(&global.root);
    let live = root == Path::new("/");
    // The links of a copied tree must not lead to the state of this machine.
    let inside = (!live)
        .then(|| links::below(&root, &global.state_dir))
        .flatten();
    let state_dir = inside.as_deref().unwrap_or(&global.state_dir);
    let mut parts = global.state_dir.components();
    if global.state_dir.is_relative() && parts.any(|part| part == Component::ParentDir) {
        let text = "a relative --state-dir begins at the root of the node, and cannot have `..`";
        return Err(Failure::usage(text.to_owned(), "name an absolute path"));
    }
    if let Some(stated) = stated
        && live
        && stated.since(system).abs() > 300
    {
        let text = format!("--now says {stated}, but this system's clock says {system}");
        return Err(Failure::new(
            Exit::Refused,
            text,
            "set the system's clock first",
        ));
    }
    if !live {
        refuse_disguised(&global.root)?;
    }
    // Another relative path is below the root, which may well be a removable disk.
    if live || state_dir.is_absolute() {
        refuse_foreign_state(&Path::new("/").join(state_dir))?;
    }
    Ok(Choice {
        root: global.root.clone(),
        cluster: cluster(global)?,
        profile: global.profile.as_deref().map(profile_choice).transpose()?,
        system,
        stated,
        state_dir: state_dir.to_path_buf(),
    })
}

fn refuse_foreign_state(at: &Path) -> Result<(), Failure> {
    // `/var` can have a disk of its own: in a bare chroot, or with stricter options.
    let may_be_own = |on| matches!(on, Medium::Unknown | Medium::WithoutLinks);
    let disk = |path: &Path| Some(path.metadata().ok()?.dev());
    let is_in_var = || at.ancestors().find_map(disk) == disk(Path::new("/var/lib"));
    if medium(at)?.is_some_and(|on| !may_be_own(on) || !is_in_var()) {
        refuse_foreign_place(at)?;
    }
    Ok(())
}

/// Reads `--kubeconfig FILE --tenant NAMESPACE[/NAME]`.
fn cluster(global: &Global) -> Result<Option<ClusterChoice>, Failure> {
    let (kubeconfig, tenant) = match (&global.kubeconfig, &global.tenant) {
        (None, None) => return Ok(None),
        (Some(kubeconfig), Some(tenant)) => (kubeconfig.clone(), tenant),
        _ => {
            let text = "--kubeconfig and --tenant belong together".to_owned();
            let hint = "--kubeconfig FILE --tenant NAMESPACE/NAME";
            return Err(Failure::usage(text, hint));
        },
    };
    // It can name any file of this machine as the token, the server that gets it, and a program that kubectl runs.
    drop(zeroize::Zeroizing::new(instructions(&kubeconfig)?));
    let (namespace, name) = match tenant.split_once('/') {
        Some((namespace, name)) => (namespace, Some(name.to_owned())),
        None => (tenant.as_str(), None),
    };
    Ok(Some(ClusterChoice {
        kubeconfig,
        namespace: namespace.to_owned(),
        tenant: name,
    }))
}

/// The time of `--now`.
pub fn stated(global: &Global) -> Result<Option<Utc>, Failure> {
    let Some(text) = &global.now else {
        return Ok(None);
    };
    let stated = Utc::parse(text).ok_or_else(|| {
        Failure::usage(
            format!("`{text}` is not a time"),
            "write it as 2026-11-22T08:15:43Z",
        )
    });
    stated.map(Some)
}

/// Reads `--profile`: a path if it has a slash or ends in `.toml`, else the name of a built-in profile.
pub fn profile_choice(text: &str) -> Result<ProfileChoice, Failure> {
    let is_toml = Path::new(text)
        .extension()
        .is_some_and(|ending| ending == "toml");
    if !text.contains('/') && !is_toml {
        return Ok(ProfileChoice::Named(text.to_owned()));
    }
    Ok(ProfileChoice::Text {
        path: PathBuf::from(text),
        text: String::from_utf8_lossy(&instructions(text.as_ref())?).into_owned(),
    })
}

/// Reads a profile file, which anybody may have written.
pub fn profile_file(path: PathBuf) -> Result<ProfileChoice, Failure> {
    let bytes = bounded(&path, 1 << 20)?;
    let text = String::from_utf8(bytes).map_err(|_| {
        Failure::new(
            Exit::Refused,
            format!("{} is not UTF-8", path.shown()),
            "save it as UTF-8",
        )
    })?;
    Ok(ProfileChoice::Text { path, text })
}

/// Reads the list of allowed signers and the signature beside `file`.
pub fn approval(args: &ApprovalArgs, file: &Path) -> Result<Approval, Failure> {
    let signed = match &args.allowed_signers {
        None => None,
        Some(allowed) => {
            let allowed = instructions(allowed)?;
            let signature = PathBuf::from(format!("{}.sig", file.to_string_lossy()));
            let signature = signature.exists().then(|| bounded(&signature, 1 << 20));
            Some(Signed {
                allowed: String::from_utf8_lossy(&allowed).into_owned(),
                signature: signature.transpose()?,
            })
        },
    };
    Ok(Approval {
        typed: args.sha256,
        signed,
    })
}

/// Builds the policy of a plan. Fails for ids that the profile does not have.
pub fn policy(args: &PolicyArgs, profile: &Profile) -> Result<Policy, Failure> {
    let policy = Policy {
        renewal: match args.ca {
            CaChoice::Keep => Renewal::None,
            CaChoice::Renew => Renewal::Due,
        },
        authority_validity: args.ca_validity.as_deref().map(validity).transpose()?,
        given: match &args.ca_from {
            Some(dir) => authorities(dir, profile)?,
            None => BTreeMap::new(),
        },
        ..selection(&args.selection, profile)?
    };
    Ok(with_restarts(policy, &args.restarts))
}

/// Adds the flags about processes to a policy.
pub fn with_restarts(policy: Policy, args: &Restarts) -> Policy {
    Policy {
        restart: match args.restart {
            RestartChoice::Always => Restart::Always,
            RestartChoice::Auto => Restart::Auto,
            RestartChoice::Never => Restart::Never,
        },
        hold_controllers: args.hold_controllers,
        approve_serving: args.approve_serving,
        approve_requests: args.approve_request.clone(),
        despite_peers: args.despite_peers,
        ..policy
    }
}

/// Builds a policy from the flags about certificates. Fails for ids that the profile does not have.
pub fn selection(args: &Selection, profile: &Profile) -> Result<Policy, Failure> {
    let ids: Vec<&str> = profile.credential.keys().map(String::as_str).collect();
    check_ids(&args.only, profile)?;
    check_ids(&args.skip, profile)?;
    let mut templates = BTreeMap::new();
    for text in &args.template {
        let (id, path) = text.split_once('=').ok_or_else(|| {
            Failure::usage(
                format!("--template {text} names no file"),
                "--template ID=FILE",
            )
        })?;
        check_id(id, &ids)?;
        let bytes = instructions(path.as_ref())?;
        let template = Template::parse(&bytes).map_err(|error| {
            Failure::usage(format!("{path} {error}"), "see templates/ for the format")
        })?;
        templates.insert(id.to_owned(), template);
    }
    Ok(Policy {
        renew_before: renew_before(args.renew_before.as_deref(), profile)?,
        all: args.all,
        validity: args.validity.as_deref().map(validity).transpose()?,
        reuse_keys: args.key == crate::cli::args::KeyChoice::Reuse,
        key_algorithm: args.key_algorithm.as_deref().map(algorithm).transpose()?,
        sans: sans(&args.san, profile)?,
        only: args.only.clone(),
        skip: args.skip.clone(),
        templates,
        ..Policy::default()
    })
}

/// Reads the CA certificates `ID.crt` of a directory.
fn authorities(dir: &Path, profile: &Profile) -> Result<BTreeMap<String, Given>, Failure> {
    refuse_uncomparable(dir, "crt")?;
    let mut given = BTreeMap::new();
    for id in profile.authority.keys() {
        let path = dir.join(format!("{id}.crt"));
        if path.try_exists().is_ok_and(|exists| !exists) {
            continue;
        }
        // Before it is read: a stick can disconnect itself afterwards.
        let was_changeable = refuse_changeable(&path).is_err();
        let (bytes, is_own) = with_owner(&path, 1 << 20)?;
        let is_changeable = was_changeable || !is_own;
        if pem::key_lines(&bytes) > 0 {
            let text = format!("{} has a private key, but goes to every node", path.shown());
            return Err(Failure::new(
                Exit::Refused,
                text,
                format!("move the key to {id}.key"),
            ));
        }
        let chain = Cert::all_from_plain_pem(&bytes).map_err(|error| {
            let text = format!("{} {error}", path.shown());
            let hint = error.hint().unwrap_or("rescue-kit ca export --out DIR");
            Failure::new(Exit::Refused, text, hint)
        })?;
        refuse_crowded(&path, &chain)?;
        given.insert(
            id.clone(),
            Given {
                chain,
                key: None,
                is_changeable,
            },
        );
    }
    if given.is_empty() {
        let ids: Vec<String> = profile
            .authority
            .keys()
            .map(|id| format!("{id}.crt"))
            .collect();
        let text = format!("{} has none of {}", dir.shown(), ids.join(", "));
        return Err(Failure::usage(text, "rescue-kit ca export --out DIR"));
    }
    Ok(given)
}

/// Refuses the file of a CA with countless certificates. Each may be checked with each other, and gets into plans.
pub fn refuse_crowded(path: &Path, certs: &[Cert]) -> Result<(), Failure> {
    const MOST: usize = 50;
    if certs.len() <= MOST {
        return Ok(());
    }
    let text = format!("{} has more than {MOST} certificates", path.shown());
    Err(Failure::new(
        Exit::Refused,
        text,
        "keep only the CA and its issuers in it",
    ))
}

/// Refuses a directory for which `sha256sum -- *.ENDING` can print the lines of other files: busybox does not escape a newline in a name,
/// uutils stops at a directory, and a link can lead to other content each time.
fn refuse_uncomparable(dir: &Path, ending: &str) -> Result<(), Failure> {
    // Refuses a link on a stick.
    medium(dir)?;
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths = entries.map(|entry| entry.path());
    let misleads = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        path.extension().is_some_and(|found| found == ending)
            && (name.contains('\n') || path.is_symlink() || !path.is_file())
    };
    let Some(path) = paths.find(misleads) else {
        return Ok(());
    };
    let text = format!(
        "`{}` in {} is a link or a directory, or has a name of several lines, so it can falsify the digest of the copies",
        word(&path.file_name().unwrap_or_default().to_string_lossy()),
        dir.shown()
    );
    let hint = "copy the original files again, to a new directory";
    Err(Failure::new(Exit::Refused, text, hint))
}

/// Fails for an id that is no CA of the profile.
pub fn check_authority_ids(ids: &[String], profile: &Profile) -> Result<(), Failure> {
    let all: Vec<&str> = profile.authority.keys().map(String::as_str).collect();
    ids.iter().try_for_each(|id| check_id(id, &all))
}

/// The end of the time that `--deadline` allows, counted from now.
pub fn deadline(global: &Global) -> Result<Option<Instant>, Failure> {
    let Some(text) = &global.deadline else {
        return Ok(None);
    };
    let seconds = u64::try_from(seconds(text)?).unwrap_or_default();
    Ok(Instant::now().checked_add(Duration::from_secs(seconds)))
}

/// Parses a duration such as `30d`, `12h`, `1h30m` or `45s` into seconds.
pub fn seconds(text: &str) -> Result<i64, Failure> {
    let bad = || {
        Failure::usage(
            format!("`{text}` is not a duration"),
            "write it as 30d, 12h or 1h30m",
        )
    };
    duration::parse(text).ok_or_else(bad)
}

/// Parses the validity of a new certificate.
pub fn validity(text: &str) -> Result<i64, Failure> {
    let seconds = seconds(text)?;
    if seconds < SHORTEST_VALIDITY {
        let text =
            format!("a certificate that is valid for {text} would expire before it is in use");
        return Err(Failure::usage(text, "--validity 10m or longer"));
    }
    Ok(seconds)
}

/// What counts as due: what the operator says, else what is usual in this layout.
pub fn renew_before(given: Option<&str>, profile: &Profile) -> Result<RenewBefore, Failure> {
    match given {
        Some(text) => seconds(text).map(RenewBefore::Given),
        None => Ok(RenewBefore::of_layout(profile)),
    }
}

/// Tests run a debug binary thousands of times, which is several times as large as the released one. They digest it once.
#[cfg(debug_assertions)]
#[expect(
    clippy::disallowed_methods,
    reason = "only tests set it, and only debug builds read it"
)]
fn known_digest() -> Option<Digest> {
    Digest::parse(&std::env::var("RESCUE_KIT_DIGEST").ok()?)
}

#[cfg(not(debug_assertions))]
const fn known_digest() -> Option<Digest> {
    None
}

/// The digest of the running binary.
pub fn binary_digest() -> Option<Digest> {
    if let Some(known) = known_digest() {
        return Some(known);
    }
    let mut file = std::fs::File::open("/proc/self/exe").ok()?;
    Digest::read(&mut file).ok()
}

/// `SYSFS_MAGIC` of `linux/magic.h`. Its files belong to root, and show the labels of sticks.
const SYSFS: i64 = 0x6265_6572;

const NOT_REGULAR: &str = "is not a regular file";
const OF_ANOTHER: &str = "leads to a file of another user";

/// Reads a file that the operator named, of at most `limit` bytes. Refuses FIFOs, which could block.
pub fn bounded(path: &Path, limit: u64) -> Result<Vec<u8>, Failure> {
    Ok(with_owner(path, limit)?.0)
}

/// As [`bounded`], for a file that no other user can change.
pub fn unchangeable(path: &Path, limit: u64) -> Result<Vec<u8>, Failure> {
    refuse_changeable(path)?;
    read_checked(path, limit)
}

/// Reads a file that has passed [`refuse_changeable`], and checks its owner: a link can lead to another file by now.
pub fn read_checked(path: &Path, limit: u64) -> Result<Vec<u8>, Failure> {
    match with_owner(path, limit)? {
        (bytes, true) => Ok(bytes),
        (_, false) => Err(unusable(path, OF_ANOTHER)),
    }
}

/// As [`bounded`], and whether the file that was read belongs to root or the operator, on a disk of this machine.
fn with_owner(path: &Path, limit: u64) -> Result<(Vec<u8>, bool), Failure> {
    use std::io::Read;
    let unreadable = |error: std::io::Error| Failure::unreadable(path, &error);
    let on = medium(path)?;
    // Opening a device can do something, such as start a watchdog.
    if !path.metadata().map_err(unreadable)?.is_file() {
        return Err(unusable(path, NOT_REGULAR));
    }
    let file = open_confined(path)?;
    let metadata = file.metadata().map_err(unreadable)?;
    // Another user's link can lead to what the kernel says about his process, and he can let the reader wait for ever.
    let is_of_kernel = is_of_kernel(file.as_fd());
    let medium = Medium::of(file.as_fd());
    let has_become_link = on.is_some() && medium != on;
    if is_of_kernel || has_become_link || !metadata.is_file() {
        return Err(unusable(path, NOT_REGULAR));
    }
    if metadata.len() > limit {
        return Err(unusable(path, &too_large(limit)));
    }
    let mut bytes = Vec::new();
    file.take(limit)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    Ok((bytes, is_trusted(metadata.uid()) && medium.is_none()))
}

/// Reads a text that says what to do or whom to trust. The operator may have checked it with `cat`.
pub fn instructions(path: &Path) -> Result<Vec<u8>, Failure> {
    patterns::refuse_bare(path)?;
    let bytes = unchangeable(path, 1 << 20)?;
    let hides = |line: &str| {
        let is_blank = |c: char| c == '\t' || c.is_whitespace() && !c.is_control();
        line.contains(|c| is_unsafe(c) && !is_blank(c) || c == char::REPLACEMENT_CHARACTER)
    };
    // Editors on Windows begin a file with a byte order mark.
    let shown = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
    let Some(index) = String::from_utf8_lossy(shown).lines().position(hides) else {
        return Ok(bytes);
    };
    let text = format!(
        "line {} of {} is not UTF-8, or has an invisible character, which could hide other lines",
        index + 1,
        path.shown()
    );
    let hint = format!("look at it: cat -v {}", quoted_path(path));
    Err(Failure::new(Exit::Refused, text, hint))
}

fn unusable(path: &Path, why: &str) -> Failure {
    let text = format!("{} {why}", path.shown());
    Failure::new(Exit::Refused, text, "name another file")
}

/// Refuses a file, or a directory with files, that says what to do or whom to trust if others can change it. A layout, for
/// example, names commands that root runs.
pub fn refuse_changeable(path: &Path) -> Result<(), Failure> {
    refuse_changeable_with(path, |text| name_a_copy(&copy(path), text))
}

/// The same; `of_stranger` makes the refusal if another account than the operator's can change it.
fn refuse_changeable_with(
    path: &Path,
    of_stranger: impl Fn(String) -> Failure,
) -> Result<(), Failure> {
    if is_descriptor(path) {
        let text = format!(
            "{} does not show whose links the shell has followed",
            path.shown()
        );
        return Err(Failure::new(Exit::Refused, text, "name the file itself"));
    }
    let at = std::path::absolute(path).map_err(|error| Failure::unreadable(path, &error))?;
    if at.exists() && !at.is_dir() && !at.is_file() {
        return Err(unusable(path, NOT_REGULAR));
    }
    // A link on a stick or of another user is refused, without the advice to copy what it leads to.
    medium(path)?;
    if at.is_file() {
        open_confined(path)?;
    }
    let disk = Disk::open(Path::new("/"))?;
    let inside = if at.is_dir() {
        disk.list(&at)?
    } else {
        Vec::new()
    };
    let inside: Vec<PathBuf> = inside.into_iter().map(|(name, _)| at.join(name)).collect();
    // In `/tmp`, a file of root's may be one that another user moved there.
    let directory = if at.is_dir() { Some(&*at) } else { at.parent() };
    let others = disk.refuse_others(&at).err();
    let others = others.or_else(|| disk.refuse_others_in(directory?).err());
    let mut files = inside.iter();
    let others = others.or_else(|| files.find_map(|path| disk.refuse_others(path).err()));
    match others {
        // With the umask 002, the operator's group could change the copy, too.
        Some(error @ StoreError::Others { uid, .. })
            if uid == rights::NOBODY && !rustix::process::geteuid().is_root() =>
        {
            let text = format!("{error}, that is, by its group or by all");
            return Err(name_a_copy(&format!("(umask 022; {})", copy(path)), text));
        },
        Some(error @ StoreError::Others { uid, .. }) if descriptor::is_operator(uid) => {
            return Err(name_a_copy(&copy(path), error.to_string()));
        },
        Some(error @ StoreError::Others { .. }) => return Err(of_stranger(error.to_string())),
        Some(other) => return Err(other.into()),
        None => {},
    }
    if at.ancestors().any(Path::is_symlink) {
        refuse_vanishing(path)?;
    }
    // A link in a directory can lead back to the disk from which it was copied.
    for one in std::iter::once(path).chain(inside.iter().map(PathBuf::as_path)) {
        if let Some(text) = foreign(one)? {
            return Err(name_a_copy(&copy(path), text));
        }
    }
    Ok(())
}

/// Refuses a link that leads nowhere, or to another user's file after all. His directory in `/run/user` exists only while he is logged in,
/// and its place seems to be root's meanwhile.
fn refuse_vanishing(path: &Path) -> Result<(), Failure> {
    let meta = if path.is_file() {
        open_confined(path)?.metadata()
    } else {
        path.metadata()
    };
    let meta = meta.map_err(|error| Failure::unreadable(path, &error))?;
    if is_trusted(meta.uid()) {
        return Ok(());
    }
    Err(unusable(path, OF_ANOTHER))
}

fn is_of_kernel(file: BorrowedFd) -> bool {
    rustix::fs::fstatfs(file).is_ok_and(|found| [rights::PROC, SYSFS].contains(&found.f_type))
}

/// Refuses a file whose owner and mode do not tell who can change it.
pub fn refuse_foreign(path: &Path) -> Result<(), Failure> {
    foreign(path)?.map_or(Ok(()), |text| Err(name_a_copy(&copy(path), text)))
}

/// Refuses such a directory, for private keys and for files that this machine relies on later.
pub fn refuse_foreign_place(directory: &Path) -> Result<(), Failure> {
    let hint = "name a directory on a disk that stays in this machine";
    let refusal = |text| Err(Failure::new(Exit::Refused, text, hint));
    foreign(directory)?.map_or(Ok(()), refusal)
}

/// Says that a path is on a disk that anybody may have had, or on another machine's.
pub fn foreign(path: &Path) -> Result<Option<String>, StoreError> {
    let at = path.shown();
    Ok(medium(path)?.map(|medium| match medium {
        Medium::Share => format!(
            "{at} is on a share, where the owner that is shown need not be who can change it"
        ),
        Medium::Image | Medium::Stick => format!("{at} is on a removable disk"),
        Medium::Unowned => format!(
            "{at} is on a file system such as FAT, which keeps no owner and mode for each file"
        ),
        Medium::WithoutLinks => {
            format!("{at} counts as on a removable disk, because it is mounted with nosymfollow")
        },
        Medium::Unknown => {
            format!("{at} counts as on a removable disk until /dev, /proc and /sys are mounted")
        },
    }))
}

/// Whether every user can read a file, also by the modes of the directories above it.
pub fn is_readable_by_all(path: &Path) -> bool {
    let allows = |path: &Path, bit| path.metadata().is_ok_and(|meta| meta.mode() & bit != 0);
    path.canonicalize().is_ok_and(|real| {
        let mut directories = real.ancestors().skip(1);
        allows(&real, 0o004) && directories.all(|directory| allows(directory, 0o001))
    })
}

fn name_a_copy(command: &str, text: String) -> Failure {
    let hint = format!(
        "copy it, compare the copy with the original by digests or fingerprints that came another way, and name that: {command}"
    );
    Failure::new(Exit::Refused, text, hint)
}

/// Refuses a root that is this machine under another name: a command for a copy would change the running node.
fn refuse_disguised(root: &Path) -> Result<(), Failure> {
    let host = Path::new("/");
    let at = absolute(root);
    if at != host && at.canonicalize().is_ok_and(|real| real == host) {
        let text = format!("{} is this machine itself", root.shown());
        let hint = "to work on this machine, leave --root out";
        return Err(Failure::new(Exit::Refused, text, hint));
    }
    Ok(())
}

/// The command that copies a file, or the certificates and keys of a directory, into a new directory, where they replace none of the
/// operator's. Other files, such as `.git`, can have his shell's prompt run a program, and countless ones would fill his disk.
pub fn copy(path: &Path) -> String {
    let name = quoted_path(path);
    if path.is_dir() {
        let names = "'(' -name '*.crt' -o -name '*.key' -o -name '*.pub' ')'";
        format!(
            "find {name} -maxdepth 1 -type f -size -1024k {names} -print0 | head -zn 32 | xargs -0 cp -vt \"$(mktemp -d -p ~)\" --"
        )
    } else {
        format!("cp -vt \"$(mktemp -d -p ~)\" -- {name}")
    }
}

/// Fails for an id that is no certificate of the profile.
pub fn check_ids(named: &[String], profile: &Profile) -> Result<(), Failure> {
    let ids = profile.credential.keys().chain(profile.authority.keys());
    let ids: Vec<&str> = ids.map(String::as_str).collect();
    named.iter().try_for_each(|id| check_id(id, &ids))
}

fn check_id(id: &str, ids: &[&str]) -> Result<(), Failure> {
    if ids.contains(&id) {
        return Ok(());
    }
    let all = format!("the profile has {}", ids.join(", "));
    let hint = meant(id, ids.iter().copied(), &all);
    Err(Failure::usage(
        format!("there is no certificate `{id}` in this profile"),
        hint,
    ))
}

/// Parses a value of `--san`: `NAME` for every server certificate, `ID=NAME` for one.
fn san(text: &str, ids: &[&str]) -> Result<(Option<String>, San), Failure> {
    let bad = || {
        Failure::usage(
            format!("`{text}` is not an IP address or a DNS name"),
            "--san [ID=]IP|DNS",
        )
    };
    match text.split_once('=') {
        Some((id, name)) => {
            check_id(id, ids)?;
            Ok((Some(id.to_owned()), San::parse(name).ok_or_else(bad)?))
        },
        None => Ok((None, San::parse(text).ok_or_else(bad)?)),
    }
}

/// Parses the values of `--san`.
pub fn sans(texts: &[String], profile: &Profile) -> Result<Vec<(Option<String>, San)>, Failure> {
    let ids: Vec<&str> = profile.credential.keys().map(String::as_str).collect();
    texts.iter().map(|text| san(text, &ids)).collect()
}

pub fn algorithm(text: &str) -> Result<KeyAlgorithm, Failure> {
    const KNOWN: [&str; 6] = [
        "rsa-2048",
        "rsa-3072",
        "rsa-4096",
        "ecdsa-p256",
        "ecdsa-p384",
        "ed25519",
    ];
    let lower = text.to_lowercase();
    if !KNOWN.contains(&lower.as_str()) {
        let all = format!("one of {}", KNOWN.join(", "));
        let hint = meant(&lower, KNOWN.into_iter(), &all);
        let text = format!("`{text}` is not a supported key algorithm");
        return Err(Failure::usage(text, hint));
    }
    lower
        .parse()
        .map_err(|_| Failure::usage(format!("`{text}` is not a supported key algorithm"), ""))
}

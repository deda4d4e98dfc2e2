//! What a power cut may leave of the changes that a command made.
//!
//! A change is certainly on disk only after an fsync of its file, or for names, of their directory. Until then it may be there or
//! not, whatever became of others. One rename stays one change, and the writes to one file arrive in their order.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Timespec, Timestamps, XattrFlags};

use crate::faults::sweep::calls;
use crate::faults::sweep::world::{World, attributes};

/// A file, link or directory, by its number in [`Trace`].
type Inode = usize;

#[derive(Clone, Hash)]
struct File {
    mode: u32,
    owner: (u32, u32),
    attributes: BTreeMap<String, Vec<u8>>,
    content: Content,
    /// Access and modification time, if the command did not create the file.
    times: Option<[(i64, i64); 2]>,
}

#[derive(Clone, Hash)]
enum Content {
    Data(Vec<u8>),
    Link(PathBuf),
    Names(BTreeMap<String, Inode>),
}

enum Change {
    Attribute(String, Vec<u8>),
    Data(Vec<u8>),
    Length(usize),
    Mode(u32),
    /// What each name stands for afterwards.
    Names(Vec<(Inode, String, Option<Inode>)>),
    Owner(u32, u32),
}

enum Event {
    Change(Inode, Change),
    Sync(Inode),
    SyncAll,
}

/// The changes of a command, in order.
pub(super) struct Trace {
    /// Every file before the command, and each new one as it was created.
    first: Vec<File>,
    /// Every file after the events so far.
    now: Vec<File>,
    events: Vec<Event>,
    place: PathBuf,
}

/// The files after a power cut.
pub(super) struct Remains {
    files: Vec<File>,
    /// Whether the command had ended.
    pub(super) is_last: bool,
    /// What was lost, for messages.
    pub(super) what: String,
}

impl Trace {
    /// Types a command line and records its changes.
    pub(super) fn of(world: &World, line: &str) -> Self {
        let mut trace = Self {
            first: Vec::new(),
            now: Vec::new(),
            events: Vec::new(),
            place: world.path("").components().collect(),
        };
        trace.load(&world.path(""));
        trace.now = trace.first.clone();
        for call in calls::all(world, line) {
            trace.record(&call);
        }
        trace
    }

    fn load(&mut self, path: &Path) -> Inode {
        let meta = fs::symlink_metadata(path).unwrap();
        let inode = self.first.len();
        self.first.push(File {
            mode: meta.permissions().mode() & 0o7777,
            owner: (meta.uid(), meta.gid()),
            attributes: attributes(path),
            content: Content::Data(Vec::new()),
            times: Some([
                (meta.atime(), meta.atime_nsec()),
                (meta.mtime(), meta.mtime_nsec()),
            ]),
        });
        self.first[inode].content = if meta.is_symlink() {
            Content::Link(fs::read_link(path).unwrap())
        } else if meta.is_file() {
            Content::Data(fs::read(path).unwrap())
        } else {
            let names = fs::read_dir(path).unwrap().map(|entry| entry.unwrap());
            let inside = names.map(|entry| {
                let name = entry.file_name().into_string().unwrap();
                (name, self.load(&entry.path()))
            });
            Content::Names(inside.collect())
        };
        inode
    }

    /// The directory and the name of a path, if it is in the world.
    fn entry(&self, path: &Path) -> Option<(Inode, String)> {
        let name = path.file_name()?.to_str()?.to_owned();
        Some((self.find(path.parent()?)?, name))
    }

    fn find(&self, path: &Path) -> Option<Inode> {
        let path = path.strip_prefix(&self.place).ok()?;
        path.iter()
            .try_fold(0, |inode, name| match &self.now[inode].content {
                Content::Names(names) => names.get(name.to_str()?).copied(),
                _ => None,
            })
    }

    fn create(&mut self, path: &Path, mode: u32, content: Content) {
        let Some((directory, name)) = self.entry(path) else {
            return;
        };
        let file = File {
            mode,
            owner: (0, 0),
            attributes: BTreeMap::new(),
            content,
            times: None,
        };
        self.first.push(file.clone());
        self.now.push(file);
        let inode = self.now.len() - 1;
        self.change(
            directory,
            Change::Names(vec![(directory, name, Some(inode))]),
        );
    }

    fn change(&mut self, inode: Inode, change: Change) {
        apply(&mut self.now, inode, &change);
        self.events.push(Event::Change(inode, change));
    }

    fn change_at(&mut self, path: &Path, change: Change) {
        if let Some(inode) = self.find(path) {
            self.change(inode, change);
        }
    }

    fn record(&mut self, call: &calls::Traced) {
        let path = |first: usize| call.path(first);
        match call.name.as_str() {
            "open" if !call.text(1).contains("O_CREAT") => {},
            "openat" => {
                let flags = call.text(2);
                let is_new = self.find(&path(0)).is_none();
                if flags.contains("O_CREAT") && is_new {
                    self.create(&path(0), call.octal(3), Content::Data(Vec::new()));
                } else if flags.contains("O_TRUNC") {
                    self.change_at(&path(0), Change::Length(0));
                }
            },
            "mkdirat" => self.create(&path(0), call.octal(2), Content::Names(BTreeMap::new())),
            "symlinkat" => {
                let target = PathBuf::from(std::ffi::OsStr::from_bytes(&call.bytes(0)));
                self.create(&path(1), 0o777, Content::Link(target));
            },
            "write" => self.change_at(&call.open(0), Change::Data(call.bytes(1))),
            "ftruncate" => {
                let length = call.text(1).parse().unwrap();
                self.change_at(&call.open(0), Change::Length(length));
            },
            "renameat" | "renameat2" => self.rename(call),
            "unlinkat" => {
                if let Some((directory, name)) = self.entry(&path(0)) {
                    self.change(directory, Change::Names(vec![(directory, name, None)]));
                }
            },
            "fchmod" => self.change_at(&call.open(0), Change::Mode(call.octal(1))),
            "fchown" => {
                let [uid, gid] = [1, 2].map(|index| call.text(index).parse().unwrap());
                self.change_at(&call.open(0), Change::Owner(uid, gid));
            },
            "fchownat" => {
                let [uid, gid] = [2, 3].map(|index| call.text(index).parse().unwrap());
                self.change_at(&path(0), Change::Owner(uid, gid));
            },
            "fsetxattr" => {
                let name = String::from_utf8(call.bytes(1)).unwrap();
                self.change_at(&call.open(0), Change::Attribute(name, call.bytes(2)));
            },
            "fsync" | "fdatasync" => {
                let synced = self.find(&call.open(0));
                self.events.extend(synced.map(Event::Sync));
            },
            "syncfs" => self.events.push(Event::SyncAll),
            "utimensat" | "openat2" => {},
            other => panic!("the model does not know {other}"),
        }
    }

    fn rename(&mut self, call: &calls::Traced) {
        let [from, to] = [0, 2].map(|index| self.entry(&call.path(index)));
        let (Some(from), Some(to)) = (from, to) else {
            return;
        };
        let of = |(directory, name): &(Inode, String)| match &self.now[*directory].content {
            Content::Names(names) => names.get(name).copied(),
            _ => None,
        };
        let is_exchange = call.text(4).contains("RENAME_EXCHANGE");
        let left = of(&to).filter(|_| is_exchange);
        let names = vec![(to.0, to.1.clone(), of(&from)), (from.0, from.1, left)];
        self.change(to.0, Change::Names(names));
    }

    /// What a power cut after any event may leave; at most `most` results, chosen evenly.
    pub(super) fn remains(&self, most: usize) -> Vec<Remains> {
        let (mut known, mut remains) = (BTreeSet::new(), Vec::new());
        for cut in 0..=self.events.len() {
            let is_last = cut == self.events.len();
            let open = self.unsynced(cut);
            for lost in losses(&open, |event| self.is_names(event)) {
                let files = self.files(cut, &lost);
                let mut hasher = DefaultHasher::new();
                (tree(&files, 0), is_last).hash(&mut hasher);
                if known.insert(hasher.finish()) {
                    let what = format!(
                        "after event {cut} of {}, without {lost:?}",
                        self.events.len()
                    );
                    remains.push(Remains {
                        files,
                        is_last,
                        what,
                    });
                }
            }
        }
        let count = remains.len();
        let is_chosen =
            |index: usize| count <= most || index * most / count != (index + 1) * most / count;
        let chosen = remains.into_iter().enumerate();
        chosen
            .filter(|(index, remains)| remains.is_last || is_chosen(*index))
            .map(|(_, remains)| remains)
            .collect()
    }

    fn is_names(&self, event: usize) -> bool {
        matches!(self.events[event], Event::Change(_, Change::Names(_)))
    }

    /// The changes before `cut` that were not synced.
    fn unsynced(&self, cut: usize) -> Vec<usize> {
        let mut open: Vec<usize> = Vec::new();
        for (index, event) in self.events[..cut].iter().enumerate() {
            match event {
                Event::Change(..) => open.push(index),
                Event::Sync(synced) => {
                    open.retain(|change| !matches!(&self.events[*change], Event::Change(inode, _) if inode == synced));
                },
                Event::SyncAll => open.clear(),
            }
        }
        open
    }

    fn files(&self, cut: usize, lost: &BTreeSet<usize>) -> Vec<File> {
        let mut files = self.first.clone();
        let mut is_short = BTreeSet::new();
        for (index, event) in self.events[..cut].iter().enumerate() {
            let Event::Change(inode, change) = event else {
                continue;
            };
            let is_data = matches!(change, Change::Data(_) | Change::Length(_));
            if lost.contains(&index) {
                // What was written later to the same file is lost, too.
                is_short.extend(is_data.then_some(*inode));
            } else if !(is_data && is_short.contains(inode)) {
                apply(&mut files, *inode, change);
            }
        }
        files
    }
}

/// Sets of changes that may be lost together: none, all, those of names, those of contents, each alone, and all but each.
fn losses(open: &[usize], is_names: impl Fn(usize) -> bool) -> Vec<BTreeSet<usize>> {
    let all: BTreeSet<usize> = open.iter().copied().collect();
    let (names, contents) = all.iter().copied().partition(|event| is_names(*event));
    let mut losses = vec![BTreeSet::new(), all.clone(), names, contents];
    for one in open {
        losses.push([*one].into());
        losses.push(all.iter().copied().filter(|other| other != one).collect());
    }
    losses
}

fn apply(files: &mut [File], inode: Inode, change: &Change) {
    let file = &mut files[inode];
    match change {
        Change::Attribute(name, value) => {
            file.attributes.insert(name.clone(), value.clone());
        },
        Change::Mode(mode) => file.mode = *mode,
        Change::Owner(uid, gid) => file.owner = (*uid, *gid),
        Change::Data(bytes) => {
            if let Content::Data(data) = &mut file.content {
                data.extend(bytes);
            }
        },
        Change::Length(length) => {
            if let Content::Data(data) = &mut file.content {
                data.resize(*length, 0);
            }
        },
        Change::Names(names) => {
            for (directory, name, inode) in names {
                let Content::Names(known) = &mut files[*directory].content else {
                    continue;
                };
                match inode {
                    Some(inode) => known.insert(name.clone(), *inode),
                    None => known.remove(name),
                };
            }
        },
    }
}

/// All files that can be reached, by their paths.
fn tree(files: &[File], top: Inode) -> BTreeMap<PathBuf, Inode> {
    let mut found = BTreeMap::from([(PathBuf::new(), top)]);
    let mut open = vec![(PathBuf::new(), top)];
    while let Some((path, inode)) = open.pop() {
        if let Content::Names(names) = &files[inode].content {
            let inside: Vec<_> = names
                .iter()
                .map(|(name, inode)| (path.join(name), *inode))
                .collect();
            found.extend(inside.iter().cloned());
            open.extend(inside);
        }
    }
    found
}

impl Remains {
    /// Writes the files to a new world.
    pub(super) fn world(&self) -> World {
        let world = World::empty();
        let all = tree(&self.files, 0);
        for (path, inode) in &all {
            self.files[*inode].write(&world.path("").join(path));
        }
        // Each file changes the time of its directory.
        for (path, inode) in all.iter().rev() {
            self.files[*inode].set_times(&world.path("").join(path));
        }
        world
    }
}

impl File {
    fn write(&self, path: &Path) {
        match &self.content {
            Content::Data(bytes) => fs::write(path, bytes).unwrap(),
            Content::Link(target) => std::os::unix::fs::symlink(target, path).unwrap(),
            Content::Names(_) => fs::create_dir_all(path).unwrap(),
        }
        std::os::unix::fs::lchown(path, Some(self.owner.0), Some(self.owner.1)).unwrap();
        if matches!(self.content, Content::Link(_)) {
            return;
        }
        for (name, value) in &self.attributes {
            rustix::fs::setxattr(path, name, value, XattrFlags::empty()).unwrap();
        }
        fs::set_permissions(path, fs::Permissions::from_mode(self.mode)).unwrap();
    }

    fn set_times(&self, path: &Path) {
        let Some([last_access, last_modification]) = self
            .times
            .map(|times| times.map(|(tv_sec, tv_nsec)| Timespec { tv_sec, tv_nsec }))
        else {
            return;
        };
        let times = Timestamps {
            last_access,
            last_modification,
        };
        rustix::fs::utimensat(rustix::fs::CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW).unwrap();
    }
}

//! A directory with a node's files and an operator's own, and what a command did to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::harness::{BINARY, DYNAMIC, Node, Ran, digest_of, other};

/// The state directory below [`World::path`].
const STATE: &str = "root/var/lib/rescue-kit";

/// The node's files are in `root`, the operator's in `beside`. In a command line, `@` is the world's directory, and `RUN` the newest
/// run.
pub(super) struct World(Node);

/// A file, link or directory with everything but its times.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Face {
    mode: u32,
    owner: (u32, u32),
    attributes: BTreeMap<String, Vec<u8>>,
    content: Option<Vec<u8>>,
}

/// Every file outside of the state directory, by its path without dates.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Faces(BTreeMap<String, Face>);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Side {
    Old,
    New,
}

impl World {
    pub(super) fn of(tree: &Path) -> Self {
        let world = Node::copy_of(tree);
        let root = world.root.with_file_name("tree");
        fs::rename(&world.root, &root).unwrap();
        fs::create_dir_all(world.root.join("beside")).unwrap();
        fs::rename(root, world.root.join("root")).unwrap();
        Self(world)
    }

    pub(super) fn empty() -> Self {
        let world = TempDir::new().unwrap();
        Self(Node::copy_of(world.path()))
    }

    pub(super) fn copy(&self) -> Self {
        Self(Node::copy_of(&self.0.root))
    }

    pub(super) fn path(&self, path: &str) -> PathBuf {
        self.0.root.join(path)
    }

    /// Types a command line.
    pub(super) fn types(&self, line: &str) -> Ran {
        self.types_behind(&[], line)
    }

    /// Types a command line behind another program, such as strace. After ten minutes, it is killed.
    pub(super) fn types_behind(&self, behind: &[&str], line: &str) -> Ran {
        let despite = format!("{}={}", DYNAMIC.0, DYNAMIC.1);
        let start = ["600", "env", "-i", "PATH=/usr/bin:/bin", &despite];
        let binary = binary();
        let root = self.path("root");
        let line = line.replace('@', self.0.root.to_str().unwrap());
        let line = if line.contains("RUN") {
            line.replace("RUN", &self.newest_run().unwrap())
        } else {
            line
        };
        let line = if line.contains("DIGEST") {
            let plan = self.path("beside/plan.json");
            line.replace("DIGEST", &digest_of(plan.to_str().unwrap()))
        } else {
            line
        };
        let program = [binary.as_str(), "--root", root.to_str().unwrap(), "--yes"];
        let words: Vec<&str> = line.split(' ').collect();
        let all = [&start[..], behind, &program, &words].concat();
        other("timeout", &all, Path::new("/"))
    }

    pub(super) fn newest_run(&self) -> Option<String> {
        let runs = fs::read_dir(self.path(STATE).join("runs")).ok()?;
        let names = runs.map(|run| run.unwrap().file_name().into_string().unwrap());
        names.max()
    }

    /// A file beside the world, for the trace.
    pub(super) fn log(&self) -> PathBuf {
        self.0.root.with_file_name("log")
    }

    pub(super) fn faces(&self) -> Faces {
        let mut faces = BTreeMap::new();
        for path in below(&self.0.root) {
            let name = path.strip_prefix(&self.0.root).unwrap();
            if name.starts_with(STATE) {
                continue;
            }
            let mut name = steady(name.to_str().unwrap());
            while faces.contains_key(&name) {
                name.push('\'');
            }
            faces.insert(name, Face::of(&path));
        }
        Faces(faces)
    }

    /// The files in the state directory that hold a private key, in archives too.
    pub(super) fn keys(&self) -> BTreeSet<String> {
        let state = self.path(STATE);
        let files = below(&state).into_iter().filter(|path| has_key(path));
        files
            .map(|path| steady(path.strip_prefix(&state).unwrap().to_str().unwrap()))
            .collect()
    }
}

/// The binary under test: the release build in a full sweep.
fn binary() -> String {
    std::env::var("RESCUE_KIT_SWEEP").unwrap_or_else(|_| BINARY.to_owned())
}

impl Face {
    fn of(path: &Path) -> Self {
        let meta = fs::symlink_metadata(path).unwrap();
        let content = if meta.is_symlink() {
            let target = fs::read_link(path).unwrap();
            Some(steady(target.to_str().unwrap()).into_bytes())
        } else {
            meta.is_file().then(|| fs::read(path).unwrap())
        };
        Self {
            mode: meta.permissions().mode(),
            owner: (meta.uid(), meta.gid()),
            attributes: attributes(path),
            content,
        }
    }

    /// Whether both are the result of the same change to `old`: equal but for what is random or depends on the time.
    fn is_like(&self, other: &Self, old: Option<&Self>) -> bool {
        let same_meta = (self.mode, self.owner, &self.attributes)
            == (other.mode, other.owner, &other.attributes);
        let old = old.map(|old| &old.content);
        let is_changed = |face: &Self| old != Some(&face.content);
        same_meta
            && is_changed(self) == is_changed(other)
            && (self.content == other.content
                || self.content.as_deref().map(masked) == other.content.as_deref().map(masked))
    }
}

impl Faces {
    /// Whether these files are the old ones, or those that `new` has instead; otherwise names the differences.
    pub(super) fn side(&self, old: &Self, new: &Self) -> Result<Side, String> {
        if self == old {
            return Ok(Side::Old);
        }
        let names: BTreeSet<&String> = self.0.keys().chain(new.0.keys()).collect();
        let differ = names.into_iter().filter(|name| {
            let pair = (self.0.get(*name), new.0.get(*name));
            !matches!(pair, (Some(seen), Some(new)) if seen.is_like(new, old.0.get(*name)))
        });
        let differ: Vec<String> = differ.map(|name| self.told(name, old, new)).collect();
        if differ.is_empty() {
            return Ok(Side::New);
        }
        Err(differ.join(", "))
    }

    fn told(&self, name: &String, old: &Self, new: &Self) -> String {
        let seen = self.0.get(name);
        let what = match seen {
            None => "missing",
            Some(_) if !new.0.contains_key(name) && !old.0.contains_key(name) => "left over",
            Some(_) if seen == old.0.get(name) => "old",
            Some(_) => "neither old nor new",
        };
        format!("{name} is {what}")
    }
}

/// The extended attributes, ACLs included.
pub(super) fn attributes(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut names = vec![0; 4096];
    let length = rustix::fs::llistxattr(path, &mut names[..]).unwrap_or(0);
    let names = names[..length].split(|byte| *byte == 0);
    let names = names.filter(|name| !name.is_empty());
    names
        .map(|name| {
            let name = String::from_utf8(name.to_vec()).unwrap();
            let mut value = vec![0; 4096];
            let length = rustix::fs::lgetxattr(path, &name, &mut value[..]).unwrap();
            value.truncate(length);
            (name, value)
        })
        .collect()
}

/// All paths below a directory, each directory before its content.
fn below(directory: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(directory) else {
        return Vec::new();
    };
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let with_content = |path: PathBuf| {
        let inside = if path.is_symlink() {
            Vec::new()
        } else {
            below(&path)
        };
        std::iter::once(path).chain(inside)
    };
    paths.into_iter().flat_map(with_content).collect()
}

fn has_key(path: &Path) -> bool {
    let Ok(mut bytes) = fs::read(path) else {
        return false;
    };
    if bytes.starts_with(b"\x1f\x8b") {
        let packed = std::mem::take(&mut bytes);
        // Of an archive that was cut short, this keeps what can be unpacked.
        let _ = flate2::read::GzDecoder::new(&packed[..]).read_to_end(&mut bytes);
    }
    let text = String::from_utf8_lossy(&bytes);
    text.contains("PRIVATE KEY-----") || text.contains("client-key-data: ")
}

/// A name without dates and random parts.
fn steady(name: &str) -> String {
    let parts = name.split_inclusive(['/', '-', '.', '_']);
    let mut is_after_time = false;
    let steady = parts.map(|part| {
        let word = part.trim_end_matches(['/', '-', '.', '_']);
        let is_time = word.len() == 16 && word.as_bytes()[8] == b'T' && word.ends_with('Z');
        let is_random = is_after_time && word.len() == 6;
        is_after_time = is_time;
        let is_number = word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_digit());
        if is_time || is_random || is_number {
            part.replacen(word, "0", 1)
        } else {
            part.to_owned()
        }
    });
    steady.collect()
}

/// A text without keys, digests, signatures, dates and numbers.
fn masked(bytes: &[u8]) -> String {
    let Ok(text) = str::from_utf8(bytes) else {
        return "binary".to_owned();
    };
    let is_coded = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
    let mut words: Vec<String> = Vec::new();
    for line in text.lines() {
        if !line.is_empty() && line.chars().all(is_coded) {
            words.push("#".to_owned());
            continue;
        }
        words.extend(line.split([' ', '"', ',']).map(|word| match word.len() {
            32.. => "#".to_owned(),
            _ => steady(word).replace(|c: char| c.is_ascii_digit(), ""),
        }));
    }
    words.dedup();
    words.join(" ")
}

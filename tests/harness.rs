//! Runs the real binary and other programs on copies of node trees.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Seek, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::LazyLock;

use tempfile::TempDir;

/// The binary under test.
pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_rescue-kit");

/// A node's files.
pub(crate) struct Node {
    _dir: Option<TempDir>,
    pub(crate) root: PathBuf,
}

/// The output and the exit code of a command.
pub(crate) struct Ran {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Node {
    /// A copy of a tree that the real kubeadm made: `state` is `fresh` or `expired`.
    pub(crate) fn real(case: &str, state: &str) -> Self {
        Self::copy_of(&lab().join("trees").join(case).join(state))
    }

    /// A copy of any tree, times and owners included.
    pub(crate) fn copy_of(tree: &Path) -> Self {
        let dir = TempDir::new().unwrap();
        let root = dir.path().join("root");
        copy(tree, &root);
        Self {
            _dir: Some(dir),
            root,
        }
    }

    /// A copy for a static variable. It is not deleted at the end; the next test run replaces it.
    pub(crate) fn kept(name: &str, tree: &Path) -> Self {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        if dir.exists() {
            fs::remove_dir_all(&dir).unwrap();
        }
        fs::create_dir_all(&dir).unwrap();
        let root = dir.join("root");
        copy(tree, &root);
        Self { _dir: None, root }
    }

    /// Runs rescue-kit on this root with these arguments, an empty environment and a closed stdin.
    pub(crate) fn run(&self, words: &[&str]) -> Ran {
        let root = self.root.to_str().unwrap().to_owned();
        run(&[&["--root", &root], words].concat(), &[])
    }

    /// Like [`Node::run`], with environment variables.
    pub(crate) fn run_with(&self, words: &[&str], env: &[(&str, &str)]) -> Ran {
        let root = self.root.to_str().unwrap().to_owned();
        run(&[&["--root", &root], words].concat(), env)
    }

    /// Runs rescue-kit with `--output json` and parses its one object.
    pub(crate) fn json(&self, words: &[&str]) -> serde_json::Value {
        self.run(&[words, &["--output", "json"]].concat()).json()
    }

    /// A path below the root.
    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    pub(crate) fn read(&self, path: &str) -> Vec<u8> {
        fs::read(self.path(path)).unwrap()
    }

    pub(crate) fn write(&self, path: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.path(path), bytes).unwrap();
    }

    pub(crate) fn remove(&self, path: &str) {
        fs::remove_file(self.path(path)).unwrap();
    }

    /// Every file except the state directory: kind, mode, owner, modification time, link target, content.
    pub(crate) fn snapshot(&self) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        below(&self.root, &self.root, &mut all);
        all
    }

    /// The newest run's directory.
    pub(crate) fn newest_run(&self) -> PathBuf {
        let runs = self.path("/var/lib/rescue-kit/runs");
        let mut names: Vec<PathBuf> = fs::read_dir(runs)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect();
        names.sort();
        names.pop().unwrap()
    }
}

impl Ran {
    /// Asserts the exit code; a failure shows the whole output.
    #[track_caller]
    pub(crate) fn exits(self, code: i32) -> Self {
        assert_eq!(
            self.code, code,
            "stdout:\n{}\nstderr:\n{}",
            self.stdout, self.stderr
        );
        self
    }

    /// Asserts that stderr holds a text.
    #[track_caller]
    pub(crate) fn says(self, text: &str) -> Self {
        // Messages are wrapped at 80 columns, so compare without line breaks.
        let flat = |text: &str| {
            text.split_whitespace()
                .filter(|word| *word != "\\")
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert!(
            flat(&self.stderr).contains(&flat(text)),
            "`{text}` is not in stderr:\n{}",
            self.stderr
        );
        self
    }

    /// Asserts that stdout holds a text.
    #[track_caller]
    pub(crate) fn prints(self, text: &str) -> Self {
        let flat = |text: &str| {
            text.split_whitespace()
                .filter(|word| *word != "\\")
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert!(
            flat(&self.stdout).contains(&flat(text)),
            "`{text}` is not in stdout:\n{}",
            self.stdout
        );
        self
    }

    /// The one JSON object on stdout.
    #[track_caller]
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout)
            .unwrap_or_else(|error| panic!("{error}:\n{}\n{}", self.stdout, self.stderr))
    }
}

/// Where `scripts/test` put the lab: `bin/` and `trees/`.
pub(crate) fn lab() -> PathBuf {
    let lab = std::env::var_os("RESCUE_KIT_LAB");
    lab.map(PathBuf::from)
        .expect("RESCUE_KIT_LAB is not set; run ./scripts/test")
}

/// A program of the lab.
pub(crate) fn lab_program(name: &str) -> PathBuf {
    lab().join("bin").join(name)
}

/// The binary under test is not static, but its kits have to be built.
pub(crate) const DYNAMIC: (&str, &str) = ("RESCUE_KIT_DESPITE_LIBRARIES", "yes");

/// The digest of the binary under test. Most commands would need more time for it than for all else.
static DIGEST: LazyLock<String> = LazyLock::new(|| {
    let sum = other("sha256sum", &[BINARY], Path::new("/"))
        .exits(0)
        .stdout;
    sum.split(' ').next().unwrap().to_owned()
});

/// Runs the binary under test.
pub(crate) fn run(words: &[&str], env: &[(&str, &str)]) -> Ran {
    let mut command = Command::new(BINARY);
    command
        .args(words)
        .env_clear()
        .env("RESCUE_KIT_DIGEST", DIGEST.as_str())
        .env(DYNAMIC.0, DYNAMIC.1)
        .envs(env.iter().copied())
        .stdin(Stdio::null());
    ran(&command.output().unwrap())
}

/// Runs the binary under test with this text on stdin.
pub(crate) fn run_with_input(words: &[&str], input: &str) -> Ran {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input.as_bytes()).unwrap();
    file.rewind().unwrap();
    let mut command = Command::new(BINARY);
    command.args(words).env_clear().stdin(file);
    ran(&command.output().unwrap())
}

/// The subcommands in the help of a command.
pub(crate) fn subcommands(command: &str) -> Vec<String> {
    let words: Vec<&str> = command.split(' ').skip(1).chain(["--help"]).collect();
    let help = run(&words, &[]).exits(0).stdout;
    let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let names = lines
        .take_while(|line| !line.is_empty())
        .filter_map(|line| line.strip_prefix("  "))
        .filter(|line| !line.starts_with(' '))
        .filter_map(|line| line.split_whitespace().next());
    names
        .filter(|name| *name != "help")
        .map(|name| format!("{command} {name}"))
        .collect()
}

/// Runs any other program; it must exist.
pub(crate) fn other(program: impl AsRef<std::ffi::OsStr>, words: &[&str], directory: &Path) -> Ran {
    let mut command = Command::new(&program);
    command
        .args(words)
        .current_dir(directory)
        .stdin(Stdio::null());
    let program = program.as_ref().display().to_string();
    ran(&command
        .output()
        .unwrap_or_else(|error| panic!("{program}: {error}; run ./scripts/test")))
}

/// What `sha256sum` says about a file.
pub(crate) fn digest_of(path: &str) -> String {
    other("sha256sum", &[path], Path::new("/")).exits(0).stdout[..64].to_owned()
}

fn copy(tree: &Path, root: &Path) {
    let copied = Command::new("cp")
        .arg("-a")
        .arg(tree)
        .arg(root)
        .status()
        .unwrap();
    assert!(copied.success(), "cannot copy {}", tree.display());
}

fn ran(output: &Output) -> Ran {
    use std::os::unix::process::ExitStatusExt;
    let status = output.status;
    Ran {
        code: status
            .code()
            .unwrap_or_else(|| 128 + status.signal().unwrap_or(0)),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn below(root: &Path, dir: &Path, all: &mut BTreeMap<String, String>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.strip_prefix(root).unwrap().display().to_string();
        if name == "var/lib/rescue-kit" {
            continue;
        }
        let meta = fs::symlink_metadata(&path).unwrap();
        let mode = meta.permissions().mode();
        let face = format!(
            "{mode:o} {}:{} {}.{:09}",
            meta.uid(),
            meta.gid(),
            meta.mtime(),
            meta.mtime_nsec()
        );
        let content = if meta.is_symlink() {
            format!("-> {}", fs::read_link(&path).unwrap().display())
        } else if meta.is_file() && meta.len() > 64 << 20 {
            format!("{} bytes", meta.len())
        } else if meta.is_file() {
            format!("{:?}", fs::read(&path).unwrap())
        } else {
            String::new()
        };
        all.insert(name, format!("{face} {content}"));
        if meta.is_dir() {
            below(root, &path, all);
        }
    }
}

//! Finds out whether the kubelet has finished its start, and what users have made that it cannot read when it starts.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use crate::host::listener;
use crate::pki::name::word;

/// The kubelet opens this socket after cAdvisor and the container manager have started, whose failures make it exit. It serves its port
/// and renews its lease before that. `--root-dir` does not change the path (kubernetes/kubelet, `pkg/apis/deviceplugin/v1beta1/constants.go`).
pub const DEVICE_PLUGIN_SOCKET: &str = "/var/lib/kubelet/device-plugins/kubelet.sock";
/// Where users can make control groups: with cgroup v2, and with v1 if root has delegated that controller.
const USER_SLICES: [&str; 2] = [
    "/sys/fs/cgroup/user.slice",
    "/sys/fs/cgroup/pids/user.slice",
];
/// How many control groups of one user are searched. The kubelet needs a watch for each, of which root may have as few as 8,192.
const MOST_GROUPS: usize = 4000;
const PATH_MAX: usize = 4096;

/// Whether the kubelet has not yet opened the socket that an earlier one has left. If none has, nothing shows it.
pub fn is_starting() -> bool {
    listener::is_stale(Path::new(DEVICE_PLUGIN_SOCKET))
}

/// The first slice of a user at which cAdvisor's `inotify_add_watch` can fail.
pub fn unwatchable_groups() -> Option<String> {
    let mut all = USER_SLICES.iter();
    all.find_map(|slices| unwatchable_in(Path::new(slices)))
}

fn unwatchable_in(slices: &Path) -> Option<String> {
    directories(slices).find_map(|slice| {
        let why = fault_of_groups(&slice)?;
        Some(format!(
            "those in {} are {why}",
            word(&slice.file_name()?.to_string_lossy())
        ))
    })
}

fn fault_of_groups(slice: &Path) -> Option<&'static str> {
    let (mut open, mut seen) = (vec![slice.to_owned()], 0);
    while let Some(parent) = open.pop() {
        for group in directories(&parent) {
            seen += 1;
            if seen > MOST_GROUPS {
                return Some("too many");
            }
            if group.as_os_str().len() >= PATH_MAX {
                return Some("nested too deeply");
            }
            open.push(group);
        }
    }
    None
}

/// A control group can be removed at any time, so errors mean nothing.
fn directories(parent: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let below = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    below.map(|entry| entry.path())
}

/// The first mount at which Go programs fail. Reads no further: a user can have a thousand of any length.
pub fn unreadable_mount() -> Option<String> {
    let table = BufReader::new(File::open("/proc/self/mounts").ok()?);
    let mut lines = table.split(b'\n').map_while(Result::ok);
    lines.find_map(|line| fault_of_mount(&String::from_utf8_lossy(&line)))
}

/// The kubelet splits a line at all blanks of Unicode, of which the kernel escapes only three (kubernetes/mount-utils,
/// `parseProcMounts`). `bufio.Scanner` ends at a line of 64 KiB, and those of `mountinfo` are a little longer.
fn fault_of_mount(line: &str) -> Option<String> {
    let mut fields = line.split(' ');
    let (source, at, options) = (fields.next()?, fields.next()?, fields.nth(1)?);
    let why = if line.len() >= 60 << 10 {
        "too long a path"
    } else if source.trim().is_empty() {
        "no source"
    } else if line.split_whitespace().count() != 6 {
        "an unusual blank in its name or options"
    } else {
        return None;
    };
    let user = options
        .split(',')
        .find_map(|option| option.strip_prefix("user_id="));
    let of = user
        .map(|uid| format!(" of user {}", word(uid)))
        .unwrap_or_default();
    Some(format!("the mount{of} at {} has {why}", word(at)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_that_the_kubelet_cannot_read_is_named_with_its_user() {
        let fault = |source: &str, at: &str| {
            fault_of_mount(&format!(
                "{source} {at} fuse rw,user_id=1500,group_id=9 0 0"
            ))
        };
        assert_eq!(fault("sshfs", r"/home/a/my\040files"), None);
        let blank =
            "the mount of user 1500 at /a\u{fffd}b has an unusual blank in its name or options";
        assert_eq!(fault("sshfs", "/a\u{a0}b").unwrap(), blank);
        assert!(fault("a\u{b}b", "/a").is_some());
        assert!(fault("", "/a\u{a0}b").unwrap().ends_with("no source"));
        assert!(fault("sshfs", &"/a".repeat(40_000)).unwrap().len() < 200);
    }

    #[test]
    fn control_groups_that_the_kubelet_cannot_watch_are_named_with_their_slice() {
        let slices = tempfile::tempdir().unwrap();
        let at = |path: &str| slices.path().join(path);
        let half = vec!["n".repeat(250); 9].join("/");
        let [upper, lower] = [1500, 1501].map(|uid| at(&format!("user-{uid}.slice/{half}")));
        for groups in [&upper, &lower] {
            fs::create_dir_all(groups).unwrap();
        }
        assert_eq!(unwatchable_in(slices.path()), None);
        fs::rename(at("user-1501.slice"), upper.join("moved")).unwrap();
        let deep = "those in user-1500.slice are nested too deeply";
        assert_eq!(unwatchable_in(slices.path()).unwrap(), deep);
        fs::remove_dir_all(at("user-1500.slice")).unwrap();
        for number in 0..=MOST_GROUPS {
            fs::create_dir_all(at(&format!("user-7.slice/{number}"))).unwrap();
        }
        let many = "those in user-7.slice are too many";
        assert_eq!(unwatchable_in(slices.path()).unwrap(), many);
    }
}

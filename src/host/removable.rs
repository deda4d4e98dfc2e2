//! Finds mounted USB sticks and other removable disks, to which the operator can copy files, and shares of other machines.

use std::ffi::OsStr;
use std::fs;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::fs::{FileType, Stat, StatVfsMountFlags, major, minor, statvfs};

use crate::pki::name::is_unsafe;

/// The disks by their numbers.
const DISKS: &str = "/sys/dev/block";

/// `BTRFS_SUPER_MAGIC` and `FUSE_SUPER_MAGIC` of `linux/magic.h`.
const BTRFS: i64 = 0x9123_683e;
const FUSE: i64 = 0x6573_5546;

/// A mounted removable disk.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Stick {
    /// The mount point.
    pub at: PathBuf,
    /// The file system type, such as `vfat`.
    pub kind: String,
    /// Free bytes.
    pub free: u64,
}

/// All writable removable disks, sorted by mount point. Empty if the host does not show its mounts.
pub fn sticks() -> Vec<Stick> {
    let mounts = mount_table();
    let removable = mounted(&mounts).filter(|mount| is_stick(&mount.device));
    let mut sticks: Vec<Stick> = removable.filter_map(|mount| of(&mount)).collect();
    // The maker of a stick chooses its mount point by the label, and the path gets into saved answers.
    // A byte that is not UTF-8 was replaced, so the path would be that of another directory.
    let is_odd = |one| is_unsafe(one) || one == char::REPLACEMENT_CHARACTER;
    sticks.retain(|stick| !stick.at.to_string_lossy().contains(is_odd));
    sticks.sort_by(|a, b| a.at.cmp(&b.at));
    sticks.dedup_by(|a, b| a.at == b.at);
    sticks
}

/// A file system whose owners and modes do not tell who can change a file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Medium {
    /// The image of a disk, which another user has mounted.
    Image,
    /// It shows the same owner for all files.
    Share,
    Stick,
    /// A disk that is mounted with `nosymfollow`, as the manual says for a stick. A virtual machine can get one as a plain disk.
    WithoutLinks,
    /// A disk of this machine that stores no owners and modes, such as FAT.
    Unowned,
    /// Another disk than that of `/`, while `/dev`, `/proc` or `/sys` is not mounted, as in a bare chroot.
    Unknown,
}

impl Medium {
    /// The medium of an open file, directory or link; `None` for a disk of this machine.
    pub fn of(file: BorrowedFd<'_>) -> Option<Self> {
        if rustix::fs::fstat(file).is_ok_and(|stat| is_on_root_file_system(&stat)) {
            return None;
        }
        let unknown = || is_on_disk(file).then_some(Self::Unknown);
        let Some(mount) = mount_of(file) else {
            // A user can take his mount out of the table, and it goes on working for open files.
            return may_be_fuse(file).then_some(Self::Share).or_else(unknown);
        };
        if mount.is_share() {
            Some(Self::Share)
        } else if entry_of(&mount.device).is_none() {
            // Also a stick that has disconnected itself, and whose files are still in the cache.
            unknown()
        } else if !is_removable(&mount.device) {
            let unowned = ["exfat", "fuseblk", "msdos", "ntfs", "ntfs3", "vfat"];
            let is_unowned = unowned.contains(&mount.kind.as_str());
            let without_links = mount.follows_no_links.then_some(Self::WithoutLinks);
            is_unowned.then_some(Self::Unowned).or(without_links)
        } else if is_stick(&mount.device) {
            Some(Self::Stick)
        } else {
            Some(Self::Image)
        }
    }
}

/// Whether a file is on the file system of `/`. The kernel sets the device number, also for the file system of a user's program.
pub fn is_on_root_file_system(file: &Stat) -> bool {
    static ROOT: LazyLock<Option<Stat>> = LazyLock::new(|| rustix::fs::stat("/").ok());
    ROOT.is_some_and(|root| root.st_dev == file.st_dev)
}

/// Whether a file may be on the file system of a program, which can also refuse to say what it is.
pub fn may_be_fuse(file: BorrowedFd<'_>) -> bool {
    !rustix::fs::fstatfs(file).is_ok_and(|found| found.f_type != FUSE)
}

/// The mount is known by its id: the maker of a stick can choose its mount point by the label, and btrfs has several device numbers.
fn mount_of(file: BorrowedFd<'_>) -> Option<Mount> {
    let about = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).ok()?;
    let id = about
        .lines()
        .find_map(|line| line.strip_prefix("mnt_id:"))?;
    let table = mount_table();
    let line = table
        .lines()
        .find(|line| line.split(' ').next() == Some(id.trim()))?;
    mounted(line).next()
}

/// Whether a file is on a disk instead of in memory.
fn is_on_disk(file: BorrowedFd<'_>) -> bool {
    let is_btrfs = || rustix::fs::fstatfs(file).is_ok_and(|found| found.f_type == BTRFS);
    !rustix::fs::fstat(file).is_ok_and(|stat| major(stat.st_dev) == 0 && !is_btrfs())
}

/// The text of `/proc/self/mountinfo`, in which mount points need not be UTF-8. Empty if the host does not show it.
pub fn mount_table() -> String {
    String::from_utf8_lossy(&fs::read("/proc/self/mountinfo").unwrap_or_default()).into_owned()
}

/// Free bytes at a directory or its nearest existing parent; `None` if the file system is read-only or unknown.
pub fn free_bytes(directory: &Path) -> Option<u64> {
    let there = directory.ancestors().find(|path| path.exists())?;
    let space = statvfs(there).ok()?;
    let writable = !space.f_flag.contains(StatVfsMountFlags::RDONLY);
    writable.then(|| space.f_bavail.saturating_mul(space.f_frsize))
}

/// A line of `/proc/self/mountinfo`.
#[derive(Debug, Eq, PartialEq)]
struct Mount {
    /// Major and minor number, such as `8:17`.
    device: String,
    at: PathBuf,
    kind: String,
    follows_no_links: bool,
}

impl Mount {
    /// NFS is not among them: it shows the owners that its server knows. A container can have its whole system on such a mount.
    fn is_share(&self) -> bool {
        let is_program = self.kind == "fuse" || self.kind.starts_with("fuse.");
        let is_share = ["9p", "cifs", "smb3", "vboxsf"].contains(&self.kind.as_str());
        (is_program || is_share) && self.at != Path::new("/")
    }
}

fn of(mount: &Mount) -> Option<Stick> {
    Some(Stick {
        at: mount.at.clone(),
        kind: mount.kind.clone(),
        free: free_bytes(&mount.at)?,
    })
}

/// Parses the mounts of block devices. Fields 3, 5 and 6 are the device number, the mount point and its options; the type follows a lone dash
/// (`proc(5)`).
fn mounted(text: &str) -> impl Iterator<Item = Mount> {
    text.lines().filter_map(|line| {
        let words: Vec<&str> = line.split(' ').collect();
        let dash = words.iter().position(|word| *word == "-")?;
        let device = (*words.get(2)?).to_owned();
        let kind = *words.get(dash + 1)?;
        // btrfs has a number of its own, with the major number 0, and so has what is on no disk. There the source is any text: every user
        // can mount a file system of his own program.
        let device = if device.starts_with("0:") && kind == "btrfs" {
            number(&unescaped(words.get(dash + 2)?)).unwrap_or(device)
        } else {
            device
        };
        Some(Mount {
            device,
            at: PathBuf::from(unescaped(words.get(4)?)),
            kind: kind.to_owned(),
            follows_no_links: words.get(5)?.split(',').any(|one| one == "nosymfollow"),
        })
    })
}

/// The number of a block device, by its path.
fn number(source: &str) -> Option<String> {
    // Without a disk, this is any text.
    let stat = rustix::fs::stat(source)
        .ok()
        .filter(|_| source.starts_with('/'))?;
    let is_disk = FileType::from_raw_mode(stat.st_mode) == FileType::BlockDevice;
    is_disk.then(|| format!("{}:{}", major(stat.st_rdev), minor(stat.st_rdev)))
}

/// `mountinfo` writes blanks and backslashes as octal escapes.
fn unescaped(text: &str) -> String {
    [
        ("\\040", " "),
        ("\\011", "\t"),
        ("\\012", "\n"),
        ("\\134", "\\"),
    ]
    .iter()
    .fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

fn is_removable(device: &str) -> bool {
    entry_of(device).is_some_and(|entry| is_removable_entry(&entry) && !is_of_system(&entry))
}

/// The directory of a device in sysfs.
fn entry_of(device: &str) -> Option<PathBuf> {
    fs::canonicalize(Path::new(DISKS).join(device)).ok()
}

/// Whether a disk is the one from which this machine booted: some boot from an SD card.
fn is_of_system(entry: &Path) -> bool {
    let own = rustix::fs::stat("/").ok();
    let own =
        own.and_then(|root| entry_of(&format!("{}:{}", major(root.st_dev), minor(root.st_dev))));
    // The number of a btrfs is that of no disk.
    let root = own.or_else(|| {
        entry_of(
            &mounted(&mount_table())
                .filter(|mount| mount.at == Path::new("/"))
                .last()?
                .device,
        )
    });
    let disk = |entry: &Path| {
        let is_partition = entry.join("partition").exists();
        let disk = if is_partition { entry.parent()? } else { entry };
        Some(disk.to_path_buf())
    };
    root.is_some_and(|root| disk(&root) == disk(entry))
}

fn is_stick(device: &str) -> bool {
    is_removable(device) && entry_of(device).is_some_and(|entry| !is_on_image(&entry))
}

/// Does not ask whose the image is: a user can change the answer between two looks.
fn is_on_image(entry: &Path) -> bool {
    about_image(entry).is_some() || below(entry).iter().any(|disk| is_on_image(disk))
}

/// The directory in sysfs that names the file of a loop device, also for its partitions.
fn about_image(entry: &Path) -> Option<PathBuf> {
    let places = [entry.join("loop"), entry.join("../loop")];
    places.into_iter().find(|directory| directory.exists())
}

/// The disks on which an encrypted or logical volume is.
fn below(entry: &Path) -> Vec<PathBuf> {
    // Those of a partition are listed one directory above.
    let disks = fs::read_dir(entry.join("slaves"))
        .or_else(|_| fs::read_dir(entry.join("../slaves")))
        .into_iter()
        .flatten();
    let disks = disks.filter_map(|disk| fs::canonicalize(disk.ok()?.path()).ok());
    disks.collect()
}

/// Whether the kernel marks a disk as removable, its path in sysfs contains a USB bus, or it is an SD card. An encrypted or logical
/// volume is on other disks.
fn is_removable_entry(entry: &Path) -> bool {
    let on_usb = entry.components().any(|part| {
        let part = part.as_os_str().to_string_lossy();
        part.starts_with("usb")
    });
    let says = |directory: &Path, name: &str, value: &str| {
        let text = fs::read_to_string(directory.join(name));
        text.is_ok_and(|text| text.trim() == value)
    };
    // Only the disk has the file `removable`; it is one directory above its partitions.
    let is_marked = |directory: &Path| says(directory, "removable", "1");
    on_usb
        || is_foreign_image(entry)
        || is_marked(entry)
        || entry.parent().is_some_and(is_marked)
        || entry.ancestors().any(|above| says(above, "type", "SD"))
        || below(entry).iter().any(|disk| is_removable_entry(disk))
}

/// Whether a disk is a file of another user than root, or a part of a removable disk (`mount -o offset`). `udisks` mounts images for
/// everybody who sits at the machine.
fn is_foreign_image(entry: &Path) -> bool {
    let Some(directory) = about_image(entry) else {
        return false;
    };
    // Its owner can give it a path that is too long for the kernel to show.
    let Ok(image) = fs::read(directory.join("backing_file")) else {
        return true;
    };
    // In a container, the file cannot be found: then it belongs to the host.
    let path = image.strip_suffix(b"\n").unwrap_or(&image);
    path.ends_with(b" (deleted)")
        || match fs::metadata(OsStr::from_bytes(path)) {
            Ok(meta) if meta.file_type().is_block_device() => {
                // The path can lead to this loop device again.
                let disk = entry_of(&format!("{}:{}", major(meta.rdev()), minor(meta.rdev())));
                disk.is_none_or(|disk| is_on_image(&disk) || is_removable_entry(&disk))
            },
            Ok(meta) => meta.uid() != 0,
            // Its owner can put something in the way, such as a file system of his own.
            Err(error) => error.kind() != std::io::ErrorKind::NotFound,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_of_disks_are_read_from_the_kernels_table() {
        let text = "36 35 8:17 / /media/my\\040stick rw,nosuid shared:9 - vfat /dev/sdb1 rw\n\
                    22 1 0:21 / /proc rw - proc proc rw\n\
                    25 1 254:0 / / rw master:1 - ext4 /dev/vda rw\n\
                    cut short\n";
        let seen: Vec<Mount> = mounted(text).collect();
        let mount = |device: &str, at: &str, kind: &str| Mount {
            device: device.to_owned(),
            at: PathBuf::from(at),
            kind: kind.to_owned(),
            follows_no_links: false,
        };
        assert_eq!(
            seen,
            [
                mount("8:17", "/media/my stick", "vfat"),
                mount("0:21", "/proc", "proc"),
                mount("254:0", "/", "ext4")
            ]
        );
    }

    #[test]
    fn mounts_that_name_one_owner_for_all_files_are_shares() {
        let text = "40 25 0:50 / /mnt/team rw - cifs //files/team rw,uid=0\n\
                    41 25 0:51 / /mnt/far rw - fuse.sshfs jane@far: rw,user_id=0\n\
                    42 25 0:52 / /home rw - nfs4 files:/home rw\n\
                    43 25 8:17 / /data rw - fuseblk /dev/sdb1 rw\n\
                    25 1 0:53 / / rw - fuse.fuse-overlayfs fuse-overlayfs rw\n";
        let shares = mounted(text).filter(Mount::is_share).map(|mount| mount.at);
        let shares: Vec<PathBuf> = shares.collect();
        assert_eq!(shares, ["/mnt/team", "/mnt/far"].map(PathBuf::from));
    }

    #[test]
    fn an_absent_directory_has_the_free_space_of_its_parent() {
        assert!(free_bytes(Path::new("/tmp/none/none")).is_some_and(|free| free > 0));
    }
}

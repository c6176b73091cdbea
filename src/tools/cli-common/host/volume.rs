//! Inspects the file system that holds a directory, or that would hold it once it is created.

use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use ottla_base::platform::open_directory;

/// The mount and capacity of the file system that holds a directory.
pub struct Volume {
    /// The directory, or its nearest existing ancestor.
    pub directory: PathBuf,
    /// The mount, or `None` if `/proc` is unavailable.
    pub mount: Option<Mount>,
    /// The size of the file system in bytes.
    pub total_bytes: u64,
    /// The number of bytes available to unprivileged users.
    pub free_bytes: u64,
    /// The total number of inodes, or 0 if the file system allocates inodes dynamically.
    pub total_inodes: u64,
    /// The number of inodes available to unprivileged users.
    pub free_inodes: u64,
}

/// A line of `/proc/self/mountinfo`.
pub struct Mount {
    /// The mount point.
    pub point: String,
    /// The file system type, such as `ext4`.
    pub kind: String,
    /// The mount options.
    pub options: Vec<String>,
}

impl Volume {
    /// Inspects the volume that holds `directory`, or its nearest existing ancestor.
    pub fn of(directory: &Path) -> io::Result<Self> {
        let absolute = std::path::absolute(directory)?;
        let is_missing = |path: &&Path| {
            fs::metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        };
        let directory = absolute
            .ancestors()
            .find(|path| !is_missing(path))
            .unwrap_or(&absolute)
            .to_owned();
        let handle = open_directory(&directory)?;
        let stat = rustix::fs::fstatvfs(&handle)?;
        Ok(Self {
            directory,
            mount: mount_of(handle.as_raw_fd()),
            total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
            free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
            total_inodes: stat.f_files,
            free_inodes: stat.f_favail,
        })
    }

    /// Returns whether this is an in-memory file system.
    pub fn is_memory(&self) -> bool {
        self.mount
            .as_ref()
            .is_some_and(|mount| matches!(mount.kind.as_str(), "tmpfs" | "ramfs" | "devtmpfs"))
    }
}

/// Finds the mount of a file descriptor by mount id. Matching by path would be wrong when one mount
/// hides another.
fn mount_of(descriptor: i32) -> Option<Mount> {
    let about = fs::read_to_string(format!("/proc/self/fdinfo/{descriptor}")).ok()?;
    let id = about
        .lines()
        .find_map(|line| line.strip_prefix("mnt_id:"))?
        .trim();
    let mounts = fs::read("/proc/self/mountinfo").ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    let (of_mount, of_system) = mounts
        .lines()
        .find(|line| line.split(' ').next() == Some(id))?
        .split_once(" - ")?;
    let of_system: Vec<&str> = of_system.split(' ').collect();
    Some(Mount {
        point: of_mount.split(' ').nth(4)?.replace(r"\040", " "),
        kind: (*of_system.first()?).to_owned(),
        options: of_system.get(2)?.split(',').map(str::to_owned).collect(),
    })
}

//! The production [`Disk`]: a directory of files that are written with `pwritev` and read through
//! read-only memory maps.
//!
//! `map` contains the crate's only `unsafe` code, and `lanes` is the only pure module
//! that starts threads.
//!
//! # Invariants
//! - Nothing is written through a memory map, so a full disk or a bad sector causes a system call
//!   error rather than a signal.
//! - A file with unsynced writes keeps its descriptor open, because the kernel reports writeback
//!   errors to that descriptor. Other descriptors and all maps are held in bounded LRU caches. If
//!   too many files are unsynced, the oldest ones are synced. If the process runs out of
//!   descriptors, every descriptor that can be closed safely is closed.
//! - All handles to a file share one `SharedFile`, which tracks renames. A closed descriptor is
//!   reopened by path, and the path must still refer to the same inode.
//! - After a failed sync, every other sync on this disk fails, including concurrent ones, because
//!   the kernel would return `Ok` even though the data is lost. The only exception is the sync that
//!   records the failure.

mod file;
mod lanes;
mod map;
mod open_files;
mod options;
mod pending;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use ottla_base::ids::Timestamp;
use ottla_base::sync::Mutex;
use rustix::fs::FlockOperation;

use self::file::MmapFile;
use self::lanes::Lanes;
use self::open_files::{Cache, Shared, SharedFile, map_quota_error};
pub use self::options::{MmapOptions, files_max};
use crate::disk::args::{check_dir, check_file};
use crate::disk::{BulkLane, DirEntry, Disk, DiskFile, Job, Lane, Open, PendingIo, Space};

/// A data directory on the local filesystem. Dropping it waits for all submitted jobs to finish.
#[derive(Debug)]
pub struct MmapDisk {
    shared: Arc<Shared>,
    lanes: Lanes,
}

impl MmapDisk {
    /// Opens a data directory, durably creating it if it is missing, and starts one thread for each
    /// lane.
    ///
    /// # Errors
    /// Fails if the directory cannot be opened or created, or if a thread cannot be started.
    pub fn open(data_dir: PathBuf, options: MmapOptions) -> io::Result<Self> {
        let root = std::path::absolute(data_dir)?;
        create_durably(&root)?;
        let shared = Shared {
            root: root.canonicalize()?,
            root_id: id_of(&root)?,
            map_step_bytes: options
                .map_step_bytes
                .max(1)
                .next_multiple_of(rustix::param::page_size()),
            names: Mutex::default(),
            files: Cache::new(options.open_files),
            maps: Cache::new(options.maps),
            sync_failure: OnceLock::new(),
            pending: pending::PendingCalls::default(),
        };
        Ok(Self {
            shared: Arc::new(shared),
            lanes: Lanes::start(&options)?,
        })
    }
}

/// Returns the device and inode numbers of a directory, which distinguish it from a replacement at
/// the same path.
fn id_of(dir: &Path) -> io::Result<(u64, u64)> {
    let metadata = fs::metadata(dir)?;
    Ok((metadata.dev(), metadata.ino()))
}

/// Creates a directory and its missing parents, and syncs the parent of each new directory.
fn create_durably(dir: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = dir.ancestors().take_while(|dir| !dir.exists()).collect();
    fs::create_dir_all(dir)?;
    let mut parents = missing.iter().rev().filter_map(|dir| dir.parent());
    let synced = parents.try_for_each(|parent| File::open(parent)?.sync_all());
    // The next start would assume that an existing directory is durable.
    synced.inspect_err(|_| drop(missing.iter().try_for_each(fs::remove_dir)))
}

impl Disk for MmapDisk {
    fn create_dir_all(&self, dir: &str) -> io::Result<()> {
        check_dir(dir)?;
        let _pending = self.shared.pending.transfer();
        fs::create_dir_all(self.shared.path(dir)).map_err(map_quota_error)
    }

    fn pending_io(&self) -> PendingIo {
        self.shared.pending.sample()
    }

    fn close_idle(&self) {
        self.shared.files.close_sealed(SharedFile::close_idle_file);
        self.shared.maps.close_sealed(SharedFile::close_idle_map);
    }

    fn sync_filesystem(&self) -> io::Result<()> {
        ottla_base::platform::sync_filesystem(&self.shared.open_dir("")?)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<DirEntry>> {
        check_dir(dir)?;
        if dir.is_empty() && id_of(&self.shared.root)? != self.shared.root_id {
            return Err(io::Error::new(
                ErrorKind::NotFound,
                "the data directory was replaced by another directory",
            ));
        }
        let mut entries = Vec::new();
        for entry in self
            .shared
            .with_descriptors(|| fs::read_dir(self.shared.path(dir)))?
        {
            let entry = entry?;
            if let Ok(name) = entry.file_name().into_string() {
                entries.push(DirEntry {
                    name,
                    is_dir: entry.file_type()?.is_dir(),
                });
            }
        }
        entries.sort();
        Ok(entries)
    }

    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        check_file(path)?;
        let _pending = self.shared.pending.transfer();
        let writable = how != Open::ReadOnly;
        let mut names = self.shared.names.lock();
        let known = if how == Open::New {
            None
        } else {
            names.get(path)
        };
        if let Some(entry) = known {
            return Ok(Arc::new(MmapFile::new(entry, writable)));
        }

        let mut options = OpenOptions::new();
        options
            .read(true)
            .write(writable)
            .create_new(how == Open::New);
        let file = self
            .shared
            .with_descriptors(|| options.open(self.shared.path(path)))
            .map_err(map_quota_error)?;
        let entry = SharedFile::new(Arc::clone(&self.shared), path, file, writable)?;
        names.mark_removed(path);
        names.insert(path.to_owned(), Arc::downgrade(&entry));
        drop(names);
        entry.admit_file();
        Ok(Arc::new(MmapFile::new(entry, writable)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        check_file(from)?;
        check_file(to)?;
        let mut names = self.shared.names.lock();
        fs::rename(self.shared.path(from), self.shared.path(to)).map_err(map_quota_error)?;
        if from != to {
            names.mark_removed(to);
            for (rest, weak) in names.take(from) {
                if let Some(entry) = weak.upgrade() {
                    let path = format!("{to}{rest}");
                    entry.move_to(&path);
                    names.insert(path, weak);
                }
            }
        }
        Ok(())
    }

    fn remove_file(&self, path: &str) -> io::Result<()> {
        check_file(path)?;
        // Unlink without holding the lock: removing a large file is slow and must not block opening
        // other files.
        let taken = self.shared.names.lock().mark_removed(path);
        fs::remove_file(self.shared.path(path))
            .inspect_err(|_| self.shared.names.lock().restore(path, taken))
    }

    fn remove_dir_all(&self, dir: &str) -> io::Result<()> {
        check_file(dir)?;
        self.shared
            .with_descriptors(|| fs::read_dir(self.shared.path(dir)))
            .map(drop)?;
        // Remove without holding the lock, so that opening other files is not blocked. If the
        // removal fails, the remaining files must be opened again.
        self.shared.names.lock().mark_removed(dir);
        self.shared
            .with_descriptors(|| fs::remove_dir_all(self.shared.path(dir)))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        check_dir(dir)?;
        let handle = self.shared.open_dir(dir)?;
        self.shared.sync(|| handle.sync_all())
    }

    fn rename_after_failure(&self, from: &str, to: &str) -> io::Result<()> {
        self.rename(from, to)?;
        // Sync through a new descriptor, because the kernel does not report earlier errors to it.
        self.shared.open_dir("")?.sync_all()
    }

    fn space(&self) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(&self.shared.root)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        /// With fewer free inodes, each counts for only so much space. The disk is then full, and has a
        /// reserve for the files that deletions need.
        const INODES_MIN: u64 = 64;
        const BYTES_PER_LAST_INODE: u64 = 64 << 10;
        // Some filesystems report no inodes at all.
        let lacks_inodes = stat.f_files > 0 && stat.f_favail < INODES_MIN;
        let usable = match lacks_inodes {
            true => stat.f_favail * BYTES_PER_LAST_INODE,
            false => u64::MAX,
        };
        Ok(Space {
            total_bytes: bytes(stat.f_blocks),
            free_bytes: bytes(stat.f_bavail).min(usable),
        })
    }

    fn created(&self) -> Option<u64> {
        let created = fs::metadata(self.shared.path("")).ok()?.created().ok()?;
        let since_epoch = created.duration_since(std::time::UNIX_EPOCH).ok()?;
        since_epoch.as_nanos().try_into().ok()
    }

    fn modified(&self, path: &str) -> io::Result<Option<Timestamp>> {
        check_file(path)?;
        let modified = fs::metadata(self.shared.path(path))?.modified()?;
        let since_epoch = modified
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default();
        Ok(Some(Timestamp(
            i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX),
        )))
    }

    fn lock(&self, path: &str) -> io::Result<Box<dyn Any + Send + Sync>> {
        check_file(path)?;
        let mut options = OpenOptions::new();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.shared.path(path))?;
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(Box::new(file))
    }

    fn offload(&self, lane: Lane, job: Job) {
        self.lanes.push(lane, job);
    }

    fn offload_bulk(&self, lane: BulkLane, job: Job) {
        self.lanes.push_bulk(lane, job);
    }

    fn pause(&self, time: std::time::Duration) {
        lanes::pause(time);
    }

    fn run_each(
        &self,
        count: usize,
        work: &(dyn Fn(usize) -> io::Result<()> + Sync),
    ) -> io::Result<()> {
        self.lanes.run_each(count, work)
    }
}

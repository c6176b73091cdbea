//! The disk abstraction. All of Ottla's storage I/O goes through [`Disk`] and [`DiskFile`].
//!
//! Two implementations pass the same contract tests. `MmapDisk` is the production implementation.
//! It has its own threads and contains the crate's only `unsafe` code. `MemDisk` is used by tests
//! and the simulation and can inject faults: power failures that keep an arbitrary subset of
//! unsynced sectors and directory entries, failed syncs, a full disk, and flipped bits.
//!
//! Paths are relative to the data directory and use `/` as the separator. The methods of both
//! traits are synchronous and may block, so async code calls them inside [`Disk::offload`]. The
//! exceptions, which must be cheap, are [`DiskFile::view`], [`DiskFile::resident`], and a
//! [`DiskFile::write_at`] of a few hundred KiB into preallocated space.
//!
//! # Durability
//! - Written bytes are readable immediately, through any handle to the same file and through views.
//! - Written bytes and the file length survive a power failure once [`DiskFile::sync`] has returned
//!   `Ok`. A change to a *directory entry* (create, rename, remove) survives only once
//!   [`Disk::sync_dir`] on the parent directory has returned `Ok`.
//! - Any subset of the unsynced 512-byte sectors may survive. A sector may hold any of its unsynced
//!   versions, but never a mix of them. This also applies to the zeros from [`DiskFile::set_len`]:
//!   a file that was truncated and then extended may show its old bytes. The length may survive
//!   without the data (which then reads as zeros), and the data without the length.
//! - Any subset of the unsynced directory entry changes may survive, regardless of their order. A
//!   rename is atomic.
//! - A failed sync is fatal. The kernel reports the error only once, and later syncs return `Ok`
//!   even though the data is lost (confirmed by measurement). The caller must therefore neither
//!   retry nor acknowledge the write, and the process exits. All later syncs are rejected, except
//!   the one in [`Disk::rename_after_failure`].

mod args;
#[cfg(test)]
mod contract_tests;
pub mod mem_disk;
pub mod mmap;

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::Timestamp;

/// A unit of blocking work that runs on the disk's I/O threads.
pub type Job = Box<dyn FnOnce() + Send>;

/// The queue that a [`Job`] is submitted to. Jobs in the same lane may run in parallel and in any
/// order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Syncs that acknowledgments are waiting for.
    Flush,
    /// Reads that Raft, a coordinator or the broker itself is waiting for.
    Read,
    /// Work that no client is waiting for: deletion, index building and scrubbing.
    Background,
    /// File creation, preallocation and truncation. Appends wait for these jobs, so they have their
    /// own lane and do not queue behind the syncs of other logs.
    Write,
}

/// A queue for work that can occupy its threads for a long time, and must not delay any [`Lane`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BulkLane {
    /// Reads of records for clients.
    Fetch,
    /// The steps of compaction passes.
    Compaction,
    /// Reading and encoding for uploads, backups and restores.
    Archive,
}

/// A phase of [`DiskFile::write_back`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writeback {
    /// Submits the dirty pages to the device.
    Start,
    /// Waits for the pages that were submitted.
    Await,
}

/// How [`Disk::open`] treats a missing or an existing file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// The file must exist.
    Existing,
    /// Creates an empty file, which must not exist yet. The directory entry is durable after
    /// [`Disk::sync_dir`] on the parent.
    New,
    /// Opens an existing file read-only. Every write through the handle fails.
    ReadOnly,
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The file name, without the directory. Names that are not valid UTF-8 are not listed.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
}

/// The total and free space of the filesystem that holds the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The size of the filesystem.
    pub total_bytes: u64,
    /// The number of bytes that an unprivileged process can still allocate.
    pub free_bytes: u64,
}

/// The length of a file and the disk space that it occupies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileSize {
    /// The length of the file. See [`DiskFile::len`].
    pub len: u64,
    /// The number of bytes allocated to the file, including preallocated space. This is an estimate,
    /// because a filesystem may compress data or count its own metadata.
    pub allocated: u64,
}

/// A sample of a disk's outstanding I/O. Each token keeps its value while that I/O makes no progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingIo {
    /// Identifies the oldest read or write.
    pub transfers: Option<u64>,
    /// Changes when any sync finishes, because a healthy disk may need long for a large one.
    pub syncs: Option<u64>,
    /// Identifies the oldest sync.
    pub oldest_sync: Option<u64>,
}

/// A data directory. See the module documentation for the durability guarantees.
///
/// # Errors
/// Every method returns the operating system's error. An exceeded disk quota is reported as
/// `ErrorKind::StorageFull`. `NotFound` and `AlreadyExists` have the same meaning as in `std::fs`.
pub trait Disk: Debug + Send + Sync + 'static {
    /// Creates a directory and any missing parents, unless it already exists. The change is durable
    /// after `sync_dir` on each parent.
    fn create_dir_all(&self, dir: &str) -> io::Result<()>;
    /// Returns the entries of a directory, sorted by name. `""` refers to the data directory, and
    /// fails with `NotFound` if a different directory has replaced it.
    fn list(&self, dir: &str) -> io::Result<Vec<DirEntry>>;
    /// Opens a file. Handles are cheap, because an implementation may close the descriptor and the
    /// memory map of a file that has no unsynced writes and reopen them on demand. After
    /// [`Disk::remove_file`], views remain valid, but reads and writes through an open handle may
    /// return `NotFound`.
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn DiskFile>>;
    /// Atomically renames a file or directory, replacing any file at `to`. The caller must ensure
    /// that `to` is not a directory. The rename is durable after `sync_dir` on both parents. Open
    /// handles remain valid.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Unlinks a file. Existing views of the file remain valid.
    fn remove_file(&self, path: &str) -> io::Result<()>;
    /// Removes a directory recursively. This is not atomic: an error or a crash can leave some
    /// entries behind.
    fn remove_dir_all(&self, dir: &str) -> io::Result<()>;
    /// Makes the entries of a directory durable. This call blocks. A failure is fatal, as it is for
    /// [`DiskFile::sync`].
    fn sync_dir(&self, dir: &str) -> io::Result<()>;
    /// Durably renames a top-level file in the data directory, even after a failed sync. The broker
    /// uses this to record that a sync has failed. The file's contents must already be synced. If
    /// the rename succeeds but its sync fails, the new name remains visible until the system goes
    /// down.
    fn rename_after_failure(&self, from: &str, to: &str) -> io::Result<()>;
    /// Returns the size and free space of the filesystem.
    fn space(&self) -> io::Result<Space>;
    /// Returns the modification time of a file according to the system clock, or `None` if the disk
    /// has no clock.
    fn modified(&self, path: &str) -> io::Result<Option<Timestamp>>;
    /// Takes an exclusive lock on a file, creating the file if needed, to keep a second process out
    /// of the data directory. The lock is held until the returned guard is dropped or the process
    /// exits. Fails with `ErrorKind::WouldBlock` if another process holds the lock.
    fn lock(&self, path: &str) -> io::Result<Box<dyn Any + Send + Sync>>;
    /// Schedules a job on the disk's I/O threads (`MmapDisk`) or on the simulated clock
    /// (`MemDisk`). The job never runs inline unless a test has configured that. The queues are
    /// unbounded, so callers must limit their pending jobs (one flush per partition, one read per
    /// connection).
    fn offload(&self, lane: Lane, job: Job);

    /// Like [`Disk::offload`], for a [`BulkLane`].
    fn offload_bulk(&self, lane: BulkLane, job: Job) {
        match lane {
            BulkLane::Fetch => self.offload(Lane::Read, job),
            _ => self.offload(Lane::Background, job),
        }
    }

    /// Suspends the calling job for a time that is too short for a timer of the runtime. Does nothing
    /// on a disk whose jobs take no time.
    fn pause(&self, _time: Duration) {}

    /// Calls `work` with each number below `count`, on several threads if the disk has threads.
    /// Returns one of the errors, if any. Blocks.
    fn run_each(
        &self,
        count: usize,
        work: &(dyn Fn(usize) -> io::Result<()> + Sync),
    ) -> io::Result<()> {
        (0..count).try_for_each(work)
    }

    /// Returns when the file system created the data directory, in nanoseconds since the Unix
    /// epoch, if it records that. A copy of the files has another time.
    fn created(&self) -> Option<u64> {
        None
    }

    /// Closes the descriptor and the memory map of each file that has
    /// [opted in](DiskFile::close_when_idle) and has not been used since the previous call.
    fn close_idle(&self) {}

    /// Samples the outstanding I/O. Never blocks. Only one task may call it.
    fn pending_io(&self) -> PendingIo {
        PendingIo::default()
    }

    /// Makes all files and directory entries of the filesystem durable (`syncfs`). This call blocks.
    /// An error is not fatal, because it may concern another program's file: the caller must then
    /// sync its own files one by one.
    fn sync_filesystem(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// An open file. See the module documentation for the durability guarantees.
pub trait DiskFile: Debug + Send + Sync + 'static {
    /// Returns the length of the file, as determined by writes and `set_len`. Preallocated space is
    /// not included.
    fn len(&self) -> io::Result<u64>;
    /// Returns the length of the file and the disk space that it occupies.
    fn size(&self) -> io::Result<FileSize> {
        let len = self.len()?;
        Ok(FileSize {
            len,
            allocated: len,
        })
    }
    /// Returns whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Writes all of `bufs` contiguously, starting at `pos`. After an error, any part of the data
    /// may have been written.
    fn write_at(&self, pos: u64, bufs: &[io::IoSlice<'_>]) -> io::Result<()>;
    /// Reads up to `buf.len()` bytes starting at `pos`. A short read happens only at the end of the
    /// file.
    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize>;
    /// Reads like [`DiskFile::read_at`], but bypasses the page cache where the system supports it,
    /// and does not populate the cache. Used for background verification of synced data.
    fn read_direct(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize>;
    /// Preallocates space for `pos..pos+len`, so that later writes to that range cannot fail on a
    /// full disk. The file length does not change.
    fn allocate(&self, pos: u64, len: u64) -> io::Result<()>;
    /// Truncates the file, or extends it with zeros. Truncation also frees space preallocated
    /// beyond `len`. The caller must ensure that no view covers the truncated bytes.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Returns a read-only view of a byte range. The range must already be written and must not
    /// change while the view exists. Callers must only pass the view to the kernel (`writev`) and
    /// never dereference it: an unreadable page makes the system call fail, whereas a direct access
    /// would raise a signal.
    ///
    /// # Errors
    /// Fails if the file cannot be mapped. A range beyond the end of the file is not necessarily an
    /// error, so the caller must ensure that the whole range has been written. `MemDisk` panics on
    /// such a range.
    fn view(&self, pos: u64, len: usize) -> io::Result<Bytes>;
    /// Returns whether all of `pos..pos+len` is in the page cache, so that sending it will not
    /// block on the device.
    fn resident(&self, pos: u64, len: u64) -> io::Result<bool>;
    /// Evicts the file's clean pages from the page cache, so that the next `read_at` reads from the
    /// device. Dirty pages stay cached, and so may pages in use by another process or an older
    /// view. To be sure of reading from the device, drop all views first.
    fn evict(&self) -> io::Result<()>;
    /// Starts reading `pos..pos+len` into the page cache without waiting for it. This is only a
    /// hint, so errors are left for the actual read to report.
    fn prefetch(&self, _pos: u64, _len: u64) {}
    /// Makes the written bytes and the file length durable (`fdatasync`). This call blocks. A
    /// failure is fatal.
    fn sync(&self) -> io::Result<()>;
    /// Writes a range's dirty pages to the device, so that a later sync has less to do. This makes
    /// nothing durable. The call blocks, and a failure is fatal, as it is for [`DiskFile::sync`].
    fn write_back(&self, _range: Range<u64>, _phase: Writeback) -> io::Result<()> {
        Ok(())
    }
    /// Prevents the descriptor from being closed when idle. Use this for files that the broker
    /// cannot run without.
    fn keep_open(&self) {}

    /// Allows [`Disk::close_idle`] to close the descriptor. Use this for files that are no longer
    /// appended to.
    fn close_when_idle(&self) {}

    /// Like [`DiskFile::close_when_idle`], but also closes the descriptor and the memory map now.
    /// Returns `false` if the descriptor stays open, because it is in use or has unsynced writes.
    /// Does not block.
    fn release(&self) -> bool {
        true
    }
}

pub(crate) fn remove_if_exists(disk: &dyn Disk, path: &str) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

//! The interface to the disk: everything that Ottla stores goes through [`Disk`] and [`DiskFile`].
//!
//! Two implementations pass one contract suite. `MmapDisk` is the real one, with threads of its own and the only
//! `unsafe` of the crate. `MemDisk` is for tests and the simulation, and has faults: power cuts that keep an arbitrary
//! subset of unsynced sectors and directory entries, failed syncs, a full disk, flipped bits.
//!
//! Paths are relative to the data directory, with `/` between parts. The functions of both traits are synchronous and
//! may block, so async code calls them inside [`Disk::offload`]. Exceptions, cheap by contract: [`DiskFile::write_at`]
//! of a few hundred KiB into allocated space, [`DiskFile::view`] and [`DiskFile::resident`].
//!
//! # Durability
//! - Written bytes are readable at once, through any handle of the same file and through views.
//! - Written bytes and the file's length survive a power cut after [`DiskFile::sync`] returned `Ok`. The *name* of a
//!   file or directory (creation, rename, removal) does so only after [`Disk::sync_dir`] of its parent returned `Ok`.
//! - Any subset of the unsynced 512-byte sectors may survive, each in any of its unsynced versions, but never mixed.
//!   This includes the zeros of [`DiskFile::set_len`]: a file that was cut and has grown again may show its old bytes.
//!   A length may survive without the bytes (which are zeros then), and the bytes without the length.
//! - Any subset of the unsynced names may survive, whatever their order was. A rename survives whole or not at all.
//! - A failed sync is final. The kernel reports an error once and forgets it: later syncs return `Ok` although the data
//!   is gone (measured). So the caller must not retry or acknowledge, and the process stops. All later syncs are
//!   refused, except that of [`Disk::rename_after_failure`].

mod args;
#[cfg(test)]
mod contract_tests;
pub mod mem_disk;
pub mod mmap;

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::ids::Timestamp;

/// Work for a disk's own threads.
pub type Job = Box<dyn FnOnce() + Send>;

/// The queue of a disk that a [`Job`] waits in. Jobs of one lane may run in parallel and in any order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Syncs that acknowledgements wait for.
    Flush,
    /// Reads of cold data that a client waits for.
    Read,
    /// Deletion, index building, scrubbing: no client waits for it.
    Background,
    /// New files, more space, truncations, which appends wait for. They do not queue behind the syncs of other logs.
    Write,
}

/// How [`Disk::open`] treats a missing or an existing file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// The file must exist.
    Existing,
    /// The file must not exist: it is created empty. Its name is durable after [`Disk::sync_dir`] of its parent.
    New,
    /// The file must exist and is only read; every write to this handle is an error.
    ReadOnly,
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The entry's name, without its directory. Names that are not UTF-8 are not listed.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// The room on the filesystem that holds the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The filesystem's size.
    pub total_bytes: u64,
    /// What an unprivileged process may still allocate.
    pub free_bytes: u64,
}

/// A data directory. See the module's documentation for what is durable when.
///
/// # Errors
/// Every function returns the operating system's error. `ErrorKind::StorageFull` also means an exhausted quota.
/// `NotFound` and `AlreadyExists` are used as by `std::fs`.
pub trait Disk: Debug + Send + Sync + 'static {
    /// Creates a directory and its missing parents, if it does not exist. Durable after `sync_dir` of each parent.
    fn create_dir_all(&self, dir: &str) -> io::Result<()>;
    /// A directory's entries, sorted by name. `""` is the data directory itself: `NotFound` if another has replaced it.
    fn list(&self, dir: &str) -> io::Result<Vec<DirEntry>>;
    /// Opens a file. Handles are cheap: an implementation may close the descriptor and the map of a file without
    /// unsynced writes, and open them again on use. After [`Disk::remove_file`] views stay valid, but reads and writes
    /// through an open handle may return `NotFound`.
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file or directory, replacing a file at `to` (callers make sure that it is not a directory). Atomic;
    /// durable after `sync_dir` of both parents. Open handles follow.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file's name. Views of its bytes stay valid.
    fn remove_file(&self, path: &str) -> io::Result<()>;
    /// Removes a directory and all below it, one by one: an error or a crash in between leaves some of it.
    fn remove_dir_all(&self, dir: &str) -> io::Result<()>;
    /// Makes the names in a directory durable. Blocks. A failure is final, as for [`DiskFile::sync`].
    fn sync_dir(&self, dir: &str) -> io::Result<()>;
    /// Renames a file at the top of the data directory and makes that durable, even after a failed sync: this is how
    /// the broker notes that one has failed. The file's bytes were synced before. If only the sync fails, the new name
    /// lasts as long as the system runs.
    fn rename_after_failure(&self, from: &str, to: &str) -> io::Result<()>;
    /// The filesystem's size and free space.
    fn space(&self) -> io::Result<Space>;
    /// When a file was last written to, by the system's clock; `None` if the disk has no clock.
    fn modified(&self, path: &str) -> io::Result<Option<Timestamp>>;
    /// Takes the exclusive lock on a file (created if missing) that keeps a second process out of the data directory,
    /// until the returned guard is dropped or the process ends. `ErrorKind::WouldBlock` if another process holds it.
    fn lock(&self, path: &str) -> io::Result<Box<dyn Any + Send + Sync>>;
    /// Runs a job on the disk's own threads (`MmapDisk`) or on the simulation's clock (`MemDisk`), never inside this
    /// call unless a test asked for that. Queues are unbounded: callers limit their waiting jobs (one flush per
    /// partition, one read per connection).
    fn offload(&self, lane: Lane, job: Job);

    /// Closes the descriptors of files that [allow it](DiskFile::close_when_idle), if unused since the last call.
    fn close_idle(&self) {}
}

/// An open file. See the module's documentation for what is durable when.
pub trait DiskFile: Debug + Send + Sync + 'static {
    /// The file's length: the highest byte written (or set), not what is allocated.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Writes all of `bufs`, one after the other, from `pos`. On an error any part may have been written.
    fn write_at(&self, pos: u64, bufs: &[io::IoSlice<'_>]) -> io::Result<()>;
    /// Reads up to `buf.len()` bytes from `pos`; fewer only at the file's end.
    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize>;
    /// Reads as [`DiskFile::read_at`] does, but from the device instead of the page cache, as far as the system can,
    /// and without filling that cache. For background checks of synced bytes.
    fn read_direct(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize>;
    /// Reserves space for `pos..pos+len`, so that later writes there cannot run out of it. The file's length stays.
    fn allocate(&self, pos: u64, len: u64) -> io::Result<()>;
    /// Cuts or extends (with zeros) the file. Cutting also frees space allocated past `len`. The caller makes sure that
    /// no view covers the bytes that are cut.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// A read-only view of bytes that have been written and will not change while the view lives. Callers must not read
    /// through it, only hand it to the kernel (`writev`): if a page cannot be read from the device, that call returns
    /// an error, while the process itself would get a signal.
    ///
    /// # Errors
    /// If the file cannot be mapped. A range past the file's end need not be an error, so the caller makes sure that
    /// all of it has been written. `MemDisk` panics if it has not.
    fn view(&self, pos: u64, len: usize) -> io::Result<Bytes>;
    /// Whether all of `pos..pos+len` is in memory, so that sending it does not wait for the device.
    fn resident(&self, pos: u64, len: u64) -> io::Result<bool>;
    /// Drops the file's clean pages from memory, so that the next `read_at` reads from the device. Unsynced pages stay,
    /// and so may pages that another process or an older view uses: to see the device's bytes, have no views.
    fn evict(&self) -> io::Result<()>;
    /// Makes the written bytes and the file's length durable (`fdatasync`). Blocks. A failure is final.
    fn sync(&self) -> io::Result<()>;
    /// Keeps the descriptor open where idle ones are closed, for a file that the broker cannot go on without.
    fn keep_open(&self) {}

    /// Lets [`Disk::close_idle`] close the descriptor, for a file that is not appended to any more.
    fn close_when_idle(&self) {}
}

//! The open files of a [`MmapDisk`](crate::disk::mmap::MmapDisk). Each file's descriptor and memory
//! map are opened on demand and closed when their cache is over its limit.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::{Arc, OnceLock, Weak};

use ottla_base::sync::{Mutex, order};
use rustix::io::Errno;

use crate::disk::args::to_file_len;
use crate::disk::mmap::map::{Map, map_len};
use crate::disk::mmap::options::files_max;

/// The alignment of direct I/O reads, which must be at least the block size of any device.
const DIRECT_ALIGN: usize = 4096;
/// The maximum number of eviction candidates examined per [`Cache`] insertion. This keeps
/// insertions fast when thousands of files must stay open.
const EVICTION_CANDIDATES_MAX: usize = 64;
/// The number of open files that is always allowed. When the count exceeds both this and
/// [`files_max`], the oldest files are synced and closed.
const UNSYNCED_FILES: usize = 64;

/// The state shared between the disk and its open files.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) root: PathBuf,
    /// The device and inode numbers of the root directory.
    pub(super) root_id: (u64, u64),
    pub(super) map_step_bytes: usize,
    pub(super) names: Mutex<PathIndex, order::DiskNames>,
    pub(super) files: Cache,
    pub(super) maps: Cache,
    /// The error of the first sync that failed.
    pub(super) sync_failure: OnceLock<String>,
    pub(super) pending: super::pending::PendingCalls,
}

/// The open files, indexed by path. Lock order: acquire this lock before a file's `place` lock, and
/// never while holding a file's `open` lock.
#[derive(Debug, Default)]
pub(super) struct PathIndex {
    entries: BTreeMap<String, Weak<SharedFile>>,
    prune_at: usize,
}

/// The state of one file, shared by all its handles.
#[derive(Debug)]
pub(super) struct SharedFile {
    pub(super) shared: Arc<Shared>,
    /// The device and inode numbers, used to verify that reopening the path yields the same file.
    identity: (u64, u64),
    place: Mutex<FileName>,
    pub(super) open: Mutex<OpenState>,
    /// Whether the descriptor must never be closed.
    pub(super) is_kept: AtomicBool,
    /// Whether the descriptor is closed when idle, even if the cache is below its limit.
    pub(super) is_sealed: AtomicBool,
    file_used: AtomicBool,
    map_used: AtomicBool,
    /// A counter that is incremented at the start and at the end of each modification. The
    /// descriptor stays open while this differs from `synced`.
    written: AtomicU64,
    synced: AtomicU64,
    /// Ensures that only one thread syncs the file at a time.
    syncing: Mutex<()>,
}

#[derive(Debug)]
struct FileName {
    path: String,
    removed: bool,
}

/// The current descriptor and map of a file. To keep views fast, a thread that holds this lock
/// never waits for a path lock or makes a blocking system call.
#[derive(Debug)]
pub(super) struct OpenState {
    file: Option<Descriptor>,
    pub(super) map: Option<Map>,
    /// Whether the descriptor cache and the map cache have an entry for this file. A released file
    /// keeps its entries, so that releasing it does not have to search the caches.
    is_file_cached: bool,
    is_map_cached: bool,
}

impl OpenState {
    fn is_in_use(&self) -> bool {
        self.file
            .as_ref()
            .is_some_and(|descriptor| Arc::strong_count(&descriptor.file) > 1)
    }
}

/// The kind of access that a descriptor is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileAccess {
    Read,
    /// Preallocation. It writes no data, so it cannot cause a later writeback error.
    Allocate,
    Change,
}

#[derive(Clone, Debug)]
struct Descriptor {
    file: Arc<File>,
    writable: bool,
}

/// A second-chance cache of the files that hold a descriptor (or a map), oldest first. A file that
/// was used since it was last examined is requeued instead of evicted.
#[derive(Debug)]
pub(super) struct Cache {
    limit: usize,
    queue: Mutex<VecDeque<Weak<SharedFile>>, order::DiskOpen>,
}

impl Cache {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            queue: Mutex::default(),
        }
    }

    /// Adds an entry and evicts old entries while the cache is over its limit. `close` returns
    /// whether it was able to close an entry.
    pub(super) fn admit(&self, entry: &Arc<SharedFile>, close: fn(&SharedFile) -> bool) {
        let mut queue = self.queue.lock();
        queue.push_back(Arc::downgrade(entry));
        for _ in 0..EVICTION_CANDIDATES_MAX {
            if queue.len() <= self.limit {
                return;
            }
            let Some(oldest) = queue.pop_front() else {
                return;
            };
            if oldest.upgrade().is_some_and(|entry| !close(&entry)) {
                queue.push_back(oldest);
            }
        }
    }

    /// Removes and returns the oldest entries that exceed the hard limit, including entries that
    /// cannot be closed yet.
    fn surplus(&self) -> Vec<Weak<SharedFile>> {
        let mut queue = self.queue.lock();
        let surplus = queue
            .len()
            .saturating_sub(files_max(self.limit).max(UNSYNCED_FILES));
        queue
            .drain(..surplus.min(EVICTION_CANDIDATES_MAX))
            .collect()
    }

    /// Closes every descriptor that can be closed safely, even if it was used recently. Returns
    /// whether any entry was removed.
    pub(super) fn close_synced(&self) -> bool {
        let mut queue = self.queue.lock();
        let before = queue.len();
        queue.retain(|entry| entry.upgrade().is_some_and(|entry| !entry.close_synced()));
        queue.len() < before
    }

    /// Calls `close` for each sealed file, and removes the entries that it was able to close.
    pub(super) fn close_sealed(&self, close: fn(&SharedFile) -> bool) {
        let stays =
            |entry: Arc<SharedFile>| !(entry.is_sealed.load(Ordering::Relaxed) && close(&entry));
        self.queue
            .lock()
            .retain(|entry| entry.upgrade().is_some_and(stays));
    }

    fn put_back(&self, entry: Weak<SharedFile>) {
        self.queue.lock().push_back(entry);
    }
}

/// Maps a quota error to `StorageFull`, because callers handle both the same way.
pub(super) fn map_quota_error(error: impl Into<io::Error>) -> io::Error {
    let error = error.into();
    if error.kind() == ErrorKind::QuotaExceeded {
        io::Error::new(ErrorKind::StorageFull, error)
    } else {
        error
    }
}

impl Shared {
    pub(super) fn path(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }

    /// Runs `sync`, or fails immediately if an earlier sync on this disk has failed.
    pub(super) fn sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.unless_failed(|| self.pending.sync(sync))
    }

    fn unless_failed(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.check_none_failed()?;
        sync().inspect_err(|error| drop(self.sync_failure.set(error.to_string())))?;
        // Check again, because several threads may sync the same directory through different
        // descriptors. Once the kernel has reported an error to one descriptor, it does not report
        // it to descriptors opened later.
        self.check_none_failed()
    }

    /// Runs `open`. If the process is out of file descriptors, closes the descriptors of synced
    /// files and retries.
    pub(super) fn with_descriptors<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let has_none = |error: &io::Error| {
            matches!(
                Errno::from_io_error(error),
                Some(Errno::MFILE | Errno::NFILE)
            )
        };
        loop {
            match open() {
                Err(error) if has_none(&error) && self.files.close_synced() => {}
                opened => return opened,
            }
        }
    }

    pub(super) fn open_dir(&self, dir: &str) -> io::Result<File> {
        self.with_descriptors(|| File::open(self.path(dir)))
    }

    fn check_none_failed(&self) -> io::Result<()> {
        match self.sync_failure.get() {
            Some(cause) => Err(io::Error::other(format!(
                "an earlier sync of this disk has failed: {cause}"
            ))),
            None => Ok(()),
        }
    }
}

impl PathIndex {
    pub(super) fn get(&self, path: &str) -> Option<Arc<SharedFile>> {
        self.entries.get(path).and_then(Weak::upgrade)
    }

    pub(super) fn insert(&mut self, path: String, entry: Weak<SharedFile>) {
        self.entries.insert(path, entry);
        if self.entries.len() > self.prune_at {
            self.entries.retain(|_, entry| entry.strong_count() > 0);
            self.prune_at = (self.entries.len() * 2).max(1024);
        }
    }

    /// Removes and returns the file at `path`, or all files under the directory at `path`. Each
    /// file is returned with the part of its path that follows `path`.
    pub(super) fn take(&mut self, path: &str) -> Vec<(String, Weak<SharedFile>)> {
        let inside = format!("{path}/");
        let below = self
            .entries
            .range(inside.clone()..)
            .map(|(key, _)| key)
            .take_while(|key| key.starts_with(&inside));
        let keys: Vec<String> = below.cloned().chain([path.to_owned()]).collect();
        let entries = keys
            .into_iter()
            .filter_map(|key| self.entries.remove_entry(&key));
        entries
            .map(|(key, entry)| (key[path.len()..].to_owned(), entry))
            .collect()
    }

    /// Like [`Self::take`], but also marks the files as deleted, because a new file may reuse the
    /// same inode immediately.
    pub(super) fn mark_removed(&mut self, path: &str) -> Vec<(String, Weak<SharedFile>)> {
        let taken = self.take(path);
        for entry in taken.iter().filter_map(|(_, entry)| entry.upgrade()) {
            entry.set_removed(true);
        }
        taken
    }

    /// Undoes [`Self::mark_removed`] after a failed removal.
    pub(super) fn restore(&mut self, path: &str, taken: Vec<(String, Weak<SharedFile>)>) {
        for (rest, weak) in taken {
            if let Some(entry) = weak.upgrade() {
                entry.set_removed(false);
                self.insert(format!("{path}{rest}"), weak);
            }
        }
    }
}

impl SharedFile {
    pub(super) fn new(
        shared: Arc<Shared>,
        path: &str,
        file: File,
        writable: bool,
    ) -> io::Result<Arc<Self>> {
        let stat = file.metadata()?;
        if !stat.is_file() {
            return Err(ErrorKind::IsADirectory.into());
        }
        let file = Some(Descriptor {
            file: Arc::new(file),
            writable,
        });
        Ok(Arc::new(Self {
            shared,
            identity: (stat.dev(), stat.ino()),
            place: Mutex::new(FileName {
                path: path.to_owned(),
                removed: false,
            }),
            open: Mutex::new(OpenState {
                file,
                map: None,
                is_file_cached: true,
                is_map_cached: false,
            }),
            is_kept: AtomicBool::new(false),
            is_sealed: AtomicBool::new(false),
            file_used: AtomicBool::new(true),
            map_used: AtomicBool::new(false),
            written: AtomicU64::new(0),
            synced: AtomicU64::new(0),
            syncing: Mutex::default(),
        }))
    }

    pub(super) fn set_removed(&self, removed: bool) {
        self.place.lock().removed = removed;
    }

    pub(super) fn move_to(&self, path: &str) {
        path.clone_into(&mut self.place.lock().path);
    }

    /// Adds this file's descriptor to the cache, evicting others as needed. If too many files have
    /// unsynced data, for example after thousands of partitions were created, the calling thread
    /// blocks while it syncs the oldest ones.
    pub(super) fn admit_file(self: &Arc<Self>) {
        let files = &self.shared.files;
        files.admit(self, Self::close_idle_file);
        for oldest in files.surplus() {
            // Skip files that another thread is writing or syncing, rather than wait for them. A
            // sync error can be ignored here, because the disk records it and fails all later
            // syncs.
            let must_stay = |entry: Arc<Self>| {
                let is_busy = || entry.is_kept.load(Ordering::Relaxed) || entry.is_in_use();
                !entry.close_synced()
                    && (is_busy() || entry.sync().is_err() || !entry.close_synced())
            };
            if oldest.upgrade().is_some_and(must_stay) {
                files.put_back(oldest);
            }
        }
    }

    /// Drops the map, and closes the descriptor unless it must stay open. Returns whether the
    /// descriptor is closed.
    pub(super) fn release(&self) -> bool {
        let mut open = self.open.lock();
        let is_synced = self.is_synced(&open);
        let released = (open.map.take(), open.file.take_if(|_| is_synced));
        self.map_used.store(false, Ordering::Relaxed);
        self.file_used.store(false, Ordering::Relaxed);
        drop(open);
        drop(released);
        is_synced
    }

    fn close_synced(&self) -> bool {
        let mut open = self.open.lock();
        let is_synced = self.is_synced(&open);
        if is_synced {
            (open.file, open.is_file_cached) = (None, false);
        }
        is_synced
    }

    /// Returns whether the descriptor can be closed. An in-progress modification holds a reference
    /// to the descriptor and increments `written` again before releasing it, so a concurrent sync
    /// is not considered to cover that modification.
    fn is_synced(&self, open: &OpenState) -> bool {
        if self.is_kept.load(Ordering::Relaxed) || open.is_in_use() {
            return false;
        }
        // A writer increments `written` before it releases the descriptor. The fence makes that
        // increment visible here.
        fence(Ordering::Acquire);
        self.written.load(Ordering::Acquire) == self.synced.load(Ordering::Acquire)
    }

    fn is_in_use(&self) -> bool {
        self.open.lock().is_in_use()
    }

    pub(super) fn sync(self: &Arc<Self>) -> io::Result<()> {
        self.sync_by(File::sync_data)
    }

    /// Syncs the file using `sync`. Syncs are serialized, and a failure is recorded before the next
    /// sync starts. Otherwise, if several threads synced the same descriptor, the kernel would
    /// report a writeback error to only one of them and return `Ok` to the others.
    pub(super) fn sync_by(
        self: &Arc<Self>,
        sync: impl FnOnce(&File) -> io::Result<()>,
    ) -> io::Result<()> {
        let file = self.reader()?;
        let _alone = self.syncing.lock();
        // Read the counter before syncing, because the sync may not cover concurrent writes.
        let written = self.written.load(Ordering::Acquire);
        self.shared.sync(|| sync(&file))?;
        self.synced.fetch_max(written, Ordering::AcqRel);
        Ok(())
    }

    /// Like [`Self::sync_by`], because waiting for writeback also consumes the kernel's report of an
    /// error. The file still counts as unsynced.
    pub(super) fn write_back_by(
        self: &Arc<Self>,
        write_back: impl FnOnce(&File) -> io::Result<()>,
    ) -> io::Result<()> {
        let file = self.reader()?;
        let _alone = self.syncing.lock();
        let _pending = self.shared.pending.writeback();
        self.shared.unless_failed(|| write_back(&file))
    }

    /// Closes the descriptor unless the file has unsynced writes or was used recently. Returns
    /// whether it was closed.
    pub(super) fn close_idle_file(&self) -> bool {
        let mut open = self.open.lock();
        if !self.is_synced(&open) || self.file_used.swap(false, Ordering::Relaxed) {
            return false;
        }
        (open.file, open.is_file_cached) = (None, false);
        true
    }

    /// Drops the map unless it was used recently. Existing views keep the underlying mapping alive.
    pub(super) fn close_idle_map(&self) -> bool {
        let mut open = self.open.lock();
        if self.map_used.swap(false, Ordering::Relaxed) {
            return false;
        }
        (open.map, open.is_map_cached) = (None, false);
        true
    }

    /// Returns a descriptor for reading and syncing.
    pub(super) fn reader(self: &Arc<Self>) -> io::Result<Arc<File>> {
        self.descriptor(FileAccess::Read)
    }

    /// Runs a modification of the file. The file counts as unsynced from before the modification
    /// until the end of a sync that starts after it.
    pub(super) fn change<T>(
        self: &Arc<Self>,
        act: impl FnOnce(&File) -> io::Result<T>,
    ) -> io::Result<T> {
        let file = self.descriptor(FileAccess::Change)?;
        let result = act(&file);
        self.written.fetch_add(1, Ordering::AcqRel);
        result
    }

    pub(super) fn descriptor(self: &Arc<Self>, needed: FileAccess) -> io::Result<Arc<File>> {
        if let Some(file) = self.current(&self.open.lock(), needed) {
            return Ok(file);
        }

        let writable = needed != FileAccess::Read;
        let file = self.shared.with_descriptors(|| self.reopen(writable))?;
        let fresh = Descriptor {
            file: Arc::new(file),
            writable,
        };

        let mut open = self.open.lock();
        if let Some(file) = self.current(&open, needed) {
            return Ok(file);
        }
        open.file = Some(fresh);
        let is_new = !std::mem::replace(&mut open.is_file_cached, true);
        let file = self
            .current(&open, needed)
            .expect("the descriptor was just opened with this access");
        drop(open);
        if is_new {
            self.admit_file();
        }
        Ok(file)
    }

    /// Returns the open descriptor if it allows the `needed` access. A modification is counted
    /// while the lock is held, so that the descriptor cannot be closed.
    fn current(&self, open: &OpenState, needed: FileAccess) -> Option<Arc<File>> {
        let descriptor = open
            .file
            .as_ref()
            .filter(|descriptor| descriptor.writable || needed == FileAccess::Read)?;
        self.file_used.store(true, Ordering::Relaxed);
        if needed == FileAccess::Change {
            self.written.fetch_add(1, Ordering::AcqRel);
        }
        Some(Arc::clone(&descriptor.file))
    }

    fn reopen(&self, writable: bool) -> io::Result<File> {
        self.open_by(OpenOptions::new().read(true).write(writable))
    }

    fn open_by(&self, how: &OpenOptions) -> io::Result<File> {
        let _names = self.shared.names.lock();
        let place = self.place.lock();
        if place.removed {
            return Err(ErrorKind::NotFound.into());
        }
        let file = how.open(self.shared.path(&place.path))?;
        let stat = file.metadata()?;
        if (stat.dev(), stat.ino()) == self.identity {
            Ok(file)
        } else {
            Err(ErrorKind::NotFound.into())
        }
    }

    /// Reads with `O_DIRECT`, bypassing the page cache.
    pub(super) fn read_direct(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        let direct = ottla_base::platform::direct_io_flag()?.bits().cast_signed();
        let file = self.shared.with_descriptors(|| {
            self.open_by(OpenOptions::new().read(true).custom_flags(direct))
        })?;

        // Direct I/O requires the position, length and buffer address to be aligned to the device
        // block size.
        let skip = usize::try_from(pos % to_file_len(DIRECT_ALIGN)).expect("less than a block");
        let needed = (skip + buf.len()).next_multiple_of(DIRECT_ALIGN);
        let mut memory = vec![0; needed + DIRECT_ALIGN];
        let aligned = memory.as_ptr().align_offset(DIRECT_ALIGN);
        let memory = &mut memory[aligned..][..needed];

        let (from, mut read) = (pos - to_file_len(skip), 0);
        while read < needed {
            match file.read_at(&mut memory[read..], from + to_file_len(read)) {
                Ok(0) => break,
                Ok(n) => read += n,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
            if !read.is_multiple_of(DIRECT_ALIGN) {
                // An unaligned short read means end of file.
                break;
            }
        }

        let there = read.saturating_sub(skip).min(buf.len());
        buf[..there].copy_from_slice(&memory[skip..][..there]);
        Ok(there)
    }

    /// Returns a memory map that covers the file up to `end`.
    pub(super) fn map(self: &Arc<Self>, end: usize) -> io::Result<Map> {
        if let Some(map) = self.current_map(&self.open.lock(), end) {
            return Ok(map.clone());
        }

        let file = self.reader()?;
        let map = Map::new(
            &file,
            map_len(end, file.metadata()?.len(), self.shared.map_step_bytes)?,
        )
        .map_err(map_quota_error)?;

        let mut open = self.open.lock();
        if let Some(other) = self.current_map(&open, end) {
            return Ok(other.clone());
        }
        self.map_used.store(true, Ordering::Relaxed);
        open.map = Some(map.clone());
        let is_new = !std::mem::replace(&mut open.is_map_cached, true);
        drop(open);
        if is_new {
            self.shared.maps.admit(self, Self::close_idle_map);
        }
        Ok(map)
    }

    pub(super) fn current_map<'a>(&self, open: &'a OpenState, end: usize) -> Option<&'a Map> {
        let map = open.map.as_ref().filter(|map| map.len() >= end)?;
        self.map_used.store(true, Ordering::Relaxed);
        Some(map)
    }
}

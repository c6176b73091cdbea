//! The open files of a [`MmapDisk`](crate::log::disk::mmap::MmapDisk): each has a descriptor and a map, opened when
//! needed, closed when too many.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::{Arc, Weak};

use rustix::fs::OFlags;
use rustix::io::Errno;

use crate::log::disk::args::wide;
use crate::log::disk::mmap::map::{Map, map_len};
use crate::log::disk::mmap::options::files_max;
use crate::sync::{Mutex, order};

/// The alignment of reads past the page cache: at least any device's block.
const DIRECT_ALIGN: usize = 4096;
/// How many candidates one admission to a [`Cache`] looks at, so that thousands of files that must stay open do not
/// slow it down.
const LOOKS_AT_ONCE: usize = 64;
/// So many files may always be open. Above that and [`files_max`], the oldest are synced and closed.
const UNSYNCED_FILES: usize = 64;

/// What the disk and its open files have in common.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) root: PathBuf,
    /// The device and the inode of the root.
    pub(super) root_id: (u64, u64),
    pub(super) map_step_bytes: usize,
    pub(super) names: Mutex<Names, order::DiskNames>,
    pub(super) files: Cache,
    pub(super) maps: Cache,
    pub(super) sync_failed: AtomicBool,
}

/// The open files by path. Lock order: this, then an entry's `place`. No thread waits for this under an entry's `open`.
#[derive(Debug, Default)]
pub(super) struct Names {
    entries: BTreeMap<String, Weak<SharedFile>>,
    prune_at: usize,
}

/// One file, shared by all its handles.
#[derive(Debug)]
pub(super) struct SharedFile {
    shared: Arc<Shared>,
    /// Device and inode: a file opened again by name must be this one.
    identity: (u64, u64),
    place: Mutex<FileName>,
    pub(super) open: Mutex<OpenState>,
    /// Whether its descriptor stays open.
    pub(super) is_kept: AtomicBool,
    /// Whether its descriptor is closed when idle, however few are open.
    pub(super) is_sealed: AtomicBool,
    file_used: AtomicBool,
    map_used: AtomicBool,
    /// Counts changes, when they begin and when they end. The descriptor stays open while this is not `synced`.
    written: AtomicU64,
    synced: AtomicU64,
    /// Held by the one thread that syncs the file.
    syncing: Mutex<()>,
}

#[derive(Debug)]
struct FileName {
    path: String,
    removed: bool,
}

/// Under this lock no thread waits for a path's lock or a system call that may block, so that views are quick.
#[derive(Debug)]
pub(super) struct OpenState {
    file: Option<Descriptor>,
    pub(super) map: Option<Map>,
}

impl OpenState {
    fn is_in_use(&self) -> bool {
        self.file.as_ref().is_some_and(|descriptor| Arc::strong_count(&descriptor.file) > 1)
    }
}

/// What a descriptor is wanted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    Read,
    /// Space: no bytes are written, which the kernel could fail to write back later.
    Allocate,
    Change,
}

#[derive(Clone, Debug)]
struct Descriptor {
    file: Arc<File>,
    writable: bool,
}

/// Entries that hold a descriptor (or a map), oldest first. Those used since the last look get a second chance.
#[derive(Debug)]
pub(super) struct Cache {
    limit: usize,
    queue: Mutex<VecDeque<Weak<SharedFile>>, order::DiskOpen>,
}

impl Cache {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, queue: Mutex::default() }
    }

    /// Adds an entry, and closes old ones while there are too many. `close` returns whether it could close the entry.
    pub(super) fn admit(&self, entry: &Arc<SharedFile>, close: fn(&SharedFile) -> bool) {
        let mut queue = self.queue.lock();
        queue.push_back(Arc::downgrade(entry));
        for _ in 0..LOOKS_AT_ONCE {
            if queue.len() <= self.limit {
                return;
            }
            let Some(oldest) = queue.pop_front() else { return };
            if oldest.upgrade().is_some_and(|entry| !close(&entry)) {
                queue.push_back(oldest);
            }
        }
    }

    /// Takes out the oldest entries while there are far too many, even if they have to stay open.
    fn surplus(&self) -> Vec<Weak<SharedFile>> {
        let mut queue = self.queue.lock();
        let surplus = queue.len().saturating_sub(files_max(self.limit).max(UNSYNCED_FILES));
        queue.drain(..surplus.min(LOOKS_AT_ONCE)).collect()
    }

    /// Closes all files that need not stay open, even if used lately. Returns whether there were any.
    pub(super) fn close_synced(&self) -> bool {
        let mut queue = self.queue.lock();
        let before = queue.len();
        queue.retain(|entry| entry.upgrade().is_some_and(|entry| !entry.close_synced()));
        queue.len() < before
    }

    /// Closes the sealed files that were not used since the last look.
    pub(super) fn close_sealed(&self) {
        let stays = |entry: Arc<SharedFile>| !(entry.is_sealed.load(Ordering::Relaxed) && entry.close_idle_file());
        self.queue.lock().retain(|entry| entry.upgrade().is_some_and(stays));
    }

    fn put_back(&self, entry: Weak<SharedFile>) {
        self.queue.lock().push_back(entry);
    }
}

/// Reports a full quota as a full disk: callers treat both alike.
pub(super) fn explain(error: impl Into<io::Error>) -> io::Error {
    let error = error.into();
    if error.kind() == ErrorKind::QuotaExceeded { io::Error::new(ErrorKind::StorageFull, error) } else { error }
}

impl Shared {
    pub(super) fn path(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }

    /// Runs a sync, unless one has failed before.
    pub(super) fn sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.check_none_failed()?;
        sync().inspect_err(|_| self.sync_failed.store(true, Ordering::Release))?;
        // Several threads may sync a directory, each by its own descriptor. The kernel reports an error to none that
        // was opened after it had reported it to another.
        self.check_none_failed()
    }

    /// Runs `open`, which needs a descriptor. If there is none left, closes those of synced files and tries again.
    pub(super) fn with_descriptors<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let has_none = |error: &io::Error| matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE));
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
        let has_failed = self.sync_failed.load(Ordering::Acquire);
        if has_failed { Err(io::Error::other("an earlier sync of this disk has failed")) } else { Ok(()) }
    }
}

impl Names {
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

    /// Takes out the file at this path, or those in the directory at this path, each with the rest of its path.
    pub(super) fn take(&mut self, path: &str) -> Vec<(String, Weak<SharedFile>)> {
        let inside = format!("{path}/");
        let below = self.entries.range(inside.clone()..).map(|(key, _)| key).take_while(|key| key.starts_with(&inside));
        let keys: Vec<String> = below.cloned().chain([path.to_owned()]).collect();
        let entries = keys.into_iter().filter_map(|key| self.entries.remove_entry(&key));
        entries.map(|(key, entry)| (key[path.len()..].to_owned(), entry)).collect()
    }

    /// Takes out what [`Self::take`] does, as removed files: another file may get the same inode at once.
    pub(super) fn forget(&mut self, path: &str) -> Vec<(String, Weak<SharedFile>)> {
        let taken = self.take(path);
        for entry in taken.iter().filter_map(|(_, entry)| entry.upgrade()) {
            entry.set_removed(true);
        }
        taken
    }

    /// Puts back what [`Self::forget`] took out, after a removal that failed.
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
    pub(super) fn new(shared: Arc<Shared>, path: &str, file: File, writable: bool) -> io::Result<Arc<Self>> {
        let stat = file.metadata()?;
        if !stat.is_file() {
            return Err(ErrorKind::IsADirectory.into());
        }
        let file = Some(Descriptor { file: Arc::new(file), writable });
        Ok(Arc::new(Self {
            shared,
            identity: (stat.dev(), stat.ino()),
            place: Mutex::new(FileName { path: path.to_owned(), removed: false }),
            open: Mutex::new(OpenState { file, map: None }),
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

    /// Makes room for this descriptor. If thousands of new partitions have unsynced bytes each, the oldest files are
    /// synced here, and the thread that opens one more waits for that.
    pub(super) fn admit_file(self: &Arc<Self>) {
        let files = &self.shared.files;
        files.admit(self, Self::close_idle_file);
        for oldest in files.surplus() {
            // Another thread writes to or syncs a file in use: this one does not wait for that. The disk remembers a
            // sync that fails here, and fails all others.
            let must_stay = |entry: Arc<Self>| {
                let is_busy = || entry.is_kept.load(Ordering::Relaxed) || entry.is_in_use();
                !entry.close_synced() && (is_busy() || entry.sync().is_err() || !entry.close_synced())
            };
            if oldest.upgrade().is_some_and(must_stay) {
                files.put_back(oldest);
            }
        }
    }

    fn close_synced(&self) -> bool {
        let mut open = self.open.lock();
        let is_synced = self.is_synced(&open);
        if is_synced {
            open.file = None;
        }
        is_synced
    }

    /// Whether the descriptor can be closed. A change under way holds it, and is counted once more before it lets go: a
    /// sync that ends meanwhile has not covered it.
    fn is_synced(&self, open: &OpenState) -> bool {
        if self.is_kept.load(Ordering::Relaxed) || open.is_in_use() {
            return false;
        }
        // A change is counted before it lets go of the descriptor.
        fence(Ordering::Acquire);
        self.written.load(Ordering::Acquire) == self.synced.load(Ordering::Acquire)
    }

    fn is_in_use(&self) -> bool {
        self.open.lock().is_in_use()
    }

    pub(super) fn sync(self: &Arc<Self>) -> io::Result<()> {
        self.sync_by(File::sync_data)
    }

    /// Syncs, one thread at a time until a failure is noted: of the threads that sync by one descriptor, the kernel
    /// reports a lost page to one, and `Ok` to the others.
    pub(super) fn sync_by(self: &Arc<Self>, sync: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        let file = self.reader()?;
        let _alone = self.syncing.lock();
        // Before the sync begins: it may not cover what is written while it runs.
        let written = self.written.load(Ordering::Acquire);
        self.shared.sync(|| sync(&file))?;
        self.synced.fetch_max(written, Ordering::AcqRel);
        Ok(())
    }

    /// Closes the descriptor unless something is unsynced or it was used lately.
    pub(super) fn close_idle_file(&self) -> bool {
        let mut open = self.open.lock();
        if !self.is_synced(&open) || self.file_used.swap(false, Ordering::Relaxed) {
            return false;
        }
        open.file = None;
        true
    }

    /// Drops the map unless it was used lately. Views keep it alive.
    fn close_idle_map(&self) -> bool {
        let mut open = self.open.lock();
        if self.map_used.swap(false, Ordering::Relaxed) {
            return false;
        }
        open.map = None;
        true
    }

    /// The descriptor for reading and syncing.
    pub(super) fn reader(self: &Arc<Self>) -> io::Result<Arc<File>> {
        self.descriptor(Use::Read)
    }

    /// Runs a change of the file, which counts as unsynced from before the change until a sync that begins after it.
    pub(super) fn change<T>(self: &Arc<Self>, act: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        let file = self.descriptor(Use::Change)?;
        let result = act(&file);
        self.written.fetch_add(1, Ordering::AcqRel);
        result
    }

    pub(super) fn descriptor(self: &Arc<Self>, wanted: Use) -> io::Result<Arc<File>> {
        if let Some(file) = self.current(&self.open.lock(), wanted) {
            return Ok(file);
        }
        let writable = wanted != Use::Read;
        let file = self.shared.with_descriptors(|| self.open_again(writable))?;
        let fresh = Descriptor { file: Arc::new(file), writable };
        let mut open = self.open.lock();
        if let Some(file) = self.current(&open, wanted) {
            return Ok(file);
        }
        let is_new = open.file.replace(fresh).is_none();
        let file = self.current(&open, wanted).expect("it was just opened for this");
        drop(open);
        if is_new {
            self.admit_file();
        }
        Ok(file)
    }

    /// The open descriptor, if it will do. Counts a change under the lock, so that the descriptor stays open.
    fn current(&self, open: &OpenState, wanted: Use) -> Option<Arc<File>> {
        let descriptor = open.file.as_ref().filter(|descriptor| descriptor.writable || wanted == Use::Read)?;
        self.file_used.store(true, Ordering::Relaxed);
        if wanted == Use::Change {
            self.written.fetch_add(1, Ordering::AcqRel);
        }
        Some(Arc::clone(&descriptor.file))
    }

    fn open_again(&self, writable: bool) -> io::Result<File> {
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
        if (stat.dev(), stat.ino()) == self.identity { Ok(file) } else { Err(ErrorKind::NotFound.into()) }
    }

    /// Reads past the page cache.
    pub(super) fn read_direct(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        let direct = i32::try_from(OFlags::DIRECT.bits()).expect("a flag of the system's");
        let file = self.shared.with_descriptors(|| self.open_by(OpenOptions::new().read(true).custom_flags(direct)))?;
        // Position, length and memory must all be multiples of the device's blocks.
        let skip = usize::try_from(pos % wide(DIRECT_ALIGN)).expect("less than a block");
        let wanted = (skip + buf.len()).next_multiple_of(DIRECT_ALIGN);
        let mut memory = vec![0; wanted + DIRECT_ALIGN];
        let aligned = memory.as_ptr().align_offset(DIRECT_ALIGN);
        let memory = &mut memory[aligned..][..wanted];
        let (from, mut read) = (pos - wide(skip), 0);
        while read < wanted {
            match file.read_at(&mut memory[read..], from + wide(read)) {
                Ok(0) => break,
                Ok(n) => read += n,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
            if !read.is_multiple_of(DIRECT_ALIGN) {
                // The file's end.
                break;
            }
        }
        let there = read.saturating_sub(skip).min(buf.len());
        buf[..there].copy_from_slice(&memory[skip..][..there]);
        Ok(there)
    }

    /// A map that holds everything below `end`.
    pub(super) fn map(self: &Arc<Self>, end: usize) -> io::Result<Map> {
        if let Some(map) = self.current_map(&self.open.lock(), end) {
            return Ok(map.clone());
        }
        let file = self.reader()?;
        let map =
            Map::new(&file, map_len(end, file.metadata()?.len(), self.shared.map_step_bytes)?).map_err(explain)?;
        let mut open = self.open.lock();
        if let Some(other) = self.current_map(&open, end) {
            return Ok(other.clone());
        }
        self.map_used.store(true, Ordering::Relaxed);
        let is_new = open.map.replace(map.clone()).is_none();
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

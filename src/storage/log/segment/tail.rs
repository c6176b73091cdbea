//! Keeps small appends in memory, and writes them to their segment file in large pieces (decision 46).
//!
//! The WAL makes these appends durable, so a crash loses no more than a power cut does. Reads at the
//! end of a log use `entry_cache`. Every other use of the bytes goes through [`SegmentFile`], which
//! writes the *tail* first.
//!
//! # Invariants
//! - No byte counts as synced or written back before it is written (`synced-is-written`).
//! - A failed write of a tail is never retried, and fails every later sync of the file. The WAL
//!   therefore keeps its copy.

#[cfg(test)]
mod tests;

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::sync::{Mutex, order};

use crate::disk::{DiskFile, FileSize, Writeback};
use crate::entry::StampedEntry;

/// The memory for the tails of all logs.
const BUDGET_BYTES: usize = 16 << 20;
/// The size of a full tail.
const TAIL_BYTES_MAX: usize = 64 << 10;
const TAIL_BYTES_MIN: usize = 1 << 10;
/// Copying a larger append would cost about as much as the system call that it saves.
const APPEND_BYTES_MAX: usize = 16 << 10;

/// The memory that the tails of one data directory share.
#[derive(Debug)]
pub struct TailBudget {
    free_bytes: AtomicUsize,
    failure: OnceLock<String>,
    flaws: Flaws,
}

impl TailBudget {
    pub(crate) fn new(flaws: Flaws) -> Arc<Self> {
        Arc::new(Self {
            free_bytes: AtomicUsize::new(BUDGET_BYTES),
            failure: OnceLock::new(),
            flaws,
        })
    }

    /// Returns the error of the first tail that could not be written. It is fatal.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    fn take(&self, bytes: usize) -> bool {
        let take = |free: usize| free.checked_sub(bytes);
        self.free_bytes.try_update(Relaxed, Relaxed, take).is_ok()
    }
}

/// A segment's file, as if all appends had been written.
#[derive(Debug)]
pub(crate) struct SegmentFile {
    file: Arc<dyn DiskFile>,
    /// The position of the first appended byte that is not in the file, or `u64::MAX`.
    unwritten_from: AtomicU64,
    /// Whether the file was written since its last sync. Only then is it known to exist and to be
    /// open, so only then may a tail begin.
    is_dirty: AtomicBool,
    /// Held while the tail is written.
    tail: Mutex<Option<Box<Tail>>, order::SegmentTail>,
}

struct Tail {
    /// Its whole capacity is taken from the budget.
    bytes: Vec<u8>,
    budget: Arc<TailBudget>,
    has_failed: bool,
}

impl Tail {
    fn make_room(&mut self, bytes: usize) -> bool {
        let (needed, capacity) = (self.bytes.len() + bytes, self.bytes.capacity());
        if needed > TAIL_BYTES_MAX || self.has_failed {
            return false;
        }
        if needed > capacity {
            let wanted = needed.next_power_of_two().max(TAIL_BYTES_MIN);
            if !self.budget.take(wanted - capacity) {
                return false;
            }
            self.bytes.reserve_exact(wanted - self.bytes.len());
        }
        true
    }

    fn free(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        self.budget.free_bytes.fetch_add(bytes.capacity(), Relaxed);
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        self.free();
    }
}

impl SegmentFile {
    pub(super) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self {
            file,
            unwritten_from: AtomicU64::new(u64::MAX),
            is_dirty: AtomicBool::new(false),
            tail: Mutex::default(),
        }
    }

    /// Appends entries at `pos`, the end of the segment. With a budget, they may stay in memory.
    pub(crate) fn append(
        &self,
        pos: u64,
        entries: &[StampedEntry],
        budget: Option<&Arc<TailBudget>>,
    ) -> io::Result<()> {
        let slices = || entries.iter().flat_map(StampedEntry::slices);
        let bytes = slices().map(|it| it.len()).sum();
        let budget = budget.filter(|_| bytes <= APPEND_BYTES_MAX && self.is_dirty.load(Relaxed));
        let mut slot = self.tail.lock();
        if let Some(budget) = budget {
            let tail = slot.get_or_insert_with(|| {
                self.unwritten_from.store(pos, Release);
                Box::new(Tail {
                    bytes: Vec::new(),
                    budget: Arc::clone(budget),
                    has_failed: false,
                })
            });
            if tail.make_room(bytes) {
                slices().for_each(|it| tail.bytes.extend_from_slice(&it));
                return Ok(());
            }
        }
        self.is_dirty.store(true, Relaxed);
        if slot.is_some() {
            return self.write_locked(&mut slot, slices());
        }
        drop(slot);
        self.file.write_at(pos, &Vec::from_iter(slices()))
    }

    /// Returns the position up to which the file has all appended bytes, or `u64::MAX`.
    pub(super) fn written(&self) -> u64 {
        self.unwritten_from.load(Acquire)
    }

    pub(crate) fn has_tail(&self) -> bool {
        self.written() != u64::MAX
    }

    pub(super) fn skips_tail(&self) -> bool {
        let is_flawed = |tail: &Tail| tail.budget.flaws.has(Flaw::TailSyncedUnwritten);
        self.tail.lock().as_deref().is_some_and(is_flawed)
    }

    /// Writes the tail, if there is one. Blocks like an append.
    pub(crate) fn write_tail(&self) -> io::Result<()> {
        self.write_tail_before(u64::MAX)
    }

    fn write_tail_before(&self, end: u64) -> io::Result<()> {
        if end <= self.written() {
            return Ok(());
        }
        self.write_locked(&mut self.tail.lock(), std::iter::empty())
    }

    /// Writes the tail, followed by `more`.
    fn write_locked<'a>(
        &self,
        slot: &mut Option<Box<Tail>>,
        more: impl Iterator<Item = IoSlice<'a>>,
    ) -> io::Result<()> {
        let Some(tail) = slot else { return Ok(()) };
        if tail.has_failed {
            return Err(io::Error::other("an earlier write has failed"));
        }
        let mut slices = vec![IoSlice::new(&tail.bytes)];
        more.for_each(|it| slices.push(it));
        let Err(error) = self.file.write_at(self.written(), &slices) else {
            self.unwritten_from.store(u64::MAX, Release);
            *slot = None;
            return Ok(());
        };

        tail.budget.failure.get_or_init(|| error.to_string());
        tail.has_failed = true;
        tail.free();
        // Callers would survive a full disk or a missing file, and let the WAL drop its copy.
        Err(io::Error::other(error))
    }

    fn write_tail_to_read(&self, pos: u64, len: usize) -> io::Result<()> {
        self.write_tail_before(pos.saturating_add(len as u64))
    }
}

impl DiskFile for SegmentFile {
    fn len(&self) -> io::Result<u64> {
        self.write_tail()?;
        self.file.len()
    }

    fn size(&self) -> io::Result<FileSize> {
        self.write_tail()?;
        self.file.size()
    }

    fn write_at(&self, pos: u64, bufs: &[IoSlice<'_>]) -> io::Result<()> {
        self.write_tail()?;
        self.file.write_at(pos, bufs)
    }

    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.write_tail_to_read(pos, buf.len())?;
        self.file.read_at(pos, buf)
    }

    fn read_direct(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.write_tail_to_read(pos, buf.len())?;
        self.file.read_direct(pos, buf)
    }

    fn allocate(&self, pos: u64, len: u64) -> io::Result<()> {
        self.file.allocate(pos, len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.write_tail()?;
        self.file.set_len(len)
    }

    fn view(&self, pos: u64, len: usize) -> io::Result<Bytes> {
        self.write_tail_to_read(pos, len)?;
        self.file.view(pos, len)
    }

    fn resident(&self, pos: u64, len: u64) -> io::Result<bool> {
        self.write_tail_before(pos.saturating_add(len))?;
        self.file.resident(pos, len)
    }

    fn evict(&self) -> io::Result<()> {
        self.file.evict()
    }

    fn prefetch(&self, pos: u64, len: u64) {
        self.file.prefetch(pos, len);
    }

    fn sync(&self) -> io::Result<()> {
        self.is_dirty.store(false, Relaxed);
        if self.has_tail() && !self.skips_tail() {
            self.write_tail()?;
        }
        self.file.sync()
    }

    fn write_back(&self, range: Range<u64>, phase: Writeback) -> io::Result<()> {
        self.write_tail_before(range.end)?;
        self.file.write_back(range, phase)
    }

    fn keep_open(&self) {
        self.file.keep_open();
    }

    fn close_when_idle(&self) {
        self.file.close_when_idle();
    }

    fn release(&self) -> bool {
        self.file.release() && !self.has_tail()
    }
}

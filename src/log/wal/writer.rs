//! Writes frames, and recycles the file that is full.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::file::WalFile;
use super::frame::{Head, Place};
use crate::flaws::{Flaw, Flaws};
use crate::ids::PartitionId;
use crate::log::disk::Disk;
use crate::log::flush::FlushPlan;
use crate::log::segment::Segment;
use crate::sync::{Mutex, order};

/// The size of each of the WAL's two files.
pub const FILE_BYTES: u64 = 32 << 20;
/// On a small filesystem, a file takes at most one in so many bytes.
const DISK_PART: u64 = 128;

/// The partitions that a file has records of, each with its segments that may be unsynced.
type Segments = BTreeMap<PartitionId, Vec<Arc<Segment>>>;

/// The write-ahead log of a data directory.
#[derive(Debug)]
pub struct Wal {
    disk: Arc<dyn Disk>,
    file_bytes: u64,
    flaws: Flaws,
    /// Held while a file is recycled. Frames go to the other one meanwhile.
    recycling: Mutex<(), order::WalRecycling>,
    /// Held while a frame is written and synced.
    files: Mutex<Files, order::WalFiles>,
    /// By the number of the file. Held for moments only.
    segments: Mutex<[Segments; 2], order::WalSegments>,
    has_full_file: AtomicBool,
    has_ended: AtomicBool,
    is_paused: AtomicBool,
    /// Whether a file may hold record bytes: set by a frame, cleared by [`Wal::erase`].
    has_bytes: AtomicBool,
}

#[derive(Debug)]
struct Files {
    active: WalFile,
    /// Empty or full; `None` while it is recycled.
    other: Option<WalFile>,
    last: Head,
}

impl Wal {
    /// Opens the WAL empty: what it held must have been replayed. `epoch` is a random number. Blocks.
    ///
    /// # Errors
    /// Those of the disk. After `ErrorKind::StorageFull`, a broker can do without a WAL.
    pub fn open(disk: Arc<dyn Disk>, file_bytes: u64, epoch: u64, flaws: Flaws) -> io::Result<Self> {
        let active = WalFile::open(disk.as_ref(), 0, epoch)?;
        let other = Some(WalFile::open(disk.as_ref(), 1, epoch.wrapping_add(1))?);
        disk.sync_dir("").map_err(io::Error::other)?;
        Ok(Self {
            file_bytes: file_bytes.min(FILE_BYTES).min(disk.space()?.total_bytes / DISK_PART),
            disk,
            flaws,
            recycling: Mutex::default(),
            files: Mutex::new(Files { active, other, last: Head::default() }),
            segments: Mutex::default(),
            has_full_file: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            has_bytes: AtomicBool::new(true),
        })
    }

    /// While the WAL is paused, it accepts no frames.
    pub fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Release);
    }

    /// Makes flushes durable with one sync, in place of [`FlushPlan::run`]. Returns `false` if there is no room: the
    /// caller then runs each of them. Blocks.
    ///
    /// # Errors
    /// If the write or the sync fails. This is final: the process must stop.
    ///
    /// # Panics
    /// If a flush is not [small](FlushPlan::is_small).
    pub fn write(&self, plans: &mut [&mut FlushPlan]) -> io::Result<bool> {
        let copies = || plans.iter().map(|plan| plan.copy.as_ref().expect("only small flushes go to the WAL"));
        let places = plans.iter().zip(copies()).map(|(plan, (_, bytes))| Place::new(plan.partition, plan.mark, bytes));
        let mut files = self.files.lock();
        let mut head = files.last.next(places.collect());
        let is_closed = self.has_ended.load(Ordering::Acquire) || self.is_paused.load(Ordering::Acquire);
        if is_closed || !self.make_room(&mut files, head.frame_bytes())? {
            return Ok(false);
        }
        head.epoch = files.active.epoch;
        {
            let segments = &mut self.segments.lock()[files.active.number];
            for (plan, (segment, _)) in plans.iter().zip(copies()) {
                let known = segments.entry(plan.partition).or_default();
                if !known.last().is_some_and(|last| Arc::ptr_eq(last, segment)) {
                    known.push(Arc::clone(segment));
                }
            }
        }
        let frame = head.encode(copies().map(|(_, bytes)| bytes.as_slice()));
        self.has_bytes.store(true, Ordering::Release);
        files.active.append(&frame).inspect_err(|_| self.has_ended.store(true, Ordering::Release))?;
        files.last = head;
        plans.iter_mut().for_each(|plan| plan.leave_unsynced());
        Ok(true)
    }

    fn make_room(&self, files: &mut Files, bytes: usize) -> io::Result<bool> {
        let fits = |file: &mut WalFile| file.make_room(self.disk.as_ref(), bytes, self.file_bytes);
        Ok(fits(&mut files.active)? || (self.switch(files) && fits(&mut files.active)?))
    }

    /// Goes on in the other file, if that one is empty and this one is not. Returns whether it did.
    fn switch(&self, files: &mut Files) -> bool {
        let Some(other) = files.other.as_mut().filter(|other| other.is_empty() && !files.active.is_empty()) else {
            return false;
        };
        std::mem::swap(&mut files.active, other);
        self.has_full_file.store(true, Ordering::Release);
        true
    }

    /// Returns whether a file has become full since the last call. The caller then has it [recycled](Wal::recycle).
    pub fn take_full(&self) -> bool {
        self.has_full_file.swap(false, Ordering::AcqRel)
    }

    /// Syncs the segments of the file that is full, if there is one, and empties it. Blocks.
    ///
    /// # Errors
    /// As for [`Wal::write`].
    pub fn recycle(&self) -> io::Result<()> {
        let _alone = self.recycling.lock();
        self.recycle_other(false)
    }

    fn recycle_other(&self, erases: bool) -> io::Result<()> {
        let full = match &mut self.files.lock().other {
            // A file is not put back if its segments could not be synced: the next start needs its frames.
            None => return Err(io::Error::other("an earlier sync for the write-ahead log has failed")),
            other => other.take_if(|other| !other.is_empty() || (erases && !other.is_erased())),
        };
        let Some(mut full) = full else { return Ok(()) };
        if !full.is_empty() {
            let segments: Vec<_> = self.segments.lock()[full.number].values().flatten().cloned().collect();
            if !self.flaws.has(Flaw::WalReusedEarly) {
                segments.iter().try_for_each(|segment| sync(segment))?;
            }
            full.begin_epoch(full.epoch.wrapping_add(2))?;
            self.segments.lock()[full.number].clear();
        }
        match if erases { full.erase() } else { Ok(()) } {
            // A copy-on-write filesystem needs space for an overwrite. The next call tries again.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => self.has_bytes.store(true, Ordering::Release),
            erased => erased?,
        }
        self.files.lock().other = Some(full);
        Ok(())
    }

    /// Syncs the segments of all records that were written before the call, and ends those records. Blocks.
    ///
    /// # Errors
    /// As for [`Wal::write`].
    pub fn drain(&self) -> io::Result<()> {
        let _alone = self.recycling.lock();
        self.recycle_other(false)?;
        self.switch(&mut self.files.lock());
        self.recycle_other(false)
    }

    /// As [`Wal::drain`], and overwrites those records, which may have been deleted from their logs since. Blocks.
    ///
    /// # Errors
    /// As for [`Wal::write`].
    pub fn erase(&self) -> io::Result<()> {
        let _alone = self.recycling.lock();
        self.has_bytes.store(false, Ordering::Release);
        self.recycle_other(true)?;
        {
            let Files { active, other, .. } = &mut *self.files.lock();
            // If `other` has frames, a write has switched files meanwhile, and the old frames are there already.
            if let Some(other) = other.as_mut().filter(|other| other.is_empty() && !active.is_erased()) {
                std::mem::swap(active, other);
            }
        }
        self.recycle_other(true)
    }

    /// Whether no file holds record bytes.
    #[must_use]
    pub fn is_erased(&self) -> bool {
        !self.has_bytes.load(Ordering::Acquire)
    }

    /// Lets go of the segments of a deleted partition. Its records stay until the next drain: a replay skips files that
    /// are gone, and the topic's id is never used again.
    pub fn forget_deleted(&self, partition: PartitionId) {
        let removed = self.segments.lock().each_mut().map(|segments| segments.remove(&partition));
        // Not under the lock: closing a removed file frees all its pages.
        drop(removed);
    }

    /// Drains the WAL for good: it has no room from now on. Blocks.
    ///
    /// # Errors
    /// As for [`Wal::write`].
    pub fn close(&self) -> io::Result<()> {
        self.has_ended.store(true, Ordering::Release);
        self.erase()
    }

    /// Whether it has records of a partition. It must be drained then, before that log is opened again.
    #[must_use]
    pub fn has_records_of(&self, partition: PartitionId) -> bool {
        self.segments.lock().iter().any(|segments| segments.contains_key(&partition))
    }

    /// Whether it has no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.segments.lock().iter().all(Segments::is_empty)
    }

    /// Lets go of segments that were removed: a file keeps its space while it is open. Blocks.
    pub fn forget_removed(&self) {
        let mut removed = Vec::new();
        for segments in self.segments.lock().iter_mut().flat_map(Segments::values_mut) {
            removed.extend(segments.extract_if(.., |segment| segment.is_removed()));
        }
        // Not under the lock: to close a removed file frees all its pages.
        drop(removed);
    }
}

fn sync(segment: &Segment) -> io::Result<()> {
    let (synced, end) = {
        let state = segment.lock();
        (state.synced, state.end.pos)
    };
    if synced >= end || segment.is_removed() {
        return Ok(());
    }
    match segment.file.sync() {
        // Its partition was removed from this broker.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        outcome => outcome?,
    }
    let mut state = segment.lock();
    state.synced = state.synced.max(end).min(state.end.pos);
    Ok(())
}

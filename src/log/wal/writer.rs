//! Writes WAL frames and recycles full WAL files.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::PartitionId;
use ottla_base::sync::{Mutex, order};

use super::file::WalFile;
use super::frame::{FrameHeader, RecordLocation};
use crate::disk::Disk;
use crate::flush::FlushPlan;
use crate::segment::Segment;

/// The size of each of the WAL's two files.
pub const FILE_BYTES: u64 = 32 << 20;
/// Limits each WAL file to 1/`DISK_PART` of the filesystem, which matters on small filesystems.
const DISK_PART: u64 = 128;

/// The partitions that have records in a WAL file, each with its segments that may be unsynced.
type Segments = BTreeMap<PartitionId, Vec<Arc<Segment>>>;

/// The write-ahead log of a data directory.
#[derive(Debug)]
pub struct Wal {
    disk: Arc<dyn Disk>,
    file_bytes: u64,
    flaws: Flaws,
    /// Held while a file is being recycled. Frames go to the other file in the meantime.
    recycling: Mutex<(), order::WalRecycling>,
    /// Held while a frame is written and synced.
    files: Mutex<Files, order::WalFiles>,
    /// The segments that have records in each WAL file, indexed by file number. The lock is held
    /// only briefly.
    segments: Mutex<[Segments; 2], order::WalSegments>,
    has_full_file: AtomicBool,
    has_ended: AtomicBool,
    is_paused: AtomicBool,
    /// Whether either file may contain record data. Set when a frame is written, and cleared by
    /// [`Wal::erase`].
    has_bytes: AtomicBool,
}

#[derive(Debug)]
struct Files {
    active: WalFile,
    /// The inactive file, which is either empty or full. `None` while it is being recycled.
    other: Option<WalFile>,
    last: FrameHeader,
}

impl Wal {
    /// Opens the WAL and discards its contents, which must already have been replayed. `epoch` is a
    /// random number. Blocks.
    ///
    /// # Errors
    /// If a disk operation fails. After `ErrorKind::StorageFull`, the broker can run without a WAL.
    pub fn open(
        disk: Arc<dyn Disk>,
        file_bytes: u64,
        epoch: u64,
        flaws: Flaws,
    ) -> io::Result<Self> {
        let active = WalFile::open(disk.as_ref(), 0, epoch)?;
        let other = Some(WalFile::open(disk.as_ref(), 1, epoch.wrapping_add(1))?);
        disk.sync_dir("").map_err(io::Error::other)?;
        Ok(Self {
            file_bytes: file_bytes
                .min(FILE_BYTES)
                .min(disk.space()?.total_bytes / DISK_PART),
            disk,
            flaws,
            recycling: Mutex::default(),
            files: Mutex::new(Files {
                active,
                other,
                last: FrameHeader::default(),
            }),
            segments: Mutex::default(),
            has_full_file: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            has_bytes: AtomicBool::new(true),
        })
    }

    /// Pauses or resumes the WAL. A paused WAL accepts no frames.
    pub fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Release);
    }

    /// Makes several flushes durable with a single sync, instead of calling [`FlushPlan::run`] on
    /// each. Returns `false` if the WAL cannot accept the frame, in which case the caller must run
    /// each flush itself. Blocks.
    ///
    /// # Errors
    /// If the write or the sync fails. The error is fatal: the process must stop.
    ///
    /// # Panics
    /// If a flush is not [small](FlushPlan::is_small).
    pub fn write(&self, plans: &mut [&mut FlushPlan]) -> io::Result<bool> {
        let copies = || {
            plans.iter().map(|plan| {
                plan.copy
                    .as_ref()
                    .expect("only small flushes go to the WAL")
            })
        };
        let places = plans
            .iter()
            .zip(copies())
            .map(|(plan, (_, bytes))| RecordLocation::new(plan.partition, plan.mark, bytes));
        let mut files = self.files.lock();
        let mut head = files.last.next(places.collect());
        let is_closed =
            self.has_ended.load(Ordering::Acquire) || self.is_paused.load(Ordering::Acquire);
        if is_closed || !self.ensure_space(&mut files, head.frame_bytes())? {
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
        files
            .active
            .append(&frame)
            .inspect_err(|_| self.has_ended.store(true, Ordering::Release))?;
        files.last = head;
        plans.iter_mut().for_each(|plan| plan.leave_unsynced());
        Ok(true)
    }

    fn ensure_space(&self, files: &mut Files, bytes: usize) -> io::Result<bool> {
        let fits =
            |file: &mut WalFile| file.ensure_space(self.disk.as_ref(), bytes, self.file_bytes);
        Ok(fits(&mut files.active)? || (self.switch(files) && fits(&mut files.active)?))
    }

    /// Switches to the other file if it is empty and the active file is not. Returns whether it
    /// switched.
    fn switch(&self, files: &mut Files) -> bool {
        let Some(other) = files
            .other
            .as_mut()
            .filter(|other| other.is_empty() && !files.active.is_empty())
        else {
            return false;
        };
        std::mem::swap(&mut files.active, other);
        self.has_full_file.store(true, Ordering::Release);
        true
    }

    /// Returns whether a file has become full since the last call. If so, the caller should
    /// [recycle](Wal::recycle) it.
    pub fn take_full(&self) -> bool {
        self.has_full_file.swap(false, Ordering::AcqRel)
    }

    /// Empties the full WAL file, if there is one, after syncing the segments that it has records
    /// for. Blocks.
    ///
    /// # Errors
    /// If a write or sync fails. The error is fatal, as for [`Wal::write`].
    pub fn recycle(&self) -> io::Result<()> {
        let _alone = self.recycling.lock();
        self.recycle_other(false)
    }

    fn recycle_other(&self, erases: bool) -> io::Result<()> {
        let full = match &mut self.files.lock().other {
            // An earlier recycle failed to sync the file's segments and did not put the file back,
            // because the next startup needs its frames.
            None => {
                return Err(io::Error::other(
                    "an earlier sync for the write-ahead log has failed",
                ));
            }
            other => other.take_if(|other| !other.is_empty() || (erases && !other.is_erased())),
        };
        let Some(mut full) = full else { return Ok(()) };

        if !full.is_empty() {
            let segments: Vec<_> = self.segments.lock()[full.number]
                .values()
                .flatten()
                .cloned()
                .collect();
            if !self.flaws.has(Flaw::WalReusedEarly) {
                segments.iter().try_for_each(|segment| sync(segment))?;
            }
            full.begin_epoch(full.epoch.wrapping_add(2))?;
            self.segments.lock()[full.number].clear();
        }

        match if erases { full.erase() } else { Ok(()) } {
            // A copy-on-write filesystem needs free space even for an overwrite. The next call
            // retries.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                self.has_bytes.store(true, Ordering::Release)
            }
            erased => erased?,
        }
        self.files.lock().other = Some(full);
        Ok(())
    }

    /// Syncs the segments of all records written before this call, and invalidates those records.
    /// Blocks.
    ///
    /// # Errors
    /// If a write or sync fails. The error is fatal, as for [`Wal::write`].
    pub fn drain(&self) -> io::Result<()> {
        let _alone = self.recycling.lock();
        self.recycle_other(false)?;
        self.switch(&mut self.files.lock());
        self.recycle_other(false)
    }

    /// Like [`Wal::drain`], but also overwrites the records with zeros, because they may have been
    /// deleted from their logs since. Blocks.
    ///
    /// # Errors
    /// If a write or sync fails. The error is fatal, as for [`Wal::write`].
    pub fn erase(&self) -> io::Result<()> {
        let _alone = self.recycling.lock();
        self.has_bytes.store(false, Ordering::Release);
        self.recycle_other(true)?;
        {
            let Files { active, other, .. } = &mut *self.files.lock();
            // If `other` has frames, a concurrent write has already switched files, so `other` is
            // the file with the old frames.
            if let Some(other) = other
                .as_mut()
                .filter(|other| other.is_empty() && !active.is_erased())
            {
                std::mem::swap(active, other);
            }
        }
        self.recycle_other(true)
    }

    /// Returns whether both WAL files are free of record data.
    #[must_use]
    pub fn is_erased(&self) -> bool {
        !self.has_bytes.load(Ordering::Acquire)
    }

    /// Releases the segments of a deleted partition. Its records stay in the WAL until the next
    /// drain. This is safe because replay skips missing files and topic ids are never reused.
    pub fn forget_deleted(&self, partition: PartitionId) {
        let removed = self
            .segments
            .lock()
            .each_mut()
            .map(|segments| segments.remove(&partition));
        // Drop the segments outside the lock, because closing a deleted file frees all its pages.
        drop(removed);
    }

    /// Drains and erases the WAL, which accepts no more frames afterward. Blocks.
    ///
    /// # Errors
    /// If a write or sync fails. The error is fatal, as for [`Wal::write`].
    pub fn close(&self) -> io::Result<()> {
        self.has_ended.store(true, Ordering::Release);
        self.erase()
    }

    /// Returns whether the WAL has records for the partition. If so, it must be drained before that
    /// partition's log is reopened.
    #[must_use]
    pub fn has_records_of(&self, partition: PartitionId) -> bool {
        self.segments
            .lock()
            .iter()
            .any(|segments| segments.contains_key(&partition))
    }

    /// Returns whether the WAL has no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.segments.lock().iter().all(Segments::is_empty)
    }

    /// Releases segments that were removed from their logs, because an open file keeps its disk
    /// space. Blocks.
    pub fn forget_removed(&self) {
        let mut removed = Vec::new();
        for segments in self
            .segments
            .lock()
            .iter_mut()
            .flat_map(Segments::values_mut)
        {
            removed.extend(segments.extract_if(.., |segment| segment.is_removed()));
        }
        // Drop the segments outside the lock, because closing a deleted file frees all its pages.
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
        // The segment's partition was removed from this broker.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        outcome => outcome?,
    }
    let mut state = segment.lock();
    state.synced = state.synced.max(end).min(state.end.pos);
    Ok(())
}

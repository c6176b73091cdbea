//! Writes WAL frames.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::PartitionId;
use ottla_base::sync::{Mutex, order};

use super::contents::{Contents, Recycler, Segments, WalCounts};
use super::extents::Extents;
use super::file::{WalFile, ZEROS};
use super::frame::{FrameHeader, RecordLocation};
use crate::disk::{Disk, DiskFile};
use crate::flush::FlushPlan;
use crate::segment::Segment;
use crate::segment::tail::TailBudget;

/// The size of each of the WAL's two files.
pub const FILE_BYTES: u64 = 32 << 20;
/// Limits each WAL file to 1/`DISK_PART` of the filesystem, which matters on small filesystems.
const DISK_PART: u64 = 128;

/// The write-ahead log of a data directory.
#[derive(Debug)]
pub struct Wal {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) file_bytes: u64,
    pub(super) flaws: Flaws,
    pub(super) files: [Arc<dyn DiskFile>; 2],
    /// Held while segments are synced. Frames go to the active file in the meantime.
    pub(super) recycler: Mutex<Recycler, order::WalRecycling>,
    /// Held while zeros are written and synced.
    pub(super) erasing: Mutex<(), order::WalRecycling>,
    /// Held while a frame is written and synced.
    pub(super) writer: Mutex<Writer, order::WalFiles>,
    /// For each file, held while a range is chosen and zeroed, and while a frame claims its range.
    /// Zeros therefore never land on a valid frame (`wal-erases-valid`).
    pub(super) zeroing: [Mutex<(), order::WalZeroing>; 2],
    /// Held only briefly.
    pub(super) contents: Mutex<Contents, order::WalSegments>,
    tails: Arc<TailBudget>,
    has_full_file: AtomicBool,
    has_ended: AtomicBool,
    is_paused: AtomicBool,
    records_lengths: AtomicBool,
}

#[derive(Debug)]
pub(super) struct Writer {
    active: WalFile,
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
        let inactive = WalFile::open(disk.as_ref(), 1, epoch.wrapping_add(1))?;
        disk.sync_dir("").map_err(io::Error::other)?;

        let files = [&active, &inactive].map(|it| Arc::clone(&it.file));
        let mut contents = Contents::default();
        contents.extents = [&active, &inactive].map(|it| Extents::inherited(it.end..it.filled));
        contents.inactive = Some(inactive);
        Ok(Self {
            file_bytes: file_bytes
                .min(FILE_BYTES)
                .min(disk.space()?.total_bytes / DISK_PART),
            disk,
            flaws,
            files,
            recycler: Mutex::default(),
            erasing: Mutex::default(),
            writer: Mutex::new(Writer {
                active,
                last: FrameHeader::default(),
            }),
            zeroing: Default::default(),
            contents: Mutex::new(contents),
            tails: TailBudget::new(flaws),
            has_full_file: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            records_lengths: AtomicBool::new(false),
        })
    }

    /// Returns the budget for [`Log::buffer_appends`](crate::Log::buffer_appends).
    #[must_use]
    pub fn tails(&self) -> &Arc<TailBudget> {
        &self.tails
    }

    /// Pauses or resumes the WAL. A paused WAL accepts no frames.
    pub fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Release);
    }

    /// Records each file's length in its header from now on, which cluster version 17 allows.
    pub fn record_lengths(&self) {
        self.records_lengths.store(true, Ordering::Relaxed);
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
        let places = plans
            .iter()
            .map(|plan| RecordLocation::new(plan.partition, plan.mark, &copy_of(plan).1));
        let writer = &mut *self.writer.lock();
        if self.has_ended.load(Ordering::Acquire) || self.is_paused.load(Ordering::Acquire) {
            return Ok(false);
        }
        let mut head = writer.last.next(places.collect());
        self.contents.lock().is_writing = true;
        if !self.ensure_space(writer, head.frame_bytes())? {
            let mut contents = self.contents.lock();
            contents.is_writing = false;
            contents.counts.fallbacks += plans.len() as u64;
            return Ok(false);
        }

        head.epoch = writer.active.epoch;
        self.add_frame(&writer.active, &head, plans);
        let header = head.encode();
        let mut frame = Vec::with_capacity(plans.len() + 2);
        frame.push(IoSlice::new(&header));
        frame.extend(plans.iter().map(|plan| IoSlice::new(&copy_of(plan).1)));
        frame.push(IoSlice::new(&ZEROS[..head.padding_bytes()]));
        let mut written = writer.active.append(&frame);
        if written.is_ok() && self.records_lengths.load(Ordering::Relaxed) {
            written = writer.active.record_length();
        }
        written.inspect_err(|_| self.has_ended.store(true, Ordering::Release))?;
        self.contents.lock().is_writing = false;
        writer.last = head;
        plans.iter_mut().for_each(|plan| plan.leave_unsynced());
        Ok(true)
    }

    /// Records the frame that is about to be appended to `file`.
    fn add_frame(&self, file: &WalFile, head: &FrameHeader, plans: &[&mut FlushPlan]) {
        let _no_zeros = self.zeroing[file.number].lock();
        let contents = &mut *self.contents.lock();
        assert_eq!(
            contents.extents[file.number].valid_end(),
            (!file.is_empty()).then_some(file.end),
            "wal-reused-early: a frame must follow the last valid frame"
        );
        let range = file.end..file.end + head.frame_bytes() as u64;
        if !self.flaws.has(Flaw::WalValidFrameZeroed) {
            contents.extents[file.number].overwrite_until(range.end);
        }
        contents.extents[file.number].add_frame(range, contents.now);
        contents.quiet_ticks = 0;
        contents.counts.header_bytes += head.bytes() as u64;
        contents.counts.record_bytes += head.record_bytes() as u64;
        contents.counts.padding_bytes += head.padding_bytes() as u64;

        for plan in plans {
            let (segment, end) = (&copy_of(plan).0, plan.mark.place.position);
            let known = contents.segments[file.number]
                .entry(plan.partition)
                .or_default();
            match known.last_mut().filter(|it| Arc::ptr_eq(&it.0, segment)) {
                Some(_) if self.flaws.has(Flaw::WalEarlierSyncTrusted) => {}
                Some((_, last)) => *last = end,
                None => known.push((Arc::clone(segment), end)),
            }
        }
    }

    fn ensure_space(&self, writer: &mut Writer, bytes: usize) -> io::Result<bool> {
        if self.contents.lock().is_active_file_old() {
            self.switch(writer);
        }
        let fits = |file: &mut WalFile| {
            let filled = file.filled.max(file.end + bytes as u64);
            let fits = file.ensure_space(self.disk.as_ref(), bytes, self.file_bytes);
            if file.filled > filled {
                self.contents.lock().counts.zero_bytes += file.filled - filled;
            }
            fits
        };
        Ok(fits(&mut writer.active)? || (self.switch(writer) && fits(&mut writer.active)?))
    }

    pub(super) fn switch(&self, writer: &mut Writer) -> bool {
        let has_switched = self.contents.lock().switch(&mut writer.active);
        self.has_full_file.fetch_or(has_switched, Ordering::Release);
        has_switched
    }

    /// Advances the clock that the ages of frames and the deadlines refer to, and returns the
    /// counts since the previous call. Call this every second. Does not block.
    pub fn tick(&self, now: Duration) -> WalCounts {
        let mut contents = self.contents.lock();
        contents.tick(now);
        std::mem::take(&mut contents.counts)
    }

    /// Returns the size to which each file may grow.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Returns whether a file has become full since the last call. If so, the caller should
    /// [recycle](Wal::recycle) it.
    pub fn take_full(&self) -> bool {
        self.has_full_file.swap(false, Ordering::AcqRel)
    }

    /// Releases the segments of a deleted partition. Its records stay in the WAL until the next
    /// drain. This is safe because replay skips missing files and topic ids are never reused.
    pub fn forget_deleted(&self, partition: PartitionId) {
        let removed = self
            .contents
            .lock()
            .segments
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
        self.contents
            .lock()
            .segments
            .iter()
            .any(|segments| segments.contains_key(&partition))
    }

    /// Returns whether the WAL has no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.contents.lock().segments.iter().all(Segments::is_empty)
    }

    /// Releases segments that were removed from their logs, because an open file keeps its disk
    /// space. Blocks.
    pub fn forget_removed(&self) {
        let mut removed = Vec::new();
        for segments in self
            .contents
            .lock()
            .segments
            .iter_mut()
            .flat_map(Segments::values_mut)
        {
            removed.extend(segments.extract_if(.., |(segment, _)| segment.lock().is_unlinked));
        }
        // Drop the segments outside the lock, because closing a deleted file frees all its pages.
        drop(removed);
    }
}

fn copy_of(plan: &FlushPlan) -> &(Arc<Segment>, Vec<u8>) {
    plan.copy
        .as_ref()
        .expect("only small flushes go to the WAL")
}

//! Defines [`Log`], the log of one partition, with its fields, locks and state. The operations are
//! implemented in `append`, `flush`, `read::by_offset`, `read::by_index`, `read::lookup`,
//! `shrink` and `trim`.
//!
//! # Locks
//! A thread holds `writer` for the duration of any modification (append, reserve, roll, truncate,
//! purge, delete), including the file writes. `shared` guards the state that readers see. It is
//! held only briefly, and never during disk I/O. A segment's lock may be acquired while holding
//! `shared`, but not in the opposite order.

use std::collections::VecDeque;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_base::ids::{LogId, Offset, PartitionId, RaftIndex, Term};
use ottla_base::sync::{Mutex, MutexGuard, ReadGuard, RwLock, WriteGuard, order};
use ottla_protocol::batch::crc32c;

use crate::background::BackgroundJobs;
use crate::checkpoint::{Checkpoint, FlushedPoint};
use crate::cleaned::set::CleanedSet;
use crate::disk::Disk;
use crate::entry_cache::EntryCache;
use crate::epochs::EpochTable;
use crate::error::{CorruptRange, LogError};
use crate::journal::{Journal, JournalCallback};
use crate::name::SegmentName;
use crate::segment::Segment;
use crate::segment::tail::TailBudget;
use crate::unflushed::UnflushedBuffer;

/// The maximum number of sealed-segment indexes that a log keeps in memory.
const LOADED_INDEXES: usize = 4;

/// The topic configs that control when a segment is rolled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The maximum segment size (Kafka: `segment.bytes`). A batch that is larger gets its own
    /// segment.
    pub segment_bytes: u64,
    /// A batch starts a new segment if its timestamp is more than this many milliseconds after the
    /// segment's first batch (Kafka: `segment.ms`).
    pub segment_ms: i64,
    /// The maximum per-segment jitter that is subtracted from `segment_ms` (Kafka:
    /// `segment.jitter.ms`).
    pub segment_jitter_ms: i64,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: i64::MAX,
            segment_jitter_ms: 0,
        }
    }
}

impl LogConfig {
    /// Reduces the segment size by up to an eighth, so that evenly loaded partitions do not roll
    /// together. All replicas of a partition get the same size.
    #[must_use]
    pub fn staggered(mut self, id: PartitionId) -> Self {
        self.segment_bytes -= self.segment_bytes / 8 / 1024 * id.slot(1024) as u64;
        self
    }

    /// Returns the maximum time span of the batches in a segment: `segment_ms` minus the segment's
    /// jitter.
    pub(super) fn span_ms(&self, id: PartitionId, segment: SegmentName) -> i64 {
        if self.segment_jitter_ms == 0 {
            return self.segment_ms;
        }
        let (topic, partition) = (id.topic.0, id.partition.0.to_be_bytes());
        let part = crc32c(&[&topic, &partition, &segment.first_index.0.to_be_bytes()]);
        let jitter = (i128::from(self.segment_jitter_ms.min(self.segment_ms)) * i128::from(part))
            >> u32::BITS;
        self.segment_ms
            .saturating_sub(i64::try_from(jitter).unwrap_or(0))
    }
}

/// Describes how the previous process shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreviousShutdown {
    /// Whether the previous process closed this log with [`Log::close_cleanly`] and wrote nothing
    /// afterward.
    pub clean: bool,
}

/// A point-in-time view of a log's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogState {
    /// The last purged entry. Its bytes may still be on disk.
    pub purged: Option<LogId>,
    /// The last entry, or the last purged entry if the log has none after it.
    pub last: Option<LogId>,
    /// The base offset of the next entry.
    pub log_end_offset: Offset,
    /// The last entry known to be durable.
    pub flushed: Option<LogId>,
}

/// The end of the log after [`Log::append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogAppendInfo {
    /// The log's last entry.
    pub last: LogId,
    /// The base offset of the next entry.
    pub next_offset: Offset,
}

/// The bounds and size of a segment, as used by retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The Raft index of the first entry.
    pub first_index: RaftIndex,
    /// The Raft index after the last entry.
    pub next_index: RaftIndex,
    /// The base offset of the first entry.
    pub base_offset: Offset,
    /// The offset after the last entry.
    pub next_offset: Offset,
    /// The size of the segment's data in bytes.
    pub size_bytes: u64,
    /// Whether the segment is closed for appends.
    pub sealed: bool,
}

impl SegmentInfo {
    /// Estimates the size of an offset range in this segment, assuming that all records have the
    /// same size. Returns at least 1.
    pub(super) fn bytes_in(&self, offsets: std::ops::Range<Offset>) -> u64 {
        let (part, all) = (
            offsets.end.0 - offsets.start.0,
            self.next_offset.0 - self.base_offset.0,
        );
        u64::try_from(i128::from(self.size_bytes) * i128::from(part) / i128::from(all.max(1)))
            .unwrap_or(0)
            .max(1)
    }
}

/// Receives corruption reports from a log and arranges repairs. Its methods are called with no log
/// lock held, and must not block.
pub trait CorruptionHandler: Send + Sync {
    /// Called when a new corrupt range is found.
    fn found(&self, damage: &CorruptRange);
    /// Called when previously reported corruption is still present.
    fn remains(&self);
    /// Returns whether corruption will be repaired, in which case readers can wait for the repair.
    fn mends(&self) -> bool;
}

/// One partition's log.
pub struct Log {
    pub(super) id: PartitionId,
    pub(super) dir: String,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) journal: Arc<Journal>,
    pub(super) writer: Arc<Mutex<Writer, order::Writer>>,
    shared: RwLock<SharedLogState, order::Log>,
    /// Whether a write or sync has failed. If so, the log accepts no more writes.
    pub(super) failed: Arc<AtomicBool>,
    /// Deleted segments whose files could not be removed yet, oldest first.
    pub(super) to_remove: Arc<Mutex<Vec<Arc<Segment>>>>,
    pub(super) background: Arc<BackgroundJobs>,
    /// Whether the log is closed and no longer writes to its files or the journal. Set while
    /// holding `writer` and `shared`.
    has_ended: AtomicBool,
    /// Segments whose complete index is in memory, least recently loaded first.
    pub(super) loaded: Mutex<VecDeque<Arc<Segment>>, order::Loaded>,
    /// The handler that is notified of corruption and may start a repair.
    pub(super) damage_handler: OnceLock<Box<dyn CorruptionHandler>>,
    /// The period of the latest [`Log::expire_verifications`].
    pub(super) read_period: AtomicU64,
    pub(super) deleted_by_leader: AtomicI64,
}

pub(super) struct Writer {
    pub(super) config: LogConfig,
    /// The generation of the next segment.
    pub(crate) generation: u32,
    /// The latest generation whose first file has a durable directory entry. For a new log, the
    /// first flush syncs that directory entry.
    pub(super) last_durable_generation: u32,
}

pub(super) struct SharedLogState {
    /// The segments of the Raft log, oldest first. Each starts where the previous one ends.
    pub(super) segments: Vec<Arc<Segment>>,
    /// The cleaned segments, which serve all reads below the cleaned end offset.
    pub(super) cleaned: CleanedSet,
    /// Whether the last segment accepts appends. If not, the next entry starts a new segment.
    pub(super) has_active: bool,
    pub(super) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
    pub(super) next_offset: Offset,
    pub(super) flushed: Option<LogId>,
    /// The highest entry that has been reported to the log as committed.
    pub(super) committed: Option<LogId>,
    pub(crate) epochs: EpochTable,
    pub(super) recent: EntryCache,
    pub(super) unflushed: UnflushedBuffer,
    /// Set while small appends may stay in memory.
    pub(super) tails: Option<Arc<TailBudget>>,
    /// Segments that may have unsynced bytes, oldest first.
    pub(super) dirty: VecDeque<Arc<Segment>>,
    /// The number of segment files created. `files_created_synced` counts those whose directory
    /// entry is durable.
    pub(super) files_created: u64,
    pub(super) files_created_synced: u64,
    /// The number of truncations so far. A truncation invalidates any flush that is in progress.
    pub(super) truncations: u64,
    /// The latest durable position. `marked` is the latest one that was passed to the journal.
    pub(crate) durable: Option<FlushedPoint>,
    pub(super) marked: Option<FlushedPoint>,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log")
            .field("id", &self.id)
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

impl Log {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        journal: Arc<Journal>,
        id: PartitionId,
        writer: Writer,
        shared: SharedLogState,
    ) -> Self {
        Self {
            id,
            dir: crate::name::directory(id),
            disk,
            journal,
            writer: Arc::new(Mutex::new(writer)),
            shared: RwLock::new(shared),
            failed: Arc::default(),
            to_remove: Arc::default(),
            background: Arc::default(),
            has_ended: AtomicBool::new(false),
            loaded: Mutex::default(),
            damage_handler: OnceLock::new(),
            read_period: AtomicU64::new(0),
            deleted_by_leader: AtomicI64::new(0),
        }
    }

    /// Returns the partition that this log belongs to.
    #[must_use]
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// Returns the disk that stores the log. Blocking log methods should run inside its
    /// [`Disk::offload`].
    #[must_use]
    pub fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.disk)
    }

    /// Returns a point-in-time view of the log's state.
    #[must_use]
    pub fn state(&self) -> LogState {
        let shared = self.shared();
        LogState {
            purged: shared.purged,
            last: shared.last,
            log_end_offset: shared.next_offset,
            flushed: shared.flushed,
        }
    }

    /// Applies a new config, starting with the next entry.
    pub fn reconfigure(&self, config: LogConfig) {
        self.writer().config = config;
        if let Some(active) = self.active() {
            active.lock().limit = config.segment_bytes;
        }
    }

    /// Stores a checkpoint in the journal and calls `done` after the sync. The checkpoint's last
    /// entry must already be durable in this log.
    ///
    /// # Errors
    /// [`LogError::NotFlushed`] if the entry is not durable yet, or [`LogError::Closed`]. In both
    /// cases `done` is not called.
    pub fn put_checkpoint(
        &self,
        checkpoint: Checkpoint,
        done: JournalCallback,
    ) -> Result<(), LogError> {
        let flushed = self.shared().flushed;
        if self.is_closed() {
            return Err(LogError::Closed);
        }
        if flushed.is_none_or(|flushed| flushed.index < checkpoint.id.index) {
            return Err(LogError::NotFlushed {
                id: checkpoint.id,
                flushed,
            });
        }

        if !checkpoint.roll {
            self.journal.put_checkpoint(self.id, checkpoint, done);
            return Ok(());
        }

        let mut bytes = 0;
        let sizes = self.segments().into_iter().map(|segment| {
            bytes += segment.size_bytes;
            (segment.next_index, bytes)
        });
        self.journal
            .put_roll(self.id, checkpoint, sizes.collect(), done);
        Ok(())
    }

    /// Records that entries up to `id` are committed. The journal's next frame persists this,
    /// capped at the last flushed entry.
    pub fn save_committed(&self, id: LogId) {
        let mut shared = self.shared_mut();
        shared.committed = shared.committed.max(Some(id));
        self.put_committed(&shared);
    }

    /// Returns the last entry that this process or the journal knows to be committed.
    #[must_use]
    pub fn committed(&self) -> Option<LogId> {
        let remembered = self.journal.committed(self.id);
        let (told, purged) = {
            let shared = self.shared();
            (shared.committed, shared.purged)
        };
        [told, remembered, purged]
            .into_iter()
            .flatten()
            .max_by_key(|id| id.index)
    }

    /// Returns whether this log contains the given committed entry, or has already purged past it.
    #[must_use]
    pub fn holds(&self, committed: LogId) -> bool {
        let is_purged = self
            .state()
            .purged
            .is_some_and(|purged| purged.index > committed.index);
        is_purged || self.id_at(committed.index) == Some(committed)
    }

    pub(super) fn put_committed(&self, shared: &SharedLogState) {
        let (Some(committed), Some(flushed)) = (shared.committed, shared.flushed) else {
            return;
        };
        if self.is_closed() {
            return;
        }
        let id = if committed.index <= flushed.index {
            committed
        } else {
            flushed
        };
        self.journal.put_committed(self.id, id);
    }

    pub(super) fn check_not_failed(&self) -> Result<(), LogError> {
        if self.failed.load(Ordering::Acquire) {
            Err(LogError::Failed)
        } else {
            Ok(())
        }
    }

    pub(super) fn writer(&self) -> MutexGuard<'_, Writer, order::Writer> {
        self.writer.lock()
    }

    /// Acquires the writer lock, or returns `None` if another thread holds it.
    pub(super) fn writer_if_free(&self) -> Option<MutexGuard<'_, Writer, order::Writer>> {
        self.writer.try_lock()
    }

    /// Closes the log. After this returns, no thread writes to or removes the log's files, so a
    /// reopened log or another replica can use them. Blocks.
    pub fn close(&self) {
        let _writer = self.writer();
        self.background.end();
        // The WAL learns of a failure when it syncs the segment.
        drop(self.write_tail());
        self.mark_closed();
    }

    /// Like [`Log::close`], but does not block. Returns `false` without closing the log if another
    /// thread is using its files, or if entries have yet to be written.
    pub fn try_close(&self) -> bool {
        let Some(_writer) = self.writer_if_free() else {
            return false;
        };
        let has_ended = !self.has_tail() && self.background.try_end();
        if has_ended {
            self.mark_closed();
        }
        has_ended
    }

    /// Marks the log as closed. The caller must hold `writer`. Flushed marks and committed indexes
    /// are passed to the journal under `shared`, so acquiring that lock ensures that none is in
    /// flight on return.
    pub(super) fn mark_closed(&self) {
        let _shared = self.shared_mut();
        self.has_ended.store(true, Ordering::Release);
    }

    /// Returns whether the log is closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Returns an error if the log is closed or has failed. The caller must hold `writer`.
    pub(super) fn check_writable(&self, _writer: &Writer) -> Result<(), LogError> {
        if self.is_closed() {
            Err(LogError::Closed)
        } else {
            self.check_not_failed()
        }
    }

    pub(super) fn shared(&self) -> ReadGuard<'_, SharedLogState, order::Log> {
        self.shared.read()
    }

    pub(super) fn shared_mut(&self) -> WriteGuard<'_, SharedLogState, order::Log> {
        self.shared.write()
    }

    pub(super) fn active(&self) -> Option<Arc<Segment>> {
        let shared = self.shared();
        shared
            .segments
            .last()
            .filter(|_| shared.has_active)
            .cloned()
    }

    /// Returns whether appended entries have yet to be written to their file.
    #[must_use]
    pub fn has_tail(&self) -> bool {
        let shared = self.shared();
        shared.segments.last().is_some_and(|it| it.file.has_tail())
    }

    /// Writes the entries that are only in memory. Only the active segment can have any, provided
    /// that this is called before it is sealed. The caller must hold `writer`.
    pub(super) fn write_tail(&self) -> Result<(), LogError> {
        let written = self.active().map_or(Ok(()), |it| it.file.write_tail());
        written.map_err(|error| self.stop(error))
    }

    /// Loads a segment's complete index and returns newly found corrupt ranges. If too many indexes
    /// are in memory, evicts the least recently loaded one. Blocks.
    pub(super) fn load_index(
        &self,
        segment: &Arc<Segment>,
    ) -> Result<Vec<CorruptRange>, std::io::Error> {
        let found = segment.load_index(self.disk.as_ref())?;
        self.report_corruption(&found);

        let mut loaded = self.loaded.lock();
        loaded.retain(|it| !Arc::ptr_eq(it, segment));
        loaded.extend((!segment.is_removed()).then(|| Arc::clone(segment)));
        while loaded.len() > LOADED_INDEXES {
            let dropped = loaded.pop_front().expect("the queue is not empty");
            let mut state = dropped.lock();
            if state.sealed {
                state.drop_index();
            }
        }
        Ok(found)
    }

    /// Drops references to segments that were removed from the log. A file's disk space is not
    /// freed while it is open or mapped.
    pub(super) fn unload(&self, gone: &[Arc<Segment>]) {
        gone.iter()
            .for_each(|segment| segment.lock().removed = true);
        self.loaded.lock().retain(|loaded| !loaded.is_removed());
    }

    /// Writes a sealed segment's index file in the background.
    pub(super) fn write_index_later(&self, segment: &Arc<Segment>) {
        let (disk, segment) = (Arc::clone(&self.disk), Arc::clone(segment));
        // Errors are ignored, because the index file is only a cache.
        self.background
            .schedule(&self.disk, move || drop(segment.write_index(disk.as_ref())));
    }
}

impl SharedLogState {
    /// Returns the state of a log that has never had an entry.
    pub(super) fn empty() -> Self {
        Self {
            segments: Vec::new(),
            cleaned: CleanedSet::default(),
            has_active: false,
            purged: None,
            last: None,
            next_offset: Offset(0),
            flushed: None,
            committed: None,
            epochs: EpochTable::default(),
            recent: EntryCache::default(),
            unflushed: UnflushedBuffer::default(),
            tails: None,
            dirty: VecDeque::new(),
            files_created: 0,
            files_created_synced: 0,
            truncations: 0,
            durable: None,
            marked: None,
        }
    }

    /// Adds a new segment and makes it the active segment.
    pub(super) fn activate(&mut self, segment: &Arc<Segment>) {
        self.segments.push(Arc::clone(segment));
        self.has_active = true;
        self.files_created += 1;
        self.unflushed.clear();
    }

    /// Returns the index of the next entry, or `None` if the log has never had an entry.
    pub(super) fn next_index(&self) -> Option<RaftIndex> {
        self.last.map(|last| last.index.next())
    }

    pub(super) fn last_term(&self) -> Term {
        self.last.map_or(Term(0), |last| last.term)
    }

    /// Returns the segment that contains the entry at `index`.
    pub(super) fn segment_of_index(&self, index: RaftIndex) -> Option<&Arc<Segment>> {
        let after = self
            .segments
            .partition_point(|segment| segment.name.first_index <= index);
        self.segments.get(after.checked_sub(1)?)
    }

    /// Returns the segment that contains `offset` and all later segments. Cleaned segments come
    /// first, up to the cleaned end offset. They are followed by the Raft log segments, the first
    /// of which may start below the cleaned end offset.
    pub(super) fn readable_from(&self, offset: Offset) -> impl Iterator<Item = &Arc<Segment>> {
        let (cleaned, end) = (&self.cleaned.segments, self.cleaned.state.end);
        let holding = |segments: &[Arc<Segment>], offset: Offset, end: Offset| match offset < end {
            true => segments
                .partition_point(|segment| segment.name.first_offset <= offset)
                .saturating_sub(1),
            false => segments.len(),
        };
        let dirty = &self.segments[holding(&self.segments, offset.max(end), self.next_offset)..];
        cleaned[holding(cleaned, offset, end)..].iter().chain(dirty)
    }

    /// Returns the first readable offset.
    pub(super) fn first_offset(&self) -> Offset {
        let dirty = self
            .segments
            .first()
            .map_or(self.next_offset, |segment| segment.name.first_offset);
        self.cleaned
            .segments
            .first()
            .map_or(dirty.max(self.cleaned.state.end), |segment| {
                segment.name.first_offset
            })
    }

    /// Returns the first readable Raft index.
    pub(super) fn first_index(&self) -> RaftIndex {
        let kept = self.segments.first().map_or_else(
            || self.next_index().unwrap_or(RaftIndex(0)),
            |segment| segment.name.first_index,
        );
        self.purged
            .map_or(kept, |purged| kept.max(purged.index.next()))
    }

    /// Returns the id of the entry before `index`, or the last purged id if that entry is purged.
    /// Returns `None` if the entry's term is unknown.
    pub(super) fn id_before(&self, index: RaftIndex) -> Option<LogId> {
        let before = RaftIndex(index.0.checked_sub(1)?);
        if self.purged.is_some_and(|purged| purged.index >= before) {
            return self.purged;
        }
        self.epochs.term_at(before).map(|term| LogId {
            term,
            index: before,
        })
    }

    /// Returns the name for a new segment that starts with the next entry.
    pub(super) fn next_name(&self, first: RaftIndex, generation: u32) -> SegmentName {
        SegmentName {
            first_index: first,
            first_offset: self.next_offset,
            generation,
        }
    }
}

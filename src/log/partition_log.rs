//! [`Log`], one partition's log: its fields, locks and state. Its operations are in `append`,
//! `flush`, `read::by_offset`, `read::by_index`, `read::lookup`
//! and `trim`.
//!
//! # Locks
//! A thread holds `writer` while it changes the log (append, reserve, roll, truncate, purge, delete), also while it
//! writes to the file. `shared` is what readers see; a thread holds it for moments only, never while it accesses the
//! disk. A segment's own lock may be taken under `shared`, never the other way round.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crate::ids::{LogId, Offset, PartitionId, RaftIndex, Term};
use crate::log::background::BackgroundJobs;
use crate::log::checkpoint::{Checkpoint, FlushedPoint};
use crate::log::cleaned::set::CleanedSet;
use crate::log::disk::Disk;
use crate::log::entry_cache::EntryCache;
use crate::log::epochs::EpochTable;
use crate::log::error::{Damage, LogError};
use crate::log::journal::{Done, Journal};
use crate::log::name::SegmentName;
use crate::log::segment::Segment;
use crate::log::unflushed::Unflushed;
use crate::protocol::batch::crc32c;
use crate::sync::{Mutex, MutexGuard, ReadGuard, RwLock, WriteGuard, order};

/// How many indexes of sealed segments a log keeps in memory.
const LOADED_INDEXES: usize = 4;

/// The topic configs that say when a segment is rolled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// A segment is rolled before it exceeds this (Kafka: `segment.bytes`). A larger batch gets a segment to itself.
    pub segment_bytes: u64,
    /// A batch that is more than so many ms later than the segment's first begins a new one (Kafka: `segment.ms`).
    pub segment_ms: i64,
    /// Up to this much is subtracted from `segment_ms`, varying by segment (Kafka: `segment.jitter.ms`).
    pub segment_jitter_ms: i64,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { segment_bytes: 1 << 30, segment_ms: i64::MAX, segment_jitter_ms: 0 }
    }
}

impl LogConfig {
    /// How much time the batches of a segment may span: `segment_ms` less its jitter.
    pub(super) fn span_ms(&self, id: PartitionId, segment: SegmentName) -> i64 {
        let (topic, partition) = (id.topic.0, id.partition.0.to_be_bytes());
        let part = crc32c(&[&topic, &partition, &segment.first_index.0.to_be_bytes()]);
        let jitter = (i128::from(self.segment_jitter_ms.min(self.segment_ms)) * i128::from(part)) >> u32::BITS;
        self.segment_ms.saturating_sub(i64::try_from(jitter).unwrap_or(0))
    }
}

/// How the process before this one ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenAfter {
    /// Whether it closed this log with [`Log::close_cleanly`] and wrote nothing afterwards.
    pub clean: bool,
}

/// A log's state at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogState {
    /// The Raft cut: the last purged entry. Its bytes may still be on disk.
    pub purged: Option<LogId>,
    /// The last entry, or the Raft cut if no entry follows it.
    pub last: Option<LogId>,
    /// The base offset of the next entry.
    pub log_end_offset: Offset,
    /// The last entry known to be durable.
    pub flushed: Option<LogId>,
}

/// Where the log ends after [`Log::append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The log's last entry.
    pub last: LogId,
    /// The base offset of the next entry.
    pub next_offset: Offset,
}

/// One segment, as retention sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The index of its first entry.
    pub first_index: RaftIndex,
    /// The index after its last entry.
    pub next_index: RaftIndex,
    /// The base offset of its first entry.
    pub base_offset: Offset,
    /// The offset after its last entry.
    pub next_offset: Offset,
    /// Its data, in bytes.
    pub size_bytes: u64,
    /// Whether nothing is appended to it any more.
    pub sealed: bool,
}

impl SegmentInfo {
    /// About how many bytes some of its offsets take, if all records are of one size; at least 1.
    pub(super) fn bytes_in(&self, offsets: std::ops::Range<Offset>) -> u64 {
        let (part, all) = (offsets.end.0 - offsets.start.0, self.next_offset.0 - self.base_offset.0);
        u64::try_from(i128::from(self.size_bytes) * i128::from(part) / i128::from(all.max(1))).unwrap_or(0).max(1)
    }
}

/// Has a log's damage mended. Called without any of the log's locks held; must not block.
pub trait DamageHandler: Send + Sync {
    /// Called with damage that was not known before.
    fn found(&self, damage: &Damage);
    /// Called when damage that was reported before is still there.
    fn remains(&self);
    /// Whether damage gets mended, so that it is worth waiting for.
    fn mends(&self) -> bool;
}

/// One partition's log.
pub struct Log {
    pub(super) id: PartitionId,
    pub(super) dir: String,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) journal: Arc<Journal>,
    writer: Mutex<Writer, order::Writer>,
    shared: RwLock<Shared, order::Log>,
    /// Whether a write or sync has failed. Nothing is written then.
    pub(super) failed: Arc<AtomicBool>,
    /// Deleted segments whose files could not be removed yet, oldest first.
    pub(super) to_remove: Arc<Mutex<Vec<Arc<Segment>>>>,
    pub(super) background: Arc<BackgroundJobs>,
    /// Whether the log has ended: it writes no more to its files or to the journal. Set under `writer` and `shared`.
    has_ended: AtomicBool,
    /// Segments whose whole index was loaded, least recently loaded first.
    loaded: Mutex<VecDeque<Arc<Segment>>, order::Loaded>,
    /// Is told of damage, and may have it mended.
    pub(super) damage_handler: OnceLock<Box<dyn DamageHandler>>,
}

pub(super) struct Writer {
    pub(super) config: LogConfig,
    /// The generation of the next segment.
    pub(in crate::log) generation: u32,
    /// The last generation whose first file has a durable name. A new log's first file gets that with the first flush.
    pub(super) last_durable_generation: u32,
}

pub(super) struct Shared {
    /// Oldest first; each begins where the one before it ends.
    pub(super) segments: Vec<Arc<Segment>>,
    /// Readers get the offsets below the cleaned end from these.
    pub(super) cleaned: CleanedSet,
    /// Whether the last segment takes appends. If not, the next entry begins a new segment.
    pub(super) has_active: bool,
    pub(super) purged: Option<LogId>,
    pub(in crate::log) last: Option<LogId>,
    pub(super) next_offset: Offset,
    pub(super) flushed: Option<LogId>,
    /// The highest committed entry that the log was told of.
    pub(super) committed: Option<LogId>,
    pub(in crate::log) epochs: EpochTable,
    pub(super) recent: EntryCache,
    pub(super) unflushed: Unflushed,
    /// Segments that may have unsynced bytes, oldest first.
    pub(super) dirty: VecDeque<Arc<Segment>>,
    /// How many files were created, and how many of them have durable names.
    pub(super) files_created: u64,
    pub(super) files_created_synced: u64,
    /// How often the log was truncated, which voids a flush that is under way.
    pub(super) truncations: u64,
    /// The newest durable point, and the newest one that the journal was given.
    pub(in crate::log) durable: Option<FlushedPoint>,
    pub(super) marked: Option<FlushedPoint>,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log").field("id", &self.id).field("state", &self.state()).finish_non_exhaustive()
    }
}

impl Log {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        journal: Arc<Journal>,
        id: PartitionId,
        writer: Writer,
        shared: Shared,
    ) -> Self {
        Self {
            id,
            dir: crate::log::name::directory(id),
            disk,
            journal,
            writer: Mutex::new(writer),
            shared: RwLock::new(shared),
            failed: Arc::default(),
            to_remove: Arc::default(),
            background: Arc::default(),
            has_ended: AtomicBool::new(false),
            loaded: Mutex::default(),
            damage_handler: OnceLock::new(),
        }
    }

    /// The partition whose log this is.
    #[must_use]
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// The disk that holds the log. Calls of the log that block belong in its [`Disk::offload`].
    #[must_use]
    pub fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.disk)
    }

    /// The log's state at one moment.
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

    /// Gives back the memory that only a log in use needs.
    pub fn shrink(&self) {
        self.shared_mut().recent.shrink();
    }

    /// Applies new settings, from the next entry on.
    pub fn reconfigure(&self, config: LogConfig) {
        self.writer().config = config;
        if let Some(active) = self.active() {
            active.lock().limit = config.segment_bytes;
        }
    }

    /// Stores a checkpoint in the journal, and calls `done` after the sync. Its entry must be durable here.
    ///
    /// # Errors
    /// [`LogError::NotFlushed`] if the entry is not durable yet; [`LogError::Closed`]. `done` is not called then.
    pub fn put_checkpoint(&self, checkpoint: Checkpoint, done: Done) -> Result<(), LogError> {
        let flushed = self.shared().flushed;
        if self.is_closed() {
            return Err(LogError::Closed);
        }
        if flushed.is_none_or(|flushed| flushed.index < checkpoint.id.index) {
            return Err(LogError::NotFlushed { id: checkpoint.id, flushed });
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
        self.journal.put_roll(self.id, checkpoint, sizes.collect(), done);
        Ok(())
    }

    /// Notes that entries up to `id` are committed. The journal's next frame says so, as far as they are flushed.
    pub fn save_committed(&self, id: LogId) {
        let mut shared = self.shared_mut();
        shared.committed = shared.committed.max(Some(id));
        self.put_committed(&shared);
    }

    /// The last entry that this process or the journal knows to be committed.
    #[must_use]
    pub fn committed(&self) -> Option<LogId> {
        let remembered = self.journal.group(self.id).committed;
        let (told, purged) = {
            let shared = self.shared();
            (shared.committed, shared.purged)
        };
        [told, remembered, purged].into_iter().flatten().max_by_key(|id| id.index)
    }

    /// Whether this log has the committed entry, or had it before it was purged.
    #[must_use]
    pub fn holds(&self, committed: LogId) -> bool {
        let is_purged = self.state().purged.is_some_and(|purged| purged.index > committed.index);
        is_purged || self.id_at(committed.index) == Some(committed)
    }

    pub(super) fn put_committed(&self, shared: &Shared) {
        let (Some(committed), Some(flushed)) = (shared.committed, shared.flushed) else { return };
        if self.is_closed() {
            return;
        }
        let id = if committed.index <= flushed.index { committed } else { flushed };
        self.journal.put_committed(self.id, id);
    }

    pub(super) fn check_not_failed(&self) -> Result<(), LogError> {
        if self.failed.load(Ordering::Acquire) { Err(LogError::Failed) } else { Ok(()) }
    }

    pub(super) fn writer(&self) -> MutexGuard<'_, Writer, order::Writer> {
        self.writer.lock()
    }

    /// The writer's lock, unless another thread has it.
    pub(super) fn writer_if_free(&self) -> Option<MutexGuard<'_, Writer, order::Writer>> {
        self.writer.try_lock()
    }

    /// Ends the log's use. On return no thread will write to its files or remove any: they are free for a log that is
    /// opened anew, or for another replica. Blocks.
    pub fn close(&self) {
        let _writer = self.writer();
        self.background.end();
        self.mark_closed();
    }

    /// Does what [`Log::close`] does if no thread is using the files, and returns whether it did. Does not block.
    pub fn try_close(&self) -> bool {
        let Some(_writer) = self.writer_if_free() else { return false };
        let has_ended = self.background.end_at_once();
        if has_ended {
            self.mark_closed();
        }
        has_ended
    }

    /// Marks the log as ended. The caller holds `writer`. Flushed marks and committed indexes go to the journal under
    /// `shared`, so none is under way on return.
    pub(super) fn mark_closed(&self) {
        let _shared = self.shared_mut();
        self.has_ended.store(true, Ordering::Release);
    }

    /// Whether the log's use has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Returns an error if the log has ended or failed. The caller holds `writer`.
    pub(super) fn check_writable(&self, _writer: &Writer) -> Result<(), LogError> {
        if self.is_closed() { Err(LogError::Closed) } else { self.check_not_failed() }
    }

    pub(super) fn shared(&self) -> ReadGuard<'_, Shared, order::Log> {
        self.shared.read()
    }

    pub(super) fn shared_mut(&self) -> WriteGuard<'_, Shared, order::Log> {
        self.shared.write()
    }

    pub(super) fn active(&self) -> Option<Arc<Segment>> {
        let shared = self.shared();
        shared.segments.last().filter(|_| shared.has_active).cloned()
    }

    /// Loads a segment's whole index, and returns new damage. Blocks. Of too many indexes, drops the one loaded first.
    pub(super) fn load_index(&self, segment: &Arc<Segment>) -> Result<Vec<Damage>, std::io::Error> {
        let found = segment.load_index(self.disk.as_ref())?;
        self.report_damage(&found);
        let mut loaded = self.loaded.lock();
        loaded.retain(|it| !Arc::ptr_eq(it, segment));
        loaded.extend((!segment.is_removed()).then(|| Arc::clone(segment)));
        while loaded.len() > LOADED_INDEXES {
            let dropped = loaded.pop_front().expect("it was just counted");
            let mut state = dropped.lock();
            if state.sealed {
                state.drop_index();
            }
        }
        Ok(found)
    }

    /// Lets go of segments that have left the log: while a file is open or mapped, its space is not free.
    pub(super) fn unload(&self, gone: &[Arc<Segment>]) {
        gone.iter().for_each(|segment| segment.lock().removed = true);
        self.loaded.lock().retain(|loaded| !loaded.is_removed());
    }

    /// Writes a sealed segment's index file in the background.
    pub(super) fn write_index_later(&self, segment: &Arc<Segment>) {
        let (disk, segment) = (Arc::clone(&self.disk), Arc::clone(segment));
        // An error does no harm: the file is a cache.
        self.background.later(&self.disk, move || drop(segment.write_index(disk.as_ref())));
    }
}

impl Shared {
    /// The state of a log that never had an entry.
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
            unflushed: Unflushed::default(),
            dirty: VecDeque::new(),
            files_created: 0,
            files_created_synced: 0,
            truncations: 0,
            durable: None,
            marked: None,
        }
    }

    /// Makes a new segment the one that takes appends.
    pub(super) fn activate(&mut self, segment: &Arc<Segment>) {
        self.segments.push(Arc::clone(segment));
        self.has_active = true;
        self.files_created += 1;
        self.unflushed.clear();
    }

    /// The next entry's index; `None` if the log never had an entry.
    pub(super) fn next_index(&self) -> Option<RaftIndex> {
        self.last.map(|last| last.index.next())
    }

    pub(super) fn last_term(&self) -> Term {
        self.last.map_or(Term(0), |last| last.term)
    }

    /// The segment that holds the entry with this index.
    pub(super) fn segment_of_index(&self, index: RaftIndex) -> Option<&Arc<Segment>> {
        let after = self.segments.partition_point(|segment| segment.name.first_index <= index);
        self.segments.get(after.checked_sub(1)?)
    }

    /// The segments that hold this offset and those behind it: cleaned ones up to the cleaned end, then Raft's, the
    /// first of which may begin earlier.
    pub(super) fn readable_from(&self, offset: Offset) -> impl Iterator<Item = &Arc<Segment>> {
        let (cleaned, end) = (&self.cleaned.segments, self.cleaned.state.end);
        let holding = |segments: &[Arc<Segment>], offset: Offset, end: Offset| match offset < end {
            true => segments.partition_point(|segment| segment.name.first_offset <= offset).saturating_sub(1),
            false => segments.len(),
        };
        let dirty = &self.segments[holding(&self.segments, offset.max(end), self.next_offset)..];
        cleaned[holding(cleaned, offset, end)..].iter().chain(dirty)
    }

    /// The first offset that can be read.
    pub(super) fn first_offset(&self) -> Offset {
        let dirty = self.segments.first().map_or(self.next_offset, |segment| segment.name.first_offset);
        self.cleaned.segments.first().map_or(dirty.max(self.cleaned.state.end), |segment| segment.name.first_offset)
    }

    /// The first index that can be read.
    pub(super) fn first_index(&self) -> RaftIndex {
        let kept = self
            .segments
            .first()
            .map_or_else(|| self.next_index().unwrap_or(RaftIndex(0)), |segment| segment.name.first_index);
        self.purged.map_or(kept, |purged| kept.max(purged.index.next()))
    }

    /// The id of the entry before `index`, or the Raft cut if it is purged; `None` if its term is not known.
    pub(super) fn id_before(&self, index: RaftIndex) -> Option<LogId> {
        let before = RaftIndex(index.0.checked_sub(1)?);
        if self.purged.is_some_and(|purged| purged.index >= before) {
            return self.purged;
        }
        self.epochs.term_at(before).map(|term| LogId { term, index: before })
    }

    /// The name of a segment that begins with the next entry.
    pub(super) fn next_name(&self, first: RaftIndex, generation: u32) -> SegmentName {
        SegmentName { first_index: first, first_offset: self.next_offset, generation }
    }
}

//! One compaction pass. The pass first builds a map of the keys after the cleaned end offset, until
//! the map reaches its memory limit. It then rewrites the log from the start up to that point,
//! dropping the records that the mapped records supersede.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{Offset, ProducerId};
use ottla_protocol::batch::BatchHeader;

use super::error::CleanError;
use super::filter::{CompactionFilter, DecompressedBatch};
use super::key_map::{KEY_BYTES, KeyMap};
use super::set::CleanedState;
use super::swap::SegmentSwap;
use super::writer::SegmentWriter;
use crate::entry::is_served;
use crate::error::LogError;
use crate::partition_log::Log;

/// The approximate maximum number of cleaned segments per log. Segments grow beyond `segment.bytes`
/// to stay within this limit, because every swap writes the full segment list.
const CLEANED_SEGMENTS_MAX: u64 = 256;
/// The size of the offset range for which aborted transactions are looked up at once.
const ABORT_LOOKUP_OFFSETS: i64 = if cfg!(test) { 7 } else { 1 << 16 };

/// The target of a compaction, as decided by the partition leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionTarget {
    /// Below this offset, only the latest committed record of each key is kept. The offset is
    /// always a batch boundary.
    pub upto: Offset,
    /// The tombstone horizon. Below this offset, tombstones are also removed, as are the markers of
    /// transactions that have no records left. It is at most `upto`.
    pub horizon: Offset,
    /// Every transaction with records below `upto` has its marker below this offset.
    pub high_watermark: Offset,
}

impl CompactionTarget {
    /// Returns whether a log in the state `cleaned` has already reached this compaction target.
    #[must_use]
    pub fn is_done(&self, cleaned: CleanedState) -> bool {
        cleaned.end >= self.upto && cleaned.horizon >= self.horizon
    }
}

/// Replica-local compaction settings. They do not affect which records are kept.
#[derive(Clone, Copy, Debug)]
pub struct CleanOptions {
    /// The memory limit of the key map. It is exceeded only if the keys of a single batch do not
    /// fit.
    pub memory_bytes: usize,
    /// The number of bytes to read per step. Must be at least 1.
    pub step_bytes: u64,
    /// The size up to which segments are merged.
    pub segment_bytes: u64,
    /// Segments whose timestamps are further apart than this are not merged, because retention
    /// deletes whole segments.
    pub span_ms: Option<i64>,
    /// The random secret for hashing record keys.
    pub secret: [u8; 16],
    /// The bug planted by a test, if any.
    pub flaws: Flaws,
}

/// The result of one step of a compaction pass.
#[derive(Default)]
pub struct CleanerStep {
    /// The number of bytes read.
    pub read_bytes: u64,
    /// The number of bytes written.
    pub written_bytes: u64,
    /// A swap that the caller must pass to [`Log::swap`] and wait for before the next step.
    pub swap: Option<SegmentSwap>,
    /// Whether the pass ends with this step's swap. Another pass may be needed to reach the
    /// compaction target.
    pub is_last: bool,
}

/// An in-progress compaction pass. See the module documentation.
pub struct CleanerPass {
    log: Arc<Log>,
    options: CleanOptions,
    /// The state of the cleaned segments when the pass started. Its swap count also includes this
    /// pass's own swaps.
    before: CleanedState,
    horizon: Offset,
    log_start: Offset,
    /// The offsets that remain to be processed in the current phase (mapping or rewriting).
    left: Range<Offset>,
    /// Set during the mapping phase to the number of bytes, keyed records and keyless records read
    /// so far.
    mapping: Option<(u64, u64, u64)>,
    filter: CompactionFilter,
    aborts: AbortedTransactionFilter,
    out: Option<SegmentWriter>,
}

impl CleanerPass {
    /// Starts the next pass towards a compaction target. The target must be committed, flushed on
    /// this replica, and not yet [reached](CompactionTarget::is_done).
    ///
    /// # Errors
    /// Returns [`LogError::Damaged`] if the range that the pass would read has known corruption.
    pub fn begin(
        log: &Arc<Log>,
        cleaning: CompactionTarget,
        mut options: CleanOptions,
    ) -> Result<Self, CleanError> {
        let before = log.cleaned();
        let left = before.end..cleaning.upto.max(before.end);
        let dirty = log
            .damage()
            .into_iter()
            .filter(|it| it.offsets.start < left.end && it.offsets.end > left.start);
        if let Some(damage) = log.cleaned_damage().into_iter().chain(dirty).next() {
            return Err(LogError::Damaged(Box::new(damage)).into());
        }
        if left.end > before.end.max(log.state().log_end_offset) {
            // A snapshot is being installed, and it reaches the state machine before it reaches the
            // log.
            return Err(CleanError::Superseded);
        }

        options.segment_bytes = options
            .segment_bytes
            .max(log.size_bytes() / CLEANED_SEGMENTS_MAX);
        let keys = usize::try_from(left.end.0 - left.start.0)
            .unwrap_or(usize::MAX)
            .min(options.memory_bytes / KEY_BYTES);
        let horizon = cleaning.horizon.max(before.horizon);
        let filter =
            CompactionFilter::new(KeyMap::new(keys, &options.secret), horizon, options.flaws);
        let dirty = if options.flaws.has(Flaw::CleanerKeepsAborted) {
            Range::default()
        } else {
            left.clone()
        };
        let aborts = AbortedTransactionFilter {
            dirty,
            high_watermark: cleaning.high_watermark,
            ..AbortedTransactionFilter::default()
        };
        Ok(Self {
            log: Arc::clone(log),
            options,
            before,
            horizon,
            log_start: Offset(0),
            left,
            mapping: Some((0, 0, 0)),
            filter,
            aborts,
            out: None,
        })
    }

    /// Makes the pass drop batches below `log_start`, which must be a committed log start offset.
    #[must_use]
    pub fn starting_at(self, log_start: Offset) -> Self {
        Self { log_start, ..self }
    }

    /// Runs the next step of the pass. This call blocks.
    ///
    /// # Errors
    /// Fails if the log is closed or corrupt, its segments were replaced concurrently, or the disk
    /// is full or has failed. Any error aborts the pass.
    pub fn step(&mut self) -> Result<CleanerStep, CleanError> {
        let swaps = self.before.swaps;
        let step = if self.mapping.is_some() {
            self.build_key_map()
        } else {
            self.rewrite()
        };
        match step {
            _ if self.log.is_closed() => Err(LogError::Closed.into()),
            _ if self.log.cleaned().swaps != swaps => Err(CleanError::Superseded),
            Err(CleanError::Log(LogError::Damaged(damage)))
                if self.options.flaws.has(Flaw::CleanerSkipsDamage) =>
            {
                self.left.start = damage.offsets.end.min(self.left.end);
                Ok(CleanerStep::default())
            }
            step => step,
        }
    }

    fn build_key_map(&mut self) -> Result<CleanerStep, CleanError> {
        let Self {
            log,
            options,
            filter: CompactionFilter { newest, .. },
            aborts,
            ..
        } = self;
        let ((mut bytes, mut keyed, mut others), mut is_full) =
            (self.mapping.unwrap_or_default(), false);
        let scanned = log.scan(self.left.clone(), options.step_bytes, |header, batch| {
            if header.is_control() || !aborts.is_committed_or_marker(log, header)? {
                return Ok(true);
            }
            let Some(unpacked) = DecompressedBatch::new(header, batch) else {
                return Ok(true);
            };
            let count = usize::try_from(header.record_count).unwrap_or(0);
            if !newest.has_capacity(count) {
                is_full = newest.keys() > 0;
                if is_full {
                    return Ok(false);
                }
                *newest = KeyMap::new(count, &options.secret);
            }
            for (offset, record) in unpacked.records() {
                *(if record.key.is_some() {
                    &mut keyed
                } else {
                    &mut others
                }) += 1;
                record
                    .key
                    .into_iter()
                    .for_each(|key| newest.put(key, offset));
            }
            bytes += batch.len() as u64;
            Ok(true)
        })?;

        (self.left.start, self.mapping) = (scanned.next, Some((bytes, keyed, others)));
        if is_full || self.left.is_empty() {
            let staying = self.filter.newest.keys() as u64 + others;
            self.check_space(bytes.div_ceil((keyed + others).max(1)) * staying)?;
            (self.left, self.mapping) = (
                self.log.local_log_start_offset().min(scanned.next)..scanned.next,
                None,
            );
        }
        Ok(CleanerStep {
            read_bytes: scanned.bytes,
            ..CleanerStep::default()
        })
    }

    /// Checks that the disk has space for the surviving mapped records, and for one segment's old
    /// and new versions to coexist.
    fn check_space(&self, staying: u64) -> Result<(), CleanError> {
        self.log.check_compaction_space(
            staying
                + self
                    .log
                    .cleaned_bytes()
                    .min(self.options.segment_bytes * 3 / 2),
        )
    }

    fn rewrite(&mut self) -> Result<CleanerStep, CleanError> {
        let Self {
            log,
            options,
            filter,
            aborts,
            left,
            log_start,
            ..
        } = self;
        let out = match &mut self.out {
            Some(out) => out,
            // Retention has deleted the whole range.
            None if left.is_empty() => return self.end_segment(),
            none => none.insert(SegmentWriter::create(log, left.start)?),
        };

        // Do not read superseded records again. The last batch of a segment is always read, because
        // the output file can only end where a step reaches the end of a segment.
        let segment = log.shared().readable_from(left.start).next().cloned();
        if let Some(segment) = segment {
            let end = segment.lock().end.offset.min(left.end);
            left.start = filter.newest.skip_superseded(left.start, Offset(end.0 - 1));
        }

        let size = out.size_bytes();
        let scanned = log.scan(left.clone(), options.step_bytes, |header, batch| {
            if header.next_offset() > log_start.0 && aborts.is_committed_or_marker(log, header)? {
                filter.write(header, batch, out)?;
            }
            Ok(true)
        })?;
        let written_bytes = out.size_bytes() - size;

        self.left.start = scanned.next;
        let ends = self.left.is_empty() || (scanned.ends_segment && !self.merges_next()?);
        let step = if ends {
            self.end_segment()?
        } else {
            CleanerStep::default()
        };
        Ok(CleanerStep {
            read_bytes: scanned.bytes,
            written_bytes,
            ..step
        })
    }

    /// Returns whether the surviving records of the next segment should be merged into the current
    /// output file.
    fn merges_next(&self) -> Result<bool, CleanError> {
        let next = self
            .log
            .shared()
            .readable_from(self.left.start)
            .next()
            .cloned();
        let (Some(out), Some(next)) = (&self.out, next) else {
            return Ok(true);
        };
        if let (Some(span), Some(since)) = (self.options.span_ms, out.first_timestamp())
            && self.log.max_timestamp_of(&next)?.0.saturating_sub(since.0) > span
        {
            return Ok(false);
        }
        let (size, limit) = (out.size_bytes(), self.options.segment_bytes);
        Ok(size < limit / 2 || size + next.lock().end.pos <= limit)
    }

    fn end_segment(&mut self) -> Result<CleanerStep, CleanError> {
        let (end, is_last) = (self.left.start, self.left.is_empty());
        let new = self
            .out
            .take()
            .map(|out| out.finish(end, self.options.flaws))
            .transpose()?;
        let offsets = new
            .as_ref()
            .map_or(end, |new| new.segment.name.first_offset)..end;
        let horizon = if is_last {
            self.horizon.min(end)
        } else {
            self.before.horizon
        };
        let swap = SegmentSwap {
            after: Some(self.before.swaps),
            offsets,
            segments: Vec::from_iter(new),
            horizon,
        };
        self.before.swaps += 1;
        Ok(CleanerStep {
            swap: Some(swap),
            is_last,
            ..CleanerStep::default()
        })
    }
}

/// Identifies batches that belong to aborted transactions.
#[derive(Default)]
struct AbortedTransactionFilter {
    /// The offset range that may contain aborted batches.
    dirty: Range<Offset>,
    high_watermark: Offset,
    /// The offset range for which `first_offsets` is loaded.
    known: Range<Offset>,
    /// The first offset of each aborted transaction, keyed by producer ID and abort marker offset.
    first_offsets: BTreeMap<(ProducerId, Offset), Offset>,
}

impl AbortedTransactionFilter {
    /// Returns whether an entry is a transaction marker or a batch of committed records.
    fn is_committed_or_marker(
        &mut self,
        log: &Log,
        header: &BatchHeader,
    ) -> Result<bool, CleanError> {
        let (producer, offset) = (ProducerId(header.producer_id), Offset(header.base_offset));
        if !is_served(header) {
            return Ok(false);
        }
        if !header.is_transactional() || header.is_control() || !self.dirty.contains(&offset) {
            return Ok(true);
        }

        if !self.known.contains(&offset) {
            let range = offset..offset.plus(ABORT_LOOKUP_OFFSETS.min(self.dirty.end.0 - offset.0));
            let aborted = log.aborted(&range, self.high_watermark)?.into_iter();
            (self.first_offsets, self.known) = (
                aborted
                    .map(|it| ((it.producer, it.marker), it.first))
                    .collect(),
                range,
            );
        }
        let next = self.first_offsets.range((producer, offset)..).next();
        Ok(next.is_none_or(|((of, _), first)| *of != producer || *first > offset))
    }
}

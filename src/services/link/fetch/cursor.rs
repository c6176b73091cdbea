//! Turns the source's responses for one partition into the writes of its mirror. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_archiver::{fillers, final_fillers};
use ottla_base::ids::{Offset, Timestamp};
use ottla_client::{Batches, BatchesError};
use ottla_protocol::batch::{BatchHeader, MAGIC};
use ottla_protocol::marker::Marker;
use ottla_replica::MirrorWrite;
use ottla_state::mirror::{BatchIdentity, MirrorCommand, MirrorState, MissedOffsets};

use super::retention::Retention;
use crate::source::truncated;
use crate::tracker::Fault;

/// A gap takes one filler for each 2^31 offsets, so this bounds the fillers of a whole log.
const OFFSET_MAX: i64 = 1 << 46;
/// How often a partition that gets records stores when it was last caught up.
const CAUGHT_UP_INTERVAL_MS: i64 = 60_000;
/// What is assumed of a source that began to compact while the mirror did not see its configs.
const UNSEEN_TOMBSTONES_MS: i64 = 60_000;
/// How far the source's clock may be ahead when it deletes expired records.
const CLOCK_SKEW_MS: i64 = 60_000;
/// Retention leaves at least `retention.bytes`, but later records may be this much larger than the first.
const SIZE_MARGIN: i64 = 100;
/// How far the source's end and leader epoch move before they are stored again, for a failover.
const SOURCE_END_STEP: i64 = 100_000;
const SOURCE_EPOCH_STEP: i32 = 100;
const MAGIC_AT: usize = 16;

/// A partition's part of a Fetch response.
pub(super) struct Fetched {
    pub(super) records: Bytes,
    pub(super) log_start: i64,
    pub(super) high_watermark: i64,
    /// When the request was sent.
    pub(super) asked_at: i64,
    /// `delete.retention.ms`, if the topic is compacted.
    pub(super) tombstones_ms: Option<i64>,
}

/// A mirror as it will be once all writes so far are committed.
#[derive(Default)]
pub(super) struct Cursor {
    log_start: i64,
    pub(super) end: i64,
    /// The offset after the last record that was mirrored before this cursor.
    records_end: i64,
    /// The source's log start offset, once it has passed the offset to fetch.
    skip_to: i64,
    /// The source's epochs of the last batch and of the next one.
    pub(super) last_epoch: Option<i32>,
    next_epoch: Option<i32>,
    /// The batch to fetch again and compare, before any other. Epochs do not suffice: a source that
    /// starts from old disks uses them again.
    overlap: Option<BatchIdentity>,
    /// The producers with an open transaction, each with a time at which the source still had one
    /// of its records. Compaction keeps the marker for `delete.retention.ms` after that.
    open: BTreeMap<i64, Option<i64>>,
    is_stale: bool,
    pub(super) source_start: Option<i64>,
    source_end: i64,
    source_epoch: i32,
    tombstones_ms: Option<i64>,
    /// Whether the source deletes only the records that its application has finished with.
    pub(super) is_purged: bool,
    /// Whether the source added the partition after the mirror was created.
    pub(super) is_added: bool,
    pub(super) retention: Retention,
    pub(super) caught_up_at: Option<i64>,
    stored_caught_up_at: Option<i64>,
    /// A high watermark of the source that has not been reached, and its time.
    target: Option<(i64, i64)>,
    pub(super) writes: Vec<MirrorWrite>,
}

impl Cursor {
    pub(super) fn new(
        offsets: std::ops::Range<i64>,
        stored: &MirrorState,
        open: BTreeSet<i64>,
    ) -> Self {
        Self {
            log_start: offsets.start,
            end: offsets.end,
            records_end: stored.records_end,
            last_epoch: stored.last_epoch,
            next_epoch: stored.next_epoch,
            overlap: stored.last_batch,
            open: open.into_iter().map(|it| (it, None)).collect(),
            is_stale: stored.is_stale,
            source_end: stored.source_end,
            source_epoch: stored.source_epoch,
            tombstones_ms: stored.tombstones_ms,
            caught_up_at: stored.caught_up_at,
            stored_caught_up_at: stored.caught_up_at,
            ..Self::default()
        }
    }

    pub(super) fn fetch_offset(&self) -> i64 {
        let next = self.overlap.map_or(self.end, |it| it.offset);
        next.max(self.skip_to)
    }

    pub(super) fn command(&mut self, command: MirrorCommand) {
        self.writes
            .push(MirrorWrite::Command(Offset(self.end), command));
    }

    pub(super) fn store_source_epoch(&mut self, epoch: i32) {
        if epoch.saturating_sub(self.source_epoch) > SOURCE_EPOCH_STEP {
            self.source_epoch = epoch;
            self.command(MirrorCommand::SourceEpoch(epoch));
        }
    }

    /// Returns whether the source ends just before the batch to compare, which is no error for it.
    pub(super) fn is_beyond(&self, fetched: &Fetched) -> bool {
        self.overlap.is_some() && fetched.records.is_empty() && fetched.high_watermark < self.end
    }

    /// Handles OFFSET_OUT_OF_RANGE, given the source's log start offset and high watermark.
    pub(super) fn reposition(&mut self, start: i64, end: i64) -> Result<(), Fault> {
        if !(0..=end).contains(&start) {
            return Err(Fault::waiting("the source's offsets are inconsistent"));
        }
        if end < self.end {
            return Err(truncated(end, self.end));
        }
        if start <= self.fetch_offset() {
            return Err(Fault::waiting(
                "the source refused an offset within its log",
            ));
        }
        self.skip_to = start;
        Ok(())
    }

    /// Adds the writes for a response. Those before a fault are valid.
    pub(super) fn accept(&mut self, fetched: &Fetched) -> Result<(), Fault> {
        if !(0..=OFFSET_MAX).contains(&fetched.high_watermark) || fetched.log_start > OFFSET_MAX {
            return Err(Fault::failed(format!(
                "the source reports the offsets {} to {}, but a mirror's must be from 0 to {OFFSET_MAX}",
                fetched.log_start, fetched.high_watermark
            )));
        }
        if fetched.log_start > fetched.high_watermark {
            return Err(Fault::waiting("the source's offsets are inconsistent"));
        }
        self.source_start = Some(fetched.log_start);
        if fetched.high_watermark - self.source_end.max(self.end) > SOURCE_END_STEP {
            self.source_end = fetched.high_watermark;
            self.command(MirrorCommand::SourceEnd(self.source_end));
        }
        self.lower_tombstones_ms(fetched.tombstones_ms);
        self.accept_batches(fetched)?;
        // A log start offset inside a batch must wait for that batch.
        if self.end < self.skip_to && self.skip_to == fetched.high_watermark {
            self.skip(self.skip_to, fetched);
        }
        let log_start = fetched.log_start.max(self.skip_to).min(self.end);
        if log_start > self.log_start && self.overlap.is_none() {
            self.log_start = log_start;
            self.command(MirrorCommand::LogStart(log_start));
        }

        let latest = (fetched.high_watermark, fetched.asked_at);
        for (offset, at) in self.target.into_iter().chain([latest]) {
            if offset <= self.end && self.overlap.is_none() {
                (self.caught_up_at, self.target) = (self.caught_up_at.max(Some(at)), None);
                self.store_tombstones_ms(fetched.tombstones_ms);
            } else {
                self.target.get_or_insert((offset, at));
            }
        }
        // An empty mirror stores it once, so that it can tell missed offsets after a restart.
        let is_first = self.stored_caught_up_at.is_none() && self.caught_up_at.is_some();
        if is_first || !self.writes.is_empty() {
            self.store_caught_up(fetched);
        }
        Ok(())
    }

    pub(super) fn lower_tombstones_ms(&mut self, observed: Option<i64>) {
        let has_records = self.log_start < self.end;
        self.store_tombstones_ms(lowest_tombstones_ms(
            self.tombstones_ms,
            observed,
            has_records,
        ));
    }

    fn store_tombstones_ms(&mut self, ms: Option<i64>) {
        if std::mem::replace(&mut self.tombstones_ms, ms) != ms {
            self.command(MirrorCommand::TombstonesMs(ms.unwrap_or(-1)));
        }
    }

    fn store_caught_up(&mut self, fetched: &Fetched) {
        let at = *self.caught_up_at.get_or_insert(fetched.asked_at);
        if self
            .stored_caught_up_at
            .is_none_or(|it| at - it >= CAUGHT_UP_INTERVAL_MS)
        {
            self.stored_caught_up_at = Some(at);
            self.command(MirrorCommand::CaughtUp(at));
        }
    }

    fn accept_batches(&mut self, fetched: &Fetched) -> Result<(), Fault> {
        let offset = self.fetch_offset();
        if let Some(magic) = fetched
            .records
            .get(MAGIC_AT)
            .map(|it| it.cast_signed())
            .filter(|it| *it != MAGIC)
        {
            return Err(invalid(&BatchesError::OldFormat { offset, magic }));
        }
        // One response is consistent, so only what was mirrored before it can be outdated.
        let behind_ms = self
            .caught_up_at
            .filter(|_| self.log_start < self.end)
            .map(|at| fetched.asked_at - at);
        let tombstones_ms = self.tombstones_ms;
        let is_overdue = behind_ms
            .zip(tombstones_ms)
            .is_some_and(|(behind, kept)| behind > kept);
        let may_lack_marker =
            |seen: &Option<i64>| seen.is_none_or(|at| Some(fetched.asked_at - at) > tombstones_ms);

        let batches = ordered_batches(fetched, offset)?;
        self.check_deleted_overlap(&batches, fetched)?;
        for batch in batches {
            let (header, batch) = batch.map_err(|it| invalid(&it))?;
            if self.is_mirrored(&header)? {
                continue;
            }
            if self.end < self.skip_to && self.end < header.base_offset {
                self.skip(header.base_offset.min(self.skip_to), fetched);
            }

            let has_gap = self.end < header.base_offset;
            let is_marker = header.is_transactional()
                && header.has_producer()
                && Marker::decode(&batch).is_some();
            let is_emptied_marker = header.is_control()
                && header.record_count == 0
                && self.open.contains_key(&header.producer_id);
            if is_emptied_marker
                || (has_gap && is_overdue && self.open.values().any(may_lack_marker))
            {
                return Err(Fault::diverged(format!(
                    "the source may have compacted away the outcome of a transaction that is open at offset {}",
                    self.end
                )));
            }
            if is_overdue
                && !self.is_stale
                && (has_gap || header.record_count <= header.last_offset_delta)
            {
                self.is_stale = true;
                self.command(MirrorCommand::Stale(()));
            }
            if is_marker {
                self.open.remove(&header.producer_id);
            }
            self.append(header, batch, is_marker, fetched);
        }
        Ok(())
    }

    /// Handles a source that has deleted the batch to compare. It may have been rolled back, and
    /// have deleted other records, so the mirror follows only if its own are not worth keeping.
    fn check_deleted_overlap(
        &mut self,
        batches: &[ParsedBatch],
        fetched: &Fetched,
    ) -> Result<(), Fault> {
        let Some(last) = self.overlap.filter(|it| it.offset < self.skip_to) else {
            return Ok(());
        };
        let is_deleted = match batches.first() {
            Some(first) => first
                .as_ref()
                .is_ok_and(|it| it.0.base_offset > last.offset),
            None => self.skip_to >= fetched.high_watermark,
        };
        if !is_deleted {
            return Ok(());
        }

        let Retention { ms, bytes, .. } = self.retention;
        let age_ms = fetched.asked_at.saturating_sub(last.max_timestamp);
        let is_expired = ms.is_some_and(|it| age_ms >= it - CLOCK_SKEW_MS);
        let size = estimate_log_bytes(batches, fetched).saturating_mul(SIZE_MARGIN);
        let is_displaced = bytes.is_some_and(|it| size >= it);
        if self.log_start < self.records_end && !(is_expired || is_displaced || self.is_purged) {
            return Err(Fault::diverged(format!(
                "the source deleted the records below offset {} while the link was disconnected, and retention does not explain it; if the source was rolled back, the mirror has the only copy of some",
                self.skip_to
            )));
        }
        self.overlap = None;
        Ok(())
    }

    /// Returns whether the mirror has a batch already, and fails if it has another in its place.
    fn is_mirrored(&mut self, header: &BatchHeader) -> Result<bool, Fault> {
        let is_same = self
            .overlap
            .take()
            .is_none_or(|last| match self.tombstones_ms {
                // Missing offsets show that the source has compacted in the past.
                None if header.base_offset <= last.offset
                    && header.record_count > header.last_offset_delta =>
                {
                    (header.base_offset, header.crc) == (last.offset, last.crc)
                }
                _ => {
                    // Another replica of the source may have compacted more, or less.
                    let is_other = header.record_count == last.record_count
                        && header.max_timestamp != last.max_timestamp;
                    header.base_offset > last.offset
                        || (!is_other
                            && (header.base_offset, header.producer_id)
                                == (last.offset, last.producer))
                }
            });
        if !is_same || (header.base_offset < self.end && self.end < header.next_offset()) {
            return Err(Fault::diverged(format!(
                "the source has another batch at offset {} than the mirror",
                header.base_offset
            )));
        }
        Ok(header.base_offset < self.end)
    }

    fn append(&mut self, header: BatchHeader, batch: Bytes, is_marker: bool, fetched: &Fetched) {
        self.store_caught_up(fetched);
        let epoch = Some(header.leader_epoch).filter(|it| *it >= 0);
        if epoch != self.next_epoch {
            self.command(MirrorCommand::Epoch(header.leader_epoch));
        }
        (self.last_epoch, self.next_epoch) = (epoch, epoch);

        let offsets = self.end..header.next_offset();
        if is_marker || (header.record_count != 0 && !header.is_control()) {
            self.fill(fillers(self.end..header.base_offset));
            self.open.extend(
                (header.is_transactional() && !is_marker)
                    .then_some((header.producer_id, Some(fetched.asked_at))),
            );
            self.writes.push(MirrorWrite::Batch(header, batch));
            self.end = offsets.end;
        } else if offsets.end == fetched.high_watermark {
            self.fill(final_fillers(offsets, Timestamp(header.max_timestamp)));
        } else {
            self.fill(fillers(offsets));
        }
    }

    /// Continues the log at `offset`, below which the source has deleted everything.
    fn skip(&mut self, offset: i64, fetched: &Fetched) {
        // A mirror misses nothing that was deleted before the topic's first fetch.
        let end = if (self.caught_up_at.is_some() || self.is_added) && !self.is_purged {
            offset
        } else {
            self.end
        };
        self.command(MirrorCommand::Overtaken(MissedOffsets {
            start: self.end,
            end,
        }));
        self.open.clear();
        (self.log_start, self.last_epoch, self.next_epoch) = (self.end, None, None);
        self.fill(fillers(self.end..offset));
        self.store_caught_up(fetched);
    }

    fn fill(&mut self, batches: Vec<Bytes>) {
        for batch in batches {
            let header = BatchHeader::parse(&batch).expect("a newly built batch has a header");
            self.end = header.next_offset();
            self.writes.push(MirrorWrite::Batch(header, batch));
        }
    }
}

/// Returns the value to store. Raising the config does not bring back the tombstones that are gone.
pub(super) fn lowest_tombstones_ms(
    stored: Option<i64>,
    observed: Option<i64>,
    has_records: bool,
) -> Option<i64> {
    let unseen = observed.and(has_records.then_some(UNSEEN_TOMBSTONES_MS));
    stored.or(unseen).into_iter().chain(observed).min()
}

type ParsedBatch = Result<(BatchHeader, Bytes), BatchesError>;

/// Extrapolates the size of the source's log from its first records, as if no offset were unused.
fn estimate_log_bytes(batches: &[ParsedBatch], fetched: &Fetched) -> i64 {
    let (mut bytes, mut records) = (0, 0);
    for (header, batch) in batches.iter().flatten() {
        bytes += i64::try_from(batch.len()).expect("a response is limited");
        records += i64::from(header.record_count);
    }
    let offsets = fetched.high_watermark.saturating_sub(fetched.log_start);
    bytes.saturating_mul(offsets) / records.max(1)
}

/// Returns the batches whose offsets can be trusted. The CRC does not cover the base offset, and a
/// corrupt one looks like a gap until the next batch contradicts it.
fn ordered_batches(fetched: &Fetched, offset: i64) -> Result<Vec<ParsedBatch>, Fault> {
    let (mut batches, mut end, mut is_unconfirmed) = (Vec::new(), 0, false);
    for batch in Batches::new(fetched.records.clone(), offset) {
        match &batch {
            Err(error @ BatchesError::Backwards { .. }) => return Err(invalid(error)),
            Err(_) => is_unconfirmed = false,
            Ok((header, _))
                if header.base_offset < end
                    || header.last_offset_delta < 0
                    || header.next_offset() > OFFSET_MAX =>
            {
                return Err(invalid(&format!(
                    "a batch after offset {offset} has the impossible offset {}",
                    header.base_offset
                )));
            }
            // Kafka reads the high watermark before the records. The next response has both.
            Ok((header, _)) if header.next_offset() > fetched.high_watermark => break,
            Ok((header, _)) => {
                is_unconfirmed = !batches.is_empty()
                    && end < header.base_offset
                    && header.next_offset() < fetched.high_watermark;
                end = header.next_offset();
            }
        }
        batches.push(batch);
    }
    batches.pop_if(|_| is_unconfirmed);
    Ok(batches)
}

pub(super) fn invalid(why: &dyn std::fmt::Display) -> Fault {
    Fault::failed(format!(
        "{why}; move the partition's leader at the source, or delete the records up to there"
    ))
}

#[cfg(test)]
mod tests;

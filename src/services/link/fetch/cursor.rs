//! Turns the source's responses for one partition into the writes of its mirror. Pure.
//!
//! Each write starts at the mirror's end. The source's deletions are followed only while its log is known
//! to continue the mirror's; any other one begins a hold, and mirroring continues.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ottla_archiver::{fillers, final_fillers};
use ottla_base::ids::{Offset, ProducerEpoch, ProducerId, ProducerIdentity, Timestamp};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::marker::Marker;
use ottla_replica::MirrorWrite;
use ottla_state::mirror::{BatchIdentity, Hold, MirrorCommand, MirrorState, MissedOffsets};

use super::batches::{Fetched, ParsedBatch, invalid, ordered_batches};
use crate::handover::failover::abort_marker;
use crate::source::OFFSET_MAX;
use crate::source::offsets::truncated;
use crate::tracker::Fault;

/// How often a partition that gets records stores when it was last caught up.
const CAUGHT_UP_INTERVAL_MS: i64 = 60_000;
/// What is assumed of a source that began to compact while the mirror did not see its configs.
const UNSEEN_TOMBSTONES_MS: i64 = 60_000;
/// How far the source's end and leader epoch move before they are stored again, for a failover.
const SOURCE_END_STEP: i64 = 100_000;
const SOURCE_EPOCH_STEP: i32 = 100;

/// What the next Fetch is for.
#[derive(Clone, Copy, Default)]
enum Position {
    /// The batches after the mirror's end.
    #[default]
    Following,
    /// The mirror's last batch, to compare it. Epochs do not suffice: a source that starts from old disks
    /// uses them again.
    Comparing(BatchIdentity),
    /// The source's log start offset, which has passed the offset of one of the other two.
    Skipping {
        to: Offset,
        uncompared: Option<BatchIdentity>,
    },
}

struct OpenTransaction {
    epoch: ProducerEpoch,
    /// A time at which the source still had one of its records. Compaction keeps the marker for
    /// `delete.retention.ms` after that.
    seen_at: Option<Timestamp>,
}

/// A mirror as it will be once all writes so far are committed.
#[derive(Default)]
pub(super) struct Cursor {
    /// The log start offset that the mirror would have without a hold.
    log_start: Offset,
    pub(super) end: Offset,
    /// The offset after the last record that was mirrored before this cursor.
    records_end: Offset,
    position: Position,
    /// The source's epochs of the last batch and of the next one.
    pub(super) last_epoch: Option<i32>,
    next_epoch: Option<i32>,
    open: BTreeMap<ProducerId, OpenTransaction>,
    is_stale: bool,
    /// Whether the mirror has had a hold. It may have been released since.
    pub(super) may_hold: bool,
    /// A planted bug.
    pub(super) omits_holds: bool,
    pub(super) source_start: Option<Offset>,
    source_end: Offset,
    source_epoch: i32,
    tombstones_ms: Option<i64>,
    /// Whether the source's application deletes what it has finished with, so that nobody misses it.
    pub(super) is_purged: bool,
    /// Whether the source added the partition after the mirror was created.
    pub(super) is_added: bool,
    pub(super) caught_up_at: Option<Timestamp>,
    stored_caught_up_at: Option<Timestamp>,
    /// A high watermark of the source that has not been reached, and its time.
    target: Option<(Offset, Timestamp)>,
    pub(super) writes: Vec<MirrorWrite>,
}

impl Cursor {
    /// `open` has the producers with an open transaction.
    pub(super) fn new(
        offsets: Range<Offset>,
        stored: &MirrorState,
        open: &[ProducerIdentity],
    ) -> Self {
        let open = open.iter().map(|it| {
            let (epoch, seen_at) = (it.epoch, None);
            (it.id, OpenTransaction { epoch, seen_at })
        });
        let deferred = stored.hold.map_or(0, |it| it.log_start);
        Self {
            log_start: offsets.start.max(Offset(deferred)),
            end: offsets.end,
            records_end: Offset(stored.records_end),
            position: stored
                .last_batch
                .map_or(Position::Following, Position::Comparing),
            last_epoch: stored.last_epoch,
            next_epoch: stored.next_epoch,
            open: open.collect(),
            is_stale: stored.is_stale,
            may_hold: stored.hold.is_some(),
            source_end: Offset(stored.source_end),
            source_epoch: stored.source_epoch,
            tombstones_ms: stored.tombstones_ms,
            caught_up_at: stored.caught_up_at.map(Timestamp),
            stored_caught_up_at: stored.caught_up_at.map(Timestamp),
            ..Self::default()
        }
    }

    pub(super) fn fetch_offset(&self) -> Offset {
        match self.position {
            Position::Following => self.end,
            Position::Comparing(last) => Offset(last.offset),
            Position::Skipping { to, uncompared } if uncompared.is_some() => to,
            Position::Skipping { to, .. } => to.max(self.end),
        }
    }

    const fn uncompared(&self) -> Option<BatchIdentity> {
        match self.position {
            Position::Following => None,
            Position::Comparing(last) => Some(last),
            Position::Skipping { uncompared, .. } => uncompared,
        }
    }

    fn end_comparison(&mut self) {
        self.position = match self.position {
            Position::Following | Position::Comparing(_) => Position::Following,
            Position::Skipping { to, .. } => Position::Skipping {
                to,
                uncompared: None,
            },
        };
    }

    const fn skips_to(&self) -> Option<Offset> {
        match self.position {
            Position::Skipping { to, .. } => Some(to),
            _ => None,
        }
    }

    pub(super) fn command(&mut self, command: MirrorCommand) {
        self.writes.push(MirrorWrite::Command(self.end, command));
    }

    pub(super) fn store_source_epoch(&mut self, epoch: i32) {
        if epoch.saturating_sub(self.source_epoch) > SOURCE_EPOCH_STEP {
            self.source_epoch = epoch;
            self.command(MirrorCommand::SourceEpoch(epoch));
        }
    }

    /// Returns whether the source ends just before the batch to compare, which is no error for it.
    pub(super) fn is_beyond(&self, fetched: &Fetched) -> bool {
        self.uncompared().is_some()
            && fetched.records.is_empty()
            && fetched.high_watermark < self.end
    }

    /// Handles OFFSET_OUT_OF_RANGE, given the source's log start offset and high watermark.
    pub(super) fn reposition(&mut self, start: Offset, end: Offset) -> Result<(), Fault> {
        if !(Offset(0)..=end).contains(&start) {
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
        self.position = Position::Skipping {
            to: start,
            uncompared: self.uncompared(),
        };
        Ok(())
    }

    /// Adds the writes for a response. Those before a fault are valid.
    pub(super) fn accept(&mut self, fetched: &Fetched) -> Result<(), Fault> {
        let (start, end) = (fetched.log_start, fetched.high_watermark);
        if !(0..=OFFSET_MAX).contains(&end.0) || start.0 > OFFSET_MAX {
            return Err(Fault::failed(format!(
                "the source reports the offsets {start} to {end}, but a mirror's must be from 0 to {OFFSET_MAX}"
            )));
        }
        if start > end {
            return Err(Fault::waiting("the source's offsets are inconsistent"));
        }
        self.source_start = Some(start);
        if end > self.source_end.max(self.end).plus(SOURCE_END_STEP) {
            self.source_end = end;
            self.command(MirrorCommand::SourceEnd(end.0));
        }
        self.lower_tombstones_ms(fetched.tombstones_ms);
        self.accept_batches(fetched)?;
        // A log start offset inside a batch must wait for that batch.
        if self.end < end && self.skips_to() == Some(end) {
            self.skip(end, fetched)?;
        }
        if self.uncompared().is_none() {
            self.follow_log_start(start);
        }

        for (offset, at) in self.target.into_iter().chain([(end, fetched.asked_at)]) {
            if offset <= self.end && self.uncompared().is_none() {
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

    fn follow_log_start(&mut self, reported: Offset) {
        let start = reported.max(self.skips_to().unwrap_or(reported));
        if start.min(self.end) > self.log_start {
            self.log_start = start.min(self.end);
            self.command(MirrorCommand::LogStart(self.log_start.0));
        }
        if self.skips_to() <= Some(self.end) {
            self.position = Position::Following;
        }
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
        if (self.stored_caught_up_at).is_none_or(|it| at.0 - it.0 >= CAUGHT_UP_INTERVAL_MS) {
            self.stored_caught_up_at = Some(at);
            self.command(MirrorCommand::CaughtUp(at.0));
        }
    }

    fn accept_batches(&mut self, fetched: &Fetched) -> Result<(), Fault> {
        let batches = ordered_batches(fetched, self.fetch_offset())?;
        let tombstones_ms = self.tombstones_ms;
        let has_expired =
            |at: Timestamp| tombstones_ms.is_some_and(|it| fetched.asked_at.0 - at.0 > it);
        // One response is consistent, so only what was mirrored before it can be outdated.
        let is_overdue = self.log_start < self.end && self.caught_up_at.is_some_and(has_expired);
        let may_lack_marker = |it: &OpenTransaction| it.seen_at.is_none_or(has_expired);

        self.check_deleted_comparison(&batches, fetched)?;
        for batch in batches {
            let (header, batch) = batch.map_err(|it| invalid(&it))?;
            if self.is_mirrored(&header)? {
                continue;
            }
            let (base, producer) = (Offset(header.base_offset), ProducerId(header.producer_id));
            if let Some(to) = self.skips_to().filter(|to| self.end < base.min(*to)) {
                self.skip(base.min(to), fetched)?;
            }

            let has_gap = self.end < base;
            let is_marker = header.is_transactional()
                && header.has_producer()
                && Marker::decode(&batch).is_some();
            let is_emptied_marker = header.is_control()
                && header.record_count == 0
                && self.open.contains_key(&producer);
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
                self.open.remove(&producer);
            }
            self.append(header, batch, is_marker, fetched);
        }
        Ok(())
    }

    /// Handles a source that has deleted the batch to compare. It may have been rolled back, and then
    /// have deleted other records than the mirror's.
    fn check_deleted_comparison(
        &mut self,
        batches: &[ParsedBatch],
        fetched: &Fetched,
    ) -> Result<(), Fault> {
        let Position::Skipping {
            to,
            uncompared: Some(last),
        } = self.position
        else {
            return Ok(());
        };
        let is_deleted = match batches.first() {
            Some(first) => (first.as_ref()).is_ok_and(|(it, _)| it.base_offset > last.offset),
            None => to >= fetched.high_watermark,
        };
        if !is_deleted {
            return Ok(());
        }

        if self.records_end > self.log_start && !self.omits_holds {
            self.may_hold = true;
            self.command(MirrorCommand::Hold(Hold {
                end: self.end.0,
                since: fetched.asked_at.0,
                log_start: self.log_start.0,
            }));
        }
        self.end_comparison();
        Ok(())
    }

    /// Returns whether the mirror has a batch already, and fails if it has another in its place.
    fn is_mirrored(&mut self, header: &BatchHeader) -> Result<bool, Fault> {
        let is_compacted = self.tombstones_ms.is_some();
        let is_same = (self.uncompared()).is_none_or(|last| continues(last, header, is_compacted));
        self.end_comparison();
        let is_before_end = header.base_offset < self.end.0;
        if !is_same || (is_before_end && self.end.0 < header.next_offset()) {
            return Err(Fault::diverged(format!(
                "the source has another batch at offset {} than the mirror",
                header.base_offset
            )));
        }
        Ok(is_before_end)
    }

    fn append(&mut self, header: BatchHeader, batch: Bytes, is_marker: bool, fetched: &Fetched) {
        self.store_caught_up(fetched);
        let epoch = Some(header.leader_epoch).filter(|it| *it >= 0);
        if epoch != self.next_epoch {
            self.command(MirrorCommand::Epoch(header.leader_epoch));
        }
        (self.last_epoch, self.next_epoch) = (epoch, epoch);

        let offsets = self.end.0..header.next_offset();
        if is_marker || (header.record_count != 0 && !header.is_control()) {
            self.fill(fillers(self.end.0..header.base_offset));
            if header.is_transactional() && !is_marker {
                let producer = ProducerIdentity::new(header.producer_id, header.producer_epoch);
                let (epoch, seen_at) = (producer.epoch, Some(fetched.asked_at));
                (self.open).insert(producer.id, OpenTransaction { epoch, seen_at });
            }
            self.write(header, batch);
        } else if offsets.end == fetched.high_watermark.0 {
            self.fill(final_fillers(offsets, Timestamp(header.max_timestamp)));
        } else {
            self.fill(fillers(offsets));
        }
    }

    /// Continues the log at `offset`, below which the source has deleted everything.
    fn skip(&mut self, offset: Offset, fetched: &Fetched) -> Result<(), Fault> {
        let start = self.end;
        if self.may_hold {
            self.abort_open_transactions(offset, fetched.asked_at)?;
        }
        // A mirror misses nothing that was deleted before the topic's first fetch.
        let is_missed = (self.caught_up_at.is_some() || self.is_added) && !self.is_purged;
        self.command(MirrorCommand::Overtaken(MissedOffsets {
            start: start.0,
            end: if is_missed { offset.0 } else { start.0 },
        }));
        self.open.clear();
        (self.log_start, self.last_epoch, self.next_epoch) = (start, None, None);
        // Consumers of held records read on through the gap, and must reach the end.
        self.fill(match self.may_hold && offset == fetched.high_watermark {
            true => final_fillers(self.end.0..offset.0, fetched.asked_at),
            false => fillers(self.end.0..offset.0),
        });
        self.store_caught_up(fetched);
        Ok(())
    }

    /// Uses missed offsets below `until` for abort markers. The real ones may be among those offsets, and
    /// held records must not be read as committed without them.
    fn abort_open_transactions(&mut self, until: Offset, at: Timestamp) -> Result<(), Fault> {
        if usize::try_from(until.0 - self.end.0).is_ok_and(|gap| gap < self.open.len()) {
            return Err(Fault::diverged(format!(
                "the source may have deleted the outcome of a transaction that is open at offset {}",
                self.end
            )));
        }
        for (id, OpenTransaction { epoch, .. }) in std::mem::take(&mut self.open) {
            self.fill(vec![abort_marker(
                ProducerIdentity { id, epoch },
                self.end,
                at,
            )]);
        }
        Ok(())
    }

    fn fill(&mut self, batches: Vec<Bytes>) {
        for batch in batches {
            let header = BatchHeader::parse(&batch).expect("a newly built batch has a header");
            self.write(header, batch);
        }
    }

    fn write(&mut self, header: BatchHeader, batch: Bytes) {
        assert_eq!(
            header.base_offset, self.end.0,
            "mirror-changed: a write must start at the mirror's end"
        );
        self.end = Offset(header.next_offset());
        self.writes.push(MirrorWrite::Batch(header, batch));
    }
}

/// Returns whether the first batch that the source returns for the mirror's last one can be that batch, or
/// follow it.
fn continues(last: BatchIdentity, found: &BatchHeader, is_compacted: bool) -> bool {
    // Missing offsets show that the source has compacted in the past.
    let is_whole = found.base_offset <= last.offset && found.record_count > found.last_offset_delta;
    if is_whole && !is_compacted {
        return (found.base_offset, found.crc) == (last.offset, last.crc);
    }
    // Another replica of the source may have compacted more, or less.
    let is_other =
        found.record_count == last.record_count && found.max_timestamp != last.max_timestamp;
    found.base_offset > last.offset
        || (!is_other && (found.base_offset, found.producer_id) == (last.offset, last.producer))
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

#[cfg(test)]
mod tests;

//! The append path: reserving disk space, writing entries, and rolling to a new segment.
//!
//! # Invariants
//! - Indexes are contiguous and terms never decrease. Both are checked before anything is written.
//! - Entries are written into preallocated space, so a full disk is detected before a write rather
//!   than during it.
//! - Record batches never fill the disk. They leave some free space on the filesystem, and some
//!   preallocated space at the end of each log, for Raft-internal entries and for commands that can
//!   free up space.
//! - Entries become visible to readers only after they are completely written, or are in the
//!   segment's tail. After a failed write the log accepts no more writes, because the file contents
//!   past its end are unknown.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_base::ids::{RaftIndex, Term, Timestamp};
use smallvec::SmallVec;

use crate::disk::{DiskFile, Space};
use crate::entry::{NewEntry, SegmentPoint, StampedEntry};
use crate::error::LogError;
use crate::index::NO_TIMESTAMP;
use crate::name::SegmentName;
use crate::partition_log::{Log, LogAppendInfo, SharedLogState, Writer};
use crate::segment::Segment;

/// Preallocated space at the end of a log that record batches must not use. It is kept for
/// commands, and for Raft-internal entries, which are appended without a reservation.
pub(super) const SLACK_BYTES: u64 = 16 << 10;
/// The part of [`SLACK_BYTES`] that commands must leave for other Raft-internal entries.
const RAFT_BYTES: u64 = 8 << 10;
/// The free filesystem space that record batches must not use, capped at 1/[`KEPT_FREE_PART`] of
/// the filesystem. It is kept for commands, the segments that commands roll to, the journal and
/// index files.
const KEPT_FREE_BYTES: u64 = 16 << 20;
const KEPT_FREE_PART: u64 = 32;
/// Until a log has grown by this many bytes since it was last idle, no more than this is
/// preallocated beyond the slack. An election or a single small record then leaves no space that
/// hibernation would have to release.
const SMALL_GROWTH_BYTES: u64 = 4 << 10;
/// The maximum number of entries in one write.
const WRITE_MAX: usize = 256;

/// Most appends have one entry.
type Stamped = SmallVec<StampedEntry, 1>;

impl Log {
    /// Appends entries to the log. They are readable on return, but durable only after a flush. The
    /// very first entry of a log may have any index (openraft uses 0).
    ///
    /// # Errors
    /// - [`LogError::Gap`], [`LogError::TermFalls`], [`LogError::NotABatch`] or
    ///   [`LogError::OffsetsUsedUp`]: nothing was written.
    /// - [`LogError::Full`]: only the entries that fit were written. This cannot happen within the
    ///   space reserved by [`Log::reserve`].
    /// - After any other error, the log accepts no more writes.
    ///
    /// # Panics
    /// If `entries` is empty.
    pub fn append(&self, entries: &[NewEntry]) -> Result<LogAppendInfo, LogError> {
        assert!(!entries.is_empty(), "an append has at least one entry");
        let mut writer = self.writer();
        self.check_writable(&writer)?;
        let mut stamped = Stamped::new();
        stamp(&self.shared(), entries, &mut stamped)?;
        self.append_stamped(&mut writer, &stamped)
    }

    /// Like [`Log::append`], but only if the append does not have to wait: the active segment must
    /// have space for all entries, and the writer lock must be free. Otherwise writes nothing and
    /// returns `None`.
    ///
    /// # Errors
    /// Returns the same errors as [`Log::append`].
    pub fn try_append(&self, entries: &[NewEntry]) -> Option<Result<LogAppendInfo, LogError>> {
        let mut writer = self.writer_if_free()?;
        if let Err(error) = self.check_writable(&writer) {
            return Some(Err(error));
        }
        let mut stamped = Stamped::new();
        let (active, budget) = {
            let shared = self.shared();
            if let Err(error) = stamp(&shared, entries, &mut stamped) {
                return Some(Err(error));
            }
            let active = shared.segments.last().filter(|_| shared.has_active)?;
            (Arc::clone(active), shared.tails.clone())
        };
        let end = self.end_if_fitting(&writer, &active, &stamped)?;
        if !(1..=WRITE_MAX).contains(&stamped.len()) {
            return Some(self.append_stamped(&mut writer, &stamped));
        }
        let written = active.file.append(end, &stamped, budget.as_ref());
        Some(match written {
            Ok(()) => Ok(self.publish(&active, &stamped)),
            Err(error) => Err(self.stop(error)),
        })
    }

    /// Returns the end of the active segment, if all entries fit into its preallocated space without
    /// causing a roll.
    fn end_if_fitting(
        &self,
        writer: &Writer,
        active: &Segment,
        entries: &[StampedEntry],
    ) -> Option<u64> {
        let (mut since, end, limit) = {
            let state = active.lock();
            let limit = state.allocated.min(state.limit);
            (state.first_batch_time(), state.end.pos, limit)
        };
        let mut left = limit.saturating_sub(end);
        let span_ms = writer.config.span_ms(self.id, active.name);
        let fits = entries.iter().all(|entry| {
            let stays = !exceeds_time_span(since, span_ms, entry) && entry.size() <= left;
            (since, left) = (since.or(time_of(entry)), left.saturating_sub(entry.size()));
            stays
        });
        fits.then_some(end)
    }

    fn append_stamped(
        &self,
        writer: &mut Writer,
        stamped: &[StampedEntry],
    ) -> Result<LogAppendInfo, LogError> {
        let mut rest = stamped;
        while let Some(first) = rest.first() {
            let segment = self.segment_for(writer, first)?;
            let (limit, end, mut since) = {
                let state = segment.lock();
                (
                    state.limit,
                    state.end.pos,
                    state.first_batch_time().or(time_of(first)),
                )
            };

            let span_ms = writer.config.span_ms(self.id, segment.name);
            let mut bytes = first.size();
            let mut count = 1;
            while let Some(next) = rest.get(count).filter(|_| count < WRITE_MAX)
                && end + bytes + next.size() <= limit
                && !exceeds_time_span(since, span_ms, next)
            {
                bytes += next.size();
                count += 1;
                since = since.or(time_of(next));
            }

            allocate(&segment, end + bytes, u64::MAX)?;
            let (now, later) = rest.split_at(count);
            self.write(&segment, end, now)?;
            self.publish(&segment, now);
            rest = later;
        }

        let shared = self.shared();
        let last = shared.last.expect("an entry was just appended");
        Ok(LogAppendInfo {
            last,
            next_offset: shared.next_offset,
        })
    }

    /// Reserves disk space for `bytes` bytes of record batches, plus slack for commands and a few
    /// Raft-internal entries. The space stays available even if the disk fills up. `bytes` is
    /// counted from the end of the log, so it includes unused earlier reservations.
    ///
    /// # Errors
    /// [`LogError::Full`] if there is not enough space, not counting the space kept for commands.
    /// Nothing was changed.
    pub fn reserve(&self, bytes: u64) -> Result<(), LogError> {
        let mut writer = self.writer();
        self.check_writable(&writer)?;
        let needed = bytes.saturating_add(SLACK_BYTES);
        let Some(first) = self.shared().next_index() else {
            // The first index is not known yet. Raft appends its first entry without a reservation,
            // before any batch.
            return self.check_space(needed).map(drop);
        };

        let segment = match self.active().filter(|active| fits(active, bytes)) {
            Some(segment) => segment,
            None => {
                self.check_space(needed)?;
                self.roll_to(&mut writer, first, needed)?
            }
        };

        let (end, missing) = {
            let state = segment.lock();
            (
                state.end.pos,
                state
                    .end
                    .pos
                    .saturating_add(needed)
                    .saturating_sub(state.allocated),
            )
        };
        let room = if missing == 0 {
            0
        } else {
            self.check_space(missing)?
        };
        allocate(&segment, end.saturating_add(needed), room)?;
        raise_limit(&segment, bytes);
        segment.lock().reserved_at = Some(end);
        Ok(())
    }

    /// Returns whether the active segment already has space for `bytes` bytes, so that
    /// [`Log::reserve`] is not needed. Does not block.
    #[must_use]
    pub fn has_reserved(&self, bytes: u64) -> bool {
        let shared = self.shared();
        let is_usable = shared.has_active && self.check_not_failed().is_ok();
        let Some(active) = shared.segments.last().filter(|_| is_usable) else {
            return false;
        };
        let mut state = active.lock();
        let end = state.end.pos.saturating_add(bytes);
        let fits = end <= state.limit && end.saturating_add(SLACK_BYTES) <= state.allocated;
        if fits {
            state.reserved_at = Some(state.end.pos);
        }
        fits
    }

    /// Reserves disk space for commands. Commands may use the space that is off limits to record
    /// batches, so that commands that free up space (advancing the log start offset, deleting a
    /// topic, changing configs) can be written on a full disk.
    ///
    /// # Errors
    /// [`LogError::Full`] if the space kept for commands is also used up. Nothing was changed.
    pub fn reserve_command(&self, bytes: u64) -> Result<(), LogError> {
        let mut writer = self.writer();
        self.check_writable(&writer)?;
        let needed = bytes.saturating_add(SLACK_BYTES);
        let Some(first) = self.shared().next_index() else {
            return if self.disk.space()?.free_bytes < needed {
                Err(LogError::Full)
            } else {
                Ok(())
            };
        };

        let active = self.active();
        let granted = match active.as_ref().filter(|active| fits(active, bytes)) {
            Some(active) => {
                let end = active.lock().end.pos;
                // Limit preallocation, or the first few logs would consume all the space kept for
                // commands.
                allocate(
                    active,
                    end.saturating_add(needed),
                    self.disk.space().map_or(0, space_for_batches),
                )
            }
            None => self.roll_to(&mut writer, first, needed).map(drop),
        };

        match (granted, active) {
            (Err(LogError::Full), Some(active)) => {
                // On a full disk, let the active segment exceed its size limit and write the
                // command into its slack space.
                let end = active.lock().end.pos;
                allocate(
                    &active,
                    end.saturating_add(bytes).saturating_add(RAFT_BYTES),
                    u64::MAX,
                )?;
                raise_limit(&active, bytes);
                Ok(())
            }
            (granted, _) => granted,
        }
    }

    /// Returns the number of bytes that may be allocated for record batches, or an error if that is
    /// less than `bytes`.
    fn check_space(&self, bytes: u64) -> Result<u64, LogError> {
        let room = space_for_batches(self.disk.space()?);
        if room < bytes {
            Err(LogError::Full)
        } else {
            Ok(room)
        }
    }

    /// Returns whether the active segment should be rolled because of its age. This applies only to
    /// a segment whose batches have no timestamps, which is due `segment.ms` after the first call.
    ///
    /// Segments with timestamps are rolled by [`Log::append`], which relies on this method to load
    /// the segment's first timestamp. The first call after startup may therefore block briefly.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn roll_due(&self, now: Timestamp) -> Result<bool, LogError> {
        let Some(active) = self.active() else {
            return Ok(false);
        };
        let end = active.lock().end.offset;
        if end == active.name.first_offset || self.first_timestamp_of(&active)? != NO_TIMESTAMP {
            return Ok(false);
        }
        let span_ms = self.writer().config.span_ms(self.id, active.name);
        let seen = *active.lock().first_age_check.get_or_insert(now);
        Ok(now.0.saturating_sub(seen.0) >= span_ms)
    }

    /// Returns whether appends roll the active segment by age, so that [`Log::roll_due`] is not
    /// needed. Does not block.
    #[must_use]
    pub fn rolls_by_timestamp(&self) -> bool {
        self.active()
            .is_some_and(|active| active.lock().first_batch_time().is_some())
    }

    /// Rolls to a new segment, unless the active segment is empty.
    ///
    /// # Errors
    /// [`LogError::Full`] if there is no space for a new segment. Nothing was changed.
    pub fn roll(&self) -> Result<(), LogError> {
        let mut writer = self.writer();
        self.check_writable(&writer)?;
        let next = self.shared().next_index();
        let (Some(first), Some(active)) = (next, self.active()) else {
            return Ok(());
        };
        let (end, reserved) = {
            let state = active.lock();
            (state.end.pos, state.allocated.saturating_sub(state.end.pos))
        };
        if end > 0 {
            // Carry the space reserved in the old segment over to the new one.
            let segment = self.roll_to(&mut writer, first, reserved.max(SLACK_BYTES))?;
            raise_limit(&segment, reserved);
        }
        Ok(())
    }

    /// Returns the segment to append `entry` to: the active segment if the entry fits, otherwise a
    /// new one.
    fn segment_for(
        &self,
        writer: &mut Writer,
        entry: &StampedEntry,
    ) -> Result<Arc<Segment>, LogError> {
        let active = self.active();
        if let Some(active) = active.as_ref().filter(|active| fits(active, entry.size())) {
            let (since, reserved) = {
                let state = active.lock();
                (
                    state.first_batch_time(),
                    state.allocated.saturating_sub(state.end.pos),
                )
            };
            if !exceeds_time_span(since, writer.config.span_ms(self.id, active.name), entry) {
                return Ok(Arc::clone(active));
            }
            // Carry the space reserved in the old segment over to the new one.
            return match self.roll_to(writer, entry.id.index, reserved.max(entry.size())) {
                Err(LogError::Full) => Ok(Arc::clone(active)),
                rolled => rolled.inspect(|segment| raise_limit(segment, reserved)),
            };
        }

        match (self.roll_to(writer, entry.id.index, entry.size()), active) {
            // On a full disk, let the active segment exceed its size limit, because a failed append
            // would shut down the Raft group.
            (Err(LogError::Full), Some(active)) => {
                let end = active.lock().end.pos;
                allocate(&active, end + entry.size(), u64::MAX).map(|()| active)
            }
            (rolled, _) => rolled,
        }
    }

    /// Starts a new segment at the end of the log, with space for `bytes` bytes.
    fn roll_to(
        &self,
        writer: &mut Writer,
        first: RaftIndex,
        bytes: u64,
    ) -> Result<Arc<Segment>, LogError> {
        self.write_tail()?;
        let name = self.shared().next_name(first, writer.generation);
        let segment = self.create(writer, name, bytes)?;
        let sealed = {
            let mut shared = self.shared_mut();
            let sealed = shared
                .segments
                .last()
                .filter(|_| shared.has_active)
                .cloned();
            if let Some(sealed) = &sealed {
                sealed.lock().sealed = true;
            }
            shared.activate(&segment);
            sealed
        };

        if let Some(sealed) = sealed {
            // Release the unused preallocated space. This is safe because no mapped view extends
            // past the end of the data.
            let end = sealed.lock().end.pos;
            if let Err(error) = sealed.file.set_len(end) {
                return Err(self.stop(error));
            }
            sealed.file.close_when_idle();
            self.write_index_later(&sealed);
        }
        Ok(segment)
    }

    /// Creates a segment file and preallocates at least `bytes` bytes, or more if the disk has
    /// space.
    pub(super) fn create(
        &self,
        writer: &mut Writer,
        name: SegmentName,
        bytes: u64,
    ) -> Result<Arc<Segment>, LogError> {
        let limit = writer.config.segment_bytes;
        let ahead = bytes.max(allocation_step(0, 0).min(limit));
        let create = |space| {
            let created = Segment::create(self.disk.as_ref(), &self.dir, name, space, limit);
            created.map_err(|error| self.stop_unless_full(error.into()))
        };
        let segment = match create(ahead) {
            Err(LogError::Full) if ahead > bytes => create(bytes)?,
            created => created?,
        };

        if writer.last_durable_generation != name.generation {
            // The first file of a generation supersedes older entries. If a power failure lost only
            // this file, later files of the generation would appear to continue the superseded
            // entries. Sync its directory entry before any later file is created.
            self.disk
                .sync_dir(&self.dir)
                .map_err(|error| self.stop(error))?;
            writer.last_durable_generation = name.generation;
        }
        Ok(segment)
    }

    fn write(&self, segment: &Segment, pos: u64, entries: &[StampedEntry]) -> Result<(), LogError> {
        let budget = self.shared().tails.clone();
        segment
            .file
            .append(pos, entries, budget.as_ref())
            .map_err(|error| self.stop(error))
    }

    /// Makes written entries visible to readers.
    fn publish(&self, segment: &Arc<Segment>, entries: &[StampedEntry]) -> LogAppendInfo {
        let mut guard = self.shared_mut();
        let shared = &mut *guard;
        let mut state = segment.lock();
        shared.unflushed.push(entries);
        if !shared
            .dirty
            .back()
            .is_some_and(|last| Arc::ptr_eq(last, segment))
        {
            shared.dirty.push_back(Arc::clone(segment));
        }
        state
            .checked
            .advance_to(self.read_period.load(Ordering::Relaxed));
        state.publish(entries, |entry, at, next| {
            shared.epochs.observe(entry.id, at.offset);
            shared.recent.push(segment, entry, at, next);
        });
        shared.next_offset = state.end.offset;
        let last = entries.last().expect("an append has an entry").id;
        shared.last = Some(last);
        LogAppendInfo {
            last,
            next_offset: shared.next_offset,
        }
    }

    pub(super) fn stop(&self, error: io::Error) -> LogError {
        self.failed.store(true, Ordering::Release);
        LogError::Io(error)
    }

    fn stop_unless_full(&self, error: LogError) -> LogError {
        if !matches!(error, LogError::Full) {
            self.failed.store(true, Ordering::Release);
        }
        error
    }
}

/// Checks that `entries` continue the log, and assigns their offsets.
fn stamp(
    shared: &SharedLogState,
    entries: &[NewEntry],
    stamped: &mut Stamped,
) -> Result<(), LogError> {
    let (mut next, mut last_term) = (shared.next_index(), shared.last_term());
    let mut offset = shared.next_offset;
    stamped.reserve(entries.len());
    for entry in entries {
        let expected = next.unwrap_or(entry.id.index);
        if entry.id.index != expected {
            return Err(LogError::Gap {
                expected,
                found: entry.id,
            });
        }
        if entry.id.term < last_term {
            return Err(LogError::TermFalls {
                last: last_term,
                found: entry.id,
            });
        }
        if entry.id.term > Term::MAX {
            return Err(LogError::NotABatch(entry.id));
        }

        let one = StampedEntry::new(entry, offset).ok_or(LogError::NotABatch(entry.id))?;
        let at = SegmentPoint {
            pos: 0,
            index: expected,
            offset,
        };
        offset = at
            .step(&one.header, u64::MAX)
            .map_err(|_| LogError::OffsetsUsedUp)?
            .offset;
        (next, last_term) = (Some(expected.next()), entry.id.term);
        stamped.push(one);
    }
    Ok(())
}

/// Returns how much of a disk's free space record batches may use.
pub fn space_for_batches(space: Space) -> u64 {
    space.free_bytes.saturating_sub(kept_free(space))
}

/// Returns how much of a disk's free space compaction may use. It frees space, so it gets half of the
/// reserve.
pub(crate) fn space_for_compaction(space: Space) -> u64 {
    space.free_bytes.saturating_sub(kept_free(space) / 2)
}

/// Returns whether a disk counts as full: so little space is left for record batches that large
/// ones are rejected and the others soon will be. `margin` multiplies the default threshold.
pub fn is_disk_full(space: Space, margin: u64) -> bool {
    space_for_batches(space) <= margin * kept_free(space) / 4
}

/// Returns whether a follower may write `bytes` bytes of coordinator records into the reserved free
/// space. Such records may end transactions, but only the leader knows whether they do, so they
/// must leave part of the reserve for commands.
pub fn has_reserve_left(space: Space, bytes: u64) -> bool {
    space.free_bytes.saturating_sub(bytes) > kept_free(space) / 4
}

fn kept_free(space: Space) -> u64 {
    KEPT_FREE_BYTES.min(space.total_bytes / KEPT_FREE_PART)
}

/// Returns the max timestamp of a batch, if it has one.
fn time_of(entry: &StampedEntry) -> Option<Timestamp> {
    Some(Timestamp(entry.header.max_timestamp)).filter(|time| *time > NO_TIMESTAMP)
}

/// Returns whether the batch's timestamp is more than `span_ms` after the segment's first timestamp
/// (`since`), so that the batch starts a new segment.
fn exceeds_time_span(since: Option<Timestamp>, span_ms: i64, entry: &StampedEntry) -> bool {
    let (Some(since), Some(time)) = (since, time_of(entry)) else {
        return false;
    };
    time.0.saturating_sub(since.0) > span_ms
}

/// Returns whether an entry of `bytes` bytes fits within the segment's size limit. Any entry fits
/// into an empty segment.
fn fits(segment: &Arc<Segment>, bytes: u64) -> bool {
    let state = segment.lock();
    state.end.pos == 0 || state.end.pos.saturating_add(bytes) <= state.limit
}

/// Raises the segment's size limit so that `bytes` more bytes fit.
fn raise_limit(segment: &Segment, bytes: u64) {
    let mut state = segment.lock();
    state.limit = state.limit.max(state.end.pos.saturating_add(bytes));
}

/// Allocates the segment file up to position `needed`, and preallocates further if `room` and the
/// free disk space allow.
fn allocate(segment: &Segment, needed: u64, room: u64) -> Result<(), LogError> {
    let (allocated, end, limit, idle_end) = {
        let state = segment.lock();
        (state.allocated, state.end.pos, state.limit, state.idle_end)
    };
    if needed <= allocated {
        return Ok(());
    }

    let ahead = needed.max(
        (end + allocation_step(end, idle_end))
            .min(limit.saturating_add(SLACK_BYTES))
            .min(allocated.saturating_add(room)),
    );
    let to = match segment.file.allocate(allocated, ahead - allocated) {
        Ok(()) => ahead,
        Err(_) if ahead > needed => {
            segment.file.allocate(allocated, needed - allocated)?;
            needed
        }
        Err(error) => return Err(error.into()),
    };
    segment.lock().allocated = to;
    Ok(())
}

/// Allocates [`SLACK_BYTES`] past the end of a log that is being opened, shrunk or closed, or less
/// if the disk is nearly full. Returns the end of the allocated space.
pub(super) fn allocate_slack(file: &dyn DiskFile, end: u64) -> io::Result<u64> {
    let mut bytes = SLACK_BYTES;
    while bytes > 0 {
        match file.allocate(end, bytes) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => bytes /= 2,
            other => return other.map(|()| end + bytes),
        }
    }
    Ok(end)
}

/// Returns the preallocation step for a segment that is `end` bytes long, and was `idle_end` bytes
/// long when its log was last idle.
fn allocation_step(end: u64, idle_end: u64) -> u64 {
    const MIB: u64 = 1 << 20;
    if end.saturating_sub(idle_end) < SMALL_GROWTH_BYTES {
        return SLACK_BYTES + SMALL_GROWTH_BYTES;
    }
    match end {
        0..MIB => MIB,
        MIB..8_388_608 => 4 * MIB,
        8_388_608..67_108_864 => 16 * MIB,
        _ => 32 * MIB,
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use crate::entry::EntryBody;
    use crate::test_kit::{Kit, batch, entry, timed_batch};
    use crate::{LogConfig, LogError};

    const SEGMENT_BYTES: u64 = 1 << 20;

    fn at_once(kit: &Kit, index: u64, batch: bytes::Bytes) -> bool {
        let appended = kit
            .log
            .try_append(&[entry(1, index, EntryBody::Records(batch))]);
        appended.is_some_and(|appended| appended.expect("the disk works").last.index.0 == index)
    }

    #[test]
    fn try_append_declines_if_it_needs_a_new_segment_more_space_or_a_held_lock() {
        let kit = Kit::new(SEGMENT_BYTES);
        assert!(!at_once(&kit, 0, batch(0, 1, 50)), "there is no file");
        kit.append(1, batch(0, 1, 50));
        assert!(at_once(&kit, 1, batch(1, 1, 50)));
        assert!(!at_once(&kit, 2, batch(2, 1, 500_000)), "there is no space");
        kit.log.reserve(500_100).expect("there is space");
        {
            let _makes_room = kit.log.writer();
            let tried =
                thread::scope(|threads| threads.spawn(|| at_once(&kit, 2, batch(2, 1, 50))).join());
            assert!(
                !tried.expect("try_append does not block"),
                "another thread holds the writer lock"
            );
        }
        assert!(at_once(&kit, 2, batch(2, 1, 500_000)));
        kit.log.reconfigure(LogConfig {
            segment_bytes: SEGMENT_BYTES,
            segment_ms: 1_000,
            segment_jitter_ms: 0,
        });
        assert!(
            at_once(&kit, 3, timed_batch(3, 1, 50, 1_001_000)),
            "the timestamp is within segment.ms"
        );
        assert!(
            !at_once(&kit, 4, timed_batch(4, 1, 50, 1_001_001)),
            "the batch needs a new segment"
        );
        assert_eq!(kit.log.state().last.map(|last| last.index.0), Some(3));
    }

    #[test]
    fn a_closed_log_cannot_reserve_space_or_roll() {
        for is_sealed in [false, true] {
            let kit = Kit::new(SEGMENT_BYTES);
            kit.append(1, batch(0, 1, 50));
            if is_sealed {
                kit.log.close_cleanly().expect("the disk works");
            } else {
                kit.log.close();
            }
            let ops = kit.disk.ops();
            assert!(matches!(
                kit.log.reserve(2 * SEGMENT_BYTES),
                Err(LogError::Closed)
            ));
            assert!(matches!(
                kit.log.reserve_command(2 * SEGMENT_BYTES),
                Err(LogError::Closed)
            ));
            assert!(matches!(kit.log.roll(), Err(LogError::Closed)));
            assert_eq!(kit.disk.ops(), ops, "a closed log must not touch its files");
        }
    }
}

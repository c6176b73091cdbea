//! Reading by Raft index: whole entries for replication, summaries for applying, and points for checkpoints.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;

use crate::ids::{LogId, Offset, RaftIndex};
use crate::log::checkpoint::FilePosition;
use crate::log::entry::{EntrySummary, Fault, Point, RaftEntryKind, StoredEntry, body_of, kind_of, size_of, term_of};
use crate::log::epochs::EpochStart;
use crate::log::error::LogError;
use crate::log::partition_log::Log;
use crate::log::segment::entry_reader::EntryReader;
use crate::log::segment::{DamagedRange, Segment};
use crate::protocol::batch::{BatchHeader, HEADER_BYTES};

/// A point between two entries, for a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPoint {
    /// The last entry before the point.
    pub id: LogId,
    /// The base offset of the next entry.
    pub next_offset: Offset,
    /// The epoch table at that point.
    pub epochs: Vec<EpochStart>,
    /// Where the point is in this replica's files.
    pub place: FilePosition,
    /// Whether the entry is the last of a segment that is sealed.
    pub ends_segment: bool,
}

/// An entry that a walk has come to.
pub(in crate::log) struct Met<'a> {
    pub(in crate::log) at: Point,
    pub(in crate::log) header: BatchHeader,
    pub(in crate::log) next: Point,
    pub(in crate::log) bytes: &'a [u8],
}

impl Log {
    /// Reads whole, checked entries from the start of a range: at least one, then as many as fit into `max_bytes`.
    /// Blocks if they are not in memory.
    ///
    /// # Errors
    /// [`LogError::NoSuchEntries`] if the log lacks part of the range; [`LogError::Damaged`] if its first entry is
    /// damaged.
    pub fn read_entries(&self, range: Range<RaftIndex>, max_bytes: u64) -> Result<Vec<StoredEntry>, LogError> {
        if let Some(found) = self.cached_entries(&range, max_bytes)? {
            return Ok(found);
        }
        let mut entries = Vec::new();
        let mut left = max_bytes;
        self.walk(range, true, |_, met| {
            let size = size_of(&met.header);
            if !entries.is_empty() && size > left {
                return Ok(false);
            }
            left = left.saturating_sub(size);
            let id = LogId { term: term_of(&met.header), index: met.at.index };
            let body = body_of(&met.header, Bytes::copy_from_slice(met.bytes));
            entries.push(StoredEntry { id, base_offset: met.at.offset, body });
            Ok(true)
        })?;
        Ok(entries)
    }

    /// Does what [`Log::read_entries`] does if the entries are in memory, as they are on a leader until they are
    /// applied. Otherwise returns `None`. Does not block.
    ///
    /// # Errors
    /// [`LogError::NoSuchEntries`] if the log lacks part of the range.
    pub fn cached_entries(
        &self,
        range: &Range<RaftIndex>,
        max_bytes: u64,
    ) -> Result<Option<Vec<StoredEntry>>, LogError> {
        if range.is_empty() {
            return Ok(Some(Vec::new()));
        }
        self.check_range(range)?;
        Ok(self.shared_mut().recent.stored(range, max_bytes))
    }

    /// The size of an entry. Blocks.
    ///
    /// # Errors
    /// As for [`Log::read_entries`].
    pub fn size_at(&self, index: RaftIndex) -> Result<u64, LogError> {
        let mut size = 0;
        self.walk(index..index.next(), false, |_, met| {
            size = size_of(&met.header);
            Ok(false)
        })?;
        Ok(size)
    }

    /// Reads up to `max_entries` entries without their records, from the start of a range. Blocks, unless they were
    /// appended lately. Entries below the range must be applied: they may leave memory.
    ///
    /// # Errors
    /// As for [`Log::read_entries`].
    pub fn summaries(&self, range: Range<RaftIndex>, max_entries: usize) -> Result<Vec<EntrySummary>, LogError> {
        if let Some(found) = self.cached_summaries(&range, max_entries) {
            return Ok(found);
        }
        let wanted = usize::try_from(range.end.0.saturating_sub(range.start.0)).unwrap_or(usize::MAX).min(max_entries);
        let mut found = Vec::new();
        self.walk(range, false, |_, met| {
            let body = |kind| (kind, Bytes::copy_from_slice(&met.bytes[HEADER_BYTES..]));
            let raft_body = kind_of(&met.header).map(body);
            found.push(EntrySummary {
                id: LogId { term: term_of(&met.header), index: met.at.index },
                header: met.header,
                size_bytes: u32::try_from(size_of(&met.header)).expect("an entry is at most 2 GiB"),
                raft_body,
                starts_segment: met.at.pos == 0,
            });
            Ok(found.len() < wanted)
        })?;
        Ok(found)
    }

    /// Does what [`Log::summaries`] does if the entries are in memory, otherwise returns `None`. Does not block.
    #[must_use]
    pub fn cached_summaries(&self, range: &Range<RaftIndex>, max_entries: usize) -> Option<Vec<EntrySummary>> {
        let wanted = usize::try_from(range.end.0.saturating_sub(range.start.0)).unwrap_or(usize::MAX).min(max_entries);
        if wanted == 0 {
            return Some(Vec::new());
        }
        let mut shared = self.shared_mut();
        let inside = range.start >= shared.first_index() && Some(range.end) <= shared.next_index();
        let found = shared.recent.summaries(range.start, wanted).filter(|_| inside)?;
        shared.recent.applied(range.start);
        Some(found)
    }

    /// The ids and bodies of the last `max` membership entries in a range, newest first. Blocks.
    ///
    /// # Errors
    /// As for [`Log::read_entries`].
    pub fn memberships(&self, range: Range<RaftIndex>, max: usize) -> Result<Vec<(LogId, Bytes)>, LogError> {
        let mut found = Vec::new();
        self.walk(range, false, |_, met| {
            if kind_of(&met.header) == Some(RaftEntryKind::Membership) {
                let id = LogId { term: term_of(&met.header), index: met.at.index };
                found.push((id, Bytes::copy_from_slice(&met.bytes[HEADER_BYTES..])));
            }
            Ok(true)
        })?;
        found.reverse();
        found.truncate(max);
        Ok(found)
    }

    /// The id of the entry at `index`, if the log has it or it is the Raft cut.
    #[must_use]
    pub fn id_at(&self, index: RaftIndex) -> Option<LogId> {
        let shared = self.shared();
        if let Some(purged) = shared.purged.filter(|purged| purged.index >= index) {
            return Some(purged).filter(|purged| purged.index == index);
        }
        let inside = shared.last.is_some_and(|last| index <= last.index) && index >= shared.first_index();
        shared.epochs.term_at(index).filter(|_| inside).map(|term| LogId { term, index })
    }

    /// The last entry of each term in a range, oldest first, without reading any; `None` if not all terms are known.
    #[must_use]
    pub fn last_ids(&self, range: RangeInclusive<RaftIndex>) -> Option<Vec<LogId>> {
        self.shared().epochs.last_ids(range)
    }

    /// Where each term begins, as far back as the log knows.
    #[must_use]
    pub fn epochs(&self) -> Vec<EpochStart> {
        self.shared().epochs.starts().to_vec()
    }

    /// The point after the entry with this index, for a checkpoint. Blocks, unless it was appended lately.
    ///
    /// # Errors
    /// [`LogError::NoSuchEntries`], [`LogError::Damaged`].
    pub fn point_at(&self, index: RaftIndex) -> Result<LogPoint, LogError> {
        let recent = {
            let shared = self.shared();
            shared.recent.behind(index).map(|(id, segment, next)| (id, Arc::clone(segment), next))
        };
        let (id, segment, next) = match recent {
            Some(found) => found,
            None => {
                let mut found = None;
                self.walk(index..index.next(), false, |segment, met| {
                    let id = LogId { term: term_of(&met.header), index };
                    found = Some((id, Arc::clone(segment), met.next));
                    Ok(false)
                })?;
                found.expect("a range of one that is in the log has one entry")
            }
        };
        let ends_segment = {
            let state = segment.lock();
            state.sealed && state.end == next
        };
        Ok(LogPoint {
            id,
            next_offset: next.offset,
            epochs: self.shared().epochs.upto(index),
            place: FilePosition { segment: segment.name, position: next.pos },
            ends_segment,
        })
    }

    /// Calls `each` for the entries of a range (read in full if `whole`) until it returns `false`. Damage to the first
    /// entry is an error; later damage ends the walk.
    pub(in crate::log) fn walk(
        &self,
        range: Range<RaftIndex>,
        whole: bool,
        mut each: impl FnMut(&Arc<Segment>, &Met<'_>) -> Result<bool, LogError>,
    ) -> Result<(), LogError> {
        if range.is_empty() {
            return Ok(());
        }
        self.check_range(&range)?;
        let mut index = range.start;
        while index < range.end {
            let segment = {
                let shared = self.shared();
                shared.segment_of_index(index).cloned().ok_or_else(|| no_such(&range, shared.first_index(), index))?
            };
            let (mut at, end) = self.seek_index(&segment, index)?;
            let mut walker = if whole { segment.entries(end.pos) } else { segment.headers(end.pos) };
            while at.pos < end.pos && at.index < range.end {
                let wanted = (at.index >= index).then_some(whole);
                let (header, next) = match self.met(&segment, &mut walker, at, wanted)? {
                    Ok(step) => step,
                    Err(bad) if bad.to.index <= index => {
                        at = bad.to;
                        continue;
                    }
                    Err(_) if index > range.start => return Ok(()),
                    Err(bad) => return Err(LogError::Damaged(Box::new(segment.damage(bad)))),
                };
                if at.index >= index {
                    let wanted = if whole || has_body(&header) { header.size_bytes() } else { HEADER_BYTES };
                    let bytes = walker.bytes(at.pos, wanted)?;
                    if !each(&segment, &Met { at, header, next, bytes })? {
                        return Ok(());
                    }
                    index = next.index;
                }
                at = next;
            }
            if index >= range.end {
                break;
            }
            if index < end.index {
                // The next file's name says that this one has more entries.
                self.note_missing(&segment, at, end);
                return match index > range.start {
                    true => Ok(()),
                    false => Err(LogError::Damaged(Box::new(segment.missing(at, end)))),
                };
            }
            let shared = self.shared();
            if shared.segment_of_index(index).is_none_or(|next| Arc::ptr_eq(next, &segment)) {
                return Err(no_such(&range, shared.first_index(), index));
            }
        }
        Ok(())
    }

    /// Reads the entry at a point, and notes damage. `wanted`: `None` to skip the entry, otherwise whether to read all.
    fn met(
        &self,
        segment: &Arc<Segment>,
        walker: &mut EntryReader<'_>,
        at: Point,
        wanted: Option<bool>,
    ) -> std::io::Result<Result<(BatchHeader, Point), DamagedRange>> {
        let known = segment.lock().bad_at(at.pos);
        if let Some(bad) = known {
            return Ok(Err(bad));
        }
        let met = match wanted {
            Some(whole) => self.checked(walker, at, whole)?,
            None => walker.header(at)?,
        };
        match met {
            Ok(met) => Ok(Ok(met)),
            Err(fault) => self.record_damage(segment, at, fault).map(Err),
        }
    }

    /// Reads the entry at a point, and checks its term. Checks its CRC, too, if `whole` is set or its body is read.
    fn checked(
        &self,
        walker: &mut EntryReader<'_>,
        at: Point,
        whole: bool,
    ) -> std::io::Result<Result<(BatchHeader, Point), Fault>> {
        let found = match walker.header(at)? {
            Ok((header, _)) if whole || has_body(&header) => walker.entry(at)?,
            other => other,
        };
        Ok(found.and_then(|(header, next)| match self.shared().epochs.term_at(at.index) {
            Some(term) if term != term_of(&header) => Err(Fault::Epoch(header.leader_epoch)),
            Some(_) | None => Ok((header, next)),
        }))
    }

    /// Where a walk to the entry with this index begins, and the segment's end.
    pub(in crate::log) fn seek_index(
        &self,
        segment: &Arc<Segment>,
        index: RaftIndex,
    ) -> Result<(Point, Point), LogError> {
        let (seek, end) = {
            let state = segment.lock();
            (state.seek_index(index), state.end)
        };
        if let Some(seek) = seek {
            return Ok((seek.from, seek.end));
        }
        if index == segment.name.first_index {
            // Raft asks for it at each start, and to load the index might mean to read all headers of the segment.
            return Ok((Point::start_of(segment.name), end));
        }
        self.load_index(segment)?;
        let state = segment.lock();
        Ok(state.seek_index(index).map_or((Point::start_of(segment.name), state.end), |seek| (seek.from, seek.end)))
    }

    fn check_range(&self, range: &Range<RaftIndex>) -> Result<(), LogError> {
        let shared = self.shared();
        let end = shared.next_index().unwrap_or(RaftIndex(0));
        if range.start < shared.first_index() || range.end > end {
            return Err(no_such(range, shared.first_index(), end));
        }
        Ok(())
    }
}

/// Whether an entry's body is read with its header: that of Raft's own entries is, but not that of placeholders.
fn has_body(header: &BatchHeader) -> bool {
    kind_of(header).is_some_and(|kind| kind != RaftEntryKind::Lost)
}

fn no_such(asked: &Range<RaftIndex>, first: RaftIndex, end: RaftIndex) -> LogError {
    LogError::NoSuchEntries { asked: asked.clone(), has: first..end }
}

//! Reads by Raft index: complete entries for replication, summaries for the state machine, and
//! positions for checkpoints.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset, RaftIndex};
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};

use crate::checkpoint::FilePosition;
use crate::entry::{
    EntryFault, EntrySummary, RaftEntryKind, SegmentPoint, StoredEntry, body_of, kind_of, size_of,
    term_of,
};
use crate::epochs::EpochStart;
use crate::error::LogError;
use crate::partition_log::Log;
use crate::segment::entry_reader::EntryReader;
use crate::segment::{CorruptSpan, Segment};

/// A boundary between two log entries, with the data needed to take a checkpoint there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPoint {
    /// The last entry before the boundary.
    pub id: LogId,
    /// The base offset of the next entry.
    pub next_offset: Offset,
    /// The epoch table as of entry `id`.
    pub epochs: Vec<EpochStart>,
    /// The position of the boundary in this replica's files.
    pub place: FilePosition,
    /// Whether entry `id` is the last entry of a sealed segment.
    pub ends_segment: bool,
}

/// An entry visited during a scan of the log.
pub(crate) struct ScannedEntry<'a> {
    pub(crate) at: SegmentPoint,
    pub(crate) header: BatchHeader,
    pub(crate) next: SegmentPoint,
    pub(crate) bytes: &'a [u8],
}

impl Log {
    /// Reads and verifies complete entries from the start of `range`: at least one, and more while
    /// they fit in `max_bytes`. Blocks if the entries are not cached.
    ///
    /// # Errors
    /// [`LogError::NoSuchEntries`] if part of the range is not in the log, or [`LogError::Damaged`]
    /// if the first entry is corrupt.
    pub fn read_entries(
        &self,
        range: Range<RaftIndex>,
        max_bytes: u64,
    ) -> Result<Vec<StoredEntry>, LogError> {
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
            let id = LogId {
                term: term_of(&met.header),
                index: met.at.index,
            };
            let body = body_of(&met.header, Bytes::copy_from_slice(met.bytes));
            entries.push(StoredEntry {
                id,
                base_offset: met.at.offset,
                body,
            });
            Ok(true)
        })?;
        Ok(entries)
    }

    /// Like [`Log::read_entries`], but does not block, and returns `None` if the entries are not
    /// cached. A leader caches entries until they are applied.
    ///
    /// # Errors
    /// [`LogError::NoSuchEntries`] if part of the range is not in the log.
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

    /// Returns the size in bytes of the entry at `index`. Blocks.
    ///
    /// # Errors
    /// Returns the same errors as [`Log::read_entries`].
    pub fn size_at(&self, index: RaftIndex) -> Result<u64, LogError> {
        let mut size = 0;
        self.walk(index..index.next(), false, |_, met| {
            size = size_of(&met.header);
            Ok(false)
        })?;
        Ok(size)
    }

    /// Reads the summaries of up to `max_entries` entries from the start of `range`. Blocks unless
    /// the entries were appended recently. All entries before the range must already be applied,
    /// because this call may evict them from the cache.
    ///
    /// # Errors
    /// Returns the same errors as [`Log::read_entries`].
    pub fn summaries(
        &self,
        range: Range<RaftIndex>,
        max_entries: usize,
    ) -> Result<Vec<EntrySummary>, LogError> {
        if let Some(found) = self.cached_summaries(&range, max_entries) {
            return Ok(found);
        }

        let wanted = usize::try_from(range.end.0.saturating_sub(range.start.0))
            .unwrap_or(usize::MAX)
            .min(max_entries);
        let mut found = Vec::new();
        self.walk(range, false, |_, met| {
            let body = |kind| (kind, Bytes::copy_from_slice(&met.bytes[HEADER_BYTES..]));
            let raft_body = kind_of(&met.header).map(body);
            found.push(EntrySummary {
                id: LogId {
                    term: term_of(&met.header),
                    index: met.at.index,
                },
                header: met.header,
                size_bytes: u32::try_from(size_of(&met.header)).expect("an entry is at most 2 GiB"),
                raft_body,
                starts_segment: met.at.pos == 0,
            });
            Ok(found.len() < wanted)
        })?;
        Ok(found)
    }

    /// Like [`Log::summaries`], but does not block, and returns `None` if the entries are not
    /// cached.
    #[must_use]
    pub fn cached_summaries(
        &self,
        range: &Range<RaftIndex>,
        max_entries: usize,
    ) -> Option<Vec<EntrySummary>> {
        let wanted = usize::try_from(range.end.0.saturating_sub(range.start.0))
            .unwrap_or(usize::MAX)
            .min(max_entries);
        if wanted == 0 {
            return Some(Vec::new());
        }
        let mut shared = self.shared_mut();
        let inside = range.start >= shared.first_index() && Some(range.end) <= shared.next_index();
        let found = shared
            .recent
            .summaries(range.start, wanted)
            .filter(|_| inside)?;
        shared.recent.applied(range.start);
        Some(found)
    }

    /// Returns the ids and payloads of the last `max` membership entries in `range`, newest first.
    /// Blocks.
    ///
    /// # Errors
    /// Returns the same errors as [`Log::read_entries`].
    pub fn memberships(
        &self,
        range: Range<RaftIndex>,
        max: usize,
    ) -> Result<Vec<(LogId, Bytes)>, LogError> {
        let mut found = Vec::new();
        self.walk(range, false, |_, met| {
            if kind_of(&met.header) == Some(RaftEntryKind::Membership) {
                let id = LogId {
                    term: term_of(&met.header),
                    index: met.at.index,
                };
                found.push((id, Bytes::copy_from_slice(&met.bytes[HEADER_BYTES..])));
            }
            Ok(true)
        })?;
        found.reverse();
        found.truncate(max);
        Ok(found)
    }

    /// Returns the id of the entry at `index`, if it is in the log or is the last purged entry.
    #[must_use]
    pub fn id_at(&self, index: RaftIndex) -> Option<LogId> {
        let shared = self.shared();
        if let Some(purged) = shared.purged.filter(|purged| purged.index >= index) {
            return Some(purged).filter(|purged| purged.index == index);
        }
        let inside =
            shared.last.is_some_and(|last| index <= last.index) && index >= shared.first_index();
        shared
            .epochs
            .term_at(index)
            .filter(|_| inside)
            .map(|term| LogId { term, index })
    }

    /// Returns the id of the last entry of each term in `range`, oldest first, without disk access.
    /// Returns `None` if any of the terms is unknown.
    #[must_use]
    pub fn last_ids(&self, range: RangeInclusive<RaftIndex>) -> Option<Vec<LogId>> {
        self.shared().epochs.last_ids(range)
    }

    /// Returns the start of each term in the log's epoch table.
    #[must_use]
    pub fn epochs(&self) -> Vec<EpochStart> {
        self.shared().epochs.starts().to_vec()
    }

    /// Returns the boundary after the entry at `index`, for taking a checkpoint. Blocks unless the
    /// entry was appended recently.
    ///
    /// # Errors
    /// [`LogError::NoSuchEntries`] if the entry is not in the log, or [`LogError::Damaged`] if it
    /// is corrupt.
    pub fn point_at(&self, index: RaftIndex) -> Result<LogPoint, LogError> {
        let recent = {
            let shared = self.shared();
            shared
                .recent
                .end_of_entry(index)
                .map(|(id, segment, next)| (id, Arc::clone(segment), next))
        };
        let (id, segment, next) = match recent {
            Some(found) => found,
            None => {
                let mut found = None;
                self.walk(index..index.next(), false, |segment, met| {
                    let id = LogId {
                        term: term_of(&met.header),
                        index,
                    };
                    found = Some((id, Arc::clone(segment), met.next));
                    Ok(false)
                })?;
                found.expect("a successful scan of one index visits one entry")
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
            place: FilePosition {
                segment: segment.name,
                position: next.pos,
            },
            ends_segment,
        })
    }

    /// Calls `each` for every entry in `range` until it returns `false`. Record batches are read in
    /// full only if `whole` is set. Returns an error if the first entry is corrupt, and stops early
    /// if a later entry is.
    pub(crate) fn walk(
        &self,
        range: Range<RaftIndex>,
        whole: bool,
        mut each: impl FnMut(&Arc<Segment>, &ScannedEntry<'_>) -> Result<bool, LogError>,
    ) -> Result<(), LogError> {
        if range.is_empty() {
            return Ok(());
        }
        self.check_range(&range)?;

        let mut index = range.start;
        while index < range.end {
            let segment = {
                let shared = self.shared();
                shared
                    .segment_of_index(index)
                    .cloned()
                    .ok_or_else(|| no_such(&range, shared.first_index(), index))?
            };
            let (mut at, end) = self.seek_index(&segment, index)?;
            let mut walker = if whole {
                segment.entries(end.pos)
            } else {
                segment.headers(end.pos)
            };
            while at.pos < end.pos && at.index < range.end {
                let wanted = (at.index >= index).then_some(whole);
                let (header, next) =
                    match self.scan_entry(&segment, &mut walker, at, end, wanted)? {
                        Ok(step) => step,
                        Err(bad) if bad.to.index <= index => {
                            at = bad.to;
                            continue;
                        }
                        Err(_) if index > range.start => return Ok(()),
                        Err(bad) => {
                            return Err(LogError::Damaged(Box::new(segment.corrupt_range(bad))));
                        }
                    };
                if at.index >= index {
                    let wanted = if whole || has_body(&header) {
                        header.size_bytes()
                    } else {
                        HEADER_BYTES
                    };
                    let bytes = walker.bytes(at.pos, wanted)?;
                    if !each(
                        &segment,
                        &ScannedEntry {
                            at,
                            header,
                            next,
                            bytes,
                        },
                    )? {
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
                // According to the next segment's name, this segment should contain more entries.
                self.note_missing(&segment, at, end);
                return match index > range.start {
                    true => Ok(()),
                    false => Err(LogError::Damaged(Box::new(segment.missing(at, end)))),
                };
            }
            let shared = self.shared();
            if shared
                .segment_of_index(index)
                .is_none_or(|next| Arc::ptr_eq(next, &segment))
            {
                return Err(no_such(&range, shared.first_index(), index));
            }
        }
        Ok(())
    }

    /// Reads the entry at `at` and records any corruption. `wanted` is `None` if the entry is only
    /// being skipped, `Some(true)` to read it in full, and `Some(false)` to read it without its
    /// records.
    fn scan_entry(
        &self,
        segment: &Arc<Segment>,
        walker: &mut EntryReader<'_>,
        at: SegmentPoint,
        end: SegmentPoint,
        wanted: Option<bool>,
    ) -> std::io::Result<Result<(BatchHeader, SegmentPoint), CorruptSpan>> {
        let known = segment.lock().corruption_at(at.pos);
        if let Some(bad) = known {
            return Ok(Err(bad));
        }
        let met = match wanted {
            Some(whole) => self.read_verified(walker, at, end, whole)?,
            None => walker.confirmed_header(at, end)?,
        };
        match met {
            Ok(met) => Ok(Ok(met)),
            Err(fault) => self.record_corruption(segment, at, fault).map(Err),
        }
    }

    /// Reads the entry at `at` and verifies its term. Also verifies the CRC if `whole` is set or
    /// the entry's body is read anyway.
    fn read_verified(
        &self,
        walker: &mut EntryReader<'_>,
        at: SegmentPoint,
        end: SegmentPoint,
        whole: bool,
    ) -> std::io::Result<Result<(BatchHeader, SegmentPoint), EntryFault>> {
        let found = match walker.header(at)? {
            Ok((header, _)) if whole || has_body(&header) => walker.entry(at)?,
            _ => walker.confirmed_header(at, end)?,
        };
        Ok(found.and_then(
            |(header, next)| match self.shared().epochs.term_at(at.index) {
                Some(term) if term != term_of(&header) => {
                    Err(EntryFault::Epoch(header.leader_epoch))
                }
                Some(_) | None => Ok((header, next)),
            },
        ))
    }

    /// Returns the position from which to scan for the entry at `index`, and the end of the
    /// segment.
    pub(crate) fn seek_index(
        &self,
        segment: &Arc<Segment>,
        index: RaftIndex,
    ) -> Result<(SegmentPoint, SegmentPoint), LogError> {
        let (seek, end) = {
            let state = segment.lock();
            (state.seek_index(index), state.end)
        };
        if let Some(seek) = seek {
            return Ok((seek.from, seek.end));
        }
        if index == segment.name.first_index {
            // Raft reads this entry at every startup, so avoid loading the index, which could
            // require scanning all headers in the segment.
            return Ok((SegmentPoint::start_of(segment.name), end));
        }
        self.load_index(segment)?;
        let state = segment.lock();
        Ok(state
            .seek_index(index)
            .map_or((SegmentPoint::start_of(segment.name), state.end), |seek| {
                (seek.from, seek.end)
            }))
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

/// Returns whether an entry's body is read along with its header. This is true for Raft-internal
/// entries other than lost-entry placeholders.
fn has_body(header: &BatchHeader) -> bool {
    kind_of(header).is_some_and(|kind| kind != RaftEntryKind::Lost)
}

fn no_such(asked: &Range<RaftIndex>, first: RaftIndex, end: RaftIndex) -> LogError {
    LogError::NoSuchEntries {
        asked: asked.clone(),
        has: first..end,
    }
}

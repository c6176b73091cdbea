//! Finds the aborted transactions in an offset range, for `read_committed` consumers. The lookups
//! block.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{Offset, ProducerId};
use ottla_protocol::marker::Marker;

use crate::aborted_index::{AbortedIndex, AbortedTxn, TransactionalBatch};
use crate::entry::{EntryFault, SegmentPoint, kind_of};
use crate::error::ReadError;
use crate::name::ABORTED;
use crate::partition_log::Log;
use crate::segment::Segment;

/// The number of segment bytes to index in one step.
const STEP_BYTES: u64 = if cfg!(test) { 512 } else { 4 << 20 };

impl Log {
    /// Returns the aborted transactions that have records in `range`, sorted by marker offset. The
    /// range must end at or before the last stable offset, so that all their markers are below
    /// `high_watermark`.
    ///
    /// # Errors
    /// Returns the same errors as [`Log::read`]. Any corruption between the start of the range's
    /// first segment and the last required marker is an error.
    pub fn aborted(
        &self,
        range: &Range<Offset>,
        high_watermark: Offset,
    ) -> Result<Vec<AbortedTxn>, ReadError> {
        let (mut found, mut open) = (Vec::new(), BTreeMap::new());
        // Cleaned segments have no aborted records.
        let range = &(range.start.max(self.cleaned().end)..range.end);
        if range.is_empty() {
            return Ok(found);
        }

        for segment in self
            .segments_from(range.start, high_watermark)?
            .into_iter()
            .filter(|it| it.cleaned.is_none())
        {
            if segment.name.first_offset >= range.end && open.is_empty() {
                break;
            }
            // Loading the index also evicts the indexes of segments that have not been read
            // recently.
            self.load_index(&segment)?;
            while !collect(&segment, range, high_watermark, &mut open, &mut found) {
                self.index_more(&segment, high_watermark)?;
            }
        }

        // Transactions that are still open lost their markers in a repair. Nothing shows that they
        // committed, so treat them as aborted.
        found.extend(open.into_iter().map(|(producer, first)| AbortedTxn {
            marker: high_watermark,
            producer,
            first,
        }));
        // A transaction that spans segments is found in each of them, but clients expect one entry
        // per marker.
        found.sort_unstable();
        found.dedup_by_key(|aborted| (aborted.marker, aborted.producer));
        Ok(found)
    }

    /// Loads a segment's aborted transaction index from its file, or extends the loaded index by
    /// one step.
    fn index_more(&self, segment: &Arc<Segment>, high_watermark: Offset) -> Result<(), ReadError> {
        let (from, end) = {
            let state = segment.lock();
            (state.aborted.as_ref().map(|index| index.end), state.end)
        };
        let Some(from) = from else {
            let stored = segment
                .read_index_file(self.disk.as_ref(), ABORTED)?
                .and_then(|bytes| AbortedIndex::decode(&bytes).ok());
            let stored =
                stored.filter(|index| index.end.offset == end.offset && index.end.pos <= end.pos);
            let index = match (stored, self.cleaned().end) {
                (Some(stored), _) => stored,
                // Skip the compacted part of the segment. It is never queried, and no other replica
                // could repair it if it were corrupt.
                (None, cleaned) if cleaned > segment.name.first_offset => {
                    AbortedIndex::new(self.find_offset(segment, cleaned)?)
                }
                (None, _) => AbortedIndex::new(SegmentPoint::start_of(segment.name)),
            };
            segment.lock().aborted.get_or_insert(Box::new(index));
            return Ok(());
        };

        let (batches, to) = self.transactional_batches(segment, from..end, high_watermark)?;
        let mut state = segment.lock();
        let is_final = state.sealed && to.offset == state.end.offset && to.pos <= state.synced;
        // Another reader may have indexed the same step in the meantime.
        let Some(index) = state.aborted.as_mut().filter(|index| index.end == from) else {
            return Ok(());
        };
        batches.into_iter().for_each(|batch| index.add(batch));
        index.end = to;
        let file = is_final.then(|| index.encode());
        drop(state);

        if let Some(bytes) = file {
            let (disk, segment) = (Arc::clone(&self.disk), Arc::clone(segment));
            self.background.schedule(&self.disk, move || {
                if !segment.is_removed() {
                    // Errors are ignored, because the index file is only a cache.
                    drop(segment.write_index_file(disk.as_ref(), ABORTED, &bytes));
                }
            });
        }
        Ok(())
    }

    /// Reads one step of committed entries, and returns the transactional batches and the position
    /// reached. Each entry's CRC is verified, because a flipped header bit would otherwise remain
    /// in the index after the log is repaired.
    fn transactional_batches(
        &self,
        segment: &Arc<Segment>,
        part: Range<SegmentPoint>,
        high_watermark: Offset,
    ) -> Result<(Vec<TransactionalBatch>, SegmentPoint), ReadError> {
        let mut reader = segment.entries(part.end.pos);
        let (mut batches, mut at) = (Vec::new(), part.start);
        while at.offset < high_watermark.min(part.end.offset)
            && at.pos - part.start.pos < STEP_BYTES
        {
            let entry = if at.pos < part.end.pos {
                reader.entry(at)?
            } else {
                Err(EntryFault::Missing)
            };
            let (header, next) = match entry {
                Ok(entry) => entry,
                // Return the entries read so far, because the reader may not need anything past the
                // corruption.
                Err(_) if at > part.start => break,
                Err(EntryFault::Missing) => {
                    return Err(ReadError::Corrupt(Box::new(segment.missing(at, part.end))));
                }
                Err(fault) => {
                    let bad = self.record_corruption(segment, at, fault)?;
                    return Err(ReadError::Corrupt(Box::new(segment.corrupt_range(bad))));
                }
            };
            if kind_of(&header).is_none() && header.is_transactional() {
                let mut commits = None;
                if header.is_control() {
                    let marker = Marker::decode(&Bytes::copy_from_slice(
                        reader.bytes(at.pos, header.size_bytes())?,
                    ));
                    let unknown = || {
                        io::Error::other(format!(
                            "an unknown control batch at offset {}",
                            at.offset
                        ))
                    };
                    commits = Some(marker.ok_or_else(unknown)?.commits);
                }
                batches.push(TransactionalBatch {
                    producer: ProducerId(header.producer_id),
                    offset: at.offset,
                    commits,
                });
            }
            at = next;
        }
        Ok((batches, at))
    }
}

/// Adds the segment's aborted transactions in `range` to `found`. On entry, `open` holds the
/// transactions left open by earlier segments. On return, it holds those still open after this
/// segment. Returns `false` without changing anything if more of the segment must be indexed first.
fn collect(
    segment: &Segment,
    range: &Range<Offset>,
    high_watermark: Offset,
    open: &mut BTreeMap<ProducerId, Offset>,
    found: &mut Vec<AbortedTxn>,
) -> bool {
    let state = segment.lock();
    let Some(index) = &state.aborted else {
        return false;
    };
    let is_enough = index.end.offset >= range.end
        && index.open_before(range.end).next().is_none()
        && open
            .keys()
            .all(|producer| index.first_marker(*producer).is_some());
    if !is_enough && index.end.offset < high_watermark.min(state.end.offset) {
        return false;
    }

    open.retain(|&producer, &mut first| {
        let Some((marker, commits)) = index.first_marker(producer) else {
            return true;
        };
        found.extend((!commits).then_some(AbortedTxn {
            marker,
            producer,
            first,
        }));
        false
    });
    found.extend(index.aborted_in(range));
    for (producer, first) in index.open_before(range.end) {
        open.entry(producer).or_insert(first);
    }
    true
}

#[cfg(test)]
mod tests;

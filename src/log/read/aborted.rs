//! Finds the aborted transactions in a range of offsets, for readers of committed records. Blocks.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::ids::{Offset, ProducerId};
use crate::log::aborted_index::{Aborted, AbortedIndex, TransactionalBatch};
use crate::log::entry::{Fault, Point, kind_of};
use crate::log::error::ReadError;
use crate::log::name::ABORTED;
use crate::log::partition_log::Log;
use crate::log::segment::Segment;
use crate::protocol::marker::Marker;

/// Bytes of a segment that are indexed in one step.
const STEP_BYTES: u64 = if cfg!(test) { 512 } else { 4 << 20 };

impl Log {
    /// Returns the aborted transactions that have records in `range`, in the order of their markers. The range ends at
    /// the last stable offset or before, so their markers lie below `high_watermark`.
    ///
    /// # Errors
    /// As for [`Log::read`]. Damage counts from the start of the range's first segment up to the last marker needed.
    pub fn aborted(&self, range: &Range<Offset>, high_watermark: Offset) -> Result<Vec<Aborted>, ReadError> {
        let (mut found, mut open) = (Vec::new(), BTreeMap::new());
        // Cleaned segments have no aborted records.
        let range = &(range.start.max(self.cleaned().end)..range.end);
        if range.is_empty() {
            return Ok(found);
        }
        for segment in self.segments_from(range.start, high_watermark)?.into_iter().filter(|it| it.cleaned.is_none()) {
            if segment.name.first_offset >= range.end && open.is_empty() {
                break;
            }
            // This also has the log drop the indexes of segments that were not read for long.
            self.load_index(&segment)?;
            while !collect(&segment, range, high_watermark, &mut open, &mut found) {
                self.index_more(&segment, high_watermark)?;
            }
        }
        // A repair has given up the markers of these: nothing says that they were committed.
        found.extend(open.into_iter().map(|(producer, first)| Aborted { marker: high_watermark, producer, first }));
        // Several segments know a transaction that spans them. Clients count on one entry for each marker.
        found.sort_unstable();
        found.dedup_by_key(|aborted| (aborted.marker, aborted.producer));
        Ok(found)
    }

    /// Reads a segment's index from its file, or extends it by a step.
    fn index_more(&self, segment: &Arc<Segment>, high_watermark: Offset) -> Result<(), ReadError> {
        let (from, end) = {
            let state = segment.lock();
            (state.aborted.as_ref().map(|index| index.end), state.end)
        };
        let Some(from) = from else {
            let stored = segment
                .read_index_file(self.disk.as_ref(), ABORTED)?
                .and_then(|bytes| AbortedIndex::decode(&bytes).ok());
            let stored = stored.filter(|index| index.end.offset == end.offset && index.end.pos <= end.pos);
            let index = match (stored, self.cleaned().end) {
                (Some(stored), _) => stored,
                // What is cleaned is not asked for, and no other replica could mend it any more.
                (None, cleaned) if cleaned > segment.name.first_offset => {
                    AbortedIndex::new(self.find_offset(segment, cleaned)?)
                }
                (None, _) => AbortedIndex::new(Point::start_of(segment.name)),
            };
            segment.lock().aborted.get_or_insert(Box::new(index));
            return Ok(());
        };
        let (batches, to) = self.transactional_batches(segment, from..end, high_watermark)?;
        let mut state = segment.lock();
        let is_final = state.sealed && to.offset == state.end.offset && to.pos <= state.synced;
        // Another reader may have taken the same step meanwhile.
        let Some(index) = state.aborted.as_mut().filter(|index| index.end == from) else { return Ok(()) };
        batches.into_iter().for_each(|batch| index.add(batch));
        index.end = to;
        let file = is_final.then(|| index.encode());
        drop(state);
        if let Some(bytes) = file {
            let (disk, segment) = (Arc::clone(&self.disk), Arc::clone(segment));
            self.background.later(&self.disk, move || {
                if !segment.is_removed() {
                    // An error does no harm: the file is a cache.
                    drop(segment.write_index_file(disk.as_ref(), ABORTED, &bytes));
                }
            });
        }
        Ok(())
    }

    /// Reads a step of committed entries, and returns where it ended. Each is checked against its CRC: a wrong bit in a
    /// header would stay in the index after the log is mended.
    fn transactional_batches(
        &self,
        segment: &Arc<Segment>,
        part: Range<Point>,
        high_watermark: Offset,
    ) -> Result<(Vec<TransactionalBatch>, Point), ReadError> {
        let mut reader = segment.entries(part.end.pos);
        let (mut batches, mut at) = (Vec::new(), part.start);
        while at.offset < high_watermark.min(part.end.offset) && at.pos - part.start.pos < STEP_BYTES {
            let entry = if at.pos < part.end.pos { reader.entry(at)? } else { Err(Fault::Missing) };
            let (header, next) = match entry {
                Ok(entry) => entry,
                // The reader may not need what lies behind the damage.
                Err(_) if at > part.start => break,
                Err(Fault::Missing) => return Err(ReadError::Corrupt(Box::new(segment.missing(at, part.end)))),
                Err(fault) => {
                    let bad = self.record_damage(segment, at, fault)?;
                    return Err(ReadError::Corrupt(Box::new(segment.damage(bad))));
                }
            };
            if kind_of(&header).is_none() && header.is_transactional() {
                let mut commits = None;
                if header.is_control() {
                    let marker = Marker::decode(&Bytes::copy_from_slice(reader.bytes(at.pos, header.size_bytes())?));
                    let unknown = || io::Error::other(format!("an unknown control batch at offset {}", at.offset));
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

/// Adds what a segment knows of `range` to `found`. `open` has the transactions that earlier segments leave open, and
/// then those that this one does. Returns `false`, and changes nothing, if more of the segment has to be indexed first.
fn collect(
    segment: &Segment,
    range: &Range<Offset>,
    high_watermark: Offset,
    open: &mut BTreeMap<ProducerId, Offset>,
    found: &mut Vec<Aborted>,
) -> bool {
    let state = segment.lock();
    let Some(index) = &state.aborted else { return false };
    let is_enough = index.end.offset >= range.end
        && index.open_before(range.end).next().is_none()
        && open.keys().all(|producer| index.first_marker(*producer).is_some());
    if !is_enough && index.end.offset < high_watermark.min(state.end.offset) {
        return false;
    }
    open.retain(|&producer, &mut first| {
        let Some((marker, commits)) = index.first_marker(producer) else { return true };
        found.extend((!commits).then_some(Aborted { marker, producer, first }));
        false
    });
    found.extend(index.aborted_in(range));
    for (producer, first) in index.open_before(range.end) {
        open.entry(producer).or_insert(first);
    }
    true
}

#[cfg(test)]
#[path = "aborted_tests.rs"]
mod tests;

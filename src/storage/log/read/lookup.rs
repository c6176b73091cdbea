//! Looks up offsets by timestamp and by leader epoch. Timestamp lookups block.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{Offset, Term, Timestamp};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::record::read_records;

use crate::entry::{RAFT_MAGIC, SegmentPoint};
use crate::error::ReadError;
use crate::index::NO_TIMESTAMP;
use crate::partition_log::Log;
use crate::segment::{CorruptSpan, Segment};

/// The maximum decompressed size of a batch that is searched for a record. For a larger batch, the
/// lookup returns the batch's first offset.
const DECOMPRESSED_MAX: usize = 64 << 20;

/// A record found by its timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedOffset {
    /// The offset of the record.
    pub offset: Offset,
    /// The timestamp of the record.
    pub timestamp: Timestamp,
    /// The leader epoch of the record's batch.
    pub epoch: Term,
}

impl Log {
    /// Finds the first visible record with a timestamp at or above `timestamp`. Blocks.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] if the record's batch is corrupt, or a disk error.
    pub fn offset_for_time(
        &self,
        timestamp: Timestamp,
        visible: Range<Offset>,
    ) -> Result<Option<TimedOffset>, ReadError> {
        self.retry_on_swap(|| self.find_time(timestamp, &visible))
    }

    /// Returns the segments that contain visible offsets, each with the first offset that it serves
    /// to readers.
    fn visible_segments(&self, visible: &Range<Offset>) -> Vec<(Arc<Segment>, Offset)> {
        let shared = self.shared();
        let segments = shared
            .readable_from(visible.start)
            .take_while(|segment| segment.name.first_offset < visible.end);
        let first = |segment: &Segment| {
            if segment.cleaned.is_some() {
                Offset(0)
            } else {
                shared.cleaned.state.end
            }
        };
        segments
            .map(|segment| {
                (
                    Arc::clone(segment),
                    first(segment).max(segment.name.first_offset),
                )
            })
            .collect()
    }

    fn find_time(
        &self,
        timestamp: Timestamp,
        visible: &Range<Offset>,
    ) -> Result<Option<TimedOffset>, ReadError> {
        for (segment, first) in &self.visible_segments(visible) {
            let visible = visible.start.max(*first)..visible.end;
            if self.max_timestamp_of(segment)? < timestamp {
                continue;
            }
            // The max timestamp may have been cached when the index was unloaded.
            self.load_index(segment)?;
            let marks = segment.lock().index.as_ref().map(|index| {
                let (by_time, by_offset) =
                    (index.seek_time(timestamp), index.seek_offset(visible.start));
                by_time
                    .into_iter()
                    .chain(by_offset)
                    .max_by_key(|mark| mark.pos)
            });
            let mut from = marks
                .flatten()
                .unwrap_or(SegmentPoint::start_of(segment.name));
            let wanted = |header: &BatchHeader| {
                header.max_timestamp >= timestamp.0 && header.last_offset() >= visible.start.0
            };
            while let Some((at, next)) = find_batch(segment, from, visible.end, wanted)? {
                if let Some(found) = record_in(segment, at, &visible, |found| found >= timestamp.0)?
                {
                    return Ok(Some(found));
                }
                from = next;
            }
        }
        Ok(None)
    }

    /// Finds the first record with the highest visible timestamp (ListOffsets -3, KIP-734). Blocks.
    /// As in Kafka, the record may be slightly below the log start offset, within the segment that
    /// contains that offset.
    ///
    /// # Errors
    /// Returns the same errors as [`Log::offset_for_time`].
    pub fn max_timestamp(&self, visible: Range<Offset>) -> Result<Option<TimedOffset>, ReadError> {
        self.retry_on_swap(|| self.find_max_timestamp(&visible))
    }

    fn find_max_timestamp(
        &self,
        visible: &Range<Offset>,
    ) -> Result<Option<TimedOffset>, ReadError> {
        let mut best: Option<(Timestamp, Arc<Segment>, Offset)> = None;
        for (segment, first) in self.visible_segments(visible) {
            let end = segment.lock().end.offset;
            let mut highest = self.max_timestamp_of(&segment)?;
            if end > visible.end || first > segment.name.first_offset {
                highest = highest_in(&segment, first..visible.end)?;
            }
            if highest
                > best
                    .as_ref()
                    .map_or(NO_TIMESTAMP, |(timestamp, ..)| *timestamp)
            {
                best = Some((highest, segment, first));
            }
        }

        let Some((highest, segment, first)) = best else {
            return Ok(None);
        };
        self.load_index(&segment)?;
        let from = segment
            .lock()
            .index
            .as_ref()
            .and_then(|index| index.seek_time(highest));
        let from = from.unwrap_or(SegmentPoint::start_of(segment.name));
        let wanted = |header: &BatchHeader| {
            header.max_timestamp >= highest.0 && header.base_offset >= first.0
        };
        match find_batch(&segment, from, visible.end, wanted)? {
            Some((at, _)) => record_in(&segment, at, &(Offset(0)..visible.end), |found| {
                found >= highest.0
            }),
            None => Ok(None),
        }
    }

    /// Returns the largest leader epoch in this log that is at most `epoch`, and that epoch's end
    /// offset (KIP-101). Returns `None` if `epoch` is higher than all known epochs.
    #[must_use]
    pub fn end_offset_for_epoch(&self, epoch: Term) -> Option<(Term, Offset)> {
        let shared = self.shared();
        shared.epochs.end_offset_for(epoch, shared.next_offset)
    }

    /// Returns the leader epoch of the batch that contains `offset`, or the latest epoch if
    /// `offset` is the log end offset.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<Term> {
        self.shared().epochs.term_at_offset(offset)
    }
}

/// Returns the start and end of the first batch at or after `from`, and below `visible_end`, that
/// matches `wanted`. Skips corrupt ranges.
fn find_batch(
    segment: &Segment,
    from: SegmentPoint,
    visible_end: Offset,
    mut wanted: impl FnMut(&BatchHeader) -> bool,
) -> io::Result<Option<(SegmentPoint, SegmentPoint)>> {
    let end = segment.lock().end;
    let mut walker = segment.headers(end.pos);
    let mut at = from;
    while at.pos < end.pos && at.offset < visible_end {
        let known = segment.lock().corruption_at(at.pos);
        if let Some(bad) = known {
            at = bad.to;
            continue;
        }
        match walker.header(at)? {
            Ok((header, next)) if header.magic != RAFT_MAGIC && wanted(&header) => {
                return Ok(Some((at, next)));
            }
            Ok((_, next)) => at = next,
            Err(_) => return Ok(None),
        }
    }
    Ok(None)
}

fn highest_in(segment: &Segment, offsets: Range<Offset>) -> io::Result<Timestamp> {
    let mut highest = NO_TIMESTAMP;
    find_batch(
        segment,
        SegmentPoint::start_of(segment.name),
        offsets.end,
        |header| {
            if header.base_offset >= offsets.start.0 {
                highest = highest.max(Timestamp(header.max_timestamp));
            }
            false
        },
    )?;
    Ok(highest)
}

/// Finds the first visible record whose timestamp matches `wanted` in the batch at `at`.
fn record_in(
    segment: &Segment,
    at: SegmentPoint,
    visible: &Range<Offset>,
    wanted: impl Fn(i64) -> bool,
) -> Result<Option<TimedOffset>, ReadError> {
    let end = segment.lock().end;
    let mut walker = segment.entries(end.pos);
    let header = match walker.entry(at)? {
        Ok((header, _)) => header,
        Err(fault) => {
            return Err(ReadError::Corrupt(Box::new(segment.corrupt_range(
                CorruptSpan {
                    from: at,
                    to: end,
                    fault,
                },
            ))));
        }
    };

    let epoch = crate::entry::term_of(&header);
    let found = |offset: i64, timestamp: i64| TimedOffset {
        offset: Offset(offset),
        timestamp: Timestamp(timestamp),
        epoch,
    };
    if header.is_log_append_time() && segment.cleaned.is_none() {
        return Ok(Some(found(
            header.base_offset.max(visible.start.0),
            header.max_timestamp,
        )));
    }

    let batch = Bytes::copy_from_slice(walker.bytes(at.pos, header.size_bytes())?);
    // A client may have produced a compressed batch whose records cannot be decoded. In that case,
    // return the batch's first offset.
    let records = read_records(&batch, DECOMPRESSED_MAX)
        .into_iter()
        .flatten()
        .map_while(Result::ok);
    let mut readable = false;
    let mut records = records
        .take_while(|record| record.offset < visible.end.0)
        .inspect(|_| readable = true);
    let record =
        records.find(|record| record.offset >= visible.start.0 && wanted(record.timestamp));
    Ok(match record {
        Some(record) => Some(found(record.offset, record.timestamp)),
        // All matching records are below the visible range.
        None if readable && header.base_offset < visible.start.0 => None,
        None => Some(found(
            header.base_offset.max(visible.start.0),
            header.max_timestamp,
        )),
    })
}

//! Reads by offset, for Fetch requests.
//!
//! [`Log::read`] never touches mapped memory or waits for the disk, and returns only bytes that
//! have been verified since they were last loaded from disk. For other bytes it returns
//! [`LogReadOutcome::NeedsDevice`]. The caller then runs [`Log::warm`], which blocks, and retries
//! the read.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::Offset;

use crate::entry::{
    EntryFault, RaftEntryKind, SegmentPoint, is_filler, is_served, kind_of, term_of,
};
use crate::error::{CorruptRange, ReadError};
use crate::index::ByteRange;
use crate::partition_log::Log;
use crate::pooled;
use crate::segment::checked_chunks::PERIOD;
use crate::segment::entry_reader::EntryReader;
use crate::segment::{CorruptSpan, ScanRange, Segment};

/// Complete record batches read from a log, in the format that clients fetch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchedBatches {
    /// The bytes of the batches, in order. These are mapped views of segment files, which must be
    /// passed to the kernel and not accessed directly (see [`crate::disk::DiskFile::view`]).
    pub slices: Vec<Bytes>,
    /// The total size of the batches in bytes.
    pub bytes: usize,
    /// The offset after the last batch.
    pub next_offset: Offset,
}

/// The result of a non-blocking read.
#[derive(Debug)]
pub enum LogReadOutcome {
    /// The batches, starting with the one that contains the requested offset. Empty if the offset
    /// is the visible end offset.
    Fetched(FetchedBatches),
    /// The batch is not in the page cache or is not verified yet. Call [`Log::warm`] on a thread
    /// that may block, then retry the read.
    NeedsDevice(ColdRange),
}

/// A part of a log that must be loaded from disk and verified before it can be served.
#[derive(Clone, Debug)]
pub struct ColdRange {
    segment: Arc<Segment>,
    /// The byte range to load, or `None` if only the index is needed.
    bytes: Option<(u64, u64)>,
}

impl ColdRange {
    /// Returns about how many bytes of records [`Log::warm`] loads.
    #[must_use]
    pub fn load_bytes(&self) -> u64 {
        self.bytes
            .map_or(0, |(from, to)| self.segment.unverified_bytes(from, to))
    }
}

/// The result of reading from one segment.
enum SegmentRead {
    Spans {
        spans: Vec<ByteRange>,
        next_offset: Offset,
    },
    Cold(ColdRange),
    Bad(CorruptSpan),
}

impl Log {
    /// Makes [`Log::read`] distrust cached data that was verified long before `now`, a time on any
    /// monotonic clock. Call this before each read and append.
    pub fn expire_verifications(&self, now: Duration) {
        self.read_period
            .fetch_max(now.as_secs() / PERIOD.as_secs(), Relaxed);
    }

    /// Reads complete batches, starting with the one that contains `offset`. Returns at least that
    /// batch, and more up to `max_bytes`, but none at or above `visible_end`. Skips Raft-internal
    /// entries. Does not block.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] if the offset is not stored or not visible, or
    /// [`ReadError::Corrupt`] if its batch is corrupt.
    pub fn read(
        &self,
        offset: Offset,
        max_bytes: usize,
        visible_end: Offset,
    ) -> Result<LogReadOutcome, ReadError> {
        self.read_as(offset, max_bytes, visible_end, false)
    }

    /// Like [`Log::read`], but if `is_copied` is set, returns copies of the cached bytes, which the
    /// caller may access directly.
    ///
    /// # Errors
    /// Returns the same errors as [`Log::read`].
    pub fn read_as(
        &self,
        offset: Offset,
        max_bytes: usize,
        visible_end: Offset,
        is_copied: bool,
    ) -> Result<LogReadOutcome, ReadError> {
        let mut fetched = FetchedBatches {
            slices: Vec::new(),
            bytes: 0,
            next_offset: offset,
        };
        let mut left = u64::try_from(max_bytes).unwrap_or(u64::MAX);
        for segment in self.segments_from(offset, visible_end)? {
            let from = fetched.next_offset;
            if from >= visible_end || (left == 0 && fetched.bytes > 0) {
                break;
            }
            if from >= segment.lock().end.offset {
                // The segment is empty or contains only Raft-internal entries.
                continue;
            }

            let first = fetched.bytes == 0;
            match self.read_segment(&segment, from, left, visible_end, first)? {
                SegmentRead::Spans { spans, next_offset } => {
                    pooled::collect(&segment.file, &spans, is_copied, &mut fetched.slices)?;
                    let len: u64 = spans.iter().map(|span| span.to - span.from).sum();
                    fetched.bytes += usize::try_from(len).expect("a read fits into memory");
                    left = left.saturating_sub(len);
                    fetched.next_offset = next_offset;
                    if next_offset < segment.lock().end.offset {
                        break;
                    }
                }
                SegmentRead::Cold(cold) if first => return Ok(LogReadOutcome::NeedsDevice(cold)),
                SegmentRead::Bad(bad) if first => {
                    return Err(ReadError::Corrupt(Box::new(segment.corrupt_range(bad))));
                }
                SegmentRead::Cold(_) | SegmentRead::Bad(_) => break,
            }
        }
        Ok(LogReadOutcome::Fetched(fetched))
    }

    /// Like [`Log::read`], but serves a small read at the end of the log from memory, without a
    /// system call. The caller may access the bytes. Returns `None` if the batches must be read from
    /// the segment files.
    #[must_use]
    pub fn read_tail(
        &self,
        offset: Offset,
        max_bytes: usize,
        visible_end: Offset,
    ) -> Option<FetchedBatches> {
        let shared = self.shared();
        // The cache still has records that compaction has removed.
        if offset < shared.cleaned.state.end || offset < shared.first_offset() {
            return None;
        }
        let (slices, next_offset) = shared.recent.tail(offset, max_bytes, visible_end)?;
        Some(FetchedBatches {
            bytes: slices.iter().map(Bytes::len).sum(),
            slices,
            next_offset,
        })
    }

    /// Loads a cold range from disk and verifies it, so that [`Log::read`] can serve it. Returns
    /// newly found corrupt ranges, which later reads also report. Blocks, so call it inside
    /// [`crate::disk::Disk::offload`].
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn warm(&self, cold: ColdRange) -> Result<Vec<CorruptRange>, ReadError> {
        let mut found = self.load_index(&cold.segment)?;
        if let Some((from, to)) = cold.bytes {
            let term_at = |index| self.term_in(&cold.segment, index);
            let checked = cold.segment.check(from, to, &term_at)?;
            self.report_corruption(&checked);
            found.extend(checked);
        }
        Ok(found)
    }

    /// Like [`Log::read`], but blocks and returns verified copies. Used by callers that access the
    /// bytes directly, and by readers whose pages are evicted faster than they can be served.
    ///
    /// # Errors
    /// Returns the same errors as [`Log::read`].
    pub fn read_copy(
        &self,
        offset: Offset,
        max_bytes: usize,
        visible_end: Offset,
    ) -> Result<FetchedBatches, ReadError> {
        let mut fetched = FetchedBatches {
            slices: Vec::new(),
            bytes: 0,
            next_offset: offset,
        };
        for segment in self.segments_from(offset, visible_end)? {
            let mut at = self.find_offset(&segment, fetched.next_offset)?;
            let end = segment.lock().end;
            let mut walker = segment.entries(end.pos);
            while at.pos < end.pos {
                let known = segment.lock().corruption_at(at.pos);
                let bad = match known {
                    Some(bad) => bad,
                    None => match walker.entry(at)? {
                        Ok((header, _))
                            if self
                                .term_in(&segment, at.index)
                                .is_some_and(|term| term != term_of(&header)) =>
                        {
                            let fault = EntryFault::Epoch(header.leader_epoch);
                            self.record_corruption(&segment, at, fault)?
                        }
                        Ok((header, next)) => {
                            let size = header.size_bytes();
                            let full =
                                fetched.bytes > 0 && fetched.bytes.saturating_add(size) > max_bytes;
                            if full || next.offset > visible_end {
                                return Ok(fetched);
                            }
                            if is_served(&header) {
                                fetched
                                    .slices
                                    .push(Bytes::copy_from_slice(walker.bytes(at.pos, size)?));
                                fetched.bytes += size;
                            }
                            fetched.next_offset = next.offset;
                            at = next;
                            continue;
                        }
                        Err(fault) => self.record_corruption(&segment, at, fault)?,
                    },
                };
                if fetched.bytes > 0 {
                    return Ok(fetched);
                }
                return Err(ReadError::Corrupt(Box::new(segment.corrupt_range(bad))));
            }
        }
        Ok(fetched)
    }

    /// Returns whether `offset` is in an earlier segment than `end`.
    #[must_use]
    pub fn is_in_earlier_segment(&self, offset: Offset, end: Offset) -> bool {
        let shared = self.shared();
        let next = shared.readable_from(offset).nth(1);
        next.is_some_and(|it| it.name.first_offset <= end)
    }

    pub(crate) fn segments_from(
        &self,
        offset: Offset,
        visible_end: Offset,
    ) -> Result<Vec<Arc<Segment>>, ReadError> {
        let shared = self.shared();
        let visible_end = visible_end.min(shared.next_offset);
        let first = shared.first_offset();
        if offset < first || offset > visible_end {
            return Err(ReadError::OutOfRange {
                offset,
                first,
                end: visible_end,
            });
        }
        if offset == visible_end {
            return Ok(Vec::new());
        }

        let visible = |segment: &&Arc<Segment>| segment.name.first_offset < visible_end;
        Ok(shared
            .readable_from(offset)
            .take_while(visible)
            .cloned()
            .collect())
    }

    /// Reads from one segment, starting at offset `from`. If `whole` is set, the first batch is
    /// returned even if it is larger than `max`.
    fn read_segment(
        &self,
        segment: &Arc<Segment>,
        from: Offset,
        max: u64,
        visible_end: Offset,
        whole: bool,
    ) -> io::Result<SegmentRead> {
        let recent = self
            .shared()
            .recent
            .find_offset(from)
            .filter(|it| Arc::ptr_eq(it.0, segment))
            .map(|it| (it.1, it.2));
        let (seek, end) = {
            let mut state = segment.lock();
            state.checked.advance_to(self.read_period.load(Relaxed));
            let seek = match recent {
                Some((at, _)) => Some(ScanRange {
                    from: at,
                    end: state.end,
                }),
                None => state.seek_offset(from),
            };
            (seek, state.end)
        };

        let cold = |bytes| {
            SegmentRead::Cold(ColdRange {
                segment: Arc::clone(segment),
                bytes,
            })
        };
        let Some(seek) = seek else {
            return Ok(cold(None));
        };
        let wanted = seek
            .from
            .pos
            .saturating_add(max)
            .saturating_add(1)
            .min(end.pos);
        let trusted = segment.trusted_until(seek.from.pos, wanted)?;

        // Scan headers from the indexed position to the requested batch, using only verified bytes
        // in the page cache.
        let mut walk = HeaderScan {
            segment,
            trusted,
            end,
            walker: segment.headers(end.pos),
        };
        let (mut at, mut from, mut passed) = (seek.from, from, false);
        let first = loop {
            match walk.next(at)? {
                HeaderScanStep::To(next) if next.offset > from => break next,
                HeaderScanStep::To(next) => at = next,
                HeaderScanStep::Lost(next) if next.offset > visible_end => {
                    return Ok(SegmentRead::Spans {
                        spans: Vec::new(),
                        next_offset: from,
                    });
                }
                // The requested offset was lost, so start the read at the next batch.
                HeaderScanStep::Lost(next) if next.offset > from => {
                    (at, from, passed) = (next, next.offset, true)
                }
                HeaderScanStep::Lost(next) => at = next,
                HeaderScanStep::Cold => {
                    // A queue reads single batches with the limit of a whole response.
                    let last = segment.lock().seek_offset(visible_end);
                    let last = last.filter(|_| visible_end < end.offset);
                    let wanted = last.map_or(wanted, |it| wanted.min(it.from.pos + 1));
                    let to = wanted.max(walk.trusted + 1).min(end.pos).max(at.pos + 1);
                    return Ok(cold(Some((at.pos, to))));
                }
                HeaderScanStep::Bad(bad) if bad.to.offset > from || bad.to.pos >= end.pos => {
                    return Ok(SegmentRead::Bad(bad));
                }
                HeaderScanStep::Bad(bad) => at = bad.to,
                HeaderScanStep::End if passed => {
                    return Ok(SegmentRead::Spans {
                        spans: Vec::new(),
                        next_offset: from,
                    });
                }
                HeaderScanStep::End => return Ok(SegmentRead::Bad(missing(at, end))),
            }
        };

        if first.offset > visible_end || (!whole && first.pos - at.pos > max) {
            return Ok(SegmentRead::Spans {
                spans: Vec::new(),
                next_offset: from,
            });
        }
        let last = walk.last_within(first, at.pos.saturating_add(max), visible_end)?;
        let spans = segment.spans(at.pos, last.pos);
        Ok(spans.map_or_else(
            || cold(None),
            |spans| SegmentRead::Spans {
                spans,
                next_offset: last.offset,
            },
        ))
    }

    /// Returns the start of the batch that contains `offset`, or the end of the segment if there is
    /// no such batch. Blocks.
    pub(crate) fn find_offset(
        &self,
        segment: &Arc<Segment>,
        offset: Offset,
    ) -> Result<SegmentPoint, ReadError> {
        self.load_index(segment)?;
        let (mut at, end) = {
            let state = segment.lock();
            let seek = state.seek_offset(offset);
            (
                seek.map_or(SegmentPoint::start_of(segment.name), |seek| seek.from),
                state.end,
            )
        };
        let mut walker = segment.headers(end.pos);
        while at.pos < end.pos {
            let known = segment.lock().corruption_at(at.pos);
            let next = match known {
                Some(bad) if bad.to.offset > offset => return Ok(at),
                Some(bad) => bad.to,
                None => match walker.confirmed_header(at, end)? {
                    Ok((_, next)) if next.offset > offset => return Ok(at),
                    Ok((_, next)) => next,
                    Err(_) => return Ok(at),
                },
            };
            at = next;
        }
        Ok(at)
    }
}

/// The size of an entry header in bytes.
const HEADER: u64 = 61;

enum HeaderScanStep {
    To(SegmentPoint),
    /// The position after a lost-entry placeholder.
    Lost(SegmentPoint),
    Cold,
    Bad(CorruptSpan),
    End,
}

/// A scan over entry headers that reads only verified bytes in the page cache.
struct HeaderScan<'a> {
    segment: &'a Segment,
    trusted: u64,
    end: SegmentPoint,
    walker: EntryReader<'a>,
}

impl HeaderScan<'_> {
    fn next(&mut self, at: SegmentPoint) -> io::Result<HeaderScanStep> {
        if at.pos >= self.end.pos {
            return Ok(HeaderScanStep::End);
        }
        let known = self.segment.lock().corruption_at(at.pos);
        if let Some(bad) = known {
            return Ok(HeaderScanStep::Bad(bad));
        }
        if !self.within((at.pos + HEADER).min(self.end.pos))? {
            return Ok(HeaderScanStep::Cold);
        }
        match self.walker.header(at)? {
            Ok((header, next)) if self.within(next.pos)? => Ok(
                if kind_of(&header) == Some(RaftEntryKind::Lost) || is_filler(&header) {
                    HeaderScanStep::Lost(next)
                } else {
                    HeaderScanStep::To(next)
                },
            ),
            Ok(_) => Ok(HeaderScanStep::Cold),
            Err(fault) => Ok(HeaderScanStep::Bad(CorruptSpan {
                from: at,
                to: self.end,
                fault,
            })),
        }
    }

    /// Returns whether the bytes up to `to` are verified and in the page cache. Extends the trusted
    /// range if a large batch requires it.
    fn within(&mut self, to: u64) -> io::Result<bool> {
        if to > self.trusted {
            self.trusted = self.segment.trusted_until(self.trusted, to)?;
        }
        Ok(to <= self.trusted)
    }

    /// Returns the last entry boundary at or after `at` that is within `limit` and `visible_end`.
    /// Stops at the first cold or corrupt byte.
    fn last_within(
        &mut self,
        at: SegmentPoint,
        limit: u64,
        visible_end: Offset,
    ) -> io::Result<SegmentPoint> {
        let limit = limit.min(self.trusted);
        let mut at = at;
        {
            let state = self.segment.lock();
            let bad = state.first_corruption(at.pos, limit.max(at.pos + 1));
            if bad.is_none() && limit >= self.end.pos && self.end.offset <= visible_end {
                return Ok(self.end);
            }
            let limit = bad.map_or(limit, |bad| limit.min(bad.from.pos));
            let jump = state.index.as_ref().and_then(|index| {
                let (by_pos, by_offset) = (index.seek_pos(limit)?, index.seek_offset(visible_end)?);
                Some(by_pos.min(by_offset))
            });
            if let Some(jump) = jump.filter(|jump| jump.pos > at.pos && jump.offset <= visible_end)
            {
                at = jump;
            }
        }
        while at.pos < limit {
            match self.next(at)? {
                HeaderScanStep::To(next) | HeaderScanStep::Lost(next)
                    if next.pos <= limit && next.offset <= visible_end =>
                {
                    at = next
                }
                HeaderScanStep::To(_)
                | HeaderScanStep::Lost(_)
                | HeaderScanStep::Cold
                | HeaderScanStep::Bad(_)
                | HeaderScanStep::End => break,
            }
        }
        Ok(at)
    }
}

impl Segment {
    /// Returns the parts of `from..to` that remain after removing Raft-internal entries. Returns
    /// `None` if the index, which records their positions, is not loaded.
    fn spans(&self, from: u64, to: u64) -> Option<Vec<ByteRange>> {
        let gaps = self
            .lock()
            .index
            .as_ref()
            .filter(|index| index.from().pos <= from)?
            .gaps(from, to);
        let mut spans = Vec::with_capacity(gaps.len() + 1);
        let mut at = from;
        for gap in gaps {
            if gap.from > at {
                spans.push(ByteRange {
                    from: at,
                    to: gap.from,
                });
            }
            at = gap.to;
        }
        if to > at {
            spans.push(ByteRange { from: at, to });
        }
        Some(spans)
    }
}

fn missing(from: SegmentPoint, to: SegmentPoint) -> CorruptSpan {
    CorruptSpan {
        from,
        to,
        fault: crate::entry::EntryFault::Missing,
    }
}

//! Builds an object from a range of a log. Everything here blocks.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{Offset, ProducerId, RaftIndex, Timestamp};
use ottla_protocol::batch::{BatchHeader, MAGIC, crc32c};
use ottla_protocol::marker::Marker;

use super::footer::{Chunk, Footer, ObjectTransaction};
use crate::entry::is_served;
use crate::error::{LogError, ReadError};
use crate::index::NO_TIMESTAMP;
use crate::partition_log::{Log, SegmentInfo};

/// The number of bytes that one read by offset copies.
const READ_BYTES: usize = 256 << 10;

/// The bounds of an export.
#[derive(Clone, Copy, Debug)]
pub struct ExportLimits {
    /// The object ends with the entry that reaches this size.
    pub object_bytes: u64,
    /// A chunk ends with the entry that reaches this size.
    pub chunk_bytes: u64,
    /// The object ends at or below this offset, which must not exceed the last stable offset.
    pub end: Offset,
    /// The high watermark, below which all markers of the object's transactions are.
    pub high_watermark: Offset,
    /// The planted bug, if any.
    pub flaws: Flaws,
}

/// An object, and what the manifest records about it.
#[derive(Clone, Debug)]
pub struct ExportedRange {
    /// The entries, followed by the footer.
    pub object: Bytes,
    /// The first offset that the object covers.
    pub first: Offset,
    /// The offset after the last one that it covers.
    pub end: Offset,
    /// The Raft index after its last entry, unless it was read by offset.
    pub end_index: Option<RaftIndex>,
    /// The size of the entries, which is the position of the footer.
    pub entry_bytes: u64,
    /// The CRC-32C of the footer.
    pub footer_crc: u32,
    /// The highest timestamp, or -1.
    pub max_timestamp: Timestamp,
    /// Whether a batch has no timestamp.
    pub has_untimed: bool,
}

impl ExportedRange {
    /// Builds an object from batches without transactions, which start at offset `first`.
    ///
    /// # Errors
    /// If a batch is malformed.
    pub fn of_batches(first: Offset, batches: &[Bytes], limits: ExportLimits) -> io::Result<Self> {
        let mut builder = Builder::new(first, limits, 0);
        for batch in batches {
            // The entries have no Raft index, so a repair of the log must not find them.
            builder.push(RaftIndex(u64::MAX), &header_of(batch)?, batch)?;
        }
        Ok(builder.finish(None))
    }
}

/// The markers that exports have found beyond their ranges, so that a long transaction is followed
/// to its end only once.
#[derive(Debug, Default)]
pub struct MarkerScan {
    from: Offset,
    to: Offset,
    /// Whether each marker in `from..to` commits.
    markers: BTreeMap<(ProducerId, Offset), bool>,
}

impl MarkerScan {
    fn start_at(&mut self, offset: Offset) {
        if (self.from..self.to).contains(&offset) {
            self.markers.retain(|(_, marker), _| *marker >= offset);
        } else {
            (self.markers, self.to) = (BTreeMap::new(), offset);
        }
        self.from = offset;
    }

    fn first_of(&self, producer: ProducerId) -> Option<(Offset, bool)> {
        let mut markers = self.markers.range((producer, Offset(0))..);
        let ((of, marker), commits) = markers.next()?;
        (*of == producer).then_some((*marker, *commits))
    }
}

/// Returns whether the entry is a commit marker, or `None` if it is not a marker.
fn marker_of(header: &BatchHeader, entry: &[u8]) -> io::Result<Option<bool>> {
    if header.magic != MAGIC || !header.is_control() {
        return Ok(None);
    }
    let offset = header.base_offset;
    let unknown = || io::Error::other(format!("an unknown control batch at offset {offset}"));
    let marker = Marker::decode(&Bytes::copy_from_slice(entry)).ok_or_else(unknown)?;
    Ok(Some(marker.commits))
}

struct Builder {
    limits: ExportLimits,
    bytes: Vec<u8>,
    footer: Footer,
    first: Offset,
    end: Offset,
    has_untimed: bool,
    /// The first offset of each producer's open transaction.
    open: BTreeMap<ProducerId, Offset>,
}

impl Builder {
    fn new(first: Offset, limits: ExportLimits, available_bytes: u64) -> Self {
        // The last entry and the footer come on top of the limit.
        let capacity = available_bytes.min(limits.object_bytes + limits.chunk_bytes / 2) + 1024;
        Self {
            limits,
            bytes: Vec::with_capacity(usize::try_from(capacity).unwrap_or(0)),
            footer: Footer::default(),
            first,
            end: first,
            has_untimed: false,
            open: BTreeMap::new(),
        }
    }

    fn is_full(&self) -> bool {
        self.bytes.len() as u64 >= self.limits.object_bytes
    }

    fn push(&mut self, index: RaftIndex, header: &BatchHeader, entry: &[u8]) -> io::Result<()> {
        let chunks = &mut self.footer.chunks;
        let has_space = |chunk: &Chunk| u64::from(chunk.bytes) < self.limits.chunk_bytes;
        if !chunks.last().is_some_and(has_space) {
            chunks.push(Chunk {
                position: self.bytes.len() as u64,
                bytes: 0,
                crc: 0,
                first_index: index,
                end: self.end,
                max_timestamp: NO_TIMESTAMP,
            });
        }
        self.bytes.extend_from_slice(entry);
        self.end = Offset(header.next_offset());
        let chunk = chunks.last_mut().expect("pushed above");
        chunk.bytes += u32::try_from(entry.len()).expect("an entry is at most 2 GiB");
        chunk.end = self.end;
        if !is_served(header) {
            return Ok(());
        }

        chunk.max_timestamp = chunk.max_timestamp.max(Timestamp(header.max_timestamp));
        self.has_untimed |= header.max_timestamp < 0;
        let (producer, offset) = (ProducerId(header.producer_id), Offset(header.base_offset));
        if let Some(commits) = marker_of(header, entry)? {
            let ended = self.open.remove(&producer).map(|first| ObjectTransaction {
                producer,
                first,
                marker: offset,
                commits,
            });
            self.footer.transactions.extend(ended);
        } else if header.is_transactional() {
            self.open.entry(producer).or_insert(offset);
        }
        Ok(())
    }

    fn finish(mut self, end_index: Option<RaftIndex>) -> ExportedRange {
        let mut rest = self.bytes.as_slice();
        for chunk in &mut self.footer.chunks {
            let bytes;
            (bytes, rest) = rest.split_at(chunk.bytes as usize);
            chunk.crc = crc32c(&[bytes]);
        }
        self.footer.transactions.sort_by_key(|it| it.first);
        let entry_bytes = self.bytes.len();
        self.footer.encode(&mut self.bytes);
        let timestamps = self.footer.chunks.iter().map(|chunk| chunk.max_timestamp);
        ExportedRange {
            first: self.first,
            end: self.end,
            end_index,
            entry_bytes: entry_bytes as u64,
            footer_crc: crc32c(&[&self.bytes[entry_bytes..]]),
            max_timestamp: timestamps.max().unwrap_or(NO_TIMESTAMP),
            has_untimed: self.has_untimed,
            object: self.bytes.into(),
        }
    }
}

fn to_read_error(error: LogError) -> ReadError {
    match error {
        LogError::Damaged(damage) => ReadError::Corrupt(damage),
        other => ReadError::Io(io::Error::other(other)),
    }
}

fn header_of(batch: &[u8]) -> io::Result<BatchHeader> {
    BatchHeader::parse(batch).map_err(io::Error::other)
}

impl Log {
    /// Returns the segments that consumers read from `offset` on. The size of the first one counts
    /// only the bytes from that offset.
    ///
    /// # Errors
    /// If the first segment's index cannot be loaded.
    pub fn segments_from_offset(&self, offset: Offset) -> Result<Vec<SegmentInfo>, ReadError> {
        self.retry_on_swap(|| self.try_segments_from_offset(offset))
    }

    fn try_segments_from_offset(&self, offset: Offset) -> Result<Vec<SegmentInfo>, ReadError> {
        let mut segments = self.readable_segments();
        segments.retain(|segment| segment.next_offset > offset);
        let holding = self.shared().readable_from(offset).next().cloned();
        if let (Some(first), Some(holding)) = (segments.first_mut(), holding)
            && first.base_offset == holding.name.first_offset
            && first.base_offset < offset
        {
            let skipped = self.find_offset(&holding, offset)?.pos;
            first.size_bytes = holding.lock().end.pos.saturating_sub(skipped);
        }
        Ok(segments)
    }

    fn bytes_from(&self, offset: Offset) -> Result<u64, ReadError> {
        let segments = self.segments_from_offset(offset)?;
        Ok(segments.iter().map(|segment| segment.size_bytes).sum())
    }

    /// Returns the indexes of the entries without records that directly precede the batch at
    /// `offset`.
    ///
    /// # Errors
    /// If `offset` is not in the Raft log.
    pub fn commands_before(&self, offset: Offset) -> Result<Range<RaftIndex>, ReadError> {
        let index_of = |offset: Offset| {
            let segments = self.segments_from(offset, offset.plus(1))?;
            let no_batch = || io::Error::other(format!("no batch at offset {offset}"));
            let segment = segments.first().ok_or_else(no_batch)?;
            Ok::<_, ReadError>(self.find_offset(segment, offset)?.index)
        };
        let start = match offset > self.local_log_start_offset() {
            true => RaftIndex(index_of(offset.plus(-1))?.0 + 1),
            false => self.shared().first_index(),
        };
        Ok(start..index_of(offset)?)
    }

    /// Exports the entries from the batch that contains `from`, exactly as they are stored. If the
    /// previous object ended at `from`, its `end_index` includes the entries between the two.
    ///
    /// # Errors
    /// If `from` is not in the Raft log, or its batch cannot be read.
    pub fn export_entries(
        &self,
        from: Offset,
        from_index: Option<RaftIndex>,
        limits: ExportLimits,
        markers: &mut MarkerScan,
    ) -> Result<ExportedRange, ReadError> {
        let segments = self.segments_from(from, limits.end)?;
        let no_entries = || io::Error::other(format!("no entries to upload at offset {from}"));
        let segment = segments.first().filter(|it| it.cleaned.is_none());
        let segment = segment.ok_or_else(no_entries)?;
        let batch = self.find_offset(segment, from)?;
        let (first_index, end_index) = {
            let shared = self.shared();
            (
                shared.first_index(),
                shared.next_index().unwrap_or_default(),
            )
        };
        let start = from_index.map_or(batch.index, |it| it.max(first_index).min(batch.index));

        let mut builder = Builder::new(batch.offset, limits, self.bytes_from(from)?);
        let mut next = start;
        self.walk(start..end_index, true, |_, met| {
            if met.at.offset >= limits.end || met.next.offset > limits.end {
                return Ok(false);
            }
            if builder.is_full() {
                if builder.end > builder.first {
                    return Ok(false);
                }
                // An object must cover an offset, so a long run of commands is left out.
                builder = Builder::new(batch.offset, limits, 0);
            }
            builder.push(met.at.index, &met.header, met.bytes)?;
            next = met.next.index;
            Ok(true)
        })
        .map_err(to_read_error)?;
        if builder.end <= from {
            return Err(no_entries().into());
        }
        self.add_later_markers(&mut builder, markers)?;
        Ok(builder.finish(Some(next)))
    }

    /// Exports the batches that a consumer would read from `from`. The log may be compacted.
    ///
    /// # Errors
    /// Returns the errors of [`Log::read`].
    pub fn export_batches(
        &self,
        from: Offset,
        limits: ExportLimits,
        markers: &mut MarkerScan,
    ) -> Result<ExportedRange, ReadError> {
        let mut builder = Builder::new(from, limits, self.bytes_from(from)?);
        let step = READ_BYTES.min(usize::try_from(limits.chunk_bytes).unwrap_or(READ_BYTES));
        while builder.end < limits.end && !builder.is_full() {
            let offset = builder.end;
            let read = self.retry_on_swap(|| self.read_copy(offset, step, limits.end))?;
            for batch in &read.slices {
                builder.push(RaftIndex(0), &header_of(batch)?, batch)?;
            }
            if read.next_offset <= offset {
                break;
            }
            builder.end = read.next_offset;
        }
        if builder.end <= from {
            let why = format!("no batches to upload at offset {from}");
            return Err(io::Error::other(why).into());
        }
        self.add_later_markers(&mut builder, markers)?;
        Ok(builder.finish(None))
    }

    /// Adds the outcomes of the transactions that are still open at the end of the object.
    fn add_later_markers(
        &self,
        builder: &mut Builder,
        scan: &mut MarkerScan,
    ) -> Result<(), ReadError> {
        let high_watermark = builder.limits.high_watermark;
        scan.start_at(builder.end);
        if builder.limits.flaws.has(Flaw::SpanningAbortsOmitted) {
            return Ok(());
        }
        for (&producer, &first) in &builder.open {
            while scan.first_of(producer).is_none() && scan.to < high_watermark {
                let offset = scan.to;
                let read =
                    self.retry_on_swap(|| self.read_copy(offset, READ_BYTES, high_watermark))?;
                for batch in &read.slices {
                    let header = header_of(batch)?;
                    let key = (ProducerId(header.producer_id), Offset(header.base_offset));
                    scan.markers
                        .extend(marker_of(&header, batch)?.map(|it| (key, it)));
                }
                if read.next_offset <= offset {
                    break;
                }
                scan.to = read.next_offset;
            }
            // Without a marker, which a repair may have lost, nothing shows that it committed.
            let (marker, commits) = scan.first_of(producer).unwrap_or((high_watermark, false));
            builder.footer.transactions.push(ObjectTransaction {
                producer,
                first,
                marker,
                commits,
            });
        }
        Ok(())
    }
}

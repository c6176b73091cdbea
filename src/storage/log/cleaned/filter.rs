//! Decides which records of a batch survive compaction.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io::Read;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::Offset;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{KeyedRecord, take_keyed};

use super::error::CleanError;
use super::key_map::KeyMap;
use super::writer::SegmentWriter;

/// The maximum decompressed size of a batch, equal to the highest limit that Produce can allow. All
/// replicas must use the same value.
const UNPACKED_BYTES_MAX: usize = 256 << 20;

/// The decompressed and validated records of a batch.
pub(super) struct DecompressedBatch<'a> {
    base: Offset,
    codec: Compression,
    plain: Cow<'a, [u8]>,
}

impl<'a> DecompressedBatch<'a> {
    /// Decompresses and validates a batch. Returns `None` if the records cannot be parsed even
    /// though the CRC is valid. Such batches can exist because Produce decompresses only a sample
    /// of the batches until compaction is enabled for a topic.
    pub(super) fn new(header: &BatchHeader, batch: &'a [u8]) -> Option<Self> {
        let (codec, mut plain) = (
            header.compression().ok()?,
            Cow::Borrowed(&batch[HEADER_BYTES..]),
        );
        if codec != Compression::None {
            let mut unpacked = Vec::new();
            codec
                .unpack(&plain, UNPACKED_BYTES_MAX)
                .ok()?
                .read_to_end(&mut unpacked)
                .ok()?;
            plain = Cow::Owned(unpacked);
        }

        let (mut rest, mut last) = (&*plain, -1);
        for _ in 0..header.record_count {
            last = Some(take_keyed(&mut rest).ok()?.offset_delta).filter(|delta| *delta > last)?;
        }
        let is_whole = rest.is_empty() && last <= header.last_offset_delta;
        is_whole.then_some(Self {
            base: Offset(header.base_offset),
            codec,
            plain,
        })
    }

    pub(super) fn records(&self) -> impl Iterator<Item = (Offset, KeyedRecord<'_>)> {
        let mut rest = &*self.plain;
        let records = std::iter::from_fn(move || take_keyed(&mut rest).ok());
        records.map(|record| (self.base.plus(record.offset_delta.into()), record))
    }
}

/// Filters batches during compaction. It must be given the log's transaction markers and committed
/// batches in order, from the start of the log. Fully superseded batches may be left out.
pub(super) struct CompactionFilter {
    pub(super) newest: KeyMap,
    horizon: Offset,
    /// The producers that have had records retained since their last transaction marker.
    unmarked: BTreeSet<i64>,
    /// Whether an unparsable batch has been retained. Its keys are unknown, so every later
    /// tombstone must be kept in case it deletes one of them.
    has_unread: bool,
    kept: Vec<u8>,
    flaws: Flaws,
}

impl CompactionFilter {
    pub(super) fn new(newest: KeyMap, horizon: Offset, flaws: Flaws) -> Self {
        Self {
            newest,
            horizon,
            unmarked: BTreeSet::new(),
            has_unread: false,
            kept: Vec::new(),
            flaws,
        }
    }

    /// Writes the records of `batch` that survive compaction to `out`.
    pub(super) fn write(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        out: &mut SegmentWriter,
    ) -> Result<(), CleanError> {
        let end = Offset(header.next_offset());
        if self.newest.skip_superseded(Offset(header.base_offset), end) == end {
            return Ok(());
        }

        let whole = || (*header, Cow::Borrowed(&batch[HEADER_BYTES..]));
        let left = if header.is_control() {
            self.keeps_marker(header, out).then(whole)
        } else if let Some(unpacked) = DecompressedBatch::new(header, batch) {
            let left = self.keep_records(header, &unpacked, out);
            match left.record_count {
                0 => None,
                count if count == header.record_count => Some(whole()),
                _ => Some((left, Cow::Owned(unpacked.codec.compress(&self.kept)))),
            }
        } else {
            self.has_unread = true;
            Some(whole())
        };
        let Some((header, records)) = left else {
            return Ok(());
        };

        if header.is_transactional() && !header.is_control() {
            self.unmarked.insert(header.producer_id);
        }
        out.append_batch(&header, &records)
    }

    fn keeps_marker(&mut self, header: &BatchHeader, out: &mut SegmentWriter) -> bool {
        if self.unmarked.remove(&header.producer_id) && !self.flaws.has(Flaw::MarkerDroppedEarly) {
            return true;
        }
        let stays = Offset(header.base_offset) >= self.horizon;
        if stays {
            out.record_expiring(Offset(header.base_offset));
        }
        stays
    }

    /// Copies the surviving records verbatim into `kept` and returns the batch header for them.
    /// Records without a key always survive.
    fn keep_records(
        &mut self,
        header: &BatchHeader,
        unpacked: &DecompressedBatch<'_>,
        out: &mut SegmentWriter,
    ) -> BatchHeader {
        let (mut record_count, mut last_offset_delta, mut latest) = (0, 0, i64::MIN);
        self.kept.clear();
        for (offset, record) in unpacked.records() {
            if let Some(key) = record.key {
                let is_old = offset < self.horizon || self.flaws.has(Flaw::TombstoneDroppedEarly);
                let expires = record.is_tombstone && !self.has_unread;
                if (expires && is_old) || self.newest.has_newer(key, offset) {
                    continue;
                }
                if expires {
                    out.record_expiring(offset);
                }
            }
            self.kept.extend_from_slice(record.bytes);
            record_count += 1;
            // End the batch at its last retained record. Some clients resume after the last record
            // rather than after the batch, and would otherwise fetch the same batch forever.
            last_offset_delta = record.offset_delta;
            latest = latest.max(header.base_timestamp.saturating_add(record.timestamp_delta));
        }
        let max_timestamp = if header.is_log_append_time() {
            header.max_timestamp
        } else {
            latest
        };
        BatchHeader {
            record_count,
            max_timestamp,
            last_offset_delta,
            ..*header
        }
    }
}

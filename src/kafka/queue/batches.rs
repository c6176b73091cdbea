//! Decodes batches for the operations that need single records, and caches the results.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::Offset;
use ottla_base::sync::Mutex;
use ottla_flush::blocking::on_disk;
use ottla_log::FetchedBatches;
use ottla_log::disk::Lane;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES, assemble};
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{Record, parse_record, take_keyed};
use ottla_protocol::value::Records;
use ottla_replica::watermarks::Watermarks;
use ottla_replica::{ReadLimit, RepairWait, Replica};

use crate::error::QueueError;

/// The maximum decompressed size of a batch, equal to the highest limit that Produce can allow.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
/// An uncompressed batch up to this size is decoded on the async runtime.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// The limits of one partition's cache. The latest batch is kept whatever its size.
const CACHE_BYTES_MAX: usize = 4 << 20;
const CACHE_BATCHES_MAX: usize = 64;

/// A decompressed batch with the position of each record.
#[derive(Debug)]
pub(crate) struct DecodedBatch {
    pub(crate) header: BatchHeader,
    plain: Bytes,
    /// The offset delta of each record, and the position at which the record ends.
    index: Vec<(i32, u32)>,
}

impl DecodedBatch {
    /// Returns `None` if the records cannot be parsed. Produce validates only a sample of the
    /// compressed batches.
    fn new(header: BatchHeader, batch: &Bytes) -> Option<Self> {
        // Copy the records, so that the cache does not keep a whole read buffer alive.
        let packed = Bytes::copy_from_slice(&batch[HEADER_BYTES..]);
        let plain = header
            .compression()
            .ok()?
            .decompress(&packed, DECOMPRESSED_BYTES_MAX)
            .ok()?;
        let (mut rest, mut index) = (&plain[..], Vec::<(i32, u32)>::new());
        for _ in 0..header.record_count {
            let delta = take_keyed(&mut rest).ok()?.offset_delta;
            if delta <= index.last().map_or(-1, |it| it.0) || delta > header.last_offset_delta {
                return None;
            }
            index.push((delta, u32::try_from(plain.len() - rest.len()).ok()?));
        }
        Some(Self {
            header,
            plain,
            index,
        })
    }

    /// Iterates over the offsets and encoded bytes of the records in `offsets`.
    fn encoded(&self, offsets: Range<i64>) -> impl Iterator<Item = (i64, Range<usize>)> {
        let offset = |delta: i32| self.header.base_offset + i64::from(delta);
        let [first, end] = [offsets.start, offsets.end]
            .map(|bound| self.index.partition_point(|it| offset(it.0) < bound));
        (first..end).map(move |at| {
            let start = at.checked_sub(1).map_or(0, |before| self.index[before].1);
            (
                offset(self.index[at].0),
                start as usize..self.index[at].1 as usize,
            )
        })
    }

    pub(crate) fn contains(&self, offset: i64) -> bool {
        self.encoded(offset..offset + 1).next().is_some()
    }

    /// Iterates over the records in `offsets`. A record with malformed headers is `None`.
    pub(crate) fn records(
        &self,
        offsets: Range<i64>,
    ) -> impl Iterator<Item = (i64, Option<Record>)> {
        self.encoded(offsets).map(|(offset, bytes)| {
            (
                offset,
                parse_record(self.plain.slice(bytes), &self.header).ok(),
            )
        })
    }

    /// Builds an uncompressed batch with only the records in `ranges`, as the cleaner would.
    pub(crate) fn rebuild(&self, ranges: impl Iterator<Item = Range<i64>>) -> Option<Bytes> {
        let (mut records, mut header) =
            (Vec::new(), self.header.with_compression(Compression::None));
        header.record_count = 0;
        for (_, bytes) in ranges.flat_map(|range| self.encoded(range)) {
            records.extend_from_slice(&self.plain[bytes]);
            header.record_count += 1;
        }
        assemble(&header, &records).filter(|_| header.record_count > 0)
    }

    fn bytes(&self) -> usize {
        self.plain.len() + size_of_val(self.index.as_slice())
    }
}

/// Splits copied batches. Stops at a batch that is not complete.
pub(crate) fn split_batches(slices: Vec<Bytes>) -> impl Iterator<Item = (BatchHeader, Bytes)> {
    let mut rest = Records::from(slices).into_bytes();
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(&rest)
            .ok()
            .filter(|it| it.size_bytes() <= rest.len())?;
        Some((header, rest.split_to(header.size_bytes())))
    })
}

/// Reads the batch that contains `offset`, or the next one if compaction has removed it.
pub(crate) async fn read_batch(
    replica: &Replica,
    marks: Watermarks,
    offset: i64,
    is_copied: bool,
    mut patience: RepairWait,
) -> Result<FetchedBatches, QueueError> {
    let limit = ReadLimit {
        bytes: 1,
        whole_first: true,
        is_copied,
    };
    Ok(replica
        .read(marks, Offset(offset), limit, &mut patience)
        .await?)
}

/// Decodes a batch. Returns `None` if its records cannot be parsed.
pub(crate) async fn decode(
    replica: &Replica,
    header: BatchHeader,
    batch: Bytes,
) -> Result<Option<Arc<DecodedBatch>>, QueueError> {
    let is_cheap = batch.len() <= INLINE_BYTES_MAX
        && header.compression().is_ok_and(|it| it == Compression::None);
    let decode = move || DecodedBatch::new(header, &batch).map(Arc::new);
    match is_cheap {
        true => Ok(decode()),
        false => Ok(on_disk(&replica.log().disk(), Lane::Read, decode).await?),
    }
}

/// The most recently decoded batches of a partition, which all its groups share.
#[derive(Debug, Default)]
pub(crate) struct BatchCache(Mutex<VecDeque<Arc<DecodedBatch>>>);

impl BatchCache {
    fn find(&self, matches: impl Fn(&BatchHeader) -> bool) -> Option<Arc<DecodedBatch>> {
        self.0
            .lock()
            .iter()
            .rev()
            .find(|it| matches(&it.header))
            .cloned()
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = VecDeque::new();
    }

    /// Like [`decode`], through the cache.
    pub(crate) async fn decode(
        &self,
        replica: &Replica,
        header: BatchHeader,
        batch: Bytes,
    ) -> Result<Option<Arc<DecodedBatch>>, QueueError> {
        if let Some(cached) = self.find(|it| *it == header) {
            return Ok(Some(cached));
        }
        let decoded = decode(replica, header, batch).await?;
        if let Some(decoded) = decoded.as_ref().filter(|it| it.index.len() > 1) {
            let mut cache = self.0.lock();
            let mut bytes = decoded.bytes() + cache.iter().map(|it| it.bytes()).sum::<usize>();
            while (bytes > CACHE_BYTES_MAX || cache.len() >= CACHE_BATCHES_MAX)
                && let Some(oldest) = cache.pop_front()
            {
                bytes -= oldest.bytes();
            }
            cache.push_back(Arc::clone(decoded));
        }
        Ok(decoded)
    }

    /// Returns the decoded batch that contains `offset`, or the next one if compaction has removed
    /// it. Returns `None` if there is none or it cannot be parsed.
    pub(crate) async fn load(
        &self,
        replica: &Replica,
        marks: Watermarks,
        offset: i64,
    ) -> Result<Option<Arc<DecodedBatch>>, QueueError> {
        if let Some(cached) = self.find(|it| (it.base_offset..it.next_offset()).contains(&offset)) {
            return Ok(Some(cached));
        }
        let fetched = read_batch(replica, marks, offset, true, RepairWait::with_store()).await?;
        match split_batches(fetched.slices).next() {
            Some((header, batch)) => self.decode(replica, header, batch).await,
            None => Ok(None),
        }
    }
}

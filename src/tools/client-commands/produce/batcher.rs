//! Accumulates records in one batch per partition, and decides when the batches must be sent.

use std::collections::BTreeMap;

use ottla_client::ClientError;
use ottla_client::sender::{Batch, Sender};
use ottla_protocol::compression::Compression;
use ottla_protocol::record::Record;

/// The flush threshold for all batches together. They may be sent in one request, whose size the
/// broker limits.
const REQUEST_BYTES: usize = 8 << 20;
/// The maximum encoding overhead of a record, in bytes.
const RECORD_FRAMING: usize = 36;
const HEADER_FRAMING: usize = 10;
const CODEC_FRAMING: usize = 64;

pub(crate) struct Batcher {
    pub(crate) sender: Sender,
    batch_bytes: usize,
    /// The largest batch that the topic accepts.
    limit_bytes: usize,
    batches: BTreeMap<i32, (Compression, Batch)>,
    waiting_bytes: usize,
}

impl Batcher {
    /// Creates a batcher whose batches are full at `batch_bytes`. A batch never exceeds twice that
    /// size, unless a single record does.
    pub(crate) fn new(sender: Sender, batch_bytes: usize) -> Self {
        Self {
            sender,
            batch_bytes,
            limit_bytes: usize::MAX,
            batches: BTreeMap::new(),
            waiting_bytes: 0,
        }
    }

    /// Keeps multi-record batches within the topic's size limit. An oversized single record is
    /// still sent, because it may fit after compression.
    pub(super) fn limited_to(self, limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            ..self
        }
    }

    /// Returns whether the record fits into its partition's batch. If it does not, the caller must
    /// flush first.
    pub(crate) fn fits(&self, partition: i32, compression: Compression, record: &Record) -> bool {
        self.batches.get(&partition).is_none_or(|(codec, batch)| {
            let bytes = batch.size_bytes() + record_bytes(record);
            // Incompressible data grows slightly when this client or the broker compresses it.
            let worst_case = bytes + bytes / 32 + CODEC_FRAMING;
            *codec == compression && bytes <= 2 * self.batch_bytes && worst_case <= self.limit_bytes
        })
    }

    /// Adds a record for which `fits` returned true. Returns whether the caller should flush.
    pub(crate) fn push(
        &mut self,
        partition: i32,
        compression: Compression,
        record: &Record,
    ) -> bool {
        let new = || (compression, self.sender.batch(partition, compression));
        let (_, batch) = self.batches.entry(partition).or_insert_with(new);
        let before = batch.size_bytes();
        batch.push_record(record);
        self.waiting_bytes += batch.size_bytes() - before;
        batch.size_bytes() >= self.batch_bytes
            || self.waiting_bytes >= REQUEST_BYTES.max(self.batch_bytes)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Sends all batches, and returns when they are acknowledged.
    pub(crate) async fn flush(&mut self) -> Result<(), ClientError> {
        self.waiting_bytes = 0;
        let batches = std::mem::take(&mut self.batches).into_iter();
        self.sender
            .send(
                batches
                    .map(|(partition, (_, batch))| (partition, batch))
                    .collect(),
            )
            .await
    }
}

/// Returns an upper bound on the uncompressed size of a record in a batch.
pub(crate) fn record_bytes(record: &Record) -> usize {
    let length = |field: &Option<bytes::Bytes>| field.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record
        .headers
        .iter()
        .map(|header| HEADER_FRAMING + header.key.len() + length(&header.value));
    RECORD_FRAMING + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

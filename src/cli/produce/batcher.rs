//! Collects records in a batch for each partition, and says when the batches must be sent.

use std::collections::BTreeMap;

use super::sender::{Batch, Sender};
use crate::cli::client::ClientError;
use crate::protocol::compression::Compression;
use crate::protocol::record::Record;

/// The batches of all partitions may go in one request, and brokers limit its size.
const REQUEST_BYTES: usize = 8 << 20;
/// The most that the framing of a record takes, and that of a header.
const RECORD_FRAMING: usize = 36;
const HEADER_FRAMING: usize = 10;
const CODEC_FRAMING: usize = 64;

pub(in crate::cli) struct Batcher {
    pub(in crate::cli) sender: Sender,
    batch_bytes: usize,
    /// The largest batch that the topic accepts.
    limit_bytes: usize,
    batches: BTreeMap<i32, (Compression, Batch)>,
    waiting_bytes: usize,
}

impl Batcher {
    /// A batch is full with `batch_bytes`. It has at most twice as many, unless one record alone has more.
    pub(in crate::cli) fn new(sender: Sender, batch_bytes: usize) -> Self {
        Self { sender, batch_bytes, limit_bytes: usize::MAX, batches: BTreeMap::new(), waiting_bytes: 0 }
    }

    /// Keeps batches of several records within a topic's limit. A single record is sent anyway: it may compress.
    pub(super) fn limited_to(self, limit_bytes: usize) -> Self {
        Self { limit_bytes, ..self }
    }

    /// Whether the record may join its partition's batch. If not, the caller flushes first.
    pub(in crate::cli) fn fits(&self, partition: i32, compression: Compression, record: &Record) -> bool {
        self.batches.get(&partition).is_none_or(|(codec, batch)| {
            let bytes = batch.size_bytes() + record_bytes(record);
            // Data that does not compress grows a little, whether this client compresses it or the broker does.
            let worst_case = bytes + bytes / 32 + CODEC_FRAMING;
            *codec == compression && bytes <= 2 * self.batch_bytes && worst_case <= self.limit_bytes
        })
    }

    /// Adds a record that fits. Returns whether it is time to flush.
    pub(in crate::cli) fn push(&mut self, partition: i32, compression: Compression, record: &Record) -> bool {
        let new = || (compression, self.sender.batch(partition, compression));
        let (_, batch) = self.batches.entry(partition).or_insert_with(new);
        let before = batch.size_bytes();
        batch.push_record(record);
        self.waiting_bytes += batch.size_bytes() - before;
        batch.size_bytes() >= self.batch_bytes || self.waiting_bytes >= REQUEST_BYTES.max(self.batch_bytes)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Sends all batches, and returns when they are acknowledged.
    pub(in crate::cli) async fn flush(&mut self) -> Result<(), ClientError> {
        self.waiting_bytes = 0;
        let batches = std::mem::take(&mut self.batches).into_iter();
        self.sender.send(batches.map(|(partition, (_, batch))| (partition, batch)).collect()).await
    }
}

/// The most that a record takes in a batch, before compression.
pub(in crate::cli) fn record_bytes(record: &Record) -> usize {
    let length = |field: &Option<bytes::Bytes>| field.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record.headers.iter().map(|header| HEADER_FRAMING + header.key.len() + length(&header.value));
    RECORD_FRAMING + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

//! Builds Produce requests in place. Each connection reuses one buffer, and each request gets new
//! records, a new sequence number and a new CRC.
//!
//! The codec encodes the frame once. After that, only the bytes that change are rewritten, which
//! leaves more CPU for the broker. The result is identical to what the codec would produce.

use bytes::Bytes;
use ottla_client::CLIENT_ID;
use ottla_protocol::batch;
use ottla_protocol::batch::advance_sequence;
use ottla_protocol::compression::Compression;
use ottla_protocol::frame::encode_request;
use ottla_protocol::messages::ProduceRequest;
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::primitive::EncodeError;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer, read_records};
use ottla_protocol::value::Records;

use crate::noise::Noise;

/// The position of the correlation id in a frame.
const CORRELATION_ID: std::ops::Range<usize> = 8..12;
/// The byte offsets of header fields within a batch.
const BASE_TIMESTAMP: usize = 27;
const MAX_TIMESTAMP: usize = 35;
const BASE_SEQUENCE: usize = 53;

/// The parameters of one connection's Produce requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProduceParams<'a> {
    pub(super) topic: &'a str,
    pub(super) version: i16,
    pub(super) acks: i16,
    pub(super) timeout_ms: i32,
    /// The size of each record's value.
    pub(super) record_bytes: usize,
    /// The maximum batch size. A batch always holds at least one record, even if that record is
    /// larger.
    pub(super) batch_bytes: usize,
    /// The producer's id and epoch, if it is idempotent.
    pub(super) producer: Option<(i64, i16)>,
}

/// Generates the Produce requests of one connection.
#[derive(Debug)]
pub(super) struct ProduceFrames {
    frame: Vec<u8>,
    /// The frame bytes that precede the batch, for each partition of the connection.
    heads: Vec<Vec<u8>>,
    sequences: Vec<i32>,
    batch: std::ops::Range<usize>,
    /// The positions of the record values in the frame.
    values: Vec<std::ops::Range<usize>>,
    idempotent: bool,
    noise: Noise,
    next: usize,
    next_id: i32,
}

impl ProduceFrames {
    /// Prepares requests that go to the partitions round-robin.
    ///
    /// # Errors
    /// Fails if the request cannot be encoded in the given version.
    pub(super) fn new(
        shape: &ProduceParams<'_>,
        partitions: &[i32],
        noise: Noise,
    ) -> Result<Self, EncodeError> {
        let batch = empty_batch(shape);
        let frame_of = |partition| encode(shape, partition, &batch);
        let frame = frame_of(partitions[0])?;
        let start = frame
            .windows(batch.len())
            .position(|window| window == batch)
            .expect("the codec copies the batch");
        let head = |partition: &i32| frame_of(*partition).map(|frame| frame[..start].to_vec());
        Ok(Self {
            heads: partitions.iter().map(head).collect::<Result<_, _>>()?,
            sequences: vec![0; partitions.len()],
            batch: start..start + batch.len(),
            values: value_ranges(&batch, start),
            idempotent: shape.producer.is_some(),
            noise,
            next: 0,
            next_id: 0,
            frame,
        })
    }

    pub(super) fn batch_bytes(&self) -> usize {
        self.batch.len()
    }

    pub(super) fn records(&self) -> usize {
        self.values.len()
    }

    /// Returns the next request frame, filled with new records.
    pub(super) fn next(&mut self, now_ms: i64) -> &[u8] {
        let turn = self.next;
        self.next = (turn + 1) % self.heads.len();
        self.frame[..self.batch.start].copy_from_slice(&self.heads[turn]);
        self.frame[CORRELATION_ID].copy_from_slice(&self.next_id.to_be_bytes());
        self.next_id = self.next_id.wrapping_add(1);

        for value in &self.values {
            self.noise.fill(&mut self.frame[value.clone()]);
        }

        let batch = &mut self.frame[self.batch.clone()];
        batch[BASE_TIMESTAMP..][..8].copy_from_slice(&now_ms.to_be_bytes());
        batch[MAX_TIMESTAMP..][..8].copy_from_slice(&now_ms.to_be_bytes());
        if self.idempotent {
            let sequence = self.sequences[turn];
            batch[BASE_SEQUENCE..][..4].copy_from_slice(&sequence.to_be_bytes());
            let records =
                i32::try_from(self.values.len()).expect("a batch counts its records in 32 bits");
            self.sequences[turn] = advance_sequence(sequence, records);
        }
        batch::stamp_crc(batch);
        &self.frame
    }
}

/// Builds a batch of the given shape whose record values are all zeros.
fn empty_batch(shape: &ProduceParams<'_>) -> Bytes {
    let value = vec![0; shape.record_bytes];
    let mut builder = BatchBuilder::new(Compression::None);
    if let Some((id, epoch)) = shape.producer {
        builder = builder.producer(Producer {
            id,
            epoch,
            base_sequence: 0,
        });
    }
    builder.reserve(shape.batch_bytes);
    let record = NewRecord {
        value: Some(&value),
        ..NewRecord::default()
    };
    loop {
        let before = builder.size_bytes();
        builder.push(&record);
        // The next record may be a few bytes longer than this one, because its offset delta is a
        // varint.
        let grown = builder.size_bytes() - before + 4;
        if builder.size_bytes() + grown > shape.batch_bytes {
            return builder.build();
        }
    }
}

fn encode(
    shape: &ProduceParams<'_>,
    partition: i32,
    batch: &Bytes,
) -> Result<Vec<u8>, EncodeError> {
    let data = PartitionProduceData {
        index: partition,
        records: Some(Records::from(batch.clone())),
    };
    let request = ProduceRequest {
        transactional_id: None,
        acks: shape.acks,
        timeout_ms: shape.timeout_ms,
        topic_data: vec![TopicProduceData {
            name: shape.topic.into(),
            partition_data: vec![data],
            ..TopicProduceData::default()
        }],
    };
    Ok(encode_request(shape.version, 0, Some(CLIENT_ID), &request)?.concat())
}

/// Returns the positions of the batch's record values in the frame. The batch begins at `start`.
fn value_ranges(batch: &Bytes, start: usize) -> Vec<std::ops::Range<usize>> {
    let records = read_records(batch, batch.len()).expect("a batch that was just built");
    let value = |record: Result<ottla_protocol::record::Record, _>| {
        let value = record
            .expect("a record that was just written")
            .value
            .expect("its value is not null");
        // Each value is a slice of the batch's buffer, so its address gives its position.
        let from = start + (value.as_ptr().addr() - batch.as_ptr().addr());
        from..from + value.len()
    };
    records.map(value).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ottla_protocol::frame::decode_body;
    use ottla_protocol::header::RequestHeader;
    use ottla_protocol::record_check::check_client_batch;

    use super::*;

    fn shape(record_bytes: usize, producer: Option<(i64, i16)>) -> ProduceParams<'static> {
        ProduceParams {
            topic: "bench",
            version: 9,
            acks: -1,
            timeout_ms: 1000,
            record_bytes,
            batch_bytes: 4096,
            producer,
        }
    }

    #[test]
    fn generated_produce_requests_are_valid_and_have_distinct_record_values() {
        for (record_bytes, producer) in
            [(1024, None), (100, Some((7, 1))), (10_000, None), (1, None)]
        {
            let mut frames =
                ProduceFrames::new(&shape(record_bytes, producer), &[4, 9], Noise::new(5)).unwrap();
            let mut seen = BTreeSet::new();
            for turn in 0..6i32 {
                let frame = Bytes::copy_from_slice(frames.next(1_700_000_000_000));
                let (header, body) = RequestHeader::decode(frame.slice(4..)).unwrap();
                assert_eq!(header.correlation_id, turn);
                let mut request: ProduceRequest = decode_body(body, header.version).unwrap();
                let data = request.topic_data[0].partition_data.remove(0);
                assert_eq!(data.index, if turn % 2 == 0 { 4 } else { 9 });
                let batch = data.records.unwrap().into_bytes();
                assert_eq!(batch.len(), frames.batch_bytes());
                let header = check_client_batch(&batch).unwrap();
                assert_eq!(header.max_timestamp, 1_700_000_000_000);
                let records = i32::try_from(frames.records()).unwrap();
                assert_eq!(
                    header.base_sequence,
                    if producer.is_some() {
                        turn / 2 * records
                    } else {
                        -1
                    }
                );
                let values = read_records(&batch, 1 << 20)
                    .unwrap()
                    .map(|record| record.unwrap().value.unwrap());
                let values: Vec<_> = values.collect();
                assert_eq!(
                    (values.len(), values[0].len()),
                    (frames.records(), record_bytes)
                );
                // One-byte values cannot all be distinct.
                assert!(record_bytes == 1 || values.into_iter().all(|value| seen.insert(value)));
            }
            assert!(frames.batch_bytes() <= 4096 || frames.records() == 1);
        }
    }
}

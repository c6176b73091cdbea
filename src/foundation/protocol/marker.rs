//! Transaction markers: the control batches that end a transaction in a partition (KIP-98).

use bytes::Bytes;
use ottla_base::ids::{ProducerIdentity, Timestamp, TransactionNumber};

use crate::batch::{Attributes, BatchHeader};
use crate::record::{BatchBuilder, NewRecord, Producer, read_records};

/// An upper bound on the decompressed size of a marker.
const UNPACKED_BYTES_MAX: usize = 1024;

/// A commit or abort marker that ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer ID and epoch. If the marker fences the producer, the epoch is higher than that
    /// of the transaction's records.
    pub producer: ProducerIdentity,
    /// `true` for a commit marker, `false` for an abort marker.
    pub commits: bool,
    /// The transaction number, stored in the batch's base sequence field. It is `None` in a marker
    /// written by an operator.
    pub number: Option<TransactionNumber>,
    /// The Raft term of the coordinator that sent the marker.
    pub coordinator_epoch: i32,
}

impl Marker {
    /// Encodes the marker as a control batch.
    #[must_use]
    pub fn encode(&self, at: Timestamp) -> Bytes {
        let base_sequence = self.number.map_or(-1, |number| number.0);
        let producer = Producer {
            id: self.producer.id.0,
            epoch: self.producer.epoch.0,
            base_sequence,
        };
        let attributes = Attributes {
            transactional: true,
            control: true,
            ..Attributes::default()
        };
        let mut batch = BatchBuilder::with_attributes(attributes).producer(producer);
        // The key and the value each start with a two-byte version, which is 0.
        let key = [0, 0, 0, u8::from(self.commits)];
        let value = [&[0, 0][..], &self.coordinator_epoch.to_be_bytes()].concat();
        batch.push(&NewRecord {
            timestamp: at.0,
            key: Some(&key),
            value: Some(&value),
            headers: &[],
        });
        batch.build()
    }

    /// Decodes a marker from a batch. Returns `None` if the batch is not a transaction marker.
    #[must_use]
    pub fn decode(batch: &Bytes) -> Option<Self> {
        let header = BatchHeader::parse(batch)
            .ok()
            .filter(BatchHeader::is_control)?;
        let record = read_records(batch, UNPACKED_BYTES_MAX).ok()?.next()?.ok()?;
        let [_, _, 0, kind @ (0 | 1)] = *record.key?.first_chunk()? else {
            return None;
        };
        Some(Self {
            producer: ProducerIdentity::new(header.producer_id, header.producer_epoch),
            commits: kind == 1,
            number: (header.base_sequence >= 0).then_some(TransactionNumber(header.base_sequence)),
            coordinator_epoch: i32::from_be_bytes(*record.value?.get(2..)?.first_chunk()?),
        })
    }
}

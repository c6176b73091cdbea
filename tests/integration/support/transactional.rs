//! The requests of a transactional producer, and of the tools that look at it.

use bytes::Bytes;
use ottla_protocol::batch::Attributes;
use ottla_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ottla_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::messages::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use ottla_protocol::messages::*;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};
use ottla_protocol::value::Text;

use super::client::produce;

pub const COMMIT: bool = true;
pub const ABORT: bool = false;
/// The last version of AddPartitionsToTxn that producers send.
pub const ADD: i16 = 3;

/// A transaction protocol, which is selected by the request versions (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Protocol {
    pub produce: i16,
    pub offsets: i16,
    pub end: i16,
}

pub const V1: Protocol = Protocol {
    produce: 11,
    offsets: 4,
    end: 4,
};
pub const V2: Protocol = Protocol {
    produce: 12,
    offsets: 5,
    end: 5,
};

/// Partitions, by the names of their topics.
pub type Partitions<'a> = &'a [(&'a str, &'a [i32])];

/// The identity that a transactional producer sends in its requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The transactional id.
    pub name: Text,
    pub id: i64,
    pub epoch: i16,
    pub timeout_ms: i32,
}

impl Identity {
    /// Creates a producer without a producer id, with a transaction timeout longer than any test.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            id: -1,
            epoch: -1,
            timeout_ms: 900_000,
        }
    }

    /// Returns this identity with `id` added to the producer id and `epoch` added to the epoch.
    pub fn off_by(&self, id: i64, epoch: i16) -> Self {
        Self {
            id: self.id + id,
            epoch: self.epoch + epoch,
            ..self.clone()
        }
    }

    pub fn find_coordinator(&self) -> FindCoordinatorRequest {
        FindCoordinatorRequest {
            key_type: 1,
            coordinator_keys: vec![self.name.clone()],
            ..Default::default()
        }
    }

    pub fn init(&self) -> InitProducerIdRequest {
        InitProducerIdRequest {
            transactional_id: Some(self.name.clone()),
            transaction_timeout_ms: self.timeout_ms,
            producer_id: self.id,
            producer_epoch: self.epoch,
        }
    }

    pub fn add(&self, version: i16, partitions: Partitions<'_>) -> AddPartitionsToTxnRequest {
        let topic = |(name, indexes): &(&str, &[i32])| AddPartitionsToTxnTopic {
            name: (*name).into(),
            partitions: indexes.to_vec(),
        };
        let topics = partitions.iter().map(topic).collect();
        if version <= ADD {
            return AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: self.name.clone(),
                v3_and_below_producer_id: self.id,
                v3_and_below_producer_epoch: self.epoch,
                v3_and_below_topics: topics,
                ..Default::default()
            };
        }
        let transactions = vec![AddPartitionsToTxnTransaction {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            verify_only: false,
            topics,
        }];
        AddPartitionsToTxnRequest {
            transactions,
            ..Default::default()
        }
    }

    /// Asks whether the transaction has these partitions, as Kafka's brokers do.
    pub fn verify(&self, partitions: Partitions<'_>) -> AddPartitionsToTxnRequest {
        let mut request = self.add(ADD + 1, partitions);
        request.transactions[0].verify_only = true;
        request
    }

    /// A transactional batch of one record.
    pub fn batch(&self, base_sequence: i32, value: &str) -> Bytes {
        let producer = Producer {
            id: self.id,
            epoch: self.epoch,
            base_sequence,
        };
        let attributes = Attributes {
            transactional: true,
            ..Default::default()
        };
        let mut builder = BatchBuilder::with_attributes(attributes).producer(producer);
        builder.push(&NewRecord {
            timestamp: 1000,
            value: Some(value.as_bytes()),
            ..Default::default()
        });
        builder.build()
    }

    /// Sends one record to a topic's first partition.
    pub fn produce(&self, topic: &str, sequence: i32, value: &str) -> ProduceRequest {
        ProduceRequest {
            transactional_id: Some(self.name.clone()),
            ..produce(topic, 0, -1, self.batch(sequence, value))
        }
    }

    pub fn add_offsets(&self, group: &str) -> AddOffsetsToTxnRequest {
        AddOffsetsToTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            group_id: group.into(),
        }
    }

    /// Builds an offset commit for a topic's first partition, without a member id.
    pub fn commit_offset(
        &self,
        group: &str,
        topic: &str,
        committed_offset: i64,
    ) -> TxnOffsetCommitRequest {
        let partitions = vec![TxnOffsetCommitRequestPartition {
            committed_offset,
            ..Default::default()
        }];
        TxnOffsetCommitRequest {
            transactional_id: self.name.clone(),
            group_id: group.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: topic.into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    pub fn end(&self, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        }
    }

    /// A marker for a topic's first partition.
    pub fn marker(
        &self,
        topic: &str,
        commits: bool,
        coordinator_epoch: i32,
    ) -> WriteTxnMarkersRequest {
        let markers = vec![WritableTxnMarker {
            producer_id: self.id,
            producer_epoch: self.epoch,
            transaction_result: commits,
            topics: vec![WritableTxnMarkerTopic {
                name: topic.into(),
                partition_indexes: vec![0],
            }],
            coordinator_epoch,
            ..Default::default()
        }];
        WriteTxnMarkersRequest { markers }
    }

    pub fn describe(&self) -> DescribeTransactionsRequest {
        DescribeTransactionsRequest {
            transactional_ids: vec![self.name.clone()],
        }
    }
}

pub fn describe_producers(topic: &str, partitions: &[i32]) -> DescribeProducersRequest {
    let topics = vec![describe_producers::TopicRequest {
        name: topic.into(),
        partition_indexes: partitions.to_vec(),
    }];
    DescribeProducersRequest { topics }
}

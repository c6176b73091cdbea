//! The Kafka requests of consumers and administrators, for the mirrored topic in either cluster.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_partitions::CreatePartitionsTopic;
use ottla_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic};
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::messages::{
    CreatePartitionsRequest, DeleteRecordsRequest, FetchRequest, IncrementalAlterConfigsRequest,
    ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest, OffsetForLeaderEpochRequest,
};

use super::world::TOPIC;
use crate::cluster::clients::{leader_in, pause};
use crate::transactions::connections::{Connections, Target};
use crate::transactions::context::Context;
use crate::transactions::readers::{READ_COMMITTED, records};

const GROUP: &str = "readers";

/// A record or a transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The batch's CRC, which covers its timestamps and its producer.
    pub crc: u32,
    /// The producer id, if it belongs to a transaction.
    pub transaction: Option<i64>,
    pub value: Option<usize>,
    pub is_visible: bool,
}

/// Entries with their leader epochs, by offset.
pub type Log = BTreeMap<i64, (Entry, i32)>;

pub struct Client(pub Connections);

impl Client {
    pub fn new(side: &Context) -> Self {
        Self(Connections::new(side))
    }

    /// Fetches once, as a `read_committed` consumer.
    pub async fn fetch(&mut self, partition: i32, fetch_offset: i64) -> Result<Log, ErrorCode> {
        let partitions = vec![FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        }];
        let topics = vec![FetchTopic {
            topic: TOPIC.into(),
            partitions,
            ..Default::default()
        }];
        let request = FetchRequest {
            isolation_level: READ_COMMITTED,
            topics,
            ..Default::default()
        };
        let leader = Target::Leader(TOPIC, partition);
        let call = self.0.call(&leader, 11, &request, |it| {
            it.responses[0].partitions[0].error_code
        });
        let mut log = Log::new();
        for (header, record, is_visible) in records(&call.await?.responses[0].partitions[0]) {
            let value = record.value.filter(|_| !header.is_control());
            let value = value.map(|it| String::from_utf8_lossy(&it).parse().expect("phantom"));
            let entry = Entry {
                crc: header.crc,
                transaction: header.is_transactional().then_some(header.producer_id),
                value,
                is_visible: is_visible || !header.is_transactional(),
            };
            log.insert(record.offset, (entry, header.leader_epoch));
        }
        Ok(log.split_off(&fetch_offset))
    }

    /// Reads a whole partition, whose transactions must end.
    pub async fn read(&mut self, partition: i32) -> Log {
        let offsets = self.offsets(partition).await;
        self.read_range(partition, offsets).await
    }

    pub async fn read_range(&mut self, partition: i32, mut rest: Range<i64>) -> Log {
        let mut log = Log::new();
        while !rest.is_empty() {
            log.extend(
                self.fetch(partition, rest.start)
                    .await
                    .expect("consumer-reset"),
            );
            rest.start = log.last_key_value().map_or(rest.start, |it| it.0 + 1);
        }
        log
    }

    /// Returns the log start offset and the high watermark.
    pub async fn offsets(&mut self, partition: i32) -> Range<i64> {
        self.list_offset(partition, -2).await..self.end(partition).await
    }

    pub async fn end(&mut self, partition: i32) -> i64 {
        self.list_offset(partition, -1).await
    }

    async fn list_offset(&mut self, partition_index: i32, timestamp: i64) -> i64 {
        let partitions = vec![ListOffsetsPartition {
            partition_index,
            timestamp,
            ..Default::default()
        }];
        let topics = vec![ListOffsetsTopic {
            name: TOPIC.into(),
            partitions,
        }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics,
            ..Default::default()
        };
        let leader = Target::Leader(TOPIC, partition_index);
        let call = self.0.call(&leader, 4, &request, |it| {
            it.topics[0].partitions[0].error_code
        });
        call.await.expect("ListOffsets").topics[0].partitions[0].offset
    }

    pub async fn leader_epoch(&self, partition: i32) -> i32 {
        loop {
            let metadata = self.0.metadata(TOPIC).await;
            match metadata.and_then(|it| leader_in(&it, partition)) {
                Some((_, epoch @ 0..)) => return epoch,
                _ => pause().await,
            }
        }
    }

    /// Validates a position as a consumer does when it meets a new leader (KIP-320).
    pub async fn validate(&mut self, partition: i32, position: i64, leader_epoch: i32) {
        let partitions = vec![OffsetForLeaderPartition {
            partition,
            leader_epoch,
            ..Default::default()
        }];
        let topics = vec![OffsetForLeaderTopic {
            topic: TOPIC.into(),
            partitions,
        }];
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics,
        };
        let leader = Target::Leader(TOPIC, partition);
        let call = self.0.call(&leader, 3, &request, |it| {
            it.topics[0].partitions[0].error_code
        });
        let found = &call.await.expect("OffsetForLeaderEpoch").topics[0].partitions[0];
        assert!(
            found.end_offset >= position && found.leader_epoch == leader_epoch,
            "false-truncation: a consumer at {position} in epoch {leader_epoch} got {found:?}"
        );
    }

    /// Commits the group's offset, with the current leader epoch.
    pub async fn commit(&mut self, partition_index: i32, committed_offset: i64) {
        let partitions = vec![OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            committed_leader_epoch: self.leader_epoch(partition_index).await,
            ..Default::default()
        }];
        let topics = vec![OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions,
            ..Default::default()
        }];
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            topics,
            ..Default::default()
        };
        let group = Target::Group(GROUP.into());
        let call = self.0.call(&group, 7, &request, |it| {
            it.topics[0].partitions[0].error_code
        });
        call.await.expect("OffsetCommit");
    }

    /// Returns the group's offset and its leader epoch for each partition.
    pub async fn committed(&mut self) -> BTreeMap<i32, (i64, i32)> {
        let request = OffsetFetchRequest {
            group_id: GROUP.into(),
            topics: None,
            ..Default::default()
        };
        let group = Target::Group(GROUP.into());
        let reply = self.0.call(&group, 7, &request, |it| it.error_code).await;
        let topics = reply.expect("OffsetFetch").topics.into_iter();
        topics
            .flat_map(|it| it.partitions)
            .map(|it| {
                (
                    it.partition_index,
                    (it.committed_offset, it.committed_leader_epoch),
                )
            })
            .collect()
    }

    pub async fn trim(&mut self, partition_index: i32, offset: i64) -> Result<(), ErrorCode> {
        let partitions = vec![DeleteRecordsPartition {
            partition_index,
            offset,
        }];
        let topics = vec![DeleteRecordsTopic {
            name: TOPIC.into(),
            partitions,
        }];
        let request = DeleteRecordsRequest {
            topics,
            timeout_ms: 1_000,
        };
        let leader = Target::Leader(TOPIC, partition_index);
        let call = self.0.call(&leader, 1, &request, |it| {
            it.topics[0].partitions[0].error_code
        });
        call.await.map(drop)
    }

    pub async fn set_configs(&mut self, configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(name, value)| AlterableConfig {
            name: (*name).into(),
            config_operation: 0,
            value: Some((*value).into()),
        });
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: ottla_client::TOPIC_RESOURCE,
                resource_name: TOPIC.into(),
                configs: configs.collect(),
            }],
            validate_only: false,
        };
        let leader = Target::Leader(TOPIC, 0);
        let call = self
            .0
            .call(&leader, 1, &request, |it| it.responses[0].error_code);
        call.await.expect("IncrementalAlterConfigs");
    }

    /// Asks once for `count` partitions, and returns whether the topic has them.
    pub async fn grow(&self, count: i32) -> bool {
        let topics = vec![CreatePartitionsTopic {
            name: TOPIC.into(),
            count,
            assignments: None,
        }];
        let request = CreatePartitionsRequest {
            topics,
            timeout_ms: 1_000,
            validate_only: false,
        };
        self.0.ask_any(1, &request).await;
        let metadata = self.0.metadata(TOPIC).await;
        metadata.is_some_and(|it| Ok(it.topics[0].partitions.len()) == count.try_into())
    }
}

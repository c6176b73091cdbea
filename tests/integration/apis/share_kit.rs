//! A broker with a queue, and share group workers that send raw requests.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

use bytes::Bytes;
use ottla_base::clock::{Clock, SystemClock};
use ottla_base::ids::TopicId;
use ottla_config::{Config, HostPort};
use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::batch::{BatchHeader, crc_matches};
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::{OttlaDescribeQueuesRequest, QueuePartition};
use ottla_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use ottla_protocol::messages::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData,
};
use ottla_protocol::messages::*;
use ottla_protocol::record::{BatchBuilder, NewRecord, Record, read_records};

use crate::apis::configs::{self, SET, alter};
use crate::apis::group_metrics::{one, scrape};
use crate::apis::kit::{Client, Server};
use crate::apis::transactions_kit::until;
use crate::support::client::produce;
use crate::support::coordinator::await_all_groups;
pub use crate::support::share::{ACCEPT, GAP, REJECT, RELEASE, RENEW};

pub const TOPIC: &str = "jobs";
pub const GROUP: &str = "workers";
/// Group configs for a back-off that outlasts any test.
pub const LONG_BACKOFF: &str = "share.retry.backoff.ms=3600000 share.retry.backoff.max.ms=3600000";
pub const SHORT_LOCK: &str = "share.record.lock.duration.ms=1000";
pub const HOUR_MS: i64 = 3_600_000;
const GROUP_RESOURCE: i8 = 32;
/// The errors that a client retries while a broker starts.
const NOT_READY: [ErrorCode; 4] = [
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
];

pub fn now_ms() -> i64 {
    SystemClock.now().0
}

/// Starts a broker that allows short locks and sessions.
pub fn start_on(disk: &MemDisk, adjust: impl FnOnce(&mut Config)) -> Server {
    let allow_short_timeouts = |config: &mut Config| {
        config.topics.retention_ms = None;
        config.admin.listen = Some(HostPort::new("127.0.0.1", 0));
        config.queues.lock_duration_min_ms = 1_000;
        config.queues.session_timeout_min_ms = 500;
        config.queues.heartbeat_interval_min_ms = 100;
    };
    Server::builder()
        .disk(disk)
        .config(allow_short_timeouts)
        .config(adjust)
        .start()
}

/// Starts a broker with the single-partition topic [`TOPIC`], and configures [`GROUP`].
pub fn start(group_configs: &str) -> (Server, Admin) {
    let server = start_on(&MemDisk::inline(), |_| {});
    let admin = Admin::set_up(server.address(), group_configs);
    (server, admin)
}

/// Returns a queue gauge of a group on [`TOPIC`].
pub fn gauge(server: &Server, name: &str, group: &str) -> Option<f64> {
    let labels = [("group", group), ("topic", TOPIC)];
    one(&scrape(server), &format!("ottla_queue_{name}"), &labels)
}

/// Splits served bytes into batches, and verifies their CRCs.
fn batches(mut bytes: Bytes) -> Vec<Bytes> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        let batch = bytes.split_to(BatchHeader::parse(&bytes).unwrap().size_bytes());
        assert!(crc_matches(&batch));
        batches.push(batch);
    }
    batches
}

pub fn records(bytes: Bytes) -> Vec<Record> {
    let read = |batch| read_records(&batch, 1 << 24).unwrap().map(Result::unwrap);
    batches(bytes).into_iter().flat_map(read).collect()
}

/// A client that produces records and manages groups.
pub struct Admin {
    pub client: Client,
}

impl Admin {
    pub fn connect(address: SocketAddr) -> Self {
        let mut client = Client::connect(address);
        await_all_groups(&mut client);
        Self { client }
    }

    /// Creates [`TOPIC`], and configures [`GROUP`] to start at the earliest offset.
    pub fn set_up(address: SocketAddr, group_configs: &str) -> Self {
        let mut admin = Self::connect(address);
        admin.client.create_topic(TOPIC, 1);
        admin.configure(
            GROUP,
            &format!("share.auto.offset.reset=earliest {group_configs}"),
        );
        admin
    }

    fn set(&mut self, resource_type: i8, name: &str, pairs: &str) -> ErrorCode {
        let changes: Vec<_> = pairs
            .split_whitespace()
            .map(|pair| pair.split_once('=').unwrap())
            .map(|(name, value)| (name, SET, Some(value)))
            .collect();
        alter(&mut self.client, resource_type, name, &changes)
    }

    /// Sets group configs, given as `name=value` pairs.
    pub fn try_configure(&mut self, group: &str, pairs: &str) -> ErrorCode {
        self.set(GROUP_RESOURCE, group, pairs)
    }

    #[track_caller]
    pub fn configure(&mut self, group: &str, pairs: &str) {
        assert_eq!(self.try_configure(group, pairs), ErrorCode::NONE);
    }

    #[track_caller]
    pub fn configure_topic(&mut self, topic: &str, pairs: &str) {
        assert_eq!(self.set(configs::TOPIC, topic, pairs), ErrorCode::NONE);
    }

    pub fn delete_topic(&mut self, topic: &str) {
        let request = DeleteTopicsRequest {
            topic_names: vec![topic.into()],
            timeout_ms: 30_000,
            ..Default::default()
        };
        let response = self.client.ask_in(5, &request);
        assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
    }

    /// Appends a batch to a partition of [`TOPIC`].
    pub fn append(&mut self, partition: i32, batch: Bytes) {
        let response = self.client.ask(&produce(TOPIC, partition, -1, batch));
        let result = &response.responses[0].partition_responses[0];
        assert_eq!(result.error_code, ErrorCode::NONE);
    }

    /// Appends one batch with a record for each key. The key is also the value.
    pub fn write(&mut self, keys: &str) {
        self.write_with(keys, now_ms(), &[]);
    }

    pub fn write_with(&mut self, keys: &str, timestamp: i64, headers: &[(&str, Option<&[u8]>)]) {
        let mut batch = BatchBuilder::new(Compression::None);
        for key in keys.split_whitespace().map(str::as_bytes) {
            batch.push(&NewRecord {
                timestamp,
                key: Some(key),
                value: Some(key),
                headers,
            });
        }
        self.append(0, batch.build());
    }

    /// Returns a group's state on the first partition of [`TOPIC`].
    pub fn describe(&mut self, group: &str) -> QueuePartition {
        let request = OttlaDescribeQueuesRequest {
            group_id: group.into(),
        };
        let mut response = until(
            || self.client.ask(&request),
            |it| {
                let mut codes = it.partitions.iter().map(|it| it.error_code);
                !NOT_READY.contains(&it.error_code) && !codes.any(|it| NOT_READY.contains(&it))
            },
        );
        assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}");
        let partition = response.partitions.remove(0);
        assert_eq!(partition.error_code, ErrorCode::NONE, "{partition:?}");
        partition
    }

    /// Returns the start offset and the lag of [`GROUP`].
    pub fn progress(&mut self) -> (i64, i64) {
        let state = self.describe(GROUP);
        (state.start_offset, state.lag)
    }

    /// Sets a group's start offset, and returns the first error in the response.
    pub fn reset(&mut self, group: &str, start_offset: i64) -> ErrorCode {
        let response = self.client.ask(&AlterShareGroupOffsetsRequest {
            group_id: group.into(),
            topics: vec![AlterShareGroupOffsetsRequestTopic {
                topic_name: TOPIC.into(),
                partitions: vec![AlterShareGroupOffsetsRequestPartition {
                    partition_index: 0,
                    start_offset,
                }],
            }],
        });
        match response.error_code {
            ErrorCode::NONE => response.responses[0].partitions[0].error_code,
            code => code,
        }
    }

    pub fn delete_group(&mut self, group: &str) -> ErrorCode {
        let request = DeleteGroupsRequest {
            groups_names: vec![group.into()],
        };
        self.client.ask(&request).results[0].error_code
    }
}

/// A share group member with its own connection. It fetches one partition.
pub struct Worker {
    pub client: Client,
    pub group: String,
    pub id: String,
    topic: &'static str,
    pub topic_id: TopicId,
    pub partition: i32,
    pub member_epoch: i32,
    /// The share session epoch of the next request.
    pub session_epoch: i32,
}

impl Worker {
    /// Connects without joining the group.
    pub fn connect(address: SocketAddr, group: &str, id: &str) -> Self {
        Self {
            client: Client::connect(address),
            group: group.to_owned(),
            id: id.to_owned(),
            topic: TOPIC,
            topic_id: TopicId::ZERO,
            partition: 0,
            member_epoch: 0,
            session_epoch: 0,
        }
    }

    #[track_caller]
    pub fn join(address: SocketAddr, group: &str, id: &str) -> Self {
        let mut worker = Self::connect(address, group, id);
        worker.subscribe(TOPIC);
        worker
    }

    /// Joins the group, and takes the topic's id from the first assignment.
    #[track_caller]
    pub fn subscribe(&mut self, topic: &'static str) {
        self.topic = topic;
        let response = self.heartbeat();
        assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}");
        self.topic_id = response.assignment.unwrap().topic_partitions[0].topic_id;
    }

    pub fn heartbeat(&mut self) -> ShareGroupHeartbeatResponse {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.id.as_str().into(),
            member_epoch: self.member_epoch,
            subscribed_topic_names: (self.member_epoch == 0).then(|| vec![self.topic.into()]),
            ..Default::default()
        };
        let response = until(
            || self.client.ask(&request),
            |it| !NOT_READY.contains(&it.error_code),
        );
        if response.error_code == ErrorCode::NONE {
            self.member_epoch = response.member_epoch;
        }
        response
    }

    /// Leaves the group, but keeps the share session open.
    pub fn leave(&mut self) {
        self.member_epoch = -1;
        assert_eq!(self.heartbeat().error_code, ErrorCode::NONE);
    }

    /// Builds the session's next ShareFetch, for at most `max_records` records.
    pub fn fetch_request(&mut self, max_records: i32) -> ShareFetchRequest {
        self.session_epoch += 1;
        ShareFetchRequest {
            group_id: Some(self.group.as_str().into()),
            member_id: Some(self.id.as_str().into()),
            share_session_epoch: self.session_epoch - 1,
            max_wait_ms: 50,
            min_bytes: 1,
            max_records,
            batch_size: max_records,
            share_acquire_mode: 1,
            topics: vec![FetchTopic {
                topic_id: self.topic_id,
                partitions: vec![FetchPartition {
                    partition_index: self.partition,
                    acknowledgement_batches: Vec::new(),
                }],
            }],
            ..Default::default()
        }
    }

    /// Fetches once. The result is empty if the response omits the partition.
    #[track_caller]
    pub fn fetch(&mut self, max_records: i32) -> PartitionData {
        let request = self.fetch_request(max_records);
        let response = self.client.ask(&request);
        assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}");
        let topics = response.responses.into_iter();
        let mut partitions = topics.flat_map(|topic| topic.partitions);
        partitions
            .find(|it| it.partition_index == self.partition)
            .unwrap_or_default()
    }

    /// Fetches until records are acquired.
    #[track_caller]
    pub fn acquire(&mut self, max_records: i32) -> PartitionData {
        until(
            || self.fetch(max_records),
            |it| !it.acquired_records.is_empty(),
        )
    }

    /// Fetches until as many records as `expected` are acquired, and compares their offsets and
    /// delivery counts.
    #[track_caller]
    pub fn expect(&mut self, expected: &[(i64, i16)]) {
        let mut found = Vec::new();
        while found.len() < expected.len() {
            found.extend(acquired(&self.acquire(500)));
        }
        found.sort_unstable();
        assert_eq!(found, expected);
    }

    /// Asserts that a fetch acquires nothing.
    #[track_caller]
    pub fn expect_nothing(&mut self) {
        let data = self.fetch(500);
        assert_eq!(
            (data.error_code, acquired(&data)),
            (ErrorCode::NONE, vec![])
        );
    }

    /// Sends a ShareAcknowledge, and returns the first error in the response.
    pub fn try_acknowledge(&mut self, ranges: &[(RangeInclusive<i64>, &[i8])]) -> ErrorCode {
        let batch = |(range, types): &(RangeInclusive<i64>, &[i8])| AcknowledgementBatch {
            first_offset: *range.start(),
            last_offset: *range.end(),
            acknowledge_types: types.to_vec(),
        };
        let response = self.client.ask(&ShareAcknowledgeRequest {
            group_id: Some(self.group.as_str().into()),
            member_id: Some(self.id.as_str().into()),
            share_session_epoch: self.session_epoch,
            is_renew_ack: ranges.iter().any(|(_, types)| types.contains(&RENEW)),
            topics: vec![AcknowledgeTopic {
                topic_id: self.topic_id,
                partitions: vec![AcknowledgePartition {
                    partition_index: self.partition,
                    acknowledgement_batches: ranges.iter().map(batch).collect(),
                }],
            }],
        });
        if response.error_code != ErrorCode::NONE {
            return response.error_code;
        }
        self.session_epoch += 1;
        response.responses[0].partitions[0].error_code
    }

    #[track_caller]
    pub fn acknowledge(&mut self, range: RangeInclusive<i64>, kind: i8) {
        assert_eq!(self.try_acknowledge(&[(range, &[kind])]), ErrorCode::NONE);
    }
}

/// Returns each acquired offset with its delivery count.
pub fn acquired(data: &PartitionData) -> Vec<(i64, i16)> {
    let ranges = data.acquired_records.iter();
    ranges
        .flat_map(|it| (it.first_offset..=it.last_offset).map(|offset| (offset, it.delivery_count)))
        .collect()
}

/// Returns these offsets, each with the delivery count `count`.
pub fn attempt(count: i16, offsets: impl IntoIterator<Item = i64>) -> Vec<(i64, i16)> {
    offsets.into_iter().map(|offset| (offset, count)).collect()
}

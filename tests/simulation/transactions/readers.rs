//! Readers of committed records and group offsets. Some run continuously, and one reads everything
//! from the start at the end of the run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::batch::{BatchHeader, crc_matches};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::offset_fetch::OffsetFetchRequestTopic;
use ottla_protocol::messages::{FetchRequest, ListOffsetsRequest, OffsetFetchRequest};
use ottla_protocol::record::{Record, read_records};
use tokio::time::Instant;

use super::connections::{Connections, Target};
use super::context::{Context, PARTITIONS, RECREATED, TOPIC};
use super::history::{Entry, Value};
use super::producer::TIMEOUT;
use crate::cluster::clients::pause;

const READ_UNCOMMITTED: i8 = 0;
pub const READ_COMMITTED: i8 = 1;
/// The key of an abort marker: its version and type.
const ABORT: [u8; 4] = [0; 4];
/// How long a transaction may stay open past its timeout. Brokers need this time to detect a dead
/// connection.
const SLACK: Duration = Duration::from_secs(3);

pub struct Reader {
    context: Context,
    connections: Connections,
}

impl Reader {
    pub fn new(context: &Context) -> Self {
        Self {
            context: context.clone(),
            connections: Connections::new(context),
        }
    }

    /// Fetches once, checks the returned entries, and advances `position` past them.
    async fn poll(&mut self, partition: i32, position: &mut i64) -> Vec<(i64, Entry)> {
        // Few batches at a time, so that fetches begin and end within transactions.
        let partition_max_bytes = 100 + i32::try_from(self.context.draw(1_500)).expect("small");
        let wanted = FetchPartition {
            partition,
            fetch_offset: *position,
            partition_max_bytes,
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms: 300,
            min_bytes: 1,
            isolation_level: READ_COMMITTED,
            topics: vec![FetchTopic {
                topic: TOPIC.into(),
                partitions: vec![wanted],
                ..Default::default()
            }],
            ..Default::default()
        };
        let leader = Target::Leader(TOPIC, partition);
        let call = self.connections.call(&leader, 11, &request, |reply| {
            reply.responses[0].partitions[0].error_code
        });
        let reply = call
            .await
            .expect("read-past-hw: a reader's position stays within the log");
        let data = &reply.responses[0].partitions[0];
        let (entries, mut history) = (entries(data), self.context.history());
        for (offset, entry) in &entries {
            assert_eq!(offset, position, "poll-skip: in partition {partition}");
            assert!(
                *offset < data.last_stable_offset,
                "precommitted-read: {offset} is not stable in {partition}"
            );
            history.polled(partition, *offset, *entry);
            *position += 1;
        }
        entries
    }

    /// Returns a partition's end offset at this isolation level.
    async fn end(&mut self, topic: &'static str, partition_index: i32, isolation_level: i8) -> i64 {
        let partitions = vec![ListOffsetsPartition {
            partition_index,
            timestamp: -1,
            ..Default::default()
        }];
        let topics = vec![ListOffsetsTopic {
            name: topic.into(),
            partitions,
        }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level,
            topics,
            ..Default::default()
        };
        let leader = Target::Leader(topic, partition_index);
        let call = self.connections.call(&leader, 4, &request, |reply| {
            reply.topics[0].partitions[0].error_code
        });
        call.await.expect("a partition has an end").topics[0].partitions[0].offset
    }

    /// Returns whether a partition's last stable offset has reached its high watermark.
    pub async fn is_stable(&mut self, partition: i32) -> bool {
        self.end(TOPIC, partition, READ_UNCOMMITTED).await
            <= self.end(TOPIC, partition, READ_COMMITTED).await
    }

    /// Reads and checks a partition from its start to its last stable offset.
    pub async fn read(&mut self, partition: i32) -> Vec<(i64, Entry)> {
        let (mut position, mut read, end) = (
            0,
            Vec::new(),
            self.end(TOPIC, partition, READ_COMMITTED).await,
        );
        while position < end {
            read.extend(self.poll(partition, &mut position).await);
        }
        read
    }

    /// Fetches and checks the group's offsets. Returns whether all partitions had a result.
    pub async fn offsets(&mut self, require_stable: bool) -> bool {
        let floor = |partition| {
            (
                partition,
                self.context
                    .history()
                    .offset_floor(partition, require_stable),
            )
        };
        let floors: BTreeMap<_, _> = (0..PARTITIONS).map(floor).collect();
        let topic = OffsetFetchRequestTopic {
            name: TOPIC.into(),
            partition_indexes: (0..PARTITIONS).collect(),
        };
        let (group_id, topics) = (self.context.group.as_str().into(), Some(vec![topic]));
        let request = OffsetFetchRequest {
            group_id,
            topics,
            require_stable,
            ..Default::default()
        };
        let group = Target::Group(self.context.group.clone());
        let reply = self
            .connections
            .call(&group, 7, &request, |reply| reply.error_code)
            .await
            .expect("a group's offsets");
        let (mut history, mut told) = (self.context.history(), 0);
        for it in &reply.topics[0].partitions {
            if require_stable && it.error_code == ErrorCode::UNSTABLE_OFFSET_COMMIT {
                history.coverage.unstable += 1;
                continue;
            }
            assert_eq!(
                it.error_code,
                ErrorCode::NONE,
                "the group's offset of partition {}",
                it.partition_index
            );
            let offset = it.committed_offset.try_into().ok();
            history.fetched_offset(
                it.partition_index,
                require_stable,
                floors[&it.partition_index],
                offset,
            );
            told += 1;
        }
        told == PARTITIONS
    }

    /// Returns the name of a partition or group that still has an open transaction.
    async fn unsettled(&mut self) -> Option<String> {
        for partition in 0..PARTITIONS {
            if !self.is_stable(partition).await {
                return Some(format!("partition {partition}"));
            }
        }
        (!self.offsets(true).await).then(|| "the group".to_owned())
    }
}

/// Decodes a response like a Kafka consumer: drops a producer's records from the first offset of an
/// aborted transaction up to its next abort marker. Returns each record and whether it is visible
/// to the application.
pub fn records(data: &PartitionData) -> Vec<(BatchHeader, Record, bool)> {
    let mut ahead: Vec<_> = data.aborted_transactions.iter().flatten().collect();
    let (mut aborting, mut records) = (BTreeSet::new(), Vec::new());
    let mut rest = data
        .records
        .clone()
        .map(|records| records.into_bytes())
        .unwrap_or_default();
    while let Some(header) = BatchHeader::parse(&rest)
        .ok()
        .filter(|header| header.size_bytes() <= rest.len())
    {
        let (batch, producer) = (rest.split_to(header.size_bytes()), header.producer_id);
        assert!(
            crc_matches(&batch),
            "corrupt-served: the batch at {}",
            header.base_offset
        );
        aborting.extend(
            ahead
                .extract_if(.., |it| it.first_offset <= header.last_offset())
                .map(|it| it.producer_id),
        );
        for record in read_records(&batch, 1 << 20).expect("a served batch can be read") {
            let record = record.expect("a served record can be read");
            if header.is_control() && record.key.as_deref() == Some(&ABORT) {
                aborting.remove(&producer);
            }
            records.push((
                header,
                record,
                !header.is_control() && !aborting.contains(&producer),
            ));
        }
    }
    records
}

fn entries(data: &PartitionData) -> Vec<(i64, Entry)> {
    let entry = |(header, record, is_visible): (BatchHeader, Record, bool)| {
        let producer = header.producer_id;
        if header.is_control() {
            return (record.offset, Entry::Marker { producer });
        }
        let value = record
            .value
            .as_ref()
            .and_then(value)
            .expect("phantom: a value that no producer writes");
        (
            record.offset,
            Entry::Record {
                producer,
                value,
                is_visible,
            },
        )
    };
    records(data).into_iter().map(entry).collect()
}

fn value(bytes: &Bytes) -> Option<Value> {
    let (transaction, nth) = std::str::from_utf8(bytes).ok()?.split_once(' ')?;
    Some(Value {
        transaction: transaction.parse().ok()?,
        nth: nth.parse().ok()?,
    })
}

/// Reads a partition, forever. Now and then it seeks back, so that older aborts are looked up
/// during faults too.
pub async fn follow(context: Context, partition: i32) {
    let (mut reader, mut position) = (Reader::new(&context), 0);
    loop {
        reader.poll(partition, &mut position).await;
        if context.one_in(5) {
            let mut earlier = context
                .draw(position.unsigned_abs())
                .try_into()
                .expect("small");
            reader.poll(partition, &mut earlier).await;
        }
    }
}

/// Fetches the group's offsets, forever.
pub async fn watch_offsets(context: Context) {
    let mut reader = Reader::new(&context);
    loop {
        reader.offsets(!context.one_in(3)).await;
        pause().await;
    }
}

/// Waits until no transaction is open, and returns `false` on timeout. No producer or fault may be
/// active.
pub async fn settle(context: &Context) -> bool {
    let (mut reader, began) = (Reader::new(context), Instant::now());
    loop {
        let waited = began.elapsed();
        let Some(what) = reader.unsettled().await else {
            return true;
        };
        if waited > TIMEOUT + SLACK {
            context.history().violations.push(format!(
                "lso-stuck: {what} has an open transaction after {waited:?}"
            ));
            return false;
        }
        pause().await;
    }
}

/// Reads and checks everything, when no transaction is open any more.
pub async fn check_all(context: &Context) {
    let (mut reader, mut logs) = (Reader::new(context), BTreeMap::new());
    for partition in 0..PARTITIONS {
        logs.extend(
            reader
                .read(partition)
                .await
                .into_iter()
                .map(|(offset, entry)| ((partition, offset), entry)),
        );
    }
    assert!(
        reader.offsets(true).await,
        "lso-stuck: the group's offsets pend again"
    );
    let strays = reader.end(RECREATED, 0, READ_UNCOMMITTED).await;
    let mut history = context.history();
    history.check_logs(&logs);
    if strays > 0 {
        history.violations.push(format!(
            "stray-marker: a topic to which no producer has written ends at {strays}"
        ));
    }
}

//! Clients of the compacted partition: writers of keyed records, readers that start at the
//! beginning of the log, and an admin client.

use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_protocol::batch::Attributes;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{
    DeleteRecordsRequest, EndTxnRequest, FetchRequest, InitProducerIdRequest, ListOffsetsRequest,
    OttlaCompactTopicRequest, ProduceRequest,
};
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer, Record};
use tokio::time::{Instant, sleep};

use super::table::Read;
use super::{Run, ms, pick};
use crate::cluster::clients::{TOPIC, pause};
use crate::sim_broker::SimClock;
use crate::transactions::connections::{Connections, Target};
use crate::transactions::readers::{READ_COMMITTED, records};

const LEADER: Target = Target::Leader(TOPIC, 0);
const YEAR_MS: i64 = 365 * 24 * 3_600_000;
/// A timeout longer than any run, so that only the writer ends a transaction.
const TRANSACTION_TIMEOUT_MS: i32 = 600_000;

/// An idempotent producer. If it has a transactional id, it commits and aborts transactions, all
/// with the same producer id.
pub struct Writer {
    run: Run,
    connections: Connections,
    id: Option<&'static str>,
    producer: Producer,
    /// The age of the record timestamps at send time.
    age_ms: i64,
}

impl Writer {
    pub async fn start(run: &Run, id: Option<&'static str>) -> Self {
        let mut connections = Connections::new(&run.context);
        let request = InitProducerIdRequest {
            transactional_id: id.map(Into::into),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            producer_id: -1,
            producer_epoch: -1,
        };
        let target = id.map_or(LEADER, |id| Target::Transaction(id.to_owned()));
        let reply = connections
            .call(&target, 4, &request, |reply| reply.error_code)
            .await
            .expect("a producer id");
        let producer = Producer {
            id: reply.producer_id,
            epoch: reply.producer_epoch,
            base_sequence: 0,
        };
        Self {
            run: run.clone(),
            connections,
            id,
            producer,
            age_ms: pick(&[0, YEAR_MS, YEAR_MS], run.context.draw(3)),
        }
    }

    pub async fn run(mut self) {
        let context = self.run.context.clone();
        while !self.run.ends.get() {
            let mut records = Vec::new();
            for _ in 0..=context.draw(2) {
                records.extend(self.write().await);
                sleep(ms(context.draw(140))).await;
            }
            let commits = self.id.is_none() || context.one_in(2);
            if let Some(id) = self.id {
                self.end(id, commits).await;
                sleep(ms(context.draw(400))).await;
            }
            for record in records {
                let before = self
                    .run
                    .history
                    .borrow_mut()
                    .written
                    .insert(record.offset, (record, commits));
                assert_eq!(
                    before, None,
                    "inconsistent-offset: it was acknowledged twice"
                );
            }
        }
    }

    /// Generates a record. A few keys are written constantly, and many so rarely that they exist
    /// only in cleaned segments.
    fn record(&self, offset: i64) -> Record {
        let context = &self.run.context;
        let key = Some(
            format!(
                "key-{}",
                context.draw(pick(&[4, 16, 16, 128], context.draw(4)))
            )
            .into(),
        );
        let value = (!context.one_in(4)).then(|| context.draw(u64::MAX).to_string().into());
        Record {
            offset,
            timestamp: SimClock.now().0 - self.age_ms + offset,
            key,
            value,
            headers: Vec::new(),
        }
    }

    /// Writes a batch, and returns its records.
    async fn write(&mut self) -> Vec<Record> {
        let count: i32 = pick(&[1, 2, 3, 5], self.run.context.draw(4));
        let records: Vec<_> = (0..count).map(|nth| self.record(nth.into())).collect();
        let compression = if self.run.context.one_in(4) {
            Compression::Snappy
        } else {
            Compression::None
        };
        let attributes = Attributes {
            transactional: self.id.is_some(),
            compression,
            ..Attributes::default()
        };
        let mut batch = BatchBuilder::with_attributes(attributes).producer(self.producer);
        for Record {
            timestamp,
            key,
            value,
            ..
        } in &records
        {
            batch.push(&NewRecord {
                timestamp: *timestamp,
                key: key.as_deref(),
                value: value.as_deref(),
                headers: &[],
            });
        }
        self.producer.base_sequence += count;
        let partition_data = vec![PartitionProduceData {
            index: 0,
            records: Some(batch.build().into()),
        }];
        let topic_data = vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data,
            ..Default::default()
        }];
        let request = ProduceRequest {
            transactional_id: self.id.map(Into::into),
            acks: -1,
            timeout_ms: 1_500,
            topic_data,
        };
        let reply = self
            .connections
            .call(&LEADER, 12, &request, |it| {
                it.responses[0].partition_responses[0].error_code
            })
            .await;
        let base =
            reply.expect("producer-forgotten").responses[0].partition_responses[0].base_offset;
        records
            .into_iter()
            .map(|record| Record {
                offset: base + record.offset,
                ..record
            })
            .collect()
    }

    async fn end(&mut self, id: &str, committed: bool) {
        let Producer {
            id: producer_id,
            epoch: producer_epoch,
            ..
        } = self.producer;
        let request = EndTxnRequest {
            transactional_id: id.into(),
            producer_id,
            producer_epoch,
            committed,
        };
        let reply = self
            .connections
            .call(&Target::Transaction(id.to_owned()), 5, &request, |it| {
                it.error_code
            })
            .await;
        let reply = reply.expect("producer-forgotten");
        self.producer = Producer {
            id: reply.producer_id,
            epoch: reply.producer_epoch,
            base_sequence: 0,
        };
        let coverage = &mut *self.run.coverage.borrow_mut();
        *(if committed {
            &mut coverage.commits
        } else {
            &mut coverage.aborts
        }) += 1;
    }
}

/// Queries the log start offset, which only [`trim`] may advance.
async fn log_start(run: &Run, connections: &mut Connections) -> i64 {
    let partitions = vec![ListOffsetsPartition {
        timestamp: -2,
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
    let floor = run.context.clients.evidence.lock().log_start(0);
    let reply = connections
        .call(&LEADER, 4, &request, |reply| {
            reply.topics[0].partitions[0].error_code
        })
        .await;
    let start = reply.expect("a partition has a start").topics[0].partitions[0].offset;
    run.context
        .clients
        .evidence
        .lock()
        .starts("ListOffsets", 0, floor, start);
    start
}

async fn fetch(
    run: &Run,
    connections: &mut Connections,
    fetch_offset: i64,
) -> Result<PartitionData, ErrorCode> {
    let partition_max_bytes = pick(&[1, 500, 2_000, 8_000], run.context.draw(4));
    let partitions = vec![FetchPartition {
        fetch_offset,
        partition_max_bytes,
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
    let mut reply = connections
        .call(&LEADER, 11, &request, |reply| {
            reply.responses[0].partitions[0].error_code
        })
        .await?;
    Ok(reply.responses[0].partitions.remove(0))
}

/// Reads from the log start offset to the last stable offset. Returns `None` if a fetch fails.
async fn read(run: &Run, connections: &mut Connections, rest_ms: u64) -> Option<Read> {
    let (mut position, mut read) = (log_start(run, connections).await, Vec::new());
    let (began, who) = (
        Instant::now(),
        format!("the read at {:?}", turmoil::elapsed()),
    );
    loop {
        let data = match fetch(run, connections, position).await {
            Ok(data) => data,
            Err(code) => {
                if code != ErrorCode::OFFSET_OUT_OF_RANGE
                    || log_start(run, connections).await <= position
                {
                    run.history
                        .borrow_mut()
                        .violations
                        .push(format!("compaction-loss: {who} got {code} at {position}"));
                }
                return None;
            }
        };
        run.context
            .clients
            .evidence
            .lock()
            .starts("Fetch", 0, 0, data.log_start_offset);
        if position >= data.last_stable_offset {
            let sees_deletions = began.elapsed() < run.delete_retention();
            return Some(Read {
                who,
                records: read,
                offsets: data.log_start_offset..position,
                sees_deletions,
            });
        }
        // Like the simplest clients, advance the position only past records that were received.
        let from = position;
        for (_, record, is_visible) in records(&data)
            .into_iter()
            .filter(|(_, record, _)| record.offset >= from)
        {
            assert!(
                record.offset < data.last_stable_offset,
                "precommitted-read: {record:?}"
            );
            position = record.offset + 1;
            read.extend(is_visible.then_some(record));
        }
        if position == from {
            pause().await;
        } else if position < data.last_stable_offset {
            sleep(ms(run.context.draw(rest_ms))).await;
        }
    }
}

/// Reads the partition in an endless loop, waiting up to `rest_ms` between fetches.
pub async fn keep_reading(run: Run, rest_ms: u64) {
    let mut connections = Connections::new(&run.context);
    loop {
        sleep(ms(run.context.draw(600))).await;
        if let Some(read) = read(&run, &mut connections, rest_ms).await {
            run.history.borrow_mut().reads.push(read);
            run.coverage.borrow_mut().reads += 1;
        }
    }
}

/// Performs the final read, after the whole log has been compacted.
pub async fn read_last(run: &Run) {
    let read = read(run, &mut Connections::new(&run.context), 1)
        .await
        .expect("compaction-loss: the last read is refused");
    let mut history = run.history.borrow_mut();
    assert!(
        read.offsets.end >= history.end(),
        "lost-write: the partition ends at {}",
        read.offsets.end
    );
    history.reads.push(Read {
        sees_deletions: true,
        ..read
    });
}

/// Requests compaction passes from the leader in an endless loop.
pub async fn ask_for_cleanings(run: Run) {
    let request = OttlaCompactTopicRequest {
        topic: TOPIC.into(),
    };
    loop {
        sleep(ms(100 + run.context.draw(700))).await;
        // A former leader would not reject the request, so look up the leader each time.
        let reply = Connections::new(&run.context)
            .call(&LEADER, 0, &request, |it| it.error_code)
            .await;
        reply.expect("a cleaning may be asked for");
    }
}

/// Periodically deletes some of the oldest records until the writers stop.
pub async fn trim(run: Run) {
    let (mut connections, mut offset) = (Connections::new(&run.context), 0);
    while !run.ends.get() {
        offset = offset.max(
            run.context
                .draw(run.history.borrow().end().unsigned_abs())
                .cast_signed(),
        );
        run.context
            .clients
            .evidence
            .lock()
            .asked_starts
            .insert(0, offset);
        let partitions = vec![DeleteRecordsPartition {
            partition_index: 0,
            offset,
        }];
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: TOPIC.into(),
                partitions,
            }],
            timeout_ms: 500,
        };
        let reply = connections
            .call(&LEADER, 1, &request, |reply| {
                reply.topics[0].partitions[0].error_code
            })
            .await;
        reply.expect("acknowledged records can be deleted");
        sleep(Duration::from_secs(1)).await;
    }
}

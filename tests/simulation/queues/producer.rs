//! Producers of keyed, scheduled and poison records.

use std::collections::BTreeMap;
use std::rc::Rc;

use ottla_protocol::batch::Attributes;
use ottla_protocol::compression::Compression;
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{EndTxnRequest, InitProducerIdRequest, ProduceRequest};
use ottla_protocol::record::{self, BatchBuilder, Header, Record};
use tokio::time::sleep;

use super::history::{Position, Schedule, WrittenRecord};
use super::{PARTITIONS, Run, TOPIC, ms, now};
use crate::transactions::connections::{Connections, Target};

/// The prefix of the values that workers always release.
pub const POISON: &str = "poison";
/// A timeout longer than any run, so that only the producer ends a transaction.
const TRANSACTION_TIMEOUT_MS: i32 = 600_000;
/// One batch in this many is large enough for the broker to rebuild it around a few records.
const LARGE_BATCH_EVERY: u64 = 40;

/// An idempotent producer. With a transactional id, it commits and aborts transactions.
pub struct Producer {
    run: Rc<Run>,
    connections: Connections,
    transactional_id: Option<&'static str>,
    keys: u64,
    id: i64,
    epoch: i16,
    sequences: BTreeMap<i32, i32>,
}

impl Producer {
    pub async fn start(run: &Rc<Run>, transactional_id: Option<&'static str>, keys: u64) -> Self {
        let mut connections = Connections::new(&run.context);
        let request = InitProducerIdRequest {
            transactional_id: transactional_id.map(Into::into),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            producer_id: -1,
            producer_epoch: -1,
        };
        let target = transactional_id.map_or(Target::Leader(TOPIC, 0), |id| {
            Target::Transaction(id.to_owned())
        });
        let response = connections
            .call(&target, 4, &request, |it| it.error_code)
            .await
            .expect("a producer id");
        Self {
            run: Rc::clone(run),
            connections,
            transactional_id,
            keys,
            id: response.producer_id,
            epoch: response.producer_epoch,
            sequences: BTreeMap::new(),
        }
    }

    /// Writes until the faults have ended.
    pub async fn run(mut self) {
        let context = self.run.context.clone();
        while !self.run.is_draining.get() {
            let mut positions = Vec::new();
            for _ in 0..=context.draw(2) {
                positions.extend(self.write_batch().await);
                sleep(ms(context.draw(160))).await;
            }
            if let Some(id) = self.transactional_id {
                self.end_transaction(id, &positions, context.one_in(2))
                    .await;
                sleep(ms(context.draw(400))).await;
            }
        }
    }

    fn draw_record(&self, offset: i64, padding: usize) -> WrittenRecord {
        let context = &self.run.context;
        let soon = now() + context.draw(2_000).cast_signed();
        let (schedule, name, text) = match context.draw(40) {
            0..=3 => (
                Schedule::DeliverAt(soon),
                "ottla-deliver-at",
                soon.to_string(),
            ),
            4 | 5 => (
                Schedule::ExpiresAt(soon),
                "ottla-expires-at",
                soon.to_string(),
            ),
            6 => (Schedule::Malformed, "ottla-deliver-at", "noon".to_owned()),
            _ => (Schedule::None, "trace", soon.to_string()),
        };
        let kind = if context.one_in(40) { POISON } else { "job" };
        let value = format!("{kind}-{}{}", context.draw(u64::MAX), ".".repeat(padding));
        let record = Record {
            offset,
            timestamp: now(),
            key: (!context.one_in(8)).then(|| format!("key-{}", context.draw(self.keys)).into()),
            value: Some(value.into()),
            headers: vec![Header {
                key: name.into(),
                value: Some(text.into()),
            }],
        };
        WrittenRecord {
            record,
            schedule,
            committed_at: self.transactional_id.is_none().then(now),
        }
    }

    /// Writes a batch to a random partition, and returns the positions of its records.
    async fn write_batch(&mut self) -> Vec<Position> {
        let context = self.run.context.clone();
        let partition = i32::try_from(context.draw(PARTITIONS.unsigned_abs().into())).expect("few");
        // Start with a backlog, so that records are waiting when the first fault begins.
        let is_first = self.transactional_id.is_none() && !self.sequences.contains_key(&partition);
        let (count, padding) = match is_first || context.one_in(LARGE_BATCH_EVERY) {
            true => (20, 2_000),
            false => (1 + i32::try_from(context.draw(5)).expect("few"), 0),
        };
        let records: Vec<_> = (0..count)
            .map(|offset| self.draw_record(offset.into(), padding))
            .collect();
        self.write(partition, records).await
    }

    /// Writes records whose offsets count from 0 as one batch, and returns their positions.
    pub async fn write(&mut self, partition: i32, records: Vec<WrittenRecord>) -> Vec<Position> {
        let context = self.run.context.clone();
        let sequence = self.sequences.entry(partition).or_default();
        let producer = record::Producer {
            id: self.id,
            epoch: self.epoch,
            base_sequence: *sequence,
        };
        *sequence += i32::try_from(records.len()).expect("few");
        let attributes = Attributes {
            transactional: self.transactional_id.is_some(),
            compression: match context.one_in(4) {
                true => Compression::Snappy,
                false => Compression::None,
            },
            ..Attributes::default()
        };
        let mut batch = BatchBuilder::with_attributes(attributes).producer(producer);
        records.iter().for_each(|it| batch.push_record(&it.record));
        let request = ProduceRequest {
            transactional_id: self.transactional_id.map(Into::into),
            acks: -1,
            timeout_ms: 1_500,
            topic_data: vec![TopicProduceData {
                name: TOPIC.into(),
                partition_data: vec![PartitionProduceData {
                    index: partition,
                    records: Some(batch.build().into()),
                }],
                ..Default::default()
            }],
        };
        let response = self
            .connections
            .call(&Target::Leader(TOPIC, partition), 12, &request, |it| {
                it.responses[0].partition_responses[0].error_code
            })
            .await
            .expect("producer-forgotten");

        let base_offset = response.responses[0].partition_responses[0].base_offset;
        let mut positions = Vec::new();
        for mut written in records {
            written.record.offset += base_offset;
            let position = (partition, written.record.offset);
            let before = self.run.written.borrow_mut().insert(position, written);
            assert!(before.is_none(), "inconsistent-offset: {position:?}");
            positions.push(position);
        }
        positions
    }

    async fn end_transaction(&mut self, id: &str, positions: &[Position], committed: bool) {
        for position in positions {
            let mut written = self.run.written.borrow_mut();
            let record = written.get_mut(position).expect("it was acknowledged");
            record.committed_at = committed.then(now);
        }
        let request = EndTxnRequest {
            transactional_id: id.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        };
        let coordinator = Target::Transaction(id.to_owned());
        let response = self
            .connections
            .call(&coordinator, 5, &request, |it| it.error_code)
            .await
            .expect("producer-forgotten");
        (self.id, self.epoch) = (response.producer_id, response.producer_epoch);
        self.sequences.clear();
    }
}

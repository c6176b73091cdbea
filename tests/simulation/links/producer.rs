//! A plain, idempotent or transactional producer, which can move to the other cluster.

use std::collections::BTreeMap;

use ottla_base::clock::{Clock, SystemClock};
use ottla_protocol::batch::Attributes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{EndTxnRequest, InitProducerIdRequest, ProduceRequest};
use ottla_protocol::record::{self, BatchBuilder, NewRecord};

use super::world::{TOPIC, World};
use crate::transactions::connections::{Connections, Target};
use crate::transactions::context::Context;

/// With two records, a log start offset can lie inside a batch.
const BATCH_RECORDS: u8 = 2;

pub struct Producer<'a> {
    world: &'a World,
    connections: Connections,
    transactional_id: Option<&'static str>,
    /// The producer id and epoch.
    id: Option<(i64, i16)>,
    sequences: BTreeMap<i32, i32>,
    /// The values of the open transaction.
    pending: Vec<usize>,
    /// Whether it writes to a source whose mirror may never get the records.
    pub is_stranded: bool,
}

impl<'a> Producer<'a> {
    pub fn plain(world: &'a World, side: &Context) -> Self {
        Self {
            world,
            connections: Connections::new(side),
            transactional_id: None,
            id: None,
            sequences: BTreeMap::new(),
            pending: Vec::new(),
            is_stranded: false,
        }
    }

    /// Starts an idempotent producer, which is transactional if it has a `name`.
    pub async fn start(world: &'a World, side: &Context, name: Option<&'static str>) -> Self {
        let mut this = Self::plain(world, side);
        let request = InitProducerIdRequest {
            transactional_id: name.map(Into::into),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        let broker = name.map_or(Target::Leader(TOPIC, 0), |it| {
            Target::Transaction(it.into())
        });
        let call = this
            .connections
            .call(&broker, 4, &request, |it| it.error_code);
        let reply = call.await.expect("InitProducerId");
        (this.transactional_id, this.id) = (name, Some((reply.producer_id, reply.producer_epoch)));
        this
    }

    /// Continues in another cluster, with the same id and sequence numbers.
    pub fn move_to(&mut self, side: &Context) {
        self.connections = Connections::new(side);
        self.is_stranded = false;
    }

    /// Writes a batch to each partition.
    pub async fn write_all(&mut self) {
        for partition in self.world.partitions() {
            self.write(partition).await.expect("write-refused");
        }
    }

    /// Writes a batch, and retries until it is acknowledged or refused.
    pub async fn write(&mut self, partition: i32) -> Result<(), ErrorCode> {
        let first = self.world.model().is_committed.len();
        let (request, leader) = (self.next_batch(partition), Target::Leader(TOPIC, partition));
        let call = self.connections.call(&leader, 12, &request, |it| {
            it.responses[0].partition_responses[0].error_code
        });
        let base = call.await?.responses[0].partition_responses[0].base_offset;
        *self.sequences.entry(partition).or_default() += i32::from(BATCH_RECORDS);
        for (offset, value) in (base..).zip(first..).take(BATCH_RECORDS.into()) {
            let other = match self.is_stranded {
                true => self
                    .world
                    .model()
                    .stranded
                    .insert((partition, offset), value),
                false => self.world.model().acked.insert((partition, offset), value),
            };
            assert!(
                other.is_none(),
                "lost-write: two records were acknowledged at {partition}/{offset}"
            );
        }
        Ok(())
    }

    fn next_batch(&mut self, index: i32) -> ProduceRequest {
        let transactional = self.transactional_id.is_some();
        let mut batch = BatchBuilder::with_attributes(Attributes {
            transactional,
            ..Default::default()
        });
        if let Some((id, epoch)) = self.id {
            let base_sequence = *self.sequences.entry(index).or_default();
            batch = batch.producer(record::Producer {
                id,
                epoch,
                base_sequence,
            });
        }
        let values = &mut self.world.model().is_committed;
        for _ in 0..BATCH_RECORDS {
            batch.push(&NewRecord {
                timestamp: SystemClock.now().0,
                key: None,
                value: Some(values.len().to_string().as_bytes()),
                headers: &[],
            });
            self.pending.extend(transactional.then_some(values.len()));
            values.push(!transactional);
        }
        let partition_data = vec![PartitionProduceData {
            index,
            records: Some(batch.build().into()),
        }];
        let topic_data = vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data,
            ..Default::default()
        }];
        ProduceRequest {
            transactional_id: self.transactional_id.map(Into::into),
            acks: -1,
            timeout_ms: 1_500,
            topic_data,
        }
    }

    /// Commits or aborts the transaction.
    pub async fn end(&mut self, committed: bool) {
        for value in self.pending.drain(..) {
            self.world.model().is_committed[value] = committed;
        }
        let (name, (producer_id, producer_epoch)) = self
            .transactional_id
            .zip(self.id)
            .expect("it is transactional");
        let request = EndTxnRequest {
            transactional_id: name.into(),
            producer_id,
            producer_epoch,
            committed,
        };
        let coordinator = Target::Transaction(name.into());
        let call = self
            .connections
            .call(&coordinator, 5, &request, |it| it.error_code);
        let reply = call.await.expect("EndTxn");
        self.id = Some((reply.producer_id, reply.producer_epoch));
        self.sequences.clear();
    }
}

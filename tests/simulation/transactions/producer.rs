//! A transactional producer for either protocol. Records its requests and responses in the history.

use std::cell::RefMut;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_protocol::batch::Attributes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest,
    ProduceRequest, TxnOffsetCommitRequest,
};
use ottla_protocol::record;
use ottla_protocol::record::{BatchBuilder, NewRecord};

use super::connections::{Connections, Late, Target};
use super::context::{Context, RECREATED, TOPIC};
use super::history::{End, Transaction};
use crate::sim_broker::SimClock;

/// The longest transaction timeout in a run: most transactions with it outlast a failover.
pub const TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of transactions that are meant to time out.
pub const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

/// Whether a request has succeeded, after all retries.
pub type Done = Result<(), ErrorCode>;

/// The protocol of transactions (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The producer adds partitions to a transaction, and keeps its epoch.
    V1,
    /// Leaders add their partitions, and each transaction has its own epoch.
    V2,
}

impl Protocol {
    const fn produce_version(self) -> i16 {
        if matches!(self, Self::V1) { 9 } else { 12 }
    }

    /// The version of EndTxn and of TxnOffsetCommit.
    const fn txn_version(self) -> i16 {
        if matches!(self, Self::V1) { 3 } else { 5 }
    }
}

pub struct Producer {
    context: Context,
    pub connections: Connections,
    pub id: String,
    pub protocol: Protocol,
    pub timeout: Duration,
    /// The sequence number of this producer among those with the same transactional id.
    instance: usize,
    producer_id: i64,
    epoch: i16,
    sequences: BTreeMap<Target, i32>,
    /// The current transaction's number. `added` holds the partitions added to that transaction.
    number: usize,
    added: BTreeSet<Target>,
    /// Whether the epoch must be bumped to keep a request that may be in flight out of the next
    /// transaction. V1 cannot tell which transaction an abandoned batch or a retried
    /// TxnOffsetCommit belongs to (decision 17).
    needs_epoch: bool,
}

impl Producer {
    /// Starts a producer, which fences all earlier ones of its transactional id.
    pub async fn start(context: &Context, id: &str, protocol: Protocol, timeout: Duration) -> Self {
        let mut this = Self {
            context: context.clone(),
            connections: Connections::new(context),
            id: id.to_owned(),
            protocol,
            timeout,
            instance: 0,
            producer_id: -1,
            epoch: -1,
            sequences: BTreeMap::new(),
            number: 0,
            added: BTreeSet::new(),
            needs_epoch: false,
        };
        this.next_epoch()
            .await
            .expect("a new producer gets an epoch");
        this.instance = *context
            .history()
            .instances
            .entry(id.to_owned())
            .and_modify(|count| *count += 1)
            .or_insert(1);
        this
    }

    /// Bumps the producer's epoch (KIP-360), which aborts any open transaction.
    pub async fn next_epoch(&mut self) -> Done {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.as_str().into()),
            transaction_timeout_ms: self.timeout.as_millis().try_into().expect("short"),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
        };
        let is_zombie = self.epoch >= 0 && self.has_successor();
        let reply = self
            .connections
            .call(&self.coordinator(), 4, &request, |reply| reply.error_code)
            .await?;
        if is_zombie {
            self.context.history().violated(
                "zombie-producer-not-fenced",
                self.number,
                "its producer got a new epoch",
            );
        }
        self.take_epoch(reply.producer_id, reply.producer_epoch);
        Ok(())
    }

    fn take_epoch(&mut self, producer_id: i64, epoch: i16) {
        (self.producer_id, self.epoch, self.needs_epoch) = (producer_id, epoch, false);
        self.sequences.clear();
    }

    fn has_successor(&self) -> bool {
        self.context.history().instances[&self.id] > self.instance
    }

    /// Checks that the brokers had a reason to reject a transaction of this age. The producer must
    /// have no successor.
    pub fn check_refusal(&self, code: ErrorCode, age: Duration) {
        let mut history = self.context.history();
        if age < self.timeout && !history.unanswered_inits.contains(&self.id) {
            history.violated(
                "cross-txn-contamination",
                self.number,
                &format!("it was told {code} after {age:?}"),
            );
        }
    }

    fn coordinator(&self) -> Target {
        Target::Transaction(self.id.clone())
    }

    fn transaction(&self) -> RefMut<'_, Transaction> {
        RefMut::map(self.context.history(), |history| {
            &mut history.transactions[self.number]
        })
    }

    /// Begins a transaction, with a record for each of these partitions.
    pub async fn begin(&mut self, partitions: &[i32]) -> Done {
        if self.needs_epoch {
            self.next_epoch().await?;
        }
        let owner = format!(
            "{} ({:?}, producer {}, epoch {})",
            self.id, self.protocol, self.producer_id, self.epoch
        );
        self.number = self.context.history().transactions.len();
        self.context.history().transactions.push(Transaction {
            owner,
            ..Transaction::default()
        });
        self.added.clear();
        for partition in partitions {
            self.write(*partition).await?;
        }
        Ok(())
    }

    /// Writes a record.
    pub async fn write(&mut self, partition: i32) -> Done {
        let request = self.next_record(partition).await?;
        self.send_record(partition, &request).await
    }

    /// Writes a record with a retry, and returns the delayed first attempt.
    pub async fn write_twice(&mut self, partition: i32) -> Result<Late, ErrorCode> {
        let request = self.next_record(partition).await?;
        let late = self.hold_record(partition, request.clone()).await;
        self.send_record(partition, &request).await.map(|()| late)
    }

    /// Abandons a record that is still in flight, and aborts. Returns the delayed Produce request.
    pub async fn give_up(&mut self, partition: i32) -> Result<Late, ErrorCode> {
        let request = self.next_record(partition).await?;
        let late = self.hold_record(partition, request).await;
        self.needs_epoch = true;
        self.end(false).await.map(|()| late)
    }

    /// Writes a record to [`RECREATED`]. No reader expects it, since the topic will be deleted.
    pub async fn write_to_recreated(&mut self) -> Done {
        let request = self.next_batch(RECREATED, 0, "doomed").await?;
        self.produce(&Target::Leader(RECREATED, 0), &request)
            .await
            .map(drop)
    }

    async fn next_record(&mut self, partition: i32) -> Result<ProduceRequest, ErrorCode> {
        let value = format!("{} {}", self.number, self.transaction().records.len());
        let request = self.next_batch(TOPIC, partition, &value).await?;
        self.transaction().records.push((partition, None));
        Ok(request)
    }

    async fn hold_record(&mut self, partition: i32, request: ProduceRequest) -> Late {
        self.connections
            .hold(
                &Target::Leader(TOPIC, partition),
                self.protocol.produce_version(),
                request,
            )
            .await
    }

    async fn send_record(&mut self, partition: i32, request: &ProduceRequest) -> Done {
        let offset = self
            .produce(&Target::Leader(TOPIC, partition), request)
            .await?;
        self.transaction()
            .records
            .last_mut()
            .expect("the record is noted")
            .1 = Some(offset);
        Ok(())
    }

    async fn produce(
        &mut self,
        leader: &Target,
        request: &ProduceRequest,
    ) -> Result<i64, ErrorCode> {
        let version = self.protocol.produce_version();
        let call = self.connections.call(leader, version, request, |it| {
            it.responses[0].partition_responses[0].error_code
        });
        Ok(call.await?.responses[0].partition_responses[0].base_offset)
    }

    /// Builds the request for a partition's next batch. Under V1, first adds the partition to the
    /// transaction.
    async fn next_batch(
        &mut self,
        topic: &'static str,
        index: i32,
        value: &str,
    ) -> Result<ProduceRequest, ErrorCode> {
        if self.protocol == Protocol::V1 && self.added.insert(Target::Leader(topic, index)) {
            self.add_partition(topic, index).await?;
        }
        let sequence = self
            .sequences
            .entry(Target::Leader(topic, index))
            .or_default();
        let producer = record::Producer {
            id: self.producer_id,
            epoch: self.epoch,
            base_sequence: *sequence,
        };
        *sequence += 1;
        let attributes = Attributes {
            transactional: true,
            ..Attributes::default()
        };
        let mut batch = BatchBuilder::with_attributes(attributes).producer(producer);
        batch.push(&NewRecord {
            timestamp: SimClock.now().0,
            key: None,
            value: Some(value.as_bytes()),
            headers: &[],
        });
        let partition_data = vec![PartitionProduceData {
            index,
            records: Some(batch.build().into()),
        }];
        let topic_data = vec![TopicProduceData {
            name: topic.into(),
            partition_data,
            ..Default::default()
        }];
        Ok(ProduceRequest {
            transactional_id: Some(self.id.as_str().into()),
            acks: -1,
            timeout_ms: 1_500,
            topic_data,
        })
    }

    async fn add_partition(&mut self, topic: &str, index: i32) -> Done {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.as_str().into(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.into(),
                partitions: vec![index],
            }],
            ..Default::default()
        };
        let coordinator = self.coordinator();
        let call = self.connections.call(&coordinator, 3, &request, |reply| {
            reply.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
        call.await.map(drop)
    }

    /// Adds the group's offset for a partition to the transaction.
    pub async fn send_offset(&mut self, partition: i32) -> Done {
        let request = self.offset_request(partition);
        if self.protocol == Protocol::V1 {
            let TxnOffsetCommitRequest {
                transactional_id,
                producer_id,
                producer_epoch,
                group_id,
                ..
            } = request.clone();
            let add = AddOffsetsToTxnRequest {
                transactional_id,
                producer_id,
                producer_epoch,
                group_id,
            };
            self.connections
                .call(&self.coordinator(), 3, &add, |reply| reply.error_code)
                .await?;
        }
        self.transaction().consumed = Some(partition);
        let (group, version) = (
            Target::Group(self.context.group.clone()),
            self.protocol.txn_version(),
        );
        self.connections
            .call(&group, version, &request, |reply| {
                reply.topics[0].partitions[0].error_code
            })
            .await?;
        self.needs_epoch |= self.connections.has_retried;
        Ok(())
    }

    /// Calls [`Self::send_offset`] as a retry, and returns the delayed first attempt.
    pub async fn send_offset_twice(&mut self, partition: i32) -> Result<Late, ErrorCode> {
        let (group, request) = (
            Target::Group(self.context.group.clone()),
            self.offset_request(partition),
        );
        let late = self
            .connections
            .hold(&group, self.protocol.txn_version(), request)
            .await;
        self.needs_epoch = true;
        self.send_offset(partition).await.map(|()| late)
    }

    fn offset_request(&self, partition_index: i32) -> TxnOffsetCommitRequest {
        let committed_offset = self.number.try_into().expect("small");
        let partitions = vec![TxnOffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        }];
        TxnOffsetCommitRequest {
            transactional_id: self.id.as_str().into(),
            group_id: self.context.group.as_str().into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Commits or aborts the transaction.
    pub async fn end(&mut self, commits: bool) -> Done {
        let asked = match commits {
            true if self.has_successor() => End::Fenced,
            true => End::Maybe,
            false => End::Aborted,
        };
        self.transaction().end = asked;
        let (version, request) = (self.protocol.txn_version(), self.end_request(commits));
        let reply = self
            .connections
            .call(&self.coordinator(), version, &request, |reply| {
                reply.error_code
            })
            .await;
        self.note_end(asked, reply.is_ok());
        let reply = reply?;
        if self.protocol == Protocol::V2 {
            self.take_epoch(reply.producer_id, reply.producer_epoch);
        }
        Ok(())
    }

    fn note_end(&self, asked: End, is_acked: bool) {
        let (mut history, has_retried) = (self.context.history(), self.connections.has_retried);
        history.coverage.zombies += usize::from(asked == End::Fenced);
        history.coverage.retried += usize::from(asked == End::Maybe && has_retried);
        match (asked, is_acked) {
            (End::Fenced, true) => history.violated(
                "zombie-producer-not-fenced",
                self.number,
                "its commit was taken",
            ),
            (End::Maybe, true) => {
                history.transactions[self.number].end = End::Committed;
                history.coverage.committed += 1;
            }
            (End::Maybe, false) if !has_retried => {
                history.transactions[self.number].end = End::Aborted
            }
            _ => {}
        }
    }

    /// Calls [`Self::end`] as a retry, and returns the delayed first attempt.
    pub async fn end_twice(&mut self, commits: bool) -> Result<Late, ErrorCode> {
        let request = self.end_request(commits);
        let late = self
            .connections
            .hold(&self.coordinator(), self.protocol.txn_version(), request)
            .await;
        self.end(commits).await.map(|()| late)
    }

    fn end_request(&self, committed: bool) -> EndTxnRequest {
        let transactional_id = self.id.as_str().into();
        EndTxnRequest {
            transactional_id,
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        }
    }
}

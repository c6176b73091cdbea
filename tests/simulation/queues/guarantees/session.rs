//! The requests of workers: a share session with one broker, and acknowledgements by receipt.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::{Delivery, delivery_outcome};
use ottla_protocol::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use ottla_protocol::messages::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic, PartitionData,
};
use ottla_protocol::messages::{
    OttlaAcknowledgeRequest, ShareAcknowledgeRequest, ShareFetchRequest, fetch,
};
use ottla_protocol::value::Text;

use super::jobs::Job;
use crate::client::{Client, Lost};
use crate::cluster::clients::leader_in;
use crate::queues::history::{AckType, Position};
use crate::queues::worker::{FETCH_WAIT_MS, REQUEST_TIMEOUT_MS};
use crate::queues::{Run, TOPIC, ms};
use crate::transactions::connections::{Connections, Target};
use crate::transactions::readers::records;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The member holds the locks, and acknowledges only in the session that acquired them.
    Kafka,
    /// Each fetch names a new lock holder, which acknowledges at the current leader.
    Http,
}

/// One delivery of a job.
#[derive(Clone, Debug)]
pub struct Receipt {
    pub job: Job,
    pub position: Position,
    count: i16,
    /// Empty with [`Protocol::Kafka`].
    holder: Text,
}

impl Receipt {
    /// Acknowledges at the current leader. Returns the outcome, and whether it came from a retry.
    pub async fn send(&self, run: &Run, acknowledge_type: i8) -> (i8, bool) {
        let (partition_index, offset) = self.position;
        let request = OttlaAcknowledgeRequest {
            group_id: run.queues[0].name.as_str().into(),
            member_id: self.holder.clone(),
            topic_id: run.topic_id.get(),
            partition_index,
            acknowledge_type,
            deliveries: vec![Delivery {
                offset,
                delivery_count: self.count,
            }],
            delay_ms: -1,
            reason: None,
        };
        let mut connections = Connections::new(&run.context);
        let leader = Target::Leader(TOPIC, partition_index);
        let response = connections
            .call(&leader, 1, &request, |it| match it.error_code {
                ErrorCode::INVALID_RECORD_STATE if !it.outcomes.is_empty() => ErrorCode::NONE,
                code => code,
            })
            .await
            .expect("queue-error: a receipt got no outcome");
        (response.outcomes[0], connections.has_retried)
    }

    /// Acknowledges a delivery whose lock must still be held.
    pub async fn apply(&self, run: &Run, kind: i8) {
        let (outcome, has_retried) = self.send(run, kind).await;
        let may_have_ended = has_retried && kind != AckType::Renew as i8;
        if outcome != delivery_outcome::APPLIED && !may_have_ended {
            run.queues[0].report(format!(
                "lock-lost: type {kind} for {self:?} had outcome {outcome}"
            ));
        }
    }
}

pub struct Session<'a> {
    run: &'a Run,
    member: &'a str,
    host: String,
    client: Client,
    epoch: i32,
    partitions: BTreeSet<i32>,
}

impl<'a> Session<'a> {
    pub async fn connect(run: &'a Run, member: &'a str, host: String) -> Result<Self, Lost> {
        let history = &run.context.clients.history;
        let client = Client::connect_to(history, &host, ms(REQUEST_TIMEOUT_MS)).await?;
        Ok(Self {
            run,
            member,
            host,
            client,
            epoch: 0,
            partitions: BTreeSet::new(),
        })
    }

    /// Returns the partitions that the broker leads.
    pub async fn led_partitions(&mut self) -> Result<BTreeSet<i32>, Lost> {
        let clients = &self.run.context.clients;
        let metadata = clients.metadata(&mut self.client).await?;
        let is_led = |index: &i32| leader_in(&metadata, *index).is_some_and(|it| it.0 == self.host);
        Ok((0..clients.partitions).filter(is_led).collect())
    }

    pub async fn fetch(
        &mut self,
        protocol: Protocol,
        partitions: BTreeSet<i32>,
        max_records: i32,
    ) -> Result<Vec<Receipt>, Lost> {
        let topic_id = self.run.topic_id.get();
        let holder = match protocol {
            Protocol::Kafka => Text::default(),
            Protocol::Http => format!("holder-{}", self.run.context.draw(u64::MAX)).into(),
        };
        let added = partitions
            .difference(&self.partitions)
            .map(|index| FetchPartition {
                partition_index: *index,
                ..Default::default()
            });
        let request = ShareFetchRequest {
            group_id: Some(self.run.queues[0].name.as_str().into()),
            member_id: Some(self.member.into()),
            share_session_epoch: self.epoch,
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records,
            batch_size: max_records,
            share_acquire_mode: i8::from(protocol == Protocol::Http),
            is_renew_ack: false,
            topics: vec![FetchTopic {
                topic_id,
                partitions: added.collect(),
            }],
            forgotten_topics_data: vec![ForgottenTopic {
                topic_id,
                partitions: self.partitions.difference(&partitions).copied().collect(),
            }],
            lock_holder: holder.clone(),
        };
        self.epoch += 1;
        self.partitions = partitions;

        let response = self.client.call(2, &request).await?;
        if response.error_code != ErrorCode::NONE {
            return Err(Lost);
        }
        let fetched = response.responses.iter().flat_map(|it| &it.partitions);
        Ok(fetched.flat_map(|it| receipts(it, &holder)).collect())
    }

    /// Sends a ShareAcknowledge. Like Kafka's clients, it does not retry at another broker.
    pub async fn acknowledge(&mut self, receipts: &[Receipt]) -> Result<(), Lost> {
        let mut batches: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for receipt in receipts {
            let (partition, offset) = receipt.position;
            batches
                .entry(partition)
                .or_default()
                .push(AcknowledgementBatch {
                    first_offset: offset,
                    last_offset: offset,
                    acknowledge_types: vec![receipt.job.ack_type() as i8],
                });
        }
        let partition = |(partition_index, acknowledgement_batches)| AcknowledgePartition {
            partition_index,
            acknowledgement_batches,
        };
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.run.queues[0].name.as_str().into()),
            member_id: Some(self.member.into()),
            share_session_epoch: self.epoch,
            is_renew_ack: false,
            topics: vec![AcknowledgeTopic {
                topic_id: self.run.topic_id.get(),
                partitions: batches.into_iter().map(partition).collect(),
            }],
        };
        self.epoch += 1;
        self.client.call(2, &request).await.map(drop)
    }
}

/// Returns the acquired records. Like librdkafka, it ignores acquired offsets without a record.
fn receipts(data: &PartitionData, holder: &Text) -> Vec<Receipt> {
    let batches = fetch::PartitionData {
        records: Some(data.records.clone()),
        ..Default::default()
    };
    let acquired = records(&batches).into_iter().filter_map(|(_, record, _)| {
        let mut ranges = data.acquired_records.iter();
        let range =
            ranges.find(|it| (it.first_offset..=it.last_offset).contains(&record.offset))?;
        Some(Receipt {
            job: Job::of(&record),
            position: (data.partition_index, record.offset),
            count: range.delivery_count,
            holder: holder.clone(),
        })
    });
    acquired.collect()
}

//! A member of a share group that reads one topic (KIP-932).
//!
//! It fetches from one broker at a time, so it never holds records that it has not returned. It has
//! no background task: the caller must poll or call [`ShareConsumer::keep_alive`] regularly.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::TopicId;
use ottla_protocol::api::ApiKey;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use ottla_protocol::messages::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData,
};
use ottla_protocol::messages::{
    OttlaAcknowledgeRequest, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
};
use ottla_protocol::record::{Record, read_records};
use ottla_protocol::value::Text;
use tokio::time::{Instant, sleep};

use crate::batches::Batches;
use crate::cluster::{Client, RETRY_PAUSE};
use crate::error::ClientError;

/// How long a fetch waits once all brokers have had no records.
const IDLE_WAIT: Duration = Duration::from_millis(200);
const FETCH_BYTES: i32 = 8 << 20;
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
/// The first ShareFetch version with an exact record limit.
const RECORD_LIMIT_FROM: i16 = 2;
const GAP: i8 = 0;
/// How often a consumer that is not a member looks for new partitions.
const METADATA_INTERVAL: Duration = Duration::from_secs(30);

/// What a member does with a record, with its wire value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledge {
    /// The record was processed.
    Accept = 1,
    /// The record should be delivered again.
    Release = 2,
    /// The record cannot be processed.
    Reject = 3,
    /// The member needs more time.
    Renew = 4,
}

/// A record that a member holds.
#[derive(Clone, Debug)]
pub struct AcquiredRecord {
    /// The partition index.
    pub partition: i32,
    /// The header of the record's batch.
    pub batch: BatchHeader,
    /// The record.
    pub record: Record,
    /// The number of deliveries, including this one.
    pub deliveries: i16,
    broker: i32,
}

/// The acknowledge type of each offset, by partition.
type Acknowledgements = BTreeMap<i32, BTreeMap<i64, i8>>;

/// A member of a share group.
#[derive(Debug)]
pub struct ShareConsumer {
    client: Client,
    group: Text,
    topic: Text,
    topic_id: TopicId,
    member: Text,
    epoch: i32,
    is_member: bool,
    coordinator: Option<i32>,
    next_heartbeat: Instant,
    assigned: Vec<i32>,
    /// The assigned partitions by leader, or `None` if the leaders must be looked up.
    leaders: Option<BTreeMap<i32, Vec<i32>>>,
    /// The next epoch of the share session on each broker.
    sessions: BTreeMap<i32, i32>,
    /// The brokers that have returned records.
    fetched_from: BTreeSet<i32>,
    /// The number of fetches so far, which selects the next broker.
    fetches: usize,
    lock_duration: Duration,
    /// When the locks were acquired or last renewed, or `None` if they cannot be renewed.
    locked_at: Option<Instant>,
}

impl ShareConsumer {
    /// Joins a share group. `member` must be a unique ID of at most 36 characters.
    ///
    /// # Errors
    /// Fails if the topic does not exist or the coordinator rejects the member.
    pub async fn join(
        mut client: Client,
        group: &str,
        topic: &str,
        member: String,
    ) -> Result<Self, ClientError> {
        let mut consumer = Self {
            topic_id: client.topic(topic, false).await?.topic_id,
            client,
            group: group.into(),
            topic: topic.into(),
            member: member.into(),
            epoch: 0,
            is_member: true,
            coordinator: None,
            next_heartbeat: Instant::now(),
            assigned: Vec::new(),
            leaders: None,
            sessions: BTreeMap::new(),
            fetched_from: BTreeSet::new(),
            fetches: 0,
            lock_duration: Duration::ZERO,
            locked_at: None,
        };
        consumer.heartbeat(0).await?;
        Ok(consumer)
    }

    /// Leaves the group, and from now on fetches from all partitions. Brokers do not enforce
    /// assignments, and a consumer that polls rarely must not take partitions from other members.
    ///
    /// # Errors
    /// Fails if the coordinator is unreachable.
    pub async fn detach(&mut self) -> Result<(), ClientError> {
        self.heartbeat(-1).await?;
        (self.is_member, self.leaders) = (false, None);
        Ok(())
    }

    /// Returns whether the member holds records, which others may have acknowledged or renewed.
    /// Only Ottla supports this.
    pub async fn holds_records(&mut self) -> bool {
        let request = OttlaAcknowledgeRequest {
            group_id: self.group.clone(),
            member_id: self.member.clone(),
            ..Default::default()
        };
        let mut holds = false;
        // Every broker is asked, which also keeps the connections from being closed as idle.
        for broker in self.fetched_from.clone() {
            holds |= self
                .client
                .call_broker(broker, &request)
                .await
                .is_ok_and(|it| it.holds_records);
        }
        holds
    }

    /// Returns the member ID.
    #[must_use]
    pub fn member_id(&self) -> &str {
        &self.member
    }

    /// Returns the time for which the records of the last poll are locked.
    #[must_use]
    pub const fn lock_duration(&self) -> Duration {
        self.lock_duration
    }

    /// Returns the consumer's client, for other requests.
    pub const fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    async fn heartbeat(&mut self, epoch: i32) -> Result<(), ClientError> {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.member.clone(),
            member_epoch: epoch,
            rack_id: None,
            subscribed_topic_names: (epoch == 0).then(|| vec![self.topic.clone()]),
        };
        let mut coordinator = match self.coordinator.take() {
            Some(known) => known,
            None => self.client.coordinator(&self.group).await?,
        };
        let call = self
            .client
            .call_coordinator(&self.group, &mut coordinator, &request, |it| {
                Some(it.error_code)
            });
        let response = call.await?;
        self.coordinator = Some(coordinator);

        let is_forgotten = matches!(
            response.error_code,
            ErrorCode::UNKNOWN_MEMBER_ID
                | ErrorCode::FENCED_MEMBER_EPOCH
                | ErrorCode::GROUP_ID_NOT_FOUND
        );
        if is_forgotten && epoch != 0 {
            self.epoch = 0;
            return Ok(());
        }
        let what = format!("joining share group {}", self.group);
        ClientError::check(
            &what,
            response.error_code,
            response.error_message.as_deref(),
        )?;

        self.epoch = response.member_epoch;
        self.next_heartbeat = Instant::now()
            + Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
        if let Some(assignment) = response.assignment {
            self.assigned = assignment
                .topic_partitions
                .into_iter()
                .flat_map(|it| it.partitions)
                .collect();
            self.leaders = None;
        }
        Ok(())
    }

    /// Sends a heartbeat if one is due.
    ///
    /// # Errors
    /// Fails only on errors that a retry cannot fix.
    pub async fn keep_alive(&mut self) -> Result<(), ClientError> {
        if Instant::now() < self.next_heartbeat {
            return Ok(());
        }
        if !self.is_member {
            (self.leaders, self.next_heartbeat) = (None, Instant::now() + METADATA_INTERVAL);
            return Ok(());
        }
        match self.heartbeat(self.epoch).await {
            Err(error) if !error.is_retriable() => Err(error),
            _ => Ok(()),
        }
    }

    /// Acquires up to `records_max` records from one broker. Returns none if no broker has any.
    ///
    /// # Errors
    /// Fails on errors that a retry cannot fix, and if the others last for the client's timeout.
    pub async fn poll(&mut self, records_max: i32) -> Result<Vec<AcquiredRecord>, ClientError> {
        let deadline = Instant::now() + self.client.timeout();
        loop {
            self.keep_alive().await?;
            match self.poll_once(records_max).await {
                Err(error) if error.is_retriable() && Instant::now() < deadline => {
                    self.leaders = None;
                    sleep(RETRY_PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn poll_once(&mut self, records_max: i32) -> Result<Vec<AcquiredRecord>, ClientError> {
        let leaders: Vec<(i32, Vec<i32>)> = match &self.leaders {
            Some(known) => known.clone().into_iter().collect(),
            None => {
                let topic = self.client.topic(&self.topic, false).await?;
                if !self.is_member {
                    self.assigned = topic
                        .partitions
                        .iter()
                        .map(|it| it.partition_index)
                        .collect();
                }
                let leaders = crate::leaders::group_by_leader(&topic, &self.assigned)?;
                // New sessions replace the old ones, and the member keeps its locks.
                self.sessions.clear();
                (self.topic_id, self.leaders) = (topic.topic_id, Some(leaders.clone()));
                leaders.into_iter().collect()
            }
        };
        if leaders.is_empty() {
            sleep(IDLE_WAIT).await;
            return Ok(Vec::new());
        }

        for attempt in 0..=leaders.len() {
            self.fetches += 1;
            let (broker, partitions) = &leaders[self.fetches % leaders.len()];
            let wait = if attempt == leaders.len() {
                IDLE_WAIT
            } else {
                Duration::ZERO
            };
            let records = self.fetch(*broker, partitions, records_max, wait).await?;
            if !records.is_empty() {
                self.fetched_from.insert(*broker);
                return Ok(records);
            }
        }
        Ok(Vec::new())
    }

    async fn fetch(
        &mut self,
        broker: i32,
        partitions: &[i32],
        records_max: i32,
        wait: Duration,
    ) -> Result<Vec<AcquiredRecord>, ClientError> {
        let epoch = self.sessions.remove(&broker).unwrap_or(0);
        let added = partitions.iter().filter(|_| epoch == 0);
        let partitions = added.map(|&partition_index| FetchPartition {
            partition_index,
            ..Default::default()
        });
        let version = self
            .client
            .broker(broker)
            .await?
            .version(ApiKey::ShareFetch)?;
        let request = ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: epoch,
            max_wait_ms: wait.as_millis().try_into().unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            max_records: records_max,
            batch_size: records_max,
            share_acquire_mode: (version >= RECORD_LIMIT_FROM).into(),
            topics: vec![FetchTopic {
                topic_id: self.topic_id,
                partitions: partitions.collect(),
            }],
            ..Default::default()
        };
        let response = self.client.call_broker(broker, &request).await?;
        let what = format!(
            "fetching topic {} for share group {}",
            self.topic, self.group
        );
        ClientError::check(
            &what,
            response.error_code,
            response.error_message.as_deref(),
        )?;
        self.sessions
            .insert(broker, epoch.checked_add(1).unwrap_or(1));
        self.locked_at = Some(Instant::now());
        self.lock_duration =
            Duration::from_millis(response.acquisition_lock_timeout_ms.unsigned_abs().into());

        let (mut records, mut gaps, mut checked) = (Vec::new(), Acknowledgements::new(), Ok(()));
        for data in response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
        {
            checked = checked.and(ClientError::check(
                &what,
                data.error_code,
                data.error_message.as_deref(),
            ));
            decode(broker, data, &mut records, &mut gaps).map_err(|problem| {
                ClientError::Refused {
                    what: what.clone(),
                    code: ErrorCode::INVALID_RECORD,
                    message: Some(problem),
                }
            })?;
        }
        if !gaps.is_empty() {
            self.send_acknowledgements(broker, gaps, false).await?;
        }
        // Another partition's error is reported again by the next fetch.
        if records.is_empty() {
            checked.map(|()| records)
        } else {
            Ok(records)
        }
    }

    /// Acknowledges records that one call of [`ShareConsumer::poll`] returned.
    ///
    /// # Errors
    /// Fails if the acknowledgement is not confirmed. The records may then be delivered again.
    pub async fn acknowledge(
        &mut self,
        records: &[AcquiredRecord],
        how: Acknowledge,
    ) -> Result<(), ClientError> {
        let Some(first) = records.first() else {
            return Ok(());
        };
        let mut acknowledgements = Acknowledgements::new();
        for it in records {
            acknowledgements
                .entry(it.partition)
                .or_default()
                .insert(it.record.offset, how as i8);
        }
        self.send_acknowledgements(first.broker, acknowledgements, how == Acknowledge::Renew)
            .await
    }

    /// Renews the locks of the records from the last poll, once a third of their time has passed.
    ///
    /// # Errors
    /// Fails if the renewal is not confirmed. It is attempted again only if the error is retriable.
    pub async fn renew_if_due(&mut self, records: &[AcquiredRecord]) -> Result<(), ClientError> {
        if self
            .locked_at
            .is_none_or(|at| at.elapsed() < self.lock_duration / 3)
        {
            return Ok(());
        }
        let outcome = self.acknowledge(records, Acknowledge::Renew).await;
        let may_repeat = outcome.as_ref().err().is_none_or(ClientError::is_retriable);
        self.locked_at = may_repeat.then(Instant::now);
        outcome
    }

    async fn send_acknowledgements(
        &mut self,
        broker: i32,
        acknowledgements: Acknowledgements,
        is_renew_ack: bool,
    ) -> Result<(), ClientError> {
        let what = format!("acknowledging records of topic {}", self.topic);
        let Some(epoch) = self.sessions.remove(&broker) else {
            return ClientError::check(&what, ErrorCode::SHARE_SESSION_NOT_FOUND, None);
        };
        let batch = |(offset, kind)| AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![kind],
        };
        let partitions = acknowledgements
            .into_iter()
            .map(|(partition_index, offsets)| AcknowledgePartition {
                partition_index,
                acknowledgement_batches: offsets.into_iter().map(batch).collect(),
            });
        let request = ShareAcknowledgeRequest {
            is_renew_ack,
            topics: vec![AcknowledgeTopic {
                topic_id: self.topic_id,
                partitions: partitions.collect(),
            }],
            ..self.session_request(epoch)
        };

        let response = self.client.call_broker(broker, &request).await?;
        ClientError::check(
            &what,
            response.error_code,
            response.error_message.as_deref(),
        )?;
        self.sessions
            .insert(broker, epoch.checked_add(1).unwrap_or(1));
        let mut results = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        results.try_for_each(|it| {
            ClientError::check(&what, it.error_code, it.error_message.as_deref())
        })
    }

    fn session_request(&self, share_session_epoch: i32) -> ShareAcknowledgeRequest {
        ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch,
            ..Default::default()
        }
    }

    /// Releases all records and leaves the group.
    ///
    /// # Errors
    /// Fails if the coordinator is unreachable. The member then expires with its session.
    pub async fn leave(mut self) -> Result<(), ClientError> {
        for broker in std::mem::take(&mut self.sessions).into_keys() {
            // Closing the connection releases the records too.
            let request = self.session_request(-1);
            drop(self.client.call_broker(broker, &request).await);
        }
        self.heartbeat(-1).await
    }
}

/// Adds a partition's acquired records to `records`, and its acquired offsets without a record to
/// `gaps`.
fn decode(
    broker: i32,
    data: PartitionData,
    records: &mut Vec<AcquiredRecord>,
    gaps: &mut Acknowledgements,
) -> Result<(), String> {
    let partition = data.partition_index;
    let ranges = data.acquired_records.iter();
    let offsets = ranges.flat_map(|it| {
        (it.first_offset..=it.last_offset).map(|offset| (offset, it.delivery_count))
    });
    let mut acquired: BTreeMap<i64, i16> = offsets.collect();

    for batch in Batches::new(data.records.into_bytes(), 0) {
        let (batch, bytes) = batch.map_err(|error| error.to_string())?;
        if batch.is_control() {
            continue;
        }
        for record in
            read_records(&bytes, DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?
        {
            let record = record.map_err(|error| error.to_string())?;
            if let Some(deliveries) = acquired.remove(&record.offset) {
                records.push(AcquiredRecord {
                    partition,
                    batch,
                    record,
                    deliveries,
                    broker,
                });
            }
        }
    }
    for offset in acquired.into_keys() {
        gaps.entry(partition).or_default().insert(offset, GAP);
    }
    Ok(())
}

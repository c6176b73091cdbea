//! A share session with one broker.
//!
//! It has its own connection, because the member's locks end with that connection.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_base::ids::TopicId;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::{Delivery, UNDO_ACKNOWLEDGE_TYPE};
use ottla_protocol::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use ottla_protocol::messages::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData,
};
use ottla_protocol::messages::{
    OttlaAcknowledgeRequest, OttlaAcknowledgeResponse, ShareAcknowledgeRequest, ShareFetchRequest,
};
use ottla_protocol::record::{Record, read_records};
use ottla_protocol::value::Text;
use ottla_protocol::wire::Request;

use super::record::{Acknowledge, AcquiredRecord};
use crate::acknowledgements::{PIPELINED_MAX, has_lock_holders, pipeline};
use crate::batches::Batches;
use crate::connection::Connection;
use crate::error::ClientError;

const FETCH_BYTES: i32 = 8 << 20;
/// The most offsets of one partition in a response. A Kafka broker includes those of compacted records.
const ACQUIRED_OFFSETS_MAX: u64 = 4_000_000;
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
/// The first ShareFetch version with an exact record limit.
const RECORD_LIMIT_FROM: i16 = 2;
const GAP: i8 = 0;

/// A member of a group, and the topic that it reads.
#[derive(Clone, Debug)]
pub(super) struct Subscription {
    pub(super) group: Text,
    pub(super) member: Text,
    pub(super) topic: Text,
    pub(super) topic_id: TopicId,
}

/// Some of the locks of one fetch.
#[derive(Debug)]
pub(super) struct Locks {
    /// The lock holder, or `None` if the locks belong to the session.
    holder: Option<Text>,
    /// The delivery counts, by partition and offset.
    deliveries: BTreeMap<i32, BTreeMap<i64, i16>>,
}

impl Locks {
    pub(super) fn of(records: &[AcquiredRecord]) -> Self {
        let mut deliveries = BTreeMap::<_, BTreeMap<_, _>>::new();
        for it in records {
            deliveries
                .entry(it.partition)
                .or_default()
                .insert(it.record.offset, it.deliveries);
        }
        Self {
            holder: records.first().and_then(|it| it.holder.clone()),
            deliveries,
        }
    }

    /// Returns one request for each partition, or `None` if only the session can acknowledge.
    pub(super) fn requests(
        &self,
        subscription: &Subscription,
        acknowledge_type: i8,
    ) -> Option<Vec<OttlaAcknowledgeRequest>> {
        let holder = self.holder.as_ref()?;
        let delivery = |(&offset, &delivery_count)| Delivery {
            offset,
            delivery_count,
        };
        let requests = self
            .deliveries
            .iter()
            .map(|(partition, offsets)| OttlaAcknowledgeRequest {
                group_id: subscription.group.clone(),
                member_id: holder.clone(),
                topic_id: subscription.topic_id,
                partition_index: *partition,
                acknowledge_type,
                deliveries: offsets.iter().map(delivery).collect(),
                ..Default::default()
            });
        Some(requests.collect())
    }
}

/// What one fetch asks for.
pub(super) struct FetchPlan {
    pub(super) partitions: Vec<i32>,
    pub(super) holder: Text,
    pub(super) records_max: i32,
    pub(super) read_bytes_max: usize,
    pub(super) wait: Duration,
}

/// The result of one fetch.
pub(super) struct FetchedRecords {
    pub(super) records: Vec<AcquiredRecord>,
    pub(super) lock_duration: Duration,
    /// One error for each partition that failed.
    pub(super) errors: Vec<ClientError>,
}

#[derive(Debug)]
pub(super) struct ShareSession {
    broker: i32,
    subscription: Subscription,
    connection: Option<Connection>,
    timeout: Duration,
    /// The epoch of the next request, which is 0 if the session must be opened.
    epoch: i32,
    partitions: Vec<i32>,
    /// How long the latest fetch took that the consumer stopped waiting for.
    pub(super) late_fetch: Duration,
}

impl ShareSession {
    pub(super) fn new(
        broker: i32,
        subscription: Subscription,
        connection: Connection,
        timeout: Duration,
    ) -> Self {
        Self {
            broker,
            subscription,
            connection: Some(connection),
            timeout,
            epoch: 0,
            partitions: Vec::new(),
            late_fetch: Duration::ZERO,
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connection.as_ref().is_some_and(Connection::is_usable)
    }

    pub(super) fn has_lock_holders(&self) -> bool {
        self.connection.as_ref().is_some_and(has_lock_holders)
    }

    /// Waits for at most `limit` until no quota delays a fetch, and returns whether that is so.
    pub(super) async fn await_quota(&mut self, limit: Duration) -> bool {
        match &mut self.connection {
            Some(connection) => connection.await_quota(limit).await,
            None => true,
        }
    }

    fn connection(&mut self) -> Result<&mut Connection, ClientError> {
        let usable = self.connection.as_mut().filter(|it| it.is_usable());
        usable.ok_or_else(|| session_lost(self.broker))
    }

    async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        let timeout = self.timeout;
        self.connection()?.call(request, timeout).await
    }

    pub(super) async fn fetch(&mut self, plan: FetchPlan) -> Result<FetchedRecords, ClientError> {
        let holder = self.has_lock_holders().then_some(plan.holder);
        let version = self.connection()?.version(ApiKey::ShareFetch)?;
        if self.partitions != plan.partitions {
            // A new session replaces the old one, and the member keeps its locks.
            (self.epoch, self.partitions) = (0, plan.partitions);
        }
        let epoch = std::mem::take(&mut self.epoch);
        let added = self.partitions.iter().filter(|_| epoch == 0);
        let added = added.map(|&partition_index| FetchPartition {
            partition_index,
            ..Default::default()
        });
        let Subscription {
            group,
            member,
            topic,
            topic_id,
        } = &self.subscription;
        let what = format!("fetching topic {topic} for share group {group}");
        let request = ShareFetchRequest {
            group_id: Some(group.clone()),
            member_id: Some(member.clone()),
            share_session_epoch: epoch,
            max_wait_ms: plan.wait.as_millis().try_into().unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            max_records: plan.records_max,
            batch_size: plan.records_max,
            share_acquire_mode: (version >= RECORD_LIMIT_FROM).into(),
            topics: vec![FetchTopic {
                topic_id: *topic_id,
                partitions: added.collect(),
            }],
            lock_holder: holder.clone().unwrap_or_default(),
            ..Default::default()
        };
        let response = self.call(&request).await?;
        ClientError::check(
            &what,
            response.error_code,
            response.error_message.as_deref(),
        )?;
        self.epoch = epoch.checked_add(1).unwrap_or(1);

        let (mut records, mut errors, mut decoded) = (Vec::new(), Vec::new(), Ok(()));
        let mut bytes_left = holder.as_ref().map_or(usize::MAX, |_| plan.read_bytes_max);
        let mut missing = Locks {
            holder,
            deliveries: BTreeMap::new(),
        };
        for data in response.responses.into_iter().flat_map(|it| it.partitions) {
            errors.extend(
                ClientError::check(&what, data.error_code, data.error_message.as_deref()).err(),
            );
            decoded = decoded.and(decode(
                self.broker,
                data,
                &mut records,
                &mut missing,
                &mut bytes_left,
            ));
        }
        missing.deliveries.retain(|_, offsets| !offsets.is_empty());
        if let Err(problem) = decoded {
            // The unreadable records use up a delivery, so that they do not return forever.
            drop(self.acknowledge(&missing, Acknowledge::Release as i8).await);
            self.undo(records).await;
            return Err(ClientError::Refused {
                what,
                code: ErrorCode::INVALID_RECORD,
                message: Some(problem),
            });
        }
        self.acknowledge(&missing, GAP).await?;

        let lock_ms = response.acquisition_lock_timeout_ms.unsigned_abs();
        Ok(FetchedRecords {
            records,
            lock_duration: Duration::from_millis(lock_ms.into()),
            errors,
        })
    }

    /// Returns records that the consumer has not seen. If that fails, their locks expire.
    pub(super) async fn undo(&mut self, records: Vec<AcquiredRecord>) {
        let locks = Locks::of(&records);
        drop(records);
        drop(self.acknowledge(&locks, UNDO_ACKNOWLEDGE_TYPE).await);
    }

    /// Acknowledges at this broker. For a lock holder, only a lost connection is an error.
    async fn acknowledge(&mut self, locks: &Locks, kind: i8) -> Result<(), ClientError> {
        match locks.requests(&self.subscription, kind) {
            _ if locks.deliveries.is_empty() => Ok(()),
            Some(requests) => self.acknowledge_as_holder(&requests, &mut Vec::new()).await,
            None => self.acknowledge_in_session(locks, kind).await,
        }
    }

    /// Sends the requests, and appends the responses that arrive.
    pub(super) async fn acknowledge_as_holder(
        &mut self,
        requests: &[OttlaAcknowledgeRequest],
        responses: &mut Vec<OttlaAcknowledgeResponse>,
    ) -> Result<(), ClientError> {
        for chunk in requests.chunks(PIPELINED_MAX) {
            let connection = self.connection.take().filter(Connection::is_usable);
            let connection = connection.ok_or_else(|| session_lost(self.broker))?;
            self.connection = Some(pipeline(connection, chunk, self.timeout, responses).await?);
        }
        Ok(())
    }

    /// Acknowledges with Kafka's API, in which an undo is a release.
    pub(super) async fn acknowledge_in_session(
        &mut self,
        locks: &Locks,
        kind: i8,
    ) -> Result<(), ClientError> {
        let epoch = std::mem::take(&mut self.epoch);
        if epoch == 0 {
            return Err(session_lost(self.broker));
        }
        let kind = match kind {
            UNDO_ACKNOWLEDGE_TYPE => Acknowledge::Release as i8,
            other => other,
        };
        let batch = |offset| AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![kind],
        };
        let partitions = locks
            .deliveries
            .iter()
            .map(|(partition, offsets)| AcknowledgePartition {
                partition_index: *partition,
                acknowledgement_batches: offsets.keys().copied().map(batch).collect(),
            });
        let request = ShareAcknowledgeRequest {
            is_renew_ack: kind == Acknowledge::Renew as i8,
            topics: vec![AcknowledgeTopic {
                topic_id: self.subscription.topic_id,
                partitions: partitions.collect(),
            }],
            ..self.request(epoch)
        };

        let response = self.call(&request).await?;
        let what = format!("acknowledging records of topic {}", self.subscription.topic);
        ClientError::check(
            &what,
            response.error_code,
            response.error_message.as_deref(),
        )?;
        self.epoch = epoch.checked_add(1).unwrap_or(1);
        let mut results = response.responses.iter().flat_map(|it| &it.partitions);
        results.try_for_each(|it| {
            ClientError::check(&what, it.error_code, it.error_message.as_deref())
        })
    }

    fn request(&self, share_session_epoch: i32) -> ShareAcknowledgeRequest {
        ShareAcknowledgeRequest {
            group_id: Some(self.subscription.group.clone()),
            member_id: Some(self.subscription.member.clone()),
            share_session_epoch,
            ..Default::default()
        }
    }

    pub(super) async fn holds_records(&mut self) -> bool {
        let request = OttlaAcknowledgeRequest {
            group_id: self.subscription.group.clone(),
            member_id: self.subscription.member.clone(),
            ..Default::default()
        };
        self.call(&request).await.is_ok_and(|it| it.holds_records)
    }

    /// Releases the member's records. If the request fails, closing the connection does so.
    pub(super) async fn close(mut self) {
        drop(self.call(&self.request(-1)).await);
    }
}

pub(super) fn session_lost(broker: i32) -> ClientError {
    ClientError::Refused {
        what: format!("the share session with broker {broker}"),
        code: ErrorCode::SHARE_SESSION_NOT_FOUND,
        message: None,
    }
}

/// Adds a partition's acquired records to `records`, and its acquired offsets without a readable
/// record to `missing`. Once `bytes_left` is used up, the records are added unread.
fn decode(
    broker: i32,
    data: PartitionData,
    records: &mut Vec<AcquiredRecord>,
    missing: &mut Locks,
    bytes_left: &mut usize,
) -> Result<(), String> {
    let partition = data.partition_index;
    let acquired = missing.deliveries.entry(partition).or_default();
    let mut count = 0_u64;
    for range in &data.acquired_records {
        count = count.saturating_add(range.last_offset.abs_diff(range.first_offset));
        if count > ACQUIRED_OFFSETS_MAX {
            return Err(format!(
                "the broker acquired more than {ACQUIRED_OFFSETS_MAX} offsets at once"
            ));
        }
        acquired
            .extend((range.first_offset..=range.last_offset).map(|it| (it, range.delivery_count)));
    }

    let mut decoded = Ok(());
    for batch in Batches::new(data.records.into_bytes(), 0) {
        let (batch, bytes) = batch.map_err(|error| error.to_string())?;
        let is_unread = *bytes_left == 0 && !records.is_empty();
        let holder = &missing.holder;
        let locked = |record: Record, deliveries: i16| AcquiredRecord {
            partition,
            batch,
            record,
            deliveries,
            broker,
            holder: holder.clone(),
            is_unread,
        };
        if is_unread {
            for (offset, deliveries) in acquired.split_off(&batch.base_offset) {
                let record = Record {
                    offset,
                    timestamp: -1,
                    key: None,
                    value: None,
                    headers: Vec::new(),
                };
                records.push(locked(record, deliveries));
            }
            break;
        }
        let mut decode_batch = || {
            let all =
                read_records(&bytes, DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?;
            *bytes_left = bytes_left.saturating_sub(all.remaining_bytes());
            for record in all {
                let record = record.map_err(|error| error.to_string())?;
                if let Some(deliveries) = acquired.remove(&record.offset) {
                    records.push(locked(record, deliveries));
                }
            }
            Ok(())
        };
        if !batch.is_control() {
            decoded = decoded.and(decode_batch());
        }
    }
    decoded
}

//! Acquires, browses and acknowledges the records of a share group.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::{Batches, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::{Delivery, UNDO_ACKNOWLEDGE_TYPE, delivery_outcome};
use ottla_protocol::messages::amqp::receive_mode;
use ottla_protocol::messages::{
    OttlaAcknowledgeRequest, OttlaAcknowledgeResponse, OttlaReceiveRequest, OttlaReceiveResponse,
};
use ottla_protocol::record::{Record, read_records};
use ottla_protocol::value::Text;
use tokio::time::Instant;

use super::{Caller, Lane, Topic};

const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
/// The most records that one request acknowledges.
const DELIVERIES_MAX: usize = 20_000;

/// What a consumer reads.
pub(crate) struct Reading {
    pub(crate) topic: Arc<Topic>,
    pub(crate) group: Text,
    pub(crate) selector: Text,
    pub(crate) excluded_origin: Option<u64>,
    pub(crate) subscription_id: Text,
}

/// One delivery of a record.
#[derive(Clone, Debug)]
pub(crate) struct Lock {
    pub(crate) holder: Text,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) deliveries: i16,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Acknowledgement {
    /// The offset has no record.
    Gap,
    Accept,
    Release {
        has_backoff: bool,
    },
    Reject(Option<String>),
    Renew,
    Undo,
}

/// The result of one request for records.
#[derive(Default)]
pub(crate) struct Received {
    /// One of `receive_status`.
    pub(crate) status: i8,
    pub(crate) lock_ms: i32,
    pub(crate) next_offset: i64,
    /// Each lock with its record, or else with the way to acknowledge it.
    pub(crate) records: Vec<(Lock, Result<Record, Acknowledgement>)>,
}

impl Reading {
    pub(crate) fn request(&self, holder: &Text, mode: i8) -> OttlaReceiveRequest {
        OttlaReceiveRequest {
            group_id: self.group.clone(),
            member_id: holder.clone(),
            mode,
            topic_id: self.topic.id,
            selector: self.selector.clone(),
            excluded_origin: self.excluded_origin.unwrap_or(0).cast_signed(),
            subscription_id: self.subscription_id.clone(),
            ..Default::default()
        }
    }

    pub(crate) fn decode(
        &self,
        holder: &Text,
        response: OttlaReceiveResponse,
    ) -> Result<Received, ClientError> {
        if response.error_code.is_error() {
            let what = format!(
                "reading topic {} for share group {}",
                self.topic.name, self.group
            );
            ClientError::check(
                &what,
                response.error_code,
                response.error_message.as_deref(),
            )?;
        }
        let mut records = Vec::new();
        for range in &response.acquired_records {
            let lock = |offset| Lock {
                holder: holder.clone(),
                partition: response.partition_index,
                offset,
                deliveries: range.delivery_count,
            };
            records.extend(
                (range.first_offset..=range.last_offset)
                    .map(|it| (lock(it), Err(Acknowledgement::Gap))),
            );
        }
        let mut is_readable = true;
        for batch in Batches::new(response.records.into_bytes(), 0) {
            let batch = batch.ok().map(|(header, bytes)| {
                (header.record_count > 0 && !header.is_control()).then_some(bytes)
            });
            let Some(Some(bytes)) = batch else {
                is_readable &= batch.is_some();
                continue;
            };
            let all = read_records(&bytes, DECOMPRESSED_BYTES_MAX);
            is_readable &= all.is_ok();
            for record in all.into_iter().flatten() {
                is_readable &= record.is_ok();
                if let Ok(record) = record
                    && let Ok(at) = records.binary_search_by_key(&record.offset, |it| it.0.offset)
                {
                    records[at].1 = Ok(record);
                }
            }
        }
        // Only a batch that was read completely proves that an offset has no record.
        for (_, record) in records
            .iter_mut()
            .filter(|it| !is_readable && it.1.is_err())
        {
            *record = Err(Acknowledgement::Release { has_backoff: true });
        }
        Ok(Received {
            status: response.status,
            lock_ms: response.acquisition_lock_timeout_ms,
            next_offset: response.next_offset,
            records,
        })
    }
}

impl Caller {
    /// Acknowledges records at their current leaders. Returns whether all locks were still held.
    pub(crate) async fn acknowledge(
        &self,
        reading: &Reading,
        locks: Vec<(Acknowledgement, Lock)>,
        deadline: Instant,
    ) -> bool {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (
            how,
            Lock {
                holder,
                partition,
                offset,
                deliveries,
            },
        ) in locks
        {
            groups
                .entry((how, holder, partition))
                .or_default()
                .push(Delivery {
                    offset,
                    delivery_count: deliveries,
                });
        }
        let mut calls = Vec::new();
        for ((how, holder, partition), deliveries) in &groups {
            for deliveries in deliveries.chunks(DELIVERIES_MAX) {
                let request = OttlaAcknowledgeRequest {
                    group_id: reading.group.clone(),
                    member_id: holder.clone(),
                    topic_id: reading.topic.id,
                    partition_index: *partition,
                    acknowledge_type: match how {
                        Acknowledgement::Gap => 0,
                        Acknowledgement::Accept => 1,
                        Acknowledgement::Release { .. } => 2,
                        Acknowledgement::Reject(_) => 3,
                        Acknowledgement::Renew => 4,
                        Acknowledgement::Undo => UNDO_ACKNOWLEDGE_TYPE,
                    },
                    deliveries: deliveries.to_vec(),
                    delay_ms: if *how == (Acknowledgement::Release { has_backoff: false }) {
                        0
                    } else {
                        -1
                    },
                    reason: match how {
                        Acknowledgement::Reject(reason) => reason.as_deref().map(Text::from),
                        _ => None,
                    },
                };
                calls.push(async move {
                    let check = |it: &OttlaAcknowledgeResponse| match it.error_code {
                        ErrorCode::INVALID_RECORD_STATE if !it.outcomes.is_empty() => Ok(()),
                        code => ClientError::check("OttlaAcknowledge", code, None),
                    };
                    let response = self
                        .on_leader(
                            (&reading.topic, *partition),
                            Lane::Other,
                            &request,
                            deadline,
                            check,
                        )
                        .await;
                    response.is_ok_and(|it| {
                        it.outcomes
                            .iter()
                            .all(|it| *it == delivery_outcome::APPLIED)
                    })
                });
            }
        }
        !futures::future::join_all(calls).await.contains(&false)
    }

    /// Checks the permissions for a consumer. An outage is no reason to refuse its link.
    pub(crate) async fn check_reading(
        self: &Arc<Self>,
        reading: &Arc<Reading>,
    ) -> Result<(), ClientError> {
        let holder = Text::from(self.service.random_id());
        let request = OttlaReceiveRequest {
            partitions: vec![0],
            subscription_id: Text::default(),
            ..reading.request(&holder, receive_mode::ACQUIRE)
        };
        let response = self.call(self.own_broker(), &request).await;
        self.close_holder(reading, self.own_broker(), holder.clone());
        match response.and_then(|it| reading.decode(&holder, it)) {
            Err(error) if !error.is_transient() => Err(error),
            _ => Ok(()),
        }
    }

    /// Makes a broker forget a consumer, and release what it still holds.
    pub(crate) fn close_holder(self: &Arc<Self>, reading: &Reading, broker: i32, holder: Text) {
        let (caller, request) = (
            Arc::clone(self),
            reading.request(&holder, receive_mode::CLOSE),
        );
        self.service
            .spawn(async move { drop(caller.call(broker, &request).await) });
    }
}

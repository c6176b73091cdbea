//! OttlaReceive: acquires or browses records for one consumer of a multiplexed connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::amqp::{receive_mode, receive_status};
use ottla_protocol::messages::share_fetch::AcquiredRecords;
use ottla_protocol::messages::{OttlaReceiveRequest, OttlaReceiveResponse};
use ottla_protocol::value::Text;
use ottla_queue::{FetchLimits, QueueError, Received, Receiver, SESSION_PARTITIONS_MAX};
use ottla_state::access::Quota;
use ottla_state::group_config::SUBSCRIPTION_ID;
use ottla_state::metadata::ClusterMetadata;
use tokio::sync::watch;
use tokio::time::{Duration, Instant, sleep_until};

use super::session::{self, error_fields, partition_id};
use crate::call::Call;
use crate::handlers::fetch::bytes_max;
use crate::multiplex_limits::Slot;

/// The maximum wait. It bounds how long a request can outlive a change of the ACLs' enforcement.
const WAIT_MAX: Duration = Duration::from_secs(30);
const RESPONSE_BYTES: usize = 256 << 10;
/// A selector takes one more slot for so many bytes.
const SELECTOR_BYTES_PER_SLOT: usize = 64;

type Entry = Arc<(Receiver, Slot)>;

/// The consumers of one connection, by group and member id.
#[derive(Default)]
pub(crate) struct Receivers(Mutex<BTreeMap<(Text, Text), Entry>>);

impl Receivers {
    /// Forgets all consumers, but keeps their locks.
    pub(crate) fn abandon(&self) {
        let all = std::mem::take(&mut *self.0.lock());
        all.values().for_each(|it| it.0.abandon());
    }

    fn find_or_add(&self, call: &Call, request: &OttlaReceiveRequest) -> Result<Entry, QueueError> {
        let key = (request.group_id.detached(), request.member_id.detached());
        if let Some(known) = self.0.lock().get(&key) {
            return Ok(Arc::clone(known));
        }
        let slots = 1 + request.selector.len() / SELECTOR_BYTES_PER_SLOT;
        let slot = call.context.multiplex_slots.take(call.namespace(), slots);
        let slot = slot.map_err(|why| QueueError::new(ErrorCode::POLICY_VIOLATION, why))?;
        let origin = Some(request.excluded_origin.cast_unsigned()).filter(|it| *it != 0);
        let selector = (!request.selector.is_empty() || origin.is_some()).then(|| {
            let parsed = crate::handlers::amqp::service(call)?.selector(&request.selector, origin);
            parsed.map_err(|why| QueueError::new(ErrorCode::INVALID_REQUEST, why))
        });
        let is_subscription = !request.subscription_id.is_empty();
        let receiver = Receiver::new(
            &call.context.queues,
            &key.0,
            &key.1,
            selector.transpose()?,
            is_subscription,
        );
        let entry = Arc::new((receiver, slot));
        if request.mode == receive_mode::BROWSE {
            return Ok(entry);
        }
        Ok(Arc::clone(
            self.0
                .lock()
                .entry(key)
                .or_insert_with(|| Arc::clone(&entry)),
        ))
    }
}

/// Handles an OttlaReceive request on a connection that is not multiplexed.
pub async fn refuse(call: &Call, _: OttlaReceiveRequest) -> OttlaReceiveResponse {
    failure(
        call,
        QueueError::new(
            ErrorCode::INVALID_REQUEST,
            "OttlaMultiplex must come first.",
        ),
    )
}

fn failure(call: &Call, error: QueueError) -> OttlaReceiveResponse {
    let (error_code, error_message) = error_fields(call, Err(error));
    OttlaReceiveResponse {
        error_code,
        error_message,
        ..Default::default()
    }
}

/// Handles one OttlaReceive request.
pub(crate) async fn handle(
    call: &Call,
    request: OttlaReceiveRequest,
    receivers: &Receivers,
    canceled: watch::Receiver<bool>,
) -> OttlaReceiveResponse {
    if request.mode == receive_mode::CLOSE {
        let closed = receivers
            .0
            .lock()
            .remove(&(request.group_id, request.member_id));
        drop(closed);
        return OttlaReceiveResponse::default();
    }
    let received = receive(call, &request, receivers, canceled).await;
    received.unwrap_or_else(|error| failure(call, error))
}

fn check(call: &Call, request: &OttlaReceiveRequest) -> Result<(), QueueError> {
    let (group, member) = (&request.group_id, &request.member_id);
    session::session_request(call, Some(group.clone()), Some(member.clone()), 0)?;
    session::authorize_read(call, partition_id(request.topic_id, 0))?;
    let is_current = |it: &ClusterMetadata| {
        let stored = it
            .queues()
            .settings(group)
            .and_then(|it| it.values.get(SUBSCRIPTION_ID));
        stored.is_some_and(|it| **it == *request.subscription_id)
    };
    if !request.subscription_id.is_empty() && !call.context.controller.read(is_current) {
        let why = "The subscription has been deleted, or has another topic or selector now.";
        return Err(QueueError::new(ErrorCode::FENCED_MEMBER_EPOCH, why));
    }
    Ok(())
}

async fn receive(
    call: &Call,
    request: &OttlaReceiveRequest,
    receivers: &Receivers,
    canceled: watch::Receiver<bool>,
) -> Result<OttlaReceiveResponse, QueueError> {
    let is_known_mode = (0..receive_mode::CLOSE).contains(&request.mode);
    if !is_known_mode
        || !(1..=SESSION_PARTITIONS_MAX).contains(&request.partitions.len())
        || request.offset < 0
    {
        let why = format!(
            "The request needs a known mode, and 1 to {SESSION_PARTITIONS_MAX} partitions."
        );
        return Err(QueueError::new(ErrorCode::INVALID_REQUEST, why));
    }
    check(call, request)?;
    let ids: BTreeSet<_> = request
        .partitions
        .iter()
        .map(|it| partition_id(request.topic_id, *it))
        .collect();
    let (exist, config) = call.context.controller.read(|it| {
        (
            ids.iter().all(|id| it.replicas(*id).is_some()),
            it.queues().config(&request.group_id),
        )
    });
    let mut id = *ids
        .first()
        .filter(|_| exist)
        .ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    let entry = receivers.find_or_add(call, request)?;
    let mut response = OttlaReceiveResponse {
        acquisition_lock_timeout_ms: config.lock_ms,
        status: receive_status::BUSY,
        next_offset: request.offset,
        ..Default::default()
    };
    if request.max_records <= 0 || call.charge(Quota::FetchedBytes, 0) {
        return Ok(response);
    }
    let limits = FetchLimits {
        records: request.max_records.into(),
        bytes: bytes_max(call).min(RESPONSE_BYTES),
        is_exact: true,
        range_records: i64::MAX,
        is_copied: call.session.listener.config.protocol.has_tls(),
    };
    let received;
    match request.mode {
        receive_mode::BROWSE => {
            (received, response.next_offset) =
                Box::pin(entry.0.browse(id, request.offset, limits)).await?
        }
        _ => (received, id) = acquire(call, request, &entry.0, &ids, limits, canceled).await?,
    }
    (response.status, response.partition_index) = (received.status, id.partition.0);
    if let Some(batches) = received.batches {
        let bytes: usize = batches.slices.iter().map(|it| it.len()).sum();
        let records = batches.records().unsigned_abs();
        call.context.metrics.fetched(bytes as u64);
        call.traffic().fetched(bytes as u64, records);
        if let Some(replica) = call.context.replicas.get(id) {
            replica.traffic().fetched(bytes as u64, records);
        }
        call.charge(Quota::FetchedBytes, bytes);
        let ranges = batches.ranges.into_iter().map(|range| AcquiredRecords {
            first_offset: range.offsets.start,
            last_offset: range.offsets.end - 1,
            delivery_count: range.deliveries,
        });
        (response.acquired_records, response.records) = (ranges.collect(), batches.slices.into());
    }
    Ok(response)
}

/// Returns the first records that a partition has. Without any, returns an error or a status that
/// is not `EMPTY` once all partitions have been checked.
async fn acquire(
    call: &Call,
    request: &OttlaReceiveRequest,
    receiver: &Receiver,
    ids: &BTreeSet<PartitionId>,
    limits: FetchLimits,
    mut canceled: watch::Receiver<bool>,
) -> Result<(Received, PartitionId), QueueError> {
    let wait = Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0)).min(WAIT_MAX);
    let (deadline, mut fetch) = (Instant::now() + wait, receiver.begin(ids, wait.is_zero()));
    let nothing = |status| {
        (
            Received {
                status,
                batches: None,
            },
            partition_id(request.topic_id, -1),
        )
    };
    let mut outcome = None;
    loop {
        while !*canceled.borrow()
            && let Some(id) = fetch.next_partition()
        {
            if !ids.contains(&id) {
                fetch.defer(id);
                continue;
            }
            let may_take_last = request.mode == receive_mode::ACQUIRE_ANY;
            let received = match check(call, request) {
                Ok(()) => Box::pin(receiver.acquire(id, limits, may_take_last)).await,
                Err(error) => Err(error),
            };
            if !received
                .as_ref()
                .is_ok_and(|it| it.status == receive_status::EMPTY)
            {
                fetch.defer(id);
                match received {
                    Ok(received) if received.batches.is_some() => return Ok((received, id)),
                    other => {
                        outcome = outcome
                            .filter(Result::is_err)
                            .or(Some(other.map(|it| (it, id))))
                    }
                }
            }
        }
        if let Some(outcome) = outcome {
            return outcome;
        }
        if *canceled.borrow() {
            return Ok(nothing(receive_status::MORE));
        }
        if Instant::now() >= deadline {
            // The end of the consumer's earlier connection may have removed it from a partition.
            drop(receiver.begin(ids, true));
            return Ok(nothing(receive_status::EMPTY));
        }
        tokio::select! {
            biased;
            _ = canceled.wait_for(|it| *it) => return Ok(nothing(receive_status::MORE)),
            () = fetch.wait() => {}
            () = sleep_until(deadline) => {}
        }
    }
}

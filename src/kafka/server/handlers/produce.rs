//! Produce: runs the stateless checks on each batch and submits it to the partition leader, which
//! runs the stateful checks. The response waits for the guarantee that `acks` requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, Offset, PartitionId, PartitionIndex, Timestamp, TopicId};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::produce::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData, PartitionProduceResponse,
    TopicProduceData, TopicProduceResponse,
};
use ottla_protocol::messages::{ProduceRequest, ProduceResponse};
use ottla_protocol::value::Text;
use ottla_replica::{AppendWaitResult, ELECTION_WAIT_MAX, PendingAppend, SubmitError};
use ottla_schema_budget::WAIT_MAX;
use ottla_state::access::{Operation, Quota};
use ottla_state::links::MirrorPhase;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::names::is_internal;
use ottla_state::topic_config::TopicConfig;
use tokio::sync::OnceCell;
use tokio::time::{Duration, Instant};

use super::batch_sampler::BatchSampler;
use super::produce_check::{BatchRejection, ValidatedBatch, check, failed, unpacked_max};
use super::produce_schema;
use super::produce_transaction::{TransactionVerification, not_admitted};
use crate::brokers::BrokerEndpoint;
use crate::call::Call;
use crate::error;
use crate::memory::MemoryPermit;
use crate::reply::{ConnectionError, Reply, ReplySlot};

/// The first version that identifies topics by id (KIP-516).
const IDS_FROM: i16 = 13;

/// The `acks` value for `acks=all`.
const ALL: i16 = -1;

/// The handler yields to other tasks after a batch that decompresses to at least this many bytes or
/// is rejected. One request can contain thousands of batches.
const YIELD_FROM: usize = 16 << 10;

/// The result for one partition's batch, which is either final or still pending.
enum ProduceOutcome {
    Known(Box<PartitionProduceResponse>),
    Pending {
        id: PartitionId,
        append_time: i64,
        log_start: Offset,
        /// The number of replicas that must have the batch (`min.insync.replicas`). Checked only if
        /// greater than one.
        needed: usize,
        appended: PendingAppend,
    },
}

/// What the batches of one request share.
struct RequestState<'a> {
    acks: i16,
    arrived: Instant,
    /// How long after its arrival the request may wait.
    patience: Duration,
    samples: &'a BatchSampler,
    admissions: TransactionVerification,
    /// Whether the metadata has caught up, once a batch had an unknown schema.
    caught_up: OnceCell<bool>,
    /// Whether each broker that has been looked up is alive.
    alive: BTreeMap<BrokerId, bool>,
}

/// Handles one Produce request: submits its batches in order, and reserves the reply's slot.
///
/// # Errors
/// Fails if the request body is malformed.
pub async fn handle(
    call: &Call,
    body: Bytes,
    memory: &mut MemoryPermit,
    samples: &BatchSampler,
) -> Result<ReplySlot, ConnectionError> {
    call.charge(Quota::ProducedBytes, body.len());
    let request = call.decode::<ProduceRequest>(body)?;
    let partitions = request
        .topic_data
        .iter()
        .map(|topic| topic.partition_data.len())
        .sum();
    call.context
        .request_memory
        .grow_for_responses(memory, partitions)
        .await?;

    let acks = request.acks;
    call.session.awaits_acks.store(acks != 0, Relaxed);
    // As in Kafka, the client's timeout limits the wait for other replicas, not the leader's own
    // append.
    let mut patience = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    if acks == 0 {
        // The request's memory must stay reserved while its batches wait for an election.
        patience += call.context.node.timing().extend(ELECTION_WAIT_MAX);
    }
    let arrived = Instant::now();
    let deadline = (acks == -1 || call.context.node.has_peers()).then(|| arrived + patience);
    let allowed = request
        .transactional_id
        .as_ref()
        .map_or(Ok(()), |id| call.check_transaction(Operation::Write, id));
    let found: Vec<_> = request
        .topic_data
        .iter()
        .map(|topic| allowed.and_then(|()| authorize_topic(call, topic)))
        .collect();
    let refusal = match call.tenant {
        Some(_) => Box::pin(call.check_storage()).await.err(),
        None => None,
    };
    let admissions = match &request.transactional_id {
        // Box the future so that non-transactional requests do not pay for its size. Awaiting it
        // here blocks the connection's next request, which preserves ordering.
        Some(id) => {
            Box::pin(TransactionVerification::verify(
                call,
                id,
                transactional_batches(&request, &found),
            ))
            .await
        }
        None => TransactionVerification::default(),
    };

    let mut state = RequestState {
        acks,
        arrived,
        patience,
        samples,
        admissions,
        caught_up: OnceCell::new(),
        alive: BTreeMap::new(),
    };
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for (topic, found) in request
        .topic_data
        .into_iter()
        .zip(found)
        .filter(|(topic, _)| !topic.partition_data.is_empty())
    {
        let (found, is_internal) = (
            found.map(|(topic, _)| topic),
            found.is_ok_and(|(_, is_internal)| is_internal),
        );
        let mut outcomes = Vec::with_capacity(topic.partition_data.len());
        let as_view = found
            .err()
            .and_then(|code| why_read_only(call, &topic, code));
        let refusal = as_view
            .as_deref()
            .or(refusal.as_deref().filter(|_| found.is_ok()));
        for partition in topic.partition_data {
            let outcome = match acks {
                _ if refusal.is_some() => {
                    ProduceOutcome::Known(Box::new(PartitionProduceResponse {
                        error_message: refusal.map(Text::from),
                        ..failed(partition.index, ErrorCode::POLICY_VIOLATION)
                    }))
                }
                // Only the broker's coordinators write to internal topics.
                -1..=1
                    if is_internal
                        && found.is_ok_and(|topic| exists(call, topic, partition.index)) =>
                {
                    ProduceOutcome::Known(Box::new(failed(
                        partition.index,
                        ErrorCode::INVALID_TOPIC_EXCEPTION,
                    )))
                }
                -1..=1 => submit(call, found, partition, &mut state).await,
                _ => ProduceOutcome::Known(Box::new(failed(
                    partition.index,
                    ErrorCode::INVALID_REQUIRED_ACKS,
                ))),
            };
            outcomes.push(outcome);
        }
        topics.push((topic.name, topic.topic_id, outcomes));
    }

    let call = call.clone();
    Ok(ReplySlot::later(async move {
        let mut response = ProduceResponse::default();
        for (name, topic_id, outcomes) in topics {
            let mut partition_responses = Vec::with_capacity(outcomes.len());
            for outcome in outcomes {
                partition_responses.push(await_outcome(&call, outcome, deadline).await);
            }
            response.responses.push(TopicProduceResponse {
                name,
                topic_id,
                partition_responses,
            });
        }
        finish(&call, acks, response)
    }))
}

/// The id of a topic that the client is authorized to write to, and whether the topic is internal.
type AuthorizedTopic = Result<(TopicId, bool), ErrorCode>;

fn authorize_topic(call: &Call, topic: &TopicProduceData) -> AuthorizedTopic {
    if call.version() < IDS_FROM {
        let name = topic.name.as_str();
        call.check_topic(Operation::Write, name)?;
        let found = call
            .context
            .controller
            .topic_id(name)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        return Ok((found, is_internal(name)));
    }
    call.check_topic_id(Operation::Write, topic.topic_id)?;
    let name_is_internal = |controller: &ClusterMetadata| {
        Some(is_internal(&controller.topic_by_id(topic.topic_id)?.name))
    };
    Ok((
        topic.topic_id,
        call.context
            .controller
            .read(name_is_internal)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?,
    ))
}

/// Returns the partition and header of each transactional batch in a request. The headers are not
/// validated yet.
fn transactional_batches(
    request: &ProduceRequest,
    found: &[AuthorizedTopic],
) -> Vec<(PartitionId, BatchHeader)> {
    let mut batches = Vec::new();
    for (data, found) in request.topic_data.iter().zip(found) {
        let Ok((topic, false)) = *found else { continue };
        batches.extend(data.partition_data.iter().filter_map(|data| {
            let header = BatchHeader::parse(data.records.as_ref()?.slices().next()?).ok()?;
            header.is_transactional().then_some((
                PartitionId {
                    topic,
                    partition: PartitionIndex(data.index),
                },
                header,
            ))
        }));
    }
    batches
}

fn exists(call: &Call, topic: TopicId, index: i32) -> bool {
    call.context.controller.has_partition(PartitionId {
        topic,
        partition: PartitionIndex(index),
    })
}

fn finish(call: &Call, acks: i16, mut response: ProduceResponse) -> Reply {
    let codes = || {
        response
            .responses
            .iter()
            .flat_map(|topic| &topic.partition_responses)
            .map(|p| p.error_code)
    };
    for code in codes().filter(|code| code.is_error()) {
        call.context.metrics.error(call.header.api.key(), code.0);
    }
    if acks == 0 {
        // With `acks=0` there is no response, so closing the connection is the only way to signal
        // an error.
        return if codes().any(|code| code.is_error()) {
            Reply::Close
        } else {
            Reply::Nothing
        };
    }

    let moved = codes().any(|code| {
        code == ErrorCode::NOT_LEADER_OR_FOLLOWER || code == ErrorCode::FENCED_LEADER_EPOCH
    });
    if moved && call.version() >= 10 {
        let partitions = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partition_responses);
        let leaders: BTreeSet<i32> = partitions
            .map(|partition| partition.current_leader.leader_id)
            .collect();
        let known = leaders
            .into_iter()
            .filter_map(|leader| call.session.endpoint(&call.context, BrokerId(leader)));
        response.node_endpoints = known
            .map(
                |BrokerEndpoint {
                     id,
                     host,
                     port,
                     rack,
                 }| NodeEndpoint {
                    node_id: id.0,
                    host,
                    port,
                    rack,
                },
            )
            .collect();
    }
    call.respond(response)
}

async fn submit(
    call: &Call,
    topic: Result<TopicId, ErrorCode>,
    data: PartitionProduceData,
    state: &mut RequestState<'_>,
) -> ProduceOutcome {
    let (index, acks) = (data.index, state.acks);
    let known = |response| ProduceOutcome::Known(Box::new(response));
    let topic = match topic {
        Ok(topic) => topic,
        Err(code) => return known(failed(index, code)),
    };
    let id = PartitionId {
        topic,
        partition: PartitionIndex(index),
    };
    let Some(replica) = call.context.replicas.get(id) else {
        let response = failed(index, error::missing_partition(&call.context, id));
        return known(add_leader_hint(call, id, response));
    };

    if replica.is_mirror()
        && let Some(why) = mirror_refusal(call, &replica)
    {
        return known(PartitionProduceResponse {
            error_message: Some(why.into()),
            ..failed(index, ErrorCode::POLICY_VIOLATION)
        });
    }
    if acks != 0 {
        replica.mark_in_use(state.arrived);
    }
    let bytes = data
        .records
        .map(|records| records.into_bytes())
        .unwrap_or_default();
    let config = replica.config();
    let checked = check_at_either_time(call, &config, bytes, state.samples);
    if !checked
        .as_ref()
        .is_ok_and(|checked| checked.unpacked_bytes < YIELD_FROM)
    {
        tokio::task::yield_now().await;
    }
    let checked = match checked {
        Ok(checked) => checked,
        Err(refused) => return known(refused.response(index)),
    };
    if let Some(rules) = &config.schemas {
        let limit = unpacked_max(&config);
        // With `acks=0` a refusal would lose the batch. A short timeout is meant for replication.
        let deadline = (acks != 0).then(|| state.arrived + state.patience.max(WAIT_MAX));
        // Box the future so that other topics do not pay for its size.
        let validation = Box::pin(produce_schema::validate(
            &call.context,
            topic,
            rules,
            &checked,
            limit,
            deadline,
            &state.caught_up,
        ));
        if let Err(refused) = validation.await {
            if refused.is_retriable() {
                replica.expect_retry(&checked.header);
            }
            return known(refused.response(index));
        }
    }
    let ValidatedBatch {
        batch,
        header,
        append_time,
        ..
    } = checked;

    let admission = match state.admissions.of(id, &header) {
        Ok(admission) => admission,
        Err(code) => {
            if code.is_retriable() {
                replica.expect_retry(&header);
            }
            return known(add_leader_hint(call, id, not_admitted(index, code)));
        }
    };
    let (needed, are_alive) = match usize::try_from(config.min_insync_replicas) {
        Ok(configured @ 2..) if acks == ALL => {
            required_replicas(call, id, configured, &mut state.alive)
        }
        _ => (0, true),
    };
    if needed > 1 && !are_alive && replica.term().is_some() {
        replica.expect_retry(&header);
        return known(failed(index, ErrorCode::NOT_ENOUGH_REPLICAS));
    }

    let bytes = u64::try_from(batch.len()).unwrap_or(u64::MAX);
    let records = u64::try_from(header.record_count).unwrap_or(0);
    call.context.metrics.produced(bytes);
    call.context.metrics.produce_records.inc_by(records);
    replica.traffic().produced(bytes, records);
    call.traffic().produced(bytes, records);

    if acks == 0 {
        replica.prepare_unacknowledged_append(|| assigned_brokers(call, id));
    }
    let log_start = replica.log_start();
    let appended = replica.append_as(batch, header, admission).await;
    ProduceOutcome::Pending {
        id,
        append_time,
        log_start,
        needed,
        appended,
    }
}

/// Returns why a mirror refuses writes. During a promotion, and on a broker that may not know of
/// one, the append fails with a retriable error instead.
fn mirror_refusal(call: &Call, replica: &ottla_replica::Replica) -> Option<String> {
    replica.term()?;
    let (topic, sealed) = (replica.id().topic, replica.mirror_state().sealed);
    call.context.controller.read(|controller| {
        let mirror = controller.links().mirror(topic)?;
        let is_mirroring =
            mirror.phase() == MirrorPhase::Mirroring && sealed < Some(mirror.attempt);
        controller.why_read_only(topic).filter(|_| is_mirroring)
    })
}

fn assigned_brokers(call: &Call, id: PartitionId) -> Vec<BrokerId> {
    call.context.controller.read(|controller| {
        let replicas = controller.replicas(id).unwrap_or_default();
        replicas.iter().map(|replica| replica.broker).collect()
    })
}

/// Validates a batch. After the clock has stepped back, the time before the step may be the right one.
fn check_at_either_time(
    call: &Call,
    config: &TopicConfig,
    bytes: Bytes,
    samples: &BatchSampler,
) -> Result<ValidatedBatch, BatchRejection> {
    let now = call.context.clock.now().0;
    let check_at = |time| {
        check(
            config,
            call.version(),
            bytes.clone(),
            Timestamp(time),
            samples,
        )
    };
    check_at(now).or_else(|refused| {
        // A second check may not sample the batch, so no other refusal gets one.
        let is_for_time = refused.code == ErrorCode::INVALID_TIMESTAMP;
        let clock = call.context.node.clock().filter(|_| is_for_time);
        match clock.and_then(|it| it.step_back_ms()) {
            Some(step) => check_at(now.saturating_add(step)),
            None => Err(refused),
        }
    })
}

/// Returns the number of replicas that must have a batch: `min.insync.replicas`, capped at the
/// replication factor. Also returns whether that many voters can take a write.
fn required_replicas(
    call: &Call,
    id: PartitionId,
    configured: usize,
    alive: &mut BTreeMap<BrokerId, bool>,
) -> (usize, bool) {
    let context = &call.context;
    let is_alive = |broker: &BrokerId| {
        *alive.entry(*broker).or_insert_with(|| {
            context.is_alive(*broker)
                && (*broker == context.broker || context.node.can_write(*broker))
        })
    };
    context.controller.read(|controller| {
        let needed = match context.node.flaws().has(Flaw::TargetReplicasRequired) {
            false => controller.required_replicas(id, configured),
            true => configured.min(controller.replicas(id).map_or(0, <[_]>::len)),
        };
        let present = controller.iter_holders(id);
        let live = (present.filter(|it| !controller.is_missing(id, *it))).filter(is_alive);
        (needed, live.take(needed).count() == needed)
    })
}

/// Adds the current leader to a `NOT_LEADER_OR_FOLLOWER` response (KIP-951).
fn add_leader_hint(
    call: &Call,
    id: PartitionId,
    mut response: PartitionProduceResponse,
) -> PartitionProduceResponse {
    if response.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER {
        let (leader_id, leader_epoch) = call.session.redirect(&call.context, id);
        if call.version() >= 10 {
            response.current_leader = LeaderIdAndEpoch {
                leader_id,
                leader_epoch,
            };
        }
    }
    response
}

async fn await_outcome(
    call: &Call,
    outcome: ProduceOutcome,
    deadline: Option<Instant>,
) -> PartitionProduceResponse {
    let (id, append_time, log_start, needed, mut appended) = match outcome {
        ProduceOutcome::Known(response) => return *response,
        ProduceOutcome::Pending {
            id,
            append_time,
            log_start,
            needed,
            appended,
        } => (id, append_time, log_start, needed, appended),
    };
    let partition = id.partition.0;
    let submitted = match appended.outcome(deadline).await {
        AppendWaitResult::Outcome(submitted) => submitted,
        // The batch may still be committed; an idempotent producer finds out when it retries.
        AppendWaitResult::TimeUp => return failed(partition, ErrorCode::REQUEST_TIMED_OUT),
        // This error makes the client look up the new leader.
        AppendWaitResult::CutOff => Err(SubmitError::Unknown),
    };

    match submitted {
        Ok(submitted) => {
            if needed > 1 && !appended.is_held_by(needed, deadline).await {
                return failed(partition, ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND);
            }
            if submitted.duplicate {
                call.context.metrics.produce_duplicate_batches.inc();
            }
            PartitionProduceResponse {
                index: partition,
                base_offset: submitted.base_offset.0,
                log_append_time_ms: append_time,
                log_start_offset: log_start.0,
                ..Default::default()
            }
        }
        Err(error) => {
            if let SubmitError::StorageFull(_) = error {
                call.context.metrics.storage_full.inc();
            }
            add_leader_hint(call, id, failed(partition, error::submit(&error)))
        }
    }
}

/// Returns the reason for refusing records, if the topic that was not found is a view.
fn why_read_only(call: &Call, topic: &TopicProduceData, code: ErrorCode) -> Option<String> {
    let name = match code {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => topic.name.clone(),
        ErrorCode::UNKNOWN_TOPIC_ID => call.readable_name(topic.topic_id)?,
        _ => return None,
    };
    call.context.controller.read(|it| it.why_not_a_topic(&name))
}

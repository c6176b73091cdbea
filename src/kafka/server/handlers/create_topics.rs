//! CreateTopics, and automatic topic creation for Metadata requests.

use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex, TopicId};
use ottla_controller::avoided_brokers::avoided_brokers;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicResult};
use ottla_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::value::Text;
use ottla_replica::set::HostedPartition;
use ottla_state::access::{Operation, Quota, ResourceType};
use ottla_state::metadata::names::is_internal;
use ottla_state::metadata::topics::{CreatedTopic, NewTopic, TopicDefaults};
use ottla_state::metadata::{ClusterMetadata, PARTITIONS_PER_REQUEST_MAX, Record};
use ottla_state::topic_config::Values;
use tokio::time::Instant;

use super::alter::{self, ApiError, Outcome, change_failed, controller_error, denied};
use super::describe_configs;
use crate::call::Call;
use crate::configs::default_replication_factor;

/// The maximum number of topics in a response that include their configs, which take several
/// kilobytes per topic.
const CONFIGS_SHOWN_MAX: usize = 1000;

/// The minimum time to wait for the controller, even if the client's timeout is shorter. The
/// controller needs longer only when it has no leader.
const DECIDE_TIME_MIN: Duration = Duration::from_millis(500);

/// The first version that supports `THROTTLING_QUOTA_EXCEEDED`.
const QUOTA_FROM: i16 = 6;

/// The outcome for one topic.
type CreateOutcome = Result<CreatedTopic, ApiError>;

/// Why topics are created.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Creation {
    Requested,
    /// They are only validated.
    DryRun,
    /// A client has only asked for their metadata.
    Automatic,
}

impl Creation {
    const fn of(request: &CreateTopicsRequest) -> Self {
        match request.validate_only {
            true => Self::DryRun,
            false => Self::Requested,
        }
    }
}

/// Handles one CreateTopics request.
pub async fn handle(call: &Call, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let deadline =
        Instant::now() + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let (admitted, refusals) = alter::partition_by_check(&request.topics, |topic| {
        authorize_and_charge(call, topic, request.validate_only)
    });
    let decided_by = deadline.max(Instant::now() + DECIDE_TIME_MIN);
    let made = if admitted.is_empty() {
        Vec::new()
    } else {
        create(call, &admitted, Creation::of(&request), decided_by).await
    };
    if !request.validate_only {
        let ids = made.iter().flatten().map(id_of).collect::<Vec<_>>();
        wait_until_served(call, &ids, deadline).await;
    }

    // Return only one result for a topic that is listed more than once.
    let mut seen = HashSet::new();
    let mut topics = Vec::with_capacity(made.len());
    for (topic, made) in admitted
        .into_iter()
        .zip(made)
        .chain(refusals.into_iter().map(|(topic, why)| (topic, Err(why))))
    {
        if seen.insert(topic.name.clone()) {
            let has_configs = topics.len() < CONFIGS_SHOWN_MAX;
            topics.push(result(
                call,
                topic.name,
                made,
                request.validate_only,
                has_configs,
            ));
        }
    }
    CreateTopicsResponse {
        topics,
        ..Default::default()
    }
}

fn authorize_and_charge(call: &Call, topic: &CreatableTopic, validate_only: bool) -> Outcome {
    call.check_topic_or_cluster(Operation::Create, &topic.name)
        .map_err(|code| (code, "Authorization failed.".to_owned()))?;
    let partitions = match (topic.assignments.len(), topic.num_partitions) {
        (0, -1) => usize::try_from(call.context.topics.partitions).unwrap_or(0),
        (0, given) => usize::try_from(given).unwrap_or(0),
        (assigned, _) => assigned,
    };
    // Do not charge the quota for an existing topic, because applications often try to create their
    // topics on every start.
    let is_new = call.context.controller.topic_id(&topic.name).is_none();
    let is_made = is_new && !validate_only && partitions <= PARTITIONS_PER_REQUEST_MAX;
    call.charge_mutation(if is_made { partitions } else { 0 }, QUOTA_FROM)
        .map_err(denied)
}

/// Creates the topics, except those that would get too few replicas because the seed brokers are
/// still joining.
pub(super) async fn create(
    call: &Call,
    topics: &[CreatableTopic],
    creation: Creation,
    deadline: Instant,
) -> Vec<CreateOutcome> {
    let wanted: Vec<NewTopic> = topics
        .iter()
        .map(|topic| to_new_topic(call, topic))
        .collect();
    let Err(why) = await_seeds(call, &wanted, deadline).await else {
        return commit(call, &wanted, creation, deadline).await;
    };

    let is_early = |topic: &NewTopic| needs_seeds(topic) && topic.replication_factor == -1;
    let others: Vec<_> = wanted
        .iter()
        .filter(|topic| !is_early(topic))
        .cloned()
        .collect();
    let mut made = commit(
        call,
        &others,
        creation,
        deadline.max(Instant::now() + DECIDE_TIME_MIN),
    )
    .await
    .into_iter();
    let outcome = |topic| if is_early(topic) { None } else { made.next() };
    wanted
        .iter()
        .map(outcome)
        .map(|it| it.unwrap_or_else(|| Err((ErrorCode::REQUEST_TIMED_OUT, why.clone()))))
        .collect()
}

/// Validates all topics against the same committed controller state and commits the valid ones
/// together.
async fn commit(
    call: &Call,
    topics: &[NewTopic],
    creation: Creation,
    deadline: Instant,
) -> Vec<CreateOutcome> {
    let validate_only = creation == Creation::DryRun;
    let (configured, alive) = (&call.context.topics, call.context.alive());
    let avoided = avoided_brokers(&call.context.node, &alive);
    let decide = |controller: &ClusterMetadata| {
        let replication_factor = configured
            .replication_factor
            .unwrap_or_else(|| default_replication_factor(controller));
        let rounded;
        let topics = if configured.rounds_up_replication_factor
            && default_replication_factor(controller) == 3
        {
            rounded = round_up(topics, replication_factor);
            &rounded
        } else {
            topics
        };
        let defaults = TopicDefaults {
            partitions: configured.partitions,
            replication_factor,
        };
        let decided = controller.decide_create_topics_avoiding(
            topics,
            defaults,
            &|broker| alive.contains(&broker),
            &avoided,
        );
        let manual = topics
            .iter()
            .zip(&decided)
            .filter(|it| !it.0.assignments.is_empty());
        let marks =
            manual.filter_map(|it| controller.decide_mark_created(&it.1.as_ref().ok()?.record));
        let automatic = (decided.iter().flatten())
            .filter(|_| creation == Creation::Automatic)
            .filter_map(|it| controller.decide_mark_auto_created(id_of(it)));
        let records: Vec<Record> = match validate_only {
            true => Vec::new(),
            false => decided
                .iter()
                .flatten()
                .map(|created| created.record.clone())
                .chain(marks)
                .chain(automatic)
                .collect(),
        };
        Ok((records, decided))
    };

    let change = tokio::time::timeout_at(deadline, call.context.controller.change(decide));
    let Ok(changed) = change.await else {
        let late = (
            ErrorCode::REQUEST_TIMED_OUT,
            "Timed out waiting for the controller.".to_owned(),
        );
        return topics.iter().map(|_| Err(late.clone())).collect();
    };
    match changed {
        Ok(decided) => {
            if !validate_only {
                decided.iter().flatten().for_each(warn_of_two_replicas);
                for (topic, _) in topics.iter().zip(&decided).filter(|(_, made)| made.is_ok()) {
                    call.audit_change(format_args!("created: topic {}", topic.name));
                }
            }
            decided
                .into_iter()
                .map(|made| made.map_err(controller_error))
                .collect()
        }
        Err(failure) => {
            let why = change_failed(failure);
            topics.iter().map(|_| Err(why.clone())).collect()
        }
    }
}

/// Gives three replicas to the topics that would get two, unless they are assigned manually.
fn round_up(topics: &[NewTopic], default: i16) -> Vec<NewTopic> {
    let mut topics = topics.to_vec();
    for topic in topics.iter_mut().filter(|it| it.assignments.is_empty()) {
        if matches!((topic.replication_factor, default), (2, _) | (-1, 2)) {
            topic.replication_factor = 3;
        }
    }
    topics
}

/// Returns whether the topic's placement depends on the seed brokers having joined. Internal topics
/// do not, because they gain replicas automatically.
fn needs_seeds(topic: &NewTopic) -> bool {
    topic.assignments.is_empty() && !is_internal(&topic.name)
}

/// Waits while a new cluster has too few brokers for the topics. Fails if the default replication
/// factor would still be too low.
async fn await_seeds(call: &Call, topics: &[NewTopic], deadline: Instant) -> Result<(), String> {
    let context = &call.context;
    let mut placed = topics.iter().filter(|topic| needs_seeds(topic));
    if placed.clone().all(|topic| topic.replication_factor == 1) {
        return Ok(());
    }
    let formed = context
        .formation
        .wait(&context.controller, Some(deadline))
        .await;
    let is_automatic = context.topics.replication_factor.is_none()
        && placed.any(|topic| topic.replication_factor == -1);
    if is_automatic { formed } else { Ok(()) }
}

/// Logs a warning if a new topic has partitions with two replicas. A quorum of two needs both
/// replicas, so such a partition tolerates no failure.
fn warn_of_two_replicas(created: &CreatedTopic) {
    let Record::TopicCreated(topic) = &created.record else {
        return;
    };
    if topic.partitions.iter().any(|replicas| replicas.len() == 2) {
        tracing::warn!(
            topic = topic.name,
            "partitions with two replicas reject writes while either broker is offline; three \
             replicas tolerate one failure (see topics.round_up_replication_factor)"
        );
    }
}

fn to_new_topic(call: &Call, topic: &CreatableTopic) -> NewTopic {
    let assignments = topic.assignments.iter().map(|assignment| {
        let brokers = assignment
            .broker_ids
            .iter()
            .map(|broker| BrokerId(*broker))
            .collect();
        (assignment.partition_index, brokers)
    });
    let configs = topic.configs.iter();
    let configs = configs.map(|config| {
        (
            config.name.to_string(),
            config.value.as_deref().map(str::to_owned),
        )
    });
    NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: assignments.collect(),
        configs: configs.collect(),
        id: call.context.draw_topic_id(),
        start: call.context.draw_start(),
    }
}

fn parts(created: &CreatedTopic) -> (TopicId, &Values) {
    match &created.record {
        Record::TopicCreated(topic) => (topic.id, &topic.configs),
        other => panic!("expected a TopicCreated record, got {other:?}"),
    }
}

fn id_of(created: &CreatedTopic) -> TopicId {
    parts(created).0
}

/// Waits until all partitions of the topics have leaders, so that the client's next request
/// succeeds. Returns `false` on timeout. The topics exist either way, and a client that uses them
/// too early gets a retriable error.
pub(super) async fn wait_until_served(call: &Call, topics: &[TopicId], deadline: Instant) -> bool {
    let context = &call.context;
    let partitions: Vec<PartitionId> = context.controller.read(|controller| {
        let topics = topics.iter().filter_map(|id| controller.topic_by_id(*id));
        let ids = topics.flat_map(|topic| {
            let partitions = (0..).take(topic.partitions.len()).map(PartitionIndex);
            partitions.map(|partition| PartitionId {
                topic: topic.id,
                partition,
            })
        });
        ids.collect()
    });
    let left = deadline.saturating_duration_since(Instant::now());
    let is_served = |id: &PartitionId| match context.replicas.held(*id) {
        Some(HostedPartition::Offline(_)) => true,
        Some(HostedPartition::Online(_)) | None => context.leader(*id).is_some(),
    };
    // Each new leader triggers a check, so resume after the partitions that were already served.
    let served = AtomicUsize::new(0);
    let are_served = || {
        let from = served.load(Ordering::Relaxed);
        let until = from
            + partitions[from..]
                .iter()
                .take_while(|id| is_served(id))
                .count();
        served.store(until, Ordering::Relaxed);
        until == partitions.len()
    };
    context.controller.wait_served(left, are_served).await
}

fn result(
    call: &Call,
    name: Text,
    made: CreateOutcome,
    validate_only: bool,
    has_configs: bool,
) -> CreatableTopicResult {
    match made {
        Ok(created) => {
            let (id, configs) = parts(&created);
            // A topic that was only validated has no id.
            let topic_id = if validate_only { TopicId::ZERO } else { id };
            if !call.may(Operation::DescribeConfigs, ResourceType::Topic, &name) {
                let (topic_config_error_code, configs) =
                    (ErrorCode::TOPIC_AUTHORIZATION_FAILED, Some(Vec::new()));
                return CreatableTopicResult {
                    name,
                    topic_id,
                    topic_config_error_code,
                    configs,
                    ..Default::default()
                };
            }
            CreatableTopicResult {
                name,
                topic_id,
                num_partitions: created.partitions,
                replication_factor: created.replication_factor,
                configs: has_configs
                    .then(|| describe_configs::of_new_topic(&call.context, configs)),
                ..Default::default()
            }
        }
        Err((error_code, message)) => {
            call.context
                .metrics
                .error(call.header.api.key(), error_code.0);
            let error_message = Some(message.into());
            CreatableTopicResult {
                name,
                error_code,
                error_message,
                configs: Some(Vec::new()),
                ..Default::default()
            }
        }
    }
}

/// Auto-creates a topic with the broker's defaults for a Metadata request, and waits until its
/// partitions have leaders. The caller must have authorized the client.
///
/// # Errors
/// Returns the topic's error code for the Metadata response.
pub(super) async fn create_automatically(
    call: &Call,
    name: &Text,
    deadline: Instant,
) -> Result<(), ErrorCode> {
    let topic = CreatableTopic {
        name: name.clone(),
        num_partitions: -1,
        replication_factor: -1,
        ..Default::default()
    };
    call.charge(
        Quota::Mutations,
        usize::try_from(call.context.topics.partitions).unwrap_or(0),
    );
    create_and_wait(call, topic, Creation::Automatic, deadline).await
}

/// Creates a topic if it does not exist, and waits until its partitions have leaders.
///
/// # Errors
/// Returns an error code if the topic could not be created or has no leaders by the deadline.
pub(super) async fn create_and_wait(
    call: &Call,
    topic: CreatableTopic,
    creation: Creation,
    deadline: Instant,
) -> Result<(), ErrorCode> {
    match create(call, std::slice::from_ref(&topic), creation, deadline)
        .await
        .pop()
    {
        Some(Ok(created)) => match wait_until_served(call, &[id_of(&created)], deadline).await {
            true => Ok(()),
            false => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        },
        // A concurrent request created the topic first.
        Some(Err((ErrorCode::TOPIC_ALREADY_EXISTS, _))) => Ok(()),
        Some(Err((ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT, _))) | None => {
            Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        }
        Some(Err((ErrorCode::POLICY_VIOLATION, why))) if call.tenant.is_some() => {
            Err(call.refuse_over_limit(&why))
        }
        Some(Err((code, _))) => Err(code),
    }
}

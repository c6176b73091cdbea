//! ElectLeaders: moves partition leadership to the preferred replicas (KIP-460).
//!
//! Any broker can serve the request by asking each current leader to transfer leadership. Unclean
//! election is not supported: a replica that is missing acknowledged records never becomes leader.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex};
use ottla_controller::leadership::{ElectionOutcome, elect_elsewhere, elect_preferred};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::elect_leaders::{PartitionResult, ReplicaElectionResult};
use ottla_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use tokio::time::Instant;

use crate::call::Call;
use crate::context::Context;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// How long a transfer or an election that is already under way may take.
const TRANSFER_WAIT: Duration = Duration::from_secs(3);
/// The same while a partition has no leader, because many elections at once are slow.
const ELECTION_WAIT: Duration = Duration::from_secs(8);
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The election state of one requested partition. `id` is `None` if the partition does not exist.
struct PartitionElection {
    index: i32,
    id: Option<PartitionId>,
    outcome: ErrorCode,
}

/// Handles one ElectLeaders request.
pub async fn handle(call: &Call, request: ElectLeadersRequest) -> ElectLeadersResponse {
    if let Err(code) = call.check_cluster(Operation::Alter) {
        return error_response(call, request, code);
    }
    let election_type = request.election_type;
    if !matches!(election_type, PREFERRED | UNCLEAN) {
        // Version 0 cannot carry this error, but it has no election type field either.
        return ElectLeadersResponse {
            error_code: ErrorCode::INVALID_REQUEST,
            ..Default::default()
        };
    }

    let context = &call.context;
    let is_all = request.topic_partitions.is_none();
    let mut topics: Vec<(Text, Vec<PartitionElection>)> = match request.topic_partitions {
        None => every_partition(context),
        Some(topics) => {
            let asked = |name: &Text, index: i32| PartitionElection {
                index,
                id: context
                    .controller
                    .read(|controller| controller.find_partition(name, index).ok()),
                outcome: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            };
            let topics = topics.into_iter().map(|topic| {
                let partitions = topic
                    .partitions
                    .iter()
                    .map(|index| asked(&topic.topic, *index))
                    .collect();
                (topic.topic, partitions)
            });
            topics.collect()
        }
    };

    let all = topics.iter_mut().flat_map(|(_, partitions)| partitions);
    elect_until_settled(
        context,
        all.filter(|it| it.id.is_some()).collect(),
        election_type,
    )
    .await;

    let mut results = Vec::with_capacity(topics.len());
    for (topic, mut partitions) in topics {
        // For a request for all partitions, Kafka omits the partitions that need no election but
        // still lists their topics.
        partitions.retain(|asked| !is_all || asked.outcome != ErrorCode::ELECTION_NOT_NEEDED);
        let partition_result = partitions
            .into_iter()
            .map(|asked| to_partition_result(call, &asked))
            .collect();
        results.push(ReplicaElectionResult {
            topic,
            partition_result,
        });
    }
    ElectLeadersResponse {
        replica_election_results: results,
        ..Default::default()
    }
}

fn error_response(
    call: &Call,
    request: ElectLeadersRequest,
    code: ErrorCode,
) -> ElectLeadersResponse {
    let results = request.topic_partitions.into_iter().flatten().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| {
            to_partition_result(
                call,
                &PartitionElection {
                    index: *index,
                    id: None,
                    outcome: code,
                },
            )
        });
        ReplicaElectionResult {
            partition_result: partitions.collect(),
            topic: topic.topic,
        }
    });
    let error_code = if call.version() > 0 {
        code
    } else {
        ErrorCode::NONE
    };
    ElectLeadersResponse {
        error_code,
        replica_election_results: results.collect(),
        ..Default::default()
    }
}

fn every_partition(context: &Context) -> Vec<(Text, Vec<PartitionElection>)> {
    context.controller.read(|controller| {
        let topics = controller.topics().map(|topic| {
            let partition = |(index, _): (i32, _)| {
                let id = PartitionId {
                    topic: topic.id,
                    partition: PartitionIndex(index),
                };
                PartitionElection {
                    index,
                    id: Some(id),
                    outcome: ErrorCode::NONE,
                }
            };
            (
                topic.name.as_str().into(),
                (0..).zip(&topic.partitions).map(partition).collect(),
            )
        });
        topics.collect()
    })
}

/// Returns the election result if it is known without an election, or `NONE` if a leadership
/// transfer is needed.
fn known_outcome(context: &Context, id: PartitionId, election_type: i8) -> ErrorCode {
    let leader = context.leader(id).map(|(leader, _)| leader);
    if election_type == UNCLEAN {
        return match leader {
            Some(_) => ErrorCode::ELECTION_NOT_NEEDED,
            None => ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
        };
    }
    match (leader, preferred_broker(context, id)) {
        (Some(leader), Some(preferred)) if leader == preferred => ErrorCode::ELECTION_NOT_NEEDED,
        (Some(_), Some(preferred)) if context.is_alive(preferred) => ErrorCode::NONE,
        _ => ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
    }
}

/// Elects the leaders, and looks again at the partitions that were between two leaders, as when their
/// leadership is returning by itself.
async fn elect_until_settled(context: &Context, mut open: Vec<&mut PartitionElection>, kind: i8) {
    let (mut since, mut is_first) = (Instant::now(), true);
    loop {
        for asked in &mut open {
            if let Some(id) = asked.id {
                asked.outcome = known_outcome(context, id, kind);
            }
        }
        elect(context, open.iter_mut().map(|it| &mut **it)).await;

        let before = open.len();
        open.retain(|asked| {
            let preferred = asked.id.and_then(|id| preferred_broker(context, id));
            asked.outcome == ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE
                && preferred.is_some_and(|it| context.is_alive(it) && context.node.can_write(it))
        });
        if !is_first && open.len() < before {
            since = Instant::now();
        }
        let is_leaderless =
            |it: &&mut PartitionElection| it.id.is_some_and(|id| context.leader(id).is_none());
        let limit = match open.iter().any(is_leaderless) {
            true => ELECTION_WAIT,
            false => TRANSFER_WAIT,
        };
        if open.is_empty() || (!is_first && since.elapsed() >= context.node.timing().extend(limit))
        {
            return;
        }
        is_first = false;
        tokio::time::sleep(TRANSFER_POLL_INTERVAL).await;
    }
}

fn preferred_broker(context: &Context, id: PartitionId) -> Option<BrokerId> {
    (context.controller).read(|controller| Some(controller.replicas(id)?.first()?.broker))
}

/// Asks all current leaders concurrently to transfer leadership to the preferred replicas.
async fn elect(context: &Context, all: impl Iterator<Item = &mut PartitionElection>) {
    let mut by_leader: BTreeMap<BrokerId, Vec<(&mut PartitionElection, PartitionId)>> =
        BTreeMap::new();
    for asked in all.filter(|asked| asked.outcome == ErrorCode::NONE) {
        let leader = asked.id.and_then(|id| Some((context.leader(id)?.0, id)));
        match leader {
            Some((leader, id)) => by_leader.entry(leader).or_default().push((asked, id)),
            None => asked.outcome = ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
        }
    }

    let electing = by_leader.into_iter().map(|(leader, mut asked)| async move {
        let ids: Vec<PartitionId> = asked.iter().map(|(_, id)| *id).collect();
        let outcomes = request_leadership_transfer(context, leader, &ids).await;
        for ((asked, _), elected) in asked.iter_mut().zip(outcomes) {
            asked.outcome = match elected {
                ElectionOutcome::Done => ErrorCode::NONE,
                ElectionOutcome::NotNeeded => ErrorCode::ELECTION_NOT_NEEDED,
                ElectionOutcome::NotLeader | ElectionOutcome::Unavailable => {
                    ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE
                }
            };
        }
    });
    join_all(electing).await;
}

async fn request_leadership_transfer(
    context: &Context,
    leader: BrokerId,
    ids: &[PartitionId],
) -> Vec<ElectionOutcome> {
    if leader == context.broker {
        return elect_preferred(&context.node, &context.controller, &context.replicas, ids).await;
    }
    elect_elsewhere(&context.node, leader, ids).await
}

fn to_partition_result(call: &Call, asked: &PartitionElection) -> PartitionResult {
    let error_code = asked.outcome;
    if error_code.is_error() {
        call.context
            .metrics
            .error(call.header.api.key(), error_code.0);
    }
    let error_message = error_code.is_error().then(|| error_code.meaning().into());
    PartitionResult {
        partition_id: asked.index,
        error_code,
        error_message,
    }
}

//! OffsetFetch: returns committed offsets. Offsets committed for a deleted topic do not apply to a
//! new topic with the same name.

use std::collections::{BTreeSet, HashSet};

use ottla_base::flaws::Flaw;
use ottla_base::ids::{PartitionIndex, TopicId};
use ottla_coordinator::MetadataStatus;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use ottla_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::groups::GroupResponse;
use ottla_state::groups::offsets::OffsetReader;
use ottla_state::groups::record::CommittedOffset;
use tokio::sync::oneshot;

use super::group;
use crate::call::Call;

/// The first version that supports several groups per request (KIP-709).
const GROUPS_FROM: i16 = 8;
/// The first version that identifies topics by id (KIP-848).
const IDS_FROM: i16 = 10;
/// The sentinel values for "no committed offset" and "no leader epoch".
const NONE: i64 = -1;
const NO_EPOCH: i32 = -1;
/// librdkafka's sentinel for "use the committed offset". It makes librdkafka retry the request
/// instead of applying `auto.offset.reset`.
const AS_COMMITTED: i64 = -1000;
/// The error code returned while this broker cannot tell whether an offset's topic was deleted or
/// was just created. All clients retry on this code.
const NOT_CAUGHT_UP: ErrorCode = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;

/// The requested partitions by topic, or `None` for all partitions.
type RequestedPartitions = Option<Vec<(Text, Vec<i32>)>>;

/// Handles one OffsetFetch request.
pub async fn handle(call: &Call, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let stable =
        request.require_stable && !call.context.node.flaws().has(Flaw::UnstableOffsetsFetched);
    if call.version() >= GROUPS_FROM {
        let mut groups = Vec::with_capacity(request.groups.len());
        let mut seen = HashSet::new();
        // Return each group only once even if it is listed repeatedly, because a result can be
        // large.
        for group in request
            .groups
            .into_iter()
            .filter(|group| seen.insert(group.group_id.clone()))
        {
            groups.push(of_group(call, group, stable).await);
        }
        return OffsetFetchResponse {
            groups,
            ..Default::default()
        };
    }

    let named = |topic: OffsetFetchRequestTopic| (topic.name.detached(), topic.partition_indexes);
    let wanted: RequestedPartitions = request
        .topics
        .map(|topics| topics.into_iter().map(named).collect());
    let group = OffsetFetchRequestGroup {
        group_id: request.group_id,
        ..Default::default()
    };
    if let Err(error_code) = call.check_group(Operation::Describe, &group.group_id) {
        let topics = failed(wanted.filter(|_| call.version() == 1), error_code);
        return OffsetFetchResponse {
            error_code,
            topics,
            ..Default::default()
        };
    }
    match fetch(call, &group, wanted.clone(), stable).await {
        Ok(topics) => OffsetFetchResponse {
            topics,
            ..Default::default()
        },
        // Also set the error on each partition, because version 1 has no top-level error code.
        Err(error_code) => OffsetFetchResponse {
            error_code,
            topics: failed(wanted, error_code),
            ..Default::default()
        },
    }
}

async fn of_group(
    call: &Call,
    mut group: OffsetFetchRequestGroup,
    stable: bool,
) -> OffsetFetchResponseGroup {
    if let Err(code) = call.check_group(Operation::Describe, &group.group_id) {
        return group_error_response(group.group_id, code, None);
    }
    let topics = group.topics.take();
    let is_known = |topic: &OffsetFetchRequestTopics| call.readable_name(topic.topic_id).is_some();
    if call.version() >= IDS_FROM
        && !group::knows_topics(call, || topics.iter().flatten().all(is_known)).await
    {
        return group_error_response(group.group_id, NOT_CAUGHT_UP, topics);
    }

    let again = topics.clone();
    let mut asked = TopicIdMapping::default();
    let wanted = topics.map(|topics| asked.names(call, topics));
    let found = fetch(call, &group, wanted, stable).await;
    let group_id = group.group_id;
    match found {
        Ok(found) => OffsetFetchResponseGroup {
            group_id,
            topics: asked.into_response_topics(call, found),
            ..Default::default()
        },
        Err(error_code) => group_error_response(group_id, error_code, again),
    }
}

/// Returns the response for a group-level error.
///
/// For retriable errors, the response also lists the requested partitions: librdkafka retries only
/// the listed partitions and does not consume the others until the next rebalance. Other clients
/// look only at the group's error code.
fn group_error_response(
    group_id: Text,
    error_code: ErrorCode,
    asked: Option<Vec<OffsetFetchRequestTopics>>,
) -> OffsetFetchResponseGroup {
    let of_partitions = match error_code {
        ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {
            ErrorCode::UNSTABLE_OFFSET_COMMIT
        }
        ErrorCode::STALE_MEMBER_EPOCH => error_code,
        _ => {
            return OffsetFetchResponseGroup {
                group_id,
                error_code,
                ..Default::default()
            };
        }
    };
    let topics = asked
        .into_iter()
        .flatten()
        .map(|topic| OffsetFetchResponseTopics {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: topic
                .partition_indexes
                .into_iter()
                .map(|partition| OffsetFetchResponsePartitions {
                    committed_offset: AS_COMMITTED,
                    error_code: of_partitions,
                    ..batched(partition_response(PartitionIndex(partition), None))
                })
                .collect(),
        });
    OffsetFetchResponseGroup {
        group_id,
        error_code,
        topics: topics.collect(),
    }
}

/// Translates between the topic ids in a request and the topic names that the coordinator uses.
#[derive(Default)]
struct TopicIdMapping {
    names: group::TopicNameCache,
    /// The topics that exist, in order.
    ids: Vec<TopicId>,
    /// The topics that do not exist.
    unknown: Vec<OffsetFetchRequestTopics>,
}

impl TopicIdMapping {
    /// Returns the requested partitions keyed by topic name.
    fn names(
        &mut self,
        call: &Call,
        topics: Vec<OffsetFetchRequestTopics>,
    ) -> Vec<(Text, Vec<i32>)> {
        let mut wanted = Vec::with_capacity(topics.len());
        for topic in topics {
            if call.version() < IDS_FROM {
                wanted.push((topic.name.detached(), topic.partition_indexes));
            } else if let Some(name) = self.names.of(call, topic.topic_id) {
                self.ids.push(topic.topic_id);
                wanted.push((name, topic.partition_indexes));
            } else {
                self.unknown.push(topic);
            }
        }
        wanted
    }

    /// Builds the response topics: first the topics in `found`, then the unknown ones. If the
    /// client requested all topics, their ids are looked up by name.
    fn into_response_topics(
        self,
        call: &Call,
        found: Vec<OffsetFetchResponseTopic>,
    ) -> Vec<OffsetFetchResponseTopics> {
        let mut ids = self.ids.into_iter();
        let found =
            found
                .into_iter()
                .filter_map(|OffsetFetchResponseTopic { name, partitions }| {
                    let topic_id = match call.version() >= IDS_FROM {
                        // Omit a topic that was deleted in the meantime, because it no longer has
                        // an id.
                        true => ids
                            .next()
                            .or_else(|| call.context.controller.readable_id(&name))?,
                        false => TopicId::ZERO,
                    };
                    let partitions = partitions.into_iter().map(batched).collect();
                    Some(OffsetFetchResponseTopics {
                        name,
                        topic_id,
                        partitions,
                    })
                });
        let unknown = self.unknown.iter().map(|topic| {
            let partitions =
                topic
                    .partition_indexes
                    .iter()
                    .map(|partition| OffsetFetchResponsePartitions {
                        error_code: ErrorCode::UNKNOWN_TOPIC_ID,
                        ..batched(partition_response(PartitionIndex(*partition), None))
                    });
            OffsetFetchResponseTopics {
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        found.chain(unknown).collect()
    }
}

/// Fetches the offsets of `wanted` from the group coordinator, in request order. The topic list in
/// `group` is ignored. If `stable` is set, an offset with a pending transactional commit returns an
/// error that the client retries (KIP-447).
async fn fetch(
    call: &Call,
    group: &OffsetFetchRequestGroup,
    wanted: RequestedPartitions,
    stable: bool,
) -> Result<Vec<OffsetFetchResponseTopic>, ErrorCode> {
    let id = group.group_id.detached();
    let reader = OffsetReader {
        member_id: group.member_id.as_ref().map(Text::detached),
        epoch: group.member_epoch,
    };
    let shape: Option<Vec<(Text, usize)>> = wanted.as_ref().map(|wanted| {
        wanted
            .iter()
            .map(|(name, indexes)| (name.clone(), indexes.len()))
            .collect()
    });
    let (tell, unstable) = oneshot::channel();
    let asked = group::call_coordinator(call, &group.group_id, false, move |turn, ticket| {
        let found = turn
            .shard
            .fetch(&id, &reader, wanted.as_deref(), turn.committed);
        if stable {
            drop(tell.send(turn.shard.unstable(&id, wanted.as_deref(), turn.committed)));
        }
        turn.out.respond(ticket, GroupResponse::Fetched(found));
    });
    let mut found = match asked.await.map_err(map_coordinator_error)? {
        GroupResponse::Fetched(found) => found?,
        other => panic!("unexpected coordinator response to OffsetFetch: {other:?}"),
    };

    // A consumer of a re-created topic would skip to the old topic's offset. Without a controller
    // quorum that cannot be ruled out, but consumers must still be able to start.
    if call.version() < IDS_FROM
        && found.iter().any(|(_, _, committed)| committed.is_some())
        && group::check_metadata(call, &group.group_id).await? == MetadataStatus::Behind
    {
        return Err(NOT_CAUGHT_UP);
    }
    let is_of_another = |(topic, _, committed): &FetchedOffset| {
        let of = committed.as_ref().and_then(|committed| committed.topic);
        of.is_some() && of != call.context.controller.readable_id(topic)
    };
    if !group::knows_topics(call, || !found.iter().any(is_of_another)).await {
        return Err(NOT_CAUGHT_UP);
    }
    found
        .iter_mut()
        .filter(|found| is_of_another(found))
        .for_each(|(_, _, committed)| *committed = None);

    let unstable = unstable.await.unwrap_or_default();
    let Some(shape) = shape else {
        return Ok(all(found, &unstable)
            .into_iter()
            .filter(|topic| call.sees_topic(&topic.name))
            .collect());
    };
    let mut found = found
        .into_iter()
        .map(|found| stable_partition_response(found, &unstable));
    let topic = |(name, count): (Text, usize)| {
        let refusal = call.check_topic(Operation::Describe, &name).err();
        let partitions = found.by_ref().take(count).map(|found| match refusal {
            Some(error_code) => OffsetFetchResponsePartition {
                error_code,
                ..partition_response(PartitionIndex(found.partition_index), None)
            },
            None => found,
        });
        OffsetFetchResponseTopic {
            name,
            partitions: partitions.collect(),
        }
    };
    Ok(shape.into_iter().map(topic).collect())
}

/// Replaces `COORDINATOR_NOT_AVAILABLE` with `NOT_COORDINATOR`. Java consumers up to 3.8 fail on
/// the former, but rediscover the coordinator and retry on the latter.
fn map_coordinator_error(error_code: ErrorCode) -> ErrorCode {
    if error_code == ErrorCode::COORDINATOR_NOT_AVAILABLE {
        ErrorCode::NOT_COORDINATOR
    } else {
        error_code
    }
}

type UnstablePartitions = BTreeSet<(Text, PartitionIndex)>;
type FetchedOffset = (Text, PartitionIndex, Option<CommittedOffset>);

/// Groups all offsets by topic, preserving their order. Omits the offsets of deleted topics.
fn all(found: Vec<FetchedOffset>, unstable: &UnstablePartitions) -> Vec<OffsetFetchResponseTopic> {
    let mut topics: Vec<OffsetFetchResponseTopic> = Vec::new();
    for (name, partition, committed) in found
        .into_iter()
        .filter(|(_, _, committed)| committed.is_some())
    {
        let partition = stable_partition_response((name.clone(), partition, committed), unstable);
        match topics.last_mut().filter(|last| last.name == name) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(OffsetFetchResponseTopic {
                name,
                partitions: vec![partition],
            }),
        }
    }
    topics
}

fn stable_partition_response(
    (topic, partition, committed): FetchedOffset,
    unstable: &UnstablePartitions,
) -> OffsetFetchResponsePartition {
    if unstable.contains(&(topic, partition)) {
        return OffsetFetchResponsePartition {
            error_code: ErrorCode::UNSTABLE_OFFSET_COMMIT,
            ..partition_response(partition, None)
        };
    }
    partition_response(partition, committed)
}

fn partition_response(
    partition: PartitionIndex,
    committed: Option<CommittedOffset>,
) -> OffsetFetchResponsePartition {
    let (offset, epoch, metadata) = match committed {
        Some(committed) => (
            committed.offset.0,
            committed.leader_epoch,
            committed.metadata,
        ),
        None => (NONE, NO_EPOCH, Text::default()),
    };
    OffsetFetchResponsePartition {
        partition_index: partition.0,
        committed_offset: offset,
        committed_leader_epoch: epoch,
        metadata: Some(metadata),
        error_code: ErrorCode::NONE,
    }
}

fn batched(partition: OffsetFetchResponsePartition) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
    }
}

fn failed(wanted: RequestedPartitions, error_code: ErrorCode) -> Vec<OffsetFetchResponseTopic> {
    let topics = wanted.into_iter().flatten().map(|(name, partitions)| {
        let partitions = partitions
            .into_iter()
            .map(|partition| OffsetFetchResponsePartition {
                error_code,
                ..partition_response(PartitionIndex(partition), None)
            });
        OffsetFetchResponseTopic {
            name,
            partitions: partitions.collect(),
        }
    });
    topics.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retriable_group_error_lists_the_requested_partitions() {
        let topic = || OffsetFetchRequestTopics {
            name: "orders".into(),
            topic_id: TopicId::ZERO,
            partition_indexes: vec![0, 3],
        };
        let told = |error_code| {
            let answer = group_error_response("readers".into(), error_code, Some(vec![topic()]));
            assert_eq!(
                (&*answer.group_id, answer.error_code),
                ("readers", error_code)
            );
            let partitions = answer.topics.into_iter().flat_map(|topic| topic.partitions);
            partitions
                .map(|partition| {
                    (
                        partition.partition_index,
                        partition.committed_offset,
                        partition.error_code,
                    )
                })
                .collect::<Vec<_>>()
        };
        let again = |error_code| vec![(0, AS_COMMITTED, error_code), (3, AS_COMMITTED, error_code)];
        assert_eq!(
            told(ErrorCode::NOT_COORDINATOR),
            again(ErrorCode::UNSTABLE_OFFSET_COMMIT)
        );
        assert_eq!(
            told(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            again(ErrorCode::UNSTABLE_OFFSET_COMMIT)
        );
        assert_eq!(
            told(ErrorCode::STALE_MEMBER_EPOCH),
            again(ErrorCode::STALE_MEMBER_EPOCH)
        );
        assert_eq!(told(ErrorCode::GROUP_AUTHORIZATION_FAILED), []);
    }
}

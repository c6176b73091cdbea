//! DescribeProducers: returns the producer state and open transactions of the partitions that this
//! broker has a replica of.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_base::ids::ProducerId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicRequest, TopicResponse,
};
use ottla_protocol::value::Text;
use ottla_replica::Replica;
use ottla_state::access::Operation;
use ottla_state::metadata::names::check_stored_name;

use crate::call::Call;
use crate::error;

/// Handles one DescribeProducers request.
pub async fn handle(call: &Call, request: DescribeProducersRequest) -> DescribeProducersResponse {
    let mut seen = BTreeSet::new();
    let topics = request.topics.into_iter().map(
        |TopicRequest {
             name,
             mut partition_indexes,
         }| {
            // Describe each partition only once even if it is listed repeatedly, because a
            // description can be large.
            partition_indexes.retain(|index| seen.insert((name.clone(), *index)));
            let allowed = call.check_topic(Operation::Read, &name);
            let partitions = partition_indexes.into_iter().map(|partition_index| {
                match allowed.and_then(|()| any_replica(call, &name, partition_index)) {
                    Ok(replica) => PartitionResponse {
                        partition_index,
                        active_producers: producers(&replica),
                        ..Default::default()
                    },
                    // Nobody writes to a view.
                    Err(_)
                        if allowed.is_ok()
                            && call
                                .context
                                .controller
                                .read(|it| it.why_not_a_topic(&name))
                                .is_some() =>
                    {
                        PartitionResponse {
                            partition_index,
                            ..Default::default()
                        }
                    }
                    Err(error_code) => PartitionResponse {
                        partition_index,
                        ..failed(&name, error_code)
                    },
                }
            });
            TopicResponse {
                partitions: partitions.collect(),
                name,
            }
        },
    );
    DescribeProducersResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn failed(topic: &str, code: ErrorCode) -> PartitionResponse {
    let (error_code, message) = match code {
        _ if check_stored_name(topic).is_err() => (
            ErrorCode::INVALID_TOPIC_EXCEPTION,
            Some("No topic can have this name."),
        ),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => (code, Some("There is no such partition.")),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => (code, Some("Topic authorization failed.")),
        _ => (code, None),
    };
    PartitionResponse {
        error_code,
        error_message: message.map(Text::from_static),
        ..Default::default()
    }
}

/// Returns the replica of a partition if this broker is its leader.
pub(super) fn leader_replica(
    call: &Call,
    topic: &str,
    index: i32,
) -> Result<Arc<Replica>, ErrorCode> {
    find_replica(call, topic, index, |replica| replica.term().is_some())
}

fn any_replica(call: &Call, topic: &str, index: i32) -> Result<Arc<Replica>, ErrorCode> {
    find_replica(call, topic, index, |_| true)
}

fn find_replica(
    call: &Call,
    topic: &str,
    index: i32,
    is_usable: fn(&Arc<Replica>) -> bool,
) -> Result<Arc<Replica>, ErrorCode> {
    let id = call
        .context
        .controller
        .partition(topic, index)
        .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let replica = call.context.replicas.get(id).filter(is_usable);
    replica.ok_or_else(|| error::missing_partition(&call.context, id))
}

fn producers(replica: &Replica) -> Vec<ProducerState> {
    let new = |id: ProducerId, epoch: i16| ProducerState {
        producer_id: id.0,
        producer_epoch: epoch.into(),
        coordinator_epoch: -1,
        ..Default::default()
    };
    let machine = replica.machine().lock();
    let sequences = machine.producers().last_sequences();
    let mut all: BTreeMap<_, _> = sequences
        .map(|(id, epoch, last_sequence)| {
            (
                id,
                ProducerState {
                    last_sequence,
                    ..new(id, epoch.0)
                },
            )
        })
        .collect();
    for (id, producer) in machine.transactions().producers() {
        // A transaction marker may have bumped the producer epoch, and the new epoch has no
        // sequence numbers yet.
        let known = all
            .remove(&id)
            .filter(|known| known.producer_epoch >= producer.epoch.0.into());
        let state = ProducerState {
            last_timestamp: producer.last_timestamp.0,
            coordinator_epoch: producer
                .last_marker
                .map_or(-1, |(_, marker)| marker.coordinator_epoch),
            current_txn_start_offset: producer.open.map_or(-1, |first| first.0),
            ..known.unwrap_or_else(|| new(id, producer.epoch.0))
        };
        all.insert(id, state);
    }
    all.into_values().collect()
}

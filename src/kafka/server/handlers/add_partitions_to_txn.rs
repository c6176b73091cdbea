//! AddPartitionsToTxn: adds partitions to a transaction. Either all partitions are added or none.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{PartitionId, ProducerIdentity};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::metadata::CoordinatorKind;
use ottla_state::metadata::names::is_internal;
use ottla_state::transactions::{AddPartitions, Partitions};

use crate::call::Call;
use crate::error;

/// The first version that supports `PRODUCER_FENCED`.
const FENCED_FROM: i16 = 2;
/// The first version that batches several transactions. In Kafka, only brokers send these versions.
const BATCHED_FROM: i16 = 4;

/// Handles one AddPartitionsToTxn request.
pub async fn handle(call: &Call, request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    if call.version() < BATCHED_FROM {
        let only = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        };
        response.results_by_topic_v3_and_below = add(call, &only).await;
    } else if let Err(error_code) = call.check_cluster(Operation::ClusterAction) {
        return AddPartitionsToTxnResponse {
            error_code,
            ..response
        };
    }
    for transaction in request.transactions {
        let topic_results = add(call, &transaction).await;
        response
            .results_by_transaction
            .push(AddPartitionsToTxnResult {
                transactional_id: transaction.transactional_id,
                topic_results,
            });
    }
    response
}

async fn add(
    call: &Call,
    asked: &AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let mut named: BTreeMap<&Text, BTreeSet<i32>> = BTreeMap::new();
    for topic in &asked.topics {
        named
            .entry(&topic.name)
            .or_default()
            .extend(&topic.partitions);
    }
    let allowed = authorize(call, &asked.transactional_id, named.keys().copied());

    let look_up = || {
        let topics = named
            .iter()
            .zip(&allowed)
            .flat_map(|((name, indexes), allowed)| {
                indexes.iter().map(move |index| {
                    Ok((
                        allowed.and_then(|()| resolve_partition(call, name, *index))?,
                        *name,
                    ))
                })
            });
        topics.collect::<Vec<Result<_, ErrorCode>>>()
    };
    let mut found = look_up();
    // This broker may not know a newly created topic yet, so catch up with the controller and
    // retry.
    if found.iter().any(Result::is_err) && call.context.controller.catch_up().await {
        found = look_up();
    }

    // The last element of `allowed` is the transactional id check, which also rejects a request
    // without partitions.
    let lacking = if found.iter().all(Result::is_ok) && allowed.iter().all(Result::is_ok) {
        let mut partitions = Partitions::default();
        found
            .iter()
            .flatten()
            .for_each(|(id, name)| partitions.insert(*id, name));
        let producer = ProducerIdentity::new(asked.producer_id, asked.producer_epoch);
        let join = AddPartitions {
            producer,
            partitions,
            adds: !asked.verify_only,
            connection: Some(call.connection),
        };
        call.context
            .transactions
            .join_here(&asked.transactional_id, join)
            .await
            .map(|(_, lacking)| BTreeSet::from_iter(lacking))
    } else {
        Err(ErrorCode::OPERATION_NOT_ATTEMPTED)
    };

    let mut codes = found.into_iter().map(|found| match (found, &lacking) {
        (Err(code), _) | (_, &Err(code)) => error::fenced(code, call.version() >= FENCED_FROM),
        (Ok((id, _)), Ok(lacking)) if lacking.contains(&id) => ErrorCode::TRANSACTION_ABORTABLE,
        (Ok(_), Ok(_)) => ErrorCode::NONE,
    });
    let result = |(partition_index, partition_error_code)| AddPartitionsToTxnPartitionResult {
        partition_index,
        partition_error_code,
    };
    let topics = named
        .iter()
        .map(|(&name, indexes)| AddPartitionsToTxnTopicResult {
            name: name.clone(),
            results_by_partition: indexes
                .iter()
                .copied()
                .zip(&mut codes)
                .map(result)
                .collect(),
        });
    topics.collect()
}

/// Returns the authorization result for writing to each topic, followed by the result for the
/// transactional id itself.
fn authorize<'a>(
    call: &Call,
    id: &str,
    topics: impl Iterator<Item = &'a Text>,
) -> Vec<Result<(), ErrorCode>> {
    // Batched requests (v4 and later) were already authorized with `ClusterAction`.
    let is_checked = call.version() >= BATCHED_FROM;
    let whole = if is_checked {
        Ok(())
    } else {
        call.check_transaction(Operation::Write, id)
    };
    let of_topic = |name: &Text| {
        if is_checked {
            Ok(())
        } else {
            call.check_topic(Operation::Write, name)
        }
    };
    topics
        .map(|name| whole.and_then(|()| of_topic(name)))
        .chain([whole])
        .collect()
}

fn resolve_partition(call: &Call, topic: &str, index: i32) -> Result<PartitionId, ErrorCode> {
    // `__consumer_offsets` is the only internal topic that accepts transaction markers, and only
    // brokers (v4 and later) may add it directly.
    if is_internal(topic)
        && (CoordinatorKind::of_topic(topic) != Some(CoordinatorKind::Group)
            || call.version() < BATCHED_FROM)
    {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    call.context
        .controller
        .partition(topic, index)
        .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

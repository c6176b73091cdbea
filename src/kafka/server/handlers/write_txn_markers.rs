//! WriteTxnMarkers: lets an operator abort a hanging transaction (KIP-664).
//!
//! Coordinators send their markers over the inter-broker port, so this handler serves only clients.
//! It rejects commit markers, which could expose aborted records. It also rejects an abort marker
//! for a transaction that the coordinator will still complete, because a later commit would then be
//! partial.

use ottla_base::ids::ProducerIdentity;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::marker::Marker;
use ottla_protocol::messages::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_state::access::Operation;
use ottla_state::transaction_state::Admission;

use super::describe_producers::leader_replica;
use crate::call::Call;
use crate::error;

/// Handles one WriteTxnMarkers request.
pub async fn handle(call: &Call, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let allowed = call.check_cluster(if call.may_cluster(Operation::ClusterAction) {
        Operation::ClusterAction
    } else {
        Operation::Alter
    });
    let mut markers = Vec::with_capacity(request.markers.len());
    for asked in request.markers {
        let marker = Marker {
            producer: ProducerIdentity::new(asked.producer_id, asked.producer_epoch),
            commits: asked.transaction_result,
            number: None,
            coordinator_epoch: asked.coordinator_epoch,
        };
        let mut topics = Vec::with_capacity(asked.topics.len());
        for topic in asked.topics {
            let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
            for partition_index in topic.partition_indexes {
                let error_code = match allowed {
                    Ok(()) => abort(call, &topic.name, partition_index, marker)
                        .await
                        .err()
                        .unwrap_or(ErrorCode::NONE),
                    Err(code) => code,
                };
                partitions.push(WritableTxnMarkerPartitionResult {
                    partition_index,
                    error_code,
                });
            }
            topics.push(WritableTxnMarkerTopicResult {
                name: topic.name,
                partitions,
            });
        }
        markers.push(WritableTxnMarkerResult {
            producer_id: asked.producer_id,
            topics,
        });
    }
    WriteTxnMarkersResponse { markers }
}

async fn abort(call: &Call, topic: &str, index: i32, marker: Marker) -> Result<(), ErrorCode> {
    let replica = leader_replica(call, topic, index)?;
    if marker.commits {
        return Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    let Some(known) = replica.transactional_producer(marker.producer.id) else {
        return Ok(());
    };
    // A higher epoch would fence a producer that its coordinator has not fenced.
    if marker.producer.epoch != known.epoch {
        return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
    }
    if known
        .last_marker
        .is_some_and(|(_, last)| marker.coordinator_epoch < last.coordinator_epoch)
    {
        return Err(ErrorCode::TRANSACTION_COORDINATOR_FENCED);
    }

    let Some(first) = known.open else {
        return Ok(());
    };
    let transactions = &call.context.transactions;
    if transactions
        .will_end(marker.producer.id, replica.id())
        .await
        .ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?
    {
        return Err(ErrorCode::INVALID_TXN_STATE);
    }
    let appended = transactions
        .append_marker(&replica, Admission::ForcedAbort(marker, known.last_offset))
        .await;
    appended.map_err(|failure| error::submit(&failure))?;
    call.audit_change(format_args!(
        "aborted: the transaction of producer {} in {topic}-{index}",
        marker.producer.id
    ));
    tracing::warn!(topic, partition = index, producer = %marker.producer.id, %first, peer = %call.peer, "a client has aborted a hanging transaction");
    Ok(())
}

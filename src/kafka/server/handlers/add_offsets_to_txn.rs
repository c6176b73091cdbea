//! AddOffsetsToTxn: adds the partition that stores a group's offsets to a transaction.

use ottla_base::ids::ProducerIdentity;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::add_offsets_to_txn::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};
use ottla_state::access::Operation;
use ottla_state::metadata::CoordinatorKind;
use ottla_state::transactions::{AddPartitions, Partitions};

use super::coordinator_topics;
use crate::call::Call;
use crate::error;

/// The first version that supports `PRODUCER_FENCED`.
const FENCED_FROM: i16 = 2;

/// Handles one AddOffsetsToTxn request.
pub async fn handle(call: &Call, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let code = add(call, &request).await.err().unwrap_or(ErrorCode::NONE);
    AddOffsetsToTxnResponse {
        error_code: error::fenced(code, call.version() >= FENCED_FROM),
        ..Default::default()
    }
}

async fn add(call: &Call, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    call.check_transaction(Operation::Write, &request.transactional_id)?;
    call.check_group(Operation::Read, &request.group_id)?;
    // The offsets topic may not exist yet, because a producer looks up the group coordinator only
    // after this request.
    coordinator_topics::create(call, CoordinatorKind::Group).await?;
    let partitions =
        partition_of_group(call, &request.group_id).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    let producer = ProducerIdentity::new(request.producer_id, request.producer_epoch);
    let join = AddPartitions {
        producer,
        partitions,
        adds: true,
        connection: Some(call.connection),
    };
    call.context
        .transactions
        .join_here(&request.transactional_id, join)
        .await
        .map(drop)
}

/// Returns the `__consumer_offsets` partition of `group`, as a partition set that can be added to a
/// transaction.
pub(super) fn partition_of_group(call: &Call, group: &str) -> Option<Partitions> {
    let id = call
        .context
        .controller
        .read(|controller| controller.coordinator_for(CoordinatorKind::Group, group))?;
    let mut partitions = Partitions::default();
    partitions.insert(id, CoordinatorKind::Group.topic());
    Some(partitions)
}

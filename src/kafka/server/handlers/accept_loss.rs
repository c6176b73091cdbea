//! OttlaAcceptLoss: lets partitions continue without the data directories that they wait for.

use ottla_base::ids::{BrokerId, PartitionId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::WaitingPartition;
use ottla_protocol::messages::{OttlaAcceptLossRequest, OttlaAcceptLossResponse};
use ottla_state::access::{Operation, ResourceType};
use ottla_state::metadata::ClusterMetadata;

use super::alter::{self, ApiError, change_failed, denied};
use crate::call::Call;

/// Handles one OttlaAcceptLoss request.
pub async fn handle(call: &Call, request: OttlaAcceptLossRequest) -> OttlaAcceptLossResponse {
    let (partitions, outcome) = match accept_loss(call, &request).await {
        Ok(partitions) => (partitions, Ok(())),
        Err(error) => (Vec::new(), Err(error)),
    };
    let (error_code, error_message) = alter::into_result(call, outcome);
    OttlaAcceptLossResponse {
        error_code,
        error_message,
        partitions,
        ..Default::default()
    }
}

async fn accept_loss(
    call: &Call,
    request: &OttlaAcceptLossRequest,
) -> Result<Vec<WaitingPartition>, ApiError> {
    call.check_cluster(Operation::AlterConfigs)
        .map_err(denied)?;
    call.check_cluster(Operation::Alter).map_err(denied)?;
    let decide = |metadata: &ClusterMetadata| {
        let mut listed = request.broker_ids.iter().flatten();
        if let Some(id) = listed.find(|it| metadata.broker(BrokerId(**it)).is_none()) {
            let why = format!("Broker ID {id} is not currently registered");
            return Err((ErrorCode::BROKER_ID_NOT_REGISTERED, why));
        }

        let is_listed = |broker: BrokerId| {
            (request.broker_ids.as_ref()).is_none_or(|it| it.contains(&broker.0))
        };
        let waiting = metadata.waiting_for(is_listed);
        let mut records = Vec::new();
        if !request.validate_only {
            records.extend(metadata.decide_directories_lost(&waiting));
            records.extend(metadata.decide_accept_loss(&waiting));
        }
        let described: Vec<_> = waiting
            .into_iter()
            .map(|id| describe(metadata, id))
            .collect();
        Ok((records, described))
    };
    let mut partitions = (call.context.controller.change(decide).await).map_err(change_failed)?;

    if !request.validate_only && !partitions.is_empty() {
        call.audit_change(format_args!(
            "loss accepted: {} partitions",
            partitions.len()
        ));
        tracing::error!(
            partitions = partitions.len(),
            "an operator gave up data directories: their partitions continue from their longest logs"
        );
    }
    for partition in &mut partitions {
        (partition.topic).take_if(|name| !call.may(Operation::Describe, ResourceType::Topic, name));
    }
    Ok(partitions)
}

fn describe(metadata: &ClusterMetadata, id: PartitionId) -> WaitingPartition {
    let mut described = WaitingPartition {
        topic: (metadata.topic_by_id(id.topic)).map(|it| it.name.as_str().into()),
        partition_index: id.partition.0,
        ..Default::default()
    };
    for replica in metadata.group_replicas(id) {
        let broker = replica.broker;
        let registered = metadata.broker(broker).map(|it| it.directory);
        match metadata.missing_replica(id, broker) {
            Some(it) if Some(it.directory) == registered => described.reverted.push(broker.0),
            Some(_) => described.replaced.push(broker.0),
            None if metadata.iter_holders(id).any(|it| it == broker)
                && !metadata.is_lost(broker) =>
            {
                described.intact.push(broker.0);
            }
            None => {}
        }
    }
    described
}

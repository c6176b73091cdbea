//! Handles transaction RPCs from other brokers. A request is forwarded at most once.

use ottla_base::ids::{PartitionId, ProducerId};
use ottla_net::BoxFuture;
use ottla_protocol::marker::Marker;
use ottla_protocol::value::Text;
use ottla_rpc::transaction_calls::{JoinTransactionResult, TransactionHandler};
use ottla_state::transactions::AddPartitions;

use crate::transactions::Transactions;

impl TransactionHandler for Transactions {
    fn join(
        &self,
        id: Text,
        join: AddPartitions,
        relays: bool,
    ) -> BoxFuture<'_, JoinTransactionResult> {
        Box::pin(async move {
            if relays {
                self.join_by(&id, join, false).await
            } else {
                self.join_here(&id, join).await
            }
        })
    }

    fn write_markers(
        &self,
        marker: Marker,
        partitions: Vec<PartitionId>,
        relays: bool,
    ) -> BoxFuture<'_, Vec<PartitionId>> {
        Box::pin(async move {
            if relays {
                self.send_by(marker, partitions, false).await
            } else {
                self.write_here(marker, &partitions).await
            }
        })
    }

    fn holds(
        &self,
        coordinator: PartitionId,
        producer: ProducerId,
        partition: PartitionId,
    ) -> BoxFuture<'_, Option<bool>> {
        Box::pin(self.holds_here(coordinator, producer, partition))
    }
}

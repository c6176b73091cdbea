//! A client that keeps reassigning a partition's replicas and finishes with one on each broker.

use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_partition_reassignments::{
    ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsTopics;
use ottla_protocol::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
};

use super::clients::{ClientContext, pause};
use super::schedule::BROKERS;
use crate::client::Lost;
use crate::draw;

/// Reassignments alternate between all brokers and all but one, so that two replicas always have
/// the complete log.
const REPLICAS_MIN: usize = BROKERS - 1;
/// Outlasts the timeout of a request that the last fault has held back.
const LATE_REQUEST_WAIT: Duration = Duration::from_secs(2);

impl ClientContext {
    /// Reassigns replicas until the fault schedule is over.
    pub async fn moves(self, partition: i32, mut turn: u64) {
        let mut is_everywhere = true;
        loop {
            let is_over = self.cluster.is_over();
            let mut replicas: Vec<i32> = (1..).take(BROKERS).collect();
            replicas.rotate_left(usize::try_from(draw(&mut turn, BROKERS as u64)).expect("small"));
            if is_everywhere && !is_over {
                replicas.truncate(REPLICAS_MIN);
            }
            let wanted = replicas.len();
            self.reassign(partition, Some(replicas), &mut turn).await;
            // Cancel some reassignments while they are in progress.
            let patience = (!is_over && draw(&mut turn, 4) == 0).then(|| draw(&mut turn, 300));
            if self.has_moved(partition, patience, &mut turn).await {
                is_everywhere = wanted == BROKERS;
                self.evidence.lock().moves += 1;
            } else {
                self.reassign(partition, None, &mut turn).await;
                self.evidence.lock().called_off += 1;
            }
            if is_over {
                // A request that got no response may still replace or cancel the last reassignment.
                tokio::time::sleep(LATE_REQUEST_WAIT).await;
                self.has_moved(partition, None, &mut turn).await;
                if self.replicas(partition, &mut turn).await == BROKERS {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(draw(&mut turn, 400))).await;
        }
    }

    /// Requests a reassignment to `replicas`, or a cancellation if it is `None`. Retries until a
    /// broker accepts the request or reports that there is nothing to cancel.
    pub(super) async fn reassign(
        &self,
        partition_index: i32,
        replicas: Option<Vec<i32>>,
        turn: &mut u64,
    ) {
        let partition = ReassignablePartition {
            partition_index,
            replicas,
        };
        let topic = ReassignableTopic {
            name: self.topic.into(),
            partitions: vec![partition],
        };
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: 1_000,
            allow_replication_factor_change: true,
            topics: vec![topic],
        };
        loop {
            let mut client = self.any_broker(turn).await;
            if let Ok(response) = client.call(1, &request).await
                && response.error_code == ErrorCode::NONE
                && [ErrorCode::NONE, ErrorCode::NO_REASSIGNMENT_IN_PROGRESS]
                    .contains(&response.responses[0].partitions[0].error_code)
            {
                return;
            }
            pause().await;
        }
    }

    /// Returns a partition's replica count according to a random broker's metadata.
    pub(super) async fn replicas(&self, partition: i32, turn: &mut u64) -> usize {
        loop {
            if let Ok(metadata) = self.metadata(&mut self.any_broker(turn).await).await
                && let Some(topic) = metadata.topics.first()
                && let Some(found) = topic
                    .partitions
                    .iter()
                    .find(|found| found.partition_index == partition)
            {
                return found.replica_nodes.len();
            }
            pause().await;
        }
    }

    /// Waits until a broker reports that no reassignment is in progress. Returns false if
    /// `patience_ms` elapses first.
    pub(super) async fn has_moved(
        &self,
        partition: i32,
        patience_ms: Option<u64>,
        turn: &mut u64,
    ) -> bool {
        let began = tokio::time::Instant::now();
        loop {
            if let Ok(false) = self.is_moving(partition, turn).await {
                return true;
            }
            if patience_ms.is_some_and(|ms| began.elapsed() >= Duration::from_millis(ms)) {
                return false;
            }
            pause().await;
        }
    }

    async fn is_moving(&self, partition: i32, turn: &mut u64) -> Result<bool, Lost> {
        let asked = ListPartitionReassignmentsTopics {
            name: self.topic.into(),
            partition_indexes: vec![partition],
        };
        let request = ListPartitionReassignmentsRequest {
            timeout_ms: 1_000,
            topics: Some(vec![asked]),
        };
        let response = self.any_broker(turn).await.call(0, &request).await?;
        match response.error_code {
            ErrorCode::NONE => Ok(!response.topics.is_empty()),
            _ => Err(Lost),
        }
    }
}

//! Opens, resets and describes a group on partitions whose leaders may be on other brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::join_all;
use ottla_base::ids::{BrokerId, Offset, PartitionId, RaftIndex};
use ottla_net::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_replica::Replica;
use ottla_rpc::queue_calls::{
    self, MemberActivity, PARTITIONS_PER_CALL, QueueAction, QueueHandler, QueueResult, QueueStatus,
};
use ottla_state::metadata::ClusterMetadata;
use tokio::time::{Duration, Instant, sleep, timeout_at};

use crate::error::QueueError;
use crate::queues::Queues;

/// The delay before partitions without a reachable leader are tried again.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The number of local partitions that one call works on at a time.
const CONCURRENCY: usize = 64;

impl Queues {
    /// Runs an action on each partition's leader, retrying until `deadline` while a partition has
    /// none. The offsets are the new start offsets of a reset.
    pub async fn on_leaders(
        &self,
        action: QueueAction,
        group: &Text,
        partitions: Vec<(PartitionId, Offset)>,
        deadline: Instant,
    ) -> BTreeMap<PartitionId, QueueResult> {
        let (mut results, mut left) = (BTreeMap::new(), partitions);
        loop {
            let mut by_leader: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
            for &(id, start) in &left {
                results.insert(id, Err(ErrorCode::LEADER_NOT_AVAILABLE));
                if let Some(leader) = self.environment.leader(id) {
                    by_leader.entry(leader).or_default().push((id, start));
                }
            }
            let mut calls = Vec::new();
            for (leader, partitions) in &by_leader {
                for chunk in partitions.chunks(PARTITIONS_PER_CALL) {
                    calls.push(self.on_leader(*leader, action, group, chunk, deadline));
                }
            }
            results.extend(join_all(calls).await.into_iter().flatten());

            left.retain(|(id, _)| {
                matches!(
                    results[id],
                    Err(ErrorCode::LEADER_NOT_AVAILABLE | ErrorCode::NOT_LEADER_OR_FOLLOWER)
                )
            });
            if left.is_empty() || Instant::now() + RETRY_BACKOFF >= deadline {
                return results;
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    async fn on_leader(
        &self,
        leader: BrokerId,
        action: QueueAction,
        group: &Text,
        partitions: &[(PartitionId, Offset)],
        deadline: Instant,
    ) -> Vec<(PartitionId, QueueResult)> {
        let call = async {
            let Some(link) = self.environment.node.peers().link(leader) else {
                return Some(self.run_here(action, group, partitions).await);
            };
            let version = self.environment.controller.read(ClusterMetadata::version);
            queue_calls::run(&link, action, group, partitions, version)
                .await
                .ok()
        };
        let results = timeout_at(deadline, call)
            .await
            .ok()
            .flatten()
            .unwrap_or_default();
        partitions.iter().map(|(id, _)| *id).zip(results).collect()
    }

    async fn run_here(
        &self,
        action: QueueAction,
        group: &Text,
        partitions: &[(PartitionId, Offset)],
    ) -> Vec<QueueResult> {
        let mut runs = Vec::with_capacity(partitions.len());
        for &(id, start) in partitions {
            runs.push(Box::pin(self.run_on(action, group, id, start)));
        }
        let results: Vec<_> = futures::stream::iter(runs)
            .buffered(CONCURRENCY)
            .collect()
            .await;
        results
            .into_iter()
            .map(|it| it.map_err(|error| error.code))
            .collect()
    }

    async fn run_on(
        &self,
        action: QueueAction,
        group: &Text,
        id: PartitionId,
        start: Offset,
    ) -> Result<QueueStatus, QueueError> {
        if action == QueueAction::Describe {
            return self.status(group, id).await;
        }
        let view = self.environment.view(group, id)?;
        // Every member that joins asks for this, so an open partition is left undisturbed.
        let is_open = |replica: Arc<Replica>| {
            let machine = replica.machine().lock();
            machine
                .queues()
                .get(group)
                .is_some_and(|it| it.epoch >= view.epoch)
        };
        if action == QueueAction::Open && self.environment.replicas.get(id).is_some_and(is_open) {
            return Ok(QueueStatus::default());
        }
        let partition = self.led(id)?;
        match action {
            QueueAction::Reset => partition.open(&view, start, true).wait().await?,
            _ => self.open(&partition, &view).await?,
        }
        Ok(QueueStatus::default())
    }
}

impl QueueHandler for Queues {
    fn run(
        &self,
        action: QueueAction,
        group: Text,
        partitions: Vec<(PartitionId, Offset)>,
        version: RaftIndex,
    ) -> BoxFuture<'_, Vec<QueueResult>> {
        Box::pin(async move {
            match self.environment.controller.wait_applied(version).await {
                true => self.run_here(action, &group, &partitions).await,
                false => vec![Err(ErrorCode::LEADER_NOT_AVAILABLE); partitions.len()],
            }
        })
    }

    fn append_dead_letters(
        &self,
        partition: PartitionId,
        batch: Bytes,
    ) -> BoxFuture<'_, Result<(), ErrorCode>> {
        Box::pin(self.environment.append_here(partition, batch))
    }

    fn reserve_member(&self, group: Text, member: Text, by: BrokerId) -> MemberActivity {
        self.add_reservation(&group, &member, by)
    }

    fn reserves_member(&self, group: Text, member: Text) -> bool {
        self.is_isolating(&group, &member)
    }
}

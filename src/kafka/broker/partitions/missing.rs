//! Replaces this broker's missing replicas, as far as that loses nothing or their topics allow the
//! loss (decision 44). The others wait for their directory or for an operator.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use ottla_base::ids::PartitionId;
use ottla_raft::transport::lending;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::names::is_internal;

use super::state::Partitions;

/// How often waiting replicas are checked, because their peers may have come online.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_CONCURRENT_CHECKS: usize = 16;

/// Checks the missing replicas until the future is dropped.
pub(crate) async fn run(partitions: Arc<Partitions>) {
    let (mut decided, mut logged) = (partitions.controller.decided(), 0);
    loop {
        let waiting = partitions.replace_missing_replicas().await;
        if waiting > 0 && waiting != logged {
            tracing::error!(
                partitions = waiting,
                "partitions wait for this broker's previous data directory, because other brokers may lack their records: \
                 start this broker with that directory, or run `ottla cluster accept-loss`"
            );
        }
        logged = waiting;
        if waiting > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        } else if decided.changed().await.is_err() {
            return;
        }
    }
}

impl Partitions {
    /// Replaces the missing replicas that need not wait, and returns the number of the others.
    pub(crate) async fn replace_missing_replicas(&self) -> usize {
        let me = self.node.me();
        if self.controller.read(|it| it.missing_count(me)) == 0 {
            return 0;
        }
        let (online, served) = (
            self.node.reported_alive(),
            self.served_reassignments().await,
        );
        let decide = |metadata: &ClusterMetadata| {
            let missing = || metadata.missing_on(me).map(|(id, _)| id);
            let is_safe = |id: &PartitionId| {
                // A lease outlives the loss of a majority, which only an operator can replace.
                (served.contains(id) && metadata.lacks_only_one_replica(*id))
                    || metadata.others_have_all(*id, |it| online.contains(&it))
            };
            let records = metadata.decide_rebuild(me, missing().filter(is_safe));
            if !records.is_empty() {
                return records;
            }
            let accepts_loss = |id: &PartitionId| {
                metadata.topic_by_id(id.topic).is_some_and(|topic| {
                    !is_internal(&topic.name)
                        && self
                            .controller
                            .topic_config(metadata, &topic.configs)
                            .accepts_loss
                })
            };
            metadata.decide_accept_loss(&missing().filter(accepts_loss).collect())
        };
        while !self.controller.read(decide).is_empty() {
            let change = |metadata: &ClusterMetadata| Ok::<_, Infallible>((decide(metadata), ()));
            if let Err(error) = self.controller.change(change).await {
                tracing::warn!(%error, "failed to replace missing replicas; will retry");
                break;
            }
        }
        self.controller.read(|it| it.missing_count(me))
    }

    /// Returns the partitions with a missing local replica that are being reassigned, and have a
    /// leader with a lease. It has every acknowledged record, whichever replicas vote.
    async fn served_reassignments(&self) -> BTreeSet<PartitionId> {
        let moving: Vec<PartitionId> = self.controller.read(|metadata| {
            let all = metadata.pending_reassignments().map(|(id, _)| id);
            all.filter(|id| metadata.is_missing(*id, self.node.me()))
                .collect()
        });
        let if_served = |id| async move {
            let link = self.node.peers().link(self.node.leader(id)?.0)?;
            let end = lending::end(&link, id, None).await.ok()?;
            end.serves.then_some(id)
        };
        futures::stream::iter(moving)
            .map(if_served)
            .buffer_unordered(MAX_CONCURRENT_CHECKS)
            .filter_map(std::future::ready)
            .collect()
            .await
    }
}

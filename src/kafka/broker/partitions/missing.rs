//! Replaces this broker's missing replicas, as far as that loses nothing or their topics allow the
//! loss (decision 44). The others wait for their directory or for an operator.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use ottla_base::ids::{BrokerId, PartitionId, ReplicaId};
use ottla_raft::transport::lending;
use ottla_rpc::directory_report::DirectoryReport;
use ottla_state::metadata::names::is_internal;
use ottla_state::metadata::{ClusterMetadata, ReplicaLogs};

use super::state::Partitions;
use crate::directory::exchange::is_registered;

/// How often waiting replicas are checked, because their peers may have come online.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_CONCURRENT_CHECKS: usize = 16;

/// Checks the missing replicas until the future is dropped.
pub(crate) async fn run(partitions: Arc<Partitions>) {
    let mut logged = 0;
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
        } else {
            partitions.directories.epoch_begun.notified().await;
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
        let (logs, reports, served) = (
            Box::pin(self.logs_of_sources()).await,
            Box::pin(self.reports_of_sources()).await,
            self.served_reassignments().await,
        );
        let decide = |metadata: &ClusterMetadata| {
            // A broker that is only reachable may be about to find that it was reverted.
            let is_online = |broker| {
                (reports.get(&broker)).is_some_and(|it| is_registered(metadata, broker, it))
            };
            let no_logs = ReplicaLogs::new();
            let missing = || metadata.missing_on(me).map(|(id, _)| id);
            let is_safe = |id: &PartitionId| {
                // A lease outlives the loss of a majority, which only an operator can replace.
                (served.contains(id) && metadata.lacks_only_one_replica(*id))
                    || metadata.others_have_all(*id, logs.get(id).unwrap_or(&no_logs), is_online)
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

    /// Asks the brokers from which a missing replica could be rebuilt about their directories.
    async fn reports_of_sources(&self) -> BTreeMap<BrokerId, DirectoryReport> {
        let alive = self.node.reported_alive();
        let sources: BTreeSet<BrokerId> = self.controller.read(|metadata| {
            let missing = metadata.missing_on(self.node.me()).map(|(id, _)| id);
            let ready =
                missing.filter(|id| metadata.others_may_have_all(*id, |it| alive.contains(&it)));
            let replicas = ready.flat_map(|id| metadata.group_replicas(id));
            replicas.map(|it| it.broker).collect()
        });
        let is_source = |it| sources.contains(&it) && alive.contains(&it);
        let local = (&*self.node, &*self.controller);
        self.directories.ask_peers(local, is_source).await
    }

    /// Asks the other replicas about their logs, for each partition with a missing local replica
    /// whose voters the metadata may not know.
    async fn logs_of_sources(&self) -> BTreeMap<PartitionId, ReplicaLogs> {
        let (me, alive) = (self.node.me(), self.node.reported_alive());
        let asked: Vec<(PartitionId, Vec<ReplicaId>)> = self.controller.read(|metadata| {
            let with_others = |id| {
                let mut others = metadata.group_replicas(id);
                others.retain(|it| !metadata.is_missing(id, it.broker));
                (id, others)
            };
            (metadata.missing_on(me).map(|(id, _)| id))
                .filter(|id| metadata.may_have_other_voters(*id))
                .filter(|id| metadata.others_may_have_all(*id, |it| alive.contains(&it)))
                .map(with_others)
                .collect()
        });
        let ask = |id, broker| async move {
            // Otherwise, a broker that fails in the meantime would cost a timeout per partition.
            let link =
                (self.node.peers().link(broker)).filter(|_| self.node.is_reported_alive(broker))?;
            let (last, voters) = lending::possible_voters(&link, id).await.ok()?;
            (!voters.is_empty()).then_some((broker, (last, voters)))
        };
        let ask_all = |(id, others): (PartitionId, Vec<ReplicaId>)| async move {
            let logs = join_all(others.iter().map(|it| ask(id, it.broker))).await;
            (id, logs.into_iter().flatten().collect())
        };
        futures::stream::iter(asked)
            .map(ask_all)
            .buffer_unordered(MAX_CONCURRENT_CHECKS)
            .collect()
            .await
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

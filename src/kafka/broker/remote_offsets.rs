//! Fetches partition offsets from other brokers, for consumer lag metrics and for `/caught-up`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures::future::join_all;
use ottla_base::ids::{BrokerId, Offset, PartitionId};
use ottla_controller::ControllerHandle;
use ottla_raft::Node;
use ottla_raft::transport::offsets;
use ottla_replica::ReplicaSet;

/// Registers the handler that reports the offsets of local replicas to other brokers.
pub(super) fn serve(node: &Node, replicas: &Arc<ReplicaSet>) {
    // The replicas own the node, so use a weak reference to avoid a cycle.
    let replicas = Arc::downgrade(replicas);
    node.groups().report_offsets(Box::new(move |id| {
        let marks = replicas.upgrade()?.get(id)?.watermarks();
        marks.applied.map(|_| marks.log_start..marks.high_watermark)
    }));
}

/// A cache of the offsets of remote partitions. Cached values are kept while no broker responds, so
/// that reported lag does not drop during a failover.
#[derive(Debug, Default)]
pub(super) struct RemoteOffsets(BTreeMap<PartitionId, Option<Range<Offset>>>);

impl RemoteOffsets {
    pub(super) fn get(&self, id: PartitionId) -> Option<Range<Offset>> {
        self.0.get(&id)?.clone()
    }

    /// Sets the tracked partitions to `needed`. Returns whether any of them was not tracked before.
    pub(super) fn track(&mut self, needed: &BTreeSet<PartitionId>) -> bool {
        self.0.retain(|id, _| needed.contains(id));
        let before = self.0.len();
        needed
            .iter()
            .for_each(|id| _ = self.0.entry(*id).or_default());
        self.0.len() > before
    }

    /// Fetches the offsets of each tracked partition from its leader, or from any reachable replica
    /// if it is leaderless. Sends one request per broker.
    pub(super) async fn refresh(&mut self, node: &Node, controller: &ControllerHandle) {
        let mut by_broker: BTreeMap<BrokerId, Vec<PartitionId>> = BTreeMap::new();
        for id in self.0.keys().copied() {
            let any = || {
                controller
                    .read(|it| it.holders(id))
                    .into_iter()
                    .find(|broker| node.is_alive(*broker))
            };
            if let Some(broker) = node.leader(id).map(|(leader, _)| leader).or_else(any) {
                by_broker.entry(broker).or_default().push(id);
            }
        }
        let calls = by_broker.iter().map(|(broker, ids)| async move {
            Some(offsets::ask(&*node.peers().link(*broker)?, ids).await)
        });
        for (id, offsets) in join_all(calls.collect::<Vec<_>>())
            .await
            .into_iter()
            .flatten()
            .flatten()
        {
            self.0.entry(id).and_modify(|known| *known = Some(offsets));
        }
    }
}

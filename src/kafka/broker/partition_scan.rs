//! Scans all partitions of the cluster in slices, so that the controller lock is held only briefly.

use ottla_base::ids::{PartitionId, ReplicaId};
use ottla_controller::ControllerHandle;
use ottla_state::metadata::ClusterMetadata;

/// The number of partitions that are read under one acquisition of the controller lock.
pub(super) const SLICE_PARTITIONS: usize = 1024;

/// The position of a scan. Partitions that are created or deleted during the scan may be missed.
#[derive(Default)]
pub(super) struct PartitionScan {
    last: Option<PartitionId>,
}

impl PartitionScan {
    /// Maps the next partitions with `read`, which runs under the controller lock. Returns `None`
    /// at the end.
    pub(super) async fn next_slice<T>(
        &mut self,
        controller: &ControllerHandle,
        read: impl Fn(&ClusterMetadata, PartitionId, &[ReplicaId]) -> T,
    ) -> Option<Vec<T>> {
        if self.last.is_some() {
            tokio::task::yield_now().await;
        }
        let slice: Vec<T> = controller.read(|controller| {
            let partitions = controller
                .partitions_after(self.last)
                .take(SLICE_PARTITIONS);
            let read = |(id, replicas)| {
                self.last = Some(id);
                read(controller, id, replicas)
            };
            partitions.map(read).collect()
        });
        (!slice.is_empty()).then_some(slice)
    }
}

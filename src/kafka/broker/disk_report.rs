//! Measures this broker's disk for the balancer.

use std::cmp::Reverse;
use std::sync::Arc;

use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane};
use ottla_replica::ReplicaSet;
use ottla_state::metadata::balance::DiskReport;

/// The maximum number of replicas in a report.
const LARGEST_MAX: usize = 256;

/// Returns the disk's use and, if `lists_replicas` is set, its largest replicas.
pub(crate) async fn measure(
    disk: &Arc<dyn Disk>,
    replicas: &ReplicaSet,
    lists_replicas: bool,
) -> Option<DiskReport> {
    let listed = if lists_replicas {
        replicas.open()
    } else {
        Vec::new()
    };
    let measured = Arc::clone(disk);
    let report = on_disk(disk, Lane::Read, move || {
        let space = measured.space().ok()?;
        let mut largest: Vec<_> = listed
            .iter()
            .map(|it| (it.id(), it.log().size_bytes()))
            .collect();
        largest.sort_by_key(|it| Reverse(it.1));
        largest.truncate(LARGEST_MAX);
        Some(DiskReport {
            total_bytes: space.total_bytes,
            used_bytes: space.total_bytes.saturating_sub(space.free_bytes),
            largest,
        })
    });
    report.await.ok()?
}

//! Returns the memory of hibernating partitions to the operating system.
//!
//! jemalloc releases freed pages only while the process allocates, and an idle broker rarely
//! allocates. jemalloc's background threads release pages at any time, but they delay the release
//! of the pages of large requests. The threads are therefore enabled only for a short time after
//! partitions start to hibernate.

use std::sync::Arc;
use std::time::Duration;

use ottla_metrics::Metrics;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The number of polls for which the background threads stay enabled. This outlasts the ten seconds
/// for which jemalloc retains a free page.
const ACTIVE_POLLS: u32 = 4;

/// Enables jemalloc's background threads whenever the number of hibernating partitions grows. Runs
/// until dropped.
pub(super) async fn release_idle_memory(metrics: Arc<Metrics>) {
    let (mut resting, mut left) = (0, 0u32);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let (before, were_on) = (
            std::mem::replace(&mut resting, metrics.partitions_resting.get()),
            left > 0,
        );
        left = if resting > before {
            ACTIVE_POLLS
        } else {
            left.saturating_sub(1)
        };
        if were_on != (left > 0)
            && let Err(error) = tikv_jemalloc_ctl::background_thread::write(left > 0)
        {
            return tracing::debug!(%error, "the allocator has no background threads");
        }
    }
}

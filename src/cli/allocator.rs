//! Gives the memory of partitions that rest back to the system.
//!
//! jemalloc returns freed pages while the process allocates, which an idle broker hardly does. Its background threads
//! do so at any time, but with them large requests' pages go back later. So they run only after partitions have
//! begun to rest.

use std::sync::Arc;
use std::time::Duration;

use crate::metrics::Metrics;

const LOOK_EVERY: Duration = Duration::from_secs(5);
/// For how many looks the threads go on: longer than the ten seconds for which jemalloc keeps a free page.
const LOOKS: u32 = 4;

/// Runs until it is dropped.
pub(super) async fn give_back(metrics: Arc<Metrics>) {
    let (mut resting, mut left) = (0, 0u32);
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let (before, were_on) = (std::mem::replace(&mut resting, metrics.partitions_resting.get()), left > 0);
        left = if resting > before { LOOKS } else { left.saturating_sub(1) };
        if were_on != (left > 0)
            && let Err(error) = tikv_jemalloc_ctl::background_thread::write(left > 0)
        {
            return tracing::debug!(%error, "the allocator has no background threads");
        }
    }
}

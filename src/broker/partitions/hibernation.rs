//! Hibernates the Raft cores of idle partitions (decision 19).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use ottla_base::ids::{LogId, PartitionId};
use ottla_replica::Replica;
use tokio::sync::watch;
use tokio::time::Instant;

use super::state::Partitions;
use crate::tasks::stopped;

/// The number of checks per idle timeout. A partition hibernates at most two check intervals late.
const CHECKS_PER_TIMEOUT: u32 = 24;
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// The maximum number of Raft cores shut down concurrently. It is small so that client requests can
/// run in between.
const MAX_CONCURRENT_SHUTDOWNS: usize = 4;

/// Hibernates partitions that have been idle for the duration `after`, until `stop` becomes true.
pub(crate) async fn run(
    partitions: Arc<Partitions>,
    after: Duration,
    mut stop: watch::Receiver<bool>,
) {
    // For each awake partition: the id of its last log entry, and the time since which it has been
    // idle.
    let mut awake: BTreeMap<PartitionId, (Option<LogId>, Instant)> = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            () = stopped(&mut stop) => return,
            () = tokio::time::sleep((after / CHECKS_PER_TIMEOUT).max(CHECK_INTERVAL_MIN)) => {}
        }

        let (now, before) = (Instant::now(), std::mem::take(&mut awake));
        let mut idle = partitions
            .replicas
            .open_where(|replica| !replica.group().is_hibernating());
        let resting = partitions.replicas.counts().0.saturating_sub(idle.len());
        idle.retain(|replica| {
            let (is_used, last) = (replica.group().take_used(), replica.log().state().last);
            let unchanged = before
                .get(&replica.id())
                .filter(|(ended, _)| !is_used && *ended == last);
            let since = unchanged.map_or(now, |(_, since)| *since);
            awake.insert(replica.id(), (last, since));
            now - since >= after
        });

        let rested = futures::stream::iter(idle)
            .map(try_hibernate)
            .buffer_unordered(MAX_CONCURRENT_SHUTDOWNS);
        let resting = resting
            + rested
                .filter(|rests| std::future::ready(*rests))
                .count()
                .await;
        partitions
            .metrics
            .partitions_resting
            .set(i64::try_from(resting).expect("a count fits in i64"));
    }
}

async fn try_hibernate(replica: Arc<Replica>) -> bool {
    // Skip a leader that is not serving. It may be transferring leadership, and a restarted core
    // would lose that state.
    replica.group().term() == replica.term() && replica.group().hibernate().await
}

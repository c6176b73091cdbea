//! Hibernates the Raft cores of idle partitions (`replication-timing.md`).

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
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// The idle timeout of a replica that has not received a client's batch since it woke, for example
/// for an election or a purge. Followers use it too, but stay awake while their leader has a
/// replication session with them.
const UNWRITTEN_TIMEOUT: Duration = Duration::from_secs(2);
/// While more replicas than this are awake, unwritten ones hibernate after one idle check. This
/// bounds the memory that a wave of elections takes.
const CROWDED_ABOVE: usize = 512;
/// While more replicas than this are awake, written ones use [`UNWRITTEN_TIMEOUT`] too. The heap
/// stays fragmented in proportion to the most Raft cores that ever ran at once.
const OVERCROWDED_ABOVE: usize = 4096;
/// The maximum number of Raft cores shut down concurrently. It is small so that client requests can
/// run in between.
const MAX_CONCURRENT_SHUTDOWNS: usize = 4;

/// What the checks have seen of a replica since it woke.
#[derive(Clone, Copy)]
struct AwakeReplica {
    last_entry: Option<LogId>,
    idle_since: Instant,
    is_written: bool,
}

impl AwakeReplica {
    /// Combines the result of a check with that of the previous one.
    fn following(self, before: Option<&Self>, is_used: bool) -> Self {
        let unchanged = before.filter(|it| !is_used && it.last_entry == self.last_entry);
        Self {
            last_entry: self.last_entry,
            idle_since: unchanged.map_or(self.idle_since, |it| it.idle_since),
            is_written: self.is_written || before.is_some_and(|it| it.is_written),
        }
    }

    fn is_due(&self, now: Instant, after: Duration, awake_count: usize) -> bool {
        let timeout = if self.is_written && awake_count <= OVERCROWDED_ABOVE {
            after
        } else if !self.is_written && awake_count > CROWDED_ABOVE {
            after.min(CHECK_INTERVAL_MAX)
        } else {
            after.min(UNWRITTEN_TIMEOUT)
        };
        now - self.idle_since >= timeout
    }
}

/// Hibernates partitions that have been idle for at most the duration `after`, until `stop` becomes
/// true.
pub(crate) async fn run(
    partitions: Arc<Partitions>,
    after: Duration,
    mut stop: watch::Receiver<bool>,
) {
    let interval = (after / CHECKS_PER_TIMEOUT).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
    let mut awake: BTreeMap<PartitionId, AwakeReplica> = BTreeMap::new();
    loop {
        let next_check = async {
            if awake.is_empty() {
                partitions.replicas.awake_changed().await;
            }
            tokio::time::sleep(interval).await;
        };
        tokio::select! {
            biased;
            () = stopped(&mut stop) => return,
            () = next_check => {}
        }

        let (now, before) = (Instant::now(), std::mem::take(&mut awake));
        let mut idle = partitions.replicas.awake();
        let awake_count = idle.len();
        idle.retain(|replica| {
            let is_used = replica.group().take_used();
            let seen = AwakeReplica {
                last_entry: replica.log().state().last,
                idle_since: now,
                is_written: replica.take_written(),
            };
            let seen = seen.following(before.get(&replica.id()), is_used);
            awake.insert(replica.id(), seen);
            seen.is_due(now, after, awake_count)
        });

        let mut attempts = futures::stream::iter(idle)
            .map(try_hibernate)
            .buffer_unordered(MAX_CONCURRENT_SHUTDOWNS);
        while let Some(hibernated) = attempts.next().await {
            if let Some(id) = hibernated {
                awake.remove(&id);
            }
        }
        let resting = partitions.replicas.counts().0.saturating_sub(awake.len());
        partitions
            .metrics
            .partitions_resting
            .set(i64::try_from(resting).expect("a count fits in i64"));
    }
}

/// Returns the partition's id if it now hibernates.
async fn try_hibernate(replica: Arc<Replica>) -> Option<PartitionId> {
    // A hibernating leader would keep the obsolete files until the next retention sweep.
    if replica.group().is_purge_postponed() {
        replica.group().purge().await;
        return None;
    }

    // Skip a leader that is not serving. It may be transferring leadership, and a restarted core
    // would lose that state.
    let hibernates = replica.group().term() == replica.term() && replica.hibernate().await;
    hibernates.then(|| replica.id())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of checks after the first until a replica is due.
    fn checks_until_due(is_written: bool, after: Duration, awake_count: usize) -> u32 {
        let (woke, mut before) = (Instant::now(), None);
        let is_due = |check: &u32| {
            let now = woke + CHECK_INTERVAL_MAX * *check;
            let seen = AwakeReplica {
                last_entry: None,
                idle_since: now,
                is_written: is_written && *check == 0,
            };
            let seen = seen.following(before.as_ref(), *check == 0);
            before.insert(seen).is_due(now, after, awake_count)
        };
        (0..1_000).find(is_due).unwrap()
    }

    #[test]
    fn only_a_replica_that_clients_wrote_to_waits_for_the_whole_idle_timeout() {
        let (minute, many) = (Duration::from_secs(60), CROWDED_ABOVE + 1);
        assert_eq!(checks_until_due(true, minute, 1), 120);
        assert_eq!(checks_until_due(true, minute, many), 120);
        assert_eq!(checks_until_due(false, minute, 1), 4);
        assert_eq!(checks_until_due(false, minute, many), 1);
        assert_eq!(checks_until_due(false, Duration::from_secs(1), 1), 2);
    }
}

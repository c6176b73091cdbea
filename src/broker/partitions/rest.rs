//! Lets the Raft cores of idle partitions rest (decision 19).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::watch;
use tokio::time::Instant;

use super::state::Partitions;
use crate::broker::tasks::stopped;
use crate::ids::{LogId, PartitionId};
use crate::replica::Replica;

/// Looks in the time after which a partition rests: it does so at most two of them late.
const LOOKS: u32 = 24;
const LOOK_PERIOD_MIN: Duration = Duration::from_millis(10);
/// Cores that are shut down at a time: clients' requests go on in between.
const AT_ONCE: usize = 4;

/// Lets partitions rest that were idle for `after`, until `stop` turns true.
pub(crate) async fn run(partitions: Arc<Partitions>, after: Duration, mut stop: watch::Receiver<bool>) {
    // Of those that are awake: where the log ends, and since when nothing has happened.
    let mut awake: BTreeMap<PartitionId, (Option<LogId>, Instant)> = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            () = stopped(&mut stop) => return,
            () = tokio::time::sleep((after / LOOKS).max(LOOK_PERIOD_MIN)) => {}
        }
        let (now, before) = (Instant::now(), std::mem::take(&mut awake));
        let mut idle = partitions.replicas.open_where(|replica| !replica.group().is_resting());
        let resting = partitions.replicas.counts().0.saturating_sub(idle.len());
        idle.retain(|replica| {
            let (is_used, last) = (replica.group().take_used(), replica.log().state().last);
            let unchanged = before.get(&replica.id()).filter(|(ended, _)| !is_used && *ended == last);
            let since = unchanged.map_or(now, |(_, since)| *since);
            awake.insert(replica.id(), (last, since));
            now - since >= after
        });
        let rested = futures::stream::iter(idle).map(rest).buffer_unordered(AT_ONCE);
        let resting = resting + rested.filter(|rests| std::future::ready(*rests)).count().await;
        partitions.metrics.partitions_resting.set(i64::try_from(resting).expect("a count fits"));
    }
}

async fn rest(replica: Arc<Replica>) -> bool {
    // A leader that does not serve may be handing over, which a new core would not know.
    replica.group().term() == replica.term() && replica.group().rest().await
}

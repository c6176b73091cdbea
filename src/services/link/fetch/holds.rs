//! Ends the holds of the mirrors that this broker leads, once their records have passed the retention.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use ottla_base::ids::{Offset, PartitionId, Timestamp};
use ottla_replica::{MirrorGuard, MirrorWrite, Replica};
use ottla_server::handlers::batch_sampler::BatchSampler;
use ottla_state::links::Link;
use ottla_state::mirror::{Hold, MirrorCommand};
use tokio::time::sleep;

use super::append::{self, COMMITS_AT_ONCE};
use crate::environment::Environment;
use crate::runtime::LinkRuntime;
use crate::source_records;

const INTERVAL: Duration = Duration::from_secs(2);

/// Runs until it is canceled.
pub(super) async fn run(environment: &Environment, runtime: &LinkRuntime, link: &Link) {
    // Without the sync, the source may have raised its retention since.
    if link.is_paused || !link.syncs_configs {
        return;
    }
    // Each hold's log is searched only once.
    let mut newest = BTreeMap::<(PartitionId, i64), Timestamp>::new();
    loop {
        sleep(INTERVAL).await;
        let (mut known, mut expired) = (std::mem::take(&mut newest), Vec::new());
        for id in runtime.tracker.held() {
            let Some(replica) = environment.context.replicas.get(id) else {
                continue;
            };
            let Some(hold) = replica.mirror_state().hold else {
                continue;
            };
            // A mirror that has stopped keeps all its records.
            let has_stopped = source_records::is_orphan(environment, id.topic)
                || replica.mirror_state().divergence.is_some();
            let Some(retention_ms) = retention_ms(&replica).filter(|_| !has_stopped) else {
                continue;
            };
            let at = match known.remove(&(id, hold.end)) {
                Some(at) => Some(at),
                None => Box::pin(newest_timestamp(&replica, hold)).await,
            };
            let Some(at) = at else { continue };
            newest.insert((id, hold.end), at);
            if environment.now().saturating_sub(at.0) > retention_ms {
                expired.push(async move { release(environment, &replica, hold).await });
            }
        }
        let releases = futures::stream::iter(expired).buffer_unordered(COMMITS_AT_ONCE);
        releases.count().await;
    }
}

/// Returns the synced `retention.ms`, if it deletes records.
pub(super) fn retention_ms(replica: &Replica) -> Option<i64> {
    let config = replica.config();
    config.retention_ms.filter(|it| config.delete && *it >= 0)
}

/// Returns `None` if the log cannot be read. Records without a timestamp are as old as the hold.
async fn newest_timestamp(replica: &Replica, hold: Hold) -> Option<Timestamp> {
    let start = replica.watermarks().log_start;
    let found = replica.max_timestamp(start, Offset(hold.end)).await.ok()?;
    Some(found.map_or(Timestamp(hold.since), |it| it.timestamp))
}

/// Lets a mirror delete what it holds. Returns `None` if that may not have been committed.
pub(crate) async fn release(
    environment: &Environment,
    replica: &Replica,
    hold: Hold,
) -> Option<()> {
    let attempt = environment.read(|it| Some(it.links().mirror(replica.id().topic)?.attempt))?;
    let term = replica.term_to_propose()?;
    let write = MirrorWrite::Command(Offset(hold.end), MirrorCommand::Release(hold.end));
    let (guard, samples) = (MirrorGuard { term, attempt }, BatchSampler::default());
    let committed = append::commit(replica, guard, vec![write], &samples).await;
    committed.ok().map(drop)
}

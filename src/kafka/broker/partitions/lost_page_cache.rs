//! Replaces replicas with page-cache durability after the page cache was lost.
//!
//! Such a replica may have lost entries that it acknowledged, so it must not vote as if it still
//! had them (`forgotten-never-votes`). The controller therefore gives it a new incarnation before
//! its Raft group is opened, and the leader then brings it up to date.
//!
//! There are two exceptions, in which a replica continues with the data that survived. The first is
//! a group's only voter: no other replica has more data, and clients were never promised a sync.
//! The second is a leaderless group, because all of its brokers may have lost power at once.
//! Replacing every replica would leave no data, so they instead elect one of the most up-to-date
//! replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{PartitionId, ReplicaId};
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_state::metadata::{ClusterMetadata, PartitionScope};
use ottla_state::topic_config::Durability;
use tokio::time::Instant;

use super::assignment::AssignedPartition;
use super::state::Partitions;
use crate::error::BrokerError;
use crate::identity::{DataDir, RunState};

/// How long to wait for partitions to have a leader. A partition elects one within this time if a
/// majority of its replicas are intact. Local replicas must not vote during the wait.
const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Partitions {
    /// Waits for the replicated partitions in `wanted` to have a leader, and returns the ones that
    /// are still leaderless at the timeout.
    async fn leaderless_after_wait(
        &self,
        wanted: &BTreeMap<PartitionId, AssignedPartition>,
    ) -> BTreeSet<PartitionId> {
        let shared = wanted
            .iter()
            .filter(|(_, wanted)| wanted.is_shared)
            .map(|(id, _)| *id);
        let mut orphans: BTreeSet<PartitionId> = shared.collect();
        let until = Instant::now() + LEADER_WAIT_TIMEOUT;
        loop {
            orphans.retain(|id| self.node.leader(*id).is_none());
            if orphans.is_empty() || Instant::now() >= until {
                return orphans;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks the controller to replace this broker's page-cache replicas if the page cache was lost.
    /// Must be called before any partition is opened.
    ///
    /// # Errors
    /// Fails if the controller or the data directory cannot record the replacement. In that case,
    /// no partition may be opened.
    pub(crate) async fn replace_lost_replicas(
        &self,
        home: &Arc<DataDir>,
        boot_id: &str,
    ) -> Result<(), BrokerError> {
        if !home.lost_page_cache(boot_id) || self.node.flaws().has(Flaw::ForgottenVotes) {
            return Ok(());
        }

        let mut wanted = self.assigned_partitions(&PartitionScope::all());
        // Check both sources. The `page-cache-topics` file covers topics that were switched to
        // `fsync` after the power loss. The topic config covers data written by older releases,
        // which did not have that file.
        wanted.retain(|id, wanted| {
            !wanted.is_missing
                && (self.page_cache_topics.has(id.topic)
                    || wanted.config.durability == Durability::PageCache)
        });

        let orphans = self.leaderless_after_wait(&wanted).await;
        for id in &orphans {
            tracing::error!(
                topic = wanted[id].name, partition = %id,
                "the page cache was lost and the partition has no leader: continuing with the data that survived; \
                 acknowledged records may be lost"
            );
        }

        let wanted = wanted.into_iter().filter(|(id, _)| !orphans.contains(id));
        let names: BTreeMap<PartitionId, (String, ReplicaId)> = wanted
            .map(|(id, wanted)| (id, (wanted.name, wanted.me)))
            .collect();
        let forgotten: Vec<_> = names.iter().map(|(id, (_, me))| (*id, *me)).collect();
        let replace = |controller: &ClusterMetadata| {
            Ok::<_, Infallible>((controller.decide_replace_replicas(&forgotten), ()))
        };
        if let Err(error) = self.controller.change(replace).await {
            return Err(BrokerError::Controller(format!(
                "replace the page-cache replicas that may have lost data in a power failure: \
                 {error}"
            )));
        }

        for (id, wanted) in self.assigned_partitions(&PartitionScope::all()) {
            if let Some((name, old)) = names.get(&id) {
                tracing::warn!(
                    topic = name, partition = %id, old = old.incarnation.0, new = wanted.me.incarnation.0,
                    "the page cache was lost, possibly including acknowledged records: continuing as a new replica \
                     with the data that survived"
                );
            }
        }

        // Update `life.toml` last, so that after a crash before this point, the next start still
        // knows that the page cache was lost.
        let (home, boot_id) = (Arc::clone(home), boot_id.to_owned());
        on_disk(&self.disk, Lane::Read, move || {
            home.record(RunState::Running, &boot_id)
        })
        .await??;
        Ok(())
    }
}

//! Replaces page-cache replicas whose page cache was lost.
//!
//! Such a replica may have lost what it acknowledged, and must not vote as if it had it (`forgotten-never-votes`). So
//! the controller gives it a new incarnation before its group is opened, and the group's leader fills it.
//!
//! A group's only voter goes on with what has survived: no other replica has more, and no client was promised a sync.
//! So do the replicas of a group without a leader, since the power may have gone everywhere at once. If all of them
//! began anew, nothing would be left. They elect one of those that have most.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::state::Partitions;
use super::wanted::Wanted;
use crate::broker::error::BrokerError;
use crate::broker::identity::{DataDir, LifeState};
use crate::flaws::Flaw;
use crate::ids::{PartitionId, ReplicaId};
use crate::log::disk::Lane;
use crate::machine::controller::{Controller, Scope};
use crate::machine::topic_config::Durability;
use crate::raft::blocking::on_disk;

/// If most replicas of a group have lost nothing, they have a leader by then. No replica here may vote before.
const LEADERS_HEARD_AFTER: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(50);

impl Partitions {
    /// Returns those of the partitions with several replicas that have no leader.
    async fn without_leader(&self, wanted: &BTreeMap<PartitionId, Wanted>) -> BTreeSet<PartitionId> {
        let shared = wanted.iter().filter(|(_, wanted)| wanted.is_shared).map(|(id, _)| *id);
        let mut orphans: BTreeSet<PartitionId> = shared.collect();
        let until = Instant::now() + LEADERS_HEARD_AFTER;
        loop {
            orphans.retain(|id| self.node.leader(*id).is_none());
            if orphans.is_empty() || Instant::now() >= until {
                return orphans;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Has the controller replace this broker's page-cache replicas if the page cache was lost, before any is opened.
    ///
    /// # Errors
    /// If the controller or the data directory cannot record it. No partition may be opened then.
    pub(crate) async fn replace_lost_replicas(&self, home: &Arc<DataDir>, boot_id: &str) -> Result<(), BrokerError> {
        if !home.lost_page_cache(boot_id) || self.node.flaws().has(Flaw::ForgottenVotes) {
            return Ok(());
        }
        let mut wanted = self.wanted(&Scope::all());
        // The note names topics that were switched to `fsync` since the power went. The configs name those of an
        // earlier version, which kept no note.
        wanted.retain(|id, wanted| {
            self.page_cache_topics.has(id.topic) || wanted.config.durability == Durability::PageCache
        });
        let orphans = self.without_leader(&wanted).await;
        for id in &orphans {
            tracing::error!(
                topic = wanted[id].name, partition = %id,
                "the page cache was lost since this partition was written to, and no broker leads it: it goes on with what has survived, and acknowledged \
                 records may be gone"
            );
        }
        let wanted = wanted.into_iter().filter(|(id, _)| !orphans.contains(id));
        let names: BTreeMap<PartitionId, (String, ReplicaId)> =
            wanted.map(|(id, wanted)| (id, (wanted.name, wanted.me))).collect();
        let forgotten: Vec<_> = names.iter().map(|(id, (_, me))| (*id, *me)).collect();
        let replace =
            |controller: &Controller| Ok::<_, Infallible>((controller.decide_replace_replicas(&forgotten), ()));
        if let Err(error) = self.controller.change(replace).await {
            return Err(BrokerError::Controller(format!(
                "replace the page-cache replicas that a power cut made forget: {error}"
            )));
        }
        for (id, wanted) in self.wanted(&Scope::all()) {
            if let Some((name, old)) = names.get(&id) {
                tracing::warn!(
                    topic = name, partition = %id, old = old.incarnation.0, new = wanted.me.incarnation.0,
                    "the page cache was lost since this partition was written to, and acknowledged records may be gone with it: it goes on \
                     as a new replica with what has survived"
                );
            }
        }
        // Recorded last: if the broker crashes before, the next start still knows that the page cache was lost.
        let (home, boot_id) = (Arc::clone(home), boot_id.to_owned());
        on_disk(&self.disk, Lane::Read, move || home.record(LifeState::Running, &boot_id)).await??;
        Ok(())
    }
}

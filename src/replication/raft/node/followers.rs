//! Decides which followers may serve consumers (KIP-392). The leader and the follower use the same
//! heartbeats for this, so that they rarely disagree.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, ReplicaId, Term};
use tokio::time::Instant;

use super::state::Node;
use crate::liveness::{Due, LeadershipVersion};

/// How often a follower's idle partitions are checked for what no event reports.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Changes when a follower may have become unable to serve consumers, and every few seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerVersion {
    leadership: LeadershipVersion,
    period: u64,
}

impl Node {
    /// Returns the current [`FollowerVersion`], or `None` while leaders may change with time alone.
    #[must_use]
    pub fn follower_version(&self, now: Instant) -> Option<FollowerVersion> {
        let uptime = now.saturating_duration_since(self.born);
        Some(FollowerVersion {
            leadership: self.read_liveness().leadership_version(self.now())?,
            period: uptime.as_secs() / RECHECK_INTERVAL.as_secs(),
        })
    }

    /// Returns the leader that the local replica last voted for or followed, and its term.
    #[must_use]
    pub fn last_followed(&self, group: PartitionId) -> Option<(BrokerId, Term)> {
        let state = self.groups().here(group)?.standing();
        Some((state.voted_for.broker, state.term))
    }

    /// Returns the leader's term if the local replica is an in-sync voter that follows a reachable
    /// leader.
    #[must_use]
    pub fn in_sync_term(&self, group: PartitionId) -> Option<Term> {
        let replica = self.groups().here(group)?;
        let (me, state) = (replica.replica(), replica.standing());
        let is_voter = self.voters.read().get(&group)?.contains(&me);
        let liveness = self.read_liveness();
        let (leader, term) = liveness.leader(group)?;
        let follows = leader != self.me && (state.voted_for.broker, state.term) == (leader, term);
        let is_in_sync = !liveness.behind(group).contains(&self.me);
        (state.alive && is_voter && follows && is_in_sync).then_some(term)
    }

    /// On a group's leader, returns the voters on `brokers` that are in sync and have recently
    /// confirmed that they follow this leader.
    #[must_use]
    pub fn in_sync_followers(&self, group: PartitionId, brokers: &[BrokerId]) -> Vec<ReplicaId> {
        let mut found: Vec<ReplicaId> = Vec::new();
        if let Some(voters) = self.voters.read().get(&group) {
            found.extend(voters.iter().filter(|it| brokers.contains(&it.broker)));
        }
        if !found.is_empty() {
            let liveness = self.read_liveness();
            let (lagging, now) = (liveness.behind(group), self.now());
            found.retain(|it| {
                !lagging.contains(&it.broker) && liveness.is_followed_by(group, it.broker, now)
            });
        }
        found
    }

    /// On a group's leader, sends the commit index now unless the follower on `broker` has it. Its
    /// commit notice may be delayed, or may have been lost.
    pub fn update_follower(&self, group: PartitionId, broker: BrokerId) {
        if self.groups().here(group).is_some_and(|it| it.lacks(broker)) {
            self.act(Due::Heartbeat(group));
        }
    }
}

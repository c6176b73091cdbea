//! Holds a provisional leader's requests until its election ends (`replication-timing.md`).

use std::sync::atomic::Ordering::Relaxed;

use ottla_base::ids::BrokerId;
use tokio::time::{Duration, Instant, timeout};

use crate::state::Replica;
use crate::watermarks::ReadyList;

/// How long requests wait for an election, at the default failure timeout. This outlasts a long
/// promise to the previous leader.
pub const ELECTION_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long this replica campaigns before it asks the other voters to. The queued batches are lost
/// if one of those wins, but this replica cannot win if its log is behind.
const HEAD_START: Duration = Duration::from_secs(1);
/// How often the leader task checks whether another replica has won.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Replica {
    /// Replaces [`Replica::mark_in_use`] just before the append of a batch that its producer cannot
    /// retry. A provisional leader campaigns, and keeps the batch queued until the election ends.
    /// `replicas` returns the partition's brokers in order of preference.
    pub fn prepare_unacknowledged_append(&self, replicas: impl FnOnce() -> Vec<BrokerId>) {
        if self.awaits_election.load(Relaxed) {
            return;
        }
        if self.is_leaderless() && self.may_be_provisional(&replicas()) {
            self.awaits_election.store(true, Relaxed);
            self.published.node.campaign_first(self.id);
        } else {
            self.mark_in_use(Instant::now());
        }
    }

    /// Returns whether neither this replica nor another one is known to accept writes. A new leader
    /// accepts none until its blank entry is applied.
    fn is_leaderless(&self) -> bool {
        let node = &self.published.node;
        self.term_to_propose().is_none()
            && self.group.is_alive()
            && node
                .leader_for_clients(self.id)
                .is_none_or(|(leader, _)| leader == node.me())
    }

    fn may_be_provisional(&self, replicas: &[BrokerId]) -> bool {
        let (node, group) = (&self.published.node, &self.group);
        // The client's metadata may predate the return of a preferred replica. It is followed
        // unless that could disturb an election or a transfer in progress.
        let is_candidate = |expected: BrokerId| {
            expected == node.me() || group.is_hibernating() || group.term().is_some()
        };
        !self.is_restoring()
            && node.can_lead(node.me())
            && node.expected_leader(replicas).is_some_and(is_candidate)
    }

    /// Makes the leader task wait until the election has ended or timed out.
    pub(super) async fn await_election(&self) {
        let (timing, began) = (self.published.node.timing(), Instant::now());
        let (changes, mut campaigns_since) = (ReadyList::new(), began);
        let _ = self.subscribe(&changes, 0);
        while self.is_leaderless() && began.elapsed() < timing.extend(ELECTION_WAIT_MAX) {
            if !self.published.node.can_campaign(self.id) {
                campaigns_since = Instant::now();
            }
            if campaigns_since.elapsed() >= timing.extend(HEAD_START) {
                self.mark_in_use(Instant::now());
            }
            let _ = timeout(POLL_INTERVAL, changes.wait()).await;
        }
        self.awaits_election.store(false, Relaxed);
        self.mark_in_use(Instant::now());
    }
}

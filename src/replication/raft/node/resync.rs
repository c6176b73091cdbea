//! Brings a peer's replicas up to date after it has restarted or was unreachable.
//!
//! Groups that are awake get a Raft heartbeat at once. Hibernating groups are compared with the peer
//! in bulk, and only those that differ are woken, at a limited rate (`replication-timing.md`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId, Term};
use tokio::time::{Instant, sleep, sleep_until};

use super::resync_queue::{BATCH_MAX, ResyncBatch};
use super::state::Node;
use crate::liveness::{Due, Reached};
use crate::transport::{ReplicaHandle, compare};

/// Hibernating groups are woken this many at a time, this far apart.
const WAKE_AT_ONCE: usize = 16;
const WAKE_INTERVAL: Duration = Duration::from_millis(50);
/// A group is checked this many times, this far apart, because a Raft heartbeat can get lost.
const ATTEMPTS: u32 = 3;
const RETRY_AFTER: Duration = Duration::from_secs(1);

type Replica = (PartitionId, Arc<dyn ReplicaHandle>);

impl Node {
    /// Restarts replication to a peer that is reachable again or has opened replicas.
    pub(super) fn resume_replication(&self, peer: BrokerId, reached: Reached) {
        let opened: BTreeSet<PartitionId> = reached.opened.into_iter().collect();
        for group in self.awake.groups() {
            let lacks = || self.led_replica(group).is_some_and(|it| it.lacks(peer));
            // The failure detector paces the controller's heartbeats, which go to every broker.
            let is_due = opened.contains(&group) || (reached.is_back && lacks());
            if is_due && group != PartitionId::CONTROLLER {
                self.act(Due::Heartbeat(group));
            }
        }

        let followed = match reached.is_back {
            true => self.liveness().groups_followed_by(peer),
            false => Vec::new(),
        };
        let followed = followed.into_iter().filter(|it| !opened.contains(it));
        let followed: Vec<PartitionId> = followed.collect();
        let mut compared = self.resyncs.unpark(peer);
        compared.extend(opened);

        let not_before = Instant::now();
        for (groups, compares) in [(compared, true), (followed, false)] {
            for groups in groups.chunks(BATCH_MAX) {
                self.resyncs.push(ResyncBatch {
                    peer,
                    groups: groups.to_vec(),
                    compares,
                    attempt: 1,
                    not_before,
                });
            }
        }
    }

    /// Contacts a replica that asks for pre-votes for `term` in a group that this broker leads. A
    /// replica that has voted for another candidate refuses this broker's claim, so it is never
    /// compared. If it has reached a later term, it campaigns until the leader learns of that term.
    pub(crate) fn resync_candidate(&self, group: PartitionId, candidate: BrokerId, term: Term) {
        let own = self.liveness().claimed_in(group);
        let is_ahead = own.is_some_and(|own| term.0 > own.0 + 1);
        let is_behind = self
            .led_replica(group)
            .is_some_and(|it| it.lacks(candidate));
        if (is_ahead || is_behind) && self.is_alive(candidate) {
            self.act(Due::Heartbeat(group));
        }
    }

    /// Returns the local replica of a group if this broker claims the group.
    fn led_replica(&self, group: PartitionId) -> Option<Arc<dyn ReplicaHandle>> {
        let is_claimed = self.liveness().claims(group);
        self.groups().here(group).filter(|_| is_claimed)
    }

    /// Processes the queued batches until the future is dropped.
    pub(super) async fn resync_replicas(self: Arc<Self>) {
        loop {
            let batch = self.resyncs.next().await;
            sleep_until(batch.not_before).await;
            if self.is_alive(batch.peer) {
                self.resync(batch).await;
            } else if batch.compares {
                self.resyncs.park(batch.peer, batch.groups);
                // The peer may have returned since the check.
                if self.is_alive(batch.peer) {
                    self.resume_replication(batch.peer, Reached::default());
                }
            }
            tokio::task::yield_now().await;
        }
    }

    async fn resync(&self, batch: ResyncBatch) {
        let groups = batch
            .groups
            .iter()
            .filter(|it| **it != PartitionId::CONTROLLER);
        let led = groups.filter_map(|group| Some((*group, self.led_replica(*group)?)));
        let (mut stale, unknown): (Vec<Replica>, Vec<Replica>) =
            led.partition(|(_, replica)| replica.lacks(batch.peer));

        let mut again = Vec::new();
        if batch.compares {
            match self.compare(batch.peer, &unknown).await {
                Some(differing) => {
                    stale.extend(unknown.into_iter().filter(|(it, _)| differing.contains(it)))
                }
                None if batch.attempt < ATTEMPTS => again.extend(unknown.iter().map(|(it, _)| *it)),
                None => stale.extend(unknown),
            }
            again.extend(stale.iter().map(|(group, _)| *group));
        }

        // Groups that are awake have just had a heartbeat.
        stale.retain(|(_, replica)| batch.attempt > 1 || replica.is_hibernating());
        for some in stale.chunks(WAKE_AT_ONCE) {
            if !self.is_alive(batch.peer) {
                break;
            }
            // The timeout keeps a stuck core from blocking other groups.
            let heartbeats = join_all(some.iter().map(|(_, replica)| replica.heartbeat()));
            drop(tokio::time::timeout(RETRY_AFTER, heartbeats).await);
            sleep(WAKE_INTERVAL).await;
        }

        // A batch for an unreachable peer is parked until the peer returns.
        let is_repeated = batch.attempt < ATTEMPTS || !self.is_alive(batch.peer);
        if is_repeated && !again.is_empty() {
            self.resyncs.push(ResyncBatch {
                groups: again,
                attempt: batch.attempt + 1,
                not_before: Instant::now() + RETRY_AFTER,
                ..batch
            });
        }
    }

    /// Returns the groups in which the peer has not applied the leader's last entry, or `None` if
    /// the peer did not respond.
    async fn compare(&self, peer: BrokerId, led: &[Replica]) -> Option<BTreeSet<PartitionId>> {
        if led.is_empty() || self.flaws.has(Flaw::ComparisonAssumedEqual) {
            return Some(BTreeSet::new());
        }
        let end = |(group, replica): &Replica| Some((*group, replica.log()?.state().last?));
        let ends: Vec<_> = led.iter().filter_map(end).collect();
        compare::ask(&*self.peers.link(peer)?, &ends).await
    }
}

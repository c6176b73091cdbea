//! Sends this broker's heartbeats to its peers.
//!
//! Heartbeats run on a dedicated thread ([`BeatThread`](crate::transport::beats::BeatThread)) so
//! that other work cannot delay them. If the main runtime stalls, the broker stops sending
//! heartbeats so that other brokers take over its groups. If the heartbeat thread stalls, the
//! broker exits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_base::ids::BrokerId;
use ottla_base::sync::broken;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::state::Node;
use super::watchdog::Watchdog;
use crate::liveness::{Ack, BEAT_EVERY, LEASE, Reached};
use crate::transport::{proto, wire};

/// The minimum interval between heartbeats. A new leadership claim triggers a heartbeat ahead of
/// the regular schedule.
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// The minimum heartbeat interval grows by one step for every this many claims, because the
/// receiver checks all claims in each heartbeat.
const CLAIMS_PER_INTERVAL_STEP: u32 = 250;
/// The broker stops sending heartbeats after the main runtime has stalled for this many heartbeat
/// rounds, so that other brokers take over its groups. The limit is in rounds rather than time
/// because the whole process may have been paused.
const RUNTIME_STALL_ROUNDS_MAX: u32 = 10;
/// The broker exits after this many failure detector ticks without a heartbeat round, because it
/// can then neither send nor receive heartbeats.
const HEARTBEAT_STALL_TICKS_MAX: u32 = 100;

/// Decides which peers get a heartbeat, and when.
struct HeartbeatSchedule {
    next: Instant,
    last: Instant,
    /// The number of unacknowledged heartbeats to each peer.
    under_way: BTreeMap<BrokerId, u32>,
    /// The peers that need an update before the next regular round.
    early: BTreeSet<BrokerId>,
}

impl HeartbeatSchedule {
    fn new(now: Instant) -> Self {
        Self {
            next: now,
            last: now,
            under_way: BTreeMap::new(),
            early: BTreeSet::new(),
        }
    }

    /// Returns the peers that are due a heartbeat, and whether this is a regular round. Between
    /// rounds, a peer with an unacknowledged heartbeat is skipped, and its updates accumulate.
    fn due(&mut self, now: Instant, peers: &[BrokerId]) -> (Vec<BrokerId>, bool) {
        let is_round = now >= self.next;
        let is_due = |peer: &BrokerId| {
            is_round || (self.early.contains(peer) && !self.under_way.contains_key(peer))
        };
        let due: Vec<BrokerId> = peers.iter().copied().filter(is_due).collect();
        for peer in &due {
            self.early.remove(peer);
            *self.under_way.entry(*peer).or_default() += 1;
        }
        if is_round {
            self.next = now + BEAT_EVERY;
        }
        self.last = now;
        (due, is_round)
    }

    fn record_response(&mut self, peer: BrokerId) {
        if let Some(count) = self.under_way.get_mut(&peer) {
            *count -= 1;
            if *count == 0 {
                self.under_way.remove(&peer);
            }
        }
    }

    /// Returns when the next heartbeat is due, given the number of groups that this broker claims.
    fn wake(&self, claims: usize) -> Instant {
        if self
            .early
            .iter()
            .all(|peer| self.under_way.contains_key(peer))
        {
            return self.next;
        }
        let claims = u32::try_from(claims).unwrap_or(u32::MAX);
        self.next
            .min(self.last + HEARTBEAT_INTERVAL_MIN * (1 + claims / CLAIMS_PER_INTERVAL_STEP))
    }
}

impl Node {
    /// Sends heartbeats until the future is dropped.
    pub(super) async fn send_heartbeats(self: Arc<Self>) {
        let (mut beats, mut rounds, mut work) = (
            JoinSet::new(),
            HeartbeatSchedule::new(Instant::now()),
            Watchdog::default(),
        );
        let mut is_still = false;
        loop {
            let peers: Vec<BrokerId> = self.liveness().peers().collect();
            let (due, is_round) = rounds.due(Instant::now(), &peers);
            if is_round {
                self.beat_rounds.fetch_add(1, Ordering::Relaxed);
                is_still = work.stalled_checks(self.work_turns.load(Ordering::Relaxed))
                    >= RUNTIME_STALL_ROUNDS_MAX;
                // If one thread of the main runtime is blocked while the others are parked,
                // spawning a task wakes one of them to drive I/O and timers.
                self.main_runtime().spawn(async {});
            }

            for peer in due {
                let node = Arc::clone(&self);
                beats.spawn(async move {
                    if !is_still {
                        node.send_heartbeat(peer).await;
                    }
                    peer
                });
            }

            let claims = self.liveness().claims_count();
            tokio::select! {
                biased;
                Some(Ok(peer)) = beats.join_next(), if !beats.is_empty() => rounds.record_response(peer),
                () = self.news.notified() => rounds.early.extend(peers),
                () = tokio::time::sleep_until(rounds.wake(claims)), if !peers.is_empty() => {}
            }
        }
    }

    /// Records that the main runtime is making progress, and checks that the heartbeat thread is
    /// not stalled.
    pub(super) fn record_progress(&self, beats: &mut Watchdog, is_look: bool) {
        self.work_turns.fetch_add(1, Ordering::Relaxed);
        if is_look
            && self.has_peers()
            && beats.stalled_checks(self.beat_rounds.load(Ordering::Relaxed))
                == HEARTBEAT_STALL_TICKS_MAX
        {
            broken("the heartbeat thread has stalled");
        }
    }

    /// Returns the broker's main runtime.
    fn main_runtime(&self) -> Handle {
        self.work.clone().unwrap_or_else(Handle::current)
    }

    async fn send_heartbeat(self: Arc<Self>, to: BrokerId) {
        let Some(link) = self.peers.link(to) else {
            return;
        };
        let beat = {
            let now = self.now();
            self.liveness().beat(to, now)
        };
        let mut client = link.liveness();
        let beat = proto::BeatRequest {
            is_disk_full: self.full_disks.get(self.me),
            ..wire::put_beat(self.me, beat)
        };
        let call = client.beat(link.request(beat));

        // A response that arrives after the lease duration cannot grant a lease, so stop waiting
        // then.
        match timeout(LEASE, call).await {
            Ok(Ok(reply)) => match wire::ack(&reply.into_inner()) {
                Ok(Ack {
                    by: Some((found, _)),
                    ..
                }) if found != to => link.reject_heartbeat_connection(found),
                Ok(ack) => {
                    let now = self.now();
                    let reached = self.liveness().acked(to, ack, now);
                    self.follow_up(to, reached);
                }
                Err(error) => {
                    tracing::warn!(peer = to.0, %error, "failed to decode a heartbeat response")
                }
            },
            Ok(Err(status)) => {
                link.heartbeat_refused(&status);
                match status.code() {
                    tonic::Code::FailedPrecondition => self.log_foreign_broker(to, &status),
                    _ => tracing::debug!(peer = to.0, %status, "heartbeat failed"),
                }
            }
            Err(_) => {}
        }
    }

    /// Schedules the work triggered by a heartbeat acknowledgment on the main runtime.
    fn follow_up(self: Arc<Self>, peer: BrokerId, reached: Reached) {
        if reached != Reached::default() {
            let node = Arc::clone(&self);
            self.main_runtime()
                .spawn(async move { node.resume_replication(peer, reached) });
        }
        // If a refresh task is already queued, it will also see the effects of this acknowledgment.
        if !self.served().pending.is_empty() && !self.looks_at_pending.swap(true, Ordering::Relaxed)
        {
            self.main_runtime().spawn(async move {
                self.looks_at_pending.store(false, Ordering::Relaxed);
                // A newly elected leader starts serving here, once the acknowledgments give it a
                // lease.
                let pending = self.served().pending.clone();
                pending.into_iter().for_each(|group| self.refresh(group));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEERS: [BrokerId; 2] = [BrokerId(2), BrokerId(3)];

    #[test]
    fn an_early_heartbeat_is_sent_only_to_peers_that_have_responded() {
        let began = Instant::now();
        let mut rounds = HeartbeatSchedule::new(began);
        assert_eq!(rounds.due(began, &PEERS), (PEERS.to_vec(), true));
        assert_eq!(rounds.wake(0), began + BEAT_EVERY);
        rounds.record_response(PEERS[0]);
        rounds.early.extend(PEERS);
        let soon = began + HEARTBEAT_INTERVAL_MIN;
        assert_eq!(rounds.wake(0), soon);
        assert_eq!(rounds.wake(1_000), began + HEARTBEAT_INTERVAL_MIN * 5);
        assert_eq!(rounds.due(soon, &PEERS), (vec![PEERS[0]], false));
        // The second peer gets the update after it responds, or in the next regular round, which
        // does not wait for responses.
        assert_eq!(rounds.wake(0), began + BEAT_EVERY);
        rounds.record_response(PEERS[1]);
        assert_eq!(rounds.wake(0), soon + HEARTBEAT_INTERVAL_MIN);
        let next = began + BEAT_EVERY;
        assert_eq!(rounds.due(next, &PEERS), (PEERS.to_vec(), true));
        assert_eq!(
            (rounds.wake(0), rounds.under_way[&PEERS[0]]),
            (next + BEAT_EVERY, 2)
        );
    }

    #[test]
    fn the_watchdog_counts_stalled_checks_and_resets_when_the_counter_advances() {
        let mut turns = Watchdog::default();
        assert_eq!(
            [1, 2, 2, 2, 3, 3].map(|count| turns.stalled_checks(count)),
            [0, 0, 1, 2, 0, 1]
        );
    }
}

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

use ottla_base::ids::{BrokerId, Timestamp};
use ottla_base::sync::broken;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::state::Node;
use super::watchdog::Watchdog;
use crate::liveness::{BEAT_EVERY, HeartbeatResponse, Pace, Reached};
use crate::transport::{heartbeat_wire, proto};

/// The minimum interval between heartbeats. A new leadership claim triggers a heartbeat ahead of
/// the regular schedule.
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// The broker stops sending heartbeats after the main runtime has stalled for this many heartbeat
/// rounds, so that other brokers take over its groups. The limit is in rounds rather than time
/// because the whole process may have been paused.
const RUNTIME_STALL_ROUNDS_MAX: u32 = 10;
/// The broker exits after this many failure detector ticks without a heartbeat round, because it
/// can then neither send nor receive heartbeats.
const HEARTBEAT_STALL_TICKS_MAX: u32 = 100;

/// Decides which peers get a heartbeat, and when.
struct HeartbeatSchedule {
    next_round: Instant,
    /// The first round from this time on includes the slow peers.
    next_slow: Instant,
    /// When a heartbeat was last sent.
    last: Instant,
    /// The number of unacknowledged heartbeats to each peer.
    in_flight: BTreeMap<BrokerId, u32>,
    /// The peers that need an update before their next regular heartbeat. Those with an
    /// unacknowledged heartbeat are in `blocked` instead, and their updates accumulate.
    early: BTreeSet<BrokerId>,
    blocked: BTreeSet<BrokerId>,
}

impl HeartbeatSchedule {
    fn new(now: Instant) -> Self {
        Self {
            next_round: now,
            next_slow: now,
            last: now,
            in_flight: BTreeMap::new(),
            early: BTreeSet::new(),
            blocked: BTreeSet::new(),
        }
    }

    /// Starts a regular round, and returns the peers that are due in it.
    fn start_round(&mut self, now: Instant, targets: &[(BrokerId, Pace)]) -> Vec<BrokerId> {
        let is_slow_round = now >= self.next_slow;
        if is_slow_round {
            self.next_slow = now + Pace::Slow.interval();
        }
        let due = targets
            .iter()
            .filter(|(_, pace)| is_slow_round || *pace == Pace::Fast);
        let due: Vec<BrokerId> = due.map(|(peer, _)| *peer).collect();
        self.next_round = self.next_slow.max(now + BEAT_EVERY);
        self.record_sent(now, &due);
        due
    }

    fn add_early(&mut self, peers: Vec<BrokerId>) {
        for peer in peers {
            match self.in_flight.contains_key(&peer) {
                true => self.blocked.insert(peer),
                false => self.early.insert(peer),
            };
        }
    }

    /// Returns the peers that are due an early heartbeat.
    fn take_early(&mut self, now: Instant) -> Vec<BrokerId> {
        if now < self.last + HEARTBEAT_INTERVAL_MIN {
            return Vec::new();
        }
        let due: Vec<BrokerId> = self.early.iter().copied().collect();
        self.record_sent(now, &due);
        due
    }

    fn record_sent(&mut self, now: Instant, peers: &[BrokerId]) {
        for peer in peers {
            self.early.remove(peer);
            self.blocked.remove(peer);
            *self.in_flight.entry(*peer).or_default() += 1;
            // Any heartbeat may be a fast one, which must be followed by another one soon.
            (self.last, self.next_round) = (now, self.next_round.min(now + BEAT_EVERY));
        }
    }

    fn record_response(&mut self, peer: BrokerId) {
        if let Some(count) = self.in_flight.get_mut(&peer) {
            *count -= 1;
            if *count == 0 {
                self.in_flight.remove(&peer);
                self.early.extend(self.blocked.take(&peer));
            }
        }
    }

    /// Returns when the next heartbeat is due.
    fn wake(&self) -> Instant {
        match self.early.is_empty() {
            true => self.next_round,
            false => self.next_round.min(self.last + HEARTBEAT_INTERVAL_MIN),
        }
    }
}

impl Node {
    /// Sends heartbeats until the future is dropped.
    pub(super) async fn send_heartbeats(self: Arc<Self>) {
        let (mut in_flight, mut schedule) =
            (JoinSet::new(), HeartbeatSchedule::new(Instant::now()));
        let mut probes = JoinSet::new();
        let (mut main_runtime, mut is_stalled) = (Watchdog::default(), false);
        loop {
            let now = Instant::now();
            let (targets, broadcast_at) = {
                let (mut liveness, at) = (self.liveness(), self.now());
                let (early, broadcast_at) = liveness.take_early_targets(at);
                schedule.add_early(early);
                let targets = (now >= schedule.next_round).then(|| liveness.heartbeat_targets(at));
                (targets, broadcast_at)
            };

            let due = match targets {
                Some(targets) => {
                    self.beat_rounds.fetch_add(1, Ordering::Relaxed);
                    let stalled =
                        main_runtime.stalled_checks(self.work_turns.load(Ordering::Relaxed));
                    is_stalled =
                        stalled >= RUNTIME_STALL_ROUNDS_MAX + self.timing().extra_heartbeats();
                    self.release_clients(stalled > 1, is_stalled);
                    if stalled > 0 {
                        // If one thread of the main runtime is blocked while the others are parked,
                        // spawning a task wakes one of them to drive I/O and timers.
                        self.main_runtime().spawn(async {});
                    }
                    schedule.start_round(now, &targets)
                }
                None => schedule.take_early(now),
            };
            while probes.try_join_next().is_some() {}
            for peer in due {
                let probe = self.liveness().start_probe(peer, self.now());
                if let Some(timeout) = probe {
                    probes.spawn(Arc::clone(&self).probe(peer, timeout));
                }
                let node = Arc::clone(&self);
                in_flight.spawn(async move {
                    if !is_stalled {
                        node.send_heartbeat(peer).await;
                    }
                    peer
                });
            }

            let wake = schedule.wake();
            let wake = broadcast_at.map_or(wake, |at| wake.min(self.born + at));
            tokio::select! {
                biased;
                Some(Ok(peer)) = in_flight.join_next(), if !in_flight.is_empty() => schedule.record_response(peer),
                () = self.news.notified() => {}
                () = tokio::time::sleep_until(wake), if self.has_peers() => {}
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
        let heartbeat = self.liveness().heartbeat(to, self.now());
        let pace = heartbeat.extension.pace;
        let request = proto::BeatRequest {
            is_disk_full: self.full_disks.get(self.me),
            lineage: (self.witness().map(|it| it.announced())).unwrap_or_default(),
            ..heartbeat_wire::put_heartbeat(self.me, heartbeat)
        };
        let mut client = link.liveness();
        let call = client.beat(link.request(request));

        // A response that arrives after the lease duration cannot grant a lease, so stop waiting
        // then.
        let (sent, lease) = (Instant::now(), self.timing().lease(pace));
        match timeout(lease, call).await {
            Ok(Ok(reply)) => {
                let mut reply = reply.into_inner();
                if let Some(witness) = self.witness() {
                    witness.hear_peer(std::mem::take(&mut reply.seen_directory), &reply.receipts);
                }
                let time = reply.time_ms.map(Timestamp);
                match heartbeat_wire::response(reply) {
                    Ok(response) => match response.as_ref().and_then(|it| it.base.by) {
                        Some((found, _)) if found != to => link.reject_heartbeat_connection(found),
                        _ => {
                            // After a pause of this process, the reported time is old.
                            if let Some((clock, time)) = self.clock().zip(time)
                                && sent.elapsed() <= lease
                            {
                                clock.observe(to, time);
                            }
                            if let Some(response) = response {
                                self.handle_response(to, response);
                            }
                        }
                    },
                    Err(error) => {
                        tracing::warn!(peer = to.0, %error, "failed to decode a heartbeat response")
                    }
                }
            }
            Ok(Err(status)) => match status.code() {
                tonic::Code::FailedPrecondition => self.log_foreign_broker(to, &status),
                _ => tracing::debug!(peer = to.0, %status, "heartbeat failed"),
            },
            Err(_) => {}
        }
    }

    /// Passes a response to the failure detector, and schedules the resulting work on the main
    /// runtime.
    fn handle_response(self: Arc<Self>, peer: BrokerId, response: HeartbeatResponse) {
        let (reached, has_lease_checks) = {
            let mut liveness = self.liveness();
            let reached = liveness.handle_response(peer, response, self.now());
            (reached, liveness.has_lease_checks())
        };
        // A newly elected leader starts serving this way, once the responses give it a lease.
        if has_lease_checks || reached.is_back {
            self.wake.notify_one();
        }
        if reached != Reached::default() {
            let runtime = self.main_runtime();
            runtime.spawn(async move { self.resume_replication(peer, reached) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEERS: [BrokerId; 2] = [BrokerId(2), BrokerId(3)];

    const INTERVAL: Duration = HEARTBEAT_INTERVAL_MIN;

    #[test]
    fn an_early_heartbeat_is_sent_only_to_peers_that_have_responded() {
        let (began, targets) = (Instant::now(), PEERS.map(|peer| (peer, Pace::Fast)));
        let mut schedule = HeartbeatSchedule::new(began);
        assert_eq!(schedule.start_round(began, &targets), PEERS);
        assert_eq!(schedule.wake(), began + BEAT_EVERY);
        schedule.record_response(PEERS[0]);
        schedule.add_early(PEERS.to_vec());
        let soon = began + INTERVAL;
        assert_eq!(schedule.wake(), soon);
        assert_eq!(schedule.take_early(began), []);
        assert_eq!(schedule.take_early(soon), [PEERS[0]]);
        // The second peer gets the update after it responds, or in the next regular round, which
        // does not wait for responses.
        assert_eq!(schedule.wake(), began + BEAT_EVERY);
        schedule.record_response(PEERS[1]);
        assert_eq!(schedule.wake(), soon + INTERVAL);
        let next = began + BEAT_EVERY;
        assert_eq!(schedule.start_round(next, &targets), PEERS);
        assert_eq!(schedule.wake(), next + BEAT_EVERY);
        assert_eq!(schedule.in_flight[&PEERS[0]], 2);
    }

    #[test]
    fn slow_peers_share_one_round_and_need_no_others() {
        for (second, rounds, heartbeats) in [(Pace::Slow, 20, 20), (Pace::Fast, 100, 110)] {
            let (began, targets) = (Instant::now(), [(PEERS[0], Pace::Slow), (PEERS[1], second)]);
            let (mut schedule, mut sent) = (HeartbeatSchedule::new(began), Vec::new());
            while schedule.next_round < began + Duration::from_secs(10) {
                sent.push(schedule.start_round(schedule.next_round, &targets).len());
            }
            assert_eq!((sent.len(), sent.iter().sum()), (rounds, heartbeats));
        }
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

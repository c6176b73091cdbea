//! Sends this broker's beats to the others.
//!
//! No other work delays beats, which have a thread of their own
//! ([`BeatThread`](crate::raft::transport::beats::BeatThread)). But a broker whose other work stands still sends none,
//! so that others lead its groups, and a broker whose beats stand still ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::state::Node;
use super::watchdog::Watchdog;
use crate::ids::BrokerId;
use crate::raft::liveness::{Ack, BEAT_EVERY, LEASE, Reached};
use crate::raft::transport::{proto, wire};
use crate::sync::broken;

/// A new claim is told at once, but beats are at least this far apart.
const BEAT_AGAIN_AFTER: Duration = Duration::from_millis(5);
/// With this many claims, new ones are told half as often: the receiver of a beat looks at all of them.
const CLAIMS_MANY: u32 = 250;
/// The broker sends no beats after this many rounds in which its other work stood still. Others then lead its groups.
/// Rounds are counted, not time, since the whole process may have stood still.
const WORK_STILL_MAX: u32 = 10;
/// The broker ends after this many looks of the failure detector without a beat: it neither hears nor is heard.
const BEATS_STILL_MAX: u32 = 100;

/// Which peers get a beat, and when.
struct BeatSchedule {
    next: Instant,
    last: Instant,
    /// How many beats to a peer are not answered yet.
    under_way: BTreeMap<BrokerId, u32>,
    /// Peers that have to be told something before the next round.
    early: BTreeSet<BrokerId>,
}

impl BeatSchedule {
    fn new(now: Instant) -> Self {
        Self { next: now, last: now, under_way: BTreeMap::new(), early: BTreeSet::new() }
    }

    /// Returns the peers that get a beat now, and whether it is time for a full round. Between rounds, a peer that has
    /// not answered its last beat gets none: news for it gathers meanwhile.
    fn due(&mut self, now: Instant, peers: &[BrokerId]) -> (Vec<BrokerId>, bool) {
        let is_round = now >= self.next;
        let is_due = |peer: &BrokerId| is_round || (self.early.contains(peer) && !self.under_way.contains_key(peer));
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

    fn answered(&mut self, peer: BrokerId) {
        if let Some(count) = self.under_way.get_mut(&peer) {
            *count -= 1;
            if *count == 0 {
                self.under_way.remove(&peer);
            }
        }
    }

    /// When the next beat is due, if this broker has `claims` claims.
    fn wake(&self, claims: usize) -> Instant {
        if self.early.iter().all(|peer| self.under_way.contains_key(peer)) {
            return self.next;
        }
        let claims = u32::try_from(claims).unwrap_or(u32::MAX);
        self.next.min(self.last + BEAT_AGAIN_AFTER * (1 + claims / CLAIMS_MANY))
    }
}

impl Node {
    /// Sends beats until the future is dropped.
    pub(super) async fn send_beats(self: Arc<Self>) {
        let (mut beats, mut rounds, mut work) =
            (JoinSet::new(), BeatSchedule::new(Instant::now()), Watchdog::default());
        let mut is_still = false;
        loop {
            let peers: Vec<BrokerId> = self.liveness().peers().collect();
            let (due, is_round) = rounds.due(Instant::now(), &peers);
            if is_round {
                self.beat_rounds.fetch_add(1, Ordering::Relaxed);
                is_still = work.still(self.work_turns.load(Ordering::Relaxed)) >= WORK_STILL_MAX;
                // If a thread of the other runtime is blocked while the rest sleep, this wakes one for I/O and timers.
                self.work().spawn(async {});
            }
            for peer in due {
                let node = Arc::clone(&self);
                beats.spawn(async move {
                    if !is_still {
                        node.beat(peer).await;
                    }
                    peer
                });
            }
            let claims = self.liveness().claims_count();
            tokio::select! {
                biased;
                Some(Ok(peer)) = beats.join_next(), if !beats.is_empty() => rounds.answered(peer),
                () = self.news.notified() => rounds.early.extend(peers),
                () = tokio::time::sleep_until(rounds.wake(claims)), if !peers.is_empty() => {}
            }
        }
    }

    /// Notes that the broker's other work goes on, and checks that its beats do.
    pub(super) fn turn(&self, beats: &mut Watchdog, is_look: bool) {
        self.work_turns.fetch_add(1, Ordering::Relaxed);
        if is_look && self.has_peers() && beats.still(self.beat_rounds.load(Ordering::Relaxed)) == BEATS_STILL_MAX {
            broken("the thread that sends beats stands still");
        }
    }

    /// The runtime of the broker's other work.
    fn work(&self) -> Handle {
        self.work.clone().unwrap_or_else(Handle::current)
    }

    async fn beat(self: Arc<Self>, to: BrokerId) {
        let Some(link) = self.peers.link(to) else { return };
        let beat = {
            let now = self.now();
            self.liveness().beat(to, now)
        };
        let mut client = link.liveness();
        let beat = proto::BeatRequest { is_disk_full: self.full_disks.get(self.me), ..wire::put_beat(self.me, beat) };
        let call = client.beat(link.request(beat));
        // An answer that comes later than this gives no lease.
        match timeout(LEASE, call).await {
            Ok(Ok(reply)) => match wire::ack(&reply.into_inner()) {
                Ok(Ack { by: Some((found, _)), .. }) if found != to => link.reject_heartbeat_connection(found),
                Ok(ack) => {
                    let now = self.now();
                    let reached = self.liveness().acked(to, ack, now);
                    self.follow_up(to, reached);
                }
                Err(error) => tracing::warn!(peer = to.0, %error, "an answer to a heartbeat cannot be read"),
            },
            Ok(Err(status)) => {
                link.heartbeat_refused(&status);
                match status.code() {
                    tonic::Code::FailedPrecondition => self.say_stranger(to, &status),
                    _ => tracing::debug!(peer = to.0, %status, "a beat was not answered"),
                }
            }
            Err(_) => {}
        }
    }

    /// Does what follows from an ack, on the runtime of the broker's other work.
    fn follow_up(self: Arc<Self>, peer: BrokerId, reached: Reached) {
        if reached != Reached::default() {
            let node = Arc::clone(&self);
            self.work().spawn(async move { node.reach(peer, reached) });
        }
        // A task that is queued already sees what this ack has changed, too.
        if !self.served().pending.is_empty() && !self.looks_at_pending.swap(true, Ordering::Relaxed) {
            self.work().spawn(async move {
                self.looks_at_pending.store(false, Ordering::Relaxed);
                // A leader that has just been elected serves from here on.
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
    fn news_goes_at_once_to_a_peer_that_has_answered() {
        let began = Instant::now();
        let mut rounds = BeatSchedule::new(began);
        assert_eq!(rounds.due(began, &PEERS), (PEERS.to_vec(), true));
        assert_eq!(rounds.wake(0), began + BEAT_EVERY);
        rounds.answered(PEERS[0]);
        rounds.early.extend(PEERS);
        let soon = began + BEAT_AGAIN_AFTER;
        assert_eq!(rounds.wake(0), soon);
        assert_eq!(rounds.wake(1_000), began + BEAT_AGAIN_AFTER * 5);
        assert_eq!(rounds.due(soon, &PEERS), (vec![PEERS[0]], false));
        // The other peer is told when it has answered, or with the next round, which waits for no answer.
        assert_eq!(rounds.wake(0), began + BEAT_EVERY);
        rounds.answered(PEERS[1]);
        assert_eq!(rounds.wake(0), soon + BEAT_AGAIN_AFTER);
        let next = began + BEAT_EVERY;
        assert_eq!(rounds.due(next, &PEERS), (PEERS.to_vec(), true));
        assert_eq!((rounds.wake(0), rounds.under_way[&PEERS[0]]), (next + BEAT_EVERY, 2));
    }

    #[test]
    fn a_counter_that_rises_is_not_still() {
        let mut turns = Watchdog::default();
        assert_eq!([1, 2, 2, 2, 3, 3].map(|count| turns.still(count)), [0, 0, 1, 2, 0, 1]);
    }
}

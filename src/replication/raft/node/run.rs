//! The loop that drives the failure detector and acts on its decisions.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::PartitionId;
use ottla_base::sync::end_broker_on_panic;
use ottla_net::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::state::Node;
use super::watchdog::Watchdog;
use crate::liveness::{BEAT_EVERY, Due, Reached};
use crate::transport::elections;

/// The polling interval while elections or lease checks are pending.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The polling interval of a broker without peers, where no other broker could take over its groups.
const SINGLE_BROKER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// On every Nth tick, the node checks the groups that are awake.
const AWAKE_CHECK_TICKS: u32 = 5;

impl Node {
    /// Sends heartbeats and starts elections until the future is dropped.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let beats = self.peers.beats().unwrap_or_else(Handle::current);
            // The `JoinSet` aborts these tasks when this future is dropped.
            let mut tasks = JoinSet::new();
            let heartbeats = Arc::clone(&self).send_heartbeats();
            tasks.spawn_on(
                end_broker_on_panic("the heartbeat task", heartbeats),
                &beats,
            );
            let resync = Arc::clone(&self).resync_replicas();
            tasks.spawn(end_broker_on_panic("the replica comparison task", resync));

            let (mut last_tick, mut ticks) = (None, 0u32);
            let mut heartbeat_thread = Watchdog::default();
            // A follower lags if it takes longer than from one check to the next.
            let check_ticks = AWAKE_CHECK_TICKS + self.timing().extra_heartbeats() / 2;
            loop {
                let interval = match self.has_peers() {
                    true => BEAT_EVERY,
                    false => SINGLE_BROKER_POLL_INTERVAL,
                };
                let now = Instant::now();
                let is_tick = last_tick.is_none_or(|last| now >= last + interval);
                self.record_progress(&mut heartbeat_thread, is_tick);
                if is_tick {
                    // A pause of the whole process is no evidence against the disk or a link.
                    let step = last_tick
                        .replace(now)
                        .map_or(Duration::ZERO, |last| now - last);
                    self.assess(step.min(2 * interval));
                    if ticks.is_multiple_of(check_ticks) {
                        self.check_awake_groups(ticks.is_multiple_of(2 * check_ticks));
                    }
                    self.claim_begun();
                    self.refresh_some_unserved();
                    ticks = ticks.wrapping_add(1);
                }

                self.send_election_requests(&mut tasks);
                while tasks.try_join_next().is_some() {}
                let next_tick = last_tick.unwrap_or(now) + interval;
                let wake = self
                    .poll_detector()
                    .map_or(next_tick, |at| at.min(next_tick));
                drop(tokio::time::timeout_at(wake, self.wake.notified()).await);
            }
        })
    }

    /// Acts on the failure detector's decisions. Returns when it needs to be polled again.
    fn poll_detector(&self) -> Option<Instant> {
        for due in self.due() {
            self.act(due);
        }
        self.refresh_changed();

        let mut liveness = self.liveness();
        let changes = liveness.take_reachability_changes();
        let is_busy = liveness.has_pending_elections() || liveness.has_lease_checks();
        let suspects_at = liveness.suspects_at().map(|at| self.born + at);
        self.notify_heartbeats(liveness);

        for (peer, is_reachable) in changes {
            self.log_reachability(peer, is_reachable);
            if is_reachable {
                // A leader hibernates without waiting for an unreachable follower.
                let reached = Reached {
                    is_back: true,
                    opened: Vec::new(),
                };
                self.resume_replication(peer, reached);
            }
        }
        let busy = is_busy.then(|| Instant::now() + BUSY_POLL_INTERVAL);
        busy.into_iter().chain(suspects_at).min()
    }

    /// Checks the groups that are awake for changed votes, lost leadership and lagging followers.
    /// With `prompts`, also sends a Raft heartbeat if a lagging follower is reachable.
    fn check_awake_groups(&self, prompts: bool) {
        for group in self.awake.groups_to_poll() {
            self.liveness().recheck_claims(group);
            let Some(replica) = self.confirm_claim(group) else {
                self.lag.lock().remove(group);
                continue;
            };
            if !self.has_peers() && self.lag.lock().is_empty() {
                continue;
            }

            let lagging = self.lag.lock().update(group, &*replica);
            let is_reachable = lagging.iter().any(|broker| self.is_alive(*broker));
            lagging
                .iter()
                .for_each(|broker| self.request_probe(*broker));
            self.liveness().set_lagging(group, lagging);
            if prompts && is_reachable && group != PartitionId::CONTROLLER {
                self.act(Due::Heartbeat(group));
            }
        }
    }

    fn send_election_requests(&self, tasks: &mut JoinSet<()>) {
        let requests = self.election_requests.lock().take();
        for (broker, groups) in requests {
            let link = self.peers.link(broker);
            if let Some(link) = link.filter(|_| self.is_reported_alive(broker)) {
                tasks.spawn(async move { elections::request(&link, &groups).await });
            }
        }
    }
}

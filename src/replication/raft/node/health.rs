//! Samples the disk, probes links, and reports which brokers are degraded (`replication-timing.md`).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::BrokerId;
use ottla_log::disk::{Disk, PendingIo};
use ottla_net::Accepted;
use tokio::time::Instant;

use super::cluster_clock::ClusterClock;
use super::directory_witness::DirectoryWitness;
use super::state::Node;
use crate::liveness::{BrokerHealth, Timing};

const CUT_OFF_FOR: Duration = Duration::from_millis(100);
const PROBES_WAIT_MAX: Duration = Duration::from_secs(4);
const PROBES_POLL_INTERVAL: Duration = Duration::from_millis(20);
const DISK_PROBE_INTERVAL_MIN: Duration = Duration::from_secs(1);

impl Node {
    /// Sets the failure timeout, and that of the previous process. Must be called before any other
    /// method, after durably recording that the next process inherits at least `timing`.
    pub fn set_timing(&self, timing: Timing, inherited: Timing) {
        self.peers.timing.get_or_init(|| timing);
        self.liveness().set_timing(timing, inherited);
    }

    /// Returns the timing that follows from this broker's failure timeout.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.peers.timing()
    }

    /// Sets the disk whose stalls make this broker degraded.
    pub fn watch_disk(&self, disk: &Arc<dyn Disk>) {
        self.disk.get_or_init(|| Arc::downgrade(disk));
    }

    /// Sets what heartbeats carry about this broker's data directory and its wall clock.
    pub fn watch_machine(&self, witness: &Arc<DirectoryWitness>, clock: &Arc<ClusterClock>) {
        (self.peers.witness).get_or_init(|| (self.me, Arc::clone(witness)));
        self.clock.get_or_init(|| Arc::clone(clock));
    }

    /// Returns the witness that [`Self::watch_machine`] has set.
    #[must_use]
    pub fn witness(&self) -> Option<&DirectoryWitness> {
        self.peers.witness.get().map(|(_, witness)| &**witness)
    }

    /// Returns the clock that [`Self::watch_machine`] has set.
    #[must_use]
    pub fn clock(&self) -> Option<&ClusterClock> {
        self.clock.get().map(Arc::as_ref)
    }

    /// Returns whether a broker's replicas can store and acknowledge a write. Every report of health
    /// uses this, and so does a leader that decides whether to accept records.
    #[must_use]
    pub fn can_write(&self, broker: BrokerId) -> bool {
        let mut health = self.health(broker);
        health.is_disk_full &= !self.flaws.has(Flaw::FullDiskCountsAsWritable);
        health.can_write()
    }

    /// Sets how much of the local disk is in use.
    pub fn set_disk_use(&self, percent: u8, is_full: bool) {
        self.full_disks.set(self.me, Some(is_full));
        self.liveness().set_disk_use(percent, is_full);
    }

    /// Returns this broker's health, or what another one has last reported.
    #[must_use]
    pub fn health(&self, broker: BrokerId) -> BrokerHealth {
        let mut health = self.read_liveness().health(broker);
        // A broker of release 0.4.0 reports only this while it starts.
        health.is_disk_full |= health == BrokerHealth::default() && self.full_disks.is_full(broker);
        health
    }

    /// Returns whether this broker is degraded. Takes no lock.
    #[must_use]
    pub fn is_degraded(&self) -> bool {
        self.is_degraded.load(Relaxed)
    }

    /// Returns whether this broker is degraded, and its peers may be able to replace it.
    #[must_use]
    pub fn is_being_replaced(&self) -> bool {
        self.is_degraded() && self.has_peers() && !self.read_liveness().are_most_degraded()
    }

    /// Records that a request has waited in vain for a lease. Responses are sent in order, so the
    /// requests behind it have waited as long, and must not start again.
    pub fn note_cut_off(&self) {
        let until = (self.now() + CUT_OFF_FOR).as_millis();
        self.cut_off_until
            .store(until.try_into().unwrap_or(0), Relaxed);
    }

    /// Returns whether [`Self::note_cut_off`] has just been called. Takes no lock.
    #[must_use]
    pub fn is_cut_off(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.born)
            < Duration::from_millis(self.cut_off_until.load(Relaxed))
    }

    /// Returns whether a peer's disk has stalled, or the link to it is poor.
    #[must_use]
    pub fn is_impaired(&self, peer: BrokerId) -> bool {
        self.liveness().is_impaired(peer)
    }

    /// Returns whether a peer is offline, and last reported that its disk was blocked.
    #[must_use]
    pub fn has_failed_on_disk(&self, peer: BrokerId) -> bool {
        self.liveness().has_failed_on_disk(peer)
    }

    /// Returns the running peers to which the link is poor.
    #[must_use]
    pub fn poor_links(&self) -> Vec<BrokerId> {
        self.liveness().poor_links()
    }

    /// Returns for how long the local disk's I/O has been blocked.
    #[must_use]
    pub fn disk_delay(&self) -> Duration {
        self.liveness().disk_delay()
    }

    /// Returns whether a broker is reachable over a good link, and neither degraded nor stopping.
    #[must_use]
    pub fn can_lead(&self, broker: BrokerId) -> bool {
        self.liveness().can_lead(broker)
    }

    /// Asks for a probe of the link to a peer, because a request to it is overdue.
    pub fn request_probe(&self, peer: BrokerId) {
        self.liveness().request_probe(peer);
    }

    /// Starts a write to the disk, unless the last one is pending or more recent than `interval`. An
    /// idle disk that has stalled shows in [`Self::health`] only then.
    pub fn probe_disk(&self, interval: Duration) {
        let (guard, now) = (Arc::new(()), self.now());
        {
            let mut last = self.disk_probe.lock();
            if last
                .as_ref()
                .is_some_and(|(at, it)| now < *at + interval || it.strong_count() > 0)
            {
                return;
            }
            *last = Some((now, Arc::downgrade(&guard)));
        }
        if let Some(witness) = self.witness() {
            witness.probe_disk(guard);
        }
    }

    fn awaits_disk_probe(&self) -> bool {
        let is_pending =
            (self.disk_probe.lock().as_ref()).is_some_and(|it| it.1.strong_count() > 0);
        is_pending && !self.health(self.me).is_disk_stalled
    }

    /// Probes the disk and the links to all neighbors, which nothing else does while they are idle.
    /// The result shows in [`Self::health`] and [`Self::poor_links`].
    pub async fn probe_links(&self) {
        self.probe_disk(DISK_PROBE_INTERVAL_MIN);
        self.liveness().request_all_probes();
        self.notify_heartbeats(self.liveness());
        let deadline = self.now() + PROBES_WAIT_MAX + 2 * self.timing().extra();
        let awaits_links = || self.liveness().awaits_probes();
        while self.now() < deadline && (awaits_links() || self.awaits_disk_probe()) {
            tokio::time::sleep(PROBES_POLL_INTERVAL).await;
        }
    }

    /// Returns whether the link to a running peer is poor or down, although neither end is degraded.
    #[must_use]
    pub fn has_cut_off_peer(&self) -> bool {
        self.liveness().has_cut_off_peer(self.now())
    }

    pub(super) async fn probe(self: Arc<Self>, peer: BrokerId, timeout: Duration) {
        let has_passed = match self.peers.link(peer) {
            Some(link) => link.probe(timeout).await,
            None => None,
        };
        self.liveness().finish_probe(peer, has_passed);
    }

    fn pending_io(&self) -> PendingIo {
        self.disk
            .get()
            .and_then(|it| Some(it.upgrade()?.pending_io()))
            .unwrap_or_default()
    }

    /// Sets the client connections that are ended once a blocked leader has been replaced.
    pub fn watch_clients(&self, listeners: Vec<Arc<Accepted>>) {
        self.clients.get_or_init(|| listeners);
    }

    /// Disconnects the clients that would otherwise wait for their timeouts. Runs on the heartbeat
    /// thread, because the disk may block all others. Logs nothing for the same reason.
    pub(super) fn release_clients(&self, is_runtime_stalled: bool, is_silent: bool) {
        if is_runtime_stalled {
            let io = self.pending_io();
            self.liveness().record_blocked_runtime(io);
        }
        let are_stranded = self.liveness().take_stranded_clients(is_silent);
        if are_stranded {
            self.clients
                .get()
                .into_iter()
                .flatten()
                .for_each(|it| it.disconnect());
        }
    }

    /// Judges the disk and the links, `step` after the previous call, and logs the changes.
    pub(super) fn assess(&self, step: Duration) {
        if let Some(clock) = self.clock() {
            clock.tick(self.has_peers());
        }
        let io = self.pending_io();
        let changes = self.liveness().assess(io, step, self.now());
        for (BrokerId(broker), before, after) in changes {
            if broker == self.me.0 {
                self.is_degraded.store(after.cause.is_some(), Relaxed);
            }
            if let Some(cause) = after.cause.filter(|_| before.cause != after.cause) {
                tracing::warn!(broker, cause, "a broker is degraded");
            }
            if after.has_poor_link && !before.has_poor_link {
                tracing::warn!(broker, "the link to a broker is poor");
            }
            let [was_bad, is_bad] =
                [before, after].map(|it| it.cause.is_some() || it.has_poor_link);
            if was_bad && !is_bad && self.is_alive(BrokerId(broker)) {
                tracing::info!(broker, "a broker has recovered");
            }
        }
    }
}

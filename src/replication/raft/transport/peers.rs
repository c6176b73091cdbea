//! Manages the links to the other brokers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_base::flaws::Flaws;
use ottla_base::ids::{BrokerId, PartitionId};
use ottla_base::sync::RwLock;
use ottla_net::Network;
use ottla_net::rate_limit::RateLimit;
use tokio::runtime::Handle;

use super::append_stream::AppendStream;
use super::disconnects::{Ended, EndedHook};
use super::link::Link;
use crate::liveness::Timing;
use crate::node::directory_witness::DirectoryWitness;
use crate::shard::Shard;
use crate::shards::Shards;

/// The maximum number of framed append streams to one peer. More shards share streams.
pub(super) const STREAMS_MAX: usize = 4;

/// The links to all peers. Each link connects on first use.
pub struct Peers {
    network: Arc<dyn Network>,
    cluster: String,
    links: RwLock<BTreeMap<BrokerId, Arc<Link>>>,
    ended: Ended,
    pace: RateLimit,
    receiving: RateLimit,
    beats: Option<Handle>,
    shard_count: OnceLock<usize>,
    shards: OnceLock<Shards>,
    closes_idle: Arc<AtomicBool>,
    /// Set by the node.
    pub(crate) flaws: OnceLock<Flaws>,
    pub(crate) timing: OnceLock<Timing>,
    pub(crate) witness: OnceLock<(BrokerId, Arc<DirectoryWitness>)>,
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Peers of {}", self.cluster)
    }
}

impl Peers {
    /// Creates an empty set of peers for a cluster. Replication to new replicas is not throttled.
    #[must_use]
    pub fn new(network: Arc<dyn Network>, cluster: &str) -> Arc<Self> {
        Self::paced(network, cluster, 0, None)
    }

    /// Like [`Peers::new`], but throttles replication to new replicas to a total of
    /// `bytes_per_second`, and sends heartbeats on the runtime `beats`.
    #[must_use]
    pub fn paced(
        network: Arc<dyn Network>,
        cluster: &str,
        bytes_per_second: u64,
        beats: Option<Handle>,
    ) -> Arc<Self> {
        let (pace, cluster) = (RateLimit::new(bytes_per_second), cluster.to_owned());
        Arc::new(Self {
            network,
            cluster,
            links: RwLock::default(),
            ended: Ended::default(),
            pace,
            receiving: RateLimit::new(0),
            beats,
            shard_count: OnceLock::new(),
            shards: OnceLock::new(),
            closes_idle: Arc::default(),
            flaws: OnceLock::new(),
            timing: OnceLock::new(),
            witness: OnceLock::new(),
        })
    }

    /// Returns the runtime on which heartbeats are sent, or `None` if they use the main runtime.
    pub fn beats(&self) -> Option<Handle> {
        self.beats.clone()
    }

    /// Throttles replication to new replicas to at most this rate. `None` restores the limit that
    /// was configured at startup.
    pub fn bound_pace(&self, bytes_per_second: Option<u64>) {
        self.pace.bound(bytes_per_second);
    }

    /// Returns the throttle for what this broker's new replicas receive.
    pub const fn receiving(&self) -> &RateLimit {
        &self.receiving
    }

    /// Sets the number of shards that run the partitions' Raft groups. With 0, the default, there
    /// is one for every two worker threads. Has no effect once a group has started.
    pub fn set_shards(&self, count: usize) {
        self.shard_count.get_or_init(|| count);
    }

    /// Sets whether idle connections are closed. A small cluster keeps them ready for a failover.
    pub(crate) fn set_closes_idle(&self, closes_idle: bool) {
        self.closes_idle.store(closes_idle, Ordering::Relaxed);
    }

    /// Returns the number of task polls on all shards.
    #[must_use]
    pub fn shard_polls(&self) -> u64 {
        let all = self.shards.get().into_iter().flat_map(Shards::all);
        all.map(|shard| shard.polls()).sum()
    }

    /// Returns each shard's name, and the time for which it has run tasks.
    pub fn shard_busy_times(&self) -> impl Iterator<Item = (String, std::time::Duration)> {
        self.shards.get().into_iter().flat_map(Shards::busy_times)
    }

    /// Completes once every shard has run a task, which shows that none is stuck.
    pub async fn probe_shards(&self) {
        for shard in self.shards().all() {
            shard.task_group().run(async {}).await;
        }
    }

    fn shards(&self) -> &Shards {
        let count = || self.shard_count.get().copied().unwrap_or(0);
        self.shards
            .get_or_init(|| Shards::new(count(), self.flaws()))
    }

    pub(crate) fn shard_of(&self, group: PartitionId) -> &Arc<Shard> {
        self.shards().of(group)
    }

    /// Returns the stream on `link` that carries a group's sessions.
    pub(super) fn append_stream(&self, link: &Link, group: PartitionId) -> Arc<AppendStream> {
        // The controller uses gRPC, so that it does not depend on the partitions' shards.
        let framed = (group != PartitionId::CONTROLLER).then(|| {
            let number = self.shards().number_of(group) % STREAMS_MAX;
            (number, self.shards().get(number))
        });
        link.append_stream(framed, self.witness.get())
    }

    pub(crate) fn timing(&self) -> Timing {
        self.timing.get().copied().unwrap_or_default()
    }

    pub(super) fn flaws(&self) -> Flaws {
        self.flaws.get().copied().unwrap_or_default()
    }

    /// Returns the throttle for replication to new replicas.
    pub(super) fn pace(&self) -> &RateLimit {
        &self.pace
    }

    /// Sets the hook that is called as soon as a connection to a peer closes. Call this only once.
    pub fn on_ended(&self, hook: EndedHook) {
        self.ended.set(hook);
    }

    /// Polls for connections that have closed, even if their readers have not noticed yet.
    pub fn look_for_ended(&self) {
        self.ended.look(tokio::time::Instant::now);
    }

    /// Sets the address (`host:port`) of a broker's inter-broker listener. Aborts in-flight appends
    /// to its previous address.
    ///
    /// # Errors
    /// Fails if `address` is invalid.
    pub fn set_address(
        &self,
        broker: BrokerId,
        address: &str,
    ) -> Result<(), tonic::transport::Error> {
        if self
            .link(broker)
            .is_some_and(|link| link.address() == address)
        {
            return Ok(());
        }
        let link = Link::new(
            Some(broker),
            address,
            &self.cluster,
            &self.network,
            (&self.ended, &self.closes_idle),
            self.beats.as_ref(),
            (self.flaws(), self.timing()),
        )?;
        let before = self.links.write().insert(broker, link);
        if let Some(before) = before {
            before.break_off();
        }
        Ok(())
    }

    /// Removes a broker that has left the cluster, and aborts in-flight appends to it.
    pub fn remove(&self, broker: BrokerId) {
        let gone = self.links.write().remove(&broker);
        if let Some(gone) = gone {
            gone.break_off();
        }
    }

    /// Returns all peers and their addresses.
    #[must_use]
    pub fn addresses(&self) -> Vec<(BrokerId, String)> {
        let links = self.links.read();
        links
            .iter()
            .map(|(broker, link)| (*broker, link.address().to_owned()))
            .collect()
    }

    /// Returns whether clients may still resolve a broker's name to its previous IP address.
    #[must_use]
    pub fn has_just_moved(&self, broker: BrokerId) -> bool {
        let both = self.network.hints().zip(self.link(broker));
        both.is_some_and(|(hints, link)| hints.may_be_cached(link.address()))
    }

    /// Returns the link to a broker, if its address is known.
    #[must_use]
    pub fn link(&self, broker: BrokerId) -> Option<Arc<Link>> {
        self.links.read().get(&broker).cloned()
    }
}

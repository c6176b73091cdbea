//! The brokers that this one talks to.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use ottla_base::flaws::Flaws;
use ottla_base::ids::BrokerId;
use ottla_base::sync::RwLock;
use ottla_net::Network;
use tokio::runtime::Handle;

use super::disconnects::{Ended, EndedHook};
use super::link::Link;
use super::rate_limit::RateLimit;

/// The links to all peers, which connect when first used.
pub struct Peers {
    network: Arc<dyn Network>,
    cluster: String,
    links: RwLock<BTreeMap<BrokerId, Arc<Link>>>,
    ended: Ended,
    pace: RateLimit,
    beats: Option<Handle>,
    /// Set by the node.
    pub(crate) flaws: OnceLock<Flaws>,
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Peers of {}", self.cluster)
    }
}

impl Peers {
    /// The peers of a cluster, none yet. New replicas are filled without a limit.
    #[must_use]
    pub fn new(network: Arc<dyn Network>, cluster: &str) -> Arc<Self> {
        Self::paced(network, cluster, 0, None)
    }

    /// As [`Peers::new`], but fills new replicas at `bytes_per_second`, over all of them, and sends
    /// beats on `beats`.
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
            beats,
            flaws: OnceLock::new(),
        })
    }

    /// The runtime on which beats are sent; none: that of all other work.
    pub fn beats(&self) -> Option<Handle> {
        self.beats.clone()
    }

    /// Fills new replicas at this many bytes a second at most; none: at the limit from the start.
    pub fn bound_pace(&self, bytes_per_second: Option<u64>) {
        self.pace.bound(bytes_per_second);
    }

    pub(super) fn flaws(&self) -> Flaws {
        self.flaws.get().copied().unwrap_or_default()
    }

    /// How fast new replicas are filled.
    pub(super) fn pace(&self) -> &RateLimit {
        &self.pace
    }

    /// Sets the hook that is told at once when a connection to a peer has ended. To be called once.
    pub fn on_ended(&self, hook: EndedHook) {
        self.ended.set(hook);
    }

    /// Looks for connections that have ended, even if their end was not read yet.
    pub fn look_for_ended(&self) {
        self.ended.look(tokio::time::Instant::now);
    }

    /// Sets the address (`host:port`) where a broker listens for its peers. Gives up what is under
    /// way to an old one.
    ///
    /// # Errors
    /// If `address` is none.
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
            &self.ended,
            self.beats.as_ref(),
            self.flaws(),
        )?;
        let before = self.links.write().insert(broker, link);
        if let Some(before) = before {
            before.break_off();
        }
        Ok(())
    }

    /// Removes a broker that has left, and gives up what is under way to it.
    pub fn remove(&self, broker: BrokerId) {
        let gone = self.links.write().remove(&broker);
        if let Some(gone) = gone {
            gone.break_off();
        }
    }

    /// All peers and their addresses.
    #[must_use]
    pub fn addresses(&self) -> Vec<(BrokerId, String)> {
        let links = self.links.read();
        links
            .iter()
            .map(|(broker, link)| (*broker, link.address().to_owned()))
            .collect()
    }

    /// The link to a broker, if its address is known.
    #[must_use]
    pub fn link(&self, broker: BrokerId) -> Option<Arc<Link>> {
        self.links.read().get(&broker).cloned()
    }
}

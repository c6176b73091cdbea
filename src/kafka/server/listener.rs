//! The runtime state of a Kafka listener.

use std::net::IpAddr;
use std::sync::atomic::AtomicUsize;

use ottla_config::{HostPort, IpNet, Listener};

/// The name of the listener and of the user of a broker's own requests. No configured listener can have it.
pub(crate) const TUNNEL: &str = "(broker)";

/// One of this broker's listeners.
#[derive(Debug)]
pub struct OpenListener {
    /// The listener's configuration.
    pub config: Listener,
    /// The address advertised to clients.
    pub advertised: HostPort,
    /// The number of connections on this listener that have not authenticated yet.
    pub strangers: AtomicUsize,
    /// The networks whose connections start with a PROXY header.
    pub proxies: Vec<IpNet>,
}

impl OpenListener {
    /// Returns whether connections from an address start with a PROXY header.
    #[must_use]
    pub fn is_proxy(&self, address: IpAddr) -> bool {
        self.proxies
            .iter()
            .any(|it| it.contains(&address.to_canonical()))
    }
}

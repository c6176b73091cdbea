//! The runtime state of a Kafka listener.

use std::sync::atomic::AtomicUsize;

use ottla_config::{HostPort, Listener};

/// One of this broker's listeners.
#[derive(Debug)]
pub struct OpenListener {
    /// The listener's configuration.
    pub config: Listener,
    /// The address advertised to clients.
    pub advertised: HostPort,
    /// The number of connections on this listener that have not authenticated yet.
    pub strangers: AtomicUsize,
}

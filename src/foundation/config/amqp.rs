//! The settings of the AMQP port.

use crate::HostPort;

/// The `[amqp]` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Amqp {
    /// Where the port listens, if it is open.
    pub listen: Option<HostPort>,
    /// Whether the port uses TLS.
    pub tls: bool,
    /// The maximum number of connections.
    pub connections: u32,
    /// The memory for connections, links and their messages.
    pub memory_bytes: u64,
    /// How long a consumer may hold messages without settling any.
    pub unsettled_timeout_ms: u64,
}

impl Default for Amqp {
    fn default() -> Self {
        Self {
            listen: None,
            tls: false,
            connections: 10_000,
            memory_bytes: 512 << 20,
            unsettled_timeout_ms: 3_600_000,
        }
    }
}

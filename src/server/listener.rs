//! A listener, as its connections and the handlers see it.

use std::sync::atomic::AtomicUsize;

use crate::config::{HostPort, Listener};

/// One of this broker's listeners.
#[derive(Debug)]
pub struct OpenListener {
    /// What the operator has set.
    pub config: Listener,
    /// Where clients are told to connect.
    pub advertised: HostPort,
    /// How many of its connections have not signed in yet.
    pub strangers: AtomicUsize,
}

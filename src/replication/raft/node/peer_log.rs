//! Logs changes in the status of other brokers for operators.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_base::ids::BrokerId;
use tokio::time::Instant;

use super::state::Node;

/// The minimum interval between log messages about a peer address that reaches a broker of another
/// cluster.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(30);

impl Node {
    /// Logs that a broker has become reachable or unreachable.
    pub(super) fn log_reachability(&self, peer: BrokerId, is_reachable: bool) {
        if is_reachable {
            tracing::info!(broker = peer.0, "a broker is reachable");
        } else {
            self.suspicions.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(broker = peer.0, "a broker is unreachable");
        }
    }

    /// Logs that a peer's address reaches a broker of another cluster. That broker's responses are
    /// ignored.
    pub(super) fn log_foreign_broker(&self, at: BrokerId, status: &tonic::Status) {
        let should_log = {
            let mut logged_at = self.foreign_logged_at.lock();
            let should_log = logged_at
                .get(&at)
                .is_none_or(|logged_at| logged_at.elapsed() > LOG_REPEAT_INTERVAL);
            if should_log {
                logged_at.insert(at, Instant::now());
            }
            should_log
        };
        if should_log {
            let address = self
                .peers
                .link(at)
                .map(|link| link.address().to_owned())
                .unwrap_or_default();
            tracing::error!(
                broker = at.0,
                address,
                status = status.message(),
                "a peer's address reaches a broker of another cluster: either the peer lost its \
                 data directory and bootstrapped a new cluster, or the address was reassigned; no \
                 data is exchanged with that broker"
            );
        }
    }
}

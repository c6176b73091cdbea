//! Moves the controller's leadership if one bad link cuts a healthy broker off from it. That broker
//! would get neither metadata nor producer ids.

use std::time::Duration;

use ottla_controller::leadership::hand_over;
use tokio::time::Instant;

use super::Reassignment;

/// By then, a broker whose own links have all failed reports that it is degraded.
const CUT_OFF_FOR: Duration = Duration::from_secs(5);
/// Limits the transfers if no voter reaches all brokers.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct ControllerLinks {
    cut_since: Option<Instant>,
    transferred: Option<Instant>,
}

impl ControllerLinks {
    pub(super) async fn check(&mut self, this: &Reassignment) {
        let is_cut = this.controller.leads() && this.node.has_cut_off_peer();
        self.cut_since = is_cut.then(|| self.cut_since.unwrap_or_else(Instant::now));
        if self
            .cut_since
            .is_some_and(|it| it.elapsed() >= this.node.timing().extend(CUT_OFF_FOR))
            && self
                .transferred
                .is_none_or(|it| it.elapsed() >= TRANSFER_INTERVAL)
            && hand_over(&this.node, this.controller.group(), None).await
        {
            tracing::info!("transferring the controller's leadership because of a bad link");
            self.transferred = Some(Instant::now());
        }
    }
}

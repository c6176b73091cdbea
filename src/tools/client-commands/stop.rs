//! The signals that request a graceful shutdown of a command.

use ottla_cli_common::connect::Failure;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Listens for Ctrl-C and SIGTERM.
pub(super) struct StopSignals([Signal; 2]);

impl StopSignals {
    pub(super) fn new() -> Result<Self, Failure> {
        let catch = |kind| {
            signal(kind).map_err(|source| Failure::Io {
                what: "signals",
                source,
            })
        };
        Ok(Self([
            catch(SignalKind::interrupt())?,
            catch(SignalKind::terminate())?,
        ]))
    }

    /// Returns whether a signal has arrived since the last check.
    pub(super) fn is_requested(&mut self) -> bool {
        futures::FutureExt::now_or_never(self.requested()).is_some()
    }

    pub(super) async fn requested(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}

//! Metadata lookups that a hung broker does not hold up.

use std::time::Duration;

use futures::future::select_ok;
use ottla_protocol::messages::MetadataResponse;
use tokio::time::{sleep, timeout};

use super::Client;
use crate::error::ClientError;

/// How long the current broker may take before another one is asked.
const FAILOVER_AFTER: Duration = Duration::from_secs(2);
/// The head start of the first bootstrap broker, which may be the local one.
const HEAD_START: Duration = Duration::from_millis(100);

impl Client {
    /// Like [`Client::metadata`], but switches to the broker that responds first if the current one
    /// is slow or its connection is lost.
    pub(crate) async fn metadata_with_failover(
        &mut self,
        topics: &[&str],
    ) -> Result<MetadataResponse, ClientError> {
        if self.first.is_usable()
            && let Ok(Ok(found)) = timeout(FAILOVER_AFTER, self.metadata(Some(topics), false)).await
        {
            return Ok(found);
        }

        let others = self
            .brokers
            .values()
            .filter(|it| !self.bootstrap.contains(it));
        let mut attempts = Vec::new();
        for address in self.bootstrap.iter().chain(others) {
            let delay = HEAD_START * u32::from(!attempts.is_empty());
            let connect = self.connect_to(address);
            attempts.push(Box::pin(async move {
                sleep(delay).await;
                connect.await
            }));
        }
        self.first = select_ok(attempts).await?.0;
        self.metadata(Some(topics), false).await
    }
}

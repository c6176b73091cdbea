//! Lets the admin port respond while a stalled disk blocks the main runtime.

use std::sync::Arc;
use std::time::Duration;

use ottla_admin_port::{Console, Health};
use ottla_metrics::Metrics;
use ottla_net::BoxFuture;
use ottla_raft::Node;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// How long a scrape waits for a blocked disk before it exports the previous values.
const SCRAPE_DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// Leaves the checks that lock logs to the main runtime, so that they cannot block their caller.
pub(super) struct IsolatedHealth {
    pub(super) inner: Arc<dyn Health>,
    pub(super) main: Handle,
    pub(super) node: Arc<Node>,
    pub(super) metrics: Arc<Metrics>,
}

/// Runs a future on another runtime, and cancels it when dropped. Returns `None` if that runtime
/// has stopped.
pub(super) async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    future: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let mut task = JoinSet::new();
    task.spawn_on(future, runtime);
    task.join_next().await?.ok()
}

impl IsolatedHealth {
    async fn wait_for_blocked_disk(&self) {
        loop {
            tokio::time::sleep(SCRAPE_DISK_TIMEOUT).await;
            if self.node.disk_delay() >= SCRAPE_DISK_TIMEOUT {
                return;
            }
        }
    }
}

impl Health for IsolatedHealth {
    fn healthy(&self) -> Result<(), String> {
        self.inner.healthy()
    }

    fn ready(&self) -> Result<(), String> {
        self.inner.ready()
    }

    fn admits(&self, authorization: Option<&str>) -> bool {
        self.inner.admits(authorization)
    }

    fn console(&self) -> Option<Console> {
        self.inner.console()
    }

    fn caught_up(&self) -> BoxFuture<'_, Result<(), String>> {
        let inner = Arc::clone(&self.inner);
        let check = run_on(&self.main, async move { inner.caught_up().await });
        Box::pin(async { check.await.ok_or("the broker is stopping")? })
    }

    fn update_metrics(&self) -> BoxFuture<'_, ()> {
        let (inner, node, gauges) = (Arc::clone(&self.inner), &self.node, &self.metrics.health);
        Box::pin(async move {
            // A plain timeout would never let the collectors of a large broker finish.
            tokio::select! {
                biased;
                _ = run_on(&self.main, async move { inner.update_metrics().await }) => {}
                () = self.wait_for_blocked_disk() => {}
            }
            let health = node.health(node.me());
            gauges.pending_io_age.set(node.disk_delay().as_secs_f64());
            gauges.disk_stalled.set(health.is_disk_stalled.into());
            gauges.disk_full.set(health.is_disk_full.into());
            gauges.degraded.set(health.is_degraded().into());
        })
    }
}

//! Pushes metrics to an OTLP collector (`admin.otlp`).
//!
//! Only one push of the broker's own metrics is in flight at a time. Each client's metrics get a
//! push of their own, so that the collector cannot reject one client's because of another's.
//!
//! Failed pushes are neither buffered nor retried. Counters and histograms are cumulative, so the
//! next push makes up for a lost one. Shutdown does not wait for a push.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use ottla_admin_port::Health;
use ottla_base::clock::Clock;
use ottla_config::Config;
use ottla_http_client::otlp::Collector;
use ottla_metrics::{Metrics, MetricsOrigin, otlp};
use ottla_server::Context;
use ottla_server::telemetry::QueuedPush;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::partitions::Partitions;
use crate::tasks::stopped;

/// The number of pushes of clients' metrics that can be in flight.
const CLIENT_PUSHES_MAX: usize = 8;
const LOG_INTERVAL: Duration = Duration::from_secs(600);

struct OtlpExporter {
    collector: Arc<Collector>,
    health: Arc<dyn Health>,
    metrics: Arc<Metrics>,
    origin: MetricsOrigin,
    clock: Arc<dyn Clock>,
}

/// Spawns a task that pushes metrics until `stop` becomes true, if a collector is configured.
/// `health` refreshes the metrics that are only collected on demand.
pub(super) fn start(
    config: &Config,
    context: &Context,
    partitions: &Partitions,
    health: Arc<dyn Health>,
    mut stop: watch::Receiver<bool>,
) {
    let Partitions {
        metrics,
        clock,
        tasks,
        ..
    } = partitions;
    let (Some(collector), Some(origin)) = (
        context.security.collector.clone(),
        metrics.origin().cloned(),
    ) else {
        return;
    };
    let pusher = OtlpExporter {
        collector,
        health,
        metrics: Arc::clone(metrics),
        origin,
        clock: Arc::clone(clock),
    };
    let every = Duration::from_secs(config.admin.otlp_seconds.max(1));
    let from_clients = context.telemetry.take_receiver();
    tasks.spawn(async move {
        tokio::select! {
            biased;
            () = stopped(&mut stop) => {}
            () = pusher.run(every) => {}
            () = pusher.forward(from_clients) => {}
        }
    });
}

impl OtlpExporter {
    async fn run(&self, every: Duration) {
        let (mut ticks, mut has_failed, host) = (interval(every), false, self.collector.host());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let pushed = self.push().await;
            self.metrics.pushed(pushed.is_ok());
            match &pushed {
                Err(error) if !has_failed => {
                    tracing::warn!(host, %error, "failed to push metrics to admin.otlp")
                }
                Ok(()) if has_failed => {
                    tracing::info!(host, "resumed pushing metrics to admin.otlp")
                }
                _ => {}
            }
            has_failed = pushed.is_err();
        }
    }

    async fn push(&self) -> Result<(), String> {
        self.health.update_metrics().await;
        let request = otlp::request(&self.metrics.encode(), &self.origin, self.clock.now())?;
        self.send(request.into()).await
    }

    /// Forwards the clients' metrics. Never returns.
    async fn forward(&self, mut queue: Option<mpsc::Receiver<QueuedPush>>) {
        let queued = futures::stream::poll_fn(|task| {
            queue
                .as_mut()
                .map_or(Poll::Pending, |it| it.poll_recv(task))
        });
        let pushes =
            queued.map(|push| async move { (self.send(push.request.clone()).await, push) });
        let (mut pushes, mut logged) =
            (pushes.buffer_unordered(CLIENT_PUSHES_MAX), None::<Instant>);
        while let Some((pushed, _)) = pushes.next().await {
            self.metrics.client_pushed(pushed.is_ok());
            if let Err(error) = pushed
                && logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL)
            {
                logged = Some(Instant::now());
                tracing::warn!(host = self.collector.host(), %error, "failed to push a client's metrics to admin.otlp");
            }
        }
        std::future::pending().await
    }

    async fn send(&self, request: Bytes) -> Result<(), String> {
        match otlp::rejected(&self.collector.push(request).await?) {
            0 => Ok(()),
            points => Err(format!("the collector has rejected {points} points")),
        }
    }
}

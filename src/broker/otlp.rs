//! Pushes metrics to an OTLP collector (`admin.otlp`).
//!
//! Only one push is in flight at a time, and failed pushes are neither buffered nor retried.
//! Counters and histograms are cumulative, so the next push makes up for a lost one. Shutdown does
//! not wait for a push.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_config::Config;
use ottla_http::admin::Health;
use ottla_http::otlp::Collector;
use ottla_metrics::{Metrics, MetricsOrigin, otlp};
use ottla_security::Security;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use crate::partitions::Partitions;
use crate::tasks::stopped;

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
    security: &Security,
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
    let (Some(collector), Some(origin)) = (security.collector.clone(), metrics.origin().cloned())
    else {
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
    tasks.spawn(async move {
        tokio::select! {
            biased;
            () = stopped(&mut stop) => {}
            () = pusher.run(every) => {}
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
        match otlp::rejected(&self.collector.push(request.into()).await?) {
            0 => Ok(()),
            points => Err(format!("the collector has rejected {points} points")),
        }
    }
}

//! Samples traffic and consumer lag, for OttlaDescribeActivity and the broker's one-hour metrics
//! history.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_metrics::Metrics;
use ottla_server::Context;
use ottla_server::group_lags::GroupLags;
use tokio::time::{Instant, sleep};

use crate::group_metrics::GroupMetricsCollector;
use crate::partitions::Partitions;

const TRAFFIC_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const RATE_SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const LAG_SAMPLE_INTERVAL: Duration = Duration::from_secs(30);
/// Computing lag is slow with very many committed offsets, so the delay until the next sample is
/// this multiple of the time the last one took.
const LAG_BACKOFF_FACTOR: u32 = 200;

/// Starts the tasks behind OttlaDescribeActivity. They sleep while there is no traffic and no such
/// request.
pub(super) fn start_activity_sampling(partitions: &Partitions, context: &Context) {
    let (metrics, clock) = (Arc::clone(&context.metrics), Arc::clone(&context.clock));
    partitions.tasks.spawn(sample_traffic(metrics, clock));
    let groups = GroupMetricsCollector::of(partitions);
    let lags = Arc::clone(&context.group_lags);
    partitions.tasks.spawn(sample_lags_on_request(groups, lags));
}

async fn sample_traffic(metrics: Arc<Metrics>, clock: Arc<dyn Clock>) {
    loop {
        metrics.traffic().wait_for_traffic().await;
        let began = Instant::now();
        sleep(TRAFFIC_SAMPLE_INTERVAL).await;
        metrics.traffic().sample(clock.now().0, began.elapsed());
    }
}

async fn sample_lags_on_request(groups: GroupMetricsCollector, lags: Arc<GroupLags>) {
    loop {
        lags.requested().await;
        let began = Instant::now();
        lags.record(groups.positions().await, began);
    }
}

/// Records samples periodically until the future is dropped.
pub(super) async fn record_samples(
    groups: GroupMetricsCollector,
    recent_lags: Arc<GroupLags>,
    clock: Arc<dyn Clock>,
) {
    let metrics = &groups.metrics;
    let rates = async {
        let mut last = Instant::now();
        loop {
            metrics.note_rates(
                clock.now().0,
                std::mem::replace(&mut last, Instant::now()).elapsed(),
            );
            sleep(RATE_SAMPLE_INTERVAL).await;
        }
    };
    let lags = async {
        let mut rest = RATE_SAMPLE_INTERVAL;
        loop {
            sleep(rest).await;
            let began = Instant::now();
            let figures = groups.positions().await;
            metrics.history().note_lags(clock.now().0, &figures);
            // This gives the first request a sample to compute consumption rates from.
            recent_lags.record(figures, began);
            rest = LAG_SAMPLE_INTERVAL
                .max(began.elapsed() * LAG_BACKOFF_FACTOR)
                .min(10 * LAG_SAMPLE_INTERVAL);
        }
    };
    futures::future::join::<_, _>(rates, lags).await;
}

//! Samples request rates and consumer lag for the broker's one-hour metrics history.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::Clock;
use tokio::time::{Instant, sleep};

use crate::group_metrics::GroupMetricsCollector;

const RATE_SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const LAG_SAMPLE_INTERVAL: Duration = Duration::from_secs(30);
/// Computing lag is slow with very many committed offsets, so the delay until the next sample is
/// this multiple of the time the last one took.
const LAG_BACKOFF_FACTOR: u32 = 200;

/// Records samples periodically until the future is dropped.
pub(super) async fn record_samples(groups: GroupMetricsCollector, clock: Arc<dyn Clock>) {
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
            rest = LAG_SAMPLE_INTERVAL
                .max(began.elapsed() * LAG_BACKOFF_FACTOR)
                .min(10 * LAG_SAMPLE_INTERVAL);
        }
    };
    futures::future::join::<_, _>(rates, lags).await;
}

//! Samples request rates and consumer lag for the broker's one-hour metrics history.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::group_metrics::GroupCounter;
use crate::clock::Clock;

const RATES_EVERY: Duration = Duration::from_secs(10);
const LAGS_EVERY: Duration = Duration::from_secs(30);
/// Computing lag is slow with very many committed offsets, so the delay until the next sample is this multiple of the time the last one took.
const LAGS_REST: u32 = 200;

/// Records samples periodically until the future is dropped.
pub(super) async fn keep(groups: GroupCounter, clock: Arc<dyn Clock>) {
    let metrics = &groups.metrics;
    let rates = async {
        let mut last = Instant::now();
        loop {
            metrics.note_rates(clock.now().0, std::mem::replace(&mut last, Instant::now()).elapsed());
            sleep(RATES_EVERY).await;
        }
    };
    let lags = async {
        let mut rest = RATES_EVERY;
        loop {
            sleep(rest).await;
            let began = Instant::now();
            let figures = groups.positions().await;
            metrics.history().note_lags(clock.now().0, &figures);
            rest = LAGS_EVERY.max(began.elapsed() * LAGS_REST).min(10 * LAGS_EVERY);
        }
    };
    futures::future::join::<_, _>(rates, lags).await;
}

//! Recent samples of the lag and consumption rate of the groups that this broker coordinates.
//!
//! A sample scans all committed offsets, so requests share samples, and a broker that nobody asks
//! takes none for them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_metrics::{GroupPosition, GroupStats};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// The minimum time for which a sample is reused.
const FRESH_MIN: Duration = Duration::from_secs(1);
/// A slow sample is reused for this multiple of the time that it took.
const BACKOFF_FACTOR: u32 = 20;
/// Rates are averaged over at least this long if possible. Clients commit every 5 s by default.
const RATE_WINDOW: Duration = Duration::from_secs(10);
/// Older samples are not used.
const AGE_MAX: Duration = Duration::from_secs(60);
/// How long a request waits for a new sample if it could use an earlier one, and if it could not.
const REFRESH_WAIT: Duration = Duration::from_millis(100);
const FIRST_SAMPLE_WAIT: Duration = Duration::from_secs(2);

#[derive(Clone)]
struct Sample {
    at: Instant,
    fresh_for: Duration,
    stats: Arc<GroupStats>,
}

/// The samples of the last `RATE_WINDOW`, preceded by one older sample.
#[derive(Default)]
pub struct GroupLags {
    samples: watch::Sender<VecDeque<Sample>>,
    requested: Notify,
}

impl GroupLags {
    /// Waits until a request needs a new sample.
    pub async fn requested(&self) {
        self.requested.notified().await;
        while self.is_fresh() {
            self.requested.notified().await;
        }
    }

    /// Adds a sample that was begun at `began`.
    pub fn record(&self, stats: GroupStats, began: Instant) {
        let sample = Sample {
            at: Instant::now(),
            fresh_for: (began.elapsed() * BACKOFF_FACTOR).clamp(FRESH_MIN, AGE_MAX / 2),
            stats: Arc::new(stats),
        };
        self.samples.send_modify(|samples| {
            let is_older = |it: &Sample, age| sample.at.duration_since(it.at) >= age;
            while samples.front().is_some_and(|it| is_older(it, AGE_MAX))
                || samples.get(1).is_some_and(|it| is_older(it, RATE_WINDOW))
            {
                samples.pop_front();
            }
            samples.push_back(sample);
        });
    }

    fn is_fresh(&self) -> bool {
        let samples = self.samples.borrow();
        samples
            .back()
            .is_some_and(|it| it.at.elapsed() < it.fresh_for)
    }

    fn latest(&self) -> Option<LagReport> {
        let samples = self.samples.borrow();
        let latest = samples.back().filter(|it| it.at.elapsed() < AGE_MAX)?;
        Some(LagReport {
            latest: latest.clone(),
            samples: samples.clone(),
        })
    }

    /// Returns a recent sample, or `None` if sampling takes too long.
    pub(crate) async fn report(&self) -> Option<LagReport> {
        let mut samples = self.samples.subscribe();
        if !self.is_fresh() {
            self.requested.notify_one();
            let wait = self.latest().map_or(FIRST_SAMPLE_WAIT, |_| REFRESH_WAIT);
            // After a timeout, the previous sample is used.
            let _ = timeout(wait, samples.changed()).await;
        }
        self.latest()
    }
}

/// The latest sample, and the earlier ones that rates are computed from.
pub(crate) struct LagReport {
    latest: Sample,
    samples: VecDeque<Sample>,
}

impl LagReport {
    pub(crate) fn stats(&self) -> &GroupStats {
        &self.latest.stats
    }

    /// Returns by how many records per second a group's committed offsets in a topic have advanced,
    /// or `None` if there is no earlier position to compare with.
    pub(crate) fn rate(&self, pair: &(String, String), now: &GroupPosition) -> Option<f64> {
        self.samples.iter().find_map(|sample| {
            let elapsed = self.latest.at.duration_since(sample.at);
            let before = sample.stats.positions.get(pair)?;
            // The first commit for a partition would count all of its earlier offsets as consumed.
            let is_comparable = elapsed >= FRESH_MIN && before.partitions == now.partitions;
            let advanced = now.committed.saturating_sub(before.committed);
            is_comparable.then(|| advanced as f64 / elapsed.as_secs_f64())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_rate_covers_the_last_ten_seconds() {
        let (lags, pair) = (GroupLags::default(), ("g".to_owned(), "t".to_owned()));
        // A sample from before the group's first commit must not delay its rate.
        lags.record(GroupStats::default(), Instant::now());
        let mut rates = Vec::new();
        for second in 0..40 {
            let position = GroupPosition {
                partitions: 1,
                committed: 100 * second.min(20),
                ..Default::default()
            };
            let stats = GroupStats {
                positions: [(pair.clone(), position)].into(),
                ..Default::default()
            };
            lags.record(stats, Instant::now());
            rates.push(lags.report().await.unwrap().rate(&pair, &position));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(
            [0, 1, 20, 25, 30].map(|second| rates[second]),
            [None, Some(100.0), Some(100.0), Some(50.0), Some(0.0)]
        );
        assert_eq!(lags.samples.borrow().len(), 11);

        tokio::time::advance(AGE_MAX).await;
        assert!(lags.report().await.is_none());
    }
}

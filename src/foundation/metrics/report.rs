//! The broker's metrics history for the last hour: rates, consumer lag and slow requests.
//!
//! The history is kept only in memory, in fixed-size ring buffers. Clients read it through the
//! admin API.

use std::collections::{BTreeMap, VecDeque};

use ottla_base::sync::Mutex;
use serde::Serialize;

use crate::groups::GroupStats;

/// How long a sample is kept, in milliseconds.
pub const KEPT_MS: i64 = 3_600_000;

/// The maximum number of samples per series. An hour normally yields fewer, but this limit also
/// bounds memory if the clock stalls.
const SAMPLES_MAX: usize = 400;
const SLOW_MAX: usize = 100;
const GROUPS_MAX: usize = 2000;

/// A broker's version, start time and recent activity.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct BrokerReport {
    /// The Ottla version that the broker runs.
    pub version: String,
    /// The broker's wall-clock time when it created the report, in milliseconds since the Unix
    /// epoch.
    pub time_ms: i64,
    /// The time the broker started, in milliseconds since the Unix epoch.
    pub started_ms: i64,
    /// The rate samples, oldest first.
    pub rates: Vec<Rates>,
    /// The most recent slow requests, oldest first.
    pub slow: Vec<SlowRequest>,
}

/// The average rates per second since the previous sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Rates {
    /// The time of the sample, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// Bytes of record batches received from producers per second.
    pub produced_bytes: f64,
    /// Bytes of record batches sent to consumers per second.
    pub fetched_bytes: f64,
    /// Requests per second, across all APIs.
    pub requests: f64,
}

/// A request that took unusually long to handle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct SlowRequest {
    /// The time of the response, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// The name of the request's API.
    pub api: String,
    /// The time from reading the request's last byte until its response was ready, in milliseconds.
    pub took_ms: u64,
    /// The client's address.
    pub address: String,
    /// The client's principal.
    pub principal: String,
}

/// A sample of a consumer group's total lag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LagSample {
    /// The time of the sample, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// The number of records that the group had not consumed.
    pub lag: u64,
    /// The number of partitions included in `lag`.
    pub partitions: u64,
}

/// The cumulative counters from which [`Rates`] are computed.
#[derive(Clone, Copy, Debug)]
pub(super) struct CounterTotals {
    pub(super) produced_bytes: u64,
    pub(super) fetched_bytes: u64,
    pub(super) requests: u64,
}

/// The ring buffers that hold the last hour of samples.
#[derive(Debug, Default)]
pub struct History(Mutex<HistoryBuffers>);

#[derive(Debug, Default)]
struct HistoryBuffers {
    started_ms: i64,
    last: Option<CounterTotals>,
    rates: VecDeque<Rates>,
    slow: VecDeque<SlowRequest>,
    lags: BTreeMap<String, VecDeque<LagSample>>,
}

fn push<T>(ring: &mut VecDeque<T>, item: T, max: usize) {
    if ring.len() >= max {
        ring.pop_front();
    }
    ring.push_back(item);
}

/// Returns whether a sample is recent enough to keep. A sample dated in the future is dropped,
/// because it was taken before the clock was set back.
fn is_recent(time_ms: i64, now_ms: i64) -> bool {
    (0..=KEPT_MS).contains(&now_ms.saturating_sub(time_ms))
}

impl History {
    /// Records the time at which the broker started.
    pub fn begin(&self, now_ms: i64) {
        self.0.lock().started_ms = now_ms;
    }

    /// Records a rate sample from the current counter values. `seconds` is the time since the
    /// previous sample.
    pub(super) fn record_totals(&self, now_ms: i64, seconds: f64, totals: CounterTotals) {
        let mut rings = self.0.lock();
        let Some(last) = rings.last.replace(totals).filter(|_| seconds > 0.0) else {
            return;
        };
        let rate = |of: fn(&CounterTotals) -> u64| {
            (of(&totals).saturating_sub(of(&last)) as f64 / seconds * 10.0).round() / 10.0
        };
        let (produced_bytes, fetched_bytes) =
            (rate(|it| it.produced_bytes), rate(|it| it.fetched_bytes));
        let rates = Rates {
            time_ms: now_ms,
            produced_bytes,
            fetched_bytes,
            requests: rate(|it| it.requests),
        };
        rings
            .rates
            .retain(|sample| is_recent(sample.time_ms, now_ms));
        push(&mut rings.rates, rates, SAMPLES_MAX);
    }

    /// Records a sample of each group's lag.
    pub fn note_lags(&self, now_ms: i64, figures: &GroupStats) {
        let mut sums: BTreeMap<&str, LagSample> = BTreeMap::new();
        for ((group, _), position) in &figures.positions {
            let sum = sums.entry(group).or_insert(LagSample {
                time_ms: now_ms,
                lag: 0,
                partitions: 0,
            });
            sum.lag = sum.lag.saturating_add(position.lag);
            sum.partitions += position.partitions;
        }

        let lags = &mut self.0.lock().lags;
        lags.retain(|_, ring| {
            ring.retain(|sample| is_recent(sample.time_ms, now_ms));
            !ring.is_empty()
        });
        if lags.len() + sums.len() > GROUPS_MAX {
            // Evict groups that are missing from this sample, to make space for the current ones.
            lags.retain(|group, _| sums.contains_key(group.as_str()));
        }
        for (group, sample) in sums {
            push(
                lags.entry(group.to_owned()).or_default(),
                sample,
                SAMPLES_MAX,
            );
        }
    }

    /// Records a slow request.
    pub fn note_slow(&self, request: SlowRequest) {
        push(&mut self.0.lock().slow, request, SLOW_MAX);
    }

    /// Returns the broker's report, which contains all of the history except for consumer lag.
    #[must_use]
    pub fn report(&self, now_ms: i64) -> BrokerReport {
        let rings = self.0.lock();
        BrokerReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            time_ms: now_ms,
            started_ms: rings.started_ms,
            rates: rings.rates.iter().copied().collect(),
            slow: rings
                .slow
                .iter()
                .filter(|it| is_recent(it.time_ms, now_ms))
                .cloned()
                .collect(),
        }
    }

    /// Returns the lag samples taken while this broker was the group's coordinator, oldest first.
    #[must_use]
    pub fn lag(&self, group: &str) -> Vec<LagSample> {
        self.0
            .lock()
            .lags
            .get(group)
            .into_iter()
            .flatten()
            .copied()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GroupPosition;

    fn totals(count: u64) -> CounterTotals {
        CounterTotals {
            produced_bytes: 100 * count,
            fetched_bytes: 10 * count,
            requests: count,
        }
    }

    fn figures(groups: impl Iterator<Item = String>) -> GroupStats {
        let position = GroupPosition {
            partitions: 2,
            lag: 5,
            ..Default::default()
        };
        let pairs = groups.flat_map(|group| {
            ["a", "b"].map(|topic| ((group.clone(), topic.to_owned()), position))
        });
        GroupStats {
            positions: pairs.collect(),
            ..Default::default()
        }
    }

    #[test]
    fn rates_are_computed_from_counter_deltas_and_expire_after_an_hour() {
        let history = History::default();
        for step in 0..1000_u32 {
            history.record_totals(i64::from(step) * 10_000, 10.0, totals(u64::from(step) * 5));
        }
        let rates = history.report(9_990_000).rates;
        assert_eq!(rates.len(), 361);
        assert_eq!(
            rates[360],
            Rates {
                time_ms: 9_990_000,
                produced_bytes: 50.0,
                fetched_bytes: 5.0,
                requests: 0.5
            }
        );
        history.record_totals(5_000_000, 10.0, totals(5000));
        assert_eq!(
            history.report(5_000_000).rates.len(),
            1,
            "the clock was set back"
        );
    }

    #[test]
    fn lag_history_stays_bounded_with_short_lived_consumer_groups() {
        let history = History::default();
        for step in 0..10 {
            let passing = (0..999).map(|number| format!("{step}-{number}"));
            history.note_lags(step, &figures(passing.chain(["stays".to_owned()])));
            assert!(history.0.lock().lags.len() <= GROUPS_MAX);
        }
        assert_eq!(history.lag("stays").len(), 10);
        assert_eq!(
            history.lag("9-0"),
            [LagSample {
                time_ms: 9,
                lag: 10,
                partitions: 4
            }]
        );
        history.note_lags(KEPT_MS + 10, &GroupStats::default());
        assert!(history.0.lock().lags.is_empty());
    }

    #[test]
    fn only_the_latest_slow_requests_are_reported() {
        let history = History::default();
        (0..300).for_each(|time_ms| {
            history.note_slow(SlowRequest {
                time_ms,
                ..Default::default()
            })
        });
        assert_eq!(
            history.report(300).slow.first().map(|it| it.time_ms),
            Some(200)
        );
        assert_eq!(history.report(KEPT_MS + 299).slow.len(), 1);
    }
}

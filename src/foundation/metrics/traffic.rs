//! The current produce and fetch rates of topics and client connections.
//!
//! A request only adds to the atomic counters of a [`TrafficMeter`]. The first request after an idle
//! period also lists the meter with the [`TrafficSampler`], which therefore never visits idle meters.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use ottla_base::sync::Mutex;

/// The number of samples that a rate is averaged over.
const WINDOW_SAMPLES: usize = 5;
/// The time that one point of a topic's history covers. The intervals are aligned to the wall
/// clock, so that clients can add up the points of several brokers.
const HISTORY_INTERVAL_MS: i64 = 10_000;
const HISTORY_POINTS: u8 = 60;
/// The maximum number of closed connections that are sampled until their rates reach zero.
const CLOSED_CONNECTIONS_MAX: usize = 10_000;
/// Longer client ids are truncated.
const CLIENT_ID_BYTES_MAX: usize = 255;

/// Produced records, produced bytes, fetched records and fetched bytes.
type Counts<T> = [T; 4];

/// Produce and fetch rates, per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TrafficRates {
    /// Records received from producers.
    pub produced_records: f64,
    /// Bytes of record batches received from producers.
    pub produced_bytes: f64,
    /// Offsets covered by the batches sent to consumers.
    pub fetched_records: f64,
    /// Bytes of record batches sent to consumers.
    pub fetched_bytes: f64,
}

impl From<Counts<f64>> for TrafficRates {
    fn from(rates: Counts<f64>) -> Self {
        Self {
            produced_records: rates[0],
            produced_bytes: rates[1],
            fetched_records: rates[2],
            fetched_bytes: rates[3],
        }
    }
}

/// The name under which the traffic of connections is added up.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientName {
    /// The client id.
    pub client_id: String,
    /// The authenticated principal.
    pub principal: String,
}

/// The current traffic of all connections with one [`ClientName`].
#[derive(Clone, Debug, PartialEq)]
pub struct ClientTraffic {
    /// The client id and principal.
    pub name: ClientName,
    /// The number of connections that have traffic.
    pub connections: usize,
    /// The sum of their rates.
    pub rates: TrafficRates,
}

/// Counts the traffic of a topic or of a connection.
#[derive(Debug, Default)]
pub struct TrafficMeter {
    pub(super) produced_records: AtomicU64,
    pub(super) produced_bytes: AtomicU64,
    pub(super) fetched_records: AtomicU64,
    pub(super) fetched_bytes: AtomicU64,
    /// Whether the meter is listed with the sampler.
    is_active: AtomicBool,
    sampler: Weak<TrafficSampler>,
    /// `None` for a topic.
    client: Option<Box<ClientName>>,
    samples: Mutex<Samples>,
}

#[derive(Debug, Default)]
struct Samples {
    /// The counters at the last sample.
    totals: Counts<u64>,
    /// The duration in seconds and the counts of the latest samples.
    window: VecDeque<(f64, Counts<u64>)>,
    /// The number and the counts of each history interval that had traffic.
    history: VecDeque<(i64, Counts<u64>)>,
}

impl Samples {
    fn rates(&self) -> Counts<f64> {
        let seconds: f64 = self.window.iter().map(|(seconds, _)| seconds).sum();
        if seconds <= 0.0 {
            return Counts::default();
        }
        std::array::from_fn(|at| {
            let count: u64 = self.window.iter().map(|(_, counts)| counts[at]).sum();
            count as f64 / seconds
        })
    }

    fn add_to_history(&mut self, now_ms: i64, counts: Counts<u64>) {
        let interval = now_ms.div_euclid(HISTORY_INTERVAL_MS);
        if let Some((last, sums)) = self.history.back_mut()
            && *last == interval
        {
            *sums = std::array::from_fn(|at| sums[at] + counts[at]);
            return;
        }
        // Later intervals exist only if the clock was set back.
        let kept = interval - i64::from(HISTORY_POINTS)..interval;
        self.history.retain(|(it, _)| kept.contains(it));
        self.history.push_back((interval, counts));
    }
}

impl TrafficMeter {
    /// Counts a batch received from a producer.
    pub fn produced(self: &Arc<Self>, bytes: u64, records: u64) {
        self.produced_bytes.fetch_add(bytes, SeqCst);
        self.produced_records.fetch_add(records, SeqCst);
        self.activate();
    }

    /// Counts batches sent to a consumer.
    pub fn fetched(self: &Arc<Self>, bytes: u64, records: u64) {
        self.fetched_bytes.fetch_add(bytes, SeqCst);
        self.fetched_records.fetch_add(records, SeqCst);
        self.activate();
    }

    /// Returns the average rates of the last few seconds.
    #[must_use]
    pub fn rates(&self) -> TrafficRates {
        if !self.is_active.load(SeqCst) {
            return TrafficRates::default();
        }
        self.samples.lock().rates().into()
    }

    /// Returns a topic's rates in each completed interval of the last ten minutes, with the end
    /// time of the interval, oldest first.
    #[must_use]
    pub fn history(&self, now_ms: i64) -> Vec<(i64, TrafficRates)> {
        let recorded: BTreeMap<_, _> = self.samples.lock().history.iter().copied().collect();
        let current = now_ms.div_euclid(HISTORY_INTERVAL_MS);
        let point = |interval: i64| {
            let counts = recorded.get(&interval).copied().unwrap_or_default();
            let rates = counts.map(|count| count as f64 * 1000.0 / HISTORY_INTERVAL_MS as f64);
            ((interval + 1) * HISTORY_INTERVAL_MS, rates.into())
        };
        (current - i64::from(HISTORY_POINTS)..current)
            .map(point)
            .collect()
    }

    pub(super) fn is_unused(&self) -> bool {
        self.totals() == Counts::<u64>::default()
    }

    fn totals(&self) -> Counts<u64> {
        [
            &self.produced_records,
            &self.produced_bytes,
            &self.fetched_records,
            &self.fetched_bytes,
        ]
        .map(|counter| counter.load(SeqCst))
    }

    fn activate(self: &Arc<Self>) {
        if !self.is_active.load(SeqCst)
            && !self.is_active.swap(true, SeqCst)
            && let Some(sampler) = self.sampler.upgrade()
        {
            sampler.list(Arc::clone(self));
        }
    }

    /// Takes a sample that covers `seconds`. Returns whether the meter stays listed.
    fn sample(&self, now_ms: i64, seconds: f64) -> bool {
        let totals = self.totals();
        let mut samples = self.samples.lock();
        let counts = std::array::from_fn(|at| totals[at].wrapping_sub(samples.totals[at]));
        samples.totals = totals;
        if samples.window.len() == WINDOW_SAMPLES {
            samples.window.pop_front();
        }
        samples.window.push_back((seconds, counts));

        let none = Counts::<u64>::default();
        if self.client.is_none() && counts != none {
            samples.add_to_history(now_ms, counts);
        }
        if samples.window.iter().any(|(_, counts)| *counts != none) {
            return true;
        }

        samples.window = VecDeque::new();
        self.is_active.store(false, SeqCst);
        // A request that was counted since `totals` was read may have seen the flag still set.
        self.totals() != totals && !self.is_active.swap(true, SeqCst)
    }
}

/// Computes the rates of the meters that have had traffic in the last few seconds.
#[derive(Debug, Default)]
pub struct TrafficSampler(Mutex<ActiveMeters>);

#[derive(Debug, Default)]
struct ActiveMeters {
    meters: Vec<Arc<TrafficMeter>>,
    /// The task in [`TrafficSampler::wait_for_traffic`].
    waiter: Option<Waker>,
}

impl TrafficSampler {
    pub(super) fn topic_meter(self: &Arc<Self>) -> Arc<TrafficMeter> {
        Arc::new(TrafficMeter {
            sampler: Arc::downgrade(self),
            ..TrafficMeter::default()
        })
    }

    /// Creates the meter of a client's connection.
    #[must_use]
    pub fn connection_meter(
        self: &Arc<Self>,
        client_id: &str,
        principal: &str,
    ) -> Arc<TrafficMeter> {
        let name = ClientName {
            client_id: client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)].to_owned(),
            principal: principal.to_owned(),
        };
        Arc::new(TrafficMeter {
            sampler: Arc::downgrade(self),
            client: Some(Box::new(name)),
            ..TrafficMeter::default()
        })
    }

    fn list(&self, meter: Arc<TrafficMeter>) {
        let waiter = {
            let mut active = self.0.lock();
            active.meters.push(meter);
            active.waiter.take()
        };
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }

    /// Waits until there is a meter to sample. Only one task may wait.
    pub async fn wait_for_traffic(&self) {
        poll_fn(|task| {
            let waker = task.waker().clone();
            let mut active = self.0.lock();
            if !active.meters.is_empty() {
                return Poll::Ready(());
            }
            active.waiter = Some(waker);
            Poll::Pending
        })
        .await;
    }

    /// Samples the active meters. `since` is the time that the sample covers. Only one task may
    /// call this.
    pub fn sample(&self, now_ms: i64, since: Duration) {
        let meters = self.0.lock().meters.clone();
        let mut closed = 0;
        let stays = |meter: &Arc<TrafficMeter>| {
            // Only the list and its copy still refer to the meter of a closed connection.
            let is_closed = meter.client.is_some() && Arc::strong_count(meter) == 2;
            closed += usize::from(is_closed);
            !(is_closed && closed > CLOSED_CONNECTIONS_MAX)
                && meter.sample(now_ms, since.as_secs_f64())
        };
        let stay: Vec<bool> = meters.iter().map(stays).collect();
        // Meters that were listed meanwhile come after the sampled ones.
        let mut stay = stay.into_iter();
        self.0.lock().meters.retain(|_| stay.next().unwrap_or(true));
    }

    /// Returns up to `limit` clients, starting with the one that transfers the most bytes.
    #[must_use]
    pub fn busiest_clients(&self, limit: usize) -> Vec<ClientTraffic> {
        let meters = self.0.lock().meters.clone();
        let mut by_name = BTreeMap::<&ClientName, (usize, Counts<f64>)>::new();
        for meter in &meters {
            let Some(name) = meter.client.as_deref() else {
                continue;
            };
            let rates = meter.samples.lock().rates();
            if rates.iter().any(|rate| *rate > 0.0) {
                let (connections, sums) = by_name.entry(name).or_default();
                *connections += 1;
                *sums = std::array::from_fn(|at| sums[at] + rates[at]);
            }
        }

        let mut clients: Vec<_> = by_name
            .into_iter()
            .map(|(name, (connections, sums))| (name, connections, TrafficRates::from(sums)))
            .collect();
        let bytes = |rates: &TrafficRates| rates.produced_bytes + rates.fetched_bytes;
        clients.sort_by(|a, b| bytes(&b.2).total_cmp(&bytes(&a.2)));
        clients
            .into_iter()
            .take(limit)
            .map(|(name, connections, rates)| ClientTraffic {
                name: name.clone(),
                connections,
                rates,
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn listed(sampler: &TrafficSampler) -> usize {
        sampler.0.lock().meters.len()
    }

    #[test]
    fn rates_appear_with_the_first_sample_and_fall_to_zero() {
        let sampler = Arc::<TrafficSampler>::default();
        let (busy, _idle) = (sampler.topic_meter(), sampler.topic_meter());
        for _ in 0..2 {
            busy.produced(500, 5);
            busy.produced(500, 5);
            assert_eq!(listed(&sampler), 1, "idle meters are not sampled");
            sampler.sample(0, SECOND);
            assert_eq!(busy.rates(), [10.0, 1000.0, 0.0, 0.0].into());
            sampler.sample(0, SECOND);
            assert_eq!(busy.rates().produced_records, 5.0);

            (1..WINDOW_SAMPLES).for_each(|_| sampler.sample(0, SECOND));
            assert_eq!(busy.rates(), TrafficRates::default());
            assert_eq!(listed(&sampler), 0);
        }
    }

    #[test]
    fn the_history_is_bounded_and_has_zeros_for_idle_intervals() {
        let sampler = Arc::<TrafficSampler>::default();
        let topic = sampler.topic_meter();
        for second in 0..2000 {
            topic.fetched(100, 1);
            sampler.sample(second * 1000, SECOND);
        }
        assert_eq!(topic.samples.lock().history.len(), 61);

        let history = topic.history(2_015_000);
        assert_eq!(history.len(), 60);
        assert_eq!(history[58], (2_000_000, [0.0, 0.0, 1.0, 100.0].into()));
        assert_eq!(history[59], (2_010_000, TrafficRates::default()));
    }

    #[test]
    fn connections_are_added_up_by_client_id_and_principal() {
        let sampler = Arc::<TrafficSampler>::default();
        let long = "é".repeat(1000);
        for (client_id, principal) in [("a", "User:x"), ("a", "User:x"), ("a", "User:y")] {
            sampler
                .connection_meter(client_id, principal)
                .produced(9, 1);
        }
        sampler.connection_meter(&long, "User:x").fetched(100, 1);
        sampler.sample(0, SECOND);

        let clients = sampler.busiest_clients(2);
        assert_eq!(clients.len(), 2);
        assert_eq!(clients[0].name.client_id, "é".repeat(127));
        assert_eq!(clients[1].connections, 2);
        assert_eq!(clients[1].rates.produced_bytes, 18.0);
    }

    #[test]
    fn closed_connections_do_not_accumulate() {
        let sampler = Arc::<TrafficSampler>::default();
        for _ in 0..2 * CLOSED_CONNECTIONS_MAX {
            sampler.connection_meter("closed", "").produced(1, 1);
        }
        let open = sampler.connection_meter("open", "");
        open.produced(1, 1);
        sampler.sample(0, SECOND);
        assert_eq!(listed(&sampler), CLOSED_CONNECTIONS_MAX + 1);
        assert_eq!(open.rates().produced_records, 1.0);
    }
}

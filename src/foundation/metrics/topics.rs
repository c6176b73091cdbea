//! The traffic and size of each topic that has a replica on this broker.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use ottla_base::ids::TopicId;
use ottla_base::sync::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

use crate::traffic::{TrafficMeter, TrafficSampler};

/// The maximum number of topics exported.
const MAX_EXPORTED_TOPICS: usize = 1000;

/// The client traffic of a topic. All of its replicas on this broker share one instance, so the
/// counters do not decrease when one of the replicas is reassigned.
pub type TopicTraffic = TrafficMeter;

/// The metrics of one topic.
#[derive(Debug)]
pub struct TopicStats {
    /// The topic name.
    pub name: String,
    /// The total size of the topic's online logs on this broker.
    pub size_bytes: u64,
    /// The topic's counters, which are read when the metrics are encoded.
    pub traffic: Arc<TopicTraffic>,
}

#[derive(Debug, Default)]
pub(super) struct TopicCollector {
    pub(super) sampler: Arc<TrafficSampler>,
    counters: Mutex<Counters>,
    exported: Mutex<Arc<Exported>>,
}

#[derive(Debug, Default)]
struct Counters {
    by_topic: BTreeMap<TopicId, Weak<TopicTraffic>>,
    /// The size at which the entries of deleted topics are next removed.
    prune_at: usize,
}

#[derive(Debug, Default)]
struct Exported {
    topics: Vec<TopicStats>,
    omitted: usize,
}

impl TopicCollector {
    pub(super) fn traffic(&self, topic: TopicId) -> Arc<TopicTraffic> {
        let mut counters = self.counters.lock();
        if let Some(traffic) = counters.by_topic.get(&topic).and_then(Weak::upgrade) {
            return traffic;
        }
        if counters.by_topic.len() >= counters.prune_at {
            counters
                .by_topic
                .retain(|_, traffic| traffic.strong_count() > 0);
            counters.prune_at = 2 * counters.by_topic.len() + 1;
        }
        let traffic = self.sampler.topic_meter();
        counters.by_topic.insert(topic, Arc::downgrade(&traffic));
        traffic
    }

    /// Selects the topics to export: those with traffic first, and then by name, so that the
    /// selection is stable.
    pub(super) fn show(&self, mut topics: Vec<TopicStats>) {
        // The key is cached because the counters can change during the sort.
        topics.sort_by_cached_key(|topic| (topic.traffic.is_unused(), topic.name.clone()));
        let omitted = topics.len().saturating_sub(MAX_EXPORTED_TOPICS);
        topics.truncate(MAX_EXPORTED_TOPICS);
        *self.exported.lock() = Arc::new(Exported { topics, omitted });
    }
}

/// A counter's name, help text and accessor.
type TopicCounter = (&'static str, &'static str, fn(&TopicTraffic) -> &AtomicU64);
const COUNTERS: [TopicCounter; 4] = [
    (
        "topic_produced_bytes",
        "Bytes of record batches received from producers, by topic",
        |it| &it.produced_bytes,
    ),
    (
        "topic_produced_records",
        "Records received from producers, by topic",
        |it| &it.produced_records,
    ),
    (
        "topic_fetched_bytes",
        "Bytes of record batches sent to consumers, by topic",
        |it| &it.fetched_bytes,
    ),
    (
        "topic_fetched_records",
        "Offsets covered by the batches sent to consumers, by topic",
        |it| &it.fetched_records,
    ),
];

impl Collector for TopicCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let exported = Arc::clone(&self.exported.lock());
        for (name, help, counter) in COUNTERS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for topic in &exported.topics {
                ConstCounter::new(counter(&topic.traffic).load(Relaxed))
                    .encode(family.encode_family(&[("topic", topic.name.as_str())])?)?;
            }
        }

        let help = "Size of the online logs on this broker, by topic";
        let mut family =
            encoder.encode_descriptor("topic_size", help, Some(&Unit::Bytes), MetricType::Gauge)?;
        for topic in &exported.topics {
            ConstGauge::new(i64::try_from(topic.size_bytes).unwrap_or(i64::MAX))
                .encode(family.encode_family(&[("topic", topic.name.as_str())])?)?;
        }

        let help = "Topics omitted from the per-topic metrics because there are too many";
        ConstGauge::new(i64::try_from(exported.omitted).unwrap_or(i64::MAX))
            .encode(encoder.encode_descriptor("topics_omitted", help, None, MetricType::Gauge)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: usize) -> TopicId {
        TopicId((number as u128).to_be_bytes())
    }

    #[test]
    fn counters_last_as_long_as_any_replica_of_the_topic() {
        let collector = TopicCollector::default();
        let (first, second) = (collector.traffic(id(1)), collector.traffic(id(1)));
        first.produced(100, 2);
        drop(first);
        assert_eq!(collector.traffic(id(1)).produced_bytes.load(Relaxed), 100);
        assert!(collector.traffic(id(2)).is_unused());

        drop(second);
        // The sampler keeps the counters until their rates have fallen to zero.
        for _ in 0..10 {
            collector.sampler.sample(0, std::time::Duration::ZERO);
        }
        assert!(collector.traffic(id(1)).is_unused());
    }

    #[test]
    fn deleted_topics_do_not_accumulate() {
        let collector = TopicCollector::default();
        let open: Vec<_> = (0..10).map(|it| collector.traffic(id(it))).collect();
        for deleted in 10..10_000 {
            drop(collector.traffic(id(deleted)));
            assert!(collector.counters.lock().by_topic.len() <= 2 * open.len() + 1);
        }
    }

    #[test]
    fn topics_with_traffic_are_exported_before_unused_ones() {
        let collector = TopicCollector::default();
        let topics: Vec<_> = (0..MAX_EXPORTED_TOPICS + 5)
            .map(|number| TopicStats {
                name: format!("{number:04}"),
                size_bytes: 0,
                traffic: Arc::default(),
            })
            .collect();
        topics[MAX_EXPORTED_TOPICS + 4].traffic.fetched(1, 1);
        collector.show(topics);

        let exported = collector.exported.lock();
        let names: Vec<_> = exported.topics.iter().map(|it| it.name.as_str()).collect();
        assert_eq!((names.len(), exported.omitted), (MAX_EXPORTED_TOPICS, 5));
        assert_eq!((names[0], names[1], names[999]), ("1004", "0000", "0998"));
    }
}

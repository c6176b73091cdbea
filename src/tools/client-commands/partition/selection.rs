//! Parses the arguments that name partitions and brokers.

use std::fmt;

use ottla_admin_client::impact::counted;
use ottla_config::lenient;
use ottla_notation::value;

/// One partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TopicPartition {
    pub(super) topic: String,
    pub(super) index: i32,
}

impl TopicPartition {
    pub(super) fn new(topic: &str, index: i32) -> Self {
        Self {
            topic: topic.to_owned(),
            index,
        }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} of topic {}", self.index, self.topic)
    }
}

/// Groups one item per partition by topic, as requests need them. Equal topics must be adjacent.
pub(super) fn by_topic<'a, T>(
    items: impl IntoIterator<Item = (&'a TopicPartition, T)>,
) -> impl Iterator<Item = (&'a str, Vec<T>)> {
    let mut topics: Vec<(&str, Vec<T>)> = Vec::new();
    for (partition, item) in items {
        match topics.last_mut() {
            Some((topic, items)) if *topic == partition.topic => items.push(item),
            _ => topics.push((&partition.topic, vec![item])),
        }
    }
    topics.into_iter()
}

/// A topic and some of its partitions. An empty list means all partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) topic: String,
    pub(super) partitions: Vec<i32>,
}

impl Selection {
    /// Parses `orders` or `orders:0,2`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (topic, partitions) = match lenient::unquoted(text).split_once(':') {
            Some((topic, partitions)) => (topic, distinct_ids(partitions, "partition")?),
            None => (text, Vec::new()),
        };
        Ok(Self {
            topic: value::topic(topic)?,
            partitions,
        })
    }

    pub(super) fn contains(&self, partition: &TopicPartition) -> bool {
        self.topic == partition.topic
            && (self.partitions.is_empty() || self.partitions.contains(&partition.index))
    }
}

/// A list of distinct broker ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BrokerList(pub(super) Vec<i32>);

impl BrokerList {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        distinct_ids(text, "broker").map(Self)
    }
}

/// The brokers of one partition, in rpk's syntax.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) topic: Option<String>,
    pub(super) partition: i32,
    pub(super) brokers: Vec<i32>,
}

impl Assignment {
    /// Parses `0:1,2,3` or `orders/0:1,2,3`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (partition, brokers) = lenient::unquoted(text).split_once(':').ok_or(
            "expected a partition and its brokers, such as 0:1,2,3; to select partitions, write \
             TOPIC:0,1 instead",
        )?;
        let (topic, partition) = match partition.split_once('/') {
            Some((topic, partition)) => (Some(value::topic(topic)?), partition),
            None => (None, partition),
        };
        Ok(Self {
            topic,
            partition: value::number(0, i32::MAX)(partition)?,
            brokers: distinct_ids(brokers, "broker")?,
        })
    }
}

fn distinct_ids(text: &str, what: &str) -> Result<Vec<i32>, String> {
    let ids = lenient::list(text)
        .into_iter()
        .map(value::number(0, i32::MAX));
    let ids = ids.collect::<Result<Vec<_>, _>>()?;
    check_distinct(&ids, what)?;
    Ok(ids)
}

/// Fails if the list is empty or has a duplicate.
pub(super) fn check_distinct(ids: &[i32], what: &str) -> Result<(), String> {
    let mut sorted = ids.to_vec();
    sorted.sort_unstable();
    match sorted.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(format!("{what} {} is listed twice", pair[0])),
        None if ids.is_empty() => Err(format!("expected at least one {what}")),
        None => Ok(()),
    }
}

/// Formats ids as they are typed: `1,2,3`, or `-` if there are none.
pub(super) fn id_list<'a>(ids: impl IntoIterator<Item = &'a i32>) -> String {
    let ids: Vec<String> = ids.into_iter().map(ToString::to_string).collect();
    if ids.is_empty() {
        "-".to_owned()
    } else {
        ids.join(",")
    }
}

/// Formats `1 partition` or `2 partitions`.
pub(super) fn partition_count(count: usize) -> String {
    counted(count, "partition")
}

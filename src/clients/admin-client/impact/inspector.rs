//! Reads the state that an impact is based on, within one time limit.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::TopicId;
use ottla_client::Client;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::QueuePartition;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_state::metadata::CoordinatorKind;
use tokio::time::{Duration, Instant, timeout_at};

use super::count::Count;
use super::summary::Impact;
use crate::group_offsets::Partition;
use crate::leader_queries::{EARLIEST, LATEST, Leaders};
use crate::queues::survey::survey_queues;

/// The longest time by which an assessment delays its operation.
const ASSESSMENT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type Offsets = BTreeMap<Partition, i64>;

/// Returns the result of a lookup, or `None` once the deadline has passed.
pub(super) fn until<T>(
    deadline: Instant,
    lookup: impl Future<Output = T>,
) -> impl Future<Output = Option<T>> {
    let lookup = Box::pin(lookup);
    async move {
        if Instant::now() >= deadline {
            return None;
        }
        timeout_at(deadline, lookup).await.ok()
    }
}

/// Builds an [`Impact`].
pub(super) struct Inspector<'a> {
    pub(super) client: &'a mut Client,
    pub(super) deadline: Instant,
    pub(super) impact: Impact,
    /// Whether the cluster has Ottla's queue API.
    pub(super) has_queues: bool,
    /// The selected topics that exist or may exist. `None` if a topic could not be described.
    pub(super) topics: BTreeMap<String, Option<MetadataResponseTopic>>,
    /// The results of ListOffsets by timestamp.
    listed: BTreeMap<i64, Offsets>,
}

impl<'a> Inspector<'a> {
    /// Identifies the cluster.
    pub(super) async fn new(client: &'a mut Client) -> Self {
        let deadline = Instant::now() + client.timeout().min(ASSESSMENT_TIMEOUT);
        let metadata = until(deadline, client.metadata(Some(&[]), false)).await;
        let id = metadata.and_then(|it| it.ok()?.cluster_id);

        let (mut impact, mut has_queues) = (Impact::default(), false);
        impact.depend_on(&id);
        impact.cluster = id.map_or_else(|| "the cluster".to_owned(), |id| format!("cluster {id}"));
        if let Some(Ok(connection)) = until(deadline, client.any()).await {
            impact.cluster += &format!(" at {}", connection.broker());
            has_queues = connection.version(ApiKey::OttlaDescribeQueues).is_ok();
        }
        Self {
            client,
            deadline,
            impact,
            has_queues,
            topics: BTreeMap::new(),
            listed: BTreeMap::new(),
        }
    }

    /// Selects the named topics, or all visible ones. Returns whether the cluster responded.
    pub(super) async fn select(&mut self, names: Option<&[&str]>) -> bool {
        for name in names.unwrap_or_default() {
            self.topics.insert((*name).to_owned(), None);
        }
        let metadata = until(self.deadline, self.client.metadata(names, false)).await;
        let Some(Ok(metadata)) = metadata else {
            return false;
        };
        for topic in metadata.topics {
            let name = topic.name.as_deref().unwrap_or_default().to_owned();
            if topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                self.topics.remove(&name);
            } else if names.is_some() || !topic.is_internal {
                if names.is_some() && topic.topic_id != TopicId::ZERO {
                    self.impact.topic_ids.insert(name.clone(), topic.topic_id);
                }
                let described = Some(topic).filter(|it| !it.error_code.is_error());
                self.topics.insert(name, described);
            }
        }
        self.impact.depend_on(self.impact.topic_ids.clone());
        true
    }

    /// Deselects the coordinators' topics, and returns one of their kinds. Unlike Kafka, Ottla lets
    /// no request or config delete their records.
    pub(super) fn deselect_coordinator_topics(&mut self) -> Option<CoordinatorKind> {
        let mut found = None;
        for kind in CoordinatorKind::ALL {
            if self.has_queues && self.topics.remove(kind.topic()).is_some() {
                found = Some(kind);
            }
        }
        found
    }

    /// Selects the topics of these partitions, and fetches their ranges.
    pub(super) async fn select_partitions(&mut self, offsets: &Offsets) {
        let mut names: Vec<&str> = offsets.keys().map(|(topic, _)| topic.as_str()).collect();
        names.dedup();
        self.select(Some(&names)).await;
        self.fetch_ranges().await;
    }

    pub(super) async fn fetch_ranges(&mut self) {
        self.fetch_offsets(EARLIEST).await;
        self.fetch_offsets(LATEST).await;
    }

    /// Looks up a ListOffsets timestamp in the selected topics, once.
    pub(super) async fn fetch_offsets(&mut self, timestamp: i64) {
        if !self.listed.contains_key(&timestamp) {
            let leaders = Leaders::of(self.topics.values().flatten());
            let offsets = until(self.deadline, leaders.offsets(self.client, timestamp)).await;
            self.listed.insert(timestamp, offsets.unwrap_or_default());
        }
    }

    pub(super) async fn fetch_sizes(&mut self) -> BTreeMap<Partition, i64> {
        let leaders = Leaders::of(self.topics.values().flatten());
        let sizes = until(self.deadline, leaders.sizes(self.client)).await;
        sizes.unwrap_or_default().0
    }

    /// Returns the offset for a fetched timestamp, which is the end if all records are older.
    pub(super) fn offset(&self, partition: &Partition, timestamp: i64) -> Option<i64> {
        let listed = |timestamp: i64| self.listed.get(&timestamp)?.get(partition).copied();
        match listed(timestamp)? {
            ..0 => listed(LATEST),
            offset => Some(offset),
        }
    }

    /// Returns the number of retained records from one offset up to another.
    pub(super) fn records_between(&self, partition: &Partition, from: i64, to: i64) -> Option<i64> {
        let from = from.max(self.offset(partition, EARLIEST)?);
        let to = to.min(self.offset(partition, LATEST)?);
        Some(to.saturating_sub(from).max(0))
    }

    /// Sums a figure over all partitions of these topics.
    pub(super) fn sum(
        &self,
        topics: &[String],
        figure: impl Fn(&Partition) -> Option<i64>,
    ) -> Count {
        let mut count = Count::default();
        for name in topics {
            let Some(Some(topic)) = self.topics.get(name) else {
                count.add(None);
                continue;
            };
            for it in &topic.partitions {
                count.add(figure(&(name.clone(), it.partition_index)));
            }
        }
        count
    }

    /// Counts the records of these topics before a fetched timestamp.
    pub(super) fn records_before(&self, topics: &[String], timestamp: i64) -> Count {
        self.sum(topics, |it| {
            self.records_between(it, 0, self.offset(it, timestamp)?)
        })
    }

    /// Warns about each queue that has unfinished jobs in the selected topics. `deleted_before`
    /// returns the offset up to which a partition may lose its records.
    pub(super) async fn warn_about_queues(&mut self, deleted_before: impl Fn(&Partition) -> i64) {
        if !self.has_queues || self.impact.effects.is_empty() {
            return;
        }
        let brokers: Vec<i32> = self.client.brokers().keys().copied().collect();
        let survey = until(self.deadline, survey_queues(self.client, &brokers)).await;
        for (group, partitions) in survey.iter().flat_map(|it| &it.queues) {
            let (mut jobs, mut topics) = (Count::default(), BTreeSet::new());
            for it in partitions {
                let before = deleted_before(&(it.topic.to_string(), it.partition_index));
                let deleted = before.saturating_sub(it.start_offset.max(0));
                if deleted > 0 && self.topics.contains_key(&*it.topic) {
                    jobs.add(unfinished_jobs(it).map(|jobs| jobs.min(deleted)));
                    topics.insert(&*it.topic);
                }
            }
            if !jobs.is_zero() {
                self.impact.warnings.push(format!(
                    "queue {group} can lose {} in {}",
                    jobs.of("unfinished job"),
                    Vec::from_iter(topics).join(", ")
                ));
            }
        }
        if survey.is_none_or(|it| it.has_failures || it.omitted > 0) {
            let warning = "not all queues could be checked for unfinished jobs";
            self.impact.warnings.push(warning.to_owned());
        }
    }
}

pub(super) fn unfinished_jobs(partition: &QueuePartition) -> Option<i64> {
    (!partition.error_code.is_error()).then_some(partition.lag)
}

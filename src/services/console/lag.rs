//! Fetches groups, committed offsets and partition offsets in bulk, with one request per broker.
//!
//! If a broker does not respond, the page shows a warning and the data from the other brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_admin_client::group_offsets::{Partition, PartitionProgress};
use ottla_client::{Client, ClientError};
use ottla_metrics::report::BrokerReport;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_groups::ListedGroup;
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::offset_fetch::OffsetFetchRequestGroup;
use ottla_protocol::messages::{ListGroupsRequest, ListOffsetsRequest, OffsetFetchRequest};
use ottla_protocol::wire::Request;
use tokio::time::Instant;

const NO_HISTORY: &str = "rates, lag history and slow requests require the DescribeConfigs permission on the cluster, in the default tenant.";
const GROUPS_PER_REQUEST: usize = 500;
/// The time budget for fetching committed offsets. Any remaining groups are skipped once it is
/// spent.
const OFFSETS_TIME_BUDGET: Duration = Duration::from_secs(1);
/// The ListOffsets timestamps that select the start and the end of a log.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// A listed group, with the id of its coordinator broker.
pub(super) type CoordinatedGroup = (i32, ListedGroup);
/// Committed offsets by group.
pub(super) type Offsets = BTreeMap<String, BTreeMap<Partition, i64>>;

/// The start and end offsets of partitions.
#[derive(Default)]
pub(super) struct PartitionBounds(BTreeMap<Partition, (i64, i64)>);

impl PartitionBounds {
    pub(super) fn of(&self, topic: &str, partition: i32) -> Option<(i64, i64)> {
        self.0.get(&(topic.to_owned(), partition)).copied()
    }

    /// Returns the number of offsets from start to end, summed over all partitions. Returns `None`
    /// if the bounds of any partition are unknown.
    pub(super) fn records(&self, topic: &MetadataResponseTopic) -> Option<i64> {
        let of = |partition| {
            self.of(name_of(topic), partition)
                .map(|(start, end)| end - start)
        };
        topic
            .partitions
            .iter()
            .map(|it| of(it.partition_index))
            .sum()
    }

    /// Returns the total lag of the committed offsets, or `None` if the lag of any partition is
    /// unknown.
    pub(super) fn lag<'a>(
        &self,
        offsets: impl IntoIterator<Item = (&'a Partition, &'a i64)>,
    ) -> Option<i64> {
        let lag = |(partition, committed): (&Partition, &i64)| {
            let (start, end) = *self.0.get(partition)?;
            PartitionProgress {
                committed: Some(*committed),
                start,
                end,
            }
            .lag()
        };
        offsets.into_iter().map(lag).sum()
    }
}

pub(super) fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

/// Queries brokers for a page's data, and collects their errors as warnings.
pub(super) struct ClusterQuery<'a> {
    pub(super) client: &'a mut Client,
    pub(super) gaps: Vec<String>,
    /// The brokers that failed to respond. Later queries skip them.
    silent: BTreeSet<i32>,
}

impl<'a> ClusterQuery<'a> {
    pub(super) fn new(client: &'a mut Client) -> Self {
        Self {
            client,
            gaps: Vec::new(),
            silent: BTreeSet::new(),
        }
    }

    /// Makes later queries skip all brokers but these.
    pub(super) fn restrict_to(&mut self, brokers: &[i32]) {
        let all = self.client.brokers().keys().copied();
        self.silent.extend(all.filter(|id| !brokers.contains(id)));
    }

    pub(super) fn brokers(&self) -> Vec<i32> {
        self.client
            .brokers()
            .keys()
            .copied()
            .filter(|broker| !self.silent.contains(broker))
            .collect()
    }

    /// Returns a broker's response, or records its error as a warning and returns `None`.
    pub(super) fn ok_or_warn<T>(&mut self, broker: i32, told: Result<T, ClientError>) -> Option<T> {
        let error = match told {
            Ok(told) => return Some(told),
            Err(error) => error,
        };
        if error.code().is_none() {
            self.silent.insert(broker);
        }
        let gap = match error.code() {
            Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => NO_HISTORY.to_owned(),
            _ => error.to_string(),
        };
        if !self.gaps.contains(&gap) {
            self.gaps.push(gap);
        }
        None
    }

    pub(super) async fn query_brokers<R: Request>(
        &mut self,
        mut requests: Vec<(i32, R)>,
    ) -> Vec<(i32, R::Response)> {
        requests.retain(|(broker, _)| {
            self.client.brokers().contains_key(broker) && !self.silent.contains(broker)
        });
        let answers = self.client.call_each(requests, self.client.timeout()).await;
        answers
            .into_iter()
            .filter_map(|(broker, told)| Some((broker, self.ok_or_warn(broker, told)?)))
            .collect()
    }

    /// Returns the metrics reports of all brokers that provide one.
    pub(super) async fn reports(&mut self) -> BTreeMap<i32, BrokerReport> {
        let mut reports = BTreeMap::new();
        for broker in self.brokers() {
            let told = self.client.report(broker).await;
            reports.extend(
                self.ok_or_warn(broker, told)
                    .flatten()
                    .map(|report| (broker, report)),
            );
        }
        reports
    }

    /// Returns all groups, sorted by name.
    pub(super) async fn groups(&mut self) -> Vec<CoordinatedGroup> {
        let requests = self
            .brokers()
            .into_iter()
            .map(|broker| (broker, ListGroupsRequest::default()))
            .collect();
        let mut groups = Vec::new();
        for (broker, listed) in self.query_brokers(requests).await {
            self.ok_or_warn(
                broker,
                ClientError::check(
                    &format!("listing the groups of broker {broker}"),
                    listed.error_code,
                    None,
                ),
            );
            groups.extend(listed.groups.into_iter().map(|group| (broker, group)));
        }
        groups.sort_by(|a, b| a.1.group_id.cmp(&b.1.group_id));
        groups.dedup_by(|a, b| a.1.group_id == b.1.group_id);
        groups
    }

    /// Returns the groups' committed offsets in the topics selected by `is_wanted`. Omits groups
    /// that have no such offsets or that the user may not describe.
    pub(super) async fn offsets(
        &mut self,
        groups: &[CoordinatedGroup],
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Offsets {
        let (mut offsets, began) = (Offsets::new(), Instant::now());
        for some in groups.chunks(GROUPS_PER_REQUEST) {
            if began.elapsed() > OFFSETS_TIME_BUDGET {
                self.gaps
                    .push("there are too many offsets to fetch them for all groups".to_owned());
                break;
            }

            let mut requests: BTreeMap<i32, OffsetFetchRequest> = BTreeMap::new();
            for (broker, group) in some {
                let all = OffsetFetchRequestGroup {
                    group_id: group.group_id.clone(),
                    topics: None,
                    ..Default::default()
                };
                requests.entry(*broker).or_default().groups.push(all);
            }

            for (broker, response) in self.query_brokers(requests.into_iter().collect()).await {
                for group in response.groups {
                    if group.error_code.is_error() {
                        self.ok_or_warn(
                            broker,
                            ClientError::check(
                                &format!("group {}", group.group_id),
                                group.error_code,
                                None,
                            ),
                        );
                    }
                    for topic in group.topics.iter().filter(|topic| is_wanted(&topic.name)) {
                        for it in topic
                            .partitions
                            .iter()
                            .filter(|it| it.committed_offset >= 0)
                        {
                            let partition = (topic.name.to_string(), it.partition_index);
                            offsets
                                .entry(group.group_id.to_string())
                                .or_default()
                                .insert(partition, it.committed_offset);
                        }
                    }
                }
            }
        }
        offsets
    }

    /// Fetches the metadata of the named topics, and returns the start and end offsets of their
    /// partitions.
    pub(super) async fn bounds_by_name(
        &mut self,
        names: BTreeSet<&str>,
    ) -> Result<PartitionBounds, ClientError> {
        let topics = self
            .client
            .metadata(Some(&Vec::from_iter(names)), false)
            .await?
            .topics;
        Ok(self.bounds(&topics).await)
    }

    pub(super) async fn bounds(&mut self, topics: &[MetadataResponseTopic]) -> PartitionBounds {
        let (starts, ends) = (
            self.positions(topics, EARLIEST).await,
            self.positions(topics, LATEST).await,
        );
        let both = |(partition, start): (Partition, i64)| {
            ends.get(&partition).map(|end| (partition, (start, *end)))
        };
        PartitionBounds(starts.into_iter().filter_map(both).collect())
    }

    async fn positions(
        &mut self,
        topics: &[MetadataResponseTopic],
        timestamp: i64,
    ) -> BTreeMap<Partition, i64> {
        let mut requests: BTreeMap<i32, ListOffsetsRequest> = BTreeMap::new();
        for topic in topics {
            for it in &topic.partitions {
                let new = || ListOffsetsRequest {
                    replica_id: -1,
                    ..Default::default()
                };
                let asked = &mut requests.entry(it.leader_id).or_insert_with(new).topics;
                if asked
                    .last()
                    .is_none_or(|last| *last.name != *name_of(topic))
                {
                    asked.push(ListOffsetsTopic {
                        name: name_of(topic).into(),
                        partitions: Vec::new(),
                    });
                }
                let wanted = ListOffsetsPartition {
                    partition_index: it.partition_index,
                    current_leader_epoch: -1,
                    timestamp,
                };
                asked
                    .last_mut()
                    .expect("the topic was pushed above")
                    .partitions
                    .push(wanted);
            }
        }

        let mut found = BTreeMap::new();
        for topic in self
            .query_brokers(requests.into_iter().collect())
            .await
            .into_iter()
            .flat_map(|(_, told)| told.topics)
        {
            let known = topic
                .partitions
                .iter()
                .filter(|it| !it.error_code.is_error());
            found.extend(known.map(|it| ((topic.name.to_string(), it.partition_index), it.offset)));
        }
        found
    }
}

//! Reads the size and traffic of topics, the busiest clients and the lag of groups.
//!
//! Each broker reports its own part, and the parts are added up here. A broker that does not respond
//! makes the result partial, not an error.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::{Client, ClientError};
use ottla_protocol::messages::{OttlaDescribeActivityRequest, OttlaDescribeActivityResponse};

use crate::activity_fallback;
use crate::activity_model::known_policy;
pub use crate::activity_model::{
    ClientActivity, ClusterActivity, GroupActivity, TopicActivities, TopicActivity, Traffic,
};

/// How long a broker may take to accept a connection and to respond, before it is left out.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A request with more names might exceed the size limit, so all topics are requested instead.
const NAMES_MAX: usize = 2000;

/// Returns the size and traffic of the named topics, or of all topics. Brokers without
/// OttlaDescribeActivity are queried with Kafka's APIs, which have no rates.
///
/// # Errors
/// Fails if no broker returns the cluster's metadata.
pub async fn topics(
    client: &mut Client,
    names: Option<&[&str]>,
) -> Result<TopicActivities, ClientError> {
    let listed = names.filter(|names| names.len() <= NAMES_MAX);
    let request = OttlaDescribeActivityRequest {
        topics: listed.map(|names| names.iter().map(|name| (*name).into()).collect()),
        include_groups: true,
        ..Default::default()
    };
    let responses = Responses::fetch(client, &request).await?;
    let mut activities = match responses.has_older_broker {
        true => Box::pin(activity_fallback::topics(client, listed)).await?,
        false => responses.topics(),
    };
    if let (Some(names), None) = (names, listed) {
        let mut all = std::mem::take(&mut activities.topics);
        let named = names.iter().filter_map(|name| all.remove_entry(*name));
        activities.topics = named.collect();
    }
    Ok(activities)
}

/// Returns a topic's traffic during the last ten minutes, oldest first. The last point has the
/// current rates. The result is empty if the brokers do not report any.
///
/// # Errors
/// Fails if no broker returns the cluster's metadata.
pub async fn topic_history(
    client: &mut Client,
    topic: &str,
) -> Result<Vec<(i64, Traffic)>, ClientError> {
    let request = OttlaDescribeActivityRequest {
        topics: Some(vec![topic.into()]),
        include_history: true,
        ..Default::default()
    };
    let responses = Responses::fetch(client, &request).await?;

    let (mut points, mut current) = (BTreeMap::<i64, Traffic>::new(), Traffic::default());
    let mut now_ms = None;
    for response in &responses.received {
        for topic in &response.topics {
            now_ms = now_ms.max(Some(response.time_ms));
            current += Traffic::from(&topic.traffic);
            for sample in &topic.history {
                *points.entry(sample.time_ms).or_default() += Traffic::from(&sample.traffic);
            }
        }
    }
    points.extend(now_ms.map(|now_ms| (now_ms, current)));
    Ok(points.into_iter().collect())
}

/// Returns the total lag of each consumer group that has committed offsets, as sampled within the
/// last seconds. Groups whose lag is unknown are missing.
///
/// # Errors
/// Fails if no broker returns the cluster's metadata.
pub async fn group_lags(client: &mut Client) -> Result<BTreeMap<String, u64>, ClientError> {
    let request = OttlaDescribeActivityRequest {
        topics: Some(Vec::new()),
        include_groups: true,
        ..Default::default()
    };
    let groups = Responses::fetch(client, &request).await?.groups();
    Ok(groups.into_iter().map(|(id, it)| (id, it.lag)).collect())
}

/// Returns the activity of all topics, clients and groups.
///
/// # Errors
/// Fails if no broker returns the cluster's metadata.
pub async fn cluster(client: &mut Client) -> Result<ClusterActivity, ClientError> {
    let request = OttlaDescribeActivityRequest {
        topics: None,
        include_groups: true,
        include_clients: true,
        ..Default::default()
    };
    let responses = Responses::fetch(client, &request).await?;
    Ok(ClusterActivity {
        topics: responses.topics(),
        clients: responses.clients(),
        groups: responses.groups(),
        has_all_groups: responses.received.iter().all(|it| it.has_all_groups),
        missing_brokers: responses.missing,
    })
}

#[derive(Default)]
struct Responses {
    received: Vec<OttlaDescribeActivityResponse>,
    /// The brokers without a response.
    missing: Vec<i32>,
    has_older_broker: bool,
}

impl Responses {
    async fn fetch(
        client: &mut Client,
        request: &OttlaDescribeActivityRequest,
    ) -> Result<Self, ClientError> {
        // Refresh the list of live brokers, because the client may be long-lived.
        client.metadata(Some(&[]), false).await?;
        let brokers: Vec<i32> = client.brokers().keys().copied().collect();

        let (mut responses, mut requests) = (Self::default(), Vec::new());
        for broker in brokers {
            match tokio::time::timeout(CONNECT_TIMEOUT, client.broker(broker)).await {
                Ok(Ok(_)) => requests.push((broker, request.clone())),
                Ok(Err(_)) | Err(_) => responses.missing.push(broker),
            }
        }
        let timeout = client.timeout().min(RESPONSE_TIMEOUT);
        for (broker, response) in Box::pin(client.call_each(requests, timeout)).await {
            match response {
                Ok(response) => responses.received.push(response),
                Err(error) => {
                    responses.has_older_broker |= matches!(error, ClientError::Version { .. });
                    responses.missing.push(broker);
                }
            }
        }
        responses.missing.sort_unstable();
        Ok(responses)
    }

    fn topics(&self) -> TopicActivities {
        // Each topic, with the number of partitions counted so far.
        let mut sums = BTreeMap::<&str, (TopicActivity, i32)>::new();
        for part in self.received.iter().flat_map(|it| &it.topics) {
            let (topic, counted) = sums.entry(part.name.as_str()).or_default();
            *counted = counted.saturating_add(part.counted_partitions);
            topic.is_partial = *counted != part.partition_count;
            topic.size_bytes = topic.size_bytes.saturating_add(unsigned(part.size_bytes));
            topic.messages = topic.messages.saturating_add(unsigned(part.messages));
            topic.traffic += Traffic::from(&part.traffic);
            if let Some(policy) = &part.cleanup_policy {
                topic.cleanup_policy = known_policy(policy);
                topic.retention_ms = part.retention_ms;
            }
        }
        for group in self.received.iter().flat_map(|it| &it.groups) {
            if let Some((topic, _)) = sums.get_mut(group.topic.as_str()) {
                topic.lag = topic.lag.max(Some(unsigned(group.lag)));
            }
        }

        let is_partial = sums.values().any(|(topic, _)| topic.is_partial);
        let topics = sums.into_iter().map(|(name, it)| (name.to_owned(), it.0));
        TopicActivities {
            topics: topics.collect(),
            is_complete: self.missing.is_empty() && !is_partial,
            has_rates: !self.received.is_empty(),
            has_sizes: !self.received.is_empty(),
        }
    }

    fn groups(&self) -> BTreeMap<String, GroupActivity> {
        // For a moment after a group's coordinator has changed, two brokers report the group.
        let parts = self.received.iter().flat_map(|it| &it.groups);
        let parts: BTreeMap<_, _> = parts.map(|it| ((&it.group_id, &it.topic), it)).collect();

        let mut groups = BTreeMap::<String, GroupActivity>::new();
        for part in parts.into_values() {
            let group = groups.entry(part.group_id.to_string()).or_default();
            group.topics.push(part.topic.to_string());
            group.lag = group.lag.saturating_add(unsigned(part.lag));
            if part.committed_records >= 0.0 {
                *group.consumed_records.get_or_insert(0.0) += part.committed_records;
            }
        }
        groups
    }

    fn clients(&self) -> Option<Vec<ClientActivity>> {
        let lists = self.received.iter().filter_map(|it| it.clients.as_ref());
        lists.clone().next()?;

        let mut clients = BTreeMap::new();
        for part in lists.flatten() {
            let client = clients
                .entry((&part.client_id, &part.principal))
                .or_insert_with(|| ClientActivity {
                    client_id: part.client_id.to_string(),
                    principal: part.principal.to_string(),
                    ..ClientActivity::default()
                });
            client.connections += unsigned(part.connections.into());
            client.traffic += Traffic::from(&part.traffic);
        }
        Some(clients.into_values().collect())
    }
}

fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

//! Looks at all queues of a cluster at a bounded cost, for `ottla status` and `ottla doctor`.

use std::collections::BTreeSet;

use ottla_client::Client;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::admin::QueuePartition;
use ottla_protocol::messages::{ListGroupsRequest, OttlaDescribeQueuesRequest};
use ottla_state::groups::share::SHARE;
use tokio::time::{Duration, Instant};

use super::quoted;
use crate::broker_probe::probe_timeout;
use crate::health::Health;

/// The maximum number of queues that are described. Each takes one request.
const QUEUES_MAX: usize = 200;
/// How long further queues are described.
const SURVEY_TIME: Duration = Duration::from_secs(2);

/// The share groups of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The groups that were described, with their partitions.
    pub queues: Vec<(String, Vec<QueuePartition>)>,
    /// The number of groups that were left out to limit the cost.
    pub omitted: usize,
    /// Whether a request failed or was denied.
    pub has_failures: bool,
}

/// Describes the share groups that `brokers` coordinate. Those without members come first, because
/// they are the most likely to be abandoned.
pub async fn survey_queues(client: &mut Client, brokers: &[i32]) -> Survey {
    let (mut survey, timeout) = (Survey::default(), probe_timeout(client));
    let request = ListGroupsRequest {
        types_filter: vec![SHARE.into()],
        ..Default::default()
    };
    let requests = brokers.iter().map(|id| (*id, request.clone())).collect();
    let mut groups = BTreeSet::new();
    for (broker, response) in client.call_each(requests, timeout).await {
        survey.has_failures |= !response.as_ref().is_ok_and(|it| !it.error_code.is_error());
        let listed = response.into_iter().flat_map(|it| it.groups);
        groups.extend(listed.map(|it| (it.group_state != "Empty", it.group_id, broker)));
    }

    survey.omitted = groups.len();
    let deadline = Instant::now() + SURVEY_TIME;
    for (_, group_id, broker) in groups.into_iter().take(QUEUES_MAX) {
        let group = group_id.to_string();
        let request = OttlaDescribeQueuesRequest { group_id };
        match client
            .call_each(vec![(broker, request)], timeout)
            .await
            .pop()
        {
            Some((_, Ok(it))) if !it.error_code.is_error() => {
                survey.queues.push((group, it.partitions))
            }
            _ => survey.has_failures = true,
        }
        survey.omitted -= 1;
        if Instant::now() >= deadline {
            break;
        }
    }
    survey
}

/// Returns a warning if a share group keeps records that retention would otherwise delete.
pub fn retention_warning(group: &str, partitions: &[QueuePartition]) -> Option<String> {
    let held = partitions.iter().filter(|it| it.holds_retention);
    let topics: BTreeSet<&str> = held.map(|it| &*it.topic).collect();
    let (group, topics) = (quoted(group), Vec::from_iter(topics).join(", "));
    (!topics.is_empty()).then(|| {
        format!(
            "queue {group} holds back the retention of {topics}; finish its oldest jobs, or run \
             `ottla group delete {group}` if it is unused"
        )
    })
}

/// Adds a warning for each queue that holds back retention.
pub async fn add_queue_warnings(client: &mut Client, health: &mut Health) {
    let version = client
        .any()
        .await
        .and_then(|it| it.version(ApiKey::OttlaDescribeQueues));
    if health.is_stale || version.is_err() {
        return;
    }
    let survey = survey_queues(client, &health.responsive_brokers()).await;
    for (group, partitions) in &survey.queues {
        health
            .queue_warnings
            .extend(retention_warning(group, partitions));
    }
    if survey.omitted > 0 {
        health.queue_warnings.push(format!(
            "{} of the queues were not checked; `ottla queue list` shows all that hold back \
             retention",
            survey.omitted
        ));
    }
}

//! Creates a streams group's repartition and changelog topics with a member's permissions.

use std::time::Duration;

use ottla_base::list::abbreviated;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::StreamsGroupHeartbeatResponse;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::streams_group_heartbeat::{KeyValue, Status, TopicInfo};
use ottla_state::access::{Operation, Quota};
use ottla_state::metadata::PARTITIONS_PER_REQUEST_MAX;
use tokio::time::Instant;

use crate::call::Call;
use crate::handlers::create_topics;

/// How long a heartbeat waits for the controller. The next one tries again.
const CREATION_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval until the heartbeat that finds the new topics.
const CREATED_HEARTBEAT_MS: i32 = 100;
/// The number of topics that a status names for each kind of failure.
const NAMED_MAX: usize = 3;

/// Creates as many of the topics as one request can, and adds any failure to the member's status.
pub(super) async fn create(
    call: &Call,
    missing: &[TopicInfo],
    response: &mut StreamsGroupHeartbeatResponse,
) {
    let (mut partitions, mut wanted, mut denied) = (0, Vec::new(), Vec::new());
    for topic in missing {
        if call
            .check_topic_or_cluster(Operation::Create, &call.qualify(&topic.name))
            .is_err()
        {
            denied.push(topic.name.to_string());
            continue;
        }
        partitions += topic.partitions.unsigned_abs() as usize;
        if partitions <= PARTITIONS_PER_REQUEST_MAX || wanted.is_empty() {
            wanted.push(creatable(call, topic));
        }
    }

    let (created, failures) = create_within_quota(call, &wanted).await;
    if created > 0 {
        response.heartbeat_interval_ms = response.heartbeat_interval_ms.min(CREATED_HEARTBEAT_MS);
    }
    let mut statuses = response.status.iter_mut().flatten();
    let Some(status) = statuses.find(|it| it.status_code == Status::MISSING_INTERNAL_TOPICS) else {
        return;
    };
    for (what, items) in [
        ("Unauthorized to CREATE on topics", denied),
        ("Creation failed:", failures),
    ] {
        if items.is_empty() {
            continue;
        }
        let named = abbreviated(items, NAMED_MAX);
        status.status_detail = format!("{}; {what} {named}.", status.status_detail).into();
    }
}

/// Returns the number of partitions created, and the failures. The quota delays the topics instead
/// of muting the connection, which would end the member's session.
async fn create_within_quota(call: &Call, topics: &[CreatableTopic]) -> (u32, Vec<String>) {
    let (quotas, buckets) = (
        &call.context.security.quotas,
        call.buckets(Quota::Mutations),
    );
    if topics.is_empty() {
        return (0, Vec::new());
    }
    if buckets
        .clone()
        .any(|it| !quotas.debt(it, Instant::now()).is_zero())
    {
        return (
            0,
            vec![format!("the client's {} quota delays it", Quota::Mutations)],
        );
    }

    let outcomes = create_topics::create(
        call,
        topics,
        create_topics::Creation::Requested,
        Instant::now() + CREATION_TIMEOUT,
    )
    .await;
    let (mut created, mut failures) = (0, Vec::new());
    for (topic, outcome) in topics.iter().zip(outcomes) {
        match outcome {
            Ok(topic) => created += topic.partitions.unsigned_abs(),
            // Another member was faster.
            Err((ErrorCode::TOPIC_ALREADY_EXISTS, _)) => {}
            Err((_, why)) => failures.push(format!("{} ({why})", topic.name)),
        }
    }
    for bucket in buckets {
        quotas.take(bucket, created.into(), Instant::now());
    }
    (created, failures)
}

fn creatable(call: &Call, topic: &TopicInfo) -> CreatableTopic {
    let config = |it: &KeyValue| CreatableTopicConfig {
        name: it.key.clone(),
        value: Some(it.value.clone()),
    };
    CreatableTopic {
        name: (&*call.qualify(&topic.name)).into(),
        num_partitions: topic.partitions,
        replication_factor: Some(topic.replication_factor)
            .filter(|it| *it != 0)
            .unwrap_or(-1),
        configs: topic.topic_configs.iter().map(config).collect(),
        ..Default::default()
    }
}

//! Describes, configures and resets share groups.

pub mod accounting;
pub mod create;
pub mod dead_letters;
pub mod risks;
pub mod survey;

use std::collections::{BTreeMap, BTreeSet};

use crate::AdminError;
use ottla_client::{Client, ClientError};
use ottla_notation::value::{shell_quote, shown};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::QueuePartition;
use ottla_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::share_group_describe::Member;
use ottla_protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    OttlaDescribeQueuesRequest, ShareGroupDescribeRequest,
};
use ottla_state::group_config::ASSIGNMENT_MODE;
use serde_json::{Value, json};

use crate::group_description::describe_group;
use crate::group_offsets::Partition;

/// The group config that selects where a group starts in a topic that it has not read before.
pub const OFFSET_RESET: &str = "share.auto.offset.reset";
/// The group config with the delay before a record's first retry.
pub const BACKOFF: &str = "share.retry.backoff.ms";
/// The [`BACKOFF`] of a new queue.
const DEFAULT_BACKOFF_MS: &str = "1000";

/// The resource type of groups in Kafka's config APIs.
const GROUP_RESOURCE: i8 = 32;
/// The source of a config that is set on the group itself.
const SOURCE_GROUP: i8 = 8;

/// A share group and its delivery state.
#[derive(Clone, Debug)]
pub struct Queue {
    /// The group ID.
    pub group: String,
    /// The group state: `Empty` or `Stable`.
    pub state: String,
    /// The number of members.
    pub members: usize,
    /// The delivery state of each partition.
    pub partitions: Vec<QueuePartition>,
    /// The members with their subscriptions and assignments.
    assignments: Vec<Member>,
}

impl Queue {
    /// Adds a wait reason to the partitions whose ready records some members cannot get. Their
    /// leaders do not know the assignments. `configs` is the result of [`group_configs`].
    pub fn explain_assignments(&mut self, configs: &BTreeMap<String, (String, bool)>) {
        if configs
            .get(ASSIGNMENT_MODE)
            .is_none_or(|(mode, _)| mode == "all")
        {
            return;
        }
        let reason = format!(
            "it is not assigned to every member, so its jobs can wait while members are idle; run \
             `ottla queue config {} --set {ASSIGNMENT_MODE}=all`",
            quoted(&self.group)
        );
        for partition in &mut self.partitions {
            let (topic, index) = (&partition.topic, &partition.partition_index);
            let is_excluded = |member: &Member| {
                let mut assigned = member.assignment.topic_partitions.iter();
                member.subscribed_topic_names.contains(topic)
                    && !assigned.any(|it| it.topic_name == *topic && it.partitions.contains(index))
            };
            let has_ready = Totals::of([&*partition]).waiting > partition.blocked;
            if has_ready && self.assignments.iter().any(is_excluded) {
                partition
                    .wait_reason
                    .get_or_insert_with(|| reason.as_str().into());
            }
        }
    }

    /// Returns why idle members get no records, with one message for each topic and reason.
    pub fn wait_reasons(&self) -> Vec<String> {
        let mut indexes: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for it in &self.partitions {
            if let Some(reason) = &it.wait_reason {
                indexes
                    .entry((&it.topic, reason))
                    .or_default()
                    .push(it.partition_index.to_string());
            }
        }
        let message = |((topic, reason), indexes): (_, Vec<String>)| {
            format!("{topic} partition {}: {reason}", indexes.join(", "))
        };
        indexes.into_iter().map(message).collect()
    }
}

/// Returns a name as an argument of a suggested command.
pub fn quoted(name: &str) -> String {
    shell_quote(&shown(name))
}

/// Returns the topics of these partitions.
pub fn topics_of(partitions: &[QueuePartition]) -> BTreeSet<&str> {
    partitions.iter().map(|it| &*it.topic).collect()
}

/// The figures of one partition, or their sum over several.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// All unfinished records.
    pub pending: i64,
    /// The unfinished records that are neither in flight, delayed nor dead.
    pub waiting: i64,
    /// The waiting records that are known to wait for an earlier record of their key.
    pub blocked: i64,
    /// The records that members hold.
    pub in_flight: i64,
    /// The records that wait for a retry or for their scheduled time.
    pub delayed: i64,
    /// The total number of dead letters written.
    pub dead_letters: i64,
    /// The age of the oldest unfinished record in milliseconds, if there is one.
    pub oldest_age_ms: Option<i64>,
}

impl Totals {
    /// Sums the figures of these partitions.
    pub fn of<'a>(partitions: impl IntoIterator<Item = &'a QueuePartition>) -> Self {
        let mut totals = Self::default();
        for it in partitions {
            totals.waiting += (it.lag - it.in_flight - it.delayed - it.pending_dead_letters).max(0);
            totals.pending += it.lag.max(0);
            totals.blocked += it.blocked;
            totals.in_flight += it.in_flight;
            totals.delayed += it.delayed;
            totals.dead_letters += it.dead_letters;
            totals.oldest_age_ms = totals
                .oldest_age_ms
                .max(Some(it.oldest_age_ms).filter(|ms| *ms >= 0));
        }
        totals
    }

    /// Returns the figures as a JSON object.
    pub fn json(self) -> Value {
        json!({"waiting": self.waiting, "in_flight": self.in_flight, "delayed": self.delayed,
               "dead_letters": self.dead_letters, "oldest_age_ms": self.oldest_age_ms,
               "pending": self.pending, "blocked": self.blocked})
    }
}

/// Returns what blocks a partition, or why its figures are unknown.
pub fn problem(partition: &QueuePartition) -> Option<String> {
    match partition.error_code {
        ErrorCode::NONE => partition.problem.as_ref().map(ToString::to_string),
        code => Some(format!(
            "its leader did not report its figures ({})",
            code.name()
        )),
    }
}

/// Fetches a share group's members and delivery state.
///
/// # Errors
/// Returns [`AdminError::NoGroup`] if there is no such share group.
pub async fn describe_queue(client: &mut Client, group: &str) -> Result<Queue, AdminError> {
    let what = format!("describing share group {group}");
    let mut coordinator = client.coordinator(group).await?;
    let request = ShareGroupDescribeRequest {
        group_ids: vec![group.into()],
        ..Default::default()
    };
    let call = client.call_coordinator(group, &mut coordinator, &request, |it| {
        Some(it.groups.first()?.error_code)
    });
    let described = call.await?.groups.into_iter().next();
    let described = described.filter(|it| it.error_code != ErrorCode::GROUP_ID_NOT_FOUND);
    let described = described.ok_or_else(|| AdminError::NoGroup(group.to_owned()))?;
    ClientError::check(
        &what,
        described.error_code,
        described.error_message.as_deref(),
    )?;

    let request = OttlaDescribeQueuesRequest {
        group_id: group.into(),
    };
    let response = client.call_broker(coordinator, &request).await?;
    ClientError::check(
        &what,
        response.error_code,
        response.error_message.as_deref(),
    )?;
    Ok(Queue {
        group: group.to_owned(),
        state: described.group_state.to_string(),
        members: described.members.len(),
        partitions: response.partitions,
        assignments: described.members,
    })
}

/// Checks that no consumer group is known to have the name of a queue.
pub async fn check_queue_name(client: &mut Client, group: &str) -> Result<(), ClientError> {
    if Box::pin(describe_group(client, group)).await.is_err() {
        return Ok(());
    }
    let why = "a consumer group has this name; choose another one, or use `ottla group`";
    ClientError::check(
        &format!("queue {group}"),
        ErrorCode::GROUP_ID_NOT_FOUND,
        Some(why),
    )
}

/// Returns all configs of a group, each with its value and whether the group sets it.
pub async fn group_configs(
    client: &mut Client,
    group: &str,
) -> Result<BTreeMap<String, (String, bool)>, ClientError> {
    let resource = DescribeConfigsResource {
        resource_type: GROUP_RESOURCE,
        resource_name: group.into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        ..Default::default()
    };
    let mut configs = BTreeMap::new();
    // The controller has the latest changes.
    for result in client.call_controller(&request).await?.results {
        let what = format!("describing the configs of group {group}");
        ClientError::check(&what, result.error_code, result.error_message.as_deref())?;
        for config in result.configs {
            let value = config.value.unwrap_or_default().to_string();
            configs.insert(
                config.name.to_string(),
                (value, config.config_source == SOURCE_GROUP),
            );
        }
    }
    Ok(configs)
}

/// Changes a group's configs. The group need not exist.
pub async fn alter_group_configs(
    client: &mut Client,
    group: &str,
    configs: Vec<AlterableConfig>,
) -> Result<(), ClientError> {
    send_group_configs(client, group, configs, false).await
}

/// Checks that [`alter_group_configs`] would succeed, without changing anything.
pub async fn validate_group_configs(
    client: &mut Client,
    group: &str,
    configs: Vec<AlterableConfig>,
) -> Result<(), ClientError> {
    send_group_configs(client, group, configs, true).await
}

async fn send_group_configs(
    client: &mut Client,
    group: &str,
    configs: Vec<AlterableConfig>,
    validate_only: bool,
) -> Result<(), ClientError> {
    let resource = AlterConfigsResource {
        resource_type: GROUP_RESOURCE,
        resource_name: group.into(),
        configs,
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![resource],
        validate_only,
    };
    let what = format!("configuring group {group}");
    let results = client.call_controller(&request).await?.responses;
    results
        .iter()
        .try_for_each(|it| ClientError::check(&what, it.error_code, it.error_message.as_deref()))
}

/// Sets the start offsets of a share group without members, and creates the group if necessary.
pub async fn reset_queue(
    client: &mut Client,
    group: &str,
    offsets: &BTreeMap<Partition, i64>,
) -> Result<(), ClientError> {
    let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for ((topic, partition_index), start_offset) in offsets {
        let (partition_index, start_offset) = (*partition_index, *start_offset);
        topics
            .entry(topic)
            .or_default()
            .push(AlterShareGroupOffsetsRequestPartition {
                partition_index,
                start_offset,
            });
    }
    let topic = |(name, partitions): (&str, _)| AlterShareGroupOffsetsRequestTopic {
        topic_name: name.into(),
        partitions,
    };
    let request = AlterShareGroupOffsetsRequest {
        group_id: group.into(),
        topics: topics.into_iter().map(topic).collect(),
    };

    let mut coordinator = client.coordinator(group).await?;
    let response = client
        .call_coordinator(group, &mut coordinator, &request, |it| Some(it.error_code))
        .await?;
    let message = match response.error_code {
        ErrorCode::NON_EMPTY_GROUP => Some("stop its members first"),
        _ => response.error_message.as_deref(),
    };
    ClientError::check(
        &format!("resetting share group {group}"),
        response.error_code,
        message,
    )?;
    for topic in &response.responses {
        for it in &topic.partitions {
            let what = format!(
                "resetting share group {group} on {} partition {}",
                topic.topic_name, it.partition_index
            );
            ClientError::check(&what, it.error_code, it.error_message.as_deref())?;
        }
    }
    Ok(())
}

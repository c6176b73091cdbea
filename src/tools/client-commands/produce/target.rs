//! Looks up the topic that `ottla produce` writes to.

use ottla_admin_client::cluster_status::topic_names;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_client::Client;
use ottla_client::partitioner::Partitioner;
use ottla_notation::suggest::closest;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;

use super::denial::Access;

/// Returns the topic's metadata. Reports on stderr if the broker created the topic for this
/// command, because that is also what happens to a typo.
pub(super) async fn find_or_create(
    client: &mut Client,
    access: &Access<'_>,
    partitions: Option<&[i32]>,
) -> Result<MetadataResponseTopic, Failure> {
    let name = access.topic;
    match client.topic_with_leaders(name, false, partitions).await {
        Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
        found => return found.map_err(|error| access.explain("write to", error)),
    }
    let topic = client.topic(name, true).await;
    let topic = topic.map_err(|error| access.explain("create", error))?;
    let known = topic_names(client).await.unwrap_or_default();
    let hint = closest(name, known.iter().map(|it| &**it)).map_or_else(String::new, |similar| {
        format!("; did you mean `{similar}`? `ottla topic delete {name}` removes the new topic")
    });
    notice!("ottla: created topic {name}, which did not exist{hint}");
    Ok(topic)
}

/// Checks that the topic has a record's original partition, for `--keep-partitions`.
pub(super) fn check_kept_partition(
    partitioner: &Partitioner,
    topic: &str,
    partition: i32,
) -> Result<(), Failure> {
    partitioner.check(topic, partition).map_err(|error| {
        Failure::NotFound(format!(
            "{error}; run `ottla topic add-partitions {topic} --total N` with the source topic's \
             partition count, or omit --keep-partitions"
        ))
    })
}

/// Returns the largest batch size that the topic accepts, or no limit if the configs cannot be
/// read. A client may have Write permission without DescribeConfigs.
pub(super) async fn batch_limit(client: &mut Client, topic: &str) -> usize {
    let configs = client.topic_configs(None, topic).await.unwrap_or_default();
    let limits = configs
        .iter()
        .filter(|config| ["max.message.bytes", "segment.bytes"].contains(&&*config.name));
    limits
        .filter_map(|config| config.value.as_deref()?.parse().ok())
        .min()
        .unwrap_or(usize::MAX)
}

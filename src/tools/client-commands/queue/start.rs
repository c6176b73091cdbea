//! Explains where a share group starts in a topic.

use ottla_admin_client::AdminError;
pub(super) use ottla_admin_client::queues::OFFSET_RESET;
use ottla_admin_client::queues::{describe_queue, group_configs};
use ottla_cli_common::connect::Failure;
use ottla_client::Client;
use ottla_notation::position::Position;
use ottla_notation::value::{shell_quote, shown};

/// Returns the command that delivers all records of a topic.
pub(super) fn reset_command(group: &str, topic: &str) -> String {
    let group = shell_quote(&shown(group));
    format!("ottla queue reset {group} --topic {topic} --to start --apply")
}

/// Returns whether a worker that joins now makes the group skip records of the topic only because
/// of the default start position.
pub(super) async fn skips_by_default(
    client: &mut Client,
    group: &str,
    topic: &str,
) -> Result<bool, Failure> {
    match describe_queue(client, group).await {
        Ok(queue) if queue.partitions.iter().any(|it| &*it.topic == topic) => return Ok(false),
        Ok(_) | Err(AdminError::NoGroup(_)) => {}
        Err(error) => return Err(error.into()),
    }
    let configs = group_configs(client, group).await?;
    let is_default = |(value, is_set): &(String, bool)| value == "latest" && !is_set;
    if !configs.get(OFFSET_RESET).is_some_and(is_default) {
        return Ok(false);
    }

    let topic = client.topic(topic, false).await?;
    let partitions = topic.partitions.iter().map(|it| it.partition_index);
    let partitions: Vec<i32> = partitions.collect();
    let start = Position::Start.resolve(client, &topic, &partitions).await?;
    let end = Position::End.resolve(client, &topic, &partitions).await?;
    Ok(start != end)
}

//! Decides when `--exit-at-end` has reached the end of a queue.
//!
//! An empty poll is not enough: a partition may be offline, or its leader may still be scanning.

use ottla_admin_client::queues::{describe_queue, group_configs};
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_client::{Client, ClientError, ShareConsumer};
use ottla_notation::value::{shell_quote, shown};
use ottla_protocol::api::ApiKey;
use tokio::time::Instant;

/// Tracks a series of empty polls.
#[derive(Default)]
pub(super) struct EndCheck {
    /// The number of records that may be ready, if it is known, and since when it is unchanged.
    stalled: Option<(Option<i64>, Instant)>,
}

impl EndCheck {
    /// Returns whether the last poll was empty because no record is ready.
    ///
    /// # Errors
    /// Fails if records stay out of reach for the client's timeout.
    pub(super) async fn is_at_end(
        &mut self,
        consumer: &mut ShareConsumer,
        (group, topic): (&str, &str),
    ) -> Result<bool, Failure> {
        let ready = match consumer.take_skipped() {
            Some(error) => Err(error.into()),
            None if consumer.has_partitions() => {
                ready_records(consumer.client(), group, topic).await
            }
            None => Err(Failure::Unavailable(format!(
                "the group has assigned no partition of topic {topic} yet: raise --timeout"
            ))),
        };
        let (count, client) = (ready.as_ref().ok().copied(), consumer.client());
        if count == Some(0) {
            return Ok(true);
        }
        self.stalled.take_if(|it| it.0 != count);
        let (_, since) = self.stalled.get_or_insert((count, Instant::now()));
        if since.elapsed() < client.timeout() {
            return Ok(false);
        }

        let why = format!(
            "{} records of topic {topic} were not delivered: `ottla queue describe {}` shows why",
            ready?,
            shell_quote(&shown(group))
        );
        // A `read_committed` group ends at the oldest open transaction.
        let configs = group_configs(client, group).await.unwrap_or_default();
        if configs
            .get("share.isolation.level")
            .is_some_and(|it| it.0 == "read_committed")
        {
            notice!("ottla: {why}");
            return Ok(true);
        }
        Err(Failure::Unavailable(why))
    }
}

/// Counts the unfinished records that are not known to wait. Returns 0 for Kafka, which does not
/// report enough.
async fn ready_records(client: &mut Client, group: &str, topic: &str) -> Result<i64, Failure> {
    let version = client.any().await?.version(ApiKey::OttlaDescribeQueues);
    if version.is_err() {
        return Ok(0);
    }
    let (queue, mut ready) = (describe_queue(client, group).await?, 0);
    for it in queue.partitions.iter().filter(|it| &*it.topic == topic) {
        let what = format!("partition {} of topic {topic}", it.partition_index);
        ClientError::check(&what, it.error_code, None)?;
        ready += (it.lag - it.in_flight - it.delayed - it.blocked - it.pending_dead_letters).max(0);
    }
    Ok(ready)
}

//! Fetches and prints the compaction status of a topic's partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use ottla_cli_common::connect::Failure;
use ottla_cli_common::output::print_table;
use ottla_client::{Client, ClientError};
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::admin::{OttlaDescribeCompactionRequest, PartitionCompaction};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_state::compaction_status::CompactionStatus;

/// The compaction status of each partition, by partition index.
pub(super) type Statuses = BTreeMap<i32, CompactionStatus>;

pub(super) fn leaders(topic: &MetadataResponseTopic) -> BTreeSet<i32> {
    topic
        .partitions
        .iter()
        .map(|partition| partition.leader_id)
        .filter(|leader| *leader >= 0)
        .collect()
}

/// Queries the partition leaders for their compaction status. The result is empty for a
/// non-compacted topic and for Apache Kafka brokers.
pub(super) async fn fetch_statuses(
    client: &mut Client,
    topic: &MetadataResponseTopic,
) -> Result<Statuses, ClientError> {
    let mut statuses = Statuses::new();
    for leader in leaders(topic) {
        if client
            .supports(leader, ApiKey::OttlaDescribeCompaction)
            .await?
        {
            let request = OttlaDescribeCompactionRequest {
                topic: topic.name.clone().unwrap_or_default(),
            };
            let partitions = client.call_broker(leader, &request).await?.partitions;
            statuses.extend(
                partitions
                    .into_iter()
                    .map(|it| (it.partition_index, status_of(it))),
            );
        }
    }
    Ok(statuses)
}

pub(super) fn print(statuses: &Statuses) -> Result<(), Failure> {
    let row = |(partition, status): (&i32, &CompactionStatus)| {
        [
            partition.to_string(),
            status.size_bytes.to_string(),
            status.cleaned_bytes.to_string(),
            status.dirty_bytes.to_string(),
            status.cleaned_end.to_string(),
            status
                .last_cleaning_ms
                .map_or_else(|| "never".to_owned(), ago),
            status.waits_for.clone().unwrap_or_else(|| "-".to_owned()),
        ]
    };
    let columns = [
        "PARTITION",
        "BYTES",
        "CLEANED",
        "DIRTY",
        "CLEANED-END",
        "LAST-CLEANING",
        "WAITS-FOR",
    ];
    print_table(columns, &statuses.iter().map(row).collect::<Vec<_>>())
}

fn ago(ms: i64) -> String {
    match UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .saturating_sub(Duration::from_millis(ms.unsigned_abs()))
        .as_secs()
    {
        seconds @ ..120 => format!("{seconds} s ago"),
        seconds @ ..7_200 => format!("{} min ago", seconds / 60),
        seconds @ ..172_800 => format!("{} h ago", seconds / 3_600),
        seconds => format!("{} days ago", seconds / 86_400),
    }
}

fn status_of(partition: PartitionCompaction) -> CompactionStatus {
    CompactionStatus {
        size_bytes: partition.size_bytes.unsigned_abs(),
        cleaned_bytes: partition.compacted_bytes.unsigned_abs(),
        dirty_bytes: partition.dirty_bytes.unsigned_abs(),
        cleaned_end: partition.compacted_end_offset,
        last_cleaning_ms: Some(partition.last_compaction_ms).filter(|ms| *ms >= 0),
        waits_for: partition.waiting_for.map(|what| what.to_string()),
        is_blocked: partition.is_blocked,
        requests: u32::try_from(partition.pending_requests).unwrap_or(u32::MAX),
    }
}

//! Measures and watches the progress of reassignments.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_cli_common::connect::Failure;
use ottla_client::{Client, ClientError};
use ottla_notation::units::in_units;
use ottla_protocol::messages::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_log_dirs::DescribableLogDirTopic;
use tokio::time::{Instant, sleep};

use super::layout::{Ongoing, list_reassignments};
use super::selection::{TopicPartition, by_topic, partition_count};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a broker may take to report the sizes of its replicas.
const SIZE_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of one reassignment.
#[derive(PartialEq, Eq)]
pub(super) struct PartitionProgress {
    pub(super) partition: TopicPartition,
    pub(super) ongoing: Ongoing,
    /// The size of the new replicas.
    pub(super) copied_bytes: u64,
    /// The size of the largest old replica, times the number of new ones.
    pub(super) total_bytes: u64,
    /// The brokers that should gain a replica but are offline.
    pub(super) offline: Vec<i32>,
}

/// Returns the progress of the selected reassignments.
pub(super) async fn measure(
    client: &mut Client,
    is_selected: &dyn Fn(&TopicPartition) -> bool,
) -> Result<Vec<PartitionProgress>, ClientError> {
    let mut all = list_reassignments(client).await?;
    all.retain(|partition, _| is_selected(partition));
    client.metadata(Some(&[]), false).await?;

    let mut hosted: BTreeMap<i32, Vec<_>> = BTreeMap::new();
    for (partition, ongoing) in &all {
        for broker in &ongoing.replicas {
            hosted
                .entry(*broker)
                .or_default()
                .push((partition, partition.index));
        }
    }
    let requests = hosted.into_iter().map(|(broker, partitions)| {
        let topics = by_topic(partitions).map(|(topic, partitions)| DescribableLogDirTopic {
            topic: topic.into(),
            partitions,
        });
        let topics = Some(topics.collect());
        (broker, DescribeLogDirsRequest { topics })
    });
    let mut sizes: BTreeMap<TopicPartition, BTreeMap<i32, u64>> = BTreeMap::new();
    for (broker, response) in client.call_each(requests.collect(), SIZE_TIMEOUT).await {
        let directories = response.into_iter().flat_map(|it| it.results);
        for topic in directories.flat_map(|it| it.topics) {
            for it in topic.partitions {
                let partition = TopicPartition::new(&topic.name, it.partition_index);
                let size = it.partition_size.try_into().unwrap_or(0);
                sizes.entry(partition).or_default().insert(broker, size);
            }
        }
    }

    let progress = all.into_iter().map(|(partition, ongoing)| {
        let sizes = sizes.remove(&partition).unwrap_or_default();
        let size = |broker: &i32| sizes.get(broker).copied().unwrap_or(0);
        let full = ongoing.source().iter().map(size).max().unwrap_or(0);
        let adding = ongoing.adding.iter();
        let offline = adding
            .clone()
            .filter(|it| !client.brokers().contains_key(it));
        PartitionProgress {
            partition,
            copied_bytes: adding.map(|it| size(it).min(full)).sum(),
            total_bytes: full * ongoing.adding.len() as u64,
            offline: offline.copied().collect(),
            ongoing,
        }
    });
    Ok(progress.collect())
}

/// Reports each change of the progress, until no selected reassignment is left. Fails if the
/// cluster is unavailable for longer than the client's timeout.
pub(super) async fn watch(
    client: &mut Client,
    is_selected: &dyn Fn(&TopicPartition) -> bool,
    report: &mut dyn FnMut(&[PartitionProgress]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mut reported, mut failing_since) = (None, None);
    loop {
        match measure(client, is_selected).await {
            Ok(progress) => {
                failing_since = None;
                if reported.as_ref() != Some(&progress) {
                    report(&progress)?;
                }
                if progress.is_empty() {
                    return Ok(());
                }
                reported = Some(progress);
            }
            Err(error) => {
                let since = failing_since.get_or_insert_with(Instant::now);
                if !error.is_retriable() || since.elapsed() >= client.timeout() {
                    return Err(error.into());
                }
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Formats `1.0 MiB of 4.0 MiB (25%)`, or `-` if there is nothing to copy.
pub(super) fn copied_text(copied: u64, total: u64) -> String {
    match (copied * 100).checked_div(total) {
        Some(percent) => format!("{} of {} ({percent}%)", in_units(copied), in_units(total)),
        None => "-".to_owned(),
    }
}

/// Returns one line about the reassignments that are left.
pub(super) fn summary(progress: &[PartitionProgress]) -> String {
    let copied = progress.iter().map(|it| it.copied_bytes).sum();
    let total = progress.iter().map(|it| it.total_bytes).sum();
    let offline = progress.iter().find_map(|it| it.offline.first());
    let offline = offline.map(|id| format!("; waiting for broker {id}, which is offline"));
    let copied = (total > 0).then(|| format!(": copied {}", copied_text(copied, total)));
    format!(
        "{} left{}{}",
        partition_count(progress.len()),
        copied.unwrap_or_default(),
        offline.unwrap_or_default()
    )
}

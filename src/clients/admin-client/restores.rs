//! Starts restores from the object store, and reports their progress and outcome.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::{Client, ClientError};
use ottla_notation::times::format_time;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::{PartitionRestore, restore_state, storage_action};
use ottla_protocol::messages::{OttlaStorageRequest, OttlaStorageResponse};
use ottla_protocol::value::Text;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::storage_status::{checked, request};

/// The minimum time to wait for a restore to start. The broker first downloads the cluster's
/// backup, and a take-over waits until the previous owner has stopped writing.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// The number of partitions requested in each page.
const PAGE_SIZE: i32 = 2000;
/// How long to wait for a broker's blocked partitions.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(2);

/// What to restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restore {
    /// The whole cluster.
    Cluster {
        /// Whether the cluster becomes the owner of the prefix.
        take_over: bool,
    },
    /// One topic, as a new topic.
    Copy {
        /// The topic whose archive is read.
        source: String,
        /// The topic to create.
        name: String,
        /// The copy has the records before this time, in milliseconds since the Unix epoch.
        until_ms: Option<i64>,
        /// Whether the source is a deleted topic, even if a live topic has its name.
        is_deleted: bool,
    },
}

/// What a broker reports when it starts a restore. The texts are not escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreStart {
    /// What the operator should know.
    pub notes: Vec<String>,
    /// The damaged metadata backups that an older one has replaced.
    pub problems: Vec<String>,
    /// Whether this request has restored the metadata.
    pub is_new: bool,
}

/// The progress of a restore, in partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreProgress {
    /// The number of partitions that are finished.
    pub finished: u64,
    /// The number of partitions.
    pub total: u64,
}

impl Restore {
    fn what(&self) -> String {
        match self {
            Self::Cluster { .. } => "restoring the cluster".to_owned(),
            Self::Copy { source, name, .. } => format!("restoring {source} as {name}"),
        }
    }

    /// Starts the restore, or does nothing if the same restore has been started before. `as_of_ms`
    /// selects an earlier backup. `on_progress` receives unescaped lines.
    pub async fn start(
        &self,
        client: &mut Client,
        as_of_ms: Option<i64>,
        accepts_loss: bool,
        on_progress: fn(&str),
    ) -> Result<RestoreStart, ClientError> {
        let mut request = match self {
            Self::Cluster { take_over: false } => request(storage_action::RESTORE),
            Self::Cluster { take_over: true } => request(storage_action::TAKE_OVER),
            Self::Copy {
                source,
                name,
                until_ms,
                is_deleted,
            } => OttlaStorageRequest {
                topic: source.as_str().into(),
                new_topic: name.as_str().into(),
                until_ms: until_ms.unwrap_or(-1),
                is_deleted: *is_deleted,
                ..request(storage_action::COPY)
            },
        };
        request.as_of_ms = as_of_ms.unwrap_or(-1);
        request.accepts_loss = accepts_loss;

        let timeout = client.timeout().max(START_TIMEOUT);
        let connection = client.any().await?;
        let response = loop {
            let response = connection.call(&request, timeout).await?;
            if response.error_code != ErrorCode::OPERATION_NOT_ATTEMPTED {
                break checked(&self.what(), response)?;
            }
            on_progress(response.error_message.as_deref().unwrap_or_default());
        };

        let mut notes: Vec<String> = response.notes.iter().map(ToString::to_string).collect();
        if response.backup_ms >= 0 {
            let time = format_time(response.backup_ms);
            notes.push(format!("the metadata was backed up at {time} UTC"));
        }
        let problems = response.problems.iter().map(ToString::to_string).collect();
        Ok(RestoreStart {
            notes,
            problems,
            is_new: response.backup_ms >= 0,
        })
    }

    fn describe_request(&self) -> OttlaStorageRequest {
        let mut request = request(storage_action::DESCRIBE_RESTORES);
        if let Self::Copy { name, .. } = self {
            request.topic = name.as_str().into();
        }
        request
    }

    async fn page(
        &self,
        client: &mut Client,
        after: Option<&PartitionRestore>,
        limit: i32,
    ) -> Result<OttlaStorageResponse, ClientError> {
        let mut request = self.describe_request();
        request.limit = limit;
        if let Some(last) = after {
            request.cursor_topic = last.topic.clone();
            request.cursor_partition = last.partition_index.saturating_add(1);
        }
        checked("describing the restore", client.call_any(&request).await?)
    }

    /// Returns the restore's progress, without listing its partitions.
    pub async fn progress(&self, client: &mut Client) -> Result<RestoreProgress, ClientError> {
        let response = self.page(client, None, 0).await?;
        let count = |number: i64| u64::try_from(number).unwrap_or(0);
        Ok(RestoreProgress {
            finished: count(response.partitions - response.unfinished_partitions),
            total: count(response.partitions),
        })
    }

    /// Returns the failures that only an operator can fix, unescaped. It ignores attempts from
    /// before `since`, because the operator may have fixed their cause.
    pub async fn blockers(&self, client: &mut Client, since: Instant) -> Vec<String> {
        let brokers = client.brokers().keys();
        let requests = brokers.map(|id| (*id, self.describe_request())).collect();
        let age_max = i64::try_from(since.elapsed().as_millis()).unwrap_or(i64::MAX);
        let responses = client.call_each(requests, BLOCKED_TIMEOUT).await;
        let blocked = responses.into_iter().filter_map(|it| it.1.ok());
        blocked
            .flat_map(|it| it.overdue)
            .filter(|it| it.overdue_ms < age_max)
            .map(|it| format!("{}-{}: {}", it.topic, it.partition_index, it.reason))
            .collect()
    }

    /// Returns the outcome of each partition.
    pub async fn report(&self, client: &mut Client) -> Result<RestoreReport, ClientError> {
        let mut partitions: Vec<PartitionRestore> = Vec::new();
        let mut losses = BTreeMap::new();
        loop {
            let page = self.page(client, partitions.last(), PAGE_SIZE).await?;
            // Require the cursor to advance, or the loop might never end.
            let end = page.restores.last().map(position);
            if end <= partitions.last().map(position) {
                return Ok(RestoreReport { partitions, losses });
            }
            partitions.extend(page.restores);
            for it in page.results {
                if let Some(problem) = it.problem {
                    losses.insert((it.topic, it.partition_index), problem);
                }
            }
        }
    }
}

fn position(partition: &PartitionRestore) -> (&str, i32) {
    (&*partition.topic, partition.partition_index)
}

/// The outcome of a restore.
#[derive(Clone, Debug, PartialEq)]
pub struct RestoreReport {
    /// The partitions, in topic and partition order.
    pub partitions: Vec<PartitionRestore>,
    /// What each incomplete partition lacks.
    pub losses: BTreeMap<(Text, i32), Text>,
}

fn state_name(partition: &PartitionRestore) -> &'static str {
    match partition.state {
        restore_state::PENDING => "pending",
        restore_state::RESTORED => "restored",
        restore_state::NO_BACKUP => "no_backup",
        restore_state::COMPACTED => "compacted",
        restore_state::INCOMPLETE => "incomplete",
        _ => "unknown",
    }
}

impl RestoreReport {
    fn topics(&self) -> impl Iterator<Item = &[PartitionRestore]> {
        self.partitions.chunk_by(|a, b| a.topic == b.topic)
    }

    /// Returns the number of partitions in one of the states of [`restore_state`].
    pub fn count(&self, state: i8) -> usize {
        self.partitions
            .iter()
            .filter(|it| it.state == state)
            .count()
    }

    fn incomplete(&self) -> impl Iterator<Item = &PartitionRestore> {
        self.partitions
            .iter()
            .filter(|it| it.state == restore_state::INCOMPLETE)
    }

    /// Returns the topics that have an incomplete partition.
    pub fn incomplete_topics(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.incomplete().map(|it| &*it.topic).collect();
        names.dedup();
        names
    }

    /// Returns what each incomplete partition lacks. The texts are not escaped.
    pub fn problems(&self) -> Vec<String> {
        let line = |it: &PartitionRestore| {
            let loss = self.losses.get(&(it.topic.clone(), it.partition_index));
            let loss = loss.map_or("the store lacks part of its backup", Text::as_str);
            format!("{}-{}: {loss}", it.topic, it.partition_index)
        };
        self.incomplete().map(line).collect()
    }

    /// Returns the topics of which no partition has a backup.
    pub fn topics_without_backup(&self) -> Vec<&str> {
        let without = self.topics().filter(|topic| has_no_backup(topic));
        without.map(|topic| &*topic[0].topic).collect()
    }

    /// Returns a table row for each partition of the other topics: topic, partition, start offset,
    /// end offset, newest timestamp and outcome.
    pub fn rows(&self) -> Vec<[String; 6]> {
        let row = |it: &PartitionRestore| {
            [
                it.topic.to_string(),
                it.partition_index.to_string(),
                it.start_offset.to_string(),
                it.end_offset.to_string(),
                match it.newest_ms {
                    ..0 => "-".to_owned(),
                    newest => format_time(newest),
                },
                state_name(it).replace('_', " "),
            ]
        };
        let backed_up = self.topics().filter(|topic| !has_no_backup(topic));
        backed_up.flatten().map(row).collect()
    }

    /// Returns the report as JSON.
    pub fn json(&self) -> Value {
        let partition = |it: &PartitionRestore| {
            json!({"topic": &*it.topic, "partition": it.partition_index, "outcome": state_name(it),
                   "start_offset": it.start_offset, "end_offset": it.end_offset,
                   "newest_timestamp": (it.newest_ms >= 0).then_some(it.newest_ms)})
        };
        let partitions: Vec<Value> = self.partitions.iter().map(partition).collect();
        json!({"partitions": partitions, "topics_without_backup": self.topics_without_backup()})
    }
}

fn has_no_backup(topic: &[PartitionRestore]) -> bool {
    topic.iter().all(|it| it.state == restore_state::NO_BACKUP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_topic_without_any_backed_up_partition_is_listed_by_name() {
        let partition = |topic: &str, partition_index, state, newest_ms| PartitionRestore {
            topic: topic.into(),
            partition_index,
            state,
            start_offset: 0,
            end_offset: if newest_ms < 0 { 0 } else { 7 },
            newest_ms,
        };
        let report = RestoreReport {
            losses: BTreeMap::new(),
            partitions: vec![
                partition("logs", 0, restore_state::NO_BACKUP, -1),
                partition("logs", 1, restore_state::NO_BACKUP, -1),
                partition("orders", 0, restore_state::RESTORED, 1_700_000_000_050),
                partition("orders", 1, restore_state::NO_BACKUP, -1),
            ],
        };
        assert_eq!(report.topics_without_backup(), ["logs"]);
        assert_eq!(
            report.rows(),
            [
                [
                    "orders",
                    "0",
                    "0",
                    "7",
                    "2023-11-14 22:13:20.050",
                    "restored"
                ],
                ["orders", "1", "0", "0", "-", "no backup"],
            ]
        );

        let json = report.json();
        assert_eq!(json["partitions"][0]["outcome"], "no_backup");
        assert_eq!(json["partitions"][0]["newest_timestamp"], Value::Null);
        assert_eq!(json["partitions"][2]["end_offset"], 7);
    }
}

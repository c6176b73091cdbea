//! Describes what the backup holds: the covered topics, the restore points and the deleted topics.

use ottla_client::{Client, ClientError};
use ottla_notation::times::{format_span, format_time};
use ottla_protocol::messages::admin::{BackupTopic, storage_action};
use ottla_protocol::messages::{OttlaStorageRequest, OttlaStorageResponse};
use ottla_state::metadata::names::is_internal;
use serde_json::{Value, json};

use crate::storage_status::{checked, request};

/// The number of rows above which backups are grouped by hour, and then by day.
const ROWS_MAX: usize = 26;
const HOUR_MS: i64 = 3_600_000;

/// The restore points and the deleted topics in the store.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BackupCatalog {
    /// The times of the metadata backups, oldest first.
    pub times: Vec<i64>,
    /// The deleted topics that can be restored.
    pub deleted: Vec<BackupTopic>,
    /// The cluster's `storage.keep_deleted`, unless it has never been set.
    pub keep_deleted_ms: Option<i64>,
}

async fn describe(
    client: &mut Client,
    what: &str,
    request: OttlaStorageRequest,
) -> Result<OttlaStorageResponse, ClientError> {
    checked(what, client.call_any(&request).await?)
}

/// Returns how the backup covers one topic, or every topic.
pub async fn describe_topics(
    client: &mut Client,
    topic: Option<&str>,
) -> Result<Vec<BackupTopic>, ClientError> {
    let request = OttlaStorageRequest {
        topic: topic.unwrap_or_default().into(),
        ..request(storage_action::DESCRIBE_TOPICS)
    };
    let what = format!("describing the backup of {}", topic.unwrap_or("the topics"));
    let mut topics = describe(client, &what, request).await?.topics;
    topics.retain(|it| topic.is_none_or(|name| it.name == name));
    Ok(topics)
}

/// Returns the names of the topics whose records no backup covers.
pub fn uncovered_topics(topics: &[BackupTopic]) -> Vec<String> {
    topics
        .iter()
        .filter(|it| (!it.is_covered || it.keep_deleted_ms < 0) && !is_internal(&it.name))
        .map(|it| it.name.to_string())
        .collect()
}

/// Returns the command that brings back a deleted topic.
pub fn restore_command(topic: &str) -> String {
    // A separate argument that starts with a hyphen would be parsed as a flag.
    let separator = if topic.starts_with('-') { '=' } else { ' ' };
    format!("ottla cluster restore --topic{separator}{topic} --deleted")
}

/// Says how long deleted data stays in the store.
pub fn keep_deleted_text(keep_deleted_ms: Option<i64>) -> String {
    match keep_deleted_ms {
        None => "not kept (storage.keep_deleted is not set)".to_owned(),
        Some(0) => "not kept (storage.keep_deleted is 0)".to_owned(),
        Some(ms) => format!("kept for {} (storage.keep_deleted)", format_span(ms)),
    }
}

fn expiry_ms(topic: &BackupTopic) -> i64 {
    topic.deleted_ms.saturating_add(topic.keep_deleted_ms)
}

impl BackupCatalog {
    /// Asks a broker to list the store's backups.
    pub async fn fetch(client: &mut Client) -> Result<Self, ClientError> {
        let request = request(storage_action::DESCRIBE_BACKUPS);
        let response = describe(client, "listing the backups", request).await?;
        Ok(Self {
            keep_deleted_ms: Some(response.keep_deleted_ms).filter(|ms| *ms >= 0),
            times: response.backups,
            deleted: response.topics,
        })
    }

    /// Returns a table row for each group of metadata backups: first time, last time and count.
    pub fn time_rows(&self) -> Vec<[String; 3]> {
        let groups = |span: i64| self.times.chunk_by(move |a, b| a / span == b / span);
        let span = [1, HOUR_MS]
            .into_iter()
            .find(|span| groups(*span).count() <= ROWS_MAX);
        let row = |times: &[i64]| {
            [
                format_time(times[0]),
                format_time(times[times.len() - 1]),
                times.len().to_string(),
            ]
        };
        groups(span.unwrap_or(24 * HOUR_MS)).map(row).collect()
    }

    /// Returns a table row for each deleted topic: name, partitions, deletion time, expiry time and
    /// the command that restores it.
    pub fn deleted_rows(&self) -> Vec<[String; 5]> {
        let row = |it: &BackupTopic| {
            [
                it.name.to_string(),
                it.partitions.to_string(),
                format_time(it.deleted_ms),
                format_time(expiry_ms(it)),
                restore_command(&it.name),
            ]
        };
        self.deleted.iter().map(row).collect()
    }

    /// Returns the catalog as JSON.
    pub fn json(&self) -> Value {
        let topic = |it: &BackupTopic| {
            json!({"topic": &*it.name, "partitions": it.partitions, "deleted_ms": it.deleted_ms,
                   "expires_ms": expiry_ms(it), "restore_command": restore_command(&it.name)})
        };
        let deleted: Vec<Value> = self.deleted.iter().map(topic).collect();
        json!({"backups": self.times, "keep_deleted_ms": self.keep_deleted_ms,
               "deleted_topics": deleted})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_backups_are_grouped_by_hour_and_then_by_day() {
        let rows = |minutes: i64| {
            let catalog = BackupCatalog {
                times: (0..minutes).map(|it| it * 60_000).collect(),
                ..Default::default()
            };
            catalog.time_rows()
        };
        assert_eq!(
            [0, 5, 1440, 7 * 1440].map(|it| rows(it).len()),
            [0, 5, 24, 7]
        );
        assert_eq!(
            rows(1440)[1],
            ["1970-01-01 01:00:00.000", "1970-01-01 01:59:00.000", "60"]
        );
    }
}

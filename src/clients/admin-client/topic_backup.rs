//! What happens to a topic's backup when the topic is deleted.

use std::time::Duration;

use ottla_client::Client;
use ottla_notation::times::format_span;
use ottla_protocol::messages::admin::storage_scope;
use tokio::time::timeout;

use crate::backups::{describe_topics, restore_command};
use crate::storage_operation::StorageOperation;

/// The longest time by which the final backup delays a deletion.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns how long the topic's backup outlives it, or -1 if it has no backup. Returns `None` if
/// the cluster has no store or does not respond with that time.
pub async fn fetch_keep_deleted_ms(client: &mut Client, topic: &str) -> Option<i64> {
    let topics = describe_topics(client, Some(topic)).await.ok()?;
    Some(topics.first()?.keep_deleted_ms)
}

/// Says whether and how the deletion of a topic can be undone.
pub fn deletion_note(topic: &str, keep_deleted_ms: i64) -> String {
    match keep_deleted_ms {
        ..0 => format!("topic {topic} has no backup, so the deletion cannot be undone"),
        0 => format!("the backup of {topic} is deleted with it, so the deletion cannot be undone"),
        _ => format!(
            "the backup of {topic} is kept for {}; to bring the topic back, run `{}`",
            format_span(keep_deleted_ms),
            restore_command(topic)
        ),
    }
}

/// Uploads the newest records of a topic whose backup will outlive it. Returns the notes to show
/// after the deletion, which are not escaped. A failure is one of those notes.
pub async fn prepare_deletion(client: &mut Client, topic: &str) -> Vec<String> {
    let Some(keep_deleted_ms) = fetch_keep_deleted_ms(client, topic).await else {
        return Vec::new();
    };
    let mut notes = vec![deletion_note(topic, keep_deleted_ms)];
    if keep_deleted_ms <= 0 {
        return notes;
    }

    let backup =
        StorageOperation::BackUp.run(client, Some(topic), &[storage_scope::RECORDS], |_| {});
    let outcome = timeout(BACKUP_TIMEOUT, Box::pin(backup)).await;
    let failure = match outcome {
        Ok(Ok(report)) if !report.uncovered.is_empty() => {
            Some("its uploads are disabled".to_owned())
        }
        Ok(Ok(report)) => report.problems().into_iter().next(),
        Ok(Err(error)) => Some(error.to_string()),
        Err(_) => Some(format!(
            "the upload did not finish within {} s",
            BACKUP_TIMEOUT.as_secs()
        )),
    };
    if let Some(why) = failure {
        notes.push(format!(
            "warning: the backup of {topic} may lack its newest records: {why}"
        ));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_kept_backup_has_a_restore_command() {
        assert!(deletion_note("a", -1).contains("has no backup"));
        assert!(deletion_note("a", 0).contains("deleted with it"));
        assert_eq!(
            deletion_note("a", 86_400_000),
            "the backup of a is kept for 1 day; to bring the topic back, run `ottla cluster \
             restore --topic a --deleted`"
        );
    }
}

//! Describes and changes Iceberg tables.

use std::time::Duration;

use crate::AdminError;
use bytes::Bytes;
use ottla_client::{Client, ClientError};
use ottla_notation::value::shown;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaTableRequest;
pub use ottla_protocol::messages::table::TableAction;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A broker may wait for the store and for other brokers, and then names the one that failed.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(90);

/// What a table is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TableState {
    /// It is being created, or emptied for a rebuild.
    #[default]
    Starting,
    /// It gets the topic's new records.
    Running,
    /// The topic no longer enables it.
    Disabled,
    /// It has outlived its topic.
    TopicDeleted,
    /// Its files are being deleted.
    Dropping,
    /// Its last round failed, and is repeated.
    Failing,
    /// Stopped, because it has the records of an earlier topic with the same name.
    TopicRecreated,
    /// Stopped, because the topic comes from a backup.
    Restored,
    /// Stopped, because a partition has lost records that the table has.
    Diverged,
    /// Stopped, because the topic has become compacted or is no longer.
    PolicyChanged,
    /// Stopped, because the store or the catalog no longer has it.
    Missing,
    /// Stopped, because another engine has rolled it back or changed its structure.
    Changed,
    /// Stopped, because another cluster or program has a table with its name.
    Foreign,
}

impl TableState {
    /// Returns the state as in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Disabled => "disabled",
            Self::TopicDeleted => "topic-deleted",
            Self::Dropping => "dropping",
            Self::Failing => "failing",
            Self::TopicRecreated => "topic-recreated",
            Self::Restored => "restored",
            Self::Diverged => "diverged",
            Self::PolicyChanged => "policy-changed",
            Self::Missing => "missing",
            Self::Changed => "changed",
            Self::Foreign => "foreign",
        }
    }
}

/// A table's state and figures.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct TableStatus {
    /// The name of the table and of its topic.
    pub name: String,
    /// What it is doing.
    pub state: TableState,
    /// Why it has failed or stopped.
    pub problem: Option<String>,
    /// Whether it has the latest value of each key, instead of every record.
    pub has_latest_values: bool,
    /// The number of rows.
    pub rows: i64,
    /// The number of data files in its current snapshot.
    pub data_files: i64,
    /// Their size.
    pub size_bytes: i64,
    /// The stable offsets that it lacks.
    pub lag_offsets: i64,
    /// How long the oldest of those has waited.
    pub lag_ms: i64,
    /// The partitions whose lag is unknown, because no leader has responded.
    pub unavailable_partitions: i64,
    /// The records that it has only as bytes, with an error.
    pub bad_records: i64,
    /// The last such error that the committer has seen.
    pub last_error: Option<String>,
    /// The offsets that were deleted before they reached it.
    pub lost_offsets: i64,
    /// The time of its current snapshot.
    pub committed_at_ms: Option<i64>,
    /// The URL of its directory.
    pub location: String,
    /// The URL of its current metadata file.
    pub metadata_location: Option<String>,
    /// Its namespace in the catalog.
    pub namespace: String,
    /// Whether it is in an external catalog.
    pub has_external_catalog: bool,
    /// The name and the type of each column.
    pub columns: Vec<(String, String)>,
}

impl TableStatus {
    /// Returns what keeps the table from being current.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let count = self.unavailable_partitions;
        let unavailable =
            (count > 0).then(|| format!("no leader has responded for {count} of its partitions"));
        self.problem.iter().cloned().chain(unavailable).collect()
    }

    /// Returns what the table lacks for good.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let (bad, lost) = (self.bad_records, self.lost_offsets);
        let last = self
            .last_error
            .as_ref()
            .map_or_else(String::new, |it| format!(" The last one is at {it}"));
        let all = [
            (
                bad,
                format!(
                    "{bad} of its records could not be decoded. Their rows have _kafka_error and _kafka_value.{last}"
                ),
            ),
            (
                lost,
                format!(
                    "{lost} offsets were deleted from the topic before they reached the table."
                ),
            ),
        ];
        all.into_iter()
            .filter(|it| it.0 > 0)
            .map(|it| it.1)
            .collect()
    }
}

/// The outcome of one request to expire rows.
#[derive(Debug, Deserialize, Serialize)]
pub struct Expired {
    /// The rows that it has removed. A check counts all rows of the files that would change.
    pub rows: i64,
    /// Whether no such rows are left.
    pub is_done: bool,
}

/// Returns a request about a table. The name is empty for all tables.
#[must_use]
pub fn request(action: TableAction, table: &str) -> OttlaTableRequest {
    OttlaTableRequest {
        action: action as i8,
        table: table.into(),
        ..Default::default()
    }
}

/// Returns the status of the tables that the client may describe.
pub async fn list(client: &mut Client) -> Result<Vec<TableStatus>, AdminError> {
    call(client, &request(TableAction::List, "")).await
}

/// Returns a table's status.
pub async fn describe(client: &mut Client, table: &str) -> Result<TableStatus, AdminError> {
    call(client, &request(TableAction::Describe, table)).await
}

/// Sends a request, and parses its result.
pub async fn call<T: DeserializeOwned>(
    client: &mut Client,
    request: &OttlaTableRequest,
) -> Result<T, AdminError> {
    serde_json::from_slice(&call_for_json(client, request).await?).map_err(|error| {
        AdminError::Data {
            what: "the response about tables".to_owned(),
            problem: error.to_string(),
        }
    })
}

/// Sends a request, and returns its result.
pub async fn call_for_json(
    client: &mut Client,
    request: &OttlaTableRequest,
) -> Result<Bytes, AdminError> {
    let timeout = client.timeout().max(RESPONSE_TIMEOUT_MIN);
    let connection = client.any().await?;
    let response = connection.call(request, timeout).await?;
    let message = response.error_message.as_deref();
    let text = shown(message.unwrap_or_default());
    match response.error_code {
        ErrorCode::REQUEST_TIMED_OUT => Err(AdminError::Unavailable(text)),
        ErrorCode::RESOURCE_NOT_FOUND => Err(AdminError::NotFound(text)),
        ErrorCode::POLICY_VIOLATION => Err(AdminError::Rejected(text)),
        code => {
            ClientError::check(&format!("table {}", &*request.table), code, message)?;
            Ok(response.result)
        }
    }
}

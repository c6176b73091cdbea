//! The requests that describe and change links.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::AdminError;
use ottla_client::{Client, ClientError, RETRY_PAUSE};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaLinkRequest;
use ottla_state::links::FailoverPlan;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::settings::Settings;
use super::status::LinkStatus;

/// A broker may wait for the source and for other brokers, and then names the one that failed.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(90);

/// A change to one link.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LinkRequest {
    /// The link's name.
    pub link: String,
    /// The change.
    pub action: Action,
    /// Whether the change is only checked.
    pub dry_run: bool,
}

/// What to do with a link.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Creates it.
    Create(Settings),
    /// Changes the settings that are given.
    Alter(Settings),
    /// Stops fetching and syncing.
    Pause,
    /// Ends a pause, and cancels the promotions that are not decided.
    Resume,
    /// Makes mirrors writable.
    Promote(PromoteOptions),
    /// Makes mirrors writable without their source.
    Failover(FailoverOptions),
    /// Makes the matching topics mirrors of their promoted copies, and creates the link if needed.
    Reverse(Vec<String>),
    /// Makes the matching promoted topics mirrors again, if nothing has been written to them.
    Rollback(Vec<String>),
    /// Deletes these mirrors, so that they are copied again.
    Resync(Vec<String>),
    /// Lets the matching mirrors delete the records that they hold although the source has deleted them.
    Release(Vec<String>),
    /// Deletes it.
    Delete,
}

/// What to promote, and which risks the operator accepts.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct PromoteOptions {
    /// The regular expressions that select mirrors.
    pub topics: Vec<String>,
    /// Whether the schema registry becomes writable.
    pub schemas: bool,
    /// Whether groups may have members at the source.
    pub live_consumers: bool,
    /// Whether the source's producers restart before they write here.
    pub restart_producers: bool,
    /// Whether mirrors may have missed offsets or tombstones.
    pub accept_incomplete: bool,
    /// Whether groups that are in use here may go without the source's offsets.
    pub keep_local_offsets: bool,
}

/// What to fail over.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct FailoverOptions {
    /// The regular expressions that select mirrors.
    pub topics: Vec<String>,
    /// Whether the schema registry becomes writable.
    pub schemas: bool,
    /// How many offsets to skip after the source's last known end. With 0, none are skipped.
    pub gap: Option<i64>,
    /// Whether the source's producers restart before they write here.
    pub restart_producers: bool,
}

/// The result of a change.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Outcome {
    /// For a reversal or a rollback, the id of the cluster that the topics follow.
    pub source_cluster: String,
    /// The topics that it concerns.
    pub topics: Vec<String>,
    /// Why it cannot begin. If there is any, nothing has changed.
    pub blockers: Vec<String>,
    /// What the operator should know.
    pub warnings: Vec<String>,
    /// For a failover, the plans of each topic's available partitions.
    pub plans: BTreeMap<String, Vec<FailoverPlan>>,
    /// For a failover, the topics that it leaves out because they are still becoming mirrors.
    pub demoting: Vec<String>,
    /// For a failover, the source's topics that it leaves out because they have no mirror. A long
    /// list ends with the number of further topics.
    pub without_mirror: Vec<String>,
}

/// Returns the status of all links.
pub async fn describe(client: &mut Client) -> Result<Vec<LinkStatus>, AdminError> {
    call(client, Vec::new()).await
}

/// Changes a link.
pub async fn change(client: &mut Client, request: &LinkRequest) -> Result<Outcome, AdminError> {
    call(client, serde_json::to_vec(request).expect("it has no maps")).await
}

async fn call<T: DeserializeOwned>(client: &mut Client, change: Vec<u8>) -> Result<T, AdminError> {
    let (request, timeout) = (
        OttlaLinkRequest {
            change: change.into(),
        },
        client.timeout(),
    );
    let deadline = Instant::now() + timeout;
    loop {
        let connection = client.any().await?;
        let response = connection
            .call(&request, timeout.max(RESPONSE_TIMEOUT_MIN))
            .await?;
        let message =
            ottla_notation::value::shown(response.error_message.as_deref().unwrap_or_default());
        match response.error_code {
            ErrorCode::BROKER_NOT_AVAILABLE if Instant::now() < deadline => {
                sleep(RETRY_PAUSE).await
            }
            ErrorCode::BROKER_NOT_AVAILABLE | ErrorCode::REQUEST_TIMED_OUT => {
                return Err(AdminError::Unavailable(message));
            }
            ErrorCode::RESOURCE_NOT_FOUND => return Err(AdminError::NotFound(message)),
            ErrorCode::INVALID_REQUEST => return Err(AdminError::Usage(message)),
            ErrorCode::POLICY_VIOLATION => return Err(AdminError::Rejected(message)),
            code => {
                ClientError::check(
                    "the request about links",
                    code,
                    response.error_message.as_deref(),
                )?;
                return serde_json::from_slice(&response.result).map_err(|error| {
                    AdminError::Data {
                        what: "the response about links".to_owned(),
                        problem: error.to_string(),
                    }
                });
            }
        }
    }
}

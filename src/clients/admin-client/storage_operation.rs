//! Runs a backup, verification or erasure. Each broker works on the partitions that it leads, and
//! the client polls all brokers until it has a result for every partition.

mod report;
mod results;

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use ottla_client::{Client, ClientError};
use ottla_notation::units::now_ms;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaStorageRequest;
use ottla_protocol::messages::admin::{BackupTopic, storage_action, storage_scope};
use ottla_state::metadata::names::OFFSETS_TOPIC;
use tokio::time::{Instant, sleep};

pub use self::report::OperationReport;
use self::results::{PartitionSet, ScopeResults};
use crate::backups::{describe_topics, uncovered_topics};
use crate::storage_status::{ProblemWatcher, checked, request};

/// Every scope. The metadata comes last, because it records which partitions have a backup.
pub const ALL_SCOPES: &[i8] = &[
    storage_scope::RECORDS,
    storage_scope::OFFSETS,
    storage_scope::METADATA,
];

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How long results may be missing while no broker is working.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Work on the object store that an operator requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageOperation {
    /// Backs up everything that has been acknowledged.
    BackUp,
    /// Compares the manifests with the store, and repairs what it can.
    Verify {
        /// Whether to check the CRCs.
        is_deep: bool,
        /// Whether to permanently skip the offsets that exist nowhere.
        accepts_loss: bool,
    },
    /// Reports the tiered offsets that are neither local nor in the store. Only for the records.
    FindLostRecords,
    /// Deletes what `storage.keep_deleted` keeps.
    EraseDeleted {
        /// Whether to only report the objects.
        is_dry_run: bool,
    },
    /// Deletes the objects that the cluster has no record of.
    EraseUnknown {
        /// Whether to only report the objects.
        is_dry_run: bool,
    },
}

impl StorageOperation {
    /// Runs the operation on one topic or on all, for each of `scopes` in turn. `on_progress`
    /// receives unescaped lines while it waits. A partition's failure is part of the report.
    pub async fn run(
        self,
        client: &mut Client,
        topic: Option<&str>,
        scopes: &[i8],
        on_progress: fn(&str),
    ) -> Result<OperationReport, ClientError> {
        let topics = self.topics(client, topic).await?;
        let (mut results, mut finished_ms) = (Vec::new(), 0);
        for scope in scopes {
            let work = self.run_scope(client, topic, *scope, &topics, on_progress);
            let of_scope = Box::pin(work).await?;
            finished_ms = finished_ms.max(of_scope.latest_ms);
            results.extend(of_scope.finish());
        }
        let uncovered = uncovered_topics(&topics);
        Ok(OperationReport {
            results,
            uncovered,
            finished_ms,
        })
    }

    async fn run_scope(
        self,
        client: &mut Client,
        topic: Option<&str>,
        scope: i8,
        topics: &[BackupTopic],
        on_progress: fn(&str),
    ) -> Result<ScopeResults, ClientError> {
        let (what, request) = (self.what(scope), self.new_request(topic, scope));
        let mut results = ScopeResults::new(self.partitions(topics, scope));
        let (mut active_at, mut printed_at) = (Instant::now(), Instant::now());
        let (mut interval, mut watcher) = (POLL_INTERVAL_MIN, ProblemWatcher::default());
        while !results.is_complete() {
            if poll_brokers(client, &what, &request, &mut results).await? {
                active_at = Instant::now();
            } else if let Some(topics) = if_reachable(self.topics(client, topic).await)? {
                results.retain_missing(&self.partitions(&topics, scope));
            }
            if results.is_complete() || active_at.elapsed() >= STALL_TIMEOUT {
                break;
            }

            if printed_at.elapsed() >= PROGRESS_INTERVAL {
                on_progress(&match scope {
                    storage_scope::METADATA => what.clone(),
                    _ => format!("{what}: {}", results.progress()),
                });
                for problem in watcher.fetch_new(client).await {
                    on_progress(&problem);
                }
                printed_at = Instant::now();
            }
            sleep(interval).await;
            interval = (interval * 2).min(POLL_INTERVAL_MAX);
        }
        Ok(results)
    }

    fn what(self, scope: i8) -> String {
        let verb = match self {
            Self::BackUp => "backing up the",
            Self::Verify { .. } | Self::FindLostRecords => "verifying the",
            Self::EraseDeleted { .. } => "searching for deleted objects of the",
            Self::EraseUnknown { .. } => "searching for unknown objects among the",
        };
        match scope {
            storage_scope::RECORDS => format!("{verb} records"),
            storage_scope::OFFSETS => format!("{verb} group offsets"),
            _ => format!("{verb} metadata"),
        }
    }

    fn new_request(self, topic: Option<&str>, scope: i8) -> OttlaStorageRequest {
        let erase = |action, is_dry_run| OttlaStorageRequest {
            is_dry_run,
            ..request(action)
        };
        let base = match self {
            Self::BackUp => request(storage_action::BACK_UP),
            Self::Verify {
                is_deep,
                accepts_loss,
            } => OttlaStorageRequest {
                is_deep,
                accepts_loss,
                ..request(storage_action::VERIFY)
            },
            Self::FindLostRecords => OttlaStorageRequest {
                is_dry_run: true,
                ..request(storage_action::VERIFY)
            },
            Self::EraseDeleted { is_dry_run } => erase(storage_action::ERASE_DELETED, is_dry_run),
            Self::EraseUnknown { is_dry_run } => erase(storage_action::ERASE_UNKNOWN, is_dry_run),
        };
        OttlaStorageRequest {
            topic: topic.unwrap_or_default().into(),
            scope,
            request_id: RandomState::new().hash_one(now_ms()).cast_signed(),
            ..base
        }
    }

    async fn topics(
        self,
        client: &mut Client,
        topic: Option<&str>,
    ) -> Result<Vec<BackupTopic>, ClientError> {
        let may_be_deleted = matches!(self, Self::EraseDeleted { .. });
        let unknown = Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        match describe_topics(client, topic).await {
            Err(error) if may_be_deleted && error.code() == unknown => Ok(Vec::new()),
            topics => topics,
        }
    }

    /// Returns the partitions for which a scope must have a result.
    fn partitions(self, topics: &[BackupTopic], scope: i8) -> PartitionSet {
        if scope == storage_scope::METADATA {
            return PartitionSet::from([("".into(), 0)]);
        }
        let needs_backup = matches!(
            self,
            Self::BackUp | Self::Verify { .. } | Self::FindLostRecords
        );
        topics
            .iter()
            .filter(|it| (it.name == OFFSETS_TOPIC) == (scope == storage_scope::OFFSETS))
            .filter(|it| !needs_backup || it.keep_deleted_ms >= 0)
            .flat_map(|it| (0..it.partitions).map(move |index| (it.name.clone(), index)))
            .collect()
    }
}

/// Polls each running broker once. Returns whether any is working or had a new result.
async fn poll_brokers(
    client: &mut Client,
    what: &str,
    request: &OttlaStorageRequest,
    results: &mut ScopeResults,
) -> Result<bool, ClientError> {
    // A broker that has just started may have become a leader.
    if_reachable(client.metadata(Some(&[]), false).await)?;
    let mut requests = Vec::new();
    for id in client.brokers().keys() {
        let mut request = request.clone();
        request.received = results.received_from(*id);
        requests.push((*id, request));
    }

    let (timeout, mut is_active) = (client.timeout(), false);
    for (id, response) in client.call_each(requests, timeout).await {
        if let Some(response) = if_reachable(response)? {
            is_active |= results.add(id, checked(what, response)?);
        }
    }
    Ok(is_active)
}

fn if_reachable<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if error.is_unreachable() => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_erasure_waits_for_topics_without_a_backup() {
        let topic = |name: &str, partitions, keep_deleted_ms| BackupTopic {
            name: name.into(),
            partitions,
            keep_deleted_ms,
            ..Default::default()
        };
        let topics = [
            topic("orders", 2, 0),
            topic("logs", 4, -1),
            topic(OFFSETS_TOPIC, 8, 0),
        ];
        let counts = |operation: StorageOperation| -> Vec<usize> {
            let count = |scope: &i8| operation.partitions(&topics, *scope).len();
            ALL_SCOPES.iter().map(count).collect()
        };
        assert_eq!(counts(StorageOperation::BackUp), [2, 8, 1]);
        assert_eq!(
            counts(StorageOperation::EraseUnknown { is_dry_run: true }),
            [6, 8, 1]
        );
    }
}

//! What one broker keeps in memory about one link.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::links::SyncStatus;
use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::error::{Result, abridged};
use crate::tracker::Tracker;

/// The state that outlasts a pause and a change of settings.
#[derive(Default)]
pub(crate) struct LinkRuntime {
    pub(crate) tracker: Tracker,
    /// The partitions that the fetcher must look at again.
    pub(crate) changed: Mutex<BTreeSet<PartitionId>>,
    /// Those that it fetches from a leader whose epoch has ended, each with that epoch.
    pub(crate) deposed: Mutex<BTreeMap<PartitionId, i32>>,
    pub(crate) wake_fetcher: Notify,
    pub(crate) wake_driver: Notify,
    pub(crate) wake_finisher: Notify,
    /// The source's brokers, in case the bootstrap brokers are down.
    pub(crate) brokers: Mutex<Vec<String>>,
    /// Held during an import of schemas.
    pub(crate) schema_import: tokio::sync::Mutex<()>,
    /// Held during a sync of ACLs, so that an older listing never follows a newer one.
    pub(crate) acl_sync: tokio::sync::Mutex<()>,
    /// The same for group configs and quotas.
    pub(crate) settings_sync: tokio::sync::Mutex<()>,
    /// Held while offsets are committed, so that no earlier ones follow those of a promotion.
    pub(crate) offset_commits: tokio::sync::Mutex<()>,
    pub(crate) errors: Mutex<BTreeMap<&'static str, i64>>,
    syncs: Mutex<BTreeMap<&'static str, (Instant, SyncStatus)>>,
}

impl LinkRuntime {
    pub(crate) fn count_error(&self, task: &'static str) {
        *self.errors.lock().entry(task).or_default() += 1;
    }

    /// Starts to count the time for which a task has not succeeded.
    pub(crate) fn expect(&self, task: &'static str) {
        self.syncs
            .lock()
            .entry(task)
            .or_insert((Instant::now(), SyncStatus::default()));
    }

    /// Records a task's warnings or its failure, and returns whether it has succeeded.
    pub(crate) fn report(
        &self,
        link: &str,
        task: &'static str,
        outcome: Result<Vec<String>>,
    ) -> bool {
        let (mut syncs, now) = (self.syncs.lock(), Instant::now());
        let (succeeded, status) = syncs.entry(task).or_insert((now, SyncStatus::default()));
        let error = match outcome {
            Ok(warnings) => {
                (*succeeded, status.problem, status.warnings) = (now, None, abridged(warnings));
                return true;
            }
            Err(error) => error,
        };
        let is_new = status.problem.replace(error.message.clone()).is_none();
        drop(syncs);
        self.count_error(task);
        if is_new {
            tracing::warn!(link, task, %error, "a task of a cluster link failed; will retry");
        }
        false
    }

    /// Records that a task has nothing more to do. Only its warnings stay in the status.
    pub(crate) fn end(&self, task: &'static str) {
        let mut syncs = self.syncs.lock();
        if let Some((_, status)) = syncs.remove(task).filter(|it| !it.1.warnings.is_empty()) {
            syncs.insert(
                task,
                (
                    Instant::now(),
                    SyncStatus {
                        problem: None,
                        ..status
                    },
                ),
            );
        }
    }

    /// Removes the tasks that no longer run from the status.
    pub(crate) fn forget(&self, has_ended: impl Fn(&str) -> bool) {
        self.syncs.lock().retain(|task, _| !has_ended(task));
    }

    pub(crate) fn syncs(&self) -> BTreeMap<&'static str, SyncStatus> {
        let all = self.syncs.lock().clone().into_iter();
        all.map(|(task, (at, status))| {
            (
                task,
                SyncStatus {
                    age_ms: millis_since(at),
                    ..status
                },
            )
        })
        .collect()
    }
}

pub(crate) fn millis_since(at: Instant) -> i64 {
    at.elapsed().as_millis().try_into().unwrap_or(i64::MAX)
}

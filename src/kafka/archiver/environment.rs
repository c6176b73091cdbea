//! What the archive tasks need from the broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_base::flaws::Flaws;
use ottla_base::ids::PartitionId;
use ottla_base::printable::shown;
use ottla_base::sync::Mutex;
use ottla_bucket::{ArchiveReader, Bucket, StoreError};
use ottla_controller::ControllerHandle;
use ottla_controller::handle::ChangeError;
use ottla_log::disk::Disk;
use ottla_metrics::Metrics;
use ottla_queue::Queues;
use ottla_raft::Node;
use ottla_replica::ReplicaSet;
use ottla_state::archive::Revision;
use ottla_state::metadata::storage::{DirectoryOrigin, HistoryChange, Lease};
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::topic_config::TopicConfig;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::error::ArchiveError;
use crate::pacing::Pacing;
use crate::requests::Requests;
use crate::settings::Settings;

/// The number of uploads that run or wait for their turn.
const QUEUED_UPLOADS: usize = 24;

/// What a broker remembers about the leases of one generation.
#[derive(Clone, Copy, Default)]
pub(crate) struct SeenLeases {
    pub(crate) token: u64,
    /// The last lease that may be from before this broker started, and so may be in a copy.
    pub(crate) inherited: u64,
    /// The last lease that was seen in the store.
    pub(crate) stored: Lease,
}

/// What the controller does not know yet about a partition.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct HeadReport {
    pub(crate) has_head: bool,
    pub(crate) backed_up: Option<Revision>,
}

/// The progress of a take-over's check of the CRCs, which may take several requests.
pub(crate) struct ReplayCheck {
    pub(crate) paused: Instant,
    pub(crate) partitions: BTreeMap<PartitionId, CheckProgress>,
}

pub(crate) enum CheckProgress {
    IntactTo(i64),
    /// Holds the loss, if there is one.
    Finished(Option<String>),
}

/// The state that the archive tasks of a broker share.
pub struct Shared {
    random: Mutex<StdRng>,
    problems: Mutex<BTreeMap<&'static str, String>>,
    pub(crate) claim_changed: Notify,
    pub(crate) leases: Mutex<SeenLeases>,
    pub(crate) requests: Mutex<Requests>,
    pub(crate) replay_check: Mutex<Option<ReplayCheck>>,
    pub(crate) unreported_heads: Mutex<BTreeMap<PartitionId, HeadReport>>,
    pub(crate) heads_changed: Notify,
    /// The newest heads that the controller has not recorded. Nothing waits for these.
    pub(crate) unrecorded_heads: Mutex<BTreeMap<PartitionId, Revision>>,
    pub(crate) pacing: Pacing,
    pub(crate) upload_queue: Semaphore,
}

impl Shared {
    /// Creates the state, with a seed for object names and tokens.
    #[must_use]
    pub fn new(seed: u64, settings: &Settings) -> Self {
        Self {
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            problems: Mutex::default(),
            claim_changed: Notify::new(),
            leases: Mutex::default(),
            requests: Mutex::default(),
            replay_check: Mutex::default(),
            unreported_heads: Mutex::default(),
            heads_changed: Notify::new(),
            unrecorded_heads: Mutex::default(),
            pacing: Pacing::new(settings),
            upload_queue: Semaphore::new(QUEUED_UPLOADS),
        }
    }
}

/// The broker's components and settings.
pub struct Environment {
    /// The reader of archives, which also holds the bucket.
    pub reader: Arc<ArchiveReader>,
    /// The controller.
    pub controller: Arc<ControllerHandle>,
    /// The Raft node.
    pub node: Arc<Node>,
    /// This broker's replicas.
    pub replicas: Arc<ReplicaSet>,
    /// The share groups, which retention may have to wait for.
    pub queues: Arc<Queues>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The disk, whose threads run blocking work.
    pub disk: Arc<dyn Disk>,
    /// The broker's data directory.
    pub directory: DirectoryOrigin,
    /// The broker's metrics.
    pub metrics: Arc<Metrics>,
    /// The planted bug, if any.
    pub flaws: Flaws,
    /// The intervals and sizes.
    pub settings: Settings,
    /// The tasks' own state.
    pub shared: Shared,
}

impl Environment {
    /// Returns the broker's bucket.
    ///
    /// # Errors
    /// Fails if the broker has no object store.
    pub fn bucket(&self) -> Result<&Arc<Bucket>, StoreError> {
        self.reader.bucket()
    }

    /// Commits the records that `decide` returns, unless it refuses.
    pub(crate) async fn change<T: Send>(
        &self,
        decide: impl Fn(&ClusterMetadata) -> Result<(Vec<Record>, T), String> + Sync,
    ) -> Result<T, ArchiveError> {
        self.controller
            .change(decide)
            .await
            .map_err(|error| match error {
                ChangeError::Refused(why) => ArchiveError::Other(why),
                ChangeError::Unavailable(error) => error.into(),
            })
    }

    /// Commits changes to the controller's history.
    pub(crate) async fn record(
        &self,
        changes: impl Into<Vec<HistoryChange>>,
    ) -> Result<(), ArchiveError> {
        let records: Vec<Record> = changes.into().into_iter().map(Record::from).collect();
        if records.is_empty() {
            return Ok(());
        }
        self.change(|_| Ok((records.clone(), ()))).await
    }

    /// Returns whether the cluster is known not to own its prefix.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        let verdict = self.bucket().ok().and_then(|it| it.verdict());
        matches!(verdict, Some(Err(_))) || self.controller.read(|it| it.storage().claim().is_none())
    }

    /// Returns the generation of the last take-over, or 0 if that is unknown. The operator has
    /// accepted that what other histories wrote before it is superseded.
    pub(crate) fn accepted_generation(&self) -> u32 {
        let current = self.bucket().ok().and_then(|it| it.verdict()?.ok());
        let upgraded_from = self
            .controller
            .read(|it| it.storage().history().ownership.as_ref()?.upgraded_from);
        upgraded_from.or(current).unwrap_or(0)
    }

    /// Returns how long the deleted objects of a topic with this config stay in the store, or
    /// without one, those of the metadata.
    #[must_use]
    pub fn keep_deleted(
        &self,
        metadata: &ClusterMetadata,
        config: Option<&TopicConfig>,
    ) -> Duration {
        let has_erasure_bound =
            config.is_some_and(|it| it.compact && it.compaction.max_lag_ms < i64::MAX);
        if has_erasure_bound {
            return Duration::ZERO;
        }
        let stored = metadata.storage().history().keep_deleted();
        stored.max(self.settings.keep_deleted.unwrap_or_default())
    }

    /// Returns a random number.
    #[must_use]
    pub fn random_u64(&self) -> u64 {
        self.shared.random.lock().random()
    }

    /// Makes all partitions check their archives, because writes may have become possible.
    pub fn claim_changed(&self) {
        self.shared.claim_changed.notify_one();
    }

    /// Records a task's outcome for the status. Logs when the task starts or stops failing.
    pub fn report(&self, task: &'static str, outcome: Result<(), String>) {
        match outcome {
            Ok(()) => {
                let had_failed = self.shared.problems.lock().remove(task).is_some();
                if had_failed {
                    tracing::info!(task, "an object store task has recovered");
                }
            }
            Err(why) => {
                let why = shown(&why);
                let before = self.shared.problems.lock().insert(task, why.clone());
                // Errors name objects and request ids, so their texts differ even for one cause.
                if before.is_none() {
                    tracing::warn!(task, why, "an object store task failed; will retry");
                }
            }
        }
    }

    pub(crate) fn problems(&self) -> Vec<(&'static str, String)> {
        self.shared.problems.lock().clone().into_iter().collect()
    }
}

/// Returns whether a topic with this config has an archive.
#[must_use]
pub const fn has_archive(config: &TopicConfig) -> bool {
    config.tiering.is_enabled || (config.compact && config.is_backed_up)
}

/// Returns whether new records of a topic with this config are uploaded.
#[must_use]
pub const fn is_uploaded(config: &TopicConfig) -> bool {
    has_archive(config) && !(config.tiering.is_enabled && config.tiering.is_copy_disabled)
}

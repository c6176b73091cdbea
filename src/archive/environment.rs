//! What the archive tasks need from the broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_base::flaws::Flaws;
use ottla_base::printable::shown;
use ottla_base::sync::Mutex;
use ottla_controller::ControllerHandle;
use ottla_log::disk::Disk;
use ottla_metrics::Metrics;
use ottla_queue::Queues;
use ottla_raft::Node;
use ottla_replica::ReplicaSet;
use ottla_store::{ArchiveReader, Bucket, StoreError};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::{Notify, Semaphore};

/// Each running upload holds its object in memory.
const CONCURRENT_UPLOADS: usize = 4;
/// The number of uploads that run or wait for their turn.
const QUEUED_UPLOADS: usize = 24;

/// The intervals and sizes of archives.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The longest time that a stable record waits for its upload.
    pub upload_interval: Duration,
    /// The longest time that a change waits for a head or a backup of the controller.
    pub backup_interval: Duration,
    /// The time between searches for orphans.
    pub cleanup_interval: Duration,
    /// The size at which an object is due.
    pub object_bytes: u64,
    /// The size of a chunk.
    pub chunk_bytes: u64,
    /// The number of rows in a page. At least 2.
    pub page_rows: usize,
}

/// The state that the archive tasks of a broker share.
pub struct Shared {
    random: Mutex<StdRng>,
    problems: Mutex<BTreeMap<&'static str, String>>,
    pub(crate) claim_changed: Notify,
    pub(crate) uploads: Semaphore,
    pub(crate) upload_queue: Semaphore,
}

impl Shared {
    /// Creates the state, with a seed for object names and tokens.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            problems: Mutex::default(),
            claim_changed: Notify::new(),
            uploads: Semaphore::new(CONCURRENT_UPLOADS),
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

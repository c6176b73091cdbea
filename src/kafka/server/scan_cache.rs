//! Reuses the result of a scan of all partitions until their state changes.

use std::sync::Arc;

use ottla_controller::ControllerHandle;
use ottla_raft::Node;
use ottla_raft::liveness::LeadershipVersion;
use ottla_replica::ReplicaSet;
use tokio::sync::Mutex;

/// Identifies the assignment, leader and ISR of all partitions, as this broker knows them.
#[derive(Debug, PartialEq, Eq)]
pub struct PartitionsVersion {
    metadata: u64,
    replicas: u64,
    leadership: LeadershipVersion,
}

impl PartitionsVersion {
    /// Returns the current version, or `None` while the state may change with time alone.
    #[must_use]
    pub fn of(node: &Node, controller: &ControllerHandle, replicas: &ReplicaSet) -> Option<Self> {
        Some(Self {
            metadata: *controller.decided().borrow(),
            replicas: replicas.version(),
            leadership: node.leadership_version()?,
        })
    }
}

/// The outcome of a scan.
pub struct Scanned<T> {
    /// The result.
    pub value: T,
    /// `false` if this broker claims a partition that it does not serve yet. The version does not
    /// change when it starts to.
    pub is_stable: bool,
}

/// The result of the last scan.
pub struct ScanCache<T> {
    last: Mutex<Option<(PartitionsVersion, Arc<T>)>>,
}

impl<T> Default for ScanCache<T> {
    fn default() -> Self {
        Self {
            last: Mutex::new(None),
        }
    }
}

impl<T> ScanCache<T> {
    /// Returns the last result if the version is unchanged, and runs `scan` otherwise. Scans run one
    /// at a time, so that concurrent callers can share one.
    pub async fn get(
        &self,
        version: impl FnOnce() -> Option<PartitionsVersion>,
        scan: impl Future<Output = Scanned<T>>,
    ) -> Arc<T> {
        let mut last = self.last.lock().await;
        // Read the version first, so that a change during the scan invalidates its result.
        let version = version();
        if let Some((_, value)) = last.as_ref().filter(|it| Some(&it.0) == version.as_ref()) {
            return Arc::clone(value);
        }

        let Scanned { value, is_stable } = scan.await;
        let value = Arc::new(value);
        *last = version
            .filter(|_| is_stable)
            .map(|version| (version, Arc::clone(&value)));
        value
    }
}

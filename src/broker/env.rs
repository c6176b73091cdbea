//! What a broker is given to reach disk, network, time and randomness.

use std::sync::Arc;
use std::time::Duration;

use crate::clock::Clock;
use crate::coordinator::Tamper;
use crate::flaws::Flaws;
use crate::log::disk::Disk;
use crate::log::wal;
use crate::machine::groups::shard::GroupShard;
use crate::net::Network;
use crate::raft::FatalHook;

/// Everything that a broker touches outside itself.
#[derive(Clone)]
pub struct Env {
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// Listeners and connections.
    pub network: Arc<dyn Network>,
    /// The time of day.
    pub clock: Arc<dyn Clock>,
    /// The seed of all randomness.
    pub seed: u64,
    /// The kernel's boot id. If it has changed since the last run, unsynced writes are gone.
    pub boot_id: String,
    /// Ends the process with exit code 74 when a sync has failed.
    pub fatal: FatalHook,
    /// The faults that a simulation puts between the group coordinators and their logs; `None` otherwise.
    pub tamper: Option<Arc<dyn Tamper<GroupShard>>>,
    /// The bug that a simulation plants; none otherwise.
    pub flaws: Flaws,
}

/// Sizes and times that no operator sets. Tests make them small, so that what is rare happens all the time.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Tuning {
    /// The size of each file of the write-ahead log, up to the default. With 0, each log syncs its own files.
    pub wal_file_bytes: u64,
    /// For how long a partition is idle before its Raft core rests.
    pub rest_after: Duration,
    /// The time between two rounds of compaction; not 0.
    pub compaction_round: Duration,
    /// For how long a replica that has cleaned keeps its Raft log for others that have not.
    pub cut_patience: Duration,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            wal_file_bytes: wal::FILE_BYTES,
            rest_after: Duration::from_secs(60),
            compaction_round: Duration::from_secs(1),
            cut_patience: Duration::from_secs(600),
        }
    }
}

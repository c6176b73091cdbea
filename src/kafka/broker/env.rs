//! The broker's external dependencies: disk, network, clock and randomness.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_base::flaws::Flaws;
use ottla_coordinator::CoordinatorFaultHook;
use ottla_flush::FatalHook;
use ottla_log::disk::Disk;
use ottla_log::wal;
use ottla_net::Network;
use ottla_state::groups::shard::GroupShard;
use ottla_state::metadata::ClusterVersion;

/// The external dependencies of a broker. Tests and the simulation replace them with fakes.
#[derive(Clone)]
pub struct Env {
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// The network used to open listeners and connections.
    pub network: Arc<dyn Network>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The seed for all random number generators.
    pub seed: u64,
    /// The kernel's boot id. If it has changed since the last run, unsynced writes are lost.
    pub boot_id: String,
    /// The hook that exits the process with code 74 after a failed sync.
    pub fatal: FatalHook,
    /// The faults that a simulation injects between the group coordinators and their logs. `None`
    /// outside of simulations.
    pub tamper: Option<Arc<dyn CoordinatorFaultHook<GroupShard>>>,
    /// The bugs planted by a simulation. Empty outside of simulations.
    pub flaws: Flaws,
}

/// Internal sizes and timeouts that are not configurable by operators. Tests reduce them so that
/// rare events happen often.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Tuning {
    /// The size of each WAL file, capped at the default. 0 disables the WAL, so that each log syncs
    /// its own segments.
    pub wal_file_bytes: u64,
    /// How long a partition must be idle before its Raft core hibernates.
    pub rest_after: Duration,
    /// The interval between compaction checks. Must not be 0.
    pub compaction_round: Duration,
    /// How long a replica keeps its Raft log after compacting, for the benefit of replicas that
    /// have not compacted yet.
    pub cut_patience: Duration,
    /// The highest cluster version at which this broker bootstraps a new cluster. Tests lower it, at
    /// most to [`ClusterVersion::OLDEST_SERVED`], for clusters that have not been upgraded yet.
    pub bootstrap_version: ClusterVersion,
    /// The size at which a partition's next object is uploaded.
    pub object_bytes: u64,
    /// The size of the parts in which objects are downloaded.
    pub chunk_bytes: u64,
    /// The number of rows in a page of a manifest. Must be at least 2.
    pub page_rows: usize,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            wal_file_bytes: wal::FILE_BYTES,
            rest_after: Duration::from_secs(60),
            compaction_round: Duration::from_secs(1),
            cut_patience: Duration::from_secs(600),
            bootstrap_version: ClusterVersion::NEWEST,
            object_bytes: 32 << 20,
            chunk_bytes: 4 << 20,
            page_rows: 32,
        }
    }
}

//! The state shared by the tasks that manage partitions.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_archiver::Archiver;
use ottla_base::clock::Clock;
use ottla_base::ids::{PartitionId, Term};
use ottla_base::sync::Mutex;
use ottla_controller::ControllerHandle;
use ottla_coordinator::{GroupCoordinators, Transactions};
use ottla_flush::Flusher;
use ottla_log::disk::Disk;
use ottla_log::journal::Journal;
use ottla_metrics::Metrics;
use ottla_queue::Queues;
use ottla_raft::Node;
use ottla_replica::ReplicaSet;
use ottla_state::groups::Setup as GroupSetup;
use ottla_state::metadata::{DirectoryId, PartitionScope};
use rand::rngs::StdRng;
use tokio::sync::Notify;

use super::{compaction_queue, deleted_terms, online_repair, page_cache_topics, reopen_queue};
use crate::directory::exchange::Directories;
use crate::tasks::Tasks;

/// The shared state needed to open, close and maintain this broker's partitions.
pub(crate) struct Partitions {
    /// The data directory id. If the controller has a different id registered for this broker, the
    /// broker hosts no partitions.
    pub(crate) directory: DirectoryId,
    pub(crate) directories: Arc<Directories>,
    /// The data directory path, used in the commands that log messages suggest.
    pub(crate) data_dir: PathBuf,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) flusher: Arc<Flusher>,
    /// The partitions that the last run closed cleanly and this run has not opened yet. They can be
    /// opened without crash recovery.
    pub(crate) left_clean: Mutex<BTreeSet<PartitionId>>,
    pub(crate) page_cache_topics: Arc<page_cache_topics::PageCacheTopics>,
    pub(crate) node: Arc<Node>,
    pub(crate) controller: Arc<ControllerHandle>,
    pub(crate) replicas: Arc<ReplicaSet>,
    pub(crate) coordinators: Arc<GroupCoordinators>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) archive: Arc<Archiver>,
    pub(crate) links: Arc<std::sync::OnceLock<std::sync::Weak<dyn ottla_server::LinkApi>>>,
    pub(crate) schema_memory: ottla_schema_budget::MemoryBudget,
    pub(crate) group_setup: GroupSetup,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) replica_repair: Arc<online_repair::ReplicaRepair>,
    pub(crate) ended: Arc<reopen_queue::ReopenQueue>,
    pub(crate) wake_housekeeping: Arc<Notify>,
    pub(crate) compaction_due: compaction_queue::CompactionQueue,
    pub(crate) deleted_terms: Mutex<deleted_terms::DeletedTerms>,
    pub(crate) metrics: Arc<Metrics>,
    /// The source of random seeds for the Raft groups.
    pub(crate) random: Mutex<StdRng>,
    pub(crate) tasks: Arc<Tasks>,
}

impl Partitions {
    /// Records the term in which a local replica serves as leader (`None` if it has stopped
    /// serving), and starts or stops its coordinator. Returns whether the replica is open.
    pub(crate) fn set_serving_term(&self, id: PartitionId, term: Option<Term>) -> bool {
        let Some(replica) = self.replicas.get(id) else {
            self.archive.notify_closed(id);
            return false;
        };
        self.archive.notify(&replica);
        // The restore repeats this call when it has finished.
        let term = term.filter(|_| !replica.is_restoring());
        replica.observe_demotion();
        // FindCoordinator names this broker as soon as the replica serves, so the coordinator's
        // queue opens first. Its task starts afterwards, because it rejects requests while the
        // replica has no term. A repeated call keeps the coordinator and its pending requests.
        let coordinator = if replica.coordinates() && term.is_some() && replica.term() != term {
            self.open_coordinator(&replica)
        } else {
            None
        };
        replica.serves(term);
        if replica.is_mirror() {
            self.replicas.notify_mirror(id);
        }
        if replica.config().has_table {
            self.replicas.changed_tables().notify(id);
        }
        if let Some(task) = coordinator {
            self.tasks.spawn(task);
        } else if replica.coordinates() && term.is_none() {
            self.stop_coordinator(id);
        }
        true
    }

    /// Stops the partition's group coordinator or transaction coordinator, if it has one.
    pub(super) fn stop_coordinator(&self, id: PartitionId) {
        self.coordinators.stop(id);
        self.transactions.stop(id);
    }

    /// Returns a partition whose log should be open but is not, if there is one. Such a log may
    /// contain unsynced data.
    pub(crate) fn unopened(&self) -> Option<PartitionId> {
        let known = self
            .journal
            .groups()
            .into_iter()
            .filter(|id| *id != PartitionId::CONTROLLER);
        known
            .chain(self.assigned_partitions(&PartitionScope::all()).into_keys())
            .find(|id| self.replicas.get(*id).is_none())
    }

    pub(super) fn count_partitions(&self) {
        let (online, offline) = self.replicas.counts();
        let gauge = |count: usize| i64::try_from(count).expect("a count fits in i64");
        self.metrics.partitions_online.set(gauge(online));
        self.metrics.partitions_offline.set(gauge(offline));
    }
}

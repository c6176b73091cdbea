//! The state shared by the tasks that manage partitions.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use rand::rngs::StdRng;
use tokio::sync::Notify;

use super::{online_repair, page_cache_topics, reopen_queue, visits_due};
use crate::broker::tasks::Tasks;
use crate::clock::Clock;
use crate::controller::ControllerHandle;
use crate::coordinator::{GroupCoordinators, Transactions};
use crate::ids::{PartitionId, Term};
use crate::log::disk::Disk;
use crate::log::journal::Journal;
use crate::machine::controller::{DirectoryId, PartitionScope};
use crate::machine::groups::Setup as GroupSetup;
use crate::metrics::Metrics;
use crate::raft::{Flusher, Node};
use crate::replica::ReplicaSet;
use crate::sync::Mutex;

/// The shared state needed to open, close and maintain this broker's partitions.
pub(in crate::broker) struct Partitions {
    /// The data directory id. If the controller has a different id registered for this broker, the broker hosts no partitions.
    pub(in crate::broker) directory: DirectoryId,
    /// The data directory path, used in the commands that log messages suggest.
    pub(in crate::broker) data_dir: PathBuf,
    pub(in crate::broker) disk: Arc<dyn Disk>,
    pub(in crate::broker) journal: Arc<Journal>,
    pub(in crate::broker) flusher: Arc<Flusher>,
    /// The partitions that the last run closed cleanly and this run has not opened yet. They can be opened without crash recovery.
    pub(in crate::broker) left_clean: Mutex<BTreeSet<PartitionId>>,
    pub(in crate::broker) page_cache_topics: Arc<page_cache_topics::PageCacheTopics>,
    pub(in crate::broker) node: Arc<Node>,
    pub(in crate::broker) controller: Arc<ControllerHandle>,
    pub(in crate::broker) replicas: Arc<ReplicaSet>,
    pub(in crate::broker) coordinators: Arc<GroupCoordinators>,
    pub(in crate::broker) transactions: Arc<Transactions>,
    pub(in crate::broker) group_setup: GroupSetup,
    pub(in crate::broker) clock: Arc<dyn Clock>,
    pub(in crate::broker) replica_repair: Arc<online_repair::ReplicaRepair>,
    pub(in crate::broker) ended: Arc<reopen_queue::ReopenQueue>,
    pub(in crate::broker) wake_housekeeping: Arc<Notify>,
    pub(in crate::broker) compaction_due: visits_due::CompactionQueue,
    pub(in crate::broker) metrics: Arc<Metrics>,
    /// The source of random seeds for the Raft groups.
    pub(in crate::broker) random: Mutex<StdRng>,
    pub(in crate::broker) tasks: Arc<Tasks>,
}

impl Partitions {
    /// Records the term in which a local replica serves as leader (`None` if it has stopped serving), and starts or stops its coordinator. Returns whether the replica is open.
    pub(in crate::broker) fn set_serving_term(&self, id: PartitionId, term: Option<Term>) -> bool {
        let Some(replica) = self.replicas.get(id) else { return false };
        replica.serves(term);
        if replica.coordinates() {
            match term {
                Some(_) => self.start_coordinator(&replica),
                None => self.stop_coordinator(id),
            }
        }
        true
    }

    /// Stops the partition's group coordinator or transaction coordinator, if it has one.
    pub(super) fn stop_coordinator(&self, id: PartitionId) {
        self.coordinators.stop(id);
        self.transactions.stop(id);
    }

    /// Returns a partition whose log should be open but is not, if there is one. Such a log may contain unsynced data.
    pub(in crate::broker) fn unopened(&self) -> Option<PartitionId> {
        let known = self.journal.groups().into_iter().filter(|id| *id != PartitionId::CONTROLLER);
        known.chain(self.assigned_partitions(&PartitionScope::all()).into_keys()).find(|id| self.replicas.get(*id).is_none())
    }

    pub(super) fn count_partitions(&self) {
        let (online, offline) = self.replicas.counts();
        let gauge = |count: usize| i64::try_from(count).expect("a count fits in i64");
        self.metrics.partitions_online.set(gauge(online));
        self.metrics.partitions_offline.set(gauge(offline));
    }
}

//! Starts a replica's Raft group.

use std::sync::Arc;

use ottla_base::ids::{Offset, RaftIndex, Term};
use ottla_base::sync::{Mutex, order};
use ottla_net::BoxFuture;
use ottla_raft::{Group, GroupConfig, StartError};
use ottla_state::partition::PartitionState;
use ottla_state::topic_config::TopicConfig;
use tokio::time::Instant;

use crate::leader::{Leader, PredictedPosition};
use crate::proposals::ProposalTracker;
use crate::publisher::Publisher;
use crate::request_queue::RequestQueue;
use crate::state::{Replica, set_flush_intervals};

/// The number of batches and commands that can be queued for a partition's leader task. The server
/// bounds their total size.
pub(super) const SUBMIT_QUEUE: usize = 512;

impl Replica {
    /// Starts the partition's Raft group. If this replica is the only voter, it is the leader on
    /// return. `_spawn` is never called, because the leader task starts on demand.
    ///
    /// # Errors
    /// Fails if the stored state cannot be used or the Raft core stops.
    pub async fn open(
        group: GroupConfig,
        machine: Arc<Mutex<PartitionState, order::Partition>>,
        config: Arc<TopicConfig>,
        published: Arc<Publisher>,
        _spawn: impl FnOnce(BoxFuture<'static, ()>),
    ) -> Result<Arc<Self>, StartError> {
        Self::open_with(group, machine, config, published, false).await
    }

    /// Like [`Replica::open`]. With `may_hibernate`, the replica starts without a Raft core if it
    /// can (see [`Group::open_hibernating`]).
    ///
    /// # Errors
    /// Fails if the stored state cannot be used or the Raft core stops.
    pub async fn open_with(
        group: GroupConfig,
        machine: Arc<Mutex<PartitionState, order::Partition>>,
        config: Arc<TopicConfig>,
        published: Arc<Publisher>,
        may_hibernate: bool,
    ) -> Result<Arc<Self>, StartError> {
        let (flusher, flaws) = (Arc::clone(&group.flusher), group.node.flaws());
        let coordinates = machine.lock().values().is_some();
        let group = match may_hibernate {
            true => Group::open_hibernating(group).await?,
            false => Group::open(group).await?,
        };

        let leader = Arc::new(Mutex::new(Leader::new(
            Term(0),
            PredictedPosition {
                index: RaftIndex(0),
                base_offset: Offset(0),
            },
        )));
        let id = group.id();
        set_flush_intervals(&group, &config);
        let config = Mutex::new(config);
        let metrics = flusher.metrics();
        let traffic = metrics.topic_traffic(id.topic);
        let replica = Arc::new_cyclic(|this| Self {
            this: this.clone(),
            id,
            opened: Instant::now(),
            group,
            machine,
            published,
            requests: RequestQueue::new(SUBMIT_QUEUE),
            proposals: ProposalTracker::new(leader, flaws),
            is_written: false.into(),
            awaits_election: false.into(),
            may_be_mirror: false.into(),
            demoting_in: 0.into(),
            compaction_pauses: 0.into(),
            flusher,
            config,
            compaction: Mutex::default(),
            traffic,
            flaws,
            coordinates,
            archive_reader: std::sync::OnceLock::new(),
        });

        replica.group.register();
        if coordinates {
            replica.published.node.set_coordinator(id);
        }
        // The first entry of a term may have been applied before the replica was registered with
        // the node.
        if let Some(term) = replica.published.blank() {
            replica.published.node.began_term(id, term);
        }
        Ok(replica)
    }
}

//! Starts a replica's Raft group and leader task.

use std::sync::Arc;

use ottla_base::ids::{Offset, RaftIndex, Term};
use ottla_base::sync::{Mutex, order};
use ottla_net::BoxFuture;
use ottla_raft::{Group, GroupConfig, StartError};
use ottla_state::partition::PartitionState;
use ottla_state::topic_config::TopicConfig;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::leader::{Leader, PredictedPosition};
use crate::publisher::Publisher;
use crate::state::{Replica, set_flush_intervals};
use crate::submit;

/// The number of batches and commands that can be queued for a partition's leader task. The server
/// bounds their total size.
pub(super) const SUBMIT_QUEUE: usize = 512;

impl Replica {
    /// Starts the partition's Raft group and leader task. If this replica is the only voter, it is
    /// the leader on return.
    ///
    /// # Errors
    /// Fails if the stored state cannot be used or the Raft core stops.
    pub async fn open(
        group: GroupConfig,
        machine: Arc<Mutex<PartitionState, order::Partition>>,
        config: Arc<TopicConfig>,
        published: Arc<Publisher>,
        spawn: impl FnOnce(BoxFuture<'static, ()>),
    ) -> Result<Arc<Self>, StartError> {
        let (flusher, flaws) = (Arc::clone(&group.flusher), group.node.flaws());
        let coordinates = machine.lock().values().is_some();
        let group = Group::open(group).await?;

        let leader = Arc::new(Mutex::new(Leader::new(
            Term(0),
            PredictedPosition {
                index: RaftIndex(0),
                base_offset: Offset(0),
            },
        )));
        let (requests, queue) = mpsc::channel(SUBMIT_QUEUE);
        let id = group.id();
        set_flush_intervals(&group, &config);
        let config = Mutex::new(config);
        let metrics = flusher.metrics();
        let traffic = metrics.topic_traffic(id.topic);
        let replica = Arc::new(Self {
            id,
            opened: Instant::now(),
            group,
            machine,
            published,
            requests,
            leader,
            flusher,
            config,
            compaction: Mutex::default(),
            traffic,
            flaws,
            coordinates,
        });

        spawn(replica.group.run_on_shard(submit::run(
            Arc::downgrade(&replica),
            Arc::clone(&replica.leader),
            flaws,
            queue,
        )));
        let node = &replica.published.node;
        node.open(
            id,
            replica.group.member(),
            replica.group.voters(),
            replica.group.order(),
        );
        // The first entry of a term may have been applied before the replica was registered with
        // the node.
        if let Some(term) = replica.published.blank() {
            node.began_term(id, term);
        }
        Ok(replica)
    }
}

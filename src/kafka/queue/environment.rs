//! The parts of the broker that the share groups of all partitions use.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use bytes::Bytes;
use ottla_base::clock::Clock;
use ottla_base::ids::{BrokerId, PartitionId, RaftIndex};
use ottla_base::sync::Mutex;
use ottla_controller::handle::ControllerHandle;
use ottla_protocol::batch::check_client_header;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_raft::Node;
use ottla_replica::{AppendWaitResult, ReplicaSet};
use ottla_rpc::queue_calls::{self, APPEND_TIMEOUT};
use ottla_state::group_config::GroupConfig;
use ottla_state::shard::{Moment, Now};
use tokio::time::{Duration, Instant};

use crate::delivery::SCAN_SPANS;
use crate::error::QueueError;
use crate::suspects::Suspects;

/// The maximum number of spans of one group on one partition, while the broker or the partition is
/// at its limit. Groups without a backlog of waiting records stay below it.
const REDUCED_LOOK_AHEAD: usize = 10 * SCAN_SPANS;
/// Bounds the replicated state of a partition, which each checkpoint writes.
const PARTITION_RUNS_MAX: usize = 2_000_000;

/// The broker's settings for share groups.
#[derive(Clone, Copy, Debug)]
pub struct QueueSettings {
    /// `queues.sessions`.
    pub sessions_max: usize,
    /// `queues.waiting_records`.
    pub spans_max: usize,
    /// `queues.drain_timeout_ms`.
    pub drain_timeout: Duration,
}

/// A group's current subscription and configs, from the controller.
pub(crate) struct GroupView {
    pub(crate) name: Text,
    pub(crate) epoch: u64,
    /// Whether the partition was added after the group subscribed.
    pub(crate) is_new_partition: bool,
    pub(crate) config: Arc<GroupConfig>,
    /// The version of the cluster metadata.
    pub(crate) version: RaftIndex,
}

pub(crate) struct Environment {
    pub(crate) controller: Arc<ControllerHandle>,
    pub(crate) node: Arc<Node>,
    pub(crate) replicas: Arc<ReplicaSet>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) began: Instant,
    /// The number of spans of all groups on this broker.
    pub(crate) spans: AtomicUsize,
    pub(crate) settings: QueueSettings,
    /// Set when the broker begins to stop, after which it delivers no records.
    pub(crate) is_stopping: AtomicBool,
    pub(crate) suspects: Mutex<Suspects>,
}

impl Environment {
    pub(crate) fn now(&self) -> Now {
        let moment = Moment(
            self.began
                .elapsed()
                .as_millis()
                .try_into()
                .unwrap_or(u64::MAX),
        );
        Now {
            moment,
            wall: self.clock.now(),
        }
    }

    pub(crate) fn instant(&self, moment: Moment) -> Option<Instant> {
        self.began.checked_add(Duration::from_millis(moment.0))
    }

    /// Returns the maximum number of spans for a group on a partition with this many stored runs.
    pub(crate) fn look_ahead(&self, stored_runs: usize) -> usize {
        let most = self.settings.spans_max;
        match self.spans.load(Relaxed) < most && stored_runs < PARTITION_RUNS_MAX {
            true => most / 2,
            false => REDUCED_LOOK_AHEAD.min(most / 2),
        }
    }

    pub(crate) fn count_spans(&self, before: usize, after: usize) {
        if before != after {
            self.spans.fetch_add(after.wrapping_sub(before), Relaxed);
        }
    }

    /// Looks up a group's subscription to a partition's topic.
    pub(crate) fn view(&self, name: &Text, id: PartitionId) -> Result<GroupView, QueueError> {
        self.controller.read(|metadata| {
            metadata
                .topic_by_id(id.topic)
                .ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
            metadata
                .replicas(id)
                .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
            let subscription = metadata
                .queues()
                .subscription(name, id.topic)
                .ok_or_else(|| {
                    let why = "No member of the share group has subscribed to the topic.";
                    QueueError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why)
                })?;
            Ok(GroupView {
                name: name.clone(),
                epoch: subscription.epoch,
                is_new_partition: id.partition.0 >= subscription.partitions,
                config: metadata.queues().config(name),
                version: metadata.version(),
            })
        })
    }

    /// Returns a partition's leader. Requests an election if there is none.
    pub(crate) fn leader(&self, id: PartitionId) -> Option<BrokerId> {
        let leader = self.node.leader(id).map(|(broker, _)| broker);
        if leader.is_none() {
            let replicas = self.controller.read(|metadata| metadata.holders(id));
            self.node.request_election(id, &replicas);
        }
        leader
    }

    /// Appends a batch of dead letters at the partition's leader, and waits until it is committed.
    pub(crate) async fn append_dead_letters(
        &self,
        id: PartitionId,
        batch: Bytes,
    ) -> Result<(), ErrorCode> {
        let leader = self.leader(id).ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
        match self.node.peers().link(leader) {
            Some(link) => {
                let appended = queue_calls::append_dead_letters(&link, id, batch).await;
                appended.unwrap_or(Err(ErrorCode::NETWORK_EXCEPTION))
            }
            None => self.append_here(id, batch).await,
        }
    }

    pub(crate) async fn append_here(&self, id: PartitionId, batch: Bytes) -> Result<(), ErrorCode> {
        let header = check_client_header(&batch).map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
        let replica = self
            .replicas
            .get(id)
            .ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        if replica.coordinates() {
            return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
        }
        replica.mark_in_use(Instant::now());
        let (bytes, deadline) = (batch.len() as u64, Instant::now() + APPEND_TIMEOUT / 2);
        match replica
            .append(batch, header)
            .await
            .outcome(Some(deadline))
            .await
        {
            AppendWaitResult::Outcome(Ok(_)) => {
                replica
                    .traffic()
                    .produced(bytes, header.record_count.unsigned_abs().into());
                Ok(())
            }
            AppendWaitResult::Outcome(Err(error)) => Err(QueueError::from(error).code),
            AppendWaitResult::CutOff | AppendWaitResult::TimeUp => {
                Err(ErrorCode::REQUEST_TIMED_OUT)
            }
        }
    }
}

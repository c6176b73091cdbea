//! Delivers the transaction coordinators' pending markers, and writes markers to the partitions
//! that this broker leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId};
use ottla_net::BoxFuture;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::marker::Marker;
use ottla_replica::{AppendWaitResult, Replica, SubmitError};
use ottla_rpc::transaction_calls;
use ottla_rpc::transaction_calls::{CALL_TIMEOUT, MARKERS_AT_ONCE};
use ottla_state::metadata::CoordinatorKind;
use ottla_state::transaction_state::Admission;
use ottla_state::transactions::{PendingMarkers, TransactionShard};
use tokio::time::{Duration, Instant, timeout};

use crate::round::Work;
use crate::transactions::Transactions;

/// The initial backoff before markers are resent.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// The maximum backoff before markers are resent.
const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(250);
/// After this delay, a warning is logged with the partition that is blocking the transaction.
const WARN_AFTER: Duration = Duration::from_secs(30);

impl Transactions {
    /// Starts a transaction coordinator for a partition that this broker leads. Returns the
    /// coordinator's task.
    pub fn start(self: &Arc<Self>, replica: &Arc<Replica>) -> BoxFuture<'static, ()> {
        let this = Arc::clone(self);
        let delivery_source = move |shard: &mut TransactionShard, term| {
            shard
                .take_pending_markers(term)
                .into_iter()
                .map(|pending| Box::pin(Arc::clone(&this).deliver(pending)) as _)
                .collect()
        };
        self.coordinators.start(
            replica,
            Arc::clone(&self.clock),
            replica.log().disk(),
            self.begin_term(replica.id()),
            Some(Box::new(delivery_source)),
        )
    }

    /// Resends a marker until every partition has either written it or been deleted. Returns the
    /// work that completes the transaction.
    async fn deliver(
        self: Arc<Self>,
        PendingMarkers {
            id,
            marker,
            partitions,
        }: PendingMarkers,
    ) -> Work<TransactionShard> {
        let by_name = |name: &str| {
            self.setup
                .flaws
                .has(Flaw::MarkerByName)
                .then(|| self.controller.topic_id(name))?
        };
        let mut left: Vec<_> = partitions
            .iter()
            .map(|(id, name)| PartitionId {
                topic: by_name(name).unwrap_or(id.topic),
                ..id
            })
            .collect();

        let (mut pause, mut warn_at) = (RETRY_BACKOFF, Some(Instant::now() + WARN_AFTER));
        loop {
            left = self.send(marker, left).await;
            // Catch up with the controller before treating a partition as deleted, because an
            // unknown topic may have just been created.
            if !left.iter().all(|id| self.controller.has_partition(*id))
                && self.controller.catch_up().await
            {
                left.retain(|id| self.controller.has_partition(*id));
            }
            let Some(partition) = left.first() else { break };
            if warn_at.take_if(|at| *at <= Instant::now()).is_some() {
                tracing::warn!(transactional_id = ?id, %partition, "a transaction cannot complete because its marker cannot be written to a partition; will retry");
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(RETRY_BACKOFF_MAX);
        }

        Box::new(move |turn, ticket| {
            turn.shard.delivered(turn.now, &id, marker, turn.out);
            turn.out.respond(ticket, ErrorCode::NONE);
        })
    }

    /// Makes one attempt to send a marker to the leaders of the given partitions. Returns the
    /// partitions where the write was not confirmed.
    async fn send(&self, marker: Marker, partitions: Vec<PartitionId>) -> Vec<PartitionId> {
        let _turn = self.deliveries.acquire().await;
        self.send_by(marker, partitions, true).await
    }

    /// Sends a marker to each partition's leader. With `may_relay`, a marker for an unreachable
    /// leader is relayed through a reachable broker.
    pub(super) async fn send_by(
        &self,
        marker: Marker,
        partitions: Vec<PartitionId>,
        may_relay: bool,
    ) -> Vec<PartitionId> {
        let mut by_broker: BTreeMap<Option<(BrokerId, bool)>, Vec<PartitionId>> = BTreeMap::new();
        for id in partitions {
            by_broker
                .entry(self.route(id, may_relay))
                .or_default()
                .push(id);
        }
        let calls = by_broker.iter().flat_map(|(route, ids)| {
            ids.chunks(MARKERS_AT_ONCE)
                .map(|ids| self.send_to(*route, marker, ids))
        });
        join_all(calls.collect::<Vec<_>>()).await.concat()
    }

    async fn send_to(
        &self,
        route: Option<(BrokerId, bool)>,
        marker: Marker,
        partitions: &[PartitionId],
    ) -> Vec<PartitionId> {
        match self.link(route) {
            Some((link, relays)) => {
                transaction_calls::write_markers(&link, marker, partitions, relays)
                    .await
                    .unwrap_or_else(|_| partitions.to_vec())
            }
            None => self.write_here(marker, partitions).await,
        }
    }

    /// Writes a marker to partitions that this broker leads. Returns the partitions where the write
    /// was not confirmed.
    pub(super) async fn write_here(
        &self,
        marker: Marker,
        partitions: &[PartitionId],
    ) -> Vec<PartitionId> {
        // Time out before the caller's RPC does, so that one slow partition does not cause the
        // marker to be resent to all of them.
        let write = |id: PartitionId| async move {
            (timeout(CALL_TIMEOUT / 2, self.write_one(marker, id)).await != Ok(true)).then_some(id)
        };
        join_all(partitions.iter().copied().map(write))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    async fn write_one(&self, mut marker: Marker, id: PartitionId) -> bool {
        let Some(replica) = self.replicas.get(id) else {
            return false;
        };
        let topic = replica
            .coordinates()
            .then(|| self.controller.topic_name(id.topic));
        match topic.map(|name| name.as_deref().and_then(CoordinatorKind::of_topic)) {
            None => {}
            Some(Some(CoordinatorKind::Group)) => {
                return self
                    .groups
                    .inspect(id, move |turn| {
                        let before = turn.out.records.len();
                        turn.shard.end_transaction(turn.now, marker, turn.out);
                        turn.out.may_use_reserve |= turn.out.records.len() > before;
                    })
                    .await
                    .is_ok();
            }
            // No transaction can include such a partition, or its topic was just deleted.
            Some(Some(CoordinatorKind::Transaction) | None) => return false,
        }

        marker
            .number
            .take_if(|_| self.setup.flaws.has(Flaw::MarkerWithoutNumber));
        // A rejection counts as success, because it is based on committed entries: the partition
        // already has this marker or a later entry from the producer.
        matches!(
            self.append_marker(&replica, Admission::Marker(marker))
                .await,
            Ok(()) | Err(SubmitError::Refused(_))
        )
    }

    /// Appends the marker contained in `admission` and waits until it is committed.
    ///
    /// # Errors
    /// Fails if this replica is not the leader, the disk is full, the marker is rejected, or the
    /// outcome is unknown.
    ///
    /// # Panics
    /// Panics if `admission` does not contain a marker.
    pub async fn append_marker(
        &self,
        replica: &Arc<Replica>,
        admission: Admission,
    ) -> Result<(), SubmitError> {
        let batch = admission
            .marker()
            .expect("the admission must contain a marker")
            .encode(self.clock.now());
        let header = BatchHeader::parse(&batch).expect("a newly built batch has a valid header");
        match replica
            .append_as(batch, header, admission)
            .await
            .outcome(None)
            .await
        {
            AppendWaitResult::Outcome(outcome) => outcome.map(drop),
            AppendWaitResult::CutOff | AppendWaitResult::TimeUp => Err(SubmitError::Unknown),
        }
    }
}

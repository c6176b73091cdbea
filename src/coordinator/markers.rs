//! Delivers the markers that transaction coordinators owe, and writes them into the partitions that this broker leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use tokio::time::{Duration, Instant, timeout};

use super::transactions::Transactions;
use super::turn::Work;
use crate::cluster::transaction_calls::{self, MARKERS_AT_ONCE, PATIENCE};
use crate::flaws::Flaw;
use crate::ids::{BrokerId, PartitionId};
use crate::machine::transaction_state::Admission;
use crate::machine::transactions::{Debt, TransactionShard};
use crate::protocol::batch::BatchHeader;
use crate::protocol::error_code::ErrorCode;
use crate::protocol::marker::Marker;
use crate::replica::{Replica, SubmitError, Waited};

/// The first and the longest pause before markers are sent again.
const AGAIN_AFTER: Duration = Duration::from_millis(10);
const AGAIN_AFTER_MAX: Duration = Duration::from_millis(250);
/// After so long, the operator is told which partition a transaction waits for.
const WARN_AFTER: Duration = Duration::from_secs(30);

impl Transactions {
    /// Begins to coordinate a partition that this broker leads. Returns the coordinator's task.
    pub fn start(self: &Arc<Self>, replica: &Arc<Replica>) -> impl Future<Output = ()> + use<> {
        let this = Arc::clone(self);
        let debts = move |shard: &mut TransactionShard, term| {
            shard.take_debts(term).into_iter().map(|debt| Box::pin(Arc::clone(&this).deliver(debt)) as _).collect()
        };
        self.coordinators.start(
            replica,
            Arc::clone(&self.clock),
            replica.log().disk(),
            self.begin_term(replica.id()),
            Some(Box::new(debts)),
        )
    }

    /// Sends a marker until each partition has it or is deleted. Returns the work that completes the transaction.
    async fn deliver(self: Arc<Self>, Debt { id, marker, partitions }: Debt) -> Work<TransactionShard> {
        let by_name = |name: &str| self.setup.flaws.has(Flaw::MarkerByName).then(|| self.controller.topic_id(name))?;
        let mut left: Vec<_> = partitions
            .iter()
            .map(|(id, name)| PartitionId { topic: by_name(name).unwrap_or(id.topic), ..id })
            .collect();
        let (mut pause, mut warn_at) = (AGAIN_AFTER, Some(Instant::now() + WARN_AFTER));
        loop {
            left = self.send(marker, left).await;
            // A topic that this broker has not heard of may be new.
            if !left.iter().all(|id| self.controller.has_partition(*id)) && self.controller.catch_up().await {
                left.retain(|id| self.controller.has_partition(*id));
            }
            let Some(partition) = left.first() else { break };
            if warn_at.take_if(|at| *at <= Instant::now()).is_some() {
                tracing::warn!(transactional_id = ?id, %partition, "a transaction cannot end: a partition takes no marker; it is tried again");
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(AGAIN_AFTER_MAX);
        }
        Box::new(move |turn, ticket| {
            turn.shard.delivered(turn.now, &id, marker, turn.out);
            turn.out.answer(ticket, ErrorCode::NONE);
        })
    }

    /// Sends a marker once to the leaders of partitions, wherever they are. Returns the partitions that may lack it.
    async fn send(&self, marker: Marker, partitions: Vec<PartitionId>) -> Vec<PartitionId> {
        let _turn = self.deliveries.acquire().await;
        self.send_by(marker, partitions, true).await
    }

    /// With `may_relay`, a leader that this broker does not hear is sent the marker by way of one that it hears.
    pub(super) async fn send_by(
        &self,
        marker: Marker,
        partitions: Vec<PartitionId>,
        may_relay: bool,
    ) -> Vec<PartitionId> {
        let mut by_broker: BTreeMap<Option<(BrokerId, bool)>, Vec<PartitionId>> = BTreeMap::new();
        for id in partitions {
            by_broker.entry(self.route(id, may_relay)).or_default().push(id);
        }
        let calls = by_broker
            .iter()
            .flat_map(|(route, ids)| ids.chunks(MARKERS_AT_ONCE).map(|ids| self.send_to(*route, marker, ids)));
        join_all(calls.collect::<Vec<_>>()).await.concat()
    }

    async fn send_to(
        &self,
        route: Option<(BrokerId, bool)>,
        marker: Marker,
        partitions: &[PartitionId],
    ) -> Vec<PartitionId> {
        match self.link(route) {
            Some((link, relays)) => transaction_calls::write_markers(&link, marker, partitions, relays)
                .await
                .unwrap_or_else(|_| partitions.to_vec()),
            None => self.write_here(marker, partitions).await,
        }
    }

    /// Writes a marker into partitions that this broker leads. Returns those that may lack it.
    pub(super) async fn write_here(&self, marker: Marker, partitions: &[PartitionId]) -> Vec<PartitionId> {
        // Less than the caller's patience, so that one slow partition does not have all get the marker again.
        let write = |id: PartitionId| async move {
            (timeout(PATIENCE / 2, self.write_one(marker, id)).await != Ok(true)).then_some(id)
        };
        join_all(partitions.iter().copied().map(write)).await.into_iter().flatten().collect()
    }

    async fn write_one(&self, mut marker: Marker, id: PartitionId) -> bool {
        let Some(replica) = self.replicas.get(id) else { return false };
        if replica.coordinates() {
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
        marker.number.take_if(|_| self.setup.flaws.has(Flaw::MarkerWithoutNumber));
        // A refusal rests on committed entries: the partition has this marker, or something later of the producer.
        matches!(self.append_marker(&replica, Admission::Marker(marker)).await, Ok(()) | Err(SubmitError::Refused(_)))
    }

    /// Appends the marker that `admission` holds, and waits until it is committed.
    ///
    /// # Errors
    /// As for any batch.
    ///
    /// # Panics
    /// If it holds none.
    pub async fn append_marker(&self, replica: &Arc<Replica>, admission: Admission) -> Result<(), SubmitError> {
        let batch = admission.marker().expect("the caller has a marker").encode(self.clock.now());
        let header = BatchHeader::parse(&batch).expect("it was just built");
        match replica.append_as(batch, header, admission).await.outcome(None).await {
            Waited::Outcome(outcome) => outcome.map(drop),
            Waited::CutOff | Waited::TimeUp => Err(SubmitError::Unknown),
        }
    }
}

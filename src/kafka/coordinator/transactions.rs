//! The transaction coordinators on this broker, and the routing of requests to a transactional id's
//! coordinator on any broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId, ProducerId};
use ottla_base::sync::Mutex;
use ottla_controller::ControllerHandle;
use ottla_log::LogError;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_raft::Node;
use ottla_raft::reserve::{Purpose, reserve};
use ottla_raft::transport::link::Link;
use ottla_replica::ReplicaSet;
use ottla_rpc::transaction_calls;
use ottla_rpc::transaction_calls::JoinTransactionResult;
use ottla_state::metadata::CoordinatorKind;
use ottla_state::transactions::{
    AddPartitions, Request, Setup, Transaction, TransactionShard, TxnResponse,
};
use tokio::sync::{Semaphore, oneshot};

use crate::groups::GroupCoordinators;
use crate::round::Work;
use crate::runtime::{CoordinatorError, Coordinators};

/// A partition keeps a transactional producer's state for at least this long, whatever the
/// configured expiry. Only that state shows that a delayed batch or marker belongs to a transaction
/// that has ended. TCP stops retransmitting after about this time.
pub const TRANSACTIONAL_IDLE_MIN: Duration = Duration::from_secs(15 * 60);
/// The maximum number of transactions whose markers are in flight at once. A hundred thousand
/// transactions may time out together.
const DELIVERIES_MAX: usize = 1024;
/// The disk space, in addition to the transactional id, that must be available for a request that
/// may begin or extend a transaction.
const REQUEST_BYTES: u64 = 4 << 10;

/// The transaction coordinators on this broker and their dependencies.
pub struct Transactions {
    /// The coordinators, by partition.
    pub coordinators: Coordinators<TransactionShard>,
    pub(super) groups: Arc<GroupCoordinators>,
    pub(super) controller: Arc<ControllerHandle>,
    pub(super) node: Arc<Node>,
    pub(super) replicas: Arc<ReplicaSet>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) setup: Setup,
    pub(super) deliveries: Semaphore,
    /// The [`Setup::led_until_connection`] value of each partition that this broker has led, or
    /// `u64::MAX` while it is the leader.
    led_until: Mutex<BTreeMap<PartitionId, u64>>,
}

impl Transactions {
    /// Creates an empty set of transaction coordinators.
    #[must_use]
    pub fn new(
        groups: &Arc<GroupCoordinators>,
        controller: &Arc<ControllerHandle>,
        node: &Arc<Node>,
        replicas: &Arc<ReplicaSet>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            coordinators: Coordinators::new(None),
            groups: Arc::clone(groups),
            controller: Arc::clone(controller),
            node: Arc::clone(node),
            replicas: Arc::clone(replicas),
            clock: Arc::clone(clock),
            setup: Setup {
                flaws: node.flaws(),
                ..Setup::default()
            },
            deliveries: Semaphore::new(DELIVERIES_MAX),
            led_until: Mutex::default(),
        })
    }

    /// Records that this broker now leads `partition`, and returns the setup for the new
    /// coordinator.
    pub(super) fn begin_term(&self, partition: PartitionId) -> Setup {
        let led_until = self
            .led_until
            .lock()
            .insert(partition, u64::MAX)
            .unwrap_or(0);
        Setup {
            led_until_connection: Arc::new(AtomicU64::new(led_until)),
            ..self.setup.clone()
        }
    }

    /// Stops a partition's coordinator, if it is running on this broker.
    pub fn stop(&self, partition: PartitionId) {
        self.coordinators.stop(partition);
        if let Some(led_until) = self
            .led_until
            .lock()
            .get_mut(&partition)
            .filter(|it| **it == u64::MAX)
        {
            *led_until = self.setup.next_connection.load(Ordering::Relaxed);
        }
    }

    /// Returns whether a local coordinator partition is out of disk space, apart from the reserve
    /// that is kept for completing transactions.
    async fn is_full(&self, partition: PartitionId, id: &str) -> bool {
        let Some(replica) = self
            .replicas
            .get(partition)
            .filter(|replica| replica.term().is_some())
        else {
            return false;
        };
        replica.has_full_followers()
            || matches!(
                reserve(
                    replica.log(),
                    REQUEST_BYTES + id.len() as u64,
                    Purpose::Records
                )
                .await,
                Err(LogError::Full)
            )
    }

    /// Assigns a number to a new client connection. The numbers are strictly increasing.
    #[must_use]
    pub fn number_connection(&self) -> u64 {
        self.setup.next_connection.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the partition that coordinates a transactional id.
    ///
    /// # Errors
    /// Fails if the id is empty or there are no coordinator partitions.
    pub fn coordinator_of(&self, id: &str) -> Result<PartitionId, ErrorCode> {
        if ottla_base::namespace::local(id).is_empty() {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        self.controller
            .read(|controller| controller.coordinator_for(CoordinatorKind::Transaction, id))
            .ok_or(ErrorCode::NOT_COORDINATOR)
    }

    /// Runs a request on this broker's coordinator for `id`, allocating a producer id if one is
    /// needed. Never returns [`TxnResponse::Code`] or [`TxnResponse::NeedsProducerId`] as a
    /// success.
    ///
    /// # Errors
    /// Fails if the coordinator rejects the request, is not on this broker, or cannot commit.
    pub async fn call(&self, id: &Text, request: Request) -> Result<TxnResponse, ErrorCode> {
        let partition = self.coordinator_of(id)?;
        let is_full = !matches!(request, Request::End { commits: true, .. })
            && self.is_full(partition, id).await;
        let mut spare = None;
        loop {
            let is_early = self.setup.flaws.has(Flaw::EndBeforePrepare)
                && matches!(request, Request::End { .. });
            let (id, request) = (id.clone(), request.clone());
            let work: Work<TransactionShard> = Box::new(move |turn, ticket| {
                if is_full && turn.shard.adds_state(&id, &request) {
                    return turn
                        .out
                        .respond(ticket, ErrorCode::COORDINATOR_NOT_AVAILABLE);
                }
                turn.shard
                    .handle(turn.now, &id, request, spare, ticket, turn.out);
            });

            let answer = if is_early {
                self.call_without_commit(partition, work).await
            } else {
                self.coordinators.call(partition, false, work).await
            };
            match answer? {
                TxnResponse::NeedsProducerId => {
                    spare = Some(
                        self.controller
                            .producer_id()
                            .await
                            .map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?,
                    )
                }
                TxnResponse::Code(code) => return Err(code),
                answer => return Ok(answer),
            }
        }
    }

    /// Implements the planted bug `EndBeforePrepare` by returning the response before its round is
    /// committed.
    async fn call_without_commit(
        &self,
        partition: PartitionId,
        work: Work<TransactionShard>,
    ) -> Result<TxnResponse, CoordinatorError> {
        let (tell, early) = oneshot::channel();
        let work: Work<TransactionShard> = Box::new(move |turn, ticket| {
            work(turn, ticket);
            drop(
                tell.send(
                    turn.out
                        .answers
                        .last()
                        .filter(|(to, _)| *to == ticket)
                        .cloned(),
                ),
            );
        });
        tokio::select! {
            biased;
            Ok(Some((_, answer))) = early => Ok(answer),
            answer = self.coordinators.call(partition, false, work) => answer,
        }
    }

    /// Asks this broker's coordinator to add partitions to a transaction or verify them.
    ///
    /// # Errors
    /// Fails if the coordinator rejects the request, is not on this broker, or cannot commit.
    pub async fn join_here(&self, id: &Text, join: AddPartitions) -> JoinTransactionResult {
        match self.call(id, Request::Join(join)).await? {
            TxnResponse::Joined(number, lacking) => Ok((number, lacking)),
            other => panic!("unexpected response to a join request: {other:?}"),
        }
    }

    /// Like [`Transactions::join_here`], but forwards the request if the coordinator is on another
    /// broker.
    ///
    /// # Errors
    /// Fails if the coordinator rejects the request, is unreachable, or cannot commit.
    pub async fn join_anywhere(&self, id: &Text, join: AddPartitions) -> JoinTransactionResult {
        self.join_by(id, join, true).await
    }

    pub(super) async fn join_by(
        &self,
        id: &Text,
        join: AddPartitions,
        may_relay: bool,
    ) -> JoinTransactionResult {
        match self.link(self.route(self.coordinator_of(id)?, may_relay)) {
            Some((link, relays)) => transaction_calls::join(&link, id, &join, relays)
                .await
                .unwrap_or(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)),
            None => self.join_here(id, join).await,
        }
    }

    /// Returns whether any coordinator will send a marker for `producer` to `partition`, or `None`
    /// if a coordinator does not respond.
    pub async fn will_end(&self, producer: ProducerId, partition: PartitionId) -> Option<bool> {
        self.controller.catch_up().await.then_some(())?;
        for coordinator in self
            .controller
            .read(|controller| controller.coordinator_partitions(CoordinatorKind::Transaction))
        {
            let holds = match self.link(self.route(coordinator, false)) {
                Some((link, _)) => {
                    transaction_calls::holds(&link, coordinator, producer, partition)
                        .await
                        .ok()?
                }
                None => self.holds_here(coordinator, producer, partition).await,
            };
            if holds? {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Returns whether a coordinator on this broker has an open transaction for `producer` that
    /// includes `partition`.
    pub(super) async fn holds_here(
        &self,
        coordinator: PartitionId,
        producer: ProducerId,
        partition: PartitionId,
    ) -> Option<bool> {
        let holds = move |open: &Transaction| {
            open.named().id == producer && open.partitions.contains(partition)
        };
        self.coordinators
            .inspect(coordinator, move |turn| turn.shard.open().any(holds))
            .await
            .ok()
    }

    /// Returns the broker to call for a partition, and whether that broker must forward the request
    /// to the leader. Two brokers that cannot reach each other both remain leaders as long as a
    /// third broker reaches both. `may_relay` allows routing through that third broker.
    pub(super) fn route(&self, id: PartitionId, may_relay: bool) -> Option<(BrokerId, bool)> {
        if let Some((leader, _)) = self.node.leader(id) {
            return Some((leader, false));
        }
        if self.node.leader_for_clients(id).is_none() {
            // The transaction cannot end until the partition has a leader.
            let replicas = self.controller.read(|controller| controller.holders(id));
            self.node.request_election(id, &replicas);
            return None;
        }
        if !may_relay {
            return None;
        }
        // Pick a different relay every second, because not all peers may be able to reach the
        // leader.
        let others = self.node.alive();
        let turn = usize::try_from(self.clock.now().0 / 1000)
            .ok()?
            .checked_rem(others.len())?;
        others.into_iter().nth(turn).map(|other| (other, true))
    }

    /// Returns the link for a route, or `None` if there is no route or it points to this broker.
    pub(super) fn link(&self, route: Option<(BrokerId, bool)>) -> Option<(Arc<Link>, bool)> {
        let (broker, relays) = route?;
        Some((self.node.peers().link(broker)?, relays))
    }
}

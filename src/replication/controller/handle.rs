//! This broker's handle to the controller, for reading and changing cluster metadata.
//!
//! Every broker has a copy of the controller state and computes changes locally. The controller
//! leader proposes a change only if nothing that it depends on has changed since it was computed
//! (`decided-on-newest`). Otherwise the broker recomputes it. The leader commits one change at a
//! time and responds once it is applied, so no change depends on uncommitted state. The originating
//! broker also applies the change before it responds. A broker catches up with the leader before
//! computing a change, so that it never rejects a request based on stale state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_base::ids::{
    BrokerId, PartitionId, PartitionIndex, ProducerId, RaftIndex, ReplicaId, Term, TopicId,
};
use ottla_base::sync::Mutex as StateMutex;
use ottla_log::Log;
use ottla_protocol::batch::HEADER_BYTES;
use ottla_protocol::value::Text;
use ottla_raft::group::Proposed;
use ottla_raft::liveness::SUSPECT_AFTER;
use ottla_raft::reserve::{Purpose, reserve};
use ottla_raft::transport::link::Link;
use ottla_raft::{AppliedState, Command, Group, Node, Observer, ProposeError};
use ottla_replica::watermarks::Watermarks;
use ottla_rpc::{ChangeOutcome, calls};
use ottla_state::access::{Client, Operation};
use ottla_state::group_config::GroupConfig;
use ottla_state::groups::{AclIdentity, TopicInfo, Topics};
use ottla_state::metadata::balance::BalancerInputs;
use ottla_state::metadata::{ClusterMetadata, Record, record};
use ottla_state::topic_config::{BrokerValues, TopicConfig, Values};
use tokio::sync::{Mutex, Notify, OwnedMutexGuard, watch};
use tokio::time::Instant;

use crate::pacing::{BroadcastPacer, conflict_backoff};
use crate::shared_metadata::SharedMetadata;

/// Notifies this broker's tasks when the controller applies entries.
#[derive(Debug)]
pub struct ControllerObserver {
    changed: Notify,
    applied: watch::Sender<u64>,
    /// The partitions to reconcile with the controller state even though their metadata has not
    /// changed.
    again: StateMutex<BTreeSet<PartitionId>>,
    term: StateMutex<Option<Term>>,
    node: Arc<Node>,
}

impl ControllerObserver {
    /// Creates an observer that reports the controller group's voters and terms to `node`.
    #[must_use]
    pub fn new(node: Arc<Node>) -> Arc<Self> {
        let (again, term) = (StateMutex::default(), StateMutex::default());
        Arc::new(Self {
            changed: Notify::new(),
            applied: watch::Sender::new(0),
            again,
            term,
            node,
        })
    }

    /// Records that the state machine was restored from a checkpoint at `index`.
    pub fn restored(&self, index: RaftIndex) {
        self.applied.send_if_modified(|applied| {
            let is_later = *applied < index.0;
            *applied = (*applied).max(index.0);
            is_later
        });
    }

    /// Returns the latest term whose first entry has been applied.
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        *self.term.lock()
    }
}

impl Observer for ControllerObserver {
    fn voters(&self, voters: &[BTreeSet<ReplicaId>]) {
        self.node.set_voters(PartitionId::CONTROLLER, voters);
    }

    fn applied(&self, state: AppliedState) {
        let before = std::mem::replace(&mut *self.term.lock(), state.blank_term);
        self.applied.send_replace(state.last.index.0);
        if let Some(term) = state.blank_term.filter(|_| before != state.blank_term) {
            self.node.began_term(PartitionId::CONTROLLER, term);
        }
        self.changed.notify_one();
    }
}

/// How long a change waits for the controller to have a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff before a change is retried.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How long a change waits for this broker's earlier changes before it is forwarded to the leader.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);
/// How often [`ControllerHandle::wait_served`] polls for partitions that other brokers have started
/// serving.
const SERVED_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a caller waits for a committed change to reach this broker's replicas.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a caller waits for a change to be committed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long this broker may take to catch up with the controller leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a change that is not committed yet checks its leader.
const OVERDUE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The controller has no leader or its leader is unreachable. The caller should retry later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the controller is not available")]
pub struct Unavailable;

/// An error changing cluster metadata.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError<E> {
    /// The caller's `decide` function rejected the change.
    #[error("{0}")]
    Refused(E),
    /// The controller is unavailable. If the change was already proposed, it may or may not have
    /// been applied.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Computes the records of a change, or returns `None` to refuse it.
type Decide<'a> = dyn FnMut(&ClusterMetadata) -> Option<Vec<Record>> + Send + 'a;

/// The outcome of one attempt at a change.
enum ChangeAttempt {
    /// The change was applied or refused.
    Done,
    NoLeader,
    /// The state changed concurrently and now has this version.
    Conflict(RaftIndex),
}

/// The unused part of the most recently reserved block of producer ids.
#[derive(Debug, Default)]
struct ProducerIds {
    next: i64,
    end: i64,
}

/// The interface through which the rest of the broker accesses the controller.
pub struct ControllerHandle {
    /// The inputs of the balancer's latest run on this broker.
    pub balancer_inputs: StateMutex<BalancerInputs>,
    group: Arc<Group>,
    metadata: Arc<SharedMetadata>,
    wake: Arc<ControllerObserver>,
    order: Arc<Mutex<()>>,
    /// Held while this broker computes a change and forwards it to the leader.
    forwarding: Mutex<()>,
    heartbeats: StateMutex<BroadcastPacer>,
    producer_ids: Mutex<ProducerIds>,
    served: Notify,
    /// The metadata version that this broker's replicas reflect.
    reconciled: watch::Sender<Option<RaftIndex>>,
    /// The newest durability version that every broker is known to have applied.
    confirmed_durability: AtomicU64,
    broker: BrokerId,
    fixed: Values,
}

impl ControllerHandle {
    /// Creates a handle for the controller group. `fixed` holds the values from this broker's
    /// config file, keyed by broker config name.
    #[must_use]
    pub fn new(
        group: Group,
        metadata: Arc<SharedMetadata>,
        wake: Arc<ControllerObserver>,
        broker: BrokerId,
        fixed: Values,
    ) -> Self {
        let (order, producer_ids, served) = (Arc::default(), Mutex::default(), Notify::new());
        Self {
            balancer_inputs: StateMutex::default(),
            group: Arc::new(group),
            metadata,
            wake,
            order,
            forwarding: Mutex::default(),
            heartbeats: StateMutex::default(),
            producer_ids,
            served,
            reconciled: watch::Sender::new(None),
            confirmed_durability: AtomicU64::new(0),
            broker,
            fixed,
        }
    }

    /// Returns the controller's Raft group.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// Returns this broker's node.
    pub(super) fn node(&self) -> &Node {
        &self.wake.node
    }

    /// Returns the index of the last entry applied on this broker.
    pub(super) fn applied(&self) -> RaftIndex {
        RaftIndex(*self.wake.applied.borrow())
    }

    /// Returns the controller leader, as far as this broker knows.
    #[must_use]
    pub fn leader(&self) -> Option<BrokerId> {
        let leader = self
            .node()
            .leader(PartitionId::CONTROLLER)
            .map(|(broker, _)| broker);
        leader.filter(|leader| *leader != self.broker || self.leads())
    }

    /// Returns whether this broker is the controller leader.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.node().serving(PartitionId::CONTROLLER).is_some()
    }

    /// Returns the broker-level defaults for configs that a topic does not override.
    #[must_use]
    pub fn broker_values<'a>(&'a self, controller: &'a ClusterMetadata) -> BrokerValues<'a> {
        BrokerValues {
            dynamic: controller.broker_configs(self.broker),
            dynamic_default: controller.default_broker_configs(),
            from_file: &self.fixed,
        }
    }

    /// Resolves a topic's effective config from its overrides and this broker's defaults.
    #[must_use]
    pub fn topic_config(&self, controller: &ClusterMetadata, topic: &Values) -> TopicConfig {
        TopicConfig::resolve(topic, self.broker_values(controller))
    }

    /// Returns the controller's log.
    #[must_use]
    pub fn log(&self) -> &Arc<Log> {
        self.group.log()
    }

    /// Calls `read` with the committed state.
    pub fn read<T>(&self, read: impl FnOnce(&ClusterMetadata) -> T) -> T {
        read(&self.metadata.read())
    }

    /// Looks up a topic's id by name.
    #[must_use]
    pub fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.read(|controller| controller.topic(name).map(|topic| topic.id))
    }

    /// Returns the id of the topic or view with this name.
    #[must_use]
    pub fn readable_id(&self, name: &str) -> Option<TopicId> {
        self.read(|it| Some(it.readable(name)?.id))
    }

    /// Returns the id of the topic that has the records of the topic or view with this name.
    #[must_use]
    pub fn source_id(&self, name: &str) -> Option<TopicId> {
        self.read(|it| Some(it.readable(name)?.source.id))
    }

    /// Returns the source of the view with this id. Any other id is returned as it is.
    #[must_use]
    pub fn source_of(&self, id: TopicId) -> TopicId {
        self.read(|it| it.tenants().views().by_id(id).map_or(id, |it| it.source))
    }

    /// Looks up a topic's name by id.
    #[must_use]
    pub fn topic_name(&self, id: TopicId) -> Option<Text> {
        self.read(|controller| {
            controller
                .topic_by_id(id)
                .map(|topic| topic.name.as_str().into())
        })
    }

    /// Looks up a partition by topic name and partition index.
    #[must_use]
    pub fn partition(&self, topic: &str, index: i32) -> Option<PartitionId> {
        let id = PartitionId {
            topic: self.topic_id(topic)?,
            partition: PartitionIndex(index),
        };
        self.has_partition(id).then_some(id)
    }

    /// Returns whether the partition exists.
    #[must_use]
    pub fn has_partition(&self, id: PartitionId) -> bool {
        self.read(|controller| controller.replicas(id).is_some())
    }

    /// Computes a change from the committed state with `decide`, and commits it. Returns the value
    /// from `decide` once the records are applied on both the leader and this broker. If the state
    /// changes concurrently, `decide` is called again.
    ///
    /// # Errors
    /// Fails if `decide` rejects the change or the controller is unavailable.
    pub async fn change<T: Send, E: Send>(
        &self,
        decide: impl Fn(&ClusterMetadata) -> Result<(Vec<Record>, T), E> + Sync,
    ) -> Result<T, ChangeError<E>> {
        let mut decision = None;
        let mut records = |metadata: &ClusterMetadata| {
            let (records, decided) = match decide(metadata) {
                Ok((records, value)) => (Some(records), Ok(value)),
                Err(refusal) => (None, Err(refusal)),
            };
            decision = Some(decided);
            records
        };
        self.change_records(&mut records).await?;
        (decision.expect("the change was decided")).map_err(ChangeError::Refused)
    }

    /// Repeats a change until it is applied or refused. Boxed and not generic, so that it is
    /// compiled once instead of for each caller.
    fn change_records<'a>(
        &'a self,
        decide: &'a mut Decide<'_>,
    ) -> BoxFuture<'a, Result<(), Unavailable>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.node().timing().extend(LEADER_TIMEOUT);
            let mut conflicts = 0;
            loop {
                let backoff = match self.try_change(decide).await? {
                    ChangeAttempt::Done => return Ok(()),
                    _ if Instant::now() >= deadline => return Err(Unavailable),
                    ChangeAttempt::NoLeader => RETRY_BACKOFF,
                    ChangeAttempt::Conflict(version) => {
                        conflicts += 1;
                        conflict_backoff(conflicts - 1, (self.broker.0, version.0))
                    }
                };
                tokio::time::sleep(backoff).await;
            }
        })
    }

    /// Makes one attempt at a change.
    async fn try_change(&self, decide: &mut Decide<'_>) -> Result<ChangeAttempt, Unavailable> {
        if self.leads() {
            let Some((order, term)) = self.begin().await else {
                return Ok(ChangeAttempt::NoLeader);
            };
            let Some(records) = self.read(decide) else {
                return Ok(ChangeAttempt::Done);
            };
            if records.is_empty() {
                return Ok(if self.leads() {
                    ChangeAttempt::Done
                } else {
                    ChangeAttempt::NoLeader
                });
            }
            return match self
                .commit(order, term, record::encode_entry(&records))
                .await
            {
                ChangeOutcome::Applied(_) => Ok(ChangeAttempt::Done),
                ChangeOutcome::NotLeader => Ok(ChangeAttempt::NoLeader),
                _ => Err(Unavailable),
            };
        }

        let Some(link) = self.leader_link() else {
            return Ok(ChangeAttempt::NoLeader);
        };
        let Ok(Some(newest)) = calls::barrier(&link).await else {
            return Ok(ChangeAttempt::NoLeader);
        };
        if !self.wait_applied(newest).await {
            return Err(Unavailable);
        }

        // This broker's changes would conflict with each other, so they take turns. A change that
        // waits too long goes ahead anyway, because the one before it may have hit a failed leader.
        let _turn = tokio::time::timeout(TURN_TIMEOUT, self.forwarding.lock()).await;
        let (version, decided) = self.read(|controller| (controller.version(), decide(controller)));
        let Some(records) = decided.filter(|it| !it.is_empty()) else {
            return Ok(ChangeAttempt::Done);
        };
        let outcome = tokio::select! {
            biased;
            outcome = calls::change(&link, version, record::encode_entry(&records)) => outcome,
            () = self.await_replacement(link.broker()) => Ok(ChangeOutcome::Unknown),
        };
        match outcome {
            Ok(ChangeOutcome::Applied(index)) if self.wait_applied(index).await => {
                Ok(ChangeAttempt::Done)
            }
            Ok(ChangeOutcome::Conflict(newest)) => Ok(ChangeAttempt::Conflict(newest)),
            Ok(ChangeOutcome::NotLeader) => Ok(ChangeAttempt::NoLeader),
            Ok(ChangeOutcome::Applied(_) | ChangeOutcome::Unknown | ChangeOutcome::Full)
            | Err(_) => Err(Unavailable),
        }
    }

    /// Returns the link to the controller leader, if the leader is another broker.
    pub(super) fn leader_link(&self) -> Option<Arc<Link>> {
        let (leader, _) = self.node().leader(PartitionId::CONTROLLER)?;
        self.node().peers().link(leader)
    }

    /// Commits a change that another broker computed from the state at `version`, if the change
    /// is still valid.
    pub async fn propose(&self, version: RaftIndex, entry: Bytes) -> ChangeOutcome {
        let Ok(records) = record::decode_entry(&entry) else {
            // Never propose an undecodable entry, because no replica could apply it.
            return ChangeOutcome::Unknown;
        };
        let Some((order, term)) = self.begin().await else {
            return ChangeOutcome::NotLeader;
        };
        let (newest, is_valid) =
            self.read(|it| (it.version(), it.is_still_valid(&records, version)));
        if is_valid {
            self.commit(order, term, entry).await
        } else {
            ChangeOutcome::Conflict(newest)
        }
    }

    /// Acquires the lock that serializes changes on the leader, and returns it with the current
    /// term. All earlier changes are applied by then. Returns `None` if this broker is not the
    /// leader or the earlier changes take too long.
    async fn begin(&self) -> Option<(OwnedMutexGuard<()>, Term)> {
        let order = tokio::time::timeout(LEADER_TIMEOUT, Arc::clone(&self.order).lock_owned())
            .await
            .ok()?;
        // Require the term's first entry to be applied, so that the state includes everything
        // committed in earlier terms. If this broker is deposed later, its proposal in this term
        // cannot commit.
        let term = self
            .group
            .term()
            .filter(|term| self.wake.term() == Some(*term))?;
        self.leads().then_some((order, term))
    }

    /// Sends a Raft heartbeat to all brokers. In a large cluster, the heartbeat may be delayed so
    /// that it serves several callers.
    pub async fn heartbeat_soon(&self) {
        let (brokers, now) = (self.read(ClusterMetadata::broker_count), Instant::now());
        let Some(at) = self.heartbeats.lock().schedule(brokers, now) else {
            return;
        };
        if at > now {
            tokio::time::sleep_until(at).await;
        }
        self.group.heartbeat().await;
    }

    /// Sends a Raft heartbeat to all brokers, unless the cluster is large and one was sent recently.
    pub async fn heartbeat_if_due(&self) {
        let brokers = self.read(ClusterMetadata::broker_count);
        let is_due = self.heartbeats.lock().try_now(brokers, Instant::now());
        if is_due {
            self.group.heartbeat().await;
        }
    }

    /// Returns the applied index if this broker is the controller leader. The index covers all
    /// acknowledged changes.
    #[must_use]
    pub fn barrier(&self) -> Option<RaftIndex> {
        // Read the index before checking the lease, so that the check proves the lease was valid at
        // the time of the read.
        let applied = self.applied();
        self.leads().then_some(applied)
    }

    /// Waits for this broker to apply the controller log up to `index`. Returns `false` on timeout.
    pub async fn wait_applied(&self, index: RaftIndex) -> bool {
        let mut applied = self.wake.applied.subscribe();
        let wait = applied.wait_for(|applied| *applied >= index.0);
        matches!(
            tokio::time::timeout(CATCH_UP_TIMEOUT, wait).await,
            Ok(Ok(_))
        )
    }

    /// Waits for this broker to apply all committed metadata changes. Returns whether it caught up.
    pub async fn catch_up(&self) -> bool {
        if self.leads() {
            return true;
        }
        let Some(link) = self.leader_link() else {
            return false;
        };
        match calls::barrier(&link).await {
            Ok(Some(newest)) => self.wait_applied(newest).await,
            Ok(None) | Err(_) => false,
        }
    }

    /// Waits until every reachable broker has applied the controller log as far as this broker has.
    /// See [`Self::wait_in_effect`].
    ///
    /// # Errors
    /// Returns the id of a reachable broker that did not catch up in time.
    pub async fn await_everywhere(&self) -> Result<(), BrokerId> {
        self.await_peers(self.applied()).await.map(drop)
    }

    /// Waits until the replicas of every reachable broker have applied all changes of durability.
    ///
    /// # Errors
    /// Returns the id of a reachable broker that did not apply them in time.
    pub async fn confirm_durability(&self) -> Result<(), BrokerId> {
        let version = self.read(ClusterMetadata::durability_version);
        let remote = self.await_peers(version);
        let (local, remote) = tokio::join!(biased; self.confirm_reconciled(version), remote);
        let is_everywhere = local.then_some(()).ok_or(self.broker).and(remote)?;
        if is_everywhere {
            self.confirmed_durability
                .fetch_max(version.0, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns whether every broker is known to have applied all changes of durability.
    #[must_use]
    pub fn is_durability_confirmed(&self) -> bool {
        self.read(ClusterMetadata::durability_version).0
            <= self.confirmed_durability.load(Ordering::Relaxed)
    }

    /// Returns `false` if an unreachable broker was skipped.
    async fn await_peers(&self, index: RaftIndex) -> Result<bool, BrokerId> {
        let (node, deadline) = (self.node(), Instant::now() + COMMIT_TIMEOUT);
        let waits = node
            .peers()
            .addresses()
            .into_iter()
            .map(|(broker, _)| async move {
                while let Some(link) = node
                    .peers()
                    .link(broker)
                    .filter(|_| !node.is_silent_for(broker, SUSPECT_AFTER))
                {
                    match calls::await_applied(&link, index).await {
                        Ok(true) => return Ok(true),
                        _ if Instant::now() >= deadline => return Err(broker),
                        _ => tokio::time::sleep(RETRY_BACKOFF).await,
                    }
                }
                Ok(false)
            });
        let results = futures::future::join_all(waits).await;
        results.into_iter().try_fold(true, |all, it| Ok(it? && all))
    }

    /// Like [`Self::catch_up`], but retries for as long as a change would, in case a controller
    /// election is in progress.
    pub async fn catch_up_soon(&self) -> bool {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            if self.catch_up().await {
                return true;
            }
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Proposes a change and waits for the outcome. The proposal runs in a separate task, so that
    /// it blocks the next change even if the caller is canceled.
    async fn commit(&self, order: OwnedMutexGuard<()>, term: Term, entry: Bytes) -> ChangeOutcome {
        let group = Arc::clone(&self.group);
        let observer = Arc::clone(&self.wake);
        let commit = tokio::spawn(async move {
            let outcome = commit(&group, term, entry).await;
            if let ChangeOutcome::Applied(index) = &outcome {
                let applied = *observer.applied.borrow();
                assert!(
                    applied >= index.0,
                    "publish-before-reply: change {index} is past {applied}"
                );
            }
            drop(order);
            outcome
        });
        // A leader that is partitioned from its followers does not learn the outcome until it
        // reconnects, so use a timeout.
        tokio::select! {
            biased;
            outcome = commit => outcome.unwrap_or(ChangeOutcome::Unknown),
            _ = tokio::time::timeout(COMMIT_TIMEOUT, self.await_replacement(self.broker)) => ChangeOutcome::Unknown,
        }
    }

    /// Waits until `leader` is degraded and has been replaced, so that it may never respond.
    async fn await_replacement(&self, leader: BrokerId) {
        let node = self.node();
        loop {
            tokio::time::sleep(OVERDUE_POLL_INTERVAL).await;
            node.request_probe(leader);
            let is_degraded = node.is_impaired(leader) || node.health(leader).is_degraded();
            if is_degraded && self.leader() != Some(leader) {
                return;
            }
        }
    }

    /// Allocates a producer id that has never been used.
    ///
    /// # Errors
    /// Fails if a new block of ids cannot be reserved.
    pub async fn producer_id(&self) -> Result<ProducerId, Unavailable> {
        let mut ids = self.producer_ids.lock().await;
        // An earlier block may overlap the ids in restored or mirrored records.
        let first = self.read(|it| {
            it.storage()
                .first_producer_id()
                .max(it.links().first_producer_id())
        });
        if ids.next == ids.end || ids.next < first.0 {
            let reserve = |controller: &ClusterMetadata| {
                controller
                    .decide_producer_ids()
                    .map(|(record, block)| (vec![record], block))
            };
            let block = self.change(reserve).await.map_err(|error| {
                tracing::warn!(%error, "failed to reserve a block of producer ids");
                Unavailable
            })?;
            *ids = ProducerIds {
                next: block.start,
                end: block.end,
            };
        }

        let id = ProducerId(ids.next);
        ids.next += 1;
        Ok(id)
    }

    /// Returns a receiver that is updated whenever the controller applies entries.
    #[must_use]
    pub fn decided(&self) -> watch::Receiver<u64> {
        self.wake.applied.subscribe()
    }

    /// Waits until the controller has applied new entries since the last call.
    pub async fn changed(&self) {
        self.wake.changed.notified().await;
    }

    /// Schedules a partition to be reconciled with the controller state, as if its metadata had
    /// changed.
    pub fn request_reconcile(&self, id: PartitionId) {
        self.wake.again.lock().insert(id);
        self.wake.changed.notify_one();
    }

    /// Returns and clears the partitions passed to [`Self::request_reconcile`] since the last call.
    #[must_use]
    pub fn take_reconcile_requests(&self) -> BTreeSet<PartitionId> {
        std::mem::take(&mut *self.wake.again.lock())
    }

    /// Records that this broker's replicas reflect the metadata at `version`.
    pub fn set_reconciled(&self, version: RaftIndex) {
        self.reconciled.send_replace(Some(version));
    }

    /// Waits until this broker's replicas reflect the metadata at `version`. The wait is bounded,
    /// because the broker may be busy opening other partitions.
    pub async fn wait_reconciled(&self, version: RaftIndex) {
        drop(tokio::time::timeout(RECONCILE_TIMEOUT, self.confirm_reconciled(version)).await);
    }

    /// Like [`Self::wait_reconciled`], but waits longer, and returns `false` on timeout. A broker
    /// that has not begun to open its replicas has nothing to wait for.
    pub async fn confirm_reconciled(&self, version: RaftIndex) -> bool {
        let mut reconciled = self.reconciled.subscribe();
        let wait = reconciled.wait_for(|it| it.is_none_or(|it| it >= version));
        tokio::time::timeout(COMMIT_TIMEOUT, wait).await.is_ok()
    }

    /// Like [`Self::wait_applied`], but also waits until this broker's replicas have applied all
    /// changes of durability.
    pub async fn wait_in_effect(&self, index: RaftIndex) -> bool {
        self.wait_applied(index).await
            && self
                .confirm_reconciled(self.read(ClusterMetadata::durability_version))
                .await
    }

    /// Wakes the callers of [`Self::wait_served`], because the set of partitions that this broker
    /// serves may have changed.
    pub fn served(&self) {
        self.served.notify_waiters();
    }

    /// Waits up to `timeout` for `is_served` to return `true`. Returns `false` on timeout.
    pub async fn wait_served(&self, timeout: Duration, is_served: impl Fn() -> bool) -> bool {
        let wait = async {
            loop {
                let served = self.served.notified();
                if is_served() {
                    return;
                }
                // Also poll, because leadership on other brokers is learned from heartbeats, which
                // do not trigger a notification.
                drop(tokio::time::timeout(SERVED_POLL_INTERVAL, served).await);
            }
        };
        tokio::time::timeout(timeout, wait).await.is_ok()
    }

    /// Returns the watermarks of the controller log, for the admin port.
    #[must_use]
    pub fn watermarks(&self) -> Watermarks {
        let state = self.group.log().state();
        Watermarks {
            applied: state.last,
            term: self.group.term(),
            high_watermark: state.log_end_offset,
            ..Watermarks::default()
        }
    }

    /// Captures a checkpoint and purges the log up to it.
    pub async fn checkpoint(&self) {
        self.group.checkpoint().await;
        self.group.purge().await;
    }

    /// Returns whether the Raft core of this broker's controller replica is still running.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.group.is_alive()
    }

    /// Captures a final checkpoint and stops the controller group.
    pub async fn stop(&self) {
        self.group.checkpoint().await;
        self.group.stop().await;
    }
}

async fn commit(group: &Group, term: Term, entry: Bytes) -> ChangeOutcome {
    // Reserve disk space before Raft sees the entry, because a failed append would stop the group.
    // Metadata changes may use the reserve on a full disk, since deleting a topic or shortening its
    // retention is how space gets freed.
    let room = u64::try_from(entry.len() + HEADER_BYTES).expect("a length fits");
    if reserve(group.log(), room, Purpose::Commands).await.is_err() {
        return ChangeOutcome::Full;
    }

    let (tell, outcome) = tokio::sync::oneshot::channel();
    let done = move |result: Result<Proposed, ProposeError>| {
        // The receiver is gone if the broker is stopping.
        let _ = tell.send(result);
    };
    group.propose(term, Command::Machine(entry), done).await;
    match outcome.await {
        Ok(Ok(proposed)) => ChangeOutcome::Applied(proposed.id.index),
        Ok(Err(ProposeError::NotLeader)) => ChangeOutcome::NotLeader,
        Ok(Err(ProposeError::Unknown | ProposeError::Stopped)) | Err(_) => ChangeOutcome::Unknown,
    }
}

impl Topics for ControllerHandle {
    fn version(&self) -> u64 {
        // Use the applied index as the version, because any controller entry may change topics.
        *self.wake.applied.borrow()
    }

    fn find(&self, name: &str) -> Option<TopicInfo> {
        self.read(|controller| {
            let topic = controller.readable(name)?;
            let partitions = i32::try_from(topic.source.partitions.len())
                .expect("partitions are numbered in 32 bits");
            Some(TopicInfo {
                id: topic.id,
                partitions,
            })
        })
    }

    fn name(&self, id: TopicId) -> Option<Text> {
        self.read(|controller| Some(controller.readable_by_id(id)?.name.into()))
    }

    fn names_in(&self, namespace: &str) -> Vec<Text> {
        self.read(|it| {
            it.readables_in(namespace, "")
                .map(|it| it.name.into())
                .collect()
        })
    }

    fn names(&self) -> Vec<Text> {
        self.read(|controller| {
            controller
                .topics()
                .map(|topic| Text::from(&*topic.name))
                .collect()
        })
    }

    fn is_hidden(&self, name: &str, from: &AclIdentity) -> bool {
        let client = Client {
            principal: &from.principal,
            address: from.address,
        };
        self.read(|controller| !controller.allows_on_topic(client, Operation::Describe, name))
    }

    fn group_config(&self, group: &Text) -> Arc<GroupConfig> {
        self.read(|controller| controller.queues().config(group))
    }

    fn names_since(&self, version: u64) -> Option<Vec<Text>> {
        self.names_since_for(Some(""), version)
    }

    fn names_since_for(&self, namespace: Option<&str>, version: u64) -> Option<Vec<Text>> {
        self.read(|controller| {
            Some(
                controller
                    .topics_changed_for(namespace, RaftIndex(version))?
                    .into_iter()
                    .map(Text::from)
                    .collect(),
            )
        })
    }
}

//! The cluster's controller, as this broker sees it: reads of committed state, and changes.
//!
//! Every broker has the controller's state and decides by itself. The controller's leader proposes the decision if the
//! state has not changed since (`decided-on-newest`); else the broker decides again. The leader makes one change at a
//! time and answers when it is applied, so no decision rests on anything uncommitted. The broker that decided applies
//! it, too, before it answers. Before each decision it catches up with the leader, so that a refusal does not rest on
//! old state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard, watch};
use tokio::time::Instant;

use crate::cluster::{Changed, calls};
use crate::ids::{BrokerId, PartitionId, PartitionIndex, ProducerId, RaftIndex, ReplicaId, Term, TopicId};
use crate::log::Log;
use crate::machine::access::{Client, Operation, ResourceType};
use crate::machine::controller::{Controller, Record, record};
use crate::machine::groups::{KnownTopic, Topics, Viewer};
use crate::machine::topic_config::{BrokerValues, TopicConfig, Values};
use crate::protocol::batch::HEADER_BYTES;
use crate::protocol::value::Text;
use crate::raft::group::Proposed;
use crate::raft::liveness::SUSPECT_AFTER;
use crate::raft::reserve::{Purpose, reserve};
use crate::raft::transport::link::Link;
use crate::raft::{AppliedState, Command, Group, Node, Observer, ProposeError};
use crate::replica::watermarks::Watermarks;
use crate::sync::{Mutex as StateMutex, order};

/// Tells this broker's tasks when the controller has applied something.
#[derive(Debug)]
pub struct Wake {
    changed: Notify,
    applied: watch::Sender<u64>,
    /// Partitions that have to be compared with the controller's state although nothing was decided about them.
    again: StateMutex<BTreeSet<PartitionId>>,
    term: StateMutex<Option<Term>>,
    node: Arc<Node>,
}

impl Wake {
    /// Creates an observer that tells `node` of the group's voters and terms.
    #[must_use]
    pub fn new(node: Arc<Node>) -> Arc<Self> {
        let (again, term) = (StateMutex::default(), StateMutex::default());
        Arc::new(Self { changed: Notify::new(), applied: watch::Sender::new(0), again, term, node })
    }

    /// Notes that the machine was restored from a checkpoint of everything up to `index`.
    pub fn restored(&self, index: RaftIndex) {
        self.applied.send_if_modified(|applied| {
            let is_later = *applied < index.0;
            *applied = (*applied).max(index.0);
            is_later
        });
    }

    /// Returns the term whose first entry was applied last.
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        *self.term.lock()
    }
}

impl Observer for Wake {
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
const LEADER_PATIENCE: Duration = Duration::from_secs(5);
/// The pause before a change is tried again.
const AGAIN_AFTER: Duration = Duration::from_millis(50);
/// How often to check whether other brokers serve what a client waits for.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(20);
/// How long a caller waits for a change to be committed.
const COMMIT_PATIENCE: Duration = Duration::from_secs(10);
/// How long this broker may take to apply what the leader has.
const CATCH_UP_PATIENCE: Duration = Duration::from_secs(5);

/// The controller has no leader, or it cannot be reached: try again later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the controller is not available")]
pub struct Unavailable;

/// Why a change was not made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError<E> {
    /// The decision refused it.
    #[error("{0}")]
    Refused(E),
    /// The controller cannot decide now; whether a proposed change was made is unknown.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// What is left of the block of producer ids that was reserved last.
#[derive(Debug, Default)]
struct ProducerIds {
    next: i64,
    end: i64,
}

/// The controller, as the rest of the broker sees it.
pub struct ControllerHandle {
    group: Arc<Group>,
    machine: Arc<StateMutex<Controller, order::Controller>>,
    wake: Arc<Wake>,
    order: Arc<Mutex<()>>,
    producer_ids: Mutex<ProducerIds>,
    served: Notify,
    broker: BrokerId,
    fixed: Values,
}

impl ControllerHandle {
    /// Creates a handle on the controller's group. `fixed` is what this broker's file sets, by the broker's names of
    /// the configs.
    #[must_use]
    pub fn new(
        group: Group,
        machine: Arc<StateMutex<Controller, order::Controller>>,
        wake: Arc<Wake>,

        broker: BrokerId,
        fixed: Values,
    ) -> Self {
        let (order, producer_ids, served) = (Arc::default(), Mutex::default(), Notify::new());
        Self { group: Arc::new(group), machine, wake, order, producer_ids, served, broker, fixed }
    }

    /// The controller's group.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// This broker's node in the cluster.
    pub(super) fn node(&self) -> &Node {
        &self.wake.node
    }

    /// The last entry that is applied here.
    pub(super) fn applied(&self) -> RaftIndex {
        RaftIndex(*self.wake.applied.borrow())
    }

    /// The broker that leads the controller's group, as far as this one knows.
    #[must_use]
    pub fn leader(&self) -> Option<BrokerId> {
        let leader = self.node().leader(PartitionId::CONTROLLER).map(|(broker, _)| broker);
        leader.filter(|leader| *leader != self.broker || self.leads())
    }

    /// Returns whether this broker leads the controller's group.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.node().serving(PartitionId::CONTROLLER).is_some()
    }

    /// Returns this broker's values for what a topic does not set.
    #[must_use]
    pub fn broker_values<'a>(&'a self, controller: &'a Controller) -> BrokerValues<'a> {
        BrokerValues {
            dynamic: controller.broker_configs(self.broker),
            dynamic_default: controller.default_broker_configs(),
            from_file: &self.fixed,
        }
    }

    /// A topic's configs as values, from what is set on it and on this broker.
    #[must_use]
    pub fn topic_config(&self, controller: &Controller, topic: &Values) -> TopicConfig {
        TopicConfig::resolve(topic, self.broker_values(controller))
    }

    /// The controller's log.
    #[must_use]
    pub fn log(&self) -> &Arc<Log> {
        self.group.log()
    }

    /// Reads committed state, under a short lock.
    pub fn read<T>(&self, read: impl FnOnce(&Controller) -> T) -> T {
        read(&self.machine.lock())
    }

    /// A topic's id by its name.
    #[must_use]
    pub fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.read(|controller| controller.topic(name).map(|topic| topic.id))
    }

    /// The name of the topic that has the id.
    #[must_use]
    pub fn topic_name(&self, id: TopicId) -> Option<Text> {
        self.read(|controller| controller.topic_by_id(id).map(|topic| topic.name.as_str().into()))
    }

    /// A partition by its topic's name and its number, if the cluster has it.
    #[must_use]
    pub fn partition(&self, topic: &str, index: i32) -> Option<PartitionId> {
        let id = PartitionId { topic: self.topic_id(topic)?, partition: PartitionIndex(index) };
        self.has_partition(id).then_some(id)
    }

    /// Whether the cluster has such a partition.
    #[must_use]
    pub fn has_partition(&self, id: PartitionId) -> bool {
        self.read(|controller| controller.replicas(id).is_some())
    }

    /// Decides on committed state and commits the decision. Returns the decision's value once its records are applied,
    /// here too. If the state changes meanwhile, `decide` is called again.
    ///
    /// # Errors
    /// The decision's own refusal, or that the controller is not available.
    pub async fn change<T, E>(
        &self,
        decide: impl Fn(&Controller) -> Result<(Vec<Record>, T), E>,
    ) -> Result<T, ChangeError<E>> {
        let deadline = Instant::now() + LEADER_PATIENCE;
        loop {
            match self.try_change(&decide).await? {
                Some(value) => return Ok(value),
                None if Instant::now() < deadline => tokio::time::sleep(AGAIN_AFTER).await,
                None => return Err(Unavailable.into()),
            }
        }
    }

    /// Tries once. Returns `None` if there is no leader now, or if the state has changed.
    async fn try_change<T, E>(
        &self,
        decide: &impl Fn(&Controller) -> Result<(Vec<Record>, T), E>,
    ) -> Result<Option<T>, ChangeError<E>> {
        if self.leads() {
            let Some((order, term)) = self.begin().await else { return Ok(None) };
            let (records, value) = self.read(decide).map_err(ChangeError::Refused)?;
            if records.is_empty() {
                return Ok(self.leads().then_some(value));
            }
            return match self.commit(order, term, record::encode_entry(&records)).await {
                Changed::Applied(_) => Ok(Some(value)),
                Changed::NotLeader => Ok(None),
                _ => Err(Unavailable.into()),
            };
        }
        let Some(link) = self.leader_link() else { return Ok(None) };
        let Ok(Some(newest)) = calls::barrier(&link).await else { return Ok(None) };
        if !self.wait_applied(newest).await {
            return Err(Unavailable.into());
        }
        let (version, decided) = self.read(|controller| (controller.version(), decide(controller)));
        let (records, value) = decided.map_err(ChangeError::Refused)?;
        if records.is_empty() {
            return Ok(Some(value));
        }
        match calls::change(&link, version, record::encode_entry(&records)).await {
            Ok(Changed::Applied(index)) if self.wait_applied(index).await => Ok(Some(value)),
            Ok(Changed::Conflict(_) | Changed::NotLeader) => Ok(None),
            Ok(Changed::Applied(_) | Changed::Unknown | Changed::Full) | Err(_) => Err(Unavailable.into()),
        }
    }

    /// The link to the controller's leader, if that is another broker.
    pub(super) fn leader_link(&self) -> Option<Arc<Link>> {
        let (leader, _) = self.node().leader(PartitionId::CONTROLLER)?;
        self.node().peers().link(leader)
    }

    /// Commits a change that another broker has decided on the state of `version`, if that is still the newest.
    pub async fn propose(&self, version: RaftIndex, entry: Bytes) -> Changed {
        if record::decode_entry(&entry).is_err() {
            // No replica could apply it.
            return Changed::Unknown;
        }
        let Some((order, term)) = self.begin().await else { return Changed::NotLeader };
        let newest = self.read(Controller::version);
        if newest == version { self.commit(order, term, entry).await } else { Changed::Conflict(newest) }
    }

    /// Waits for the turn to decide as the leader, and returns the term. All earlier decisions are applied then.
    /// Returns `None` if this broker does not lead, or if they take too long.
    async fn begin(&self) -> Option<(OwnedMutexGuard<()>, Term)> {
        let order = tokio::time::timeout(LEADER_PATIENCE, Arc::clone(&self.order).lock_owned()).await.ok()?;
        // The state that is read next has all that earlier terms committed. If this term ends, nothing more is
        // committed in it.
        let term = self.group.term().filter(|term| self.wake.term() == Some(*term))?;
        self.leads().then_some((order, term))
    }

    /// Returns the last entry applied here, if this broker leads the controller's group. All acknowledged ones are.
    #[must_use]
    pub fn barrier(&self) -> Option<RaftIndex> {
        // Read before the lease is checked: the lease held then, too.
        let applied = self.applied();
        self.leads().then_some(applied)
    }

    /// Waits until this broker has applied the controller's log up to `index`. Returns whether it has.
    pub async fn wait_applied(&self, index: RaftIndex) -> bool {
        let mut applied = self.wake.applied.subscribe();
        let wait = applied.wait_for(|applied| *applied >= index.0);
        matches!(tokio::time::timeout(CATCH_UP_PATIENCE, wait).await, Ok(Ok(_)))
    }

    /// Waits until this broker has applied all that the controller has decided. Returns whether it has.
    pub async fn catch_up(&self) -> bool {
        if self.leads() {
            return true;
        }
        let Some(link) = self.leader_link() else { return false };
        match calls::barrier(&link).await {
            Ok(Some(newest)) => self.wait_applied(newest).await,
            Ok(None) | Err(_) => false,
        }
    }

    /// Waits until each broker that this one hears has applied all that this one has.
    ///
    /// # Errors
    /// A broker that is heard, and has not come so far in time.
    pub async fn await_everywhere(&self) -> Result<(), BrokerId> {
        let (node, index, deadline) = (self.node(), self.applied(), Instant::now() + COMMIT_PATIENCE);
        let waits = node.peers().addresses().into_iter().map(|(broker, _)| async move {
            while let Some(link) = node.peers().link(broker).filter(|_| !node.is_silent_for(broker, SUSPECT_AFTER)) {
                match calls::await_applied(&link, index).await {
                    Ok(true) => break,
                    _ if Instant::now() >= deadline => return Err(broker),
                    _ => tokio::time::sleep(AGAIN_AFTER).await,
                }
            }
            Ok(())
        });
        futures::future::join_all(waits).await.into_iter().collect()
    }

    /// Like [`Self::catch_up`], but keeps trying as long as a change would: the controller may be between two leaders.
    pub async fn catch_up_soon(&self) -> bool {
        let deadline = Instant::now() + LEADER_PATIENCE;
        loop {
            if self.catch_up().await {
                return true;
            }
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(AGAIN_AFTER).await;
        }
    }

    /// Proposes a change and waits, in a task of its own: the next decision waits for it even if the caller goes away.
    async fn commit(&self, order: OwnedMutexGuard<()>, term: Term, entry: Bytes) -> Changed {
        let group = Arc::clone(&self.group);
        let commit = tokio::spawn(async move {
            let outcome = commit(&group, term, entry).await;
            drop(order);
            outcome
        });
        // A leader that is cut off does not learn the outcome before it is connected again.
        match tokio::time::timeout(COMMIT_PATIENCE, commit).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) | Err(_) => Changed::Unknown,
        }
    }

    /// Returns a producer id that was never given out.
    ///
    /// # Errors
    /// If a new block cannot be reserved.
    pub async fn producer_id(&self) -> Result<ProducerId, Unavailable> {
        let mut ids = self.producer_ids.lock().await;
        if ids.next == ids.end {
            let reserve =
                |controller: &Controller| controller.decide_producer_ids().map(|(record, block)| (vec![record], block));
            let block = self.change(reserve).await.map_err(|error| {
                tracing::warn!(%error, "no producer ids could be reserved");
                Unavailable
            })?;
            *ids = ProducerIds { next: block.start, end: block.end };
        }
        let id = ProducerId(ids.next);
        ids.next += 1;
        Ok(id)
    }

    /// Returns a receiver that changes whenever something was applied.
    #[must_use]
    pub fn decided(&self) -> watch::Receiver<u64> {
        self.wake.applied.subscribe()
    }

    /// Waits until something was applied since the last call.
    pub async fn changed(&self) {
        self.wake.changed.notified().await;
    }

    /// Has a partition compared with the controller's state again, as if something had been decided about it.
    pub fn look_again(&self, id: PartitionId) {
        self.wake.again.lock().insert(id);
        self.wake.changed.notify_one();
    }

    /// The partitions that [`Self::look_again`] has named since the last call.
    #[must_use]
    pub fn take_again(&self) -> BTreeSet<PartitionId> {
        std::mem::take(&mut *self.wake.again.lock())
    }

    /// Wakes [`Self::wait_served`]: this broker may serve other partitions now.
    pub fn served(&self) {
        self.served.notify_waiters();
    }

    /// Waits until `is_served` holds, for `timeout` at most. Returns whether it does.
    pub async fn wait_served(&self, timeout: Duration, is_served: impl Fn() -> bool) -> bool {
        let wait = async {
            loop {
                let served = self.served.notified();
                if is_served() {
                    return;
                }
                // Heartbeats tell what other brokers serve, and wake nothing here.
                drop(tokio::time::timeout(LOOK_AGAIN_AFTER, served).await);
            }
        };
        tokio::time::timeout(timeout, wait).await.is_ok()
    }

    /// The controller's own watermarks, for the admin port.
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

    /// Captures a checkpoint, and lets the log before it be purged.
    pub async fn checkpoint(&self) {
        self.group.checkpoint().await;
        self.group.purge().await;
    }

    /// Returns whether the Raft core of this broker's replica still runs.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.group.is_alive()
    }

    /// Stops the group after a last checkpoint.
    pub async fn stop(&self) {
        self.group.checkpoint().await;
        self.group.stop().await;
    }
}

async fn commit(group: &Group, term: Term, entry: Bytes) -> Changed {
    // An append that finds no room would end the group, so room is reserved before Raft sees the entry. A full disk
    // keeps some for these changes: one that deletes a topic or shortens its retention is what frees space.
    let room = u64::try_from(entry.len() + HEADER_BYTES).expect("a length fits");
    if reserve(group.log(), room, Purpose::Commands).await.is_err() {
        return Changed::Full;
    }
    let (tell, outcome) = tokio::sync::oneshot::channel();
    let done = move |result: Result<Proposed, ProposeError>| {
        // The receiver is gone if the broker stops.
        let _ = tell.send(result);
    };
    group.propose(term, Command::Machine(entry), done).await;
    match outcome.await {
        Ok(Ok(proposed)) => Changed::Applied(proposed.id.index),
        Ok(Err(ProposeError::NotLeader)) => Changed::NotLeader,
        Ok(Err(ProposeError::Unknown | ProposeError::Stopped)) | Err(_) => Changed::Unknown,
    }
}

impl Topics for ControllerHandle {
    fn version(&self) -> u64 {
        // Any entry that the controller applies may be about topics.
        *self.wake.applied.borrow()
    }

    fn find(&self, name: &str) -> Option<KnownTopic> {
        self.read(|controller| {
            let topic = controller.topic(name)?;
            let partitions = i32::try_from(topic.partitions.len()).expect("partitions are numbered in 32 bits");
            Some(KnownTopic { id: topic.id, partitions })
        })
    }

    fn name(&self, id: TopicId) -> Option<Text> {
        self.read(|controller| controller.topic_by_id(id).map(|topic| topic.name.as_str().into()))
    }

    fn names(&self) -> Vec<Text> {
        self.read(|controller| controller.topics().map(|topic| Text::from(&*topic.name)).collect())
    }

    fn is_hidden(&self, name: &str, from: &Viewer) -> bool {
        let client = Client { principal: &from.principal, address: from.address };
        self.read(|controller| {
            let access = controller.access();
            access.is_enforced && !access.acls.allows(client, Operation::Describe, ResourceType::Topic, name)
        })
    }

    fn names_since(&self, version: u64) -> Option<Vec<Text>> {
        self.read(|controller| {
            Some(controller.topics_changed_since(RaftIndex(version))?.into_iter().map(Text::from).collect())
        })
    }
}

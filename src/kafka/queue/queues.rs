//! The entry point for share group requests on this broker.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_base::clock::Clock;
use ottla_base::ids::{PartitionId, Timestamp};
use ottla_base::sync::{Mutex, RwLock, end_broker_on_panic};
use ottla_controller::handle::ControllerHandle;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::share_fetch::AcknowledgementBatch;
use ottla_protocol::value::Text;
use ottla_raft::Node;
use ottla_replica::ReplicaSet;
use ottla_state::group_config::OffsetReset;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::acknowledgement;
use crate::environment::{Environment, GroupView, QueueSettings};
use crate::error::QueueError;
use crate::oldest_records::OldestRecords;
use crate::partition::{GroupAccess, PartitionQueues, PendingCommit};
use crate::reservations::Reservations;
use crate::sessions::{SessionRequest, Sessions, ShareSession};
use crate::span::MemberId;

/// The share groups of the partitions that this broker leads, and their members' sessions.
pub struct Queues {
    pub(crate) environment: Arc<Environment>,
    partitions: RwLock<BTreeMap<PartitionId, Arc<PartitionQueues>>>,
    /// The partitions whose tasks [`Queues::run`] has not started yet.
    starting: Mutex<Vec<Arc<PartitionQueues>>>,
    started: Notify,
    sessions: Mutex<Sessions>,
    pub(crate) reservations: Reservations,
    pub(crate) oldest_records: OldestRecords,
}

impl Queues {
    /// Creates the broker's share group state. [`Queues::run`] must be spawned.
    #[must_use]
    pub fn new(
        controller: &Arc<ControllerHandle>,
        node: &Arc<Node>,
        replicas: &Arc<ReplicaSet>,
        clock: &Arc<dyn Clock>,
        settings: QueueSettings,
    ) -> Arc<Self> {
        let environment = Environment {
            controller: Arc::clone(controller),
            node: Arc::clone(node),
            replicas: Arc::clone(replicas),
            clock: Arc::clone(clock),
            began: Instant::now(),
            spans: 0.into(),
            settings,
            is_stopping: false.into(),
            suspects: Mutex::default(),
        };
        Arc::new(Self {
            environment: Arc::new(environment),
            partitions: RwLock::default(),
            starting: Mutex::default(),
            started: Notify::new(),
            sessions: Mutex::default(),
            reservations: Reservations::default(),
            oldest_records: OldestRecords::default(),
        })
    }

    /// Runs the partitions' tasks until it is canceled.
    pub async fn run(self: Arc<Self>) {
        let mut tasks = JoinSet::new();
        loop {
            let starting = std::mem::take(&mut *self.starting.lock());
            for partition in starting {
                let this = Arc::clone(&self);
                tasks.spawn(end_broker_on_panic(
                    "the share groups of a partition",
                    async move {
                        Arc::clone(&partition).run().await;
                        let mut partitions = this.partitions.write();
                        if partitions
                            .get(&partition.id())
                            .is_some_and(|it| Arc::ptr_eq(it, &partition))
                        {
                            partitions.remove(&partition.id());
                        }
                    },
                ));
            }
            tokio::select! {
                biased;
                () = self.started.notified() => {}
                Some(_) = tasks.join_next() => {}
            }
        }
    }

    /// Returns a partition's groups, if any are in memory.
    pub(crate) fn loaded(&self, id: PartitionId) -> Option<Arc<PartitionQueues>> {
        self.partitions.read().get(&id).cloned()
    }

    pub(crate) fn all_loaded(&self) -> Vec<Arc<PartitionQueues>> {
        self.partitions.read().values().cloned().collect()
    }

    /// Returns the groups of a partition that this broker leads, and starts its task if necessary.
    pub(crate) fn led(&self, id: PartitionId) -> Result<Arc<PartitionQueues>, QueueError> {
        let replica = self
            .environment
            .replicas
            .get(id)
            .ok_or_else(QueueError::not_leader)?;
        replica.mark_in_use(Instant::now());
        let marks = replica.watermarks();
        // A stopped Raft core keeps its lease for a moment, but no task would keep its locks.
        let term = marks
            .term
            .filter(|it| replica.term_to_propose() == Some(*it));
        let term = term.ok_or_else(QueueError::not_leader)?;
        if replica.coordinates() {
            let why = "Share groups cannot read internal topics.";
            return Err(QueueError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, why));
        }

        loop {
            let known = self.loaded(id);
            if let Some(known) = known
                .as_ref()
                .filter(|it| Arc::ptr_eq(&it.replica, &replica))
            {
                if known.term > term {
                    return Err(QueueError::not_leader());
                }
                if known.term == term && !known.state.lock().is_closed {
                    known.observe(marks);
                    return Ok(Arc::clone(known));
                }
            }

            let partition = Arc::new(PartitionQueues {
                environment: Arc::clone(&self.environment),
                replica: Arc::clone(&replica),
                term,
                state: Mutex::default(),
                changed: Notify::new(),
                cache: Default::default(),
            });
            let mut partitions = self.partitions.write();
            if partitions.get(&id).map(Arc::as_ptr) == known.as_ref().map(Arc::as_ptr) {
                partitions.insert(id, Arc::clone(&partition));
                drop(partitions);
                partition.observe(marks);
                self.starting.lock().push(Arc::clone(&partition));
                self.started.notify_one();
                return Ok(partition);
            }
        }
    }

    /// Opens a group on a partition at its `share.auto.offset.reset`, unless it is already open.
    pub(crate) async fn open(
        &self,
        partition: &PartitionQueues,
        view: &GroupView,
    ) -> Result<(), QueueError> {
        let marks = partition.check_lease()?;
        let end = match view.config.rules.is_read_committed {
            true => marks.last_stable(),
            false => marks.high_watermark,
        };
        let start = match view.config.offset_reset {
            _ if view.is_new_partition => marks.log_start,
            OffsetReset::Earliest => marks.log_start,
            OffsetReset::Latest => end,
            OffsetReset::ByDuration(ms) => {
                let since = Timestamp(self.environment.clock.now().0.saturating_sub(ms).max(0));
                let (start, replica) = (marks.log_start, &partition.replica);
                let find = replica.offset_for_time(since, start, marks.high_watermark);
                let found = Box::pin(find).await?;
                found.map_or(end, |found| found.offset)
            }
        };
        partition.open(view, start, false).wait().await
    }

    /// Opens, continues or closes a share session. After a closing request's acknowledgements, the
    /// caller must call [`Queues::close_session`].
    ///
    /// # Errors
    /// Fails if there is no such session, the epoch is wrong, or the broker has too many sessions.
    pub fn session(&self, request: &SessionRequest) -> Result<Arc<ShareSession>, QueueError> {
        if !request.opens() {
            return self.sessions.lock().resume(request);
        }
        let (session, replaced) = self
            .sessions
            .lock()
            .open(request, self.environment.settings.sessions_max)?;
        if let Some(replaced) = replaced {
            let (joined, holding, isolation) = {
                let mut state = replaced.state.lock();
                state.has_ended = true;
                (
                    std::mem::take(&mut state.joined),
                    std::mem::take(&mut state.holding),
                    state.isolation,
                )
            };
            replaced.mailbox.interrupt();
            joined.iter().for_each(|id| self.leave(&replaced, *id));
            let mut state = session.state.lock();
            state.joined.extend(joined);
            state.holding.extend(holding);
            state.isolation = isolation;
        }
        Ok(session)
    }

    /// Removes a partition from a session. The member keeps its locks.
    pub fn forget(&self, session: &ShareSession, id: PartitionId) {
        session.remove(id);
        self.leave(session, id);
    }

    pub(crate) fn leave(&self, session: &ShareSession, id: PartitionId) {
        if let Some(partition) = self.loaded(id) {
            partition.with_group(&session.group, |it| it.group.delivery.leave(session.member));
        }
    }

    /// Ends a session and releases its member's locks.
    pub fn close_session(&self, session: &ShareSession) {
        if self.holding_since(session).is_some() {
            let now = self.environment.now().moment;
            self.environment
                .suspects
                .lock()
                .add_crash(session.member, now);
        }
        let joined = {
            let mut state = session.state.lock();
            (state.has_ended, state.is_closed) = (true, true);
            std::mem::take(&mut state.joined)
        };
        session.mailbox.interrupt();
        joined
            .into_iter()
            .for_each(|id| self.release_all(&session.group, session.member, id));
    }

    pub(crate) fn release_all(&self, group: &Text, member: MemberId, id: PartitionId) {
        if let Some(partition) = self.loaded(id) {
            partition.with_group(group, |it| match it.is_sealed {
                // A stopping broker closes the connections of workers that are still running.
                true => it.group.delivery.leave(member),
                false => it.group.delivery.release_all(member, it.now),
            });
        }
    }

    /// Closes the sessions of a connection that has ended.
    pub fn close_connection(&self, connection: u64) {
        let sessions = self.sessions.lock().remove_connection(connection);
        sessions
            .iter()
            .for_each(|session| self.close_session(session));
    }

    /// Applies a member's acknowledgements for one partition. They succeed or fail together.
    ///
    /// # Errors
    /// Fails if they are malformed, the member does not hold the records, or this broker is not the
    /// leader.
    pub fn acknowledge(
        &self,
        session: &ShareSession,
        id: PartitionId,
        batches: &[AcknowledgementBatch],
        may_renew: bool,
    ) -> Result<PendingCommit, QueueError> {
        let acknowledgements = acknowledgement::parse(batches, may_renew)?;
        // Even one that comes too late shows that the member's application is running.
        session.state.lock().last_acknowledgement = Some(Instant::now());
        self.environment
            .suspects
            .lock()
            .remove_expiry(session.member);
        let view = self.environment.view(&session.group, id)?;
        let partition = self.led(id).inspect_err(|_| {
            // Kafka clients do not retry, so if the lease returns, the records would stay locked.
            // The error leaves the outcome open, and a deposed leader cannot commit.
            if let Some(partition) = self.loaded(id) {
                drop(partition.acknowledge(&session.group, session.member, &acknowledgements));
            }
        })?;
        if !partition.load(&view)? {
            return Err(ErrorCode::INVALID_RECORD_STATE.into());
        }
        partition.acknowledge(&session.group, session.member, &acknowledgements)
    }

    pub(crate) fn find_session(&self, group: &Text, member: &Text) -> Option<Arc<ShareSession>> {
        self.sessions.lock().find(group, member)
    }

    /// Returns whether a member has a session that holds records.
    #[must_use]
    pub fn holds_records(&self, group: &Text, member: &Text) -> bool {
        self.find_session(group, member)
            .is_some_and(|it| self.holding_since(&it).is_some())
    }

    /// Returns the time of the member's latest acquisition, if it still holds records.
    #[must_use]
    pub fn holding_since(&self, session: &ShareSession) -> Option<Instant> {
        let (group, mut latest) = (&session.group, None);
        let holding = session.state.lock().holding.clone();
        for (id, at) in holding {
            let check = |it: GroupAccess<'_>| it.group.delivery.held_by(session.member);
            let held = self
                .loaded(id)
                .and_then(|it| it.with_group(group, check))
                .unwrap_or_default();
            if held > 0 {
                latest = latest.max(Some(at));
            } else {
                // A concurrent fetch may have acquired records since they were counted.
                let holding = &mut session.state.lock().holding;
                if holding.get(&id) == Some(&at) {
                    holding.remove(&id);
                }
            }
        }
        latest
    }
}

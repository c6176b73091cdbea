//! The share groups of one partition, for one term of its leader.
//!
//! Requests change a group's state under the partition's lock and then wait for the commit. One
//! command is in flight at a time, and it carries all changes that were made in the meantime.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{Offset, PartitionId, RaftIndex, Term};
use ottla_base::sync::{Mutex, order};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_replica::Replica;
use ottla_replica::watermarks::Watermarks;
use ottla_state::queues::{QueueOperation, QueueState};
use ottla_state::shard::{Moment, Now};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Duration, Instant, timeout};

use crate::acknowledgement::{AckType, Acknowledgement};
use crate::batches::BatchCache;
use crate::delivery::Delivery;
use crate::environment::{Environment, GroupView};
use crate::error::QueueError;
use crate::mailbox::Mailbox;
use crate::span::MemberId;

/// How often a request that waits for a commit checks the lease.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A leader that has had no lease at this many consecutive checks is considered cut off.
const POLLS_WITHOUT_LEASE_MAX: u32 = 3;
/// How long a request waits for a commit. Followers with full disks can delay one indefinitely.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type CommitSender = oneshot::Sender<Result<(), QueueError>>;
type CommitReceiver = oneshot::Receiver<Result<(), QueueError>>;

/// A change that is waiting to be committed.
pub struct PendingCommit(Option<(Arc<Replica>, CommitReceiver)>);

impl PendingCommit {
    /// Waits until the change is durable on a majority.
    ///
    /// # Errors
    /// Fails if the outcome is unknown. The change may still be committed.
    pub async fn wait(self) -> Result<(), QueueError> {
        let Some((replica, mut outcome)) = self.0 else {
            return Ok(());
        };
        let (began, mut without_lease) = (Instant::now(), 0);
        while without_lease < POLLS_WITHOUT_LEASE_MAX {
            if let Ok(outcome) = timeout(LEASE_POLL_INTERVAL, &mut outcome).await {
                return outcome.unwrap_or_else(|_| Err(QueueError::not_leader()));
            }
            if began.elapsed() >= COMMIT_TIMEOUT {
                return Err(ErrorCode::REQUEST_TIMED_OUT.into());
            }
            without_lease = replica.term().map_or(without_lease + 1, |_| 0);
        }
        Err(QueueError::not_leader())
    }
}

/// A group whose delivery state is in memory.
pub(crate) struct LoadedGroup {
    pub(crate) delivery: Delivery,
    pub(crate) epoch: u64,
    /// The version of the cluster metadata that the group's configs come from.
    version: RaftIndex,
    /// How often compaction had changed the log when the scan began.
    pub(crate) compactions: u64,
    /// Changes whenever the state is loaded, so that the results of older reads can be discarded.
    pub(crate) generation: u64,
    /// The sessions that found no records, longest waiting first.
    pub(crate) waiters: VecDeque<Weak<Mailbox>>,
    /// The consumers that wait for an offer. All are woken when there may be one.
    pub(crate) watchers: VecDeque<Weak<Mailbox>>,
    /// The group's news, and whether it was draining, when the first of them began to wait.
    pub(crate) watched: (u64, bool),
    /// The requests that wait for the unproposed settlements.
    pub(crate) commit_waiters: Vec<CommitSender>,
    pub(crate) is_committing: bool,
    /// Held while the log is scanned, so that members do not read the same records.
    pub(crate) scanning: Arc<tokio::sync::Mutex<()>>,
    pub(crate) is_writing_letters: bool,
    /// Why dead letters cannot be written, and when to try again.
    pub(crate) letter_problem: Option<(String, Moment)>,
    /// The group's entry in [`State::deadlines`].
    pub(crate) deadline: Option<Moment>,
    /// The group's part of the broker's count of spans.
    counted_spans: usize,
}

impl LoadedGroup {
    /// Applies a group's configs, unless another request has applied newer ones.
    pub(crate) fn update(&mut self, view: &GroupView) {
        if view.version > self.version {
            self.version = view.version;
            self.delivery.set_config(Arc::clone(&view.config));
        }
    }

    /// Returns the offset up to which the group may read.
    pub(crate) fn end(&self, marks: &Watermarks) -> i64 {
        match self.delivery.rules().is_read_committed {
            true => marks.last_stable().0,
            false => marks.high_watermark.0,
        }
    }

    pub(crate) fn take_all_waiters(&mut self) -> VecDeque<Weak<Mailbox>> {
        self.waiters.append(&mut self.watchers);
        std::mem::take(&mut self.waiters)
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.delivery.is_settled() && !self.is_committing && !self.is_writing_letters
    }
}

/// The uncommitted opens, resets and drops of one group.
#[derive(Default)]
pub(crate) struct PendingOperations {
    pub(crate) count: usize,
    /// The group's epoch after the last of them, or `None` if that is a drop.
    epoch: Option<u64>,
    /// The requests that wait until all of them are committed.
    pub(crate) waiters: Vec<CommitSender>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) groups: BTreeMap<Text, LoadedGroup>,
    /// The latest watermarks that a request or the task has seen.
    pub(crate) marks: Watermarks,
    /// The opens, resets and drops that have not been proposed yet.
    pub(crate) operations: Vec<(Text, QueueOperation)>,
    /// The groups that have uncommitted operations, and therefore cannot be loaded.
    pub(crate) changing: BTreeMap<Text, PendingOperations>,
    /// The groups that have unproposed settlements.
    pub(crate) unsettled: BTreeSet<Text>,
    /// The groups whose dead letters can be written now.
    pub(crate) with_letters: BTreeSet<Text>,
    /// The groups that may have waiters.
    pub(crate) with_waiters: BTreeSet<Text>,
    pub(crate) deadlines: BTreeSet<(Moment, Text)>,
    /// Set when the task ends. Requests must then look the partition up again.
    pub(crate) is_closed: bool,
    pub(crate) drain: Option<Drain>,
    generations: u64,
}

/// The preparation for a planned change of the leader.
#[derive(Clone, Copy)]
pub(crate) struct Drain {
    pub(crate) began: Instant,
    /// When the leader change was last asked for.
    pub(crate) requested: Instant,
    /// When the leader was last seen with a lease.
    pub(crate) leased: Instant,
    /// Whether acknowledgements are left to the next leader.
    pub(crate) is_sealed: bool,
}

/// The share groups of one partition, for one term of its leader.
pub(crate) struct PartitionQueues {
    pub(crate) environment: Arc<Environment>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) term: Term,
    pub(crate) state: Mutex<State, order::Queue>,
    /// Wakes the partition's task.
    pub(crate) changed: Notify,
    pub(crate) cache: BatchCache,
}

/// A loaded group, while the partition's lock is held.
pub(crate) struct GroupAccess<'a> {
    pub(crate) group: &'a mut LoadedGroup,
    pub(crate) marks: Watermarks,
    pub(crate) now: Now,
    /// The maximum number of spans that the group may have.
    pub(crate) look_ahead: usize,
    /// Whether the partition delivers nothing, because its leader is about to change.
    pub(crate) is_draining: bool,
    pub(crate) is_sealed: bool,
}

impl GroupAccess<'_> {
    pub(crate) fn has_work(&self) -> bool {
        !self.is_draining
            && self
                .group
                .delivery
                .has_work(self.group.end(&self.marks), self.look_ahead)
    }

    pub(crate) fn can_scan(&self) -> bool {
        self.group
            .delivery
            .can_scan(self.group.end(&self.marks), self.look_ahead)
    }
}

impl PartitionQueues {
    pub(crate) fn id(&self) -> PartitionId {
        self.replica.id()
    }

    pub(crate) fn flaws(&self) -> Flaws {
        self.environment.node.flaws()
    }

    /// Returns how often compaction has changed the log.
    pub(crate) fn compactions(&self) -> u64 {
        self.replica.log().cleaned().swaps
    }

    /// Reads a group's committed state.
    pub(crate) fn with_stored<T>(
        &self,
        name: &Text,
        read: impl FnOnce(&QueueState) -> T,
    ) -> Option<T> {
        self.replica.machine().lock().queues().get(name).map(read)
    }

    /// Returns the watermarks if this replica holds the lease of the term.
    pub(crate) fn check_lease(&self) -> Result<Watermarks, QueueError> {
        let marks = self.replica.watermarks();
        if marks.term != Some(self.term) {
            return Err(QueueError::not_leader());
        }
        self.observe(marks);
        Ok(marks)
    }

    pub(crate) fn observe(&self, marks: Watermarks) {
        let known = &mut self.state.lock().marks;
        if marks.applied.map(|it| it.index) > known.applied.map(|it| it.index) {
            *known = marks;
        }
    }

    /// Loads a group from the committed state if necessary, and updates its configs. Returns
    /// `false` if the group must be opened first.
    pub(crate) fn load(&self, view: &GroupView) -> Result<bool, QueueError> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if state.is_closed {
            return Err(QueueError::not_leader());
        }
        if let Some(group) = state.groups.get_mut(&view.name) {
            group.update(view);
            return Ok(group.epoch >= view.epoch);
        }

        let (now, compactions) = (self.environment.now(), self.compactions());
        let machine = self.replica.machine().lock();
        let stored = machine
            .queues()
            .get(&view.name)
            .filter(|it| it.epoch >= view.epoch);
        let Some(stored) = stored.filter(|_| !state.changing.contains_key(&view.name)) else {
            return Ok(false);
        };
        state.generations += 1;
        let group = LoadedGroup {
            delivery: Delivery::new(stored, Arc::clone(&view.config), self.flaws(), now),
            epoch: stored.epoch,
            version: view.version,
            compactions,
            generation: state.generations,
            waiters: VecDeque::new(),
            watchers: VecDeque::new(),
            watched: (0, false),
            commit_waiters: Vec::new(),
            is_committing: false,
            scanning: Arc::default(),
            is_writing_letters: false,
            letter_problem: None,
            deadline: None,
            counted_spans: 0,
        };
        state.groups.insert(view.name.detached(), group);
        Ok(true)
    }

    /// Brings a loaded group up to date, runs `change` on it, and schedules the work that results.
    /// Returns `None` if the group is not loaded.
    pub(crate) fn with_group<T>(
        &self,
        name: &Text,
        change: impl FnOnce(GroupAccess<'_>) -> T,
    ) -> Option<T> {
        let now = self.environment.now();
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let (group, marks) = (state.groups.get_mut(name)?, state.marks);

        let runs = self.replica.machine().lock().queues().run_count();
        let look_ahead = self.environment.look_ahead(runs);
        group.delivery.trim(marks.log_start.0, now);
        // Holders cannot renew the locks of a sealed partition.
        let is_sealed = state.drain.is_some_and(|it| it.is_sealed);
        if !is_sealed {
            group.delivery.expire(now);
            // Under the partition's lock, so that the member never appears idle in between.
            for member in group.delivery.take_expired_holders() {
                self.environment
                    .suspects
                    .lock()
                    .add_expiry(member, now.moment);
            }
        }

        let is_draining = state.drain.is_some() || self.environment.is_stopping.load(Relaxed);
        let result = change(GroupAccess {
            group,
            marks,
            now,
            look_ahead,
            is_draining,
            is_sealed,
        });

        let has_news = !group.watchers.is_empty()
            && (group.watched != (group.delivery.news(), is_draining)
                || (!is_draining && group.delivery.can_scan(group.end(&marks), look_ahead)));
        let watchers = has_news.then(|| std::mem::take(&mut group.watchers));
        let spans = group.delivery.span_count();
        self.environment
            .count_spans(std::mem::replace(&mut group.counted_spans, spans), spans);
        let wakes_task = state.schedule(name, now);
        drop(guard);
        self.wake_all(watchers.unwrap_or_default());
        if wakes_task {
            self.changed.notify_one();
        }
        Some(result)
    }

    /// Like [`PartitionQueues::with_group`], but only if the group has not been loaded again.
    pub(crate) fn with_generation<T>(
        &self,
        name: &Text,
        generation: u64,
        change: impl FnOnce(GroupAccess<'_>) -> T,
    ) -> Option<T> {
        self.with_group(name, |it| {
            (it.group.generation == generation).then(|| change(it))
        })?
    }

    /// Wakes one waiting fetch if the group has records for it.
    pub(crate) fn wake_waiter(&self, name: &Text) {
        let next = |access: GroupAccess<'_>| match access.has_work() {
            true => access.group.waiters.pop_front(),
            false => None,
        };
        while let Some(waiter) = self.with_group(name, next).flatten() {
            if waiter
                .upgrade()
                .is_some_and(|mailbox| mailbox.wake(self.id()))
            {
                return;
            }
        }
    }

    /// Wakes all of the given waiters, so that they report an error or load the group again.
    pub(crate) fn wake_all(&self, waiters: impl IntoIterator<Item = Weak<Mailbox>>) {
        for mailbox in waiters.into_iter().filter_map(|it| it.upgrade()) {
            mailbox.wake(self.id());
        }
    }

    /// Removes a group from memory, and returns its waiters. Its requests in progress fail.
    pub(crate) fn unload(&self, state: &mut State, name: &Text) -> VecDeque<Weak<Mailbox>> {
        let Some(mut group) = state.groups.remove(name) else {
            return VecDeque::new();
        };
        self.environment.count_spans(group.counted_spans, 0);
        if let Some(deadline) = group.deadline {
            state.deadlines.remove(&(deadline, name.clone()));
        }
        state.with_waiters.remove(name);
        group.take_all_waiters()
    }

    /// Sets a group's start offset. Unless `is_reset`, a group that is already open is unchanged.
    pub(crate) fn open(&self, view: &GroupView, start: Offset, is_reset: bool) -> PendingCommit {
        let stored: Vec<(Text, u64)> = {
            let machine = self.replica.machine().lock();
            machine
                .queues()
                .iter()
                .map(|(name, it)| (name.clone(), it.epoch))
                .collect()
        };
        let mut obsolete = self.environment.controller.read(|controller| {
            let is_obsolete = |(name, epoch): &(Text, u64)| {
                *name != view.name
                    && controller
                        .queues()
                        .is_obsolete(name, self.id().topic, *epoch)
            };
            stored.into_iter().filter(is_obsolete).collect::<Vec<_>>()
        });

        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        let machine = self.replica.machine().lock();
        let epoch_of = |name: &Text| machine.queues().get(name).map(|it| it.epoch);
        obsolete.retain(|(name, epoch)| {
            epoch_of(name) == Some(*epoch) && !state.changing.contains_key(name)
        });
        let stored_epoch = epoch_of(&view.name);
        drop(machine);

        let pending_epoch = state.changing.get(&view.name).map(|it| it.epoch);
        let latest_epoch = pending_epoch.unwrap_or(stored_epoch);
        let needs_open = is_reset || latest_epoch < Some(view.epoch);
        if !needs_open && pending_epoch.is_none() {
            return PendingCommit(None);
        }
        let epoch = view.epoch.max(latest_epoch.unwrap_or(0));
        let open =
            needs_open.then(|| (view.name.detached(), QueueOperation::Open { epoch, start }));
        let count = needs_open.then(|| (view.name.detached(), QueueOperation::ResetOutcomes));
        let drops = obsolete
            .into_iter()
            .map(|(name, _)| (name, QueueOperation::Drop));
        let mut waiters = Vec::new();
        if !state.is_closed {
            for (name, operation) in drops.chain(open).chain(count) {
                waiters.extend(self.unload(&mut state, &name));
                let pending = state.changing.entry(name.clone()).or_default();
                pending.count += 1;
                pending.epoch = (operation != QueueOperation::Drop).then_some(epoch);
                state.operations.push((name, operation));
            }
        }
        if let Some(pending) = state.changing.get_mut(&view.name) {
            pending.waiters.retain(|waiter| !waiter.is_closed());
            pending.waiters.push(sender);
        }
        drop(state);

        self.changed.notify_one();
        self.wake_all(waiters);
        PendingCommit(Some((Arc::clone(&self.replica), receiver)))
    }

    /// Applies a member's acknowledgements to a loaded group.
    pub(crate) fn acknowledge(
        &self,
        name: &Text,
        member: MemberId,
        acknowledgements: &[Acknowledgement],
    ) -> Result<PendingCommit, QueueError> {
        self.change_locks(
            name,
            |GroupAccess {
                 group, marks, now, ..
             }| {
                group.delivery.acknowledge(
                    member,
                    acknowledgements,
                    marks.high_watermark.0,
                    *now,
                )?;
                // A renewal is not stored, so it need not wait for other members' changes.
                let only_renews = acknowledgements.iter().all(|it| it.kind == AckType::Renew);
                Ok(!only_renews && group.delivery.has_changes())
            },
        )
    }

    /// Runs `change` unless the partition is sealed. It returns whether to wait for the next commit.
    pub(crate) fn change_locks(
        &self,
        name: &Text,
        change: impl FnOnce(&mut GroupAccess<'_>) -> Result<bool, QueueError>,
    ) -> Result<PendingCommit, QueueError> {
        let changed = self.with_group(name, |mut access| {
            if access.is_sealed {
                return Err(QueueError::not_leader());
            }
            if !change(&mut access)? || self.flaws().has(Flaw::QueueAckBeforeCommit) {
                return Ok(PendingCommit(None));
            }
            let (sender, receiver) = oneshot::channel();
            access.group.commit_waiters.push(sender);
            Ok(PendingCommit(Some((Arc::clone(&self.replica), receiver))))
        });
        changed.unwrap_or_else(|| match self.state.lock().is_closed {
            true => Err(QueueError::not_leader()),
            false => Err(ErrorCode::INVALID_RECORD_STATE.into()),
        })
    }
}

impl State {
    /// Lists a group for the work that the task must do. Returns whether the task must be woken.
    fn schedule(&mut self, name: &Text, now: Now) -> bool {
        // Use the map's copy of the name, which does not keep a request's frame alive.
        let Some((name, group)) = self.groups.range_mut::<Text, _>(name..=name).next() else {
            return false;
        };
        let has_waiters = !group.waiters.is_empty() || !group.watchers.is_empty();
        if has_waiters && !self.with_waiters.contains(name) {
            self.with_waiters.insert(name.clone());
        }
        let needs_commit = group.delivery.has_changes() || !group.commit_waiters.is_empty();
        let mut wakes_task = needs_commit && self.unsettled.insert(name.clone());

        if self.drain.is_some_and(|it| it.is_sealed) {
            return wakes_task;
        }

        let mut deadline = group.delivery.next_deadline(now);
        if !group.delivery.has_dead_letters() {
            group.letter_problem = None;
        } else if !group.is_writing_letters {
            match group
                .letter_problem
                .as_ref()
                .filter(|(_, retry)| *retry > now.moment)
            {
                Some((_, retry)) => deadline = deadline.into_iter().chain([*retry]).min(),
                None => wakes_task |= self.with_letters.insert(name.clone()),
            }
        }

        // A deadline that has moved later is left in place. It then causes one needless check.
        if let Some(deadline) = deadline.filter(|new| group.deadline.is_none_or(|old| *new < old)) {
            if let Some(old) = group.deadline.replace(deadline) {
                self.deadlines.remove(&(old, name.clone()));
            }
            self.deadlines.insert((deadline, name.clone()));
            wakes_task = true;
        }
        wakes_task
    }
}

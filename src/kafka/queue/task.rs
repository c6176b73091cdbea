//! The task of a partition that has share groups in memory. It commits their changes, runs their
//! timers, writes their dead letters and wakes their waiting fetches. It ends with the term, or once
//! no group is in use.

use std::pin::pin;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ottla_protocol::value::Text;
use ottla_raft::reserve::Purpose;
use ottla_replica::SubmitError;
use ottla_replica::watermarks::ReadyList;
use ottla_state::partition::Command;
use ottla_state::queues::QueueCommand;
use tokio::time::{Duration, Instant, sleep, sleep_until};

use crate::changes::Changes;
use crate::dead_letters::write_dead_letters;
use crate::error::QueueError;
use crate::partition::{CommitSender, GroupAccess, PartitionQueues};

/// How often the task applies metadata changes and unloads unused groups.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// How often the task checks a replica that has no lease, and retries a command that failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A command accepts no more groups once it has this many settlements.
const SETTLEMENTS_PER_COMMAND: usize = 50_000;
/// The number of groups whose dead letters are written concurrently.
const LETTER_WRITERS_MAX: usize = 4;

/// The changes that one command carries.
#[derive(Default)]
struct Round {
    command: QueueCommand,
    /// The groups whose opens, resets or drops the command carries.
    changed: Vec<Text>,
    /// Each settled group with its generation.
    settled: Vec<(Text, u64, Changes)>,
    waiters: Vec<CommitSender>,
}

impl PartitionQueues {
    pub(crate) async fn run(self: Arc<Self>) {
        let marks_changed = ReadyList::new();
        let _ = self.replica.subscribe(&marks_changed, 0);
        let (mut commits, mut writers) = (FuturesUnordered::new(), FuturesUnordered::new());
        let mut next_sweep = Instant::now() + SWEEP_INTERVAL;
        let mut timer = pin!(sleep_until(next_sweep));
        let mut compactions = self.compactions();
        let mut has_lease = self.follow_watermarks();

        while self.replica.term_to_propose() == Some(self.term) {
            if commits.is_empty()
                && let Some(round) = self.take_round()
            {
                commits.push(self.commit(round));
            }
            while writers.len() < LETTER_WRITERS_MAX
                && let Some(name) = { self.state.lock().with_letters.pop_first() }
            {
                let begin = |it: GroupAccess<'_>| {
                    let was_writing = std::mem::replace(&mut it.group.is_writing_letters, true);
                    (!was_writing).then_some(it.group.generation)
                };
                if let Some(generation) = self.with_group(&name, begin).flatten() {
                    writers.push(write_dead_letters(&self, name, generation));
                }
            }

            let deadline = self.state.lock().deadlines.first().map(|it| it.0);
            let deadline = deadline.and_then(|at| self.environment.instant(at));
            let retry = (!has_lease).then(|| Instant::now() + RETRY_INTERVAL);
            let wake_at = deadline
                .into_iter()
                .chain(retry)
                .fold(next_sweep, Instant::min);
            if wake_at < timer.deadline() || timer.is_elapsed() {
                timer.as_mut().reset(wake_at);
            }

            tokio::select! {
                biased;
                // Timers can stay due while a backlog expires, which must not hold up its commits.
                Some(()) = commits.next() => {}
                () = &mut timer => {
                    has_lease = self.follow_watermarks();
                    self.run_timers();
                    if Instant::now() >= next_sweep {
                        next_sweep = Instant::now() + SWEEP_INTERVAL;
                        let before = std::mem::replace(&mut compactions, self.compactions());
                        let settled = (before == compactions).then_some(compactions);
                        if !self.sweep(commits.is_empty(), settled) {
                            break;
                        }
                    }
                }
                Some(()) = writers.next() => {}
                () = marks_changed.wait() => has_lease = self.follow_watermarks(),
                () = self.changed.notified() => {}
            }
            tokio::task::coop::consume_budget().await;
        }
        self.close();
    }

    /// Wakes the fetches that new records or a lost lease concern. Returns whether the replica
    /// holds the lease.
    fn follow_watermarks(&self) -> bool {
        let has_lease = self.check_lease().is_ok();
        let names = std::mem::take(&mut self.state.lock().with_waiters);
        for name in &names {
            if has_lease {
                self.wake_waiter(name);
            } else {
                let waiters = self.with_group(name, |it| it.group.take_all_waiters());
                self.wake_all(waiters.unwrap_or_default());
            }
        }
        has_lease
    }

    fn run_timers(&self) {
        let (now, mut due) = (self.environment.now().moment, Vec::new());
        let mut state = self.state.lock();
        while let Some((_, name)) = state.deadlines.first().filter(|it| it.0 <= now).cloned() {
            state.deadlines.pop_first();
            if let Some(group) = state.groups.get_mut(&name) {
                group.deadline = None;
            }
            due.push(name);
        }
        drop(state);
        due.iter().for_each(|name| self.wake_waiter(name));
    }

    /// Applies metadata changes and unloads unused groups. Returns whether the task must go on.
    /// `compactions` is `None` while compaction is still changing the log.
    fn sweep(&self, is_idle: bool, compactions: Option<u64>) -> bool {
        let open = self.environment.replicas.get(self.id());
        if !open.is_some_and(|open| Arc::ptr_eq(&open, &self.replica)) {
            return false;
        }
        self.cache.clear();
        self.end_abandoned_drain();

        let names: Vec<Text> = self.state.lock().groups.keys().cloned().collect();
        for name in &names {
            let view = self.environment.view(name, self.id()).ok();
            let mut state = self.state.lock();
            let Some(group) = state.groups.get_mut(name) else {
                continue;
            };
            let view = view.filter(|view| view.epoch <= group.epoch);
            let is_used = view.is_some()
                && (group.delivery.has_members() || group.delivery.has_dead_letters());
            if !is_used && group.is_settled() {
                let waiters = self.unload(&mut state, name);
                drop(state);
                self.wake_all(waiters);
            } else if let Some(view) = view {
                group.update(&view);
                // No fetch would notice that a key waits for a record that no longer exists.
                let counts = group.delivery.counts();
                if counts.blocked > 0
                    && counts.delayed > 0
                    && let Some(compactions) = compactions.filter(|it| *it > group.compactions)
                {
                    group.compactions = compactions;
                    group.delivery.rescan();
                }
                drop(state);
                self.wake_waiter(name);
            }
        }

        let mut state = self.state.lock();
        state.is_closed = is_idle
            && state.groups.is_empty()
            && state.changing.is_empty()
            && state.drain.is_none();
        let (is_closed, is_used) = (state.is_closed, !state.groups.is_empty());
        drop(state);
        if is_used {
            // A parked session does not touch its partitions, but its fetch still waits for them.
            self.replica.mark_in_use(Instant::now());
        }
        !is_closed
    }

    fn take_round(&self) -> Option<Round> {
        let (mut round, mut settlements) = (Round::default(), 0);
        let mut state = self.state.lock();
        for (name, operation) in std::mem::take(&mut state.operations) {
            round.changed.push(name.clone());
            round.command.0.push((name, operation));
        }
        while settlements < SETTLEMENTS_PER_COMMAND
            && let Some(name) = state.unsettled.pop_first()
        {
            let Some(group) = state.groups.get_mut(&name) else {
                continue;
            };
            let taken = group.delivery.take_changes(self.environment.now());
            settlements += taken.count();
            group.is_committing = true;
            round.waiters.append(&mut group.commit_waiters);
            let operations = taken.operations(self.flaws());
            round
                .command
                .0
                .extend(operations.into_iter().map(|it| (name.clone(), it)));
            round.settled.push((name, group.generation, taken));
        }
        (!round.command.0.is_empty()).then_some(round)
    }

    /// Commits a round, retrying for as long as the term lasts. A command may be applied twice, and
    /// its records stay unavailable in the meantime.
    async fn commit(&self, mut round: Round) {
        // A reset, and the command that it waits behind, may use the reserve of a full disk, because
        // a reset lets retention free space.
        let purpose = || match self.state.lock().changing.is_empty() {
            true => Purpose::Records,
            false => Purpose::Commands,
        };
        let command = Command::Queue(round.command).encode();
        while let Err(error) = self
            .replica
            .command_in_term(self.term, purpose(), command.clone())
            .await
        {
            if matches!(error, SubmitError::StorageFull(_)) {
                self.fail_waiters(std::mem::take(&mut round.waiters), &error.into());
            }
            sleep(RETRY_INTERVAL).await;
        }

        let mut state = self.state.lock();
        for name in round.changed {
            match state.changing.get_mut(&name) {
                Some(pending) if pending.count > 1 => pending.count -= 1,
                _ => round
                    .waiters
                    .extend(state.changing.remove(&name).unwrap_or_default().waiters),
            }
        }
        drop(state);
        for (name, generation, changes) in &round.settled {
            self.with_generation(name, *generation, |GroupAccess { group, now, .. }| {
                assert!(
                    group.is_committing,
                    "reply-names-its-entry: the group has no commit in flight"
                );
                group.is_committing = false;
                group.delivery.committed(changes, now);
            });
        }
        for waiter in round.waiters {
            // The receiver is gone if the client has disconnected.
            let _ = waiter.send(Ok(()));
        }
        round
            .settled
            .iter()
            .for_each(|(name, ..)| self.wake_waiter(name));
    }

    /// Fails the requests that wait for the current command or for a later one.
    fn fail_waiters(&self, mut waiters: Vec<CommitSender>, error: &QueueError) {
        let mut state = self.state.lock();
        for name in state.unsettled.clone() {
            if let Some(group) = state.groups.get_mut(&name) {
                waiters.append(&mut group.commit_waiters);
            }
        }
        drop(state);
        for waiter in waiters {
            let _ = waiter.send(Err(error.clone()));
        }
    }

    fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.operations.clear();
        state.changing.clear();
        let names: Vec<Text> = state.groups.keys().cloned().collect();
        let waiters: Vec<_> = names
            .iter()
            .flat_map(|name| self.unload(&mut state, name))
            .collect();
        drop(state);
        self.wake_all(waiters);
    }
}

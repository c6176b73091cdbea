//! A *shard* is an executor that runs all tasks of many Raft groups inside one tokio task
//! (decision 18).
//!
//! A record passes through about ten tasks. Within a shard, waking the next one is a push onto a
//! queue and never wakes a thread. The shard polls its tasks in [rounds](ottla_flush::round).
//!
//! A wakeup that no client waits for can be [held back](TaskGroup::hold) until the group's next
//! event, so that the Raft core handles both in one poll.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::FutureExt;
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::sync::{Mutex, end_broker_on_panic, order};
use ottla_flush::round;
use ottla_net::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Sleep};

/// The maximum number of polls in a round. It bounds how long a round delays its writes and the
/// other tokio tasks on its thread.
const POLLS_PER_ROUND: u64 = 200;
/// A wakeup is held back for at most two of these intervals. That must be shorter than the interval
/// between two checks of the followers' lag.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

thread_local! {
    /// The address of the group whose task is being polled, or 0.
    static POLLING: Cell<usize> = const { Cell::new(0) };
    /// The address of the group whose wakeups are being held back, or 0.
    static HOLDING: Cell<usize> = const { Cell::new(0) };
    /// Whether the current poll has handled an event that cannot wait.
    static IS_URGENT: Cell<bool> = const { Cell::new(false) };
}

/// An executor for the tasks of several Raft groups.
pub(crate) struct Shard {
    runtime: Handle,
    flaws: Flaws,
    queue: Mutex<Queue, order::Wakeup>,
    polls: AtomicU64,
    busy_nanos: AtomicU64,
}

#[derive(Default)]
struct Queue {
    runnable: VecDeque<Runnable>,
    /// The groups that the next sweep checks for held wakeups.
    to_sweep: Vec<Arc<TaskGroup>>,
    driver: DriverState,
}

#[derive(Default)]
enum DriverState {
    /// The shard has no tasks. The next spawn starts a driver.
    #[default]
    Absent,
    Running,
    Parked(Waker),
    /// The runtime has shut down.
    Closed,
}

enum Runnable {
    New(Arc<TaskGroup>, BoxFuture<'static, ()>),
    Woken(Arc<Task>),
}

impl Shard {
    /// Creates a shard that runs on `runtime` while it has tasks.
    pub(crate) fn new(runtime: Handle, flaws: Flaws) -> Arc<Self> {
        Arc::new(Self {
            runtime,
            flaws,
            queue: Mutex::default(),
            polls: AtomicU64::new(0),
            busy_nanos: AtomicU64::new(0),
        })
    }

    /// Creates an empty group of tasks on this shard.
    pub(crate) fn task_group(self: &Arc<Self>) -> Arc<TaskGroup> {
        Arc::new(TaskGroup {
            shard: Arc::clone(self),
            held: Mutex::default(),
            has_held: AtomicBool::new(false),
            is_hurried: AtomicBool::new(false),
            watchers: AtomicUsize::new(0),
        })
    }

    /// Returns the number of times that a task was polled.
    pub(crate) fn polls(&self) -> u64 {
        self.polls.load(Relaxed)
    }

    /// Returns the total duration of all rounds.
    pub(crate) fn busy_time(&self) -> Duration {
        Duration::from_nanos(self.busy_nanos.load(Relaxed))
    }

    fn push(self: &Arc<Self>, runnable: Runnable) {
        let mut queue = self.queue.lock();
        match (&queue.driver, &runnable) {
            (DriverState::Closed, _) | (DriverState::Absent, Runnable::Woken(_)) => {
                // Unlock first, because dropping a future can wake other tasks.
                return drop(queue);
            }
            _ => queue.runnable.push_back(runnable),
        }
        let before = std::mem::replace(&mut queue.driver, DriverState::Running);
        drop(queue);
        match before {
            DriverState::Absent => {
                let mut driver = Driver::new(Arc::clone(self));
                // Rounds limit the work per poll. tokio's budget would end them at arbitrary points.
                let driver = unconstrained(poll_fn(move |context| driver.poll(context)));
                self.runtime.spawn(end_broker_on_panic("a shard", driver));
            }
            DriverState::Parked(waker) => waker.wake(),
            DriverState::Running | DriverState::Closed => {}
        }
    }

    fn sweep_later(&self, group: &Arc<TaskGroup>) {
        let waker = {
            let mut queue = self.queue.lock();
            if matches!(queue.driver, DriverState::Absent | DriverState::Closed) {
                return;
            }
            queue.to_sweep.push(Arc::clone(group));
            match &queue.driver {
                // The driver has to start its timer.
                DriverState::Parked(waker) if queue.to_sweep.len() == 1 => waker.clone(),
                _ => return,
            }
        };
        waker.wake();
    }
}

/// The tasks of one Raft group, or of one connection.
pub(crate) struct TaskGroup {
    shard: Arc<Shard>,
    held: Mutex<HeldWakeups, order::Wakeup>,
    /// Whether `held` has tasks. Every poll checks this.
    has_held: AtomicBool,
    /// Whether an urgent message has arrived since the current poll began.
    is_hurried: AtomicBool,
    /// The number of callers for whom every event is urgent.
    pub(crate) watchers: AtomicUsize,
}

#[derive(Default)]
struct HeldWakeups {
    tasks: VecDeque<Arc<Task>>,
    /// Whether the group is in [`Queue::to_sweep`].
    is_listed: bool,
    /// Whether a sweep has already seen these wakeups.
    is_old: bool,
}

impl std::fmt::Debug for TaskGroup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TaskGroup")
    }
}

impl TaskGroup {
    /// Runs a task on the shard. A panic ends only this task.
    pub(crate) fn spawn(self: &Arc<Self>, task: BoxFuture<'static, ()>) {
        self.shard.push(Runnable::New(Arc::clone(self), task));
    }

    /// Runs `work` on the shard. The returned future has its output or its panic, and cancels the
    /// work when it is dropped.
    pub(crate) fn run<F>(self: &Arc<Self>, work: F) -> impl Future<Output = F::Output> + use<F>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (task, handle) = work.remote_handle();
        let (ended, has_ended) = tokio::sync::oneshot::channel();
        self.spawn(Box::pin(async move {
            task.await;
            // The caller may be gone.
            let _ = ended.send(());
        }));
        async move {
            match has_ended.await {
                Ok(()) => handle.await,
                // The runtime is shutting down and will drop the caller too.
                Err(_) => std::future::pending().await,
            }
        }
    }

    /// Calls `notify` and holds back the wakeups of this group's tasks that it causes. They are
    /// delivered when a task of the group is polled and does not call [`hold_wakeups`], by
    /// [`TaskGroup::release`], or by a sweep.
    ///
    /// A channel wakes its receiver only once. Code outside the group that later sends an urgent
    /// message on the same channel must therefore use [`TaskGroup::hurry`].
    pub(crate) fn hold(&self, notify: impl FnOnce()) {
        let before = HOLDING.replace(self.address());
        notify();
        HOLDING.set(before);
    }

    /// Delivers the wakeups that were held back.
    #[inline]
    pub(crate) fn release(&self) {
        if self.has_held.load(SeqCst) {
            self.release_held(VecDeque::pop_front);
        }
    }

    /// Calls `notify`, and ensures that no held wakeup stands in for the ones that it causes, not
    /// even one that the shard's thread is holding back at this moment.
    pub(crate) fn hurry(&self, notify: impl FnOnce()) {
        notify();
        self.is_hurried.store(true, SeqCst);
        // The core has been held longest. If it runs last, one poll handles what the others send it.
        self.release_held(VecDeque::pop_back);
    }

    fn release_held(&self, next: impl Fn(&mut VecDeque<Arc<Task>>) -> Option<Arc<Task>>) {
        while self.has_held.load(SeqCst) {
            let task = {
                let mut held = self.held.lock();
                let task = next(&mut held.tasks);
                held.is_old = false;
                self.has_held.store(!held.tasks.is_empty(), SeqCst);
                task
            };
            task.into_iter().for_each(Task::schedule);
        }
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    fn hold_task(self: &Arc<Self>, task: Arc<Task>) {
        let was_listed = {
            let mut held = self.held.lock();
            held.tasks.push_back(task);
            self.has_held.store(true, SeqCst);
            std::mem::replace(&mut held.is_listed, true)
        };
        if !was_listed {
            self.shard.sweep_later(self);
        }
    }

    /// Releases wakeups that the previous sweep has seen too. Returns whether the next sweep must
    /// check this group again.
    fn sweep(&self) -> bool {
        let (is_due, is_listed) = {
            let mut held = self.held.lock();
            let is_due = held.is_old;
            held.is_old = !is_due && !held.tasks.is_empty();
            held.is_listed = held.is_old;
            (is_due, held.is_listed)
        };
        if is_due && !self.shard.flaws.has(Flaw::HeldWakeupsNotSwept) {
            self.release();
        }
        is_listed
    }
}

/// Sets whether the calling task [holds back](TaskGroup::hold) its wakeups of its own group for the
/// rest of this poll. They stay held only if this is still set when the poll ends.
pub(crate) fn hold_wakeups(holds: bool) {
    HOLDING.set(if holds { POLLING.get() } else { 0 });
}

/// Like [`hold_wakeups`], for an event of the calling task. After an event that cannot wait, the end
/// of this poll delivers all wakeups, because a held one may stand in for the urgent one.
pub(crate) fn note_event(can_wait: bool) {
    IS_URGENT.set(IS_URGENT.get() || !can_wait);
    hold_wakeups(can_wait);
}

/// The waker of a task. The driver owns the future.
struct Task {
    group: Arc<TaskGroup>,
    slot: usize,
    /// Set while the task is in the queue.
    is_queued: AtomicBool,
}

impl Task {
    fn schedule(self: Arc<Self>) {
        if !self.is_queued.swap(true, SeqCst) {
            Arc::clone(&self.group.shard).push(Runnable::Woken(self));
        }
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if HOLDING.get() == self.group.address() {
            Arc::clone(&self.group).hold_task(self);
        } else {
            self.schedule();
        }
    }
}

struct Slot {
    task: Arc<Task>,
    waker: Waker,
    future: BoxFuture<'static, ()>,
    /// Whether the task has ever held wakeups. Only the end of its poll shows whether it does again.
    may_hold: bool,
}

/// The tokio task that owns and polls a shard's futures.
struct Driver {
    shard: Arc<Shard>,
    slots: Vec<Option<Slot>>,
    free: Vec<usize>,
    sweep_timer: Option<Pin<Box<Sleep>>>,
    has_exited: bool,
}

impl Driver {
    fn new(shard: Arc<Shard>) -> Self {
        Self {
            shard,
            slots: Vec::new(),
            free: Vec::new(),
            sweep_timer: None,
            has_exited: false,
        }
    }

    /// Runs rounds until the queue is empty or it is time to yield. Is ready when no task is left.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut polls = 0;
        loop {
            self.poll_sweep(context);
            let (before, began) = (polls, Instant::now());
            round::run(|| {
                while polls < POLLS_PER_ROUND {
                    let Some(runnable) = self.shard.queue.lock().runnable.pop_front() else {
                        break;
                    };
                    self.poll_task(runnable);
                    polls += 1;
                }
            });
            self.shard.polls.fetch_add(polls - before, Relaxed);
            let nanos = u64::try_from(began.elapsed().as_nanos()).unwrap_or(0);
            self.shard.busy_nanos.fetch_add(nanos, Relaxed);
            if polls == POLLS_PER_ROUND {
                // Unlike `yield_now`, this lets an idle thread take over the shard.
                context.waker().wake_by_ref();
                return Poll::Pending;
            }

            let mut queue = self.shard.queue.lock();
            if !queue.runnable.is_empty() {
                continue;
            }
            if !queue.to_sweep.is_empty() && self.sweep_timer.is_none() {
                continue;
            }
            if self.free.len() == self.slots.len() && queue.to_sweep.is_empty() {
                (queue.driver, self.has_exited) = (DriverState::Absent, true);
                return Poll::Ready(());
            }
            queue.driver = DriverState::Parked(context.waker().clone());
            return Poll::Pending;
        }
    }

    fn poll_sweep(&mut self, context: &mut Context<'_>) {
        loop {
            if self.sweep_timer.is_none() && !self.shard.queue.lock().to_sweep.is_empty() {
                self.sweep_timer = Some(Box::pin(tokio::time::sleep(SWEEP_INTERVAL)));
            }
            let timer = self.sweep_timer.as_mut();
            if timer.is_none_or(|timer| timer.as_mut().poll(context).is_pending()) {
                return;
            }
            self.sweep_timer = None;
            let mut groups = std::mem::take(&mut self.shard.queue.lock().to_sweep);
            groups.retain(|group| group.sweep());
            self.shard.queue.lock().to_sweep.append(&mut groups);
        }
    }

    fn insert(&mut self, group: Arc<TaskGroup>, future: BoxFuture<'static, ()>) -> Arc<Task> {
        let at = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        let task = Arc::new(Task {
            group,
            slot: at,
            is_queued: AtomicBool::new(true),
        });
        self.slots[at] = Some(Slot {
            task: Arc::clone(&task),
            waker: Waker::from(Arc::clone(&task)),
            future,
            may_hold: false,
        });
        task
    }

    fn poll_task(&mut self, runnable: Runnable) {
        let task = match runnable {
            Runnable::New(group, future) => self.insert(group, future),
            Runnable::Woken(task) => task,
        };
        let at = task.slot;
        // A finished task stays marked as queued, so it is woken at most once.
        let slot = self.slots.get_mut(at).and_then(Option::as_mut);
        let Some(slot) = slot.filter(|slot| Arc::ptr_eq(&slot.task, &task)) else {
            return;
        };

        if !slot.may_hold {
            task.group.release();
        }
        // A swap, so that this poll sees what preceded any wakeup that found the task queued.
        task.is_queued.swap(false, SeqCst);
        POLLING.set(task.group.address());
        IS_URGENT.set(false);
        task.group.is_hurried.store(false, SeqCst);
        let mut context = Context::from_waker(&slot.waker);
        let polled = catch_unwind(AssertUnwindSafe(|| slot.future.as_mut().poll(&mut context)));
        POLLING.set(0);
        let holds = HOLDING.replace(0) != 0;
        slot.may_hold |= holds;
        let is_urgent = IS_URGENT.get() || task.group.is_hurried.load(SeqCst);
        let is_urgent = is_urgent && !self.shard.flaws.has(Flaw::UrgentWakeupHeld);
        if !holds || is_urgent || task.group.watchers.load(SeqCst) > 0 {
            task.group.release();
        }

        if !matches!(polled, Ok(Poll::Pending)) {
            self.slots[at] = None;
            self.free.push(at);
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if self.has_exited {
            return;
        }
        let closed = Queue {
            driver: DriverState::Closed,
            ..Queue::default()
        };
        let queue = std::mem::replace(&mut *self.shard.queue.lock(), closed);
        // A held task and its group refer to each other.
        queue.to_sweep.iter().for_each(|group| group.release());
    }
}

#[cfg(test)]
mod tests;

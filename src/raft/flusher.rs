//! Group commit: turns "appended" into "durable", for every group of the broker.
//!
//! A log with unsynced entries is queued once to the disk's flush lane. A flush syncs all that was written before it,
//! and acknowledges only what was captured before its first sync began (`acked-is-flushed`). What arrives during a
//! flush goes with the next one, without a timer. With page-cache durability appends are acknowledged at once, and
//! synced when enough bytes or time have passed. Only the append that reaches the topic's `flush.messages` waits.
//!
//! A log with few unsynced bytes is queued for the write-ahead log instead (`small_flushes`). Either way it has one
//! flush at a time.
//!
//! A failed flush is final (the kernel reports a lost page once and then forgets it): nothing is acknowledged any more
//! and the fatal hook ends the process.
//!
//! The caller awaits [`Flusher::end`] before it removes a log's files or opens them anew: a flush that does not find
//! them would look like a failed disk.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use tokio::sync::oneshot;
use tokio::time::{Duration, Instant};

use super::disk_full::DiskFull;
use super::small_flushes::{DirtyLog, Flush, SmallFlushes};
use crate::flaws::{Flaw, Flaws};
use crate::ids::{LogId, PartitionId, RaftIndex};
use crate::log::disk::{Disk, Lane};
use crate::log::journal::Journal;
use crate::log::wal::Wal;
use crate::log::{Log, SMALL_FLUSH_BYTES};
use crate::metrics::Metrics;
use crate::sync::Mutex;

/// Called once per completed append, with the outcome of the sync that covers it.
pub type Flushed = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Why the process must end. Its exit code is 74 (`EX_IOERR`).
#[derive(Clone, Debug)]
pub struct Fatal {
    /// What failed, for the log and the operator.
    pub reason: String,
}

/// Ends the process (production) or the simulated host. Called at most once per broker.
pub type FatalHook = Arc<dyn Fn(Fatal) + Send + Sync>;

/// Unsynced bytes that a page-cache log may gather before it is flushed in the background.
pub const PAGE_CACHE_DIRTY_BYTES_MAX: u64 = 64 << 20;

/// A `flush.ms` of this or more needs no timer: the housekeeping has every log flushed about as often.
const FLUSHED_ANYWAY: Duration = Duration::from_secs(30);

/// Flush rounds that one job runs before it goes to the back of the queue, so that a busy log cannot hold a thread.
const ROUNDS_PER_JOB: u32 = 4;

/// The broker's flusher: shared by all its groups.
pub struct Flusher {
    disk: Arc<dyn Disk>,
    dead: AtomicBool,
    fatal: FatalHook,
    metrics: Arc<Metrics>,
    /// Not set if the data directory has no write-ahead log.
    small: OnceLock<Arc<SmallFlushes<LogFlusher>>>,
    /// The open logs, by partition.
    logs: Mutex<BTreeMap<PartitionId, Weak<LogFlusher>>>,
    /// Bytes applied since their groups' last checkpoints, over the whole broker: what a restart would read back.
    pub replay_bytes: Arc<AtomicU64>,
    /// Whether the disk has space left.
    pub room: DiskFull,
}

impl Flusher {
    /// A flusher over a disk. `fatal` is called when a sync fails.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, metrics: Arc<Metrics>, fatal: FatalHook) -> Arc<Self> {
        let (logs, replay_bytes, room) = (Mutex::default(), Arc::default(), DiskFull::default());
        Arc::new(Self {
            disk,
            dead: AtomicBool::new(false),
            fatal,
            metrics,
            small: OnceLock::new(),
            logs,
            replay_bytes,
            room,
        })
    }

    /// Has a failure of the journal end the process, too.
    #[must_use]
    pub fn watch(self: Arc<Self>, journal: &Journal) -> Arc<Self> {
        let dies = Arc::clone(&self);
        journal.on_failure(Box::new(move |reason| dies.die(reason)));
        self
    }

    /// Has small flushes go through the write-ahead log. To be called once, before any log is opened.
    pub fn use_wal(self: &Arc<Self>, wal: Wal) {
        let this = Arc::downgrade(self);
        let die = Box::new(move |reason| {
            if let Some(this) = this.upgrade() {
                this.die(reason);
            }
        });
        self.small.get_or_init(|| SmallFlushes::new(wal, Arc::clone(&self.disk), Arc::clone(&self.metrics), die));
    }

    /// The write-ahead log, if there is one.
    pub(crate) fn wal(&self) -> Option<&Wal> {
        self.small.get().map(|small| small.wal())
    }

    /// To be called each second: an idle broker then has all in its segments, and removed ones free their space.
    pub fn tidy_wal(&self) {
        if let Some(small) = self.small.get() {
            small.tidy();
        }
    }

    /// See [`Wal::close`]. Blocks.
    ///
    /// # Errors
    /// As there.
    pub fn close_wal(&self) -> io::Result<()> {
        self.small.get().map_or(Ok(()), |small| small.close())
    }

    /// Whether a sync has failed: no read and no write may be answered any more.
    #[must_use]
    pub fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Acquire)
    }

    /// Stops all acknowledgements and ends the process, once.
    pub fn die(&self, reason: String) {
        if !self.dead.swap(true, Ordering::AcqRel) {
            (self.fatal)(Fatal { reason });
        }
    }

    /// Ends a log's flushes: on return none is under way, and none begins any more. Unflushed appends get an error.
    /// The write-ahead log has no record of it any more, unless the flusher [is dead](Flusher::is_dead).
    pub async fn end(&self, id: PartitionId) {
        self.end_flushes(id).await;
        if let Some(small) = self.small.get()
            && let Err(error) = small.forget(id).await
        {
            self.die(format!("drain the write-ahead log: {error}"));
        }
    }

    /// As [`Flusher::end`], for a partition of a deleted topic. Its log is never opened again, so the write-ahead log is
    /// not drained, which would sync the segments of all other partitions.
    pub async fn end_deleted(&self, id: PartitionId) {
        self.end_flushes(id).await;
        if let Some(wal) = self.wal() {
            wal.forget_deleted(id);
        }
    }

    async fn end_flushes(&self, id: PartitionId) {
        let Some(log) = self.logs.lock().get(&id).cloned() else { return };
        if let Some(open) = log.upgrade() {
            open.end().await;
        }
        let mut logs = self.logs.lock();
        if logs.get(&id).is_some_and(|now| now.ptr_eq(&log)) {
            logs.remove(&id);
        }
    }
}

/// Which of the appends captured before a flush are durable after it.
enum Covered {
    /// All that the log still holds. Truncated ones may be acknowledged, too: their leader is deposed, and a newer
    /// leader gets acknowledgements only for what it has sent itself.
    All,
    /// Only those up to this entry.
    UpTo(Option<RaftIndex>),
}

/// Appends that wait to be durable, each with its last entry.
type Waiting = VecDeque<(RaftIndex, Flushed)>;

#[derive(Default)]
struct Queue {
    pending: Waiting,
    /// Set while a job of this log is queued or running: at most one.
    running: bool,
    /// Set while that job flushes.
    flushing: bool,
    /// Set when the log is closed: nothing is flushed any more.
    ended: bool,
    /// Dropped when the flush that is under way has ended: [`Flusher::end`] waits for that.
    flush_waiters: Vec<oneshot::Sender<()>>,
    /// Set while the running flush has callbacks to complete.
    awaited: bool,
    /// Set when a flush is wanted although no append waits for it.
    wanted: bool,
    dirty_bytes: u64,
    dirty_records: u64,
    /// The last entry that was acknowledged from the page cache.
    unsynced_ack: Option<RaftIndex>,
    /// Set while a timer runs for the topic's `flush.ms`.
    timed: bool,
}

/// One log, and its appends that are not durable yet.
pub struct LogFlusher {
    flusher: Arc<Flusher>,
    log: Arc<Log>,
    page_cache: AtomicBool,
    /// The topic's `flush.messages` and `flush.ms`.
    flush_records: AtomicU64,
    flush_ms: AtomicU64,
    pub(super) flaws: Flaws,
    queue: Mutex<Queue>,
}

impl LogFlusher {
    /// Registers a log. With `page_cache`, appends are acknowledged before they are synced.
    #[must_use]
    pub fn new(flusher: Arc<Flusher>, log: Arc<Log>, page_cache: bool, flaws: Flaws) -> Arc<Self> {
        let (flush_records, flush_ms) = (AtomicU64::new(u64::MAX), AtomicU64::new(u64::MAX));
        let (page_cache, id) = (AtomicBool::new(page_cache), log.id());
        let this = Arc::new(Self { flusher, log, page_cache, flush_records, flush_ms, flaws, queue: Mutex::default() });
        this.flusher.logs.lock().insert(id, Arc::downgrade(&this));
        this.set_page_cache(this.is_page_cache());
        this
    }

    /// Sets the topic's `flush.messages` and `flush.ms`, for page-cache durability. The append that makes `records`
    /// unsynced records waits for its sync; others are synced `ms` milliseconds later.
    pub fn set_intervals(&self, records: u64, ms: u64) {
        self.flush_records.store(records, Ordering::Relaxed);
        self.flush_ms.store(ms, Ordering::Relaxed);
    }

    /// Changes the durability of appends from now on.
    pub fn set_page_cache(&self, page_cache: bool) {
        self.page_cache.store(page_cache, Ordering::Relaxed);
        self.log.allow_small_flushes(self.small_flushes().is_some(), self.flaws);
    }

    fn small_flushes(&self) -> Option<&Arc<SmallFlushes<Self>>> {
        self.flusher.small.get().filter(|_| !self.is_page_cache())
    }

    /// Whether appends are acknowledged before they are synced.
    #[must_use]
    pub fn is_page_cache(&self) -> bool {
        self.page_cache.load(Ordering::Relaxed)
    }

    /// Takes an append of `records` in `bytes` bytes up to `last`, and calls `done` when it is durable. With page-cache
    /// durability it calls `done` at once, unless `must_sync` is set (memberships, blanks, commands).
    pub fn appended(self: &Arc<Self>, last: RaftIndex, (records, bytes): (u64, u64), must_sync: bool, done: Flushed) {
        if self.flusher.is_dead() {
            return done(Err(dead()));
        }
        let mut queue = self.lock();
        if queue.ended {
            drop(queue);
            return done(Err(ended()));
        }
        queue.dirty_bytes += bytes;
        queue.dirty_records += records;
        if self.flaws.has(Flaw::AckBeforeSync) {
            queue.wanted = true;
            self.start(queue);
            return done(Ok(()));
        }
        // Raft takes a completion for all entries before it, too: an unsynced append must not overtake one that waits.
        let overtakes = queue.awaited || !queue.pending.is_empty();
        let is_full = queue.dirty_records >= self.flush_records.load(Ordering::Relaxed);
        if must_sync || overtakes || is_full || !self.is_page_cache() {
            queue.pending.push_back((last, done));
            return self.start(queue);
        }
        queue.unsynced_ack = Some(last);
        queue.wanted |= queue.dirty_bytes >= PAGE_CACHE_DIRTY_BYTES_MAX;
        if queue.wanted {
            self.start(queue);
        } else {
            self.flush_in_time(queue);
        }
        done(Ok(()));
    }

    /// Waits until every append that awaits a sync is durable. Returns at once if there is none.
    ///
    /// # Errors
    /// As for an append.
    pub async fn await_pending(self: &Arc<Self>) -> io::Result<()> {
        let last = self.log.state().last.map_or(RaftIndex(0), |last| last.index);
        let (tell, told) = oneshot::channel();
        {
            let mut queue = self.lock();
            if queue.ended {
                return Err(ended());
            }
            if queue.pending.is_empty() && !queue.awaited {
                return Ok(());
            }
            queue.pending.push_back((last, Box::new(move |outcome| drop(tell.send(outcome)))));
            self.start(queue);
        }
        told.await.unwrap_or_else(|_| Err(ended()))
    }

    /// Returns whether everything that was acknowledged from the page cache is synced. If not, it is soon.
    #[must_use]
    pub fn has_synced_acks(self: &Arc<Self>) -> bool {
        let acked = self.lock().unsynced_ack;
        let state = self.log.state();
        let index = |id: Option<LogId>| id.map(|id| id.index);
        // What was truncated since needs no sync.
        let is_synced = acked.min(index(state.last)) <= index(state.flushed);
        if !is_synced {
            self.flush_soon();
        }
        is_synced
    }

    /// Flushes unsynced entries that no append waits for, in the background (page-cache logs).
    pub fn flush_soon(self: &Arc<Self>) {
        let mut queue = self.lock();
        if queue.dirty_bytes > 0 && !queue.ended && !self.flusher.is_dead() {
            queue.wanted = true;
            self.start(queue);
        }
    }

    /// Starts a timer for the topic's `flush.ms`, after which what was acknowledged from the page cache is synced. One
    /// timer is enough: its flush takes all that is unsynced.
    fn flush_in_time(self: &Arc<Self>, mut queue: crate::sync::MutexGuard<'_, Queue>) {
        let after = Duration::from_millis(self.flush_ms.load(Ordering::Relaxed));
        if after >= FLUSHED_ANYWAY || std::mem::replace(&mut queue.timed, true) {
            return;
        }
        drop(queue);
        let this = Arc::downgrade(self);
        drop(tokio::spawn(async move {
            tokio::time::sleep(after).await;
            if let Some(this) = this.upgrade() {
                this.lock().timed = false;
                this.flush_soon();
            }
        }));
    }

    fn lock(&self) -> crate::sync::MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    fn start(self: &Arc<Self>, mut queue: crate::sync::MutexGuard<'_, Queue>) {
        if queue.running {
            return;
        }
        queue.running = true;
        drop(queue);
        self.schedule();
    }

    /// The queue for the write-ahead log, if the next flush may be small.
    fn queue_if_small(&self) -> Option<&Arc<SmallFlushes<Self>>> {
        self.small_flushes().filter(|_| self.lock().dirty_bytes <= SMALL_FLUSH_BYTES)
    }

    /// Queues the next flush. `running` is set.
    fn schedule(self: &Arc<Self>) {
        let this = Arc::clone(self);
        match self.queue_if_small() {
            Some(small) => small.push(this),
            None => self.flusher.disk.offload(Lane::Flush, Box::new(move || this.run())),
        }
    }

    fn run(self: Arc<Self>) {
        for _ in 0..ROUNDS_PER_JOB {
            if !self.begin().is_some_and(|flush| self.sync(flush)) {
                return;
            }
            if self.queue_if_small().is_some() {
                break;
            }
        }
        self.schedule();
    }

    /// Syncs the log's own files, and ends the flush. Returns whether there is more to do.
    fn sync(&self, flush: Flush<Waiting>) -> bool {
        let began = Instant::now();
        let outcome = flush.plan.run();
        self.flusher.metrics.flushed(began.elapsed(), flush.bytes);
        self.finish(flush, outcome)
    }

    /// Ends a flush. Returns whether there is more to do.
    fn finish(&self, Flush { plan, bytes, waiting }: Flush<Waiting>, outcome: io::Result<()>) -> bool {
        let upto = plan.upto();
        let flushed = outcome.and_then(|()| self.log.end_flush(plan).map_err(io::Error::other));
        // Less than planned if the log was truncated meanwhile: the entries that stand there now may not be durable.
        let covered = |flushed: Option<LogId>| {
            if flushed >= Some(upto) { Covered::All } else { Covered::UpTo(flushed.map(|id| id.index)) }
        };
        self.acknowledge(waiting, flushed.map(covered), bytes)
    }

    /// Tells appends the outcome of their flush. Returns whether there is more to do.
    fn acknowledge(&self, captured: Waiting, outcome: io::Result<Covered>, dirty: u64) -> bool {
        let outcome = if self.flusher.is_dead() { Err(dead()) } else { outcome };
        let covered = match outcome {
            Ok(covered) => covered,
            Err(error) => return self.fail(captured, &error, dirty),
        };
        let is_covered = |index: RaftIndex| match covered {
            Covered::All => true,
            Covered::UpTo(end) => Some(index) <= end,
        };
        let (durable, late): (Waiting, Waiting) = captured.into_iter().partition(|(index, _)| is_covered(*index));
        durable.into_iter().for_each(|(_, done)| done(Ok(())));
        {
            let mut queue = self.lock();
            if !queue.ended {
                (queue.flushing, queue.awaited) = (false, false);
                late.into_iter().rev().for_each(|waiting| queue.pending.push_front(waiting));
                queue.running = queue.wanted || !queue.pending.is_empty();
                return queue.running;
            }
        }
        self.stop(late, ended)
    }

    /// See [`Flusher::end`]. Does not wait for a job that has not begun: it will find nothing to do.
    async fn end(&self) {
        let (refused, told) = {
            let mut queue = self.lock();
            queue.ended = true;
            let told = queue.flushing.then(|| {
                let (tell, told) = oneshot::channel();
                queue.flush_waiters.push(tell);
                told
            });
            (std::mem::take(&mut queue.pending), told)
        };
        refuse(refused, ended);
        if let Some(told) = told {
            // The sender is only dropped, when the flush has ended.
            drop(told.await);
        }
    }

    fn fail(&self, captured: Waiting, error: &io::Error, dirty: u64) -> bool {
        self.flusher.die(format!("sync {} bytes of partition {}: {error}", dirty, self.log.id()));
        self.stop(captured, || io::Error::new(error.kind(), error.to_string()))
    }

    /// Ends the job, with an error for all appends that wait. Returns that there is nothing more to do.
    fn stop(&self, captured: Waiting, error: impl Fn() -> io::Error) -> bool {
        let (rest, told) = {
            let mut queue = self.lock();
            (queue.running, queue.flushing) = (false, false);
            (std::mem::take(&mut queue.pending), std::mem::take(&mut queue.flush_waiters))
        };
        refuse(captured.into_iter().chain(rest), error);
        drop(told);
        false
    }
}

impl DirtyLog for LogFlusher {
    type Waiting = Waiting;

    fn begin(self: &Arc<Self>) -> Option<Flush<Waiting>> {
        // Before the plan: a later append is acknowledged by the next flush, whether this one covers it or not.
        let (waiting, bytes) = {
            let mut queue = self.lock();
            if queue.ended {
                queue.running = false;
                return None;
            }
            queue.flushing = true;
            queue.wanted = false;
            queue.dirty_records = 0;
            let captured = std::mem::take(&mut queue.pending);
            queue.awaited = !captured.is_empty();
            (captured, std::mem::take(&mut queue.dirty_bytes))
        };
        if let Some(plan) = self.log.begin_flush() {
            return Some(Flush { plan, bytes, waiting });
        }
        if self.acknowledge(waiting, Ok(Covered::All), bytes) {
            self.schedule();
        }
        None
    }

    fn sync_alone(self: Arc<Self>, flush: Flush<Waiting>) {
        let disk = Arc::clone(&self.flusher.disk);
        let job = move || {
            if self.sync(flush) {
                self.schedule();
            }
        };
        disk.offload(Lane::Flush, Box::new(job));
    }

    fn written(self: Arc<Self>, flush: Flush<Waiting>, outcome: io::Result<()>) {
        if self.finish(flush, outcome) {
            self.schedule();
        }
    }
}

fn refuse(waiting: impl IntoIterator<Item = (RaftIndex, Flushed)>, error: impl Fn() -> io::Error) {
    waiting.into_iter().for_each(|(_, done)| done(Err(error())));
}

/// The log was closed before an append was flushed: nothing has failed.
#[derive(Debug, thiserror::Error)]
#[error("the log is closed")]
struct Ended;

fn ended() -> io::Error {
    io::Error::other(Ended)
}

/// Whether an append was not flushed because its log was closed.
pub(super) fn is_ended(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<Ended>())
}

fn dead() -> io::Error {
    io::Error::other("an earlier sync failed: nothing is durable any more")
}

#[cfg(all(test, feature = "interleave"))]
#[path = "flusher_interleavings.rs"]
mod interleavings;

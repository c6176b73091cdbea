//! Group commit: makes appended entries durable for all of the broker's Raft groups.
//!
//! A log with unsynced entries is queued once on the disk's flush lane. A flush syncs everything
//! written before it, and acknowledges only the appends captured before its first sync began
//! (`acked-is-flushed`). Appends that arrive during a flush are covered by the next flush, without
//! a timer. With page-cache durability, appends are acknowledged immediately and synced once a size
//! or time threshold is reached. Only the append that reaches the topic's `flush.messages` waits
//! for the sync.
//!
//! A log with few unsynced bytes is queued for the write-ahead log instead (`small_flushes`). In
//! both cases, a log has at most one flush in progress.
//!
//! A failed flush is never retried, because the kernel reports a lost page only once. The flusher
//! stops acknowledging appends, and the fatal hook terminates the process.
//!
//! Callers must await [`Flusher::end`] before removing or reopening a log's files. Otherwise a
//! flush could find the files missing and treat that as a disk failure.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{LogId, PartitionId, RaftIndex};
use ottla_base::sync::Mutex;
use ottla_log::disk::{Disk, Lane};
use ottla_log::journal::Journal;
use ottla_log::wal::Wal;
use ottla_log::{Log, SMALL_FLUSH_BYTES};
use ottla_metrics::Metrics;
use smallvec::SmallVec;
use tokio::sync::oneshot;
use tokio::time::Duration;

use crate::blocking::on_disk;
use crate::deletions::Deletions;
use crate::disk_full::DiskFull;
use crate::pacer::{Kind, Pacer};
use crate::round;
use crate::small_flushes::{DirtyLog, Flush, SmallFlushes};

/// Called once per completed append, with the outcome of the sync that covers it.
pub type FlushCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// A fatal storage error. The process exits with code 74 (`EX_IOERR`).
#[derive(Clone, Debug)]
pub struct Fatal {
    /// A description of the failure, which is logged for the operator.
    pub reason: String,
}

/// Terminates the process, or the simulated host in a simulation. Called at most once per broker.
pub type FatalHook = Arc<dyn Fn(Fatal) + Send + Sync>;

/// The maximum number of unsynced bytes that a log with page-cache durability accumulates before a
/// background flush.
pub const PAGE_CACHE_DIRTY_BYTES_MAX: u64 = 64 << 20;

/// A `flush.ms` of at least this value needs no timer, because housekeeping flushes every log at
/// about this interval.
const HOUSEKEEPING_FLUSH_INTERVAL: Duration = Duration::from_secs(30);

/// The number of flushes that one job runs before it requeues itself, so that a busy log cannot
/// monopolize a thread.
const ROUNDS_PER_JOB: u32 = 4;

/// The flusher shared by all of a broker's Raft groups.
pub struct Flusher {
    disk: Arc<dyn Disk>,
    dead: AtomicBool,
    fatal: FatalHook,
    metrics: Arc<Metrics>,
    /// The queue of flushes that go through the write-ahead log. Unset if the data directory has no
    /// write-ahead log.
    small: OnceLock<Arc<SmallFlushes<LogFlusher>>>,
    pacer: Arc<Pacer>,
    deletions: Arc<Deletions>,
    /// The open logs, by partition.
    logs: Mutex<BTreeMap<PartitionId, Weak<LogFlusher>>>,
    /// The broker-wide count of bytes applied since each group's last checkpoint. A restart would
    /// replay this many bytes.
    pub replay_bytes: Arc<AtomicU64>,
    /// Tracks whether the disk is full.
    pub room: DiskFull,
    was_written: AtomicBool,
}

impl Flusher {
    /// Creates a flusher for `disk`. `fatal` is called when a sync fails.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, metrics: Arc<Metrics>, fatal: FatalHook) -> Arc<Self> {
        let (logs, replay_bytes, room) = (Mutex::default(), Arc::default(), DiskFull::default());
        Arc::new(Self {
            pacer: Pacer::new(Arc::clone(&disk)),
            deletions: Deletions::new(Arc::clone(&disk)),
            disk,
            dead: AtomicBool::new(false),
            fatal,
            metrics,
            small: OnceLock::new(),
            logs,
            replay_bytes,
            room,
            was_written: AtomicBool::new(false),
        })
    }

    /// Returns whether any log has been appended to since the last call.
    pub fn take_written(&self) -> bool {
        self.was_written.swap(false, Ordering::Relaxed)
    }

    /// Returns the broker's metrics.
    #[must_use]
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Makes a journal failure fatal to the process, like a failed log sync.
    #[must_use]
    pub fn watch(self: Arc<Self>, journal: &Journal) -> Arc<Self> {
        let dies = Arc::clone(&self);
        journal.on_failure(Box::new(move |reason| dies.die(reason)));
        self
    }

    /// Routes small flushes through the write-ahead log. Must be called once, before any log is
    /// opened.
    pub fn use_wal(self: &Arc<Self>, wal: Wal) {
        let this = Arc::downgrade(self);
        let die = Box::new(move |reason| {
            if let Some(this) = this.upgrade() {
                this.die(reason);
            }
        });
        self.small.get_or_init(|| {
            SmallFlushes::new(
                wal,
                Arc::clone(&self.disk),
                Arc::clone(&self.metrics),
                Arc::clone(&self.pacer),
                die,
            )
        });
    }

    /// Returns the write-ahead log, if there is one.
    pub fn wal(&self) -> Option<&Wal> {
        self.small.get().map(|small| small.wal())
    }

    /// Starts the background work that is due: recycling and erasing the write-ahead log, and
    /// deleting segments. Must be called every second.
    pub fn tidy_wal(&self) {
        if let Some(small) = self.small.get() {
            small.tidy();
        }
        self.pacer.tick();
    }

    /// Paces the deletion of segments for all logs of `journal`. The caller must then call
    /// [`Flusher::finish_deletions`] before it closes the logs.
    pub fn pace_deletions(self: &Arc<Self>, journal: &Journal) {
        self.pacer
            .register(Kind::Deletion, Arc::downgrade(&self.deletions));
        let this = Arc::downgrade(self);
        journal.set_removal_queue(Arc::new(move |removal| {
            if let Some(this) = this.upgrade() {
                this.deletions.push(removal, this.pacer.now());
                this.pacer.poll();
            }
        }));
    }

    /// Deletes the segments that are waiting for the pacer, of one log or of all.
    pub async fn finish_deletions(&self, log: Option<PartitionId>) {
        if self.deletions.has_pending(log) {
            let deletions = Arc::clone(&self.deletions);
            // If the disk has stopped, the next startup deletes the files.
            let _ = on_disk(&self.disk, Lane::Background, move || {
                deletions.delete(usize::MAX, log)
            })
            .await;
        }
    }

    /// Returns the time since the flusher was created.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        self.pacer.now()
    }

    /// Sets how long a write may wait for the disk before consumers' reads are slowed down. Without
    /// this call, they yield to any delay.
    pub fn set_latency_budget(&self, budget: Duration) {
        self.pacer.set_latency_budget(budget);
    }

    /// Announces a consumer's read of `bytes` from disk, and returns how long it should wait so as
    /// not to delay syncs.
    #[must_use]
    pub fn pause_before_read(&self, bytes: u64) -> Duration {
        let pause = self.pacer.pause_before_read(bytes);
        self.metrics.read_pauses.inc_by(pause.as_secs_f64());
        pause
    }

    /// Returns how long the disk has spent on paced work.
    #[must_use]
    pub fn paced_time(&self) -> Duration {
        self.pacer.busy_time()
    }

    /// Closes the write-ahead log, if there is one. Blocks.
    ///
    /// # Errors
    /// Returns the errors of [`Wal::close`].
    pub fn close_wal(&self) -> io::Result<()> {
        self.small.get().map_or(Ok(()), |small| small.close())
    }

    /// Returns whether a sync has failed, after which the broker must not serve any reads or
    /// writes.
    #[must_use]
    pub fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Acquire)
    }

    /// Stops all acknowledgments and calls the fatal hook. Only the first call has an effect.
    pub fn die(&self, reason: String) {
        if !self.dead.swap(true, Ordering::AcqRel) {
            (self.fatal)(Fatal { reason });
        }
    }

    /// Stops flushing a log. On return, no flush is in progress, none will start, and unflushed
    /// appends have failed. The write-ahead log no longer has any records for the log, unless the
    /// flusher [has failed](Flusher::is_dead).
    pub async fn end(&self, id: PartitionId) {
        self.end_flushes(id).await;
        if let Some(small) = self.small.get()
            && let Err(error) = small.forget(id).await
        {
            self.die(format!("failed to drain the write-ahead log: {error}"));
        }
    }

    /// Like [`Flusher::end`], but for a partition of a deleted topic. The log is never reopened, so
    /// this skips draining the write-ahead log, which would sync the segments of all other
    /// partitions.
    pub async fn end_deleted(&self, id: PartitionId) {
        self.end_flushes(id).await;
        if let Some(wal) = self.wal() {
            wal.forget_deleted(id);
        }
    }

    async fn end_flushes(&self, id: PartitionId) {
        let Some(log) = self.logs.lock().get(&id).cloned() else {
            return;
        };
        if let Some(open) = log.upgrade() {
            open.end().await;
        }
        let mut logs = self.logs.lock();
        if logs.get(&id).is_some_and(|now| now.ptr_eq(&log)) {
            logs.remove(&id);
        }
    }
}

/// The appends that a completed flush has made durable, out of those captured before it started.
enum FlushCoverage {
    /// All captured appends that are still in the log. Truncated appends may safely be acknowledged
    /// too, because their leader is deposed and a newer leader only receives acknowledgments for
    /// entries that it sent itself.
    All,
    /// Only the appends up to this index.
    UpTo(Option<RaftIndex>),
}

/// Appends that are waiting for a sync, each with the index of its last entry.
type Waiting = SmallVec<(RaftIndex, FlushCallback), 2>;

#[derive(Default)]
struct FlushQueue {
    pending: Waiting,
    /// Set while a flush job for this log is queued or running. There is at most one such job.
    running: bool,
    /// Set while the log's flush job is performing a flush.
    flushing: bool,
    /// Set when the log is closed, after which no flush starts.
    ended: bool,
    /// Senders that are dropped when the current flush finishes, which wakes [`Flusher::end`].
    flush_waiters: Vec<oneshot::Sender<()>>,
    /// Set while the running flush has callbacks to complete.
    awaited: bool,
    /// Set when a flush is requested even though no append is waiting for it.
    wanted: bool,
    dirty_bytes: u64,
    dirty_records: u64,
    /// The highest index that was acknowledged from the page cache.
    unsynced_ack: Option<RaftIndex>,
    /// Set while a timer runs for the topic's `flush.ms`.
    timed: bool,
}

/// The flush state of one log, including its appends that are not yet durable.
pub struct LogFlusher {
    flusher: Arc<Flusher>,
    log: Arc<Log>,
    page_cache: AtomicBool,
    /// The topic's `flush.messages` and `flush.ms`.
    flush_records: AtomicU64,
    flush_ms: AtomicU64,
    has_flushed: AtomicBool,
    /// The bug that is planted for testing, if any.
    pub flaws: Flaws,
    queue: Mutex<FlushQueue>,
}

impl LogFlusher {
    /// Registers a log. With `page_cache`, appends are acknowledged before they are synced.
    #[must_use]
    pub fn new(flusher: Arc<Flusher>, log: Arc<Log>, page_cache: bool, flaws: Flaws) -> Arc<Self> {
        let (flush_records, flush_ms) = (AtomicU64::new(u64::MAX), AtomicU64::new(u64::MAX));
        let (page_cache, id) = (AtomicBool::new(page_cache), log.id());
        let this = Arc::new(Self {
            flusher,
            log,
            page_cache,
            flush_records,
            flush_ms,
            has_flushed: AtomicBool::new(false),
            flaws,
            queue: Mutex::default(),
        });
        this.flusher.logs.lock().insert(id, Arc::downgrade(&this));
        this.set_page_cache(this.is_page_cache());
        this
    }

    /// Sets the topic's `flush.messages` and `flush.ms`, which apply under page-cache durability.
    /// The append that brings the unsynced record count to `records` waits for a sync. Other
    /// appends are synced after `ms` milliseconds.
    pub fn set_intervals(&self, records: u64, ms: u64) {
        self.flush_records.store(records, Ordering::Relaxed);
        self.flush_ms.store(ms, Ordering::Relaxed);
    }

    /// Switches between page-cache and fsync durability for subsequent appends.
    pub fn set_page_cache(&self, page_cache: bool) {
        self.page_cache.store(page_cache, Ordering::Relaxed);
        let wal = self.small_flushes().map(|it| it.wal());
        self.log.allow_small_flushes(wal.is_some(), self.flaws);
        self.log
            .buffer_appends(wal.map(|it| Arc::clone(it.tails())));
    }

    fn small_flushes(&self) -> Option<&Arc<SmallFlushes<Self>>> {
        self.flusher.small.get().filter(|_| !self.is_page_cache())
    }

    /// Returns whether appends are acknowledged before they are synced.
    #[must_use]
    pub fn is_page_cache(&self) -> bool {
        self.page_cache.load(Ordering::Relaxed)
    }

    /// Returns whether a flush has finished since the last call to [`LogFlusher::take_flushed`].
    #[must_use]
    pub fn has_flushed(&self) -> bool {
        self.has_flushed.load(Ordering::Relaxed)
    }

    /// Like [`LogFlusher::has_flushed`], but also clears the flag.
    #[must_use]
    pub fn take_flushed(&self) -> bool {
        self.has_flushed.swap(false, Ordering::Relaxed)
    }

    /// Registers an append that ends at index `last`, and calls `done` when it is durable. With
    /// page-cache durability, `done` is called immediately unless `must_sync` is set, as it is for
    /// membership, blank and command entries.
    pub fn appended(
        self: &Arc<Self>,
        last: RaftIndex,
        (records, bytes): (u64, u64),
        must_sync: bool,
        done: FlushCallback,
    ) {
        // All shards share the flag, so it is written only when it changes.
        if !self.flusher.was_written.load(Ordering::Relaxed) {
            self.flusher.was_written.store(true, Ordering::Relaxed);
        }
        if self.flusher.is_dead() {
            return done(Err(sync_failed_error()));
        }
        // An append that began before a change of durability may not be in the page cache.
        let must_sync = must_sync || !self.is_page_cache() || self.log.has_tail();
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

        // Raft treats a completion as covering all earlier entries, so an unsynced append must not
        // be acknowledged ahead of one that is waiting for a sync.
        let overtakes = queue.awaited || !queue.pending.is_empty();
        let is_full = queue.dirty_records >= self.flush_records.load(Ordering::Relaxed);
        if must_sync || overtakes || is_full {
            queue.pending.push((last, done));
            return self.start(queue);
        }

        queue.unsynced_ack = queue.unsynced_ack.max(Some(last));
        queue.wanted |= queue.dirty_bytes >= PAGE_CACHE_DIRTY_BYTES_MAX;
        if queue.wanted {
            self.start(queue);
        } else {
            self.start_flush_timer(queue);
        }
        done(Ok(()));
    }

    /// Advances the log's verification period, so that the next append does not count as expired.
    pub fn before_append(&self) {
        self.log.expire_verifications(self.flusher.uptime());
    }

    /// Like [`LogFlusher::appended`], for entries that were registered before. Calls `done`
    /// immediately if they are durable and no other append is waiting.
    pub fn appended_again(self: &Arc<Self>, last: RaftIndex, must_sync: bool, done: FlushCallback) {
        let is_flushed = self.log.state().flushed.is_some_and(|id| id.index >= last);
        let is_idle = {
            let queue = self.lock();
            queue.pending.is_empty() && !queue.awaited && !queue.ended
        };
        if is_flushed && is_idle && !self.flusher.is_dead() {
            return done(Ok(()));
        }
        self.appended(last, (0, 0), must_sync, done);
    }

    /// Waits until all appends that are waiting for a sync are durable. Returns immediately if
    /// there are none.
    ///
    /// # Errors
    /// Fails if the log is closed or a sync has failed.
    pub async fn await_pending(self: &Arc<Self>) -> io::Result<()> {
        let last = self
            .log
            .state()
            .last
            .map_or(RaftIndex(0), |last| last.index);
        let (tell, told) = oneshot::channel();
        {
            let mut queue = self.lock();
            if queue.ended {
                return Err(ended());
            }
            if queue.pending.is_empty() && !queue.awaited {
                return Ok(());
            }
            queue
                .pending
                .push((last, Box::new(move |outcome| drop(tell.send(outcome)))));
            self.start(queue);
        }
        told.await.unwrap_or_else(|_| Err(ended()))
    }

    /// Returns whether all appends acknowledged from the page cache are synced. If they are not,
    /// schedules a flush.
    #[must_use]
    pub fn has_synced_acks(self: &Arc<Self>) -> bool {
        let acked = self.lock().unsynced_ack;
        let state = self.log.state();
        let index = |id: Option<LogId>| id.map(|id| id.index);
        // Entries that have since been truncated need no sync.
        let is_synced = acked.min(index(state.last)) <= index(state.flushed);
        if !is_synced {
            self.flush_soon();
        }
        is_synced
    }

    /// Schedules a background flush of unsynced entries that no append is waiting for. Used with
    /// page-cache durability.
    pub fn flush_soon(self: &Arc<Self>) {
        let mut queue = self.lock();
        if queue.dirty_bytes > 0 && !queue.ended && !self.flusher.is_dead() {
            queue.wanted = true;
            self.start(queue);
        }
    }

    /// Starts a `flush.ms` timer that syncs the appends acknowledged from the page cache. One timer
    /// per log is enough, because its flush covers all unsynced entries.
    fn start_flush_timer(
        self: &Arc<Self>,
        mut queue: ottla_base::sync::MutexGuard<'_, FlushQueue>,
    ) {
        let after = Duration::from_millis(self.flush_ms.load(Ordering::Relaxed));
        if after >= HOUSEKEEPING_FLUSH_INTERVAL || std::mem::replace(&mut queue.timed, true) {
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

    fn lock(&self) -> ottla_base::sync::MutexGuard<'_, FlushQueue> {
        self.queue.lock()
    }

    fn start(self: &Arc<Self>, mut queue: ottla_base::sync::MutexGuard<'_, FlushQueue>) {
        if queue.running {
            return;
        }
        queue.running = true;
        let bytes = queue.dirty_bytes;
        drop(queue);
        self.schedule_for(bytes);
    }

    /// Returns the write-ahead log's queue if a flush of `bytes` is small enough to use it.
    fn queue_if_small(&self, bytes: u64) -> Option<&Arc<SmallFlushes<Self>>> {
        self.small_flushes().filter(|_| bytes <= SMALL_FLUSH_BYTES)
    }

    /// Queues the next flush. The caller must have set `running`.
    fn schedule(self: &Arc<Self>) {
        let bytes = self.lock().dirty_bytes;
        self.schedule_for(bytes);
    }

    fn schedule_for(self: &Arc<Self>, bytes: u64) {
        let this = Arc::clone(self);
        match self.queue_if_small(bytes) {
            Some(small) => small.push(this),
            None => self
                .flusher
                .disk
                .offload(Lane::Flush, Box::new(move || this.run())),
        }
    }

    fn run(self: Arc<Self>) {
        for _ in 0..ROUNDS_PER_JOB {
            if !self.begin().is_some_and(|flush| self.sync(flush)) {
                return;
            }
            let bytes = self.lock().dirty_bytes;
            if self.queue_if_small(bytes).is_some() {
                break;
            }
        }
        self.schedule();
    }

    /// Syncs the log's segment files and completes the flush. Returns whether another flush is
    /// needed.
    fn sync(&self, flush: Flush<Waiting>) -> bool {
        let (outcome, took) = self.flusher.pacer.flush(flush.bytes, || flush.plan.run());
        self.flusher.metrics.flushed(took, flush.bytes);
        let has_more = self.finish(flush, outcome);
        self.flusher.pacer.poll();
        has_more
    }

    /// Completes a flush. Returns whether another flush is needed.
    fn finish(
        &self,
        Flush {
            plan,
            bytes,
            waiting,
        }: Flush<Waiting>,
        outcome: io::Result<()>,
    ) -> bool {
        let upto = plan.upto();
        let flushed = outcome.and_then(|()| self.log.end_flush(plan).map_err(io::Error::other));
        self.has_flushed.store(true, Ordering::Relaxed);
        // The flush covers less than planned if the log was truncated in the meantime, because the
        // entries that replaced the truncated ones may not be durable.
        let covered = |flushed: Option<LogId>| {
            if flushed >= Some(upto) {
                FlushCoverage::All
            } else {
                FlushCoverage::UpTo(flushed.map(|id| id.index))
            }
        };
        self.acknowledge(waiting, flushed.map(covered), bytes)
    }

    /// Reports the outcome of a flush to the waiting appends. Returns whether another flush is
    /// needed.
    fn acknowledge(
        &self,
        captured: Waiting,
        outcome: io::Result<FlushCoverage>,
        dirty: u64,
    ) -> bool {
        let outcome = if self.flusher.is_dead() {
            Err(sync_failed_error())
        } else {
            outcome
        };
        let covered = match outcome {
            Ok(covered) => covered,
            Err(error) => return self.fail(captured, &error, dirty),
        };

        let is_covered = |index: RaftIndex| match covered {
            FlushCoverage::All => true,
            FlushCoverage::UpTo(end) => Some(index) <= end,
        };
        let mut late = Waiting::new();
        round::run(|| {
            for (index, done) in captured {
                match is_covered(index) {
                    true => done(Ok(())),
                    false => late.push((index, done)),
                }
            }
        });

        {
            let mut queue = self.lock();
            if !queue.ended {
                (queue.flushing, queue.awaited) = (false, false);
                if !late.is_empty() {
                    queue.pending.splice(..0, late);
                }
                queue.running = queue.wanted || !queue.pending.is_empty();
                return queue.running;
            }
        }
        self.stop(late, ended)
    }

    /// Implements [`Flusher::end`] for this log. Does not wait for a job that is only queued,
    /// because that job will find the log closed.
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
        fail_appends(refused, ended);
        if let Some(told) = told {
            // Nothing is sent on this channel. The sender is dropped when the flush finishes.
            drop(told.await);
        }
    }

    fn fail(&self, captured: Waiting, error: &io::Error, dirty: u64) -> bool {
        self.flusher.die(format!(
            "failed to sync {} bytes of partition {}: {error}",
            dirty,
            self.log.id()
        ));
        self.stop(captured, || io::Error::new(error.kind(), error.to_string()))
    }

    /// Stops the flush job and fails all waiting appends. Always returns `false`, meaning that no
    /// further flush is needed.
    fn stop(&self, captured: Waiting, error: impl Fn() -> io::Error) -> bool {
        let (rest, told) = {
            let mut queue = self.lock();
            (queue.running, queue.flushing) = (false, false);
            (
                std::mem::take(&mut queue.pending),
                std::mem::take(&mut queue.flush_waiters),
            )
        };
        fail_appends(captured.into_iter().chain(rest), error);
        drop(told);
        false
    }
}

impl DirtyLog for LogFlusher {
    type Waiting = Waiting;

    fn begin(self: &Arc<Self>) -> Option<Flush<Waiting>> {
        // Capture the waiting appends before planning the flush. A later append is acknowledged by
        // the next flush, even if this one happens to cover it.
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
            return Some(Flush {
                plan,
                bytes,
                waiting,
            });
        }
        if self.acknowledge(waiting, Ok(FlushCoverage::All), bytes) {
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

fn fail_appends(
    waiting: impl IntoIterator<Item = (RaftIndex, FlushCallback)>,
    error: impl Fn() -> io::Error,
) {
    waiting.into_iter().for_each(|(_, done)| done(Err(error())));
}

/// The log was closed before an append was flushed. This is not a storage failure.
#[derive(Debug, thiserror::Error)]
#[error("the log is closed")]
struct LogClosed;

fn ended() -> io::Error {
    io::Error::other(LogClosed)
}

/// Returns whether `error` means that the log was closed before the append was flushed.
pub fn is_log_closed(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<LogClosed>())
}

fn sync_failed_error() -> io::Error {
    io::Error::other("an earlier sync failed, so writes can no longer be made durable")
}

#[cfg(test)]
mod interleavings;
#[cfg(test)]
mod pacing_tests;

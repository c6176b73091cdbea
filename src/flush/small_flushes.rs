//! Group commit across logs: pending small flushes of all logs are batched into one write-ahead log
//! frame.
//!
//! A single job writes the frames in sequence. Flushes that arrive during a write go into the next
//! frame, without a timer.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use ottla_log::FlushPlan;
use ottla_log::disk::{Disk, Lane};
use ottla_log::wal::Wal;
use ottla_metrics::Metrics;
use tokio::time::Instant;

use crate::blocking::on_disk;
use crate::round;

/// No more logs are added to a frame once it reaches this size, because every log in a frame waits
/// for the whole frame.
const FRAME_BYTES: u64 = 1 << 20;
/// The number of frames that one job writes before it requeues itself on the disk.
const FRAMES_PER_JOB: u32 = 64;

/// Under load, the WAL is drained on every Nth call to [`SmallFlushes::tidy`]. The kernel writes
/// back a segment's dirty pages after about 30 seconds, and only a sync reveals that a writeback
/// failed. Draining also bounds how long deleted records remain in the WAL files.
const DRAIN_EVERY: u32 = 30;

/// A flush in progress.
pub(super) struct Flush<T> {
    pub(super) plan: FlushPlan,
    pub(super) bytes: u64,
    /// The appends that are waiting for this flush.
    pub(super) waiting: T,
}

/// A log that is due to be flushed.
pub(super) trait DirtyLog: Send + Sync + 'static {
    type Waiting;

    /// Begins a flush, if there is anything to sync.
    fn begin(self: &Arc<Self>) -> Option<Flush<Self::Waiting>>;
    /// Schedules a separate job that syncs the log's segment files and completes the flush.
    fn sync_alone(self: Arc<Self>, flush: Flush<Self::Waiting>);
    /// Completes a flush that was written to the write-ahead log.
    fn written(self: Arc<Self>, flush: Flush<Self::Waiting>, outcome: io::Result<()>);
}

/// The queue of logs that are waiting to be flushed through the write-ahead log.
pub(super) struct SmallFlushes<L> {
    wal: Wal,
    disk: Arc<dyn Disk>,
    metrics: Arc<Metrics>,
    /// Terminates the process with the given reason.
    die: Box<dyn Fn(String) + Send + Sync>,
    queue: Mutex<Queue<L>>,
    /// Whether a frame was written since the last [`SmallFlushes::tidy`].
    is_busy: AtomicBool,
    is_tidying: AtomicBool,
    tidied: AtomicU32,
}

struct Queue<L> {
    logs: VecDeque<Arc<L>>,
    /// Set while the job is queued or running.
    running: bool,
}

impl<L: DirtyLog> SmallFlushes<L> {
    pub(super) fn new(
        wal: Wal,
        disk: Arc<dyn Disk>,
        metrics: Arc<Metrics>,
        die: Box<dyn Fn(String) + Send + Sync>,
    ) -> Arc<Self> {
        let queue = Mutex::new(Queue {
            logs: VecDeque::new(),
            running: false,
        });
        Arc::new(Self {
            wal,
            disk,
            metrics,
            die,
            queue,
            is_busy: false.into(),
            is_tidying: false.into(),
            tidied: 1.into(),
        })
    }

    /// Queues a log for the next frame.
    pub(super) fn push(self: &Arc<Self>, log: Arc<L>) {
        let mut queue = self.queue.lock();
        queue.logs.push_back(log);
        if !queue.running {
            drop(queue);
            let this = Arc::clone(self);
            round::at_end(move || this.start());
        }
    }

    /// Starts the job unless it is running. The first round to end does so, so that a slow round on
    /// one thread does not delay the logs of another.
    fn start(self: &Arc<Self>) {
        let mut queue = self.queue.lock();
        if !queue.logs.is_empty() && !std::mem::replace(&mut queue.running, true) {
            drop(queue);
            self.offload(Self::run);
        }
    }

    fn offload(self: &Arc<Self>, job: impl FnOnce(&Arc<Self>) + Send + 'static) {
        let this = Arc::clone(self);
        self.disk.offload(Lane::Flush, Box::new(move || job(&this)));
    }

    fn run(self: &Arc<Self>) {
        for _ in 0..FRAMES_PER_JOB {
            self.write_frame();
            if self.wal.take_full() {
                self.offload(|this| drop(this.or_die(Wal::recycle)));
            }
            let mut queue = self.queue.lock();
            if queue.logs.is_empty() {
                queue.running = false;
                return;
            }
        }
        self.offload(Self::run);
    }

    fn write_frame(&self) {
        let (mut flushes, mut bytes) = (Vec::new(), 0);
        while bytes < FRAME_BYTES {
            let Some(log) = self.queue.lock().logs.pop_front() else {
                break;
            };
            match log.begin() {
                Some(flush) if flush.plan.is_small() => {
                    bytes += flush.bytes;
                    flushes.push((log, flush));
                }
                Some(flush) => log.sync_alone(flush),
                None => {}
            }
        }
        if flushes.is_empty() {
            return;
        }

        let began = Instant::now();
        let mut plans: Vec<_> = flushes
            .iter_mut()
            .map(|(_, flush)| &mut flush.plan)
            .collect();
        let written = self.or_die(|wal| wal.write(&mut plans));
        if let Ok(true) = written {
            self.is_busy.store(true, Ordering::Relaxed);
            self.metrics.flushed_to_wal(began.elapsed(), bytes);
        }

        round::run(|| {
            for (log, flush) in flushes {
                match &written {
                    Ok(true) => log.written(flush, Ok(())),
                    Ok(false) => log.sync_alone(flush),
                    Err(error) => log.written(flush, Err(io::Error::other(error.to_string()))),
                }
            }
        });
    }

    fn or_die<T>(&self, work: impl FnOnce(&Wal) -> io::Result<T>) -> io::Result<T> {
        work(&self.wal)
            .inspect_err(|error| (self.die)(format!("the write-ahead log failed: {error}")))
    }

    /// Releases removed segments. Also drains and erases the write-ahead log if nothing was written
    /// since the last call.
    pub(super) fn tidy(self: &Arc<Self>) {
        let is_busy = self.is_busy.swap(false, Ordering::Relaxed);
        if self.wal.is_erased() || self.is_tidying.swap(true, Ordering::Relaxed) {
            return;
        }
        self.offload(move |this| {
            this.wal.forget_removed();
            if !is_busy
                || this
                    .tidied
                    .fetch_add(1, Ordering::Relaxed)
                    .is_multiple_of(DRAIN_EVERY)
            {
                drop(this.or_die(Wal::erase));
            }
            this.is_tidying.store(false, Ordering::Relaxed);
        });
    }

    /// Waits until the write-ahead log has no records for a partition. The partition's flushes must
    /// already be stopped.
    pub(super) async fn forget(self: &Arc<Self>, partition: PartitionId) -> io::Result<()> {
        if !self.wal.has_records_of(partition) {
            return Ok(());
        }
        let this = Arc::clone(self);
        // Check again on the disk thread, because one drain covers all partitions that are closed
        // together.
        let drain = move || {
            if this.wal.has_records_of(partition) {
                this.or_die(Wal::drain)
            } else {
                Ok(())
            }
        };
        on_disk(&self.disk, Lane::Background, drain)
            .await
            .map_err(io::Error::other)?
    }

    pub(super) fn wal(&self) -> &Wal {
        &self.wal
    }

    /// Closes the write-ahead log with [`Wal::close`]. An error is fatal to the process.
    pub(super) fn close(&self) -> io::Result<()> {
        self.or_die(Wal::close)
    }
}

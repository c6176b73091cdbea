//! Group commit across logs: pending small flushes of all logs are batched into one write-ahead log
//! frame.
//!
//! A single job writes the frames in sequence. Flushes that arrive during a write go into the next
//! frame, which starts at once unless the device stalls (`frame_policy`).

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use ottla_log::disk::{Disk, Lane};
use ottla_log::wal::Wal;
use ottla_log::{Backlog, FlushPlan};
use ottla_metrics::Metrics;
use tokio::time::Duration;

use crate::blocking::on_disk;
use crate::frame_policy::{FrameGap, is_frame_cheaper};
use crate::pacer::{Kind, PacedWork, Pacer};
use crate::round;

/// No more logs are added to a frame once it fills this part of a WAL file, because every log in a
/// frame waits for the whole frame.
const FRAME_PART: u64 = 8;
/// The number of frames that one job writes before it requeues itself on the disk.
const FRAMES_PER_JOB: u32 = 64;

/// A flush in progress.
pub(super) struct Flush<T> {
    pub(super) plan: FlushPlan,
    pub(super) bytes: u64,
    /// The appends that are waiting for this flush.
    pub(super) waiting: T,
}

/// A log that is due to be flushed.
pub(super) trait DirtyLog: Send + Sync + 'static {
    type Waiting: Send;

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
    pacer: Arc<Pacer>,
    is_tidying: AtomicBool,
    is_erasure_late: AtomicBool,
}

struct Queue<L> {
    logs: VecDeque<Arc<L>>,
    /// Set while the job is queued or running.
    running: bool,
    /// The thread whose round will start the job.
    scheduled_by: Option<usize>,
    gap: FrameGap,
}

impl<L: DirtyLog> SmallFlushes<L> {
    pub(super) fn new(
        wal: Wal,
        disk: Arc<dyn Disk>,
        metrics: Arc<Metrics>,
        pacer: Arc<Pacer>,
        die: Box<dyn Fn(String) + Send + Sync>,
    ) -> Arc<Self> {
        let queue = Mutex::new(Queue {
            logs: VecDeque::new(),
            running: false,
            scheduled_by: None,
            gap: FrameGap::default(),
        });
        let this = Arc::new(Self {
            wal,
            disk,
            metrics,
            die,
            queue,
            pacer,
            is_tidying: false.into(),
            is_erasure_late: false.into(),
        });
        for kind in [Kind::Writeback, Kind::Recycling, Kind::Erasure] {
            this.pacer.register(kind, Arc::downgrade(&this));
        }
        this
    }

    /// Queues a log for the next frame.
    pub(super) fn push(self: &Arc<Self>, log: Arc<L>) {
        let mut queue = self.queue.lock();
        queue.logs.push_back(log);
        let me = round::thread_key();
        if !queue.running && queue.scheduled_by.replace(me) != Some(me) {
            drop(queue);
            let this = Arc::clone(self);
            round::at_end(move || this.start());
        }
    }

    /// Starts the job unless it is running. The first round to end does so, so that a slow round on
    /// one thread does not delay the logs of another.
    fn start(self: &Arc<Self>) {
        let mut queue = self.queue.lock();
        queue.scheduled_by = None;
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
            if let Some(next_start) = self.write_frame() {
                self.disk.pause(next_start.saturating_sub(self.pacer.now()));
            }
            let mut queue = self.queue.lock();
            if queue.logs.is_empty() {
                queue.running = false;
                return;
            }
        }
        self.offload(Self::run);
    }

    /// Flushes the queued logs. Returns the earliest start of the next frame, if it has to wait.
    fn write_frame(&self) -> Option<Duration> {
        let mut logs = VecDeque::new();
        let (mut flushes, mut bytes) = (Vec::new(), 0);
        let bytes_max = self.wal.file_bytes() / FRAME_PART;
        while bytes <= bytes_max {
            if logs.is_empty() {
                logs.extend(self.queue.lock().logs.drain(..));
                flushes.reserve(logs.len());
            }
            let Some(log) = logs.pop_front() else {
                break;
            };
            match log.begin() {
                Some(flush) if flush.plan.is_small() => {
                    bytes += flush.plan.wal_bytes();
                    flushes.push((log, flush));
                }
                Some(flush) => log.sync_alone(flush),
                None => {}
            }
        }
        if !logs.is_empty() {
            let queued = &mut self.queue.lock().logs;
            logs.append(queued);
            *queued = logs;
        }
        if !is_frame_cheaper(flushes.len(), bytes) {
            flushes
                .into_iter()
                .for_each(|(log, flush)| log.sync_alone(flush));
            return None;
        }

        let began = self.pacer.now();
        let mut plans: Vec<_> = flushes
            .iter_mut()
            .map(|(_, flush)| &mut flush.plan)
            .collect();
        let write = || self.or_die(|wal| wal.write(&mut plans));
        let (written, took) = self.pacer.flush(bytes, write);
        let mut next_start = None;
        if let Ok(true) = written {
            self.metrics.flushed_to_wal(took, bytes);
            let queue = &mut *self.queue.lock();
            let start = queue.gap.next_start(began, took, queue.logs.is_empty());
            next_start = (start > began + took).then_some(start);
        }

        let complete = move || {
            for (log, flush) in flushes {
                match &written {
                    Ok(true) => log.written(flush, Ok(())),
                    Ok(false) => log.sync_alone(flush),
                    Err(error) => log.written(flush, Err(io::Error::other(error.to_string()))),
                }
            }
        };
        if bytes > bytes_max {
            // The writer is the bottleneck, so it goes straight on to the next frame.
            self.disk
                .offload(Lane::Flush, Box::new(move || round::run(complete)));
        } else {
            round::run(complete);
        }
        self.pacer.poll();
        next_start
    }

    fn or_die<T>(&self, work: impl FnOnce(&Wal) -> io::Result<T>) -> io::Result<T> {
        work(&self.wal)
            .inspect_err(|error| (self.die)(format!("the write-ahead log failed: {error}")))
    }

    /// Advances the write-ahead log's clock, releases removed segments and plans the next writeback.
    pub(super) fn tidy(self: &Arc<Self>) {
        let (counts, metrics) = (self.wal.tick(self.pacer.now()), &self.metrics.wal);
        metrics.record_bytes.inc_by(counts.record_bytes);
        metrics.header_bytes.inc_by(counts.header_bytes);
        metrics.padding_bytes.inc_by(counts.padding_bytes);
        metrics.zero_bytes.inc_by(counts.zero_bytes);
        metrics.fallbacks.inc_by(counts.fallbacks);

        if let Some(error) = self.wal.tails().failure() {
            (self.die)(format!("failed to write a segment: {error}"));
        }

        let is_late = self.wal.is_erasure_late();
        if !self.is_erasure_late.swap(is_late, Ordering::Relaxed) && is_late {
            tracing::warn!(
                "the write-ahead log has records older than 60 s; the disk is too slow or too full to erase them"
            );
        }

        if self.wal.is_empty() || self.is_tidying.swap(true, Ordering::Relaxed) {
            return;
        }
        self.offload(move |this| {
            this.wal.forget_removed();
            this.wal.plan_writeback();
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

impl<L: DirtyLog> PacedWork for SmallFlushes<L> {
    fn backlog(&self, kind: Kind, _: Duration) -> Option<Backlog> {
        match kind {
            Kind::Writeback => self.wal.writeback_backlog(),
            Kind::Recycling => self.wal.recycle_backlog(),
            _ => self.wal.erase_backlog(),
        }
    }

    fn step(&self, kind: Kind, bytes: u64) -> bool {
        let outcome = self.or_die(|wal| match kind {
            Kind::Writeback => wal.writeback_step(bytes),
            Kind::Recycling => wal.recycle_step(bytes),
            _ => wal.erase_step(bytes),
        });
        outcome.is_ok()
    }
}

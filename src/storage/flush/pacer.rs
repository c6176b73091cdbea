//! Spreads a disk's background work over the time until its deadline (decision 18).
//!
//! The pacer has no timer of its own. It looks for due work after each flush and each step, and on
//! a tick every second. A job is submitted only when it is due, so none waits on a disk thread.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};

use ottla_base::sync::Mutex;
use ottla_log::Backlog;
use ottla_log::disk::{Disk, Lane};
use tokio::time::{Duration, Instant};

use crate::cold_reads::ColdReads;

/// The unit of work. It occupies a device for about as long as a sync.
pub(crate) const STEP_BYTES: u64 = 256 << 10;
/// A step is due at least this often, so that work with a distant deadline does not pile up.
const STEP_INTERVAL_MAX: Duration = Duration::from_millis(64);
/// The step on an idle disk. It is limited because clients may return at any time.
const IDLE_STEP_BYTES: u64 = 4 << 20;

/// The kinds of work. Each has at most one step in progress, and none waits for another.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Writeback,
    Recycling,
    Erasure,
    Deletion,
}

/// Work that can be done in steps.
pub(crate) trait PacedWork: Send + Sync {
    /// Returns the remaining work, if any. Must not block.
    fn backlog(&self, kind: Kind, now: Duration) -> Option<Backlog>;
    /// Does about `bytes` of the work. Returns `false` after a fatal error.
    fn step(&self, kind: Kind, bytes: u64) -> bool;
}

pub(crate) struct Pacer {
    disk: Arc<dyn Disk>,
    started: Instant,
    /// Indexed by [`Kind`].
    tracks: [Track; 4],
    /// The number of ticks since the last flush.
    quiet_ticks: AtomicU32,
    /// The flushes in progress. A stalled disk is not idle.
    flushes: AtomicU32,
    busy_micros: AtomicU64,
    cold_reads: Mutex<ColdReads>,
}

#[derive(Default)]
struct Track {
    work: OnceLock<Weak<dyn PacedWork>>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    is_running: bool,
    /// The steps so far cover the time until here.
    covered: Duration,
}

impl Progress {
    /// Begins a step and returns its size, if one is due.
    fn begin(&mut self, backlog: Option<Backlog>, now: Duration, is_idle: bool) -> Option<u64> {
        let Some(backlog) = backlog else {
            self.covered = self.covered.max(now.saturating_sub(STEP_INTERVAL_MAX));
            return None;
        };
        let least = if is_idle { IDLE_STEP_BYTES } else { 0 };
        let steps = due_bytes(backlog, self.covered, now).max(least) / STEP_BYTES;
        if steps == 0 || self.is_running {
            return None;
        }
        (self.is_running, self.covered) = (true, now);
        Some(steps * STEP_BYTES)
    }
}

/// Returns the share of the backlog that belongs to the time from `since` until `now`.
fn due_bytes(backlog: Backlog, since: Duration, now: Duration) -> u64 {
    if now >= backlog.deadline {
        return u64::MAX;
    }
    let elapsed = now.saturating_sub(since);
    let share = |bytes: u64, time: Duration| {
        u64::try_from(u128::from(bytes) * elapsed.as_nanos() / time.as_nanos()).unwrap_or(u64::MAX)
    };
    share(backlog.bytes, backlog.deadline - now + elapsed)
        .max(share(STEP_BYTES, STEP_INTERVAL_MAX))
        .max(backlog.overdue_bytes)
}

impl Pacer {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Arc<Self> {
        Arc::new(Self {
            disk,
            started: Instant::now(),
            tracks: Default::default(),
            quiet_ticks: 0.into(),
            flushes: 0.into(),
            busy_micros: 0.into(),
            cold_reads: Mutex::default(),
        })
    }

    pub(crate) fn register(&self, kind: Kind, work: Weak<impl PacedWork + 'static>) {
        self.tracks[kind as usize].work.get_or_init(|| work);
    }

    /// Returns the time on the clock that deadlines refer to.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the total duration of all steps.
    pub(crate) fn busy_time(&self) -> Duration {
        Duration::from_micros(self.busy_micros.load(Relaxed))
    }

    /// Runs a flush of `bytes`, and returns its outcome and duration. Call [`Pacer::poll`] once the
    /// flush is acknowledged.
    pub(crate) fn flush<T>(&self, bytes: u64, flush: impl FnOnce() -> T) -> (T, Duration) {
        self.flushes.fetch_add(1, Relaxed);
        self.quiet_ticks.store(0, Relaxed);
        let (began, outcome, now) = (self.now(), flush(), self.now());
        self.flushes.fetch_sub(1, Relaxed);
        let took = now.saturating_sub(began);
        self.cold_reads.lock().synced(now, took, bytes);
        (outcome, took)
    }

    pub(crate) fn set_latency_budget(&self, budget: Duration) {
        self.cold_reads.lock().budget = budget;
    }

    pub(crate) fn pause_before_read(&self, bytes: u64) -> Duration {
        let now = self.now();
        self.cold_reads.lock().pause_before(now, bytes)
    }

    pub(crate) fn tick(self: &Arc<Self>) {
        if self.flushes.load(Relaxed) == 0 {
            self.quiet_ticks.fetch_add(1, Relaxed);
        }
        self.poll();
    }

    /// Starts the steps that are due.
    pub(crate) fn poll(self: &Arc<Self>) {
        let (now, is_idle) = (self.now(), self.quiet_ticks.load(Relaxed) >= 2);
        for kind in [
            Kind::Writeback,
            Kind::Recycling,
            Kind::Erasure,
            Kind::Deletion,
        ] {
            let track = &self.tracks[kind as usize];
            let Some(work) = track.work.get().and_then(Weak::upgrade) else {
                continue;
            };
            let backlog = work.backlog(kind, now);
            let Some(bytes) = track.progress.lock().begin(backlog, now, is_idle) else {
                continue;
            };
            let bytes = match (kind, backlog) {
                // Work that is added before the step runs has its own deadline.
                (Kind::Writeback | Kind::Deletion, Some(it)) => bytes.min(it.bytes.max(STEP_BYTES)),
                _ => bytes,
            };
            let this = Arc::clone(self);
            let job = Box::new(move || this.run(work.as_ref(), kind, bytes));
            match kind {
                Kind::Writeback | Kind::Recycling | Kind::Erasure => {
                    self.disk.offload(Lane::Flush, job)
                }
                Kind::Deletion => self.disk.offload(Lane::Background, job),
            }
        }
    }

    fn run(self: &Arc<Self>, work: &dyn PacedWork, kind: Kind, bytes: u64) {
        let began = Instant::now();
        // After a fatal error the step stays in progress, so that it is not retried.
        if work.step(kind, bytes) {
            let micros = u64::try_from(began.elapsed().as_micros()).unwrap_or(0);
            self.busy_micros.fetch_add(micros, Relaxed);
            self.tracks[kind as usize].progress.lock().is_running = false;
            self.poll();
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_log::disk::mem_disk::MemDisk;

    use super::*;

    const BYTES: u64 = 64 << 20;
    const DEADLINE: Duration = Duration::from_secs(8);

    /// Polls every millisecond, and returns the largest step and the time when the last one began.
    fn pace(step_time: Duration, is_idle: bool) -> (u64, Duration) {
        let (mut progress, mut now) = (Progress::default(), Duration::ZERO);
        let (mut bytes, mut largest) = (BYTES, 0);
        while bytes > 0 {
            now += Duration::from_millis(1);
            let backlog = Some(Backlog {
                bytes,
                overdue_bytes: 0,
                deadline: DEADLINE,
            });
            if let Some(step) = progress.begin(backlog, now, is_idle) {
                largest = largest.max(step.min(bytes));
                bytes = bytes.saturating_sub(step);
                now += step_time;
                assert_eq!(progress.begin(backlog, now, is_idle), None);
                progress.is_running = false;
            }
        }
        (largest, progress.covered)
    }

    #[test]
    fn work_is_spread_in_the_smallest_steps_until_its_deadline() {
        assert_eq!(pace(Duration::ZERO, false), (STEP_BYTES, DEADLINE));
    }

    #[test]
    fn slow_steps_grow_instead_of_missing_the_deadline() {
        let step_time = Duration::from_millis(500);
        let (largest, last) = pace(step_time, false);
        assert!(largest < BYTES / 10, "{largest}");
        assert!(last <= DEADLINE + step_time, "{last:?}");
    }

    /// Always has the same backlog, and records the size of its only step.
    struct Work(Backlog, OnceLock<u64>);

    impl PacedWork for Work {
        fn backlog(&self, _: Kind, _: Duration) -> Option<Backlog> {
            Some(self.0)
        }

        fn step(&self, _: Kind, bytes: u64) -> bool {
            self.1.get_or_init(|| bytes);
            false
        }
    }

    fn first_step(deadline: Duration, events: impl FnOnce(&Arc<Pacer>)) -> Option<u64> {
        let backlog = Backlog {
            bytes: BYTES,
            overdue_bytes: 0,
            deadline,
        };
        let work = Arc::new(Work(backlog, OnceLock::new()));
        let pacer = Pacer::new(Arc::new(MemDisk::inline()));
        pacer.register(Kind::Writeback, Arc::downgrade(&work));
        events(&pacer);
        work.1.get().copied()
    }

    #[tokio::test(start_paused = true)]
    async fn a_missed_deadline_does_not_hurry_later_work() {
        assert_eq!(first_step(Duration::ZERO, Pacer::poll), Some(BYTES));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_disk_is_not_idle() {
        let ticks = |pacer: &Arc<Pacer>| (0..3).for_each(|_| pacer.tick());
        assert_eq!(first_step(DEADLINE, ticks), Some(IDLE_STEP_BYTES));
        assert_eq!(first_step(DEADLINE, |it| it.flush(0, || ticks(it)).0), None);
    }

    #[test]
    fn an_idle_disk_works_without_pauses() {
        let expected = (IDLE_STEP_BYTES, Duration::from_millis(16));
        assert_eq!(pace(Duration::ZERO, true), expected);
    }
}

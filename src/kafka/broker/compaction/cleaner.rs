//! The log cleaner. Each of its tasks runs one compaction pass at a time, always on the dirtiest log
//! that has a committed compaction pending.
//!
//! A pass works in short steps on a disk thread. `pacing` decides how long it sleeps between them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_base::ids::BrokerId;
use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use ottla_config::Config;
use ottla_flush::blocking::{check_compaction_space, on_bulk_lane, on_disk, swap};
use ottla_log::LogError;
use ottla_log::cleaned::{CleanError, CleanOptions, CleanerPass};
use ottla_log::disk::{BulkLane, Lane};
use ottla_replica::{Replica, log_config};
use ottla_state::broker_config::CLEANER_RATE;
use rand::RngExt;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Duration, Instant, sleep_until};

use super::load::{HostProbe, LoadProbe};
use super::pacing::{Pacer, Traffic};
use crate::partitions::Partitions;
use crate::retry::RetryBackoff;
use crate::tasks::stopped;

/// The number of bytes processed per step. A step takes less than a millisecond, because a client
/// request may be waiting for the same core.
const STEP_BYTES: u64 = 1 << 20;
/// The minimum and maximum backoff before a failed pass is retried. The duration of the failed pass
/// is added to the backoff.
const RETRY_BACKOFF: RangeInclusive<Duration> =
    Duration::from_millis(250)..=Duration::from_secs(30);
/// A cleaned segment spans at most `retention.ms` divided by this number, unless it is built from a
/// single segment.
const RETENTION_PARTS: i64 = 8;

pub(crate) struct Cleaner {
    pub(super) partitions: Arc<Partitions>,
    memory_bytes: usize,
    /// The limit from the configuration file, and the broker whose dynamic limit overrides it.
    limit: (u64, BrokerId),
    pub(crate) threads: u16,
    turns: Semaphore,
    pacer: Mutex<Pacer>,
    load: Arc<dyn LoadProbe>,
    queue: Mutex<CleanerQueue>,
    wake: Notify,
}

#[derive(Default)]
struct CleanerQueue {
    /// The partitions waiting for a pass, with their dirty ratios.
    waiting: BTreeMap<PartitionId, u32>,
    running: BTreeSet<PartitionId>,
    /// The partitions whose last pass failed.
    blocked: BTreeMap<PartitionId, FailedPass>,
}

#[derive(Clone)]
struct FailedPass {
    pause: RetryBackoff,
    waits_for: String,
    /// The free disk space, in bytes, that the failed pass needed. It is cached because recomputing
    /// it would read the whole dirty part of the log.
    room: Option<u64>,
}

impl FailedPass {
    /// Returns the state after another failed pass, with a backoff that starts at `from`.
    fn after(last: Option<&Self>, error: &CleanError, from: Instant) -> Self {
        let waits_for = match error {
            CleanError::Room(bytes) => format!("{bytes} free bytes on the disk"),
            CleanError::Log(LogError::Damaged(damage)) => format!("a repair: {damage}"),
            error => format!("the disk: {error}"),
        };
        // A pass stops at the first corrupt range. If this is a different range than last time, the
        // previous one was repaired and this one probably will be soon, so reset the backoff.
        let is_damage = matches!(error, CleanError::Log(LogError::Damaged(_)));
        let last = last.filter(|last| !is_damage || last.waits_for == waits_for);
        let room = if let CleanError::Room(bytes) = error {
            Some(*bytes)
        } else {
            None
        };
        Self {
            pause: RetryBackoff::after(last.map(|last| last.pause), RETRY_BACKOFF, from),
            waits_for,
            room,
        }
    }
}

impl Cleaner {
    pub(crate) fn new(partitions: &Arc<Partitions>, config: &Config) -> Arc<Self> {
        Arc::new(Self {
            partitions: Arc::clone(partitions),
            memory_bytes: usize::try_from(config.compaction.memory_bytes).unwrap_or(usize::MAX),
            limit: (config.compaction.bytes_per_second, config.broker.id),
            threads: config.compaction.threads,
            turns: Semaphore::new(config.compaction.threads.into()),
            pacer: Mutex::new(Pacer::new(
                config.compaction.bytes_per_second,
                Traffic::default(),
                Instant::now(),
            )),
            load: Arc::new(HostProbe {
                disk: Arc::clone(&partitions.disk),
                data_dir: partitions.data_dir.clone(),
            }),
            queue: Mutex::default(),
            wake: Notify::new(),
        })
    }

    /// Queues a partition for a compaction pass, unless it is backing off. Returns the reason if
    /// its last pass failed.
    pub(super) fn add(&self, id: PartitionId, dirty_ratio: u32) -> Option<String> {
        let mut queue = self.queue.lock();
        let blocked = queue.blocked.get(&id).cloned();
        if !queue.running.contains(&id)
            && blocked
                .as_ref()
                .is_none_or(|blocked| blocked.pause.until <= Instant::now())
        {
            queue.waiting.insert(id, dirty_ratio);
            drop(queue);
            self.wake.notify_one();
        }
        blocked.map(|blocked| blocked.waits_for)
    }

    /// Clears the failure state of a partition that no longer needs a pass.
    pub(super) fn clear_failure(&self, id: PartitionId) {
        self.queue.lock().blocked.remove(&id);
    }

    pub(super) fn is_running(&self, id: PartitionId) -> bool {
        self.queue.lock().running.contains(&id)
    }

    /// Runs compaction passes until `stop` becomes true.
    pub(crate) async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                biased;
                () = stopped(&mut stop) => return,
                () = self.clean_next() => {}
            }
        }
    }

    async fn clean_next(&self) {
        let next = {
            let queue = &mut *self.queue.lock();
            let dirtiest = queue.waiting.iter().max_by_key(|(_, ratio)| **ratio);
            dirtiest.map(|(id, _)| *id).inspect(|id| {
                queue.waiting.remove(id);
                queue.running.insert(*id);
            })
        };
        let Some(id) = next else {
            return self.wake.notified().await;
        };
        let needs_check = self.clean(id).await;
        self.queue.lock().running.remove(&id);
        if needs_check {
            self.partitions.compaction_due.add(id);
        }
    }

    /// Runs a pass, and returns whether the partition should be checked again.
    async fn clean(&self, id: PartitionId) -> bool {
        let Some(replica) = self.partitions.replicas.get(id) else {
            return false;
        };
        let _turn = self
            .turns
            .acquire_many(self.turns_needed(&replica).await)
            .await;

        let began = Instant::now();
        let passed = self.run_pass(&replica).await;
        self.partitions.metrics.compaction.took(began.elapsed());
        match passed {
            Ok(()) => self.clear_failure(id),
            Err(CleanError::Superseded | CleanError::Log(LogError::Closed)) => return false,
            Err(error) => self.record_failure(id, &error, began.elapsed()),
        }
        true
    }

    /// A pass checks for disk space but does not reserve it. It therefore runs alone, unless there
    /// is space for every thread to copy a log of this size.
    async fn turns_needed(&self, replica: &Replica) -> u32 {
        let bytes = replica
            .log()
            .readable_segments()
            .iter()
            .map(|it| it.size_bytes)
            .sum::<u64>()
            * u64::from(self.threads);
        match check_compaction_space(replica.log(), bytes).await {
            Ok(()) => 1,
            Err(_) => self.threads.into(),
        }
    }

    fn record_failure(&self, id: PartitionId, error: &CleanError, took: Duration) {
        let last = self.queue.lock().blocked.get(&id).cloned();
        let blocked = FailedPass::after(last.as_ref(), error, Instant::now() + took);
        if last.is_none_or(|last| last.waits_for != blocked.waits_for) {
            tracing::warn!(partition = %id, waits_for = blocked.waits_for, "a compaction pass is postponed");
        }
        self.queue.lock().blocked.insert(id, blocked);
    }

    async fn run_pass(&self, replica: &Replica) -> Result<(), CleanError> {
        let (log, cleaning, metrics) = (
            replica.log(),
            replica.cleaning(),
            &self.partitions.metrics.compaction,
        );
        if cleaning.is_done(log.cleaned()) {
            return Ok(());
        }
        let lacked = self
            .queue
            .lock()
            .blocked
            .get(&log.id())
            .and_then(|blocked| blocked.room);
        if let Some(bytes) = lacked {
            check_compaction_space(log, bytes).await?;
        }

        // Flush the log first, because the journal may only refer to offsets that are durable
        // (`durable-before-named`).
        replica
            .group()
            .flushed()
            .await
            .map_err(|_| LogError::Closed)?;
        log.mark_flushed();

        let pass = CleanerPass::begin(log, cleaning, self.options(replica))?;
        let mut pass = Box::new(pass.starting_at(replica.log_start()));
        loop {
            let began = Instant::now();
            let probe = self
                .pacer
                .lock()
                .needs_load(began)
                .then(|| Arc::clone(&self.load));
            let stepped = on_bulk_lane(&log.disk(), BulkLane::Compaction, move || {
                let step = pass.step();
                step.map(|step| (pass, step, probe.map(|probe| probe.read())))
            })
            .await;
            let (step, load);
            (pass, step, load) = stepped.map_err(|_| LogError::Failed)??;
            metrics.stepped(step.read_bytes, step.written_bytes);

            if let Some(load) = load {
                self.pacer.lock().record_load(Instant::now(), load);
            }
            let bytes = step.read_bytes + step.written_bytes;
            let traffic = self.traffic();
            self.refresh_limit();
            let next = self
                .pacer
                .lock()
                .next_step_at(began..Instant::now(), bytes, traffic);
            if let Some(next) = step.swap {
                swap(log, next).await?;
                // Wait behind the deletion of the replaced files, because the next step may need their space.
                let _ = on_disk(&log.disk(), Lane::Background, || ()).await;
            }
            self.pause_until(next).await;
            if step.is_last {
                metrics.passed();
                return Ok(());
            }
        }
    }

    /// Returns the current limit, after passing it on to the pacer.
    fn refresh_limit(&self) -> u64 {
        let (configured, broker) = self.limit;
        let dynamic = self
            .partitions
            .controller
            .read(|it| it.dynamic_configs(broker).number::<f64>(CLEANER_RATE));
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the cast saturates"
        )]
        let limit = dynamic.map_or(configured, |rate| rate as u64);
        self.pacer.lock().set_limit(limit, Instant::now());
        limit
    }

    /// Sleeps until `next`, or until the limit changes.
    async fn pause_until(&self, next: Instant) {
        let limit = self.refresh_limit();
        while next > Instant::now() && self.refresh_limit() == limit {
            sleep_until(next.min(Instant::now() + Duration::from_secs(1))).await;
        }
    }

    fn traffic(&self) -> Traffic {
        Traffic {
            applied_bytes: self.partitions.flusher.replay_bytes.load(Ordering::Relaxed),
            fetched_bytes: self.partitions.metrics.fetched_bytes(),
            paced_time: self.partitions.flusher.paced_time(),
        }
    }

    fn options(&self, replica: &Replica) -> CleanOptions {
        let (topic, secret) = (replica.config(), self.partitions.random.lock().random());
        CleanOptions {
            memory_bytes: self.memory_bytes,
            step_bytes: STEP_BYTES,
            segment_bytes: log_config(&topic).segment_bytes,
            span_ms: topic
                .retention_ms
                .filter(|_| topic.delete)
                .map(|ms| ms / RETENTION_PARTS),
            secret,
            flaws: self.partitions.node.flaws(),
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{Offset, RaftIndex};
    use ottla_log::entry::EntryFault;
    use ottla_log::{CorruptRange, SegmentName};

    use super::*;

    fn damage_at(position: u64) -> CleanError {
        let damage = CorruptRange {
            segment: SegmentName::default(),
            path: "segment.log".to_owned(),
            position: position..position + 100,
            indexes: RaftIndex(1)..RaftIndex(2),
            offsets: Offset(1)..Offset(2),
            fault: EntryFault::Header,
        };
        LogError::Damaged(Box::new(damage)).into()
    }

    fn pauses_ms(errors: &[CleanError]) -> Vec<u128> {
        let mut last = None;
        let fail = |error| {
            let blocked = FailedPass::after(last.as_ref(), error, Instant::now());
            last.insert(blocked).pause.length.as_millis()
        };
        errors.iter().map(fail).collect()
    }

    #[test]
    fn the_backoff_grows_for_the_same_corruption_and_resets_for_a_new_one() {
        assert_eq!(
            pauses_ms(&[0, 0, 0, 100, 200, 200].map(damage_at)),
            [250, 500, 1_000, 250, 250, 500]
        );
    }

    #[test]
    fn the_backoff_grows_on_a_full_disk_even_if_the_space_estimate_changes() {
        assert_eq!(
            pauses_ms(&[10, 20, 30].map(CleanError::Room)),
            [250, 500, 1_000]
        );
    }
}

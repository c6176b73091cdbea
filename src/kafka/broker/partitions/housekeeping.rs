//! Periodic maintenance of active partitions: retention, checkpoints and background flushes. Idle
//! partitions are checked less often, and only for time-based retention.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use ottla_base::ids::{PartitionId, RaftIndex, TopicId};
use ottla_controller::ControllerHandle;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_log::retention::{NewLogStart, RetentionRules};
use ottla_replica::Replica;
use ottla_state::groups::Topics as _;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::names::is_internal;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::rotation::{Rotation, Turn};
use super::state::Partitions;
use crate::retry::STEP_TIMEOUT;
use crate::tasks::stopped;

/// How often to check the number of bytes that crash recovery would replay, while partitions are
/// being written. A broker writes at most a few hundred MB in this time.
const TICK: Duration = Duration::from_millis(250);
/// The interval between checks of recently written partitions.
const ROUND: Duration = Duration::from_secs(1);
/// Seconds between releases of idle files and of the leaders of deleted partitions.
const FULL_ROUND: u32 = 30;
/// Seconds between checks of time-based retention. This matches Kafka's
/// `log.retention.check.interval.ms`, so records that arrive with old timestamps, as in an import,
/// stay readable for as long as in Kafka.
const TIME_ROUND: u32 = 300;
/// Seconds between scans for expired consumer offsets, half of Kafka's
/// `offsets.retention.check.interval.ms`. Offsets of deleted topics are removed within seconds,
/// independently of this scan.
const OFFSETS_ROUND: u32 = TIME_ROUND;
/// How long the checkpoints of a round wait for each other, so that they share a sync.
const CHECKPOINT_BATCH_TIME: Duration = Duration::from_millis(100);
/// Seconds between checks for replicas whose Raft core has terminated.
const ENDED_ROUND: u32 = 5;
/// The timeout for expiring consumer offsets, across all coordinators.
const OFFSET_EXPIRY_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_CONCURRENT_JOBS: usize = 64;
/// The number of partitions that time-based retention checks per second.
const SWEEP_SLICE: usize = 1024;

/// Runs housekeeping until `stop` becomes true.
pub(crate) async fn run(partitions: Arc<Partitions>, mut stop: watch::Receiver<bool>) {
    let (mut next_round, mut round, mut has_marks) = (Instant::now() + ROUND - TICK, 0u32, false);
    // Partitions that were written to in the last second.
    let mut busy = BTreeSet::new();
    let mut compared = Some(partitions.controller.version());
    let mut rotation = Rotation::default();
    let mut sweep = RetentionSweep::Finished;
    // The metadata versions at the last two full rounds, oldest first.
    let mut versions = [None; 2];
    loop {
        let next_tick = match busy.is_empty() {
            true => next_round,
            false => next_round.min(Instant::now() + TICK),
        };
        let woken = tokio::select! {
            biased;
            () = stopped(&mut stop) => return,
            () = partitions.wake_housekeeping.notified() => true,
            () = sleep_until(next_tick) => false,
        };
        let second = Instant::now() >= next_round;
        if second {
            next_round = (next_round + ROUND).max(Instant::now() + ROUND - TICK);
        }
        let replay_bytes = partitions.flusher.replay_bytes.load(Ordering::Relaxed);
        let turn = rotation.next_turn(second, replay_bytes);
        if !(second || woken || turn.has_checkpoints()) {
            continue;
        }

        round = (round + u32::from(second)) % TIME_ROUND;
        let jobs = due_jobs(&partitions, &mut busy, turn, second);
        has_marks |= jobs.iter().any(|job| job.touched);
        run_jobs(&partitions, jobs, second && std::mem::take(&mut has_marks)).await;

        if second {
            partitions.flusher.room.check_recovered();
        }
        if turn.checkpoints(PartitionId::CONTROLLER) {
            partitions.controller.checkpoint().await;
        }
        if second && round.is_multiple_of(FULL_ROUND) {
            partitions.clear_announced_leaders(&mut versions, round == 0);
            let disk = Arc::clone(&partitions.disk);
            partitions
                .disk
                .offload(Lane::Background, Box::new(move || disk.close_idle()));
        }
        if second && round.is_multiple_of(ENDED_ROUND) {
            partitions.mark_terminated_offline(&stop).await;
        }
        if second {
            if round == 0 && sweep == RetentionSweep::Finished {
                sweep = RetentionSweep::After(None);
            }
            sweep.advance(&partitions).await;
            partitions
                .expire_consumer_offsets(&mut compared, round.is_multiple_of(OFFSETS_ROUND))
                .await;
        }
    }
}

/// Stores the jobs' flushed marks and checkpoints, in one journal frame if possible.
async fn checkpoint(partitions: &Partitions, jobs: &[HousekeepingJob], syncs_marks: bool) {
    for job in jobs.iter().filter(|job| job.touched) {
        job.replica.log().mark_flushed();
    }
    let due = jobs.iter().filter(|job| job.checkpoint);
    let checkpoints: Vec<_> = due.map(|job| job.replica.group().checkpoint()).collect();
    let checkpoints = futures::stream::iter(checkpoints).buffer_unordered(MAX_CONCURRENT_JOBS);
    let mut checkpoints = checkpoints.collect::<()>().boxed();

    let batch = partitions.journal.batch_checkpoints();
    let batched = tokio::time::timeout(CHECKPOINT_BATCH_TIME, &mut checkpoints).await;
    if syncs_marks {
        // Flushed marks do not trigger a journal sync on their own, and without a recent mark,
        // recovery would mistake corruption for an unsynced tail. The result can be ignored: a
        // failed sync stops the journal, and the next task that waits on it sees the error.
        partitions.journal.sync(Box::new(drop));
    }
    drop(batch);
    if batched.is_err() {
        checkpoints.await;
    }
}

async fn run_jobs(partitions: &Partitions, jobs: Vec<HousekeepingJob>, syncs_marks: bool) {
    checkpoint(partitions, &jobs, syncs_marks).await;
    // Run the jobs concurrently. Each waits for its partition's tasks, so a thousand busy
    // partitions would take seconds in sequence.
    let deleted: Vec<DeletedRecords> = futures::stream::iter(jobs)
        .map(|job| job.run(partitions))
        .buffer_unordered(MAX_CONCURRENT_JOBS)
        .filter_map(std::future::ready)
        .collect()
        .await;
    log_deleted_records(&partitions.controller, &deleted);
}

/// The progress of a time-based retention check of all partitions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RetentionSweep {
    /// The partitions after this one are still to be checked.
    After(Option<PartitionId>),
    Finished,
}

impl RetentionSweep {
    /// Checks the next slice of partitions. The hibernating ones share one disk job, and get no
    /// further work unless they have something to delete.
    async fn advance(&mut self, partitions: &Partitions) {
        let Self::After(after) = *self else { return };
        let slice = partitions.replicas.open_after(after, SWEEP_SLICE);
        *self = match slice.last() {
            Some(last) if slice.len() == SWEEP_SLICE => Self::After(Some(last.id())),
            _ => Self::Finished,
        };

        let now = partitions.clock.expiry_time();
        let needs_job = move |replica: &Arc<Replica>| {
            if !replica.group().is_hibernating() || replica.is_purgeable() {
                return true;
            }
            // The job repeats a check that fails, and logs the error.
            let due = replica
                .roll_by_age(now)
                .and_then(|()| replica.retention_due(now, true));
            replica.log().mark_flushed();
            replica.log().retry_removal();
            replica.shrink_if_hibernating();
            !matches!(due, Ok(None))
        };
        let split = move || -> (Vec<_>, Vec<_>) { slice.into_iter().partition(needs_job) };
        let Ok((due, idle)) = on_disk(&partitions.disk, Lane::Background, split).await else {
            return;
        };

        let job = |replica| HousekeepingJob {
            replica,
            touched: false,
            checkpoint: true,
            look: HousekeepingRound {
                full: true,
                by_time: true,
            },
        };
        run_jobs(partitions, due.into_iter().map(job).collect(), false).await;
        // A restart may have interrupted a purge.
        for replica in idle {
            if has_removed_prefix(&replica) {
                replica.group().purge().await;
            }
        }
    }
}

/// Returns whether retention, tiering or compaction has made the start of the Raft log obsolete.
fn has_removed_prefix(replica: &Replica) -> bool {
    let start = replica.log_start().max(replica.local_start());
    start.max(replica.log().cleaned().cut_limit).0 > 0
}

/// Returns the jobs for one housekeeping round and updates the set of `busy` partitions.
fn due_jobs(
    partitions: &Partitions,
    busy: &mut BTreeSet<PartitionId>,
    turn: Turn,
    second: bool,
) -> Vec<HousekeepingJob> {
    let mut looked_at = Vec::new();
    // Skip hibernating partitions unless they were touched. Nothing else about them can change.
    let mut due = partitions.replicas.take_touched();
    due.extend(busy.iter());
    let awake = partitions.replicas.awake().into_iter();
    let awake = awake.filter(|replica| turn.checkpoints(replica.id()) || replica.is_touched());
    due.extend(awake.map(|replica| replica.id()));
    for id in due {
        let Some(replica) = partitions.replicas.get(id) else {
            busy.remove(&id);
            continue;
        };
        let touched = replica.take_touched();
        let was_busy = second && busy.remove(&replica.id());
        if touched {
            busy.insert(replica.id());
        }
        // Checkpoint a partition that has just become idle, so that crash recovery has nothing to
        // replay for it.
        let checkpoint = turn.checkpoints(id) || (was_busy && !touched);
        if touched || checkpoint {
            looked_at.push(HousekeepingJob {
                replica,
                touched,
                checkpoint,
                look: HousekeepingRound {
                    full: turn.checks(id),
                    by_time: false,
                },
            });
        }
    }
    looked_at
}

impl Partitions {
    /// Clears the leaders of deleted partitions again, because a broker that had not seen the
    /// deletion may have announced them since. Unless `all` is set, only checks the partitions that
    /// have changed since the older of `versions`.
    fn clear_announced_leaders(&self, versions: &mut [Option<RaftIndex>; 2], all: bool) {
        let since = versions[0].filter(|_| !all);
        let (version, scope) = self.controller.read(|controller: &ClusterMetadata| {
            (
                controller.version(),
                controller.partitions_changed_since(since),
            )
        });
        *versions = [versions[1], Some(version)];
        self.clear_deleted_leaders(&scope);
    }

    /// Removes the consumer offsets of topics deleted since metadata version `compared`. Scans all
    /// offsets for expiry instead if `all` is set, if `compared` is `None`, or if too much has
    /// changed since that version.
    async fn expire_consumer_offsets(&self, compared: &mut Option<u64>, all: bool) {
        // The coordinators judge the age of offsets by the time of day.
        let may_expire = self.node.clock().is_none_or(|it| it.is_trusted());
        if all && may_expire {
            *compared = None;
        }
        let controller = Arc::clone(&self.controller);
        let version = controller.version();
        let mut deleted = compared.and_then(|compared| controller.names_since_for(None, compared));
        match &mut deleted {
            Some(names) => names.retain(|name| controller.readable_id(name).is_none()),
            None if may_expire => {}
            None => return,
        }

        if deleted.as_ref().is_none_or(|names| !names.is_empty()) {
            let catch_up = self.controller.catch_up();
            let forgetting = self
                .coordinators
                .expire_offsets(deleted, catch_up, move |topic| {
                    controller.readable_id(topic)
                });
            match tokio::time::timeout(OFFSET_EXPIRY_TIMEOUT, forgetting).await {
                Ok(true) => {}
                // The controller is leaderless or unreachable. The next round retries in one
                // second.
                Ok(false) => return,
                Err(_) => tracing::warn!("timed out expiring consumer offsets; will retry"),
            }
        }
        *compared = Some(version);
    }
}

/// The housekeeping work for one partition in one round.
struct HousekeepingJob {
    replica: Arc<Replica>,
    touched: bool,
    checkpoint: bool,
    look: HousekeepingRound,
}

impl HousekeepingJob {
    async fn run(self, partitions: &Partitions) -> Option<DeletedRecords> {
        if self.touched {
            partitions.archive.notify(&self.replica);
            if self.replica.is_compacted() {
                partitions.compaction_due.add(self.replica.id());
            }
        }
        // Emptying a partition rolls its log, so a busy partition with `retention.bytes=0` is only
        // emptied when it is checkpointed.
        let may_empty = self.checkpoint && self.replica.config().retention_bytes == Some(0);
        let deleted = if self.touched || self.look.full || may_empty {
            apply_retention(partitions, &self.replica, self.look, may_empty).await
        } else {
            None
        };
        self.replica.shrink_if_hibernating();
        deleted
    }
}

/// The records that retention deleted from one partition.
struct DeletedRecords {
    topic: TopicId,
    records: i64,
    by: RetentionRules,
}

/// Logs one line per topic with the number of records that retention deleted. Operators look for
/// this line when new records disappear, for example because their timestamps are in seconds.
fn log_deleted_records(controller: &ControllerHandle, expired: &[DeletedRecords]) {
    let mut topics: BTreeMap<TopicId, (u32, i64, RetentionRules)> = BTreeMap::new();
    for DeletedRecords { topic, records, by } in expired {
        let (partitions, all, rules) = topics.entry(*topic).or_default();
        (*partitions, *all) = (*partitions + 1, *all + records);
        *rules = RetentionRules {
            size: rules.size || by.size,
            time: rules.time || by.time,
        };
    }
    for (id, (partitions, records, by)) in topics {
        let name = controller
            .read(|controller| controller.topic_by_id(id).map(|topic| topic.name.clone()));
        if let Some(topic) = name.filter(|name| !is_internal(name)) {
            tracing::info!(topic, partitions, records, %by, "retention has deleted records");
        }
    }
}

#[derive(Clone, Copy)]
struct HousekeepingRound {
    full: bool,
    by_time: bool,
}

async fn apply_retention(
    partitions: &Partitions,
    replica: &Arc<Replica>,
    round: HousekeepingRound,
    may_empty: bool,
) -> Option<DeletedRecords> {
    let mut expired = None;
    let (looked_at, now) = (Arc::clone(replica), partitions.clock.expiry_time());
    if round.by_time && replica.term().is_some() {
        partitions.queues.resume_dead_letters(replica);
    }
    let kept_from = replica.hold_for_table(partitions.queues.retention_limit(replica));
    let look = move || {
        looked_at.roll_by_age(now)?;
        looked_at.retention_due_keeping(now, round.by_time, may_empty, kept_from)
    };
    // Only the checks by age read files. A hibernating partition leaves them to the next sweep.
    let due = if replica.group().is_hibernating() && !round.by_time {
        Ok(replica.retention_due_in_round(now, false, may_empty))
    } else if !round.by_time && replica.log().rolls_by_timestamp() {
        Ok(replica.retention_due_keeping(now, false, may_empty, kept_from))
    } else {
        on_disk(&partitions.disk, Lane::Background, look).await
    };
    match due {
        Ok(Ok(Some(due))) => expired = move_log_start(partitions, replica, due).await,
        Ok(Ok(None)) | Err(_) => {}
        Ok(Err(error)) => {
            tracing::warn!(partition = %replica.id(), %error, "retention failed to check the segments")
        }
    }

    if replica.take_purgeable() {
        if has_removed_prefix(replica) {
            let rolled = Arc::clone(replica);
            let roll = move || rolled.roll_below_log_start();
            if let Ok(Err(error)) = on_disk(&partitions.disk, Lane::Background, roll).await {
                tracing::warn!(partition = %replica.id(), %error, "failed to roll the active segment");
            }
            replica.repeat_purge_if_roll_is_ahead();
        }
        replica.group().checkpoint().await;
        if has_removed_prefix(replica) {
            // Sync the journal first. A purge only uses durable checkpoints, and the next purge
            // does not run until the log start offset advances again.
            let (done, synced) = tokio::sync::oneshot::channel();
            partitions
                .journal
                .sync(Box::new(move |outcome| drop(done.send(outcome))));
            drop(tokio::time::timeout(STEP_TIMEOUT, synced).await);
        }
        replica.group().purge().await;
    } else if !replica.group().is_hibernating() && replica.group().is_purge_postponed() {
        replica.group().purge().await;
    }

    if round.full {
        replica.log().retry_removal();
        replica.group().flusher().flush_soon();
    }
    expired
}

async fn move_log_start(
    partitions: &Partitions,
    replica: &Arc<Replica>,
    due: NewLogStart,
) -> Option<DeletedRecords> {
    let before = replica.watermarks().log_start;
    let high_watermark = replica.watermarks().high_watermark;
    assert!(
        due.log_start <= high_watermark,
        "early-delete: {due:?} is past the high watermark {high_watermark}"
    );
    let unfinished = partitions.queues.unfinished_below(replica, due.log_start);
    let Ok(moved) = tokio::time::timeout(STEP_TIMEOUT, replica.move_log_start(due.log_start)).await
    else {
        tracing::warn!(partition = %replica.id(), "timed out advancing the log start offset: the partition has no quorum or no disk space; will retry");
        return None;
    };
    match moved {
        Ok(()) => {
            partitions.metrics.log_start_moves.inc();
            for (group, records) in unfinished {
                tracing::warn!(partition = %replica.id(), ?group, records, by = %due.by, "retention deleted records that a share group had not finished");
            }
            tracing::debug!(partition = %replica.id(), log_start = %due.log_start, by = %due.by, "retention advanced the log start offset");
            Some(DeletedRecords {
                topic: replica.id().topic,
                records: due.log_start.0 - before.0,
                by: due.by,
            })
        }
        Err(error) => {
            tracing::warn!(partition = %replica.id(), %error, "retention failed to advance the log start offset; will retry");
            None
        }
    }
}

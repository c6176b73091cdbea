//! Housekeeping of partitions that were written to: retention, checkpoints, background flushes. An idle partition is
//! visited only now and then, for retention by time and for idle producers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use super::producer_expiry::IdleProducers;
use super::state::Partitions;
use crate::broker::retry::STEP_PATIENCE;
use crate::broker::tasks::stopped;
use crate::controller::ControllerHandle;
use crate::ids::{PartitionId, TopicId};
use crate::log::disk::Lane;
use crate::log::retention::{NewLogStart, RetentionRules};
use crate::machine::controller::Scope;
use crate::machine::controller::names::is_internal;
use crate::machine::groups::Topics as _;
use crate::metrics::Metrics;
use crate::raft::blocking::on_disk;
use crate::replica::Replica;

/// How often the bytes that a restart would read are checked: a broker writes a few hundred MB meanwhile at most.
const TICK: Duration = Duration::from_millis(250);
/// Ticks between visits to the partitions that were written to: once a second.
const BUSY_ROUND: u32 = 4;
/// Seconds between visits to all partitions, at which what was written gets a checkpoint.
const FULL_ROUND: u32 = 30;
/// Seconds between checks of retention by time: Kafka's `log.retention.check.interval.ms`. Records that are old when
/// they arrive, as in an import, can be read for as long as with Kafka.
const TIME_ROUND: u32 = 300;
/// Seconds between checks of all group offsets for those that have expired. Kafka's
/// `offsets.retention.check.interval.ms` is twice as long. Those of a deleted topic are forgotten within seconds.
const OFFSETS_ROUND: u32 = TIME_ROUND;
/// The most bytes that a restart reads. If more were appended since the partitions' last checkpoints, all get new ones.
const REPLAY_BYTES_MAX: u64 = 256 << 20;
/// Seconds between checks for replicas whose Raft core has ended.
const ENDED_ROUND: u32 = 5;
/// The same for all coordinators together.
const OFFSETS_PATIENCE: Duration = Duration::from_secs(30);
const TURNS_AT_ONCE: usize = 64;

/// Visits partitions until `stop` turns true. Producers that have written nothing for `idle` are forgotten.
pub(crate) async fn run(partitions: Arc<Partitions>, idle: Duration, mut stop: watch::Receiver<bool>) {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut tick, mut round, mut has_marks) = (0u32, 0u32, false);
    // Partitions that were written to in the last second.
    let mut busy = BTreeSet::new();
    let began = Instant::now();
    let mut compared = Some(partitions.controller.version());
    let mut producers = IdleProducers::new(idle);
    loop {
        let (mut second, mut woken) = (false, false);
        tokio::select! {
            biased;
            () = stopped(&mut stop) => return,
            () = partitions.wake_housekeeping.notified() => woken = true,
            _ = ticks.tick() => {
                tick = (tick + 1) % BUSY_ROUND;
                second = tick == 0;
            }
        }
        let checkpoint_is_due = partitions.flusher.replay_bytes.load(Ordering::Relaxed) > REPLAY_BYTES_MAX;
        if !(second || woken || checkpoint_is_due) {
            continue;
        }
        round = (round + u32::from(second)) % TIME_ROUND;
        let look = Round { full: second && round.is_multiple_of(FULL_ROUND), by_time: second && round == 0 };
        let checkpoint = look.full || checkpoint_is_due;
        let looked_at = turns_due(&partitions, &mut busy, look, (second, checkpoint));
        has_marks |= looked_at.iter().any(|turn| turn.touched);
        // Each turn waits for its partition's own tasks: one after another, a thousand busy ones would take seconds.
        let turns =
            futures::stream::iter(looked_at).map(|turn| turn.run(&partitions, look)).buffer_unordered(TURNS_AT_ONCE);
        tell(&partitions.controller, &turns.filter_map(std::future::ready).collect::<Vec<_>>().await);
        if second {
            partitions.flusher.room.look();
        }
        if checkpoint {
            partitions.controller.checkpoint().await;
            busy.clear();
        }
        if second && std::mem::take(&mut has_marks) {
            // Marks alone are not synced soon, and without a recent one recovery takes damage for a tail that was never
            // synced. If this sync fails, the journal stops, and the next task that waits for it notices.
            partitions.journal.sync(Box::new(drop));
        }
        if look.full {
            // Brokers that had not heard of a topic's deletion may have said once more which of them leads it.
            partitions.forget_deleted(&Scope::all());
            let disk = Arc::clone(&partitions.disk);
            partitions.disk.offload(Lane::Background, Box::new(move || disk.close_idle()));
        }
        if second && round.is_multiple_of(ENDED_ROUND) {
            partitions.name_ended(&stop).await;
        }
        producers.look(&partitions.replicas, began.elapsed()).await;
        if second {
            partitions.forget_offsets(&mut compared, round.is_multiple_of(OFFSETS_ROUND)).await;
        }
    }
}

/// Returns the work of a round, and notes which partitions are `busy`. With `checkpoint`, all that are awake get one.
fn turns_due(
    partitions: &Partitions,
    busy: &mut BTreeSet<PartitionId>,
    look: Round,
    (second, checkpoint): (bool, bool),
) -> Vec<Turn> {
    let mut looked_at = Vec::new();
    // Nothing changes in a partition that rests, but its configs and the age of its records.
    let is_due = |replica: &Replica| {
        look.by_time
            || replica.is_touched()
            || busy.contains(&replica.id())
            || (checkpoint && !replica.group().is_resting())
    };
    for replica in partitions.replicas.open_where(is_due) {
        let touched = replica.take_touched();
        let was_busy = second && busy.remove(&replica.id());
        if touched {
            busy.insert(replica.id());
        }
        // A partition that has just become idle gets a checkpoint: even after a crash, nothing has to be read back.
        let checkpoint = checkpoint || (was_busy && !touched);
        if touched || look.full || checkpoint {
            looked_at.push(Turn { replica, touched, checkpoint });
        }
    }
    looked_at
}

impl Partitions {
    /// Forgets offsets of topics that were deleted since version `compared` of the controller's state. Checks all
    /// offsets instead if `all` is set, if there is no such version, or if too much has changed since.
    async fn forget_offsets(&self, compared: &mut Option<u64>, all: bool) {
        if all {
            *compared = None;
        }
        let controller = Arc::clone(&self.controller);
        let version = controller.version();
        let mut deleted = compared.and_then(|compared| controller.names_since(compared));
        if let Some(names) = &mut deleted {
            names.retain(|name| controller.topic_id(name).is_none());
        }
        if deleted.as_ref().is_none_or(|names| !names.is_empty()) {
            let catch_up = self.controller.catch_up();
            let forgetting =
                self.coordinators.expire_offsets(deleted, catch_up, move |topic| controller.topic_id(topic));
            match tokio::time::timeout(OFFSETS_PATIENCE, forgetting).await {
                Ok(true) => {}
                // The controller has no leader now, or cannot be reached. This is tried again in a second.
                Ok(false) => return,
                Err(_) => tracing::warn!("forgetting old offsets takes too long; it is tried again"),
            }
        }
        *compared = Some(version);
    }
}

/// The work on one partition in a round.
struct Turn {
    replica: Arc<Replica>,
    touched: bool,
    checkpoint: bool,
}

impl Turn {
    async fn run(self, partitions: &Partitions, look: Round) -> Option<Expired> {
        if self.touched {
            self.replica.log().mark_flushed();
            if self.replica.is_compacted() {
                partitions.compaction_due.add(self.replica.id());
            }
        }
        if self.checkpoint {
            self.replica.group().checkpoint().await;
        }
        // Emptying a partition rolls its log, so a busy one is emptied only as often as it gets a checkpoint.
        let may_empty = self.checkpoint && self.replica.config().retention_bytes == Some(0);
        if self.touched || look.full || may_empty {
            visit(partitions, &self.replica, look, may_empty).await
        } else {
            None
        }
    }
}

/// What retention has deleted from a partition.
struct Expired {
    topic: TopicId,
    records: i64,
    by: RetentionRules,
}

/// Logs what retention has deleted, one line for each topic. Operators look for it when records are gone that were just
/// written, for example with timestamps in seconds.
fn tell(controller: &ControllerHandle, expired: &[Expired]) {
    let mut topics: BTreeMap<TopicId, (u32, i64, RetentionRules)> = BTreeMap::new();
    for Expired { topic, records, by } in expired {
        let (partitions, all, rules) = topics.entry(*topic).or_default();
        (*partitions, *all) = (*partitions + 1, *all + records);
        *rules = RetentionRules { size: rules.size || by.size, time: rules.time || by.time };
    }
    for (id, (partitions, records, by)) in topics {
        let name = controller.read(|controller| controller.topic_by_id(id).map(|topic| topic.name.clone()));
        if let Some(topic) = name.filter(|name| !is_internal(name)) {
            tracing::info!(topic, partitions, records, %by, "retention has deleted records");
        }
    }
}

#[derive(Clone, Copy)]
struct Round {
    full: bool,
    by_time: bool,
}

async fn visit(partitions: &Partitions, replica: &Arc<Replica>, round: Round, may_empty: bool) -> Option<Expired> {
    let mut expired = None;
    let (looked_at, now) = (Arc::clone(replica), partitions.clock.now());
    let look = move || {
        looked_at.roll_by_age(now)?;
        looked_at.retention_due_in_round(now, round.by_time, may_empty)
    };
    match on_disk(&partitions.disk, Lane::Background, look).await {
        Ok(Ok(Some(due))) => expired = move_log_start(&partitions.metrics, replica, due).await,
        Ok(Ok(None)) | Err(_) => {}
        Ok(Err(error)) => {
            tracing::warn!(partition = %replica.id(), %error, "retention could not look at the segments")
        }
    }
    if replica.take_purgeable() {
        let ended = Arc::clone(replica);
        let ended = on_disk(&partitions.disk, Lane::Background, move || ended.roll_below_log_start()).await;
        if let Ok(Err(error)) = ended {
            tracing::warn!(partition = %replica.id(), %error, "the active segment could not be ended");
        }
        replica.group().checkpoint().await;
        if replica.log_start().max(replica.log().cleaned().cut_limit).0 > 0 {
            // A purge sees only checkpoints that are durable, and none follows until log start moves again.
            let (done, synced) = tokio::sync::oneshot::channel();
            partitions.journal.sync(Box::new(move |outcome| drop(done.send(outcome))));
            drop(tokio::time::timeout(STEP_PATIENCE, synced).await);
        }
        replica.group().purge().await;
    }
    if round.full {
        replica.log().retry_removal();
        replica.group().flusher().flush_soon();
    }
    expired
}

async fn move_log_start(metrics: &Metrics, replica: &Arc<Replica>, due: NewLogStart) -> Option<Expired> {
    let before = replica.watermarks().log_start;
    let Ok(moved) = tokio::time::timeout(STEP_PATIENCE, replica.move_log_start(due.log_start)).await else {
        tracing::warn!(partition = %replica.id(), "moving log start takes too long: its group has no majority, or no room; it is tried again");
        return None;
    };
    match moved {
        Ok(()) => {
            metrics.log_start_moves.inc();
            tracing::debug!(partition = %replica.id(), log_start = %due.log_start, by = %due.by, "retention moved log start");
            Some(Expired { topic: replica.id().topic, records: due.log_start.0 - before.0, by: due.by })
        }
        Err(error) => {
            tracing::warn!(partition = %replica.id(), %error, "retention could not move log start; it is tried again");
            None
        }
    }
}

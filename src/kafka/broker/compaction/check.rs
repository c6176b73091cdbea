//! The periodic compaction check of one partition. The leader records how far all replicas have
//! compacted and decides on the next pass. Every replica queues itself for the cleaner and releases
//! the segments that it no longer needs.

use std::sync::Arc;

use ottla_base::ids::{BrokerId, Offset, PartitionId, Timestamp};
use ottla_flush::blocking::{on_disk, swap};
use ottla_log::LogError;
use ottla_log::cleaned::{CompactionTarget, DirtyStats};
use ottla_log::disk::Lane;
use ottla_metrics::CompactionStats;
use ottla_raft::transport::cleaned::cleaned_end;
use ottla_replica::Replica;
use ottla_state::compaction::{CompactionState, dirty_ratio};
use ottla_state::partition::Command;
use tokio::time::{Duration, Instant, timeout};

use super::cleaner::Cleaner;
use crate::retry::STEP_TIMEOUT;

const TABLE_REBUILD: &str = "`ottla table rebuild`, because the table has a row for every record";

/// The state carried from one compaction check of a partition to the next.
#[derive(Default)]
pub(super) struct CompactionCheckState {
    /// Whether the partition has no compaction work until it is written to or its records age.
    pub(super) is_settled: bool,
    pub(super) figures: CompactionStats,
    /// The offset compacted locally, and the time since which the Raft purge point has been waiting
    /// to advance to it.
    cut_waits: Option<(Offset, Instant)>,
    /// While followers are catching up: a counter of the data sent to them, and the time it last
    /// changed.
    filled: Option<(u64, Instant)>,
    /// The last time `max.compaction.lag.ms` triggered a pass.
    overdue: Option<Instant>,
    /// The number of manual compaction requests that the latest pass satisfies.
    requests: u32,
}

pub(super) struct CompactionCheck {
    pub(super) cleaner: Arc<Cleaner>,
    pub(super) replica: Arc<Replica>,
    pub(super) cut_patience: Duration,
    pub(super) last: CompactionCheckState,
}

impl CompactionCheck {
    pub(super) async fn run(mut self) -> (PartitionId, CompactionCheckState) {
        self.last.is_settled = false;
        if let Err(error) = self.check_partition().await {
            tracing::debug!(partition = %self.replica.id(), %error, "failed to check a log for compaction; will retry");
        }
        if self.last.is_settled {
            self.replica.shrink_if_hibernating();
        }
        (self.replica.id(), self.last)
    }

    async fn check_partition(&mut self) -> Result<(), LogError> {
        let (id, log) = (self.replica.id(), Arc::clone(self.replica.log()));
        // Drop expired cleaned segments, unless a pass is running: swapping segments would restart
        // it.
        if let Some(expired) = log
            .cleaned_before(self.replica.log_start())
            .filter(|_| !self.cleaner.is_running(id))
        {
            // Ignore errors, because the next check finds the same segments again.
            drop(swap(&log, expired).await);
        }

        let (leads, was_done) = (self.replica.term().is_some(), self.is_done());
        let answered = if was_done {
            std::mem::take(&mut self.last.requests)
        } else {
            0
        };
        let behind = if leads {
            self.commit_cleaned_offset().await
        } else {
            None
        };
        let is_cut = self.advance_purge_limit();
        let mut dirty = self.dirty().await?;
        let mut waits_for = None;
        if leads && was_done {
            waits_for = self
                .propose_pass_if_due(&mut dirty, answered)
                .await?
                .map(str::to_owned);
        }

        // Only an operator can end this wait.
        let needs_rebuild = waits_for.as_deref() == Some(TABLE_REBUILD);
        let (is_done, cleaned_bytes) = (self.is_done(), log.cleaned_bytes());
        let ratio = dirty_ratio(&dirty, cleaned_bytes);
        let blocked = if is_done {
            None
        } else {
            self.cleaner.add(id, ratio)
        };
        if is_done {
            self.cleaner.clear_failure(id);
            waits_for = behind
                .map(|broker| format!("broker {broker} to compact"))
                .or(waits_for);
        } else {
            waits_for = blocked.clone().or(Some("the cleaner".to_owned()));
        }

        let (end, cleaned) = (log.cleaned().end, self.state().cleaned());
        self.replica.set_compaction_status(|status| {
            (status.cleaned_bytes, status.dirty_bytes, status.cleaned_end) =
                (cleaned_bytes, dirty.bytes, end.0);
            (status.last_cleaning_ms, status.waits_for) = (cleaned.map(|(_, at)| at.0), waits_for);
            (status.is_blocked, status.requests) = (
                blocked.is_some() || needs_rebuild,
                status.requests.saturating_sub(answered),
            );
            self.last.is_settled =
                is_done && is_cut && behind.is_none() && (status.requests == 0 || !leads);
        });

        let age_ms = dirty
            .since
            .and_then(|since| u64::try_from(self.now().0 - since.0).ok())
            .unwrap_or(0);
        let figures = CompactionStats {
            dirty_bytes: dirty.bytes,
            dirty_ratio: ratio,
            oldest_dirty: Duration::from_millis(age_ms),
            blocked: blocked.is_some().into(),
        };
        self.last.figures = if self.replica.config().compact || !is_done {
            figures
        } else {
            CompactionStats::default()
        };
        Ok(())
    }

    fn now(&self) -> Timestamp {
        self.cleaner.partitions.clock.now()
    }

    fn expiry_time(&self) -> Timestamp {
        self.cleaner.partitions.clock.expiry_time()
    }

    fn state(&self) -> CompactionState {
        self.replica.machine().lock().compaction().clone()
    }

    fn is_done(&self) -> bool {
        self.replica
            .cleaning()
            .is_done(self.replica.log().cleaned())
    }

    async fn dirty(&self) -> Result<DirtyStats, LogError> {
        let (log, marks) = (Arc::clone(self.replica.log()), self.replica.watermarks());
        let lag = Some(self.replica.config().compaction.min_lag_ms).filter(|lag| *lag > 0);
        let older_than = lag.map(|lag| Timestamp(self.expiry_time().0.saturating_sub(lag)));
        let looked = on_disk(&log.disk(), Lane::Background, move || {
            log.dirty(marks.log_start..marks.last_stable(), older_than)
        })
        .await;
        looked.map_err(|_| LogError::Closed)?
    }

    /// Proposes a command and returns whether it was applied before the timeout.
    async fn propose(&self, command: Command) -> bool {
        timeout(STEP_TIMEOUT, self.replica.command(command.encode())).await == Ok(Ok(()))
    }

    /// Commits the offset up to which all replicas have compacted, if it has advanced. Returns a
    /// broker that is behind this one, if there is any.
    async fn commit_cleaned_offset(&self) -> Option<BrokerId> {
        let (node, group) = (&self.cleaner.partitions.node, self.replica.group());
        let noted = self.state().cleaned().map_or(Offset(0), |(upto, _)| upto);
        let (mut lowest, mut behind) = (self.replica.log().cleaned().end, None);
        for other in group.others() {
            if lowest <= noted {
                break;
            }
            if !node.is_alive(other.broker) {
                return Some(other.broker);
            }
            let told = timeout(STEP_TIMEOUT, cleaned_end(node, group.id(), other)).await;
            let end = told.ok().and_then(Result::ok).unwrap_or(noted);
            if end < lowest {
                (lowest, behind) = (end, Some(other.broker));
            }
        }
        if lowest > noted {
            self.propose(Command::Cleaned(lowest, self.now())).await;
        }
        behind
    }

    /// Allows the Raft log to be purged up to the offset that other replicas still need. Returns
    /// whether the purge limit has reached the end of the compacted range.
    fn advance_purge_limit(&mut self) -> bool {
        let (log, now) = (Arc::clone(self.replica.log()), Instant::now());
        let mut limit = self.state().cleaned().map_or(Offset(0), |(upto, _)| upto);
        if self.has_follower_catching_up() {
            // Do not purge while a follower is catching up, or it would need another full copy of
            // the cleaned segments.
            (limit, self.last.cut_waits) = (Offset(0), None);
        }
        if let Some((upto, _)) = self
            .last
            .cut_waits
            .take_if(|(upto, since)| *upto <= limit || now - *since >= self.cut_patience)
        {
            limit = limit.max(upto);
        }

        let (has_moved, cleaned) = (log.allow_cut(limit), log.cleaned());
        // Purge even if the limit has not moved: the checkpoint taken at the segment roll may have
        // become durable since the last purge.
        let roll = self
            .cleaner
            .partitions
            .journal
            .snapshot(log.id(), cleaned.cut_limit);
        if has_moved
            || roll.is_some_and(|roll| {
                roll.next_offset > Offset(0) && Some(roll.id) > log.state().purged
            })
        {
            self.replica.purge_soon();
        }
        if cleaned.cut_limit < cleaned.end {
            self.last.cut_waits.get_or_insert((cleaned.end, now));
        }
        cleaned.cut_limit == cleaned.end
    }

    /// Returns whether this replica is the leader of a follower that is catching up (new, or behind
    /// the purge point) and making progress. A follower that is offline or out of disk space is
    /// ignored, so that it cannot fill up this disk too.
    fn has_follower_catching_up(&mut self) -> bool {
        let (log, members) = (self.replica.log(), self.replica.group().members());
        let cut = log.state().purged.map(|cut| cut.index);
        let filled = members.held.iter().filter(|(other, held)| {
            (members.learners.contains(other) || **held < cut)
                && self.cleaner.partitions.node.is_alive(other.broker)
        });
        let sent = filled
            .map(|(_, held)| held.map_or(0, |held| held.0) + log.cleaned().lendings)
            .reduce(u64::wrapping_add);
        self.last.filled = sent.map(|sent| {
            self.last
                .filled
                .filter(|(before, _)| *before == sent)
                .unwrap_or((sent, Instant::now()))
        });
        self.last
            .filled
            .is_some_and(|(_, since)| since.elapsed() < self.cut_patience.max(STEP_TIMEOUT))
    }

    /// Proposes a compaction pass if one is due. Returns the condition that compaction is waiting
    /// for, if any.
    async fn propose_pass_if_due(
        &mut self,
        dirty: &mut DirtyStats,
        answered: u32,
    ) -> Result<Option<&'static str>, LogError> {
        let (topic, log, now) = (
            self.replica.config(),
            Arc::clone(self.replica.log()),
            self.now(),
        );
        let (config, requests) = (
            topic.compaction,
            self.replica
                .compaction_status()
                .requests
                .saturating_sub(answered),
        );
        if !topic.compact {
            self.last.requests = requests;
            return Ok(Some("cleanup.policy=compact"));
        }

        // The newer records may come from a source that has lost the held ones.
        if self.replica.mirror_state().hold.is_some() {
            self.last.requests = requests;
            return Ok(Some("the end of its mirror's hold"));
        }

        // Rate-limit overdue passes, so that records that arrive with old timestamps, as in an
        // import, do not trigger a pass on every check.
        let pause = Duration::from_millis(config.max_lag_ms.unsigned_abs() / 2);
        let is_overdue = dirty.bytes > 0
            && config.is_overdue(dirty.since, now)
            && self.last.overdue.is_none_or(|at| at.elapsed() >= pause);
        let has_active = log
            .active_start()
            .is_some_and(|(_, first)| first < log.state().log_end_offset);
        if has_active
            && (requests > 0 || (is_overdue && config.is_overdue(dirty.active_since, now)))
        {
            let rolled = Arc::clone(&log);
            match on_disk(&log.disk(), Lane::Background, move || rolled.roll())
                .await
                .map_err(|_| LogError::Closed)?
            {
                // Continue even if the disk is too full to roll, because compacting the sealed
                // segments may free space.
                Ok(()) | Err(LogError::Full) => *dirty = self.dirty().await?,
                Err(error) => return Err(error),
            }
        }

        let (state, marks) = (self.state(), self.replica.watermarks());
        // A table that starts to read later reads at least up to these watermarks.
        if self.replica.table_prevents_compaction() {
            return Ok(Some(match self.replica.has_append_table() {
                true => TABLE_REBUILD,
                false => "the topic's table",
            }));
        }
        let horizon = state.horizon(&config, self.expiry_time(), marks.last_stable());
        let expires = horizon > state.cleaning().horizon
            && log.first_expiring().is_some_and(|first| first < horizon);
        let is_due = requests > 0
            || is_overdue
            || dirty_ratio(dirty, log.cleaned_bytes()) > config.dirty_ratio;
        if expires || (is_due && dirty.cleanable_end.is_some()) {
            let upto = dirty
                .cleanable_end
                .filter(|_| is_due)
                .unwrap_or(log.cleaned().end)
                .max(horizon);
            if !self
                .propose(Command::Clean(CompactionTarget {
                    upto,
                    horizon,
                    high_watermark: marks.high_watermark.max(upto),
                }))
                .await
            {
                return Ok(Some("a majority of its replicas"));
            }
        }

        self.last.requests = requests;
        self.last.overdue = is_overdue.then(Instant::now).or(self.last.overdue);
        let is_held = log
            .active_start()
            .is_some_and(|(_, first)| marks.last_stable() < first);
        Ok(match dirty {
            DirtyStats { bytes: 0, .. } => None,
            DirtyStats {
                is_too_young: true, ..
            } => Some("min.compaction.lag.ms"),
            _ if is_held => Some("an open transaction"),
            DirtyStats {
                cleanable_end: Some(_),
                ..
            } => Some("min.cleanable.dirty.ratio"),
            _ => Some("the active segment to be rolled"),
        })
    }
}

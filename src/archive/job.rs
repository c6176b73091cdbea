//! One step of a partition's maintenance: gathers the facts, and runs the task that is due.

use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{Offset, PartitionId, Term, Timestamp};
use ottla_controller::handle::Unavailable;
use ottla_log::Log;
use ottla_log::object::MarkerScan;
use ottla_state::archive::{ArchiveCommand, ArchiveKind, ArchiveState, Beginning};
use ottla_state::metadata::CoordinatorKind;
use ottla_state::partition::Command;
use ottla_state::topic_config::TopicConfig;
use tokio::time::Instant;

use crate::environment::Environment;
use crate::error::ArchiveError;
use crate::leader::Leader;
use crate::plan::{Facts, Task, plan};
use crate::restore::{self, RestoreProgress};
use crate::retention::local_limit;
use crate::status::PartitionReport;

/// The longest time for which a backup keeps what compaction has removed.
const ERASURE_DELAY_MAX: Duration = Duration::from_secs(24 * 3600);
/// The bounds of the interval between checks of a retention time.
const TIME_CHECK_MIN: Duration = Duration::from_secs(1);
const TIME_CHECK_MAX: Duration = Duration::from_secs(300);
/// The first pause after a failed deletion. It doubles up to the cleanup interval.
const DELETION_PAUSE: Duration = Duration::from_secs(60);
const UPLOAD_POLL: Duration = Duration::from_secs(1);
const RESTORE_POLL: Duration = Duration::from_secs(1);

/// What a leader remembers about a partition between steps.
#[derive(Default)]
pub(crate) struct Job {
    term: Term,
    markers: MarkerScan,
    flush: Option<(u64, Offset)>,
    checked_by_time: Option<Instant>,
    has_checked_head: bool,
    deletion_pause: Duration,
    deletions_paused_until: Option<Instant>,
    pub(crate) report: PartitionReport,
}

/// When the partition needs its next step, if nothing is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    After(Duration),
    Idle,
    /// This broker does not lead the partition, or it has no archive.
    Forget,
}

fn time_check_interval(retention_ms: i64) -> Duration {
    Duration::from_millis(retention_ms.unsigned_abs() / 4).clamp(TIME_CHECK_MIN, TIME_CHECK_MAX)
}

impl Job {
    pub(crate) async fn step(
        &mut self,
        environment: &Environment,
        id: PartitionId,
    ) -> Result<Next, ArchiveError> {
        let replica = environment.replicas.get(id);
        let Some((term, replica)) = replica.and_then(|it| Some((it.term_to_propose()?, it))) else {
            return Ok(Next::Forget);
        };
        if self.term != term {
            *self = Self {
                term,
                ..Self::default()
            };
        }
        let leader = Leader {
            environment,
            replica,
            term,
        };
        let restoring = environment
            .controller
            .read(|it| it.storage().pending_restore(id));
        let Some(source) = restoring else {
            return self.maintain(&leader).await;
        };

        // A large copy needs its own uploads to free the disk, but can do without them.
        let is_copy = source.topic != id.topic;
        if is_copy
            && matches!(
                self.maintain(&leader).await,
                Ok(Next::After(Duration::ZERO))
            )
        {
            return Ok(Next::After(Duration::ZERO));
        }
        let progress = restore::step(environment, &leader.replica, term, source).await;
        if !leader.replica.is_restoring() && leader.replica.term().is_none() {
            environment.node.renotify_hook(id);
        }
        let progress = progress?;
        self.report.due = None;
        Ok(Next::After(match progress {
            RestoreProgress::Waiting => RESTORE_POLL,
            RestoreProgress::More | RestoreProgress::Finished => Duration::ZERO,
        }))
    }

    /// Records why the partition's due work is not done.
    pub(crate) fn set_due(&mut self, reason: String) {
        let since = self
            .report
            .due
            .take()
            .map_or_else(Instant::now, |(since, _)| since);
        self.report.due = Some((since, reason));
    }

    async fn maintain(&mut self, leader: &Leader<'_>) -> Result<Next, ArchiveError> {
        let (config, now) = (leader.replica.config(), Instant::now());
        let is_tiered = leader.replica.tiered_end().is_some();
        if is_tiered && !leader.replica.is_restoring() {
            let checked = *self.checked_by_time.get_or_insert(now);
            let by_time = config
                .retention_ms
                .is_some_and(|ms| now >= checked + time_check_interval(ms));
            leader.apply_retention(by_time).await?;
            self.checked_by_time = Some(if by_time { now } else { checked });
        }

        let (state, log_start) = leader.state();
        let facts = self.gather(leader, &state, log_start, &config).await?;
        let plan = plan(&state, &facts, &leader.environment.settings);
        self.report.stored_bytes = state.manifest.bytes();
        self.report.pending_bytes = facts.pending_bytes;
        if let Some(task) = plan.task {
            self.set_due("the uploads are slower than the writes".to_owned());
            return self.start(leader, task, state.kind()).await;
        }
        match plan.is_blocked {
            true => self.set_due("an open transaction precedes the new records".to_owned()),
            false => self.report.due = None,
        }

        let start = log_start.max(Offset(state.local_start));
        let total = config
            .retention_ms
            .filter(|_| config.delete && log_start < facts.high_watermark);
        let local = config
            .tiering
            .local_ms
            .filter(|_| start < facts.high_watermark);
        let retention = total.into_iter().chain(local).filter(|_| is_tiered);
        let paused = self
            .deletions_paused_until
            .filter(|_| facts.skips_deletions);
        let check_in = retention
            .map(time_check_interval)
            .chain(plan.check_in)
            .chain(paused.map(|until| until - now));
        Ok(match check_in.min() {
            Some(delay) => Next::After(delay),
            None if state.kind() == ArchiveKind::None => Next::Forget,
            None => Next::Idle,
        })
    }

    async fn gather(
        &mut self,
        leader: &Leader<'_>,
        state: &ArchiveState,
        log_start: Offset,
        config: &TopicConfig,
    ) -> Result<Facts, ArchiveError> {
        let (replica, environment) = (&leader.replica, leader.environment);
        let marks = replica.watermarks();
        let copy = environment
            .controller
            .read(|it| it.storage().pending_copy_of(replica.id()));
        let known = |index: u64| self.flush.filter(|(known, _)| *known == index);
        self.flush = copy.map(|index| known(index.0).unwrap_or((index.0, marks.last_stable())));
        let lag = Duration::from_millis(config.compaction.max_lag_ms.unsigned_abs());
        let mut facts = Facts {
            now: leader.now(),
            wanted: wanted_kind(leader, state, config),
            is_copy_disabled: config.tiering.is_enabled && config.tiering.is_copy_disabled,
            log_start,
            last_stable: marks.last_stable(),
            high_watermark: marks.high_watermark,
            first_local: replica.log().local_log_start_offset(),
            local_bytes: replica.log().size_bytes(),
            flush: self.flush,
            cleaned: replica.log().cleaned(),
            erasure_delay: lag.min(ERASURE_DELAY_MAX),
            skips_deletions: self.deletions_paused_until > Some(Instant::now()),
            ..Facts::default()
        };
        if environment.flaws.has(Flaw::UploadUnstable) {
            facts.last_stable = marks.high_watermark;
        }
        let has_objects = matches!(state.kind(), ArchiveKind::Tiered | ArchiveKind::Compacted);
        if !has_objects || facts.is_copy_disabled {
            return Ok(facts);
        }

        let next = state.manifest.next_offset(log_start);
        let start = log_start.max(Offset(state.local_start));
        let archived = match environment.flaws.has(Flaw::LocalStartPastArchive) {
            true => marks.high_watermark,
            false => Offset(state.manifest.end),
        };
        let is_tiered = state.kind() == ArchiveKind::Tiered && config.tiering.is_enabled;
        let tiering = Some(config.tiering).filter(|it| {
            is_tiered
                && (it.local_ms.is_some() || it.local_bytes.is_some())
                && start < marks.high_watermark
        });
        if tiering.is_none() && next >= marks.high_watermark {
            return Ok(facts);
        }
        let inspect = move |log: &Log| {
            let pending = log.segments_from_offset(next)?;
            facts.pending_bytes = pending.iter().map(|segment| segment.size_bytes).sum();
            if let Some(tiering) = tiering {
                let now = Timestamp(facts.now);
                let sealed_end = log
                    .active_start()
                    .map_or(facts.last_stable, |(_, first)| first);
                let sealed = start..sealed_end.min(facts.last_stable);
                facts.evictable = local_limit(log, start..archived, &tiering, now)?;
                facts.blocks_eviction = local_limit(log, sealed, &tiering, now)? > Some(next);
            }
            Ok(facts)
        };
        leader.on_log(inspect).await
    }

    async fn start(
        &mut self,
        leader: &Leader<'_>,
        task: Task,
        kind: ArchiveKind,
    ) -> Result<Next, ArchiveError> {
        // Waiting uploads must leave jobs for the retention of other partitions.
        let _permit = match task {
            Task::Upload => match leader.environment.shared.upload_queue.try_acquire() {
                Ok(permit) => Some(permit),
                Err(_) => return Ok(Next::After(UPLOAD_POLL)),
            },
            _ => None,
        };
        let has_objects = matches!(kind, ArchiveKind::Tiered | ArchiveKind::Compacted);
        if has_objects && !self.has_checked_head && !matches!(task, Task::Begin(_) | Task::FillGap)
        {
            leader.check_not_behind().await?;
            self.has_checked_head = true;
        } else {
            self.run(leader, task).await?;
        }
        Ok(Next::After(Duration::ZERO))
    }

    async fn run(&mut self, leader: &Leader<'_>, task: Task) -> Result<(), ArchiveError> {
        let deletion = match task {
            Task::Begin(kind) => return begin(leader, kind).await,
            Task::FillGap => return leader.fill_gap().await,
            Task::WritePage => return leader.write_page().await,
            Task::Rebuild => return leader.commit(ArchiveCommand::Rebuild(leader.now())).await,
            Task::Upload => return leader.upload(&mut self.markers).await,
            Task::ConfirmFlush(index) => {
                return leader.commit(ArchiveCommand::Flushed(index)).await;
            }
            Task::Publish(local_start) => {
                let Some(obsolete) = leader.publish(local_start).await? else {
                    return Ok(());
                };
                let (bucket, author) = (leader.environment.bucket()?, leader.author().await?);
                let deleted = bucket.delete(author.generation, &[obsolete]).await;
                deleted.map_err(ArchiveError::from)
            }
            Task::Expire => leader.expire().await,
            Task::SearchOrphans => leader.search_orphans().await,
        };
        if deletion.is_err() {
            let longest = leader.environment.settings.cleanup_interval;
            self.deletion_pause = DELETION_PAUSE.max(2 * self.deletion_pause).min(longest);
            self.deletions_paused_until = Some(Instant::now() + self.deletion_pause);
        } else {
            self.deletion_pause = Duration::ZERO;
        }
        // Losing the leadership is not a problem of the store.
        if !matches!(deletion, Err(ArchiveError::Submit(_))) {
            leader
                .environment
                .report("cleanup", deletion.map_err(|it| it.to_string()));
        }
        Ok(())
    }
}

/// Returns the kind of archive that a partition should have.
fn wanted_kind(leader: &Leader<'_>, state: &ArchiveState, config: &TopicConfig) -> ArchiveKind {
    let (replica, environment) = (&leader.replica, leader.environment);
    // Replicas' files differ as long as compacted segments are readable.
    let has_cleaned = replica.cleaning().upto > replica.log_start();
    let kind = if replica.coordinates() {
        let name = environment.controller.topic_name(replica.id().topic);
        match name.as_deref().and_then(CoordinatorKind::of_topic) {
            Some(CoordinatorKind::Group) => ArchiveKind::Offsets,
            _ => ArchiveKind::None,
        }
    } else if config.tiering.is_enabled && !has_cleaned {
        return ArchiveKind::Tiered;
    } else if config.tiering.is_enabled || (config.compact && config.is_backed_up) {
        ArchiveKind::Compacted
    } else {
        ArchiveKind::None
    };
    // A backup starts with the first record, in a cluster that owns a prefix.
    let may_begin = replica.watermarks().high_watermark > Offset(0)
        && environment.bucket().is_ok()
        && environment
            .controller
            .read(|it| it.storage().claim().is_some());
    let is_copied = environment
        .controller
        .read(|it| it.storage().pending_copy_of(replica.id()).is_some());
    match state.kind() == kind || may_begin || is_copied {
        true => kind,
        false => ArchiveKind::None,
    }
}

/// Changes the kind of archive. That discards the old one, so the configs must not be stale.
async fn begin(leader: &Leader<'_>, kind: ArchiveKind) -> Result<(), ArchiveError> {
    let (controller, (state, _)) = (&leader.environment.controller, leader.state());
    if state.kind() != ArchiveKind::None {
        if !controller.catch_up().await {
            return Err(Unavailable.into());
        }
        let config = controller.read(|metadata| {
            let topic = metadata.topic_by_id(leader.replica.id().topic)?;
            Some(controller.topic_config(metadata, &topic.configs))
        });
        if config.is_none_or(|config| wanted_kind(leader, &state, &config) != kind) {
            return Err(ArchiveError::Other(
                "the topic's configs are changing".to_owned(),
            ));
        }
    }
    let first_local = leader.replica.log().local_log_start_offset();
    if state.kind() == ArchiveKind::Tiered && first_local.0 > state.local_start {
        // The manifest has a gap, whose records would otherwise be in neither tier.
        leader
            .commit_command(&Command::LogStart(first_local))
            .await?;
    }
    let (kind, at) = (kind.into(), leader.now());
    leader
        .commit(ArchiveCommand::Begin(Beginning { kind, at }))
        .await
}

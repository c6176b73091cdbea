//! One step of a partition's maintenance: gathers the facts, and runs the task that is due.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_base::ids::{Offset, PartitionId, Term};
use ottla_bucket::StoreError;
use ottla_log::object::MarkerScan;
use ottla_state::archive::{ArchiveCommand, ArchiveKind, ArchiveState, LedgerCommand};
use tokio::time::Instant;

use crate::environment::Environment;
use crate::error::ArchiveError;
use crate::facts::gather;
use crate::kind::begin;
use crate::leader::Leader;
use crate::ownership::FENCING_DELAY;
use crate::partition_request::{Advance, PartitionRequest};
use crate::plan::{Facts, Task, plan};
use crate::requests::{FAILING_MAX, Outcome};
use crate::restore::{self, RestoreProgress};
use crate::status::PartitionReport;
use crate::verification::Condition;

/// The bounds of the interval between checks of a retention time.
const TIME_CHECK_MIN: Duration = Duration::from_secs(1);
const TIME_CHECK_MAX: Duration = Duration::from_secs(300);
/// The first pause after a failed deletion. It doubles up to the cleanup interval.
const DELETION_PAUSE: Duration = Duration::from_secs(60);
const UPLOAD_POLL: Duration = Duration::from_secs(1);
const REQUEST_POLL: Duration = Duration::from_millis(500);
/// The longest pause after a failed verification or repair.
const UPKEEP_PAUSE: Duration = Duration::from_secs(60);
const RESTORE_POLL: Duration = Duration::from_secs(1);

/// What a leader remembers about a partition between steps.
#[derive(Default)]
pub(crate) struct Job {
    term: Term,
    markers: MarkerScan,
    flush: Option<(u64, Offset)>,
    checked_by_time: Option<Instant>,
    /// The generation in which this leader has checked the newest head, and when.
    checked_head: Option<(u32, Instant)>,
    drain_to: Offset,
    first_head_at: Option<Offset>,
    condition: Condition,
    /// Whether the last step was a verification, a repair or a request. Those alternate with the
    /// other tasks, so that neither starves.
    did_upkeep: bool,
    /// Why the last verification or repair has failed, and when to try again.
    upkeep_failure: Option<(String, Instant)>,
    requests: BTreeMap<i64, PartitionRequest>,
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
            let waiting = environment.shared.requests.lock().of(id);
            self.requests
                .retain(|id, _| waiting.iter().any(|it| it.id == *id));
            for it in waiting {
                self.requests.entry(it.id).or_insert_with(|| {
                    self.deletions_paused_until = None;
                    PartitionRequest::new(it.operation)
                });
            }
            let outcome = self.maintain(&leader).await;
            return outcome.inspect_err(|error| self.fail_requests(&leader, error));
        };
        let waiting = environment.shared.requests.lock().of(id);
        for request in waiting {
            let outcome = Outcome::failed("it is still being restored");
            environment
                .shared
                .requests
                .lock()
                .finish(request.id, id, outcome);
        }

        // A large copy needs its own uploads to free the disk, but can do without them.
        if source.topic != id.topic && leader.state().0.restore_target.is_some() {
            let due = self.report.due.clone();
            let next = self.maintain(&leader).await;
            self.report.due = due;
            if matches!(next, Ok(Next::After(Duration::ZERO))) {
                return next;
            }
        }
        if self.report.blocked.is_some() {
            // A denial in the cache would be reported as a new one.
            environment.reader.forget_failures();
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
        let verify_at = self.condition.update(leader, &state, log_start);
        self.update_report(leader, &state);
        self.condition.persist(leader, &state).await?;
        let remembered = self.remembered(leader, &state);
        let mut facts = gather(
            leader,
            &state,
            log_start,
            &config,
            &self.condition,
            remembered,
        )
        .await?;
        self.requests
            .values()
            .for_each(|it| it.expedite(&state, &mut facts));
        let plan = plan(&state, &facts, &leader.environment.settings);
        self.report.pending_bytes = facts.pending_bytes;
        self.report.is_held_back = facts.lag_end.is_some() && plan.task.is_none();

        let is_settled = !matches!(
            plan.task,
            Some(Task::Begin(_) | Task::OpenLedger | Task::FillGap)
        );
        let has_turn = !std::mem::take(&mut self.did_upkeep) || plan.task.is_none();
        if is_settled && !leader.replica.is_restoring() {
            // After a restore or a take-over, nothing shows yet that the objects are there.
            let accepted = leader.environment.accepted_generation();
            let is_inherited = state.published.is_none_or(|it| it.generation < accepted);
            let is_contested = || {
                leader
                    .environment
                    .controller
                    .read(|it| it.storage().history().is_contested(leader.replica.id()))
            };
            if is_inherited
                && self.condition.verified_in < Some(accepted)
                && (state.manifest.end > 0 || is_contested())
            {
                self.condition.require_probe();
                self.condition.verify_all(leader).await?;
                return Ok(Next::After(Duration::ZERO));
            }
            self.did_upkeep = has_turn;
            if has_turn && self.upkeep(leader, &facts, verify_at).await? {
                return Ok(Next::After(Duration::ZERO));
            }
            self.did_upkeep = false;
        }
        if let Some(task) = plan.task {
            self.set_due("the uploads are slower than the writes".to_owned());
            let next = self.start(leader, task, &state).await?;
            if task == Task::Delete || leader.state().0.growing().end > state.growing().end {
                self.requests
                    .values_mut()
                    .for_each(|it| it.failing_since = None);
            }
            return Ok(next);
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
        let lag = config
            .copy_lag
            .and_then(|it| it.ms)
            .filter(|_| facts.pending_bytes > 0);
        let retention = total
            .into_iter()
            .chain(local)
            .chain(lag)
            .filter(|_| is_tiered);
        let paused = self
            .deletions_paused_until
            .filter(|_| facts.skips_deletions);
        let awaits_upload = self.condition.is_repair_due() && !leader.environment.is_read_only();
        let upkeep_at = self.upkeep_failure.as_ref().map(|it| it.1).or(verify_at);
        let upkeep_at = if awaits_upload {
            Some(now + UPLOAD_POLL)
        } else {
            upkeep_at
        };
        let upkeep_at = upkeep_at.filter(|_| !leader.replica.is_restoring());
        let check_in = retention
            .map(time_check_interval)
            .chain(plan.check_in)
            .chain(paused.into_iter().chain(upkeep_at).map(|until| until - now))
            .chain((!self.requests.is_empty()).then_some(REQUEST_POLL));
        Ok(match check_in.min() {
            Some(delay) => Next::After(delay),
            None if state.kind() == ArchiveKind::None => Next::Forget,
            None => Next::Idle,
        })
    }

    fn update_report(&mut self, leader: &Leader<'_>, state: &ArchiveState) {
        let id = leader.replica.id();
        self.report.stored_bytes = state.manifest.bytes();
        self.report.unknown_objects = self.condition.unknown_objects;
        let damage = self.condition.describe(leader, state.kind());
        if let (None, Some(why)) = (&self.report.damage, &damage) {
            tracing::warn!(partition = %id, why, "a verification has found damage in the object store");
        }
        self.report.damage = damage;
        self.report.upkeep_failure = self.upkeep_failure.as_ref().map(|it| it.0.clone());

        leader.report_head(state, false);
    }

    /// Ends the requests that have made no progress for some time, with their own error or else that
    /// of the last step.
    fn fail_requests(&mut self, leader: &Leader<'_>, error: &ArchiveError) {
        self.requests.retain(|request, it| {
            let has_failed =
                it.failing_since.get_or_insert_with(Instant::now).elapsed() >= FAILING_MAX;
            if has_failed {
                let why = it.failure.take().unwrap_or_else(|| error.to_string());
                let mut requests = leader.environment.shared.requests.lock();
                requests.finish(*request, leader.replica.id(), Outcome::failed(why));
            }
            !has_failed
        });
    }

    /// Takes a step of each request, or else of a repair or verification. Returns whether it did.
    async fn upkeep(
        &mut self,
        leader: &Leader<'_>,
        facts: &Facts,
        verify_at: Option<Instant>,
    ) -> Result<bool, ArchiveError> {
        let (environment, now) = (leader.environment, Instant::now());
        let mut has_worked = false;
        for (id, request) in &mut self.requests {
            // The previous request may have changed the state.
            let advance = request
                .advance(leader, &leader.state().0, facts, &mut self.condition)
                .await;
            request.failure = advance.as_ref().err().map(ToString::to_string);
            let advance = advance?;
            has_worked |= !matches!(advance, Advance::Waiting);
            if let Advance::Finished(outcome) = advance {
                environment
                    .shared
                    .requests
                    .lock()
                    .finish(*id, leader.replica.id(), outcome);
            }
        }
        let is_paused = self.upkeep_failure.as_ref().is_some_and(|it| now < it.1);
        if has_worked || (is_paused && self.requests.is_empty()) {
            self.upkeep_failure.take_if(|_| has_worked);
            return Ok(has_worked);
        }

        let repairs = self.condition.is_repair_due()
            && !(environment.is_read_only() && self.requests.is_empty());
        let outcome = if repairs {
            let Ok(_permit) = environment.shared.upload_queue.try_acquire() else {
                return Ok(false);
            };
            self.repair(leader).await
        } else if verify_at.is_some_and(|at| at <= now) {
            self.condition.verify_due(leader).await
        } else {
            return Ok(self.upkeep_failure.take().is_some());
        };
        let retry_at = Instant::now() + UPKEEP_PAUSE.min(environment.settings.cleanup_interval);
        self.upkeep_failure = outcome.as_ref().err().map(|it| (it.to_string(), retry_at));
        outcome.map(|()| true)
    }

    async fn repair(&mut self, leader: &Leader<'_>) -> Result<(), ArchiveError> {
        self.check_head(leader).await?;
        self.condition.repair(leader).await?;
        self.requests
            .values_mut()
            .for_each(|it| it.failing_since = None);
        Ok(())
    }

    /// Checks the newest head before this leader's first write in a generation. Returns when it did.
    async fn check_head(&mut self, leader: &Leader<'_>) -> Result<Instant, ArchiveError> {
        let generation = leader.author().await?.generation;
        if let Some((_, at)) = self.checked_head.filter(|it| it.0 == generation) {
            return Ok(at);
        }
        leader.check_not_behind().await?;
        Ok(self.checked_head.insert((generation, Instant::now())).1)
    }

    fn remembered(&mut self, leader: &Leader<'_>, state: &ArchiveState) -> Facts {
        let (replica, controller) = (&leader.replica, &leader.environment.controller);
        let copy = controller.read(|it| it.storage().pending_copy_of(replica.id()));
        let known = |index: u64| self.flush.filter(|(known, _)| *known == index);
        self.flush = copy
            .map(|index| known(index.0).unwrap_or((index.0, replica.watermarks().last_stable())));
        // A partition's first archive begins with revision 1.
        let replaces = state.has_objects()
            && state.published.is_none()
            && (state.revision > 1 || state.restored.is_some());
        self.first_head_at = replaces.then(|| {
            self.first_head_at
                .unwrap_or(replica.watermarks().last_stable())
        });
        // The source of restored records may soon expire.
        let restored_end = state.restored.as_ref().map_or(0, |it| it.end);
        Facts {
            flush: self.flush,
            first_head_at: self.first_head_at.unwrap_or_default(),
            skips_deletions: self.deletions_paused_until > Some(Instant::now()),
            drain_to: self.drain_to.max(Offset(restored_end)),
            ..Facts::default()
        }
    }

    async fn start(
        &mut self,
        leader: &Leader<'_>,
        task: Task,
        state: &ArchiveState,
    ) -> Result<Next, ArchiveError> {
        // Waiting uploads must leave jobs for the retention of other partitions.
        let _permit = match task {
            Task::Upload => match leader.environment.shared.upload_queue.try_acquire() {
                Ok(permit) => Some(permit),
                Err(_) => return Ok(Next::After(UPLOAD_POLL)),
            },
            _ => None,
        };
        if !matches!(
            task,
            Task::Begin(_) | Task::OpenLedger | Task::FillGap | Task::Retire(_)
        ) {
            let checked = self.checked_head;
            // Until it is fenced, another history may commit an upload that this one has inherited.
            let fenced_at = self.check_head(leader).await? + FENCING_DELAY;
            if self.checked_head != checked {
                // A new generation may change what is due.
                return Ok(Next::After(Duration::ZERO));
            }
            let oldest = state.ledger.as_ref().and_then(|it| it.deletions.first());
            let is_inherited =
                oldest.is_some_and(|it| it.abandoned.iter().any(|it| it.term != leader.term.0));
            if task == Task::Delete && is_inherited && Instant::now() < fenced_at {
                self.deletions_paused_until = Some(fenced_at);
                return Ok(Next::After(Duration::ZERO));
            }
        }
        self.run(leader, task, state).await?;
        Ok(Next::After(Duration::ZERO))
    }

    /// Writes a head unless the last one is current and intact, and then advances the local start
    /// offset.
    async fn publish(
        &mut self,
        leader: &Leader<'_>,
        state: &ArchiveState,
        local_start: Option<Offset>,
    ) -> Result<(), ArchiveError> {
        let is_current =
            local_start.is_some() && !state.is_unpublished() && !self.condition.needs_head;
        let head = match state.published {
            Some(head) if is_current && leader.has_intact_head(state, None).await? => head,
            _ => leader.publish().await?,
        };
        self.condition.needs_head = false;
        if let Some(local_start) = local_start {
            let comparison = leader.evict(head, local_start).await?;
            if !comparison.missing.is_empty() {
                self.condition.note(leader, &comparison);
            }
        }
        Ok(())
    }

    async fn run(
        &mut self,
        leader: &Leader<'_>,
        task: Task,
        state: &ArchiveState,
    ) -> Result<(), ArchiveError> {
        let deletion = match task {
            Task::Begin(kind) => return begin(leader, kind).await,
            Task::FillGap => return leader.fill_gap().await,
            Task::WritePage => return leader.write_page().await,
            Task::Rebuild => return leader.commit(ArchiveCommand::Rebuild(leader.now())).await,
            Task::OpenLedger => {
                return leader
                    .commit(ArchiveCommand::Ledger(LedgerCommand::default()))
                    .await;
            }
            Task::Retire(abandoned_at) => return leader.retire(abandoned_at).await,
            Task::Upload => {
                // With smaller objects, what is due takes several.
                let limits = leader.export_limits();
                let is_reduced = limits.object_bytes < leader.environment.settings.object_bytes;
                if is_reduced && state.growing().end >= self.drain_to.0 {
                    self.drain_to = limits.end;
                }
                return leader.upload(&mut self.markers, None).await;
            }
            Task::UploadUntil(end) => return leader.upload(&mut self.markers, Some(end)).await,
            Task::PageDropped => leader.page_dropped().await,
            Task::Delete => {
                let deleted = leader.delete_oldest().await;
                deleted.map(|has_head| self.condition.needs_head |= !has_head)
            }
            Task::ConfirmFlush(index) => {
                return leader.commit(ArchiveCommand::Flushed(index)).await;
            }
            Task::Publish(local_start) => return self.publish(leader, state, local_start).await,
            Task::Expire => leader.expire().await,
            Task::SearchOrphans => leader.search_orphans().await,
        };
        if deletion.is_err() && self.requests.values().any(PartitionRequest::is_erasing) {
            return deletion;
        } else if deletion.is_err() {
            let longest = leader.environment.settings.cleanup_interval;
            self.deletion_pause = DELETION_PAUSE.max(2 * self.deletion_pause).min(longest);
            self.deletions_paused_until = Some(Instant::now() + self.deletion_pause);
        } else {
            self.deletion_pause = Duration::ZERO;
        }
        // Losing the leadership or the prefix is reported elsewhere.
        if !matches!(
            deletion,
            Err(ArchiveError::Submit(_) | ArchiveError::Store(StoreError::NotOwner(_)))
        ) {
            leader
                .environment
                .report("cleanup", deletion.map_err(|it| it.to_string()));
        }
        Ok(())
    }
}

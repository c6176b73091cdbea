//! Schedules the partitions' jobs, and runs the cluster's tasks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ottla_base::ids::BrokerId;
use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_base::sync::Mutex;
use ottla_bucket::StoreError;
use ottla_net::BoxFuture;
use ottla_replica::Replica;
use ottla_state::archive::ArchiveKind;
use ottla_state::broker_config::{DOWNLOAD_RATE, UPLOAD_RATE};
use ottla_state::metadata::names::OFFSETS_TOPIC;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::backup_writer::BackupWriter;
use crate::environment::{Environment, is_uploaded};
use crate::error::ArchiveError;
use crate::job::{Job, Next};
use crate::lease::LeaseCheck;
use crate::requests::{Operation, Polled, Request, Scope};
use crate::restorable::Position;
use crate::schedule::{BACKOFF_MAX, Schedule};
use crate::status::{ArchiveStatus, BlockedPartition, Observation, Reports};
use crate::{deleted_topics, failed_reads, head_reports, metadata_request, ownership};

/// The backoff of a partition that an operator waits for.
const REQUEST_BACKOFF: Duration = Duration::from_secs(1);
const CONCURRENT_JOBS: usize = 32;
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Maintains the archives of the partitions that this broker leads.
pub struct Archiver {
    environment: Arc<Environment>,
    backups: BackupWriter,
    metadata_requested: Notify,
    changed: Mutex<BTreeSet<PartitionId>>,
    wake: Notify,
    reports: Mutex<Reports>,
}

impl Archiver {
    /// Applies the dynamic limits on uploads and downloads whenever they change.
    pub async fn enforce_rates(&self, broker: BrokerId) {
        let environment = &self.environment;
        let mut decided = environment.controller.decided();
        loop {
            let [upload, download] = environment.controller.read(|it| {
                [UPLOAD_RATE, DOWNLOAD_RATE].map(|name| it.dynamic_configs(broker).number(name))
            });
            environment.shared.pacing.rate.bound(upload);
            environment.reader.limit_downloads(download);
            if decided.changed().await.is_err() {
                return;
            }
        }
    }

    /// Creates the archiver. It does nothing until [`Archiver::run`] is polled.
    #[must_use]
    pub fn new(environment: Environment) -> Arc<Self> {
        let environment = Arc::new(environment);
        if let Ok(bucket) = environment.bucket() {
            bucket.set_history_check(Box::new(LeaseCheck(Arc::downgrade(&environment))));
        }
        Arc::new(Self {
            environment,
            backups: BackupWriter::default(),
            metadata_requested: Notify::new(),
            changed: Mutex::default(),
            wake: Notify::new(),
            reports: Mutex::default(),
        })
    }

    /// Returns the components that the archiver works with.
    #[must_use]
    pub fn environment(&self) -> &Environment {
        &self.environment
    }

    /// Returns the status. Its cost does not depend on the number of idle partitions.
    #[must_use]
    pub fn status(&self) -> ArchiveStatus {
        let (environment, now) = (&*self.environment, self.environment.clock.now().0);
        let bucket = environment.bucket().ok();
        // The last writes may not have been noticed yet.
        for replica in bucket.iter().flat_map(|_| environment.replicas.awake()) {
            self.observe(replica.id(), Some(&replica));
        }
        let allowed = environment.settings.upload_interval + environment.settings.backup_interval;
        let partitions = self.reports.lock().status(Instant::now(), now, allowed);
        let mut status = ArchiveStatus {
            location: bucket.map(|it| it.location().to_owned()),
            problems: self.problems(),
            requests: bucket.map(|it| it.stats()).unwrap_or_default(),
            cache: environment.reader.stats(),
            is_fenced: environment.is_read_only()
                && environment
                    .controller
                    .read(|it| it.storage().claim().is_some()),
            ..partitions
        };
        if let Some(term) = bucket.and(environment.node.serving(PartitionId::CONTROLLER)) {
            status.has_metadata = true;
            status.unknown_objects += self.backups.unknown.load(Relaxed);
            if let Some(since) = self.backups.unsaved_since(environment, term) {
                (status.restorable, status.pending_bytes) =
                    (status.restorable.min(since), status.pending_bytes.max(1));
            }
        }
        if !environment.shared.unreported_heads.lock().is_empty() {
            status.pending_bytes = status.pending_bytes.max(1);
        }
        status.restorable.take_if(|_| environment.is_read_only());
        status
    }

    /// Returns the partitions that this broker leads and that the store denies access to, or whose
    /// restore cannot go on. They keep retrying.
    #[must_use]
    pub fn blocked_partitions(&self) -> Vec<BlockedPartition> {
        self.reports.lock().blocked()
    }

    fn problems(&self) -> Vec<(&'static str, String)> {
        let (environment, findings) = (&self.environment, self.reports.lock().findings());
        let mut problems = environment.problems();
        for (id, finding) in findings {
            let topic = environment.controller.topic_name(id.topic);
            problems.extend(topic.map(|it| {
                (
                    "verification",
                    format!("{}-{}: {finding}", &*it, id.partition.0),
                )
            }));
        }
        if let Some(Err(why)) = environment.bucket().ok().and_then(|it| it.verdict())
            && problems.iter().all(|it| it.0 != ownership::TASK)
        {
            problems.push((ownership::TASK, why));
        }
        problems
    }

    fn has_offsets(&self, replica: &Replica) -> bool {
        replica.coordinates()
            && self.environment.controller.topic_id(OFFSETS_TOPIC) == Some(replica.id().topic)
    }

    fn observe(&self, id: PartitionId, replica: Option<&Replica>) {
        let (seen, now) = (
            replica.and_then(|it| self.observation(it)),
            self.environment.clock.now(),
        );
        self.reports.lock().observe(id, seen, now.0);
    }

    fn observation(&self, replica: &Replica) -> Option<Observation> {
        let (term, has_offsets) = (replica.term_to_propose()?, self.has_offsets(replica));
        let uploads = !replica.coordinates() && is_uploaded(&replica.config());
        let (log_end, now) = (
            replica.watermarks().high_watermark.0,
            self.environment.clock.now().0,
        );
        let (machine, none) = (replica.machine().lock(), Default::default());
        let state = machine
            .archive()
            .filter(|it| it.kind() != ArchiveKind::None);
        let revision = state.map_or(0, |it| it.revision);
        let state = state.or((uploads || has_offsets).then_some(&none))?;
        let archive_end = state.manifest.next_offset(machine.log_start()).0;
        let position = Position {
            // The group offsets are in the head itself.
            log_end: if uploads || state.kind() == ArchiveKind::None {
                log_end
            } else {
                0
            },
            archive_end: if state.kind() == ArchiveKind::Offsets {
                i64::MAX
            } else {
                archive_end
            },
            revision,
            published: state.published.map(|it| it.revision),
            is_paused: !uploads && !has_offsets,
        };
        let interval = i64::try_from(self.environment.settings.upload_interval.as_millis())
            .unwrap_or(i64::MAX);
        let estimate = match state.published {
            _ if log_end == 0 => Some(now),
            Some(head) if has_offsets => Some(head.at),
            // With a backlog, the head is newer than its records.
            Some(head) => {
                Some((head.at - interval).min(state.manifest.max_timestamp())).filter(|it| *it > 0)
            }
            None => None,
        };
        Some(Observation {
            term,
            position,
            estimate,
            is_damaged: state
                .ledger
                .as_ref()
                .is_some_and(|it| it.damage != Default::default()),
        })
    }

    /// Starts or continues an operator's request for the partitions that this broker leads, and
    /// returns the results after the first `received`.
    ///
    /// # Errors
    /// Returns the reason if the request is refused.
    pub fn poll(&self, request: &Request, scope: Scope, received: usize) -> Result<Polled, String> {
        let (environment, controller) = (&self.environment, &self.environment.controller);
        let only_reads = matches!(
            request.operation,
            Operation::Verify {
                accepts_loss: false,
                ..
            } | Operation::FindLostRecords
        );
        if !only_reads
            && environment.is_read_only()
            && let Some((_, why)) = self
                .problems()
                .into_iter()
                .find(|it| it.0 == ownership::TASK)
        {
            return Err(why);
        }

        let led = if scope == Scope::Metadata {
            BTreeSet::from_iter(controller.leads().then_some(PartitionId::CONTROLLER))
        } else {
            let topic = request.topic.as_deref();
            let erases = matches!(request.operation, Operation::Erase { .. });
            let mut led =
                topic.map_or_else(|| environment.replicas.open(), |it| self.replicas_of(it));
            led.retain(|it| {
                it.term_to_propose().is_some()
                    && match scope {
                        Scope::Offsets => self.has_offsets(it),
                        _ => !it.coordinates() && (erases || self.concerns(it)),
                    }
            });
            led.iter().map(|it| it.id()).collect()
        };
        let (polled, started) = environment
            .shared
            .requests
            .lock()
            .poll(request, led, received)?;
        match scope {
            Scope::Metadata => self.metadata_requested.notify_one(),
            _ => started.into_iter().for_each(|id| self.schedule(id)),
        }
        Ok(polled)
    }

    fn replicas_of(&self, name: &str) -> Vec<Arc<Replica>> {
        let topic = self
            .environment
            .controller
            .read(|it| it.topic(name).map(|it| (it.id, it.partitions.len())));
        let (topic, count) = topic.unwrap_or((TopicId::ZERO, 0));
        let partitions = (0..).map(PartitionIndex).take(count);
        partitions
            .filter_map(|partition| {
                self.environment
                    .replicas
                    .get(PartitionId { topic, partition })
            })
            .collect()
    }

    fn is_requested(&self, id: PartitionId) -> bool {
        !self.environment.shared.requests.lock().of(id).is_empty()
    }

    /// Waits briefly until the controller knows about the store, so that a client of a new cluster
    /// can create a tiered topic at once. Does not wait for the store.
    pub async fn await_registration(&self) {
        let controller = &self.environment.controller;
        let is_known = || controller.read(|it| it.storage().is_configured());
        if self.environment.reader.has_bucket() {
            controller.wait_served(REGISTRATION_TIMEOUT, is_known).await;
        }
    }

    fn concerns(&self, replica: &Replica) -> bool {
        let config = replica.config();
        let may_be_backed_up = replica.coordinates() || (config.compact && config.is_backed_up);
        config.tiering.is_enabled
            || replica.is_restoring()
            || (may_be_backed_up && self.environment.reader.has_bucket())
            || replica.machine().lock().archive().is_some()
    }

    /// Schedules a check of a partition whose log, configs or leader have changed.
    pub fn notify(&self, replica: &Replica) {
        if self.concerns(replica) {
            self.observe(replica.id(), Some(replica));
            self.schedule(replica.id());
        }
    }

    /// Removes a partition from the status after its replica was closed.
    pub fn notify_closed(&self, id: PartitionId) {
        let is_reported = self.reports.lock().has(id);
        if is_reported {
            self.schedule(id);
        }
    }

    fn schedule(&self, id: PartitionId) {
        self.changed.lock().insert(id);
        self.wake.notify_one();
    }

    /// Runs all tasks. Never returns. Boxed, so that it is compiled in this crate.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        let environment = &self.environment;
        let cluster_tasks = Box::pin(async {
            if environment.reader.has_bucket() {
                tokio::join!(
                    biased;
                    ownership::run(environment),
                    ownership::record_directories(environment),
                    self.backups.run(environment),
                    head_reports::run(environment),
                    head_reports::record_periodically(environment),
                    failed_reads::report(environment),
                    metadata_request::run(environment, &self.backups, &self.metadata_requested),
                    deleted_topics::run(environment),
                    self.watch_controller(),
                );
            }
        });
        Box::pin(async move {
            tokio::join!(biased; self.run_jobs(), cluster_tasks);
        })
    }

    /// Schedules the partitions from which topics are being copied, and those with a failed read.
    async fn watch_controller(&self) {
        let controller = &self.environment.controller;
        let (mut applied, mut seen, mut failed) = (controller.decided(), None, Vec::new());
        loop {
            let sources: Vec<PartitionId> = controller.read(|metadata| {
                let storage = metadata.storage();
                let has_changed = seen.replace(storage.revision()) != Some(storage.revision());
                let mut ids = Vec::from_iter(storage.copy_sources().take_while(|_| has_changed));
                if failed != storage.history().failed_reads {
                    failed.clone_from(&storage.history().failed_reads);
                    ids.extend(failed.iter().map(|it| it.id()));
                }
                ids
            });
            for replica in sources
                .into_iter()
                .filter_map(|id| self.environment.replicas.get(id))
            {
                self.schedule(replica.id());
            }
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    async fn run_jobs(&self) {
        let (mut schedule, mut running) = (Schedule::default(), FuturesUnordered::new());
        loop {
            let (now, changed) = (Instant::now(), std::mem::take(&mut *self.changed.lock()));
            for id in changed {
                // A write does not end a backoff, but a change of the leader does.
                let replica = self.environment.replicas.get(id);
                let leads = replica.is_some_and(|it| it.term_to_propose().is_some());
                let waits = leads && schedule.failing.contains(&id) && !self.is_requested(id);
                schedule.run_by(id, if waits { now + BACKOFF_MAX } else { now });
            }
            while running.len() < CONCURRENT_JOBS
                && let Some((id, mut job)) = schedule.take_due(now)
            {
                running.push(Box::pin(async move {
                    let outcome = job.step(&self.environment, id).await;
                    let error = outcome.as_ref().err();
                    let blocker = error.filter(|it| self.needs_operator(id, it));
                    job.report.blocked = blocker.map(|it| BlockedPartition {
                        id,
                        attempted: now,
                        reason: it.to_string(),
                    });
                    (id, job, outcome)
                }));
            }

            let next = schedule
                .due
                .first()
                .filter(|_| running.len() < CONCURRENT_JOBS);
            let next = next.map(|(at, _)| *at);
            tokio::select! {
                biased;
                Some((id, job, outcome)) = running.next() => self.finish(&mut schedule, id, job, &outcome),
                () = self.environment.shared.claim_changed.notified() => {
                    for replica in self.environment.replicas.open() {
                        if self.concerns(&replica) {
                            schedule.run_by(replica.id(), Instant::now());
                        }
                    }
                }
                () = self.wake.notified() => {}
                () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    fn needs_operator(&self, id: PartitionId, error: &ArchiveError) -> bool {
        let controller = &self.environment.controller;
        match error {
            ArchiveError::Store(StoreError::Denied(_)) => true,
            ArchiveError::Other(_) => {
                controller.read(|it| it.storage().pending_restore(id).is_some())
            }
            _ => false,
        }
    }

    fn finish(
        &self,
        schedule: &mut Schedule,
        id: PartitionId,
        mut job: Box<Job>,
        outcome: &Result<Next, ArchiveError>,
    ) {
        match outcome {
            // A partition without a quorum is reported elsewhere.
            Err(error @ (ArchiveError::Submit(_) | ArchiveError::Stopped(_))) => {
                job.set_due(error.to_string())
            }
            Err(error) => {
                job.set_due(error.to_string());
                self.environment
                    .report("partitions", Err(format!("partition {id}: {error}")));
            }
            Ok(_) => {}
        }
        let report = (!matches!(outcome, Ok(Next::Forget))).then(|| job.report.clone());
        self.reports.lock().set(id, report);
        self.observe(id, self.environment.replicas.get(id).as_deref());
        schedule.finish(id, job, outcome);
        if self.is_requested(id) {
            schedule.run_by(id, Instant::now() + REQUEST_BACKOFF);
        }
        if schedule.failing.is_empty() {
            self.environment.report("partitions", Ok(()));
        }
    }
}

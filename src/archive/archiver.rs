//! Schedules the partitions' jobs, and runs the cluster's tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use ottla_net::BoxFuture;
use ottla_replica::Replica;
use ottla_store::StoreError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::environment::Environment;
use crate::error::ArchiveError;
use crate::job::{Job, Next};
use crate::status::{ArchiveStatus, Reports};
use crate::{cluster_backup, deleted_topics, ownership};

const CONCURRENT_JOBS: usize = 32;
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// The longest backoff in a cluster that does not own its prefix, which may last for good.
const NOT_OWNER_BACKOFF_MAX: Duration = Duration::from_secs(300);

/// Maintains the archives of the partitions that this broker leads.
pub struct Archiver {
    environment: Environment,
    changed: Mutex<BTreeSet<PartitionId>>,
    wake: Notify,
    reports: Mutex<Reports>,
}

#[derive(Default)]
struct Entry {
    /// `None` while a step runs.
    job: Option<Box<Job>>,
    due: Option<Instant>,
    has_changed: bool,
    /// The backoff after the last step, if that failed.
    backoff: Option<Duration>,
}

#[derive(Default)]
struct Schedule {
    entries: BTreeMap<PartitionId, Entry>,
    due: BTreeSet<(Instant, PartitionId)>,
    /// The partitions whose last step failed.
    failing: BTreeSet<PartitionId>,
}

impl Schedule {
    fn run_by(&mut self, id: PartitionId, at: Instant) {
        let entry = self.entries.entry(id).or_insert_with(|| Entry {
            job: Some(Box::default()),
            ..Entry::default()
        });
        if entry.job.is_none() {
            entry.has_changed = true;
        } else if entry.due.is_none_or(|due| at < due) {
            if let Some(before) = entry.due.replace(at) {
                self.due.remove(&(before, id));
            }
            self.due.insert((at, id));
        }
    }

    fn take_due(&mut self, now: Instant) -> Option<(PartitionId, Box<Job>)> {
        let (_, id) = *self.due.first().filter(|(at, _)| *at <= now)?;
        self.due.pop_first();
        let entry = self.entries.get_mut(&id)?;
        (entry.due, entry.has_changed) = (None, false);
        Some((id, entry.job.take()?))
    }

    fn finish(&mut self, id: PartitionId, job: Box<Job>, outcome: &Result<Next, ArchiveError>) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        entry.job = Some(job);
        entry.backoff = outcome.as_ref().err().map(|error| {
            let longest = match error {
                ArchiveError::Store(StoreError::NotOwner(_)) => NOT_OWNER_BACKOFF_MAX,
                _ => BACKOFF_MAX,
            };
            entry
                .backoff
                .map_or(BACKOFF_MIN, |last| longest.min(2 * last))
        });
        let delay = match outcome {
            Err(_) => entry.backoff,
            Ok(_) if entry.has_changed => Some(Duration::ZERO),
            Ok(Next::After(delay)) => Some(*delay),
            Ok(Next::Idle) => None,
            Ok(Next::Forget) => self.entries.remove(&id).and(None),
        };
        match outcome {
            Ok(_) => self.failing.remove(&id),
            Err(_) => self.failing.insert(id),
        };
        if let Some(delay) = delay {
            self.run_by(id, Instant::now() + delay);
        }
    }
}

impl Archiver {
    /// Creates the archiver. It does nothing until [`Archiver::run`] is polled.
    #[must_use]
    pub fn new(environment: Environment) -> Arc<Self> {
        Arc::new(Self {
            environment,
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

    /// Returns the status. Its cost depends only on the number of partitions with due work.
    #[must_use]
    pub fn status(&self) -> ArchiveStatus {
        let bucket = self.environment.bucket().ok();
        let partitions = self.reports.lock().status(Instant::now());
        ArchiveStatus {
            location: bucket.map(|it| it.location().to_owned()),
            problems: self.environment.problems(),
            requests: bucket.map(|it| it.stats()).unwrap_or_default(),
            cache: self.environment.reader.stats(),
            ..partitions
        }
    }

    /// Waits briefly until the controller knows about the store, so that a client of a new cluster
    /// can create a tiered topic at once. Does not wait for the store.
    pub async fn await_registration(&self) {
        let controller = &self.environment.controller;
        let is_known = || {
            controller
                .read(|it| it.storage().is_configured() || it.check_storage_enabled().is_err())
        };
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
    #[must_use]
    pub fn run(&self) -> BoxFuture<'_, ()> {
        let environment = &self.environment;
        let cluster_tasks = async {
            if environment.reader.has_bucket() {
                tokio::join!(
                    biased;
                    ownership::run(environment),
                    cluster_backup::run(environment),
                    deleted_topics::run(environment),
                    self.watch_copies(),
                );
            }
        };
        Box::pin(async move {
            tokio::join!(biased; self.run_jobs(), cluster_tasks);
        })
    }

    /// Schedules the partitions from which topics are being copied.
    async fn watch_copies(&self) {
        let controller = &self.environment.controller;
        let (mut applied, mut seen) = (controller.decided(), None);
        loop {
            let sources: Vec<PartitionId> = controller.read(|metadata| {
                let storage = metadata.storage();
                let has_changed = seen.replace(storage.revision()) != Some(storage.revision());
                storage.copy_sources().take_while(|_| has_changed).collect()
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
                let waits = leads && schedule.failing.contains(&id);
                schedule.run_by(id, if waits { now + BACKOFF_MAX } else { now });
            }
            while running.len() < CONCURRENT_JOBS
                && let Some((id, mut job)) = schedule.take_due(now)
            {
                running.push(Box::pin(async move {
                    let outcome = job.step(&self.environment, id).await;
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
        schedule.finish(id, job, outcome);
        if schedule.failing.is_empty() {
            self.environment.report("partitions", Ok(()));
        }
    }
}

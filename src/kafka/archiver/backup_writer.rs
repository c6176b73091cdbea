//! Writes, verifies and expires the backups of the controller, on its leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use ottla_base::ids::{Term, Timestamp};
use ottla_base::sync::Mutex;
use ottla_bucket::series::{Series, StoredRevision};
use ottla_controller::handle::Unavailable;
use ottla_flush::blocking::on_bulk_lane;
use ottla_log::disk::BulkLane;
use ottla_state::StateMachine;
use ottla_state::archive::Revision;
use ottla_state::metadata::storage::{HistoryChange, WrittenBackup};
use tokio::time::{Instant, timeout_at};

use crate::cluster_backup::{encode, leader_term, leads_in, retry_pause, sync_claim};
use crate::deleted_topics::{unknown_directories, unknown_partitions};
use crate::environment::Environment;
use crate::error::ArchiveError;
use crate::restorable::NOTICE_DELAY_MS;
use crate::settings::time_left;

const TASK: &str = "cluster backup";

pub(crate) fn behind(environment: &Environment) -> ArchiveError {
    ArchiveError::Other(format!(
        "{} has a backup that is ahead of this cluster's metadata, so it is not replaced: if the \
         metadata was recovered from an older copy, run `ottla cluster restore --take-over`",
        environment.bucket().map_or("", |it| it.location())
    ))
}

fn names_of(backups: impl IntoIterator<Item = StoredRevision>) -> Vec<String> {
    backups
        .into_iter()
        .flat_map(|it| it.objects)
        .map(|it| it.name)
        .collect()
}

/// The state of the task that writes backups.
#[derive(Default)]
pub(crate) struct BackupWriter {
    /// The claim and the last backup that this broker has written, with the last time at which
    /// that backup was current.
    written: Mutex<Option<(u64, WrittenBackup)>>,
    /// The last attempt. A retry reuses its time, so that no name has two contents.
    attempted: tokio::sync::Mutex<Option<(Revision, Timestamp)>>,
    /// The unknown objects and directories at the last verification.
    pub(crate) unknown: AtomicU64,
}

impl BackupWriter {
    /// Returns the last backup of this term and of the present claim.
    fn written_in(&self, environment: &Environment, term: Term) -> Option<WrittenBackup> {
        let (claim, backup) = (*self.written.lock())?;
        let is_claimed = environment.controller.read(|it| it.storage().claim()) == Some(claim);
        (is_claimed && backup.revision.term == term.0).then_some(backup)
    }

    fn is_due(&self, environment: &Environment, term: Term) -> bool {
        let version = environment.controller.read(|it| it.version_to_back_up());
        self.written_in(environment, term)
            .is_none_or(|it| it.revision.number < version)
    }

    /// If the metadata has changed since the last backup, returns a time before that, if one is known.
    pub(crate) fn unsaved_since(
        &self,
        environment: &Environment,
        term: Term,
    ) -> Option<Option<i64>> {
        let (version, recorded) = environment
            .controller
            .read(|it| (it.version_to_back_up(), it.storage().history().written));
        match self.written_in(environment, term).or(recorded) {
            Some(backup) if backup.revision.number >= version => None,
            backup => Some(backup.map(|it| it.at)),
        }
    }

    /// Fails if the store has a backup of this generation that this log cannot have written.
    async fn check_not_behind(
        environment: &Environment,
        generation: u32,
        term: Term,
    ) -> Result<(), ArchiveError> {
        let last = environment
            .controller
            .read(|it| it.storage().history().written);
        let stored = Series::backups()
            .list(environment.bucket()?, last.map(|it| it.revision))
            .await?;
        let is_behind = environment.controller.read(|metadata| {
            let history = metadata.storage().history();
            let mut current = stored
                .iter()
                .map(|it| it.revision)
                .filter(|it| it.generation == generation);
            current.any(|it| match history.ownership {
                Some(_) => !history.backups.contains(it),
                None => it.number > metadata.version().0 || it.term > term.0,
            })
        });
        if is_behind && leads_in(environment, term) {
            Err(behind(environment))
        } else {
            Ok(())
        }
    }

    /// Writes a backup, unless the last one is current.
    pub(crate) async fn write(
        &self,
        environment: &Environment,
        term: Term,
    ) -> Result<(), ArchiveError> {
        let mut last_attempt = self.attempted.lock().await;
        if !self.is_due(environment, term) {
            return Ok(());
        }
        let claim = environment.controller.read(|it| it.storage().claim());
        sync_claim(environment);
        let bucket = environment.bucket()?;
        let generation = bucket.generation().await?;
        Self::check_not_behind(environment, generation, term).await?;

        let controller = Arc::clone(&environment.controller);
        let (now, attempted) = (environment.clock.now(), *last_attempt);
        let encode = move || {
            let (number, finish) = controller.read(|it| {
                (it.storage().claim() == claim).then(|| (it.version().0, it.begin_snapshot()))
            })?;
            let revision = Revision {
                generation,
                term: term.0,
                number,
            };
            let time = attempted
                .filter(|it| it.0 == revision)
                .map_or(now, |it| it.1);
            let from_file = controller.read(|it| controller.broker_values(it).from_file.clone());
            Some((claim?, revision, time, encode(time, &from_file, &finish())))
        };
        let encoded = on_bulk_lane(&environment.disk, BulkLane::Archive, encode).await?;
        let Some((claim, revision, time, object)) = encoded.filter(|_| leads_in(environment, term))
        else {
            return Err(Unavailable.into());
        };

        *last_attempt = Some((revision, time));
        environment
            .record([HistoryChange::BackupBegun(revision)])
            .await?;
        Series::backups()
            .write(bucket, revision, object, time.0)
            .await?;
        let backup = WrittenBackup {
            revision,
            at: time.0,
        };
        environment
            .record([HistoryChange::BackupWritten(backup)])
            .await?;
        *self.written.lock() = Some((claim, backup));
        Ok(())
    }

    /// Deletes this log's backups that were superseded at least `keep` ago. Returns their objects,
    /// and the time until the next one is due.
    pub(crate) async fn expire(
        &self,
        environment: &Environment,
        term: Term,
        keep: Duration,
        is_dry_run: bool,
    ) -> Result<(Vec<String>, Option<Duration>), ArchiveError> {
        let (bucket, newest) = (
            environment.bucket()?,
            self.written_in(environment, term).map(|it| it.revision),
        );
        let mut own = Series::backups().list(bucket, None).await?;
        environment.controller.read(|metadata| {
            let is_own = |it| metadata.storage().history().backups.contains(it);
            own.retain(|it| Some(it.revision) <= newest && is_own(it.revision));
        });
        let Some(newest) = own
            .last()
            .map(|it| it.revision)
            .filter(|it| Some(*it) == newest)
        else {
            *self.written.lock() = None;
            return Ok((Vec::new(), None));
        };

        let now = environment.clock.expiry_time().0;
        let left = |it: &StoredRevision| it.time.map_or(keep, |at| time_left(at, keep, now));
        // A backup that a wrong clock makes look old must not take its predecessors with it.
        let today = environment.clock.now().0;
        let is_recent =
            |it: &StoredRevision| it.time.is_some_and(|at| at <= today) && !left(it).is_zero();
        let old = &own[..own.iter().position(is_recent).unwrap_or(own.len())];
        let kept = own.split_off(old.iter().rposition(|it| left(it).is_zero()).unwrap_or(0));
        assert!(
            kept.last().is_some_and(|it| it.revision == newest),
            "last-copy-deleted: the newest backup must stay"
        );
        let names = names_of(own);
        if !names.is_empty() && !is_dry_run {
            bucket.delete(newest.generation, &names).await?;
            environment
                .record([HistoryChange::BackupsDeleted(kept[0].revision)])
                .await?;
        }
        let due = kept.iter().map(left).filter(|it| !it.is_zero()).min();
        Ok((names, due.filter(|_| kept.len() > 1)))
    }

    /// Writes the last backup again if it is damaged. Returns the objects of the backups that this
    /// log has no record of, and the directories of unknown topics.
    pub(crate) async fn verify(
        &self,
        environment: &Environment,
        term: Term,
    ) -> Result<(Vec<String>, Vec<String>), ArchiveError> {
        let (bucket, newest) = (
            environment.bucket()?,
            self.written_in(environment, term).map(|it| it.revision),
        );
        let (mut stored, mut copies) = (Series::backups().list(bucket, None).await?, 0);
        if let Some(newest) = stored.iter().find(|it| Some(it.revision) == newest) {
            copies = newest.intact_copies(bucket).await?;
        }
        if copies <= 1 {
            *self.written.lock() = None;
            self.write(environment, term).await?;
        }
        environment.controller.read(|metadata| {
            let own = &metadata.storage().history().backups;
            stored.retain(|it| !own.contains(it.revision));
        });
        let (backups, directories) = (names_of(stored), unknown_directories(environment).await?);
        let partitions = environment.controller.read(unknown_partitions).len();
        self.unknown.store(
            (backups.len() + directories.len() + partitions) as u64,
            Relaxed,
        );
        Ok((backups, directories))
    }

    /// Maintains the backups while this broker is the controller leader.
    pub(crate) async fn run(&self, environment: &Environment) {
        let (controller, settings) = (&environment.controller, &environment.settings);
        let (mut decided, mut failures) = (controller.decided(), 0);
        let (mut not_before, mut verify_at) = (Instant::now(), Instant::now());
        // The claim and term of the last round, its backup, and when the next round is due.
        let (mut last, mut expired_for, mut next) = (None, None, Instant::now());
        loop {
            decided.borrow_and_update();
            let term = leader_term(environment).await;
            let Some((claim, term)) = controller.read(|it| it.storage().claim()).zip(term) else {
                environment.report(TASK, Ok(()));
                if decided.changed().await.is_err() {
                    return std::future::pending().await;
                }
                continue;
            };
            let is_due = self.is_due(environment, term);
            let newest = || self.written_in(environment, term).map(|it| it.revision);
            let start = if is_due || failures > 0 || newest() != expired_for {
                not_before
            } else {
                next
            };
            if last == Some((claim, term)) && Instant::now() < start {
                drop(timeout_at(start, decided.changed()).await);
                let now = environment.clock.now().0;
                if !is_due && let Some((_, backup)) = &mut *self.written.lock() {
                    backup.at = backup.at.max(now - NOTICE_DELAY_MS);
                }
                continue;
            }

            if last.replace((claim, term)).is_none_or(|it| it.0 != claim) {
                verify_at = Instant::now();
            }
            let round = async {
                store_keep_deleted(environment).await?;
                self.write(environment, term).await?;
                if Instant::now() >= verify_at {
                    self.verify(environment, term).await?;
                    verify_at = Instant::now() + settings.verify_interval();
                }
                expired_for = newest();
                let keep = controller.read(|it| environment.keep_deleted(it, None));
                let left = self.expire(environment, term, keep, false).await?.1;
                next = left.map_or(verify_at, |left| verify_at.min(Instant::now() + left));
                Ok::<_, ArchiveError>(())
            };
            let outcome = round.await;
            failures = if outcome.is_ok() { 0 } else { failures + 1 };
            not_before = Instant::now()
                + match failures {
                    0 => settings.backup_interval,
                    _ => retry_pause(failures),
                };
            // A change of the controller leader is not a problem of the store.
            if !matches!(outcome, Err(ArchiveError::Controller(_))) {
                environment.report(TASK, outcome.map_err(|error| error.to_string()));
            }
        }
    }
}

/// Makes the value in the controller leader's configuration that of the cluster.
async fn store_keep_deleted(environment: &Environment) -> Result<(), ArchiveError> {
    let wanted = environment
        .settings
        .keep_deleted
        .and_then(|it| u64::try_from(it.as_millis()).ok());
    let stored = environment
        .controller
        .read(|it| it.storage().history().keep_deleted_ms);
    let change = wanted
        .filter(|_| wanted != stored)
        .map(HistoryChange::KeepDeleted);
    environment.record(Vec::from_iter(change)).await
}

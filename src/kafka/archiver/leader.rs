//! A partition's leader in one term, as the archive tasks use it.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::{Offset, Term};
use ottla_bucket::ArchiveView;
use ottla_bucket::names::Author;
use ottla_bucket::verifier::Verifier;
use ottla_flush::blocking::on_bulk_lane;
use ottla_log::disk::BulkLane;
use ottla_log::{Log, ReadError};
use ottla_raft::reserve::Purpose;
use ottla_replica::{Replica, SubmitError};
use ottla_state::archive::{
    ArchiveCommand, ArchiveState, LedgerChange, LedgerCommand, Manifest, Retirement,
};
use ottla_state::partition::Command;

use crate::environment::Environment;
use crate::error::ArchiveError;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A replica that may propose in `term`. It may have been deposed since.
pub(crate) struct Leader<'a> {
    pub(crate) environment: &'a Environment,
    pub(crate) replica: Arc<Replica>,
    pub(crate) term: Term,
}

impl Leader<'_> {
    /// Returns the committed state of the archive, and the log start offset.
    pub(crate) fn state(&self) -> (ArchiveState, Offset) {
        let machine = self.replica.machine().lock();
        let archive = machine.archive().cloned();
        (archive.unwrap_or_default(), machine.log_start())
    }

    pub(crate) fn view(&self, manifest: Manifest) -> ArchiveView {
        let id = self.replica.id();
        ArchiveView { id, manifest }
    }

    pub(crate) fn now(&self) -> i64 {
        self.environment.clock.now().0
    }

    /// Checks that the cluster owns the prefix, and returns what names this leader's objects.
    pub(crate) async fn author(&self) -> Result<Author, ArchiveError> {
        let generation = self.environment.bucket()?.generation().await?;
        let term = self.term.0;
        Ok(Author { generation, term })
    }

    pub(crate) async fn commit(&self, command: ArchiveCommand) -> Result<(), ArchiveError> {
        self.commit_command(&Command::Archive(command.into())).await
    }

    pub(crate) fn verifier(&self) -> Result<Verifier<'_>, ArchiveError> {
        let (bucket, id) = (&**self.environment.bucket()?, self.replica.id());
        Ok(Verifier { bucket, id })
    }

    pub(crate) async fn record(&self, change: LedgerChange) -> Result<(), ArchiveError> {
        let change = Some(change);
        self.commit(ArchiveCommand::Ledger(LedgerCommand { change }))
            .await
    }

    /// Closes a deletion, which includes the unfinished uploads up to the time `abandoned_at`.
    pub(crate) async fn retire(&self, abandoned_at: i64) -> Result<(), ArchiveError> {
        let at = self.now();
        self.record(LedgerChange::Retire(Retirement { at, abandoned_at }))
            .await
    }

    /// Commits a command in this term. It may use the reserve of a full disk, which it may free.
    pub(crate) async fn commit_command(&self, command: &Command) -> Result<(), ArchiveError> {
        let commit = self
            .replica
            .command_in_term(self.term, Purpose::Commands, command.encode());
        let outcome = tokio::time::timeout(COMMIT_TIMEOUT, commit).await;
        Ok(outcome.unwrap_or(Err(SubmitError::Unknown))?)
    }

    /// Runs blocking work on the log.
    pub(crate) async fn on_log<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Log) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ArchiveError> {
        let replica = Arc::clone(&self.replica);
        let work = move || {
            let outcome = work(replica.log());
            replica.shrink_if_hibernating();
            outcome
        };
        Ok(on_bulk_lane(&self.environment.disk, BulkLane::Archive, work).await??)
    }
}

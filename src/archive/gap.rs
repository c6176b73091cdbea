//! Reconciles the archive of a replica that an unclean recovery has made leader, or that runs on an
//! old copy of its data directory, with what the lost leaders have left in the store.

use ottla_base::ids::Offset;
use ottla_state::archive::{Adoption, ArchiveCommand, ArchiveKind};
use ottla_state::partition::Command;
use ottla_store::heads;

use crate::error::ArchiveError;
use crate::leader::Leader;

impl Leader<'_> {
    /// Fails if the store has records that this log has lost, because the next head would discard
    /// them. A take-over accepts that loss.
    pub(crate) async fn check_not_behind(&self) -> Result<(), ArchiveError> {
        let generation = self.author().await?.generation;
        let (bucket, (state, log_start)) = (self.environment.bucket()?, self.state());
        let newest = match heads::newest_with_author(bucket, self.replica.id()).await {
            // The next head replaces it.
            Err(error) if error.is_bad_object() => None,
            newest => newest?,
        };
        let known = state.published.map_or(state.revision, |it| it.revision);
        let Some((author, head)) = newest.filter(|(_, head)| {
            head.kind == state.kind
                && head.revision > known
                && head.manifest.end > state.manifest.end
        }) else {
            return Ok(());
        };

        let expired = Offset(head.log_start.min(state.manifest.end));
        if author.generation == generation {
            Err(ArchiveError::Other(format!(
                "the object store has records up to offset {} that this log has lost, so uploads \
                 are paused: restore them into another cluster if you need them, and then run \
                 `ottla cluster restore --take-over` here",
                head.manifest.end
            )))
        } else if state.kind() == ArchiveKind::Compacted {
            self.commit(ArchiveCommand::Rebuild(self.now())).await
        } else if expired > log_start {
            self.commit_command(&Command::LogStart(expired)).await
        } else {
            Ok(())
        }
    }

    /// Completes the manifest of a replica that had received a snapshot, but not the entries that
    /// list the objects below it.
    pub(crate) async fn fill_gap(&self) -> Result<(), ArchiveError> {
        let first_local = self.replica.log().local_log_start_offset().0;
        let head = heads::newest(self.environment.bucket()?, self.replica.id()).await?;
        let Some(head) =
            head.filter(|it| it.kind() == ArchiveKind::Tiered && it.end() >= first_local)
        else {
            return Err(ArchiveError::Other(format!(
                "the records below offset {first_local} are neither local nor listed in the object \
                 store; delete them with DeleteRecords"
            )));
        };

        // What follows the snapshot may differ between the store and the recovered log.
        let view = self.view(head.manifest.clone());
        let mut manifest = head.manifest;
        loop {
            manifest
                .rows
                .retain(|row| row.first < first_local && row.end > head.log_start);
            let Some(page) = manifest
                .rows
                .pop_if(|row| row.is_page() && row.end > first_local)
            else {
                break;
            };
            manifest
                .rows
                .extend(self.environment.reader.page(&view, &page).await?.iter());
        }
        manifest
            .rows
            .iter_mut()
            .for_each(|row| row.end = row.end.min(first_local));
        manifest.end = first_local;

        let log_start = head.log_start.min(first_local);
        self.commit(ArchiveCommand::Adopted(Adoption {
            manifest,
            log_start,
        }))
        .await
    }
}

//! Completes the manifest of a replica that an unclean recovery made leader after it had received a
//! snapshot, but not the entries that list the objects below that snapshot.

use ottla_state::archive::{Adoption, ArchiveCommand, ArchiveKind};
use ottla_store::heads;

use crate::error::ArchiveError;
use crate::leader::Leader;

impl Leader<'_> {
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

//! Deletes the garbage that an archive had before it got a ledger, or that remains of one that was
//! turned off below cluster version 11.

use std::collections::BTreeSet;

use ottla_base::ids::Offset;
use ottla_bucket::LIST_PAGE;
use ottla_bucket::names::{Author, HEAD, ObjectName, before_end, partition_directory, row_name};
use ottla_state::archive::{ArchiveCommand, ArchiveKind, ArchiveState, Cleanup, Row};

use crate::deletion::check_expired;
use crate::error::ArchiveError;
use crate::leader::Leader;
use crate::plan::unrecorded_end;

impl Leader<'_> {
    async fn delete(&self, author: Author, names: &[&String]) -> Result<(), ArchiveError> {
        let directory = partition_directory(self.replica.id());
        let paths: Vec<_> = names.iter().map(|it| format!("{directory}/{it}")).collect();
        Ok(self
            .environment
            .bucket()?
            .delete(author.generation, &paths)
            .await?)
    }

    /// Deletes the objects that end at or below the newest head's log start offset. They are the
    /// first in the listing.
    pub(crate) async fn expire(&self) -> Result<(), ArchiveError> {
        let (author, (state, log_start)) = (self.author().await?, self.state());
        let expired_to = unrecorded_end(&state);
        check_expired(expired_to, log_start)?;
        let directory = partition_directory(self.replica.id());
        let mut after: Option<String> = None;
        loop {
            let names = self
                .environment
                .bucket()?
                .list(&directory, after.as_deref())
                .await?;
            let is_expired = |name: &&String| matches!(ObjectName::parse(name), Some(ObjectName::Row(by, end)) if by <= author && end <= expired_to);
            self.delete(author, &names.iter().filter(is_expired).collect::<Vec<_>>())
                .await?;
            after = names.last().cloned();
            if names.len() < LIST_PAGE || after >= Some(before_end(expired_to.saturating_add(1))) {
                break;
            }
        }
        let cleanup = Cleanup {
            expired_to,
            searched_at: None,
        };
        self.commit(ArchiveCommand::Cleaned(cleanup)).await
    }

    /// Deletes the older heads, and the unlisted objects that can never be committed.
    pub(crate) async fn search_orphans(&self) -> Result<(), ArchiveError> {
        let author = self.author().await?;
        // Once this is committed, each earlier proposal of this leader is applied or lost for good.
        self.commit(ArchiveCommand::Cleaned(Cleanup::default()))
            .await?;
        // Only the log start offset can change from here on, so this state lists at least what the
        // head lists.
        let (state, log_start) = self.state();
        if state.is_unpublished() {
            self.publish().await?;
        }
        let (current, _) = self.state();
        if current.kind() != state.kind() || self.replica.term_to_propose() != Some(self.term) {
            return Ok(());
        }
        let listed = self.listed_names(&state, log_start).await?;

        let (bucket, directory) = (
            self.environment.bucket()?,
            partition_directory(self.replica.id()),
        );
        let newest_head = current.published.map(|it| {
            let (generation, term) = (it.generation, it.term);
            (Author { generation, term }, it.revision)
        });
        let is_garbage = |name: &&String| match ObjectName::parse(name) {
            Some(ObjectName::Row(by, _)) => {
                // A tiered object of another term may be the last copy of another history's records.
                // So may any object from before a take-over.
                let is_settled =
                    by == author || (by < author && state.kind() != ArchiveKind::Tiered);
                is_settled && by.generation == author.generation && !listed.contains(*name)
            }
            Some(ObjectName::Head(by, revision)) => {
                let is_own = by.generation == author.generation && by <= author;
                newest_head.map_or(is_own, |newest| (by, revision) < newest)
            }
            None => false,
        };
        // Without an archive there is no new head, so the old ones must go before their objects.
        if newest_head.is_none() {
            let heads = bucket.list(&directory, Some(HEAD)).await?;
            self.delete(author, &heads.iter().filter(is_garbage).collect::<Vec<_>>())
                .await?;
        }
        let mut after = Some(before_end(state.search_from));
        loop {
            let names = bucket.list(&directory, after.as_deref()).await?;
            // No leader of this log can have uploaded offsets that it does not have.
            let log_end = self.replica.log().state().log_end_offset.0;
            let is_foreign = |name: &&String| matches!(ObjectName::parse(name), Some(ObjectName::Row(by, end)) if by <= author && end > log_end);
            if let Some(name) = names.iter().filter(is_garbage).find(is_foreign) {
                return Err(ArchiveError::Other(format!(
                    "another copy of this cluster has written {directory}/{name}: stop that copy, \
                     and run `ottla cluster restore --take-over`"
                )));
            }
            self.delete(author, &names.iter().filter(is_garbage).collect::<Vec<_>>())
                .await?;
            if names.len() < LIST_PAGE {
                break;
            }
            after = names.last().cloned();
        }
        let cleanup = Cleanup {
            expired_to: 0,
            searched_at: Some(self.now()),
        };
        self.commit(ArchiveCommand::Cleaned(cleanup)).await
    }

    /// Returns the names of the listed objects that end at or above the start of the search.
    async fn listed_names(
        &self,
        state: &ArchiveState,
        log_start: Offset,
    ) -> Result<BTreeSet<String>, ArchiveError> {
        let view = self.view(state.manifest.clone());
        let rebuilt = state.rebuild.iter().flat_map(|it| &it.rows);
        let mut rows: Vec<Row> = state.manifest.rows.iter().chain(rebuilt).copied().collect();
        let mut names = BTreeSet::new();
        while let Some(row) = rows.pop() {
            if row.stored_end < state.search_from || row.end <= log_start.0 {
                continue;
            }
            if row.is_page() {
                rows.extend(self.environment.reader.page(&view, &row).await?.iter());
            }
            names.insert(row_name(&row));
        }
        Ok(names)
    }
}

//! Carries out the deletions in a partition's ledger, and finds the objects that it lacks.

use std::collections::BTreeSet;

use ottla_base::ids::Offset;
use ottla_bucket::names::{ObjectName, page_copy, partition_directory, row_name};
use ottla_bucket::series::Series;
use ottla_bucket::verifier::Listing;
use ottla_state::archive::{ArchiveState, Deletion, LedgerChange, Replacement, Row};

use crate::error::{ArchiveError, refused};
use crate::leader::Leader;

/// Returns the names under which a row may be stored.
fn names_of(row: &Row) -> impl Iterator<Item = String> + use<> {
    let name = row_name(row);
    let copy = (row.is_page() || row.bytes == 0).then(|| page_copy(&name));
    copy.into_iter().chain([name])
}

/// Returns the rows outside the manifest from which this log's other objects can be reached.
fn other_roots(state: &ArchiveState) -> Vec<Row> {
    let mut rows = state
        .rebuild
        .as_ref()
        .map_or(Vec::new(), |it| it.rows.clone());
    if let Some(ledger) = &state.ledger {
        rows.extend(&ledger.dropped);
        rows.extend(ledger.uploads.iter().map(|it| it.row.alone()));
        rows.extend(
            ledger
                .deletions
                .iter()
                .flat_map(|it| it.rows.iter().chain(&it.abandoned)),
        );
    }
    rows
}

/// Enforces `last-copy-deleted`. It does not assert, because the repair of a corrupt log can lose the
/// entry that advanced the log start offset.
pub(crate) fn check_expired(end: i64, log_start: Offset) -> Result<(), ArchiveError> {
    if end > log_start.0 {
        return refused(format!(
            "offset {log_start} is retained, but due for deletion"
        ));
    }
    Ok(())
}

impl Leader<'_> {
    /// Returns `rows` and the rows of their pages, as far as they have any of `offsets`.
    async fn reachable(
        &self,
        rows: &[Row],
        offsets: std::ops::Range<i64>,
    ) -> Result<Vec<Row>, ArchiveError> {
        let rows = self.verifier()?.expand(rows, &offsets, usize::MAX).await?;
        Ok(rows.into_iter().map(|(row, _)| row).collect())
    }

    /// Moves the ledger's dropped rows into a page, so that the replicated state stays small.
    pub(crate) async fn page_dropped(&self) -> Result<(), ArchiveError> {
        let old = self.state().0.ledger.unwrap_or_default().dropped;
        let end = old.iter().map(|it| it.end).max().unwrap_or(0);
        let summary = Row {
            level: 1,
            end,
            stored_end: end,
            ..Row::default()
        };
        let new = vec![self.put_page(summary, &old).await?];
        let obsolete = Vec::new();
        self.record(LedgerChange::PageDropped(Replacement {
            old,
            new,
            obsolete,
        }))
        .await
    }

    /// Returns the rows of a deletion, each after its pages.
    async fn rows_to_delete(
        &self,
        state: &ArchiveState,
        deletion: &Deletion,
    ) -> Result<Vec<Row>, ArchiveError> {
        // Retention also frees the first objects of pages that stay.
        let mut pages = [&state.manifest.rows[..], &other_roots(state)].concat();
        pages.retain(|it| it.is_page() && it.end > deletion.log_start);
        let mut expired = self
            .reachable(&pages, state.expired_to..deletion.log_start)
            .await?;
        expired.retain(|it| it.end <= deletion.log_start);
        Ok([self.reachable(&deletion.rows, 0..i64::MAX).await?, expired].concat())
    }

    /// Carries out the oldest deletion. Returns `false` if the store lacks the head that allows it.
    pub(crate) async fn delete_oldest(&self) -> Result<bool, ArchiveError> {
        let (author, (state, log_start)) = (self.author().await?, self.state());
        let ledger = state.ledger.clone().unwrap_or_default();
        let Some(deletion) = ledger.deletions.first() else {
            return Ok(true);
        };
        let (bucket, id) = (self.environment.bucket()?, self.replica.id());
        let heads = Series::heads(id).list(bucket, None).await?;
        if state
            .published
            .is_some_and(|last| heads.iter().all(|it| it.revision != last.head()))
        {
            return Ok(false);
        }
        let (own, foreign): (Vec<_>, Vec<_>) = heads
            .into_iter()
            .partition(|it| ledger.heads.contains(it.revision));

        let mut rows = self.rows_to_delete(&state, deletion).await?;
        // A copy of the cluster may have committed an upload that both had begun. It needs records
        // only once it has written a head, but a page at once.
        let last_foreign = foreign
            .last()
            .map(|it| (it.revision.generation, it.revision.term));
        rows.extend(
            deletion
                .abandoned
                .iter()
                .filter(|it| Some((it.generation, it.term)) > last_foreign)
                .filter(|it| it.bytes > 0 || it.term == author.term),
        );
        let needed: BTreeSet<String> = state.manifest.rows.iter().map(row_name).collect();
        check_expired(deletion.log_start, log_start)?;
        assert!(
            state
                .published
                .is_none_or(|it| deletion.heads_below <= it.head()),
            "last-copy-deleted: partition {id} still needs an object of {deletion:?}"
        );
        // Not an assertion, because the rows of pages come from the store.
        if let Some(name) = rows.iter().map(row_name).find(|it| needed.contains(it)) {
            return refused(format!("an obsolete page lists {name}, which is in use"));
        }

        // Heads go first and pages last, so that nothing lists a missing object, and so that an
        // interrupted deletion can be repeated.
        let old_heads = own
            .into_iter()
            .filter(|it| it.revision < deletion.heads_below);
        let mut names: Vec<String> = old_heads
            .flat_map(|it| it.objects)
            .map(|it| it.name)
            .collect();
        bucket.delete(author.generation, &names).await?;
        let directory = partition_directory(id);
        for is_page in [false, true] {
            let rows = rows.iter().rev().filter(|it| it.is_page() == is_page);
            names = rows
                .flat_map(names_of)
                .map(|it| format!("{directory}/{it}"))
                .collect();
            bucket.delete(author.generation, &names).await?;
        }
        self.record(LedgerChange::Deleted(ledger.deleted)).await?;
        Ok(true)
    }

    /// Sorts the objects that the manifest's offsets from `log_start` on do not need. Returns the
    /// number of those that this log keeps for a later deletion, and the names of the unknown ones.
    pub(crate) async fn classify(
        &self,
        state: &ArchiveState,
        log_start: i64,
        mut rest: Listing,
    ) -> Result<(u64, Vec<String>), ArchiveError> {
        let heads = Series::heads(self.replica.id());
        let revision_of = |name: &String| heads.parse(name).map(|it| it.0);
        let newest = state.published.map(|it| it.head());
        rest.retain(|name, _| newest.is_none() || revision_of(name) != newest);
        let count = rest.len();

        let expired = self
            .reachable(&state.manifest.rows, state.expired_to..log_start)
            .await?;
        let others = self.reachable(&other_roots(state), 0..i64::MAX).await?;
        for name in expired.iter().chain(&others).flat_map(names_of) {
            rest.remove(&name);
        }
        rest.retain(|name, _| match (&state.ledger, ObjectName::parse(name)) {
            (Some(ledger), _) => !revision_of(name).is_some_and(|it| ledger.heads.contains(it)),
            (None, Some(ObjectName::Row(_, end))) => end > log_start,
            (None, name) => name.is_none(),
        });
        Ok(((count - rest.len()) as u64, rest.into_keys().collect()))
    }
}

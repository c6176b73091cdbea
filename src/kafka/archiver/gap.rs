//! Reconciles the archive of a replica that an unclean recovery has made leader, or that runs on an
//! old copy of its data directory, with what the lost leaders have left in the store.

use ottla_bucket::StoreError;
use ottla_bucket::series::{Series, newest_head};
use ottla_state::archive::{Adoption, ArchiveCommand, ArchiveKind, Head, Manifest, Row};
use ottla_state::metadata::storage::{HistoryChange, TopicChange};

use crate::error::ArchiveError;
use crate::leader::Leader;

impl Leader<'_> {
    /// Fails if the store has a head that this log has not recorded, and that has more than this log
    /// or would hide its heads. A take-over accepts that such a head is superseded.
    pub(crate) async fn check_not_behind(&self) -> Result<(), ArchiveError> {
        let (author, environment, id) = (self.author().await?, self.environment, self.replica.id());
        let (bucket, state) = (environment.bucket()?, self.state().0);
        let own = state.ledger.as_ref().map(|it| &it.heads);
        let last = state
            .published
            .map(|it| it.head())
            .or_else(|| own?.latest().max());
        let mut heads = Series::heads(id).list(bucket, last).await?;
        heads.retain(|it| {
            Some(it.revision) != last && !own.is_some_and(|own| own.contains(it.revision))
        });
        let Some(newest) = heads.last() else {
            return Ok(());
        };

        let body = StoreError::unless_bad(newest.read(bucket).await)?;
        let (name, head) = (newest.revision, body.and_then(|it| Head::read(&it).ok()));
        let known = state.published.map_or(state.revision, |it| it.revision);
        let is_ahead = match head.filter(|it| it.kind == state.kind) {
            Some(head) if state.has_objects() => {
                name.number > known && head.manifest.end > state.manifest.end
            }
            // Only a leader with a ledger writes the time, and it would have recorded the head.
            _ => name.number > state.revision || newest.time.is_some(),
        };
        if !is_ahead && (name.generation, name.term) <= (author.generation, author.term) {
            return Ok(());
        }

        // The head may be from a successor.
        self.commit(ArchiveCommand::Cleaned(Default::default()))
            .await?;
        if !environment
            .controller
            .read(|it| it.storage().history().is_contested(id))
        {
            environment
                .record([HistoryChange::of_partition(
                    id,
                    TopicChange::Contested(true),
                )])
                .await?;
        }
        if name.generation < environment.accepted_generation() {
            return Ok(());
        }
        Err(ArchiveError::Other(
            "the object store has a newer backup of this partition, with records that this log has \
             lost, so uploads are paused: restore them into another cluster if you need them, and \
             then run `ottla cluster restore --take-over` here".to_owned()
        ))
    }

    /// Completes the manifest of a replica that had received a snapshot, but not the entries that
    /// list the objects below it.
    pub(crate) async fn fill_gap(&self) -> Result<(), ArchiveError> {
        let first_local = self.replica.log().local_log_start_offset().0;
        let head = newest_head(self.environment.bucket()?, self.replica.id()).await?;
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
        while let Some(page) = cut(&mut manifest, head.log_start, first_local) {
            manifest
                .rows
                .extend(self.environment.reader.page(&view, &page).await?.iter());
        }

        let log_start = head.log_start.min(first_local);
        self.commit(ArchiveCommand::Adopted(Adoption {
            manifest,
            log_start,
        }))
        .await
    }
}

/// Cuts a manifest down to the rows with offsets in `start..end`. If `end` is inside a page, removes
/// and returns that page: the caller must append its rows and call this again.
fn cut(manifest: &mut Manifest, start: i64, end: i64) -> Option<Row> {
    let rows = &mut manifest.rows;
    rows.retain(|row| row.first < end && row.end > start);
    let page = rows.pop_if(|row| row.is_page() && row.end > end);
    if page.is_none() {
        rows.iter_mut().for_each(|row| row.end = row.end.min(end));
        manifest.end = end;
    }
    page
}

#[cfg(test)]
mod tests {
    use super::{Manifest, Row, cut};

    /// Returns a row of objects with ten offsets each, in pages of two rows.
    fn row(level: u32, first: i64) -> Row {
        let end = first + (10_i64 << level);
        Row {
            level,
            first,
            end,
            stored_end: end,
            ..Row::default()
        }
    }

    fn rows_of(page: Row) -> [Row; 2] {
        let left = row(page.level - 1, page.first);
        [left, row(left.level, left.end)]
    }

    fn cut_at(start: i64, end: i64) -> Manifest {
        let mut manifest = Manifest {
            rows: vec![row(2, 0), row(1, 40), row(0, 60)],
            end: 70,
            ..Manifest::default()
        };
        while let Some(page) = cut(&mut manifest, start, end) {
            manifest.rows.extend(rows_of(page));
        }
        manifest
    }

    #[test]
    fn a_cut_opens_only_the_pages_that_it_crosses_and_keeps_the_names_of_objects() {
        let shortened = Row {
            end: 35,
            ..row(0, 30)
        };
        assert_eq!(cut_at(0, 35).rows, [row(1, 0), row(0, 20), shortened]);
        assert_eq!(cut_at(20, 35).rows, [row(0, 20), shortened]);
        assert_eq!(cut_at(0, 60).rows, [row(2, 0), row(1, 40)]);
        assert!(cut_at(60, 35).rows.is_empty());
    }

    #[test]
    fn any_cut_covers_the_offsets_below_it_without_gaps() {
        for (start, end) in (1..=70).flat_map(|end| (0..end).map(move |start| (start, end))) {
            let manifest = cut_at(start, end);
            let rows = &manifest.rows;
            let last = rows[rows.len() - 1];
            assert_eq!((manifest.end, last.end), (end, end));
            assert!((rows[0].first..rows[0].end).contains(&start), "{rows:?}");
            assert!(!last.is_page() || last.end == last.stored_end, "{rows:?}");
            let follows = |it: &[Row]| it[0].end == it[1].first && it[0].level >= it[1].level;
            assert!(rows.windows(2).all(follows), "{rows:?}");
        }
    }
}

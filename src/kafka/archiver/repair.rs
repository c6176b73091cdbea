//! Uploads the records of a tiered partition again after their object was lost.

use std::ops::Range;

use ottla_base::ids::{Offset, RaftIndex};
use ottla_bucket::names::row_path;
use ottla_log::Log;
use ottla_log::object::{ExportedRange, MarkerScan};
use ottla_state::archive::Row;

use crate::error::ArchiveError;
use crate::leader::Leader;
use crate::rewrite::Rewriter;
use crate::upload::row_of;

/// An object starts with its first batch, or with some of the commands before it. This many starts
/// are tried, because the manifest does not say which.
const STARTS_MAX: usize = 16;

impl Leader<'_> {
    /// Returns the first offset whose record is in this replica's files. Below the local start
    /// offset, a restored log has only empty batches.
    pub(crate) fn first_local(&self) -> i64 {
        let first_file = self.replica.log().local_log_start_offset();
        first_file.0.max(self.state().0.local_start)
    }

    /// Uploads an object again under its name, which also repairs the older heads. Returns `false`
    /// if the log no longer gives the same bytes.
    async fn upload_again(&self, row: Row) -> Result<bool, ArchiveError> {
        if row.is_page() || row.first < self.first_local() {
            return Ok(false);
        }
        let (author, mut limits) = (self.author().await?, self.export_limits());
        limits.object_bytes = row.bytes;
        let export = move |log: &Log| {
            let (first, mut markers) = (Offset(row.first), MarkerScan::default());
            let commands = log.commands_before(first)?;
            let starts = (commands.start.0..commands.end.0).take(STARTS_MAX);
            for start in starts.map(RaftIndex).chain([commands.end]) {
                let range = log.export_entries(first, Some(start), limits, &mut markers)?;
                if (range.entry_bytes, range.footer_crc) == (row.bytes, row.index_crc) {
                    return Ok(Some(range.object));
                }
            }
            Ok(None)
        };
        let Some(object) = self.on_log(export).await? else {
            return Ok(false);
        };
        self.send(
            author.generation,
            &row_path(self.replica.id(), &row),
            object,
        )
        .await?;
        Ok(true)
    }

    /// Returns the row of the first object or unreadable page with `offsets`, and its pages.
    async fn locate(&self, offsets: &Range<i64>) -> Result<(Row, Vec<Row>), ArchiveError> {
        let path = self
            .verifier()?
            .expand(&self.state().0.manifest.rows, offsets, 1)
            .await?;
        let mut path: Vec<Row> = path.into_iter().map(|(row, _)| row).collect();
        let unlisted = || {
            ArchiveError::Other(format!(
                "the manifest does not list offset {}",
                offsets.start
            ))
        };
        Ok((path.pop().ok_or_else(unlisted)?, path))
    }

    /// Uploads one object with the first of the damaged `offsets`, which must be local. Returns the
    /// offset at which the object ends.
    pub(crate) async fn repair(&self, offsets: Range<i64>) -> Result<i64, ArchiveError> {
        let _permit = self.environment.shared.pacing.admit().await;
        let (row, pages) = self.locate(&offsets).await?;
        if !is_gap(&row) && self.upload_again(row).await? {
            return Ok(row.end);
        }

        let (from, mut limits) = (Offset(offsets.start.max(row.first)), self.export_limits());
        limits.end = Offset(row.end);
        let export =
            move |log: &Log| log.export_entries(from, None, limits, &mut MarkerScan::default());
        let range = self.on_log(export).await?;
        self.splice(row, &pages, range).await
    }

    /// Puts an object without records in the place of the first of the lost `offsets`, so that
    /// consumers get past them. Returns the offset at which it ends.
    pub(crate) async fn skip_lost(&self, offsets: Range<i64>) -> Result<i64, ArchiveError> {
        let (row, pages) = self.locate(&offsets).await?;
        let (first, end) = (row.first, row.end.min(offsets.end));
        let batches = Rewriter::new(Offset(first)).finish(Offset(end));
        let range = ExportedRange::of_batches(Offset(first), &batches, self.export_limits());
        self.splice(row, &pages, range.map_err(ottla_log::ReadError::from)?)
            .await?;
        let partition = self.replica.id();
        tracing::warn!(%partition, first, end, "an operator has accepted the loss of tiered records");
        Ok(end)
    }

    /// Uploads `range`, and puts it in the place of its offsets in the damaged row `old`.
    async fn splice(
        &self,
        old: Row,
        pages: &[Row],
        range: ExportedRange,
    ) -> Result<i64, ArchiveError> {
        let new = Row {
            retained_from: old.retained_from,
            ..self.named(self.author().await?, row_of(&range, 0))
        };
        self.put(&new, range.object).await?;
        for page in pages {
            if let Some(rows) = self.verifier()?.page(page).await? {
                self.replace(&[*page], rows, Some(*page)).await?;
            }
        }
        let obsolete = Some(old).filter(|it| new.first <= it.first && !is_gap(it));
        self.replace(&[old], spliced(old, new), obsolete).await?;

        let (state, log_start) = self.state();
        match state.manifest.rows.contains(&new) || new.end <= log_start.0 {
            true => Ok(new.end),
            false => Err(ArchiveError::Other(
                "the manifest has changed during its repair".to_owned(),
            )),
        }
    }
}

/// Returns whether a row only marks offsets that a repair has yet to upload.
const fn is_gap(row: &Row) -> bool {
    row.generation == 0
}

/// Returns the rows that replace `old` once `new` has some of its offsets.
fn spliced(old: Row, new: Row) -> Vec<Row> {
    // It keeps its name, so that the object can still be put back. Retention must not count a page's
    // bytes twice.
    let before = Row {
        end: new.first,
        bytes: if old.is_page() { 0 } else { old.bytes },
        ..old
    };
    let gap = Row {
        level: 0,
        first: new.end,
        generation: 0,
        bytes: 0,
        ..old
    };
    [before, new, gap]
        .into_iter()
        .filter(|it| it.first < it.end)
        .collect()
}

//! Uploads the next range of a log, and the pages of its manifest.

use bytes::Bytes;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{Offset, RaftIndex};
use ottla_bucket::names::{Author, page_copy, row_path};
use ottla_log::Log;
use ottla_log::object::{ExportLimits, ExportedRange, MarkerScan};
use ottla_protocol::batch::crc32c;
use ottla_state::archive::{
    ArchiveCommand, ArchiveKind, BegunUpload, CompactionProgress, LedgerChange, Page, Replacement,
    Row, Upload,
};
use prost::Message;
use tokio::time::Instant;

use crate::error::ArchiveError;
use crate::leader::Leader;
use crate::plan::full_level;

impl Leader<'_> {
    pub(crate) fn export_limits(&self) -> ExportLimits {
        let (environment, flaws) = (self.environment, self.environment.flaws);
        let marks = self.replica.watermarks();
        ExportLimits {
            object_bytes: environment
                .shared
                .pacing
                .object_bytes(&environment.settings),
            chunk_bytes: environment.settings.chunk_bytes,
            end: if flaws.has(Flaw::UploadUnstable) {
                marks.high_watermark
            } else {
                marks.last_stable()
            },
            high_watermark: marks.high_watermark,
            flaws,
        }
    }

    /// Uploads one object and commits it. Returns without one if compaction has interfered.
    pub(crate) async fn upload(
        &self,
        markers: &mut MarkerScan,
        until: Option<Offset>,
    ) -> Result<(), ArchiveError> {
        let (environment, flaws) = (self.environment, self.environment.flaws);
        let _permit = environment.shared.pacing.admit().await;
        // Checked first, so that nothing is read while the store is down.
        let author = self.author().await?;

        let (state, log_start) = self.state();
        let manifest = state.growing();
        let from = manifest.next_offset(log_start);
        let from_index = manifest
            .end_index
            .filter(|_| from.0 == manifest.end)
            .map(RaftIndex);
        let mut limits = self.export_limits();
        limits.end = limits.end.min(until.unwrap_or(limits.end));
        if from >= limits.end {
            return Ok(());
        }
        let (is_tiered, mut scan) = (state.kind() == ArchiveKind::Tiered, std::mem::take(markers));
        let before = self.replica.log().cleaned();
        let export = move |log: &Log| {
            let range = match is_tiered {
                true => log.export_entries(from, from_index, limits, &mut scan),
                false => log.export_batches(from, limits, &mut scan),
            };
            Ok((range?, scan))
        };
        let range;
        (range, *markers) = self.on_log(export).await?;

        let after = self.replica.log().cleaned();
        let has_lost_tombstones =
            manifest.may_miss_tombstones(after.horizon) || after.horizon > from.max(before.end);
        if !is_tiered && has_lost_tombstones {
            return Ok(());
        }
        let compaction = (!is_tiered).then_some(CompactionProgress {
            least_cleaned: before.end.0,
            least_horizon: before.horizon.0,
            most_cleaned: if after.end > from { after.end.0 } else { 0 },
        });
        let at = self.now();
        let mut row = self.named(author, row_of(&range, at));
        if flaws.has(Flaw::ObjectNameReused) {
            (row.nonce, row.stored_end) = (0, row.first + (1 << 40));
        }

        let marks = self.replica.watermarks();
        assert!(
            row.end <= marks.high_watermark.max(marks.log_start).0,
            "upload-uncommitted: {row:?} ends past {marks:?}"
        );
        let stored = self.put(&row, range.object).await;
        stored.or_else(|error| {
            flaws
                .has(Flaw::UploadCommittedEarly)
                .then_some(())
                .ok_or(error)
        })?;
        let upload = Upload {
            row,
            end_index: range.end_index.map(|index| index.0),
            compaction,
            at,
        };
        self.commit(ArchiveCommand::Uploaded(upload)).await?;
        let is_first_of_term = manifest
            .rows
            .last()
            .is_some_and(|last| last.term != row.term);
        if flaws.has(Flaw::UploadUnchecked) && is_first_of_term {
            self.replica.machine().lock().add_unchecked_upload(upload);
        }
        Ok(())
    }

    /// Moves a full level of the manifest into a page.
    pub(crate) async fn write_page(&self) -> Result<(), ArchiveError> {
        let state = self.state().0;
        let rows = full_level(&state, &self.environment.settings).unwrap_or_default();
        let Some(summary) = Row::summary(rows) else {
            return Ok(());
        };
        let page = self.put_page(summary, rows).await?;
        if rows == state.growing().newest_level() {
            return self.commit(ArchiveCommand::Paged(page)).await;
        }
        self.replace(rows, vec![page], None).await
    }

    /// Replaces rows of the manifest, and schedules the deletion of the `obsolete` object.
    pub(crate) async fn replace(
        &self,
        old: &[Row],
        new: Vec<Row>,
        obsolete: Option<Row>,
    ) -> Result<(), ArchiveError> {
        let (old, obsolete) = (old.to_vec(), Vec::from_iter(obsolete));
        self.record(LedgerChange::Replace(Replacement { old, new, obsolete }))
            .await
    }

    /// Gives a row the name of a new object.
    pub(crate) fn named(&self, Author { generation, term }: Author, row: Row) -> Row {
        let nonce = self.environment.random_u64();
        Row {
            generation,
            term,
            nonce,
            ..row
        }
    }

    pub(crate) async fn put_page(&self, summary: Row, rows: &[Row]) -> Result<Row, ArchiveError> {
        let page = Page {
            rows: rows.to_vec(),
        }
        .encode_to_vec();
        let row = Row {
            index_bytes: page.len() as u64,
            index_crc: crc32c(&[&page]),
            ..self.named(self.author().await?, summary)
        };
        self.put(&row, page.into()).await.map(|()| row)
    }

    /// Records a new object's name, and stores it.
    pub(crate) async fn put(&self, row: &Row, object: Bytes) -> Result<(), ArchiveError> {
        let name = row_path(self.replica.id(), row);
        let upload = BegunUpload {
            row: *row,
            at: self.now(),
        };
        self.record(LedgerChange::BeginUpload(upload)).await?;
        if row.is_page() {
            self.send(row.generation, &page_copy(&name), object.clone())
                .await?;
        }
        self.send(row.generation, &name, object).await
    }

    pub(crate) async fn send(
        &self,
        generation: u32,
        name: &str,
        object: Bytes,
    ) -> Result<(), ArchiveError> {
        let (environment, bytes) = (self.environment, object.len() as u64);
        let (pacing, settings) = (&environment.shared.pacing, &environment.settings);
        pacing.throttle(bytes).await;
        let started = Instant::now();
        let outcome = environment.bucket()?.put(generation, name, object).await;
        pacing.record(settings, bytes, started.elapsed(), outcome.is_ok());
        Ok(outcome?)
    }
}

pub(crate) fn row_of(range: &ExportedRange, now: i64) -> Row {
    let max_timestamp = range.max_timestamp.0;
    Row {
        first: range.first.0,
        end: range.end.0,
        stored_end: range.end.0,
        bytes: range.entry_bytes,
        max_timestamp,
        retained_from: if range.has_untimed {
            now.max(max_timestamp)
        } else {
            max_timestamp
        },
        index_bytes: range.object.len() as u64 - range.entry_bytes,
        index_crc: range.footer_crc,
        ..Row::default()
    }
}

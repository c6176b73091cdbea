//! Copies the committed records of an archive into a partition's log.

use std::ops::Range;

use ottla_base::ids::{Offset, Timestamp};
use ottla_bucket::ArchiveView;
use ottla_flush::blocking::on_bulk_lane;
use ottla_log::disk::BulkLane;
use ottla_log::object::find_record;
use ottla_protocol::batch::BatchHeader;
use ottla_state::archive::OffsetSet;

use super::appender::Appender;
use crate::error::ArchiveError;
use crate::leader::Leader;
use crate::rewrite::Rewriter;

/// A step ends once it has read this much.
const STEP_BYTES: usize = 32 << 20;
const READ_BYTES: usize = 1 << 20;

/// One step's source and destination.
pub(super) struct Replay<'a> {
    pub(super) leader: &'a Leader<'a>,
    pub(super) view: ArchiveView,
    pub(super) source_start: Offset,
    /// The replay ends before the first record at or after this time, which is called the cut.
    pub(super) until: Option<Timestamp>,
    /// The offsets that the store cannot give.
    pub(super) lost: OffsetSet,
}

impl Replay<'_> {
    /// Appends the next part of `offsets`, which start at the log end offset. Returns whether the
    /// log has reached their end, or the cut.
    pub(super) async fn append(&self, offsets: Range<Offset>) -> Result<bool, ArchiveError> {
        let (environment, mut appender) = (self.leader.environment, Appender::new(self.leader));
        let (mut rewriter, mut end) = (Rewriter::new(offsets.start), offsets.end);
        let mut next = offsets.start.max(self.source_start);
        let (mut searched, mut bytes) = (next, 0);
        while next < end && bytes < STEP_BYTES {
            appender.check_term()?;
            if let Some(lost) = self.lost.first_from(next.0).filter(|it| it.start == next.0) {
                next = Offset(lost.end);
                continue;
            }
            let visible_end = Offset(self.view.manifest.end);
            let read = environment
                .reader
                .read(&self.view, next, READ_BYTES, visible_end)
                .await?;
            if read.fetched.next_offset <= next {
                let why = format!(
                    "the manifest of {} has nothing at offset {next}",
                    self.view.id
                );
                return Err(ArchiveError::Other(why));
            }
            (next, bytes) = (read.fetched.next_offset, bytes + read.fetched.bytes);

            // A transaction counts only if its marker is before the cut.
            let committed = read.transactions.iter().filter(|it| it.commits);
            let needed = committed
                .map(|it| it.marker)
                .fold(next, Offset::max)
                .min(end);
            if let Some(cut) = self.find_cut(&mut searched, needed).await? {
                end = end.min(cut);
            }

            let rewrite = move || (rewriter.push(&read, end), rewriter);
            let batches;
            (batches, rewriter) = match next > end {
                // The batch with the cut is decompressed.
                true => on_bulk_lane(&environment.disk, BulkLane::Archive, rewrite).await?,
                false => rewrite(),
            };
            appender
                .append(batches.map_err(ArchiveError::Other)?)
                .await?;
            tokio::task::coop::consume_budget().await;
        }

        let last = match next >= end {
            true => rewriter.finish(end),
            false => rewriter.skip_to(next),
        };
        appender.append(last).await?;
        appender.settle().await?;
        Ok(next >= end)
    }

    /// Looks for the cut from `searched` on, at least up to `needed`. It goes no further than it
    /// must, because every marker of a long log may be newer than `until` while no record is.
    async fn find_cut(
        &self,
        searched: &mut Offset,
        needed: Offset,
    ) -> Result<Option<Offset>, ArchiveError> {
        let environment = self.leader.environment;
        while let Some(until) = self.until.filter(|_| *searched < needed) {
            let from = *searched;
            let found = environment.reader.find_time(&self.view, until, from).await;
            if let (Err(error), Some(lost)) = (&found, self.lost.first_from(from.0))
                && error.is_bad_object()
            {
                // The error may be from an object whose damage is not recorded yet. The replay
                // reaches that object too, and the search then starts again.
                *searched = Offset(lost.end);
                continue;
            }
            let Some(batch) = found? else {
                *searched = Offset(i64::MAX);
                break;
            };
            let header = BatchHeader::parse(&batch).expect("the reader returns whole batches");
            *searched = Offset(header.next_offset());
            if header.is_control() || header.record_count == 0 {
                continue;
            }
            let search = move || find_record(&batch, until, from);
            if let Some(found) = on_bulk_lane(&environment.disk, BulkLane::Archive, search).await? {
                return Ok(Some(found.offset));
            }
        }
        Ok(None)
    }
}

//! Retention of a tiered partition: of both tiers together, and of the local files.

use std::io;
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{Offset, Timestamp};
use ottla_bucket::ArchiveView;
use ottla_log::retention::{NewLogStart, RetentionRules, new_log_start};
use ottla_log::{Log, ReadError, SegmentInfo};
use ottla_state::archive::Row;
use ottla_state::partition::Command;
use ottla_state::topic_config::Tiering;

use crate::error::ArchiveError;
use crate::leader::Leader;

/// Without a page, retention goes on and deletes only the whole of it.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The limits that apply in one check.
#[derive(Clone, Copy)]
struct Limits {
    bytes: Option<u64>,
    /// Records before this time have expired, unless they are at or above `kept_from`.
    oldest: Option<Timestamp>,
    kept_from: Option<Offset>,
}

impl Limits {
    fn oldest_below(&self, end: Offset) -> Option<Timestamp> {
        self.oldest
            .filter(|_| self.kept_from.is_none_or(|kept| end <= kept))
    }
}

fn to_read_error(error: impl std::error::Error + Send + Sync + 'static) -> ReadError {
    io::Error::other(error).into()
}

/// Returns the offset below which local retention would delete the segments in `offsets`. Blocks.
pub(crate) fn local_limit(
    log: &Log,
    offsets: std::ops::Range<Offset>,
    tiering: &Tiering,
    now: Timestamp,
) -> Result<Option<Offset>, ReadError> {
    // The active segment is only deleted by age, so a limit of 0 bytes does not cause a roll for each
    // upload.
    let bytes = tiering.local_bytes.map(|bytes| bytes.max(1).unsigned_abs());
    let oldest = tiering
        .local_ms
        .map(|ms| Timestamp(now.0.saturating_sub(ms)));
    // The file's time counts too, so that a timestamp in the future cannot keep it.
    let is_old = |segment: &SegmentInfo| match oldest {
        Some(oldest) if log.is_written_before(segment, oldest)? => Ok(true),
        Some(oldest) => log.is_older(segment, oldest).map_err(to_read_error),
        None => Ok(false),
    };
    let due = new_log_start(&log.segments(), offsets.start, offsets.end, bytes, is_old)?;
    Ok(due.map(|due| due.log_start))
}

impl Leader<'_> {
    /// Advances the log start offset as `retention.bytes` and, with `by_time`, `retention.ms` require.
    pub(crate) async fn apply_retention(&self, by_time: bool) -> Result<(), ArchiveError> {
        let (config, environment) = (self.replica.config(), self.environment);
        let ms = config.retention_ms.filter(|_| by_time);
        if !config.delete
            || self.replica.is_mirror()
            || (ms.is_none() && config.retention_bytes.is_none())
        {
            return Ok(());
        }
        let now = environment.clock.expiry_time();
        let oldest = ms.map(|ms| Timestamp(now.0.saturating_sub(ms)));
        let held = environment.queues.retention_limit(&self.replica);
        let limits = Limits {
            bytes: config.retention_bytes.map(i64::unsigned_abs),
            oldest,
            kept_from: self.replica.hold_for_table(held),
        };
        let (state, before) = self.state();
        let Some(NewLogStart { log_start, by }) = self
            .retention_due(self.view(state.manifest), before, limits)
            .await?
            .and_then(|due| self.replica.hold_for_failover(due, now))
        else {
            return Ok(());
        };

        let unfinished = environment
            .queues
            .unfinished_below(&self.replica, log_start);
        self.commit_command(&Command::LogStart(log_start)).await?;
        environment.metrics.log_start_moves.inc();
        let (partition, records) = (self.replica.id(), log_start.0 - before.0);
        let topic = environment
            .controller
            .topic_name(partition.topic)
            .unwrap_or_default();
        tracing::info!(topic = &*topic, partitions = 1, records, %by, "retention has deleted records");
        for (group, records) in unfinished {
            tracing::warn!(%partition, ?group, records, %by, "retention deleted records that a share group had not finished");
        }
        Ok(())
    }

    async fn retention_due(
        &self,
        view: ArchiveView,
        before: Offset,
        limits: Limits,
    ) -> Result<Option<NewLogStart>, ArchiveError> {
        let archive_end = view.manifest.next_offset(before);
        if archive_end < self.replica.log().local_log_start_offset() {
            // The size and age of the records in the manifest's gap are unknown.
            return Ok(None);
        }
        let counted_from = match self.environment.flaws.has(Flaw::OverlapCountedTwice) {
            true => before.max(self.replica.local_start()),
            false => archive_end,
        };
        let local = self
            .on_log(move |log: &Log| log.segments_from_offset(counted_from))
            .await?;

        // The rows that are kept, last first.
        let mut rows: Vec<Row> = view.manifest.rows.iter().rev().copied().collect();
        let mut bytes = view.manifest.bytes() + local.iter().map(|it| it.size_bytes).sum::<u64>();
        let (mut log_start, mut by) = (before, RetentionRules::default());
        while let Some(&row) = rows.last() {
            let end = Offset(row.end);
            let is_too_large = limits.bytes.is_some_and(|limit| bytes - row.bytes >= limit);
            let is_old = limits
                .oldest_below(end)
                .is_some_and(|it| row.retained_from < it.0);
            if end <= log_start || is_too_large || is_old {
                by.size |= end > log_start && is_too_large;
                by.time |= end > log_start && !is_too_large;
                (log_start, bytes) = (log_start.max(end), bytes - row.bytes);
                rows.pop();
                continue;
            }
            let may_be_due = limits.oldest.is_some() || limits.bytes.is_some_and(|it| bytes > it);
            if !row.is_page() || !may_be_due {
                break;
            }
            let page = self.environment.reader.page(&view, &row);
            let Ok(Ok(page)) = tokio::time::timeout(PAGE_TIMEOUT, page).await else {
                break;
            };
            rows.pop();
            // A repair may have cut the page.
            let children = page.iter().filter(|it| it.first < row.end);
            bytes = bytes - row.bytes + children.clone().map(|it| it.bytes).sum::<u64>();
            rows.extend(children.rev().map(|it| Row {
                end: it.end.min(row.end),
                ..*it
            }));
        }

        if rows.is_empty() {
            let (from, high_watermark) = (log_start, self.replica.watermarks().high_watermark);
            let check = move |log: &Log| {
                let is_old = |segment: &SegmentInfo| match limits.oldest_below(segment.next_offset)
                {
                    Some(oldest) => log.is_older(segment, oldest).map_err(to_read_error),
                    None => Ok(false),
                };
                new_log_start(&local, from, high_watermark, limits.bytes, is_old)
            };
            if let Some(due) = self.on_log(check).await? {
                assert!(
                    due.log_start <= high_watermark,
                    "early-delete: {due:?} is past the high watermark {high_watermark}"
                );
                (by.size, by.time) = (by.size || due.by.size, by.time || due.by.time);
                log_start = due.log_start;
            }
        }
        Ok((log_start > before).then_some(NewLogStart { log_start, by }))
    }
}

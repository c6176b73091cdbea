//! Selects the next task for a partition's archive. Pure.

use std::time::Duration;

use ottla_base::ids::Offset;
use ottla_log::cleaned::CleanedState;
use ottla_state::archive::{ArchiveKind, ArchiveState, Ledger, Row};

use crate::settings::{Settings, time_left};

/// The most deletions that a ledger closes within `storage.keep_deleted`.
const DELETIONS_PER_PERIOD: u32 = 24;

/// What the leader knows about a partition, besides the state of its archive.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Facts {
    pub(crate) now: i64,
    /// By how much the time that deletions may rely on lags `now`.
    pub(crate) expiry_lag_ms: i64,
    pub(crate) has_claim: bool,
    /// The kind of archive that the topic's configs require.
    pub(crate) wanted: ArchiveKind,
    pub(crate) is_copy_disabled: bool,
    pub(crate) log_start: Offset,
    pub(crate) last_stable: Offset,
    pub(crate) high_watermark: Offset,
    /// The first offset in this replica's files.
    pub(crate) first_local: Offset,
    /// The size of the log beyond the archive, and of the whole log.
    pub(crate) pending_bytes: u64,
    pub(crate) local_bytes: u64,
    /// The local start offset that local retention requires and the archive allows.
    pub(crate) evictable: Option<Offset>,
    /// Whether local retention waits for the upload of a sealed segment.
    pub(crate) blocks_eviction: bool,
    /// If the topic delays its uploads, the end of the records that have waited long enough.
    pub(crate) lag_end: Option<Offset>,
    /// The controller index of a copy of this partition, and the offset that it must include.
    pub(crate) flush: Option<(u64, Offset)>,
    pub(crate) cleaned: CleanedState,
    /// How long a backup may keep records that compaction has removed.
    pub(crate) erasure_delay: Duration,
    /// Whether deletions have failed recently. They must not hold up the uploads.
    pub(crate) skips_deletions: bool,
    pub(crate) keep_deleted: Duration,
    /// The records below this offset are uploaded without delay.
    pub(crate) drain_to: Offset,
    /// An archive that replaces another one gets its first head once it reaches this offset.
    pub(crate) first_head_at: Offset,
    /// Whether a head is due, even if the archive has not changed.
    pub(crate) needs_head: bool,
    /// The ledger's deletions below this number are carried out without delay.
    pub(crate) erase_to: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    Begin(ArchiveKind),
    OpenLedger,
    FillGap,
    WritePage,
    /// Writes a head, and advances the local start offset to the given one.
    Publish(Option<Offset>),
    Expire,
    SearchOrphans,
    PageDropped,
    /// Closes a deletion, with the unfinished uploads up to this time.
    Retire(i64),
    Delete,
    Rebuild,
    Upload,
    /// Uploads only records before this offset.
    UploadUntil(Offset),
    ConfirmFlush(u64),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) task: Option<Task>,
    /// When a task becomes due if nothing changes.
    pub(crate) check_in: Option<Duration>,
    /// Whether an upload is due, but an open transaction precedes all new records.
    pub(crate) is_blocked: bool,
}

/// Collects the time until the next deadline.
struct Timers {
    now: i64,
    next: Option<Duration>,
}

impl Timers {
    /// Returns whether `interval` has passed since `since`, or the clock was set back by as much.
    fn has_passed(&mut self, since: i64, interval: Duration) -> bool {
        let elapsed = Duration::from_millis(self.now.abs_diff(since));
        self.is_over(interval.saturating_sub(elapsed))
    }

    fn is_over(&mut self, left: Duration) -> bool {
        if !left.is_zero() {
            self.next = Some(self.next.map_or(left, |next| next.min(left)));
        }
        left.is_zero()
    }
}

pub(crate) fn plan(state: &ArchiveState, facts: &Facts, settings: &Settings) -> Plan {
    let (now, mut is_blocked) = (facts.now, false);
    let mut timers = Timers { now, next: None };
    // The previous backup stays in place until its replacement is complete.
    let is_short = !facts.is_copy_disabled
        && state.manifest.next_offset(facts.log_start) < facts.first_head_at;
    let is_replacing = (state.rebuild.is_some() || is_short) && state.published.is_none();
    let task = repair(state, facts, settings)
        .or_else(|| publication(state, facts, settings, &mut timers).filter(|_| !is_replacing))
        .or_else(|| deletion(state, facts, settings, &mut timers).filter(|_| !is_replacing))
        .or_else(|| upload(state, facts, settings, &mut timers, &mut is_blocked));
    Plan {
        task,
        check_in: timers.next,
        is_blocked,
    }
}

/// The tasks that bring the manifest into the shape that all others assume.
fn repair(state: &ArchiveState, facts: &Facts, settings: &Settings) -> Option<Task> {
    let has_gap = state.manifest.next_offset(facts.log_start) < facts.first_local;
    if state.ledger.is_none() && state.kind() != ArchiveKind::None {
        Some(Task::OpenLedger)
    } else if state.kind() != facts.wanted {
        Some(Task::Begin(facts.wanted))
    } else if state.kind() == ArchiveKind::Tiered && has_gap {
        Some(Task::FillGap)
    } else if full_level(state, settings).is_some() {
        Some(Task::WritePage)
    } else {
        None
    }
}

/// Returns rows that are due for a page. Only a repair leaves any before the newest level.
pub(crate) fn full_level<'a>(state: &'a ArchiveState, settings: &Settings) -> Option<&'a [Row]> {
    if state.ledger.is_none() || state.kind() != ArchiveKind::Tiered {
        return Some(state.growing().newest_level()).filter(|it| it.len() >= settings.page_rows);
    }
    let mut levels = state.manifest.rows.chunk_by(|a, b| a.level == b.level);
    levels.find_map(|it| it.get(..settings.page_rows))
}

/// Returns the offset up to which retention has dropped rows that no ledger has recorded.
pub(crate) fn unrecorded_end(state: &ArchiveState) -> i64 {
    let opened_at = state.ledger.as_ref().map_or(i64::MAX, |it| it.opened_at);
    state.published.map_or(0, |it| it.log_start).min(opened_at)
}

fn publication(
    state: &ArchiveState,
    facts: &Facts,
    settings: &Settings,
    timers: &mut Timers,
) -> Option<Task> {
    let is_due = state.is_unpublished()
        && state.published.is_none_or(|last| {
            last.flushed_for < state.flushed_for
                || timers.has_passed(last.at, settings.backup_interval)
        });
    (is_due || facts.needs_head || facts.evictable.is_some())
        .then_some(Task::Publish(facts.evictable))
}

fn deletion(
    state: &ArchiveState,
    facts: &Facts,
    settings: &Settings,
    timers: &mut Timers,
) -> Option<Task> {
    if facts.skips_deletions {
        None
    } else if state.has_objects() && unrecorded_end(state) > state.expired_to {
        Some(Task::Expire)
    } else if let Some(ledger) = &state.ledger {
        recorded_deletion(state, ledger, facts, settings, timers)
    } else if state.searches_due > 0
        // A partition that was restored without an archive has written nothing.
        && (state.revision > 0 || state.restored.is_none())
        && timers.has_passed(state.searched_at, settings.cleanup_interval)
    {
        Some(Task::SearchOrphans)
    } else {
        None
    }
}

fn recorded_deletion(
    state: &ArchiveState,
    ledger: &Ledger,
    facts: &Facts,
    settings: &Settings,
    timers: &mut Timers,
) -> Option<Task> {
    let (head, oldest) = (state.superseding_head()?, ledger.deletions.first());
    let is_erased = ledger.deleted < facts.erase_to;
    if ledger.dropped.len() > settings.page_rows && state.kind() != ArchiveKind::None {
        return Some(Task::PageDropped);
    } else if oldest.is_some_and(|it| {
        is_erased
            || timers.is_over(time_left(
                it.at,
                facts.keep_deleted,
                facts.now - facts.expiry_lag_ms,
            ))
    }) {
        return Some(Task::Delete);
    }

    // A PUT may take effect late.
    let uploads = ledger.uploads.iter().map(|it| it.at);
    let abandoned_at = uploads
        .filter(|at| timers.has_passed(*at, settings.cleanup_interval))
        .max();
    let pause = facts.keep_deleted / DELETIONS_PER_PERIOD;
    let is_due = (head > ledger.retired_head || abandoned_at.is_some())
        && ledger
            .deletions
            .last()
            .is_none_or(|it| timers.has_passed(it.at, pause));
    is_due.then_some(Task::Retire(abandoned_at.unwrap_or(i64::MIN)))
}

fn upload(
    state: &ArchiveState,
    facts: &Facts,
    settings: &Settings,
    timers: &mut Timers,
    is_blocked: &mut bool,
) -> Option<Task> {
    let uploads = state.has_objects() && !facts.is_copy_disabled;
    let flush = facts.flush.filter(|(index, _)| *index > state.flushed_for);
    if let Some((index, target)) = flush
        && (!uploads || state.manifest.next_offset(facts.log_start) >= target)
    {
        return Some(Task::ConfirmFlush(index));
    }
    if !uploads {
        return None;
    }

    let next = state.growing().next_offset(facts.log_start);
    let is_forced = facts.blocks_eviction
        || next < facts.drain_to.max(facts.first_head_at)
        || flush.is_some()
        || state.rebuild.is_some();
    let lag_end = facts.lag_end.filter(|_| !is_forced);
    let is_due = next < facts.high_watermark
        && lag_end.map_or_else(
            || {
                is_forced
                    || facts.pending_bytes >= settings.object_bytes
                    || timers.has_passed(state.uploaded_at, settings.upload_interval)
            },
            |end| next < end,
        );
    if state.kind() == ArchiveKind::Compacted {
        let is_unsafe = is_due && state.growing().may_miss_tombstones(facts.cleaned.horizon);
        if is_unsafe || (facts.flush.is_none() && is_outdated(state, facts, settings, timers)) {
            return Some(Task::Rebuild);
        }
    }
    *is_blocked = is_due && next >= facts.last_stable;
    (is_due && !*is_blocked).then_some(lag_end.map_or(Task::Upload, Task::UploadUntil))
}

/// Returns whether the backup of a compacted log may hold records that compaction has removed.
pub(crate) fn has_compacted_since_upload(state: &ArchiveState, facts: &Facts) -> bool {
    let progress = state
        .manifest
        .compaction
        .filter(|_| !state.manifest.rows.is_empty());
    progress.is_some_and(|it| {
        facts.cleaned.end.0 > it.least_cleaned || facts.cleaned.horizon.0 > it.least_horizon
    })
}

/// Returns whether the backup of a compacted log holds too much that compaction has removed.
fn is_outdated(
    state: &ArchiveState,
    facts: &Facts,
    settings: &Settings,
    timers: &mut Timers,
) -> bool {
    let manifest = &state.manifest;
    if state.rebuild.is_some() || !has_compacted_since_upload(state, facts) {
        return false;
    }
    // A rebuild shortens the history that a copy can go back to, so it is never immediate.
    let delay = match manifest.bytes() > 2 * facts.local_bytes + settings.object_bytes {
        true => facts.erasure_delay.min(settings.cleanup_interval),
        false => facts.erasure_delay,
    };
    timers.has_passed(manifest.began_at, delay.max(settings.upload_interval))
}

#[cfg(test)]
mod tests;

//! Selects the next task for a partition's archive. Pure.

use std::time::Duration;

use ottla_base::ids::Offset;
use ottla_log::cleaned::CleanedState;
use ottla_state::archive::{ArchiveKind, ArchiveState};

use crate::environment::Settings;

/// What the leader knows about a partition, besides the state of its archive.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Facts {
    pub(crate) now: i64,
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
    /// The controller index of a copy of this partition, and the offset that it must include.
    pub(crate) flush: Option<(u64, Offset)>,
    pub(crate) cleaned: CleanedState,
    /// How long a backup may keep records that compaction has removed.
    pub(crate) erasure_delay: Duration,
    /// Whether deletions have failed recently. They must not hold up the uploads.
    pub(crate) skips_deletions: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    Begin(ArchiveKind),
    FillGap,
    WritePage,
    /// Writes a head, and advances the local start offset to the given one.
    Publish(Option<Offset>),
    Expire,
    SearchOrphans,
    Rebuild,
    Upload,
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
        if elapsed < interval {
            let left = interval - elapsed;
            self.next = Some(self.next.map_or(left, |next| next.min(left)));
        }
        elapsed >= interval
    }
}

pub(crate) fn plan(state: &ArchiveState, facts: &Facts, settings: &Settings) -> Plan {
    let (now, mut is_blocked) = (facts.now, false);
    let mut timers = Timers { now, next: None };
    // The previous owner's backup stays in place until its replacement is complete.
    let is_replacing = state.rebuild.is_some() && state.published.is_none();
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
    if state.kind() != facts.wanted {
        Some(Task::Begin(facts.wanted))
    } else if state.kind() == ArchiveKind::Tiered && has_gap {
        Some(Task::FillGap)
    } else if state.growing().newest_level().len() >= settings.page_rows {
        Some(Task::WritePage)
    } else {
        None
    }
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
    (is_due || facts.evictable.is_some()).then_some(Task::Publish(facts.evictable))
}

fn deletion(
    state: &ArchiveState,
    facts: &Facts,
    settings: &Settings,
    timers: &mut Timers,
) -> Option<Task> {
    let has_objects = matches!(state.kind(), ArchiveKind::Tiered | ArchiveKind::Compacted);
    if facts.skips_deletions {
        None
    } else if has_objects
        && state
            .published
            .is_some_and(|it| it.log_start > state.expired_to)
    {
        Some(Task::Expire)
    } else if state.searches_due > 0
        && timers.has_passed(state.searched_at, settings.cleanup_interval)
    {
        Some(Task::SearchOrphans)
    } else {
        None
    }
}

fn upload(
    state: &ArchiveState,
    facts: &Facts,
    settings: &Settings,
    timers: &mut Timers,
    is_blocked: &mut bool,
) -> Option<Task> {
    let has_objects = matches!(state.kind(), ArchiveKind::Tiered | ArchiveKind::Compacted);
    let uploads = has_objects && !facts.is_copy_disabled;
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
    let is_due = next < facts.high_watermark
        && (facts.pending_bytes >= settings.object_bytes
            || facts.blocks_eviction
            || flush.is_some()
            || state.rebuild.is_some()
            || timers.has_passed(state.uploaded_at, settings.upload_interval));
    if state.kind() == ArchiveKind::Compacted {
        let is_unsafe = is_due && state.growing().may_miss_tombstones(facts.cleaned.horizon);
        if is_unsafe || (facts.flush.is_none() && is_outdated(state, facts, settings, timers)) {
            return Some(Task::Rebuild);
        }
    }
    *is_blocked = is_due && next >= facts.last_stable;
    (is_due && !*is_blocked).then_some(Task::Upload)
}

/// Returns whether the backup of a compacted log holds too much that compaction has removed.
fn is_outdated(
    state: &ArchiveState,
    facts: &Facts,
    settings: &Settings,
    timers: &mut Timers,
) -> bool {
    let manifest = &state.manifest;
    let has_removed = manifest.compaction.is_some_and(|it| {
        facts.cleaned.end.0 > it.least_cleaned || facts.cleaned.horizon.0 > it.least_horizon
    });
    if state.rebuild.is_some() || manifest.rows.is_empty() || !has_removed {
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

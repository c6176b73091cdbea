//! The progress of the mirrors that this broker leads. An idle mirror needs no update.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ottla_admin_client::links::{MirrorState, Progress};
use ottla_base::ids::{Offset, PartitionId};
use ottla_base::sync::Mutex;
use ottla_replica::Replica;

use crate::error::Error;

/// A leader change on either side is no problem unless it takes longer than this.
const WAITING_GRACE_MS: i64 = 5_000;
/// A source answers each Fetch within a second, also if it has nothing new.
const SILENT_AFTER_MS: i64 = 15_000;
/// A read from a cold tier may return nothing for a while.
const STARVED_AFTER_MS: i64 = 60_000;
pub(crate) const RESYNC: &str =
    "export what you need from the mirror, then copy it again with `ottla link resync`";

/// Why a partition is not being fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) state: MirrorState,
    pub(crate) reason: String,
}

impl Fault {
    pub(crate) fn new(state: MirrorState, reason: impl Into<String>) -> Self {
        Self {
            state,
            reason: reason.into(),
        }
    }

    pub(crate) fn waiting(reason: impl Into<String>) -> Self {
        Self::new(MirrorState::Waiting, reason)
    }

    pub(crate) fn failed(reason: impl Into<String>) -> Self {
        Self::new(MirrorState::Failed, reason)
    }

    pub(crate) fn diverged(reason: impl Into<String>) -> Self {
        Self::new(MirrorState::Diverged, reason)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        if error.is_transient() {
            Self::waiting(error.message)
        } else {
            Self::failed(error.message)
        }
    }
}

/// What the fetcher knows about a partition. Times are milliseconds since the Unix epoch.
#[derive(Clone, Default)]
pub(crate) struct Tracked {
    /// The source's leader epoch in which it is being fetched.
    pub(crate) source_epoch: Option<i32>,
    pub(crate) source_start: Option<i64>,
    pub(crate) source_end: Option<i64>,
    pub(crate) caught_up_at: Option<i64>,
    /// While the partition is at the source's end, when its session last found nothing new.
    pub(crate) idle_in: Option<Arc<AtomicI64>>,
    /// While it is behind: its end, when it got there, and when its session last had a response
    /// with space for more records.
    pub(crate) behind_in: Option<(i64, i64, Arc<AtomicI64>)>,
    /// When the source's end last moved, or this broker began to watch it.
    pub(crate) changed_at: i64,
    /// A recent time, and the lag then.
    pub(crate) baseline: Option<(i64, i64)>,
    /// The fault, and since when the partition has had one.
    pub(crate) fault: Option<(Fault, i64)>,
    /// The source's `delete.retention.ms` when it was last read, if the source compacts.
    pub(crate) tombstones_ms: Option<i64>,
    /// The lowest value before that one, and the time until which it may have applied.
    former_tombstones_ms: Option<(i64, i64)>,
}

impl Tracked {
    /// Stops following the session's time, and returns when the partition was last caught up.
    pub(crate) fn settle(&mut self) -> Option<i64> {
        let confirmed = self.idle_in.take().map(|it| it.load(Ordering::SeqCst));
        self.caught_up_at = self.caught_up_at.max(confirmed);
        self.caught_up_at
    }

    /// Returns a settled copy. This one keeps following its session.
    pub(crate) fn settled(&self) -> Self {
        let mut copy = self.clone();
        copy.settle();
        copy
    }

    pub(crate) fn observe_tombstones_ms(&mut self, ms: Option<i64>, now: i64) {
        if ms != self.tombstones_ms {
            self.former_tombstones_ms = self.lowest_tombstones_ms().map(|it| (it, now));
            self.tombstones_ms = ms;
        }
    }

    /// Returns the lowest `delete.retention.ms` that may have applied since it was caught up.
    pub(crate) fn lowest_tombstones_ms(&self) -> Option<i64> {
        let former = self
            .former_tombstones_ms
            .filter(|(_, until)| Some(*until) > self.caught_up_at);
        let former = former.map(|(ms, _)| ms);
        former.into_iter().chain(self.tombstones_ms).min()
    }

    /// Returns whether the source is known to have lower offsets than this one.
    pub(crate) fn starts_before(&self, offset: Offset) -> bool {
        self.source_start
            .is_some_and(|it| (0..offset.0).contains(&it))
    }

    pub(crate) fn progress(&self, replica: &Replica, now: i64) -> Progress {
        let (marks, stored) = (replica.watermarks(), replica.mirror_state());
        let lag_offsets = self
            .source_end
            .map_or(0, |end| (end - marks.high_watermark.0).max(0));
        let caught_up_at = self
            .caught_up_at
            .max(stored.caught_up_at)
            .unwrap_or(self.changed_at);
        let fault = self.fault.as_ref().filter(|(it, since)| {
            it.state != MirrorState::Waiting || now - since >= WAITING_GRACE_MS
        });
        let is_starved = self
            .behind_in
            .as_ref()
            .is_some_and(|(_, since, drained_at)| {
                drained_at.load(Ordering::SeqCst) - since > STARVED_AFTER_MS
            });
        let (state, problem) = match (&stored.divergence, fault) {
            (Some(how), _) => (MirrorState::Diverged, Some(format!("{how}; {RESYNC}"))),
            (_, Some((fault, _))) => (fault.state, Some(fault.reason.clone())),
            _ if is_starved => (
                MirrorState::Failed,
                Some(format!(
                    "the source returns no records from offset {} on; check its storage, or write a record there if compaction has emptied the end of its log",
                    marks.high_watermark
                )),
            ),
            _ if self.source_end.is_some()
                && lag_offsets == 0
                && now - caught_up_at.max(self.changed_at) > SILENT_AFTER_MS =>
            {
                (
                    MirrorState::Waiting,
                    Some("the source does not respond, or throttles the link".to_owned()),
                )
            }
            _ if stored.is_stale => (MirrorState::Stale, missing_records(&stored)),
            _ if self.source_end.is_none() => (MirrorState::Starting, None),
            _ => (MirrorState::Mirroring, missing_records(&stored)),
        };
        let held_until = stored.hold.map(|it| Offset(it.log_start));
        let rate =
            |(at, lag): (i64, i64)| (lag - lag_offsets).saturating_mul(1000) / (now - at).max(1);
        Progress {
            state,
            problem: problem.map(|it| format!("partition {}: {it}", replica.id().partition)),
            partitions: 1,
            mirrored_offsets: marks.high_watermark.0 - marks.log_start.0,
            lag_offsets,
            lag_ms: (now - caught_up_at).max(0),
            catch_up_rate: self.baseline.map_or(0, rate),
            missed_offsets: stored.missed_offsets,
            held_offsets: held_until.map_or(0, |it| (it.0 - marks.log_start.0).max(0)),
            held_bytes: held_until.map_or(0, |it| bytes_below(replica, it)),
        }
    }
}

/// Estimates the size of the records below `end`, on this disk or else in the object store.
fn bytes_below(replica: &Replica, end: Offset) -> i64 {
    let part = |offsets: Range<i64>, bytes: u64, end: i64| {
        let count = i128::from(offsets.end - offsets.start).max(1);
        let held = i128::from(end - offsets.start).clamp(0, count);
        (i128::from(bytes) * held + count - 1) / count
    };
    let segments = replica.log().readable_segments();
    let local =
        (segments.iter()).map(|it| part(it.base_offset.0..it.next_offset.0, it.size_bytes, end.0));
    let tiered_end = segments.first().map_or(end, |it| it.base_offset.min(end));
    let rows = replica
        .tiered_view()
        .into_iter()
        .flat_map(|it| it.1.manifest.rows);
    let tiered = rows.map(|it| part(it.first..it.end, it.bytes, tiered_end.0));
    (local.chain(tiered).sum::<i128>().try_into()).unwrap_or(i64::MAX)
}

/// Describes why a mirror may differ from its source.
pub(crate) fn incompleteness(stored: &ottla_state::mirror::MirrorState) -> Option<String> {
    let held = "it holds records that the source deleted while the link was disconnected; unless the source was rolled back, use `ottla link release`, or else promote with --accept-incomplete";
    missing_records(stored).or_else(|| stored.hold.map(|_| held.to_owned()))
}

/// Describes what the source removed before it was mirrored.
fn missing_records(stored: &ottla_state::mirror::MirrorState) -> Option<String> {
    let what = match stored.missed_offsets {
        _ if stored.is_stale => {
            "it was behind for longer than delete.retention.ms, and may have missed tombstones"
                .to_owned()
        }
        0 => return None,
        1 => "the source deleted 1 offset before it was mirrored".to_owned(),
        missed => format!("the source deleted {missed} offsets before they were mirrored"),
    };
    Some(format!(
        "{what}; use `ottla link resync`, or promote with --accept-incomplete if `ottla link verify` passes"
    ))
}

#[derive(Default)]
pub(crate) struct Tracker {
    partitions: Mutex<BTreeMap<PartitionId, Tracked>>,
    /// Those that have had a hold under this leader.
    held: Mutex<BTreeSet<PartitionId>>,
    pub(crate) fetched_bytes: AtomicI64,
}

impl Tracker {
    pub(crate) fn add(&self, id: PartitionId, now: i64) {
        self.partitions
            .lock()
            .entry(id)
            .or_insert(Tracked {
                changed_at: now,
                ..Default::default()
            })
            .settle();
    }

    pub(crate) fn ids_in(&self, scope: &ottla_state::metadata::PartitionScope) -> Vec<PartitionId> {
        scope
            .of(&self.partitions.lock())
            .map(|(id, _)| id)
            .collect()
    }

    pub(crate) fn remove(&self, id: PartitionId) {
        self.partitions.lock().remove(&id);
        self.held.lock().remove(&id);
    }

    pub(crate) fn note_hold(&self, id: PartitionId) {
        self.held.lock().insert(id);
    }

    pub(crate) fn held(&self) -> BTreeSet<PartitionId> {
        self.held.lock().clone()
    }

    pub(crate) fn source_epochs(&self) -> BTreeMap<PartitionId, i32> {
        let partitions = self.partitions.lock();
        let fetched = (partitions.iter()).filter_map(|(id, it)| Some((*id, it.source_epoch?)));
        fetched.collect()
    }

    pub(crate) fn update<T>(
        &self,
        id: PartitionId,
        change: impl FnOnce(&mut Tracked) -> T,
    ) -> Option<T> {
        self.partitions.lock().get_mut(&id).map(change)
    }

    /// Returns a settled copy of each partition. It is settled under the lock, because a session's
    /// time advances as soon as its partitions with new records have been updated.
    pub(crate) fn all(&self) -> BTreeMap<PartitionId, Tracked> {
        let partitions = self.partitions.lock();
        (partitions.iter().map(|(id, it)| (*id, it.settled()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lowered_tombstone_retention_counts_until_the_mirror_has_caught_up() {
        let mut tracked = Tracked::default();
        for (now, ms) in [(10, Some(900)), (20, Some(5)), (30, None), (40, Some(900))] {
            tracked.observe_tombstones_ms(ms, now);
        }
        for (caught_up_at, lowest) in [(25, 5), (41, 900)] {
            tracked.caught_up_at = Some(caught_up_at);
            assert_eq!(tracked.lowest_tombstones_ms(), Some(lowest));
        }
    }
}

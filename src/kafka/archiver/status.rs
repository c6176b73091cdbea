//! What the operator sees of this broker's archives.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::{PartitionId, Term};
use ottla_bucket::{BucketStats, CacheStats};
use tokio::time::Instant;

use crate::restorable::{NOTICE_DELAY_MS, Position, UnsavedChanges};

/// The number of overdue partitions that the status names.
const NAMED_MAX: usize = 20;
/// Work that is delayed by less than this is not reported.
const OVERDUE_AFTER: Duration = Duration::from_secs(5);

/// A partition whose archive or restore is behind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverduePartition {
    /// The partition.
    pub id: PartitionId,
    /// The number of bytes that are not uploaded.
    pub pending_bytes: u64,
    /// How long its work has been due.
    pub overdue: Duration,
    /// The last error, or what the work waits for.
    pub reason: String,
}

/// A partition whose last step has failed in a way that only an operator can fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedPartition {
    /// The partition.
    pub id: PartitionId,
    /// When the step began. The cause may have been fixed since.
    pub attempted: Instant,
    /// The error.
    pub reason: String,
}

/// The state of this broker's use of the object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveStatus {
    /// The URL of the prefix, or `None` if the broker has no store.
    pub location: Option<String>,
    /// The failing tasks, each with its last error.
    pub problems: Vec<(&'static str, String)>,
    /// The number of archived partitions that this broker leads.
    pub partitions: u64,
    /// The size of their objects.
    pub tiered_bytes: u64,
    /// The number of their bytes that are not uploaded. At least 1 until a restore would give all.
    pub pending_bytes: u64,
    /// The number of partitions whose work is overdue.
    pub overdue_partitions: u64,
    /// The longest of those delays.
    pub overdue: Duration,
    /// The partitions with the longest delays, longest first.
    pub behind: Vec<OverduePartition>,
    /// The backup has everything that this broker's partitions had at this time, if one is known.
    pub restorable: Option<i64>,
    /// The number of partitions that this broker leads and that have a head.
    pub published_partitions: u64,
    /// Whether this broker leads the controller, so that the status covers the metadata.
    pub has_metadata: bool,
    /// Whether another cluster, or a copy of this one, has the prefix that this one had claimed.
    pub is_fenced: bool,
    /// The number of partitions whose archive lacks objects.
    pub damaged_partitions: u64,
    /// The number of objects and directories that this cluster has no record of.
    pub unknown_objects: u64,
    /// The requests that this broker has sent.
    pub requests: BucketStats,
    /// The cache's counters.
    pub cache: CacheStats,
}

/// A partition's part of the status.
#[derive(Clone, Debug, Default)]
pub(crate) struct PartitionReport {
    pub(crate) stored_bytes: u64,
    pub(crate) pending_bytes: u64,
    /// Since when work has been due, and why it is not done.
    pub(crate) due: Option<(Instant, String)>,
    /// Whether the topic's copy lag holds back all records that are not uploaded.
    pub(crate) is_held_back: bool,
    pub(crate) unknown_objects: u64,
    /// Which offsets the store lacks.
    pub(crate) damage: Option<String>,
    /// Why the last verification or repair has failed.
    pub(crate) upkeep_failure: Option<String>,
    /// Implies `due`.
    pub(crate) blocked: Option<BlockedPartition>,
}

/// How much of a partition its head contains.
pub(crate) struct Observation {
    pub(crate) term: Term,
    pub(crate) position: Position,
    /// Whether the ledger records damage, which a new leader's job may not have reported yet.
    pub(crate) is_damaged: bool,
    /// A time before all changes that the head lacks, for a leader that has not seen them happen.
    pub(crate) estimate: Option<i64>,
}

/// The sum of the partitions' reports.
#[derive(Default)]
pub(crate) struct Reports {
    reports: BTreeMap<PartitionId, PartitionReport>,
    stored_bytes: u64,
    pending_bytes: u64,
    unknown_objects: u64,
    /// The partitions with due work, damage or a failure.
    troubled: BTreeSet<PartitionId>,
    changes: BTreeMap<PartitionId, (Term, UnsavedChanges)>,
    unsaved: BTreeSet<PartitionId>,
    published: BTreeSet<PartitionId>,
}

fn set_member(set: &mut BTreeSet<PartitionId>, id: PartitionId, is_member: bool) {
    _ = if is_member {
        set.insert(id)
    } else {
        set.remove(&id)
    };
}

impl Reports {
    pub(crate) fn has(&self, id: PartitionId) -> bool {
        self.reports.contains_key(&id) || self.changes.contains_key(&id)
    }

    pub(crate) fn set(&mut self, id: PartitionId, report: Option<PartitionReport>) {
        let before = self.reports.remove(&id).unwrap_or_default();
        self.stored_bytes -= before.stored_bytes;
        self.pending_bytes -= before.pending_bytes;
        self.unknown_objects -= before.unknown_objects;
        let is_troubled = |it: &PartitionReport| {
            it.due.is_some() || it.damage.is_some() || it.upkeep_failure.is_some()
        };
        set_member(
            &mut self.troubled,
            id,
            report.as_ref().is_some_and(is_troubled),
        );
        if let Some(report) = report {
            self.stored_bytes += report.stored_bytes;
            self.pending_bytes += report.pending_bytes;
            self.unknown_objects += report.unknown_objects;
            self.reports.insert(id, report);
        }
    }

    /// Records a partition's position, or that this broker does not back it up.
    pub(crate) fn observe(&mut self, id: PartitionId, seen: Option<Observation>, now_ms: i64) {
        let is_reported = self.reports.contains_key(&id);
        set_member(
            &mut self.published,
            id,
            seen.as_ref().is_some_and(|it| {
                it.position.published.is_some() && (is_reported || !it.is_damaged)
            }),
        );
        let known = self.changes.remove(&id);
        let Some(seen) = seen else {
            return set_member(&mut self.unsaved, id, false);
        };
        let (mut changes, after) = match known {
            Some((term, changes)) if term == seen.term => (changes, Some(now_ms - NOTICE_DELAY_MS)),
            _ => (UnsavedChanges::default(), seen.estimate),
        };
        changes.observe(seen.position, after, Instant::now());
        set_member(&mut self.unsaved, id, changes.oldest().is_some());
        self.changes.insert(id, (seen.term, changes));
    }

    /// Returns the first partitions with damage, or whose verification fails, each with its problem.
    pub(crate) fn findings(&self) -> Vec<(PartitionId, String)> {
        let findings = self.troubled.iter().flat_map(|id| {
            let report = &self.reports[id];
            report
                .damage
                .iter()
                .chain(&report.upkeep_failure)
                .map(|it| (*id, it.clone()))
        });
        findings.take(NAMED_MAX).collect()
    }

    pub(crate) fn blocked(&self) -> Vec<BlockedPartition> {
        let reports = self.troubled.iter().map(|id| &self.reports[id]);
        reports.filter_map(|it| it.blocked.clone()).collect()
    }

    /// Returns the status. A change may stay unsaved for `allowed`.
    pub(crate) fn status(&self, now: Instant, now_ms: i64, allowed: Duration) -> ArchiveStatus {
        let (mut due, mut restorable) = (BTreeMap::new(), Some(now_ms));
        for id in &self.unsaved {
            let (after, noticed) = self.changes[id].1.oldest().expect("it has unsaved changes");
            restorable = restorable.min(after);
            if self.reports.get(id).is_some_and(|it| it.is_held_back) {
                continue;
            }
            // A step that hangs reports nothing.
            due.insert(
                *id,
                (noticed + allowed, "the object store is slow to respond"),
            );
        }
        let mut damaged_partitions = 0;
        for id in &self.troubled {
            let report = &self.reports[id];
            due.extend(
                report
                    .due
                    .as_ref()
                    .map(|(since, why)| (*id, (*since, why.as_str()))),
            );
            damaged_partitions += u64::from(report.damage.is_some());
        }
        let delays = due
            .into_iter()
            .map(|(id, (since, why))| (now - since, id, why));
        let mut overdue: Vec<_> = delays.filter(|it| it.0 >= OVERDUE_AFTER).collect();
        overdue.sort_unstable_by_key(|(delay, id, _)| (std::cmp::Reverse(*delay), *id));
        let named = overdue.iter().take(NAMED_MAX);
        let named = named.map(|(overdue, id, reason)| OverduePartition {
            id: *id,
            pending_bytes: self.reports.get(id).map_or(0, |it| it.pending_bytes),
            overdue: *overdue,
            reason: (*reason).to_owned(),
        });
        ArchiveStatus {
            partitions: self.reports.len() as u64,
            tiered_bytes: self.stored_bytes,
            pending_bytes: self.pending_bytes.max((!self.unsaved.is_empty()).into()),
            restorable: restorable.filter(|_| damaged_partitions == 0),
            published_partitions: self.published.len() as u64,
            damaged_partitions,
            unknown_objects: self.unknown_objects,
            overdue_partitions: overdue.len() as u64,
            overdue: overdue.first().map(|it| it.0).unwrap_or_default(),
            behind: named.collect(),
            ..ArchiveStatus::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_wait_for_the_copy_lag_are_neither_overdue_nor_restorable() {
        let (id, mut reports) = (PartitionId::CONTROLLER, Reports::default());
        let seen = Observation {
            term: Term(1),
            position: Position {
                log_end: 5,
                ..Default::default()
            },
            is_damaged: false,
            estimate: Some(7),
        };
        reports.observe(id, Some(seen), 10);

        for (is_held_back, overdue) in [(true, 0), (false, 1)] {
            reports.set(
                id,
                Some(PartitionReport {
                    is_held_back,
                    ..Default::default()
                }),
            );
            let status = reports.status(Instant::now() + OVERDUE_AFTER, 1_000, Duration::ZERO);
            assert_eq!(
                (status.overdue_partitions, status.restorable),
                (overdue, Some(7))
            );
        }
    }
}

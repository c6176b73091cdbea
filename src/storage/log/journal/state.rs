//! The journal's in-memory state for each group. Records are applied in the same way when they are
//! written and when they are replayed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset, PartitionId, RaftIndex};

use crate::checkpoint::{Checkpoint, FlushedPoint};
use crate::cleaned::manifest::Manifest;
use crate::epochs::EpochTable;
use crate::journal::frame::{Change, Record};
use crate::witness::Witness;

/// The minimum number of parts into which the retained roll checkpoints divide a log. A log can
/// only be purged up to a retained checkpoint, so freeing disk space lags retention by at most one
/// part.
const PARTS: u64 = 8;
/// The size budget for a log's roll checkpoints. A log with small checkpoints is divided into as
/// many parts as this budget allows.
const PARTS_BYTES: u64 = 32 << 10;
/// The largest value that is copied when it is applied. Records are applied under the queue lock,
/// so larger values are not.
const COPIED_BYTES_MAX: usize = 4 << 10;

/// For each segment of a log, in order: the index after its last entry, and the cumulative log size
/// at that point.
pub(super) type SegmentSizes = [(RaftIndex, u64)];

/// The state that the journal stores for one Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupState {
    /// The last saved vote, encoded by the Raft layer.
    pub vote: Option<Bytes>,
    /// An entry known to be committed. It may be stale, but it never refers to an unsynced entry.
    pub committed: Option<LogId>,
    /// The last purged entry.
    pub purged: Option<LogId>,
    /// The flushed mark: a position up to which the log's files were synced.
    pub mark: Option<FlushedPoint>,
    /// The retained checkpoints, sorted by index. Recovery starts from the newest. The others are
    /// roll checkpoints: the one that is currently sent to lagging followers, and some to send
    /// after the log start offset advances. Their number does not depend on the length of the log.
    pub checkpoints: Vec<Checkpoint>,
    /// The manifest of cleaned segments, if the log has ever been compacted.
    pub(crate) cleaned: Option<Arc<Manifest>>,
    /// The whole directory's write count. Only the controller's group has it.
    pub(super) witness: Option<Arc<Witness>>,
    /// The highest log start offset for which a snapshot has been requested.
    snapshot_log_start: Offset,
}

impl GroupState {
    /// Returns the newest checkpoint, from which recovery starts.
    #[must_use]
    pub fn checkpoint(&self) -> Option<&Checkpoint> {
        self.checkpoints.last()
    }

    /// Returns the newest checkpoint's epoch table and the last index that it covers.
    pub fn terms(&self) -> Option<(EpochTable, RaftIndex)> {
        let checkpoint = self.checkpoint()?;
        Some((
            EpochTable::new(checkpoint.epochs.clone())?,
            checkpoint.id.index,
        ))
    }

    /// Returns the last roll checkpoint at or below `log_start`, and protects it from pruning. See
    /// `Journal::snapshot`.
    pub(super) fn snapshot(&mut self, log_start: Offset) -> Option<&Checkpoint> {
        self.snapshot_log_start = self.snapshot_log_start.max(log_start);
        self.checkpoints
            .iter()
            .rev()
            .find(|it| it.roll && it.next_offset <= log_start)
    }

    /// Returns the id of the newest checkpoint, if that checkpoint is a snapshot received from
    /// another replica.
    pub(crate) fn received(&self) -> Option<LogId> {
        self.checkpoint()
            .filter(|it| it.place.is_none())
            .map(|it| it.id)
    }

    /// Returns the effective purge point. A snapshot received from another replica also counts as a
    /// purge, because earlier entries may belong to a divergent history, and a crash may have
    /// occurred after the snapshot was recorded but before the purge was.
    pub(crate) fn purge_point(&self) -> Option<LogId> {
        let received = self.received();
        if received.map(|id| id.index) > self.purged.map(|id| id.index) {
            received
        } else {
            self.purged
        }
    }

    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Vote(vote) => self.vote = Some(copy_if_small(vote)),
            Change::Committed(id) => self.committed = Some(id),
            Change::Purged(id) => self.purged = Some(id),
            Change::Mark(mark) => self.mark = Some(mark),
            Change::Checkpoint(checkpoint) => self.add(*checkpoint),
            Change::Cleaned(manifest) => self.cleaned = Some(manifest),
            Change::Witness(witness) => self.witness = Some(witness),
            Change::Removed => *self = Self::default(),
        }
    }

    fn add(&mut self, mut checkpoint: Checkpoint) {
        checkpoint.membership = copy_if_small(checkpoint.membership);
        checkpoint.machine = copy_if_small(checkpoint.machine);
        let at = self
            .checkpoints
            .partition_point(|it| it.id.index < checkpoint.id.index);
        match self
            .checkpoints
            .get_mut(at)
            .filter(|it| it.id.index == checkpoint.id.index)
        {
            // Preserve the `roll` flag when a checkpoint is replaced by another one for the same
            // entry.
            Some(same) => {
                let roll = same.roll || checkpoint.roll;
                *same = Checkpoint { roll, ..checkpoint };
            }
            None => self.checkpoints.insert(at, checkpoint),
        }
        self.prune();
        // Most groups keep one checkpoint, and a vector would otherwise allocate space for four.
        self.checkpoints.shrink_to_fit();
    }

    /// Returns the highest known log start offset. The newest checkpoint alone is not enough,
    /// because it may have been captured before the offset advanced.
    fn log_start(&self) -> Offset {
        self.checkpoints
            .last()
            .map_or(self.snapshot_log_start, |newest| {
                newest.log_start.max(self.snapshot_log_start)
            })
    }

    /// Returns the index of the roll checkpoint that is sent to a follower that needs deleted
    /// entries. The next purge goes up to this index.
    fn snapshot_roll(&self) -> Option<RaftIndex> {
        let (log_start, cut) = (self.log_start(), self.purged.map(|cut| cut.index));
        let is_below = |it: &&Checkpoint| it.next_offset <= log_start || Some(it.id.index) <= cut;
        self.checkpoints
            .iter()
            .rev()
            .filter(|it| it.roll)
            .find(is_below)
            .map(|it| it.id.index)
    }

    /// Drops all checkpoints except the newest one and the roll checkpoints from the current
    /// snapshot onward.
    fn prune(&mut self) {
        let Some(newest) = self.checkpoints.last() else {
            return;
        };
        let (index, received) = (newest.id.index, newest.place.is_none());
        let (sent, cut) = (self.snapshot_roll(), self.purged.map(|cut| cut.index));
        self.checkpoints.retain(|it| {
            // Also keep the checkpoint at the purge point, which recovery needs until the next
            // purge is durable.
            let may_be_sent = it.roll && (Some(it.id.index) >= sent || Some(it.id.index) == cut);
            it.id.index == index || (may_be_sent && !received)
        });
    }

    fn parts(&self) -> u64 {
        self.checkpoints
            .last()
            .map_or(PARTS, |newest| (PARTS_BYTES / newest.bytes()).max(PARTS))
    }

    /// Drops each roll checkpoint whose neighbors are at most one part of the log apart.
    ///
    /// Distance is measured in bytes, because retention frees bytes. Without `sizes` it is measured
    /// in offsets, and checkpoints are dropped only if there are far too many, as in a journal from
    /// an earlier version that kept them all.
    ///
    /// Must not be called during replay, because a later record may set a purge point whose
    /// checkpoint is still needed.
    pub(super) fn thin(&mut self, sizes: Option<&SegmentSizes>) {
        self.prune();
        let most = usize::try_from(2 * self.parts() + 2).unwrap_or(usize::MAX);
        if sizes.is_none() && self.checkpoints.len() <= most {
            return;
        }

        let before = |it: &Checkpoint| match sizes {
            Some(sizes) => {
                let ended = sizes.partition_point(|(next, _)| *next <= it.id.index.next());
                ended.checked_sub(1).map_or(0, |last| sizes[last].1)
            }
            None => u64::try_from(it.next_offset.0).unwrap_or(0),
        };
        let rolls: Vec<_> = self
            .checkpoints
            .iter()
            .filter(|it| it.roll)
            .map(|it| (it.id.index, before(it)))
            .collect();
        let (Some(newest), Some((_, first))) = (self.checkpoints.last(), rolls.first().copied())
        else {
            return;
        };
        let begin = if sizes.is_some() {
            first
        } else {
            u64::try_from(self.log_start().0).unwrap_or(0)
        };
        let apart = before(newest).saturating_sub(begin) / self.parts();

        let (mut kept, mut gone, sent) = (first, BTreeSet::new(), self.snapshot_roll());
        for pair in rolls.windows(2).skip(1) {
            let [(index, at), (_, behind)] = [pair[0], pair[1]];
            if Some(index) != sent && behind.saturating_sub(kept) <= apart {
                gone.insert(index);
            } else {
                kept = at;
            }
        }
        assert!(
            !gone.contains(&newest.id.index),
            "lost-write: recovery needs the newest checkpoint"
        );
        self.checkpoints.retain(|it| !gone.contains(&it.id.index));
    }

    /// Returns the records from which this state can be rebuilt.
    pub(super) fn records(&self, group: PartitionId) -> Vec<Record> {
        let vote = self.vote.clone().map(Change::Vote);
        let committed = self.committed.map(Change::Committed);
        let purged = self.purged.map(Change::Purged);
        let mark = self.mark.map(Change::Mark);
        let checkpoints = self
            .checkpoints
            .iter()
            .cloned()
            .map(|it| Change::Checkpoint(Box::new(it)));
        let changes = vote
            .into_iter()
            .chain(committed)
            .chain(purged)
            .chain(mark)
            .chain(checkpoints);
        let changes = changes.chain(self.cleaned.clone().map(Change::Cleaned));
        let changes = changes.chain(self.witness.clone().map(Change::Witness));
        changes
            .map(move |change| Record::Group(group, change))
            .collect()
    }
}

/// Copies a small value into an allocation of its exact size. The value may be a slice of a much
/// larger buffer, which it would keep in memory for as long as its group is idle.
fn copy_if_small(bytes: Bytes) -> Bytes {
    if bytes.len() <= COPIED_BYTES_MAX {
        Bytes::copy_from_slice(&bytes)
    } else {
        bytes
    }
}

/// A point-in-time view of the states of all groups.
pub(super) type GroupsSnapshot = Vec<(PartitionId, Arc<GroupState>)>;

/// The states of all groups in a data directory. Each is behind an `Arc`, so taking a snapshot is
/// cheap.
#[derive(Debug, Default)]
pub(super) struct Groups(pub(super) BTreeMap<PartitionId, Arc<GroupState>>);

impl Groups {
    pub(super) fn apply(&mut self, record: Record) {
        match record {
            Record::Format(_) => {}
            Record::Group(group, Change::Removed) => {
                self.0.remove(&group);
            }
            Record::Group(group, change) => {
                Arc::make_mut(self.0.entry(group).or_default()).apply(change)
            }
        }
    }

    pub(super) fn thin(&mut self, group: PartitionId, sizes: Option<&SegmentSizes>) {
        if let Some(state) = self.0.get_mut(&group) {
            Arc::make_mut(state).thin(sizes);
        }
    }

    /// Thins out the checkpoints of all groups after replay. Also copies the large values, which
    /// are slices that would otherwise keep entire frames in memory.
    pub(super) fn thin_all(&mut self) {
        for state in self.0.values_mut().map(Arc::make_mut) {
            state.thin(None);
            let checkpoints = state
                .checkpoints
                .iter_mut()
                .flat_map(|it| [&mut it.membership, &mut it.machine]);
            for bytes in state.vote.iter_mut().chain(checkpoints) {
                if bytes.len() > COPIED_BYTES_MAX {
                    *bytes = Bytes::copy_from_slice(bytes);
                }
            }
        }
    }

    pub(super) fn share(&self) -> GroupsSnapshot {
        self.0
            .iter()
            .map(|(group, state)| (*group, Arc::clone(state)))
            .collect()
    }
}

/// Values that are written with the next frame but do not trigger one. Only the latest value of
/// each kind is kept per group.
#[derive(Debug, Default)]
pub(super) struct DeferredUpdates(BTreeMap<PartitionId, PendingValues>);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PendingValues {
    committed: Option<LogId>,
    purged: Option<LogId>,
    mark: Option<FlushedPoint>,
}

impl DeferredUpdates {
    pub(super) fn put_committed(&mut self, group: PartitionId, id: LogId) {
        self.0.entry(group).or_default().committed = Some(id);
    }

    pub(super) fn put_purged(&mut self, group: PartitionId, id: LogId) {
        self.0.entry(group).or_default().purged = Some(id);
    }

    pub(super) fn put_mark(&mut self, group: PartitionId, mark: FlushedPoint) {
        self.0.entry(group).or_default().mark = Some(mark);
    }

    /// Requeues a value that could not be written, unless a newer value is already queued.
    pub(super) fn put_back(&mut self, group: PartitionId, change: &Change) {
        let waiting = self.0.entry(group).or_default();
        match change {
            Change::Committed(id) => waiting.committed = waiting.committed.or(Some(*id)),
            Change::Purged(id) => waiting.purged = waiting.purged.or(Some(*id)),
            Change::Mark(mark) => waiting.mark = waiting.mark.or(Some(*mark)),
            Change::Vote(_)
            | Change::Checkpoint(_)
            | Change::Cleaned(_)
            | Change::Witness(_)
            | Change::Removed => {}
        }
    }

    pub(super) fn forget(&mut self, group: PartitionId) {
        self.0.remove(&group);
    }

    pub(super) fn take(&mut self) -> Vec<Record> {
        let mut records = Vec::new();
        for (group, waiting) in std::mem::take(&mut self.0) {
            let changes = [
                waiting.purged.map(Change::Purged),
                waiting.mark.map(Change::Mark),
                waiting.committed.map(Change::Committed),
            ];
            records.extend(
                changes
                    .into_iter()
                    .flatten()
                    .map(|change| Record::Group(group, change)),
            );
        }
        records
    }

    pub(super) fn of(&self, group: PartitionId) -> PendingValues {
        self.0.get(&group).copied().unwrap_or_default()
    }
}

impl PendingValues {
    pub(super) fn committed(self) -> Option<LogId> {
        self.committed
    }

    /// Returns `state` with the pending values applied on top.
    pub(super) fn apply_to(self, mut state: GroupState) -> GroupState {
        state.committed = self.committed.or(state.committed);
        state.purged = self.purged.or(state.purged);
        state.mark = self.mark.or(state.mark);
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_kit::{Kit, batch};

    #[test]
    fn a_group_keeps_neither_spare_capacity_nor_the_buffers_of_its_records() {
        let kit = Kit::new(1 << 20);
        let buffer = Bytes::from(vec![7; 1 << 20]);
        let mut state = GroupState::default();
        state.apply(Change::Vote(buffer.slice(..20)));
        for seed in 0..3 {
            kit.append(1, batch(seed, 1, 10));
            state.apply(Change::Checkpoint(Box::new(Checkpoint {
                membership: buffer.slice(..50),
                machine: buffer.slice(..100),
                ..kit.checkpoint(0)
            })));
        }

        assert!(buffer.is_unique());
        assert_eq!(state.checkpoints.capacity(), 1);
        assert_eq!(state.checkpoints[0].machine, buffer.slice(..100));
    }
}

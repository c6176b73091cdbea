//! What the journal remembers of each group. Records are folded in the same way when written and when read back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::ids::{LogId, Offset, PartitionId, RaftIndex};
use crate::log::checkpoint::{Checkpoint, FlushedPoint};
use crate::log::cleaned::manifest::Manifest;
use crate::log::epochs::EpochTable;
use crate::log::journal::frame::{Change, Record};

/// Into how many parts the kept checkpoints of rolls divide a log. It is purged up to one of them, so retention frees
/// space at most one part late.
const PARTS: u64 = 8;
/// Logs with small checkpoints have more parts: as many as fit into these bytes.
const PARTS_BYTES: u64 = 32 << 10;

/// For each segment of a log, in order: the index behind its last entry, and the bytes of the log up to there.
pub(super) type Sizes = [(RaftIndex, u64)];

/// What is remembered of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupState {
    /// The last vote saved (the raft layer's bytes).
    pub vote: Option<Bytes>,
    /// An index known to be committed. It may lag, but it never names an entry that was not synced.
    pub committed: Option<LogId>,
    /// The raft cut: the last entry purged.
    pub purged: Option<LogId>,
    /// A point up to which the log's files were synced.
    pub mark: Option<FlushedPoint>,
    /// Sorted by index. A restart begins at the newest. The others are of rolls: the one that a lagging follower is
    /// sent now, and some to send when log start has moved. Their number does not depend on the log's length.
    pub checkpoints: Vec<Checkpoint>,
    /// The cleaned segments, if the log was ever cleaned.
    pub(in crate::log) cleaned: Option<Arc<Manifest>>,
    /// The highest log start for which a snapshot was asked for.
    snapshot_log_start: Offset,
}

impl GroupState {
    /// Returns the checkpoint at which a restart begins.
    #[must_use]
    pub fn checkpoint(&self) -> Option<&Checkpoint> {
        self.checkpoints.last()
    }

    /// The terms that the newest checkpoint knows, and up to which entry.
    pub(in crate::log) fn terms(&self) -> Option<(EpochTable, RaftIndex)> {
        let checkpoint = self.checkpoint()?;
        Some((EpochTable::new(checkpoint.epochs.clone())?, checkpoint.id.index))
    }

    /// Finds the last roll at or below log start, and has it kept: see `Journal::snapshot`.
    pub(super) fn snapshot(&mut self, log_start: Offset) -> Option<&Checkpoint> {
        self.snapshot_log_start = self.snapshot_log_start.max(log_start);
        self.checkpoints.iter().rev().find(|it| it.roll && it.next_offset <= log_start)
    }

    /// The last entry of another replica's snapshot, if a restart begins with one.
    pub(in crate::log) fn received(&self) -> Option<LogId> {
        self.checkpoint().filter(|it| it.place.is_none()).map(|it| it.id)
    }

    /// The raft cut. Another replica's snapshot cuts the log, too: entries before it may be of another history, and a
    /// crash may have come between the records of the snapshot and of the cut.
    pub(in crate::log) fn cut(&self) -> Option<LogId> {
        let received = self.received();
        if received.map(|id| id.index) > self.purged.map(|id| id.index) { received } else { self.purged }
    }

    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Vote(vote) => self.vote = Some(vote),
            Change::Committed(id) => self.committed = Some(id),
            Change::Purged(id) => self.purged = Some(id),
            Change::Mark(mark) => self.mark = Some(mark),
            Change::Checkpoint(checkpoint) => self.add(*checkpoint),
            Change::Cleaned(manifest) => self.cleaned = Some(manifest),
            Change::Removed => *self = Self::default(),
        }
    }

    fn add(&mut self, checkpoint: Checkpoint) {
        let at = self.checkpoints.partition_point(|it| it.id.index < checkpoint.id.index);
        match self.checkpoints.get_mut(at).filter(|it| it.id.index == checkpoint.id.index) {
            // A checkpoint of a roll stays one when another for the same entry takes its place.
            Some(same) => {
                let roll = same.roll || checkpoint.roll;
                *same = Checkpoint { roll, ..checkpoint };
            }
            None => self.checkpoints.insert(at, checkpoint),
        }
        self.prune();
    }

    /// The highest log start known: checkpoints that were captured before it moved may come later.
    fn log_start(&self) -> Offset {
        self.checkpoints.last().map_or(self.snapshot_log_start, |newest| newest.log_start.max(self.snapshot_log_start))
    }

    /// The roll whose checkpoint is sent to a follower that lacks deleted entries. The log is purged up to it next.
    fn snapshot_roll(&self) -> Option<RaftIndex> {
        let (log_start, cut) = (self.log_start(), self.purged.map(|cut| cut.index));
        let is_below = |it: &&Checkpoint| it.next_offset <= log_start || Some(it.id.index) <= cut;
        self.checkpoints.iter().rev().filter(|it| it.roll).find(is_below).map(|it| it.id.index)
    }

    /// Keeps the newest checkpoint, and the rolls from the one on that a lagging follower is sent.
    fn prune(&mut self) {
        let Some(newest) = self.checkpoints.last() else { return };
        let (index, received) = (newest.id.index, newest.place.is_none());
        let (sent, cut) = (self.snapshot_roll(), self.purged.map(|cut| cut.index));
        self.checkpoints.retain(|it| {
            // The one at the raft cut stays, too: a start needs it until the next cut is durable.
            let may_be_sent = it.roll && (Some(it.id.index) >= sent || Some(it.id.index) == cut);
            it.id.index == index || (may_be_sent && !received)
        });
    }

    fn parts(&self) -> u64 {
        self.checkpoints.last().map_or(PARTS, |newest| (PARTS_BYTES / newest.bytes()).max(PARTS))
    }

    /// Drops rolls whose neighbours are no further apart than one part of the log. Distance is in bytes, since that is
    /// what retention frees. Without `sizes` it is in offsets, and rolls are dropped only if there are far too many: an
    /// earlier version kept all. Not to be called while records are read back: the raft cut may come later, and the
    /// roll at the cut is needed.
    pub(super) fn thin(&mut self, sizes: Option<&Sizes>) {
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
        let rolls: Vec<_> = self.checkpoints.iter().filter(|it| it.roll).map(|it| (it.id.index, before(it))).collect();
        let (Some(newest), Some((_, first))) = (self.checkpoints.last(), rolls.first().copied()) else { return };
        let begin = if sizes.is_some() { first } else { u64::try_from(self.log_start().0).unwrap_or(0) };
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
        self.checkpoints.retain(|it| !gone.contains(&it.id.index));
    }

    /// The whole state as records, from which it can be read back.
    pub(super) fn records(&self, group: PartitionId) -> Vec<Record> {
        let vote = self.vote.clone().map(Change::Vote);
        let committed = self.committed.map(Change::Committed);
        let purged = self.purged.map(Change::Purged);
        let mark = self.mark.map(Change::Mark);
        let checkpoints = self.checkpoints.iter().cloned().map(|it| Change::Checkpoint(Box::new(it)));
        let changes = vote.into_iter().chain(committed).chain(purged).chain(mark).chain(checkpoints);
        let changes = changes.chain(self.cleaned.clone().map(Change::Cleaned));
        changes.map(move |change| Record::Group(group, change)).collect()
    }
}

/// The states of all groups at one moment.
pub(super) type Shared = Vec<(PartitionId, Arc<GroupState>)>;

/// The states of all groups of a data directory. Sharing them costs little.
#[derive(Debug, Default)]
pub(super) struct Groups(pub(super) BTreeMap<PartitionId, Arc<GroupState>>);

impl Groups {
    pub(super) fn apply(&mut self, record: Record) {
        match record {
            Record::Format(_) => {}
            Record::Group(group, Change::Removed) => {
                self.0.remove(&group);
            }
            Record::Group(group, change) => Arc::make_mut(self.0.entry(group).or_default()).apply(change),
        }
    }

    pub(super) fn thin(&mut self, group: PartitionId, sizes: Option<&Sizes>) {
        if let Some(state) = self.0.get_mut(&group) {
            Arc::make_mut(state).thin(sizes);
        }
    }

    /// Thins out the checkpoints of all groups when all records are read back. Copies the bytes that stay, since they
    /// are slices that keep whole frames in memory.
    pub(super) fn thin_all(&mut self) {
        for state in self.0.values_mut().map(Arc::make_mut) {
            state.thin(None);
            let checkpoints = state.checkpoints.iter_mut().flat_map(|it| [&mut it.membership, &mut it.machine]);
            for bytes in state.vote.iter_mut().chain(checkpoints) {
                *bytes = Bytes::copy_from_slice(bytes);
            }
        }
    }

    pub(super) fn share(&self) -> Shared {
        self.0.iter().map(|(group, state)| (*group, Arc::clone(state))).collect()
    }
}

/// Values that are written with the next frame but do not cause one. Only the newest of each kind waits.
#[derive(Debug, Default)]
pub(super) struct Deferred(BTreeMap<PartitionId, Waiting>);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waiting {
    committed: Option<LogId>,
    purged: Option<LogId>,
    mark: Option<FlushedPoint>,
}

impl Deferred {
    pub(super) fn put_committed(&mut self, group: PartitionId, id: LogId) {
        self.0.entry(group).or_default().committed = Some(id);
    }

    pub(super) fn put_purged(&mut self, group: PartitionId, id: LogId) {
        self.0.entry(group).or_default().purged = Some(id);
    }

    pub(super) fn put_mark(&mut self, group: PartitionId, mark: FlushedPoint) {
        self.0.entry(group).or_default().mark = Some(mark);
    }

    /// Lets a value wait again that could not be written, unless a newer one waits.
    pub(super) fn put_back(&mut self, group: PartitionId, change: &Change) {
        let waiting = self.0.entry(group).or_default();
        match change {
            Change::Committed(id) => waiting.committed = waiting.committed.or(Some(*id)),
            Change::Purged(id) => waiting.purged = waiting.purged.or(Some(*id)),
            Change::Mark(mark) => waiting.mark = waiting.mark.or(Some(*mark)),
            Change::Vote(_) | Change::Checkpoint(_) | Change::Cleaned(_) | Change::Removed => {}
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
            records.extend(changes.into_iter().flatten().map(|change| Record::Group(group, change)));
        }
        records
    }

    pub(super) fn of(&self, group: PartitionId) -> Waiting {
        self.0.get(&group).copied().unwrap_or_default()
    }
}

impl Waiting {
    /// A group's state with the waiting values in it.
    pub(super) fn over(self, mut state: GroupState) -> GroupState {
        state.committed = self.committed.or(state.committed);
        state.purged = self.purged.or(state.purged);
        state.mark = self.mark.or(state.mark);
        state
    }
}

//! Implements openraft's state machine on top of a [`SharedMachine`]. The applier applies committed
//! entries and publishes the result before it replies to the proposers (`publish-before-reply`).
//!
//! The applier also captures checkpoints. A *checkpoint* is the state machine's state together with
//! its position in the log, and a restart resumes from the newest one. A checkpoint is captured
//! exactly at a segment roll, after enough bytes have been applied, or on a call to
//! [`Applier::checkpoint`]. To amortize the cost, a checkpoint is skipped while the log written
//! since the previous one is smaller than the state.
//!
//! Checkpoints also serve as openraft's snapshots. openraft purges the log up to the snapshot, and
//! a follower that installs the snapshot receives no earlier records. The snapshot of a regular
//! topic is therefore the checkpoint of the last segment roll at or below the log start offset or the
//! local start offset, or within the compacted range (`raft-cut-below-log-start`).

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{LogId, Offset, PartitionId, RaftIndex, ReplicaId, Term};
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_log::entry::{EntryBody, EntrySummary, RaftEntryKind};
use ottla_log::journal::Journal;
use ottla_log::{Checkpoint, Log, LogError, SegmentInfo};
use ottla_machine::{ArchiveMarks, CommittedEntry, Payload, TransactionOffsets};
use tokio::sync::oneshot;

use crate::shard;
use crate::shared_machine::SharedMachine;
use crate::types::{
    Applied, Command, RaftLogId, RaftStoredMembership, TypeConfig, decode_membership,
    encode_membership, log_id, raft_log_id,
};

/// The maximum number of entries applied before the state is published, so that a long replay shows
/// progress and pending replies are sent.
const ENTRIES_PER_PUBLICATION: usize = 256;
/// A checkpoint is captured after this many bytes are applied, which bounds how much of the log a
/// restart replays.
const BYTES_PER_CHECKPOINT: u64 = 64 << 20;
/// The read-ahead size for batches that are applied in sequence.
const READ_AHEAD_BYTES: u64 = 1 << 20;

/// A consistent view of a replica's applied state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedState {
    /// The last applied entry.
    pub last: LogId,
    /// The offset after the last applied record. In a single-voter group, this is the high
    /// watermark.
    pub next_offset: Offset,
    /// The log start offset according to the state machine.
    pub log_start: Offset,
    /// The open and aborted transactions that determine what `read_committed` consumers see.
    pub transactions: TransactionOffsets,
    /// The local start offset and the phase of the partition's restore.
    pub archive: ArchiveMarks,
    /// The term of the last applied blank entry. The leader of that term has applied all entries of
    /// earlier terms. A group's only voter may report its term before it appends that entry.
    pub blank_term: Option<Term>,
}

/// Receives the applied state before the replies that depend on it are sent. Observers are called
/// with no lock held, so they may take any lock.
pub trait Observer: Send + Sync + 'static {
    /// Called when the group's voters change. There are two sets during joint consensus.
    fn voters(&self, _voters: &[BTreeSet<ReplicaId>]) {}

    /// Called when the replica stops hibernating, because it wakes or is stopped.
    fn woke(&self) {}

    /// Called when the state machine has applied all entries up to `state.last`. Must be fast and
    /// must not block.
    fn applied(&self, state: AppliedState);
}

/// Selects the checkpoint that openraft uses as the snapshot, and therefore how far the log may be
/// purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotSource {
    /// The checkpoint of the last segment roll at or below the log start offset. Used for regular
    /// topics.
    AtLogStart,
    /// The newest checkpoint. Used for the controller and coordinators, which do not need the log
    /// before it.
    Latest,
}

/// The dependencies and initial state of an [`Applier`].
pub struct ApplierConfig {
    /// The group's log.
    pub log: Arc<Log>,
    /// The data directory's journal.
    pub journal: Arc<Journal>,
    /// The state machine, restored from `checkpoint`.
    pub machine: Arc<dyn SharedMachine>,
    /// The recovered checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// The observer to notify after entries are applied.
    pub observer: Arc<dyn Observer>,
    /// The policy that selects the checkpoint used as openraft's snapshot.
    pub snapshots: SnapshotSource,
    /// The broker-wide count of bytes applied since each group's last checkpoint.
    pub replay_bytes: Arc<AtomicU64>,
    /// The planted bug, if any.
    pub flaws: Flaws,
}

/// The last entry and the voters that a group was opened with.
struct Opened {
    last: Option<LogId>,
    voters: Vec<BTreeSet<ReplicaId>>,
}

/// The state machine of one group.
pub struct Applier {
    /// The cached result of [`SharedMachine::reads_records`], to avoid a call per entry.
    reads_records: bool,
    log: Arc<Log>,
    journal: Arc<Journal>,
    machine: Arc<dyn SharedMachine>,
    observer: Arc<dyn Observer>,
    snapshots: SnapshotSource,
    last: Option<LogId>,
    next_offset: Offset,
    blank_term: Option<Term>,
    /// Shared with the metrics of a hibernating replica.
    membership: Arc<RaftStoredMembership>,
    opened: Option<Box<Opened>>,
    /// The index of the last captured checkpoint. `since_checkpoint` counts the bytes applied after
    /// it.
    last_checkpoint: Option<RaftIndex>,
    since_checkpoint: u64,
    replay_bytes: Arc<AtomicU64>,
    flaws: Flaws,
    /// Checkpoints that are held back until their entries are synced, because persistent state must
    /// not refer to unsynced entries.
    unflushed: VecDeque<Checkpoint>,
    /// Batches read ahead for a state machine that reads records. They may not be committed yet.
    ahead: VecDeque<(LogId, EntryBody)>,
    /// The channel that returns this applier to its owner when openraft drops it.
    heir: Option<oneshot::Sender<Self>>,
}

impl Drop for Applier {
    fn drop(&mut self) {
        let Some(heir) = self.heir.take() else {
            self.replay_bytes
                .fetch_sub(self.since_checkpoint, Ordering::Relaxed);
            return;
        };
        drop(heir.send(Self {
            log: Arc::clone(&self.log),
            journal: Arc::clone(&self.journal),
            machine: Arc::clone(&self.machine),
            observer: Arc::clone(&self.observer),
            membership: Arc::clone(&self.membership),
            replay_bytes: Arc::clone(&self.replay_bytes),
            unflushed: std::mem::take(&mut self.unflushed),
            opened: self.opened.take(),
            ahead: VecDeque::new(),
            heir: None,
            ..*self
        }));
    }
}

impl Applier {
    /// Creates an applier that resumes from the checkpoint in `config`.
    ///
    /// # Errors
    /// Fails if the checkpoint's membership is corrupt.
    pub fn new(config: ApplierConfig) -> io::Result<Self> {
        let checkpoint = config.checkpoint.as_ref();
        let membership = checkpoint
            .map(|d| decode_stored_membership(&d.membership))
            .transpose()?
            .unwrap_or_default();
        let reads_records = config.machine.reads_records();
        Ok(Self {
            reads_records,
            observer: config.observer,
            snapshots: config.snapshots,
            last: checkpoint.map(|d| d.id),
            next_offset: checkpoint.map_or(Offset(0), |d| d.next_offset),
            blank_term: None,
            membership: Arc::new(membership),
            opened: None,
            last_checkpoint: checkpoint.map(|d| d.id.index),
            since_checkpoint: 0,
            replay_bytes: config.replay_bytes,
            flaws: config.flaws,
            unflushed: VecDeque::new(),
            ahead: VecDeque::new(),
            heir: None,
            machine: config.machine,
            log: config.log,
            journal: config.journal,
        })
    }

    /// Returns the index of the last applied entry.
    pub(super) fn last(&self) -> Option<RaftIndex> {
        self.last.map(|last| last.index)
    }

    pub(super) fn last_id(&self) -> Option<LogId> {
        self.last
    }

    pub(super) fn membership(&self) -> &Arc<RaftStoredMembership> {
        &self.membership
    }

    /// Returns the last entry of the checkpoint that openraft would use as the snapshot.
    pub(super) fn snapshot_id(&self) -> Option<LogId> {
        self.snapshot().map(|snapshot| snapshot.id)
    }

    /// Publishes the applied state for the leader of `term`, as its blank entry would. All entries
    /// of earlier terms must be applied.
    pub(super) fn begin_term(&mut self, term: Term) {
        self.blank_term = Some(term);
        self.publish(&mut Vec::new());
    }

    /// Notes the voters that the group is opened with, whose entry may be uncommitted.
    pub(super) fn open_with(&mut self, voters: &[BTreeSet<ReplicaId>]) {
        let (last, voters) = (self.log.state().last, voters.to_vec());
        self.opened = Some(Box::new(Opened { last, voters }));
    }

    /// Reports the applied voters if a later leader, whose first entry is `first`, has truncated
    /// those of [`Self::open_with`]. This precedes any claim, so no lease rests on them.
    fn correct_voters(&mut self, first: LogId) {
        let voters = self.membership.membership().get_joint_config();
        let opened = self.opened.take_if(|it| it.last < Some(first));
        if opened.is_some_and(|it| it.voters != *voters) {
            self.observer.voters(voters);
        }
    }

    pub(super) fn report_wakeup(&self) {
        self.observer.woke();
    }

    /// Frees the buffers that a hibernating replica does not need.
    pub(super) fn shrink(&mut self) {
        self.ahead = VecDeque::new();
        self.unflushed.shrink_to_fit();
    }

    /// Returns a receiver that yields this applier when the Raft core drops it. openraft has no API
    /// to return the state machine.
    pub(super) fn return_on_drop(&mut self) -> oneshot::Receiver<Self> {
        let (heir, returned) = oneshot::channel();
        self.heir = Some(heir);
        returned
    }

    /// Applies one entry and returns the response for its proposer.
    fn apply_one(
        &mut self,
        id: LogId,
        payload: EntryPayload<Command, ReplicaId, ()>,
    ) -> io::Result<Applied> {
        let expected = self.last.map_or(0, |last| last.index.0 + 1);
        assert_eq!(
            id.index.0, expected,
            "entries must be applied in order and exactly once"
        );

        // The last purged entry already has a checkpoint and may no longer be in the log.
        if self.starts_segment(&payload)
            && self.log.state().purged != self.last
            && self.is_roll_checkpoint_worthwhile()
        {
            self.capture_checkpoint();
        }

        let base_offset = self.next_offset;
        let is_blank = matches!(payload, EntryPayload::Blank);
        match payload {
            EntryPayload::Blank => {
                self.apply_to_machine(id, Payload::Blank)?;
                self.blank_term = Some(id.term);
                self.correct_voters(id);
            }
            EntryPayload::Membership(membership) => {
                self.observer.voters(membership.get_joint_config());
                self.membership =
                    Arc::new(RaftStoredMembership::new(Some(raft_log_id(id)), membership));
            }
            EntryPayload::Normal(Command::Stored(summary)) => self.apply_summary(id, &summary)?,
            EntryPayload::Normal(other) => {
                return Err(io::Error::other(format!(
                    "cannot apply {other}: the entry was not read from the log"
                )));
            }
        }
        self.last = Some(id);
        Ok(Applied {
            base_offset,
            is_blank,
        })
    }

    /// Returns whether the next entry to apply starts a new segment. The state just before such an
    /// entry can be sent to a lagging replica as a snapshot.
    fn starts_segment(&self, payload: &EntryPayload<Command, ReplicaId, ()>) -> bool {
        let Some(last) = self.last else { return false };
        match payload {
            EntryPayload::Normal(Command::Stored(summary)) => summary.starts_segment,
            // Blank and membership entries do not carry the flag. They are rare, so query the log.
            _ => self
                .log
                .point_at(last.index)
                .is_ok_and(|point| point.ends_segment),
        }
    }

    fn apply_summary(&mut self, id: LogId, summary: &EntrySummary) -> io::Result<()> {
        match &summary.raft_body {
            // The content of a lost entry is unknown, so only its offsets are skipped. The loss has
            // already been reported to the operator.
            Some((RaftEntryKind::Lost, _)) => {
                self.next_offset = Offset(summary.header.next_offset())
            }
            Some((_, body)) => self.apply_to_machine(id, Payload::Command(body))?,
            None => {
                let batch = if self.needs_batch(summary) {
                    Some(self.take_batch(id)?)
                } else {
                    None
                };
                self.apply_to_machine(
                    id,
                    Payload::Records {
                        header: &summary.header,
                        batch: batch.as_ref(),
                    },
                )?;
                self.next_offset = Offset(summary.header.next_offset());
            }
        }

        let bytes = u64::from(summary.size_bytes);
        self.since_checkpoint += bytes;
        self.replay_bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.since_checkpoint >= BYTES_PER_CHECKPOINT && self.is_checkpoint_worthwhile() {
            self.last = Some(id);
            self.capture_checkpoint();
        }
        Ok(())
    }

    /// Reads an entry's batch from the cache or from disk. If the state machine reads records, also
    /// reads the batches that follow.
    async fn read_ahead(&mut self, id: LogId) -> io::Result<()> {
        while self
            .ahead
            .pop_front_if(|(before, _)| before.index < id.index)
            .is_some()
        {}
        // A batch with the same log id is the same entry, even if it was read before it was
        // committed.
        if self.ahead.front().is_some_and(|(first, _)| *first == id) {
            return Ok(());
        }

        let last = self.log.state().last.filter(|_| self.reads_records);
        let range = id.index..last.unwrap_or(id).index.next();
        let stored = match self
            .log
            .cached_entries(&range, READ_AHEAD_BYTES)
            .map_err(io::Error::other)?
        {
            Some(stored) => stored,
            None => {
                let log = Arc::clone(&self.log);
                let read = on_disk(&self.log.disk(), Lane::Read, move || {
                    log.read_entries(range, READ_AHEAD_BYTES)
                })
                .await;
                read.map_err(io::Error::other)?.map_err(io::Error::other)?
            }
        };
        self.ahead = stored
            .into_iter()
            .map(|entry| (entry.id, entry.body))
            .collect();
        Ok(())
    }

    /// Returns whether the state machine needs the entry's whole batch rather than only its header.
    fn needs_batch(&self, summary: &EntrySummary) -> bool {
        summary.raft_body.is_none() && (self.reads_records || summary.header.is_control())
    }

    /// Returns the batch of an entry that was read ahead.
    fn take_batch(&mut self, id: LogId) -> io::Result<Bytes> {
        match self.ahead.pop_front() {
            Some((found, EntryBody::Records(batch))) if found == id => Ok(batch),
            _ => Err(io::Error::other(format!("entry {id} contains no records"))),
        }
    }

    /// Returns whether a segment roll should get a checkpoint: the segments written since the last
    /// checkpointed roll must be at least as large as a snapshot. Other checkpoints are ignored
    /// because segments are only deleted up to a checkpointed roll.
    fn is_roll_checkpoint_worthwhile(&self) -> bool {
        let snapshot_bytes = self.machine.snapshot_size_hint();
        // Regular topics get a checkpoint at every roll, because disk space for deleted records is
        // only reclaimed up to such a checkpoint.
        if snapshot_bytes == 0 || !self.reads_records {
            return true;
        }

        let durable = self.journal.group(self.log.id()).checkpoints;
        let rolls = self.unflushed.iter().chain(&durable).filter(|it| it.roll);
        let (last_roll, applied) = (
            rolls.map(|it| it.id.index).max(),
            self.last.map(|last| last.index),
        );
        let behind = |segment: &SegmentInfo| {
            last_roll < Some(segment.first_index) && Some(segment.first_index) <= applied
        };
        let bytes: u64 = self
            .log
            .segments()
            .iter()
            .filter(|it| behind(it))
            .map(|segment| segment.size_bytes)
            .sum();
        bytes >= snapshot_bytes
    }

    /// Applies an entry to the state machine. An error stops this replica, because skipping the
    /// entry would make it diverge from the others.
    fn apply_to_machine(&self, id: LogId, what: Payload<'_>) -> io::Result<()> {
        let entry = CommittedEntry { id, payload: what };
        // A panic stops only this replica, because a restarted broker would hit the same entry
        // again. The controller is the exception: the whole broker depends on its state.
        let folded = match self.log.id() {
            PartitionId::CONTROLLER => self.machine.apply(entry),
            _ => self.machine.apply_or_catch(entry),
        };
        folded.map_err(|error| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("failed to apply entry {id}: {error}"),
            )
        })
    }

    fn publish(&self, replies: &mut Vec<(ApplyResponder<TypeConfig>, Applied)>) {
        if let Some(last) = self.last {
            let (next_offset, blank_term) = (self.next_offset, self.blank_term);
            // Only the applier modifies the state machine, so the log start offset cannot change
            // before the observer is notified.
            let (log_start, transactions, archive) = self.machine.marks();
            self.observer.applied(AppliedState {
                last,
                next_offset,
                log_start,
                transactions,
                archive,
                blank_term,
            });
        }
        for (responder, applied) in replies.drain(..) {
            responder.send(applied);
        }
    }

    /// Captures a checkpoint of the applied state, and writes to the journal all pending
    /// checkpoints whose entries are synced.
    fn capture_checkpoint(&mut self) {
        let Some(id) = self.last else { return };
        let point = match self.log.point_at(id.index) {
            Ok(point) => point,
            // The entry that was just applied is corrupt. Skip this checkpoint and rely on the next
            // one.
            Err(error) => {
                tracing::error!(partition = %self.log.id(), %id, %error, "skipping a checkpoint because its entry cannot be read");
                return;
            }
        };

        let (machine, log_start) = self.machine.snapshot();
        assert_eq!(
            point.next_offset, self.next_offset,
            "offsets-follow-prefix: the log and the applier must agree on the next offset"
        );
        let checkpoint = Checkpoint {
            id,
            membership: encode_stored_membership(&self.membership),
            next_offset: self.next_offset,
            log_start,
            epochs: point.epochs,
            machine,
            place: Some(point.place),
            roll: point.ends_segment,
        };

        self.last_checkpoint = Some(id.index);
        self.replay_bytes
            .fetch_sub(self.since_checkpoint, Ordering::Relaxed);
        self.since_checkpoint = 0;
        self.unflushed.push_back(checkpoint);
        self.persist_flushed_checkpoints();
    }

    fn persist_flushed_checkpoints(&mut self) {
        while let Some(checkpoint) = self.unflushed.pop_front() {
            if self.flaws.has(Flaw::CheckpointAhead) {
                self.journal
                    .put_checkpoint(self.log.id(), checkpoint, Box::new(drop));
                continue;
            }
            match self.log.put_checkpoint(checkpoint.clone(), Box::new(drop)) {
                Ok(()) => {}
                Err(LogError::NotFlushed { .. }) => return self.unflushed.push_front(checkpoint),
                // The log has failed and the process is about to exit. The next start uses the
                // checkpoints already in the journal.
                Err(_) => return,
            }
        }
    }

    /// Captures a checkpoint if enough has been applied since the last one to justify its cost.
    pub fn checkpoint(&mut self) {
        if (self
            .last
            .is_some_and(|last| Some(last.index) != self.last_checkpoint)
            && self.is_checkpoint_worthwhile())
            || self.needs_roll_checkpoint()
        {
            self.capture_checkpoint();
        } else {
            self.persist_flushed_checkpoints();
        }
    }

    /// Returns whether a new segment starts right after the last applied entry and that roll still
    /// needs a checkpoint.
    fn needs_roll_checkpoint(&self) -> bool {
        let Some(last) = self.last.filter(|last| {
            self.log
                .active_start()
                .is_some_and(|(first, _)| first == last.index.next())
        }) else {
            return false;
        };
        let durable = self.journal.group(self.log.id()).checkpoints;
        let is_known = self
            .unflushed
            .iter()
            .chain(&durable)
            .any(|it| it.roll && it.id == last);
        !is_known && self.log.state().purged != Some(last) && self.is_roll_checkpoint_worthwhile()
    }

    /// Returns whether the log that a restart would replay is at least as large as a snapshot.
    fn is_checkpoint_worthwhile(&self) -> bool {
        self.since_checkpoint >= self.machine.snapshot_size_hint()
    }

    /// Installs a snapshot received from the leader. The snapshot is made durable before it takes
    /// effect, and openraft then purges the log up to it. Later entries stay in the log: they
    /// either match the leader's or are truncated by the leader.
    async fn install(&mut self, snapshot: Checkpoint) -> io::Result<()> {
        if self
            .last
            .is_some_and(|last| last.index >= snapshot.id.index)
        {
            return Err(io::Error::other(format!(
                "the snapshot at {} is not ahead of the last applied entry",
                snapshot.id
            )));
        }
        let membership = decode_stored_membership(&snapshot.membership)?;
        let take_over = Arc::clone(&self.machine)
            .restore(&snapshot.machine)
            .map_err(|error| {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("invalid snapshot: {error}"),
                )
            })?;

        let (done, durable) = oneshot::channel();
        let done = Box::new(move |outcome| drop(done.send(outcome)));
        self.journal.put_checkpoint(
            self.log.id(),
            Checkpoint {
                place: None,
                ..snapshot.clone()
            },
            done,
        );
        durable
            .await
            .unwrap_or_else(|_| Err(io::Error::other("the journal is closed")))?;

        // A majority that lost its page cache may have continued without entries that this replica
        // has applied. Published offsets cannot decrease, so the replica stops and is reopened from
        // the stored snapshot. If it rejected the snapshot, it would never catch up.
        let log_start = self.machine.log_start();
        if snapshot.next_offset < self.next_offset || snapshot.log_start < log_start {
            return Err(io::Error::other(format!(
                "the leader has lost committed entries: its snapshot at {} has offsets {}..{}, but \
                 this replica had {log_start}..{}; restarting the replica from the snapshot",
                snapshot.id, snapshot.log_start, snapshot.next_offset, self.next_offset
            )));
        }

        take_over();
        self.observer
            .voters(membership.membership().get_joint_config());
        self.membership = Arc::new(membership);
        self.last = Some(snapshot.id);
        self.next_offset = snapshot.next_offset;
        // The blank entry of the snapshot's term precedes the snapshot's last entry, so it counts
        // as applied.
        self.blank_term = Some(snapshot.id.term);
        self.last_checkpoint = Some(snapshot.id.index);
        self.replay_bytes
            .fetch_sub(self.since_checkpoint, Ordering::Relaxed);
        self.since_checkpoint = 0;
        self.unflushed.clear();
        self.ahead.clear();
        self.publish(&mut Vec::new());
        Ok(())
    }

    /// Returns the checkpoint that openraft sees as this group's snapshot.
    fn snapshot(&self) -> Option<Checkpoint> {
        let id = self.log.id();
        match self.snapshots {
            SnapshotSource::AtLogStart => {
                let (log_start, _, archive) = self.machine.marks();
                let cleaned = self.log.cleaned();
                let deleted = log_start.max(archive.local_start);
                let deleted = deleted.max(self.log.deleted_by_leader());
                let needed_from = deleted.max(cleaned.end);
                let (limit, purged) = (deleted.max(cleaned.cut_limit), self.log.state().purged);
                self.journal
                    .snapshot(id, limit)
                    .inspect(|it| {
                        assert!(
                            it.next_offset <= needed_from,
                            "raft-cut-below-log-start: {id} needs offset {needed_from}"
                        );
                    })
                    .filter(|it| Some(it.id) >= purged)
                    .or_else(|| {
                        // After a restart or a snapshot install, the purge point may be above the
                        // locally known limit.
                        self.journal
                            .group(id)
                            .checkpoints
                            .into_iter()
                            .find(|it| Some(it.id) == purged)
                    })
            }
            SnapshotSource::Latest => self.journal.group(id).checkpoint().cloned(),
        }
    }
}

fn snapshot_of(checkpoint: Checkpoint) -> io::Result<SnapshotOf<TypeConfig, Checkpoint>> {
    let last_membership = decode_stored_membership(&checkpoint.membership)?;
    let meta = SnapshotMetaOf::<TypeConfig> {
        last_log_id: Some(raft_log_id(checkpoint.id)),
        last_membership,
    };
    Ok(SnapshotOf::<TypeConfig, Checkpoint> {
        meta,
        snapshot: checkpoint,
    })
}

/// The stored index that means "no entry has set a membership yet".
const NO_INDEX: u64 = u64::MAX;

/// Encodes a membership and the id of the entry that set it. Checkpoints store the result as opaque
/// bytes.
pub(super) fn encode_stored_membership(stored: &RaftStoredMembership) -> Bytes {
    let mut out = Vec::with_capacity(64);
    let (term, index) = stored
        .log_id()
        .as_ref()
        .map_or((0, NO_INDEX), |id| (log_id(id).term.0, id.index()));
    out.extend_from_slice(&term.to_be_bytes());
    out.extend_from_slice(&index.to_be_bytes());
    out.extend_from_slice(&encode_membership(stored.membership()));
    out.into()
}

pub(super) fn decode_stored_membership(bytes: &[u8]) -> io::Result<RaftStoredMembership> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "stored membership is corrupt");
    let (term, rest) = bytes.split_first_chunk::<8>().ok_or_else(damaged)?;
    let (index, rest) = rest.split_first_chunk::<8>().ok_or_else(damaged)?;
    let (term, index) = (u64::from_be_bytes(*term), u64::from_be_bytes(*index));
    let id = (index != NO_INDEX).then(|| {
        raft_log_id(LogId {
            term: Term(term),
            index: RaftIndex(index),
        })
    });
    Ok(RaftStoredMembership::new(id, decode_membership(rest)?))
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = Checkpoint;
    type SnapshotBuilder = CheckpointSnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<RaftLogId>, RaftStoredMembership), io::Error> {
        Ok((self.last.map(raft_log_id), (*self.membership).clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut replies = Vec::new();
        let (mut unpublished, mut is_proposed_records) = (0, true);
        shard::hold_wakeups(false);
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            is_proposed_records &= responder.is_some()
                && matches!(&entry.payload, EntryPayload::Normal(Command::Stored(summary)) if summary.raft_body.is_none());
            let id = log_id(&entry.log_id);
            if matches!(&entry.payload, EntryPayload::Normal(Command::Stored(summary)) if self.needs_batch(summary))
            {
                Box::pin(self.read_ahead(id)).await?;
            }
            let applied = self.apply_one(id, entry.payload)?;
            replies.extend(responder.map(|responder| (responder, applied)));
            unpublished += 1;
            if unpublished == ENTRIES_PER_PUBLICATION {
                self.publish(&mut replies);
                unpublished = 0;
            }
        }
        self.publish(&mut replies);
        // openraft notifies the core next, which has nothing left to do for these proposals.
        shard::note_event(is_proposed_records);
        Ok(())
    }

    async fn try_create_snapshot_builder(
        &mut self,
        _force: bool,
    ) -> Option<CheckpointSnapshotBuilder> {
        let checkpoint = self.snapshot()?;
        Some(CheckpointSnapshotBuilder {
            journal: Arc::clone(&self.journal),
            checkpoint: Some(checkpoint),
        })
    }

    async fn get_snapshot_builder(&mut self) -> CheckpointSnapshotBuilder {
        CheckpointSnapshotBuilder {
            journal: Arc::clone(&self.journal),
            checkpoint: self.snapshot(),
        }
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: Checkpoint,
    ) -> Result<(), io::Error> {
        self.install(snapshot).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, Checkpoint>>, io::Error> {
        self.snapshot().map(snapshot_of).transpose()
    }
}

/// Makes a captured checkpoint durable and returns it to openraft as the snapshot.
pub struct CheckpointSnapshotBuilder {
    journal: Arc<Journal>,
    checkpoint: Option<Checkpoint>,
}

impl RaftSnapshotBuilder<TypeConfig> for CheckpointSnapshotBuilder {
    type SnapshotData = Checkpoint;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, Checkpoint>, io::Error> {
        let Some(checkpoint) = self.checkpoint.take() else {
            return Err(io::Error::other("no checkpoint at or below log start"));
        };

        // openraft purges the log next, so the checkpoint must first be able to survive a power
        // loss.
        let (done, durable) = oneshot::channel();
        self.journal
            .sync(Box::new(move |outcome| drop(done.send(outcome))));
        let synced = durable
            .await
            .unwrap_or_else(|_| Err(io::Error::other("the journal is closed")));
        // On a full disk the journal defers new records, but the checkpoints that it returns are
        // already durable. Ignore that error, because it would stop a replica that is about to free
        // space.
        synced.or_else(|error| {
            if error.kind() == io::ErrorKind::StorageFull {
                Ok(())
            } else {
                Err(error)
            }
        })?;
        snapshot_of(checkpoint)
    }
}

//! openraft's state machine over a [`SharedMachine`]. Committed entries fold into it, and the result is published
//! before the proposers get their replies (`publish-before-reply`).
//!
//! The applier keeps the checkpoints, too. A *checkpoint* is the machine's state with its place in the log; a restart
//! begins at the newest. One is captured exactly where the log rolled, and others when enough was applied or
//! [`Applier::checkpoint`] asks. None is captured while the log since the last one is smaller than the state.
//!
//! openraft is shown a checkpoint as the snapshot. It purges up to there, and a follower that is sent it gets no
//! earlier records. So an ordinary topic's snapshot is that of the last roll at or below log start, or within what
//! is cleaned (`raft-cut-below-log-start`).

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::oneshot;

use super::blocking::on_disk;
use super::shared_machine::SharedMachine;
use super::types::{
    Applied, Command, RaftLogId, RaftStoredMembership, TypeConfig, decode_membership, encode_membership, log_id,
    raft_log_id,
};
use crate::flaws::{Flaw, Flaws};
use crate::ids::{LogId, Offset, PartitionId, RaftIndex, ReplicaId, Term};
use crate::log::disk::Lane;
use crate::log::entry::{Body, EntrySummary, RaftEntryKind};
use crate::log::journal::Journal;
use crate::log::{Checkpoint, Log, LogError, SegmentInfo};
use crate::machine::transaction_state::TransactionMarks;
use crate::machine::{Committed, Payload};

/// Entries applied between two publications, so that a long re-apply shows progress and parked replies leave.
const ENTRIES_PER_PUBLICATION: usize = 256;
/// A checkpoint is captured after this many applied bytes: bounds what a restart of this group reads back.
const BYTES_PER_CHECKPOINT: u64 = 64 << 20;
/// Bytes that are read at once of batches that are applied one after another.
const READ_AHEAD_BYTES: u64 = 1 << 20;

/// What has been applied, as one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedState {
    /// The last applied entry.
    pub last: LogId,
    /// The offset after the last applied record: the high watermark of a group with one voter.
    pub next_offset: Offset,
    /// The first offset that clients may read, as the machine says.
    pub log_start: Offset,
    /// What transactions mean to readers.
    pub transactions: TransactionMarks,
    /// The term of the last applied blank: the term whose leader has seen everything before it.
    pub blank_term: Option<Term>,
}

/// Is told what was applied, before the replies that depend on it leave. No lock is held, so an observer may take any.
pub trait Observer: Send + Sync + 'static {
    /// The group's voters are these from now on: two sets while they change.
    fn voters(&self, _voters: &[BTreeSet<ReplicaId>]) {}

    /// The machine has applied everything up to `state.last`. Short, never blocks.
    fn applied(&self, state: AppliedState);
}

/// When a group's log may be purged, and what openraft is told its snapshot is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Snapshots {
    /// An ordinary topic: the checkpoint of the last roll at or below log start.
    AtLogStart,
    /// Controller and coordinators: the newest checkpoint; the log before it is not needed.
    Latest,
}

/// What an applier works on, and from where it goes on.
pub struct ApplierConfig {
    /// The group's log.
    pub log: Arc<Log>,
    /// The data directory's journal.
    pub journal: Arc<Journal>,
    /// The machine, restored from `checkpoint`.
    pub machine: Arc<dyn SharedMachine>,
    /// The recovered checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// Told what is applied.
    pub observer: Arc<dyn Observer>,
    /// What openraft is shown as the snapshot.
    pub snapshots: Snapshots,
    /// Bytes applied since their groups' last checkpoints, over the whole broker.
    pub replay_bytes: Arc<AtomicU64>,
    /// The bug that is planted, if one is.
    pub flaws: Flaws,
}

/// The state machine of one group.
pub struct Applier {
    /// [`SharedMachine::reads_records`], asked once and not for each entry.
    reads_records: bool,
    log: Arc<Log>,
    journal: Arc<Journal>,
    machine: Arc<dyn SharedMachine>,
    observer: Arc<dyn Observer>,
    snapshots: Snapshots,
    last: Option<LogId>,
    next_offset: Offset,
    blank_term: Option<Term>,
    membership: RaftStoredMembership,
    /// The index of the last checkpoint captured, and the bytes applied since.
    last_checkpoint: Option<RaftIndex>,
    since_checkpoint: u64,
    replay_bytes: Arc<AtomicU64>,
    flaws: Flaws,
    /// Captured checkpoints of entries that are not synced yet: nothing persistent may name those.
    unflushed: VecDeque<Checkpoint>,
    /// Batches that were read ahead, for a machine that reads records. They need not be committed yet.
    ahead: VecDeque<(LogId, Body)>,
    /// Gets this applier when openraft drops it.
    heir: Option<oneshot::Sender<Self>>,
}

impl Drop for Applier {
    fn drop(&mut self) {
        let Some(heir) = self.heir.take() else { return };
        drop(heir.send(Self {
            log: Arc::clone(&self.log),
            journal: Arc::clone(&self.journal),
            machine: Arc::clone(&self.machine),
            observer: Arc::clone(&self.observer),
            membership: std::mem::take(&mut self.membership),
            replay_bytes: Arc::clone(&self.replay_bytes),
            unflushed: std::mem::take(&mut self.unflushed),
            ahead: VecDeque::new(),
            heir: None,
            ..*self
        }));
    }
}

impl Applier {
    /// An applier that goes on from a checkpoint.
    ///
    /// # Errors
    /// If the checkpoint's membership is damaged.
    pub fn new(config: ApplierConfig) -> io::Result<Self> {
        let checkpoint = config.checkpoint.as_ref();
        let membership = checkpoint.map(|d| decode_stored_membership(&d.membership)).transpose()?.unwrap_or_default();
        let reads_records = config.machine.reads_records();
        Ok(Self {
            reads_records,
            observer: config.observer,
            snapshots: config.snapshots,
            last: checkpoint.map(|d| d.id),
            next_offset: checkpoint.map_or(Offset(0), |d| d.next_offset),
            blank_term: None,
            membership,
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

    /// The last entry that was applied.
    pub(super) fn last(&self) -> Option<RaftIndex> {
        self.last.map(|last| last.index)
    }

    /// Returns where the applier arrives when its core has ended: openraft does not give it back.
    pub(super) fn when_dropped(&mut self) -> oneshot::Receiver<Self> {
        let (heir, returned) = oneshot::channel();
        self.heir = Some(heir);
        returned
    }

    /// Applies one entry. Returns what its proposer is told.
    fn apply_one(&mut self, id: LogId, payload: EntryPayload<Command, ReplicaId, ()>) -> io::Result<Applied> {
        let expected = self.last.map_or(0, |last| last.index.0 + 1);
        assert_eq!(id.index.0, expected, "entries are applied in order, each once");
        // The entry at the Raft cut has its checkpoint, and may not be in the log.
        if self.starts_segment(&payload) && self.log.state().purged != self.last && self.is_worth_at_roll() {
            self.capture();
        }
        let base_offset = self.next_offset;
        let is_blank = matches!(payload, EntryPayload::Blank);
        match payload {
            EntryPayload::Blank => {
                self.fold(id, Payload::Blank)?;
                self.blank_term = Some(id.term);
            }
            EntryPayload::Membership(membership) => {
                self.observer.voters(membership.get_joint_config());
                self.membership = RaftStoredMembership::new(Some(raft_log_id(id)), membership);
            }
            EntryPayload::Normal(Command::Stored(summary)) => self.apply_summary(id, &summary)?,
            EntryPayload::Normal(other) => {
                return Err(io::Error::other(format!("apply {other}: not read from the log")));
            }
        }
        self.last = Some(id);
        Ok(Applied { base_offset, is_blank })
    }

    /// Whether the next entry to apply begins a segment: a replica that lags can be sent the state before it.
    fn starts_segment(&self, payload: &EntryPayload<Command, ReplicaId, ()>) -> bool {
        let Some(last) = self.last else { return false };
        match payload {
            EntryPayload::Normal(Command::Stored(summary)) => summary.starts_segment,
            // Blanks and memberships do not carry this flag. They are rare.
            _ => self.log.point_at(last.index).is_ok_and(|point| point.ends_segment),
        }
    }

    fn apply_summary(&mut self, id: LogId, summary: &EntrySummary) -> io::Result<()> {
        match &summary.raft_body {
            // The content of a lost entry is unknown, as the operator has been told.
            Some((RaftEntryKind::Lost, _)) => self.next_offset = Offset(summary.header.next_offset()),
            Some((_, body)) => self.fold(id, Payload::Command(body))?,
            None => {
                let batch = if self.needs_batch(summary) { Some(self.take_batch(id)?) } else { None };
                self.fold(id, Payload::Records { header: &summary.header, batch: batch.as_ref() })?;
                self.next_offset = Offset(summary.header.next_offset());
            }
        }
        let bytes = u64::from(summary.size_bytes);
        self.since_checkpoint += bytes;
        self.replay_bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.since_checkpoint >= BYTES_PER_CHECKPOINT && self.is_worth() {
            self.last = Some(id);
            self.capture();
        }
        Ok(())
    }

    /// Reads the batch of an entry, from memory or else the disk; for a machine that reads records, some after it too.
    async fn read_ahead(&mut self, id: LogId) -> io::Result<()> {
        while self.ahead.pop_front_if(|(before, _)| before.index < id.index).is_some() {}
        // A batch with this id is this entry, even if it was not committed yet when it was read.
        if self.ahead.front().is_some_and(|(first, _)| *first == id) {
            return Ok(());
        }
        let last = self.log.state().last.filter(|_| self.reads_records);
        let range = id.index..last.unwrap_or(id).index.next();
        let stored = match self.log.cached_entries(&range, READ_AHEAD_BYTES).map_err(io::Error::other)? {
            Some(stored) => stored,
            None => {
                let log = Arc::clone(&self.log);
                let read =
                    on_disk(&self.log.disk(), Lane::Read, move || log.read_entries(range, READ_AHEAD_BYTES)).await;
                read.map_err(io::Error::other)?.map_err(io::Error::other)?
            }
        };
        self.ahead = stored.into_iter().map(|entry| (entry.id, entry.body)).collect();
        Ok(())
    }

    /// Whether the machine needs more than an entry's header.
    fn needs_batch(&self, summary: &EntrySummary) -> bool {
        summary.raft_body.is_none() && (self.reads_records || summary.header.is_control())
    }

    /// Returns the batch of an entry that was read ahead.
    fn take_batch(&mut self, id: LogId) -> io::Result<Bytes> {
        match self.ahead.pop_front() {
            Some((found, Body::Records(batch))) if found == id => Ok(batch),
            _ => Err(io::Error::other(format!("entry {id} holds no records"))),
        }
    }

    /// Whether the segments since the last roll with a checkpoint hold as much as a snapshot takes. Checkpoints at
    /// other places do not count: segments are deleted only up to such a roll.
    fn is_worth_at_roll(&self) -> bool {
        let snapshot_bytes = self.machine.snapshot_size_hint();
        // Every roll of an ordinary topic gets one: deleted records leave the disk only up to such a checkpoint.
        if snapshot_bytes == 0 || !self.reads_records {
            return true;
        }
        let durable = self.journal.group(self.log.id()).checkpoints;
        let rolls = self.unflushed.iter().chain(&durable).filter(|it| it.roll);
        let (last_roll, applied) = (rolls.map(|it| it.id.index).max(), self.last.map(|last| last.index));
        let behind =
            |segment: &SegmentInfo| last_roll < Some(segment.first_index) && Some(segment.first_index) <= applied;
        let bytes: u64 = self.log.segments().iter().filter(|it| behind(it)).map(|segment| segment.size_bytes).sum();
        bytes >= snapshot_bytes
    }

    /// Folds an entry into the machine. If that fails, this replica stops: skipped, the entry would make it differ.
    fn fold(&self, id: LogId, what: Payload<'_>) -> io::Result<()> {
        let entry = Committed { id, payload: what };
        // A panic stops this replica and not the broker, which would meet the same entry again after a restart. But
        // the whole broker depends on the controller's state.
        let folded = match self.log.id() {
            PartitionId::CONTROLLER => self.machine.apply(entry),
            _ => self.machine.apply_or_catch(entry),
        };
        folded.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("apply entry {id}: {error}")))
    }

    fn publish(&self, replies: &mut Vec<(ApplyResponder<TypeConfig>, Applied)>) {
        if let Some(last) = self.last {
            let (next_offset, blank_term) = (self.next_offset, self.blank_term);
            // Only the applier changes the machine, so this is still its log start when the observer is told.
            let (log_start, transactions) = self.machine.marks();
            self.observer.applied(AppliedState { last, next_offset, log_start, transactions, blank_term });
        }
        for (responder, applied) in replies.drain(..) {
            responder.send(applied);
        }
    }

    /// Captures a checkpoint of what is applied, and hands the journal those whose entries are synced.
    fn capture(&mut self) {
        let Some(id) = self.last else { return };
        let point = match self.log.point_at(id.index) {
            Ok(point) => point,
            // The entry that was just applied is damaged: the next checkpoint will do.
            Err(error) => {
                tracing::error!(partition = %self.log.id(), %id, %error, "a checkpoint is skipped: its entry cannot be read");
                return;
            }
        };
        let (machine, log_start) = self.machine.snapshot();
        assert_eq!(point.next_offset, self.next_offset, "offsets-follow-prefix: the log and the applier count alike");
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
        self.replay_bytes.fetch_sub(self.since_checkpoint, Ordering::Relaxed);
        self.since_checkpoint = 0;
        self.unflushed.push_back(checkpoint);
        self.hand_over();
    }

    fn hand_over(&mut self) {
        while let Some(checkpoint) = self.unflushed.pop_front() {
            if self.flaws.has(Flaw::CheckpointAhead) {
                self.journal.put_checkpoint(self.log.id(), checkpoint, Box::new(drop));
                continue;
            }
            match self.log.put_checkpoint(checkpoint.clone(), Box::new(drop)) {
                Ok(()) => {}
                Err(LogError::NotFlushed { .. }) => return self.unflushed.push_front(checkpoint),
                // The log has failed, and the process is about to end. The next start uses what the journal has.
                Err(_) => return,
            }
        }
    }

    /// Captures a checkpoint if anything was applied since the last one, and enough to be worth it.
    pub fn checkpoint(&mut self) {
        if (self.last.is_some_and(|last| Some(last.index) != self.last_checkpoint) && self.is_worth())
            || self.has_rolled()
        {
            self.capture();
        } else {
            self.hand_over();
        }
    }

    /// Whether the log has rolled behind the last applied entry, and no checkpoint says so yet.
    fn has_rolled(&self) -> bool {
        let Some(last) =
            self.last.filter(|last| self.log.active_start().is_some_and(|(first, _)| first == last.index.next()))
        else {
            return false;
        };
        let durable = self.journal.group(self.log.id()).checkpoints;
        let is_known = self.unflushed.iter().chain(&durable).any(|it| it.roll && it.id == last);
        !is_known && self.log.state().purged != Some(last) && self.is_worth_at_roll()
    }

    /// Whether a restart would read more of the log back than a snapshot takes.
    fn is_worth(&self) -> bool {
        self.since_checkpoint >= self.machine.snapshot_size_hint()
    }

    /// Goes on from a state that the leader has sent. It is durable before anything here relies on it; then openraft
    /// purges the log up to there. Later entries of this log stay: the leader has the same ones, or truncates them.
    async fn install(&mut self, snapshot: Checkpoint) -> io::Result<()> {
        if self.last.is_some_and(|last| last.index >= snapshot.id.index) {
            return Err(io::Error::other(format!("a snapshot at {} is behind what is applied", snapshot.id)));
        }
        let membership = decode_stored_membership(&snapshot.membership)?;
        let take_over = Arc::clone(&self.machine)
            .restore(&snapshot.machine)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("a snapshot: {error}")))?;
        let (done, durable) = oneshot::channel();
        let done = Box::new(move |outcome| drop(done.send(outcome)));
        self.journal.put_checkpoint(self.log.id(), Checkpoint { place: None, ..snapshot.clone() }, done);
        durable.await.unwrap_or_else(|_| Err(io::Error::other("the journal is closed")))?;
        take_over();
        self.observer.voters(membership.membership().get_joint_config());
        self.membership = membership;
        self.last = Some(snapshot.id);
        self.next_offset = snapshot.next_offset;
        // The leader of the last entry's term had its blank applied before.
        self.blank_term = Some(snapshot.id.term);
        self.last_checkpoint = Some(snapshot.id.index);
        self.replay_bytes.fetch_sub(self.since_checkpoint, Ordering::Relaxed);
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
            Snapshots::AtLogStart => {
                let (limit, purged) =
                    (self.machine.log_start().max(self.log.cleaned().cut_limit), self.log.state().purged);
                self.journal.snapshot(id, limit).filter(|it| Some(it.id) >= purged).or_else(|| {
                    // The cut may lie above the limit known here: after a start, or if the snapshot was received.
                    self.journal.group(id).checkpoints.into_iter().find(|it| Some(it.id) == purged)
                })
            }
            Snapshots::Latest => self.journal.group(id).checkpoint().cloned(),
        }
    }
}

fn snapshot_of(checkpoint: Checkpoint) -> io::Result<SnapshotOf<TypeConfig, Checkpoint>> {
    let last_membership = decode_stored_membership(&checkpoint.membership)?;
    let meta = SnapshotMetaOf::<TypeConfig> { last_log_id: Some(raft_log_id(checkpoint.id)), last_membership };
    Ok(SnapshotOf::<TypeConfig, Checkpoint> { meta, snapshot: checkpoint })
}

/// The stored form of "no entry has set a membership yet".
const NO_INDEX: u64 = u64::MAX;

/// Encodes a membership with the id of the entry that set it: a checkpoint's opaque part.
pub(super) fn encode_stored_membership(stored: &RaftStoredMembership) -> Bytes {
    let mut out = Vec::with_capacity(64);
    let (term, index) = stored.log_id().as_ref().map_or((0, NO_INDEX), |id| (log_id(id).term.0, id.index()));
    out.extend_from_slice(&term.to_be_bytes());
    out.extend_from_slice(&index.to_be_bytes());
    out.extend_from_slice(&encode_membership(stored.membership()));
    out.into()
}

pub(super) fn decode_stored_membership(bytes: &[u8]) -> io::Result<RaftStoredMembership> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "stored membership is damaged");
    let (term, rest) = bytes.split_first_chunk::<8>().ok_or_else(damaged)?;
    let (index, rest) = rest.split_first_chunk::<8>().ok_or_else(damaged)?;
    let (term, index) = (u64::from_be_bytes(*term), u64::from_be_bytes(*index));
    let id = (index != NO_INDEX).then(|| raft_log_id(LogId { term: Term(term), index: RaftIndex(index) }));
    Ok(RaftStoredMembership::new(id, decode_membership(rest)?))
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = Checkpoint;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, RaftStoredMembership), io::Error> {
        Ok((self.last.map(raft_log_id), self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut replies = Vec::new();
        let mut unpublished = 0;
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let id = log_id(&entry.log_id);
            if matches!(&entry.payload, EntryPayload::Normal(Command::Stored(summary)) if self.needs_batch(summary)) {
                self.read_ahead(id).await?;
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
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        let checkpoint = self.snapshot()?;
        Some(Builder { journal: Arc::clone(&self.journal), checkpoint: Some(checkpoint) })
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { journal: Arc::clone(&self.journal), checkpoint: self.snapshot() }
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: Checkpoint,
    ) -> Result<(), io::Error> {
        self.install(snapshot).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<TypeConfig, Checkpoint>>, io::Error> {
        self.snapshot().map(snapshot_of).transpose()
    }
}

/// Makes a captured checkpoint durable and shows it to openraft as the snapshot.
pub struct Builder {
    journal: Arc<Journal>,
    checkpoint: Option<Checkpoint>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Checkpoint;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, Checkpoint>, io::Error> {
        let Some(checkpoint) = self.checkpoint.take() else {
            return Err(io::Error::other("no checkpoint at or below log start"));
        };
        // openraft purges next: nothing may be purged for a checkpoint that a power cut could take away.
        let (done, durable) = oneshot::channel();
        self.journal.sync(Box::new(move |outcome| drop(done.send(outcome))));
        let synced = durable.await.unwrap_or_else(|_| Err(io::Error::other("the journal is closed")));
        // On a full disk the journal keeps new records waiting, but the checkpoints that it shows are durable. An error
        // would end this replica, which is about to free space.
        synced.or_else(|error| if error.kind() == io::ErrorKind::StorageFull { Ok(()) } else { Err(error) })?;
        snapshot_of(checkpoint)
    }
}

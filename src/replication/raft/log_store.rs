//! Implements openraft's log storage on top of the partition's log, so the Raft log and the Kafka
//! log are the same files.
//!
//! `append` returns after writing to the page cache, and the flusher invokes its callback once a
//! sync covers the entries. The log checks that indexes are contiguous, which openraft does not do
//! in release builds. `save_vote` returns once the vote and all earlier appends are durable. The
//! committed index is written to the journal lazily.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::Either;
use futures::{Stream, stream};
use openraft::impls::leader_id_std::LeaderId;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use ottla_base::flaws::Flaw;
use ottla_base::ids::{LogId, Offset, PartitionId, RaftIndex, ReplicaId, Term};
use ottla_flush::blocking::on_disk;
use ottla_flush::flusher;
use ottla_flush::flusher::{FlushCallback, LogFlusher};
use ottla_log::disk::Lane;
use ottla_log::entry::{NewEntry, StoredEntry};
use ottla_log::journal::Journal;
use ottla_log::{Checkpoint, Log, LogError};
use ottla_net::BoxFuture;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::applier::decode_stored_membership;
use crate::commit_wakeups::CommitWakeups;
use crate::direct::DirectAppends;
use crate::entries::{
    PreparedAppend, body_bytes, entry, is_lost, new_entry, prepare_append, stored_entry,
    summary_entry,
};
use crate::node::Node;
use crate::settings::ENTRIES_PER_REQUEST;
use crate::transport::{probe, read_budget};
use crate::types::{
    RaftEntry, RaftLogId, RaftMembership, RaftStoredMembership, RaftVote, TypeConfig, decode_vote,
    encode_vote, log_id, raft_log_id,
};
use crate::unclean_recovery::{only_voter_membership, only_voter_vote};

/// The maximum number of entries per read for the applier, which bounds memory use while applying.
const SUMMARIES_PER_READ: usize = 1024;
/// The maximum number of bytes per read for replication. openraft has no byte limit of its own.
const STORED_BYTES_PER_READ: u64 = 2 << 20;
/// How long a read waits for a corrupt range to be repaired.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);
/// The retry interval of a read that is waiting for a repair.
const REPAIR_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long the leader waits before retrying a failed read of an entry that a follower needs.
const UNREADABLE_ENTRY_BACKOFF: Duration = Duration::from_secs(1);

pub(super) fn self_vote(me: ReplicaId, term: u64, committed: bool) -> RaftVote {
    RaftVote {
        leader_id: LeaderId {
            term,
            voted_for: me,
        },
        committed,
    }
}

/// Makes a replica start as if it had lost an election in `term`, so that it only accepts
/// candidates of later terms. Does nothing if this incarnation has voted. Its group must not be open.
///
/// # Errors
/// Fails on a journal error.
pub async fn store_initial_term(
    journal: &Arc<Journal>,
    id: PartitionId,
    me: ReplicaId,
    term: Term,
) -> io::Result<()> {
    if let Some(vote) = journal.vote(id) {
        let voted_for = decode_vote(&vote)?.leader_id.voted_for;
        if voted_for.broker != me.broker || voted_for.incarnation >= me.incarnation {
            return Ok(());
        }
    }
    raise_stored_term(journal, id, me, term).await
}

/// Makes a replica start as if it had lost an election in `term`, unless it has reached that term.
/// Its group must not be open.
///
/// # Errors
/// Fails on a journal error.
pub async fn raise_stored_term(
    journal: &Arc<Journal>,
    id: PartitionId,
    me: ReplicaId,
    term: Term,
) -> io::Result<()> {
    if stored_term(journal, id)?.is_some_and(|stored| stored >= term) {
        return Ok(());
    }
    let (done, durable) = tokio::sync::oneshot::channel();
    let done = Box::new(move |outcome| drop(done.send(outcome)));
    journal.put_vote(id, encode_vote(&self_vote(me, term.0, false)), done);
    durable.await.map_err(io::Error::other)?
}

/// Returns the term of a group's durable vote.
///
/// # Errors
/// Fails if the vote cannot be decoded.
pub fn stored_term(journal: &Journal, id: PartitionId) -> io::Result<Option<Term>> {
    let vote = journal.vote(id).map(|it| decode_vote(&it)).transpose()?;
    Ok(vote.map(|it| Term(it.leader_id.term)))
}

/// One group's log storage.
#[derive(Clone)]
pub struct LogStore {
    id: PartitionId,
    log: Arc<Log>,
    pub(super) journal: Arc<Journal>,
    flusher: Arc<LogFlusher>,
    /// Whether the error about a follower that cannot catch up has already been logged.
    said_unsent: Arc<AtomicBool>,
    /// The last entry that was applied when the core started.
    applied: Option<RaftIndex>,
    pub(super) direct: Arc<DirectAppends>,
    wakeups: Option<Arc<CommitWakeups>>,
    /// Set in the store of a Raft core, with the id of its replica.
    node: Option<(Arc<Node>, ReplicaId)>,
}

impl LogStore {
    /// Creates the storage of the group `log.id()`.
    #[must_use]
    pub fn new(log: Arc<Log>, journal: Arc<Journal>, flusher: Arc<LogFlusher>) -> Self {
        Self {
            id: log.id(),
            direct: DirectAppends::new(Arc::clone(&log), Arc::clone(&flusher)),
            wakeups: None,
            node: None,
            log,
            journal,
            flusher,
            said_unsent: Arc::default(),
            applied: None,
        }
    }

    pub(super) fn with_wakeups(self, wakeups: &Arc<CommitWakeups>) -> Self {
        Self {
            wakeups: Some(Arc::clone(wakeups)),
            ..self
        }
    }

    pub(super) fn with_node(self, node: &Arc<Node>, me: ReplicaId) -> Self {
        Self {
            node: Some((Arc::clone(node), me)),
            ..self
        }
    }

    /// Returns a callback that reports a flush to the core. See [`CommitWakeups::flushed`].
    fn report_flush(
        &self,
        callback: IOFlushed<TypeConfig>,
        proposed: Option<u64>,
    ) -> FlushCallback {
        let wakeups = self.wakeups.clone();
        Box::new(move |outcome| match (outcome, wakeups) {
            // The log was closed after the core stopped. Do not pass this on, because openraft
            // would report a storage failure.
            (Err(error), _) if flusher::is_log_closed(&error) => {}
            (outcome, Some(wakeups)) => {
                let proposed = proposed.filter(|_| outcome.is_ok());
                wakeups.flushed(proposed, || callback.io_completed(outcome));
            }
            (outcome, None) => callback.io_completed(outcome),
        })
    }

    pub(super) fn id(&self) -> PartitionId {
        self.id
    }

    /// Returns a copy of this store for a core that starts with all entries up to `applied` already
    /// applied.
    pub(super) fn with_applied(&self, applied: Option<RaftIndex>) -> Self {
        Self {
            applied,
            ..self.clone()
        }
    }

    pub(super) fn stored_vote(&self) -> io::Result<Option<RaftVote>> {
        self.journal
            .group(self.id)
            .vote
            .map(|vote| decode_vote(&vote))
            .transpose()
    }

    /// Waits until no append is waiting for a sync.
    pub(super) async fn await_flushed(&self) -> io::Result<()> {
        self.flusher.await_pending().await
    }

    /// Syncs entries up to `last` that were appended without a core.
    pub(super) async fn flush_up_to(&self, last: RaftIndex) -> io::Result<()> {
        let (done, durable) = tokio::sync::oneshot::channel();
        let done = Box::new(move |outcome| drop(done.send(outcome)));
        self.flusher.appended(last, (0, 0), true, done);
        durable.await.map_err(io::Error::other)?
    }

    /// Writes an initial membership entry with `founders` as the voters, if the log needs one
    /// before Raft starts. `checkpoint` is the checkpoint that the log was recovered from.
    ///
    /// The entry is needed in two cases:
    /// - The log is empty. All initial voters write the same first entry at the same position, as
    ///   if a leader had replicated it. Any other replica waits for the leader.
    /// - The log's only voter is an earlier incarnation of `me`, and `me` is the only initial
    ///   voter. The controller has replaced that incarnation, and since there was no other voter,
    ///   no replica can have a different entry at this position. A log whose voters are on other
    ///   brokers is left unchanged.
    ///
    /// This does not wait for a sync. If a power loss drops the entry but the journal keeps the
    /// vote, the next start writes the entry again. No acknowledged data is lost in that case,
    /// because an entry is only acknowledged once all earlier entries are durable.
    ///
    /// # Errors
    /// Fails on a log error, or if `me` is neither one of the log's voters nor the successor of its
    /// only voter.
    pub fn bootstrap(
        &self,
        me: ReplicaId,
        founders: &BTreeSet<ReplicaId>,
        checkpoint: Option<&Checkpoint>,
    ) -> io::Result<()> {
        if !founders.contains(&me) {
            return Ok(());
        }
        let Some(last) = self.log.state().last else {
            return self.write_membership(
                founders,
                LogId {
                    term: Term(0),
                    index: RaftIndex(0),
                },
            );
        };

        let Some(membership) = self.newest_membership(last, checkpoint)? else {
            return Ok(());
        };
        let voters: BTreeSet<ReplicaId> = membership.voter_ids().collect();
        let is_replaced =
            |old: &ReplicaId| old.broker == me.broker && old.incarnation < me.incarnation;
        // If all voters are on other brokers, those brokers have taken over the group and their
        // leader will bring this replica up to date.
        let is_others = voters.iter().all(|voter| voter.broker != me.broker);
        if voters.contains(&me) || founders.len() > 1 || is_others {
            Ok(())
        } else if voters.len() == 1 && voters.iter().all(is_replaced) {
            self.write_membership(
                founders,
                LogId {
                    term: last.term,
                    index: last.index.next(),
                },
            )
        } else {
            Err(io::Error::other(format!(
                "{me:?} is not a voter in the log and does not replace one; the voters are \
                 {voters:?}"
            )))
        }
    }

    /// Makes `me` the group's only voter after an operator has declared the majority lost. In that
    /// state the controller lists `me` as the only initial voter, while the log still lists an
    /// earlier incarnation of `me` along with voters on other brokers. Must be called before
    /// [`LogStore::bootstrap`].
    ///
    /// # Errors
    /// Fails on a log or journal error.
    pub async fn recover(
        &self,
        me: ReplicaId,
        founders: &BTreeSet<ReplicaId>,
        checkpoint: Option<&Checkpoint>,
    ) -> io::Result<()> {
        let Some(last) = self
            .log
            .state()
            .last
            .filter(|_| *founders == BTreeSet::from([me]))
        else {
            return Ok(());
        };
        let Some(membership) = self.read_membership(last, checkpoint).await? else {
            return Ok(());
        };
        let is_replaced =
            |old: &ReplicaId| old.broker == me.broker && old.incarnation < me.incarnation;
        let voters: BTreeSet<ReplicaId> = membership.voter_ids().collect();
        let others = voters.iter().any(|voter| voter.broker != me.broker);
        // The earlier incarnation may also have been a learner, which can have more entries than
        // any other surviving replica.
        let was_there = membership.nodes().any(|(replica, ())| is_replaced(replica));
        // A partial copy ends before the entry that added its learner.
        let is_partial = membership
            .nodes()
            .all(|(it, ())| it.incarnation < me.incarnation);
        if voters.contains(&me) || !others || !(was_there || is_partial) {
            return Ok(());
        }

        let (vote, term) = only_voter_vote(&self.journal, &self.log, me)?;
        tracing::error!(partition = %self.id, %me, %last, voters = ?voters, "a group has lost its majority and continues with this replica as its only voter");
        let (done, durable) = tokio::sync::oneshot::channel();
        // Persist the vote first, because the log must not contain a term later than the replica's
        // vote.
        self.journal.put_vote(
            self.id,
            vote,
            Box::new(move |outcome| drop(done.send(outcome))),
        );
        durable
            .await
            .unwrap_or_else(|_| Err(io::Error::other("the journal is closed")))?;

        // As in `bootstrap`, do not wait for a sync. If this entry is lost, the next start writes
        // it again.
        let first = NewEntry {
            id: LogId {
                term,
                index: last.index.next(),
            },
            body: only_voter_membership(me)?,
        };
        self.run_blocking(Lane::Write, move |store| {
            store.log.append(&[first]).map(drop).map_err(to_io)
        })
        .await
    }

    fn write_membership(&self, voters: &BTreeSet<ReplicaId>, id: LogId) -> io::Result<()> {
        let nodes: BTreeMap<ReplicaId, ()> = voters.iter().map(|voter| (*voter, ())).collect();
        let membership =
            RaftMembership::new(vec![voters.clone()], nodes).map_err(io::Error::other)?;
        let founding = new_entry(entry(id, EntryPayload::Membership(membership)), Offset(0))?;
        self.log.append(&[founding]).map(drop).map_err(to_io)
    }

    /// Returns the voters of the log's latest membership. There are two sets during joint
    /// consensus, and none if the log is empty.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn voters(&self, checkpoint: Option<&Checkpoint>) -> io::Result<Vec<BTreeSet<ReplicaId>>> {
        let Some(last) = self.log.state().last else {
            return Ok(Vec::new());
        };
        let membership = self.newest_membership(last, checkpoint)?;
        Ok(membership
            .map(|membership| membership.get_joint_config().clone())
            .unwrap_or_default())
    }

    /// Calls [`LogStore::newest_membership`], on a disk thread if it has to read entries.
    async fn read_membership(
        &self,
        last: LogId,
        checkpoint: Option<&Checkpoint>,
    ) -> io::Result<Option<RaftMembership>> {
        if checkpoint.is_some_and(|checkpoint| checkpoint.id == last) {
            return self.newest_membership(last, checkpoint);
        }
        let checkpoint = checkpoint.cloned();
        self.run_blocking(Lane::Read, move |store| {
            store.newest_membership(last, checkpoint.as_ref())
        })
        .await
    }

    /// Returns the membership in effect at the end of the log. Searches the entries after the
    /// checkpoint, and falls back to the checkpoint's membership.
    fn newest_membership(
        &self,
        last: LogId,
        checkpoint: Option<&Checkpoint>,
    ) -> io::Result<Option<RaftMembership>> {
        let state = self.log.state();
        let purged = state.purged.map_or(RaftIndex(0), |id| id.index.next());
        let start = checkpoint
            .map_or(purged, |checkpoint| checkpoint.id.index.next())
            .max(purged);
        if let Some(stored) = self.last_membership_in(start.0..last.index.next().0)? {
            return Ok(Some(stored.membership().clone()));
        }

        let described = checkpoint
            .map(|checkpoint| decode_stored_membership(&checkpoint.membership))
            .transpose()?;
        Ok(described.map(|stored| stored.membership().clone()))
    }

    /// Returns the last membership entry after `committed`, which must not be below the purge
    /// point.
    pub(super) async fn membership_after(
        &self,
        committed: Option<LogId>,
    ) -> io::Result<Option<RaftStoredMembership>> {
        let range = self.resolve(&(committed.map_or(0, |id| id.index.0 + 1)..));
        if range.is_empty() {
            return Ok(None);
        }
        self.run_blocking(Lane::Read, move |store| store.last_membership_in(range))
            .await
    }

    fn last_membership_in(
        &self,
        range: std::ops::Range<u64>,
    ) -> io::Result<Option<RaftStoredMembership>> {
        let step = u64::try_from(SUMMARIES_PER_READ).expect("a constant fits");
        let mut end = range.end;
        while end > range.start {
            let begin = range.start.max(end.saturating_sub(step));
            for entry in self.summaries(begin..end)?.into_iter().rev() {
                if let EntryPayload::Membership(membership) = entry.payload {
                    return Ok(Some(RaftStoredMembership::new(
                        Some(entry.log_id),
                        membership,
                    )));
                }
            }
            end = begin;
        }
        Ok(None)
    }

    /// Runs blocking work on the disk's thread pool.
    ///
    /// Futures of rare paths are boxed here and below, because openraft copies its enclosing future
    /// a dozen times per entry.
    fn run_blocking<T: Send + 'static>(
        &self,
        lane: Lane,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, io::Result<T>> {
        let store = self.clone();
        Box::pin(async move {
            on_disk(&store.log.disk(), lane, move || work(&store))
                .await
                .map_err(io::Error::other)?
        })
    }

    /// Waits for a corrupt entry to be repaired, if this log supports online repair. Returning the
    /// read error immediately would stop the Raft core.
    async fn wait_for_repair(&self, index: RaftIndex) -> io::Result<()> {
        let until = Instant::now() + REPAIR_TIMEOUT;
        loop {
            let read = self
                .run_blocking(Lane::Read, move |store| {
                    Ok(store.log.summaries(index..index.next(), 1))
                })
                .await?;
            match read {
                Err(LogError::Damaged(_))
                    if self.log.repairs_corruption() && Instant::now() < until =>
                {
                    tokio::time::sleep(REPAIR_POLL_INTERVAL).await;
                }
                read => return read.map(drop).map_err(to_io),
            }
        }
    }

    /// Reads entries from disk for a follower, subject to the read budget for the follower's broker
    /// (`transport::read_budget`). Waits for a corrupt range to be repaired, and returns no entries
    /// if it is not repaired in time.
    async fn read_within_budget(
        &self,
        range: std::ops::Range<RaftIndex>,
    ) -> io::Result<Vec<StoredEntry>> {
        let until = Instant::now() + REPAIR_TIMEOUT;
        let mut max_bytes = read_budget::portion(STORED_BYTES_PER_READ);
        loop {
            let committed = self
                .log
                .committed()
                .map_or(0, |committed| committed.index.0);
            let turn = read_budget::turn(max_bytes, committed.saturating_sub(range.start.0)).await;
            let (log, wanted) = (Arc::clone(&self.log), range.clone());
            let read = move || match log.size_at(wanted.start)? {
                size if size > max_bytes => Ok(Err(size)),
                _ => log.read_entries(wanted, max_bytes).map(Ok),
            };

            match on_disk(&self.log.disk(), Lane::Read, read)
                .await
                .map_err(io::Error::other)?
            {
                Ok(Ok(mut stored)) => {
                    let bytes = stored.iter().map(|entry| body_bytes(&entry.body)).sum();
                    turn.keep(bytes, stored.iter_mut().map(|entry| entry.body.bytes_mut()));
                    return Ok(stored);
                }
                // The first entry alone exceeds the limit, so retry with a budget of that entry's
                // size.
                Ok(Err(size)) => max_bytes = size,
                Err(LogError::Damaged(_))
                    if self.log.repairs_corruption() && Instant::now() < until =>
                {
                    drop(turn);
                    tokio::time::sleep(REPAIR_POLL_INTERVAL).await;
                }
                Err(LogError::Damaged(_)) => return Ok(Vec::new()),
                Err(error) => return Err(to_io(error)),
            }
        }
    }

    /// Logs once that a follower needs an entry that this replica cannot read, and delays the next
    /// attempt. The follower is stuck until a replica that has the entry becomes the leader, or
    /// until the start of the log moves past the entry.
    async fn report_unreadable_entry(&self, index: u64) {
        if !self.said_unsent.swap(true, Ordering::Relaxed) {
            tracing::error!(
                partition = %self.id, entry = index, last = ?self.log.state().last,
                "a follower cannot catch up because the next entry that it needs is lost on this replica; the partition continues without the follower. \
                To recover, delete the records up to the lost entry (by retention or kafka-delete-records) and restart this broker"
            );
        }
        tokio::time::sleep(UNREADABLE_ENTRY_BACKOFF).await;
    }

    fn summaries(&self, range: std::ops::Range<u64>) -> io::Result<Vec<RaftEntry>> {
        let mut out = Vec::new();
        let mut next = range.start;
        while next < range.end {
            let wanted = RaftIndex(next)..RaftIndex(range.end);
            let part = self
                .log
                .summaries(wanted, SUMMARIES_PER_READ)
                .map_err(to_io)?;
            assert!(
                !part.is_empty(),
                "reading a non-empty range must return entries or an error"
            );
            next += u64::try_from(part.len()).expect("a count fits");
            for summary in part {
                out.push(summary_entry(summary)?);
            }
        }
        Ok(out)
    }

    /// Returns entry summaries from the cache if they are recent, and otherwise from disk, waiting
    /// for any corruption to be repaired.
    pub(super) async fn summaries_after_repair(
        &self,
        range: std::ops::Range<u64>,
    ) -> io::Result<Vec<RaftEntry>> {
        if let Some(found) = self
            .log
            .cached_summaries(&(RaftIndex(range.start)..RaftIndex(range.end)), usize::MAX)
        {
            return found.into_iter().map(summary_entry).collect();
        }
        let wanted = range.clone();
        match self
            .run_blocking(Lane::Read, move |store| store.summaries(wanted))
            .await
        {
            Err(_) if self.log.repairs_corruption() => {
                self.wait_for_repair(RaftIndex(range.start)).await?;
                self.run_blocking(Lane::Read, move |store| store.summaries(range))
                    .await
            }
            read => read,
        }
    }

    /// Returns the entries in `range` that exist. A log may start after index 0 even if nothing has
    /// been purged.
    fn entries(&self, range: std::ops::Range<u64>) -> io::Result<Vec<RaftEntry>> {
        match self
            .log
            .summaries(RaftIndex(range.start)..RaftIndex(range.end), 1)
        {
            Err(LogError::NoSuchEntries { has, .. }) => {
                let there = range.start.max(has.start.0)..range.end.min(has.end.0);
                if there.is_empty() {
                    Ok(Vec::new())
                } else {
                    self.summaries(there)
                }
            }
            _ => self.summaries(range),
        }
    }

    /// Returns the log id of the entry in `range`, if the range contains exactly one entry and that
    /// entry is applied.
    fn id_if_applied(&self, range: &std::ops::Range<u64>) -> Option<LogId> {
        let index = RaftIndex(range.start);
        let ids = self
            .log
            .last_ids(index..=index)
            .filter(|_| Some(index) <= self.applied && range.end == range.start + 1)?;
        ids.first().copied()
    }

    fn resolve(&self, range: &impl RangeBounds<u64>) -> std::ops::Range<u64> {
        let state = self.log.state();
        let first = state.purged.map_or(0, |id| id.index.0 + 1);
        let end = state.last.map_or(first, |id| id.index.0 + 1);
        let start = match range.start_bound() {
            Bound::Included(at) => *at,
            Bound::Excluded(at) => at + 1,
            Bound::Unbounded => first,
        };
        let stop = match range.end_bound() {
            Bound::Included(at) => at + 1,
            Bound::Excluded(at) => *at,
            Bound::Unbounded => end,
        };
        start.max(first)..stop.min(end)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    /// Returns entries with headers only. openraft calls this at startup to find memberships and
    /// reapply entries, never for replication.
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        let range = self.resolve(&range);
        if range.is_empty() {
            return Ok(Vec::new());
        }
        // A starting core reads the first entry only for its id. Avoid the disk read, because that
        // entry may be cold or corrupt.
        if let Some(id) = self.id_if_applied(&range) {
            return Ok(vec![entry(id, EntryPayload::Blank)]);
        }
        self.run_blocking(Lane::Read, move |store| store.entries(range))
            .await
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        self.stored_vote()
    }

    /// Looks up the ids in the epoch table, because openraft's default search reads an entry for
    /// each term.
    async fn get_key_log_ids(
        &mut self,
        range: RangeInclusive<RaftLogId>,
    ) -> Result<Vec<RaftLogId>, io::Error> {
        let (first, last) = (range.start().index(), range.end().index());
        if let Some(ids) = self.log.last_ids(RaftIndex(first)..=RaftIndex(last)) {
            return Ok(ids.into_iter().map(raft_log_id).collect());
        }
        let mut ids: Vec<RaftLogId> = Vec::new();
        for entry in self
            .run_blocking(Lane::Read, move |store| store.summaries(first..last + 1))
            .await?
        {
            if ids
                .last()
                .is_some_and(|id| id.committed_leader_id() == entry.log_id.committed_leader_id())
            {
                ids.pop();
            }
            ids.push(entry.log_id);
        }
        Ok(ids)
    }

    /// Reads entries for a follower, from the cache or from disk within the read budget. If the
    /// first entry is lost or corrupt, returns no entries, and openraft sends a heartbeat instead.
    /// An error would stop this leader and then its successor.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        if probe::withholds(&self.log, start) {
            return Ok(Vec::new());
        }
        let range = RaftIndex(start)..RaftIndex(end.min(start + ENTRIES_PER_REQUEST));
        let stored = match self
            .log
            .cached_entries(&range, STORED_BYTES_PER_READ)
            .map_err(to_io)?
        {
            Some(stored) => stored,
            None => Box::pin(self.read_within_budget(range)).await?,
        };
        let there = stored.into_iter().take_while(|entry| !is_lost(entry));
        let entries: Vec<RaftEntry> = there.map(stored_entry).collect::<io::Result<_>>()?;
        if entries.is_empty() {
            Box::pin(self.report_unreadable_entry(start)).await;
        }
        Ok(entries)
    }

    /// Streams the headers of entries to apply. Reads them in chunks so that a long catch-up uses
    /// little memory.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<RaftEntry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let range = self.resolve(&range);
        let indexes = RaftIndex(range.start)..RaftIndex(range.end);
        if !range.is_empty()
            && let Some(cached) = self.log.cached_summaries(&indexes, usize::MAX)
        {
            return Either::Left(stream::iter(cached.into_iter().map(summary_entry)));
        }

        let store = self.clone();
        let step = u64::try_from(SUMMARIES_PER_READ).expect("a constant fits");
        let state = (store, range, Vec::new().into_iter());
        let steps = stream::unfold(state, move |(store, mut range, mut buffer)| async move {
            let item = match buffer.next() {
                Some(entry) => Some(Ok(entry)),
                None if range.is_empty() => None,
                None => {
                    let end = range.end.min(range.start + step);
                    match store.summaries_after_repair(range.start..end).await {
                        Ok(entries) => {
                            range.start = end;
                            buffer = entries.into_iter();
                            buffer.next().map(Ok)
                        }
                        Err(error) => {
                            range.start = range.end;
                            Some(Err(error))
                        }
                    }
                }
            };
            item.map(|item| (item, (store, range, buffer)))
        });
        Either::Right(Box::pin(steps))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.log.state();
        let purged = state.purged.map(raft_log_id);
        Ok(LogState {
            last_purged_log_id: purged,
            last_log_id: state.last.map(raft_log_id).or(purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        self.direct.before_change()?;
        if let Some(wakeups) = &self.wakeups {
            wakeups.acks.record_vote(Term(vote.leader_id.term));
        }
        if let Some((node, me)) = &self.node
            && vote.committed
            && vote.leader_id.voted_for == *me
        {
            // The core appends nothing as the leader before this vote is saved.
            let term = Term(vote.leader_id.term);
            node.await_promises(self.id, term).await;
        }
        if self.flusher.flaws.has(Flaw::VoteNotStored) && self.id != PartitionId::CONTROLLER {
            return Ok(());
        }
        let (done, durable) = tokio::sync::oneshot::channel();
        let done = Box::new(move |outcome| drop(done.send(outcome)));
        self.journal.put_vote(self.id, encode_vote(vote), done);
        // openraft treats a saved vote as proof that all earlier appends are durable, and reports
        // them as such to the leader. Wait for the log's sync too, which may take longer than the
        // journal's.
        let (voted, settled) = tokio::join!(durable, self.flusher.await_pending());
        voted.unwrap_or_else(|_| Err(io::Error::other("the journal is closed")))?;
        // The group of a closed log may have been removed since.
        assert!(
            self.journal.vote(self.id) == Some(encode_vote(vote)) || self.log.is_closed(),
            "vote-lost: the journal lacks the saved vote {vote:?}"
        );
        settled
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> Result<(), io::Error> {
        // The core calls this on every commit, so only update memory. The log persists
        // min(committed, flushed) along with its flushed marks.
        if let Some(committed) = committed {
            self.log.save_committed(log_id(&committed));
            if let Some(wakeups) = &self.wakeups {
                wakeups.set_committed(committed.index());
            }
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<RaftLogId>, io::Error> {
        // Clamp to the end of the recovered log, because openraft refuses to start if the committed
        // entry is missing.
        let committed = self.journal.group(self.id).committed;
        Ok(committed
            .zip(self.log.state().last)
            .map(|(committed, last)| committed.min_index(last))
            .map(raft_log_id))
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: SmallVec<RaftEntry, 1> = entries.into_iter().collect();
        if let Some(known) = self.direct.before_append(&entries)? {
            let done = self.report_flush(callback, None);
            self.flusher
                .appended_again(known.last, known.must_sync, done);
            return Ok(());
        }
        let is_membership = |it: &&RaftEntry| matches!(it.payload, EntryPayload::Membership(_));
        if let (Some(entry), Some(wakeups)) = (entries.iter().rfind(is_membership), &self.wakeups) {
            wakeups.acks.record_membership(log_id(&entry.log_id).index);
        }

        let PreparedAppend {
            entries,
            records,
            bytes,
            must_sync,
            is_proposed_records,
        } = prepare_append(entries, self.log.state().log_end_offset)?;
        let Some(last) = entries.last().map(|entry| entry.id.index) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };

        self.flusher.before_append();
        // Space is almost always reserved already. Creating a file or allocating more space can
        // take as long as a sync, so that runs on a disk thread.
        match self.log.try_append(&entries) {
            Some(appended) => appended.map_err(to_io)?,
            None => {
                self.run_blocking(Lane::Write, move |store| {
                    store.log.append(&entries).map_err(to_io)
                })
                .await?
            }
        };

        let done = self.report_flush(callback, is_proposed_records.then_some(last.0));
        self.flusher
            .appended(last, (records, bytes), must_sync, done);
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> Result<(), io::Error> {
        self.direct.before_change()?;
        let from = last.map_or(0, |last| last.index() + 1);
        self.run_blocking(Lane::Write, move |store| {
            let truncated = store.log.truncate_from(RaftIndex(from));
            truncated.map_err(explain_truncation)
        })
        .await
    }

    async fn purge(&mut self, upto: RaftLogId) -> Result<(), io::Error> {
        self.log.purge(log_id(&upto)).map_err(to_io)?;
        // The purge point is at or below the log start offset, the local start offset or the end of
        // the compacted range, so clients never read the segments before it.
        self.log.delete_before(Offset(i64::MAX));
        Ok(())
    }
}

/// Adds the cause to a refused truncation of committed entries.
fn explain_truncation(error: LogError) -> io::Error {
    match error {
        LogError::TruncateCommitted { .. } => io::Error::other(format!(
            "{error}, but the leader has lost them; this replica may have the only copy"
        )),
        other => to_io(other),
    }
}

fn to_io(error: LogError) -> io::Error {
    match error {
        LogError::Io(error) => error,
        other => io::Error::other(other),
    }
}

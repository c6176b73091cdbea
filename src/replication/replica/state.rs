//! An open replica: its watermarks, configs, retention and commands.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{Offset, PartitionId, ProducerId, Term, Timestamp};
use ottla_base::sync::{Mutex, order};
use ottla_bucket::ArchiveReader;
use ottla_flush::Flusher;
use ottla_flush::blocking::on_disk;
use ottla_log::cleaned::CompactionTarget;
use ottla_log::disk::Lane;
use ottla_log::retention::{NewLogStart, new_log_start};
use ottla_log::{Log, LogConfig, LogError, SegmentInfo};
use ottla_metrics::TopicTraffic;
use ottla_protocol::batch::BatchHeader;
use ottla_raft::Group;
use ottla_raft::reserve::Purpose;
use ottla_state::compaction_status::CompactionStatus;
use ottla_state::partition::{Command, PartitionState};
use ottla_state::producer_state::ExpiredProducer;
use ottla_state::topic_config::{Durability, TopicConfig};
use ottla_state::transaction_state::TransactionalProducer;
use ottla_state::{CommittedEntry, Payload, StateMachine};
use tokio::time::{Duration, Instant};

use crate::proposals::ProposalTracker;
use crate::publisher::Publisher;
use crate::request_queue::RequestQueue;
use crate::submission::{CommandRequest, Request, Submission, SubmitError};
use crate::watermarks;
use crate::watermarks::Watermarks;

/// For this long after a replica opens, an unknown producer must start at sequence number 0.
pub(super) const NEW_FOR: Duration = Duration::from_secs(1);

/// Local retention deletes whole segments, and a new replica copies them.
const TIERED_SEGMENT_BYTES_MAX: i64 = 128 << 20;

/// A partition's replica on this broker.
pub struct Replica {
    /// The reference that a new leader task gets.
    pub(super) this: Weak<Self>,
    pub(super) id: PartitionId,
    pub(super) opened: Instant,
    pub(super) group: Group,
    pub(super) machine: Arc<Mutex<PartitionState, order::Partition>>,
    pub(super) published: Arc<Publisher>,
    pub(super) requests: RequestQueue<Request>,
    pub(super) proposals: ProposalTracker,
    /// Set when the leader task handles a batch.
    pub(super) is_written: AtomicBool,
    /// Set while the leader task must hold its requests until an election ends.
    pub(super) awaits_election: AtomicBool,
    /// Set for a mirror until it is seen to be promoted, so that other partitions take no lock.
    pub(super) may_be_mirror: AtomicBool,
    /// The term in which this leader waits to demote the partition, or 0.
    pub(super) demoting_in: AtomicU64,
    pub(super) compaction_pauses: AtomicU8,
    pub(super) flusher: Arc<Flusher>,
    pub(super) config: Mutex<Arc<TopicConfig>, order::Config>,
    pub(super) compaction: Mutex<CompactionStatus>,
    pub(super) traffic: Arc<TopicTraffic>,
    pub(super) flaws: Flaws,
    /// Whether this is a coordinator partition, which only needs the log after its last snapshot.
    pub(super) coordinates: bool,
    pub(super) archive_reader: OnceLock<Arc<ArchiveReader>>,
}

impl Replica {
    /// Sets the term in which this replica serves as leader, or `None` if it does not serve. Wakes
    /// the fetches that are waiting on the partition.
    pub fn serves(&self, term: Option<Term>) {
        self.published.marks.update(|marks| marks.term = term);
    }

    /// Returns whether this is a coordinator partition.
    #[must_use]
    pub fn coordinates(&self) -> bool {
        self.coordinates
    }

    /// Returns the current term if this replica may propose, meaning that it is the leader and has
    /// applied all entries of earlier terms.
    #[must_use]
    pub fn term_to_propose(&self) -> Option<Term> {
        // Proposing needs no lease, because a deposed leader cannot commit anything.
        self.group
            .term()
            .filter(|term| self.published.blank() == Some(*term))
    }

    /// Returns the partition id.
    #[must_use]
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// Returns the traffic counters of the partition's topic.
    #[must_use]
    pub fn traffic(&self) -> &Arc<TopicTraffic> {
        &self.traffic
    }

    /// Returns the partition's log.
    #[must_use]
    pub fn log(&self) -> &Arc<Log> {
        self.group.log()
    }

    /// Returns the partition's Raft group.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// Returns the partition's state machine.
    #[must_use]
    pub fn machine(&self) -> &Arc<Mutex<PartitionState, order::Partition>> {
        &self.machine
    }

    /// Returns the watermarks that readers currently see. The term is `None` if this replica is not
    /// serving or a sync has failed.
    #[must_use]
    pub fn watermarks(&self) -> Watermarks {
        self.watermarks_at(Instant::now(), None)
    }

    /// Like [`Replica::watermarks`], but checks the lease at `now`, which must not be earlier than
    /// the arrival of the request. If `subscriber` is given, its token is added to its list on the
    /// next change of the watermarks.
    #[must_use]
    pub fn watermarks_at(
        &self,
        now: Instant,
        subscriber: Option<(&Arc<watermarks::ReadyList>, usize)>,
    ) -> Watermarks {
        self.watermarks_as(0, now, subscriber)
    }

    /// Like [`Replica::watermarks_at`]. A list that reads this replica under several names gives each an `alias`.
    #[must_use]
    pub fn watermarks_as(
        &self,
        alias: usize,
        now: Instant,
        subscriber: Option<(&Arc<watermarks::ReadyList>, usize)>,
    ) -> Watermarks {
        let published = &self.published;
        // Check the lease first, so that the watermarks read afterward include everything committed
        // while the lease was valid.
        let serving = published.node.serving_cached(&published.lease, now);
        let mut marks = match subscriber {
            Some((list, token)) => published.marks.subscribe_once_as(alias, list, token),
            None => published.marks.get(),
        };
        if self.flusher.is_dead() || serving != marks.term {
            marks.term = None;
        }
        if self.flaws.has(Flaw::StableOffsetEarly) {
            marks.transactions.first_open = None;
        }
        if self.flaws.has(Flaw::ServedPastHighWatermark) {
            marks.high_watermark = self.log().state().log_end_offset;
        }
        marks
    }

    /// Records a client's request. If the partition loses its leader, its election goes first.
    pub fn mark_in_use(&self, now: Instant) {
        self.published.node.note_use(&self.published.lease, now);
    }

    /// Returns the log start offset, whether or not this replica is serving.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.published.marks.get().log_start
    }

    /// Returns the first offset of the oldest open transaction, whether or not this replica is
    /// serving.
    #[must_use]
    pub fn first_open_transaction(&self) -> Option<Offset> {
        self.published.marks.get().transactions.first_open
    }

    /// Like [`Log::end_offset_for_epoch`], but also knows the leader's epoch before that epoch has
    /// an entry.
    #[must_use]
    pub fn end_offset_for_epoch(&self, epoch: Term) -> Option<(Term, Offset)> {
        // A consumer that comes from a link's source has one of that cluster's epochs.
        if let Some((term, offset)) = self.promotion()
            && epoch < term
            && !self.flaws.has(Flaw::LinkEpochsNotEnded)
        {
            return Some((epoch, offset));
        }
        // Read the log end first. If the lookup then fails, no later epoch had begun.
        let end = self.log().state();
        self.log().end_offset_for_epoch(epoch).or_else(|| {
            let current = self.group.term().filter(|current| epoch <= *current)?;
            let found = if epoch == current {
                current
            } else {
                end.last?.term
            };
            Some((found, end.log_end_offset))
        })
    }

    /// Like [`Log::epoch_at`], but also knows the leader's epoch before that epoch has an entry.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<Term> {
        let is_end = offset >= self.log().state().log_end_offset;
        let current = self.group.term().filter(|_| is_end);
        current.or_else(|| self.log().epoch_at(offset))
    }

    /// Returns the current term if this replica is serving as leader.
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        self.watermarks().term
    }

    /// Subscribes `list` to watermark changes, and returns the current watermarks.
    #[must_use]
    pub fn subscribe(&self, list: &Arc<watermarks::ReadyList>, token: usize) -> Watermarks {
        self.published.marks.subscribe(list, token)
    }

    /// Records that a batch was rejected with a retriable error before it reached the leader task.
    /// Until that batch is retried, the producer's later batches are neither accepted nor rejected
    /// as out of order.
    pub fn expect_retry(&self, header: &BatchHeader) {
        self.proposals.leader.lock().expect_retry(header);
    }

    /// Returns whether the replica was opened very recently in a multi-broker cluster. The replica
    /// has no record of batches that were rejected before it opened.
    pub(super) fn is_new(&self) -> bool {
        self.published.node.has_peers() && self.opened.elapsed() < NEW_FOR
    }

    /// Submits a batch to the partition. Waits while the queue is full, so that a connection's
    /// batches stay in order.
    pub async fn submit(&self, submission: Submission) {
        self.submit_for(submission, Purpose::Records).await;
    }

    pub(super) async fn submit_for(&self, submission: Submission, purpose: Purpose) {
        if let Err(error) = self.check_writable(&submission) {
            return (submission.done)(Err(error));
        }
        self.enqueue(Request::Batch(submission, purpose)).await;
    }

    /// Rejects a batch while only a restore or a cluster link may write to the partition.
    #[inline]
    pub(super) fn check_writable(&self, submission: &Submission) -> Result<(), SubmitError> {
        if self.is_restoring() {
            self.expect_retry(&submission.header);
            return Err(SubmitError::NotLeader);
        }
        if self.is_mirror() || (self.is_demoting() && !submission.header.is_control()) {
            return Err(self.mirror_refusal(submission));
        }
        Ok(())
    }

    /// Advances the log start offset to `offset` and waits until the change is committed. Used by
    /// DeleteRecords and retention. An offset at or below the current log start offset succeeds and
    /// has no effect.
    ///
    /// # Errors
    /// Fails if this replica is not the leader, the disk is full, or the outcome is unknown.
    pub async fn move_log_start(&self, offset: Offset) -> Result<(), SubmitError> {
        if self.flaws.has(Flaw::LogStartNotReplicated) {
            self.move_log_start_here(offset);
            return Ok(());
        }
        self.command(Command::LogStart(offset).encode()).await
    }

    fn move_log_start_here(&self, offset: Offset) {
        let (what, id) = (
            Command::LogStart(offset).encode(),
            self.log().state().last.unwrap_or_default(),
        );
        let log_start = {
            let mut machine = self.machine.lock();
            machine
                .apply(CommittedEntry {
                    id,
                    payload: Payload::Command(&what),
                })
                .map(|()| machine.log_start())
        };
        if let Ok(log_start) = log_start {
            self.published
                .marks
                .update(|marks| marks.log_start = log_start.max(marks.log_start));
        }
    }

    /// Proposes a command for the partition's state machine and waits until it is applied.
    ///
    /// # Errors
    /// Fails if this replica is not the leader, the disk is full, or the outcome is unknown.
    pub async fn command(&self, command: Bytes) -> Result<(), SubmitError> {
        self.submit_command(None, Purpose::Commands, command).await
    }

    /// Like [`Replica::command`], but proposes only in `term`. With [`Purpose::Records`], the
    /// command does not use the space held in reserve on a full disk.
    ///
    /// # Errors
    /// Fails like [`Replica::command`], or if the term has ended.
    pub async fn command_in_term(
        &self,
        term: Term,
        purpose: Purpose,
        command: Bytes,
    ) -> Result<(), SubmitError> {
        self.submit_command(Some(term), purpose, command).await
    }

    async fn submit_command(
        &self,
        term: Option<Term>,
        purpose: Purpose,
        body: Bytes,
    ) -> Result<(), SubmitError> {
        let (done, outcome) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        let request = CommandRequest {
            body,
            term,
            purpose,
            done,
        };
        self.enqueue(Request::Command(request)).await;
        outcome.await.unwrap_or(Err(SubmitError::NotLeader))
    }

    /// Returns the producers that have no open transaction, each with the offset of its last batch
    /// or marker.
    #[must_use]
    pub fn last_batches(&self) -> Vec<(ProducerId, Offset)> {
        self.machine.lock().expirable()
    }

    /// Returns the committed state of a transactional producer.
    #[must_use]
    pub fn transactional_producer(&self, id: ProducerId) -> Option<TransactionalProducer> {
        self.machine.lock().transactions().producer(id)
    }

    /// Removes the state of idle producers and waits until the removal is committed.
    ///
    /// # Errors
    /// Fails if this replica is not the leader, the disk is full, or the outcome is unknown.
    pub async fn expire_producers(&self, expired: Vec<ExpiredProducer>) -> Result<(), SubmitError> {
        self.command(Command::ExpireProducers(expired).encode())
            .await
    }

    /// Returns the topic config.
    #[must_use]
    pub fn config(&self) -> Arc<TopicConfig> {
        Arc::clone(&self.config.lock())
    }

    /// Updates the topic config. The change takes effect with the next batch.
    pub fn configure(&self, config: Arc<TopicConfig>) {
        let mut present = self.config.lock();
        if *present != config {
            self.log()
                .reconfigure(log_config(&config).staggered(self.id()));
            self.group
                .flusher()
                .set_page_cache(config.durability == Durability::PageCache);
            set_flush_intervals(&self.group, &config);
            *present = config;
            drop(present);
            self.published.touch();
            self.published.housekeeping.notify_one();
        }
    }

    /// Like [`Replica::take_touched`], but does not clear the flag.
    #[must_use]
    pub fn is_touched(&self) -> bool {
        self.published.touched.load(Ordering::Relaxed) || self.group.flusher().has_flushed()
    }

    /// Returns whether any entry was flushed or applied, or the config changed, since the last call.
    #[must_use]
    pub fn take_touched(&self) -> bool {
        // A follower applies entries late, but must record its flushed mark on time.
        let has_flushed = self.group.flusher().take_flushed();
        self.published.touched.swap(false, Ordering::AcqRel) || has_flushed
    }

    /// Returns whether a batch was submitted since the last call.
    #[must_use]
    pub fn take_written(&self) -> bool {
        self.is_written.swap(false, Ordering::Relaxed)
    }

    /// Calls [`Group::hibernate`], and on success frees the leader's buffers and starts a flush of
    /// any unsynced records.
    pub async fn hibernate(&self) -> bool {
        if !self.group.hibernate().await {
            return false;
        }
        self.proposals.shrink();
        // Housekeeping only watches awake replicas for finished flushes.
        let flusher = self.group.flusher();
        if !flusher.has_synced_acks() || flusher.has_flushed() {
            self.published.touch();
        }
        true
    }

    /// Releases what a background task has loaded from the log, if this replica is hibernating.
    pub fn shrink_if_hibernating(&self) {
        if self.group.is_hibernating() {
            self.log().shrink();
        }
    }

    /// Like [`Replica::take_purgeable`], but does not clear the flag.
    #[must_use]
    pub fn is_purgeable(&self) -> bool {
        self.published.purgeable.load(Ordering::Relaxed)
    }

    /// Returns whether the log start offset has advanced since the last call, which means that the
    /// log below it can be purged.
    #[must_use]
    pub fn take_purgeable(&self) -> bool {
        self.published.purgeable.swap(false, Ordering::Relaxed)
    }

    /// Requests another purge if the entries before the active segment are not all applied, because
    /// that segment's roll has no checkpoint until then.
    pub fn repeat_purge_if_roll_is_ahead(&self) {
        let next = self.watermarks().applied.map(|it| it.index.next());
        if next < self.log().active_start().map(|(first, _)| first) {
            self.published.purgeable.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether the topic is or was compacted. Always `false` for coordinator partitions,
    /// which keep each key's latest value in checkpoints instead.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        !self.coordinates && (self.config().compact || self.cleaning().upto > Offset(0))
    }

    /// Returns the most recently committed compaction pass.
    #[must_use]
    pub fn cleaning(&self) -> CompactionTarget {
        self.machine.lock().compaction().cleaning()
    }

    /// Schedules a purge of the log in the next housekeeping round.
    pub fn purge_soon(&self) {
        self.published.purgeable.store(true, Ordering::Relaxed);
        self.published.touch();
    }

    /// Requests a compaction pass over all eligible records, including the active segment.
    pub fn request_cleaning(&self) {
        self.set_compaction_status(|status| status.requests = status.requests.saturating_add(1));
        self.published.touch();
        self.published.housekeeping.notify_one();
    }

    /// Returns the partition's compaction status.
    #[must_use]
    pub fn compaction_status(&self) -> CompactionStatus {
        CompactionStatus {
            size_bytes: self.log().size_bytes(),
            ..self.compaction.lock().clone()
        }
    }

    /// Applies `change` to the compaction status while holding its lock.
    pub fn set_compaction_status(&self, change: impl FnOnce(&mut CompactionStatus)) {
        change(&mut self.compaction.lock());
    }

    /// Rolls the active segment if it is old enough. Blocks, because it reads timestamps from the
    /// segment files.
    ///
    /// # Errors
    /// Fails on a log error other than a full disk.
    pub fn roll_by_age(&self, now: Timestamp) -> Result<(), LogError> {
        if !self.log().roll_due(now)? {
            return Ok(());
        }
        match self.log().roll() {
            // Ignore a full disk, because retention runs next and may free space.
            Ok(()) | Err(LogError::Full) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the log start offset that retention requires at `now`, if this replica is the leader
    /// and the offset would advance. Time-based retention only applies if `by_time` is set. Blocks,
    /// because it reads timestamps from the segment files.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn retention_due(
        &self,
        now: Timestamp,
        by_time: bool,
    ) -> Result<Option<NewLogStart>, LogError> {
        self.retention_due_in_round(now, by_time, true)
    }

    /// Like [`Replica::retention_due`], but `retention.bytes=0` only deletes the active segment if
    /// `may_empty` is set.
    pub fn retention_due_in_round(
        &self,
        now: Timestamp,
        by_time: bool,
        may_empty: bool,
    ) -> Result<Option<NewLogStart>, LogError> {
        self.retention_due_keeping(now, by_time, may_empty, None)
    }

    /// Like [`Replica::retention_due_in_round`], but time-based retention keeps the records from
    /// `kept_from` on.
    pub fn retention_due_keeping(
        &self,
        now: Timestamp,
        by_time: bool,
        may_empty: bool,
        kept_from: Option<Offset>,
    ) -> Result<Option<NewLogStart>, LogError> {
        if self.term().is_none() {
            return Ok(None);
        }

        let config = self.config();
        let log = self.log();
        let marks = self.watermarks();
        if self.coordinates {
            // A coordinator's snapshots contain its whole state. Keep one segment's worth of log
            // for operators to inspect.
            let bytes = u64::try_from(config.segment_bytes).ok();
            return new_log_start(
                &log.segments(),
                marks.log_start,
                marks.high_watermark,
                bytes,
                |_| Ok(false),
            );
        }
        // Retention in both tiers is part of the archive's maintenance. A mirror follows its source.
        if !config.delete || self.tiered_end().is_some() || self.is_mirror() {
            return Ok(None);
        }

        let bytes = config
            .retention_bytes
            .and_then(|bytes| u64::try_from(bytes).ok());
        let bytes = bytes.map(|bytes| bytes.max(u64::from(!may_empty)));
        let ms = config.retention_ms.filter(|ms| by_time && *ms >= 0);
        let oldest = ms.map(|ms| Timestamp(now.0.saturating_sub(ms)));
        let is_old = |segment: &SegmentInfo| {
            let oldest =
                oldest.filter(|_| kept_from.is_none_or(|kept| segment.next_offset <= kept));
            oldest.map_or(Ok(false), |oldest| log.is_older(segment, oldest))
        };
        new_log_start(
            &log.readable_segments(),
            marks.log_start,
            marks.high_watermark,
            bytes,
            is_old,
        )
        .map(|due| self.hold_for_failover(due?, now))
    }

    /// Rolls the active segment so that it can be deleted, if the log start offset or the local start
    /// offset has passed all of it, or compaction has passed part of it. Blocks.
    ///
    /// # Errors
    /// Fails on a log error. Housekeeping then retries in its next round.
    pub fn roll_below_log_start(&self) -> Result<(), LogError> {
        let marks = self.watermarks();
        let state = self.log().state();
        // With `retention.bytes=0`, also roll a partially deleted segment, so that the next round
        // can delete the rest of it.
        let emptied = if self.config().retention_bytes == Some(0) {
            marks.log_start
        } else {
            Offset(0)
        };
        let removed_below = self.log().cleaned().cut_limit.max(emptied);
        let has_removed = self
            .log()
            .active_start()
            .is_some_and(|(_, first)| first < removed_below);
        let start = marks.log_start.max(marks.local_start);
        if !has_removed && (start == Offset(0) || start != state.log_end_offset) {
            return Ok(());
        }
        self.log()
            .roll()
            .inspect_err(|_| self.published.purgeable.store(true, Ordering::Relaxed))
    }

    /// Returns whether full disks on followers would prevent a new batch from reaching a majority.
    pub fn has_full_followers(&self) -> bool {
        let node = &self.published.node;
        let can_write = |broker| node.is_alive(broker) && node.can_write(broker);
        (node.full_disks).block_majority_of(node.me(), || self.group.members().voters, can_write)
    }

    /// Closes a leader like [`Self::close`], and drops the entries of `term` that are not committed.
    /// Returns whether there were any.
    ///
    /// # Errors
    /// Fails if the log cannot be truncated.
    pub async fn close_without_tail(&self, term: Term) -> std::io::Result<bool> {
        self.published.node.close(self.id);
        self.published.marks.update(|marks| marks.term = None);
        let dropped = self.group.stop_without_tail(term).await;
        self.close().await;
        dropped
    }

    /// Stops the replica. Pending requests fail with a retriable error.
    pub async fn close(&self) {
        self.published.node.close(self.id);
        self.published.marks.update(|marks| marks.term = None);
        self.group.stop().await;
        self.flusher.finish_deletions(Some(self.id)).await;
        // Wait for the log to close. Until then a thread may still create a file, which the next
        // replica to open this log would miss.
        close_log(self.log()).await;
    }
}

/// Closes a log with [`Log::close`], and waits for any segment swap in progress.
pub async fn close_log(log: &Arc<Log>) {
    if !log.try_close() {
        let ending = Arc::clone(log);
        // The error can be ignored, because a stopped disk accepts no more writes.
        let _ = on_disk(&log.disk(), Lane::Write, move || ending.close()).await;
    }
    let (tell, swapped) = tokio::sync::oneshot::channel::<()>();
    log.after_swap(Box::new(move || drop(tell)));
    drop(swapped.await);
}

pub(super) fn set_flush_intervals(group: &Group, config: &TopicConfig) {
    let least = |number: i64| u64::try_from(number).unwrap_or(0);
    group
        .flusher()
        .set_intervals(least(config.flush_messages), least(config.flush_ms));
}

/// Returns the segment settings for a topic config.
#[must_use]
pub fn log_config(config: &TopicConfig) -> LogConfig {
    let segment_bytes = match config.tiering.is_enabled {
        true => config.segment_bytes.min(TIERED_SEGMENT_BYTES_MAX),
        false => config.segment_bytes,
    };
    LogConfig {
        segment_bytes: u64::try_from(segment_bytes).expect("a checked config is positive"),
        segment_ms: config.segment_ms,
        segment_jitter_ms: config.segment_jitter_ms,
    }
}

//! An open replica: its watermarks, configs, retention and commands.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Duration, Instant};

use super::compaction_status::CompactionStatus;
use super::leader::Leader;
use super::publisher::Publisher;
use super::submission::{Request, Submission, SubmitError};
use super::watermarks::{self, Watermarks};
use crate::flaws::{Flaw, Flaws};
use crate::ids::{Offset, PartitionId, ProducerId, Term, Timestamp};
use crate::log::cleaned::Cleaning;
use crate::log::disk::Lane;
use crate::log::retention::{NewLogStart, new_log_start};
use crate::log::{Log, LogConfig, LogError, SegmentInfo};
use crate::machine::partition::{Command, PartitionMachine};
use crate::machine::producer_state::Expired;
use crate::machine::topic_config::{Durability, TopicConfig};
use crate::machine::transaction_state::TransactionalProducer;
use crate::machine::{Committed, Machine, Payload};
use crate::protocol::batch::BatchHeader;
use crate::raft::blocking::on_disk;
use crate::raft::reserve::Purpose;
use crate::raft::{Flusher, Group};
use crate::sync::{Mutex, order};

/// For so long after a replica was opened, an unknown producer has to begin with its first batch.
pub(super) const NEW_FOR: Duration = Duration::from_secs(1);

/// One partition on this broker.
pub struct Replica {
    pub(super) id: PartitionId,
    pub(super) opened: Instant,
    pub(super) group: Group,
    pub(super) machine: Arc<Mutex<PartitionMachine, order::Partition>>,
    pub(super) published: Arc<Publisher>,
    pub(super) requests: mpsc::Sender<Request>,
    pub(super) leader: Arc<Mutex<Leader, order::Leader>>,
    pub(super) flusher: Arc<Flusher>,
    pub(super) config: Mutex<Arc<TopicConfig>, order::Config>,
    pub(super) compaction: Mutex<CompactionStatus>,
    pub(super) flaws: Flaws,
    /// Whether its machine is a coordinator's. Only the log behind the last snapshot is needed then.
    pub(super) coordinates: bool,
}

impl Replica {
    /// Sets the term in which this replica leads and serves, if it does. Wakes the fetches that wait for the partition.
    pub fn serves(&self, term: Option<Term>) {
        self.published.marks.update(|marks| marks.term = term);
    }

    /// Returns whether its machine is a coordinator's.
    #[must_use]
    pub fn coordinates(&self) -> bool {
        self.coordinates
    }

    /// Returns the term in which this replica may propose: it was elected, and has applied all earlier commits.
    #[must_use]
    pub fn term_to_propose(&self) -> Option<Term> {
        // A lease is not needed for this: Raft commits nothing in a term that is over.
        self.group.term().filter(|term| self.published.blank() == Some(*term))
    }

    /// The partition.
    #[must_use]
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// The partition's log.
    #[must_use]
    pub fn log(&self) -> &Arc<Log> {
        self.group.log()
    }

    /// The partition's group.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// The state that the partition's committed entries fold into.
    #[must_use]
    pub fn machine(&self) -> &Arc<Mutex<PartitionMachine, order::Partition>> {
        &self.machine
    }

    /// Returns what readers may see now; without a term once a sync has failed.
    #[must_use]
    pub fn watermarks(&self) -> Watermarks {
        // The lease is checked first: the marks below then have all that was committed while it held.
        let serving = self.published.node.serving(self.id);
        let mut marks = self.published.marks.get();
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

    /// The first offset that readers may still read, whether this replica serves or not.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.published.marks.get().log_start
    }

    /// Returns the term in which this replica serves, if it does.
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        self.watermarks().term
    }

    /// Subscribes `list` to moves of the watermarks.
    #[must_use]
    pub fn subscribe(&self, list: &Arc<watermarks::ReadyList>, token: usize) -> Watermarks {
        self.published.marks.subscribe(list, token)
    }

    /// Notes that a batch was refused with a retriable error before it came to the leader. Later batches of its
    /// producer are neither taken nor refused as out of order before it has come again.
    pub fn send_back(&self, header: &BatchHeader) {
        self.leader.lock().send_back(header);
    }

    /// Returns whether the replica was opened a moment ago, among others. Batches refused before left no note here.
    pub(super) fn is_new(&self) -> bool {
        self.opened.elapsed() < NEW_FOR && self.published.node.has_peers()
    }

    /// Hands a batch to the partition. Waits while the queue is full, so that one connection's batches stay in order.
    pub async fn submit(&self, submission: Submission) {
        self.submit_for(submission, Purpose::Records).await;
    }

    pub(super) async fn submit_for(&self, submission: Submission, purpose: Purpose) {
        if let Err(mpsc::error::SendError(Request::Batch(refused, _))) =
            self.requests.send(Request::Batch(submission, purpose)).await
        {
            (refused.done)(Err(SubmitError::NotLeader));
        }
    }

    /// Moves log start to `offset` (DeleteRecords, retention) and waits until the move is committed.
    ///
    /// # Errors
    /// As for a batch. Moving to or below the present log start succeeds and changes nothing.
    pub async fn move_log_start(&self, offset: Offset) -> Result<(), SubmitError> {
        if self.flaws.has(Flaw::LogStartNotReplicated) {
            self.move_log_start_here(offset);
            return Ok(());
        }
        self.command(Command::LogStart(offset).encode()).await
    }

    fn move_log_start_here(&self, offset: Offset) {
        let (what, id) = (Command::LogStart(offset).encode(), self.log().state().last.unwrap_or_default());
        let log_start = {
            let mut machine = self.machine.lock();
            machine.apply(Committed { id, payload: Payload::Command(&what) }).map(|()| machine.log_start())
        };
        if let Ok(log_start) = log_start {
            self.published.marks.update(|marks| marks.log_start = log_start.max(marks.log_start));
        }
    }

    /// Proposes a command for the partition's machine and waits until it is applied.
    ///
    /// # Errors
    /// As for a batch.
    pub async fn command(&self, command: Bytes) -> Result<(), SubmitError> {
        let (done, outcome) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        if self.requests.send(Request::Command(command, done)).await.is_err() {
            return Err(SubmitError::NotLeader);
        }
        outcome.await.unwrap_or(Err(SubmitError::NotLeader))
    }

    /// The producers without an open transaction, each with the offset of its last batch or marker.
    #[must_use]
    pub fn last_batches(&self) -> Vec<(ProducerId, Offset)> {
        self.machine.lock().expirable()
    }

    /// What is committed of a transactional producer.
    #[must_use]
    pub fn transactional_producer(&self, id: ProducerId) -> Option<TransactionalProducer> {
        self.machine.lock().transactions().producer(id)
    }

    /// Forgets idle producers and waits until that is committed.
    ///
    /// # Errors
    /// As for a batch.
    pub async fn expire_producers(&self, expired: Vec<Expired>) -> Result<(), SubmitError> {
        self.command(Command::ExpireProducers(expired).encode()).await
    }

    /// The topic's configs.
    #[must_use]
    pub fn config(&self) -> Arc<TopicConfig> {
        Arc::clone(&self.config.lock())
    }

    /// Takes new configs; they count from the next batch on.
    pub fn configure(&self, config: Arc<TopicConfig>) {
        let mut present = self.config.lock();
        if *present != config {
            self.log().reconfigure(log_config(&config));
            self.group.flusher().set_page_cache(config.durability == Durability::PageCache);
            set_flush_intervals(&self.group, &config);
            *present = config;
            self.published.touched.store(true, Ordering::Relaxed);
            drop(present);
            self.published.housekeeping.notify_one();
        }
    }

    /// What [`Replica::take_touched`] would return.
    #[must_use]
    pub fn is_touched(&self) -> bool {
        self.published.touched.load(Ordering::Relaxed)
    }

    /// Returns whether anything was applied, or configs changed, since the last call.
    #[must_use]
    pub fn take_touched(&self) -> bool {
        self.published.touched.swap(false, Ordering::Relaxed)
    }

    /// Returns whether log start has moved since the last call, so that what lies below it can be purged.
    #[must_use]
    pub fn take_purgeable(&self) -> bool {
        self.published.purgeable.swap(false, Ordering::Relaxed)
    }

    /// Whether its topic is compacted, or once was. A coordinator's last values are in its checkpoints instead.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        !self.coordinates && (self.config().compact || self.cleaning().upto > Offset(0))
    }

    /// The last cleaning that was decided.
    #[must_use]
    pub fn cleaning(&self) -> Cleaning {
        self.machine.lock().compaction().cleaning()
    }

    /// Has housekeeping purge the log in its next round.
    pub(crate) fn purge_soon(&self) {
        self.published.purgeable.store(true, Ordering::Relaxed);
        self.published.touched.store(true, Ordering::Relaxed);
    }

    /// Asks for a cleaning of all that may be cleaned, the active segment included.
    pub fn request_cleaning(&self) {
        self.set_compaction_status(|status| status.requests = status.requests.saturating_add(1));
        self.published.touched.store(true, Ordering::Relaxed);
        self.published.housekeeping.notify_one();
    }

    /// How its compaction stands.
    #[must_use]
    pub fn compaction_status(&self) -> CompactionStatus {
        CompactionStatus { size_bytes: self.log().size_bytes(), ..self.compaction.lock().clone() }
    }

    pub(crate) fn set_compaction_status(&self, change: impl FnOnce(&mut CompactionStatus)) {
        change(&mut self.compaction.lock());
    }

    /// Rolls the active segment if it is old enough. Blocks: timestamps are in the files.
    ///
    /// # Errors
    /// If the log fails.
    pub fn roll_by_age(&self, now: Timestamp) -> Result<(), LogError> {
        if !self.log().roll_due(now)? {
            return Ok(());
        }
        match self.log().roll() {
            // Retention comes next, and may make room.
            Ok(()) | Err(LogError::Full) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the log start that retention asks for at `now`, if it is ahead of the present one and this replica
    /// leads. Retention by time counts only with `by_time`. Blocks: timestamps are in the files.
    ///
    /// # Errors
    /// If the log fails.
    pub fn retention_due(&self, now: Timestamp, by_time: bool) -> Result<Option<NewLogStart>, LogError> {
        self.retention_due_in_round(now, by_time, true)
    }

    /// As [`Replica::retention_due`]. `retention.bytes=0` removes the active segment only with `may_empty`.
    pub(crate) fn retention_due_in_round(
        &self,
        now: Timestamp,
        by_time: bool,
        may_empty: bool,
    ) -> Result<Option<NewLogStart>, LogError> {
        if self.term().is_none() {
            return Ok(None);
        }
        let config = self.config();
        let log = self.log();
        let marks = self.watermarks();
        if self.coordinates {
            // The machine's snapshots have all of it. A segment's worth is kept for operators who want to read it.
            let bytes = u64::try_from(config.segment_bytes).ok();
            return new_log_start(&log.segments(), marks.log_start, marks.high_watermark, bytes, |_| Ok(false));
        }
        if !config.delete {
            return Ok(None);
        }
        let bytes = config.retention_bytes.and_then(|bytes| u64::try_from(bytes).ok());
        let bytes = bytes.map(|bytes| bytes.max(u64::from(!may_empty)));
        let ms = config.retention_ms.filter(|ms| by_time && *ms >= 0);
        let oldest = ms.map(|ms| Timestamp(now.0.saturating_sub(ms)));
        let is_old = |segment: &SegmentInfo| oldest.map_or(Ok(false), |oldest| log.is_older(segment, oldest));
        new_log_start(&log.readable_segments(), marks.log_start, marks.high_watermark, bytes, is_old)
    }

    /// Rolls the active segment if log start has passed all of it, or cleaning some, so that it can be removed. Blocks.
    ///
    /// # Errors
    /// If the log fails. Housekeeping then tries again in its next round.
    pub fn roll_below_log_start(&self) -> Result<(), LogError> {
        let marks = self.watermarks();
        let state = self.log().state();
        // With `retention.bytes=0` the next round deletes the rest, if the segment has ended by then.
        let emptied = if self.config().retention_bytes == Some(0) { marks.log_start } else { Offset(0) };
        let removed_below = self.log().cleaned().cut_limit.max(emptied);
        let has_removed = self.log().active_start().is_some_and(|(_, first)| first < removed_below);
        if !has_removed && (marks.log_start == Offset(0) || marks.log_start != state.log_end_offset) {
            return Ok(());
        }
        self.log().roll().inspect_err(|_| self.published.purgeable.store(true, Ordering::Relaxed))
    }

    /// Whether so many followers have a full disk that a new batch would reach no majority.
    pub(crate) fn has_full_followers(&self) -> bool {
        self.published.node.full_disks.block_majority(self.group.me().broker, || self.group.members().voters)
    }

    /// Stops serving. Requests that wait are answered with a retriable error.
    pub async fn close(&self) {
        self.published.node.close(self.id);
        self.published.marks.update(|marks| marks.term = None);
        self.group.stop().await;
        // The next replica to open the log must find all its files. Before the log has ended, a thread may add one.
        close_log(self.log()).await;
    }
}

/// Ends the use of a log: see [`Log::close`].
pub async fn close_log(log: &Arc<Log>) {
    if !log.try_close() {
        let ending = Arc::clone(log);
        // A disk that has stopped takes no more writes.
        let _ = on_disk(&log.disk(), Lane::Write, move || ending.close()).await;
    }
    let (tell, swapped) = tokio::sync::oneshot::channel::<()>();
    log.after_swap(Box::new(move || drop(tell)));
    drop(swapped.await);
}

pub(super) fn set_flush_intervals(group: &Group, config: &TopicConfig) {
    let least = |number: i64| u64::try_from(number).unwrap_or(0);
    group.flusher().set_intervals(least(config.flush_messages), least(config.flush_ms));
}

/// Returns how a log is laid out under a topic's configs.
#[must_use]
pub fn log_config(config: &TopicConfig) -> LogConfig {
    LogConfig {
        segment_bytes: u64::try_from(config.segment_bytes).expect("a checked config is positive"),
        segment_ms: config.segment_ms,
        segment_jitter_ms: config.segment_jitter_ms,
    }
}

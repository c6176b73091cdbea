//! Bugs that the simulation plants in the broker, one at a time, to verify that its checks catch
//! them.
//!
//! Each bug breaks one rule at the place that enforces it; the test that plants it names the
//! check that catches it. Only tests enable the `planted-bugs` feature. Without it, [`Flaws::has`]
//! is a constant `false` and the compiler removes the bugs.

/// A bug to plant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// An append is reported as durable as soon as it is written, before it is synced.
    AckBeforeSync,
    /// A write is acknowledged as soon as it is proposed to Raft, before a majority has it.
    AckBeforeMajority,
    /// A replica that has lost acknowledged entries opens and votes as if it still had them.
    ForgottenVotes,
    /// Consumers can read past the high watermark, to the leader's log end.
    ServedPastHighWatermark,
    /// After an unclean shutdown, a log is truncated at its last flushed mark, and the offsets
    /// after the mark are reused.
    OffsetsReused,
    /// A restarted leader resumes leading in its previous term (openraft's
    /// `enable_leader_restore`).
    LeaderRestored,
    /// After a proposal is rejected, the leader keeps the decisions that depended on it.
    OverlaySurvives,
    /// A group is considered to have a leader for as long as its Raft core remembers one
    /// (openraft's `current_leader`).
    LeaderOnRecord,
    /// Checkpoints refer to entries that are not yet durable.
    CheckpointAhead,
    /// An elected leader serves reads without a lease until it learns of another leader.
    ReadWithoutLease,
    /// A leader advances its log start offset without replicating the change.
    LogStartNotReplicated,
    /// A replica votes for a candidate despite its promise to the current leader not to do so.
    VoteDespitePromise,
    /// Votes are not persisted.
    VoteNotStored,
    /// A peer connection is kept even though it reached the wrong broker.
    PeerNotVerified,
    /// The coordinator responds to EndTxn before the transaction's outcome is committed.
    EndBeforePrepare,
    /// A newly elected coordinator assumes that the markers of prepared transactions were already
    /// delivered.
    MarkersForgotten,
    /// The last stable offset advances past open transactions.
    StableOffsetEarly,
    /// A coordinator accepts a stale producer epoch instead of fencing it.
    EpochNotFenced,
    /// Transactional offset commits take effect before the transaction commits.
    OffsetsBeforeCommit,
    /// A marker is routed by topic name instead of topic id, so it can reach a re-created topic.
    MarkerByName,
    /// A checkpoint omits the fact that there are aborted transactions.
    AbortsLostInCheckpoint,
    /// A retried V2 EndTxn ends the producer's next transaction.
    RetryEndsNext,
    /// A delayed V1 EndTxn from an old connection ends the producer's next transaction.
    LateEndTaken,
    /// A V1 transactional batch is accepted without verification by its coordinator.
    NotVerified,
    /// Transactions do not time out.
    NoTransactionTimeout,
    /// Markers carry no transaction number, so a resent marker ends the next transaction.
    MarkerWithoutNumber,
    /// OffsetFetch ignores pending transactional offsets, even if the client requires stable
    /// offsets.
    UnstableOffsetsFetched,
    /// A write-ahead log replay also applies frames from earlier epochs.
    WalStaleFrameTaken,
    /// A write-ahead log file is reused before the segments that its records belong to are synced.
    WalReusedEarly,
    /// A small append is acknowledged through the write-ahead log while an earlier large append is
    /// not yet durable.
    WalOvertakes,
    /// A write-ahead log replay writes records from before a truncation into the segment file that
    /// superseded their original file.
    WalOverTruncation,
    /// Zeros for an old frame of the write-ahead log land on the new frame that replaced it.
    WalValidFrameZeroed,
    /// A segment counts as synced once its first record in a write-ahead log file is.
    WalEarlierSyncTrusted,
    /// A segment counts as synced once its writeback has finished.
    WritebackTakenForSync,
    /// A segment is synced without the appends that are still in memory.
    TailSyncedUnwritten,
    /// The cleaner treats aborted records as committed.
    CleanerKeepsAborted,
    /// The cleaner removes corrupt batches.
    CleanerSkipsDamage,
    /// The cleaner drops tombstones that have not yet passed the delete horizon.
    TombstoneDroppedEarly,
    /// The cleaner drops a marker while records of its transaction remain.
    MarkerDroppedEarly,
    /// A compacted segment is swapped in before its contents are synced.
    CleanedBytesUnsynced,
    /// A compacted segment is swapped in before its directory entry is synced.
    CleanedNameUnsynced,
    /// A follower installs a snapshot without copying the leader's compacted segments.
    SnapshotWithoutCleaned,
    /// Fetch responses list aborted transactions in the compacted range, where their markers may be
    /// gone.
    AbortsToldOfCleaned,
    /// A commit notice that no later entry carries is never sent.
    CommitNoticeDropped,
    /// A follower defers a commit index although the leader has no later one to send.
    LastCommitDeferred,
    /// Every Raft heartbeat is answered locally, not only those that renew openraft's lease.
    HeartbeatsAnsweredLocally,
    /// A follower votes without handing its direct appends over to its Raft core.
    DirectAppendsHidden,
    /// A follower keeps appending its former leader's entries directly after it has voted.
    DirectAppendsAfterVote,
    /// A wakeup that was held back is only delivered by the group's next event.
    HeldWakeupsNotSwept,
    /// A routine event holds back the wakeup for an urgent event of the same poll.
    UrgentWakeupHeld,
    /// A group that clients wait for is elected no earlier than the idle ones.
    ElectionRequestsIgnored,
    /// A leader assumes that a restarted follower still knows what is committed.
    ComparisonAssumedEqual,
    /// A leader keeps its long lease when it asks a follower for a short promise.
    LongLeaseKept,
    /// A broker does not notice that its disk has stalled.
    StalledDiskUnnoticed,
    /// A link counts as good as long as heartbeats pass.
    LinksNotProbed,
    /// A follower refuses an impaired leader even without a healthy majority.
    RefusedWithoutMajority,
    /// The controller's voters are chosen without regard to their racks.
    VotersIgnoreRacks,
    /// A restarted broker votes before the long promises of its previous process have ended.
    LongPromiseForgotten,
    /// A share group's acknowledgement is confirmed before it is committed.
    QueueAckBeforeCommit,
    /// A checkpoint omits the records that a share group has finished out of order.
    QueueStateLostInCheckpoint,
    /// A record is finished before its dead letter is committed.
    QueueFinishedBeforeDeadLetter,
    /// A record that waits for a retry does not hold up the later records of its key.
    QueueKeyNotHeld,
    /// The next record of a key is delivered before the previous one's outcome is committed.
    QueueKeyFreedBeforeCommit,
    /// The due time of a retry is not replicated.
    QueueDueTimeNotStored,
    /// Scheduled records are delivered at once.
    QueueScheduleIgnored,
    /// A `read_committed` share group receives aborted records.
    QueueAbortedDelivered,
    /// A released record is stored as finished.
    QueueReleaseFinishes,
    /// A locked record can be acquired by a second member.
    QueueLockNotExclusive,
    /// An upload is committed before its PUT has succeeded.
    UploadCommittedEarly,
    /// The local start offset may pass the end of the archive.
    LocalStartPastArchive,
    /// An object's name depends only on its first offset.
    ObjectNameReused,
    /// An upload is applied even if it does not continue the archive.
    UploadUnchecked,
    /// An upload continues past the last stable offset.
    UploadUnstable,
    /// A footer omits the transactions that end after its object.
    SpanningAbortsOmitted,
    /// A chunk is served without checking its CRC.
    ChunkCrcUnchecked,
    /// Retention counts the bytes that are in both tiers twice.
    OverlapCountedTwice,
    /// A fetch waits for the store.
    FetchAwaitsStore,
    /// A cache miss is reported as an offset out of range.
    MissIsOutOfRange,
    /// A deleted topic's tombstone is removed before its objects are.
    TombstoneRemovedEarly,
    /// A restore does not limit group offsets to the restored records.
    RestoredOffsetsNotClamped,
    /// A restored cluster reuses the producer ids of the old one.
    RestoredProducerIdsReused,
    /// A follower serves consumers up to its log end offset.
    FollowerServesUncommitted,
    /// A broker writes to the object store under another history's lease.
    LeaseUnchecked,
    /// A verification deletes the objects that it does not know.
    UnknownObjectsDeleted,
    /// Local retention trusts the manifest.
    EvictionUnverified,
    /// The background verification ignores the sizes of objects.
    TruncationUnnoticed,
    /// A record that a share group discards is counted as accepted.
    QueueDiscardNotCounted,
    /// A record's last delivery ignores what the member holds on other brokers.
    QueueLastAttemptNotIsolated,
    /// After a change of its read rules, a share group delivers nothing while a lock is held.
    QueueRuleChangeStalls,
    /// A receipt settles any delivery of its record that has the same delivery count.
    QueueReceiptHolderIgnored,
    /// A leadership transfer drops the locks.
    QueueLocksNotTransferred,
    /// A promotion does not raise the term above the source's leader epoch.
    LinkTermNotRaised,
    /// After a promotion, earlier epochs end where the local log says.
    LinkEpochsNotEnded,
    /// A cluster with a link issues the same producer ids as its source.
    LinkProducerIdsShared,
    /// A sealed mirror still accepts the link's batches.
    LinkSealIgnored,
    /// A mirror does not check whether its source was truncated.
    LinkDivergenceUnchecked,
    /// A failover continues at the mirror's end offset.
    LinkGapOmitted,
    /// A link takes the first answer about the source's leaders, and never asks another broker.
    LinkOneBrokerBelieved,
    /// A mirror follows a deletion that it could not confirm.
    LinkHoldOmitted,
    /// A reversed topic becomes a mirror although it has unmirrored records.
    LinkUnmirroredIgnored,
    /// A table's committer adds its files although another round was committed in the meantime.
    TableRoundRepeated,
    /// A table's offsets advance although the upload of their records has failed.
    TableRangeSkipped,
    /// A table's sweep also deletes the files of a round that is not committed yet.
    TableSweepUnfenced,
    /// Requests with entries are answered locally too, so that they commit without a follower.
    AppendsAnsweredLocally,
    /// A broker's new data directory replaces even the replicas that have the only copy.
    OnlyCopyReplaced,
    /// A broker ignores the evidence that its data directory was reverted.
    RevertIgnored,
    /// A broker starts although another process with its id is running.
    DuplicateIdAdmitted,
    /// A leader keeps the uncommitted records that full followers refuse.
    BlockedTailKept,
    /// A replica on a full disk counts as able to take a write.
    FullDiskCountsAsWritable,
    /// A broker deletes by the time of its own clock.
    OwnClockExpires,
    /// `min.insync.replicas` is capped at the target replicas of a reassignment alone.
    TargetReplicasRequired,
    /// The id of another tenant's topic is resolved to its name.
    ForeignTopicIdResolved,
}

/// The bug that is planted in a broker, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flaws(Option<Flaw>);

impl Flaws {
    /// No planted bug. Production always uses this value.
    pub const NONE: Self = Self(None);

    /// Plants a bug.
    #[must_use]
    pub const fn plant(flaw: Flaw) -> Self {
        Self(Some(flaw))
    }

    /// Returns whether this bug is planted. Always false without the `planted-bugs` feature.
    #[inline]
    #[must_use]
    pub fn has(self, flaw: Flaw) -> bool {
        cfg!(feature = "planted-bugs") && self.0 == Some(flaw)
    }
}

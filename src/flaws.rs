//! Bugs that the simulation plants in the shipped broker, one at a time, to see that its checks catch them.
//!
//! Each breaks one rule, at the place that keeps it. In production that place finds [`Flaws::NONE`], at the cost of
//! comparing a byte. A check that misses such a bug proves nothing. `docs/invariants.md` says which check catches
//! which; `tests/tidy.rs` makes sure that nothing in `src/` plants one.

/// A bug to plant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// An append counts as durable when it is written, before the sync.
    AckBeforeSync,
    /// A write is acknowledged when it is handed to Raft, before a majority has it.
    AckBeforeMajority,
    /// A replica that has lost acknowledged entries opens, and votes, as if it still had them.
    ForgottenVotes,
    /// Consumers can read past the high watermark, to the leader's log end.
    ServedPastHighWatermark,
    /// After an unclean stop, a log is cut at its last flushed mark, and the offsets behind it are given out again.
    OffsetsReused,
    /// A leader that restarts goes on in the term that it led in (openraft's `enable_leader_restore`).
    LeaderRestored,
    /// After a proposal is refused, decisions that rested on it still count.
    OverlaySurvives,
    /// A group counts as led as long as its Raft core remembers a leader (openraft's `current_leader`).
    LeaderOnRecord,
    /// Checkpoints name entries that are not durable yet.
    CheckpointAhead,
    /// An elected leader serves reads without a lease, until it hears of another leader.
    ReadWithoutLease,
    /// A leader moves its log start without replicating the move.
    LogStartNotReplicated,
    /// A replica votes for a candidate although it has promised the present leader not to.
    VoteDespitePromise,
    /// Votes are not stored.
    VoteNotStored,
    /// A connection to a peer is kept although it leads to another broker.
    PeerNotVerified,
    /// EndTxn is answered before the outcome is committed.
    EndBeforePrepare,
    /// A coordinator that begins to lead takes the markers of prepared transactions for delivered.
    MarkersForgotten,
    /// The last stable offset passes open transactions.
    StableOffsetEarly,
    /// A coordinator takes an old epoch of a producer for its present one.
    EpochNotFenced,
    /// The offsets of a transaction count at once.
    OffsetsBeforeCommit,
    /// A marker goes to the topic that has the name now.
    MarkerByName,
    /// A checkpoint does not say that there are aborted transactions.
    AbortsLostInCheckpoint,
    /// A V2 EndTxn that comes again ends the producer's next transaction.
    RetryEndsNext,
    /// A V1 EndTxn that comes late, over an old connection, ends the producer's next transaction.
    LateEndTaken,
    /// A V1 batch is taken without a word from its coordinator.
    NotVerified,
    /// Transactions do not time out.
    NoTransactionTimeout,
    /// Markers have no number, so that one which comes again ends the next transaction.
    MarkerWithoutNumber,
    /// OffsetFetch does not wait for offsets that pend, whatever the client requires.
    UnstableOffsetsFetched,
    /// A replay of the write-ahead log takes frames of earlier epochs, too.
    WalStaleFrameTaken,
    /// A file of the write-ahead log is used again before the segments of its records are synced.
    WalReusedEarly,
    /// A small append is acknowledged through the write-ahead log, while a large one before it is not durable.
    WalOvertakes,
    /// A replay writes records from before a truncation into the file that has superseded theirs.
    WalOverTruncation,
    /// The cleaner takes aborted records for committed ones.
    CleanerKeepsAborted,
    /// The cleaner removes damaged batches.
    CleanerSkipsDamage,
    /// The cleaner drops tombstones above the horizon.
    TombstoneDroppedEarly,
    /// The cleaner drops a marker whose transaction has records left.
    MarkerDroppedEarly,
    /// A cleaned segment is swapped in before its bytes are synced.
    CleanedBytesUnsynced,
    /// A cleaned segment is swapped in before its name is synced.
    CleanedNameUnsynced,
    /// A follower installs a snapshot without copying the leader's cleaned segments.
    SnapshotWithoutCleaned,
    /// Readers of cleaned segments are told of transactions that were aborted there.
    AbortsToldOfCleaned,
}

/// The bug that is planted in a broker, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flaws(Option<Flaw>);

impl Flaws {
    /// No bug: what ships.
    pub const NONE: Self = Self(None);

    /// Plants a bug.
    #[must_use]
    pub const fn plant(flaw: Flaw) -> Self {
        Self(Some(flaw))
    }

    /// Whether this bug is planted.
    #[must_use]
    pub fn has(self, flaw: Flaw) -> bool {
        self.0 == Some(flaw)
    }
}

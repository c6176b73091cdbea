//! Error types for log operations.

use std::io;
use std::ops::Range;

use ottla_base::ids::{LogId, Offset, RaftIndex, Term};

use crate::entry::EntryFault;
use crate::name::SegmentName;

/// A corrupt range: a part of a log that was once durable and can no longer be read. The range is
/// never truncated, and the data around it stays readable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{path}: {fault} at byte {}; bytes {}..{}, raft indexes {}..{}, offsets {}..{} cannot be read",
    position.start, position.start, position.end, indexes.start, indexes.end, offsets.start, offsets.end
)]
pub struct CorruptRange {
    /// The segment that contains the corrupt range.
    pub segment: SegmentName,
    /// The path of the segment file, relative to the data directory.
    pub path: String,
    /// The affected byte range in the segment file.
    pub position: Range<u64>,
    /// The Raft indexes of the affected entries.
    pub indexes: Range<RaftIndex>,
    /// The offsets of the affected records.
    pub offsets: Range<Offset>,
    /// The validation failure at the start of the range.
    pub fault: EntryFault,
}

/// An error from a log operation.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// There is no space left. Nothing was changed.
    #[error("the disk is full")]
    Full,
    /// An earlier write or sync failed. The log no longer writes or acknowledges anything, and the
    /// process must stop.
    #[error("the log stopped after a failed write or sync")]
    Failed,
    /// The write arrived after the log's replica was closed.
    #[error("the log is closed")]
    Closed,
    /// A disk operation failed.
    #[error(transparent)]
    Io(io::Error),
    /// A sync failed. The process must stop, because a later sync could succeed even though the
    /// unsynced bytes are lost.
    #[error("sync: {0}")]
    Sync(io::Error),
    /// An appended entry does not have the next index. This is a bug in the caller. Nothing was
    /// written.
    #[error("cannot append entry {found}: the next index is {expected}")]
    Gap {
        /// The next index of the log.
        expected: RaftIndex,
        /// The id of the rejected entry.
        found: LogId,
    },
    /// An appended entry has a lower term than the previous entry. This is a bug in the caller.
    /// Nothing was written.
    #[error("cannot append entry {found}: its term is lower than the last term {last}")]
    TermFalls {
        /// The term of the previous entry.
        last: Term,
        /// The id of the rejected entry.
        found: LogId,
    },
    /// The entry's body is not exactly one complete v2 record batch, or is too large. This is a bug
    /// in the caller. Nothing was written.
    #[error("entry {0} is not one record batch")]
    NotABatch(LogId),
    /// The partition has no offsets left.
    #[error("the partition has no offsets left")]
    OffsetsUsedUp,
    /// The requested entries are not in the log.
    #[error("raft indexes {}..{} are not all in the log, which has {}..{}", asked.start, asked.end, has.start, has.end)]
    NoSuchEntries {
        /// The requested index range.
        asked: Range<RaftIndex>,
        /// The index range that the log contains.
        has: Range<RaftIndex>,
    },
    /// The requested entries are corrupt.
    #[error(transparent)]
    Damaged(Box<CorruptRange>),
    /// A purge went past the end of the log, and there is no durable checkpoint at the purge point
    /// from which the log could continue.
    #[error(
        "cannot purge to {upto}: the log ends at {last:?} and there is no checkpoint to continue \
         from"
    )]
    PurgeWithoutCheckpoint {
        /// The last entry to purge.
        upto: LogId,
        /// The last entry of the log.
        last: Option<LogId>,
    },
    /// A truncation would remove entries that are purged or known to be committed. Either the
    /// leader has lost them, or the caller has a bug. Nothing was changed.
    #[error("cannot truncate from index {from}: entries up to {kept} are committed")]
    TruncateCommitted {
        /// The first index that the truncation would remove.
        from: RaftIndex,
        /// The last entry that must be kept.
        kept: LogId,
    },
    /// A checkpoint refers to an entry that is not yet durable on this replica. Nothing was
    /// written.
    #[error("the checkpoint at {id} is ahead of the last flushed entry {flushed:?}")]
    NotFlushed {
        /// The last entry that the checkpoint covers.
        id: LogId,
        /// The last durable entry.
        flushed: Option<LogId>,
    },
}

impl From<io::Error> for LogError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            _ => Self::Io(error),
        }
    }
}

/// An error from reading a log by offset.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is below the first stored offset or above the visible end offset.
    #[error("offset {offset} is not between {first} and {end}")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The first stored offset.
        first: Offset,
        /// The offset at which the data visible to the reader ends.
        end: Offset,
    },
    /// The offset is in a corrupt range. The rest of the log is readable.
    #[error(transparent)]
    Corrupt(Box<CorruptRange>),
    /// A disk operation failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

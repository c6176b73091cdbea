//! What is handed to a partition's leader task, and what comes of it.

use bytes::Bytes;

use crate::ids::{Offset, PartitionId};
use crate::machine::producer_state::Refusal;
use crate::machine::transaction_state::Admission;
use crate::protocol::batch::BatchHeader;
use crate::raft::reserve::Purpose;

/// A batch handed to a partition.
pub struct Submission {
    /// One whole v2 batch that has passed every check which needs no state.
    pub batch: Bytes,
    /// Its header.
    pub header: BatchHeader,
    /// What it has to do with transactions.
    pub admission: Admission,
    /// Called once with the outcome, as soon as the client may be told.
    pub done: Done,
}

/// Receives the outcome of a submission.
pub type Done = Box<dyn FnOnce(Result<Submitted, SubmitError>) + Send>;

/// A batch that is committed and durable as its topic promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Submitted {
    /// The offset of its first record.
    pub base_offset: Offset,
    /// Whether it had been appended by an earlier request already (an idempotent retry).
    pub duplicate: bool,
}

/// Why a batch was not taken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// This replica does not lead the partition, or is stopping.
    #[error("this replica does not lead the partition")]
    NotLeader,
    /// The disk is full. Reads go on, and writes do once there is room.
    #[error("no space left for partition {0}")]
    StorageFull(PartitionId),
    /// The producer's state refuses it.
    #[error("{0:?}")]
    Refused(Refusal),
    /// The batch may or may not be committed.
    #[error("whether the batch is committed is unknown")]
    Unknown,
}

/// A request to a partition's leader task.
pub(crate) enum Request {
    Batch(Submission, Purpose),
    /// A command for the partition's machine, and what to call with its outcome.
    Command(Bytes, Box<dyn FnOnce(Result<(), SubmitError>) + Send>),
}

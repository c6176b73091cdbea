//! The requests that a partition's leader task handles, and their results.

use bytes::Bytes;
use ottla_base::ids::{Offset, PartitionId, Term};
use ottla_protocol::batch::BatchHeader;
use ottla_raft::reserve::Purpose;
use ottla_state::mirror::MirrorCommand;
use ottla_state::producer_state::ProducerError;
use ottla_state::transaction_state::Admission;
use tokio::sync::oneshot;

/// A batch submitted to a partition.
pub struct Submission {
    /// One whole v2 batch that has passed all stateless checks.
    pub batch: Bytes,
    /// The batch's parsed header.
    pub header: BatchHeader,
    /// The batch's transaction verification status, or the marker that it contains.
    pub admission: Admission,
    /// Called once with the outcome, as soon as it is safe to respond to the client.
    pub done: SubmitCallback,
}

/// Receives the outcome of a submission.
pub type SubmitCallback = Box<dyn FnOnce(Result<Submitted, SubmitError>) + Send>;

/// A batch that is committed with the durability configured for its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Submitted {
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// Whether the batch was an idempotent retry that an earlier request had already appended.
    pub duplicate: bool,
}

/// An error submitting a batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// This replica is not the partition's leader, or is stopping.
    #[error("this replica is not the leader of the partition")]
    NotLeader,
    /// The disk is full. Reads continue, and writes resume once space is freed.
    #[error("no space left for partition {0}")]
    StorageFull(PartitionId),
    /// The batch failed validation against the producer's state.
    #[error("{0:?}")]
    Refused(ProducerError),
    /// The batch may or may not be committed.
    #[error("it is unknown whether the batch was committed")]
    Unknown,
}

/// A request to a partition's leader task.
pub(crate) enum Request {
    Batch(Submission, Purpose),
    /// A batch that may only be proposed in this term. Boxed, so that other requests do not grow.
    BatchInTerm(Box<Submission>, Purpose, Term),
    /// A batch of a restore, which must get the base offset in its header.
    Restored(Submission),
    Command(CommandRequest),
    /// A write of a cluster link.
    Mirrored(
        Box<(MirrorGuard, MirrorWrite)>,
        oneshot::Sender<Result<(), SubmitError>>,
    ),
    /// Pauses the task for a membership change. The task responds with a sender, and resumes when
    /// that is dropped.
    Pause(oneshot::Sender<oneshot::Sender<()>>),
}

/// A command for the partition's state machine.
pub(crate) struct CommandRequest {
    pub(crate) body: Bytes,
    /// The only term in which the command may be proposed, if it depends on that term's state.
    pub(crate) term: Option<Term>,
    pub(crate) purpose: Purpose,
    pub(crate) done: Box<dyn FnOnce(Result<(), SubmitError>) + Send>,
}

/// The leadership and the promotion attempt for which a cluster link has decided a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorGuard {
    /// The only term in which the write is proposed.
    pub term: Term,
    /// A seal for this attempt refuses the write.
    pub attempt: u64,
}

/// What a cluster link writes to a mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorWrite {
    /// A batch, which must get the base offset in its header.
    Batch(BatchHeader, Bytes),
    /// A command, which must be appended at this log end offset.
    Command(Offset, MirrorCommand),
    /// A filler or a marker of a failover, which a sealed mirror accepts.
    Failover(BatchHeader, Bytes),
}

//! Appends a batch in two steps: first enqueue it, then await its outcome. This keeps a
//! connection's batches in order while earlier batches are still in flight.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

use bytes::Bytes;
use ottla_base::ids::{RaftIndex, Term};
use ottla_protocol::batch::BatchHeader;
use ottla_raft::reserve::Purpose;
use ottla_state::transaction_state::Admission;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::{Duration, Instant, timeout_at};

use crate::state::Replica;
use crate::submission::{Request, Submission, SubmitError, Submitted};

/// How often a pending append checks whether the leader still holds its lease.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A leader that has had no lease for this long is considered partitioned from its followers, which
/// may have elected a new leader.
const CUT_OFF_AFTER: Duration = Duration::from_millis(400);

/// A batch that has been submitted to its partition and is awaiting its outcome.
pub struct PendingAppend {
    replica: Arc<Replica>,
    outcome: oneshot::Receiver<Result<Submitted, SubmitError>>,
    /// When this append first observed that the leader had lost its lease.
    cut_off: Option<Instant>,
}

/// The result of waiting for an append's outcome.
#[derive(Debug, PartialEq, Eq)]
pub enum AppendWaitResult {
    /// The append succeeded or failed.
    Outcome(Result<Submitted, SubmitError>),
    /// The leader is partitioned from its followers and cannot commit. The batch may still be
    /// committed, and the caller can keep waiting for the outcome.
    CutOff,
    /// The deadline passed. The batch may still be committed.
    TimeUp,
}

impl Replica {
    /// Submits a batch to the partition. `batch` must be one whole v2 batch that has passed all
    /// stateless checks. Waits while the queue is full, so that a connection's batches stay in
    /// order.
    pub async fn append(self: &Arc<Self>, batch: Bytes, header: BatchHeader) -> PendingAppend {
        self.append_as(batch, header, Admission::Unverified).await
    }

    /// Like [`Replica::append`], but for a batch that may belong to a transaction.
    pub async fn append_as(
        self: &Arc<Self>,
        batch: Bytes,
        header: BatchHeader,
        admission: Admission,
    ) -> PendingAppend {
        self.append_for(batch, header, admission, Purpose::Records)
            .await
    }

    /// Like [`Replica::append_as`], but with [`Purpose::Commands`] the batch may use the space held
    /// in reserve on a full disk.
    pub async fn append_for(
        self: &Arc<Self>,
        batch: Bytes,
        header: BatchHeader,
        admission: Admission,
        purpose: Purpose,
    ) -> PendingAppend {
        let (tell, outcome) = oneshot::channel();
        // The receiver is gone if the client has disconnected.
        let done = Box::new(move |result| drop(tell.send(result)));
        self.submit_for(
            Submission {
                batch,
                header,
                admission,
                done,
            },
            purpose,
        )
        .await;
        PendingAppend {
            replica: Arc::clone(self),
            outcome,
            cut_off: None,
        }
    }

    /// Like [`Replica::append_for`], but for a batch that was computed from the state in `term`. It
    /// fails with [`SubmitError::NotLeader`] in a later term, because another leader may have
    /// changed that state in between.
    pub async fn append_in_term(
        self: &Arc<Self>,
        term: Term,
        purpose: Purpose,
        batch: Bytes,
        header: BatchHeader,
    ) -> PendingAppend {
        let (tell, outcome) = oneshot::channel();
        let submission = Submission {
            batch,
            header,
            admission: Admission::Unverified,
            done: Box::new(move |result| drop(tell.send(result))),
        };
        if let Err(error) = self.check_writable(&submission) {
            (submission.done)(Err(error));
        } else {
            let request = Request::BatchInTerm(Box::new(submission), purpose, term);
            self.enqueue(request).await;
        }
        PendingAppend {
            replica: Arc::clone(self),
            outcome,
            cut_off: None,
        }
    }
}

impl Replica {
    /// Submits a batch of a restore, which must have no producer id. It fails with
    /// [`SubmitError::NotLeader`] unless it gets the base offset in its header.
    pub async fn append_restored(
        &self,
        batch: Bytes,
        header: BatchHeader,
    ) -> impl Future<Output = Result<Submitted, SubmitError>> + use<> {
        let (tell, outcome) = oneshot::channel();
        let submission = Submission {
            batch,
            header,
            admission: Admission::Unverified,
            done: Box::new(move |result| drop(tell.send(result))),
        };
        self.enqueue(Request::Restored(submission)).await;
        async { outcome.await.unwrap_or(Err(SubmitError::Unknown)) }
    }
}

impl PendingAppend {
    /// Waits for the append's outcome. May be called repeatedly until it returns
    /// [`AppendWaitResult::Outcome`], but not after that.
    pub async fn outcome(&mut self, deadline: Option<Instant>) -> AppendWaitResult {
        // The batches of a request usually commit together, so only the first one needs a timer.
        match self.outcome.try_recv() {
            Ok(outcome) => return AppendWaitResult::Outcome(outcome),
            Err(TryRecvError::Closed) => {
                return AppendWaitResult::Outcome(Err(SubmitError::Unknown));
            }
            Err(TryRecvError::Empty) => {}
        }
        let outcome = &mut self.outcome;
        match wait_as_leader(&self.replica, &mut self.cut_off, deadline, outcome).await {
            Ok(outcome) => AppendWaitResult::Outcome(outcome.unwrap_or(Err(SubmitError::Unknown))),
            Err(ended) => ended,
        }
    }

    /// Waits until at least `replicas` replicas have every entry committed so far, including this
    /// batch, which must already be committed. Returns `false` if the deadline passes or this
    /// replica loses leadership or is cut off first.
    pub async fn is_held_by(&self, replicas: usize, deadline: Option<Instant>) -> bool {
        let committed = self
            .replica
            .watermarks()
            .applied
            .map_or(RaftIndex(0), |applied| applied.index);
        let held = pin!(self.replica.group().is_held_by(replicas, committed));
        wait_as_leader(&self.replica, &mut None, deadline, held).await == Ok(true)
    }
}

/// Waits for `event`, unless the deadline passes or the leader is cut off first. `cut_off` records
/// when the lease was first seen to be missing.
async fn wait_as_leader<T>(
    replica: &Replica,
    cut_off: &mut Option<Instant>,
    deadline: Option<Instant>,
    mut event: impl Future<Output = T> + Unpin,
) -> Result<T, AppendWaitResult> {
    let node = &replica.published.node;
    let may_lead = || {
        (replica.awaits_election.load(Relaxed) && replica.group.is_alive())
            || replica.term().is_some()
    };
    loop {
        let now = Instant::now();
        if cut_off.is_none() && node.is_cut_off(now) && !may_lead() {
            *cut_off = Some(now);
            return poll_fn(|task| {
                Poll::Ready(match pin!(&mut event).poll(task) {
                    Poll::Ready(output) => Ok(output),
                    Poll::Pending => Err(AppendWaitResult::CutOff),
                })
            })
            .await;
        }
        let look = now + LEASE_POLL_INTERVAL;
        let until = deadline.map_or(look, |deadline| deadline.min(look));
        if let Ok(output) = timeout_at(until, &mut event).await {
            return Ok(output);
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(AppendWaitResult::TimeUp);
        }
        if may_lead() {
            *cut_off = None;
        } else if cut_off.get_or_insert_with(Instant::now).elapsed()
            >= node.timing().extend(CUT_OFF_AFTER)
        {
            node.note_cut_off();
            return Err(AppendWaitResult::CutOff);
        }
    }
}

#[cfg(test)]
mod tests;

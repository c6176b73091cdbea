//! Appends a batch in two steps: it is handed over, then its outcome is awaited. So the batches of a connection go in
//! their order, while the outcomes of earlier ones are still to come.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Duration, Instant, timeout_at};

use super::state::Replica;
use super::submission::{Submission, SubmitError, Submitted};
use crate::ids::RaftIndex;
use crate::machine::transaction_state::Admission;
use crate::protocol::batch::BatchHeader;
use crate::raft::reserve::Purpose;

/// How often a wait looks whether the leader may still serve.
const LEASE_LOOK: Duration = Duration::from_millis(100);
/// A leader that has had no lease for this long is cut off from the others: they may have a new leader.
const CUT_OFF_AFTER: Duration = Duration::from_millis(400);

/// A batch that was handed to its partition.
pub struct Appended {
    replica: Arc<Replica>,
    outcome: oneshot::Receiver<Result<Submitted, SubmitError>>,
    /// Since when the leader has had no lease, as far as this wait has looked.
    cut_off: Option<Instant>,
}

/// What a wait for a batch's outcome has ended with.
#[derive(Debug, PartialEq, Eq)]
pub enum Waited {
    /// The outcome.
    Outcome(Result<Submitted, SubmitError>),
    /// The leader is cut off from the others, and cannot commit. The batch may still be committed: wait again for the
    /// outcome.
    CutOff,
    /// Time is up. The batch may still be committed.
    TimeUp,
}

impl Replica {
    /// Hands a batch to the partition: one whole v2 batch that has passed every check which needs no state. Waits while
    /// the queue is full, so that one connection's batches stay in order.
    pub async fn append(self: &Arc<Self>, batch: Bytes, header: BatchHeader) -> Appended {
        self.append_as(batch, header, Admission::Unverified).await
    }

    /// As [`Replica::append`], for a batch that may belong to a transaction.
    pub async fn append_as(self: &Arc<Self>, batch: Bytes, header: BatchHeader, admission: Admission) -> Appended {
        self.append_for(batch, header, admission, Purpose::Records).await
    }

    /// As [`Replica::append_as`]. With [`Purpose::Commands`] the batch may use the reserve of a full disk.
    pub(crate) async fn append_for(
        self: &Arc<Self>,
        batch: Bytes,
        header: BatchHeader,
        admission: Admission,
        purpose: Purpose,
    ) -> Appended {
        let (tell, outcome) = oneshot::channel();
        // The receiver is gone if the client's connection is.
        let done = Box::new(move |result| drop(tell.send(result)));
        self.submit_for(Submission { batch, header, admission, done }, purpose).await;
        Appended { replica: Arc::clone(self), outcome, cut_off: None }
    }
}

impl Appended {
    /// Waits for the outcome. To be called until it has returned that.
    pub async fn outcome(&mut self, deadline: Option<Instant>) -> Waited {
        loop {
            let look = Instant::now() + LEASE_LOOK;
            let until = deadline.map_or(look, |deadline| deadline.min(look));
            if let Ok(outcome) = timeout_at(until, &mut self.outcome).await {
                return Waited::Outcome(outcome.unwrap_or(Err(SubmitError::Unknown)));
            }
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Waited::TimeUp;
            }
            if self.replica.term().is_some() {
                self.cut_off = None;
            } else if self.cut_off.get_or_insert_with(Instant::now).elapsed() >= CUT_OFF_AFTER {
                return Waited::CutOff;
            }
        }
    }

    /// Waits until so many replicas hold the batch, which is committed, and all that is by now. Returns whether they do
    /// in time, while this replica leads.
    pub async fn is_held_by(&self, replicas: usize, deadline: Option<Instant>) -> bool {
        let committed = self.replica.watermarks().applied.map_or(RaftIndex(0), |applied| applied.index);
        let held = self.replica.group().is_held_by(replicas, committed);
        match deadline {
            Some(deadline) => timeout_at(deadline, held).await.unwrap_or(false),
            None => held.await,
        }
    }
}

#[cfg(test)]
#[path = "append_tests.rs"]
mod tests;

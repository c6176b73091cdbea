//! Appends the batches of a restore, with several in flight.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ottla_net::BoxFuture;
use ottla_protocol::batch::BatchHeader;
use ottla_replica::{SubmitError, Submitted};
use tokio::time::timeout;

use crate::error::ArchiveError;
use crate::leader::Leader;

const APPEND_TIMEOUT: Duration = Duration::from_secs(30);
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;
const IN_FLIGHT_BATCHES_MAX: usize = 1024;

type Outcome = BoxFuture<'static, Result<Submitted, SubmitError>>;

/// After an error, the batches in flight may still be stored, but only at their own offsets.
pub(super) struct Appender<'a> {
    leader: &'a Leader<'a>,
    in_flight: VecDeque<(usize, Outcome)>,
    bytes: usize,
}

impl<'a> Appender<'a> {
    pub(super) fn new(leader: &'a Leader<'a>) -> Self {
        Self {
            leader,
            in_flight: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Fails if the term has ended, because another leader may have moved the log end offset.
    pub(super) fn check_term(&self) -> Result<(), SubmitError> {
        let leads = self.leader.replica.term_to_propose() == Some(self.leader.term);
        leads.then_some(()).ok_or(SubmitError::NotLeader)
    }

    /// Submits batches, each of which must start where the previous one ends.
    pub(super) async fn append(&mut self, batches: Vec<Bytes>) -> Result<(), ArchiveError> {
        for batch in batches {
            while self.bytes >= IN_FLIGHT_BYTES_MAX || self.in_flight.len() >= IN_FLIGHT_BATCHES_MAX
            {
                self.await_oldest().await?;
            }
            self.check_term()?;
            let header = BatchHeader::parse(&batch).expect("a newly built batch has a header");
            let submit = self.leader.replica.append_restored(batch, header);
            let Ok(outcome) = timeout(APPEND_TIMEOUT, submit).await else {
                return Err(SubmitError::Unknown.into());
            };
            let outcome: Outcome = Box::pin(outcome);
            self.in_flight.push_back((header.size_bytes(), outcome));
            self.bytes += header.size_bytes();
        }
        Ok(())
    }

    async fn await_oldest(&mut self) -> Result<(), SubmitError> {
        if let Some((bytes, outcome)) = self.in_flight.pop_front() {
            self.bytes -= bytes;
            let outcome = timeout(APPEND_TIMEOUT, outcome).await;
            outcome.unwrap_or(Err(SubmitError::Unknown))?;
        }
        Ok(())
    }

    /// Waits until all batches are committed.
    pub(super) async fn settle(mut self) -> Result<(), ArchiveError> {
        while !self.in_flight.is_empty() {
            self.await_oldest().await?;
        }
        Ok(())
    }
}

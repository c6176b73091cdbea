//! State shared between the leader task and the proposal callbacks, which run on other threads.
//!
//! Each batch is checked, decided and recorded under a single acquisition of the leader lock.
//! Otherwise a proposal could fail in between, and a batch would be accepted even though its
//! predecessor was rejected.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{RaftIndex, Term};
use ottla_base::sync::{Mutex, order};
use ottla_protocol::batch::BatchHeader;
use ottla_state::mirror::{MirrorCommand, MirrorState};
use ottla_state::partition::PartitionState;
use ottla_state::transaction_state::Admission;

use crate::leader::{BatchResponse, Decision, Leader, PredictedPosition, ReplicaProgress};
use crate::submission::{MirrorGuard, MirrorWrite};

/// Replies that are waiting for an entry to be applied, keyed by the entry's index.
type Parked = BTreeMap<RaftIndex, Vec<Box<dyn FnOnce(bool) + Send>>>;

#[derive(Clone)]
pub(super) struct ProposalTracker {
    pub(super) leader: Arc<Mutex<Leader, order::Leader>>,
    parked: Arc<Mutex<Parked, order::Parked>>,
    flaws: Flaws,
}

/// Why a replica may not know of a producer's rejected batches.
#[derive(Clone, Copy, Default)]
pub(super) struct UnseenRejections {
    /// They may have arrived before the replica was open.
    pub(super) is_new: bool,
    /// They may have gone to another broker.
    pub(super) has_peers: bool,
}

/// The action to take for a batch.
#[derive(Debug)]
pub(super) enum BatchAction {
    /// Propose the batch in this term. It is already recorded as in flight at this position.
    Propose(Term, PredictedPosition),
    /// Respond immediately.
    Answer(BatchResponse),
    /// Respond once the proposal at this index is applied or has failed.
    After(RaftIndex, BatchResponse),
}

/// A missing precondition for proposing a batch or command.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum MissingPrecondition {
    /// This replica is not the leader or cannot make a decision right now. The producer retries.
    Leadership,
    /// This many bytes of disk space must be reserved first.
    Room(u64),
}

impl ProposalTracker {
    pub(super) fn new(leader: Arc<Mutex<Leader, order::Leader>>, flaws: Flaws) -> Self {
        Self {
            leader,
            parked: Arc::default(),
            flaws,
        }
    }

    /// Frees the buffers of completed proposals.
    pub(super) fn shrink(&self) {
        if !self.flaws.has(Flaw::OverlaySurvives) {
            self.leader.lock().shrink();
        }
    }

    /// Updates the leader's prediction, and returns whether it can make decisions.
    fn prepare(&self, leader: &mut Leader, progress: &ReplicaProgress) -> bool {
        if !self.flaws.has(Flaw::OverlaySurvives) {
            leader.skip_membership_entries(progress.last);
        }
        leader.is_ready(progress)
    }

    /// Decides what to do with a batch, and records it as in flight if it is to be proposed.
    /// `progress` is called under the leader lock. Only a proposed batch needs disk space, so a
    /// duplicate gets its response even on a full disk.
    pub(super) fn admit_batch(
        &self,
        header: &BatchHeader,
        admission: Admission,
        has_room: bool,
        unseen: UnseenRejections,
        machine: &Mutex<PartitionState, order::Partition>,
        progress: impl FnOnce() -> ReplicaProgress,
    ) -> Result<BatchAction, MissingPrecondition> {
        let bytes = u64::try_from(header.size_bytes()).expect("a length fits");
        let mut leader = self.leader.lock();
        if !self.prepare(&mut leader, &progress()) {
            return Err(MissingPrecondition::Leadership);
        }

        let machine = machine.lock();
        // A batch may have been queued behind a demotion.
        if machine.is_mirror() {
            return Err(MissingPrecondition::Leadership);
        }
        leader.has_peers = unseen.has_peers;
        if !header.is_control()
            && (leader.must_wait_for_retry(&machine, header)
                || (unseen.is_new && leader.starts_mid_sequence(&machine, header)))
        {
            return Err(MissingPrecondition::Leadership);
        }

        match leader.decide_as(&machine, header, admission) {
            Decision::NotNow => Err(MissingPrecondition::Leadership),
            Decision::Now(answer) => Ok(BatchAction::Answer(answer)),
            Decision::After(index, answer) => Ok(BatchAction::After(index, answer)),
            Decision::Propose(_) if !has_room => {
                Err(MissingPrecondition::Room(leader.in_flight_bytes() + bytes))
            }
            Decision::Propose(_) => {
                leader.proposes_in_transaction(&machine, header, admission);
                Ok(BatchAction::Propose(
                    leader.term(),
                    leader.proposed_batch(header, bytes),
                ))
            }
        }
    }

    /// Like [`Self::admit_batch`], but for a command. A command can get space when batches cannot,
    /// because it may free space.
    pub(super) fn admit_command(
        &self,
        bytes: u64,
        has_room: bool,
        progress: impl FnOnce() -> ReplicaProgress,
    ) -> Result<(Term, PredictedPosition), MissingPrecondition> {
        let mut leader = self.leader.lock();
        let progress = progress();
        if !self.prepare(&mut leader, &progress) {
            return Err(MissingPrecondition::Leadership);
        }
        if !has_room {
            return Err(MissingPrecondition::Room(
                leader.unappended_bytes(progress.last.map(|last| last.index)) + bytes,
            ));
        }
        Ok((leader.term(), leader.proposed_command(bytes)))
    }

    /// Like [`Self::admit_batch`], but for a link's write. Sequence numbers are not checked, because
    /// compaction leaves gaps in them. No command of a link may be in flight.
    pub(super) fn admit_mirrored(
        &self,
        (guard, write, bytes): (MirrorGuard, &MirrorWrite, u64),
        has_room: bool,
        machine: &Mutex<PartitionState, order::Partition>,
        progress: impl FnOnce() -> ReplicaProgress,
    ) -> Result<PredictedPosition, MissingPrecondition> {
        let mut leader = self.leader.lock();
        if !self.prepare(&mut leader, &progress()) || leader.term() != guard.term {
            return Err(MissingPrecondition::Leadership);
        }
        let (machine, new) = (machine.lock(), MirrorState::default());
        let state = machine.mirror().unwrap_or(&new);
        let (offset, is_admitted) = match write {
            MirrorWrite::Command(at, command) => (at.0, state.admits(command, guard.attempt)),
            MirrorWrite::Batch(it, _) => (it.base_offset, state.is_open_for(guard.attempt)),
            MirrorWrite::Failover(it, _) => (it.base_offset, state.is_failing_over(guard.attempt)),
        };
        drop(machine);
        // A release names its hold instead of an offset, so that it does not race the fetcher.
        let is_release = matches!(write, MirrorWrite::Command(_, MirrorCommand::Release(_)));
        let is_valid = (offset == leader.next_offset().0 || is_release)
            && (is_admitted || self.flaws.has(Flaw::LinkSealIgnored));
        match write {
            _ if !is_valid => Err(MissingPrecondition::Leadership),
            _ if !has_room => Err(MissingPrecondition::Room(leader.in_flight_bytes() + bytes)),
            MirrorWrite::Batch(header, _) | MirrorWrite::Failover(header, _) => {
                Ok(leader.proposed_batch(header, bytes))
            }
            MirrorWrite::Command(..) => Ok(leader.proposed_command(bytes)),
        }
    }

    /// Records that the proposal at `index` was applied or has failed, and releases the replies
    /// that are waiting for it.
    pub(super) fn ended(&self, index: RaftIndex, applied: bool, batch: Option<&BatchHeader>) {
        {
            let mut leader = self.leader.lock();
            if let Some(header) = batch.filter(|_| !applied) {
                leader.expect_retry(header);
            }
            if applied {
                leader.applied(index);
            } else if self.flaws.has(Flaw::OverlaySurvives) {
                leader.forget(index);
            } else {
                leader.failed(index);
            }
        }

        let parked = self.parked.lock().remove(&index);
        for release in parked.into_iter().flatten() {
            release(applied);
        }
    }

    /// Delays a reply until the proposal at `index` is applied or has failed. Releases the reply
    /// immediately if that has already happened.
    pub(super) fn park(&self, index: RaftIndex, release: impl FnOnce(bool) + Send + 'static) {
        let mut parked = self.parked.lock();
        // `ended` removes the proposal before it takes the parked replies. If the proposal is still
        // in flight here, `ended` will find this reply. Otherwise the entry was either applied or
        // has poisoned the overlay.
        let (in_flight, poisoned) = {
            let leader = self.leader.lock();
            (leader.is_in_flight(index), leader.is_poisoned())
        };
        if in_flight {
            parked.entry(index).or_default().push(Box::new(release));
        } else {
            drop(parked);
            release(!poisoned);
        }
    }
}

#[cfg(test)]
mod interleavings;

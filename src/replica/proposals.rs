//! State shared between the leader task and the proposal callbacks, which run on other threads.
//!
//! Each batch is checked, decided and recorded under a single acquisition of the leader lock. Otherwise a proposal could fail in between, and a batch would be accepted even though its predecessor was rejected.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::leader::{Answer, Decision, Leader, Place, ReplicaProgress};
use crate::flaws::{Flaw, Flaws};
use crate::ids::{RaftIndex, Term};
use crate::machine::partition::PartitionMachine;
use crate::machine::transaction_state::Admission;
use crate::protocol::batch::BatchHeader;
use crate::sync::{Mutex, order};

/// Replies that are waiting for an entry to be applied, keyed by the entry's index.
type Parked = BTreeMap<RaftIndex, Vec<Box<dyn FnOnce(bool) + Send>>>;

#[derive(Clone)]
pub(super) struct Shared {
    pub(super) leader: Arc<Mutex<Leader, order::Leader>>,
    parked: Arc<Mutex<Parked, order::Parked>>,
    flaws: Flaws,
}

/// The action to take for a batch.
#[derive(Debug)]
pub(super) enum Step {
    /// Propose the batch in this term. It is already recorded as in flight at this position.
    Propose(Term, Place),
    /// Respond immediately.
    Answer(Answer),
    /// Respond once the proposal at this index is applied or has failed.
    After(RaftIndex, Answer),
}

/// A missing precondition for proposing a batch or command.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lacks {
    /// This replica is not the leader or cannot make a decision right now. The producer retries.
    Leadership,
    /// This many bytes of disk space must be reserved first.
    Room(u64),
}

impl Shared {
    pub(super) fn new(leader: Arc<Mutex<Leader, order::Leader>>, flaws: Flaws) -> Self {
        Self { leader, parked: Arc::default(), flaws }
    }

    /// Decides what to do with a batch, and records it as in flight if it is to be proposed. `progress` is called under the leader lock. Only a proposed batch needs disk space, so a duplicate gets its response even on a full disk.
    pub(super) fn take_batch(
        &self,
        header: &BatchHeader,
        admission: Admission,
        has_room: bool,
        is_new: bool,
        machine: &Mutex<PartitionMachine, order::Partition>,
        progress: impl FnOnce() -> ReplicaProgress,
    ) -> Result<Step, Lacks> {
        let bytes = u64::try_from(header.size_bytes()).expect("a length fits");
        let mut leader = self.leader.lock();
        if !leader.is_ready(&progress()) {
            return Err(Lacks::Leadership);
        }

        let machine = machine.lock();
        if !header.is_control()
            && (leader.comes_too_soon(&machine, header) || (is_new && leader.begins_in_the_middle(&machine, header)))
        {
            return Err(Lacks::Leadership);
        }

        match leader.decide_as(&machine, header, admission) {
            Decision::NotNow => Err(Lacks::Leadership),
            Decision::Now(answer) => Ok(Step::Answer(answer)),
            Decision::After(index, answer) => Ok(Step::After(index, answer)),
            Decision::Propose(_) if !has_room => Err(Lacks::Room(leader.in_flight_bytes() + bytes)),
            Decision::Propose(_) => {
                leader.proposes_in_transaction(&machine, header, admission);
                Ok(Step::Propose(leader.term(), leader.proposed_batch(header, bytes)))
            }
        }
    }

    /// Like [`Self::take_batch`], but for a command. A command can get space when batches cannot, because it may free space.
    pub(super) fn take_command(
        &self,
        bytes: u64,
        has_room: bool,
        progress: impl FnOnce() -> ReplicaProgress,
    ) -> Result<(Term, Place), Lacks> {
        let mut leader = self.leader.lock();
        let progress = progress();
        if !leader.is_ready(&progress) {
            return Err(Lacks::Leadership);
        }
        if !has_room {
            return Err(Lacks::Room(leader.unappended_bytes(progress.last.map(|last| last.index)) + bytes));
        }
        Ok((leader.term(), leader.proposed_command(bytes)))
    }

    /// Records that the proposal at `index` was applied or has failed, and releases the replies that are waiting for it.
    pub(super) fn ended(&self, index: RaftIndex, applied: bool, batch: Option<&BatchHeader>) {
        {
            let mut leader = self.leader.lock();
            if let Some(header) = batch.filter(|_| !applied) {
                leader.send_back(header);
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

    /// Delays a reply until the proposal at `index` is applied or has failed. Releases the reply immediately if that has already happened.
    pub(super) fn park(&self, index: RaftIndex, release: impl FnOnce(bool) + Send + 'static) {
        let mut parked = self.parked.lock();
        // `ended` removes the proposal before it takes the parked replies. If the proposal is still in flight here, `ended` will find this reply. Otherwise the entry was either applied or has poisoned the overlay.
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

#[cfg(all(test, feature = "interleave"))]
#[path = "proposals_interleavings.rs"]
mod interleavings;

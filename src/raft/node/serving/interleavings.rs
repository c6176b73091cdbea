//! Tests under thread interleavings that the serving hook is called with no lock held and receives
//! the current state last.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use futures::stream::BoxStream;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse};
use ottla_base::flaws::Flaws;
use ottla_base::ids::{BrokerId, Incarnation, PartitionIndex, RaftIndex, ReplicaId, Term, TopicId};
use ottla_base::sync::{Mutex, explore};
use ottla_log::{Checkpoint, LogError};
use ottla_net::{BoxFuture, TokioNetwork};
use shuttle::thread;

use super::*;
use crate::Peers;
use crate::reserve::Purpose;
use crate::transport::groups::{Answers, Behind, ReplicaHandle, ReplicaState};
use crate::types::{RaftVote, TypeConfig};

const ME: ReplicaId = ReplicaId {
    broker: BrokerId(1),
    incarnation: Incarnation(1),
};
const GROUP: PartitionId = PartitionId {
    topic: TopicId([7; 16]),
    partition: PartitionIndex(0),
};

/// A single-voter replica that is the leader in term 1.
struct Elected;

impl ReplicaHandle for Elected {
    fn replica(&self) -> ReplicaId {
        ME
    }
    fn standing(&self) -> ReplicaState {
        ReplicaState {
            term: Term(1),
            voted_for: ME,
            elected: true,
            alive: true,
        }
    }
    fn voted(&self) -> Option<Term> {
        Some(Term(1))
    }
    fn behind(&self, _mark: Option<RaftIndex>) -> Behind {
        Behind::default()
    }
    fn lacks(&self, _broker: BrokerId) -> bool {
        false
    }
    fn heartbeat(&self) -> BoxFuture<'_, ()> {
        unreachable!("the test does not run the failure detector")
    }
    fn elect(&self, _over: Option<Term>) -> BoxFuture<'_, ()> {
        unreachable!("the test does not run the failure detector")
    }
    fn reserve(&self, _bytes: u64, _what: Purpose) -> BoxFuture<'_, Result<(), LogError>> {
        unreachable!("nothing is appended")
    }
    fn append(
        &self,
        _requests: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxFuture<'_, Answers> {
        unreachable!("the replica has no peers")
    }
    fn vote(
        &self,
        _request: VoteRequest<TypeConfig>,
        _pre: bool,
        _over: Option<Term>,
    ) -> BoxFuture<'_, Result<VoteResponse<TypeConfig>, String>> {
        unreachable!("the replica has no peers")
    }
    fn transfer(
        &self,
        _request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'_, Result<(), String>> {
        unreachable!("the replica has no peers")
    }
    fn install(
        &self,
        _vote: RaftVote,
        _snapshot: Checkpoint,
    ) -> BoxFuture<'_, Result<RaftVote, String>> {
        unreachable!("the replica has no peers")
    }
}

#[test]
fn interleaved_leadership_changes_notify_the_hook_of_the_current_state_last() {
    explore(|| {
        let node = Node::new(
            ME.broker,
            Peers::new(Arc::new(TokioNetwork), "test"),
            1,
            Flaws::NONE,
        );
        // In a real broker, the hook takes the controller lock, which other threads hold while they
        // look up leaders.
        let told: Arc<Mutex<Option<Term>, order::Controller>> = Arc::default();
        let hears = Arc::clone(&told);
        node.on_serving(Box::new(move |_, term| *hears.lock() = term));
        node.open(
            GROUP,
            Arc::new(Elected),
            &[BTreeSet::from([ME])],
            &[ME.broker],
        );
        let spawn = |act: fn(&Node)| {
            let node = Arc::clone(&node);
            thread::spawn(move || act(&node))
        };
        let threads = [
            spawn(|node| node.began_term(GROUP, Term(1))),
            spawn(|node| node.withdraw(GROUP)),
            spawn(|node| node.renotify_hook(GROUP)),
            spawn(Node::refresh_all),
        ];
        let asks = {
            let (node, told) = (Arc::clone(&node), Arc::clone(&told));
            thread::spawn(move || {
                let held = told.lock();
                let _ = (node.leader(GROUP), *held);
            })
        };
        threads
            .into_iter()
            .chain([asks])
            .for_each(|thread| thread.join().unwrap());
        assert_eq!(
            *told.lock(),
            node.serving(GROUP),
            "the last notification should match the current state"
        );
    });
}

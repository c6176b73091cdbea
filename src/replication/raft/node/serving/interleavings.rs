//! Tests under thread interleavings that the serving hook is called with no lock held and receives
//! the current state last, and that a cached lease ends before other brokers can act on its end.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::stream::BoxStream;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse};
use ottla_base::flaws::Flaws;
use ottla_base::ids::{BrokerId, Incarnation, PartitionIndex, RaftIndex, ReplicaId, Term, TopicId};
use ottla_base::sync::{Mutex, explore};
use ottla_log::{Checkpoint, LogError};
use ottla_net::{BoxFuture, TokioNetwork};
use shuttle::thread;
use tokio::time::Instant;

use super::*;
use crate::Peers;
use crate::node::CachedLease;
use crate::reserve::Purpose;
use crate::transport::groups::{
    Answers, Behind, ReplicaHandle, ReplicaState, VoteKind, VotePolicy,
};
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
            spawn(Node::refresh_changed),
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

/// Ends the lease with `revoke` while two readers share a cached lease. A reader must not serve once
/// the failure detector shows that the lease has ended, because a peer can learn of it from then on.
fn explore_revocation(revoke: fn(&Node)) {
    explore(move || {
        let peers = Peers::new(Arc::new(TokioNetwork), "test");
        let node = Node::new(ME.broker, peers, 1, Flaws::NONE);
        let voters = [BTreeSet::from([ME])];
        node.open(GROUP, Arc::new(Elected), &voters, &[ME.broker]);
        node.began_term(GROUP, Term(1));
        let lease = Arc::new(CachedLease::new(GROUP));
        assert_eq!(node.serving_cached(&lease, Instant::now()), Some(Term(1)));

        let readers = [(); 2].map(|()| {
            let (node, lease) = (Arc::clone(&node), Arc::clone(&lease));
            thread::spawn(move || {
                for _ in 0..2 {
                    let before = node.serving(GROUP);
                    let cached = node.serving_cached(&lease, Instant::now());
                    let after = node.serving(GROUP);
                    assert!(cached == before || cached == after, "stale-read");
                }
            })
        });
        // Start a new generation, so that the readers refill the cache during the revocation.
        node.set_voters(GROUP, &voters);
        revoke(&node);
        assert_eq!(node.serving_cached(&lease, Instant::now()), None);
        for reader in readers {
            reader.join().unwrap();
        }
        assert_eq!(node.serving_cached(&lease, Instant::now()), None);
    });
}

#[test]
fn interleaved_readers_do_not_use_a_cached_lease_after_a_withdrawal() {
    explore_revocation(|node| node.withdraw(GROUP));
}

#[test]
fn interleaved_readers_do_not_use_a_cached_lease_after_a_vote() {
    explore_revocation(|node| {
        let candidate = ReplicaId {
            broker: BrokerId(2),
            ..ME
        };
        let vote = node.may_vote(GROUP, candidate, Term(2), VoteKind::Transfer);
        assert_eq!(vote, Ok(()));
    });
}

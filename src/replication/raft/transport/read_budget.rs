//! Limits the data that has been read from logs for a peer but not yet sent, across all groups.
//!
//! Readers acquire a permit before they read. Permits are granted in FIFO order, and a waiting
//! reader holds nothing that others wait for. Data counts against the budget until its memory is
//! freed, regardless of who holds it. Heartbeats, votes and entries that are still in memory (those
//! not yet applied) need no permit.
//!
//! If a replica was unreachable or rejected the last request, the next request is built before the
//! backoff ends and is held until then. Such requests are small and have their own budget, so that
//! they do not block other groups.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task_local;

use super::link::kib;
use super::route::{FAR_BEHIND, Route};

/// The maximum read size for a replica whose last request failed or was rejected, unless the first
/// entry alone is larger.
const TRIAL_BYTES: u64 = 64 << 10;

task_local! {
    /// The replica that the current request is for. openraft passes only the range to the log
    /// store.
    static READER: Arc<Route>;
}

/// Runs `request` and charges its reads to `route`.
pub(super) fn reading_for<T>(route: &Arc<Route>, request: impl FnOnce() -> T) -> T {
    READER.sync_scope(Arc::clone(route), request)
}

/// A permit to read a number of bytes.
#[derive(Debug)]
pub(crate) struct ReadPermit(Option<OwnedSemaphorePermit>);

/// Returns how many of `bytes` may be read at once for the current request.
pub(crate) fn portion(bytes: u64) -> u64 {
    let is_trial = READER
        .try_with(|route| route.is_refused.load(Ordering::Relaxed))
        .unwrap_or(false);
    if is_trial {
        bytes.min(TRIAL_BYTES)
    } else {
        bytes
    }
}

/// Waits until `bytes` may be read for the current request's replica, which lags by `lacks`
/// entries. A read larger than the whole budget waits until it is the only one.
pub(crate) async fn turn(bytes: u64, lacks: u64) -> ReadPermit {
    let reads = READER.try_with(|route| {
        let link = route.peers.link(route.target.replica.broker)?;
        let reads = link.reads();
        Some(Arc::clone(if route.is_refused.load(Ordering::Relaxed) {
            &reads.tried
        } else if lacks > FAR_BEHIND && !route.is_voter() {
            &reads.filled
        } else if route.is_new_replica() && link.may_throttle() {
            &reads.nearly_filled
        } else {
            &reads.counting
        }))
    });
    // Nothing is sent to a peer without an address, so the data is dropped immediately.
    let Some(reads) = reads.ok().flatten() else {
        return ReadPermit(None);
    };
    ReadPermit(reads.acquire_many_owned(kib(bytes)).await.ok())
}

impl ReadPermit {
    /// Keeps the `bytes` that were read charged to the budget until the last of `parts` is dropped.
    pub fn keep<'a>(self, bytes: u64, parts: impl Iterator<Item = &'a mut Bytes>) {
        let Some(mut permit) = self.0 else { return };
        let unused = permit.num_permits().saturating_sub(kib(bytes) as usize);
        drop(permit.split(unused));
        let permit = Arc::new(permit);
        for part in parts {
            *part = Bytes::from_owner(Kept {
                bytes: std::mem::take(part),
                _permit: Arc::clone(&permit),
            });
        }
    }
}

struct Kept {
    bytes: Bytes,
    _permit: Arc<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Kept {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use ottla_base::ids::{
        BrokerId, Incarnation, PartitionId, PartitionIndex, ReplicaId, Term, TopicId,
    };
    use ottla_net::TokioNetwork;

    use super::*;
    use crate::Peers;
    use crate::transport::groups::{VoteKind, VotePolicy};
    use crate::transport::wire::Target;

    #[derive(Debug)]
    struct IsVoter(bool);

    impl VotePolicy for IsVoter {
        fn may_stand(&self, _: PartitionId, _: Term, _: VoteKind) -> bool {
            false
        }
        fn may_vote(
            &self,
            _: PartitionId,
            _: ReplicaId,
            _: Term,
            _: VoteKind,
        ) -> Result<(), &'static str> {
            Ok(())
        }
        fn votes(&self, _: PartitionId, _: ReplicaId) -> bool {
            self.0
        }
        fn did_not_vote(&self, _: PartitionId, _: ReplicaId, _: Term) {}
    }

    #[tokio::test]
    async fn data_that_waits_for_a_throttle_does_not_take_the_budget_of_voters() {
        let (peers, broker) = (Peers::new(Arc::new(TokioNetwork), "cluster"), BrokerId(2));
        // The test never yields, so nothing is dialed.
        peers.set_address(broker, "127.0.0.1:0").unwrap();
        let read_all = |is_voter, lacks| {
            let route = Arc::new(Route {
                target: Target {
                    group: PartitionId {
                        topic: TopicId([7; 16]),
                        partition: PartitionIndex(0),
                    },
                    replica: ReplicaId {
                        broker,
                        incarnation: Incarnation(1),
                    },
                },
                peers: Arc::clone(&peers),
                votes: Arc::new(IsVoter(is_voter)),
                is_refused: Arc::default(),
                commits: Arc::default(),
                wakeups: None,
            });
            reading_for(&route, || turn(1 << 30, lacks).now_or_never())
        };

        let _held = [1, FAR_BEHIND + 1].map(|lacks| read_all(false, lacks).unwrap());
        for lacks in [1, FAR_BEHIND + 1] {
            assert!(read_all(false, lacks).is_none());
            assert!(read_all(true, lacks).is_some());
        }
    }
}

//! Asks a peer for its turn before the data of a new replica is sent to it, so that
//! `follower.replication.throttled.rate` limits what that peer receives from all leaders together.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::channel::Channel;
use super::proto::replication_client::ReplicationClient;
use super::proto::{ReserveReply, ReserveRequest};

/// How long a peer without a limit is not asked again.
const UNLIMITED_FOR: Duration = Duration::from_secs(1);
/// How often a waiting request checks whether its replica has become a voter.
const VOTER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a group still counts as delayed after a long wait, while its next request is read.
const DELAYED_FOR: Duration = Duration::from_millis(300);

/// What is known about a peer's limit.
pub(super) struct ReceiveLimit {
    /// A connection limits its concurrent calls, so only one waits at the peer.
    asking: Semaphore,
    unlimited_until: Mutex<Option<Instant>>,
    /// The groups that wait (`None`), or count as delayed until some time.
    delayed: Mutex<BTreeMap<PartitionId, Option<Instant>>>,
}

impl Default for ReceiveLimit {
    fn default() -> Self {
        Self {
            asking: Semaphore::new(1),
            unlimited_until: Mutex::default(),
            delayed: Mutex::default(),
        }
    }
}

impl ReceiveLimit {
    pub(super) fn may_apply(&self) -> bool {
        self.unlimited_until
            .lock()
            .is_none_or(|until| until <= Instant::now())
    }

    pub(super) fn delays(&self, group: PartitionId) -> bool {
        let until = self.delayed.lock().get(&group).copied();
        until.is_some_and(|until| until.is_none_or(|until| Instant::now() < until))
    }

    /// Waits until the peer has room for the request's bytes, or the replica has become a voter,
    /// for which writes wait. A peer of an older release has no limit.
    pub(super) async fn reserve(
        &self,
        mut peer: ReplicationClient<Channel>,
        (group, request): (PartitionId, tonic::Request<ReserveRequest>),
        is_voter: impl Fn() -> bool,
    ) {
        self.delayed.lock().insert(group, None);
        let _waiting = Waiting(self, group, Instant::now());
        let mut asked = pin!(async {
            let _turn = self.asking.acquire().await;
            // After another failure, the request is sent, but the next one asks again.
            let is_unlimited =
                |reply: Result<tonic::Response<ReserveReply>, tonic::Status>| match reply {
                    Ok(reply) => !reply.get_ref().is_limited,
                    Err(status) => status.code() == tonic::Code::Unimplemented,
                };
            if self.may_apply() && is_unlimited(peer.reserve(request).await) {
                *self.unlimited_until.lock() = Some(Instant::now() + UNLIMITED_FOR);
            }
        });
        while timeout(VOTER_CHECK_INTERVAL, &mut asked).await.is_err() && !is_voter() {}
    }
}

/// Ends a group's wait, which began at the given time, when it is dropped.
struct Waiting<'a>(&'a ReceiveLimit, PartitionId, Instant);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let (Self(limit, group, began), now) = (self, Instant::now());
        let mut delayed = limit.delayed.lock();
        delayed.remove(group);
        if now - *began >= VOTER_CHECK_INTERVAL {
            delayed.retain(|_, until| until.is_none_or(|until| now < until));
            delayed.insert(*group, Some(now + DELAYED_FOR));
        }
    }
}

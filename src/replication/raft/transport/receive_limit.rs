//! Asks a peer for its turn before the data of a new replica is sent to it, so that
//! `follower.replication.throttled.rate` limits what that peer receives from all leaders together.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// How long a peer without a limit is not asked again.
const UNLIMITED_FOR: Duration = Duration::from_secs(1);
/// How often a waiting request checks whether its replica has become a voter.
const VOTER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How long a group still counts as delayed after a long wait, while its next request is read.
const DELAYED_FOR: Duration = Duration::from_millis(300);

/// What is known about a peer's limit.
pub(super) struct ReceiveLimit {
    /// A connection limits its concurrent calls, so only one waits at the peer.
    asking: Semaphore,
    unlimited_until: Mutex<Option<Instant>>,
    /// Whether the peer had a limit when it last responded.
    was_limited: AtomicBool,
    /// The groups that wait (`None`), or count as delayed until some time.
    delayed: Mutex<BTreeMap<PartitionId, Option<Instant>>>,
}

impl Default for ReceiveLimit {
    fn default() -> Self {
        Self {
            asking: Semaphore::new(1),
            unlimited_until: Mutex::default(),
            was_limited: AtomicBool::new(false),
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

    /// Waits until the peer's rate allows a request, or the replica has become a voter, for which
    /// writes wait. `ask` calls the peer, and returns whether it has a limit.
    pub(super) async fn reserve<F: Future<Output = tonic::Result<bool>>>(
        &self,
        group: PartitionId,
        ask: impl Fn() -> F,
        is_voter: impl Fn() -> bool,
    ) {
        self.delayed.lock().insert(group, None);
        let _waiting = Waiting(self, group, Instant::now());
        let mut asked = pin!(async {
            let _turn = self.asking.acquire().await;
            while self.may_apply() {
                match ask().await {
                    Ok(true) => return self.was_limited.store(true, Ordering::Relaxed),
                    Ok(false) => {
                        self.was_limited.store(false, Ordering::Relaxed);
                        *self.unlimited_until.lock() = Some(Instant::now() + UNLIMITED_FOR);
                    }
                    Err(_) if self.was_limited.load(Ordering::Relaxed) => {
                        sleep(RETRY_BACKOFF).await
                    }
                    Err(_) => return,
                }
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

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tonic::Status;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failed_call_is_repeated_only_if_the_peer_had_a_limit() {
        let limit = ReceiveLimit::default();
        let failure = || Err(Status::unavailable("restarting"));
        for replies in [
            vec![failure()],
            vec![Ok(true)],
            vec![failure(), failure(), Ok(true)],
            vec![failure(), Ok(false)],
            vec![],
        ] {
            let replies = RefCell::new(replies.into_iter());
            let ask = || std::future::ready(replies.borrow_mut().next().unwrap());
            limit.reserve(PartitionId::CONTROLLER, ask, || false).await;
            assert_eq!(replies.borrow().len(), 0);
        }
    }
}

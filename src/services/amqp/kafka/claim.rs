//! Claims a client id or a subscription at the broker that its name hashes to.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use ottla_base::sync::Mutex;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaAmqpRequest;
use ottla_protocol::messages::amqp::amqp_action;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::state::Claimed;
use super::{Caller, Lane};
use crate::access::stable_hash;

/// How long a claim waits for its previous holder, whose connection may just have ended, and for a
/// broker that hangs.
const PATIENCE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A name that is claimed until this is dropped.
pub(crate) struct Claim(Arc<Caller>, Arc<Claimed>);

impl Drop for Claim {
    fn drop(&mut self) {
        self.1.is_dropped.store(true, SeqCst);
        self.0.claims.lock().remove(&self.1.owner);
        self.0.unclaim(&self.1);
    }
}

impl Claimed {
    fn request(&self, action: i8) -> OttlaAmqpRequest {
        OttlaAmqpRequest {
            action,
            name: self.name.as_str().into(),
            owner: self.owner.cast_signed(),
            ..Default::default()
        }
    }
}

impl Caller {
    /// Returns `None` if another client has the name. If its broker is unreachable, the claim is
    /// made later.
    pub(crate) async fn claim(self: &Arc<Self>, name: String) -> Option<Claim> {
        let claimed = Arc::new(Claimed {
            hash: stable_hash(&name),
            name,
            owner: self.service.random_number(),
            home: Mutex::default(),
            is_dropped: false.into(),
        });
        let (claim, began) = (
            Claim(Arc::clone(self), Arc::clone(&claimed)),
            Instant::now(),
        );
        while timeout(PATIENCE, self.start_claim(&claimed)).await == Ok(Ok(true)) {
            if began.elapsed() >= PATIENCE {
                return None;
            }
            sleep(RETRY_PAUSE).await;
        }
        self.claims.lock().insert(claimed.owner, claimed);
        Some(claim)
    }

    fn home_of(&self, claimed: &Claimed) -> Option<i32> {
        let brokers = self.brokers.lock();
        let index = claimed.hash.checked_rem(brokers.len() as u64)?;
        brokers.keys().nth(index.try_into().ok()?).copied()
    }

    /// Runs [`Self::is_taken`] to its end, even if the caller stops waiting.
    fn start_claim(self: &Arc<Self>, claimed: &Arc<Claimed>) -> oneshot::Receiver<bool> {
        let (sender, receiver) = oneshot::channel();
        let (caller, claimed) = (Arc::clone(self), Arc::clone(claimed));
        self.service
            .spawn(async move { _ = sender.send(caller.is_taken(&claimed).await) });
        receiver
    }

    /// Tries to claim the name.
    async fn is_taken(self: &Arc<Self>, claimed: &Claimed) -> bool {
        let Some(home) = self.home_of(claimed) else {
            return false;
        };
        let Ok(channel) = self.channel(home, Lane::Other).await else {
            return false;
        };
        let code = channel
            .call(&claimed.request(amqp_action::CLAIM))
            .await
            .map(|it| it.error_code)
            .ok();
        *claimed.home.lock() = match code {
            Some(ErrorCode::NONE) => (Some(home), Arc::downgrade(&channel)),
            _ => (Some(home), Weak::new()),
        };
        // The broker handles requests in any order, so only a release after the response is final.
        if claimed.is_dropped.load(SeqCst) {
            self.unclaim(claimed);
        }
        code == Some(ErrorCode::UNRELEASED_INSTANCE_ID)
    }

    fn unclaim(self: &Arc<Self>, claimed: &Claimed) {
        let (home, _) = std::mem::take(&mut *claimed.home.lock());
        if let Some(home) = home {
            let (caller, request) = (Arc::clone(self), claimed.request(amqp_action::UNCLAIM));
            self.service
                .spawn(async move { drop(caller.call(home, &request).await) });
        }
    }

    /// Makes those claims again whose broker has changed, or whose connection has ended.
    pub(super) fn renew_claims(self: &Arc<Self>) {
        let all: Vec<_> = self.claims.lock().values().cloned().collect();
        if all.is_empty() || self.is_renewing_claims.swap(true, Relaxed) {
            return;
        }
        let caller = Arc::clone(self);
        self.service.spawn(async move {
            drop(caller.metadata(None).await);
            let mut renewals = Vec::new();
            for claimed in &all {
                let (home, channel) = claimed.home.lock().clone();
                if home != caller.home_of(claimed) {
                    caller.unclaim(claimed);
                } else if channel.upgrade().is_some_and(|it| it.is_usable()) {
                    continue;
                }
                renewals.push(caller.is_taken(claimed));
            }
            futures::stream::iter(renewals)
                .buffer_unordered(64)
                .count()
                .await;
            caller.is_renewing_claims.store(false, Relaxed);
        });
    }
}

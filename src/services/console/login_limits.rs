//! Limits password guessing at the console, without letting the guesses lock other users out.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_admin_port::PeerAddress;
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

/// The maximum number of concurrent login attempts per user. A failed attempt holds its permit for
/// [`FAILURE_DELAY`]. This keeps guesses below the rate at which a broker would also throttle that
/// user's other clients on this machine.
const ATTEMPTS_PER_USER: usize = 4;
const FAILURE_DELAY: Duration = Duration::from_secs(1);
/// The maximum number of concurrent password checks across all addresses. One address can use
/// [`ATTEMPTS_PER_USER`] of them, and its further attempts wait.
const CHECKS_MAX: usize = 16;

/// A channel that closes when the HTTP client stops waiting for the response.
#[derive(Clone)]
pub(super) struct DisconnectSignal(pub(super) watch::Receiver<()>);

/// A semaphore for each key that is in use.
struct Permits<K>(RefCell<BTreeMap<K, Weak<Semaphore>>>);

impl<K: Ord> Permits<K> {
    fn of(&self, key: K) -> Arc<Semaphore> {
        let mut all = self.0.borrow_mut();
        all.retain(|_, permits| permits.strong_count() > 0);
        let permits = all
            .get(&key)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| Semaphore::new(ATTEMPTS_PER_USER).into());
        all.insert(key, Arc::downgrade(&permits));
        permits
    }
}

pub(super) struct LoginLimits {
    by_address: Permits<(PeerAddress, String)>,
    by_user: Permits<String>,
    checks_by_address: Permits<PeerAddress>,
    checks: Semaphore,
}

impl Default for LoginLimits {
    fn default() -> Self {
        let (by_address, by_user) = (Permits(RefCell::default()), Permits(RefCell::default()));
        Self {
            by_address,
            by_user,
            checks_by_address: Permits(RefCell::default()),
            checks: Semaphore::new(CHECKS_MAX),
        }
    }
}

impl LoginLimits {
    /// Runs a login check within the limits. Returns `None` if this address already has too many
    /// attempts in progress for this user, or if the client disconnects while queued.
    pub(super) async fn run<T, E>(
        &self,
        (address, presence): (PeerAddress, Option<DisconnectSignal>),
        user: &str,
        check: impl Future<Output = Result<T, E>>,
    ) -> Option<Result<T, E>> {
        let _from_address = self
            .by_address
            .of((address, user.to_owned()))
            .try_acquire_owned()
            .ok()?;
        let turn = async {
            // An attempt from another address, which may be the real user, queues here instead of
            // being rejected.
            let for_user = self.by_user.of(user.to_owned()).acquire_owned().await;
            let for_address = self.checks_by_address.of(address).acquire_owned().await;
            (for_user, (for_address, self.checks.acquire().await))
        };
        let gone = async {
            match presence {
                Some(DisconnectSignal(mut there)) => drop(there.changed().await),
                None => std::future::pending().await,
            }
        };
        // Drop queued attempts whose client has disconnected, so that the port's connection limit
        // bounds the queue.
        let (_for_user, checking) =
            tokio::select! { biased; () = gone => return None, turn = turn => turn };

        let outcome = check.await;
        drop(checking);
        if outcome.is_err() {
            sleep(FAILURE_DELAY).await;
        }
        Some(outcome)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_failed_logins_is_throttled_without_delaying_other_users() {
        let (limits, address, began) = (
            LoginLimits::default(),
            PeerAddress::default(),
            Instant::now(),
        );
        let names: Vec<String> = (0..50).map(|number| format!("user-{number}")).collect();
        let guess = |user| limits.run((address, None), user, async { Err::<(), ()>(()) });
        let login = async {
            (
                limits
                    .run((address, None), "ann", async { Ok::<(), ()>(()) })
                    .await,
                began.elapsed(),
            )
        };

        let of_admin = join_all((0..50).map(|_| guess("admin")));
        let (of_admin, _, login) =
            tokio::join!(biased; of_admin, join_all(names.iter().map(|it| guess(it))), login);
        assert_eq!(of_admin.iter().flatten().count(), ATTEMPTS_PER_USER);
        assert_eq!(login, (Some(Ok(())), Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_attempt_is_skipped_if_the_client_has_disconnected() {
        let gone = DisconnectSignal(watch::channel(()).1);
        let check = async { Ok::<(), ()>(()) };
        assert_eq!(
            LoginLimits::default()
                .run((PeerAddress::default(), Some(gone)), "ann", check)
                .await,
            None
        );
    }
}

//! Verifies passwords and rate-limits failed attempts, so that guessing is slow and does not affect
//! other users.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::reloaded::Reloaded;
use ottla_config::{Secret, reloaded};
use ottla_state::access::{Credential, ScramHash};
use tokio::time::{Instant, sleep};

use crate::buckets::{Bucket, Buckets};
use crate::scram;

/// The name of the user whose password is set by `security.admin_password`.
pub const ADMIN: &str = "admin";
/// The number of failed attempts allowed per second for one user from one IP address. Further
/// attempts are delayed.
const FAILURES_PER_SECOND: f64 = 10.0;

/// A function that looks up a user's credential in the controller state.
pub(super) type CredentialLookup<'a> = &'a (dyn Fn(&str, ScramHash) -> Option<Credential> + Sync);

pub(super) struct Passwords {
    pub(super) admin: Option<Reloaded<Vec<(ScramHash, Credential)>>>,
    failures: Buckets,
    /// Held while a password is hashed, so that authentication uses at most one core.
    hashing: Arc<tokio::sync::Mutex<()>>,
}

impl Passwords {
    /// Loads the admin password, if one is configured. Performs blocking I/O.
    pub(super) fn open(admin_password: Option<&Secret>) -> Result<Self, String> {
        let credentials = |password: &str| {
            let (salt, rounds) = (scram::nonce().into_bytes(), *Credential::ITERATIONS.start());
            let of = |hash| {
                scram::credential(
                    hash,
                    &scram::salted_password(hash, password, &salt, rounds),
                    &salt,
                    rounds,
                )
            };
            ScramHash::ALL
                .iter()
                .map(|hash| (*hash, of(*hash)))
                .collect::<Vec<_>>()
        };
        let admin = admin_password
            .map(|place| reloaded::secret("security.admin_password", place, credentials));
        Ok(Self {
            admin: admin.transpose()?,
            failures: Buckets::default(),
            hashing: Default::default(),
        })
    }

    /// Returns whether this user's password comes from the broker configuration. Stored credentials
    /// are ignored for such a user.
    pub(super) fn is_configured(&self, user: &str) -> bool {
        user == ADMIN && self.admin.is_some()
    }

    pub(super) fn credential(
        &self,
        stored: CredentialLookup<'_>,
        user: &str,
        hash: ScramHash,
    ) -> Option<Credential> {
        match self.admin.as_ref().filter(|_| user == ADMIN) {
            Some(admin) => admin
                .get()
                .iter()
                .find(|(of, _)| *of == hash)
                .map(|(_, known)| known.clone()),
            None => stored(user, hash),
        }
    }

    /// Returns whether `password` matches one of the user's `known` credentials.
    pub(super) async fn check(
        &self,
        address: IpAddr,
        user: &str,
        known: Vec<(ScramHash, Credential)>,
        password: &str,
    ) -> bool {
        let bucket = self.bucket(address, user);
        // Check the rate limit again after taking the lock. Otherwise all attempts that queued for
        // the lock together would bypass the limit.
        let turn = loop {
            self.await_attempt(bucket).await;
            let turn = Arc::clone(&self.hashing).lock_owned().await;
            if self.failures.debt(bucket, Instant::now()).is_zero() {
                break turn;
            }
        };
        let password = password.to_owned();
        let fits = move || {
            known
                .iter()
                .any(|(hash, known)| scram::verify_password(*hash, known, &password))
        };
        // The lock moves with the work, which goes on if the client disconnects.
        let hashed = tokio::task::spawn_blocking(move || (fits(), turn)).await;
        let fits = hashed.as_ref().is_ok_and(|(fits, _)| *fits);
        self.failures
            .take(bucket, if fits { 0.0 } else { 1.0 }, Instant::now());
        fits
    }

    /// Verifies a SCRAM proof under the same rate limit as passwords. Verification is cheap, so it
    /// does not take the hashing lock.
    pub(super) async fn verify_proof<T>(
        &self,
        address: IpAddr,
        user: &str,
        verify: impl FnOnce() -> Option<T>,
    ) -> Option<T> {
        let bucket = self.bucket(address, user);
        self.await_attempt(bucket).await;
        let proved = verify();
        self.failures.take(
            bucket,
            if proved.is_some() { 0.0 } else { 1.0 },
            Instant::now(),
        );
        proved
    }

    fn bucket(&self, address: IpAddr, user: &str) -> Bucket {
        self.failures
            .of((address, user), FAILURES_PER_SECOND, Duration::from_secs(1))
    }

    async fn await_attempt(&self, bucket: Bucket) {
        while let Some(delay) =
            Some(self.failures.debt(bucket, Instant::now())).filter(|delay| !delay.is_zero())
        {
            sleep(delay).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_password_guesses_are_throttled_without_delaying_other_users() {
        let (passwords, began, address) = (
            Passwords::open(None).unwrap(),
            Instant::now(),
            [127, 0, 0, 1].into(),
        );
        let guesses = futures::future::join_all(
            (0..1000).map(|_| passwords.verify_proof(address, "ann", || None::<()>)),
        );
        let (_, waited) = tokio::join!(
            guesses,
            passwords.verify_proof(address, "bob", || Some(began.elapsed()))
        );
        assert_eq!(waited, Some(Duration::ZERO));
        assert!(
            began.elapsed() >= Duration::from_secs(98),
            "{:?}",
            began.elapsed()
        );
    }
}

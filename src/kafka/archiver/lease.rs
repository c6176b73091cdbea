//! Ensures that at most one copy of a cluster keeps writing to its prefix (decision 30).

use std::convert::Infallible;
use std::sync::Weak;
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_bucket::{Bucket, HistoryCheck, Owners, StoreError, StoreFuture};
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::storage::{DirectoryStatus, HistoryChange, Lease};
use tokio::time::timeout;

use crate::environment::{Environment, SeenLeases};

/// A copy that is older than the last lease always loses, so this bounds what a winner can lack.
const LEASE_AGE_MAX: Duration = Duration::from_secs(60);
/// A renewal must leave time for the rest of the ownership check.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Gives a [`Bucket`] the check of this module.
pub(crate) struct LeaseCheck(pub(crate) Weak<Environment>);

impl HistoryCheck for LeaseCheck {
    fn confirm<'a>(&'a self, bucket: &'a Bucket, owners: &'a Owners) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let stopping = || StoreError::Unavailable("the broker is stopping".to_owned());
            let environment = self.0.upgrade().ok_or_else(stopping)?;
            confirm(&environment, bucket, owners).await
        })
    }

    fn is_changing_to(&self, token: u64) -> bool {
        self.0.upgrade().is_some_and(|environment| {
            environment.controller.read(|it| {
                // A check may have begun before the new claim was applied.
                [it.storage().history().next_token, it.storage().claim()].contains(&Some(token))
            })
        })
    }
}

fn no_controller() -> StoreError {
    let why = "the controller has no leader, so this broker cannot get a lease on the object store";
    StoreError::Unavailable(why.to_owned())
}

fn lost_to_copy(bucket: &Bucket) -> StoreError {
    StoreError::NotOwner(format!(
        "another copy of this cluster has written to {} since their data directories diverged, so \
         this one only reads it: set another storage.url, or stop the other copy and run `ottla \
         cluster restore --take-over`",
        bucket.location()
    ))
}

/// Returns the last lease of the generation with `token`, if this broker may use it.
fn committed(environment: &Environment, token: u64) -> Result<Option<Lease>, StoreError> {
    let (claim, ownership) = environment.controller.read(|it| {
        let ownership = it.storage().history().ownership.as_ref();
        (
            it.storage().claim(),
            ownership.map(|it| (it.lease, it.status_of(&environment.directory))),
        )
    });
    let location = environment.bucket()?.location();
    match ownership {
        _ if claim != Some(token) => Err(StoreError::Unavailable(format!(
            "{location} was taken over during the request"
        ))),
        None => Ok(None),
        Some((lease, DirectoryStatus::Confirmed)) => Ok(Some(lease)),
        Some((_, DirectoryStatus::New)) => Err(StoreError::Unavailable(format!(
            "this broker is new, and waits for a broker that already writes to {location}"
        ))),
        Some((_, DirectoryStatus::Copied)) => Err(StoreError::NotOwner(format!(
            "this broker runs on a copy of its data directory, so it only reads {location}: set \
             another storage.url, or if this copy replaces the original, run `ottla cluster \
             restore --take-over`"
        ))),
    }
}

/// Checks that the newest lease in the store is of this history, without writing. Returns the last
/// committed lease, unless the generation has no leases.
pub(crate) async fn check(
    environment: &Environment,
    bucket: &Bucket,
    owners: &Owners,
) -> Result<Option<Lease>, StoreError> {
    let (owner, newest) = (&owners.newest, owners.newest_lease());
    let is_behind = committed(environment, owner.token)?.is_some_and(|it| it.number < newest);
    if is_behind && !environment.controller.catch_up().await {
        return Err(no_controller());
    }
    let Some(lease) = committed(environment, owner.token)? else {
        return Ok(None);
    };
    let seen = environment.shared.leases.lock().stored;
    let is_ours = match newest.cmp(&lease.number) {
        std::cmp::Ordering::Less => true,
        std::cmp::Ordering::Equal if newest == 0 || seen == lease => true,
        std::cmp::Ordering::Equal => {
            bucket.read_lease(owner.generation, newest).await? == lease.value
        }
        std::cmp::Ordering::Greater => false,
    };
    is_ours
        .then_some(Some(lease))
        .ok_or_else(|| lost_to_copy(bucket))
}

/// Ensures that the store has a recent lease of this history, from after this broker's start.
async fn confirm(
    environment: &Environment,
    bucket: &Bucket,
    owners: &Owners,
) -> Result<(), StoreError> {
    let (owner, shared) = (&owners.newest, &environment.shared.leases);
    if environment.flaws.has(Flaw::LeaseUnchecked) || committed(environment, owner.token)?.is_none()
    {
        return Ok(());
    }
    if shared.lock().token != owner.token {
        if !environment.controller.catch_up_soon().await {
            return Err(no_controller());
        }
        let inherited = committed(environment, owner.token)?
            .unwrap_or_default()
            .number;
        *shared.lock() = SeenLeases {
            token: owner.token,
            inherited,
            stored: Lease::default(),
        };
    }
    let store = async |lease: Lease| {
        let is_listed = lease.number == owners.newest_lease();
        if !is_listed
            && bucket
                .create_lease(owner.generation, lease.number, lease.value)
                .await?
                != lease.value
        {
            return Err(lost_to_copy(bucket));
        }
        shared.lock().stored = lease;
        Ok(())
    };

    let lease = check(environment, bucket, owners)
        .await?
        .unwrap_or_default();
    store(lease).await?;
    let (now, inherited) = (environment.clock.now().0, shared.lock().inherited);
    let age = Duration::from_millis(now.abs_diff(lease.at));
    if lease.number > inherited && age < environment.settings.backup_interval.min(LEASE_AGE_MAX) {
        return Ok(());
    }

    let next = Lease {
        number: lease.number + 1,
        value: environment.random_u64(),
        previous: lease.value,
        at: now,
    };
    let renew =
        |_: &ClusterMetadata| Ok::<_, Infallible>((vec![HistoryChange::Leased(next).into()], ()));
    // The state shows the outcome. Without a quorum, uploads go on under the last lease.
    drop(timeout(RENEWAL_TIMEOUT, environment.controller.change(renew)).await);
    let renewed = committed(environment, owner.token)?.unwrap_or_default();
    if renewed.number <= inherited {
        return Err(no_controller());
    }
    if renewed != lease {
        store(renewed).await?;
    }
    if renewed == next {
        // The next renewal tries again.
        drop(timeout(RENEWAL_TIMEOUT, bucket.delete_old_leases(owners)).await);
    }
    Ok(())
}

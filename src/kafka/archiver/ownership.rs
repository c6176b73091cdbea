//! Claims an unused prefix, and keeps the bucket's token equal to the controller's.

use std::time::Duration;

use ottla_base::printable::shown;
use ottla_bucket::series::Series;
use ottla_bucket::{Bucket, OWNERSHIP_LEASE, StoreError};
use ottla_controller::handle::Unavailable;
use ottla_state::metadata::storage::{
    DirectoryStatus, HistoryChange, OwnershipUpgrade, StorageChange,
};
use ottla_state::metadata::{ClusterMetadata, Record};
use tokio::time::{Instant, sleep};

use crate::backup_writer::behind;
use crate::cluster_backup::{newest_name, retry_pause, sync_claim};
use crate::environment::Environment;
use crate::error::ArchiveError;
use crate::lease;

/// The time until a previous owner has noticed, and its requests in flight have ended.
pub(crate) const FENCING_DELAY: Duration = OWNERSHIP_LEASE.saturating_add(Duration::from_secs(5));
pub(crate) const TASK: &str = "ownership";

/// The part of the controller's state that decides what this task does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// The controller does not know yet that there is a store.
    Unrecorded,
    /// The cluster has never used a prefix.
    Unclaimed,
    /// A cluster restore is committing its metadata.
    Restoring,
    /// The cluster was restored without a take-over.
    ReadOnly,
    /// The cluster has this token.
    Claimed(u64, DirectoryStatus),
    /// The cluster has claimed the prefix with this token before it had leases.
    Upgrading(u64),
}

fn standing(environment: &Environment, controller: &ClusterMetadata) -> Standing {
    let storage = controller.storage();
    match storage.claim() {
        Some(token) => match &storage.history().ownership {
            None => Standing::Upgrading(token),
            Some(ownership) => {
                Standing::Claimed(token, ownership.status_of(&environment.directory))
            }
        },
        None if storage.is_restoring_metadata() => Standing::Restoring,
        None if storage.restored_from().is_some() => Standing::ReadOnly,
        None if storage.is_configured() => Standing::Unclaimed,
        None => Standing::Unrecorded,
    }
}

/// Commits `changes` unless the cluster's standing is no longer `expected`.
async fn commit(
    environment: &Environment,
    expected: Standing,
    changes: &[StorageChange],
) -> Result<(), ArchiveError> {
    let change = environment.change(|controller| {
        let changes = changes
            .iter()
            .filter(|_| standing(environment, controller) == expected);
        Ok((changes.cloned().map(Record::Storage).collect(), ()))
    });
    change.await
}

/// Starts the first generation with leases, which fences the copies that run an older release.
async fn upgrade(
    environment: &Environment,
    bucket: &Bucket,
    token: u64,
) -> Result<(), ArchiveError> {
    let (controller, standing) = (&environment.controller, Standing::Upgrading(token));
    let next_token = || controller.read(|it| it.storage().history().next_token);
    if next_token().is_none() {
        environment
            .record([HistoryChange::UpgradeBegun(environment.random_u64())])
            .await?;
    }
    let (owner, backups) = (
        bucket.read_owner().await?,
        Series::backups().list(bucket, None).await?,
    );
    let (true, Some(next)) = (controller.catch_up_soon().await, next_token()) else {
        return Err(Unavailable.into());
    };
    let generation = match owner {
        Some(owner) if owner.token == next => owner.generation - 1,
        Some(owner) if owner.token == token => owner.generation,
        _ => bucket.generation().await?,
    };
    let backups: Vec<_> = backups
        .iter()
        .map(|it| it.revision)
        .filter(|it| it.generation == generation)
        .collect();
    let version = controller.read(ClusterMetadata::version);
    if backups.iter().any(|it| it.number > version.0)
        || bucket.claim(generation + 1, next).await?.token != next
    {
        return Err(behind(environment));
    }
    let upgraded = HistoryChange::Upgraded(OwnershipUpgrade {
        generation,
        backups,
    });
    commit(
        environment,
        standing,
        &[
            StorageChange::Claimed(next),
            StorageChange::History(upgraded.into()),
        ],
    )
    .await
}

/// Checks whether this cluster owns the prefix now. Unlike a write, it renews no lease.
///
/// # Errors
/// Returns [`StoreError::NotOwner`] with the reason, or the store's error.
pub async fn check_owner(environment: &Environment) -> Result<(), StoreError> {
    let (bucket, claim) = (
        environment.bucket()?,
        environment.controller.read(|it| it.storage().claim()),
    );
    let outcome = match bucket.check_token(claim).await {
        Ok(owners) => lease::check(environment, bucket, &owners).await.map(drop),
        Err(error) => Err(error),
    };
    // The writers and the status learn of a change.
    if let (Ok(()), Some(Err(_))) | (Err(StoreError::NotOwner(_)), Some(Ok(_))) =
        (&outcome, bucket.verdict())
    {
        bucket.expire_check();
        return bucket.generation().await.map(drop);
    }
    outcome
}

/// Records this broker's data directory, and confirms those of other brokers.
pub(crate) async fn record_directories(environment: &Environment) {
    let (mut decided, origin) = (environment.controller.decided(), &environment.directory);
    let is_needed = |metadata: &ClusterMetadata| {
        let ownership = metadata.storage().history().ownership.as_ref();
        ownership.is_some_and(|it| it.needs(origin, || metadata.registered_directories()))
    };
    let decide = |metadata: &ClusterMetadata| {
        let opened =
            is_needed(metadata).then(|| HistoryChange::DirectoryOpened(origin.clone()).into());
        Ok((Vec::from_iter(opened), ()))
    };
    loop {
        if environment.controller.read(is_needed) {
            // One broker is enough to confirm a new one, so they try at different times.
            let brokers = environment.controller.read(|it| it.brokers().count()) as u64;
            sleep(Duration::from_millis(
                environment.random_u64() % (10 * brokers + 1),
            ))
            .await;
            if environment.change(decide).await.is_err() {
                sleep(retry_pause(1)).await;
            }
        } else if decided.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Claims the prefix if no cluster has used it. The first of several brokers decides the token.
async fn claim(environment: &Environment, bucket: &Bucket) -> Result<(), ArchiveError> {
    let (owner, backup) = (bucket.read_owner().await?, newest_name(bucket).await?);
    let owner = match owner {
        None if backup.is_none() => Some(bucket.claim(1, environment.random_u64()).await?),
        owner => owner,
    };

    let location = bucket.location();
    let problem = match owner {
        Some(owner) if !["", bucket.cluster_id()].contains(&&*owner.cluster_id) => format!(
            "{location} belongs to cluster {}, so this cluster does not write to it: set another \
             storage.url, or run `ottla cluster restore` to restore that cluster here",
            shown(&owner.cluster_id)
        ),
        // In any other case, this cluster's first backup would replace one that it does not contain.
        Some(owner)
            if owner.generation == 1 && !owner.cluster_id.is_empty() && backup.is_none() =>
        {
            let claimed = StorageChange::Claimed(owner.token);
            return commit(environment, Standing::Unclaimed, &[claimed]).await;
        }
        _ => format!(
            "{location} has been used before, and this cluster has not been restored from it: run \
             `ottla cluster restore --take-over`, or set another storage.url"
        ),
    };
    // Another broker may have committed the claim and written a backup in the meantime.
    environment.controller.catch_up().await;
    match environment.controller.read(|it| standing(environment, it)) {
        Standing::Unclaimed => Err(ArchiveError::Other(problem)),
        _ => Ok(()),
    }
}

/// Takes the next step from `standing`.
async fn advance(environment: &Environment, standing: Standing) -> Result<(), ArchiveError> {
    let bucket = environment.bucket()?;
    match standing {
        Standing::Unrecorded => commit(environment, standing, &[StorageChange::Configured]).await,
        Standing::Unclaimed => claim(environment, bucket).await,
        Standing::Restoring => Ok(()),
        Standing::ReadOnly => Err(ArchiveError::Other(format!(
            "this cluster was restored from {} and only reads it, so nothing is uploaded or backed \
             up: to replace the old cluster, run `ottla cluster restore --take-over`",
            bucket.location()
        ))),
        // Reveals a broker whose URL differs from that of the others.
        Standing::Claimed(..) => {
            bucket.generation().await?;
            environment.claim_changed();
            Ok(())
        }
        Standing::Upgrading(token) => upgrade(environment, bucket, token).await,
    }
}

/// Returns once a write, or the rare check of an idle broker, has found another owner.
async fn await_fencing(environment: &Environment) {
    let mut checked = Instant::now();
    while !environment.is_read_only() {
        sleep(OWNERSHIP_LEASE).await;
        if checked.elapsed() >= environment.settings.verify_interval() {
            // The verifications report an outage.
            drop(check_owner(environment).await);
            checked = Instant::now();
        }
    }
}

/// Does what `standing` requires, with retries, and never returns.
async fn maintain(environment: &Environment, standing: Standing) {
    let may_succeed_later = standing != Standing::ReadOnly;
    let mut failures = 0_u32;
    loop {
        let outcome = advance(environment, standing).await;
        let is_settled = outcome.is_ok() || !may_succeed_later;
        // A broker that has just started may not have a controller leader or its confirmation yet.
        let is_starting = matches!(outcome, Err(ArchiveError::Controller(_)))
            || matches!(standing, Standing::Claimed(_, DirectoryStatus::New));
        if !is_starting || failures > 2 {
            environment.report(TASK, outcome.map_err(|error| error.to_string()));
        }
        if is_settled && matches!(standing, Standing::Claimed(..)) {
            await_fencing(environment).await;
            failures = 0;
        } else if is_settled {
            return std::future::pending().await;
        }
        sleep(retry_pause(failures)).await;
        failures = failures.saturating_add(1);
    }
}

/// Records that the cluster has a store, claims the prefix if it is unused, and follows the claim.
pub(crate) async fn run(environment: &Environment) {
    let mut decided = environment.controller.decided();
    loop {
        let current = environment.controller.read(|it| standing(environment, it));
        sync_claim(environment);
        environment.bucket().iter().for_each(|it| it.expire_check());
        let changed = async {
            while environment.controller.read(|it| standing(environment, it)) == current {
                if decided.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::select! {
            biased;
            () = changed => {}
            () = maintain(environment, current) => {}
        }
    }
}

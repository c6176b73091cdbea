//! Claims an unused prefix, and keeps the bucket's token equal to the controller's.

use std::convert::Infallible;

use ottla_base::printable::shown;
use ottla_controller::handle::{ChangeError, Unavailable};
use ottla_state::metadata::storage::StorageChange;
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_store::Bucket;

use crate::cluster_backup::{newest_name, retry_pause, sync_claim};
use crate::environment::Environment;
use crate::error::ArchiveError;

const TASK: &str = "ownership";

/// The part of the controller's state that decides what this task does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// The cluster version is too low.
    Unsupported,
    /// The controller does not know yet that there is a store.
    Unrecorded,
    /// The cluster has never used a prefix.
    Unclaimed,
    /// A cluster restore is committing its metadata.
    Restoring,
    /// The cluster was restored without a take-over.
    ReadOnly,
    /// The cluster has this token.
    Claimed(u64),
}

fn standing(controller: &ClusterMetadata) -> Standing {
    let storage = controller.storage();
    match storage.claim() {
        Some(token) => Standing::Claimed(token),
        None if controller.check_storage_enabled().is_err() => Standing::Unsupported,
        None if storage.is_restoring_metadata() => Standing::Restoring,
        None if storage.restored_from().is_some() => Standing::ReadOnly,
        None if storage.is_configured() => Standing::Unclaimed,
        None => Standing::Unrecorded,
    }
}

/// Commits `change` unless the cluster's standing is no longer `expected`.
async fn commit(
    environment: &Environment,
    expected: Standing,
    change: StorageChange,
) -> Result<(), Unavailable> {
    let decide = |controller: &ClusterMetadata| {
        let record = (standing(controller) == expected).then(|| Record::Storage(change.clone()));
        Ok::<_, Infallible>((Vec::from_iter(record), ()))
    };
    match environment.controller.change(decide).await {
        Ok(()) => Ok(()),
        Err(ChangeError::Unavailable(error)) => Err(error),
        Err(ChangeError::Refused(never)) => match never {},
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
        Some(owner) if owner.cluster_id != bucket.cluster_id() => format!(
            "{location} belongs to cluster {}, so this cluster does not write to it: set another \
             storage.url, or run `ottla cluster restore` to restore that cluster here",
            shown(&owner.cluster_id)
        ),
        // In any other case, this cluster's first backup would replace one that it does not contain.
        Some(owner) if owner.generation == 1 && backup.is_none() => {
            let claimed = StorageChange::Claimed(owner.token);
            return Ok(commit(environment, Standing::Unclaimed, claimed).await?);
        }
        _ => format!(
            "{location} has been used before, and this cluster has not been restored from it: run \
             `ottla cluster restore --take-over`, or set another storage.url"
        ),
    };
    // Another broker may have committed the claim and written a backup in the meantime.
    environment.controller.catch_up().await;
    match environment.controller.read(standing) {
        Standing::Unclaimed => Err(ArchiveError::Other(problem)),
        _ => Ok(()),
    }
}

/// Takes the next step from `standing`.
async fn advance(environment: &Environment, standing: Standing) -> Result<(), ArchiveError> {
    let bucket = environment.bucket()?;
    match standing {
        Standing::Unsupported => {
            let enabled = environment
                .controller
                .read(ClusterMetadata::check_storage_enabled);
            enabled.map_err(ArchiveError::Other)
        }
        Standing::Unrecorded => Ok(commit(environment, standing, StorageChange::Configured).await?),
        Standing::Unclaimed => claim(environment, bucket).await,
        Standing::Restoring => Ok(()),
        Standing::ReadOnly => Err(ArchiveError::Other(format!(
            "this cluster was restored from {} and only reads it, so nothing is uploaded or backed \
             up: to replace the old cluster, run `ottla cluster restore --take-over`",
            bucket.location()
        ))),
        // Reveals a broker whose URL differs from that of the others.
        Standing::Claimed(_) => Ok(bucket.generation().await.map(drop)?),
    }
}

/// Does what `standing` requires, with retries, and never returns.
async fn maintain(environment: &Environment, standing: Standing) {
    let may_succeed_later = !matches!(standing, Standing::Unsupported | Standing::ReadOnly);
    let mut failures = 0_u32;
    loop {
        let outcome = advance(environment, standing).await;
        let is_settled = outcome.is_ok() || !may_succeed_later;
        environment.report(TASK, outcome.map_err(|error| error.to_string()));
        if is_settled {
            return std::future::pending().await;
        }
        tokio::time::sleep(retry_pause(failures)).await;
        failures = failures.saturating_add(1);
    }
}

/// Records that the cluster has a store, claims the prefix if it is unused, and follows the claim.
pub async fn run(environment: &Environment) {
    let mut decided = environment.controller.decided();
    loop {
        let current = environment.controller.read(standing);
        sync_claim(environment);
        let changed = async {
            while environment.controller.read(standing) == current {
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

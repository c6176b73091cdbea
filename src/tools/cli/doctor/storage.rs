//! Checks the object store: whether the broker can use it, and which cluster owns the prefix.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_admin_client::storage_status::describe_any;
use ottla_base::printable::shown;
use ottla_bucket::{Bucket, contract};
use ottla_bucket_backends::BrokerProcess;
use ottla_client::Client;
use ottla_config::{Config, Secret, StorageLocation};

use super::finding::{Check, Finding, Severity};
use crate::host::{LocalBroker, User};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const FIX: &str = "correct the [storage] section or the store's permissions; see config/ottla.toml";

/// Checks the store that the broker of `cluster_id` is configured with. Writes only under
/// `doctor/`, and only if no other cluster owns the prefix.
pub(super) async fn examine(
    broker: &LocalBroker,
    config: &Config,
    cluster_id: Option<&str>,
) -> Finding {
    let check = Check::ObjectStore;
    let (user, storage) = (broker.user(), &config.storage);
    let variable = |name: &str| {
        let found = broker.environment.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.clone())
    };
    let may_read = |file: &Path| user.may_read(file) != Some(false);
    let process = BrokerProcess {
        variable: &variable,
        may_read: &may_read,
    };
    let data_dir = broker.data_dir.as_ref().unwrap_or(&config.broker.data_dir);
    let opened = ottla_bucket_backends::check_outside(storage, data_dir)
        .and_then(|()| ottla_bucket_backends::open_as(storage, &process));
    let is_other_user = User::current().id != user.id;
    let failed = |why: String| match why.contains("Permission denied") && is_other_user {
        true => check.skipped(format!("{why}: run this command with sudo")),
        false => check.problem(why, FIX),
    };
    let store = match opened {
        Ok(Some(store)) => store,
        Ok(None) => return check.ok("no object store is configured"),
        // The variable may be set only in the broker's service.
        Err(why) if why.contains(Secret::NOT_SET) => return check.skipped(why),
        Err(why) => return failed(why),
    };

    let url = store.location();
    let bucket = Bucket::new(store.clone(), cluster_id.unwrap_or_default());
    let ownership = match bucket.read_owner().await {
        Err(error) => return failed(error.to_string()),
        Ok(None) => "no cluster has used it yet",
        Ok(Some(owner)) if owner.cluster_id.is_empty() => {
            return check.problem(
                format!("the owner object in {url} is damaged; writes were not tested"),
                "run `ottla cluster storage`; if the prefix belongs to this cluster, reclaim it \
                 with `ottla cluster restore --take-over`",
            );
        }
        Ok(Some(owner)) if Some(&*owner.cluster_id) == cluster_id => "this cluster owns it",
        Ok(Some(owner)) => return foreign(url, &owner.cluster_id, cluster_id.is_some()),
    };

    // Files that another user creates could keep the broker from writing.
    if let Some(directory) = directory_of(url).filter(|_| is_other_user) {
        let name = user.name();
        return match user.may_write_in(&directory) {
            Some(false) => check.problem(
                format!("user {name} cannot write to {url}"),
                format!("make {name} the owner of the directory"),
            ),
            _ => check.ok(format!(
                "{url} is readable, and {ownership}; run this command as {name} to test writes"
            )),
        };
    }
    let scratch = format!("doctor/{:016x}", rand::random::<u64>());
    match contract::check(&*store, &scratch, REQUEST_TIMEOUT).await {
        Ok(()) => check.ok(format!(
            "{url} supports writes, reads, listings and deletions, and {ownership}"
        )),
        Err(why) => check.problem(why, FIX),
    }
}

/// Recommends `storage.keep_deleted` to a running cluster that has a store and has never set it.
pub(super) async fn check_keep_deleted(client: &mut Client) -> Option<Finding> {
    let status = describe_any(client).await.ok()?;
    (status.location.is_some() && status.keep_deleted_ms < 0).then(|| {
        Check::ObjectStore.finding(
            Severity::Note,
            "storage.keep_deleted is not set, so deleting a topic also deletes its backup",
            "set storage.keep_deleted = \"1d\" on every broker",
        )
    })
}

fn directory_of(url: &str) -> Option<PathBuf> {
    match StorageLocation::parse(url) {
        Ok(StorageLocation::Directory(path)) => Some(path),
        _ => None,
    }
}

/// Reports a prefix that another cluster owns, which is expected before a restore.
fn foreign(url: &str, owner: &str, has_cluster: bool) -> Finding {
    Check::ObjectStore.finding(
        if has_cluster {
            Severity::Warning
        } else {
            Severity::Note
        },
        format!(
            "{url} belongs to cluster {}, so this broker only reads it; writes were not tested",
            shown(owner)
        ),
        "set another prefix in storage.url, or restore that cluster with `ottla cluster restore`",
    )
}

//! Starts a cluster restore or a take-over. This commits the metadata, and the partitions' leaders
//! then fill their logs. A request that was interrupted can be repeated.

use std::collections::BTreeSet;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId, ProducerId, Timestamp};
use ottla_bucket::{Bucket, StoreError};
use ottla_controller::avoided_brokers::avoided_brokers;
use ottla_controller::handle::Unavailable;
use ottla_flush::blocking::on_bulk_lane;
use ottla_log::disk::BulkLane;
use ottla_state::metadata::storage::{HistoryChange, StorageChange, TopicChange};
use ottla_state::metadata::{ClusterMetadata, ControllerError, Record, Resource, Topic};

use crate::cluster_backup::{Backup, newest_name, sync_claim};
use crate::contested::{find_later_topic, left_by_restore, mark};
use crate::environment::Environment;
use crate::error::{ArchiveError, refused};
use crate::inspection::{find_losses, plans, refuse_losses};
use crate::ownership::check_owner;
use crate::replay_check::find_corruption;
use crate::restore_point::{read_restore_point, restored_as_of};
use crate::take_over::{change_owner, check_may_own, fence};

/// The size from which plans continue in another entry.
const PLANS_ENTRY_BYTES: usize = 256 << 10;
/// How far the client's clock may be ahead.
const CLOCK_SKEW_MAX_MS: i64 = 5 * 60_000;

/// How a cluster is restored.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreOptions {
    /// Whether the cluster becomes the prefix's owner.
    pub take_over: bool,
    /// The time of the backup. `None` means the newest.
    pub as_of: Option<i64>,
    /// Whether a take-over goes ahead although the backup is incomplete.
    pub accepts_loss: bool,
}

/// What [`restore_cluster`] has done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterRestore {
    /// The metadata is restored, and the partitions are being filled.
    Restored(RestoredMetadata),
    /// The cluster kept its data and now owns the prefix.
    TookOver,
    /// The cluster now owns a prefix that had no owner. Records that were only in its previous
    /// prefix are unreadable unless their objects are copied here.
    ClaimedUnowned,
    /// An earlier request has done everything.
    Unchanged,
}

/// A summary of the backup that a cluster was restored from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredMetadata {
    /// The id of the cluster that wrote the backup.
    pub cluster_id: String,
    /// When the backup was written, which is soon after the last change to the metadata.
    pub backup_time: Timestamp,
    /// The number of topics, including `__consumer_offsets`.
    pub topics: usize,
    /// The number of their partitions.
    pub partitions: usize,
    /// The number of topics that have fewer replicas than before, for lack of brokers.
    pub topics_with_fewer_replicas: usize,
    /// Whether the cluster enforces ACLs now.
    pub enforces_acls: bool,
}

pub(crate) fn live_brokers(environment: &Environment) -> BTreeSet<BrokerId> {
    let mut brokers = environment.node.reported_alive();
    brokers.insert(environment.node.me());
    brokers
}

fn message(error: ControllerError) -> String {
    error.message
}

/// Returns the bucket, once this broker has the latest metadata.
pub(crate) async fn prepare(
    environment: &Environment,
    as_of: Option<i64>,
) -> Result<Bucket, ArchiveError> {
    let bucket = environment.bucket()?;
    if !environment.controller.catch_up_soon().await {
        return Err(Unavailable.into());
    }
    if as_of > Some(environment.clock.now().0 + CLOCK_SKEW_MAX_MS) {
        return refused(
            "--backup is in the future: a time is in UTC unless it ends with an offset",
        );
    }
    sync_claim(environment);
    Ok(bucket.retrying())
}

/// Restores a backup into this cluster, which must have no topics. Without `take_over`,
/// neither this request nor the restored cluster writes to the store. With it, the cluster becomes
/// the prefix's owner, which takes 15 seconds; a cluster that has topics then keeps them.
///
/// # Errors
/// Returns [`ArchiveError::Other`] with the reason if the request is refused. After any other
/// error, repeat the request.
pub async fn restore_cluster(
    environment: &Environment,
    options: RestoreOptions,
) -> Result<ClusterRestore, ArchiveError> {
    let RestoreOptions {
        take_over,
        as_of,
        accepts_loss,
    } = options;
    let bucket = &prepare(environment, as_of).await?;
    let (claim, restored_from, is_restoring, is_empty) = environment.controller.read(|it| {
        let (storage, is_empty) = (it.storage(), it.any_user_topic().is_none());
        (
            storage.claim(),
            storage.restored_from(),
            storage.is_restoring_metadata(),
            is_empty,
        )
    });
    let (owner, newest) = (bucket.read_owner().await?, newest_name(bucket).await?);

    let is_other_time = |it: &ClusterMetadata| restored_as_of(it) != as_of;
    if as_of.is_some() && !is_empty && !is_restoring && environment.controller.read(is_other_time) {
        return refused(
            "this cluster has topics, so it cannot go back to that backup: use a new cluster, or \
             copy a topic with --topic and --as. To see the report of a restore, omit --backup",
        );
    }
    let changed = match owner {
        Some(_) => ClusterRestore::TookOver,
        None => ClusterRestore::ClaimedUnowned,
    };
    if claim.is_some() && claim == owner.as_ref().map(|it| it.token) {
        // After a recovery from older state, the cluster's objects need a new generation.
        let is_unfinished = |it: &ClusterMetadata| {
            let mut restores = it.storage().restores();
            restores.any(|(id, restore)| restore.source.topic == id && !restore.is_finished())
        };
        let is_fenced = matches!(check_owner(environment).await, Err(StoreError::NotOwner(_)));
        let is_new = is_empty || environment.controller.read(is_unfinished);
        return if take_over && (is_fenced || !is_new) {
            change_owner(environment, bucket, newest, accepts_loss)
                .await
                .map(|()| changed)
        } else if restored_from.is_some() || (take_over && !is_empty) {
            Ok(ClusterRestore::Unchanged)
        } else {
            refused(format!(
                "{} belongs to this cluster, so it has no backup of another one: set storage.url \
                 to the URL that the old cluster used",
                bucket.location()
            ))
        };
    }
    let has_lost_prefix = owner.is_none() && newest.is_none() && claim.is_some();
    if take_over && !is_restoring && (!is_empty || has_lost_prefix) {
        check_may_own(environment, bucket, owner.as_ref()).await?;
        return change_owner(environment, bucket, newest, accepts_loss)
            .await
            .map(|()| changed);
    }

    let mut backup = read_source(environment, bucket, as_of).await?;
    if !is_empty && !is_restoring && restored_from == backup.metadata.storage().claim() {
        return Ok(ClusterRestore::Unchanged);
    }
    let alive = live_brokers(environment);
    let checked = environment.controller.read(|it| {
        it.check_restore(&backup.metadata)?;
        it.check_restore_capacity(&backup.metadata, &|broker| alive.contains(&broker))
    });
    checked.map_err(|error| ArchiveError::Other(error.message))?;

    // Otherwise each partition verifies its own part, and reports what it lacks.
    if take_over && !accepts_loss {
        let mut losses = Vec::from_iter(backup.damage.clone());
        let plans = plans(&backup, as_of);
        let corrupt = match losses.is_empty() {
            true => find_corruption(environment, bucket, &plans).await?,
            false => Vec::new(),
        };
        losses.extend(find_losses(bucket, &plans, false).await?);
        losses.extend(corrupt);
        losses.sort_unstable();
        losses.dedup();
        refuse_losses(losses).or_else(refused)?;
    }

    let mut token = None;
    if take_over {
        token = Some(fence(environment, bucket, newest).await?);
        backup = read_source(environment, bucket, as_of).await?;
    }
    let restored = restore_metadata(environment, backup, token, as_of).await?;
    sync_claim(environment);
    Ok(ClusterRestore::Restored(restored))
}

/// Reads the backup to restore, and checks that no later one is missing.
async fn read_source(
    environment: &Environment,
    bucket: &Bucket,
    as_of: Option<i64>,
) -> Result<Backup, ArchiveError> {
    let mut backup = read_restore_point(environment, as_of).await?;
    if backup.damage.is_none()
        && backup.metadata.has_restore_points()
        && (as_of.is_none() || newest_name(bucket).await? == Some(backup.name))
    {
        backup.damage = find_later_topic(bucket, &backup, as_of).await?;
    }
    Ok(backup)
}

/// Returns the entries with each topic's plan, the backups that the cluster inherits, and the
/// `contested` directories.
fn history_entries(
    backup: &Backup,
    as_of: Option<i64>,
    contested: Vec<PartitionId>,
) -> Vec<Vec<Record>> {
    let planned = plans(backup, as_of)
        .into_iter()
        .map(|(it, plan)| HistoryChange::of_topic(it.id, TopicChange::Planned(plan)));
    let backups = backup
        .metadata
        .storage()
        .history()
        .backups
        .latest()
        .chain([backup.name]);
    let damage = HistoryChange::MetadataDamage(backup.damage.clone().unwrap_or_default());
    let changes = planned
        .chain(backups.map(HistoryChange::BackupBegun))
        .chain(contested.into_iter().map(mark));
    let (mut entries, mut entry, mut bytes) = (Vec::new(), vec![damage.into()], 0);
    for change in changes {
        if bytes >= PLANS_ENTRY_BYTES {
            entries.push(std::mem::take(&mut entry));
            bytes = 0;
        }
        bytes += change.encoded_len();
        entry.push(change.into());
    }
    entries.push(entry);
    entries
}

/// Commits the backup's metadata. Only the last entry lets the partitions start.
async fn restore_metadata(
    environment: &Environment,
    backup: Backup,
    token: Option<u64>,
    as_of: Option<i64>,
) -> Result<RestoredMetadata, ArchiveError> {
    let contested = match token {
        Some(_) => left_by_restore(&environment.bucket()?.retrying(), &backup, as_of).await?,
        None => Vec::new(),
    };
    let history = history_entries(&backup, as_of, contested);
    let Backup {
        time,
        metadata,
        retention,
        ..
    } = backup;
    let split = move || (metadata.restore_entries(), metadata);
    let (mut entries, metadata) = on_bulk_lane(&environment.disk, BulkLane::Archive, split).await?;
    // Otherwise a shorter default in the new brokers' files would delete the restored records. These
    // come first, so that the backup's dynamic defaults override them.
    let pin = |(name, value)| Record::ConfigSet {
        resource: Resource::AllBrokers,
        name,
        value,
    };
    entries.insert(0, retention.into_iter().map(pin).collect());
    entries.extend(history);
    let (old, attempt) = (&*metadata, environment.random_u64());

    let begun = Record::Storage(StorageChange::RestoreBegun {
        backup: old.storage().claim().unwrap_or_default(),
        attempt,
        first_producer_id: match environment.flaws.has(Flaw::RestoredProducerIdsReused) {
            true => ProducerId(0),
            false => old.producer_id_after_restore(),
        },
    });
    environment
        .change(|it| {
            it.check_restore(old).map_err(message)?;
            Ok((vec![begun.clone()], ()))
        })
        .await?;

    // Two requests may have read different backups, so only the later one continues.
    let check_attempt = |it: &ClusterMetadata| match it.storage().restore_attempt() {
        Some(current) if current == attempt => Ok(()),
        _ => Err("another restore request has replaced this one".to_owned()),
    };
    environment
        .change(|it| {
            check_attempt(it)?;
            Ok((it.decide_clear_for_restore(old), ()))
        })
        .await?;

    let topics: Vec<&Topic> = old.restorable_topics().collect();
    let mut created = 0;
    while created < topics.len() {
        let (rest, alive) = (&topics[created..], live_brokers(environment));
        let avoided = avoided_brokers(&environment.node, &alive);
        let start = random_start(environment);
        created += environment
            .change(|it| {
                check_attempt(it)?;
                let decided = it.decide_restore_topics_avoiding(
                    rest,
                    start,
                    &|broker| alive.contains(&broker),
                    &avoided,
                );
                decided.map_err(message)
            })
            .await?;
    }

    for entry in &entries {
        environment
            .change(|it| {
                check_attempt(it)?;
                Ok((it.decide_restore_entry(entry), ()))
            })
            .await?;
    }

    environment
        .change(|it| {
            check_attempt(it)?;
            let has_fewer = |topic: &&&Topic| {
                it.restored_replication_factor(topic) < topic.partitions.first().map_or(0, Vec::len)
            };
            let summary = RestoredMetadata {
                cluster_id: old.cluster_id().unwrap_or_default().to_owned(),
                backup_time: time,
                topics: topics.len(),
                partitions: topics.iter().map(|topic| topic.partitions.len()).sum(),
                topics_with_fewer_replicas: topics.iter().filter(has_fewer).count(),
                enforces_acls: it.access().is_enforced || old.access().is_enforced,
            };
            Ok((it.decide_finish_restore(old, token), summary))
        })
        .await
}

pub(crate) fn random_start(environment: &Environment) -> u32 {
    u32::try_from(environment.random_u64() >> 32).expect("32 bits are left")
}

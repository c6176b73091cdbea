//! Decides the entries of a cluster restore and of a topic copy. A backup is the
//! [`ClusterMetadata`] of another cluster.

use ottla_base::ids::{BrokerId, PartitionIndex, ProducerId, Timestamp, TopicId};
use std::collections::BTreeSet;

use super::error::{ControllerError, ErrorKind};
use super::limits::request_too_large;
use super::names::{TRANSACTIONS_TOPIC, check_new_name, is_internal};
use super::queue_registry::QueueChange;
use super::record::{Record, Resource, Topic, encode_entry};
use super::state::{ClusterMetadata, PARTITIONS_PER_REQUEST_MAX, REPLICAS_PER_BROKER_MAX};
use super::storage::{HistoryChange, RestoreRequest, StorageChange};
use super::topics::RequestAllocations;
use crate::access::Access;
use crate::access::{AccessChange, Permission};
use crate::tenants::TenantChange;
use crate::topic_config::Values;

/// The size at which an entry of a restore is complete.
const ENTRY_BYTES: usize = 1 << 20;
/// The number of producer ids that a restore skips. The old cluster may have assigned ids after its
/// last backup, and restored records may have them.
const PRODUCER_ID_GAP: i64 = 1 << 40;

fn refused(why: impl Into<String>) -> ControllerError {
    ControllerError::new(ErrorKind::Limit, why)
}

/// Groups items into parts of about [`ENTRY_BYTES`].
fn in_parts<T>(items: impl Iterator<Item = T>, size: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut parts, mut part, mut bytes) = (Vec::new(), Vec::new(), 0);
    for item in items {
        bytes += size(&item);
        part.push(item);
        if bytes >= ENTRY_BYTES {
            parts.push(std::mem::take(&mut part));
            bytes = 0;
        }
    }
    parts.extend((!part.is_empty()).then_some(part));
    parts
}

fn encoded_size(record: &Record) -> usize {
    encode_entry(std::slice::from_ref(record)).len()
}

fn partition_count(topic: &Topic) -> i32 {
    i32::try_from(topic.partitions.len()).expect("partitions are numbered in 32 bits")
}

/// The methods that are called on a backup.
impl ClusterMetadata {
    /// Iterates over the topics that a restore creates. Transactions are not restored.
    pub fn restorable_topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics().filter(|it| it.name != TRANSACTIONS_TOPIC)
    }

    /// Returns the first producer id of a cluster that is restored from this backup.
    #[must_use]
    pub const fn producer_id_after_restore(&self) -> ProducerId {
        ProducerId(self.next_producer_id.0.saturating_add(PRODUCER_ID_GAP))
    }

    /// Returns the entries that restore everything but the topics, which must exist by then. Each
    /// entry can be applied twice.
    #[must_use]
    pub fn restore_entries(&self) -> Vec<Vec<Record>> {
        let mut records = Vec::new();
        for (name, value) in self.default_broker_configs() {
            records.push(Record::ConfigSet {
                resource: Resource::AllBrokers,
                name: name.clone(),
                value: value.clone(),
            });
        }
        let history = self.storage.history();
        let kept = history
            .deleted_topics()
            .map(|(_, it)| HistoryChange::TopicKept(it.clone()));
        records.extend(kept.map(Record::from));
        records.extend(
            history
                .keep_deleted_ms
                .map(|it| HistoryChange::KeepDeleted(it).into()),
        );
        for (topic, _) in self.storage.deleted_topics() {
            records.push(Record::Storage(StorageChange::TombstoneAdded(topic)));
        }
        for group in self.queues.configured_groups() {
            let settings = self.queues.settings(group).cloned().unwrap_or_default();
            records.push(Record::Queue(QueueChange::Configured(
                group.clone(),
                settings,
            )));
        }
        for (group, topic) in self.queues.subscriptions() {
            let subscription = self.queues.subscription(group, *topic);
            let change = subscription.map(|it| QueueChange::Subscribed(group.clone(), *topic, it));
            records.extend(change.map(Record::Queue));
        }

        let schemas = in_parts(self.schemas.items(), |item| item.size_bytes());
        let schemas = schemas.into_iter().map(StorageChange::SchemasStaged);
        records.extend(schemas.map(Record::Storage));
        // Tokens are left out, because a restore would revive revoked ones.
        records.extend(self.clients.subscription_changes().map(Record::Client));
        records.extend(self.tenants.outline().into_iter().map(Record::Tenant));
        for tenant in self.tenants.iter() {
            let namespace = &tenant.settings.namespace;
            let schemas = in_parts(tenant.schemas.items(), |item| item.size_bytes()).into_iter();
            records
                .extend(schemas.map(|it| {
                    Record::Tenant(TenantChange::SchemasRestored(namespace.clone(), it))
                }));
            let enforced = AccessChange::Enforced(tenant.access.is_enforced);
            let access = Self::access_changes(&tenant.access)
                .into_iter()
                .chain([enforced]);
            records.extend(access.map(|it| Record::access_in(namespace, it)));
        }
        records.extend(
            Self::access_changes(&self.access)
                .into_iter()
                .map(Record::Access),
        );
        in_parts(records.into_iter(), encoded_size)
    }

    /// Returns the users, ACLs and quotas. Whatever restricts clients is last, so that the operator
    /// can repeat an interrupted restore.
    fn access_changes(access: &Access) -> Vec<AccessChange> {
        let mut changes = Vec::new();
        for (user, credentials) in &access.users {
            for (hash, it) in credentials {
                changes.push(AccessChange::Credential(
                    user.clone(),
                    *hash,
                    Some(it.clone()),
                ));
            }
        }
        let acls = access.acls.iter().cloned();
        let (allowing, denying): (Vec<_>, Vec<_>) =
            acls.partition(|acl| acl.permission == Permission::Allow);
        changes.extend(
            allowing
                .into_iter()
                .chain(denying)
                .map(AccessChange::AclAdded),
        );
        for (entity, quotas) in &access.quotas.0 {
            for (quota, rate) in quotas {
                changes.push(AccessChange::Quota(entity.clone(), *quota, Some(*rate)));
            }
        }
        changes
    }
}

/// The methods that are called on the cluster that is being restored.
impl ClusterMetadata {
    /// Returns the name of a topic that is not internal, if there is one.
    #[must_use]
    pub fn any_user_topic(&self) -> Option<&str> {
        let mut names = self.topics().map(|topic| topic.name.as_str());
        names.find(|name| !is_internal(name))
    }

    /// Returns the replication factor with which a topic is restored or copied.
    #[must_use]
    pub fn restored_replication_factor(&self, topic: &Topic) -> usize {
        let wanted = topic.partitions.first().map_or(1, Vec::len);
        self.placeable_brokers().take(wanted).count().max(1)
    }

    /// Checks that `backup` can be restored into this cluster.
    ///
    /// # Errors
    /// Returns the reason and the fix.
    pub fn check_restore(&self, backup: &Self) -> Result<(), ControllerError> {
        if backup.level > self.level {
            return Err(refused(format!(
                "The backup has cluster version {}, but this cluster has {}: run `ottla cluster \
                 upgrade`.",
                backup.level, self.level
            )));
        }

        let is_resuming = self.storage.is_restoring_metadata()
            && self.storage.restored_from() == backup.storage.claim();
        if let Some(topic) = self.any_user_topic().filter(|_| !is_resuming) {
            return Err(refused(format!(
                "A restore needs a cluster without topics, but this one has topic {topic}. Use a \
                 new cluster, keep clients away and leave audit.topic unset until it is restored."
            )));
        }
        // Brokers may still have the files of topics that would be created with the same ids.
        if self.storage.restored_from().is_some() && !is_resuming {
            return Err(refused(
                "This cluster has been restored before. Use a new cluster.",
            ));
        }
        let has_tenants = self.tenants.iter().len() + self.tenants.views().iter().len() > 0;
        if has_tenants && !is_resuming {
            return Err(refused(
                "A restore needs a cluster without tenants and views. Delete them, or use a new cluster.",
            ));
        }
        if self.schemas.subject_count() > 0 && self.storage.restored_from().is_none() {
            return Err(refused(
                "A restore replaces the schema registry, but this cluster has schemas. Delete \
                 them permanently, or use a new cluster.",
            ));
        }
        Ok(())
    }

    /// Checks that this cluster's brokers can host the topics of `backup`.
    ///
    /// # Errors
    /// Returns the reason and the fix.
    pub fn check_restore_capacity(
        &self,
        backup: &Self,
        is_alive: &dyn Fn(BrokerId) -> bool,
    ) -> Result<(), ControllerError> {
        let (mut replicas, mut widest) = (0, 1);
        for topic in backup.restorable_topics() {
            let factor = self.restored_replication_factor(topic);
            replicas += factor * topic.partitions.len();
            widest = widest.max(factor);
        }
        let brokers = self.placeable_brokers().count();
        let alive = self.placeable_brokers().filter(|it| is_alive(*it)).count();
        if 2 * alive <= widest {
            return Err(refused(format!(
                "Only {alive} of {brokers} brokers are online and not draining, which is too few \
                 for {widest} replicas. Start the others."
            )));
        }
        if replicas > brokers * REPLICAS_PER_BROKER_MAX {
            return Err(refused(format!(
                "The backup needs {replicas} replicas, and each of the {brokers} brokers hosts at \
                 most {REPLICAS_PER_BROKER_MAX}. Add brokers."
            )));
        }
        Ok(())
    }

    /// Returns the records that delete the topics that are in the way of `backup`: this cluster's
    /// own internal topics, and those of an earlier attempt that the backup no longer matches.
    #[must_use]
    pub fn decide_clear_for_restore(&self, backup: &Self) -> Vec<Record> {
        let stays = |topic: &Topic| match backup.topic(&topic.name) {
            _ if topic.name == TRANSACTIONS_TOPIC => true,
            None => is_internal(&topic.name),
            Some(old) => {
                let restored = self.storage.restore_of(topic.id).map(|it| it.partitions);
                old.id == topic.id
                    && old.configs == topic.configs
                    && restored == Some(partition_count(old))
            }
        };
        self.topics()
            .filter(|topic| !stays(topic))
            .map(|topic| Record::TopicDeleted { topic: topic.id })
            .collect()
    }

    /// Returns the next entry that creates the backup's `topics`, and how many of them are complete
    /// after it. A topic with more partitions than one request may create takes several entries.
    ///
    /// # Errors
    /// Fails if a name is taken or the partitions cannot be placed.
    pub fn decide_restore_topics(
        &self,
        topics: &[&Topic],
        start: u32,
        is_alive: &dyn Fn(BrokerId) -> bool,
    ) -> Result<(Vec<Record>, usize), ControllerError> {
        self.decide_restore_topics_avoiding(topics, start, is_alive, &BTreeSet::new())
    }

    /// Like [`Self::decide_restore_topics`], but uses the `avoided` brokers only if needed.
    ///
    /// # Errors
    /// Fails in the same cases.
    pub fn decide_restore_topics_avoiding(
        &self,
        topics: &[&Topic],
        start: u32,
        is_alive: &dyn Fn(BrokerId) -> bool,
        avoided: &BTreeSet<BrokerId>,
    ) -> Result<(Vec<Record>, usize), ControllerError> {
        let (mut records, mut taken) = (Vec::new(), RequestAllocations::avoiding(avoided));
        let (mut budget, mut bytes, mut start) = (PARTITIONS_PER_REQUEST_MAX, 0, start);
        for (complete, old) in topics.iter().enumerate() {
            if budget == 0 || bytes >= ENTRY_BYTES {
                return Ok((records, complete));
            }
            let present = self.topics.get(&old.id);
            let missing = old.partitions.len();
            let missing = missing.saturating_sub(present.map_or(0, |it| it.partitions.len()));
            let count = missing.min(budget);
            if count == 0 {
                continue;
            }

            let replicas = self.restored_replication_factor(old);
            let partitions = self.place_replicas(count, replicas, start, is_alive, &mut taken)?;
            if let Some(present) = present {
                records.push(Record::PartitionsAdded {
                    topic: old.id,
                    first: PartitionIndex(partition_count(present)),
                    partitions,
                });
            } else {
                self.check_name_is_free(&old.name, &taken)?;
                let created = Record::TopicCreated(Topic {
                    id: old.id,
                    name: old.name.clone(),
                    partitions,
                    configs: old.configs.clone(),
                });
                let mark = StorageChange::RestoreRequested(RestoreRequest {
                    topic: old.id,
                    partitions: partition_count(old),
                    source: old.id,
                    until: None,
                    flushes: false,
                });
                bytes += encoded_size(&created);
                records.extend([created, Record::Storage(mark)]);
            }
            if count < missing {
                return Ok((records, complete));
            }
            budget -= count;
            start = start.wrapping_add(u32::try_from(count).expect("limited by the budget"));
        }
        Ok((records, topics.len()))
    }

    /// Returns the records of one of the backup's [`Self::restore_entries`] that this cluster
    /// accepts. It keeps its own passwords, so that the operator can still authenticate.
    #[must_use]
    pub fn decide_restore_entry(&self, entry: &[Record]) -> Vec<Record> {
        let is_wanted = |record: &&Record| match record {
            Record::Access(AccessChange::Credential(user, hash, _)) => {
                let own = self.access.users.get(user);
                !own.is_some_and(|own| own.contains_key(hash))
            }
            _ => true,
        };
        entry.iter().filter(is_wanted).cloned().collect()
    }

    /// Returns the last entry of a restore, which also stores the token of a take-over. It enforces
    /// ACLs if the backup did, and never stops enforcing them.
    #[must_use]
    pub fn decide_finish_restore(&self, backup: &Self, claim: Option<u64>) -> Vec<Record> {
        let last_epoch = backup.queues.last_epoch();
        let mut records = vec![Record::Storage(StorageChange::MetadataRestored {
            last_epoch,
        })];
        records.extend(claim.map(|token| Record::Storage(StorageChange::Claimed(token))));
        if backup.access.is_enforced && !self.access.is_enforced {
            records.push(Record::Access(AccessChange::Enforced(true)));
        }
        records
    }

    /// Returns the entry that creates a copy of `source`. It is empty if that copy is in progress.
    ///
    /// # Errors
    /// Fails if the name is invalid or taken, or if the partitions cannot be placed.
    pub fn decide_copy_topic(
        &self,
        source: &Topic,
        copy: &TopicCopy<'_>,
        is_alive: &dyn Fn(BrokerId) -> bool,
    ) -> Result<Vec<Record>, ControllerError> {
        self.decide_copy_topic_avoiding(source, copy, is_alive, &BTreeSet::new())
    }

    /// Like [`Self::decide_copy_topic`], but uses the `avoided` brokers only if needed.
    ///
    /// # Errors
    /// Fails in the same cases.
    pub fn decide_copy_topic_avoiding(
        &self,
        source: &Topic,
        copy: &TopicCopy<'_>,
        is_alive: &dyn Fn(BrokerId) -> bool,
        avoided: &BTreeSet<BrokerId>,
    ) -> Result<Vec<Record>, ControllerError> {
        self.check_not_restoring()?;
        check_new_name(copy.name)?;
        if is_internal(copy.name) {
            let why = format!("{} is the name of an internal topic.", copy.name);
            return Err(ControllerError::new(ErrorKind::InvalidTopic, why));
        }
        let earlier = self.topic(copy.name).filter(|it| it.id != source.id);
        let earlier = earlier.and_then(|it| self.storage.restore_of(it.id));
        if earlier.is_some_and(|it| {
            !it.is_finished() && (it.source.topic, it.source.until) == (source.id, copy.until)
        }) {
            return Ok(Vec::new());
        }

        let (count, mut taken) = (
            source.partitions.len(),
            RequestAllocations::avoiding(avoided),
        );
        self.check_name_is_free(copy.name, &taken)?;
        self.reserve_for_tenant(copy.name, count, &mut taken)?;
        if count > PARTITIONS_PER_REQUEST_MAX {
            return Err(request_too_large());
        }
        let replicas = self.restored_replication_factor(source);
        let created = Record::TopicCreated(Topic {
            id: copy.id,
            name: copy.name.to_owned(),
            partitions: self.place_replicas(count, replicas, copy.start, is_alive, &mut taken)?,
            configs: copy.configs.clone(),
        });
        let mark = StorageChange::RestoreRequested(RestoreRequest {
            topic: copy.id,
            partitions: partition_count(source),
            source: source.id,
            until: copy.until,
            flushes: copy.flushes,
        });
        Ok(vec![created, Record::Storage(mark)])
    }
}

/// A topic to create as a copy of another, together with random values that the caller generated.
#[derive(Clone, Debug)]
pub struct TopicCopy<'a> {
    /// The new topic's name.
    pub name: &'a str,
    /// The new topic's random id.
    pub id: TopicId,
    /// The new topic's configs.
    pub configs: Values,
    /// The time at which the copy ends.
    pub until: Option<Timestamp>,
    /// Whether the source's leaders first upload what they have.
    pub flushes: bool,
    /// The random starting point for replica placement.
    pub start: u32,
}

#[cfg(test)]
mod tests;

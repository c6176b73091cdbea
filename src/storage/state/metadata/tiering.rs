//! Applies storage changes, and validates the topic configs that need an object store.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_base::ids::{PartitionId, PartitionIndex, RaftIndex, TopicId};

use super::cluster_version::ClusterVersion;
use super::error::{ControllerError, ErrorKind};
use super::names::is_internal;
use super::record::{Record, Topic};
use super::state::ClusterMetadata;
use super::storage::{
    DeletedTopic, DirectoryOrigin, HistoryChange, StorageChange, StorageState, TopicChange,
};
use crate::topic_config::tiering;
use crate::topic_config::{InvalidConfig, Values, parts};

fn invalid(why: impl Into<String>) -> ControllerError {
    ControllerError::new(ErrorKind::InvalidConfig, why)
}

impl From<HistoryChange> for Record {
    fn from(change: HistoryChange) -> Self {
        Self::Storage(StorageChange::History(change.into()))
    }
}

impl Record {
    pub(super) fn history_change(&self) -> Option<&HistoryChange> {
        match self {
            Self::Storage(StorageChange::History(change)) => Some(change),
            _ => None,
        }
    }

    pub(super) fn is_independent(&self) -> bool {
        self.history_change()
            .is_some_and(HistoryChange::is_independent)
    }
}

impl ClusterMetadata {
    /// Returns the ownership token, the restores and the tombstones.
    #[must_use]
    pub const fn storage(&self) -> &StorageState {
        &self.storage
    }

    /// Returns whether the cluster version has leases, ledgers and restore points.
    #[must_use]
    pub fn has_restore_points(&self) -> bool {
        self.level >= ClusterVersion::RESTORE_POINTS
    }

    /// Returns the index of the last entry that a backup of the controller must contain.
    #[must_use]
    pub fn version_to_back_up(&self) -> u64 {
        self.storage.history.changed
    }

    /// Returns the ids of the brokers' data directories, as the storage history records them.
    #[must_use]
    pub fn registered_directories(&self) -> BTreeSet<String> {
        let directories = self.brokers().map(|(_, broker)| broker.directory.0);
        directories.map(DirectoryOrigin::id_of).collect()
    }

    pub(super) fn remove_from_storage(&mut self, topic: &Topic, at: RaftIndex) {
        let restore = self.storage.restore_of(topic.id);
        let is_unfinished =
            restore.is_some_and(|it| it.source.topic != topic.id && !it.is_finished());
        self.storage.remove_topic(topic.id, at);
        if !self.has_restore_points() {
            return;
        }
        // A restore that starts again from another backup has not decided to delete any objects.
        if self.storage.is_restoring_metadata() {
            self.storage
                .apply(&StorageChange::TombstoneRemoved(topic.id), at);
        }
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let deleted = DeletedTopic {
            id: topic.id.to_string(),
            name: topic.name.clone(),
            partitions: count(topic.partitions.len()),
            replicas: count(topic.partitions.first().map_or(1, Vec::len)),
            configs: topic.configs.clone(),
            is_unfinished,
            ..DeletedTopic::default()
        };
        let has_tombstone = self.storage.is_deleted(topic.id);
        self.storage.history.remove_topic(deleted, has_tombstone);
    }

    fn apply_history(&mut self, change: HistoryChange) {
        let exists = match &change {
            HistoryChange::Topic(record) => TopicId::parse(&record.topic).is_some_and(|topic| {
                let partition = match record.change {
                    Some(TopicChange::Contested(_)) => PartitionIndex(0),
                    _ => PartitionIndex(record.partition),
                };
                self.replicas(PartitionId { topic, partition }).is_some()
            }),
            _ => false,
        };
        let mut history = std::mem::take(&mut self.storage.history);
        history.apply(change, exists, || self.registered_directories());
        self.storage.history = history;
    }

    pub(super) fn apply_storage(&mut self, change: StorageChange, at: RaftIndex) -> bool {
        let fits = match &change {
            StorageChange::RestoreRequested(request) => self.topics.contains_key(&request.topic),
            StorageChange::TombstoneAdded(topic) => !self.topics.contains_key(topic),
            StorageChange::History(_) => self.has_restore_points(),
            _ => true,
        };
        let claim = self.storage.claim();
        // The snapshot format of a lower cluster version cannot store the change.
        if self.level < ClusterVersion::STORAGE || !fits || !self.storage.apply(&change, at) {
            return false;
        }

        match change {
            StorageChange::RestoreBegun {
                first_producer_id, ..
            } => {
                self.next_producer_id = self.next_producer_id.max(first_producer_id);
                self.staged_schemas = Arc::default();
            }
            StorageChange::Claimed(token) if self.has_restore_points() && claim != Some(token) => {
                let registered = self.registered_directories();
                self.storage.history.begin_generation(registered);
            }
            StorageChange::History(change) => self.apply_history(*change),
            StorageChange::SchemasStaged(items) => {
                let staged = Arc::make_mut(&mut self.staged_schemas);
                items.into_iter().for_each(|item| staged.add_item(item));
            }
            StorageChange::MetadataRestored { last_epoch } => {
                self.queues.raise_last_epoch(last_epoch);
                let mut staged = std::mem::take(&mut self.staged_schemas);
                Arc::make_mut(&mut staged).succeed(&self.schemas);
                self.schemas = staged;
            }
            _ => {}
        }
        true
    }

    /// Validates the change of a topic's configs from `present` to `values`, each of which is valid
    /// by itself.
    pub(super) fn check_tiering(
        &self,
        topic: &str,
        present: &Values,
        values: &Values,
    ) -> Result<(), ControllerError> {
        if tiering::is_enabled(values) {
            let disabled = |fix: &str| invalid(format!("{} {fix}", InvalidConfig::Tiered));
            if !self.storage.is_configured() {
                return Err(disabled("Set storage.url on every broker."));
            }
            if is_internal(topic) {
                return Err(invalid(format!(
                    "The internal topic {topic} cannot use remote log storage."
                )));
            }
        }
        tiering::check(present, values, self.default_broker_configs()).map_err(invalid)
    }

    /// Rejects a new default cleanup policy that would compact a tiered topic.
    pub(super) fn check_default_policy(
        &self,
        present: &Values,
        values: &Values,
    ) -> Result<(), ControllerError> {
        let compacts = |values: &Values| {
            let policy = values.get("log.cleanup.policy");
            policy.is_some_and(|policy| parts(policy).any(|part| part == "compact"))
        };
        if compacts(present) || !compacts(values) {
            return Ok(());
        }
        let mut tiered = self.topics().filter(|it| tiering::is_enabled(&it.configs));
        match tiered.find(|it| !it.configs.contains_key("cleanup.policy")) {
            None => Ok(()),
            Some(topic) => Err(invalid(format!(
                "Topic {} uses remote log storage and cannot be compacted. Set \
                 cleanup.policy=delete on it before you change log.cleanup.policy.",
                topic.name
            ))),
        }
    }
}

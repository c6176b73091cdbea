//! Applies storage changes, and validates the topic configs that need an object store.

use std::sync::Arc;

use ottla_base::ids::RaftIndex;

use super::cluster_version::ClusterVersion;
use super::error::{ControllerError, ErrorKind};
use super::names::is_internal;
use super::state::ClusterMetadata;
use super::storage::{StorageChange, StorageState};
use crate::topic_config::tiering::{self, BACKUP_ENABLE};
use crate::topic_config::{InvalidConfig, Values, parts};

fn invalid(why: impl Into<String>) -> ControllerError {
    ControllerError::new(ErrorKind::InvalidConfig, why)
}

impl ClusterMetadata {
    /// Returns the ownership token, the restores and the tombstones.
    #[must_use]
    pub const fn storage(&self) -> &StorageState {
        &self.storage
    }

    /// Checks that the cluster version supports an object store.
    ///
    /// # Errors
    /// Returns a message that names the fix.
    pub fn check_storage_enabled(&self) -> Result<(), String> {
        if self.level >= ClusterVersion::STORAGE {
            return Ok(());
        }
        Err(format!(
            "Tiered storage and backups need cluster version {}, but this cluster has {}: run \
             `ottla cluster upgrade`.",
            ClusterVersion::STORAGE,
            self.level
        ))
    }

    pub(super) fn apply_storage(&mut self, change: StorageChange, at: RaftIndex) -> bool {
        let fits = match &change {
            StorageChange::RestoreRequested(request) => self.topics.contains_key(&request.topic),
            StorageChange::TombstoneAdded(topic) => !self.topics.contains_key(topic),
            _ => true,
        };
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
        if values.contains_key(BACKUP_ENABLE) {
            self.check_storage_enabled().map_err(invalid)?;
        }
        if tiering::is_enabled(values) {
            let disabled = |fix: &str| invalid(format!("{} {fix}", InvalidConfig::Tiered));
            self.check_storage_enabled().map_err(|fix| disabled(&fix))?;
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

//! The controller's access to the schema registry.

use std::sync::Arc;

use super::cluster_version::ClusterVersion;
use super::error::{ControllerError, ErrorKind};
use super::state::ClusterMetadata;
use crate::schemas::SchemaStore;
use crate::topic_config::{LOGICAL_VALIDATION, Values, is_schema_config};

impl ClusterMetadata {
    /// Returns the schema registry. Clone it to work with it after releasing the lock.
    #[must_use]
    pub const fn schemas(&self) -> &Arc<SchemaStore> {
        &self.schemas
    }

    /// Makes equal copies of the metadata share their registries, which can be large and whose
    /// schemas are cached by address. The first copy fills `shared`.
    #[doc(hidden)]
    pub fn share_schemas(&mut self, shared: &mut Option<[Arc<SchemaStore>; 2]>) {
        let own = || [&self.schemas, &self.staged_schemas].map(Arc::clone);
        [self.schemas, self.staged_schemas] = shared.get_or_insert_with(own).clone();
    }

    /// Checks that the cluster version supports the schema registry.
    ///
    /// # Errors
    /// Returns a message that names the fix.
    pub fn check_schemas_enabled(&self) -> Result<(), String> {
        if self.level >= ClusterVersion::SCHEMAS {
            return Ok(());
        }
        Err(format!(
            "The schema registry and schema validation need cluster version {}, but this cluster \
             has {}: run `ottla cluster upgrade`.",
            ClusterVersion::SCHEMAS,
            self.level
        ))
    }

    /// Rejects the topic configs that brokers of a lower cluster version do not know.
    pub(super) fn check_schema_topic_configs(
        &self,
        values: &Values,
    ) -> Result<(), ControllerError> {
        if !values.keys().any(|name| is_schema_config(name)) {
            return Ok(());
        }
        let enabled = match values.contains_key(LOGICAL_VALIDATION) {
            true => self
                .level
                .require(ClusterVersion::SCHEMA_EXTENSIONS, LOGICAL_VALIDATION),
            false => self.check_schemas_enabled(),
        };
        enabled.map_err(|why| ControllerError::new(ErrorKind::InvalidConfig, why))
    }
}

//! The controller's access to the schema registry.

use std::sync::Arc;

use super::state::ClusterMetadata;
use crate::schemas::SchemaStore;

impl ClusterMetadata {
    /// Returns the schema registry. Clone it to work with it after releasing the lock.
    #[must_use]
    pub const fn schemas(&self) -> &Arc<SchemaStore> {
        &self.schemas
    }

    /// Makes equal copies of the metadata share their registries, which can be large and whose
    /// schemas are cached by address. The first copy fills `shared`.
    pub fn share_schemas(&mut self, shared: &mut Option<[Arc<SchemaStore>; 2]>) {
        let own = || [&self.schemas, &self.staged_schemas].map(Arc::clone);
        [self.schemas, self.staged_schemas] = shared.get_or_insert_with(own).clone();
    }
}

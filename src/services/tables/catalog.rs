//! Loads and commits a table's metadata, in the store itself or in an external catalog.

mod loaded;
mod rest;
mod store;

pub(crate) use loaded::Loaded;
pub(crate) use rest::RestCatalog;

use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::iceberg::metadata::{Metadata, Update};

/// A commit that returns `None` has met another one, and a commit that fails may have succeeded.
/// In both cases, only loading the table shows whether it took effect.
impl Environment {
    pub(crate) async fn load(&self, table: &str) -> Result<Option<Loaded>> {
        match &self.catalog {
            Some(catalog) => catalog.load(table).await,
            None => store::load(&self.warehouse, table).await,
        }
    }

    /// Loads a table that has just been seen.
    pub(crate) async fn reload(&self, table: &str) -> Result<Loaded> {
        self.load(table)
            .await?
            .ok_or_else(|| Error::failed("the table has disappeared"))
    }

    pub(crate) async fn create(&self, table: &str, metadata: Metadata) -> Result<Option<Loaded>> {
        self.warehouse.check_owner().await?;
        match &self.catalog {
            Some(catalog) => catalog.create(table, &metadata).await,
            None => store::write(self, table, metadata, 1).await,
        }
    }

    /// Applies updates, unless the table's current snapshot or schema has changed since `base`.
    pub(crate) async fn update(
        &self,
        table: &str,
        base: &Loaded,
        updates: Vec<Update>,
    ) -> Result<Option<Loaded>> {
        self.warehouse.check_owner().await?;
        if let Some(catalog) = &self.catalog {
            return catalog.update(table, &base.metadata, &updates).await;
        }
        let mut metadata = base.metadata.clone();
        updates.into_iter().for_each(|it| metadata.apply(it));
        store::write(self, table, metadata, base.version + 1).await
    }

    /// Makes readers without a catalog find this version or a later one.
    pub(crate) async fn publish(&self, table: &str, loaded: &Loaded) -> Result<()> {
        match &self.catalog {
            Some(_) => Ok(()),
            None => store::repair_hint(&self.warehouse, table, loaded.version).await,
        }
    }

    /// Removes a table that has been emptied.
    pub(crate) async fn remove(&self, table: &str, last: &Loaded) -> Result<()> {
        self.warehouse.check_owner().await?;
        match &self.catalog {
            Some(catalog) => catalog.remove(table).await,
            // The last version stays, so that a paused committer cannot create a later one again.
            None => store::delete_before(&self.warehouse, table, last.version).await,
        }
    }
}

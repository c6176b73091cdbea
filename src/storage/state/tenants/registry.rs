//! All tenants and views of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_base::namespace::{self, namespace_of, tenant_of};

use super::change::TenantChange;
use super::tenant::Tenant;
use super::views::Views;
use crate::access::Access;
use crate::schemas::SchemaStore;
use crate::state_codec::{Reader, StateError, Writer};

/// The approximate size of a tenant, a view, a user or an ACL in a snapshot.
const ENTRY_BYTES: usize = 128;

/// The tenant that a user's name selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection<'a> {
    /// The default tenant.
    Default,
    /// Another tenant.
    Tenant(&'a Tenant),
    /// A tenant that has been deleted.
    Deleted,
}

/// The tenants other than the default one, and the views of all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantRegistry {
    by_name: BTreeMap<String, Tenant>,
    deleted: BTreeSet<String>,
    views: Views,
    /// The number of partitions in each namespace. It is derived from the topics.
    partitions: BTreeMap<String, usize>,
}

impl TenantRegistry {
    /// Returns whether the cluster has never had a tenant.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.by_name.is_empty() && self.deleted.is_empty()
    }

    /// Returns the tenant with this name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Tenant> {
        self.by_name.get(name)
    }

    /// Returns the tenant with this namespace.
    #[must_use]
    pub fn get(&self, namespace: &str) -> Option<&Tenant> {
        self.named(tenant_of(namespace))
            .filter(|it| it.settings.namespace == namespace)
    }

    /// Iterates over the tenants in the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Tenant> {
        self.by_name.values()
    }

    /// Returns the views.
    #[must_use]
    pub const fn views(&self) -> &Views {
        &self.views
    }

    /// Returns the tenant of a user such as `ann@acme`.
    #[must_use]
    pub fn select(&self, user: &str) -> Selection<'_> {
        let name = user.rsplit_once('@').map_or("", |it| it.1);
        match self.named(name) {
            Some(tenant) => Selection::Tenant(tenant),
            None if self.deleted.contains(name) => Selection::Deleted,
            None => Selection::Default,
        }
    }

    /// Returns the number of a tenant's partitions.
    #[must_use]
    pub fn partition_count(&self, namespace: &str) -> usize {
        self.partitions.get(namespace).copied().unwrap_or(0)
    }

    pub(crate) fn count_partitions(&mut self, topic: &str, added: usize, removed: usize) {
        let namespace = namespace_of(topic);
        if namespace.is_empty() {
            return;
        }
        match self.partition_count(namespace) + added - removed {
            0 => self.partitions.remove(namespace),
            count => self.partitions.insert(namespace.to_owned(), count),
        };
    }

    fn get_mut(&mut self, namespace: &str) -> Option<&mut Tenant> {
        let tenant = self.by_name.get_mut(tenant_of(namespace));
        tenant.filter(|it| it.settings.namespace == namespace)
    }

    /// Applies a change. Returns `None` if its tenant does not exist, or another one has its name.
    pub(crate) fn apply(&mut self, change: TenantChange) -> Option<()> {
        match change {
            TenantChange::Set(settings) if self.named(settings.name()).is_some() => {
                let tenant = self.get_mut(&settings.namespace)?;
                tenant.settings = settings;
            }
            TenantChange::Set(settings) => {
                self.deleted.remove(settings.name());
                let access = Access {
                    is_enforced: true,
                    ..Access::default()
                };
                let name = settings.name().to_owned();
                self.by_name.insert(
                    name,
                    Tenant {
                        settings,
                        access,
                        schemas: Arc::default(),
                    },
                );
            }
            TenantChange::Deleted(namespace) => {
                let name = tenant_of(&namespace);
                if self.named(name).is_some() {
                    self.get(&namespace)?;
                }
                self.by_name.remove(name);
                self.deleted.insert(name.to_owned());
            }
            TenantChange::Access(namespace, change) => {
                self.get_mut(&namespace)?.access.apply(change)
            }
            TenantChange::Schema(namespace, update) => {
                Arc::make_mut(&mut self.get_mut(&namespace)?.schemas)
                    .apply(update)
                    .then_some(())?;
            }
            TenantChange::SchemasRestored(namespace, items) => {
                let schemas = Arc::make_mut(&mut self.get_mut(&namespace)?.schemas);
                items.into_iter().for_each(|it| schemas.add_item(it));
            }
            TenantChange::ViewSet(view) => self.views.insert(view),
            TenantChange::ViewDeleted(id) => self.views.remove(id),
        }
        Some(())
    }

    /// Returns the changes that rebuild the registry, without what is inside the tenants.
    pub(crate) fn outline(&self) -> Vec<TenantChange> {
        let deleted = self
            .deleted
            .iter()
            .map(|it| TenantChange::Deleted(namespace::namespace(it, 0)));
        let tenants = self
            .iter()
            .map(|it| TenantChange::Set(Arc::clone(&it.settings)));
        let views = self.views.iter().cloned().map(TenantChange::ViewSet);
        deleted.chain(tenants).chain(views).collect()
    }

    pub(crate) fn snapshot_bytes(&self) -> usize {
        let of = |it: &Tenant| {
            let entries = 1 + it.access.acls.count() + it.access.users.len();
            entries * ENTRY_BYTES + it.schemas.size_bytes()
        };
        self.iter().map(of).sum::<usize>() + self.views.iter().len() * ENTRY_BYTES
    }

    /// Returns what writes the registry later, outside the lock, or `None` if it is empty.
    pub(crate) fn begin_write(&self) -> Option<impl FnOnce(&mut Writer) + use<>> {
        let (outline, mut head) = (self.outline(), Writer::default());
        head.count(outline.len());
        outline.iter().for_each(|it| it.write(&mut head));
        self.iter().for_each(|it| it.access.write(&mut head));
        let schemas = Vec::from_iter(self.iter().map(|it| Arc::clone(&it.schemas)));
        (!outline.is_empty()).then_some(move |out: &mut Writer| {
            out.raw(&head.finish());
            schemas.iter().for_each(|it| it.write(out));
        })
    }

    pub(crate) fn read(&mut self, from: &mut Reader<'_>) -> Result<(), StateError> {
        if from.end().is_ok() {
            return Ok(());
        }
        for _ in 0..from.count(5, "tenants and views")? {
            self.apply(TenantChange::read(from)?)
                .ok_or(StateError::Invalid("tenant"))?;
        }
        for tenant in self.by_name.values_mut() {
            tenant.access = Access::read(from)?;
        }
        for tenant in self.by_name.values_mut() {
            tenant.schemas = SchemaStore::read(from)?.into();
        }
        Ok(())
    }
}

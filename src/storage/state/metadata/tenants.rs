//! Decides the creation and deletion of tenants, and enforces their limits on the metadata.

use std::sync::Arc;

use ottla_base::ids::ProducerId;
use ottla_base::namespace::{DEFAULT_TENANT, TENANT_BYTES_MAX, is_tenant_name, namespace_of};

use super::cluster_version::ClusterVersion;
use super::error::{ControllerError, ErrorKind};
use super::queue_registry::{GroupSettings, QueueChange};
use super::record::Record;
use super::state::ClusterMetadata;
use crate::access::EntityType;
use crate::clients::ClientChange;
use crate::links::LinkChange;
use crate::tables::TableChange;
use crate::tenants::{Limit, TenantChange, TenantSettings};

/// The maximum number of tenants.
const TENANTS_MAX: usize = 10_000;

pub(super) fn refused(why: impl Into<String>) -> ControllerError {
    ControllerError::new(ErrorKind::Limit, why)
}

impl ClusterMetadata {
    /// Decides the creation of a tenant.
    ///
    /// # Errors
    /// Fails if the name is invalid or taken, or would take users from the default tenant.
    pub fn decide_create_tenant(
        &self,
        mut settings: TenantSettings,
    ) -> Result<Vec<Record>, ControllerError> {
        self.check_not_restoring()?;
        let name = settings.name();
        if self.tenants.named(name).is_some() {
            let why = format!("Tenant {name} already exists; `ottla tenant alter` changes it.");
            return Err(ControllerError::new(ErrorKind::TopicExists, why));
        }
        if self.tenants.iter().len() >= TENANTS_MAX {
            return Err(refused(format!(
                "A cluster has at most {TENANTS_MAX} tenants."
            )));
        }
        if let Some(user) = self.user_ending_in(&format!("@{name}")) {
            return Err(refused(format!(
                "Tenant {name} would take over {user:?}, which has a password, an ACL, a quota or a token. Remove those, or choose another name."
            )));
        }

        // A link into the tenant can then tell that its producers and the source's have distinct ids.
        let skip = self.decide_producer_ids_above(ProducerId(0));
        settings.first_producer_id = match &skip {
            Some(Record::Link(LinkChange::ProducerIds(first))) => first.0,
            _ => self.links.first_producer_id().0,
        };
        let created = Record::Tenant(TenantChange::Set(Arc::new(settings)));
        Ok(skip.into_iter().chain([created]).collect())
    }

    /// Checks the syntax of a new tenant's name.
    ///
    /// # Errors
    /// Returns a message with the rule.
    pub fn check_tenant_name(name: &str) -> Result<(), String> {
        match name {
            DEFAULT_TENANT => Err(format!(
                "The name {name} is that of the cluster's own tenant."
            )),
            _ if is_tenant_name(name) => Ok(()),
            _ => Err(format!(
                "A tenant's name has 1 to {TENANT_BYTES_MAX} lowercase letters, digits and hyphens, and does not start with a hyphen."
            )),
        }
    }

    fn user_ending_in(&self, suffix: &str) -> Option<&String> {
        let of_acls = self.access.acls.iter().map(|it| &it.principal);
        let of_quotas =
            (self.access.quotas.0.keys()).filter_map(|it| it.get(&EntityType::User)?.as_ref());
        let of_tokens = self.clients.tokens.iter().map(|it| &it.owner);
        let mut all = self
            .access
            .users
            .keys()
            .chain(of_acls)
            .chain(of_quotas)
            .chain(of_tokens);
        all.find(|it| it.ends_with(suffix))
    }

    /// Decides the deletion of a tenant with everything that it has.
    ///
    /// # Errors
    /// Fails while a link mirrors into the tenant.
    pub fn decide_delete_tenant(
        &self,
        tenant: &TenantSettings,
    ) -> Result<Vec<Record>, ControllerError> {
        let (namespace, name) = (tenant.namespace.as_str(), tenant.name());
        self.check_not_restoring()?;
        if let Some(link) = self.links.iter().find(|it| it.namespace == namespace) {
            let link = &link.name;
            return Err(refused(format!(
                "Link {link} mirrors into tenant {name}. Delete the link first."
            )));
        }

        let is_own = |name: &str| namespace_of(name) == namespace;
        let mut records = Vec::new();
        let views = self
            .tenants
            .views()
            .iter()
            .filter(|it| is_own(&it.name) || is_own(&it.source_name));
        records.extend(views.map(|it| Record::Tenant(TenantChange::ViewDeleted(it.id))));
        let tables = self.tables.names_in(namespace).cloned();
        records.extend(tables.map(|it| Record::Table(TableChange::Dropping(it))));
        let topics = self.topics_in(namespace, "");
        records.extend(topics.map(|it| Record::TopicDeleted { topic: it.id }));
        let groups = self.queues.configured_in(namespace).cloned();
        records.extend(
            groups.map(|it| Record::Queue(QueueChange::Configured(it, GroupSettings::default()))),
        );
        let suffix = format!("@{name}");
        let tokens = self
            .clients
            .tokens
            .iter()
            .filter(|it| it.owner.ends_with(&suffix));
        records.extend(tokens.map(|it| Record::Client(ClientChange::TokenRemoved(it.id.clone()))));
        records.push(Record::Tenant(TenantChange::Deleted(namespace.to_owned())));
        Ok(records)
    }

    /// Returns the settings of the tenant that a stored name belongs to, or `None` for the default one.
    pub(super) fn owner_of(&self, name: &str) -> Result<Option<&TenantSettings>, ControllerError> {
        match namespace_of(name) {
            "" => Ok(None),
            namespace => match self.tenants.get(namespace) {
                Some(tenant) => Ok(Some(&tenant.settings)),
                None => Err(refused("The tenant has been deleted.")),
            },
        }
    }

    /// Checks that the tenant of `name` may have `count()` of `what`, of which it can have `factor`
    /// times its `limit`.
    pub(super) fn check_derived_limit(
        &self,
        name: &str,
        (limit, factor, what): (Limit, u64, &str),
        count: impl FnOnce(&str) -> usize,
    ) -> Result<(), ControllerError> {
        let Some(tenant) = self.owner_of(name)? else {
            return Ok(());
        };
        match tenant.limit(limit).map(|it| it.saturating_mul(factor)) {
            Some(most) if count(&tenant.namespace) as u64 > most => {
                Err(refused(tenant.refusal(limit, &format!("{most} {what}"))))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn apply_tenant(&mut self, change: TenantChange) -> bool {
        let is_valid = match &change {
            TenantChange::ViewSet(view) if !view.is_offered => {
                let namesake = self.tenants.views().get(&view.name);
                self.topic(&view.name).is_none() && namesake.is_none_or(|it| it.id == view.id)
            }
            _ => true,
        };
        self.level >= ClusterVersion::TENANTS && is_valid && self.tenants.apply(change).is_some()
    }
}

#[cfg(test)]
mod tests;

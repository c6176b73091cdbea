//! Decides the creation of views, and whether a view may serve records.

use std::sync::Arc;

use ottla_base::ids::TopicId;
use ottla_base::namespace::{local, namespace_of};

use super::error::{ControllerError, ErrorKind};
use super::names::{check_new_name, is_internal};
use super::record::Record;
use super::state::ClusterMetadata;
use super::tenants::refused;
use super::topics::RequestAllocations;
use crate::access::{Client, Operation};
use crate::links::SchemaSync;
use crate::tenants::{TenantChange, View};
use crate::topic_config::{self, Values};

/// The maximum number of views and offers of one tenant's topics.
const VIEWS_PER_TENANT_MAX: usize = 1_000;
const COMPACTED: &str = "a reader would keep a value whose successor the filter hides";

impl ClusterMetadata {
    /// Decides the creation of a view or an offer, or the acceptance of an offer.
    ///
    /// # Errors
    /// Fails if the name is taken, or the view could not serve records.
    pub fn decide_set_view(
        &self,
        view: View,
        is_compacted: bool,
    ) -> Result<Record, ControllerError> {
        self.check_not_restoring()?;
        check_new_name(&view.name)?;
        if is_internal(&view.name) || is_internal(&view.source_name) {
            return Err(refused(
                "A view cannot show an internal topic, or have its name.",
            ));
        }
        if let Some(why) = self.why_disabled(&view, is_compacted) {
            return Err(refused(format!("The view could not serve records: {why}.")));
        }
        if !view.is_offered {
            self.owner_of(&view.name)?;
            self.check_name_is_free(&view.name, &RequestAllocations::default())?;
        }

        let namespace = namespace_of(&view.source_name);
        let others = self.tenants.views().iter().filter(|it| it.id != view.id);
        let others = Vec::from_iter(others.filter(|it| namespace_of(&it.source_name) == namespace));
        if others.iter().any(|it| it.name == view.name) {
            let why = format!("View '{}' has already been offered.", local(&view.name));
            return Err(ControllerError::new(ErrorKind::TopicExists, why));
        }
        if others.len() >= VIEWS_PER_TENANT_MAX {
            return Err(refused(format!(
                "A tenant's topics have at most {VIEWS_PER_TENANT_MAX} views."
            )));
        }
        Ok(Record::Tenant(TenantChange::ViewSet(Arc::new(view))))
    }

    /// Returns why a view serves no records. The reason does not name the source.
    #[must_use]
    pub fn why_disabled(&self, view: &View, is_compacted: bool) -> Option<String> {
        if self.topic_by_id(view.source).is_none() {
            return Some("its source has been deleted".to_owned());
        }
        if is_compacted && !view.is_by_key {
            return Some(format!(
                "its source is compacted, so the filter may test only @key; otherwise {COMPACTED}"
            ));
        }
        let link = self
            .links
            .unpromoted(view.source)
            .and_then(|it| self.links.get(&it.link));
        if view.decodes && link.is_some_and(|it| it.schemas() != SchemaSync::Off) {
            let why = "its source is a mirror, whose records may arrive before their schemas, so the filter may test only headers until it is promoted";
            return Some(why.to_owned());
        }
        let (principal, address) = view.creator.as_ref()?;
        let client = Client {
            principal,
            address: *address,
        };
        let may_read = self.allows_on_topic(client, Operation::Read, &view.source_name);
        (!may_read).then(|| "its creator lacks Read on its source".to_owned())
    }

    /// Refuses to turn compaction on where that would disable a view.
    pub(super) fn check_views_of(
        &self,
        topic: TopicId,
        [present, values]: [&Values; 2],
    ) -> Result<(), ControllerError> {
        let compacts = |values: &Values| {
            let policy = values.get("cleanup.policy").map_or("", String::as_str);
            topic_config::parts(policy).any(|it| it == "compact")
        };
        if compacts(present) || !compacts(values) {
            return Ok(());
        }
        match self
            .tenants
            .views()
            .of_source(topic)
            .find(|it| !it.is_by_key)
        {
            None => Ok(()),
            Some(view) => Err(refused(format!(
                "View '{}' filters this topic by more than its keys. With compaction, {COMPACTED}. Delete the view first.",
                local(&view.name)
            ))),
        }
    }
}

//! Decides changes to group configs and share group subscriptions.

use std::collections::BTreeSet;

use ottla_base::ids::TopicId;
use ottla_base::namespace::{local, namespace_of};
use ottla_protocol::value::Text;

use super::error::{ControllerError, ErrorKind};
use super::queue_registry::{GroupSettings, QueueChange, QueueRegistry, Subscription};
use super::record::Record;
use super::state::ClusterMetadata;
use crate::tenants::Limit;

/// The maximum length of the ID of a share group, or of any group that has configs. The ID is part
/// of every log entry that acknowledges records.
pub const GROUP_ID_BYTES_MAX: usize = 255;
/// The maximum number of share groups on one topic.
pub const GROUPS_PER_TOPIC_MAX: usize = 1_000;
/// The maximum number of subscriptions in a cluster, and of groups that have configs.
pub const SUBSCRIPTIONS_MAX: usize = 100_000;

impl ClusterMetadata {
    /// Returns the group configs and share group subscriptions.
    #[must_use]
    pub const fn queues(&self) -> &QueueRegistry {
        &self.queues
    }

    /// Returns the record that replaces a group's configs, which the caller has validated.
    ///
    /// # Errors
    /// Fails if too many groups have configs.
    pub fn decide_group_configs(
        &self,
        group: &Text,
        settings: GroupSettings,
    ) -> Result<Vec<Record>, ControllerError> {
        let present = self.queues.settings(group);
        if present.map_or(settings.values.is_empty(), |it| *it == settings) {
            return Ok(Vec::new());
        }
        if present.is_none() && self.queues.configured_groups().len() >= SUBSCRIPTIONS_MAX {
            let why = format!("At most {SUBSCRIPTIONS_MAX} groups can have configs.");
            return Err(ControllerError::new(ErrorKind::Limit, why));
        }
        if present.is_none() {
            let count = |it: &str| self.queues.configured_in(it).count() + 1;
            let checked =
                self.check_derived_limit(group, (Limit::Groups, 1, "groups with configs"), count);
            checked.map_err(|mut error| {
    let mut configured = self.queues.configured_in(namespace_of(group));
    if let Some(unused) = configured.find(|it| self.queues.topics_of(it).next().is_none()) {
        error.message += &format!(" A deleted group keeps its configs, as {:?} may have: `ottla queue config --unset` removes them.", local(unused));
    }
    error
})?;
        }
        let change = QueueChange::Configured(group.detached(), settings);
        Ok(vec![Record::Queue(change)])
    }

    /// Returns the records that subscribe a share group to those of `topics` that exist and are new
    /// to it.
    ///
    /// # Errors
    /// Returns [`ErrorKind::Limit`] if a topic or the cluster has too many subscriptions.
    pub fn decide_subscribe(
        &self,
        group: &Text,
        topics: &BTreeSet<TopicId>,
    ) -> Result<Vec<Record>, ControllerError> {
        let is_new = |id: &&TopicId| self.queues.subscription(group, **id).is_none();
        let new = topics.iter().filter(is_new);
        let mut records = Vec::new();
        for topic in new.filter_map(|id| self.topics.get(id)) {
            let refuse = |why| Err(ControllerError::new(ErrorKind::Limit, why));
            if self.queues.subscribers(topic.id).count() >= GROUPS_PER_TOPIC_MAX {
                return refuse(format!(
                    "Topic {} already has {GROUPS_PER_TOPIC_MAX} share groups, which is the \
                     limit. Delete the unused ones.",
                    topic.name
                ));
            }
            if self.queues.subscriptions().len() + records.len() >= SUBSCRIPTIONS_MAX {
                return refuse(format!(
                    "Share groups already have {SUBSCRIPTIONS_MAX} subscriptions, which is the \
                     limit. Delete the unused groups."
                ));
            }
            let subscription = Subscription {
                epoch: self.queues.last_epoch() + 1,
                partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            };
            let change = QueueChange::Subscribed(group.detached(), topic.id, subscription);
            records.push(Record::Queue(change));
        }
        if !records.is_empty() {
            let count = |it: &str| self.queues.subscriptions_in(it) + records.len();
            self.check_derived_limit(
                group,
                (Limit::Groups, 2, "subscriptions of share groups"),
                count,
            )?;
        }
        Ok(records)
    }

    /// Returns the records that delete a share group's subscriptions to the topics that `matches`.
    pub fn decide_unsubscribe(
        &self,
        group: &Text,
        matches: impl Fn(TopicId) -> bool,
    ) -> Vec<Record> {
        let topics = self.queues.topics_of(group).filter(|topic| matches(*topic));
        let unsubscribe = |topic| Record::Queue(QueueChange::Unsubscribed(group.detached(), topic));
        topics.map(unsubscribe).collect()
    }
}

//! The controller's part of the share group state: group configs and subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ottla_base::ids::TopicId;
use ottla_protocol::value::Text;

use crate::group_config::GroupConfig;
use crate::state_codec::{Reader, StateError, Writer};
use crate::topic_config::Values;

// Tags are persisted and must never be reused.
const CONFIGURED: u8 = 1;
const SUBSCRIBED: u8 = 2;
const UNSUBSCRIBED: u8 = 3;

/// The approximate encoded size of a subscription or of a group's configs.
const ENTRY_BYTES: usize = 64;

/// Records that a share group has delivery state on a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// A number that is higher than that of every earlier subscription. A partition's delivery
    /// state with a lower epoch is obsolete.
    pub epoch: u64,
    /// The topic's partition count at the time. Later partitions are read from their start.
    pub partitions: i32,
}

/// The client that set a group's dead-letter configs. Dead letters are copied with its permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterOwner {
    /// The client's principal.
    pub principal: String,
    /// The client's IP address.
    pub address: IpAddr,
    /// Whether the client was a super user.
    pub is_super: bool,
}

/// A group's stored configs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupSettings {
    /// The configs that are set.
    pub values: Values,
    /// The owner of the dead-letter configs, if the group has a dead-letter topic.
    pub owner: Option<DeadLetterOwner>,
}

/// A change to the group configs or subscriptions. Requires cluster version 7.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueChange {
    /// A group's configs were replaced.
    Configured(Text, GroupSettings),
    /// A share group subscribed to a topic for the first time.
    Subscribed(Text, TopicId, Subscription),
    /// A share group's state for a topic was deleted.
    Unsubscribed(Text, TopicId),
}

impl QueueChange {
    pub(super) fn write(&self, out: &mut Writer) {
        match self {
            Self::Configured(group, settings) => {
                out.u8(CONFIGURED);
                out.text(group);
                out.count(settings.values.len());
                for (name, value) in &settings.values {
                    out.text(name);
                    out.text(value);
                }
                out.u8(settings.owner.is_some().into());
                if let Some(owner) = &settings.owner {
                    out.text(&owner.principal);
                    out.text(&owner.address.to_string());
                    out.u8(owner.is_super.into());
                }
            }
            Self::Subscribed(group, topic, subscription) => {
                out.u8(SUBSCRIBED);
                out.text(group);
                out.raw(&topic.0);
                out.u64(subscription.epoch);
                out.i32(subscription.partitions);
            }
            Self::Unsubscribed(group, topic) => {
                out.u8(UNSUBSCRIBED);
                out.text(group);
                out.raw(&topic.0);
            }
        }
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let (tag, group) = (from.u8("share group change")?, from.text("group")?.into());
        Ok(match tag {
            CONFIGURED => {
                let mut settings = GroupSettings::default();
                for _ in 0..from.count(8, "group configs")? {
                    let (name, value) = (from.text("config name")?, from.text("config value")?);
                    settings.values.insert(name.to_owned(), value.to_owned());
                }
                if from.u8("owner presence flag")? != 0 {
                    let (principal, address) = (from.text("principal")?, from.text("address")?);
                    settings.owner = Some(DeadLetterOwner {
                        principal: principal.to_owned(),
                        address: address
                            .parse()
                            .map_err(|_| StateError::Invalid("address"))?,
                        is_super: from.u8("super user flag")? != 0,
                    });
                }
                Self::Configured(group, settings)
            }
            SUBSCRIBED => {
                let topic = TopicId(from.array("topic id")?);
                let (epoch, partitions) = (from.u64("epoch")?, from.i32("partitions")?);
                Self::Subscribed(group, topic, Subscription { epoch, partitions })
            }
            UNSUBSCRIBED => Self::Unsubscribed(group, TopicId(from.array("topic id")?)),
            number => {
                let (what, number) = ("share group change", number.into());
                return Err(StateError::Newer { what, number });
            }
        })
    }
}

/// All group configs and subscriptions of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueRegistry {
    configs: BTreeMap<Text, (GroupSettings, Arc<GroupConfig>)>,
    by_topic: BTreeMap<TopicId, BTreeMap<Text, Subscription>>,
    by_group: BTreeSet<(Text, TopicId)>,
    last_epoch: u64,
    /// The cluster-wide `group.*` broker configs, and the configs of a group that sets none.
    defaults: Values,
    default_config: Option<Arc<GroupConfig>>,
}

impl QueueRegistry {
    /// Iterates over the groups with configs in a namespace other than the default one.
    pub(super) fn configured_in<'a>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a Text> {
        let from = self.configs.range(Text::from(namespace)..).map(|it| it.0);
        from.take_while(move |it| it.starts_with(namespace))
    }

    /// Counts the subscriptions in a namespace other than the default one.
    pub(super) fn subscriptions_in(&self, namespace: &str) -> usize {
        let from = self
            .by_group
            .range((Text::from(namespace), TopicId::ZERO)..);
        from.take_while(|it| it.0.starts_with(namespace)).count()
    }

    /// Returns a group's effective configs.
    #[must_use]
    pub fn config(&self, group: &Text) -> Arc<GroupConfig> {
        let config = self
            .configs
            .get(group)
            .map(|(_, config)| Arc::clone(config));
        let config = config.or_else(|| self.default_config.clone());
        config.unwrap_or_else(GroupConfig::shared_default)
    }

    /// Returns a group's stored configs, if it has any.
    #[must_use]
    pub fn settings(&self, group: &Text) -> Option<&GroupSettings> {
        self.configs.get(group).map(|(settings, _)| settings)
    }

    /// Iterates over the groups that have configs.
    pub fn configured_groups(&self) -> impl ExactSizeIterator<Item = &Text> {
        self.configs.keys()
    }

    /// Returns a group's subscription to a topic.
    #[must_use]
    pub fn subscription(&self, group: &Text, topic: TopicId) -> Option<Subscription> {
        self.by_topic.get(&topic)?.get(group).copied()
    }

    /// Iterates over the subscriptions to a topic.
    pub fn subscribers(&self, topic: TopicId) -> impl Iterator<Item = (&Text, &Subscription)> {
        self.by_topic.get(&topic).into_iter().flatten()
    }

    /// Iterates over the topics that a group subscribes to.
    pub fn topics_of(&self, group: &Text) -> impl Iterator<Item = TopicId> {
        let from = self.by_group.range((group.clone(), TopicId::ZERO)..);
        from.take_while(move |it| it.0 == *group).map(|it| it.1)
    }

    /// Iterates over all pairs of a group and a topic that it subscribes to.
    pub fn subscriptions(&self) -> impl ExactSizeIterator<Item = &(Text, TopicId)> {
        self.by_group.iter()
    }

    /// Returns the highest subscription epoch so far.
    #[must_use]
    pub const fn last_epoch(&self) -> u64 {
        self.last_epoch
    }

    /// Returns whether delivery state with this epoch is known to belong to a deleted subscription.
    /// State that is newer than this broker's metadata is never obsolete.
    #[must_use]
    pub fn is_obsolete(&self, group: &Text, topic: TopicId, epoch: u64) -> bool {
        let current = self.subscription(group, topic);
        current.map_or(epoch <= self.last_epoch, |current| epoch < current.epoch)
    }

    pub(super) fn apply(&mut self, change: QueueChange) {
        match change {
            QueueChange::Configured(group, settings) if settings.values.is_empty() => {
                self.configs.remove(&group);
            }
            QueueChange::Configured(group, settings) => {
                let config = Arc::new(GroupConfig::resolve_with(&settings.values, &self.defaults));
                self.configs.insert(group, (settings, config));
            }
            QueueChange::Subscribed(group, topic, subscription) => {
                self.last_epoch = self.last_epoch.max(subscription.epoch);
                self.by_group.insert((group.clone(), topic));
                let subscribers = self.by_topic.entry(topic).or_default();
                subscribers.insert(group, subscription);
            }
            QueueChange::Unsubscribed(group, topic) => {
                let subscribers = self.by_topic.entry(topic).or_default();
                subscribers.remove(&group);
                if subscribers.is_empty() {
                    self.by_topic.remove(&topic);
                }
                self.by_group.remove(&(group, topic));
            }
        }
    }

    /// Resolves all configs again if the defaults among `broker_configs` have changed.
    pub(super) fn set_defaults(&mut self, broker_configs: &Values) {
        let defaults = broker_configs
            .iter()
            .filter(|(name, _)| name.starts_with("group."));
        if defaults.clone().eq(&self.defaults) {
            return;
        }
        self.defaults = defaults
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        let resolve = |values: &Values| Arc::new(GroupConfig::resolve_with(values, &self.defaults));
        self.default_config = (!self.defaults.is_empty()).then(|| resolve(&Values::new()));
        for (settings, config) in self.configs.values_mut() {
            *config = resolve(&settings.values);
        }
    }

    pub(super) fn raise_last_epoch(&mut self, epoch: u64) {
        self.last_epoch = self.last_epoch.max(epoch);
    }

    pub(super) fn remove_topic(&mut self, topic: TopicId) {
        for group in self.by_topic.remove(&topic).unwrap_or_default().into_keys() {
            self.by_group.remove(&(group, topic));
        }
    }

    pub(super) fn snapshot_bytes(&self) -> usize {
        (self.configs.len() + self.by_group.len()) * ENTRY_BYTES
    }

    /// Writes the state as the changes that recreate it.
    pub(super) fn write(&self, out: &mut Writer) {
        out.u64(self.last_epoch);
        out.count(self.configs.len() + self.by_group.len());
        for (group, (settings, _)) in &self.configs {
            QueueChange::Configured(group.clone(), settings.clone()).write(out);
        }
        for (topic, subscribers) in &self.by_topic {
            for (group, subscription) in subscribers {
                QueueChange::Subscribed(group.clone(), *topic, *subscription).write(out);
            }
        }
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let mut registry = Self {
            last_epoch: from.u64("subscription epoch")?,
            ..Self::default()
        };
        for _ in 0..from.count(10, "share group changes")? {
            registry.apply(QueueChange::read(from)?);
        }
        Ok(registry)
    }
}

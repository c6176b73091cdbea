//! The topics as one group sees them: those of its tenant, by the names that its members use.

use std::sync::Arc;

use ottla_base::ids::TopicId;
use ottla_base::namespace::{local, namespace_of, qualify, split};
use ottla_protocol::value::Text;

use super::setup::{AclIdentity, TopicInfo, Topics};
use crate::group_config::GroupConfig;

pub(super) struct Scoped<'a> {
    all: &'a dyn Topics,
    group: &'a Text,
}

impl<'a> Scoped<'a> {
    pub(super) fn new(all: &'a Arc<dyn Topics + Send + Sync>, group: &'a Text) -> Self {
        Self { all: &**all, group }
    }

    fn own(&self, name: Text) -> Option<Text> {
        (namespace_of(&name) == namespace_of(self.group)).then(|| local_name(&name))
    }
}

/// Returns the name by which a group's members know the topic of an offset.
pub(super) fn local_name(topic: &Text) -> Text {
    let mut name = topic.clone();
    name.remove_prefix(&topic[..topic.len() - local(topic).len()]);
    name
}

impl Topics for Scoped<'_> {
    fn version(&self) -> u64 {
        self.all.version()
    }

    fn find(&self, name: &str) -> Option<TopicInfo> {
        self.all.find(&qualify(namespace_of(self.group), name))
    }

    fn name(&self, id: TopicId) -> Option<Text> {
        self.own(self.all.name(id)?)
    }

    fn names(&self) -> Vec<Text> {
        let names = self.all.names_in(split(self.group).0).into_iter();
        names.filter_map(|it| self.own(it)).collect()
    }

    fn names_since(&self, version: u64) -> Option<Vec<Text>> {
        let names = self
            .all
            .names_since_for(Some(namespace_of(self.group)), version)?
            .into_iter();
        Some(names.filter_map(|it| self.own(it)).collect())
    }

    fn is_hidden(&self, name: &str, from: &AclIdentity) -> bool {
        self.all
            .is_hidden(&qualify(namespace_of(self.group), name), from)
    }

    fn group_config(&self, group: &Text) -> Arc<GroupConfig> {
        self.all.group_config(group)
    }
}

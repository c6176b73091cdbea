//! An in-memory implementation of the coordinator's topic view, for tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_base::ids::TopicId;
use ottla_base::sync::Mutex;
use ottla_protocol::value::Text;

use super::setup::{AclIdentity, TopicInfo, Topics};
use crate::group_config::GroupConfig;

/// A set of topics that a test can modify.
#[derive(Debug, Default)]
pub(super) struct TestTopics {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    topics: BTreeMap<String, TopicInfo>,
    /// The name of the topic that changed at each version.
    changed: Vec<String>,
    /// The oldest version from which changes are still reported.
    forgotten: usize,
    /// The number of topic names that `names` and `names_since` have returned.
    listed: usize,
    /// The (principal, topic) pairs for which the topic is hidden from the principal.
    hidden: Vec<(&'static str, &'static str)>,
    group_config: Option<Arc<GroupConfig>>,
}

/// Derives a topic ID from the topic name and `made`, the number of times that the topic has been
/// created.
fn id(name: &str, made: u8) -> TopicId {
    let mut bytes = [made; 16];
    let name = &name.as_bytes()[..name.len().min(15)];
    bytes[..name.len()].copy_from_slice(name);
    TopicId(bytes)
}

impl TestTopics {
    pub(super) fn new(topics: &[(&str, i32)]) -> Arc<Self> {
        let new = Arc::new(Self::default());
        topics
            .iter()
            .for_each(|(name, partitions)| new.set(name, *partitions));
        new
    }

    /// Creates a topic, or changes its number of partitions.
    pub(super) fn set(&self, name: &str, partitions: i32) {
        let mut state = self.state.lock();
        state.changed.push(name.to_owned());
        state.topics.insert(
            name.to_owned(),
            TopicInfo {
                id: id(name, 1),
                partitions,
            },
        );
    }

    pub(super) fn delete(&self, name: &str) {
        let mut state = self.state.lock();
        state.changed.push(name.to_owned());
        state.topics.remove(name);
    }

    pub(super) fn hide(&self, hidden: &[(&'static str, &'static str)]) {
        let mut state = self.state.lock();
        state.hidden = hidden.to_vec();
        state.changed.push(String::new());
        state.forgotten = state.changed.len();
    }

    pub(super) fn configure_groups(&self, config: GroupConfig) {
        self.state.lock().group_config = Some(Arc::new(config));
    }

    /// Discards the history of topic changes.
    pub(super) fn forget_changes(&self) {
        let mut state = self.state.lock();
        state.forgotten = state.changed.len();
    }

    /// Returns the number of topic names listed since the last call, and resets the counter.
    pub(super) fn take_listed(&self) -> usize {
        std::mem::take(&mut self.state.lock().listed)
    }
}

impl Topics for TestTopics {
    fn version(&self) -> u64 {
        u64::try_from(self.state.lock().changed.len()).unwrap()
    }

    fn find(&self, name: &str) -> Option<TopicInfo> {
        self.state.lock().topics.get(name).copied()
    }

    fn name(&self, id: TopicId) -> Option<Text> {
        let state = self.state.lock();
        state
            .topics
            .iter()
            .find(|(_, topic)| topic.id == id)
            .map(|(name, _)| name.as_str().into())
    }

    fn names(&self) -> Vec<Text> {
        let mut state = self.state.lock();
        state.listed += state.topics.len();
        state
            .topics
            .keys()
            .map(|name| name.as_str().into())
            .collect()
    }

    fn is_hidden(&self, name: &str, from: &AclIdentity) -> bool {
        self.state
            .lock()
            .hidden
            .iter()
            .any(|(principal, topic)| from.principal == *principal && *topic == name)
    }

    fn group_config(&self, _group: &Text) -> Arc<GroupConfig> {
        let config = self.state.lock().group_config.clone();
        config.unwrap_or_else(GroupConfig::shared_default)
    }

    fn names_since(&self, version: u64) -> Option<Vec<Text>> {
        let mut state = self.state.lock();
        let version = usize::try_from(version).unwrap();
        let changed: Vec<Text> = state.changed[version..]
            .iter()
            .map(|name| name.as_str().into())
            .collect();
        state.listed += changed.len();
        (version >= state.forgotten).then_some(changed)
    }
}

//! The topics of a cluster, for tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::setup::{KnownTopic, Topics, Viewer};
use crate::ids::TopicId;
use crate::protocol::value::Text;
use crate::sync::Mutex;

/// Topics that a test changes.
#[derive(Debug, Default)]
pub(super) struct TestTopics {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    topics: BTreeMap<String, KnownTopic>,
    /// The names of changed topics, one for each version.
    changed: Vec<String>,
    /// Changes before this version are not known any more.
    forgotten: usize,
    /// How many names were returned in lists.
    listed: usize,
    /// Principals, each with a topic that it may not see.
    hidden: Vec<(&'static str, &'static str)>,
}

/// The id of a topic that was created for the `made`th time.
fn id(name: &str, made: u8) -> TopicId {
    let mut bytes = [made; 16];
    let name = &name.as_bytes()[..name.len().min(15)];
    bytes[..name.len()].copy_from_slice(name);
    TopicId(bytes)
}

impl TestTopics {
    pub(super) fn new(topics: &[(&str, i32)]) -> Arc<Self> {
        let new = Arc::new(Self::default());
        topics.iter().for_each(|(name, partitions)| new.set(name, *partitions));
        new
    }

    /// Creates a topic, or changes its number of partitions.
    pub(super) fn set(&self, name: &str, partitions: i32) {
        let mut state = self.state.lock();
        state.changed.push(name.to_owned());
        state.topics.insert(name.to_owned(), KnownTopic { id: id(name, 1), partitions });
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

    /// Forgets which topics have changed so far.
    pub(super) fn forget_changes(&self) {
        let mut state = self.state.lock();
        state.forgotten = state.changed.len();
    }

    /// How many names were listed since the last call.
    pub(super) fn take_listed(&self) -> usize {
        std::mem::take(&mut self.state.lock().listed)
    }
}

impl Topics for TestTopics {
    fn version(&self) -> u64 {
        u64::try_from(self.state.lock().changed.len()).unwrap()
    }

    fn find(&self, name: &str) -> Option<KnownTopic> {
        self.state.lock().topics.get(name).copied()
    }

    fn name(&self, id: TopicId) -> Option<Text> {
        let state = self.state.lock();
        state.topics.iter().find(|(_, topic)| topic.id == id).map(|(name, _)| name.as_str().into())
    }

    fn names(&self) -> Vec<Text> {
        let mut state = self.state.lock();
        state.listed += state.topics.len();
        state.topics.keys().map(|name| name.as_str().into()).collect()
    }

    fn is_hidden(&self, name: &str, from: &Viewer) -> bool {
        self.state.lock().hidden.iter().any(|(principal, topic)| from.principal == *principal && *topic == name)
    }

    fn names_since(&self, version: u64) -> Option<Vec<Text>> {
        let mut state = self.state.lock();
        let version = usize::try_from(version).unwrap();
        let changed: Vec<Text> = state.changed[version..].iter().map(|name| name.as_str().into()).collect();
        state.listed += changed.len();
        (version >= state.forgotten).then_some(changed)
    }
}

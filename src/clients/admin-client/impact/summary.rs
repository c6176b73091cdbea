//! The description of an operation, and the state that it is based on.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use ottla_base::ids::TopicId;

/// What an operation would do. Its texts are not escaped.
#[derive(Clone, Debug, Default)]
pub struct Impact {
    /// The cluster, such as `cluster 4L6g3nSh at 127.0.0.1:9092`.
    pub cluster: String,
    /// What is or may be lost, as phrases that follow "this will", such as `delete topic orders
    /// with 100 records`. An operation without effects needs no confirmation.
    pub effects: Vec<String>,
    /// Likely mistakes and further consequences, as lowercase sentences without a period.
    pub warnings: Vec<String>,
    /// Whether a position is in the future, or is an offset that looks like a time.
    pub has_implausible_position: bool,
    /// The named resources that do not exist, such as `topic orders`.
    pub missing: Vec<String>,
    /// Why the brokers are expected to reject the operation. Only a dry run relies on it.
    pub refusal: Option<String>,
    /// The ids of the named topics, where the cluster reports them.
    pub topic_ids: BTreeMap<String, TopicId>,
    state: DefaultHasher,
}

impl Impact {
    /// Identifies the cluster, the topics and the old config values, but not the counts. A
    /// confirmation is valid only if a new assessment has the same fingerprint.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        format!("{:016x}", self.state.finish())
    }

    /// Adds the impact of another step of the same operation.
    pub fn merge(&mut self, other: Self) {
        self.depend_on(other.state.finish());
        self.effects.extend(other.effects);
        self.warnings.extend(other.warnings);
        self.has_implausible_position |= other.has_implausible_position;
        self.missing.extend(other.missing);
        self.refusal = self.refusal.take().or(other.refusal);
        self.topic_ids.extend(other.topic_ids);
    }

    /// Makes a value part of the fingerprint.
    pub(super) fn depend_on(&mut self, value: impl Hash) {
        value.hash(&mut self.state);
    }
}

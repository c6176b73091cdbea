//! What a link remembers about its source. Requires cluster version 17.

use std::collections::BTreeMap;

use ottla_base::ids::Timestamp;
use prost::{Enumeration, Message};

/// A topic of the source that a link selects, whether or not it has a mirror.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SourceTopic {
    /// The topic's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its id at the source.
    #[prost(bytes = "vec", tag = "2")]
    pub id: Vec<u8>,
    /// The number of partitions with which its mirror was created, or 0.
    #[prost(uint32, tag = "3")]
    pub initial_partitions: u32,
    /// Whether it has a mirror.
    #[prost(enumeration = "SourceState", tag = "4")]
    pub state: i32,
    /// Why it is blocked, and the remedy.
    #[prost(string, tag = "5")]
    pub cause: String,
    /// Whether group offsets were synced although its mirror lacked the records before them.
    #[prost(bool, tag = "6")]
    pub is_left_out: bool,
    /// The offsets at which it was promoted, once it is retired.
    #[prost(int64, repeated, tag = "7")]
    pub ends: Vec<i64>,
    /// The number of offsets that were written at the source after those.
    #[prost(int64, tag = "8")]
    pub late_offsets: i64,
    /// Whether the last listing lacked the topic that its mirror was created from.
    #[prost(bool, tag = "9")]
    pub is_deleted: bool,
}

/// Whether a topic of the source has a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum SourceState {
    /// The link is about to create one.
    Pending = 0,
    /// It has one.
    Mirrored = 1,
    /// The link cannot create one.
    Blocked = 2,
    /// Its mirror was promoted, and then deleted.
    Retired = 3,
}

/// What a synced setting belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
pub enum SettingKind {
    /// A config of a group.
    GroupConfig = 0,
    /// A quota of an entity.
    Quota = 1,
}

/// A group config or a quota that follows the source.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SyncedSetting {
    /// Which of the two it is.
    #[prost(enumeration = "SettingKind", tag = "1")]
    pub kind: i32,
    /// The group, or the entity.
    #[prost(string, tag = "2")]
    pub subject: String,
    /// The name of the config or quota.
    #[prost(string, tag = "3")]
    pub name: String,
    /// The value that both clusters last had. `None` forgets the setting.
    #[prost(string, optional, tag = "4")]
    pub value: Option<String>,
    /// Whether the link has added it, and may therefore remove it.
    #[prost(bool, tag = "5")]
    pub is_added: bool,
}

/// A change to a [`SourceRecords`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SourceChange {
    /// The link's name.
    #[prost(string, tag = "1")]
    pub link: String,
    /// The topics that are added or changed.
    #[prost(message, repeated, tag = "2")]
    pub topics: Vec<SourceTopic>,
    /// The topics that are removed.
    #[prost(string, repeated, tag = "3")]
    pub removed: Vec<String>,
    /// Sets [`SourceRecords::listed_at`].
    #[prost(int64, optional, tag = "4")]
    pub listed_at: Option<i64>,
    /// The settings that are added, changed or forgotten.
    #[prost(message, repeated, tag = "5")]
    pub settings: Vec<SyncedSetting>,
    /// The tasks whose warnings are replaced.
    #[prost(message, repeated, tag = "6")]
    pub warnings: Vec<TaskWarnings>,
}

/// What a task of a link could not sync in its last complete round.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TaskWarnings {
    /// The task's name.
    #[prost(string, tag = "1")]
    pub task: String,
    /// The text for the operator.
    #[prost(string, repeated, tag = "2")]
    pub lines: Vec<String>,
}

/// What one link remembers about its source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceRecords {
    /// The selected topics, by name.
    pub topics: BTreeMap<String, SourceTopic>,
    /// A time at which the source had no other selected topics.
    pub listed_at: Option<Timestamp>,
    /// The warnings by task.
    pub warnings: BTreeMap<String, TaskWarnings>,
    settings: BTreeMap<(SettingKind, String, String), SyncedSetting>,
}

impl SourceRecords {
    /// Iterates over the synced settings of one kind.
    pub fn settings(&self, kind: SettingKind) -> impl Iterator<Item = &SyncedSetting> {
        self.settings.values().filter(move |it| it.kind() == kind)
    }

    pub(super) fn apply(&mut self, change: SourceChange) {
        for name in &change.removed {
            self.topics.remove(name);
        }
        let topics = change.topics.into_iter();
        self.topics.extend(topics.map(|it| (it.name.clone(), it)));
        self.listed_at = change.listed_at.map(Timestamp).or(self.listed_at);
        (self.warnings).extend(change.warnings.into_iter().map(|it| (it.task.clone(), it)));
        for setting in change.settings {
            let key = (
                setting.kind(),
                setting.subject.clone(),
                setting.name.clone(),
            );
            match setting.value {
                Some(_) => self.settings.insert(key, setting),
                None => self.settings.remove(&key),
            };
        }
    }

    /// Returns the change that re-creates these records.
    pub(super) fn to_change(&self, link: &str) -> SourceChange {
        SourceChange {
            link: link.to_owned(),
            topics: self.topics.values().cloned().collect(),
            removed: Vec::new(),
            listed_at: self.listed_at.map(|it| it.0),
            settings: self.settings.values().cloned().collect(),
            warnings: self.warnings.values().cloned().collect(),
        }
    }
}

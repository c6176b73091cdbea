//! Validates the topic configs of tables, and applies changes to the list of tables.

use ottla_base::ids::{RaftIndex, TopicId};

use super::cluster_version::ClusterVersion;
use super::error::{ControllerError, ErrorKind};
use super::names::is_internal;
use super::state::ClusterMetadata;
use crate::tables::{Table, TableChange, TableConfig, TableRegistry};
use crate::tenants::Limit;
use crate::topic_config::Values;

impl ClusterMetadata {
    /// Returns the Iceberg tables.
    #[must_use]
    pub const fn tables(&self) -> &TableRegistry {
        &self.tables
    }

    /// Validates the change of a topic's configs from `present` to `values`.
    pub(super) fn check_table_configs(
        &self,
        (id, name): (TopicId, &str),
        present: &Values,
        values: &Values,
    ) -> Result<(), ControllerError> {
        let invalid = |why: String| ControllerError::new(ErrorKind::InvalidConfig, why);
        if TableConfig::of(present).is_enabled || !TableConfig::of(values).is_enabled {
            return Ok(());
        }
        if self.tables.get(name).is_none() {
            let count = |it: &str| self.tables.names_in(it).count() + 1;
            self.check_derived_limit(name, (Limit::Partitions, 1, "tables"), count)?;
        }
        let without_feature = self.brokers().find(|it| !self.tables.has_feature(it.0));
        let why = if is_internal(name) {
            format!("The internal topic {name} cannot have a table.")
        } else if let Some((broker, _)) = without_feature {
            format!(
                "Broker {broker} has not reported that it can write tables. Start it, or upgrade it."
            )
        } else if self.broker_count() > 1 && !self.storage.is_configured() {
            "The tables of a cluster need an object store. Set storage.url on every broker.".into()
        } else if self.links.unpromoted(id).is_some() {
            format!(
                "Topic {name} is a mirror, whose records may precede their schemas. Promote it first."
            )
        } else if self.tables.get(name).is_some_and(|it| it.is_dropping) {
            format!("The earlier table {name} is still being dropped. Try again later.")
        } else {
            return Ok(());
        };
        Err(invalid(why))
    }

    /// Adds a topic's table if it is enabled, unless the name has one.
    pub(super) fn add_table(&mut self, id: TopicId, is_new_topic: bool, at: RaftIndex) {
        if let Some(topic) = self.topics.get(&id)
            && self.level >= ClusterVersion::TABLES
            && self.tables.get(&topic.name).is_none()
            && TableConfig::of(&topic.configs).is_enabled
        {
            let partitions = if is_new_topic {
                0
            } else {
                topic.partitions.len()
            };
            (self.tables).set(&topic.name, Some(new_table(id, partitions, at)));
        }
    }

    /// Keeps the settings of a table that outlives its topic.
    pub(super) fn orphan_table(&mut self, id: TopicId, name: &str, configs: &Values) {
        if let Some(mut table) = self.tables.get(name).filter(|it| it.topic == id).cloned() {
            let config = TableConfig::of(configs);
            table.last_retention_ms = config.is_maintained.then_some(config.snapshot_retention_ms);
            self.tables.set(name, Some(table));
        }
    }

    pub(super) fn apply_table(&mut self, change: &TableChange, at: RaftIndex) -> bool {
        if self.level < ClusterVersion::TABLES {
            return false;
        }
        let name = change.name().unwrap_or_default();
        let table = match (change, self.tables.get(name).cloned()) {
            (TableChange::Feature(broker, true), _) => {
                return self.brokers.contains_key(broker) && self.tables.brokers.insert(*broker);
            }
            (TableChange::Feature(broker, false), _) => return self.tables.brokers.remove(broker),
            (TableChange::Created(_, since), Some(table)) if table.since == *since => Some(Table {
                is_created: true,
                ..table
            }),
            (TableChange::Rebuilt(_), Some(table)) if !table.is_dropping => {
                let Some(topic) = self.topic(name) else {
                    return false;
                };
                Some(Table {
                    replaces: true,
                    ..new_table(topic.id, topic.partitions.len(), at)
                })
            }
            (TableChange::Dropping(_), Some(table)) => Some(Table {
                is_dropping: true,
                ..table
            }),
            (TableChange::Dropped(_, since), Some(table)) if table.since == *since => None,
            _ => return false,
        };
        self.tables.set(name, table);
        true
    }
}

const fn new_table(topic: TopicId, earlier_partitions: usize, at: RaftIndex) -> Table {
    Table {
        topic,
        since: at.0,
        earlier_partitions: earlier_partitions as u64,
        is_created: false,
        replaces: false,
        is_dropping: false,
        last_retention_ms: None,
    }
}

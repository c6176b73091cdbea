//! The controller's list of tables.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, TopicId};

use crate::state_codec::{Reader, StateError, Writer};

// Tags are persisted and must never be reused.
const CREATED: u8 = 1;
const REBUILT: u8 = 2;
const DROPPING: u8 = 3;
const DROPPED: u8 = 4;
const FEATURE: u8 = 5;

/// A table, which has the name of its topic and outlives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// The topic whose records it has.
    pub topic: TopicId,
    /// The index of the entry that enabled or last rebuilt it.
    pub since: u64,
    /// The number of partitions that already existed then. Later ones belong in it from offset 0.
    pub earlier_partitions: u64,
    /// Whether the catalog has had it since then.
    pub is_created: bool,
    /// Whether the operator has allowed it to replace an earlier table in the catalog.
    pub replaces: bool,
    /// Whether its files are being deleted.
    pub is_dropping: bool,
    /// How long its snapshots are kept once its topic is deleted. `None` if it had no maintenance.
    pub last_retention_ms: Option<u64>,
}

/// A change to the tables. A table is added when its topic config is first enabled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableChange {
    /// The catalog has the table with this name and [`Table::since`].
    Created(String, u64),
    /// The table starts again from the topic that now has its name.
    Rebuilt(String),
    /// The table is to be deleted.
    Dropping(String),
    /// The table with this name and [`Table::since`] is deleted.
    Dropped(String, u64),
    /// Whether a broker's build can write tables.
    Feature(BrokerId, bool),
}

impl TableChange {
    /// Returns the name of the table that it changes.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Created(name, _)
            | Self::Rebuilt(name)
            | Self::Dropping(name)
            | Self::Dropped(name, _) => Some(name),
            Self::Feature(..) => None,
        }
    }

    pub(crate) fn write(&self, out: &mut Writer) {
        let (tag, since) = match *self {
            Self::Created(_, since) => (CREATED, since),
            Self::Rebuilt(_) => (REBUILT, 0),
            Self::Dropping(_) => (DROPPING, 0),
            Self::Dropped(_, since) => (DROPPED, since),
            Self::Feature(broker, has_feature) => {
                out.u8(FEATURE);
                out.i32(broker.0);
                return out.u8(has_feature.into());
            }
        };
        out.u8(tag);
        out.text(self.name().unwrap_or_default());
        out.u64(since);
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let tag = from.u8("table change")?;
        if tag == FEATURE {
            let broker = BrokerId(from.i32("broker id")?);
            return Ok(Self::Feature(broker, from.u8("feature flag")? != 0));
        }
        let (name, since) = (
            from.text("table name")?.to_owned(),
            from.u64("table start")?,
        );
        match tag {
            CREATED => Ok(Self::Created(name, since)),
            REBUILT => Ok(Self::Rebuilt(name)),
            DROPPING => Ok(Self::Dropping(name)),
            DROPPED => Ok(Self::Dropped(name, since)),
            tag => Err(StateError::Newer {
                what: "table change",
                number: tag.into(),
            }),
        }
    }
}

/// The tables, and the brokers that can write them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableRegistry {
    tables: BTreeMap<String, Table>,
    names: BTreeMap<TopicId, String>,
    pub(crate) brokers: BTreeSet<BrokerId>,
}

impl TableRegistry {
    /// Iterates over the names of the tables that start with `namespace`.
    pub fn names_in<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a String> {
        let from = self.tables.range(namespace.to_owned()..).map(|it| it.0);
        from.take_while(move |it| it.starts_with(namespace))
    }

    /// Returns the table with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Table> {
        self.tables.get(name)
    }

    /// Iterates over the names of all tables, in order.
    pub fn names(&self) -> impl ExactSizeIterator<Item = &String> {
        self.tables.keys()
    }

    /// Returns the name of the table of a topic, which may be deleted.
    #[must_use]
    pub fn name_of(&self, topic: TopicId) -> Option<&String> {
        self.names.get(&topic)
    }

    /// Returns whether a broker has reported that it can write tables.
    #[must_use]
    pub fn has_feature(&self, broker: BrokerId) -> bool {
        self.brokers.contains(&broker)
    }

    /// Adds, replaces or removes a table.
    pub(crate) fn set(&mut self, name: &str, table: Option<Table>) {
        if let Some(before) = self.tables.remove(name) {
            self.names.remove(&before.topic);
        }
        if let Some(table) = table {
            self.names.insert(table.topic, name.to_owned());
            self.tables.insert(name.to_owned(), table);
        }
    }

    pub(crate) fn write(&self, out: &mut Writer) {
        out.count(self.brokers.len());
        self.brokers.iter().for_each(|it| out.i32(it.0));
        out.count(self.tables.len());
        for (name, table) in &self.tables {
            out.text(name);
            out.raw(&table.topic.0);
            out.u64(table.since);
            out.u64(table.earlier_partitions);
            out.raw(&[table.is_created, table.replaces, table.is_dropping].map(u8::from));
            out.u64(table.last_retention_ms.unwrap_or(0));
        }
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let mut registry = Self::default();
        if from.end().is_ok() {
            return Ok(registry);
        }
        for _ in 0..from.count(4, "brokers with tables")? {
            registry.brokers.insert(BrokerId(from.i32("broker id")?));
        }
        for _ in 0..from.count(47, "tables")? {
            let (name, topic) = (from.text("table name")?, TopicId(from.array("topic id")?));
            let (since, earlier_partitions) = (from.u64("table start")?, from.u64("partitions")?);
            let [is_created, replaces, is_dropping] = from.array("table flags")?.map(|it| it != 0);
            let table = Table {
                topic,
                since,
                earlier_partitions,
                is_created,
                replaces,
                is_dropping,
                last_retention_ms: Some(from.u64("snapshot retention")?).filter(|it| *it > 0),
            };
            registry.set(name, Some(table));
        }
        Ok(registry)
    }
}

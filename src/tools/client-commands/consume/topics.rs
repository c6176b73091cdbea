//! The metadata of the selected topics.

use std::collections::BTreeMap;

use ottla_admin_client::cluster_status::topic_names;
use ottla_admin_client::group_offsets::Partition;
use ottla_client::reader::FetchPosition;
use ottla_client::{Client, ClientError};
use ottla_notation::position::Position;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;

use super::selection::Selection;

/// A topic's number in [`Topics`], and a partition index. It is cheaper per record than a name.
pub(super) type PartitionKey = (usize, i32);

pub(super) struct Topic {
    pub(super) name: String,
    pub(super) metadata: MetadataResponseTopic,
    /// Where a partition without a committed offset starts.
    start: Position,
}

/// The topics that exist and are selected. A topic that matches a pattern gets a new number if it
/// is deleted and re-created.
pub(super) struct Topics {
    selection: Selection,
    by_number: BTreeMap<usize, Topic>,
    numbers: BTreeMap<String, usize>,
    next_number: usize,
}

impl std::ops::Index<usize> for Topics {
    type Output = Topic;

    fn index(&self, number: usize) -> &Topic {
        &self.by_number[&number]
    }
}

impl Topics {
    pub(super) fn new(selection: Selection) -> Self {
        Self {
            selection,
            by_number: BTreeMap::new(),
            numbers: BTreeMap::new(),
            next_number: 0,
        }
    }

    pub(super) fn has_patterns(&self) -> bool {
        matches!(self.selection, Selection::Patterns(_))
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.numbers.keys().cloned().collect()
    }

    pub(super) fn contains(&self, number: usize) -> bool {
        self.by_number.contains_key(&number)
    }

    /// Reloads the metadata. Topics that are new to this command start at `start`. After an error,
    /// nothing has changed.
    pub(super) async fn refresh(
        &mut self,
        client: &mut Client,
        start: Position,
    ) -> Result<(), ClientError> {
        let mut found = self.load(client).await?;
        let has_patterns = self.has_patterns();
        self.by_number.retain(|_, topic| {
            let is_same = |new: &MetadataResponseTopic| {
                !has_patterns || new.topic_id == topic.metadata.topic_id
            };
            found.get(&topic.name).is_some_and(is_same)
        });
        for topic in self.by_number.values_mut() {
            topic.metadata = found.remove(&topic.name).expect("retained above");
        }
        for (name, metadata) in found {
            self.by_number.insert(
                self.next_number,
                Topic {
                    name,
                    metadata,
                    start,
                },
            );
            self.next_number += 1;
        }
        let numbers = self
            .by_number
            .iter()
            .map(|(number, it)| (it.name.clone(), *number));
        self.numbers = numbers.collect();
        Ok(())
    }

    async fn load(
        &self,
        client: &mut Client,
    ) -> Result<BTreeMap<String, MetadataResponseTopic>, ClientError> {
        let listed;
        let names: Vec<&str> = match &self.selection {
            Selection::Named(all) => all.keys().map(String::as_str).collect(),
            Selection::Patterns(_) => {
                listed = topic_names(client).await?;
                let names = listed.iter().map(|name| &**name);
                names.filter(|name| self.selection.matches(name)).collect()
            }
        };
        let response = client.metadata(Some(&names), false).await?;
        let has_leaders = |topic: &MetadataResponseTopic| {
            let mut leaders = topic.partitions.iter().map(|it| it.leader_id);
            !topic.error_code.is_error() && leaders.all(|id| client.brokers().contains_key(&id))
        };
        let ready = response.topics.into_iter().filter(has_leaders);
        let mut found: BTreeMap<String, MetadataResponseTopic> = ready
            .filter_map(|topic| Some((topic.name.as_deref()?.to_owned(), topic)))
            .collect();

        for name in names {
            if found.contains_key(name) {
                continue;
            }
            // This waits for the leaders, or returns the topic's error.
            let needed = self.selection.partitions(name);
            match client.topic_with_leaders(name, false, needed).await {
                Err(error)
                    if self.has_patterns()
                        && error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
                topic => drop(found.insert(name.to_owned(), topic?)),
            }
        }
        Ok(found)
    }

    /// Makes the partitions that are added to the known topics later start at their beginning.
    pub(super) fn forget_start_positions(&mut self) {
        for topic in self.by_number.values_mut() {
            topic.start = Position::Start;
        }
    }

    /// Returns the selected partitions of all topics.
    pub(super) fn partitions(&self) -> Vec<PartitionKey> {
        let mut all = Vec::new();
        for (number, topic) in &self.by_number {
            match self.selection.partitions(&topic.name) {
                Some(listed) => all.extend(listed.iter().map(|index| (*number, *index))),
                None => all.extend(
                    topic
                        .metadata
                        .partitions
                        .iter()
                        .map(|it| (*number, it.partition_index)),
                ),
            }
        }
        all
    }

    /// Returns the offsets at which partitions start if they have no committed offset.
    pub(super) async fn start_offsets(
        &self,
        client: &mut Client,
        partitions: &[PartitionKey],
    ) -> Result<BTreeMap<PartitionKey, i64>, ClientError> {
        let mut offsets = BTreeMap::new();
        for (number, indexes) in by_topic(partitions.iter().copied()) {
            let Topic {
                metadata, start, ..
            } = &self[number];
            let resolved = start.resolve(client, metadata, &indexes).await?;
            offsets.extend(
                resolved
                    .into_iter()
                    .map(|(index, offset)| ((number, index), offset)),
            );
        }
        Ok(offsets)
    }

    pub(super) fn key_of(&self, (name, index): &Partition) -> Option<PartitionKey> {
        Some((*self.numbers.get(name)?, *index))
    }

    /// Returns the offsets by topic name, without those of deleted topics.
    pub(super) fn named(&self, offsets: &BTreeMap<PartitionKey, i64>) -> BTreeMap<Partition, i64> {
        let named = |((number, index), offset): (&PartitionKey, &i64)| {
            Some(((self.by_number.get(number)?.name.clone(), *index), *offset))
        };
        offsets.iter().filter_map(named).collect()
    }

    /// Returns the key of a partition that has just been fetched.
    pub(super) fn key_at(&self, position: &FetchPosition) -> PartitionKey {
        (self.numbers[&*position.topic], position.partition)
    }
}

/// Groups values by their topic.
pub(super) fn by_topic<K: Ord, V>(pairs: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, Vec<V>> {
    let mut groups: BTreeMap<K, Vec<V>> = BTreeMap::new();
    for (topic, value) in pairs {
        groups.entry(topic).or_default().push(value);
    }
    groups
}

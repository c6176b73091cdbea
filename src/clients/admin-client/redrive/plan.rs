//! Decides where each dead letter goes, and what its copy contains.

use std::collections::{BTreeMap, BTreeSet};

use crate::AdminError;
use bytes::Bytes;
use ottla_client::Client;
use ottla_client::partitioner::Partitioner;
use ottla_protocol::batch::HEADER_BYTES;
use ottla_protocol::extension::{
    DEAD_LETTER_HEADER_PREFIX, DELIVER_AT_HEADER, EXPIRES_AT_HEADER, REDRIVE_GROUP_HEADER,
    REDRIVE_HEADER_PREFIX, REDRIVE_LETTER_HEADER, REDRIVE_TOPIC_HEADER,
};
use ottla_protocol::record::{Header, Record};
use ottla_state::group_config::DEAD_LETTER_TOPIC;

use super::requests::Topic;
use crate::group_offsets::Partition;
use crate::queues::{describe_queue, group_configs};
use crate::topics::latest_topic_configs;

/// Share groups deliver whole batches, so larger ones would spread poorly over the workers.
const BATCH_BYTES_MAX: usize = 64 << 10;
/// Upper bounds for the encoded lengths and deltas of a record, and of one of its headers.
const RECORD_OVERHEAD_BYTES: usize = 24;
const HEADER_OVERHEAD_BYTES: usize = 6;

/// The topics that a redrive reads and writes.
#[derive(Debug)]
pub struct Plan {
    pub(super) group: String,
    pub(super) dead_letters: Topic,
    pub(super) destination: Option<String>,
    /// The destination and the topics that the group reads. Anyone who may write dead letters can
    /// name any topic in one, so no other topic is written.
    pub(super) targets: BTreeMap<String, Target>,
}

#[derive(Debug)]
pub(super) struct Target {
    pub(super) topic: Topic,
    pub(super) is_read_by_group: bool,
    /// `None` if the client may not describe the topic's configs.
    pub(super) is_compacted: Option<bool>,
    /// The limit for the [`size_bytes`] of a batch with several records.
    pub(super) batch_bytes: usize,
}

/// The copy of a letter, which still has the letter's offset.
pub(super) struct RoutedCopy {
    pub(super) target: Partition,
    pub(super) record: Record,
}

impl Plan {
    /// Plans a redrive to `destination`, or else to the partitions that the letters came from.
    ///
    /// # Errors
    /// Fails if the group, its dead-letter topic or the destination does not exist.
    pub async fn new(
        client: &mut Client,
        group: &str,
        destination: Option<&str>,
    ) -> Result<Self, AdminError> {
        let partitions = describe_queue(client, group).await?.partitions;
        let sources: BTreeSet<String> = partitions.iter().map(|it| it.topic.to_string()).collect();
        let mut configs = group_configs(client, group).await?;
        let (dead_letters, _) = configs.remove(DEAD_LETTER_TOPIC).unwrap_or_default();
        if dead_letters.is_empty() {
            return Err(AdminError::Usage(format!(
                "the group has no dead-letter topic: its {DEAD_LETTER_TOPIC} is not set"
            )));
        }
        if destination == Some(&dead_letters) {
            return Err(AdminError::Usage(format!(
                "{dead_letters} is the group's dead-letter topic: pass another topic to --to"
            )));
        }

        let destination = destination.map(ToOwned::to_owned);
        let mut targets = BTreeMap::new();
        for name in sources.iter().chain(&destination) {
            let target = Target::find(client, name, sources.contains(name)).await?;
            targets.insert(name.clone(), target);
        }
        Ok(Self {
            group: group.to_owned(),
            dead_letters: Topic::find(client, &dead_letters).await?,
            destination,
            targets,
        })
    }

    pub(super) fn target_mut(&mut self, name: &str) -> &mut Target {
        self.targets.get_mut(name).expect("copies go to targets")
    }

    /// Returns whether a letter is this group's. Groups can share a dead-letter topic.
    pub(super) fn owns(&self, letter: &Record) -> bool {
        origin(letter, "group") == Some(&self.group)
    }

    /// Returns whether a letter needs a destination, because its topic is not among the targets.
    pub(super) fn is_orphan(&self, letter: &Record) -> bool {
        self.destination.is_none()
            && origin(letter, "topic").is_some_and(|it| !self.targets.contains_key(it))
    }

    /// Routes a letter of dead-letter partition `index`, unless it has no target or no contents.
    pub(super) fn route(&self, index: i32, letter: Record) -> Option<RoutedCopy> {
        let source = origin(&letter, "topic")?;
        let source_index: i32 = origin(&letter, "partition")?.parse().ok()?;
        let name = self.destination.as_deref().unwrap_or(source).to_owned();
        let topic = &self.targets.get(&name)?.topic;

        let count = topic.partition_count();
        let is_returning = name == source && source_index < count;
        let partition = match letter.key.as_deref().filter(|_| !is_returning) {
            None => source_index.checked_rem_euclid(count)?,
            key => Partitioner::new(&topic.metadata, None).ok()?.partition(key),
        };
        Some(RoutedCopy {
            record: self.copy(index, letter, &name)?,
            target: (name, partition),
        })
    }

    /// Returns a letter's copy for one of the targets, unless the letter has no contents.
    pub(super) fn copy(&self, index: i32, mut letter: Record, target: &str) -> Option<Record> {
        let is_obsolete = |name: &[u8]| {
            name.starts_with(DEAD_LETTER_HEADER_PREFIX.as_bytes())
                || name.starts_with(REDRIVE_HEADER_PREFIX.as_bytes())
                || name == DELIVER_AT_HEADER.as_bytes()
                || name == EXPIRES_AT_HEADER.as_bytes()
        };
        letter.headers.retain(|header| !is_obsolete(&header.key));
        if letter.key.is_none() && letter.value.is_none() && letter.headers.is_empty() {
            return None;
        }

        let mut add = |name: &'static str, value: String| {
            let (key, value) = (name.into(), Some(value.into()));
            letter.headers.push(Header { key, value });
        };
        let target = &self.targets[target];
        if target.is_read_by_group {
            add(REDRIVE_GROUP_HEADER, self.group.clone());
            add(REDRIVE_TOPIC_HEADER, target.topic.id());
        }
        let position = format!("{}:{index}:{}", self.dead_letters.id(), letter.offset);
        add(REDRIVE_LETTER_HEADER, position);
        Some(letter)
    }
}

impl Target {
    async fn find(
        client: &mut Client,
        name: &str,
        is_read_by_group: bool,
    ) -> Result<Self, AdminError> {
        let topic = Topic::find(client, name).await?;
        let configs = match latest_topic_configs(client, name)
            .await
            .map_err(AdminError::from)
        {
            Err(error) if error.is_unauthorized() => BTreeMap::new(),
            configs => configs?.unwrap_or_default(),
        };
        let limit = configs.get("max.message.bytes");
        let limit = limit.and_then(|it| it.parse().ok()).unwrap_or(usize::MAX);
        Ok(Self {
            topic,
            is_read_by_group,
            is_compacted: configs
                .get("cleanup.policy")
                .map(|it| it.contains("compact")),
            batch_bytes: limit.min(BATCH_BYTES_MAX).saturating_sub(HEADER_BYTES),
        })
    }
}

/// Returns an upper bound for the size of a record in a batch.
pub(super) fn size_bytes(record: &Record) -> usize {
    let headers = record.headers.iter();
    let headers = headers.flat_map(|it| it.value.iter().chain([&it.key]));
    let parts = record.key.iter().chain(&record.value).chain(headers);
    let overhead = RECORD_OVERHEAD_BYTES + HEADER_OVERHEAD_BYTES * record.headers.len();
    overhead + parts.map(Bytes::len).sum::<usize>()
}

/// Returns the offset of the letter that a copy was made from.
pub(super) fn letter_offset(copy: &Record) -> Option<i64> {
    let (_, offset) = last_header(copy, REDRIVE_LETTER_HEADER)?.rsplit_once(':')?;
    offset.parse().ok()
}

/// Returns one of the headers that the broker added to a letter. They follow the record's own.
fn origin<'a>(letter: &'a Record, name: &str) -> Option<&'a str> {
    last_header(letter, &format!("{DEAD_LETTER_HEADER_PREFIX}{name}"))
}

fn last_header<'a>(record: &'a Record, name: &str) -> Option<&'a str> {
    let header = record
        .headers
        .iter()
        .rfind(|it| it.key == name.as_bytes())?;
    std::str::from_utf8(header.value.as_ref()?).ok()
}

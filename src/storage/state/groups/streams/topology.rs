//! Validates an application's topology, and translates between its task ids and [`Task`].

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::batch::crc32c;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::streams_group_heartbeat::{
    self as wire, Subtopology, TaskIds, TopicInfo,
};
use ottla_protocol::value::Text;

use super::task::{Role, Task};
use crate::groups::consumer::GroupError;
use crate::groups::consumer::record::decode;
use crate::groups::record::encode;
use crate::groups::share::group_error;
use crate::metadata::names::{check_name, is_internal};

const TOPOLOGY_BYTES_MAX: usize = 1 << 20;
const SUBTOPOLOGIES_MAX: usize = 10_000;
/// Responses repeat a subtopology's id for each member. Kafka Streams uses numbers.
const ID_BYTES_MAX: usize = 64;

/// A valid topology, whose subtopologies are sorted by id.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Topology {
    pub(super) definition: wire::Topology,
    /// A checksum of everything but the internal topics' configs and replication factors. Members
    /// with equal checksums agree on what each task is.
    pub(super) checksum: i32,
    /// A checksum of everything.
    pub(super) full_checksum: i32,
    /// The subtopology that reads each topic.
    readers: BTreeMap<Text, u16>,
}

impl Topology {
    /// Validates a topology, and copies it out of its request.
    pub(super) fn new(mut definition: wire::Topology) -> Result<Self, GroupError> {
        let subtopologies = &mut definition.subtopologies;
        if subtopologies
            .iter()
            .any(|it| !it.source_topic_regex.is_empty())
        {
            let why = "The streams protocol does not support source topic patterns. List the \
                       topics, or use group.protocol=classic.";
            return Err(group_error(ErrorCode::INVALID_REQUEST, why));
        }
        subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
        let encoded = encode(0, 0, &definition);
        if encoded.len() > TOPOLOGY_BYTES_MAX || definition.subtopologies.len() > SUBTOPOLOGIES_MAX
        {
            return Err(invalid(format!(
                "A topology can have at most {SUBTOPOLOGIES_MAX} subtopologies and \
                 {TOPOLOGY_BYTES_MAX} bytes. Split the application."
            )));
        }
        let definition: wire::Topology = decode(&encoded).expect("it was just encoded");

        let (mut readers, mut previous) = (BTreeMap::new(), None);
        for (index, subtopology) in (0..).zip(&definition.subtopologies) {
            let id = &subtopology.subtopology_id;
            if previous.replace(id) == Some(id) || id.len() > ID_BYTES_MAX {
                return Err(invalid(format!(
                    "Subtopology ids must be unique and at most {ID_BYTES_MAX} bytes long."
                )));
            }
            check_subtopology(subtopology)?;
            for topic in sources(subtopology) {
                if readers.insert(topic.clone(), index).is_some() {
                    return Err(invalid(format!(
                        "Topic {topic} is a source more than once."
                    )));
                }
            }
        }
        Ok(Self {
            full_checksum: crc32c(&[&encoded]).cast_signed(),
            checksum: checksum(definition.clone()),
            definition,
            readers,
        })
    }

    pub(super) fn subtopologies(&self) -> &[Subtopology] {
        &self.definition.subtopologies
    }

    /// Returns the subtopology that reads a source topic or a repartition topic.
    pub(super) fn reader_of(&self, topic: &str) -> Option<u16> {
        self.readers.get(topic).copied()
    }

    /// Returns the names of all topics in the topology.
    pub(super) fn topics(&self) -> BTreeSet<&Text> {
        self.subtopologies().iter().flat_map(topics).collect()
    }

    /// Returns the index of the subtopology with the given id.
    pub(super) fn index_of(&self, id: &Text) -> Option<u16> {
        let all = self.subtopologies();
        let index = all.binary_search_by(|it| it.subtopology_id.cmp(id)).ok()?;
        u16::try_from(index).ok()
    }

    pub(super) fn subtopology_of(&self, task: Task) -> Option<&Subtopology> {
        self.subtopologies().get(usize::from(task.subtopology))
    }

    /// Converts sorted tasks to the lists of active, standby and warm-up tasks in a response.
    pub(super) fn task_ids(&self, tasks: impl Iterator<Item = (Task, Role)>) -> [Vec<TaskIds>; 3] {
        let mut lists: [Vec<TaskIds>; 3] = Default::default();
        for (task, role) in tasks {
            let Some(id) = self.subtopology_of(task).map(|it| &it.subtopology_id) else {
                continue;
            };
            let list = &mut lists[role as usize];
            match list.last_mut().filter(|it| it.subtopology_id == *id) {
                Some(ids) => ids.partitions.push(task.partition),
                None => list.push(TaskIds {
                    subtopology_id: id.clone(),
                    partitions: vec![task.partition],
                }),
            }
        }
        lists
    }
}

/// Iterates over the source topics and repartition topics that a subtopology reads.
pub(super) fn sources(subtopology: &Subtopology) -> impl Iterator<Item = &Text> {
    let repartitioned = subtopology.repartition_source_topics.iter();
    (subtopology.source_topics.iter()).chain(repartitioned.map(|it| &it.name))
}

/// Iterates over the topics that the coordinator creates for a subtopology.
pub(super) fn internal_topics(subtopology: &Subtopology) -> impl Iterator<Item = &TopicInfo> {
    (subtopology.repartition_source_topics.iter()).chain(&subtopology.state_changelog_topics)
}

fn topics(subtopology: &Subtopology) -> impl Iterator<Item = &Text> {
    (subtopology.source_topics.iter())
        .chain(&subtopology.repartition_sink_topics)
        .chain(internal_topics(subtopology).map(|it| &it.name))
}

pub(super) fn invalid(why: String) -> GroupError {
    group_error(ErrorCode::STREAMS_INVALID_TOPOLOGY, why)
}

fn check_subtopology(subtopology: &Subtopology) -> Result<(), GroupError> {
    let id = &subtopology.subtopology_id;
    for name in topics(subtopology) {
        check_name(name).map_err(|error| invalid(error.message))?;
        if is_internal(name) {
            let why = format!("A topology cannot use the internal topic {name}.");
            return Err(invalid(why));
        }
    }
    if sources(subtopology).next().is_none() {
        return Err(invalid(format!("Subtopology {id:?} has no source topic.")));
    }

    let (changelogs, repartitions) = (
        &subtopology.state_changelog_topics,
        &subtopology.repartition_source_topics,
    );
    if let Some(TopicInfo { name, .. }) = changelogs.iter().find(|it| it.partitions != 0) {
        return Err(invalid(format!(
            "Changelog topic {name} must not have a partition count: it gets one for each task."
        )));
    }
    if let Some(TopicInfo { name, .. }) = repartitions.iter().find(|it| it.partitions < 0) {
        let why = format!("Repartition topic {name} has a negative partition count.");
        return Err(invalid(why));
    }

    let are_below = |indexes: &[i16], count: usize| {
        (indexes.iter()).all(|index| usize::try_from(*index).is_ok_and(|index| index < count))
    };
    let are_valid = subtopology.copartition_groups.iter().all(|group| {
        are_below(&group.source_topics, subtopology.source_topics.len())
            && are_below(&group.repartition_source_topics, repartitions.len())
            && group.source_topic_regex.is_empty()
    });
    match are_valid {
        true => Ok(()),
        false => Err(invalid(format!(
            "A copartition group of subtopology {id:?} refers to a topic that it does not read."
        ))),
    }
}

fn checksum(mut definition: wire::Topology) -> i32 {
    for subtopology in &mut definition.subtopologies {
        // Nothing refers to the positions in these lists.
        subtopology.repartition_sink_topics.sort();
        (subtopology.state_changelog_topics).sort_by(|a, b| a.name.cmp(&b.name));
        let topics = subtopology.repartition_source_topics.iter_mut();
        for topic in topics.chain(&mut subtopology.state_changelog_topics) {
            (topic.replication_factor, topic.topic_configs) = (0, Vec::new());
        }
    }
    crc32c(&[&encode(0, 0, &definition)]).cast_signed()
}

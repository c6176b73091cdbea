//! Derives the number of tasks and the internal topics from a topology and the existing topics.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use ottla_protocol::batch::crc32c;
use ottla_protocol::messages::streams_group_heartbeat::{
    CopartitionGroup, Status, Subtopology, TopicInfo,
};
use ottla_protocol::value::Text;

use super::task::Task;
use super::topology::{Topology, internal_topics, invalid, sources};
use crate::groups::Topics;
use crate::groups::consumer::GroupError;

/// The maximum number of tasks in a group. The whole target assignment is one record.
pub(super) const TASKS_MAX: u32 = 100_000;
/// The maximum number of topics that a status names.
const NAMED_MAX: usize = 5;

type PartitionCounts = BTreeMap<Text, i32>;

/// A topology's tasks and topics, as of one version of the cluster metadata.
#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    /// The partition count of each existing topic of the topology.
    pub(super) partitions: PartitionCounts,
    /// The number of tasks of each subtopology. Empty if there is a `problem`.
    pub(super) task_counts: Vec<i32>,
    /// The reason why no task can be assigned.
    pub(super) problem: Option<Status>,
    /// The internal topics to create, with their partition counts.
    pub(super) missing: Vec<TopicInfo>,
    /// A checksum of the ids and partition counts of the topics.
    pub(super) checksum: u32,
}

impl Layout {
    pub(super) fn resolve(topology: &Topology, topics: &dyn Topics) -> Self {
        let mut layout = Self::default();
        let mut identity = Vec::new();
        for name in topology.topics() {
            if let Some(topic) = topics.find(name) {
                identity.extend(topic.id.0.into_iter().chain(topic.partitions.to_be_bytes()));
                layout.partitions.insert(name.clone(), topic.partitions);
            }
        }
        layout.checksum = crc32c(&[&identity]);
        match layout.count_tasks(topology) {
            Ok(task_counts) => layout.task_counts = task_counts,
            Err(problem) => layout.problem = Some(problem),
        }
        layout
    }

    pub(super) fn contains(&self, task: Task) -> bool {
        let count = self.task_counts.get(usize::from(task.subtopology));
        count.is_some_and(|count| (0..*count).contains(&task.partition))
    }

    /// Returns the size that each source and repartition topic has, or will get.
    fn partition_counts(&self, topology: &Topology) -> Result<PartitionCounts, Status> {
        let subtopologies = topology.subtopologies();
        let align = |mut fixed: PartitionCounts, mut counts: PartitionCounts| {
            for subtopology in subtopologies {
                for group in &subtopology.copartition_groups {
                    copartition(subtopology, group, &mut fixed, &mut counts)?;
                }
            }
            Ok::<_, Status>(counts)
        };
        // The first pass ignores the internal topics, so that its result is the same whichever of
        // them exist.
        let inputs = subtopologies.iter().flat_map(|it| &it.source_topics);
        let mut fixed: PartitionCounts =
            inputs.map(|it| (it.clone(), self.partitions[it])).collect();
        fixed.extend(prescribed_counts(topology));
        let mut counts = align(fixed.clone(), propagate(topology, fixed))?;

        // A repartition topic must fit the state of its reader. One that exists keeps its size,
        // unless the application prescribes one.
        for subtopology in subtopologies {
            let mut changelogs = subtopology.state_changelog_topics.iter();
            if let Some(size) = changelogs.find_map(|it| self.partitions.get(&it.name)) {
                let topics = subtopology.repartition_source_topics.iter();
                counts.extend(topics.map(|it| (it.name.clone(), *size)));
            }
        }
        let mut fixed = self.partitions.clone();
        fixed.extend(prescribed_counts(topology));
        counts.extend(fixed.clone());
        align(fixed, counts)
    }

    /// Also finds the missing internal topics.
    fn count_tasks(&mut self, topology: &Topology) -> Result<Vec<i32>, Status> {
        let subtopologies = topology.subtopologies();
        let inputs = subtopologies.iter().flat_map(|it| &it.source_topics);
        let absent: BTreeSet<_> = inputs
            .filter(|name| !self.partitions.contains_key(*name))
            .collect();
        if !absent.is_empty() {
            let detail = format!("Source topics {} are missing.", list(absent));
            return Err(Status::new(Status::MISSING_SOURCE_TOPICS, detail));
        }

        let counts = self.partition_counts(topology)?;
        let count_of = |name: &Text| counts.get(name).copied().unwrap_or_default();
        let task_count = |it| sources(it).map(count_of).max().unwrap_or_default();
        let task_counts: Vec<i32> = subtopologies.iter().map(task_count).collect();
        let total: i64 = task_counts.iter().copied().map(i64::from).sum();
        if total > TASKS_MAX.into() {
            return Err(mispartitioned(format!(
                "The topology has {total} tasks, but a group can have at most {TASKS_MAX}. Use \
                 fewer partitions, or split the application."
            )));
        }

        let mut missing = BTreeMap::new();
        for (subtopology, tasks) in subtopologies.iter().zip(&task_counts) {
            for (position, topic) in internal_topics(subtopology).enumerate() {
                let is_changelog = position >= subtopology.repartition_source_topics.len();
                let partitions = if is_changelog {
                    *tasks
                } else {
                    count_of(&topic.name)
                };
                match self.partitions.get(&topic.name) {
                    None => {
                        missing.insert(
                            &topic.name,
                            TopicInfo {
                                partitions,
                                ..topic.clone()
                            },
                        );
                    }
                    Some(found) if *found == partitions => {}
                    Some(found) => {
                        return Err(mispartitioned(format!(
                            "Internal topic {} has {found} partitions, but the topology needs \
                             {partitions}. If a source topic has grown, reset the application \
                             with kafka-streams-application-reset.",
                            topic.name
                        )));
                    }
                }
            }
        }
        if missing.is_empty() {
            return Ok(task_counts);
        }
        let detail = format!(
            "Internal topics are missing: {}.",
            list(missing.keys().copied())
        );
        self.missing = missing.into_values().collect();
        Err(Status::new(Status::MISSING_INTERNAL_TOPICS, detail))
    }
}

/// Checks that the size of every repartition topic follows from a source topic or is prescribed.
pub(super) fn check_resolvable(topology: &Topology) -> Result<(), GroupError> {
    let subtopologies = topology.subtopologies();
    let inputs = subtopologies.iter().flat_map(|it| &it.source_topics);
    let known = inputs.map(|name| (name.clone(), 1));
    let counts = propagate(topology, known.chain(prescribed_counts(topology)).collect());
    let mut all = subtopologies.iter().flat_map(sources);
    match all.find(|name| !counts.contains_key(*name)) {
        None => Ok(()),
        Some(name) => Err(invalid(format!(
            "Repartition topic {name} has no partition count, and no source topic leads to it."
        ))),
    }
}

fn prescribed_counts(topology: &Topology) -> impl Iterator<Item = (Text, i32)> {
    let subtopologies = topology.subtopologies().iter();
    let topics = subtopologies.flat_map(|it| &it.repartition_source_topics);
    let prescribed = topics.filter(|it| it.partitions > 0);
    prescribed.map(|it| (it.name.clone(), it.partitions))
}

/// Gives each repartition topic without a count the highest count upstream of it. Visiting the
/// highest counts first settles each subtopology in one visit, even in a topology with cycles.
fn propagate(topology: &Topology, mut counts: PartitionCounts) -> PartitionCounts {
    let known = counts.iter();
    let mut queue: BinaryHeap<(i32, u16)> = known
        .filter_map(|(name, count)| Some((*count, topology.reader_of(name)?)))
        .collect();
    let mut visited = BTreeSet::new();
    while let Some((count, index)) = queue.pop() {
        if !visited.insert(index) {
            continue;
        }
        for sink in &topology.subtopologies()[usize::from(index)].repartition_sink_topics {
            if !counts.contains_key(sink) {
                counts.insert(sink.clone(), count);
                queue.extend(topology.reader_of(sink).map(|reader| (count, reader)));
            }
        }
    }
    counts
}

/// Gives all topics of a copartition group one count, which then becomes fixed.
fn copartition(
    subtopology: &Subtopology,
    group: &CopartitionGroup,
    fixed: &mut PartitionCounts,
    counts: &mut PartitionCounts,
) -> Result<(), Status> {
    let index = |index: &i16| usize::from(index.unsigned_abs());
    let inputs = group.source_topics.iter().map(index);
    let repartitioned = group.repartition_source_topics.iter().map(index);
    let names: BTreeSet<&Text> = inputs
        .map(|index| &subtopology.source_topics[index])
        .chain(repartitioned.map(|index| &subtopology.repartition_source_topics[index].name))
        .collect();

    let pinned = names.iter().filter_map(|name| fixed.get_key_value(*name));
    let sizes: BTreeMap<i32, &Text> = pinned.map(|(name, count)| (*count, name)).collect();
    if sizes.len() > 1 {
        let sizes = sizes
            .iter()
            .map(|(count, name)| format!("{name} ({count})"));
        return Err(mispartitioned(format!(
            "Joined topics must have the same number of partitions, but these differ: {}. \
             Repartition one of them.",
            list(sizes)
        )));
    }
    let highest = || names.iter().filter_map(|name| counts.get(*name)).max();
    if let Some(count) = sizes.keys().next().or_else(highest).copied() {
        for name in names {
            fixed.insert(name.clone(), count);
            counts.insert(name.clone(), count);
        }
    }
    Ok(())
}

fn mispartitioned(detail: String) -> Status {
    Status::new(Status::INCORRECTLY_PARTITIONED_TOPICS, detail)
}

fn list(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    ottla_base::list::abbreviated(names, NAMED_MAX)
}

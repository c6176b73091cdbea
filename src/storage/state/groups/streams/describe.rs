//! Builds the StreamsGroupDescribe response for a streams group.

use std::collections::BTreeMap;

use ottla_protocol::messages::streams_group_describe as describe;
use ottla_protocol::messages::streams_group_heartbeat::{Subtopology, TaskOffset, TopicInfo};
use ottla_protocol::value::Text;

use super::group::Group;
use super::member::Member;
use super::task::{Role, Task};
use crate::group_config::STICKY_ASSIGNOR;

impl Group {
    /// Describes the group for StreamsGroupDescribe.
    #[must_use]
    pub fn describe(&self) -> describe::DescribedGroup {
        let subtopologies = self.topology.subtopologies().iter();
        let subtopologies = subtopologies.map(|it| self.describe_subtopology(it));
        let members = self.members.iter();
        describe::DescribedGroup {
            group_id: self.id.clone(),
            group_state: Text::from_static(self.state_name()),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            topology: Some(describe::Topology {
                epoch: self.topology.definition.epoch,
                subtopologies: Some(subtopologies.collect()),
            }),
            members: members
                .map(|(id, it)| self.describe_member(id, it))
                .collect(),
            assignor_name: Some(Text::from_static(STICKY_ASSIGNOR)),
            ..Default::default()
        }
    }

    fn describe_subtopology(&self, subtopology: &Subtopology) -> describe::Subtopology {
        let sized = |topic: &TopicInfo| TopicInfo {
            partitions: *self
                .layout
                .partitions
                .get(&topic.name)
                .unwrap_or(&topic.partitions),
            ..topic.clone()
        };
        describe::Subtopology {
            subtopology_id: subtopology.subtopology_id.clone(),
            source_topics: subtopology.source_topics.clone(),
            repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
            state_changelog_topics: subtopology
                .state_changelog_topics
                .iter()
                .map(sized)
                .collect(),
            repartition_source_topics: subtopology
                .repartition_source_topics
                .iter()
                .map(sized)
                .collect(),
        }
    }

    fn describe_member(&self, id: &Text, member: &Member) -> describe::Member {
        let (metadata, target) = (member.metadata.clone(), self.targets.get(id));
        let target = target.into_iter().flatten();
        // A member may still be running the tasks that it was asked to revoke.
        let mut owned = member.assigned.clone();
        owned.extend(&member.revoking);
        describe::Member {
            member_id: id.clone(),
            member_epoch: member.epoch,
            instance_id: metadata.instance_id,
            rack_id: metadata.rack_id,
            client_id: metadata.client_id,
            client_host: metadata.client_host,
            topology_epoch: metadata.topology_epoch,
            process_id: metadata.process_id,
            user_endpoint: metadata.endpoint,
            client_tags: metadata.tags,
            task_offsets: self.describe_offsets(&member.offsets),
            task_end_offsets: self.describe_offsets(&member.end_offsets),
            assignment: self.describe_tasks(owned.into_iter().map(|(task, it)| (task, it.role))),
            target_assignment: self.describe_tasks(target.map(|(task, role)| (*task, *role))),
            is_classic: false,
        }
    }

    fn describe_tasks(&self, tasks: impl Iterator<Item = (Task, Role)>) -> describe::Assignment {
        let [active_tasks, standby_tasks, warmup_tasks] = self.topology.task_ids(tasks);
        describe::Assignment {
            active_tasks,
            standby_tasks,
            warmup_tasks,
        }
    }

    fn describe_offsets(&self, offsets: &BTreeMap<Task, i64>) -> Vec<TaskOffset> {
        let entry = |(task, offset): (&Task, &i64)| {
            Some(TaskOffset {
                subtopology_id: self.topology.subtopology_of(*task)?.subtopology_id.clone(),
                partition: task.partition,
                offset: *offset,
            })
        };
        offsets.iter().filter_map(entry).collect()
    }
}

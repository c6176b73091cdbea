//! Builds the ConsumerGroupDescribe response for a consumer protocol group.

use std::collections::BTreeMap;

use ottla_base::ids::TopicId;
use ottla_protocol::messages::consumer_group_describe::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};
use ottla_protocol::value::Text;

use super::group::Group;
use super::member::Member;
use crate::groups::setup::Topics;

/// The member types in ConsumerGroupDescribe (KIP-1099).
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

fn named(partitions: impl Iterator<Item = (TopicId, Vec<i32>)>, topics: &dyn Topics) -> Assignment {
    let of = |(topic_id, partitions)| {
        Some(TopicPartitions {
            topic_name: topics.name(topic_id)?,
            topic_id,
            partitions,
        })
    };
    Assignment {
        topic_partitions: partitions.filter_map(of).collect(),
    }
}

impl Group {
    /// Describes the group for ConsumerGroupDescribe.
    #[must_use]
    pub fn describe(&self, topics: &dyn Topics) -> DescribedGroup {
        let of = |(id, member): (&Text, &Member)| {
            // A member may still be consuming the partitions that it was asked to revoke.
            let mut owned = BTreeMap::<TopicId, Vec<i32>>::new();
            for (topic, partition) in member.current.held() {
                owned.entry(topic).or_default().push(partition);
            }
            owned.values_mut().for_each(|it| it.sort_unstable());
            let target = self.targets.get(id).into_iter().flatten();
            let target =
                target.map(|(topic, partitions)| (*topic, partitions.iter().copied().collect()));
            DescribedMember {
                member_id: id.clone(),
                instance_id: member.metadata.instance_id.clone(),
                rack_id: member.metadata.rack_id.clone(),
                member_epoch: member.current.epoch,
                client_id: member.metadata.client_id.clone(),
                client_host: member.metadata.client_host.clone(),
                subscribed_topic_names: member.metadata.topics.clone(),
                subscribed_topic_regex: Some(member.metadata.regex.clone().unwrap_or_default()),
                assignment: named(owned.into_iter(), topics),
                target_assignment: named(target, topics),
                member_type: if member.is_classic() {
                    CLASSIC_MEMBER
                } else {
                    CONSUMER_MEMBER
                },
            }
        };

        DescribedGroup {
            group_id: self.id.clone(),
            group_state: Text::from_static(self.state().name()),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            assignor_name: Text::from_static(self.assignor().name()),
            members: self.members.iter().map(of).collect(),
            ..DescribedGroup::default()
        }
    }
}

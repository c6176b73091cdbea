//! Describes a group in one format for the classic, consumer (KIP-848) and streams protocols.

mod fetch;
mod streams;

use crate::AdminError;
use bytes::Bytes;
pub use fetch::describe_group;
use ottla_client::ClientError;
use ottla_protocol::consumer_protocol;
use ottla_protocol::consumer_protocol::CONSUMER;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{consumer_group_describe as modern, describe_groups as classic};
pub use streams::StreamsMember;

/// The state that brokers report for a group that does not exist.
const DEAD: &str = "Dead";
/// The value of [`modern::Member::member_type`] for a member that uses the classic protocol.
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

/// The protocol of a group or of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The members assign the partitions themselves.
    Classic,
    /// The coordinator assigns the partitions (KIP-848).
    Consumer,
    /// The coordinator assigns the tasks of Kafka Streams (KIP-1071).
    Streams,
}

impl Kind {
    /// Returns the name of the group protocol: `classic`, `consumer` or `streams`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Streams => "streams",
        }
    }
}

/// The description of a group, as reported by its coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The group protocol.
    pub kind: Kind,
    /// The group state, such as `Stable`.
    pub state: String,
    /// The broker id of the group coordinator.
    pub coordinator: i32,
    /// The protocol type: `consumer`, or that of another application such as Kafka Connect.
    pub protocol_type: String,
    /// The protocol that the members selected (for consumers, the assignor). Empty until one is
    /// selected.
    pub protocol: String,
    /// The group epoch and the assignment epoch, or `None` for a classic group.
    pub epochs: Option<(i32, i32)>,
    /// The members of the group.
    pub members: Vec<Member>,
    /// The topics of a streams group's topology that do not exist, and for which it waits.
    pub missing_topics: Vec<String>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member id.
    pub id: String,
    /// The group instance id, if the member is static.
    pub instance: Option<String>,
    /// The client id.
    pub client: String,
    /// The host that the member connected from.
    pub host: String,
    /// The member's protocol. A consumer group can mix classic and KIP-848 members.
    pub kind: Option<Kind>,
    /// The member epoch, or `None` in a classic group.
    pub epoch: Option<i32>,
    /// The current assignment.
    pub share: Assignment,
    /// The target assignment. In a classic group it equals `share`.
    pub target: Assignment,
    /// The tasks of a member of a streams group. `share` has the partitions of the active ones.
    pub streams: Option<StreamsMember>,
}

/// A member's assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Assignment {
    /// The assigned partitions of each topic, sorted by topic and partition.
    Partitions(Vec<(String, Vec<i32>)>),
    /// An assignment that is not in the consumer protocol format. Holds its size in bytes.
    Other(usize),
}

impl Group {
    /// Returns the assignor, if this is a group of consumers that has selected one.
    pub fn assignor(&self) -> Option<&str> {
        ((self.protocol_type == CONSUMER || self.kind == Kind::Streams)
            && !self.protocol.is_empty())
        .then_some(&*self.protocol)
    }

    fn of_classic(coordinator: i32, group: classic::DescribedGroup) -> Self {
        Self {
            kind: Kind::Classic,
            state: group.group_state.to_string(),
            coordinator,
            protocol_type: group.protocol_type.to_string(),
            protocol: group.protocol_data.to_string(),
            epochs: None,
            missing_topics: Vec::new(),
            members: group.members.into_iter().map(Member::of_classic).collect(),
        }
    }

    fn of_modern(coordinator: i32, group: modern::DescribedGroup) -> Self {
        Self {
            kind: Kind::Consumer,
            state: group.group_state.to_string(),
            coordinator,
            protocol_type: CONSUMER.to_owned(),
            protocol: group.assignor_name.to_string(),
            epochs: Some((group.group_epoch, group.assignment_epoch)),
            missing_topics: Vec::new(),
            members: group.members.into_iter().map(Member::of_modern).collect(),
        }
    }
}

impl Member {
    /// Returns the target assignment if it differs from the current assignment.
    pub fn pending_target(&self) -> Option<&Assignment> {
        (self.target != self.share).then_some(&self.target)
    }

    fn of_classic(member: classic::DescribedGroupMember) -> Self {
        let share = Assignment::of_classic(member.member_assignment);
        Self {
            id: member.member_id.to_string(),
            instance: member
                .group_instance_id
                .map(|instance| instance.to_string()),
            client: member.client_id.to_string(),
            host: member.client_host.to_string(),
            kind: Some(Kind::Classic),
            epoch: None,
            target: share.clone(),
            share,
            streams: None,
        }
    }

    fn of_modern(member: modern::Member) -> Self {
        Self {
            id: member.member_id.to_string(),
            instance: member.instance_id.map(|instance| instance.to_string()),
            client: member.client_id.to_string(),
            host: member.client_host.to_string(),
            kind: match member.member_type {
                CLASSIC_MEMBER => Some(Kind::Classic),
                CONSUMER_MEMBER => Some(Kind::Consumer),
                _ => None,
            },
            epoch: Some(member.member_epoch),
            share: Assignment::of_modern(member.assignment),
            target: Assignment::of_modern(member.target_assignment),
            streams: None,
        }
    }
}

impl Assignment {
    fn sorted(topics: impl Iterator<Item = (String, Vec<i32>)>) -> Self {
        let mut topics: Vec<_> = topics.collect();
        topics
            .iter_mut()
            .for_each(|(_, partitions)| partitions.sort_unstable());
        topics.sort_unstable();
        Self::Partitions(topics)
    }

    fn of_classic(bytes: Bytes) -> Self {
        let len = bytes.len();
        match consumer_protocol::Assignment::decode(bytes) {
            Ok(share) => Self::sorted(
                share
                    .topics
                    .into_iter()
                    .map(|topic| (topic.topic.to_string(), topic.partitions)),
            ),
            Err(_) => Self::Other(len),
        }
    }

    fn of_modern(share: modern::Assignment) -> Self {
        let topics = share.topic_partitions.into_iter();
        Self::sorted(topics.map(|topic| (topic.topic_name.to_string(), topic.partitions)))
    }
}

fn missing_from_response(name: &str) -> AdminError {
    AdminError::Data {
        what: format!("group {name}"),
        problem: "missing from the coordinator's response".to_owned(),
    }
}

fn check(name: &str, code: ErrorCode, message: Option<&str>) -> Result<(), ClientError> {
    ClientError::check(&format!("describing group {name}"), code, message)
}

/// Returns whether the group does not exist. DescribeGroups reports this as an error code since
/// version 6, and as the state `Dead` before that.
fn is_missing(group: &classic::DescribedGroup) -> bool {
    group.error_code == ErrorCode::GROUP_ID_NOT_FOUND
        || (!group.error_code.is_error() && group.group_state == DEAD)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_group_counts_as_missing_with_or_without_an_error_code() {
        let group = |error_code, state: &str| classic::DescribedGroup {
            error_code,
            group_state: state.into(),
            ..classic::DescribedGroup::default()
        };
        assert!(is_missing(&group(ErrorCode::NONE, DEAD)));
        assert!(is_missing(&group(ErrorCode::GROUP_ID_NOT_FOUND, DEAD)));
        assert!(!is_missing(&group(ErrorCode::NONE, "Empty")));
        assert!(
            !is_missing(&group(ErrorCode::NOT_COORDINATOR, "")),
            "the group may exist on another coordinator"
        );
    }

    #[test]
    fn a_member_has_a_pending_target_only_if_it_differs_from_its_assignment() {
        let assignment = |topics: &[(&str, &[i32])]| modern::Assignment {
            topic_partitions: topics
                .iter()
                .map(|(name, partitions)| modern::TopicPartitions {
                    topic_name: (*name).into(),
                    partitions: partitions.to_vec(),
                    ..Default::default()
                })
                .collect(),
        };
        let member = |has, wants| {
            let (assignment, target_assignment) = (assignment(has), assignment(wants));
            Member::of_modern(modern::Member {
                assignment,
                target_assignment,
                ..Default::default()
            })
        };
        let settled = member(
            &[("b", &[1, 0]), ("a", &[2])],
            &[("a", &[2]), ("b", &[0, 1])],
        );
        assert_eq!(
            settled.pending_target(),
            None,
            "the assignments differ only in order"
        );
        let moving = member(&[("a", &[0, 1])], &[("a", &[0])]);
        assert_eq!(
            moving.pending_target(),
            Some(&Assignment::Partitions(vec![("a".to_owned(), vec![0])]))
        );
    }
}

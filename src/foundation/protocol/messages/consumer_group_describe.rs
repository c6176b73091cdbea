//! ConsumerGroupDescribe: describes groups that use the consumer protocol, and their members
//! (KIP-848).

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to describe groups.
    request ConsumerGroupDescribe ConsumerGroupDescribeRequest -> ConsumerGroupDescribeResponse {
        /// The IDs of the groups to describe.
        group_ids: Vec<Text> [0..] [is Key],
        /// Whether to include the client's authorized operations on each group.
        include_authorized_operations: bool [0..],
    }

    /// The descriptions of the requested groups.
    response ConsumerGroupDescribe ConsumerGroupDescribeResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The description of each group.
        groups: Vec<DescribedGroup> [0..],
    }

    /// The description of one group.
    part DescribedGroup {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The group state: Empty, Assigning, Reconciling, Stable or Dead.
        group_state: Text [0..],
        /// The group epoch, which increases when the members, their subscriptions or the subscribed
        /// topics change.
        group_epoch: i32 [0..],
        /// The group epoch for which the latest assignment was computed.
        assignment_epoch: i32 [0..],
        /// The assignor that the group uses.
        assignor_name: Text [0..],
        /// The group members.
        members: Vec<Member> [0..],
        /// A bit field of the client's authorized operations on the group, or `i32::MIN` if it was
        /// not requested.
        authorized_operations: i32 [0..] [or i32::MIN],
    }

    /// The description of one group member.
    part Member {
        /// The member ID.
        member_id: Text [0..],
        /// The group instance ID of a static member, or null for a dynamic member.
        instance_id: Option<Text> [0..] [null 0..],
        /// The member's rack ID.
        rack_id: Option<Text> [0..] [null 0..],
        /// The member epoch.
        member_epoch: i32 [0..],
        /// The member's client ID.
        client_id: Text [0..],
        /// The member's client host.
        client_host: Text [0..],
        /// The names of the subscribed topics.
        subscribed_topic_names: Vec<Text> [0..] [is Local],
        /// The regular expression that the member subscribes to.
        subscribed_topic_regex: Option<Text> [0..] [null 0..] [is Local],
        /// The member's current assignment.
        assignment: Assignment [0..],
        /// The member's target assignment.
        target_assignment: Assignment [0..],
        /// The member's protocol: 0 for classic, 1 for consumer, -1 for unknown (KIP-1099).
        member_type: i8 [1..] [or -1] [ignorable],
    }

    /// The partitions assigned to a member.
    part Assignment {
        /// The partitions, by topic.
        topic_partitions: Vec<TopicPartitions> [0..],
    }

    /// A set of partitions of one topic.
    part TopicPartitions {
        /// The topic ID.
        topic_id: TopicId [0..] [is Id],
        /// The topic name.
        topic_name: Text [0..] [is Local],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }
}

//! StreamsGroupDescribe: describes streams groups, their topologies and their members (KIP-1071).

use super::streams_group_heartbeat::{Endpoint, KeyValue, TaskIds, TaskOffset, TopicInfo};
use super::streams_group_topology::TopologyDescription;
use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to describe streams groups.
    request StreamsGroupDescribe StreamsGroupDescribeRequest -> StreamsGroupDescribeResponse {
        /// The group IDs.
        group_ids: Vec<Text> [0..] [is Key],
        /// Whether to return the operations that the client may perform on each group.
        include_authorized_operations: bool [0..],
        /// Whether to return the processors of each topology (KIP-1331).
        include_topology_description: bool [1..],
    }

    /// The described groups.
    response StreamsGroupDescribe StreamsGroupDescribeResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The result for each group.
        groups: Vec<DescribedGroup> [0..],
    }

    /// One streams group.
    part DescribedGroup {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The name of the group's state.
        group_state: Text [0..],
        /// The group epoch.
        group_epoch: i32 [0..],
        /// The epoch of the target assignment.
        assignment_epoch: i32 [0..],
        /// The group's topology.
        topology: Option<Topology> [0..] [null 0..],
        /// The members.
        members: Vec<Member> [0..],
        /// The operations that the client may perform, as a bit field.
        authorized_operations: i32 [0..] [or i32::MIN],
        /// The processors of the topology, if they are available.
        topology_description: Option<TopologyDescription> [1..] [null 1..],
        /// 0 if no description was requested, or 1 if none is stored.
        topology_description_status: i8 [1..],
        /// The name of the group's assignor.
        assignor_name: Option<Text> [1..] [null 1..] [ignorable],
    }

    /// The topics of a group.
    part Topology {
        /// The version of the topology.
        epoch: i32 [0..],
        /// The subtopologies.
        subtopologies: Option<Vec<Subtopology>> [0..] [null 0..],
    }

    /// The topics of one subtopology.
    part Subtopology {
        /// The subtopology ID.
        subtopology_id: Text [0..],
        /// The user's topics that it reads.
        source_topics: Vec<Text> [0..] [is Local],
        /// The repartition topics that it writes.
        repartition_sink_topics: Vec<Text> [0..] [is Local],
        /// The changelog topics of its state stores.
        state_changelog_topics: Vec<TopicInfo> [0..],
        /// The repartition topics that it reads.
        repartition_source_topics: Vec<TopicInfo> [0..],
    }

    /// One stream thread.
    part Member {
        /// The member ID.
        member_id: Text [0..],
        /// The member epoch.
        member_epoch: i32 [0..],
        /// The group instance ID of a static member.
        instance_id: Option<Text> [0..] [null 0..],
        /// The member's rack.
        rack_id: Option<Text> [0..] [null 0..],
        /// The client ID.
        client_id: Text [0..],
        /// The client's address.
        client_host: Text [0..],
        /// The version of the member's topology.
        topology_epoch: i32 [0..],
        /// Identifies the application instance.
        process_id: Text [0..],
        /// The address at which the instance serves interactive queries.
        user_endpoint: Option<Endpoint> [0..] [null 0..],
        /// The instance's tags.
        client_tags: Vec<KeyValue> [0..],
        /// The changelog offsets that the member last reported.
        task_offsets: Vec<TaskOffset> [0..],
        /// The changelog end offsets that the member last reported.
        task_end_offsets: Vec<TaskOffset> [0..],
        /// The member's current tasks.
        assignment: Assignment [0..],
        /// The tasks that the member is converging on.
        target_assignment: Assignment [0..],
        /// Whether the member uses the classic protocol.
        is_classic: bool [0..],
    }

    /// The tasks of a member, by role.
    part Assignment {
        /// The active tasks.
        active_tasks: Vec<TaskIds> [0..],
        /// The standby tasks.
        standby_tasks: Vec<TaskIds> [0..],
        /// The warm-up tasks.
        warmup_tasks: Vec<TaskIds> [0..],
    }
}

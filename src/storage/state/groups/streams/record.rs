//! The records of a streams group in `__consumer_offsets`. Their keys are specific to Ottla, and
//! Kafka's tools skip them.

use std::collections::BTreeMap;

use ottla_protocol::messages::streams_group_heartbeat::{Endpoint, KeyValue};
use ottla_protocol::primitive::DecodeError;
use ottla_protocol::value::Text;
use ottla_protocol::wire::{Wire, message};

use super::task::{Grant, Role, Task};
use crate::groups::record::{NEVER, Record, encode, versioned, wire_context};

/// The key version of all records of a streams group. Requires cluster version 15.
pub(in crate::groups) const STREAMS_KEY: i16 = 10_002;

/// The parts of a group. The numbers are persisted.
pub(super) const EPOCH: i8 = 0;
pub(super) const TOPOLOGY: i8 = 1;
pub(super) const TARGET: i8 = 2;
pub(super) const MEMBER: i8 = 3;

message! {
    /// The key of one part of a group.
    part StreamsKey {
        /// The group ID.
        group: Text [0..],
        /// The part of the group.
        part: i8 [0..],
        /// The member ID. Empty for the other parts.
        member: Text [0..],
    }

    /// The group epoch.
    part EpochValue {
        /// The epoch.
        epoch: i32 [0..],
        /// The time at which the epoch began.
        since: i64 [0..],
        /// The member that has asked the application to shut down.
        shutdown_requester: Option<Text> [0..] [null 0..],
    }

    /// The target assignment of all members.
    part TargetValue {
        /// The group epoch that it was computed for.
        epoch: i32 [0..],
        /// A checksum of the topology, the topics and the configs that it was computed from.
        inputs: i32 [0..],
        /// One entry for each member.
        members: Vec<MemberTarget> [0..],
    }

    /// The target assignment of one member.
    part MemberTarget {
        /// The member ID.
        member: Text [0..],
        /// The tasks.
        tasks: Vec<StoredTask> [0..],
    }

    /// A member and its current assignment.
    part MemberValue {
        /// What the member has said about itself.
        metadata: MemberMetadata [0..],
        /// The member epoch.
        epoch: i32 [0..],
        /// The member's previous epoch.
        previous_epoch: i32 [0..],
        /// The tasks that it may run.
        assigned: Vec<StoredTask> [0..],
        /// The tasks that it has yet to revoke.
        revoking: Vec<StoredTask> [0..],
    }

    /// What a member has said about itself.
    part MemberMetadata {
        /// The group instance ID, for a static member.
        instance_id: Option<Text> [0..] [null 0..],
        /// The member's rack.
        rack_id: Option<Text> [0..] [null 0..],
        /// The client ID.
        client_id: Text [0..],
        /// The client's address.
        client_host: Text [0..],
        /// How long the member may take to revoke tasks, in milliseconds.
        rebalance_timeout_ms: i32 [0..],
        /// The version of the member's topology.
        topology_epoch: i32 [0..],
        /// The checksum of the member's topology.
        topology_checksum: i32 [0..],
        /// The same, including the internal topics' configs.
        topology_full_checksum: i32 [0..],
        /// Identifies the application instance.
        process_id: Text [0..],
        /// The address at which the instance serves interactive queries.
        endpoint: Option<Endpoint> [0..] [null 0..],
        /// The instance's tags, sorted by key.
        tags: Vec<KeyValue> [0..],
        /// Whether the client reports when a warm-up task has caught up.
        reports_offsets: bool [0..],
    }

    /// A task in one role.
    part StoredTask {
        /// An index into the topology's subtopologies.
        subtopology: u16 [0..],
        /// The partition index.
        partition: i32 [0..],
        /// The role.
        role: i8 [0..],
        /// The member epoch at which the member got the task in this role. 0 in a target.
        since: i32 [0..] [tag 0],
    }
}

/// Builds the record of one part of a group, or its tombstone.
pub(super) fn record(group: &Text, part: i8, member: &Text, value: Option<&impl Wire>) -> Record {
    let key = StreamsKey {
        group: group.clone(),
        part,
        member: member.clone(),
    };
    Record {
        key: encode(STREAMS_KEY, NEVER, &key),
        value: value.map(|value| encode(0, 0, value)),
    }
}

pub(super) fn tombstone(group: &Text, part: i8, member: &Text) -> Record {
    record(group, part, member, None::<&EpochValue>)
}

pub(in crate::groups) fn decode_key(key: &[u8]) -> Result<StreamsKey, DecodeError> {
    StreamsKey::read(&mut versioned(key)?.1, wire_context(0, NEVER))
}

pub(super) fn stored_task(task: Task, Grant { role, since }: Grant) -> StoredTask {
    StoredTask {
        subtopology: task.subtopology,
        partition: task.partition,
        role: role as i8,
        since,
    }
}

pub(super) fn loaded_tasks(stored: Vec<StoredTask>) -> BTreeMap<Task, Grant> {
    let load = |stored: StoredTask| {
        let task = Task {
            subtopology: stored.subtopology,
            partition: stored.partition,
        };
        let role = Role::ALL.into_iter().find(|it| *it as i8 == stored.role)?;
        let since = stored.since;
        Some((task, Grant { role, since }))
    };
    stored.into_iter().filter_map(load).collect()
}

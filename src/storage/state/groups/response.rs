//! The responses of the group coordinator.

use bytes::Bytes;
use ottla_base::ids::PartitionIndex;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_groups::DescribedGroup;
use ottla_protocol::messages::list_groups::ListedGroup;
use ottla_protocol::messages::{
    ConsumerGroupHeartbeatResponse, JoinGroupResponse, SyncGroupResponse, consumer_group_describe,
};
use ottla_protocol::value::Text;

use super::record::CommittedOffset;

/// The records and responses that one round of group coordinator decisions produces.
pub type Effects = crate::shard::Effects<GroupResponse>;

/// The group coordinator's response to a request.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupResponse {
    /// The JoinGroup response.
    Join(JoinGroupResponse),
    /// The SyncGroup response.
    Sync(SyncGroupResponse),
    /// The ConsumerGroupHeartbeat response.
    Heartbeat(ConsumerGroupHeartbeatResponse),
    /// The ConsumerGroupDescribe result for one group.
    DescribedConsumers(consumer_group_describe::DescribedGroup),
    /// The LeaveGroup result: an error code for each member in request order, or `None` if the
    /// group does not exist.
    Left(Option<Vec<ErrorCode>>),
    /// The DescribeGroups result for one group, or `None` if there is no such classic group.
    Described(Option<DescribedGroup>),
    /// The OffsetFetch result for one group: each partition with its committed offset, if any, or
    /// the error that rejects the member.
    Fetched(Result<Vec<(Text, PartitionIndex, Option<CommittedOffset>)>, ErrorCode>),
    /// The OffsetDelete result: an error code for each topic, or a group-level error.
    Deleted(Result<Vec<ErrorCode>, ErrorCode>),
    /// The result of an offset expiration pass: the position at which to resume, if offsets remain
    /// to be scanned.
    Expired(ExpiryCursor),
    /// The ListGroups result.
    Listed(Vec<ListedGroup>),
    /// The result of a request whose response consists only of an error code.
    Code(ErrorCode),
}

impl From<JoinGroupResponse> for GroupResponse {
    fn from(response: JoinGroupResponse) -> Self {
        Self::Join(response)
    }
}

impl From<SyncGroupResponse> for GroupResponse {
    fn from(response: SyncGroupResponse) -> Self {
        Self::Sync(response)
    }
}

impl From<ConsumerGroupHeartbeatResponse> for GroupResponse {
    fn from(response: ConsumerGroupHeartbeatResponse) -> Self {
        Self::Heartbeat(response)
    }
}

impl From<ErrorCode> for GroupResponse {
    fn from(code: ErrorCode) -> Self {
        Self::Code(code)
    }
}

/// The last key that an offset expiration pass scanned. The next pass resumes after this key.
pub type ExpiryCursor = Option<Bytes>;

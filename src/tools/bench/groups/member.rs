//! A minimal consumer group member. It joins, sends heartbeats, commits offsets and leaves, but
//! reads no records.

use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::TopicId;
use ottla_client::{ClientError, Connection, Retry};
use ottla_protocol::consumer_protocol::{Assignment, CONSUMER, Subscription, TopicPartitions};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::join_group::JoinGroupRequestProtocol;
use ottla_protocol::messages::leave_group::MemberIdentity;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::sync_group::SyncGroupRequestAssignment;
use ottla_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, OffsetCommitRequest,
    OffsetCommitResponse, SyncGroupRequest,
};
use ottla_protocol::value::Text;

const RANGE: &str = "range";

#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) name: Text,
    pub(super) id: TopicId,
}

impl Topic {
    pub(super) fn of(topic: &MetadataResponseTopic) -> Self {
        Self {
            name: topic.name.clone().unwrap_or_default().detached(),
            id: topic.topic_id,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) group: Text,
    pub(super) topic: Topic,
    pub(super) id: Text,
    pub(super) generation: i32,
    pub(super) session: Duration,
}

impl Member {
    /// Creates a member that has not joined yet.
    pub(super) fn new(group: &str, topic: &Topic, session: Duration) -> Self {
        Self {
            group: group.into(),
            topic: topic.clone(),
            id: Text::default(),
            generation: -1,
            session,
        }
    }

    /// Joins the group and fetches this member's assignment. Retries retriable errors.
    pub(super) async fn join_and_sync(
        &mut self,
        connection: &mut Connection,
        patience: Duration,
    ) -> Result<(), MemberError> {
        let mut retry = Retry::new(patience, |code: &ErrorCode| is_retriable(*code));
        loop {
            match self.try_join_and_sync(connection, patience).await? {
                ErrorCode::NONE => return Ok(()),
                code => retry
                    .pause(code)
                    .await
                    .map_err(|code| self.refused("JoinGroup", code))?,
            }
        }
    }

    async fn try_join_and_sync(
        &mut self,
        connection: &mut Connection,
        patience: Duration,
    ) -> Result<ErrorCode, MemberError> {
        let joined = self.join(connection, patience).await?;
        if joined.error_code.is_error() {
            return Ok(joined.error_code);
        }
        self.sync(connection, &joined, patience).await
    }

    /// Sends JoinGroup, and repeats it if the coordinator first returns `MEMBER_ID_REQUIRED`. The
    /// response may contain an error.
    pub(super) async fn join(
        &mut self,
        connection: &mut Connection,
        patience: Duration,
    ) -> Result<JoinGroupResponse, MemberError> {
        let ms = i32::try_from(self.session.as_millis()).unwrap_or(i32::MAX);
        loop {
            let request = JoinGroupRequest {
                group_id: self.group.clone(),
                session_timeout_ms: ms,
                rebalance_timeout_ms: ms,
                member_id: self.id.clone(),
                protocol_type: CONSUMER.into(),
                protocols: vec![JoinGroupRequestProtocol {
                    name: RANGE.into(),
                    metadata: self.subscription(),
                }],
                ..JoinGroupRequest::default()
            };
            let mut joined = connection.call(&request, patience).await?;
            if joined.error_code == ErrorCode::MEMBER_ID_REQUIRED {
                self.id = joined.member_id.detached();
                continue;
            }
            if !joined.error_code.is_error() {
                (self.id, self.generation) = (joined.member_id.detached(), joined.generation_id);
            }
            if joined.error_code == ErrorCode::UNKNOWN_MEMBER_ID {
                self.id = Text::default();
            }
            joined
                .members
                .sort_unstable_by(|one, other| one.member_id.cmp(&other.member_id));
            return Ok(joined);
        }
    }

    /// Sends SyncGroup to fetch this member's assignment. If this member is the group leader, it
    /// assigns one partition to each member.
    pub(super) async fn sync(
        &self,
        connection: &mut Connection,
        joined: &JoinGroupResponse,
        patience: Duration,
    ) -> Result<ErrorCode, MemberError> {
        let share = |(at, member_id)| SyncGroupRequestAssignment {
            member_id,
            assignment: self.encode_assignment(at),
        };
        let assignments = joined.members.iter().map(|member| member.member_id.clone());
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            protocol_type: Some(CONSUMER.into()),
            protocol_name: Some(RANGE.into()),
            assignments: (0..).zip(assignments).map(share).collect(),
            ..SyncGroupRequest::default()
        };
        Ok(connection.call(&request, patience).await?.error_code)
    }

    fn subscription(&self) -> Bytes {
        Subscription {
            topics: vec![self.topic.name.clone()],
            ..Subscription::default()
        }
        .encode(0)
    }

    fn encode_assignment(&self, partition: i32) -> Bytes {
        let topics = vec![TopicPartitions {
            topic: self.topic.name.clone(),
            partitions: vec![partition],
        }];
        Assignment {
            topics,
            user_data: None,
        }
        .encode(0)
    }

    pub(super) fn heartbeat(&self) -> HeartbeatRequest {
        HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..HeartbeatRequest::default()
        }
    }

    /// Builds an OffsetCommit request with one offset per partition, starting at partition 0. The
    /// member id is empty if the member has not joined.
    pub(super) fn commit(&self, offsets: impl Iterator<Item = i64>) -> OffsetCommitRequest {
        let partition = |(index, offset)| OffsetCommitRequestPartition {
            partition_index: index,
            committed_offset: offset,
            ..OffsetCommitRequestPartition::default()
        };
        let partitions = (0..).zip(offsets).map(partition).collect();
        let topic = OffsetCommitRequestTopic {
            name: self.topic.name.clone(),
            topic_id: self.topic.id,
            partitions,
        };
        OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: vec![topic],
            ..OffsetCommitRequest::default()
        }
    }

    pub(super) async fn leave(
        &mut self,
        connection: &mut Connection,
        patience: Duration,
    ) -> Result<(), MemberError> {
        let members = vec![MemberIdentity {
            member_id: std::mem::take(&mut self.id),
            ..MemberIdentity::default()
        }];
        let request = LeaveGroupRequest {
            group_id: self.group.clone(),
            members,
            ..LeaveGroupRequest::default()
        };
        connection.call(&request, patience).await?;
        Ok(())
    }

    pub(super) fn refused(&self, api: &str, code: ErrorCode) -> MemberError {
        ClientError::Refused {
            what: format!("{api} of group {}", self.group),
            code,
            message: None,
        }
    }
}

pub(super) type MemberError = ClientError;

/// Returns the first error code in an OffsetCommit response.
pub(super) fn commit_error(response: &OffsetCommitResponse) -> ErrorCode {
    let codes = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.error_code);
    codes
        .into_iter()
        .find(|code| code.is_error())
        .unwrap_or(ErrorCode::NONE)
}

/// Returns whether the coordinator may accept the same request on a retry.
pub(super) fn is_retriable(code: ErrorCode) -> bool {
    [
        ErrorCode::NOT_COORDINATOR,
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode::REBALANCE_IN_PROGRESS,
        ErrorCode::UNKNOWN_MEMBER_ID,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ]
    .contains(&code)
}

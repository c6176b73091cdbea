//! A member of a consumer group, for `ottla consume --group`: classic protocol, one topic, range
//! assignor.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_client::{Client, ClientError};
use ottla_command::connect::Failure;
use ottla_protocol::consumer_protocol::{Assignment, CONSUMER, Subscription, TopicPartitions};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::join_group::JoinGroupRequestProtocol;
use ottla_protocol::messages::leave_group::MemberIdentity;
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::sync_group::SyncGroupRequestAssignment;
use ottla_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, OffsetCommitRequest,
    SyncGroupRequest,
};
use ottla_protocol::value::Text;
use tokio::time::{Duration, Instant};

/// The only assignor that this member offers. Every consumer supports it.
const RANGE: &str = "range";
/// The session timeout.
const SESSION: Duration = Duration::from_secs(30);
/// How long a rebalance waits for this member to rejoin.
const REBALANCE: Duration = Duration::from_secs(60);
pub(super) const HEARTBEAT: Duration = Duration::from_secs(3);
/// The interval between offset commits.
const COMMIT: Duration = Duration::from_secs(5);

pub(super) struct Member {
    group: String,
    topic: String,
    partitions: Vec<i32>,
    id: Text,
    generation: i32,
    has_share: bool,
    heartbeat_at: Instant,
    commit_at: Instant,
}

impl Member {
    /// Creates a member that has not joined yet. `partitions` lists all partitions of the topic.
    pub(super) fn new(group: &str, topic: &str, partitions: Vec<i32>) -> Self {
        let now = Instant::now();
        Self {
            group: group.to_owned(),
            topic: topic.to_owned(),
            partitions,
            id: Text::default(),
            generation: -1,
            has_share: false,
            heartbeat_at: now,
            commit_at: now,
        }
    }

    pub(super) fn group(&self) -> &str {
        &self.group
    }

    /// Returns whether the member has an assignment. A member without one must join the group.
    pub(super) fn has_assignment(&self) -> bool {
        self.has_share
    }

    /// Records that the member is now consuming the partitions that [`Member::join`] returned.
    pub(super) fn accept_assignment(&mut self) {
        self.has_share = true;
    }

    /// Joins the group, and returns this member's partitions.
    pub(super) async fn join(&mut self, client: &mut Client) -> Result<Vec<i32>, Failure> {
        loop {
            let joined = self.send_join_group(client).await?;
            match joined.error_code {
                ErrorCode::NONE => {}
                ErrorCode::MEMBER_ID_REQUIRED => {
                    self.id = joined.member_id;
                    continue;
                }
                code if requires_rejoin(code) => {
                    self.reset_unknown_member_id(code);
                    continue;
                }
                code => return Err(self.request_error("JoinGroup", code)),
            }

            (self.id, self.generation) = (joined.member_id.clone(), joined.generation_id);
            let assignments = if joined.leader == joined.member_id {
                self.assign_partitions(&joined)?
            } else {
                Vec::new()
            };
            let request = SyncGroupRequest {
                group_id: self.group.as_str().into(),
                generation_id: self.generation,
                member_id: self.id.clone(),
                protocol_type: Some(CONSUMER.into()),
                protocol_name: Some(RANGE.into()),
                assignments,
                ..SyncGroupRequest::default()
            };
            let coordinator = client.coordinator(&self.group).await?;
            let synced = client
                .broker(coordinator)
                .await?
                .call(&request, REBALANCE * 2)
                .await?;
            match synced.error_code {
                ErrorCode::NONE => {}
                code if requires_rejoin(code) => {
                    self.reset_unknown_member_id(code);
                    continue;
                }
                code => return Err(self.request_error("SyncGroup", code)),
            }

            let now = Instant::now();
            (self.heartbeat_at, self.commit_at) = (now + HEARTBEAT, now + COMMIT);
            return self.decode_assignment(synced.assignment);
        }
    }

    async fn send_join_group(&self, client: &mut Client) -> Result<JoinGroupResponse, ClientError> {
        let ms = |time: Duration| {
            i32::try_from(time.as_millis()).expect("the timeout is at most a minute")
        };
        let request = JoinGroupRequest {
            group_id: self.group.as_str().into(),
            session_timeout_ms: ms(SESSION),
            rebalance_timeout_ms: ms(REBALANCE),
            member_id: self.id.clone(),
            protocol_type: CONSUMER.into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: RANGE.into(),
                metadata: subscription(&self.topic),
            }],
            ..JoinGroupRequest::default()
        };
        let coordinator = client.coordinator(&self.group).await?;
        client
            .broker(coordinator)
            .await?
            .call(&request, REBALANCE * 2)
            .await
    }

    /// Computes the range assignment as the group leader, in member id order.
    ///
    /// Fails if a member also subscribes to another topic, because this leader only knows the
    /// partitions of its own topic.
    fn assign_partitions(
        &self,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, Failure> {
        let mut readers = Vec::new();
        for member in &joined.members {
            let says =
                Subscription::decode(member.metadata.clone()).map_err(|error| Failure::Data {
                    what: format!(
                        "the subscription of member {} of group {}",
                        member.member_id, self.group
                    ),
                    problem: error.to_string(),
                })?;
            let topics = says.topics;
            if topics.iter().any(|topic| topic == self.topic.as_str()) {
                readers.push(member.member_id.clone());
            }
            if let Some(other) = topics.iter().find(|topic| **topic != self.topic.as_str()) {
                let message = format!(
                    "group {} also subscribes to topic {other}, which this command cannot assign",
                    self.group
                );
                return Err(Failure::Usage(message));
            }
        }

        readers.sort_unstable();
        let (each, more) = (
            self.partitions.len() / readers.len().max(1),
            self.partitions.len() % readers.len().max(1),
        );
        let mut left = self.partitions.as_slice();
        let mut shares = Vec::with_capacity(readers.len());
        for (at, member_id) in readers.into_iter().enumerate() {
            let (mine, rest) = left.split_at(each + usize::from(at < more));
            left = rest;
            shares.push(SyncGroupRequestAssignment {
                member_id,
                assignment: assignment(&self.topic, mine),
            });
        }
        Ok(shares)
    }

    /// Returns the partitions of this member's topic in an assignment.
    fn decode_assignment(&self, share: Bytes) -> Result<Vec<i32>, Failure> {
        let share = Assignment::decode(share).map_err(|error| Failure::Data {
            what: format!("the assignment of group {}", self.group),
            problem: error.to_string(),
        })?;
        let of_topic = share
            .topics
            .into_iter()
            .filter(|share| share.topic == self.topic.as_str());
        Ok(of_topic.flat_map(|share| share.partitions).collect())
    }

    /// Commits offsets and sends a heartbeat, if they are due.
    pub(super) async fn commit_and_heartbeat(
        &mut self,
        client: &mut Client,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<(), Failure> {
        let now = Instant::now();
        if !self.has_share || now < self.heartbeat_at {
            return Ok(());
        }
        if now >= self.commit_at {
            self.commit(client, offsets).await?;
            self.commit_at = now + COMMIT;
        }

        let request = HeartbeatRequest {
            group_id: self.group.as_str().into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..HeartbeatRequest::default()
        };
        let coordinator = client.coordinator(&self.group).await?;
        let code = client.call_broker(coordinator, &request).await?.error_code;
        self.handle_error_code("Heartbeat", code)?;
        self.heartbeat_at = now + HEARTBEAT;
        Ok(())
    }

    /// Commits the given offset for each partition.
    ///
    /// If the group has rebalanced without this member, the coordinator rejects the commit. This is
    /// not treated as an error: the new owners of the partitions consume the uncommitted records
    /// again.
    pub(super) async fn commit(
        &mut self,
        client: &mut Client,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<(), Failure> {
        if offsets.is_empty() {
            return Ok(());
        }
        let partition = |(index, next): (&i32, &i64)| OffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: *next,
            ..OffsetCommitRequestPartition::default()
        };
        let topic = OffsetCommitRequestTopic {
            name: self.topic.as_str().into(),
            partitions: offsets.iter().map(partition).collect(),
            ..OffsetCommitRequestTopic::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.group.as_str().into(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: vec![topic],
            ..OffsetCommitRequest::default()
        };

        let coordinator = client.coordinator(&self.group).await?;
        let response = client.call_broker(coordinator, &request).await?;
        let codes = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|partition| partition.error_code);
        let failed = codes.into_iter().find(|code| code.is_error());
        self.handle_error_code("OffsetCommit", failed.unwrap_or(ErrorCode::NONE))
    }

    /// Leaves the group, so that the other members do not have to wait for the session timeout.
    pub(super) async fn leave(&self, client: &mut Client) -> Result<(), ClientError> {
        if self.id.is_empty() {
            return Ok(());
        }
        let members = vec![MemberIdentity {
            member_id: self.id.clone(),
            ..MemberIdentity::default()
        }];
        let request = LeaveGroupRequest {
            group_id: self.group.as_str().into(),
            members,
            ..LeaveGroupRequest::default()
        };
        let coordinator = client.coordinator(&self.group).await?;
        client.call_broker(coordinator, &request).await.map(drop)
    }

    /// Handles the error code of a heartbeat or commit.
    fn handle_error_code(&mut self, api: &str, code: ErrorCode) -> Result<(), Failure> {
        match code {
            ErrorCode::NONE => Ok(()),
            code if requires_rejoin(code) => {
                self.reset_unknown_member_id(code);
                self.has_share = false;
                Ok(())
            }
            code => Err(self.request_error(api, code)),
        }
    }

    /// Drops the member id if the coordinator does not know it.
    fn reset_unknown_member_id(&mut self, code: ErrorCode) {
        if code == ErrorCode::UNKNOWN_MEMBER_ID {
            self.id = Text::default();
        }
    }

    fn request_error(&self, api: &str, code: ErrorCode) -> Failure {
        ClientError::Refused {
            what: format!("{api} of group {}", self.group),
            code,
            message: None,
        }
        .into()
    }
}

/// Returns whether `code` means that the member must rejoin the group.
fn requires_rejoin(code: ErrorCode) -> bool {
    [
        ErrorCode::REBALANCE_IN_PROGRESS,
        ErrorCode::ILLEGAL_GENERATION,
        ErrorCode::UNKNOWN_MEMBER_ID,
    ]
    .contains(&code)
}

fn subscription(topic: &str) -> Bytes {
    Subscription {
        topics: vec![topic.into()],
        ..Subscription::default()
    }
    .encode(0)
}

fn assignment(topic: &str, partitions: &[i32]) -> Bytes {
    let topics = vec![TopicPartitions {
        topic: topic.into(),
        partitions: partitions.to_vec(),
    }];
    Assignment {
        topics,
        user_data: None,
    }
    .encode(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_an_assignment_returns_only_partitions_of_the_subscribed_topic() {
        let member = Member::new("g", "orders", vec![0, 1, 2]);
        assert_eq!(
            member
                .decode_assignment(assignment("orders", &[0, 2]))
                .unwrap(),
            [0, 2]
        );
        assert_eq!(
            member
                .decode_assignment(assignment("others", &[0, 2]))
                .unwrap(),
            [0; 0]
        );
        assert!(member.decode_assignment(Bytes::from_static(b"\0")).is_err());
    }
}

//! A member of a consumer group, for `ottla consume --group`: classic protocol, range assignor.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_admin_client::group_offsets::Partition;
use ottla_cli_common::connect::Failure;
use ottla_client::{Client, ClientError};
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

use super::assignor::assign_ranges;
use super::topics::by_topic;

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
    id: Text,
    generation: i32,
    has_share: bool,
    heartbeat_at: Instant,
    commit_at: Instant,
}

impl Member {
    /// Creates a member that has not joined yet.
    pub(super) fn new(group: &str) -> Self {
        let now = Instant::now();
        Self {
            group: group.to_owned(),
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

    /// Makes the member rejoin, because its topics or their partitions have changed.
    pub(super) fn request_rebalance(&mut self) {
        self.has_share = false;
    }

    /// Joins the group with a subscription to `topics`, and returns this member's partitions.
    pub(super) async fn join(
        &mut self,
        client: &mut Client,
        topics: &[String],
    ) -> Result<Vec<Partition>, Failure> {
        loop {
            let joined = self.send_join_group(client, topics).await?;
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
                self.assign_partitions(client, &joined).await?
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

    async fn send_join_group(
        &self,
        client: &mut Client,
        topics: &[String],
    ) -> Result<JoinGroupResponse, ClientError> {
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
                metadata: subscription(topics),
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

    /// Computes the assignments of all members, as the group leader.
    async fn assign_partitions(
        &self,
        client: &mut Client,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, Failure> {
        let mut subscriptions = BTreeMap::new();
        for member in &joined.members {
            let subscription =
                Subscription::decode(member.metadata.clone()).map_err(|error| Failure::Data {
                    what: format!(
                        "the subscription of member {} of group {}",
                        member.member_id, self.group
                    ),
                    problem: error.to_string(),
                })?;
            subscriptions.insert(member.member_id.clone(), subscription.topics);
        }

        let names: BTreeSet<&str> = subscriptions.values().flatten().map(|it| &**it).collect();
        let names: Vec<&str> = names.into_iter().collect();
        let mut counts = BTreeMap::new();
        for topic in client.metadata(Some(&names), false).await?.topics {
            let name = topic.name.unwrap_or_default();
            // Any other error would leave a topic that exists without consumers.
            if topic.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                let what = format!("assigning topic {name} in group {}", self.group);
                ClientError::check(&what, topic.error_code, None)?;
            }
            counts.insert(name, topic.partitions.len());
        }
        let encode = |(member_id, topics)| SyncGroupRequestAssignment {
            member_id,
            assignment: Assignment {
                topics,
                user_data: None,
            }
            .encode(0),
        };
        Ok(assign_ranges(&subscriptions, &counts)
            .into_iter()
            .map(encode)
            .collect())
    }

    fn decode_assignment(&self, assignment: Bytes) -> Result<Vec<Partition>, Failure> {
        let assignment = Assignment::decode(assignment).map_err(|error| Failure::Data {
            what: format!("the assignment of group {}", self.group),
            problem: error.to_string(),
        })?;
        let partitions = |TopicPartitions { topic, partitions }| {
            partitions
                .into_iter()
                .map(move |index| (topic.to_string(), index))
        };
        Ok(assignment.topics.into_iter().flat_map(partitions).collect())
    }

    /// Returns whether it is time for [`Member::commit_and_heartbeat`].
    pub(super) fn is_heartbeat_due(&self) -> bool {
        self.has_share && Instant::now() >= self.heartbeat_at
    }

    /// Sends a heartbeat, and commits offsets if that is due.
    pub(super) async fn commit_and_heartbeat(
        &mut self,
        client: &mut Client,
        offsets: &BTreeMap<Partition, i64>,
    ) -> Result<(), Failure> {
        let now = Instant::now();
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
        offsets: &BTreeMap<Partition, i64>,
    ) -> Result<(), Failure> {
        if offsets.is_empty() {
            return Ok(());
        }
        let partitions = offsets.iter().map(|((topic, index), next)| {
            let partition = OffsetCommitRequestPartition {
                partition_index: *index,
                committed_offset: *next,
                ..OffsetCommitRequestPartition::default()
            };
            (topic.as_str(), partition)
        });
        let topic = |(name, partitions): (&str, _)| OffsetCommitRequestTopic {
            name: name.into(),
            partitions,
            ..OffsetCommitRequestTopic::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.group.as_str().into(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: by_topic(partitions).into_iter().map(topic).collect(),
            ..OffsetCommitRequest::default()
        };

        let coordinator = client.coordinator(&self.group).await?;
        let response = client.call_broker(coordinator, &request).await?;
        let codes = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|partition| partition.error_code);
        // The offsets of a deleted topic do not matter, and the next fetch notices the deletion.
        let failed = codes
            .into_iter()
            .find(|code| code.is_error() && *code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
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

fn subscription(topics: &[String]) -> Bytes {
    Subscription {
        topics: topics.iter().map(|topic| topic.as_str().into()).collect(),
        ..Subscription::default()
    }
    .encode(0)
}

//! A test coordinator and simulated clients for the consumer protocol tests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{Offset, PartitionIndex, Timestamp};
use ottla_protocol::consumer_protocol::{Assignment, Subscription, TopicPartitions};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_describe::DescribedGroup;
use ottla_protocol::messages::{ConsumerGroupHeartbeatResponse, JoinGroupResponse};
use ottla_protocol::value::Text;

use super::super::classic::{JoinRequest, MemberIdentity, SyncRequest};
use super::super::offsets::OffsetCommit;
use super::super::record::CommittedOffset;
use super::super::shard::GroupShard;
use super::super::test_topics::TestTopics;
use super::super::{AclIdentity, Effects, GroupResponse, Limits, Moment, Now, Ticket, Topics};
use super::Heartbeat;
use super::heartbeat::PendingHeartbeat;
use super::record::Partitions;
use crate::last_values::LastValues;
use crate::shard::Shard;

pub(super) const SESSION_MS: u64 = 45_000;
pub(super) const REBALANCE_MS: i32 = 60_000;

/// A test coordinator with a manual clock, its committed records and its undelivered responses.
pub(super) struct Harness {
    pub(super) shard: GroupShard,
    pub(super) topics: Arc<TestTopics>,
    pub(super) committed: LastValues,
    now: u64,
    next_ticket: u64,
    answers: Vec<(Ticket, GroupResponse)>,
}

/// The client-side state of a consumer protocol member.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) id: &'static str,
    pub(super) instance: Option<&'static str>,
    pub(super) topics: Vec<&'static str>,
    pub(super) regex: Option<&'static str>,
    pub(super) assignor: Option<&'static str>,
    pub(super) epoch: i32,
    pub(super) has: Partitions,
}

pub(super) fn client(id: &'static str) -> Client {
    Client {
        id,
        instance: None,
        topics: vec!["t"],
        regex: None,
        assignor: None,
        epoch: 0,
        has: Partitions::new(),
    }
}

pub(super) fn group() -> Text {
    Text::from("g")
}

pub(super) fn texts(list: &[&str]) -> Vec<Text> {
    list.iter().map(|text| Text::from(*text)).collect()
}

impl Client {
    pub(super) fn numbers(&self) -> Vec<i32> {
        self.has.values().flatten().copied().collect()
    }

    pub(super) fn request(&self) -> Heartbeat {
        let joins = self.epoch == 0;
        Heartbeat {
            member_id: self.id.into(),
            epoch: self.epoch,
            instance_id: self.instance.map(Text::from),
            rack_id: None,
            rebalance_timeout_ms: if joins { REBALANCE_MS } else { -1 },
            topics: joins.then(|| texts(&self.topics)),
            regex: self.regex.filter(|_| joins).map(Text::from),
            compiled: self
                .regex
                .filter(|_| joins)
                .map(|regex| super::compile(regex).unwrap()),
            assignor: self.assignor.filter(|_| joins).map(Text::from),
            owned: Some(if joins {
                Partitions::new()
            } else {
                self.has.clone()
            }),
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            viewer: Some(AclIdentity {
                principal: self.id.into(),
                address: [127, 0, 0, 1].into(),
            }),
        }
    }

    /// Applies a heartbeat response. Returns whether the assignment changed.
    pub(super) fn apply(&mut self, told: &ConsumerGroupHeartbeatResponse) -> bool {
        assert_eq!(
            told.error_code,
            ErrorCode::NONE,
            "{}: {:?}",
            self.id,
            told.error_message
        );
        self.epoch = told.member_epoch;
        let Some(assignment) = &told.assignment else {
            return false;
        };
        let of = |it: &ottla_protocol::messages::consumer_group_heartbeat::TopicPartitions| {
            (
                it.topic_id,
                it.partitions.iter().copied().collect::<BTreeSet<i32>>(),
            )
        };
        let new: Partitions = assignment.topic_partitions.iter().map(of).collect();
        std::mem::replace(&mut self.has, new.clone()) != new
    }
}

impl Harness {
    pub(super) fn new(topics: &[(&str, i32)]) -> Self {
        let (topics, committed) = (TestTopics::new(topics), LastValues::default());
        let shard = load(&committed, 0, &topics);
        Self {
            shard,
            topics,
            committed,
            now: 0,
            next_ticket: 0,
            answers: Vec::new(),
        }
    }

    pub(super) fn now(&self) -> Now {
        now(self.now)
    }

    pub(super) fn ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        Ticket(self.next_ticket)
    }

    pub(super) fn done(&mut self, mut out: Effects) {
        self.shard.end_turn(&mut out);
        for record in out.records {
            self.committed.put(&record.key, record.value.as_deref());
        }
        self.answers.extend(out.answers);
        let mut due = Effects::default();
        self.shard.expire(self.now(), self.now().moment, &mut due);
        if !(due.is_read_only() && due.answers.is_empty()) {
            self.done(due);
        }
        // A coordinator that loads the committed records must reach the same state, because
        // responses may depend only on committed state.
        let of = |shard: &GroupShard| shard.durable(&group());
        assert_eq!(
            of(&load(&self.committed, self.now, &self.topics)),
            of(&self.shard)
        );
    }

    pub(super) fn pass(&mut self, ms: u64) {
        self.now += ms;
        self.done(Effects::default());
    }

    pub(super) fn take_over(&mut self) {
        self.shard = load(&self.committed, self.now, &self.topics);
    }

    pub(super) fn answer(&mut self, ticket: Ticket) -> GroupResponse {
        let at = self
            .answers
            .iter()
            .position(|(waiting, _)| *waiting == ticket)
            .expect("the request has a response");
        self.answers.remove(at).1
    }

    pub(super) fn send(&mut self, heartbeat: Heartbeat) -> ConsumerGroupHeartbeatResponse {
        let ticket = self.ticket();
        let mut out = Effects::default();
        let beat = PendingHeartbeat {
            ticket,
            heartbeat,
            must_have_id: true,
            new_id: "new".into(),
        };
        self.shard
            .consumer_heartbeat(self.now(), &group(), beat, &mut out);
        self.done(out);
        match self.answer(ticket) {
            GroupResponse::Heartbeat(told) => told,
            other => panic!("expected a heartbeat response, got {other:?}"),
        }
    }

    /// Sends a heartbeat and applies the response. Returns whether the assignment changed.
    pub(super) fn poll(&mut self, client: &mut Client) -> bool {
        let told = self.send(client.request());
        client.apply(&told)
    }

    /// Sends heartbeats until the assignments stop changing, and asserts that no partition ever has
    /// two owners.
    pub(super) fn settle(&mut self, clients: &mut [&mut Client]) -> usize {
        for round in 0..20 {
            let mut moved = false;
            for at in 0..clients.len() {
                moved |= self.poll(clients[at]);
                let mut owners = BTreeMap::new();
                for client in clients.iter() {
                    for (topic, partitions) in &client.has {
                        for partition in partitions {
                            let other = owners.insert((*topic, *partition), client.id);
                            assert_eq!(other, None, "dual-owner of {partition}: {}", client.id);
                        }
                    }
                }
            }
            if !moved && self.described().group_state == "Stable" {
                return round;
            }
        }
        panic!("stuck-group: {:?}", self.described());
    }

    pub(super) fn described(&self) -> DescribedGroup {
        self.shard.describe_consumers(&group())
    }

    pub(super) fn leave(&mut self, client: &Client, epoch: i32) -> ErrorCode {
        self.send(Heartbeat {
            epoch,
            owned: None,
            topics: None,
            ..client.request()
        })
        .error_code
    }

    pub(super) fn commit(&mut self, member: &str, epoch: i32, partition: i32) -> ErrorCode {
        self.commit_as(
            MemberIdentity {
                member_id: member.into(),
                instance_id: None,
                generation: epoch,
            },
            partition,
        )
    }

    pub(super) fn commit_as(&mut self, member: MemberIdentity, partition: i32) -> ErrorCode {
        let ticket = self.ticket();
        let topic = self.topics.find("t").map(|topic| topic.id);
        let committed = CommittedOffset {
            offset: Offset(7),
            leader_epoch: -1,
            metadata: Text::default(),
            at: self.now().wall,
            expires: None,
            topic,
        };
        let offsets = vec![(Text::from("t"), PartitionIndex(partition), committed)];
        let mut out = Effects::default();
        let commit = OffsetCommit {
            ticket,
            member,
            offsets,
            knows_member_epochs: true,
        };
        self.shard
            .commit_offsets(self.now(), &group(), commit, &mut out);
        self.done(out);
        self.code(ticket)
    }

    pub(super) fn code(&mut self, ticket: Ticket) -> ErrorCode {
        match self.answer(ticket) {
            GroupResponse::Code(code) => code,
            other => panic!("expected an error code, got {other:?}"),
        }
    }

    pub(super) fn join(&mut self, id: &str, owned: &[i32]) -> JoinGroupResponse {
        self.join_as(id, None, owned)
    }

    pub(super) fn join_as(
        &mut self,
        id: &str,
        instance: Option<&str>,
        owned: &[i32],
    ) -> JoinGroupResponse {
        let ticket = self.ticket();
        let owned = vec![TopicPartitions {
            topic: "t".into(),
            partitions: owned.to_vec(),
        }];
        let subscription = Subscription {
            topics: texts(&["t"]),
            owned,
            ..Subscription::default()
        };
        let join = JoinRequest {
            ticket,
            member_id: id.into(),
            instance_id: instance.map(Text::from),
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: REBALANCE_MS,
            protocol_type: "consumer".into(),
            protocols: vec![("cooperative-sticky".into(), subscription.encode(1))],
            new_id: format!("classic-{}", ticket.0).into(),
            new_consumer_id: format!("consumer-{}", ticket.0).into(),
            must_know_id: false,
            can_skip_assignment: true,
        };
        let mut out = Effects::default();
        self.shard.join(self.now(), &group(), join, &mut out);
        self.done(out);
        self.pass(3_000);
        match self.answer(ticket) {
            GroupResponse::Join(joined) => joined,
            other => panic!("expected a JoinGroup response, got {other:?}"),
        }
    }

    pub(super) fn sync(
        &mut self,
        joined: &JoinGroupResponse,
        shares: &[(&Text, &[i32])],
    ) -> Result<Vec<i32>, ErrorCode> {
        let ticket = self.ticket();
        let share = |partitions: &[i32]| -> Bytes {
            let topics = vec![TopicPartitions {
                topic: "t".into(),
                partitions: partitions.to_vec(),
            }];
            Assignment {
                topics,
                user_data: None,
            }
            .encode(1)
        };
        let sync = SyncRequest {
            ticket,
            member: of(joined),
            protocol_type: joined.protocol_type.clone(),
            protocol_name: joined.protocol_name.clone(),
            assignments: shares
                .iter()
                .map(|(id, partitions)| ((*id).clone(), share(partitions)))
                .collect(),
        };
        let mut out = Effects::default();
        self.shard.sync(self.now(), &group(), sync, &mut out);
        self.done(out);
        match self.answer(ticket) {
            GroupResponse::Sync(told) if told.error_code == ErrorCode::NONE => {
                Ok(Assignment::decode(told.assignment)
                    .unwrap()
                    .topics
                    .into_iter()
                    .flat_map(|it| it.partitions)
                    .collect())
            }
            GroupResponse::Sync(told) => Err(told.error_code),
            other => panic!("expected a SyncGroup response, got {other:?}"),
        }
    }

    pub(super) fn classic_heartbeat(&mut self, joined: &JoinGroupResponse) -> ErrorCode {
        let ticket = self.ticket();
        let mut out = Effects::default();
        self.shard
            .heartbeat(self.now(), &group(), ticket, &of(joined), &mut out);
        self.done(out);
        self.code(ticket)
    }
}

pub(super) fn of(joined: &JoinGroupResponse) -> MemberIdentity {
    MemberIdentity {
        member_id: joined.member_id.clone(),
        instance_id: None,
        generation: joined.generation_id,
    }
}

pub(super) fn now(ms: u64) -> Now {
    Now {
        moment: Moment(ms),
        wall: Timestamp(1_700_000_000_000 + i64::try_from(ms).unwrap()),
    }
}

pub(super) fn load(committed: &LastValues, ms: u64, topics: &Arc<TestTopics>) -> GroupShard {
    let topics = Arc::clone(topics);
    let (shard, unreadable) = GroupShard::load(committed, Limits::default(), now(ms), topics);
    assert!(unreadable.is_empty(), "{unreadable:?}");
    shard
}

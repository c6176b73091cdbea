//! Tests the classic protocol from the members' point of view.

use bytes::Bytes;
use ottla_base::ids::{Offset, PartitionIndex, Timestamp};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use ottla_protocol::value::Text;

use super::classic::{JoinRequest, MemberIdentity, State, SyncRequest};
use super::offsets::OffsetCommit;
use super::record::{CommittedOffset, GroupValue, MemberValue, Phase, group_key};
use super::shard::GroupShard;
use super::test_topics::TestTopics;
use super::{Effects, GroupResponse, Limits, Moment, Now, Ticket};
use crate::last_values::LastValues;
use crate::shard::Shard;

const SESSION_MS: u64 = 10_000;
const REBALANCE_MS: u64 = 60_000;
const DELAY_MS: u64 = 3_000;

/// A test coordinator with a manual clock, its committed records and its undelivered responses.
struct Harness {
    shard: GroupShard,
    committed: LastValues,
    now: u64,
    next_ticket: u64,
    next_id: u64,
    answers: Vec<(Ticket, GroupResponse)>,
}

/// The parameters with which a test member joins.
#[derive(Clone)]
struct JoinParams {
    id: Text,
    instance: Option<&'static str>,
    protocols: Vec<(&'static str, &'static str)>,
    kind: &'static str,
    old_client: bool,
}

fn new() -> JoinParams {
    let protocols = vec![("range", "topics")];
    JoinParams {
        id: Text::default(),
        instance: None,
        protocols,
        kind: "consumer",
        old_client: true,
    }
}

fn fixed(instance: &'static str) -> JoinParams {
    JoinParams {
        instance: Some(instance),
        ..new()
    }
}

fn again(id: &Text) -> JoinParams {
    JoinParams {
        id: id.clone(),
        ..new()
    }
}

fn group() -> Text {
    Text::from("g")
}

impl Harness {
    fn new() -> Self {
        let committed = LastValues::default();
        let shard = load(&committed, 0);
        Self {
            shard,
            committed,
            now: 0,
            next_ticket: 0,
            next_id: 0,
            answers: Vec::new(),
        }
    }

    fn now(&self) -> Now {
        now(self.now)
    }

    fn ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        Ticket(self.next_ticket)
    }

    /// Commits the records in `out` and delivers its responses.
    fn done(&mut self, mut out: Effects) {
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
    }

    fn pass(&mut self, ms: u64) {
        self.now += ms;
        self.done(Effects::default());
    }

    /// Simulates a coordinator failover by reloading the shard from the committed records.
    fn take_over(&mut self) {
        self.shard = load(&self.committed, self.now);
        self.answers.clear();
    }

    fn join(&mut self, how: JoinParams) -> Ticket {
        let ticket = self.ticket();
        self.next_id += 1;
        let join = JoinRequest {
            ticket,
            member_id: how.id,
            instance_id: how.instance.map(Text::from),
            client_id: Text::from("client"),
            client_host: Text::from("/127.0.0.1"),
            session_timeout_ms: i32::try_from(SESSION_MS).unwrap(),
            rebalance_timeout_ms: i32::try_from(REBALANCE_MS).unwrap(),
            protocol_type: Text::from(how.kind),
            protocols: how
                .protocols
                .iter()
                .map(|(name, says)| (Text::from(*name), Bytes::from_static(says.as_bytes())))
                .collect(),
            new_id: Text::from(format!("member-{}", self.next_id)),
            new_consumer_id: Text::from(format!("consumer-{}", self.next_id)),
            must_know_id: !how.old_client,
            can_skip_assignment: true,
        };
        let mut out = Effects::default();
        self.shard.join(self.now(), &group(), join, &mut out);
        self.done(out);
        ticket
    }

    fn answer(&mut self, ticket: Ticket) -> Option<GroupResponse> {
        let at = self
            .answers
            .iter()
            .position(|(waiting, _)| *waiting == ticket)?;
        Some(self.answers.remove(at).1)
    }

    fn joined(&mut self, ticket: Ticket) -> JoinGroupResponse {
        match self.answer(ticket) {
            Some(GroupResponse::Join(response)) => response,
            other => panic!("expected a JoinGroup response, got {other:?}"),
        }
    }

    fn sync(&mut self, joined: &JoinGroupResponse, shares: &[(&Text, &'static str)]) -> Ticket {
        let ticket = self.ticket();
        let sync = SyncRequest {
            ticket,
            member: of(joined),
            protocol_type: joined.protocol_type.clone(),
            protocol_name: joined.protocol_name.clone(),
            assignments: shares
                .iter()
                .map(|(id, share)| ((*id).clone(), Bytes::from_static(share.as_bytes())))
                .collect(),
        };
        let mut out = Effects::default();
        self.shard.sync(self.now(), &group(), sync, &mut out);
        self.done(out);
        ticket
    }

    fn synced(&mut self, ticket: Ticket) -> SyncGroupResponse {
        match self.answer(ticket) {
            Some(GroupResponse::Sync(response)) => response,
            other => panic!("expected a SyncGroup response, got {other:?}"),
        }
    }

    fn heartbeat(&mut self, member: &MemberIdentity) -> ErrorCode {
        let ticket = self.ticket();
        let mut out = Effects::default();
        self.shard
            .heartbeat(self.now(), &group(), ticket, member, &mut out);
        self.done(out);
        self.code(ticket)
    }

    fn code(&mut self, ticket: Ticket) -> ErrorCode {
        match self.answer(ticket) {
            Some(GroupResponse::Code(code)) => code,
            other => panic!("expected an error code, got {other:?}"),
        }
    }

    fn leave(&mut self, id: &Text, instance: Option<&'static str>) -> ErrorCode {
        let ticket = self.ticket();
        let mut out = Effects::default();
        let members = [(id.clone(), instance.map(Text::from))];
        self.shard
            .leave(self.now(), &group(), ticket, &members, &mut out);
        self.done(out);
        match self.answer(ticket) {
            Some(GroupResponse::Left(Some(codes))) => codes[0],
            other => panic!("expected a LeaveGroup response, got {other:?}"),
        }
    }

    fn commit(&mut self, member: &MemberIdentity, offset: i64) -> ErrorCode {
        let ticket = self.ticket();
        let committed = CommittedOffset {
            offset: Offset(offset),
            leader_epoch: -1,
            metadata: Text::default(),
            at: Timestamp(0),
            expires: None,
            topic: None,
        };
        let offsets = vec![(Text::from("t"), PartitionIndex(0), committed)];
        let commit = OffsetCommit {
            ticket,
            member: member.clone(),
            offsets,
            knows_member_epochs: true,
        };
        let mut out = Effects::default();
        self.shard
            .commit_offsets(self.now(), &group(), commit, &mut out);
        self.done(out);
        self.code(ticket)
    }

    fn state(&self) -> State {
        let name = self
            .shard
            .describe(&group())
            .expect("the group exists")
            .group_state;
        let all = [
            State::Empty,
            State::Preparing,
            State::Completing,
            State::Stable,
        ];
        all.into_iter()
            .find(|state| name == state.name())
            .expect("the state name is known")
    }

    /// Creates a stable group from `members`, with the first member as the leader.
    fn stable(&mut self, members: &[JoinParams]) -> Vec<JoinGroupResponse> {
        let tickets: Vec<Ticket> = members.iter().map(|how| self.join(how.clone())).collect();
        self.pass(DELAY_MS);
        self.pass(DELAY_MS);
        let joined: Vec<JoinGroupResponse> = tickets
            .into_iter()
            .map(|ticket| self.joined(ticket))
            .collect();
        self.sync_all(&joined);
        joined
    }

    /// Sends SyncGroup for every member, with the leader supplying the assignments.
    fn sync_all(&mut self, joined: &[JoinGroupResponse]) {
        let (leader, others): (Vec<_>, Vec<_>) =
            joined.iter().partition(|it| it.leader == it.member_id);
        assert!(
            leader.len() == 1 && joined.iter().all(|it| it.error_code == ErrorCode::NONE),
            "{joined:?}"
        );
        let waiting: Vec<Ticket> = others.iter().map(|it| self.sync(it, &[])).collect();
        let shares: Vec<(&Text, &'static str)> =
            joined.iter().map(|it| (&it.member_id, "a share")).collect();
        let ticket = self.sync(leader[0], &shares);
        for ticket in waiting.into_iter().chain([ticket]) {
            assert_eq!(self.synced(ticket).assignment, "a share");
        }
        assert_eq!(self.state(), State::Stable);
    }
}

fn now(ms: u64) -> Now {
    Now {
        moment: Moment(ms),
        wall: Timestamp(1_700_000_000_000 + i64::try_from(ms).unwrap()),
    }
}

fn load(committed: &LastValues, ms: u64) -> GroupShard {
    let (shard, unreadable) =
        GroupShard::load(committed, Limits::default(), now(ms), TestTopics::new(&[]));
    assert!(unreadable.is_empty(), "{unreadable:?}");
    shard
}

fn of(joined: &JoinGroupResponse) -> MemberIdentity {
    MemberIdentity {
        member_id: joined.member_id.clone(),
        instance_id: None,
        generation: joined.generation_id,
    }
}

#[test]
fn members_join_sync_and_stay_in_the_group_while_they_heartbeat() {
    let mut kit = Harness::new();
    let joined = kit.stable(&[new(), new(), new()]);
    assert!(
        joined
            .iter()
            .all(|it| it.generation_id == 1 && it.protocol_name.as_deref() == Some("range"))
    );
    let leader = joined
        .iter()
        .find(|it| !it.members.is_empty())
        .expect("the leader receives the member list");
    assert_eq!(
        (leader.members.len(), &leader.leader),
        (3, &leader.member_id)
    );
    for _ in 0..10 {
        kit.pass(SESSION_MS - 1);
        assert!(
            joined
                .iter()
                .all(|it| kit.heartbeat(&of(it)) == ErrorCode::NONE)
        );
    }
}

#[test]
fn new_members_extend_the_initial_rebalance_delay_up_to_the_rebalance_timeout() {
    let mut kit = Harness::new();
    let first = kit.join(new());
    let mut waited = 0;
    while kit.answers.is_empty() {
        kit.join(new());
        kit.pass(DELAY_MS);
        waited += DELAY_MS;
        assert!(waited <= REBALANCE_MS);
    }
    assert_eq!(
        waited, REBALANCE_MS,
        "each new member extends the initial delay"
    );
    assert_eq!(kit.joined(first).generation_id, 1);
}

#[test]
fn a_first_join_returns_member_id_required_with_the_id_to_use() {
    let mut kit = Harness::new();
    let how = JoinParams {
        old_client: false,
        ..new()
    };
    let ticket = kit.join(how.clone());
    let told = kit.joined(ticket);
    assert_eq!(
        (told.error_code, told.member_id.as_str()),
        (ErrorCode::MEMBER_ID_REQUIRED, "member-1")
    );
    let ticket = kit.join(JoinParams {
        id: told.member_id.clone(),
        ..how
    });
    kit.pass(DELAY_MS);
    assert_eq!(kit.joined(ticket).member_id, told.member_id);
    let ticket = kit.join(again(&Text::from("nobody")));
    assert_eq!(kit.joined(ticket).error_code, ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn a_pending_member_id_delays_a_rebalance_only_until_its_session_expires() {
    let mut kit = Harness::new();
    let joined = kit.stable(&[new()]);
    let ticket = kit.join(JoinParams {
        old_client: false,
        ..new()
    });
    kit.joined(ticket);
    let ticket = kit.join(JoinParams {
        protocols: vec![("range", "others")],
        ..again(&joined[0].member_id)
    });
    assert_eq!(
        kit.answer(ticket),
        None,
        "the rebalance waits for the pending member ID"
    );
    kit.pass(SESSION_MS);
    assert_eq!(kit.joined(ticket).generation_id, 2);
}

#[test]
fn a_new_member_forces_all_members_to_rejoin() {
    let mut kit = Harness::new();
    let joined = kit.stable(&[new(), new()]);
    let third = kit.join(new());
    assert_eq!(kit.state(), State::Preparing);
    assert!(
        joined
            .iter()
            .all(|it| kit.heartbeat(&of(it)) == ErrorCode::REBALANCE_IN_PROGRESS)
    );
    assert_eq!(
        kit.commit(&of(&joined[0]), 5),
        ErrorCode::NONE,
        "a member may commit before it rejoins"
    );
    let tickets: Vec<Ticket> = joined
        .iter()
        .map(|it| kit.join(again(&it.member_id)))
        .collect();
    let all: Vec<_> = tickets
        .into_iter()
        .chain([third])
        .map(|ticket| kit.joined(ticket))
        .collect();
    assert!(all.iter().all(|it| it.generation_id == 2));
    assert_eq!(
        kit.commit(&of(&all[0]), 6),
        ErrorCode::REBALANCE_IN_PROGRESS,
        "the assignments are not known yet"
    );
    kit.sync_all(&all);
    assert_eq!(
        kit.heartbeat(&of(&joined[0])),
        ErrorCode::ILLEGAL_GENERATION
    );
    assert_eq!(
        kit.commit(&of(&joined[0]), 7),
        ErrorCode::ILLEGAL_GENERATION,
        "zombie-commit"
    );
}

#[test]
fn a_member_is_removed_after_its_session_timeout_or_rebalance_timeout() {
    let mut kit = Harness::new();
    let joined = kit.stable(&[new(), new()]);
    kit.pass(SESSION_MS / 2);
    kit.heartbeat(&of(&joined[0]));
    kit.pass(SESSION_MS / 2);
    assert_eq!(
        kit.heartbeat(&of(&joined[1])),
        ErrorCode::UNKNOWN_MEMBER_ID,
        "the session expired"
    );
    let mut stay = joined[0].clone();
    let ticket = kit.join(again(&stay.member_id));
    stay = kit.joined(ticket);
    assert_eq!(stay.generation_id, 2);
    kit.sync_all(std::slice::from_ref(&stay));
    let other = kit.join(new());
    for _ in 0..REBALANCE_MS / 5_000 {
        assert_eq!(kit.answer(other), None);
        assert_eq!(kit.heartbeat(&of(&stay)), ErrorCode::REBALANCE_IN_PROGRESS);
        kit.pass(5_000);
    }
    let other = kit.joined(other);
    assert_eq!(
        (other.generation_id, other.members.len()),
        (3, 1),
        "the old member never rejoined"
    );
    assert_eq!(kit.heartbeat(&of(&stay)), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn a_member_that_joins_but_never_sends_sync_group_is_removed() {
    let mut kit = Harness::new();
    let tickets = [kit.join(new()), kit.join(new())];
    kit.pass(DELAY_MS);
    kit.pass(DELAY_MS);
    let joined = tickets.map(|ticket| kit.joined(ticket));
    let (leader, other) = if joined[0].members.is_empty() {
        (1, 0)
    } else {
        (0, 1)
    };
    let ticket = kit.sync(&joined[leader], &[]);
    kit.synced(ticket);
    for _ in 0..REBALANCE_MS / 5_000 {
        kit.heartbeat(&of(&joined[leader]));
        kit.heartbeat(&of(&joined[other]));
        kit.pass(5_000);
    }
    assert_eq!(
        kit.heartbeat(&of(&joined[leader])),
        ErrorCode::REBALANCE_IN_PROGRESS
    );
    assert_eq!(
        kit.heartbeat(&of(&joined[other])),
        ErrorCode::UNKNOWN_MEMBER_ID
    );
}

#[test]
fn a_member_leaves_immediately_and_the_group_is_empty_after_the_last_one() {
    let mut kit = Harness::new();
    let joined = kit.stable(&[new(), new()]);
    assert_eq!(kit.leave(&joined[0].member_id, None), ErrorCode::NONE);
    assert_eq!(
        kit.leave(&joined[0].member_id, None),
        ErrorCode::UNKNOWN_MEMBER_ID
    );
    let ticket = kit.join(again(&joined[1].member_id));
    let stay = kit.joined(ticket);
    assert_eq!((stay.generation_id, stay.members.len()), (2, 1));
    assert_eq!(kit.leave(&stay.member_id, None), ErrorCode::NONE);
    assert_eq!(kit.state(), State::Empty);
    let next = kit.stable(&[new()]);
    assert_eq!(next[0].generation_id, 4, "the empty group was generation 3");
}

#[test]
fn members_that_leave_in_one_request_are_persisted_in_one_record() {
    let mut kit = Harness::new();
    let joined = kit.stable(&[new(), new(), new()]);
    let leaving: Vec<_> = joined[..2]
        .iter()
        .map(|it| (it.member_id.clone(), None))
        .collect();
    let ticket = kit.ticket();
    let mut out = Effects::default();
    kit.shard
        .leave(kit.now(), &group(), ticket, &leaving, &mut out);
    kit.shard.end_turn(&mut out);
    assert_eq!(out.records.len(), 1);
    kit.done(out);
    kit.take_over();
    assert_eq!(kit.heartbeat(&of(&joined[0])), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(
        kit.heartbeat(&of(&joined[2])),
        ErrorCode::REBALANCE_IN_PROGRESS
    );
}

#[test]
fn a_large_group_is_written_once_per_round_as_its_members_leave() {
    const MEMBERS: usize = 3_000;
    const TURN: usize = 1_000;
    let mut kit = Harness::new();
    let member = |number| MemberValue {
        member_id: Text::from(format!("consumer-{number:04}")),
        group_instance_id: None,
        client_id: Text::from("client"),
        client_host: Text::from("/127.0.0.1"),
        rebalance_timeout: 60_000,
        session_timeout: 10_000,
        subscription: Bytes::from_static(&[7; 100]),
        assignment: Bytes::from_static(&[8; 100]),
    };
    let value = GroupValue {
        protocol_type: Text::from("consumer"),
        generation: 4,
        protocol: Some(Text::from("range")),
        leader: Some(Text::from("consumer-0000")),
        current_state_timestamp: 0,
        members: (0..MEMBERS).map(member).collect(),
        phase: 0,
    };
    let whole = value.clone().encode(Phase::Stable);
    kit.committed.put(&group_key(&group()), Some(&whole));
    kit.take_over();
    let mut written = 0;
    for turn in value.members.chunks(TURN) {
        let mut out = Effects::default();
        for member in turn {
            let ticket = kit.ticket();
            kit.shard.leave(
                kit.now(),
                &group(),
                ticket,
                &[(member.member_id.clone(), None)],
                &mut out,
            );
        }
        kit.shard.end_turn(&mut out);
        assert_eq!((out.records.len(), out.answers.len()), (1, turn.len()));
        written += out.records[0].bytes();
        kit.done(out);
        let left = kit.shard.describe(&group()).unwrap();
        kit.take_over();
        assert_eq!(
            kit.shard.describe(&group()).unwrap(),
            left,
            "the removals survive a failover"
        );
    }
    assert_eq!(kit.state(), State::Empty);
    // The three records hold two thirds, one third and none of the members, which adds up to about
    // one full group.
    assert!(
        written <= whole.len() + 1_000,
        "{written} bytes for a group of {}",
        whole.len()
    );
}

#[test]
fn a_static_member_rejoins_without_a_rebalance() {
    let mut kit = Harness::new();
    let joined = kit.stable(&[fixed("a"), fixed("b")]);
    for (number, instance) in ["a", "b"].into_iter().enumerate() {
        let before = &joined[number];
        let ticket = kit.join(fixed(instance));
        let back = kit.joined(ticket);
        assert_ne!(back.member_id, before.member_id);
        assert_eq!(
            (kit.state(), back.generation_id, back.error_code),
            (State::Stable, 1, ErrorCode::NONE)
        );
        assert_eq!(
            back.skip_assignment,
            before.leader == before.member_id,
            "{back:?}"
        );
        let mut old = of(before);
        old.instance_id = Some(Text::from(instance));
        assert_eq!(kit.heartbeat(&old), ErrorCode::FENCED_INSTANCE_ID);
        let ticket = kit.sync(&back, &[]);
        assert_eq!(kit.synced(ticket).assignment, "a share");
    }
    assert_eq!(
        kit.leave(&Text::default(), Some("a")),
        ErrorCode::NONE,
        "a member can be removed by instance ID"
    );
    assert_eq!(kit.state(), State::Preparing);
}

#[test]
fn a_static_member_id_replaced_during_a_rebalance_stays_invalid_after_failover() {
    let mut kit = Harness::new();
    let joined = kit.stable(&[fixed("one"), fixed("two")]);
    let former = of(&joined[0]);
    kit.join(new());
    assert_eq!(kit.commit(&former, 1), ErrorCode::NONE);
    kit.join(fixed("one"));
    assert_eq!(kit.commit(&former, 2), ErrorCode::UNKNOWN_MEMBER_ID);
    kit.take_over();
    assert_eq!(kit.commit(&former, 3), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn an_expired_member_stays_removed_after_coordinator_failover() {
    let mut kit = Harness::new();
    let joined = kit.stable(&[new(), new()]);
    let (silent, other) = (of(&joined[0]), of(&joined[1]));
    kit.pass(SESSION_MS / 2);
    assert_eq!(kit.heartbeat(&other), ErrorCode::NONE);
    kit.pass(SESSION_MS / 2 + 1);
    assert_eq!(kit.heartbeat(&other), ErrorCode::REBALANCE_IN_PROGRESS);
    assert_eq!(kit.commit(&silent, 1), ErrorCode::UNKNOWN_MEMBER_ID);
    kit.take_over();
    assert_eq!(kit.commit(&silent, 2), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn the_generation_survives_coordinator_failover_and_is_never_reused() {
    let mut kit = Harness::new();
    let joined = kit.stable(&[new(), new()]);
    kit.take_over();
    assert!(
        joined
            .iter()
            .all(|it| kit.heartbeat(&of(it)) == ErrorCode::NONE),
        "a failover causes no rebalance"
    );
    kit.pass(SESSION_MS - 1);
    assert!(
        joined
            .iter()
            .all(|it| kit.heartbeat(&of(it)) == ErrorCode::NONE),
        "a failover restarts all sessions"
    );

    let tickets: Vec<Ticket> = joined
        .iter()
        .map(|it| {
            kit.join(JoinParams {
                protocols: vec![("range", "new")],
                ..again(&it.member_id)
            })
        })
        .collect();
    let next: Vec<_> = tickets
        .into_iter()
        .map(|ticket| kit.joined(ticket))
        .collect();
    kit.take_over();
    assert_eq!(
        kit.state(),
        State::Completing,
        "dual-owner: the new generation must not reuse the previous generation's assignments"
    );
    let third = kit.join(new());
    let tickets: Vec<Ticket> = next
        .iter()
        .map(|it| kit.join(again(&it.member_id)))
        .collect();
    for ticket in tickets.into_iter().chain([third]) {
        assert_eq!(
            kit.joined(ticket).generation_id,
            3,
            "a generation is never reused"
        );
    }
}

#[test]
fn a_member_that_left_stays_removed_after_coordinator_failover() {
    let mut kit = Harness::new();
    let joined = kit.stable(&[new(), new()]);
    kit.leave(&joined[0].member_id, None);
    kit.take_over();
    assert_eq!(kit.heartbeat(&of(&joined[0])), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(
        kit.heartbeat(&of(&joined[1])),
        ErrorCode::REBALANCE_IN_PROGRESS
    );
    let ticket = kit.join(again(&joined[1].member_id));
    assert_eq!(kit.joined(ticket).generation_id, 2);
}

#[test]
fn the_group_selects_a_protocol_that_all_members_support() {
    let mut kit = Harness::new();
    let both = |first, second| JoinParams {
        protocols: vec![(first, "x"), (second, "y")],
        ..new()
    };
    let joined = kit.stable(&[
        both("range", "sticky"),
        both("sticky", "range"),
        both("sticky", "other"),
    ]);
    assert!(
        joined
            .iter()
            .all(|it| it.protocol_name.as_deref() == Some("sticky"))
    );
    for wrong in [
        JoinParams {
            protocols: vec![("range", "x")],
            ..new()
        },
        JoinParams {
            kind: "connect",
            ..both("sticky", "range")
        },
    ] {
        let ticket = kit.join(wrong);
        assert_eq!(
            kit.joined(ticket).error_code,
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL
        );
    }
    assert_eq!(
        kit.state(),
        State::Stable,
        "a rejected join does not affect the group"
    );
}

#[test]
fn a_non_member_can_commit_offsets_only_to_an_empty_group() {
    let mut kit = Harness::new();
    let non_member = MemberIdentity {
        generation: -1,
        ..MemberIdentity::default()
    };
    let unknown_member = MemberIdentity {
        member_id: Text::from("x"),
        generation: 3,
        instance_id: None,
    };
    assert_eq!(
        kit.commit(&unknown_member, 1),
        ErrorCode::GROUP_ID_NOT_FOUND
    );
    assert_eq!(kit.commit(&non_member, 1), ErrorCode::NONE);
    assert_eq!(kit.state(), State::Empty);
    // A consumer that uses manual partition assignment may still send a member ID, as Confluent's
    // clients do.
    let itself = MemberIdentity {
        member_id: Text::from("rdkafka"),
        ..non_member.clone()
    };
    let instance = MemberIdentity {
        instance_id: Some(Text::from("i")),
        ..itself.clone()
    };
    assert_eq!(
        (kit.commit(&itself, 2), kit.commit(&instance, 3)),
        (ErrorCode::NONE, ErrorCode::NONE)
    );
    kit.take_over();
    assert_eq!(
        kit.state(),
        State::Empty,
        "a group with committed offsets survives a failover"
    );
    assert_eq!(kit.commit(&itself, 4), ErrorCode::NONE);
    let joined = kit.stable(&[new()]);
    assert_eq!(kit.commit(&non_member, 2), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(kit.commit(&itself, 2), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(kit.commit(&unknown_member, 2), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(kit.commit(&of(&joined[0]), 2), ErrorCode::NONE);
}

//! Tests the coordinator runtime outside of a broker.

use bytes::Bytes;
use futures::FutureExt;
use ottla_base::ids::{PartitionIndex, Timestamp, TopicId};
use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_replica::test_kit;
use ottla_state::groups::classic::MemberIdentity;
use ottla_state::groups::record::{GroupValue, MemberValue, Phase, group_key};
use ottla_state::groups::shard::GroupShard;
use ottla_state::groups::{Effects, GroupResponse, Limits, Setup, TopicInfo, Topics};
use ottla_state::partition::PartitionState;

use super::*;
use crate::GroupCoordinators;

const NOW: Now = Now {
    moment: Moment(0),
    wall: Timestamp(0),
};

struct NoTopics;

impl Topics for NoTopics {
    fn version(&self) -> u64 {
        0
    }

    fn find(&self, _name: &str) -> Option<TopicInfo> {
        None
    }

    fn name(&self, _id: TopicId) -> Option<Text> {
        None
    }

    fn names(&self) -> Vec<Text> {
        Vec::new()
    }

    fn names_since(&self, _: u64) -> Option<Vec<Text>> {
        Some(Vec::new())
    }
}

fn setup() -> Setup {
    Setup {
        limits: Limits::default(),
        topics: Arc::new(NoTopics),
    }
}

#[tokio::test]
async fn offsets_are_not_expired_until_the_broker_has_caught_up_on_metadata() {
    let id = PartitionId {
        topic: TopicId([9; 16]),
        partition: PartitionIndex(0),
    };
    let coordinators = GroupCoordinators::new(None);
    let receiver = coordinators.open(id);
    // A fake coordinator that loaded its groups in term 2.
    let answers = async {
        let (mut asked, values) = (0, LastValues::default());
        let mut groups = GroupShard::load(&values, Limits::default(), NOW, Arc::new(NoTopics)).0;
        while let Some(request) = {
            receiver.wait().await;
            receiver.next_if(|_| true)
        } {
            asked += 1;
            let mut out = Effects::default();
            let mut turn = CoordinatorRound {
                shard: &mut groups,
                committed: &values,
                now: NOW,
                term: Term(2),
                out: &mut out,
            };
            (request.work)(&mut turn, Ticket(asked));
            drop(request.tell.send(out.answers.remove(0).1));
        }
        asked
    };
    let expiry = async {
        let ready = std::future::ready;
        assert!(
            !coordinators
                .expire_offsets(None, ready(false), |_| panic!(
                    "topics must not be looked up after a failed catch-up"
                ))
                .await
        );
        assert!(
            coordinators
                .expire_offsets(None, ready(true), |_| None)
                .await
        );
        coordinators.stop(id);
    };
    let (asked, ()) = futures::join!(answers, expiry);
    assert_eq!(
        asked, 3,
        "expected two term queries and one expiration request"
    );
}

#[tokio::test]
async fn a_pending_request_does_not_keep_a_stopped_coordinator_running() {
    let id = PartitionId {
        topic: TopicId([9; 16]),
        partition: PartitionIndex(0),
    };
    let coordinators = GroupCoordinators::new(None);
    let receiver = coordinators.open(id);
    let mut asked = Box::pin(coordinators.call(id, false, Box::new(|_, _| ())));
    assert_eq!(asked.as_mut().now_or_never(), None);
    let request = receiver.next_if(|_| true).expect("a request was queued");
    coordinators.stop(id);
    assert!(
        receiver.is_closed(),
        "stopping the coordinator should close its queue"
    );
    drop(request);
    assert_eq!(asked.await, Err(CoordinatorError::NotCommitted));
}

/// Creates a coordinator task that has no replica.
fn task() -> Task<GroupShard> {
    Task {
        replica: Weak::new(),
        delivery_source: None,
        clock: Arc::new(ottla_base::clock::SystemClock),
        disk: Arc::new(MemDisk::inline()),
        setup: setup(),
        tamper: None,
        began: Instant::now(),
        term: Term(1),
        next_ticket: 0,
    }
}

#[tokio::test(start_paused = true)]
async fn the_shared_timer_follows_the_current_deadline() {
    let (task, receiver) = (task(), RequestReceiver::new(RequestQueue::new()));
    let mut timer = pin!(sleep_until(task.began));
    let mut is_due = |deadline: Option<u64>| {
        task.wait(&receiver, timer.as_mut(), deadline.map(Moment))
            .now_or_never()
            .is_some()
    };
    assert!(!is_due(Some(1_000)));
    assert!(!is_due(Some(5_000)));
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!is_due(Some(5_000)), "the deadline was postponed");
    assert!(!is_due(Some(3_000)));
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!is_due(None), "the deadline was removed");
    assert!(is_due(Some(3_000)), "the deadline was moved forward");
    assert!(!is_due(Some(5_000)), "an expired timer can be reused");
}

#[tokio::test(start_paused = true)]
async fn a_member_is_not_expired_while_its_heartbeat_is_queued() {
    let mut committed = LastValues::default();
    let member = MemberValue {
        member_id: "m".into(),
        group_instance_id: None,
        client_id: Text::default(),
        client_host: Text::default(),
        rebalance_timeout: 10_000,
        session_timeout: 10_000,
        subscription: Bytes::new(),
        assignment: Bytes::new(),
    };
    let group = GroupValue {
        protocol_type: "consumer".into(),
        generation: 1,
        protocol: Some("range".into()),
        leader: Some("m".into()),
        current_state_timestamp: 0,
        members: vec![member],
        phase: 0,
    };
    committed.put(&group_key(&"g".into()), Some(&group.encode(Phase::Stable)));
    let mut task = task();
    let mut shard = GroupShard::load(
        &committed,
        task.setup.limits,
        task.now(),
        Arc::new(NoTopics),
    )
    .0;
    let coordinators = GroupCoordinators::new(None);
    let id = PartitionId {
        topic: TopicId([9; 16]),
        partition: PartitionIndex(0),
    };
    let receiver = coordinators.open(id);
    let mut turn = |receiver: &RequestReceiver<GroupShard>| {
        let (mut waiting, mut out) = (PendingResponses::new(), Effects::default());
        task.run_round(&committed, &mut shard, receiver, &mut waiting, &mut out);
        send_responses(&mut waiting, out.answers);
        shard.sizes().map(|(_, members)| members).sum::<usize>()
    };
    tokio::time::advance(Duration::from_secs(9)).await;
    // Each request is large enough to fill a round.
    for number in 0..40_u8 {
        let work: Work<GroupShard> = Box::new(move |turn, ticket| {
            let value = Some(vec![0; ROUND_BYTES_MAX].into());
            turn.out.records.push(Record {
                key: vec![number].into(),
                value,
            });
            turn.out.respond(ticket, ErrorCode::NONE);
        });
        assert_eq!(
            Box::pin(coordinators.call(id, false, work))
                .as_mut()
                .now_or_never(),
            None
        );
    }
    let beat: Work<GroupShard> = Box::new(|turn, ticket| {
        let member = MemberIdentity {
            member_id: "m".into(),
            instance_id: None,
            generation: 1,
        };
        turn.shard
            .heartbeat(turn.now, &"g".into(), ticket, &member, turn.out);
    });
    let mut beat = Box::pin(coordinators.call(id, false, beat));
    assert_eq!(beat.as_mut().now_or_never(), None);
    tokio::time::advance(Duration::from_secs(5)).await;
    for number in 0..40 {
        assert_eq!(
            turn(&receiver),
            1,
            "the member was expired in round {number}"
        );
    }
    assert_eq!(
        (turn(&receiver), beat.await),
        (1, Ok(GroupResponse::Code(ErrorCode::NONE)))
    );
    tokio::time::advance(Duration::from_secs(10)).await;
    assert_eq!(
        turn(&receiver),
        0,
        "the member should expire without heartbeats"
    );
}

#[tokio::test(start_paused = true)]
async fn groups_are_not_reloaded_when_the_lease_lapses_within_a_term() {
    let fresh = PartitionState::coordinator();
    let life = test_kit::open(MemDisk::inline(), test_kit::config(&[]), fresh).await;
    let (replica, threads) = (&life.replica, MemDisk::queued());
    let coordinators = GroupCoordinators::new(None);
    let (clock, disk) = (
        Arc::new(ottla_base::clock::SystemClock),
        Arc::new(threads.clone()),
    );
    let task = coordinators.start(replica, clock, disk, setup(), None);
    let task = tokio::spawn(task);
    let ask = || {
        coordinators.call(
            replica.id(),
            false,
            Box::new(|turn, ticket| turn.out.respond(ticket, ErrorCode::NONE)),
        )
    };
    let term = replica.term();
    assert!(term.is_some());
    // Loading takes two disk jobs: one reads the groups and one builds the shard.
    for _ in 0..2 {
        while threads.waiting_jobs() == 0 {
            tokio::time::sleep(LEASE_PAUSE).await;
        }
        replica.serves(None);
        assert!(threads.run_next());
    }
    assert_eq!(
        ask().await,
        Err(CoordinatorError::NotCommitted),
        "requests should fail without a lease"
    );
    replica.serves(term);
    let mut asked = Box::pin(ask());
    let answer = loop {
        if let Some(answer) = asked.as_mut().now_or_never() {
            break answer;
        }
        assert_eq!(
            threads.waiting_jobs(),
            0,
            "the groups should not be reloaded"
        );
        tokio::time::sleep(LEASE_PAUSE).await;
    };
    assert_eq!(answer, Ok(GroupResponse::Code(ErrorCode::NONE)));
    coordinators.stop_all();
    task.await.expect("the coordinator task should not panic");
}

#[tokio::test(start_paused = true)]
async fn a_round_is_not_committed_in_a_later_term() {
    let fresh = PartitionState::coordinator();
    let life = test_kit::open(MemDisk::inline(), test_kit::config(&[]), fresh).await;
    let replica = &life.replica;
    let commit = |term: Term| async move {
        let (task, mut waiting) = (Task { term, ..task() }, PendingResponses::new());
        let receiver = RequestReceiver::new(RequestQueue::new());
        let records = vec![Record {
            key: vec![1_u8].into(),
            value: None,
        }];
        task.commit(replica, records, Purpose::Records, &mut waiting, &receiver)
            .await
    };
    let old = replica.term().unwrap();
    let new = old.next().next();

    // The batch stays queued while the replica loses and regains its leadership.
    let election = replica.change_membership(async {
        replica.group().raise_term(old.next()).await;
        while replica.term_to_propose() != Some(new) {
            tokio::time::sleep(LEASE_PAUSE).await;
        }
    });
    let election = tokio::time::timeout(Duration::from_secs(60), election);
    let (elected, is_committed) = futures::join!(election, commit(old));
    elected.expect("the only voter should be elected again");
    assert!(!is_committed, "the round belongs to an earlier term");
    assert_eq!(replica.log().state().log_end_offset.0, 0);
    assert!(commit(new).await);
}

#[tokio::test(start_paused = true)]
async fn after_a_panic_while_loading_groups_the_coordinator_survives_and_rejects_requests() {
    // This is not a coordinator state machine, so loading groups from it panics.
    let fresh = PartitionState::default();
    let life = test_kit::open(MemDisk::inline(), test_kit::config(&[]), fresh).await;
    let coordinators = GroupCoordinators::new(None);
    let (clock, disk) = (
        Arc::new(ottla_base::clock::SystemClock),
        Arc::new(MemDisk::inline()),
    );
    let task = coordinators.start(&life.replica, clock, disk, setup(), None);
    let task = tokio::spawn(task);
    for _ in 0..20 {
        let asked = coordinators
            .call(
                life.replica.id(),
                false,
                Box::new(|_, _| panic!("no request should be processed")),
            )
            .await;
        assert_eq!(
            asked,
            Err(CoordinatorError::NotCommitted),
            "the task should keep running and reject requests"
        );
    }
    coordinators.stop_all();
    task.await.expect("the coordinator task should not panic");
}

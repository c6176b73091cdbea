//! Tests share groups with wrong requests, failing workers and extreme sizes.

use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ShareGroupDescribeRequest;
use ottla_protocol::record::{BatchBuilder, NewRecord};

use crate::apis::share_kit::*;
use crate::apis::transactions_kit::until;

#[test]
fn a_wrong_session_epoch_is_rejected_and_leaves_the_session_and_its_locks() {
    let (server, mut admin) = start("");
    admin.write("a b");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    let accept_first = |worker: &mut Worker| worker.try_acknowledge(&[(0..=0, &[ACCEPT])]);
    worker.session_epoch = 1;
    assert_eq!(
        accept_first(&mut worker),
        ErrorCode::SHARE_SESSION_NOT_FOUND
    );
    worker.session_epoch = 0;
    worker.expect(&attempt(1, 0..2));
    worker.expect_nothing();

    let next = worker.session_epoch;
    for wrong in [next - 1, next + 1, i32::MAX, i32::MIN] {
        let mut request = worker.fetch_request(1);
        request.share_session_epoch = wrong;
        let codes = (worker.client.ask(&request).error_code, {
            worker.session_epoch = wrong;
            accept_first(&mut worker)
        });
        let expected = ErrorCode::INVALID_SHARE_SESSION_EPOCH;
        assert_eq!(codes, (expected, expected), "epoch {wrong}");
        worker.session_epoch = next;
    }
    worker.acknowledge(0..=1, ACCEPT);
    assert_eq!(admin.progress(), (2, 0));
}

#[test]
fn invalid_acknowledgements_fail_as_a_whole_and_change_nothing() {
    let (server, mut admin) = start("");
    admin.write("a b c d e f");
    let mut one = Worker::join(server.address(), GROUP, "one");
    let mut other = Worker::join(server.address(), GROUP, "other");
    assert_eq!(acquired(&one.acquire(4)), attempt(1, 0..4));
    other.expect(&attempt(1, 4..6));

    let (state, request) = (ErrorCode::INVALID_RECORD_STATE, ErrorCode::INVALID_REQUEST);
    let accept: &[i8] = &[ACCEPT];
    let backward = std::ops::RangeInclusive::new(3, 1);
    let cases = [
        (
            "another member's",
            vec![(0..=0, accept), (4..=4, accept)],
            state,
        ),
        ("partly another member's", vec![(0..=5, accept)], state),
        (
            "another member's renewal",
            vec![(4..=4, &[RENEW][..])],
            state,
        ),
        (
            "one shared offset",
            vec![(0..=1, accept), (1..=2, accept)],
            state,
        ),
        (
            "a larger overlap",
            vec![(0..=2, accept), (1..=3, accept)],
            request,
        ),
        (
            "descending ranges",
            vec![(2..=3, accept), (0..=1, accept)],
            request,
        ),
        ("a backward range", vec![(backward, accept)], request),
        (
            "never acquired",
            vec![(0..=0, accept), (9..=9, accept)],
            request,
        ),
        ("an unknown type", vec![(0..=1, &[ACCEPT, 5][..])], request),
        ("a negative type", vec![(0..=0, &[-1][..])], request),
        ("no type", vec![(0..=1, &[][..])], request),
        (
            "too few types",
            vec![(0..=2, &[ACCEPT, ACCEPT][..])],
            request,
        ),
    ];
    for (what, ranges, expected) in cases {
        assert_eq!(one.try_acknowledge(&ranges), expected, "{what}");
    }
    for range in [0..=i64::MAX, i64::MIN..=i64::MAX, i64::MAX..=i64::MAX] {
        for types in [accept, &[ACCEPT, ACCEPT]] {
            let code = one.try_acknowledge(&[(range.clone(), types)]);
            assert!([state, request].contains(&code), "{range:?}: {code}");
        }
    }

    assert_eq!(admin.describe(GROUP).in_flight, 6);
    one.acknowledge(0..=3, ACCEPT);
    other.acknowledge(4..=5, ACCEPT);
    assert_eq!(admin.progress(), (6, 0));
}

#[test]
fn an_expired_lock_goes_to_another_worker_and_cannot_be_acknowledged() {
    let (server, mut admin) = start(SHORT_LOCK);
    admin.write("a");
    let mut slow = Worker::join(server.address(), GROUP, "slow");
    slow.expect(&[(0, 1)]);
    admin.configure(GROUP, "share.record.lock.duration.ms=60000");

    let mut other = Worker::join(server.address(), GROUP, "other");
    other.expect(&[(0, 2)]);
    for kind in [ACCEPT, RELEASE, REJECT, RENEW] {
        let code = slow.try_acknowledge(&[(0..=0, &[kind])]);
        assert_eq!(code, ErrorCode::INVALID_RECORD_STATE, "type {kind}");
    }
    other.acknowledge(0..=0, ACCEPT);
    assert_eq!(admin.progress(), (1, 0));
}

#[test]
fn a_closed_connection_releases_its_locks_without_a_back_off() {
    let (server, mut admin) = start(LONG_BACKOFF);
    admin.write("a b");
    let mut idle = Worker::join(server.address(), GROUP, "idle");
    idle.expect(&attempt(1, 0..2));
    // An expired lock would be delayed by the back-off, so only the close can cause a redelivery.
    drop(idle);

    let mut polling = Worker::join(server.address(), GROUP, "polling");
    polling.expect(&attempt(2, 0..2));
    let mut request = polling.fetch_request(1);
    request.max_wait_ms = i32::MAX;
    polling.client.send(2, &request);
    drop(polling);

    Worker::join(server.address(), GROUP, "last").expect(&attempt(3, 0..2));
}

#[test]
fn closing_an_old_connection_leaves_the_session_that_replaced_its_own() {
    let (server, mut admin) = start("");
    admin.write("a");
    let mut old = Worker::join(server.address(), GROUP, "one");
    old.expect(&[(0, 1)]);
    let mut new = Worker::join(server.address(), GROUP, "one");
    new.expect_nothing();
    old.client.connection.half_close().read_to_close();

    new.acknowledge(0..=0, ACCEPT);
    assert_eq!(admin.progress(), (1, 0));
}

#[test]
fn a_worker_that_stops_heartbeating_is_removed_from_the_group() {
    let (server, mut admin) = start("share.session.timeout.ms=500 share.heartbeat.interval.ms=100");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    let request = ShareGroupDescribeRequest {
        group_ids: vec![GROUP.into()],
        ..Default::default()
    };
    let group = until(
        || admin.client.ask(&request).groups.remove(0),
        |group| group.members.is_empty(),
    );
    assert_eq!(group.group_state, "Empty");
    assert_eq!(worker.heartbeat().error_code, ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn a_poison_record_that_kills_its_workers_is_isolated_and_the_others_are_accepted() {
    let (server, mut admin) = start("");
    admin.write("a b c d e poison g h");
    let (mut accepted, mut attempts) = (Vec::new(), Vec::new());
    while attempts.len() < 5 || accepted.len() < 7 {
        let mut worker = Worker::join(server.address(), GROUP, "one");
        let held = acquired(&worker.acquire(500));
        if let Some((_, count)) = held.iter().find(|(offset, _)| *offset == 5) {
            attempts.push((*count, held.len()));
        } else {
            for (offset, _) in held {
                worker.acknowledge(offset..=offset, ACCEPT);
                accepted.push(offset);
            }
        }
        worker.client.connection.half_close().read_to_close();
        until(|| admin.describe(GROUP).in_flight, |it| *it == 0);
    }

    accepted.sort_unstable();
    assert_eq!(accepted, [0, 1, 2, 3, 4, 6, 7]);
    assert_eq!(attempts, [(1, 8), (2, 8), (3, 8), (4, 4), (5, 1)]);
    until(|| admin.progress(), |it| *it == (8, 0));
}

#[test]
fn one_stuck_record_does_not_stall_the_partition() {
    let (server, mut admin) = start("share.partition.max.record.locks=100");
    admin.client.produce(TOPIC, 0, 500, 1);
    let mut worker = Worker::join(server.address(), GROUP, "one");
    assert_eq!(acquired(&worker.acquire(1)), [(0, 1)]);

    let mut next = 1;
    while next < 500 {
        let held = acquired(&worker.acquire(500));
        let end = (next + 99).min(500);
        assert_eq!(held, attempt(1, next..end));
        worker.acknowledge(next..=end - 1, ACCEPT);
        next = end;
    }
    assert_eq!(admin.progress(), (0, 1));
}

#[test]
fn a_fetch_for_an_unknown_group_partition_or_topic_gets_a_partition_error() {
    let (server, mut admin) = start("");
    admin.write("a");
    let mut member = Worker::join(server.address(), GROUP, "one");
    for (group, partition) in [("unsubscribed", 0), (GROUP, 1), (GROUP, -1)] {
        let mut worker = Worker::connect(server.address(), group, "other");
        (worker.topic_id, worker.partition) = (member.topic_id, partition);
        let code = worker.fetch(1).error_code;
        assert_eq!(
            code,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            "{group}, {partition}"
        );
    }

    member.expect(&[(0, 1)]);
    admin.delete_topic(TOPIC);
    assert_eq!(member.fetch(1).error_code, ErrorCode::UNKNOWN_TOPIC_ID);
    let code = member.try_acknowledge(&[(0..=0, &[ACCEPT])]);
    assert_eq!(code, ErrorCode::UNKNOWN_TOPIC_ID);
}

#[test]
fn members_and_sessions_are_limited_until_one_ends() {
    let server = start_on(&MemDisk::inline(), |config| {
        (config.queues.members, config.queues.sessions) = (2, 1);
    });
    Admin::set_up(server.address(), "");
    let mut first = Worker::join(server.address(), GROUP, "first");
    let mut second = Worker::join(server.address(), GROUP, "second");
    let mut third = Worker::connect(server.address(), GROUP, "third");
    assert_eq!(
        third.heartbeat().error_code,
        ErrorCode::GROUP_MAX_SIZE_REACHED
    );
    first.expect_nothing();
    let open = second.fetch_request(1);
    let code = second.client.ask(&open).error_code;
    assert_eq!(code, ErrorCode::SHARE_SESSION_LIMIT_REACHED);

    first.leave();
    drop(first);
    assert_eq!(third.heartbeat().error_code, ErrorCode::NONE);
    until(|| second.client.ask(&open).error_code, |it| !it.is_error());
}

#[test]
fn too_many_waiting_keys_fill_only_the_look_ahead_of_their_group() {
    const BATCH_RECORDS: i64 = 10_000;
    let server = start_on(&MemDisk::inline(), |it| it.queues.waiting_records = 40_000);
    let mut admin = Admin::set_up(
        server.address(),
        "share.ordering=key share.schedule.enable=true",
    );
    let (timestamp, due) = (now_ms(), (now_ms() + HOUR_MS).to_string());
    for first in (0..5).map(|number| number * BATCH_RECORDS) {
        let mut batch = BatchBuilder::new(Compression::Lz4);
        for key in first..first + BATCH_RECORDS {
            batch.push(&NewRecord {
                timestamp,
                key: Some(&key.to_be_bytes()),
                value: None,
                headers: &[("ottla-deliver-at", Some(due.as_bytes()))],
            });
        }
        admin.append(0, batch.build());
    }

    let mut worker = Worker::join(server.address(), GROUP, "one");
    let fetch_and_scrape = || {
        worker.expect_nothing();
        gauge(&server, "look_ahead_full", GROUP)
    };
    until(fetch_and_scrape, |it| *it == Some(1.0));
    worker.expect_nothing();
    let state = admin.describe(GROUP);
    assert_eq!(state.lag, 50_000);
    assert_eq!(state.delayed, 20_000);
    assert!(state.problem.unwrap().contains("queues.waiting_records"));

    admin.configure("plain", "share.auto.offset.reset=earliest");
    let mut other = Worker::join(server.address(), "plain", "one");
    assert_eq!(acquired(&other.acquire(3)), attempt(1, 0..3));
    assert_eq!(gauge(&server, "look_ahead_full", "plain"), Some(0.0));
}

#[test]
fn a_topic_has_at_most_a_thousand_groups_and_they_keep_working() {
    let (server, mut admin) = start("");
    admin.write("a b");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    for number in 1..1_000 {
        assert_eq!(admin.reset(&format!("group-{number}"), 1), ErrorCode::NONE);
    }
    assert_eq!(admin.reset("extra", 0), ErrorCode::POLICY_VIOLATION);
    let code = Worker::connect(server.address(), "another", "one")
        .heartbeat()
        .error_code;
    assert_eq!(code, ErrorCode::POLICY_VIOLATION);
    assert_eq!(admin.delete_group("another"), ErrorCode::GROUP_ID_NOT_FOUND);

    worker.expect(&attempt(1, 0..2));
    worker.acknowledge(0..=1, ACCEPT);
    Worker::join(server.address(), "group-999", "one").expect(&[(1, 1)]);
    assert_eq!(admin.delete_group("group-1"), ErrorCode::NONE);
    assert_eq!(admin.reset("extra", 0), ErrorCode::NONE);
}

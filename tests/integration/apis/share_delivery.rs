//! Tests that ready records reach idle workers, and that workers keep the records that they hold.

use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::share_fetch::FetchPartition;

use crate::apis::share_kit::*;
use crate::apis::transactions_kit::until;
use crate::apis::txn_commands::run;

/// Returns the outcomes of [`GROUP`] that have records.
fn outcomes(admin: &mut Admin) -> String {
    let counts = admin
        .describe(GROUP)
        .outcomes
        .into_iter()
        .filter(|it| it.records > 0);
    Vec::from_iter(counts.map(|it| format!("{}={}", it.outcome, it.records))).join(" ")
}

#[test]
fn every_record_has_an_outcome_until_the_group_is_reset() {
    let (server, mut admin) = start("share.delivery.count.limit=2 share.record.ttl.ms=3600000");
    admin.write("accepted rejected exhausted");
    admin.write_with("expired", now_ms() - 2 * HOUR_MS, &[]);
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&attempt(1, 0..3));
    assert_eq!(
        worker.try_acknowledge(&[(0..=2, &[ACCEPT, REJECT, RELEASE])]),
        ErrorCode::NONE
    );
    worker.expect(&[(2, 2)]);
    worker.acknowledge(2..=2, RELEASE);
    assert_eq!(
        outcomes(&mut admin),
        "accepted=1 rejected=1 delivery_limit=1 expired=1"
    );

    worker.leave();
    assert_eq!(admin.reset(GROUP, 1), ErrorCode::NONE);
    assert_eq!(
        (outcomes(&mut admin).as_str(), admin.progress()),
        ("", (1, 3))
    );
}

#[test]
fn a_ready_record_passes_a_long_backlog_of_one_key() {
    let (server, mut admin) = start("share.ordering=key share.record.lock.duration.ms=60000");
    for _ in 0..11 {
        admin.write(&"bulk ".repeat(10_000));
    }
    admin.write("urgent");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&attempt(1, [0, 110_000]));
    let state = admin.describe(GROUP);
    assert_eq!(state.blocked, 109_999);
    assert!(state.wait_reason.unwrap().contains("their key"));

    worker.acknowledge(0..=0, ACCEPT);
    worker.expect(&[(1, 1)]);
}

#[test]
fn delivery_continues_after_a_rule_change_while_a_record_is_locked() {
    let (server, mut admin) = start("");
    admin.write("long short");
    let mut slow = Worker::join(server.address(), GROUP, "slow");
    assert_eq!(acquired(&slow.acquire(1)), [(0, 1)]);
    admin.configure(GROUP, "share.record.ttl.ms=3600000");
    Worker::join(server.address(), GROUP, "idle").expect(&[(1, 1)]);
    slow.acknowledge(0..=0, ACCEPT);
}

#[test]
fn offsets_that_compaction_removes_after_the_scan_are_not_acquired() {
    let (server, mut admin) = start("share.ordering=key");
    admin.configure_topic(TOPIC, "cleanup.policy=compact");
    for keys in ["a", "a", "a a"] {
        admin.write(keys);
    }
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&[(0, 1)]);
    run(&server, "topic compact jobs", "");
    worker.acknowledge(0..=0, ACCEPT);
    worker.expect(&[(3, 1)]);
    worker.acknowledge(3..=3, ACCEPT);
    assert_eq!(outcomes(&mut admin), "accepted=2 compacted=2");
}

#[test]
fn a_strict_group_does_not_round_a_fetch_up_to_the_end_of_a_batch() {
    let (server, mut admin) = start("share.record.limit.strict=true");
    admin.write("a b c");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    let mut request = worker.fetch_request(2);
    (request.share_acquire_mode, request.max_wait_ms) = (0, 30_000);
    let response = worker.client.ask(&request);
    assert_eq!(
        acquired(&response.responses[0].partitions[0]),
        attempt(1, 0..2)
    );
}

#[test]
fn a_last_delivery_is_the_only_record_that_its_worker_holds_in_any_partition() {
    let server = start_on(&MemDisk::inline(), |_| {});
    let mut admin = Admin::connect(server.address());
    admin.client.create_topic(TOPIC, 3);
    admin.configure(
        GROUP,
        "share.auto.offset.reset=earliest share.delivery.count.limit=2",
    );
    for partition in 0..3 {
        admin.client.try_produce(TOPIC, partition, 1, 10).unwrap();
    }
    let fetch_all = |worker: &mut Worker| {
        let mut request = worker.fetch_request(10);
        let partition = |partition_index| FetchPartition {
            partition_index,
            ..Default::default()
        };
        request.topics[0].partitions = (0..3).map(partition).collect();
        let all = worker
            .client
            .ask(&request)
            .responses
            .into_iter()
            .flat_map(|it| it.partitions);
        Vec::from_iter(
            all.filter(|it| !it.acquired_records.is_empty())
                .map(|it| it.partition_index),
        )
    };
    let mut worker = Worker::join(server.address(), GROUP, "one");
    assert_eq!(fetch_all(&mut worker), [0, 1, 2]);
    for partition in 0..3 {
        assert_eq!(fetch_all(&mut worker), [0; 0]);
        worker.partition = partition;
        worker.acknowledge(0..=0, RELEASE);
    }

    for _ in 0..3 {
        let partitions = until(|| fetch_all(&mut worker), |it| !it.is_empty());
        assert_eq!((partitions.len(), fetch_all(&mut worker).len()), (1, 0));
        worker.partition = partitions[0];
        worker.acknowledge(0..=0, ACCEPT);
    }
}

#[test]
fn a_graceful_stop_waits_for_a_kafka_client_and_delivers_nothing_more() {
    let server = start_on(&MemDisk::inline(), |it| it.queues.drain_timeout_ms = 50_000);
    let mut admin = Admin::set_up(server.address(), "");
    admin.write("running waiting");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    assert_eq!(acquired(&worker.acquire(1)), [(0, 1)]);
    let finishing = std::thread::spawn(move || {
        until(|| admin.describe(GROUP), |it| it.wait_reason.is_some());
        worker.expect_nothing();
        worker.acknowledge(0..=0, ACCEPT);
    });
    drop(server);
    finishing.join().unwrap();
}

#[test]
fn a_scheduled_record_that_compaction_removes_frees_its_key() {
    let (server, mut admin) = start("share.ordering=key share.schedule.enable=true");
    admin.configure_topic(TOPIC, "cleanup.policy=compact");
    let due = (now_ms() + HOUR_MS).to_string();
    admin.write_with("a", now_ms(), &[("ottla-deliver-at", Some(due.as_bytes()))]);
    admin.write("a b");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&[(2, 1)]);
    worker.acknowledge(2..=2, ACCEPT);
    run(&server, "topic compact jobs", "");
    worker.expect(&[(1, 1)]);
}

#[test]
fn a_worker_whose_lock_expired_gets_a_last_delivery_once_it_acknowledges_again() {
    let (server, mut admin) = start(&format!("{SHORT_LOCK} share.delivery.count.limit=2"));
    admin.write("a");
    let mut hung = Worker::join(server.address(), GROUP, "one");
    hung.expect(&[(0, 1)]);
    admin.configure(GROUP, "share.record.lock.duration.ms=60000");
    until(
        || admin.describe(GROUP).wait_reason.unwrap_or_default(),
        |it| it.contains("one delivery left"),
    );
    hung.expect_nothing();

    assert_eq!(
        hung.try_acknowledge(&[(0..=0, &[ACCEPT])]),
        ErrorCode::INVALID_RECORD_STATE
    );
    assert_eq!(acquired(&hung.fetch(1)), [(0, 2)]);
}

//! Tests a share group's delivery state across restarts, resets and changes to its topic.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ottla_base::clock::{Clock, SystemClock};
use ottla_base::flaws::Flaws;
use ottla_base::ids::{PartitionId, PartitionIndex};
use ottla_broker::{Broker, Env, Tuning};
use ottla_config::{Config, HostPort};
use ottla_log::disk::mem_disk::MemDisk;
use ottla_net::TokioNetwork;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_partitions::CreatePartitionsTopic;
use ottla_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use ottla_protocol::messages::*;
use ottla_protocol::record::{BatchBuilder, NewRecord};

use crate::apis::kit::Server;
use crate::apis::share_kit::*;
use crate::apis::transactions_kit::{Producer, until};
use crate::apis::txn_commands::run;
use crate::support::cli::{ottla, output_text};
use crate::support::cluster::Cluster;
use crate::support::transactional::{ABORT, COMMIT, V2};

fn first_partition(worker: &Worker) -> PartitionId {
    PartitionId {
        topic: worker.topic_id,
        partition: PartitionIndex(0),
    }
}

/// Runs the time-based retention check, which the broker runs only every five minutes. Returns the
/// log start offset.
fn apply_time_retention(server: &Server, partition: PartitionId) -> i64 {
    let replica = server.context().replicas.get(partition).unwrap();
    let limit = server.context().queues.retention_limit(&replica);
    let due = replica.retention_due_keeping(SystemClock.now(), true, true, limit);
    if let Some(due) = due.unwrap() {
        server
            .block_on(replica.move_log_start(due.log_start))
            .unwrap();
    }
    replica.log_start().0
}

/// Fetches once, and returns the offsets of the records that it accepts. Like real clients, reports
/// acquired offsets that have no record as gaps.
fn accept_all(worker: &mut Worker) -> Vec<i64> {
    let data = worker.fetch(500);
    let received = records(data.records.clone().into_bytes());
    let mut accepted = Vec::new();
    for (offset, _) in acquired(&data) {
        let has_record = received.iter().any(|it| it.offset == offset);
        worker.acknowledge(offset..=offset, if has_record { ACCEPT } else { GAP });
        accepted.extend(has_record.then_some(offset));
    }
    accepted
}

/// Writes three segments of two records from 1970, and one recent record.
fn write_old_segments(admin: &mut Admin, topic_configs: &str) {
    admin.configure_topic(
        TOPIC,
        &format!("segment.ms=10 retention.ms={HOUR_MS} {topic_configs}"),
    );
    for timestamp in [1_000, 2_000, 3_000] {
        admin.write_with("a b", timestamp, &[]);
    }
    admin.write("recent");
}

#[test]
fn outcomes_counts_and_due_times_survive_a_stop_a_kill_and_a_power_cut() {
    let restarts: [fn(Server, &MemDisk) -> MemDisk; 3] = [
        |server, disk| {
            drop(server);
            disk.crash_process()
        },
        |server, disk| {
            server.kill();
            disk.crash_process()
        },
        |server, disk| {
            disk.set_lose_all_unsynced(true);
            server.kill();
            disk.cut_power_now();
            disk.after_power_cut()
        },
    ];
    for (restart, keeps_locks) in restarts.into_iter().zip([true, false, false]) {
        let disk = MemDisk::inline();
        let server = start_on(&disk, |_| {});
        let mut admin = Admin::set_up(server.address(), "");
        admin.write("accepted released rejected delayed accepted held");
        let mut worker = Worker::join(server.address(), GROUP, "one");
        worker.expect(&attempt(1, 0..6));
        let outcomes = [ACCEPT, RELEASE, REJECT];
        assert_eq!(
            worker.try_acknowledge(&[(0..=2, &outcomes)]),
            ErrorCode::NONE
        );
        admin.configure(GROUP, LONG_BACKOFF);
        assert_eq!(
            worker.try_acknowledge(&[(3..=4, &[RELEASE, ACCEPT])]),
            ErrorCode::NONE
        );

        let server = start_on(&restart(server, &disk), |_| {});
        let mut admin = Admin::connect(server.address());
        assert_eq!(admin.progress(), (1, 3));
        worker.client = server.connect();
        assert_eq!(worker.heartbeat().error_code, ErrorCode::NONE);
        let code = worker.try_acknowledge(&[(5..=5, &[ACCEPT])]);
        assert_eq!(code, ErrorCode::SHARE_SESSION_NOT_FOUND);

        worker.session_epoch = 0;
        assert_eq!(acquired(&worker.acquire(1)), [(1, 2)]);
        if keeps_locks {
            worker.acknowledge(5..=5, ACCEPT);
        } else {
            // Acquisitions are not stored, so the held record's first delivery may not count.
            assert!(matches!(acquired(&worker.acquire(500))[..], [(5, 1 | 2)]));
        }
        worker.expect_nothing();
        assert_eq!(admin.describe(GROUP).delayed, 1);
    }
}

#[test]
fn records_that_compaction_removes_are_skipped() {
    let (server, mut admin) = start("");
    admin.configure_topic(TOPIC, "cleanup.policy=compact");
    for keys in ["a b", "c d", "a b", "c e", "a b"] {
        admin.write(keys);
    }
    let mut worker = Worker::join(server.address(), GROUP, "one");
    assert_eq!(acquired(&worker.acquire(2)), attempt(1, 0..2));
    worker.acknowledge(0..=0, RELEASE);
    run(&server, "topic compact jobs", "");
    worker.acknowledge(1..=1, ACCEPT);

    let mut delivered = Vec::new();
    let work = || {
        delivered.extend(accept_all(&mut worker));
        admin.progress()
    };
    until(work, |it| *it == (10, 0));
    assert_eq!(delivered, [3, 6, 7, 8, 9]);
}

#[test]
fn a_key_whose_waiting_record_is_compacted_away_continues_with_its_next_record() {
    let (server, mut admin) = start("share.ordering=key");
    admin.configure_topic(TOPIC, "cleanup.policy=compact");
    admin.write("a a b");
    admin.write("a");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&attempt(1, [0, 2]));
    run(&server, "topic compact jobs", "");
    worker.acknowledge(2..=2, ACCEPT);
    worker.acknowledge(0..=0, ACCEPT);

    until(|| accept_all(&mut worker), |it| *it == [3]);
    until(|| admin.progress(), |it| *it == (4, 0));
}

#[test]
fn delete_records_moves_the_start_counts_unfinished_records_and_frees_their_keys() {
    let (server, mut admin) = start(&format!("{LONG_BACKOFF} share.ordering=key"));
    admin.write("delayed accepted held waiting delayed held");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    assert_eq!(acquired(&worker.acquire(3)), attempt(1, 0..3));
    assert_eq!(
        worker.try_acknowledge(&[(0..=1, &[RELEASE, ACCEPT])]),
        ErrorCode::NONE
    );

    let response = admin.client.ask(&DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: TOPIC.into(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: 0,
                offset: 4,
            }],
        }],
        timeout_ms: 30_000,
    });
    assert_eq!(response.topics[0].partitions[0].low_watermark, 4);
    let state = admin.describe(GROUP);
    assert_eq!((state.start_offset, state.lag, state.lost), (4, 2, 3));
    assert_eq!(gauge(&server, "lost_records", GROUP), Some(3.0));

    worker.acknowledge(2..=2, ACCEPT);
    worker.expect(&attempt(1, 4..6));
}

#[test]
fn retention_deletes_unfinished_records_and_counts_them() {
    let (server, mut admin) = start("");
    write_old_segments(&mut admin, "");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    assert_eq!(acquired(&worker.acquire(2)), attempt(1, 0..2));
    worker.acknowledge(1..=1, ACCEPT);

    assert_eq!(apply_time_retention(&server, first_partition(&worker)), 6);
    let state = admin.describe(GROUP);
    assert_eq!((state.start_offset, state.lag, state.lost), (6, 1, 5));
    worker.expect(&[(6, 1)]);
}

#[test]
fn retention_waits_for_the_slowest_group_until_that_is_deleted() {
    let (server, mut admin) = start("");
    write_old_segments(&mut admin, "ottla.retention.wait.for.queues=true");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    let partition = first_partition(&worker);
    assert_eq!(admin.reset("slow", 3), ErrorCode::NONE);
    assert_eq!(apply_time_retention(&server, partition), 0);

    worker.expect(&attempt(1, 0..7));
    worker.acknowledge(0..=6, ACCEPT);
    assert_eq!(apply_time_retention(&server, partition), 2);
    assert_eq!(admin.describe("slow").lost, 0);

    assert_eq!(admin.delete_group("slow"), ErrorCode::NONE);
    until(|| apply_time_retention(&server, partition), |it| *it == 6);
    assert_eq!(admin.describe(GROUP).lost, 0);
}

#[test]
fn retention_waits_only_for_declared_groups_and_reports_them() {
    let (server, mut admin) = start("share.retention.hold=true");
    write_old_segments(
        &mut admin,
        "ottla.retention.wait.for.queues=true ottla.retention.queues=declared",
    );
    let mut worker = Worker::join(server.address(), GROUP, "one");
    assert_eq!(admin.reset("mistyped", 0), ErrorCode::NONE);
    assert_eq!(apply_time_retention(&server, first_partition(&worker)), 0);
    assert!(admin.describe(GROUP).holds_retention);
    assert!(!admin.describe("mistyped").holds_retention);

    worker.expect(&attempt(1, 0..7));
    worker.acknowledge(0..=6, ACCEPT);
    assert_eq!(apply_time_retention(&server, first_partition(&worker)), 6);
    assert!(!admin.describe(GROUP).holds_retention);
}

#[test]
fn retention_by_size_does_not_wait() {
    let (server, mut admin) = start("");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    write_old_segments(
        &mut admin,
        "ottla.retention.wait.for.queues=true retention.bytes=1",
    );
    until(
        || admin.describe(GROUP),
        |it| (it.start_offset, it.lost) == (6, 6),
    );
    worker.expect(&[(6, 1)]);
}

#[test]
fn a_small_part_of_a_large_batch_is_sent_as_a_rebuilt_batch() {
    for compression in [Compression::None, Compression::Zstd] {
        let (server, mut admin) = start("");
        let mut batch = BatchBuilder::new(compression);
        let mut state = 1u64;
        for number in 0..1_000 {
            // Random values keep the batch large when it is compressed.
            let value = [(); 200].map(|()| {
                state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                state.to_be_bytes()[0]
            });
            batch.push(&NewRecord {
                timestamp: 5_000 + number,
                key: Some(&number.to_be_bytes()),
                value: Some(&value),
                headers: &[("trace", None)],
            });
        }
        let batch = batch.build();
        let written = records(batch.clone());
        admin.append(0, batch.clone());

        let mut worker = Worker::join(server.address(), GROUP, "one");
        let whole = worker.acquire(500).records.into_bytes();
        assert_eq!(whole.len(), batch.len());
        worker.acknowledge(7..=7, RELEASE);
        worker.acknowledge(300..=301, RELEASE);
        let data = worker.acquire(3);
        assert_eq!(acquired(&data), attempt(2, [7, 300, 301]));

        let rebuilt = data.records.into_bytes();
        assert!(rebuilt.len() < 2_000, "{} bytes", rebuilt.len());
        let expected = [7, 300, 301].map(|index| written[index].clone());
        assert_eq!(records(rebuilt), expected);
    }
}

#[test]
fn markers_and_aborted_records_are_finished_by_the_broker() {
    let (server, mut admin) = start("share.isolation.level=read_committed");
    admin.configure("dirty", "share.auto.offset.reset=earliest");
    let mut producer = Producer::start(&server, "dispatcher", V2);
    for outcome in [ABORT, COMMIT] {
        producer.send(TOPIC, "ended").unwrap();
        producer.complete(outcome);
    }
    producer.send(TOPIC, "open").unwrap();
    admin.write("plain");

    Worker::join(server.address(), "dirty", "one").expect(&attempt(1, [0, 2, 4, 5]));
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&[(2, 1)]);
    worker.expect_nothing();
    producer.complete(ABORT);
    worker.expect(&[(5, 1)]);
    worker.acknowledge(2..=2, ACCEPT);
    worker.acknowledge(5..=5, ACCEPT);
    let fetch_and_describe = || {
        worker.expect_nothing();
        admin.progress()
    };
    until(fetch_and_describe, |it| *it == (7, 0));
}

#[test]
fn latest_means_the_join_and_a_partition_added_later_starts_at_its_beginning() {
    let (server, mut admin) = start("");
    admin.write("before");
    let mut worker = Worker::join(server.address(), "latest", "one");
    admin.write("after");
    worker.expect(&[(1, 1)]);

    let response = admin.client.ask(&CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic {
            name: TOPIC.into(),
            count: 2,
            assignments: None,
        }],
        timeout_ms: 30_000,
        validate_only: false,
    });
    assert_eq!(response.results[0].error_code, ErrorCode::NONE);
    admin.client.produce(TOPIC, 1, 2, 1);
    let assignment = until(|| worker.heartbeat().assignment, Option::is_some);
    assert_eq!(assignment.unwrap().topic_partitions[0].partitions, [0, 1]);
    worker.partition = 1;
    worker.expect(&attempt(1, 0..2));
}

#[test]
fn workers_that_keep_fetching_during_resets_receive_the_records_again() {
    let (server, mut admin) = start("");
    admin.write("a");
    let mut workers = ["one", "two", "three", "four"].map(|id| {
        let mut worker = Worker::join(server.address(), GROUP, id);
        worker.leave();
        worker
    });
    let (deliveries, received) = mpsc::channel();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for worker in &mut workers {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    let held = acquired(&worker.fetch(1));
                    held.into_iter().for_each(|it| deliveries.send(it).unwrap());
                }
            });
        }
        // Each reset wakes all fetches, which then wait for the same commit.
        let reset = |_| {
            let delivery = received.recv_timeout(Duration::from_secs(30)).ok()?;
            Some((delivery, admin.reset(GROUP, 0)))
        };
        let rounds: Vec<_> = (0..20).map_while(reset).collect();
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(rounds, [((0, 1), ErrorCode::NONE); 20]);
    });
}

#[test]
fn a_re_created_group_has_none_of_the_deleted_state() {
    let (server, mut admin) = start(LONG_BACKOFF);
    admin.write("a b c");
    let mut old = Worker::join(server.address(), GROUP, "old");
    old.expect(&attempt(1, 0..3));
    assert_eq!(
        old.try_acknowledge(&[(0..=1, &[ACCEPT, RELEASE])]),
        ErrorCode::NONE
    );
    assert_eq!(admin.delete_group(GROUP), ErrorCode::NON_EMPTY_GROUP);
    old.leave();
    assert_eq!(admin.delete_group(GROUP), ErrorCode::NONE);
    assert_eq!(
        old.fetch(1).error_code,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );

    // The group's configs outlive it, so it starts at the earliest offset again.
    Worker::join(server.address(), GROUP, "new").expect(&attempt(1, 0..3));
    let code = old.try_acknowledge(&[(2..=2, &[ACCEPT])]);
    assert_eq!(code, ErrorCode::INVALID_RECORD_STATE);
}

#[test]
fn a_group_starts_again_on_a_re_created_topic() {
    let (server, mut admin) = start("");
    admin.write("a b");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&attempt(1, 0..2));
    worker.acknowledge(0..=1, ACCEPT);
    admin.delete_topic(TOPIC);
    worker.topic_id = admin.client.create_topic(TOPIC, 1);
    admin.write("c");

    let assignment = until(|| worker.heartbeat().assignment, Option::is_some);
    assert_eq!(
        assignment.unwrap().topic_partitions[0].topic_id,
        worker.topic_id
    );
    worker.session_epoch = 0;
    worker.expect(&[(0, 1)]);
}

#[test]
fn a_reset_takes_effect_while_earlier_sessions_are_still_open() {
    let (server, mut admin) = start(LONG_BACKOFF);
    admin.write("a b c d");
    let mut old = Worker::join(server.address(), GROUP, "old");
    old.expect(&attempt(1, 0..4));
    assert_eq!(
        old.try_acknowledge(&[(0..=2, &[ACCEPT, ACCEPT, RELEASE])]),
        ErrorCode::NONE
    );
    assert_eq!(admin.reset(GROUP, 1), ErrorCode::NON_EMPTY_GROUP);
    old.leave();
    assert_eq!(admin.reset(GROUP, 1), ErrorCode::NONE);
    assert_eq!(admin.progress(), (1, 3));

    let mut new = Worker::join(server.address(), GROUP, "new");
    new.expect(&attempt(1, 1..4));
    let code = old.try_acknowledge(&[(3..=3, &[ACCEPT])]);
    assert_eq!(code, ErrorCode::INVALID_RECORD_STATE);
    old.client.connection.half_close().read_to_close();
    new.acknowledge(1..=3, ACCEPT);
    assert_eq!(admin.progress(), (4, 0));
}

#[test]
fn consumer_group_configs_override_the_broker_settings_for_their_group() {
    let (_server, mut admin) = start("");
    let code = admin.try_configure("brief", "consumer.session.timeout.ms=499");
    assert_eq!(code, ErrorCode::INVALID_CONFIG);
    admin.configure(
        "brief",
        "consumer.session.timeout.ms=500 consumer.heartbeat.interval.ms=100",
    );
    for (group, interval_ms) in [("default", 5_000), ("brief", 100)] {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: "one".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let response = until(
            || admin.client.ask(&request),
            |it| !it.error_code.is_error(),
        );
        assert_eq!(response.heartbeat_interval_ms, interval_ms);
    }

    let request = ConsumerGroupDescribeRequest {
        group_ids: vec!["default".into(), "brief".into()],
        ..Default::default()
    };
    let members = || {
        let groups = admin.client.ask(&request).groups;
        (groups[0].members.len(), groups[1].members.len())
    };
    until(members, |it| *it == (1, 0));
}

#[test]
fn an_idle_queue_hibernates_while_a_worker_polls_it() {
    let mut config = Config::default();
    config.kafka.listen = HostPort::new("127.0.0.1", 0);
    config.admin.listen = None;
    let env = Env {
        disk: Arc::new(MemDisk::inline()),
        network: Arc::new(TokioNetwork),
        clock: Arc::new(SystemClock),
        seed: 7,
        boot_id: "boot".to_owned(),
        fatal: Arc::new(|fatal| panic!("{}", fatal.reason)),
        tamper: None,
        flaws: Flaws::NONE,
    };
    let mut tuning = Tuning::default();
    tuning.rest_after = Duration::from_millis(300);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let broker = runtime
        .block_on(Broker::start_tuned(config, env, tuning))
        .unwrap();

    let mut admin = Admin::set_up(broker.kafka_address(), LONG_BACKOFF);
    let mut worker = Worker::join(broker.kafka_address(), GROUP, "one");
    let replica = broker
        .context()
        .replicas
        .get(first_partition(&worker))
        .unwrap();
    for (offset, outcome) in [(0, ACCEPT), (1, RELEASE), (2, ACCEPT)] {
        admin.write("a");
        worker.expect(&[(offset, 1)]);
        worker.acknowledge(offset..=offset, outcome);
        let mut poll = || {
            worker.expect_nothing();
            worker.heartbeat();
            admin.describe(GROUP);
            replica.group().is_hibernating()
        };
        until(&mut poll, |it| *it);
        assert!(poll(), "polling woke the partition");
    }
    runtime.block_on(broker.stop()).unwrap();
}

#[test]
fn an_acknowledgement_takes_effect_when_its_leader_regains_the_lease() {
    let mut cluster = Cluster::start(|_| vec![("CLUSTER_BALANCE", "false".into())]);
    for (line, input) in [
        ("topic create jobs --partitions 1", ""),
        ("queue create workers --topic jobs", ""),
        ("produce jobs", "a\n"),
    ] {
        let arguments = Vec::from_iter(line.split(' '));
        output_text(cluster.broker(1).address(), &arguments, input.as_bytes());
    }
    let mut client = cluster.broker(1).connect();
    let describe = || {
        let mut topics = client.ask(&MetadataRequest::default()).topics.into_iter();
        topics.find(|it| it.name.as_deref() == Some(TOPIC)).unwrap()
    };
    let topic = until(describe, |it| {
        it.partitions[0].leader_id == it.partitions[0].replica_nodes[0]
    });
    let leader = topic.partitions[0].leader_id;
    let address = cluster.broker(leader).address();
    let mut worker = Worker::connect(address, GROUP, "a");
    worker.topic_id = topic.topic_id;
    worker.expect(&[(0, 1)]);

    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for id in followers {
        cluster.kill(id);
    }
    let not_leader = ErrorCode::NOT_LEADER_OR_FOLLOWER;
    until(|| worker.fetch(1).error_code, |it| *it == not_leader);
    assert_eq!(worker.try_acknowledge(&[(0..=0, &[ACCEPT])]), not_leader);

    // One follower cannot elect a leader that lacks the acknowledgement.
    cluster.restart(followers[0]);
    let arguments = ["queue", "describe", GROUP, "--format", "json"];
    until(
        || String::from_utf8(ottla(address, &arguments, b"").stdout).unwrap(),
        |it| it.contains(r#""accepted": 1"#),
    );
}

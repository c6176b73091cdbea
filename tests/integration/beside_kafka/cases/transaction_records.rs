//! Transactions in partitions: Produce, what readers see, DescribeProducers and WriteTxnMarkers.

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::*;

use super::fetch::{self, Want};
use super::kit::{append, batch, create, produce, sequenced, versions};
use super::offsets::listed;
use super::transaction_kit::{OTHER_ID, add, await_coordinators, end, init, start};
use crate::beside_kafka::run::Run;
use crate::support::transactional::{ABORT, COMMIT, Identity, V1, V2, describe_producers};

const READ_COMMITTED: i8 = 1;

pub fn cases(run: &mut Run) {
    await_coordinators(run);
    for version in versions::<ProduceRequest>() {
        let name = format!("written-v{version}");
        create(run, &name, 2, &[]);
        let producer = start(run, &name);
        strangers(run, "Produce before a transaction", version, &producer);
        if version <= V1.produce {
            in_v1(run, version, &producer)
        } else {
            in_v2(run, version, &producer)
        }
    }
    reading(run);
    producers(run);
    markers(run);
}

/// Sends a record to the topic that is named like the transactional id.
fn send(run: &mut Run, step: &str, version: i16, producer: &Identity, sequence: i32) {
    run.step_once(
        step,
        version,
        &producer.produce(&producer.name, sequence, "a"),
    );
}

fn strangers(run: &mut Run, case: &str, version: i16, producer: &Identity) {
    run.case(case);
    send(run, "the epoch before", version, &producer.off_by(0, -1), 0);
    send(run, "an epoch to come", version, &producer.off_by(0, 1), 0);
    let other = producer.off_by(OTHER_ID, 0);
    send(run, "another producer id", version, &other, 0);
    for (step, name) in [
        ("an unknown transactional id", "unknown"),
        ("an empty transactional id", ""),
    ] {
        run.step_once(
            step,
            version,
            &Identity {
                name: name.into(),
                ..other.clone()
            }
            .produce(&producer.name, 0, "a"),
        );
    }
}

/// Writes the sequences 0 and 1.
fn ongoing(run: &mut Run, version: i16, producer: &Identity) {
    run.case("Produce in a transaction");
    send(run, "the first batch", version, producer, 0);
    send(run, "the same again", version, producer, 0);
    send(run, "a gap", version, producer, 5);
    send(run, "the next", version, producer, 1);
    let plain = sequenced(producer.id, producer.epoch, 2, &["a"]);
    run.step_once(
        "a batch that is not transactional",
        version,
        &produce(-1, &[(&producer.name, 0, Some(plain))]),
    );
    strangers(run, "Produce in a transaction", version, producer);
}

fn in_v1(run: &mut Run, version: i16, producer: &Identity) {
    send(run, "a partition that was not added", version, producer, 0);
    add(run, producer, &producer.name);
    ongoing(run, version, producer);
    let mut elsewhere = producer.produce(&producer.name, 0, "a");
    elsewhere.topic_data[0].partition_data[0].index = 1;
    run.step_once("a partition that was not added", version, &elsewhere);
    end(run, producer, V1, COMMIT);
    run.case("Produce after a transaction of V1");
    send(run, "a late batch", version, producer, 2);
    add(run, producer, &producer.name);
    send(run, "the next one goes on counting", version, producer, 2);
    let successor = init(run, &Identity::new(&producer.name));
    send(run, "fenced by a successor", version, producer, 3);
    add(run, &successor, &producer.name);
    send(
        run,
        "the successor goes on counting",
        version,
        &successor,
        3,
    );
    send(run, "the successor begins at 0", version, &successor, 0);
    // This step runs last, because Kafka rejects the producer's next sequence number after such a
    // retry.
    end(run, &successor, V1, COMMIT);
    send(run, "a late retry", version, &successor, 0);
}

fn in_v2(run: &mut Run, version: i16, producer: &Identity) {
    send(run, "a first sequence that is not 0", version, producer, 3);
    ongoing(run, version, producer);
    run.step_once(
        &format!("version {version} has added the partition"),
        0,
        &producer.describe(),
    );
    let next = end(run, producer, V2, COMMIT);
    run.case("Produce after a transaction of V2");
    send(run, "a late batch", version, producer, 2);
    send(run, "a late retry", version, producer, 1);
    send(run, "the next one goes on counting", version, &next, 2);
    send(run, "the next one begins at 0", version, &next, 0);
    init(run, &Identity::new(&producer.name));
    send(run, "fenced by a successor", version, &next, 1);
}

fn write(run: &mut Run, producer: &Identity, topic: &str, sequence: i32, value: &str) {
    add(run, producer, topic);
    let written = run.ask_in(V1.produce, &producer.produce(topic, sequence, value));
    assert_eq!(
        written.responses[0].partition_responses[0].error_code,
        ErrorCode::NONE
    );
}

fn read(topic: (&str, TopicId), offset: i64, isolation_level: i8, version: i16) -> FetchRequest {
    FetchRequest {
        isolation_level,
        ..fetch::request(&[Want::new(topic, 0, offset)], version)
    }
}

fn reading(run: &mut Run) {
    let name = "isolated";
    // Markers are decades newer than these records, so Kafka would roll a segment and end its
    // response there.
    let topic = (
        name,
        create(run, name, 1, &[("segment.ms", &i64::MAX.to_string())]),
    );
    let (one, other) = (start(run, "read-a"), start(run, "read-b"));
    write(run, &one, name, 0, "aborted");
    write(run, &other, name, 0, "committed");
    end(run, &one, V1, ABORT);
    end(run, &other, V2, COMMIT);
    write(run, &one, name, 1, "open");
    append(run, name, 0, batch(2000, &["behind"]));
    for (case, isolation_level) in [("read_uncommitted", 0), ("read_committed", READ_COMMITTED)] {
        run.case(case);
        for (step, offset) in [
            ("from the start", 0),
            ("from the abort's marker", 2),
            ("from behind the abort", 3),
            ("from the last stable offset", 4),
            ("from behind the last stable offset", 5),
            ("from the end", 6),
            ("from behind the end", 7),
        ] {
            run.step(step, |version| {
                read(topic, offset, isolation_level, version)
            });
        }
        run.step_from("the latest offset", 2, |_| ListOffsetsRequest {
            isolation_level,
            ..listed(name, &[(0, -1, -1)])
        });
    }
    let waiting = FetchRequest {
        max_wait_ms: 9000,
        ..read(topic, 4, READ_COMMITTED, 12)
    };
    run.parked("waits for the marker", 12, &waiting, |run| {
        drop(end(run, &one, V2, ABORT))
    });

    run.case("ListOffsets in an open transaction");
    create(run, "unstable", 1, &[]);
    append(run, "unstable", 0, batch(500, &["stable"]));
    let producer = start(run, "read-c");
    write(run, &producer, "unstable", 0, "open");
    for isolation_level in [0, READ_COMMITTED] {
        for (what, first, time) in [
            ("a stable time", 2, 400),
            ("its time", 2, 900),
            ("the largest time", 7, -3),
        ] {
            let request = ListOffsetsRequest {
                isolation_level,
                ..listed("unstable", &[(0, -1, time)])
            };
            run.step_from(
                &format!("{what}, isolation {isolation_level}"),
                first,
                |_| request.clone(),
            );
        }
    }
}

fn producers(run: &mut Run) {
    run.case("DescribeProducers");
    let name = "producers";
    create(run, name, 2, &[]);
    let describe = |run: &mut Run, step: &str| run.step(step, |_| describe_producers(name, &[0]));
    describe(run, "no producer");
    let producer = start(run, name);
    write(run, &producer, name, 0, "a");
    describe(run, "in its first transaction");
    end(run, &producer, V1, COMMIT);
    describe(run, "after a commit of V1");
    write(run, &producer, name, 1, "b");
    describe(run, "in its second transaction");
    end(run, &producer, V2, ABORT);
    describe(run, "after an abort of V2");
    run.step("a partition twice", |_| describe_producers(name, &[1, 1]));
    append(run, name, 1, sequenced(OTHER_ID, 3, 0, &["a", "b"]));
    run.step("an idempotent producer", |_| describe_producers(name, &[1]));
    run.step("partitions that are not there", |_| {
        describe_producers(name, &[9, -1])
    });
    run.step("no partition", |_| describe_producers(name, &[]));
    run.step("a topic that is not there", |_| {
        describe_producers("none", &[0])
    });
    run.step("a name that no topic can have", |_| {
        describe_producers("a b", &[0])
    });
    run.step("no topic", |_| DescribeProducersRequest::default());
}

fn markers(run: &mut Run) {
    run.case("WriteTxnMarkers");
    let epoch = run.epoch();
    for version in versions::<WriteTxnMarkersRequest>() {
        let name = &format!("marked-v{version}");
        create(run, name, 1, &[]);
        let producer = start(run, name);
        write(run, &producer, name, 0, "a");
        end(run, &producer, V1, ABORT);
        run.step_once(
            "a second time",
            version,
            &producer.marker(name, ABORT, epoch),
        );
        write(run, &producer, name, 1, "b");
        for (step, request) in [
            ("none", WriteTxnMarkersRequest::default()),
            (
                "a topic that is not there",
                producer.marker("none", ABORT, epoch),
            ),
            (
                "an unknown producer",
                producer.off_by(OTHER_ID, 0).marker(name, ABORT, epoch),
            ),
            (
                "the epoch before",
                producer.off_by(0, -1).marker(name, ABORT, epoch),
            ),
            (
                "an earlier coordinator",
                producer.marker(name, ABORT, epoch - 1),
            ),
            (
                "an abort behind the coordinator's back",
                producer.marker(name, ABORT, epoch),
            ),
            ("a commit", producer.marker(name, COMMIT, epoch)),
            (
                "an epoch to come",
                producer.off_by(0, 1).marker(name, ABORT, epoch),
            ),
        ] {
            run.step_once(step, version, &request);
        }
    }
}

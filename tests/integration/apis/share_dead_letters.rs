//! Tests dead letters, their redrive, and the schedule headers.

use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::Record;

use crate::apis::kit::Server;
use crate::apis::share_kit::*;
use crate::apis::transactions_kit::{fetch, until};
use crate::apis::txn_commands::run;

const DEAD: &str = "dead";
const WITH_DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name=dead";
const ENABLE: &str = "errors.deadletterqueue.group.enable=true";
const SCHEDULE: &str = "share.schedule.enable=true";
const DELIVER_AT: &str = "ottla-deliver-at";
const EXPIRES_AT: &str = "ottla-expires-at";

fn create_dead_letter_topic(admin: &mut Admin) {
    admin.client.create_topic(DEAD, 1);
    admin.configure_topic(DEAD, ENABLE);
}

fn start_with_dead_letters(group_configs: &str) -> (Server, Admin) {
    let (server, mut admin) = start(&format!("{WITH_DEAD_LETTERS} {group_configs}"));
    create_dead_letter_topic(&mut admin);
    (server, admin)
}

fn read(admin: &mut Admin, topic: &str) -> Vec<Record> {
    let data = fetch(&mut admin.client, topic, 0, 0);
    records(data.records.unwrap().into_bytes())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns a record's headers as `name=value`.
fn headers(record: &Record) -> Vec<String> {
    let headers = record.headers.iter();
    headers
        .map(|it| {
            format!(
                "{}={}",
                text(&it.key),
                text(it.value.as_deref().unwrap_or_default())
            )
        })
        .collect()
}

/// Returns the keys of the dead letters, sorted.
fn dead_keys(admin: &mut Admin) -> Vec<String> {
    let letters = read(admin, DEAD).into_iter();
    let mut keys: Vec<_> = letters.map(|it| text(&it.key.unwrap())).collect();
    keys.sort();
    keys
}

/// Waits until one dead letter is blocked for a reason that contains `reason`.
#[track_caller]
fn await_blocked(server: &Server, admin: &mut Admin, reason: &str) {
    let state = until(
        || admin.describe(GROUP),
        |it| it.problem.as_ref().is_some_and(|it| it.contains(reason)),
    );
    assert_eq!((state.pending_dead_letters, state.lag), (1, 1));
    assert_eq!(gauge(server, "dead_letters_blocked", GROUP), Some(1.0));
}

#[test]
fn a_dead_letter_keeps_the_record_and_names_its_source() {
    let (server, mut admin) = start_with_dead_letters("share.delivery.count.limit=2");
    admin.write_with("rejected exhausted", 1_234, &[("trace", Some(b"7"))]);
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&attempt(1, 0..2));
    worker.acknowledge(0..=0, REJECT);
    worker.acknowledge(1..=1, RELEASE);
    worker.expect(&[(1, 2)]);
    worker.acknowledge(1..=1, RELEASE);
    until(|| admin.progress(), |it| *it == (2, 0));

    let (sources, letters) = (read(&mut admin, TOPIC), read(&mut admin, DEAD));
    assert_eq!(letters.len(), 2);
    for (source, letter) in sources.iter().zip(&letters) {
        let copied = (&letter.key, &letter.value, letter.timestamp);
        assert_eq!(copied, (&source.key, &source.value, 1_234));
        let mut found = headers(letter);
        assert!(found.pop().unwrap().starts_with("__dlq.errors.message="));
        let expected = [
            "trace=7",
            "__dlq.errors.topic=jobs",
            "__dlq.errors.partition=0",
            &format!("__dlq.errors.offset={}", source.offset),
            "__dlq.errors.group=workers",
            &format!("__dlq.errors.delivery.count={}", source.offset + 1),
        ];
        assert_eq!(found, expected);
    }
    assert_eq!(gauge(&server, "dead_lettered_records", GROUP), Some(2.0));
}

#[test]
fn a_dead_letter_waits_across_a_restart_until_its_topic_accepts_it() {
    let disk = MemDisk::inline();
    let server = start_on(&disk, |_| {});
    let mut admin = Admin::set_up(server.address(), WITH_DEAD_LETTERS);
    admin.write("a b");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&attempt(1, 0..2));
    worker.acknowledge(0..=0, REJECT);
    worker.acknowledge(1..=1, ACCEPT);
    await_blocked(&server, &mut admin, "exist");
    admin.client.create_topic(DEAD, 1);

    server.kill();
    let server = start_on(&disk.crash_process(), |_| {});
    let mut admin = Admin::connect(server.address());
    await_blocked(&server, &mut admin, ENABLE);
    admin.configure_topic(DEAD, &format!("{ENABLE} cleanup.policy=compact"));
    await_blocked(&server, &mut admin, "compact");
    Worker::join(server.address(), GROUP, "two").expect_nothing();

    admin.configure_topic(DEAD, "cleanup.policy=delete");
    let state = until(|| admin.describe(GROUP), |it| it.lag == 0);
    assert_eq!((state.start_offset, state.dead_letters), (2, 1));
    assert_eq!(state.problem, None);
    assert_eq!(dead_keys(&mut admin), ["a"]);
    assert_eq!(gauge(&server, "dead_letters_blocked", GROUP), Some(0.0));
}

#[test]
fn housekeeping_resumes_the_dead_letters_of_a_group_that_nobody_uses() {
    let disk = MemDisk::inline();
    let server = start_on(&disk, |_| {});
    let mut admin = Admin::set_up(server.address(), WITH_DEAD_LETTERS);
    admin.client.create_topic(DEAD, 1);
    admin.write("a");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&[(0, 1)]);
    worker.acknowledge(0..=0, REJECT);
    server.kill();

    let server = start_on(&disk.crash_process(), |_| {});
    let (mut admin, context) = (Admin::connect(server.address()), server.context());
    admin.configure_topic(DEAD, ENABLE);
    let resume_and_read = || {
        context
            .replicas
            .open()
            .iter()
            .for_each(|it| context.queues.resume_dead_letters(it));
        dead_keys(&mut admin)
    };
    until(resume_and_read, |keys| *keys == ["a"]);
}

#[test]
fn dead_letters_wait_while_their_topic_is_the_source_or_is_deleted() {
    let (server, mut admin) = start("errors.deadletterqueue.topic.name=jobs");
    admin.configure_topic(TOPIC, ENABLE);
    admin.write("a");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&[(0, 1)]);
    worker.acknowledge(0..=0, REJECT);
    await_blocked(&server, &mut admin, TOPIC);
    assert_eq!(read(&mut admin, TOPIC).len(), 1);

    create_dead_letter_topic(&mut admin);
    admin.configure(GROUP, WITH_DEAD_LETTERS);
    until(|| admin.progress(), |it| *it == (1, 0));
    admin.delete_topic(DEAD);
    admin.write("b");
    worker.expect(&[(1, 1)]);
    worker.acknowledge(1..=1, REJECT);
    await_blocked(&server, &mut admin, "exist");

    create_dead_letter_topic(&mut admin);
    until(|| admin.progress(), |it| *it == (2, 0));
    assert_eq!(dead_keys(&mut admin), ["b"]);
}

#[test]
fn a_blocked_dead_letter_holds_up_only_its_own_key() {
    let (server, mut admin) = start(&format!("{WITH_DEAD_LETTERS} share.ordering=key"));
    admin.write("a a b b");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&attempt(1, [0, 2]));
    worker.acknowledge(0..=0, REJECT);
    worker.acknowledge(2..=2, ACCEPT);
    worker.expect(&[(3, 1)]);
    worker.expect_nothing();

    create_dead_letter_topic(&mut admin);
    worker.expect(&[(1, 1)]);
    assert_eq!(dead_keys(&mut admin), ["a"]);
}

/// Writes records with unusable schedule headers, then the record `good`. Returns its offset.
fn write_bad_schedules(admin: &mut Admin) -> i64 {
    let far = (now_ms() + 367 * 24 * HOUR_MS).to_string();
    let values: [Option<&[u8]>; 7] = [
        Some(b"noon"),
        Some(b""),
        None,
        Some(b"\xff\xfe"),
        Some(b"99999999999999999999"),
        Some(b"9223372036854775807"),
        Some(far.as_bytes()),
    ];
    for value in values {
        admin.write_with("bad", now_ms(), &[(DELIVER_AT, value)]);
    }
    admin.write_with("bad", now_ms(), &[(EXPIRES_AT, Some(b"1.5"))]);
    admin.write_with("good", now_ms(), &[(DELIVER_AT, Some(b"0"))]);
    8
}

#[test]
fn malformed_and_far_future_schedule_headers_make_dead_letters() {
    let (server, mut admin) = start_with_dead_letters(SCHEDULE);
    let good = write_bad_schedules(&mut admin);
    Worker::join(server.address(), GROUP, "one").expect(&[(good, 1)]);
    until(|| admin.progress(), |it| *it == (good, 1));
    assert_eq!(dead_keys(&mut admin), ["bad"; 8]);

    admin.configure("plain", "share.auto.offset.reset=earliest");
    Worker::join(server.address(), "plain", "one").expect(&attempt(1, 0..=good));
}

#[test]
fn malformed_schedule_headers_are_archived_without_a_dead_letter_topic() {
    let (server, mut admin) = start(SCHEDULE);
    let good = write_bad_schedules(&mut admin);
    Worker::join(server.address(), GROUP, "one").expect(&[(good, 1)]);
    until(|| admin.progress(), |it| *it == (good, 1));
}

#[test]
fn scheduled_records_wait_and_expired_ones_become_dead_letters() {
    let (server, mut admin) =
        start_with_dead_letters(&format!("{SCHEDULE} share.record.ttl.ms={HOUR_MS}"));
    let mut worker = Worker::join(server.address(), GROUP, "one");
    let soon = now_ms() + 300;
    for (key, name, time) in [
        ("later", DELIVER_AT, soon + HOUR_MS / 2),
        ("expired", EXPIRES_AT, now_ms() - 1),
        ("soon", DELIVER_AT, soon),
    ] {
        admin.write_with(key, now_ms(), &[(name, Some(time.to_string().as_bytes()))]);
    }
    admin.write_with("old", now_ms() - HOUR_MS - 1, &[]);

    worker.expect(&[(2, 1)]);
    assert!(now_ms() >= soon);
    let state = until(|| admin.describe(GROUP), |it| it.dead_letters == 2);
    assert_eq!((state.delayed, state.in_flight, state.lag), (1, 1, 2));
    assert_eq!(dead_keys(&mut admin), ["expired", "old"]);
}

#[test]
fn a_redriven_record_reaches_only_its_group_and_is_redriven_once() {
    let (server, mut admin) = start_with_dead_letters(SCHEDULE);
    admin.configure(
        "other",
        &format!("share.auto.offset.reset=earliest {WITH_DEAD_LETTERS}"),
    );
    admin.write_with(
        "a b",
        1_234,
        &[("trace", Some(b"7")), (DELIVER_AT, Some(b"0"))],
    );
    let mut worker = Worker::join(server.address(), GROUP, "one");
    let mut other = Worker::join(server.address(), "other", "one");
    for (member, outcomes) in [
        (&mut worker, [REJECT, ACCEPT]),
        (&mut other, [ACCEPT, REJECT]),
    ] {
        member.expect(&attempt(1, 0..2));
        assert_eq!(
            member.try_acknowledge(&[(0..=1, &outcomes)]),
            ErrorCode::NONE
        );
        until(|| admin.describe(&member.group).lag, |it| *it == 0);
    }

    for _ in 0..2 {
        run(&server, "queue redrive workers", "");
    }
    admin.write("c");
    let records = read(&mut admin, TOPIC);
    let keys: Vec<_> = records.iter().map(|it| it.key.clone().unwrap()).collect();
    assert_eq!(keys, ["a", "b", "a", "c"]);
    assert_eq!(
        headers(&records[2])[..2],
        ["trace=7", "ottla-redrive-group=workers"]
    );
    assert!(records[2].timestamp > 1_234);

    worker.expect(&attempt(1, 2..4));
    other.expect(&[(3, 1)]);
    other.acknowledge(3..=3, ACCEPT);
    let state = until(|| admin.describe("other"), |it| it.lag == 0);
    assert_eq!((state.start_offset, state.dead_letters), (4, 1));
}

#[test]
fn other_groups_skip_a_redriven_record_that_the_broker_has_compressed() {
    let (server, mut admin) = start_with_dead_letters("");
    admin.configure_topic(TOPIC, "compression.type=zstd");
    admin.write("a");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&[(0, 1)]);
    worker.acknowledge(0..=0, REJECT);
    until(|| admin.progress(), |it| *it == (1, 0));

    let mut other = Worker::join(server.address(), "other", "one");
    run(&server, "queue redrive workers", "");
    admin.write("b");
    worker.expect(&attempt(1, 1..3));
    other.expect(&[(2, 1)]);
}

#[test]
fn a_queue_on_the_dead_letter_topic_receives_the_letter_of_a_redriven_record() {
    let (server, mut admin) = start_with_dead_letters("");
    admin.write_with(
        "a",
        now_ms(),
        &[("ottla-redrive-group", Some(GROUP.as_bytes()))],
    );
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&[(0, 1)]);
    let mut inspector = Worker::connect(server.address(), "inspectors", "one");
    inspector.subscribe(DEAD);

    worker.acknowledge(0..=0, REJECT);
    inspector.expect(&[(0, 1)]);
}

#[test]
fn dead_letters_wait_while_their_topic_is_less_durable_than_the_source() {
    let (server, mut admin) = start_with_dead_letters("");
    admin.configure_topic(DEAD, "ottla.durability=page-cache");
    admin.write("a");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&[(0, 1)]);
    worker.acknowledge(0..=0, REJECT);
    await_blocked(&server, &mut admin, "ottla.durability");

    admin.configure_topic(DEAD, "ottla.durability=fsync");
    until(|| admin.progress(), |it| *it == (1, 0));
    assert_eq!(dead_keys(&mut admin), ["a"]);
}

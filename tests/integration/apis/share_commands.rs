//! Tests how the queue commands set up a queue, and how they behave when something goes wrong.

use std::io::Read;

use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};

use crate::apis::kit::Server;
use crate::apis::share_kit::*;
use crate::apis::transactions_kit::until;
use crate::apis::txn_commands::{run, run_json, words};
use crate::support::cli::{command, ottla};

/// Runs a command that must fail, and returns its error output.
fn failure(server: &Server, line: &str) -> String {
    let output = ottla(server.address(), &words(line), b"");
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn write_zeros(admin: &mut Admin, compression: Compression, bytes: usize) {
    let mut batch = BatchBuilder::new(compression);
    batch.push(&NewRecord {
        timestamp: now_ms(),
        key: None,
        value: Some(&vec![0; bytes]),
        headers: &[],
    });
    admin.append(0, batch.build());
}

#[test]
fn a_mistyped_work_command_uses_up_no_delivery() {
    let (server, mut admin) = start("");
    admin.write("a");
    let error = failure(
        &server,
        "queue work workers --topic jobs -- no-such-program",
    );
    assert!(error.contains("no-such-program"), "{error}");
    Worker::join(server.address(), GROUP, "one").expect(&[(0, 1)]);
}

#[test]
fn a_dry_run_fails_while_the_queue_has_members() {
    let (server, mut admin) = start("");
    admin.write("a");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&[(0, 1)]);
    for line in ["group delete", "queue purge"] {
        let error = failure(&server, &format!("{line} workers --dry-run"));
        assert!(error.contains("members"), "{error}");
    }
    run(&server, "queue purge workers", "");
}

#[test]
fn consume_keeps_its_records_while_its_output_is_blocked() {
    let (server, mut admin) = start("share.record.lock.duration.ms=3000");
    write_zeros(&mut admin, Compression::None, 500_000);
    let line = words("consume jobs --queue workers -n 1");
    let mut consumer = command(server.address(), &line).spawn().unwrap();
    let mut stdout = consumer.stdout.take().unwrap();
    stdout.read_exact(&mut [0]).unwrap();

    // A later lock that is not renewed shows that the first one would have expired.
    admin.write("later");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&[(1, 1)]);
    worker.expect(&[(1, 2)]);
    worker.acknowledge(1..=1, ACCEPT);

    stdout.read_to_end(&mut Vec::new()).unwrap();
    assert!(consumer.wait().unwrap().success());
    assert_eq!(admin.progress(), (2, 0));
}

#[test]
fn redrive_stops_at_an_oversized_letter_and_repeats_no_other() {
    let (server, mut admin) = start("errors.deadletterqueue.topic.name=dead");
    admin.client.create_topic("dead", 1);
    admin.configure_topic("dead", "errors.deadletterqueue.group.enable=true");
    admin.configure_topic(TOPIC, "max.message.bytes=80000");
    admin.write("before");
    write_zeros(&mut admin, Compression::Lz4, 100_000);
    admin.write("after");
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&attempt(1, 0..3));
    worker.acknowledge(0..=2, REJECT);
    until(|| admin.progress(), |it| *it == (3, 0));

    for _ in 0..2 {
        let error = failure(&server, "queue redrive workers");
        assert!(error.contains("from offset 1"), "{error}");
        assert_eq!(admin.progress(), (3, 1));
    }
    admin.configure_topic(TOPIC, "max.message.bytes=200000");
    run(&server, "queue redrive workers", "");
    assert_eq!(admin.progress(), (3, 3));
}

/// Runs a command that must succeed, and returns its error output.
fn warnings(server: &Server, line: &str) -> String {
    let output = ottla(server.address(), &words(line), b"");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Runs the command that a message suggests between backticks.
fn follow_advice(server: &Server, message: &str) {
    let advice = message.split('`').nth(1).expect(message);
    run(server, advice.strip_prefix("ottla ").unwrap(), "");
}

#[test]
fn a_first_queue_works_and_mistakes_come_with_their_fix() {
    let (server, _admin) = start("");
    run(&server, "produce jobs", "a\nb\n");
    create_makes_a_working_queue(&server);
    create_changes_nothing_after_a_mistake(&server);
    config_warns_of_an_unsuitable_dead_letter_topic(&server);
    work_reports_skipped_records(&server);
    create_sets_the_start_for_every_policy(&server);
    a_broken_dead_letter_topic_is_reported_or_restored(&server);
    consume_refuses_a_word_as_a_specifier(&server);
}

fn create_makes_a_working_queue(server: &Server) {
    let create = "queue create mail --dead-letter mail-dlq --max-deliveries 2 -p 1";
    let printed = run(server, create, "");
    assert!(
        printed.contains("ottla queue work mail --topic mail -- cat"),
        "{printed}"
    );
    assert!(run(server, "queue list", "").contains("mail"));
    run(server, "produce mail", "bad\n");
    run(server, "queue work mail --topic mail -n 2 -- false", "");
    assert_eq!(run(server, "consume mail-dlq -n 1", ""), "bad\n");

    // Repeating the command neither skips nor redelivers records.
    let (create, work) = (
        "queue create old -t jobs",
        "queue work old -t jobs -n 1 -- cat",
    );
    assert_eq!(run_json(server, create)["created"], true);
    assert_eq!(run(server, work, ""), "a");
    assert_eq!(run_json(server, create)["created"], false);
    assert_eq!(run(server, work, ""), "b");
}

fn create_changes_nothing_after_a_mistake(server: &Server) {
    for (flags, message) in [
        ("--dead-letter typo", "must differ"),
        ("--dead-letter jobs", "ottla topic alter jobs --set"),
        ("--max-deliveries 9999", "share.delivery.count.limit"),
        ("--config ordering=key", "did you mean `share.ordering`?"),
    ] {
        let error = failure(server, &format!("queue create typo {flags}"));
        assert!(error.contains(message), "{error}");
    }
    assert!(!run(server, "topic list", "").contains("typo"));
    assert!(!run(server, "queue config typo", "").contains("earliest"));
}

fn config_warns_of_an_unsuitable_dead_letter_topic(server: &Server) {
    let set = |topic: &str| {
        let line = format!("queue config old --set errors.deadletterqueue.topic.name={topic}");
        warnings(server, &line)
    };
    run(server, "topic create table -c cleanup.policy=compact", "");
    for (topic, reason) in [("missing", "does not exist"), ("table", "is compacted")] {
        let warning = set(topic);
        assert!(warning.contains(reason), "{warning}");
        follow_advice(server, &warning);
        assert_eq!(set(topic), "");
    }
    assert!(set("jobs").contains("a topic that the group reads"));
    let impact = set("");
    assert!(
        impact.contains("discard the jobs") && !impact.contains("warning"),
        "{impact}"
    );
}

fn work_reports_skipped_records(server: &Server) {
    let join = |group: &str, topic: &str| {
        warnings(
            server,
            &format!("queue work {group} -t {topic} -n 0 -- cat"),
        )
    };
    let warning = join("late", "jobs");
    assert!(warning.contains("skips the records"), "{warning}");
    assert_eq!(join("late", "jobs"), "");
    follow_advice(server, &warning);
    assert_eq!(run(server, "queue work late -t jobs -n 2 -- cat", ""), "ab");

    assert_eq!(join("late", "table"), "", "the topic is empty");
    assert_eq!(join(GROUP, "jobs"), "", "it starts at the earliest offset");
}

fn create_sets_the_start_for_every_policy(server: &Server) {
    for (group, policy, pending) in [("new", "latest", 0), ("hour", "by_duration:PT1H", 2)] {
        let line = format!("queue create {group} -t jobs -c share.auto.offset.reset={policy}");
        run(server, &line, "");
        let queue = run_json(server, &format!("queue describe {group}"));
        assert_eq!(queue["pending"], pending);
    }
}

fn a_broken_dead_letter_topic_is_reported_or_restored(server: &Server) {
    let risk = || run_json(server, "queue describe mail")["risks"][0]["kind"].clone();
    run(
        server,
        "topic alter mail-dlq --set cleanup.policy=compact",
        "",
    );
    assert_eq!(risk(), "dead_letter_topic_unsuitable");
    run(server, "topic delete mail-dlq", "");
    assert_eq!(risk(), "no_dead_letter_topic");
    assert_eq!(
        run_json(server, "queue create mail")["created_topics"][0],
        "mail-dlq"
    );
}

fn consume_refuses_a_word_as_a_specifier(server: &Server) {
    for flags in ["--queue hour -f %payload", "--group readers -f %data"] {
        let error = failure(server, &format!("consume jobs -n 1 {flags}"));
        assert!(error.contains("use %v"), "{error}");
    }
    assert_eq!(
        run(server, "consume jobs -n 1 --queue hour -f %VB:%v", ""),
        "1B:a"
    );
}

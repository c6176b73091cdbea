//! Tests that `ottla queue redrive` sends each dead letter once, however it is interrupted.

mod proxy;

use std::io::Write;
use std::net::TcpListener;
use std::process::{Child, Output};
use std::time::Duration;

use ottla_config::HostPort;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::api::ApiKey;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::{BatchBuilder, NewRecord, Record};

use self::proxy::{HeldRequest, Proxy};
use crate::apis::kit::Server;
use crate::apis::share_kit::{Admin, GROUP, TOPIC, now_ms, records, start_on};
use crate::apis::transactions_kit::fetch;
use crate::apis::txn_commands::{run, run_json, words};
use crate::support::cli::command;
use crate::support::client::produce;
use crate::support::share::create_group;
use crate::support::terminal::Terminal;

const PATIENCE: Duration = Duration::from_secs(60);

/// A queue with two partitions, on a broker that advertises a proxy.
struct Queue {
    server: Server,
    admin: Admin,
    proxy: Proxy,
    /// The number of letters so far. Each one has its number as its key.
    letters: usize,
}

impl Queue {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = HostPort::new("127.0.0.1", listener.local_addr().unwrap().port());
        let server = start_on(&MemDisk::inline(), |config| {
            config.kafka.advertise = Some(address);
            config.groups.initial_rebalance_delay_ms = 0;
        });
        let proxy = Proxy::start(listener, server.address());
        let mut admin = Admin::connect(server.address());
        admin.client.create_topic(TOPIC, 2);
        admin.client.create_topic("dead", 1);
        admin.configure_topic("dead", "errors.deadletterqueue.group.enable=true");
        admin.configure(GROUP, "errors.deadletterqueue.topic.name=dead");
        create_group(&mut admin.client, GROUP, TOPIC);
        Self {
            server,
            admin,
            proxy,
            letters: 0,
        }
    }

    /// Writes dead letters that come from the two partitions in turn.
    fn add_letters(&mut self, count: usize, bytes: usize) {
        let mut batch = BatchBuilder::new(Compression::None);
        for number in self.letters..self.letters + count {
            batch.push(&NewRecord {
                timestamp: now_ms(),
                key: Some(number.to_string().as_bytes()),
                value: Some(&vec![0; bytes]),
                headers: &[
                    ("__dlq.errors.group", Some(GROUP.as_bytes())),
                    ("__dlq.errors.topic", Some(TOPIC.as_bytes())),
                    ("__dlq.errors.partition", Some([b"0", b"1"][number % 2])),
                ],
            });
        }
        self.letters += count;
        let response = self
            .admin
            .client
            .ask(&produce("dead", 0, -1, batch.build()));
        let result = &response.responses[0].partition_responses[0];
        assert_eq!(result.error_code, ErrorCode::NONE);
    }

    fn spawn(&self, flags: &str) -> Child {
        let line = format!("queue redrive {GROUP} {flags}");
        command(self.server.address(), &words(line.trim()))
            .spawn()
            .unwrap()
    }

    /// Starts a redrive, and holds back one of its requests.
    fn spawn_until(&self, flags: &str, api: ApiKey, passed: usize) -> (Child, HeldRequest) {
        let held = self.proxy.hold(api, passed);
        (self.spawn(flags), held.recv_timeout(PATIENCE).unwrap())
    }

    fn kill_at(&self, flags: &str, api: ApiKey, passed: usize) -> HeldRequest {
        let (mut child, held) = self.spawn_until(flags, api, passed);
        child.kill().unwrap();
        child.wait().unwrap();
        held
    }

    fn read(&mut self, topic: &str, partition: i32) -> Vec<Record> {
        let data = fetch(&mut self.admin.client, topic, partition, 0);
        records(data.records.unwrap_or_default().into_bytes())
    }

    fn keys(&mut self, topic: &str, partition: i32) -> Vec<usize> {
        let number = |it: Record| String::from_utf8_lossy(&it.key.unwrap()).parse().unwrap();
        self.read(topic, partition)
            .into_iter()
            .map(number)
            .collect()
    }

    #[track_caller]
    fn assert_each_returned_once(&mut self) {
        let expected: (Vec<_>, Vec<_>) = (0..self.letters).partition(|it| it % 2 == 0);
        assert_eq!((self.keys(TOPIC, 0), self.keys(TOPIC, 1)), expected);
    }
}

/// Checks a command's exit code, and returns its error output.
#[track_caller]
fn finish(child: Child, code: i32) -> String {
    let Output { status, stderr, .. } = child.wait_with_output().unwrap();
    let stderr = String::from_utf8(stderr).unwrap();
    assert_eq!(status.code(), Some(code), "{stderr}");
    stderr
}

#[test]
fn a_kill_before_or_after_any_write_repeats_and_loses_nothing() {
    let mut queue = Queue::start();
    for (api, requests) in [(ApiKey::Produce, 2), (ApiKey::OffsetCommit, 5)] {
        for (passed, is_delivered) in (0..requests).flat_map(|it| [(it, true), (it, false)]) {
            queue.add_letters(4, 1);
            let mut held = queue.kill_at("", api, passed);
            if is_delivered {
                held.deliver();
            }
            finish(queue.spawn(""), 0);
            queue.assert_each_returned_once();
        }
    }
}

#[test]
fn a_request_without_a_response_is_retried_and_may_arrive_again_later() {
    let mut queue = Queue::start();
    for api in [ApiKey::Produce, ApiKey::OffsetCommit] {
        queue.add_letters(4, 1);
        let (child, mut held) = queue.spawn_until("", api, 0);
        held.deliver();
        held.disconnect_client();
        finish(child, 0);
        held.deliver();
        finish(queue.spawn(""), 0);
        queue.assert_each_returned_once();
    }
}

#[test]
fn a_second_run_takes_over_and_the_paused_one_adds_nothing() {
    let mut queue = Queue::start();
    for api in [ApiKey::Produce, ApiKey::OffsetCommit] {
        queue.add_letters(4, 1);
        let (paused, mut held) = queue.spawn_until("", api, 0);
        finish(queue.spawn(""), 0);
        held.deliver();
        held.disconnect_client();
        assert!(finish(paused, 1).contains("taken over"));
        queue.assert_each_returned_once();
    }
}

#[test]
fn an_appended_batch_is_found_in_the_log_when_it_cannot_be_repeated() {
    let mut queue = Queue::start();
    queue.add_letters(4, 1_000);
    queue.kill_at("", ApiKey::Produce, 1).deliver();
    queue.admin.configure_topic(TOPIC, "max.message.bytes=500");
    finish(queue.spawn(""), 0);
    queue.assert_each_returned_once();
}

#[test]
fn a_refused_batch_is_split_and_its_original_can_no_longer_be_appended() {
    let mut queue = Queue::start();
    queue.add_letters(16, 1_000);
    let mut held = queue.kill_at("", ApiKey::Produce, 0);
    queue.admin.configure_topic(TOPIC, "max.message.bytes=3000");
    finish(queue.spawn(""), 0);
    queue
        .admin
        .configure_topic(TOPIC, "max.message.bytes=90000");
    held.deliver();
    queue.assert_each_returned_once();
}

#[test]
fn batches_fit_the_topic_and_an_oversized_letter_can_be_skipped() {
    let mut queue = Queue::start();
    queue.admin.configure_topic(TOPIC, "max.message.bytes=3000");
    queue.add_letters(7, 1_000);
    queue.add_letters(1, 4_000);
    queue.add_letters(2, 1);
    for _ in 0..2 {
        let error = finish(queue.spawn(""), 1);
        assert!(error.contains("--set max.message.bytes=4"), "{error}");
        assert!(error.contains("--skip 0:7"), "{error}");
        assert_eq!(queue.keys(TOPIC, 0), [0, 2, 4, 6]);
    }
    let outcome = run_json(&queue.server, "queue redrive workers --skip 0:7");
    assert_eq!([&outcome["redriven"], &outcome["skipped"]], [2, 1]);
    assert_eq!(queue.keys(TOPIC, 1), [1, 3, 5, 9]);
}

#[test]
fn a_plain_committed_offset_is_continued() {
    let mut queue = Queue::start();
    queue.add_letters(2, 1);
    run(
        &queue.server,
        "group reset ottla-redrive-workers --topic dead --to end --apply",
        "",
    );
    queue.add_letters(2, 1);
    finish(queue.spawn(""), 0);
    assert_eq!([queue.keys(TOPIC, 0), queue.keys(TOPIC, 1)], [[2], [3]]);
}

#[test]
fn a_late_commit_skips_nothing_in_a_re_created_dead_letter_topic() {
    let mut queue = Queue::start();
    queue.add_letters(1, 1);
    let mut last_commit = queue.kill_at("", ApiKey::OffsetCommit, 2);
    queue.admin.delete_topic("dead");
    queue.admin.client.create_topic("dead", 1);
    queue.add_letters(3, 1);
    last_commit.deliver();
    finish(queue.spawn(""), 0);
    queue.assert_each_returned_once();
}

#[test]
fn a_low_rate_sends_single_records() {
    let mut queue = Queue::start();
    queue.add_letters(6, 1);
    queue.kill_at("--rate 10", ApiKey::Produce, 2);
    assert_eq!([queue.keys(TOPIC, 0), queue.keys(TOPIC, 1)], [[0], [1]]);
}

#[test]
fn copies_in_another_topic_are_partitioned_by_key_and_for_all_readers() {
    let mut queue = Queue::start();
    queue.admin.client.create_topic("retry", 3);
    create_group(&mut queue.admin.client, "inspectors", "retry");
    queue.add_letters(9, 1);
    finish(queue.spawn("--to dead"), 2);
    queue.kill_at("--to retry", ApiKey::Produce, 1);
    assert!(finish(queue.spawn(""), 1).contains("--to retry"));
    assert!(finish(queue.spawn("--to retry"), 0).contains("inspectors"));

    queue.admin.client.create_topic("expected", 3);
    let lines: Vec<_> = (0..9).map(|key| format!("{key}:x\n")).collect();
    run(
        &queue.server,
        "produce expected --key-separator :",
        &lines.concat(),
    );
    for index in 0..3 {
        assert_eq!(queue.keys("retry", index), queue.keys("expected", index));
        for copy in queue.read("retry", index) {
            let names: Vec<_> = copy.headers.into_iter().map(|it| it.key).collect();
            assert_eq!(names, ["ottla-redrive-letter"]);
        }
    }
}

#[test]
fn compaction_and_other_readers_are_announced_and_a_terminal_is_asked() {
    let mut queue = Queue::start();
    queue.admin.configure_topic(TOPIC, "cleanup.policy=compact");
    run(
        &queue.server,
        "group reset audit --topic jobs --to end --apply",
        "",
    );
    queue.add_letters(2, 1);

    let mut terminal = Terminal::start(queue.server.address(), "! $O queue redrive workers");
    terminal.keyboard.write_all(b"n\n").unwrap();
    assert!(terminal.finish().contains("[y/N]"));
    assert!(queue.keys(TOPIC, 0).is_empty());

    let warnings = finish(queue.spawn(""), 0);
    assert!(warnings.contains("is compacted"), "{warnings}");
    assert!(warnings.contains("copies: audit"), "{warnings}");
    queue.assert_each_returned_once();
}

#[test]
fn trimmed_letters_are_reported_and_those_of_a_deleted_topic_remain() {
    let mut queue = Queue::start();
    queue.add_letters(1, 1);
    run(&queue.server, "topic trim dead --before 1", "");
    assert!(finish(queue.spawn(""), 0).contains("offsets 0 to 0"));
    assert_eq!(finish(queue.spawn(""), 0), "");

    queue.admin.client.create_topic("retry", 1);
    create_group(&mut queue.admin.client, GROUP, "retry");
    queue.add_letters(3, 1);
    queue.admin.delete_topic(TOPIC);
    assert!(finish(queue.spawn(""), 0).contains("to send them, redrive with --to"));
    finish(queue.spawn("--to retry"), 0);
    assert_eq!(queue.keys("retry", 0), [1, 2, 3]);

    queue.add_letters(2, 1);
    let warning = finish(queue.spawn("--skip 0:5"), 0);
    assert!(warning.contains("--topic dead --to 4 --apply"), "{warning}");
}

//! Tests transactions through `ottla txn`, `produce`, `consume`, `bench` and `/metrics`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Child;
use std::time::{Duration, Instant};

use ottla_config::HostPort;
use ottla_protocol::batch::Attributes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ProduceRequest;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::apis::kit::Server;
use crate::support::cli::{command, ottla, output_text};
use crate::support::client::produce;
use crate::support::terminal::Terminal;

const PATIENCE: Duration = Duration::from_secs(60);
/// The last version of Produce that does not add its partitions to the transaction.
const PRODUCE_V1: i16 = 11;

/// Starts a broker with the topic `orders` of two partitions.
fn server(transaction_version: i16, verifies: bool) -> Server {
    let server = Server::start_with(|config| {
        config.cluster.transaction_version = transaction_version;
        config.transactions.verify_partitions = verifies;
        config.topics.retention_ms = None;
        config.groups.initial_rebalance_delay_ms = 0;
        config.admin.listen = Some(HostPort::new("127.0.0.1", 0));
    });
    server.connect().create_topic("orders", 2);
    server
}

pub fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

pub fn run(server: &Server, line: &str, input: &str) -> String {
    output_text(server.address(), &words(line), input.as_bytes())
}

pub fn run_json(server: &Server, line: &str) -> Value {
    serde_json::from_str(&run(server, &format!("{line} --format json"), "")).unwrap()
}

fn described(server: &Server, id: &str) -> Value {
    run_json(server, &format!("txn describe {id}"))["transactions"][0].take()
}

/// Returns the values in partition 0, separated by spaces.
fn read(server: &Server, options: &str) -> String {
    words(&run(
        server,
        &format!("consume orders:0 --exit-at-end {options}"),
        "",
    ))
    .join(" ")
}

pub fn wait_until(what: &str, is_so: impl Fn() -> bool) {
    let until = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < until, "{what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Starts `ottla produce` and returns once its transaction contains `value`. Its stdin stays open.
fn begin(server: &Server, options: &str, value: &str) -> Child {
    let line = format!("produce orders --transactional-id {options}");
    let mut producer = command(server.address(), &words(&line)).spawn().unwrap();
    writeln!(producer.stdin.as_mut().unwrap(), "{value}").unwrap();
    wait_until("it is written", || {
        words(&run(server, "consume orders --exit-at-end", "")).contains(&value)
    });
    producer
}

/// Closes a producer's stdin and returns its error message.
fn failure(producer: Child) -> String {
    let output = producer.wait_with_output().unwrap();
    assert_eq!(
        (output.status.code(), output.stdout.len()),
        (Some(1), 0),
        "{output:?}"
    );
    String::from_utf8(output.stderr).unwrap()
}

/// Runs a destructive command as a dry run, and then on a terminal where it is not confirmed.
fn preview_and_decline(server: &Server, line: &str) {
    let commands = format!("$O {line} --dry-run && ! $O {line}");
    let mut terminal = Terminal::start(server.address(), &commands);
    terminal.keyboard.write_all(b"n\n").unwrap();
    assert!(terminal.finish().contains("not confirmed"));
}

fn metric(server: &Server, name: &str) -> f64 {
    let (mut stream, mut text) = (
        TcpStream::connect(server.admin_address()).unwrap(),
        String::new(),
    );
    stream
        .write_all(b"GET /metrics HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        .unwrap();
    stream.read_to_string(&mut text).unwrap();
    text.lines()
        .find_map(|line| line.strip_prefix(&format!("ottla_{name} ")))
        .expect(name)
        .parse()
        .unwrap()
}

/// Writes a transactional batch to partition 0 without involving a coordinator.
fn leave_hanging(server: &Server, producer_id: &Value) {
    let producer = Producer {
        id: producer_id.as_i64().unwrap(),
        epoch: 0,
        base_sequence: 0,
    };
    let attributes = Attributes {
        transactional: true,
        ..Attributes::default()
    };
    let mut batch = BatchBuilder::with_attributes(attributes).producer(producer);
    batch.push(&NewRecord {
        value: Some(b"hangs"),
        ..NewRecord::default()
    });
    let request = ProduceRequest {
        transactional_id: Some("any".into()),
        ..produce("orders", 0, -1, batch.build())
    };
    let response = server.connect().ask_in(PRODUCE_V1, &request);
    assert_eq!(
        response.responses[0].partition_responses[0].error_code,
        ErrorCode::NONE
    );
}

#[test]
fn read_committed_sees_committed_records_but_not_a_transaction_aborted_by_sigint() {
    for version in [1, 2] {
        let server = server(version, true);
        run(
            &server,
            "produce orders -p 0 --transactional-id a --batch-bytes 1",
            "1\n2\n",
        );
        assert_eq!(
            described(&server, "a")["producer_epoch"],
            version - 1,
            "only V2 has an epoch for each commit"
        );
        let mut producer = begin(&server, "a -p 0", "aborted");
        run(&server, "produce orders -p 0 --transactional-id b", "3\n");
        assert_eq!(read(&server, "--read-committed"), "1 2");
        assert_eq!(
            read(&server, "--read-committed --offset -2"),
            "2",
            "counted from the last stable offset"
        );
        let _open_input = producer.stdin.take();
        kill_process(Pid::from_child(&producer), Signal::INT).unwrap();
        assert!(failure(producer).contains("the transaction is aborted"));
        run(
            &server,
            "produce orders -p 0 --transactional-id a -z zstd",
            "4\n",
        );
        assert_eq!(read(&server, ""), "1 2 aborted 3 4");
        assert_eq!(
            read(&server, "--read-committed --offset 4"),
            "3 4",
            "from inside the aborted one"
        );
        assert_eq!(
            run(
                &server,
                "consume orders --group g --read-committed --exit-at-end",
                ""
            ),
            "1\n2\n3\n4\n"
        );
        assert_eq!(
            run_json(&server, "group describe g")["groups"][0]["lag"],
            0,
            "the last marker counts as read"
        );
    }
}

#[test]
fn an_ongoing_transaction_is_listed_and_aborting_it_fences_the_producer() {
    let server = server(2, true);
    assert_eq!(run_json(&server, "txn list"), json!({"transactions": []}));
    run(&server, "produce orders --transactional-id idle", "");
    let producer = begin(&server, "busy -p 0 --transaction-timeout 600", "aborted");
    run(&server, "produce orders -p 0", "plain\n");
    let listed = run(&server, "txn list", "");
    let listed: Vec<_> = listed
        .lines()
        .map(|line| words(line)[..2].join(" "))
        .collect();
    assert_eq!(
        listed,
        ["TRANSACTIONAL-ID STATE", "busy Ongoing", "idle Empty"]
    );
    let ongoing = run_json(&server, "txn list --state ongoing")["transactions"].take();
    assert_eq!(
        (&ongoing[0]["partitions"], &ongoing[1]),
        (&json!([{"topic": "orders", "partition": 0}]), &Value::Null)
    );
    assert!(
        run(&server, "txn describe busy", "")
            .ends_with("Timeout      600.0s\nPartitions   orders:0\n")
    );
    let names = [
        "transactions_ids",
        "transactions_open",
        "last_stable_lag_max_records",
    ];
    assert_eq!(names.map(|name| metric(&server, name)), [2.0, 1.0, 2.0]);
    assert!(metric(&server, "transactions_oldest_age_seconds") > 0.0);

    assert_eq!(run_json(&server, "txn abort idle")["fenced"], false);
    assert_eq!(described(&server, "idle")["producer_epoch"], 0);
    preview_and_decline(&server, "txn abort busy");
    assert_eq!(run_json(&server, "txn abort busy")["fenced"], true);
    assert!(failure(producer).contains("PRODUCER_FENCED"));
    assert_eq!(read(&server, "--read-committed"), "plain");
    assert_eq!(names.map(|name| metric(&server, name)), [2.0, 0.0, 0.0]);
    assert_eq!(metric(&server, "transactions_oldest_age_seconds"), 0.0);
}

#[test]
fn hanging_transactions_are_listed_with_reasons_and_aborted_without_affecting_others() {
    let server = server(1, false);
    run(
        &server,
        "produce orders -p 1 --transactional-id done",
        "1\n",
    );
    let producers = [
        begin(&server, "elsewhere -p 1", "2"),
        begin(&server, "sound -p 0", "kept"),
    ];
    assert_eq!(
        run_json(&server, "txn list --hanging"),
        json!({"hanging": []})
    );
    leave_hanging(&server, &json!(999_999));
    leave_hanging(&server, &described(&server, "done")["producer_id"]);
    leave_hanging(&server, &described(&server, "elsewhere")["producer_id"]);
    let found = run_json(&server, "txn list --hanging")["hanging"].take();
    let told: Value = found
        .as_array()
        .unwrap()
        .iter()
        .map(|it| json!([it["first_offset"], it["reason"]]))
        .collect();
    let reasons = json!([
        [1, "no coordinator knows this producer id"],
        [
            2,
            "the coordinator of done has no open transaction: its state is CompleteCommit"
        ],
        [
            3,
            "the open transaction of elsewhere does not include this partition"
        ]
    ]);
    assert_eq!(told, reasons);
    assert_eq!(
        metric(&server, "last_stable_held_max_seconds"),
        0.0,
        "it counts from the first scrape"
    );
    assert!(metric(&server, "last_stable_held_max_seconds") > 0.0);

    let abort = |options: &str| {
        run_json(&server, &format!("txn abort --hanging orders {options}"))["aborted"].take()
    };
    preview_and_decline(&server, "txn abort --hanging orders");
    assert_eq!(abort("--partition 1"), json!([]));
    assert_eq!(abort("--producer-id 999999"), json!([found[0]]));
    assert_eq!(abort(""), json!([found[1], found[2]]));
    for producer in producers {
        assert!(producer.wait_with_output().unwrap().status.success());
    }
    run(&server, "produce orders -p 0", "later\n");
    assert_eq!(read(&server, "--read-committed"), "kept later");
    assert_eq!(metric(&server, "last_stable_held_max_seconds"), 0.0);
}

#[test]
fn invalid_commands_return_specific_exit_codes_and_commit_nothing() {
    let server = server(2, true);
    for (line, input, code, said) in [
        ("txn describe typo", "", 4, "no such transactional id"),
        ("txn abort typo", "", 4, "no such transactional id"),
        ("txn abort", "", 2, "required"),
        ("txn abort a --partition 0", "", 2, "cannot be used with"),
        ("txn list --hanging typo", "", 4, "topic typo"),
        (
            "txn abort --hanging orders --partition 2",
            "",
            4,
            "has no partition 2",
        ),
        (
            "produce orders --transactional-id a --acks 1",
            "",
            2,
            "needs --acks all",
        ),
        (
            "produce orders --transactional-id a --transaction-timeout 901",
            "",
            1,
            "INVALID_TRANSACTION_TIMEOUT",
        ),
        (
            "produce orders --transactional-id a -p 0 -K : --batch-bytes 1",
            "keyless\n",
            2,
            "is aborted",
        ),
    ] {
        let output = ottla(server.address(), &words(line), input.as_bytes());
        let says_it = String::from_utf8_lossy(&output.stderr).contains(said);
        assert_eq!(
            (output.status.code(), says_it),
            (Some(code), true),
            "{line}: {output:?}"
        );
    }
    assert_eq!(
        [read(&server, ""), read(&server, "--read-committed")],
        ["keyless", ""]
    );
    assert_eq!(metric(&server, "transactions_ids"), 1.0);
}

#[test]
fn bench_commits_whole_transactions_in_both_protocols() {
    let server = server(2, true);
    for version in [1, 2] {
        let load = format!(
            "--topic v{version} -p 2 --records 7 --producers 2 --transaction-version {version}"
        );
        let result = run_json(
            &server,
            &format!("bench transactions {load} --warmup 0 --seconds 1"),
        );
        assert_eq!(result["settings"]["transaction_version"], version);
        wait_until("all markers are there", || {
            metric(&server, "transactions_open") == 0.0
        });
        let sizes = run(
            &server,
            &format!(r"consume v{version} --read-committed --exit-at-end -f %V\n"),
            "",
        );
        let stored = sizes.lines().filter(|size| *size == "100").count() as u64;
        assert!(
            stored.is_multiple_of(7) && stored >= result["records"].as_u64().unwrap(),
            "{stored}: {result}"
        );
    }
}

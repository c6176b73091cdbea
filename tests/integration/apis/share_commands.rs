//! Tests how the queue commands behave when something goes wrong.

use std::io::Read;

use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};

use crate::apis::kit::Server;
use crate::apis::share_kit::*;
use crate::apis::transactions_kit::until;
use crate::apis::txn_commands::{run, words};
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

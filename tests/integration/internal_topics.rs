//! No operation on a coordinator's topic loses the state of groups, transactions or queues.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_partitions::CreatePartitionsTopic;
use ottla_protocol::messages::delete_topics::DeleteTopicState;
use ottla_protocol::messages::{CreatePartitionsRequest, DeleteTopicsRequest};

use crate::support::cli::{ottla, output_text};
use crate::support::process::Process;

const OFFSETS: &str = "__consumer_offsets";

#[test]
fn an_import_does_not_create_an_internal_topic() {
    let broker = Process::start(&[]);
    let address = broker.address();
    let export = tempfile::NamedTempFile::new().unwrap();
    let file = export.path().to_str().unwrap();
    output_text(address, &["topic", "create", "orders"], b"");
    std::fs::write(
        file,
        output_text(address, &["topic", "export", "orders"], b""),
    )
    .unwrap();

    for topic in [OFFSETS, "__transaction_state"] {
        let imported = ottla(address, &["topic", "import", file, "--as", topic], b"");
        let message = String::from_utf8_lossy(&imported.stderr);
        assert_eq!(imported.status.code(), Some(1), "{message}");
        assert!(message.contains("into an internal topic"), "{message}");
        let described = ottla(address, &["topic", "describe", topic], b"");
        assert_eq!(described.status.code(), Some(4), "{described:?}");
    }
}

#[test]
fn topic_operations_keep_the_state_of_coordinators() {
    let mut broker = Process::start(&[]);
    let address = broker.address();
    let ok = |line: &str, input: &str| {
        output_text(address, &Vec::from_iter(line.split(' ')), input.as_bytes())
    };
    let home = tempfile::tempdir().unwrap();
    let (export, record) = (home.path().join("export"), home.path().join("record"));
    ok("queue create jobs", "");
    ok(
        "produce jobs --partition 0 --transactional-id writer",
        "first\nsecond\n",
    );
    ok("group reset billing --topics jobs --to 1 --apply", "");
    assert_eq!(ok("consume jobs --queue jobs --num 1", ""), "first\n");
    std::fs::write(&export, ok("topic export jobs", "")).unwrap();
    std::fs::write(&record, "value").unwrap();
    let offsets = ok("group export billing", "");

    for topic in [OFFSETS, "__transaction_state"] {
        for (line, is_allowed) in [
            ("topic create TOPIC --partitions 50", false),
            ("topic add-partitions TOPIC --total 50", false),
            ("topic delete TOPIC", false),
            ("topic import EXPORT --as TOPIC", false),
            ("produce TOPIC --key k --file RECORD", false),
            ("queue create other --dead-letter TOPIC", false),
            (
                "topic alter TOPIC --set cleanup.policy=delete --set retention.ms=1",
                true,
            ),
            ("topic trim TOPIC --before end", false),
        ] {
            let words = line.split(' ').map(|word| match word {
                "TOPIC" => topic,
                "EXPORT" => export.to_str().unwrap(),
                "RECORD" => record.to_str().unwrap(),
                word => word,
            });
            let output = ottla(address, &Vec::from_iter(words), b"");
            assert_eq!(output.status.success(), is_allowed, "{line}: {output:?}");
        }
    }

    // The CLI does not send these requests, but other clients do.
    let mut client = broker.connect();
    let deleted = client.ask(&DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some(OFFSETS.into()),
            ..Default::default()
        }],
        timeout_ms: 30_000,
        ..Default::default()
    });
    assert_eq!(deleted.responses[0].error_code, ErrorCode::INVALID_REQUEST);
    let expanded = client.ask(&CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic {
            name: OFFSETS.into(),
            count: 50,
            assignments: None,
        }],
        timeout_ms: 30_000,
        validate_only: false,
    });
    assert_eq!(expanded.results[0].error_code, ErrorCode::INVALID_REQUEST);

    ok("topic add-partitions jobs --add 1", "");
    broker.kill_and_restart();
    assert_eq!(ok("group export billing", ""), offsets);
    ok("txn describe writer", "");
    assert_eq!(ok("consume jobs --queue jobs --num 1", ""), "second\n");
}

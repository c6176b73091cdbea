//! Tests the log output of `ottla serve` at the default level, and how the process exits.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};

use crate::apis::kit::topic;
use crate::support::process::Process;

#[test]
fn a_broker_logs_an_error_and_exits_when_its_data_directory_is_removed() {
    let mut broker = Process::start(&[]);
    let mut client = broker.connect();
    client.create_topic("t", 1);
    client.produce("t", 0, 1, 100);
    std::fs::remove_dir_all(broker.data_dir()).unwrap();
    broker.wait_for_line(&["ERROR", "the data directory", "has disappeared"]);
    assert_eq!(broker.wait().code(), Some(74), "as for a disk that fails");
}

#[test]
fn retention_deletions_are_logged_with_the_topic_and_the_triggering_config() {
    let broker = Process::start(&[]);
    let mut client = broker.connect();
    let config = |name: &str| CreatableTopicConfig {
        name: name.into(),
        value: Some("1048576".into()),
    };
    let configs = vec![config("segment.bytes"), config("retention.bytes")];
    let topics = vec![CreatableTopic {
        configs,
        ..topic("orders", 1)
    }];
    let created = client.ask(&CreateTopicsRequest {
        topics,
        ..Default::default()
    });
    assert_eq!(created.topics[0].error_code, ErrorCode::NONE);
    for offset in 0..30 {
        assert_eq!(client.produce("orders", 0, 1, 100_000), offset);
    }
    broker.wait_for_line(&[
        "INFO",
        "retention has deleted records",
        "orders",
        "retention.bytes",
    ]);
}

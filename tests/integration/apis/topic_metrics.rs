//! Tests the per-topic metrics by scraping `/metrics` over HTTP.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DeleteTopicsRequest;

use crate::apis::group_metrics::{Samples, one, scrape, start};
use crate::apis::transactions_kit::fetch;
use crate::support::client::batch;

/// Returns the bytes and records produced, and the bytes and records fetched.
fn traffic(samples: &Samples, topic: &str) -> Option<[f64; 4]> {
    let of = |name: &str| one(samples, name, &[("topic", topic)]);
    Some([
        of("ottla_topic_produced_bytes_total")?,
        of("ottla_topic_produced_records_total")?,
        of("ottla_topic_fetched_bytes_total")?,
        of("ottla_topic_fetched_records_total")?,
    ])
}

#[test]
fn traffic_and_size_are_summed_over_the_partitions_of_each_topic() {
    let server = start();
    let mut client = server.connect();
    client.create_topic("orders", 2);
    client.create_topic("unused", 1);
    for partition in [0, 0, 1] {
        client.produce("orders", partition, 5, 100);
    }
    // The second batch of partition 0, all of partition 1, and an empty response.
    for (partition, offset) in [(0, 5), (1, 0), (1, 5)] {
        fetch(&mut client, "orders", partition, offset);
    }

    let samples = scrape(&server);
    let bytes = batch(0, 5, 100).len() as f64;
    assert_eq!(
        traffic(&samples, "orders"),
        Some([3.0 * bytes, 15.0, 2.0 * bytes, 10.0])
    );
    assert_eq!(traffic(&samples, "unused"), Some([0.0; 4]));
    let size = |topic| one(&samples, "ottla_topic_size_bytes", &[("topic", topic)]).unwrap();
    // Each log also holds a few of Raft's own entries.
    assert_eq!(size("orders"), 3.0 * bytes + 2.0 * size("unused"));
    assert_eq!(one(&samples, "ottla_topics_omitted", &[]), Some(0.0));
}

#[test]
fn a_deleted_topic_has_no_series_and_a_re_created_one_starts_at_zero() {
    let server = start();
    let mut client = server.connect();
    client.create_topic("orders", 1);
    client.produce("orders", 0, 5, 100);
    assert!(traffic(&scrape(&server), "orders").is_some());

    let request = DeleteTopicsRequest {
        topic_names: vec!["orders".into()],
        timeout_ms: 30_000,
        ..Default::default()
    };
    assert_eq!(
        client.ask_in(5, &request).responses[0].error_code,
        ErrorCode::NONE
    );
    assert_eq!(traffic(&scrape(&server), "orders"), None);

    client.create_topic("orders", 1);
    assert_eq!(traffic(&scrape(&server), "orders"), Some([0.0; 4]));
}

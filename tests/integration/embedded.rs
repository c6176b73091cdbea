//! The library: brokers inside a test.

use ottla::testing::TestCluster;
use ottla_protocol::record::read_records;

use crate::apis::released::batches;
use crate::support::client::Client;

#[test]
fn an_invalid_cluster_config_is_rejected_with_the_reason() {
    assert!(
        TestCluster::start(0)
            .unwrap_err()
            .to_string()
            .contains("at least one broker")
    );
    assert!(
        TestCluster::start_with(1, "topics.partitons = 2")
            .unwrap_err()
            .to_string()
            .contains("partitons")
    );
}

#[test]
fn an_embedded_broker_returns_what_was_produced() {
    let cluster = TestCluster::start_with(1, "topics.retention_ms = -1").unwrap();
    let mut client = Client::connect(cluster.addresses()[0]);
    client.create_topic("orders", 1);
    assert_eq!(client.produce("orders", 0, 2, 10), 0);
    assert_eq!(client.produce("orders", 0, 1, 20), 2);

    let mut fetched = Vec::new();
    for batch in batches(&mut client, "orders", 0) {
        let records = read_records(&batch, 1 << 20).unwrap().map(Result::unwrap);
        fetched.extend(records.map(|it| (it.offset, it.value.unwrap().len())));
    }
    assert_eq!(fetched, [(0, 10), (1, 10), (2, 20)]);
}

//! Pages of records, event streams and the offsets of consumer groups.

use std::collections::BTreeSet;

use ottla_protocol::messages::DeleteRecordsRequest;
use ottla_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use serde_json::json;

use super::client::{Exchange, Http};
use super::kit::Broker;
use crate::security::kit::until;
use crate::security::requests::OK;
use crate::support::transactional::{ABORT, COMMIT, Identity};

/// Opens an event stream, and reads its first event, which has the start position.
pub fn subscribe(gateway: &Http, target: &str, position: &str) -> Exchange {
    let mut stream = gateway.begin(&format!("GET {target}"), "");
    let head = stream.response();
    assert_eq!(
        (head.status, head.header("content-type")),
        (200, Some("text/event-stream")),
        "{}",
        head.body
    );
    let first = stream.event();
    assert_eq!((&*first.name, first.position()), ("start", position));
    stream
}

#[test]
fn records_are_read_by_position_offset_or_time() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]).produce("t", 0, 5, 1);
    broker.gateway.run(r#"
        GET /v1/topics/t/records?limit=2 -> {"next": "~0:2@", "records": [{"partition": 0, "offset": 0, "timestamp": 1000, "key": null, "value": "v", "headers": []}, {"offset": 1}]}
        GET /v1/topics/t/records?from=0:2&limit=2 -> {"next": "~0:4@", "records": [{"offset": 2}, {"offset": 3}]}
        GET /v1/topics/t/records?partition=0&offset=4 -> {"next": "~0:5@", "records": [{"offset": 4}]}
        GET /v1/topics/t/records?from=0:5&wait_ms=1 -> {"next": "~0:5@", "records": []}
        GET /v1/topics/t/records?from=latest -> {"next": "~0:5@", "records": []}
        GET /v1/topics/t/records?time=1003 -> {"records": [{"offset": 3}, {"offset": 4}]}
        GET /v1/topics/t/records?time=2000 -> {"next": "~0:5@", "records": []}
        GET /v1/topics/t/records?from=0:99 -> error 416
        GET /v1/topics/t/records?from=0:1@00000000 -> error 416
        GET /v1/topics/t/records?from=1:0 -> error 40402
        GET /v1/topics/t/records?from=yesterday -> error 400
        GET /v1/topics/t/records?from=0:0&time=1 -> error 400
        GET /v1/topics/t/records?offset=1 -> error 400
        GET /v1/topics/t/records?limit=0 -> error 400
        GET /v1/topics/none/records -> error 40401
        GET /v1/topics/none/events -> error 40401
    "#);
}

#[test]
fn paging_returns_each_record_of_each_partition_once() {
    let broker = Broker::start();
    let mut client = broker.topic("t", 3, &[]);
    for partition in [0, 2, 0, 2] {
        client.produce("t", partition, 4, 1);
    }
    let (mut seen, mut next) = (Vec::new(), "earliest".to_owned());
    loop {
        let page = broker
            .gateway
            .get(&format!("/v1/topics/t/records?limit=3&from={next}"))
            .assert(r#"{"next": "*"}"#);
        let records = page["records"].as_array().unwrap();
        assert!(records.len() <= 3, "{page}");
        seen.extend(records.iter().map(|it| {
            (
                it["partition"].as_i64().unwrap(),
                it["offset"].as_i64().unwrap(),
            )
        }));
        page["next"].as_str().unwrap().clone_into(&mut next);
        if records.is_empty() {
            break;
        }
    }
    seen.sort_by_key(|it| it.0);
    let expected: Vec<_> = [0, 2]
        .into_iter()
        .flat_map(|partition| (0..8).map(move |offset| (partition, offset)))
        .collect();
    assert_eq!(
        (seen, next.split_once('@').unwrap().0),
        (expected, "0:8,1:0,2:8")
    );
}

#[test]
fn a_long_poll_returns_the_record_that_arrives() {
    let broker = Broker::start();
    let mut client = broker.topic("t", 2, &[]);
    let mut waiting = broker
        .gateway
        .begin("GET /v1/topics/t/records?wait_ms=60000", "");
    broker
        .gateway
        .run(r#"GET /v1/topics/t/records?wait_ms=50 -> {"records": []}"#);
    client.produce("t", 1, 1, 1);
    waiting
        .response()
        .assert(r#"{"next": "~0:0,1:1@", "records": [{"partition": 1, "offset": 0}]}"#);
}

#[test]
fn open_and_aborted_transactions_are_hidden_by_default() {
    let broker = Broker::start();
    let mut client = broker.topic("t", 1, &[]);
    let mut producer = Identity::new("writer");
    let init = until("the producer has an id", || {
        client.ask(&producer.find_coordinator());
        Some(client.ask(&producer.init())).filter(|it| it.error_code == OK)
    });
    (producer.id, producer.epoch) = (init.producer_id, init.producer_epoch);
    for (value, end) in [
        ("aborted", Some(ABORT)),
        ("committed", Some(COMMIT)),
        ("open", None),
    ] {
        until("the previous transaction has ended", || {
            let response = client.ask(&producer.produce("t", 0, value));
            (response.responses[0].partition_responses[0].error_code == OK).then_some(())
        });
        if let Some(end) = end {
            let ended = client.ask(&producer.end(end));
            assert_eq!(ended.error_code, OK);
            producer.epoch = ended.producer_epoch;
        }
    }
    broker.gateway.run(r#"
        GET /v1/topics/t/records -> {"next": "~0:4@", "records": [{"offset": 2, "value": "committed"}]}
        GET /v1/topics/t/records?limit=1 -> {"records": [{"value": "committed"}]}
        GET /v1/topics/t/records?from=latest -> {"next": "~0:4@"}
        GET /v1/topics/t/records?isolation=read_uncommitted -> {"records": [{"value": "aborted"}, {"value": "committed"}, {"value": "open"}]}
    "#);
}

#[test]
fn an_event_stream_resumes_after_its_last_event_id_across_a_restart() {
    let mut broker = Broker::start();
    let mut client = broker.topic("t", 2, &[]);
    client.produce("t", 0, 2, 1);
    let mut stream = subscribe(&broker.gateway, "/v1/topics/t/events", "0:2,1:0");
    broker
        .gateway
        .send(
            "POST /v1/topics/t/records?partition=1&format=raw",
            "a\n\ndata: b",
        )
        .assert(r#"{"count": 1}"#);
    let event = stream.event();
    assert_eq!(
        (&*event.name, event.position(), &event.data["value"]),
        ("message", "0:2,1:1", &json!("a\n\ndata: b"))
    );

    client.produce("t", 0, 1, 1);
    client.produce("t", 1, 1, 1);
    broker.process.kill_and_restart();
    let broker = Broker::of(broker.process);
    let resuming = broker.gateway.with("last-event-id", &event.id);
    let mut stream = subscribe(&resuming, "/v1/topics/t/events?from=earliest", "0:2,1:1");
    let events = [stream.event(), stream.event()];
    let records: BTreeSet<_> = events
        .iter()
        .map(|it| format!("{}:{}", it.data["partition"], it.data["offset"]))
        .collect();
    assert_eq!(records, ["0:2", "1:1"].map(str::to_owned).into());
    assert_eq!(events[1].position(), "0:3,1:2");
    resuming
        .with("last-event-id", "nonsense")
        .run("GET /v1/topics/t/events -> error 400");
}

#[test]
fn deleted_records_are_never_skipped_silently() {
    let broker = Broker::start();
    let mut client = broker.topic("t", 1, &[]);
    client.produce("t", 0, 5, 1);
    let partitions = vec![DeleteRecordsPartition {
        partition_index: 0,
        offset: 4,
    }];
    let topics = vec![DeleteRecordsTopic {
        name: "t".into(),
        partitions,
    }];
    let response = client.ask(&DeleteRecordsRequest {
        topics,
        timeout_ms: 30_000,
    });
    assert_eq!(response.topics[0].partitions[0].error_code, OK);

    broker.gateway.run(
        r#"
        GET /v1/topics/t/records -> {"records": [{"offset": 4}]}
        GET /v1/topics/t/records?from=0:2 -> error 416 {"message": "~starts at offset 4"}
    "#,
    );
    let mut stream = subscribe(&broker.gateway, "/v1/topics/t/events?from=0:2", "0:2");
    let gap = stream.event();
    assert_eq!(
        (&*gap.name, gap.data),
        ("gap", json!({"partition": 0, "wanted": 2, "start": 4}))
    );
    assert_eq!(stream.event().position(), "0:5");
}

#[test]
fn a_groups_offsets_are_stored_and_returned() {
    let broker = Broker::start();
    broker.topic("t", 2, &[]);
    broker.gateway.run(r#"
        GET /v1/groups/g/offsets -> {"offsets": []}
        PUT /v1/groups/g/offsets {"offsets": [{"topic": "t", "partition": 1, "offset": 7}]} -> "*"
        PUT /v1/groups/g/offsets {"offsets": [{"topic": "t", "partition": 0, "offset": 3}]} -> "*"
        PUT /v1/groups/g/offsets {"offsets": [{"topic": "none", "partition": 0, "offset": 3}]} -> error 40401
        PUT /v1/groups/g/offsets {"offsets": [{"topic": "t", "partition": 0, "offset": -1}]} -> error 400
        PUT /v1/groups/g/offsets {"offsets": []} -> error 400
        GET /v1/groups/g/offsets -> {"offsets": [{"topic": "t", "partition": 0, "offset": 3}, {"topic": "t", "partition": 1, "offset": 7}]}
        GET /v1/groups/other/offsets -> {"offsets": []}
    "#);
}

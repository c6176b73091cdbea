//! Workers that receive and settle a share group's records over HTTP.

use std::io::Read;
use std::net::Shutdown;

use ottla_protocol::messages::OttlaDescribeQueuesRequest;

use super::client::Http;
use super::kit::Broker;
use crate::security::kit::until;
use crate::support::cli::output_text;
use crate::support::client::Client;
use crate::support::port::ReservedPort;
use crate::support::share;

const RECEIVE: &str = "POST /v1/queues/workers/topics/jobs/receive";

/// Creates the topic `jobs` with some records, and the group `workers` at its start.
fn create_queue(broker: &Broker, records: i64) -> Client {
    let mut client = broker.topic("jobs", 1, &[]);
    client.produce("jobs", 0, records, 1);
    share::create_group(&mut client, "workers", "jobs");
    client
}

/// Receives one record, which must be this delivery of this offset, and returns its receipt.
#[track_caller]
fn receive(gateway: &Http, offset: i64, deliveries: i16) -> String {
    let expected = format!(
        r#"{{"lock_ms": "*", "records": [{{"offset": {offset}, "deliveries": {deliveries}, "value": "v"}}]}}"#
    );
    let response = gateway
        .send(&format!("{RECEIVE}?wait_ms=60000"), "")
        .assert(&expected);
    response["records"][0]["receipt"]
        .as_str()
        .unwrap()
        .to_owned()
}

fn await_finished(client: &mut Client) {
    let request = OttlaDescribeQueuesRequest {
        group_id: "workers".into(),
    };
    until("every record is finished", || {
        client
            .ask(&request)
            .partitions
            .pop()
            .filter(|it| it.lag == 0)
    });
}

#[test]
fn a_receipt_accepts_releases_rejects_or_renews_its_record() {
    let broker = Broker::start();
    let (mut client, gateway) = (create_queue(&broker, 3), &broker.gateway);
    let [first, second, third] = [0, 1, 2].map(|offset| receive(gateway, offset, 1));
    gateway.run(&format!(
        r#"
        {RECEIVE} -> {{"records": []}}
        POST /v1/queues/workers/renew {{"receipts": ["{first}", "{second}"]}} -> {{"count": 2}}
        POST /v1/queues/others/acknowledge?receipt={first} -> error 409
        POST /v1/queues/workers/acknowledge?receipt={second} -> {{"count": 1}}
        POST /v1/queues/workers/acknowledge?receipt={second} -> error 409 {{"failed": ["{second}"]}}
        POST /v1/queues/workers/renew?receipt={second} -> error 409
        POST /v1/queues/workers/reject?receipt={first} -> {{"count": 1}}
        POST /v1/queues/workers/renew?receipt={first} -> error 409
        POST /v1/queues/workers/release?receipt={third} -> {{"count": 1}}
        POST /v1/queues/workers/acknowledge?receipt=nonsense -> error 400
        POST /v1/queues/workers/acknowledge -> error 400
        POST /v1/queues/workers/topics/none/receive -> error 40401
        {RECEIVE}?limit=0 -> error 400
    "#
    ));

    let again = receive(gateway, 2, 2);
    gateway.run(&format!(
        "POST /v1/queues/workers/acknowledge?receipt={third} -> error 409"
    ));
    gateway.run(&format!(
        r#"POST /v1/queues/workers/acknowledge?receipt={again} -> {{"count": 1}}"#
    ));
    await_finished(&mut client);

    let mut waiting = gateway.begin(&format!("{RECEIVE}?wait_ms=60000&limit=2"), "");
    client.produce("jobs", 0, 3, 1);
    waiting
        .response()
        .assert(r#"{"records": [{"offset": 3}, {"offset": 4}]}"#);
}

#[test]
fn each_receipt_names_one_delivery_and_has_its_own_result() {
    let broker = Broker::start();
    let (mut client, gateway) = (create_queue(&broker, 3), &broker.gateway);
    let response = gateway
        .send(&format!("{RECEIVE}?wait_ms=60000&limit=3"), "")
        .assert(r#"{"records": ["*", "*", "*"]}"#);
    let [done, released, held] =
        [0, 1, 2].map(|it| response["records"][it]["receipt"].as_str().unwrap());
    gateway.run(&format!(
        r#"
        POST /v1/queues/workers/acknowledge?receipt={done} -> {{"results": [{{"receipt": "{done}", "outcome": "ok"}}]}}
        POST /v1/queues/workers/release?receipt={released} -> {{"count": 1}}
    "#
    ));

    // The delivery count can repeat after a leader change, but the holder cannot.
    let again = receive(gateway, 1, 2);
    let stale = released.replace(":1:1:", ":1:2:");
    gateway.run(&format!(
        r#"
        POST /v1/queues/workers/acknowledge {{"receipts": ["{held}", "{stale}", "{done}", "{held}"]}} -> error 409 {{"count": 1, "failed": ["{done}", "{stale}"], "results": [{{"outcome": "ok"}}, {{"outcome": "not_held"}}, {{"outcome": "finished"}}]}}
        POST /v1/queues/workers/acknowledge?receipt=a{again}&receipt={again} -> error 40401 {{"results": [{{"outcome": "error", "error_code": 40401}}, {{"outcome": "ok"}}]}}
    "#
    ));
    await_finished(&mut client);
}

#[test]
fn a_reason_without_a_dead_letter_topic_causes_a_warning() {
    let broker = Broker::start();
    create_queue(&broker, 1);
    let receipt = receive(&broker.gateway, 0, 1);
    broker.gateway.run(&format!(
        r#"POST /v1/queues/workers/reject?receipt={receipt}&reason=x -> {{"count": 1, "warnings": ["~no dead-letter topic"]}}"#
    ));
}

#[test]
fn a_release_can_name_a_delay_and_a_reject_a_reason() {
    let broker = Broker::start();
    let run = |line: &str| {
        output_text(
            broker.process.address(),
            &Vec::from_iter(line.split(' ')),
            b"",
        )
    };
    let (mut client, gateway) = (broker.topic("jobs", 1, &[]), &broker.gateway);
    run("queue create workers -t jobs --dead-letter dead --config share.retry.backoff.ms=0");
    client.produce("jobs", 0, 3, 1);
    let [first, second] = [0, 1].map(|offset| receive(gateway, offset, 1));
    let long = "x".repeat(1_001);
    gateway.run(&format!(
        r#"
        POST /v1/queues/workers/acknowledge {{"receipts": ["{first}"], "delay_ms": 1}} -> error 400
        POST /v1/queues/workers/release {{"receipts": ["{first}"], "reason": "x"}} -> error 400
        POST /v1/queues/workers/release {{"receipts": ["{first}"], "delay_ms": -1}} -> error 400
        POST /v1/queues/workers/reject?receipt={first}&reason={long} -> error 400
        POST /v1/queues/workers/release?receipt={first}&delay_ms=3600000 -> {{"count": 1}}
        POST /v1/queues/workers/reject {{"receipts": ["{second}"], "reason": "no address"}} -> {{"count": 1, "warnings": "-"}}
    "#
    ));

    receive(gateway, 2, 1);
    let headers = run("consume dead -n 1 --format %h");
    assert!(headers.contains("no address"), "{headers}");
}

#[test]
fn an_abandoned_long_poll_uses_up_no_delivery() {
    let broker = Broker::start();
    let (mut client, gateway) = (create_queue(&broker, 1), &broker.gateway);
    receive(gateway, 0, 1);
    let abandoned = gateway.begin(&format!("{RECEIVE}?wait_ms=60000"), "");
    gateway.send(RECEIVE, "").assert(r#"{"records": []}"#);

    // The gateway closes its side once it has dropped the request.
    abandoned.socket().shutdown(Shutdown::Write).unwrap();
    drop(abandoned.socket().read_to_end(&mut Vec::new()));
    client.produce("jobs", 0, 1, 1);
    receive(gateway, 1, 1);
}

#[test]
fn any_brokers_ports_continue_what_another_brokers_began() {
    let ports = [(); 2].map(|()| ReservedPort::any());
    let addresses = ports.each_ref().map(|it| it.address().to_string());
    let start = |id, listen: &str| {
        Broker::start_with(&[
            ("BROKER_ID", id),
            ("CLUSTER_LISTEN", listen),
            ("CLUSTER_SEEDS", &addresses[0]),
        ])
    };
    let first = start("1", &addresses[0]);
    let mut client = create_queue(&first, 2);
    let mut second = start("2", &addresses[1]);

    for (offset, (one, other)) in (0..).zip([(&first, &second), (&second, &first)]) {
        let receipt = receive(&one.gateway, offset, 1);
        other.gateway.run(&format!(
            r#"POST /v1/queues/workers/acknowledge?receipt={receipt} -> {{"count": 1}}"#
        ));

        let id = offset + 1;
        one.registry.run(&format!(
            r#"POST /subjects/s/versions {{"schema": $V1}} -> {{"id": {id}}}"#
        ));
        other.registry.run(&format!(
            r#"
            GET /schemas/ids/{id} -> {{"schema": $V1}}
            DELETE /subjects/s -> [1]
            DELETE /subjects/s?permanent=true -> [1]
        "#
        ));
        one.registry
            .run(&format!("GET /schemas/ids/{id} -> error 40403"));
    }
    await_finished(&mut client);

    // A lock outlasts the gateway that relayed its record.
    client.produce("jobs", 0, 1, 1);
    let receipt = receive(&second.gateway, 2, 1);
    second.process.kill();
    first.gateway.run(&format!(
        r#"POST /v1/queues/workers/acknowledge?receipt={receipt} -> {{"count": 1}}"#
    ));
}

//! Tests what a fetch from a view returns, and who may make one.

use ottla_protocol::batch::{BatchHeader, crc_matches};
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaViewRequest;
use ottla_protocol::messages::tenant::action;
use ottla_protocol::record::{BatchBuilder, NewRecord, read_records};

use crate::security::kit::{admin, until};
use crate::security::requests::{FETCH, OK, TOPIC, fetch, set_config};
use crate::security::site::{SASL, Site};
use crate::support::client::{Client, produce};
use crate::support::server::Server;
use crate::support::transactional::{Identity, V2};
use crate::tenants::{tenant, topic_names};

fn view(name: &str, filter: &str) -> OttlaViewRequest {
    OttlaViewRequest {
        action: action::CREATE,
        name: name.into(),
        source: "orders".into(),
        filter: filter.into(),
        ..Default::default()
    }
}

#[track_caller]
fn accepted(client: &mut Client, request: &OttlaViewRequest) {
    assert_eq!(client.ask(request).error_message, None);
}

fn write(client: &mut Client, codec: Compression, values: &[&str]) {
    let mut records = BatchBuilder::new(codec);
    for value in values {
        records.push(&NewRecord {
            timestamp: 1,
            key: Some(b"k"),
            value: Some(value.as_bytes()),
            ..Default::default()
        });
    }
    let response = client.ask(&produce("orders", 0, -1, records.build()));
    assert_eq!(response.responses[0].partition_responses[0].error_code, OK);
}

/// Reads to the end as a consumer does, and returns the offsets of the records and the number of fetches.
fn read(
    client: &mut Client,
    view: &str,
    mut position: i64,
) -> Result<(Vec<i64>, usize), ErrorCode> {
    let mut offsets = Vec::new();
    for fetches in 0.. {
        let partition = client
            .ask_in(FETCH, &fetch(view, position))
            .responses
            .remove(0)
            .partitions
            .remove(0);
        if partition.error_code != OK {
            return Err(partition.error_code);
        } else if position == partition.high_watermark {
            return Ok((offsets, fetches));
        }
        let mut batches = partition.records.unwrap().into_bytes();
        assert!(
            !batches.is_empty(),
            "the consumer cannot advance from {position}"
        );
        while let Ok(header) = BatchHeader::parse(&batches) {
            let batch = batches.split_to(header.size_bytes());
            assert!(crc_matches(&batch));
            if !header.is_control() {
                offsets.extend(
                    read_records(&batch, usize::MAX)
                        .unwrap()
                        .map(|it| it.unwrap().offset),
                );
            }
            position = header.next_offset();
        }
    }
    unreachable!()
}

#[test]
fn a_view_has_the_matching_records_at_the_offsets_of_its_source() {
    let server = Server::start();
    let mut client = server.connect();
    client.create_topic("orders", 1);
    let values = [
        r#"{"n":1}"#,
        r#"{"n":2}"#,
        "not JSON",
        r#"{"n":"text"}"#,
        r#"{"n":3}"#,
        "{}",
        r#"{"n":1}"#,
    ];
    for codec in [Compression::None, Compression::Gzip, Compression::Zstd] {
        write(&mut client, codec, &values);
    }
    assert!(
        client
            .ask(&view("slip", "n>1,000"))
            .error_message
            .unwrap()
            .contains("not a number")
    );
    accepted(&mut client, &view("others", "n!=1"));
    assert_eq!(
        read(&mut client, "others", 0).unwrap().0,
        [1, 4, 8, 11, 15, 18]
    );
    assert_eq!(read(&mut client, "others", 9).unwrap().0, [11, 15, 18]);
    assert!(client.ask(&OttlaViewRequest::default()).views[0].hidden_records > 0);
    assert!(
        client
            .try_produce("others", 0, 1, 1)
            .is_err_and(|it| !it.is_retriable())
    );
}

#[test]
fn a_fetch_scans_a_bounded_amount_and_advances_without_a_match() {
    let server = Server::start();
    let mut client = server.connect();
    client.create_topic("orders", 1);
    for _ in 0..24 {
        client.produce("orders", 0, 500, 1_000);
    }
    write(&mut client, Compression::None, &["wanted", "other"]);
    accepted(&mut client, &view("few", "@value=wanted"));
    let (offsets, fetches) = read(&mut client, "few", 0).unwrap();
    assert_eq!(offsets, [12_000]);
    assert!((3..=5).contains(&fetches), "{fetches} fetches for 12 MB");
}

#[test]
fn only_a_filter_on_keys_goes_with_compaction() {
    let server = Server::start();
    let mut client = server.connect();
    client.create_topic("orders", 1);
    let compact =
        |client: &mut Client| set_config(client, TOPIC, "orders", "cleanup.policy", "compact");
    accepted(&mut client, &view("by-key", "@key=k"));
    accepted(&mut client, &view("by-value", "n=1"));
    assert_ne!(compact(&mut client), OK);
    accepted(
        &mut client,
        &OttlaViewRequest {
            action: action::DELETE,
            ..view("by-value", "")
        },
    );
    assert_eq!(compact(&mut client), OK);
    for filter in ["n=1", "@header.region=eu"] {
        assert!(
            client
                .ask(&view("again", filter))
                .error_message
                .unwrap()
                .contains("compacted")
        );
    }
}

#[test]
fn a_view_crosses_tenants_if_the_operator_creates_it_or_both_admins_agree() {
    let site = Site::new();
    let server = site.server(&[SASL]);
    let [mut shop, mut acme] = ["shop", "acme"].map(|it| tenant(server.address(), it).0);
    shop.create_topic("orders", 1);
    write(&mut shop, Compression::None, &["a", "b"]);
    let across = |action, name| OttlaViewRequest {
        action,
        tenant: "acme".into(),
        source_tenant: "shop".into(),
        ..view(name, "@value=b")
    };

    assert_eq!(
        acme.ask(&across(action::CREATE, "taken")).error_code,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED
    );
    accepted(&mut shop, &across(action::CREATE, "offered"));
    assert_ne!(shop.ask(&across(action::ACCEPT, "offered")).error_code, OK);
    assert_eq!(
        read(&mut acme, "offered", 0),
        Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    );
    accepted(&mut acme, &across(action::ACCEPT, "offered"));
    accepted(
        &mut admin(server.address()),
        &across(action::CREATE, "granted"),
    );
    assert_eq!(topic_names(&mut acme), ["granted", "offered"]);
    assert_eq!(read(&mut acme, "offered", 0).unwrap().0, [1]);

    accepted(&mut shop, &across(action::DELETE, "offered"));
    assert_eq!(
        read(&mut acme, "offered", 0),
        Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    );
}

#[test]
fn a_reader_of_uncommitted_records_gets_the_markers_that_a_link_must_copy() {
    let server = Server::start();
    let mut client = server.connect();
    client.create_topic("orders", 1);
    let begun = crate::tenants::begin(&mut client, "payments");
    let producer = Identity {
        id: begun.producer_id,
        epoch: begun.producer_epoch,
        ..Identity::new("payments")
    };
    client.ask_in(V2.produce, &producer.produce("orders", 0, "wanted"));
    assert_eq!(client.ask_in(V2.end, &producer.end(true)).error_code, OK);
    accepted(&mut client, &view("few", "@value=wanted"));
    let batches = until("the marker is written", || {
        let partition = client
            .ask_in(FETCH, &fetch("few", 1))
            .responses
            .remove(0)
            .partitions
            .remove(0);
        partition.records.filter(|it| !it.is_empty())
    });
    assert_eq!(
        BatchHeader::parse(&batches.into_bytes())
            .unwrap()
            .producer_id,
        producer.id
    );
}

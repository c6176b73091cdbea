//! Idempotent producers: how long the broker keeps their state.

use std::time::{Duration, Instant};

use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::InitProducerIdRequest;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};

use crate::apis::kit::{Client, Server};
use crate::security::kit::until;
use crate::security::requests::set_broker_config;
use crate::support::client::produce;

/// The timeout for conditions that a test waits for.
const PATIENCE: Duration = Duration::from_secs(60);

pub fn new_producer(client: &mut Client) -> i64 {
    let response = client.ask(&InitProducerIdRequest {
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    });
    assert_eq!(
        (response.error_code, response.producer_epoch),
        (ErrorCode::NONE, 0)
    );
    response.producer_id
}

/// Sends one record under a sequence number, and returns its offset or the error.
pub fn send(client: &mut Client, id: i64, base_sequence: i32) -> Result<i64, ErrorCode> {
    let mut builder = BatchBuilder::new(Compression::None).producer(Producer {
        id,
        epoch: 0,
        base_sequence,
    });
    builder.push(&NewRecord {
        timestamp: 1000,
        value: Some(b"v"),
        ..Default::default()
    });
    let response = client.ask(&produce("t", 0, -1, builder.build()));
    let answer = &response.responses[0].partition_responses[0];
    if answer.error_code.is_error() {
        Err(answer.error_code)
    } else {
        Ok(answer.base_offset)
    }
}

#[test]
fn an_idle_producer_expires_and_may_resume_at_any_sequence_number() {
    let server = Server::start_with(|config| {
        config.limits.producer_idle_seconds = 2;
        config.topics.retention_ms = None;
    });
    let mut client = server.connect();
    client.create_topic("t", 1);
    let (idle, busy) = (new_producer(&mut client), new_producer(&mut client));
    assert_eq!(send(&mut client, idle, 0), Ok(0));
    assert_eq!(send(&mut client, idle, 0), Ok(0), "a retry");
    assert_eq!(
        send(&mut client, idle, 7),
        Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
    );
    let (mut sequence, until) = (0, Instant::now() + PATIENCE);
    // A rejected batch does not extend the lifetime of a producer's state. As in Kafka, an unknown
    // producer may start at any sequence number.
    let went_on = loop {
        assert_eq!(
            send(&mut client, busy, sequence),
            Ok(i64::from(sequence) + 1),
            "one that writes is remembered"
        );
        sequence += 1;
        match send(&mut client, idle, 7) {
            Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER) => {
                assert!(Instant::now() < until, "it was to be forgotten")
            }
            answer => break answer,
        }
    };
    assert_eq!(went_on, Ok(i64::from(sequence) + 1));
    assert_eq!(
        send(&mut client, idle, 7),
        went_on,
        "known again, from there on"
    );
    assert_eq!(send(&mut client, idle, 8), Ok(i64::from(sequence) + 2));
    assert_eq!(
        send(&mut client, idle, 0),
        Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
    );
}

#[test]
fn the_dynamic_expiration_overrides_the_configured_idle_time() {
    let server = Server::start();
    let mut client = server.connect();
    client.create_topic("t", 1);
    let id = new_producer(&mut client);
    assert_eq!(send(&mut client, id, 0), Ok(0));
    assert_eq!(
        send(&mut client, id, 7),
        Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
    );
    assert_eq!(
        set_broker_config(&mut client, "", "producer.id.expiration.ms", "1"),
        ErrorCode::NONE
    );
    let offset = until("the producer expires", || send(&mut client, id, 7).ok());
    assert_eq!(offset, 1);
}

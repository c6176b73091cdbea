//! Tests the limits on unauthenticated clients: few requests, small frames and a ten-second
//! timeout.

use std::time::{Duration, Instant};

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{CreateTopicsRequest, MetadataRequest, SaslHandshakeRequest};
use rustls::ClientConnection;

use crate::security::kit::{HOST, admin, as_admin, assert_closed, begin, message, through_tls};
use crate::security::requests::{OK, enforce, is_served};
use crate::security::site::{SASL, SASL_SSL, Site};
use crate::support::client::{Client, api_versions, topic};

fn client_hello(site: &Site) -> Vec<u8> {
    let mut hello = Vec::new();
    ClientConnection::new(site.trusting(None), HOST.try_into().unwrap())
        .unwrap()
        .write_tls(&mut hello)
        .unwrap();
    hello
}

#[test]
fn stalled_handshakes_do_not_block_other_clients_and_time_out_after_ten_seconds() {
    let site = Site::new();
    let broker = site.process(&[SASL_SSL]);
    let secured = || site.connect(broker.address(), None);
    let mut early = as_admin(secured());
    let (hello, began) = (client_hello(&site), Instant::now());
    let mut stalled: Vec<Client> = Vec::new();
    for sent in [0, 1, hello.len() / 2, hello.len()] {
        stalled.push(broker.connect());
        stalled.last_mut().unwrap().connection.send(&hello[..sent]);
    }
    let (mut in_a_frame, mut in_an_exchange) = (secured(), secured());
    in_a_frame.connection.send(&[0, 0, 1, 0, 0]);
    begin(&mut in_an_exchange, "SCRAM-SHA-256");
    stalled.extend([secured(), in_a_frame, in_an_exchange]);

    assert!(is_served(&mut as_admin(secured())));
    for client in &mut stalled {
        client.connection.read_to_close();
        assert!(
            began.elapsed() >= Duration::from_secs(10),
            "a slow client has its time"
        );
    }
    broker.wait_for_line(&["WARN", "handshake and authentication timed out after 10 s"]);
    assert!(
        is_served(&mut early),
        "the limit is not for a client that has signed in"
    );
}

#[test]
fn plaintext_on_a_tls_listener_is_logged() {
    let site = Site::new();
    let broker = site.process(&[SASL_SSL]);
    let mut client = broker.connect();
    assert!(client.try_ask(&api_versions("test", "1")).is_none());
    broker.wait_for_line(&[
        &client.connection.name(),
        "received plaintext on a TLS port",
        "security.protocol=SSL or SASL_SSL",
    ]);
}

#[test]
fn a_tls_handshake_on_a_plaintext_listener_is_logged() {
    let site = Site::new();
    for protocol in ["PLAINTEXT", "SASL_PLAINTEXT"] {
        let broker = site.process(&[("KAFKA_PROTOCOL", protocol)]);
        assert!(through_tls(broker.address(), site.trusting(None), HOST).is_err());
        broker.wait_for_line(&[
            "received a TLS handshake",
            "security.protocol=PLAINTEXT or SASL_PLAINTEXT",
        ]);
    }
}

#[test]
fn no_request_is_executed_before_authentication_or_after_it_fails() {
    let site = Site::new();
    // ACLs are not enforced here, so only authentication blocks the client.
    let broker = site.process(&[SASL]);
    assert_eq!(enforce(&mut admin(broker.address()), false), OK);
    let create = CreateTopicsRequest {
        topics: vec![topic("smuggled", 1)],
        ..Default::default()
    };

    assert!(broker.connect().try_ask(&create).is_none());
    broker.wait_for_line(&[
        "received CreateTopics before authentication",
        "security.protocol=SASL_PLAINTEXT",
    ]);

    let mut in_an_exchange = broker.connect();
    begin(&mut in_an_exchange, "PLAIN");
    assert!(in_an_exchange.try_ask(&create).is_none());

    let mut hasty = broker.connect();
    begin(&mut hasty, "PLAIN");
    hasty.send(2, &message("\0admin\0wrong"));
    hasty.send(7, &create);
    hasty.connection.read_to_close();

    assert!(
        admin(broker.address())
            .ask(&MetadataRequest {
                topics: None,
                ..Default::default()
            })
            .topics
            .is_empty()
    );
}

#[test]
fn frame_size_and_request_count_are_limited_before_authentication() {
    let site = Site::new();
    let broker = site.process(&[SASL]);
    for size in [512 << 10, i32::MAX, -1] {
        let mut client = broker.connect();
        // Only the size is sent: a broker that waited for the rest would close later, and for
        // another reason.
        client.connection.send(&size.to_be_bytes());
        assert_closed(&mut client);
    }
    let mut talker = broker.connect();
    let answered = (0..1000)
        .take_while(|_| talker.try_ask(&api_versions("test", "1")).is_some())
        .count();
    assert_eq!(answered, 16);
    broker.wait_for_line(&["did not authenticate within 16 requests"]);
    assert_eq!(
        broker.lines_with("handshake and authentication timed out after"),
        [""; 0]
    );

    let mut admin = admin(broker.address());
    admin.create_topic("large", 1);
    assert_eq!(
        admin.produce("large", 0, 1, 600 << 10),
        0,
        "after a login such a frame is taken"
    );
}

#[test]
fn an_unsupported_sasl_mechanism_is_rejected_with_the_list_of_enabled_mechanisms() {
    let site = Site::new();
    let broker = site.server(&[SASL, ("SECURITY_MECHANISMS", "SCRAM-SHA-512")]);
    for mechanism in ["PLAIN", "GSSAPI", ""] {
        let mut client = broker.connect();
        let response = client.ask(&SaslHandshakeRequest {
            mechanism: mechanism.into(),
        });
        assert_eq!(response.error_code, ErrorCode::UNSUPPORTED_SASL_MECHANISM);
        assert_eq!(response.mechanisms, ["SCRAM-SHA-512"]);
        assert_closed(&mut client);
    }
}

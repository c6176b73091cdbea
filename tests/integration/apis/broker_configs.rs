//! Tests the effects of dynamic broker configs.

use std::io::{ErrorKind, Read as _};
use std::net::TcpStream;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DeleteTopicsRequest;

use crate::apis::configs::config;
use crate::apis::kit::{Client, Server};
use crate::security::kit::until;
use crate::security::requests::{OK, is_served, set_broker_config, set_config};
use crate::support::share::GROUP;
use crate::support::streams;

/// Opens a connection, and returns it if the broker serves it.
fn admitted(server: &Server) -> Option<Client> {
    let mut client = server.connect();
    is_served(&mut client).then_some(client)
}

#[test]
fn max_connections_refuses_new_connections_until_one_closes() {
    let server = Server::start();
    let mut admin = server.connect();
    assert_eq!(
        set_broker_config(&mut admin, "", "max.connections", "3"),
        OK
    );
    let _first = admitted(&server).unwrap();
    let second = admitted(&server).unwrap();
    assert!(admitted(&server).is_none());
    drop(second);
    let mut second = until("there is room", || admitted(&server));

    assert_eq!(
        set_broker_config(&mut admin, "1", "max.connections", "2"),
        OK
    );
    assert!(is_served(&mut second), "open connections stay");
    drop(second);
    assert!(
        admitted(&server).is_none(),
        "the broker's own value applies"
    );
}

#[test]
fn the_most_specific_limit_per_address_applies() {
    const LIMIT: &str = "max.connections.per.ip";
    const OVERRIDES: &str = "max.connections.per.ip.overrides";
    let server = Server::start();
    let mut admin = server.connect();
    let mut set = |name, value| set_broker_config(&mut admin, "", name, value);
    for (name, lockout) in [
        (LIMIT, "0"),
        (LIMIT, "1"),
        (OVERRIDES, "0.0.0.0/0:0"),
        ("max.connections", "1"),
    ] {
        assert_eq!(set(name, lockout), ErrorCode::INVALID_REQUEST, "{name}");
    }
    assert_eq!(set(LIMIT, "2"), OK);
    let _first = admitted(&server).unwrap();
    assert!(admitted(&server).is_none());
    assert_eq!(set(OVERRIDES, "127.0.0.2:9"), OK);
    assert!(admitted(&server).is_none());

    assert_eq!(set(OVERRIDES, "127.0.0.0/8:9,127.0.0.1:3"), OK);
    let second = admitted(&server).unwrap();
    assert!(admitted(&server).is_none());
    drop(second);
    until("there is room", || admitted(&server));
}

#[test]
fn connections_beyond_the_creation_rate_are_refused() {
    const RATE: &str = "max.connection.creation.rate";
    let server = Server::start();
    let mut admin = server.connect();
    assert_eq!(set_broker_config(&mut admin, "", RATE, "1"), OK);
    let is_closed = |mut stream: &TcpStream| {
        let read = stream.read(&mut [0]);
        !read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    };
    let mut opened = Vec::new();
    until("a connection is closed", || {
        let stream = TcpStream::connect(server.address()).unwrap();
        stream.set_nonblocking(true).unwrap();
        opened.push(stream);
        opened.iter().any(is_closed).then_some(())
    });
    assert!(!opened.iter().all(is_closed), "those within the rate stay");
    assert_eq!(set_broker_config(&mut admin, "", RATE, "1000000"), OK);
    until("connections are admitted again", || admitted(&server));
}

#[test]
fn delete_topic_enable_protects_topics() {
    const ENABLE: &str = "delete.topic.enable";
    let server = Server::start();
    let mut client = server.connect();
    client.create_topic("t", 1);
    let delete = |client: &mut Client, version| {
        let request = DeleteTopicsRequest {
            topic_names: vec!["t".into()],
            timeout_ms: 30_000,
            ..Default::default()
        };
        client.ask_in(version, &request).responses[0].error_code
    };
    assert_eq!(
        set_broker_config(&mut client, "1", ENABLE, "false"),
        ErrorCode::INVALID_REQUEST,
        "clients could go to another broker"
    );
    assert_eq!(set_broker_config(&mut client, "", ENABLE, "false"), OK);
    assert_eq!(delete(&mut client, 2), ErrorCode::INVALID_REQUEST);
    assert_eq!(delete(&mut client, 5), ErrorCode::TOPIC_DELETION_DISABLED);
    assert_eq!(set_broker_config(&mut client, "", ENABLE, "true"), OK);
    assert_eq!(delete(&mut client, 5), OK);
}

#[test]
fn a_default_for_groups_applies_unless_a_group_has_its_own_value() {
    const OWN: &str = "streams.heartbeat.interval.ms";
    const DEFAULT: &str = "group.streams.heartbeat.interval.ms";
    let server = Server::start();
    let mut client = server.connect();
    // A member whose source topic is missing is told the full interval.
    let join = streams::join("app", "m", &[streams::subtopology(&["missing"], &[])]);
    let interval = |client: &mut Client| streams::accepted(client, &join).heartbeat_interval_ms;
    assert_eq!(interval(&mut client), 5000);

    assert_eq!(set_broker_config(&mut client, "", DEFAULT, "7000"), OK);
    assert_eq!(config(&mut client, GROUP, "app", OWN), ("7000".into(), 3));
    until("the default applies", || {
        (interval(&mut client) == 7000).then_some(())
    });
    assert_eq!(set_config(&mut client, GROUP, "app", OWN, "6000"), OK);
    until("the group's value applies", || {
        (interval(&mut client) == 6000).then_some(())
    });
    assert_eq!(
        set_broker_config(&mut client, "", DEFAULT, "3600000"),
        ErrorCode::INVALID_REQUEST,
        "longer than a session"
    );
}

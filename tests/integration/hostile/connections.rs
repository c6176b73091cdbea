//! More connections than the limit allows.

use ottla_protocol::messages::MetadataRequest;

use crate::hostile::kit::{Broker, HonestClient};
use crate::support::client::Client;
use crate::support::connection::Connection;

/// Opens `count` connections; returns those that are served, and how many the broker closed at
/// once, without a byte.
fn open(broker: &Broker, count: usize) -> (Vec<Client>, usize) {
    let mut refused = 0;
    let mut served = Vec::new();
    for _ in 0..count {
        let mut client = broker.connect();
        if client.try_ask(&MetadataRequest::default()).is_some() {
            served.push(client);
        } else {
            refused += 1;
        }
    }
    (served, refused)
}

/// Opens more connections than `limit`. Open connections are still served, and closing one frees a
/// slot.
fn overrun(broker: &Broker, beside: &HonestClient, attempts: usize, limit: usize) {
    let (mut served, refused) = open(broker, attempts);
    // The honest client's connection counts, too.
    assert_eq!((served.len() + 1, refused + limit), (limit, attempts + 1));
    broker.wait_for_line(&["refused a connection", &format!("limit={limit}")]);
    beside.assert_progress(2);
    for client in &mut served {
        let _ = client.ask(&MetadataRequest::default());
    }
    let half = served.len() / 2;
    let leaving: Vec<String> = served
        .drain(..half)
        .map(|client| client.connection.name())
        .collect();
    for name in &leaving {
        broker.wait_for_line(&["connection closed", name]);
    }
    let (again, _) = open(broker, attempts);
    assert_eq!(again.len(), half, "there is room for as many as have left");
    beside.assert_progress(2);
}

#[test]
fn connections_over_the_limit_are_closed_immediately() {
    let broker = Broker::start(&[("LIMITS_CONNECTIONS", "20")]);
    let beside = broker.start_honest_client();
    overrun(&broker, &beside, 50, 20);
    beside.finish();
}

#[test]
fn connections_over_the_file_descriptor_limit_are_closed_immediately() {
    let broker = Broker::start_with_descriptors(400, &[]);
    let beside = broker.start_honest_client();
    broker.wait_for_line(&[
        "limits.connections is more than the limit of open files allows",
        "configured=10000",
    ]);
    let line = broker.lines_with("fitting=").remove(0);
    let fitting = line
        .split("fitting=")
        .nth(1)
        .and_then(|rest| rest.split(' ').next())
        .unwrap()
        .parse()
        .unwrap();
    assert!(
        (100..300).contains(&fitting),
        "{fitting} of 400 descriptors are for connections"
    );
    overrun(&broker, &beside, 500, fitting);
    beside.finish();
}

#[test]
fn the_broker_survives_thousands_of_short_lived_connections() {
    let broker = Broker::start(&[("LIMITS_CONNECTIONS", "200")]);
    let beside = broker.start_honest_client();
    for _ in 0..20 {
        let peers: Vec<Connection> = (0..300).map(|_| broker.peer()).collect();
        drop(peers);
    }
    beside.assert_progress(2);
    beside.finish();
}

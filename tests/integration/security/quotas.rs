//! Tests that each quota throttles only its own client. Rates are low enough for throttling to
//! outlast delays on a slow machine.

use std::io::{ErrorKind, Read as _};
use std::net::{SocketAddr, TcpStream};

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::encode_request;
use ottla_protocol::messages::{CreateTopicsRequest, MetadataRequest, ShareFetchRequest};
use ottla_state::access::Quota;
use socket2::{Domain, Socket, Type};

use crate::security::kit::{admin, until, user};
use crate::security::requests::{FETCH, OK, add_user, enforce, fetch, is_served, set_quota};
use crate::security::site::{SASL, Site};
use crate::support::cli::output_text;
use crate::support::client::{Client, batch, produce, topic};
use crate::support::server::Server;
use crate::support::share;

/// A broker with the topic `shared`, on which `ann` has a quota and `bob` has none.
struct Tenants {
    broker: Server,
    admin: Client,
    topic: TopicId,
    _site: Site,
}

impl Tenants {
    fn with(quota: Quota, rate: f64) -> Self {
        let site = Site::new();
        let broker = site.server(&[SASL]);
        let mut admin = admin(broker.address());
        assert_eq!(enforce(&mut admin, false), OK);
        let topic = admin.create_topic("shared", 1);
        add_user(&mut admin, "ann");
        add_user(&mut admin, "bob");
        assert_eq!(
            set_quota(&mut admin, ("user", "ann"), quota, Some(rate)),
            OK
        );
        Self {
            broker,
            admin,
            topic,
            _site: site,
        }
    }

    fn connect(&self, name: &str) -> Client {
        user(self.broker.address(), name)
    }
}

#[test]
fn a_producer_over_its_quota_gets_a_throttle_time_and_its_connection_is_muted() {
    let mut tenants = Tenants::with(Quota::ProducedBytes, 1000.0);
    let request = produce("shared", 0, -1, batch(1000, 1, 200_000));
    let send = |client: &mut Client| {
        let response = client.ask(&request);
        (
            response.responses[0].partition_responses[0].base_offset,
            response.throttle_time_ms,
        )
    };
    let (mut ann, mut bob) = (tenants.connect("ann"), tenants.connect("bob"));
    let (offset, throttle_ms) = send(&mut ann);
    assert!(
        offset == 0 && (100_000..=200_000).contains(&throttle_ms),
        "{offset}, {throttle_ms} ms"
    );
    ann.send(12, &produce("shared", 0, -1, batch(1000, 1, 1)));
    assert_eq!([send(&mut bob), send(&mut bob)], [(1, 0), (2, 0)]);

    assert_eq!(
        set_quota(
            &mut tenants.admin,
            ("user", "ann"),
            Quota::ProducedBytes,
            None
        ),
        OK
    );
    assert_eq!(send(&mut tenants.connect("ann")).1, 0);
}

#[test]
fn a_quota_on_bytes_holds_back_no_other_request_on_the_connection() {
    let tenants = Tenants::with(Quota::ProducedBytes, 100.0);
    let mut ann = tenants.connect("ann");
    ann.produce("shared", 0, 1, 200_000);
    assert_eq!(ann.ask(&MetadataRequest::default()).throttle_time_ms, 0);
}

#[test]
fn a_producer_cannot_bypass_its_quota_by_reconnecting() {
    let tenants = Tenants::with(Quota::ProducedBytes, 1000.0);
    tenants.connect("ann").produce("shared", 0, 1, 200_000);
    let throttled_seconds = || tenants.broker.context().security.metrics.throttled.get();
    let frame = encode_request(
        12,
        1,
        Some("test"),
        &produce("shared", 0, -1, batch(1000, 1, 1)),
    )
    .unwrap()
    .concat();
    // Throttling also applies if the first bytes do not yet identify the request.
    for first in [frame.len(), 1] {
        let (mut anew, before) = (tenants.connect("ann"), throttled_seconds());
        anew.connection.send(&frame[..first]);
        until("the new connection is held back", || {
            (throttled_seconds() > before).then_some(())
        });
        anew.connection.send(&frame[first..]);
    }
    assert!(
        is_served(&mut tenants.connect("ann")),
        "its other requests are answered"
    );
    assert_eq!(tenants.connect("bob").produce("shared", 0, 1, 1), 1);
}

#[test]
fn a_throttled_request_whose_sender_has_left_is_executed_only_without_acks() {
    let tenants = Tenants::with(Quota::ProducedBytes, 1000.0);
    for (acks, next_offset) in [(-1, 1), (0, 4)] {
        let mut ann = tenants.connect("ann");
        ann.produce("shared", 0, 1, 3000);
        ann.send(12, &produce("shared", 0, acks, batch(1000, 1, 1)));
        assert!(ann.connection.half_close().read_to_close().is_empty());
        assert_eq!(
            tenants.connect("bob").produce("shared", 0, 1, 1),
            next_offset
        );
    }
}

#[test]
fn commands_wait_for_a_quota_longer_than_their_timeout() {
    let broker = Server::start();
    let mut admin = broker.connect();
    admin.create_topic("shared", 1);
    for (quota, rate) in [(Quota::ProducedBytes, 10_000.0), (Quota::Mutations, 1.0)] {
        assert_eq!(
            set_quota(&mut admin, ("client-id", "ottla"), quota, Some(rate)),
            OK
        );
    }
    // The second command's connection is throttled before it has had any response.
    for bytes in [50_000, 1] {
        let arguments = ["produce", "shared", "--timeout", "2"];
        output_text(broker.address(), &arguments, &vec![b'x'; bytes]);
    }
    assert_eq!(admin.produce("shared", 0, 1, 1), 2);

    for (name, partitions) in [("large", "14"), ("next", "1")] {
        let arguments = ["topic", "create", name, "--partitions", partitions];
        output_text(broker.address(), &arguments, b"");
    }
}

#[test]
fn a_consumer_over_its_quota_gets_no_records_on_any_connection() {
    let mut tenants = Tenants::with(Quota::FetchedBytes, 1000.0);
    tenants.admin.produce("shared", 0, 1, 200_000);
    let read = |name, client_id| {
        let response = tenants
            .connect(name)
            .set_client_id(client_id)
            .ask_in(FETCH, &fetch("shared", 0));
        let data = &response.responses[0].partitions[0];
        assert_eq!(data.error_code, OK);
        (
            !data.records.as_ref().unwrap().is_empty(),
            response.throttle_time_ms > 0,
        )
    };
    assert_eq!(
        read("ann", "one"),
        (true, true),
        "the first batch is whole, or it could never be read"
    );
    assert_eq!(read("ann", "another"), (false, true));
    assert_eq!(read("bob", "one"), (true, false));
}

#[test]
fn a_share_group_member_over_its_quota_acquires_no_records_on_any_connection() {
    let mut tenants = Tenants::with(Quota::FetchedBytes, 1000.0);
    share::create_group(&mut tenants.admin, "workers", "shared");
    for _ in 0..2 {
        tenants.admin.produce("shared", 0, 1, 200_000);
    }
    // The connections stay open, because closing one releases its records.
    let mut connections = Vec::new();
    let mut acquire = |name, member| {
        let mut client = tenants.connect(name);
        let response = client.ask(&ShareFetchRequest {
            max_records: 1,
            ..share::fetch("workers", member, 0, &[(tenants.topic, 0, &[])])
        });
        connections.push(client);
        assert_eq!(response.error_code, OK);
        (share::acquired(&response), response.throttle_time_ms > 0)
    };
    assert_eq!(acquire("ann", "one"), (vec![(0, 0)], true));
    assert_eq!(acquire("ann", "another"), (vec![], true));
    assert_eq!(acquire("bob", "third"), (vec![(1, 1)], false));
}

#[test]
fn a_client_over_its_request_time_quota_gets_a_throttle_time() {
    let tenants = Tenants::with(Quota::RequestTime, 0.000_01);
    let is_throttled = |name| {
        let mut client = tenants.connect(name);
        (0..10).any(|_| client.ask(&MetadataRequest::default()).throttle_time_ms > 0)
    };
    assert!(is_throttled("ann"));
    assert!(!is_throttled("bob"));
}

#[test]
fn a_client_over_its_mutation_quota_cannot_create_topics() {
    let tenants = Tenants::with(Quota::Mutations, 0.005);
    let create = |user, name| {
        let request = CreateTopicsRequest {
            topics: vec![topic(name, 1)],
            ..Default::default()
        };
        let response = tenants.connect(user).ask(&request);
        (response.topics[0].error_code, response.throttle_time_ms > 0)
    };
    assert_eq!(create("ann", "first"), (OK, true));
    assert_eq!(
        create("ann", "second"),
        (ErrorCode::THROTTLING_QUOTA_EXCEEDED, true)
    );
    assert_eq!(create("bob", "second"), (OK, false));
}

#[test]
fn the_connection_rate_quota_applies_only_to_the_configured_ip_address() {
    let broker = Server::start();
    assert_eq!(
        set_quota(
            &mut broker.connect(),
            ("ip", "127.0.0.2"),
            Quota::Connections,
            Some(1.0)
        ),
        OK
    );
    let connect = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket
            .bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into())
            .unwrap();
        socket.connect(&broker.address().into()).unwrap();
        socket.set_nonblocking(true).unwrap();
        TcpStream::from(socket)
    };
    let is_closed = |mut stream: &TcpStream| {
        !stream
            .read(&mut [0])
            .is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    };
    let mut opened = Vec::new();
    until("a connection is closed", || {
        opened.push(connect());
        opened.iter().any(is_closed).then_some(())
    });
    assert!(!opened.iter().all(is_closed), "those within the quota stay");
    assert!((0..20).all(|_| is_served(&mut broker.connect())));
}

//! Several listeners, and ports that are open to other machines.

use std::net::SocketAddr;

use ottla_protocol::messages::{DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest};

use crate::security::kit::{admin, as_admin, until};
use crate::security::requests::{OK, enforce, is_unrestricted};
use crate::security::site::{NO_ADMIN, SASL, Settings, Site, builder_of, first_release};
use crate::support::cli::command;
use crate::support::client::Client;
use crate::support::process::lines;
use crate::support::server::{Builder, Server, copy};

const THREE: &str = r#"
[[kafka.listener]]
listen = "127.0.0.1:0"
protocol = "PLAINTEXT"

[[kafka.listener]]
name = "inside"
listen = "127.0.0.1:0"
advertise = "inside.invalid:0"
protocol = "SASL_PLAINTEXT"

[[kafka.listener]]
listen = "127.0.0.1:0"
advertise = "outside.invalid:0"
protocol = "SASL_SSL"
"#;

/// Returns a listener's loopback address, regardless of its bind or advertised address.
fn loopback(broker: &Server, listener: usize) -> SocketAddr {
    (
        [127, 0, 0, 1],
        broker.context().listeners[listener].advertised.port,
    )
        .into()
}

#[test]
fn responses_advertise_only_the_listener_that_the_client_connected_to() {
    let site = Site::new();
    let broker = builder_of(site.config(THREE, &[])).start();
    let mut inside = admin(loopback(&broker, 1));
    assert_eq!(enforce(&mut inside, false), OK);
    let clients = [
        ("127.0.0.1", Client::connect(loopback(&broker, 0))),
        ("inside.invalid", inside),
        (
            "outside.invalid",
            as_admin(site.connect(loopback(&broker, 2), None)),
        ),
    ];
    for (listener, (host, mut client)) in clients.into_iter().enumerate() {
        let mut told: Vec<_> = client
            .ask(&MetadataRequest::default())
            .brokers
            .into_iter()
            .map(|it| (it.host, it.port))
            .collect();
        told.extend(
            client
                .ask(&DescribeClusterRequest::default())
                .brokers
                .into_iter()
                .map(|it| (it.host, it.port)),
        );
        let find = FindCoordinatorRequest {
            coordinator_keys: vec!["group".into()],
            ..Default::default()
        };
        let found = until("the group has a coordinator", || {
            client
                .ask(&find)
                .coordinators
                .pop()
                .filter(|it| it.error_code == OK)
        });
        told.push((found.host, found.port));
        assert_eq!(
            told,
            vec![(host.into(), i32::from(loopback(&broker, listener).port())); 3]
        );
    }
}

#[test]
fn unauthenticated_clients_on_one_listener_cannot_exhaust_the_connection_limit() {
    let site = Site::new();
    let broker = builder_of(site.config(THREE, &[("LIMITS_CONNECTIONS", "8")])).start();
    let refused = || broker.context().metrics.connections_refused.get();
    let _silent: Vec<_> = (0..8)
        .map(|_| Client::connect(loopback(&broker, 2)))
        .collect();
    until("half of them are refused", || {
        (refused() == 4).then_some(())
    });
    assert!(is_unrestricted(&mut admin(loopback(&broker, 1))));
}

/// A broker that listens on all interfaces.
fn public(site: &Site, settings: Settings<'_>) -> Builder {
    builder_of(site.config(
        "[kafka]\nlisten = \"0.0.0.0:0\"\nadvertise = \"127.0.0.1:0\"",
        settings,
    ))
}

#[test]
fn a_new_cluster_refuses_an_unauthenticated_public_listener_and_explains_the_fix() {
    let (site, data) = (Site::new(), tempfile::tempdir().unwrap());
    let refusal = |settings| {
        let builder = public(&site, settings)
            .config(|config| config.broker.data_dir = data.path().join("data"));
        builder.try_start().err().unwrap().to_string()
    };
    let lines = [
        "0.0.0.0:0",
        "protocol = \"SASL_SSL\"",
        "dir = \"",
        "admin_password = \"file:",
        "open = true",
    ];
    // Reuse one directory: a rejected startup must leave nothing that the next startup mistakes for
    // a cluster.
    for settings in [
        &[NO_ADMIN][..],
        &[("SECURITY_SUPER_USERS", "User:ANONYMOUS")],
        &[NO_ADMIN, ("KAFKA_PROTOCOL", "SSL")],
        &[
            NO_ADMIN,
            ("KAFKA_PROTOCOL", "SSL"),
            ("KAFKA_CLIENT_CERTIFICATES", "wanted"),
        ],
    ] {
        let why = refusal(settings);
        assert!(lines.iter().all(|line| why.contains(line)), "{why}");
    }
}

#[test]
fn a_loopback_listener_behind_a_proxy_counts_as_public() {
    let site = Site::new();
    let builder = site.builder(&[NO_ADMIN, ("KAFKA_PROXIES", "127.0.0.5")]);
    let why = builder.try_start().err().unwrap().to_string();
    assert!(why.contains("unauthenticated remote clients"), "{why}");
}

#[test]
fn a_public_listener_starts_if_it_is_secured_or_explicitly_open() {
    let site = Site::new();
    let is_open = |builder: Builder| {
        let broker = builder.start();
        is_unrestricted(&mut Client::connect(loopback(&broker, 0)))
    };
    assert!(
        !is_open(public(&site, &[])),
        "with an administrator, ACLs count from the start"
    );
    assert!(is_open(public(
        &site,
        &[NO_ADMIN, ("SECURITY_OPEN", "true")]
    )));

    let broker = public(&site, &[NO_ADMIN, SASL]).start();
    assert!(
        Client::connect(loopback(&broker, 0))
            .try_ask(&MetadataRequest::default())
            .is_none()
    );
}

#[test]
fn an_existing_cluster_starts_with_an_unauthenticated_public_listener_and_warns() {
    let data = tempfile::tempdir().unwrap();
    copy(&first_release(), data.path());
    let arguments = [
        "serve",
        "--listen",
        "0.0.0.0:0",
        "--data-dir",
        data.path().to_str().unwrap(),
    ];
    let mut serve = command(([127, 0, 0, 1], 0).into(), &arguments);
    let mut broker = serve
        .env("OTTLA_KAFKA_ADVERTISE", "127.0.0.1:0")
        .env("OTTLA_ADMIN_LISTEN", "")
        .spawn()
        .unwrap();
    let log = lines(broker.stderr.take().unwrap());
    let ready = lines(broker.stdout.take().unwrap())
        .recv()
        .unwrap_or_default();
    broker.kill().unwrap();
    broker.wait().unwrap();
    let log = log.iter().collect::<Vec<_>>().join("\n");
    assert!(
        ready.contains("ready kafka=0.0.0.0:") && log.contains("UNAUTHENTICATED ACCESS"),
        "{ready}\n{log}"
    );
}

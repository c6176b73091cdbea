//! When the two ports open, and that a migrated cluster has a registry.

use std::net::TcpListener;

use ottla_config::{Config, HttpListen};
use ottla_http_server::port::{OpenPort, PortSettings};
use ottla_metrics::PortMetrics;
use tokio::runtime::Handle;

use super::kit::{Broker, PORTS};
use crate::security::requests::{OK, TOPIC, set_config};
use crate::security::site::first_release;
use crate::support::cli;
use crate::support::process::Process;
use crate::support::server::Server;

pub const AUTO: [(&str, &str); 2] = [("REGISTRY_LISTEN", "auto"), ("GATEWAY_LISTEN", "auto")];

/// Returns whether each port listens on loopback, or `None` for one that is closed.
fn ports(broker: &Process) -> [Option<bool>; 2] {
    ["registry", "gateway"].map(|name| broker.port(name).map(|it| it.ip().is_loopback()))
}

#[test]
fn the_ports_open_by_default_only_in_a_new_cluster() {
    // With a free Kafka port, the default ports are free ports too.
    assert_eq!(ports(&Process::start(&AUTO)), [Some(true); 2]);
    assert_eq!(
        ports(&Process::start(&[AUTO[0], ("GATEWAY_LISTEN", "")])),
        [Some(true), None]
    );

    let mut migrated = Process::start_on_copy(&first_release(), &AUTO);
    assert_eq!(ports(&migrated), [None; 2]);
    migrated.kill();
    assert_eq!(
        ports(&Process::start_on_copy(&migrated.data_dir(), &AUTO)),
        [None; 2]
    );
}

#[test]
fn a_default_port_that_is_taken_stays_closed_with_a_warning() {
    let (holder, server) = (TcpListener::bind("127.0.0.1:0").unwrap(), Server::start());
    let settings = PortSettings {
        section: "registry",
        listen: &HttpListen::Auto,
        default_port: holder.local_addr().unwrap().port(),
        has_tls: false,
        metrics: PortMetrics::default(),
    };
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_writer(log.reopen().unwrap())
        .finish();
    let open = async {
        let handler = |_| panic!("a closed port needs no handler");
        OpenPort::open(
            crate::support::server::local_broker(server.broker()),
            &Config::default(),
            settings,
            &Handle::current(),
            handler,
        )
        .await
    };

    let opened = tracing::subscriber::with_default(subscriber, || server.block_on(open));
    assert!(opened.unwrap().is_none());
    let log = std::fs::read_to_string(log.path()).unwrap();
    assert!(
        log.contains("WARN") && log.contains("registry.listen"),
        "{log}"
    );
}

#[test]
fn a_configured_port_that_is_taken_fails_the_start() {
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = holder.local_addr().unwrap();
    for section in ["registry", "gateway"] {
        let data = tempfile::tempdir().unwrap();
        let arguments = [
            "serve",
            "--listen",
            "127.0.0.1:0",
            "--data-dir",
            data.path().to_str().unwrap(),
        ];
        let mut command = cli::command(taken, &arguments);
        command
            .env_remove("OTTLA_BROKERS")
            .env("OTTLA_ADMIN_LISTEN", "");
        let output = command
            .env(
                format!("OTTLA_{}_LISTEN", section.to_uppercase()),
                taken.to_string(),
            )
            .output()
            .unwrap();

        let log = String::from_utf8_lossy(&output.stderr);
        assert_eq!(
            (output.status.code(), &*output.stdout),
            (Some(1), &b""[..]),
            "{log}"
        );
        assert!(
            log.contains(&format!("{taken} ({section}.listen)")),
            "{log}"
        );
    }
}

#[test]
fn a_migrated_cluster_has_a_registry_and_schema_validation() {
    let broker = Broker::of(Process::start_on_copy(&first_release(), &PORTS));
    broker
        .gateway
        .run(r#"POST /v1/topics/codecs/records 1 -> {"count": 1}"#);
    broker
        .registry
        .run(r#"POST /subjects/s/versions {"schema": $V1} -> {"id": 1}"#);
    let mut client = broker.process.connect();
    for name in [
        "confluent.value.schema.validation",
        "redpanda.key.schema.id.validation",
        "ottla.value.schema.payload.validation",
    ] {
        assert_eq!(set_config(&mut client, TOPIC, "codecs", name, "true"), OK);
    }
}

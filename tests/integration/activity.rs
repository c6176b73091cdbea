//! Sizes, rates and lag in `ottla topic list`, `ottla topic describe` and `ottla top`.
//! `security/activity.rs` tests who may see them.

use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use ottla_protocol::messages::{CreateTopicsRequest, OttlaDescribeActivityRequest};
use serde_json::{Value, json};

use crate::security::kit::until;
use crate::security::requests::fetch;
use crate::support::cli::{ottla, output_text};
use crate::support::client::topic;
use crate::support::cluster::{Cluster, eventually};
use crate::support::server::Server;
use crate::support::terminal::Terminal;

const HOSTILE_ID: &str = "evil\x1b[2J\x07\r\n\u{9b}31m";
const PATIENCE: Duration = Duration::from_secs(60);

fn run(broker: SocketAddr, arguments: &str, input: &str) -> String {
    let arguments: Vec<&str> = arguments.split(' ').collect();
    output_text(broker, &arguments, input.as_bytes())
}

fn run_json(broker: SocketAddr, arguments: &str) -> Value {
    serde_json::from_str(&run(broker, &format!("{arguments} --format json"), "")).unwrap()
}

fn column(objects: &Value, key: &str) -> Value {
    let objects = objects.as_array().unwrap().iter();
    objects.map(|object| object[key].clone()).collect()
}

fn is_positive(rate: &Value) -> bool {
    rate.as_f64().is_some_and(|rate| rate > 0.0)
}

/// Creates `orders` with three replicas, and `fragile` with one unreplicated partition per broker.
fn create_topics(cluster: &Cluster) {
    let orders = CreatableTopic {
        replication_factor: 3,
        ..topic("orders", 6)
    };
    // Automatic placement would avoid a broker that is slow at that moment.
    let assignments = (0..3).map(|partition_index| CreatableReplicaAssignment {
        partition_index,
        broker_ids: vec![partition_index + 1],
    });
    let fragile = CreatableTopic {
        replication_factor: -1,
        assignments: assignments.collect(),
        ..topic("fragile", -1)
    };
    let create = CreateTopicsRequest {
        topics: vec![orders, fragile],
        timeout_ms: 10_000,
        ..Default::default()
    };
    let exists = [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS];
    eventually(
        "the topics exist",
        || cluster.broker(1).connect().ask(&create).topics,
        |topics| topics.iter().all(|it| exists.contains(&it.error_code)),
    );
}

#[test]
fn a_cluster_counts_each_partition_once_and_survives_the_loss_of_a_broker() {
    let mut cluster = Cluster::start(|_| Vec::new());
    let broker = cluster.broker(1).address();
    create_topics(&cluster);
    let values: String = (0..60).map(|it| format!("{it}:{it:01000}\n")).collect();
    run(broker, "produce orders --key-separator :", &values);
    // This creates the offsets topic, which is slow on a busy machine.
    run(
        broker,
        "group reset billing --topics orders --to start --apply --timeout 120",
        "",
    );

    // Figures are unknown for a moment whenever leadership moves.
    let wait_for_messages = |messages: Value| {
        eventually(
            "the messages are counted",
            || run_json(broker, "topic list")["topics"].take(),
            |topics| column(topics, "messages") == messages,
        )
    };
    let topics = wait_for_messages(json!([0, 60]));
    assert_eq!(topics[0]["size_bytes"], 0);
    let size = topics[1]["size_bytes"].as_u64().unwrap();
    assert!((60_000..120_000).contains(&size), "one replica: {size}");
    eventually(
        "the lag is sampled",
        || run_json(broker, "top"),
        |top| column(&top["groups"], "lag") == json!([60]) && top["topics"][0]["lag"] == 60,
    );

    cluster.kill(3);
    let topics = wait_for_messages(json!([null, 60]));
    assert_eq!(topics[0]["size_bytes"], Value::Null);
}

#[test]
fn rates_follow_the_traffic_of_topics_clients_and_groups() {
    let server = Server::start();
    let (broker, mut client) = (server.address(), server.connect());
    client.set_client_id(HOSTILE_ID);
    client.create_topic("busy", 1);
    client.create_topic("archive", 2);
    client.produce("archive", 1, 7, 100);
    client.produce("busy", 0, 9, 10);

    let table = run(broker, "topic list --sort messages", "");
    let rows: Vec<Vec<&str>> = table
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert_eq!(
        rows[0][..5],
        ["TOPIC", "PARTITIONS", "REPLICAS", "MESSAGES", "SIZE"]
    );
    assert_eq!(rows[1][..4], ["busy", "1", "1", "9"]);
    assert_eq!(rows[2][..4], ["archive", "2", "1", "7"]);
    assert!(rows.iter().all(|row| row.len() == 8), "{table}");
    let by_size = run_json(broker, "topic list --sort size");
    assert_eq!(
        column(&by_size["topics"], "topic"),
        json!(["archive", "busy"])
    );
    run(broker, "topic trim archive --before end", "");
    let described = run(broker, "topic describe archive", "");
    assert!(described.contains("\nMessages    0\n"), "{described}");
    assert_eq!(run_json(broker, "topic list")["topics"][0]["messages"], 0);

    let mut work = || {
        let offset = client.produce("busy", 0, 100, 100);
        client.ask_in(12, &fetch("busy", offset));
        run(
            broker,
            "group reset readers --topics busy --to -5 --apply",
            "",
        );
    };
    let top = until("all rates are shown", || {
        work();
        let top = run_json(broker, "top");
        let rates = [
            &top["topics"][0]["produced_records_per_second"],
            &top["topics"][0]["fetched_bytes_per_second"],
            &top["clients"][0]["produced_bytes_per_second"],
            &top["clients"][0]["fetched_records_per_second"],
            &top["groups"][0]["consumed_records_per_second"],
        ];
        let has_all = rates.into_iter().all(is_positive);
        has_all.then_some(top)
    });
    assert_eq!(top["topics"][0]["topic"], "busy");
    assert_eq!(top["clients"][0]["client_id"], HOSTILE_ID);
    assert_eq!(top["clients"][0]["principal"], "User:ANONYMOUS");
    assert_eq!(top["groups"][0]["topics"], json!(["busy"]));

    let piped = until("the client is listed", || {
        work();
        Some(run(broker, "top", "")).filter(|it| it.contains(r"evil\u{1b}[2J"))
    });
    assert!(
        !piped.contains(|c: char| c.is_control() && c != '\n'),
        "{piped:?}"
    );

    until("the rates fall to zero", || {
        let top = run_json(broker, "top");
        let mut rates = top["total"].as_object().unwrap().values();
        let is_idle = rates.all(|rate| *rate == 0.0);
        (is_idle && top["clients"] == json!([])).then_some(())
    });
    let request = OttlaDescribeActivityRequest {
        topics: Some(vec!["busy".into(), "busy".into(), "missing".into()]),
        ..Default::default()
    };
    assert_eq!(client.ask(&request).topics.len(), 1);
    let request = OttlaDescribeActivityRequest {
        only_active: true,
        ..request
    };
    assert_eq!(client.ask(&request).topics, []);
    let request = OttlaDescribeActivityRequest {
        topics: Some(vec!["busy".into()]),
        include_history: true,
        ..Default::default()
    };
    until("the history has the traffic", || {
        let history = client.ask(&request).topics.remove(0).history;
        history
            .into_iter()
            .find(|it| it.traffic.produced_records > 0.0)
    });
}

#[test]
fn top_fits_the_window_refreshes_and_restores_the_terminal() {
    let server = Server::start();
    let mut client = server.connect();
    client.create_topic(&"x".repeat(200), 1);
    let invalid = ottla(server.address(), &["top", "--interval", "0"], b"");
    assert_eq!(invalid.status.code(), Some(2));

    for (key, topic) in [("q", "first"), ("\x03", "second")] {
        let commands = r#"stty cols 70 rows 16; before=$(stty -g); "$O" top --interval 0.1 &&
            test "$before" = "$(stty -g)""#;
        let terminal = Terminal::start(server.address(), commands);
        let screen = &terminal.screen;
        let find = |text: &str| {
            let mut lines = std::iter::repeat_with(|| screen.recv_timeout(PATIENCE).unwrap());
            lines.find(|line| line.contains(text)).unwrap()
        };
        let row = find("xxx~");
        assert_eq!(
            row.trim_start_matches("\x1b[2K").trim_end().len(),
            70,
            "{row:?}"
        );
        client.create_topic(topic, 1);
        find(topic);

        (&terminal.keyboard).write_all(key.as_bytes()).unwrap();
        find("\x1b[?25h\x1b[?1049l");
        terminal.finish();
    }
}

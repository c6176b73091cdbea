//! Sizes, rates and lag in `ottla topic list`, `ottla topic describe` and `ottla top`.
//! `security/activity.rs` tests who may see them.

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use ottla_protocol::messages::OttlaDescribeActivityRequest;
use serde_json::{Value, json};

use crate::security::kit::until;
use crate::security::requests::fetch;
use crate::support::cli::{ottla, output_text};
use crate::support::process::Process;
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

fn start_cluster() -> Vec<Process> {
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = listeners.map(|listener| listener.local_addr().unwrap().to_string());
    let (seeds, addresses) = (&addresses.join(","), &addresses);
    std::thread::scope(|scope| {
        let starting = [0, 1, 2].map(|at| {
            scope.spawn(move || {
                Process::start(&[
                    ("BROKER_ID", &(at + 1).to_string()),
                    ("CLUSTER_LISTEN", &addresses[at]),
                    ("CLUSTER_SEEDS", seeds),
                ])
            })
        });
        starting.map(|it| it.join().unwrap()).into()
    })
}

#[test]
fn a_cluster_counts_each_partition_once_and_survives_the_loss_of_a_broker() {
    let mut brokers = start_cluster();
    let broker = brokers[0].address();
    run(broker, "topic create orders -p 6 -r 3", "");
    run(broker, "topic create fragile -p 3 -r 1", "");
    let values: String = (0..60).map(|it| format!("{it}:{it:01000}\n")).collect();
    run(broker, "produce orders --key-separator :", &values);
    run(
        broker,
        "group reset billing --topics orders --to start --apply",
        "",
    );

    // Figures are unknown for a moment whenever leadership moves.
    let wait_for_messages = |messages: Value| {
        until("the messages are counted", || {
            let topics = run_json(broker, "topic list")["topics"].take();
            (column(&topics, "messages") == messages).then_some(topics)
        })
    };
    let topics = wait_for_messages(json!([0, 60]));
    assert_eq!(topics[0]["size_bytes"], 0);
    let size = topics[1]["size_bytes"].as_u64().unwrap();
    assert!((60_000..120_000).contains(&size), "one replica: {size}");
    until("the lag is sampled", || {
        let top = run_json(broker, "top");
        (column(&top["groups"], "lag") == json!([60]) && top["topics"][0]["lag"] == 60)
            .then_some(())
    });

    brokers[2].kill();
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

//! `ottla partition ...` on one cluster of three brokers.

use std::process::Command;
use std::time::Duration;

use ottla_admin_client::cluster_status::list_reassignments;
use ottla_client::reader::{FetchOptions, fetch};
use ottla_client::sender::Sender;
use ottla_client::{Client, ClientError, Credentials, OffsetSpec};
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::NewRecord;
use serde_json::{Value, json};

use crate::dev::Dev;
use crate::support::cli::output_text;
use crate::support::cluster::Cluster;
use crate::support::process::Process;

/// Runs a command that must succeed, and returns its output.
fn run(dev: &Dev, command: &str) -> String {
    dev.said(1, &command.split(' ').collect::<Vec<_>>(), "")
}

fn expect_error(dev: &Dev, command: &str, code: i32, expected: &str) {
    let output = dev.ottla(1, &command.split(' ').collect::<Vec<_>>(), "");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(code) && said.contains(expected),
        "{command}: {output:?}"
    );
}

/// Waits until the replicas of partition 0 are in sync, and the first one is the leader.
fn expect_replicas(dev: &Dev, topic: &str, replicas: &[i32]) {
    dev.wait_for(1, &format!("topic describe {topic}"), |described| {
        let partition = &described["topics"][0]["partitions"][0];
        partition["replicas"] == json!(replicas)
            && partition["leader"] == replicas[0]
            && partition["in_sync"].as_array().map(Vec::len) == Some(replicas.len())
    });
}

fn is_throttled(dev: &Dev, rate: u64) -> bool {
    run(dev, "broker config get --id 1 --format json")
        .split('{')
        .any(|config| config.contains("throttled.rate") && config.contains(&rate.to_string()))
}

fn a_plan_is_previewed_applied_and_rolled_back(dev: &Dev) {
    run(
        dev,
        "topic create moved --partitions 1 --replication-factor 1",
    );
    dev.said(1, &["produce", "moved"], "one\ntwo\n");
    run(dev, "partition reassign moved --to 1 --watch");
    assert!(run(dev, "partition reassign moved --to 1").contains("already"));

    let plan = run(
        dev,
        "partition reassign moved --to 2 --dry-run --format json",
    );
    let rollback = &serde_json::from_str::<Value>(&plan).unwrap()["rollback"];
    assert_eq!(
        rollback["partitions"],
        json!([{"topic": "moved", "partition": 0, "replicas": [1]}])
    );
    expect_replicas(dev, "moved", &[1]);

    let said = dev.said(
        3,
        &["partition", "reassign", "--file", "-", "--watch"],
        &plan,
    );
    assert!(said.ends_with("Reassigned 1 partition.\n"), "{said}");
    expect_replicas(dev, "moved", &[2]);
    let rollback = said
        .lines()
        .find_map(|it| it.strip_prefix("  ottla "))
        .unwrap();
    let status = Command::new("sh")
        .args([
            "-c",
            &format!("\"$0\" {rollback} >/dev/null"),
            env!("CARGO_BIN_EXE_ottla"),
        ])
        .env("OTTLA_BROKERS", dev.address(1).to_string())
        .status();
    assert!(status.unwrap().success(), "{rollback}");
    run(dev, "cluster partitions move-status --watch");
    expect_replicas(dev, "moved", &[1]);
    assert_eq!(dev.read(1, "moved"), ["one", "two"]);
}

fn a_throttled_reassignment_is_listed_and_canceled(dev: &Dev) {
    // At 10 KiB/s, this outlasts the test. The last 64 batches of a partition are not throttled.
    let records = format!("{}\n", "x".repeat(25_000)).repeat(400);
    let produce = "produce moved --compression none --batch-bytes 30000";
    dev.said(1, &produce.split(' ').collect::<Vec<_>>(), &records);
    run(dev, "partition reassign moved --to 3 --throttle 10KiB");
    assert!(is_throttled(dev, 10 << 10));
    let (listed, _) = dev.wait_for(2, "partition reassignments moved:0", |it| {
        it["reassignments"][0]["total_bytes"].as_u64() > Some(10_000_000)
    });
    let listed = &listed["reassignments"][0];
    assert_eq!(
        (&listed["adding"], &listed["removing"]),
        (&json!([3]), &json!([1]))
    );
    expect_error(
        dev,
        "partition move-leader moved 0 --to 3",
        1,
        "is being reassigned",
    );

    assert!(run(dev, "partition cancel --all --dry-run").contains("would cancel"));
    assert!(run(dev, "partition move-cancel moved").contains("Canceled"));
    expect_replicas(dev, "moved", &[1]);
    run(dev, "partition throttle off");
    assert!(!is_throttled(dev, 10 << 10));
}

fn mistakes_are_rejected(dev: &Dev) {
    for (arguments, code, expected) in [
        (
            "reassign moved --to 9",
            4,
            "broker 9 does not exist: the brokers are 1,2,3",
        ),
        ("reassign moved -p 0:1,9", 4, "broker 9 does not exist"),
        ("reassign moved --to 2,2", 2, "broker 2 is listed twice"),
        (
            "reassign moved -p 0:1 -p 0:2",
            2,
            "partition 0 of topic moved is listed twice",
        ),
        ("reassign movde --to 2", 4, "did you mean `moved`?"),
        ("reassign moved:7 --to 2", 4, "no partition 7"),
        (
            "reassign moved --replication-factor 4",
            2,
            "cannot have 4 replicas",
        ),
        (
            "reassign moved --to 1,2 --replication-factor 3",
            2,
            "--to lists 2",
        ),
        ("move-leader moved 0 --to 2", 1, "broker 2 is not a replica"),
        ("move-leader moved 0", 2, "--to 2"),
    ] {
        expect_error(dev, &format!("partition {arguments}"), code, expected);
    }
    expect_replicas(dev, "moved", &[1]);
}

fn a_moved_leader_stays_moved(dev: &mut Dev) {
    run(
        dev,
        "partition reassign moved --replication-factor 3 --throttle 1GiB --watch",
    );
    assert!(!is_throttled(dev, 1 << 30));
    run(dev, "cluster partitions move moved -p 0:1,2,3 --watch");
    expect_replicas(dev, "moved", &[1, 2, 3]);

    assert!(run(dev, "partition transfer-leadership moved -p 0:2").contains("Broker 2 now leads"));
    expect_replicas(dev, "moved", &[2, 1, 3]);
    assert!(run(dev, "partition move-leader moved 0 --to 3").contains("3,2,1 (before: 2,1,3)"));
    assert!(run(dev, "partition elect-leaders moved").contains("already"));

    dev.control("kill 3");
    dev.status(1, |it| {
        it["brokers"][2]["is_up"] == false
            && it["leaderless_partitions"] == 0
            && it["controller"].as_i64().is_some_and(|id| id != 3)
    });
    expect_error(dev, "partition elect-leaders", 1, "offline or not in sync");
    expect_error(
        dev,
        "partition move-leader moved 0 --to 3",
        1,
        "broker 3 is offline",
    );
    run(
        dev,
        "topic create small --partitions 1 --replication-factor 1",
    );
    expect_error(
        dev,
        "partition reassign small --to 3",
        1,
        "broker 3 is offline",
    );

    // Leader balancing now works for the moved leader, not against it.
    dev.control("restart 3");
    expect_replicas(dev, "moved", &[3, 2, 1]);
}

fn an_offset_lookup_follows_a_moved_leader(dev: &Dev) {
    run(dev, "topic create followed --partitions 1");
    dev.said(1, &["produce", "followed"], "one\n");
    run(dev, "partition move-leader followed 0 --to 1");
    let look_up = async {
        let (bootstrap, timeout) = ([dev.address(1).to_string()], Duration::from_secs(30));
        let mut client = Client::connect(&bootstrap, Credentials::default(), timeout).await?;
        let outdated = client.topic("followed", false).await?;
        run(dev, "partition move-leader followed 0 --to 2");
        client.list_offsets(&outdated, &[0], OffsetSpec::End).await
    };
    let ends = tokio::runtime::Runtime::new().unwrap().block_on(look_up);
    assert_eq!(ends.unwrap()[&0].offset, 1);
}

/// A retry waits only for its own partitions, so its metadata can lack the leaders of others.
#[test]
fn a_sender_looks_up_a_leader_that_its_metadata_lacks() {
    let broker = Process::start(&[]);
    let send = async {
        let (bootstrap, timeout) = ([broker.address().to_string()], Duration::from_secs(30));
        let mut client = Client::connect(&bootstrap, Credentials::default(), timeout).await?;
        let mut topic = client.topic("t", true).await?;
        topic.partitions[0].leader_id = -1;
        let mut sender = Sender::new(client, topic, -1);
        let mut batch = sender.batch(0, Compression::None);
        batch.push(&NewRecord::default());
        sender
            .send([(0, batch)].into())
            .await
            .map(|()| sender.records())
    };
    let sent = tokio::runtime::Runtime::new().unwrap().block_on(send);
    assert_eq!(sent.unwrap(), 1);
}

/// An export reads the metadata of all its topics first, so that can name a broker that has since died.
#[test]
fn a_leader_that_the_metadata_lacks_is_a_retriable_error() {
    let broker = Process::start(&[]);
    let read = async {
        let (bootstrap, timeout) = ([broker.address().to_string()], Duration::from_secs(30));
        let mut client = Client::connect(&bootstrap, Credentials::default(), timeout).await?;
        let mut topic = client.topic("t", true).await?;
        // The leader is ready once it has acknowledged a record.
        let mut sender = Sender::new(client, topic.clone(), -1);
        let mut batch = sender.batch(0, Compression::None);
        batch.push(&NewRecord::default());
        sender.send([(0, batch)].into()).await?;
        let mut client = sender.into_client();

        for leader in [-1, 7] {
            topic.partitions[0].leader_id = leader;
            let options = FetchOptions {
                max_bytes: 1024,
                partition_bytes: 1024,
                max_wait: Duration::ZERO,
                reads_committed: false,
            };
            let fetched = fetch(&mut client, vec![(&topic, [(0, 0)].into())], options).await?;
            let failed = fetched[0].as_ref().err().expect("the fetch has no leader");
            assert!(matches!(failed.error, ClientError::NoLeader { .. }));

            let ends = client.list_offsets(&topic, &[0], OffsetSpec::End).await?;
            assert_eq!(ends[&0].offset, 1);
        }
        Ok::<(), ClientError>(())
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(read).unwrap();
}

/// `can-stop` and `unsafe-recover` would otherwise overlook the new replica sets.
#[test]
fn a_refused_list_of_reassignments_is_not_an_empty_one() {
    let broker = Process::start(&[("SECURITY_SUPER_USERS", "User:root")]);
    let list = async {
        let (bootstrap, timeout) = ([broker.address().to_string()], Duration::from_secs(30));
        let mut client = Client::connect(&bootstrap, Credentials::default(), timeout).await?;
        list_reassignments(&mut client).await
    };
    let listed = tokio::runtime::Runtime::new().unwrap().block_on(list);
    let code = listed.err().and_then(|it| it.code());
    assert_eq!(code, Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
}

#[test]
fn partitions_are_reassigned_and_leaders_are_moved() {
    let mut dev = Dev::start(3, &[]);
    a_plan_is_previewed_applied_and_rolled_back(&dev);
    a_throttled_reassignment_is_listed_and_canceled(&dev);
    mistakes_are_rejected(&dev);
    an_offset_lookup_follows_a_moved_leader(&dev);
    a_moved_leader_stays_moved(&mut dev);
}

/// Only the controller leader answers this request.
#[test]
fn the_balancer_is_reached_through_any_broker() {
    let cluster = Cluster::start(|_| Vec::new());
    for id in 1..=3 {
        let pause = ["cluster", "balance", "--pause", "--format", "json"];
        let report = output_text(cluster.broker(id).address(), &pause, b"");
        let report: Value = serde_json::from_str(&report).unwrap();
        assert_eq!(report["state"], "paused", "through broker {id}");
    }
}

//! Tests the defaults of `ottla queue create`, and what operators see of a queue's risks and jobs.

use serde_json::{Value, json};

use crate::apis::group_metrics::{one, scrape};
use crate::apis::kit::Server;
use crate::apis::share_kit::*;
use crate::apis::transactions_kit::until;
use crate::apis::txn_commands::{run, run_json, words};
use crate::support::cli::ottla;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

fn describe(server: &Server, group: &str) -> Value {
    run_json(server, &format!("queue describe {group}"))
}

/// Returns one field of each risk.
fn risks<'a>(queue: &'a Value, field: &str) -> Vec<&'a str> {
    let risks = queue["risks"].as_array().unwrap().iter();
    risks.map(|it| it[field].as_str().unwrap()).collect()
}

fn run_fix(server: &Server, command: &str) {
    run(server, command.strip_prefix("ottla ").unwrap(), "");
}

#[test]
fn create_adds_safe_defaults_only_to_what_is_new() {
    let server = Server::start_with(|it| it.topics.retention_ms = Some(604_800_000));
    let printed = run(&server, "queue create mail", "");
    for config in [
        "wait.for.queues=true",
        "retention.queues=declared",
        "retention.ms=-1",
    ] {
        assert!(printed.contains(config), "{printed}");
    }
    let queue = describe(&server, "mail");
    let defaults = json!({
        DEAD_LETTER_TOPIC: "mail.dead", "share.assignment.mode": "all",
        "share.auto.offset.reset": "earliest", "share.record.limit.strict": "true",
        "share.retention.hold": "true", "share.retry.backoff.ms": "1000",
    });
    assert_eq!(
        (&queue["configs"], &queue["risks"]),
        (&defaults, &json!([]))
    );

    run(
        &server,
        "queue config mail --unset share.retry.backoff.ms",
        "",
    );
    let repeated = run_json(&server, "queue create mail");
    assert_eq!(repeated["configs"], json!({}));
    assert_eq!(risks(&repeated, "kind"), ["no_backoff"]);

    let bare = run_json(
        &server,
        "queue create bare --no-dead-letter --no-backoff --no-retention-hold",
    );
    assert_eq!(bare["topic_configs"], json!({"bare": {}}));
    assert_eq!(
        risks(&bare, "kind"),
        ["no_dead_letter_topic", "no_backoff", "retention_ms"]
    );

    // An interrupted creation leaves the dead-letter topic, and perhaps configs.
    run(
        &server,
        "topic create half.dead -c errors.deadletterqueue.group.enable=true",
        "",
    );
    run(
        &server,
        "queue config half --set share.retry.backoff.ms=7",
        "",
    );
    assert_eq!(
        run_json(&server, "queue create half")["created_topics"],
        json!(["half"])
    );
    let configs = &describe(&server, "half")["configs"];
    assert_eq!(configs[DEAD_LETTER_TOPIC], "half.dead");
    assert_eq!(configs["share.retry.backoff.ms"], "7");

    run(&server, "topic create taken.dead", "");
    for name in ["a:b", "taken"] {
        let created = run_json(&server, &format!("queue create {name} --topic mail"));
        assert!(
            created["warnings"].to_string().contains("cannot be used"),
            "{created}"
        );
        assert_eq!(risks(&created, "kind"), ["no_dead_letter_topic"]);
    }
}

#[test]
fn each_risk_comes_with_a_command_that_removes_it() {
    let (server, mut admin) = start("errors.deadletterqueue.copy.record.enable=false");
    admin.reset(GROUP, 0);
    admin.configure_topic(
        TOPIC,
        "cleanup.policy=compact,delete retention.bytes=1000000",
    );
    admin.configure_topic(TOPIC, "retention.ms=1000 ottla.retention.queues=declared");
    let fix = |kinds: &str| {
        let queue = describe(&server, GROUP);
        assert_eq!(risks(&queue, "kind"), words(kinds));
        let text = run(&server, "queue describe workers", "");
        for command in risks(&queue, "fix") {
            assert!(text.contains(command), "{text}");
            run_fix(&server, command);
        }
    };
    fix(
        "no_dead_letter_topic no_backoff compaction retention_bytes retention_ms retention_not_held",
    );
    admin.configure_topic("workers.dead", "retention.ms=1000");
    fix("dead_letters_without_contents dead_letters_expire");
    fix("");
}

#[test]
fn discards_and_held_retention_are_shown_in_commands_and_metrics() {
    let (server, mut admin) = start("");
    for _ in 0..6 {
        admin.write_with("a", now_ms() - HOUR_MS, &[]);
    }
    let mut worker = Worker::join(server.address(), GROUP, "one");
    worker.expect(&attempt(1, 0..6));
    worker.acknowledge(0..=0, ACCEPT);
    worker.acknowledge(1..=2, REJECT);

    let queue = until(|| describe(&server, GROUP), |it| it["discarded"] == 2);
    assert_eq!(queue["discarded_by_cause"], json!({"rejected": 2}));
    assert_eq!(
        (&queue["accepted"], &queue["pending"]),
        (&json!(1), &json!(3))
    );
    assert!(run(&server, "queue describe workers", "").contains("discarded (rejected)"));
    let labels = [("group", GROUP), ("topic", TOPIC), ("cause", "rejected")];
    assert_eq!(
        one(&scrape(&server), "ottla_queue_discarded_records", &labels),
        Some(2.0)
    );

    let warning = "queue workers holds back the retention of jobs";
    assert!(!run(&server, "cluster status", "").contains(warning));
    admin.configure_topic(
        TOPIC,
        "retention.ms=60000 ottla.retention.wait.for.queues=true",
    );
    until(
        || describe(&server, GROUP),
        |it| it["holds_retention"] == true,
    );
    until(
        || gauge(&server, "holds_retention", GROUP),
        |it| *it == Some(1.0),
    );
    assert!(run(&server, "cluster status", "").contains(warning));
}

#[test]
fn describe_explains_jobs_that_the_assignment_keeps_from_a_member() {
    let (server, mut admin) = start("");
    admin.client.create_topic("wide", 2);
    admin.client.produce("wide", 0, 2, 10);
    run(
        &server,
        "queue reset workers --topic wide --to start --apply",
        "",
    );
    let mut workers = ["one", "two"].map(|id| Worker::connect(server.address(), GROUP, id));
    workers.iter_mut().for_each(|it| it.subscribe("wide"));
    workers[0].heartbeat();
    let reasons = describe(&server, GROUP)["wait_reasons"].to_string();
    assert!(reasons.contains("no worker is fetching"), "{reasons}");
    workers[0].acquire(1);

    let queue = describe(&server, GROUP);
    let reason = queue["partitions"][0]["wait_reason"].as_str().unwrap();
    assert_eq!(queue["partitions"][1]["wait_reason"], Value::Null);
    run_fix(&server, reason.split('`').nth(1).unwrap());
    assert_eq!(describe(&server, GROUP)["wait_reasons"], json!([]));
}

#[test]
fn a_refused_limit_names_the_broker_setting_that_allows_it() {
    let server = Server::start();
    for (flag, setting) in [
        ("--max-deliveries 1000", "queues.delivery_count_max"),
        (
            "-c share.record.lock.duration.ms=12h",
            "queues.lock_duration_max_ms",
        ),
    ] {
        let output = ottla(
            server.address(),
            &words(&format!("queue create q {flag}")),
            b"",
        );
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(setting),
            "{output:?}"
        );
    }
}

#[test]
fn create_adds_a_topic_to_a_group_that_has_workers() {
    let (server, mut admin) = start("");
    let _worker = Worker::join(server.address(), GROUP, "one");
    run(&server, "queue create workers --topic second", "");
    admin.client.produce("second", 0, 3, 10);
    let queue = describe(&server, GROUP);
    assert_eq!([&queue["pending"], &queue["members"]], [3, 1]);
}

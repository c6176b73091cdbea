//! Covers what `tests/features/migration/run` cannot set up on one Kafka broker.

use std::rc::Rc;

use clap::ValueEnum;
use ottla_cli_common::exit::Exit;
use ottla_state::topic_config::Values;

use super::findings::{Check, Findings, Severity};
use super::{brokers, evaluate, output};
use crate::migrate::inventory::{BrokerConfigs, Configs, Inventory, Topic};

fn values(pairs: &[(&str, &str)]) -> Values {
    let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    pairs.iter().map(pair).collect()
}

fn topic(partitions: usize, replication_factor: usize, inherited: &[(&str, &str)]) -> Topic {
    Topic {
        partitions,
        replication_factor,
        configs: Some(Configs {
            overrides: Values::new(),
            inherited: Rc::new(values(inherited)),
        }),
        ..Topic::default()
    }
}

fn of_topics(topics: impl IntoIterator<Item = (impl Into<String>, Topic)>) -> Inventory {
    Inventory {
        topics: topics
            .into_iter()
            .map(|(name, it)| (name.into(), it))
            .collect(),
        ..Inventory::default()
    }
}

fn of_broker(configs: &[(&str, &str)]) -> Findings {
    let values = values(configs);
    let explicit = values.keys().cloned().collect();
    evaluate(&Inventory {
        brokers: vec![BrokerConfigs { values, explicit }],
        ..Inventory::default()
    })
}

fn items(findings: &Findings, severity: Severity, check: Check) -> Vec<&str> {
    let matching = findings
        .all
        .iter()
        .filter(|(it, _)| (it.severity, it.check) == (severity, check));
    let mut items: Vec<&str> = matching
        .flat_map(|(_, items)| items)
        .map(String::as_str)
        .collect();
    items.sort_unstable();
    items
}

#[test]
fn replication_is_reported_where_a_majority_tolerates_fewer_failures() {
    let with = |replicas, in_sync| topic(1, replicas, &[("min.insync.replicas", in_sync)]);
    let findings = evaluate(&of_topics([
        ("2-1", with(2, "1")),
        ("3-1", with(3, "1")),
        ("3-2", with(3, "2")),
        ("3-3", with(3, "3")),
        ("4-2", with(4, "2")),
    ]));
    let differing = |check| items(&findings, Severity::Difference, check);
    assert_eq!(differing(Check::ReplicationFactor), ["2-1", "4-2"]);
    assert_eq!(differing(Check::MinInsyncReplicas), ["3-1", "4-2"]);
    assert_eq!(
        items(&findings, Severity::Note, Check::MinInsyncReplicas),
        ["3-3"]
    );
    assert_eq!(findings.exit(), Exit::Done);
}

#[test]
fn inherited_configs_and_partition_limits_are_checked() {
    let findings = evaluate(&of_topics([
        ("large", topic(1, 3, &[("max.message.bytes", "200000000")])),
        ("tiered", topic(1, 3, &[("remote.storage.enable", "true")])),
        ("wide", topic(1_000_000, 3, &[])),
    ]));
    assert_eq!(
        items(&findings, Severity::Blocker, Check::MessageSize),
        ["large"]
    );
    assert_eq!(
        items(&findings, Severity::Difference, Check::TieredStorage),
        ["tiered"]
    );
    assert_eq!(
        items(&findings, Severity::Difference, Check::Partitions),
        ["wide"]
    );
    assert_eq!(findings.count(Severity::Blocker), 2);
}

#[test]
fn thousands_of_topics_fit_on_a_screen_and_names_are_escaped() {
    let inventory = of_topics((0..5000).map(|n| (format!("\x1b[2J{n}"), topic(1, 2, &[]))));
    let text = output::text(&inventory, &evaluate(&inventory));
    assert!(
        text.lines().count() < 24 && !text.contains('\x1b'),
        "{text}"
    );
    assert!(text.contains("and 4995 more"), "{text}");
}

#[test]
fn kerberos_is_reported_only_for_a_sasl_listener_that_offers_it() {
    let findings = of_broker(&[
        ("listeners", "OPEN://:1,OLD://:2,NEW://:3,CONTROL://:4"),
        (
            "listener.security.protocol.map",
            "OPEN:PLAINTEXT,OLD:SASL_SSL,NEW:SASL_SSL,CONTROL:SASL_SSL",
        ),
        ("controller.listener.names", "CONTROL"),
        ("sasl.enabled.mechanisms", "GSSAPI"),
        ("listener.name.new.sasl.enabled.mechanisms", "SCRAM-SHA-512"),
    ]);
    assert_eq!(
        items(&findings, Severity::Difference, Check::Kerberos),
        ["OLD"]
    );
    assert_eq!(findings.count(Severity::Blocker), 0);
}

#[test]
fn only_third_party_classes_block_and_a_blocker_can_be_accepted() {
    let mut findings = of_broker(&[
        ("authorizer.class.name", "com.example.Authorizer"),
        ("create.topic.policy.class.name", "com.example.Policy"),
        (
            "replica.selector.class",
            "org.apache.kafka.common.replica.RackAwareReplicaSelector",
        ),
        ("group.consumer.assignors", "uniform,range"),
    ]);
    assert_eq!(findings.count(Severity::Blocker), 2);
    findings.accept(&[Check::Authorizer]);
    assert_eq!(findings.exit(), Exit::Failed);
    findings.accept(&[Check::Plugins]);
    assert_eq!(findings.exit(), Exit::Done);
}

#[test]
fn broker_configs_are_converted_to_ottlas_units_and_validated() {
    let findings = of_broker(&[
        ("log.retention.hours", "-1"),
        ("log.roll.hours", "168"),
        ("connections.max.idle.ms", "30000"),
        ("num.partitions", "1"),
        (
            "listener.name.tls.ssl.principal.mapping.rules",
            r"RULE:^CN=\X$/a/",
        ),
    ]);
    let differing = |check| items(&findings, Severity::Difference, check);
    assert_eq!(
        differing(Check::TopicDefaults),
        ["log.retention.ms=-1 (Ottla: 604800000)"]
    );
    assert_eq!(
        differing(Check::BrokerConfigs),
        ["limits.idle_seconds = 30  # connections.max.idle.ms"]
    );
    assert_eq!(
        items(&findings, Severity::Blocker, Check::BrokerConfigs).len(),
        1
    );
}

#[test]
fn every_equivalent_is_a_key_of_the_sample_configuration() {
    for (_, key) in brokers::EQUIVALENTS {
        assert!(brokers::default_of(key).is_some(), "{key}");
    }
}

#[test]
fn the_guide_lists_every_check() {
    let guide = include_str!("../../../../../docs/guides/migrate-from-kafka.md");
    for check in Check::value_variants() {
        assert!(guide.contains(&format!("`{}`", check.name())), "{check:?}");
    }
}

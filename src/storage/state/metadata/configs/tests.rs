use ottla_base::ids::{LogId, RaftIndex, Term, TopicId};

use super::super::record::encode_entry;
use super::super::topics::{NewTopic, TopicDefaults};
use super::super::{ClusterMetadata, DirectoryId, Record};
use super::*;
use crate::{CommittedEntry, Payload, StateMachine};

const TOPIC: TopicId = TopicId([1; 16]);

fn apply(state: &mut ClusterMetadata, records: &[Record]) {
    let id = LogId {
        term: Term(1),
        index: RaftIndex(1),
    };
    state
        .apply(CommittedEntry {
            id,
            payload: Payload::Command(&encode_entry(records)),
        })
        .unwrap();
}

#[test]
fn max_message_bytes_cannot_be_set_above_the_inter_broker_limit() {
    const WHY: &str =
        "Value must be no more than 133169152, as brokers cannot send each other larger batches";
    let mut state = ClusterMetadata::default();
    let founded = state
        .decide_bootstrap("cluster", BrokerId(1), DirectoryId([1; 16]))
        .unwrap();
    apply(&mut state, &founded);
    let new = NewTopic {
        name: "t".to_owned(),
        partitions: 1,
        replication_factor: 1,
        id: TOPIC,
        ..NewTopic::default()
    };
    let defaults = TopicDefaults {
        partitions: 1,
        replication_factor: 1,
    };
    let created = state
        .decide_create_topics(&[new], defaults, &|_| true)
        .remove(0)
        .unwrap();
    apply(&mut state, &[created.record]);
    let (topic, broker) = (Resource::Topic(TOPIC), Resource::Broker(BrokerId(1)));
    let names = [
        (topic, "max.message.bytes"),
        (broker, "message.max.bytes"),
        (Resource::AllBrokers, "message.max.bytes"),
    ];
    for (resource, name) in names {
        let set = |value: &str| {
            state.decide_replace_configs(resource, &[(name.to_owned(), Some(value.to_owned()))])
        };
        assert!(set("133169152").is_ok());
        let message = format!("Invalid value 133169153 for configuration {name}: {WHY}");
        assert_eq!(set("133169153").unwrap_err().message, message);
        // An oversized value that an earlier release accepted must not block changes to other
        // configs.
        let stored = Record::ConfigSet {
            resource,
            name: name.to_owned(),
            value: "2000000000".to_owned(),
        };
        apply(&mut state, &[stored]);
        let other = if resource == topic {
            "segment.bytes"
        } else {
            "log.segment.bytes"
        };
        let change = [(other.to_owned(), ConfigOp::Set(Some("2000000".to_owned())))];
        assert_eq!(
            state.decide_alter_configs(resource, &change).unwrap().len(),
            1
        );
    }
}

/// Kafka also rejects `log.retention.ms=0`. Operators who set 0 usually mean "unlimited", but it
/// would delete all records.
#[test]
fn a_log_retention_ms_of_zero_is_rejected() {
    let mut state = ClusterMetadata::default();
    let founded = state
        .decide_bootstrap("cluster", BrokerId(1), DirectoryId([1; 16]))
        .unwrap();
    apply(&mut state, &founded);
    for resource in [Resource::Broker(BrokerId(1)), Resource::AllBrokers] {
        let set = |value: &str| {
            let change = [(
                "log.retention.ms".to_owned(),
                ConfigOp::Set(Some(value.to_owned())),
            )];
            state
                .decide_alter_configs(resource, &change)
                .map(|records| records.len())
        };
        assert_eq!((set("-1"), set("1")), (Ok(1), Ok(1)));
        let told = set(" 0").unwrap_err().message;
        assert_eq!(
            told,
            "Invalid value 0 for configuration log.retention.ms: Value must be at least 1, or -1 \
             for no limit"
        );
    }
}

#[test]
fn a_default_throttle_needs_a_valid_rate() {
    let mut state = ClusterMetadata::default();
    let set = |state: &ClusterMetadata, rate: &str| {
        let change = ConfigOp::Set(Some(rate.to_owned()));
        state.decide_alter_configs(Resource::AllBrokers, &[(THROTTLE_RATES[0].into(), change)])
    };
    let level = crate::metadata::ClusterVersion::NEWEST;
    apply(&mut state, &[Record::LevelRaised { level }]);
    for invalid in ["-1", "fast", ""] {
        assert!(set(&state, invalid).is_err(), "{invalid}");
    }
    let records = set(&state, "1000").unwrap();
    apply(&mut state, &records);
    let restored = ClusterMetadata::restore(&state.snapshot()).unwrap();
    assert_eq!(restored.default_broker_configs()[THROTTLE_RATES[0]], "1000");
    assert!(restored.restore_entries().concat().contains(&records[0]));
}

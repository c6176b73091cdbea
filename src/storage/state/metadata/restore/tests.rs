use std::sync::Arc;

use ottla_base::ids::{LogId, Offset, PartitionId, RaftIndex, Term};

use super::*;
use crate::metadata::configs::ConfigOp;
use crate::metadata::storage::{RestoreOutcome, RestoredPartition};
use crate::metadata::topics::{NewTopic, TopicDefaults};
use crate::metadata::{ClusterVersion, DirectoryId};
use crate::schemas::{SchemaChange, StoredSchema};
use crate::{CommittedEntry, Payload, StateMachine};

const TIERED: (&str, &str) = ("remote.storage.enable", "true");
const RESULT: RestoredPartition = RestoredPartition {
    start: Offset(3),
    end: Offset(9),
    newest: Timestamp(-1),
    outcome: RestoreOutcome::Restored,
};

/// Applies an entry, and checks that a snapshot reproduces the state.
fn apply(state: &mut ClusterMetadata, records: &[Record]) {
    let id = LogId {
        term: Term(1),
        index: state.version().next(),
    };
    let entry = encode_entry(records);
    let payload = Payload::Command(&entry);
    state.apply(CommittedEntry { id, payload }).unwrap();
    assert!(ClusterMetadata::restore(&state.snapshot()).unwrap() == *state);
}

fn change(state: &mut ClusterMetadata, change: StorageChange) {
    apply(state, &[Record::Storage(change)]);
}

fn cluster(brokers: i32, level: ClusterVersion) -> ClusterMetadata {
    let mut state = ClusterMetadata::default();
    apply(&mut state, &[Record::LevelRaised { level }]);
    for broker in (1..=brokers).map(BrokerId) {
        let directory = DirectoryId::default();
        apply(&mut state, &[Record::BrokerJoined { broker, directory }]);
    }
    state
}

fn owner() -> ClusterMetadata {
    let mut state = cluster(3, ClusterVersion::STORAGE);
    change(&mut state, StorageChange::Configured);
    change(&mut state, StorageChange::Claimed(7));
    state
}

fn id(number: u8) -> TopicId {
    TopicId([number; 16])
}

fn partition(topic: u8, index: i32) -> PartitionId {
    PartitionId {
        topic: id(topic),
        partition: PartitionIndex(index),
    }
}

fn create(
    state: &mut ClusterMetadata,
    number: u8,
    name: &str,
    configs: &[(&str, &str)],
) -> Result<(), String> {
    let configs = configs.iter().map(|it| (it.0.into(), Some(it.1.into())));
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: -1,
        replication_factor: -1,
        configs: configs.collect(),
        id: id(number),
        ..NewTopic::default()
    };
    let defaults = TopicDefaults {
        partitions: 2,
        replication_factor: state.broker_count().try_into().unwrap(),
    };
    let decided = state
        .decide_create_topics(&[topic], defaults, &|_| true)
        .remove(0);
    apply(state, &[decided.map_err(|error| error.message)?.record]);
    Ok(())
}

fn begin(state: &mut ClusterMetadata, backup: &ClusterMetadata) {
    state.check_restore(backup).unwrap();
    let begun = StorageChange::RestoreBegun {
        backup: 7,
        attempt: 1,
        first_producer_id: backup.producer_id_after_restore(),
    };
    change(state, begun);
    let cleared = state.decide_clear_for_restore(backup);
    apply(state, &cleared);

    let topics: Vec<_> = backup.restorable_topics().collect();
    let mut rest = &topics[..];
    while !rest.is_empty() {
        let (records, complete) = state.decide_restore_topics(rest, 0, &|_| true).unwrap();
        apply(state, &records);
        rest = &rest[complete..];
    }
    for entry in backup.restore_entries() {
        let records = state.decide_restore_entry(&entry);
        apply(state, &records);
    }
}

fn finish(state: &mut ClusterMetadata, backup: &ClusterMetadata, claim: Option<u64>) {
    let records = state.decide_finish_restore(backup, claim);
    apply(state, &records);
}

#[test]
fn storage_records_need_their_cluster_version_and_tiering_a_store() {
    let mut old = cluster(1, ClusterVersion::SCHEMAS);
    change(&mut old, StorageChange::Configured);
    assert!(!old.storage().is_configured());

    let mut new = cluster(1, ClusterVersion::STORAGE);
    assert_eq!((old.snapshot()[0], new.snapshot()[0]), (8, 9));
    let error = create(&mut new, 1, "a", &[TIERED]).unwrap_err();
    assert!(error.starts_with("Tiered Storage functionality is disabled"));
    assert!(error.contains("storage.url"));
}

#[test]
fn tiering_rejects_configs_that_cannot_work() {
    let mut state = owner();
    let copy_disabled = ("remote.log.copy.disable", "true");
    let cases = [
        (
            [("cleanup.policy", "delete, compact"), TIERED],
            "only supports",
        ),
        (
            [("retention.ms", "5"), ("local.retention.ms", "6")],
            "not be more than",
        ),
        (
            [("retention.bytes", "5"), ("local.retention.bytes", "-1")],
            "not be -1",
        ),
        (
            [copy_disabled, ("local.retention.ms", "6")],
            "identical value",
        ),
    ];
    for (configs, expected) in cases {
        let error = create(&mut state, 1, "a", &[configs[0], configs[1], TIERED]).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert!(create(&mut state, 1, "__consumer_offsets", &[TIERED]).is_err());
    assert_eq!(create(&mut state, 1, "untiered", &cases[1].0), Ok(()));
}

#[test]
fn a_tiered_topic_cannot_inherit_compaction() {
    let compact = [(
        "log.cleanup.policy".to_owned(),
        ConfigOp::Set(Some("compact".into())),
    )];
    let mut state = owner();
    let records = state
        .decide_alter_configs(Resource::AllBrokers, &compact)
        .unwrap();
    apply(&mut state, &records);
    assert!(create(&mut state, 1, "a", &[TIERED]).is_err());

    let mut state = owner();
    create(&mut state, 1, "a", &[TIERED]).unwrap();
    assert!(
        state
            .decide_alter_configs(Resource::AllBrokers, &compact)
            .is_err()
    );
}

#[test]
fn disabling_tiering_requires_consent_to_delete() {
    let mut state = owner();
    create(&mut state, 1, "a", &[TIERED]).unwrap();
    let topic = Resource::Topic(id(1));
    let removal = [(TIERED.0.to_owned(), ConfigOp::Delete)];
    assert!(state.decide_alter_configs(topic, &removal).is_err());
    assert!(state.decide_replace_configs(topic, &[]).is_err());
    let consent = [(
        "remote.log.delete.on.disable".to_owned(),
        Some("true".to_owned()),
    )];
    assert!(state.decide_replace_configs(topic, &consent).is_ok());
}

#[test]
fn only_a_cluster_that_uses_a_store_keeps_tombstones() {
    for (mut state, expected) in [
        (cluster(1, ClusterVersion::STORAGE), false),
        (owner(), true),
    ] {
        create(&mut state, 1, "a", &[]).unwrap();
        apply(&mut state, &[Record::TopicDeleted { topic: id(1) }]);
        assert_eq!(state.storage().is_deleted(id(1)), expected);
        change(&mut state, StorageChange::TombstoneRemoved(id(1)));
        assert_eq!(state.storage().deleted_topics().len(), 0);
    }
}

#[test]
fn an_interrupted_restore_can_be_repeated_and_takes_effect_with_its_last_entry() {
    let mut backup = owner();
    for (number, name) in [
        (1, "a"),
        (2, "__consumer_offsets"),
        (3, TRANSACTIONS_TOPIC),
        (4, "b"),
    ] {
        create(&mut backup, number, name, &[]).unwrap();
    }
    let registered = backup.schemas().guarded(SchemaChange::Registered {
        subject: "a-value".to_owned(),
        version: 4,
        id: Some(17),
        schema: Arc::new(StoredSchema::default()),
        timestamp: 5,
    });
    let enforced = Record::Access(AccessChange::Enforced(true));
    apply(&mut backup, &[Record::Schema(registered), enforced]);

    let mut state = cluster(1, ClusterVersion::STORAGE);
    create(&mut state, 9, "__consumer_offsets", &[]).unwrap();
    begin(&mut state, &backup);
    apply(&mut backup, &[Record::TopicDeleted { topic: id(4) }]);
    begin(&mut state, &backup);
    change(
        &mut state,
        StorageChange::PartitionRestored(partition(1, 0), RESULT),
    );
    assert_eq!(state.storage().restored(partition(1, 0)), None);
    assert!(create(&mut state, 8, "early", &[]).is_err());
    assert!(!state.access().is_enforced && state.schemas().subject_count() == 0);

    finish(&mut state, &backup, Some(8));
    let topics: Vec<_> = state
        .topics()
        .map(|it| (it.id, it.partitions[0].len()))
        .collect();
    assert_eq!(topics, [(id(2), 1), (id(1), 1)]);
    assert!(state.schemas().items().eq(backup.schemas().items()));
    assert!(state.access().is_enforced && state.storage().is_deleted(id(4)));
    assert_eq!(state.storage().claim(), Some(8));
    assert!(state.decide_producer_ids().unwrap().1.start >= PRODUCER_ID_GAP);
    assert!(state.check_restore(&backup).is_err());

    for index in 0..2 {
        assert!(state.storage().has_pending_except(id(2)));
        change(
            &mut state,
            StorageChange::PartitionRestored(partition(1, index), RESULT),
        );
    }
    assert!(!state.storage().has_pending_except(id(2)));
    assert_eq!(state.storage().restored(partition(1, 1)), Some(RESULT));
}

#[test]
fn a_cluster_is_restored_only_once() {
    let mut backup = owner();
    create(&mut backup, 1, "a", &[TIERED]).unwrap();
    let mut state = cluster(1, ClusterVersion::STORAGE);
    begin(&mut state, &backup);
    finish(&mut state, &backup, None);
    apply(&mut state, &[Record::TopicDeleted { topic: id(1) }]);
    assert!(state.storage().is_deleted(id(1)));
    assert_eq!(state.storage().restores().len(), 0);
    let refusal = state.check_restore(&backup).unwrap_err();
    assert!(refusal.message.contains("restored before"), "{refusal:?}");
}

#[test]
fn a_copy_waits_for_a_flush_only_while_its_source_exists() {
    let mut state = owner();
    create(&mut state, 1, "a", &[TIERED]).unwrap();
    let source = state.topic("a").unwrap().clone();
    let copy = TopicCopy {
        name: "b",
        id: id(2),
        configs: Values::new(),
        until: Some(Timestamp(5)),
        flushes: true,
        start: 0,
    };
    let records = state.decide_copy_topic(&source, &copy, &|_| true).unwrap();
    apply(&mut state, &records);
    let requested: RaftIndex = state.version();
    assert_eq!(
        state.decide_copy_topic(&source, &copy, &|_| true),
        Ok(Vec::new())
    );

    change(
        &mut state,
        StorageChange::PartitionRestored(partition(2, 0), RESULT),
    );
    assert!(state.storage().copy_sources().eq([partition(1, 1)]));
    assert_eq!(state.storage().pending_copy_of(partition(1, 0)), None);
    assert_eq!(
        state.storage().pending_copy_of(partition(1, 1)),
        Some(requested)
    );
    let other = Record::Storage(StorageChange::PartitionRestored(partition(2, 1), RESULT));
    assert!(state.is_still_valid(&[other], requested));

    apply(&mut state, &[Record::TopicDeleted { topic: id(1) }]);
    assert!(
        !state
            .storage()
            .pending_restore(partition(2, 1))
            .unwrap()
            .flushes
    );
    assert!(state.storage().is_being_copied(id(1)));
}

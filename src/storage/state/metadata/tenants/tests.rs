use ottla_base::ids::{BrokerId, LogId, Term, TopicId};
use ottla_base::namespace::namespace;

use super::*;
use crate::access::AccessChange;
use crate::metadata::DirectoryId;
use crate::metadata::record::encode_entry;
use crate::metadata::topics::{NewTopic, TopicDefaults};
use crate::tenants::{Selection, View};
use crate::{CommittedEntry, Payload, StateMachine};

/// Applies an entry, and checks that a snapshot reproduces the state.
fn apply(state: &mut ClusterMetadata, records: &[Record]) {
    let id = LogId {
        term: Term(1),
        index: state.version().next(),
    };
    let entry = encode_entry(records);
    state
        .apply(CommittedEntry {
            id,
            payload: Payload::Command(&entry),
        })
        .unwrap();
    assert!(ClusterMetadata::restore(&state.snapshot()).unwrap() == *state);
}

fn cluster(level: ClusterVersion) -> ClusterMetadata {
    let mut state = ClusterMetadata::default();
    let joined = Record::BrokerJoined {
        broker: BrokerId(1),
        directory: DirectoryId::default(),
    };
    apply(&mut state, &[Record::LevelRaised { level }, joined]);
    state
}

fn settings(name: &str) -> TenantSettings {
    let limits = [(Limit::Partitions.code().into(), 5)].into();
    TenantSettings {
        namespace: namespace(name, 1),
        admins: vec!["ann".into()],
        limits,
        ..Default::default()
    }
}

fn stored(tenant: &str, name: &str) -> String {
    namespace(tenant, 1) + name
}

/// Decides topics of two partitions in one request, and applies those that are allowed.
fn create(state: &mut ClusterMetadata, topics: &[(u8, String)]) -> Vec<Result<(), String>> {
    let new = |it: &(u8, String)| NewTopic {
        name: it.1.clone(),
        id: TopicId([it.0; 16]),
        partitions: -1,
        replication_factor: -1,
        ..NewTopic::default()
    };
    let defaults = TopicDefaults {
        partitions: 2,
        replication_factor: 1,
    };
    let decided =
        state.decide_create_topics(&Vec::from_iter(topics.iter().map(new)), defaults, &|_| true);
    decided
        .into_iter()
        .map(|it| {
            it.map(|it| apply(state, &[it.record]))
                .map_err(|it| it.message)
        })
        .collect()
}

/// Two tenants with a topic each, a view between them, and topics of the default tenant that sort around theirs.
fn shared() -> ClusterMetadata {
    let mut state = cluster(ClusterVersion::TENANTS);
    for name in ["acme", "shop"] {
        let records = state.decide_create_tenant(settings(name)).unwrap();
        apply(&mut state, &records);
    }
    let topics = [
        (1, stored("acme", "a.b")),
        (2, stored("shop", "a_b")),
        (3, "1st".into()),
        (4, "last".into()),
    ];
    assert_eq!(create(&mut state, &topics), [const { Ok(()) }; 4]);
    let view = View {
        id: TopicId([9; 16]),
        name: stored("acme", "a"),
        source: TopicId([2; 16]),
        source_name: stored("shop", "a_b"),
        filter: "n>1".into(),
        is_by_key: false,
        decodes: true,
        is_offered: false,
        creator: None,
    };
    let record = state.decide_set_view(view, false).unwrap();
    apply(
        &mut state,
        &[
            record,
            Record::access_in(&namespace("shop", 1), AccessChange::Enforced(false)),
        ],
    );
    state
}

fn listed(state: &ClusterMetadata, namespace: &str) -> Vec<String> {
    state
        .readables_in(namespace, "")
        .map(|it| ottla_base::namespace::local(it.name).to_owned())
        .collect()
}

#[test]
fn each_tenant_lists_its_own_topics_and_views_in_order() {
    let state = shared();
    assert_eq!(listed(&state, ""), ["1st", "last"]);
    assert_eq!(listed(&state, &namespace("acme", 1)), ["a", "a.b"]);
    assert_eq!(listed(&state, &namespace("acme", 2)), [""; 0]);
}

#[test]
fn the_topics_of_one_request_count_together_against_the_limit() {
    let mut state = shared();
    let outcomes = create(
        &mut state,
        &[
            (5, stored("acme", "b")),
            (6, stored("acme", "c")),
            (7, stored("shop", "c")),
        ],
    );
    assert_eq!(
        Vec::from_iter(outcomes.iter().map(Result::is_ok)),
        [true, false, true]
    );
    assert!(outcomes[1].as_ref().unwrap_err().contains("--partitions"));
}

#[test]
fn a_topic_cannot_take_the_name_of_a_view() {
    assert!(create(&mut shared(), &[(5, stored("acme", "a"))])[0].is_err());
}

#[test]
fn a_deleted_tenant_leaves_only_its_name() {
    let mut state = shared();
    let records = state.decide_delete_tenant(&settings("shop")).unwrap();
    apply(&mut state, &records);
    assert_eq!(state.tenants().select("ann@shop"), Selection::Deleted);
    assert_eq!(
        state.tenants().select("ann@shop.example"),
        Selection::Default
    );
    assert_eq!(listed(&state, &namespace("acme", 1)), ["a.b"]);
    assert_eq!(state.tenants().partition_count(&namespace("shop", 1)), 0);
    assert!(create(&mut state, &[(5, stored("shop", "late"))])[0].is_err());
}

#[test]
fn a_restore_brings_back_tenants_and_views() {
    let (backup, mut state) = (shared(), cluster(ClusterVersion::TENANTS));
    let topics = Vec::from_iter(backup.restorable_topics());
    let (records, _) = state.decide_restore_topics(&topics, 0, &|_| true).unwrap();
    apply(&mut state, &records);
    for entry in backup.restore_entries() {
        let records = state.decide_restore_entry(&entry);
        apply(&mut state, &records);
    }
    assert_eq!(state.tenants(), backup.tenants());
}

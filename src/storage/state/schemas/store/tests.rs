use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::schemas::Reference;

fn register(
    store: &SchemaStore,
    subject: &str,
    text: u8,
    refers_to: Option<(&str, i32)>,
) -> SchemaUpdate {
    let reference = |(subject, version): (&str, i32)| Reference {
        name: "other".to_owned(),
        subject: subject.to_owned(),
        version,
    };
    let schema = StoredSchema {
        text: text.to_string(),
        references: refers_to.into_iter().map(reference).collect(),
        // Hashes collide on purpose, because the store must not rely on them.
        guid: Guid([text % 2; 16]),
        fingerprint: Guid([text % 3; 16]),
        ..StoredSchema::default()
    };
    store.guarded(SchemaChange::Registered {
        subject: subject.to_owned(),
        version: store
            .versions(subject)
            .next_back()
            .map_or(1, |it| it.number + 1),
        id: None,
        schema: schema.into(),
        timestamp: 5,
    })
}

fn delete(store: &SchemaStore, subject: &str, version: i32, is_permanent: bool) -> SchemaUpdate {
    store.guarded(SchemaChange::Deleted {
        subject: subject.to_owned(),
        versions: vec![version],
        is_permanent,
    })
}

#[test]
fn concurrent_registrations_conflict_only_within_a_subject() {
    let mut store = SchemaStore::default();
    let updates = [("a", 1), ("b", 2), ("c", 1), ("a", 3), (":.x:a", 2)];
    let updates = updates.map(|(subject, text)| register(&store, subject, text, None));
    assert_eq!(
        updates.map(|it| store.apply(it)),
        [true, true, true, false, true]
    );
    let ids = ["a", "b", "c", ":.x:a"].map(|it| store.version(it, 1).unwrap().id);
    assert_eq!(ids, [1, 2, 1, 1]);
}

#[test]
fn a_registration_loses_to_a_concurrent_mode_change() {
    let mut store = SchemaStore::default();
    let registration = register(&store, "a", 1, None);
    assert!(store.apply(store.guarded(SchemaChange::ModeSet(String::new(), Some(Mode::ReadOnly)))));
    assert!(!store.apply(registration));
}

#[test]
fn a_new_reference_and_the_deletion_of_its_target_exclude_each_other() {
    let mut store = SchemaStore::default();
    assert!(store.apply(register(&store, "a", 1, None)));
    let both = [
        register(&store, "b", 2, Some(("a", 1))),
        delete(&store, "a", 1, false),
    ];
    for first in 0..2 {
        let mut store = store.clone();
        assert!(store.apply(both[first].clone()) && !store.apply(both[1 - first].clone()));
    }
}

proptest! {
    /// Updates are decided on states up to two changes old, as on a broker that lags.
    #[test]
    fn ids_are_never_reused_and_snapshots_restore_all_indexes(
        steps in prop::collection::vec((0..6u8, 0..3usize, 0..6u8, 1..4i32, 0..3usize), 0..60)
    ) {
        const SUBJECTS: [&str; 3] = ["a", "b", ":.x:a"];
        let (mut states, mut given) = (vec![SchemaStore::default()], BTreeMap::new());
        for (action, subject, text, version, lag) in steps {
            let (seen, subject) = (&states[states.len().saturating_sub(lag + 1)], SUBJECTS[subject]);
            let update = match action {
                0 | 1 => register(seen, subject, text, None),
                2 => register(seen, subject, text, Some(("a", version))),
                3 | 4 => delete(seen, subject, version, action == 4),
                _ => seen.guarded(SchemaChange::Configured(subject.to_owned(), Some(text.to_string()))),
            };
            let mut out = Writer::default();
            update.write(&mut out);
            prop_assert_eq!(&SchemaUpdate::read(&mut Reader::new(&out.finish())).unwrap(), &update);

            let mut store = states[states.len() - 1].clone();
            store.apply(update);
            for (key, schema) in &store.schemas {
                prop_assert_eq!(&*given.entry(key.clone()).or_insert_with(|| Arc::clone(schema)), schema);
            }
            for ((subject, _), version) in &store.versions {
                prop_assert!(referenced(subject, &version.schema).all(|it| store.versions.contains_key(&it)));
            }
            let mut out = Writer::default();
            store.write(&mut out);
            prop_assert_eq!(&SchemaStore::read(&mut Reader::new(&out.finish())).unwrap(), &store);
            states.push(store);
        }
    }
}

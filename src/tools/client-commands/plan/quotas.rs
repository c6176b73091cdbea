//! Plans the steps from one set of quotas to another.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::messages::alter_client_quotas::{AlterClientQuotasEntry, OpData};
use ottla_protocol::messages::describe_client_quotas::{EntityData, EntryData};

use super::{Action, Definition, Plan, Verb};
use crate::migrate::describe_entity;

/// A quota's entity: names by type, with `None` for the default.
pub(crate) type Entity = BTreeMap<String, Option<String>>;

/// The rates of each entity, by key.
pub(crate) type Quotas = BTreeMap<Entity, BTreeMap<String, f64>>;

pub(crate) fn from_entries(entries: &[EntryData]) -> Quotas {
    let quotas = entries.iter().map(|entry| {
        let parts = entry.entity.iter().map(|it| {
            (
                it.entity_type.to_string(),
                it.entity_name.as_deref().map(str::to_owned),
            )
        });
        let rates = entry.values.iter().map(|it| (it.key.to_string(), it.value));
        (parts.collect(), rates.collect())
    });
    quotas.collect()
}

pub(crate) fn parts(entity: &Entity) -> Vec<EntityData> {
    let parts = entity.iter().map(|(kind, name)| EntityData {
        entity_type: kind.as_str().into(),
        entity_name: name.as_deref().map(Into::into),
    });
    parts.collect()
}

pub(crate) fn plan(present: &Quotas, wanted: &Quotas, prunes: bool, plan: &mut Plan) {
    let none = BTreeMap::new();
    for entity in BTreeSet::from_iter(wanted.keys().chain(present.keys())) {
        let [old, new] = [present, wanted].map(|it| it.get(entity).unwrap_or(&none));
        let (mut details, mut ops) = (Vec::new(), Vec::new());
        for key in BTreeSet::from_iter(new.keys().chain(old.keys().filter(|_| prunes))) {
            let (from, to) = (old.get(key), new.get(key));
            if from != to {
                let [from_text, to_text] =
                    [from, to].map(|it| it.map_or("(none)".to_owned(), f64::to_string));
                details.push(format!("{key} {from_text} -> {to_text}"));
                ops.push(OpData {
                    key: key.as_str().into(),
                    value: to.copied().unwrap_or(0.0),
                    remove: to.is_none(),
                });
            }
        }
        let verb = match (old.is_empty(), new.is_empty()) {
            _ if ops.is_empty() => continue,
            (true, _) => Verb::Create,
            (_, true) => Verb::Delete,
            _ => Verb::Change,
        };
        let entity = parts(entity);
        let object = format!("quota {}", describe_entity(&entity));
        plan.add(
            verb,
            &object,
            details.join(", "),
            Action::Define(Definition::Quotas(AlterClientQuotasEntry { entity, ops })),
        );
    }
}

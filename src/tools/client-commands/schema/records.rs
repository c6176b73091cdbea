//! The records of a `_schemas` topic, in which Confluent's registry, Karapace and Redpanda keep
//! their state. Keys and values are JSON, and a null value removes its key.

use ottla_admin_client::registry::RegisteredSchema;
use ottla_admin_client::schema_import::catalog::{
    Catalog, PLACEHOLDER_SCHEMA, PLACEHOLDER_SUBJECT, Problem, context_scope,
};
use ottla_cli_common::notice;
use ottla_state::schemas::names::{DEFAULT_CONTEXT, context_of, qualify};
use serde::Deserialize;
use serde_json::{Value, json};

/// The fields of all kinds of keys. Equal keys may be spelled differently.
#[derive(Deserialize)]
struct Key {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
    /// The offset that Redpanda expected the record to get.
    seq: Option<i64>,
}

/// Builds a catalog from records in offset order.
#[derive(Default)]
pub(super) struct Replay {
    catalog: Catalog,
    problems: Vec<Problem>,
    /// The numbers of Redpanda's values that are at their expected offset, and that are not.
    in_sequence: usize,
    out_of_sequence: usize,
}

impl Replay {
    /// Applies a record. `place` names it if it cannot be read.
    pub(super) fn apply(
        &mut self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        offset: Option<i64>,
        place: impl FnOnce() -> String,
    ) {
        if let Err(reason) = self.try_apply(key.unwrap_or_default(), value, offset) {
            self.problems.push(Problem {
                what: place(),
                reason,
            });
        }
    }

    fn try_apply(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        offset: Option<i64>,
    ) -> Result<(), String> {
        let key: Key = serde_json::from_slice(key)
            .map_err(|error| format!("the key is not that of a _schemas record: {error}"))?;
        // Such a value lost a race with another writer. A tombstone repeats an older key.
        if let (Some(seq), Some(offset), Some(_)) = (key.seq, offset, value) {
            if seq != offset {
                self.out_of_sequence += 1;
                return Ok(());
            }
            self.in_sequence += 1;
        }

        let scope = qualify(DEFAULT_CONTEXT, key.subject.as_deref().unwrap_or_default());
        let value = match &*key.keytype {
            "NOOP" | "CONTEXT" | "ASSOC" => return Ok(()),
            _ => value
                .filter(|it| !it.is_empty())
                .map_or(Ok(Value::Null), serde_json::from_slice),
        };
        let value = value.map_err(|error| format!("the value is not JSON: {error}"))?;
        let catalog = &mut self.catalog;
        match (&*key.keytype, value) {
            ("SCHEMA", value) => {
                let number = key
                    .version
                    .filter(|it| *it > 0)
                    .ok_or("the key has no valid version")?;
                apply_schema(catalog, (scope, number), value)?;
            }
            ("CONFIG", Value::Null) => _ = catalog.configs.remove(&scope),
            ("CONFIG", Value::Object(config)) => catalog.set_config(scope, config),
            ("MODE", Value::Null) => _ = catalog.modes.remove(&scope),
            ("MODE", value) => {
                let mode = value["mode"].as_str().ok_or("the value has no mode")?;
                catalog.modes.insert(scope, mode.to_ascii_uppercase());
            }
            ("DELETE_SUBJECT" | "CLEAR_SUBJECT", Value::Null) => {}
            ("DELETE_SUBJECT", value) => {
                // Redpanda leaves out the version.
                let last = value["version"].as_i64().unwrap_or(i64::MAX);
                let versions = catalog
                    .versions
                    .range_mut((scope.clone(), 0)..=(scope, i32::MAX));
                versions.for_each(|(key, it)| it.deleted |= i64::from(key.1) <= last);
            }
            ("CLEAR_SUBJECT", _) => {
                let is_within = |subject: &str| subject == scope || context_scope(subject) == scope;
                catalog
                    .versions
                    .retain(|key, it| !(it.deleted && is_within(&key.0)));
            }
            (other, _) => {
                return Err(format!(
                    "a record of the type {other:?} with such a value is unknown"
                ));
            }
        }
        Ok(())
    }

    /// Returns the catalog and the records that could not be read.
    ///
    /// # Errors
    /// Fails if the records are Redpanda's, and no longer at their offsets.
    pub(super) fn finish(self) -> Result<(Catalog, Vec<Problem>), String> {
        let ignored = self.out_of_sequence;
        if ignored > self.in_sequence {
            return Err(format!(
                "{ignored} records are not at the offsets that their keys name, probably because the topic is a copy: \
                 import from the original topic, or from the registry's URL"
            ));
        }
        if ignored > 0 {
            notice!(
                "ottla: records skipped, as Redpanda does, because they are not at the offsets that their keys name: {ignored}"
            );
        }
        Ok((self.catalog, self.problems))
    }
}

fn apply_schema(catalog: &mut Catalog, key: (String, i32), mut value: Value) -> Result<(), String> {
    if value.is_null() {
        catalog.versions.remove(&key);
        return Ok(());
    }
    let fields = value.as_object_mut().ok_or("the value is not an object")?;
    fields.retain(|_, it| !it.is_null());
    // The id stays taken even if the rest is unusable.
    let id = fields
        .get("id")
        .and_then(Value::as_i64)
        .and_then(|it| i32::try_from(it).ok());
    let id = id
        .filter(|it| *it >= 0)
        .ok_or("the value has no valid id")?;
    catalog.raise_last_id(context_of(&key.0), id);

    let version: RegisteredSchema = serde_json::from_value(value)
        .map_err(|error| format!("the value is not a schema: {error}"))?;
    match catalog.versions.get_mut(&key) {
        // A soft deletion need not repeat the text.
        Some(known) if version.schema.is_empty() && version.deleted => known.deleted = true,
        _ => catalog.insert(RegisteredSchema {
            subject: key.0,
            version: key.1,
            ..version
        }),
    }
    Ok(())
}

/// Compaction compares keys as bytes, so their fields are in the order that Confluent writes.
fn schema_key(subject: &str, version: i32) -> String {
    format!(
        r#"{{"keytype":"SCHEMA","subject":{},"version":{version},"magic":1}}"#,
        json!(subject)
    )
}

fn schema_record(version: &RegisteredSchema) -> (String, Option<String>) {
    // An import cannot keep the time. Without it, equal registries have equal exports.
    let value = json!(RegisteredSchema {
        ts: None,
        ..version.clone()
    });
    (
        schema_key(&version.subject, version.version),
        Some(value.to_string()),
    )
}

fn setting_record(keytype: &str, scope: &str, mut value: Value) -> (String, Option<String>) {
    let subject = json!(Some(scope).filter(|it| !it.is_empty()));
    let key = format!(r#"{{"keytype":"{keytype}","subject":{subject},"magic":0}}"#);
    if !subject.is_null() {
        value["subject"] = subject;
    }
    (key, Some(value.to_string()))
}

/// Iterates over the keys and values that re-create a catalog.
pub(super) fn of_catalog(catalog: &Catalog) -> impl Iterator<Item = (String, Option<String>)> {
    let highest = catalog.highest_ids();
    let unused = catalog
        .last_ids
        .iter()
        .filter(move |(context, id)| highest.get(context.as_str()) < Some(*id));
    let placeholders = unused.flat_map(|(context, id)| {
        let placeholder = RegisteredSchema {
            subject: qualify(context, PLACEHOLDER_SUBJECT),
            version: 1,
            id: *id,
            schema: PLACEHOLDER_SCHEMA.to_owned(),
            deleted: true,
            ..RegisteredSchema::default()
        };
        [
            schema_record(&placeholder),
            (schema_key(&placeholder.subject, 1), None),
        ]
    });
    let versions = catalog
        .in_reference_order(catalog.versions.values())
        .into_iter()
        .map(schema_record);
    let configs = catalog
        .configs
        .iter()
        .map(|(scope, it)| setting_record("CONFIG", scope, json!(it)));
    let modes = catalog
        .modes
        .iter()
        .map(|(scope, it)| setting_record("MODE", scope, json!({ "mode": it })));
    versions.chain(placeholders).chain(configs).chain(modes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replay(
        records: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<(Catalog, Vec<Problem>), String> {
        let mut replay = Replay::default();
        for (offset, (key, value)) in (0..).zip(records) {
            let value = value.as_deref().map(str::as_bytes);
            replay.apply(Some(key.as_bytes()), value, Some(offset), || {
                offset.to_string()
            });
        }
        replay.finish()
    }

    fn record(key: Value, value: Value) -> (String, Option<String>) {
        (
            key.to_string(),
            (!value.is_null()).then(|| value.to_string()),
        )
    }

    fn schema(subject: &str, version: i32, id: i32) -> (String, Option<String>) {
        let value = json!({"id": id, "schema": " \"int\"", "references": null, "deleted": false, "md5": "x"});
        (schema_key(subject, version), Some(value.to_string()))
    }

    #[test]
    fn deletions_and_tombstones_are_applied_and_the_result_survives_an_export() {
        let (catalog, problems) = replay([
            schema("a", 1, 1),
            schema("a", 2, 2),
            schema("b", 1, 3),
            schema(":.eu:c", 1, 7),
            record(
                json!({"keytype": "DELETE_SUBJECT", "subject": "a"}),
                json!({"version": 1}),
            ),
            record(
                json!({"keytype": "DELETE_SUBJECT", "subject": "b"}),
                json!({"subject": "b"}),
            ),
            record(
                json!({"keytype": "CLEAR_SUBJECT", "subject": "b"}),
                json!({"subject": "b"}),
            ),
            record(
                json!({"magic": 1, "version": 1, "subject": ":.eu:c", "keytype": "SCHEMA"}),
                Value::Null,
            ),
            record(
                json!({"keytype": "CONFIG"}),
                json!({"compatibilityLevel": "FULL", "alias": null, "ts": 1}),
            ),
            record(
                json!({"keytype": "CONFIG", "subject": "a"}),
                json!({"compatibilityLevel": "NONE"}),
            ),
            record(json!({"keytype": "CONFIG", "subject": "a"}), Value::Null),
            record(
                json!({"keytype": "MODE", "subject": "a"}),
                json!({"mode": "READONLY"}),
            ),
            record(json!({"keytype": "NOOP"}), Value::Null),
        ])
        .unwrap();
        assert_eq!(problems, []);
        let versions: Vec<_> = catalog
            .versions
            .values()
            .map(|it| (it.id, it.deleted))
            .collect();
        assert_eq!(versions, [(1, true), (2, false)]);
        assert_eq!(
            json!([catalog.configs, catalog.modes, catalog.last_ids]),
            json!([{"": {"compatibilityLevel": "FULL"}}, {"a": "READONLY"}, {".": 3, ".eu": 7}])
        );
        assert_eq!(replay(of_catalog(&catalog)).unwrap().0, catalog);
    }

    #[test]
    fn unreadable_records_are_reported_and_the_others_are_kept() {
        let (catalog, problems) = replay([
            ("order-1".to_owned(), None),
            (schema_key("a", 1), Some("{".to_owned())),
            (schema_key("a", 1), Some("{}".to_owned())),
            record(json!({"keytype": "OTHER"}), json!({})),
            schema("a", 2, 2),
        ])
        .unwrap();
        let places: Vec<_> = problems.iter().map(|it| &it.what).collect();
        assert_eq!(places, ["0", "1", "2", "3"]);
        assert_eq!(catalog.versions.len(), 1);
    }

    #[test]
    fn redpandas_values_count_only_at_their_offsets_and_its_tombstones_anywhere() {
        let key = |version, seq| json!({"keytype": "SCHEMA", "subject": "a", "version": version, "seq": seq, "node": 0});
        let value = |id| json!({"id": id, "schema": "\"int\""});
        let records = [
            record(key(1, 0), value(1)),
            record(key(1, 0), value(2)),
            record(key(2, 2), value(3)),
            record(key(2, 2), Value::Null),
        ];
        let (catalog, _) = replay(records.clone()).unwrap();
        assert_eq!(
            catalog
                .versions
                .values()
                .map(|it| it.id)
                .collect::<Vec<_>>(),
            [1]
        );
        assert!(
            replay(records.into_iter().skip(2))
                .unwrap_err()
                .contains("original topic")
        );
    }
}

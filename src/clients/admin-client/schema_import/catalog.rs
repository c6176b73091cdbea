//! The whole content of a registry, as `export` and `import` hold it in memory.

use std::collections::{BTreeMap, BTreeSet};

use ottla_state::schemas::names::{context_of, qualify};
use serde_json::{Map, Value, json};

use crate::registry::RegisteredSchema;

/// The scope whose settings apply to all contexts.
pub const GLOBAL_SCOPE: &str = ":.__GLOBAL:";
/// The API cannot set a context's id counter. To raise it, this schema is imported with the highest
/// id under [`PLACEHOLDER_SUBJECT`], and then deleted permanently.
pub const PLACEHOLDER_SCHEMA: &str = r#"{"type":"record","name":"ReservedId","fields":[]}"#;
/// The subject of [`PLACEHOLDER_SCHEMA`].
pub const PLACEHOLDER_SUBJECT: &str = "__ottla_reserved_id";

/// The fields of a config. Other registries store further fields with them, such as the subject.
const CONFIG_FIELDS: [&str; 12] = [
    "alias",
    "compatibilityGroup",
    "compatibilityLevel",
    "compatibilityPolicy",
    "defaultMetadata",
    "defaultRuleSet",
    "normalize",
    "overrideMetadata",
    "overrideRuleSet",
    "validateFields",
    "validateNewSchemas",
    "validateRules",
];

/// A subject with its context, and a version number.
pub type VersionKey = (String, i32);
/// A scope's config, as the REST API returns it.
pub type Config = Map<String, Value>;

/// A scope is a subject, a context (`:.name:`), or empty for the default context.
#[derive(Debug, Default, PartialEq, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Catalog {
    /// All versions, including soft-deleted ones.
    #[serde(skip)]
    pub versions: BTreeMap<VersionKey, RegisteredSchema>,
    /// The scopes' own configs.
    pub configs: BTreeMap<String, Config>,
    /// The scopes' own modes.
    pub modes: BTreeMap<String, String>,
    /// The highest id that each context has ever had, even if that schema no longer exists.
    pub last_ids: BTreeMap<String, i32>,
}

/// Something that cannot be imported.
#[derive(Clone, Debug, PartialEq, serde::Serialize)]
pub struct Problem {
    /// The version or setting.
    pub what: String,
    /// Why it cannot be imported.
    pub reason: String,
}

impl Problem {
    /// Creates a problem with a version.
    pub fn of_version(version: &RegisteredSchema, reason: String) -> Self {
        let what = format!(
            "version {} of subject {} (id {})",
            version.version, version.subject, version.id
        );
        Self { what, reason }
    }

    /// Creates a problem with a scope's `config` or `mode`.
    pub fn of_setting(kind: &str, scope: &str, reason: String) -> Self {
        Self {
            what: format!("the {kind} of {}", describe_scope(scope)),
            reason,
        }
    }
}

/// Names a scope in a message.
pub fn describe_scope(scope: &str) -> String {
    match scope {
        "" => "the default context".to_owned(),
        _ if scope == context_scope(scope) => format!("context {}", context_of(scope)),
        _ => format!("subject {scope}"),
    }
}

/// Returns the scope of the context that a subject is in.
pub fn context_scope(subject: &str) -> String {
    qualify(context_of(subject), "")
}

/// Returns a version's key in a [`Catalog`].
pub fn key_of(version: &RegisteredSchema) -> VersionKey {
    (version.subject.clone(), version.version)
}

/// Iterates over the versions that a version refers to.
pub fn referenced(version: &RegisteredSchema) -> impl Iterator<Item = VersionKey> {
    let references = version.references.iter().flatten();
    references.map(|it| {
        (
            qualify(context_of(&version.subject), &it.subject),
            it.version,
        )
    })
}

/// Removes the null and empty members of all objects, which registries differ in writing.
fn remove_empty(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.values_mut().for_each(remove_empty);
            members.retain(|_, it| ![Value::Null, json!([]), json!({})].contains(it));
        }
        Value::Array(items) => items.iter_mut().for_each(remove_empty),
        _ => {}
    }
}

impl Catalog {
    /// Adds a version, and records its id as used.
    pub fn insert(&mut self, version: RegisteredSchema) {
        self.raise_last_id(context_of(&version.subject), version.id);
        self.versions.insert(key_of(&version), version);
    }

    /// Records that a context has used an id.
    pub fn raise_last_id(&mut self, context: &str, id: i32) {
        let last = self.last_ids.entry(context.to_owned()).or_default();
        *last = id.max(*last);
    }

    /// Replaces a scope's config. A config without known fields is removed.
    pub fn set_config(&mut self, scope: String, mut config: Config) {
        if let Some(level) = config.remove("compatibility") {
            config.entry("compatibilityLevel").or_insert(level);
        }
        config.retain(|name, value| CONFIG_FIELDS.contains(&name.as_str()) && !value.is_null());
        config.values_mut().for_each(remove_empty);
        match config.is_empty() {
            true => self.configs.remove(&scope),
            false => self.configs.insert(scope, config),
        };
    }

    /// Returns the highest id among the versions of each context.
    pub fn highest_ids(&self) -> BTreeMap<&str, i32> {
        let mut highest = BTreeMap::new();
        for version in self.versions.values() {
            let id = highest
                .entry(context_of(&version.subject))
                .or_insert(version.id);
            *id = version.id.max(*id);
        }
        highest
    }

    /// Returns the versions in the given order, except that each comes after those it refers to.
    /// References that are missing or form a cycle are left for the target to reject.
    pub fn in_reference_order<'a>(
        &'a self,
        versions: impl IntoIterator<Item = &'a RegisteredSchema>,
    ) -> Vec<&'a RegisteredSchema> {
        let (mut ordered, mut seen) = (Vec::new(), BTreeSet::new());
        // A chain of references may be too long for recursion.
        let mut path = Vec::new();
        for first in versions {
            let mut next = Some(first);
            loop {
                if let Some(version) = next.filter(|it| seen.insert((&it.subject, it.version))) {
                    path.push((version, referenced(version)));
                }
                let Some((version, references)) = path.last_mut() else {
                    break;
                };
                next = references.find_map(|key| self.versions.get(&key));
                if next.is_none() {
                    ordered.push(*version);
                    path.pop();
                }
            }
        }
        ordered
    }
}

#[cfg(test)]
mod tests {
    use crate::registry::Reference;

    use super::*;

    fn version(subject: &str, referenced: &[&str]) -> RegisteredSchema {
        let reference = |it: &&str| Reference {
            name: String::new(),
            subject: (*it).to_owned(),
            version: 1,
        };
        RegisteredSchema {
            subject: subject.to_owned(),
            version: 1,
            references: Some(referenced.iter().map(reference).collect()),
            ..RegisteredSchema::default()
        }
    }

    #[test]
    fn each_version_follows_its_references_once_in_spite_of_cycles_and_gaps() {
        let mut catalog = Catalog::default();
        catalog.insert(version(":.eu:a", &["b", ":.:c"]));
        catalog.insert(version(":.eu:b", &["gone", ":.:c"]));
        catalog.insert(version("c", &[]));
        catalog.insert(version("x", &["y"]));
        catalog.insert(version("y", &["x", "y"]));
        let ordered = catalog.in_reference_order(catalog.versions.values());
        let subjects: Vec<_> = ordered.iter().map(|it| &it.subject).collect();
        assert_eq!(subjects, ["c", ":.eu:b", ":.eu:a", "y", "x"]);
    }

    #[test]
    fn a_long_chain_of_references_does_not_overflow_the_stack() {
        let mut catalog = Catalog::default();
        for number in 0..50_000 {
            catalog.insert(version(&number.to_string(), &[&(number + 1).to_string()]));
        }
        let ordered = catalog.in_reference_order(catalog.versions.values());
        assert_eq!((ordered.len(), &*ordered[0].subject), (50_000, "49999"));
    }
}

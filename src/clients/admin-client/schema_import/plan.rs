//! Compares the source of an import with its target, and decides what to change.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ottla_state::schemas::names::{context_of, qualify, split};
use serde_json::{Value, json};

use super::catalog::{
    Catalog, GLOBAL_SCOPE, PLACEHOLDER_SUBJECT, Problem, VersionKey, context_scope, key_of,
    referenced,
};
use super::download::is_default;
use crate::registry::RegisteredSchema;

/// The mode in which a registry accepts given ids.
pub const IMPORT: &str = "IMPORT";
const READ_ONLY_OVERRIDE: &str = "READONLY_OVERRIDE";

/// What an import changes, and what it cannot.
#[derive(Debug, Default)]
pub struct Plan<'a> {
    /// The versions to add, each after those that it refers to.
    pub additions: Vec<&'a RegisteredSchema>,
    /// The versions to soft-delete afterward, each before those that it refers to.
    pub deletions: Vec<&'a RegisteredSchema>,
    /// The number of versions that the target already has.
    pub unchanged: usize,
    /// The scopes that get the source's config.
    pub configs: Vec<&'a str>,
    /// The contexts whose id counter must be raised, each with the source's highest id.
    pub last_ids: BTreeMap<&'a str, i32>,
    /// The placeholder subjects that an interrupted import left in the target.
    pub placeholders: BTreeSet<&'a str>,
    /// The scopes that are in IMPORT mode during the import.
    pub unlocked: BTreeSet<String>,
    /// The mode that each of these scopes has afterward. `None` removes its own mode.
    pub final_modes: BTreeMap<String, Option<&'a str>>,
    /// The versions that conflict with the target. They are never imported, because the target's
    /// records may depend on what it has.
    pub skipped: Vec<Problem>,
    /// The settings that conflict with the target, and that `--force` overrides.
    pub overridden: Vec<Problem>,
}

/// Returns the texts in a version's metadata and rules. Registries differ in which empty and default
/// values they store, so those are left out.
fn extras(version: &RegisteredSchema) -> BTreeSet<String> {
    let mut pending: Vec<_> = [&version.metadata, &version.rule_set]
        .into_iter()
        .flatten()
        .map(|it| (String::new(), it))
        .collect();
    let mut found = BTreeSet::new();
    while let Some((path, value)) = pending.pop() {
        match value {
            Value::Object(members) => pending.extend(
                members
                    .iter()
                    .map(|(name, it)| (format!("{path}/{name}"), it)),
            ),
            Value::Array(items) => pending.extend(items.iter().map(|it| (path.clone(), it))),
            other => {
                let text = other
                    .as_str()
                    .map_or_else(|| other.to_string(), str::to_owned);
                if !["", "null", "false", "TRANSFORM", "WRITEREAD"].contains(&text.as_str()) {
                    found.insert(format!("{path}={text}"));
                }
            }
        }
    }
    found
}

/// Returns whether two versions have the same schema.
fn is_same(source: &RegisteredSchema, target: &RegisteredSchema) -> bool {
    // The registry stores a serialized descriptor as text, and the latest version as a number.
    let is_descriptor = source.schema_type() == "PROTOBUF" && !source.schema.contains([' ', ';']);
    let [ours, theirs] = [source, target].map(|it| it.references.as_deref().unwrap_or_default());
    let mut references = ours.iter().zip(theirs);
    source.schema_type() == target.schema_type()
        && (source.schema == target.schema || is_descriptor)
        && source
            .guid
            .iter()
            .all(|guid| target.guid.iter().all(|it| it == guid))
        && extras(source) == extras(target)
        && ours.len() == theirs.len()
        && references.all(|(a, b)| {
            a.name == b.name && a.subject == b.subject && [b.version, -1].contains(&a.version)
        })
}

fn is_read_only(mode: &str) -> bool {
    mode.starts_with("READONLY")
}

/// Returns the mode that a scope had before any import. IMPORT is left by one that was killed.
pub fn original_mode<'a>(target: &'a Catalog, scope: &str) -> Option<&'a str> {
    target
        .modes
        .get(scope)
        .map(String::as_str)
        .filter(|it| *it != IMPORT)
}

impl<'a> Plan<'a> {
    /// Compares two registries.
    pub fn new(source: &'a Catalog, target: &'a Catalog) -> Self {
        let mut plan = Self::default();
        plan.compare_versions(source, target);
        for (context, id) in &source.last_ids {
            if target.last_ids.get(context).unwrap_or(&0) < id {
                plan.last_ids.insert(context, *id);
            }
        }
        for (scope, config) in &source.configs {
            let existing = target.configs.get(scope);
            if existing == Some(config) {
                continue;
            }
            plan.configs.push(scope);
            if let Some(existing) = existing.filter(|it| !(scope.is_empty() && is_default(it))) {
                let reason = format!(
                    "the target has {}, and the source has {}",
                    json!(existing),
                    json!(config)
                );
                plan.overridden
                    .push(Problem::of_setting("config", scope, reason));
            }
        }
        plan.choose_modes(source, target);
        plan
    }

    fn compare_versions(&mut self, source: &'a Catalog, target: &'a Catalog) {
        let mut ids = BTreeMap::new();
        for version in target.versions.values() {
            if split(&version.subject).1 == PLACEHOLDER_SUBJECT {
                self.placeholders.insert(&version.subject);
            } else {
                ids.insert((context_of(&version.subject), version.id), version);
            }
        }

        // The highest id goes first, so that clients cannot take one of the source's ids after an
        // interrupted import.
        let mut versions: Vec<_> = source.versions.values().collect();
        versions.retain(|it| split(&it.subject).1 != PLACEHOLDER_SUBJECT);
        versions.sort_by_key(|it| Reverse(it.id));
        let mut different = BTreeSet::<VersionKey>::new();
        for version in source.in_reference_order(versions) {
            let existing = target.versions.get(&key_of(version));
            let holder = ids.get(&(context_of(&version.subject), version.id));
            let is_alias = || {
                target
                    .configs
                    .get(&version.subject)
                    .is_some_and(|it| it.get("alias").is_some_and(|it| it != ""))
            };
            let conflict = match (existing, holder) {
                (Some(it), _) if it.id != version.id => Some(format!("in the target, this version has id {}", it.id)),
                (_, Some(it)) if !is_same(version, it) => Some(format!(
                    "in the target, this id belongs to another schema: version {} of subject {}",
                    it.version, it.subject
                )),
                (None, _) if is_alias() => Some("in the target, this subject is an alias".to_owned()),
                _ => referenced(version).find(|it| different.contains(it)).map(|(subject, number)| {
                    format!("it refers to version {number} of subject {subject}, which conflicts with the target")
                }),
            };
            if let Some(reason) = conflict {
                different.insert(key_of(version));
                self.skipped.push(Problem::of_version(version, reason));
                continue;
            }

            match existing.map(|it| it.deleted) {
                None => self.additions.push(version),
                Some(true) if !version.deleted => {
                    let reason = "in the target, this version is soft-deleted".to_owned();
                    self.skipped.push(Problem::of_version(version, reason));
                }
                Some(is_deleted) => self.unchanged += usize::from(is_deleted == version.deleted),
            }
            if version.deleted && !existing.is_some_and(|it| it.deleted) {
                self.deletions.push(version);
            }
        }
        self.deletions.reverse();
    }

    fn choose_modes(&mut self, source: &'a Catalog, target: &'a Catalog) {
        let changed = self
            .additions
            .iter()
            .chain(&self.deletions)
            .map(|it| it.subject.clone());
        let placeholders = self
            .last_ids
            .keys()
            .map(|it| qualify(it, PLACEHOLDER_SUBJECT));
        let subjects = changed
            .chain(placeholders)
            .chain(self.placeholders.iter().map(|it| (*it).to_owned()));
        let configured = self.configs.iter().map(|it| ((*it).to_owned(), false));
        let scopes: BTreeSet<_> = subjects.map(|it| (it, true)).chain(configured).collect();

        let mut read_only = BTreeSet::new();
        for (scope, needs_import_mode) in scopes {
            let chain = [
                scope.clone(),
                context_scope(&scope),
                GLOBAL_SCOPE.to_owned(),
            ];
            let modes = || {
                chain
                    .iter()
                    .filter_map(|it| Some((it, target.modes.get(it)?.as_str())))
            };
            let deciding = modes()
                .find(|it| it.1 == READ_ONLY_OVERRIDE)
                .or_else(|| modes().next());
            let locked = deciding.filter(|it| is_read_only(it.1));
            read_only.extend(locked.map(|it| it.0.clone()));
            if needs_import_mode || locked.is_some() {
                // The whole context is in IMPORT mode, because all its subjects share the ids.
                self.unlocked.insert(context_scope(&scope));
                let overriding = modes().filter(|it| *it.0 == scope || it.1 == READ_ONLY_OVERRIDE);
                self.unlocked.extend(overriding.map(|it| it.0.clone()));
            }
        }

        let mut scopes = self.unlocked.clone();
        scopes.extend(source.modes.keys().cloned());
        let in_source = |scope: &str| {
            let first = source.versions.range((scope.to_owned(), 0)..).next();
            let is_context =
                scope == context_scope(scope) && source.last_ids.contains_key(context_of(scope));
            is_context
                || first.is_some_and(|it| it.0.0 == scope)
                || source.configs.contains_key(scope)
        };
        scopes.extend(
            target
                .modes
                .iter()
                .filter(|it| it.1 == IMPORT && in_source(it.0))
                .map(|it| it.0.clone()),
        );
        scopes.extend(read_only.iter().cloned());
        for scope in scopes {
            let (wanted, original) = (
                source.modes.get(&scope).map(String::as_str),
                original_mode(target, &scope),
            );
            // A read-only mode that the source has too is no conflict: an earlier import copied it.
            if let Some(original) = original.filter(|it| is_read_only(it) && wanted != Some(it))
                && (wanted.is_some() || read_only.contains(&scope))
            {
                self.overridden.push(Problem::of_setting(
                    "mode",
                    &scope,
                    format!("in the target, it is {original}"),
                ));
            }
            let mode = wanted.or(original);
            if self.unlocked.contains(&scope)
                || mode != target.modes.get(&scope).map(String::as_str)
            {
                self.final_modes.insert(scope, mode);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::registry::Reference;

    use super::*;

    fn version(subject: &str, id: i32, text: &str) -> RegisteredSchema {
        RegisteredSchema {
            subject: subject.to_owned(),
            version: 1,
            id,
            schema: text.to_owned(),
            ..RegisteredSchema::default()
        }
    }

    fn catalog(versions: &[RegisteredSchema], modes: &[(&str, &str)]) -> Catalog {
        let mut catalog = Catalog::default();
        versions.iter().for_each(|it| catalog.insert(it.clone()));
        catalog.modes = modes
            .iter()
            .map(|it| (it.0.to_owned(), it.1.to_owned()))
            .collect();
        catalog
    }

    #[test]
    fn a_conflict_also_skips_the_versions_that_refer_to_it() {
        let references = Some(vec![Reference {
            name: "A".to_owned(),
            subject: "a".to_owned(),
            version: 1,
        }]);
        let referrer = RegisteredSchema {
            references,
            ..version("b", 2, "B")
        };
        let source = catalog(
            &[
                version("a", 1, "A"),
                referrer,
                version("c", 3, "C"),
                version(":.eu:d", 1, "D"),
            ],
            &[],
        );
        let target = catalog(&[version("other", 1, "X")], &[]);
        let plan = Plan::new(&source, &target);
        assert_eq!(
            plan.additions
                .iter()
                .map(|it| &it.subject)
                .collect::<Vec<_>>(),
            ["c", ":.eu:d"]
        );
        assert!(
            plan.skipped[0].reason.contains("subject other")
                && plan.skipped[1].reason.contains("refers to")
        );
        assert_eq!(json!(plan.final_modes), json!({"": null, ":.eu:": null}));
    }

    #[test]
    fn versions_with_other_rules_or_another_guid_are_not_the_same() {
        let with = |rule_set, guid: &str| RegisteredSchema {
            rule_set,
            guid: Some(guid.to_owned()),
            ..version("a", 1, "x")
        };
        let sparse = json!({ "domainRules": [{ "name": "encrypt" }] });
        let full = json!({ "domainRules": [{ "name": "encrypt", "disabled": false }], "migrationRules": [] });
        assert!(is_same(
            &with(Some(sparse.clone()), "1"),
            &with(Some(full), "1")
        ));
        assert!(!is_same(&with(Some(sparse), "1"), &with(None, "1")));
        assert!(!is_same(&with(None, "1"), &with(None, "2")));
    }

    #[test]
    fn a_repeated_import_finishes_deletions_and_leaves_import_mode() {
        let source = catalog(
            &[RegisteredSchema {
                deleted: true,
                ..version("a", 1, "A")
            }],
            &[],
        );
        let killed = catalog(
            &[version("a", 1, "A"), version(PLACEHOLDER_SUBJECT, 9, "P")],
            &[("", IMPORT)],
        );
        let plan = Plan::new(&source, &killed);
        assert_eq!(
            (
                plan.additions.len(),
                plan.deletions.len(),
                plan.placeholders.len()
            ),
            (0, 1, 1)
        );
        assert_eq!(json!(plan.final_modes), json!({"": null}));

        let plan = Plan::new(&source, &source);
        assert!(plan.unlocked.is_empty() && plan.final_modes.is_empty() && plan.unchanged == 1);
    }

    #[test]
    fn a_read_only_target_is_a_conflict_unless_the_source_has_the_same_mode() {
        let versions = [version("a", 1, "A")];
        for scope in ["", "a", GLOBAL_SCOPE] {
            let modes = [(scope, READ_ONLY_OVERRIDE)];
            let target = catalog(&[], &modes);
            for (source, conflicts) in [
                (catalog(&versions, &[]), 1),
                (catalog(&versions, &modes), 0),
            ] {
                let plan = Plan::new(&source, &target);
                assert_eq!(plan.overridden.len(), conflicts, "{scope}");
                assert!(plan.unlocked.contains(scope));
                assert_eq!(plan.final_modes[scope], Some(READ_ONLY_OVERRIDE));
            }
        }
    }
}

//! Reads the whole content of a registry through its REST API. Registries differ in which paths and
//! parameters they support, so most requests have a fallback.

use std::collections::{BTreeMap, BTreeSet};

use ottla_state::schemas::names::{DEFAULT_CONTEXT, context_of, qualify};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::catalog::{Catalog, Config, GLOBAL_SCOPE, VersionKey, key_of};
use crate::registry::{self, RegisteredSchema, Registry, RegistryError, call, escape};
use crate::registry::{if_found, settings_path};

/// The number of versions per request. Confluent's registry allows 1,000.
const PAGE_MAX: usize = 1_000;
/// Pages overlap by one entry, so smaller pages would hardly advance.
const PAGE_MIN: usize = 10;
/// How often a listing goes back because entries were removed from earlier pages.
const SETBACKS_MAX: u32 = 20;
const CONFLICT: u32 = 409;
const UNSUPPORTED: u32 = 501;

/// An entry of `/schemas`. Older registries do not report whether it is soft-deleted.
#[derive(Deserialize)]
pub struct Listed {
    deleted: Option<bool>,
    #[serde(flatten)]
    schema: RegisteredSchema,
}

impl Listed {
    /// Returns the version, as not deleted if the registry did not say.
    pub fn into_schema(self) -> RegisteredSchema {
        RegisteredSchema {
            deleted: self.deleted == Some(true),
            ..self.schema
        }
    }
}

fn is_unsupported(error: &RegistryError) -> bool {
    matches!(
        error,
        RegistryError::Api {
            status: 404 | 405 | 501,
            ..
        }
    )
}

/// Returns the response, or `None` if the registry does not have the path or the resource.
async fn get_optional<T: DeserializeOwned>(
    registry: &mut dyn Registry,
    target: &str,
) -> Result<Option<T>, RegistryError> {
    match call(registry, "GET", target, None).await {
        Err(error) if is_unsupported(&error) => Ok(None),
        other => other.map(Some),
    }
}

/// Reads all pages of `/schemas`. Misses no version that exists during the whole listing.
pub async fn schemas(
    registry: &mut dyn Registry,
    query: &str,
) -> Result<BTreeMap<VersionKey, Listed>, RegistryError> {
    let (mut found, mut offset, mut limit) = (BTreeMap::new(), 0_usize, PAGE_MAX);
    let (mut previous_first, mut setbacks) = (None, 0_u32);
    loop {
        let target = format!("/schemas?{query}&offset={offset}&limit={limit}");
        let page: Vec<Listed> = match call(registry, "GET", &target, None).await {
            Ok(page) => page,
            // A page of large schemas may exceed a limit on size or time.
            Err(
                RegistryError::Api {
                    status: 408 | 413 | 422 | 500 | 504,
                    ..
                }
                | RegistryError::Failed(_),
            ) if limit > PAGE_MIN => {
                limit /= 10;
                continue;
            }
            Err(error) => return Err(error),
        };

        // Each page starts with the last entry of the one before. If that entry is a new one, a
        // deletion has moved unread entries to the earlier pages.
        let first = page.first().map(|it| key_of(&it.schema));
        if offset > 0 && !first.as_ref().is_some_and(|it| found.contains_key(it)) {
            setbacks += 1;
            if setbacks > SETBACKS_MAX {
                let why =
                    "The schema registry keeps changing while it is being read. Try again later.";
                return Err(RegistryError::new(CONFLICT, why));
            }
            (offset, previous_first) = (offset.saturating_sub(limit << setbacks.min(10)), None);
            continue;
        }

        // A registry that ignores the offset returns the same page again.
        if first == previous_first && page.len() == limit {
            return Err(RegistryError::new(
                UNSUPPORTED,
                "The schema registry cannot list its schemas in pages.",
            ));
        }
        let is_last = page.len() <= 1 || first == previous_first;
        (offset, previous_first) = (offset + page.len().saturating_sub(1), first);
        found.extend(page.into_iter().map(|it| (key_of(&it.schema), it)));
        if is_last {
            return Ok(found);
        }
    }
}

/// Returns everything in the registry that the client may read.
pub async fn catalog(registry: &mut dyn Registry) -> Result<Catalog, RegistryError> {
    let contexts: Option<Vec<String>> = get_optional(registry, "/contexts").await?;
    // A registry without contexts would take the wildcard for the start of a subject.
    let has_named = contexts.iter().flatten().any(|it| it != DEFAULT_CONTEXT);
    let prefix = if has_named {
        "&subjectPrefix=%3A%2A%3A"
    } else {
        ""
    };
    let versions = match all_versions(registry, prefix).await {
        Err(error) if is_unsupported(&error) => versions_by_subject(registry, prefix).await?,
        versions => versions?,
    };

    // Only Ottla can list its settings, including those of subjects without versions.
    let listed = match call::<Catalog>(registry, "GET", "/v1/settings", None).await {
        Err(error) if error.is_retriable() => return Err(error),
        listed => listed.ok(),
    };
    let has_settings = listed.is_some();
    let mut catalog = listed.unwrap_or_default();
    for (scope, config) in std::mem::take(&mut catalog.configs) {
        catalog.set_config(scope, config);
    }
    versions
        .into_iter()
        .for_each(|version| catalog.insert(version));
    if !has_settings {
        read_settings(registry, &mut catalog, contexts.as_deref()).await?;
        read_last_ids(registry, &mut catalog).await?;
    }
    Ok(catalog)
}

async fn all_versions(
    registry: &mut dyn Registry,
    prefix: &str,
) -> Result<Vec<RegisteredSchema>, RegistryError> {
    let mut all = schemas(registry, &format!("deleted=true{prefix}")).await?;
    if all.values().any(|it| it.deleted.is_none()) {
        all.values_mut().for_each(|it| it.deleted = Some(true));
        all.extend(schemas(registry, &format!("deleted=false{prefix}")).await?);
    }
    Ok(all.into_values().map(Listed::into_schema).collect())
}

async fn versions_by_subject(
    registry: &mut dyn Registry,
    prefix: &str,
) -> Result<Vec<RegisteredSchema>, RegistryError> {
    let subjects: Vec<String> = call(
        registry,
        "GET",
        &format!("/subjects?deleted=true{prefix}"),
        None,
    )
    .await?;
    let mut found = Vec::new();
    for subject in subjects {
        let target = format!("/subjects/{}/versions", escape(&subject));
        let all: Option<BTreeSet<i32>> =
            if_found(call(registry, "GET", &format!("{target}?deleted=true"), None).await)?;
        let active: BTreeSet<i32> =
            if_found(call(registry, "GET", &target, None).await)?.unwrap_or_default();
        for number in all.unwrap_or_default().union(&active) {
            let version = registry::version(registry, &subject, &number.to_string(), true).await?;
            found.push(RegisteredSchema {
                deleted: !active.contains(number),
                ..version
            });
        }
    }
    Ok(found)
}

async fn read_settings(
    registry: &mut dyn Registry,
    catalog: &mut Catalog,
    contexts: Option<&[String]>,
) -> Result<(), RegistryError> {
    let mut scopes = BTreeSet::from([String::new()]);
    scopes.extend(contexts.map(|_| GLOBAL_SCOPE.to_owned()));
    scopes.extend(contexts.into_iter().flatten().map(|it| qualify(it, "")));
    scopes.extend(catalog.versions.keys().map(|it| it.0.clone()));
    for scope in scopes {
        let is_global = scope == GLOBAL_SCOPE;
        let mut get =
            async |kind| match get_optional::<Config>(registry, &settings_path(kind, &scope)).await
            {
                // Older registries reject this scope's name.
                Err(error) if is_global && !error.is_retriable() => Ok(Config::new()),
                found => found.map(Option::unwrap_or_default),
            };
        let (config, mode) = (get("config").await?, get("mode").await?);

        // These two scopes report the defaults if they have no settings of their own.
        let mode = mode.get("mode").and_then(Value::as_str);
        if let Some(mode) = mode.filter(|it| *it != "READWRITE" || !(is_global || scope.is_empty()))
        {
            catalog.modes.insert(scope.clone(), mode.to_owned());
        }
        if !(is_global && is_default(&config)) {
            catalog.set_config(scope, config);
        }
    }
    Ok(())
}

/// Returns whether a config has only the level that registries have by default.
pub fn is_default(config: &Config) -> bool {
    config
        .iter()
        .all(|(name, value)| name == "compatibilityLevel" && value == "BACKWARD")
}

/// Asks for the highest id of each context, because records may have ids of deleted schemas.
async fn read_last_ids(
    registry: &mut dyn Registry,
    catalog: &mut Catalog,
) -> Result<(), RegistryError> {
    #[derive(Deserialize)]
    struct Response {
        #[serde(rename = "maxId")]
        max_id: Option<i32>,
    }
    let versions = catalog.versions.values().filter(|it| !it.deleted);
    let one_of_each = catalog.versions.values().chain(versions).map(|it| {
        (
            context_of(&it.subject).to_owned(),
            (it.id, escape(&it.subject)),
        )
    });
    for (context, (id, subject)) in one_of_each.collect::<BTreeMap<_, _>>() {
        let target = format!("/schemas/ids/{id}?fetchMaxId=true&subject={subject}");
        if let Some(Response { max_id: Some(id) }) = get_optional(registry, &target).await? {
            catalog.raise_last_id(&context, id);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_net::BoxFuture;
    use serde_json::json;

    use super::*;

    /// A registry whose responses a function gives. `None` stands for status 404.
    struct Fake<F>(F);

    impl<F: FnMut(&str) -> Option<Value> + Send> Registry for Fake<F> {
        fn send<'a>(
            &'a mut self,
            _: &'a str,
            target: &'a str,
            _: Bytes,
        ) -> BoxFuture<'a, Result<(u16, Bytes), RegistryError>> {
            let response =
                self.0(target).map_or((404, Bytes::new()), |it| (200, it.to_string().into()));
            Box::pin(async { Ok(response) })
        }
    }

    fn entry(version: i32) -> Value {
        json!({"subject": "s", "version": version, "id": version, "schema": "\"int\""})
    }

    fn parameter(target: &str, name: &str) -> usize {
        let value = target.split('&').find_map(|it| it.strip_prefix(name));
        value.unwrap().parse().unwrap()
    }

    #[tokio::test]
    async fn paging_misses_nothing_if_pages_are_capped_or_earlier_entries_are_removed() {
        for (cap, removed) in [(1_000, 0), (7, 0), (1_000, 1), (1_000, 300), (7, 5)] {
            let (mut all, mut requests) = ((1..=2_500).collect::<Vec<_>>(), 0);
            let mut registry = Fake(|target: &str| {
                requests += 1;
                if requests == 3 {
                    all.drain(..removed);
                }
                let page = all.iter().skip(parameter(target, "offset="));
                Some(
                    page.take(parameter(target, "limit=").min(cap))
                        .copied()
                        .map(entry)
                        .collect(),
                )
            });
            assert_eq!(
                schemas(&mut registry, "").await.unwrap().len(),
                2_500,
                "{cap} {removed}"
            );
        }
    }

    #[tokio::test]
    async fn a_registry_that_ignores_paging_and_omits_the_deleted_flag_is_read_whole() {
        let mut registry = Fake(|target: &str| match target.split('&').next().unwrap() {
            "/schemas?deleted=true" => Some(json!([entry(1), entry(2), entry(3)])),
            "/schemas?deleted=false" => Some(json!([entry(1), entry(3)])),
            "/schemas/ids/3?fetchMaxId=true" => Some(json!({"maxId": 9})),
            "/config" => Some(json!({"compatibilityLevel": "FULL"})),
            "/mode" => Some(json!({"mode": "READWRITE"})),
            "/mode/s" => Some(json!({"mode": "READONLY"})),
            _ => None,
        });
        let found = catalog(&mut registry).await.unwrap();
        let deleted: Vec<_> = found.versions.values().map(|it| it.deleted).collect();
        assert_eq!(deleted, [false, true, false]);
        assert_eq!(
            json!([found.configs, found.modes, found.last_ids]),
            json!([{"": {"compatibilityLevel": "FULL"}}, {"s": "READONLY"}, {".": 9}])
        );
    }

    #[tokio::test]
    async fn a_registry_without_the_list_of_schemas_is_read_subject_by_subject() {
        let mut registry = Fake(|target: &str| match target {
            "/subjects?deleted=true" => Some(json!(["s"])),
            "/subjects/s/versions?deleted=true" => Some(json!([1, 2])),
            "/subjects/s/versions" => Some(json!([2])),
            "/subjects/s/versions/1?deleted=true" => Some(entry(1)),
            "/subjects/s/versions/2?deleted=true" => Some(entry(2)),
            _ => None,
        });
        let found = catalog(&mut registry).await.unwrap();
        let versions: Vec<_> = found
            .versions
            .values()
            .map(|it| (it.id, it.deleted))
            .collect();
        assert_eq!(versions, [(1, true), (2, false)]);
        assert!(catalog(&mut Fake(|_: &str| None)).await.is_err());
    }
}

//! Repeats the import of the source's schema registry, and keeps this one read-only meanwhile.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use bytes::Bytes;
use ottla_admin_client::AdminError;
use ottla_admin_client::http_registry::HttpRegistry;
use ottla_admin_client::registry::{
    RegisteredSchema, Registry, RegistryError, call, escape, if_found, settings_path,
};
use ottla_admin_client::schema_import::catalog::{
    Catalog, GLOBAL_SCOPE, context_scope, describe_scope, key_of,
};
use ottla_admin_client::schema_import::plan::{IMPORT, Plan};
use ottla_admin_client::schema_import::{apply, download};
use ottla_base::namespace::tenant_of;
use ottla_net::BoxFuture;
use ottla_server::schemas::RegistryRequest;
use ottla_state::links::{Link, SchemaSync};
use ottla_state::schemas::names::{DEFAULT_CONTEXT, context_of};
use serde_json::Value;

use crate::environment::{Environment, SOURCE_TIMEOUT};
use crate::error::{Error, Result, refuse_any};

/// More ids than a source issues while it cannot be read.
const IDS_SKIPPED: i32 = 100_000;
const READ_ONLY: &str = "READONLY";

/// This cluster's registry, as a link uses it.
#[derive(Clone, Copy)]
struct Local<'a>(&'a Environment, &'a Link);

impl Registry for Local<'_> {
    fn send<'a>(
        &'a mut self,
        method: &'a str,
        target: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<(u16, Bytes), RegistryError>> {
        let context = &self.0.context;
        let (link, namespace) = (&self.1.name, &self.1.namespace);
        let mut principal = match namespace.as_str() {
            "" => context.security.principal(&format!("link/{link}")),
            _ => context
                .security
                .principal(&format!("link/{link}@{}", tenant_of(namespace)))
                .in_tenant(namespace),
        };
        principal.is_super = true;
        let request = RegistryRequest {
            principal,
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            listener: "link".to_owned(),
            method: method.to_owned(),
            target: target.to_owned(),
            body,
        };
        Box::pin(async move {
            let api = context.schemas.api.get().ok_or_else(|| {
                RegistryError::new(503, "this cluster's registry has not started")
            })?;
            Ok(api.handle(request).await)
        })
    }
}

impl apply::Observer for Local<'_> {
    fn next_step(&mut self) -> Result<(), AdminError> {
        self.0
            .context
            .controller
            .leads()
            .then_some(())
            .ok_or(AdminError::Stopped)
    }

    fn warn(&mut self, message: &str) {
        tracing::debug!(link = self.1.name, message);
    }
}

fn failed(error: impl ToString) -> Error {
    Error::unavailable(error.to_string())
}

async fn read_source(environment: &Environment, link: &Link) -> Result<Catalog> {
    let profile = environment
        .profiles
        .load(&link.name)
        .await
        .map_err(Error::refused)?
        .registry;
    let profile = profile.ok_or_else(|| {
        Error::refused(
            "the link's profile has no schema.registry.url: add it, or use --sync-schemas false",
        )
    })?;
    let opened =
        tokio::task::spawn_blocking(move || HttpRegistry::of_profile(&profile, SOURCE_TIMEOUT))
            .await;
    download::catalog(&mut opened.map_err(failed)?.map_err(Error::refused)?)
        .await
        .map_err(failed)
}

async fn read_local(mut local: Local<'_>) -> Result<Catalog> {
    download::catalog(&mut local).await.map_err(failed)
}

fn subjects_of(catalog: &Catalog) -> BTreeSet<&str> {
    catalog.versions.keys().map(|it| it.0.as_str()).collect()
}

/// Returns the versions that the source has deleted permanently or replaced in one of its subjects,
/// each before those that it refers to.
fn superseded(source: &Catalog, target: &Catalog) -> Vec<RegisteredSchema> {
    let subjects = subjects_of(source);
    let is_superseded = |ours: &&RegisteredSchema| match source.versions.get(&key_of(ours)) {
        Some(theirs) => theirs.id != ours.id || (ours.deleted && !theirs.deleted),
        None => !ours.deleted && subjects.contains(&*ours.subject),
    };
    let ordered = target.in_reference_order(target.versions.values().filter(is_superseded));
    ordered
        .into_iter()
        .rev()
        .filter(is_superseded)
        .cloned()
        .collect()
}

/// Checks that the source's schemas can keep their ids here. With `is_copy`, the local versions of
/// the source's subjects are known to come from the same registry, and may be replaced. Returns the
/// ids that only this cluster has.
pub(crate) async fn check(
    environment: &Environment,
    link: &Link,
    is_copy: bool,
) -> Result<BTreeSet<i32>> {
    let source = read_source(environment, link).await?;
    let mut target = read_local(Local(environment, link)).await?;
    if is_copy && link.schemas() != SchemaSync::On {
        let is_unissued =
            |it: &&RegisteredSchema| source.last_ids.get(context_of(&it.subject)) < Some(&it.id);
        refuse_any(
            target
                .versions
                .values()
                .filter(is_unissued)
                .map(|it| {
                    format!(
                        "version {} of subject {} has id {}, which the source may give to another schema; export it, and delete it here permanently",
                        it.version, it.subject, it.id
                    )
                })
                .collect(),
        )?;
    }
    let ids = |it: &Catalog| BTreeSet::from_iter(it.versions.values().map(|it| it.id));
    let only_here = &ids(&target) - &ids(&source);
    for version in superseded(&source, &target).iter().filter(|_| is_copy) {
        target.versions.remove(&key_of(version));
    }
    refuse_any(
        Plan::new(&source, &target)
            .skipped
            .iter()
            .map(|it| format!("{}: {}", it.what, it.reason))
            .collect(),
    )
    .map(|()| only_here)
}

/// Removes what the source no longer has in its subjects. Records may still have the id of such a
/// version, so it moves to a soft-deleted subject. Returns warnings about the other subjects.
async fn remove_superseded(mut local: Local<'_>, source: &Catalog) -> Result<Vec<String>> {
    let (target, subjects) = (read_local(local).await?, subjects_of(source));
    let (mut kept, mut paths, mut only_here) = (Catalog::default(), Vec::new(), BTreeSet::new());
    for version in superseded(source, &target) {
        let path = format!(
            "/subjects/{}/versions/{}",
            escape(&version.subject),
            version.version
        );
        paths.extend([path.clone(), path + "?permanent=true"]);
        kept.modes
            .insert(version.subject.clone(), IMPORT.to_owned());
        kept.insert(RegisteredSchema {
            subject: format!("{}.replaced-{}", version.subject, version.id),
            version: 1,
            deleted: true,
            ..version
        });
    }
    for scope in target
        .configs
        .keys()
        .filter(|it| !source.configs.contains_key(*it))
    {
        if subjects.contains(&**scope) || (scope.is_empty() && !subjects.is_empty()) {
            kept.modes.insert(scope.clone(), IMPORT.to_owned());
            // A subject loses its mode with its last version, so its config goes first.
            paths.insert(0, settings_path("config", scope));
        } else {
            only_here.insert(scope);
        }
    }
    let unlocked = target
        .modes
        .keys()
        .filter(|it| subjects.contains(&***it) && !source.modes.contains_key(*it));
    paths.extend(unlocked.map(|it| settings_path("mode", it)));

    if !paths.is_empty() {
        import(local, kept, READ_ONLY).await?;
    }
    for path in paths {
        if_found(call::<Value>(&mut local, "DELETE", &path, None).await).map_err(|why| {
            Error::refused(format!(
                "cannot remove {path}, which the source no longer has: {why}; set --sync-schemas false, delete it here permanently, and set it to true again"
            ))
        })?;
    }
    let live = target.versions.values().filter(|it| !it.deleted);
    only_here.extend(
        live.map(|it| &it.subject)
            .filter(|it| !subjects.contains(&***it)),
    );
    Ok(only_here
        .iter()
        .map(|it| {
            format!(
                "{} has schemas or a config here, but not at the source",
                describe_scope(it)
            )
        })
        .collect())
}

/// Imports a catalog, and sets all contexts to `mode`.
async fn import(mut local: Local<'_>, mut source: Catalog, mode: &str) -> Result<()> {
    let target = read_local(local).await?;
    // A local registration would take an id that the source issues next.
    let subjects = source
        .versions
        .keys()
        .chain(target.versions.keys())
        .map(|it| &it.0);
    let scopes = subjects
        .chain(target.modes.keys())
        .map(|it| context_scope(it));
    for scope in BTreeSet::from_iter(scopes.chain([String::new(), GLOBAL_SCOPE.to_owned()])) {
        source.modes.entry(scope).or_insert_with(|| mode.to_owned());
    }

    let (plan, mut observer) = (Plan::new(&source, &target), local);
    let mut problems = plan.skipped.clone();
    apply::run(
        &mut local,
        &plan,
        (&source, &target),
        &mut problems,
        &mut observer,
    )
    .await
    .map_err(failed)?;
    refuse_any(
        problems
            .iter()
            .map(|it| format!("{}: {}", it.what, it.reason))
            .collect(),
    )
}

/// Imports the source's changes, and makes the registry writable if the sync is ending.
pub(crate) async fn sync(environment: &Environment, link: &Link) -> Result<Vec<String>> {
    let (runtime, local) = (environment.runtime(&link.name), Local(environment, link));
    let _import = runtime.schema_import.lock().await;
    let mut warnings = Vec::new();
    if matches!(link.schemas(), SchemaSync::On | SchemaSync::Promoting) {
        let mut source = read_source(environment, link).await?;
        source
            .modes
            .retain(|scope, mode| *scope != context_scope(scope) && mode.starts_with(READ_ONLY));
        let removed = Box::pin(remove_superseded(local, &source)).await;
        let imported = import(local, source, READ_ONLY).await;
        warnings = removed?;
        imported?;
    }
    // The registry opens only once no import can follow.
    let next = match link.schemas() {
        SchemaSync::Off | SchemaSync::On => return Ok(warnings),
        SchemaSync::Abandoning => {
            let mut last_ids = read_local(local).await?.last_ids;
            last_ids.entry(DEFAULT_CONTEXT.to_owned()).or_default();
            last_ids
                .values_mut()
                .for_each(|it| *it = it.checked_add(IDS_SKIPPED).unwrap_or(*it));
            import(
                local,
                Catalog {
                    last_ids,
                    ..Default::default()
                },
                READ_ONLY,
            )
            .await?;
            SchemaSync::Releasing
        }
        SchemaSync::Promoting => SchemaSync::Releasing,
        SchemaSync::Releasing => import(local, Catalog::default(), "READWRITE")
            .await
            .map(|()| SchemaSync::Off)?,
    };
    environment
        .change_link(&link.name, |it| {
            if it.schemas == link.schemas {
                it.set_schemas(next)
            }
        })
        .await?;
    Ok(Vec::new())
}

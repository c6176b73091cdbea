//! Repeats the import of the source's schema registry, and keeps this one read-only meanwhile.

use std::net::Ipv4Addr;

use bytes::Bytes;
use ottla_admin::http_registry::HttpRegistry;
use ottla_admin::registry::{Registry, RegistryError};
use ottla_admin::schema_import::catalog::{Catalog, context_scope};
use ottla_admin::schema_import::plan::Plan;
use ottla_admin::schema_import::{apply, download};
use ottla_command::connect::Failure;
use ottla_net::BoxFuture;
use ottla_server::schemas::RegistryRequest;
use ottla_state::links::{Link, SchemaSync};

use crate::environment::{Environment, SOURCE_TIMEOUT};
use crate::error::{Error, Result, refuse_any};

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
        let mut principal = context.security.principal(&format!("link/{}", self.1.name));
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
    fn next_step(&mut self) -> Result<(), Failure> {
        self.0
            .context
            .controller
            .leads()
            .then_some(())
            .ok_or(Failure::Stopped)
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

/// Checks that the source's schemas can keep their ids here.
pub(crate) async fn check(environment: &Environment, link: &Link) -> Result<()> {
    let source = read_source(environment, link).await?;
    let target = download::catalog(&mut Local(environment, link))
        .await
        .map_err(failed)?;
    refuse_any(
        Plan::new(&source, &target)
            .skipped
            .iter()
            .map(|it| format!("{}: {}", it.what, it.reason))
            .collect(),
    )
}

async fn import(mut local: Local<'_>, mut source: Catalog, mode: &str) -> Result<()> {
    let target = download::catalog(&mut local).await.map_err(failed)?;
    // A local registration would take an id that the source issues next.
    let subjects = source.versions.keys().chain(target.versions.keys());
    let scopes = subjects
        .map(|(subject, _)| context_scope(subject))
        .chain([String::new()]);
    source.modes = scopes.map(|it| (it, mode.to_owned())).collect();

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
    if matches!(link.schemas(), SchemaSync::On | SchemaSync::Promoting) {
        import(local, read_source(environment, link).await?, "READONLY").await?;
    }
    // The registry opens only once no import can follow.
    let next = match link.schemas() {
        SchemaSync::Off | SchemaSync::On => return Ok(Vec::new()),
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

//! Carries out the plan of an import, and restores the target's modes however it ends.

use std::collections::{BTreeMap, BTreeSet};

use crate::AdminError;
use ottla_notation::value::shown;
use ottla_state::schemas::names::{context_of, qualify};
use serde_json::{Value, json};

use super::catalog::{
    Catalog, PLACEHOLDER_SCHEMA, PLACEHOLDER_SUBJECT, Problem, describe_scope, key_of,
};
use super::plan::{IMPORT, Plan, original_mode};
use crate::registry::{RegisteredSchema, Registry, RegistryError, call, escape};
use crate::registry::{if_found, settings_path};

/// Follows an import, and can stop it.
pub trait Observer: Send {
    /// Is called between requests, so that no change is in flight if it stops the import.
    fn next_step(&mut self) -> Result<(), AdminError>;
    /// Receives a message about what a failed import has left behind.
    fn warn(&mut self, message: &str);
}

/// What an import has changed.
#[derive(Debug, Default)]
pub struct Changes {
    /// The number of added versions.
    pub imported: usize,
    /// The number of soft-deleted versions.
    pub soft_deleted: usize,
    /// The number of changed configs.
    pub configs: usize,
    /// The number of changed modes.
    pub modes: usize,
}

impl Changes {
    /// Returns what the plan changes if the target accepts everything.
    pub fn planned(plan: &Plan<'_>, target: &Catalog) -> Self {
        let modes = plan
            .final_modes
            .iter()
            .filter(|(scope, mode)| **mode != original_mode(target, scope));
        Self {
            imported: plan.additions.len(),
            soft_deleted: plan.deletions.len(),
            configs: plan.configs.len(),
            modes: modes.count(),
        }
    }
}

/// Imports into `registry`, whose content is `target`. Adds what it rejects to `problems`.
pub async fn run(
    registry: &mut dyn Registry,
    plan: &Plan<'_>,
    (source, target): (&Catalog, &Catalog),
    problems: &mut Vec<Problem>,
    observer: &mut dyn Observer,
) -> Result<Changes, AdminError> {
    let mut import = Import {
        registry,
        source,
        target,
        problems,
        observer,
        unlocked: BTreeSet::new(),
        changes: Changes::default(),
    };
    let outcome = import.apply(plan).await;
    import.restore_modes().await;
    if outcome.is_err() {
        let (done, all) = (import.changes.imported, plan.additions.len());
        import.observer.warn(&format!(
            "the import is incomplete, with {done} of {all} versions: run it again to continue"
        ));
    }
    outcome.map(|()| import.changes)
}

struct Import<'a> {
    registry: &'a mut dyn Registry,
    source: &'a Catalog,
    target: &'a Catalog,
    problems: &'a mut Vec<Problem>,
    observer: &'a mut dyn Observer,
    /// The scopes that may be in IMPORT mode because of this import.
    unlocked: BTreeSet<String>,
    changes: Changes,
}

/// Separates the rejection of one request, as `Ok(Err(reason))`, from what ends the import.
fn rejection<T>(outcome: Result<T, RegistryError>) -> Result<Result<(), String>, AdminError> {
    match outcome {
        Ok(_) => Ok(Ok(())),
        Err(error) if error.is_retriable() => Err(error.into()),
        Err(RegistryError::Api { message, .. }) => Ok(Err(message)),
        Err(error) => Err(error.into()),
    }
}

impl Import<'_> {
    async fn apply(&mut self, plan: &Plan<'_>) -> Result<(), AdminError> {
        for scope in &plan.unlocked {
            self.unlocked.insert(scope.clone());
            if let Err(reason) = rejection(self.set_mode(scope, Some(IMPORT)).await)? {
                self.unlocked.remove(scope);
                let scope = describe_scope(scope);
                return Err(AdminError::Rejected(shown(&format!(
                    "cannot put {scope} into IMPORT mode: {reason}"
                ))));
            }
        }
        for subject in &plan.placeholders {
            self.delete_permanently(subject).await?;
        }

        self.import_versions(plan).await?;
        for scope in &plan.configs {
            self.observer.next_step()?;
            match rejection(self.replace_config(scope).await)? {
                Ok(()) => self.changes.configs += 1,
                Err(reason) => self
                    .problems
                    .push(Problem::of_setting("config", scope, reason)),
            }
        }
        for (scope, mode) in &plan.final_modes {
            match rejection(self.set_mode(scope, *mode).await)? {
                Ok(()) => {
                    self.unlocked.remove(scope);
                    self.changes.modes += usize::from(*mode != original_mode(self.target, scope));
                }
                Err(reason) => self
                    .problems
                    .push(Problem::of_setting("mode", scope, reason)),
            }
        }
        Ok(())
    }

    async fn import_versions(&mut self, plan: &Plan<'_>) -> Result<(), AdminError> {
        let highest = self.source.highest_ids();
        let (unused, mut pending): (BTreeMap<&str, i32>, BTreeMap<&str, i32>) = plan
            .last_ids
            .iter()
            .partition(|(context, id)| highest.get(**context) < Some(*id));
        for (context, id) in unused {
            self.reserve_id(context, id).await?;
        }

        let mut failed = BTreeSet::new();
        for version in &plan.additions {
            self.observer.next_step()?;
            if let Err(reason) = rejection(self.register(version).await)? {
                self.problems.push(Problem::of_version(version, reason));
                failed.insert(key_of(version));
                continue;
            }
            self.changes.imported += 1;
            let context = context_of(&version.subject);
            if pending.get(context) == Some(&version.id) {
                pending.remove(context);
            }
        }
        // Records may also have the id of a schema that could not be imported.
        for (context, id) in pending {
            self.reserve_id(context, id).await?;
        }

        for version in plan
            .deletions
            .iter()
            .filter(|it| !failed.contains(&key_of(it)))
        {
            self.observer.next_step()?;
            let target = format!(
                "/subjects/{}/versions/{}",
                escape(&version.subject),
                version.version
            );
            match rejection(if_found(self.send("DELETE", &target, None).await))? {
                Ok(()) => self.changes.soft_deleted += 1,
                Err(reason) => self.problems.push(Problem::of_version(
                    version,
                    format!("it is imported, but not soft-deleted: {reason}"),
                )),
            }
        }
        Ok(())
    }

    async fn send(
        &mut self,
        method: &str,
        target: &str,
        body: Option<&Value>,
    ) -> Result<Value, RegistryError> {
        call(self.registry, method, target, body).await
    }

    async fn register(&mut self, version: &RegisteredSchema) -> Result<Value, RegistryError> {
        let target = format!("/subjects/{}/versions", escape(&version.subject));
        self.send("POST", &target, Some(&json!(version))).await
    }

    /// Raises a context's id counter, so that no new schema gets `id` or a lower one.
    async fn reserve_id(&mut self, context: &str, id: i32) -> Result<(), AdminError> {
        let placeholder = RegisteredSchema {
            subject: qualify(context, PLACEHOLDER_SUBJECT),
            version: 1,
            id,
            schema: PLACEHOLDER_SCHEMA.to_owned(),
            ..RegisteredSchema::default()
        };
        match rejection(self.register(&placeholder).await)? {
            Ok(()) => self.delete_permanently(&placeholder.subject).await?,
            Err(reason) => self.problems.push(Problem::of_setting(
                "highest id",
                &qualify(context, ""),
                reason,
            )),
        }
        Ok(())
    }

    async fn delete_permanently(&mut self, subject: &str) -> Result<(), RegistryError> {
        for is_permanent in [false, true] {
            let target = format!("/subjects/{}?permanent={is_permanent}", escape(subject));
            if_found(self.send("DELETE", &target, None).await)?;
        }
        Ok(())
    }

    async fn replace_config(&mut self, scope: &str) -> Result<Value, RegistryError> {
        let (target, config) = (settings_path("config", scope), &self.source.configs[scope]);
        // A PUT keeps the fields that it does not name.
        let existing = self.target.configs.get(scope);
        if existing.is_some_and(|it| it.keys().any(|name| !config.contains_key(name))) {
            if_found(self.send("DELETE", &target, None).await)?;
        }
        self.send("PUT", &target, Some(&json!(config))).await
    }

    async fn set_mode(&mut self, scope: &str, mode: Option<&str>) -> Result<(), RegistryError> {
        let target = settings_path("mode", scope);
        match mode {
            Some(mode) => self
                .send(
                    "PUT",
                    &(target + "?force=true"),
                    Some(&json!({ "mode": mode })),
                )
                .await
                .map(drop),
            None => if_found(self.send("DELETE", &target, None).await).map(drop),
        }
    }

    /// Gives the scopes that are still in IMPORT mode their original modes.
    async fn restore_modes(&mut self) {
        while let Some(scope) = self.unlocked.pop_first() {
            if let Err(error) = self
                .set_mode(&scope, original_mode(self.target, &scope))
                .await
            {
                let scopes = [&scope]
                    .into_iter()
                    .chain(&self.unlocked)
                    .map(|it| describe_scope(it));
                self.observer.warn(&format!("still in IMPORT mode, which rejects new schemas until the import is repeated: {}: {error}",
                    shown(&scopes.collect::<Vec<_>>().join(", "))));
                return;
            }
        }
    }
}

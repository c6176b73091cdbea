//! Parses stored schemas with their references, and caches the results. Parsing can take many
//! milliseconds, so it belongs on a blocking thread.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_schema::{
    DEPENDENCIES_MAX, DEPENDENCY_BYTES_MAX, Dependency, InvalidSchema, Schema, Strictness,
};
use ottla_schema_budget::{CacheKey, CachedSchema, MemoryBudget, Reservation};
use ottla_state::schemas::names::{context_of, qualify};
use ottla_state::schemas::{Reference, SchemaStore, StoredSchema};

/// Returns the schemas that `references` lead to, each after those that it refers to.
///
/// # Errors
/// Fails if a referenced version does not exist, or if there are too many.
pub fn dependencies<'a>(
    store: &'a SchemaStore,
    context: &str,
    references: &'a [Reference],
) -> Result<Vec<Dependency<'a>>, InvalidSchema> {
    let (mut found, mut seen, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
    let mut path = vec![(None, context.to_owned(), references.iter())];
    while let Some((_, context, rest)) = path.last_mut() {
        let Some(Reference {
            name,
            subject,
            version,
        }) = rest.next()
        else {
            found.extend(path.pop().and_then(|it| it.0));
            continue;
        };
        let subject = qualify(context, subject);
        let missing = || {
            InvalidSchema(format!(
                "reference {name:?}: subject {subject:?} has no version {version}"
            ))
        };
        let schema = &store
            .version(&subject, *version)
            .ok_or_else(missing)?
            .schema;
        let context = context_of(&subject).to_owned();
        if !seen.insert((name, subject, version)) {
            continue;
        }
        bytes += schema.text.len();
        if seen.len() > DEPENDENCIES_MAX || bytes > DEPENDENCY_BYTES_MAX {
            return Err(InvalidSchema(format!(
                "the references lead to more than {DEPENDENCIES_MAX} schemas or {DEPENDENCY_BYTES_MAX} bytes"
            )));
        }
        let dependency = Dependency {
            name,
            text: &schema.text,
        };
        path.push((Some(dependency), context, schema.references.iter()));
    }
    Ok(found)
}

/// The stored schemas in the budget's cache.
#[derive(Default)]
pub struct ParsedSchemas(pub(crate) MemoryBudget);

impl ParsedSchemas {
    /// Returns the parsed form of a schema that `store` has in `context`.
    ///
    /// # Errors
    /// Fails if the schema cannot be parsed.
    pub fn get(
        &self,
        store: &SchemaStore,
        context: &str,
        stored: &Arc<StoredSchema>,
    ) -> Result<Arc<Schema>, InvalidSchema> {
        let unlimited = MemoryBudget::default().reservation();
        Ok(self.load(store, context, stored, &unlimited)?.0)
    }

    /// Like [`Self::get`], but parses within `memory`. Also returns the bytes that the caller must
    /// account for, which are 0 unless the cache has no space for the schema.
    ///
    /// # Errors
    /// Also fails if `memory` cannot grow, which voids the result of the work that holds it.
    pub fn load(
        &self,
        store: &SchemaStore,
        context: &str,
        stored: &Arc<StoredSchema>,
        memory: &Reservation,
    ) -> Result<(Arc<Schema>, usize), InvalidSchema> {
        let (cache, key) = (self.0.cache(), CacheKey::Stored(Arc::as_ptr(stored).addr()));
        if let Some(parsed) = cache.get(&key) {
            return Ok((parsed?, 0));
        }

        let (text, dependencies) = (
            &stored.text,
            dependencies(store, context, &stored.references)?,
        );
        memory
            .fit_parsing(text, &dependencies)
            .map_err(|it| InvalidSchema(it.to_string()))?;
        let parsed = Schema::parse(
            &stored.schema_type,
            text,
            &dependencies,
            Strictness::Lenient,
        )
        .map(Arc::new);
        let entry = CachedSchema {
            parsed: parsed.clone(),
            expires: None,
            source: Some(Arc::clone(stored) as _),
        };
        let (is_cached, schema) = (cache.insert(key, entry).is_ok(), parsed?);
        let uncached_bytes = if is_cached { 0 } else { schema.memory_bytes() };
        Ok((schema, uncached_bytes))
    }
}

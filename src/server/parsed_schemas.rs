//! Parses stored schemas with their references, and caches the results. Parsing can take many
//! milliseconds, so it belongs on a blocking thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_base::sync::Mutex;
use ottla_schema::{
    DEPENDENCIES_MAX, DEPENDENCY_BYTES_MAX, Dependency, InvalidSchema, Schema, Strictness,
};
use ottla_state::schemas::names::{context_of, qualify};
use ottla_state::schemas::{Reference, SchemaStore, StoredSchema};

/// The size of the schema texts in one generation of the cache.
const GENERATION_BYTES: usize = 4 << 20;
/// The size that a cached schema counts for, besides its texts.
const ENTRY_BYTES: usize = 2 << 10;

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

/// The entries are keyed by the address of the stored schema, which they keep alive. Its
/// references cannot change while it exists, whereas an id can be deleted and imported again.
type Generation = BTreeMap<usize, CacheEntry>;

struct CacheEntry {
    _stored: Arc<StoredSchema>,
    parsed: Result<Arc<Schema>, InvalidSchema>,
    bytes: usize,
}

#[derive(Default)]
struct Generations {
    young: Generation,
    young_bytes: usize,
    old: Generation,
}

/// The recently used schemas, parsed.
#[derive(Default)]
pub struct ParsedSchemas(Mutex<Generations>);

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
        let key = Arc::as_ptr(stored).addr();
        let known = {
            let mut cache = self.0.lock();
            if let Some(entry) = cache.young.get(&key) {
                return entry.parsed.clone();
            }
            cache.old.remove(&key)
        };
        let entry = match known {
            Some(entry) => entry,
            None => {
                let dependencies = dependencies(store, context, &stored.references)?;
                let parsed = Schema::parse(
                    &stored.schema_type,
                    &stored.text,
                    &dependencies,
                    Strictness::Lenient,
                );
                let texts = dependencies.iter().map(|it| it.text.len()).sum::<usize>();
                CacheEntry {
                    _stored: Arc::clone(stored),
                    parsed: parsed.map(Arc::new),
                    bytes: ENTRY_BYTES + stored.text.len() + texts,
                }
            }
        };

        let parsed = entry.parsed.clone();
        // Evicted schemas are freed after the lock is released.
        let _evicted = {
            let mut cache = self.0.lock();
            cache.young_bytes += entry.bytes;
            let replaced = cache.young.insert(key, entry);
            let is_full = cache.young_bytes > GENERATION_BYTES;
            let evicted = is_full.then(|| {
                let young = std::mem::take(&mut cache.young);
                cache.young_bytes = 0;
                std::mem::replace(&mut cache.old, young)
            });
            (replaced, evicted)
        };
        parsed
    }
}

//! The cache of parsed schemas, which evicts the least recently used ones. A schema that is in use
//! stays cached and counted, because evicting it would not free it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ottla_base::sync::Mutex;
use ottla_schema::framing::SchemaRef;
use ottla_schema::{InvalidSchema, Schema};
use tokio::time::Instant;

use crate::shortage::Shortage;

/// The size of an entry and its key, besides its schema.
const ENTRY_BYTES: usize = 2 << 10;

/// The key of a cached schema.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CacheKey {
    /// The address of a stored schema. Its references cannot change while it exists, whereas an id
    /// can be deleted and imported again.
    Stored(usize),
    /// An owner from [`Cache::new_owner`], the scope in which it looked the schema up, and the id.
    /// Owners share no entries, because their permissions differ.
    Owned(u64, String, SchemaRef),
}

/// The outcome of loading a schema.
#[derive(Clone)]
pub struct CachedSchema {
    /// The schema, or the reason why there is none.
    pub parsed: Result<Arc<Schema>, InvalidSchema>,
    /// When it must be loaded again.
    pub expires: Option<Instant>,
    /// Keeps the address in a [`CacheKey::Stored`] from being reused.
    pub source: Option<Arc<dyn Send + Sync>>,
}

struct Entry {
    key: CacheKey,
    schema: CachedSchema,
    bytes: usize,
}

impl Entry {
    fn is_in_use(&self) -> bool {
        let parsed = self.schema.parsed.as_ref();
        parsed.is_ok_and(|it| Arc::strong_count(it) > 1)
    }
}

#[derive(Default)]
struct Entries {
    /// The entries by their last use. One that was replaced while in use has no key in `last_uses`.
    by_use: BTreeMap<u64, Entry>,
    last_uses: BTreeMap<CacheKey, u64>,
    sequence: u64,
    bytes: usize,
}

impl Entries {
    const fn next_number(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Removes an entry, unless it is in use.
    fn evict(&mut self, last_use: u64) -> Option<Entry> {
        self.by_use.get(&last_use).filter(|it| !it.is_in_use())?;
        let entry = self.by_use.remove(&last_use)?;
        if self.last_uses.get(&entry.key) == Some(&last_use) {
            self.last_uses.remove(&entry.key);
        }
        self.bytes -= entry.bytes;
        Some(entry)
    }

    /// Returns the oldest entries whose eviction would free `bytes`, if there are enough.
    fn victims(&self, mut bytes: usize) -> Option<Vec<u64>> {
        let mut unused = self.by_use.iter().filter(|it| !it.1.is_in_use());
        let mut victims = Vec::new();
        while bytes > 0 {
            let (last_use, entry) = unused.next()?;
            bytes = bytes.saturating_sub(entry.bytes);
            victims.push(*last_use);
        }
        Some(victims)
    }
}

/// The parsed schemas of validation, the registry, the gateway and the console.
pub struct Cache {
    entries: Mutex<Entries>,
    bytes_max: usize,
    owners: AtomicU64,
}

impl Cache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            entries: Mutex::default(),
            bytes_max,
            owners: 0.into(),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.entries.lock().bytes
    }

    /// Returns a cached outcome that has not expired.
    #[must_use]
    pub fn get(&self, key: &CacheKey) -> Option<Result<Arc<Schema>, InvalidSchema>> {
        let mut entries = self.entries.lock();
        let this_use = entries.next_number();
        let last_use = std::mem::replace(entries.last_uses.get_mut(key)?, this_use);
        let entry = entries.by_use.remove(&last_use)?;
        let schema = &entries.by_use.entry(this_use).or_insert(entry).schema;
        let is_current = schema.expires.is_none_or(|it| Instant::now() < it);
        is_current.then(|| schema.parsed.clone())
    }

    /// Caches a schema, and evicts others to make space.
    ///
    /// # Errors
    /// Fails if the schemas that are in use leave too little space.
    pub fn insert(&self, key: CacheKey, schema: CachedSchema) -> Result<(), Shortage> {
        let bytes = ENTRY_BYTES.saturating_add(match &schema.parsed {
            Ok(parsed) => parsed.memory_bytes(),
            Err(error) => error.0.len(),
        });
        let mut entries = self.entries.lock();
        let excess = bytes.saturating_sub(self.bytes_max - entries.bytes);
        let mut victims = entries.victims(excess).ok_or(Shortage {
            needed_bytes: bytes,
            share_bytes: self.bytes_max,
        })?;

        let this_use = entries.next_number();
        victims.extend(entries.last_uses.insert(key.clone(), this_use));
        let evicted: Vec<_> = victims.into_iter().map(|it| entries.evict(it)).collect();
        entries.bytes += bytes;
        entries
            .by_use
            .insert(this_use, Entry { key, schema, bytes });
        // Freeing a schema can take long, so the lock is released first.
        drop((entries, evicted));
        Ok(())
    }

    /// Returns a new owner for [`CacheKey::Owned`].
    #[must_use]
    pub fn new_owner(&self) -> u64 {
        self.owners.fetch_add(1, Relaxed)
    }

    /// Evicts an owner's schemas, except those that are in use.
    pub fn evict_owner(&self, owner: u64) {
        let first_key = |owner| CacheKey::Owned(owner, String::new(), SchemaRef::Id(i32::MIN));
        let mut entries = self.entries.lock();
        let owned = entries
            .last_uses
            .range(first_key(owner)..first_key(owner + 1));
        let victims: Vec<u64> = owned.map(|it| *it.1).collect();
        let evicted: Vec<_> = victims.into_iter().map(|it| entries.evict(it)).collect();
        drop((entries, evicted));
    }
}

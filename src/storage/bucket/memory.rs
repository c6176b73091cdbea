//! An object store in memory, with injected faults, for the simulation and tests.
//!
//! One [`MemoryStore`] outlives all brokers, and each broker gets a handle to it. Its behavior
//! depends only on the seed and the order of requests. It spawns no tasks and compares no instants,
//! because each simulated host has its own runtime and clock.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::BrokerId;
use ottla_base::sync::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use crate::object_store::{Listed, ObjectStore, PutMode, StoreError, StoreFuture};

/// How often a hanging request checks whether the outage is over.
const HANG_POLL: Duration = Duration::from_millis(100);
/// A late PUT lands after at most this many further requests.
const LATE_REQUESTS_MAX: u64 = 200;
/// A stale listing misses at most this many of the newest changes.
const STALE_CHANGES_MAX: usize = 16;

/// How an unreachable store fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// Requests fail at once.
    Refusing,
    /// Requests wait until the outage is over.
    Hanging,
}

/// The faults that requests meet. The default has none. Each `f64` is a probability per request.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Faults {
    /// A request takes a random time of up to this long, and takes effect halfway.
    pub delay: Duration,
    /// Whether and how the store is unreachable.
    pub outage: Option<Outage>,
    /// Whether all PUTs and deletions fail, without effect.
    pub refuses_writes: bool,
    /// Any request fails, without effect.
    pub error: f64,
    /// A PUT or deletion takes effect, but reports an error.
    pub lost_response: f64,
    /// A PUT reports an error, and lands after up to 200 further requests.
    pub late_put: f64,
    /// A GET returns too few bytes.
    pub short_read: f64,
    /// A GET returns one wrong bit.
    pub flipped_read: f64,
    /// A listing under `topics/` misses the newest changes.
    pub stale_list: f64,
}

/// A change to the store's contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The broker that sent the request, or `None` if the test changed the object directly.
    pub broker: Option<BrokerId>,
    /// The object's name.
    pub name: String,
    /// The previous contents, if the object existed.
    pub before: Option<Bytes>,
    /// The new contents, or `None` for a deletion.
    pub after: Option<Bytes>,
}

struct LatePut {
    /// The value of `State::requests` at which it lands.
    due: u64,
    broker: BrokerId,
    name: String,
    bytes: Bytes,
    mode: PutMode,
}

struct State {
    random: StdRng,
    objects: BTreeMap<String, Bytes>,
    history: Vec<Change>,
    /// What a broker first stored under each name, even if it was deleted since.
    first_contents: BTreeMap<String, Bytes>,
    rewritten: Vec<String>,
    late: Vec<LatePut>,
    requests: u64,
    faults: Faults,
    broker_faults: BTreeMap<BrokerId, Faults>,
}

impl State {
    fn change(&mut self, broker: Option<BrokerId>, name: &str, after: Option<Bytes>) {
        let before = match &after {
            Some(bytes) => self.objects.insert(name.to_owned(), bytes.clone()),
            None => self.objects.remove(name),
        };
        if before.is_some() || after.is_some() {
            self.history.push(Change {
                broker,
                name: name.to_owned(),
                before,
                after,
            });
        }
    }

    fn land(
        &mut self,
        broker: BrokerId,
        name: &str,
        bytes: Bytes,
        mode: PutMode,
    ) -> Result<(), StoreError> {
        if mode == PutMode::Create && self.objects.contains_key(name) {
            return Err(StoreError::Exists(name.to_owned()));
        }
        let first = self.first_contents.entry(name.to_owned());
        if *first.or_insert_with(|| bytes.clone()) != bytes {
            self.rewritten.push(name.to_owned());
        }
        self.change(Some(broker), name, Some(bytes));
        Ok(())
    }

    fn land_late_puts(&mut self, until: u64) {
        let due: Vec<_> = self.late.extract_if(.., |it| it.due <= until).collect();
        for put in due {
            // Nobody is waiting for the outcome.
            let _ = self.land(put.broker, &put.name, put.bytes, put.mode);
        }
    }

    fn faults_of(&self, broker: BrokerId) -> Faults {
        *self.broker_faults.get(&broker).unwrap_or(&self.faults)
    }

    fn happens(&mut self, probability: f64) -> bool {
        probability > 0.0 && self.random.random_bool(probability)
    }

    fn acknowledge(&mut self, faults: Faults) -> Result<(), StoreError> {
        match self.happens(faults.lost_response) {
            true => Err(injected("the response was lost")),
            false => Ok(()),
        }
    }

    fn read(
        &mut self,
        faults: Faults,
        name: &str,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, StoreError> {
        let object = self.objects.get(name);
        let object = object.ok_or_else(|| StoreError::NotFound(name.to_owned()))?;
        let position =
            |at: u64| usize::try_from(at).map_or(object.len(), |at| at.min(object.len()));
        let range = range.unwrap_or(0..u64::MAX);
        let mut bytes = object.slice(position(range.start)..position(range.end));

        if !bytes.is_empty() && self.happens(faults.short_read) {
            bytes.truncate(self.random.random_range(0..bytes.len()));
        }
        if !bytes.is_empty() && self.happens(faults.flipped_read) {
            let mut copy = bytes.to_vec();
            let bit: u8 = self.random.random_range(0..8);
            copy[self.random.random_range(0..bytes.len())] ^= 1 << bit;
            bytes = copy.into();
        }
        Ok(bytes)
    }

    /// Returns the sorted names under `directory`, relative to it.
    fn list(&mut self, faults: Faults, directory: &str) -> Vec<String> {
        let prefix = format!("{directory}/");
        let mut names: Vec<String> = (self.objects.range(prefix.clone()..))
            .map_while(|(name, _)| name.strip_prefix(&prefix).map(str::to_owned))
            .collect();
        if !prefix.starts_with("topics/") || !self.happens(faults.stale_list) {
            return names;
        }

        let missed = self.random.random_range(1..=STALE_CHANGES_MAX);
        for change in self.history.iter().rev().take(missed) {
            if let Some(name) = change.name.strip_prefix(&prefix) {
                names.retain(|it| it != name);
                names.extend(change.before.is_some().then(|| name.to_owned()));
            }
        }
        names.sort_unstable();
        names
    }
}

fn injected(what: &str) -> StoreError {
    StoreError::Unavailable(format!("injected fault: {what}"))
}

/// An object store in memory. Clones share the same store.
#[derive(Clone)]
pub struct MemoryStore(Arc<Mutex<State>>);

impl MemoryStore {
    /// Creates an empty store without faults.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            random: StdRng::seed_from_u64(seed),
            objects: BTreeMap::new(),
            history: Vec::new(),
            first_contents: BTreeMap::new(),
            rewritten: Vec::new(),
            late: Vec::new(),
            requests: 0,
            faults: Faults::default(),
            broker_faults: BTreeMap::new(),
        })))
    }

    /// Returns the interface through which `broker` uses the store.
    #[must_use]
    pub fn handle(&self, broker: BrokerId) -> Arc<dyn ObjectStore> {
        let store = self.clone();
        Arc::new(Handle { store, broker })
    }

    /// Returns an independent store with the current objects, but no faults, history or late PUTs.
    #[must_use]
    pub fn copy(&self, seed: u64) -> Self {
        let (copy, objects) = (Self::new(seed), self.objects());
        {
            let mut state = copy.0.lock();
            state.first_contents = objects.clone();
            state.objects = objects;
        }
        copy
    }

    /// Sets the faults of all brokers that have none of their own.
    pub fn set_faults(&self, faults: Faults) {
        self.0.lock().faults = faults;
    }

    /// Sets the faults of one broker. `None` gives it the common faults again.
    pub fn set_broker_faults(&self, broker: BrokerId, faults: Option<Faults>) {
        let mut state = self.0.lock();
        match faults {
            Some(faults) => state.broker_faults.insert(broker, faults),
            None => state.broker_faults.remove(&broker),
        };
    }

    /// Ends all faults, and lands the late PUTs.
    pub fn heal(&self) {
        let mut state = self.0.lock();
        state.faults = Faults::default();
        state.broker_faults.clear();
        state.land_late_puts(u64::MAX);
    }

    /// Lands the late PUTs now.
    pub fn land_late_puts(&self) {
        self.0.lock().land_late_puts(u64::MAX);
    }

    /// Returns the sorted full names that start with `prefix`.
    #[must_use]
    pub fn names(&self, prefix: &str) -> Vec<String> {
        let state = self.0.lock();
        let names = state.objects.keys().filter(|it| it.starts_with(prefix));
        names.cloned().collect()
    }

    /// Returns an object's contents.
    #[must_use]
    pub fn object(&self, name: &str) -> Option<Bytes> {
        self.0.lock().objects.get(name).cloned()
    }

    /// Returns all objects by name.
    #[must_use]
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.0.lock().objects.clone()
    }

    /// Returns the changes in order, without the first `skip`.
    #[must_use]
    pub fn history(&self, skip: usize) -> Vec<Change> {
        self.0.lock().history.iter().skip(skip).cloned().collect()
    }

    /// Returns the names under which brokers have stored two different contents.
    #[must_use]
    pub fn rewritten(&self) -> Vec<String> {
        self.0.lock().rewritten.clone()
    }

    /// Returns the number of requests that have reached the store.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.0.lock().requests
    }

    /// Removes an object, as an operator or a lifecycle rule might.
    pub fn remove(&self, name: &str) {
        self.0.lock().change(None, name, None);
    }

    /// Creates or alters an object. This does not count for [`MemoryStore::rewritten`].
    pub fn replace(&self, name: &str, bytes: Bytes) {
        self.0.lock().change(None, name, Some(bytes));
    }
}

struct Handle {
    store: MemoryStore,
    broker: BrokerId,
}

impl Handle {
    fn faults(&self) -> Faults {
        self.store.0.lock().faults_of(self.broker)
    }

    /// Applies the faults that all requests share, around `effect`.
    async fn request<T>(
        &self,
        is_write: bool,
        effect: impl FnOnce(&mut State, Faults) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut delay = self.faults().delay / 2;
        if !delay.is_zero() {
            delay = delay.mul_f64(self.store.0.lock().random.random());
            sleep(delay).await;
        }
        while self.faults().outage == Some(Outage::Hanging) {
            sleep(HANG_POLL).await;
        }

        let outcome = {
            let mut state = self.store.0.lock();
            let faults = state.faults_of(self.broker);
            if faults.outage.is_some() {
                return Err(injected("the store is unreachable"));
            }
            state.requests += 1;
            let requests = state.requests;
            state.land_late_puts(requests);
            if is_write && faults.refuses_writes {
                Err(injected("the store refuses writes"))
            } else if state.happens(faults.error) {
                Err(injected("the request failed"))
            } else {
                effect(&mut state, faults)
            }
        };
        if !delay.is_zero() {
            sleep(delay).await;
        }
        outcome
    }
}

impl ObjectStore for Handle {
    fn location(&self) -> &str {
        "memory://store"
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, mode: PutMode) -> StoreFuture<'a, ()> {
        Box::pin(self.request(true, move |state, faults| {
            if state.happens(faults.late_put) {
                let due = state.requests + state.random.random_range(1..=LATE_REQUESTS_MAX);
                state.late.push(LatePut {
                    due,
                    broker: self.broker,
                    name: name.to_owned(),
                    bytes,
                    mode,
                });
                return Err(injected("the request timed out"));
            }
            state.land(self.broker, name, bytes, mode)?;
            state.acknowledge(faults)
        }))
    }

    fn get<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> StoreFuture<'a, Bytes> {
        Box::pin(self.request(false, move |state, faults| state.read(faults, name, range)))
    }

    fn list<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, Vec<Listed>> {
        Box::pin(self.request(false, move |state, faults| {
            let mut names = state.list(faults, directory);
            names.retain(|name| Some(name.as_str()) > after);
            names.truncate(limit);
            let sized = |name: String| {
                let object = state.objects.get(&format!("{directory}/{name}"));
                let bytes = object.map_or(0, |it| it.len() as u64);
                Listed { name, bytes }
            };
            Ok(names.into_iter().map(sized).collect())
        }))
    }

    fn delete<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        Box::pin(self.request(true, move |state, faults| {
            for name in names {
                state.change(Some(self.broker), name, None);
            }
            state.acknowledge(faults)
        }))
    }
}

#[cfg(test)]
mod tests;

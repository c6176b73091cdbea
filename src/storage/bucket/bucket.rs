//! Adds timeouts, statistics and the ownership check to an [`ObjectStore`].

mod congestion;
mod ownership;

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ottla_base::sync::Mutex;
pub use ownership::{HistoryCheck, Owner, Owners};
use tokio::time::Instant;

use self::congestion::Congestion;
use crate::envelope;
use crate::names::OWNERS;
use crate::object_store::{Listed, ObjectStore, PutMode, StoreError, StoreFuture};

/// A broker starts a write only within this time of seeing that its cluster owns the prefix.
pub const OWNERSHIP_LEASE: Duration = Duration::from_secs(10);
/// The number of names that one request lists or deletes.
pub const LIST_PAGE: usize = 1000;
/// The timeout of a request, plus a second for each [`SLOWEST_BYTES_PER_SECOND`] that it transfers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Four uploads share a link of 1 MiB/s.
const SLOWEST_BYTES_PER_SECOND: u64 = 256 << 10;
/// The size assumed for an object that is read whole.
const WHOLE_OBJECT_BYTES: u64 = 25 << 20;
/// After a failed ownership check, writes fail for this long without contacting the store.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// An object that seems corrupt is read this often, in case the transfer was at fault.
pub(crate) const CORRUPT_READ_ATTEMPTS: u32 = 3;
/// The first pause between the attempts of [`Bucket::retrying`]. It doubles each time.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A denial is seldom temporary, so its attempts end after this pause.
const DENIED_PAUSE_MAX: Duration = Duration::from_millis(400);
/// No further attempt is made after the second one, once this time has passed.
const RETRY_PERIOD: Duration = Duration::from_secs(10);

/// Returns the timeout of a request that transfers this much.
#[must_use]
pub fn request_timeout(bytes: u64) -> Duration {
    REQUEST_TIMEOUT + Duration::from_secs(bytes / SLOWEST_BYTES_PER_SECOND)
}

/// The requests that this broker has sent to the store since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketStats {
    /// The number of PUT requests.
    pub puts: u64,
    /// The number of GET requests.
    pub gets: u64,
    /// The number of listings.
    pub lists: u64,
    /// The number of delete requests.
    pub deletes: u64,
    /// The number of requests that failed, other than for a missing or existing object.
    pub failures: u64,
    /// The number of bytes uploaded.
    pub uploaded_bytes: u64,
    /// The number of bytes downloaded.
    pub downloaded_bytes: u64,
}

#[derive(Default)]
struct State {
    stats: BucketStats,
    /// The token in the controller's state.
    claim: Option<u64>,
    /// The outcome of the last ownership check, and when it expires.
    lease: Option<(Result<u32, StoreError>, Instant)>,
    /// The outcome of the last check that the store has answered: the generation, or why this
    /// cluster is not the owner.
    verdict: Option<Result<u32, String>>,
}

/// The prefix of an object store that this broker is configured with.
///
/// # Errors
/// Every request fails with the store's error, or with [`StoreError::Unavailable`] after a timeout.
/// Writes also fail with [`StoreError::NotOwner`].
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    cluster_id: String,
    state: Arc<Mutex<State>>,
    /// Held during an ownership check, so that concurrent writers share it.
    checking: Arc<tokio::sync::Mutex<()>>,
    history: Arc<OnceLock<Box<dyn HistoryCheck>>>,
    congestion: Arc<Congestion>,
    retries: bool,
}

impl Bucket {
    /// Creates the handle that a broker of `cluster_id` uses. Does not contact the store.
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>, cluster_id: &str) -> Arc<Self> {
        Arc::new(Self {
            store,
            cluster_id: cluster_id.to_owned(),
            state: Arc::default(),
            checking: Arc::default(),
            history: Arc::default(),
            congestion: Arc::new(Congestion::new()),
            retries: false,
        })
    }

    /// Returns a handle that repeats failed requests, for work that has too many to start again.
    #[must_use]
    pub fn retrying(&self) -> Self {
        Self {
            retries: true,
            ..self.clone()
        }
    }

    /// Returns the URL of the prefix.
    #[must_use]
    pub fn location(&self) -> &str {
        self.store.location()
    }

    /// Returns the id of this broker's cluster.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the request counters.
    #[must_use]
    pub fn stats(&self) -> BucketStats {
        self.state.lock().stats.clone()
    }

    /// Sets the ownership token that the controller stores. Returns whether it changed.
    pub fn set_claim(&self, claim: Option<u64>) -> bool {
        let mut state = self.state.lock();
        let has_changed = state.claim != claim;
        if has_changed {
            (state.claim, state.lease, state.verdict) = (claim, None, None);
        }
        has_changed
    }

    async fn request<'a, T>(
        &self,
        bytes: u64,
        counter: fn(&mut BucketStats) -> &mut u64,
        request: impl Fn() -> StoreFuture<'a, T>,
    ) -> Result<T, StoreError> {
        self.repeat(|| self.attempt(bytes, counter, request()))
            .await
    }

    async fn repeat<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let (started, mut pause) = (Instant::now(), RETRY_PAUSE);
        loop {
            let may_retry = || pause == RETRY_PAUSE || started.elapsed() < RETRY_PERIOD;
            match attempt().await {
                Err(StoreError::Unavailable(_)) if self.retries && may_retry() => {}
                Err(StoreError::Denied(_)) if self.retries && pause <= DENIED_PAUSE_MAX => {}
                outcome => return outcome,
            }
            tokio::time::sleep(pause).await;
            pause *= 2;
        }
    }

    async fn attempt<T>(
        &self,
        bytes: u64,
        counter: fn(&mut BucketStats) -> &mut u64,
        request: StoreFuture<'_, T>,
    ) -> Result<T, StoreError> {
        *counter(&mut self.state.lock().stats) += 1;
        let timeout = request_timeout(bytes);
        let outcome = tokio::time::timeout(timeout, request).await;
        let outcome = outcome.unwrap_or_else(|_| {
            let (location, seconds) = (self.location(), timeout.as_secs());
            let why = format!("{location} did not respond within {seconds} s");
            Err(StoreError::Unavailable(why))
        });
        if let Err(StoreError::Unavailable(_) | StoreError::Denied(_)) = &outcome {
            self.state.lock().stats.failures += 1;
        }
        outcome
    }

    /// Reads an object, or exactly the given range of it.
    pub async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let length = range.as_ref().map(|range| range.end - range.start);
        let size = length.unwrap_or(WHOLE_OBJECT_BYTES);
        let attempt = || self.attempt(size, |it| &mut it.gets, self.store.get(name, range.clone()));
        let bytes = self
            .repeat(|| {
                self.congestion
                    .download(length.unwrap_or(0), request_timeout(size), attempt)
            })
            .await?;
        self.state.lock().stats.downloaded_bytes += bytes.len() as u64;
        match length {
            Some(length) if length != bytes.len() as u64 => {
                Err(StoreError::Corrupt(name.to_owned()))
            }
            _ => Ok(bytes),
        }
    }

    /// Reads an object that [`envelope::seal`] has made, and returns its body.
    pub async fn get_sealed(&self, name: &str) -> Result<Bytes, StoreError> {
        let size = if name.starts_with(OWNERS) {
            0
        } else {
            WHOLE_OBJECT_BYTES
        };
        for _ in 0..CORRUPT_READ_ATTEMPTS {
            let request = || self.store.get(name, None);
            let object = match self.request(size, |it| &mut it.gets, request).await {
                // The owner is unknown then, which is no reason for a take-over.
                Err(StoreError::Offline(why)) if name.starts_with(OWNERS) => {
                    return Err(StoreError::Unavailable(why));
                }
                outcome => outcome?,
            };
            self.state.lock().stats.downloaded_bytes += object.len() as u64;
            if let Ok(body) = envelope::open(name, &object) {
                return Ok(body);
            }
        }
        Err(StoreError::Corrupt(name.to_owned()))
    }

    /// Runs work that would delay the partitions if it ran on the broker's own threads.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (done, outcome) = tokio::sync::oneshot::channel();
        let work = Box::new(move || drop(done.send(work())));
        self.store.compute(work).await?;
        let dropped = || StoreError::Unavailable("the object store is shutting down".to_owned());
        outcome.await.map_err(|_| dropped())?
    }

    /// Returns up to [`LIST_PAGE`] names under `directory` that sort after `after`.
    pub async fn list(
        &self,
        directory: &str,
        after: Option<&str>,
    ) -> Result<Vec<String>, StoreError> {
        let page = self.list_sized(directory, after).await?;
        Ok(page.into_iter().map(|it| it.name).collect())
    }

    /// Like [`Bucket::list`], with the objects' sizes.
    pub async fn list_sized(
        &self,
        directory: &str,
        after: Option<&str>,
    ) -> Result<Vec<Listed>, StoreError> {
        let request = || self.store.list(directory, after, LIST_PAGE);
        self.request(0, |it| &mut it.lists, request).await
    }

    /// Returns all objects under `directory` that sort after `after`. Only for short listings.
    pub async fn list_all(
        &self,
        directory: &str,
        after: Option<&str>,
    ) -> Result<Vec<Listed>, StoreError> {
        let mut names: Vec<Listed> = Vec::new();
        loop {
            let after = names.last().map(|it| it.name.as_str()).or(after);
            let page = self.list_sized(directory, after).await?;
            let is_last = page.len() < LIST_PAGE;
            names.extend(page);
            if is_last {
                return Ok(names);
            }
        }
    }

    /// Returns the directories in `directory`, with at most one request for each.
    pub async fn subdirectories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let (mut found, mut after) = (Vec::new(), None::<String>);
        loop {
            let page = self.list(directory, after.as_deref()).await?;
            let mut names: Vec<_> = page
                .iter()
                .filter_map(|it| Some(it.split_once('/')?.0))
                .collect();
            names.dedup();
            found.extend(names.into_iter().map(str::to_owned));
            let Some(last) = page.get(LIST_PAGE - 1) else {
                return Ok(found);
            };
            // `0` is the character after `/`, so this skips the rest of the last directory.
            after = Some(
                last.split_once('/')
                    .map_or_else(|| last.clone(), |it| format!("{}0", it.0)),
            );
        }
    }

    /// Stores an object. `generation` is the result of [`Bucket::generation`] that its name holds.
    pub async fn put(&self, generation: u32, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.check_generation(generation).await?;
        self.put_unchecked(name, bytes, PutMode::Overwrite).await
    }

    /// Stores a sealed object under a name that a copy of this cluster could choose too. Replaces
    /// only a damaged object.
    pub(crate) async fn put_once(
        &self,
        generation: u32,
        name: &str,
        object: Bytes,
    ) -> Result<(), StoreError> {
        self.check_generation(generation).await?;
        match self
            .put_unchecked(name, object.clone(), PutMode::Create)
            .await
        {
            Err(StoreError::Exists(_)) => {}
            outcome => return outcome,
        }
        match StoreError::unless_bad(self.get_sealed(name).await)? {
            None => self.put(generation, name, object).await,
            Some(body) if envelope::seal(&body) == object => Ok(()),
            Some(_) => Err(StoreError::NotOwner(format!(
                "another copy of this cluster has written {name}: stop that copy, and run `ottla \
                 cluster restore --take-over`"
            ))),
        }
    }

    /// Stores an object. The caller must have checked the ownership.
    pub async fn put_unchecked(
        &self,
        name: &str,
        bytes: Bytes,
        mode: PutMode,
    ) -> Result<(), StoreError> {
        let size = bytes.len() as u64;
        let request = || self.store.put(name, bytes.clone(), mode);
        self.request(size, |it| &mut it.puts, request).await?;
        self.state.lock().stats.uploaded_bytes += size;
        Ok(())
    }

    /// Deletes objects, as decided by the owner of `generation`.
    pub async fn delete(&self, generation: u32, names: &[String]) -> Result<(), StoreError> {
        for names in names.chunks(LIST_PAGE) {
            self.check_generation(generation).await?;
            self.delete_unchecked(names).await?;
        }
        Ok(())
    }

    /// Deletes up to [`LIST_PAGE`] objects. The caller must have checked the ownership.
    pub async fn delete_unchecked(&self, names: &[String]) -> Result<(), StoreError> {
        // A store without bulk deletion needs a request for each name.
        let allowance = names.len() as u64 * SLOWEST_BYTES_PER_SECOND / 10;
        self.request(allowance, |it| &mut it.deletes, || self.store.delete(names))
            .await
    }
}

#[cfg(test)]
mod tests;

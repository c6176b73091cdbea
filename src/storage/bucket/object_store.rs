//! The interface to an object store. Names are relative to the configured prefix.

use std::ops::Range;

use bytes::Bytes;
use ottla_net::BoxFuture;

/// Why a request to the store failed. The text names the cause, and the fix if there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The object does not exist.
    #[error("object {0} is missing")]
    NotFound(String),
    /// A conditional PUT found an object with that name.
    #[error("object {0} already exists")]
    Exists(String),
    /// The object is truncated or does not match its checksum.
    #[error("object {0} is truncated or altered")]
    Corrupt(String),
    /// The object is in an archive class, or its encryption key is disabled or deleted.
    #[error("{0}")]
    Offline(String),
    /// The credentials are rejected or lack a permission. The object may well be intact.
    #[error("{0}")]
    Denied(String),
    /// The store is unreachable or refuses the request. A failed write may still take effect.
    #[error("{0}")]
    Unavailable(String),
    /// This cluster may not write to the prefix.
    #[error("{0}")]
    NotOwner(String),
}

impl StoreError {
    /// Returns whether the store works, but the object is missing, corrupt or offline.
    #[must_use]
    pub const fn is_bad_object(&self) -> bool {
        matches!(
            self,
            Self::NotFound(_) | Self::Corrupt(_) | Self::Offline(_)
        )
    }

    /// Turns the error of such an object into `None`.
    pub fn unless_bad<T>(outcome: Result<T, Self>) -> Result<Option<T>, Self> {
        match outcome {
            Err(error) if error.is_bad_object() => Ok(None),
            outcome => outcome.map(Some),
        }
    }
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// The object's name.
    pub name: String,
    /// The object's size.
    pub bytes: u64,
}

/// How a PUT treats an existing object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutMode {
    /// Replaces it.
    Overwrite,
    /// Fails with [`StoreError::Exists`].
    Create,
}

/// The result of a request to the store.
pub type StoreFuture<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// An object store. Each call is one attempt: [`crate::Bucket`] adds the timeouts, and its callers
/// retry. Dropping a future cancels the request, which may still take effect.
pub trait ObjectStore: Send + Sync + 'static {
    /// Returns the URL of the prefix, without credentials.
    fn location(&self) -> &str;

    /// Stores an object atomically and durably.
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, mode: PutMode) -> StoreFuture<'a, ()>;

    /// Reads an object, or a non-empty range of it. The result is shorter, or empty, if the object
    /// ends before the range does.
    fn get<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> StoreFuture<'a, Bytes>;

    /// Returns, in ascending order, the first `limit` objects under `directory`, at any depth, that
    /// sort after `after`. Both `after` and the results are relative to `directory`, which has no
    /// trailing slash.
    fn list<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, Vec<Listed>>;

    /// Deletes objects. A missing object is not an error.
    fn delete<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()>;

    /// Runs CPU-intensive work on downloaded data, on the store's own threads if it has any.
    fn compute(&self, work: Box<dyn FnOnce() + Send>) -> StoreFuture<'_, ()> {
        work();
        Box::pin(std::future::ready(Ok(())))
    }
}

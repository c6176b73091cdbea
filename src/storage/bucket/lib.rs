//! Access to the object store (decision 30).

mod bucket;
mod cache;
pub mod contract;
pub mod envelope;
#[cfg(any(test, feature = "test-kit"))]
pub mod memory;
pub mod names;
mod object_store;
mod reader;
pub mod series;
pub mod verifier;

pub use bucket::{
    Bucket, BucketStats, HistoryCheck, LIST_PAGE, OWNERSHIP_LEASE, Owner, Owners, request_timeout,
};
pub use cache::CacheStats;
pub use object_store::{Listed, ObjectStore, PutMode, StoreError, StoreFuture};
pub use reader::{ArchiveReader, ArchiveView, ArchivedBatches};

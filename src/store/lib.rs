//! Access to the object store (decision 30).

mod bucket;
mod cache;
pub mod contract;
pub mod envelope;
pub mod heads;
#[cfg(any(test, feature = "test-kit"))]
pub mod memory;
pub mod names;
mod object_store;
mod reader;

pub use bucket::{Bucket, BucketStats, LIST_PAGE, OWNERSHIP_LEASE, Owner};
pub use cache::CacheStats;
pub use object_store::{ObjectStore, PutMode, StoreError, StoreFuture};
pub use reader::{ArchiveReader, ArchiveView, ArchivedBatches};

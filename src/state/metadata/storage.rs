//! The controller's part of tiered storage, backups and restores (decision 30).

mod change;
mod state;

pub use change::{RestoreOutcome, RestoreRequest, RestoredPartition, StorageChange};
pub use state::{RestoreSource, StorageState, TopicRestore};

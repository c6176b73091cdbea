//! The controller's part of tiered storage, backups and restores (decision 30).

mod change;
mod history;
mod history_change;
mod ownership;
mod state;

pub use change::{RestoreOutcome, RestoreRequest, RestoredPartition, StorageChange};
pub use history::{DEFAULT_KEEP_DELETED_MS, History};
pub use history_change::{
    DeletedTopic, FailedRead, HistoryChange, Loss, PartitionSet, RestorePlan, TopicChange,
    TopicRecord, WrittenBackup,
};
pub use ownership::{DirectoryOrigin, DirectoryStatus, Lease, Ownership, OwnershipUpgrade};
pub use state::{RestoreSource, StorageState, TopicRestore};

//! Maintains the objects of this broker's partitions and of its cluster in the object store, and
//! restores from them (decision 30).
//!
//! [`Archiver`] schedules one job at a time for each partition that this broker leads. `plan` is
//! pure and selects the job's next task.

mod archiver;
mod backup_writer;
mod cleanup;
pub mod cluster_backup;
mod contested;
mod deleted_topics;
mod deletion;
pub mod environment;
pub mod error;
mod facts;
mod failed_reads;
mod gap;
mod head_reports;
mod inspection;
mod job;
mod kind;
mod leader;
mod lease;
mod metadata_request;
mod ownership;
mod pacing;
mod partition_request;
mod plan;
mod publish;
mod repair;
mod replay_check;
pub mod requests;
mod restorable;
mod restore;
mod restore_point;
pub mod restore_request;
mod retention;
mod rewrite;
mod schedule;
mod settings;
mod status;
mod take_over;
pub mod topic_copy;
mod upload;
mod verification;

pub use archiver::Archiver;
pub use environment::Environment;
pub use error::ArchiveError;
pub use ottla_bucket::StoreError;
pub use ownership::check_owner;
pub use rewrite::{UNUSED_PRODUCER, fillers, final_fillers};
pub use settings::Settings;
pub use status::{ArchiveStatus, BlockedPartition, OverduePartition};

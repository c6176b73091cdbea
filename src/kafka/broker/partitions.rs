//! Manages the partitions hosted on this broker: opens and closes them as the controller assigns
//! them, maintains them while they are open, and recovers them after data loss.
//!
//! - [`reconcile`], [`open`], [`reopen`]: keep the local replicas in line with the controller's
//!   assignments.
//! - [`housekeeping`], [`producer_expiry`]: run retention, checkpoints, flushes and producer id
//!   expiry.
//! - [`scrub`], [`online_repair`]: detect corruption and repair it from other replicas.
//! - [`hibernation`]: hibernates the Raft cores of idle partitions.
//! - [`page_cache`], [`lost_page_cache`], [`divergence`]: handle the loss of unsynced writes after a
//!   power failure.
//! - [`unclean_recovery`]: recovers partitions that have permanently lost their quorum.

mod assignment;
mod cleaned_repair;
mod compaction_queue;
mod deleted_terms;
pub(super) mod divergence;
pub(super) mod full_disks;
pub(super) mod hibernation;
pub(super) mod housekeeping;
pub(super) mod lost_page_cache;
pub(super) mod missing;
pub(super) mod online_repair;
pub(super) mod open;
pub(super) mod page_cache;
pub(super) mod page_cache_topics;
pub(super) mod producer_expiry;
pub(super) mod reconcile;
pub(super) mod reopen;
mod reopen_queue;
mod rotation;
pub(super) mod scrub;
mod state;
pub(super) mod unclean_recovery;

pub(super) use state::Partitions;

//! The partitions that this broker holds: opened and closed as the controller says, looked after while they are open,
//! and recovered when something was lost.
//!
//! - [`reconcile`], [`open`], [`reopen`]: this broker holds what the controller says.
//! - [`housekeeping`]: retention, checkpoints and flushes; [`producer_expiry`].
//! - [`scrub`], [`online_repair`]: damage is found, and mended with what other replicas have.
//! - [`rest`]: idle partitions give their Raft cores back.
//! - [`page_cache`], [`lost_page_cache`]: what a power cut may have taken.
//! - [`unclean_recovery`]: partitions that go on without their majority, as the operator said.

mod cleaned_repair;
pub(super) mod housekeeping;
pub(super) mod lost_page_cache;
pub(super) mod online_repair;
pub(super) mod open;
pub(super) mod page_cache;
pub(super) mod page_cache_topics;
pub(super) mod producer_expiry;
pub(super) mod reconcile;
pub(super) mod reopen;
mod reopen_queue;
pub(super) mod rest;
pub(super) mod scrub;
mod state;
pub(super) mod unclean_recovery;
mod visits_due;
mod wanted;

pub(super) use state::Partitions;

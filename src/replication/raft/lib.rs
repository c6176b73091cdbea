//! Runs one Raft group per partition. This is the only module that depends on openraft.
//!
//! It adapts the partition log to openraft. A group's Raft log *is* the partition's Kafka log
//! ([`log_store`]), an entry counts as flushed once it is synced (`ottla_flush`), and committed
//! entries are applied to a state machine ([`applier`]).
//!
//! Invariants: a voter acknowledges an entry only after the sync that covers it
//! (`acked-is-flushed`), and publishes the applied state before it replies to the proposer
//! (`publish-before-reply`). This module makes no decisions about client requests and holds no
//! blocking lock across an await.

mod ack_check;
pub mod applier;
mod commit_wakeups;
mod core;
mod direct;
mod divergence;
mod entries;
pub mod group;
mod hibernated_start;
mod lag;
pub mod liveness;
pub mod log_store;
mod member;
pub mod node;
mod readers;
pub mod reserve;
mod runtime;
mod settings;
mod shard;
mod shards;
pub mod shared_machine;
mod term_raise;
pub mod transport;
pub mod types;
pub mod unclean_recovery;
mod uncommitted_tail;

pub use applier::{AppliedState, Observer};
pub use group::{Group, GroupConfig, ProposeError, StartError};
pub use node::Node;
pub use shared_machine::SharedMachine;
pub use transport::Peers;
pub use types::{Applied, Command};

#[cfg(test)]
mod cluster_kit;
#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod commit_tests;
#[cfg(test)]
mod direct_tests;
#[cfg(test)]
mod rest_tests;
#[cfg(test)]
mod resync_tests;
#[cfg(test)]
mod revert_tests;
#[cfg(test)]
mod term_raise_tests;

#[cfg(test)]
mod tests;

//! The replicated state machines, which apply the committed entries of a Raft group to the group's
//! state.
//!
//! Each topic partition has a [`partition::PartitionState`] (log start offset, producer state). The
//! controller's Raft group has a [`metadata::ClusterMetadata`] (topics, configs, brokers, IDs). A
//! state change has two phases:
//! - *decide* runs on the partition's leader, or on the broker that received a request to change
//!   the cluster metadata. It reads the state and the proposed entries, and returns either an entry
//!   to propose or a typed error. It does not modify the state.
//! - *apply* runs on every replica, in log order, and applies a committed entry. It uses neither
//!   clocks nor random numbers, so all replicas reach the same state.
//!
//! Invariant: the state depends only on the applied entries, and `restore(snapshot())` reproduces
//! it. The encodings of commands and snapshots are stable: they use numbered tags and a version
//! prefix, and golden tests cover them.

pub mod access;
pub mod archive;
pub mod broker_config;
pub mod clients;
pub mod compaction;
pub mod compaction_status;
mod extensions;
pub mod group_config;
pub mod groups;
pub mod last_values;
pub mod links;
pub mod metadata;
pub mod mirror;
pub mod partition;
pub mod producer_state;
pub mod queues;
pub mod schemas;
pub mod shard;
pub mod state_codec;
pub mod tables;
pub mod tenants;
pub mod topic_config;
pub mod transaction_state;
pub mod transactions;

pub use ottla_machine::{CommittedEntry, MachineError, Payload, StateMachine};

//! The group coordinator, which manages group membership, assignments and committed offsets.
//!
//! The durable state is the latest value of each key in a `__consumer_offsets` partition
//! ([`record`]), and the leader of that partition is the coordinator. The coordinator keeps the
//! groups in memory ([`shard::GroupShard`]) and decides each request immediately, but responds only
//! after the records of that decision and all earlier ones are committed. Waiting requests and
//! session timeouts exist only in memory: a new leader loads the records and restarts every
//! member's session.
//!
//! This module is pure: time, IDs and commit outcomes are passed in as arguments.
//!
//! Invariants: `zombie-commit` (only members of the current generation can commit offsets),
//! `dual-owner` (a member receives only the assignment of the generation that it joined),
//! `group-offset-regress`.

mod pending;
pub mod record;
mod response;
mod scoped;
mod setup;
pub mod transactional;

#[cfg(test)]
mod classic_tests;
#[cfg(test)]
mod test_topics;

pub mod classic;
pub mod consumer;
mod group;
mod loading;
mod member;
pub mod offsets;
pub mod restore;
pub mod shard;
pub mod share;
mod share_requests;
pub mod streams;
mod streams_requests;
mod synced_offsets;

pub use response::{Effects, GroupResponse};
pub use setup::{AclIdentity, Limits, Setup, TopicInfo, Topics};

pub use crate::shard::{Moment, Now, Ticket};
